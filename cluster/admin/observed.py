"""A cluster as its own nodes describe it, gathered from outside: what every plan of the admin tools is made from.

Nodes may contradict each other, which is exactly what the tools look for. So a `Picture` keeps what each node said
(`View`, one CLUSTER NODES reply) and answers by the rule by which nodes settle it among themselves: of several that claim
a slot, the one with the greatest config epoch has it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from functools import cached_property

from msgspec import Struct, field

from hashslot.cluster.slots import SlotRange, expand_ranges, slots_to_ranges
from hashslot.gossip.ids import BUS_PORT_OFFSET, NodeId, is_id
from hashslot.gossip.messages import SLOT_COUNT

_OPEN_SLOT = re.compile(r"\[([0-9]{1,5})-([<>])-([0-9a-f]{40})\]", re.ASCII)
_MIN_FIELDS = 8
_MIN_ID_PREFIX_LENGTH = 4
"""Fewer characters of an id are taken for a mistake: a port or a name."""


class NodesReplyError(Exception):
    """A node's reply is no description of a cluster; the text says what is wrong with it."""


class NodeLookupError(Exception):
    """No node, or more than one, goes by the name that was given; the text lists those there are."""


class NodeEntry(Struct, frozen=True):
    """One node as another (or itself) describes it: a line of CLUSTER NODES. flags: in Redis's words, "master", "fail?"."""

    id: NodeId
    host: str
    port: int
    bus_port: int
    flags: frozenset[str]
    primary: NodeId | None = None
    config_epoch: int = 0
    connected: bool = True
    slots: tuple[SlotRange, ...] = ()
    hostname: str = ""

    @property
    def is_primary(self) -> bool:
        return "master" in self.flags

    @property
    def is_member(self) -> bool:
        """Whether it is known by its lasting id: one in handshake is not yet."""
        return "handshake" not in self.flags


class NodesReply(Struct, frozen=True):
    """One node's description of the cluster. migrating, importing: its open slots and the nodes at their other ends."""

    myself: NodeId
    nodes: Mapping[NodeId, NodeEntry]
    migrating: Mapping[int, NodeId] = field(default_factory=dict)
    importing: Mapping[int, NodeId] = field(default_factory=dict)

    def slot_owners(self) -> list[NodeId | None]:
        """The owner of each slot in this node's eyes."""
        owners: list[NodeId | None] = [None] * SLOT_COUNT
        for node in self.nodes.values():
            for start, end in node.slots:
                owners[start : end + 1] = [node.id] * (end - start + 1)
        return owners


def parse_nodes_reply(text: str) -> NodesReply:
    """A CLUSTER NODES reply of Redis 4 or later, of Valkey or of ours. PictureError when it is none."""
    nodes: dict[NodeId, NodeEntry] = {}
    opened: dict[str, dict[int, NodeId]] = {">": {}, "<": {}}
    myself: NodeId | None = None
    for line in text.splitlines():
        fields = line.split()
        if not fields:
            continue
        if len(fields) < _MIN_FIELDS or not is_id(fields[0]):
            raise NodesReplyError(f"{line[:80]!r} is no line of CLUSTER NODES")
        seen = _parse_node_entry(fields)
        nodes[seen.id] = seen
        if "myself" in seen.flags:
            myself = seen.id
            for word in fields[_MIN_FIELDS:]:
                if match := _OPEN_SLOT.fullmatch(word):
                    opened[match[2]][int(match[1])] = NodeId(match[3])
    if myself is None:
        raise NodesReplyError("CLUSTER NODES names no node as myself")
    return NodesReply(myself, nodes, migrating=opened[">"], importing=opened["<"])


def _parse_node_entry(fields: list[str]) -> NodeEntry:
    where, *names = fields[1].split(",")
    client, _, bus = where.partition("@")
    host, _, port_text = client.rpartition(":")
    try:
        port = int(port_text)
        ranges = [_parse_range(word) for word in fields[_MIN_FIELDS:] if not word.startswith("[")]
        bus_port, epoch = int(bus) if bus else port + BUS_PORT_OFFSET, int(fields[6])
    except ValueError:
        raise NodesReplyError(f"{' '.join(fields)[:80]!r} is no line of CLUSTER NODES") from None
    return NodeEntry(
        id=NodeId(fields[0]),
        host=host,
        port=port,
        bus_port=bus_port,
        flags=frozenset(fields[2].split(",")),
        primary=NodeId(fields[3]) if is_id(fields[3]) else None,
        config_epoch=epoch,
        connected=fields[7] == "connected",
        slots=tuple(ranges),
        hostname=names[0] if names and "=" not in names[0] else "",
    )


def _parse_range(word: str) -> SlotRange:
    first, _, last = word.partition("-")
    start, end = int(first), int(last or first)
    if not 0 <= start <= end < SLOT_COUNT:
        raise ValueError(word)
    return start, end


class HostPort(Struct, frozen=True):
    """Where clients reach a node."""

    name: str
    port: int

    def __str__(self) -> str:
        return f"[{self.name}]:{self.port}" if ":" in self.name else f"{self.name}:{self.port}"


