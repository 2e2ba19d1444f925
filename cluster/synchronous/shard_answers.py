"""Decide which shards have agreed with a round, for a sync epoch or for the next list of voters, and ask for their answers.

Voters are replaced too, and a successor does not know what its predecessor promised. So every node keeps records, and a
shard's answer counts in two cases:

- It comes from the shard's *established* primary: one that has been confirmed itself, and took over the records of those
  who confirmed it. The answer is void if another one shows that the shard has a later primary.
- It comes from all nodes of the shard, and its last primary. This starts a new cluster, and resolves simultaneous failovers.
"""

from collections.abc import Collection, Mapping

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.synchronous import sync_queries, sync_state
from hashslot.cluster.synchronous.sync_queries import is_foreign
from hashslot.gossip.detector import quorum
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import Member
from hashslot.gossip.sync_status import ShardRecord, SyncStatus, is_synchronous_epoch


def ping_all(core: ClusterCore, now_ms: int) -> None:
    """Ping each connected node that supports synchronous replication, unless a ping to it is still unanswered."""
    for member in core.gossip.members.others():
        link = member.link
        if link is not None and link.opened and not link.pending_pings and not is_foreign(member):
            core.gossip.ping_now(member, link, now_ms, with_gossip=False)


def group_by_shard(core: ClusterCore) -> dict[str, list[Member]]:
    """Map the name of each voting shard to those of its nodes that can vote on sync epochs and voter lists."""
    names = core.voters.current.shards or [core.get_shard_name(each) for each in core.list_owners() if not is_foreign(each)]
    shards: dict[str, list[Member]] = {name: [] for name in names}
    for member in core.gossip.members:
        if can_answer(member) and core.get_shard_name(member) in shards:
            shards[core.get_shard_name(member)].append(member)
    return shards


def can_answer(member: Member) -> bool:
    """Return whether `member` can vote on sync epochs and voter lists.

    It must have completed its handshake, and not be known to lack synchronous replication.
    """
    return not member.in_handshake and not is_foreign(member)


def is_majority(core: ClusterCore, agreeing: Collection[str]) -> bool:
    """Return whether the shards named in `agreeing` are a majority of the voting shards."""
    shards = group_by_shard(core)
    # Foreign voters void the promise, and count as agreeing so that they do not also prevent a failover.
    foreign_count = 0 if core.voters.current.shards else len(sync_queries.list_foreign_voters(core))
    return not shards or sum(shard in agreeing for shard in shards) + foreign_count >= quorum(len(shards) + foreign_count)


def list_agreeing_shards(core: ClusterCore, answers: Mapping[NodeId, SyncStatus]) -> list[str]:
    """Return the names of the shards whose vote for a sync epoch or a voter list is complete.

    `answers` has the status of each node that has agreed, including this one.
    """
    shards = group_by_shard(core)
    agreeing = [shard for shard, nodes in shards.items() if _has_shard_agreed(shard, nodes, answers)]
    if all(node in answers for node in core.members):
        # In a nodes.conf of version 0.5, the winner of an asynchronous shard's last epoch may have left long ago.
        others = [shard for shard, nodes in shards.items() if nodes and shard not in agreeing]
        agreeing += [each for each in others if not is_synchronous_epoch(_find_latest_epoch(each, answers.values()))]
    return agreeing


def _has_shard_agreed(shard: str, nodes: list[Member], answers: Mapping[NodeId, SyncStatus]) -> bool:
    """Return whether enough of the `nodes` of `shard` have agreed for that to count as the shard's vote.

    `answers` has the status of each node that has agreed. Either the shard's current, established primary must be among
    them, or all of `nodes` and the winner of the shard's latest sync epoch.
    """
    own_answers = [answers[node.id] for node in nodes if node.id in answers and answers[node.id].shard == shard]
    latest = _find_latest_epoch(shard, answers.values())
    if len(own_answers) < len(nodes):
        return any(speaks_for_shard(answer) and answer.won >= latest for answer in own_answers)
    # The shard's last primary may have moved to another shard, and its records with it.
    has_last_primary = any(sync_state.was_taken_by(latest, node) for node in answers)
    return has_last_primary or any(answer.won >= latest for answer in own_answers)


def speaks_for_shard(answer: SyncStatus) -> bool:
    """Return whether the vote in `answer` counts for the sender's whole shard, without the votes of its other nodes.

    It does if the sender is the shard's established primary, which knows what its predecessors have promised.
    """
    return answer.is_established


def _find_latest_epoch(shard: str, answers: Collection[SyncStatus]) -> int:
    """Return the highest sync epoch of `shard` that any of the nodes' `answers` reports as accepted.

    The answer of a primary from an earlier epoch does not count as the vote of its shard.
    """
    return max(find_record(answer, shard).accepted for answer in answers)


def find_record(status: SyncStatus, shard: str) -> ShardRecord:
    """Return the accepted and promised sync epochs that `status` reports for `shard`, or an empty record if none."""
    return next((record for record in status.records if record.shard == shard), ShardRecord(shard))
