"""Servers for tests: how they are started, emptied, filled and ended, and the failures that one server can have."""

from __future__ import annotations

import asyncio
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
"""Puts data in, by the client that it is given."""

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
    """One node. number: its place in `nodes`. id: as the cluster knows it."""

    number: int
    id: str
    host: str
    port: int
    pid: int

    @property
    def address(self) -> tuple[str, int]:
        """Host and port."""
        return self.host, self.port


class ManagedServers(ClientEndpoint):
    """What a `Cluster` and a `Server` have in common. Ports are free ones unless `port` names the first."""

    _clustered = True

    def __init__(
        self, *, nodes: int, replicas: int | None, port: int, load: DataLoader | None, settings: Mapping[str, object]
    ) -> None:
        self._settings = format_settings(settings)
        self._plan = {"nodes": nodes, "replicas": replicas, "port": port, "clustered": self._clustered}
        self._load = load
        self._process: LauncherProcess | None = None
        self.password = self._settings.get("requirepass", "")
        self._connections = BlockingConnectionPool(self.password)
        self._baseline: list[Any] = []
        """What the first RESET has told of the cluster."""
        self.is_disturbed = False
        """A failure was asked for, and is not over."""
        self.starts = 0
        """How often all nodes were started."""
        self.nodes: list[NodeHandle] = []
        self.closing = ExitStack()
        """What is to be done before the nodes end."""

    # Start and end ------------------------------------------------------------------------------------------------

    def start(self) -> Self:
        """Return when it is usable. NotStarted, which says why."""
        if self._process is None:
            options = [word for name, value in self._settings.items() for word in (f"--{name}", value)]
            self._process = LauncherProcess(**self._plan, options=["--enable-rehearse-command", "yes", *options])
            import redis  # noqa: F401  While the nodes start: it takes half as long as they do.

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
        """End all nodes. Nothing is left of them."""
        self.closing.close()
        self._connections.close()
        process, self._process = self._process, None
        if process is not None:
            process.close()

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        return await asyncio.to_thread(self.start)

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await asyncio.to_thread(self.close)

    def _update_nodes(self, nodes: list[dict[str, Any]]) -> None:
        self.nodes = [NodeHandle(number, **one) for number, one in enumerate(nodes)]

    def _require_launcher(self) -> LauncherProcess:
        """The process that runs the nodes. NotStarted."""
        if self._process is None:
            raise NotStarted("it does not run: use it in a `with` statement, or call start()")
        return self._process

    def _send_launcher_command(self, do: str, node: int = 0) -> None:
        self._update_nodes(self._require_launcher().send_command(do, node))

    # Using it -----------------------------------------------------------------------------------------------------

    def _get_entry_address(self) -> tuple[str, int]:
        self._require_launcher()
        return (self._reachable_nodes or self.nodes)[0].address

    @property
    def _reachable_nodes(self) -> list[NodeHandle]:
        """Those that can be asked."""
        return self.nodes

    @property
    def ports(self) -> list[int]:
        """Of all nodes."""
        return [one.port for one in self.nodes]

    def get_client(self, **options: Any) -> Any:
        """A new client of redis-py, with these options."""
        raise NotImplementedError

    # Data ---------------------------------------------------------------------------------------------------------

    def reset(self) -> None:
        """Make everything as it was after the start, or the last `load`: data, settings, and who owns what."""
        if not self.is_disturbed:
            try:
                if self._restore_data() == self._baseline:
                    return
            except OSError:
                pass  # A node is gone, or does not know its role any more.
        self.renew()

    def renew(self) -> None:
        """Start all nodes anew, at the same addresses, with the data of the last `load`."""
        self._connections.close()
        self._send_launcher_command("renew")
        self.starts += 1
        self.is_disturbed = False
        self._execute(self._get_initial_primaries(), ["REHEARSE", "KEEP"])
        self._baseline = self._restore_data()

    def load(self, fill: DataLoader) -> None:
        """Put data in that `reset` brings back from now on. fill: is given a client."""
        self.reset()
        client = self.get_client()
        try:
            fill(client)
        finally:
            client.close()
        self._execute(self._get_initial_primaries(), ["REHEARSE", "KEEP"], ["SAVE"])
        self._send_launcher_command("keep")

    def _get_initial_primaries(self) -> list[NodeHandle]:
        """Those that had the data at the start."""
        return self.nodes[:1]

    def _restore_data(self) -> list[Any]:
        """Bring the data back, on replicas too. What the nodes tell of the cluster."""
        return self._execute(self._get_initial_primaries(), ["REHEARSE", "RESET"])

    def _execute(self, nodes: Iterable[NodeHandle], *requests: Request) -> list[list[Any]]:
        self._require_launcher()
        return self._connections.execute([one.address for one in nodes], *requests)

    # Failures -----------------------------------------------------------------------------------------------------

    def node(self, which: NodeHandle | Key) -> NodeHandle:
        """A node as it is now: one of `nodes`, or the one that serves a key."""
        return self.nodes[which.number if isinstance(which, NodeHandle) else 0]

    def answer(self, key: Key, what: InjectedFault | str, *, times: int = 1, to: NodeHandle | None = None) -> None:
        """Let the next requests for a key fail, so many of them, with one of these answers or any other error text.

        MOVED and ASK name the node `to`; without it the one that is asked, which then serves the request. CLOSED: the
        connection ends before the request is run. LOST: it ends after that, without the reply.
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
        """Let the next requests for a key wait before they are run."""
        self._inject_fault(self.node(key), key, times, "DELAY", max(1, round(seconds * 1000)))

    def _inject_fault(self, node: NodeHandle, key: Key, times: int, *what: str | int) -> None:
        self._execute([node], ["REHEARSE", "ANSWER", key, times, *what])


class Server(ManagedServers):
    """One standalone server with 16 databases.

    load: a function that puts data in, by the client that it is given. settings: of the node, as `maxclients=100`.
    """

    _clustered = False

    def __init__(self, *, port: int = 0, load: DataLoader | None = None, **settings: object) -> None:
        super().__init__(nodes=1, replicas=0, port=port, load=load, settings=settings)

    def get_client(self, **options: Any) -> Any:
        """A new `redis.Redis` with these options."""
        from redis import Redis

        return self.connect(Redis, **options)

    def get_async_client(self, **options: Any) -> Any:
        """A new `redis.asyncio.Redis` with these options."""
        from redis.asyncio import Redis

        return self.connect(Redis, **options)


def format_settings(given: Mapping[str, object]) -> dict[str, str]:
    """Settings of nodes as redis.conf has them: `appendonly=True` is `appendonly yes`."""
    words = {True: "yes", False: "no"}
    return {name.replace("_", "-"): words[value] if isinstance(value, bool) else str(value) for name, value in given.items()}


def resolve_replica_count(nodes: int, replicas: int | None) -> int:
    """Of each primary, where nobody has said how many."""
    return int(nodes >= 6) if replicas is None else replicas
