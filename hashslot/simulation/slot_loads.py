"""Per-slot load statistics of a real cluster, fetched with CLUSTER SLOT-STATS or read from a file.

Performs I/O: sockets and files.
"""

from __future__ import annotations

import json
import os
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import unquote, urlsplit

from hashslot.admin.connection import AdminError, parse_host_port
from hashslot.admin.load_sampler import CPU_USEC, KEY_COUNT, merge_slot_metrics, query_slot_metrics
from hashslot.admin.options import AUTH_VARIABLES
from hashslot.admin.remote_cluster import RemoteCluster
from hashslot.client.options import ConnectOptions, TlsOptions
from hashslot.cluster.slots import slots_to_ranges
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.released.scenario_files import with_old_names
from hashslot.simulation.values import ScenarioError


@with_old_names
@dataclass(slots=True)
class SlotLoads:
    """The slots and load of a cluster.

    `slots` maps each primary's address to its slots; `costs` has one value per slot and metric.
    """

    slots: dict[NodeId, list[int]]
    costs: dict[str, list[int]] = field(default_factory=dict)

    def choose_default_metric(self) -> str:
        """Return the most informative metric: CPU time if the cluster has counted it, otherwise the number of keys."""
        return CPU_USEC if any(self.costs.get(CPU_USEC, ())) else KEY_COUNT


def save_slot_loads(path: Path, loads: SlotLoads) -> None:
    """Write `loads` to a JSON file that `read_slot_loads` can read.

    Raises: ScenarioError if the file cannot be written.
    """
    slots = {node: slots_to_ranges(owned) for node, owned in loads.slots.items()}
    costs = {name: {str(slot): cost for slot, cost in enumerate(row) if cost} for name, row in loads.costs.items()}
    try:
        path.write_text(json.dumps({"slots": slots, "costs": costs}) + "\n", encoding="utf-8")
    except OSError as error:
        raise ScenarioError(f"Cannot write {path}: {error.strerror}") from None


def read_slot_loads(path: Path) -> SlotLoads:
    """Read slot statistics from a file that `save_slot_loads` has written.

    Raises: ScenarioError if the file has another format.
    """
    try:
        document = json.loads(path.read_bytes())
        slots = {
            NodeId(node): [slot for first, last in ranges for slot in range(first, last + 1)]
            for node, ranges in document["slots"].items()
        }
        costs = {name: [int(row.get(str(slot), 0)) for slot in range(SLOT_COUNT)] for name, row in document["costs"].items()}
    except (ValueError, KeyError, TypeError, AttributeError, OverflowError) as error:
        causes = {KeyError: f"{error} is missing", json.JSONDecodeError: str(error)}
        cause = causes.get(type(error), "slots and costs must be whole numbers")
        raise ScenarioError(
            f"{path} has no slot statistics. Save those of a running cluster with save=FILE. ({cause})"
        ) from None
    return SlotLoads(slots, costs)


def fetch_slot_loads(entry: str) -> SlotLoads:
    """Fetch slot statistics from the cluster at `entry`: HOST:PORT, or a `redis://` or `rediss://` URL with credentials.

    Raises: ScenarioError if the address is invalid or the cluster cannot be queried.
    """
    access = ConnectOptions(password=next((os.environ[name] for name in AUTH_VARIABLES if name in os.environ), ""))
    if "://" in entry:
        url = urlsplit(entry)
        if url.scheme not in ("redis", "rediss"):
            raise ScenarioError(f"Invalid cluster address {entry}. Use HOST:PORT, redis://HOST:PORT or rediss://HOST:PORT.")
        access = ConnectOptions(
            unquote(url.username or ""),
            unquote(url.password or "") or access.password,
            tls=TlsOptions() if url.scheme == "rediss" else None,
        )
        entry = url.netloc.rpartition("@")[2]
    try:
        host = parse_host_port(entry)
    except ValueError as error:
        raise ScenarioError(str(error)) from None
    try:
        with RemoteCluster(host, access) as cluster:
            return _collect_slot_loads(cluster)
    except AdminError as error:
        raise ScenarioError(str(error)) from None


def _collect_slot_loads(cluster: RemoteCluster) -> SlotLoads:
    """Return the slots that each primary of `cluster` owns, and the load metrics of each slot from CLUSTER SLOT-STATS.

    Only the metrics that all primaries report are included. The number of keys is always among them.
    """
    observed = cluster.observed
    slots = {NodeId(str(observed.members[node].host)): list(owned) for node, owned in observed.slots.items()}
    return SlotLoads(slots, merge_slot_metrics(cluster, query_slot_metrics(cluster)))
