"""What `plan` concludes from a workload: its problems, the tags that fix them, and the load of each shard."""

import json
from collections import Counter
from hashlib import sha1
from pathlib import Path
from random import Random

import pandas
import pytest
from redis import RedisCluster
from redis.crc import key_slot

from hashslot import plan
from hashslot.formats.key_patterns import KeyPatterns
from hashslot.formats.tag_rules import TagRules
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.plan.analysis import build_report
from hashslot.plan.reading.sources import WorkloadSource
from hashslot.plan.totals.missing_shards import find_missing_slots
from hashslot.plan.totals.workload import WorkloadTotals
from tests.hashslot.plan.logs import write_log

FLAGGED = "#!lua flags=no-writes,no-cluster\nreturn 1"
FLAGGED_SHA = sha1(FLAGGED.encode()).hexdigest()
LIBRARY = """#!lua name=mine
redis.register_function("plain", function() return 1 end)
redis.register_function{flags = {"no-writes", "no-cluster"}, callback = function() return 1 end, function_name = "flagged"}
"""


def checkout(user: object) -> list[str]:
    return ["MULTI", f"HSET user:{user}:cart item 1", f"RPUSH user:{user}:orders 1", "EXEC"]


def write_keys(directory: Path, keys: list[str]) -> Path:
    (directory / "keys.txt").write_text("\n".join(keys))
    return directory / "keys.txt"


def draw_zipf_keys(count: int, distinct: int) -> list[str]:
    return [f"key:{rank}" for rank in Random(1).choices(range(distinct), [1 / (n + 1) for n in range(distinct)], k=count)]


@pytest.mark.parametrize(
    ("requests", "kinds"),
    [
        (["GET a", "MSET {t}a b {t}b c", "PING", "SELECT 0", "PUBLISH a b", "INFO", "[1 x:1] PING"], []),
        (["MGET a b"], ["cross-slot"]),
        (["xread COUNT 1 streams a b 0 0"], ["cross-slot"]),
        (["ZUNIONSTORE {t}a 1 {t}b WEIGHTS 2", "SORT {t}a BY {t}w:* GET # STORE {t}b", "SORT a BY nosort"], []),
        (["SORT a BY weight:*"], ["cross-slot"]),
        (["MULTI", "MGET a b", "GET c", "EVAL s 1 d", "[0 lua] GET e", "EXEC"], ["cross-slot"]),
        (["MULTI", "[0 x:1] MULTI", "[0 x:1] GET b", "[0 x:1] EXEC", "[0 x:2] GET c", "GET a", "EXEC"], []),
        (["MULTI", "DISCARD", "GET a", "GET b", "EXEC"], []),
        (["MULTI", "GET a", "GET b"], ["cross-slot"]),
        (["EVALSHA sha 2 a b", "[0 lua] GET a", "[0 lua] GET c"], ["cross-slot"]),
        (["EVAL s 1 a", "[0 lua] GET a", "[0 lua] GET b", "[0 lua] GET c"], ["undeclared-keys"]),
        (["FCALL f 0", "[0 lua] GET a"], ["undeclared-keys"]),
        (["MULTI", "EVAL s 1 a", "[0 lua] GET b", "EXEC"], ["undeclared-keys"]),
        (["EVAL s 1 a b", "[0 lua] GET a", "GET b"], []),
        (["WATCH a", "MULTI", "SET b 1", "EXEC"], ["watch"]),
        (["WATCH a", "UNWATCH", "MULTI", "SET b 1", "EXEC", "WATCH b", "MULTI", "SET b 1", "EXEC"], []),
        (["[1 x:1] SELECT 1"], ["database"]),
        (["[1 x:1] GET a", "MOVE a 1", "COPY {t}a {t}b DB 1", "SWAPDB 0 1"], ["database"] * 4),
        (["[1 x:1] MGET a b"], ["cross-slot", "database"]),
        (["KEYS *", "DBSIZE", "RANDOMKEY", "PSUBSCRIBE __key*"], ["single-node"] * 4),
        (["SCAN 0", "FLUSHALL", "FLUSHDB", "FUNCTION LOAD x", "FUNCTION FLUSH", "SCRIPT LOAD x"], []),
        (["MULTI", "FLUSHDB", "KEYS *", "EXEC", "EVAL s 0", "[0 lua] SCAN 0"], ["single-node"] * 2),
        (["FT.SEARCH i x", "TS.MGET FILTER a=b", "MULTI", "FT.SUGGET a b", "FT.EXPLAIN i x", "EXEC"], []),
        (["MULTI", "TS.MGET FILTER a=b", "EXEC", "EVAL s 0", "[0 lua] FT.SEARCH i x"], ["cross-shard-query"] * 2),
        (["EVAL s 0", "[0 lua] KEYS *"], ["single-node"]),
        ([f"EVAL '{FLAGGED}' 1 a", f"EVALSHA_RO {FLAGGED_SHA.upper()} 0", "EVALSHA other 0"], ["no-cluster"] * 2),
        ([f"SCRIPT LOAD '{FLAGGED}'", "MULTI", f"EVALSHA {FLAGGED_SHA} 1 a", "EXEC"], ["no-cluster"]),
        (["EVAL '#!lua flags=no-writes\n--no-cluster' 0", "EVAL '#!js flags=no-cluster\n' 0"], []),
        ([f"FUNCTION LOAD '{LIBRARY}'", "FCALL plain 1 a", "FCALL flagged 1 a"], ["no-cluster"]),
    ],
)
def test_each_operation_counts_once_for_its_problem(tmp_path: Path, requests: list[str], kinds: list[str]) -> None:
    report = plan.run(write_log(tmp_path, *requests), shards=1)
    assert sorted(problem.kind for problem in report.problems for _ in range(problem.count)) == kinds
    assert report.runs_on_cluster == (not kinds)


