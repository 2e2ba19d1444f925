"""Command lines and environments for subprocesses that run this installation of hashslot."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from pathlib import Path

IMPORT_ROOT = str(Path(__file__).absolute().parents[3])
"""The directory that contains the `hashslot` package. In a checkout, resolving links would give the wrong one."""


def build_node_command(arguments: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    """Return the command line and environment that run `hashslot node` with `arguments` in a new process."""
    return build_hashslot_command(["node", *arguments])


def build_hashslot_command(args: Sequence[str]) -> tuple[list[str], dict[str, str]]:
    """Return the command line and environment that run `hashslot` with `args`, whether it is installed or in a checkout.

    The user's PYTHONPATH is preserved, because dependencies may be installed there (`pip install --target`).
    The working directory is not searched (`-P`), because it may hold another copy of hashslot.
    """
    path = os.pathsep.join([IMPORT_ROOT, *filter(None, [os.environ.get("PYTHONPATH")])])
    return [sys.executable, "-P", "-m", "hashslot", *args], {**os.environ, "PYTHONPATH": path}


def can_fork_without_exec() -> bool:
    """Return whether a forked copy of this process can safely run a node.

    Windows has no fork. On macOS, system libraries, including the one that looks up host names, can crash in the copy.
    """
    return hasattr(os, "fork") and sys.platform != "darwin"
