"""The cluster as all tools observe it from outside. No I/O.

A tool sends `OBSERVATION_REQUESTS` to a node in any way it likes, and `observe_node` turns the replies into an
`ObservedNode`. To observe something new, add a field to that class and a line to that function.

Nodes may contradict each other, which is what the checks look for. So `ObservedCluster` keeps each node's own reply
(`NodesReply`), and resolves conflicts as the nodes do: among several that claim a slot, the highest config epoch wins.
"""

import re
from collections.abc import Collection, Container, Iterable, Mapping, Sequence
from functools import cached_property, partial
from typing import Any

from msgspec import Struct, field
from msgspec.structs import replace

from hashslot.client.replies import explain_password_error, find_login_refusal, parse_info_fields, reply_to_text
from hashslot.cluster.outage_advice import Reason, find_wait_reason
from hashslot.cluster.slots import SlotRange, expand_ranges, slots_to_ranges
from hashslot.formats.host_port import HostPort, split_host_port
from hashslot.gossip.ids import BUS_PORT_OFFSET, NodeId, is_id
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.health import phases

OBSERVATION_REQUESTS = (("CLUSTER", "NODES"), ("CLUSTER", "INFO"), ("INFO",))
"""INFO gives its default sections. The fields of any request that is appended reach `observe_node` too."""
_CLUSTER_DISABLED = "it is not in cluster mode: start it with cluster-enabled yes"
_DATABASE_KEYS = re.compile(rb"^db[0-9]+:keys=([0-9]+)", re.MULTILINE)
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

    @property
    def role(self) -> tuple[tuple[SlotRange, ...], NodeId | None]:
        """Its slots and its primary, on which all nodes agree once they have exchanged their news."""
        return self.slots, self.primary

    @property
    def slot_count(self) -> int:
        """The number of slots that it claims."""
        return sum(last - first + 1 for first, last in self.slots)


