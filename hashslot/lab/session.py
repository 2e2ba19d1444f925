"""The lab as a whole: a cluster, a load, and those who look at them. I/O."""

from __future__ import annotations

import asyncio
import random
import secrets
import threading
import time
import webbrowser
from collections import deque
from collections.abc import Callable, Coroutine, Iterable, Iterator
from contextlib import AsyncExitStack, ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from msgspec import Struct, field

from hashslot.admin.connection import ConnectOptions
from hashslot.lab.actions import ActionError, LabActions, explain_key
from hashslot.lab.connections import Address, LabConnectionPool
from hashslot.lab.load import WORKERS, LoadGenerator, LoadSpec
from hashslot.lab.local_cluster import LabCluster
from hashslot.lab.metrics import Frame
from hashslot.lab.monitor import MAX_EVENTS, ClusterMonitor
from hashslot.lab.recording import write_frame
from hashslot.lab.web import FrameBroadcaster, LabHttpServer, PostHandler

_LOOPBACK = ("127.0.0.1", "localhost", "::1")
_ACTION_TIMEOUT_S = 600.0
_MONITOR_CONNECTIONS = 3
"""So many at a time to one node: how it is, what its slots cost, and which of them move."""


class LabOptions(Struct):
    """What `hashslot lab` was asked for. entry: a node of a cluster that runs, None to start one."""

    entry: Address | None = None
    nodes: int = 6
    replicas: int | None = None
    port: int = 0
    settings: dict[str, str] = {}
    load: LoadSpec = field(default_factory=LoadSpec)
    access: ConnectOptions = field(default_factory=ConnectOptions)
    may_change: bool = False
    page: Address | None = ("127.0.0.1", 0)
    """Where the page is, None for none."""
    open_browser: bool = True
    """Open it in a browser."""
    record: Path | None = None


async def run_lab(plan: LabOptions, say: Callable[[str], None], told: Callable[[Frame], None] | None) -> None:
    """Until the task is cancelled. told: hears each frame too. NotStarted, NoCluster, OSError."""
    async with AsyncExitStack() as closing:
        nodes: LabCluster | None = None
        entry, access = plan.entry, plan.access
        if entry is None:
            access = replace(access, password=plan.settings.get("requirepass", access.password))
            nodes = LabCluster()
            closing.push_async_callback(nodes.close)
            say(f"Starting {plan.nodes} nodes ...")
            entry = await nodes.start(plan.nodes, plan.replicas, plan.port, plan.settings)
            say(f"The cluster is ready: redis-cli -c -p {entry[1]}")
        looking, loading = LabConnectionPool(access, _MONITOR_CONNECTIONS), LabConnectionPool(access, WORKERS)
        closing.callback(looking.close)
        closing.callback(loading.close)
        client = LoadGenerator(loading, plan.load, random.Random())
        closing.push_async_callback(client.close)
        listeners: list[Callable[[Frame], None]] = [] if told is None else [told]
        watcher = ClusterMonitor(entry, looking, client, lambda frame: _broadcast(frame, listeners))
        await watcher.connect()
        doing = LabActions(watcher, client, access, nodes, plan.may_change)
        closing.callback(doing.close)
        if plan.record is not None:
            file = closing.enter_context(plan.record.open("w", encoding="utf-8"))
            write_frame(watcher.build_full_frame(), file)
            listeners.append(lambda frame: write_frame(frame, file))
        if plan.page is not None:
            whole, ask = _make_thread_safe_callbacks(asyncio.get_running_loop(), watcher, doing, looking)
            site = closing.enter_context(serve_page(plan.page, whole, ask, plan.open_browser, say))
            listeners.append(site.frames.publish)
        client.set_load(plan.load)
        await watcher.run()


def _broadcast(frame: Frame, listeners: Iterable[Callable[[Frame], None]]) -> None:
    for listener in listeners:
        listener(frame)


def _make_thread_safe_callbacks(
    loop: asyncio.AbstractEventLoop, watcher: ClusterMonitor, doing: LabActions, wires: LabConnectionPool
) -> tuple[Callable[[], Frame], PostHandler]:
    """What the page's threads call: the event loop does it."""

    async def whole() -> Frame:
        return watcher.build_full_frame() | {"whole": True, "actions": doing.available}

    async def ask(what: dict[str, Any]) -> dict[str, Any]:
        if "key" in what:
            return dict(await explain_key(str(what["key"]), watcher, wires))
        action = str(what.pop("action", ""))
        try:
            return {"command": await doing.perform(action, **{name: str(value) for name, value in what.items()})}
        except ActionError as error:
            return {"error": str(error)}

    def done(made: Coroutine[Any, Any, dict[str, Any]]) -> dict[str, Any]:
        return asyncio.run_coroutine_threadsafe(made, loop).result(_ACTION_TIMEOUT_S)

    return lambda: done(whole()), lambda what: done(ask(what))


@contextmanager
def serve_page(
    address: Address, whole: Callable[[], Frame], ask: PostHandler, opens: bool, say: Callable[[str], None]
) -> Iterator[LabHttpServer]:
    """The page, for as long as the context lasts. opens: in a browser. OSError."""
    token = "" if address[0] in _LOOPBACK else secrets.token_urlsafe(18)
    site = LabHttpServer(address, token, FrameBroadcaster(), whole, ask)
    thread = threading.Thread(target=site.serve_forever, daemon=True)
    thread.start()
    host = "127.0.0.1" if address[0] in ("", "0.0.0.0", "::") else address[0]
    url = f"http://{f'[{host}]' if ':' in host else host}:{site.port}/{f'#token={token}' if token else ''}"
    say(f"Open {url}")
    if host != address[0]:
        say(f"From other machines: with this one's name or address in place of {host}.")
    if opens:
        threading.Thread(target=webbrowser.open, args=(url,), daemon=True).start()
    try:
        yield site
    finally:
        site.frames.close()
        site.shutdown()
        site.server_close()


def replay(
    frames: Iterable[Frame], page: Address | None, opens: bool, say: Callable[[str], None],
    told: Callable[[Frame], None] | None, speed: float = 1.0,
) -> None:  # fmt: skip
    """Show frames again, in the time that they took or faster. With a page it ends when the user ends it. NoRecording,
    OSError."""
    latest: Frame = {}
    heard: deque[dict[str, Any]] = deque(maxlen=MAX_EVENTS)
    listeners: list[Callable[[Frame], None]] = [] if told is None else [told]

    def whole() -> Frame:
        """For a page that opens in the middle."""
        return latest | {"events": list(heard), "whole": True, "actions": []}

    def refuse(what: dict[str, Any]) -> dict[str, Any]:
        return {"error": "this is a replay: nothing can be done to it"}

    with ExitStack() as closing:
        if page is not None:
            site = closing.enter_context(serve_page(page, whole, refuse, opens, say))
            listeners.append(site.frames.publish)
        began: float | None = None
        for frame in frames:
            due_s = frame["t"] / speed
            began = time.monotonic() - due_s if began is None else began
            time.sleep(max(0.0, began + due_s - time.monotonic()))
            heard.extend(frame.get("events", ()))
            latest = {**latest, **frame, "replay": True}
            _broadcast(latest, listeners)
        if page is not None:
            say("The replay has ended. Ctrl-C ends its page too.")
            threading.Event().wait()
