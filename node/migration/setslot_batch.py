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

_MOST = 512
"""So many orders are not kept waiting for more."""


class SlotOrders:
    """The orders that were carried out and are not answered yet."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._waiting: list[Deferred] = []
        self._seen = 0

    def answer(self) -> Deferred:
        """The reply to an order whose effects wait for those of the next ones."""
        reply = Deferred()
        if not self._waiting:
            self._node.io.call_soon(self._look)
        self._waiting.append(reply)
        return reply

    def _look(self) -> None:
        """A loop turn is over. A long pipeline takes several."""
        if self._seen < len(self._waiting) < _MOST:
            self._seen = len(self._waiting)
            self._node.io.call_soon(self._look)
        else:
            self.finish()

    def finish(self) -> None:
        """Write what was noted, and answer."""
        waiting, self._waiting, self._seen = self._waiting, [], 0
        cluster, io = self._node.cluster, self._node.io
        assert cluster is not None
        answer: Reply = OK
        try:
            io.carry_out(cluster.operations.conclude(io.steady_ms()))
        except OSError as error:
            answer = CommandError(not_saved(error))
        for one in waiting:
            one.resolve(answer)


def not_saved(error: OSError) -> str:
    """The error reply when nodes.conf can not be written."""
    return f"ERR error saving the cluster node config: {error.strerror}"
