"""A disk that fails: every call that writes below one folder can be made to go wrong, in process, one after the other.

    for case in every_fault(tmp_path, scenario, Notes):     # runs scenario(disk, Notes()) for each call and kind of fault
        for name, folder in case.left():                    # what a restart would find there
            ...

A scenario writes below `disk.folder` and notes what it was acknowledged. While it runs, `open` and the functions of `os`
that change files are replaced; whatever lies outside of that folder is let be. Faults are errors (EIO, or ENOSPC in the
middle of a write), writes that take less than they were given, and crashes. After a crash no call does anything any more:
the process is dead, and what would run on in it (`finally`, other threads) leaves no trace.

A process that was killed leaves all that it wrote. A machine that loses power leaves what was forced to disk, and anything
between nothing and all of the rest: both ends of that are tried, and names that outlive the bytes which they stand for.
"""

from __future__ import annotations

import builtins
import errno
import io
import os
import shutil
import stat
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Any, Literal, Self

import pytest

FaultKind = Literal["error", "full", "short", "crash"]
KINDS: tuple[FaultKind, ...] = ("error", "full", "short", "crash")
_ONLY_WRITES: tuple[FaultKind, ...] = ("full", "short")
_CALLS = ("open", "write", "fsync", "fdatasync", "ftruncate", "truncate")
_CALLS += ("replace", "rename", "unlink", "remove", "mkdir", "rmdir", "link")
_CHANGES = os.O_WRONLY | os.O_RDWR


class Crash(BaseException):
    """The process is no more."""


@dataclass
class _DurableState:
    """What is on the disk for certain. data: by inode. names: by folder, the inode that each name leads to."""

    data: dict[int, bytes] = field(default_factory=dict)
    names: dict[Path, dict[str, int]] = field(default_factory=dict)


class FaultyDisk:
    """The files below `folder`, within `with`. at: the number of the call that fails, from 0 on; kind: in which way.

    lasting: every later call of that name fails too, until `heal`.
    """

    def __init__(self, folder: Path, at: int = -1, kind: FaultKind = "error", *, persistent: bool = False) -> None:
        self.directory = folder
        self.at, self.kind, self.persistent = at, kind, persistent
        self.calls: list[str] = []
        """What was called, in order: the names of system calls."""
        self.crashed = False
        self._broken = ""
        self._handles: set[int] = set()
        self._synced_files: list[IO[bytes]] = []
        """Every file that was forced, open, so that no other one gets its inode."""
        self._durable = _DurableState()
        self._real = {name: getattr(os, name) for name in _CALLS}
        self._real_open = io.open
        self._patch = pytest.MonkeyPatch()

    def __enter__(self) -> Self:
        for path in [self.directory, *self.directory.rglob("*")]:
            self._mark_durable(path)
        for name in _CALLS:
            self._patch.setattr(os, name, self._make_replacement(name))
        self._patch.setattr(io, "open", self._open)
        self._patch.setattr(builtins, "open", self._open)
        return self

    def __exit__(self, *_: object) -> None:
        self._patch.undo()
        for file in self._synced_files:
            file.close()

    def heal(self) -> None:
        """The disk is well again."""
        self.at, self._broken = -1, ""

    # Calls ----------------------------------------------------------------------------------------------------------

    def _is_watched(self, first: Any) -> bool:
        if isinstance(first, int):
            return first in self._handles
        return Path(os.fsdecode(first)).absolute().is_relative_to(self.directory)

    def _make_replacement(self, name: str) -> Callable[..., Any]:
        real = self._real[name]

        def called(first: Any, *more: Any, **options: Any) -> Any:
            if not self._is_watched(first):
                return real(first, *more, **options)
            if name == "open" and not (more and more[0] & _CHANGES):
                if self.crashed:
                    raise Crash
                handle = real(first, *more, **options)
                self._handles.add(handle)
                return handle
            data = more[0] if name == "write" else b""
            size = self._inject_fault(name, len(data))
            if name == "write":
                return self._after_write(real(first, data[:size]), len(data))
            found = None if "sync" in name else real(first, *more, **options)  # `left` knows what was forced.
            if name == "open":
                self._handles.add(found)
            elif name in ("fsync", "fdatasync"):
                for path in self._find_paths(first):
                    self._mark_durable(path)
            return found

        return called

    def _inject_fault(self, name: str, size: int = 0) -> int:
        """One more call. How many bytes of a write are taken; what ends it in another way is raised."""
        if self.crashed:
            raise Crash
        number = len(self.calls)
        self.calls.append(name)
        if number != self.at and name != self._broken:
            return size
        if self.kind == "crash":
            if name != "write":
                self._crash()
            return size // 2
        if self.persistent:
            self._broken = name
        if self.kind == "error":
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return (size + 1) // 2 if self.kind == "short" else size // 2

    def _after_write(self, done: int, asked: int) -> int:
        """A write took `done` bytes of what was asked."""
        if done < asked:
            if self.kind == "crash":
                self._crash()
            if self.kind == "full":
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return done

    def _crash(self) -> None:
        self.crashed = True
        raise Crash

    def _open(self, file: Any, mode: str = "r", buffering: int = -1, *texts: Any, **options: Any) -> IO[Any]:
        """`open`: what is written to our files goes through `_Raw`."""
        changes = any(letter in mode for letter in "wax+")
        ours = file in self._handles if isinstance(file, int) else self._is_watched(file)
        if not ours or not changes:
            return self._real_open(file, mode, buffering, *texts, **options)
        if not isinstance(file, int):
            self._inject_fault("open")
        raw = _FaultyRawFile(self, file, mode.replace("b", "").replace("t", ""), options.pop("closefd", True))
        self._handles.add(raw.fileno())
        if buffering == 0:
            return raw  # type: ignore[return-value]
        buffered = io.BufferedRandom(raw) if "+" in mode else io.BufferedWriter(raw)
        return buffered if "b" in mode else io.TextIOWrapper(buffered, *texts, **options)

    def write(self, take: Callable[[memoryview], int], data: Any) -> int:
        """A write of a file object."""
        view = memoryview(data).cast("B")
        return self._after_write(take(view[: self._inject_fault("write", len(view))]), len(view))

    def truncate(self) -> None:
        """A file object is about to be cut."""
        self._inject_fault("ftruncate")

    # What lasts -----------------------------------------------------------------------------------------------------

    def _find_paths(self, handle: int) -> list[Path]:
        """Where an open file is: nowhere when it was removed."""
        wanted = os.fstat(handle).st_ino
        return [path for path in [self.directory, *self.directory.rglob("*")] if path.lstat().st_ino == wanted]

    def _mark_durable(self, path: Path) -> None:
        status = path.lstat()
        if stat.S_ISDIR(status.st_mode):
            self._durable.names[path] = {one.name: one.lstat().st_ino for one in path.iterdir()}
        elif stat.S_ISREG(status.st_mode):
            if status.st_ino not in self._durable.data:
                self._synced_files.append(self._real_open(path, "rb"))
            with self._real_open(path, "rb") as file:
                self._durable.data[status.st_ino] = file.read()

    def files_after_power_loss(self, names_last: bool) -> dict[Path, bytes]:
        """The files after a loss of power, of whose bytes only what was forced is there. names_last: names are as they were
        given last, and not as they were when their folder was forced."""
        found: dict[Path, bytes] = {}
        folders = [self.directory]
        for folder in folders:
            names = {one.name: one.lstat().st_ino for one in folder.iterdir()} if folder.exists() else {}
            if not names_last or not folder.exists():
                names = self._durable.names.get(folder, {})
            for name, inode in names.items():
                if inode in self._durable.data:
                    found[folder / name] = self._durable.data[inode]
                elif folder / name in self._durable.names or (folder / name).is_dir():
                    folders.append(folder / name)
                else:
                    found[folder / name] = b""
        return found


