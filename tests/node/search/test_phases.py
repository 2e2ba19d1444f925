"""Queries and cursors whose documents, slots or index change before they end."""

import struct

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.node.protocol.errors import CommandError
from hashslot.node.queries.search import late_loading
from hashslot.node.queries.search.selection import Selection
from tests.support.fakes.machines import ME, B, C
from tests.support.harness import Harness
from tests.support.simulated.shards import E, ShardsWithoutBus

SCHEMA = ("SCHEMA", "n", "NUMERIC", "t", "TEXT", "g", "TAG")
SCHEMA += ("v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 1, "DISTANCE_METRIC", "L2")
NEAREST = ("*=>[KNN 50 @v $v]", "PARAMS", 2, "v", bytes(4), "DIALECT", 2)
PAGES = [
    ("FT.SEARCH", "i", "*", "SORTBY", "n", "LIMIT", 40, 3),
    ("FT.AGGREGATE", "i", "*", "LOAD", "*", "SORTBY", 1, "@n", "LIMIT", 40, 3),
    ("FT.SEARCH", "i", "red shoe", "WITHSCORES", "HIGHLIGHT", "LIMIT", 40, 3),
    ("FT.SEARCH", "i", *NEAREST, "SORTBY", "n", "DESC", "LIMIT", 5, 3),
    ("FT.AGGREGATE", "i", *NEAREST, "ADDSCORES", "LOAD", "*", "LIMIT", 5, 3),
]


def make_document(n):
    return "HSET", f"d{n}", "n", n, "t", "red shoe" + " x" * (n % 7), "g", n, "v", struct.pack("<f", n)


def write(cluster, *request):
    cluster.nodes[cluster.nodes[ME].node.cluster.slotmap.owner_of(key_slot(request[1].encode()))].run(*request)


@pytest.fixture
def cluster():
    nodes = ShardsWithoutBus()
    nodes.query(ME, "FT.CREATE", "i", *SCHEMA)
    for n in range(60):
        write(nodes, *make_document(n))
    return nodes


@pytest.fixture
def single():
    redis = Harness()
    redis.run("CONFIG", "SET", "search-ties-by-key", "yes")
    redis.run("FT.CREATE", "i", *SCHEMA)
    for n in range(60):
        redis.run(*make_document(n))
    return redis


def run_between_phases(monkeypatch, action):
    restrict = late_loading.restrict_to_keys
    monkeypatch.setattr(late_loading, "restrict_to_keys", lambda query, keys: (action(keys), restrict(query, keys))[1])


@pytest.mark.parametrize("query", PAGES)
def test_shards_load_only_the_documents_of_a_late_page(cluster, single, monkeypatch, query):
    expected, loaded, load_all = single.query(*query), [], Selection.load_all
    monkeypatch.setattr(Selection, "load_all", lambda self, keys: loaded.extend(keys) or load_all(self, keys))
    assert cluster.query(B, *query) == expected and len(loaded) == 3


@pytest.mark.parametrize("query", PAGES[:2])
@pytest.mark.parametrize("change", [("DEL",), ("HSET", "n", 1000), ("HSET", "t", "new")])
def test_page_is_right_if_its_documents_keep_changing_between_the_phases(cluster, single, monkeypatch, query, change):
    def change_first(keys):
        request = change[0], keys[0].decode(), *change[1:]
        write(cluster, *request)
        single.run(*request)

    run_between_phases(monkeypatch, change_first)
    before = single.query(*query)
    assert cluster.query(B, *query) == single.query(*query) != before


@pytest.mark.parametrize("query", PAGES[:2])
def test_page_is_right_if_a_slot_moves_between_the_phases(cluster, single, monkeypatch, query):
    def move(_):
        write(cluster, "DEL", "d41")
        cluster.assign(1 << key_slot(b"d41"), E)
        write(cluster, *make_document(41))

    run_between_phases(monkeypatch, move)
    assert cluster.query(B, *query) == single.query(*query)


@pytest.mark.parametrize("query", [*PAGES[:3], ("FT.TAGVALS", "i", "g"), ("FT.INFO", "i")])
def test_query_fails_if_its_index_is_replaced_before_a_shard_answers(cluster, query):
    cluster.query(B, *query)
    io, held = cluster.nodes[B].io, []
    send, io.send_to_peer = io.send_to_peer, lambda *request: held.append(request) or bool
    reply = cluster.start(B, *query)
    cluster.advance(10)
    io.send_to_peer = send
    cluster.query(ME, "FT.DROPINDEX", "i")
    cluster.query(ME, "FT.CREATE", "i", "PREFIX", 1, "d1", *SCHEMA)
    for request in held:
        send(*request)
    with pytest.raises(CommandError, match="TRYAGAIN"):
        cluster.finish(reply)


def test_query_that_waits_for_a_scan_does_not_continue_on_another_definition(single):
    for n in range(1000):
        single.run("HSET", f"public:{n}", "n", n)
    single.run("FT.CREATE", "j", "PREFIX", 1, "public:", *SCHEMA)
    reply = single.run("FT.SEARCH", "j", "*")
    single.run("FT.DROPINDEX", "j")
    single.run("FT.CREATE", "j", "PREFIX", 1, "d", *SCHEMA)
    with pytest.raises(CommandError, match="TRYAGAIN"):
        single.finish(reply)


@pytest.mark.parametrize("ending", [("FT.DROPINDEX", "i"), ("FLUSHALL",)])
def test_cursors_end_with_their_index_on_every_node(cluster, ending):
    cursors = {each: cluster.query(each, "FT.AGGREGATE", "i", "*", "WITHCURSOR", "COUNT", 1)[1] for each in (ME, B, C, E)}
    cluster.query(ME, "FT.ALTER", "i", "SCHEMA", "ADD", "more", "TAG")
    assert all(cluster.query(ME, "FT.CURSOR", "READ", "i", cursor)[1] for cursor in cursors.values())
    cluster.query(ME, *ending)
    cluster.advance(100)
    assert cluster.query(E, "FT._LIST") == []  # A primary without slots learns of changes only when it asks.
    cluster.query(ME, "FT.CREATE", "i", *SCHEMA, "more", "TAG")
    for node_id, cursor in cursors.items():
        with pytest.raises(CommandError, match="Cursor not found"):
            cluster.query(node_id, "FT.CURSOR", "READ", "i", cursor)


def test_cursor_survives_a_full_sync_of_its_node_but_not_a_flush(cluster):
    node, cursor = cluster.nodes[B].node, cluster.query(B, "FT.AGGREGATE", "i", "*", "WITHCURSOR", "COUNT", 1)[1]
    node.observers.notify_replaced(node.databases[0], None)
    assert cluster.query(B, "FT.CURSOR", "READ", "i", cursor)[1] == cursor
    cluster.query(B, "FLUSHDB")
    with pytest.raises(CommandError, match="Cursor not found"):
        cluster.query(B, "FT.CURSOR", "READ", "i", cursor)


@pytest.mark.parametrize("steps", ["SORTBY 1 @n LIMIT 40 3", "GROUPBY 1 @n", "LIMIT 0 50 GROUPBY 1 @n"])
def test_json_arrays_of_dialect_3_come_from_the_same_rows_as_on_one_server(cluster, single, steps):
    definition = ("FT.CREATE", "j", "ON", "JSON", "SCHEMA", "$[*]", "AS", "n", "NUMERIC")
    cluster.query(ME, *definition)
    single.run(*definition)
    for n in range(60):
        write(cluster, *(request := ("JSON.SET", f"j{n}", "$", f"[{n % 3},{n}]")))
        single.run(*request)
    query = f"FT.AGGREGATE j * {steps} DIALECT 3".split()
    assert cluster.query(B, *query) == (expected := single.query(*query)) and expected[1][1].startswith(b"[")


@pytest.mark.parametrize("command", ["FT.SEARCH", "FT.AGGREGATE"])
@pytest.mark.parametrize("change", [("DEL",), ("HSET", "t", "new"), ("HDEL", "v"), ("HSET", "v", struct.pack("<f", 99))])
def test_knn_replaces_a_winner_that_changes_while_it_is_suspended(single, monkeypatch, command, change):
    monkeypatch.setattr("hashslot.node.queries.search.selection._WINDOW_COST", 5)
    monkeypatch.setattr("hashslot.node.commands.query_runner.STEP_NS", 1)
    query = command, "i", "shoe=>[KNN 3 @v $v AS d]", *NEAREST[1:]
    before, reply = single.query(*query), single.run(*query)
    for _ in range(3):
        single.io.timers.pop(0)()
    single.run(change[0], "d0", *change[1:])
    assert single.finish(reply) == single.query(*query) != before