UNKNOWN_ENTRY = NodeEntry(NodeId(""), "", 0, 0, frozenset({"master"}))
"""Stands in for the entry of a standalone primary, or of a node that has not revealed its own."""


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
    """One node or standalone server, and what it reported when queried. A counter is a total since its start."""

    entry: NodeEntry
    """The node as it describes itself or, if it is unreachable, as another node does."""
    host: HostPort
    """The address at which this tool reaches it."""
    view: NodesReply | None = None
    """Its CLUSTER NODES reply. None if it could not be queried. A standalone server knows only itself, with an empty ID."""
    error: str = ""
    """Why it has given no CLUSTER NODES reply. "" if it has."""
    state: str = ""
    """Its `cluster_state`."""
    current_epoch: int = 0
    keys: int | None = None
    """The number of keys that it holds, in all databases. None if unknown."""
    link_status: str = ""
    """A replica's replication link: "up", "down" or "syncing". "" for a primary or if unknown."""
    phase: str = phases.SILENT
    refusal: str = ""
    """The error with which it has refused any request because of the login, or the TLS handshake."""

    # The process
    nodename: str = ""
    server: str = ""
    """The server's name and version, such as "valkey 9.1.2"."""
    pid: int = 0
    run_id: str = ""
    is_shutting_down: bool = False
    zone: str = ""
    """Its `availability_zone` in INFO server. "" if it has none, or could not be queried."""

    # Replication
    primary_address: str = ""
    offset: int = 0
    """The replication offset in bytes."""
    history: int = 0
    """The number of the history that its data belongs to, or 0 if it has none."""
    synced_bytes: int = 0
    """How much of a full sync it has received."""
    online_replicas: int = 0
    good_replicas: int | None = None
    """How many replicas count for `min-replicas-to-write`. None if that is off."""
    sync_mode: str = ""
    """Its `sync_state` in INFO replication, such as "off", "active" or "in-sync". "" for Redis and Valkey."""
    sync_replica_ids: tuple[NodeId, ...] = ()
    """The in-sync set of its shard."""
    sync_warnings: tuple[str, ...] = ()
    """Its `sync_warnings` in INFO replication."""
    sync_waiting_for: tuple[NodeId, ...] = ()
    """The nodes that it waits for, from INFO replication."""
    voter_count: int = 0
    """The number of shards in its voter list. 0 unless it replicates synchronously."""

    # Storage
    loaded_percent: str = "?"
    is_directory_deleted: bool = False
    has_files_set_aside: bool = False
    """Whether it keeps the files of data that a full sync has replaced."""
    has_lost_writes_set_aside: bool = False
    """Whether those have writes that its shard lacks, and may have acknowledged. `discarded.py` reports that."""
    has_no_discarded_sets: bool = False
    """Whether INFO confirms that it keeps no discarded keys."""
    short_undo_window_s: int | None = None
    """How far its retained AOFs reach back, if it has had to delete some early."""
    has_aof: bool = False
    has_aof_error: bool = False
    """Whether its last write to the append-only file has failed."""
    has_snapshot_error: bool = False
    """Whether its last background save has failed."""

    # The cluster
    assigned_slots: int = SLOT_COUNT
    down_reason: Reason | None = None
    """Its `cluster_down_reason` in INFO cluster. None if it serves, or is Redis or Valkey."""
    down_waiting_for: tuple[NodeId, ...] = ()
    write_error: str = ""
    """The error code with which it refuses writes to its slots, such as "MISCONF". "" if it accepts them."""
    reports_write_error: bool = False
    """Redis and Valkey do not, so `infer_write_error` must find theirs."""
    unknown_replicas: tuple[str, ...] = ()
    """The addresses of the cluster nodes that replicate it, but that it does not know as members."""
    bus_login: BusLogin | None = None
    """None if it cannot log in on the bus, because it is Redis, Valkey or an older version."""
    internal_address: HostPort | None = None
    """Its own address, if `entry` has another one, which it announces to clients (`cluster-announce-client-*`)."""
    vote_requests: int = 0
    votes: int = 0
    bus_bytes: int | None = None
    """The bytes that it has sent on the bus, if it reports them."""

    # Load
    requests: int = 0
    cpu_s: float = 0.0
    clients: int = 0
    hits: int = 0
    misses: int = 0
    evictions: int = 0
    memory: int = 0
    maxmemory: int = 0
    maxmemory_policy: str = "noeviction"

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
    def is_clustered(self) -> bool:
        """Whether the node has answered as a cluster node, and not as a standalone server."""
        return self.is_reachable and bool(self.id)

    @property
    def known_nodes(self) -> Mapping[NodeId, NodeEntry]:
        """The entries of its CLUSTER NODES reply. There are none if it is unreachable."""
        return self.view.nodes if self.view else {}

    @property
    def is_serving(self) -> bool:
        """Whether the node answers requests for keys."""
        return self.phase in (phases.UNLINKED, phases.READY)

    @property
    def is_loading(self) -> bool:
        """Whether the node refuses requests until it has loaded its files or a full sync."""
        return self.phase == phases.LOADING

    @property
    def sync_state(self) -> str:
        """Its `sync_mode`, or "" unless it replicates synchronously."""
        return "" if self.sync_mode == "off" else self.sync_mode

    @property
    def can_evict(self) -> bool:
        """Whether the node evicts keys when it is full."""
        return self.maxmemory > 0 and self.maxmemory_policy != "noeviction"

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


