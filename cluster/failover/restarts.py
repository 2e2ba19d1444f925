"""Keep a primary that restarts with less data than its replicas from overwriting them: a replica takes over first.

A Redis primary would start empty and serve after two seconds, and its replicas would copy the empty dataset. Here both
sides prevent that. Each can do so alone, because the other may be a Redis or Valkey server.

- A restarted primary waits until its replicas have advertised their offsets. If one has a higher offset, the primary
  waits for it to take over: its cluster state stays fail, it refuses full syncs, and it sets the RECOVERING flag on the
  bus (which only hashslot understands). If that replica knows only Redis's rules, the primary soon stops answering pings,
  so that the replica sees it fail. It still listens, votes and accepts a successor.
- **Until it is confirmed (`is_confirmed`), a primary changes neither its offset, its slots nor its epoch.** A write, even
  the DEL of an expired key, could raise its offset above the replica's. Without its slots it would stop waiting, and with
  a new epoch it would outbid its successor. In each case, the replica would copy the older data.
- **A node claims only the data that it can vouch for.** A primary that knows its files to lack data waits for every node of
  its shard without a time limit. Its directory was lost, its AOF is missing or was shortened, or it stopped before its files
  held its last full sync. In the last case the files belong to another history, so it counts its offset as 0.
- A replica refuses a full sync from the primary whose stream it holds if the offered history is different and shorter
  than its own. It then requests votes with the flag that needs no failed primary, as CLUSTER FAILOVER FORCE does. It
  does the same if its replication link is down while the primary's pings keep advertising a lower offset, because a
  healthy primary's offset never decreases. This applies only to a replica that has received that stream since its own
  start.
- A replica that restarted together with its primary has only a file, which records the shard and the offset. The file
  may be old, so this replica never refuses a full sync. It does request a failover if the primary sets RECOVERING and
  has less data than the file. While the replica loads the file, it sets RECOVERING too, and the primary keeps waiting.

A primary that does not hear from such a replica serves without waiting, and may then hold a lease (`lease.py`). So a
replica that replaces a restarted primary also sets RECOVERING in its vote request, and each voter stops answering the
old primary from its vote on. The winner serves no client until the old primary has stepped down, which normally takes
one round trip, or until one node timeout has passed and the old lease has expired.

The other waits are bounded. After `max_wait_ms` the primary serves what it has and the replica copies it, so a cluster in
which no replica can win does not stay down forever. Replicas with `cluster-replica-no-failover` never refuse a full sync,
and only a primary that lacks data waits for them. Replicas outside the in-sync set of a synchronous shard are not waited
for. There, a primary that has lost data is *fenced* (`sync_epochs.py`), and no wait for its successor ends.

**A primary that gives up its wait withdraws its request from the voters before it serves.** An absent replica may still
stand, and would overwrite the new writes. So the primary sets WITHDRAWN until it restarts or changes its role, and waits
for a majority to answer. A voter that has already voted does not answer, and the others now vote only if the primary fails.
After a timeout, it withdraws only when nothing else keeps it from serving. Until then, the replica can still save the data.
"""

from __future__ import annotations

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.cluster.failover import copies, lease, lease_lengths
from hashslot.cluster.failover.failover_state import ChallengeStage, DataOrigin, RecoveryStage, Succession
from hashslot.cluster.synchronous import sync_queries
from hashslot.gossip import verification
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import FAIL, NOFAILOVER, PFAIL, Member
from hashslot.gossip.messages import BusHeader, MessageFlag
from hashslot.gossip.sync_status import NON_SERVING_STAGES, SyncStage

_DOWN = PFAIL | FAIL

WAIT_TIMEOUTS = 4
WAIT_EXTRA_MS = 5000
MUTE_AFTER_MS = 1500
_SUSPENSION_MIN_MS = 2000
LOWER_OFFSET_CONFIRM_MS = 300
"""How long a primary must keep advertising a lower offset.

Older pings may still be in flight when the replication link breaks.
"""


