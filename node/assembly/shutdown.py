"""Graceful shutdown, for the SHUTDOWN command and the equivalent signals.

As in Redis, writes are paused while replicas get up to `shutdown-timeout` seconds to catch up. The data is then saved
if save points are configured or SAVE was requested, and only then does the process exit. No write is accepted once that
save starts, so the file contains every acknowledged write.

Redis does not exit if that save fails, because it may have acknowledged writes that no file has. A cluster node whose AOF
has them all exits on a full disk too.

With the `failover` flag, a cluster primary first fails over to a replica and then stays up briefly to redirect its
clients, so that they see no errors. If that replica does not take over, the primary asks the next (`successors.py`).
It waits only for nodes that are still running, so stopping all nodes at once takes no longer than without the flag.
"""

import errno
from collections.abc import Callable, Collection

from hashslot.cluster.synchronous.sync_state import INCOMPLETE_STORAGE, NO_STORAGE
from hashslot.node.aof.append_only_file import AppendOnlyFile
from hashslot.node.assembly.successors import Successors, is_connected
from hashslot.node.base.logs import log
from hashslot.node.clients.offset_waits import ReplyGate
from hashslot.node.dataset.rdb_saver import RdbSaver
from hashslot.node.persistence.storage import FSYNCED_AOF, get_rdb_storage
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.resp import NO_REPLY, Reply
from hashslot.node.replication.state import Replication
from hashslot.node.scripts.runner import ScriptRunner
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.core import NodeCore
from hashslot.node.state.node_io import CONTROL_TIMEOUT_S, PeerReply

SHUTDOWN_FAILED = "ERR Errors trying to SHUTDOWN. Check logs."
_LINGER_AFTER_FAILOVER_MS = 1000
"""How long a node keeps redirecting clients after it has failed over."""
_CATCH_UP_MS = 1000
"""How long a primary with several replicas waits for one to catch up, before it chooses among those that have not."""
_NO_ROOM_ERRORS = (errno.ENOSPC, errno.EDQUOT)


