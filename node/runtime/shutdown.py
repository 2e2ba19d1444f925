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

from hashslot.node.engine.client import SlowPathFlags
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.gate import Deferred
from hashslot.node.engine.resp import NO_REPLY, Reply
from hashslot.node.text.numbers import LLONG_MAX

if TYPE_CHECKING:
    from collections.abc import Collection

    from hashslot.node.commands.interfaces import Node

log = logging.getLogger("hashslot")

SHUTDOWN_FAILED = "ERR Errors trying to SHUTDOWN. Check logs."
_LINGER_AFTER_FAILOVER_MS = 1000
"""For so long a node stays that has handed over."""


class ShutdownController:
    """Whether and how a node is about to end."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.is_exiting = False
        """The process is about to end: nothing changes any more."""
        self._pending_replies: list[Deferred] = []
        self._flags: frozenset[str] = frozenset()
        self._offset = 0
        self._deadline_ms = 0
        self._is_failing_over = self._has_failed_over = False

    @property
    def is_pending(self) -> bool:
        """Whether the node is to end as soon as its replicas have caught up, or one of them has its place."""
        return self._deadline_ms > 0

    @property
    def remaining_ms(self) -> int:
        """For how long it waits at the most."""
        return max(0, self._deadline_ms - self._node.io.monotonic_ms())

    def request(self, words: Collection[str]) -> Reply:
        """End the node. words: of "save", "nosave", "now", "force", "safe", "failover". What to reply: nothing when all goes
        well.

        CommandError when the data can not be saved and it was not said that the node shall end all the same.
        """
        node = self._node
        if self.is_exiting:
            return NO_REPLY
        if node.slow_path_flags & SlowPathFlags.BUSY:
            if "nosave" not in words:
                raise CommandError(node.script_runner.busy_error)
            words = {*words, "now"}  # What half a script has written is nobody's data.
        if not self.is_pending:
            self._flags = frozenset(words)
            node.replication.flush()
            self._offset = node.replication.offset
            if "failover" in words and "now" not in words:
                self._start_failover()
        if "now" in words or (not self._is_failing_over and self._have_replicas_caught_up()):
            return self._save_and_exit()
        if not self.is_pending:
            late = sum(reached < self._offset for reached in node.reply_gate.acknowledged.values())
            log.warning("%d replicas are behind: waiting for them before shutting down.", late)
            wait_ms = node.config.shutdown_timeout * 1000
            self._deadline_ms = node.io.monotonic_ms() + wait_ms
            node.pause_clients(node.now_ms + wait_ms, only_writes=True)
            node.replication.request_acks()
        deferred = Deferred(blocks_client=True)
        self._pending_replies.append(deferred)
        return deferred

    def abort(self) -> None:
        """SHUTDOWN ABORT. CommandError when nothing is to be aborted."""
        if not self.is_pending:
            raise CommandError("ERR No shutdown in progress.")
        self._cancel()

    def tick(self, now_ms: int) -> None:
        """Ten times a second: end when replicas have caught up, or their time is over."""
        if self._is_failing_over and not self._has_failed_over and not self._is_voter:
            self._has_failed_over, self._deadline_ms = True, now_ms + _LINGER_AFTER_FAILOVER_MS
        if self._is_failing_over and now_ms < self._deadline_ms:
            return
        if self.is_pending and not self.is_exiting and (now_ms >= self._deadline_ms or self._have_replicas_caught_up()):
            try:
                self._save_and_exit()
            except CommandError as error:
                log.warning("%s", error.text)

    def restart(self) -> None:
        """End and start again (DEBUG RESTART), with the data if there are save points."""
        self._flags = frozenset(("force",))
        self._save_and_exit(restart=True)

    def _start_failover(self) -> None:
        """Let the replica that has most of the data take this node's place, if there is one."""
        node, cluster = self._node, self._node.cluster
        if cluster is None or node.migrations.network is None or not self._is_voter:
            return
        able = [replica for replica in cluster.myself.replicas if not replica.is_failed and replica.link is not None]
        if not able:
            log.warning("No replica can take over before shutting down.")
            return
        chosen = max(able, key=lambda replica: replica.offset)
        log.warning("Replica %s is to take over before shutting down.", chosen.display_name)
        self._is_failing_over = True
        self._deadline_ms = node.io.monotonic_ms() + node.config.cluster_manual_failover_timeout
        node.migrations.network.request_failover(chosen.id, self._on_failover_reply)

    def _on_failover_reply(self, error: str) -> None:
        """The replica has begun to take over; error: why not."""
        if error and self._is_failing_over:
            log.warning("It does not take over: %s", error)
            self._is_failing_over = False

    @property
    def _is_voter(self) -> bool:
        """Whether the cluster misses this node: it is a primary that owns slots."""
        cluster = self._node.cluster
        return cluster is not None and cluster.myself.is_primary and cluster.myself.slot_count > 0

    def _have_replicas_caught_up(self) -> bool:
        return all(reached >= self._offset for reached in self._node.reply_gate.acknowledged.values())

    def _save_and_exit(self, restart: bool = False) -> Reply:
        """Save, where that is wanted, and end."""
        node, words = self._node, self._flags
        if "safe" in words and self._is_voter:
            log.warning("This node is a primary that owns slots: to shut it down is not safe.")
            if "force" not in words:
                self._cancel()
                raise CommandError(SHUTDOWN_FAILED)
        saving = node.rdb_saver
        loading = bool(node.slow_path_flags & SlowPathFlags.LOADING)
        if saving.can_save and not loading and ("save" in words or (saving.has_save_points and "nosave" not in words)):
            log.warning("Saving the final RDB snapshot before exiting.")
            try:
                saving.save_blocking()
            except (OSError, TypeError) as error:
                log.warning("Error trying to save the DB, can't exit: %s", error)
                if "force" not in words:
                    self._cancel()
                    raise CommandError(SHUTDOWN_FAILED) from error
        else:
            saving.abort_background_save()
        self._flush_aof()
        self.is_exiting = True
        node.pause_clients(LLONG_MAX, only_writes=True)
        node.io.shut_down(restart=restart)
        for deferred in self._pending_replies:
            deferred.resolve(NO_REPLY)
        return NO_REPLY

    def _flush_aof(self) -> None:
        """The disk gets all of it. CommandError when it does not, unless the node is to end all the same."""
        try:
            if not self._node.slow_path_flags & SlowPathFlags.LOADING:
                self._node.aof.flush_on_shutdown()
        except OSError as error:
            log.warning("Error trying to write the append-only file, can't exit: %s", error)
            if "force" not in self._flags:
                self._cancel()
                raise CommandError(SHUTDOWN_FAILED) from error

    def _cancel(self) -> None:
        waiting, self._pending_replies = self._pending_replies, []
        self._is_failing_over = self._has_failed_over = False
        if self._deadline_ms:
            self._deadline_ms = 0
            self._node.unpause_clients()
        for deferred in waiting:
            deferred.resolve(CommandError(SHUTDOWN_FAILED))
