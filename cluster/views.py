"""Build the replies of CLUSTER NODES, SLOTS, SHARDS, INFO, LINKS and REPLICAS as plain Python values.

Clients route by these replies and tests compare them byte for byte, so their format is kept apart from the state
machine. `ClusterView` is the data to report, and `ClientProfile` describes the client that asked. The server encodes
bytes as bulk strings, lists as arrays, dicts as maps (flat arrays in RESP2) and None as null.

The formats follow the CLUSTER command pages of Redis 7.2. Details that those leave open match redis-server 7.0 and
valkey-server 9.1.
"""

from collections.abc import Iterable, Mapping
from enum import Enum
from functools import lru_cache

from msgspec import Struct, field

from hashslot.cluster.slots import SlotRange, format_range
from hashslot.gossip.ids import NO_CLIENT_ADDRESS, Address, ClientAddress, NodeId, ShardId
from hashslot.gossip.messages import MessageType, NodeFlag

Endpoint = list[bytes | int | dict[bytes, bytes] | None]
"""One node in a CLUSTER SLOTS reply: [endpoint, port, node ID, metadata]."""

FLAG_NAMES: tuple[tuple[NodeFlag, str], ...] = (
    (NodeFlag.MYSELF, "myself"),
    (NodeFlag.PRIMARY, "master"),
    (NodeFlag.REPLICA, "slave"),
    (NodeFlag.PFAIL, "fail?"),
    (NodeFlag.FAIL, "fail"),
    (NodeFlag.HANDSHAKE, "handshake"),
    (NodeFlag.NOADDR, "noaddr"),
    (NodeFlag.NOFAILOVER, "nofailover"),
)
"""The flags that have a name, in the order in which Redis lists them."""

_MESSAGE_NAMES: tuple[tuple[MessageType, str], ...] = (
    (MessageType.PING, "ping"),
    (MessageType.PONG, "pong"),
    (MessageType.MEET, "meet"),
    (MessageType.FAIL, "fail"),
    (MessageType.PUBLISH, "publish"),
    (MessageType.FAILOVER_AUTH_REQUEST, "auth-req"),
    (MessageType.FAILOVER_AUTH_ACK, "auth-ack"),
    (MessageType.UPDATE, "update"),
    (MessageType.MFSTART, "mfstart"),
    (MessageType.MODULE, "module"),
    (MessageType.PUBLISHSHARD, "publishshard"),
)
_PUBLISH, _PUBLISHSHARD, _MODULE = MessageType.PUBLISH, MessageType.PUBLISHSHARD, MessageType.MODULE


class EndpointType(Enum):
    """The values of `cluster-preferred-endpoint-type`, which selects how nodes are named to clients."""

    IP = "ip"
    HOSTNAME = "hostname"
    UNKNOWN = "unknown-endpoint"

    __hash__ = object.__hash__  # That of Enum is written in Python, and a `ClientProfile` is a cache key.


class ClientProfile(Struct, frozen=True):
    """The properties of a client that determine which addresses and ports it is given."""

    endpoint: EndpointType = EndpointType.IP
    tls: bool = False
    """The client connected with TLS, so it is given TLS ports."""
    ipv6: bool = False
    """The client connected over IPv6, so it is given IPv6 addresses where those are announced."""
    internal: bool = False
    """The client is on the nodes' own network (`networks.py`), so `cluster-announce-client-*` does not apply to it."""


class NodeView(Struct, frozen=True):
    """A snapshot of one node, as this node knows it."""

    id: NodeId
    address: Address
    flags: NodeFlag
    primary: NodeId | None = None
    shard_id: ShardId | None = None
    hostname: str | None = None
    client_address: ClientAddress = NO_CLIENT_ADDRESS
    ping_sent_ms: int = 0
    """The wall-clock time of the unanswered ping. 0 if there is none."""
    pong_received_ms: int = 0
    config_epoch: int = 0
    """For a replica, that of its primary."""
    connected: bool = False
    """The link to the node is up. Always true for this node itself."""
    slots: tuple[SlotRange, ...] = ()
    """In ascending order."""
    offset: int = 0
    """The replication offset in bytes. A replica at 0 has received nothing, and is not offered to clients for reads."""


class ClusterView(Struct, frozen=True):
    """A snapshot of the cluster, as the node with the MYSELF flag knows it."""

    nodes: tuple[NodeView, ...]
    """Every known node, including those in handshake, in the order in which they are listed."""
    cluster_ok: bool = False
    current_epoch: int = 0
    migrating: Mapping[int, NodeId] = field(default_factory=dict)
    """Slot -> the node it is moving to."""
    importing: Mapping[int, NodeId] = field(default_factory=dict)
    """Slot -> the node it is coming from."""
    tls_cluster: bool = False
    """In every address, `port` is the TLS port and `secondary_port` the plain one."""


