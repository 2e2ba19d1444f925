"""Decide which primary of a synchronous shard may acknowledge writes, and with which in-sync set.

Each shard has a sequence of *sync epochs*, which its primaries win as in Paxos. A primary takes a new one when it starts,
when it is promoted, and to remove a replica from its set:

1. **Election.** A majority of the shards promises to confirm no lower epoch. A node refuses a primary that does not hold
   the last epoch that the node accepted (the *fence*), so the winner has every acknowledged write.
2. **Confirmation.** A majority saves the epoch. From then on, only the winner and the replicas that it names in this epoch
   (`in_sync_set.py`) pass the fence. Until then, a new primary serves nobody, and an old one waits for its old set.
   A new primary's first epoch still lets the last set pass, until there is something to commit (`inheritance.py`).

Sync epochs are separate from config epochs, which decide who owns slots and which nodes take without an election. A node
that owns slots but fails the fence only waits to be replaced.

Voters are replaced too, so a shard answers through its *established* primary or through all its nodes (`shard_answers.py`).
An established primary that steps down passes its *standing* to its successor, together with its records. The two then act
as one voter that has moved, so a planned failover needs no answer from the shard's other nodes.

Requests and answers are not messages but parts of each node's `SyncStatus`, which every ping carries. No timeout ever
completes a round.
"""

from collections.abc import Collection

from msgspec.structs import replace

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.cluster.failover import lease_lengths, restarts, succession
from hashslot.cluster.synchronous import in_sync_set, inheritance, positions, shard_answers, sync_queries, sync_state
from hashslot.cluster.synchronous.sync_state import Inheritance, RoundPhase, get_epoch_number
from hashslot.cluster.voters import voter_list
from hashslot.gossip.members import Member
from hashslot.gossip.sync_status import ShardRecord, SyncStage, SyncStatus, is_synchronous_epoch

RETRY_MS = 200
"""After losing a round, a primary waits for a random time up to this before the next."""


def build_status(
    core: ClusterCore, *, with_records: bool, with_voters: bool = False, stalled_primary: str = ""
) -> SyncStatus:
    """Build the `SyncStatus` with which this node's pings report its state in synchronous replication.

    `with_records` adds the accepted and promised sync epochs of all shards. `with_voters` adds those and the voter list.
    """
    sync = core.sync
    is_primary = core.myself.is_primary
    has_open_round = sync.phase is not RoundPhase.IDLE or core.voters.phase is not RoundPhase.IDLE
    record = sync.get_record(core.shard_name)
    return SyncStatus(
        shard=core.shard_name,
        stage=sync.stage,
        is_eligible=core.settings.sync_eligible and sync.storage != sync_state.INCOMPLETE_STORAGE,
        is_established=sync.is_established,
        is_forced=is_primary and _may_ignore_fence(core),
        held=sync.held,
        won=sync.won,
        asked=sync.asked if sync.phase is RoundPhase.ELECTION else 0,
        wants_records=has_open_round or _has_lost_primary(core),
        link=sync.link,
        members=in_sync_set.list_members(core),
        links=tuple(sync.acks),
        committed=in_sync_set.get_announced_offset(core),
        records=tuple(sync.records.values()) if with_records or with_voters else (),
        heir=sync.heir,
        stalled_primary=stalled_primary,
        voters=voter_list.build_status(core, with_shards=with_voters),
        has_aof=core.settings.has_aof,
        inherited=record.inherited if record.accepted == sync.won else 0,
        cannot_store=core.cannot_store,
    )


def _has_lost_primary(core: ClusterCore) -> bool:
    """Return whether this node is a replica whose primary is flagged as PFAIL or FAIL, or is fenced.

    It can then learn only from other nodes that it has been removed from the in-sync set.
    """
    primary = core.myself.primary
    return primary is not None and (primary.is_down or restarts.is_fenced(primary))


def needs_records(core: ClusterCore, receiver: Member) -> bool:
    """Return whether a status for `receiver` must include this node's records of all shards' sync epochs.

    It must if `receiver` asks for them, may have missed the end of the mode, or is this node's successor and is not
    established yet.
    """
    status = receiver.sync
    if sync_queries.may_have_missed_end(core, receiver):
        return True
    return status is not None and (status.wants_records or (receiver.id == core.sync.heir and not status.is_established))


