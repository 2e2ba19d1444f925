"""The four forms of CLUSTER SETSLOT, applied to a state machine. Each returns the effects."""

from __future__ import annotations

from hashslot.cluster.events import Effect
from hashslot.cluster.operations import ClusterOperations, SetSlotRequest, SlotAction


def set_slot_migrating(operations: ClusterOperations, slot: int, to: str, now_ms: int) -> list[Effect]:
    return operations.set_slot(SetSlotRequest(slot, SlotAction.MIGRATING, to), False, now_ms)


def set_slot_importing(operations: ClusterOperations, slot: int, source: str, now_ms: int) -> list[Effect]:
    return operations.set_slot(SetSlotRequest(slot, SlotAction.IMPORTING, source), False, now_ms)


def set_slot_stable(operations: ClusterOperations, slot: int, now_ms: int) -> list[Effect]:
    return operations.set_slot(SetSlotRequest(slot, SlotAction.STABLE), False, now_ms)


def set_slot_node(operations: ClusterOperations, slot: int, node: str, has_keys_in_slot: bool, now_ms: int) -> list[Effect]:
    return operations.set_slot(SetSlotRequest(slot, SlotAction.NODE, node), has_keys_in_slot, now_ms)
