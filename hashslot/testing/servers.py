"""Failures of whole nodes, which all test servers share, and `Server`, the standalone one.

No failure loses an acknowledged write unless the test asks for it, with `lose_writes`, `lag` or a partition that keeps its
clients. Before a node goes down, it stops serving clients, its replicas catch up, and a node that is killed saves its data.
A synchronous cluster is stricter: see `cluster.py`.
"""

from __future__ import annotations

import math
import os
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from hashslot.client.replies import NodeReplyError, Request
from hashslot.local.faults import InjectedFaults, Slowness
from hashslot.local.messages import LauncherCommand, NodeHandle
from hashslot.testing.exploration.servers import ExplorableServers
from hashslot.testing.options import Version, check_setting_names, format_settings, format_target, format_version
from hashslot.testing.processes import NodeName
from hashslot.testing.state import DataLoader

_LATENCY_S_MAX = 24 * 3600


class ManagedServers(ExplorableServers):
    """The base class of `Cluster`, `Server` and `SentinelGroup`: faults of nodes and of the network, and recovery.

    As it stands, it handles nodes without replicas. Subclasses add the promotion of replicas.
    """

    _clustered = True

    def __init__(
        self,
        *,
        nodes: int,
        replicas: int | None,
        port: int,
        load: DataLoader | None,
        settings: Mapping[str, object],
        password: str = "",
        tls: bool | None = None,
        follow_time: bool = False,
        version: Version | None = None,
        **plan: object,
    ) -> None:
        """Store the configuration of `nodes` local test servers; nothing runs until `start`. See `Cluster`.

        `plan` holds further fields of `LaunchOptions`.

        Raises: TypeError if one of `settings` is unknown.
        """
        check_setting_names(settings, type(self))
        plan |= {"nodes": nodes, "replicas": replicas, "port": port, "clustered": self._clustered, "tls": tls}
        formatted = format_settings(settings) | ({"requirepass": password} if password else {})
        formatted |= {} if version is None else {"redis-version": format_version(version)}
        super().__init__(plan, formatted, load, follow_time)
        self._final_offsets: dict[int, int] = {}
        """The replication offset at which each primary stopped serving, by node number."""
        self._sent_network_faults: dict[int, Sequence[Request]] = {}
        """The requests for lag and latency that each running process has last received, by PID."""

    def _forget_failures(self, restarted: list[NodeHandle]) -> None:
        """Clear the records of all injected failures, including the lag and latency of nodes that were not `restarted`."""
        super()._forget_failures(restarted)
        self._final_offsets.clear()
        self._sent_network_faults.clear()

    # Taking nodes down ------------------------------------------------------------------------------------------------

    def kill(self, which: NodeName | None = None, *, failover: bool = True, save: bool = True) -> None:
        """Kill a node with SIGKILL. Its clients' connections close, and new ones are refused.

        Args:
            which: The node, a key that it serves, or an availability zone for all its nodes.
            failover: Whether to promote a replica if the node is a primary. If False, its keys are unavailable until
                `failover`, `restart` or `heal` is called.
            save: Whether the node saves its data first. If False, it restarts with what its own settings have persisted.
        """
        nodes = self._select_nodes([which])
        self._record("kill", nodes, failover)
        self._kill(nodes, save)
        self._on_nodes_lost(nodes, failover)

    def pause(self, which: NodeName | None = None, *, failover: bool = True) -> None:
        """Suspend a node with SIGSTOP, so that its clients get no reply until `heal` is called.

        Does nothing if the node is already killed or paused. Not available on Windows.

        Args:
            which: As for `kill`.
            failover: Whether to promote a replica if the node is a primary.
        """
        if nodes := self._select_running_nodes([which]):
            self._record("pause", nodes, failover)
            self._isolate(nodes, keeps_clients=False, failover=failover)
            for node in nodes:
                self._save_for_report(node)
                self._send_to_launcher(LauncherCommand("stop", node.number))
                self._paused.add(node.number)
            self._on_nodes_lost(nodes, failover)

    def partition(self, *which: NodeName, failover: bool = True, clients: bool = True, vanish: bool = False) -> None:
        """Partition nodes from all other nodes until `heal` is called.

        The partitioned nodes can still reach each other. In a cluster with `sync=True` or automatic failover, that holds
        only if both `failover` and `clients` are False. Killed and paused nodes are skipped.

        Args:
            *which: The nodes, keys that they serve, or availability zones.
            failover: Whether to promote a replica for each partitioned primary.
            clients: Whether the nodes lose their clients too, which then get no reply. If False, a primary goes on serving
                them, in a cluster for `cluster-node-timeout`. After a failover, `heal` discards those writes.
            vanish: Whether attempts to connect over TCP time out too, as if the hosts had vanished. Windows refuses them.

        Raises: ValueError if `vanish` is combined with `clients=False`.
        """
        if vanish and not clients:
            raise ValueError("A node cannot both vanish and keep its clients. Remove one of the two options.")
        nodes = self._select_running_nodes(which)
        self._record(
            "partition",
            nodes,
            failover,
            "so that connecting times out" if vanish else "" if clients else "but not its clients",
        )
        self._isolate(nodes, keeps_clients=not clients, failover=failover)
        self._on_nodes_lost(nodes, failover)
        self._network.vanished.update(node.id for node in nodes if vanish)
        self._apply_partitions(nodes if vanish or not clients else [])

    cut_off = partition

    def lag(self, which: NodeName | None = None) -> None:
        """Keep all later writes from a replica until `heal` is called, so that its reads are stale.

        The replica stays connected. If it is promoted, the writes that it lacks are lost. With `sync=True`, writes wait
        until it has left the in-sync set, and then only `failover(force=True)` promotes it.

        Args:
            which: The replica; or a primary or key, for all replicas of that primary.

        Raises: ValueError if there is no such reachable replica.

        Example:
            client.set("price", 1)
            cluster.lag("price")
            client.set("price", 2)  # The replica still answers 1.
        """
        node = self.node(which)
        pairs = [pair for pair in self._list_replications() if node in pair]
        if not pairs:
            raise ValueError(f"{node.host}:{node.port} is no reachable replica and has none, so nothing can lag.")
        self._record("lag", [replica for _, replica in pairs])
        for primary, replica in pairs:
            self._catch_up(primary, [replica])
            self._network.lagging.add(replica.id)
        self._apply_network_faults()

    def slow(self, which: NodeName | float | None = None, seconds: float | None = None) -> None:
        """Delay all that a node receives, from clients and from other nodes, until `heal` is called.

        A pipeline is delayed once. A standalone server needs only `seconds`.

        Args:
            which: As for `kill`.
            seconds: The latency in real time, rounded up to a millisecond. 0 ends it.

        Raises: ValueError if `seconds` is negative or more than a day.
        """
        if seconds is None and isinstance(which, int | float):
            which, seconds = None, which
        if seconds is None or isinstance(which, float):
            raise TypeError("slow() needs a node and a number of seconds, such as slow('orders', 0.2).")
        if not 0 <= seconds <= _LATENCY_S_MAX:
            raise ValueError("The latency must be between 0 and one day.")
        nodes = self._select_running_nodes([which])
        self._record("slow", nodes, note=f"by {seconds} s")
        for node in nodes:
            self._network.slow.pop(node.id, None)
            self._network.slow |= {node.id: Slowness(math.ceil(round(seconds * 1000, 6)), clients=True)} if seconds else {}
        self._apply_network_faults()

    def _apply_network_faults(self) -> None:
        """Configure each running node with its injected replication lag and network latency, if these have changed."""
        for node in self._running_nodes:
            requests = self._network.build_delays(node.id, lags=self._is_lagging(node))
            if requests != self._sent_network_faults.get(node.pid, InjectedFaults().build_delays(node.id)):
                self._execute([node], *requests)
                self._sent_network_faults[node.pid] = requests

    def _is_lagging(self, node: NodeHandle) -> bool:
        """Return whether replication lag has been injected into `node`, so that it must receive nothing from its primary."""
        return node.id in self._network.lagging

    def _end_lag(self, node: NodeHandle) -> None:
        """Stop `node`, which has just been promoted, from lagging."""
        self._network.lagging.discard(node.id)
        self._apply_network_faults()

    def checkpoint(self) -> None:
        """Mark all writes so far as safe from `lose_writes`."""
        self._execute(self._reachable_nodes, ["REHEARSE", "CHECKPOINT"])

    def lose_writes(self, which: NodeName | None = None) -> None:
        """Crash a primary so that its latest acknowledged writes are lost, as asynchronous replication allows.

        Every write to this primary since the last `reset` or `checkpoint` is lost. Methods that take a node down, change
        roles or move slots also take a checkpoint. A replica is promoted without those writes. A primary that has no replica
        is restarted without them.

        Args:
            which: The primary, or a key that it serves.

        Raises: ValueError if the node is not a reachable primary.

        Example:
            assert client.set("lock", "first", nx=True)
            cluster.lose_writes("lock")
            assert client.set("lock", "second", nx=True)  # Two clients now believe that they hold the lock.
        """
        node = self.node(which)
        if node not in self._reachable_nodes or self._fetch_info(node, "replication")["role"] != "master":
            raise ValueError(f"{node.host}:{node.port} is not a reachable primary. Pass a key to select its primary.")
        try:
            ((_, count),) = self._execute([node], self._build_cut(node, clients=True), ["REHEARSE", "ROLLBACK"])
        except NodeReplyError:
            self._apply_partitions([node])
            raise
        self._record(f"lose the writes to {count} keys on", [node])
        has_replicas = bool(self._find_replicas(node))
        self._kill([node], save=True)
        self._on_nodes_lost([node], failover=True, force=True)
        if not has_replicas:
            self._recover([node], [])

    def _select_running_nodes(self, names: Sequence[NodeName | None]) -> list[NodeHandle]:
        """Return the nodes that `names` stand for, except killed and paused ones."""
        return [node for node in self._select_nodes(names) if node in self._running_nodes]

    def _record(self, action: str, nodes: Iterable[NodeHandle], failover: bool = True, note: str = "") -> None:
        """Add a failure to the history, and note that the next reset must restart the nodes."""
        self.is_disturbed = True
        names = ", ".join(f"node {node.number} ({node.host}:{node.port})" for node in nodes)
        self._add_event(" ".join(filter(None, [action, names, note, "" if failover else "without failover"])))

    def _kill(self, nodes: list[NodeHandle], save: bool) -> None:
        """Stop `nodes` from serving clients, wait until their reachable replicas have all their writes, and kill them.

        Replicas with injected lag are not awaited. With `save`, the nodes write their RDB files before they are killed.
        """
        for node in nodes:
            if node.number in self._paused:
                self._send_to_launcher(LauncherCommand("continue", node.number))  # It stays partitioned, and must save.
                self._paused.remove(node.number)
        for node in nodes:
            with suppress(ConnectionError, NodeReplyError):  # It has already exited, or a script keeps it busy.
                if node.pid:
                    self._stop_serving([node])
                    self._save_for_report(node)
                if node.pid and save:
                    self._wait_until(partial(self._try_save, node), "the node has not saved its data")
        for node in nodes:
            self._send_to_launcher(LauncherCommand("kill", node.number))
            self._network.reconnect([node.id])
            self._network.lagging.discard(node.id)
            self._network.slow.pop(node.id, None)
            self._connections.drop([node.address])

    def _try_save(self, node: NodeHandle) -> bool:
        """Make `node` write its RDB file. Return False if a background save has to finish first."""
        try:
            self._execute([node], ["SAVE"])
        except NodeReplyError as error:
            if "in progress" in str(error):
                return False
            self._add_event(f"node {node.number} could not save its data: {error}")
        else:
            self._on_saved(node)
        return True

    def _on_saved(self, node: NodeHandle) -> None:
        """Subclass hook, called when `node` has saved its data and is about to be killed. Does nothing by default."""
        return

    def _isolate(self, nodes: list[NodeHandle], *, keeps_clients: bool, failover: bool) -> None:
        """Partition `nodes` from their clients and then, once their writes are replicated, from the other nodes.

        With `keeps_clients`, the caller lets them serve their clients again. With `failover`, it promotes their replicas.
        """
        self._stop_serving(nodes)
        self._network.reconnect([node.id for node in nodes])
        # If they were a majority, they could win elections, and `heal` would discard the writes of the other side.
        separates = self._has_elections and (failover or not keeps_clients)
        groups = [[node] for node in nodes] if separates else [nodes]
        for group in groups:
            self._network.partition([node.id for node in group], clients=not keeps_clients)
        # These come first. Primaries that could still reach each other would remove their replicas from the in-sync sets.
        self._apply_partitions(nodes, clients=True)
        if self._clustered:
            self._apply_partitions(self._reachable_nodes)
            for group in () if keeps_clients else groups:  # Those that serve are left to notice the partition.
                self._execute(group, ["REHEARSE", "FAILED", *(other.id for other in self.nodes if other not in group)])

    @property
    def _has_elections(self) -> bool:
        """Whether the nodes hold elections by themselves: for synchronous replication, or for automatic failover."""
        return self._clustered and self._details.has_elections

    def _stop_serving(self, nodes: list[NodeHandle]) -> None:
        """Stop `nodes` from serving clients, and wait until their reachable replicas have all their writes."""
        serving = [node for node in nodes if node in self._running_nodes and node.id not in self._network.without_clients]
        for node in serving:
            self._execute([node], ["CLIENT", "UNPAUSE"], self._build_cut(node, clients=True))
        for node in serving:
            if (info := self._fetch_info(node, "replication"))["role"] == "master":
                replicas = self._find_replicas(node) if node in self._reachable_nodes else []
                self._secure_writes(node, info, replicas)

    def _secure_writes(self, primary: NodeHandle, info: Mapping[str, str], replicas: list[NodeHandle]) -> None:
        """Wait for `replicas` to catch up with `primary`, which has stopped serving, and record its final offset.

        Replicas with injected lag are skipped. `info` holds the primary's INFO replication fields, for subclasses.
        """
        self._final_offsets[primary.number] = self._catch_up(primary, replicas)

    def _catch_up(self, primary: NodeHandle, replicas: list[NodeHandle]) -> int:
        """Wait until those of `replicas` that do not lag have all writes of `primary` so far. Return its offset."""
        offset = self._fetch_offset(primary)
        for replica in replicas:
            if not self._is_lagging(replica):
                self._wait_for_offset(replica, offset)
        return offset

    def _fetch_offset(self, node: NodeHandle) -> int:
        """Return the replication offset of `node`."""
        return int(self._fetch_info(node, "replication")["master_repl_offset"])

    def _wait_for_offset(self, replica: NodeHandle, offset: int) -> None:
        """Wait until `replica` has applied the stream up to `offset`, unless the test has stopped it with CLIENT PAUSE."""

        def has_caught_up() -> bool:
            """Return whether the replica has reached the offset, or cannot reach it because of CLIENT PAUSE."""
            info = self._fetch_info(replica, "replication", "clients")
            return int(info["master_repl_offset"]) >= offset or info.get("paused_reason") == "client_pause"

        self._wait_until(has_caught_up, f"the replica {replica.host}:{replica.port} has not caught up")

    def _apply_partitions(self, nodes: Iterable[NodeHandle], *, clients: bool = False) -> None:
        """Configure each of `nodes` with the peers from which it is currently partitioned.

        With `clients`, these nodes also stop serving clients until the next call.
        """
        for node in nodes:
            self._execute([node], self._build_cut(node, clients=clients))

    def _build_cut(self, node: NodeHandle, *, clients: bool) -> Request:
        """Return the REHEARSE CUT request that applies the current partitions to `node`.

        With `clients`, the request also stops `node` from serving clients. A standalone server has no bus to partition.
        """
        return self._network.build_cut(node.id, [member.id for member in self.nodes if self._clustered], clients=clients)

    def _find_replicas(self, primary: NodeHandle) -> list[NodeHandle]:
        """Return the reachable replicas of `primary`."""
        return []

    def _list_replications(self) -> list[tuple[NodeHandle, NodeHandle]]:
        """Return each pair of a reachable primary and one of its reachable replicas."""
        return [(primary, replica) for primary in self._reachable_nodes for replica in self._find_replicas(primary)]

    def _choose_successor(self, primary: NodeHandle, *, complete: bool = False, force: bool = False) -> NodeHandle | None:
        """Return the reachable replica of `primary` that has the most data and may replace it, or None.

        With `complete`, it must have all the writes of `primary`. With `force`, any replica qualifies.
        """
        infos = {replica: self._fetch_info(replica, "replication") for replica in self._find_replicas(primary)}
        offsets = {
            replica: int(info["master_repl_offset"])
            for replica, info in infos.items()
            if force or self._may_replace(primary, replica, info, complete)
        }
        return max(offsets, key=lambda replica: (offsets[replica], replica.id not in self._network.lagging), default=None)

    def _may_replace(self, primary: NodeHandle, replica: NodeHandle, info: Mapping[str, str], complete: bool) -> bool:
        """Return whether `replica` may be promoted in place of `primary`.

        `info` holds the replica's INFO replication fields. With `complete`, it must have all the writes of `primary`.
        """
        return not complete or int(info["master_repl_offset"]) >= self._final_offsets.get(primary.number, 0)

    def _on_nodes_lost(self, nodes: list[NodeHandle], failover: bool, *, force: bool = False) -> None:
        """Let the reachable nodes react to the loss of `nodes`, and promote replicas if `failover` is true."""
        self._apply_network_faults()
        self._announce_unreachable()
        if failover:
            self._promote_replicas(nodes, force=force)
        self.checkpoint()

    def _announce_unreachable(self) -> None:
        """Subclass hook: notify the reachable nodes of which nodes are unreachable. Does nothing for a single server."""
        return

    def _promote_replicas(self, nodes: list[NodeHandle], *, complete: bool = False, force: bool = False) -> None:
        """Subclass hook: promote a replica in place of each primary in `nodes`, which are unreachable.

        With `complete`, the replica must have all its primary's writes. With `force`, even a synchronous shard may lose
        acknowledged writes.
        """
        return

    # Recovery ---------------------------------------------------------------------------------------------------------

    def restart(self, which: NodeName | None = None, *, save: bool = True) -> None:
        """Restart a node, killing it first if it is running, and wait until it has rejoined and is in sync.

        A former primary comes back as a replica of the node that was promoted in its place.

        Args:
            which, save: As for `kill`.
        """
        nodes = self._select_nodes([which])
        self._record("restart", nodes)
        if running := [node for node in nodes if node.pid]:
            self._kill(running, save)
            self._on_nodes_lost(running, failover=True)
        self._recover(nodes, [])

    def heal(self) -> None:
        """Restart killed nodes, resume paused ones, end partitions, lag and latency, and wait until all nodes are healthy.

        The current data, roles and clock are kept. Use `reset` to return to the initial state.
        """
        self.refresh_nodes()
        killed = [node for node in self.nodes if not node.pid]
        isolated = [node for node in self.nodes if node.pid and self._network.is_partitioned(node.id)]
        keeps_clients = any(node.id not in self._network.without_clients for node in isolated)
        is_delayed = bool(self._network.lagging or self._network.slow or keeps_clients)
        if not (killed or isolated or is_delayed):
            return
        self._record("heal", [])
        self._stop_serving(isolated)
        self._network.lagging.clear()
        self._network.slow.clear()
        self._apply_network_faults()
        if killed or isolated:
            self._announce_unreachable()
            self._promote_replicas(killed, complete=True)
            self._recover(killed, isolated)
        if is_delayed:
            self._execute(self.nodes, ["PING"])  # The requests that a latency has held back run first.
            for primary, replica in self._list_replications():
                self._catch_up(primary, [replica])
            self._wait_for_in_sync_sets()

    def _wait_for_in_sync_sets(self) -> None:
        """Wait until synchronous replicas are in their in-sync sets. Only a cluster has any."""
        return

    def _recover(self, killed: list[NodeHandle], isolated: list[NodeHandle]) -> None:
        """Start the `killed` nodes, bring back the paused or partitioned ones in `isolated`, and wait until all serve."""
        for node in killed:
            self._connections.drop([node.address])
            self._send_to_launcher(LauncherCommand("start", node.number, self._build_restart_options(node)))
        for node in isolated:
            if node.number in self._paused:
                self._send_to_launcher(LauncherCommand("continue", node.number))
                self._send_clock_and_faults(node)
        for node in killed:
            self._wait_until_loaded(node)
            self._restore_volatile_state(node)
        self._paused -= {node.number for node in (*killed, *isolated)}
        self._network.reconnect([node.id for node in (*killed, *isolated)])
        self._apply_network_faults()
        self._rejoin(isolated)
        self.checkpoint()

    def _wait_until_loaded(self, node: NodeHandle) -> None:
        """Wait until the restarted `node` responds and has loaded its data."""
        self._wait_until(
            lambda: self._fetch_info(node, "persistence")["loading"] == "0", f"{node.host}:{node.port} has not started"
        )

    def _build_restart_options(self, node: NodeHandle) -> list[str]:
        """Return the arguments with which the killed `node` restarts, besides those of its first start."""
        return []

    def _rejoin(self, isolated: list[NodeHandle]) -> None:
        """Let all reachable nodes serve again. Those in `isolated` have been paused or partitioned until now."""
        self._apply_partitions(isolated)


