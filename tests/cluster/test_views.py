"""CLUSTER replies, compared with those that redis-server 7.0.15 and valkey-server 9.1.2 gave for the same cluster.

That cluster has `a` (a.example) with slots 0-10, 20-30 and 40, its replica `c` (c.example), and `b` (no hostname) with
slots 11-12.
"""

import pytest
from msgspec.structs import replace

from hashslot.cluster.views import (
    BusCounters,
    ClientProfile,
    ClusterView,
    EndpointType,
    LinkView,
    NodeView,
    build_links_reply,
    build_replicas_reply,
    build_shards_reply,
    build_slots_reply,
    client_endpoint,
    client_port,
    format_flags,
)
from hashslot.gossip.ids import NO_CLIENT_ADDRESS, Address, ClientAddress, NodeId, ShardId
from hashslot.gossip.messages import MessageType, NodeFlag
from tests.support.view_replies import format_info_reply, format_nodes_reply

A, B, C = NodeId("f0" * 20), NodeId("47" * 20), NodeId("38" * 20)
SHARD_A, SHARD_B = ShardId("aa" * 20), ShardId("bb" * 20)
NODE_A = NodeView(
    A,
    Address("127.0.0.1", 24412, 34412),
    NodeFlag.PRIMARY | NodeFlag.MYSELF,
    shard_id=SHARD_A,
    hostname="a.example",
    config_epoch=1,
    connected=True,
    slots=((0, 10), (20, 30), (40, 40)),
    offset=14,
)
NODE_B = NodeView(
    B,
    Address("127.0.0.1", 29270, 39270),
    NodeFlag.PRIMARY,
    shard_id=SHARD_B,
    pong_received_ms=1795253953461,
    config_epoch=2,
    connected=True,
    slots=((11, 12),),
)
NODE_C = NodeView(
    C,
    Address("127.0.0.1", 21010, 31010),
    NodeFlag.REPLICA,
    primary=A,
    shard_id=SHARD_A,
    hostname="c.example",
    pong_received_ms=1795253953260,
    config_epoch=1,
    connected=True,
    offset=14,
)
CLUSTER = ClusterView((NODE_C, NODE_A, NODE_B), current_epoch=3, migrating={5: B})
IP, HOSTNAME, UNKNOWN = (ClientProfile(kind) for kind in (EndpointType.IP, EndpointType.HOSTNAME, EndpointType.UNKNOWN))


def make_view(*nodes: NodeView, **fields: object) -> ClusterView:
    """Return the test cluster's view with these `nodes` and with `fields` overridden."""
    return replace(CLUSTER, nodes=nodes, **fields)  # type: ignore[arg-type]


def nodes_of(shard: dict[bytes, object]) -> list[dict[bytes, object]]:
    nodes = shard[b"nodes"]
    assert isinstance(nodes, list)
    return nodes


def test_cluster_nodes_reply() -> None:
    assert format_nodes_reply(CLUSTER, IP).decode() == (
        f"{C} 127.0.0.1:21010@31010,c.example slave {A} 0 1795253953260 1 connected\n"
        f"{A} 127.0.0.1:24412@34412,a.example myself,master - 0 0 1 connected 0-10 20-30 40 [5->-{B}]\n"
        f"{B} 127.0.0.1:29270@39270 master - 0 1795253953461 2 connected 11-12\n"
    )


def test_replies_of_a_lone_node_without_a_known_address() -> None:
    me = NodeView(A, Address("", 22808, 32808), NodeFlag.PRIMARY | NodeFlag.MYSELF, connected=True, slots=((5, 5),))
    alone = make_view(me, migrating={})
    assert format_nodes_reply(alone, IP) == f"{A} :22808@32808 myself,master - 0 0 0 connected 5\n".encode()
    assert build_slots_reply(alone, IP) == [[5, 5, [b"", 22808, A.encode(), {}]]]
    assert build_slots_reply(alone, HOSTNAME) == [[5, 5, [b"?", 22808, A.encode(), {b"ip": b""}]]]
    assert build_slots_reply(alone, UNKNOWN) == [[5, 5, [None, 22808, A.encode(), {b"ip": b""}]]]
    assert build_shards_reply(alone, IP)[0][b"slots"] == [5, 5]


def test_open_slots_are_listed_in_slot_order() -> None:
    view = make_view(NODE_A, migrating={9: B, 3: B}, importing={7: C})
    assert format_nodes_reply(view, IP).endswith(f" 40 [3->-{B}] [7-<-{C}] [9->-{B}]\n".encode())


