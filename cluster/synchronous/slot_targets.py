"""Keep the slots of a synchronous shard from moving to a shard that would not keep its promise.

The mode is a setting of each node, so a new node with the defaults replicates asynchronously and stores nothing. Both ends
of a move apply this rule, whichever tool begins it. An operator who means to leave the mode turns it off first.
"""

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import ClusterError
from hashslot.cluster.synchronous import sync_queries
from hashslot.gossip.members import Member
from hashslot.gossip.sync_status import SyncStage


def require_equal_promise(core: ClusterCore, source: Member, target: Member) -> None:
    """Raise ClusterError if the primary `source` protects acknowledged writes better than the primary `target`."""
    if not _is_synchronous(core, source):
        return
    needs_aof = _has_aof(core, source) is True
    lacks_aof = needs_aof and _has_aof(core, target) is False
    if _is_synchronous(core, target) and not lacks_aof:
        return
    settings = "sync-eligible yes and appendonly yes" if needs_aof else "sync-eligible yes"
    raise ClusterError(
        f"ERR Node {target.id} could lose the writes of a synchronous shard. Give it {settings}, and try again when its "
        "sync_state is active. To give up synchronous replication instead, turn it off on the slot's owner first"
    )


def _is_synchronous(core: ClusterCore, primary: Member) -> bool:
    """Return whether `primary` is known to acknowledge no write without its in-sync set."""
    if primary is core.myself:
        return sync_queries.is_wanted(core) and core.sync.stage is not SyncStage.OFF
    return primary.sync is not None and primary.sync.stage is not SyncStage.OFF


def _has_aof(core: ClusterCore, primary: Member) -> bool | None:
    """Return whether `primary` has `appendonly yes`, or None if it has not said."""
    if primary is core.myself:
        return core.settings.has_aof
    return None if primary.sync is None else primary.sync.has_aof
