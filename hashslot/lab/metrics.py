"""Turns cluster samples into frames: the dicts that the lab displays and records as lines of JSON. No I/O.

Frame keys are part of the recording format and must not change.
"""

import base64
import math
from collections import Counter
from collections.abc import Hashable, Iterable, Sequence
from typing import Any

from msgspec import Struct

from hashslot.cluster.slots import slots_to_ranges
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.health.observed import ObservedNode
from hashslot.lab.cache_stats import CacheTracker
from hashslot.lab.samples import ClusterSample
from hashslot.lab.shards import ShardTracker
from hashslot.lab.timeline import LabEvent, OutageTracker, find_owner_changes, group_by_route

Frame = dict[str, Any]

_MOVE_GAP_S = 10.0
"""Slot moves separated by a longer gap count as separate changes in the "keys moved" metric."""
_MAX_HEAT_AGE_S = 75.0
"""A slot's rate is not shown once its period began this long ago. That allows for two of the longest polling intervals."""


def find_common_host_prefix(frame: Frame) -> str:
    """Return the "host:" prefix shared by all node names in the cluster snapshot `frame`, or "" if the hosts differ.

    Displays strip this prefix, such as "127.0.0.1:", and show only the ports.
    """
    hosts = {node["name"].rpartition(":")[0] for node in frame["nodes"]}
    return f"{hosts.pop()}:" if len(hosts) == 1 else ""


class NodeRates(Struct, frozen=True):
    """One node's CPU use in percent of one core, and its requests, bus bytes sent and evictions per second."""

    requests: float = 0.0
    cpu: float = 0.0
    bus_bytes: float = 0.0
    evictions: float = 0.0


