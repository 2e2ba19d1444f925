"""HOTKEYS: which keys take most of the processor's time and of the traffic. Asks the system for this process's time: I/O.

While it counts it is one of the node's meters (`engine/measuring.py`), and costs each request what CLUSTER SLOT-STATS does.
"""

from __future__ import annotations

import os
from collections.abc import Collection
from typing import TYPE_CHECKING

from msgspec import Struct, field

from hashslot.cluster.slots import slots_to_ranges
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.engine.client import SlowPathFlags
from hashslot.node.engine.registry import Args, Command
from hashslot.node.stats.slot_stats import compute_request_size

if TYPE_CHECKING:
    from hashslot.node.stats.interfaces import Node

_NS_PER_USEC = 1000
_KEYS_MAX = 4096
"""Of so many keys the smaller half is forgotten: one of those that matter has much more by then."""


class _KeyTotals:
    """An amount by key."""

    def __init__(self) -> None:
        self._by_key: dict[bytes, int] = {}

    def add(self, key: bytes, amount: int) -> None:
        """This key has taken so much more."""
        sums = self._by_key
        sums[key] = sums.get(key, 0) + amount
        if len(sums) > _KEYS_MAX:
            self._by_key = dict(self.get_top(_KEYS_MAX // 2))

    def get_top(self, count: int) -> list[tuple[bytes, int]]:
        """Those with most, from the top."""
        return sorted(self._by_key.items(), key=lambda item: -item[1])[:count]


class HotKeysOptions(Struct, frozen=True):
    """What HOTKEYS START asks for. metrics: of "cpu", "net". duration_ms: 0 until STOP. sample: one request in so many
    counts. slots: empty for all."""

    metrics: Collection[str]
    count: int = 10
    duration_ms: int = 0
    sample: int = 1
    slots: frozenset[int] = frozenset()


class _Cost(Struct):
    ns: int = 0
    size: int = 0

    def add(self, ns: int, size: int) -> None:
        self.ns += ns
        self.size += size


class _HotKeysSession(Struct):
    """One count, from START to RESET. ended_ms: 0 while it goes on."""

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
    """Seconds of processor time that this process has taken, for itself and in the system."""
    times = os.times()
    return times.user, times.system


class HotKeys:
    """One per node."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._session: _HotKeysSession | None = None

    @property
    def is_active(self) -> bool:
        """Whether requests are counted now."""
        return self in self._node.meters

    def start(self, wish: HotKeysOptions) -> None:
        """Begin to count; what was counted before is forgotten."""
        self._session = _HotKeysSession(wish, self._node.now_ms, _read_cpu_times())
        self._set_active(True)

    def stop(self) -> bool:
        """Count no more. False when nothing was counted."""
        session = self._session
        if session is None or not self.is_active:
            return False
        session.ended_ms, session.ended_times = self._node.now_ms, _read_cpu_times()
        self._set_active(False)
        return True

    def reset(self) -> None:
        """Drop what was counted."""
        self._session = None

    def _set_active(self, on: bool) -> None:
        meters = self._node.meters
        if on != self.is_active:
            (meters.append if on else meters.remove)(self)
        self._node.set_slow_path_flag(SlowPathFlags.MEASURED, bool(meters))

    def tick(self) -> None:
        """Ten times a second: the time may be over."""
        session = self._session
        if session is None or not session.options.duration_ms or not self.is_active:
            return
        if self._node.now_ms - session.began_ms >= session.options.duration_ms:
            self.stop()

    def record_request(self, command: Command, args: Args, slot: int, ns: int, bytes_out: int) -> None:
        """A request on keys was served."""
        session = self._session
        assert session is not None
        wish, size = session.options, compute_request_size(args) + bytes_out
        session.all_slots.add(ns, size)
        if wish.slots and slot not in wish.slots:
            return
        session.selected_slots.add(ns, size)
        if wish.sample > 1 and self._node.random.randrange(wish.sample):
            return
        session.sampled.add(ns, size)
        keys = command.get_keys(args)
        for key in keys:
            session.ns.add(key, ns // len(keys))
            session.sizes.add(key, size // len(keys))

    def build_reply(self) -> dict[bytes, object] | None:
        """The reply to HOTKEYS GET; None when nothing was counted."""
        session = self._session
        if session is None:
            return None
        wish, picks = session.options, bool(session.options.slots)
        ranges = slots_to_ranges(wish.slots) if picks else [(0, SLOT_COUNT - 1)]
        costs = (
            (b"sampled-commands-selected-slots", session.sampled, picks and wish.sample > 1),
            (b"all-commands-selected-slots", session.selected_slots, picks),
            (b"all-commands-all-slots", session.all_slots, True),
        )
        shown = [(name, cost) for name, cost, holds in costs if holds]
        ended_ms, ended = (
            session.ended_ms or self._node.now_ms,
            session.ended_times if session.ended_ms else _read_cpu_times(),
        )
        user_ms, system_ms = (int((end - begin) * 1000) for begin, end in zip(session.began_times, ended, strict=True))
        found: dict[bytes, object] = {
            b"tracking-active": int(self.is_active),
            b"sample-ratio": wish.sample,
            b"selected-slots": [[first] if first == last else [first, last] for first, last in ranges],
            **{name + b"-us": cost.ns // _NS_PER_USEC for name, cost in shown},
            **{b"net-bytes-" + name: cost.size for name, cost in shown},
            b"collection-start-time-unix-ms": session.began_ms,
            b"collection-duration-ms": ended_ms - session.began_ms,
        }
        by_time = [part for key, ns in session.ns.get_top(wish.count) for part in (key, ns // _NS_PER_USEC)]
        by_size = [part for pair in session.sizes.get_top(wish.count) for part in pair]
        if "cpu" in wish.metrics:
            found |= {b"total-cpu-time-user-ms": user_ms, b"total-cpu-time-sys-ms": system_ms}
        if "net" in wish.metrics:
            found[b"total-net-bytes"] = session.sampled.size
        if "cpu" in wish.metrics:
            found[b"by-cpu-time-us"] = by_time
        if "net" in wish.metrics:
            found[b"by-net-bytes"] = by_size
        return found

    def build_info_fields(self) -> dict[str, object]:
        """The fields of INFO hotkeys."""
        session = self._session
        if session is None:
            return {}
        return {
            "hotkeys-tracking-active": int(self.is_active),
            "hotkeys-cmd-cpu-time": session.all_slots.ns // 1_000_000,
        }