ACCEPTABLE = ["MGET user:1 user:2", "MGET user:1 job:2", "DEL a b", "MULTI", "KEYS *", "DBSIZE", "EXEC", "[2 x:1] GET a"]


@pytest.mark.parametrize(
    ("rule", "count", "remaining"),
    [
        ("cross-slot", 3, "GET KEYS"),
        ("Cross-Slot:mget", 2, "DEL GET KEYS"),
        ("cross-slot:MGET:user:*", 1, "DEL GET KEYS MGET"),
        ("cross-slot:*:*:*", 2, "DEL GET KEYS"),
        ("cross-slot:DEL:a*a", 0, "DEL GET KEYS MGET MGET"),
        ("single-node:KEYS", 1, "DBSIZE DEL GET MGET MGET"),
        ("single-node:DBSIZE", 1, "DEL GET KEYS MGET MGET"),
        ("single-node:KEYS:*", 0, "DEL GET KEYS MGET MGET"),
        ("database", 1, "DEL KEYS MGET MGET"),
    ],
)
def test_rule_accepts_only_its_own_kind_command_and_keys(tmp_path: Path, rule: str, count: int, remaining: str) -> None:
    report = plan.run(write_log(tmp_path, *ACCEPTABLE), shards=1, accept=rule)
    assert [(each.rule, each.count) for each in report.accepted] == [(rule, count)]
    assert sorted(problem.command for problem in report.problems for _ in range(problem.count)) == remaining.split()


def test_each_other_database_is_one_entry_for_the_reader(tmp_path: Path) -> None:
    requests = ["SELECT 1", "[1 x:1] GET a", "[1 x:1] SET b 1", "[1 x:1] INCR c", "[2 x:2] GET a", "MOVE a 3"]
    report = plan.run(write_log(tmp_path, *requests), shards=1)
    assert sorted(problem.database for problem in report.problems) == [0, 1, 1, 1, 1, 2]
    assert all(f" {entry}\n" in report.text() for entry in ("4  database 1", "1  database 2", "1  MOVE a"))
    assert report.html().count("<b>database 1</b>") == 1


@pytest.mark.parametrize(
    "command", ["FLUSHALL", "FLUSHDB", "SCAN 0", "FUNCTION FLUSH", "FUNCTION DELETE a", "KEYS *", "DBSIZE"]
)
def test_broadcast_commands_are_those_that_redis_py_sends_to_all_primaries(command, tmp_path):
    report = plan.run(write_log(tmp_path, command), shards=1)
    (found,) = [*report.problems, *report.warnings]
    assert (found.kind == "broadcast") == (RedisCluster.COMMAND_FLAGS[found.command] == RedisCluster.PRIMARIES)


def test_warnings_do_not_keep_a_workload_from_running(tmp_path: Path) -> None:
    report = plan.run(write_log(tmp_path, "EVAL s 1 {t}a", "[0 lua] GET {t}b", "GRAPH.QUERY graph query"), shards=1)
    assert report.runs_on_cluster and (report.requests, report.distinct_keys) == (2, 2)
    assert [each.kind for each in report.warnings] == ["undeclared-in-slot", "unknown-command"]


def test_request_that_no_server_would_log_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(plan.PlanError, match=r"monitor\.log: line 3 has too few arguments for GET"):
        plan.run(write_log(tmp_path, "GET a", "GET"))


