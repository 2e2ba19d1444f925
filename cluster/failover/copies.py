"""Rank the copies of a shard's data: by history, and then by replication offset.

A *history* is the part of a shard's replication stream that one primary writes between its start or promotion and its end.
Redis compares only offsets. But a failover or a restart from an older file abandons some writes, and the next history reuses
their offsets, so an abandoned copy can be longer than one with later writes.

So each history has a number, which is higher than those of the shard's earlier ones: the primary's config epoch, followed by
the time. A promotion raises the epoch, and a restart the time. The primary puts the number into its stream before it serves,
and every copy keeps it in memory and in its files (`node/replication/history.py`).

Redis, Valkey and the files of hashslot 0.6 have no such numbers. If one of two copies has none, only the offsets are
compared, unless it is empty.
"""

from msgspec import Struct

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.failover.failover_state import DataOrigin
from hashslot.gossip.copy_status import CopyStatus, abbreviate_id
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import Member

_TIME_BITS = 48


class Copy(Struct, frozen=True):
    """How far one node's data reaches."""

    history: int
    offset: int
    advertised_offset: int
    """The part of `offset` that is known to belong to the stream of the shard's current primary."""

    def is_better_than(self, other: Copy) -> bool:
        """Return whether this copy has later writes than `other`."""
        is_other_empty = not other.history and not other.offset  # A history can have data at the offset 0.
        if self.history and (other.history or is_other_empty):
            return (self.history, self.offset) > (other.history, other.offset)
        return self.advertised_offset > other.advertised_offset


class Gap(Struct, frozen=True):
    """The writes that a primary has gone on without, if another node has any: those between its copy and its own history."""

    history: int
    offset: int
    """With `history`: how far the copy reached with which it began to serve."""
    next_history: int
    """The number of its own history, or 0 if that has yet to begin."""

    def contains(self, history: int, offset: int) -> bool:
        """Return whether the write that ends at `offset` of `history` is one of them."""
        is_own_write = history > 0 and history == self.next_history
        return not is_own_write and (history, offset) > (self.history, self.offset)


def get_copy(core: ClusterCore, member: Member) -> Copy:
    """Return the copy of `member`, which may be this node, as far as this node knows it."""
    if member is core.myself:
        return Copy(_get_own_history(core), core.offset, core.advertised_offset)
    if member.copy is None or member.foreign_offset is not None:
        return Copy(0, member.offset, member.offset)
    return Copy(member.copy.history, member.copy.full_offset or member.offset, member.offset)


def is_ahead(core: ClusterCore, member: Member, other: Member) -> bool:
    """Return whether `member` has a better copy than `other`. Either may be this node."""
    return get_copy(core, member).is_better_than(get_copy(core, other))


def _get_own_history(core: ClusterCore) -> int:
    """Return the history number of this node's data. It is 0 if the data does not count, or may be from a later history."""
    primary = core.myself.primary
    if primary is None:
        return 0 if core.has_outdated_files else core.data_history
    follows_unnumbered_stream = primary.copy is None and core.history.synced_with == primary.id
    return core.data_history if core.has_shard_data and not follows_unnumbered_stream else 0


def build_status(core: ClusterCore, receiver: Member | None) -> CopyStatus:
    """Return the description of this node's copy for a ping to `receiver`, and of the receiver's replicas."""
    copy = get_copy(core, core.myself)
    has_diverged = copy.history > 0 and copy.offset != copy.advertised_offset
    replicas = () if receiver is None else tuple(abbreviate_id(each.id) for each in receiver.replicas if not each.is_failed)
    return CopyStatus(copy.history, copy.offset if has_diverged else 0, core.history.is_fit, core.loading, replicas)


def begin_history(core: ClusterCore, now_ms: int) -> None:
    """Choose the number of the history that this primary is about to write."""
    number = (core.myself.config_epoch << _TIME_BITS) + max(core.to_wall_clock_ms(now_ms), 1)
    if core.data_history >> _TIME_BITS == core.myself.config_epoch:
        number = max(number, core.data_history + 1)  # The clock may have been set back.
    core.history.own_number = number
    core.history.set_origin(DataOrigin.LIVE)


def find_gap(core: ClusterCore, history: int, offset: int) -> Gap | None:
    """Return where this primary, whose data reaches `offset` of `history`, may lack acknowledged writes of its shard.

    Returns None if it was elected from an in-sync set after it had synced, because it then lacks only uncommitted writes.
    If its copy comes from its files, a takeover or an asynchronous failover, any write may have been acknowledged.
    """
    own = core.history
    if not core.myself.owns_slots or own.has_all_acknowledged:
        return None
    return Gap(*own.continued_copy, history) if own.own_number and own.own_number == history else Gap(history, offset, 0)


def is_own_shard(core: ClusterCore, shard: str) -> bool:
    """Return whether a data file that was saved in `shard` is from this node's shard.

    A file names the shard after its primary if the replica synced before it had received the shard ID (`get_shard_name`).
    That node may have been replaced since.
    """
    namesake = core.members.get(NodeId(shard))
    return shard == core.shard_name or (namesake is not None and core.get_shard_name(namesake) == core.shard_name)
