"""The lab's timeline events and metrics, derived from hand-written samples without running nodes."""

import base64
import io
from random import Random
from types import SimpleNamespace

import pytest
from rich.console import Console

from hashslot.lab.metrics import LabMetrics
from hashslot.lab.samples import ClusterSample, build_sample, parse_slot_migrations
from hashslot.lab.shards import ShardTracker
from hashslot.lab.terminal import TerminalView
from hashslot.lab.timeline import LabEvent, OutageTracker, RedirectTracker, WaitTracker, detect_events, find_owner_changes
from tests.hashslot.lab.samples import FIRST, HEALTHY, A, B, C, format_cluster_nodes, make_sample, make_stats, observe_view
from tests.support.fakes.observed_node import observe_fields

VOTED, ASKED = {"cluster_stats_messages_auth-ack_sent": "1"}, {"cluster_stats_messages_auth-req_sent": "1"}


def format_events(found: list[LabEvent]) -> list[str]:
    return [f"{item.kind}: {item.text}" for item in found]


def test_first_sample_produces_no_events() -> None:
    assert detect_events(ClusterSample(0.0), FIRST) == []
    assert FIRST.slot_counts == {A: 10_000, B: 6384}
    assert FIRST.ranges == [(0, 9999, A), (10_000, 16_383, B)]
    assert list(map(FIRST.describe_state, FIRST.nodes)) == ["up"] * 3


def test_failover_events_appear_in_order() -> None:
    silent = make_sample(2.0, HEALTHY, FIRST, silent=A)
    assert format_events(detect_events(FIRST, silent)) == ["silent: 127.0.0.1:7000 is not responding"]
    failed = {**HEALTHY, A: "master,fail - 0 0 1 disconnected 0-9999"}
    voting = make_sample(3.0, failed, silent, silent=A, b=VOTED, c=ASKED)
    assert format_events(detect_events(silent, voting)) == [
        "failed: 127.0.0.1:7000 is marked as failed (FAIL) by a majority",
        "votes: 127.0.0.1:7002 requests failover votes", "votes: 127.0.0.1:7001 grants its vote",
    ]  # fmt: skip
    elected = {
        A: "master,fail - 0 0 1 disconnected", B: HEALTHY[B], C: "master - 0 0 5 connected 0-9999"
    }  # fmt: skip
    after = make_sample(4.0, elected, voting, silent=A, b=VOTED, c=ASKED)
    assert format_events(detect_events(voting, after)) == [
        "elected: 127.0.0.1:7002 is promoted to primary, with 10,000 slots and epoch 5",
    ]


def test_failover_keeps_the_shard_together_and_moves_no_keys() -> None:
    metrics = LabMetrics()
    metrics.on_slot_stats(1.0, 5, 356, None)
    shards = [{"number": 0, "nodes": [A, C]}, {"number": 1, "nodes": [B]}]
    silent = metrics.build_frame(make_sample(1.5, HEALTHY, FIRST, silent=A), [], False)
    assert (silent["shards"], silent["unserved"]) == (shards, [[0, 9999]])
    elected = {A: "master,fail - 0 0 1 disconnected", B: HEALTHY[B], C: "master - 0 0 5 connected 0-9999"}
    after = make_sample(2.0, elected, FIRST, silent=A)
    metrics.on_sample(FIRST, after)
    frame = metrics.build_frame(after, [], False)
    assert (frame["shards"][0]["nodes"], frame["unserved"], frame["figures"]["keys_moved"]) == ([C, A], [], 0)
    following = make_sample(3.0, {**elected, A: f"slave {B} 0 0 2 connected"}, after)
    assert [shard["nodes"] for shard in metrics.build_frame(following, [], False)["shards"]] == [[C], [B, A]]
    owning = {A: "master - 0 0 9 connected 0-99", B: HEALTHY[B], C: "master - 0 0 5 connected 100-9999"}
    assert len(metrics.build_frame(make_sample(4.0, owning, following), [], False)["shards"]) == 3


