"""What `backup` saves, `restore` brings back: between all kinds of servers, and between any numbers of shards."""

import gzip
import json
import random
import stat
import time
from itertools import pairwise

import pytest

from hashslot.admin.remote.connection import AdminConnection
from hashslot.node.persistence import raw_values
from tests.hashslot.admin.backup.datasets import LIBRARY, connect, fill, read_all
from tests.support.admin_tool import run
from tests.support.generators.redis_stack import REDIS_STACK_RDB
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port

pytestmark = pytest.mark.real

KINDS = ("hashslot", "redis", "redis8", "valkey")
BACKUP_RULES = "+info +dbsize +cluster|nodes +cluster|info +replconf +psync"


@pytest.mark.parametrize("kind", KINDS)
def test_backup_of_a_standalone_server_restores_into_every_kind(tmp_path, single, kind):
    source = single(kind)
    fill(source, has_field_ttls=kind != "redis")
    source.client.function_load(LIBRARY)
    with source.connect(db=5) as other:
        other.set("string", "in another database", ex=9000)
    run("backup", source.address, tmp_path / "backup")
    for target in map(single, KINDS):
        expected, restore = read_all(source), ("restore", target.address, tmp_path / "backup", "--yes")
        if target.kind == "redis" and kind != "redis":
            assert "does not support the TTLs of its fields" in run(*restore, status=1).output
            assert not target.info("keyspace") and not target.client.function_list()
            assert "1 left out" in run(*restore, "--skip-unsupported").output
            del expected[b"hash with field TTLs"]
        else:
            assert "The restore is complete" in run(*restore).output
        assert read_all(target) == expected and read_all(target, db=5) == read_all(source, db=5)
        assert target.client.fcall("greet", 0) == b"hello"


@pytest.mark.parametrize(("kind", "target_kind"), [("redis", "redis8"), ("redis8", "valkey"), ("valkey", "redis")])
def test_backup_of_another_cluster_restores_into_four_shards(tmp_path, cluster, kind, target_kind):
    source, target = cluster(kind).servers, cluster(target_kind, 4).servers
    fill(source[0], has_field_ttls=kind == "redis8")
    for server in source:
        server.execute("ACL", "SETUSER", "operator", "on", ">secret", *BACKUP_RULES.split())
    run("backup", f"redis://operator:secret@{source[1].address}", tmp_path / "backup")
    run("restore", target[0].address, tmp_path / "backup", "--yes")
    assert read_all(*target) == read_all(*source)


def test_modules_functions_and_indexes_go_from_three_shards_to_five(tmp_path, cluster, single):
    source, target = (cluster(shards=count, enable_debug_command="yes").servers for count in (3, 5))
    fill(source[0], has_field_ttls=True, has_modules=True)
    for server in source:
        server.client.function_load(LIBRARY)
    for line in ("FT.CREATE cars PREFIX 1 car: SCHEMA name TEXT", "FT.ALIASADD autos cars", "FT.SYNUPDATE cars 1 van bus"):
        source[0].execute(*line.split())
    for line in (
        "TS.CREATE {b}raw",
        "TS.CREATE {b}sums",
        "TS.CREATERULE {b}raw {b}sums AGGREGATION sum 10",
        "TS.ADD {b}raw 1 4",
    ):
        source[0].execute(*line.split())
    with connect(source[0]) as client:
        for number in range(20):
            client.hset(f"car:{number}", "name", "bus")
    backup = tmp_path / "new" / "backup"
    run("backup", source[0].address, backup)

    shards = json.loads((backup / "manifest.json").read_text())["shards"]
    assert [shard["keys"] for shard in shards] == [{"0": server.client.dbsize()} for server in source]
    assert [shard["slots"] for shard in shards] == [[[0, 5460]], [[5461, 10921]], [[10922, 16383]]]
    assert {stat.S_IMODE(path.stat().st_mode) for path in backup.iterdir()} == {0o600}
    assert stat.S_IMODE(backup.stat().st_mode) == 0o700
    assert "Dry run" in run("restore", target[0].address, backup, "--dry-run").output and not read_all(*target)
    run("restore", target[0].address, backup, "--yes")
    assert read_all(*target) == read_all(*source)
    with target[4].connect(protocol=2) as client:
        assert client.execute_command("FT.SEARCH", "autos", "van", "LIMIT", 0, 0) == [20]
        assert client.fcall("greet", 0) == b"hello"
    target[1].execute("TS.ADD", "{b}raw", 11, 1)
    assert float(target[1].execute("TS.GET", "{b}sums")[1]) == 4
    assert "'cars', which is replaced" in run("restore", target[0].address, backup, "-y", "--existing", "replace").output

    valkey = single("valkey")
    output = run("restore", valkey.address, backup, "--yes", status=1).output
    assert "the search index 'cars', because" in output and "does not support its type" in output and not read_all(valkey)
    assert "that was not left out" in run("restore", valkey.address, backup, "--yes", "--skip-unsupported").output


def test_plain_files_of_standalone_servers_go_into_a_cluster(tmp_path, single, cluster):
    first, second, target = single("redis"), single(), cluster().servers
    fill(first)
    for line in ("TS.CREATE raw", "TS.CREATE sums", "TS.CREATERULE raw sums AGGREGATION sum 10"):
        second.execute(*line.split())
    with second.connect(db=1) as other:
        other.set("elsewhere", 1)
    first.client.save(), second.client.save()
    packed = tmp_path / "first.rdb.gz"
    packed.write_bytes(gzip.compress((first.directory / "dump.rdb").read_bytes()))
    restore = ("restore", target[0].address, packed, second.directory / "dump.rdb", "--yes")
    output = run(*restore, status=1).output
    assert "has no database 1" in output and "or with a renamed series, which affects 'raw'" in output
    assert "Pass --allow-incomplete" in run(*restore, "--skip-unsupported", status=1).output
    run(*restore, "--skip-unsupported", "--allow-incomplete")
    with connect(target[0]) as client:
        assert client.delete("raw", "sums") == 2
    assert read_all(*target) == read_all(first)


