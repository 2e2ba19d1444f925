"""What two looks at a cluster tell, and what is measured from look to look. No node runs."""

from __future__ import annotations

import base64
import io

from rich.console import Console

from hashslot.cluster.admin.observed import parse_view
from hashslot.lab.metrics import Figures
from hashslot.lab.samples import Look, Numbers, Standing, in_transit, look_at, numbers_of, standing_of
from hashslot.lab.terminal import Screen
from hashslot.lab.timeline import Event, Redirects, changes, events

A, B, C = ("a" * 40, "b" * 40, "c" * 40)
PORTS = {A: 7000, B: 7001, C: 7002}
OK = Standing(state="ok")


def view(myself: str, lines: dict[str, str]) -> str:
    """CLUSTER NODES of one node. lines: what follows the address, by node."""
    told = []
    for node, rest in lines.items():
        flags, *others = rest.split(" ")
        told.append(
            f"{node} 127.0.0.1:{PORTS[node]}@{PORTS[node] + 10000} {'myself,' * (node == myself)}{flags} {' '.join(others)}"
        )
    return "\n".join(told)


WHOLE = {A: "master - 0 0 1 connected 0-9999", B: "master - 0 0 2 connected 10000-16383", C: f"slave {A} 0 0 1 connected"}


def look(at_s: float, lines: dict[str, str], before: Look, silent: str = "", **standings: Standing) -> Look:
    answers = [
        (parse_view(view(node, lines)), standings.get(node[0], OK)) for node in lines if node != silent
    ]
    return look_at(at_s, answers, before)


def texts(found: list[Event]) -> list[str]:
    return [f"{one.kind}: {one.text}" for one in found]


FIRST = look(1.0, WHOLE, Look(0.0))


def test_a_first_look_tells_no_news() -> None:
    assert events(Look(0.0), FIRST) == []
    assert FIRST.shares == {A: 10_000, B: 6384}
    assert FIRST.ranges == [(0, 9999, A), (10_000, 16_383, B)]
    assert [one.state for one in FIRST.nodes.values()] == ["up"] * 3


def test_a_failover_is_told_in_its_order() -> None:
    silent = look(2.0, WHOLE, FIRST, silent=A)
    assert texts(events(FIRST, silent)) == ["silent: 127.0.0.1:7000 does not answer"]
    failed = {**WHOLE, A: "master,fail - 0 0 1 disconnected 0-9999"}
    voting = look(3.0, failed, silent, silent=A, b=Standing("ok", votes=1), c=Standing("ok", polls=1))
    assert texts(events(silent, voting)) == [
        "failed: 127.0.0.1:7000 has failed: a majority agrees",
        "votes: 127.0.0.1:7001 votes", "votes: 127.0.0.1:7002 asks for votes",
    ]  # fmt: skip
    elected = {
        A: "master,fail - 0 0 1 disconnected", B: WHOLE[B], C: "master - 0 0 5 connected 0-9999"
    }  # fmt: skip
    after = look(4.0, elected, voting, silent=A, b=Standing("ok", votes=1), c=Standing("ok", polls=1))
    assert texts(events(voting, after)) == [
        "elected: 127.0.0.1:7002 is a primary now, with 10,000 slots and epoch 5",
        "moved: slots 0-9999 (10,000) went from 127.0.0.1:7000 to 127.0.0.1:7002",
    ]


def test_who_suspects_is_named_and_who_is_cut_off_is_not_believed() -> None:
    doubts = {A: "master,fail? - 0 0 1 connected 0-9999", B: "master,fail? - 0 0 2 connected 10000-16383"}
    views = {A: view(A, {**WHOLE, B: doubts[B]}), B: view(B, {**WHOLE, A: doubts[A]}), C: view(C, WHOLE)}
    both = look_at(2.0, [(parse_view(text), OK) for text in views.values()], FIRST)
    assert texts(events(FIRST, both)) == [
        "suspected: 127.0.0.1:7000 is suspected by 127.0.0.1:7001, which gets no answer from it",
        "suspected: 127.0.0.1:7001 is suspected by 127.0.0.1:7000, which gets no answer from it",
    ]
    views[B] = view(B, {**WHOLE, A: "master,fail - 0 0 1 connected 0-9999"})
    decided = look_at(3.0, [(parse_view(text), OK) for text in views.values()], both)
    assert [one.state for one in decided.nodes.values()] == ["failed", "up", "up"] and decided.nodes[A].answers


