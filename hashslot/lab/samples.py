"""A sample of a cluster's state at one moment, with what the lab draws and animates. No I/O."""

from collections.abc import Mapping, Sequence
from functools import cached_property
from itertools import groupby
from typing import Any

from msgspec import Struct, field
from msgspec.structs import replace

from hashslot.admin.remote.remote_cluster import reply_to_dict
from hashslot.cluster.slots import expand_ranges
from hashslot.formats.host_port import HostPort
from hashslot.health.observed import (
    NodesReply,
    ObservedCluster,
    ObservedNode,
    merge_observed_nodes,
)

MIGRATION_QUERIES = (("CLUSTER", "GETSLOTMIGRATIONS"), ("CLUSTER", "MIGRATION", "STATUS", "ALL"))
"""Commands that list atomic slot migrations. Valkey 9 and hashslot support the first, Redis 8.4 the second."""
_EXPORT_OPERATIONS = ("EXPORT", "migrate")
_FINISHED_STATES = ("success", "completed", "failed", "cancelled", "canceled")


class ClusterSample(Struct, frozen=True, dict=True):
    """The state of all nodes, keyed by ID, at `at_s` seconds after the lab started.

    `flags` has the failure flags ("fail" and "fail?") of each node that has any, each with the ID of one peer that sets it.
    `moving` maps each migrating slot to the IDs of its source and target. `handed_over` maps each slot that its source has
    just given up, and that no node claims yet, to the ID of its target.
    """

    at_s: float
    observed: ObservedCluster = field(default_factory=lambda: ObservedCluster({}))
    flags: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    moving: Mapping[int, tuple[str, str]] = field(default_factory=dict)
    handed_over: Mapping[int, str] = field(default_factory=dict)

    @cached_property
    def nodes(self) -> dict[str, ObservedNode]:
        """The members whose address is known, in the order of addresses."""
        return {node.id: node for node in self.observed.members.values() if "noaddr" not in node.entry.flags}

    def describe_state(self, node: str) -> str:
        """Return "up", "suspected" (PFAIL), "failed" (FAIL) or "silent" (not responding, but not yet flagged by a peer)."""
        if flags := self.flags.get(node):
            return "failed" if "fail" in flags else "suspected"
        return "up" if self.nodes[node].is_reachable else "silent"

    @cached_property
    def owners(self) -> list[str]:
        """The owner's ID for each slot, or "" if it has none among `nodes`."""
        nodes = self.nodes
        owners = [owner if owner in nodes else "" for owner in self.observed.owners]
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
        serving = {node.id for node in self.observed.reachable_nodes if node.is_serving}
        return [(start, end) for start, end, owner in self.ranges if owner not in serving]


def build_sample(
    at_s: float,
    responding: Sequence[ObservedNode],
    previous: ClusterSample,
    migrations: Mapping[int, tuple[str, str]] | None = None,
) -> ClusterSample:
    """Return the state at time `at_s` of the cluster with the `responding` nodes.

    If no node responded, the `previous` topology is kept with every node marked as not responding. `migrations` maps
    slots in atomic migration to their (source ID, target ID). They are polled separately and may be stale, so one is
    kept only if its source still owns the slot.
    """
    if not responding:
        silent = {node.id: ObservedNode(node.entry, node.host, error="no answer") for node in previous.nodes.values()}
        return ClusterSample(at_s, ObservedCluster(silent), previous.flags, previous.moving)
    observed = merge_observed_nodes(responding)
    views = [node.view for node in observed.reachable_nodes if node.view]
    sample = ClusterSample(at_s, observed, _collect_failure_flags(views), _find_open_slots(views))
    if "" in sample.owners and sample.owners != previous.owners:
        sample = replace(sample, handed_over=_find_handed_over(previous, sample, views))
    active = {
        slot: (source, target)
        for slot, (source, target) in (migrations or {}).items()
        if sample.owners[slot] == source and sample.nodes[source].is_reachable
    }
    return replace(sample, moving={**active, **sample.moving}) if active else sample


def _collect_failure_flags(views: Sequence[NodesReply]) -> dict[str, dict[str, str]]:
    """Return the `flags` of a sample. A failed node's own opinion is left out: if partitioned, it suspects all others."""
    reports = [(view.myself, entry) for view in views for entry in view.nodes.values() if entry.id != view.myself]
    failed = {entry.id for _, entry in reports if "fail" in entry.flags}
    flags: dict[str, dict[str, str]] = {}
    for reporter, entry in reports:
        if reporter not in failed:
            for flag in entry.flags & {"fail", "fail?"}:
                flags.setdefault(entry.id, {}).setdefault(flag, reporter)
    return flags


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


def fill_in_host(node: ObservedNode) -> ObservedNode:
    """Return `node` at the address that it announces, with the host at which it was reached if it announces none.

    A node does not know its own address until another node has met it.
    """
    entry = node.entry if node.entry.host else replace(node.entry, host=node.host.name)
    return replace(node, entry=entry, host=HostPort(entry.host, entry.port))
