"""Notice that files have the keys of only some shards of a cluster. No I/O.

Neither an RDB file nor a log says which slots its server owned. But hashing scatters keys over all slots, so a long run of
slots without any key means that their shard is missing.
"""

from collections.abc import Sequence
from itertools import pairwise

from hashslot.gossip.messages import SLOT_COUNT

_MIN_GAP_TO_MEAN = 128
"""A gap must be this many times the mean one. CRC16 is linear, so numbered keys leave gaps of up to 64 times the mean."""
_MIN_COMPARED_SLOTS = 24
_MIN_COMPARED_GAP = 0.6 * SLOT_COUNT
"""The gap that one of three or more shards leaves."""


def find_missing_slots(costs: Sequence[float], other_costs: Sequence[float]) -> list[int]:
    """Return the longest run of slots without `costs`, which may wrap around, or nothing if hashing can explain it.

    `other_costs` come from another kind of source of the same keys. They reveal a gap if they have many slots inside it.
    """
    used = [slot for slot, cost in enumerate(costs) if cost]
    if len(used) < _MIN_COMPARED_SLOTS:
        return []
    before, after = max(pairwise([*used, used[0] + SLOT_COUNT]), key=lambda pair: pair[1] - pair[0])
    gap = sorted(slot % SLOT_COUNT for slot in range(before + 1, after))
    is_too_long = len(gap) >= _MIN_GAP_TO_MEAN * SLOT_COUNT / len(used)
    inside = sum(bool(other_costs[slot]) for slot in gap)
    is_used_by_other = len(gap) >= _MIN_COMPARED_GAP and inside >= max(len(used), sum(map(bool, other_costs)) / 2)
    return gap if is_too_long or is_used_by_other else []
