"""A primary that restarts with less data than its replicas have must not overwrite them: one of them takes over first.

Redis's primary would start empty, serve after two seconds, and its replicas would copy the emptiness. Here both sides
prevent that, and each can do so alone, since the other may be a real server:

- The primary, when it has just been started, waits until its replicas have told their offsets. If one has a greater
  offset, the primary waits for it to take over: it stays not ok, gives its replicas no full sync, and says so on the bus
  (the flag WAITS, which only hashslot understands). When no replica has taken over after a moment, the primary stops
  answering pings, so that replicas that know only Redis's rules see it fail. It still listens, votes and accepts a
  successor.
- A replica refuses a full sync from the very primary whose stream it has, when the offered history is another one and
  shorter than its own. It then asks for votes with the flag that needs no failed primary (as CLUSTER FAILOVER FORCE
  does). It does the same when its link to the primary is down while the primary's pings keep telling a smaller offset: a
  healthy primary's offset never goes back. A replica does this only when it has followed that stream itself.
- A replica that was restarted together with its primary has only a file, which says of which shard it is and up to which
  offset. The file may be old, so this replica never refuses a full sync. But it asks for its primary's place when the
  primary says that it waits and has less than the file. While such a replica loads its file it says so (WAITS again), and
  the primary goes on waiting.

A primary that does not hear of such a replica does not wait, and serves; it may then hold a lease that other primaries'
answers have given it (`lease.py`). So a replica that asks for the place of a restarted primary tells the voters (WAITS in
the request, once more). From its vote on, each voter gives the old primary no more answers. The replica that wins serves
no client until the old primary has told that it is replaced, which takes a round trip in health, or until a node timeout
has passed: then the old lease has ended.

All of this is bounded: after `longest_wait_ms` the primary serves what it has and the replica copies it, so that a
cluster in which no replica can win does not stay down for ever. Replicas that must never fail over
(cluster-replica-no-failover) are not waited for, and do not refuse.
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
"""A primary's pings must tell a smaller offset for this long: older ones may be on their way when the link breaks."""


def max_wait_ms(timeout_ms: int) -> int:
    """After this long the primary serves what it has, and its replicas copy that."""
    return WAIT_TIMEOUTS * timeout_ms + WAIT_EXTRA_MS


# The primary ----------------------------------------------------------------------------------------------------------


def _eligible_replicas(core: ClusterCore) -> list[Member]:
    """The replicas of this node that may take over."""
    return [one for one in core.myself.replicas if not one.flags & NOFAILOVER]


def _find_replica_ahead(core: ClusterCore) -> Member | None:
    """A replica of this node that may take over and has told a greater offset since this node started."""
    ahead = [one for one in _eligible_replicas(core) if one.offset > core.offset]
    return next((one for one in ahead if not one.flags & _DOWN), ahead[0] if ahead else None)


def _is_loading(member: Member) -> bool:
    """Whether this replica can be reached and says that it is still loading its file."""
    return (
        member.verified_header is not None
        and bool(member.verified_header.message_flags & MessageFlag.RECOVERING)
        and not member.flags & _DOWN
    )


def should_wait_for_replica(core: ClusterCore, now_ms: int) -> bool:
    """Whether this primary, which is not ok yet, waits for a replica with more data to take over."""
    comeback, myself = core.recovery, core.myself
    if comeback.finished or not myself.slot_count or (comeback.waiting_since_ms is None and not core.rejoining):
        return False
    if core.loading:
        return True
    ahead = _find_replica_ahead(core) if core.offset_is_comparable else None
    if ahead is None:
        if comeback.waiting_since_ms is not None:
            _stop_waiting(core, now_ms)
        return core.offset_is_comparable and any(
            not one.has_answered and not one.flags & _DOWN for one in _eligible_replicas(core)
        )
    if comeback.waiting_since_ms is None:
        comeback.waiting_since_ms = now_ms
        core.outbox.log(
            Level.WARNING,
            f"Replica {ahead.display_name} has more data than this node (offset {ahead.offset} > {core.offset}): "
            "waiting for it to take over",
        )
    elif _is_loading(ahead):
        comeback.waiting_since_ms = now_ms
    waited_ms = now_ms - comeback.waiting_since_ms
    if waited_ms > max_wait_ms(core.settings.node_timeout_ms):
        core.outbox.log(Level.WARNING, "No replica with more data has taken over: going on with less")
        _stop_waiting(core, now_ms)
        return False
    core.gossip.muted = waited_ms > MUTE_AFTER_MS and not comeback.successor_seen
    return True


def unmute_if_superseded(core: ClusterCore, header: BusHeader, now_ms: int) -> None:
    """Another node claims this primary's slots. Answer pings again: only the others' answers can show if that is true."""
    overtaken = header.config_epoch > core.myself.config_epoch
    if core.gossip.muted and overtaken and int.from_bytes(header.slots, "little") & core.slotmap.bits(core.myself.id):
        core.recovery.successor_seen = True
        core.gossip.unmute(now_ms)


def _stop_waiting(core: ClusterCore, now_ms: int) -> None:
    core.recovery.finished = True
    core.recovery.waiting_since_ms = None
    core.gossip.unmute(now_ms)


