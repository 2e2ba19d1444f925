"""Keep a shard's earlier in-sync set electable until a new primary has committed something without it.

A primary that has just started or been promoted does not know every member of the last set, and cannot wait for them by
name. If its first sync epoch excluded them, and it failed before they had joined again, the shard would stop although they
have every acknowledged write.

So its first epoch *inherits* the earlier one, whose holders still pass the fence. The invariant: **a primary commits nothing
while its epoch inherits.** It shows only data that was committed before. To go further, it *ends the inheritance*: a
majority confirms the same epoch again, this time alone. That needs no election, because the promises for it still hold.
"""

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.synchronous import sync_queries
from hashslot.cluster.synchronous.sync_state import Inheritance
from hashslot.gossip.cron import TICK_MS
from hashslot.gossip.members import Member
from hashslot.gossip.sync_status import is_synchronous_epoch

JOIN_WAIT_MS = 300
"""How long replies wait for the running nodes of the shard to join, so that they stay electable."""


def choose_inherited_epoch(core: ClusterCore) -> int:
    """Return the epoch that this primary's newly won one inherits, or 0 if it inherits none."""
    sync = core.sync
    if sync.confirmed or sync.is_forced or not is_synchronous_epoch(sync.asked) or not core.myself.slot_count:
        return 0
    return sync.get_record(core.shard_name).required


def tick(core: ClusterCore) -> None:
    """Measure for how long this primary has had something to commit."""
    inheritance = core.sync.inheritance
    if inheritance is not None and _has_work(core, inheritance):
        inheritance.waited_ms += TICK_MS


def _has_work(core: ClusterCore, inheritance: Inheritance) -> bool:
    """Return whether this primary needs a commit: for a write, a read of uncommitted data, or a slot move."""
    has_new_write = inheritance.data_end is not None and core.data_end > inheritance.data_end
    has_read = core.is_holding_replies and inheritance.committed < core.data_end
    return not core.cannot_store and (has_new_write or has_read or sync_queries.is_moving_slots(core))


def is_end_due(core: ClusterCore) -> bool:
    """Return whether this primary must now ask a majority to end the inheritance.

    It must once all nodes of its shard have joined. If one is not running, or is late, it waits for something to commit.
    """
    inheritance = core.sync.inheritance
    if inheritance is None:
        return False
    peers = [member for member in core.gossip.members.others() if core.get_shard_name(member) == core.shard_name]
    running = [member for member in peers if _may_join(member)]
    joined = sum(member.sync is not None and member.sync.held >= core.sync.won for member in running)
    if joined < len(running) and joined != core.settings.target_sync_replicas:
        return inheritance.waited_ms > JOIN_WAIT_MS
    return len(running) == len(peers) or _has_work(core, inheritance)


def _may_join(member: Member) -> bool:
    """Return whether `member` is running, and is eligible for the in-sync set."""
    status = member.sync
    is_running = not member.is_down and member.link is not None and member.link.opened
    return is_running and status is not None and status.is_eligible and not status.cannot_store
