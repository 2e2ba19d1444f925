"""What a cluster looked like at one moment, from what its nodes answered. No I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cached_property
from itertools import groupby
from typing import Any

from msgspec import Struct, field
from msgspec.structs import replace

from hashslot.admin.remote_cluster import reply_to_dict
from hashslot.cluster.admin.observed import NodeEntry, NodesReply
from hashslot.cluster.slots import expand_ranges
from hashslot.gossip.messages import SLOT_COUNT

MIGRATION_QUERIES = (("CLUSTER", "GETSLOTMIGRATIONS"), ("CLUSTER", "MIGRATION", "STATUS", "ALL"))
"""How a node is asked which slots move as a whole: Valkey 9 and hashslot know the first, Redis 8.4 the second."""
_EXPORT_OPERATIONS = ("EXPORT", "migrate")
_FINISHED_STATES = ("success", "completed", "failed", "cancelled", "canceled")


class ClusterInfoSample(Struct, frozen=True):
    """What CLUSTER INFO of one node says. Counted since its start: polls (votes asked for), votes (given), and bus_bytes
    (sent; None where they are not told)."""

    state: str = ""
    vote_requests: int = 0
    votes: int = 0
    bus_bytes: int | None = None


class NodeStats(Struct, frozen=True):
    """What INFO of one node says. requests and cpu_s are counted since its start. offset: in the stream. memory: bytes."""

    requests: int = 0
    cpu_s: float = 0.0
    memory: int = 0
    keys: int = 0
    clients: int = 0
    offset: int = 0
    link: str = ""
    server: str = ""


class NodeSample(Struct, frozen=True):
    """One node. seen: as it describes itself, or as others do when it does not answer. flags: what others say of it.
    doubter: the id of one that suspects it, "" for none."""

    entry: NodeEntry
    is_responding: bool
    flags: frozenset[str]
    cluster_info: ClusterInfoSample
    suspected_by: str = ""

    @property
    def name(self) -> str:
        """127.0.0.1:7000"""
        return f"[{self.entry.host}]:{self.entry.port}" if ":" in self.entry.host else f"{self.entry.host}:{self.entry.port}"

    @property
    def state(self) -> str:
        """How it is: up, suspected, failed or silent (it does not answer, and nobody else has noticed)."""
        if "fail" in self.flags:
            return "failed"
        if "fail?" in self.flags:
            return "suspected"
        return "up" if self.is_responding else "silent"


class ClusterSample(Struct, frozen=True, dict=True):
    """All nodes by id. at_s: seconds since the lab began. moving: open slots, and from whom to whom they go."""

    at_s: float
    nodes: Mapping[str, NodeSample] = field(default_factory=dict)
    moving: Mapping[int, tuple[str, str]] = field(default_factory=dict)

    @cached_property
    def owners(self) -> list[str]:
        """The id of each slot's owner, "" for none. Of several that claim a slot the one with the greatest epoch has it."""
        owners = [""] * SLOT_COUNT
        primaries = [one.entry for one in self.nodes.values() if one.entry.is_primary]
        for seen in sorted(primaries, key=lambda one: (one.config_epoch, one.id)):
            for start, end in seen.slots:
                owners[start : end + 1] = [seen.id] * (end - start + 1)
        return owners

    @cached_property
    def ranges(self) -> list[tuple[int, int, str]]:
        """First slot, last slot and owner of each run of slots, from slot 0 to the last one."""
        found, start = [], 0
        for owner, run in groupby(self.owners):
            end = start + sum(1 for _ in run)
            found.append((start, end - 1, owner))
            start = end
        return found

    @cached_property
    def slot_counts(self) -> dict[str, int]:
        """How many slots each owner has."""
        shares: dict[str, int] = {}
        for start, end, owner in self.ranges:
            if owner:
                shares[owner] = shares.get(owner, 0) + end - start + 1
        return shares

    def is_serving(self, node: str) -> bool:
        """Whether a client that asks this owner gets an answer."""
        one = self.nodes.get(node)
        return one is not None and one.is_responding and one.entry.is_primary and one.cluster_info.state == "ok"


