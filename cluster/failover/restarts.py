"""Decide which copy a shard keeps after its primary has restarted.

A Redis primary serves whatever it has loaded after two seconds, even nothing, and its replicas copy that. Here five
invariants let the best copy win:

1. **Copies are ranked by history, then by offset** (`copies.py`).
2. **The restarted primary decides alone.** Until then it serves no client and no replica, and changes neither its offset,
   its slots nor its epoch (`is_confirmed`). It gives up on another copy only by starting to serve, and that is final.
3. **It names one successor, and the name is a lease.** Only its pings to that replica have the RECOVERING flag. The replica
   may win for one node timeout after the last ping that was answered so, and until then the primary does not serve. A Redis
   or Valkey replica knows no such flag, so the primary stops answering pings instead, and is seen to fail.
4. **There is one clock, the primary's.** It starts again whenever no election could succeed. A successor has one turn of
   `max_wait_ms`. `_should_wait_for_absent` says for how long a silent node is awaited, and `is_retrying_absent` ends that
   wait with a new connection attempt.
5. **Unknown is not empty.** A node that is loading has no final copy yet, and is waited for, unless it keeps
   restarting. So is a replica that a majority knows and this primary's nodes.conf lacks.

`challenges.py` protects the replicas of primaries that make no such decision, and `succession.py` has the winner's wait.
"""

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.cluster.failover import copies, lease
from hashslot.cluster.failover.failover_state import ChallengeStage, DataOrigin
from hashslot.cluster.synchronous import sync_queries
from hashslot.gossip.copy_status import abbreviate_id
from hashslot.gossip.detector import quorum
from hashslot.gossip.members import NOFAILOVER, Member
from hashslot.gossip.messages import BusHeader, MessageFlag
from hashslot.gossip.sync_status import NON_SERVING_STAGES, SyncStage

WAIT_TIMEOUTS = 4
WAIT_EXTRA_MS = 5000
MUTE_AFTER_MS = 1500
_SUSPENSION_MIN_MS = 2000
_MIN_WAIT_MS = 1000
"""Even a failed node gets this long, because it may return together with the nodes that let the clock start."""
_RETRY_TICKS = 3
"""A last connection attempt takes one tick to begin, and two for the answer. Unlike time, ticks do not pass in a stall."""
_RETRY_VALID_TICKS = 10
_MAX_LOADS = 2


def max_wait_ms(timeout_ms: int) -> int:
    """Return how long a replica has to take over from a restarted primary: 4 node timeouts (`timeout_ms`) plus 5 s."""
    return WAIT_TIMEOUTS * timeout_ms + WAIT_EXTRA_MS


def has_recovering_flag(member: Member) -> bool:
    """Return whether `member` last named this node as its successor or, as a replica, reported that it is loading."""
    return member.verified_header is not None and bool(member.verified_header.message_flags & MessageFlag.RECOVERING)


def is_loading(member: Member) -> bool:
    """Return whether `member` is reachable, and reports that it is still loading a file or a full sync."""
    has_flag = member.is_replica and has_recovering_flag(member)
    return (has_flag or (member.copy is not None and member.copy.is_loading)) and not member.is_down


# The primary's view of its shard ---------------------------------------------------------------------------------------


def on_data_lost(core: ClusterCore) -> None:
    """Record at startup that this node's files hold less than it had, so that it must not pass them off as complete."""
    may_lead = core.myself.owns_slots and not core.ok
    if core.recovery.lacks_data or not (may_lead or core.myself.is_replica):
        return
    core.history.is_partial = True
    if may_lead:
        on_files_incomplete(core)
    core.outbox.mark_changed()


def on_data_from_other_shard(core: ClusterCore) -> None:
    """Record that this node, which has lost data, has only that of another shard, and so no copy of its own."""
    if core.myself.is_replica:
        core.history.set_origin(DataOrigin.FOREIGN)
    else:
        core.history.is_partial = False  # See `ClusterCore.has_outdated_files`.


def on_files_incomplete(core: ClusterCore) -> None:
    """Make this primary wait for the rest of its shard without a time limit, because it knows that its files lack data."""
    core.recovery.is_pending = True
    core.recovery.lacks_data = True
    names = ", ".join(node.display_name for node in _list_candidates(core)) or "none"
    core.outbox.log(
        Level.WARNING,
        "This node's files may lack some of its data. It serves no client and no replica, and waits for another node "
        f"of its shard ({names}) to take over. To serve the files as they are, run CLUSTER FAILOVER TAKEOVER here.",
    )


