"""The cluster as observed from outside: every node's CLUSTER NODES reply. All admin plans are computed from this.

Nodes may contradict each other, which is what the checks look for. So `ObservedCluster` keeps each node's own reply
(`NodesReply`), and resolves conflicts as the nodes do: among several that claim a slot, the highest config epoch wins.
"""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import cached_property

from msgspec import Struct, field

from hashslot.cluster.outage_advice import Reason, find_wait_reason
from hashslot.cluster.slots import SlotRange, expand_ranges, slots_to_ranges
from hashslot.formats.host_port import HostPort, split_host_port
from hashslot.gossip.ids import BUS_PORT_OFFSET, NodeId, is_id
from hashslot.gossip.messages import SLOT_COUNT

_OPEN_SLOT = re.compile(r"\[([0-9]{1,5})-([<>])-([0-9a-f]{40})\]", re.ASCII)
_MIN_FIELDS = 8
_MIN_ID_PREFIX_LENGTH = 4
"""Shorter names are not matched as ID prefixes, since they are more likely a mistyped port or name."""


class NodesReplyError(Exception):
    """A CLUSTER NODES reply is malformed. The message says how."""


class NodeLookupError(Exception):
    """A name matches no node, or more than one. The message lists the candidates."""


class NodeEntry(Struct, frozen=True):
    """One line of a CLUSTER NODES reply. `flags` holds Redis's flag names, such as "master" and "fail?"."""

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
    awaits_pong: bool = False
    """Whether a ping is unanswered. A lost link counts as one, until the node answers on a new link."""

    @property
    def is_primary(self) -> bool:
        """Whether this CLUSTER NODES line has the `master` flag."""
        return "master" in self.flags

    @property
    def is_member(self) -> bool:
        """Whether the node has completed its handshake, so that `id` is its real ID."""
        return "handshake" not in self.flags


class NodesReply(Struct, frozen=True):
    """One node's parsed CLUSTER NODES reply. `migrating` and `importing` map its open slots to the peer node."""

    myself: NodeId
    nodes: Mapping[NodeId, NodeEntry]
    migrating: Mapping[int, NodeId] = field(default_factory=dict)
    importing: Mapping[int, NodeId] = field(default_factory=dict)

    def slot_owners(self) -> list[NodeId | None]:
        """Return the owner of each slot according to this reply, indexed by slot. Unassigned slots are None."""
        owners: list[NodeId | None] = [None] * SLOT_COUNT
        for node in self.nodes.values():
            for start, end in node.slots:
                owners[start : end + 1] = [node.id] * (end - start + 1)
        return owners


def parse_nodes_reply(text: str) -> NodesReply:
    """Parse a CLUSTER NODES reply from hashslot, Valkey, or Redis 4 or later.

    Raises: NodesReplyError if it is malformed.
    """
    nodes: dict[NodeId, NodeEntry] = {}
    open_slots: dict[str, dict[int, NodeId]] = {">": {}, "<": {}}
    myself: NodeId | None = None
    for line in text.splitlines():
        fields = line.split()
        if not fields:
            continue
        if len(fields) < _MIN_FIELDS or not is_id(fields[0]):
            raise NodesReplyError(f"{line[:80]!r} is not a valid CLUSTER NODES line")
        entry = _parse_node_entry(fields)
        nodes[entry.id] = entry
        if "myself" in entry.flags:
            myself = entry.id
            for token in fields[_MIN_FIELDS:]:
                if match := _OPEN_SLOT.fullmatch(token):
                    open_slots[match[2]][int(match[1])] = NodeId(match[3])
    if myself is None:
        raise NodesReplyError("the CLUSTER NODES reply has no node flagged myself")
    return NodesReply(myself, nodes, migrating=open_slots[">"], importing=open_slots["<"])


