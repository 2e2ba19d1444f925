"""Parsing CLUSTER NODES, and finding a node in the observed cluster."""

import pytest

from hashslot.formats.host_port import HostPort
from hashslot.gossip.ids import NodeId
from hashslot.health.observed import (
    NodeEntry,
    NodeLookupError,
    NodesReplyError,
    ObservedCluster,
    ObservedNode,
    parse_nodes_reply,
)
from tests.support.fakes.observed_cluster import A, B, C, D, healthy_cluster

LINES = f"""{A} 127.0.0.1:7000@17000,alpha,shard-id=x myself,master - 0 0 3 connected 0-8191 9000 [5->-{B}] [9001-<-{B}]
{B} ::1:7001@17001 master,fail? - 1 2 4 disconnected 8192-8999 9001-16383
{C} :0@0 slave,noaddr {A} 0 0 3 disconnected
{D} 127.0.0.1:7003@17003 handshake - 0 0 0 connected
"""


def test_cluster_nodes_reply_is_parsed() -> None:
    view = parse_nodes_reply(LINES)
    assert view.myself == A and view.migrating == {5: B} and view.importing == {9001: B}
    assert view.nodes[A].hostname == "alpha" and view.nodes[A].slots == ((0, 8191), (9000, 9000))
    assert (view.nodes[B].host, view.nodes[B].port, view.nodes[B].connected) == ("::1", 7001, False)
    assert view.nodes[C].primary == A and not view.nodes[D].is_member
    assert view.slot_owners()[9000] == A and view.slot_owners()[9001] == B


@pytest.mark.parametrize("text", ["", "x", f"{A} a:b@c master - 0 0 1 connected", f"{B} h:1@2 master - 0 0 1 connected"])
def test_malformed_cluster_nodes_reply_is_rejected(text: str) -> None:
    with pytest.raises(NodesReplyError):
        parse_nodes_reply(text)


def test_node_is_found_by_id_prefix_address_or_name() -> None:
    observed = healthy_cluster().observe()
    for name in (A, "aaaa", "127.0.0.1:7000", "localhost:7000", "na"):
        assert observed.find_node(name).id == A
    for name in ("", "aaa", "zzzz", "127.0.0.1:7009"):
        with pytest.raises(NodeLookupError, match="the nodes are"):
            observed.find_node(name)
    doubles = [
        ObservedNode(NodeEntry(NodeId("abcd" + end * 36), "h", 1, 2, frozenset({"master"})), HostPort("h", 1))
        for end in "01"
    ]
    with pytest.raises(NodeLookupError, match="matches several"):
        ObservedCluster({item.id: item for item in doubles}).find_node("abcd")


def test_node_is_found_by_the_first_labels_of_its_hostname_if_they_are_unique() -> None:
    members = [
        ObservedNode(NodeEntry(NodeId(str(number) * 40), "h", 1, 2, frozenset({"master"}), hostname=name), HostPort("h", 1))
        for number, name in enumerate(["pod-6.nodes.default.svc", "pod-60.nodes.default.svc", "pod-6.other.svc"])
    ]
    observed = ObservedCluster({member.id: member for member in members})
    for name in ("pod-6.nodes:1", "POD-6.nodes", "pod-6.nodes.default:1"):
        assert observed.find_node(name) is members[0]
    for name in ("pod-6.nodes:2", "pod-6.no", "pod", ":1"):
        with pytest.raises(NodeLookupError, match="no node matches"):
            observed.find_node(name)
    with pytest.raises(NodeLookupError, match="matches several"):
        observed.find_node("pod-6:1")
