"""`hashslot scale` and `hashslot restart` on real clusters, under a client that must see no error and lose no write."""

import json
import os
import shutil
import signal
import subprocess

import pytest

from hashslot.admin.members import membership
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.changes import restart
from hashslot.changes.node_restart import NodeRestart
from hashslot.gossip.ids import Address
from hashslot.local.ports import PortReservation
from tests.hashslot.changes.clusters import run
from tests.support.processes.polling import until
from tests.support.processes.up import COMMAND, is_alive

pytestmark = [
    pytest.mark.real,
    pytest.mark.filterwarnings("ignore:subprocess .* is still running"),
]


def test_synchronous_cluster_with_tls_and_zones_grows_restarts_shrinks_and_starts_in_its_new_layout(cluster, tmp_path):
    options = ("--sync", "--tls", "--zones", 3, "--restart", "--dir", tmp_path / "data")
    cluster.start("--shards", 2, "--replicas", 1, *options, password="secret")
    with cluster.keep_writing():
        run("scale", "--shards", 3, "--yes")
        assert len(set(cluster.read_info("availability_zone")[4:])) == 2
        pids = cluster.read_info("process_id")
        run("restart", "--setting", "maxclients=77", "--yes")
        assert not any(map(is_alive, pids))
        run("scale", "--shards", 1, "--replicas", 2, "--yes")
    ports = cluster.ports
    assert len(ports) == 3 and ports[0] == cluster.port
    assert sorted(int(path.name) for path in cluster.directory.glob("[0-9]*")) == ports
    run("down")
    run("up", "--detach", "--dir", cluster.directory)
    assert cluster.ports == ports and cluster.read_info("maxclients") == [77] * 3
    assert sorted(cluster.read_info("sync_state")) == ["active", "in-sync", "in-sync"]
    cluster.assert_complete()


@pytest.mark.parametrize("mode", [(), ("--sync",)], ids=["asynchronous", "synchronous"])
def test_temporary_node_without_a_replica_keeps_its_keys_while_its_aof_is_switched(cluster, mode):
    cluster.start("--nodes", 1, *mode, port=0)
    assert "has no replica" in run("restart", "--dry-run")
    for settings in ([], ["--appendonly", "yes"], ["--appendonly", "no"]):
        cluster.execute(cluster.port, "INCR", "restarts")
        run("restart", *settings, "--yes")
        cluster.assert_complete()
        assert not list(cluster.directory.glob("*/dump.rdb"))
    assert cluster.execute(cluster.port, "GET", "restarts") == b"3"


def test_new_nodes_get_runtime_changes_and_the_first_address_stays_without_replicas(cluster):
    cluster.start("--nodes", 1, port=0)
    cluster.execute(cluster.port, "CONFIG", "SET", "appendonly", "yes", "maxclients", 55)
    cluster.execute(cluster.port, "ACL", "SETUSER", "app", "on", ">a", "+get", "~app:*", "(+set ~log:*)")
    run("scale", "--replicas", 1, "--yes")
    first, new = cluster.ports
    assert cluster.read_info("maxclients") == [55, 55]
    assert cluster.execute(new, "ACL", "LIST") == cluster.execute(first, "ACL", "LIST")
    assert "--setting appendonly=VALUE" in run("restart", "--yes", status=1)
    plan = run("restart", "--setting", "appendonly=yes", "--yes")
    assert "Warning: maxclients changes from 55" in plan and "The user app has changed" in plan
    assert b"app" in cluster.execute(first, "ACL", "USERS")
    assert "becomes a primary" in run("scale", "--replicas", 0, "--yes")
    assert cluster.ports == [first]
    cluster.assert_complete()


def test_cluster_on_free_ports_grows_if_the_system_offers_no_higher_port(cluster, monkeypatch):
    cluster.start("--nodes", 1, port=0)
    lower = Address("127.0.0.1", cluster.port - 2, cluster.port - 1)
    monkeypatch.setattr(PortReservation, "reserve", lambda self, count: [lower])
    run("scale", "--shards", 3, "--yes")
    assert len(cluster.ports) == 3 and cluster.ports[0] == cluster.port
    cluster.assert_complete()


