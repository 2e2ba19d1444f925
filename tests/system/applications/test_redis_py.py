"""Runs parts of redis-py's own test suite: every test that passes on a real server must pass on hashslot.

The tests come from redis-py's sdist, which is downloaded on first use and cached with the application environments.
"""

from pathlib import Path

import pytest

from tests.support.processes.environments import ensure_sources
from tests.support.processes.servers import start
from tests.system.applications.redis_py_suite import PACKAGES, VERSION, require_redis_py_tests, run_suite

pytestmark = pytest.mark.real

TESTS = {
    "scripts": (
        "redis",
        100,
        "test_scripting.py test_function.py test_lock.py test_asyncio/test_scripting.py test_asyncio/test_lock.py",
    ),
    "caches": (
        "redis8",
        40,
        "test_cache.py test_commands.py test_asyncio/test_commands.py -k TestCache|tracking|getredir",
    ),
    "users": ("redis8", 50, "test_commands.py test_asyncio/test_commands.py -k acl|auth|client_kill"),
    "monitoring": (
        "redis",
        100,
        "test_commands.py test_asyncio/test_commands.py test_monitor.py test_asyncio/test_monitor.py "
        "-k slowlog|latency|info|client|monitor|module|shutdown|resetstat|lastsave|time",
    ),
}
"""Per subject: the reference server, the minimum number of passing tests, and the pytest selection.

Tests for versions newer than the one we report are skipped.
"""


def run_suite_against(kind: str, directory: Path, selection: str) -> dict[str, str]:
    """Start a server of `kind`, run the selected tests against it, and return each test's outcome."""
    python, sources = ensure_sources(VERSION, PACKAGES)
    with start(kind, directory, *(["--enable-debug-command", "yes"])) as server:
        return run_suite(python, sources, selection, f"--redis-url=redis://127.0.0.1:{server.port}/0")


@pytest.mark.parametrize("subject", TESTS)
def test_redis_py_tests_that_pass_on_a_real_server_pass_on_hashslot(subject: str, tmp_path: Path) -> None:
    require_redis_py_tests()
    reference, min_passed, selection = TESTS[subject]
    theirs, ours = run_suite_against(reference, tmp_path, selection), run_suite_against("hashslot", tmp_path, selection)
    passed = {name for name, result in theirs.items() if result == "PASSED"}
    assert {name: result for name, result in ours.items() if name in passed and result != "PASSED"} == {}
    assert len(passed & ours.keys()) > min_passed
