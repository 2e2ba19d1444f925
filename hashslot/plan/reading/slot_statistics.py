"""The JSON file of `hashslot simulate what-if save=FILE`, whose metrics have the names of CLUSTER SLOT-STATS. No I/O."""

import json
from collections import Counter
from collections.abc import Mapping, Sequence

import msgspec

from hashslot.cluster.slots import expand_ranges, slots_to_ranges
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.placement.moves import SlotsByNode
from hashslot.placement.slot_loads import COUNTERS, STATISTICS_NAMES, BlindSpot, SlotLoads, translate_statistics_name
from hashslot.plan.records import PlanError

STANDALONE = NodeId("standalone")
"""Stands for the owner of all slots if the loads are not those of a cluster."""
_MAX_AMOUNT = 2.0**64
_UNKNOWN_PERIOD = BlindSpot(COUNTERS, "the file does not say which period its counters cover")


def encode_slot_statistics(loads: SlotLoads) -> bytes:
    """Return `loads` as a JSON document."""
    document = {
        "slots": {node: slots_to_ranges(owned) for node, owned in loads.slots.items()},
        "period_s": round(loads.period_s, 3),
        "blind_spots": loads.blind_spots,
        "costs": {
            STATISTICS_NAMES.get(metric, metric): {str(slot): round(cost, 4) for slot, cost in enumerate(row) if cost}
            for metric, row in loads.costs.items()
        },
    }
    return msgspec.json.encode(document) + b"\n"


def parse_slot_statistics(data: bytes) -> SlotLoads:
    """Return the loads in the JSON document `data`.

    Raises: PlanError if it has another format.
    """
    try:
        document = json.loads(data)
        if not all(0 <= slot < SLOT_COUNT for ranges in document["slots"].values() for pair in ranges for slot in pair):
            raise ValueError("slot out of range")
        slots = {NodeId(node): expand_ranges(ranges) for node, ranges in document["slots"].items() if node != STANDALONE}
        costs = {
            translate_statistics_name(name): [_parse_amount(row.get(str(slot), 0)) for slot in range(SLOT_COUNT)]
            for name, row in document["costs"].items()
        }
        period_s = _parse_amount(document.get("period_s", 0))
        blind_spots = msgspec.convert(document.get("blind_spots", ()), tuple[BlindSpot, ...])
    except (ValueError, KeyError, TypeError, AttributeError, OverflowError, RecursionError) as error:
        causes = {
            KeyError: f"{error} is missing",
            json.JSONDecodeError: str(error),
            msgspec.ValidationError: f"blind_spots: {error}",
        }
        cause = causes.get(type(error), f"costs must be numbers from 0 up, and slots below {SLOT_COUNT}")
        raise PlanError(
            f"it has no slot statistics ({cause}). Save those of a cluster with `hashslot simulate what-if save=FILE`."
        ) from None
    _check_owners(slots, costs)
    if not period_s and set(costs) & set(COUNTERS):
        blind_spots += (_UNKNOWN_PERIOD,)
    return SlotLoads(costs, slots, period_s, blind_spots)


def _check_owners(slots: SlotsByNode, costs: Mapping[str, Sequence[float]]) -> None:
    """Raise PlanError if a slot has several owners in `slots`, or has `costs` but is missing among them."""
    owner_counts = Counter(slot for owned in slots.values() for slot in owned)
    for slot in range(SLOT_COUNT) if slots else ():
        count = owner_counts[slot]
        if count > 1 or (not count and any(row[slot] for row in costs.values())):
            raise PlanError(f"slot {slot} has {count} owners in it. Give each slot to one node.")


def _parse_amount(value: float | str) -> float:
    """Return `value` as a number. Raises: ValueError unless a counter can have that value."""
    amount = float(value)
    if not 0 <= amount < _MAX_AMOUNT:
        raise ValueError("out of range")
    return amount
