"""The loads and the conditions that the lab's buttons share with `hashslot experiment`. No I/O."""

from hashslot.lab.load_spec import LoadSpec
from hashslot.lab.metrics import Frame
from hashslot.lab.sampler import HOT_RANGE_SLOTS

MIN_PRIMARIES = 3
"""With fewer primaries, those that survive a crash are not a majority."""
HOT_FRACTION = 0.7
CACHE_LOAD = LoadSpec(skew=0.8, keys=20_000, size=4096, reads=1.0, rate=1000, fill=True)
CACHE_POLICY = "allkeys-lru"
CACHE_MAXMEMORY = 8 << 20
"""The memory limit of each node under `CACHE_LOAD`, whose values take 82 MB in all. Under a much smaller limit, the
memory that a node keeps after its first migration would cancel out the new shard.
"""


def compute_step_timeout_s(node_timeout_s: float) -> float:
    """Return how long an experiment waits for a state of the cluster before it gives up."""
    return 60.0 + 3 * node_timeout_s


def choose_hot_slot(start: int, end: int) -> int:
    """Return the first slot of a hot spot in the middle of the slots from `start` to `end`."""
    return max(start, (start + end - HOT_RANGE_SLOTS) // 2)


def is_replaced(frame: Frame, primary: str) -> bool:
    """Return whether the node with ID `primary` has no slots in `frame`, and all slots are served."""
    return not frame["unserved"] and not any(node["slots"] for node in frame["nodes"] if node["id"] == primary)
