"""Looks at all nodes of a cluster, again and again. I/O.

A node is asked who owns what five times a second while something happens; else once, and in between only for a PONG. It is
asked for its numbers once a second, and for the load of its slots, which is a long answer, every few seconds. What moves as
a whole stands in no CLUSTER NODES: it is asked for apart.
"""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterable

from msgspec.structs import asdict

from hashslot.admin.remote_cluster import parse_info_fields, reply_to_text
from hashslot.cluster.admin.observed import NodesReply, NodesReplyError, parse_nodes_reply
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.lab.connections import Address, LabConnectionPool, NodeReplyError, NoReplyError
from hashslot.lab.load import LoadGenerator
from hashslot.lab.metrics import Frame, LabMetrics
from hashslot.lab.samples import (
    MIGRATION_QUERIES,
    ClusterInfoSample,
    ClusterSample,
    build_sample,
    fill_in_host,
    parse_cluster_info,
    parse_node_stats,
    parse_slot_migrations,
)
from hashslot.lab.timeline import RedirectTracker, TimelineEvent, detect_events

_SAMPLE_INTERVAL_S = 0.2
_SAMPLES_PER_STATS_POLL = 5
"""Looks from one asking for numbers to the next."""
_IDLE_AFTER_S = 5.0
"""Nothing happens when nothing has for so long."""
_REQUEST_TIMEOUT_S = 1.0
_UNRESPONSIVE_TIMEOUT_S = 0.25
"""With one that did not answer the last time: the others are looked at meanwhile."""
_SLOT_STATS_INTERVAL_RANGE_S = (5.0, 30.0)
"""Shortest and longest time from one asking for the slots' load to the next."""
_MIGRATION_INTERVAL_RANGE_S = (0.2, 5.0)
"""The same for moves of whole slots; nodes tell of past ones, too."""
_MAX_POLL_TIME_FRACTION = 0.05
"""Of the time that waiting for the slowest node's answer to one of these two may take."""
MAX_EVENTS = 200


class ClusterNotFoundError(Exception):
    """Nobody answers, or what does is no cluster; the text is one line that says what to do."""