def is_undecided(core: ClusterCore) -> bool:
    """Return whether this primary has restarted with slots, and has yet to decide whether to serve them."""
    return core.recovery.is_pending and core.myself.owns_slots


def _list_candidates(core: ClusterCore) -> list[Member]:
    """Return the other nodes of this primary's shard that could take over from it, including its predecessors."""
    nodes = core.myself.replicas if _is_protected_by_in_sync_set(core) else core.gossip.members.others()
    nodes = [node for node in nodes if core.get_shard_name(node) == core.shard_name]
    if not core.recovery.lacks_data:
        nodes = [node for node in nodes if not node.flags & NOFAILOVER]
    return [node for node in nodes if _may_be_in_sync(core, node) and not _fails_to_load(core, node)]


def _fails_to_load(core: ClusterCore, node: Member) -> bool:
    """Return whether `node` keeps restarting before it has loaded its files, so that a wait for it would never end."""
    has_loaded = _is_present(node) and not is_loading(node)
    return node.interrupted_loads >= _MAX_LOADS and not has_loaded and not core.recovery.lacks_data


def _may_be_in_sync(core: ClusterCore, node: Member) -> bool:
    """Return whether `node` is in sync, or has yet to say so. Its first answer can lack its `SyncStatus`."""
    is_unknown = not node.has_answered or (node.is_hashslot and node.sync is None)
    return is_unknown or sync_queries.is_in_sync(core, node)


def _is_protected_by_in_sync_set(core: ClusterCore) -> bool:
    """Return whether this primary will serve only if it has all acknowledged writes, and does not know that it lacks any."""
    return bool(sync_queries.get_required_epoch(core, core.myself)) and not core.recovery.lacks_data


def _is_fit(node: Member) -> bool:
    """Return whether an ordinary failover would accept the data of `node`."""
    return node.copy is not None and node.copy.is_fit


def _list_ahead(core: ClusterCore) -> list[Member]:
    """Return the candidates that have reported a better copy than this primary's.

    A file without an offset cannot be ranked. It was probably put there on purpose, so it yields only to a fit replica.
    """
    is_ranked = core.offset_is_comparable or core.recovery.lacks_data
    candidates = [node for node in _list_candidates(core) if node.has_answered and (is_ranked or _is_fit(node))]
    return [node for node in candidates if copies.is_ahead(core, node, core.myself)]


def list_awaited_nodes(core: ClusterCore) -> list[Member]:
    """Return the nodes that keep this primary undecided, because their copy is better or is not known yet."""
    if not is_undecided(core):
        return []
    unknown = [node for node in _list_candidates(core) if not node.has_answered] + _list_loading(core)
    return unknown + [node for node in _list_ahead(core) if node not in unknown]


def _list_loading(core: ClusterCore) -> list[Member]:
    """Return the candidates whose copy is not final.

    A synchronous primary waits for them too, because an older copy of its directory can hold the present sync epoch.
    """
    return [node for node in _list_candidates(core) if is_loading(node)]


def _has_unknown_replica(core: ClusterCore) -> bool:
    """Return whether this primary has yet to hear from a replica that only other nodes know of."""
    members = list(core.gossip.members.others())
    known = {abbreviate_id(each.id) for each in members if each.has_answered or each.primary is core.myself}
    statuses = [member.copy for member in members if member.copy is not None and not member.is_down]
    return not all(known.issuperset(status.receivers_replicas) for status in statuses)


def _has_answers_of_majority(core: ClusterCore) -> bool:
    """Return whether a majority of the voters has answered this node since its start, and is still reachable."""
    answers = sum(voter is core.myself or (voter.has_answered and not voter.is_down) for voter in core.list_voters())
    return answers >= quorum(core.voter_count)


# The decision ---------------------------------------------------------------------------------------------------------