def has_news(core: ClusterCore, sender: Member, status: SyncStatus | None) -> bool:
    """Return whether `status` does more than to repeat the last one of `sender` with a later committed offset."""
    if status is None or sender.sync is None:
        return status is not None or (core.sync.is_in_use and sender.is_hashslot)
    return status.wants_records or bool(status.records) or replace(status, committed=sender.sync.committed) != sender.sync


def on_status(core: ClusterCore, sender: Member, status: SyncStatus, is_from_primary: bool, now_ms: int) -> None:
    """Process the synchronous replication `status` in a trusted ping from `sender`.

    If `sender` is a primary that asks for a sync epoch, this node answers. If this node is asking for one itself, `status`
    may count as a vote. A replica also learns its committed offset from its own primary's status.
    """
    sync = core.sync
    is_news = status.differs_from(sender.sync)
    sender.sync = status
    core.voters.is_stale |= is_news
    if not sync.is_in_use and (status.is_eligible or status.won):
        sync.is_in_use = sync.must_announce = True
    if not sync.is_in_use:
        return
    if status.reminder is not None:
        positions.on_reminder(core, status.reminder)
    if is_from_primary:
        record = sync.get_record(status.shard)
        _answer_request(core, sender, status)
        if status.wants_records and (is_news or sync.get_record(status.shard) != record):
            core.gossip.push_state(sender, now_ms)
    if _may_inherit(core, status):
        _inherit_standing(core, status)
    if sync.phase is not RoundPhase.IDLE and status.records:
        _count_answer(core, sender, status)
    elif status.records and _has_lost_primary(core):
        _raise_record(core, shard_answers.find_record(status, core.shard_name))
    if sender is core.myself.primary:
        in_sync_set.on_primary_status(core, status)


# The voter's side -----------------------------------------------------------------------------------------------------


def _answer_request(core: ClusterCore, sender: Member, status: SyncStatus) -> None:
    """Vote, as a Paxos acceptor, on the sync epochs in the `status` of the primary `sender`.

    The epoch that `sender` has won is accepted unless a higher one was promised. A higher epoch that it asks for is
    promised, unless `sender` is being replaced, or may lack acknowledged writes and has not been forced.
    """
    record = core.sync.get_record(status.shard)
    if _may_confirm(record, status.won):
        record = _raise_record(core, ShardRecord(status.shard, status.won, status.won, status.inherited))
    may_lead = status.is_forced or _passes_fence(record, status.held)
    if status.asked > record.promised and may_lead and not _is_being_replaced(core, sender, status):
        _raise_record(core, ShardRecord(status.shard, 0, status.asked))


def _may_confirm(record: ShardRecord, epoch: int) -> bool:
    """Return whether a voter may accept the sync `epoch`: as in Paxos, its `record` must have no higher promise."""
    return epoch >= record.promised


def _passes_fence(record: ShardRecord, held: int) -> bool:
    """Return whether a node is up to date enough to lead the shard of `record`, given the sync epoch `held` by it.

    A node that holds only an earlier epoch than the required one could lack acknowledged writes.
    """
    return held >= record.required


def _is_being_replaced(core: ClusterCore, sender: Member, status: SyncStatus) -> bool:
    """Return whether the primary `sender` has a successor, or this node has voted for one.

    Such a primary must not win a new sync epoch, which would fence out its successor.
    """
    owners = core.list_owners()
    has_successor = not sender.slot_count and any(owner.shard_id == status.shard for owner in owners)
    return has_successor or bool(sender.lease_blocked_until_ms) or _has_pending_successor(core, sender)


def _has_pending_successor(core: ClusterCore, primary: Member) -> bool:
    """Return whether this node's vote has replaced `primary`, and the winner is asking for its first sync epoch.

    In a shard without slots, no claim shows that.
    """
    vote = core.votes.get(primary.id)
    if vote is None or primary.slot_count or primary.config_epoch > vote.epoch:
        return False
    winner = core.members.get(vote.candidate)
    if winner is None or winner.is_down or winner.shard_id != primary.shard_id:
        return False
    return winner.sync is not None and winner.sync.stage is SyncStage.PENDING


