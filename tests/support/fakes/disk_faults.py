"""In-process disk fault injection: fails each call that writes below one directory, one call per run.

    for case in every_fault(tmp_path, scenario, Progress):        # runs scenario(disk, Progress()) per call and fault
        for name, directory in case.directories_after_restart():  # what a restart would find
            ...

A scenario writes below `disk.directory` and records what was acknowledged. While it runs, `open` and the `os` functions
that modify files are replaced; paths outside the directory are unaffected. The faults are errors (EIO, or ENOSPC in the
middle of a write), short writes, and crashes. After a crash no call has any effect, so code that would not run in a
dead process (`finally`, other threads) leaves no trace. Closing a file that is open for writing can fail too, as
on NFS, and then still releases the descriptor, as on Linux.

A killed process leaves everything that it wrote. A power loss leaves what was fsynced, and anything from none to all of
the rest (`disk_model.py`). Both extremes are tested, as well as directory entries that survive without their data.
"""

import builtins
import errno
import io
import os
import shutil
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, Literal, Self

import pytest

from tests.support.fakes.disk_model import DiskModel, write_files

FaultKind = Literal["error", "full", "short", "crash"]
KINDS: tuple[FaultKind, ...] = ("error", "full", "short", "crash")
_ONLY_WRITES: tuple[FaultKind, ...] = ("full", "short")
_CALLS = ("open", "close", "write", "fsync", "fdatasync", "ftruncate", "truncate")
_CALLS += ("replace", "rename", "unlink", "remove", "mkdir", "rmdir", "link")
CLEANUP_CALLS = ("close", "unlink", "ftruncate")
"""The calls with which a program cleans up after an error."""
_CHANGES = os.O_WRONLY | os.O_RDWR


class Crash(BaseException):
    """The simulated process has crashed."""


class FaultyDisk:
    """A context manager that intercepts writes below `directory`.

    Call number `at` (from 0) fails in the way that `kind` names. With `persistent`, later calls of the same name fail
    too, until `heal`. The calls named in `spreads_to` fail with EIO from that first fault until `heal`.
    """

    def __init__(
        self,
        directory: Path,
        at: int = -1,
        kind: FaultKind = "error",
        *,
        persistent: bool = False,
        spreads_to: Collection[str] = (),
    ) -> None:
        self.directory = directory
        self.at, self.kind, self.persistent, self.spreads_to = at, kind, persistent, spreads_to
        self.calls: list[str] = []
        """The names of the system calls made, in order."""
        self.crashed = False
        self._broken = ""
        self._has_failed = False
        self._handles: set[int] = set()
        self.writable_handles: set[int] = set()
        """The descriptors that are open for writing."""
        self.files_after_power_loss: dict[bool, dict[Path, bytes]] = {}
        """The fsynced data at the end of the context, by whether the directories keep their latest entries."""
        self._real = {name: getattr(os, name) for name in _CALLS}
        self._real_open = io.open
        self._patch = pytest.MonkeyPatch()

    def __enter__(self) -> Self:
        self._model = DiskModel(self.directory)
        for name in _CALLS:
            self._patch.setattr(os, name, self._make_replacement(name))
        self._patch.setattr(io, "open", self._open)
        self._patch.setattr(builtins, "open", self._open)
        return self

    def __exit__(self, *_: object) -> None:
        self._patch.undo()
        self.writable_handles.clear()
        self.files_after_power_loss[False] = self._model.read_after_power_loss(lambda: False)
        self.files_after_power_loss[True] = self._model.read_after_power_loss(lambda: True)
        self._model.close()

    def heal(self) -> None:
        """Stop injecting faults."""
        self.at, self._broken, self._has_failed = -1, "", False

    def break_calls(self, *names: str) -> None:
        """Make the calls with these `names`, and no others, fail with EIO from now on."""
        self.spreads_to, self._has_failed = names, True

    # Intercepted calls ------------------------------------------------------------------------------------------------

    def _is_watched(self, first: Any) -> bool:
        """Return whether `first`, a path or file descriptor, is below the watched directory."""
        if isinstance(first, int):
            return first in self._handles
        return Path(os.fsdecode(first)).absolute().is_relative_to(self.directory)

    def _make_replacement(self, name: str) -> Callable[..., Any]:
        """Return a wrapper of `os.<name>` that injects faults and tracks what is durable."""
        real = self._real[name]

        def called(first: Any, *more: Any, **options: Any) -> Any:
            if not self._is_watched(first):
                return real(first, *more, **options)
            if name == "close":
                real(first)
                return self.on_closed(first)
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
            found = None if "sync" in name else real(first, *more, **options)  # Durability is only simulated.
            if name == "open":
                self._handles.add(found)
                self.writable_handles.add(found)
            elif name in ("fsync", "fdatasync"):
                self._model.fsync(first)
            return found

        return called

    def _inject_fault(self, name: str, size: int = 0) -> int:
        """Record a call, and raise its fault if one is due. Return how many of a write's `size` bytes to accept."""
        if self.crashed:
            raise Crash
        number = len(self.calls)
        self.calls.append(name)
        if self._has_failed and name in self.spreads_to:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        if number != self.at and name != self._broken:
            return size
        if self.kind == "crash":
            if name != "write":
                self._crash()
            return size // 2
        self._has_failed = self.kind != "short"
        if self.persistent:
            self._broken = name
        if self.kind == "error":
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return (size + 1) // 2 if self.kind == "short" else size // 2

    def _after_write(self, done: int, requested: int) -> int:
        """Return `done`, the bytes that a write of `requested` bytes stored, or complete the fault of a partial write."""
        if done < requested:
            if self.kind == "crash":
                self._crash()
            if self.kind == "full":
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return done

    def _crash(self) -> None:
        self.crashed = True
        raise Crash

    def _open(self, file: Any, mode: str = "r", buffering: int = -1, *texts: Any, **options: Any) -> IO[Any]:
        """Replace `open`, so that writes to watched files go through `_FaultyRawFile`."""
        changes = any(letter in mode for letter in "wax+")
        ours = file in self._handles if isinstance(file, int) else self._is_watched(file)
        if not ours or not changes:
            return self._real_open(file, mode, buffering, *texts, **options)
        if not isinstance(file, int):
            self._inject_fault("open")
        raw = _FaultyRawFile(self, file, mode.replace("b", "").replace("t", ""), options.pop("closefd", True))
        self._handles.add(raw.fileno())
        self.writable_handles.add(raw.fileno())
        if buffering == 0:
            return raw  # type: ignore[return-value]
        buffered = io.BufferedRandom(raw) if "+" in mode else io.BufferedWriter(raw)
        return buffered if "b" in mode else io.TextIOWrapper(buffered, *texts, **options)

    def write(self, take: Callable[[memoryview], int], data: Any) -> int:
        """Perform a file object's write of `data` through `take`, subject to faults."""
        view = memoryview(data).cast("B")
        return self._after_write(take(view[: self._inject_fault("write", len(view))]), len(view))

    def truncate(self) -> None:
        """Record a file object's truncation, subject to faults."""
        self._inject_fault("ftruncate")

    def on_closed(self, handle: int) -> None:
        """Record that `handle` has been released, and raise the fault of that call if one is due."""
        self._handles.discard(handle)
        if handle in self.writable_handles:
            self.writable_handles.remove(handle)
            self._inject_fault("close")


