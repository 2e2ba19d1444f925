"""The rules of atomic migration, on whole nodes. `test_rules.py` disables them in turn.

The slot moves from C, which has no replica, to ME, whose replica is D.
"""

import pytest

from hashslot.cluster.resharding.migration import JobAction, Stage
from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import MessageFlag
from hashslot.node.settings.process import ALL_PACKET_TYPES
from tests.support.fakes.machines import ME, C, D
from tests.support.simulated.shards import PORTS, Shards

SLOT = key_slot(b"a")
TIMEOUT_S = 4
NO_PACKET_TYPE = -1
both_modes = pytest.mark.parametrize("sync", ["no", "yes"])


def start_shards(sync, appendonly="yes"):
    world = Shards(
        sync_eligible=sync,
        appendonly=appendonly,
        appendfsync="always",
        save="",
        repl_diskless_sync_delay="0",
        repl_timeout=str(TIMEOUT_S),
        repl_ping_replica_period="1",
    )
    world.advance(5000)
    assert world.pipeline(C, "SET a 1") == [b"OK"]
    return world


def start_move(world, action, strike):
    """Start the migration, and return its job when the source has called `strike` just before its `action`."""
    migrations = world.nodes[C].node.migrations

    def apply_effect(job, effect):
        if effect is action:
            del migrations._apply_effect
            strike()
        type(migrations)._apply_effect(migrations, job, effect)

    migrations._apply_effect = apply_effect
    world.query(C, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", ME)
    world.until(lambda: "_apply_effect" not in vars(migrations), 5000)
    return migrations.jobs[0]


def kill(world, *node_ids):
    for node_id in node_ids:
        world.nodes[node_id].loop.close()


def restart(world, node_id, on_listening=bool):
    world.nodes[node_id] = world.node(PORTS[node_id], on_listening, **world.nodes[node_id].settings)


def drop_bus_packets(member, kind=ALL_PACKET_TYPES):
    member.node.debug.drop_packet_filter = kind


def has_keys(world, node_id):
    return bool(world.nodes[node_id].node.databases[0].slots[SLOT])


def read_when_served(world, node_id):
    world.until(lambda: world.nodes[node_id].node.cluster.served_slots[SLOT], 30_000)
    world.advance(500)
    return world.pipeline(node_id, "GET a")[0]


@both_modes
@pytest.mark.parametrize("restarts_again", [False, True])
def test_promoted_replica_keeps_its_copy_until_the_grant_arrives(sync, restarts_again):
    """Safety rule: The target's shard keeps its imported copy until a greater number arrives, and serves it only under
    the grant's. Otherwise both sides delete the keys, or deleted keys return.
    """
    world = start_shards(sync)
    start_move(world, JobAction.GRANT, lambda: (kill(world, ME), drop_bus_packets(world.nodes[D])))
    world.query(D, "CLUSTER", "FAILOVER", "TAKEOVER")
    world.advance(500)
    if restarts_again:
        restart(world, D, drop_bus_packets)
    world.advance(2 * TIMEOUT_S * 1000)
    assert world.nodes[D].node.cluster.slotmap.imports, "no timeout ends the wait"
    drop_bus_packets(world.nodes[D], NO_PACKET_TYPE)
    assert read_when_served(world, D) == b"1"


@both_modes
def test_replica_that_missed_the_record_takes_the_slots_of_a_target_that_restarted_empty(sync):
    world = start_shards(sync, appendonly="no")
    migrations = world.nodes[ME].node.migrations
    migrations.claims._propagate = migrations._propagate_finish = bool  # The target dies before it has sent these.
    job = start_move(world, JobAction.GRANT, lambda: drop_bus_packets(world.nodes[D]))
    world.until(lambda: job.stage is Stage.SUCCESS and world.nodes[ME].node.cluster.slotmap.owner_of(SLOT) == ME, 2000)
    assert world.nodes[D].node.cluster.slotmap.owner_of(SLOT) == C
    restart(world, ME)
    world.advance(50)
    drop_bus_packets(world.nodes[D], NO_PACKET_TYPE)
    assert read_when_served(world, D) == b"1"


@both_modes
def test_restarted_target_has_the_grant_ruled_out_and_the_source_serves_again(sync):
    world = start_shards(sync)
    job = start_move(world, JobAction.PAUSE, lambda: kill(world, ME))
    restart(world, ME)
    world.until(lambda: world.nodes[C].node.cluster.handovers.table.get_number(SLOT) > job.grant.number, 20_000)
    assert job.stage is Stage.FAILED and read_when_served(world, C) == b"1"
    world.until(lambda: not has_keys(world, ME) and not has_keys(world, D), 5000)


@both_modes
def test_source_remembers_its_grant_after_a_restart(sync):
    world = start_shards(sync)
    others = [member for node_id, member in world.nodes.items() if node_id != C]
    start_move(world, JobAction.GRANT, lambda: list(map(drop_bus_packets, others)))
    world.until(lambda: world.nodes[C].node.cluster.slotmap.owner_of(SLOT) == ME, 1000)
    restart(world, C)
    for member in others:
        drop_bus_packets(member, NO_PACKET_TYPE)
    assert read_when_served(world, ME) == b"1"
    world.until(lambda: not has_keys(world, C), 10_000)


def test_abandoned_copy_is_not_served_when_the_slot_arrives_in_another_way():
    """Safety rule: see `test_promoted_replica_keeps_its_copy_until_the_grant_arrives`."""
    world = start_shards("no")
    job = start_move(world, JobAction.PAUSE, lambda: kill(world, ME, D))
    world.until(lambda: job.stage is Stage.FAILED, 1000)
    assert has_keys(world, ME)
    assert world.pipeline(C, "DEL a", f"CLUSTER SETSLOT {SLOT} NODE {ME}") == [1, b"OK"]
    for node_id in (ME, D):
        restart(world, node_id)
    assert read_when_served(world, ME) is None, "deleted keys have returned"


@pytest.mark.parametrize("old", [C, ME, D], ids=["source", "target", "replica"])
def test_slot_migrates_without_a_number_until_the_upgrade_is_complete(old):
    world = start_shards("no")
    cluster = world.nodes[old].node.cluster
    cluster.capabilities &= ~int(MessageFlag.NUMBERED)
    cluster.myself.lacks_numbers = True
    world.advance(4000)
    world.query(C, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", ME)
    assert read_when_served(world, ME) == b"1"
    assert not any(member.node.cluster.handovers.digest for member in world.nodes.values())
    restart(world, old)
    world.advance(6000)
    world.query(ME, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", C)
    assert read_when_served(world, C) == b"1"
    assert all(member.node.cluster.handovers.table.get_number(SLOT) for member in world.nodes.values())