def should_wait_for_replica(core: ClusterCore, now_ms: int, *, has_coverage: bool) -> bool:
    """Return whether this restarted primary must not serve yet, and name a successor if another copy is better.

    Unless the slots are covered as required (`has_coverage`), no node can serve, so the wait for absent nodes restarts.
    """
    recovery = core.recovery
    if core.history.is_partial and not core.myself.slot_count:
        decide_to_serve(core, now_ms)  # Its slots had moved to another shard.
    if not is_undecided(core):
        _name_successor(core, None, now_ms)
        return now_ms < recovery.named_until_ms
    _advance_clock(core, now_ms)
    if not has_coverage:
        recovery.since_ms = now_ms
    if core.loading:
        return True
    ahead = _list_ahead(core)
    if recovery.lacks_data and all(node.id in recovery.passed_over for node in ahead):
        recovery.passed_over.clear()
    hopeful = [node for node in ahead if node.id not in recovery.passed_over]
    best = _find_best(core, [node for node in hopeful if _is_present(node)])
    absent = [node for node in _list_candidates(core) if not node.has_answered]
    absent += [node for node in hopeful if not _is_present(node) and (best is None or copies.is_ahead(core, node, best))]
    is_waiting = _should_wait_for_absent(core, absent, best, now_ms)
    is_recent = now_ms - recovery.since_ms <= max_wait_ms(core.settings.node_timeout_ms)
    is_waiting = is_waiting or bool(_list_loading(core)) or (is_recent and _has_unknown_replica(core))
    is_estimate = best is not None and is_loading(best)  # Withdrawing a mistaken name would cost a whole lease.
    successor = None if is_waiting or is_estimate else best
    if successor is not None and successor.id != recovery.successor and is_retrying_absent(core):
        successor = None
    _name_successor(core, successor, now_ms)
    is_outside_set = recovery.lacks_data and not sync_queries.is_in_sync(core, core.myself)
    has_successor = best is not None or now_ms < recovery.named_until_ms
    may_lack_members = not _list_candidates(core) and not _has_answers_of_majority(core)  # A replica would name them.
    return is_waiting or has_successor or is_outside_set or may_lack_members


def _is_present(node: Member) -> bool:
    """Return whether `node` answers on its current link. It may have restarted with less data since an earlier one."""
    return not node.is_down and node.link is not None and node.acked_ping_ms >= node.link.created_ms


def _find_best(core: ClusterCore, nodes: list[Member]) -> Member | None:
    """Return the one of `nodes` with the best copy. Of equal ones, a hashslot node that has loaded it takes over soonest."""
    best = None
    for node in sorted(nodes, key=lambda node: (not node.is_hashslot, is_loading(node), node.id)):
        if best is None or copies.is_ahead(core, node, best):
            best = node
    return best


def _advance_clock(core: ClusterCore, now_ms: int) -> None:
    """End the successor's turn if it is over. If no election could have succeeded, start all waits and turns again."""
    recovery = core.recovery
    timeout_ms = core.settings.node_timeout_ms
    was_suspended = now_ms - recovery.checked_ms > max(timeout_ms, _SUSPENSION_MIN_MS)
    recovery.checked_ms = now_ms
    if core.loading or was_suspended or not _has_answers_of_majority(core):
        recovery.since_ms = now_ms
        recovery.turn_since_ms = now_ms
        recovery.passed_over.clear()
        for replica in core.myself.replicas:
            replica.interrupted_loads = 0
    elif recovery.successor is not None and now_ms - recovery.turn_since_ms > max_wait_ms(timeout_ms):
        recovery.passed_over.add(recovery.successor)


def _should_wait_for_absent(core: ClusterCore, absent: list[Member], best: Member | None, now_ms: int) -> bool:
    """Return whether to go on waiting for the `absent` nodes, which may have a better copy than the `best` reachable one.

    The more is at stake, the longer the wait. It runs from their last answer to the last answer of a majority.
    """
    if not absent:
        return False
    recovery = core.recovery
    timeout_ms = core.settings.node_timeout_ms
    since_ms = max(recovery.since_ms, *(node.acked_ping_ms for node in absent))
    waited_ms = (lease.majority_acked_ms(core) if lease.is_needed(core) else now_ms) - since_ms
    # Nodes that are absent together are flagged moments apart. In between, the slots would seem to be covered.
    silent_owners = [owner for owner in core.list_owners() if owner is not core.myself and not owner.has_answered]
    may_be_running = any(not node.is_failed for node in absent + silent_owners)
    if _is_protected_by_in_sync_set(core) or (best is not None and _is_fit(best)):
        return may_be_running and waited_ms <= timeout_ms  # No more is at stake than in an ordinary failover.
    if recovery.lacks_data or now_ms - recovery.since_ms <= _MIN_WAIT_MS:
        return True
    has_lost_writes = bool(_list_ahead(core))
    return (has_lost_writes or may_be_running) and waited_ms <= max_wait_ms(timeout_ms)


