"""The end of a node in order: SHUTDOWN, and the signals that mean the same.

As in Redis: replicas get up to `shutdown-timeout` seconds to catch up while writes wait, then the data is saved if there
are save points (or if asked to), and only then the process ends. From the moment of that save on no write is accepted,
so nothing that was acknowledged is missing in the file.

With the word `failover` a primary of a cluster lets a replica take its place first, and stays for a moment to tell its
clients where to go: they notice nothing.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from hashslot.node.engine.client import Unusual
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.gate import Deferred
from hashslot.node.engine.resp import SILENCE, Reply
from hashslot.node.text.numbers import LLONG_MAX

if TYPE_CHECKING:
    from collections.abc import Collection

    from hashslot.node.commands.interfaces import Node

log = logging.getLogger("hashslot")

NOT_SHUT_DOWN = "ERR Errors trying to SHUTDOWN. Check logs."
_FAREWELL_MS = 1000
"""For so long a node stays that has handed over."""


class Closing:
    """Whether and how a node is about to end."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.ended = False
        """The process is about to end: nothing changes any more."""
        self._waiting: list[Deferred] = []
        self._words: frozenset[str] = frozenset()
        self._offset = 0
        self._deadline_ms = 0
        self._hands_over = self._handed_over = False

    @property
    def waits(self) -> bool:
        """Whether the node is to end as soon as its replicas have caught up, or one of them has its place."""
        return self._deadline_ms > 0

    @property
    def left_ms(self) -> int:
        """For how long it waits at the most."""
        return max(0, self._deadline_ms - self._node.io.steady_ms())

    def ask(self, words: Collection[str]) -> Reply:
        """End the node. words: of "save", "nosave", "now", "force", "safe", "failover". What to reply: nothing when all goes
        well.

        CommandError when the data can not be saved and it was not said that the node shall end all the same.
        """
        node = self._node
        if self.ended:
            return SILENCE
        if node.unusual & Unusual.BUSY:
            if "nosave" not in words:
                raise CommandError(node.runner.refusal)
            words = {*words, "now"}  # What half a script has written is nobody's data.
        if not self.waits:
            self._words = frozenset(words)
            node.replication.flush()
            self._offset = node.replication.offset
            if "failover" in words and "now" not in words:
                self._hand_over()
        if "now" in words or (not self._hands_over and self._replicas_are_ready()):
            return self._finish()
        if not self.waits:
            late = sum(reached < self._offset for reached in node.gate.acknowledged.values())
            log.warning("%d replicas are behind: waiting for them before shutting down.", late)
            wait_ms = node.config.shutdown_timeout * 1000
            self._deadline_ms = node.io.steady_ms() + wait_ms
            node.pause_clients(node.now_ms + wait_ms, only_writes=True)
            node.replication.request_acks()
        deferred = Deferred(pauses=True)
        self._waiting.append(deferred)
        return deferred

    def abort(self) -> None:
        """SHUTDOWN ABORT. CommandError when nothing is to be aborted."""
        if not self.waits:
            raise CommandError("ERR No shutdown in progress.")
        self._give_up()

    def tick(self, now_ms: int) -> None:
        """Ten times a second: end when replicas have caught up, or their time is over."""
        if self._hands_over and not self._handed_over and not self._votes:
            self._handed_over, self._deadline_ms = True, now_ms + _FAREWELL_MS
        if self._hands_over and now_ms < self._deadline_ms:
            return
        if self.waits and not self.ended and (now_ms >= self._deadline_ms or self._replicas_are_ready()):
            try:
                self._finish()
            except CommandError as error:
                log.warning("%s", error.text)

    def restart(self) -> None:
        """End and start again (DEBUG RESTART), with the data if there are save points."""
        self._words = frozenset(("force",))
        self._finish(restart=True)

    def _hand_over(self) -> None:
        """Let the replica that has most of the data take this node's place, if there is one."""
        node, cluster = self._node, self._node.cluster
        if cluster is None or node.migrations.network is None or not self._votes:
            return
        able = [replica for replica in cluster.myself.replicas if not replica.failed and replica.link is not None]
        if not able:
            log.warning("No replica can take over before shutting down.")
            return
        chosen = max(able, key=lambda replica: replica.offset)
        log.warning("Replica %s is to take over before shutting down.", chosen.called)
        self._hands_over = True
        self._deadline_ms = node.io.steady_ms() + node.config.cluster_manual_failover_timeout
        node.migrations.network.entrust(chosen.id, self._answered)

    def _answered(self, error: str) -> None:
        """The replica has begun to take over; error: why not."""
        if error and self._hands_over:
            log.warning("It does not take over: %s", error)
            self._hands_over = False

    @property
    def _votes(self) -> bool:
        """Whether the cluster misses this node: it is a primary that owns slots."""
        cluster = self._node.cluster
        return cluster is not None and cluster.myself.is_primary and cluster.myself.slot_count > 0

    def _replicas_are_ready(self) -> bool:
        return all(reached >= self._offset for reached in self._node.gate.acknowledged.values())

    def _finish(self, restart: bool = False) -> Reply:
        """Save, where that is wanted, and end."""
        node, words = self._node, self._words
        if "safe" in words and self._votes:
            log.warning("This node is a primary that owns slots: to shut it down is not safe.")
            if "force" not in words:
                self._give_up()
                raise CommandError(NOT_SHUT_DOWN)
        saving = node.saving
        loading = bool(node.unusual & Unusual.LOADING)
        if saving.allowed and not loading and ("save" in words or (saving.wanted and "nosave" not in words)):
            log.warning("Saving the final RDB snapshot before exiting.")
            try:
                saving.save_now()
            except (OSError, TypeError) as error:
                log.warning("Error trying to save the DB, can't exit: %s", error)
                if "force" not in words:
                    self._give_up()
                    raise CommandError(NOT_SHUT_DOWN) from error
        else:
            saving.stop()
        self._finish_append_only_file()
        self.ended = True
        node.pause_clients(LLONG_MAX, only_writes=True)
        node.io.shut_down(restart=restart)
        for deferred in self._waiting:
            deferred.resolve(SILENCE)
        return SILENCE

    def _finish_append_only_file(self) -> None:
        """The disk gets all of it. CommandError when it does not, unless the node is to end all the same."""
        try:
            if not self._node.unusual & Unusual.LOADING:
                self._node.aof.finish()
        except OSError as error:
            log.warning("Error trying to write the append-only file, can't exit: %s", error)
            if "force" not in self._words:
                self._give_up()
                raise CommandError(NOT_SHUT_DOWN) from error

    def _give_up(self) -> None:
        waiting, self._waiting = self._waiting, []
        self._hands_over = self._handed_over = False
        if self._deadline_ms:
            self._deadline_ms = 0
            self._node.unpause_clients()
        for deferred in waiting:
            deferred.resolve(CommandError(NOT_SHUT_DOWN))
