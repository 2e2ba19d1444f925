"""`backup` and `restore` with the servers and files that people have, and with keys that have expired since."""

import shutil
import time

import pytest

from hashslot.admin.backup import aof_source
from hashslot.health.restore_marker import MARKER_KEY
from hashslot.node.persistence import raw_values
from tests.hashslot.admin.backup.datasets import connect, read_all
from tests.hashslot.admin.backup.following import NO_REPLICATION
from tests.support.admin_tool import run
from tests.support.faults.clocks import pass_second
from tests.support.processes.client import encode
from tests.support.processes.polling import until

pytestmark = pytest.mark.real

AOF = ("--appendonly", "yes", "--appendfsync", "always")


@pytest.mark.parametrize("kind", ["hashslot", "redis8"])
def test_replacing_deletes_a_key_whose_old_value_has_expired(single, tmp_path, monkeypatch, kind):
    monkeypatch.setattr(raw_values, "PIECE_BYTES", 1000)
    server, names = single(kind), ("otp", "large", "fields")
    server.client.rpush("large", *range(300_000))
    expiry_ms = int(time.time() * 1000) + 3000
    server.client.pipeline().set("otp", "good", pxat=expiry_ms).pexpireat("large", expiry_ms).hset(
        "fields", "f", 1
    ).execute()
    server.client.hpexpireat("fields", expiry_ms, "f")
    server.client.save()
    server.client.mset(dict.fromkeys(names, "bad"))
    until(lambda: time.time() * 1000 > expiry_ms + 50, "expired")
    restore = "restore", server.address, server.directory / "dump.rdb", "--yes", "--existing"
    assert "3 expired" in run(*restore, "keep").output and server.client.exists(*names) == 3
    assert "0 keys restored, 3 expired." in run(*restore, "replace").output and not server.client.dbsize()


def test_unfinished_restore_is_hidden_neither_by_another_one_nor_by_fix(single, cluster):
    source, target = single(), cluster(shards=1).servers[0]
    source.client.set("a", 1)
    target.client.set(MARKER_KEY, "another")
    assert (
        "other data is unfinished"
        in run("restore", target.address, source.address, "--existing", "keep", "-y", status=1).output
    )
    assert "a restore has not finished" in run("fix", target.address, "--yes", status=1).output


def test_hashslot_without_replconf_is_not_backed_up_in_an_older_format(single, tmp_path):
    source = single("hashslot", "--rename-command", "REPLCONF", "")
    assert "REPLCONF" in run("backup", source.address, tmp_path / "backup", status=1).output


@pytest.mark.parametrize("kind", ["redis8", "redis", "valkey"])
def test_server_without_replconf_is_backed_up(single, tmp_path, kind):
    source, target = single(kind, "--rename-command", "REPLCONF", ""), single()
    source.client.set("a", 1)
    source.client.hset("field TTL", "f", 1)
    if kind != "redis":
        source.client.hexpire("field TTL", 9000, "f")
    run("backup", source.address, tmp_path / "backup")
    run("restore", target.address, tmp_path / "backup", "--yes")
    assert target.client.get("a") == b"1" and (target.client.httl("field TTL", "f") == [-1]) == (kind == "redis")


def test_documented_rules_suffice_for_a_scan_of_redis_6_2(single):
    source, target = single("redis-6.2", *NO_REPLICATION), single()
    rules = "+info +dbsize +cluster|nodes +cluster|info +replconf ~* +select +time +dump +pttl +memory|usage +scan"
    source.execute("ACL", "SETUSER", "mover", "on", ">secret", *rules.split())
    source.client.set("a", 1, pxat=2**42)
    run("restore", target.address, f"redis://mover:secret@{source.address}", "--yes")
    assert read_all(target) == {b"a": (2**42, b"1")}


@pytest.mark.parametrize("kind", ["hashslot", "redis8"])
def test_aof_that_was_turned_off_does_not_pass_for_the_snapshot(single, kind):
    source, target = single(kind, *AOF), single()
    source.client.set("balance", "old")
    source.client.config_set("appendonly", "no")
    source.client.set("balance", "new")
    source.client.save()
    assert "dump.rdb, saved at" in run("restore", target.address, source.directory, "--yes", status=1).output
    assert "Replaying" in run("restore", target.address, source.directory / "appendonlydir", "--yes").output


def test_aof_of_hashslot_is_preferred_to_an_older_snapshot(single):
    source, target = single("hashslot", *AOF), single()
    source.client.save()
    source.client.set("a", 1)
    run("restore", target.address, source.directory, "--yes")
    assert target.client.get("a") == b"1"


@pytest.mark.parametrize("kind", ["hashslot", "redis", "valkey"])
def test_standalone_aof_with_timestamps_is_restored_to_a_second_that_it_covers(single, kind):
    source, target = single(kind, *AOF, "--aof-timestamp-enabled", "yes"), single()
    source.client.set("a", 1)
    restore = "restore", target.address, source.directory, "--yes", "--until"
    moment = pass_second()
    assert "may be an old copy" in run(*restore, moment, status=1).output
    source.client.flushall()
    assert "reaches back only to" in run(*restore, "1h", status=1).output
    run(*restore, moment)
    assert target.client.get("a") == b"1"


