"""Each call that a snapshot or nodes.conf makes to the disk fails in every way: the next start has what was acknowledged."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from hashslot.cluster.nodes_conf import format_nodes_conf, parse_nodes_conf
from hashslot.node.engine.errors import CommandError
from hashslot.node.persistence.files import write_atomically
from hashslot.node.persistence.snapshot_file import SnapshotFile
from tests.commands.harness import START_MS, make_single_node_cluster
from tests.persistence.faults import Crash, FaultCase, FaultyDisk, every_fault
from tests.persistence.test_rdb_files import info, saving_node, wait_for_save
from tests.replication.world import World, load

pytestmark = pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
"""Of files that are dropped after a crash."""

CONTENTS = [{b"k%d" % number: b"%d of %d" % (number, version) for number in range(3 + version)} for version in range(4)]


@dataclass
class SaveProgress:
    """acknowledged: the newest version of CONTENTS that was said to be on disk, -1 for none; tried: the last one."""

    acknowledged: int = -1
    tried: int = -1
    refused: list[str] = field(default_factory=list)


def load_dataset(folder: Path) -> dict[bytes, Any]:
    """What a node that starts in this folder has."""
    return {key: value for (_, key), (value, _) in load(folder / "dump.rdb").content().items()}


def save_versions(disk: FaultyDisk, notes: SaveProgress) -> None:
    """SAVE and BGSAVE in turn, each of more data. What can not be saved is tried again when the disk is well."""
    world = World()
    member = saving_node(world, disk.directory, "3600", "1")
    for version, content in enumerate(CONTENTS):
        for key, value in content.items():
            member.run("SET", key, value)
        notes.tried = version
        for _ in range(2):
            if version % 2:
                member.run("BGSAVE")
                wait_for_save(world, member)
            else:
                try:
                    member.run("SAVE")
                except CommandError as error:
                    assert error.text == "ERR"
            if info(member)["rdb_last_bgsave_status"] == "ok":
                break
            notes.refused.append(member.error("SET", "k0", "refused"))
            disk.heal()
        else:
            raise AssertionError("the disk is well, and nothing is saved")
        notes.acknowledged = version
        assert member.run("SET", "k0", content[b"k0"]) == "OK"


def assert_snapshot_intact(case: FaultCase) -> None:
    """Of a snapshot: the version that was acknowledged, or the one that was being written when the process ended."""
    notes: SaveProgress = case.notes
    for name, folder in case.directories_after_restart():
        found = load_dataset(folder)
        allowed = [CONTENTS[at] if at >= 0 else {} for at in {notes.acknowledged, notes.tried}]
        assert found in allowed, f"{name}: {notes}, found {found}"


def test_snapshots(tmp_path: Path) -> None:
    cases = 0
    for case in every_fault(tmp_path, save_versions, SaveProgress, persistent=True):
        cases += 1
        assert_snapshot_intact(case)
        notes: SaveProgress = case.notes
        if not case.disk.crashed:
            assert notes.acknowledged == len(CONTENTS) - 1
            assert all(text.startswith("MISCONF") for text in notes.refused)
            assert bool(notes.refused) == (case.disk.kind != "short"), case.call
            assert [path.name for path in case.disk.directory.iterdir()] == ["dump.rdb"], f"{case.call}: something is left"
    assert cases > 40


def test_nodes_conf(tmp_path: Path) -> None:
    """The first state, then one with another epoch. The caller goes on only when the file is there (`Bus.carry_out`)."""
    cluster = make_single_node_cluster()
    states = [cluster.saved_state()]
    cluster.operations.bump_epoch(START_MS)
    states.append(cluster.saved_state())
    texts = [format_nodes_conf(state) for state in states]
    assert texts[0] != texts[1]

    def save(disk: FaultyDisk, notes: SaveProgress) -> None:
        for version, text in enumerate(texts):
            notes.tried = version
            try:
                write_atomically(disk.directory / "nodes.conf", text)
            except OSError:
                return
            notes.acknowledged = version

    for case in every_fault(tmp_path, save, SaveProgress):
        notes: SaveProgress = case.notes
        for name, folder in case.directories_after_restart():
            path = folder / "nodes.conf"
            found = path.read_bytes() if path.exists() else b""
            allowed = [texts[at] if at >= 0 else b"" for at in {notes.acknowledged, notes.tried}]
            assert found in allowed, f"{name}: {notes}, found {found!r}"
            if found:
                parse_nodes_conf(found)


def test_the_disk_finds_what_is_written_carelessly(tmp_path: Path) -> None:
    """Without forcing the file, or its name, something is lost: the harness has to see that."""

    def careless(disk: FaultyDisk, notes: SaveProgress) -> None:
        path = disk.directory / "file"
        for version in range(2):
            notes.tried = version
            with suppress(OSError):
                (disk.directory / "new").write_bytes(b"version %d" % version)
                (disk.directory / "new").replace(path)
                notes.acknowledged = version

    found = {
        (name.split(", ", 1)[1], (folder / "file").read_bytes() if (folder / "file").exists() else None)
        for case in every_fault(tmp_path, careless, SaveProgress)
        if case.disk.crashed
        for name, folder in case.directories_after_restart()
    }
    assert ("power lost, names kept", b"") in found, "a name without its bytes"
    assert ("power lost", None) in found, "acknowledged, and gone"
    assert ("killed", b"version 0") in found


def test_after_a_crash_nothing_is_written(tmp_path: Path) -> None:
    folder = tmp_path / "disk"
    folder.mkdir()
    with FaultyDisk(folder, at=2, kind="crash") as disk:
        file = (folder / "file").open("wb", buffering=0)
        file.write(b"one")
        with pytest.raises(Crash):
            file.write(b"four")
        with pytest.raises(Crash):
            file.write(b"more")
        with pytest.raises(Crash):
            (folder / "file").unlink()
    file.close()
    assert disk.calls == ["open", "write", "write"]
    assert (folder / "file").read_bytes() == b"onefo"


def test_what_a_thread_could_not_write_is_heard_of(tmp_path: Path) -> None:
    """However much still waits for it."""
    file = SnapshotFile(tmp_path / "dump.rdb")
    file._file.close()
    file.write_in_background(b"data")
    assert file._thread is not None
    file._thread.join()
    with pytest.raises(ValueError, match="closed"):
        print(file.unwritten_bytes)
    file.abort()
    assert not list(tmp_path.iterdir())
