"""What the slots of a running cluster cost, node by node: asked with CLUSTER SLOT-STATS, or read from a file. I/O."""

from __future__ import annotations

import json
import os
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import unquote, urlsplit

from hashslot.admin.connection import AdminError, ConnectOptions, ErrorReply, parse_host_port
from hashslot.admin.options import AUTH_VARIABLES
from hashslot.admin.remote_cluster import RemoteCluster
from hashslot.cluster.slots import slots_to_ranges
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.simulation.values import ScenarioError

KEY_COUNT_METRIC, CPU_METRIC = "key-count", "cpu-usec"


@dataclass(slots=True)
class SlotLoads:
    """slots: of each primary, by its address. costs: by metric, one number a slot."""

    slots: dict[NodeId, list[int]]
    costs: dict[str, list[int]] = field(default_factory=dict)

    def choose_default_metric(self) -> str:
        """The metric that says most: CPU time where it was counted, else the number of keys."""
        return CPU_METRIC if any(self.costs.get(CPU_METRIC, ())) else KEY_COUNT_METRIC


def save_slot_loads(path: Path, loads: SlotLoads) -> None:
    """For `read`. ScenarioError."""
    slots = {node: slots_to_ranges(own) for node, own in loads.slots.items()}
    costs = {name: {str(slot): cost for slot, cost in enumerate(row) if cost} for name, row in loads.costs.items()}
    try:
        path.write_text(json.dumps({"slots": slots, "costs": costs}) + "\n", encoding="utf-8")
    except OSError as error:
        raise ScenarioError(f"{path} can not be written: {error.strerror}") from None


def read_slot_loads(path: Path) -> SlotLoads:
    """What `save=` has written. ScenarioError."""
    try:
        told = json.loads(path.read_bytes())
        slots = {
            NodeId(node): [slot for first, last in ranges for slot in range(first, last + 1)]
            for node, ranges in told["slots"].items()
        }
        costs = {name: [int(row.get(str(slot), 0)) for slot in range(SLOT_COUNT)] for name, row in told["costs"].items()}
    except (ValueError, KeyError, TypeError, AttributeError):
        raise ScenarioError(f"{path} has no slot statistics: `save={path}` writes those of a running cluster") from None
    return SlotLoads(slots, costs)


def fetch_slot_loads(entry: str) -> SlotLoads:
    """Of the cluster at HOST:PORT or redis://USER:PASSWORD@HOST:PORT (rediss:// for TLS). ScenarioError."""
    access = ConnectOptions(password=next((os.environ[name] for name in AUTH_VARIABLES if name in os.environ), ""))
    if "://" in entry:
        url = urlsplit(entry)
        if url.scheme not in ("redis", "rediss"):
            raise ScenarioError(f"{entry} is no address of a cluster: give HOST:PORT or redis://HOST:PORT")
        access = ConnectOptions(
            unquote(url.username or ""),
            unquote(url.password or "") or access.password,
            tls={} if url.scheme == "rediss" else None,
        )
        entry = url.netloc.rpartition("@")[2]
    try:
        host = parse_host_port(entry)
    except ValueError as error:
        raise ScenarioError(str(error)) from None
    try:
        with RemoteCluster(host, access) as running:
            return _collect_slot_loads(running)
    except AdminError as error:
        raise ScenarioError(str(error)) from None


def _collect_slot_loads(running: RemoteCluster) -> SlotLoads:
    names = {one.id: NodeId(str(one.host)) for one in running.observed.primaries}
    found = SlotLoads({names[node]: list(own) for node, own in running.observed.slots.items()})
    answers = running.execute_on_each(list(names), [("CLUSTER", "SLOT-STATS", "SLOTSRANGE", 0, SLOT_COUNT - 1)])
    for (answer,) in answers.values():
        if isinstance(answer, ErrorReply):  # It is older than that command.
            counts = running.count_keys(range(SLOT_COUNT))
            found.costs = {
                KEY_COUNT_METRIC: [sum(own.get(slot, 0) for own in counts.values()) for slot in range(SLOT_COUNT)]
            }
            return found
        if isinstance(answer, AdminError):
            raise answer
        for slot, costs in answer:
            _add_slot_costs(found, int(slot), costs)
    return found


def _add_slot_costs(found: SlotLoads, slot: int, costs: Sequence[bytes | int]) -> None:
    for name, cost in zip(costs[::2], costs[1::2], strict=True):
        called = name.decode() if isinstance(name, bytes) else str(name)
        found.costs.setdefault(called, [0] * SLOT_COUNT)[slot] += int(cost)