class BusCounters(Struct, frozen=True):
    """Bus messages and bytes since startup by message type, and links closed for exceeding `cluster-link-sendbuf-limit`."""

    sent: Mapping[MessageType, int] = field(default_factory=dict)
    received: Mapping[MessageType, int] = field(default_factory=dict)
    links_limit_exceeded: int = 0
    bytes_sent: Mapping[MessageType, int] = field(default_factory=dict)
    bytes_received: Mapping[MessageType, int] = field(default_factory=dict)


class LinkView(Struct, frozen=True):
    """One bus connection, as reported by CLUSTER LINKS. Buffer sizes are in bytes."""

    node: NodeId
    outgoing: bool
    """This node opened the connection."""
    create_time_ms: int
    """Wall-clock time."""
    events: str = "r"
    """The events that it waits for: `r` or `rw`."""
    send_buffer_allocated: int = 0
    send_buffer_used: int = 0


# Formats shared with nodes.conf ---------------------------------------------------------------------------------------


@lru_cache(maxsize=1024)
def format_flags(flags: NodeFlag) -> str:
    """Format `flags` as comma-separated names, as in CLUSTER NODES and nodes.conf, or as `noflags` if none has a name."""
    return ",".join([name for flag, name in FLAG_NAMES if flag & flags]) or "noflags"


def format_open_slots(migrating: Mapping[int, NodeId], importing: Mapping[int, NodeId]) -> list[str]:
    """Return `[slot->-target]` for each migrating slot and `[slot-<-source]` for each importing slot, in slot order."""
    entries = [(slot, f"[{slot}->-{node}]") for slot, node in migrating.items()]
    entries += [(slot, f"[{slot}-<-{node}]") for slot, node in importing.items()]
    return [text for _, text in sorted(entries)]


# One node -------------------------------------------------------------------------------------------------------------


def _announced_client_address(node: NodeView, viewer: ClientProfile) -> ClientAddress:
    """Return the `cluster-announce-client-*` addresses and ports of `node` that apply to the client `viewer`.

    The result is empty if the client is on the nodes' own network (`cluster-internal-networks`).
    """
    return NO_CLIENT_ADDRESS if viewer.internal else node.client_address


def client_ip(node: NodeView, viewer: ClientProfile) -> str:
    """Return the IP address at which the client `viewer` should reach `node`.

    That is the node's `cluster-announce-client-ipv4` or `-ipv6` if one applies to the client, and otherwise its bus IP.
    """
    announced = _announced_client_address(node, viewer)
    return (announced.ipv6 if viewer.ipv6 else announced.ipv4) or node.address.ip


def client_port(cluster: ClusterView, node: NodeView, viewer: ClientProfile) -> int:
    """Return the port of `node` for the client `viewer` (TLS or plain), or 0 if the node has no port of that kind."""
    return _client_ports(cluster, node, viewer)[viewer.tls]


def _client_ports(cluster: ClusterView, node: NodeView, viewer: ClientProfile) -> tuple[int, int]:
    """Return the plain port and the TLS port of `node` for the client `viewer`. A port that the node lacks is 0."""
    plain, tls = node.address.port, node.address.secondary_port
    if cluster.tls_cluster:
        plain, tls = tls, plain
    announced = _announced_client_address(node, viewer)
    return plain and (announced.port or plain), tls and (announced.tls_port or tls)


def client_endpoint(node: NodeView, viewer: ClientProfile) -> bytes | None:
    """Return the host that MOVED, ASK and CLUSTER SLOTS give for `node`, according to the preferred endpoint type.

    Returns `?` if hostnames are preferred and the node has none. Returns None for `unknown-endpoint`, which tells the
    client to reuse its current host; MOVED writes that as an empty string.
    """
    if viewer.endpoint is EndpointType.IP:
        return client_ip(node, viewer).encode()
    if viewer.endpoint is EndpointType.HOSTNAME:
        return (node.hostname or "?").encode()
    return None


def _replica_can_serve(node: NodeView) -> bool:
    """Return whether the replica `node` may be offered to clients: it has not failed and has received data."""
    return not node.flags & NodeFlag.FAIL and node.offset != 0


def _format_node_line(cluster: ClusterView, node: NodeView, viewer: ClientProfile) -> str:
    """Return the CLUSTER NODES line for `node`, without a newline."""
    head, tail = _split_node_line(cluster, node, viewer)
    return f"{head} {node.ping_sent_ms} {node.pong_received_ms} {tail}"


