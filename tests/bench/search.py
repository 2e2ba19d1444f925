"""The CPU time and memory of search, beside Redis Stack 7.4.

A document is a hash with 56 words, Zipf-distributed over 30,000, two tags, two numbers and 128 floats. Writes are pipelined
by 100, and count until the index has them. Queries are random, are sent singly, and return ten whole documents.

The embeddings are 20,000 synthetic vectors (see `generate_embeddings`) in an HNSW index with COSINE and default parameters.
Their queries return the ten nearest keys with their distances. A range has the median distance of the tenth nearest.

Both servers must report the same totals. Redis Stack deletes text in a forked collector, which is not counted.
Slop, GEO, fuzzy words, TFIDF and most aggregation steps examine each match in Python, and are not measured.
"""

import contextlib
import statistics
import time
from array import array
from collections.abc import Callable, Iterator
from heapq import nsmallest
from itertools import accumulate, islice, pairwise
from math import dist
from random import Random
from typing import Any

from tests.bench.comparison import BenchPlan, Comparison, require
from tests.bench.servers import OURS, BenchServer, list_module_servers, start_empty_server
from tests.bench.tables import ResultTable
from tests.support.processes.client import PipeliningClient, encode

DOCUMENTS, WORDS, DIMENSIONS, CLUSTERS = 100_000, 30_000, 128, 200
QUERY_TARGET = 1.1
_CPU, _BYTES, _RECALL = "CPU time", "bytes", "recall"
_FILTERS = "category TAG SORTABLE owner TAG price NUMERIC SORTABLE stock NUMERIC"
_VECTOR = f"6 TYPE FLOAT32 DIM {DIMENSIONS} DISTANCE_METRIC L2"
INDEXES = {
    "filter": _FILTERS,
    "text": f"{_FILTERS} body TEXT",
    "flat": f"{_FILTERS} vector VECTOR FLAT {_VECTOR}",
    "hnsw": f"{_FILTERS} vector VECTOR HNSW {_VECTOR}",
}
EMBEDDINGS = {"embeddings-384": 384, "embeddings-1536": 1536}
EMBEDDING_COUNT, EMBEDDING_TARGET = 20_000, 1.5
_RANGE = "@vector:[VECTOR_RANGE $radius $v]=>{$YIELD_DISTANCE_AS: d; $EPSILON: %s}"
_EMBEDDING_QUERIES = {
    **{f"KNN, EF {effort}": f"*=>[KNN 10 @vector $v EF_RUNTIME {effort} AS d]" for effort in (10, 50, 200, 500)},
    **{f"range, EPSILON {epsilon}": _RANGE % epsilon for epsilon in (0.01, 0.5)},
}

Request = tuple[Any, ...]


