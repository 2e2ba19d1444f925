"""The commands that change slots, roles, settings or discarded sets succeed only if their result holds."""

import os
import signal
import subprocess

import pytest

from hashslot.admin import call
from hashslot.admin.discarded import discarded_commands
from hashslot.admin.members import failover
from hashslot.admin.moves.repairer import Repairer
from hashslot.admin.moves.slot_mover import SlotMover
from hashslot.admin.reporter import TerminalReporter
from hashslot.lab.recording import read_frames
from tests.support.admin_tool import run
from tests.support.faults.admin_faults import discard_first_half, execute, inject, interrupt, kill
from tests.support.faults.disks import SmallDisk
from tests.support.processes.polling import until
from tests.support.processes.ports import find_free_port_range
from tests.support.processes.server_run import ServerRun, client_of
from tests.support.processes.up import COMMAND
from tests.support.tools import skip_or_fail

pytestmark = pytest.mark.real
KEY_IN_SLOT_0, KEY_IN_SLOT_12182 = "{06S}", "foo"


@pytest.fixture
def disk(tmp_path):
    if os.geteuid():
        skip_or_fail("mounting a small disk needs root")
    with SmallDisk(tmp_path / "disk") as mounted:
        yield mounted


def create(nodes, replicas=0):
    run("create", *nodes, "--replicas", replicas, "--allow-few", "--yes")
    return nodes


def press_ctrl_c():
    signal.raise_signal(signal.SIGINT)


def get_id(port):
    return execute(port, "CLUSTER", "MYID")


@pytest.mark.parametrize("command", ["reshard --to {} --slots 5", "rebalance --weight {}=2", "rebalance --by keys"])
def test_move_fails_if_the_target_dies_after_receiving_its_slots(start_nodes, monkeypatch, command):
    source, target = nodes = create(start_nodes(2))
    for key in "bcfg":
        execute(source, "SET", key, 1)
    inject(monkeypatch, SlotMover, "run", lambda: kill(nodes[target]))
    assert "does not answer any more" in run(*command.format(target).split(), source, "--yes", status=1).output


def test_reshard_fails_if_another_command_takes_the_slots_back(start_nodes, monkeypatch):
    source, target = create(start_nodes(2))
    command = ("reshard", source, "--ranges", 0, "--yes", "--to")
    inject(monkeypatch, SlotMover, "run", lambda: run(*command, source))
    assert "no longer owns slot 0" in run(*command, target, status=1).output


@pytest.mark.parametrize("method", ["atomic", "classic"])
def test_reshard_fails_if_the_target_cannot_write_the_keys(disk, start_nodes, monkeypatch, tmp_path, method):
    options = ("--appendonly", "yes", "--cluster-config-file", str(tmp_path / "nodes.conf"))  # Or the node would exit.
    source, target = create(start_nodes(1) | start_nodes(1, *options, parent=tmp_path / "disk"))
    execute(source, "SET", KEY_IN_SLOT_0, os.urandom(100_000))
    inject(monkeypatch, TerminalReporter, "confirm", disk.fill)
    timeout = ("--migrate-timeout", "3s") if method == "classic" else ()  # The target replies only once it has written.
    run("reshard", source, "--to", target, "--ranges", 0, "--method", method, *timeout, "--yes", status=1)
    disk.free()
    until(lambda: execute(target, "INFO", "persistence")["aof_last_write_status"] == "ok", "writing")
    run("fix", source, "--yes")
    run("reshard", source, "--to", target, "--ranges", 0, "--yes")
    assert execute(target, "STRLEN", KEY_IN_SLOT_0) == 100_000


@pytest.mark.parametrize("method", ["atomic", "classic"])
def test_reshard_reports_evictions_that_the_plan_did_not_foresee(start_nodes, monkeypatch, method):
    source, target = create(start_nodes(2, "--maxmemory-policy", "allkeys-lru"))
    for number in range(40):
        execute(source, "SET", f"{KEY_IN_SLOT_0}{number}", os.urandom(100_000))
        execute(target, "SET", f"{{{KEY_IN_SLOT_12182}}}{number}", os.urandom(100_000))
    limit = execute(target, "INFO", "memory")["used_memory"] + 2_000_000
    inject(monkeypatch, TerminalReporter, "confirm", lambda: execute(target, "CONFIG", "SET", "maxmemory", limit))
    command = ("reshard", source, "--to", target, "--ranges", 0, "--method", method, "--yes")
    if method == "classic":  # It measures the room again before it opens a slot.
        assert "will not fit" in run(*command, status=1).output and execute(target, "DBSIZE") == 40
        command += ("--allow-eviction",)
    assert f"{target} has evicted" in run(*command).output and execute(target, "DBSIZE") < 80


