"""A network that loses, delays, doubles and reorders, splits and heals, as its seed says. Times are simulated ms.

Connections behave as TCP's do (in order, nothing lost) unless faults are set, which break more than any real network
would: the cores must not rest on order. Across a partition nothing arrives and nobody is told.

With `tcp` set a connection keeps TCP's promises to the end: what can not pass or was lost is sent again, what was sent
before a close arrives before it, and who sends to a host that knows nothing of the connection is told. Only whole
frames that are sent over several links, or again, come twice; and connections break.
"""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from random import Random
from typing import Any

RETRANSMIT_MS = (20, 200)


@dataclass(slots=True)
class NetworkFaults:
    """Chances from 0 to 1 that a message is lost, comes twice, overtakes others; delay_ms: least and most."""

    loss: float = 0.0
    duplication: float = 0.0
    reorder: float = 0.0
    delay_ms: tuple[int, int] = (0, 3)


def random_below(random: Random, count: int) -> int:
    """`random.randrange(count)`, the same draw in a third of the time."""
    bits = count.bit_length()
    drawn = random.getrandbits(bits)
    while drawn >= count:
        drawn = random.getrandbits(bits)
    return drawn


class SimClock:
    """Things to do, in the order of their times; ties in the order of their coming."""

    def __init__(self, now_ms: int) -> None:
        self.now_ms = now_ms
        self._times: list[int] = []
        """A heap of those for which there is anything in `_due`: thousands of messages share a millisecond."""
        self._due: dict[int, deque[Callable[[], None]]] = {}

    def call_at(self, time_ms: int, action: Callable[[], None]) -> None:
        """Do something then, or now if that is over."""
        if time_ms < self.now_ms:
            time_ms = self.now_ms
        due = self._due.get(time_ms)
        if due is None:
            due = self._due[time_ms] = deque()
            heapq.heappush(self._times, time_ms)
        due.append(action)

    def call_later(self, delay_ms: int, action: Callable[[], None]) -> None:
        """Do something after a while."""
        self.call_at(self.now_ms + delay_ms, action)

    def run_until(self, time_ms: int) -> None:
        """Let time pass."""
        times = self._times
        while times and times[0] <= time_ms:
            self.now_ms = now_ms = times[0]
            due = self._due[now_ms]
            while due:
                due.popleft()()
            if self._due.get(now_ms) is due:  # Unless one of them has let time pass itself.
                heapq.heappop(times)
                del self._due[now_ms]
        self.now_ms = max(time_ms, self.now_ms)


@dataclass(slots=True, eq=False)
class ConnectionEnd:
    """One end of a connection: whose it is, and the number of the link there."""

    host: Any
    link: int
    last_arrival_ms: int = 0
    incarnation: int = 0
    open: bool = True
    in_flight: deque[tuple[int, Callable[[ConnectionEnd], None]]] | None = None
    """With `tcp`, once there was anything: what is to arrive here, and when at the earliest."""


@dataclass(slots=True, eq=False)
class SimConnection:
    """Two ends; b is the one that accepted."""

    a: ConnectionEnd
    b: ConnectionEnd
    closed: bool = False

    def other_end(self, end: ConnectionEnd) -> ConnectionEnd:
        return self.b if end is self.a else self.a


