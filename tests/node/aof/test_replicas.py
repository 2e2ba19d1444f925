"""A replica's AOF records the primary's stream, and lets the replica resume after a restart."""

import os
import shutil
from collections.abc import Callable
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from unittest.mock import patch

import pytest

from hashslot.node.persistence.snapshot_file import SnapshotFile
from hashslot.node.protocol.resp import encode_request
from tests.support.fakes.aof_nodes import close_all_nodes, dataset, rewrite, start, tick
from tests.support.simulated.world import World, WorldNode, follow


def start_pair(directory: Path, world: World) -> tuple[WorldNode, WorldNode]:
    """Return a primary with data and its replica, which had other data before. Each has its own AOF."""
    for name in ("primary", "replica"):
        (directory / name).mkdir(exist_ok=True)
    primary, replica = start(directory / "primary", world, 7000), start(directory / "replica", world, 7001)
    for number in range(200):
        primary.run("SET", f"k{number}", number)
    replica.run("SET", "other", "data")
    follow(replica, 7000)
    world.settle()
    return primary, replica


def test_full_sync_starts_a_new_base(tmp_path: Path) -> None:
    world = World()
    primary, replica = start_pair(tmp_path, world)
    primary.run("SELECT", 3)
    primary.run("SET", "while it is written", 1)
    world.until(lambda: replica.node.aof.current_rewrite is None)
    primary.run("SET", "behind", 1)
    world.settle()
    world.advance(3)
    assert dataset(start(tmp_path / "replica")) == dataset(replica) == dataset(primary)


def test_old_aof_is_kept_until_the_new_base_is_written(tmp_path: Path) -> None:
    """A replica that is killed before the new base is complete starts with its old data and its old history."""
    world = World()
    (tmp_path / "replica").mkdir()
    replica = start(tmp_path / "replica", world, 7001)
    replica.run("SET", "other", "data")
    follow(replica, 7000)
    replica.node.replication.discard_data()
    assert replica.run("BGREWRITEAOF") == "Background append only file rewriting scheduled"
    for _ in range(100):
        tick(replica)
    assert len(dataset(start(tmp_path / "replica"))) == 1
    replica.node.aof.flush_on_shutdown()
    assert len(dataset(start(tmp_path / "replica"))) == 1, "it was shut down"
    replica.run("REPLICAOF", "NO", "ONE")
    replica.run("SET", "new", 1)
    for _ in range(3):
        tick(replica)
    replica.run("SET", "behind", 1)
    assert len(dataset(start(tmp_path / "replica"))) == 2, "as a primary, it persists its own writes"


def test_restarted_replica_needs_no_full_sync(tmp_path: Path) -> None:
    world = World()
    primary, replica = start_pair(tmp_path, world)
    world.until(lambda: replica.node.aof.current_rewrite is None)
    primary.run("SET", "a", 1)
    world.settle()
    replica.node.replication.stop_following()
    (tmp_path / "again").mkdir()
    (tmp_path / "replica" / "appendonlydir").rename(tmp_path / "again" / "appendonlydir")
    restarted = start(tmp_path / "again", world, 7001)
    assert restarted.node.replication.offset <= primary.node.replication.offset
    assert restarted.node.replication.second_id == primary.node.replication.id, "it remembers its replication history"


def test_restarted_primary_keeps_its_replication_position(tmp_path: Path) -> None:
    """The killed primary has everything that it propagated, so its replica can resync partially."""
    world = World()
    primary, replica = start_pair(tmp_path, world)
    offset = primary.node.replication.offset
    restarted = start(tmp_path / "primary", World(), 7000)
    assert restarted.node.replication.offset == offset == replica.node.replication.offset
    assert restarted.node.replication.second_id == replica.node.replication.id


@pytest.mark.parametrize("kept_bytes", [0, 9, 23, 30], ids=["nothing", "within SELECT", "SELECT", "within the annotation"])
@pytest.mark.parametrize("event", ["rewrite", "failed rewrite", "restart"])
def test_replica_resumes_exactly_if_a_power_loss_tears_the_preamble(tmp_path: Path, event: str, kept_bytes: int) -> None:
    world = World()
    primary, replica = start_pair(tmp_path, world)
    world.until(lambda: replica.node.aof.current_rewrite is None)
    primary.run("SELECT", 3)
    primary.run("SET", "before", 1)
    world.settle()
    directory, offset = replica.node.aof.directory, replica.node.replication.offset
    sizes = {path: path.stat().st_size for path in directory.path.iterdir()}
    restart = partial(start, tmp_path / "replica", replicaof="127.0.0.1 7000")
    if event == "restart":
        restart(World(), 7001)
    else:
        with patch.object(SnapshotFile, "commit", side_effect=OSError("full")) if event != "rewrite" else nullcontext():
            rewrite(replica)
    close_all_nodes()
    path = directory.file_path(directory.manifest.increments[-1])
    os.truncate(path, sizes.get(path, 0) + kept_bytes)
    for _ in range(2):
        assert restart(World(), 7001).node.replication.position() == (3, primary.node.replication.id, offset)