def test_suspicion_names_the_reporter_and_ignores_partitioned_nodes() -> None:
    doubts = {A: "master,fail? - 0 0 1 connected 0-9999", B: "master,fail? - 0 0 2 connected 10000-16383"}
    views = {
        A: format_cluster_nodes(A, {**HEALTHY, B: doubts[B]}),
        B: format_cluster_nodes(B, {**HEALTHY, A: doubts[A]}),
        C: format_cluster_nodes(C, HEALTHY),
    }
    both = build_sample(2.0, [observe_view(text) for text in views.values()], FIRST)
    assert format_events(detect_events(FIRST, both)) == [
        "suspected: 127.0.0.1:7000 is suspected (PFAIL) by 127.0.0.1:7001",
        "suspected: 127.0.0.1:7001 is suspected (PFAIL) by 127.0.0.1:7000",
    ]
    views[B] = format_cluster_nodes(B, {**HEALTHY, A: "master,fail - 0 0 1 connected 0-9999"})
    decided = build_sample(3.0, [observe_view(text) for text in views.values()], both)
    assert list(map(decided.describe_state, decided.nodes)) == ["failed", "up", "up"] and decided.nodes[A].is_reachable


def test_removed_node_is_dropped_even_if_it_responds() -> None:
    two = {A: HEALTHY[A], B: HEALTHY[B]}
    views = [
        format_cluster_nodes(A, two),
        format_cluster_nodes(B, two),
        format_cluster_nodes(C, {C: "master - 0 0 0 connected"}),
    ]
    answers = [observe_view(text) for text in views]
    after = build_sample(2.0, answers, FIRST)
    assert format_events(detect_events(FIRST, after)) == ["left: 127.0.0.1:7002 has left the cluster"]
    assert build_sample(2.0, answers[2:], ClusterSample(0.0)).nodes.keys() == {C}, "a cluster of one node is one"


def test_higher_config_epoch_wins_a_contested_slot() -> None:
    back = {**HEALTHY, C: "master - 0 0 5 connected 0-9999"}
    assert make_sample(2.0, back, FIRST).slot_counts == {B: 6384, C: 10_000}


def test_outage_spans_from_the_last_served_sample_to_the_next() -> None:
    metrics = LabMetrics()
    assert metrics.on_sample(ClusterSample(0.0), FIRST) == []
    silent = make_sample(1.5, HEALTHY, FIRST, silent=A)
    assert metrics.on_sample(FIRST, silent) == []
    assert metrics.build_frame(silent, [], False)["figures"]["slots_without_owner"] == 10_000
    back = make_sample(4.0, HEALTHY, silent)
    assert format_events(metrics.on_sample(silent, back)) == ["outage: slots 0-9999 (10,000) unavailable for 3.00 s"]
    result = metrics.build_frame(back, [], False)["figures"]
    assert (result["slots_without_owner"], result["last_outage_s"], result["longest_outage_s"]) == (0, 3.0, 3.0)


def test_last_outage_is_the_longest_of_those_that_overlap() -> None:
    """After a failover, the other shards may report CLUSTERDOWN a moment longer."""
    tracker, durations = OutageTracker(), []
    for at_s, ranges in (
        (1, []),
        (2, [(0, 0)]),
        (3, [(0, 0)]),
        (4, [(0, 1)]),
        (5, [(1, 1)]),
        (6, []),
        (7, [(0, 0)]),
        (8, []),
    ):
        tracker.on_sample(SimpleNamespace(at_s=at_s, unserved_ranges=ranges))
        durations.append(tracker.last_s)
    assert durations[4:] == [4, 4, 4, 2]


def test_outages_of_different_lengths_are_reported_separately() -> None:
    """With cluster-require-full-coverage, nodes refuse all slots while any slot has no owner."""
    metrics, down = LabMetrics(), {"cluster_state": "fail"}
    silent = make_sample(1.0, HEALTHY, FIRST, silent=A)
    for _ in range(2):
        metrics.on_sample(FIRST, silent)
        silent = make_sample(2.0, HEALTHY, silent, silent=A)
    refusing = make_sample(3.0, HEALTHY, silent, silent=A, b=down, c=down)
    metrics.on_sample(silent, refusing)
    back = make_sample(4.0, HEALTHY, refusing)
    assert format_events(detect_events(silent, refusing)) == ["silent: 2 nodes report CLUSTERDOWN"]
    assert format_events(detect_events(refusing, back)) == [
        "back: 127.0.0.1:7000 is responding again",
        "back: 2 nodes serve requests again",
    ]
    assert format_events(metrics.on_sample(refusing, back)) == [
        "outage: slots 10000-16383 (6,384) unavailable for 2.00 s",
        "outage: slots 0-9999 (10,000) unavailable for 3.00 s",
    ]