@dataclass(slots=True)
class SimNetwork:
    """Carries messages between hosts. cut: unordered pairs of host names that cannot hear each other.

    deaf: (from, to) of which nothing arrives in that direction. clogged: (from, to) -> how much later everything comes, ms.
    faultless: every message arrives once, in order, after as long as `faults` says; nobody is cut off.
    """

    clock: SimClock
    random: Random
    faults: NetworkFaults = field(default_factory=NetworkFaults)
    partitioned_pairs: set[frozenset[str]] = field(default_factory=set)
    messages_sent: int = 0
    tcp: bool = False
    faultless: bool = False
    one_way_blocks: set[tuple[str, str]] = field(default_factory=set)
    extra_delay_ms: dict[tuple[str, str], int] = field(default_factory=dict)
    busy_until_ms: dict[str, int] = field(default_factory=dict)
    """Hosts that wait for their disks -> until when nothing that they send leaves."""

    def partition(self, *groups: Iterable[str]) -> None:
        """Cut every pair of hosts that are in different groups."""
        sides = [list(group) for group in groups]
        for index, side in enumerate(sides):
            for other in sides[index + 1 :]:
                self.partitioned_pairs.update(frozenset((one, another)) for one in side for another in other)

    def heal(self) -> None:
        """Everyone hears everyone, and nothing is lost any longer."""
        self.partitioned_pairs.clear()
        self.one_way_blocks.clear()
        self.extra_delay_ms.clear()
        self.faults = NetworkFaults()

    def can_reach(self, one: str, other: str) -> bool:
        """Whether messages pass from the one host to the other now."""
        if not self.partitioned_pairs and not self.one_way_blocks:
            return True
        return one == other or (
            frozenset((one, other)) not in self.partitioned_pairs and (one, other) not in self.one_way_blocks
        )

    def can_connect(self, one: str, other: str) -> bool:
        """Whether messages pass both ways."""
        return self.can_reach(one, other) and self.can_reach(other, one)

    def draw_delay_ms(self) -> int:
        """How long the next message takes."""
        least_ms, most_ms = self.faults.delay_ms
        return least_ms + random_below(self.random, most_ms + 1 - least_ms)

    def draw_retransmit_delay_ms(self, patience_ms: int) -> int:
        """With `tcp`, how much later something comes because packets were lost: each time after twice the patience."""
        if not self.faults.loss:
            return 0
        waited_ms = 0
        while self.tcp and self.random.random() < self.faults.loss:
            waited_ms, patience_ms = waited_ms + patience_ms, 2 * patience_ms
        return waited_ms

    def transmit(
        self,
        connection: SimConnection,
        source: ConnectionEnd,
        deliver: Callable[[ConnectionEnd], None],
        *,
        may_repeat: bool = False,
    ) -> None:
        """Bring a message from one end of a connection to the other, or not. may_repeat: with `tcp`, it may come twice."""
        if self.faultless:
            target = connection.other_end(source)
            least_ms, most_ms = self.faults.delay_ms
            arrival_ms = self.clock.now_ms + least_ms + int(self.random.random() * (most_ms + 1 - least_ms))
            target.last_arrival_ms = arrival_ms = max(arrival_ms, target.last_arrival_ms)
            self.clock.call_at(arrival_ms, lambda: None if connection.closed else deliver(target))
            return
        if self.tcp:
            repeats = may_repeat and self.random.random() < self.faults.duplication
            self.transmit_reliably(connection, source, deliver)
            if repeats:
                self.transmit_reliably(connection, source, deliver)
            return
        faults, target = self.faults, connection.other_end(source)
        if connection.closed or not self.can_reach(source.host.name, target.host.name):
            return
        for _ in range(2 if self.random.random() < faults.duplication else 1):
            if self.random.random() < faults.loss:
                continue
            arrival_ms = self.clock.now_ms + self.draw_delay_ms()
            if self.random.random() >= faults.reorder:
                arrival_ms = max(arrival_ms, target.last_arrival_ms)
                target.last_arrival_ms = arrival_ms
            self.messages_sent += 1
            self.clock.call_at(arrival_ms, lambda: None if connection.closed else deliver(target))

    def transmit_reliably(
        self, connection: SimConnection, source: ConnectionEnd, deliver: Callable[[ConnectionEnd], None]
    ) -> None:
        """Send something over a connection that keeps its order and loses nothing."""
        target, now_ms = connection.other_end(source), self.clock.now_ms
        self.messages_sent += 1
        if target.in_flight is None:
            target.in_flight = deque()
        slower_ms = self.draw_retransmit_delay_ms(RETRANSMIT_MS[1])
        if self.extra_delay_ms:
            slower_ms += self.extra_delay_ms.get((source.host.name, target.host.name), 0)
        if self.busy_until_ms:
            slower_ms += max(0, self.busy_until_ms.get(source.host.name, 0) - now_ms)
        ready_ms = now_ms + self.draw_delay_ms() + slower_ms
        target.in_flight.append((ready_ms, deliver))
        if len(target.in_flight) > 1:
            return
        if ready_ms > now_ms:
            self.clock.call_at(ready_ms, lambda: self._deliver_due(source, target))
        else:
            self._deliver_due(source, target)

    def _deliver_due(self, source: ConnectionEnd, target: ConnectionEnd) -> None:
        """Deliver what is due, one after the other; what can not pass is tried again."""
        arriving, now_ms = target.in_flight, self.clock.now_ms
        assert arriving is not None
        while arriving:
            ready_ms, deliver = arriving[0]
            if ready_ms > now_ms:
                self.clock.call_at(ready_ms, lambda: self._deliver_due(source, target))
                return
            if not self.can_reach(source.host.name, target.host.name):
                self.clock.call_later(self.random.randint(*RETRANSMIT_MS), lambda: self._deliver_due(source, target))
                return
            if target.open and target.incarnation == target.host.incarnation:
                deliver(target)
            elif target.host.running and source.open:
                self._reset_connection(source)
            arriving.popleft()

    def _reset_connection(self, end: ConnectionEnd) -> None:
        """The other side knows nothing of this connection: so is its sender told."""
        end.open = False
        self.clock.call_later(self.draw_delay_ms(), lambda: end.host.on_disconnected(end))
