"""Shared by all test directories: the session's six-node cluster, and checks of which engine is being tested."""

import pytest

from deploy.build_native import is_outdated
from hashslot.node.engine.choice import ENGINE, NATIVE
from hashslot.node.types.json import OPEN_DOCUMENTS
from tests.support.certificates import good
from tests.support.six_nodes import six_nodes

__all__ = ["good", "six_nodes"]


def pytest_configure() -> None:
    """Refuse to run if the compiled native engine is older than its sources."""
    if NATIVE and is_outdated():
        raise pytest.UsageError("the native engine is older than its sources: python deploy/build_native.py")


def pytest_runtest_setup() -> None:
    """Close the JSON documents of earlier tests: all nodes in a process share the queue, and work it off at `maxmemory`."""
    while OPEN_DOCUMENTS:
        OPEN_DOCUMENTS.close_oldest()


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Report which engine was tested."""
    terminalreporter.write_line(f"engine: {ENGINE}")
