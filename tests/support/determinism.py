"""A pytest plugin that keeps the tests of real processes apart from the others.

A test of the first tier must not depend on the machine's load, so it fails if it connects a socket. Only the timeout of a
test with the mark `real` may be retried. With `--timeouts-to FILE`, a run that has reached every test, and has had no other
failure, lists these tests in FILE.
"""

import socket
import subprocess
from collections.abc import Generator
from pathlib import Path

import pytest
import redis

from tests.support.patience import DeadlineExceeded
from tests.support.tiers import is_in_first_tier, is_marked_real

_TIMEOUTS = (DeadlineExceeded, subprocess.TimeoutExpired, TimeoutError, redis.TimeoutError)


def _refuse_connection(_socket: socket.socket, address: object) -> None:
    pytest.fail(f"This test connects to {address}. Use simulated nodes, or mark it with `pytest.mark.real`.")


def _is_timeout(error: BaseException) -> bool:
    """Return whether `error` is a timeout, other than one of the cleanup after a failed assertion."""
    earlier = error.__context__
    while earlier is not None:
        if type(earlier) is AssertionError:
            return False
        earlier = earlier.__context__
    is_past_limit = isinstance(error, pytest.fail.Exception) and "from pytest-timeout" in str(error)
    return is_past_limit or isinstance(error, _TIMEOUTS)


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the option with which CI learns what it may retry."""
    parser.addoption("--timeouts-to", type=Path, help="List the failed tests in this file, if all of them may be retried.")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Refuse connections while a test of the first tier runs."""
    with pytest.MonkeyPatch.context() as patch:
        if is_in_first_tier(item.nodeid, is_real=is_marked_real(item)):
            patch.setattr(socket.socket, "connect", _refuse_connection)
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Note in each report whether its failure may be retried. Only the report reaches the controller of a parallel run."""
    report = yield
    report.may_retry = call.excinfo is not None and is_marked_real(item) and _is_timeout(call.excinfo.value)
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, exitstatus: int, config: pytest.Config) -> None:
    """Write the file of `--timeouts-to`."""
    path = config.getoption("timeouts_to")
    failures = [*terminalreporter.getreports("failed"), *terminalreporter.getreports("error")]
    is_complete = exitstatus == pytest.ExitCode.TESTS_FAILED and not config.getoption("maxfail")
    if path and is_complete and all(getattr(each, "may_retry", False) for each in failures):
        path.write_text("".join(f"{each.nodeid}\n" for each in failures), encoding="utf-8")
