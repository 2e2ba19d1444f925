"""The key with which `hashslot cluster restore` marks its target until all keys are there. No I/O."""

from hashslot.cluster.slots import key_slot
from hashslot.gossip.ids import NodeId
from hashslot.health.checks import Problem
from hashslot.health.observed import ObservedCluster

MARKER_KEY = b"hashslot:restore-in-progress"
"""Its value identifies the files that are being restored. It is never restored itself."""
UNFINISHED_RESTORE = Problem(
    "unfinished-restore",
    "a restore has not finished, so keys may be missing",
    f"unless it is still running, repeat `restore`. To keep the data as it is, delete {MARKER_KEY.decode()}",
)


def find_marker_owner(observed: ObservedCluster) -> NodeId | None:
    """Return the primary to ask for `MARKER_KEY`, or None if it would not answer at once."""
    node = observed.owners[key_slot(MARKER_KEY)]
    if node is None or not observed.members[node].is_serving or observed.members[node].may_hold_replies:
        return None
    return node
