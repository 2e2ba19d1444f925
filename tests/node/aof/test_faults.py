"""Fail each of the AOF's disk calls in every way, and check that a restart finds all acknowledged writes."""

import os
import shutil
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from unittest.mock import patch

import pytest

from hashslot.node.aof.rewrite import AofRewrite
from hashslot.node.protocol import resp
from hashslot.node.protocol.errors import CommandError
from tests.support.fakes.aof_nodes import call_when_safe, close_all_nodes, dataset, rewrite, start, tick
from tests.support.fakes.disk_faults import CLEANUP_CALLS, FaultCase, FaultyDisk, every_fault
from tests.support.simulated.world import StartupFailed, World, WorldNode

pytestmark = pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
"""Files are left open after a simulated crash."""

LONG = os.environ.get("HASHSLOT_FAULTS") == "all"
STEPS, _REWRITES = (8, (1, 4)) if LONG else (3, (1,))


@dataclass
class AofProgress:
    """Step n sets a key to n. `acknowledged` is the last step whose reply was sent, and `tried` the last one run."""

    acknowledged: int = -1
    tried: int = -1
    refused: list[str] = field(default_factory=list)

    def acknowledge(self, step: int) -> None:
        self.acknowledged = max(self.acknowledged, step)


def write_step(disk: FaultyDisk, server: WorldNode, progress: AofProgress, step: int) -> None:
    """Write step `step` and wait until it is acknowledged. If writes are refused, the disk is healed after a while."""
    tail = server.node.aof.writer
    progress.tried = step
    for _ in range(200):
        try:
            server.run("MULTI")
            server.run("SET", f"k{step}", step)
            server.run("SET", "last", step)
            server.run("EXEC")
            break
        except CommandError as error:
            progress.refused.append(error.text)
            server.client.transaction = None
            server.client.slow_path_flags = 0
            disk.heal()
            tick(server)
    else:
        raise AssertionError("the disk is well, and writes are refused")
    if tail.is_holding_replies():
        call_when_safe(server, lambda: progress.acknowledge(step))
    else:
        progress.acknowledge(step)
    for _ in range(200):
        if progress.acknowledged >= step:
            return
        if server.node.aof.write_error:
            disk.heal()
        tick(server)
    raise AssertionError("the disk is well, and replies wait")


def write_and_rewrite(policy: str) -> Callable[[FaultyDisk, AofProgress], None]:
    def scenario(disk: FaultyDisk, progress: AofProgress) -> None:
        try:
            server = start(disk.directory, appendfsync=policy)
        except StartupFailed:
            return  # Startup failed with an error, which is acceptable.
        for step in range(STEPS):
            if step in _REWRITES:
                server.world.until(lambda: server.node.aof.current_rewrite is None)
                server.run("BGREWRITEAOF")
            write_step(disk, server, progress, step)
        server.world.until(lambda: server.node.aof.current_rewrite is None)
        server.world.advance(3)
        assert len(disk.writable_handles) == 1 or server.node.aof.write_error, "a file was left open"

    return scenario


def create_legacy_aof(directory: Path) -> None:
    """Write a single-file AOF, as servers before Redis 7 did."""
    (directory / "appendonly.aof").write_bytes(
        resp.encode_request([b"SELECT", b"0"]) + resp.encode_request([b"SET", b"before", b"1"])
    )


def create_rdb_file(directory: Path) -> None:
    server = start(directory, appendonly="no")
    server.run("SET", "before", 1)
    server.run("SAVE")
    close_all_nodes()


def create_truncated_aof(directory: Path) -> None:
    """Write an AOF that ends in the middle of a request, as after a kill."""
    server = start(directory)
    server.run("SET", "before", 1)
    path = server.node.aof.directory.file_path(server.node.aof.directory.manifest.increments[-1])
    close_all_nodes()
    path.write_bytes(path.read_bytes() + resp.encode_request([b"SET", b"half", b"1"])[:-5])


def start_and_write(disk: FaultyDisk, progress: AofProgress) -> None:
    try:
        server = start(disk.directory, appendfsync="always")
    except StartupFailed:
        return  # Startup failed with an error, which is acceptable.
    for step in range(2):
        write_step(disk, server, progress, step)
    server.world.until(lambda: server.node.aof.current_rewrite is None)
    server.world.advance(3)


def enable_aof_at_runtime(disk: FaultyDisk, progress: AofProgress) -> None:
    """Run CONFIG SET appendonly yes. Once its rewrite ends, writes are as safe as if the AOF had always been on."""
    server = start(disk.directory, appendonly="no", appendfsync="always")
    server.run("CONFIG", "SET", "appendonly", "yes")
    for _ in range(200):
        disk.heal() if server.node.aof.consecutive_failures else None
        tick(server)
        if server.node.aof.current_rewrite is None and not server.node.aof.consecutive_failures:
            break
    for step in range(2):
        write_step(disk, server, progress, step)
    server.world.advance(3)


