"""`restore` makes an equal copy of a running server or cluster, and follows its changes."""

import os
import signal
import subprocess
from unittest.mock import ANY

import pytest

from hashslot.admin.backup import dumps, server_copy
from hashslot.admin.backup.other_writers import OtherWriters
from hashslot.admin.remote.connection import AdminConnection
from hashslot.client.options import ConnectOptions
from hashslot.formats.host_port import HostPort
from hashslot.health.restore_marker import MARKER_KEY
from hashslot.node.base.subprocesses import build_hashslot_command
from hashslot.node.persistence import raw_values
from tests.hashslot.admin.backup.datasets import LIBRARY, connect, fill, read_all
from tests.hashslot.admin.backup.following import COMPLETE, NO_REPLICATION, follow
from tests.hashslot.admin.backup.injection import inject
from tests.support.admin_tool import run
from tests.support.processes.polling import until

pytestmark = [pytest.mark.real, pytest.mark.usefixtures("short_waits")]

KINDS = ("hashslot", "redis", "redis8", "valkey")


@pytest.mark.parametrize("options", [(), NO_REPLICATION], ids=["replication", "scan"])
@pytest.mark.parametrize("kind", KINDS)
def test_every_type_is_copied_and_found_equal(single, cluster, kind, options, monkeypatch):
    monkeypatch.setattr(raw_values, "PIECE_BYTES", 1000)
    source, target = single(kind, *options), cluster(enable_debug_command="yes").servers
    fill(source, has_field_ttls=kind != "redis", has_modules=kind == "hashslot")
    source.client.sadd("large set", *range(200_000))
    source.client.function_load(LIBRARY)
    output = run("restore", target[0].address, f"redis://{source.address}", "--yes").output
    assert COMPLETE in output and "differed" not in output and ("SCAN and DUMP" in output) == bool(options)
    assert read_all(*target) == read_all(source) and target[1].client.fcall("greet", 0) == b"hello"


@pytest.mark.parametrize("kind", KINDS)
def test_changes_arrive_before_the_comparison(single, cluster, kind, monkeypatch):
    source, target = single(kind), cluster().servers
    client = source.client
    client.mset({"a": 1, "b": 2, "gone": 3, "brief": 4, "moved": 5})

    def read_expected():
        return read_all(source) | {b"cache:" + key: value for key, value in read_all(source, db=1).items()}

    def steps():
        client.rename("a", "renamed")
        client.eval("redis.call('SET', 'undeclared', math.random()) redis.call('INCR', KEYS[1])", 1, "b")
        client.pipeline().delete("gone").sadd("x", 1, 2).sunionstore("y", "x").expire("b", 9000).execute()
        client.xgroup_create("jobs", "workers", mkstream=True)
        client.xadd("jobs", {"n": 1})
        client.xreadgroup("workers", "w", {"jobs": ">"})
        client.move("moved", 1)
        client.copy("x", "copied", destination_db=1)
        client.pexpire("brief", 1)
        until(lambda: not client.exists("brief"), "expired")
        yield
        assert read_all(*target).items() >= read_expected().items() and len(read_all(*target)) == len(read_expected()) + 1
        assert client.wait(1, 50) == 0
        client.function_load(LIBRARY)
        client.execute_command("CLIENT", "KILL", "TYPE", "replica")
        client.set("after a lost connection", 1)
        yield

    output = follow(monkeypatch, steps(), target[0].address, source.address, "--db", "1=cache:")
    assert COMPLETE in output and "the lag is" in output and "differed" not in output and "Starting again" not in output
    assert read_all(*target) == read_expected() and target[2].client.fcall("greet", 0) == b"hello"


def test_redis_6_2_is_followed_with_exact_expiry_times(single, monkeypatch):
    source, target = single("redis-6.2"), single()
    expected = {b"session": (2**42, b"1"), b"undeclared": (-1, [b"1"])}

    def steps():
        source.client.set("session", 1, pxat=2**42)
        source.client.eval("redis.call('RPUSH', 'undeclared', 1)", 0)
        yield
        assert read_all(target) == expected | {MARKER_KEY: ANY}

    assert COMPLETE in follow(monkeypatch, steps(), target.address, source.address)
    assert read_all(target) == expected