def should_defer_full_sync(core: ClusterCore, offset: int) -> bool:
    """Whether this primary refuses a full sync to a replica with data up to `offset`, because that one may take over."""
    comeback, myself = core.recovery, core.myself
    undecided = core.rejoining or comeback.waiting_since_ms is not None
    serves = myself.is_primary and myself.slot_count > 0
    less = core.loading or (core.offset_is_comparable and offset > core.offset)
    return serves and undecided and less and not comeback.finished


# The replica ----------------------------------------------------------------------------------------------------------


def _can_request_failover(core: ClusterCore) -> bool:
    """Whether this replica has data with which it may still ask for its primary's place."""
    may = core.has_shard_data and not core.settings.replica_no_failover and not core.recovery.finished
    return may and core.offset > 0 and not core.loading


def can_replace_primary(core: ClusterCore, primary: Member) -> bool:
    """Whether this replica's data is that primary's stream, and it may still ask for that primary's place."""
    return _can_request_failover(core) and core.recovery.synced_with == primary.id


def on_data_loaded(core: ClusterCore, shard: str) -> None:
    """This node's data comes from a file, which says to which shard it belongs."""
    is_its_own = shard == core.shard_name
    core.recovery.loaded_from_file = core.myself.is_replica and is_its_own
    core.has_foreign_data = core.myself.is_replica and not is_its_own
    core.last_synced_shard = core.shard_primary(core.myself).shard_id if is_its_own else None


def check_primary_offset(core: ClusterCore, sender: Member, header: BusHeader, now_ms: int) -> None:
    """A message of this replica's primary came: does the primary have less data than before?"""
    comeback = core.recovery
    if sender is not core.myself.primary or core.replication_link.connected:
        return
    waits = bool(header.message_flags & MessageFlag.RECOVERING)
    if comeback.loaded_from_file and comeback.failover_requested_ms is not None and not waits and header.cluster_ok:
        _abandon_failover(core)  # It has gone on.
        return
    has_less = header.primary is None and header.offset < core.offset
    if comeback.loaded_from_file and has_less and waits and _can_request_failover(core):
        _request_failover(core, sender, now_ms)
        return
    if not can_replace_primary(core, sender):
        return
    if not has_less:
        comeback.primary_behind_since_ms = None
    elif comeback.primary_behind_since_ms is None:
        comeback.primary_behind_since_ms = now_ms
    elif now_ms - comeback.primary_behind_since_ms >= LOWER_OFFSET_CONFIRM_MS:
        _request_failover(core, sender, now_ms)


def can_accept_full_sync(core: ClusterCore, offset: int) -> bool:
    """Whether this replica may take a full sync of another history than its own that ends at `offset`."""
    primary = core.myself.primary
    return primary is None or not can_replace_primary(core, primary) or offset >= core.offset


def on_full_sync_refused(core: ClusterCore, now_ms: int) -> None:
    """This replica has refused its primary's history: it asks for the primary's place."""
    primary = core.myself.primary
    if primary is not None and can_replace_primary(core, primary):
        _request_failover(core, primary, now_ms)


def _request_failover(core: ClusterCore, primary: Member, now_ms: int) -> None:
    """The primary has lost data that this replica still has: ask for the primary's place."""
    comeback = core.recovery
    if comeback.failover_requested_ms is not None:
        return
    comeback.failover_requested_ms = now_ms
    core.outbox.log(
        Level.WARNING,
        f"Primary {primary.display_name} came back with less data than this replica has (offset {core.offset}): asking for "
        "its place",
    )


def tick(core: ClusterCore, now_ms: int) -> None:
    """End the attempt to replace the primary when it has taken too long."""
    comeback = core.recovery
    if comeback.failover_requested_ms is None:
        return
    if now_ms - comeback.failover_requested_ms > max_wait_ms(core.settings.node_timeout_ms):
        _abandon_failover(core)


def _abandon_failover(core: ClusterCore) -> None:
    core.outbox.log(Level.WARNING, "This replica could not take over: following its primary, which has less data")
    core.recovery.finished = True
    core.recovery.failover_requested_ms = core.recovery.primary_behind_since_ms = None


def on_election_won(core: ClusterCore, former: Member, now_ms: int) -> None:
    """This replica was elected in the place of a restarted primary, which may go on serving until it hears of that."""
    core.recovery.former_primary = former.id
    core.recovery.former_lease_end_ms = now_ms + core.settings.node_timeout_ms


def is_waiting_for_former_primary(core: ClusterCore, now_ms: int) -> bool:
    """Whether this node has won but serves no client yet, because its predecessor may still acknowledge writes."""
    comeback = core.recovery
    if comeback.former_primary is None:
        return False
    former = core.members.get(comeback.former_primary)
    if now_ms > comeback.former_lease_end_ms or (former is not None and _has_stepped_down(core, former)):
        comeback.former_primary = None
    return comeback.former_primary is not None


def _has_stepped_down(core: ClusterCore, former: Member) -> bool:
    if former.is_replica:
        return True
    mine = core.slotmap.bits(core.myself.id)
    return former.verified_header is not None and not int.from_bytes(former.verified_header.slots, "little") & mine


def on_stream_started(core: ClusterCore) -> None:
    """This replica follows its primary's stream: from now on it has what the primary has."""
    comeback, primary = core.recovery, core.myself.primary
    if primary is not None:
        core.has_foreign_data, core.shared_history_end, core.last_synced_shard = False, None, primary.shard_id
        comeback.synced_with = primary.id
        comeback.loaded_from_file = False
        comeback.primary_behind_since_ms = comeback.failover_requested_ms = None
        comeback.finished = False