def check_recovery(case: FaultCase, keeps_without_power: bool, before: bool = False) -> None:
    progress: AofProgress = case.notes
    for name, directory in case.directories_after_restart():
        found = dataset(start(directory))
        close_all_nodes()
        assert not before or found.pop((0, b"before"), None) is not None, f"{name}: {progress}, found {found}"
        least = progress.acknowledged if keeps_without_power or "killed" in name else -1
        steps = [key for _, key in found if key != b"last"]
        state = f"{name}: {progress}, found {found}"
        assert len(steps) in range(least + 1, progress.tried + 2), state
        assert {(0, b"k%d" % step) for step in range(len(steps))} == {(0, key) for key in steps}, state


@pytest.mark.parametrize(
    ("policy", "lasting", "spreads_to"),
    [("always", False, ()), ("always", True, ()), ("always", False, CLEANUP_CALLS), ("everysec", False, ())],
)
def test_acknowledged_writes_survive_a_fault_in_any_disk_call(
    policy: str, lasting: bool, spreads_to: tuple[str, ...], tmp_path_factory: pytest.TempPathFactory
) -> None:
    cases = 0
    place = tmp_path_factory.mktemp("disk")
    for case in every_fault(place, write_and_rewrite(policy), AofProgress, persistent=lasting, spreads_to=spreads_to):
        cases += 1
        check_recovery(case, keeps_without_power=policy == "always")
        progress: AofProgress = case.notes
        if not case.disk.crashed and progress.tried >= 0:
            assert progress.acknowledged == STEPS - 1
            assert all(text.startswith("MISCONF Errors writing to the AOF file") for text in progress.refused)
    assert cases > 30


@pytest.mark.parametrize(
    ("left", "scenario"),
    [
        (create_legacy_aof, start_and_write),
        (create_rdb_file, start_and_write),
        (create_truncated_aof, start_and_write),
        (create_rdb_file, enable_aof_at_runtime),
    ],
)
def test_existing_data_survives_a_fault_while_the_aof_is_set_up(
    left: Callable[[Path], None], scenario: Callable[[FaultyDisk, AofProgress], None], tmp_path: Path
) -> None:
    """Data from before is kept, whether its file is upgraded, linked or truncated."""
    cases, before = 0, tmp_path / "before"
    before.mkdir()
    left(before)
    for case in every_fault(tmp_path, scenario, AofProgress, persistent=True, before=before):
        cases += 1
        check_recovery(case, keeps_without_power=True, before=True)
    assert cases > 10


def create_aof(directory: Path) -> None:
    start(directory).run("SET", "before", 1)
    close_all_nodes()


def create_aof_with_only_a_base(directory: Path) -> None:
    server = start(directory, appendonly="no")
    server.run("SET", "before", 1)
    rewrite(server)
    assert not server.node.aof.directory.manifest.increments


@pytest.mark.parametrize("is_read_only", [False, True])
@pytest.mark.parametrize("create", [create_rdb_file, create_legacy_aof, create_aof, create_aof_with_only_a_base])
def test_power_loss_after_starting_on_a_fresh_copy_keeps_acknowledged_writes(
    create: Callable[[Path], None], is_read_only: bool, tmp_path: Path
) -> None:
    """A backup that was just copied is only in the page cache, names included."""
    backup, directory = tmp_path / "backup", tmp_path / "node"
    backup.mkdir()
    directory.mkdir()
    create(backup)
    for path in backup.rglob("*.rdb") if is_read_only else ():
        path.chmod(0o444)
    with FaultyDisk(directory) as disk, patch.object(AofRewrite, "start"):
        shutil.copytree(backup, directory, dirs_exist_ok=True)
        progress = AofProgress()
        write_step(disk, start(directory, appendfsync="always"), progress, 0)
    check_recovery(FaultCase(disk, progress, "no fault"), keeps_without_power=True, before=True)


def test_symbolic_link_to_an_rdb_file_gives_a_base_that_loads(tmp_path: Path) -> None:
    create_rdb_file(tmp_path)
    (tmp_path / "dump.rdb").rename(tmp_path / "backup.rdb")
    (tmp_path / "dump.rdb").symlink_to("backup.rdb")
    with patch.object(AofRewrite, "start"):
        start(tmp_path).run("SET", "after", 2)
    assert start(tmp_path).run("MGET", "before", "after") == [b"1", b"2"]


def test_key_that_had_expired_in_a_linked_base_can_be_written_again(tmp_path: Path) -> None:
    """If the AOF lacked its deletion, the next load would apply the write to the expired key."""
    world = World()
    server = start(tmp_path, world, appendonly="no")
    server.run("SET", "before", 1)
    server.run("SET", "counter", 100, "PX", 50)
    server.run("SAVE")
    world.advance(100)
    with patch.object(AofRewrite, "start"):
        assert start(tmp_path, world, 7001).run("INCR", "counter") == 1
    assert start(tmp_path, world, 7002).run("GET", "counter") == b"1"