@pytest.mark.parametrize(
    ("flags", "names"),
    [
        (NodeFlag.NONE, "noflags"),
        (NodeFlag.EXTENSIONS | NodeFlag.MIGRATE_TO, "noflags"),
        (NodeFlag.HANDSHAKE, "handshake"),
        (NodeFlag.PRIMARY | NodeFlag.MYSELF, "myself,master"),
        (NodeFlag.REPLICA | NodeFlag.PFAIL, "slave,fail?"),
        (NodeFlag.PRIMARY | NodeFlag.FAIL | NodeFlag.NOADDR, "master,fail,noaddr"),
        (NodeFlag.REPLICA | NodeFlag.NOFAILOVER | NodeFlag.LIGHT_HEADER, "slave,nofailover"),
    ],
)
def test_flag_names(flags: NodeFlag, names: str) -> None:
    assert format_flags(flags) == names


def test_cluster_replicas_reply() -> None:
    assert build_replicas_reply(CLUSTER, IP, A) == [
        f"{C} 127.0.0.1:21010@31010,c.example slave {A} 0 1795253953260 1 connected".encode()
    ]
    assert build_replicas_reply(CLUSTER, IP, B) == []


@pytest.mark.parametrize(
    ("viewer", "a", "b", "c"),
    [
        (IP, (b"127.0.0.1", {b"hostname": b"a.example"}), (b"127.0.0.1", {}), (b"127.0.0.1", {b"hostname": b"c.example"})),
        (
            HOSTNAME,
            (b"a.example", {b"ip": b"127.0.0.1"}),
            (b"?", {b"ip": b"127.0.0.1"}),
            (b"c.example", {b"ip": b"127.0.0.1"}),
        ),
        (
            UNKNOWN,
            (None, {b"ip": b"127.0.0.1", b"hostname": b"a.example"}),
            (None, {b"ip": b"127.0.0.1"}),
            (None, {b"ip": b"127.0.0.1", b"hostname": b"c.example"}),
        ),
    ],
)
def test_cluster_slots_reply(
    viewer: ClientProfile, a: tuple[bytes | None, object], b: tuple[bytes | None, object], c: tuple[bytes | None, object]
) -> None:
    entry_a = [a[0], 24412, A.encode(), a[1]]
    entry_b = [b[0], 29270, B.encode(), b[1]]
    entry_c = [c[0], 21010, C.encode(), c[1]]
    assert build_slots_reply(CLUSTER, viewer) == [
        [0, 10, entry_a, entry_c],
        [11, 12, entry_b],
        [20, 30, entry_a, entry_c],
        [40, 40, entry_a, entry_c],
    ]


def test_slots_omits_unusable_replicas_but_not_failed_primaries() -> None:
    def ids_of(view: ClusterView) -> list[object]:
        return [entry[2] for entry in build_slots_reply(view, IP)[0][2:] if isinstance(entry, list)]

    assert ids_of(make_view(NODE_A, NODE_C)) == [A.encode(), C.encode()]
    assert ids_of(make_view(NODE_A, replace(NODE_C, offset=0))) == [A.encode()]
    assert ids_of(make_view(NODE_A, replace(NODE_C, flags=NodeFlag.REPLICA | NodeFlag.FAIL))) == [A.encode()]
    assert ids_of(make_view(NODE_A, replace(NODE_C, flags=NodeFlag.REPLICA | NodeFlag.PFAIL))) == [A.encode(), C.encode()]
    failed = replace(NODE_A, flags=NodeFlag.PRIMARY | NodeFlag.FAIL)
    assert ids_of(make_view(failed, NODE_C)) == [A.encode(), C.encode()]


def test_replicas_are_sorted_by_id() -> None:
    others = [replace(NODE_C, id=NodeId(letter * 40)) for letter in "e14"]
    reply = make_view(NODE_A, *others)
    (first, *_), wanted = build_slots_reply(reply, IP), sorted(item.id.encode() for item in others)
    assert [node[2] for node in first[3:]] == wanted  # type: ignore[index]
    assert [line[:40] for line in build_replicas_reply(reply, IP, A)] == wanted
    assert [node[b"id"] for node in nodes_of(build_shards_reply(reply, IP)[0])[1:]] == wanted


