"""Settings of the append-only file that change while clients wait for the disk: nobody is forgotten."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.aof.nodes import dataset, list_aof_directory, rewrite, start, tick, write
from tests.persistence.faults import FaultyDisk
from tests.replication.world import WorldNode


def watch_reply_release(member: WorldNode) -> list[str]:
    """A list that gets an "OK" when the replies of this turn may leave."""
    found: list[str] = []
    member.node.aof.writer.call_when_safe(lambda: found.append("OK"))
    return found


@pytest.mark.parametrize("before", ["everysec", "no"])
def test_from_now_on_always(before: str, tmp_path: Path) -> None:
    """What the former policy has not synced yet is synced at once, or the next reply would wait until somebody writes."""
    member = start(tmp_path, appendfsync=before)
    assert write(member, "SET", "k", 1)
    assert not write(member, "CONFIG", "SET", "appendfsync", "always")
    replies = watch_reply_release(member)
    member.world.advance(3)
    assert replies == ["OK"] and write(member, "GET", "k")


def test_always_but_not_while_it_is_rewritten(tmp_path: Path) -> None:
    member = start(tmp_path, appendfsync="always", no_appendfsync_on_rewrite="yes")
    rewrite(member)
    member.run("BGREWRITEAOF")
    assert write(member, "SET", "k", 1)
    member.world.until(lambda: member.node.aof.current_rewrite is None)
    member.world.advance(2)
    assert write(member, "GET", "k") and not write(member, "SET", "k", 2)


def test_switched_on_where_an_older_file_is(tmp_path: Path) -> None:
    """One that was not loaded: it is as it was until the new one is whole, and then it is gone."""
    older = start(tmp_path)
    older.run("SET", "older", 1)
    rewrite(older)
    older.run("SET", "older still", 1)
    member = start(tmp_path, appendonly="no")
    member.run("SET", "new", 1)
    member.run("CONFIG", "SET", "appendonly", "yes")
    found = []
    while member.node.aof.current_rewrite is not None:
        member.run("INCR", "new")
        killed = start(shutil.copytree(tmp_path, tmp_path.with_name(f"killed{len(found)}")))
        found.append(dataset(killed) == dataset(older))
        assert found[-1] or dataset(killed) == dataset(member)
        member.world.step()
    assert found[0]
    member.world.advance(2)
    assert dataset(start(tmp_path)) == dataset(member) and len(list_aof_directory(tmp_path)) == 3


def test_without_a_manifest_files_are_left(tmp_path: Path) -> None:
    member = start(tmp_path)
    member.run("SET", "k", 1)
    parts = {
        path: path.read_bytes()
        for path in map(member.node.aof.directory.file_path, member.node.aof.directory.manifest.data_files)
    }
    member.node.aof.directory.manifest_path.unlink()
    assert dataset(start(tmp_path)) == {}
    assert len(parts) == 2 and all(path.read_bytes() == data for path, data in parts.items())


def test_switched_off_while_the_disk_is_full(tmp_path: Path) -> None:
    """Whoever waits for it is answered, as those are who write from then on; and it can be switched on again."""
    with FaultyDisk(tmp_path) as disk:
        member = start(tmp_path)
        disk.at, disk.kind, disk.persistent = len(disk.calls), "full", True
        assert not write(member, "SET", "k", 1)
        replies = watch_reply_release(member)
        member.run("CONFIG", "SET", "appendonly", "no")
        tick(member)
        assert replies == ["OK"] and write(member, "SET", "k", 2) and member.node.aof.writer.queued == 0
        disk.heal()
        member.run("CONFIG", "SET", "appendonly", "yes")
        member.world.until(lambda: member.node.aof.current_rewrite is None)
        assert write(member, "SET", "l", 1)
    assert dataset(start(tmp_path)) == dataset(member)


def test_switched_off_and_its_end_is_refused(tmp_path: Path) -> None:
    with FaultyDisk(tmp_path) as disk:
        member = start(tmp_path, appendfsync="always")
        member.world.advance(3)
        assert not write(member, "SET", "k", 1) and not write(member, "SET", "k", 2)
        replies = watch_reply_release(member)
        disk.at, disk.kind, disk.persistent = len(disk.calls), "error", True
        member.run("CONFIG", "SET", "appendonly", "no")
        member.world.advance(3)
        assert replies == []
        tick(member)
        assert replies == ["OK"]
