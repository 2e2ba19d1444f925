"""The catalog of search indexes survives every way of saving and loading data, and Redis's definitions are read."""

import logging

import pytest

from hashslot.cluster.catalog import Catalog
from hashslot.node.binary.errors import RdbError
from hashslot.node.persistence.catalog import CATALOG_AUX_FIELD
from hashslot.node.persistence.rdb import RdbReader
from hashslot.node.persistence.records import AuxField, ModuleAux
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.replication.compatibility import FeatureLevel, required_level
from hashslot.node.search.definitions import Definitions, IndexDefinition, decode_definitions, encode_definitions
from hashslot.node.search.loading import read_catalog
from tests.support.fakes import aof_nodes
from tests.support.generators.redis_stack import REDIS_STACK_RDB
from tests.support.harness import Harness
from tests.support.simulated.world import World, follow

CATALOG = Catalog(7, encode_definitions(Definitions({b"i": IndexDefinition((b"SCHEMA", b"n", b"NUMERIC"))})))


@pytest.fixture(autouse=True)
def close_nodes():
    yield
    aof_nodes.close_all_nodes()


def read_redis_record(step=1000):
    reader = RdbReader()
    records = [
        record
        for start in range(0, len(REDIS_STACK_RDB), step)
        for record in reader.feed(REDIS_STACK_RDB[start : start + step])
    ]
    return next(record for record in records if type(record) is ModuleAux)


@pytest.mark.parametrize("catalog", [CATALOG, Catalog(8, b"")])
@pytest.mark.parametrize("appendonly", ["no", "yes"])
def test_catalog_is_loaded_from_the_rdb_file_and_from_the_aof_base_made_of_it(tmp_path, catalog, appendonly):
    server = aof_nodes.start(tmp_path, appendonly="no")
    server.node.search.install(catalog)
    server.run("SAVE")
    for _ in range(2):
        aof_nodes.close_all_nodes()
        assert aof_nodes.start(tmp_path, appendonly=appendonly).node.search.catalog == catalog


@pytest.mark.parametrize("mode", ["disabled", "swapdb", "flush-before-load"])
@pytest.mark.parametrize("catalog", [CATALOG, Catalog()])
def test_full_sync_replaces_the_catalog(tmp_path, mode, catalog):
    world = World()
    primary, replica = world.node(7000), world.node(7001)
    replica.node.config.load("dir", [str(tmp_path)])
    replica.run("CONFIG", "SET", "repl-diskless-load", mode)
    primary.node.search.install(catalog)
    replica.node.search.install(Catalog(99, CATALOG.data))
    follow(replica, 7000)
    world.settle()
    assert replica.node.search.catalog == catalog


def test_debug_reload_takes_the_catalog_of_the_file(tmp_path):
    redis = Harness(settings={"dir": str(tmp_path), "enable-debug-command": "yes"})
    redis.run("SAVE")
    redis.node.search.install(CATALOG)
    redis.run("DEBUG", "RELOAD", "NOSAVE", "NOFLUSH")
    assert redis.node.search.catalog == CATALOG
    redis.run("DEBUG", "RELOAD", "NOSAVE")
    assert redis.node.search.catalog == Catalog()
    redis.node.search.install(CATALOG)
    redis.run("DEBUG", "RELOAD")
    assert redis.node.search.catalog == CATALOG


def test_redis_replica_is_not_sent_the_catalog_even_if_it_has_modules():
    assert required_level([b"FT._SETCATALOG", b"1", b""]) > FeatureLevel.MODULES


@pytest.mark.parametrize("value", [b"", b"-1 ", b"1 \xc1"])
def test_malformed_catalog_is_an_error(value):
    with pytest.raises(RdbError):
        read_catalog(AuxField(CATALOG_AUX_FIELD, value))


@pytest.mark.parametrize("step", [1, 1000])
def test_definitions_of_redis_become_arguments_of_ft_create(step):
    definitions = decode_definitions(read_catalog(read_redis_record(step)).data)
    assert b" ".join(definitions.indexes[b"a"].arguments) == (
        b"ON HASH PREFIX 2 p: q: FILTER @n>1 LANGUAGE_FIELD lf SCORE_FIELD sf PAYLOAD_FIELD pf SCORE 0.5 LANGUAGE german "
        b"STOPWORDS 2 bar foo NOHL MAXTEXTFIELDS SCHEMA t AS tt TEXT WEIGHT 2 NOSTEM SORTABLE UNF "
        b"n NUMERIC SORTABLE NOINDEX g GEO k TAG CASESENSITIVE SEPARATOR ; WITHSUFFIXTRIE INDEXEMPTY INDEXMISSING "
        b"v VECTOR FLAT 6 TYPE FLOAT32 DIM 4 DISTANCE_METRIC COSINE "
        b"h VECTOR HNSW 12 TYPE FLOAT16 DIM 3 DISTANCE_METRIC IP M 7 EF_CONSTRUCTION 33 EF_RUNTIME 11"
    )
    assert b" ".join(definitions.indexes[b"b"].arguments) == (
        b"ON JSON PREFIX 1  SCORE 1 NOFREQS NOFIELDS NOOFFSETS SCHEMA $.x AS x TAG SORTABLE UNF "
        b"$.v[*] AS v VECTOR FLAT 6 TYPE FLOAT64 DIM 2 DISTANCE_METRIC L2 $.t TEXT WEIGHT 1"
    )
    assert definitions.indexes[b"a"].synonyms == {b"auto": (b"g1",), b"car": (b"g1", b"g2"), b"wagon": (b"g2",)}
    assert definitions.aliases == {b"al": b"a"}


