"""The target of an atomic migration fails just after its takeover, and its replica has not seen the claim."""

from __future__ import annotations

import pytest

from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.resharding.migration import JobAction, Stage
from hashslot.gossip.events import MessageReceived
from hashslot.gossip.ids import random_id
from hashslot.gossip.messages import Update
from tests.system.simulation.fault_migrations import SLOTS
from tests.system.simulation.shards import TIMEOUT_MS, Shard

MOVED = ((SLOTS[0] - 10, SLOTS[0] + 10),)


def start_migration_that_the_replica_misses(shard: Shard):
    """Move slots out of `shard`, and return the target and its replica as soon as the source has deleted the keys."""
    world, target = shard.world, shard.voters[0]
    (replica,) = shard.list_replicas()[1]

    def pause_replica_before_takeover(effect) -> bool:
        if effect is JobAction.TAKE_SLOTS:
            world.network.partitioned_pairs.add(frozenset((target.name, replica.name)))
            replica.pause()
        return True

    def step_without_updates(event, step=replica.step) -> None:
        """Lose the UPDATEs with which other nodes might pass the claim on before the election."""
        if not (
            isinstance(event, MessageReceived) and isinstance(event.message, Update) and event.message.node == target.id
        ):
            step(event)

    replica.step = step_without_updates
    target.mover.before_effect = pause_replica_before_takeover
    job = shard.primary.mover.start_export(target.mover, MOVED, random_id(world.random))
    for _ in range(TIMEOUT_MS):
        if job.stage is not Stage.SUCCESS:
            world.run(1)
    assert job.stage is Stage.SUCCESS and not shard.primary.values(SLOTS[0])
    return target, replica


@pytest.mark.parametrize("is_synchronous", [False, True])
def test_promoted_replica_takes_the_slots_of_a_target_that_restarted_empty(is_synchronous: bool) -> None:
    shard = Shard(sync_eligible=is_synchronous)
    world, values = shard.world, shard.primary.values(SLOTS[0])
    target, replica = start_migration_that_the_replica_misses(shard)
    target.kill()
    target.mover.tick = target.mover.refresh_owners = lambda: None  # The election is quicker than its own inquiry.
    target.start()
    world.run(50)
    world.network.heal()
    replica.resume()
    world.run_until(lambda: replica.cluster.served_slots[SLOTS[0]] and world.has_converged(), 5 * TIMEOUT_MS)
    assert values and replica.values(SLOTS[0]) == values


@pytest.mark.parametrize("reaches_replica", [False, True])
@pytest.mark.parametrize("is_synchronous", [False, True])
def test_promoted_replica_keeps_the_keys_while_the_claim_of_a_dead_target_is_in_flight(is_synchronous, reaches_replica):
    shard = Shard(sync_eligible=is_synchronous)
    world, source, target, values = shard.world, shard.primary, shard.voters[0], shard.primary.values(SLOTS[0])
    (replica,) = shard.list_replicas()[1]
    receivers, world.network.tcp = [source, replica] if reaches_replica else [source], True

    def delay_claim(effect) -> bool:
        if effect is JobAction.TAKE_SLOTS:
            for host in world.hosts:
                world.network.extra_delay_ms[target.name, host.name] = 700 if host in receivers else 60_000
                host.apply_effects(host.cluster.operations.ping_primaries(host.now_ms))
            world.clock.call_later(20, lambda: target.kill(silent=True))
        return True

    target.mover.before_effect = delay_claim
    job = source.mover.start_export(target.mover, MOVED, random_id(world.random))
    world.run_until(lambda: not target.running, TIMEOUT_MS)
    shard.fail_over(replica, FailoverMode.FORCE)
    world.run(400)
    assert replica.cluster.myself.is_primary and job.stage is Stage.FAILOVER_GRANTED
    world.run(4 * TIMEOUT_MS)
    owner, other = (source, replica) if is_synchronous else (replica, source)  # A replaced synchronous primary wins nothing.
    assert values and owner.values(SLOTS[0]) == values and owner.cluster.served_slots[SLOTS[0]]
    assert not other.values(SLOTS[0]) and not replica.mover.has_active_job


@pytest.mark.parametrize("is_synchronous", [False, True])
def test_promoted_replica_keeps_the_imported_keys_through_a_restart(is_synchronous: bool) -> None:
    shard = Shard(sync_eligible=is_synchronous)
    world, values = shard.world, shard.primary.values(SLOTS[0])
    target, replica = start_migration_that_the_replica_misses(shard)
    target.kill()
    target.mover.tick = target.mover.refresh_owners = lambda: None
    target.start()
    world.run(50)
    world.network.heal()
    replica.mover.tick = replica.mover.refresh_owners = lambda: None  # It is killed before it has asked the source.
    replica.resume()
    world.run_until(lambda: replica.cluster.myself.is_primary, 5 * TIMEOUT_MS)
    replica.durable = True
    replica.kill()
    del replica.mover.tick, replica.mover.refresh_owners
    replica.start()
    assert values and replica.values(SLOTS[0]) == values
    world.run_until(lambda: replica.cluster.served_slots[SLOTS[0]] and world.has_converged(), 10 * TIMEOUT_MS)
    assert replica.values(SLOTS[0]) == values