def test_a_removed_node_is_gone_though_it_answers() -> None:
    two = {A: WHOLE[A], B: WHOLE[B]}
    views = [view(A, two), view(B, two), view(C, {C: "master - 0 0 0 connected"})]
    answers = [(parse_view(text), OK) for text in views]
    after = look_at(2.0, answers, FIRST)
    assert texts(events(FIRST, after)) == ["left: 127.0.0.1:7002 has left the cluster"]
    assert look_at(2.0, answers[2:], Look(0.0)).nodes.keys() == {C}, "a cluster of one node is one"


def test_of_two_that_claim_a_slot_the_greater_epoch_has_it() -> None:
    back = {**WHOLE, C: "master - 0 0 5 connected 0-9999"}
    assert look(2.0, back, FIRST).shares == {B: 6384, C: 10_000}


def test_an_outage_lasts_from_the_last_answer_to_the_next() -> None:
    figures = Figures()
    assert figures.see(Look(0.0), FIRST) == []
    silent = look(1.5, WHOLE, FIRST, silent=A)
    assert figures.see(FIRST, silent) == []
    assert figures.frame(silent, [], False)["figures"]["slots_without_owner"] == 10_000
    back = look(4.0, WHOLE, silent)
    assert texts(figures.see(silent, back)) == ["outage: slots 0-9999 (10,000) had no owner for 3.00 s"]
    told = figures.frame(back, [], False)["figures"]
    assert (told["slots_without_owner"], told["last_outage_s"], told["longest_outage_s"]) == (0, 3.0, 3.0)


def test_slots_that_were_down_for_other_times_are_told_apart() -> None:
    """Nodes refuse all slots while some have no owner (cluster-require-full-coverage)."""
    figures, down = Figures(), Standing("fail")
    silent = look(1.0, WHOLE, FIRST, silent=A)
    for _ in range(2):
        figures.see(FIRST, silent)
        silent = look(2.0, WHOLE, silent, silent=A)
    refusing = look(3.0, WHOLE, silent, silent=A, b=down, c=down)
    figures.see(silent, refusing)
    back = look(4.0, WHOLE, refusing)
    assert texts(events(silent, refusing)) == ["silent: 2 nodes take the cluster for down"]
    assert texts(events(refusing, back)) == ["back: 127.0.0.1:7000 answers again", "back: 2 nodes serve again"]
    assert texts(figures.see(refusing, back)) == [
        "outage: slots 10000-16383 (6,384) had no owner for 2.00 s", "outage: slots 0-9999 (10,000) had no owner for 3.00 s",
    ]


def test_nobody_answers() -> None:
    gone = look_at(9.0, [], FIRST)
    assert [one.state for one in gone.nodes.values()] == ["silent"] * 3 and gone.shares == FIRST.shares


def test_slots_on_their_way_and_keys_that_have_moved() -> None:
    figures = Figures()
    for slot in range(10):
        figures.hear_slot(slot, 5, None)
    open_slot = {**WHOLE, A: f"master - 0 0 1 connected 0-9999 [7->-{B}]"}
    moving = look(2.0, open_slot, FIRST)
    assert texts(events(FIRST, moving)) == ["moving: slot 7 on the way from 127.0.0.1:7000 to 127.0.0.1:7001"]
    after = {**WHOLE, B: "master - 0 0 6 connected 0-9 10000-16383", A: "master - 0 0 1 connected 10-9999"}
    moved = look(3.0, after, moving)
    assert changes(moving, moved) == {(A, B): list(range(10))}
    figures.see(moving, moved)
    assert figures.frame(moved, [], False)["figures"]["keys_moved"] == 50


def test_slots_that_move_as_a_whole() -> None:
    """As Valkey 9 and Redis 8.4 tell of them: the source, the target, and one that has ended."""
    valkey = {"operation": "EXPORT", "slot_ranges": "5-5 20-21", "target_node": B, "source_node": A, "state": "snapshotting"}
    redis = {"slots": "5-5 20-21", "source": A, "dest": B, "operation": "migrate", "state": "send-bulk-and-stream"}
    for job, gets, ended in ((valkey, "IMPORT", "success"), (redis, "import", "completed")):
        replies = [{**job, "state": ended, "slot_ranges": "9-9", "slots": "9-9"}, {**job, "operation": gets}, job]
        told = in_transit([[word.encode() for pair in one.items() for word in pair] for one in replies])
        assert told == dict.fromkeys((5, 20, 21), (A, B))
    answers = [(parse_view(view(node, WHOLE)), OK) for node in WHOLE]
    moving = look_at(2.0, answers, FIRST, {**told, 12_000: (A, B)})
    assert texts(events(FIRST, moving)) == ["moving: slots 5, 20-21 (3) on the way from 127.0.0.1:7000 to 127.0.0.1:7001"]
    assert Figures().frame(moving, [], False)["moving"] == [[5, 5, A, B], [20, 21, A, B]]


