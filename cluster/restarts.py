"""Keep a primary that restarts with less data than its replicas from overwriting them: a replica takes over first.

A Redis primary would start empty and serve after two seconds, and its replicas would copy the empty dataset. Here both
sides prevent that. Each can do so alone, because the other may be a Redis or Valkey server.

- A restarted primary waits until its replicas have advertised their offsets. If one has a higher offset, the primary
  waits for it to take over: its cluster state stays fail, it refuses full syncs, and it sets the RECOVERING flag on the
  bus (which only hashslot understands). If no replica takes over promptly, the primary stops answering pings, so that
  replicas that know only Redis's rules see it fail. It still listens, votes and accepts a successor.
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

All waits are bounded. After `max_wait_ms` the primary serves what it has and the replica copies it, so a cluster in
which no replica can win does not stay down forever. Replicas with `cluster-replica-no-failover` are not waited for and
never refuse a full sync.
"""

from __future__ import annotations

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.gossip.members import FAIL, NOFAILOVER, PFAIL, Member
from hashslot.gossip.messages import BusHeader, MessageFlag

_DOWN = PFAIL | FAIL

WAIT_TIMEOUTS = 4
WAIT_EXTRA_MS = 5000
MUTE_AFTER_MS = 1500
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


def _eligible_replicas(core: ClusterCore) -> list[Member]:
    """Return the replicas of this node that do not have `cluster-replica-no-failover` set."""
    return [replica for replica in core.myself.replicas if not replica.flags & NOFAILOVER]


def _find_replica_ahead(core: ClusterCore) -> Member | None:
    """Return a replica of this node that may fail over and has advertised a higher replication offset, or None.

    A reachable one is preferred.
    """
    ahead = [replica for replica in _eligible_replicas(core) if replica.offset > core.offset]
    return next((replica for replica in ahead if not replica.flags & _DOWN), ahead[0] if ahead else None)


def _is_loading(member: Member) -> bool:
    """Return whether the replica `member` is reachable and reports that it is still loading its data file."""
    return (
        member.verified_header is not None
        and bool(member.verified_header.message_flags & MessageFlag.RECOVERING)
        and not member.flags & _DOWN
    )


