"""The settings of Redis's modules, also as arguments of `loadmodule`. The expected replies are Redis Stack 7.4's."""

from contextlib import suppress

import pytest

from hashslot.node.protocol.errors import CommandError
from hashslot.node.runtime.configuration import read_config
from hashslot.node.settings.config import list_ineffective_settings
from hashslot.node.settings.config_file import ConfigFileError
from hashslot.node.settings.config_rewrite import rewrite_config_file
from tests.support.fakes.machines import ME, B, C
from tests.support.harness import Harness
from tests.support.processes.servers import start
from tests.support.simulated.shards import ShardsWithoutBus
from tests.support.simulated.world import World, follow

DEFAULTS = {
    "ts-duplicate-policy": "last", "ts-retention-policy": "1000", "ts-chunk-size-bytes": "128",
    "ts-ignore-max-time-diff": "5", "ts-ignore-max-val-diff": "0.5",
    "bf-error-rate": "0.001", "bf-initial-size": "400", "bf-expansion-factor": "0",
    "cf-initial-size": "64", "cf-bucket-size": "4", "cf-max-iterations": "7", "cf-expansion-factor": "2",
}  # fmt: skip
WRITES = (
    "TS.ADD t 1 1", "TS.ADD t 2 1.1", "TS.MADD t 3 1.2 t 2000 5", "TS.CREATE c RETENTION 0 LABELS a b",
    "TS.ADD i 1 1 IGNORE 9 9", "TS.ADD i 2 2", "TS.INCRBY n 1", "BF.ADD b x", "BF.INSERT d CAPACITY 9 ITEMS x",
    "BF.RESERVE r 0.1 50", "CF.ADD e x", "CF.INSERTNX f ITEMS x", "cf.reserve g 100",
)  # fmt: skip


def test_arguments_of_modules_are_applied_or_named(tmp_path):
    path = tmp_path / "redis.conf"
    path.write_text(
        "loadmodule /lib/rediscompat.so\n"
        "loadmodule /lib/redisearch.so NOGC default_dialect 2 MAXEXPANSIONS 9 GC_POLICY FORK MINPREFIX 3 WORKERS 0\n"
        "loadmodule /lib/redistimeseries.so OSS_GLOBAL_PASSWORD secret DUPLICATE_POLICY LAST\n"
        "loadmodule /lib/redisgears.so v8-plugin-path /lib/v8.so\n"
        "search-min-prefix 1\n"
    )
    config = read_config(["--include-shared", str(path), "--loadmodule", "redisbloom.so ERROR_RATE 0.1"])
    assert (config.search_default_dialect, config.search_max_prefix_expansions, config.search_min_prefix) == (2, 9, 1)
    assert (config.ts_duplicate_policy, config.bf_error_rate) == ("last", 0.1)
    assert list_ineffective_settings(config) == [
        "search-no-gc",
        "GC_POLICY FORK of redisearch.so",
        "OSS_GLOBAL_PASSWORD of redistimeseries.so",
        "loadmodule redisgears.so",
    ]


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("redistimeseries.so COMPACTION_POLICY max:1m:1h", "ts-compaction-policy: .*TS.CREATERULE"),
        ("redisearch.so DEFAULT_DIALECT 9", "search-default-dialect: argument must be between"),
        ("redisearch.so TIMEOUT", "search-timeout: argument couldn't be parsed"),
        ("redisbloom.so ERROR_RATE nan", "bf-error-rate: argument must be a number"),
        ("libvalkey_ldap.so", "Loadable modules are not supported"),
    ],
)
def test_unsupported_module_or_argument_stops_startup(tmp_path, line, reason):
    (tmp_path / "redis.conf").write_text(f"loadmodule {line}\n")
    with pytest.raises(ConfigFileError, match=reason):
        read_config(["--include-shared", str(tmp_path / "redis.conf")])


@pytest.mark.real
def test_settings_are_the_default_options_also_on_the_fast_path(tmp_path):
    with start("hashslot", tmp_path) as server:
        server.client.response_callbacks.clear()

        def run(request):
            return server.client.execute_command(*request.split())

        for name, value in DEFAULTS.items():
            run(f"CONFIG SET {name} {value}")
        assert [run(f"TS.ADD t {sample}") for sample in ("1 1", "1 2", "2 2.1", "2000 3")] == [1, 1, 1, 2000]
        assert [timestamp for timestamp, _ in run("TS.RANGE t - +")] == [2000]
        assert run("BF.ADD b x") and run("BF.DEBUG b")[1].endswith(b"capacity:400 size:1 ratio:0.001")
        assert run("CF.ADD c x")
        assert run("CF.DEBUG c") == b"bktsize:4 buckets:16 items:1 deletes:0 filters:1 max_iterations:7 expansion:2"


