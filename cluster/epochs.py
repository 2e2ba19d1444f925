"""Epochs, the cluster's logical clock. Between equal handover numbers, the claim with the higher config epoch wins.

An epoch never decreases, and a new epoch is on disk before any other node learns of it (`Outbox.finish` ensures this).

Nodes take some epochs without an election: for BUMPEPOCH, collisions, and moves without a handover. If two nodes took
the next number at the same time, or one did while another was being elected, they would share an epoch. Slot ownership
would then be undecided until one heard from the other, and the wrong one might take a new epoch first.

So the epochs are partitioned among the nodes. With n members, the k-th in ID order takes only epochs congruent to k
modulo n + 1, and elections use the multiples of n + 1. The only visible difference from Redis is that epochs grow in
slightly larger steps, which no node cares about. Collisions remain possible with Redis and Valkey nodes and between
nodes that disagree about the membership. They are resolved by Redis's rule (`resolve_collision`).
"""

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level
from hashslot.cluster.failover import lease
from hashslot.gossip import verification
from hashslot.gossip.members import Member
from hashslot.gossip.messages import BusHeader

MAX_EPOCH_JUMP = 2**32
"""The largest accepted increase of the current epoch.

No cluster holds this many elections between two messages, so a larger jump is a forgery or a bug, and epochs cannot be
lowered again. A node whose shard has no slots has nothing to lose and accepts any jump.
"""
MAX_EPOCH = 2**63 - 1
"""The highest epoch that Redis can handle: it reads and writes epochs as signed integers in some places."""


def update_epoch_and_offset(core: ClusterCore, sender: Member, header: BusHeader, now_ms: int) -> None:
    """Raise this node's current epoch to that in `header`, and record the replication offset of `sender`.

    The header must be from a trusted message (one on a link that this node opened). An implausibly high epoch is logged
    and ignored.
    """
    highest = max(header.current_epoch, header.config_epoch)
    if not is_plausible(core, highest):
        description = f"implausible epoch {highest} from {sender.display_name} (current epoch {core.current_epoch})"
        verification.log_rejection(core.gossip, description, sender.link, now_ms)
    if core.current_epoch < header.current_epoch and is_plausible(core, header.current_epoch):
        core.raise_current_epoch(header.current_epoch)
    if header.offset != sender.foreign_offset:
        sender.foreign_offset = None
    sender.offset = header.offset if sender.foreign_offset is None else 0
    sender.offset_updated_ms = now_ms


def update_config_epoch(core: ClusterCore, sender: Member, header: BusHeader) -> None:
    """Raise the recorded config epoch of `sender` to that in the `header` of a trusted ping, if it is higher.

    Call this only for messages whose slots are processed too. A node that knew the epoch but not the slots would
    discard every UPDATE about them as stale.
    """
    # A replica sends its primary's config epoch, which is stored in the replica's entry too, as in Redis. Skip that
    # while this node still believes that the replica owns slots: `claims._send_updates` would claim them for it in that
    # epoch.
    was_primary = header.primary is not None and sender.slot_count
    if sender.config_epoch < header.config_epoch and is_plausible(core, header.config_epoch) and not was_primary:
        core.raise_config_epoch(sender, header.config_epoch)


def is_plausible(core: ClusterCore, epoch: int) -> bool:
    """Return whether an `epoch` received from another node is believable, and not a forgery or a bug.

    It may exceed the current epoch by at most `MAX_EPOCH_JUMP` (2**32). If this node's shard has no slots, any epoch up
    to `MAX_EPOCH` is accepted.
    """
    serves = core.shard_primary(core.myself).slot_count
    return epoch <= (min(core.current_epoch + MAX_EPOCH_JUMP, MAX_EPOCH) if serves else MAX_EPOCH)


def max_known_epoch(core: ClusterCore) -> int:
    """Return the highest current epoch or config epoch that this node knows of."""
    return max(core.current_epoch, *(member.config_epoch for member in core.members.values()))


def next_election_epoch(core: ClusterCore) -> int:
    """Return the epoch for a new election: a multiple of `_epoch_stride`, at least one stride above the current epoch.

    Only elections use such multiples. The gap puts the result above any epoch that a node can take next without an
    election. Otherwise a primary that took an epoch unnoticed, just before it failed, could return and win its slots back.
    """
    stride = _epoch_stride(core)
    return (core.current_epoch + 2 * stride - 1) // stride * stride


def next_own_epoch(core: ClusterCore) -> int:
    """Return the next config epoch that this node may take without an election. It is above all known epochs.

    No other node would pick the same epoch, even at the same time: of n nodes, the k-th in ID order uses only epochs
    congruent to k modulo n + 1.
    """
    stride = _epoch_stride(core)
    myself = core.myself
    position = 1 + sum(member.id < myself.id for member in core.members.values() if not member.in_handshake)
    epoch = max_known_epoch(core) + 1
    return epoch + (position - epoch) % stride


def _epoch_stride(core: ClusterCore) -> int:
    """Return the number of known nodes plus one: the step between the epochs that any one node may take.

    Each node uses its own remainder modulo this number, and elections use remainder 0, so that they do not pick the
    same epoch.
    """
    return 1 + sum(not member.in_handshake for member in core.members.values())


def may_bump(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this primary may take a new config epoch without an election.

    It may not while it could be about to lose slots to a successor or to a migration's target, whose claim the new epoch
    would override.
    """
    is_in_doubt = core.is_failing_over or core.lease.revalidating_since_ms or core.slotmap.grants
    return core.is_confirmed and not is_in_doubt and not lease.may_have_successor(core, now_ms)


def has_silent_replica(core: ClusterCore, now_ms: int) -> bool:
    """Return whether one of this primary's replicas has not answered for a node timeout, but is not marked FAIL.

    Such a replica may have replaced this primary, even if the lease is valid. A Redis node still answers the pings of a
    replaced primary, and its UPDATE names only the new owner of the first slot.
    """
    since_ms = now_ms - core.settings.node_timeout_ms
    return any(not replica.is_failed and replica.acked_ping_ms < since_ms for replica in core.myself.replicas)


def bump_config_epoch_if_needed(core: ClusterCore) -> bool:
    """Take a new config epoch without an election, unless this node has the highest known one. Return whether it did."""
    myself = core.myself
    if myself.config_epoch and myself.config_epoch == max_known_epoch(core):
        return False
    _take_next_own_epoch(core)
    core.outbox.log(Level.NOTICE, f"New configEpoch set to {myself.config_epoch}")
    return True


def resolve_collision(core: ClusterCore, sender: Member, now_ms: int) -> None:
    """Take a new config epoch if this primary and the primary `sender` have the same one and this node has the lower ID."""
    myself = core.myself
    if sender.config_epoch != myself.config_epoch or sender.id <= myself.id or not may_bump(core, now_ms):
        return
    _take_next_own_epoch(core)
    core.outbox.log(
        Level.VERBOSE,
        f"WARNING: configEpoch collision with node {sender.display_name}. configEpoch set to {myself.config_epoch}",
    )


def bump_config_epoch(core: ClusterCore, reason: str) -> None:
    """Take a new config epoch without an election, and log `reason`."""
    _take_next_own_epoch(core)
    core.outbox.log(Level.NOTICE, f"New configEpoch set to {core.myself.config_epoch}: {reason}")


def _take_next_own_epoch(core: ClusterCore) -> None:
    """Give this node a new config epoch above all known epochs, make that the current epoch, and request a save."""
    assert core.is_confirmed, "a primary that may lack data keeps its epoch"
    core.raise_current_epoch(next_own_epoch(core))
    core.raise_config_epoch(core.myself, core.current_epoch)
