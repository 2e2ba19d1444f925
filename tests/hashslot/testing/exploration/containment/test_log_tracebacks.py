"""An application that logs with structlog does not render its tracebacks with rich during an exploration."""

import pytest

from tests.support.processes.environments import ensure_python_environment

pytestmark = pytest.mark.real
pytest_plugins = ["pytester"]

TEST = """
import structlog

def test_log(redis_node, redis_node_proc):
    def render():
        return structlog.dev.ConsoleRenderer()(None, "error", {"event": "failed", "exc_info": ConnectionError("lost")})

    plain = "\\nConnectionError: lost"
    with redis_node_proc.explore(faults="closed"):
        redis_node.get("a")
        assert render().endswith(plain)
    assert not render().endswith(plain)
"""


def test_tracebacks_are_plain_only_inside_a_block(run):
    run.syspathinsert(next(ensure_python_environment(["structlog==26.1.0"]).parents[1].glob("lib/*/site-packages")))
    run.makepyfile(TEST)
    run.runpytest_inprocess().assert_outcomes(passed=1)
