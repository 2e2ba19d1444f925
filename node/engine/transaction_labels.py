"""What the reply to EXEC reveals in a synchronous shard (`node/protocol/output_labels.py`). No I/O."""

from collections.abc import Sequence

from hashslot.node.engine.admission import is_slot_assignment
from hashslot.node.protocol.output_labels import ANY_SLOT, Reveals, add_label
from hashslot.node.protocol.registry import Args, Command, Flag
from hashslot.node.replication.uncommitted import UncommittedWrites

_MAY_REPLICATE = int(Flag.MAY_REPLICATE)
_ABORTED = (b"*-1\r\n", b"_\r\n")


def get_transaction_label(queued: Sequence[tuple[Command, Args]]) -> Reveals:
    """Return whether the reply to an EXEC of the `queued` commands counts as a write or as a read in synchronous mode.

    Publishing a message counts as a write here. An assignment of slots counts as neither.
    """
    if is_slot_assignment(queued):
        return Reveals.NOTHING
    writes = any(command.reveals is Reveals.WRITE or command.flags & _MAY_REPLICATE for command, _ in queued)
    return Reveals.WRITE if writes else Reveals.READ


def label_transaction(uncommitted: UncommittedWrites, queued: Sequence[tuple[Command, Args]], reply: bytes) -> bytes:
    """Return `reply`, which has ended a transaction of the `queued` commands, with its label."""
    label = get_transaction_label(queued)
    if label is not Reveals.READ:
        return add_label(reply, label)
    slots = {command.find_read_slot(args) for command, args in queued if command.reveals is Reveals.READ}
    if reply.startswith(_ABORTED):  # A watched key has changed, and it can be in any slot.
        slots.add(ANY_SLOT)
    return add_label(reply, Reveals.READ if any(map(uncommitted.affect, slots)) else Reveals.COMMITTED)
