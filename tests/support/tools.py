"""Locates the checkout, and the programs and libraries that tests need. A missing one skips a test, or fails it in CI.

Debian provides redis-server 7.0. Newer servers come from conda-forge, each in its own directory in the checkout:

    micromamba create -p .servers/redis -c conda-forge redis-server=8.8
    micromamba create -p .servers/valkey -c conda-forge valkey-server=9.1

The servers in `OPTIONAL` are compared with `redis-version` or `valkey-version` if they are installed in the same way.
The tests of migration and of backups need Redis 6.2.
"""

import importlib
import os
import shutil
from pathlib import Path
from types import ModuleType
from typing import NoReturn

import pytest

ROOT = Path(__file__).resolve().parents[2]
SERVERS_DIR = ROOT / ".servers"
IN_CI = bool(os.environ.get("CI"))
OPTIONAL = ("redis-6.2", "redis-7.2", "redis-7.4", "redis-8.6", "valkey-9.0")
INSTALL = {
    **{kind: f"micromamba create -p .servers/{kind} -c conda-forge {kind.replace('-', '-server=')}" for kind in OPTIONAL},
    "redis": "apt-get install redis-server",
    "redis8": "micromamba create -p .servers/redis -c conda-forge redis-server=8.8",
    "valkey": "micromamba create -p .servers/valkey -c conda-forge valkey-server=9.1",
}


def find(kind: str) -> str | None:
    """Return the path of "redis" (7.0), "redis8" (8.8), "valkey" (9.1) or one of `OPTIONAL`, or None if it is missing."""
    if kind in OPTIONAL:
        return shutil.which(f"{kind.partition('-')[0]}-server", path=SERVERS_DIR / kind / "bin")
    if kind == "redis":
        return shutil.which("redis-server")
    if kind == "redis8":
        return shutil.which("redis-server", path=SERVERS_DIR / "redis" / "bin")
    return shutil.which("valkey-server", path=SERVERS_DIR / "valkey" / "bin") or shutil.which("valkey-server")


def skip_or_fail(reason: str) -> NoReturn:
    """Skip the test because a tool is missing, or fail it in CI."""
    if IN_CI:
        pytest.fail(reason, pytrace=False)
    pytest.skip(reason)


def require_library(name: str, package: str) -> ModuleType:
    """Import and return the module `name`, which pip installs as `package`."""
    try:
        return importlib.import_module(name)
    except ImportError:
        skip_or_fail(f"{name} is missing: pip install {package}")


def require_tool(name: str, package: str) -> str:
    """Return the path of the program `name`, which Debian has in `package`."""
    return shutil.which(name) or skip_or_fail(f"{name} is missing: apt-get install {package}")
