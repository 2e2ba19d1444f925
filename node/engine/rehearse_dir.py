"""The directory that the nodes of a test cluster share with the program that controls them (`rehearse-dir`).

Performs I/O: files. It holds the state that must be the same on all nodes at once, or outlive a killed node:

    clock       the adjusted clock, which a restarted node needs before it loads keys with TTLs
    control     the address of the control port, for error messages
    fault-HEX   one byte for each request that has matched an injected fault
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from hashslot.node.engine.adjustable_clock import ClockState
from hashslot.node.persistence.files import open_descriptor

if TYPE_CHECKING:
    from hashslot.node.engine.client import Client
    from hashslot.node.settings.config import Config

DIRECTORY_NAME = "rehearse"
"""Its name in the cluster's directory."""
CONTROL_CLIENT_NAME = b"hashslot-control"
"""The CLIENT SETNAME of the controlling program's connections, which injected faults do not affect."""


def uses_original_names(client: Client, config: Config) -> bool:
    """Return whether `rename-command` does not apply to `client`: it is this node's primary, or controls a test server."""
    return client.is_primary or (config.enable_rehearse_command and client.name == CONTROL_CLIENT_NAME)


class RehearseDirectory:
    """Reads and writes the shared files."""

    def __init__(self, path: str | Path) -> None:
        """Use the existing directory at `path`."""
        self._path = Path(path)

    def read_clock(self) -> ClockState:
        """Return the clock that a starting node must adopt. It is the system's if none has been written."""
        try:
            offset_ms, frozen_ms, real_timeouts = map(int, (self._path / "clock").read_text().split())
        except (OSError, ValueError):
            return ClockState()
        return ClockState(offset_ms, frozen_ms, bool(real_timeouts))

    def write_clock(self, state: ClockState) -> None:
        """Record the clock for the nodes that start from now on."""
        (self._path / "clock").write_text(f"{state.offset_ms} {state.frozen_ms} {state.real_timeouts:d}")

    def read_control_address(self) -> str:
        """Return the control port's `host:port`, or "" if there is no control port."""
        with suppress(OSError):
            return (self._path / "control").read_text()
        return ""

    def write_control_address(self, address: str) -> None:
        """Record the control port's `host:port`."""
        (self._path / "control").write_text(address)

    def add_match(self, name: bytes) -> int:
        """Count a request that matches the fault `name`, and return how many have matched on all nodes, including it.

        Appending is atomic, so no two nodes get the same number.

        Raises: OSError if the file cannot be written.
        """
        handle = open_descriptor(self._get_fault_path(name), os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
        try:
            os.write(handle, b".")
            return os.lseek(handle, 0, os.SEEK_CUR)
        finally:
            os.close(handle)

    def count_matches(self, name: bytes) -> int:
        """Return how many requests have matched the fault `name` on all nodes."""
        with suppress(FileNotFoundError):
            return self._get_fault_path(name).stat().st_size
        return 0

    def remove_matches(self, name: bytes) -> None:
        """Delete the count of the fault `name`."""
        self._get_fault_path(name).unlink(missing_ok=True)

    def _get_fault_path(self, name: bytes) -> Path:
        """Return the file that counts the matches of the fault `name`. Any name stays inside the directory."""
        return self._path / f"fault-{name.hex()}"