def is_retrying_absent(core: ClusterCore) -> bool:
    """Reconnect to the absent nodes before this primary decides without them, and return whether they may still answer.

    A connection that was opened or attempted during a partition can stay silent for seconds after its end, because TCP
    retransmits ever more rarely. Only a new attempt shows that a node is still absent.
    """
    absent = [node for node in list_awaited_nodes(core) if not _is_present(node)]
    if not absent:
        return False
    recovery = core.recovery
    ticks = core.gossip.ticks
    if recovery.retry_tick is None or ticks - recovery.retry_tick > _RETRY_VALID_TICKS:
        recovery.retry_tick = ticks
        for node in absent:
            core.gossip.drop_link(node.link)
    return ticks - recovery.retry_tick < _RETRY_TICKS


def _name_successor(core: ClusterCore, successor: Member | None, now_ms: int) -> None:
    """Ask `successor`, and no other node, to take over from this primary."""
    recovery = core.recovery
    previous = None if recovery.successor is None else core.members.get(recovery.successor)
    if previous is not None and previous.is_hashslot:
        recovery.named_until_ms = now_ms + core.honoured_lease_ms
    recovery.successor = None if successor is None else successor.id
    if successor is not previous:
        recovery.turn_since_ms = now_ms
        if previous is not None:
            core.gossip.push_state(previous, now_ms)
        if successor is not None:
            text = f"Replica {successor.display_name} has more data than this node: waiting for it to take over"
            core.outbox.log(Level.WARNING, text)
            core.gossip.push_state(successor, now_ms)
    is_foreign = successor is not None and not successor.is_hashslot
    if is_foreign and now_ms - recovery.turn_since_ms > MUTE_AFTER_MS and not recovery.successor_seen:
        core.gossip.muted = True
    else:
        core.gossip.unmute(now_ms)


def unmute_if_superseded(core: ClusterCore, header: BusHeader, now_ms: int) -> None:
    """Resume answering pings if `header` shows that another node claims this primary's slots in a higher config epoch.

    A restarted primary stops answering so that a replica with more data takes over. The sender of `header` is unproven,
    and its claim can be checked only by exchanging pings with the other nodes.
    """
    has_higher_epoch = header.config_epoch > core.myself.config_epoch
    if core.gossip.muted and has_higher_epoch and int.from_bytes(header.slots, "little") & core.slotmap.bits(core.myself.id):
        core.recovery.successor_seen = True
        core.gossip.unmute(now_ms)


def decide_if_unopposed(core: ClusterCore, now_ms: int) -> None:
    """Let this restarted primary keep its copy before it can serve, if that gives up no other. Call it after all waits.

    A synchronous primary decides in any case, because it can serve only after a round that protects the other copies.
    """
    if core.sync.stage in NON_SERVING_STAGES or not list_awaited_nodes(core):
        decide_to_serve(core, now_ms)


def decide_to_serve(core: ClusterCore, now_ms: int) -> None:
    """Make this restarted primary's copy that of its shard, for good. Does nothing if that is already decided."""
    recovery = core.recovery
    if not recovery.is_pending:
        return
    failing = [node for node in core.myself.replicas if _fails_to_load(core, node)]
    if names := ", ".join(node.display_name for node in list_awaited_nodes(core) + failing):
        core.outbox.log(Level.WARNING, f"Serving this node's data without {names}, which may have more")
    elif recovery.lacks_data:
        core.outbox.log(Level.WARNING, "No other node of this shard has more data; serving what this node has loaded")
    if recovery.lacks_data:
        core.history.is_partial = False
        core.outbox.mark_changed()
    recovery.is_pending = False
    recovery.lacks_data = False
    _name_successor(core, None, now_ms)


def is_confirmed(core: ClusterCore) -> bool:
    """Return False if this is a primary that may lack data which another node has, or abstains.

    `core.is_confirmed` holds the result. A write, even the DEL of an expired key, could make its copy seem better. Without
    its slots it would stop waiting, and with a new epoch it would outbid its successor.
    """
    if core.sync.stage is SyncStage.FENCED or _cannot_vouch(core) or (core.is_abstaining and core.myself.is_primary):
        return False
    return not is_undecided(core) or _seems_to_have_only_copy(core)


