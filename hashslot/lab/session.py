"""Wires the lab together: cluster, load generator, monitor and outputs. Performs I/O: sockets, files and threads."""

import asyncio
import random
import threading
import time
import webbrowser
from collections import deque
from collections.abc import Callable, Coroutine, Iterable, Iterator
from contextlib import AsyncExitStack, ExitStack, closing, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import IO, Any

from msgspec import Struct, field, structs

from hashslot.admin.members.create import create_cluster
from hashslot.admin.remote.connection import AdminError
from hashslot.admin.reporter import Reporter
from hashslot.client.asynchronous import AsyncConnectionPool
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import Address
from hashslot.formats.host_port import HostPort
from hashslot.lab.actions import LabActions, explain_key
from hashslot.lab.auto_balance import BalancerSwitch
from hashslot.lab.demos import ExperimentRunner
from hashslot.lab.load import REQUEST_TIMEOUT_S, LoadGenerator
from hashslot.lab.load_spec import LoadSpec
from hashslot.lab.lost_writes import LostWriteCounter
from hashslot.lab.metrics import Frame
from hashslot.lab.monitor import MAX_EVENTS, ClusterMonitor
from hashslot.lab.operations import run_in_background
from hashslot.lab.overload import OverloadWatch
from hashslot.lab.own_nodes import ActionError, OwnNodes
from hashslot.lab.recording import write_frame
from hashslot.lab.sampler import KeyNaming
from hashslot.lab.shards import ShardTracker
from hashslot.lab.web import FrameBroadcaster, LabHttpServer, PostHandler
from hashslot.local.remote_control.local_cluster import LocalCluster
from hashslot.local.remote_control.messages import NotStarted
from hashslot.local.remote_control.server_programs import HASHSLOT, ServerProgram

_ACTION_TIMEOUT_S = 600.0
_HISTORY_S = 120
_NODE_SETTINGS = {"cluster-slot-stats-enabled": "yes", "appendonly": "yes"}
"""The heat map and the balancer need slot statistics. Without an AOF, a synchronous shard whose only in-sync node is
killed would wait for an operator."""
_CONNECTIONS_PER_NODE = 4
"""One each for polling a node's state, its slot statistics and its migrations, and one for the load's slot map."""


class LabOptions(Struct):
    """The options of `hashslot lab`. `entry` is any node of an existing cluster, or None to start a new cluster."""

    entry: Address | None = None
    nodes: int = 6
    replicas: int | None = None
    zones: int | None = None
    port: int = 0
    settings: dict[str, str] = {}
    load: LoadSpec = field(default_factory=LoadSpec)
    access: ConnectOptions = field(default_factory=ConnectOptions)
    may_change: bool = False
    page: Address | None = ("127.0.0.1", 0)
    """The address of the web page, or None for no page."""
    open_browser: bool = True
    """Whether to open the page in a browser."""
    record: Path | None = None
    server: ServerProgram = HASHSLOT
    seed: int | None = None
    """Determines the generated requests."""
    naming: KeyNaming = KeyNaming()
    request_timeout_s: float = REQUEST_TIMEOUT_S


class LabParts(Struct):
    """The parts of a lab. `cluster` is None if the lab did not start it. The `listeners` receive every frame."""

    cluster: LocalCluster | None
    access: ConnectOptions
    monitor: ClusterMonitor
    connections: AsyncConnectionPool
    generator: LoadGenerator
    writes: LostWriteCounter
    balancer: BalancerSwitch
    actions: LabActions
    listeners: list[Callable[[Frame], None]]

    def record_frames(self, file: IO[str]) -> None:
        """Write the current state and all later frames to `file`, for `hashslot lab --replay`."""
        write_frame(self.monitor.build_full_frame(), file)
        self.listeners.append(lambda frame: write_frame(frame, file))


