"""Locates the real servers that tests compare hashslot with.

Debian provides redis-server 7.0. Newer servers come from conda-forge, each in its own directory in the checkout:

    micromamba create -p .servers/redis -c conda-forge redis-server=8.8
    micromamba create -p .servers/valkey -c conda-forge valkey-server=9.1
"""

from __future__ import annotations

import shutil
from pathlib import Path

SERVERS_DIR = Path(__file__).resolve().parent.parent / ".servers"
INSTALL = {
    "redis": "apt-get install redis-server",
    "redis8": "micromamba create -p .servers/redis -c conda-forge redis-server=8.8",
    "valkey": "micromamba create -p .servers/valkey -c conda-forge valkey-server=9.1",
}


def find(kind: str) -> str | None:
    """Return the path of "redis" (7.0), "redis8" (8.8) or "valkey" (9.1), or None if it is not installed."""
    if kind == "redis":
        return shutil.which("redis-server")
    if kind == "redis8":
        return shutil.which("redis-server", path=SERVERS_DIR / "redis" / "bin")
    return shutil.which("valkey-server", path=SERVERS_DIR / "valkey" / "bin") or shutil.which("valkey-server")
