"""The voters of a synchronous cluster: a numbered list of shards, which follows ownership one shard at a time.

In Redis, the voters are the primaries that own slots in each node's own view. A primary that hands slots to two new shards
during a partition thus creates a second majority. And when shards give up their slots, the records that only they have saved
(`sync_epochs.py`) leave with them. Either loses acknowledged writes.

The invariant: **each number has one list, and consecutive lists differ by one shard, so their majorities overlap.** A node
that has list n has every sync record that a majority saved under list n-2 or earlier. These rules keep it:

1. Every majority is counted over the list. A node takes the newer list in a message before it counts that message.
2. A majority of the present list agrees on the next one (`voter_rounds.py`).
3. Sync records travel with the list.
4. A shard that has lost its last slot still votes until it is unlisted. Only then does it become a replica.
5. After a change, the winner of an election waits out its predecessor's lease, which an older list may have renewed.

An empty list means that the owners vote, as in Redis. It applies until the first list is agreed, while no shard is
synchronous, and while a voting shard has a node that does not know these rules. Emptying the list, and an operator's
override, start a new *generation* without agreement. The higher generation wins, and the promise does not hold across them.
"""

from collections.abc import Collection
from zlib import crc32

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.cluster.failover import lease_lengths
from hashslot.cluster.synchronous import sync_queries
from hashslot.cluster.synchronous.sync_state import next_sync_epoch, was_taken_by
from hashslot.cluster.voters.voter_state import VoterState
from hashslot.gossip.detector import quorum
from hashslot.gossip.members import Member
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.gossip.sync_status import NO_BALLOT, NO_VOTER_LIST, VoterList, VoterStatus, is_synchronous_epoch

# The status of this node ----------------------------------------------------------------------------------------------


def build_status(core: ClusterCore, *, with_shards: bool) -> VoterStatus:
    """Return the voter status for this node's pings: the list's version, a checksum of the owners, and the ballot.

    The names of the listed shards are included only if `with_shards` is true.
    """
    state = core.voters
    current = core.voters.current
    shards = current.shards if with_shards else None
    return VoterStatus(current.generation, current.number, shards, digest_owners(core), state.ballot)


def digest_owners(core: ClusterCore) -> int:
    """Return a checksum of the shards that this node thinks belong in the voter list, or 0 if the list should be empty."""
    owners = core.voters.owners
    return crc32("".join(sorted({*owners, *list_unmet_shards(core)})).encode()) if owners else 0


def list_unmet_shards(core: ClusterCore) -> set[str]:
    """Return the shards in the voter list that this node has not met, except those that an operator has abandoned.

    A node that joins while a whole shard is down cannot meet that shard. The result is empty if every slot has a known
    owner, because an unmet shard then owns nothing.
    """
    if core.slotmap.assigned_count == SLOT_COUNT:
        return set()
    known = {core.get_shard_name(member) for member in core.members.values()}
    return set(core.voters.current.shards) - known - core.voters.abandoned.keys()


def may_lack_list(core: ClusterCore, member: Member) -> bool:
    """Return whether `member` may still need this node's voter list.

    It does not if it has reported that list, or a later one of the same generation.
    """
    current = core.voters.current
    status = get_status(member)
    if status is None:
        return current.number > 0 and member.sync is None
    return status.generation != current.generation or status.number < current.number


def get_status(member: Member) -> VoterStatus | None:
    """Return the state of the voter list that `member` reported in its last ping, or None if it reported none."""
    return None if member.sync is None else member.sync.voters


# Taking a list --------------------------------------------------------------------------------------------------------


def should_take(core: ClusterCore, offered: VoterList, sender_shard: str) -> bool:
    """Return whether this node should replace its voter list with `offered`, which a node of `sender_shard` has sent.

    Within one generation, the higher number wins. A list of another generation may come from another cluster, through a
    reused node. It is refused if `sender_shard` owns no slots here, or if it names only shards without slots.
    """
    current = core.voters.current
    if offered.generation == current.generation:
        return offered.number > current.number
    owners = _list_owning_shards(core)
    if sender_shard not in owners or _is_defunct(offered, owners):
        return False
    return offered.generation > current.generation or (offered != NO_VOTER_LIST and _is_defunct(current, owners))


def _is_defunct(voters: VoterList, owners: Collection[str]) -> bool:
    """Return whether the voter list `voters` is not empty, but contains none of the slot-owning shards `owners`."""
    return bool(voters.shards) and set(voters.shards).isdisjoint(owners)


