"""A cluster of hashslot, Redis or Valkey processes, on loopback addresses or with each node in its own network namespace.

    with ProcessCluster(tmp_path, ["hashslot", "redis", "valkey", "valkey"]) as cluster:  # node 3 replicates node 0
        cluster.kill(0)
        cluster.until_writable(3, key_in_shard(0))

To test what `hashslot up` itself does, use `UpProcess`.
"""

import contextlib
import random
import shutil
import signal
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Literal, Self

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from hashslot.cluster.slots import key_slot
from hashslot.cluster.startup.nodes_conf import format_nodes_conf
from hashslot.cluster.topology import build_saved_state, plan_topology
from hashslot.gossip.ids import BUS_PORT_OFFSET, Address
from tests.support.closing import ClosedOnExit
from tests.support.patience import scale_timeout
from tests.support.processes.forked import ForkedProcess
from tests.support.processes.namespaces import NamespaceHosts
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port
from tests.support.processes.servers import START_TIMEOUT_S, ServerProcess, Spawn, program, spawn_locally
from tests.support.tools import ROOT

Key = int | str
"""A node's name, or its number in a cluster whose nodes have no names."""

PRIMARIES = 3
NODES = 2 * PRIMARIES
SLOT_RANGES = ((0, 5460), (5461, 10922), (10923, 16383))
PORT = 7000
"""The client port of every node that has a host of its own."""
CLIENT = NODES
"""The host on which clients run."""
WAIT_S = 90.0
"""How long a cluster may take to recover. On an overloaded machine, a full sync takes most of a minute."""


