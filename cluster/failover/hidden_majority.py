"""Decide whether an election whose outcome a voter has missed may have left a majority beyond a partition.

Two majorities of the same primaries always share a node. After an election, though, one shard can count on both sides of a
partition: through the winner on one side, and through the old primary on the other. Only a voter of that election can
suspect this, so `voting.py` keeps it from helping its own side to a second majority. It also sets NO_LEASE in its
messages, because the primaries on its side that missed the election still count the old primary.

A voter cannot distinguish such a partition from the death of all those nodes. In that case the cluster stays down until one
of them returns, or an operator removes the candidate with CLUSTER FORGET.
"""

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.failover import lease
from hashslot.gossip.detector import quorum
from hashslot.gossip.members import Member

SILENCE_DIVISOR = 4
"""A member is silent once a ping has been unanswered for the node timeout divided by this."""


def is_possible(core: ClusterCore, maybe_replaced: list[Member], now_ms: int) -> bool:
    """Return whether the nodes that this voter cannot reach could form a majority of their own.

    The count includes the failed and the silent voters, and a successor for each primary in `maybe_replaced`. The result is
    false if `maybe_replaced` is empty.
    """
    if not maybe_replaced or not lease.is_needed(core):
        return False
    silent = [voter for voter in lease.other_voters(core) if voter.is_failed or is_silent(core, voter, now_ms)]
    return len({voter.id for voter in (*maybe_replaced, *silent)}) >= quorum(core.voter_count)


def is_silent(core: ClusterCore, member: Member, now_ms: int) -> bool:
    """Return whether `member` may be beyond a partition. This holds well before it is flagged as PFAIL."""
    timeout_ms = core.settings.node_timeout_ms
    return 0 < member.ping_sent_ms < now_ms - timeout_ms // SILENCE_DIVISOR or member.acked_ping_ms < now_ms - timeout_ms
