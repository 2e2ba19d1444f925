"""`hashslot up --dir` starts and replaces missing nodes, and `up`, `status`, `check` and `down` report only what is true."""

import json
import os
import shutil
import signal
import subprocess
from contextlib import suppress

import pytest
import redis
from click.testing import CliRunner
from redis.cluster import RedisCluster

from hashslot.changes.live_cluster import LiveCluster
from hashslot.cli.main import main
from hashslot.formats.aof_files import list_aof_files
from hashslot.local.records.run_directory import has_launcher
from hashslot.node.replication.discarded import set_files_aside
from hashslot.node.settings.config import Config
from tests.support.faults.disks import SmallDisk
from tests.support.processes.polling import until
from tests.support.processes.ports import find_free_port_range, is_listening
from tests.support.processes.server_run import ServerRun, client_of
from tests.support.processes.up import COMMAND, UpProcess, is_alive
from tests.support.tools import skip_or_fail

pytestmark = [pytest.mark.real, pytest.mark.filterwarnings("ignore:subprocess .* is still running")]

KEYS = {f"key {number}": str(number).encode() for number in range(200)}
FAST = ("--cluster-node-timeout", "1500", "--repl-diskless-sync-delay", "0")
for_both_modes = pytest.mark.parametrize("mode", [("--async",), ()], ids=["asynchronous", "synchronous"])


def run(*arguments, status=0):
    result = CliRunner().invoke(main, list(map(str, arguments)), catch_exceptions=False)
    assert result.exit_code == status, result.output
    return result.output


class Service:
    """A cluster with a directory. Its nodes are numbered from 0, and the replica of node 0 of six is node 3."""

    def __init__(self, directory):
        self.directory, self.port = directory, find_free_port_range(7)

    def create(self, *options):
        self.up("--port", self.port, *FAST, *options)
        self.fill()

    def fill(self):
        with RedisCluster(host="127.0.0.1", port=self.port) as client:
            for key, value in KEYS.items():
                client.set(key, value)
            for primary in client.get_primaries():
                if client.get_replicas():
                    assert primary.redis_connection.wait(1, 10_000) == 1

    def up(self, *options, status=0):
        return run("up", "--detach", "--dir", self.directory, *options, status=status)

    def down(self, status=0):
        return run("down", "--dir", self.directory, status=status)

    def execute(self, node, *request):
        with client_of(self.port + node) as client:
            return client.execute_command(*request)

    def pid_of(self, node):
        return self.execute(node, "INFO", "server")["process_id"]

    def kill(self, *nodes):
        pids = [self.pid_of(node) for node in nodes]
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        until(lambda: not any(map(is_alive, pids)), "ended")

    def delete(self, *nodes):
        for node in nodes:
            shutil.rmtree(self.directory / str(self.port + node))

    def delete_data_files(self, *nodes):
        for node in nodes:
            shutil.rmtree(self.directory / str(self.port + node) / "appendonlydir")
            (self.directory / str(self.port + node) / "dump.rdb").unlink(missing_ok=True)

    def flush_and_stop(self):
        until(lambda: not self.execute(1, "INFO", "persistence")["aof_rewrite_in_progress"], "rewritten")
        self.execute(0, "FLUSHALL")
        until(lambda: self.execute(1, "DBSIZE") == 0, "replicated")
        self.down()

    def cut_flushall(self, *nodes):
        for node in nodes:
            path = list_aof_files(self.directory / str(self.port + node) / "appendonlydir")[-1]
            os.truncate(path, path.read_bytes().rindex(b"*1\r\n$8\r\nFLUSHALL"))

    def count_keys(self):
        with RedisCluster(host="127.0.0.1", port=self.port) as client:
            return sum(client.get(key) == value for key, value in KEYS.items())

    def assert_complete(self, nodes=6, *, after_refusal=False):
        """A start that is refused can interrupt the resyncs of replicas, which then keep their old files."""
        assert self.count_keys() == len(KEYS)
        report = json.loads(run("cluster", "check", self.port, "--json"))
        assert (report["health"], len(report["nodes"])) == ("healthy", nodes)
        harmless = ("epochs", "set-aside") if after_refusal else ("epochs",)
        assert [problem for problem in report["problems"] if problem["kind"] not in harmless] == []
        assert sum(node["keys"] for node in report["nodes"]) == 2 * len(KEYS)

    def assert_degraded(self, reason):
        assert reason in run("status", "--dir", self.directory, status=1)
        assert json.loads(run("cluster", "check", self.port, "--json", status=1))["health"] == "degraded"


