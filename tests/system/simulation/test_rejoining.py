"""A restarted primary serves as soon as answers show that it may, and no sooner."""

import pytest

from hashslot.cluster.events import Persist
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.failover.rejoining import BOOT_DELAY_MS
from hashslot.simulation.nodes import SimNode
from tests.support.checked_world import CheckedWorld
from tests.system.simulation.shards import Shard, own_slot, replicas_of

T = 5000
QUICK_MS = 600
WRITES = range(50)


def start_durable_cluster(seed: int = 1) -> tuple[CheckedWorld, list[SimNode], SimNode, SimNode]:
    """Return a cluster whose nodes keep their data in a restart, with the first shard's primary and replica."""
    world = CheckedWorld(seed, timeout_ms=T)
    nodes = world.start_planned_cluster(6, 1)
    for node in nodes:
        node.durable = True
    world.run_until(world.has_converged, 1000)
    world.run(3000)
    for node in nodes[:3]:
        assert all(node.write(own_slot(node), value) for value in WRITES)
    world.run(1000)
    return world, nodes, nodes[0], replicas_of(nodes, nodes[0])[0]


def restart(world: CheckedWorld, nodes: list[SimNode]) -> None:
    for node in nodes:
        node.kill()
    world.run(200)
    for node in nodes:
        node.start()


def count_serving(nodes: list[SimNode]) -> int:
    return sum(node.running and any(node.cluster.served_slots) for node in nodes)


def ask_for_failover(world: CheckedWorld, replica: SimNode) -> None:
    replica.apply_effects(replica.cluster.operations.failover(FailoverMode.DEFAULT, world.now_ms))


@pytest.mark.parametrize("count", [1, 6], ids=["one primary", "all nodes"])
def test_restarted_primary_serves_once_it_has_revalidated(count: int) -> None:
    """Liveness rule: After two rounds of answers, a restarted primary does not wait for the rest of the delay. Otherwise
    every restart of a primary stops its shard for 2 s.
    """
    world, nodes, primary, _ = start_durable_cluster()
    restart(world, nodes[:count])
    world.run_until(lambda: count_serving(nodes[:3]) == 3, QUICK_MS)
    assert primary.writes == [*WRITES]


def test_restarted_synchronous_primary_acknowledges_writes_once_it_has_revalidated(shard: Shard) -> None:
    shard.primary.durable = True
    restart(shard.world, [shard.primary])
    shard.world.run(QUICK_MS)
    assert shard.write(shard.primary) and shard.has_all_acknowledged(shard.primary)


@pytest.mark.parametrize("obstacle", ["silent", "without leases"])
def test_restarted_primary_keeps_the_delay_if_a_member_cannot_confirm_it(obstacle: str) -> None:
    """Compatibility rule: With a Redis or Valkey node in the cluster, a restarted primary that has replicas waits the
    whole 2 s. Otherwise its answers count as if it honoured a lease.
    """
    world, nodes, primary, _ = start_durable_cluster()
    bystander = replicas_of(nodes, nodes[1])[0]
    if obstacle == "silent":
        bystander.pause()
    else:
        bystander.cluster.capabilities = 0
    restart(world, [primary])
    assert world.run_until(lambda: count_serving([primary]) == 1, BOOT_DELAY_MS + QUICK_MS) >= BOOT_DELAY_MS


def test_restarted_primary_keeps_the_delay_while_its_replica_loads() -> None:
    """Safety rule: A restarted primary ends its delay of 2 s early only if all members know leases, and no replica is
    loading (`rejoining.py`). Otherwise it serves before it knows how much data a replica has.

    Until a replica has loaded its AOF, its offset may be too low.
    """
    world, _, primary, replica = start_durable_cluster()
    replica.load_ms = 1500
    restart(world, [primary, replica])
    assert world.run_until(lambda: count_serving([primary]) == 1, BOOT_DELAY_MS + QUICK_MS) >= replica.load_ms


@pytest.mark.parametrize("seed", range(12))
def test_cluster_that_is_stopped_during_a_failover_serves_soon_after_its_restart(seed: int) -> None:
    """Liveness rule: A restarted replica reports that it no longer stands (NOT_STANDING), which ends the votes for it.
    Otherwise a cluster that was stopped during a failover stays down until those votes expire.

    The seed also chooses the moment: from the request to just after the replica's promotion.
    """
    world, nodes, primary, replica = start_durable_cluster(seed)
    moments = [
        lambda: primary.cluster.manual_failover.paused,
        lambda: bool(replica.cluster.election.epoch),
        lambda: bool(world.votes),
        lambda: replica.cluster.myself.is_primary,
    ]
    ask_for_failover(world, replica)
    while not moments[seed % len(moments)]():
        world.run(1)
    restart(world, nodes)
    world.run_until(lambda: count_serving(nodes) == 3 and world.has_converged(), 1500)
    (owner,) = [node for node in (primary, replica) if count_serving([node])]
    assert owner.writes == [*WRITES]


def test_primary_saves_its_agreement_to_a_failover_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Liveness rule: A repeated request for a manual failover only extends the pause. Otherwise clients wait for up to
    three more fsyncs.

    The request arrives on both links, and clients wait for every save.
    """
    world, _, primary, replica = start_durable_cluster()
    effects: list[object] = []
    apply_effect = primary._apply_effect
    monkeypatch.setattr(primary, "_apply_effect", lambda effect: (effects.append(effect), apply_effect(effect)))
    ask_for_failover(world, replica)
    replica.pause()
    world.run(500)
    assert primary.cluster.manual_failover.paused
    assert [effect for effect in effects if isinstance(effect, Persist)] == [Persist(durable=True)]
