"""When a node saves and what it reports: save points, failures and LASTSAVE. In process, with a simulated clock."""

from pathlib import Path

import pytest

from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.persistence.records import AuxField, KeyRecord
from hashslot.node.protocol.errors import CommandError
from tests.support.simulated.saving import info, saving_node, wait_for_save
from tests.support.simulated.world import World, follow


def records(path: Path) -> tuple[dict[bytes, bytes], dict[bytes, object]]:
    """Return the aux fields and the keys of an RDB file."""
    reader = RdbReader()
    found = reader.feed(path.read_bytes())
    reader.close()
    aux_fields = {record.name: record.value for record in found if isinstance(record, AuxField)}
    return aux_fields, {record.key: record.value for record in found if isinstance(record, KeyRecord)}


def test_background_save_is_a_point_in_time_snapshot(tmp_path: Path) -> None:
    world = World()
    server = saving_node(world, tmp_path)
    for number in range(3000):
        server.run("SET", f"k{number}", number)
    assert server.run("BGSAVE") == "Background saving started"
    assert server.error("BGSAVE") == server.error("SAVE") == "ERR Background save already in progress"
    world.step()
    assert info(server)["rdb_bgsave_in_progress"] == "1"
    for number in range(3000):
        server.run("SET", f"k{number}", "later")
    server.run("SET", "new", 1)
    wait_for_save(world, server)
    aux_fields, keys = records(tmp_path / "dump.rdb")
    assert keys == {b"k%d" % number: number for number in range(3000)}
    assert b"repl-id" not in aux_fields, "without any replica there is no replication history"
    reply = info(server)
    assert reply["rdb_bgsave_in_progress"] == "0" and reply["rdb_last_bgsave_status"] == "ok"
    assert reply["rdb_changes_since_last_save"] == "3001" and reply["rdb_saves"] == "1"
    assert [path.name for path in tmp_path.iterdir()] == ["dump.rdb"]


def wait_for_later_file_time(path: Path) -> None:
    """Return once a file that is written now gets a later time than `path` has."""
    probe = path.with_name("probe")
    probe.touch()
    while probe.stat().st_mtime_ns <= path.stat().st_mtime_ns:
        probe.touch()


@pytest.mark.parametrize("writes_meanwhile", [False, True])
def test_aof_is_newer_than_a_snapshot_only_if_it_was_written_after_the_save_began(tmp_path: Path, writes_meanwhile) -> None:
    world = World()
    server = saving_node(world, tmp_path)
    for number in range(3000):
        server.run("SET", f"k{number}", number)
    directory = server.node.aof.directory
    directory.path.mkdir()
    aof = directory.path / "appendonly.aof.1.incr.aof"
    aof.touch()
    wait_for_later_file_time(aof)
    server.run("BGSAVE")
    world.step()
    if writes_meanwhile:
        aof.touch()
        wait_for_later_file_time(aof)
    wait_for_save(world, server)
    assert directory.is_newer_than(tmp_path / "dump.rdb") == writes_meanwhile


def test_save_points(tmp_path: Path) -> None:
    world = World()
    server = saving_node(world, tmp_path, "10", "5")
    saving = server.node.rdb_saver
    for number in range(4):
        server.run("SET", "k", number)
    world.advance(60_000)
    saving.tick(world.now_ms)
    assert not saving.in_progress, "four changes are not five"
    server.run("SET", "k", 4)
    saving.tick(world.now_ms)
    assert saving.in_progress
    began_s = world.now_ms // 1000
    wait_for_save(world, server)
    assert server.run("LASTSAVE") >= began_s
    assert info(server)["rdb_changes_since_last_save"] == "0"
    for number in range(9):
        server.run("SET", "k", number)
    world.advance(saving.last_save_ms + 10_000 - world.now_ms)
    saving.tick(world.now_ms)
    assert not saving.in_progress, "ten seconds are not over ten"
    world.advance(1)
    saving.tick(world.now_ms)
    assert saving.in_progress
    saving.abort_background_save()
    assert [path.name for path in tmp_path.iterdir()] == ["dump.rdb"]


