"""A write that fails on one node does not leave an offset standing for different data. On simulated time."""

from unittest.mock import Mock

import pytest

from hashslot.cluster.failover import restarts
from hashslot.node.assembly.node import COMMANDS
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.resp import encode_request
from hashslot.node.replication.state import Replication
from hashslot.node.scripts import busy
from hashslot.node.types import sizes
from tests.support.fakes import aof_nodes
from tests.support.fakes.machines import ME, D
from tests.support.simulated.sync_shards import KEY, TIMEOUT_MS, SyncShards
from tests.support.simulated.world import StartupFailed, World, follow, pair

LIBRARY = "#!lua name=slow\nfor _ = 1, 500000 do end\nredis.register_function('one', function() return 1 end)"


def fail_once(monkeypatch, name, error, member):
    """Make the command `name` raise `error` on `member` the next time, after its handler has run."""
    command = COMMANDS.find(name)
    handler, errors = command.handler, [error]

    def run_and_fail(ctx, args):
        reply = handler(ctx, args)
        if errors and ctx is member.io.node.context:
            raise errors.pop()
        return reply

    monkeypatch.setattr(command, "handler", run_and_fail)


# Replicas -------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("error", [MemoryError(), ZeroDivisionError(), CommandError("ERR no")], ids=repr)
@pytest.mark.parametrize("requests", [["INCR n"], ["MULTI", "SET m 1", "INCR n", "SET o 1", "EXEC"]], ids=len)
def test_replica_syncs_again_after_a_failed_command(monkeypatch, error, requests):
    world = World()
    world.on_error = Mock()
    primary, replica = pair(world)
    follow(replica, 7000)
    world.settle()
    offset = replica.node.replication.offset
    fail_once(monkeypatch, b"incr", error, replica)
    for request in (*requests, "SET later 1"):
        primary.run(*request.split())
    world.until(lambda: replica.node.stats.unexpected_error_replies == 1, 100)
    assert replica.node.replication.offset <= offset + len(encode_request([b"SELECT", b"0"]))
    assert replica.error("GET", "n").startswith("MASTERDOWN")
    world.settle()
    assert replica.content() == primary.content()
    assert replica.run("GET", "n") == b"1"
    assert primary.node.stats.sync_full == 2


def test_writable_replica_only_logs_a_conflict_with_its_own_writes():
    world = World()
    primary, replica = pair(world)
    replica.run("CONFIG", "SET", "replica-read-only", "no")
    follow(replica, 7000)
    world.settle()
    replica.run("RPUSH", "n", "own")
    primary.run("INCR", "n")
    world.settle()
    assert replica.run("LRANGE", "n", 0, -1) == [b"own"]
    assert (replica.node.stats.unexpected_error_replies, primary.node.stats.sync_full) == (1, 1)


def test_replica_that_has_failed_a_command_is_not_elected_until_it_has_synced(monkeypatch):
    """Safety rule: A replica on which a command fails acknowledges nothing more, and is not elected before a full sync
    (`node/replication/divergence.py`). Otherwise a failover loses acknowledged writes.
    """
    shards = SyncShards(monkeypatch)
    replica = shards.nodes[D]
    fail_once(monkeypatch, b"incr", MemoryError(), replica)
    client = shards.send(ME, f"INCR {KEY}")
    shards.until(lambda: replica.node.replication.divergence.is_active, 100)
    shards.nodes[ME].loop.suspend()
    shards.advance(3 * TIMEOUT_MS)
    assert not client.replies and not restarts.can_stand(replica.node.cluster)
    shards.nodes[ME].loop.resume()
    shards.until(lambda: shards.serves(ME) and restarts.can_stand(replica.node.cluster), 3 * TIMEOUT_MS)
    assert replica.content() == shards.nodes[ME].content()


def test_diverged_replica_that_is_promoted_by_force_rewrites_its_aof(monkeypatch, tmp_path, request):
    request.addfinalizer(aof_nodes.close_all_nodes)
    world = World()
    primary, replica = world.node(7000), aof_nodes.start(tmp_path, world, 7001)
    follow(replica, 7000)
    world.until(lambda: replica.node.replication.replica_side.is_connected and replica.node.aof.is_loadable)
    fail_once(monkeypatch, b"incr", MemoryError(), replica)
    primary.run("INCR", "n")
    world.until(lambda: replica.node.replication.divergence.is_active, 100)
    replica.run("REPLICAOF", "NO", "ONE")
    assert replica.run("INCR", "n") == 2
    world.until(lambda: replica.node.aof.is_loadable, 5000)
    assert aof_nodes.start(tmp_path, world, 7001).run("GET", "n") == b"2"


