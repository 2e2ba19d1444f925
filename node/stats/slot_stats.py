"""Per-slot CPU and network statistics (CLUSTER SLOT-STATS), counted as in Valkey's `cluster_slot_stats.c`. No I/O.

They are collected only with `cluster-slot-stats-enabled`, as one of the node's meters (`node/engine/metering.py`). Key
counts are always available.
"""

from array import array
from collections.abc import Sequence

from hashslot.cluster.slotmap import ALL_SLOTS
from hashslot.cluster.slots import bits_to_ranges
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.keyspace.database import Database
from hashslot.node.protocol.parser import InlineRequest
from hashslot.node.protocol.registry import Args, Command
from hashslot.node.settings.config import Config
from hashslot.node.stats.meters import RequestMeters

_NS_PER_USEC = 1000


def compute_request_size(args: Args) -> int:
    """Return the size of the request `args` on the wire, in bytes."""
    if type(args) is InlineRequest:
        return sum(map(len, args)) + len(args) + 1
    size = len(b"*%d\r\n" % len(args))
    for arg in args:
        size += len(b"$%d\r\n" % len(arg)) + len(arg) + 2
    return size


class SlotStats:
    """A node's per-slot counters, since it acquired the slot or since CONFIG RESETSTAT."""

    def __init__(self, config: Config, database: Database, meters: RequestMeters) -> None:
        """Create the CLUSTER SLOT-STATS counters, which count while `cluster-slot-stats-enabled` is on."""
        self._config, self._database, self._meters = config, database, meters
        self.reset()
        self._config.on_change("cluster-slot-stats-enabled", self._set_enabled)
        self._set_enabled(self._config.cluster_slot_stats_enabled)

    @property
    def enabled(self) -> bool:
        """Whether per-slot CPU time and traffic are counted, which requires cluster mode and
        `cluster-slot-stats-enabled`.
        """
        return self._database.clustered and self._config.cluster_slot_stats_enabled

    @property
    def counters(self) -> tuple[array[int], array[int], array[int]] | None:
        """The arrays of CPU ns, bytes in and bytes out per slot, for the native engine to update directly.

        None if slot statistics are off, or while HOTKEYS is tracking, because requests must then be measured in Python.
        """
        return self._counters if self._meters == [self] else None

    def reset(self) -> None:
        """Set every slot's CPU time and traffic counters to zero, or free them if slot statistics are disabled.

        They take a third of a megabyte.
        """
        zeros = bytes(8 * SLOT_COUNT) if self.enabled else b""
        self._cpu_ns = array("Q", zeros)
        self._bytes_in = array("Q", zeros)
        self._bytes_out = array("Q", zeros)
        self._counters = self._cpu_ns, self._bytes_in, self._bytes_out

    def record_request(self, command: Command, args: Args, slot: int, ns: int, bytes_out: int) -> None:
        """Add one request's CPU time and traffic to the counters of `slot`, unless that is -1."""
        if slot >= 0:
            self._cpu_ns[slot] += ns
            self.add_traffic(slot, bytes_out, compute_request_size(args))

    def add_traffic(self, slot: int, bytes_out: int, bytes_in: int = 0) -> None:
        """Add network traffic to the counters of `slot`, including traffic to replicas and subscribers."""
        if self.enabled and slot >= 0:
            self._bytes_in[slot] += bytes_in
            self._bytes_out[slot] += bytes_out

    def reset_lost_slots(self, slots: int) -> None:
        """Zero the counters of every slot that is not in `slots`, the bitmap of the slots that this node owns.

        A slot that the node regains then starts from zero.
        """
        if not self.enabled:
            return
        for first, last in bits_to_ranges(ALL_SLOTS & ~slots):
            zeros = array(self._cpu_ns.typecode, [0]) * (last + 1 - first)
            for counters in (self._cpu_ns, self._bytes_in, self._bytes_out):
                counters[first : last + 1] = zeros

    def get_metrics(self, slots: Sequence[int]) -> dict[bytes, list[int]]:
        """Return a mapping from each CLUSTER SLOT-STATS metric name to its values, in the order of `slots`.

        It has only `key-count` while slot statistics are disabled.
        """
        keys = self._database.slots
        metrics = {b"key-count": [len(keys[slot]) for slot in slots]}
        if self.enabled:
            metrics[b"cpu-usec"] = [self._cpu_ns[slot] // _NS_PER_USEC for slot in slots]
            metrics[b"network-bytes-in"] = [self._bytes_in[slot] for slot in slots]
            metrics[b"network-bytes-out"] = [self._bytes_out[slot] for slot in slots]
        return metrics

    def _set_enabled(self, enabled: bool) -> str | None:
        """Start or stop counting per-slot CPU time and traffic when `cluster-slot-stats-enabled` changes to `enabled`.

        Always returns None, which tells CONFIG SET that the change is accepted.
        """
        if enabled and not self._cpu_ns:
            self.reset()
        self._meters.set_metering(self, enabled and self._database.clustered)
        return None
