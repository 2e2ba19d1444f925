"""HOTKEYS: find the keys that use the most CPU time and network traffic. Performs I/O: reads the process's CPU time.

While it is active, it is one of the node's meters (`node/engine/metering.py`), and costs each request as much as
CLUSTER SLOT-STATS.
"""

import os
from collections.abc import Collection

from msgspec import Struct, field

from hashslot.cluster.slots import slots_to_ranges
from hashslot.gossip.ids import RandomSource
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.protocol.registry import Args, Command
from hashslot.node.state.context import Context
from hashslot.node.stats.meters import RequestMeters
from hashslot.node.stats.slot_stats import compute_request_size

_NS_PER_USEC = 1000
_KEYS_MAX = 4096
"""Above this many keys, the half with the smallest totals is dropped. A hot key has a far larger total by then."""


class _KeyTotals:
    """A bounded table of running totals by key."""

    def __init__(self) -> None:
        """Create an empty table that sums an amount, such as CPU time, per key, and keeps only the largest few thousand."""
        self._by_key: dict[bytes, int] = {}

    def add(self, key: bytes, amount: int) -> None:
        """Add `amount` to the total of `key`. Above 4096 keys, drop all but the 2048 with the largest totals."""
        sums = self._by_key
        sums[key] = sums.get(key, 0) + amount
        if len(sums) > _KEYS_MAX:
            self._by_key = dict(self.get_top(_KEYS_MAX // 2))

    def get_top(self, count: int) -> list[tuple[bytes, int]]:
        """Return the `count` largest (key, total) pairs, in descending order."""
        return sorted(self._by_key.items(), key=lambda item: -item[1])[:count]


class HotKeysOptions(Struct, frozen=True):
    """The options of HOTKEYS START.

    Attributes:
        metrics: "cpu", "net" or both.
        duration_ms: 0 collects until HOTKEYS STOP.
        sample: One in this many requests is attributed to its keys.
        slots: Empty for all slots.
    """

    metrics: Collection[str]
    count: int = 10
    duration_ms: int = 0
    sample: int = 1
    slots: frozenset[int] = frozenset()


class _Cost(Struct):
    """A running total of CPU time and network bytes."""

    ns: int = 0
    size: int = 0

    def add(self, ns: int, size: int) -> None:
        """Add `ns` nanoseconds of CPU time and `size` bytes of network traffic to the running totals."""
        self.ns += ns
        self.size += size


class _HotKeysSession(Struct):
    """One collection, from HOTKEYS START to RESET. `ended_ms` is 0 while it is running."""

    options: HotKeysOptions
    began_ms: int
    began_times: tuple[float, float]
    ended_ms: int = 0
    ended_times: tuple[float, float] = (0.0, 0.0)
    all_slots: _Cost = field(default_factory=_Cost)
    selected_slots: _Cost = field(default_factory=_Cost)
    sampled: _Cost = field(default_factory=_Cost)
    ns: _KeyTotals = field(default_factory=_KeyTotals)
    sizes: _KeyTotals = field(default_factory=_KeyTotals)


def _read_cpu_times() -> tuple[float, float]:
    """Return the user and system CPU time of this process, in seconds."""
    times = os.times()
    return times.user, times.system


def _list_reported_costs(session: _HotKeysSession) -> list[tuple[bytes, _Cost]]:
    """Return the costs that HOTKEYS GET shows, with their names. Those of the selected slots need a slot filter."""
    costs = []
    if session.options.slots:
        if session.options.sample > 1:
            costs.append((b"sampled-commands-selected-slots", session.sampled))
        costs.append((b"all-commands-selected-slots", session.selected_slots))
    costs.append((b"all-commands-all-slots", session.all_slots))
    return costs


def _build_totals(session: _HotKeysSession) -> dict[bytes, object]:
    """Return the fields of HOTKEYS GET with the total of each tracked metric."""
    totals: dict[bytes, object] = {}
    if "cpu" in session.options.metrics:
        ended = session.ended_times if session.ended_ms else _read_cpu_times()
        user_ms, system_ms = (int((end - begin) * 1000) for begin, end in zip(session.began_times, ended, strict=True))
        totals[b"total-cpu-time-user-ms"] = user_ms
        totals[b"total-cpu-time-sys-ms"] = system_ms
    if "net" in session.options.metrics:
        totals[b"total-net-bytes"] = session.sampled.size
    return totals


def _build_rankings(session: _HotKeysSession) -> dict[bytes, object]:
    """Return the fields of HOTKEYS GET with the top keys by each tracked metric."""
    count = session.options.count
    rankings: dict[bytes, object] = {}
    if "cpu" in session.options.metrics:
        rankings[b"by-cpu-time-us"] = [part for key, ns in session.ns.get_top(count) for part in (key, ns // _NS_PER_USEC)]
    if "net" in session.options.metrics:
        rankings[b"by-net-bytes"] = [part for pair in session.sizes.get_top(count) for part in pair]
    return rankings


class HotKeys:
    """Collects and reports a node's HOTKEYS statistics."""

    def __init__(self, context: Context, meters: RequestMeters, random: RandomSource) -> None:
        """Create the HOTKEYS tracker. It measures nothing until `start` is called."""
        self._context = context
        self._meters = meters
        self._random = random
        self._session: _HotKeysSession | None = None

    @property
    def is_active(self) -> bool:
        """Whether requests are being measured: HOTKEYS START was called, and tracking has not stopped since."""
        return self in self._meters

    def start(self, options: HotKeysOptions) -> None:
        """Start measuring the CPU time and network traffic per key (HOTKEYS START), discarding the previous results."""
        self._session = _HotKeysSession(options, self._context.now_ms, _read_cpu_times())
        self._meters.set_metering(self, True)

    def stop(self) -> bool:
        """Stop measuring requests and keep the results (HOTKEYS STOP). Return False if tracking was not active."""
        session = self._session
        if session is None or not self.is_active:
            return False
        session.ended_ms = self._context.now_ms
        session.ended_times = _read_cpu_times()
        self._meters.set_metering(self, False)
        return True

    def reset(self) -> None:
        """Discard the collected results."""
        self._session = None

    def tick(self) -> None:
        """Stop tracking once the DURATION given to HOTKEYS START has elapsed. Called periodically."""
        session = self._session
        if session is None or not session.options.duration_ms or not self.is_active:
            return
        if self._context.now_ms - session.began_ms >= session.options.duration_ms:
            self.stop()

    def record_request(self, command: Command, args: Args, slot: int, ns: int, bytes_out: int) -> None:
        """Add a request's CPU time (`ns`) and traffic (its own size plus `bytes_out`) to the HOTKEYS totals.

        If `slot` passes the SLOTS filter and the SAMPLE ratio picks the request, the time and traffic are also credited
        to the request's keys, in equal shares.
        """
        session = self._session
        assert session is not None
        options = session.options
        size = compute_request_size(args) + bytes_out
        session.all_slots.add(ns, size)
        if options.slots and slot not in options.slots:
            return
        session.selected_slots.add(ns, size)
        if options.sample > 1 and self._random.randrange(options.sample):
            return
        session.sampled.add(ns, size)
        keys = command.get_keys(args)
        for key in keys:
            session.ns.add(key, ns // len(keys))
            session.sizes.add(key, size // len(keys))

    def build_reply(self) -> dict[bytes, object] | None:
        """Return the reply to HOTKEYS GET, or None if there are no results."""
        session = self._session
        if session is None:
            return None
        options = session.options
        ranges = slots_to_ranges(options.slots) if options.slots else [(0, SLOT_COUNT - 1)]
        costs = _list_reported_costs(session)
        ended_ms = session.ended_ms or self._context.now_ms
        return {
            b"tracking-active": int(self.is_active),
            b"sample-ratio": options.sample,
            b"selected-slots": [[first] if first == last else [first, last] for first, last in ranges],
            **{name + b"-us": cost.ns // _NS_PER_USEC for name, cost in costs},
            **{b"net-bytes-" + name: cost.size for name, cost in costs},
            b"collection-start-time-unix-ms": session.began_ms,
            b"collection-duration-ms": ended_ms - session.began_ms,
            **_build_totals(session),
            **_build_rankings(session),
        }

    def build_info_fields(self) -> dict[str, object]:
        """Return the fields of INFO hotkeys; empty if there are no results."""
        session = self._session
        if session is None:
            return {}
        return {
            "hotkeys-tracking-active": int(self.is_active),
            "hotkeys-cmd-cpu-time": session.all_slots.ns // 1_000_000,
        }
