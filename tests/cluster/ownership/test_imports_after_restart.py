"""The replica of a target without slots, whose primary has restarted empty during an atomic migration."""

from hashslot.cluster.failover.restarts import max_wait_ms
from hashslot.cluster.slotmap import SlotGrant, name_migration
from tests.support.checked_world import CheckedWorld
from tests.support.simulated.worlds import start_new_nodes

NAME, RANGES, WRITES = name_migration("f" * 40, 1), ((7, 7),), [1, 2, 3]
TIMEOUT_MS = 500
WAIT_MS = max_wait_ms(TIMEOUT_MS)


def start_import():
    """Return a world, the owner of slot 7, and a new primary and its replica that have imported `WRITES` from it."""
    world = CheckedWorld(1, timeout_ms=TIMEOUT_MS, checks_owners=False)
    source = world.start_planned_cluster(3, 0)[0]
    target, replica = start_new_nodes(world, 2)
    world.meet([source, target, replica])
    world.run(2000)
    replica.apply_effects(replica.cluster.operations.replicate(target.id, False, world.now_ms))
    target.writes += WRITES
    for node in (target, replica):
        node.apply_effects(node.cluster.operations.record_import(SlotGrant(NAME, source.id, RANGES), world.now_ms))
    world.run(1000)
    assert replica.writes == WRITES
    return world, source, target, replica


def test_replica_keeps_its_copy_for_as_long_as_the_grant_is_undecided():
    world, source, target, replica = start_import()
    world.network.partition({source.name}, {node.name for node in world.nodes} - {source.name})
    source.apply_effects(source.cluster.operations.grant_slots(SlotGrant(NAME, target.id, RANGES), world.now_ms))
    target.kill()
    target.start()
    world.run(WAIT_MS + 2000)
    world.network.heal()
    world.run_until(lambda: replica.cluster.served_slots[7], WAIT_MS)
    assert replica.writes == WRITES


def test_replica_that_has_missed_the_end_of_the_import_has_the_grant_ruled_out_and_syncs():
    world, source, target, replica = start_import()
    target.apply_effects(target.cluster.operations.end_migration(NAME, world.now_ms))
    target.kill()
    target.start()
    world.run_until(lambda: not replica.writes, 2 * WAIT_MS)
    assert source.cluster.served_slots[7] and source.cluster.handovers.table.get_number(7) == 2
