"""The scenarios about load: key placement, hot keys, rebalancing and gossip traffic."""

from __future__ import annotations

import json
import math
from pathlib import Path
from random import Random
from typing import Any

import pytest
from click.testing import CliRunner

from hashslot.cluster.admin.load_plan import plan_by_load
from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.simulation.cli import simulate
from hashslot.simulation.keys import load_key_weights, split_key_lines
from hashslot.simulation.placement import SCHEMES, HashedKeys, jump_hash
from hashslot.simulation.ready import gossip, hot_key, placement, what_if
from hashslot.simulation.scripted_cluster import ScriptedCluster
from hashslot.simulation.slot_loads import fetch_slot_loads, read_slot_loads
from hashslot.simulation.values import ScenarioError
from tests.support.tools import ROOT
from tests.support.up import UpProcess

WORDS = ["user:1", "cafe\u0301", "{a}b", "two words"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r", "\n\n"])
def test_key_files_load_in_every_encoding_and_line_ending(tmp_path: Path, encoding: str, end: str) -> None:
    path = tmp_path / "keys.txt"
    path.write_bytes((end.join(WORDS) + end + WORDS[0]).encode(encoding))
    assert load_key_weights(str(path), 0, 1) == {word.encode(): 2.0 if word == WORDS[0] else 1.0 for word in WORDS}


def test_keys_can_be_binary_or_come_from_a_function(tmp_path: Path) -> None:
    assert list(split_key_lines(b"\xff\x00a\n\x80")) == [b"\xff\x00a", b"\x80"]
    text = "def some():\n    return ['a', b'b', 'a']\ndef last(key, nodes):\n    return nodes[-1]\n"
    (tmp_path / "own.py").write_text(text)
    assert load_key_weights(f"{tmp_path}/own.py:some", 0, 1) == {b"a": 2.0, b"b": 1.0}
    metrics = placement.scenario(1, keys=lambda: map(str, range(1000)), scheme=f"{tmp_path}/own.py:last", nodes=4)
    assert metrics == {"largest_over_mean": 4, "moved_by_new_node_percent": 100, "moved_by_lost_node_percent": 0}
    (tmp_path / "empty.txt").write_text("\n \n")
    with pytest.raises(ScenarioError, match="No keys found"):
        load_key_weights(str(tmp_path / "empty.txt"), 0, 1)


@pytest.mark.parametrize("name", SCHEMES)
def test_scheme_moves_only_the_necessary_keys(name: str) -> None:
    hashed_keys = HashedKeys([b"k%d" % index for index in range(5000)])
    scheme = SCHEMES[name](["a", "b", "c", "d"])
    before = scheme.place(hashed_keys)
    scheme.add("e")
    after = scheme.place(hashed_keys)
    moved = [(old, new) for old, new in zip(before, after, strict=True) if old != new]
    assert {"a", "b", "c", "d"} == set(before) and "e" in after
    if name != "modulo":
        assert {to for _, to in moved} == {"e"} and 0.12 < len(moved) / 5000 < 0.28
    scheme.remove("e")
    again = scheme.place(hashed_keys)
    assert "e" not in again and (name == "slots" or again == before)


def test_jump_hash_matches_the_published_values() -> None:
    assert [jump_hash(key, count) for key, count in ((1, 1), (42, 57), (0xDEAD10CC, 666), (256, 1024))] == [0, 43, 361, 520]


def test_slots_are_placed_as_real_nodes_place_them() -> None:
    names = [b"k%d" % index for index in range(100)]
    owners = SCHEMES["slots"](["a", "b"]).place(HashedKeys(names))
    assert owners == ["a" if key_slot(name) < SLOT_COUNT // 2 else "b" for name in names]


def test_client_caching_formula_matches_a_random_simulation() -> None:
    """Compare the scenario's closed formula with twenty simulated clients that read and write one key."""
    random, clients, written = Random(1), 20, 0.05
    caches: set[int] = set()
    reaching = requests = 200_000
    for _ in range(requests):
        client_index = random.randrange(clients)
        if random.random() < written:
            caches.clear()
        elif client_index in caches:
            reaching -= 1
        else:
            caches.add(client_index)
    metrics = hot_key.scenario(1, skew=1.0, cure="client caching", written=written, clients=clients)
    assert metrics["reaching_a_node_percent"] == pytest.approx(100 * reaching / requests, rel=0.02)


def test_node_among_scripted_peers_sends_as_much_as_in_a_full_cluster() -> None:
    crowd = ScriptedCluster(30, timeout_ms=2000)
    crowd.run(4000)
    crowd.reset()
    crowd.run(8000)
    whole = gossip.scenario(1, nodes=30, node_timeout=2000, replicas=1)
    assert crowd.size / 8000 == pytest.approx(whole["sent_kb"], rel=0.15)


def test_what_if_uses_the_planner_of_rebalance() -> None:
    shop = ROOT / "docs" / "simulation" / "shop.json"
    loads = read_slot_loads(shop)
    plan = plan_by_load(loads.slots, loads.costs["cpu-usec"])
    metrics = what_if.scenario(of=str(shop), by="cpu", plan="even load")
    assert metrics["slots_moved"] == len(plan.slots) > 0
    assert metrics["busiest_percent"] == round(100 * max(plan.after.values()) / sum(plan.after.values()), 2)


def test_what_if_commands_cover_all_planned_slots(tmp_path: Path) -> None:
    """The result lists every slot, however many there are; only the terminal output is truncated."""
    file = tmp_path / "slots.json"
    costs = {"key-count": {str(slot): 1 for slot in range(0, SLOT_COUNT, 2)}}
    file.write_text(json.dumps({"slots": {"127.0.0.1:7000": [[0, SLOT_COUNT - 1]]}, "costs": costs}))
    metrics = what_if.scenario(of=str(file), plan="new node with even load")
    added, moved = metrics["commands"].splitlines()
    assert added == "hashslot cluster add-node NEW 127.0.0.1:7000" and 50 <= metrics["busiest_percent"] <= 51
    assert len(moved.rpartition(" ")[2].split(",")) == metrics["slots_moved"] == math.ceil(0.49 * SLOT_COUNT / 2)
    result = CliRunner().invoke(simulate, ["what-if", f"of={file}", "plan=new node with even load"])
    assert "more characters (-o FILE.jsonl has all)" in result.output and len(result.output) < 3000


@pytest.mark.real
def test_what_if_queries_a_running_cluster_without_changing_it(tmp_path: Path) -> None:
    saved = tmp_path / "slots.json"
    with UpProcess(nodes=3) as cluster:
        with cluster.connect() as client:
            slot = key_slot(b"{x}")
            port = cluster.port + slot * 3 // SLOT_COUNT
            before = client.execute_command("CLUSTER SLOTS")
        with cluster.connect(port) as owner:
            for index in range(9):
                owner.set(f"{{x}}{index}", index)
        of = f"127.0.0.1:{cluster.port}"
        metrics: dict[str, Any] = what_if.scenario(of=of, plan="as it is", save=str(saved))
        assert metrics["busiest_percent"] == 100 and fetch_slot_loads(f"redis://{of}").costs["key-count"][slot] == 9
        with cluster.connect() as client:
            assert client.execute_command("CLUSTER SLOTS") == before
    assert what_if.scenario(of=str(saved), plan="new node")["slots_moved"] == SLOT_COUNT // 4
    saved.write_text("[]")
    what_if._get_slot_loads.cache_clear()
    with pytest.raises(ScenarioError, match="has no slot statistics"):
        what_if.scenario(of=str(saved), plan="as it is")
