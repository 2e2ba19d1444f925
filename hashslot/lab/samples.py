"""A sample of a cluster's state at one moment, built from the replies of its nodes. No I/O."""

from collections.abc import Mapping, Sequence
from functools import cached_property
from itertools import groupby
from typing import Any

from msgspec import Struct, field
from msgspec.structs import replace

from hashslot.admin.remote.remote_cluster import reply_to_dict
from hashslot.cluster.slots import expand_ranges
from hashslot.formats.host_port import HostPort
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.health.observed import NodeEntry, NodesReply, get_server_name

MIGRATION_QUERIES = (("CLUSTER", "GETSLOTMIGRATIONS"), ("CLUSTER", "MIGRATION", "STATUS", "ALL"))
"""Commands that list atomic slot migrations. Valkey 9 and hashslot support the first, Redis 8.4 the second."""
_EXPORT_OPERATIONS = ("EXPORT", "migrate")
_FINISHED_STATES = ("success", "completed", "failed", "cancelled", "canceled")
_PERIOD_FIELDS = ("run_id", "role", "loading", "master_link_status")


class ClusterInfoSample(Struct, frozen=True):
    """The fields that the lab uses from one node's CLUSTER INFO.

    The counters are totals since the node started: failover votes requested, votes granted, and bytes sent on the bus
    (None if the server does not report them).
    """

    state: str = ""
    vote_requests: int = 0
    votes: int = 0
    bus_bytes: int | None = None


class NodeStats(Struct, frozen=True):
    """The fields that the lab uses from one node's INFO.

    `requests`, `cpu_s`, `hits`, `misses` and `evictions` are totals since the node started. `memory` and `maxmemory` are in
    bytes, `offset` is the replication offset, and `link` is a replica's link status. `sync_state` is "" unless the node
    uses synchronous replication, and `sync_replica_ids` is the in-sync set. `sync_waiting_for` has the IDs of the nodes
    that it waits for.
    `is_sync_eligible` is false for a replica of a synchronous primary that has `sync-eligible no`.
    `period` changes with the process, its role, and the end of loading or syncing. A rate across such a change is false.
    """

    requests: int = 0
    cpu_s: float = 0.0
    memory: int = 0
    keys: int = 0
    clients: int = 0
    offset: int = 0
    link: str = ""
    server: str = ""
    sync_state: str = ""
    sync_replica_ids: tuple[str, ...] = ()
    sync_waiting_for: tuple[str, ...] = ()
    is_sync_eligible: bool = True
    zone: str = ""
    hits: int = 0
    misses: int = 0
    evictions: int = 0
    maxmemory: int = 0
    maxmemory_policy: str = "noeviction"
    period: tuple[str, ...] = ()

    @property
    def can_evict(self) -> bool:
        """Whether the node evicts keys when it is full."""
        return self.maxmemory > 0 and self.maxmemory_policy != "noeviction"


class NodeSample(Struct, frozen=True):
    """One node's state in a sample.

    `entry` is the node's own CLUSTER NODES line, or a peer's line for it if it does not respond. `flags` are the
    failure flags that its peers have set. `suspected_by` is the ID of one peer that flags it PFAIL, or "".
    """

    entry: NodeEntry
    is_responding: bool
    flags: frozenset[str]
    cluster_info: ClusterInfoSample
    suspected_by: str = ""

    @property
    def name(self) -> str:
        """The node's address as `host:port`."""
        return str(HostPort(self.entry.host, self.entry.port))

    @property
    def state(self) -> str:
        """One of "up", "suspected" (PFAIL), "failed" (FAIL) and "silent" (not responding, but not yet flagged by a peer)."""
        if "fail" in self.flags:
            return "failed"
        if "fail?" in self.flags:
            return "suspected"
        return "up" if self.is_responding else "silent"