@pytest.fixture
def service(tmp_path, monkeypatch):
    monkeypatch.setenv("HASHSLOT_RUN_DIR", str(tmp_path / "run"))
    yield Service(tmp_path / "data")
    run("down", "--all")


@for_both_modes
def test_running_cluster_gets_its_dead_and_lost_nodes_back(service, mode):
    service.create(*mode, "--maxclients", 77)
    bystander = service.pid_of(2)
    service.kill(1)
    assert "The cluster is ready" in service.up()
    service.assert_complete()
    for lost in (5, 0):  # A replica, and a primary.
        service.kill(lost)
        service.delete(lost)
        assert "was missing, so its node starts without data, as a replica of" in service.up()
        service.assert_complete()
        assert service.execute(lost, "CONFIG GET", "maxclients") == {"maxclients": "77"}
    assert service.pid_of(2) == bystander and "already running" in service.up()
    assert "Stopped" in service.down()
    assert not any(is_listening(service.port + node) for node in range(6))


@for_both_modes
def test_stopped_cluster_replaces_a_lost_primary_and_a_lost_replica(service, mode):
    service.create(*mode)
    service.down()
    service.delete(0, 4)
    if "--async" in mode:
        assert "not known to have all acknowledged writes" in service.up(status=2)
    assert "The cluster is ready" in service.up(*(["--accept-data-loss"] if "--async" in mode else []))
    service.assert_complete(after_refusal="--async" in mode)


@pytest.mark.parametrize("options", [(), ("--restart",), ("--rehearse",)], ids=str)
def test_foreground_launcher_replaces_a_node_and_stops_it_with_the_others(service, options):
    with UpProcess("--dir", str(service.directory), "--replicas", "1", *FAST, *options, nodes=2, port=service.port) as up:
        service.fill()
        pid = service.pid_of(0)
        os.kill(pid, signal.SIGSTOP)
        service.delete(0)
        assert f"kill -9 {pid}" in service.up(status=2)
        os.kill(pid, signal.SIGKILL)
        until(lambda: "killed by SIGKILL" in up.text(), "reported")
        assert "another --dir" in run("up", "--dir", service.directory, "--maxclients", 5, status=2)
        assert "not known to have all" in run("up", "--dir", service.directory, status=2)  # No other shard is a witness.
        assert "The cluster is ready" in run("up", "--dir", service.directory, "--accept-data-loss")
        service.assert_complete(nodes=2)
        assert up.finish() == 0
        up.assert_nothing_left()


@for_both_modes
@pytest.mark.parametrize("is_running", [True, False], ids=["running", "stopped"])
def test_shard_without_any_copy_starts_only_with_consent(service, mode, is_running):
    service.create(*mode)
    lost_keys = service.execute(1, "DBSIZE")
    if is_running:
        service.kill(1, 4)
    else:
        service.down()
    service.delete(1, 4)
    for _ in range(2):  # The first attempt must leave nothing that the second takes for a copy.
        output = service.up(status=2)
        assert "no copy of slots 5461-10922 is left" in output and "is ready" not in output
    assert "are lost" in service.up("--accept-data-loss")
    assert service.count_keys() == len(KEYS) - lost_keys


@pytest.mark.parametrize("loss", ["directory", "data files"])
def test_stale_asynchronous_replica_takes_over_only_with_consent(service, loss):
    service.create("--async")
    service.kill(3)
    assert service.execute(0, "SET", "{06S}", "only on the primary")
    service.down()
    if loss == "directory":
        service.delete(0)
    else:
        service.delete_data_files(0)
    for _ in range(2):
        output = service.up(status=2)
        assert "known to have all acknowledged writes of slots 0-5460" in output and "--accept-data-loss" in output
    service.up("--accept-data-loss")
    service.assert_complete(after_refusal=True)


