"""The time series commands in process. The ranges and the payloads were recorded from RedisTimeSeries 1.12.2."""

from itertools import accumulate, count
from random import Random
from typing import Any

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.commands.time_series.options import parse_filters
from hashslot.node.commands.time_series.queries import FindSeries
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError
from hashslot.node.queries.tasks import ALL_KEYS, KeyScope
from hashslot.node.types.series.labels import LABEL_INDEX
from hashslot.node.types.series.sample_buckets import Aggregator
from tests.support.fakes.machines import ME, B
from tests.support.harness import START_MS, Harness, RecordingObserver
from tests.support.simulated.shards import ShardsWithoutBus

_PAYLOADS = {
    "compressed": bytes.fromhex(
        "07814d20c1f9360f100805017302538802300202024bb9040000000000001c400205020602000200040000000000000000020105016105c0"
        "01020002010230020502412002813ff8000000000000020a024bb902010281401c0000000000000200020105c32b301da943d3ff572e748c"
        "b5781daf177c868b81dfae600927b461dd7f6cf49a99400002a5ff00e00000010000000c000fafc64a06006225"
    ),
    "uncompressed": bytes.fromhex(
        "07814d20c1f9360f1008050175020002300201024bb9040000000000001c400205020002000200040000000000000000020002000202020a"
        "0203023005c31f30010a00e0030002f83f14e0030e03000240232005400007408cb5781daf1544024bb80202023005c31d3002b80b006000"
        "019a99400002b9bfb9a00f8000011c408007c000010000000c0056f5eccc8e8227c9"
    ),
}


def run(redis: Harness, lines: str) -> Any:
    """Run the commands of `lines`, which are separated by `|`, and return the last reply."""
    return [redis.query(*line.split()) for line in lines.split("|")][-1]


def read(redis: Harness, line: str) -> str:
    """Return the samples that the request `line` replies with, as `timestamp:value`."""
    return " ".join(f"{timestamp}:{float(value):.6g}" for timestamp, value in run(redis, line))


def get_info(redis: Harness, key: str) -> dict[str, Any]:
    info: dict[str, Any] = redis.run("TS.INFO", key)
    return info


@pytest.fixture
def redis() -> Harness:
    redis = Harness()
    run(redis, "TS.CREATE a LABELS g 1 n a|TS.MADD a 10 1 a 20 2 a 55 8 a 58 4 a 100 10")
    return redis


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("RANGE a 20 58", "20:2 55:8 58:4"),
        ("REVRANGE a - + COUNT 2", "100:10 58:4"),
        ("RANGE a - + FILTER_BY_TS 10 55 58 FILTER_BY_VALUE 2 5", "58:4"),
        ("RANGE a - + AGGREGATION count 50", "0:2 50:2 100:1"),
        ("RANGE a - + AGGREGATION std.s 50 COUNT 2", "0:0.707107 50:2.82843"),
        ("RANGE a 0 60 AGGREGATION last 10 EMPTY", "10:1 20:2 30:2 40:2 50:4"),
        ("RANGE a 0 60 AGGREGATION max 15 EMPTY BUCKETTIMESTAMP mid", "7:1 22:2 37:nan 52:8"),
        ("RANGE a 30 45 AGGREGATION sum 10 EMPTY", ""),
        ("REVRANGE a 0 100 AGGREGATION first 50", "100:10 50:8 0:1"),
        ("REVRANGE a 0 100 AGGREGATION last 50", "100:10 50:4 0:2"),
        ("REVRANGE a 0 60 AGGREGATION last 10 EMPTY", "50:4 40:2 30:2 20:2 10:1"),
        ("RANGE a 0 130 ALIGN 17 AGGREGATION sum 30 BUCKETTIMESTAMP +", "30:1 47:2 77:12 107:10"),
        ("RANGE a 0 130 AGGREGATION twa 25", "0:1.80952 50:5.78 100:10"),
        ("REVRANGE a 0 130 AGGREGATION twa 25", "100:10 50:5.78 0:1.80952"),
        ("RANGE a 15 57 AGGREGATION twa 25", "0:2.08929 50:7.31293"),
        ("RANGE a 32 47 AGGREGATION twa 10 EMPTY", "30:4.74286 40:6.02857"),
        ("RANGE a 32 87 AGGREGATION twa 10 EMPTY", "30:4.74286 40:6.28571 50:6.41429 60:5 70:6.42857 80:7.64286"),
    ],
)
def test_range(redis: Harness, line: str, expected: str) -> None:
    assert read(redis, f"TS.{line}") == expected


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("CREATE a", "key already exists"),
        ("CREATE k CHUNK_SIZE 50", "multiple of 8"),
        ("CREATE k LABELS a (b", "Couldn't parse LABELS"),
        ("ALTER a RETENTION 5 IGNORE 1", "Couldn't parse IGNORE"),
        ("ALTER k", "the key does not exist"),
        ("ADD k 1 nan", "invalid value"),
        ("ADD k -1 1", "must be a nonnegative integer"),
        ("ADD k 1 1 ON_DUPLICATE x", "Unknown DUPLICATE_POLICY"),
        ("ADD a 10 1", "BLOCK mode"),
        ("INCRBY k 1 TIMESTAMP", "invalid timestamp"),
        ("INCRBY a 1 TIMESTAMP 5", "equal to or higher than the maximum"),
        ("RANGE a + -", "wrong fromTimestamp"),
        ("RANGE a - + COUNT 0", "Invalid COUNT value"),
        ("RANGE a - + ALIGN - AGGREGATION avg 5", "explicit start timestamp"),
        ("RANGE a - + EMPTY AGGREGATION avg 5", "EMPTY flag should be"),
        ("CREATERULE a a AGGREGATION avg 5", "should be different"),
        ("DELETERULE a k", "compaction rule does not exist"),
        ("QUERYINDEX g!=1", "at least one matcher"),
        ("MRANGE - + FILTER g=(1", "failed parsing labels"),
        ("MRANGE - + FILTER g=1 GROUPBY g REDUCE first", "Invalid reducer type"),
    ],
)
def test_invalid_request_changes_nothing(redis: Harness, line: str, error: str) -> None:
    before = redis.run("DUMP", "a")
    assert error in redis.error(*f"TS.{line}".split())
    assert (redis.run("DBSIZE"), redis.run("DUMP", "a")) == (1, before)