def test_refused_changes_leave_the_cluster_as_it_was(cluster, tmp_path):
    cluster.start("--shards", 2, "--replicas", 1, "--min-replicas-to-write", 1, "--dir", tmp_path / "data")
    with cluster.connect() as client:
        client.mset_nonatomic({f"large {number}": bytes(100_000) for number in range(200)})
    stored, pids = (cluster.directory / "cluster.json").read_text(), cluster.read_info("process_id")
    for setting, reason in (
        ("maxmemory=lots", "maxmemory"),
        ("maxmemory=1mb", "Writes would be refused"),
        ("masterauth=a", "could not log in"),
        ("cluster-preferred-endpoint-type=hostname", "the host `?`"),
        ("dbfilename=other.rdb", "would not find its data"),
        ("port=1", "port"),
        ("rename-command=keys other", "Stop the cluster"),
    ):
        assert reason in run("restart", "--setting", setting, "--yes", status=1)
    assert "Did you mean maxmemory?" in run("restart", "--setting", "maxmemroy=1gb", status=2)
    assert "Nothing was changed" in run("scale", "--shards", 3, status=1)
    assert "every write would be refused" in run("scale", "--replicas", 0, "--yes", status=1)
    run("cluster", "call", cluster.port, "CONFIG", "SET", "maxmemory", max(cluster.read_info("used_memory")) + 2_000_000)
    assert "will not fit" in run("scale", "--shards", 1, "--yes", status=1)
    assert "hashslot scale" in run("up", "--dir", cluster.directory, "--shards", 3, status=2)
    assert (stored, pids) == ((cluster.directory / "cluster.json").read_text(), cluster.read_info("process_id"))


@pytest.mark.parametrize(("replicas", "aof", "new_aof"), [(0, "no", "yes"), (0, "yes", "no"), (1, "no", "no")])
def test_node_that_does_not_start_with_a_setting_gets_its_previous_ones_back(cluster, tmp_path, replicas, aof, new_aof):
    cluster.start("--shards", 1, "--replicas", replicas, "--sync", "--appendonly", aof)
    output = run("restart", "--logfile", tmp_path / "missing" / "node.log", "--appendonly", new_aof, "--yes", status=1)
    assert "runs with its previous settings again" in output and "has restarted" not in output
    options = json.loads((cluster.directory / "cluster.json").read_text())["options"]
    assert "--logfile" not in options and options.count("--appendonly") == 1
    assert options[options.index("--appendonly") + 1] == new_aof
    run("status", cluster.port)
    cluster.assert_complete()


@pytest.mark.parametrize(("aof", "new_aof"), [("no", "yes"), ("yes", "no")])
@pytest.mark.parametrize(("owner", "step"), [(NodeRestart, "stop"), (restart, "wait_until_healthy")], ids=["stop", "wait"])
def test_all_nodes_load_their_keys_after_an_interrupted_switch_of_the_aof(
    cluster, tmp_path, monkeypatch, aof, new_aof, owner, step
):
    cluster.start("--shards", 2, "--replicas", 0, "--async", "--dir", tmp_path / "data", "--appendonly", aof)
    pid = cluster.execute(cluster.port, "INFO")["process_id"]
    run_step = getattr(owner, step)

    def interrupt_after_first_stop(*arguments):
        run_step(*arguments)
        if not is_alive(pid):
            raise KeyboardInterrupt

    monkeypatch.setattr(owner, step, interrupt_after_first_stop)
    run("restart", "--appendonly", new_aof, "--yes", status=130)
    run("scale", "--replicas", 0, "--yes")  # It waits for a node that is starting.
    with cluster.connect() as client:
        client.set("b", "on the restarted node")
    os.kill(pid_of_other := cluster.execute(cluster.port + 1, "INFO")["process_id"], signal.SIGKILL)
    until(lambda: not is_alive(pid_of_other), "killed")
    run("up", "--dir", cluster.directory)
    assert cluster.read_info("aof_enabled") == [new_aof == "yes"] * 2
    run("down")
    run("up", "--detach", "--dir", cluster.directory)
    cluster.assert_complete()
    assert cluster.execute(cluster.port, "GET", "b") == b"on the restarted node"