def _seems_to_have_only_copy(core: ClusterCore) -> bool:
    """Return whether this undecided primary knows of no other copy, and the majority has answered or has failed.

    It then obeys an operator, because it may be the cluster's last node. It still deletes no key by itself.
    """
    has_asked_majority = _has_answers_of_majority(core) or not core.reaches_majority()
    return has_asked_majority and not _list_candidates(core) and not _has_unknown_replica(core)


def _cannot_vouch(core: ClusterCore) -> bool:
    """Return whether this node owns slots whose data its files lack, or does not know yet whether it does."""
    return core.is_inquiring or (core.recovery.lacks_data and core.myself.owns_slots)


def may_lack_data(core: ClusterCore) -> bool:
    """Return whether this node's files, or its stage in a synchronous shard, show that it may lack acknowledged writes."""
    return _cannot_vouch(core) or core.sync.stage in NON_SERVING_STAGES


def refuses_replica(core: ClusterCore) -> bool:
    """Return whether no replica may copy from this primary, because its data is incomplete or has yet to be compared."""
    return may_lack_data(core) or is_undecided(core)


def refuses_to_overwrite(core: ClusterCore, replica: str | None) -> bool:
    """Return whether the node `replica`, which has data of another history, may not replace that with this node's.

    It may not if it is no member. This node may have founded the cluster again after it lost its files, and a replica
    that it does not know cannot be elected in its place. `replica` is None if the replica has sent no node ID.
    """
    return replica is not None and replica not in core.members


# The replica ----------------------------------------------------------------------------------------------------------


def can_stand(core: ClusterCore) -> bool:
    """Return whether this replica has loaded data of its own shard, and may be elected without an operator."""
    has_data = core.has_shard_data and not core.loading and sync_queries.is_in_sync(core, core.myself)
    return has_data and not core.settings.replica_no_failover


def is_named(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this replica's restarted primary has named it as its successor, and cannot have served since."""
    primary = core.myself.primary
    if primary is None or not primary.is_primary or not has_recovering_flag(primary) or not can_stand(core):
        return False
    return copies.is_ahead(core, core.myself, primary) and now_ms < primary.acked_ping_ms + primary.lease_ms


def is_fenced(primary: Member) -> bool:
    """Return whether `primary` says that it may lack acknowledged writes of its synchronous shard."""
    return primary.sync is not None and primary.sync.stage is SyncStage.FENCED


def on_data_loaded(core: ClusterCore, shard: str) -> None:
    """Record whether the data file being loaded, which was saved in `shard`, is from this node's own shard.

    A replica may use the data in a failover only if it is.
    """
    is_own_shard = copies.is_own_shard(core, shard)
    if core.myself.is_replica and not is_own_shard:
        core.history.set_origin(DataOrigin.FOREIGN)
    core.history.shard = core.shard_primary(core.myself).shard_id if is_own_shard else None


def on_full_sync_loaded(core: ClusterCore) -> None:
    """Record that this replica's data is now a copy of its primary's, even if no stream follows."""
    history = core.history
    if (primary := core.myself.primary) is not None:
        history.shard = primary.shard_id
        history.shared_end = None
        if history.origin is DataOrigin.FOREIGN:
            history.set_origin(DataOrigin.LIVE)


def outranks_fit_sibling(core: ClusterCore) -> bool:
    """Return whether this replica has a better copy than a running sibling that an ordinary failover would elect."""
    primary = core.myself.primary
    if primary is None or not can_stand(core):
        return False
    siblings = [node for node in primary.replicas if _is_fit(node) and not node.is_down and not node.flags & NOFAILOVER]
    return any(copies.is_ahead(core, core.myself, sibling) for sibling in siblings)


def on_stream_started(core: ClusterCore) -> None:
    """Record that this replica has synced with its primary and is receiving its stream, which ends any challenge."""
    history = core.history
    primary = core.myself.primary
    if primary is not None:
        history.set_origin(DataOrigin.LIVE)
        history.shard = primary.shard_id
        history.synced_with = primary.id
        history.shared_end = None
        core.sync.has_stream = True
        if history.is_partial:
            history.is_partial = False
            core.outbox.mark_changed()
        if not is_fenced(primary):
            core.challenge.enter_stage(ChallengeStage.WATCHING)
