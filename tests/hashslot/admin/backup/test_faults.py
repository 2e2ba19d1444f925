"""`backup` and `restore` report success only if the data is all there, whatever happens while they run."""

import errno
import itertools
import json
import os
import shutil
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from hashslot.admin.backup import create, snapshots
from hashslot.admin.backup.download import SnapshotDownload
from hashslot.admin.backup.restore import BackupRestorer
from hashslot.admin.restoring.large_keys import LargeKey
from hashslot.admin.restoring.writer import KeyWriter
from hashslot.health.restore_marker import MARKER_KEY
from hashslot.local.observer import LocalObserver
from hashslot.node.persistence import raw_values
from tests.hashslot.admin.backup.datasets import LIBRARY, connect, fill, read_all
from tests.hashslot.admin.backup.injection import inject
from tests.support.admin_tool import run
from tests.support.processes.polling import until

pytestmark = pytest.mark.real


def raising(error):
    def fail():
        raise error

    return fail


@pytest.fixture
def backup(tmp_path, single):
    """The backup of 1,500 keys of 1 kB, which take several batches."""
    source = single()
    source.client.mset({f"key:{number}": os.urandom(1000) for number in range(1500)})
    run("backup", source.address, tmp_path / "backup")
    return tmp_path / "backup"


def test_backup_leaves_nothing_after_a_fault(tmp_path, cluster, monkeypatch):
    nodes, directory = cluster(replicas=1), tmp_path / "backup"
    first = nodes.servers[0]
    fill(first)

    def check_failure(message, status=1):
        output = run("backup", first.address, directory, status=status).output
        assert message in output and "No backup was made" in output and not directory.exists()

    def move_slot(*targets):
        for target in targets:
            run("reshard", first.address, "--to", nodes.ids[target], "--ranges", 7, "--yes")

    for step in ("sync_file", "write_atomically"):
        inject(monkeypatch, create, step, raising(OSError(errno.ENOSPC, "No space left on device")))
        check_failure("No space left on device")
    inject(monkeypatch, snapshots, "wait", raising(KeyboardInterrupt()))
    check_failure("interrupted", 130)
    first.execute("CLUSTER", "SETSLOT", 7, "MIGRATING", nodes.ids[1])
    check_failure("has slot 7 open")
    first.execute("CLUSTER", "SETSLOT", 7, "STABLE")
    inject(monkeypatch, create, "receive_snapshots", lambda: move_slot(1, 0))
    check_failure("has a new config epoch")
    inject(monkeypatch, create, "receive_snapshots", lambda: move_slot(1))
    check_failure("the owner of slot 7 is no longer the same")
    inject(monkeypatch, create, "receive_snapshots", lambda: run("failover", first.address, nodes.ids[4], "--yes"))
    check_failure("")
    inject(monkeypatch, SnapshotDownload, "_read_payload", lambda: nodes.kill(2))
    check_failure(nodes.servers[2].address)

    nodes.servers[5].until(lambda: nodes.info(5)["role"] == "master", "promoted")
    until(
        lambda: all(
            nodes.info(key, "cluster") and nodes.client(key).cluster("INFO")["cluster_state"] == "ok" for key in (0, 4, 5)
        ),
        "up",
    )
    assert "is complete" in run("backup", first.address, directory).output
    assert "is not empty" in run("backup", first.address, directory, status=1).output
    assert len(list(directory.iterdir())) == 4


def test_backup_of_a_synchronous_cluster_under_load_has_every_acknowledged_key(tmp_path, cluster, single):
    nodes, acknowledged, stop = cluster(replicas=1, sync_eligible="yes", appendonly="yes"), [], threading.Event()

    def write():
        with connect(nodes.servers[0]) as client:
            for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count()):
                client.set(f"key:{number}", number)
                acknowledged.append(b"key:%d" % number)

    until(lambda: all(nodes.info(key)["sync_state"] == "active" for key in range(3)), "active")
    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        try:
            until(lambda: len(acknowledged) > 300 or writing.done(), "writing")
            expected = set(acknowledged)
            run("backup", nodes.servers[0].address, tmp_path / "backup")
        finally:
            stop.set()
        writing.result()
    target = single("valkey")
    run("restore", target.address, tmp_path / "backup", "--yes")
    assert expected <= set(target.client.keys())


