"""An index follows every change of its keys, also while a query is suspended, and no query crashes the node."""

import struct
from contextlib import suppress
from random import Random

import pytest

from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError
from hashslot.node.queries.search import selection
from tests.support.harness import Harness
from tests.support.seeds import FUZZ_SEED

SCHEMA = (
    "PREFIX 1 d SCHEMA t TEXT SORTABLE g TAG INDEXMISSING n NUMERIC v VECTOR HNSW 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
)
WORDS = ["red", "reds", "green", "tea", "teas", "the", "running", "run"]
QUERIES = ("*", "red", "run|tea -green", '"red tea"', "te*", "@g:{red}", "@n:[2 6]", "ismissing(@g)", "*=>[KNN 4 @v $v]")
CHANGES = """
    HSET K t T g W n N v V|HSET K t T|HSET K n N|HSET K n W|HSET K x 1|HDEL K g t|HINCRBY K n 1|DEL K|SET K x|RENAME K K
    COPY K K REPLACE|PEXPIRE K L|PERSIST K|HPEXPIRE K L FIELDS 2 t g|HPERSIST K FIELDS 1 t|MOVE K 1|UNLINK K K
    HSET K t T g W n N v V
"""


def search(redis, index, query, *options):
    return redis.query("FT.SEARCH", index, query, "DIALECT", 2, "PARAMS", 2, "v", struct.pack("f", 3), *options)


def change(redis, random):
    values = {
        "K": lambda: f"{random.choice('ddde')}{random.randrange(12)}",
        "T": lambda: " ".join(random.choices(WORDS, k=4)),
        "W": lambda: random.choice(WORDS),
        "N": lambda: random.randrange(9),
        "V": lambda: struct.pack("f", random.randrange(9)),
        "L": lambda: random.randrange(1, 60),
    }
    template = random.choice([each for line in CHANGES.strip().splitlines() for each in line.split("|")])
    with suppress(CommandError):
        redis.run(*[values[token]() if token in values else token for token in template.split()])


@pytest.mark.parametrize("number", range(4))
def test_index_equals_one_that_is_built_from_the_keys(number):
    random, redis = Random(FUZZ_SEED + number), Harness(settings={"search-ties-by-key": "yes"})
    redis.run("FT.CREATE", "old", *SCHEMA.split())
    for _ in range(25):
        for _ in range(random.randrange(50)):
            change(redis, random)
            redis.advance(random.randrange(3))
        if random.random() < 0.1:
            redis.run("SWAPDB", 0, 1)
        for _ in range(min(len(redis.io.timers), random.randrange(3))):
            redis.io.timers.pop(0)()
        redis.run("FT.CREATE", "new", *SCHEMA.split())
        for query in QUERIES:
            options = ("WITHSCORES", "LIMIT", 0, 99, *random.choice(((), ("SORTBY", "t"), ("SORTBY", "n", "DESC"))))
            assert search(redis, "old", query, *options) == search(redis, "new", query, *options), query
        redis.run("FT.DROPINDEX", "new")


def test_expired_key_is_neither_returned_nor_counted_before_it_is_deleted():
    redis = Harness()
    redis.run("FT.CREATE", "i", *SCHEMA.split())
    redis.run("HSET", "d", "t", "tea")
    redis.run("PEXPIRE", "d", 10)
    assert search(redis, "i", "tea", "NOCONTENT") == [1, b"d"]
    redis.advance(11)
    assert search(redis, "i", "tea") == [0]
    redis.advance(-5)
    assert search(redis, "i", "tea", "NOCONTENT") == [1, b"d"]


def test_suspended_query_sees_each_unchanged_document_once_and_returns_only_matches(monkeypatch):
    monkeypatch.setattr(selection, "_WINDOW_COST", 40)
    monkeypatch.setattr("hashslot.node.commands.query_runner.STEP_NS", 1)
    random, redis = Random(FUZZ_SEED), Harness()
    redis.run("FT.CREATE", "i", *SCHEMA.split())
    for number in range(600):
        redis.run("HSET", f"d{number}", "g", "red", "n", number)
    search(redis, "i", "*")
    reply, changed = redis.run("FT.SEARCH", "i", "@g:{red}", "LIMIT", 0, 9999, "SORTBY", "n", "RETURN", 1, "g"), set()
    assert isinstance(reply, Deferred)
    while not reply.ready:
        changed.add(key := b"d%d" % random.randrange(0, 900, 3))
        redis.run(*random.choice((("DEL", key), ("HSET", key, "g", "red"), ("HSET", key, "g", "blue"))))
        redis.io.timers.pop(0)()
    _, *items = redis.finish(reply)
    keys = items[::2]
    assert len(changed) > 10 and len(set(keys)) == len(keys) and set(map(tuple, items[1::2])) == {(b"g", b"red")}
    assert [key for key in keys if key not in changed] == [b"d%d" % n for n in range(600) if b"d%d" % n not in changed]