class ClusterSample(Struct, frozen=True, dict=True):
    """The state of all nodes, keyed by ID, at `at_s` seconds after the lab started.

    `moving` maps each migrating slot to the IDs of its source and target. `handed_over` maps each slot that its source has
    just given up, and that no node claims yet, to the ID of its target.
    """

    at_s: float
    nodes: Mapping[str, NodeSample] = field(default_factory=dict)
    moving: Mapping[int, tuple[str, str]] = field(default_factory=dict)
    handed_over: Mapping[int, str] = field(default_factory=dict)

    @cached_property
    def owners(self) -> list[str]:
        """The owner's ID for each slot, or "" if it has none. If several nodes claim a slot, the highest
        config epoch wins.
        """
        owners = [""] * SLOT_COUNT
        primaries = [node.entry for node in self.nodes.values() if node.entry.is_primary]
        for entry in sorted(primaries, key=lambda node: (node.config_epoch, node.id)):
            for start, end in entry.slots:
                owners[start : end + 1] = [entry.id] * (end - start + 1)
        for slot, target in self.handed_over.items():
            owners[slot] = target
        return owners

    @cached_property
    def ranges(self) -> list[tuple[int, int, str]]:
        """The first slot, last slot and owner of each run of slots with the same owner, covering all slots in order."""
        ranges = []
        start = 0
        for owner, run in groupby(self.owners):
            end = start + sum(1 for _ in run)
            ranges.append((start, end - 1, owner))
            start = end
        return ranges

    @cached_property
    def slot_counts(self) -> dict[str, int]:
        """The number of slots that each node owns, keyed by ID. Nodes without slots are left out."""
        counts: dict[str, int] = {}
        for start, end, owner in self.ranges:
            if owner:
                counts[owner] = counts.get(owner, 0) + end - start + 1
        return counts

    @cached_property
    def unserved_ranges(self) -> list[tuple[int, int]]:
        """The first and last slot of each of `ranges` whose owner does not serve requests."""
        return [(start, end) for start, end, owner in self.ranges if not self.is_serving(owner)]

    def is_serving(self, node: str) -> bool:
        """Return whether the node with ID `node` is a responding primary with `cluster_state:ok`."""
        node_sample = self.nodes.get(node)
        return (
            node_sample is not None
            and node_sample.is_responding
            and node_sample.entry.is_primary
            and node_sample.cluster_info.state == "ok"
        )


def build_sample(
    at_s: float,
    replies: Sequence[tuple[NodesReply, ClusterInfoSample]],
    previous: ClusterSample,
    migrations: Mapping[int, tuple[str, str]] | None = None,
) -> ClusterSample:
    """Merge the responding nodes' CLUSTER NODES and CLUSTER INFO `replies` into the cluster's state at time `at_s`.

    If no node responded, the `previous` topology is kept with every node marked as not responding. `migrations` maps
    slots in atomic migration to their (source ID, target ID). They are polled separately and may be stale, so one is
    kept only if its source still owns the slot.
    """
    if not replies:
        return ClusterSample(
            at_s, {node: replace(item, is_responding=False) for node, item in previous.nodes.items()}, previous.moving
        )
    if any(len(view.nodes) > 1 for view, _ in replies):
        replies = [item for item in replies if len(item[0].nodes) > 1]  # A removed node knows only itself.
    views = [view for view, _ in replies]
    nodes = _build_node_samples(views, {view.myself: cluster_info for view, cluster_info in replies})
    moving = _find_open_slots(views)
    sample = ClusterSample(at_s, nodes, moving)
    if "" in sample.owners and sample.owners != previous.owners:
        sample = ClusterSample(at_s, nodes, moving, _find_handed_over(previous, sample, views))
    active = {
        slot: (source, target)
        for slot, (source, target) in (migrations or {}).items()
        if sample.owners[slot] == source and nodes[source].is_responding
    }
    return replace(sample, moving={**active, **moving}) if active else sample