def test_damaged_backup_is_refused_before_anything_is_written(tmp_path, cluster, single):
    source, target, intact, copy = cluster().servers[0], single(), tmp_path / "intact", tmp_path / "copy"
    fill(source)
    run("backup", source.address, intact)
    first, last, manifest = ((intact / name).read_bytes() for name in ("shard-1.rdb", "shard-3.rdb", "manifest.json"))

    def edit_manifest(change):
        document = json.loads(manifest)
        change(document)
        return {"manifest.json": json.dumps(document).encode()}

    cases = {
        "has the contents of shard-3.rdb": {"shard-1.rdb": last, "shard-3.rdb": first},
        "bytes instead of": {"shard-3.rdb": last[:-1]},
        "has the wrong checksum": {"shard-3.rdb": last[:-20] + bytes(20)},
        "shard-3.rdb is missing": {"shard-3.rdb": None},
        "is not a complete backup": {"manifest.json": None},
        "is not valid JSON": {"manifest.json": manifest[:100]},
        "needs a newer hashslot": edit_manifest(lambda document: document.update(version=2)),
        "each slot exactly once": edit_manifest(lambda document: document["shards"].pop()),
        "is not the name of a file": edit_manifest(lambda document: document["shards"][0].update(file="../x")),
        "does not have the keys": edit_manifest(lambda document: document["shards"][2].update(keys={"0": 1})),
    }
    for message, changes in cases.items():
        shutil.copytree(intact, copy, dirs_exist_ok=True)
        for name, data in changes.items():
            (copy / name).unlink() if data is None else (copy / name).write_bytes(data)
        assert message in run("restore", target.address, copy, "--yes", status=1).output
    plain_cases = {"ends too early": last[:-9], "Wrong RDB checksum": last[:-1] + bytes([last[-1] ^ 1])}
    plain_cases |= {"other data follows": last + b"*1\r\n", "format version 99": b"REDIS0099" + last[9:]}
    for message, data in plain_cases.items():
        (copy / "plain.rdb").write_bytes(data)
        assert message in run("restore", target.address, intact / "shard-1.rdb", copy / "plain.rdb", "-y", status=1).output
    assert target.info("persistence")["rdb_changes_since_last_save"] == 0

    (intact / "manifest.json").write_text(manifest.decode(), encoding="utf-16", newline="\r\n")
    run("restore", target.address, intact, "--yes")


def test_target_with_data_is_refused_unless_told_what_to_keep(tmp_path, single):
    source, target = single(), single()
    source.client.mset({"a": "backup", "b": "backup"})
    source.client.function_load(LIBRARY)
    run("backup", source.address, tmp_path / "backup")
    restore = ("restore", target.address, tmp_path / "backup", "--yes")
    target.client.function_load(LIBRARY.replace("hello", "hi"))
    assert "another version of the function library 'greetings'" in run(*restore, status=1).output
    target.client.mset({"a": "live", "c": "live"})
    assert "it has 2 keys" in run(*restore, status=1).output
    run(*restore, "--existing", "keep")
    assert target.client.mget("a", "b", "c") == [b"live", b"backup", b"live"] and target.client.fcall("greet", 0) == b"hi"
    run(*restore, "--existing", "replace")
    assert target.client.mget("a", "c") == [b"backup", b"live"] and target.client.fcall("greet", 0) == b"hello"

    target.client.flushall()
    twice = ("restore", target.address, *[tmp_path / "backup" / "shard-1.rdb"] * 2, "--yes")
    assert "some keys are in several files" in run(*twice, status=1).output
    assert "keys are in several files" in run(*twice, status=1).output  # Repeating the command is no consent.
    run(*twice, "--existing", "replace")
    assert target.client.dbsize() == 2


