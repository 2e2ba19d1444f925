"""What tests in several rooms share: one cluster of six nodes for a whole session, and the engine that they run on."""

import pytest

from deploy.build_native import is_outdated
from hashslot.node.engine.choice import ENGINE, NATIVE
from tests.clients.six_nodes import six_nodes

__all__ = ["six_nodes"]


def pytest_configure() -> None:
    """Test what is written, not what was compiled before."""
    if NATIVE and is_outdated():
        raise pytest.UsageError("the native engine is older than its sources: python deploy/build_native.py")


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Say which of the two engines was tested."""
    terminalreporter.write_line(f"engine: {ENGINE}")
