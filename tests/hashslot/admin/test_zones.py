"""`hashslot cluster` with the availability zones that hashslot and Valkey nodes report."""

import json
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.admin_tool import run
from tests.support.processes.servers import start

pytestmark = pytest.mark.real

OPTIONS = ["--cluster-enabled", "yes", "--cluster-node-timeout", "2000", "--repl-diskless-sync-delay", "0"]


@pytest.mark.parametrize("kind", ["hashslot", "valkey"])
def test_shards_are_spread_over_zones_and_check_warns_when_they_are_not(kind: str, tmp_path: Path) -> None:
    with ExitStack() as stack:
        servers = [stack.enter_context(start(kind, tmp_path, *OPTIONS, "--availability-zone", zone)) for zone in "aabbccc"]
        *nodes, spare = (server.address for server in servers)
        assert "losing the zone a would lose 2 of 3 primaries" in run("create", *nodes[:3], "--dry-run").output
        assert "warning" not in run("create", *nodes, "--replicas", 1, "--yes").output
        report = json.loads(run("check", nodes[0], "--json").output)
        zones = [node["zone"] for node in report["nodes"]]  # Each primary is followed by its replica.
        assert sorted(zones[::2]) == ["a", "b", "c"] and all(map(str.__ne__, zones[::2], zones[1::2], strict=False))
        assert not [problem for problem in report["problems"] if problem["kind"].startswith("zone")]

        primary = next(
            node for node, other in zip(report["nodes"][::2], zones[1::2], strict=True) if "c" not in (node["zone"], other)
        )
        assert f"replica of 127.0.0.1:{primary['port']}" in run("add-node", spare, nodes[0], "--replica", "--dry-run").output

        for server in servers[2:4]:
            server.execute("CONFIG", "SET", "availability-zone", "a")
        problems = json.loads(run("check", nodes[0], "--json").output)["problems"]
        found = {problem["kind"]: problem for problem in problems if problem["severity"] == "warning"}
        assert found["zone-shard"]["nodes"] == [primary["id"]] and len(found["zone-majority"]["nodes"]) == 2

        for server in servers:
            server.execute("CONFIG", "SET", "availability-zone", "")
        chosen = run("add-node", spare, nodes[0], "--replica", "--dry-run").output
        shards = zip(report["nodes"][::2], report["nodes"][1::2], strict=True)
        primary, replica = next(shard for shard in shards if f"replica of 127.0.0.1:{shard[0]['port']}" not in chosen)
        next(server for server in servers if server.port == replica["port"]).kill()
        chosen = run("add-node", spare, nodes[0], "--replica", "--dry-run").output
        assert f"replica of 127.0.0.1:{primary['port']}" in chosen, "a dead replica does not count"