class Corpus:
    """The documents, and random queries on them."""

    def __init__(self, count: int) -> None:
        self.random = random = Random(1)
        self.words = ["".join(random.choices("bcdfghjklmnpqrvwxz", k=random.randint(4, 9))) for _ in range(WORDS)]
        weights = list(accumulate(1 / rank for rank in range(1, WORDS + 1)))
        self.centers = [[random.gauss(0, 1) for _ in range(DIMENSIONS)] for _ in range(CLUSTERS)]
        self._noise = [random.gauss(0, 0.5) for _ in range(1 << 20)]
        self.owners = max(1, count // 20)
        self.bodies = [" ".join(random.choices(self.words, cum_weights=weights, k=56)) for _ in range(count)]
        self.vectors = [self.make_vector() for _ in range(count)]
        self.numbers = [
            (random.randrange(20), random.randrange(self.owners), random.randrange(10_000)) for _ in range(count)
        ]

    def make_vector(self) -> bytes:
        start = self.random.randrange(len(self._noise) - DIMENSIONS)
        return array(
            "f", map(float.__add__, self.random.choice(self.centers), self._noise[start : start + DIMENSIONS], strict=False)
        ).tobytes()

    def encode_writes(self, count: int) -> Iterator[bytes]:
        for number, (category, owner, price) in enumerate(self.numbers[:count]):
            fields = ("category", f"c{category}", "owner", f"u{owner}", "price", price, "stock", number % 500)
            yield encode("HSET", f"doc:{number}", *fields, "body", self.bodies[number], "vector", self.vectors[number])

    def choose_word(self, low: int, high: int) -> str:
        """Return a word whose rank by frequency is from `low` up to `high`."""
        return self.words[self.random.randrange(low, high)]

    def choose_phrase(self) -> str:
        """Return two adjacent words of a document. They differ, because the reference finds "a a" wherever there is "a"."""
        pairs = [pair for pair in pairwise(self.random.choice(self.bodies).split()) if pair[0] != pair[1]]
        return '"{} {}"'.format(*self.random.choice(pairs))

    def choose_category(self) -> str:
        return f"@category:{{c{self.random.randrange(20)}}}"

    def choose_range(self, width: int) -> str:
        low = self.random.randrange(10_000 - width)
        return f"@price:[{low} {low + width}]"

    def find_nearest(self, within: str = "*", effort: str = "") -> Request:
        return search(f"({within})=>[KNN 10 @vector $v {effort} AS d]", "SORTBY", "d", "PARAMS", 2, "v", self.make_vector())


def search(query: str, *options: Any) -> Request:
    return ("FT.SEARCH", "index", query, "SCORER", "BM25STD", "DIALECT", 2, "TIMEOUT", 0, *options)


_GROUPING = "GROUPBY 1 @category REDUCE COUNT 0 AS count REDUCE AVG 1 @price AS mean TIMEOUT 0"
QUERIES: dict[str, dict[str, tuple[int, Callable[[Corpus], Request]]]] = {
    "filter": {
        "one selective tag": (1000, lambda c: search(f"@owner:{{u{c.random.randrange(c.owners)}}}")),
        "tag and range": (200, lambda c: search(f"{c.choose_category()} {c.choose_range(1000)}")),
        "half of the documents, sorted": (15, lambda c: search(c.choose_range(5000), "SORTBY", "price", "DESC")),
        "GROUPBY over all": (4, lambda c: ("FT.AGGREGATE", "index", "*", *_GROUPING.split())),
    },
    "text": {
        "one rare word": (1000, lambda c: search(c.choose_word(10_000, WORDS))),
        "a phrase": (200, lambda c: search(c.choose_phrase())),
        "two words": (300, lambda c: search(f"{c.choose_word(20, 200)} {c.choose_word(20, 200)}")),
        "a common word": (40, lambda c: search(c.choose_word(5, 20))),
        "any of five words": (60, lambda c: search("|".join(c.choose_word(50, 500) for _ in range(5)))),
    },
    "flat": {
        "KNN, FLAT": (40, lambda c: c.find_nearest()),
        "KNN, FLAT, within a tag": (100, lambda c: c.find_nearest(c.choose_category())),
    },
    "hnsw": {
        "KNN, HNSW, EF 10": (500, lambda c: c.find_nearest(effort="EF_RUNTIME 10")),
        "KNN, HNSW, EF 100": (300, lambda c: c.find_nearest(effort="EF_RUNTIME 100")),
        "KNN, HNSW, within a tag": (150, lambda c: c.find_nearest(c.choose_category())),
    },
}
"""For each index, its queries: how many a round sends, and the function that makes one."""


def _settle(client: PipeliningClient) -> None:
    """Wait until the index has all writes, and has linked all vectors."""
    while b"vectors_to_link" in (info := client.execute("FT.INFO", "index")) and info[info.index(b"vectors_to_link") + 1]:
        time.sleep(0.1)


def _measure_writes(server: BenchServer, requests: list[bytes], row: str, results: Comparison) -> None:
    with server.connect(600) as client, server.measure_usage() as usage:
        client.execute_all(requests, 100)
        _settle(client)
    results.add(row, _CPU, server.kind.name, usage.cpu_s / len(requests) * 1e6)


def _count_index_bytes(server: BenchServer) -> int:
    """Drop the index, and return how much memory that frees."""
    before, readings = int(server.info("memory")["used_memory"]), [0, 1]
    server.execute("FT.DROPINDEX", "index")
    while abs(readings[-1] - readings[-2]) > 10_000 or len(readings) < 5:  # Both servers free it in the background.
        time.sleep(0.2)
        readings.append(int(server.info("memory")["used_memory"]))
    return before - readings[-1]


def _measure_recall(corpus: Corpus, count: int, servers: list[BenchServer], results: Comparison) -> None:
    """Compare the approximate nearest vectors with the exact ones, which hashslot is checked to find with a large effort."""
    ours = next(server for server in servers if server.kind.name == OURS)
    vectors = [corpus.make_vector() for _ in range(200)]

    def find_keys(client: PipeliningClient, vector: bytes, options: str) -> set[bytes]:
        return set(client.execute(*search(f"*=>[KNN 10 @vector $v {options}]", "NOCONTENT", "PARAMS", 2, "v", vector))[1:])

    with ours.connect() as client:
        exact = [find_keys(client, vector, "HYBRID_POLICY ADHOC_BF") for vector in vectors]
    query = array("f", vectors[0])
    nearest = nsmallest(10, range(count), lambda number: dist(query, array("f", corpus.vectors[number])))
    require(exact[0] == {b"doc:%d" % number for number in nearest}, "the exact search has missed a vector")
    for server in servers:
        with server.connect() as client:
            for effort in (10, 100):
                found = [
                    len(find_keys(client, v, f"EF_RUNTIME {effort}") & keys) for v, keys in zip(vectors, exact, strict=True)
                ]
                results.add(f"recall in %, EF {effort}", _RECALL, server.kind.name, statistics.mean(found) * 10)


def _measure_queries(plan: BenchPlan, corpus: Corpus, name: str, servers: list[BenchServer], results: Comparison) -> None:
    for row, (count, make_request) in QUERIES[name].items():
        plan.show_status(row)
        encoded = [encode(*make_request(corpus)) for _ in range(count * plan.rounds)]
        requests, totals = {server: iter(encoded) for server in servers}, dict.fromkeys(servers, 0)
        for server in plan.take_turns(servers):
            with server.connect() as client, server.measure_usage() as usage:
                totals[server] += sum(client.execute_batch([next(requests[server])])[0][0] for _ in range(count))
            results.add(row, _CPU, server.kind.name, usage.cpu_s / count * 1e6)
        require(len(set(totals.values())) == 1, f"the servers disagree on the totals of {row}: {list(totals.values())}")


def _measure_index(plan: BenchPlan, corpus: Corpus, name: str, servers: list[BenchServer], results: Comparison) -> None:
    count = len(corpus.bodies) // (2 if name == "hnsw" else 1)
    writes = list(corpus.encode_writes(count))
    for server in servers:
        plan.show_status(f"{name}: writing to {server.kind.name}")
        server.execute("FT.CREATE", "index", "PREFIX", 1, "doc:", "SCHEMA", *INDEXES[name].split())
        _measure_writes(server, writes, f"HSET, {name}", results)
    _measure_queries(plan, corpus, name, servers, results)
    if name == "hnsw":
        _measure_recall(corpus, count, servers, results)
    changed = range(0, count, 50)
    for server in servers:
        if name in ("text", "hnsw"):
            _measure_writes(
                server, [encode("HSET", f"doc:{n}", "stock", 999) for n in changed], f"HSET of one number, {name}", results
            )
            _measure_writes(server, [encode("DEL", f"doc:{n}") for n in changed], f"DEL, {name}", results)
        results.add(f"index bytes per document, {name}", _BYTES, server.kind.name, _count_index_bytes(server) / count)


def generate_embeddings(dimensions: int) -> Iterator[bytes]:
    """Yield vectors that are each the sum of 32 of 600 random word vectors: 24 from one of 200 topics, and 8 from all.

    A topic has 16 words, so the clusters overlap. For speed, a vector is summed as one integer, with 16 bits per component.
    """
    random, ones = Random(dimensions), int.from_bytes(b"\1\0" * dimensions, "little")
    words = [(random.getrandbits(16 * dimensions) & 1023 * ones) + 512 * ones for _ in range(600)]
    topics, signs = [random.sample(words, 16) for _ in range(200)], ones << 15
    while True:
        total = sum(random.choices(random.choice(topics), k=24) + random.choices(words, k=8))
        yield array("f", array("h", (total ^ signs).to_bytes(2 * dimensions, "little"))).tobytes()


def _search_embeddings(query: str, vector: bytes, radius: float, count: int) -> Request:
    return search(query, "SORTBY", "d", "RETURN", 1, "d", "LIMIT", 0, count, "PARAMS", 4, "v", vector, "radius", radius)


def _find_distances(server: BenchServer, query: str, vectors: list[bytes], radius: float) -> list[dict[bytes, float]]:
    """Return the keys and distances of up to 200 results for each of `vectors`, nearest first."""
    with server.connect() as client:
        replies = [client.execute(*_search_embeddings(query, vector, radius, 200)) for vector in vectors]
    return [{key: float(fields[1]) for key, fields in zip(reply[1::2], reply[2::2], strict=True)} for reply in replies]


def _measure_embeddings(plan: BenchPlan, dimensions: int, servers: list[BenchServer], results: Comparison) -> None:
    source, name = generate_embeddings(dimensions), f"{dimensions:,} dimensions"
    vectors = list(islice(source, 200))
    writes = [encode("HSET", f"doc:{number}", "vector", next(source)) for number in range(plan.scale(EMBEDDING_COUNT))]
    for server in servers:
        plan.show_status(f"{name}: writing to {server.kind.name}")
        server.execute(
            *f"FT.CREATE index SCHEMA vector VECTOR HNSW 6 TYPE FLOAT32 DIM {dimensions} DISTANCE_METRIC COSINE".split()
        )
        _measure_writes(server, writes, f"{name}: HSET", results)
    ours = next(server for server in servers if server.kind.name == OURS)
    exact = _find_distances(ours, "*=>[KNN 200 @vector $v HYBRID_POLICY ADHOC_BF AS d]", vectors, 0)
    radius = statistics.median(max(islice(each.values(), 10)) for each in exact)
    nearest = [set(islice(each, 10)) for each in exact]
    inside = [{key for key, distance in each.items() if distance <= radius} for each in exact]
    for label, query in _EMBEDDING_QUERIES.items():
        plan.show_status(row := f"{name}: {label}")
        expected = nearest if "KNN" in query else inside
        for server in servers:
            found = sum(
                map(len, map(set.intersection, expected, _find_distances(server, query, vectors, radius), strict=False))
            )
            results.add(f"recall in %, {row}", _RECALL, server.kind.name, 100 * found / sum(map(len, expected)))
        requests = [encode(*_search_embeddings(query, vector, radius, 10)) for vector in vectors]
        for server in plan.take_turns(servers):
            with server.connect() as client, server.measure_usage() as usage:
                client.execute_all(requests, 1)
            results.add(row, _CPU, server.kind.name, usage.cpu_s / len(requests) * 1e6)


def measure(plan: BenchPlan) -> Comparison:
    """Return the CPU microseconds of each write and query, the bytes per document, and the recall."""
    results, kinds = Comparison(), list_module_servers(plan.kinds)
    corpus = Corpus(plan.scale(DOCUMENTS)) if plan.select(list(INDEXES)) else None
    for name in plan.select([*INDEXES, *EMBEDDINGS]):
        with contextlib.ExitStack() as stack:
            servers = [stack.enter_context(start_empty_server(kind, cluster=False)) for kind in kinds]
            if name in EMBEDDINGS:
                _measure_embeddings(plan, EMBEDDINGS[name], servers, results)
            else:
                _measure_index(plan, corpus, name, servers, results)
    return results


def build_tables(results: Comparison) -> list[ResultTable]:
    table = ResultTable("Server CPU time in µs, memory and recall", ["", "Redis Stack 7.4 / hashslot", "ratio"])
    queries = {row for rows in QUERIES.values() for row in rows}
    for metric in (_CPU, _BYTES, _RECALL):
        rows = [row for row, metrics in results.samples.items() if metric in metrics]
        for row in rows:
            target = QUERY_TARGET if row in queries else 1.0 if metric == _BYTES else None
            if metric == _CPU and row.partition(": ")[2] in _EMBEDDING_QUERIES:
                target = EMBEDDING_TARGET
            table.rows.append([row, results.format_pair(row, metric), results.format_ratio(row, metric, target)])
        if metric == _CPU and (ratios := [ratio for row in rows if (ratio := results.compute_ratio(row, metric))]):
            table.rows.append(["**geometric mean of CPU time**", "", f"**{statistics.geometric_mean(ratios):.2f}**"])
    return [table]