def _parse_node_entry(fields: list[str]) -> NodeEntry:
    """Parse the whitespace-separated `fields` of one CLUSTER NODES line.

    Raises: NodesReplyError if a port, epoch or slot range is malformed.
    """
    address, *names = fields[1].split(",")
    client, _, bus = address.partition("@")
    try:
        host, port = split_host_port(client)
        ranges = [_parse_range(token) for token in fields[_MIN_FIELDS:] if not token.startswith("[")]
        bus_port = int(bus) if bus else port + BUS_PORT_OFFSET
        epoch = int(fields[6])
    except ValueError:
        raise NodesReplyError(f"{' '.join(fields)[:80]!r} is not a valid CLUSTER NODES line") from None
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
        awaits_pong=fields[4] != "0",
    )


def _parse_range(text: str) -> SlotRange:
    """Parse `5` or `5-9` into an inclusive slot range.

    Raises: ValueError if it is malformed or out of range.
    """
    first, _, last = text.partition("-")
    start, end = int(first), int(last or first)
    if not 0 <= start <= end < SLOT_COUNT:
        raise ValueError(text)
    return start, end


class BusLogin(Struct, frozen=True):
    """The state of a node's bus login, from INFO cluster."""

    is_required: bool
    is_open: bool
    """Whether the node has a password, and yet neither that nor TLS protects its bus."""
    waiting_for: tuple[NodeId, ...] = ()
    """The members that have not logged in with a present password."""
    refusal: str = ""
    """Why it has just refused a link, if it has."""


class ObservedNode(Struct, frozen=True):
    """One node of the cluster, and what it reported when queried."""

    entry: NodeEntry
    """The node as it describes itself or, if it is unreachable, as another node does."""
    host: HostPort
    """The address at which this tool reaches it."""
    view: NodesReply | None = None
    """Its CLUSTER NODES reply. None if it could not be queried."""
    error: str = ""
    """Why it could not be queried. "" if it could."""
    state: str = ""
    """Its `cluster_state`."""
    current_epoch: int = 0
    keys: int | None = None
    """The number of keys that it holds, in all databases. None if unknown."""
    link_status: str = ""
    """A replica's replication link: "up", "down" or "syncing". "" for a primary or if unknown."""
    offset: int = 0
    """The replication offset in bytes."""
    history: int = 0
    """The number of the history that its data belongs to, or 0 if it has none."""
    nodename: str = ""
    server: str = ""
    """The server's name and version, such as "valkey 9.1.2"."""
    sync_state: str = ""
    """Its `sync_state` in INFO replication, such as "active" or "in-sync". "" unless it replicates synchronously."""
    sync_warnings: tuple[str, ...] = ()
    """Its `sync_warnings` in INFO replication."""
    sync_waiting_for: tuple[NodeId, ...] = ()
    """The nodes that it waits for, from INFO replication."""
    voter_count: int = 0
    """The number of shards in its voter list. 0 unless it replicates synchronously."""
    zone: str = ""
    """Its `availability_zone` in INFO server. "" if it has none, or could not be queried."""
    is_serving: bool = False
    is_loading: bool = False
    is_directory_deleted: bool = False
    has_files_set_aside: bool = False
    """Whether it keeps the files of data that a full sync has replaced."""
    has_lost_writes_set_aside: bool = False
    """Whether those have writes that its shard lacks, and may have acknowledged. `discarded.py` reports that."""
    short_undo_window_s: int | None = None
    """How far its retained AOFs reach back, if it has had to delete some early."""
    has_aof_error: bool = False
    """Whether its last write to the append-only file has failed."""
    has_snapshot_error: bool = False
    """Whether its last background save has failed."""
    down_reason: Reason | None = None
    """Its `cluster_down_reason` in INFO cluster. None if it serves, or is Redis or Valkey."""
    down_waiting_for: tuple[NodeId, ...] = ()
    write_error: str = ""
    """The error code with which it refuses writes to its slots, such as "MISCONF". "" if it accepts them."""
    unknown_replicas: tuple[str, ...] = ()
    """The addresses of the cluster nodes that replicate it, but that it does not know as members."""
    bus_login: BusLogin | None = None
    """None if it cannot log in on the bus, because it is Redis, Valkey or an older version."""
    internal_address: HostPort | None = None
    """Its own address, if `entry` has another one, which it announces to clients (`cluster-announce-client-*`)."""

    @property
    def own_address(self) -> HostPort:
        """The address at which the other nodes reach it, as MIGRATE and CLUSTER MEET need it."""
        return self.internal_address or HostPort(self.entry.host, self.entry.port)

    @property
    def id(self) -> NodeId:
        """The node's 40-character cluster ID."""
        return self.entry.id

    @property
    def is_primary(self) -> bool:
        """Whether the node is a primary, by its own report or, if it is unreachable, by another node's."""
        return self.entry.is_primary

    @property
    def is_reachable(self) -> bool:
        """Whether the node answered this tool's queries."""
        return self.view is not None

    @property
    def has_certificate_error(self) -> bool:
        """Whether the node runs, but it or this tool has rejected the other's certificate."""
        return "certificate" in self.error

    @property
    def is_receiving_data(self) -> bool:
        """Whether the node is loading its files or a full sync, which takes as long as the dataset requires."""
        return self.is_loading or self.link_status == "syncing"

    @property
    def may_hold_replies(self) -> bool:
        """Whether the node may withhold replies, because it is synchronous and waits for other nodes or its AOF.

        Such a node still answers INFO and CLUSTER.
        """
        return bool(self.sync_waiting_for or (self.sync_state and self.has_aof_error))

    @property
    def wait_reason(self) -> Reason | None:
        """Why the node does not serve, or not synchronously. None if it does, or does not say."""
        return self.down_reason or find_wait_reason(self.sync_state or "off", has_awaited=bool(self.sync_waiting_for))

    @property
    def awaited(self) -> tuple[NodeId, ...]:
        """The nodes whose answers would end `wait_reason`."""
        return self.down_waiting_for if self.down_reason else self.sync_waiting_for

    @property
    def name(self) -> str:
        """The node's name in messages: its address, preceded by its human-readable name if it has one."""
        if not self.host.name:  # Another node has answered at its address.
            return f"the node {self.id[:8]}"
        return f"{self.nodename} ({self.host})" if self.nodename else str(self.host)


