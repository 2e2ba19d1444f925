"""Decide when an asynchronous replica that has only its file may stand against a sibling's file.

Such a replica stands only because its restarted primary has asked for a successor (`restarts.py`). The election delay
normally lets the replica with the most data go first. But a sibling cannot stand while it loads its file, or before the
primary has asked it too. If the delay ran meanwhile, an older file would win and overwrite the newer one.

**Unless this replica knows that no sibling's file is newer, its delay runs only while those siblings could stand.** So if
the primary fails again before it has asked the best replica, the shard waits for it, as if it had never returned.
"""

from __future__ import annotations

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.failover import restarts
from hashslot.cluster.synchronous import sync_queries
from hashslot.gossip import verification
from hashslot.gossip.members import HANDSHAKE, NOFAILOVER, Member


def is_delay_suspended(core: ClusterCore, primary: Member) -> bool:
    """Return whether a sibling may have a newer file than this replica, but cannot stand now."""
    rivals = _list_rivals(core, primary)
    if not rivals:
        return False
    is_reachable = primary.link is not None and primary.link.opened and not primary.is_down
    is_asking = is_reachable and restarts.has_recovering_flag(primary)
    return not is_asking or any(restarts.is_loading(rival) for rival in rivals)


def have_rivals_had_their_turn(core: ClusterCore, primary: Member) -> bool:
    """Return whether `primary` is known to have run until the end of the delay, or no sibling may have a newer file.

    A host that vanishes seems reachable for a node timeout, which is longer than the delay.
    """
    return primary.data_received_ms >= core.election.due_ms or not _list_rivals(core, primary)


def ping_primary_when_due(core: ClusterCore, primary: Member, now_ms: int) -> None:
    """Ping `primary` once the delay is over. Its routine pings are so rare that they would decide who stands first."""
    if now_ms >= core.election.due_ms:
        verification.request_verification(core.gossip, primary, now_ms)


def _list_rivals(core: ClusterCore, primary: Member) -> list[Member]:
    """Return the siblings that may have more data, if this replica stands with only its file at the request of `primary`.

    In a synchronous shard, every candidate has all acknowledged writes. Redis and Valkey do not understand the request.
    """
    has_synced = core.history.synced_with == primary.id
    if has_synced or not core.challenge.is_open or sync_queries.get_required_epoch(core, core.myself):
        return []
    rivals = []
    for sibling in primary.replicas:
        if sibling is core.myself or sibling.flags & (NOFAILOVER | HANDSHAKE) or sync_queries.is_foreign(sibling):
            continue
        is_offset_known = sibling.has_answered and not restarts.has_recovering_flag(sibling)
        if not is_offset_known or sibling.offset > core.advertised_offset:
            rivals.append(sibling)
    return rivals