class _FaultyRawFile(io.FileIO):
    """An unbuffered file whose writes go through a `FaultyDisk`."""

    def __init__(self, disk: FaultyDisk, file: Any, mode: str, closefd: bool) -> None:
        self._disk = disk
        super().__init__(file, mode, closefd)

    def write(self, data: Any) -> int:
        return self._disk.write(lambda view: super(_FaultyRawFile, self).write(view) or 0, data)

    def truncate(self, size: int | None = None) -> int:
        self._disk.truncate()
        return super().truncate(size)

    def close(self) -> None:
        if not self.closed:
            handle = self.fileno()
            super().close()
            self._disk.on_closed(handle)


# All faults of a scenario ---------------------------------------------------------------------------------------------


@dataclass
class FaultCase:
    """One run with one fault. `notes` is what the scenario recorded before it ended."""

    disk: FaultyDisk
    notes: Any
    call: str
    """The call that failed: its number, its name and the kind of fault."""

    def directories_after_restart(self) -> Iterator[tuple[str, Path]]:
        """Yield (description, directory) for each state that a restart could find.

        A process that survives an error may still be killed or lose power later, so all states apply to every kind of
        fault.
        """
        directory = self.disk.directory
        for name, keep_latest_names in (("power lost", False), ("power lost, names kept", True)):
            other = directory.with_name(f"{directory.name}-{'names' if keep_latest_names else 'power'}")
            write_files(other, self.disk.files_after_power_loss[keep_latest_names])
            yield f"{self.call}, {name}", other
            shutil.rmtree(other)
        yield f"{self.call}, killed", directory


def every_fault(
    root: Path,
    scenario: Callable[[FaultyDisk, Any], None],
    new_notes: Callable[[], Any],
    *,
    persistent: bool = False,
    spreads_to: Collection[str] = (),
    before: Path | None = None,
) -> Iterator[FaultCase]:
    """Run `scenario` once for each disk call that it makes and each way in which that call can fail.

    `scenario(disk, notes)` works below `disk.directory` and records acknowledgements in `notes`, which `new_notes`
    creates for each run. A fault may end it with Crash, but with no other exception. The directory starts as a copy of
    `before`, or empty.
    """
    directory = root / "whole"
    _prepare_directory(directory, before)
    with FaultyDisk(directory) as disk:
        scenario(disk, new_notes())
    calls = disk.calls
    assert calls, "the scenario writes nothing"
    for number, name in enumerate(calls):
        for kind in KINDS:
            if kind in _ONLY_WRITES and name != "write":
                continue
            directory = root / f"{number}-{kind}"
            _prepare_directory(directory, before)
            notes = new_notes()
            with FaultyDisk(directory, number, kind, persistent=persistent, spreads_to=spreads_to) as disk:
                try:
                    scenario(disk, notes)
                except Crash:
                    assert disk.crashed
            assert disk.calls[number] == name, "the scenario is not deterministic"
            yield FaultCase(disk, notes, f"call {number} ({name}): {kind}")
            shutil.rmtree(directory)


def _prepare_directory(directory: Path, before: Path | None) -> None:
    """Create `directory`, as a copy of `before` if that is given."""
    if before is None:
        directory.mkdir()
    else:
        shutil.copytree(before, directory)
