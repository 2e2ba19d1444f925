"""Node.js clients: ioredis and node-redis, each driven by a script in tests/clients/node."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from tests.clients.conftest import RUN, SixNodes, require_tool

pytestmark = pytest.mark.real

SCRIPTS_DIR = Path(__file__).parent / "node"


def run_script(script: str, *arguments: str, client_flaw: str = "", tries: int = 1) -> list[str]:
    """Run a Node.js script and return the names of the checks that passed. Fail if it fails or hangs.

    `client_flaw` is the error text of a known client bug that also occurs on real servers. If the script fails with it,
    it is rerun, up to `tries` times in total.
    """
    program = require_tool("node", "nodejs")
    if not (SCRIPTS_DIR / "node_modules").is_dir():
        text = "npm packages are missing: (cd tests/clients/node && npm ci)"
        if os.environ.get("CI"):
            pytest.fail(text)
        pytest.skip(text)
    done = subprocess.run([program, script, *arguments], cwd=SCRIPTS_DIR, capture_output=True, text=True, timeout=90)
    if done.returncode and tries > 1 and client_flaw and client_flaw in done.stderr:
        *before, run = arguments[:2]
        return run_script(script, *before, f"{run}-{tries}", *arguments[2:], client_flaw=client_flaw, tries=tries - 1)
    lines = done.stdout.splitlines()
    assert done.returncode == 0, f"{script} {arguments}\n{done.stdout}\n{done.stderr}"
    passed = [line.removeprefix("ok ") for line in lines if line.startswith("ok ")]
    assert lines[-1] == f"all {len(passed)} checks held"
    return passed


def test_ioredis(six_nodes: SixNodes) -> None:
    passed = run_script("ioredis.mjs", str(six_nodes.port), RUN)
    assert len(passed) == 13
    assert {"crossslot", "scan", "big value", "auto pipelining over many slots", "reads from replicas"} <= set(passed)


@pytest.mark.parametrize("resp", ["2", "3"])
def test_node_redis(six_nodes: SixNodes, resp: str) -> None:
    # With many concurrent requests in RESP3, node-redis 5.12 sometimes sends one to the wrong node and does not handle
    # the MOVED. Seen in 2 of 8 runs on hashslot, and in 2 of 16 on six Valkey 9.1 nodes.
    flaw = "SimpleError: MOVED"
    passed = run_script("node-redis.mjs", str(six_nodes.port), RUN, resp, client_flaw=flaw, tries=6)
    assert len(passed) == 13
    assert {"crossslot", "scan", "big value", "pipeline over many slots", "knows replicas", "hello"} <= set(passed)