def _build_node_samples(
    views: Sequence[NodesReply], cluster_infos: Mapping[str, ClusterInfoSample]
) -> dict[str, NodeSample]:
    """Return each member that `views` list, in the order of addresses. `cluster_infos` has those that responded."""
    entries = _choose_entries(views)
    flags, suspected_by = _collect_failure_flags(views)
    return {
        node: NodeSample(
            entry,
            node in cluster_infos,
            frozenset(flags.get(node, ())),
            cluster_infos.get(node, ClusterInfoSample()),
            suspected_by.get(node, ""),
        )
        for node, entry in sorted(entries.items(), key=lambda item: (item[1].host, item[1].port))
    }


def _list_addressable_members(view: NodesReply) -> list[NodeEntry]:
    """Return the entries of `view` for members whose address is known."""
    return [entry for entry in view.nodes.values() if entry.is_member and "noaddr" not in entry.flags]


def _choose_entries(views: Sequence[NodesReply]) -> dict[str, NodeEntry]:
    """Return one entry for each member: its own if it responded, and otherwise the one with the highest config epoch."""
    responding = {view.myself for view in views}
    entries: dict[str, NodeEntry] = {}
    for view in views:
        for entry in _list_addressable_members(view):
            known = entries.get(entry.id)
            is_newer = known is None or entry.config_epoch > known.config_epoch
            if entry.id == view.myself or (entry.id not in responding and is_newer):
                entries[entry.id] = entry
    return entries


def _collect_failure_flags(views: Sequence[NodesReply]) -> tuple[dict[str, set[str]], dict[str, str]]:
    """Return the failure flags that other nodes give each member, and the first node that suspects it."""
    failed_ids = {
        entry.id for view in views for entry in view.nodes.values() if "fail" in entry.flags and entry.id != view.myself
    }
    flags: dict[str, set[str]] = {}
    suspected_by: dict[str, str] = {}
    for view in views:
        if view.myself in failed_ids:  # A partitioned node suspects all the others.
            continue
        for entry in _list_addressable_members(view):
            if entry.id == view.myself:
                continue
            flags.setdefault(entry.id, set()).update(entry.flags & {"fail", "fail?"})
            if "fail?" in entry.flags:
                suspected_by.setdefault(entry.id, view.myself)
    return flags, suspected_by


def _find_open_slots(views: Sequence[NodesReply]) -> dict[int, tuple[str, str]]:
    """Return the (source ID, target ID) of each slot that is marked as migrating or importing. The source's mark wins."""
    moving: dict[int, tuple[str, str]] = {}
    for view in views:
        moving |= {slot: (view.myself, to) for slot, to in view.migrating.items()}
        moving |= {slot: (source, view.myself) for slot, source in view.importing.items() if slot not in moving}
    return moving


def _find_handed_over(previous: ClusterSample, sample: ClusterSample, views: Sequence[NodesReply]) -> dict[int, str]:
    """Return the target of each slot that has no owner in `sample`, and that its `previous` owner assigns to another node.

    The nodes do not answer at the same moment, so a poll can see the source after a handover and the target before it.
    A slot that is still unclaimed in the next poll is not included again.
    """
    targets: dict[int, str] = {}
    unclaimed = [slot for slot, owner in enumerate(sample.owners) if not owner and slot not in previous.handed_over]
    for view in views:
        given_up = {slot for slot in unclaimed if previous.owners[slot] == view.myself}
        for entry in view.nodes.values():
            if given_up and entry.id in sample.nodes:
                targets |= dict.fromkeys(given_up.intersection(expand_ranges(entry.slots)), entry.id)
    return targets


