"""When a node saves and what it says of it: save points, failures, LASTSAVE. In process, on a clock that the test turns."""

from __future__ import annotations

from pathlib import Path

import pytest

from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.resp import Verbatim
from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.persistence.records import AuxField, KeyRecord
from tests.replication.world import World, WorldNode, follow


def saving_node(world: World, folder: Path, *points: str, port: int = 7000) -> WorldNode:
    member = world.node(port)
    member.node.config.load("dir", [str(folder)])
    member.node.config.load("save", list(points) or [""])
    return member


def records(path: Path) -> tuple[dict[bytes, bytes], dict[bytes, object]]:
    """Facts and keys of a file."""
    reader = RdbReader()
    found = reader.feed(path.read_bytes())
    reader.close()
    facts = {one.name: one.value for one in found if isinstance(one, AuxField)}
    return facts, {one.key: one.value for one in found if isinstance(one, KeyRecord)}


def wait_for_save(world: World, member: WorldNode) -> None:
    """The disk is real: wait for its thread as well as for the world's clock."""
    for _ in range(20_000):
        if not member.node.rdb_saver.in_progress:
            return
        save = member.node.rdb_saver._save
        if save is not None and save.snapshot is not None and save.snapshot.finished and save.file is not None:
            thread = save.file._thread
            assert thread is not None
            thread.join()
        world.step()
    raise AssertionError("the save does not end")


def info(member: WorldNode) -> dict[str, str]:
    told = member.run("INFO", "persistence")
    assert isinstance(told, Verbatim)
    text = told.text.decode()
    return dict(line.split(":", 1) for line in text.splitlines() if ":" in line)


def test_a_background_save_is_of_the_moment_it_began(tmp_path: Path) -> None:
    world = World()
    member = saving_node(world, tmp_path)
    for number in range(3000):
        member.run("SET", f"k{number}", number)
    assert member.run("BGSAVE") == "Background saving started"
    assert member.error("BGSAVE") == member.error("SAVE") == "ERR Background save already in progress"
    world.step()
    assert info(member)["rdb_bgsave_in_progress"] == "1"
    for number in range(3000):
        member.run("SET", f"k{number}", "later")
    member.run("SET", "new", 1)
    wait_for_save(world, member)
    facts, keys = records(tmp_path / "dump.rdb")
    assert keys == {b"k%d" % number: number for number in range(3000)}
    assert b"repl-id" not in facts, "no replica has ever followed: there is no history to speak of"
    told = info(member)
    assert told["rdb_bgsave_in_progress"] == "0" and told["rdb_last_bgsave_status"] == "ok"
    assert told["rdb_changes_since_last_save"] == "3001" and told["rdb_saves"] == "1"
    assert [path.name for path in tmp_path.iterdir()] == ["dump.rdb"]


def test_save_points(tmp_path: Path) -> None:
    world = World()
    member = saving_node(world, tmp_path, "10", "5")
    saving = member.node.rdb_saver
    for number in range(4):
        member.run("SET", "k", number)
    world.advance(60_000)
    saving.tick(world.now_ms)
    assert not saving.in_progress, "four changes are not five"
    member.run("SET", "k", 4)
    saving.tick(world.now_ms)
    assert saving.in_progress
    began_s = world.now_ms // 1000
    wait_for_save(world, member)
    assert member.run("LASTSAVE") >= began_s
    assert info(member)["rdb_changes_since_last_save"] == "0"
    for number in range(9):
        member.run("SET", "k", number)
    world.advance(10_000)
    saving.tick(world.now_ms)
    assert not saving.in_progress, "ten seconds are not over ten"
    world.advance(1)
    saving.tick(world.now_ms)
    assert saving.in_progress
    saving.abort_background_save()
    assert [path.name for path in tmp_path.iterdir()] == ["dump.rdb"]


def test_writes_stop_when_a_save_fails_and_go_on_when_one_succeeds(tmp_path: Path) -> None:
    world = World()
    member = saving_node(world, tmp_path, "10", "1")
    (tmp_path / "dump.rdb").mkdir()
    member.run("SET", "k", 1)
    member.run("BGSAVE")
    wait_for_save(world, member)
    assert info(member)["rdb_last_bgsave_status"] == "err"
    assert member.error("SET", "k", 2).startswith("MISCONF Redis is configured to save RDB snapshots, but")
    assert member.error("PING").startswith("MISCONF")
    assert member.run("GET", "k") == b"1"
    world.advance(20_000)
    member.node.rdb_saver.tick(world.now_ms)
    assert member.node.rdb_saver.in_progress, "the save points try again"
    wait_for_save(world, member)
    assert info(member)["rdb_saves_consecutive_failures"] == "2"
    world.advance(4000)
    member.node.rdb_saver.tick(world.now_ms)
    assert not member.node.rdb_saver.in_progress, "but not more often than every five seconds"
    member.run("CONFIG", "SET", "stop-writes-on-bgsave-error", "no")
    assert member.run("SET", "k", 3) == "OK"
    member.run("CONFIG", "SET", "stop-writes-on-bgsave-error", "yes")
    assert member.error("SAVE") == "ERR"
    (tmp_path / "dump.rdb").rmdir()
    assert member.run("SAVE") == "OK"
    assert member.run("SET", "k", 4) == "OK"
    assert [path.name for path in tmp_path.iterdir()] == ["dump.rdb"]