@pytest.mark.parametrize(("seconds", "cause"), [((), "has no timestamps"), ((100, 700, 101, 800), "clock was set back")])
def test_aof_without_steady_timestamps_is_refused(single, tmp_path, seconds, cause):
    request = b"*2\r\n$4\r\nINCR\r\n$1\r\na\r\n"
    (path := tmp_path / "appendonly.aof").write_bytes(b"".join(b"#TS:%d\r\n%b" % (each, request) for each in seconds))
    assert cause in run("restore", single().address, path, "--until", "1970-01-01T00:02:00Z", "--yes", status=1).output


def test_directories_of_redis_primaries_are_restored_together(cluster, single):
    nodes, target = cluster("redis", appendonly="yes", appendfsync="always"), single()
    with connect(nodes.servers[0]) as client:
        client.mset_nonatomic({number: number for number in range(50)})
    assert "Name the directory of each primary" in run("restore", target.address, nodes.directory, "-y", status=1).output
    run("restore", target.address, *map(nodes.directory_of, range(3)), "--yes")
    assert read_all(target) == read_all(*nodes.servers)


def test_single_aof_of_redis_6_is_restored_by_file_or_directory(single):
    source = single("redis-6.2", *AOF)
    source.client.set("in the snapshot", 1)
    source.client.bgrewriteaof()
    source.until(lambda: not source.info("persistence")["aof_rewrite_in_progress"], "rewritten")
    source.client.set("later", 2)
    for path in (source.directory, source.directory / "appendonly.aof"):
        run("restore", (target := single()).address, path, "--yes")
        assert target.client.mget("in the snapshot", "later") == [b"1", b"2"]


@pytest.mark.parametrize("size", [16_378, 2_097_146])
@pytest.mark.parametrize("target_kind", ["redis", "redis8", "valkey"])
@pytest.mark.parametrize("kind", ["hashslot", "redis", "redis8"])
def test_value_that_would_crash_the_target_is_converted_or_refused(single, kind, target_kind, size):
    source, target = single(kind), single(target_kind)
    for body in (b"x" * size, b"y"):
        source.client.xadd("events", {"body": body})
        source.client.rpush("list", body)
    restore = "restore", target.address, source.address, "--existing", "keep", "--skip-unsupported", "--yes"
    output = run(*restore).output
    if target.client.exists("events"):
        assert target.client.xrange("events") == source.client.xrange("events")
        assert target.client.xrevrange("events") == source.client.xrevrange("events")
    else:
        assert "Cannot restore 'events'" in output and kind != target_kind
    assert [target.client.rpop("list") for _ in range(2)] == [b"y", b"x" * size] or "Cannot restore 'list'" in output


@pytest.mark.parametrize("line", ["CLUSTER FLUSHSLOT 3300", "SET b 2 NOSUCHOPTION", "TS.ADD series 1 2"])
def test_command_that_fails_in_the_replay_is_reported(single, tmp_path, line):
    requests = ("SET b 1", "TS.ADD series 1 1", line)
    (path := tmp_path / "appendonly.aof").write_bytes(b"".join(encode(*each.split()) for each in requests))
    assert f"the command '{line.split()[0]}' has failed" in run("restore", single().address, path, "--yes", status=1).output


def test_present_data_of_the_target_is_refused_as_its_source_but_an_earlier_copy_is_not(cluster, tmp_path, monkeypatch):
    nodes = cluster(shards=1, appendonly="yes", appendfsync="always")
    server, directory = nodes.servers[0], nodes.directory_of(0)
    server.client.set("a", 1)
    pass_second()
    shutil.copytree(directory / "appendonlydir", tmp_path / "copy")
    server.client.set("a", 2)
    for source in (directory, server.address):
        output = run("restore", server.address, source, "--db", "0=x:", "--existing", "replace", "--yes", status=1).output
        assert "are the same" in output and "--until" in output
    assert read_all(server) == {b"a": (-1, b"2")}
    monkeypatch.setattr(aof_source, "_RECORD_DELAY_S", 0)
    run("restore", server.address, tmp_path / "copy", "--existing", "replace", "--yes")
    assert read_all(server) == {b"a": (-1, b"1")}


def test_some_files_of_a_backup_are_restored_only_with_allow_incomplete(cluster, single, tmp_path):
    source, target, backup = cluster(shards=2).servers[0], single(), tmp_path / "backup"
    connect(source).set("a", 1)
    run("backup", source.address, backup)
    first, second = sorted(backup.glob("*.rdb"))
    assert f"{second} is part of the same backup" in run("restore", target.address, first, "--yes", status=1).output
    assert "not left out" in run("restore", target.address, first, "--yes", "--allow-incomplete").output
    assert "The restore is complete" in run("restore", target.address, first, second, "--yes").output