def test_cluster_shards_reply() -> None:
    assert build_shards_reply(CLUSTER, IP) == [
        {
            b"slots": [0, 10, 20, 30, 40, 40],
            b"nodes": [
                {
                    b"id": A.encode(),
                    b"port": 24412,
                    b"ip": b"127.0.0.1",
                    b"endpoint": b"127.0.0.1",
                    b"hostname": b"a.example",
                    b"role": b"master",
                    b"replication-offset": 14,
                    b"health": b"online",
                },
                {
                    b"id": C.encode(),
                    b"port": 21010,
                    b"ip": b"127.0.0.1",
                    b"endpoint": b"127.0.0.1",
                    b"hostname": b"c.example",
                    b"role": b"replica",
                    b"replication-offset": 14,
                    b"health": b"online",
                },
            ],
            b"id": NODE_A.shard_id.encode(),
        },
        {
            b"slots": [11, 12],
            b"nodes": [
                {
                    b"id": B.encode(),
                    b"port": 29270,
                    b"ip": b"127.0.0.1",
                    b"endpoint": b"127.0.0.1",
                    b"role": b"master",
                    b"replication-offset": 0,
                    b"health": b"online",
                },
            ],
            b"id": (NODE_B.shard_id or B).encode(),
        },
    ]
    assert list(nodes_of(build_shards_reply(CLUSTER, IP)[0])[0]) == [
        b"id",
        b"port",
        b"ip",
        b"endpoint",
        b"hostname",
        b"role",
        b"replication-offset",
        b"health",
    ], "field order is visible in RESP2"


@pytest.mark.parametrize(
    ("viewer", "endpoints"), [(HOSTNAME, [b"a.example", b"c.example", b"?"]), (UNKNOWN, [b"", b"", b""])]
)
def test_shards_endpoints(viewer: ClientProfile, endpoints: list[bytes]) -> None:
    reply = [node[b"endpoint"] for shard in build_shards_reply(CLUSTER, viewer) for node in nodes_of(shard)]
    assert reply == endpoints


def test_shards_reports_health_and_omits_nodes_in_handshake() -> None:
    handshake = NodeView(NodeId("1" * 40), Address("127.0.0.1", 9, 10009), NodeFlag.HANDSHAKE)
    view = make_view(replace(NODE_A, flags=NodeFlag.PRIMARY | NodeFlag.FAIL), replace(NODE_C, offset=0), handshake)
    (shard,) = build_shards_reply(view, IP)
    assert [node[b"health"] for node in nodes_of(shard)] == [b"fail", b"loading"]
    assert b" handshake - 0 0 0 disconnected\n" in format_nodes_reply(view, IP)


def test_shards_groups_replicas_by_their_primary_if_shard_ids_are_missing_or_stale() -> None:
    for shard_a, shard_c in ((None, None), (SHARD_A, None), (SHARD_A, ShardId("cc" * 20))):
        view = make_view(replace(NODE_A, shard_id=shard_a), NODE_B, replace(NODE_C, shard_id=shard_c))
        assert [len(nodes_of(shard)) for shard in build_shards_reply(view, IP)] == [2, 1]


def test_address_and_port_depend_on_the_clients_ip_version_and_tls() -> None:
    node = replace(NODE_A, address=Address("10.0.0.5", 7000, 17000, 7443), client_address=ClientAddress("127.0.0.1", "::1"))
    view = make_view(node)
    assert client_endpoint(node, ClientProfile()) == b"127.0.0.1"
    assert client_endpoint(node, ClientProfile(ipv6=True)) == b"::1"
    assert (
        client_endpoint(node, ClientProfile(internal=True))
        == client_endpoint(node, ClientProfile(internal=True, ipv6=True))
        == b"10.0.0.5"
    )
    assert client_endpoint(replace(node, client_address=NO_CLIENT_ADDRESS), ClientProfile(ipv6=True)) == b"10.0.0.5"
    assert (client_port(view, node, ClientProfile()), client_port(view, node, ClientProfile(tls=True))) == (7000, 7443)
    swapped = make_view(node, tls_cluster=True)
    assert (client_port(swapped, node, ClientProfile()), client_port(swapped, node, ClientProfile(tls=True))) == (7443, 7000)
    assert format_nodes_reply(view, ClientProfile(tls=True)).startswith(f"{A} 127.0.0.1:7443@17000,a.example ".encode())
    for cluster, ports in ((view, (7000, 7443)), (swapped, (7443, 7000))):
        reply = nodes_of(build_shards_reply(cluster, ClientProfile())[0])[0]
        assert (reply[b"port"], reply[b"tls-port"], reply[b"ip"]) == (*ports, b"127.0.0.1")


def test_announced_client_ports_replace_only_ports_that_exist() -> None:
    node = replace(NODE_A, address=Address("10.0.0.5", 7000, 17000), client_address=ClientAddress(port=8000, tls_port=8443))
    view = make_view(node)
    assert (client_port(view, node, ClientProfile()), client_port(view, node, ClientProfile(tls=True))) == (8000, 0)
    assert client_port(view, node, ClientProfile(internal=True)) == 7000
    assert build_slots_reply(view, ClientProfile())[0][2][:2] == [b"10.0.0.5", 8000]  # type: ignore[index]
    assert format_nodes_reply(view, ClientProfile()).startswith(f"{A} 10.0.0.5:8000@17000,a.example ".encode())
    (reply,) = nodes_of(build_shards_reply(view, ClientProfile())[0])
    assert reply[b"port"] == 8000 and b"tls-port" not in reply
    both = replace(node, address=Address("10.0.0.5", 7443, 17000, 7000))
    view = make_view(both, tls_cluster=True)
    assert (client_port(view, both, ClientProfile()), client_port(view, both, ClientProfile(tls=True))) == (8000, 8443)