@for_both_modes
@pytest.mark.parametrize("replicas", [0, 1])
def test_shard_without_data_files_starts_empty_only_with_consent(service, mode, replicas):
    service.create(*mode, "--shards", 1, "--replicas", replicas)
    service.down()
    service.delete_data_files(*range(1 + replicas))
    for _ in range(2):
        assert "--accept-data-loss" in service.up(status=2)
    service.up("--accept-data-loss")
    assert service.count_keys() == 0


def test_running_cluster_starts_no_asynchronous_primary_without_its_data_files(service):
    service.create("--async", "--nodes", 2)
    service.kill(0)
    service.delete_data_files(0)
    assert "is missing, and no other copy" in service.up(status=2)
    assert not is_listening(service.port)


@for_both_modes
def test_flushall_that_is_cut_from_one_file_is_not_overruled_in_silence(service, mode):
    service.create(*mode, "--shards", 1, "--replicas", 1)
    service.flush_and_stop()
    service.cut_flushall(0)
    if "--async" in mode:
        assert "has been shortened, and no other copy" in service.up(status=2)
    output = service.up(*(["--accept-data-loss"] if "--async" in mode else []))
    assert "has been shortened, so another node of its shard prevails" in output and service.count_keys() == 0
    kept = (service.directory / str(service.port) / "discarded").rglob("*.incr.aof")
    assert any(b"key 199" in (text := path.read_bytes()) and b"FLUSHALL" not in text for path in kept)


@for_both_modes
def test_flushall_that_is_cut_from_all_files_is_undone_with_consent(service, mode):
    service.create(*mode, "--shards", 1, "--replicas", 1)
    service.flush_and_stop()
    service.cut_flushall(0, 1)
    assert "--accept-data-loss" in service.up(status=2)
    service.up("--accept-data-loss")
    service.assert_complete(nodes=2, after_refusal=True)


@for_both_modes
def test_damaged_primary_gives_way_unasked_only_to_a_synchronous_replica(service, mode):
    service.create(*mode, "--shards", 1, "--replicas", 1)
    service.down()
    path = list_aof_files(service.directory / str(service.port) / "appendonlydir")[-1]
    path.write_bytes(damaged := path.read_bytes().replace(b"key 100", b"key 700"))
    if "--async" in mode:
        assert "is damaged, and no other copy" in service.up(status=2) and path.read_bytes() == damaged
    service.up(*(["--accept-data-loss"] if "--async" in mode else []))
    assert service.count_keys() == len(KEYS)


def test_directory_that_is_moved_back_after_a_refused_start_has_its_keys(service, tmp_path):
    service.create("--nodes", 2)
    service.down()
    own = service.directory / str(service.port)
    shutil.move(own, tmp_path / "away")
    assert "Put that directory back" in service.up(status=2)
    shutil.move(tmp_path / "away", own)  # Like `mv`, this would move it into a directory that exists.
    service.up()
    assert service.count_keys() == len(KEYS)


@pytest.mark.parametrize("nodes", [1, 2])
def test_files_that_a_node_would_not_load_do_not_count_as_its_data(service, nodes):
    service.create("--nodes", nodes)
    service.down()
    own = service.directory / str(service.port)
    away = own.rename(own.with_name("away"))
    own.mkdir()
    away.rename(own / "nested")
    (own / ".DS_Store").touch()
    assert "--accept-data-loss" in service.up(status=2)


def test_data_under_other_file_names_counts_without_nodes_conf(service):
    service.create("--async", "--nodes", 2, "--appenddirname", "journal", "--dbfilename", "snapshot")
    service.down()
    (service.directory / str(service.port) / "nodes.conf").unlink()
    assert "had no nodes.conf" in service.up()
    assert service.count_keys() == len(KEYS)


def test_old_copy_beside_the_directory_of_a_node_is_not_started(service):
    service.up("--port", service.port, "--nodes", 2)
    own = service.directory / str(service.port)
    shutil.copytree(own, own.with_suffix(".bak"), ignore=shutil.ignore_patterns("*.tmp"))  # The node is running.
    service.fill()
    service.down()
    service.up()
    assert service.count_keys() == len(KEYS)