def tag_of(shard: int) -> bytes:
    """Return a hash tag whose slot belongs to `shard` in a cluster of three shards."""
    return next(tag for tag in (b"%d" % number for number in range(1000)) if key_slot(tag) * PRIMARIES // 16384 == shard)


_TAGS = [tag_of(shard) for shard in range(PRIMARIES)]


def key_in_shard(shard: int, number: int = 0) -> bytes:
    """Return key `number` of a series of keys that all hash to one slot of `shard`."""
    return b"{%b}:%d" % (_TAGS[shard], number)


class ProcessCluster(ClosedOnExit):
    """Servers in cluster mode, which run inside a `with` block.

    Args:
        kinds: The kind of each server (see `servers.program`), as a list or by name. The first `primaries` own slots.
        primary_keys: The primary of each other node. By default, node n belongs to shard n % `primaries`.
        slots: The slot range of each primary, for formation by commands.
        formed_by: "commands" uses CLUSTER MEET and its siblings. "files" writes each nodes.conf, which is faster, and
            supports only the default layout. With None the nodes do not know each other yet.
        settings: The settings of every node. They may be changed for later restarts.
        ips: The loopback address of each node. By default all use 127.0.0.1.
        client_options: redis-py's arguments for the `client` of each node.
        has_config_files: Whether each node has a redis.conf, which CONFIG REWRITE needs.
    """

    def __init__(
        self,
        directory: Path,
        kinds: Sequence[str] | Mapping[str, str] = ("hashslot",) * NODES,
        *,
        primaries: int = PRIMARIES,
        primary_keys: Sequence[Key] = (),
        slots: Sequence[tuple[int, int]] = SLOT_RANGES,
        formed_by: Literal["commands", "files"] | None = "commands",
        timeout_ms: int = 2000,
        settings: Mapping[str, object] | None = None,
        ips: Sequence[str] = (),
        client_options: Mapping[str, Any] | None = None,
        has_config_files: bool = False,
    ) -> None:
        self.directory, self.primaries, self.timeout_ms = directory, primaries, timeout_ms
        self.settings = dict(settings or {})
        self._kinds: dict[Key, str] = dict(kinds.items() if isinstance(kinds, Mapping) else enumerate(kinds))
        for kind in self._kinds.values():
            program(kind)  # Skips the test before anything has started.
        self.all = list(self._kinds)
        """The keys of the initial nodes."""
        replicas = self.all[primaries:]
        default_primaries = [self.all[index % primaries] for index in range(len(replicas))]
        self._primary_keys = dict(zip(replicas, primary_keys or default_primaries, strict=True))
        self._slots, self._formed_by = slots, formed_by
        self._client_options, self._has_config_files = dict(client_options or {}), has_config_files
        self.addresses = {
            key: self._choose_address(key, ip)
            for key, ip in zip(self.all, ips or ["127.0.0.1"] * len(self.all), strict=True)
        }
        """The IP address and port with which each node is started next."""
        self.nodes: dict[Key, ServerProcess] = {}
        self.ids: dict[Key, str] = {}
        self._log_paths: list[Path] = []

    def _choose_address(self, key: Key, ip: str) -> tuple[str, int]:
        return ip, free_port()

    def __enter__(self) -> Self:
        try:
            if self._formed_by == "files":
                self._write_nodes_conf_files()
            self.restart(*self.all)
            if self._formed_by == "commands":
                self._form_with_commands()
            if self._formed_by is not None:
                self.until_healthy()
        except BaseException as error:
            self.close()
            error.add_note(self.log_tails())
            raise
        return self

    def close(self) -> None:
        """Kill all nodes."""
        for node in self.servers:
            node.stop()

    @property
    def servers(self) -> list[ServerProcess]:
        """The latest process of each node, in the order of their first start."""
        return list(self.nodes.values())

    # Formation --------------------------------------------------------------------------------------------------------

    def _write_nodes_conf_files(self) -> None:
        addresses = [Address(ip, port, port + BUS_PORT_OFFSET) for ip, port in self.addresses.values()]
        layout = plan_topology(addresses, len(self.all) // self.primaries - 1, random.SystemRandom())
        for key, planned in zip(self.all, layout, strict=True):
            self.directory_of(key).mkdir(exist_ok=True)
            (self.directory_of(key) / "nodes.conf").write_bytes(format_nodes_conf(build_saved_state(layout, planned.id)))

    def _form_with_commands(self) -> None:
        for epoch, node in enumerate(self.servers, 1):
            node.execute("CLUSTER", "SET-CONFIG-EPOCH", epoch)
        self.assign_slots()
        self.meet([(key, self.all[0]) for key in self.all[1:]])
        self.attach_replicas()

    def assign_slots(self) -> None:
        """Give each primary its slots."""
        for key, slot_range in zip(self.all[: self.primaries], self._slots, strict=True):
            self.nodes[key].execute("CLUSTER", "ADDSLOTSRANGE", *slot_range)

    def meet(self, pairs: Sequence[tuple[Key, Key]]) -> None:
        """Have the first node of each pair meet the second, and wait until all nodes know each other."""
        for key, other in pairs:
            self.nodes[key].execute("CLUSTER", "MEET", *self.addresses[other])
        until(self.all_know_all, "known to all", 30)

    def attach_replicas(self) -> None:
        """Attach each replica to its primary, and wait until it has applied a write. Until then clients are not shown it."""
        for key, primary in self._primary_keys.items():
            self.nodes[key].execute("CLUSTER", "REPLICATE", self.ids[primary])
        for key, primary in self._primary_keys.items():
            self.nodes[key].until_in_sync(WAIT_S)
            self._write_and_delete(primary)
            self.nodes[key].until_caught_up(self.nodes[primary])

    def _write_and_delete(self, primary: Key) -> None:
        first, last = self._slots[self.all.index(primary)]
        key = next(key for key in (b"%d" % number for number in range(1000)) if first <= key_slot(key) <= last)
        until(lambda: self.nodes[primary].execute("SET", key, ""), "writable", 30)
        self.nodes[primary].execute("DEL", key)

    # Processes --------------------------------------------------------------------------------------------------------

    def directory_of(self, key: Key) -> Path:
        """Return the `dir` of a node. Its logs are not in there."""
        return self.directory / str(key)

    def add(self, kind: str, name: str = "") -> ServerProcess:
        """Start another server, which knows no other node yet. Without a `name` it gets the next number."""
        key = name or len(self._kinds)
        self._kinds[key], self.addresses[key] = kind, self._choose_address(key, "127.0.0.1")
        return self.restart(key)

    def remove(self, key: Key) -> None:
        """Kill a node, and leave it out of `nodes` until it is started again."""
        self.nodes.pop(key).stop()

    def start(self, key: Key) -> None:
        """Start a node that is down, with the files in its directory. Does not wait."""
        (ip, port), kind, directory = self.addresses[key], self._kinds[key], self.directory_of(key)
        directory.mkdir(exist_ok=True)
        settings = {
            "port": port, "bind": ip, "bind-source-addr": ip, "dir": directory, "save": "", "protected-mode": "no",
            "cluster-enabled": "yes", "cluster-node-timeout": self.timeout_ms, "repl-diskless-sync-delay": 0,
        } | self.settings  # fmt: skip
        if kind != "hashslot":
            settings.pop("sync-eligible", None)
        options = [text for name, value in settings.items() for text in (f"--{name}", str(value))]
        if self._has_config_files:
            (directory / "redis.conf").touch()
            options.insert(0, str(directory / "redis.conf"))
        self._log_paths.append(log_path := self.directory / f"{key}.{len(self._log_paths)}.log")
        if key in self.nodes:
            self.nodes[key].client.close()
        password, spawn = self._client_options.get("password", ""), self._choose_spawn(key)
        node = ServerProcess(kind, options, port, directory, password, host=ip, log_path=log_path, spawn=spawn)
        node.client = node.connect(**self._client_options)
        self.nodes[key] = node

    def _choose_spawn(self, key: Key) -> Spawn:
        return spawn_locally

    def restart(self, *keys: Key) -> ServerProcess:
        """Kill the nodes if they are running, start them, and wait until they answer. Return the last one."""
        self.kill(*[key for key in keys if key in self.nodes])
        for key in keys:
            self.start(key)
        for key in keys:
            node = self.nodes[key]
            node.until(node.is_ready, "ready", START_TIMEOUT_S)
            self.ids[key] = node.execute("CLUSTER", "MYID").decode()
        return node

    def is_running(self, key: Key) -> bool:
        """Return whether the process of a node exists, even if it is suspended."""
        return self.nodes[key].process.poll() is None

    def signal(self, key: Key, number: int) -> None:
        """Send the signal `number` to a node. After SIGKILL and SIGTERM, wait for the process to exit."""
        self.nodes[key].kill(number)

    def kill(self, *keys: Key) -> None:
        """Kill the nodes at the same moment, and wait for them to exit."""
        for key in keys:
            self.nodes[key].process.kill()
        for key in keys:
            self.signal(key, signal.SIGKILL)

    def delete_data(self, key: Key) -> None:
        """Delete the AOF and the RDB file of a node that is down. It keeps its nodes.conf."""
        shutil.rmtree(self.directory_of(key) / "appendonlydir", ignore_errors=True)
        (self.directory_of(key) / "dump.rdb").unlink(missing_ok=True)

    # Clients ----------------------------------------------------------------------------------------------------------

    def client(self, key: Key, timeout_s: float = 1.0, **options: Any) -> Any:
        """Return a new client of a node that does not retry. The calling thread must be on a host that can reach it."""
        timeouts = {"socket_timeout": timeout_s, "socket_connect_timeout": timeout_s}
        login = {"password": self._client_options.get("password")}
        return redis.Redis(*self.addresses[key], retry=Retry(NoBackoff(), 0), **timeouts | login | options)

    def execute(self, key: Key, *args: object) -> Any:
        """Send one request to a node on a new connection, and return the reply."""
        with self.client(key, scale_timeout(20)) as client:
            return client.execute_command(*args)

    def info(self, key: Key, section: str = "replication") -> dict[str, Any]:
        """Return one INFO section of a node."""
        with self.client(key, scale_timeout(5)) as client:
            return dict(client.info(section))

    def beside(self, key: Key) -> contextlib.AbstractContextManager[None]:
        """Return a context in which the calling thread is on the host of a node, so that no partition separates them."""
        return contextlib.nullcontext()

    def until_writable(self, key: Key, written_key: bytes, timeout_s: float = 30.0) -> None:
        """Wait until a node accepts a write to `written_key`."""
        with self.client(key, scale_timeout(20)) as client:
            until(
                lambda: client.set(written_key, "written"), "writable", timeout_s, interval_s=0.005, details=self.log_tails
            )

    # Cluster state ----------------------------------------------------------------------------------------------------

    def nodes_of(self, shard: int) -> list[Key]:
        """Return the initial primary and replicas of `shard`."""
        primary = self.all[shard]
        return [primary, *[key for key, its_primary in self._primary_keys.items() if its_primary == primary]]

    def primary_of(self, shard: int) -> Key:
        """Return the node that is currently the primary of `shard`."""
        for key in self.nodes_of(shard):
            if self.info(key)["role"] == "master":
                return key
        raise AssertionError(f"shard {shard} has no primary\n{self.log_tails()}")

    def all_know_all(self) -> bool:
        """Return whether each node knows exactly the nodes of this cluster, none of them in handshake."""
        views = [node.read_cluster_nodes() for node in self.servers]
        return all(len(view) == len(views) and not any("handshake" in fields[2] for fields in view) for view in views)

    def until_healthy(self, timeout_s: float = WAIT_S) -> None:
        """Wait until all nodes report ok, no node is flagged as failed, and all replicas are in sync and have their AOF."""
        for key in self.nodes:
            until(lambda key=key: self.is_healthy(key), f"node {key} healthy", timeout_s)

    def is_healthy(self, key: Key) -> bool:
        """Return True if a node meets the conditions of `until_healthy`.

        Raises: AssertionError with the first condition that it does not meet.
        """
        with self.client(key) as client:
            info = client.info("replication") | client.info("persistence")
            assert info["role"] == "master" or info["master_link_status"] == "up", "no link to its primary"
            assert not info["aof_rewrite_in_progress"] and not info["aof_rewrite_scheduled"], "rewriting its AOF"
            assert b"cluster_state:ok" in client.execute_command("CLUSTER", "INFO"), "cluster_state is fail"
            lines = [line.split() for line in client.execute_command("CLUSTER", "NODES").decode().splitlines()]
        assert not any("fail" in line[2].replace("nofailover", "") for line in lines), "a node is flagged as failed"
        assert sum("slave" in line[2] for line in lines) == len(self._primary_keys), "roles"
        if "sync_state" in info and "target-sync-replicas" not in self.settings:
            assert info["sync_state"] in ("active", "in-sync"), f"sync_state is {info['sync_state']}"
            assert info["sync_replicas"] == len(self.all) // self.primaries - 1, "the in-sync set is incomplete"
        return True

    def read_log(self, key: Key) -> str:
        """Return what a node has logged since it was last started."""
        return self.nodes[key].log_text()

    def log_tails(self) -> str:
        """Return the last lines of every log."""
        tails = [[f"--- {path}", *path.read_text(errors="replace").splitlines()[-15:]] for path in sorted(self._log_paths)]
        return "\n".join(line for tail in tails for line in tail)


class NamespaceCluster(ProcessCluster):
    """Six servers of one `kind`, each on the one of `hosts` that has its number. Shard n consists of nodes n and n + 3."""

    def __init__(self, hosts: NamespaceHosts, directory: Path, kind: str = "hashslot", **options: Any) -> None:
        self.hosts = hosts
        super().__init__(directory, [kind] * NODES, formed_by="files", **options)

    def _choose_address(self, key: Key, ip: str) -> tuple[str, int]:
        return self.hosts.ip(key), PORT

    def _choose_spawn(self, key: Key) -> Spawn:
        def spawn(kind: str, options: Sequence[str], log_path: Path) -> subprocess.Popen[bytes] | ForkedProcess:
            if kind == "hashslot":
                return self.hosts.fork(key, ["node", *options], log_path)
            with log_path.open("wb") as log:
                return self.hosts.popen(key, [*program(kind), *options], log, str(ROOT))

        return spawn

    def beside(self, key: Key) -> contextlib.AbstractContextManager[None]:
        return self.hosts.entered(key)
