"""Say why a node does not serve, and which nodes it waits for. Nothing here ends a wait.

The log, INFO, `hashslot cluster check` and `hashslot status` all use `find_outage`. Several reasons often apply at once, so
it returns the one that an operator must end first. `outage_advice.py` has the remedies.
"""

from collections.abc import Sequence

from msgspec import Struct

from hashslot.cluster import health
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.cluster.failover import elections, lease, restarts
from hashslot.cluster.outage_advice import Reason, explain_outage
from hashslot.cluster.startup import inquiry
from hashslot.cluster.synchronous import sync_queries, sync_waits
from hashslot.cluster.voters import voter_list
from hashslot.gossip.members import Member
from hashslot.gossip.sync_status import SyncStage


class Outage(Struct, frozen=True):
    """Why a node does not serve, and the nodes whose answer would end that."""

    reason: Reason
    awaited: Sequence[Member] = ()


def find_outage(core: ClusterCore, now_ms: int) -> Outage | None:
    """Return why this node does not serve its cluster's clients, or None if it does.

    A replica whose primary has failed does not, and neither does a node that the others have forgotten, even if its
    `cluster_state` is ok.
    """
    if core.is_inquiring:
        return Outage(Reason.INQUIRING, inquiry.list_silent_members(core))
    if core.loading:
        return Outage(Reason.LOADING)
    if _is_forgotten(core):
        return Outage(Reason.FORGOTTEN)
    primary = core.shard_primary(core.myself)
    is_orphaned = primary.is_failed and primary.owns_slots
    is_holding_replies = core.sync.stage is SyncStage.ACTIVE and sync_waits.is_round_overdue(core)
    if core.ok and not is_orphaned and not is_holding_replies:
        return None
    outage = _find_missing_data(core, now_ms) or _find_missing_majority(core)
    if outage is not None:
        return outage
    if is_orphaned:
        return Outage(Reason.NOT_ELECTED, [primary])
    return _find_remaining_wait(core)


def _is_forgotten(core: ClusterCore) -> bool:
    """Return whether the voters that answer this node all treat it as a stranger: without a lease, or a link to it."""
    answering = [voter for voter in lease.other_voters(core) if voter.has_answered and not voter.is_down]
    return bool(answering) and all(voter.withholds_leases and voter.inbound_link is None for voter in answering)


def _find_missing_data(core: ClusterCore, now_ms: int) -> Outage | None:
    """Return the outage of a primary that may lack data, or of such a replica whose primary has failed."""
    primary = core.myself.primary
    if core.sync.stage is SyncStage.FENCED:
        return Outage(Reason.LACKS_DATA, sync_waits.list_awaited_nodes(core))
    if core.recovery.lacks_data and core.myself.owns_slots:
        return Outage(Reason.LACKS_DATA, _list_absent_copies(core))
    is_awaiting_more_than_a_load = not all(map(restarts.is_loading, restarts.list_awaited_nodes(core)))
    if now_ms - core.started_ms > core.settings.node_timeout_ms and is_awaiting_more_than_a_load:
        # This primary refuses new slots, so its wait must end before any repair.
        missing_voters = [] if core.reaches_majority() else [voter for voter in core.list_voters() if voter.is_down]
        return Outage(Reason.LACKS_DATA, _list_absent_copies(core) + missing_voters)
    if primary is not None and primary.primary is core.myself:
        return Outage(Reason.LACKS_DATA)  # One of the two was forced to take an outdated role, so neither leads the shard.
    if primary is None or not primary.is_failed or not primary.owns_slots:
        return None
    if not sync_queries.is_in_sync(core, core.myself):
        return Outage(Reason.LACKS_DATA, sync_waits.list_awaited_nodes(core))
    if elections.find_data_obstacle(core, now_ms):
        return Outage(Reason.LACKS_DATA, [primary])
    return None


def _list_absent_copies(core: ClusterCore) -> list[Member]:
    """Return the nodes for which this restarted primary waits, except those that answer, which need no start."""
    return [node for node in restarts.list_awaited_nodes(core) if node.is_down or not node.has_answered]


def _find_missing_majority(core: ClusterCore) -> Outage | None:
    """Return the outage of a node that lacks a majority of the voters, or cannot rule out a second one."""
    open_votes = [
        vote for node, vote in core.votes.items() if vote.is_extended and core.members[node].lease_blocked_until_ms
    ]
    if candidates := [core.members[vote.candidate] for vote in open_votes if vote.candidate in core.members]:
        return Outage(Reason.UNRESOLVED_VOTE, candidates)
    if not core.voter_count or core.reaches_majority():
        return None
    reason = Reason.STUCK_VOTERS if voter_list.is_stuck(core) else Reason.NO_MAJORITY
    return Outage(reason, [voter for voter in core.list_voters() if voter.is_down])


def _find_remaining_wait(core: ClusterCore) -> Outage:
    """Return the outage of a node that has its data and a majority."""
    if core.sync.stage is not SyncStage.OFF and sync_waits.is_round_overdue(core):
        reason = Reason.UNCONFIRMED if core.sync.stage is SyncStage.PENDING else Reason.UNCOMMITTED
        return Outage(reason, sync_waits.list_awaited_nodes(core))
    if (former := core.succession.former_primary) is not None:
        return Outage(Reason.PREDECESSOR, [core.members[former]] if former in core.members else [])
    if not core.voter_count or not health.has_required_coverage(core):
        return Outage(Reason.UNCOVERED, [owner for owner in core.list_owners() if owner.is_failed])
    return Outage(Reason.REJOINING, _list_absent_copies(core))


def log_lasting_outage(core: ClusterCore, now_ms: int) -> None:
    """Log why this node does not serve once that has lasted for a node timeout, and again if it changes. Called on ticks."""
    outage = find_outage(core, now_ms)
    if outage is None and sync_waits.is_round_overdue(core) and sync_queries.is_wanted(core):
        outage = Outage(Reason.STILL_ASYNCHRONOUS, sync_waits.list_awaited_nodes(core))
    if outage is None or not core.voter_count or outage.reason in (Reason.LOADING, Reason.REJOINING):
        core.outage_log.since_ms = 0
        core.outage_log.line = ""
        return
    core.outage_log.since_ms = core.outage_log.since_ms or now_ms
    if now_ms - core.outage_log.since_ms < core.settings.node_timeout_ms and not sync_waits.is_round_overdue(core):
        return
    names = [f"{node.id} at {node.address.ip or node.hostname or '?'}:{node.address.port}" for node in outage.awaited]
    cause, remedy = explain_outage(outage.reason, names)
    line = f"This {'primary' if core.myself.is_primary else 'replica'} {cause}. Remedy: {remedy}."
    if line != core.outage_log.line:
        core.outage_log.line = line
        core.outbox.log(Level.WARNING, line)