async def run_lab(options: LabOptions, echo: Callable[[str], None], on_frame: Callable[[Frame], None] | None) -> None:
    """Run `hashslot lab` until cancelled: start or attach to a cluster, generate load, and publish its live state.

    `echo` prints status messages. `on_frame`, if given, receives every snapshot of the cluster's state and metrics.

    Raises: NotStarted if the nodes cannot be started; ClusterNotFoundError if `options.entry` is not a cluster node;
        OSError if the page or the recording cannot be opened.
    """
    async with AsyncExitStack() as exit_stack:
        recording = None if options.record is None else exit_stack.enter_context(_create_recording(options.record))
        lab = await open_lab(structs.replace(options, settings=_NODE_SETTINGS | options.settings), exit_stack, echo)
        monitor = lab.monitor
        if on_frame is not None:
            lab.listeners.append(on_frame)
        experiments = None
        if lab.actions.own_nodes is not None:
            exit_stack.callback(asyncio.create_task(lab.actions.own_nodes.watch()).cancel)
            experiments = ExperimentRunner(monitor, lab.actions, lab.generator, lab.writes, lab.balancer)
            exit_stack.push_async_callback(experiments.close)
            monitor.field_sources.append(experiments.describe)
        if recording is not None:
            lab.record_frames(recording)
        if options.page is not None:
            backend = _PageBackend(monitor, lab.actions, experiments, lab.connections)
            server = exit_stack.enter_context(
                serve_page(options.page, backend.get_full_frame, backend.handle_post, options.open_browser, echo)
            )
            lab.listeners += [backend.history.add_frame, server.frames.publish]
        lab.generator.set_load(options.load, monitor.add_event)
        checker = asyncio.create_task(lab.writes.run(lambda: lab.generator.load.rate > 0 and not monitor.evicting))
        exit_stack.callback(checker.cancel)
        await monitor.run()


def _create_recording(path: Path) -> IO[str]:
    """Open the file `path` for a new recording. Raises: OSError with a remedy."""
    try:
        return path.open("w", encoding="utf-8")
    except OSError as error:
        raise OSError(f"Cannot write {path}: {error.strerror}. Choose another file with --record.") from None


async def open_lab(options: LabOptions, exit_stack: AsyncExitStack, echo: Callable[[str], None]) -> LabParts:
    """Start or attach to a cluster, and return the lab's parts, which `exit_stack` closes. No load or polling begins.

    Raises: NotStarted if the nodes cannot be started; ClusterNotFoundError if `options.entry` is not a cluster node.
    """
    nodes: LocalCluster | None = None
    entry = options.entry
    access = options.access
    if entry is None:
        # A password without a user, as from REDISCLI_AUTH, is meant for some other server.
        access = replace(access, password=options.settings.get("requirepass", access.password if access.user else ""))
        nodes = LocalCluster(options.server, access)
        exit_stack.push_async_callback(nodes.aclose)
        echo(f"Starting {options.nodes} nodes ...")
        entry = await nodes.start(options.nodes, options.replicas, options.port, options.settings, options.zones)
        if not options.server.is_hashslot:
            await run_in_background(partial(_form_cluster, nodes, options.replicas or 0, access))
        echo(f"The cluster is ready: hashslot cli -p {entry[1]}")
    pool = exit_stack.enter_context(closing(AsyncConnectionPool(access, _CONNECTIONS_PER_NODE)))
    generator = LoadGenerator(
        pool,
        options.load,
        random.Random(options.seed),
        access,
        naming=options.naming,
        timeout_s=options.request_timeout_s,
    )
    exit_stack.push_async_callback(generator.close)
    writes = exit_stack.enter_context(closing(LostWriteCounter(access, options.naming.prefix)))
    listeners: list[Callable[[Frame], None]] = []
    monitor = ClusterMonitor(entry, pool, generator, writes, lambda frame: _broadcast(frame, listeners))
    await monitor.connect()
    balancer = BalancerSwitch(access, monitor.add_event)
    exit_stack.push_async_callback(balancer.turn_off)
    own_nodes = None if nodes is None else OwnNodes(monitor, nodes, access, options.settings)
    actions = LabActions(monitor, generator, balancer, access, own_nodes, may_change=options.may_change)
    overload = OverloadWatch()
    exit_stack.callback(asyncio.create_task(overload.run()).cancel)
    monitor.field_sources += [actions.describe, overload.describe]
    return LabParts(nodes, access, monitor, pool, generator, writes, balancer, actions, listeners)