def test_restart_turns_synchronous_mode_on_and_off(cluster, tmp_path):
    def read_policies():
        return {cluster.execute(port, "CONFIG GET", "appendfsync")["appendfsync"] for port in cluster.ports}

    cluster.start("--shards", 2, "--replicas", 1, "--async", "--dir", tmp_path / "data")
    with cluster.keep_writing():
        run("restart", "--setting", "sync-eligible=yes", "--yes")
        assert read_policies() == {"always"}
        for setting in ("appendfsync=everysec", "appendonly=no"):
            assert "add --setting sync-eligible=no" in run("restart", "--setting", setting, "--yes", status=1)
        assert sorted(cluster.read_info("sync_state")) == ["active", "active", "in-sync", "in-sync"]
        run("restart", "--setting", "sync-eligible=no", "--yes")
        assert {cluster.execute(port, "INFO").get("sync_state", "off") for port in cluster.ports} == {"off"}
        assert read_policies() == {"everysec"}


def test_new_nodes_and_a_restart_have_the_storage_of_synchronous_mode(cluster, tmp_path):
    cluster.start("--nodes", 1, "--dir", tmp_path / "data")
    cluster.execute(cluster.port, "CONFIG SET", "appendfsync", "everysec")  # As an earlier version may have started it.
    run("scale", "--replicas", 1, "--yes")
    assert cluster.execute(cluster.port + 1, "CONFIG GET", "appendfsync") == {"appendfsync": "always"}
    assert "appendfsync changes from everysec to always." in run("restart", "--dry-run")


def test_restart_makes_a_cluster_synchronous_that_has_never_chosen_a_mode(cluster, tmp_path):
    cluster.start("--shards", 1, "--replicas", 1, "--async", "--dir", tmp_path / "data")
    stored = json.loads(cluster.read_stored()) | {"options": [], "last_line": {}}  # As version 0.7 has written it.
    (cluster.directory / "cluster.json").write_text(json.dumps(stored))
    assert "becomes synchronous" not in run("restart", "--setting", "sync-eligible=no", "--dry-run")
    with cluster.keep_writing():
        assert "becomes synchronous" in run("restart", "--yes")
    assert sorted(cluster.read_info("sync_state")) == ["active", "in-sync"]
    assert "becomes synchronous" not in run("restart", "--dry-run")


def test_restart_does_not_undo_a_raised_maxmemory_unless_it_is_named(cluster, tmp_path):
    (included := tmp_path / "limits.conf").write_text("maxmemory 10mb\nmaxmemory-policy allkeys-lru\n")
    cluster.start("--nodes", 1, "--include", included)
    cluster.execute(cluster.port, "CONFIG SET", "maxmemory", "100mb")
    with cluster.connect() as client:
        client.mset_nonatomic({f"large {number}": bytes(100_000) for number in range(200)})
    assert "--setting maxmemory=VALUE" in run("restart", "--yes", status=1)
    assert "Keys will be evicted" in run("restart", "--include", included, "--dry-run")
    run("restart", "--maxmemory", "100mb", "--yes")
    cluster.assert_complete()


def test_raised_maxmemory_outlasts_a_stop_until_the_user_chooses_another_limit(cluster, tmp_path):
    cluster.start("--nodes", 1, "--maxmemory", "10mb", "--maxmemory-policy", "allkeys-lru", "--dir", tmp_path / "data")
    for lower_limit in (("restart", "--maxmemory", "10mb", "--yes"), ("up", "--detach", "--maxmemory", "9mb")):
        cluster.execute(cluster.port, "CONFIG", "SET", "maxmemory", "100mb")
        run("down")
        run("up", "--detach", "--dir", cluster.directory)
        assert cluster.read_info("maxmemory") == [100 << 20]
        if "up" in lower_limit:
            run("down")
        run(*lower_limit, "--dir", cluster.directory)
        assert cluster.read_info("maxmemory")[0] <= 10 << 20


def test_raised_maxmemory_outlasts_a_rollback_and_a_lost_directory(cluster, tmp_path):
    cluster.start("--shards", 1, "--replicas", 1, "--maxmemory", "10mb", "--dir", tmp_path / "data")
    run("cluster", "call", cluster.port, "CONFIG", "SET", "maxmemory", "100mb")
    run("restart", "--maxmemory", "100mb", "--logfile", tmp_path / "missing" / "node.log", "--yes", status=1)
    assert cluster.read_info("maxmemory") == [100 << 20] * 2
    run("down")
    shutil.rmtree(cluster.directory / str(cluster.port + 1))
    run("up", "--detach", "--dir", cluster.directory)
    assert cluster.read_info("maxmemory") == [100 << 20] * 2