def _split_node_line(cluster: ClusterView, node: NodeView, viewer: ClientProfile) -> tuple[str, str]:
    """Return the parts of the CLUSTER NODES line for `node` before and after the times of its ping and pong."""
    address = f"{client_ip(node, viewer)}:{client_port(cluster, node, viewer)}@{node.address.bus_port}"
    if node.hostname:
        address += f",{node.hostname}"
    fields = [str(node.config_epoch), "connected" if node.connected else "disconnected"]
    fields += [format_range(slots) for slots in node.slots]
    if node.flags & NodeFlag.MYSELF:
        fields += format_open_slots(cluster.migrating, cluster.importing)
    return f"{node.id} {address} {format_flags(node.flags)} {node.primary or '-'}", " ".join(fields)


# Command replies ------------------------------------------------------------------------------------------------------


def build_nodes_template(cluster: ClusterView, viewer: ClientProfile) -> bytes:
    """Return the CLUSTER NODES reply with `%d` for the times of each node's ping and pong. The rest rarely changes."""
    lines = [_split_node_line(cluster, node, viewer) for node in cluster.nodes]
    return "".join([f"{head.replace('%', '%%')} %d %d {tail}\n" for head, tail in lines]).encode()


def build_replicas_reply(cluster: ClusterView, viewer: ClientProfile, primary: NodeId) -> list[bytes]:
    """Return the CLUSTER REPLICAS reply: the CLUSTER NODES lines of the replicas of `primary`, without newlines."""
    replicas = sorted((node for node in cluster.nodes if node.primary == primary), key=lambda node: node.id)
    return [_format_node_line(cluster, node, viewer).encode() for node in replicas]


def _build_endpoint_entry(cluster: ClusterView, node: NodeView, viewer: ClientProfile) -> Endpoint:
    """Return `[endpoint, port, node ID, metadata]` for `node` in a CLUSTER SLOTS reply to the client `viewer`."""
    metadata: dict[bytes, bytes] = {}
    if viewer.endpoint is not EndpointType.IP:
        metadata[b"ip"] = client_ip(node, viewer).encode()
    if viewer.endpoint is not EndpointType.HOSTNAME and node.hostname:
        metadata[b"hostname"] = node.hostname.encode()
    return [client_endpoint(node, viewer), client_port(cluster, node, viewer), node.id.encode(), metadata]


def build_slots_reply(cluster: ClusterView, viewer: ClientProfile) -> list[list[int | Endpoint]]:
    """Return the CLUSTER SLOTS reply: [first slot, last slot, primary, replicas...] for each assigned range, in slot order.

    Replicas that have failed or have received nothing yet are omitted. A failed primary is listed.
    """
    entries: dict[NodeId, list[Endpoint]] = {
        node.id: [_build_endpoint_entry(cluster, node, viewer)] for node in cluster.nodes if node.slots
    }
    # Sorted, so that all nodes list replicas in the same order.
    for node in sorted(cluster.nodes, key=lambda node: node.id):
        if node.primary in entries and _replica_can_serve(node):
            entries[node.primary].append(_build_endpoint_entry(cluster, node, viewer))
    ranges = sorted((slots, node.id) for node in cluster.nodes for slots in node.slots)
    return [[start, end, *entries[owner]] for (start, end), owner in ranges]


def build_shards_reply(cluster: ClusterView, viewer: ClientProfile) -> list[dict[bytes, object]]:
    """Return the CLUSTER SHARDS reply: each shard's `slots` (a flat list of range bounds), `nodes` and `id`.

    The primary is the first of the nodes.
    """
    shards: dict[str, list[NodeView]] = {}
    by_id = {node.id: node for node in cluster.nodes}
    for node in cluster.nodes:
        if not node.flags & NodeFlag.HANDSHAKE:
            shards.setdefault(_shard_key(node, by_id), []).append(node)
    replies: list[dict[bytes, object]] = []
    for shard, members in shards.items():
        members.sort(key=lambda node: (bool(node.flags & NodeFlag.REPLICA), node.id))
        ranges = sorted(slots for node in members for slots in node.slots)
        entries = [_build_shard_node(cluster, node, viewer) for node in members]
        replies.append({b"slots": [slot for slots in ranges for slot in slots], b"nodes": entries, b"id": shard.encode()})
    return replies


def _shard_key(node: NodeView, by_id: Mapping[NodeId, NodeView]) -> str:
    """Return a string that identifies the shard of `node`: the shard ID of the shard's primary.

    For a primary without a shard ID (Redis 7.0), its node ID is used instead. `by_id` maps node IDs to nodes.
    """
    primary = by_id.get(node.primary, node) if node.primary else node
    return primary.shard_id or primary.id


