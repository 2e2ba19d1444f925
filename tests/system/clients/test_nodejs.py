"""Node.js clients: ioredis and node-redis, each driven by a script in tests/system/clients/node."""

import pytest

from tests.support.processes.nodejs import run_script
from tests.support.processes.six_nodes import RUN, SixNodes

pytestmark = pytest.mark.real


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