def observe_node(host: HostPort, replies: Sequence[Any]) -> ObservedNode:
    """Return the state of the server at `host`, given its `replies` to `OBSERVATION_REQUESTS`. Any may be an error."""
    nodes, *reports = replies
    info = b"\n".join(report for report in reports if isinstance(report, bytes))
    fields, refusal = parse_info_fields(info), find_login_refusal(replies)
    view, error = _parse_view(nodes, fields)
    if view is None:
        return ObservedNode(UNKNOWN_ENTRY, host, error=error, refusal=refusal)
    entry, kind = view.nodes[view.myself], get_server_name(fields)
    version = fields.get(f"{kind}_version") or fields.get("redis_version", "")
    link_status = "syncing" if fields.get("master_sync_in_progress") == "1" else fields.get("master_link_status", "down")
    is_undo_window_short = fields.get("cluster_undo_window_short") == "1"
    count, split_ids = partial(_get_int, fields), partial(_get_ids, fields)
    return ObservedNode(
        entry=entry,
        host=host,
        view=view,
        error=error,
        state=fields.get("cluster_state", ""),
        current_epoch=count("cluster_current_epoch"),
        keys=sum(map(int, _DATABASE_KEYS.findall(info))) if b"# Keyspace" in info else None,
        link_status=link_status if "role" in fields and not entry.is_primary else "",
        phase=phases.find_phase(fields, is_replica=not entry.is_primary),
        refusal=refusal,
        server=f"{kind} {version}".strip(),
        pid=count("process_id"),
        run_id=fields.get("run_id", ""),
        is_shutting_down="shutdown_in_milliseconds" in fields,
        zone=fields.get("availability_zone", ""),
        primary_address=f"{fields['master_host']}:{count('master_port')}" if "master_host" in fields else "",
        offset=count("slave_repl_offset" if "slave_repl_offset" in fields else "master_repl_offset"),
        history=count("cluster_history"),
        synced_bytes=count("master_sync_read_bytes"),
        online_replicas=info.count(b",state=online"),
        good_replicas=count("min_slaves_good_slaves") if "min_slaves_good_slaves" in fields else None,
        sync_mode=fields.get("sync_state", ""),
        sync_replica_ids=split_ids("sync_replica_ids"),
        sync_warnings=tuple(fields.get("sync_warnings", "").split()),
        sync_waiting_for=split_ids("sync_waiting_for"),
        voter_count=count("sync_voters"),
        loaded_percent=fields.get("loading_loaded_perc", "?"),
        is_directory_deleted=fields.get("dir_deleted") == "1",
        has_files_set_aside=fields.get("cluster_files_set_aside") == "1",
        has_lost_writes_set_aside=fields.get("cluster_lost_writes_set_aside") == "1",
        has_no_discarded_sets=fields.get("cluster_discarded_sets") == "0",
        short_undo_window_s=count("cluster_undo_window_seconds") if is_undo_window_short else None,
        has_aof=fields.get("aof_enabled") == "1",
        has_aof_error=fields.get("aof_enabled") == "1" and fields.get("aof_last_write_status") == "err",
        has_snapshot_error=fields.get("rdb_last_bgsave_status") == "err",
        assigned_slots=count("cluster_slots_assigned", SLOT_COUNT),
        down_reason=next((reason for reason in Reason if reason == fields.get("cluster_down_reason")), None),
        down_waiting_for=split_ids("cluster_down_waiting_for"),
        write_error=fields.get("cluster_write_error", ""),
        reports_write_error="cluster_writes_refused" in fields,
        unknown_replicas=tuple(fields.get("cluster_unknown_replicas", "").split()),
        bus_login=_parse_bus_login(fields),
        vote_requests=count("cluster_stats_messages_auth-req_sent"),
        votes=count("cluster_stats_messages_auth-ack_sent"),
        bus_bytes=count("cluster_stats_bytes_sent") if "cluster_stats_bytes_sent" in fields else None,
        requests=count("total_commands_processed"),
        cpu_s=parse_cpu_s(fields),
        clients=count("connected_clients"),
        hits=count("keyspace_hits"),
        misses=count("keyspace_misses"),
        evictions=count("evicted_keys"),
        memory=count("used_memory"),
        maxmemory=count("maxmemory"),
        maxmemory_policy=fields.get("maxmemory_policy", "noeviction"),
    )


def _parse_view(reply: object, fields: Mapping[str, str]) -> tuple[NodesReply | None, str]:
    """Return the `view` and the `error` of a server with this `reply` to CLUSTER NODES, and the INFO `fields`."""
    text = reply_to_text(reply)
    if isinstance(reply, bytes):
        try:
            return parse_nodes_reply(text), ""
        except NodesReplyError as error:
            return None, str(error)
    problem = _CLUSTER_DISABLED if "support disabled" in text else explain_password_error(text) or text.removeprefix("ERR ")
    if not fields:
        return None, problem
    entry = replace(UNKNOWN_ENTRY, flags=frozenset({"slave"})) if fields.get("role") == "slave" else UNKNOWN_ENTRY
    return NodesReply(entry.id, {entry.id: entry}), problem


def _get_int(fields: Mapping[str, str], name: str, default: int = 0) -> int:
    """Return the field `name` as an integer, or `default` if it is missing or not a number, as on some managed services."""
    text = fields.get(name, "")
    return int(text) if text.isdecimal() else default