def max_wait_ms(timeout_ms: int) -> int:
    """Return how long a restarted primary waits for a replica with more data to take over: 4 node timeouts plus 5 s.

    `timeout_ms` is the node timeout. After the wait, the primary serves the data it has.
    """
    return WAIT_TIMEOUTS * timeout_ms + WAIT_EXTRA_MS


# The primary ----------------------------------------------------------------------------------------------------------


def on_data_lost(core: ClusterCore) -> None:
    """Record at startup that this node's files hold less than it had, so that it must not pass them off as complete."""
    may_lead = core.myself.owns_slots and not core.ok and core.recovery.stage is not RecoveryStage.DONE
    if core.recovery.lacks_data or not (may_lead or core.myself.is_replica):
        return
    core.history.is_partial = True
    core.recovery.lacks_data = may_lead
    core.outbox.mark_changed()


def list_awaited_nodes(core: ClusterCore) -> list[Member]:
    """Return the nodes of its shard for which this primary waits, because they have more data or have not answered."""
    return [node for node in _eligible_replicas(core) if not node.has_answered or copies.is_ahead(core, node, core.myself)]


def _eligible_replicas(core: ClusterCore) -> list[Member]:
    """Return the nodes that could take over from this primary: its replicas or, if it lacks its data, its whole shard."""
    if core.recovery.lacks_data:
        nodes = [member for member in core.gossip.members.others() if core.get_shard_name(member) == core.shard_name]
    else:
        nodes = [member for member in core.myself.replicas if not member.flags & NOFAILOVER]
    return [member for member in nodes if not member.has_answered or sync_queries.is_in_sync(core, member)]


def _find_replica_ahead(core: ClusterCore) -> Member | None:
    """Return a replica of this node that may fail over and has advertised a higher replication offset, or None.

    A reachable one is preferred.
    """
    ahead = [replica for replica in _eligible_replicas(core) if copies.is_ahead(core, replica, core.myself)]
    return next((replica for replica in ahead if not replica.flags & _DOWN), ahead[0] if ahead else None)


def has_reachable_successor(core: ClusterCore) -> bool:
    """Return whether this restarted primary waits for a reachable replica with more data to take over."""
    if core.recovery.stage is not RecoveryStage.WAITING:
        return False
    ahead = _find_replica_ahead(core)
    return ahead is not None and not ahead.is_down


def has_recovering_flag(member: Member) -> bool:
    """Return whether `member` last reported that it wants a successor or, as a replica, that it is loading."""
    return member.verified_header is not None and bool(member.verified_header.message_flags & MessageFlag.RECOVERING)


def is_loading(member: Member) -> bool:
    """Return whether the replica `member` is reachable and reports that it is still loading its data file."""
    return has_recovering_flag(member) and not member.flags & _DOWN


