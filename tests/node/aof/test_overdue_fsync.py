"""While an `everysec` fsync is overdue, writes wait before they run, and all other requests are served."""

import errno
from collections.abc import Callable
from pathlib import Path
from unittest.mock import patch

import pytest

from hashslot.node.aof.increment_file import IncrementFile
from hashslot.node.native.choice import NATIVE
from tests.support.fakes.aof_nodes import start
from tests.support.simulated.shards import ME, PORTS, B, C, D, Shards, WireClient, connect_wire_client
from tests.support.simulated.world import World, WorldNode

FSYNC_MS = 3000
ROUND_TRIPS_MS = 100
"""Enough for a reply that waits for no fsync. It is less than the node timeout, and than what remains of a slow fsync."""


@pytest.fixture(autouse=True, params=["python", "native"] if NATIVE else ["python"])
def engine(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(World, "is_native", request.param == "native")


def slow_down_fsyncs(server: WorldNode) -> None:
    """Make each fsync of the server's AOF take `FSYNC_MS`."""
    run_in_thread = server.io.run_in_thread

    def run_late(work: Callable[[], None], then: Callable[[], None]) -> None:
        is_fsync = getattr(work, "data", b"") is None
        server.loop.call_later(FSYNC_MS / 1000 if is_fsync else 0, run_in_thread, work, then)

    server.io.run_in_thread = run_late


def call(world: World, client: WireClient, request: str, limit_ms: int = ROUND_TRIPS_MS) -> object:
    """Return the reply to `request`, which must arrive within `limit_ms`."""
    client.send(request)
    world.until(lambda: bool(client.replies), limit_ms)
    return client.replies.pop()


def check_reads_progress(world: World, primary: WorldNode, readers: list[WireClient]) -> None:
    """Increment {b}n for as long as several slow fsyncs take. The `readers` must be served throughout."""
    writer = connect_wire_client(world, primary.port)
    writer.send("INCR {b}n")
    sent, end_ms = 1, world.now_ms + 4 * FSYNC_MS
    while world.now_ms < end_ms:
        if len(writer.replies) == sent:
            writer.send("INCR {b}n")
            sent += 1
        world.advance(50)
        acknowledged = len(writer.replies)
        for reader in readers:
            assert call(world, reader, "PING") == b"PONG"
            assert call(world, reader, "GET {b}old") == b"value"
            count = int(call(world, reader, "GET {b}n") or 0)
            assert acknowledged - 1 <= count <= acknowledged + 1
    assert writer.replies == list(range(1, len(writer.replies) + 1)) and len(writer.replies) > 5


def start_with_overdue_fsync(directory: Path) -> tuple[WorldNode, WireClient]:
    """Return a server on which the request SET k late waits, and the client that has sent it."""
    server = start(directory)
    slow_down_fsyncs(server)
    writer = connect_wire_client(server.world, server.port)
    assert call(server.world, writer, "SET k early") == b"OK"
    server.world.until(lambda: server.node.aof.writer.delayed_fsyncs > 0, 2000)
    writer.send("SET k late")
    server.world.advance(ROUND_TRIPS_MS)
    assert not writer.replies
    return server, writer


def test_standalone_server_serves_reads_during_slow_fsyncs(tmp_path: Path) -> None:
    server = start(tmp_path)
    server.run("SET", "{b}old", "value")
    slow_down_fsyncs(server)
    check_reads_progress(server.world, server, [connect_wire_client(server.world, server.port)])
    assert server.node.aof.writer.delayed_fsyncs > 1


@pytest.mark.parametrize("slow_ids", [(ME,), (D,), (ME, D)], ids=["primary", "replica", "both"])
@pytest.mark.parametrize("is_synchronous", [False, True], ids=["default", "synchronous"])
def test_shard_serves_reads_and_keeps_its_primary_on_slow_disks(slow_ids: tuple[str, ...], is_synchronous: bool) -> None:
    world = Shards(appendonly="yes", sync_eligible="yes" if is_synchronous else "no")
    primary, replica = world.nodes[ME], world.nodes[D]
    world.advance(5000)
    assert primary.node.replication.held_replies.is_synchronous is is_synchronous
    assert world.pipeline(ME, "SET {b}old value", "WAIT 1 0") == [b"OK", 1]
    readers = [connect_wire_client(world, PORTS[node_id]) for node_id in (ME, D)]
    assert call(world, readers[1], "READONLY") == b"OK"
    for node_id in slow_ids:
        slow_down_fsyncs(world.nodes[node_id])
    check_reads_progress(world, primary, readers)
    assert all(world.nodes[node_id].node.aof.writer.delayed_fsyncs for node_id in slow_ids)
    assert replica.node.replication.is_replica and all(world.nodes[node_id].node.cluster.ok for node_id in (ME, B, C))


def test_write_for_another_shard_is_redirected_at_once() -> None:
    world = Shards(appendonly="yes")
    world.advance(5000)
    slow_down_fsyncs(world.nodes[ME])
    client = connect_wire_client(world, PORTS[ME])
    assert call(world, client, "SET {b}k v") == b"OK"
    world.until(lambda: world.nodes[ME].node.pause.is_waiting_for_fsync, 2000)
    assert call(world, client, "SET {a}k v").startswith("-MOVED")


def test_waiting_write_is_invisible_and_runs_after_the_fsync(tmp_path: Path) -> None:
    server, writer = start_with_overdue_fsync(tmp_path)
    reader = connect_wire_client(server.world, server.port)
    assert call(server.world, reader, "GET k") == b"early"
    assert b"paused_reason:aof_fsync_delayed" in call(server.world, reader, "INFO clients")
    assert call(server.world, writer, "PING", 2 * FSYNC_MS) == b"PONG" and writer.replies == [b"OK"]
    assert call(server.world, reader, "GET k") == b"late"


def test_writes_pause_for_one_fsync(tmp_path: Path) -> None:
    server = start(tmp_path)
    slow_down_fsyncs(server)
    writer, end_ms = connect_wire_client(server.world, server.port), server.world.now_ms + 4 * FSYNC_MS
    while server.world.now_ms < end_ms:
        assert call(server.world, writer, "SET k v", FSYNC_MS + ROUND_TRIPS_MS) == b"OK"
        server.world.advance(50)
    assert server.node.aof.writer.delayed_fsyncs > 1


@pytest.mark.parametrize("fails", [False, True])
def test_second_fsync_counts_only_once_the_first_has_succeeded(tmp_path: Path, fails: bool) -> None:
    server, fsyncs = start(tmp_path), []
    server.world.advance(2000)
    writer, run_in_thread = server.node.aof.writer, server.io.run_in_thread
    server.io.run_in_thread = lambda work, then: run_in_thread(work, then) if work.data else fsyncs.append((work, then))
    while len(fsyncs) < 2:
        server.run("INCR", "n")
        server.world.advance(100)
    (first, finish_first), (second, finish_second) = fsyncs
    synced = writer.synced
    second()
    finish_second()
    assert writer.synced == synced and server.node.pause.is_waiting_for_fsync
    with patch.object(IncrementFile, "sync", side_effect=OSError(errno.EIO, "failed") if fails else None):
        first()
    finish_first()
    assert (writer.synced, bool(writer.error)) == ((synced, True) if fails else (writer.appended, False))


def test_input_behind_a_waiting_write_is_not_read(tmp_path: Path) -> None:
    server, writer = start_with_overdue_fsync(tmp_path)
    server.run("CONFIG", "SET", "client-query-buffer-limit", "1mb")
    writer.send(*[f"SET large {'x' * 2000}"] * 1000)
    server.world.until(lambda: len(writer.replies) == 1001, 10 * FSYNC_MS)
    assert set(writer.replies) == {b"OK"}


def test_waiting_write_is_refused_if_the_fsync_fails(tmp_path: Path) -> None:
    server, writer = start_with_overdue_fsync(tmp_path)
    with patch.object(IncrementFile, "sync", side_effect=OSError(errno.EIO, "failed")):
        server.world.until(lambda: bool(writer.replies), FSYNC_MS)
    assert writer.replies[0].startswith("-MISCONF")


def test_waiting_write_runs_at_once_if_the_aof_is_turned_off(tmp_path: Path) -> None:
    server, writer = start_with_overdue_fsync(tmp_path)
    server.run("CONFIG", "SET", "appendonly", "no")
    server.world.until(lambda: writer.replies == [b"OK"], ROUND_TRIPS_MS)