def test_same_command_continues_after_ctrl_c_a_dead_node_and_lost_keys(backup, cluster, monkeypatch):
    nodes = cluster(appendonly="yes")
    restore = ("restore", nodes.servers[1].address, backup, "--yes")
    inject(monkeypatch, KeyWriter, "_write_whole_keys", raising(KeyboardInterrupt()), call=2)
    assert "The restore is unfinished" in run(*restore, status=130).output
    assert MARKER_KEY in read_all(*nodes.servers)
    assert "other data is unfinished" in run(*restore[:2], backup / "shard-1.rdb", backup / "shard-1.rdb", status=1).output
    inject(monkeypatch, KeyWriter, "_write_whole_keys", lambda: nodes.kill(0), call=3)
    assert "The restore is unfinished" in run(*restore, status=1).output
    nodes.restart(0)
    nodes.until_healthy()

    def lose_key():
        nodes.servers[0].client.delete(next(key for key in nodes.servers[0].client.keys("*") if key != MARKER_KEY))

    inject(monkeypatch, KeyWriter, "_write_whole_keys", lose_key, call=5)
    assert "has 1,499 keys, but should have at least 1,500" in run(*restore, status=1).output
    assert "1 keys restored, 0 expired, 1,499 already there" in run(*restore).output
    assert len(read_all(*nodes.servers)) == 1500


def test_restore_fails_if_a_restart_has_brought_back_the_replaced_values(backup, cluster, monkeypatch):
    nodes = cluster()
    restore = ("restore", nodes.servers[1].address, backup, "--yes", "--existing", "replace")
    with connect(nodes.servers[1]) as client:
        client.mset_nonatomic({f"key:{number}": "old" for number in range(1500)})
    nodes.servers[0].client.save()

    compare_counts = BackupRestorer._compare_counts

    def compare_after_crash(restorer, tally):
        nodes.kill(0)
        restorer._primaries.refresh()  # As after CLUSTERDOWN. This drops the broken connection without an error.
        nodes.restart(0)
        nodes.until_healthy()
        return compare_counts(restorer, tally)

    with monkeypatch.context() as patch:
        patch.setattr(BackupRestorer, "_compare_counts", compare_after_crash)
        assert "has restarted or" in run(*restore, status=1).output
    run(*restore)
    with connect(nodes.servers[1]) as client:
        assert b"old" not in client.mget_nonatomic([f"key:{number}" for number in range(1500)])


@pytest.mark.parametrize("kind", ["hashslot", "redis"])
def test_restore_fails_after_a_failover_although_the_counts_agree(backup, cluster, monkeypatch, kind):
    nodes = cluster(kind, replicas=1)
    restore = ("restore", nodes.servers[1].address, backup, "--yes")
    inject(monkeypatch, BackupRestorer, "_compare_counts", lambda: run("failover", restore[1], nodes.ids[3], "--yes"))
    assert "is no longer a primary" in run(*restore, status=1).output
    assert "The restore is complete" in run(*restore).output


@pytest.mark.parametrize("is_killed", [True, False], ids=["killed", "Ctrl-C"])
def test_pieces_of_an_interrupted_restore_are_not_doubled(tmp_path, single, monkeypatch, is_killed):
    monkeypatch.setattr(raw_values, "PIECE_BYTES", 100_000)
    source, target = single(), single()
    source.client.rpush("list", *[os.urandom(1000) for _ in range(1000)])
    run("backup", source.address, tmp_path / "backup")
    if is_killed:
        monkeypatch.setattr(LargeKey, "abandon", lambda self: None)
    inject(monkeypatch, LargeKey, "add", raising(KeyboardInterrupt()), call=3)
    run("restore", target.address, tmp_path / "backup", "--yes", status=130)
    assert bool(target.client.keys("hashslot:restoring:*")) == is_killed and not target.client.exists("list")
    run("restore", target.address, tmp_path / "backup", "--yes")
    assert read_all(target) == read_all(source)