def choose_best_copy(shard: Collection[ObservedNode]) -> ObservedNode:
    """Return the node of `shard`, which must not be empty, that should serve it: by the nodes' own ranking of copies.

    As in an election, members of the in-sync set come first. Of equal copies, the one with the most keys wins.
    """
    from hashslot.cluster.failover.copies import Copy  # Imported late, because it loads the whole state machine.

    candidates = [member for member in shard if member.sync_state == "in-sync"] or shard
    copies = {member.id: Copy(member.history, member.offset, member.offset) for member in candidates}
    best, *others = sorted(candidates, key=lambda member: -(member.keys or 0))
    for member in others:
        if copies[member.id].is_better_than(copies[best.id]):
            best = member
    return best


def get_server_name(fields: Mapping[str, str]) -> str:
    """Return the program whose INFO has `fields`, such as "redis". A node that emulates Valkey is still "hashslot"."""
    return "hashslot" if "hashslot_version" in fields else fields.get("server_name", "redis")


def build_observed_node(host: HostPort, view: NodesReply, fields: Mapping[str, str]) -> ObservedNode:
    """Build the `ObservedNode` for `host` from its CLUSTER NODES reply `view` and its INFO and CLUSTER INFO `fields`."""
    kind = get_server_name(fields)
    version = fields.get(f"{kind}_version") or fields.get("redis_version", "")
    is_undo_window_short = fields.get("cluster_undo_window_short") == "1"
    link_status = "syncing" if fields.get("master_sync_in_progress") == "1" else fields.get("master_link_status", "")
    return ObservedNode(
        entry=view.nodes[view.myself],
        host=host,
        view=view,
        state=fields.get("cluster_state", ""),
        current_epoch=int(fields.get("cluster_current_epoch", 0)),
        link_status=link_status if fields.get("role") == "slave" else "",
        offset=int(fields.get("slave_repl_offset") or fields.get("master_repl_offset") or 0),
        history=int(fields.get("cluster_history", 0)),
        server=f"{kind} {version}".strip(),
        sync_state=fields.get("sync_state", "").replace("off", ""),
        sync_warnings=tuple(fields.get("sync_warnings", "").split()),
        sync_waiting_for=tuple(map(NodeId, fields.get("sync_waiting_for", "").split())),
        voter_count=int(fields.get("sync_voters", 0)),
        zone=fields.get("availability_zone", ""),
        is_serving=is_serving(fields),
        is_loading=fields.get("loading") == "1",
        is_directory_deleted=fields.get("dir_deleted") == "1",
        has_lost_writes_set_aside=fields.get("cluster_lost_writes_set_aside") == "1",
        has_files_set_aside=fields.get("cluster_files_set_aside") == "1",
        short_undo_window_s=int(fields["cluster_undo_window_seconds"]) if is_undo_window_short else None,
        has_aof_error=has_aof_error(fields),
        has_snapshot_error=fields.get("rdb_last_bgsave_status") == "err",
        down_reason=parse_down_reason(fields),
        down_waiting_for=tuple(map(NodeId, fields.get("cluster_down_waiting_for", "").split())),
        write_error=fields.get("cluster_write_error", ""),
        unknown_replicas=tuple(fields.get("cluster_unknown_replicas", "").split()),
        bus_login=_parse_bus_login(fields),
    )