def test_writes_are_refused_after_a_failed_save_until_one_succeeds(tmp_path: Path) -> None:
    world = World()
    server = saving_node(world, tmp_path, "10", "1")
    (tmp_path / "dump.rdb").mkdir()
    server.run("SET", "k", 1)
    server.run("BGSAVE")
    wait_for_save(world, server)
    assert info(server)["rdb_last_bgsave_status"] == "err"
    assert server.error("SET", "k", 2).startswith("MISCONF Redis is configured to save RDB snapshots, but")
    assert server.error("PING").startswith("MISCONF")
    assert server.run("GET", "k") == b"1"
    world.until(lambda: server.node.rdb_saver.in_progress, 20_000)  # The save points try again.
    wait_for_save(world, server)
    assert info(server)["rdb_saves_consecutive_failures"] == "2"
    world.advance(4000)
    server.node.rdb_saver.tick(world.now_ms)
    assert info(server)["rdb_saves_consecutive_failures"] == "2"
    assert not server.node.rdb_saver.in_progress, "but not more often than every five seconds"
    server.run("CONFIG", "SET", "stop-writes-on-bgsave-error", "no")
    assert server.run("SET", "k", 3) == "OK"
    server.run("CONFIG", "SET", "stop-writes-on-bgsave-error", "yes")
    assert server.error("SAVE") == "ERR"
    (tmp_path / "dump.rdb").rmdir()
    assert server.run("SAVE") == "OK"
    assert server.run("SET", "k", 4) == "OK"
    assert [path.name for path in tmp_path.iterdir()] == ["dump.rdb"]


def test_a_save_can_be_cancelled(tmp_path: Path) -> None:
    world = World()
    server = saving_node(world, tmp_path)
    missing = "ERR Background saving is currently not in progress or scheduled"
    assert server.error("BGSAVE", "CANCEL") == missing
    for number in range(9000):
        server.run("SET", f"k{number}", number)
    server.run("BGSAVE", "SCHEDULE")
    world.step()
    save = server.node.rdb_saver._save
    assert save is not None and save.file is not None
    assert server.run("BGSAVE", "CANCEL") == "Background saving cancelled"
    assert server.error("BGSAVE", "CANCEL") == missing
    assert save.file._thread is not None
    save.file._thread.join()
    assert not list(tmp_path.iterdir()) and info(server)["rdb_last_bgsave_status"] == "ok"
    assert server.run("SET", "k", 1) == "OK"


def test_save_right_after_flushall(tmp_path: Path) -> None:
    """The save of FLUSHALL must not overwrite the file later."""
    world = World()
    server = saving_node(world, tmp_path, "3600", "1")
    for number in range(3):
        server.run("SET", "k", number)
        server.run("FLUSHALL")
        world.step()
        server.run("SET", "after", number)
        assert server.run("SAVE") == "OK"
        world.advance(20)
        assert records(tmp_path / "dump.rdb")[1] == {b"after": number}


def test_flushall_does_not_leave_the_old_data_in_the_file(tmp_path: Path) -> None:
    world = World()
    server = saving_node(world, tmp_path, "3600", "1")
    server.run("SET", "k", 1)
    assert server.run("SAVE") == "OK"
    server.run("BGSAVE")
    server.run("FLUSHALL")
    assert records(tmp_path / "dump.rdb")[1] == {}, "the file is empty before the reply is sent"
    assert info(server)["rdb_changes_since_last_save"] == info(server)["rdb_bgsave_in_progress"] == "0"


def test_replica_that_missed_flushall_is_emptied_by_its_restarted_primary(tmp_path: Path) -> None:
    world = World()
    primary, replica = saving_node(world, tmp_path, "3600", "1"), world.node(7001)
    follow(replica, 7000)
    world.settle()
    primary.run("SET", "k", 1)
    world.settle()
    primary.run("FLUSHALL")
    world.restart(primary, tmp_path / "dump.rdb")
    world.settle()
    assert replica.content() == {}


@pytest.mark.parametrize("who", ["primary", "replica"])
def test_rdb_file_records_the_replication_position(who: str, tmp_path: Path) -> None:
    """Saved during writes, and while the replica has received half of a transaction."""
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
        aux_fields, _ = records(tmp_path / f"{number}.rdb")
        replication = chosen.node.replication
        assert aux_fields[b"repl-id"].decode() == replication.id
        assert int(aux_fields[b"repl-offset"]) == replication.offset
        lengths = [len(value) for value in _lists(tmp_path / f"{number}.rdb")]
        assert all(length % 2 == 0 for length in lengths), "half a transaction"
    assert int(aux_fields[b"repl-offset"]) > 500


def _lists(path: Path) -> list[list[bytes]]:
    reader = RdbReader()
    return [list(record.value) for record in reader.feed(path.read_bytes()) if isinstance(record, KeyRecord)]  # type: ignore[call-overload]


def test_replica_does_not_save_after_dropping_its_data(tmp_path: Path) -> None:
    """During a full sync, or after a failed one, the existing file is the best copy."""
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
    replica.run("SHUTDOWN")
    assert replica.node.flags.is_exiting and records(tmp_path / "dump.rdb")[1] == {b"k": 1}


def test_shutdown_is_refused_if_the_final_save_fails(tmp_path: Path) -> None:
    world = World()
    server = saving_node(world, tmp_path)
    (tmp_path / "dump.rdb").mkdir()
    with pytest.raises(CommandError, match="Errors trying to SHUTDOWN"):
        server.run("SHUTDOWN", "SAVE")
    assert not server.node.flags.is_exiting and server.run("SET", "k", 1) == "OK"