def _build_shard_node(cluster: ClusterView, node: NodeView, viewer: ClientProfile) -> dict[bytes, object]:
    """Return the entry for `node` in a CLUSTER SHARDS reply."""
    is_replica = bool(node.flags & NodeFlag.REPLICA)
    plain, tls = _client_ports(cluster, node, viewer)
    entry: dict[bytes, object] = {b"id": node.id.encode()}
    if plain:
        entry[b"port"] = plain
    if tls:
        entry[b"tls-port"] = tls
    entry[b"ip"] = client_ip(node, viewer).encode()
    entry[b"endpoint"] = client_endpoint(node, viewer) or b""
    if node.hostname:
        entry[b"hostname"] = node.hostname.encode()
    entry[b"role"] = b"replica" if is_replica else b"master"
    entry[b"replication-offset"] = node.offset
    if node.flags & NodeFlag.FAIL:
        entry[b"health"] = b"fail"
    else:
        entry[b"health"] = b"loading" if is_replica and not node.offset else b"online"
    return entry


def format_state_fields(cluster: ClusterView) -> bytes:
    """Return the first part of CLUSTER INFO, which describes the cluster's state."""
    assigned = {node.id: sum(end - start + 1 for start, end in node.slots) for node in cluster.nodes}
    failed = [assigned[node.id] for node in cluster.nodes if node.flags & NodeFlag.FAIL]
    suspected = [
        assigned[node.id] for node in cluster.nodes if node.flags & NodeFlag.PFAIL and not node.flags & NodeFlag.FAIL
    ]
    total = sum(assigned.values())
    own_epochs = [node.config_epoch for node in cluster.nodes if node.flags & NodeFlag.MYSELF]
    lines = [
        f"cluster_state:{'ok' if cluster.cluster_ok else 'fail'}",
        f"cluster_slots_assigned:{total}",
        f"cluster_slots_ok:{total - sum(failed) - sum(suspected)}",
        f"cluster_slots_pfail:{sum(suspected)}",
        f"cluster_slots_fail:{sum(failed)}",
        f"cluster_nodes_pfail:{len(suspected)}",
        f"cluster_nodes_fail:{len(failed)}",
        f"cluster_voting_nodes_pfail:{sum(1 for slots in suspected if slots)}",
        f"cluster_voting_nodes_fail:{sum(1 for slots in failed if slots)}",
        f"cluster_known_nodes:{len(cluster.nodes)}",
        f"cluster_size:{sum(1 for slots in assigned.values() if slots)}",
        f"cluster_current_epoch:{cluster.current_epoch}",
        f"cluster_my_epoch:{own_epochs[0] if own_epochs else 0}",
    ]
    return "".join([line + "\r\n" for line in lines]).encode()


def format_counter_fields(counters: BusCounters) -> bytes:
    """Return the second part of CLUSTER INFO: the bus messages of each type that has occurred, and Valkey 9's bytes."""
    sent, received = counters.bytes_sent, counters.bytes_received
    return (
        f"{_format_message_counters('sent', counters.sent)}"
        f"{_format_message_counters('received', counters.received)}"
        f"cluster_stats_bytes_sent:{sum(sent.values())}\r\n"
        f"cluster_stats_bytes_received:{sum(received.values())}\r\n"
        f"cluster_stats_pubsub_bytes_sent:{sent.get(_PUBLISH, 0) + sent.get(_PUBLISHSHARD, 0)}\r\n"
        f"cluster_stats_pubsub_bytes_received:{received.get(_PUBLISH, 0) + received.get(_PUBLISHSHARD, 0)}\r\n"
        f"cluster_stats_module_bytes_sent:{sent.get(_MODULE, 0)}\r\n"
        f"cluster_stats_module_bytes_received:{received.get(_MODULE, 0)}\r\n"
        f"total_cluster_links_buffer_limit_exceeded:{counters.links_limit_exceeded}\r\n"
    ).encode()


def _format_message_counters(direction: str, counts: Mapping[MessageType, int]) -> str:
    """Return the `cluster_stats_messages_*` lines of CLUSTER INFO for `direction` ("sent" or "received")."""
    lines = [
        f"cluster_stats_messages_{name}_{direction}:{counts[kind]}\r\n" for kind, name in _MESSAGE_NAMES if counts.get(kind)
    ]
    return f"{''.join(lines)}cluster_stats_messages_{direction}:{sum(counts.values())}\r\n"


def build_links_reply(links: Iterable[LinkView]) -> list[dict[bytes, bytes | int]]:
    """Return the CLUSTER LINKS reply: one map per bus connection, ordered by node, with the outbound link first."""
    return [
        {
            b"direction": b"to" if link.outgoing else b"from",
            b"node": link.node.encode(),
            b"create-time": link.create_time_ms,
            b"events": link.events.encode(),
            b"send-buffer-allocated": link.send_buffer_allocated,
            b"send-buffer-used": link.send_buffer_used,
        }
        for link in sorted(links, key=lambda link: (link.node, not link.outgoing))
    ]