def _list_owning_shards(core: ClusterCore) -> set[str]:
    """Return the names of the shards that own slots."""
    return {core.get_shard_name(owner) for owner in core.list_owners()}


def take(core: ClusterCore, voters: VoterList, now_ms: int) -> None:
    """Adopt `voters` as the list of shards that count toward majorities, and request its saving and announcement."""
    state = core.voters
    if voters.shards or state.current.shards:
        counted = f"{len(voters.shards)} shard(s)" if voters.shards else "the primaries that own slots"
        core.outbox.log(Level.NOTICE, f"The voters are now {counted} (list {voters.number}).")
    state.current = voters
    state.ballot = NO_BALLOT
    state.taken_ms = now_ms
    state.backoff = 1
    state.close_round()
    core.sync.must_announce = True
    core.outbox.mark_changed()
    refresh(core)


def start_generation(core: ClusterCore, shards: tuple[str, ...], now_ms: int) -> None:
    """Make `shards` the list of voting shards without a vote, in a new generation that outranks all known lists."""
    take(core, create_generation(core, shards), now_ms)


def create_generation(core: ClusterCore, shards: tuple[str, ...]) -> VoterList:
    """Return a voter list of `shards` that outranks all lists known to this node, by having a higher generation.

    The generation number depends on this node's ID, so that no other node picks the same one.
    """
    current = core.voters.current
    proposal = core.voters.ballot.proposal
    generation = next_sync_epoch(max(current.generation, proposal.generation), core.myself.id, is_synchronous=False)
    return VoterList(generation, current.number + 1, shards)


def forget(core: ClusterCore) -> None:
    """Discard the voter list and any change to it in progress, since they would not apply in another cluster."""
    core.voters = VoterState()
    core.outbox.mark_changed()
    refresh(core)


def end_recency(core: ClusterCore, now_ms: int) -> None:
    """Stop treating the voter list as recently changed, once all leases renewed under the previous list have expired.

    This clears `VoterState.taken_ms`. A primary keeps that time until its sync epoch is confirmed, because it then needs
    the time to decide whether to wait for its predecessor's lease.
    """
    is_unconfirmed = core.myself.is_primary and not core.sync.confirmed
    if not is_unconfirmed and now_ms > core.voters.taken_ms + lease_lengths.find_longest_ms(core):
        core.voters.taken_ms = 0
        core.outbox.mark_changed(update_state=False, durable=False)


# The members' part in the list ----------------------------------------------------------------------------------------


def refresh(core: ClusterCore) -> None:
    """Recompute which members vote, one primary per shard in the voter list, and which shards belong in that list."""
    state = core.voters
    listed = set(core.voters.current.shards)
    primaries: dict[str, Member] = {}
    for member in core.members.values():
        member.is_listed = False if listed else None
        shard = member.shard_id or member.id
        if member.is_primary and shard in listed:
            primaries[shard] = max(primaries.get(shard, member), member, key=core.rank_primary)
    for primary in primaries.values():
        primary.is_listed = True
    owners = _list_owning_shards(core)
    wanted = tuple(sorted(owners)) if _may_have_list(core, owners | listed) else ()
    core.sync.must_announce |= wanted != state.owners and core.myself.is_owner_or_voter
    state.owners = wanted
    state.is_stale = False


def _may_have_list(core: ClusterCore, shards: Collection[str]) -> bool:
    """Return whether `shards` may use an explicit voter list, instead of letting the slot owners vote as in Redis.

    At least one must be synchronous, and none may have a Redis or Valkey node.
    """
    if not any(is_synchronous_epoch(core.sync.get_record(shard).accepted) for shard in shards):
        return False
    foreign = filter(sync_queries.is_foreign, core.members.values())
    return not any(core.get_shard_name(member) in shards for member in foreign)


def list_working_shards(core: ClusterCore) -> set[str]:
    """Return the shards with a primary that is neither suspected nor known to have failed."""
    return {core.get_shard_name(member) for member in core.members.values() if member.is_primary and not member.is_down}


def has_working_majority(core: ClusterCore, shards: Collection[str]) -> bool:
    """Return whether a majority of `shards` has a working primary."""
    return len(list_working_shards(core).intersection(shards)) >= quorum(len(shards))


# Shards that leave ----------------------------------------------------------------------------------------------------


def must_stay(core: ClusterCore, shard: str) -> bool:
    """Return whether `shard` must keep voting: it is in the voter list, or in a proposed list that may be in force."""
    state = core.voters
    return shard in state.current.shards or (bool(state.owners) and shard in state.ballot.proposal.shards)