def test_writes_cannot_outrun_the_index():
    redis = Harness()
    redis.run("FT.CREATE", "i", *SCHEMA.split())
    for batch in range(10):
        redis.node.executor.run(redis.client, iter([[b"HSET", b"d%d:%d" % (batch, n), b"n", b"1"] for n in range(64)]), [])
    assert not redis.node.search.indexer.changed_keys


TOKENS = r"""
    ( ) { } [ ] | - ~ * % %% " ' w' \ : ; , => @t: @g: @n: @v @x: @t|g: @n>= $v $x $weight: $slop: $inorder: true KNN AS ''
    VECTOR_RANGE ismissing(@g) 1 -2 1e999 inf nan (3 km red tea te* *ea the @g:{red} @n:[1 (red =>{$slop:1} =>{$weight:0} é
"""


def test_random_queries_get_a_reply_or_an_error():
    random, redis, answered = Random(FUZZ_SEED), Harness(), 0
    redis.run("FT.CREATE", "i", *SCHEMA.split())
    for _ in range(60):
        change(redis, random)
    tokens = [*TOKENS.encode().split(), b"\xff", b"\0", b"\n", b"=>[KNN 2 @v $v]", b"@v:[VECTOR_RANGE 9 $v]"]
    for _ in range(6000):
        query = random.choice((b"", b" ")).join(random.choices(tokens, k=random.randint(1, 6)))
        options = random.choice(
            ((), ("DIALECT", 1), ("SCORER", "TFIDF"), ("SLOP", 1, "INORDER"), ("HIGHLIGHT",), ("SORTBY", "g"))
        )
        with suppress(CommandError):
            search(redis, "i", query, *options)
            redis.query("FT.EXPLAIN", "i", query, "PARAMS", 2, "v", "abcd", "DIALECT", 2)
            answered += 1
    assert answered > 300


DEFINITION_TOKENS = "a b $.a $..* $[ AS TEXT TAG NUMERIC GEO SORTABLE NOINDEX WEIGHT SEPARATOR INDEXEMPTY 0 1 -1 1e300 nan"


def test_random_definitions_get_a_reply_or_an_error():
    random, redis, created = Random(FUZZ_SEED), Harness(), 0
    redis.run("HSET", "k", "a", "1", "b", "x y")
    redis.run("JSON.SET", "j", "$", '{"a": [1, "x", null, {}], "b": 1e300}')
    tokens = DEFINITION_TOKENS.split()
    for _ in range(3000):
        head = random.choice(("", "ON JSON", "SCORE_FIELD a LANGUAGE_FIELD b", "PREFIX 9", "STOPWORDS 0", "FILTER @a"))
        with suppress(CommandError):
            fields = [random.choice(tokens[:4]), random.choice(tokens[6:10]), *random.choices(tokens, k=random.randrange(3))]
            redis.run("FT.CREATE", "i", *head.split(), "SCHEMA", *fields)
            redis.query("FT.INFO", "i"), search(redis, "i", "*", "SORTBY", fields[0])
            created += 1
        with suppress(CommandError):
            redis.run("FT.DROPINDEX", "i")
    assert created > 300


def test_vector_that_is_linked_during_a_query_is_not_found_twice(monkeypatch):
    monkeypatch.setattr("hashslot.node.commands.query_runner.STEP_NS", 1)
    redis = Harness()
    redis.run("FT.CREATE", "i", *SCHEMA.split())
    for number in range(600):
        redis.run("HSET", f"d{number}", "v", struct.pack("f", 10 + number))
    while redis.io.timers:
        redis.io.timers.pop(0)()
    for number in range(5):
        redis.run("HSET", f"dnew{number}", "v", struct.pack("f", number))
    total, *keys = search(redis, "i", "*=>[KNN 10 @v $v]", "NOCONTENT")
    assert total == len(set(keys)) == 10


def test_nearest_documents_are_paged():
    redis = Harness()
    redis.run("FT.CREATE", "i", *SCHEMA.split())
    for number in range(99):
        redis.run("HSET", f"d{number}", "v", struct.pack("f", 3 + number), "n", -number)
    page = search(redis, "i", "*=>[KNN 50 @v $v]", "SORTBY", "n", "LIMIT", 1, 2, "RETURN", 1, "n")
    assert page == [50, b"d48", [b"n", b"-48"], b"d47", [b"n", b"-47"]]
    assert search(redis, "i", "*=>[KNN 50 @v $v]", "LIMIT", 0, 0) == [50]


@pytest.mark.parametrize(
    "options",
    [("@g:{" + "|".join(["$p"] * 20) + "}", "PARAMS", 2, "p", "x" * 100_000), ("x", "INFIELDS", 2000, *range(2000))],
    ids=["parameters", "INFIELDS"],
)
def test_excessive_query_is_refused(options):
    redis = Harness()
    redis.run("FT.CREATE", "i", *SCHEMA.split())
    with pytest.raises(CommandError, match=r"exceed 1048576 bytes|at most 1024 fields"):
        redis.query("FT.SEARCH", "i", *options, "DIALECT", 2)
