"""A synchronous cluster as a fixture, and the seed in the report of each failed simulation test."""

import pytest

from tests.support.checked_world import CheckedWorld
from tests.system.simulation.shards import Shard


@pytest.fixture
def shard() -> Shard:
    return Shard()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]):  # type: ignore[no-untyped-def]
    """Add the seed and simulated time of each world that a failed test created to its report."""
    outcome = yield
    report = outcome.get_result()
    if report.when == "call" and report.failed:
        report.sections.append(("simulation", "\n".join(str(world) for world in CheckedWorld.instances)))
    if report.when == "teardown":
        CheckedWorld.instances.clear()