def test_info_of_a_node_alone() -> None:
    me = NodeView(A, Address("", 1, 2), NodeFlag.PRIMARY | NodeFlag.MYSELF, slots=((5, 5),))
    assert format_info_reply(make_view(me, current_epoch=0), BusCounters()).decode().split("\r\n") == [
        "cluster_state:fail",
        "cluster_slots_assigned:1",
        "cluster_slots_ok:1",
        "cluster_slots_pfail:0",
        "cluster_slots_fail:0",
        "cluster_nodes_pfail:0",
        "cluster_nodes_fail:0",
        "cluster_voting_nodes_pfail:0",
        "cluster_voting_nodes_fail:0",
        "cluster_known_nodes:1",
        "cluster_size:1",
        "cluster_current_epoch:0",
        "cluster_my_epoch:0",
        "cluster_stats_messages_sent:0",
        "cluster_stats_messages_received:0",
        "cluster_stats_bytes_sent:0",
        "cluster_stats_bytes_received:0",
        "cluster_stats_pubsub_bytes_sent:0",
        "cluster_stats_pubsub_bytes_received:0",
        "cluster_stats_module_bytes_sent:0",
        "cluster_stats_module_bytes_received:0",
        "total_cluster_links_buffer_limit_exceeded:0",
        "",
    ]


def test_info_counts_messages_by_type_and_slots_by_health() -> None:
    sent = {MessageType.MEET: 2, MessageType.PING: 14, MessageType.PONG: 16, MessageType.FAIL: 0}
    received = {MessageType.PING: 16, MessageType.PUBLISHSHARD: 1, MessageType.FAILOVER_AUTH_REQUEST: 3}
    suspected = replace(NODE_B, flags=NodeFlag.PRIMARY | NodeFlag.PFAIL)
    dead = NodeView(NodeId("1" * 40), Address("1.1.1.1", 1, 2), NodeFlag.PRIMARY | NodeFlag.FAIL, slots=((100, 109),))
    view = make_view(NODE_A, suspected, dead, replace(NODE_C, flags=NodeFlag.REPLICA | NodeFlag.FAIL), cluster_ok=True)
    counters = BusCounters(sent, received, 7, {MessageType.PING: 2300}, {MessageType.PUBLISHSHARD: 70})
    assert format_info_reply(view, counters).decode().split("\r\n") == [
        "cluster_state:ok",
        "cluster_slots_assigned:35",
        "cluster_slots_ok:23",
        "cluster_slots_pfail:2",
        "cluster_slots_fail:10",
        "cluster_nodes_pfail:1",
        "cluster_nodes_fail:2",
        "cluster_voting_nodes_pfail:1",
        "cluster_voting_nodes_fail:1",
        "cluster_known_nodes:4",
        "cluster_size:3",
        "cluster_current_epoch:3",
        "cluster_my_epoch:1",
        "cluster_stats_messages_ping_sent:14",
        "cluster_stats_messages_pong_sent:16",
        "cluster_stats_messages_meet_sent:2",
        "cluster_stats_messages_sent:32",
        "cluster_stats_messages_ping_received:16",
        "cluster_stats_messages_auth-req_received:3",
        "cluster_stats_messages_publishshard_received:1",
        "cluster_stats_messages_received:20",
        "cluster_stats_bytes_sent:2300",
        "cluster_stats_bytes_received:70",
        "cluster_stats_pubsub_bytes_sent:0",
        "cluster_stats_pubsub_bytes_received:70",
        "cluster_stats_module_bytes_sent:0",
        "cluster_stats_module_bytes_received:0",
        "total_cluster_links_buffer_limit_exceeded:7",
        "",
    ]


def test_links_come_in_pairs() -> None:
    reply = build_links_reply([LinkView(B, True, 1795253948842), LinkView(C, True, 6), LinkView(C, False, 5, "rw", 48, 40)])
    assert [(item[b"node"], item[b"direction"]) for item in reply] == [
        (C.encode(), b"to"),
        (C.encode(), b"from"),
        (B.encode(), b"to"),
    ]
    assert reply[2] == {
        b"direction": b"to",
        b"node": B.encode(),
        b"create-time": 1795253948842,
        b"events": b"r",
        b"send-buffer-allocated": 0,
        b"send-buffer-used": 0,
    }
    assert list(reply[1].values()) == [b"from", C.encode(), 5, b"rw", 48, 40]
