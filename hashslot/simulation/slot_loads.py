"""The load of each slot: fetched from a cluster with CLUSTER SLOT-STATS, or summed from a source of `hashslot plan`.

Performs I/O: sockets and files.
"""

import json
from dataclasses import dataclass, field
from pathlib import Path

from hashslot.admin.balancing.load_sampler import CPU_USEC, KEY_COUNT, MEMORY_BYTES, merge_slot_metrics, query_slot_metrics
from hashslot.admin.remote.connection import AdminError
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.cluster.slots import slots_to_ranges
from hashslot.formats.output_file import write_output_file
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.plan.reading.live import is_cluster_node, parse_server_address
from hashslot.plan.reading.sources import get_default_connect_options
from hashslot.plan.totals.workload import SLOT_METRICS
from hashslot.simulation.keys import KeySource, convert_plan_errors, read_workload
from hashslot.simulation.values import ScenarioError

STANDALONE = NodeId("standalone")
"""The owner of all slots if the loads are not those of a cluster."""


@dataclass(slots=True)
class SlotLoads:
    """The slots and load of a cluster.

    `slots` maps each primary's address to its slots; `costs` has one value per slot and metric.
    """

    slots: dict[NodeId, list[int]]
    costs: dict[str, list[int]] = field(default_factory=dict)

    def choose_default_metric(self) -> str:
        """Return the best metric: a cluster's CPU time, a log's requests or a data set's memory, or else keys."""
        preferred = ("requests", MEMORY_BYTES) if STANDALONE in self.slots else (CPU_USEC,)
        return next((metric for metric in preferred if any(self.costs.get(metric, ()))), KEY_COUNT)


def save_slot_loads(path: Path, loads: SlotLoads) -> None:
    """Write `loads` to a JSON file that `read_slot_loads` can read.

    Raises: ScenarioError if the file cannot be written.
    """
    slots = {node: slots_to_ranges(owned) for node, owned in loads.slots.items()}
    costs = {name: {str(slot): cost for slot, cost in enumerate(row) if cost} for name, row in loads.costs.items()}
    try:
        write_output_file(path, [json.dumps({"slots": slots, "costs": costs}).encode(), b"\n"])
    except OSError as error:
        raise ScenarioError(f"Cannot write {path}: {error.strerror}") from None


def read_slot_loads(path: Path) -> SlotLoads:
    """Read the loads from a file that `save_slot_loads` has written, or from any other file that `hashslot plan` reads.

    Raises: ScenarioError if the file is not understood.
    """
    return _sum_source(KeySource(str(path)))


def fetch_slot_loads(entry: str) -> SlotLoads:
    """Fetch the loads from the server at `entry`: HOST:PORT, or a `redis://` or `rediss://` URL with credentials.

    A cluster is asked for its slot statistics. A standalone server has none, and is monitored.

    Raises: ScenarioError if the address is invalid or the server cannot be queried.
    """
    with convert_plan_errors():
        host, access = parse_server_address(entry, get_default_connect_options())
    try:
        if not is_cluster_node(host, access):
            return _sum_source(KeySource(entry if "://" in entry else str(host)))
        with RemoteCluster(host, access) as cluster:
            return _collect_slot_loads(cluster)
    except AdminError as error:
        raise ScenarioError(str(error)) from None


def _sum_source(source: KeySource) -> SlotLoads:
    """Return the load of each slot in the workload `source`.

    Only saved cluster statistics name the slots' owners. For any other source, all slots are assigned to `STANDALONE`.
    """
    workload = read_workload(source)
    if workload.saved_statistics is not None:
        saved = workload.saved_statistics
        return SlotLoads({NodeId(node): owned for node, owned in saved.slots.items()}, saved.costs)
    totals = workload.add_unnamed(workload.keys.sum_slots())
    costs = {SLOT_METRICS.get(name, name): list(map(round, row)) for name, row in totals.items() if any(row)}
    if not costs:
        raise ScenarioError(f"No keys found in {source.__name__}. Give a MONITOR log, a list of keys or an RDB file.")
    return SlotLoads({STANDALONE: list(range(SLOT_COUNT))}, costs)


def _collect_slot_loads(cluster: RemoteCluster) -> SlotLoads:
    """Return the slots that each primary of `cluster` owns, and the load metrics of each slot from CLUSTER SLOT-STATS.

    Only the metrics that all primaries report are included. The number of keys is always among them.
    """
    observed = cluster.observed
    slots = {NodeId(str(observed.members[node].host)): list(owned) for node, owned in observed.slots.items()}
    return SlotLoads(slots, merge_slot_metrics(cluster, query_slot_metrics(cluster)))
