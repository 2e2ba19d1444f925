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

from hashslot.admin.remote_cluster import fields_of, text_of
from hashslot.cluster.admin.observed import PictureError, View, parse_view
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.lab.connections import Address, Lost, Refused, Wires
from hashslot.lab.load import Client
from hashslot.lab.metrics import Figures, Frame
from hashslot.lab.samples import (
    TRANSIT_QUESTIONS,
    Look,
    Standing,
    in_transit,
    look_at,
    numbers_of,
    standing_of,
    with_host,
)
from hashslot.lab.timeline import Event, Redirects, events

_LOOK_S = 0.2
_NUMBERS_EVERY = 5
"""Looks from one asking for numbers to the next."""
_CALM_S = 5.0
"""Nothing happens when nothing has for so long."""
_PATIENCE_S = 1.0
_SILENT_PATIENCE_S = 0.25
"""With one that did not answer the last time: the others are looked at meanwhile."""
_SLOTS_S = (5.0, 30.0)
"""Shortest and longest time from one asking for the slots' load to the next."""
_MOVES_S = (0.2, 5.0)
"""The same for moves of whole slots; nodes tell of past ones, too."""
_WAITING_PART = 0.05
"""Of the time that waiting for the slowest node's answer to one of these two may take."""
KEPT_EVENTS = 200


class NoCluster(Exception):
    """Nobody answers, or what does is no cluster; the text is one line that says what to do."""


