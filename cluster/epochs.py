"""Epochs: the cluster's logical clock. Of two nodes that claim a slot, the one with the greater config epoch is right.

An epoch never goes back, and a new one is on disk before any other node hears of it (the outbox sees to that).

Nodes take some epochs without asking anybody (SETSLOT, BUMPEPOCH, atomic migrations, collisions). If two nodes took the
next number at the same time, or one did while another was being elected, they would share it. Then nothing decides who
owns a slot until one node has heard the other, and the wrong one may take a new epoch first. So each node has epochs of
its own: with n members, the k-th by id takes those that leave k modulo n + 1, and elections take those that leave none.
Such epochs are greater than Redis's next ones by a few, and that is the only difference: no node cares by how much an
epoch grows. Nodes that do not agree about who is a member, and real servers, may still collide, and come apart by Redis's
rule (`resolve_collision`).
"""

from __future__ import annotations

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.gossip import verification
from hashslot.gossip.members import Member
from hashslot.gossip.messages import BusHeader

MAX_EPOCH_JUMP = 2**32
"""No cluster has held so many elections since this node last heard of one. A greater leap is a forgery or a fault, and
epochs can not be given back. A node that serves no slot has nothing to lose, and follows all the same."""
MAX_EPOCH = 2**63 - 1
"""The greatest epoch from which Redis can still count on: it reads and writes epochs as signed numbers in some places."""


def update_epoch_and_offset(core: ClusterCore, sender: Member, header: BusHeader, now_ms: int) -> None:
    """Note the current epoch and the replication offset that any message of a member tells."""
    told = max(header.current_epoch, header.config_epoch)
    if not is_plausible(core, told):
        what = f"epoch {told} of {sender.display_name}, at {core.current_epoch} here"
        verification.log_rejection(core.gossip, what, sender.link, now_ms)
    if core.current_epoch < header.current_epoch and is_plausible(core, header.current_epoch):
        core.current_epoch = header.current_epoch
        core.outbox.mark_changed(update_state=False)
    if header.offset != sender.foreign_offset:
        sender.foreign_offset = None
    sender.offset = header.offset if sender.foreign_offset is None else 0
    sender.offset_updated_ms = now_ms


def update_config_epoch(core: ClusterCore, sender: Member, header: BusHeader) -> None:
    """Note a member's config epoch, only from a message whose slots are taken in too: a node that knew the epoch without
    the slots would discard every UPDATE about them as old news."""
    # A replica sends its primary's config epoch, which its entry holds too, as in Redis. But not as long as this node
    # believes that it still has slots: these would be claimed for it in that epoch (`claims._correct`).
    was_primary = header.primary is not None and sender.slot_count
    if sender.config_epoch < header.config_epoch and is_plausible(core, header.config_epoch) and not was_primary:
        sender.config_epoch = header.config_epoch
        core.outbox.mark_changed(update_state=False)


def is_plausible(core: ClusterCore, epoch: int) -> bool:
    """Whether an epoch may be followed, and slots may change hands under it."""
    serves = core.shard_primary(core.myself).slot_count
    return epoch <= (min(core.current_epoch + MAX_EPOCH_JUMP, MAX_EPOCH) if serves else MAX_EPOCH)


def max_known_epoch(core: ClusterCore) -> int:
    """The greatest epoch that this node knows of."""
    return max(core.current_epoch, *(member.config_epoch for member in core.members.values()))


def next_election_epoch(core: ClusterCore) -> int:
    """The epoch for which to ask for votes."""
    stride = _epoch_stride(core)
    return core.current_epoch // stride * stride + stride


def next_own_epoch(core: ClusterCore) -> int:
    """The least epoch that only this node may take and that is greater than all it knows of."""
    stride, myself = _epoch_stride(core), core.myself
    place = 1 + sum(one.id < myself.id for one in core.members.values() if not one.in_handshake)
    epoch = max_known_epoch(core) + 1
    return epoch + (place - epoch) % stride


def _epoch_stride(core: ClusterCore) -> int:
    return 1 + sum(not one.in_handshake for one in core.members.values())


def bump_config_epoch_if_needed(core: ClusterCore) -> bool:
    """Take a new config epoch without asking anybody, unless this node's is already the greatest.

    Returns whether it took one.
    """
    myself = core.myself
    if myself.config_epoch and myself.config_epoch == max_known_epoch(core):
        return False
    _take_next_own_epoch(core)
    core.outbox.log(Level.NOTICE, f"New configEpoch set to {myself.config_epoch}")
    return True


def resolve_collision(core: ClusterCore, sender: Member) -> None:
    """Two primaries have the same config epoch: the one with the smaller id takes a new one."""
    myself = core.myself
    if sender.config_epoch != myself.config_epoch or not sender.is_primary or not myself.is_primary:
        return
    if sender.id <= myself.id or not core.can_bump_epoch:
        return
    _take_next_own_epoch(core)
    core.outbox.log(
        Level.VERBOSE,
        f"WARNING: configEpoch collision with node {sender.display_name}. configEpoch set to {myself.config_epoch}",
    )


def bump_config_epoch(core: ClusterCore, why: str) -> None:
    """Take a new config epoch without asking anybody."""
    _take_next_own_epoch(core)
    core.outbox.log(Level.NOTICE, f"New configEpoch set to {core.myself.config_epoch}: {why}")


def _take_next_own_epoch(core: ClusterCore) -> None:
    core.current_epoch = core.myself.config_epoch = next_own_epoch(core)
    core.outbox.mark_changed(update_state=False)
