"""What a node confirms, and what it still answers, while its AOF lacks data."""

import errno
import os
from unittest.mock import patch

import pytest

from hashslot.node.aof.increment_file import IncrementFile
from hashslot.node.aof.rewrite import AofRewrite
from hashslot.node.persistence.snapshot_file import SnapshotFile
from tests.support.fakes.aof_nodes import must_wait, start
from tests.support.simulated.world import World, follow

FULL = OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def fail_appends():
    return patch.object(IncrementFile, "write", return_value=(0, FULL))


def fail_rewrites():
    return patch.object(SnapshotFile, "write", side_effect=FULL)


def start_pair(**settings):
    """Return a primary without an AOF, and its replica with one."""
    world = World()
    primary, replica = world.node(7000, **settings), start(world.create_directory(), world, 7001)
    follow(replica, 7000)
    world.advance(2000)
    return primary, replica


def test_waitaof_does_not_count_a_replica_whose_repair_has_failed():
    primary, replica = start_pair()
    with fail_rewrites():
        with fail_appends():
            primary.run("SET", "k", 1)
            assert primary.query("WAITAOF", 0, 1, 2500) == [0, 0]
            replica.run("BGREWRITEAOF")
        assert primary.query("WAITAOF", 0, 1, 2500) == [0, 0] and replica.node.aof.consecutive_failures
    assert primary.query("WAITAOF", 0, 1, 0) == [0, 1]


def test_waitaof_does_not_confirm_a_write_whose_fsync_and_repair_have_failed(tmp_path):
    server = start(tmp_path)
    with fail_rewrites():
        with patch.object(IncrementFile, "sync", side_effect=OSError(errno.EIO, "EIO")):
            server.run("SET", "k", 1)
            assert server.query("WAITAOF", 1, 0, 2500) == [0, 0]
        assert server.query("WAITAOF", 1, 0, 8000) == [0, 0] and server.node.aof.consecutive_failures
    assert server.query("WAITAOF", 1, 0, 0) == [1, 0]


@pytest.mark.parametrize("ending", ["retry", "shutdown"])
def test_write_is_stored_after_a_rewrite_has_failed_on_a_full_disk(ending, tmp_path):
    """That rewrite has dropped the writer's queue, so only a new base can have the write."""
    server = start(tmp_path)
    with fail_appends(), fail_rewrites():
        server.run("SET", "k", 1)
        server.run("BGREWRITEAOF")
        server.world.until(lambda: server.node.aof.consecutive_failures)
    if ending == "retry":
        server.world.until(lambda: not server.node.aof.write_error, 10_000)
    else:
        server.run("SHUTDOWN")
    assert start(tmp_path).run("GET", "k") == b"1"


@pytest.mark.parametrize("ending", ["retry", "shutdown"])
def test_replica_stores_the_writes_that_overflowed_the_queue_of_its_full_disk(ending, monkeypatch):
    """A replica cannot refuse writes, so it drops the queue to limit its memory."""
    monkeypatch.setattr("hashslot.node.aof.append_only_file._QUEUED_MAX", 1000)
    primary, replica = start_pair()
    with fail_appends(), fail_rewrites():
        for number in range(50):
            primary.run("RPUSH", "list", f"{number:100}")
            primary.world.advance(100)
        assert replica.node.aof.writer.queued < 2000
        assert primary.query("WAITAOF", 0, 1, 2500) == [0, 0]
    if ending == "retry":
        assert primary.query("WAITAOF", 0, 1, 0) == [0, 1]
    else:
        replica.run("SHUTDOWN")
    assert start(replica.settings["dir"]).run("LRANGE", "list", 0, -1) == primary.run("LRANGE", "list", 0, -1)


def test_waitaof_waits_for_the_first_base_of_an_aof_that_was_turned_on(tmp_path):
    server = start(tmp_path, appendonly="no")
    server.run("SET", "k", 1)
    with fail_rewrites():
        server.run("CONFIG", "SET", "appendonly", "yes")
        assert server.query("WAITAOF", 1, 0, 100) == [0, 0]
    assert server.query("WAITAOF", 1, 0, 0) == [1, 0]


def test_waitaof_does_not_count_what_a_replica_has_fsynced_for_its_previous_primary():
    old, replica = start_pair()
    old.run("SET", "k", "x" * 10_000)
    assert old.query("WAITAOF", 0, 1, 0) == [0, 1]
    new = old.world.node(7002)
    with patch.object(AofRewrite, "start"):
        follow(replica, 7002)
        new.world.settle()
        new.run("SET", "k", 1)
        assert new.query("WAITAOF", 0, 1, 2500) == [0, 0]


@pytest.mark.parametrize(
    "requests",
    [
        [("PFCOUNT", "counted")],
        [("PUBLISH", "x", "y")],
        [("SPUBLISH", "x", "y")],
        [("GET", "expired")],
        [("EVAL", "return redis.call('PUBLISH', 'x', 'y')", 0)],
        [("MULTI",), ("PUBLISH", "x", "y"), ("PFCOUNT", "counted"), ("EXEC",)],
    ],
    ids=lambda requests: requests[0][0],
)
def test_side_effects_wait_for_a_failed_disk_only_after_a_write(requests, tmp_path):
    server = start(tmp_path, enable_debug_command="yes")
    server.run("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    server.run("PFADD", "counted", 1, 2)
    server.run("SET", "expired", 1, "PX", 1)
    server.world.advance(5)
    reader = server.connect()
    with fail_appends():
        server.run("SET", "k", 1)
        offset = server.node.replication.offset
        for client in (reader, server.client):
            for request in requests:
                server.run(*request, client=client)
            assert server.node.replication.offset > offset
        assert not must_wait(server, reader) and must_wait(server, server.client)