def _parse_bus_login(fields: Mapping[str, str]) -> BusLogin | None:
    """Return the state of the bus login in the INFO `fields`, or None if they have none."""
    if "cluster_bus_requires_login" not in fields:
        return None
    return BusLogin(
        is_required=fields["cluster_bus_requires_login"] == "1",
        is_open=fields["cluster_bus_open"] == "1",
        waiting_for=tuple(map(NodeId, fields.get("cluster_bus_login_waiting_for", "").split())),
        refusal=fields.get("cluster_bus_refusal", ""),
    )


def is_serving(fields: Mapping[str, str]) -> bool:
    """Return whether a node or a standalone server with the INFO and CLUSTER INFO `fields` answers requests for keys."""
    return fields.get("cluster_state") != "fail" and fields.get("loading") != "1" and fields.get("sync_state") != "pending"


def parse_down_reason(fields: Mapping[str, str]) -> Reason | None:
    """Return the `cluster_down_reason` in the INFO `fields`, or None if there is none that this version knows."""
    return next((reason for reason in Reason if reason == fields.get("cluster_down_reason")), None)


WRITE_SETTINGS = ("save", "stop-writes-on-bgsave-error", "min-replicas-to-write", "min-sync-replicas")
"""The settings that `infer_write_error` needs."""


def may_hide_write_error(fields: Mapping[str, str]) -> bool:
    """Return whether a primary with the INFO `fields` may refuse writes without saying so, as Redis and Valkey do."""
    if "cluster_writes_refused" in fields:
        return False
    counts_replicas = "min_slaves_good_slaves" in fields or fields.get("sync_state") == "active"
    return counts_replicas or fields.get("rdb_last_bgsave_status") == "err"


def infer_write_error(fields: Mapping[str, str], settings: Mapping[str, str]) -> str:
    """Return the error code with which a primary with the INFO `fields` and the `settings` refuses writes, or ""."""
    stops_writes = settings.get("save") and settings.get("stop-writes-on-bgsave-error") == "yes"
    if stops_writes and fields.get("rdb_last_bgsave_status") == "err":
        return "MISCONF"
    for count, minimum in (("min_slaves_good_slaves", "min-replicas-to-write"), ("sync_replicas", "min-sync-replicas")):
        if count in fields and int(fields[count]) < int(settings.get(minimum, 0)):
            return "NOREPLICAS"
    return ""