@pytest.mark.parametrize(
    ("value", "resp2", "resp3"),
    [("0.1", "1E-1", "0.1"), ("1e15", "1" + "0" * 15, "1" + "0" * 15), ("-1e21", "-1E21", "-1e+21"), ("-0", "-0", "-0")],
)
def test_values_are_written_as_in_each_protocol(redis: Harness, value: str, resp2: str, resp3: str) -> None:
    redis.run("TS.ADD", "k", 7, value)
    assert redis.wire("TS.GET", "k") == f"*2\r\n:7\r\n+{resp2}\r\n".encode()
    redis.run("HELLO", 3)
    assert redis.wire("TS.GET", "k", protocol=3) == f"*2\r\n:7\r\n,{resp3}\r\n".encode()


@pytest.mark.parametrize(("policy", "value"), [("LAST", 3), ("FIRST", 8), ("MIN", 3), ("MAX", 8), ("SUM", 11)])
def test_duplicate_policy(redis: Harness, policy: str, value: int) -> None:
    assert read(redis, f"TS.ADD a 55 3 ON_DUPLICATE {policy}|TS.RANGE a 55 55") == f"55:{value}"


def test_sample_close_to_the_last_is_ignored(redis: Harness) -> None:
    assert run(redis, "TS.ALTER a DUPLICATE_POLICY LAST IGNORE 5 1|TS.MADD a 105 11 a 106 11 a 107 13") == [100, 106, 107]


def test_samples_past_the_retention_period_are_hidden_refused_and_freed(redis: Harness) -> None:
    assert read(redis, "TS.ALTER a RETENTION 44 CHUNK_SIZE 48|TS.RANGE a - +") == "58:4 100:10"
    assert "older than retention" in redis.error("TS.ADD", "a", 55, 1)
    assert read(redis, "TS.DEL a 100 100|TS.RANGE a - +") == "58:4"
    for timestamp in range(100, 1000):
        redis.run("TS.ADD", "a", timestamp, timestamp / 7)
    assert get_info(redis, "a")["totalSamples"] == 45 and get_info(redis, "a")["chunkCount"] < 12