class ClusterMonitor:
    """Knows the cluster as it is now. told: hears each frame."""

    def __init__(
        self, entry: Address, wires: LabConnectionPool, client: LoadGenerator, told: Callable[[Frame], None]
    ) -> None:
        self._entry = entry
        self._connections = wires
        self._load_generator = client
        self._on_frame = told
        self._started_at = time.monotonic()
        self._metrics = LabMetrics()
        self._has_new_slot_stats = False
        """All slots were heard of since the last frame."""
        self._new_events: list[TimelineEvent] = []
        self._events: deque[TimelineEvent] = deque(maxlen=MAX_EVENTS)
        self._load_stats: dict[str, float | None] = {}
        self._redirects = RedirectTracker()
        self._last_event_s = 0.0
        """When the last event was."""
        self._views: dict[Address, tuple[NodesReply, ClusterInfoSample]] = {}
        """What each node that answers has said last of what it sees."""
        self._migrations: dict[str, dict[int, tuple[str, str]]] = {}
        """By the node that tells of them: slots that move as a whole, from whom and to whom."""
        self._migration_query_index: dict[Address, int] = {}
        """Which of the questions a node of this address may know."""
        self._last_error = ""
        """What the last node said, or what was said of it, that did not tell what it sees."""
        self.sample = ClusterSample(0.0)

    @property
    def now_s(self) -> float:
        """Seconds since the lab began."""
        return time.monotonic() - self._started_at

    def add_event(self, kind: str, text: str) -> None:
        """Add something to the time line."""
        self._record_events([TimelineEvent(round(self.now_s, 2), kind, text)])

    def _record_events(self, found: Iterable[TimelineEvent]) -> None:
        for event in found:
            self._new_events.append(event)
            self._events.append(event)
            self._last_event_s = self.now_s

    def get_address(self, node: str) -> Address:
        """Where clients reach a node."""
        seen = self.sample.nodes[node].entry
        return seen.host, seen.port

    def build_full_frame(self) -> Frame:
        """For one who has heard nothing yet."""
        return self._build_frame(self._events, True)

    def _build_frame(self, told: Iterable[TimelineEvent], whole: bool) -> Frame:
        frame = self._metrics.build_frame(self.sample, told, whole)
        return frame | {
            "load": asdict(self._load_generator.load) | {"text": str(self._load_generator.load)},
            "client": self._load_stats,
        }

    # Looking ------------------------------------------------------------------------------------------------------

    async def connect(self) -> None:
        """Look for the first time. NoCluster."""
        for _ in range(2):  # The first time only the entry is asked, and says who the others are.
            self.sample = await self._take_sample(_REQUEST_TIMEOUT_S)
        if not self.sample.nodes:
            host, port = self._entry
            told = f"{host}:{port} is no node of a cluster, or does not answer ({self._last_error})"
            raise ClusterNotFoundError(f"{told}: `hashslot lab` alone starts one")
        await self._poll_all_stats()
        self._load_generator.set_members({self.get_address(node) for node in self.sample.nodes})
        self._load_generator.set_slot_owners(
            {(start, end): self.get_address(owner) for start, end, owner in self.sample.ranges if owner}
        )

    async def run(self) -> None:
        """Look until the task is cancelled."""
        others = [asyncio.create_task(one) for one in (self._watch_slot_stats(), self._watch_migrations())]
        try:
            count, due = 0, time.monotonic()
            while True:
                count += 1
                if count % _SAMPLES_PER_STATS_POLL == 0:
                    await self._poll_all_stats()
                    self._load_stats = self._load_generator.finish_interval()
                    self._record_events(
                        self._redirects.on_counts(
                            self.now_s, self._load_generator.moved_count, self._load_generator.ask_count
                        )
                    )
                is_calm = self.now_s - self._last_event_s > _IDLE_AFTER_S and not self.sample.moving
                await self._refresh(briefly=is_calm and count % _SAMPLES_PER_STATS_POLL != 0)
                news, self._new_events = self._new_events, []
                has_slots, self._has_new_slot_stats = self._has_new_slot_stats, False
                self._on_frame(self._build_frame(news, has_slots))
                due = max(due + _SAMPLE_INTERVAL_S, time.monotonic())
                await asyncio.sleep(due - time.monotonic())
        finally:
            for task in others:
                task.cancel()

    async def _refresh(self, briefly: bool) -> None:
        before, self.sample = self.sample, await self._take_sample(briefly=briefly)
        if before.nodes.keys() != self.sample.nodes.keys():
            self._load_generator.set_members({self.get_address(node) for node in self.sample.nodes})
        self._record_events(detect_events(before, self.sample))
        self._record_events(self._metrics.on_sample(before, self.sample))

    async def _take_sample(self, silent_s: float = _UNRESPONSIVE_TIMEOUT_S, *, briefly: bool = False) -> ClusterSample:
        """Look at all nodes. silent_s: how long to wait for those that did not answer the last time.

        briefly: whoever answers still sees what it saw.
        """
        known = {
            self.get_address(node): _REQUEST_TIMEOUT_S if one.is_responding else silent_s
            for node, one in self.sample.nodes.items()
        }
        if not briefly:
            self._views.clear()
        asked = [self._poll_view(*one) for one in (known or {self._entry: _REQUEST_TIMEOUT_S}).items()]
        answers = [one for one in await asyncio.gather(*asked) if one is not None]
        moving = {slot: way for told in self._migrations.values() for slot, way in told.items()}
        return build_sample(self.now_s, answers, self.sample, moving)

    async def _poll_view(self, address: Address, patience_s: float) -> tuple[NodesReply, ClusterInfoSample] | None:
        try:
            if address in self._views:
                await self._connections.get_connection(address).execute_all(
                    [("PING",)], patience_s
                )  # An error is an answer, too.
                return self._views[address]
            nodes, info = await self._connections.get_connection(address).execute_all(
                [("CLUSTER", "NODES"), ("CLUSTER", "INFO")], patience_s
            )
            for reply in (nodes, info):
                if isinstance(reply, NodeReplyError):
                    raise reply
            found = (
                fill_in_host(parse_nodes_reply(reply_to_text(nodes)), address[0]),
                parse_cluster_info(parse_info_fields(info)),
            )
            self._views[address] = found
            return found
        except (NoReplyError, NodeReplyError, NodesReplyError) as error:
            self._last_error = str(error)
            return None

    async def _poll_all_stats(self) -> None:
        await asyncio.gather(*(self._poll_node_stats(node) for node, one in self.sample.nodes.items() if one.is_responding))

    async def _poll_node_stats(self, node: str) -> None:
        try:
            info, size = await self._connections.get_connection(self.get_address(node)).execute_all(
                [("INFO",), ("DBSIZE",)], _REQUEST_TIMEOUT_S
            )
        except NoReplyError:
            return
        if not isinstance(info, NodeReplyError):
            numbers = parse_node_stats(parse_info_fields(info), size if isinstance(size, int) else 0)
            self._metrics.on_node_stats(self.now_s, node, numbers, self.sample.nodes[node].cluster_info.bus_bytes)

    async def _watch_slot_stats(self) -> None:
        """Ask what slots cost, for ever."""
        while True:
            pause_s = await self._poll_primaries(self._poll_slot_stats, *_SLOT_STATS_INTERVAL_RANGE_S)
            self._has_new_slot_stats = True
            await asyncio.sleep(pause_s)

    async def _watch_migrations(self) -> None:
        """Ask which slots move as a whole, for ever."""
        while True:
            await asyncio.sleep(await self._poll_primaries(self._poll_migrations, *_MIGRATION_INTERVAL_RANGE_S))

    async def _poll_primaries(self, ask: Callable[[str], Awaitable[bool]], shortest_s: float, longest_s: float) -> float:
        """Ask each primary, one after the other. How long to leave them alone then: the longer, the more it cost them.

        ask: tells whether there was an answer.
        """
        took_s = 0.0
        for node in list(self.sample.slot_counts):
            one = self.sample.nodes.get(node)
            if one is not None and one.is_responding:
                began = time.monotonic()
                if await ask(node):
                    took_s = max(took_s, time.monotonic() - began)
        return min(longest_s, max(shortest_s, took_s / _MAX_POLL_TIME_FRACTION))

    async def _poll_slot_stats(self, node: str) -> bool:
        asked = ("CLUSTER", "SLOT-STATS", "SLOTSRANGE", 0, SLOT_COUNT - 1)
        try:
            reply = await self._connections.get_connection(self.get_address(node)).execute([asked], 2 * _REQUEST_TIMEOUT_S)
        except (NoReplyError, NodeReplyError):  # Servers before Redis 8.2 and Valkey 8 do not know it.
            return False
        for slot, pairs in reply:
            facts = dict(zip(pairs[::2], pairs[1::2], strict=True))
            self._metrics.on_slot_stats(slot, facts.get(b"key-count", 0), facts.get(b"cpu-usec"))
        return True

    async def _poll_migrations(self, node: str) -> bool:
        address = self.get_address(node)
        number = self._migration_query_index.get(address, 0)
        if number == len(MIGRATION_QUERIES):
            return False
        try:
            reply = await self._connections.get_connection(address).execute([MIGRATION_QUERIES[number]], _REQUEST_TIMEOUT_S)
        except NoReplyError:
            return False
        except NodeReplyError:
            self._migration_query_index[address] = number + 1
            return False
        self._migrations[node] = parse_slot_migrations(reply)
        return True