def test_writes_that_a_restarted_replica_receives_are_loaded_into_their_own_database(tmp_path: Path) -> None:
    world = World()
    primary, replica = start_pair(tmp_path, world)
    world.until(lambda: replica.node.aof.current_rewrite is None)
    primary.run("SELECT", 3)
    primary.run("SET", "before", 1)
    world.settle()
    copy = shutil.copytree(tmp_path / "replica", tmp_path / "copy")
    restarted = start(copy, world, 7002, replicaof="127.0.0.1 7000")
    primary.run("SET", "after", 1)
    world.until(lambda: dataset(restarted) == dataset(primary))
    world.settle()
    assert dataset(start(copy)).keys() == dataset(primary).keys()


def test_position_of_the_base_is_void_once_another_server_has_appended_to_it(tmp_path: Path) -> None:
    server = start(tmp_path)
    server.run("SET", "a", 1)
    rewrite(server)
    directory = server.node.aof.directory
    foreign = encode_request([b"SELECT", b"0"]) + encode_request([b"SET", b"b", b"1"])
    directory.file_path(directory.manifest.increments[-1]).write_bytes(foreign)
    restarted = start(tmp_path)
    assert len(dataset(restarted)) == 2 and not restarted.node.replication.offset_is_meaningful


def test_replicas_report_their_fsynced_offset_for_waitaof(tmp_path: Path) -> None:
    world = World()
    primary, replica = start_pair(tmp_path, world)
    world.until(lambda: replica.node.aof.current_rewrite is None)
    primary.run("SET", "a", 1)
    reply = primary.run_deferred("WAITAOF", 1, 1, 0)
    for _ in range(40):
        tick(primary)
        tick(replica)
    assert reply.ready and reply.value == [1, 1]
    replica.run("CONFIG", "SET", "appendonly", "no")
    primary.run("SET", "a", 2)
    late = primary.run_deferred("WAITAOF", 0, 1, 500)
    for _ in range(10):
        tick(primary)
    assert late.value == [1, 0]


def test_slow_disk_makes_a_replica_stop_reading_the_stream(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A replica cannot refuse writes, so it reads only what it can queue, and the rest waits at the primary."""
    monkeypatch.setattr("hashslot.node.aof.append_only_file._QUEUED_MAX", 10_000)
    world = World()
    primary, replica = start_pair(tmp_path, world)
    world.until(lambda: replica.node.aof.current_rewrite is None)
    busy: list[tuple[Callable[[], None], Callable[[], None]]] = []
    with monkeypatch.context() as slow:
        slow.setattr(replica.io, "run_in_thread", lambda work, then: busy.append((work, then)))
        for number in range(400):
            primary.run("SET", f"k{number}", "x" * 1000)
            if number % 10 == 0:
                tick(replica)
        for _ in range(20):
            tick(replica)
        assert busy and 10_000 < replica.node.aof.writer.queued < 100_000
    for work, then in busy:
        work()
        then()
    world.settle()
    assert dataset(replica) == dataset(primary)


def test_promoted_replica_appends_its_own_writes(tmp_path: Path) -> None:
    world = World()
    _, replica = start_pair(tmp_path, world)
    world.until(lambda: replica.node.aof.current_rewrite is None)
    replica.run("REPLICAOF", "NO", "ONE")
    replica.run("SET", "mine", 1)
    restarted = start(tmp_path / "replica")
    assert restarted.run("GET", "mine") == b"1" and dataset(restarted) == dataset(replica)


@pytest.mark.parametrize("in_transaction", [False, True])
@pytest.mark.parametrize("ending", ["crash", "shutdown"])
def test_script_from_an_old_primary_does_not_run_again_at_a_restart(
    tmp_path: Path, ending: str, in_transaction: bool
) -> None:
    world = World()
    primary, replica = start_pair(tmp_path, world)
    world.until(lambda: replica.node.aof.current_rewrite is None)
    call = [b"EVAL", b"redis.call('SET', KEYS[1], table.concat(redis.call('TIME')))", b"1", b"first"]
    primary.node.replication.feed_atomic([(0, call)] * (2 if in_transaction else 1))
    primary.run("SET", "behind", 1)
    world.settle()
    replica.run("REPLICAOF", "NO", "ONE")
    if ending == "crash":
        world.advance(7000)
    else:
        replica.node.aof.flush_on_shutdown()
    later = World()
    later.advance(60_000)
    assert start(tmp_path / "replica", later).run("GET", "first") == replica.run("GET", "first") is not None
    rewrites = replica.node.aof.rewrites
    world.advance(20_000)
    assert ending == "shutdown" or replica.node.aof.rewrites == rewrites