@pytest.mark.parametrize("on_primary", [True, False])
def test_replica_with_other_settings_has_the_same_data(on_primary):
    world = World()
    primary, replica = world.node(7000), world.node(7001)
    (primary if on_primary else replica).node.config.set_many(DEFAULTS)
    follow(replica, 7000)
    world.settle()
    for request in (*WRITES, *(("TS.ADD t 2000 8", "TS.MADD i 1 70 c 1 1") if on_primary else ())):
        primary.run(*request.split())
    world.settle()
    keys = {request.split()[1] for request in WRITES}
    assert [replica.run("DUMP", key) for key in keys] == [primary.run("DUMP", key) for key in keys]


def test_search_limits_apply_to_queries():
    redis = Harness()
    redis.run("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
    for number in range(12):
        redis.run("HSET", f"k{number}", "t", "hello")
    assert redis.query("FT.SEARCH", "i", "h*") == [0]
    for option, value in {"MINPREFIX": 1, "MAXSEARCHRESULTS": 5, "MAXAGGREGATERESULTS": 4, "INDEX_CURSOR_LIMIT": 1}.items():
        redis.run("FT.CONFIG", "SET", option, value)
    assert redis.query("FT.SEARCH", "i", "h*", "NOCONTENT", "LIMIT", 3, 4) == [12, b"k3", b"k4"]
    assert redis.error("FT.SEARCH", "i", "*", "LIMIT", 6, 1) == "OFFSET exceeds maximum of 5"
    assert redis.error("FT.AGGREGATE", "i", "*", "LIMIT", 0, 5) == "LIMIT exceeds maximum of 4"
    assert redis.error("FT.AGGREGATE", "i", "*", "LIMIT", 6, 1) == "OFFSET exceeds maximum of 5"
    assert len(redis.query("FT.AGGREGATE", "i", "*", "SORTBY", 1, "@t", "LIMIT", 2, 4)[1:]) == 2
    assert len(redis.query("FT.AGGREGATE", "i", "*")[1:]) == 4
    assert len(redis.query("FT.AGGREGATE", "i", "*", "WITHCURSOR")[0][1:]) == 12
    with_cursor = "FT.AGGREGATE", "i", "*", "WITHCURSOR", "COUNT", 1
    redis.run("FT.CONFIG", "SET", "CURSOR_MAX_IDLE", 50)
    redis.query(*with_cursor)
    assert "Too many cursors" in redis.error(*with_cursor)
    redis.advance(51)
    assert redis.query(*with_cursor)[1]


@pytest.mark.parametrize(("option", "value"), [("NOGC", b"false"), ("CONNECT_TIMEOUT", b"5"), ("TIMEOUT", b"9999999999")])
def test_search_option_keeps_its_value(option, value):
    redis = Harness()
    redis.run("FT.CONFIG", "SET", option, value)
    assert redis.run("FT.CONFIG", "GET", option) == [[option.encode(), value]]


def test_all_shards_use_the_shortest_prefix_of_the_node_that_is_asked():
    cluster, single = ShardsWithoutBus(), Harness()
    single.run("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
    for member in cluster.nodes.values():
        member.node.search.install(single.node.search.catalog)
    for number in range(12):
        for node_id in (ME, B, C):
            with suppress(CommandError):  # MOVED
                cluster.query(node_id, "HSET", f"k{number}", "t", "hello")
    cluster.query(ME, "FT.CONFIG", "SET", "MINPREFIX", 1)
    assert [cluster.query(node_id, "FT.SEARCH", "i", "h*", "LIMIT", 0, 0) for node_id in (ME, B)] == [[12], [0]]


def test_rewritten_settings_override_the_arguments_of_modules(tmp_path):
    path = tmp_path / "redis.conf"
    path.write_text("search-min-prefix 5\nloadmodule redisearch.so DEFAULT_DIALECT 2 MINPREFIX 3 NOGC\n")
    config = read_config([str(path)])
    config.set_many({"search-default-dialect": "1", "search-min-prefix": "4", "search-no-gc": "no"})
    rewrite_config_file(str(path), config)
    text, config = path.read_text(), read_config([str(path)])
    assert (config.search_default_dialect, config.search_min_prefix, config.get("search-no-gc")) == (1, 4, False)
    rewrite_config_file(str(path), config)
    assert path.read_text().split() == text.split()
