"""What each slot costs: CLUSTER SLOT-STATS, as Valkey counts it (`cluster_slot_stats.c`). No I/O.

Counted only with `cluster-slot-stats-enabled`: it is one of the node's meters then (`engine/measuring.py`). The number of
keys needs no counting.
"""

from __future__ import annotations

from array import array
from collections.abc import Sequence
from typing import TYPE_CHECKING

from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.engine.client import SlowPathFlags
from hashslot.node.engine.protocol import InlineRequest
from hashslot.node.engine.registry import Args, Command

if TYPE_CHECKING:
    from hashslot.node.engine.interfaces import Node

_NS_PER_USEC = 1000


def compute_request_size(args: Args) -> int:
    """How many bytes a request was."""
    if type(args) is InlineRequest:
        return sum(map(len, args)) + len(args) + 1
    size = len(b"*%d\r\n" % len(args))
    for arg in args:
        size += len(b"$%d\r\n" % len(arg)) + len(arg) + 2
    return size


class SlotStats:
    """One per node. Times are microseconds, sizes bytes, since the slot came to this node or CONFIG RESETSTAT."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.reset()
        node.config.on_change("cluster-slot-stats-enabled", self._set_enabled)
        self._set_enabled(node.config.cluster_slot_stats_enabled)

    @property
    def enabled(self) -> bool:
        """Whether requests are counted."""
        return self._node.clustered and self._node.config.cluster_slot_stats_enabled

    @property
    def counters(self) -> tuple[array[int], array[int], array[int]] | None:
        """Nanoseconds, bytes received and bytes sent by slot, for the native engine to add to. None when others measure as
        well, for whom it can not do that."""
        return (self._cpu_ns, self._bytes_in, self._bytes_out) if self._node.meters == [self] else None

    def reset(self) -> None:
        """Begin at zero. The counters take a third of a megabyte, so there are none while nothing is counted."""
        nothing = bytes(8 * SLOT_COUNT) if self.enabled else b""
        self._cpu_ns = array("Q", nothing)
        self._bytes_in = array("Q", nothing)
        self._bytes_out = array("Q", nothing)

    def record_request(self, command: Command, args: Args, slot: int, ns: int, bytes_out: int) -> None:
        """A request on this slot was served."""
        self._cpu_ns[slot] += ns
        self.add_traffic(slot, bytes_out, compute_request_size(args))

    def add_traffic(self, slot: int, bytes_out: int, bytes_in: int = 0) -> None:
        """There was traffic for this slot beside its requests and replies: to replicas, to subscribers."""
        if self.enabled:
            self._bytes_in[slot] += bytes_in
            self._bytes_out[slot] += bytes_out

    def reset_lost_slots(self, slots: int) -> None:
        """Slots whose bit is not set belong to another node now: they begin at zero when they come back."""
        if not self.enabled:
            return
        for slot in range(SLOT_COUNT):
            if self._bytes_in[slot] and not slots >> slot & 1:
                self._cpu_ns[slot] = self._bytes_in[slot] = self._bytes_out[slot] = 0

    def get_metrics(self, slots: Sequence[int]) -> dict[bytes, list[int]]:
        """All that is known of these slots: by metric, the value of each."""
        keys = self._node.databases[0].slots
        found = {b"key-count": [len(keys[slot]) for slot in slots]}
        if self.enabled:
            found[b"cpu-usec"] = [self._cpu_ns[slot] // _NS_PER_USEC for slot in slots]
            found[b"network-bytes-in"] = [self._bytes_in[slot] for slot in slots]
            found[b"network-bytes-out"] = [self._bytes_out[slot] for slot in slots]
        return found

    def _set_enabled(self, enabled: bool) -> str | None:
        if enabled and not self._cpu_ns:
            self.reset()
        meters = self._node.meters
        if self in meters:
            meters.remove(self)
        if enabled and self._node.clustered:
            meters.append(self)
        self._node.set_slow_path_flag(SlowPathFlags.MEASURED, bool(meters))
        return None
