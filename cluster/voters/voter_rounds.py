"""Agree on the next list of voters, as in Paxos. `voter_list.py` says why, and states the invariant.

An established voter that sees a difference between the list and the owners opens a round with a new ballot number:

1. **Election.** A majority of the listed shards promises to save no proposal with a lower number. If the voter then knows of
   a proposal, it must repeat the latest, which may already be in force. Otherwise it adds or removes one shard.
2. **Confirmation.** A majority saves the proposal. Only then does it become the list.

A shard's answer counts as in the rounds for sync epochs (`shard_answers.py`). Every node adopts the highest promise and the
latest proposal in any status about the same list. So requests need no fields of their own, and a voter's successor has its
predecessor's promises as soon as it is established.

The first list has no majority to ask. It is the owners, once they own all slots and every one of them has agreed.
"""

from msgspec.structs import replace

from hashslot.cluster import roles
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.synchronous import shard_answers, sync_epochs
from hashslot.cluster.synchronous.sync_state import RoundPhase, next_sync_epoch
from hashslot.cluster.voters import voter_list
from hashslot.gossip.members import Member
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.gossip.sync_status import Ballot, SyncStatus, VoterList

TURN_MS = 300
"""Voters that see the same change propose it this far apart, in the order of their IDs."""
RETRY_MS = 200
"""After losing a round, a voter waits for a random time up to this, beyond its turn."""
MAX_BACKOFF = 32
"""The largest factor by which lost rounds lengthen that wait."""


# Every node's side ----------------------------------------------------------------------------------------------------


def on_status(core: ClusterCore, sender: Member, status: SyncStatus, now_ms: int) -> None:
    """Process what the verified `status` of `sender` says about the voter list.

    This node adopts a newer list. If both nodes then have the same list, it adopts a higher promise or a later proposal,
    and counts `status` as an answer if it agrees with this node's open round.
    """
    state = core.voters
    theirs = status.voters
    if theirs.shards is not None:
        offered = VoterList(theirs.generation, theirs.number, theirs.shards)
        if voter_list.should_take(core, offered, status.shard):
            core.sync.is_in_use |= bool(offered.shards)
            _take_over_records(core, status)
            voter_list.take(core, offered, now_ms)
    if (theirs.generation, theirs.number) != (state.current.generation, state.current.number):
        return
    _raise_ballot(core, theirs.ballot)
    if status.records and _agrees_with_round(core, theirs.ballot):
        _gather_records(core, status)
        state.answers[sender.id] = status


# These two have the same body, but are separate safety rules, which the tests disable one at a time.
def _take_over_records(core: ClusterCore, status: SyncStatus) -> None:
    """Merge the shards' sync epochs in `status`, which has brought a new voter list, into this node's own.

    Epochs that only the removed voters had saved would otherwise be lost.
    """
    sync_epochs.learn_records(core, status)


def _gather_records(core: ClusterCore, status: SyncStatus) -> None:
    """Merge the shards' sync epochs from a voter's `status` into this node's, to be sent with the next voter list.

    The new voters thus learn every epoch that a majority of the old ones has saved.
    """
    sync_epochs.learn_records(core, status)


def _raise_ballot(core: ClusterCore, other: Ballot) -> None:
    """Merge `other` into this node's Paxos ballot for the voter list, keeping the higher promise and later proposal."""
    own = core.voters.ballot
    latest = other if other.accepted > own.accepted else own
    raised = Ballot(max(own.promised, other.promised), latest.accepted, latest.proposal)
    if raised != own:
        core.voters.ballot = raised
        core.outbox.mark_changed(update_state=False)


def _agrees_with_round(core: ClusterCore, ballot: Ballot) -> bool:
    """Return whether another node's Paxos `ballot` is a vote for this node's current attempt to change the voter list.

    It must have promised this node's ballot number and, in the second phase, accepted it too.
    """
    state = core.voters
    if state.phase is RoundPhase.IDLE or ballot.promised != state.asked:
        return False
    return state.phase is RoundPhase.ELECTION or ballot.accepted == state.asked


