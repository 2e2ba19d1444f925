"""CLUSTER SETSLOT in a row: nodes.conf is written once for all that one pipeline brings, and then they are answered.

A reshard gives four such orders a slot, and a write that is to outlast a loss of power takes some milliseconds. What the
machine has noted of them holds at once, for this node's clients too; other nodes hear of it when it is on disk.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.gate import Deferred
from hashslot.node.engine.resp import OK, Reply

if TYPE_CHECKING:
    from hashslot.node.migration.interfaces import Node

_BATCH_MAX = 512
"""So many orders are not kept waiting for more."""


class SetslotBatch:
    """The orders that were carried out and are not answered yet."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._pending_replies: list[Deferred] = []
        self._size_at_last_check = 0

    def defer_reply(self) -> Deferred:
        """The reply to an order whose effects wait for those of the next ones."""
        reply = Deferred()
        if not self._pending_replies:
            self._node.io.call_soon(self._commit_if_idle)
        self._pending_replies.append(reply)
        return reply

    def _commit_if_idle(self) -> None:
        """A loop turn is over. A long pipeline takes several."""
        if self._size_at_last_check < len(self._pending_replies) < _BATCH_MAX:
            self._size_at_last_check = len(self._pending_replies)
            self._node.io.call_soon(self._commit_if_idle)
        else:
            self.commit()

    def commit(self) -> None:
        """Write what was noted, and answer."""
        waiting, self._pending_replies, self._size_at_last_check = self._pending_replies, [], 0
        cluster, io = self._node.cluster, self._node.io
        assert cluster is not None
        answer: Reply = OK
        try:
            io.apply_effects(cluster.operations.finish_setslot_batch(io.monotonic_ms()))
        except OSError as error:
            answer = CommandError(format_save_error(error))
        for one in waiting:
            one.resolve(answer)


def format_save_error(error: OSError) -> str:
    """The error reply when nodes.conf can not be written."""
    return f"ERR error saving the cluster node config: {error.strerror}"