@pytest.mark.parametrize("command", ["reshard", "fix"])
def test_target_evicts_keys_for_a_move_only_on_request(start_nodes, command):
    source, target = create(start_nodes(2, "--maxmemory-policy", "allkeys-lru"))
    for number in range(40):
        execute(source, "SET", f"{KEY_IN_SLOT_0}{number}", os.urandom(100_000))
        execute(target, "SET", f"{{{KEY_IN_SLOT_12182}}}{number}", os.urandom(100_000))
    if command == "fix":
        execute(target, "CLUSTER", "SETSLOT", 0, "IMPORTING", get_id(source))
        execute(source, "CLUSTER", "SETSLOT", 0, "MIGRATING", get_id(target))
        execute(source, "MIGRATE", "127.0.0.1", target, f"{KEY_IN_SLOT_0}0", 0, 5000)
    execute(target, "CONFIG", "SET", "maxmemory", execute(target, "INFO", "memory")["used_memory"] + 2_000_000)
    args = (command, source, "--yes", *(("--to", target, "--ranges", 0) if command == "reshard" else ()))
    assert "pass --allow-eviction" in run(*args, status=1).output
    assert execute(source, "DBSIZE") + execute(target, "DBSIZE") == 80
    assert f"{target} has evicted" in run(*args, "--allow-eviction").output


def test_reshard_stops_if_a_replica_of_the_target_lacks_the_keys(start_nodes):
    source, target, replica = nodes = start_nodes(3, "--cluster-node-timeout", "600000")
    create([source, target])
    run("add-node", replica, source, "--replica-of", target, "--yes")
    execute(source, "SET", KEY_IN_SLOT_0, "fsynced long ago")
    execute(replica, "CONFIG", "SET", "masterauth", "wrong", "masteruser", "nobody")
    execute(target, "CLIENT", "KILL", "TYPE", "replica")
    until(lambda: not execute(target, "INFO", "replication")["connected_slaves"], "without its replica")
    output = run("reshard", source, "--to", target, "--ranges", 0, "--yes", status=1).output
    assert "no slots were moved" in output and "--method classic" in output
    assert [execute(port, "DBSIZE") for port in nodes] == [1, 0, 0]


def test_interrupted_rebalance_can_be_repeated(start_nodes, monkeypatch):
    first, *_ = create(start_nodes(3))
    command = ("rebalance", first, "--weight", f"{first}=2", "--yes")
    inject(monkeypatch, SlotMover, "_wait_for_new_owner", press_ctrl_c)
    run(*command, status=130)
    assert "Done" in run(*command).output
    assert "No slots need to move" in run(*command).output


@pytest.mark.parametrize(("victim", "change"), [(0, "has been replaced"), (1, "has been promoted")])
def test_failover_fails_if_either_node_dies_after_the_promotion(start_nodes, monkeypatch, victim, change):
    _, replica, other = nodes = create(start_nodes(3), replicas=2)
    inject(monkeypatch, failover, "_wait_for_promotion", lambda: kill(list(nodes.values())[victim]))
    assert change in run("failover", other, replica, "--yes", status=1).stderr


def test_fix_resumes_after_ctrl_c_and_fails_if_the_new_owner_dies(start_nodes, monkeypatch):
    first, second = nodes = create(start_nodes(2))
    first_id = get_id(first)
    for slot in range(16_300, 16_384):
        execute(second, "CLUSTER", "SETSLOT", slot, "MIGRATING", first_id)
    inject(monkeypatch, Repairer, "_move_keys_and_assign", press_ctrl_c)
    run("fix", first, "--yes", status=130)
    assert "Repaired" in run("fix", first, "--yes").output
    execute(second, "CLUSTER", "SETSLOT", 16_000, "MIGRATING", first_id)
    inject(monkeypatch, Repairer, "run", lambda: kill(nodes[second]))
    assert "problems above remain" in run("fix", first, "--yes", status=1).output


def is_refused(port, *request):
    with client_of(port) as client:
        (reply,) = client.pipeline(transaction=False).execute_command(*request).execute(raise_on_error=False)
    return isinstance(reply, Exception)