class ObservedNode(Struct, frozen=True):
    """One node of the cluster and what it said when asked.

    view: None when it could not be asked, and `trouble` says why. seen: as it describes itself, else as others do.
    keys: how many it holds, None when unknown. link: of a replica, to its primary: "up", "down" or "". offset: replication
    offset in bytes. server: name and version, "valkey 9.1.2".
    """

    entry: NodeEntry
    host: HostPort
    view: NodesReply | None = None
    error: str = ""
    state: str = ""
    current_epoch: int = 0
    keys: int | None = None
    link_status: str = ""
    offset: int = 0
    nodename: str = ""
    server: str = ""

    @property
    def id(self) -> NodeId:
        return self.entry.id

    @property
    def is_primary(self) -> bool:
        return self.entry.is_primary

    @property
    def is_reachable(self) -> bool:
        return self.view is not None

    @property
    def name(self) -> str:
        """The name for messages: human nodename and address."""
        return f"{self.nodename} ({self.host})" if self.nodename else str(self.host)


class ObservedCluster(Struct, frozen=True, dict=True):
    """All nodes that anybody knows, by id; the one that was asked first comes first."""

    members: Mapping[NodeId, ObservedNode]

    def display_name(self, node: NodeId | None) -> str:
        """How to call this node in a message."""
        if node is None:
            return "nobody"
        member = self.members.get(node)
        return member.name if member else f"{node[:8]} (in nobody's list)"

    @cached_property
    def reachable_nodes(self) -> list[ObservedNode]:
        return [one for one in self.members.values() if one.is_reachable]

    @cached_property
    def primaries(self) -> list[ObservedNode]:
        """All primaries that are not failed, with and without slots, by address."""
        found = [one for one in self.members.values() if one.is_primary and "fail" not in self.reported_flags(one.id)]
        return sorted(found, key=lambda one: (one.host.name, one.host.port))

    def reported_flags(self, node: NodeId) -> set[str]:
        """The flags that other reachable nodes give this one."""
        views = [one.view for one in self.reachable_nodes if one.view and one.id != node]
        return {flag for view in views if node in view.nodes for flag in view.nodes[node].flags}

    def is_reported_down(self, node: NodeId) -> bool:
        """Whether another node can not reach it either. Else it may well serve, and only this tool can not reach it."""
        return not self.reported_flags(node).isdisjoint({"fail", "fail?", "noaddr"})

    def replicas_of(self, primary: NodeId) -> list[ObservedNode]:
        return [one for one in self.members.values() if not one.is_primary and one.entry.primary == primary]

    @cached_property
    def claims(self) -> list[list[NodeId]]:
        """Claims to each slot: reachable primaries claim for themselves, the others as a reachable node describes them."""
        claims: list[list[NodeId]] = [[] for _ in range(SLOT_COUNT)]
        for member in self.members.values():
            if member.is_primary:
                for slot in expand_ranges(member.entry.slots):
                    claims[slot].append(member.id)
        return claims

    @cached_property
    def owners(self) -> list[NodeId | None]:
        """The owner of each slot: of those that claim it, the one with the greatest config epoch (then the least id)."""
        return [min(claim, key=self._claim_priority) if claim else None for claim in self.claims]

    def _claim_priority(self, node: NodeId) -> tuple[int, NodeId]:
        # In a collision of epochs the node with the lesser id takes a new, greater one.
        return -self.members[node].entry.config_epoch, node

    @cached_property
    def slots(self) -> dict[NodeId, list[int]]:
        """The slots of every primary that is not failed or that owns some, ascending."""
        slots: dict[NodeId, list[int]] = {one.id: [] for one in self.primaries}
        for slot, owner in enumerate(self.owners):
            if owner is not None:
                slots.setdefault(owner, []).append(slot)
        return slots

    def slot_ranges(self, node: NodeId) -> list[SlotRange]:
        """The slots of a node as the fewest ranges."""
        return slots_to_ranges(self.slots.get(node, []))

    def find_node(self, name: str) -> ObservedNode:
        """The node of this name: an id or a prefix that only one id has, HOST:PORT, a port that only one has, or a human
        nodename.

        UnknownName when it fits none or several.
        """
        everybody = self.members.values()
        text = name.strip()
        exact = [
            one
            for one in everybody
            if text in (one.id, str(one.host), one.nodename, f"{one.entry.host}:{one.entry.port}")
            or (one.entry.hostname and text in (one.entry.hostname, f"{one.entry.hostname}:{one.entry.port}"))
            or (text.startswith("localhost:") and str(one.host) == text.replace("localhost", "127.0.0.1", 1))
        ]
        found = exact if text else []
        if not found and text.isdecimal():
            by_port = [one for one in everybody if str(one.host.port) == text]
            found = by_port if len(by_port) == 1 else []
        if not found and len(text) >= _MIN_ID_PREFIX_LENGTH:
            found = [one for one in everybody if one.id.startswith(text.lower())]
        if len(found) == 1:
            return found[0]
        if found:
            raise NodeLookupError(
                f"{name!r} fits several nodes: {_format_node_list(found)}; give more of the id, or HOST:PORT"
            )
        raise NodeLookupError(f"no node is called {name!r}; there are: {_format_node_list(everybody)}")


def _format_node_list(members: Iterable[ObservedNode]) -> str:
    return ", ".join(f"{one.name} {one.id[:8]}" for one in members)