def test_topology_is_kept_when_no_node_responds() -> None:
    gone = build_sample(9.0, [], FIRST)
    assert list(map(gone.describe_state, gone.nodes)) == ["silent"] * 3 and gone.slot_counts == FIRST.slot_counts


def test_migrating_slots_and_moved_keys_are_reported() -> None:
    metrics = LabMetrics()
    for slot in range(10):
        metrics.on_slot_stats(1.0, slot, 5, None)
    open_slot = {**HEALTHY, A: f"master - 0 0 1 connected 0-9999 [7->-{B}]"}
    moving = make_sample(2.0, open_slot, FIRST)
    assert format_events(detect_events(FIRST, moving)) == ["moving: slot 7 migrating from 127.0.0.1:7000 to 127.0.0.1:7001"]
    after = {**HEALTHY, B: "master - 0 0 6 connected 0-9 10000-16383", A: "master - 0 0 1 connected 10-9999"}
    moved = make_sample(3.0, after, moving)
    assert find_owner_changes(moving, moved) == {(A, B): list(range(10))}
    metrics.on_sample(moving, moved)
    assert metrics.build_frame(moved, [], False)["figures"]["keys_moved"] == 50


def test_atomic_migrations_are_parsed_in_both_formats() -> None:
    """Valkey 9 and Redis 8.4 replies, each with an export, an import and a finished migration."""
    valkey = {"operation": "EXPORT", "slot_ranges": "5-5 20-21", "target_node": B, "source_node": A, "state": "snapshotting"}
    redis = {"slots": "5-5 20-21", "source": A, "dest": B, "operation": "migrate", "state": "send-bulk-and-stream"}
    for job, gets, ended in ((valkey, "IMPORT", "success"), (redis, "import", "completed")):
        replies = [{**job, "state": ended, "slot_ranges": "9-9", "slots": "9-9"}, {**job, "operation": gets}, job]
        result = parse_slot_migrations([[word.encode() for pair in item.items() for word in pair] for item in replies])
        assert result == dict.fromkeys((5, 20, 21), (A, B))
    answers = [observe_view(format_cluster_nodes(node, HEALTHY)) for node in HEALTHY]
    moving = build_sample(2.0, answers, FIRST, {**result, 12_000: (A, B)})
    assert format_events(detect_events(FIRST, moving)) == [
        "moving: slots 5, 20-21 (3) migrating from 127.0.0.1:7000 to 127.0.0.1:7001"
    ]
    assert LabMetrics().build_frame(moving, [], False)["moving"] == [[5, 5, A, B], [20, 21, A, B]]


def test_redirects_are_reported_when_they_stop_or_after_ten_seconds() -> None:
    redirects = RedirectTracker()
    seen = [redirects.on_counts(float(at), moved, 1 if moved else 0) for at, moved in enumerate([0, 3, 5, 5, 5])]
    result = ["redirects: the load generator was redirected: 5 MOVED and 1 ASK"]
    assert [format_events(item) for item in seen] == [[], [], [], result, []]
    assert [at for at in range(25) if redirects.on_counts(float(at), 6 + at, 1)] == [9, 19]


def test_terminal_view_shows_as_much_as_fits() -> None:
    metrics = LabMetrics()
    metrics.on_slot_stats(1.0, 0, 100, None)
    client = {"p50": 1.5, "p99": 2.0, "p999": 3.0, "requests": 50, "errors_in_all": 1, "redirects_in_all": 2}
    news = [LabEvent(float(at), "votes", f"127.0.0.1:7001 votes {at}") for at in range(100)]
    frame = metrics.build_frame(FIRST, news, True) | {"load": {"text": "zipf:1.1"}, "client": client}
    for width, height in ((80, 24), (120, 50)):
        console = Console(width=width, height=height, record=True, file=io.StringIO())
        console.print(TerminalView(console).render(frame))
        lines = console.export_text().splitlines()
        assert len(lines) <= height and lines[-1].endswith("s  7001 votes 99")
        assert (lines[2].startswith("7002  up     replica of 7000") and "epoch" in lines[0]) or width == 80
        assert lines[5].startswith("slots  █░░░") and "p99.9 3.0 ms" in "".join(lines)


