"""KNN and VECTOR_RANGE use the graph in slices, and reply as a scan does."""

import struct
from random import Random

import pytest

from hashslot.node.search import graph_search, kernels, tables
from tests.support.harness import Harness

pytestmark = pytest.mark.skipif(kernels.Matches is tables.Matches, reason="only the native engine has a graph")

COUNT, DIMENSIONS = 3000, 1536
RANGE = "@v:[VECTOR_RANGE 0.01 $v]"


def make_vector(x, y):
    return struct.pack("2f", x, y).ljust(4 * DIMENSIONS, b"\0")


class WatchedTable:
    """A vector table that records how many documents it has scanned, and the reach of its latest walk."""

    def __init__(self, table):
        self._table, self.scanned, self.reach = table, 0, None

    def __len__(self):
        return len(self._table)

    def __getattr__(self, name):
        return getattr(self._table, name)

    def measure(self, query, within):
        self.scanned += len(within)
        return self._table.measure(query, within)

    def walk_graph(self, query, effort, reach):
        self.reach = reach
        return self._table.walk_graph(query, effort, reach)


def make_request(index, query):
    options = ("RETURN", 1, "d", "WITHSCORES", "LIMIT", 0, COUNT, "DIALECT", 2, "PARAMS", 2, "v", make_vector(0.5, 0.5))
    return "FT.SEARCH", index, query, *options


@pytest.fixture(scope="module")
def redis():
    random, redis = Random(1), Harness(settings={"search-ties-by-key": "yes"})
    for name, algorithm in (("graph", "HNSW 10 EF_CONSTRUCTION 20 EPSILON 0.2"), ("flat", "FLAT 6")):
        layout = f"{algorithm} TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC L2"
        redis.run(*f"FT.CREATE {name} SCHEMA n NUMERIC v VECTOR {layout}".split())
    for number in range(COUNT):
        redis.run("HSET", f"d{number}", "n", number, "v", make_vector(random.random(), random.random()))
    redis.query("FT.SEARCH", "graph", "*")
    return redis


@pytest.fixture
def table(redis, monkeypatch):
    vectors = redis.node.search.indexer.find(b"graph").vectors
    while vectors[b"v"].link_next():
        pass
    monkeypatch.setitem(vectors, b"v", WatchedTable(vectors[b"v"]))
    return vectors[b"v"]


@pytest.mark.parametrize(
    "query",
    [
        "*=>[KNN 10 @v $v EF_RUNTIME 500 AS d]",
        "@n:[0 1999]=>[KNN 10 @v $v AS d]",
        RANGE + "=>{$YIELD_DISTANCE_AS: d}",
        f"{RANGE} @n:[0 1999]",
        f"{RANGE} | @n:[0 9] | @v:[VECTOR_RANGE 0.02 $v]",
        f"({RANGE})=>[KNN 5 @v $v AS d]",
    ],
)
def test_graph_gives_the_reply_of_a_scan_without_scanning(redis, table, query):
    reply = redis.query(*make_request("graph", query))
    assert reply[0] and reply == redis.query(*make_request("flat", query.replace("EF_RUNTIME 500", "")))
    assert table.scanned < 600


@pytest.mark.parametrize("query", [f"-{RANGE}", f"{RANGE} @n:[0 99]"])
def test_range_is_exact_if_it_is_negated_or_has_a_selective_filter(redis, table, query):
    assert redis.query(*make_request("graph", query)) == redis.query(*make_request("flat", query))
    assert table.reach is None


def test_range_that_covers_most_vectors_is_scanned(redis, table):
    assert redis.query(*make_request("graph", "@v:[VECTOR_RANGE 9 $v]"))[0] == len(table) <= table.scanned


@pytest.mark.parametrize(("attributes", "reach"), [("", 0.012), ("=>{$EPSILON: 1}", 0.02)])
def test_epsilon_of_the_query_or_else_the_field_widens_the_search_but_not_the_result(redis, table, attributes, reach):
    assert redis.query(*make_request("graph", RANGE + attributes)) == redis.query(*make_request("flat", RANGE))
    assert table.reach == pytest.approx(reach, rel=1e-3)


@pytest.mark.parametrize("query", [RANGE, "*=>[KNN 100 @v $v]"])
def test_suspended_search_finds_the_unchanged_documents_whether_linked_or_not(redis, table, monkeypatch, query):
    expected = set(redis.query(*make_request("flat", query))[1::3])
    movable = sorted(expected)[:12]
    redis.run("RENAME", movable[-1], renamed := movable[-1] + b"-unlinked")
    monkeypatch.setattr(graph_search, "_STEP_COST", 500)
    monkeypatch.setattr("hashslot.node.commands.query_runner.STEP_NS", 1)
    reply, steps = redis.run(*make_request("graph", query)), 0
    while not reply.ready:
        if steps < 55 and not steps % 5:
            redis.run("HSET", movable[steps // 5], "v", make_vector(0, steps / 55))
        redis.io.timers.pop(0)()
        steps += 1
    found = set(redis.finish(reply)[1::3])
    assert steps > 55 and found >= expected - set(movable) | {renamed}
    assert query != RANGE or found.isdisjoint(movable)