def test_redirects_are_told_when_they_have_ended_or_go_on_for_long() -> None:
    redirects = Redirects()
    seen = [redirects.see(float(at), moved, 1 if moved else 0) for at, moved in enumerate([0, 3, 5, 5, 5])]
    told = ["redirects: the load was sent to other nodes: 5 MOVED and 1 ASK"]
    assert [texts(one) for one in seen] == [[], [], [], told, []]
    assert [at for at in range(25) if redirects.see(float(at), 6 + at, 1)] == [9, 19]


def test_a_terminal_shows_all_that_there_is_room_for() -> None:
    figures = Figures()
    figures.hear_slot(0, 100, None)
    client = {"p50": 1.5, "p99": 2.0, "p999": 3.0, "requests": 50, "errors_in_all": 1, "redirects_in_all": 2}
    news = [Event(float(at), "votes", f"127.0.0.1:7001 votes {at}") for at in range(100)]
    frame = figures.frame(FIRST, news, True) | {"load": {"text": "zipf:1.1"}, "client": client}
    for width, height in ((80, 24), (120, 50)):
        console = Console(width=width, height=height, record=True, file=io.StringIO())
        console.print(Screen(console).drawn(frame))
        lines = console.export_text().splitlines()
        assert len(lines) <= height and lines[-1].endswith("s  7001 votes 99")
        assert (lines[3].startswith("7002  up     replica of 7000") and "epoch" in lines[0]) or width == 80
        assert lines[5].startswith("slots  █░░░") and "99.9 % 3.0 ms" in "".join(lines)


def test_rates_are_those_between_two_answers_and_none_after_a_restart() -> None:
    figures = Figures()
    figures.hear(1.0, A, Numbers(requests=1000, cpu_s=1.0, offset=500), 0)
    figures.hear(3.0, A, Numbers(requests=5000, cpu_s=1.5, offset=900), 4000)
    figures.hear(3.0, B, Numbers(), 0)
    figures.hear(3.0, C, Numbers(offset=850), 0)
    frame = figures.frame(FIRST, [], False)
    node = frame["nodes"][0]
    assert (node["requests"], node["cpu"], node["lag"], frame["nodes"][2]["lag"]) == (2000, 25.0, 0, 50)
    assert frame["figures"]["largest_to_mean"] == 2.0 and frame["figures"]["bus_bytes"] is None
    figures.hear(4.0, A, Numbers(requests=10), 10)
    assert figures.frame(FIRST, [], False)["nodes"][0]["requests"] == 2000


def test_heat_is_keys_until_processor_time_is_told() -> None:
    figures = Figures()
    figures.hear_slot(3, 100, None)
    frame = figures.frame(FIRST, [], True)
    heat = base64.b64decode(frame["heat"])
    assert (len(heat), heat[3], sum(heat), frame["heat_of"]) == (16_384, 255, 255, "keys")
    figures.hear_slot(4, 1, 50)
    figures.hear_slot(4, 1, 60)
    frame = figures.frame(FIRST, [], True)
    assert (base64.b64decode(frame["heat"])[3:5], frame["heat_of"]) == (b"\0\xff", "processor time")


def test_what_servers_tell() -> None:
    offsets = {"slave_repl_offset": "70", "master_repl_offset": "60"}
    info = {"role": "slave", "used_cpu_user": "1.5", "used_cpu_sys": "?", **offsets}
    assert numbers_of({**info, "redis_version": "7.0.15", "master_link_status": "up"}, 3) == Numbers(
        keys=3, cpu_s=1.5, offset=70, link="up", server="redis 7.0.15"
    )
    assert standing_of({"cluster_state": "ok"}) == OK
    assert standing_of({"cluster_stats_bytes_sent": "9"}).bus_bytes == 9