def test_terminal_view_keeps_the_brackets_of_ipv6_addresses() -> None:
    frame = LabMetrics().build_frame(FIRST, [], False) | {"load": {"text": "none"}, "client": {}}
    for number, node in enumerate(frame["nodes"], 1):
        node["name"] = f"[fd00::{number}]:7001"
    console = Console(width=140, record=True, file=io.StringIO())
    console.print(TerminalView(console).render(frame))
    assert "replica of [fd00::1]:7001" in console.export_text()


def test_rates_come_from_consecutive_polls_and_skip_restarts() -> None:
    metrics = LabMetrics()
    metrics.on_node_stats(1.0, A, make_stats(requests=1000, cpu_s=1.0, offset=500))
    metrics.on_node_stats(3.0, A, make_stats(requests=5000, cpu_s=1.5, offset=900, bus_bytes=4000))
    metrics.on_node_stats(1.0, B, make_stats())
    metrics.on_node_stats(3.0, B, make_stats())
    metrics.on_node_stats(3.0, C, make_stats(offset=850))
    frame = metrics.build_frame(FIRST, [], False)
    node = frame["nodes"][0]
    assert (node["requests"], node["cpu"], node["lag"], frame["nodes"][2]["lag"]) == (2000, 25.0, 0, 50)
    assert frame["figures"]["largest_to_mean"] == 2.0 and frame["figures"]["bus_bytes"] is None
    metrics.on_node_stats(4.0, A, make_stats(requests=10))
    assert metrics.build_frame(FIRST, [], False)["nodes"][0]["requests"] == 0


@pytest.mark.parametrize("change", [{"run_id": "2"}, {"role": "master"}, {"loading": "0"}, {"master_link_status": "up"}])
def test_rates_start_again_with_a_new_process_or_role(change: dict[str, str]) -> None:
    metrics, rates = LabMetrics(), []
    first = {"run_id": "1", "role": "slave", "loading": "1", "master_link_status": "down"}
    for at_s, fields, requests in ((1, first, 10), (2, first | change, 6000), (3, first | change, 6500)):
        metrics.on_node_stats(at_s, A, observe_fields(1, fields | {"total_commands_processed": str(requests)}))
        rates.append(metrics.build_frame(FIRST, [], False)["nodes"][0]["requests"])
    assert rates == [0, 0, 500]


def test_total_of_a_new_owner_or_process_is_not_taken_for_recent_load() -> None:
    metrics, peaks = LabMetrics(), []
    readings = ((A, "1", 700), (A, "1", 750), (C, "1", 9000), (C, "1", 9060), (C, "2", 20_000), (C, "2", 20_070))
    for at_s, (owner, run_id, total) in enumerate(readings):
        metrics.on_node_stats(1.0, owner, make_stats(run_id=run_id))
        metrics.on_slot_stats(at_s, 4, 1, total, owner)
        peaks.append(metrics.build_frame(FIRST, [], True)["heat_max"])
    assert peaks == [1, 50, 50, 60, 60, 70]  # At first, there is only the number of keys.


@pytest.mark.parametrize("seed", range(20))
def test_heat_is_the_rate_of_each_slot_whichever_polls_its_owner_misses(seed: int) -> None:
    random, metrics, rates = Random(seed), LabMetrics(), {10: 100, 20: 3000}
    for at_s in range(5, 300, 5):
        for slot, rate in rates.items():
            if random.random() < 0.3:
                metrics.on_slot_stats(at_s, slot, 0, 10**6 + rate * at_s, str(slot))
        frame = metrics.build_frame(ClusterSample(at_s), [], True)
        heat = base64.b64decode(frame["heat"])
        for slot, rate in rates.items():
            assert not heat[slot] or (1 + frame["heat_max"]) ** (heat[slot] / 255) - 1 == pytest.approx(rate, rel=0.05)
        assert not any(heat) or at_s - 75 <= frame["heat_period"][0] < frame["heat_period"][1] <= at_s


