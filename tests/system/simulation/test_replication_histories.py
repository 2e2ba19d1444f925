"""Offsets of different replication histories are not compared.

A replica with a high offset from another shard, or from a discarded history, must not beat one that has the shard's
data.
"""

import pytest

from hashslot.cluster.failover.failover_state import DataOrigin
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.simulation.nodes import SimNode
from tests.support.checked_world import CheckedWorld

T = 2000
MANY = 500


def slot_of(node: SimNode) -> int:
    return node.cluster.slotmap.ranges_of(node.id)[0][0]


def start_two_shards(seed: int) -> tuple[CheckedWorld, dict[str, SimNode]]:
    """Start a cluster with primaries A and C and their replicas a and c. C has the higher offset."""
    world = CheckedWorld(seed, timeout_ms=T)
    nodes = world.start_planned_cluster(6, 1)
    world.run_until(world.has_converged, 1000)
    world.run(3000)
    named = dict(zip("ABCabc", nodes, strict=True))
    heads = {node.id: name for name, node in named.items() if name.isupper()}
    named |= {heads[node.following[0]].lower(): node for node in nodes if node.following[0] in heads}
    assert all(named["A"].write(slot_of(named["A"]), value) for value in range(10))
    assert all(named["C"].write(slot_of(named["C"]), value) for value in range(MANY))
    world.run(500)
    return world, named


@pytest.mark.parametrize("kind", ["ours", "Redis 7"])
@pytest.mark.parametrize("seed", range(3))
def test_replica_that_has_just_joined_a_shard_is_not_elected(seed: int, kind: str) -> None:
    """Its full sync is still running when the primary dies. A Redis node keeps advertising its previous offset."""
    world, named = start_two_shards(seed)
    primary, replica, guest = named["A"], named["a"], named["c"]
    guest.full_sync_ms = 60_000
    guest.apply_effects(guest.cluster.operations.replicate(primary.id, True, world.now_ms))
    if kind != "ours":
        guest.cluster.history.origin, guest.cluster.history.shared_end = DataOrigin.LIVE, None
    world.run(T // 2)
    assert primary.write(slot_of(primary), 10)
    world.run(200)
    assert len(guest.writes) == MANY
    primary.kill()
    world.run_until(lambda: any(node.cluster.myself.is_primary for node in (replica, guest)), 4 * T)
    assert replica.cluster.myself.is_primary and replica.writes == list(range(11))


def test_replica_that_follows_its_primary_to_another_shard_is_not_elected_there() -> None:
    world, named = start_two_shards(7)
    primary, replica, mover, taken = named["A"], named["a"], named["C"], named["c"]
    slots = [slot for first, last in mover.cluster.slotmap.ranges_of(mover.id) for slot in range(first, last + 1)]
    for node in named.values():
        node.full_sync_ms = 60_000
    mover.apply_effects(mover.cluster.operations.del_slots(slots, world.now_ms))
    mover.apply_effects(mover.cluster.operations.replicate(primary.id, False, world.now_ms))
    world.run_until(lambda: taken.following[0] == primary.id, 2 * T, "the replica goes along")
    world.run(500)
    assert taken.cluster.advertised_offset == 0 and taken.writes
    assert {member.offset for member in replica.cluster.members.values() if member.id in (mover.id, taken.id)} == {0}
    assert taken.cluster.history.origin is DataOrigin.FOREIGN


def test_unsynced_replica_is_not_elected_even_alone_or_after_a_restart() -> None:
    """Safety rule: A replica needs data of its shard's history to stand. One from another shard advertises offset 0, and
    of diverged histories only the common part counts (`roles.py`). Otherwise another shard's data replaces this one's.
    """
    world, named = start_two_shards(9)
    primary, replica, guest = named["A"], named["a"], named["c"]
    guest.full_sync_ms, guest.durable = 60_000, True
    guest.apply_effects(guest.cluster.operations.replicate(primary.id, True, world.now_ms))
    world.run(T // 2)
    guest.kill()
    guest.file_shard = named["C"].cluster.shard_name  # The file is from its previous shard.
    guest.start()
    world.run(T // 2)
    replica.kill()
    primary.kill()
    world.run(8 * T)
    assert guest.cluster.myself.is_replica and guest.cluster.advertised_offset == 0
    replica.durable = True
    primary.start()
    world.run_until(world.has_converged, 8 * T)


def test_unreplicated_writes_of_a_former_primary_do_not_count_in_elections() -> None:
    """The old primary kept writing while partitioned, and its successor dies before the partition heals.

    The other replica wins.
    """
    world = CheckedWorld(4, timeout_ms=T)
    nodes = world.start_planned_cluster(9, 2)
    world.run_until(world.has_converged, 1000)
    world.run(3000)
    former = next(node for node in nodes if node.cluster.myself.is_primary)
    candidates = [node for node in nodes if node.following[0] == former.id]
    slot = slot_of(former)
    assert former.write(slot, 1)
    world.run(200)
    world.network.partition([former.name], [node.name for node in nodes if node is not former])
    former.writes += range(1000, 1000 + MANY)
    world.run_until(lambda: any(candidate.cluster.myself.is_primary for candidate in candidates), 4 * T)
    successor, other = sorted(candidates, key=lambda candidate: candidate.cluster.myself.is_replica)
    world.run(500)
    assert successor.write(slot, 2)
    world.run(500)
    former.full_sync_ms = 60_000
    world.network.heal()
    world.run_until(lambda: former.following[0] == successor.id, 2 * T)
    successor.kill()
    world.run_until(lambda: any(node.cluster.myself.is_primary for node in (former, other)), 4 * T)
    assert other.cluster.myself.is_primary and other.writes == [1, 2]


def test_replica_does_not_copy_a_former_primary_that_has_joined_another_shard() -> None:
    """Safety rule: A node refuses a replica that expects it in another shard. Both must be hashslot nodes. Otherwise a
    replica that has missed the move takes another shard's data for its own.

    After a partition, its replication link can recover sooner than the cluster bus.
    """
    world, named = start_two_shards(3)
    former, late, successor = named["A"], named["a"], named["b"]
    successor.apply_effects(successor.cluster.operations.replicate(former.id, True, world.now_ms))
    world.run(1000)
    world.network.tcp = True
    world.network.extra_delay_ms.update({(node.name, late.name): 60_000 for node in named.values()})
    successor.apply_effects(successor.cluster.operations.failover(FailoverMode.TAKEOVER, world.now_ms))
    world.run_until(lambda: former.cluster.myself.is_replica, T)
    former.apply_effects(former.cluster.operations.replicate(named["C"].id, True, world.now_ms))
    world.run(1000)
    assert len(former.writes) == MANY and late.following[0] == former.id
    assert late.writes == list(range(10))
