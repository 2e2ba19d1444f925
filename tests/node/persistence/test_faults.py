"""Fail each disk call of an RDB save or a nodes.conf write in every way: a restart finds what was acknowledged."""

import threading
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from hashslot.cluster.startup.nodes_conf import format_nodes_conf, parse_nodes_conf
from hashslot.node.base.files import Durability, write_atomically
from hashslot.node.persistence.snapshot_file import SnapshotFile
from hashslot.node.protocol.errors import CommandError
from tests.support.fakes.disk_faults import CLEANUP_CALLS, Crash, FaultCase, FaultyDisk, every_fault
from tests.support.harness import START_MS, make_single_node_cluster
from tests.support.simulated.saving import info, saving_node, wait_for_save
from tests.support.simulated.world import World, load

pytestmark = pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
"""Files are left open after a simulated crash."""

CONTENTS = [{b"k%d" % number: b"%d of %d" % (number, version) for number in range(3 + version)} for version in range(4)]


@dataclass
class SaveProgress:
    """`acknowledged` is the newest version of CONTENTS reported as saved (-1 for none), and `tried` the
    last one attempted.
    """

    acknowledged: int = -1
    tried: int = -1
    refused: list[str] = field(default_factory=list)


def load_dataset(directory: Path) -> dict[bytes, Any]:
    """Return the data of a node that starts in `directory`."""
    return {key: value for (_, key), (value, _) in load(directory / "dump.rdb").content().items()}


def save_versions(disk: FaultyDisk, progress: SaveProgress) -> None:
    """Alternate SAVE and BGSAVE with a growing dataset. A failed save is retried after the disk is healed."""
    world = World()
    server = saving_node(world, disk.directory, "3600", "1")
    for version, content in enumerate(CONTENTS):
        for key, value in content.items():
            server.run("SET", key, value)
        progress.tried = version
        for _ in range(2):
            if version % 2:
                server.run("BGSAVE")
                wait_for_save(world, server)
            else:
                try:
                    server.run("SAVE")
                except CommandError as error:
                    assert error.text == "ERR"
            if info(server)["rdb_last_bgsave_status"] == "ok":
                break
            progress.refused.append(server.error("SET", "k0", "refused"))
            disk.heal()
        else:
            raise AssertionError("the disk is well, and nothing is saved")
        progress.acknowledged = version
        assert server.run("SET", "k0", content[b"k0"]) == "OK"


def assert_snapshot_intact(case: FaultCase) -> None:
    """Assert that the RDB file holds the acknowledged version, or the one being written when the process ended."""
    progress: SaveProgress = case.notes
    for name, directory in case.directories_after_restart():
        found = load_dataset(directory)
        allowed = [CONTENTS[version] if version >= 0 else {} for version in {progress.acknowledged, progress.tried}]
        assert found in allowed, f"{name}: {progress}, found {found}"


def test_rdb_file_survives_a_fault_in_any_disk_call(tmp_path: Path) -> None:
    cases = 0
    for case in every_fault(tmp_path, save_versions, SaveProgress, persistent=True):
        cases += 1
        assert_snapshot_intact(case)
        progress: SaveProgress = case.notes
        if not case.disk.crashed:
            assert progress.acknowledged == len(CONTENTS) - 1
            assert all(text.startswith("MISCONF") for text in progress.refused)
            assert bool(progress.refused) == (case.disk.kind != "short"), case.call
            assert [path.name for path in case.disk.directory.iterdir()] == ["dump.rdb"], f"{case.call}: something is left"
    assert cases > 40


def test_saving_recovers_if_cleaning_up_after_a_fault_fails_too(tmp_path: Path) -> None:
    for case in every_fault(tmp_path, save_versions, SaveProgress, spreads_to=CLEANUP_CALLS):
        assert_snapshot_intact(case)
        assert case.disk.crashed or case.notes.acknowledged == len(CONTENTS) - 1