def after_event(core: ClusterCore, now_ms: int) -> None:
    """Work out which shards should vote, and advance any change of the voter list. Called after every event."""
    if core.voters.current.number and not core.slotmap.owner_count:
        voter_list.forget(core)
    state = core.voters
    if state.is_stale or core.outbox.needs_persist:
        voter_list.refresh(core)
    if state.current.shards and not state.owners and core.myself.owns_slots:
        voter_list.start_generation(core, (), now_ms)
    if state.abandoned:
        voter_list.unlist_abandoned_shards(core, now_ms)
    while _advance(core, now_ms):
        continue
    if state.taken_ms:
        voter_list.end_recency(core, now_ms)
    if state.leaves_for is not None and not voter_list.must_stay(core, core.shard_name):
        _leave_emptied_shard(core)


def _leave_emptied_shard(core: ClusterCore) -> None:
    """Make this node a replica in the shard that took its shard's last slot, now that its shard no longer votes.

    Nothing changes if its own shard has since received slots or begun to import some.
    """
    state = core.voters
    slotmap = core.slotmap
    assert state.leaves_for is not None
    new_owner = core.members.get(state.leaves_for)
    state.leaves_for = None
    if new_owner is None or core.shard_name in state.owners or slotmap.importing or slotmap.imports:
        return
    primary = core.find_shard_primary(core.get_shard_name(new_owner))
    if primary is not None and primary.slot_count and not core.myself.slot_count:
        roles.follow_new_owner(core, primary)


def tick(core: ClusterCore, now_ms: int) -> None:
    """Ping the other nodes while this node is waiting for votes on a new voter list. Called on every tick."""
    state = core.voters
    state.is_stale = True
    if state.phase is not RoundPhase.IDLE:
        shard_answers.ping_all(core, now_ms)


# The proposer's side --------------------------------------------------------------------------------------------------


def _advance(core: ClusterCore, now_ms: int) -> bool:
    """Take the next step toward a new voter list, and return whether another step may follow at once.

    A step opens a round, proposes a list once enough shards have promised, or adopts the list once enough have saved it.
    The round is abandoned if a higher ballot appears, or if this node may no longer propose.
    """
    state = core.voters
    may_propose = core.myself.is_voter and core.sync.is_established and bool(state.owners)
    if state.phase is RoundPhase.IDLE:
        return _open_round_if_due(core, now_ms) if may_propose else _close_round(core)
    if not may_propose:
        return _close_round(core)
    if state.ballot.promised > state.asked:
        _close_round(core)
        _back_off(core, now_ms)
        return False
    if not _has_agreement(core):
        return False
    if state.phase is RoundPhase.ELECTION:
        return _propose(core)
    voter_list.take(core, state.ballot.proposal, now_ms)
    return True


def _close_round(core: ClusterCore) -> bool:
    """Cancel this node's attempt to change the voter list. Always returns False, meaning that no step follows."""
    core.sync.must_announce |= core.voters.phase is not RoundPhase.IDLE
    core.voters.close_round()
    return False


def _back_off(core: ClusterCore, now_ms: int) -> None:
    """Schedule this voter's next round after it has lost one, and double the wait for the round after that.

    On slow disks or networks, a round takes longer than a turn. With a fixed wait, the voters would keep outbidding
    each other, and no round would finish.
    """
    state = core.voters
    wait_ms = _find_turn_ms(core) + 1 + int(core.random.random() * RETRY_MS)
    state.due_ms = now_ms + state.backoff * wait_ms
    state.backoff = min(2 * state.backoff, MAX_BACKOFF)


def _open_round_if_due(core: ClusterCore, now_ms: int) -> bool:
    """Start a Paxos round to change the voter list, if a change is needed and it is this node's turn.

    Returns whether a round was started.
    """
    state = core.voters
    if _choose_proposal(core) is None:
        return _close_round(core)
    state.due_ms = state.due_ms or now_ms + _find_turn_ms(core)
    if now_ms < state.due_ms:
        return False
    state.asked = next_sync_epoch(state.ballot.promised, core.myself.id, is_synchronous=False)
    _begin_phase(core, RoundPhase.ELECTION, replace(state.ballot, promised=state.asked))
    return True


def _find_turn_ms(core: ClusterCore) -> int:
    """Return how long this voter waits before proposing a new voter list, so that the voters take turns.

    The wait is `TURN_MS` for each working voter with a lower ID.
    """
    return TURN_MS * sum(voter.id < core.myself.id and not voter.is_down for voter in core.list_voters())