class Server(ManagedServers):
    """A standalone (non-cluster) server in a local process, with 16 databases by default.

    Args:
        port: The port to listen on. 0 picks a free port.
        load: A function that receives a client and writes the initial data. `reset` restores this data.
        password: The password that clients need.
        tls: Whether clients connect with TLS, with generated certificates. By default, only if `target` needs it.
        unixsocket: The path of a Unix socket, or True for a temporary one. Clients and `url` then use it, and `port`
            still works.
        follow_time: Whether the server's clock follows freezegun and time-machine.
        version: The Redis version to behave as, from "6.2" to "8.8". Short for the setting `redis-version`.
            For Valkey, pass a setting such as `valkey_version="8.1"` instead.
        target: A managed service whose restrictions apply, such as "elasticache", or the path of a target file.
        settings: redis.conf settings, such as `{"maxmemory": "100mb"}`.
        **more: Further settings, with underscores for hyphens: `maxclients=100`, `appendonly=True`.

    Raises: TypeError for an unknown option. NotStarted from `start` or the `with` statement if the server cannot be
        started, and from other methods if it is not running.

    Example:
        with Server(maxmemory="100mb") as server:
            client = server.get_client()
            client.set("a", 1)
            server.reset()
            assert client.get("a") is None
    """

    _clustered = False

    def __init__(
        self,
        *,
        port: int = 0,
        load: DataLoader | None = None,
        password: str = "",
        tls: bool | None = None,
        unixsocket: str | os.PathLike[str] | bool = False,
        follow_time: bool = False,
        version: Version | None = None,
        target: str | os.PathLike[str] | None = None,
        settings: Mapping[str, object] | None = None,
        **more: object,
    ) -> None:
        """Configure a standalone test server; nothing runs until `start` or the `with` statement."""
        more = {**(settings or {}), **more, **format_target(target)}
        self._socket_path = ""
        if path := unixsocket or more.get("unixsocket"):
            # A relative path would be resolved in the node's directory, which suits only the temporary socket.
            more["unixsocket"] = self._socket_path = "redis.sock" if path is True else os.path.abspath(str(path))
        super().__init__(
            nodes=1, replicas=0, port=port, load=load, settings=more,
            password=password, tls=tls, follow_time=follow_time, version=version,
        )  # fmt: skip

    @property
    def unixsocket(self) -> str:
        """The path of the Unix socket, or "" if there is none."""
        return str(self._directory / str(self.port) / self._socket_path) if self._socket_path else ""

    @property
    def url(self) -> str:
        """The server's URL, with any password and TLS files. It starts with `unix://` if there is a Unix socket."""
        return f"unix://{self._format_login()}{self.unixsocket}" if self._socket_path else super().url

    def get_client(self, **options: Any) -> Any:
        """Return a new `redis.Redis`, passing `options` to its constructor. The caller closes it."""
        from redis import Redis

        return self._create_client(Redis, options)

    def get_async_client(self, **options: Any) -> Any:
        """Return a new `redis.asyncio.Redis`, passing `options` to its constructor. The caller closes it."""
        from redis.asyncio import Redis

        return self._create_client(Redis, options)

    def _create_client(self, client: Any, options: dict[str, Any]) -> Any:
        """Return an instance of the redis-py class `client`, on the Unix socket if there is one."""
        if not self._socket_path:
            return self.connect(client, **options)
        return client(**({"unix_socket_path": self.unixsocket, "password": self.password or None} | options))