def should_wait_for_replica(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this restarted primary must not serve yet, because a replica may have more data and take over.

    Also starts and ends the wait, which lasts at most `max_wait_ms` unless this node lacks data.
    """
    recovery = core.recovery
    if core.history.is_partial and not core.myself.slot_count:
        stop_waiting(core, now_ms)  # Its slots had moved to another shard.
    if recovery.stage is RecoveryStage.DONE or not core.myself.slot_count:
        return False
    if recovery.lacks_data:
        return _should_wait_for_shard(core, now_ms)
    if recovery.stage is RecoveryStage.CHECKING and not core.rejoining:
        return False
    if core.loading:
        return True
    ahead = _find_replica_ahead(core) if core.offset_is_comparable else None
    if ahead is None:
        if recovery.stage is RecoveryStage.WAITING:
            stop_waiting(core, now_ms)
        return core.offset_is_comparable and any(
            not replica.has_answered and not replica.flags & _DOWN for replica in _eligible_replicas(core)
        )
    if recovery.stage is RecoveryStage.CHECKING:
        reason = f"Replica {ahead.display_name} has more data than this node (offset {ahead.offset} > {core.offset})"
        _start_waiting(core, f"{reason}: waiting for it to take over", now_ms)
    elif _is_election_held_up(core, now_ms):
        recovery.since_ms = now_ms
    recovery.checked_ms = now_ms
    if now_ms - recovery.since_ms > max_wait_ms(core.settings.node_timeout_ms):
        core.outbox.log(Level.WARNING, "No replica with more data took over in time; serving this node's older data")
        stop_waiting(core, now_ms)
        recovery.owes_withdrawal = True
        return False
    _mute_if_needed(core, ahead, now_ms)
    return True


def _is_election_held_up(core: ClusterCore, now_ms: int) -> bool:
    """Return whether a replica with more data has had no chance to take over, so that the time limit must start again.

    The replicas need a majority, wait for a sibling that is loading, and may wait for this primary while it is suspended.
    A new start also ends this primary's silence (`_mute_if_needed`), so that it notices when the majority returns.
    """
    was_suspended = now_ms - core.recovery.checked_ms > max(core.settings.node_timeout_ms, _SUSPENSION_MIN_MS)
    return was_suspended or not core.reaches_majority() or any(is_loading(replica) for replica in _eligible_replicas(core))


def _should_wait_for_shard(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this primary, which lacks data, must go on waiting for another node of its shard.

    It must until all of them have answered and none has more data. In a synchronous shard, even that is not enough.
    """
    peers = _eligible_replicas(core)
    ahead = _find_replica_ahead(core)
    may_be_outrun = len(peers) > 1 and any(is_loading(peer) for peer in peers)  # A replica cannot stand while it loads.
    core.recovery.lacks_answers = core.history.is_partial and (may_be_outrun or not all(peer.has_answered for peer in peers))
    if core.recovery.stage is RecoveryStage.CHECKING:
        names = ", ".join(peer.display_name for peer in peers) or "none"
        _start_waiting(
            core,
            "This node's files may lack some of its data. It serves no client and no replica, and waits for another node "
            f"of its shard ({names}) to take over. To serve the files as they are, run CLUSTER FAILOVER TAKEOVER here.",
            now_ms,
        )
    may_serve = not core.loading and sync_queries.is_in_sync(core, core.myself)
    if ahead is not None:
        _mute_if_needed(core, ahead, now_ms)
    elif may_serve and all(peer.has_answered and not is_loading(peer) for peer in peers):
        core.outbox.log(Level.WARNING, "No other node of this shard has more data; serving what this node has loaded")
        stop_waiting(core, now_ms)
    return core.recovery.lacks_data


def _start_waiting(core: ClusterCore, reason: str, now_ms: int) -> None:
    """Make this restarted primary wait for a replica to take over. Log `reason`, and notify the replicas."""
    core.recovery.enter_stage(RecoveryStage.WAITING, now_ms)
    core.outbox.log(Level.WARNING, reason)
    for replica in core.myself.replicas:
        core.gossip.push_state(replica, now_ms)


def _mute_if_needed(core: ClusterCore, ahead: Member, now_ms: int) -> None:
    """Make this restarted primary ignore pings if `ahead`, the replica with more data, is a Redis or Valkey node.

    Such a replica takes over only from a primary that has failed. The silence begins after `MUTE_AFTER_MS` of waiting, and
    ends once a successor has been seen.
    """
    recovery = core.recovery
    core.gossip.muted = not ahead.is_hashslot and now_ms - recovery.since_ms > MUTE_AFTER_MS and not recovery.successor_seen


def unmute_if_superseded(core: ClusterCore, header: BusHeader, now_ms: int) -> None:
    """Resume answering pings if `header` shows that another node claims this primary's slots in a higher config epoch.

    A restarted primary stops answering so that a replica with more data takes over. The sender of `header` is unproven,
    and its claim can be checked only by exchanging pings with the other nodes.
    """
    has_higher_epoch = header.config_epoch > core.myself.config_epoch
    if core.gossip.muted and has_higher_epoch and int.from_bytes(header.slots, "little") & core.slotmap.bits(core.myself.id):
        core.recovery.successor_seen = True
        core.gossip.unmute(now_ms)


def stop_waiting(core: ClusterCore, now_ms: int) -> None:
    """End this restarted primary's wait for a replica with more data to take over, and resume answering pings."""
    if core.recovery.lacks_data:
        core.history.is_partial = False
        core.outbox.mark_changed()
    core.recovery.enter_stage(RecoveryStage.DONE, now_ms)
    core.gossip.unmute(now_ms)


def withdraw_request(core: ClusterCore, now_ms: int) -> None:
    """Notify the voters that this restarted primary has ended its wait, although a replica may have more data.

    A synchronous shard needs no notice, because only a replica with all acknowledged writes can be elected.
    """
    core.recovery.owes_withdrawal = False
    if sync_queries.get_required_epoch(core, core.myself):
        return
    core.recovery.withdrawn_ms = now_ms
    for voter in lease.other_voters(core):
        core.gossip.push_state(voter, now_ms)
    lease.ping_voters_and_replicas(core, now_ms)


def is_withdrawal_pending(core: ClusterCore) -> bool:
    """Return whether this primary has withdrawn its request for a successor, and no majority has answered it since."""
    withdrawn_ms = core.recovery.withdrawn_ms
    return withdrawn_ms > 0 and lease.is_needed(core) and lease.majority_acked_ms(core) < withdrawn_ms


def has_withdrawn_request(core: ClusterCore, primary: Member) -> bool:
    """Return whether the asynchronous `primary`, which may be this node, has given up its wait and wants no successor.

    False while it is unreachable or isolated, because `isolated_primary.py` must still be able to replace it.
    """
    header = core.build_header() if primary is core.myself else primary.verified_header
    if header is None or primary.is_down or sync_queries.get_required_epoch(core, primary):
        return False
    flags = header.message_flags
    return header.primary is None and MessageFlag.WITHDRAWN in flags and MessageFlag.NO_MAJORITY not in flags


def is_confirmed(core: ClusterCore) -> bool:
    """Return False if this is a primary that may lack data which a replica has. `core.is_confirmed` holds the result.

    A restarted primary is confirmed once every replica has answered with no more data, or it has stopped waiting.
    """
    if core.sync.stage is SyncStage.FENCED or _cannot_vouch(core):
        return False
    return not _is_recovering(core) or not list_awaited_nodes(core)


def _cannot_vouch(core: ClusterCore) -> bool:
    """Return whether this node owns slots whose data its files lack, or does not know yet whether it does."""
    return core.is_inquiring or (core.recovery.lacks_data and core.myself.owns_slots)


def _is_recovering(core: ClusterCore) -> bool:
    """Return whether this primary has restarted with slots, and has yet to decide whether to serve them."""
    stage = core.recovery.stage
    return core.myself.owns_slots and (
        stage is RecoveryStage.WAITING or (stage is RecoveryStage.CHECKING and core.rejoining)
    )


def may_lack_data(core: ClusterCore) -> bool:
    """Return whether this node's files, or its stage in a synchronous shard, show that it may lack acknowledged writes."""
    return _cannot_vouch(core) or core.sync.stage in NON_SERVING_STAGES


def _would_spread_older_data(core: ClusterCore) -> bool:
    """Return whether a replica that synced with this restarted primary now could be elected instead of a better sibling.

    Having synced, it would count as up to date if this node failed again. A synchronous shard has its in-sync set for that.
    """
    if not _is_recovering(core) or not core.offset_is_comparable or sync_queries.get_required_epoch(core, core.myself):
        return False
    return len(_eligible_replicas(core)) > 1 and bool(list_awaited_nodes(core))


def refuses_replica(core: ClusterCore, offset: int | None = None) -> bool:
    """Return whether a replica may not copy from this primary, whose data is known or suspected to be incomplete.

    `offset` is the replica's replication offset, if it has any data.
    """
    if may_lack_data(core) or _would_spread_older_data(core):
        return True
    return (
        offset is not None
        and _is_recovering(core)
        and (core.loading or (core.offset_is_comparable and offset > core.offset))
    )


def refuses_to_overwrite(core: ClusterCore, replica: str | None) -> bool:
    """Return whether the node `replica`, which has data of another history, may not replace that with this node's.

    It may not if it is no member. This node may have founded the cluster again after it lost its files, and a replica
    that it does not know cannot be elected in its place. `replica` is None if the replica has sent no node ID.
    """
    return replica is not None and replica not in core.members


# The replica ----------------------------------------------------------------------------------------------------------


def _can_request_failover(core: ClusterCore) -> bool:
    """Return whether this replica could take over from a primary that restarted with less data.

    It must hold data of its own shard, have finished loading, not have `cluster-replica-no-failover` set, and not have
    abandoned an earlier attempt. If it has lost data itself, it must know how much its siblings have.
    """
    siblings = [node for node in core.shard_primary(core.myself).replicas if node is not core.myself]
    if core.history.is_partial and not all(sibling.has_answered for sibling in siblings):
        return False
    is_willing = not core.settings.replica_no_failover and core.challenge.stage is not ChallengeStage.ABANDONED
    has_data = core.has_shard_data and core.offset > 0 and sync_queries.is_in_sync(core, core.myself)
    return is_willing and has_data and not core.loading


def is_fenced(primary: Member) -> bool:
    """Return whether `primary` says that it may lack acknowledged writes of its synchronous shard."""
    return primary.sync is not None and primary.sync.stage is SyncStage.FENCED


def can_replace_primary(core: ClusterCore, primary: Member) -> bool:
    """Return whether this replica may start a failover if `primary` turns out to have lost data in a restart.

    The replica must have synced with `primary` since the replica's process started. It must also hold data, be allowed
    to fail over, and not have abandoned an earlier attempt.
    """
    return _can_request_failover(core) and core.history.synced_with == primary.id


def is_invited(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this replica stands at the request of its primary, which has less data, so that age is no obstacle.

    An open challenge alone does not show that: a replica that has synced also stands unasked, or after the request.
    """
    if not core.challenge.is_open:
        return False
    primary = core.shard_primary(core.myself)
    is_asked = core.history.synced_with == primary.id and has_recovering_flag(primary) and not primary.is_down
    return is_asked and not _should_wait_for_sibling(core, primary, now_ms)


def _should_wait_for_sibling(core: ClusterCore, primary: Member, now_ms: int) -> bool:
    """Return whether another replica of `primary` may have more data than this one, and still has time to take over.

    The last `WAIT_EXTRA_MS` of the primary's wait are left for this replica's own election.
    """
    asked_ms = core.challenge.since_ms
    timeout_ms = core.settings.node_timeout_ms
    siblings = _list_eligible_siblings(core, primary)
    held_up_ms = core.challenge.held_up_ms
    if any(primary.id in node.failure_reports and not node.is_down for node in siblings):
        held_up_ms -= timeout_ms  # The primary lost contact that long before its report, and its limit may run since then.
    if now_ms - max(asked_ms, held_up_ms) > WAIT_TIMEOUTS * timeout_ms:
        return False
    return any(node.acked_ping_ms < asked_ms or is_loading(node) or node.offset > core.offset for node in siblings)


def _is_primary_held_up(core: ClusterCore, primary: Member) -> bool:
    """Return whether this replica's `primary` lacks a majority or reaches a loading replica, so that it waits longer."""
    header = primary.verified_header
    lacks_majority = header is not None and MessageFlag.NO_MAJORITY in header.message_flags
    siblings = _list_eligible_siblings(core, primary)
    return lacks_majority or any(is_loading(node) and primary.id not in node.failure_reports for node in siblings)


def _list_eligible_siblings(core: ClusterCore, primary: Member) -> list[Member]:
    """Return the other replicas of this replica's `primary`, without those that have `cluster-replica-no-failover`."""
    return [node for node in primary.replicas if node is not core.myself and not node.flags & NOFAILOVER]


def on_data_loaded(core: ClusterCore, shard: str) -> None:
    """Record whether the data file being loaded, which was saved in `shard`, is from this node's own shard.

    A replica may use the data in a failover only if it is.
    """
    is_own_shard = copies.is_own_shard(core, shard)
    if core.myself.is_replica and not is_own_shard:
        core.history.set_origin(DataOrigin.FOREIGN)
    core.history.shard = core.shard_primary(core.myself).shard_id if is_own_shard else None


def check_primary_offset(core: ClusterCore, sender: Member, header: BusHeader, now_ms: int) -> None:
    """Request a failover if `header` shows that this replica's primary has lost data, as in a restart.

    The sign of that is a replication offset below the replica's own while the replication link is down, or a primary
    that is fenced. Does nothing unless `sender` is this replica's primary. Called for every trusted message.
    """
    challenge = core.challenge
    if sender is not core.myself.primary:
        return
    if is_fenced(sender):
        if sync_queries.is_in_sync(core, core.myself) and not core.settings.replica_no_failover:
            _request_failover(core, sender, now_ms)
        return
    if core.replication_link.connected:
        return
    primary_waits = bool(header.message_flags & MessageFlag.RECOVERING)
    has_less = header.primary is None and header.offset < core.offset
    if challenge.is_open:
        if core.history.synced_with is None and not primary_waits and header.cluster_ok:
            _abandon_failover(core)  # The primary has stopped waiting and is serving.
    elif has_less and primary_waits and _can_request_failover(core):
        _request_failover(core, sender, now_ms)
    elif can_replace_primary(core, sender):
        if not has_less:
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
    """Start a postponed attempt to replace this replica's restarted primary, or abandon one after `max_wait_ms`."""
    primary = core.myself.primary
    state = core.handovers
    if primary is not None:
        state.cancelling.clear()
        _answer_earlier_request(core, primary, now_ms)
    if not core.challenge.is_open:
        return
    if primary is not None and is_fenced(primary):
        if not sync_queries.is_in_sync(core, core.myself):
            core.challenge.enter_stage(ChallengeStage.WATCHING)
        return
    if primary is not None and _is_primary_held_up(core, primary):
        core.challenge.held_up_ms = now_ms
    for job, grant in core.slotmap.imports.items() if primary is not None and not primary.slot_count else ():
        if state.table.get_number(grant.ranges[0][0]) < grant.number:
            core.challenge.since_ms = now_ms  # This replica can stand only when its shard receives the slots that it holds.
            state.cancelling[job] = grant  # The primary may have forgotten the import, and would never have it decided.
    is_late = now_ms - core.challenge.since_ms > max_wait_ms(core.settings.node_timeout_ms)
    if (is_late and not _may_be_awaited(core)) or not sync_queries.is_in_sync(core, core.myself):
        _abandon_failover(core)


def _answer_earlier_request(core: ClusterCore, primary: Member, now_ms: int) -> None:
    """Request a failover if `primary` asked for a successor while this replica was loading. It may never ask again."""
    header = primary.verified_header
    if header is None or not has_recovering_flag(primary) or core.history.synced_with is not None:
        return
    if not _has_request_expired(core, primary, now_ms):
        check_primary_offset(core, primary, header, now_ms)


def _has_request_expired(core: ClusterCore, primary: Member, now_ms: int) -> bool:
    """Return whether `primary` may have run for so long since its last answer that it has given up and accepted writes."""
    running_until_ms = primary.fail_since_ms if primary.is_failed else now_ms
    return running_until_ms - primary.acked_ping_ms > max_wait_ms(core.settings.node_timeout_ms)


def _may_be_awaited(core: ClusterCore) -> bool:
    """Return whether this replica's primary still does not serve its slots. If it lacks data, it waits without a limit."""
    primary = core.shard_primary(core.myself)
    header = primary.verified_header
    return primary.owns_slots and primary.is_hashslot and header is not None and not header.cluster_ok


def _abandon_failover(core: ClusterCore) -> None:
    """Stop trying to replace the restarted primary, and accept its smaller dataset."""
    core.outbox.log(Level.WARNING, "Failover abandoned; this replica will sync from its primary, which has less data")
    core.challenge.enter_stage(ChallengeStage.ABANDONED)


def ping_awaited_node(core: ClusterCore, now_ms: int) -> None:
    """Ping the node that may have been this shard's previous primary, if its answer could end this new primary's wait.

    Called on every tick.
    """
    node = core.succession.former_primary
    member = None if node is None else core.members.get(node)
    if member is not None and _may_have_missed_promotion(core, member):
        verification.request_verification(core.gossip, member, now_ms)


def on_election_won(core: ClusterCore, former: Member, now_ms: int) -> None:
    """Make this newly elected node wait before serving, because the primary `former` may still be serving.

    `former` does not know yet that it has been replaced. The wait ends when `former` steps down, or after one node
    timeout.
    """
    core.succession = Succession(former.id, now_ms + lease_lengths.find_longest_ms(core))
    has_agreed = core.manual_failover.primary_offset is not None  # A primary does not agree while it waits itself.
    has_served = core.sync.served_epoch >= core.sync.held
    core.succession.may_inherit_wait = not has_agreed and not has_served


def is_waiting_for_former_primary(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this newly elected primary must not serve yet, because its predecessor may still acknowledge writes."""
    succession = core.succession
    if succession.former_primary is None:
        return False
    former = core.members.get(succession.former_primary)
    has_no_lease = now_ms > succession.lease_end_ms and core.sync.stage is not SyncStage.PENDING
    if has_no_lease:
        succession.former_primary = None
    elif former is not None and not _may_still_serve(core, former):
        succession.former_primary = find_earlier_primary(core) if succession.may_inherit_wait else None
    return succession.former_primary is not None


def find_earlier_primary(core: ClusterCore) -> NodeId | None:
    """Return the ID of a former primary of this newly promoted node's shard that may still be serving, or None."""
    shard = [member for member in core.gossip.members.others() if core.get_shard_name(member) == core.shard_name]
    return next((member.id for member in shard if _may_still_serve(core, member)), None)


def _may_still_serve(core: ClusterCore, former: Member) -> bool:
    """Return whether `former` may have been this shard's primary, and is not known to have stepped down or to be fenced."""
    return _may_have_missed_promotion(core, former) or not (_has_stepped_down(core, former) or is_fenced(former))


def _may_have_missed_promotion(core: ClusterCore, member: Member) -> bool:
    """Return whether `member` may have been promoted earlier without this new primary learning of it.

    The doubt ends when `member` answers a ping sent after this node's own promotion and start.
    """
    succession = core.succession
    has_answered = member.acked_ping_ms >= max(succession.promoted_ms, core.started_ms)
    return succession.may_inherit_wait and member.id != succession.predecessor and not has_answered


def _has_stepped_down(core: ClusterCore, former: Member) -> bool:
    """Return whether the `former` primary has become a replica or stopped claiming this node's slots.

    In a synchronous shard its last claim proves nothing, because it may have received those slots since.
    """
    if former.is_replica:
        return True
    if sync_queries.get_required_epoch(core, core.myself) and core.get_shard_name(former) == core.shard_name:
        return False
    own_slots = core.slotmap.bits(core.myself.id)
    return former.verified_header is not None and not int.from_bytes(former.verified_header.slots, "little") & own_slots


def on_stream_started(core: ClusterCore) -> None:
    """Record that this replica has synced with its primary and is receiving the replication stream.

    Also cancels any failover that the replica had requested because the primary restarted with less data.
    """
    history = core.history
    primary = core.myself.primary
    if primary is not None:
        history.set_origin(DataOrigin.LIVE)
        history.shard = primary.shard_id
        history.synced_with = primary.id
        history.shared_end = None
        history.current_until_ms = None
        core.sync.has_stream = True
        if history.is_partial:
            history.is_partial = False
            core.outbox.mark_changed()
        if not is_fenced(primary):
            core.challenge.enter_stage(ChallengeStage.WATCHING)
