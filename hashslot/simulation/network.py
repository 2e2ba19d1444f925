"""A simulated clock, and a seeded network that loses, delays, duplicates and reorders messages and can be partitioned.

Times are simulated milliseconds. Without faults, connections are ordered and lossless. By default, faults apply to
single messages, which is harsher than any real network and checks that the state machines do not depend on ordering. A
partition drops messages silently.

With `tcp` set, connections keep TCP's guarantees under faults: lost or blocked messages are retransmitted, data sent
before a close arrives before it, and sending to a host that does not know the connection resets it. Duplicates then
occur only for whole frames that a node may send again or over several links.
"""

import heapq
from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from random import Random
from typing import Any

RETRANSMIT_MS = (20, 200)


@dataclass(slots=True)
class NetworkFaults:
    """The probabilities (0 to 1) that a message is lost, duplicated or reordered, and its minimum and maximum delay."""

    loss: float = 0.0
    duplication: float = 0.0
    reorder: float = 0.0
    delay_ms: tuple[int, int] = (0, 3)
    delay_fraction_ms: float = 0.0
    """A further mean delay below 1 ms."""


def random_below(random: Random, count: int) -> int:
    """Return the same value as `random.randrange(count)`, in about a third of the time."""
    bits = count.bit_length()
    drawn = random.getrandbits(bits)
    while drawn >= count:
        drawn = random.getrandbits(bits)
    return drawn


def round_randomly(random: Random, duration_ms: float) -> int:
    """Round `duration_ms` to the clock's whole milliseconds, up or down at random so that the mean is exact."""
    whole = int(duration_ms)
    return whole + 1 if duration_ms > whole and random.random() < duration_ms - whole else whole


class SimClock:
    """A simulated clock that runs scheduled actions in time order, and simultaneous ones in the order of scheduling."""

    def __init__(self, now_ms: int) -> None:
        """Create a simulated clock that reads `now_ms` and has nothing scheduled. Only `run_until` advances it."""
        self.now_ms = now_ms
        self._times: list[int] = []
        """A heap of the distinct times in `_due`. Grouping by time is faster, as thousands of messages
        share a millisecond.
        """
        self._due: dict[int, deque[Callable[[], None]]] = {}

    def call_at(self, time_ms: int, action: Callable[[], None]) -> None:
        """Schedule `action` for `time_ms`, or for the current time if that has passed."""
        if time_ms < self.now_ms:
            time_ms = self.now_ms
        due = self._due.get(time_ms)
        if due is None:
            due = self._due[time_ms] = deque()
            heapq.heappush(self._times, time_ms)
        due.append(action)

    def call_later(self, delay_ms: int, action: Callable[[], None]) -> None:
        """Schedule `action` to run after `delay_ms`."""
        self.call_at(self.now_ms + delay_ms, action)

    def run_until(self, time_ms: int) -> None:
        """Advance the clock to `time_ms`, running all actions that are due by then."""
        times = self._times
        while times and times[0] <= time_ms:
            self.now_ms = now_ms = times[0]
            due = self._due[now_ms]
            while due:
                due.popleft()()
            if self._due.get(now_ms) is due:  # Unless one of the actions advanced the clock itself.
                heapq.heappop(times)
                del self._due[now_ms]
        self.now_ms = max(time_ms, self.now_ms)


@dataclass(slots=True, eq=False)
class ConnectionEnd:
    """One end of a connection: its host, and the ID of the bus link on that host."""

    host: Any
    link: int
    last_arrival_ms: int = 0
    incarnation: int = 0
    open: bool = True
    in_flight: deque[tuple[int, Callable[[ConnectionEnd], None]]] | None = None
    """With `tcp`, the messages on their way to this end, each with its earliest arrival time. None until the first one."""


@dataclass(slots=True, eq=False)
class SimConnection:
    """A connection between two hosts. `a` is the end that connected and `b` the end that accepted."""

    a: ConnectionEnd
    b: ConnectionEnd
    closed: bool = False

    def other_end(self, end: ConnectionEnd) -> ConnectionEnd:
        """Return the end of this connection that is opposite to `end`."""
        return self.b if end is self.a else self.a