class LabMetrics:
    """Accumulates metrics across samples and builds frames from them."""

    def __init__(self) -> None:
        """Start the lab's metrics (request rates, slot activity, outages and keys moved) with nothing recorded."""
        self._outages = OutageTracker()
        self._heat = SlotHeatMap()
        self._shards = ShardTracker()
        self.cache = CacheTracker()
        self._node_stats: dict[str, tuple[float, ObservedNode]] = {}
        """The latest state of each node whose counters were recorded, also if it is silent now, with the time."""
        self.ineligible: set[str] = set()
        """The replicas of synchronous primaries that have `sync-eligible no`."""
        self._rates: dict[str, NodeRates] = {}
        """The rates of the nodes that have been polled twice since their counters started again."""
        self._period_counts = Counter[str]()
        """How often the counters of each node have started again."""
        self._changed_s = 0.0
        self._keys_moved = 0

    def on_sample(self, before: ClusterSample, after: ClusterSample) -> list[LabEvent]:
        """Update the count of moved keys and the slot outages from two consecutive polls of the cluster.

        Returns a timeline event for each outage that ended between `before` and `after`.
        """
        if moved := find_owner_changes(before, after):
            if after.at_s - self._changed_s > _MOVE_GAP_S:
                self._keys_moved = 0
            self._changed_s = after.at_s
            self._keys_moved += sum(self._heat.keys[slot] for slots in moved.values() for slot in slots)
        return self._outages.on_sample(after)

    def on_node_stats(self, at_s: float, node: str, stats: ObservedNode) -> None:
        """Record the counters in `stats` of the node with ID `node` at time `at_s`, and update its per-second rates."""
        previous_s, previous = self._node_stats.get(node, (at_s, stats))
        elapsed_s = at_s - previous_s
        if _get_period(stats) != _get_period(previous) or stats.requests < previous.requests:
            self._rates.pop(node, None)
            self._period_counts[node] += 1
        elif elapsed_s > 0:
            self._rates[node] = NodeRates(
                (stats.requests - previous.requests) / elapsed_s,
                (stats.cpu_s - previous.cpu_s) / elapsed_s * 100,
                ((stats.bus_bytes or 0) - (previous.bus_bytes or 0)) / elapsed_s,
                max(0, stats.evictions - previous.evictions) / elapsed_s,
            )
        self.cache.on_node_stats(at_s, node, previous, stats)
        self._node_stats[node] = at_s, stats

    def on_slot_stats(self, at_s: float, slot: int, keys: int, request_bytes: int | None, owner: str = "") -> None:
        """Record that at time `at_s`, `slot` holds `keys` keys and has received `request_bytes` in total on `owner`.

        `request_bytes` is None if the slot's owner does not measure it.
        """
        self._heat.update(at_s, slot, keys, request_bytes, (owner, self._period_counts[owner]))

    def build_frame(self, sample: ClusterSample, events: Iterable[LabEvent], with_heat: bool) -> Frame:
        """Return a frame: the JSON-ready dict of nodes, slots, `events` and metrics that the lab shows for `sample`.

        `with_heat` adds the heat map of how busy each slot is. It is large, so it is sent only to new viewers and after
        the slot statistics have been refreshed.
        """
        nodes = [self._describe_node(sample, node) for node in sample.nodes]
        frame: Frame = {
            "t": round(sample.at_s, 2),
            "nodes": nodes,
            "shards": self._shards.group_nodes(nodes),
            "slots": [[start, end, owner] for start, end, owner in sample.ranges],
            "unserved": [list(slot_range) for slot_range in sample.unserved_ranges],
            "moving": [
                [start, end, source, target]
                for (source, target), slots in group_by_route(sample.moving).items()
                for start, end in slots_to_ranges(slots)
            ],
            "events": [{"t": event.at_s, "kind": event.kind, "text": event.text} for event in events],
            "figures": self._summarize_cluster(sample),
        }
        if with_heat:
            frame |= self._heat.describe(sample.at_s)
        return frame

    def _describe_node(self, sample: ClusterSample, node: str) -> Frame:
        """Return the JSON-ready dict that the lab displays for the node with ID `node`: its role, state and statistics."""
        node_sample, rate = sample.nodes[node], self._rates.get(node, NodeRates())
        _, stats = self._node_stats.get(node, (0.0, node_sample))
        answers = node_sample.is_reachable
        return {
            "id": node, "name": node_sample.name, "state": sample.describe_state(node), "answers": answers,
            "role": "primary" if node_sample.entry.is_primary else "replica", "follows": node_sample.entry.primary or "",
            "slots": sample.slot_counts.get(node, 0), "epoch": node_sample.entry.config_epoch, "link": stats.link_status,
            "lag": self._compute_lag(node_sample.entry.primary, stats), "memory": stats.memory, "keys": stats.keys or 0,
            "clients": stats.clients, "requests": round(rate.requests) if answers else 0,
            "cpu": round(rate.cpu, 1) if answers else 0.0, "server": stats.server,
            "sync": stats.sync_mode, "in_sync": self._is_in_sync(node, node_sample.entry.primary),
            "zone": stats.zone, "maxmemory": stats.maxmemory, "maxmemory_policy": stats.maxmemory_policy,
            "evictions": round(rate.evictions) if answers else 0,
        }  # fmt: skip

    def is_synchronous(self, primary: str | None) -> bool:
        """Return whether the node with ID `primary` last reported that it replicates synchronously."""
        return primary in self._node_stats and bool(self._node_stats[primary][1].sync_state)

    def _is_in_sync(self, node: str, primary: str | None) -> bool | None:
        """Return whether `node` is in the in-sync set of `primary`. None if it is asynchronous.

        The primary's report decides, because a partitioned replica does not learn that it was removed. When synchronous
        replication is turned off, the replicas leave the set before their primary has left the mode.
        """
        if primary is None or not self.is_synchronous(primary) or node in self.ineligible:
            return None
        return node in self._node_stats[primary][1].sync_replica_ids

    def _compute_lag(self, primary: str | None, stats: ObservedNode) -> int:
        """Return by how many bytes a replica with `stats` is behind the node with ID `primary`, or 0 if that is unknown."""
        if primary is None or primary not in self._node_stats:
            return 0
        return max(0, self._node_stats[primary][1].offset - stats.offset)

    def _summarize_cluster(self, sample: ClusterSample) -> dict[str, float | None]:
        """Return the cluster-wide metrics that the lab displays: load imbalance, keys moved, outages and more."""
        measured = sample.slot_counts.keys() & self._rates.keys()
        loads = [self._rates[node].requests for node in measured if sample.nodes[node].is_reachable]
        mean = sum(loads) / len(loads) if loads else 0
        rates = [self._rates.get(node, NodeRates()) for node, item in sample.nodes.items() if item.is_reachable]
        has_bus_stats = all(node.bus_bytes is not None for node in sample.observed.reachable_nodes)
        return {
            "largest_to_mean": round(max(loads) / mean, 2) if mean else None,
            "keys_moved": self._keys_moved,
            "slots_without_owner": self._outages.unavailable_slot_count,
            "last_outage_s": round(self._outages.last_s, 2),
            "longest_outage_s": round(self._outages.longest_s, 2),
            "bus_bytes": round(sum(rate.bus_bytes for rate in rates)) if has_bus_stats else None,
            "hit_rate": self.cache.hit_rate,
            "evictions": round(sum(rate.evictions for rate in rates)),
            "evictions_in_all": self.cache.eviction_count,
        }