class ShutdownController:
    """Tracks a node's shutdown: the wait for replicas, the optional failover, the final save and the exit."""

    def __init__(
        self,
        core: NodeCore,
        replication: Replication,
        reply_gate: ReplyGate,
        rdb_saver: RdbSaver,
        aof: AppendOnlyFile,
        script_runner: ScriptRunner,
    ) -> None:
        """Create the object that carries out a node's graceful shutdown, for SHUTDOWN and signals. None is pending yet."""
        self._core, self._replication, self._reply_gate, self._rdb_saver = core, replication, reply_gate, rdb_saver
        self._aof, self._script_runner = aof, script_runner
        self._pending_replies: list[Deferred] = []
        self._flags: frozenset[str] = frozenset()
        self._offset = 0
        self._deadline_ms = 0
        self._successors: Successors | None = None
        """The replicas that may still be asked to take over. None unless the shutdown is waiting for a failover."""
        self._cancel_failover_request: Callable[[], None] | None = None
        """Set while a replica has been asked to take over, and has not refused or timed out."""
        self._has_failed_over = False

    @property
    def _is_failing_over(self) -> bool:
        """Whether the shutdown is waiting for a failover, or is redirecting clients after it."""
        return self._successors is not None

    @property
    def is_pending(self) -> bool:
        """Whether a shutdown is waiting for replicas to catch up or for a failover to finish."""
        return self._deadline_ms > 0

    @property
    def remaining_ms(self) -> int:
        """The milliseconds until a pending shutdown stops waiting for replicas or a failover, or 0 if none is pending."""
        return max(0, self._deadline_ms - self._core.io.monotonic_ms())

    def request(self, flags: Collection[str]) -> Reply:
        """Shut the node down, first waiting for replicas if necessary.

        `flags` may contain "save", "nosave", "now", "force", "safe" and "failover". Returns the reply for the
        requesting client: `NO_REPLY` if the node is exiting, or a `Deferred` while it waits.

        Raises: CommandError if a busy script is running and "nosave" is not set, or if the shutdown fails (see
            `_save_and_exit`).
        """
        core = self._core
        if self._core.flags.is_exiting:
            return NO_REPLY
        if core.flags.mask & SlowPathFlags.BUSY:
            if "nosave" not in flags:
                raise CommandError(self._script_runner.busy_error)
            flags = {*flags, "now"}  # Do not wait for replicas to receive a partly executed script.
        # The latest request decides, except that only NOSAVE cancels the save that a waiting client has asked for.
        keeps_save = self.is_pending and "save" in self._flags and "nosave" not in flags
        self._flags = frozenset({*flags, "save"} if keeps_save else flags)
        if not self.is_pending and "now" not in flags:
            if "failover" in flags:
                self._start_failover()
            if not self._is_failing_over:
                self._wait_for_replicas()
        if "now" in flags or (not self._is_failing_over and self._have_replicas_caught_up()):
            return self._save_and_exit()
        deferred = Deferred(blocks_client=True)
        self._pending_replies.append(deferred)
        return deferred

    def abort(self) -> None:
        """Cancel a pending shutdown (SHUTDOWN ABORT).

        Raises: CommandError if no shutdown is pending.
        """
        if not self.is_pending or self._core.flags.is_exiting:
            raise CommandError("ERR No shutdown in progress.")
        self._cancel()

    def tick(self, now_ms: int) -> None:
        """Follow the failover of a pending shutdown, and finish the shutdown at its timeout. Called periodically."""
        if self._is_failing_over and not self._has_failed_over and not self._core.flags.is_exiting:
            self._follow_failover(now_ms)
        is_awaiting_successor = self._is_failing_over and not self._has_failed_over
        if (now_ms >= self._deadline_ms and not is_awaiting_successor) or self._has_successor_exited():
            self._finish()

    def _has_successor_exited(self) -> bool:
        """Return whether this node has failed over, but the node to which it redirects its clients is gone too."""
        cluster = self._core.cluster
        successor = cluster.myself.primary if self._has_failed_over and cluster is not None else None
        return successor is not None and not is_connected(successor)

    def _follow_failover(self, now_ms: int) -> None:
        """Check on the failover that precedes a shutdown, and ask the next replica if the current attempt cannot succeed.

        Once a replica has taken over, the node stays up for `_LINGER_AFTER_FAILOVER_MS` to redirect its clients.
        """
        assert self._core.cluster is not None and self._successors is not None
        if not self._is_voter:
            self._has_failed_over, self._deadline_ms = True, now_ms + _LINGER_AFTER_FAILOVER_MS
        elif self._cancel_failover_request is not None and not self._successors.can_chosen_take_over():
            log.warning("The failover cannot finish: the replica or a majority of the primaries has disconnected.")
            self._ask_next_replica()
        elif now_ms >= self._deadline_ms and not self._core.cluster.is_failing_over:
            if self._cancel_failover_request is not None:
                log.warning("The failover has timed out.")
            self._ask_next_replica()

    def _finish(self) -> None:
        """Save and exit if a shutdown is pending. If that fails, log the error."""
        if self.is_pending and not self._core.flags.is_exiting:
            try:
                self._save_and_exit()
            except CommandError as error:
                log.warning("%s", error.text)

    def restart(self) -> None:
        """Exit and restart the process (DEBUG RESTART), saving first if save points are configured."""
        self._flags = frozenset(("force",))
        self._save_and_exit(restart=True)

    def _start_failover(self) -> None:
        """Begin to hand over to a replica that has caught up. Does nothing unless this node owns slots."""
        cluster, now_ms = self._core.cluster, self._core.io.monotonic_ms()
        if cluster is None or not self._is_voter:
            return
        self._replication.flush()
        successors = Successors(cluster, self._replication, now_ms)
        if not successors.list_candidates():
            log.warning("No failover before shutting down: it needs a connected replica and a majority of the primaries.")
            return
        self._successors = successors
        if successors.is_choice_clear():
            self._ask_next_replica()
            return
        self._deadline_ms = now_ms + _CATCH_UP_MS
        self._replication.request_acks()
        self._replication.waits.start(self, successors.is_choice_clear, self._ask_next_replica)

    def _ask_next_replica(self) -> None:
        """Send CLUSTER FAILOVER to the best replica that has not been asked. If none is left, go on without a failover."""
        core = self._core
        if self._successors is None or core.flags.is_exiting or not self._is_voter:
            return
        self._end_failover_attempt()
        chosen = self._successors.take_best()
        if chosen is None:
            self._wait_for_replicas()
            return
        log.warning("Failing over to replica %s before shutting down.", chosen.display_name)
        self._deadline_ms = core.io.monotonic_ms() + core.config.cluster_manual_failover_timeout
        self._cancel_failover_request = core.io.send_to_peer(
            chosen.id, [b"CLUSTER", b"FAILOVER"], self._on_failover_reply, CONTROL_TIMEOUT_S
        )

    def _on_failover_reply(self, reply: PeerReply) -> None:
        """Handle a replica's `reply` to CLUSTER FAILOVER during shutdown. Unless it is OK, ask the next replica."""
        if reply != b"OK":
            reason = reply.text if isinstance(reply, CommandError) else "the replica is unreachable"
            log.warning("The replica could not start the failover: %s", reason)
            self._ask_next_replica()

    def _end_failover_attempt(self) -> None:
        """Cancel the current attempt to fail over before shutdown.

        This ends the waits for the replicas' acknowledgements, and for the reply to the last CLUSTER FAILOVER.
        """
        self._replication.waits.cancel(self)
        if self._cancel_failover_request is not None:
            self._cancel_failover_request()
            self._cancel_failover_request = None

    def _wait_for_replicas(self) -> None:
        """Begin the phase of the shutdown that waits for lagging replicas, and give up any wait for a failover.

        Unless the node can exit at once, writes are paused until the replicas have acknowledged them all.
        """
        core, self._successors = self._core, None
        self._replication.flush()
        self._offset = self._replication.offset
        if self._replication.held_replies.is_synchronous and core.cluster is not None and core.cluster.cannot_store:
            self._offset = 0  # The in-sync set has all committed writes, and this node can commit no more.
        lagging = sum(acked_offset < self._offset for acked_offset in self._reply_gate.acknowledged.values())
        if lagging:
            log.warning("Waiting for %d lagging replicas before shutting down.", lagging)
            self._deadline_ms = core.io.monotonic_ms() + core.config.shutdown_timeout * 1000
            self._replication.request_acks()
        if self.is_pending:
            core.pause.pause_for_shutdown(True)
            self._replication.waits.start(self, self._have_replicas_caught_up, self._finish)

    @property
    def _is_voter(self) -> bool:
        """Whether this node is a cluster primary that owns slots."""
        cluster = self._core.cluster
        return cluster is not None and cluster.myself.is_primary and cluster.myself.slot_count > 0

    def _have_replicas_caught_up(self) -> bool:
        """Return whether every replica has acknowledged the offset at which writes were paused."""
        return all(acked_offset >= self._offset for acked_offset in self._reply_gate.acknowledged.values())

    def _save_and_exit(self, restart: bool = False) -> Reply:
        """Save the RDB file if required, flush the AOF, and tell the server to exit, or to restart if `restart` is true.

        Raises: CommandError, after cancelling the shutdown, if a needed save fails or if "safe" is set and this node owns
            slots. The "force" flag overrides both.
        """
        core, flags = self._core, self._flags
        if "safe" in flags and self._is_voter:
            log.warning("Shutting down is not safe: this node is a primary that owns slots.")
            if "force" not in flags:
                self._cancel()
                raise CommandError(SHUTDOWN_FAILED)
        saver = self._rdb_saver
        is_loading = bool(core.flags.mask & SlowPathFlags.LOADING)
        storage = [FSYNCED_AOF] if self._aof.is_enabled and saver.can_save else []
        has_saved = False
        if saver.can_save and not is_loading and ("save" in flags or (saver.has_save_points and "nosave" not in flags)):
            log.warning("Saving the final RDB snapshot before exiting.")
            try:
                saver.save_blocking()
                has_saved = True
                storage.append(get_rdb_storage(self._replication.offset))
            except (OSError, TypeError) as error:
                self._on_save_failed("save the DB", error, is_requested="save" in flags)
        else:
            saver.abort_background_save()
        is_flushed = self._flush_aof()
        if core.cluster is not None:
            core.io.run_cluster(core.cluster.on_stopping)
        self._core.flags.set_exiting()
        if has_saved and self._aof.is_enabled:  # The next start may then do without the AOF.
            self._aof.directory.mark_as_covered_by(saver.path)
        if storage and is_flushed and not is_loading and self._replication.synchronous is not None:
            self._replication.synchronous.set_storage(" ".join(storage))
        core.pause.pause_for_shutdown(True)
        core.io.shut_down(restart=restart)
        for deferred in self._pending_replies:
            deferred.resolve(NO_REPLY)
        return NO_REPLY

    def _flush_aof(self) -> bool:
        """Write and fsync the rest of the AOF, and return whether that succeeded.

        Raises: CommandError, after cancelling the shutdown, as `_on_save_failed` decides.
        """
        try:
            if not self._core.flags.mask & SlowPathFlags.LOADING:
                self._aof.flush_on_shutdown()
        except OSError as error:
            self._on_save_failed("write the append-only file", error)
            return False
        return True

    def _on_save_failed(self, action: str, error: Exception, *, is_requested: bool = False) -> None:
        """Log that the `action` of saving a file has failed with `error`.

        Raises: CommandError, after cancelling the shutdown, unless "force" is set, or the disk is full and the file is
            neither needed nor explicitly requested (`is_requested`).
        """
        is_disk_full = isinstance(error, OSError) and error.errno in _NO_ROOM_ERRORS
        if is_disk_full and not is_requested and self._is_aof_sufficient():
            log.warning(
                "Error trying to %s: %s. Exiting anyway, because no acknowledged write depends on that.", action, error
            )
            return
        log.warning("Error trying to %s, can't exit: %s", action, error)
        if "force" not in self._flags:
            self._cancel()
            raise CommandError(SHUTDOWN_FAILED) from error

    def _is_aof_sufficient(self) -> bool:
        """Return whether this is a cluster node whose AOF, as it is on the disk, has every write that others rely on."""
        aof, replication = self._aof, self._replication
        if not self._core.clustered or not aof.is_enabled or not aof.directory.manifest_path.exists():
            return False
        if aof.storage in (NO_STORAGE, INCOMPLETE_STORAGE):
            return aof.lacks_synced_data and replication.is_replica  # It has acknowledged nothing since its full sync.
        if aof.writer.has_fsync_failed and aof.storage != FSYNCED_AOF:
            return False
        # Replies wait for the file, but an asynchronous predecessor's have not waited for this node's.
        lacks_inherited_writes = aof.safe_offset is not None and aof.safe_offset + 1 < replication.second_offset
        return replication.held_replies.is_synchronous or replication.is_replica or not lacks_inherited_writes

    def _cancel(self) -> None:
        """Cancel the shutdown: resume writes, and send an error to the clients that are waiting for it."""
        waiting, self._pending_replies = self._pending_replies, []
        self._successors, self._has_failed_over = None, False
        self._end_failover_attempt()
        if self._deadline_ms:
            self._deadline_ms = 0
            self._core.pause.pause_for_shutdown(False)
        for deferred in waiting:
            deferred.resolve(CommandError(SHUTDOWN_FAILED))
