"""The tools wait for a condition only through `hashslot/client/waiting.py`, and have no loop of their own for it."""

import ast
from collections.abc import Iterator

import pytest

from tests.support.sources import sources_in
from tests.support.tools import ROOT

HELPER = "hashslot/client/waiting.py"
SUPERVISOR = "hashslot/local/supervisor.py"
"""It stays in memory beside every cluster, and therefore imports no other tool."""
PACED_LOOPS = {
    "hashslot/admin/backup/server_copy.py:run": "between attempts of a whole copy",
    "hashslot/admin/backup/server_copy.py:_follow": "paces the rounds of copying",
    "hashslot/admin/balancing/load_sampler.py:sample_load": "the length of a sample",
    "hashslot/admin/moves/key_mover.py:_move_database": "only after a round that has moved no key",
    "hashslot/changes/restart.py:_restart_nodes": "lets clients follow a redirect",
    "hashslot/cli/console/bulk.py:scan_keys": "the option -i",
    "hashslot/cli/console/latency.py:report_latency": "between samples, as in redis-cli",
    "hashslot/cli/console/latency.py:_time_ping_with_retries": "between samples, as in redis-cli",
    "hashslot/cli/console/runner.py:run_command": "the option -i",
    "hashslot/experiments/runner.py:_watch_load": "watches for as long as the load runs",
    "hashslot/lab/load.py:_find_replicas": "refreshes the slot map for as long as the load runs",
    "hashslot/lab/load.py:close": "yields to the event loop",
    "hashslot/lab/load.py:_send_unpaced": "paces the load",
    "hashslot/lab/lost_writes.py:write": "paces the load",
    "hashslot/lab/lost_writes.py:write_steadily": "paces the load",
    "hashslot/plan/replaying/replay.py:run": "paces the load",
    "hashslot/plan/replaying/replay.py:_wait_until_due": "paces the load",
    "hashslot/verify/faults.py:run": "the quiet time between faults",
    "hashslot/verify/workload.py:work": "only after a request that has failed",
}
"""The functions with a loop that sleeps and can end, but awaits no condition. Each has what its pause is for."""


def is_sleep(node: ast.AST) -> bool:
    """Return whether `node` calls `sleep` of any module, under any way of importing it."""
    return isinstance(node, ast.Call) and ast.unparse(node.func).rpartition(".")[2] == "sleep"


def is_waiting_loop(node: ast.AST) -> bool:
    """Return whether `node` is a loop that sleeps, and can end before its items do, other than by cancellation."""
    if not isinstance(node, ast.While | ast.For | ast.AsyncFor) or not any(map(is_sleep, ast.walk(node))):
        return False
    has_condition = isinstance(node, ast.While) and ast.unparse(node.test) != "True"
    return has_condition or any(isinstance(inner, ast.Break | ast.Return | ast.Raise) for inner in ast.walk(node))


def find_waiting_loops(node: ast.AST, function: str = "") -> Iterator[str]:
    """Yield the name of the innermost function around each waiting loop in `node`."""
    if is_waiting_loop(node):
        yield function
    for child in ast.iter_child_nodes(node):
        is_function = isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef)
        yield from find_waiting_loops(child, child.name if is_function else function)


def test_tools_have_no_waiting_loop_of_their_own() -> None:
    trees = {source.path: source.tree for source in sources_in("hashslot")}
    trees |= {path: ast.parse(path.read_text(encoding="utf-8")) for path in (ROOT / "deploy").rglob("*.py")}
    del trees[ROOT / HELPER], trees[ROOT / SUPERVISOR]
    found = {f"{path.relative_to(ROOT).as_posix()}:{name}" for path in trees for name in find_waiting_loops(trees[path])}
    assert sorted(found - PACED_LOOPS.keys()) == [], f"use {HELPER}"
    assert sorted(PACED_LOOPS.keys() - found) == [], "these need no exception any more"


@pytest.mark.parametrize(
    ("text", "is_waiting"),
    [
        ("while not done(): time.sleep(1)", True),
        ("while not done(): await asyncio.sleep(1)", True),
        ("while True:\n if done(): break\n sleep(1)", True),
        ("while True:\n yield\n if is_late(): raise TimeoutError\n time.sleep(1)", True),
        ("for _ in range(9):\n if done(): return\n time.sleep(1)", True),
        ("while True:\n await sample()\n await asyncio.sleep(1)", False),
        ("for frame in frames:\n time.sleep(1)\n show(frame)", False),
        ("for _ in poll(9):\n if done(): return", False),
    ],
)
def test_waiting_loops_are_detected(text: str, is_waiting: bool) -> None:
    assert bool(list(find_waiting_loops(ast.parse(text)))) == is_waiting
