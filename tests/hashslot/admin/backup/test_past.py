"""`restore --until` finds a cluster's data of a past second in its nodes' files."""

import hashlib
import math
import os
import shutil
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from hashslot.admin.backup.past import ClusterPast
from hashslot.admin.remote.connection import AdminError
from hashslot.cluster.slotmap import bits_to_slots
from hashslot.cluster.slots import key_slot, slots_to_ranges
from hashslot.node.aof.directory import AofDirectory
from hashslot.node.aof.retained_files import RoleRecord, list_generations, read_roles
from hashslot.node.aof.retention import AofRetention
from hashslot.node.persistence.rdb import RdbWriter
from hashslot.node.settings.config import Config
from tests.hashslot.admin.backup.datasets import connect, fill, read_all
from tests.support.admin_tool import run
from tests.support.faults.clocks import pass_second
from tests.support.processes.polling import until

ALL, LOW, HIGH = ((0, 16383),), ((0, 99),), ((100, 16383),)


def write_node(directory, records, generations=((0, None),)):
    """Write a node's `records`, and its generations, each of which has a start and an end."""
    (retained := directory / "retained").mkdir(parents=True)
    (retained / "roles.jsonl").write_bytes(b"".join(record.encode() for record in records) + b'\n{"time_ms": 9')
    for start_s, end_s in generations:
        writer = RdbWriter()
        writer.write_header([(b"ctime", start_s)])
        (retained / f"{start_s}.rdb").write_bytes(writer.finish())
        manifest = directory / "aof.manifest" if end_s is None else retained / f"{end_s}.1.generation"
        manifest.write_text(f"file {start_s}.rdb seq 1 type b\n")
    return directory


def describe(past, time_s):
    return [
        (each.files[0].parents[1].name, *slots_to_ranges(bits_to_slots(each.slots))) for each in past.list_shards(time_s)
    ]


def test_shard_has_the_data_of_its_latest_primary(tmp_path):
    old = [RoleRecord(1000, "s", 1, ALL), RoleRecord(30_000, "s", 1, ALL), RoleRecord(35_000)]
    new = [RoleRecord(1000), RoleRecord(20_500, "s", 2, ALL)]
    past = ClusterPast([write_node(tmp_path / "old", old), write_node(tmp_path / "new", new)])
    assert [describe(past, second)[0][0] for second in (2, 20, 21, 32, math.inf)] == ["old", "old", "new", "new", "new"]
    assert past.find_earliest_s() == 2
    with pytest.raises(AdminError, match="lack the data of"):
        ClusterPast([tmp_path / "old"]).list_shards(40)


def test_moving_slots_are_with_their_owner_or_else_their_target(tmp_path):
    source = [RoleRecord(0, "a", 1, ALL), RoleRecord(20_000, "a", 1, HIGH)]
    target = [RoleRecord(10_000, "b", incoming=LOW), RoleRecord(30_000, "b", 2, LOW, importing=((100, 100),))]
    past = ClusterPast([write_node(tmp_path / "a", source), write_node(tmp_path / "b", target)])
    assert describe(past, 15) == [("a", *ALL)]
    assert describe(past, 25) == [("a", *HIGH), ("b", *LOW)]
    assert describe(past, 35) == [("b", *LOW), ("a", *HIGH), ("b", (100, 100))]


def test_gap_in_the_files_limits_how_far_back_they_reach(tmp_path):
    past = ClusterPast([write_node(tmp_path, [RoleRecord(0, "s", 1, ALL)], [(0, 10), (20, 30), (30, None)])])
    assert past.find_earliest_s() == 21 and past.list_shards(30)[0].files[0].name == "20.rdb"
    with pytest.raises(AdminError, match="reach back only to 1970-01-01T00:00:21Z"):
        past.list_shards(20)


def test_time_without_a_complete_aof_is_refused(tmp_path):
    records = [RoleRecord(0, "s", 1, ALL), RoleRecord(5000, "s", 1, ALL, lacks_data=True), RoleRecord(9000, "s", 1, ALL)]
    with pytest.raises(AdminError, match="00:00:10Z"):
        ClusterPast([write_node(tmp_path, records)]).list_shards(7)


def rewrite(server):
    server.execute("BGREWRITEAOF")
    server.until(lambda: not server.info("persistence")["aof_rewrite_in_progress"], "rewritten")


@pytest.mark.real
def test_each_moment_is_restored_across_rewrites_moves_failovers_and_restarts(cluster, single):
    nodes = cluster(replicas=1, appendonly="yes", enable_debug_command="yes")
    servers, moments = nodes.servers, {}

    def remember(primaries):
        with connect(nodes.servers[1]) as client:
            client.mset_nonatomic({f"step:{number}": f"\r\n#TS:{2**40}\r\n{len(moments)}" for number in range(20)})
        state = read_all(*(nodes.servers[index] for index in primaries))
        moments[pass_second()] = state

    fill(servers[0], has_field_ttls=True, has_modules=True)
    remember((0, 1, 2))
    for server in servers:
        rewrite(server)
    run("reshard", servers[1].address, "--from", nodes.ids[0], "--to", nodes.ids[1], "--slots", 3000, "--yes")
    remember((0, 1, 2))
    run("failover", servers[1].address, nodes.ids[3], "--yes")
    nodes.kill(0)
    nodes.restart(0)
    nodes.until_healthy()
    remember((3, 1, 2))
    slot = key_slot(b"{a}1")
    servers[2].client.mset({"{a}1": 1, "{a}2": 2})
    nodes.execute(1, "CLUSTER", "SETSLOT", slot, "IMPORTING", nodes.ids[2])
    nodes.execute(2, "CLUSTER", "SETSLOT", slot, "MIGRATING", nodes.ids[1])
    state = read_all(*servers[1:4])
    nodes.execute(2, "MIGRATE", servers[1].host, servers[1].port, "{a}1", 0, 5000)
    nodes.execute(2, "MIGRATE", servers[1].host, servers[1].port, "{a}2", 0, 5000, "COPY")
    moments[pass_second()] = state
    for server in servers[1:4]:
        server.client.flushall()
        rewrite(server)
    directories, target = [nodes.directory_of(index) for index in range(6)], single()
    for moment, state in moments.items():
        target.client.flushall()
        assert f"as of {moment}" in run("restore", target.address, *directories, "--until", moment, "--yes").output
        assert read_all(target) == state
    replace = ("--existing", "replace", "--yes")
    assert "reach back only" in run("restore", target.address, *directories, "--until", "1h", *replace, status=1).output
    assert "lack the data" in run("restore", target.address, *directories[:2], *replace, status=1).output