def test_current_time_is_propagated_as_a_timestamp(redis: Harness) -> None:
    stream: list[bytes] = []
    redis.node.replication.is_feeding = True
    redis.node.replication.feed = lambda database, args: stream.append(b" ".join(args))  # type: ignore[method-assign]
    run(redis, "TS.ADD k * 1|TS.INCRBY k 2 LABELS x y|TS.MADD a * 1 none 1 1")
    expected = [b"TS.ADD k %d 1", b"TS.INCRBY k 2 TIMESTAMP %d LABELS x y", b"TS.MADD a %d 1"]
    assert stream == [line % START_MS for line in expected]


def test_empty_is_refused_over_too_many_buckets_unless_count_limits_them(redis: Harness) -> None:
    redis.run("TS.ADD", "a", 1 << 62, 1)
    for line in "TS.RANGE a - + AGGREGATION sum 1 EMPTY", "TS.MRANGE - + AGGREGATION twa 1 EMPTY FILTER g=1":
        assert "EMPTY spans more than" in redis.error(*line.split())
    assert read(redis, "TS.REVRANGE a - + COUNT 2 AGGREGATION sum 1 EMPTY") == f"{1 << 62}:1 {(1 << 62) - 1}:0"


def test_suspended_range_does_not_see_later_changes(redis: Harness, monkeypatch: pytest.MonkeyPatch) -> None:
    redis.run("TS.ALTER", "a", "CHUNK_SIZE", 48)
    for timestamp in range(101, 200):
        redis.run("TS.ADD", "a", timestamp, timestamp / 7)
    monkeypatch.setattr(redis.io, "ticks_ns", count(step=1_000_000).__next__)
    reply = redis.node.executor.run(redis.client, iter([b"ts.range a - + LATEST".split()]), [])
    assert isinstance(reply, Deferred)
    for line in b"TS.ADD a 200 1", b"TS.DEL a 0 150":
        redis.node.executor.execute(redis.connect(), line.split())
    assert len(redis.finish(reply)) == 104


# Rules ----------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("aggregator", Aggregator)
def test_rule_equals_a_range_query_after_changes_and_reloading(aggregator: Aggregator) -> None:
    redis, aggregation = Harness(), f"AGGREGATION {aggregator.text} 10"
    run(redis, f"TS.CREATE s DUPLICATE_POLICY SUM CHUNK_SIZE 48|TS.CREATE d|TS.CREATERULE s d {aggregation} 3")
    lines = "ADD s 1 5|MADD s 4 1 s 8 2|MADD s 9 7 s 30 3 s 31 9|ADD s 8 1|ADD s 17 4|ADD s 29 2|ADD s 70 1|DEL s 9 29"
    for line in f"{lines}|DEL s 60 +|ADD s 32 6|ADD s 50 1|DEL s - +|ADD s 2 1|ADD s 40 2".split("|"):
        run(redis, f"TS.{line}")
        for key in "sd":
            redis.run("RESTORE", key, 0, redis.run("DUMP", key), "REPLACE")
        assert read(redis, "TS.RANGE d - + LATEST") == read(redis, f"TS.RANGE s - + ALIGN 3 {aggregation}"), line


@pytest.mark.parametrize("chunk_bytes", [48, 4096])
def test_time_weighted_range_equals_the_rule_that_saw_each_sample(chunk_bytes: int) -> None:
    redis, random = Harness(), Random(1)
    run(redis, f"TS.CREATE s CHUNK_SIZE {chunk_bytes}|TS.CREATE d|TS.CREATERULE s d AGGREGATION twa 40 7")
    for timestamp in accumulate(random.choice((1, 3, 40, 95)) for _ in range(3000)):
        redis.run("TS.ADD", "s", timestamp, random.random())
    assert run(redis, "TS.RANGE s - + ALIGN 7 AGGREGATION twa 40") == run(redis, "TS.RANGE d - + LATEST")


@pytest.mark.parametrize(("database", "expected"), [(0, "0:1 10:2"), (2, "0:1")])
def test_latest_has_an_effect_only_in_database_0(redis: Harness, database: int, expected: str) -> None:
    run(redis, f"SELECT {database}|TS.CREATE s|TS.CREATE d|TS.CREATERULE s d AGGREGATION sum 10|TS.MADD s 1 1 s 11 2")
    assert read(redis, "TS.RANGE d - + LATEST") == expected