class Watcher:
    """Knows the cluster as it is now. told: hears each frame."""

    def __init__(self, entry: Address, wires: Wires, client: Client, told: Callable[[Frame], None]) -> None:
        self._entry = entry
        self._wires = wires
        self._client = client
        self._told = told
        self._began = time.monotonic()
        self._figures = Figures()
        self._has_slots = False
        """All slots were heard of since the last frame."""
        self._news: list[Event] = []
        self._events: deque[Event] = deque(maxlen=KEPT_EVENTS)
        self._load: dict[str, float | None] = {}
        self._redirects = Redirects()
        self._happened_s = 0.0
        """When the last event was."""
        self._standings: dict[Address, tuple[View, Standing]] = {}
        """What each node that answers has said last of what it sees."""
        self._transit: dict[str, dict[int, tuple[str, str]]] = {}
        """By the node that tells of them: slots that move as a whole, from whom and to whom."""
        self._transit_question: dict[Address, int] = {}
        """Which of the questions a node of this address may know."""
        self._why = ""
        """What the last node said, or what was said of it, that did not tell what it sees."""
        self.look = Look(0.0)

    @property
    def now_s(self) -> float:
        """Seconds since the lab began."""
        return time.monotonic() - self._began

    def tell(self, kind: str, text: str) -> None:
        """Add something to the time line."""
        self._hear([Event(round(self.now_s, 2), kind, text)])

    def _hear(self, found: Iterable[Event]) -> None:
        for event in found:
            self._news.append(event)
            self._events.append(event)
            self._happened_s = self.now_s

    def address(self, node: str) -> Address:
        """Where clients reach a node."""
        seen = self.look.nodes[node].seen
        return seen.host, seen.port

    def whole(self) -> Frame:
        """For one who has heard nothing yet."""
        return self._frame(self._events, True)

    def _frame(self, told: Iterable[Event], whole: bool) -> Frame:
        frame = self._figures.frame(self.look, told, whole)
        return frame | {"load": asdict(self._client.load) | {"text": str(self._client.load)}, "client": self._load}

    # Looking ------------------------------------------------------------------------------------------------------

    async def begin(self) -> None:
        """Look for the first time. NoCluster."""
        for _ in range(2):  # The first time only the entry is asked, and says who the others are.
            self.look = await self._seen(_PATIENCE_S)
        if not self.look.nodes:
            host, port = self._entry
            told = f"{host}:{port} is no node of a cluster, or does not answer ({self._why})"
            raise NoCluster(f"{told}: `hashslot lab` alone starts one")
        await self._ask_numbers()
        self._client.meet({self.address(node) for node in self.look.nodes})
        self._client.know({(start, end): self.address(owner) for start, end, owner in self.look.ranges if owner})

    async def run(self) -> None:
        """Look until the task is cancelled."""
        others = [asyncio.create_task(one) for one in (self._watch_slots(), self._watch_moves())]
        try:
            count, due = 0, time.monotonic()
            while True:
                count += 1
                if count % _NUMBERS_EVERY == 0:
                    await self._ask_numbers()
                    self._load = self._client.next_second()
                    self._hear(self._redirects.see(self.now_s, self._client.moved, self._client.asked))
                is_calm = self.now_s - self._happened_s > _CALM_S and not self.look.moving
                await self._see(briefly=is_calm and count % _NUMBERS_EVERY != 0)
                news, self._news = self._news, []
                has_slots, self._has_slots = self._has_slots, False
                self._told(self._frame(news, has_slots))
                due = max(due + _LOOK_S, time.monotonic())
                await asyncio.sleep(due - time.monotonic())
        finally:
            for task in others:
                task.cancel()

    async def _see(self, briefly: bool) -> None:
        before, self.look = self.look, await self._seen(briefly=briefly)
        if before.nodes.keys() != self.look.nodes.keys():
            self._client.meet({self.address(node) for node in self.look.nodes})
        self._hear(events(before, self.look))
        self._hear(self._figures.see(before, self.look))

    async def _seen(self, silent_s: float = _SILENT_PATIENCE_S, *, briefly: bool = False) -> Look:
        """Look at all nodes. silent_s: how long to wait for those that did not answer the last time.

        briefly: whoever answers still sees what it saw.
        """
        known = {self.address(node): _PATIENCE_S if one.answers else silent_s for node, one in self.look.nodes.items()}
        if not briefly:
            self._standings.clear()
        asked = [self._standing(*one) for one in (known or {self._entry: _PATIENCE_S}).items()]
        answers = [one for one in await asyncio.gather(*asked) if one is not None]
        moving = {slot: way for told in self._transit.values() for slot, way in told.items()}
        return look_at(self.now_s, answers, self.look, moving)

    async def _standing(self, address: Address, patience_s: float) -> tuple[View, Standing] | None:
        try:
            if address in self._standings:
                await self._wires.to(address).ask_all([("PING",)], patience_s)  # An error is an answer, too.
                return self._standings[address]
            nodes, info = await self._wires.to(address).ask_all([("CLUSTER", "NODES"), ("CLUSTER", "INFO")], patience_s)
            for reply in (nodes, info):
                if isinstance(reply, Refused):
                    raise reply
            found = with_host(parse_view(text_of(nodes)), address[0]), standing_of(fields_of(info))
            self._standings[address] = found
            return found
        except (Lost, Refused, PictureError) as error:
            self._why = str(error)
            return None

    async def _ask_numbers(self) -> None:
        await asyncio.gather(*(self._numbers(node) for node, one in self.look.nodes.items() if one.answers))

    async def _numbers(self, node: str) -> None:
        try:
            info, size = await self._wires.to(self.address(node)).ask_all([("INFO",), ("DBSIZE",)], _PATIENCE_S)
        except Lost:
            return
        if not isinstance(info, Refused):
            numbers = numbers_of(fields_of(info), size if isinstance(size, int) else 0)
            self._figures.hear(self.now_s, node, numbers, self.look.nodes[node].standing.bus_bytes)

    async def _watch_slots(self) -> None:
        """Ask what slots cost, for ever."""
        while True:
            pause_s = await self._ask_owners(self._slots, *_SLOTS_S)
            self._has_slots = True
            await asyncio.sleep(pause_s)

    async def _watch_moves(self) -> None:
        """Ask which slots move as a whole, for ever."""
        while True:
            await asyncio.sleep(await self._ask_owners(self._moves, *_MOVES_S))

    async def _ask_owners(self, ask: Callable[[str], Awaitable[bool]], shortest_s: float, longest_s: float) -> float:
        """Ask each primary, one after the other. How long to leave them alone then: the longer, the more it cost them.

        ask: tells whether there was an answer.
        """
        took_s = 0.0
        for node in list(self.look.shares):
            one = self.look.nodes.get(node)
            if one is not None and one.answers:
                began = time.monotonic()
                if await ask(node):
                    took_s = max(took_s, time.monotonic() - began)
        return min(longest_s, max(shortest_s, took_s / _WAITING_PART))

    async def _slots(self, node: str) -> bool:
        asked = ("CLUSTER", "SLOT-STATS", "SLOTSRANGE", 0, SLOT_COUNT - 1)
        try:
            reply = await self._wires.to(self.address(node)).ask([asked], 2 * _PATIENCE_S)
        except (Lost, Refused):  # Servers before Redis 8.2 and Valkey 8 do not know it.
            return False
        for slot, pairs in reply:
            facts = dict(zip(pairs[::2], pairs[1::2], strict=True))
            self._figures.hear_slot(slot, facts.get(b"key-count", 0), facts.get(b"cpu-usec"))
        return True

    async def _moves(self, node: str) -> bool:
        address = self.address(node)
        number = self._transit_question.get(address, 0)
        if number == len(TRANSIT_QUESTIONS):
            return False
        try:
            reply = await self._wires.to(address).ask([TRANSIT_QUESTIONS[number]], _PATIENCE_S)
        except Lost:
            return False
        except Refused:
            self._transit_question[address] = number + 1
            return False
        self._transit[node] = in_transit(reply)
        return True