@pytest.mark.parametrize("second", [Durability.NEW, Durability.OLD_OR_NEW])
def test_nodes_conf_survives_a_fault_in_any_disk_call(tmp_path: Path, second: Durability) -> None:
    """Saves one state, then one with a new epoch. The caller continues only once the file is written."""
    cluster = make_single_node_cluster()
    states = [cluster.saved_state()]
    cluster.operations.bump_epoch(START_MS)
    states.append(cluster.saved_state())
    texts = [format_nodes_conf(state) for state in states]
    assert texts[0] != texts[1]

    def save(disk: FaultyDisk, progress: SaveProgress) -> None:
        for version, durability in enumerate((Durability.NEW, second)):
            progress.tried = version
            try:
                write_atomically(disk.directory / "nodes.conf", texts[version], durability=durability)
            except OSError:
                return
            if durability is Durability.NEW:
                progress.acknowledged = version

    for case in every_fault(tmp_path, save, SaveProgress):
        progress: SaveProgress = case.notes
        for name, directory in case.directories_after_restart():
            path = directory / "nodes.conf"
            found = path.read_bytes() if path.exists() else b""
            allowed = [texts[version] if version >= 0 else b"" for version in {progress.acknowledged, progress.tried}]
            assert found in allowed, f"{name}: {progress}, found {found!r}"
            if found:
                parse_nodes_conf(found)


def test_faulty_disk_detects_a_missing_fsync(tmp_path: Path) -> None:
    """Data is lost if the file or its directory is not fsynced, and the harness must notice that."""

    def careless(disk: FaultyDisk, progress: SaveProgress) -> None:
        path = disk.directory / "file"
        for version in range(2):
            progress.tried = version
            with suppress(OSError):
                (disk.directory / "new").write_bytes(b"version %d" % version)
                (disk.directory / "new").replace(path)
                progress.acknowledged = version

    found = {
        (name.split(", ", 1)[1], (directory / "file").read_bytes() if (directory / "file").exists() else None)
        for case in every_fault(tmp_path, careless, SaveProgress)
        if case.disk.crashed
        for name, directory in case.directories_after_restart()
    }
    assert ("power lost, names kept", b"") in found, "the directory entry survived without its data"
    assert ("power lost", None) in found, "an acknowledged write was lost"
    assert ("killed", b"version 0") in found


def test_faulty_disk_writes_nothing_after_a_crash(tmp_path: Path) -> None:
    directory = tmp_path / "disk"
    directory.mkdir()
    with FaultyDisk(directory, at=2, kind="crash") as disk:
        file = (directory / "file").open("wb", buffering=0)
        file.write(b"one")
        with pytest.raises(Crash):
            file.write(b"four")
        with pytest.raises(Crash):
            file.write(b"more")
        with pytest.raises(Crash):
            (directory / "file").unlink()
    file.close()
    assert disk.calls == ["open", "write", "write"]
    assert (directory / "file").read_bytes() == b"onefo"


def test_writer_thread_leaves_freeing_the_data_to_the_caller(tmp_path: Path) -> None:
    """Memory that another thread frees is subtracted from whichever account is active, so that keys are evicted for it."""
    freeing_threads = []

    class Chunk(bytes):
        def __del__(self) -> None:
            freeing_threads.append(threading.current_thread())

    file = SnapshotFile(tmp_path / "dump.rdb")
    for _ in range(100):
        file.write_in_background(Chunk(b"data"))
    file.commit_in_background()
    assert file._thread is not None
    file._thread.join()
    assert file.is_committed() and freeing_threads == [threading.current_thread()] * 100


def test_writer_thread_error_is_raised_to_the_caller(tmp_path: Path) -> None:
    """This holds however much data is still queued."""
    file = SnapshotFile(tmp_path / "dump.rdb")
    file._file.close()
    file.write_in_background(b"data")
    assert file._thread is not None
    file._thread.join()
    with pytest.raises(ValueError, match="closed"):
        print(file.unwritten_bytes)
    file.abort()
    assert not list(tmp_path.iterdir())
