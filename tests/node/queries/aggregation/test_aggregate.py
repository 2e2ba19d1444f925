"""FT.AGGREGATE and FT.CURSOR. `redis_replies.json` has the rows and errors of Redis Stack 7.4 for `DATA`."""

import json
import math
import random
import re
import statistics
from contextlib import suppress
from pathlib import Path

import pytest

from hashslot.node.protocol.errors import CommandError
from hashslot.node.queries.aggregation import grouping, ordering
from tests.support.fakes.machines import ME, B, C, D
from tests.support.harness import Harness
from tests.support.seeds import FUZZ_SEED
from tests.support.simulated.shards import E, ShardsWithoutBus

DATA = """
FT.CREATE i PREFIX 1 d SCHEMA n NUMERIC SORTABLE s TEXT SORTABLE t TAG u NUMERIC k TAG SORTABLE
FT.CREATE j ON JSON PREFIX 1 j SCHEMA $.n AS n NUMERIC $.t[*] AS t TAG $.s AS s TEXT
FT.CREATE v PREFIX 1 v SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2 n NUMERIC
HSET d1 n 1 s Hello t a,b u 10 k X,y x foo
HSET d2 n 2.5 s World t a u 20.0 k Z
HSET d3 n 3 t a u 9 x 5
HSET d4 s hello
JSON.SET j1 $ {"n":1.5,"t":["a","b"],"s":"Hi","b":true}
HSET v1 v AAAB n 1
HSET v2 v AAAA n 2
HSET v3 v AABA n 3
"""
RECORDED = json.loads(Path(__file__).with_name("redis_replies.json").read_text())
SCHEMA = "FT.CREATE r PREFIX 1 r SCHEMA n NUMERIC g TAG SORTABLE"


def split(request):
    return re.findall(r"\*=>\[.*?\]|\S+", request)


def decode(reply):
    return (
        [decode(item) for item in reply]
        if isinstance(reply, list)
        else reply.decode()
        if isinstance(reply, bytes)
        else reply
    )


def aggregate(redis, request):
    return decode(redis.query("FT.AGGREGATE", *split(request)))


@pytest.fixture
def redis():
    harness = Harness()
    for line in DATA.strip().splitlines():
        harness.query(*line.split())
    return harness


@pytest.fixture
def rng():
    return random.Random(FUZZ_SEED)


@pytest.mark.parametrize("request_text", RECORDED)
def test_reply_equals_that_of_redis(redis, request_text):
    try:
        reply = aggregate(redis, request_text)[1:]
    except CommandError as error:
        reply = error.text
    assert reply == RECORDED[request_text]


def test_total_counts_the_rows_before_the_last_limit(redis):
    requests = ("i *", "i * LIMIT 0 0", "i * SORTBY 1 @n MAX 1", "i * GROUPBY 1 @t LIMIT 0 1", "i * FILTER exists(@u)")
    assert [aggregate(redis, request)[0] for request in requests] == [4, 4, 4, 3, 3]


def test_missing_value_fails_the_query_instead_of_shortening_its_reply(redis):
    with pytest.raises(CommandError, match="n: has no value"):
        aggregate(redis, "i * APPLY @n*2")


def test_scores_are_those_of_ft_search(redis):
    _, *found = decode(redis.query("FT.SEARCH", "i", "hello|world", "WITHSCORES", "NOCONTENT"))
    rows = aggregate(redis, "i hello|world ADDSCORES LOAD 1 __key")[1:]
    assert {row[3]: float(row[1]) for row in rows} == pytest.approx(
        dict(zip(found[::2], map(float, found[1::2]), strict=True))
    )


def test_json_value_is_a_number_for_the_steps_in_dialect_3(redis):
    assert aggregate(redis, "j * LOAD 1 n APPLY @n+1 AS z DIALECT 3") == [1, ["n", "[1.5]", "z", "2.5"]]