def test_node_whose_directory_is_set_aside_is_replaced(service):
    service.create("--shards", 1, "--replicas", 1)
    service.kill(1)
    own = service.directory / str(service.port + 1)
    own.rename(own.with_suffix(".corrupt"))
    assert "starts without data" in service.up()
    service.assert_complete(nodes=2)


def test_new_cluster_starts_in_the_root_of_an_empty_file_system(service):
    (service.directory / "lost+found").mkdir(parents=True)
    assert "The cluster is ready" in service.up("--port", service.port, "--nodes", 1)


def test_replica_outside_the_in_sync_set_takes_over_only_with_consent_and_keeps_its_keys(service):
    service.create("--sync")
    service.kill(3)
    with client_of(service.port) as client:
        assert client.set("{06S}", "only on the primary")
    service.kill(0)
    service.delete(0)
    assert "not known to have all acknowledged writes" in service.up(status=2)
    service.up("--accept-data-loss")
    service.assert_complete()


@pytest.mark.parametrize("is_complete", [True, False], ids=["complete", "stale"])
def test_other_of_two_shards_shows_whether_the_replica_of_a_lost_primary_is_complete(service, is_complete):
    service.create("--shards", 2, "--replicas", 1)
    if not is_complete:
        service.kill(2)
        assert service.execute(0, "SET", "{06S}", "only on the primary")
    service.down()
    service.delete(0)
    if is_complete:
        assert "may lack" not in service.up()
        service.assert_complete(nodes=4)
    else:
        assert "not known to have all acknowledged writes" in service.up(status=2)


@for_both_modes
def test_start_that_is_refused_for_missing_files_succeeds_once_they_are_back(service, mode, tmp_path):
    service.create("--shards", 1, "--replicas", 1, *mode)
    service.down()
    places = {path: tmp_path / f"moved-{path.parent.name}" for path in service.directory.glob("*/appendonlydir")}
    for path, moved in places.items():
        path.rename(moved)
        (path.parent / "dump.rdb").unlink(missing_ok=True)
    assert "Put the complete file back" in service.up(status=2)
    for path, moved in places.items():
        moved.rename(path)
    service.up()
    service.assert_complete(nodes=2)


def test_node_that_cannot_start_fails_the_command_and_the_others_keep_running(service):
    service.create("--shards", 1, "--replicas", 1)
    service.kill(1)
    (service.directory / str(service.port + 1) / "nodes.conf").write_text("nonsense\n")
    assert "corrupted cluster config file" in service.up(status=2)
    assert service.execute(0, "DBSIZE") == len(KEYS)


def test_node_that_runs_without_its_directory_is_reported(service):
    service.create("--nodes", 1)
    service.delete(0)
    service.assert_degraded("its directory has been deleted")
    assert f"kill -9 {service.pid_of(0)}" in service.up(status=2)
    assert "may have lost its latest writes" in service.down(status=1)


def test_interrupted_replacement_can_be_repeated(service):
    service.create("--sync")
    service.kill(0)
    service.delete(0)
    with subprocess.Popen(
        [*COMMAND, "up", "--dir", service.directory],
        stdout=subprocess.PIPE,
        text=True,
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # A shell's background jobs ignore it.
    ) as process:
        assert "The cluster is ready" not in process.stdout.readline()
        process.send_signal(signal.SIGINT)
        assert process.wait(20) != 0
    service.up()
    service.assert_complete()


def test_cluster_whose_last_node_ends_during_the_command_is_started(service, monkeypatch):
    service.create("--nodes", 2)
    service.kill(0)
    complete = LiveCluster.complete

    def start_after_collapse(*arguments):
        service.kill(1)
        until(lambda: not has_launcher(service.directory), "the launcher has exited")
        return complete(*arguments)

    monkeypatch.setattr(LiveCluster, "complete", start_after_collapse)
    assert "The cluster is ready" in service.up()
    assert service.count_keys() == len(KEYS)