def _get_period(node: ObservedNode) -> Hashable:
    """Return what changes with the process of `node`, its role, and the end of loading. A rate across a change is false."""
    return node.run_id, node.is_primary, node.is_loading, node.link_status == "up"


class _SlotRate(Struct, frozen=True, gc=False):
    """The request bytes per second of one slot, in the period from `start_s` to `end_s`."""

    bytes_per_s: float
    start_s: float
    end_s: float


class SlotHeatMap:
    """Tracks how busy each slot is: its request bytes per second if nodes report them, otherwise its keys.

    The balancer counts requests by the same bytes. CPU time is too noisy: one preempted request outweighs a thousand.
    Each slot has its own period, because a node may miss polls.
    """

    def __init__(self) -> None:
        """Create a heat map of the activity in each slot, with no keys and no rates."""
        self.keys = [0] * SLOT_COUNT
        self._rates: dict[int, _SlotRate] = {}
        self._readings: dict[int, tuple[Hashable, float, int]] = {}
        """The counter that each slot was last read from, with the time and the value."""

    def update(self, at_s: float, slot: int, keys: int, request_bytes: int | None, counter: Hashable) -> None:
        """Record that `slot` holds `keys` keys at time `at_s`, and compute its rate since the previous update.

        `request_bytes` is the total of `counter`, or None if that is not measured. A counter began at an unknown time, so
        its first value, as after a failover, gives no rate.
        """
        self.keys[slot] = keys
        if request_bytes is None:
            return
        previous_counter, before_s, before = self._readings.get(slot, (counter, at_s, 0))
        if counter == previous_counter and at_s > before_s and request_bytes >= before:
            self._rates[slot] = _SlotRate((request_bytes - before) / (at_s - before_s), before_s, at_s)
        self._readings[slot] = counter, at_s, request_bytes

    def describe(self, now_s: float) -> Frame:
        """Return the heat fields of a frame at time `now_s`. Older recordings may also measure "processor time"."""
        recent = {slot: rate for slot, rate in self._rates.items() if now_s - rate.start_s <= _MAX_HEAT_AGE_S}
        values: Sequence[float] = self.keys
        period = None
        if recent:
            values = [recent[slot].bytes_per_s if slot in recent else 0 for slot in range(SLOT_COUNT)]
            period = [
                round(min(rate.start_s for rate in recent.values()), 2),
                round(max(rate.end_s for rate in recent.values()), 2),
            ]
        scale = math.log1p(max(values)) or 1.0
        return {
            "heat": base64.b64encode(bytes(round(255 * math.log1p(value) / scale) for value in values)).decode(),
            "heat_of": "request bytes" if recent else "keys",
            "heat_max": round(max(values), 2),
            "heat_period": period,
        }