@pytest.mark.parametrize(
    ("steps", "rows"),
    [
        ("GROUPBY 1 @s REDUCE SUM 1 @n AS sum", [["s", '["FL","AL"]', "sum", "7"]]),
        ("GROUPBY 2 @s @n GROUPBY 1 @s APPLY lower(@s) AS t", [["s", '["FL","AL"]', "t", "fl"]]),
        ("GROUPBY 1 @s APPLY lower(@s) AS s", [["s", "fl"]]),
        ("GROUPBY 0 REDUCE FIRST_VALUE 4 @s BY @n DESC AS first", [["first", '["FL","GA"]']]),
        ("SORTBY 2 @n DESC", [["n", "[4,0]"], ["n", "[3,9]"]]),
    ],
)
def test_steps_read_the_first_json_value_and_reply_with_all_in_dialect_3(steps, rows):
    redis = Harness()
    redis.run(*["FT.CREATE", "j", "ON", "JSON", "SCHEMA", "$.s[*]", "AS", "s", "TAG", "$.n[*]", "AS", "n", "NUMERIC"])
    redis.run("JSON.SET", "a", "$", '{"s":["FL","AL"],"n":[3,9]}')
    redis.run("JSON.SET", "b", "$", '{"s":["FL","GA"],"n":[4,0]}')
    assert aggregate(redis, f"j * {steps} DIALECT 3")[1:] == rows


def test_resp3_reply_is_a_map(redis):
    redis.run("HELLO", 3)
    assert redis.query("FT.AGGREGATE", "i", "world", "GROUPBY", 1, "@t", "REDUCE", "TOLIST", 1, "@n", "AS", "l") == {
        b"attributes": [],
        b"total_results": 1,
        b"format": b"STRING",
        b"results": [{b"extra_attributes": {b"t": b"a", b"l": [b"2.5"]}, b"values": []}],
        b"warning": [],
    }


def test_script_gets_the_rows_as_tables(redis):
    assert redis.query("EVAL", "return redis.call('FT.AGGREGATE', 'i', 'world', 'LOAD', 1, 'n')[2][2]", 0) == b"2.5"


# Cursors --------------------------------------------------------------------------------------------------------------


def test_cursor_returns_the_rows_as_they_were_and_ends_with_the_last(redis):
    reply, cursor = aggregate(redis, "i * LOAD 1 n WITHCURSOR COUNT 1")
    assert reply == [4, ["n", "1"]] and 0 < cursor < 2**53
    redis.run("DEL", "d2", "d3")
    assert decode(redis.query("FT.CURSOR", "READ", "i", cursor, "COUNT", 2)) == [[4, ["n", "2.5"], ["n", "3"]], cursor]
    assert redis.query("FT.CURSOR", "READ", "i", cursor) == [[4, []], 0]
    assert redis.error("FT.CURSOR", "READ", "i", cursor) == f"Cursor not found, id: {cursor}"


def test_cursor_stays_open_after_a_full_read_of_its_last_rows(redis):
    _, cursor = aggregate(redis, "i * WITHCURSOR COUNT 4")
    assert redis.query("FT.CURSOR", "READ", "i", cursor) == [[4], 0]


def test_cursor_belongs_to_its_index_and_can_be_deleted(redis):
    _, cursor = aggregate(redis, "i * WITHCURSOR COUNT 1")
    assert redis.error("FT.CURSOR", "READ", "j", cursor) == f"Cursor not found, id: {cursor}"
    assert redis.query("FT.CURSOR", "DEL", "i", cursor) == b"OK"
    assert redis.error("FT.CURSOR", "DEL", "i", cursor) == "Cursor does not exist"


def test_idle_cursor_is_deleted_without_another_request(redis):
    _, cursor = aggregate(redis, "i * WITHCURSOR MAXIDLE 1500 COUNT 1")
    for is_kept in (True, False):
        redis.advance(1000)
        timers, redis.io.timers = redis.io.timers, []
        for timer in timers:
            timer()
        assert (cursor in redis.node.cursors) == is_kept


def test_cursors_of_an_index_are_limited(redis):
    for _ in range(128):
        aggregate(redis, "i * WITHCURSOR COUNT 1")
    with pytest.raises(CommandError, match="Too many cursors"):
        aggregate(redis, "i * WITHCURSOR COUNT 1")


# Many rows ------------------------------------------------------------------------------------------------------------


def make_documents(rng, count):
    return {
        f"r{number}": (rng.choice(["a", "a\0", "ab", "b"]), rng.choice([1e16, -1e16, 0.1, float(rng.randrange(50))]))
        for number in range(count)
    }


def load_documents(redis, documents):
    redis.query(*SCHEMA.split())
    for key, (group, number) in documents.items():
        redis.run("HSET", key, "g", group, "n", number)
    return redis


