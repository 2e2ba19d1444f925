"""Which commands the lab's monitor sends to nodes, and how often. The nodes are fakes."""

import asyncio
import random
import time
from collections import Counter
from collections.abc import Sequence
from typing import Any

import pytest

from hashslot.client.asynchronous import AsyncConnectionPool, NoReplyError
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import Address, NodeReplyError
from hashslot.lab import monitor
from hashslot.lab.load import LoadGenerator
from hashslot.lab.load_spec import parse_load
from hashslot.lab.lost_writes import LostWriteCounter
from hashslot.lab.monitor import _SAMPLE_INTERVAL_S, ClusterMonitor
from tests.hashslot.lab.samples import HEALTHY, format_cluster_nodes

SPEEDUP = 20
"""Sampling runs this many times faster than with real nodes."""


class FakeNodes:
    """Replaces the connection pool with three fake nodes. Ports in `silent` fail at once, and those in `held` wait."""

    def __init__(self) -> None:
        self.access = ConnectOptions()
        self.request_counts: Counter[str] = Counter()
        self.silent: set[int] = set()
        self.held: dict[int, asyncio.Event] = {}
        self.infos = {7000: "role:master", 7001: "role:master", 7002: "role:slave master_link_status:up"}

    def get_connection(self, address: Address) -> _FakeConnection:
        return _FakeConnection(self, address[1])


class _FakeConnection:
    def __init__(self, nodes: FakeNodes, port: int) -> None:
        self._nodes, self._port = nodes, port

    async def execute(self, requests: Sequence[Sequence[Any]], timeout_s: float) -> Any:
        raise NodeReplyError("ERR not known here")

    async def execute_all(self, requests: Sequence[Sequence[Any]], timeout_s: float) -> list[Any]:
        if self._port in self._nodes.silent:
            raise NoReplyError("no answer")
        if self._port in self._nodes.held:
            await self._nodes.held[self._port].wait()
        return [self._reply(" ".join(command)) for command in requests]

    def _reply(self, command: str) -> bytes:
        self._nodes.request_counts[command] += 1
        myself = list(HEALTHY)[self._port - 7000]
        return {
            "CLUSTER NODES": format_cluster_nodes(myself, HEALTHY).encode(),
            "CLUSTER INFO": b"cluster_state:ok\r\n",
            "INFO": self._nodes.infos[self._port].replace(" ", "\r\n").encode(),
        }.get(command, b"")


async def _check_polling(nodes: FakeNodes) -> None:
    frames: list[dict[str, Any]] = []
    client = LoadGenerator(AsyncConnectionPool(ConnectOptions()), parse_load("none"), random.Random(1))

    class FrameTimedMonitor(ClusterMonitor):
        """A monitor whose clock advances by a real sample interval per frame, however slow the machine is."""

        now_s = property(lambda self: len(frames) * _SAMPLE_INTERVAL_S)

    monitor = FrameTimedMonitor(("127.0.0.1", 7000), nodes, client, LostWriteCounter(ConnectOptions()), frames.append)
    await monitor.connect()
    task = asyncio.create_task(monitor.run())

    async def looks(count: int) -> Counter[str]:
        """Return the requests sent during the next `count` samples."""
        end, before = len(frames) + count, nodes.request_counts.copy()
        while len(frames) < end:
            await asyncio.sleep(0.001)
        return nodes.request_counts - before

    while (await looks(5))["PING"] == 0:
        pass
    calm = await looks(25)
    assert 50 <= calm["PING"] <= 70 and 10 <= calm["CLUSTER NODES"] <= 20, "three nodes see the same 20 times of 25"
    nodes.silent.add(7000)
    found = await looks(10)
    assert any("is not responding" in event["text"] for frame in frames[-10:] for event in frame["events"])
    assert found["CLUSTER NODES"] >= 14, "every sample is a full one again"
    task.cancel()
    await client.close()


def test_idle_cluster_is_polled_less_often(monkeypatch: Any) -> None:
    monkeypatch.setattr(monitor, "_SAMPLE_INTERVAL_S", monitor._SAMPLE_INTERVAL_S / SPEEDUP)
    asyncio.run(_check_polling(FakeNodes()))


@pytest.mark.parametrize(("served_in_s", "unserved"), [(60, []), (0, [(0, 9999)])])
def test_late_poll_is_an_outage_only_if_the_node_serves_no_client_meanwhile(served_in_s: float, unserved: list[Any]) -> None:
    async def run() -> None:
        nodes, client = (
            FakeNodes(),
            LoadGenerator(AsyncConnectionPool(ConnectOptions()), parse_load("none"), random.Random(1)),
        )
        watcher = ClusterMonitor(("127.0.0.1", 7000), nodes, client, LostWriteCounter(ConnectOptions()), print)
        await watcher.connect()
        nodes.silent.add(7000)
        client.served_s["127.0.0.1", 7000] = time.monotonic() + served_in_s
        await watcher._refresh(briefly=False)
        assert watcher.sample.unserved_ranges == unserved

    asyncio.run(run())


def test_silent_node_does_not_hold_up_a_sample_and_its_slow_reply_still_counts() -> None:
    async def run() -> None:
        nodes = FakeNodes()
        client = LoadGenerator(AsyncConnectionPool(ConnectOptions()), parse_load("none"), random.Random(1))
        watcher = ClusterMonitor(("127.0.0.1", 7000), nodes, client, LostWriteCounter(ConnectOptions()), print)
        await watcher.connect()
        nodes.silent.add(7000)
        await watcher.poll()
        nodes.silent.clear()
        nodes.held[7000] = asyncio.Event()
        await watcher.poll()
        assert watcher.sample.unserved_ranges == [(0, 9999)]
        nodes.held[7000].set()
        nodes.held[7000] = asyncio.Event()  # Only the request of the earlier sample gets a reply.
        await watcher._refresh(briefly=False)
        assert watcher.sample.unserved_ranges == []

    asyncio.run(run())


@pytest.mark.parametrize(
    ("port", "info", "is_ready"),
    [
        (7000, "role:master", True),
        (7000, "role:master cluster_write_error:OOM", True),
        (7000, "role:master cluster_write_error:MISCONF", False),
        (7000, "role:master loading:1", False),
        (7001, "role:master sync_state:active", False),
        (7002, "role:slave master_link_status:down", False),
        (7002, "role:master", False),  # It does not know its primary's address yet.
    ],
)
def test_lab_waits_for_the_same_problems_as_the_other_tools(port: int, info: str, is_ready: bool) -> None:
    async def run() -> None:
        nodes = FakeNodes()
        nodes.infos[port] = info
        client = LoadGenerator(AsyncConnectionPool(ConnectOptions()), parse_load("none"), random.Random(1))
        watcher = ClusterMonitor(("127.0.0.1", 7000), nodes, client, LostWriteCounter(ConnectOptions()), print)
        await watcher.connect()
        assert (watcher.find_obstacle(is_synchronous=False) == "") == is_ready
        assert watcher.find_obstacle(is_synchronous=True)
        nodes.silent.update(nodes.infos)
        await watcher.poll()
        assert watcher.find_obstacle(is_synchronous=False)

    asyncio.run(run())