def _form_cluster(nodes: LocalCluster, replicas: int, access: ConnectOptions) -> None:
    """Join the `nodes` of Redis or Valkey, as `hashslot cluster create` does. Raises: NotStarted if that fails."""
    addresses = [HostPort(*node.address) for node in nodes.nodes]
    try:
        create_cluster(addresses, replicas, access, Reporter(), allow_few=True)
    except AdminError as error:
        raise NotStarted(f"Cannot form a cluster: {error}") from None


def _broadcast(frame: Frame, listeners: Iterable[Callable[[Frame], None]]) -> None:
    """Call each of `listeners` with `frame`, a snapshot of the cluster's state and metrics."""
    for listener in listeners:
        listener(frame)


class ClientHistory:
    """The load generator's recent results, with which a page that was just opened fills its chart."""

    def __init__(self) -> None:
        """Create an empty, bounded history of the load generator's statistics."""
        self.points: deque[Frame] = deque(maxlen=_HISTORY_S)

    def add_frame(self, frame: Frame) -> None:
        """Append the load generator's statistics in the cluster snapshot `frame` to the history, if they are new.

        In older recordings the statistics have no timestamp, so the snapshot's is used.
        """
        if client := frame.get("client"):
            point = {"t": int(frame["t"]), **client}
            if not self.points or point["t"] != self.points[-1]["t"]:
                self.points.append(point)


class _PageBackend:
    """Answers the web page. The public methods are called from HTTP threads, and block until the event loop has run them."""

    def __init__(
        self, monitor: ClusterMonitor, actions: LabActions, experiments: ExperimentRunner | None,
        connections: AsyncConnectionPool,
    ) -> None:  # fmt: skip
        """Create the backend of the lab's web page, which shows the state from `monitor` and runs the user's `actions`.

        `experiments` is None if the lab did not start the cluster. Key lookups use `connections`.
        """
        self._loop = asyncio.get_running_loop()
        self._monitor = monitor
        self._actions = actions
        self._experiments = experiments
        self._connections = connections
        self.history = ClientHistory()

    def get_full_frame(self) -> Frame:
        """Return the cluster's state, its history and the allowed actions, for a browser that has just connected."""
        return self._run_on_loop(self._build_full_frame())

    def handle_post(self, request: dict[str, Any]) -> dict[str, Any]:
        """Answer a POST from the page, whose JSON body `request` has either a "key" or an "action".

        For a key, return its slot and owner and each node's reply for it. An action, such as "kill", is performed, and
        the result is {"command": the equivalent shell command}, or {"error": message} if it fails.
        """
        return self._run_on_loop(self._answer({name: str(value) for name, value in request.items()}))

    def _run_on_loop(self, coroutine: Coroutine[Any, Any, dict[str, Any]]) -> dict[str, Any]:
        """Run `coroutine` on the event loop, block for up to ten minutes, and return its result."""
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result(_ACTION_TIMEOUT_S)

    async def _build_full_frame(self) -> Frame:
        """Return the cluster's state, its history and the allowed actions. Must run on the event loop."""
        names = self._actions.available + (["experiment"] if self._experiments is not None else [])
        return self._monitor.build_full_frame() | {"whole": True, "actions": names, "history": list(self.history.points)}

    async def _answer(self, request: dict[str, str]) -> dict[str, Any]:
        """Look up the key or perform the action that the page's POST `request` names, and return the JSON response.

        Must run on the event loop.
        """
        if "key" in request:
            return dict(await explain_key(request["key"], self._monitor, self._connections))
        action = request.pop("action", "")
        if action == "heal" and self._experiments is not None:
            self._experiments.stop()  # It would wait for the effect of a fault that has ended.
        try:
            if action != "experiment":
                return {"command": await self._actions.perform(action, request)}
            if self._experiments is None:
                raise ActionError("Experiments need a cluster that the lab started. Run `hashslot lab` without an address.")
            if request.get("state") == "off":
                self._experiments.stop()
            else:
                self._experiments.start(request.get("name", ""))
        except ActionError as error:
            return {"error": str(error)}
        return {}


