"""Decide whether a node is ready and a cluster is healthy."""

import pytest

from hashslot.client.replies import MISSING_PASSWORD, NodeReplyError
from hashslot.formats.host_port import HostPort
from hashslot.health.observed import observe_node, parse_nodes_reply
from hashslot.health.readiness import choose_common_target, explain_not_ready, have_same_roles
from hashslot.health.summary import summarize_health
from tests.support.fakes.observed_node import observe_fields

A, B = "a" * 40, "b" * 40
NODES = f"{A} 127.0.0.1:1@2 master - 0 0 1 connected 0-16383\n{B} 127.0.0.1:3@4 slave {A} 0 0 1 connected\n"


def build_fields(role):
    return {"nodes": NODES.replace(role, f"myself,{role}"), "cluster_state": "ok", "role": role, "loading": "0"}


def summarize(*fields):
    return summarize_health([observe_fields(port, each, "127.0.0.1") for port, each in zip((1, 3, 5), fields, strict=False)])


PRIMARY, REPLICA = build_fields("master"), build_fields("slave") | {"master_link_status": "up"}
SUSPICIOUS = REPLICA | {"nodes": REPLICA["nodes"].replace("master", "master,fail?")}


@pytest.mark.parametrize(
    ("status", "reason"),
    [
        ({}, "not responding"),
        (PRIMARY | {"loading": "1"}, "loading"),
        (PRIMARY | {"sync_state": "pending"}, "not been confirmed"),
        (PRIMARY | {"sync_state": "fenced"}, "not been confirmed"),
        (PRIMARY | {"cluster_state": "fail", "cluster_slots_assigned": "16380"}, "4 slots have no owner"),
        (SUSPICIOUS | {"cluster_state": "fail"}, "127.0.0.1:1, which owns 16,384 slots"),
        (REPLICA | {"master_link_status": "down"}, "syncing"),
    ],
)
def test_node_that_is_not_ready_is_explained_and_makes_the_cluster_unhealthy(status, reason):
    node = observe_fields(1, status)
    assert reason in explain_not_ready(node)
    assert (summarize(status, REPLICA) if node.id == A else summarize(PRIMARY, status)).health != "healthy"


def test_replica_outside_the_in_sync_set_is_awaited_only_until_the_set_is_full():
    node = observe_fields(3, REPLICA | {"sync_state": "catching-up", "sync_replica_ids": "c" * 40})
    assert [target for target in (-1, 0, 1, 2) if explain_not_ready(node, target)] == [-1, 2]


@pytest.mark.parametrize(("targets", "common"), [([-1, None], -1), ([-1, 2, 1], 1), ([2, 0, -1], 0)])
def test_nodes_with_different_targets_reach_only_the_smallest(targets, common):
    assert choose_common_target(targets) == common


@pytest.mark.parametrize(
    ("statuses", "health"),
    [
        ([PRIMARY, REPLICA], "healthy"),
        ([PRIMARY, REPLICA, {}], "healthy"),  # The third node has left the cluster.
        ([PRIMARY, {}], "degraded"),
        ([PRIMARY, SUSPICIOUS], "degraded"),
        ([PRIMARY, REPLICA | {"nodes": REPLICA["nodes"].replace("0-16383", "1-16383")}], "degraded"),
        ([{}, SUSPICIOUS | {"cluster_state": "fail"}], "down"),
        ([{}, {}], "down"),
        ([{"role": "master"}], "healthy"),  # A standalone server.
        ([{"role": "sentinel"}], "healthy"),
        ([{"role": "master", "loading": "1"}], "down"),
        ([{"role": "slave", "master_link_status": "down"}], "degraded"),
    ],
)
def test_summary_has_a_reason_unless_the_members_are_healthy(statuses, health):
    summary = summarize(*statuses)
    assert (summary.health, bool(summary.reason)) == (health, health != "healthy")


def test_status_has_the_own_id_although_a_peer_is_named_myself():
    peer = f"{'b' * 40} 127.0.0.1:3@4,myself.test master - 0 0 1 connected 0-5"
    own = f"{'a' * 40} 127.0.0.1:1@2 myself,master - 0 0 2 connected 6-9 11"
    node = observe_fields(1, {"nodes": f"{peer}\n{own}\n"})
    assert (node.id, node.entry.slots) == ("a" * 40, ((6, 9), (11, 11)))


def test_node_that_needs_a_password_has_no_verdict_but_the_usual_advice():
    summary = summarize_health([observe_node(HostPort("h", 1), [NodeReplyError("NOAUTH Authentication required.")] * 3)])
    assert (summary.health, summary.reason) == ("unknown", MISSING_PASSWORD)


def test_replica_is_not_ready_while_info_still_shows_it_as_a_primary():
    assert (
        explain_not_ready(observe_fields(3, build_fields("slave") | {"role": "master"})) == "h:3 is syncing from its primary"
    )


def test_loading_node_that_refuses_cluster_requests_is_known_to_load():
    refusal = NodeReplyError("LOADING Redis is loading the dataset in memory")
    node = observe_node(HostPort("h", 1), [refusal, refusal, b"loading:1\r\nloading_loaded_perc:12.50\r\n"])
    assert explain_not_ready(node) == "h:1 is loading its data (12.50 %)" and not node.is_clustered


@pytest.mark.parametrize(
    ("old", "new", "is_same"),
    [("0 0 1", "5 6 7", True), ("0-16383", "1-16383", False), (f"slave {A}", "master -", False), (B, "c" * 40, False)],
)
def test_views_agree_if_members_slots_and_primaries_do(old, new, is_same):
    views = [parse_nodes_reply(text).nodes for text in (PRIMARY["nodes"], REPLICA["nodes"].replace(old, new))]
    assert have_same_roles(*views) == is_same
