"""`ManagedServers`, which has the public members that all test servers share. The work is done in `parts/`."""

import asyncio
import os
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack
from datetime import timedelta
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, cast

from hashslot.formats.units import has_time_unit
from hashslot.local.remote_control.launcher_client import LauncherClient
from hashslot.local.remote_control.messages import NodeHandle
from hashslot.node.access.launcher_login import CONTROL_USER
from hashslot.node.state.adjustable_clock import ClockState
from hashslot.testing.durations import Duration, convert_to_ms, convert_to_seconds
from hashslot.testing.endpoints import build_access_options, build_tls_options, close_client, format_url
from hashslot.testing.options import DataLoader, Version, check_setting_names, format_settings, format_version
from hashslot.testing.parts.assembly import ServerParts, assemble_parts
from hashslot.testing.parts.clock import Moment, ServerClock
from hashslot.testing.parts.failover import FailoverPolicy
from hashslot.testing.parts.group import Key, NodeGroup
from hashslot.testing.parts.history import FaultHistory
from hashslot.testing.parts.network import GroupNetwork
from hashslot.testing.parts.request_faults import InjectedFault, RequestFault
from hashslot.testing.parts.topology import GroupTopology, NodeName, NodeNames
from hashslot.testing.parts.writes import WriteGuard
from hashslot.testing.seeds import SeedLayer

if TYPE_CHECKING:
    from hashslot.testing.exploration.runs import AllowedErrors, Run


