"""What the lab asks nodes, and how often. No node runs: their answers are written here."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Sequence
from typing import Any

from hashslot.admin.connection import Access
from hashslot.lab import monitor
from hashslot.lab.connections import Address, Lost, Refused, Wires
from hashslot.lab.load import Client, parse_load
from hashslot.lab.monitor import Watcher
from tests.lab.test_timeline import WHOLE, view

QUICKER = 20
"""Looks come so many times faster than with real nodes."""


class Nodes:
    """Stands in for the connections to three nodes. silent: ports that do not answer."""

    def __init__(self) -> None:
        self.asked: Counter[str] = Counter()
        self.silent: set[int] = set()

    def to(self, address: Address) -> _Wire:
        return _Wire(self, address[1])


class _Wire:
    def __init__(self, nodes: Nodes, port: int) -> None:
        self._nodes, self._port = nodes, port

    async def ask(self, requests: Sequence[Sequence[Any]], timeout_s: float) -> Any:
        raise Refused("ERR not known here")

    async def ask_all(self, requests: Sequence[Sequence[Any]], timeout_s: float) -> list[Any]:
        if self._port in self._nodes.silent:
            raise Lost("no answer")
        return [self._reply(" ".join(words)) for words in requests]

    def _reply(self, words: str) -> bytes:
        self._nodes.asked[words] += 1
        myself = list(WHOLE)[self._port - 7000]
        return {"CLUSTER NODES": view(myself, WHOLE).encode(), "CLUSTER INFO": b"cluster_state:ok\r\n"}.get(words, b"")


async def _watched(nodes: Nodes) -> None:
    frames: list[dict[str, Any]] = []
    client = Client(Wires(Access()), parse_load("none"), random.Random(1))
    watcher = Watcher(("127.0.0.1", 7000), nodes, client, frames.append)
    await watcher.begin()
    task = asyncio.create_task(watcher.run())

    async def looks(count: int) -> Counter[str]:
        """What is asked during so many."""
        end, before = len(frames) + count, nodes.asked.copy()
        while len(frames) < end:
            await asyncio.sleep(0.001)
        return nodes.asked - before

    while (await looks(5))["PING"] == 0:
        pass
    calm = await looks(25)
    assert 50 <= calm["PING"] <= 70 and 10 <= calm["CLUSTER NODES"] <= 20, "three nodes see the same 20 times of 25"
    nodes.silent.add(7000)
    found = await looks(10)
    assert any("does not answer" in event["text"] for frame in frames[-10:] for event in frame["events"])
    assert found["CLUSTER NODES"] >= 14, "now every look counts"
    task.cancel()
    await client.close()


def test_a_calm_cluster_is_left_alone(monkeypatch: Any) -> None:
    monkeypatch.setattr(monitor, "_LOOK_S", monitor._LOOK_S / QUICKER)
    monkeypatch.setattr(monitor, "_CALM_S", monitor._CALM_S / QUICKER)
    asyncio.run(_watched(Nodes()))
