"""What the lab tells of a look at a cluster: frames, dicts that become lines of JSON. No I/O."""

from __future__ import annotations

import base64
import math
from collections.abc import Iterable
from typing import Any

from msgspec import Struct

from hashslot.cluster.slots import slots_to_ranges
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.lab.samples import ClusterSample, NodeStats
from hashslot.lab.timeline import OutageTracker, TimelineEvent, find_owner_changes, group_by_route

Frame = dict[str, Any]

_MOVE_GAP_S = 10.0
"""Slots that move after such a pause are another change."""


def find_common_host_prefix(frame: Frame) -> str:
    """What all nodes' names begin with, as "127.0.0.1:": their ports say enough then. "" when they are on several hosts."""
    homes = {node["name"].rpartition(":")[0] for node in frame["nodes"]}
    return f"{homes.pop()}:" if len(homes) == 1 else ""


class NodeRates(Struct, frozen=True):
    """Of one node: requests and bytes on the bus a second, percent of a processor."""

    requests: float = 0.0
    cpu: float = 0.0
    bus_bytes: float = 0.0


class LabMetrics:
    """What is measured from look to look."""

    def __init__(self) -> None:
        self._outages = OutageTracker()
        self._heat = SlotHeatMap()
        self._node_stats: dict[str, tuple[float, NodeStats, int | None]] = {}
        self._rates: dict[str, NodeRates] = {}
        self._changed_s = 0.0
        self._keys_moved = 0

    def on_sample(self, before: ClusterSample, after: ClusterSample) -> list[TimelineEvent]:
        """Take in another look. What there is to tell of outages."""
        if moved := find_owner_changes(before, after):
            if after.at_s - self._changed_s > _MOVE_GAP_S:
                self._keys_moved = 0
            self._changed_s = after.at_s
            self._keys_moved += sum(self._heat.keys[slot] for slots in moved.values() for slot in slots)
        return self._outages.on_sample(after)

    def on_node_stats(self, at_s: float, node: str, numbers: NodeStats, bus_bytes: int | None) -> None:
        """Take in what a node's INFO says."""
        then_s, then, then_bytes = self._node_stats.get(node, (at_s, numbers, bus_bytes))
        passed_s = at_s - then_s
        if passed_s > 0 and numbers.requests >= then.requests:  # Else it was started again.
            self._rates[node] = NodeRates(
                (numbers.requests - then.requests) / passed_s,
                (numbers.cpu_s - then.cpu_s) / passed_s * 100,
                ((bus_bytes or 0) - (then_bytes or 0)) / passed_s,
            )
        self._node_stats[node] = at_s, numbers, bus_bytes

    def on_slot_stats(self, slot: int, keys: int, usec: int | None) -> None:
        """Take in what a slot's owner says of it."""
        self._heat.update(slot, keys, usec)

    def build_frame(self, look: ClusterSample, news: Iterable[TimelineEvent], whole: bool) -> Frame:
        """The cluster now. whole: for one who has heard nothing yet, or when all slots were heard of."""
        told: Frame = {
            "t": round(look.at_s, 2),
            "nodes": [self._describe_node(look, node) for node in look.nodes],
            "slots": [[start, end, owner] for start, end, owner in look.ranges],
            "moving": [
                [start, end, source, target]
                for (source, target), slots in group_by_route(look.moving).items()
                for start, end in slots_to_ranges(slots)
            ],
            "events": [{"t": one.at_s, "kind": one.kind, "text": one.text} for one in news],
            "figures": self._summarize_cluster(look),
        }
        if whole:
            told |= {"heat": self._heat.encode(), "heat_of": self._heat.unit}
        return told

    def _describe_node(self, look: ClusterSample, node: str) -> Frame:
        one, rate = look.nodes[node], self._rates.get(node, NodeRates())
        _, numbers, _ = self._node_stats.get(node, (0.0, NodeStats(), None))
        return {
            "id": node, "name": one.name, "state": one.state, "answers": one.is_responding,
            "role": "primary" if one.entry.is_primary else "replica", "follows": one.entry.primary or "",
            "slots": look.slot_counts.get(node, 0), "epoch": one.entry.config_epoch, "link": numbers.link,
            "lag": self._compute_lag(one.entry.primary, numbers), "memory": numbers.memory, "keys": numbers.keys,
            "clients": numbers.clients, "requests": round(rate.requests) if one.is_responding else 0,
            "cpu": round(rate.cpu, 1) if one.is_responding else 0.0, "server": numbers.server,
        }  # fmt: skip

    def _compute_lag(self, primary: str | None, numbers: NodeStats) -> int:
        """Bytes of its primary's stream that a replica has not got."""
        if primary is None or primary not in self._node_stats:
            return 0
        return max(0, self._node_stats[primary][1].offset - numbers.offset)

    def _summarize_cluster(self, look: ClusterSample) -> dict[str, float | None]:
        loads = [self._rates.get(node, NodeRates()).requests for node in look.slot_counts if look.nodes[node].is_responding]
        mean = sum(loads) / len(loads) if loads else 0
        bus = [self._rates.get(node, NodeRates()).bus_bytes for node, one in look.nodes.items() if one.is_responding]
        counted = all(one.cluster_info.bus_bytes is not None for one in look.nodes.values() if one.is_responding)
        return {
            "largest_to_mean": round(max(loads) / mean, 2) if mean else None,
            "keys_moved": self._keys_moved,
            "slots_without_owner": self._outages.unavailable_slot_count,
            "last_outage_s": round(self._outages.last_s, 2),
            "longest_outage_s": round(self._outages.longest_s, 2),
            "bus_bytes": round(sum(bus)) if counted else None,
        }


class SlotHeatMap:
    """How much each slot is used: processor time since it was heard of last where nodes count it, else keys."""

    def __init__(self) -> None:
        self.keys = [0] * SLOT_COUNT
        self._recent_usec = [0] * SLOT_COUNT
        self._total_usec: dict[int, int] = {}

    @property
    def unit(self) -> str:
        """What `text` is about."""
        return "processor time" if self._total_usec else "keys"

    def update(self, slot: int, keys: int, usec: int | None) -> None:
        """What its owner says of a slot. usec: processor time since the slot came to it, None when that is not counted."""
        self.keys[slot] = keys
        if usec is not None:
            before = self._total_usec.get(slot, 0)
            self._recent_usec[slot] = usec - before if usec >= before else usec
            self._total_usec[slot] = usec

    def encode(self) -> str:
        """A byte for each slot, from 0 to 255 by the logarithm of its part, in base 64."""
        values = self._recent_usec if self._total_usec else self.keys
        most = math.log1p(max(values)) or 1.0
        return base64.b64encode(bytes(round(255 * math.log1p(one) / most) if one else 0 for one in values)).decode()