def _get_ids(fields: Mapping[str, str], name: str) -> tuple[NodeId, ...]:
    """Return the node IDs in the field `name`."""
    return tuple(map(NodeId, fields.get(name, "").split()))


def parse_cpu_s(fields: Mapping[str, str]) -> float:
    """Return the user and system CPU time in the `fields` of INFO cpu, as far as they are numbers."""
    texts = (fields.get(name, "") for name in ("used_cpu_user", "used_cpu_sys"))
    return sum(float(text) for text in texts if text.replace(".", "", 1).isdecimal())


def _parse_bus_login(fields: Mapping[str, str]) -> BusLogin | None:
    """Return the state of the bus login in the INFO `fields`, or None if they have none."""
    if "cluster_bus_requires_login" not in fields:
        return None
    return BusLogin(
        is_required=fields["cluster_bus_requires_login"] == "1",
        is_open=fields["cluster_bus_open"] == "1",
        waiting_for=_get_ids(fields, "cluster_bus_login_waiting_for"),
        refusal=fields.get("cluster_bus_refusal", ""),
    )


WRITE_SETTINGS = ("save", "stop-writes-on-bgsave-error", "min-replicas-to-write", "min-sync-replicas")
"""The settings that `infer_write_error` needs."""


def may_hide_write_error(node: ObservedNode) -> bool:
    """Return whether the primary `node` may refuse writes without saying so, as Redis and Valkey do."""
    counts_replicas = node.good_replicas is not None or node.sync_state == "active"
    return not node.reports_write_error and (counts_replicas or node.has_snapshot_error)


def infer_write_error(node: ObservedNode, settings: Mapping[str, str]) -> str:
    """Return the error code with which the primary `node`, which has the `settings`, refuses writes, or ""."""
    if node.has_snapshot_error and settings.get("save") and settings.get("stop-writes-on-bgsave-error") == "yes":
        return "MISCONF"
    if node.good_replicas is not None and node.good_replicas < int(settings.get("min-replicas-to-write", 0)):
        return "NOREPLICAS"
    if node.sync_mode and len(node.sync_replica_ids) < int(settings.get("min-sync-replicas", 0)):
        return "NOREPLICAS"
    return ""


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
        witnesses = [
            other
            for other in self.reachable_nodes
            if other.wait_reason is not Reason.INQUIRING
            and (other.id in member.known_nodes or other.current_epoch >= member.current_epoch)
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
        owners: list[NodeId | None] = [None] * SLOT_COUNT
        primaries = [node for node, member in self.members.items() if member.is_primary]
        for node in sorted(primaries, key=self._claim_priority, reverse=True):
            for start, end in self.members[node].entry.slots:
                owners[start : end + 1] = [node] * (end - start + 1)
        return owners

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


def merge_observed_nodes(nodes: Iterable[ObservedNode]) -> ObservedCluster:
    """Return the cluster of those `nodes` that have answered as cluster nodes, in the order of its members' addresses.

    A node that knows only itself has left the cluster, or has yet to join it, and counts only if all are like that.
    """
    answering = [node for node in nodes if node.is_clustered]
    alone = sorted(answering, key=lambda node: not node.entry.slots)[:1]
    witnesses = [node for node in answering if len(node.known_nodes) > 1] or alone
    silent = list_other_members(witnesses, {node.id for node in witnesses})
    members = [*witnesses, *(ObservedNode(entry, HostPort(entry.host, entry.port), error="no answer") for entry in silent)]
    members.sort(key=lambda member: (member.entry.host, member.entry.port))
    return ObservedCluster({member.id: member for member in members})


def list_other_members(witnesses: Iterable[ObservedNode], excluded: Container[NodeId]) -> list[NodeEntry]:
    """Return an entry for each member that the `witnesses` know, except the `excluded` ones.

    Of several entries for one member, the best has an address, and then the highest config epoch.
    """
    entries = [entry for witness in witnesses for entry in witness.known_nodes.values() if entry.id not in excluded]
    best: dict[NodeId, NodeEntry] = {}
    for entry in entries:
        if entry.is_member:
            best[entry.id] = max(
                best.get(entry.id, entry), entry, key=lambda each: ("noaddr" not in each.flags, each.config_epoch)
            )
    return list(best.values())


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