@pytest.mark.parametrize("kind", ["hashslot", "redis", "valkey"])
def test_restore_evicts_nothing_and_continues_once_there_is_room(backup, single, kind):
    target = single(kind, "--maxmemory-policy", "allkeys-lru")
    restore = ("restore", target.address, backup, "--yes", "--existing", "keep")

    def leave_room(size):
        target.client.config_set("maxmemory", target.info("memory")["used_memory"] + size)

    leave_room(1_000_000)
    assert "needs at least 1.54 MB" in run(*restore, status=1).output and not target.client.dbsize()
    leave_room(100_000_000)
    target.client.mset({f"live:{number}": os.urandom(1000) for number in range(1000)})
    leave_room(1_000_000)
    assert "would evict keys" in run(*restore, status=1).output
    leave_room(2_500_000)
    run(*restore)
    assert target.client.dbsize() == 2500 and target.info("stats")["evicted_keys"] == 0


def test_restore_fails_if_another_client_causes_evictions(backup, single, monkeypatch):
    target = single("hashslot", "--maxmemory-policy", "allkeys-lru", "--maxmemory", "100mb")

    def evict():
        target.client.config_set("maxmemory", 1)
        until(lambda: target.info("stats")["evicted_keys"], "evicting")
        target.client.config_set("maxmemory", "100mb")

    inject(monkeypatch, KeyWriter, "_write_whole_keys", evict, call=3)
    assert "has evicted" in run("restore", target.address, backup, "--yes", status=1).output


def test_value_that_cannot_be_split_is_refused_above_the_request_limit(tmp_path, single):
    source, target = single(), single("redis", "--proto-max-bulk-len", "1mb")
    source.client.xadd("stream", {"field": os.urandom(1_200_000)})
    run("backup", source.address, tmp_path / "backup")
    assert "raise proto-max-bulk-len" in run("restore", target.address, tmp_path / "backup", "--yes", status=1).output
    assert not target.client.dbsize()


@pytest.mark.parametrize("kind", ["hashslot", "valkey"])
def test_restore_is_complete_only_when_the_replicas_have_the_keys(backup, cluster, monkeypatch, kind):
    primary, replica = cluster(kind, shards=1, replicas=1).servers
    inject(monkeypatch, BackupRestorer, "run", lambda: replica.client.client_pause(600_000, all=False))
    for _ in range(2):  # The second run writes no key.
        output = run("restore", primary.address, backup, "--yes", "--timeout", "2s", status=1).output
        assert "has not confirmed the restored keys" in output and "is complete" not in output
    replica.client.client_unpause()
    assert "The restore is complete" in run("restore", primary.address, backup, "--yes").output
    assert replica.client.dbsize() >= 1500


def test_restore_is_complete_only_when_the_aof_is_fsynced(backup, single):
    target = single("redis8", "--rdb-key-save-delay", "10000000")
    target.client.set("slow to save", 1)
    target.client.config_set("appendonly", "yes")  # The AOF is not valid until its first rewrite has ended.
    restore = ("restore", target.address, backup, "--yes", "--existing", "keep")
    assert "has not fsynced the restored keys" in run(*restore, "--timeout", "1s", status=1).output
    target.client.config_set("rdb-key-save-delay", 0, "appendonly", "no")
    target.client.config_set("appendonly", "yes")
    assert "The restore is complete" in run(*restore, "--timeout", "60s").output


def test_terminated_restore_is_reported_until_it_is_finished(backup, cluster, monkeypatch, tmp_path):
    server = cluster().servers[0]
    address = server.address
    inject(monkeypatch, KeyWriter, "_write_whole_keys", lambda: signal.raise_signal(signal.SIGTERM), call=2)
    assert "The restore is unfinished" in run("restore", address, backup, "--yes", status=130).output
    assert "a restore has not finished" in run("check", address, status=1).output
    assert "a restore has not finished" in LocalObserver().check_health([("127.0.0.1", server.port)]).reason
    assert "pass --allow-incomplete" in run("backup", address, tmp_path / "half", status=1).output
    assert "has not finished" in run("backup", address, tmp_path / "half", "--allow-incomplete").output
    run("restore", address, backup, "--yes")
    run("check", address)
