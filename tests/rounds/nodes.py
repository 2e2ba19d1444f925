"""Preconfigured clusters of real processes, on the loopback interface or with each node on its own simulated host."""

from __future__ import annotations

import contextlib
import random
import shutil
import signal
import subprocess
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Self

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from hashslot.cluster.nodes_conf import format_nodes_conf
from hashslot.cluster.slots import key_slot
from hashslot.cluster.topology import build_saved_state, plan_topology
from hashslot.gossip.ids import BUS_PORT_OFFSET, Address
from tests.clients.up import until
from tests.closing import ClosedOnExit
from tests.forked import ForkedProcess, fork
from tests.rounds.hosts import NamespaceHosts
from tests.servers import ROOT, free_port, program

PORT = 7000
"""The client port of every node that has a host of its own."""
PRIMARIES = 3
NODES = 2 * PRIMARIES
CLIENT = NODES
"""The host on which clients run."""
WAIT_S = 90.0
"""How long a cluster may take to recover. On an overloaded machine, a full sync takes most of a minute."""

_reserved_ports: set[int] = set()
"""The ports of this process's clusters. The port of a node that is down looks free, but is needed for its restart."""
_reserving = threading.Lock()


def tag_of(shard: int) -> bytes:
    """Return a hash tag whose slot belongs to `shard` in a cluster of three shards."""
    return next(tag for tag in (b"%d" % number for number in range(1000)) if key_slot(tag) * PRIMARIES // 16384 == shard)


class ProcessCluster(ClosedOnExit):
    """Servers of `kind` on 127.0.0.1, which run inside a `with` block. Node n belongs to shard n % `primaries`.

    Every node starts with the `settings`, which may be changed for later restarts. `kinds` maps the nodes that are of
    another kind to that kind.
    """

    def __init__(
        self,
        directory: Path,
        timeout_ms: int,
        kind: str = "hashslot",
        settings: Mapping[str, object] | None = None,
        *,
        primaries: int = PRIMARIES,
        replicas: int = 1,
        kinds: Mapping[int, str] | None = None,
    ) -> None:
        self.timeout_ms = timeout_ms
        self.settings = dict(settings or {})
        self.primaries = primaries
        self.all = range(primaries * (replicas + 1))
        self.ids: list[str] = []
        self._kinds = [(kinds or {}).get(node, kind) for node in self.all]
        self._programs = [program(node_kind) for node_kind in self._kinds]
        self._directory = directory
        self._processes: dict[int, subprocess.Popen[bytes] | ForkedProcess] = {}
        self._logs: list[list[Path]] = [[] for _ in self.all]
        """For each node, one file per start."""
        self.addresses = [self._choose_address(node) for node in self.all]

    def _choose_address(self, node: int) -> tuple[str, int]:
        with _reserving:
            port = next(port for port in iter(free_port, 0) if port not in _reserved_ports)
            _reserved_ports.add(port)
        return "127.0.0.1", port

    def __enter__(self) -> Self:
        addresses = [Address(ip, port, port + BUS_PORT_OFFSET) for ip, port in self.addresses]
        layout = plan_topology(addresses, len(self.all) // self.primaries - 1, random.SystemRandom())
        self.ids = [planned.id for planned in layout]
        try:
            for node, planned in enumerate(layout):
                self.directory_of(node).mkdir(exist_ok=True)
                text = format_nodes_conf(build_saved_state(layout, planned.id))
                (self.directory_of(node) / "nodes.conf").write_bytes(text)
                self.start(node)
            self.until_healthy()
        except BaseException as error:
            self.close()
            error.add_note(self.log_tails())
            raise
        return self

    def close(self) -> None:
        """Kill all nodes."""
        self.kill(*self._processes)
        _reserved_ports.difference_update(port for _, port in self.addresses)

    # Processes --------------------------------------------------------------------------------------------------------

    def directory_of(self, node: int) -> Path:
        """Return the `dir` of `node`. Its logs are not in there."""
        return self._directory / str(node)

    def start(self, node: int) -> None:
        """Start `node` with the files in its directory. Does not wait."""
        ip, port = self.addresses[node]
        settings = {
            "port": port, "bind": ip, "dir": self.directory_of(node), "cluster-enabled": "yes", "save": "",
            "cluster-node-timeout": self.timeout_ms, "protected-mode": "no", "repl-diskless-sync-delay": 0,
        } | self.settings  # fmt: skip
        if self._kinds[node] != "hashslot":
            settings.pop("sync-eligible", None)
        log = self._directory / f"{node}.{len(self._logs[node])}.log"
        log.touch()
        self._logs[node].append(log)
        options = [text for name, value in settings.items() for text in (f"--{name}", str(value))]
        self._processes[node] = self._spawn(node, options, log)

    def _spawn(self, node: int, options: Sequence[str], log: Path) -> subprocess.Popen[bytes] | ForkedProcess:
        if self._kinds[node] == "hashslot":
            return fork(["node", *options], log)
        with log.open("wb") as output:
            return subprocess.Popen([*self._programs[node], *options], stdout=output, stderr=subprocess.STDOUT)

    def is_running(self, node: int) -> bool:
        """Return whether the process of `node` exists, even if it is suspended."""
        return self._processes[node].poll() is None

    def signal(self, node: int, number: int) -> None:
        """Send the signal `number` to `node`. After SIGKILL and SIGTERM, wait for the process to exit."""
        self._processes[node].send_signal(number)
        if number in (signal.SIGKILL, signal.SIGTERM):
            self._processes[node].wait(30)

    def kill(self, *nodes: int) -> None:
        """Kill the `nodes` at the same moment, and wait for them to exit."""
        for node in nodes:
            self._processes[node].kill()
        for node in nodes:
            self._processes[node].wait(30)

    def delete_data(self, node: int) -> None:
        """Delete the AOF and the RDB file of `node`, which must be down. It keeps its nodes.conf."""
        shutil.rmtree(self.directory_of(node) / "appendonlydir", ignore_errors=True)
        (self.directory_of(node) / "dump.rdb").unlink(missing_ok=True)

    # Clients ----------------------------------------------------------------------------------------------------------

    def client(self, node: int, timeout_s: float = 1.0, **options: Any) -> Any:
        """Return a client for `node` that does not retry. The calling thread must be on a host that can reach it."""
        timeouts = {"socket_timeout": timeout_s, "socket_connect_timeout": timeout_s}
        return redis.Redis(*self.addresses[node], retry=Retry(NoBackoff(), 0), **timeouts, **options)

    def execute(self, node: int, *args: object) -> Any:
        """Send one request to `node` on a new connection, and return the reply."""
        with self.client(node, 20) as client:
            return client.execute_command(*args)

    def info(self, node: int, section: str = "replication") -> dict[str, Any]:
        """Return one INFO section of `node`."""
        with self.client(node, 5) as client:
            return dict(client.info(section))

    def beside(self, node: int) -> contextlib.AbstractContextManager[None]:
        """Return a context in which the calling thread is on the host of `node`, so that no partition separates them."""
        return contextlib.nullcontext()

    # Cluster state ----------------------------------------------------------------------------------------------------

    def nodes_of(self, shard: int) -> range:
        """Return the nodes of `shard`."""
        return self.all[shard :: self.primaries]

    def primary_of(self, shard: int) -> int:
        """Return the node that is currently the primary of `shard`."""
        for node in self.nodes_of(shard):
            if self.info(node)["role"] == "master":
                return node
        raise AssertionError(f"shard {shard} has no primary\n{self.log_tails()}")

    def until_healthy(self, timeout_s: float = WAIT_S) -> None:
        """Wait until all nodes report ok, no node is flagged as failed, and all replicas are in sync and have their AOF."""
        for node in self.all:
            until(lambda node=node: self._is_healthy(node), f"node {node} healthy", timeout_s)

    def _is_healthy(self, node: int) -> bool:
        with self.client(node) as client:
            info = client.info("replication") | client.info("persistence")
            assert info["role"] == "master" or info["master_link_status"] == "up", "no link to its primary"
            assert not info["aof_rewrite_in_progress"] and not info["aof_rewrite_scheduled"], "rewriting its AOF"
            assert b"cluster_state:ok" in client.execute_command("CLUSTER", "INFO"), "cluster_state is fail"
            lines = [line.split() for line in client.execute_command("CLUSTER", "NODES").decode().splitlines()]
        assert not any("fail" in line[2] for line in lines), "a node is flagged as failed"
        assert sum("slave" in line[2] for line in lines) == len(self.all) - self.primaries, "roles"
        if "sync_state" in info and "target-sync-replicas" not in self.settings:
            assert info["sync_state"] in ("active", "in-sync"), f"sync_state is {info['sync_state']}"
            assert info["sync_replicas"] == len(self.all) // self.primaries - 1, "the in-sync set is incomplete"
        return True

    def read_log(self, node: int) -> str:
        """Return what `node` has logged since it was last started."""
        return self._logs[node][-1].read_text(errors="replace")

    def log_tails(self) -> str:
        """Return the last lines of every log."""
        paths = [path for logs in self._logs for path in logs]
        return "\n".join("\n".join([f"--- {path}", *path.read_text(errors="replace").splitlines()[-15:]]) for path in paths)


class NamespaceCluster(ProcessCluster):
    """Six servers, each on the one of `hosts` that has its number. Shard n consists of nodes n and n + 3."""

    def __init__(
        self,
        hosts: NamespaceHosts,
        directory: Path,
        timeout_ms: int,
        kind: str = "hashslot",
        settings: Mapping[str, object] | None = None,
    ) -> None:
        self.hosts = hosts
        super().__init__(directory, timeout_ms, kind, settings)

    def _choose_address(self, node: int) -> tuple[str, int]:
        return self.hosts.ip(node), PORT

    def _spawn(self, node: int, options: Sequence[str], log: Path) -> subprocess.Popen[bytes]:
        with log.open("wb") as output:
            return self.hosts.popen(node, [*self._programs[node], *options], output, str(ROOT))

    def beside(self, node: int) -> contextlib.AbstractContextManager[None]:
        return self.hosts.entered(node)