@pytest.mark.parametrize(
    ("key", "pattern"),
    [
        (b"user:123:cart", b"user:*:cart"),
        (b"{user:7}:cache_12", b"{user:*}:cache_*"),
        (b"job:550e8400-e29b-41d4-a716-446655440000", b"job:*"),
        (b"session:9f86d081884c7d65/dX9a7Qz", b"session:*/*"),
        (b"hits:2026-01-31:10.0.0.1", b"hits:*:*"),
        (b"login:ann@example.org:\xff\x00", b"login:*:*"),
        ("größe:7".encode(), "größe:*".encode()),
    ],
)
def test_ids_in_a_key_become_wildcards(key: bytes, pattern: bytes) -> None:
    assert KeyPatterns().find(key) == pattern


@pytest.mark.parametrize("count", [3, 300])
def test_names_are_grouped_like_numbers_and_get_a_tag(tmp_path: Path, count: int) -> None:
    names = ["".join(Random(seed).choices("ghijklmnop", k=7)) for seed in range(count)]
    log = write_log(tmp_path, *(request for name in names for request in checkout(name)))
    report = plan.run(log, shards=3)
    (problem,), (proposal,) = report.problems, report.proposals
    assert (problem.command, problem.patterns, problem.count, problem.line) == (
        "MULTI",
        ["user:*:cart", "user:*:orders"],
        count,
        2,
    )
    assert (proposal.tags, proposal.fixes) == (["user:{*}:*"], count)
    tagged = plan.run(log, shards=3, tags=proposal.tags)
    assert tagged.runs_on_cluster and [tagged.layouts[0].busiest_to_mean] == proposal.busiest_to_mean
    assert tagged.untagged_busiest_to_mean == [report.layouts[0].busiest_to_mean]


def test_alternatives_leave_commands_that_clients_split_and_then_all_but_ids(tmp_path: Path) -> None:
    requests = [f"RENAME v1:cart:{n} v1:shop:7:order:{n}" for n in range(100, 130)]
    requests += ["RPOPLPUSH queue:mail:wait queue:mail:busy"] * 50 + [f"MGET item:{n} item:{n + 1}" for n in range(20)]
    report = plan.run(write_log(tmp_path, *requests), shards=4)
    complete, by_prefix, by_id, one_prefix = report.proposals
    assert (complete.tags, complete.fixes, one_prefix.tags) == ([*by_prefix.tags, "{item}:*"], 100, ["+{app}*"])
    assert (by_id.tags, by_id.fixes) == (["v*:cart:{*}", "v*:shop:*:order:{*}"], 30)
    assert (by_prefix.tags, by_prefix.fixes) == (["queue:{*}:*", *by_id.tags], 80)
    assert "Send MGET once per slot" in report.text()


def test_proposal_does_not_separate_keys_that_share_a_tag(tmp_path: Path) -> None:
    working = [f"SMOVE {{shop}}:user:{n}:cart {{shop}}:stock x" for n in range(5)]
    log = write_log(tmp_path, *working, *(f"RENAME {{shop}}:user:{n}:cart wish:{n}" for n in range(20)))
    assert [proposal.tags for proposal in plan.run(log, shards=1).proposals] == [["+{shop}wish:*"]]


def test_longest_rule_renames_a_key() -> None:
    rules = TagRules(["user:{*}", "user:{*}:*", "{a.b}*"])
    renamed = {b"user:7": b"user:{7}", b"user:7:a:b": b"user:{7}:a:b", b"{user:7}:\n": b"user:{7}:\n", b"axb": b"axb"}
    assert {key: rules.rename(key) for key in renamed} == renamed
    assert TagRules(["*a" * 30 + "{b}"]).rename(b"a" * 10_000) == b"a" * 10_000  # Without backtracking.


