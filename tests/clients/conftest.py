"""Helpers shared by the client tests. The cluster that they use is defined in `six_nodes`."""

from __future__ import annotations

import importlib
import os
import shutil
from typing import Any

import pytest

from tests.clients.six_nodes import RUN, SixNodes, wait_until_replicas_listed

__all__ = ["BIG", "RUN", "SixNodes", "require_library", "wait_until_replicas_listed", "require_tool"]

BIG = bytes(range(256)) * 40960
"""10 MiB containing every byte value."""


def _skip_or_fail(text: str) -> None:
    if os.environ.get("CI"):
        pytest.fail(text)
    pytest.skip(text)


def require_library(name: str, package: str) -> Any:
    """Import and return a client library. If it is missing, fail in CI and skip elsewhere."""
    try:
        return importlib.import_module(name)
    except ImportError:
        _skip_or_fail(f"{name} is missing: pip install {package}")


def require_tool(name: str, package: str) -> str:
    """Return the path of a program. If it is missing, fail in CI and skip elsewhere."""
    found = shutil.which(name)
    if found is None:
        _skip_or_fail(f"{name} is missing: apt-get install {package}")
        raise AssertionError
    return found