def test_scale_keeps_the_files_that_a_removed_node_has_set_aside(cluster, tmp_path):
    cluster.start("--shards", 1, "--replicas", 1, "--dir", tmp_path / "data")
    (discarded := cluster.directory / str(cluster.port + 1) / "discarded").mkdir()
    (discarded / "dump.rdb").write_bytes(b"lost writes")
    assert "has set aside are kept in" in run("scale", "--replicas", 0, "--yes")
    assert [path.read_bytes() for path in cluster.directory.glob("discarded-*/dump.rdb")] == [b"lost writes"]
    run("down")
    run("up", "--detach", "--dir", cluster.directory)
    cluster.assert_complete()


def test_restart_changes_the_minimum_of_replicas_together_with_the_mode(cluster, tmp_path):
    cluster.start("--shards", 1, "--replicas", 1, "--async", "--dir", tmp_path / "data", password="secret")
    for eligible, minimum in (("yes", 1), ("no", 0)):
        run("restart", "--setting", f"sync-eligible={eligible}", "--setting", f"min-sync-replicas={minimum}", "--yes")
        with cluster.connect() as client:
            assert client.set("written", eligible)
        cluster.assert_complete()


@pytest.mark.parametrize(
    ("mode", "eligible", "minimum"),
    [(("--async",), "yes", 1), (("--sync", "--min-sync-replicas", 1), "no", 0)],
    ids=["on", "off"],
)
def test_switched_mode_stays_if_a_node_does_not_start_with_another_setting(cluster, tmp_path, mode, eligible, minimum):
    def read_modes():
        return [cluster.execute(port, "CONFIG GET", "sync-eligible")["sync-eligible"] for port in cluster.ports]

    cluster.start("--shards", 1, "--replicas", 1, "--dir", tmp_path / "data", *mode)
    settings = ("--sync-eligible", eligible, "--min-sync-replicas", minimum, "--logfile", tmp_path / "missing" / "node.log")
    assert "runs with its previous settings again" in run("restart", *settings, "--yes", status=1)
    assert read_modes() == [eligible] * 2
    run("down")
    run("up", "--detach", "--dir", cluster.directory)
    assert read_modes() == [eligible] * 2
    cluster.assert_complete()


def test_ctrl_c_lets_the_switch_of_the_mode_finish_and_an_included_file_does_not_undo_it(cluster, tmp_path, monkeypatch):
    (included := tmp_path / "sync.conf").write_text("sync-eligible yes\nmin-sync-replicas 1\n")
    cluster.start("--shards", 1, "--replicas", 1, "--dir", tmp_path / "data", "--include", included)
    store_early = restart._store_early

    def interrupt_and_store(*arguments):
        signal.raise_signal(signal.SIGINT)
        return store_early(*arguments)

    monkeypatch.setattr(restart, "_store_early", interrupt_and_store)
    run("restart", "--sync-eligible", "no", "--min-sync-replicas", 0, "--include", included, "--yes", status=130)
    assert "target-sync-replicas" not in (cluster.directory / "cluster.json").read_text()
    run("restart", "--yes")  # It refuses to run if the stored mode differs from a running node's.
    assert not any("sync_state" in cluster.execute(port, "INFO") for port in cluster.ports)


def test_up_starts_a_missing_replica_after_config_set_has_ended_synchronous_mode(cluster, tmp_path):
    cluster.start("--shards", 1, "--replicas", 1, "--sync", "--dir", tmp_path / "data")
    run("cluster", "call", cluster.port, "CONFIG", "SET", "sync-eligible", "no")
    os.kill(pid := cluster.read_info("process_id")[1], signal.SIGKILL)
    until(lambda: not is_alive(pid), "killed")
    run("up", "--dir", cluster.directory)
    assert cluster.execute(cluster.port + 1, "INFO")["master_link_status"] == "up"


def test_restart_lowers_the_minimum_before_it_stops_a_replica(cluster, tmp_path, monkeypatch):
    cluster.start("--shards", 1, "--replicas", 2, "--sync", "--min-sync-replicas", 2, "--dir", tmp_path / "data")
    stop_node = NodeRestart.stop

    def check_and_stop(*arguments):
        for port in cluster.ports:
            assert cluster.execute(port, "CONFIG GET", "min-sync-replicas") == {"min-sync-replicas": "1"}
        stop_node(*arguments)

    monkeypatch.setattr(NodeRestart, "stop", check_and_stop)
    assert "NOREPLICAS" in run("restart", "--min-sync-replicas", 1, "--yes")


