"""Put a primary's migrating and importing marks into its replication stream, as CLUSTER SETSLOT. No I/O.

A replica that has the marks can continue a key-by-key migration after a failover, and does not take the imported keys for
strays (`slot_cleaner.py`).
"""

from collections.abc import Iterable

from hashslot.cluster.ownership.setslot import SetSlotRequest, SlotAction
from hashslot.cluster.slotmap import bits_to_slots
from hashslot.node.migration.stream_claims import StreamClaims
from hashslot.node.replication.propagator import Propagator
from hashslot.node.replication.state import Replication
from hashslot.node.state.core import NodeCore


class StreamMarks:
    """Sends the marks on a primary."""

    def __init__(self, core: NodeCore, propagator: Propagator, replication: Replication, claims: StreamClaims) -> None:
        """Create the helper that propagates the importing and migrating states of slots to replicas, as SETSLOT."""
        self._core, self._propagator, self._replication, self._claims = core, propagator, replication, claims
        self.unapplied: list[SetSlotRequest] = []
        """The SETSLOTs that this primary has propagated, and applies once its replicas have."""

    def may_propagate(self) -> bool:
        """Return whether this primary has replicas, and all of them support SETSLOT in their stream.

        A disconnected replica counts as a replica, because it may still be promoted, and must then know which slots were
        importing or migrating at its offset.
        """
        cluster, connected = self._core.cluster, self._replication.primary_side.replicas.values()
        assert cluster is not None
        replicas = cluster.myself.replicas
        may_return = bool(replicas) and all(member.is_hashslot for member in replicas)
        return (bool(connected) or may_return) and all(each.capabilities.setslot for each in connected)

    def list_streamed(self) -> list[SetSlotRequest]:
        """Return the SETSLOT requests that give a new replica the importing and migrating states propagated so far."""
        assert self._core.cluster is not None
        if not self.may_propagate():
            return []  # The stream would never close them.
        applied = [self._describe_slot(slot) for slot in self._core.cluster.slotmap.list_open_slots()]
        return applied + [request for request in self.unapplied if request.action is not SlotAction.NODE]

    def propagate_open_slots(self) -> None:
        """Send the replicas SETSLOT for each slot that is importing or migrating on this node.

        Also send SETSLOT STABLE for any other slot that a replica reported as importing or migrating when it connected.
        """
        assert self._core.cluster is not None
        slotmap, reported = self._core.cluster.slotmap, set[int]()
        if not self._replication.is_stream_frozen:
            for replica in self._replication.primary_side.replicas.values():
                reported.update(bits_to_slots(replica.capabilities.open_slots))
                replica.capabilities.open_slots = 0
        closed = reported.difference(slotmap.migrating, slotmap.importing, (request.slot for request in self.unapplied))
        self.propagate([*slotmap.migrating, *slotmap.importing, *sorted(closed)])

    def propagate(self, slots: Iterable[int]) -> None:
        """Send the replicas a SETSLOT with this node's state of each of `slots`: MIGRATING, IMPORTING or STABLE."""
        for slot in slots:
            self._propagate_setslot(self._describe_slot(slot))

    def propagate_closed_slots(self, slots: Iterable[int]) -> None:
        """Send the replicas SETSLOT STABLE for `slots`, whose migration has ended with a change of owner."""
        self._claims.propagate_gains()  # The marks account for the keys until then.
        for slot in slots:
            self._propagate_setslot(SetSlotRequest(slot, SlotAction.STABLE))

    def _describe_slot(self, slot: int) -> SetSlotRequest:
        """Return the SETSLOT request that reproduces this node's state of `slot`: MIGRATING, IMPORTING or STABLE."""
        assert self._core.cluster is not None
        slotmap = self._core.cluster.slotmap
        if slot in slotmap.migrating:
            return SetSlotRequest(slot, SlotAction.MIGRATING, slotmap.migrating[slot])
        if slot in slotmap.importing:
            return SetSlotRequest(slot, SlotAction.IMPORTING, slotmap.importing[slot])
        return SetSlotRequest(slot, SlotAction.STABLE)

    def _propagate_setslot(self, request: SetSlotRequest) -> None:
        """Send the SETSLOT `request` to the replicas, if all support it and the replication stream may be appended to."""
        if not self._replication.is_stream_frozen and self.may_propagate():
            self._propagator.propagate_within_shard(self._core.databases[0], request.encode())
