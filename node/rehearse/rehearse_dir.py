"""The directory that the nodes of a test cluster share with the program that controls them (`rehearse-dir`).

Performs I/O: files. It holds the state that must be the same on all nodes at once, or outlive a killed node:

    clock       the adjusted clock, which a restarted node needs before it loads keys with TTLs
    start-N     when the clock that waited for the first request has started
    control     the address of the control port, for error messages
    temporary   exists if the cluster's files are deleted at its end, so that they need no fsync
    used-PORT   exists while the node on that port has had a client's request since its last reset
    fault-HEX   one byte for each request that has matched an injected fault or a breakpoint
    trace       the requests of an explored block (`trace.py`)
    commands    all commands of applications, for `pytest --hashslot-plan`
    refusals/   the requests that a target has refused (`engine/refusal_log.py`)
    lock        on Windows, locked by the node that is appending to one of these files
"""

import errno
import os
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from functools import cached_property
from importlib import import_module
from pathlib import Path
from types import ModuleType

from hashslot.node.base.files import open_descriptor
from hashslot.node.state.adjustable_clock import ClockState

DIRECTORY_NAME = "rehearse"
"""Its name in the cluster's directory."""
CATALOG_RESTORED = b"catalog"
"""In the reply to RESET: the index definitions had changed, so another node may have passed them on since its own reset."""
_MSVCRT = import_module("msvcrt") if sys.platform == "win32" else None
_LOCK_ATTEMPTS = 5000
_LOCK_PAUSE_S = 0.001


class RehearseDirectory:
    """Reads and writes the shared files."""

    def __init__(self, path: str | Path) -> None:
        """Represent the existing directory `path`, which a test cluster's nodes share with the program that runs them."""
        self._path = Path(path)

    def read_clock(self) -> ClockState:
        """Return the shifted or frozen test clock that `write_clock` has saved, or else the unmodified system clock.

        A node must adopt this clock when it starts.
        """
        try:
            return ClockState.decode((self._path / "clock").read_bytes())
        except OSError, ValueError:
            return ClockState()

    def write_clock(self, state: ClockState) -> None:
        """Write the shifted or frozen test clock `state` to a file, so that nodes which start later adopt it."""
        (self._path / "clock").write_bytes(state.encode())

    def start_clock(self, state: ClockState, system_ms: int) -> ClockState:
        """Start the mocked clock `state`, which has been waiting for a first request, and return the running clock.

        It starts at `system_ms`, unless another node has already recorded a start time.

        Raises: OSError if the file cannot be written.
        """
        _append(self._path / f"start-{state.start_id}", b"%d\n" % system_ms, os.O_CREAT)  # The first line counts.
        return self.read_started_clock(state)

    def read_started_clock(self, state: ClockState) -> ClockState:
        """Return the mocked clock `state`, running from the start time that a node has recorded in this directory.

        Returns `state` unchanged if no node has started that clock yet.
        """
        with suppress(FileNotFoundError, IndexError):
            if state.start_id:
                return state.start(int((self._path / f"start-{state.start_id}").read_bytes().split()[0]))
        return state

    @property
    def is_temporary(self) -> bool:
        """Whether this test cluster's files will be deleted when it stops, so that they need no fsync."""
        return (self._path / "temporary").exists()

    def mark_temporary(self) -> None:
        """Create the marker file which says that this test cluster's files will be deleted, and so need no fsync."""
        (self._path / "temporary").touch()

    def set_used(self, port: int, is_used: bool) -> None:
        """Record in a marker file whether the test node on `port` needs a reset."""
        path = f"{self._path}/used-{port}"  # This runs in every test, and pathlib would take longer than the system calls.
        if is_used:
            os.close(open_descriptor(path, os.O_WRONLY | os.O_CREAT, 0o600))
        else:
            with suppress(FileNotFoundError):
                os.unlink(path)

    def list_used_ports(self) -> set[int]:
        """Return the ports of the test nodes that need a reset, as after a client's request or to restart their TTLs."""
        return {int(name.removeprefix("used-")) for name in os.listdir(self._path) if name.startswith("used-")}

    def read_control_address(self) -> str:
        """Return the control port's `host:port`, or "" if there is no control port."""
        with suppress(OSError):
            return (self._path / "control").read_text()
        return ""

    def write_control_address(self, address: str) -> None:
        """Record the control port's `host:port`."""
        (self._path / "control").write_text(address)

    def add_match(self, name: bytes, count: int = 1) -> int:
        """Count `count` requests that match the fault `name`, and return how many have matched on all nodes, with them.

        Appending is atomic, so no two nodes get the same number.

        Raises: OSError if the file cannot be written.
        """
        return _append(self._get_fault_path(name), b"." * count, os.O_CREAT)

    def count_matches(self, name: bytes) -> int:
        """Return how many requests have matched the fault `name` on all nodes."""
        with suppress(FileNotFoundError):
            return self._get_fault_path(name).stat().st_size
        return 0

    def remove_matches(self, name: bytes) -> None:
        """Delete the file in which the nodes count the requests that have matched the injected fault `name`."""
        self._get_fault_path(name).unlink(missing_ok=True)

    @cached_property
    def trace_path(self) -> Path:
        """The path of the file to which nodes append traced requests. The program that runs the nodes creates it."""
        return self._path / "trace"

    def append_to_trace(self, line: bytes) -> None:
        """Append `line` to the trace, atomically.

        Raises: OSError if the file cannot be written.
        """
        _append(self.trace_path, line)

    @property
    def commands_path(self) -> Path:
        """The path of the file in which nodes log applications' commands. The program that runs the nodes creates it."""
        return self._path / "commands"

    def append_to_commands(self, line: bytes) -> None:
        """Atomically append `line` to the file in which all nodes log the commands of applications.

        Raises: OSError if the file cannot be written.
        """
        _append(self.commands_path, line)

    def _get_fault_path(self, name: bytes) -> Path:
        """Return the file that counts the matches of the fault `name`. Any name stays inside the directory."""
        return self._path / f"fault-{name.hex()}"


def _append(path: Path, data: bytes, flags: int = 0) -> int:
    """Append `data` atomically to the file at `path`, opened with the further `flags`. Return the offset of its end.

    The C runtime of Windows appends by seeking and then writing, so two nodes could write at the same offset without a lock.

    Raises: OSError if the file cannot be written.
    """
    handle = open_descriptor(path, os.O_WRONLY | os.O_APPEND | flags, 0o600)
    try:
        with nullcontext() if _MSVCRT is None else _hold_lock(_MSVCRT, path.with_name("lock")):
            os.write(handle, data)
            return os.lseek(handle, 0, os.SEEK_CUR)
    finally:
        os.close(handle)


@contextmanager
def _hold_lock(msvcrt: ModuleType, path: Path) -> Iterator[None]:
    """Hold a Windows lock on the file at `path` for the duration of the `with` block.

    That must be a separate lock file, because a lock on a data file would also block its readers.

    Raises: OSError if it cannot be opened, or another process holds the lock for several seconds.
    """
    handle = open_descriptor(path, os.O_WRONLY | os.O_CREAT, 0o600)
    try:
        for _ in range(_LOCK_ATTEMPTS):
            with suppress(PermissionError):
                msvcrt.locking(handle, msvcrt.LK_NBLCK, 1)  # The blocking mode would sleep for a second at a time.
                break
            time.sleep(_LOCK_PAUSE_S)
        else:
            raise TimeoutError(errno.ETIMEDOUT, "Another node holds the lock", str(path))
        try:
            yield
        finally:
            msvcrt.locking(handle, msvcrt.LK_UNLCK, 1)
    finally:
        os.close(handle)
