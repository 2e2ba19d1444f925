"""Servers for tests: starting, resetting, loading and stopping them, and injecting faults into single requests."""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from collections.abc import Callable, Iterable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal

from hashslot.testing.connections import BlockingConnectionPool, Request
from hashslot.testing.endpoints import ClientEndpoint
from hashslot.testing.launcher_process import LauncherProcess, NotStarted

if TYPE_CHECKING:
    from typing import Self

DataLoader = Callable[[Any], object]
"""A function that receives a redis-py client and writes data through it."""

Key = str | bytes
InjectedFault = Literal["MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "LOADING", "READONLY", "CLOSED", "LOST"]

_ERROR_REPLIES = {
    "TRYAGAIN": "TRYAGAIN Multiple keys request during rehashing of slot",
    "CLUSTERDOWN": "CLUSTERDOWN The cluster is down",
    "LOADING": "LOADING Redis is loading the dataset in memory",
    "READONLY": "READONLY You can't write against a read only replica.",
}
_DISCONNECT_FAULTS = {"CLOSED": "CLOSE", "LOST": "LOSE"}


@dataclass(frozen=True, slots=True)
class NodeHandle:
    """An immutable description of one node of a `Cluster` or `Server`. Also exported as `hashslot.Node`.

    Pass it to methods such as `Cluster.kill`. After a restart, `Cluster.node(handle)` returns a handle with the new
    PID.

    Attributes:
        number: The node's index in `nodes`.
        id: The cluster node ID, as returned by CLUSTER MYID. Not meaningful for a standalone server.
        host: The address that clients connect to.
        port: The client port.
        pid: The process ID, or 0 while the node is killed.

    Example:
        primary = cluster.node("orders")
        direct = redis.Redis(primary.host, primary.port)
    """

    number: int
    id: str
    host: str
    port: int
    pid: int

    @property
    def address(self) -> tuple[str, int]:
        """The `(host, port)` pair."""
        return self.host, self.port


class ManagedServers(ClientEndpoint):
    """The base class of `Cluster` and `Server`: lifecycle, data reset and per-key fault injection.

    Usable as a context manager, with `with` or `async with`.
    """

    _clustered = True

    def __init__(
        self, *, nodes: int, replicas: int | None, port: int, load: DataLoader | None, settings: Mapping[str, object]
    ) -> None:
        """Store the configuration of `nodes` local test servers; nothing runs until `start`.

        `replicas` is per primary, `port` is the first node's (0 picks free ports), `load` is a function that writes the
        initial data through a client, and `settings` are redis.conf settings for all nodes.
        """
        self._settings = format_settings(settings)
        self._plan = {"nodes": nodes, "replicas": replicas, "port": port, "clustered": self._clustered}
        self._load = load
        self._process: LauncherProcess | None = None
        self.password = self._settings.get("requirepass", "")
        self._connections = BlockingConnectionPool(self.password)
        self._baseline: list[Any] = []
        """The cluster state reported by the first REHEARSE RESET. A different reply later means that the
        topology changed.
        """
        self.is_disturbed = False
        """True if a failure has been injected since the nodes were last started, so `reset` must restart them."""
        self.starts = 0
        """How many times the whole set of nodes has been started. Existing connections are stale once this changes."""
        self.nodes: list[NodeHandle] = []
        self.closing = ExitStack()
        """Callbacks to run before the nodes are stopped."""

    # Lifecycle --------------------------------------------------------------------------------------------------------

    def start(self) -> Self:
        """Start the nodes, wait until they are usable, run the `load` function, and return `self`.

        Does nothing if the nodes are already running.

        Raises: NotStarted if the nodes cannot be started. The message gives the reason.
        """
        if self._process is None:
            options = [argument for name, value in self._settings.items() for argument in (f"--{name}", value)]
            self._process = LauncherProcess(**self._plan, options=["--enable-rehearse-command", "yes", *options])
            import redis  # noqa: F401  Overlaps with node startup, which takes twice as long as this import.

            try:
                self._update_nodes(self._process.start_nodes())
                self.starts += 1
                self._baseline = self._restore_data()
                if self._load is not None:
                    self.load(self._load)
            except BaseException:
                self.close()
                raise
        return self

    def close(self) -> None:
        """Stop all nodes and remove their files. Safe to call more than once."""
        self.closing.close()
        self._connections.close()
        process, self._process = self._process, None
        if process is not None:
            process.close()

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

    def _update_nodes(self, nodes: list[dict[str, Any]]) -> None:
        """Replace `self.nodes` with `NodeHandle`s built from `nodes`, the ID, host, port and PID of each process."""
        self.nodes = [NodeHandle(number, **fields) for number, fields in enumerate(nodes)]

    def _require_launcher(self) -> LauncherProcess:
        """Return the launcher process.

        Raises: NotStarted if the nodes are not running.
        """
        if self._process is None:
            raise NotStarted("The cluster or server is not running. Use it in a `with` statement, or call start().")
        return self._process

    def _send_launcher_command(self, do: str, node: int = 0) -> None:
        """Have the subprocess that runs the nodes apply `do` (such as "kill" or "start") to the node with index `node`.

        Updates `self.nodes` from its reply.
        """
        self._update_nodes(self._require_launcher().send_command(do, node))

    # Connecting -------------------------------------------------------------------------------------------------------

    def _get_entry_address(self) -> tuple[str, int]:
        """Return the host and port that new clients connect to: the first reachable node's, or else the first node's.

        Raises: NotStarted if the nodes are not running.
        """
        self._require_launcher()
        return (self._reachable_nodes or self.nodes)[0].address

    @property
    def _reachable_nodes(self) -> list[NodeHandle]:
        """The nodes that are expected to respond: all of them. `Cluster` leaves out killed, paused and partitioned ones."""
        return self.nodes

    @property
    def ports(self) -> list[int]:
        """The client ports of all nodes, in the order of `nodes`."""
        return [node.port for node in self.nodes]

    @abstractmethod
    def get_client(self, **options: Any) -> Any:
        """Return a new redis-py client, passing `options` to its constructor."""

    # Data -------------------------------------------------------------------------------------------------------------

    def reset(self) -> None:
        """Restore the data, settings and topology to their state after `start` or the last `load`.

        This takes about a millisecond if only data has changed. After a failure or a topology change it calls `renew`,
        which restarts the nodes and drops existing connections.

        Raises: NotStarted if the nodes are not running.
        """
        if not self.is_disturbed:
            try:
                if self._restore_data() == self._baseline:
                    return
            except OSError:
                pass  # A node is down or has a different role.
        self.renew()

    def renew(self) -> None:
        """Restart all nodes on the same addresses, with the initial topology and the data of the last `load`.

        Raises: NotStarted if the nodes are not running or cannot be restarted.
        """
        self._connections.close()
        self._send_launcher_command("renew")
        self.starts += 1
        self.is_disturbed = False
        self._execute(self._get_initial_primaries(), ["REHEARSE", "KEEP"])
        self._baseline = self._restore_data()

    def load(self, fill: DataLoader) -> None:
        """Reset, write data with `fill`, and make the result the state that `reset` restores from now on.

        Args:
            fill: A function that receives a redis-py client. The client is closed when it returns.

        Example:
            cluster.load(lambda client: client.set("stock", 5))
        """
        self.reset()
        client = self.get_client()
        try:
            fill(client)
        finally:
            client.close()
        self._execute(self._get_initial_primaries(), ["REHEARSE", "KEEP"], ["SAVE"])
        self._send_launcher_command("keep")

    def _get_initial_primaries(self) -> list[NodeHandle]:
        """Return the nodes that were primaries at the start."""
        return self.nodes[:1]

    def _restore_data(self) -> list[Any]:
        """Reset the primaries and their replicas to the data of the last `load` (or none), with REHEARSE RESET.

        Returns each primary's reply, such as its replica count and epoch. A different reply than last time means that
        the topology has changed.
        """
        return self._execute(self._get_initial_primaries(), ["REHEARSE", "RESET"])

    def _execute(self, nodes: Iterable[NodeHandle], *requests: Request) -> list[list[Any]]:
        """Send `requests` to each of `nodes` and return one list of replies per node.

        Raises: NotStarted if the nodes are not running; OSError if a connection fails or a reply is an error.
        """
        self._require_launcher()
        return self._connections.execute([node.address for node in nodes], *requests)

    # Fault injection --------------------------------------------------------------------------------------------------

    def node(self, which: NodeHandle | Key) -> NodeHandle:
        """Return an up-to-date handle for `which`, a node or a key. A standalone server's only node serves every key."""
        return self.nodes[which.number if isinstance(which, NodeHandle) else 0]

    def answer(self, key: Key, what: InjectedFault | str, *, times: int = 1, to: NodeHandle | None = None) -> None:
        """Make the next requests for `key` fail with an error reply or a closed connection.

        Args:
            key: The key whose requests are affected.
            what: One of the following, or any other text to send as the error reply.
                "MOVED", "ASK": a redirect to the node `to`.
                "TRYAGAIN", "CLUSTERDOWN", "LOADING", "READONLY": Redis's error of that name.
                "CLOSED": the connection is closed before the request runs.
                "LOST": the request runs, and the connection is closed before the reply is sent.
            times: The number of requests to affect.
            to: The redirect target. Defaults to the node that serves `key`, which then serves the retry.

        Example:
            cluster.answer("visits", "LOST")
            client.incr("visits")  # redis-py retries, so the counter is incremented twice.
        """
        node = self.node(key)
        if what in _DISCONNECT_FAULTS:
            self._inject_fault(node, key, times, _DISCONNECT_FAULTS[what])
            return
        text = _ERROR_REPLIES.get(what, what)
        if what in ("MOVED", "ASK"):
            target = to or node
            slot = self._execute([node], ["CLUSTER", "KEYSLOT", key])[0][0]
            text = f"{what} {slot} {target.host}:{target.port}"
        self._inject_fault(node, key, times, "ERROR", text)

    def delay(self, key: Key, seconds: float, *, times: int = 1) -> None:
        """Make the next requests for `key` wait before they run.

        Args:
            key: The key whose requests are affected.
            seconds: The delay, rounded to milliseconds (at least 1 ms).
            times: The number of requests to affect.
        """
        self._inject_fault(self.node(key), key, times, "DELAY", max(1, round(seconds * 1000)))

    def _inject_fault(self, node: NodeHandle, key: Key, times: int, *fault: str | int) -> None:
        """Make `node` apply `fault`, such as ("ERROR", text) or ("DELAY", ms), to the next `times` requests for `key`.

        Uses the test-only command REHEARSE ANSWER.
        """
        self._execute([node], ["REHEARSE", "ANSWER", key, times, *fault])


class Server(ManagedServers):
    """A standalone (non-cluster) server in a local process, with 16 databases by default.

    Args:
        port: The port to listen on. 0 picks a free port.
        load: A function that receives a client and writes the initial data. `reset` restores this data.
        **settings: redis.conf settings, with underscores for hyphens: `maxclients=100`, `appendonly=True`.

    Raises: NotStarted from `start` or the `with` statement if the server cannot be started, and from other methods if
        it is not running.

    Example:
        with Server(maxmemory="100mb") as server:
            client = server.get_client()
            client.set("a", 1)
            server.reset()
            assert client.get("a") is None
    """

    _clustered = False

    def __init__(self, *, port: int = 0, load: DataLoader | None = None, **settings: object) -> None:
        """Configure a standalone test server on `port` (0: a free one); nothing runs until `start` or `with`.

        `load` is a function that writes the initial data through a client, and `settings` are redis.conf settings.
        """
        super().__init__(nodes=1, replicas=0, port=port, load=load, settings=settings)

    def get_client(self, **options: Any) -> Any:
        """Return a new `redis.Redis`, passing `options` to its constructor. The caller closes it."""
        from redis import Redis

        return self.connect(Redis, **options)

    def get_async_client(self, **options: Any) -> Any:
        """Return a new `redis.asyncio.Redis`, passing `options` to its constructor. The caller closes it."""
        from redis.asyncio import Redis

        return self.connect(Redis, **options)


def format_settings(given: Mapping[str, object]) -> dict[str, str]:
    """Convert keyword-style settings to redis.conf form: underscores become hyphens, booleans become yes or no."""
    yes_no = {True: "yes", False: "no"}
    return {
        name.replace("_", "-"): yes_no[value] if isinstance(value, bool) else str(value) for name, value in given.items()
    }


def resolve_replica_count(nodes: int, replicas: int | None) -> int:
    """Return the number of replicas per primary: `replicas` if given, else 1 with six or more nodes, else 0."""
    return int(nodes >= 6) if replicas is None else replicas
