"""`redis.set_repl` chooses separately whether a script's writes go to the AOF and to the replicas."""

from pathlib import Path

import pytest

from hashslot.node.state.client import SlowPathFlags
from tests.support.fakes.aof_nodes import close_all_nodes, dataset, start, write
from tests.support.simulated.world import World, WorldNode, follow

MIXED = """
redis.call('set', 'all', 1)
redis.set_repl(redis.REPL_AOF) redis.call('set', 'aof', 1)
redis.set_repl(redis.REPL_REPLICA) redis.call('select', 2) redis.call('set', 'replica', 1)
redis.set_repl(redis.REPL_NONE) redis.call('set', 'none', 1)
"""
AOF_ONLY = "redis.set_repl(redis.REPL_AOF) redis.call('incr', 'aof')"
REPLICA_ONLY = "redis.set_repl(redis.REPL_REPLICA) redis.call('incr', 'replica')"


def start_pair(directory: Path, **settings: str) -> tuple[WorldNode, WorldNode]:
    primary = start(directory, **settings)
    replica = primary.world.node(7001)
    follow(replica, 7000)
    primary.world.settle()
    return primary, replica


def test_each_target_gets_only_its_own_writes(tmp_path: Path) -> None:
    primary, replica = start_pair(tmp_path)
    for request in ("MULTI",), ("EVAL", MIXED, 0), ("SET", "after", 1), ("EXEC",), ("SET", "later", 1):
        primary.run(*request)
    primary.world.settle()
    everywhere = {(0, b"all"), (0, b"after"), (0, b"later")}
    assert set(dataset(replica)) == everywhere | {(2, b"replica")}
    assert set(dataset(start(tmp_path))) == everywhere | {(0, b"aof")}


def test_commands_after_the_script_are_loaded_into_the_database_of_the_stream(tmp_path: Path) -> None:
    server = start(tmp_path)
    server.run("EVAL", MIXED, 0)
    server.run("SELECT", 2)
    server.run("SET", "later", 1)
    assert (2, b"later") in dataset(start(tmp_path))


@pytest.mark.parametrize("script", [MIXED, AOF_ONLY, REPLICA_ONLY], ids=["mixed", "aof", "replica"])
def test_restart_finds_the_offset_of_the_last_complete_transaction(script: str, tmp_path: Path) -> None:
    """With any other offset, a partial resync would skip commands or start in the middle of one."""
    server = start(tmp_path)
    directory = server.node.aof.directory
    path = directory.file_path(directory.manifest.increments[-1])
    server.run("SET", "before", 1)
    steps = [(path.stat().st_size, server.node.replication.offset)]
    for requests in [("EVAL", script, 0)], [("MULTI",), ("SELECT", 2), ("INCR", "a"), ("INCR", "b"), ("EXEC",)]:
        server.node.replication.feed(2, [b"PING"])  # The stream's SELECT is a step of its own.
        server.node.replication.flush()
        steps.append((path.stat().st_size, server.node.replication.offset))
        for request in requests:
            server.run(*request)
        steps.append((path.stat().st_size, server.node.replication.offset))
    whole, world = path.read_bytes(), World()
    for (first, offset_before), (last, offset_after) in zip(steps[1::2], steps[2::2], strict=True):
        for size in (*range(first, last, 13), last - 1, last):
            path.write_bytes(whole[:size])
            assert start(tmp_path, world).node.replication.offset == (offset_after if size == last else offset_before)
            close_all_nodes()


def test_reply_to_a_write_for_the_aof_alone_waits_for_the_fsync(tmp_path: Path) -> None:
    server = start(tmp_path, appendfsync="always")
    server.run("SET", "k", 1)
    server.world.advance(5)
    assert not write(server, "EVAL", AOF_ONLY, 0)


@pytest.mark.parametrize("script", [AOF_ONLY, REPLICA_ONLY], ids=["aof", "replica"])
def test_waitaof_completes_after_a_write_for_one_target(script: str, tmp_path: Path) -> None:
    server = start(tmp_path, appendfsync="no")
    server.run("EVAL", script, 0)
    reply = server.run_deferred("WAITAOF", 1, 0, 1000)
    server.world.until(lambda: reply.ready, 100)
    assert reply.value == [1, 0]


def test_expiry_reaches_the_targets_that_a_script_has_turned_off(tmp_path: Path) -> None:
    primary, replica = start_pair(tmp_path)
    primary.run("SET", "k", 5, "PX", 10)
    primary.world.advance(20)
    primary.run("EVAL", "redis.set_repl(redis.REPL_NONE) redis.call('get', 'k')", 0)
    primary.run("INCR", "k")
    primary.world.settle()
    assert replica.run("GET", "k") == start(tmp_path, primary.world, 7002).run("GET", "k") == b"1"


def test_rewrite_does_not_take_its_snapshot_in_the_middle_of_a_busy_script(tmp_path: Path) -> None:
    server = start(tmp_path)
    server.run("BGREWRITEAOF")
    with server.node.propagator.group_writes():
        server.run("INCR", "k")
        server.node.flags.set(SlowPathFlags.BUSY, True)
        server.world.advance(10)
        server.node.flags.set(SlowPathFlags.BUSY, False)
    server.world.until(lambda: server.node.aof.current_rewrite is None)
    server.node.replication.flush()
    server.world.advance(5)
    assert start(tmp_path).run("GET", "k") == b"1"
