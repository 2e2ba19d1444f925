"""A preconfigured cluster of three primaries and three replicas, each on its own simulated host."""

from __future__ import annotations

import random
import signal
import subprocess
from pathlib import Path
from typing import IO, Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from hashslot.cluster.nodes_conf import format_nodes_conf
from hashslot.cluster.slots import key_slot
from hashslot.cluster.topology import build_saved_state, plan_topology
from hashslot.gossip.ids import Address
from tests.clients.up import until
from tests.closing import ClosedOnExit
from tests.rounds.hosts import NamespaceHosts
from tests.servers import ROOT, program

PORT, BUS_PORT = 7000, 17000
PRIMARIES = 3
NODES = 2 * PRIMARIES
CLIENT = NODES
"""The host on which clients run."""


def tag_of(shard: int) -> bytes:
    """Return a hash tag whose slot belongs to `shard`."""
    return next(tag for tag in (b"%d" % number for number in range(1000)) if key_slot(tag) * PRIMARIES // 16384 == shard)


class NamespaceCluster(ClosedOnExit):
    """Six servers of `kind` with node timeout `timeout_ms`. Shard n consists of nodes n and n + 3."""

    def __init__(self, hosts: NamespaceHosts, directory: Path, timeout_ms: int, kind: str = "hashslot") -> None:
        self._program = program(kind)
        self.hosts = hosts
        self.timeout_ms = timeout_ms
        self._directory = directory
        self._processes: list[subprocess.Popen[bytes] | None] = [None] * NODES
        self._logs: list[IO[bytes] | None] = [None] * NODES
        layout = plan_topology([Address(hosts.ip(node), PORT, BUS_PORT) for node in range(NODES)], 1, random.SystemRandom())
        for node, planned in enumerate(layout):
            own = directory / str(node)
            own.mkdir()
            (own / "nodes.conf").write_bytes(format_nodes_conf(build_saved_state(layout, planned.id)))
            self.start(node)
        try:
            self.until_healthy()
        except AssertionError as error:
            self.close()
            raise AssertionError(f"{error}\n{self.log_tails()}") from None

    def start(self, node: int) -> None:
        """Start `node` in its directory, which keeps nodes.conf but no data."""
        own = self._directory / str(node)
        log = self._logs[node] = (own / "log").open("ab")
        options = {
            "port": PORT, "bind": self.hosts.ip(node), "dir": own, "cluster-enabled": "yes", "save": "''",
            "cluster-node-timeout": self.timeout_ms, "protected-mode": "no", "repl-diskless-sync-delay": 0,
        }  # fmt: skip
        words = [text for name, value in options.items() for text in (f"--{name}", str(value).strip("'"))]
        self._processes[node] = self.hosts.popen(node, [*self._program, *words], log, str(ROOT))

    def signal(self, node: int, number: int) -> None:
        """Send the signal `number` to `node`. After SIGKILL, wait for the process to exit."""
        process = self._processes[node]
        assert process is not None
        process.send_signal(number)
        if number == signal.SIGKILL:
            process.wait(20)

    def client(self, node: int, timeout_s: float = 1.0) -> Any:
        """Return a client for `node` that does not retry. The calling thread must be on a host that can reach it."""
        once = Retry(NoBackoff(), 0)
        return redis.Redis(self.hosts.ip(node), PORT, socket_timeout=timeout_s, socket_connect_timeout=timeout_s, retry=once)

    # Cluster state ----------------------------------------------------------------------------------------------------

    def primary_of(self, shard: int) -> int:
        """Return the node that is currently the primary of `shard`."""
        for node in (shard, shard + PRIMARIES):
            with self.client(node) as client:
                if client.info("replication")["role"] == "master":
                    return node
        raise AssertionError(f"shard {shard} has no primary\n{self.log_tails()}")

    def until_healthy(self, timeout_s: float = 40.0) -> None:
        """Wait until all nodes report ok, all replication links are up, and no node is flagged as failed."""
        for node in range(NODES):
            until(lambda node=node: self._is_healthy(node), f"node {node} well", timeout_s)

    def _is_healthy(self, node: int) -> bool:
        with self.client(node) as client:
            replication = client.info("replication")
            assert replication["role"] == "master" or replication["master_link_status"] == "up", "no link to its primary"
            assert b"cluster_state:ok" in client.execute_command("CLUSTER", "INFO"), "cluster_state is fail"
            lines = [line.split() for line in client.execute_command("CLUSTER", "NODES").decode().splitlines()]
            assert not any("fail" in line[2] for line in lines), "a node is flagged as failed"
            assert sum("slave" in line[2] for line in lines) == NODES - PRIMARIES, "roles"
            return True

    def log_tails(self) -> str:
        """Return the last lines of every node's log."""
        texts = [(self._directory / str(node) / "log").read_text(errors="replace") for node in range(NODES)]
        return "\n".join(f"--- node {node}\n" + "\n".join(text.splitlines()[-15:]) for node, text in enumerate(texts))

    def close(self) -> None:
        """Kill all nodes."""
        for process in self._processes:
            if process is not None:
                process.kill()
                process.wait(20)
        for log in self._logs:
            if log is not None:
                log.close()
