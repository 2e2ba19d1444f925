"""Queries are served while indexes are built, in bounded steps, over few connections, and from any node."""

import json

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError
from hashslot.node.queries.search import selection
from hashslot.node.search import documents, indexer
from tests.support.fakes.machines import ME, B, C, D
from tests.support.harness import Harness
from tests.support.simulated.shards import PORTS, E, Shards, ShardsWithoutBus
from tests.support.simulated.world import IP

SYNONYMS = ("FT.SYNUPDATE", "i", "g", "boy", "child")
ALTER = ("FT.ALTER", "i", "SCHEMA", "ADD", "n", "AS", "m", "NUMERIC", "u", "TEXT", "SORTABLE", "g", "TAG")


def build_count(query, index="i"):
    return "FT.SEARCH", index, query, "LIMIT", 0, 0


def read_progress(info):
    return tuple(float(info[info.index(name) + 1]) for name in (b"num_docs", b"indexing", b"percent_indexed"))


def run_timers(redis):
    while redis.io.timers:
        redis.io.timers.pop(0)()


@pytest.fixture
def redis():
    redis = Harness()
    redis.run("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
    for n in range(600):
        redis.run("HSET", f"d{n}", "t", "boy", "n", n, "u", "new", "g", "x")
    run_timers(redis)
    return redis


@pytest.fixture
def long_scans(monkeypatch):
    monkeypatch.setattr(indexer, "_BRIEF_SCAN_DOCUMENTS", 0)


@pytest.mark.parametrize(("change", "query"), [(SYNONYMS, "child"), (ALTER, "new")])
def test_small_index_shows_a_change_at_once(redis, change, query):
    redis.run(*change)
    assert redis.query(*build_count(query)) == [600]


def test_previous_index_serves_and_follows_writes_until_the_latest_is_complete(redis, long_scans):
    redis.run(*SYNONYMS)
    redis.run(*ALTER)
    redis.run("DEL", "d1", "d2")
    redis.run("HSET", "more", "t", "boy")
    redis.run("PEXPIRE", "d3", 1)
    redis.advance(2)
    assert redis.run(*build_count("boy")) == [598]
    assert redis.run(*build_count("child")) == [0]
    assert read_progress(redis.query("FT.INFO", "i")) == (598, 1, 0)
    run_timers(redis)
    assert redis.run(*build_count("child")) == [598]
    assert read_progress(redis.query("FT.INFO", "i")) == (598, 0, 1)


def test_info_reports_the_progress_of_a_new_index(redis, long_scans):
    redis.run("FT.CREATE", "j", "SCHEMA", "t", "TEXT")
    reports = []
    while redis.io.timers:
        redis.io.timers.pop(0)()
        reports.append(read_progress(redis.query("FT.INFO", "j")))
    assert len(set(reports)) > 2 and reports[-1] == (600, 0, 1)
    assert all(fraction == pytest.approx(count / 600, abs=0.02) for count, _, fraction in reports)


@pytest.mark.parametrize(
    "query",
    [
        "FT.SEARCH i -@g:{x}", "FT.SEARCH i @u:new", "FT.SEARCH i new INFIELDS 1 u", "FT.SEARCH i * FILTER m 1 2",
        "FT.SEARCH i * SORTBY m DESC", "FT.SEARCH i * RETURN 1 m", "FT.AGGREGATE i * GROUPBY 1 @u", "FT.TAGVALS i g",
    ],
)  # fmt: skip
def test_query_that_names_a_new_field_waits_for_it(redis, long_scans, query):
    redis.run(*ALTER)
    early = redis.query(*query.split())
    run_timers(redis)
    assert early == redis.query(*query.split())


def test_suspended_query_survives_a_change_and_the_switch(redis, long_scans, monkeypatch):
    monkeypatch.setattr(selection, "_WINDOW_COST", 20)
    monkeypatch.setattr("hashslot.node.commands.query_runner.STEP_NS", 1)
    reply = redis.run(*build_count("boy"))
    assert isinstance(reply, Deferred)
    redis.run(*SYNONYMS)
    assert redis.finish(reply) == [600]


def test_previous_index_is_freed_before_a_key_is_evicted(redis, long_scans):
    redis.run(*SYNONYMS)
    before = redis.node.search.count_bytes()
    assert redis.node.search.release_memory() and redis.node.search.count_bytes() < before / 2
    assert redis.query(*build_count("child")) == [600]


@pytest.mark.parametrize(
    "query", ["FT.SEARCH j * SORTBY t NOCONTENT", "FT.SEARCH j * RETURN 1 t", "FT.AGGREGATE j * GROUPBY 1 @t"]
)
def test_step_parses_one_large_document(monkeypatch, query):
    redis, parsed, parse = Harness(), [], documents.json.parse_compact
    redis.run("FT.CREATE", "j", "ON", "JSON", "SCHEMA", "$.t", "AS", "t", "TAG")
    for n in range(40):
        redis.run("JSON.SET", f"d{n}", "$", json.dumps({"t": str(n), "more": "x" * 50_000 * (n % 8 > 3)}))
    monkeypatch.setattr("hashslot.node.commands.query_runner.STEP_NS", 1)
    with monkeypatch.context() as patch:
        patch.setattr("hashslot.node.queries.search.loading_budget.STEP_BYTES", 1 << 30)
        expected = redis.query(*query.split())
    monkeypatch.setattr(documents.json, "parse_compact", lambda text: parsed.append((redis.io.ticks, text)) or parse(text))
    assert redis.query(*query.split()) == expected
    steps = [ticks for ticks, text in parsed if len(text) > 50_000]
    assert len(set(steps)) == len(steps) > 1


@pytest.fixture
def cluster():
    cluster = ShardsWithoutBus()
    cluster.query(ME, "FT.CREATE", "i", "SCHEMA", "t", "TEXT")
    cluster.query(C, "HSET", "{a}:1", "t", "boy")
    return cluster


def test_concurrent_queries_share_a_few_connections(cluster):
    replies = [cluster.start(ME, *build_count("boy")) for _ in range(60)]
    assert [cluster.finish(reply) for reply in replies] == [[1]] * 60
    assert sum(link.up.remote[1] == PORTS[C] for link in cluster.links) <= 4


def test_queries_make_do_with_one_connection_at_maxclients_and_fail_without_any(cluster):
    cluster.nodes[C].run("CONFIG", "SET", "maxclients", 1)
    replies = [cluster.start(ME, *build_count("boy")) for _ in range(20)]
    assert [cluster.finish(reply) for reply in replies] == [[1]] * 20
    with pytest.raises(CommandError, match="max number of clients"):
        cluster.query(B, *build_count("boy"))


def test_full_lanes_do_not_deadlock(cluster):
    requests = [(node_id, ("FT.ALIASADD", f"{node_id}{n}", "i")) for n in range(8) for node_id in (ME, B, E)]
    requests += [(node_id, build_count("boy")) for node_id in (ME, B, C, E) * 15]
    replies = [cluster.start(node_id, *request) for node_id, request in requests]
    assert [cluster.finish(reply) for reply in replies] == [b"OK"] * 24 + [[1]] * 60


def test_slow_requests_do_not_stall_the_others(cluster, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(cluster.nodes[ME].io, "send_to_peer", lambda *_: bool)
        slow = [cluster.start(ME, *build_count("boy")) for _ in range(4)]
    assert cluster.query(ME, *build_count("boy")) == [1] and not any(reply.ready for reply in slow)


def test_queries_that_wait_for_a_scan_do_not_stall_the_others(cluster, long_scans, monkeypatch):
    cluster.advance(50)
    stalled = cluster.nodes[C].node.search.indexer
    with monkeypatch.context() as patch:
        patch.setattr(stalled, "_work", bool)
        cluster.query(ME, *ALTER)
        waiting = [cluster.start(ME, *build_count("-@g:{x}")) for _ in range(20)]
        assert cluster.query(ME, *build_count("boy")) == [1] and not any(reply.ready for reply in waiting)
        assert read_progress(cluster.query(B, "FT.INFO", "i")) == (1, 1, pytest.approx(2 / 3))
    stalled.schedule()
    assert [cluster.finish(reply) for reply in waiting] == [[1]] * 20


def test_script_queries_an_index_of_one_slot_and_has_the_catalog_compared(cluster):
    cluster.query(ME, "FT.CREATE", "h", "PREFIX", 1, "{a}:", "SCHEMA", "t", "TEXT")
    assert cluster.query(C, "EVAL", "return redis.call(unpack(ARGV))", 0, *build_count("boy", "h")) == [1]
    cluster.advance(100)
    assert cluster.nodes[C].node.catalog_keeper.is_current


def test_replica_forwards_changes_of_definitions_except_in_a_script():
    cluster = Shards()
    cluster.advance(3000)
    cluster.query(ME, "HSET", "b", "t", "boy")
    for change in (("FT.CREATE", "i", "SCHEMA", "t", "TEXT"), SYNONYMS, ("FT.ALIASADD", "alias", "i")):
        assert cluster.query(D, *change) == b"OK"
    assert cluster.query(D, *build_count("child", "alias")) == [1]
    with pytest.raises(CommandError, match="READONLY"):
        cluster.query(D, "EVAL", "return redis.call('FT.DROPINDEX', 'i')", 0)
    assert cluster.query(D, "FT.DROPINDEX", "i", "DD") == b"OK"
    assert cluster.query(D, "FT._LIST") == [] and cluster.query(ME, "DBSIZE") == 0


@pytest.mark.parametrize("is_atomic", [True, False])
@pytest.mark.parametrize("target", [ME, E])
def test_skipped_keys_stay_out_of_the_index_when_they_migrate(target, is_atomic):
    cluster, slot, keys = Shards(), key_slot(b"a"), ("{a}old", "{a}large", "{a}new")
    cluster.advance(3000)
    cluster.query(C, "HSET", keys[0], "t", "boy")
    cluster.query(C, "HSET", keys[1], *range(4000))
    cluster.query(C, "FT.CREATE", "all", "SCHEMA", "t", "TEXT")
    cluster.query(C, "FT.CREATE", "i", "SKIPINITIALSCAN", "SCHEMA", "t", "TEXT")
    cluster.query(C, "HSET", keys[2], "t", "boy")
    if is_atomic:
        cluster.query(C, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", target)
    else:
        cluster.query(target, "CLUSTER", "SETSLOT", slot, "IMPORTING", C)
        cluster.query(C, "CLUSTER", "SETSLOT", slot, "MIGRATING", target)
        assert cluster.query(C, "MIGRATE", IP, PORTS[target], "", 0, 1000, "KEYS", *keys) == b"OK"
        cluster.query(target, "CLUSTER", "SETSLOT", slot, "NODE", target)
    cluster.advance(1000)
    assert [cluster.query(B, *build_count("*", index)) for index in ("i", "all")] == [[1], [3]]
    assert cluster.nodes[D if target == ME else E].node.search.indexer.list_keys_now(b"i") == [b"{a}new"]
    cluster.query(target, "HSET", keys[0], "t", "girl")
    assert cluster.query(B, *build_count("*")) == [2]


def test_skipped_key_is_indexed_if_it_is_written_before_the_definition_arrives():
    source, target = Harness(), Harness()
    source.run("FT.CREATE", "i", "SKIPINITIALSCAN", "SCHEMA", "t", "TEXT")
    for key in (b"skipped", b"written"):
        target.run("HSET", key, "t", "boy")
        target.node.search.skip_key(key, [source.node.search.indexer.find(b"i").identity])
    target.run("HSET", "written", "t", "girl")
    run_timers(target)
    target.node.search.install(source.node.search.catalog)
    assert target.query("FT.SEARCH", "i", "*", "NOCONTENT") == [1, b"written"]


def test_only_documents_count_as_skipped():
    redis = Harness()
    redis.run("SET", "string", "x")
    redis.run("JSON.SET", "json", "$", "{}")
    redis.run("HSET", "hash", "t", "boy")
    redis.run("FT.CREATE", "i", "SKIPINITIALSCAN", "SCHEMA", "t", "TEXT")
    assert list(filter(redis.node.search.encode_skip_request, (b"string", b"json", b"hash"))) == [b"hash"]


def test_standalone_replica_leaves_out_a_skipped_key(redis):
    redis.client.is_primary = True
    redis.wire("CLUSTER", "SYNCSLOTS", "UNINDEXED", "d1", *redis.node.search.indexer.find(b"i").identity)
    assert len(redis.node.search.indexer.list_keys_now(b"i")) == 599


@pytest.fixture
def migrating():
    """A cluster in which the slot of the skipped key `a` is migrating from C to ME."""
    cluster = Shards()
    cluster.advance(3000)
    cluster.query(C, "HSET", "a", "t", "boy")
    cluster.query(C, "FT.CREATE", "i", "SKIPINITIALSCAN", "SCHEMA", "t", "TEXT")
    cluster.query(ME, "CLUSTER", "SETSLOT", key_slot(b"a"), "IMPORTING", C)
    cluster.query(C, "CLUSTER", "SETSLOT", key_slot(b"a"), "MIGRATING", ME)
    return cluster


def test_target_keeps_its_own_document_if_it_refuses_a_skipped_key(migrating):
    migrating.query(ME, "RESTORE-ASKING", "a", 0, migrating.query(C, "DUMP", "a"))
    with pytest.raises(CommandError, match="BUSYKEY"):
        migrating.query(C, "MIGRATE", IP, PORTS[ME], "a", 0, 1000)
    assert migrating.nodes[ME].node.search.indexer.list_keys_now(b"i") == [b"a"]


def test_skipped_key_is_not_announced_to_a_redis_replica(migrating):
    [replica] = migrating.nodes[ME].node.replication.primary_side.replicas.values()
    replica.capabilities.is_hashslot = False
    assert migrating.query(C, "MIGRATE", IP, PORTS[ME], "a", 0, 1000) == b"OK"
    migrating.advance(100)
    assert [migrating.nodes[each].node.search.indexer.list_keys_now(b"i") for each in (ME, D)] == [[], [b"a"]]


def test_migrate_continues_if_all_replies_arrive_before_its_last_slice(migrating, monkeypatch):
    scheduler = migrating.nodes[C].io.scheduler
    monkeypatch.setattr("hashslot.node.net.peers.migrate_pool._WRITE_BYTES", 1)
    monkeypatch.setattr(scheduler, "start_now", lambda job: scheduler.start(lambda: None if job() is None else 50))
    assert migrating.query(C, "MIGRATE", IP, PORTS[ME], "a", 0, 1000) == b"OK"
    assert migrating.nodes[ME].node.search.indexer.list_keys_now(b"i") == []
