"""Failures of whole nodes, which all test servers share, and `Server`, the standalone one.

No failure loses an acknowledged write unless the test asks for it. Before a node goes down, it stops serving clients,
its replicas catch up, and a node that is killed saves its data.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any

from hashslot.client.replies import NodeReplyError
from hashslot.testing.options import check_setting_names, format_settings
from hashslot.testing.processes import NodeHandle, NodeName
from hashslot.testing.state import DataLoader, ResettableServers


class ManagedServers(ResettableServers):
    """The base class of `Cluster`, `Server` and `SentinelGroup`: kills, pauses, partitions and recovery.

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
        tls: bool = False,
        follow_time: bool = False,
    ) -> None:
        """Store the configuration of `nodes` local test servers; nothing runs until `start`. See `Cluster`.

        Raises: TypeError if one of `settings` is unknown.
        """
        check_setting_names(settings, type(self))
        plan = {"nodes": nodes, "replicas": replicas, "port": port, "clustered": self._clustered, "tls": tls}
        formatted = format_settings(settings) | ({"requirepass": password} if password else {})
        super().__init__(plan, formatted, load, follow_time)
        self._final_offsets: dict[int, int] = {}
        """The replication offset at which each primary stopped serving, by node number."""

    # Taking nodes down ------------------------------------------------------------------------------------------------

    def kill(self, which: NodeName | None = None, *, failover: bool = True, save: bool = True) -> None:
        """Kill a node with SIGKILL. Its clients' connections close, and new ones are refused.

        Args:
            which: The node, or a key that it serves.
            failover: Whether to promote a replica if the node is a primary. If False, its keys are unavailable until
                `failover`, `restart` or `heal` is called.
            save: Whether the node saves its data first. If False, it restarts with what its own settings have persisted.
        """
        node = self.node(which)
        self._record("kill", [node], failover)
        self._kill(node, failover, save)

    def pause(self, which: NodeName | None = None, *, failover: bool = True) -> None:
        """Suspend a node with SIGSTOP, so that its clients get no reply until `heal` is called.

        Does nothing if the node is already killed or paused. Not available on Windows.

        Args:
            which: The node, or a key that it serves.
            failover: Whether to promote a replica if the node is a primary.
        """
        node = self.node(which)
        if node in self._running_nodes:
            self._record("pause", [node], failover)
            self._isolate([node])
            self._send_launcher_command("stop", node.number)
            self._paused.add(node.number)
            self._on_nodes_lost([node], failover)

    def partition(self, *which: NodeName, failover: bool = True) -> None:
        """Partition nodes from the other nodes and from clients until `heal` is called.

        The partitioned nodes can still reach each other. Their clients get no reply. Killed and paused nodes are
        skipped.

        Args:
            *which: The nodes, or keys that they serve.
            failover: Whether to promote a replica for each partitioned primary.
        """
        named = dict.fromkeys(map(self.node, which or [None]))
        nodes = [node for node in named if node in self._running_nodes]
        self._record("partition", nodes, failover)
        self._isolate(nodes)
        self._on_nodes_lost(nodes, failover)

    cut_off = partition

    def checkpoint(self) -> None:
        """Mark all writes so far as safe from `lose_writes`."""
        self._execute(self._reachable_nodes, ["REHEARSE", "CHECKPOINT"])

    def lose_writes(self, which: NodeName | None = None) -> None:
        """Crash a primary so that its latest acknowledged writes are lost, as asynchronous replication allows.

        Every write to this primary since the last `reset`, `checkpoint` or failure is lost. A replica is promoted
        without them. A primary that has no replica is restarted without them.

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
            ((_, count),) = self._execute([node], self._build_cut_request("CLIENTS"), ["REHEARSE", "ROLLBACK"])
        except NodeReplyError:
            self._execute([node], self._build_cut_request("BUS"))
            raise
        self._record(f"lose the writes to {count} keys on", [node])
        has_replicas = bool(self._find_replicas(node))
        self._kill(node, failover=True, save=True)
        if not has_replicas:
            self._recover([node], [])

    def _record(self, action: str, nodes: Iterable[NodeHandle], failover: bool = True) -> None:
        """Add a failure to the history, and note that the next reset must restart the nodes."""
        self.is_disturbed = True
        names = ", ".join(f"node {node.number} ({node.host}:{node.port})" for node in nodes)
        self.history.append(f"{action} {names}{'' if failover else ' without failover'}".strip())

    def _kill(self, node: NodeHandle, failover: bool, save: bool) -> None:
        """Kill `node` once its acknowledged writes are safe, and let the other nodes react."""
        if node.number in self._paused:
            self._send_launcher_command("continue", node.number)  # It is still partitioned, and has yet to save.
            self._paused.remove(node.number)
        if node.pid:
            with suppress(ConnectionError, NodeReplyError):  # It has already exited, or a script keeps it busy.
                self._stop_serving([node])
                if save:
                    self._wait_until(lambda: self._try_save(node), "the node has not saved its data")
        self._send_launcher_command("kill", node.number)
        self._partitioned.discard(node.number)
        self._connections.drop([node.address])
        self._on_nodes_lost([node], failover)

    def _try_save(self, node: NodeHandle) -> bool:
        """Make `node` write its RDB file. Return False if a background save has to finish first."""
        try:
            self._execute([node], ["SAVE"])
        except NodeReplyError as error:
            if "in progress" in str(error):
                return False
            self.history.append(f"node {node.number} could not save its data: {error}")
        return True

    def _isolate(self, nodes: list[NodeHandle]) -> None:
        """Partition `nodes` from their clients and then, once their writes are replicated, from the other nodes."""
        self._stop_serving(nodes)
        self._partitioned.update(node.number for node in nodes)

    def _stop_serving(self, nodes: list[NodeHandle]) -> None:
        """Stop `nodes` from serving clients, and wait until their reachable replicas have all their writes."""
        serving = [node for node in nodes if node in self._reachable_nodes]
        self._execute(serving, ["CLIENT", "UNPAUSE"], self._build_cut_request("CLIENTS"))
        for node in serving:
            info = self._fetch_info(node, "replication")
            if info["role"] == "master":
                offset = self._final_offsets[node.number] = int(info["master_repl_offset"])
                for replica in self._find_replicas(node):
                    self._wait_for_offset(replica, offset)

    def _wait_for_offset(self, replica: NodeHandle, offset: int) -> None:
        """Wait until `replica` has applied the stream up to `offset`, unless the test has stopped it with CLIENT PAUSE."""

        def has_caught_up() -> bool:
            """Return whether waiting is over."""
            info = self._fetch_info(replica, "replication", "clients")
            return int(info["master_repl_offset"]) >= offset or info.get("paused_reason") == "client_pause"

        self._wait_until(has_caught_up, f"the replica {replica.host}:{replica.port} has not caught up")

    def _build_cut_request(self, scope: str) -> list[str]:
        """Return the REHEARSE CUT for a reachable node that cuts it from its "CLIENTS" too, or only on the "BUS"."""
        return ["REHEARSE", "CUT", scope]

    def _find_replicas(self, primary: NodeHandle) -> list[NodeHandle]:
        """Return the reachable replicas of `primary`."""
        return []

    def _choose_successor(self, primary: NodeHandle, *, complete: bool = False) -> NodeHandle | None:
        """Return the reachable replica of `primary` that has the most data, or None.

        With `complete`, only a replica that has all the writes that `primary` acknowledged qualifies.
        """
        offsets = {
            replica: int(self._fetch_info(replica, "replication")["master_repl_offset"])
            for replica in self._find_replicas(primary)
        }
        needed = self._final_offsets.get(primary.number, 0) if complete else 0
        return max((replica for replica in offsets if offsets[replica] >= needed), key=offsets.__getitem__, default=None)

    def _on_nodes_lost(self, nodes: list[NodeHandle], failover: bool) -> None:
        """Let the reachable nodes react to the loss of `nodes`, and promote replicas if `failover` is true."""
        self._announce_unreachable()
        if failover:
            self._promote_replicas(nodes)
        self.checkpoint()

    def _announce_unreachable(self) -> None:
        """Notify the reachable nodes of all that are not. A standalone server has no peers."""
        return

    def _promote_replicas(self, nodes: list[NodeHandle], *, complete: bool = False) -> None:
        """Promote a replica in place of each primary in `nodes`, which are unreachable. See `_choose_successor`."""
        return

    # Recovery ---------------------------------------------------------------------------------------------------------

    def restart(self, which: NodeName | None = None, *, save: bool = True) -> None:
        """Restart a node, killing it first if it is running, and wait until it has rejoined and is in sync.

        A former primary comes back as a replica of the node that was promoted in its place.

        Args:
            which: The node, or a key that it serves.
            save: As for `kill`.
        """
        node = self.node(which)
        self._record("restart", [node])
        if node.pid:
            self._kill(node, failover=True, save=save)
        self._recover([node], [])

    def heal(self) -> None:
        """Restart killed nodes, resume paused ones and remove partitions, then wait until all nodes are healthy.

        The current data, roles and clock are kept. Use `reset` to return to the initial state.
        """
        self.refresh_nodes()
        killed = [node for node in self.nodes if not node.pid]
        isolated = [node for node in self.nodes if node.pid and node.number in self._paused | self._partitioned]
        if killed or isolated:
            self._record("heal", [])
            self._announce_unreachable()
            self._promote_replicas(killed, complete=True)
            self._recover(killed, isolated)

    def _recover(self, killed: list[NodeHandle], isolated: list[NodeHandle]) -> None:
        """Start the `killed` nodes, bring back the paused or partitioned ones in `isolated`, and wait until all serve."""
        for node in killed:
            self._connections.drop([node.address])
            self._send_launcher_command("start", node.number, self._build_restart_options(node))
        for node in isolated:
            if node.number in self._paused:
                self._send_launcher_command("continue", node.number)
                self._send_clock_and_faults(node)
        for node in killed:
            self._wait_until_loaded(node)
            self._restore_volatile_state(node)
        numbers = {node.number for node in (*killed, *isolated)}
        self._paused -= numbers
        self._partitioned -= numbers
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
        self._execute(isolated, self._build_cut_request("BUS"))


class Server(ManagedServers):
    """A standalone (non-cluster) server in a local process, with 16 databases by default.

    Args:
        port: The port to listen on. 0 picks a free port.
        load: A function that receives a client and writes the initial data. `reset` restores this data.
        password: The password that clients need.
        tls: Whether clients connect with TLS, with generated certificates.
        unixsocket: The path of a Unix socket, or True for a temporary one. Clients and `url` then use it, and `port`
            still works.
        follow_time: Whether the server's clock follows freezegun and time-machine.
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
        tls: bool = False,
        unixsocket: str | os.PathLike[str] | bool = False,
        follow_time: bool = False,
        settings: Mapping[str, object] | None = None,
        **more: object,
    ) -> None:
        """Configure a standalone test server; nothing runs until `start` or the `with` statement."""
        more = {**(settings or {}), **more}
        self._socket_path = ""
        if path := unixsocket or more.get("unixsocket"):
            # A relative path would be resolved in the node's directory, which suits only the temporary socket.
            more["unixsocket"] = self._socket_path = "redis.sock" if path is True else os.path.abspath(str(path))
        super().__init__(
            nodes=1, replicas=0, port=port, load=load, settings=more, password=password, tls=tls, follow_time=follow_time
        )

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
