"""The scenarios about load: key placement, hot keys, rebalancing and gossip traffic."""

import json
import math
from collections import Counter
from pathlib import Path
from random import Random
from typing import Any

import pytest
from click.testing import CliRunner

from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.placement.load_plan import plan_by_load
from hashslot.simulate import run
from hashslot.simulation.keys import load_key_weights
from hashslot.simulation.placement import SCHEMES, HashedKeys, jump_hash
from hashslot.simulation.ready import gossip, hot_key, placement, what_if
from hashslot.simulation.scripted_cluster import AveragedCluster
from hashslot.simulation.slot_sources import read_slot_loads
from hashslot.simulation.values import ScenarioError
from hashslot.sweeps.cli import simulate
from tests.support.processes.up import UpProcess
from tests.support.tools import ROOT

WORDS = ["user:1", "cafe\u0301", "{a}b", "two words"]
ZIPF_KEYS = [f"user:{rank}" for rank in Random(1).choices(range(300), [(n + 1) ** -1.1 for n in range(300)], k=2000)]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r", "\n\n"])
def test_key_files_load_in_every_encoding_and_line_ending(tmp_path: Path, encoding: str, end: str) -> None:
    path = tmp_path / "keys.txt"
    path.write_bytes((end.join(WORDS) + end + WORDS[0]).encode(encoding))
    assert load_key_weights(str(path), 0, 1) == {word.encode(): 2.0 if word == WORDS[0] else 1.0 for word in WORDS}


def test_keys_can_be_binary_or_come_from_a_function(tmp_path: Path) -> None:
    (tmp_path / "binary.txt").write_bytes(b"\xff\x00a\n\x80")
    assert list(load_key_weights(str(tmp_path / "binary.txt"), 0, 1)) == [b"\xff\x00a", b"\x80"]
    text = "def some():\n    return ['a', b'b', 'a']\ndef last(key, nodes):\n    return nodes[-1]\n"
    (tmp_path / "own.py").write_text(text)
    assert load_key_weights(f"{tmp_path}/own.py:some", 0, 1) == {b"a": 2.0, b"b": 1.0}
    metrics = placement.scenario(1, keys=lambda: map(str, range(1000)), scheme=f"{tmp_path}/own.py:last", nodes=4)
    assert 1 < metrics.pop("largest_over_mean_by_chance_low") < metrics.pop("largest_over_mean_by_chance_high") < 1.2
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
    crowd = AveragedCluster(30, timeout_ms=2000)
    crowd.run(4000)
    crowd.reset()
    crowd.run(8000)
    whole = gossip.scenario(1, nodes=30, node_timeout=2000, replicas=1)
    assert crowd.size / 8000 == pytest.approx(whole["sent_kb"], rel=0.15)


def test_what_if_uses_the_planner_of_rebalance() -> None:
    shop = ROOT / "docs" / "simulation" / "shop.json"
    loads = read_slot_loads(str(shop))
    plan = plan_by_load(loads.slots, loads.costs["cpu"])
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
        assert metrics["busiest_percent"] == 100 and read_slot_loads(f"redis://{of}").costs["keys"][slot] == 9
        with cluster.connect() as client:
            assert client.execute_command("CLUSTER SLOTS") == before
    assert what_if.scenario(of=str(saved), plan="new node")["slots_moved"] == SLOT_COUNT // 4
    saved.write_text("[]")
    what_if._measure.cache_clear()
    with pytest.raises(ScenarioError, match="has no slot statistics"):
        what_if.scenario(of=str(saved), plan="as it is")


@pytest.fixture(params=["keys", "monitor", "counts"])
def zipf_file(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """A file with `ZIPF_KEYS` in one of three forms."""
    lines = {
        "keys": ZIPF_KEYS,
        "monitor": ["OK", *(f'{1e9 + at:.6f} [0 10.0.0.1:{at}] "GET" "{key}"' for at, key in enumerate(ZIPF_KEYS))],
        "counts": ["key,count", *(f"{key},{count}" for key, count in Counter(ZIPF_KEYS).items())],
    }
    (tmp_path / "requests").write_text("\n".join(lines[request.param]) + "\n")
    return tmp_path / "requests"


def test_scenarios_give_the_true_load_for_every_form_of_a_log(zipf_file: Path) -> None:
    busiest = max(Counter(key_slot(key.encode()) * 4 // SLOT_COUNT for key in ZIPF_KEYS).values()) / len(ZIPF_KEYS)
    (placed,) = run("placement", keys=zipf_file, scheme="slots", nodes=4).rows()
    assert placed["largest_over_mean"] == pytest.approx(4 * busiest, abs=1e-4) and "count" not in placed
    assert (
        "2,000 requests" in placed["source"] and f"{len(set(ZIPF_KEYS))} keys\n  Hottest keys: user:0 (" in placed["source"]
    )
    plain, split = run("hot-key", keys=zipf_file, cure=["none", "split key"], nodes=4).rows()
    even, balanced = run("what-if", of=zipf_file, shards=4).rows()
    assert plain["busiest_percent"] == even["busiest_percent"] == pytest.approx(100 * busiest, abs=0.01)
    assert split["busiest_percent"] < plain["busiest_percent"] and balanced["busiest_percent"] < 27


def test_placement_of_a_source_reports_the_keys_that_move_between_sizes(tmp_path: Path) -> None:
    (tmp_path / "keys").write_text("\n".join(f"key:{number}" for number in range(2000)))
    rows = run("placement", keys=tmp_path / "keys", scheme="slots", nodes=[4, 5, 2]).rows()
    assert [row["moved_from_start_percent"] for row in rows] == pytest.approx([0, 20, 50], abs=3)


@pytest.mark.parametrize("shards", [2, 3, 5])
def test_what_if_adds_or_removes_nodes_to_reach_a_number_of_shards(shards: int) -> None:
    by_slots, by_load = run("what-if", of=ROOT / "docs" / "simulation" / "shop.json", shards=shards).rows()
    assert by_slots["slots_moved"] == {2: 5461, 3: 0, 5: 6553}[shards]
    assert by_load["busiest_percent"] < min(by_slots["busiest_percent"], 105 / shards)
    for row in (by_slots, by_load):
        assert row["shares"].count("%") == shards
        assert row["commands"].count("add-node") - row["commands"].count("del-node") == shards - 3


@pytest.mark.parametrize("form", ["room {}", "tile:7,{}", "geo:52.5,13.{}", "user:{0}|{0}", "a\tb{}", "q:how to {} it now"])
def test_placement_reads_lines_that_look_like_a_table_as_keys_only_under_a_header(tmp_path: Path, form: str) -> None:
    keys = [form.format(number) for number in range(300)]
    (tmp_path / "keys").write_text("\n".join(keys))
    with pytest.raises(ScenarioError, match="add a first line that says: key"):
        run("placement", keys=tmp_path / "keys")
    (tmp_path / "keys").write_text("\n".join(["key", *keys]))
    from_file, from_function = (
        run("placement", keys=each, scheme="slots", nodes=4).rows()[0] for each in (tmp_path / "keys", lambda: keys)
    )
    assert from_file["largest_over_mean"] == from_function["largest_over_mean"]


def test_output_does_not_replace_the_input(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (file := tmp_path / "keys.csv").write_text("key,requests\na,1\n")
    result = CliRunner().invoke(simulate, ["what-if", f"of={file}", "--out", "keys.csv"])
    assert result.exit_code == 2 and "is the input of" in result.output and file.read_text() == "key,requests\na,1\n"