class ManagedServers(ABC):
    """The base class of `Cluster`, `Server` and `SentinelGroup`. Usable with `with` or `async with`.

    Attributes:
        password: The nodes' `requirepass`, or "" if there is none.
        tls_options: The redis-py arguments for connecting with TLS, such as `ssl_ca_certs`. Empty without TLS.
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
        formatted = format_settings(settings)
        if password:
            formatted["requirepass"] = password
        if version is not None:
            formatted["redis-version"] = format_version(version)
        self.password = formatted.get("requirepass", "")
        self.tls_options: Mapping[str, Any] = {}
        self._load = load
        self._closing = ExitStack()
        """Callbacks to run before the nodes are stopped."""
        group = NodeGroup(plan, formatted)
        history = FaultHistory()
        self._parts = self._assemble(group, history, ServerClock(group, history, follow_time))

    def _assemble(self, group: NodeGroup, history: FaultHistory, clock: ServerClock) -> ServerParts:
        """Create the parts of servers without replicas. `Cluster` and `SentinelGroup` choose other ones."""
        topology = GroupTopology(group)
        network = GroupNetwork(group, topology)
        writes = WriteGuard(group, topology, network)
        return assemble_parts(group, history, clock, topology, network, writes, FailoverPolicy(network))

    # Starting and connecting ------------------------------------------------------------------------------------------

    def start(self) -> Self:
        """Start the nodes, wait until they are usable, run the `load` function, and return `self`.

        Does nothing if the nodes are already running.

        Raises: NotStarted if the nodes cannot be started. The message gives the reason.
        """
        if not self._parts.group.is_attached:
            self._attach()
        return self

    def _attach(self, running: LauncherClient | None = None) -> None:
        """Start the nodes or, for the control port of `hashslot up`, take control of those of the `running` launcher.

        Those are not reset, so what their clients have done lasts until the first `reset`.
        """
        parts = self._parts
        try:
            parts.group.start(running)
            self.password = parts.group.details.password  # It may come from an included file.
            self.tls_options = build_tls_options(parts.group.details.tls)
            parts.resetter.record_initial_state(running is not None)
            self._closing.callback(parts.request_faults.forget)
            self._closing.callback(parts.endpoint.close)
            self._closing.enter_context(parts.clock.follow_mocks())
            parts.clock.restore(ClockState())
            if self._load is not None:
                self.load(self._load)
            parts.reporter.clear()
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Stop all nodes and remove their files. Safe to call more than once."""
        self._closing.close()
        self._parts.group.close()

    def __enter__(self) -> Self:
        """Start the nodes, wait until they are usable, and return `self`."""
        return self.start()

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        """Stop all nodes and remove their files."""
        self.close()

    async def __aenter__(self) -> Self:
        """Start the nodes in a thread, so that the event loop is not blocked, and return `self` once they are usable."""
        return await asyncio.to_thread(self.start)

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stop all nodes and remove their files, in a thread so that the event loop is not blocked."""
        await asyncio.to_thread(self.close)

    @property
    def nodes(self) -> list[NodeHandle]:
        """All nodes, including those that are killed."""
        return self._parts.group.nodes

    def node(self, which: NodeName | None = None) -> NodeHandle:
        """Return an up-to-date handle for a node.

        Args:
            which: A node's handle, number, port, `(host, port)`, "host:port" or ID. Any other string is a key, and
                stands for the primary that serves it. None stands for the primary if there is only one.

        Raises: ValueError if there is no such node, or `which` names an availability zone; TypeError for other types.
        """
        return self._parts.topology.find_node(which)

    @property
    def host(self) -> str:
        """The host of the first reachable node."""
        return self._parts.topology.get_entry_address()[0]

    @property
    def port(self) -> int:
        """The port of the first reachable node."""
        return self._parts.topology.get_entry_address()[1]

    @property
    def ports(self) -> list[int]:
        """The client ports of all nodes, in the order of `nodes`."""
        return self._parts.group.ports

    @property
    def url(self) -> str:
        """The URL of the first reachable node, with any password and TLS files: `redis://127.0.0.1:7000`."""
        return format_url(self.host, self.port, self.password, self.tls_options)

    def connect[ClientT](self, client: Callable[..., ClientT], **options: Any) -> ClientT:
        """Create a client from any library whose constructor accepts `host`, `port` and `password` keywords.

        With TLS, it is also given `tls_options`.

        Args:
            client: The client class or factory function.
            **options: Additional keyword arguments for `client`.

        Example:
            client = cluster.connect(valkey.ValkeyCluster, decode_responses=True)
        """
        return client(host=self.host, port=self.port, **(self._access_options | options))

    @property
    def _access_options(self) -> dict[str, Any]:
        """The redis-py arguments for the password and for TLS."""
        return build_access_options(self.password, self.tls_options)

    @abstractmethod
    def get_client(self, **options: Any) -> Any:
        """Return a new redis-py client, passing `options` to its constructor."""

    def _get_data_client(self, **options: Any) -> Any:
        """Return a redis-py client with `options` for reading and writing the test servers' keys."""
        return self.get_client(**options)

    # Seed data and the reset ------------------------------------------------------------------------------------------

    def reset(self) -> None:
        """Restore the state after `start` or the last `load`: data, scripts, settings, users, clock and topology.

        Faults are removed, and connections that are subscribed, blocked, in a transaction or on another database than
        0 are closed. This takes about a millisecond. After a failure or a topology change, nodes restart
        and drop their connections: in a cluster usually only the affected ones, and otherwise all, as in `renew`.

        Raises: NotStarted if the nodes are not running.
        """
        self._parts.resetter.reset()

    def renew(self) -> None:
        """Restart all nodes on the same addresses, with the initial topology and the data of the last `load`.

        Raises: NotStarted if the nodes are not running or cannot be restarted.
        """
        self._parts.resetter.renew()

    def load(self, fill: DataLoader) -> None:
        """Reset, write data with `fill`, and make the result the state that `reset` restores from now on.

        Args:
            fill: A function that receives a redis-py client. The client is closed when it returns.

        Example:
            cluster.load(lambda client: client.set("stock", 5))
        """
        self.reset()
        details = self._parts.group.details
        login = {"username": CONTROL_USER, "password": details.secret} if details.restricts_default_user else {}
        client = self._get_data_client(**login)
        try:
            self._run_loader(fill, client)
        finally:
            close_client(client)
        self._parts.seeds.keep_loaded(self._parts.topology.get_initial_primaries())

    def _run_loader(self, fill: DataLoader, client: object) -> None:
        """Call the user's function `fill` with `client`, so that it writes the servers' initial data."""
        fill(client)

    def read_changes(self) -> SeedLayer | None:
        """Return the changes that a reset would undo, to pass to `keep_changes`, or None after an injected failure."""
        return None if self._parts.history.is_disturbed else self._parts.seeds.read_changes()

    def keep_changes(self, since: SeedLayer | None = None) -> SeedLayer | None:
        """Make the changes since the last reset survive later resets, until `drop_changes` is called with the result.

        The pytest plugin does this for the data that a session, module or class fixture writes.

        Args:
            since: An earlier result of `read_changes`, to keep only the changes after it.

        Returns the changes that are kept, or None if nothing has changed or a failure has been injected.
        """
        return None if self._parts.history.is_disturbed else self._parts.seeds.keep_changes(since)

    def drop_changes(self, layer: SeedLayer) -> None:
        """Let the next reset undo the changes in `layer`, a result of `keep_changes`."""
        self._parts.seeds.drop_changes(layer)

    # The clock --------------------------------------------------------------------------------------------------------

    def advance(self, seconds: Duration) -> None:
        """Move the clock of all nodes forward. When this returns, keys that are due have expired.

        The clock drives key and field TTLs, TIME, stream IDs, idle times and the timeouts of blocked commands. It does
        not affect leases or failure detection. A frozen clock stays frozen.

        Raises: ValueError if `seconds` is negative. A positive duration that rounds to 0 ms gives a RuntimeWarning.

        Example:
            client.set("session", 1, ex=3600)
            server.advance(3601)
            assert client.get("session") is None
        """
        self._parts.clock.advance(convert_to_ms(seconds))

    def set_time(self, when: Moment) -> None:
        """Set the clock of all nodes to `when`, a datetime, Unix time or ISO 8601 string. A frozen clock stays frozen."""
        self._parts.clock.set_time(when)

    def freeze(self, when: Moment | None = None) -> None:
        """Stop the clock of all nodes, at `when` or at its current time. Blocked commands then wait for `advance`."""
        self._parts.clock.freeze(when)

    def unfreeze(self) -> None:
        """Let a frozen clock run on from its current time."""
        self._parts.clock.unfreeze()

    def time(self) -> float:
        """Return the nodes' Unix time in seconds."""
        return self._parts.clock.time()

    # Faults of nodes --------------------------------------------------------------------------------------------------

    def kill(self, which: NodeNames | None = None, *, failover: bool = True, save: bool = True) -> None:
        """Kill a node with SIGKILL. Its clients' connections close, and new ones are refused.

        Args:
            which: The node, a key that it serves, or an availability zone for all its nodes; or a list of these.
            failover: Whether to promote a replica if the node is a primary. If False, its keys are unavailable until
                `failover`, `restart` or `heal` is called.
            save: Whether the node saves its data first. If False, it restarts with what its own settings have persisted.
        """
        self._parts.node_faults.kill(which, failover=failover, save=save)

    def pause(self, which: NodeNames | None = None, *, failover: bool = True) -> None:
        """Suspend a node with SIGSTOP, so that its clients get no reply until `heal` is called.

        Does nothing if the node is already killed or paused. Not available on Windows.

        Args:
            which: As for `kill`.
            failover: Whether to promote a replica if the node is a primary.
        """
        self._parts.node_faults.pause(which, failover=failover)

    def partition(
        self,
        which: NodeNames | None = None,
        *more: NodeName,
        failover: bool = True,
        clients: bool = True,
        vanish: bool = False,
    ) -> None:
        """Partition nodes from all other nodes until `heal` is called.

        The partitioned nodes can still reach each other. In a cluster with `sync=True` or automatic failover, that holds
        only if both `failover` and `clients` are False. Killed and paused nodes are skipped.

        Args:
            which: As for `kill`.
            *more: Further nodes. The simulator takes them only as a list in `which`.
            failover: Whether to promote a replica for each partitioned primary.
            clients: Whether the nodes lose their clients too, which then get no reply. If False, a primary goes on serving
                them, in a cluster for `cluster-node-timeout`. After a failover, `heal` discards those writes.
            vanish: Whether attempts to connect over TCP time out too, as if the hosts had vanished. Windows refuses them.

        Raises: ValueError if `vanish` is combined with `clients=False`.
        """
        if more:
            which = [*self._parts.topology.select_nodes(which), *more]
        self._parts.node_faults.partition(which, failover=failover, clients=clients, vanish=vanish)

    def lag(self, which: NodeName | None = None, *, delay: Duration | None = None) -> None:
        """Keep all later writes from a replica, or delay them, until `heal` is called, so that its reads are stale.

        The replica stays connected. If it is promoted, the writes that it lacks are lost. With `sync=True`, writes wait
        until it has them or has left the in-sync set, after which only `failover(force=True)` promotes it.

        Args:
            which: The replica; or a primary or key, for all replicas of that primary.
            delay: The real time after which the replica gets each write, such as "200ms". 0 ends the lag. By default,
                it gets none. Clients and the cluster bus are not delayed.

        Raises: ValueError if there is no such reachable replica, or if `delay` is negative or more than a day.

        Example:
            client.set("price", 1)
            cluster.lag("price")
            client.set("price", 2)  # The replica still answers 1.
        """
        self._parts.node_faults.lag(which, None if delay is None else convert_to_seconds(delay))

    def slow(self, which: NodeNames | Duration | None = None, seconds: Duration | None = None) -> None:
        """Delay all that a node receives, from clients and from other nodes, until `heal` is called.

        A pipeline is delayed once. A standalone server needs only `seconds`.

        Args:
            which: As for `kill`.
            seconds: The latency in real time, such as "200ms", rounded up to a millisecond. 0 ends it.

        Raises: ValueError if `seconds` is negative or more than a day.
        """
        is_duration = isinstance(which, int | float | timedelta) or (isinstance(which, str) and has_time_unit(which))
        if seconds is None and is_duration:
            which, seconds = None, cast(Duration, which)
        if seconds is None or isinstance(which, float | timedelta):
            raise TypeError("slow() needs a node and a duration, such as slow('orders', '200ms').")
        self._parts.node_faults.slow(which, convert_to_seconds(seconds))

    def drop_connections(self, which: NodeNames | None = None) -> None:
        """Silently drop the connections that clients have now, as a firewall or a load balancer can. New ones work.

        Neither side notices. Requests on these connections never run, and replies and messages are lost. `heal` closes them.

        Args:
            which: As for `kill`. The default is all nodes.

        Raises: ValueError if all these nodes are killed or paused.
        """
        self._parts.node_faults.drop_connections(which)

    def restart(self, which: NodeNames | None = None, *, save: bool = True) -> None:
        """Restart a node, killing it first if it is running, and wait until it has rejoined and is in sync.

        A former primary comes back as a replica of the node that was promoted in its place.

        Args:
            which, save: As for `kill`.
        """
        self._parts.node_faults.restart(which, save=save)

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
        self._parts.node_faults.lose_writes(which)

    def checkpoint(self) -> None:
        """Mark all writes so far as safe from `lose_writes`."""
        self._parts.writes.checkpoint()

    def heal(self) -> None:
        """Restart killed nodes, resume paused ones, end partitions, lag and latency, and wait until all nodes are healthy.

        Dropped connections are closed, and faults with `times=None` end.
        The current data, roles, addresses and clock are kept. Use `reset` to return to the initial state.
        """
        self._parts.node_faults.heal()
        self._parts.request_faults.heal()

    # Faults of requests -----------------------------------------------------------------------------------------------

    def answer(
        self,
        key: Key = "*",
        what: InjectedFault | str = "",
        *,
        times: int | None = 1,
        command: str = "",
        to: NodeName | None = None,
        on: NodeNames | None = None,
    ) -> RequestFault:
        """Make the next matching requests fail with an error reply or a closed connection.

        Args:
            key: The key whose requests are affected, or a glob pattern as in KEYS.
            what: One of the following, or any other text to send as the error reply.
                "MOVED", "ASK": a redirect to the node `to`.
                "TRYAGAIN", "CLUSTERDOWN", "LOADING", "READONLY": Redis's error of that name.
                "CLOSED": the connection is closed before the request runs.
                "LOST": the request runs, and the connection is closed before the reply is sent. In a transaction,
                this happens to EXEC.
            times: The number of requests to affect, on all nodes together. None affects all until `heal` is called.
            command: Affect only this command, such as "INCRBY", "EXEC" or "XGROUP CREATE". With the default pattern,
                it need not have a key.
            to: The redirect target. Defaults to the node that serves the key, which then serves the retry.
            on: Affect only the requests that reach this node, such as a replica. It takes the same forms as in `kill`.

        Returns an object whose `fired` is the number of requests that were affected.

        Raises: ValueError if an argument is invalid, such as an unknown command.

        Example:
            fault = cluster.answer("visits", "LOST")
            client.incr("visits")  # redis-py retries, so the counter is incremented twice.
            assert fault.fired == 1
        """
        return self._parts.request_faults.answer(key, what, times, command, to, on)

    def delay(
        self,
        key: Key,
        seconds: Duration,
        *,
        times: int | None = 1,
        command: str = "",
        on: NodeNames | None = None,
        trickle: bool = False,
    ) -> RequestFault:
        """Make the next matching requests wait for `seconds` of real time, at least 1 ms, before they run.

        With `trickle`, they run at once, and each reply arrives in small pieces that are spread evenly over `seconds`.
        The other arguments and the result are those of `answer`.
        """
        return self._parts.request_faults.delay(key, convert_to_seconds(seconds), times, command, on, trickle=trickle)

    # Exploration and reports ------------------------------------------------------------------------------------------

    def explore(
        self,
        *,
        allow: AllowedErrors = (),
        faults: str | Iterable[str] | None = None,
        also: str | Iterable[str] = (),
        pairs: bool = False,
        timeout: Duration | None = None,
        ignore: str | bytes | Iterable[str | bytes] = (),
        max_runs: int | None = None,
        strict: bool = False,
        retry: bool = False,
    ) -> AbstractContextManager[None]:
        """Run the test again for each request inside the `with` block, and each fault that applies to that request.

        Leaving the block heals the fault. Outside pytest, use it inside `explore_runs`.

        Args:
            allow: The exceptions that the block may raise after a fault. The test then goes on after the block.
                Any other fails the run, except the client's error during "downtime", which only ends it.
            faults: The faults to try instead of the default ones, which are "closed", "lost-reply", "late-reply",
                "crash-before", "crash-after", "slot-move" and "downtime".
            also: Further faults: "failed-request", "failed-reply", "timed-out-request", "lost-write", "stale-replica",
                "oom" or "outage".
            pairs: Whether each run that passes is extended by a second fault at each later request.
            timeout: The client's timeout, for "late-reply". The `socket_timeout` of redis-py is found anyway,
                and its wait is then skipped if nothing else is due meanwhile.
            ignore: Glob patterns for keys whose requests get no faults and may differ between runs.
            max_runs: The limit on runs with faults, 500 by default, not counting the default "downtime". An exploration
                that reaches it is incomplete.
            strict: Whether warnings fail the test, such as a write that took effect twice, or a key left without its TTL.
            retry: Whether redis-py and valkey-py clients that never retry, such as those from `from_url`, repeat a command
                once after a connection error or a timeout. "crash-after" still reaches the application as an error.

        Raises: ValueError or TypeError if an argument is invalid; ExplorationError if the block sends no request.

        Example:
            with cluster.explore():
                checkout(client, price=30)
            assert client.get("balance") == b"70"
        """
        # Imported on first use, so that other tests do not pay for them.
        from hashslot.testing.exploration.faults import build_options
        from hashslot.testing.exploration.injection import ExplorationTarget
        from hashslot.testing.exploration.runs import explore_block

        kinds = allow if isinstance(allow, tuple) else (allow,)
        if not all(isinstance(kind, type) and issubclass(kind, BaseException) for kind in kinds):
            raise TypeError("`allow` must be an exception class, such as redis.RedisError, or a tuple of them.")
        timeout_s = None if timeout is None else convert_to_seconds(timeout)
        options = build_options(faults, also, pairs, timeout_s, ignore, max_runs, strict, retry)
        return explore_block(ExplorationTarget.from_servers(self), options, allow)

    def explore_runs(self, replay: str | None = None) -> Iterator[Run]:
        """Yield the runs of an exploration, for unittest and scripts. These servers are reset before each.

        Args:
            replay: The ID of the only run with faults, from a report. The default is the variable HASHSLOT_REPLAY.

        Raises: At the end, AssertionError with the report if a run has failed, or unittest.SkipTest if runs are missing.

        Example:
            for run in server.explore_runs():
                with run, server.get_client() as client:
                    with server.explore():
                        client.incr("visits")
                    assert client.get("visits") == b"1"
        """
        from hashslot.testing.exploration.runs import iterate_runs

        return iterate_runs(self.reset, os.environ.get("HASHSLOT_REPLAY", "") if replay is None else replay)

    def report(self) -> str:
        """Describe what has happened since the last reset, to explain a failed test.

        The text has the faults and clock changes, the last commands with their nodes and replies, and each node's role,
        state and new log lines. Of a healthy node that has had no command, only warnings are shown. It shows no password.
        """
        return self._parts.reporter.format_report(self._parts.clock.list_hints)
