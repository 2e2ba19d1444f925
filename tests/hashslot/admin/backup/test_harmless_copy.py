"""A copy of a running server destroys only what it has written itself, and is complete only if both sides are equal."""

import os
import threading
from contextlib import suppress

import pytest
import redis

from hashslot.admin.backup import server_copy
from hashslot.admin.restoring.large_keys import LargeKey
from hashslot.health.restore_marker import MARKER_KEY
from hashslot.node.persistence import raw_values
from tests.hashslot.admin.backup.datasets import read_all
from tests.hashslot.admin.backup.following import COMPLETE, NO_REPLICATION, follow
from tests.hashslot.admin.backup.injection import inject
from tests.support.admin_tool import run
from tests.support.faults.clocks import SteppedClock
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port
from tests.support.processes.servers import launch

pytestmark = [pytest.mark.real, pytest.mark.usefixtures("short_waits")]

LIBRARY = "#!lua name={}\nredis.register_function('g', function() return {} end)"
INDEX = ["FT.CREATE", "docs", "PREFIX", "1", "doc:", "SCHEMA", "title", "TEXT"]


def interrupt_copy(monkeypatch, source, target):
    def steps():
        yield
        raise KeyboardInterrupt

    follow(monkeypatch, steps(), target.address, source.address, status=130)


@pytest.mark.parametrize("kind", ["hashslot", "redis", "redis8", "valkey"])
def test_keys_of_a_client_survive_a_flush_of_the_source_and_a_repeated_command(single, monkeypatch, kind):
    source, target = single("redis"), single(kind)
    source.client.set("a", 1)

    def steps():
        target.client.eval("redis.call('SET', 'order', 'paid')", 0)
        source.client.flushdb()
        yield

    assert "another client has sent SET" in follow(monkeypatch, steps(), target.address, source.address, status=1)
    assert "To give up that copy" in run("restore", target.address, source.address, "--yes", status=1).output
    assert target.client.get("order") == b"paid"
    target.client.flushall()
    assert COMPLETE in run("restore", target.address, source.address, "--yes").output


@pytest.mark.parametrize("source_write", [None, "SET balance 0"])
def test_newer_values_on_the_target_are_not_reverted(single, cluster, monkeypatch, source_write):
    source, target = single("redis8"), cluster(shards=1).servers[0]
    source.client.mset({"balance": 100, "deleted": 1})

    def steps():
        target.client.decrby("balance", 30)
        target.client.delete("deleted")
        if source_write:
            source.execute(*source_write.split())
        yield

    assert "another client has sent" in follow(monkeypatch, steps(), target.address, source.address, status=1)
    assert [target.client.get("balance"), target.client.get("deleted")] == [b"70", None]


@pytest.mark.parametrize("write", ["SET", "RESTORE", "FUNCTION", "restart"])
def test_write_between_two_commands_is_noticed(single, monkeypatch, write):
    source, target = single(), single("hashslot", "--appendonly", "yes")
    source.client.set("a", 1)
    interrupt_copy(monkeypatch, source, target)
    if write == "FUNCTION":
        source.client.function_load("#!lua name=other\nredis.register_function('h', function() end)")
        run("restore", target.address, source.address, "--dry-run")  # Its trials must not hide a later load.
        target.client.function_load(LIBRARY.format("own", 1))
    elif write == "RESTORE":
        target.client.restore("own", 0, source.client.dump("a"))
    else:
        target.client.set("own", 1)
    if write == "restart":
        target.shut_down()
        target = single("hashslot", "--appendonly", "yes", "--dir", str(target.directory), port=target.port)
    assert "another client" in run("restore", target.address, source.address, "--yes", status=1).output
    assert target.client.exists("own") or target.client.function_list()


def test_write_before_a_failover_of_the_target_is_noticed(single, cluster, monkeypatch):
    source, nodes = single(), cluster(shards=1, replicas=1)
    interrupt_copy(monkeypatch, source, nodes.servers[0])
    nodes.servers[0].client.set("own", 1)
    run("failover", nodes.servers[0].address, nodes.ids[1], "--yes")
    assert "another client has sent SET" in run("restore", nodes.servers[1].address, source.address, "-y", status=1).output


def test_own_writes_and_reads_of_others_do_not_keep_a_copy_from_being_repeated(single, monkeypatch):
    monkeypatch.setattr(raw_values, "PIECE_BYTES", 1000)
    source, target = single("redis8"), single()
    source.client.sadd("large", *range(200_000))
    source.client.function_load(LIBRARY.format("old", 1))
    restore = "restore", target.address, source.address

    def interrupt():
        raise KeyboardInterrupt

    inject(monkeypatch, LargeKey, "add", interrupt, call=2)
    run(*restore, "--yes", status=130)
    assert target.client.fcall("g", 0) == 1 and target.client.function_list() and not target.client.get("a")
    run(*restore, "--dry-run")
    source.client.function_delete("old")
    assert COMPLETE in run(*restore, "--yes").output
    assert read_all(target) == read_all(source) and not target.client.function_list()