def is_awaiting_removal(core: ClusterCore, member: Member) -> bool:
    """Return whether `member` is the working primary of a shard that has handed over all its slots, and still votes."""
    is_emptied = member.is_primary and not member.slot_count and core.slotmap.assigned_count == SLOT_COUNT
    shard = core.get_shard_name(member)
    return is_emptied and not member.is_down and must_stay(core, shard) and core.find_shard_primary(shard) is member


def is_spreading(core: ClusterCore) -> bool:
    """Return whether this node has recently adopted a new voter list that some reachable node may not have yet."""
    if not core.voters.taken_ms or not core.voters.current.shards:
        return False
    others = [member for member in core.gossip.members.others() if not member.is_down and get_status(member) is not None]
    return any(may_lack_list(core, member) for member in others)


# Overrides ------------------------------------------------------------------------------------------------------------


def abandon_forgotten_shard(core: ClusterCore, forgotten: Member) -> None:
    """After CLUSTER FORGET of the last known node of a voting shard, mark that shard as abandoned by the operator.

    Other shards without a known node are not marked, because this node may have yet to meet them.
    """
    known = {core.get_shard_name(member) for member in core.members.values() if member is not forgotten}
    for shard in set(core.voters.current.shards) - known:
        was_last_primary = was_taken_by(core.sync.get_record(shard).accepted, forgotten.id)  # It may have been reset since.
        if shard == core.get_shard_name(forgotten) or was_last_primary:
            core.voters.abandoned[shard] = core.gossip.ticked_ms


def abandon_silent_shards(core: ClusterCore, now_ms: int) -> None:
    """Mark all other shards in the voter list as abandoned, because an operator has just assigned slots to this node.

    The mark ends when a shard's primary answers a later ping, so only silent shards keep it. This node may not suspect them
    yet, or know that other nodes have taken their remaining slots.
    """
    core.voters.abandoned.update(dict.fromkeys(set(core.voters.current.shards) - {core.shard_name}, now_ms))


def unlist_abandoned_shards(core: ClusterCore, now_ms: int) -> None:
    """Remove the abandoned shards that are down and own no slots from the voter list, without the others' agreement.

    This happens only if too few voters work to agree on a new list. A shard whose primary has answered since the operator
    abandoned it is no longer abandoned.
    """
    state = core.voters
    listed = core.voters.current.shards
    for member in core.gossip.members.others():
        shard = core.get_shard_name(member)
        if member.is_primary and shard in state.abandoned and member.acked_ping_ms > state.abandoned[shard]:
            del state.abandoned[shard]
    state.abandoned = {shard: since_ms for shard, since_ms in state.abandoned.items() if shard in listed}
    if not core.myself.owns_slots or has_working_majority(core, listed) or _has_other_node_a_majority(core):
        return
    if gone := state.abandoned.keys() - list_working_shards(core) - _list_owning_shards(core):
        _override(core, tuple(shard for shard in listed if shard not in gone), now_ms)


def _has_other_node_a_majority(core: ClusterCore) -> bool:
    """Return whether another working node that has this node's voter list reports `cluster_state:ok`.

    This node then lacks a majority only in its own view, as just after a partition, and the list can change by agreement.
    """
    informed = [each for each in core.gossip.members.others() if get_status(each) and not may_lack_list(core, each)]
    return any(not each.is_down and each.verified_header and each.verified_header.cluster_ok for each in informed)


def force(core: ClusterCore, now_ms: int) -> bool:
    """Make the shards that own slots the voters without a vote, if too few voters are left to agree on that.

    Returns whether the voter list was replaced. `is_stuck` has the exact condition.
    """
    if not is_stuck(core):
        return False
    _override(core, core.voters.owners, now_ms)
    return True


def is_stuck(core: ClusterCore) -> bool:
    """Return whether the voter list needs to change but cannot, because no majority of its shards is working.

    It needs to change if it differs from the shards that own slots. Always false on a node without slots.
    """
    state = core.voters
    shards = core.voters.current.shards
    return bool(shards) and shards != state.owners and core.myself.owns_slots and not has_working_majority(core, shards)


def _override(core: ClusterCore, shards: tuple[str, ...], now_ms: int) -> None:
    """Make `shards` the voters on an operator's order, and log what that risks."""
    core.outbox.log(
        Level.WARNING,
        "Changing the voters without a majority (user request). Acknowledged writes can be lost if the others still run.",
    )
    start_generation(core, shards, now_ms)