@pytest.mark.real
def test_deleted_keys_return_to_their_own_cluster_and_a_stopped_node_is_only_read(cluster, single):
    nodes = cluster(shards=1, appendonly="yes")
    server, directory = nodes.servers[0], nodes.directory_of(0)
    server.client.pipeline(transaction=False).set("orders:1", 1).set("orders:2", 2).set("cart", 3).execute()
    moment = pass_second()
    server.client.pipeline(transaction=False).delete("orders:1").set("orders:2", 0).delete("cart").set("new", 4).execute()
    run("restore", server.address, directory, "--until", moment, "--match", "orders:*", "--existing", "replace", "--yes")
    assert read_all(server) == {b"orders:1": (-1, b"1"), b"orders:2": (-1, b"2"), b"new": (-1, b"4")}
    state, target = read_all(server), single()
    target.client.set("hashslot:restore-in-progress", f"--until {moment} 0")
    later = ("restore", target.address, directory, "--until", pass_second(), "--existing", "replace", "--yes")
    assert f"Continue it with --until {moment}" in run(*later, status=1).output
    target.client.flushall()
    nodes.kill(0)
    with max(directory.glob("*/*.incr.aof")).open("ab") as file:
        file.write(b"*3\r\n$3\r\nSET")

    def read_files():
        return {path: hashlib.sha256(path.read_bytes()).digest() for path in directory.rglob("*") if path.is_file()}

    files = read_files()
    run("restore", target.address, directory, "--yes")
    assert read_all(target) == state and read_files() == files


@pytest.mark.real
@pytest.mark.parametrize("setting", [("aof-retention", 1), ("aof-retention-max-size", 5000)])
def test_oldest_files_give_way_to_the_limits(cluster, setting):
    nodes = cluster(shards=1, appendonly="yes")
    server, aof = nodes.servers[0], nodes.directory_of(0) / "appendonlydir"
    server.client.set("large", b"x" * 10_000)
    earliest_s = until(lambda: ClusterPast([aof]).find_earliest_s(), "recorded")
    rewrite(server)
    assert ClusterPast([aof]).find_earliest_s() == earliest_s
    server.client.config_set(*setting)
    records = read_roles(aof)
    current = {"roles.jsonl", *(each.noops for each in records if each.file == records[-1].file)}
    until(lambda: {path.name for path in (aof / "retained").iterdir()} == current, "deleted")
    until(lambda: (ClusterPast([aof]).find_earliest_s() or 0) > earliest_s, "moved on")
    server.client.config_set("aof-retention", 0)
    rewrite(server)
    assert not (aof / "retained").exists()


@pytest.mark.parametrize(("size_mb", "free_mb", "kept"), [(3000, 1025, 2), (10, 1020, 1), (10, 1010, 0)])
def test_oldest_files_give_way_before_the_disk_is_full(tmp_path, monkeypatch, size_mb, free_mb, kept):
    records = [RoleRecord(s * 1000, "s", 1, ALL, file=f"{s}.rdb", end_ms=s * 1000 + 9000) for s in (0, 10, 20)]
    aof = write_node(tmp_path / "appendonlydir", records, [(0, 10), (10, 20), (20, None)])
    (aof / "retained" / "20.rdb").rename(aof / "20.rdb")
    for name in ("0.rdb", "10.rdb"):
        os.truncate(aof / "retained" / name, size_mb << 20)  # The disk's room is the only default limit.
    config = Config()
    config.load("dir", [str(tmp_path)])
    usage = SimpleNamespace(total=1 << 40, free=free_mb << 20)
    monkeypatch.setattr(shutil, "disk_usage", lambda path: usage)
    AofRetention(SimpleNamespace(config=config), AofDirectory(config), Mock())._prune(30_000, ())
    assert [each.start_s for each in list_generations(aof)] == [0, 10, 20][2 - kept :]


def test_dead_primary_does_not_pass_for_a_successor_whose_files_are_missing(tmp_path):
    dead = [RoleRecord(0, "a", 1, LOW, node="dead", owners=("dead", "other"))]
    other = [
        RoleRecord(ms, "b", 2, HIGH, node="other", owners=(owner, "other")) for ms, owner in ((0, "dead"), (9000, "new"))
    ]
    past = ClusterPast([write_node(tmp_path / "dead", dead), write_node(tmp_path / "other", other)])
    assert len(past.list_shards(9)) == 2
    with pytest.raises(AdminError, match="lack the data of the primary new"):
        past.list_shards(10)
