"""Clients of another language: ioredis and node-redis, each with a script in tests/clients/node."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from tests.clients.conftest import RUN, SixNodes, require_tool

pytestmark = pytest.mark.real

FOLDER = Path(__file__).parent / "node"


def run_script(script: str, *arguments: str, client_flaw: str = "", tries: int = 1) -> list[str]:
    """Names of the checks that held; AssertionError when the script fails or does not end.

    client_flaw: what the client dies of now and then on real servers too; then it gets another of its `tries`.
    """
    program = require_tool("node", "nodejs")
    if not (FOLDER / "node_modules").is_dir():
        text = "npm packages are missing: (cd tests/clients/node && npm ci)"
        if os.environ.get("CI"):
            pytest.fail(text)
        pytest.skip(text)
    done = subprocess.run([program, script, *arguments], cwd=FOLDER, capture_output=True, text=True, timeout=90)
    if done.returncode and tries > 1 and client_flaw and client_flaw in done.stderr:
        *before, run = arguments[:2]
        return run_script(script, *before, f"{run}-{tries}", *arguments[2:], client_flaw=client_flaw, tries=tries - 1)
    lines = done.stdout.splitlines()
    assert done.returncode == 0, f"{script} {arguments}\n{done.stdout}\n{done.stderr}"
    held = [line.removeprefix("ok ") for line in lines if line.startswith("ok ")]
    assert lines[-1] == f"all {len(held)} checks held"
    return held


def test_ioredis(six_nodes: SixNodes) -> None:
    held = run_script("ioredis.mjs", str(six_nodes.port), RUN)
    assert len(held) == 13
    assert {"crossslot", "scan", "big value", "auto pipelining over many slots", "reads from replicas"} <= set(held)


@pytest.mark.parametrize("resp", ["2", "3"])
def test_node_redis(six_nodes: SixNodes, resp: str) -> None:
    # Many requests at once in RESP3: node-redis 5.12 sends one to a node that does not own its slot and does not catch the
    # MOVED. Seen in 2 of 8 runs on our nodes, in 2 of 16 on six Valkey 9.1 nodes.
    flaw = "SimpleError: MOVED"
    held = run_script("node-redis.mjs", str(six_nodes.port), RUN, resp, client_flaw=flaw, tries=6)
    assert len(held) == 13
    assert {"crossslot", "scan", "big value", "pipeline over many slots", "knows replicas", "hello"} <= set(held)
