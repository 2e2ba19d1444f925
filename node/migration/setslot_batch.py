"""Batch CLUSTER SETSLOT commands: nodes.conf is written once per pipeline, and the replies are sent after that.

Resharding sends four such commands per slot, and a durable write takes several milliseconds. Each change takes effect
at once on this node, also for its clients; other nodes learn of it when it is on disk.
"""

from hashslot.cluster.machine import ClusterMachine
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.node_io import NodeIO

_BATCH_MAX = 512
"""A batch of this size is committed without waiting for more commands."""


class SetslotBatch:
    """The SETSLOT commands that have been applied but not yet saved and answered."""

    def __init__(self, cluster: ClusterMachine | None, io: NodeIO) -> None:
        """Create an empty batch, which lets pipelined CLUSTER SETSLOT commands share one write of nodes.conf."""
        self._cluster, self._io = cluster, io
        self._pending_replies: list[Deferred] = []
        self._size_at_last_check = 0

    def defer_reply(self) -> Deferred:
        """Return the pending reply for a SETSLOT that was just applied, and schedule a save of nodes.conf.

        The reply is resolved after that save, which all SETSLOT commands in the batch share.
        """
        reply = Deferred()
        if not self._pending_replies:
            self._io.call_soon(self._commit_if_idle)
        self._pending_replies.append(reply)
        return reply

    def _commit_if_idle(self) -> None:
        """Save nodes.conf and answer the batched SETSLOTs, if no more arrived in the last event-loop iteration.

        A batch of `_BATCH_MAX` commands is saved regardless. Otherwise check again in the next iteration.
        """
        if self._size_at_last_check < len(self._pending_replies) < _BATCH_MAX:
            self._size_at_last_check = len(self._pending_replies)
            self._io.call_soon(self._commit_if_idle)
        else:
            self.commit()

    def commit(self) -> None:
        """Save nodes.conf, and answer every command in the batch with OK or the save error."""
        pending, self._pending_replies, self._size_at_last_check = self._pending_replies, [], 0
        cluster, io = self._cluster, self._io
        assert cluster is not None
        result: Reply = OK
        io.run_cluster(cluster.operations.finish_step)
        try:
            io.require_saved_cluster()
        except OSError as error:
            result = CommandError(format_save_error(error))
        for reply in pending:
            reply.resolve(result)


def format_save_error(error: OSError) -> str:
    """Return the error reply for a failure to write nodes.conf."""
    return f"ERR error saving the cluster node config: {error.strerror}"
