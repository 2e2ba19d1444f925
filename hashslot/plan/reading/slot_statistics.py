"""Parse the slot statistics that `hashslot simulate what-if save=FILE` has written. No I/O."""

import json

from hashslot.cluster.slots import expand_ranges
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.plan.records import PlanError, SlotStatistics


def parse_slot_statistics(data: bytes) -> SlotStatistics:
    """Return the statistics in the JSON document `data`.

    Raises: PlanError if it has another format.
    """
    try:
        document = json.loads(data)
        if not all(0 <= slot < SLOT_COUNT for ranges in document["slots"].values() for pair in ranges for slot in pair):
            raise ValueError("slot out of range")
        slots = {node: expand_ranges(ranges) for node, ranges in document["slots"].items()}
        costs = {name: [int(row.get(str(slot), 0)) for slot in range(SLOT_COUNT)] for name, row in document["costs"].items()}
    except (ValueError, KeyError, TypeError, AttributeError, OverflowError, RecursionError) as error:
        causes = {KeyError: f"{error} is missing", json.JSONDecodeError: str(error)}
        cause = causes.get(type(error), f"slots and costs must be whole numbers, and slots below {SLOT_COUNT}")
        raise PlanError(
            f"it has no slot statistics ({cause}). Save those of a cluster with `hashslot simulate what-if save=FILE`."
        ) from None
    return SlotStatistics(slots, costs)