@pytest.mark.parametrize("shards", [2, 4])
def test_fix_recovers_a_synchronous_cluster_that_has_lost_half_of_its_shards(start_nodes, shards):
    survivor, *_ = nodes = create(start_nodes(2 * shards, "--sync-eligible", "yes"), replicas=1)
    until(lambda: all(execute(port, "INFO", "replication")["sync_voters"] == shards for port in nodes), "listed")
    execute(survivor, "SET", KEY_IN_SLOT_0, "kept")
    primaries = list(nodes)[shards // 2 : shards]
    replicas = [port for port in nodes if execute(port, "ROLE")[2] in primaries]
    importer, owner = list(nodes)[shards // 2 - 1], primaries[0]
    execute(importer, "CLUSTER", "SETSLOT", 12182, "IMPORTING", get_id(owner))
    execute(owner, "SET", KEY_IN_SLOT_12182, "moved")
    execute(owner, "CLUSTER", "SETSLOT", 12182, "MIGRATING", get_id(importer))
    execute(owner, "MIGRATE", "127.0.0.1", importer, KEY_IN_SLOT_12182, 0, 5000)
    for port in primaries:
        kill(nodes[port])
    until(lambda: is_refused(survivor, "DBSIZE"), "without a majority")
    command = ("fix", survivor, "--fix-with-unreachable-primaries", "--yes")
    assert "TAKEOVER" in run(*command, status=1).stderr
    for port in replicas:
        kill(nodes[port])
    until(lambda: run("fix", survivor, status=1).output.count("reassigns its slots") == len(primaries), "reported as down")
    errors = run(*command, status=1).stderr
    assert "the repairs are done" in errors, errors
    for port in (*replicas, *primaries):
        run("forget", survivor, port, "--yes")
    run("check", survivor, "--wait", 10)
    until(lambda: not is_refused(importer, "SET", f"{{{KEY_IN_SLOT_12182}}}", 1), "writable")
    assert execute(survivor, "EXISTS", KEY_IN_SLOT_0) and execute(importer, "EXISTS", KEY_IN_SLOT_12182)


def test_set_timeout_fails_if_the_configuration_file_cannot_be_written(disk, tmp_path):
    port, path = find_free_port_range(1), tmp_path / "disk" / "redis.conf"
    path.write_text(f"port {port}\ncluster-enabled yes\ndir {tmp_path}\n")
    with ServerRun("hashslot", tmp_path, str(path)).wait_until_ready():
        disk.fill()
        assert "No space left" in run("set-timeout", port, 4321, status=1).output
        disk.free()
        run("set-timeout", port, 4321)
    assert "cluster-node-timeout 4321" in path.read_text()


@pytest.mark.parametrize("command", ["set-timeout {} 4321", "call {} CONFIG SET timeout 100"])
def test_command_for_all_nodes_fails_if_one_dies(start_nodes, monkeypatch, command):
    first, second = nodes = create(start_nodes(2))
    inject(monkeypatch, call.RemoteCluster, "refresh", lambda: kill(nodes[second]))
    assert f"{second}: (error)" in run(*command.format(first).split(), status=1).output


def test_dismiss_discarded_fails_while_the_node_with_the_set_is_dead(start_nodes, monkeypatch):
    loser, claimant = nodes = create(start_nodes(2, "--cluster-allow-replica-migration", "no"))
    execute(loser, "SET", KEY_IN_SLOT_0, "only here")
    discard_first_half(claimant)
    inject(monkeypatch, discarded_commands, "confirm_plan", interrupt)
    run("dismiss-discarded", claimant, "--yes", status=130)
    inject(monkeypatch, discarded_commands, "confirm_plan", lambda: kill(nodes[loser]))
    assert "Deleted" not in run("dismiss-discarded", claimant, "--yes", status=1).output
    assert "may still keep some" in run("dismiss-discarded", claimant, "--yes", status=1).output


def test_lab_fails_if_its_recording_cannot_be_continued(start_nodes, tmp_path):
    (port,), path = create(start_nodes(1)), tmp_path / "recording.jsonl"
    lab = [*COMMAND, "lab", f"127.0.0.1:{port}", "--json", "--record", path]
    command = ["bash", "-c", 'ulimit -f 24; PYTHONDONTWRITEBYTECODE=1 exec "$@"', "bash", *lab]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 2 and "File too large" in done.stderr and "Traceback" not in done.stderr
    assert list(read_frames(path))