def _raise_record(core: ClusterCore, other: ShardRecord) -> ShardRecord:
    """Merge `other` into this node's record of a shard's accepted and promised sync epochs, keeping the higher ones.

    Returns the merged record, and requests a save of nodes.conf if it has changed.
    """
    record = core.sync.get_record(other.shard)
    raised = record.merge(other)
    if raised != record:
        core.sync.records[other.shard] = raised
        core.outbox.mark_changed(update_state=False)
    return raised


# The primary's side ---------------------------------------------------------------------------------------------------


def after_event(core: ClusterCore, now_ms: int) -> None:
    """Advance synchronous replication after any event, and send the other nodes this node's status if it has changed.

    A primary rechecks whether it may serve, and requests a new sync epoch if it needs one. A replica gives a new
    replication link its ID.
    """
    sync = core.sync
    _check_for_older_files(core)
    if core.myself.is_primary:
        _update_stage(core)
        _open_round_if_due(core, now_ms)
        while sync.phase is not RoundPhase.IDLE and _advance_round(core, now_ms):
            _open_round_if_due(core, now_ms)
    elif sync.has_stream and not sync.link:
        in_sync_set.name_link(core)
    if sync.must_announce:
        sync.must_announce = False
        for member in core.gossip.members.others():
            core.gossip.push_state(member, now_ms)


def tick(core: ClusterCore, now_ms: int) -> None:
    """Ping the other nodes while this primary is waiting for votes on a sync epoch. Called on every tick.

    Also warns once if a voter lacks synchronous replication, because acknowledged writes could then be lost.
    """
    sync = core.sync
    if sync.phase is not RoundPhase.IDLE:
        shard_answers.ping_all(core, now_ms)
    foreign = sync_queries.list_foreign_voters(core) if sync_queries.is_wanted(core) else []
    if foreign and not sync.warned_of_foreign_voters:
        core.outbox.log(
            Level.WARNING,
            f"Synchronous replication cannot guarantee acknowledged writes: the primary {foreign[0].display_name} is a "
            "Redis or Valkey node, which may elect a replica that lacks them. Replace such nodes.",
        )
    sync.warned_of_foreign_voters = bool(foreign)


def _may_ignore_fence(core: ClusterCore) -> bool:
    """Return whether this primary may lead its synchronous shard without proof that it has all acknowledged writes.

    That proof would be to hold the shard's previous sync epoch. It is waived if an operator has forced this node. It is
    also waived if no writes can be lost: this node neither owns nor imports slots, and no other node may have succeeded it.
    """
    return core.sync.is_forced or not (sync_queries.may_have_keys(core) or _may_have_successor(core))


def _may_have_successor(core: ClusterCore) -> bool:
    """Return whether another node may have succeeded this one as the primary of its synchronous shard.

    That is so if the other node has won the shard's latest sync epoch, and may still have the data of that epoch.
    """
    accepted = core.sync.get_record(core.shard_name).accepted
    if accepted <= core.sync.won:
        return False
    winner = next((member for member in core.members.values() if sync_state.was_taken_by(accepted, member.id)), None)
    if winner is None or winner.sync is None:
        return True
    status = winner.sync
    has_lost_data = status.held < accepted <= status.won
    has_left = status.shard != core.shard_name and not winner.is_down
    return not has_left and not (has_lost_data and winner.primary is core.myself)


def _update_stage(core: ClusterCore) -> None:
    """Recompute whether synchronous replication lets this primary serve, and update its `SyncStage`.

    It becomes FENCED if it may lack acknowledged writes, and PENDING if a majority must first confirm its sync epoch.
    """
    sync = core.sync
    stage = core.sync.stage
    record = sync.get_record(core.shard_name)
    is_overtaken = record.accepted > sync.won
    if sync.is_established and (is_overtaken or not core.myself.is_owner_or_voter):
        sync.is_established = False
        core.outbox.mark_changed(update_state=False)
    if is_overtaken:
        sync.confirmed = 0
    if sync.is_loaded and not _passes_fence(record, sync.held) and not _may_ignore_fence(core):
        stage = SyncStage.FENCED
    elif not sync.confirmed and (stage is not SyncStage.OFF or not core.ok):
        must_wait = sync_queries.needs_confirmation(core) and not _is_first_round_blocked(core)
        stage = SyncStage.PENDING if must_wait else SyncStage.OFF
    if stage is sync.stage:
        return
    sync.enter_stage(stage)
    sync.counted.clear()
    sync.committed = 0
    core.outbox.needs_state_update = True
    if stage is SyncStage.FENCED:
        sync.close_round()
        core.outbox.log(
            Level.WARNING,
            f"This primary may lack writes that were acknowledged in sync epoch {get_epoch_number(record.accepted)}. It "
            "serves no client until a member of that in-sync set takes over. If none has its data any more, run CLUSTER "
            "FAILOVER TAKEOVER on the node with the best data.",
        )


