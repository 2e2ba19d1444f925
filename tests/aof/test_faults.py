"""Each call that the append-only file makes to the disk fails in every way: the next start has what was acknowledged."""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from hashslot.node.engine import resp
from hashslot.node.engine.errors import CommandError
from tests.aof.nodes import StartupFailed, close_all_nodes, dataset, start, tick
from tests.persistence.faults import FaultCase, FaultyDisk, every_fault
from tests.replication.world import WorldNode

pytestmark = pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
"""Of files that are dropped after a crash."""

LONG = os.environ.get("HASHSLOT_FAULTS") == "all"
STEPS, _REWRITES = (8, (1, 4)) if LONG else (3, (1,))


@dataclass
class AofProgress:
    """Step n sets a key to n. acknowledged: the newest step whose reply has left; tried: the last that was run."""

    acknowledged: int = -1
    tried: int = -1
    refused: list[str] = field(default_factory=list)

    def acknowledge(self, step: int) -> None:
        self.acknowledged = max(self.acknowledged, step)


def write_step(disk: FaultyDisk, member: WorldNode, notes: AofProgress, step: int) -> None:
    """Write, and go on when that is acknowledged. While writes are refused the disk is sick; it is well after a while."""
    tail = member.node.aof.writer
    notes.tried = step
    for _ in range(200):
        try:
            member.run("MULTI")
            member.run("SET", f"k{step}", step)
            member.run("SET", "last", step)
            member.run("EXEC")
            break
        except CommandError as error:
            notes.refused.append(error.text)
            member.client.transaction = None
            member.client.slow_path_flags = 0
            disk.heal()
            tick(member)
    else:
        raise AssertionError("the disk is well, and writes are refused")
    if tail.is_holding_replies():
        tail.call_when_safe(lambda: notes.acknowledge(step))
    else:
        notes.acknowledge(step)
    for _ in range(200):
        if notes.acknowledged >= step:
            return
        if member.node.aof.write_error:
            disk.heal()
        tick(member)
    raise AssertionError("the disk is well, and replies wait")


def write_and_rewrite(policy: str) -> object:
    def scenario(disk: FaultyDisk, notes: AofProgress) -> None:
        try:
            member = start(disk.directory, appendfsync=policy)
        except OSError:
            return  # It does not start, and says so.
        for step in range(STEPS):
            if step in _REWRITES:
                member.world.until(lambda: member.node.aof.current_rewrite is None)
                member.run("BGREWRITEAOF")
            write_step(disk, member, notes, step)
        member.world.until(lambda: member.node.aof.current_rewrite is None)
        member.world.advance(3)

    return scenario


def create_legacy_aof(folder: Path) -> None:
    """As servers before Redis 7 had it."""
    (folder / "appendonly.aof").write_bytes(
        resp.encode_request([b"SELECT", b"0"]) + resp.encode_request([b"SET", b"before", b"1"])
    )


def create_rdb_file(folder: Path) -> None:
    member = start(folder, appendonly="no")
    member.run("SET", "before", 1)
    member.run("SAVE")
    close_all_nodes()


def create_truncated_aof(folder: Path) -> None:
    """As a kill leaves it."""
    member = start(folder)
    member.run("SET", "before", 1)
    path = member.node.aof.directory.file_path(member.node.aof.directory.manifest.increments[-1])
    close_all_nodes()
    path.write_bytes(path.read_bytes() + resp.encode_request([b"SET", b"half", b"1"])[:-5])


def start_and_write(disk: FaultyDisk, notes: AofProgress) -> None:
    try:
        member = start(disk.directory, appendfsync="always")
    except (StartupFailed, OSError):
        return  # It does not start, and says so.
    for step in range(2):
        write_step(disk, member, notes, step)
    member.world.until(lambda: member.node.aof.current_rewrite is None)
    member.world.advance(3)


def enable_aof_at_runtime(disk: FaultyDisk, notes: AofProgress) -> None:
    """CONFIG SET appendonly yes: from its end on it is as if it had always been on."""
    member = start(disk.directory, appendonly="no", appendfsync="always")
    member.run("CONFIG", "SET", "appendonly", "yes")
    for _ in range(200):
        disk.heal() if member.node.aof.consecutive_failures else None
        tick(member)
        if member.node.aof.current_rewrite is None and not member.node.aof.consecutive_failures:
            break
    for step in range(2):
        write_step(disk, member, notes, step)
    member.world.advance(3)


def check_recovery(case: FaultCase, keeps_without_power: bool, before: bool = False) -> None:
    notes: AofProgress = case.notes
    for name, folder in case.directories_after_restart():
        found = dataset(start(folder))
        close_all_nodes()
        assert not before or found.pop((0, b"before"), None) is not None, f"{name}: {notes}, found {found}"
        least = notes.acknowledged if keeps_without_power or "killed" in name else -1
        steps = [key for _, key in found if key != b"last"]
        state = f"{name}: {notes}, found {found}"
        assert len(steps) in range(least + 1, notes.tried + 2), state
        assert {(0, b"k%d" % step) for step in range(len(steps))} == {(0, key) for key in steps}, state


@pytest.mark.parametrize(("policy", "lasting"), [("always", False), ("always", True), ("everysec", False)])
def test_every_call(policy: str, lasting: bool, tmp_path_factory: pytest.TempPathFactory) -> None:
    cases = 0
    place = tmp_path_factory.mktemp("disk")
    for case in every_fault(place, write_and_rewrite(policy), AofProgress, persistent=lasting):  # type: ignore[arg-type]
        cases += 1
        check_recovery(case, keeps_without_power=policy == "always")
        notes: AofProgress = case.notes
        if not case.disk.crashed and notes.tried >= 0:
            assert notes.acknowledged == STEPS - 1
            assert all(text.startswith("MISCONF Errors writing to the AOF file") for text in notes.refused)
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
def test_every_call_of_a_beginning(
    left: Callable[[Path], None], scenario: Callable[[FaultyDisk, AofProgress], None], tmp_path: Path
) -> None:
    """What was there before is not lost either, whether it is taken over or cut."""
    cases, before = 0, tmp_path / "before"
    before.mkdir()
    left(before)
    for case in every_fault(tmp_path, scenario, AofProgress, persistent=True, before=before):
        cases += 1
        check_recovery(case, keeps_without_power=True, before=True)
    assert cases > 10
