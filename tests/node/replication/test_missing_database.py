"""A replica whose primary uses a database that it lacks stops there, keeps its data, and recovers by itself."""

import pytest

from tests.support.simulated.world import World, follow

MODES = ["disabled", "on-empty-db", "swapdb", "flush-before-load"]
WRITES = {
    "select": ["SELECT 5", "SET key five"],
    "flushdb": ["SELECT 5", "SET key five", "FLUSHDB", "SET key five"],
    "move": ["MOVE key 5"],
    "copy": ["COPY key other DB 5"],
    "swapdb": ["SWAPDB 0 5"],
    "select in a transaction": ["MULTI", "SET first 1", "SELECT 5", "SET key five", "EXEC"],
    "copy in a transaction": ["MULTI", "SET first 1", "COPY key other DB 5", "EXEC"],
}


def start_pair(world, mode="disabled"):
    primary, replica = world.node(7000), world.node(7001, databases="2", repl_diskless_load=mode)
    follow(replica, 7000)
    world.settle()
    primary.run("SET", "key", "zero")
    world.settle()
    return primary, replica


def run_all(node, requests):
    for request in requests:
        node.run(*request.split())


@pytest.mark.parametrize(
    ("writes", "mode"), [*((name, MODES[0]) for name in WRITES), *(("select", mode) for mode in MODES[1:])]
)
def test_replica_stops_without_acknowledging_and_syncs_once_the_database_is_empty(writes, mode):
    world = World()
    primary, replica = start_pair(world, mode)
    content, offset = replica.content(), primary.info("master_repl_offset")
    acked = []
    primary.node.replication.on_replica_ack = lambda peer: acked.append(peer.acked_offset)
    run_all(primary, [*WRITES[writes], "SELECT 0", "SET later 1"])
    primary.node.replication.request_acks()
    world.advance(3000)
    assert replica.content() == content and max(acked, default=0) <= offset
    assert (replica.info("master_link_status"), replica.info("slave_repl_offset")) == ("down", offset)
    assert primary.node.stats.sync_full == 1, "it has asked for a full sync that it cannot load"
    run_all(primary, ["SELECT 5", "FLUSHDB", "SELECT 1", "SET key one"])
    world.settle(5000)
    assert replica.content() == primary.content() and replica.node.replication.offset_is_meaningful


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("has_data", [False, True])
def test_full_sync_with_a_missing_database_is_not_repeated_until_that_is_empty(mode, has_data):
    world = World()
    primary, replica = world.node(7000), world.node(7001, databases="2", repl_diskless_load=mode)
    run_all(primary, ["SET key zero", "SELECT 5", "SET key five"])
    run_all(replica, ["SET old 1"] * has_data)
    follow(replica, 7000)
    world.advance(3000)
    assert (replica.info("master_link_status"), primary.node.stats.sync_full) == ("down", 1)
    assert replica.run("GET", "key") is None
    primary.run("FLUSHDB")
    world.settle(5000)
    assert replica.content() == primary.content()


@pytest.mark.parametrize("has_data", [False, True])
def test_replica_whose_user_may_not_run_info_risks_a_full_sync_only_if_it_has_no_keys(has_data):
    world = World()
    primary, replica = world.node(7000), world.node(7001, databases="2", masteruser="replica", masterauth="secret")
    run_all(primary, ["ACL SETUSER replica on >secret +psync +replconf +ping", *["SET key zero"] * has_data])
    follow(replica, 7000)
    world.settle()
    content = replica.content()
    run_all(primary, ["SELECT 5", "SET key five"])
    world.advance(3000)
    assert replica.content() == content and (primary.node.stats.sync_full == 1) == has_data
    run_all(primary, ["FLUSHDB", "SELECT 0", "SET later 1", *["ACL SETUSER replica +info"] * has_data])
    world.settle(5000)
    assert replica.content() == primary.content()


@pytest.mark.parametrize("source", ["full sync", "file"])
def test_stream_that_continues_in_a_missing_database_without_select_is_not_applied(source, tmp_path):
    world = World()
    primary, middle = world.node(7000), world.node(7001)
    follow(middle, 7000)
    world.settle()
    run_all(primary, ["SET key zero", "SELECT 5", "SET key five", "DEL key"])
    world.settle()
    if source == "file":
        middle.save(tmp_path / "dump.rdb")
    last = world.node(7002, databases="2", dir=str(tmp_path), replicaof="127.0.0.1 7001")
    world.advance(200)
    primary.run("SET", "key", "five")
    world.advance(2000)
    assert (last.run("GET", "key"), last.info("master_link_status")) == (b"zero", "down")
    run_all(primary, ["DEL key", "SELECT 0", "SET later 1"])
    world.settle(5000)
    assert last.content() == primary.content()
