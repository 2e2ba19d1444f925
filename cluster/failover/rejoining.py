"""Decide when a restarted primary has waited long enough to learn whether it was replaced.

A Redis primary always waits two seconds. Here that is only the longest wait, for when a member is silent or knows no leases.
Otherwise the primary revalidates its slots as after a suspension (`lease.py`), which takes two rounds of pings:

1. Every member has answered. A successor would have claimed the slots in its answer, and a voter that has voted for one
   would not have answered.
2. A majority and all replicas have answered again. No replica is loading its files, and none has changed its offset between
   the two answers, so the offsets that `restarts.py` compares are final.

Every other wait still applies afterwards: the primary needs a lease, and yields to a replica that has more data.
"""

from hashslot.cluster.core import ClusterCore
from hashslot.cluster.failover import lease, restarts
from hashslot.gossip.members import HANDSHAKE, MYSELF, NOADDR, Member

BOOT_DELAY_MS = 2000


def is_in_boot_delay(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this restarted primary must still wait before serving. Clears `core.rejoining` once it need not.

    A primary that has never known another node does not wait. One without replicas needs only the first round, since no
    node is left that could replace it.
    """
    if not core.rejoining:
        return False
    if now_ms - core.started_ms < BOOT_DELAY_MS:
        others = [other for other in core.gossip.members if not other.flags & (MYSELF | HANDSHAKE | NOADDR)]
        if not all(member.has_answered for member in others):
            return True
        if core.myself.replicas and not (_can_revalidate(core, others) and _advance_second_round(core, now_ms)):
            return True
    core.rejoining = False
    return False


def _can_revalidate(core: ClusterCore, others: list[Member]) -> bool:
    """Return whether answers can replace the delay: leases protect this primary, and its shard has loaded its files."""
    all_know_leases = all(member.is_hashslot for member in others)
    is_shard_loading = core.loading or any(restarts.is_loading(replica) for replica in core.myself.replicas)
    return lease.is_needed(core) and all_know_leases and not is_shard_loading


def _advance_second_round(core: ClusterCore, now_ms: int) -> bool:
    """Return whether the second round has been answered. Start it if necessary, and again if an offset has changed."""
    recovery = core.recovery
    replicas = core.myself.replicas
    offsets = {replica.id: replica.offset for replica in replicas}
    if offsets != recovery.replica_offsets:
        recovery.replica_offsets = offsets
        recovery.round_started_ms = now_ms
        lease.ping_voters_and_replicas(core, now_ms)
        return False
    have_replicas_answered = all(replica.acked_ping_ms >= recovery.round_started_ms for replica in replicas)
    return have_replicas_answered and lease.majority_acked_ms(core) >= recovery.round_started_ms


def on_verified_ping(core: ClusterCore, now_ms: int) -> None:
    """Have the boot delay checked now instead of at the next tick, because this ping may complete the second round."""
    if core.rejoining and core.recovery.round_started_ms and now_ms - core.started_ms < BOOT_DELAY_MS:
        core.outbox.needs_state_update = True