def test_a_save_can_be_cancelled(tmp_path: Path) -> None:
    world = World()
    member = saving_node(world, tmp_path)
    missing = "ERR Background saving is currently not in progress or scheduled"
    assert member.error("BGSAVE", "CANCEL") == missing
    for number in range(9000):
        member.run("SET", f"k{number}", number)
    member.run("BGSAVE", "SCHEDULE")
    world.step()
    save = member.node.rdb_saver._save
    assert save is not None and save.file is not None
    assert member.run("BGSAVE", "CANCEL") == "Background saving cancelled"
    assert member.error("BGSAVE", "CANCEL") == missing
    assert save.file._thread is not None
    save.file._thread.join()
    assert not list(tmp_path.iterdir()) and info(member)["rdb_last_bgsave_status"] == "ok"
    assert member.run("SET", "k", 1) == "OK"


def test_save_right_after_flushall(tmp_path: Path) -> None:
    """The save that FLUSHALL begins gives way, and nothing of it comes later."""
    world = World()
    member = saving_node(world, tmp_path, "3600", "1")
    for number in range(3):
        member.run("SET", "k", number)
        member.run("FLUSHALL")
        world.step()
        member.run("SET", "after", number)
        assert member.run("SAVE") == "OK"
        world.advance(20)
        assert records(tmp_path / "dump.rdb")[1] == {b"after": number}


def test_flushall_does_not_leave_the_old_data_in_the_file(tmp_path: Path) -> None:
    world = World()
    member = saving_node(world, tmp_path, "3600", "1")
    member.run("SET", "k", 1)
    assert member.run("SAVE") == "OK"
    member.run("FLUSHALL")
    wait_for_save(world, member)
    assert records(tmp_path / "dump.rdb")[1] == {}


@pytest.mark.parametrize("who", ["primary", "replica"])
def test_the_file_says_which_point_of_which_history_it_is(who: str, tmp_path: Path) -> None:
    """In the middle of writes and of a transaction that the replica has half of."""
    world = World(chunk=40)
    primary, replica = saving_node(world, tmp_path / "."), saving_node(world, tmp_path, port=7001)
    follow(replica, 7000)
    world.settle()
    chosen = primary if who == "primary" else replica
    for number in range(40):
        primary.run("SELECT", number % 3)
        primary.run("MULTI")
        primary.run("RPUSH", "list", number)
        primary.run("RPUSH", "list", number)
        primary.run("EXEC")
        world.advance(4)
        chosen.node.config.load("dbfilename", [f"{number}.rdb"])
        assert chosen.run("SAVE") == "OK"
        facts, _ = records(tmp_path / f"{number}.rdb")
        replication = chosen.node.replication
        assert facts[b"repl-id"].decode() == replication.id
        assert int(facts[b"repl-offset"]) == replication.offset
        lengths = [len(value) for value in _lists(tmp_path / f"{number}.rdb")]
        assert all(length % 2 == 0 for length in lengths), "half a transaction"
    assert int(facts[b"repl-offset"]) > 500


def _lists(path: Path) -> list[list[bytes]]:
    reader = RdbReader()
    return [list(one.value) for one in reader.feed(path.read_bytes()) if isinstance(one, KeyRecord)]  # type: ignore[call-overload]


def test_a_replica_that_has_lost_its_data_saves_none(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """While a full sync is on its way, or after it has failed, the file is the best that there is."""
    world = World()
    replica = saving_node(world, tmp_path, "1", "1")
    replica.run("SET", "k", 1)
    assert replica.run("SAVE") == "OK"
    replica.run("SET", "k", 2)
    follow(replica, 7001)
    replica.node.replication.discard_data()
    world.advance(5000)
    replica.node.rdb_saver.tick(world.now_ms)
    assert not replica.node.rdb_saver.in_progress
    monkeypatch.setattr(replica, "shut_down", lambda restart=False, exit_status=0: None)
    replica.run("SHUTDOWN")
    assert replica.node.shutdown.is_exiting and records(tmp_path / "dump.rdb")[1] == {b"k": 1}


def test_shutdown_refuses_while_the_file_can_not_be_written(tmp_path: Path) -> None:
    world = World()
    member = saving_node(world, tmp_path)
    (tmp_path / "dump.rdb").mkdir()
    with pytest.raises(CommandError, match="Errors trying to SHUTDOWN"):
        member.run("SHUTDOWN", "SAVE")
    assert not member.node.shutdown.is_exiting and member.run("SET", "k", 1) == "OK"