class _FaultyRawFile(io.FileIO):
    """A file that is written without a buffer, through the disk that may fail."""

    def __init__(self, disk: FaultyDisk, file: Any, mode: str, closefd: bool) -> None:
        self._disk = disk
        super().__init__(file, mode, closefd)

    def write(self, data: Any) -> int:
        return self._disk.write(lambda view: super(_FaultyRawFile, self).write(view) or 0, data)

    def truncate(self, size: int | None = None) -> int:
        self._disk.truncate()
        return super().truncate(size)


# All faults of a scenario ---------------------------------------------------------------------------------------------


@dataclass
class FaultCase:
    """One run with one fault. notes: whatever the scenario noted before it ended."""

    disk: FaultyDisk
    notes: Any
    call: str
    """Which call failed: its number, its name, and how."""

    def directories_after_restart(self) -> Iterator[tuple[str, Path]]:
        """Folders as a restart would find them, each with a name for messages. After an error the process lives, and may be
        killed or lose its power later: so these are looked at for every kind of fault."""
        folder = self.disk.directory
        for name, names_last in (("power lost", False), ("power lost, names kept", True)):
            other = folder.with_name(f"{folder.name}-{'names' if names_last else 'power'}")
            other.mkdir()
            for path, data in self.disk.files_after_power_loss(names_last).items():
                place = other / path.relative_to(folder)
                place.parent.mkdir(parents=True, exist_ok=True)
                place.write_bytes(data)
            yield f"{self.call}, {name}", other
            shutil.rmtree(other)
        yield f"{self.call}, killed", folder


def every_fault(
    place: Path,
    scenario: Callable[[FaultyDisk, Any], None],
    new_notes: Callable[[], Any],
    *,
    persistent: bool = False,
    before: Path | None = None,
) -> Iterator[FaultCase]:
    """Run a scenario once for each call that it makes to its disk and each way in which that can fail.

    scenario(disk, notes): works below `disk.folder`, and notes what it was told. A fault may end it with Crash, and with no
    other exception. new_notes: makes the notes of one run. before: the folder is a copy of this one; else it is empty.
    """
    folder = place / "whole"
    _prepare_directory(folder, before)
    with FaultyDisk(folder) as disk:
        scenario(disk, new_notes())
    calls = disk.calls
    assert calls, "the scenario writes nothing"
    for number, name in enumerate(calls):
        for kind in KINDS:
            if kind in _ONLY_WRITES and name != "write":
                continue
            folder = place / f"{number}-{kind}"
            _prepare_directory(folder, before)
            notes = new_notes()
            with FaultyDisk(folder, number, kind, persistent=persistent) as disk:
                try:
                    scenario(disk, notes)
                except Crash:
                    assert disk.crashed
            assert disk.calls[number] == name, "the scenario does not do the same each time"
            yield FaultCase(disk, notes, f"call {number} ({name}): {kind}")
            shutil.rmtree(folder)


def _prepare_directory(folder: Path, before: Path | None) -> None:
    if before is None:
        folder.mkdir()
    else:
        shutil.copytree(before, folder)