def test_flush_and_failover_of_a_standalone_source_end_in_an_equal_copy(single, monkeypatch):
    source, target = single("redis8"), single()
    replica = single("redis8", "--replicaof", source.host, str(source.port))
    replica.until_in_sync()
    source.client.set("flushed", 1)

    def steps():
        source.client.flushall()
        yield
        assert not target.client.exists("flushed")
        source.client.set("replicated", 1)
        replica.until_caught_up(source)
        source.kill()
        replica.execute("REPLICAOF", "NO", "ONE")
        replica.client.set("after the failover", 1)
        yield

    assert COMPLETE in follow(monkeypatch, steps(), target.address, source.address)
    assert read_all(target) == read_all(replica) != {}


@pytest.mark.parametrize("kind", ["hashslot", "valkey"])
def test_failovers_and_slot_moves_on_both_sides_end_in_an_equal_copy(cluster, kind, monkeypatch):
    source, target = cluster(kind, replicas=1), cluster(replicas=1)
    fill(source.servers[0])

    def steps():
        run("reshard", source.servers[1].address, "--from", source.ids[0], "--to", source.ids[1], "--slots", 100, "--yes")
        yield
        for nodes in (source, target):
            nodes.servers[3].until_caught_up(nodes.servers[0])
            nodes.kill(0)
            nodes.execute(3, "CLUSTER", "FAILOVER", "TAKEOVER")
            until(lambda nodes=nodes: all(nodes.ids[3] in read_owners(nodes.servers[n]) for n in (1, 2)), "promoted")
        with connect(source.servers[1]) as client:
            client.mset_nonatomic({f"later:{number}": number for number in range(50)})
        yield

    assert COMPLETE in follow(monkeypatch, steps(), target.servers[0].address, source.servers[0].address)
    assert read_all(*target.servers[1:4]) == read_all(*source.servers[1:4])


@pytest.mark.parametrize("kind", ["hashslot", "valkey"])
def test_source_moves_slots_key_by_key_while_it_is_followed(cluster, single, kind, monkeypatch):
    source, target = cluster(kind, replicas=1), single()
    fill(source.servers[0])

    def steps():
        options = "--from", source.ids[0], "--to", source.ids[1], "--slots", 20, "--method", "classic", "--yes"
        run("reshard", source.servers[1].address, *options)
        yield

    assert COMPLETE in follow(monkeypatch, steps(), target.address, source.servers[0].address)
    assert read_all(target) == read_all(*source.servers[:3])


def read_owners(server):
    return {fields[0] for fields in server.read_cluster_nodes() if fields[8:]}


def test_comparison_finds_each_kind_of_difference(single, monkeypatch):
    monkeypatch.setattr(OtherWriters, "require_none", lambda _: None)
    source, target = single("redis8"), single()
    fill(source, has_field_ttls=True)
    source.client.mset({"value": 1, "type": 1, "expiry": 1, "missing": 1})
    source.client.zadd("scores", {"a": -1})
    source.client.hset("field TTLs", "f", 1)
    source.client.rpush("order", 1, 2)
    source.client.xadd("group", {"n": 1})
    source.client.sadd("empty member", "a", "")

    def steps():
        changes = target.client.pipeline().set("value", 2).delete("type", "missing").rpush("type", 1)
        changes.expire("expiry", 9000).zadd("scores", {"a": -2}).hexpire("field TTLs", 9000, "f")
        changes.lmove("order", "order").xgroup_create("group", "g").srem("empty member", "").execute()
        yield

    assert "differed in 9 keys" in follow(monkeypatch, steps(), target.address, source.address)
    assert read_all(target) == read_all(source)


@pytest.mark.parametrize("options", [(), NO_REPLICATION], ids=["replication", "scan"])
@pytest.mark.parametrize("write", ["SET a 2", "DEL a"])
def test_source_that_is_not_quiet_fails_until_the_command_is_repeated(single, monkeypatch, write, options):
    source, target = single("redis8", *options), single()
    source.client.mset({"a": 1, "b": 2})
    step = "_finish" if options else "_compare"
    inject(monkeypatch, server_copy._Attempt, step, lambda: source.execute(*write.split()))
    restore = ("restore", target.address, source.address, "--yes")
    assert "Stop the application's writes" in run(*restore, status=1).output
    assert target.client.exists("hashslot:restore-in-progress")
    assert COMPLETE in run(*restore).output and read_all(target) == read_all(source)


def test_expiry_during_the_comparison_is_no_write(single, monkeypatch):
    source, target = single("redis8"), single()
    source.client.hset("hash", mapping={"brief": 1, "lasting": 2})

    def steps():
        source.client.pipeline().set("session", 1, px=300).hpexpire("hash", 300, "brief").execute()
        yield

    def wait_for_expiry():
        until(lambda: not source.client.exists("session") and not source.client.hexists("hash", "brief"), "expired")

    inject(monkeypatch, server_copy._Attempt, "_compare", wait_for_expiry)
    assert COMPLETE in follow(monkeypatch, steps(), target.address, source.address)