def should_wait_for_replica(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this restarted primary must not serve yet, because a replica may have more data and take over.

    Also starts and ends the wait, which lasts at most `max_wait_ms`. After `MUTE_AFTER_MS` this node stops answering
    pings, so that the others see it fail.
    """
    recovery, myself = core.recovery, core.myself
    if recovery.finished or not myself.slot_count or (recovery.waiting_since_ms is None and not core.rejoining):
        return False
    if core.loading:
        return True
    ahead = _find_replica_ahead(core) if core.offset_is_comparable else None
    if ahead is None:
        if recovery.waiting_since_ms is not None:
            _stop_waiting(core, now_ms)
        return core.offset_is_comparable and any(
            not replica.has_answered and not replica.flags & _DOWN for replica in _eligible_replicas(core)
        )
    if recovery.waiting_since_ms is None:
        recovery.waiting_since_ms = now_ms
        core.outbox.log(
            Level.WARNING,
            f"Replica {ahead.display_name} has more data than this node (offset {ahead.offset} > {core.offset}): "
            "waiting for it to take over",
        )
    elif _is_loading(ahead):
        recovery.waiting_since_ms = now_ms
    waited_ms = now_ms - recovery.waiting_since_ms
    if waited_ms > max_wait_ms(core.settings.node_timeout_ms):
        core.outbox.log(Level.WARNING, "No replica with more data took over in time; serving this node's older data")
        _stop_waiting(core, now_ms)
        return False
    core.gossip.muted = waited_ms > MUTE_AFTER_MS and not recovery.successor_seen
    return True


def unmute_if_superseded(core: ClusterCore, header: BusHeader, now_ms: int) -> None:
    """Resume answering pings if `header` shows that another node claims this primary's slots in a higher config epoch.

    A restarted primary stops answering so that a replica with more data takes over. The sender of `header` is unproven,
    and its claim can be checked only by exchanging pings with the other nodes.
    """
    has_higher_epoch = header.config_epoch > core.myself.config_epoch
    if core.gossip.muted and has_higher_epoch and int.from_bytes(header.slots, "little") & core.slotmap.bits(core.myself.id):
        core.recovery.successor_seen = True
        core.gossip.unmute(now_ms)


def _stop_waiting(core: ClusterCore, now_ms: int) -> None:
    """End this restarted primary's wait for a replica with more data to take over, and resume answering pings."""
    core.recovery.finished = True
    core.recovery.waiting_since_ms = None
    core.gossip.unmute(now_ms)


def should_defer_full_sync(core: ClusterCore, offset: int) -> bool:
    """Return whether this just-restarted primary must postpone the full sync of a replica that may have more data.

    True while the primary is still loading its data file, or if the replica's replication `offset` is above the
    primary's.
    """
    recovery, myself = core.recovery, core.myself
    undecided = core.rejoining or recovery.waiting_since_ms is not None
    serves = myself.is_primary and myself.slot_count > 0
    may_have_less = core.loading or (core.offset_is_comparable and offset > core.offset)
    return serves and undecided and may_have_less and not recovery.finished


# The replica ----------------------------------------------------------------------------------------------------------


def _can_request_failover(core: ClusterCore) -> bool:
    """Return whether this replica could take over from a primary that restarted with less data.

    It must hold data of its own shard, have finished loading, not have `cluster-replica-no-failover` set, and not have
    abandoned an earlier attempt.
    """
    allowed = core.has_shard_data and not core.settings.replica_no_failover and not core.recovery.finished
    return allowed and core.offset > 0 and not core.loading


def can_replace_primary(core: ClusterCore, primary: Member) -> bool:
    """Return whether this replica may start a failover if `primary` turns out to have lost data in a restart.

    The replica must have synced with `primary` since the replica's process started. It must also hold data, be allowed
    to fail over, and not have abandoned an earlier attempt.
    """
    return _can_request_failover(core) and core.recovery.synced_with == primary.id


def on_data_loaded(core: ClusterCore, shard: str) -> None:
    """Record whether the data file being loaded, which was saved in `shard`, is from this node's own shard.

    A replica may use the data in a failover only if it is.
    """
    is_own_shard = shard == core.shard_name
    core.recovery.loaded_from_file = core.myself.is_replica and is_own_shard
    core.has_foreign_data = core.myself.is_replica and not is_own_shard
    core.last_synced_shard = core.shard_primary(core.myself).shard_id if is_own_shard else None


def check_primary_offset(core: ClusterCore, sender: Member, header: BusHeader, now_ms: int) -> None:
    """Request a failover if `header` shows that this replica's primary has lost data, as in a restart.

    The sign of that is a replication offset below the replica's own. Does nothing unless `sender` is this replica's
    primary and the replication link is down. Called for every trusted message.
    """
    recovery = core.recovery
    if sender is not core.myself.primary or core.replication_link.connected:
        return
    primary_waits = bool(header.message_flags & MessageFlag.RECOVERING)
    if recovery.loaded_from_file and recovery.failover_requested_ms is not None and not primary_waits and header.cluster_ok:
        _abandon_failover(core)  # The primary has stopped waiting and is serving.
        return
    has_less = header.primary is None and header.offset < core.offset
    if recovery.loaded_from_file and has_less and primary_waits and _can_request_failover(core):
        _request_failover(core, sender, now_ms)
        return
    if not can_replace_primary(core, sender):
        return
    if not has_less:
        recovery.primary_behind_since_ms = None
    elif recovery.primary_behind_since_ms is None:
        recovery.primary_behind_since_ms = now_ms
    elif now_ms - recovery.primary_behind_since_ms >= LOWER_OFFSET_CONFIRM_MS:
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
    recovery = core.recovery
    if recovery.failover_requested_ms is not None:
        return
    recovery.failover_requested_ms = now_ms
    core.outbox.log(
        Level.WARNING,
        f"Primary {primary.display_name} restarted with less data than this replica (replica offset {core.offset}); "
        "requesting a failover",
    )


def tick(core: ClusterCore, now_ms: int) -> None:
    """Abandon this replica's attempt to replace its restarted primary if it has taken longer than `max_wait_ms`."""
    recovery = core.recovery
    if recovery.failover_requested_ms is None:
        return
    if now_ms - recovery.failover_requested_ms > max_wait_ms(core.settings.node_timeout_ms):
        _abandon_failover(core)


def _abandon_failover(core: ClusterCore) -> None:
    """Stop trying to replace the restarted primary, and accept its smaller dataset."""
    core.outbox.log(Level.WARNING, "Failover abandoned; this replica will sync from its primary, which has less data")
    core.recovery.finished = True
    core.recovery.failover_requested_ms = core.recovery.primary_behind_since_ms = None


def on_election_won(core: ClusterCore, former: Member, now_ms: int) -> None:
    """Make this newly elected node wait before serving, because the restarted primary `former` may still be serving.

    `former` does not know yet that it has been replaced. The wait ends when `former` steps down, or after one node
    timeout.
    """
    core.recovery.former_primary = former.id
    core.recovery.former_lease_end_ms = now_ms + core.settings.node_timeout_ms


def is_waiting_for_former_primary(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this newly elected primary must not serve yet, because its predecessor may still acknowledge writes."""
    recovery = core.recovery
    if recovery.former_primary is None:
        return False
    former = core.members.get(recovery.former_primary)
    if now_ms > recovery.former_lease_end_ms or (former is not None and _has_stepped_down(core, former)):
        recovery.former_primary = None
    return recovery.former_primary is not None


def _has_stepped_down(core: ClusterCore, former: Member) -> bool:
    """Return whether the `former` primary has become a replica or stopped claiming this node's slots."""
    if former.is_replica:
        return True
    own_slots = core.slotmap.bits(core.myself.id)
    return former.verified_header is not None and not int.from_bytes(former.verified_header.slots, "little") & own_slots


def on_stream_started(core: ClusterCore) -> None:
    """Record that this replica has synced with its primary and is receiving the replication stream.

    Also cancels any failover that the replica had requested because the primary restarted with less data.
    """
    recovery, primary = core.recovery, core.myself.primary
    if primary is not None:
        core.has_foreign_data, core.shared_history_end, core.last_synced_shard = False, None, primary.shard_id
        recovery.synced_with = primary.id
        recovery.loaded_from_file = False
        recovery.primary_behind_since_ms = recovery.failover_requested_ms = None
        recovery.finished = False