def has_aof_error(fields: Mapping[str, str]) -> bool:
    """Return whether the `fields` of INFO persistence show that the node cannot write its append-only file."""
    return fields.get("aof_enabled") == "1" and fields.get("aof_last_write_status") == "err"


class ObservedCluster(Struct, frozen=True, dict=True):
    """Every node that any queried node knows, by ID. The seed node comes first."""

    members: Mapping[NodeId, ObservedNode]

    @property
    def seed(self) -> ObservedNode:
        """The first node that has answered."""
        return self.reachable_nodes[0]

    def is_outsider(self, member: ObservedNode) -> bool:
        """Return whether `member` answers, but none of the other nodes that answer knows it.

        A node without its own nodes.conf is no witness, because it knows only the members that were planned. Nor is an
        outdated one that `member` does not know either.
        """
        known = member.view.nodes if member.view else {}
        witnesses = [
            other
            for other in self.reachable_nodes
            if other.wait_reason is not Reason.INQUIRING
            and (other.id in known or other.current_epoch >= member.current_epoch)
        ]
        views = [other.view for other in witnesses if other.view and other.id != member.id]
        return member.is_reachable and bool(views) and not any(member.id in view.nodes for view in views)

    def display_name(self, node: NodeId | None) -> str:
        """Return the name of `node` for messages: its address, with its human-readable name if it has one.

        Returns "no node" for None, and a shortened ID marked "(unknown node)" for an ID that no node knows.
        """
        if node is None:
            return "no node"
        member = self.members.get(node)
        return member.name if member else f"{node[:8]} (unknown node)"

    @cached_property
    def reachable_nodes(self) -> list[ObservedNode]:
        """The nodes that answered this tool's queries."""
        return [member for member in self.members.values() if member.is_reachable]

    @cached_property
    def primaries(self) -> list[ObservedNode]:
        """All primaries that are not flagged as failed, including those without slots, sorted by address."""
        found = [
            member for member in self.members.values() if member.is_primary and "fail" not in self.reported_flags(member.id)
        ]
        return sorted(found, key=lambda member: (member.host.name, member.host.port))

    def reported_flags(self, node: NodeId) -> set[str]:
        """Return all flags that the other reachable nodes report for `node`."""
        views = [member.view for member in self.reachable_nodes if member.view and member.id != node]
        return {flag for view in views if node in view.nodes for flag in view.nodes[node].flags}

    def has_failed(self, member: ObservedNode) -> bool:
        """Return whether `member` does not answer this tool, or another node flags it as FAIL."""
        return not member.is_reachable or "fail" in self.reported_flags(member.id)

    def is_reported_down(self, node: NodeId) -> bool:
        """Return whether another node flags `node` as failing or without an address.

        If none does, the node may be serving normally and be unreachable only for this tool.
        """
        return not self.reported_flags(node).isdisjoint({"fail", "fail?", "noaddr"})

    def replicas_of(self, primary: NodeId) -> list[ObservedNode]:
        """Return the nodes that replicate `primary`."""
        return [member for member in self.members.values() if not member.is_primary and member.entry.primary == primary]

    @cached_property
    def claims(self) -> list[list[NodeId]]:
        """The primaries that claim each slot, indexed by slot.

        The claims of unreachable nodes come from other nodes' replies.
        """
        claims: list[list[NodeId]] = [[] for _ in range(SLOT_COUNT)]
        for member in self.members.values():
            if member.is_primary:
                for slot in expand_ranges(member.entry.slots):
                    claims[slot].append(member.id)
        return claims

    @cached_property
    def owners(self) -> list[NodeId | None]:
        """The owner of each slot, indexed by slot: the claimant with the highest config epoch, then the
        lowest ID, or None.
        """
        priority = self._claim_priority
        return [claim[0] if len(claim) == 1 else min(claim, key=priority, default=None) for claim in self.claims]

    def _claim_priority(self, node: NodeId) -> tuple[int, NodeId]:
        """Return the sort key of `node` among the nodes that claim the same slot. The winner sorts first.

        The winner has the highest config epoch or, on a tie, the lowest ID.
        """
        # In an epoch collision, the node with the lower ID takes a new, higher epoch.
        return -self.members[node].entry.config_epoch, node

    @cached_property
    def slots(self) -> dict[NodeId, list[int]]:
        """A dict from each primary's ID to the slots that it owns, in ascending order.

        Failed primaries are included only if they own slots.
        """
        slots: dict[NodeId, list[int]] = {member.id: [] for member in self.primaries}
        for slot, owner in enumerate(self.owners):
            if owner is not None:
                slots.setdefault(owner, []).append(slot)
        return slots

    def slot_ranges(self, node: NodeId) -> list[SlotRange]:
        """Return the slots that `node` owns as a minimal list of ranges."""
        return slots_to_ranges(self.slots.get(node, []))

    def find_node(self, name: str) -> ObservedNode:
        """Return the node identified by `name`: an ID, a unique ID prefix, HOST:PORT, a unique port, a hostname or a
        node name. A hostname may lack its last labels, which a DNS search list would add.

        Raises: NodeLookupError if it matches no node or several.
        """
        members = self.members.values()
        found = _match_nodes(name.strip(), members)
        if len(found) == 1:
            return found[0]
        if found:
            raise NodeLookupError(
                f"{name!r} matches several nodes: {_format_node_list(found)}; use a longer ID prefix or HOST:PORT"
            )
        raise NodeLookupError(f"no node matches {name!r}; the nodes are: {_format_node_list(members)}")


