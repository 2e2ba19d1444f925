"""Finds the server program that a local cluster runs, and what its version can do. Performs I/O: a subprocess."""

import os
import re
import shutil
import subprocess

from msgspec import Struct

from hashslot.local.remote_control.messages import NotStarted
from hashslot.node.base.version import HASHSLOT_VERSION

_VERSION_TIMEOUT_S = 30
_OLDEST_VERSION = (7, 0)
"""Older servers lack `cluster-port`, without which a node cannot use free ports."""
_ATOMIC_MIGRATION_SINCE = {"hashslot": (0, 0), "Redis": (8, 4), "Valkey": (9, 0)}
_SLOT_STATS_SINCE = {"hashslot": (0, 0), "Redis": (8, 2), "Valkey": (8, 0)}
_PROTECTED_BUS_SINCE = (8, 12)


class ServerProgram(Struct, frozen=True):
    """A server with the `name` "hashslot", "Redis" or "Valkey". `path` is "" for this installation of hashslot."""

    name: str
    version: str
    path: str = ""

    def __str__(self) -> str:
        """Return the name and the version, such as "Valkey 9.1.0"."""
        return f"{self.name} {self.version}"

    @property
    def is_hashslot(self) -> bool:
        """Whether it has REHEARSE, which injects network faults, and synchronous replication."""
        return self.name == "hashslot"

    @property
    def release(self) -> tuple[int, ...]:
        """The major and the minor version."""
        return tuple(map(int, self.version.split(".")[:2]))

    @property
    def has_atomic_migration(self) -> bool:
        """Whether it can move slots other than key by key."""
        return self.release >= _ATOMIC_MIGRATION_SINCE[self.name]

    @property
    def has_slot_stats(self) -> bool:
        """Whether it measures the load of each slot."""
        return self.release >= _SLOT_STATS_SINCE[self.name]

    @property
    def required_settings(self) -> dict[str, str]:
        """The settings without which it refuses a cluster bus that has no TLS. Older releases refuse these settings."""
        is_bus_protected = self.name == "Redis" and self.release >= _PROTECTED_BUS_SINCE
        return {"cluster-bus-port-protected-mode": "no"} if is_bus_protected else {}


HASHSLOT = ServerProgram("hashslot", HASHSLOT_VERSION)


def find_server_program(name: str) -> ServerProgram:
    """Return the server that `name` stands for: "hashslot", or the name or path of a redis-server or valkey-server.

    Raises: NotStarted if there is no such program, or it is not a server that can run a local cluster.
    """
    if name.lower() == "hashslot":
        return HASHSLOT
    program = f"{name.lower()}-server" if name.lower() in ("redis", "valkey") else os.path.expanduser(name)
    path = shutil.which(program)
    if path is None:
        raise NotStarted(f"Cannot find the program {program!r}. Give the path of a redis-server or valkey-server.")
    try:
        result = subprocess.run(
            [path, "--version"], stdin=subprocess.DEVNULL, capture_output=True, timeout=_VERSION_TIMEOUT_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise NotStarted(f"Cannot run {path} --version: {error}") from None
    return parse_server_version(result.stdout.decode(errors="replace"), os.path.abspath(path))


def parse_server_version(output: str, path: str) -> ServerProgram:
    """Return the server at `path`, whose --version prints `output`. Raises: NotStarted if it is unknown or too old."""
    if "hashslot" in output:
        raise NotStarted(f'{path} is hashslot under another name. Give "hashslot", or the path of another server.')
    match = re.match(r"(Redis server|Valkey server|Server) v=(\d+\.\d+\.\S+)", output)  # Valkey 7.2 omits its name.
    if match is None:
        raise NotStarted(f"{path} is not a redis-server or valkey-server. Its --version prints {output[:60]!r}.")
    server = ServerProgram("Redis" if match[1] == "Redis server" else "Valkey", match[2], path)
    if server.release < _OLDEST_VERSION:
        raise NotStarted(f"{path} is {server}. Use version 7.0 or later.")
    return server