def _propose(core: ClusterCore) -> bool:
    """Begin the second Paxos phase by asking the voters to accept a new voter list, and return True.

    If the list no longer needs to change, cancel the round and return False.
    """
    proposal = _choose_proposal(core)
    asked = core.voters.asked
    if proposal is None:
        return _close_round(core)
    _begin_phase(core, RoundPhase.CONFIRMATION, Ballot(asked, asked, proposal))
    return True


def _begin_phase(core: ClusterCore, phase: RoundPhase, ballot: Ballot) -> None:
    """Start a Paxos `phase` for changing the voter list: adopt `ballot` locally, and schedule its announcement."""
    core.voters.phase = phase
    core.sync.must_announce = True
    core.voters.answers.clear()
    _raise_ballot(core, ballot)


def _has_agreement(core: ClusterCore) -> bool:
    """Return whether enough shards have agreed with the current phase of this node's change to the voter list.

    That takes a majority of the current list or, if there is no list yet, every shard that owns slots.
    """
    state = core.voters
    answers = {**state.answers, core.myself.id: sync_epochs.build_status(core, with_records=True)}
    agreeing = shard_answers.list_agreeing_shards(core, answers)
    if state.current.shards:
        return shard_answers.is_majority(core, agreeing)
    return set(agreeing).issuperset(state.owners)


# The next proposal ----------------------------------------------------------------------------------------------------


def _choose_proposal(core: ClusterCore) -> VoterList | None:
    """Return the voter list that this node should propose next, or None if no change is needed or possible now."""
    state = core.voters
    current = core.voters.current
    if _must_repeat_proposal(core):
        return state.ballot.proposal
    if current.shards == state.owners or not _is_view_shared(core):
        return None
    if not current.shards:
        is_complete = core.slotmap.assigned_count == SLOT_COUNT and len(state.owners) == core.slotmap.owner_count
        return voter_list.create_generation(core, state.owners) if is_complete else None
    shards = _choose_next_shards(core)
    return None if shards is None else VoterList(current.generation, current.number + 1, tuple(sorted(shards)))


def _must_repeat_proposal(core: ClusterCore) -> bool:
    """Return whether this node must propose an earlier round's list again, because a majority may have saved it.

    The exception is a proposal for the first list whose shards are no longer the slot owners. Such a list may never have a
    working majority, so a later generation replaces it.
    """
    state = core.voters
    return bool(state.ballot.accepted) and (bool(state.current.shards) or state.ballot.proposal.shards == state.owners)


def _is_view_shared(core: ClusterCore) -> bool:
    """Return whether most working voters agree with this node on which shards own slots.

    If there is no voter list yet, all voters must agree. Without this check, two voters with different views would keep
    adding and removing the same shard.
    """
    others = [voter for voter in core.list_voters() if voter is not core.myself]
    digest = voter_list.digest_owners(core)
    statuses = [voter_list.get_status(voter) for voter in others if not voter.is_down]
    agreeing = sum(status is not None and status.owners_digest == digest for status in statuses)
    if not core.voters.current.shards:
        return agreeing == len(others)
    return 1 + agreeing > len(statuses) - agreeing


def _choose_next_shards(core: ClusterCore) -> set[str] | None:
    """Return the shards of the next voter list, or None if no change is possible now.

    The next list adds one working shard that owns slots, once its primary is established. If there is no shard to add, it
    removes one shard without slots, provided that a majority of the remaining shards works.
    """
    listed = set(core.voters.current.shards)
    owners = set(core.voters.owners)
    working = voter_list.list_working_shards(core)
    if joining := sorted((owners - listed) & working):
        return next((listed | {shard} for shard in joining if _is_established(core, shard)), None)
    for shard in sorted(listed - owners - voter_list.list_unmet_shards(core), key=lambda shard: (shard in working, shard)):
        if voter_list.has_working_majority(core, listed - {shard}):
            return listed - {shard}
    return None


def _is_established(core: ClusterCore, shard: str) -> bool:
    """Return whether the primary of the other `shard` reports that it may vote for its shard without its replicas."""
    primary = core.find_shard_primary(shard)
    return primary is not None and primary.sync is not None and primary.sync.is_established