def test_load_of_each_shard_equals_an_independent_count(tmp_path: Path) -> None:
    keys = draw_zipf_keys(5000, 1000)
    report = plan.run(write_log(tmp_path, *(f"GET {key}" for key in keys)), shards=[2, 4, 2, 32])
    two, four, many = report.layouts
    by_shard = [[key for key in keys if key_slot(key.encode()) // 4096 == shard] for shard in range(4)]
    expected = [(len(own), len(set(own)), sum(3 + len(key) for key in own)) for own in by_shard]
    assert [(shard.requests, shard.keys, shard.bytes) for shard in four.per_shard] == expected
    assert four.busiest_to_mean == pytest.approx(max(map(len, by_shard)) / 1250, abs=1e-4)
    assert two.moved is None and (four.moved.slots, four.moved.keys) == (8192, expected[1][1] + expected[3][1])
    hottest, count = Counter(keys).most_common(1)[0]
    assert (report.hot_keys[0].name, report.hot_keys[0].requests, report.distinct_keys) == (hottest, count, len(set(keys)))
    assert (report.limits[0].cause, report.limits[0].shards) == (f"key {hottest}", -(-5000 // count))
    assert four.balanced.busiest_to_mean <= 1.02, "the aim of `rebalance --by`"
    assert count <= max(shard.requests for shard in many.balanced.per_shard) <= 1.02 * count


def test_hash_tag_that_sets_the_limit_is_named(tmp_path: Path) -> None:
    report = plan.run(write_keys(tmp_path, [f"{{big}}:{n}" for n in range(500)] + [f"k{n}" for n in range(500)]), shards=3)
    assert (report.hot_tags[0].name, report.hot_tags[0].keys) == ("{big}", 500)
    assert "More than 2 shards do not help: the slot of hash tag {big} has 50% of the requests." in report.text()
    assert "Unknown: these sources have no commands" in report.text()


def test_key_and_its_slot_have_the_same_share(tmp_path: Path) -> None:
    text = plan.run(write_log(tmp_path, "MULTI", "GET a", "DEL a", "EXEC", "GET b", "PING"), shards=1).text()
    assert "Hottest keys: a (80%)" in text and "the slot of key a has 80%" in text


def test_memory_is_compared_if_there_are_no_requests(tmp_path: Path) -> None:
    costs = {"key-count": {"0": 1, "16000": 9}, "memory-bytes": {"0": 300, "16000": 100}}
    (tmp_path / "slots.json").write_text(json.dumps({"slots": {"a": [[0, 16383]]}, "costs": costs}))
    report = plan.run(tmp_path / "slots.json", shards=2)
    assert (report.metric, report.layouts[0].busiest_to_mean, report.distinct_keys, report.estimated) == (
        "memory",
        1.5,
        10,
        [],
    )


def test_full_key_table_keeps_slot_loads_exact_and_marks_its_estimates(tmp_path: Path) -> None:
    keys = draw_zipf_keys(30_000, 50_000) + [f"{{big}}:{n}" for n in range(15_000)]
    Random(2).shuffle(keys)
    path = write_keys(tmp_path, keys)
    workload = WorkloadTotals(TagRules(), max_keys=9000)
    workload.add_source(WorkloadSource(path))
    exact, small = plan.run(path, shards=3), build_report(workload, [], [3])
    assert len(workload.keys.usage) <= 9000 and exact.estimated == []
    assert small.estimated == ["distinct_keys", "hot_keys", "hot_tags", "large_tags"] and "(estimated)" in small.text()
    assert [shard.requests for shard in small.layouts[0].per_shard] == [each.requests for each in exact.layouts[0].per_shard]
    assert small.hot_keys[:5] == exact.hot_keys[:5]
    assert small.distinct_keys == pytest.approx(exact.distinct_keys, rel=0.08)
    assert small.hot_tags[0].requests == pytest.approx(15_000, rel=0.1)


def test_number_of_groups_is_bounded_and_no_problem_is_lost(tmp_path: Path) -> None:
    random, names = Random(1), [first + second for first in "ghijklmnop" for second in "ghijklmnop"]
    requests = [f"RENAME {random.choice(names)}:a {random.choice(names)}:b" for _ in range(2500)]
    report = plan.run(write_log(tmp_path, *requests), shards=1)
    assert len(report.problems) <= 1001 and sum(problem.count for problem in report.problems) == 2500


def test_lists_of_the_report_fit_a_data_frame(tmp_path: Path) -> None:
    report = plan.run(write_keys(tmp_path, ["a", "a", "b"]), shards=[2, 3])
    assert list(pandas.DataFrame(report.layouts)["shards"]) == [2, 3]
    assert list(pandas.DataFrame(report.layouts[0].per_shard)["requests"]) == [1, 2]
    assert list(pandas.DataFrame(report.hot_keys)["name"]) == ["a", "b"]


def test_busiest_slot_has_at_least_the_share_of_a_key_in_cross_slot_transactions(tmp_path: Path) -> None:
    requests = [line for user in range(20) for line in ("MULTI", f"INCR user:{user}", f"INCR total:{user % 2}", "EXEC")]
    (limit,) = plan.run(write_log(tmp_path, *requests)).limits
    assert (limit.share, limit.cause, limit.shards) == (0.5, "key total:0", 2)


@pytest.mark.parametrize("seed", range(3))
def test_numbered_keys_are_never_taken_for_one_shard(seed: int) -> None:
    """CRC16 is linear, so such keys cluster far more than random ones."""
    random = Random(seed)
    for _ in range(60):
        suffix = bytes(random.choices(b"abc:", k=random.choice([0, random.randrange(60)])))
        pattern = b"p%d:" % random.randrange(1000) + random.choice([b"%d", b"%05d", b"%x"]) + suffix
        count, stored, requested = random.choice([16, 32, 100, 128, 500, 2000]), [0] * SLOT_COUNT, [0] * SLOT_COUNT
        for number in range(count):
            stored[key_slot(pattern % number)] = 1
            requested[key_slot(pattern % random.randrange(2 * count))] = 1
        assert find_missing_slots(stored, requested) == find_missing_slots(requested, stored) == [], pattern


@pytest.mark.parametrize("shard", range(3))
def test_log_of_one_shard_is_named_as_partial_and_gives_no_moves(shard: int, tmp_path: Path) -> None:
    keys = [key for number in range(3000) if key_slot((key := f"k:{number}").encode()) * 3 // SLOT_COUNT == shard]
    log = write_log(tmp_path, *(f"GET {key}" for key in keys))
    for tags in ([], ["k:{*}"]):
        report = plan.run(log, shards=3, tags=tags)
        assert report.partial == ["requests", "bytes"] and not report.limits and report.layouts[0].balanced.moves is None
        assert "only some shards" in report.text() and "What should move?" not in report.text() + report.html()
        (layout,) = report.layouts
        assert layout.balanced.per_shard == layout.per_shard and not layout.balanced.moved.slots
        assert "<h3>Balanced</h3>" not in report.html()
        assert ">mean</text>" in report.html() and ">balanced</text>" not in report.html()
        assert "<td>0 keys</td>" not in report.html()


def write_statistics(directory: Path, slots: dict[str, list[list[int]]], **costs: dict[int, float]) -> Path:
    path = directory / "saved.json"
    path.write_text(json.dumps({"slots": slots, "costs": costs}))
    return path


def test_moves_from_a_short_log_carry_the_predicted_load_later(tmp_path: Path) -> None:
    """All slots are equally busy, apart from one hot key, so a plan must not choose those that were lucky."""
    random = Random(1)
    log = write_log(tmp_path, *(f"GET k{random.randrange(10**6)}" for _ in range(6000)), *["GET hot"] * 900)
    slots = {"a:1": [[0, 8191]], "b:1": [[8192, 16383]]}
    saved = write_statistics(
        tmp_path, slots, keys=dict.fromkeys(range(SLOT_COUNT), 60), memory=dict.fromkeys(range(SLOT_COUNT), 6000)
    )
    moves = plan.run(log, saved).current.balanced.moves
    expected_share = len(moves.slots) / SLOT_COUNT * 6000 / 6900
    assert sum(each.share for each in moves.slots) == pytest.approx(expected_share, rel=0.2) and expected_share > 0.03


@pytest.mark.parametrize("slots", [{"a:1": [[0, 4]]}, {"a:1": [[0, 9]], "b:1": [[5, 9]]}])
def test_saved_slot_needs_exactly_one_owner(slots: dict[str, list[list[int]]], tmp_path: Path) -> None:
    with pytest.raises(plan.PlanError, match=r"slot 5 has [02] owners"):
        plan.run(write_statistics(tmp_path, slots, keys={5: 1}))


def test_measuring_of_keys_in_a_log_is_not_load(tmp_path: Path) -> None:
    report = plan.run(write_log(tmp_path, "GET a", *(f"MEMORY USAGE k{number}" for number in range(50))))
    assert report.requests == 1 and report.limits[0].share == 1


def test_log_replaces_saved_counters_with_their_period_and_blind_spots(tmp_path: Path) -> None:
    saved = write_statistics(tmp_path, {"a:1": [[0, 16383]]}, keys={5: 1})
    missed = {"metrics": ["requests"], "text": "scripts were missed", "is_partial": True}
    saved.write_text(json.dumps(json.loads(saved.read_text()) | {"period_s": 10, "blind_spots": [missed]}))
    alone, with_log = plan.run(saved), plan.run(write_log(tmp_path, "GET a", "GET b", gap_s=2), saved)
    assert (alone.duration_s, alone.partial) == (10, ["requests"])
    assert (with_log.duration_s, with_log.partial, with_log.blind_spots) == (2, [], [])