def test_closing_a_bucket_notifies_observers_of_the_destination(redis: Harness) -> None:
    run(redis, "TS.CREATE d|TS.CREATERULE a d AGGREGATION sum 10|TS.ADD a 105 1")
    observer = RecordingObserver()
    redis.node.observers.append(observer)
    redis.run("TS.ADD", "a", 110, 1)
    assert observer.seen == [("ts.add:dest", b"d"), ("ts.add", b"a")]


def test_rule_follows_renamed_keys_but_not_copies(redis: Harness) -> None:
    run(redis, "TS.CREATE d|TS.CREATERULE a d AGGREGATION sum 10|TS.ADD a 105 1|RENAME a b|RENAME d e|COPY b c")
    assert read(redis, "TS.ADD c 106 5|TS.ADD c 120 5|TS.ADD b 110 1|TS.RANGE e - +") == "100:1"
    assert get_info(redis, "e")["sourceKey"] == b"b" and not get_info(redis, "c")["rules"]
    assert run(redis, "TS.QUERYINDEX g=1") == [b"b", b"c"]


@pytest.mark.parametrize("key", "ad")
def test_rule_ends_when_either_key_is_replaced(redis: Harness, key: str) -> None:
    run(redis, f"TS.CREATE d|TS.CREATERULE a d AGGREGATION sum 10|TS.ADD a 105 1|DEL {key}|TS.CREATE {key}")
    assert not get_info(redis, "a")["rules"] and get_info(redis, "d")["sourceKey"] is None
    assert read(redis, "TS.ADD a 110 1|TS.RANGE d - + LATEST") == ""
    assert run(redis, "TS.CREATERULE a d AGGREGATION max 5") == b"OK"


def test_write_is_refused_while_the_destination_is_on_another_node() -> None:
    redis = Harness(clustered=True)
    run(redis, "TS.ADD {k}s 1 1|TS.CREATE {k}d|TS.CREATERULE {k}s {k}d AGGREGATION sum 10|TS.ADD {k}s 2 5")
    payload = redis.run("DUMP", "{k}d")
    redis.run("DEL", "{k}d")
    assert redis.node.cluster is not None
    redis.node.cluster.slotmap.migrating[key_slot(b"k")] = B
    assert redis.error("TS.ADD", "{k}s", 11, 1).startswith("TRYAGAIN")
    redis.node.cluster.slotmap.migrating.clear()
    redis.run("RESTORE", "{k}d", 0, payload)
    assert read(redis, "TS.ADD {k}s 11 1|TS.RANGE {k}d - +") == "0:5"


# Queries by labels ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("filters", "keys"), [("g=1", "ab"), ("g=(1,2) n=", "bc"), ("g=1 n!=", "a"), ("g=(1,2) g!=1", "c"), ("g=()", "")]
)
def test_filters(redis: Harness, filters: str, keys: str) -> None:
    assert b"".join(run(redis, f"TS.CREATE c LABELS g 2|TS.CREATE b LABELS g 1|TS.QUERYINDEX {filters}")) == keys.encode()


def test_replies_over_many_series(redis: Harness) -> None:
    run(redis, "TS.ADD b 20 5 LABELS g 1")
    assert run(redis, "TS.MGET SELECTED_LABELS n FILTER g=1") == [
        [b"a", [[b"n", b"a"]], [100, b"10"]],
        [b"b", [[b"n", None]], [20, b"5"]],
    ]
    grouped = "TS.MREVRANGE 0 20 WITHLABELS FILTER g=1 GROUPBY g REDUCE sum"
    labels = [[b"g", b"1"], [b"__reducer__", b"sum"], [b"__source__", b"a,b"]]
    assert run(redis, grouped) == [[b"g=1", labels, [[20, b"7"], [10, b"1"]]]]
    metadata = [{b"g": b"1"}, {b"reducers": [b"sum"]}, {b"sources": [b"a", b"b"]}]
    assert run(redis, f"HELLO 3|{grouped}") == {b"g=1": [*metadata, [[20, 7.0], [10, 1.0]]]}
    row = run(redis, "TS.MRANGE 20 40 AGGREGATION avg 10 FILTER n=a")[b"a"]
    assert row == [{}, {b"aggregators": [b"avg"]}, [[20, 2.0]]]


