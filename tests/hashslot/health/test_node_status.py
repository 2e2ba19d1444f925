"""Decide whether a node is ready and a cluster is healthy."""

import pytest

from hashslot.health.node_status import choose_common_target, explain_not_ready, parse_status
from hashslot.health.summary import summarize_health

A, B = "a" * 40, "b" * 40
NODES = f"{A} 127.0.0.1:1@2 master - 0 0 1 connected 0-16383\n{B} 127.0.0.1:3@4 slave {A} 0 0 1 connected\n"


def build_status(role, info=""):
    nodes = NODES.replace(role, f"myself,{role}")
    return parse_status([b"cluster_state:ok\r\n", f"role:{role}\r\n{info}".encode(), b"loading:0\r\n", nodes.encode()])


PRIMARY, REPLICA = build_status("master"), build_status("slave", "master_link_status:up\r\n")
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
    assert reason in explain_not_ready("node", status)
    statuses = {("127.0.0.1", 1): PRIMARY, ("127.0.0.1", 3): REPLICA}
    statuses["127.0.0.1", 1 if status.get("id") == A else 3] = status
    assert summarize_health(statuses).health != "healthy"


def test_replica_outside_the_in_sync_set_is_awaited_only_until_the_set_is_full():
    status = REPLICA | {"sync_state": "catching-up", "sync_replicas": "1"}
    assert [target for target in (-1, 0, 1, 2) if explain_not_ready("node", status, target)] == [-1, 2]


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
        ([{"refusal": "NOAUTH"}, {}], "unknown"),
    ],
)
def test_summary_has_a_reason_unless_the_members_are_healthy(statuses, health):
    summary = summarize_health({("127.0.0.1", port): status for port, status in zip((1, 3, 5), statuses, strict=False)})
    assert (summary.health, bool(summary.reason)) == (health, health != "healthy")


def test_status_has_the_own_id_although_a_peer_is_named_myself():
    peer = f"{'b' * 40} 127.0.0.1:3@4,myself.test master - 0 0 1 connected 0-5"
    own = f"{'a' * 40} 127.0.0.1:1@2 myself,master - 0 0 2 connected 6-9 11"
    status = parse_status([b"", f"{peer}\n{own}\n".encode()])
    assert (status["id"], status["slots"]) == ("a" * 40, "6-9 11")
