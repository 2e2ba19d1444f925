"""After a partial resync, a replica has the same migrating and importing marks as its primary."""

import pytest

from tests.support.fakes.machines import ME, B, D
from tests.support.simulated.shards import Shards

OWN, FOREIGN = 5, 16383


def start(**settings):
    world = Shards(**settings)
    world.advance(4000)
    world.query(ME, "SET", "b", 1)
    return world


def list_marks(world, node_id):
    slotmap = world.nodes[node_id].node.cluster.slotmap
    return slotmap.migrating | slotmap.importing


def reconnect(world):
    """Let the replica reach its primary again, and check that it needs no full sync."""
    stats = world.nodes[ME].node.core.stats
    count = stats.sync_partial_ok
    world.network.unreachable.clear()
    world.advance(2000)
    assert stats.sync_partial_ok == count + 1


def test_replica_closes_the_slots_that_were_closed_while_it_was_disconnected():
    world = start()
    for slot, action in ((OWN, "MIGRATING"), (OWN + 1, "MIGRATING"), (FOREIGN, "IMPORTING")):
        world.query(ME, "CLUSTER", "SETSLOT", slot, action, B)
    world.make_unreachable(ME)
    world.advance(100)
    for slot in (OWN, FOREIGN):
        world.query(ME, "CLUSTER", "SETSLOT", slot, "STABLE")
    assert len(list_marks(world, D)) == 3
    reconnect(world)
    assert list_marks(world, D) == list_marks(world, ME) == {OWN + 1: B}


@pytest.mark.parametrize("sync", ["no", "yes"])
def test_resync_does_not_close_a_slot_that_the_primary_is_about_to_open(sync):
    world = start(sync_eligible=sync)
    reply = world.start(ME, "CLUSTER", "SETSLOT", OWN, "MIGRATING", B)
    world.scheduler.run_until(lambda: bool(list_marks(world, D)))
    world.make_unreachable(ME)
    assert not reply.ready
    reconnect(world)
    assert list_marks(world, D) == list_marks(world, ME)


@pytest.mark.parametrize("bitmask", ["", "-1", "zz", "1" + "0" * 4096], ids=["empty", "negative", "text", "too long"])
def test_malformed_list_of_open_slots_is_ignored(bitmask):
    world = Shards()
    primary = world.nodes[ME]
    client = primary.connect()
    primary.run("REPLCONF", "capa", f"open:{bitmask}", client=client)
    assert primary.node.replication.primary_side.get_capabilities(client).open_slots == 0
