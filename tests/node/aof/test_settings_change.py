"""Changing AOF settings while clients wait for the disk leaves no client waiting forever."""

import shutil
from pathlib import Path

import pytest

from hashslot.node.persistence.storage import FSYNCED_AOF
from tests.support.fakes.aof_nodes import call_when_safe, dataset, list_aof_directory, rewrite, start, tick, write
from tests.support.fakes.disk_faults import FaultyDisk
from tests.support.simulated.world import WorldNode


def watch_reply_release(server: WorldNode) -> list[str]:
    """Return a list that receives "OK" when the replies held so far are released."""
    found: list[str] = []
    call_when_safe(server, lambda: found.append("OK"))
    return found


@pytest.mark.parametrize("before", ["everysec", "no"])
def test_switch_to_always_fsyncs_earlier_writes_at_once(before: str, tmp_path: Path) -> None:
    """Otherwise the next reply would wait until another write triggers an fsync."""
    server = start(tmp_path, appendfsync=before)
    assert write(server, "SET", "k", 1)
    assert not write(server, "CONFIG", "SET", "appendfsync", "always")
    replies = watch_reply_release(server)
    server.world.advance(3)
    assert replies == ["OK"] and write(server, "GET", "k")


def test_no_appendfsync_on_rewrite_suspends_always(tmp_path: Path) -> None:
    server = start(tmp_path, appendfsync="always", no_appendfsync_on_rewrite="yes")
    rewrite(server)
    server.run("BGREWRITEAOF")
    assert write(server, "SET", "k", 1)
    server.world.until(lambda: server.node.aof.current_rewrite is None)
    server.world.advance(2)
    assert write(server, "GET", "k") and not write(server, "SET", "k", 2)


def test_no_appendfsync_on_rewrite_does_not_suspend_always_in_synchronous_mode(tmp_path: Path) -> None:
    server = start(tmp_path, appendfsync="always", no_appendfsync_on_rewrite="yes", sync_eligible="yes")
    rewrite(server)
    server.run("BGREWRITEAOF")
    assert not write(server, "SET", "k", 1) and server.node.aof.storage == FSYNCED_AOF
    server.run("CONFIG", "SET", "sync-eligible", "no")
    assert server.node.aof.storage != FSYNCED_AOF and server.node.aof.writer.policy == "no"


def test_enabling_keeps_an_unloaded_aof_until_the_new_one_is_complete(tmp_path: Path) -> None:
    """The older AOF is unchanged until then, and deleted afterwards."""
    older = start(tmp_path)
    older.run("SET", "older", 1)
    rewrite(older)
    older.run("SET", "older still", 1)
    server = start(tmp_path, appendonly="no")
    server.run("SET", "new", 1)
    server.run("CONFIG", "SET", "appendonly", "yes")
    found = []
    while server.node.aof.current_rewrite is not None:
        server.run("INCR", "new")
        killed = start(shutil.copytree(tmp_path, tmp_path.with_name(f"killed{len(found)}")))
        found.append(dataset(killed) == dataset(older))
        assert found[-1] or dataset(killed) == dataset(server)
        server.world.step()
    assert found[0]
    server.world.advance(2)
    assert dataset(start(tmp_path)) == dataset(server) and len(list_aof_directory(tmp_path)) == 3


@pytest.mark.parametrize("pause_ms", [0, 100])
def test_enabling_again_does_not_hold_replies_during_the_rewrite(pause_ms: int, tmp_path: Path) -> None:
    server = start(tmp_path)
    server.run("SET", "k", 1)
    server.run("CONFIG", "SET", "appendonly", "no")
    server.world.advance(pause_ms)
    server.run("CONFIG", "SET", "appendonly", "yes")
    while server.node.aof.current_rewrite is not None:
        assert write(server, "INCR", "k")
        server.world.step()
    server.world.advance(2)
    assert dataset(start(tmp_path)) == dataset(server)


def test_enabling_again_stores_a_held_write_before_its_reply(tmp_path: Path) -> None:
    server = start(tmp_path, appendfsync="always")
    server.world.advance(100)
    assert not write(server, "SET", "k", 1) and not write(server, "SET", "k", 2)
    replies = watch_reply_release(server)
    server.run("CONFIG", "SET", "appendonly", "no")
    server.run("CONFIG", "SET", "appendonly", "yes")
    server.world.until(lambda: bool(replies))
    assert start(tmp_path).run("GET", "k") == b"2"


def test_files_without_a_manifest_are_left_untouched(tmp_path: Path) -> None:
    server = start(tmp_path)
    server.run("SET", "k", 1)
    parts = {
        path: path.read_bytes()
        for path in map(server.node.aof.directory.file_path, server.node.aof.directory.manifest.data_files)
    }
    server.node.aof.directory.manifest_path.unlink()
    assert dataset(start(tmp_path)) == {}
    assert len(parts) == 2 and all(path.read_bytes() == data for path, data in parts.items())


def test_disabling_on_a_full_disk_releases_waiting_clients(tmp_path: Path) -> None:
    """Later writes are answered too, and the AOF can be enabled again."""
    with FaultyDisk(tmp_path) as disk:
        server = start(tmp_path)
        disk.at, disk.kind, disk.persistent = len(disk.calls), "full", True
        assert not write(server, "SET", "k", 1)
        replies = watch_reply_release(server)
        server.run("CONFIG", "SET", "appendonly", "no")
        tick(server)
        assert replies == ["OK"] and write(server, "SET", "k", 2) and server.node.aof.writer.queued == 0
        disk.heal()
        server.run("CONFIG", "SET", "appendonly", "yes")
        server.world.until(lambda: server.node.aof.current_rewrite is None)
        assert write(server, "SET", "l", 1)
    assert dataset(start(tmp_path)) == dataset(server)


def test_disabling_releases_clients_when_the_final_flush_fails(tmp_path: Path) -> None:
    with FaultyDisk(tmp_path) as disk:
        server = start(tmp_path, appendfsync="always")
        server.world.advance(3)
        assert not write(server, "SET", "k", 1) and not write(server, "SET", "k", 2)
        replies = watch_reply_release(server)
        disk.at, disk.kind, disk.persistent = len(disk.calls), "error", True
        server.run("CONFIG", "SET", "appendonly", "no")
        server.world.advance(3)
        assert replies == []
        tick(server)
        assert replies == ["OK"]


def test_aof_follows_config_set_dir(tmp_path: Path) -> None:
    for name in ("old", "new"):
        (tmp_path / name).mkdir()
    server = start(tmp_path / "old", enable_protected_configs="yes", appendfsync="always")
    server.run("SET", "before", 1)
    server.run("CONFIG", "SET", "dir", str(tmp_path / "new"))
    server.world.advance(1000)
    server.run("SET", "after", 1)
    server.world.advance(2)
    assert start(tmp_path / "new").run("EXISTS", "before", "after") == 2