@dataclass(slots=True)
class SimNetwork:
    """Delivers messages between hosts, subject to faults and partitions.

    Attributes:
        partitioned_pairs: Unordered pairs of host names that cannot reach each other.
        one_way_blocks: (sender, receiver) pairs for which nothing arrives in that direction.
        extra_delay_ms: The additional delay for each (sender, receiver) pair.
        zones: The availability zone of each host, or nothing if there is only one zone.
        zone_delay_ms: The additional delay of a message between two zones.
        faultless: A fast mode that applies only the delay in `faults`, and ignores other faults and partitions.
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
    """For each host that is blocked on its disk, the time before which its messages do not leave."""
    zones: dict[str, str] = field(default_factory=dict)
    zone_delay_ms: float = 0.0

    def partition(self, *groups: Iterable[str]) -> None:
        """Partition the network so that hosts in different `groups` cannot reach each other."""
        sides = [list(group) for group in groups]
        for index, side in enumerate(sides):
            for other in sides[index + 1 :]:
                self.partitioned_pairs.update(frozenset((host, other_host)) for host in side for other_host in other)

    def heal(self) -> None:
        """Remove all partitions, extra delays and message faults."""
        self.partitioned_pairs.clear()
        self.one_way_blocks.clear()
        self.extra_delay_ms.clear()
        self.faults = NetworkFaults()

    def can_reach(self, sender: str, receiver: str) -> bool:
        """Return whether messages from the host `sender` currently reach the host `receiver`."""
        if not self.partitioned_pairs and not self.one_way_blocks:
            return True
        return sender == receiver or (
            frozenset((sender, receiver)) not in self.partitioned_pairs and (sender, receiver) not in self.one_way_blocks
        )

    def can_connect(self, first: str, second: str) -> bool:
        """Return whether messages pass in both directions between the two hosts."""
        return self.can_reach(first, second) and self.can_reach(second, first)

    def draw_delay_ms(self) -> int:
        """Return a random delay for the next message."""
        min_ms, max_ms = self.faults.delay_ms
        delay_ms = min_ms + random_below(self.random, max_ms + 1 - min_ms)
        fraction_ms = self.faults.delay_fraction_ms
        return delay_ms + round_randomly(self.random, fraction_ms) if fraction_ms else delay_ms

    def draw_extra_delay_ms(self, sender: str, receiver: str) -> int:
        """Return the additional delay of a message from the host `sender` to `receiver`, from slow hosts and from zones."""
        extra_ms = self.extra_delay_ms.get((sender, receiver), 0)
        if self.zones and self.zones[sender] != self.zones[receiver]:
            extra_ms += round_randomly(self.random, self.zone_delay_ms)
        return extra_ms

    def draw_retransmit_delay_ms(self, timeout_ms: int) -> int:
        """Return a random extra delay for a message that TCP has to retransmit, drawn from the simulated loss rate.

        The retransmission timeout starts at `timeout_ms` and doubles with each loss. Returns 0 if the network does not
        simulate TCP (`self.tcp`).
        """
        if not self.faults.loss:
            return 0
        waited_ms = 0
        while self.tcp and self.random.random() < self.faults.loss:
            waited_ms, timeout_ms = waited_ms + timeout_ms, 2 * timeout_ms
        return waited_ms

    def transmit(
        self,
        connection: SimConnection,
        source: ConnectionEnd,
        deliver: Callable[[ConnectionEnd], None],
        *,
        may_repeat: bool = False,
    ) -> None:
        """Send a message from the `source` end of `connection`, subject to the simulated delays, losses and partitions.

        When the message arrives, `deliver` is called with the receiving end. If the network simulates TCP (`self.tcp`),
        lost messages are retransmitted, and a message can arrive twice only if `may_repeat` is true.
        """
        if self.faultless:
            target = connection.other_end(source)
            min_ms, max_ms = self.faults.delay_ms
            arrival_ms = self.clock.now_ms + min_ms + int(self.random.random() * (max_ms + 1 - min_ms))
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
        """Send a message from the `source` end in order and without loss, as TCP does.

        `deliver` is called with the receiving end.
        """
        target, now_ms = connection.other_end(source), self.clock.now_ms
        self.messages_sent += 1
        if target.in_flight is None:
            target.in_flight = deque()
        extra_ms = self.draw_retransmit_delay_ms(RETRANSMIT_MS[1])
        if self.extra_delay_ms or self.zones:
            extra_ms += self.draw_extra_delay_ms(source.host.name, target.host.name)
        if self.busy_until_ms:
            extra_ms += max(0, self.busy_until_ms.get(source.host.name, 0) - now_ms)
        ready_ms = now_ms + self.draw_delay_ms() + extra_ms
        target.in_flight.append((ready_ms, deliver))
        if len(target.in_flight) > 1:
            return
        if ready_ms > now_ms:
            self.clock.call_at(ready_ms, lambda: self._deliver_due(source, target))
        else:
            self._deliver_due(source, target)

    def _deliver_due(self, source: ConnectionEnd, target: ConnectionEnd) -> None:
        """Deliver, in order, the messages from `source` to `target` whose simulated arrival time has come.

        Runs again later if more are in flight or a partition blocks them. If `target` is closed, they are dropped, and
        a running host answers with a connection reset.
        """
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
        """Close the sending `end` and notify its host, like a TCP RST from a peer that does not know the connection."""
        end.open = False
        self.clock.call_later(self.draw_delay_ms(), lambda: end.host.on_disconnected(end))
