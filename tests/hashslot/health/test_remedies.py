"""The order and the choice of remedies. The operator plans of the generated test check that they work."""

import pytest

from hashslot.health.summary import summarize_health
from tests.support.fakes.observed_node import observe_fields

SLOTS = {1: "0-99", 2: "100-199", 3: "200-16383"}
PRIMARIES = {4: 1, 5: 1}
PORTS = (*SLOTS, *PRIMARIES)


def to_id(port):
    return str(port) * 40


def build_status(own_port, flagged=(), known=PORTS):
    lines = []
    for port in known:
        flags = ["master" if port in SLOTS else "slave"]
        if port == own_port:
            flags.append("myself")
        if port in flagged:
            flags.append("fail")
        primary = to_id(PRIMARIES[port]) if port in PRIMARIES else "-"
        lines.append(f"{to_id(port)} h:{port}@9 {','.join(flags)} {primary} 0 0 {port} connected {SLOTS.get(port, '')}")
    return {"nodes": "\n".join(lines), "cluster_state": "ok", "master_repl_offset": str(own_port)}


def summarize(down=(), fields=None, *, is_flagged=True):
    flagged = down if is_flagged else ()
    running = [port for port in PORTS if port not in down]
    return summarize_health(
        [observe_fields(port, build_status(port, flagged) | (fields or {}).get(port, {})) for port in running]
    )


@pytest.mark.parametrize(
    ("down", "fields", "command", "slots"),
    [
        ([1], {}, "cli -h h -p 5 CLUSTER FAILOVER FORCE", ((0, 99),)),
        (
            [1],
            {4: {"cluster_history": "2"}, 5: {"cluster_history": "1"}},
            "cli -h h -p 4 CLUSTER FAILOVER FORCE",
            ((0, 99),),
        ),
        ([1], {4: {"cluster_history": "2"}}, "cli -h h -p 5 CLUSTER FAILOVER FORCE", ((0, 99),)),
        ([1, 2], {}, "cli -h h -p 5 CLUSTER FAILOVER TAKEOVER", ((0, 99),)),
        ([1, 2], {4: {"sync_state": "in-sync"}}, "cli -h h -p 4 CLUSTER FAILOVER TAKEOVER", ((0, 99),)),
        ([5], {1: {"sync_state": "fenced"}}, "cli -h h -p 4 CLUSTER FAILOVER TAKEOVER", ((0, 99),)),
        ([2, 3], {}, "cluster fix h:1 --fix-with-unreachable-primaries", ((100, 16383),)),
    ],
)
def test_starting_and_waiting_come_before_a_command(down, fields, command, slots):
    start, wait, run = summarize(down, fields).remedies
    assert (start.action, start.nodes, wait.action) == ("start", tuple(map(to_id, down)), "wait")
    assert (" ".join(run.command), run.slots) == (f"hashslot {command}", slots)
    assert run.gives_up_data and "gives up" in run.text


def test_failed_replica_is_started_or_forgotten():
    start, run = summarize([4]).remedies
    assert start.action == "start" and not run.gives_up_data
    assert run.command == ("hashslot", "cluster", "forget", "h:1", to_id(4))


def test_no_command_is_advised_while_the_missing_node_may_serve_or_another_loads():
    for summary in (summarize([1], is_flagged=False), summarize([1], {4: {"loading": "1"}})):
        assert [remedy.action for remedy in summary.remedies] == ["start", "wait"]


def test_reason_that_a_node_reports_is_shown_and_chooses_the_command():
    fields = {"cluster_state": "fail", "cluster_down_reason": "predecessor", "cluster_down_waiting_for": to_id(5)}
    summary = summarize([5], {1: fields})
    assert "h:1 serves no client until its predecessor" in summary.reason and "waits for h:5" in summary.reason
    assert summary.remedies[-1].command[-4:] == ("1", "CLUSTER", "FAILOVER", "TAKEOVER")


def test_reason_of_a_later_version_still_counts_as_an_outage():
    assert summarize([], {1: {"cluster_state": "fail", "cluster_down_reason": "new"}}).reason == "cluster_state:fail at h:1"


def test_healthy_cluster_has_no_remedy():
    assert not summarize().remedies


@pytest.mark.parametrize("status", [{}, build_status(5, known=[5])], ids=["stopped", "running"])
def test_removed_node_is_not_counted(status):
    others = [observe_fields(port, build_status(port, known=PORTS[:-1])) for port in PORTS[:-1]]
    summary = summarize_health([observe_fields(5, status), *others])
    assert (summary.health, summary.removed) == ("healthy", [("h", 5)])


def test_node_without_an_address_is_named_by_its_id():
    fields = {
        port: {"nodes": build_status(port, [4])["nodes"].replace("h:4@9 slave", ":0@0 noaddr,slave")} for port in PORTS
    }
    assert summarize([4], fields).remedies[0].text == "Start the node 44444444 with its files."