def merge_observed_nodes(answering: Sequence[ObservedNode]) -> ObservedCluster:
    """Build an `ObservedCluster` from the nodes that have answered.

    Its members are those of the longest CLUSTER NODES reply, so nodes that have left the cluster are omitted.
    """
    by_id = {member.id: member for member in reversed(answering)}
    views = [member.view.nodes for member in answering if member.view]
    fullest = max(views, key=lambda view: (len(view), any(entry.slots for entry in view.values())), default={})
    members = {}
    for node, entry in fullest.items():
        if entry.is_member:
            members[node] = by_id.get(node) or ObservedNode(entry, HostPort(entry.host, entry.port), error="no answer")
    return ObservedCluster(members)


def _match_nodes(text: str, members: Collection[ObservedNode]) -> list[ObservedNode]:
    """Return the `members` that `text` names, by the most exact kind of name that matches any."""
    if not text:
        return []
    if exact := [member for member in members if text in _list_full_names(member)]:
        return exact
    by_port = [member for member in members if str(member.host.port) == text]
    if len(by_port) == 1:
        return by_port
    by_id_prefix = [member for member in members if member.id.startswith(text.lower())]
    if by_id_prefix and len(text) >= _MIN_ID_PREFIX_LENGTH:
        return by_id_prefix
    return [member for member in members if _is_short_hostname(text, member)]


def _list_full_names(member: ObservedNode) -> list[str]:
    """Return the ID, the addresses and the names of `member`."""
    entry = member.entry
    names = [member.id, str(member.host), member.nodename, f"{entry.host}:{entry.port}"]
    if member.internal_address:
        names.append(str(member.internal_address))
    if entry.hostname:
        names += [entry.hostname, f"{entry.hostname}:{entry.port}"]
    if member.host.name == "127.0.0.1":
        names.append(f"localhost:{member.host.port}")
    return names


def _is_short_hostname(text: str, member: ObservedNode) -> bool:
    """Return whether `text` abbreviates the hostname of `member`, as "node-0" does "node-0.example.com".

    `text` is HOST or HOST:PORT. A port must match too.
    """
    name, colon, port = text.lower().partition(":")
    if not name or (colon and port != str(member.host.port)):
        return False
    return f"{member.entry.hostname}.".lower().startswith(f"{name}.")


def _format_node_list(members: Iterable[ObservedNode]) -> str:
    """Format `members` for an error message, as a comma-separated list of names and short IDs."""
    return ", ".join(f"{member.name} {member.id[:8]}" for member in members)