def test_repeat_after_an_interruption_replaces_only_a_copy_of_the_same_source_and_rules(single, monkeypatch):
    source, target = single(), single()
    source.client.mset({"a": 1, "b": 2})

    def steps():
        yield
        raise KeyboardInterrupt

    assert "the same command makes it again" in follow(monkeypatch, steps(), target.address, source.address, status=130)
    for other in ((single().address,), (source.address, "--match", "b")):
        assert "To give up that copy" in run("restore", target.address, *other, "--yes", status=1).output
    assert "are the same" in run("restore", target.address, target.address, "--yes", status=1).output
    assert target.client.get("a") == b"1"
    source.client.delete("a")
    assert COMPLETE in follow(monkeypatch, iter(()), target.address, source.address)
    assert read_all(target) == read_all(source)


def test_copy_is_kept_if_the_source_restarts_with_less_data(single, monkeypatch):
    source, target = single("redis8", "--save", ""), single()
    source.client.set("saved", 1)
    source.client.save()

    def steps():
        source.client.set("lost in the crash", 1)
        yield
        source.kill()
        single("redis8", "--dir", str(source.directory), port=source.port)
        yield

    assert "may have lost data" in follow(monkeypatch, steps(), target.address, source.address, status=1)
    assert target.client.exists("lost in the crash")


def test_key_that_only_the_target_has_is_kept_even_if_its_writer_is_not_noticed(single, monkeypatch):
    monkeypatch.setattr(OtherWriters, "require_none", lambda _: None)
    source, target = single(), single()

    def steps():
        target.client.set("order", "paid")
        yield

    assert "only the target has 1 keys (such as 'order')" in follow(
        monkeypatch, steps(), target.address, source.address, status=1
    )
    assert target.client.get("order") == b"paid"


def test_target_with_its_own_keys_is_only_added_to(single):
    source, target = single(), single()
    source.client.set("a", 1)
    target.client.set("own", 1)
    assert "not empty" in run("restore", target.address, source.address, "--follow", "--yes", status=1).output
    run("restore", target.address, source.address, "--existing", "keep", "--yes")
    assert sorted(target.client.keys()) == [b"a", b"own"]


def test_follow_is_refused_with_the_reason_if_the_source_cannot_be_replicated(single):
    source, target = single("redis8", *NO_REPLICATION), single()
    output = run("restore", target.address, source.address, "--follow", "--yes", status=1).output
    assert "--follow needs replication" in output and "unknown command" in output


def test_source_has_its_own_login(single, monkeypatch):
    source, target = single("redis8"), single()
    rules = "~* +info +dbsize +select +time +replconf +psync +dump +pexpiretime"
    source.execute("ACL", "SETUSER", "mover", "on", ">old", *rules.split())
    source.client.set("a", 1)
    for server in (source, target):
        server.client.config_set("requirepass", "new")
    restore = ("restore", target.address, "-a", "new", "--yes")
    assert "HASHSLOT_SOURCE_AUTH" in run(*restore, source.address, status=1).output
    monkeypatch.setenv("HASHSLOT_SOURCE_AUTH", "old")
    assert COMPLETE in run(*restore, f"redis://mover@{source.address}").output


def test_expiry_times_are_exact_without_pexpiretime(single):
    source = single("redis", "--rename-command", "PEXPIRETIME", "")
    keys = [b"%d" % number for number in range(3000)]
    for key in keys:
        source.client.set(key, 1, pxat=2**42 + int(key))
    records = dumps.dump_keys(AdminConnection(HostPort(source.host, source.port), ConnectOptions()), 0, [b"missing", *keys])
    assert [record.expire_ms - 2**42 for record in records] == list(range(3000))


@pytest.mark.skipif(os.name != "posix", reason="needs SIGUSR1")
@pytest.mark.parametrize("uses_signal", [False, True])
def test_user_finishes_by_typing_or_by_a_signal(single, uses_signal):
    source, target = single(), single()
    command, environment = build_hashslot_command(["cluster", "restore", target.address, source.address, "--follow", "-y"])
    with subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert any("To finish" in line for line in iter(process.stdout.readline, ""))
        source.client.set("a", 1)
        if uses_signal:
            process.send_signal(signal.SIGUSR1)
        assert COMPLETE in process.communicate("" if uses_signal else "finish\n", timeout=60)[0]
    assert process.returncode == 0 and target.client.keys() == [b"a"]