def test_unknown_version_of_redis_definitions_is_logged(caplog):
    assert read_catalog(ModuleAux(99, read_redis_record().parts)) == Catalog()
    assert "The search index 'c' and the 2 after it were not loaded" in caplog.text


def test_damaged_definitions_of_redis_do_not_stop_the_load():
    parts = read_redis_record().parts
    for position in range(len(parts)):
        for replacement in ([], [0], [-1], [1 << 63], [b""], [float("nan")]):
            assert read_catalog(ModuleAux(23, [*parts[:position], *replacement, *parts[position + 1 :]])) is not None


def test_reset_restores_the_kept_catalog():
    redis = Harness(settings={"enable-rehearse-command": "yes"})
    redis.node.search.install(CATALOG)
    redis.run("REHEARSE", "KEEP")
    redis.run("REHEARSE", "RESET")
    redis.node.search.install(Catalog(8, b""))
    assert redis.run("REHEARSE", "CHANGES")[2] == [[b"FT._SETCATALOG", b"8", b""]]
    redis.run("REHEARSE", "RESET")
    assert redis.node.search.catalog == CATALOG


def test_unsupported_index_of_redis_is_logged_by_name_and_the_others_work(tmp_path, caplog):
    (tmp_path / "dump.rdb").write_bytes(REDIS_STACK_RDB)
    redis = Harness(settings={"dir": str(tmp_path), "enable-debug-command": "yes"})
    redis.run("DEBUG", "RELOAD", "NOSAVE")
    assert "The search index 'c' was not loaded" in caplog.text
    redis.run("HSET", "p:1", "n", 2, "t", "wagon")
    assert redis.query("FT.SEARCH", "al", "car", "NOCONTENT") == [1, b"p:1"]


def search(server):
    client = Harness()
    reply = server.node.run(server.client, [b"FT.SEARCH", b"i", b"@n:[1 1]", b"NOCONTENT"])
    if isinstance(reply, Deferred):
        server.world.until(lambda: reply.ready)
    return client.finish(reply)


def test_loaded_keys_are_indexed(tmp_path):
    primary = aof_nodes.start(tmp_path)
    primary.run("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
    primary.run("HSET", "k", "n", 1)
    primary.node.config.load("enable-debug-command", ["yes"])
    for request in ("DEBUG LOADAOF", "DEBUG RELOAD"):
        primary.run(*request.split())
        assert search(primary) == [1, b"k"]
    for port, mode in ((7001, "disabled"), (7002, "swapdb")):
        replica = primary.world.node(port, repl_diskless_load=mode)
        replica.node.config.load("dir", [str(tmp_path)])
        replica.node.search.install(primary.node.search.catalog)
        replica.run("HSET", "stale", "n", 1)
        follow(replica, 7000)
        primary.world.settle()
        assert search(replica) == [1, b"k"]
    for appendonly in ("yes", "no"):
        aof_nodes.close_all_nodes()
        assert search(aof_nodes.start(tmp_path, appendonly=appendonly)) == [1, b"k"]


def test_reset_restores_the_contents_of_an_index():
    redis = Harness(settings={"enable-rehearse-command": "yes"})
    redis.query("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
    redis.run("HSET", "k", "n", 1)
    redis.run("REHEARSE", "KEEP")
    for request in ("HSET k n 2", "HSET other n 1", "FT.DROPINDEX i DD", "FLUSHALL"):
        redis.query(*request.split())
        redis.run("REHEARSE", "RESET")
        assert redis.query("FT.SEARCH", "i", "@n:[1 1]", "NOCONTENT") == [1, b"k"]


def test_drops_in_the_aof_are_not_logged_again_at_startup(tmp_path, caplog):
    caplog.set_level(logging.INFO, "hashslot")
    for drops in (1, 2):
        server = aof_nodes.start(tmp_path)
        server.run("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
        server.run("FT.DROPINDEX", "i")
        server.node.aof.flush_on_shutdown()
        aof_nodes.close_all_nodes()
        assert server.node.search.catalog.version == 2 * drops
        assert caplog.text.count("Dropping a search index") == drops