def test_files_with_lost_writes_are_reported_until_they_are_moved(service, tmp_path):
    service.create("--shards", 1, "--replicas", 1)
    service.down()
    config, directory = Config(), service.directory / str(service.port + 1)
    config.load("dir", [str(directory)])
    set_files_aside(config, 1, has_lost_writes=True)
    assert "keeps files in discarded/ with writes that its shard lacks" in service.up(status=1)
    service.assert_degraded("may have acknowledged")
    (directory / "discarded").rename(tmp_path / "moved")
    service.assert_complete(nodes=2)


def test_node_that_has_outlived_its_launcher_is_adopted(service):
    with UpProcess("--dir", str(service.directory), "--replicas", "1", *FAST, nodes=2, port=service.port) as up:
        service.fill()
        survivor = service.pid_of(0)
        service.execute(0, "CONFIG SET", "save", "3600 1", "shutdown-timeout", 0)
        (blocker := service.directory / str(service.port) / "dump.rdb").mkdir()  # The node cannot save, and stays.
        os.kill(up.process.pid, signal.SIGKILL)
        until(lambda: not is_listening(service.port + 1), "the replica has ended")
        until(lambda: "can't exit" in blocker.with_name("node.log").read_text(), "refusing to stop")
        blocker.rmdir()
        service.execute(0, "SAVE")
        assert "is running already" in service.up()
        assert service.pid_of(0) == survivor and service.count_keys() == len(KEYS)
        service.down()
        assert not is_alive(survivor)


def test_node_that_was_added_by_a_larger_size_is_replaced_too(service):
    service.create("--shards", 1, "--replicas", 1)
    service.down()
    service.up("--shards", 2)
    service.kill(3)
    service.delete(3)
    service.up()
    service.assert_complete(nodes=4)


def test_member_outside_the_directory_counts_for_the_verdict(service, tmp_path):
    service.create("--async", "--nodes", 1)
    (apart := tmp_path / "apart").mkdir()
    options = ("--dir", str(apart), "--port", str(service.port + 6), "--cluster-enabled", "yes", *FAST)
    with ServerRun("hashslot", apart, *options).wait_until_ready():
        run("cluster", "add-node", service.port + 6, service.port, "--replica", "--yes")
        assert "appendonly is no on" in run("cluster", "check", service.port)
        assert "healthy" in run("status", "--dir", service.directory)
        service.down()
    output = service.up(status=1)
    assert f"no answer from 127.0.0.1:{service.port + 6}" in output and "is ready" not in output
    service.assert_degraded(f"no answer from 127.0.0.1:{service.port + 6}")


def test_swapped_data_files_are_reported_until_the_keys_are_restored(service):
    service.create("--nodes", 2)
    service.down()
    first, second = (service.directory / str(service.port + node) / "appendonlydir" for node in (0, 1))
    spare = first.rename(first.with_name("spare"))
    second.rename(first)
    spare.rename(second)
    output = service.up("--accept-data-loss", status=1)  # A node that has announced a higher offset would wait.
    assert "has discarded" in output and "is ready" not in output
    service.assert_degraded("has discarded")
    assert "has discarded" in service.up(status=2)
    for command in ("restore-discarded", "dismiss-discarded"):
        run("cluster", command, service.port, "--yes")
    assert "healthy" in run("status", "--dir", service.directory) and service.count_keys() == len(KEYS)


@pytest.fixture
def disk(service, tmp_path):
    if os.geteuid():
        skip_or_fail("mounting a small disk needs root")
    with SmallDisk(tmp_path / "disk") as small:
        service.directory = tmp_path / "disk" / "data"
        yield small
        run("down", "--all")


def test_full_disk_is_reported_until_there_is_room(service, disk):
    service.create("--async", "--shards", 1, "--replicas", 1)
    disk.fill()
    with redis.Redis(port=service.port) as client:
        client.connection_pool.get_connection().send_command("SET", "large", bytes(100_000))  # The reply waits.
        until(lambda: service.execute(0, "INFO", "persistence")["aof_last_write_status"] == "err", "failing")
        service.assert_degraded("cannot write its append-only file")
        assert "cannot write its append-only file" in service.up(status=2)
        disk.free()
        until(lambda: json.loads(run("status", "--json"))[0]["health"] == "healthy", "healthy")


