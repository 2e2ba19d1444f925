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

from hashslot.admin.connection import Access
from hashslot.lab.actions import CanNot, Doing, explain_key
from hashslot.lab.connections import Address, Wires
from hashslot.lab.load import WORKERS, Client, Load
from hashslot.lab.local_cluster import Nodes
from hashslot.lab.metrics import Frame
from hashslot.lab.monitor import KEPT_EVENTS, Watcher
from hashslot.lab.recording import write
from hashslot.lab.web import Ask, Frames, Site

_LOOPBACK = ("127.0.0.1", "localhost", "::1")
_ANSWER_S = 600.0
_QUESTIONS = 3
"""So many at a time to one node: how it is, what its slots cost, and which of them move."""


class Plan(Struct):
    """What `hashslot lab` was asked for. entry: a node of a cluster that runs, None to start one."""

    entry: Address | None = None
    nodes: int = 6
    replicas: int | None = None
    port: int = 0
    settings: dict[str, str] = {}
    load: Load = field(default_factory=Load)
    access: Access = field(default_factory=Access)
    may_change: bool = False
    page: Address | None = ("127.0.0.1", 0)
    """Where the page is, None for none."""
    opens: bool = True
    """Open it in a browser."""
    record: Path | None = None


async def run(plan: Plan, say: Callable[[str], None], told: Callable[[Frame], None] | None) -> None:
    """Until the task is cancelled. told: hears each frame too. NotStarted, NoCluster, OSError."""
    async with AsyncExitStack() as closing:
        nodes: Nodes | None = None
        entry, access = plan.entry, plan.access
        if entry is None:
            access = replace(access, password=plan.settings.get("requirepass", access.password))
            nodes = Nodes()
            closing.push_async_callback(nodes.close)
            say(f"Starting {plan.nodes} nodes ...")
            entry = await nodes.start(plan.nodes, plan.replicas, plan.port, plan.settings)
            say(f"The cluster is ready: redis-cli -c -p {entry[1]}")
        looking, loading = Wires(access, _QUESTIONS), Wires(access, WORKERS)
        closing.callback(looking.close)
        closing.callback(loading.close)
        client = Client(loading, plan.load, random.Random())
        closing.push_async_callback(client.close)
        listeners: list[Callable[[Frame], None]] = [] if told is None else [told]
        watcher = Watcher(entry, looking, client, lambda frame: _tell(frame, listeners))
        await watcher.begin()
        doing = Doing(watcher, client, access, nodes, plan.may_change)
        closing.callback(doing.close)
        if plan.record is not None:
            file = closing.enter_context(plan.record.open("w", encoding="utf-8"))
            write(watcher.whole(), file)
            listeners.append(lambda frame: write(frame, file))
        if plan.page is not None:
            whole, ask = _from_threads(asyncio.get_running_loop(), watcher, doing, looking)
            site = closing.enter_context(served(plan.page, whole, ask, plan.opens, say))
            listeners.append(site.frames.tell)
        client.change(plan.load)
        await watcher.run()


def _tell(frame: Frame, listeners: Iterable[Callable[[Frame], None]]) -> None:
    for listener in listeners:
        listener(frame)


def _from_threads(
    loop: asyncio.AbstractEventLoop, watcher: Watcher, doing: Doing, wires: Wires
) -> tuple[Callable[[], Frame], Ask]:
    """What the page's threads call: the event loop does it."""

    async def whole() -> Frame:
        return watcher.whole() | {"whole": True, "actions": doing.names}

    async def ask(what: dict[str, Any]) -> dict[str, Any]:
        if "key" in what:
            return dict(await explain_key(str(what["key"]), watcher, wires))
        action = str(what.pop("action", ""))
        try:
            return {"command": await doing.do(action, **{name: str(value) for name, value in what.items()})}
        except CanNot as error:
            return {"error": str(error)}

    def done(made: Coroutine[Any, Any, dict[str, Any]]) -> dict[str, Any]:
        return asyncio.run_coroutine_threadsafe(made, loop).result(_ANSWER_S)

    return lambda: done(whole()), lambda what: done(ask(what))


@contextmanager
def served(
    address: Address, whole: Callable[[], Frame], ask: Ask, opens: bool, say: Callable[[str], None]
) -> Iterator[Site]:
    """The page, for as long as the context lasts. opens: in a browser. OSError."""
    token = "" if address[0] in _LOOPBACK else secrets.token_urlsafe(18)
    site = Site(address, token, Frames(), whole, ask)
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
    heard: deque[dict[str, Any]] = deque(maxlen=KEPT_EVENTS)
    listeners: list[Callable[[Frame], None]] = [] if told is None else [told]

    def whole() -> Frame:
        """For a page that opens in the middle."""
        return latest | {"events": list(heard), "whole": True, "actions": []}

    def refuse(what: dict[str, Any]) -> dict[str, Any]:
        return {"error": "this is a replay: nothing can be done to it"}

    with ExitStack() as closing:
        if page is not None:
            site = closing.enter_context(served(page, whole, refuse, opens, say))
            listeners.append(site.frames.tell)
        began: float | None = None
        for frame in frames:
            due_s = frame["t"] / speed
            began = time.monotonic() - due_s if began is None else began
            time.sleep(max(0.0, began + due_s - time.monotonic()))
            heard.extend(frame.get("events", ()))
            latest = {**latest, **frame, "replay": True}
            _tell(latest, listeners)
        if page is not None:
            say("The replay has ended. Ctrl-C ends its page too.")
            threading.Event().wait()