def parse_slot_migrations(reply: Any) -> dict[int, tuple[str, str]]:
    """Parse a CLUSTER GETSLOTMIGRATIONS or CLUSTER MIGRATION STATUS `reply` into {slot: (source ID, target ID)}.

    Only unfinished migrations away from the replying node are included.
    """
    moving: dict[int, tuple[str, str]] = {}
    for job in reply:
        fields = reply_to_dict(job)
        if fields.get("operation") in _EXPORT_OPERATIONS and fields.get("state") not in _FINISHED_STATES:
            ranges = [
                tuple(map(int, slot_range.split("-")))
                for slot_range in (fields.get("slot_ranges") or fields.get("slots", "")).split()
            ]
            route = (
                fields.get("source_node") or fields.get("source", ""),
                fields.get("target_node") or fields.get("dest", ""),
            )
            moving |= dict.fromkeys(expand_ranges([(slot_range[0], slot_range[-1]) for slot_range in ranges]), route)
    return moving


def fill_in_host(view: NodesReply, host: str) -> NodesReply:
    """Return the parsed CLUSTER NODES reply `view`, with `host` filled in if the host of its `myself` entry is empty.

    A node does not know its own address until another node has met it.
    """
    me = view.nodes[view.myself]
    return view if me.host else replace(view, nodes={**view.nodes, me.id: replace(me, host=host)})


def parse_cluster_info(fields: Mapping[str, str]) -> ClusterInfoSample:
    """Extract the cluster state, failover vote counts and bus bytes sent from the `fields` of CLUSTER INFO."""
    messages = "cluster_stats_messages_auth"
    return ClusterInfoSample(
        state=fields.get("cluster_state", ""),
        vote_requests=_get_int(fields, f"{messages}-req_sent"),
        votes=_get_int(fields, f"{messages}-ack_sent"),
        bus_bytes=_get_int(fields, "cluster_stats_bytes_sent") if "cluster_stats_bytes_sent" in fields else None,
    )


def parse_node_stats(fields: Mapping[str, str], keys: int, *, is_sync_eligible: bool = True) -> NodeStats:
    """Extract a node's request, CPU, memory, client and replication statistics from the `fields` of INFO.

    `keys`, which is the node's DBSIZE, and `is_sync_eligible` are included in the result.
    """
    server_name = get_server_name(fields)
    version = fields.get(f"{server_name}_version") or fields.get("redis_version", "")
    is_replica = fields.get("role") == "slave"
    link = fields.get("master_link_status", "") if is_replica else ""
    return NodeStats(
        requests=_get_int(fields, "total_commands_processed"),
        memory=_get_int(fields, "used_memory"),
        keys=keys,
        cpu_s=_get_float(fields, "used_cpu_user") + _get_float(fields, "used_cpu_sys"),
        clients=_get_int(fields, "connected_clients"),
        server=f"{server_name} {version}",
        offset=_get_int(fields, "slave_repl_offset" if is_replica else "master_repl_offset"),
        link="syncing" if fields.get("master_sync_in_progress") == "1" else link,
        sync_waiting_for=tuple(fields.get("sync_waiting_for", "").split()),
        sync_state=fields.get("sync_state", ""),
        sync_replica_ids=tuple(fields.get("sync_replica_ids", "").split()),
        is_sync_eligible=is_sync_eligible,
        zone=fields.get("availability_zone", ""),
        hits=_get_int(fields, "keyspace_hits"),
        misses=_get_int(fields, "keyspace_misses"),
        evictions=_get_int(fields, "evicted_keys"),
        maxmemory=_get_int(fields, "maxmemory"),
        maxmemory_policy=fields.get("maxmemory_policy", "noeviction"),
        period=tuple(fields[name] for name in _PERIOD_FIELDS if name in fields),
    )


def _get_int(fields: Mapping[str, str], name: str) -> int:
    """Return the field `name` as an integer, or 0 if it is missing or not a number."""
    text = fields.get(name, "")
    return int(text) if text.isdecimal() else 0


def _get_float(fields: Mapping[str, str], name: str) -> float:
    """Return the field `name` as a float, or 0.0 if it is missing or not a number."""
    try:
        return float(fields.get(name, ""))
    except ValueError:
        return 0.0