def test_query_finds_only_the_current_keys_of_its_database(redis: Harness) -> None:
    run(redis, "COPY a b|COPY a c|COPY a d|MOVE b 1|TS.ALTER c LABELS g 2|PEXPIRE d 5")
    assert run(redis, "TS.QUERYINDEX g=1") == [b"a", b"d"]
    redis.advance(6)
    assert run(redis, "TS.QUERYINDEX g=1") == [b"a"]
    assert run(redis, "SWAPDB 0 1|TS.QUERYINDEX g=1") == [b"b"]


def test_freed_series_leaves_the_label_index(redis: Harness) -> None:
    run(redis, "TS.CREATE k LABELS freed 1|TS.ALTER k LABELS freed 2|DEL k")
    assert LABEL_INDEX.count(b"freed", (b"1", b"2")) == 0


def test_task_leaves_out_hidden_slots_and_keys_outside_its_scope() -> None:
    redis = Harness(clustered=True)
    run(redis, "|".join(f"TS.CREATE {key} LABELS g 1" for key in "abcd"))
    redis.node.databases[0].hidden.add(key_slot(b"a"))
    slots = bytes(slot != key_slot(b"b") for slot in range(SLOT_COUNT))
    for scope, expected in (ALL_KEYS, [b"b", b"c", b"d"]), (KeyScope(slots, frozenset((b"c",))), [b"d"]):
        steps = FindSeries(0, parse_filters([b"g=1"])).run(redis.node, scope)
        with pytest.raises(StopIteration) as end:
            while True:
                next(steps)
        assert sorted(found.key for found in end.value.value) == expected


@pytest.mark.parametrize(
    "line",
    [
        "TS.QUERYINDEX g=(0,1)",
        "TS.MGET WITHLABELS FILTER g=1",
        "TS.MRANGE - + FILTER_BY_TS 1 2 3 FILTER_BY_VALUE -inf 9 AGGREGATION avg 2 EMPTY FILTER g=0",
        "TS.MREVRANGE - + COUNT 3 FILTER g=(0,1) GROUPBY g REDUCE sum",
    ],
)
def test_cluster_answers_as_one_server_does(line: str) -> None:
    single, cluster = Harness(), ShardsWithoutBus(1)
    coordinator = cluster.nodes[ME]
    assert coordinator.node.cluster is not None
    for number in range(20):
        key = f"k{number}"
        run(single, f"TS.ADD {key} {number % 4} {number} LABELS g {number % 2}")
        owner = coordinator.node.cluster.slotmap.owner_of(key_slot(key.encode()))
        assert owner is not None
        cluster.nodes[owner].node.databases[0].store(key.encode(), single.node.context.keys[key.encode()].copy(), None)
    assert cluster.finish(coordinator.run(*line.split())) == run(single, line)


def test_query_fails_if_the_user_may_not_read_a_matching_key(redis: Harness) -> None:
    run(redis, "TS.CREATE b LABELS g 1|ACL SETUSER u on >p %R~a +@timeseries|AUTH u p")
    assert run(redis, "TS.QUERYINDEX n=a") == [b"a"]
    with pytest.raises(CommandError, match="NOPERM"):
        run(redis, "TS.MGET FILTER g=1")


@pytest.mark.parametrize("encoding", _PAYLOADS)
def test_payload_of_redis_is_restored(redis: Harness, encoding: str) -> None:
    redis.run("RESTORE", "k", 0, _PAYLOADS[encoding])
    assert read(redis, "TS.ADD k 3002 1|TS.RANGE k - +") == "10:1.5 20:2.25 35:1e+20 3000:-0.1 3001:7 3002:1"
    assert get_info(redis, "k")["chunkType"] == encoding


@pytest.mark.parametrize("filling", ["TS.CREATE k", "SET k 1", "TS.ADD k 50 1", "TS.ADD k 101 1"])
def test_chunks_are_refused_unless_they_fit_before_the_last(redis: Harness, filling: str) -> None:
    run(redis, filling)
    before = redis.run("DUMP", "a")
    assert "no samples that fit" in redis.error("TS._INSERTCHUNKS", "a", redis.run("DUMP", "k"))
    assert "checksum" in redis.error("TS._INSERTCHUNKS", "a", "damaged")
    assert redis.run("DUMP", "a") == before