def fail_to_store(service, node):
    """Send `node` a write that the full disk refuses, and wait until it has noticed that."""
    with redis.Redis(port=service.port + node) as client:
        client.connection_pool.get_connection().send_command("SET", "{06S}", bytes(100_000))  # The reply waits.
        until(lambda: service.execute(node, "INFO", "persistence")["aof_last_write_status"] == "err", "failing")


@for_both_modes
def test_cluster_stops_on_a_disk_that_stays_full_and_loses_nothing(service, disk, mode):
    service.create(*mode)
    disk.fill()
    fail_to_store(service, 0)
    assert "Stopped" in service.down()
    disk.free()
    service.up()
    assert service.count_keys() == len(KEYS)


@pytest.mark.parametrize("reason", ["SAVE", "no AOF"])
def test_node_stays_on_a_full_disk_if_its_snapshot_is_requested_or_needed(service, disk, reason):
    service.create("--async", "--shards", 1, "--replicas", 0)
    if reason == "no AOF":
        service.execute(0, "CONFIG SET", "appendonly", "no")
    disk.fill()
    with pytest.raises(redis.ResponseError, match="Errors trying to SHUTDOWN"):
        service.execute(0, "SHUTDOWN", *(["SAVE"] if reason == "SAVE" else []))
    disk.free()


@pytest.mark.parametrize("size", [100_000, 2_500_000], ids=["small", "beyond the reserve"])
def test_retained_files_give_way_to_the_last_write_so_that_every_read_works(service, disk, size):
    service.create()
    for _ in range(6):
        service.execute(0, "SET", "{06S}", bytes(1 << 20))
        service.execute(0, "DEL", "{06S}")
        for node in (0, 3):
            service.execute(node, "BGREWRITEAOF")
            until(lambda node=node: not service.execute(node, "INFO", "persistence")["aof_rewrite_in_progress"], "rewritten")
    until(lambda: not any((service.directory / str(service.port + 3)).glob("*/retained/*.aof")), "the replica's are gone")
    disk.fill()
    with suppress(redis.ResponseError):  # UNCOMMITTED, unless the files have given way in time.
        service.execute(0, "SET", "{06S}", bytes(size))
    until(lambda: json.loads(run("status", "--json"))[0]["health"] == "healthy", "healthy")
    with redis.RedisCluster("127.0.0.1", service.port) as cluster:
        assert cluster.strlen("{06S}") in (0, size) and cluster.set("{06S}", 1)
    assert service.count_keys() == len(KEYS)


def test_synchronous_nodes_serve_reads_on_a_full_disk_and_recover_when_there_is_room(service, disk):
    service.create("--sync")
    disk.fill()
    with redis.Redis(port=service.port) as client, pytest.raises(redis.ResponseError, match="UNCOMMITTED"):
        client.set("{06S}", bytes(100_000))
    run("status", "--dir", service.directory, status=1)
    with redis.RedisCluster("127.0.0.1", service.port) as cluster:
        assert all(map(cluster.exists, KEYS))
        disk.free()
        until(lambda: json.loads(run("status", "--json"))[0]["health"] == "healthy", "healthy")
        assert cluster.set("{06S}", 1)


def test_start_on_a_full_disk_names_the_cause(service, disk):
    service.create("--shards", 1, "--replicas", 1, "--aof-retention", 0)  # Nothing may be deleted to make room.
    service.kill(1)
    disk.fill()
    assert "No space left on device" in service.up(status=2)
    disk.free()
    service.down()
    disk.fill()
    output = service.up(status=2)
    assert "No space left on device" in output and "Traceback" not in output


def test_down_fails_if_a_node_dies_instead_of_shutting_down(service):
    service.create("--shards", 1, "--replicas", 1)
    primary = service.pid_of(0)
    service.execute(0, "CONFIG SET", "save", "3600 1")
    (service.directory / str(service.port) / "dump.rdb").mkdir()  # The node cannot save, and stays.
    with subprocess.Popen([*COMMAND, "down"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        until(lambda: not is_listening(service.port + 1), "the replica has ended")
        os.kill(primary, signal.SIGKILL)
        output = process.communicate(timeout=20)[0]
    assert process.returncode == 1 and f"(pid {primary}) ended: killed by SIGKILL" in output and "Stopped" not in output