def test_own_large_value_does_not_keep_a_killed_copy_from_being_repeated(single, monkeypatch):
    monkeypatch.setattr(raw_values, "PIECE_BYTES", 1000)
    monkeypatch.setattr(server_copy._Attempt, "close", lambda _: None)  # As after SIGKILL or a hangup.
    source, target = single("redis8"), single()
    source.client.sadd("large", *range(200_000))
    interrupt_copy(monkeypatch, source, target)
    assert COMPLETE in run("restore", target.address, source.address, "--yes").output


def test_own_field_ttls_do_not_keep_a_copy_from_being_repeated_after_a_failover(single, cluster, monkeypatch):
    source, nodes = single(), cluster(shards=1, replicas=1)
    source.client.hset("session", "token", 1)
    source.execute("HEXPIRE", "session", 600, "FIELDS", 1, "token")
    interrupt_copy(monkeypatch, source, nodes.servers[0])
    run("failover", nodes.servers[0].address, nodes.ids[1], "--yes")
    assert COMPLETE in run("restore", nodes.servers[1].address, source.address, "--yes").output


def test_target_with_other_definitions_is_not_empty(single):
    source, target = single(), single()
    for server in (source, target):
        server.client.function_load(LIBRARY.format("same", 1))
    target.execute(*INDEX)
    assert "the library or index 'docs'" in run("restore", target.address, source.address, "--yes", status=1).output
    target.execute("FT.DROPINDEX", "docs")
    assert COMPLETE in run("restore", target.address, source.address, "--yes").output


def test_replica_is_refused_as_the_source(single):
    primary, target = single("redis8"), single()
    replica = single("redis8", "--replicaof", primary.host, str(primary.port))
    replica.until_in_sync()
    output = run("restore", target.address, replica.address, "--follow", "--yes", status=1).output
    assert f"Give its primary, {primary.address}" in output


def test_copy_is_kept_if_its_source_syncs_from_an_empty_server_and_is_promoted_again(single, monkeypatch):
    source, empty, target = single("redis8"), single("redis8"), single()
    source.client.set("a", 1)

    def steps():
        source.client.replicaof(empty.host, empty.port)
        source.until_in_sync()
        source.execute("REPLICAOF", "NO", "ONE")
        yield

    assert "may have lost data" in follow(monkeypatch, steps(), target.address, source.address, status=1)
    assert target.client.get("a") == b"1"


@pytest.mark.parametrize("way", ["scan", "scan without MEMORY", "follow"])
def test_source_with_little_room_evicts_nothing(single, monkeypatch, way):
    options = () if way == "follow" else NO_REPLICATION + ("--rename-command", "MEMORY", "") * ("without" in way)
    source, target = single("redis8", "--maxmemory", "40mb", "--maxmemory-policy", "allkeys-lru", *options), single()
    for number in range(100):
        source.client.set(number, os.urandom(250_000))

    def steps():
        with source.client.pipeline() as transaction:
            for number in range(100):
                transaction.expire(number, 9000)
            transaction.execute()
        yield

    if way == "follow":
        follow(monkeypatch, steps(), target.address, source.address)
    else:
        run("restore", target.address, source.address, "--yes")
    assert source.client.dbsize() == target.client.dbsize() == 100


def test_full_source_is_read_only_with_consent(single):
    source, target = single("redis8", "--maxmemory-policy", "allkeys-lru", *NO_REPLICATION), single()
    source.client.set("large", os.urandom(3_000_000))
    source.client.config_set("maxmemory", source.info("memory")["used_memory"] + 2_000_000)
    assert "would evict keys" in run("restore", target.address, source.address, "--yes", status=1).output
    assert source.client.dbsize() == 1
    source.client.delete("large")
    source.client.config_set("maxmemory", source.info("memory")["used_memory"] + 200_000)
    run("restore", target.address, source.address, "--yes", status=1)
    run("restore", target.address, source.address, "--yes", "--allow-incomplete")


def test_definitions_that_the_source_has_deleted_leave_the_target(single, monkeypatch):
    source, target = single(), single()
    source.client.function_load(LIBRARY.format("new", 1))
    source.execute(*INDEX)

    def steps():
        source.client.function_delete("new")
        source.client.function_load(LIBRARY.format("newer", 2))
        source.execute("FT.DROPINDEX", "docs")
        yield

    assert COMPLETE in follow(monkeypatch, steps(), target.address, source.address)
    assert target.client.fcall("g", 0) == 2 and not target.execute("FT._LIST")


