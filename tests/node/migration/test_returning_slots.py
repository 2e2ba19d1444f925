"""Slots that have just moved keep their keys when a node that took part fails."""

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.gossip.ids import BUS_PORT_OFFSET
from hashslot.node.protocol.errors import CommandError
from tests.support.fakes.machines import ME, B, C, D
from tests.support.simulated.shards import PORTS, Shards

SLOT = key_slot(b"a")


def move_key_by_key(world, slot, source, target, *keys):
    world.query(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", source)
    world.query(source, "CLUSTER", "SETSLOT", slot, "MIGRATING", target)
    for key in keys:
        world.query(source, "MIGRATE", "127.0.0.1", PORTS[target], key, 0, 1000)
    for node_id in dict.fromkeys((target, source, ME, B, C)):
        world.query(node_id, "CLUSTER", "SETSLOT", slot, "NODE", target)


@pytest.mark.parametrize("sync", ["no", "yes"])
@pytest.mark.parametrize("delay_ms", [0, 20, 200])
def test_slot_that_returned_atomically_stays_when_the_middle_node_is_killed(sync, delay_ms) -> None:
    world = Shards(sync_eligible=sync)
    world.advance(4000)
    world.query(C, "SET", "a", 1)
    move_key_by_key(world, SLOT, C, ME, "a")
    world.advance(500)
    world.query(ME, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", SLOT, SLOT, "NODE", C)
    world.until(lambda: b"success" in repr(world.query(C, "CLUSTER", "GETSLOTMIGRATIONS")).encode(), 5000)
    world.query(C, "SET", "a", 2)
    world.advance(delay_ms)
    world.nodes[ME].loop.close()
    world.advance(8000)
    assert world.nodes[D].node.cluster.myself.is_primary
    assert world.query(C, "GET", "a") == b"2"


@pytest.mark.parametrize(("seed", "latency_ms"), [(1, 80), (2, 45), (2, 80), (3, 45)])
def test_primary_that_restarts_empty_after_an_import_does_not_outbid_its_successor(seed, latency_ms) -> None:
    world = Shards(seed)
    world.advance(3000)
    world.query(ME, "SET", "b", 1)
    move_key_by_key(world, SLOT, C, ME)
    world.advance(100)
    move_key_by_key(world, 6000, B, C)
    world.advance(300)
    world.network.latency_ms = latency_ms
    world.network.unreachable.add(PORTS[C] + BUS_PORT_OFFSET)
    world.later(50, world.network.unreachable.clear)
    world.nodes[ME] = world.node(PORTS[ME], **world.nodes[ME].settings)
    world.advance(10_000)
    assert [world.query(node_id, "KEYS", "*") for node_id in (ME, D)] == [[b"b"]] * 2


def test_ask_names_the_successor_of_a_target_that_announces_its_demotion_first() -> None:
    world = Shards()
    world.advance(3000)
    world.query(C, "SET", "a", 1)
    world.query(ME, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", C)
    world.query(C, "CLUSTER", "SETSLOT", SLOT, "MIGRATING", ME)
    world.query(C, "MIGRATE", "127.0.0.1", PORTS[ME], "a", 0, 1000)
    world.nodes[C].loop.close()
    world.query(D, "CLUSTER", "FAILOVER")
    world.advance(500)
    world.nodes[D].loop.suspend()
    world.nodes[C] = world.node(PORTS[C], **world.nodes[C].settings)
    world.advance(500)
    world.nodes[D].loop.resume()
    world.advance(3000)
    with pytest.raises(CommandError, match=f"ASK {SLOT} 127.0.0.1:{PORTS[D]}"):
        world.query(C, "GET", "a")