def test_no_write_is_refused_while_a_restart_lowers_min_replicas_to_write(cluster, tmp_path):
    cluster.start("--shards", 1, "--replicas", 1, "--min-replicas-to-write", 1, "--dir", tmp_path / "data")
    with cluster.keep_writing():
        run("restart", "--min-replicas-to-write", 0, "--yes")


def test_restart_enlarges_the_in_sync_set_but_refuses_an_unreachable_minimum(cluster, tmp_path):
    cluster.start("--shards", 1, "--replicas", 2, "--sync", "--target-sync-replicas", 1, "--dir", tmp_path / "data")
    assert "raise the target" in run("restart", "--min-sync-replicas", 2, "--yes", status=1)
    for minimum in ("--min-sync-replicas", "--min-replicas-to-write"):
        assert "hashslot scale --replicas 3" in run("restart", minimum, 3, "--yes", status=1)
    assert "refuses writes" not in run("restart", "--min-replicas-to-write", 3, "--min-replicas-max-lag", 0, "--dry-run")
    with cluster.keep_writing():
        run("restart", "--setting", "target-sync-replicas=2", "--yes")
        assert sorted(cluster.read_info("sync_state")) == ["active", "in-sync", "in-sync"]


def test_replaced_primary_is_not_stopped_if_its_successor_has_died(cluster, tmp_path, monkeypatch):
    cluster.start("--shards", 1, "--replicas", 1, "--dir", tmp_path / "data")
    pid = cluster.execute(cluster.port, "INFO")["process_id"]
    promote_replica = restart.promote_replica

    def promote_and_kill(remote, successor):
        promote_replica(remote, successor)
        os.kill(cluster.execute(successor.host.port, "INFO")["process_id"], signal.SIGKILL)
        monkeypatch.setattr(RemoteCluster.wait_until, "__defaults__", (0.0, None))  # It will not become healthy.

    monkeypatch.setattr(restart, "promote_replica", promote_and_kill)
    assert "is not healthy" in run("restart", "--yes", status=1)
    assert is_alive(pid)


def test_node_that_cannot_save_is_not_stopped(cluster):
    cluster.start("--nodes", 1)
    (cluster.directory / str(cluster.port) / "dump.rdb").mkdir()
    assert "SHUTDOWN" in run("restart", "--yes", status=1)
    cluster.assert_complete()


@pytest.mark.parametrize("victim", ["command", "node"])
def test_repeated_command_finishes_the_job_after_a_kill(cluster, tmp_path, victim):
    cluster.start("--shards", 1, "--replicas", 1, "--sync", "--dir", tmp_path / "data")
    for arguments, cue, node_count in (
        ("scale --shards 2", "The new shard has joined", 4),
        ("restart --setting maxclients=77", "has taken over", 4),
        ("scale --shards 1", "slots done", 2),
    ):
        with subprocess.Popen([*COMMAND, *arguments.split(), "--yes"], stdout=subprocess.PIPE, text=True) as process:
            next(line for line in process.stdout if cue in line)
            if victim == "command":
                process.kill()
            else:
                os.kill(cluster.execute(cluster.port + 1, "INFO")["process_id"], signal.SIGKILL)
                process.send_signal(signal.SIGINT)
            process.communicate()
        run(*arguments.split(), "--yes")
        assert len(cluster.ports) == node_count
        cluster.assert_complete()
    assert cluster.read_info("maxclients") == [77, 77]


@pytest.mark.parametrize("is_stopped", [False, True], ids=["running", "stopped meanwhile"])
def test_scale_finishes_after_an_interruption_between_forgetting_a_node_and_resetting_it(
    cluster, tmp_path, monkeypatch, is_stopped
):
    cluster.start("--shards", 1, "--replicas", 1, "--sync", "--dir", tmp_path / "data")
    forget_everywhere = membership.forget_everywhere

    def forget_and_interrupt(*arguments):
        forget_everywhere(*arguments)
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(membership, "forget_everywhere", forget_and_interrupt)
        run("scale", "--replicas", 0, "--yes", status=130)
    if is_stopped:
        run("down")
        run("up", "--detach", "--dir", cluster.directory)
    run("scale", "--replicas", 0, "--yes")
    assert cluster.ports == [cluster.port]
    cluster.assert_complete()
