"""A cluster of hashslot, Redis or Valkey processes with three primaries and their replicas, set up with CLUSTER commands.

Example:
    with ProcessCluster(directory, primaries=["hashslot", "redis", "valkey"], replicas=[("valkey", 0)]) as cluster:
        cluster.nodes[0].kill(signal.SIGKILL)
        cluster.seconds_until_writable(3, key_in_shard(0))
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import redis
from redis.backoff import NoBackoff
from redis.crc import key_slot
from redis.retry import Retry

from tests.clients.up import until
from tests.servers import ServerProcess, start, start_all

BOUNDS = [(0, 5460), (5461, 10922), (10923, 16383)]


def reply_fields(client: Any, *command: Any) -> list[list[str]]:
    """Run `command` and return its text reply as a list of lines, each split into fields."""
    return [line.split() for line in client.execute_command(*command).decode().splitlines()]


def key_in_shard(shard: int, number: int = 0) -> bytes:
    """Return key `number` of a series of keys that all hash to a slot of `shard`."""
    first, last = BOUNDS[shard]
    tag = 0
    while not first <= key_slot(b"{%d}" % tag) <= last:
        tag += 1
    return b"{%d}:%d" % (tag, number)


class ProcessCluster:
    """A running cluster. `nodes` lists the primaries, then the replicas. Each of `replicas` is (server
    kind, shard index).
    """

    def __init__(
        self,
        directory: Path,
        *,
        primaries: Sequence[str] = ("hashslot",) * 3,
        replicas: Sequence[tuple[str, int]] = (("hashslot", 0), ("hashslot", 1), ("hashslot", 2)),
        timeout_ms: int = 2000,
        options: Sequence[str] = (),
    ) -> None:
        self.directory = directory
        self.options = ["--cluster-enabled", "yes", "--cluster-node-timeout", str(timeout_ms), *options]
        self.options += ["--repl-diskless-sync-delay", "0"]
        self.shard_of = [*range(len(primaries)), *(shard for _, shard in replicas)]
        self.nodes: list[ServerProcess] = []
        try:
            self.nodes = start_all([*primaries, *(kind for kind, _ in replicas)], directory, *self.options)
            self._form_cluster(len(primaries))
        except BaseException:
            self.close()
            raise

    def _form_cluster(self, primaries: int) -> None:
        """Assign epochs and slots to the first `primaries` nodes, introduce all nodes, and attach the replicas."""
        for index, node in enumerate(self.nodes):
            node.client.execute_command("CLUSTER", "SET-CONFIG-EPOCH", index + 1)
            if index < primaries:
                node.client.execute_command("CLUSTER", "ADDSLOTSRANGE", *BOUNDS[index])
        for node in self.nodes[1:]:
            node.client.execute_command("CLUSTER", "MEET", "127.0.0.1", self.nodes[0].port)
        count = len(self.nodes)
        until(lambda: all(self.knows_all(node, count) for node in self.nodes), "everyone known everywhere", 30)
        for index in range(primaries, count):
            primary = self.nodes[self.shard_of[index]]
            self.nodes[index].client.execute_command("CLUSTER", "REPLICATE", self.id_of(primary))
        self.until_healthy()

    @staticmethod
    def knows_all(node: ServerProcess, count: int) -> bool:
        """Return whether `node` knows exactly `count` nodes, none of them in handshake."""
        lines = reply_fields(node.client, "CLUSTER", "NODES")
        return len(lines) == count and not any("handshake" in line[2] for line in lines)

    def until_healthy(self) -> None:
        """Wait until every node reports ok and no failures, and every replica is in sync with a nonzero offset."""
        for shard in range(3):
            key = key_in_shard(shard)
            until(lambda key=key, shard=shard: self.is_writable(self.nodes[shard], key), "writable", 30)
        for node in self.running():
            until(lambda node=node: self._is_healthy(node), f"{node.kind} {node.port} healthy", 30)

    def _is_healthy(self, node: ServerProcess) -> bool:
        lines = reply_fields(node.client, "CLUSTER", "NODES")
        replicates = node.info()["role"] == "master" or (
            node.info()["master_link_status"] == "up" and node.info()["slave_repl_offset"] > 0
        )
        roles = sum("slave" in line[2] for line in lines)
        return replicates and roles == len(self.nodes) - 3 and not any("fail" in line[2] for line in lines)

    def running(self) -> list[ServerProcess]:
        return [node for node in self.nodes if node.process.poll() is None]

    @staticmethod
    def id_of(node: ServerProcess) -> str:
        return str(node.client.execute_command("CLUSTER", "MYID").decode())

    @staticmethod
    def client_without_retries(node: ServerProcess) -> Any:
        """Return a client for `node` that does not retry."""
        return node.connect(retry=Retry(NoBackoff(), 0))

    @staticmethod
    def is_writable(node: ServerProcess, key: bytes) -> bool:
        """Return whether `node` accepts a write to `key`."""
        try:
            return bool(node.client.set(key, b"written"))
        except redis.RedisError:
            return False

    def seconds_until_writable(self, index: int, key: bytes, timeout_s: float = 30.0) -> float:
        """Return how many seconds it takes until the node at `index` accepts a write to `key`."""
        began = time.monotonic()
        with ProcessCluster.client_without_retries(self.nodes[index]) as client:
            while time.monotonic() - began < timeout_s:
                try:
                    if client.set(key, b"written"):
                        return time.monotonic() - began
                except redis.RedisError:
                    time.sleep(0.005)
        raise AssertionError(f"{self.nodes[index].kind} is not writable after {timeout_s} s:\n{self.log_tails()}")

    def restart(self, index: int) -> ServerProcess:
        """Restart the node at `index` with the same directory and port."""
        old = self.nodes[index]
        old.stop()
        self.nodes[index] = start(old.kind, self.directory, *self.options, port=old.port)
        return self.nodes[index]

    def log_tails(self) -> str:
        """Return the last lines of every node's log."""
        return "\n".join(
            f"--- {node.kind} {node.port}\n" + "\n".join(node.log_text().splitlines()[-12:]) for node in self.nodes
        )

    def close(self) -> None:
        for node in self.nodes:
            node.stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self.close()