def test_many_rows_are_sorted_and_reduced_exactly(rng, monkeypatch):
    monkeypatch.setattr(grouping, "_PENDING_ROWS_MAX", 700)
    documents = make_documents(rng, 3000)
    redis = load_documents(Harness(), documents)
    ordered = sorted(sorted(documents, key=lambda key: documents[key][1]), key=lambda key: documents[key][0], reverse=True)
    for offset, count in ((0, 7), (300, 900), (2990, 5000)):
        rows = aggregate(redis, f"r * LOAD 1 __key SORTBY 3 @g DESC @n LIMIT {offset} {count}")[1:]
        assert [row[1] for row in rows] == ordered[offset : offset + count]
    for row in aggregate(redis, "r * GROUPBY 1 @g REDUCE COUNT 0 REDUCE SUM 1 n REDUCE STDDEV 1 n REDUCE QUANTILE 2 n 0.5")[
        1:
    ]:
        numbers = [number for group, number in documents.values() if group == row[1]]
        expected = [len(numbers), math.fsum(numbers), statistics.stdev(numbers), statistics.median_low(numbers)]
        assert list(map(float, row[3::2])) == pytest.approx(expected, rel=1e-11)


def test_rows_and_groups_are_limited_unless_limit_drops_them(rng, monkeypatch):
    monkeypatch.setattr(ordering, "ROWS_MAX", 50)
    redis = load_documents(Harness(), make_documents(rng, 60))
    assert len(aggregate(redis, "r * LIMIT 0 50")) == 51
    for request in ("r *", "r * LOAD 1 __key GROUPBY 1 @__key LIMIT 0 1"):
        with pytest.raises(CommandError, match="An aggregation is limited"):
            aggregate(redis, request)


SHARDED_REQUESTS = (
    "r * LOAD *",
    "r * LOAD 1 __key SORTBY 2 @g DESC LIMIT 5 20 APPLY @n/3 AS third FILTER @third>1",
    "r * GROUPBY 1 @g REDUCE COUNT 0 REDUCE SUM 1 n REDUCE AVG 1 n REDUCE MIN 1 n REDUCE MAX 1 n REDUCE STDDEV 1 n",
    "r * LOAD 1 __key GROUPBY 2 @g @n REDUCE FIRST_VALUE 1 __key REDUCE TOLIST 1 __key SORTBY 1 @g LIMIT 3 30",
    "r * LOAD 1 __key GROUPBY 0 REDUCE FIRST_VALUE 4 __key BY g DESC REDUCE QUANTILE 2 n 0.3 REDUCE COUNT_DISTINCT 1 n",
    "r * LOAD 1 __key APPLY split(@__key,'1') AS p APPLY sqrt(@n) AS q GROUPBY 2 @p @q REDUCE COUNT_DISTINCT 1 p",
    "r * APPLY split(@g,'a') AS p LIMIT 0 40 GROUPBY 1 @p REDUCE SUM 1 n",
    "r * GROUPBY 0 REDUCE RANDOM_SAMPLE 2 n 9 AS s GROUPBY 0 REDUCE COUNT 0",
)


def test_cluster_replies_as_one_node_does_and_any_node_continues_a_cursor(rng):
    documents, cluster = make_documents(rng, 150), ShardsWithoutBus(rng.random())
    single = load_documents(Harness(settings={"search-ties-by-key": "yes"}), documents)
    for harness in cluster.nodes.values():
        harness.node.search.install(single.node.search.catalog)
    for key, (group, number) in documents.items():
        for node_id in (ME, B, C):
            with suppress(CommandError):  # MOVED
                cluster.query(node_id, "HSET", key, "g", group, "n", number)
    for request in SHARDED_REQUESTS:
        assert decode(cluster.query(rng.choice([ME, B, E]), "FT.AGGREGATE", *split(request))) == aggregate(single, request)
    reply, cursor = cluster.query(B, "FT.AGGREGATE", "r", "*", "LOAD", "*", "WITHCURSOR", "COUNT", 30)
    for node_id in (ME, B, C, D, ME):
        more, cursor = cluster.query(node_id, "FT.CURSOR", "READ", "r", cursor)
        reply += more[1:]
    assert (decode(reply), cursor) == (aggregate(single, "r * LOAD *"), 0)


def test_random_request_gives_a_reply_or_an_error(redis, rng):
    requests = [split(request) for request in RECORDED if request.startswith("i ")]
    arguments = [*{argument for request in requests for argument in request}, "", "@", "9223372036854775807", "@__score"]
    for _ in range(1500):
        request = ["i", "*", *(argument for _ in range(rng.randint(1, 3)) for argument in rng.choice(requests)[2:])]
        if len(request) > 2 and rng.random() < 0.6:
            request[rng.randrange(2, len(request))] = rng.choice(arguments)
        with suppress(CommandError):
            redis.query("FT.AGGREGATE", *request)
