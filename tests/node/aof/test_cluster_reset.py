"""CLUSTER RESET empties a replica, and its AOF too."""

from tests.support.fakes.machines import ME, D
from tests.support.simulated.shards import PORTS, Shards


def test_keys_that_a_reset_has_deleted_do_not_return_after_a_restart():
    world = Shards(appendonly="yes", appendfsync="always", repl_diskless_sync_delay="0")
    world.advance(6000)
    world.query(ME, "MSET", "{b}old", 1, "{b}older", 1)
    world.until(lambda: world.query(D, "DBSIZE") == 2, 5000)
    world.pipeline(D, "CLUSTER RESET", "CLUSTER ADDSLOTSRANGE 0 16383")
    world.advance(3000)
    world.pipeline(D, "SET {b}new 1")
    world.nodes[D] = world.node(PORTS[D], **world.nodes[D].settings)
    world.advance(3000)
    assert world.query(D, "KEYS", "*") == [b"{b}new"]