def test_missing_majority_is_explained_once() -> None:
    def sample(at_s: float, flags: str) -> ClusterSample:
        lines = {
            A: f"master{flags} - 0 0 1 connected 0-4999", B: "master - 0 0 2 connected 5000-9999",
            C: f"master{flags} - 0 0 3 connected 10000-16383",
        }  # fmt: skip
        return build_sample(at_s, [observe_view(format_cluster_nodes(B, lines))], FIRST)

    silent, suspected = sample(2.0, ""), sample(3.0, ",fail?")
    assert "2 of the 3 primaries, and 1 primary is left" in format_events(detect_events(silent, suspected))[-1]
    assert detect_events(suspected, sample(4.0, ",fail?")) == []


def test_added_shard_gets_the_next_number_although_its_replica_has_joined_first() -> None:
    tracker = ShardTracker()
    nodes = [{"id": node, "role": "primary", "follows": "", "slots": slots} for node, slots in ((A, 1), (B, 0), (C, 0))]
    tracker.group_nodes(nodes)
    nodes[1] |= {"role": "replica", "follows": C}
    assert tracker.group_nodes(nodes) == [{"number": 0, "nodes": [A]}, {"number": 1, "nodes": [C, B]}]


def test_node_with_a_new_id_at_the_same_address_has_not_left() -> None:
    node = observe_view(format_cluster_nodes(A, HEALTHY).replace(C, "d" * 40))
    events = format_events(detect_events(FIRST, build_sample(2.0, [node], FIRST)))
    assert "joined: 127.0.0.1:7002 is a new node, with another ID" in events
    assert not any("has left" in event for event in events)


def test_heat_map_uses_key_counts_until_request_bytes_are_reported() -> None:
    metrics = LabMetrics()
    metrics.on_slot_stats(1.0, 3, 100, None)
    frame = metrics.build_frame(FIRST, [], True)
    heat = base64.b64decode(frame["heat"])
    assert (len(heat), heat[3], sum(heat), frame["heat_of"]) == (16_384, 255, 255, "keys")
    metrics.on_slot_stats(1.0, 4, 1, 50)
    metrics.on_slot_stats(2.0, 4, 1, 60)
    frame = metrics.build_frame(FIRST, [], True)
    assert (base64.b64decode(frame["heat"])[3:5], frame["heat_of"]) == (b"\0\xff", "request bytes")


def test_info_fields_are_parsed() -> None:
    offsets = {"slave_repl_offset": "70", "master_repl_offset": "60"}
    info = {"role": "slave", "used_cpu_user": "1.5", "used_cpu_sys": "?", **offsets}
    node = observe_fields(1, {**info, "redis_version": "7.0.15", "master_link_status": "up", "# Keyspace\r\ndb0": "keys=3"})
    assert (node.keys, node.cpu_s, node.offset, node.link_status, node.server) == (3, 1.5, 70, "up", "redis 7.0.15")
    assert (node.bus_bytes, observe_fields(1, {"cluster_stats_bytes_sent": "9"}).bus_bytes) == (None, 9)


@pytest.mark.parametrize("fields", [{"loading": "1"}, {"sync_state": "pending"}, {"cluster_state": "fail"}])
def test_slots_are_unserved_whenever_the_other_tools_say_that_their_owner_does_not_serve(fields: dict[str, str]) -> None:
    assert make_sample(2.0, HEALTHY, FIRST, a=fields).unserved_ranges == [(0, 9999)]


def test_waiting_shard_is_reported_once_with_its_remedy() -> None:
    waits, stats = WaitTracker(), observe_fields(1, {"sync_state": "catching-up", "sync_waiting_for": A})
    (event,) = waits.on_node_stats(1.0, FIRST, C, stats)
    assert event.text.startswith("127.0.0.1:7002 may lack") and "start 127.0.0.1:7000" in event.text
    assert waits.on_node_stats(2.0, FIRST, C, stats) == waits.on_node_stats(3.0, FIRST, C, make_stats()) == []


def test_replica_that_is_no_longer_eligible_is_asynchronous_and_not_out_of_sync() -> None:
    metrics = LabMetrics()
    metrics.on_node_stats(1.0, A, make_stats(sync_mode="active"))
    for is_eligible, in_sync in ((True, False), (False, None)):
        metrics.ineligible = set() if is_eligible else {C}
        assert metrics.build_frame(FIRST, [], False)["nodes"][2]["in_sync"] is in_sync