def _is_first_round_blocked(core: ClusterCore) -> bool:
    """Return whether the cluster's very first vote on a sync epoch is waiting only for nodes that are down.

    A sync epoch is a version of a shard's set of in-sync replicas, which its primary wins by a majority vote.

    A first round needs all nodes of a majority of the shards. So if nodes from a majority have answered, and none knows of
    a sync epoch, no round has ever completed. No write has then been acknowledged synchronously, and waiting protects none.
    """
    sync = core.sync
    if sync.phase is not RoundPhase.ELECTION or _knows_of_epoch(core):
        return False
    silent = [
        member
        for member in core.gossip.members.others()
        if member.id not in sync.answers and shard_answers.can_answer(member)
    ]
    answered = {core.shard_name, *(answer.shard for answer in sync.answers.values())}
    return bool(silent) and all(member.is_down for member in silent) and shard_answers.is_majority(core, answered)


def _knows_of_epoch(core: ClusterCore) -> bool:
    """Return whether this node knows that any shard has won a sync epoch."""
    return any(record.accepted for record in core.sync.records.values())


def _needs_round(core: ClusterCore) -> bool:
    """Return whether this primary must ask the voters for a new version of its in-sync replica set (a sync epoch).

    It needs one in order to serve, to vote, to turn synchronous replication on or off, or to remove a replica.
    """
    sync = core.sync
    return (
        not sync.confirmed
        or sync.confirmed != sync.won
        or is_synchronous_epoch(sync.confirmed) != sync_queries.is_wanted(core)
        or (core.myself.is_owner_or_voter and not sync.is_established)
        or in_sync_set.is_removal_due(core)
    )


