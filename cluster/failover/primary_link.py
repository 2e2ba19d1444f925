"""Decide when a replica must check whether its replication link is dead.

If a primary's host vanishes, or its process restarts during a partition, the replica's connection stays open. Redis notices
that after `repl-timeout`, a minute by default. The cluster bus knows sooner, so here a link that stays silent is replaced
when the primary is flagged as failed, answers again after it was unreachable, or says that it has restarted.
"""

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import DropSilentLink
from hashslot.gossip.members import FAIL, PFAIL, Member
from hashslot.gossip.messages import MessageFlag
from hashslot.gossip.sync_status import NON_SERVING_STAGES


def after_event(core: ClusterCore, now_ms: int) -> None:
    """On a replica, request that a silent replication link be dropped if the primary's health has just changed.

    That is when the primary is flagged as FAIL, has restarted, or is reachable again. Called after every event.
    """
    primary = core.myself.primary
    seen = core.primary_health
    if primary is None:
        return
    is_down = bool(primary.flags & (PFAIL | FAIL))
    is_failed = primary.is_failed
    has_restarted = _has_restarted(primary)
    if (is_failed and not seen.is_failed) or (has_restarted and not seen.has_restarted):
        core.outbox.put(DropSilentLink(now_ms))
    elif seen.down_since_ms and not is_down:
        core.outbox.put(DropSilentLink(seen.down_since_ms))
    seen.is_failed = is_failed
    seen.has_restarted = has_restarted
    seen.down_since_ms = (seen.down_since_ms or now_ms) if is_down else 0


def _has_restarted(primary: Member) -> bool:
    """Return whether `primary` says that it is waiting to serve, as it does after a restart."""
    header = primary.verified_header
    status = primary.sync
    if status is not None and status.stage in NON_SERVING_STAGES:
        return True
    return header is not None and MessageFlag.RECOVERING in header.message_flags