def test_replica_that_acknowledges_more_than_was_sent_gets_a_full_sync():
    """Safety rule: An offset that the primary never sent is refused (`node/replication/primary_side.py`). Otherwise it
    commits writes that the replica lacks.
    """
    world = World()
    primary, replica = pair(world)
    follow(replica, 7000)
    world.settle()
    replica.node.replication.offset += 40
    replica.node.replication.replica_side.send_ack()
    world.until(lambda: not primary.node.replication.replica_count, 100)
    primary.run("SET", "longer than the surplus", "x" * 100)
    world.settle()
    assert replica.content() == primary.content()
    assert primary.node.stats.sync_full == 2


# Primaries ------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("site", ["handler", "stream"])
@pytest.mark.parametrize("keeps_changes", ["yes", "no"])
def test_synchronous_primary_gives_way_without_showing_half_a_write(monkeypatch, site, keeps_changes):
    """Safety rule: A synchronous primary whose memory differs from its log ends (`node/replication/divergence.py`).
    Otherwise clients read data that a crash loses.
    """
    shards = SyncShards(monkeypatch, keep_changes=keeps_changes)
    primary = shards.nodes[ME]
    assert shards.pipeline(ME, "RPUSH {b}list a") == [1]
    with monkeypatch.context() as patch:
        if site == "handler":
            patch.setattr(sizes, "LARGE_ELEMENTS", 0)
            fail_once(patch, b"rpush", MemoryError(), primary)
        else:
            patch.setattr(Replication, "feed", Mock(side_effect=MemoryError))
        replies = shards.pipeline(ME, "RPUSH {b}list b", "LLEN {b}list")
    assert [reply.split()[0] for reply in replies] == ["-UNCOMMITTED", "-MASTERDOWN"]
    assert (primary.io.exit_status, primary.io.restart) == (1, keeps_changes == "yes")
    shards.start_again(ME)
    shards.until(lambda: shards.has_member(ME), TIMEOUT_MS)
    assert shards.pipeline(ME, "LRANGE {b}list 0 -1") == [[b"a"]]


# Replays --------------------------------------------------------------------------------------------------------------


def test_no_time_limit_applies_to_a_library_in_a_stream_an_aof_or_a_snapshot(monkeypatch, tmp_path, request):
    request.addfinalizer(aof_nodes.close_all_nodes)
    world = World()
    primary, replica = aof_nodes.start(tmp_path, world), world.node(7001)
    follow(replica, 7000)
    world.settle()
    primary.run("FUNCTION", "LOAD", LIBRARY)
    monkeypatch.setattr(busy, "LOAD_MAX_NS", -1)
    world.scheduler.work_ns += 10**9
    assert "FUNCTION LOAD timeout" in primary.error("FUNCTION", "LOAD", "REPLACE", LIBRARY)
    world.settle()
    assert replica.node.libraries.by_name and not replica.node.stats.unexpected_error_replies
    primary = aof_nodes.start(tmp_path, world)
    assert primary.run("FCALL", "one", 0) == 1
    aof_nodes.rewrite(primary)
    assert aof_nodes.start(tmp_path, world).run("FCALL", "one", 0) == 1


@pytest.mark.parametrize("failing", [["INCR text"], ["MULTI", "SET a 1", "INCR text", "EXEC"]], ids=len)
def test_failed_command_of_an_aof_stops_the_start_unless_that_is_allowed(tmp_path, request, caplog, failing):
    request.addfinalizer(aof_nodes.close_all_nodes)
    requests = ["SET text abc", *failing, "SET later 1"]
    (tmp_path / "appendonly.aof").write_bytes(b"".join(encode_request(each.encode().split()) for each in requests))
    with pytest.raises(StartupFailed, match=r"'INCR' has failed: ERR value is not an integer.*aof-load-failed-commands"):
        aof_nodes.start(tmp_path)
    server = aof_nodes.start(tmp_path, aof_load_failed_commands="yes")
    assert "'INCR' has failed" in caplog.text
    server.world.until(lambda: server.node.aof.rewrites and server.node.aof.current_rewrite is None, 5000)
    assert aof_nodes.start(tmp_path).run("MGET", "text", "later") == [b"abc", b"1"]


def test_error_of_a_script_that_an_old_server_has_logged_is_no_failure(tmp_path, request):
    request.addfinalizer(aof_nodes.close_all_nodes)
    script = b"redis.call('SET', 'text', 'abc') redis.pcall('INCR', 'text') redis.call('INCR', 'text')"
    (tmp_path / "appendonly.aof").write_bytes(encode_request([b"EVAL", script, b"0"]))
    assert aof_nodes.start(tmp_path).run("GET", "text") == b"abc"