def _may_open_round(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this primary may ask the voters for a new sync epoch now.

    It may not while it is loading, rejoining, fenced, abstaining or waiting to retry, or while a replica may take over.
    """
    sync = core.sync
    is_undecided = core.rejoining or core.loading or not sync.is_loaded or restarts.is_undecided(core)
    is_yielding = core.manual_failover.paused or core.myself.lease_blocked_until_ms or core.is_abstaining
    has_voters = core.slotmap.owner_count > 0
    return has_voters and now_ms >= sync.retry_ms and not (is_undecided or is_yielding or sync.stage is SyncStage.FENCED)


def _open_round_if_due(core: ClusterCore, now_ms: int) -> None:
    """Ask the voters for a new sync epoch, or to end the inheritance of the present one, if that is needed and allowed."""
    sync = core.sync
    if sync.phase is not RoundPhase.IDLE:
        return
    needs_epoch = _needs_round(core)
    if not (needs_epoch or inheritance.is_end_due(core)) or not _may_open_round(core, now_ms):
        return
    if needs_epoch or not _may_confirm(sync.get_record(core.shard_name), sync.won):
        _open_round(core)
    else:
        sync.asked = sync.won
        _begin_confirmation(core, inherited=0)


def _open_round(core: ClusterCore) -> None:
    """Start asking the voters for a new sync epoch, higher than all known epochs of this shard.

    A sync epoch is a version of a shard's set of in-sync replicas, which its primary wins by a majority vote. This node
    records its own promise at once.
    """
    sync = core.sync
    shard = core.shard_name
    assert sync.is_loaded and not sync.asked and not sync.answers, "a round starts with the data loaded, and no answers"
    above = max(sync.get_record(shard).promised, sync.won, sync.held)
    sync.phase = RoundPhase.ELECTION
    sync.must_announce = True
    sync.asked = sync_state.next_sync_epoch(above, core.myself.id, is_synchronous=sync_queries.is_wanted(core))
    _raise_record(core, ShardRecord(shard, 0, sync.asked))


def _count_answer(core: ClusterCore, sender: Member, status: SyncStatus) -> None:
    """Count a vote from `sender` if its `status` agrees with this primary's current request for a sync epoch.

    Also merges the sync epochs that `sender` knows for this shard or, until this primary may vote alone for its shard, for
    all shards.
    """
    sync = core.sync
    shard = core.shard_name
    for record in status.records:
        if record.shard == shard or not sync.is_established:
            _learn_record(core, record)
    record = shard_answers.find_record(status, shard)
    if sync.phase is RoundPhase.ELECTION:
        agrees = record.promised == sync.asked and (_may_ignore_fence(core) or _passes_fence(record, sync.held))
    else:
        is_outdated = sync.confirmed == sync.asked and record.inherited > 0  # It has yet to save the end of the inheritance.
        agrees = record.accepted == sync.asked and _may_confirm(record, sync.asked) and not is_outdated
    if agrees:
        sync.answers[sender.id] = status


def learn_records(core: ClusterCore, status: SyncStatus) -> None:
    """Merge every shard's accepted and promised sync epochs from another node's `status` into this node's own."""
    for record in status.records:
        _learn_record(core, record)


def _learn_record(core: ClusterCore, record: ShardRecord) -> None:
    """Merge a shard's accepted and promised sync epochs from another node's `record` into this node's own.

    This node thus keeps the promises that the previous primary of its shard may have made.
    """
    _raise_record(core, record)


def _advance_round(core: ClusterCore, now_ms: int) -> bool:
    """Finish the election or confirmation of this primary's next sync epoch, if a majority agrees. Return True if so.

    If a higher sync epoch has been won or promised, the attempt is abandoned instead, and retried after a random delay.
    """
    sync = core.sync
    if sync.won > sync.asked or not _may_confirm(sync.get_record(core.shard_name), sync.asked):
        sync.close_round()
        sync.retry_ms = now_ms + int(core.random.random() * RETRY_MS)
        return False
    if not _has_majority(core):
        return False
    if sync.phase is RoundPhase.ELECTION:
        _win_election(core)
    else:
        _complete_round(core, now_ms)
    return True


def _has_majority(core: ClusterCore) -> bool:
    """Return whether a majority of the shards has voted for this primary's next sync epoch in the current phase."""
    return shard_answers.is_majority(core, _list_agreeing_shards(core))


def _list_agreeing_shards(core: ClusterCore) -> list[str]:
    """Return the shards that have voted for this primary's next sync epoch in the current phase."""
    answers = {**core.sync.answers, core.myself.id: build_status(core, with_records=True)}
    return shard_answers.list_agreeing_shards(core, answers)


def list_missing_answers(core: ClusterCore) -> list[Member]:
    """Return the nodes that have yet to answer this primary's current request for a sync epoch.

    Nodes of shards that have already agreed are left out.
    """
    agreeing = _list_agreeing_shards(core)
    nodes = [node for shard, nodes in shard_answers.group_by_shard(core).items() if shard not in agreeing for node in nodes]
    return [node for node in nodes if node is not core.myself and node.id not in core.sync.answers]


def list_nodes_blocking_promotion(core: ClusterCore) -> list[Member]:
    """Return the failed nodes that this replica would wait for if its running primary stepped down for it."""
    if not _knows_of_epoch(core) or not sync_queries.needs_confirmation(core):
        return []
    available: list[str] = []
    failed: list[Member] = []
    for shard, nodes in shard_answers.group_by_shard(core).items():
        statuses = [node.sync for node in nodes if node.sync is not None and not node.is_down]
        down = [node for node in nodes if node.is_down]
        if any(map(shard_answers.speaks_for_shard, statuses)) or (nodes and not down):
            available.append(shard)
        else:
            failed += down
    return [] if shard_answers.is_majority(core, available) else failed


def _win_election(core: ClusterCore) -> None:
    """Adopt the sync epoch for which this primary has won a majority, and begin the confirmation phase.

    The replicas that stay in the in-sync set move to the new epoch too.
    """
    sync = core.sync
    assert core.myself.is_primary and sync.stage is not SyncStage.FENCED, "only a primary that passes the fence wins"
    assert sync.confirmed <= sync.won <= sync.asked, "a primary's sync epochs never decrease"
    sync.preceding = sync.get_record(core.shard_name).accepted
    inherited = inheritance.choose_inherited_epoch(core)
    if not sync.confirmed:
        sync.inheritance = Inheritance(sync.earlier_committed) if inherited else None
    sync.held = sync.won = sync.asked
    _begin_confirmation(core, inherited=inherited)
    in_sync_set.on_epoch_won(core)


def _begin_confirmation(core: ClusterCore, *, inherited: int) -> None:
    """Ask the voters to save the epoch that this primary has won, and the one that it has `inherited`, if any."""
    sync = core.sync
    sync.phase = RoundPhase.CONFIRMATION
    sync.must_announce = True
    sync.answers.clear()
    _raise_record(core, ShardRecord(core.shard_name, sync.won, sync.won, inherited))


def _complete_round(core: ClusterCore, now_ms: int) -> None:
    """Start using this primary's new sync epoch, which a majority has just confirmed.

    Replies no longer wait for the replicas that are outside the new epoch's in-sync set.
    """
    sync = core.sync
    assert sync.held == sync.won == sync.asked, "a round ends in the epoch that it won"
    is_first = not sync.confirmed
    was_forced = sync.is_forced
    if not is_first:
        sync.inheritance = None
    elif sync.inheritance is not None:
        sync.inheritance.data_end = core.data_end
    sync.confirmed = sync.won
    sync.is_established = core.myself.is_owner_or_voter
    sync.is_forced = False
    sync.close_round()
    stage = SyncStage.ACTIVE if is_synchronous_epoch(sync.won) else SyncStage.OFF
    since = f"from sync epoch {get_epoch_number(sync.won)}"
    if stage is SyncStage.ACTIVE and sync.stage is not stage:
        core.outbox.log(Level.NOTICE, f"Synchronous replication is on {since}.")
    elif stage is SyncStage.OFF and is_synchronous_epoch(sync.preceding):
        core.outbox.log(
            Level.WARNING,
            f"Synchronous replication is off {since}, because this primary has sync-eligible no or target-sync-replicas 0. "
            "A failover can now lose acknowledged writes.",
        )
    sync.enter_stage(stage)
    in_sync_set.on_epoch_confirmed(core)
    if is_first and stage is SyncStage.ACTIVE and not was_forced:
        _wait_for_former_primary(core, now_ms)
    core.outbox.mark_changed()


def _wait_for_former_primary(core: ClusterCore, now_ms: int) -> None:
    """Make this newly confirmed primary wait for a whole lease, if an earlier primary of its shard may still serve.

    The wait starts now and not at the election. Only now does every majority that could renew the earlier primary's lease
    include a node that knows of this primary.
    """
    wait = core.succession
    if wait.former_primary is None and core.voters.taken_ms:
        wait.may_inherit_wait = True
        wait.former_primary = succession.find_earlier_primary(core)
    if wait.former_primary is not None:
        wait.lease_end_ms = max(wait.lease_end_ms, now_ms + lease_lengths.find_longest_ms(core))


# Roles and restarts ---------------------------------------------------------------------------------------------------


def on_role_changed(core: ClusterCore, *, changes_shard: bool) -> None:
    """Reset this node's synchronous replication state, because it has a new role or a new primary.

    If it has moved to another shard (`changes_shard`), it also gives up its sync epochs.
    """
    sync = core.sync
    in_sync_set.remember_committed_offset(core, keeps_data=not changes_shard)
    sync.close_round()
    sync.enter_stage(SyncStage.OFF)
    sync.counted.clear()
    sync.acks.clear()
    sync.recent_offsets.clear()
    sync.inheritance = None
    sync.confirmed = sync.preceding = sync.committed = sync.link = 0
    successor = core.myself.primary
    sync.heir = successor.id if sync.is_established and successor is not None and not changes_shard else ""
    sync.is_established = sync.is_forced = sync.has_stream = False
    if changes_shard:
        sync.held = sync.won = sync.served_epoch = 0
    if core.myself.is_primary and sync_queries.needs_confirmation(core):
        sync.enter_stage(SyncStage.PENDING)
    sync.must_announce = sync.is_in_use


def _may_inherit(core: ClusterCore, status: SyncStatus) -> bool:
    """Return whether this primary may take over its shard's vote from its predecessor, which has sent `status`.

    `status` must name this node as the successor and include the shards' sync epochs. No other primary may have led the
    shard in between.
    """
    sync = core.sync
    is_offered = status.heir == core.myself.id and status.shard == core.shard_name and bool(status.records)
    return (
        is_offered and core.myself.is_owner_or_voter and not sync.is_established and _is_direct_successor(core, status.won)
    )


def _is_direct_successor(core: ClusterCore, epoch: int) -> bool:
    """Return whether no other primary has led this shard between the winner of the sync `epoch` and this node.

    That holds if this node knows of no later epoch of its shard, apart from one that it has just won itself. A node that
    has already inherited its shard's vote in `epoch` does not count again, because it may have passed that vote on since.
    """
    sync = core.sync
    accepted = core.sync.get_record(core.shard_name).accepted
    if sync.preceding and accepted == sync.won:
        return epoch == sync.preceding
    return epoch > sync.won and epoch >= accepted


def _inherit_standing(core: ClusterCore, status: SyncStatus) -> None:
    """Take over the shard's vote from this primary's predecessor, which has sent `status`.

    This node adopts the predecessor's accepted and promised sync epochs, and may then vote alone for its shard.
    """
    learn_records(core, status)
    establish(core, status.won)


def establish(core: ClusterCore, epoch: int) -> None:
    """Mark this primary as established, which lets it vote alone for its shard on sync epochs and voter lists.

    Also raises the last sync epoch that it has won to `epoch`. It stays established until its shard has a later epoch.
    """
    sync = core.sync
    assert core.myself.is_primary, "only a primary answers for its shard"
    sync.is_established = sync.must_announce = True
    sync.won = max(sync.won, epoch)
    core.outbox.mark_changed()


def force(core: ClusterCore) -> None:
    """Apply an operator's override: let this primary lead its shard even if it lacks acknowledged writes.

    Its vote then counts for the whole shard. Does nothing unless synchronous replication is in use.
    """
    if core.sync.is_in_use:
        core.sync.is_forced = True
        core.history.has_all_acknowledged = False
        establish(core, core.sync.get_record(core.shard_name).accepted)


def on_loading_done(core: ClusterCore, sources: Collection[str]) -> None:
    """After a restart, stop claiming to be in sync if the loaded data may lack acknowledged writes.

    To do so, the node gives up the sync epoch that it held. It keeps the epoch if the storage that nodes.conf names is
    among the `sources` of the data, or if it had no keys.
    """
    sync = core.sync
    has_lost_storage = set(sync.storage.split()).isdisjoint(sources)
    if sync.held and has_lost_storage and not _has_led_empty_shard(core):
        sync.held = 0
        sync.must_announce = True
        core.outbox.mark_changed()
    sync.is_loaded = True


def _check_for_older_files(core: ClusterCore) -> None:
    """Give up this node's sync epoch and any open round, if it has restarted with less data than it had announced."""
    sync = core.sync
    position = positions.take_unmet_reminder(core)
    if position is None or _has_led_empty_shard(core):
        return
    core.outbox.log(
        Level.WARNING,
        f"This node's files are older than the cluster's record of it, as after a restore. They reach offset "
        f"{core.stream_end} in sync epoch {get_epoch_number(sync.held)}, but it has announced offset {position.offset} in "
        f"sync epoch {get_epoch_number(position.epoch)}.",
    )
    sync.held = 0
    sync.must_announce = True
    sync.close_round()
    core.outbox.mark_changed()
    restarts.on_data_lost(core)


def _has_led_empty_shard(core: ClusterCore) -> bool:
    """Return whether this primary can keep its sync epoch without its data files, because its shard has no keys.

    It must have won that epoch itself, and its shard must neither own nor be receiving slots. If it gave up the epoch and a
    slot arrived before it had won the next, no node of the shard would be allowed to serve.
    """
    is_winner = core.myself.is_primary and sync_state.was_taken_by(core.sync.held, core.myself.id)
    has_owner = any(owner.shard_id == core.myself.shard_id for owner in core.list_owners())
    return is_winner and not has_owner and not sync_queries.may_have_keys(core)