each_definition = pytest.mark.parametrize(
    "definition", [INDEX, ("FUNCTION", "LOAD", LIBRARY.format("a", 1))], ids=["index", "library"]
)


@each_definition
def test_definition_during_the_comparison_is_a_write(single, monkeypatch, definition):
    source, target = single(), single()
    inject(monkeypatch, server_copy._Attempt, "_compare", lambda: source.execute(*definition))
    assert "still being written to" in run("restore", target.address, source.address, "--yes", status=1).output


@each_definition
def test_definitions_that_a_scan_cannot_read_need_consent(single, definition):
    source, target = single(), single()
    source.execute(*definition)
    source.execute("ACL", "SETUSER", "mover", "on", ">secret", "~*", "+@all", "-psync", "-function")
    restore = "restore", target.address, f"redis://mover:secret@{source.address}", "--yes"
    assert "are left out" in run(*restore, status=1).output
    assert COMPLETE not in run(*restore, "--allow-incomplete").output


def test_renaming_that_empties_an_index_needs_consent(single):
    source, target = single(), single()
    source.execute(*INDEX)
    source.client.hset("doc:1", "title", "tea")
    restore = "restore", target.address, source.address, "--yes", "--tag"
    assert "keeps its PREFIX, and would miss '{doc}:1'" in run(*restore, "{doc}:*", status=1).output
    assert "Warning" not in run(*restore, "doc:{*}").output


@pytest.mark.parametrize("rule", [("--tag", "bull:{*}:*"), ("--tag", "+{q}bull:*"), ("--db", "0=app:")])
def test_old_names_in_values_are_reported(single, rule):
    source, target = single("redis8"), single()
    if rule[0] == "--tag":
        source.client.mset({f"other:{number}": "bull:pdf:no such key" for number in range(3000)})
    source.client.hset("bull:pdf:1", "name", "parent")
    restore = "restore", target.address, source.address, *rule, "--dry-run"
    assert "old names" not in run(*restore).output
    source.client.hset("bull:pdf:2", mapping={"data": "x" * 60, "parentKey": "bull:pdf:1"})
    assert "'bull:pdf:2' has 'bull:pdf:1'" in run(*restore).output


def test_clocks_that_differ_need_consent(single, held, tmp_path):
    source, clock = single("redis8"), SteppedClock(tmp_path)
    clock.set_offset(300)
    target = held.enter_context(launch("hashslot", tmp_path, free_port(), [], spawn=clock.spawn))
    target.until(target.is_ready, "ready")
    source.client.set("lock", 1, ex=200)
    assert "are 300 s apart" in run("restore", target.address, source.address, "--yes", status=1).output
    assert not target.client.dbsize()


@pytest.mark.parametrize("option", [("--skip-unsupported",), ("--only-db", 0), ("--match", "mine")])
def test_one_application_moves_out_of_a_shared_server(single, cluster, monkeypatch, option):
    source, target = single("redis8"), cluster(shards=1).servers[0]
    neighbour = source.connect(db=5)
    source.client.set("mine", 1)
    neighbour.set("theirs", 0)

    def steps():
        neighbour.flushdb()
        neighbour.incr("theirs")
        yield

    inject(monkeypatch, server_copy._Attempt, "_compare", lambda: neighbour.incr("theirs"))
    assert "Starting again" not in follow(monkeypatch, steps(), target.address, source.address, *option)
    assert target.client.keys() == [b"mine"]
    neighbour.close()


def test_long_script_on_the_source_is_waited_for(single, monkeypatch):
    source, target = single("redis8", "--busy-reply-threshold", "10"), single()

    def run_script():
        with source.connect() as client, suppress(redis.ResponseError):
            client.eval("while true do end", 0)

    def is_busy():
        with suppress(redis.ResponseError):
            return not source.client.ping()
        return True

    def steps():
        (script := threading.Thread(target=run_script)).start()
        until(is_busy, "busy")
        yield
        source.client.script_kill()
        script.join()
        source.client.set("a", 1)
        yield

    assert "Starting again" not in follow(monkeypatch, steps(), target.address, source.address)
    assert target.client.get("a") == b"1"


def test_slot_that_valkey_flushes_is_followed(cluster, single, monkeypatch):
    source, target = cluster("valkey", shards=1).servers[0], single()
    source.client.mset({"b": 1})

    def steps():
        source.execute("CLUSTER", "FLUSHSLOT", 3300)
        yield
        assert target.client.keys() == [MARKER_KEY]

    assert COMPLETE in follow(monkeypatch, steps(), target.address, source.address)
