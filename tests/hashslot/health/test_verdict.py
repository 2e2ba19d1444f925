"""The verdict on a cluster, and the warnings about settings that differ."""

import pytest

from hashslot.health.checks import find_problems, has_errors
from hashslot.health.discarded import DiscardedListing
from hashslot.health.observed import ObservedCluster
from hashslot.health.setting_differences import find_setting_differences, find_weak_storage
from hashslot.health.verdict import judge_cluster, list_obstacles
from tests.support.fakes.observed_node import observe_fields

A, B, C = "a" * 40, "b" * 40, "c" * 40
LINES = {A: "master - 0 0 1 connected 0-99", B: f"slave {A} 0 0 1 connected", C: "master - 0 0 2 connected 100-16383"}


def observe(fields):
    members = {}
    for port, node in enumerate(LINES, 1):
        lines = [f"{each} h:{at}@9 {'myself,' * (each == node)}{LINES[each]}" for at, each in enumerate(LINES, 1)]
        info = {"cluster_state": "ok", **({"role": "slave", "master_link_status": "up"} if node == B else {})}
        members[node] = observe_fields(port, {"nodes": "\n".join(lines)} | info | fields)
    return ObservedCluster(members)


@pytest.mark.parametrize(
    ("fields", "health", "causes"),
    [
        ({}, "healthy", set()),
        ({"aof_enabled": "0", "aof_last_write_status": "err"}, "healthy", set()),
        ({"aof_enabled": "1", "aof_last_write_status": "err"}, "degraded", {"aof-error"}),
        ({"rdb_last_bgsave_status": "err"}, "degraded", {"snapshot-error"}),
        ({"master_sync_in_progress": "1"}, "degraded", {"link"}),
        ({"sync_state": "active", "sync_waiting_for": C}, "degraded", {"waiting"}),
        ({"sync_state": "pending"}, "down", {"unconfirmed"}),
        ({"loading": "1"}, "down", {"loading"}),
        ({"cluster_state": "fail"}, "down", {"down"}),
    ],
)
def test_health_follows_from_the_problems(fields, health, causes):
    observed = observe(fields)
    verdict = judge_cluster(observed, find_problems(observed), DiscardedListing((), {}))
    assert (verdict.health, {problem.kind for problem in verdict.causes}) == (health, causes)


def test_files_that_were_set_aside_are_mentioned_but_leave_the_cluster_healthy():
    observed = observe({"cluster_files_set_aside": "1"})
    verdict = judge_cluster(observed, find_problems(observed), DiscardedListing((), {}))
    assert verdict.health == "healthy" and "set-aside" in {problem.kind for problem in verdict.problems}


def test_node_with_an_unusual_setting_is_named_and_maxmemory_is_compared_within_a_shard():
    settings = {
        A: {"appendfsync": "always", "maxmemory": "1", "sync-eligible": "yes"},
        B: {"appendfsync": "everysec", "maxmemory": "1"},
        C: {"appendfsync": "always", "maxmemory": "2"},
    }
    (problem,) = find_setting_differences(observe({}), settings)
    assert (problem.text, problem.nodes) == ("appendfsync is everysec on h:2, but always on 2 other nodes", (B,))
    settings[B] = settings[C]
    (problem,) = find_setting_differences(observe({}), settings)
    assert problem.text == "maxmemory is 2 on h:2, but 1 on h:1"


def test_synchronous_nodes_that_cannot_restart_unaided_are_named():
    durable = {"appendonly": "yes", "appendfsync": "always", "no-appendfsync-on-rewrite": "no"}
    settings = {A: durable, B: durable | {"appendfsync": "everysec"}, C: {}}
    assert not list(find_weak_storage(observe({}), settings))
    (problem,) = find_weak_storage(observe({"sync_state": "active"}), settings)
    assert (problem.text, problem.nodes) == ("h:2 cannot restart unaided after a power loss", (B,))
    assert "needs appendfsync always for that" in problem.advice


def test_files_with_lost_writes_are_an_error_that_keeps_no_tool_waiting():
    observed = observe({"cluster_files_set_aside": "1", "cluster_lost_writes_set_aside": "1"})
    verdict = judge_cluster(observed, find_problems(observed), DiscardedListing((), {}))
    assert verdict.health == "degraded" and has_errors(verdict.problems)
    assert {"lost-writes", "set-aside"} & {problem.kind for problem in verdict.problems} == {"lost-writes"}
    assert not verdict.remedies and not list_obstacles(observed)


@pytest.mark.parametrize("loading", [A, B])
def test_loading_node_is_not_blamed_for_its_bus_port_or_its_link(loading):
    def list_problems(fields):
        members = {}
        for port, node in enumerate(LINES, 1):
            flags = {each: "myself," if each == node else "fail," if each == loading else "" for each in LINES}
            lines = [f"{each} h:{at}@9 {flags[each]}{LINES[each]}" for at, each in enumerate(LINES, 1)]
            link = {"role": "slave", "master_link_status": "down"} if node == B else {}
            members[node] = observe_fields(port, {"nodes": "\n".join(lines)} | link | (fields if node == loading else {}))
        return find_problems(ObservedCluster(members))

    advice = " ".join(problem.advice for problem in list_problems({}))
    assert "bus port" in advice and "masterauth" in advice
    problems = [problem for problem in list_problems({"loading": "1"}) if problem.kind in ("failed", "link", "loading")]
    assert len(problems) == 3 and not has_errors(problems) and not any(problem.advice for problem in problems)