@contextmanager
def serve_page(
    address: Address,
    get_full_frame: Callable[[], Frame],
    handle_post: PostHandler,
    open_browser: bool,
    echo: Callable[[str], None],
) -> Iterator[LabHttpServer]:
    """Serve the lab's web page at `address` for the duration of the context, and yield the HTTP server.

    The URL is printed with `echo`, and opened in a browser if `open_browser`. `get_full_frame` supplies the cluster's
    state to a newly connected browser, and `handle_post` answers its POST requests. The URL has the token that these need.

    Raises: OSError if the address cannot be bound.
    """
    try:
        server = LabHttpServer(address, FrameBroadcaster(), get_full_frame, handle_post)
    except OSError as error:
        raise OSError(f"Cannot listen on {HostPort(*address)}: {error.strerror}. Choose another with --page.") from None
    thread = threading.Thread(target=server.serve_forever, daemon=True)
    thread.start()
    host = "127.0.0.1" if address[0] in ("", "0.0.0.0", "::") else address[0]
    origin = f"http://{HostPort(host, server.port)}"
    echo(f"Open {origin}{server.page_path}")
    if host != address[0]:
        echo(f"From another machine, replace {host} with this machine's name or address.")
    if open_browser:
        threading.Thread(target=webbrowser.open, args=(origin + server.create_single_use_path(),), daemon=True).start()
    try:
        yield server
    finally:
        server.frames.close()
        server.shutdown()
        server.server_close()


def replay(
    frames: Iterable[Frame], page: Address | None, open_browser: bool, echo: Callable[[str], None],
    on_frame: Callable[[Frame], None] | None, speed: float = 1.0,
) -> None:  # fmt: skip
    """Play back `frames`, a recording's cluster snapshots, at `speed` times their original pace.

    Each snapshot is passed to `on_frame`, if given. If `page` is given, the snapshots are also shown on a web page at
    that address, which is served until Ctrl-C, even after the last one. `open_browser` opens the page, and `echo`
    prints status messages.

    Raises: InvalidRecordingError if reading `frames` fails; OSError if the page cannot be served.
    """
    latest: Frame = {}
    past_events: deque[dict[str, Any]] = deque(maxlen=MAX_EVENTS)
    history, shards = ClientHistory(), ShardTracker()
    listeners: list[Callable[[Frame], None]] = [] if on_frame is None else [on_frame]

    def get_full_frame() -> Frame:
        """Return the cluster snapshot that was replayed last, with the earlier events, for a browser that connects
        mid-replay.
        """
        return latest | {"events": list(past_events), "history": list(history.points), "whole": True, "actions": []}

    def reject_post(request: dict[str, Any]) -> dict[str, Any]:
        """Answer any POST from the page with an error, because a replay has no cluster to act on."""
        return {"error": "Actions are not available in a replay."}

    with ExitStack() as exit_stack:
        if page is not None:
            server = exit_stack.enter_context(serve_page(page, get_full_frame, reject_post, open_browser, echo))
            listeners.append(server.frames.publish)
        started_at: float | None = None
        for frame in frames:
            due_s = frame["t"] / speed
            started_at = time.monotonic() - due_s if started_at is None else started_at
            time.sleep(max(0.0, started_at + due_s - time.monotonic()))
            past_events.extend(frame.get("events", ()))
            history.add_frame(frame)
            # Older recordings have no shards.
            latest = {**latest, "shards": shards.group_nodes(frame["nodes"]), **frame, "replay": True}
            _broadcast(latest, listeners)
        if page is not None:
            latest = latest | {"events": [], "ended": True}
            server.frames.publish(latest)
            echo("The replay has ended. Press Ctrl-C to stop serving the page.")
            threading.Event().wait()
