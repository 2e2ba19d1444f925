"""CLUSTER SETSLOT for tests: its four forms on a state machine, and the whole command on a simulated node."""

from contextlib import suppress

from hashslot.cluster.events import ClusterError, Effect
from hashslot.cluster.operations import ClusterOperations
from hashslot.cluster.ownership import setslot
from hashslot.cluster.ownership.setslot import Procedure, SetSlotRequest, SlotAction
from hashslot.simulation.nodes import SimNode

TIMEOUT_MS = 2000


def list_connected_replicas(primary: SimNode) -> list[SimNode]:
    """Return the replicas that are reading the stream of `primary`."""
    replicas = [node for node in primary.world.nodes if node.following[0] == primary.id and node.cluster.myself.is_replica]
    return [node for node in replicas if node.running and node.paused_events is None and node.replicate()]


def apply_replicated_setslot(replica: SimNode, request: SetSlotRequest) -> None:
    replicated = SetSlotRequest(request.slot, request.action, request.node, from_primary=True)
    with suppress(ClusterError):
        if replica.running and replica.cluster.myself.is_replica:
            replica.apply_effects(replica.cluster.operations.set_slot(replicated, False, replica.now_ms))


def propagate_setslot(primary: SimNode, request: SetSlotRequest) -> None:
    """Apply `request` on the connected replicas of `primary`."""
    for node in list_connected_replicas(primary):
        apply_replicated_setslot(node, request)


def begin_setslot(node: SimNode, request: SetSlotRequest, has_keys_in_slot: bool = False) -> Procedure:
    """Run `request` on `node` as `node/commands/cluster/slots.py` does, but do not wait for a handover."""
    procedure = setslot.choose_procedure(node.cluster, request, has_keys_in_slot, node.now_ms)
    if procedure in (Procedure.REPLICATED, Procedure.HINT):
        propagate_setslot(node, request)
    node.apply_effects(node.cluster.operations.set_slot(request, has_keys_in_slot, node.now_ms))
    return procedure


def run_setslot(node: SimNode, slot: int, action: SlotAction, peer: SimNode | None = None) -> None:
    """Run SETSLOT on `node`, and let time pass until it replies. Raises: ClusterError if it is refused or times out."""
    request, deadline_ms = SetSlotRequest(slot, action, "" if peer is None else peer.id), node.world.now_ms + TIMEOUT_MS
    if begin_setslot(node, request) in (Procedure.HANDOVER, Procedure.REQUEST):
        while setslot.get_awaited_bits(node.cluster) >> slot & 1 and node.world.now_ms < deadline_ms:
            node.world.run(1)
        if error := setslot.end_wait(node.cluster, request):
            raise ClusterError(error)


def set_slot_migrating(operations: ClusterOperations, slot: int, to: str, now_ms: int) -> list[Effect]:
    return operations.set_slot(SetSlotRequest(slot, SlotAction.MIGRATING, to), False, now_ms)


def set_slot_importing(operations: ClusterOperations, slot: int, source: str, now_ms: int) -> list[Effect]:
    return operations.set_slot(SetSlotRequest(slot, SlotAction.IMPORTING, source), False, now_ms)


def set_slot_stable(operations: ClusterOperations, slot: int, now_ms: int) -> list[Effect]:
    return operations.set_slot(SetSlotRequest(slot, SlotAction.STABLE), False, now_ms)


def set_slot_node(operations: ClusterOperations, slot: int, node: str, has_keys_in_slot: bool, now_ms: int) -> list[Effect]:
    return operations.set_slot(SetSlotRequest(slot, SlotAction.NODE, node), has_keys_in_slot, now_ms)
