"""Let a replica replace, unasked, a running primary that has lost data and makes no decision of its own (`restarts.py`).

Those are Redis and Valkey primaries, and any primary without slots. A replica that has received such a
primary's stream since its own start refuses a full sync of a shorter history. It then requests votes with the flag that
needs no failed primary. It does the same if its link is down while the primary's pings keep advertising a lower offset,
because a healthy primary's offset never decreases. After `restarts.max_wait_ms` it gives up, and copies the primary's data.

In a synchronous shard, a primary that has lost data is *fenced* (`sync_epochs.py`). Every member of its in-sync set then
stands, without a time limit.
"""

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.cluster.failover import restarts
from hashslot.cluster.failover.failover_state import ChallengeStage
from hashslot.cluster.synchronous import sync_queries
from hashslot.gossip.members import Member
from hashslot.gossip.messages import BusHeader

LOWER_OFFSET_CONFIRM_MS = 300
"""How long a primary must keep advertising a lower offset.

Older pings may still be in flight when the replication link breaks.
"""


def can_replace_primary(core: ClusterCore, primary: Member) -> bool:
    """Return whether this replica may start a failover unasked, if `primary` turns out to have lost data in a restart."""
    decides_itself = primary.copy is not None and primary.slot_count > 0
    if (decides_itself and not core.challenge.is_open) or core.challenge.stage is ChallengeStage.ABANDONED:
        return False
    return core.history.synced_with == primary.id and core.offset > 0 and restarts.can_stand(core)


def check_primary_offset(core: ClusterCore, sender: Member, header: BusHeader, now_ms: int) -> None:
    """Request a failover if `header` shows that this replica's primary has lost data, as in a restart.

    The sign of that is a replication offset below the replica's own while the replication link is down, or a primary
    that is fenced. Does nothing unless `sender` is this replica's primary. Called for every trusted message.
    """
    challenge = core.challenge
    if sender is not core.myself.primary:
        return
    if restarts.is_fenced(sender):
        if sync_queries.is_in_sync(core, core.myself) and not core.settings.replica_no_failover:
            _request_failover(core, sender, now_ms)
        return
    if core.replication_link.connected or challenge.is_open or not can_replace_primary(core, sender):
        return
    if header.primary is not None or header.offset >= core.offset:
        challenge.enter_stage(ChallengeStage.WATCHING)
    elif challenge.stage is ChallengeStage.WATCHING:
        challenge.enter_stage(ChallengeStage.SUSPECTING, now_ms)
    elif now_ms - challenge.since_ms >= LOWER_OFFSET_CONFIRM_MS:
        _request_failover(core, sender, now_ms)


def can_accept_full_sync(core: ClusterCore, offset: int) -> bool:
    """Return whether this replica may discard its data for a full sync from a primary at the replication `offset`.

    False if `offset` is below the replica's own offset and the replica is able to fail over. The primary has then lost
    data, and the replica should replace it instead.
    """
    primary = core.myself.primary
    return primary is None or not can_replace_primary(core, primary) or offset >= core.offset


def on_full_sync_refused(core: ClusterCore, now_ms: int) -> None:
    """Request a failover after this replica has refused a full sync from a primary with less data."""
    primary = core.myself.primary
    if primary is not None and can_replace_primary(core, primary):
        _request_failover(core, primary, now_ms)


def _request_failover(core: ClusterCore, primary: Member, now_ms: int) -> None:
    """Mark this replica as wanting to replace `primary`, which restarted with less data, and log that.

    `elections.advance_election` then requests the votes. Does nothing if it is already marked.
    """
    if core.challenge.is_open:
        return
    core.challenge.enter_stage(ChallengeStage.CHALLENGING, now_ms)
    core.outbox.log(
        Level.WARNING,
        f"Primary {primary.display_name} restarted with less data than this replica (replica offset {core.offset}); "
        "requesting a failover",
    )


def tick(core: ClusterCore, now_ms: int) -> None:
    """Abandon this replica's attempt to replace its restarted primary if it has lasted for too long."""
    primary = core.myself.primary
    state = core.handovers
    if primary is not None:
        state.cancelling.clear()
    if not core.challenge.is_open:
        return
    if primary is not None and restarts.is_fenced(primary):
        if not sync_queries.is_in_sync(core, core.myself):
            core.challenge.enter_stage(ChallengeStage.WATCHING)
        return
    for job, grant in core.slotmap.imports.items() if primary is not None and not primary.slot_count else ():
        if state.table.get_number(grant.ranges[0][0]) < grant.number:
            core.challenge.since_ms = now_ms  # This replica can stand only when its shard receives the slots that it holds.
            state.cancelling[job] = grant  # The primary may have forgotten the import, and would never have it decided.
    is_late = now_ms - core.challenge.since_ms > restarts.max_wait_ms(core.settings.node_timeout_ms)
    if is_late or not sync_queries.is_in_sync(core, core.myself):
        core.outbox.log(Level.WARNING, "Failover abandoned; this replica will sync from its primary, which has less data")
        core.challenge.enter_stage(ChallengeStage.ABANDONED)