@pytest.mark.parametrize(("kind", "target_kind"), [("hashslot", "valkey"), ("valkey", "redis8"), ("redis8", "hashslot")])
def test_large_values_are_restored_in_pieces(tmp_path, single, monkeypatch, kind, target_kind):
    monkeypatch.setattr(raw_values, "PIECE_BYTES", 100_000)
    source, target, noise = single(kind), single(target_kind), random.Random(1)
    texts = [noise.randbytes(300) for _ in range(2500)]
    source.client.set("string", b"".join(texts), ex=9000)
    source.client.rpush("list", *texts)
    source.client.sadd("set", *texts)
    source.client.zadd("zset", {text: noise.random() for text in texts})
    for key in ("hash", "hash with TTLs"):
        source.client.hset(key, mapping=dict(enumerate(texts)))
    source.client.hexpire("hash with TTLs", 9000, *range(0, 2500, 7))
    run("backup", source.address, tmp_path / "backup")
    restore = ("restore", target.address, tmp_path / "backup", "--yes")
    assert "6 keys restored" in run(*restore).output
    assert read_all(target) == read_all(source) and target.info("commandstats")["cmdstat_renamenx"]["calls"] == 6
    target.client.set("list", "changed")
    assert "6 already there" in run(*restore, "--existing", "keep").output and target.client.get("list") == b"changed"
    assert "6 replaced" in run(*restore, "--existing", "replace").output and read_all(target) == read_all(source)


@pytest.mark.parametrize("kind", ["hashslot", "redis8", "valkey"])
def test_keys_and_fields_that_have_expired_are_accounted_for(tmp_path, single, kind):
    source, target = single(kind), single(kind)
    source.execute("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    source.client.mset({"stays": 1, "goes": 1})
    for key in ("all fields go", "one field goes"):
        source.client.hset(key, mapping={"a": 1, "b": 2})
    expiry_ms = int(time.time() * 1000) + 2000
    source.client.pexpireat("goes", expiry_ms)
    source.client.hpexpireat("all fields go", expiry_ms, "a", "b")
    source.client.hpexpireat("one field goes", expiry_ms, "a")
    run("backup", source.address, tmp_path / "backup")
    until(lambda: time.time() * 1000 > expiry_ms + 500, "expired")
    assert "2 keys restored, 2 expired" in run("restore", target.address, tmp_path / "backup", "--yes").output
    assert target.client.hgetall("one field goes") == {b"b": b"2"} and target.client.dbsize() == 2


def test_tls_and_the_documented_acl_rules_suffice(tmp_path, single, good):
    addresses, servers = [], []
    for rules in (BACKUP_RULES, "+@all"):
        port = free_port()
        servers.append(single("hashslot", *good.build_server_options(port), "--repl-diskless-sync", "no", password="other"))
        servers[-1].execute("ACL", "SETUSER", "operator", "on", ">secret", "~*", *rules.split())
        addresses.append(f"127.0.0.1:{port}")
    servers[0].client.set("key", "value")
    login = ("--tls", "--cacert", good.authority, "--user", "operator", "-a", "secret")
    run("backup", addresses[0], tmp_path / "backup", *login)
    assert "NOPERM" in run("restore", addresses[0], tmp_path / "backup", "--yes", *login, status=1).output
    run("restore", addresses[1], tmp_path / "backup", "--yes", *login)
    assert read_all(servers[1]) == read_all(servers[0])
    servers[0].execute("ACL", "SETUSER", "operator", "-psync")
    assert "refused PSYNC: NOPERM" in run("backup", addresses[0], tmp_path / "refused", *login, status=1).output


def test_search_data_of_redis_stack_is_restored_or_named(tmp_path, single, monkeypatch):
    target, path = single(), tmp_path / "stack.rdb"
    path.write_bytes(REDIS_STACK_RDB)
    output = run("restore", target.address, path, "--yes", status=1).output
    assert "some search indexes" in output and "the dictionary 'dd'" in output and "module type" not in output

    execute_many, dictionary_requests = AdminConnection.execute_many, []

    def accept_dictionaries(connection, requests, *args):
        requests = list(requests)
        if not str(requests[0][0]).startswith("FT.DICT"):
            return execute_many(connection, requests, *args)
        dictionary_requests.extend(requests)
        return [0]

    monkeypatch.setattr(AdminConnection, "execute_many", accept_dictionaries)
    run("restore", target.address, path, "--yes", "--skip-unsupported")
    assert dictionary_requests[-1] == ("FT.DICTADD", b"dd", b"x", b"y")
    with target.connect(protocol=2) as client:
        assert sorted(client.execute_command("FT._LIST")) == [b"a", b"b"]
        assert b"wagon" in client.execute_command("FT.SYNDUMP", "al") and client.execute_command("FT.SUGLEN", "s") == 2


def test_arrays_and_vector_sets_go_from_redis_to_hashslot_and_back(tmp_path, single):
    servers = [single(kind) for kind in ("redis8", "hashslot", "redis8")]
    servers[0].execute("ARSET", "array", 5, "text", 1, 2.5)
    servers[0].execute("VADD", "vectors", "VALUES", 2, 1, 0, "element")
    for source, target in pairwise(servers):
        run("backup", source.address, tmp_path / str(source.port))
        run("restore", target.address, tmp_path / str(source.port), "--yes")
        assert target.execute("ARGET", "array", 7) == b"2.5" and target.execute("VCARD", "vectors") == 1
