"""A synchronous shard has one serving primary, even if its nodes have outdated views of each other."""

import pytest

from hashslot.cluster.failover import lease
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.ownership.setslot import SlotAction
from hashslot.gossip.sync_status import SyncStage
from tests.support.fakes.setslot import run_setslot
from tests.system.simulation.fault_nodes import SLOTS, FaultRunNode
from tests.system.simulation.shards import (
    LONG_MS,
    LONG_TIMEOUT_MS,
    TIMEOUT_MS,
    Shard,
    add_primaries,
    move_slots,
    raise_timeouts,
    serves,
)

FIRST_SLOT = [(SLOTS[0], SLOTS[0])]


def add_empty_shard(shard: Shard) -> tuple[FaultRunNode, FaultRunNode]:
    """Add a primary without slots and its in-sync replica."""
    primary, replica = add_primaries(shard, 2)
    replica.apply_effects(replica.cluster.operations.replicate(primary.id, False, replica.now_ms))
    wait_until_in_sync(replica, primary)
    return primary, replica


def wait_until_in_sync(replica: FaultRunNode, primary: FaultRunNode) -> None:
    replica.world.run_until(lambda: replica.cluster.sync.held == primary.cluster.sync.confirmed > 0, LONG_MS)
    replica.world.run(200)


def promote(shard: Shard, replica: FaultRunNode, mode: FailoverMode = FailoverMode.FORCE) -> None:
    shard.fail_over(replica, mode)
    shard.world.run_until(lambda: bool(replica.cluster.sync.confirmed), LONG_MS)


def test_winner_waits_for_a_predecessor_whose_first_claim_it_has_missed(shard: Shard) -> None:
    """Safety rule: A synchronous winner waits even for a predecessor whose last claim has none of its slots. Otherwise
    the predecessor serves stale reads of slots that it has received since.
    """
    world, (primary, replica) = shard.world, add_empty_shard(shard)
    slot, send = SLOTS[0] + 1, primary._send
    primary._send = lambda link, message: primary.cluster.myself.owns_slots or send(link, message)
    move_slots(shard.primary, primary, [(slot, slot)])
    assert primary.cluster.served_slots[slot]
    shard.isolate(primary)
    world.run(200)
    promote(shard, replica)
    world.run_until(lambda: replica.cluster.served_slots[slot], LONG_MS)
    assert lease.has_expired(primary.cluster, primary.now_ms)


def test_winner_waits_for_an_earlier_primary_whose_promotion_it_has_missed() -> None:
    """Safety rule: see `test_winner_waits_for_the_lease_that_its_predecessor_was_waiting_for`."""
    shard = Shard(replicas=2)
    world, earlier, (last,) = shard.world, shard.replica, shard.siblings
    raise_timeouts(shard)
    shard.isolate(last)
    last.kill()
    promote(shard, earlier, FailoverMode.DEFAULT)
    wait_until_in_sync(shard.primary, earlier)
    world.run(2 * LONG_TIMEOUT_MS)
    world.network.heal()
    shard.isolate(earlier)
    promote(shard, shard.primary)
    last.start()
    wait_until_in_sync(last, shard.primary)
    promote(shard, last)
    world.run_until(lambda: serves(last), 2 * LONG_TIMEOUT_MS)
    assert not serves(earlier)


def test_restarted_winner_waits_for_every_earlier_primary() -> None:
    """Safety rule: see `test_winner_waits_for_the_lease_that_its_predecessor_was_waiting_for`."""
    shard = Shard(replicas=2)
    world, first, (second,) = shard.world, shard.replica, shard.siblings
    raise_timeouts(shard)
    shard.isolate(shard.primary)
    promote(shard, first)
    wait_until_in_sync(second, first)
    first.pause()
    promote(shard, second)
    second.durable = True
    second.kill()
    second.start()
    world.run_until(lambda: bool(second.cluster.sync.confirmed), LONG_MS)
    first.resume()
    world.run_until(lambda: serves(second), 2 * LONG_TIMEOUT_MS)
    assert not serves(shard.primary)


def replace_empty_primary_unnoticed(shard: Shard) -> tuple[FaultRunNode, FaultRunNode]:
    """Replace a primary without slots, and restart it where it cannot reach its successor. Return both."""
    former, successor = add_empty_shard(shard)
    former.kill()
    promote(shard, successor)
    shard.world.network.partition([former.name], [successor.name])
    former.start()
    shard.world.run(4 * TIMEOUT_MS)
    return former, successor


def test_replaced_primary_without_slots_does_not_fence_its_successor(shard: Shard) -> None:
    """Safety rule: A primary without slots is fenced too, if another node of its shard may hold a later sync epoch
    (`sync_epochs.py`). Otherwise it fences its successor, and the shard's first slots lose their keys.
    """
    world, (former, successor) = shard.world, replace_empty_primary_unnoticed(shard)
    move_slots(shard.primary, successor, FIRST_SLOT)
    world.run(2 * TIMEOUT_MS)
    world.network.heal()
    world.run(LONG_MS)
    assert shard.has_all_acknowledged(world.owner_of(SLOTS[0]))
    assert shard.write(successor) and former.following[0] == successor.id


@pytest.mark.parametrize("is_successor_lost", [False, True])
def test_replaced_primary_without_slots_serves_again_when_its_successor_has_gone(is_successor_lost: bool) -> None:
    shard = Shard()
    world, (former, successor) = shard.world, replace_empty_primary_unnoticed(shard)
    assert former.cluster.sync.stage is SyncStage.FENCED
    if is_successor_lost:
        successor.kill()
        shard.fail_over(former, FailoverMode.TAKEOVER)
    else:
        successor.apply_effects(successor.cluster.operations.replicate(shard.primary.id, False, successor.now_ms))
    world.network.heal()
    world.run_until(lambda: former.cluster.ok, LONG_MS)


def test_primary_without_slots_that_restarts_empty_serves_a_slot_that_arrives_at_once(shard: Shard) -> None:
    """Liveness rule: The primary of a shard that neither owns nor imports slots has no data to lose, and keeps the epoch
    that it won. Otherwise a slot that arrives just after its restart fences it for good.
    """
    (primary,) = add_primaries(shard, 1)
    shard.world.run_until(lambda: bool(primary.cluster.sync.confirmed), LONG_MS)
    primary.durable = False
    primary.kill()
    primary.start()
    shard.world.run_until(lambda: primary.cluster.sync.is_loaded, LONG_MS)
    move_slots(shard.primary, primary, FIRST_SLOT)
    shard.world.run_until(lambda: serves(primary), LONG_MS)
    assert shard.write(primary) and shard.has_all_acknowledged(primary)


def test_primary_that_restarts_empty_during_its_first_import_is_fenced(shard: Shard) -> None:
    """Liveness rule: see `test_primary_without_slots_that_restarts_empty_serves_a_slot_that_arrives_at_once`."""
    primary, replica = add_empty_shard(shard)
    run_setslot(primary, SLOTS[0], SlotAction.IMPORTING, shard.primary)
    replica.pause()
    primary.durable = False
    primary.kill()
    primary.start()
    shard.world.run(2 * TIMEOUT_MS)
    assert primary.cluster.sync.stage is SyncStage.FENCED


def test_winner_does_not_wait_for_a_failed_sibling_if_it_has_seen_its_predecessor_serve() -> None:
    shard = Shard(replicas=2)
    shard.siblings[0].kill()
    assert shard.write(shard.primary, TIMEOUT_MS)
    shard.fail_over(shard.replica, FailoverMode.FORCE)
    shard.world.run_until(lambda: serves(shard.replica), TIMEOUT_MS // 4)
