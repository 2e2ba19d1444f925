"""Shared by all test directories: common fixtures, parallel runs, and checks of which engine is being tested."""

import gc
import os
import signal
import sys
import tempfile
import time
from functools import cache
from pathlib import Path

import pytest
import redis.utils

from hashslot.node.native.choice import ENGINE
from hashslot.node.types.documents.json import OPEN_DOCUMENTS
from tests.support import tiers
from tests.support.certificates import good
from tests.support.patience import scale_timeout
from tests.support.processes.six_nodes import six_nodes
from tests.support.scheduling import UnitScheduling, get_start_rank
from tests.support.seeds import FUZZ_SEED, ORACLE_SEED
from tests.support.simulated.world import INSTALLATION

__all__ = ["good", "six_nodes"]

pytest_plugins = ["tests.support.determinism"]
# Hypothesis opts out of this. A nested run in this process would then warn that it cannot rewrite the imported module.
pytest.register_assert_rewrite("hypothesis")


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the option with which CI selects tests."""
    parser.addoption("--tier", choices=tiers.NAMES, help="Run only the tests of this script of CI (tests/support/tiers.py).")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """With `--tier`, do not import the files that have no test of that tier."""
    tier = config.getoption("tier")
    if tier is None or collection_path.suffix != ".py" or not collection_path.is_relative_to(config.rootpath):
        return None
    path = collection_path.relative_to(config.rootpath).as_posix()
    return None if tiers.may_select_from(tier, path) else True


def pytest_configure(config: pytest.Config) -> None:
    """Prepare the process."""
    if config.option.timeout is None:
        config.option.timeout = scale_timeout(float(config.getini("timeout")))
    # The servers that tests start must not record themselves in the user's home.
    os.environ.setdefault("HASHSLOT_RUN_DIR", os.path.join(tempfile.gettempdir(), f"hashslot.test.{os.getuid()}"))
    gc.set_threshold(20_000, 10, 10)
    # redis-py parses its own package metadata for each new client, which costs as much as connecting does.
    redis.utils.get_lib_version = cache(redis.utils.get_lib_version)


@pytest.fixture(scope="module", autouse=True)
def _freeze_earlier_objects() -> None:
    """Hide what earlier test files have left alive from the garbage collector, whose passes would take longer and longer."""
    gc.collect()
    gc.freeze()


@pytest.fixture
def no_thread_switches():
    """Let other threads run only while the test blocks. A failed allocation in xdist's thread would end the whole run."""
    interval_s = sys.getswitchinterval()
    sys.setswitchinterval(1000)
    time.sleep(2 * interval_s)  # A thread that is already waiting uses the old interval.
    yield
    sys.setswitchinterval(interval_s)


def pytest_runtest_setup() -> None:
    """Close the JSON documents of earlier tests: all nodes in a process share the queue, and work it off at `maxmemory`."""
    while OPEN_DOCUMENTS:
        OPEN_DOCUMENTS.close_oldest()


def pytest_runtest_teardown() -> None:
    """Give the nodes of later tests the real clocks and sockets again."""
    INSTALLATION.undo()


@pytest.fixture(scope="module", autouse=True)
def _restore_sigterm_handler():
    """Undo what a command that has run in this process, such as `hashslot lab`, has done to SIGTERM."""
    handler = signal.getsignal(signal.SIGTERM)
    yield
    signal.signal(signal.SIGTERM, handler)


def pytest_xdist_make_scheduler(config: pytest.Config, log: object) -> UnitScheduling | None:
    """Distribute whole files, or larger units, unless another mode was asked for."""
    return UnitScheduling(config, log) if config.getoption("dist") == "loadfile" else None


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """With `--tier`, leave out the other tiers' tests. In a parallel run, start with the longest units."""
    if tier := config.getoption("tier"):
        _select_tier(config, items, tier)
    if hasattr(config, "workerinput"):
        items.sort(key=lambda item: get_start_rank(item.nodeid))


def _select_tier(config: pytest.Config, items: list[pytest.Item], tier: str) -> None:
    """Remove the `items` that are not in `tier`.

    Raises: UsageError if tiers.py names a test that its file does not have, as after a renaming.
    """
    for path in {item.nodeid.partition("::")[0] for item in items}:
        for entry in tiers.list_named_tests(path):
            if not any(tiers.is_within(item.nodeid, entry) for item in items):
                raise pytest.UsageError(f"There is no test {entry}. Correct its entry in tests/support/tiers.py.")
    selected = {item for item in items if tiers.is_selected(tier, item.nodeid, is_real=tiers.is_marked_real(item))}
    config.hook.pytest_deselected(items=[item for item in items if item not in selected])
    items[:] = [item for item in items if item in selected]


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Report which engine was tested, and with which seeds."""
    terminalreporter.write_line(f"engine: {ENGINE}; HASHSLOT_FUZZ_SEED={FUZZ_SEED} HASHSLOT_ORACLE_SEED={ORACLE_SEED}")