def build_sample(
    at_s: float,
    answers: Sequence[tuple[NodesReply, ClusterInfoSample]],
    before: ClusterSample,
    transit: Mapping[int, tuple[str, str]] | None = None,
) -> ClusterSample:
    """What the nodes that answered say together. Without any of them all is as it was, as far as anybody can tell.

    transit: slots that move as a whole, which a node may have been asked for a moment earlier.
    """
    if not answers:
        return ClusterSample(
            at_s, {node: replace(one, is_responding=False) for node, one in before.nodes.items()}, before.moving
        )
    if any(len(view.nodes) > 1 for view, _ in answers):
        answers = [one for one in answers if len(one[0].nodes) > 1]  # A node that was removed knows only itself.
    standings: dict[str, ClusterInfoSample] = {view.myself: standing for view, standing in answers}
    out = {seen.id for view, _ in answers for seen in view.nodes.values() if "fail" in seen.flags and seen.id != view.myself}
    told: dict[str, NodeEntry] = {}
    flags: dict[str, set[str]] = {}
    doubters: dict[str, str] = {}
    moving: dict[int, tuple[str, str]] = {}
    for view, _ in answers:
        for seen in view.nodes.values():
            if not seen.is_member or "noaddr" in seen.flags:
                continue
            if seen.id == view.myself:
                told[seen.id] = seen
                continue
            if view.myself not in out:  # One that is cut off suspects all others.
                flags.setdefault(seen.id, set()).update(seen.flags & {"fail", "fail?"})
                if "fail?" in seen.flags:
                    doubters.setdefault(seen.id, view.myself)
            known = told.get(seen.id)
            if seen.id not in standings and (known is None or seen.config_epoch > known.config_epoch):
                told[seen.id] = seen
        moving |= {slot: (view.myself, to) for slot, to in view.migrating.items()}
        moving |= {slot: (source, view.myself) for slot, source in view.importing.items() if slot not in moving}
    nodes = {
        node: NodeSample(
            seen,
            node in standings,
            frozenset(flags.get(node, ())),
            standings.get(node, ClusterInfoSample()),
            doubters.get(node, ""),
        )
        for node, seen in sorted(told.items(), key=lambda one: (one[1].host, one[1].port))
    }
    look = ClusterSample(at_s, nodes, moving)
    going = {
        slot: way for slot, way in (transit or {}).items() if look.owners[slot] == way[0] and nodes[way[0]].is_responding
    }
    return replace(look, moving={**going, **moving}) if going else look


def parse_slot_migrations(reply: Any) -> dict[int, tuple[str, str]]:
    """From a node's answer to one of TRANSIT_QUESTIONS: its slots that are on their way, from whom and to whom."""
    moving: dict[int, tuple[str, str]] = {}
    for job in reply:
        told = reply_to_dict(job)
        if told.get("operation") in _EXPORT_OPERATIONS and told.get("state") not in _FINISHED_STATES:
            ranges = [tuple(map(int, one.split("-"))) for one in (told.get("slot_ranges") or told.get("slots", "")).split()]
            way = told.get("source_node") or told.get("source", ""), told.get("target_node") or told.get("dest", "")
            moving |= dict.fromkeys(expand_ranges([(one[0], one[-1]) for one in ranges]), way)
    return moving


def fill_in_host(view: NodesReply, host: str) -> NodesReply:
    """The view of a node that was reached there: one that nobody has met yet does not know its own address."""
    me = view.nodes[view.myself]
    return view if me.host else replace(view, nodes={**view.nodes, me.id: replace(me, host=host)})


def parse_cluster_info(fields: Mapping[str, str]) -> ClusterInfoSample:
    """From the fields of CLUSTER INFO."""
    messages = "cluster_stats_messages_auth"
    return ClusterInfoSample(
        state=fields.get("cluster_state", ""),
        vote_requests=_get_int(fields, f"{messages}-req_sent"),
        votes=_get_int(fields, f"{messages}-ack_sent"),
        bus_bytes=_get_int(fields, "cluster_stats_bytes_sent") if "cluster_stats_bytes_sent" in fields else None,
    )


def parse_node_stats(fields: Mapping[str, str], keys: int) -> NodeStats:
    """From the fields of INFO."""
    kind = fields.get("server_name", "redis")
    version = fields.get(f"{kind}_version") or fields.get("redis_version", "")
    replica = fields.get("role") == "slave"
    link = fields.get("master_link_status", "") if replica else ""
    return NodeStats(
        requests=_get_int(fields, "total_commands_processed"),
        memory=_get_int(fields, "used_memory"),
        keys=keys,
        cpu_s=_get_float(fields, "used_cpu_user") + _get_float(fields, "used_cpu_sys"),
        clients=_get_int(fields, "connected_clients"),
        server=f"{kind} {version}",
        offset=_get_int(fields, "slave_repl_offset" if replica else "master_repl_offset"),
        link="syncing" if fields.get("master_sync_in_progress") == "1" else link,
    )


def _get_int(fields: Mapping[str, str], name: str) -> int:
    text = fields.get(name, "")
    return int(text) if text.isdecimal() else 0


def _get_float(fields: Mapping[str, str], name: str) -> float:
    try:
        return float(fields.get(name, ""))
    except ValueError:
        return 0.0
