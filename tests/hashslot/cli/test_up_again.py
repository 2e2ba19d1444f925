"""`hashslot up` on a directory that it has used before: after changes, on other ports, and without the run directory."""

import json
import os
import re
import shutil
import signal
from pathlib import Path

import pytest
from click.testing import CliRunner
from redis.cluster import RedisCluster

from hashslot.changes.live_cluster import LiveCluster
from hashslot.cli.main import main
from hashslot.cli.output import describe_persistence
from hashslot.local.errors import LaunchError
from hashslot.local.launching import relocation
from hashslot.local.launching.cluster_setup import ClusterSetup
from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.records.run_directory import CLUSTER_LOCK_FILE, read_own_record, write_own_record
from hashslot.local.spec.options import NodeOptions
from hashslot.node.base.files import acquire_lock
from hashslot.node.runtime.configuration import read_config
from tests.support.processes.polling import until
from tests.support.processes.ports import find_free_port_range
from tests.support.processes.server_run import client_of
from tests.support.processes.up import is_alive

pytestmark = [
    pytest.mark.real,
    pytest.mark.filterwarnings("ignore:subprocess .* is still running"),
]
KEYS = {f"key {number}": b"%d" % number for number in range(100)}
EXPOSED = ["--protected-mode", "no"]


def run(*arguments, status=0):
    result = CliRunner().invoke(main, list(map(str, arguments)), catch_exceptions=False)
    assert result.exit_code == status, result.output
    return result.output


def execute(port, *request):
    with client_of(port) as client:
        return client.execute_command(*request)


def write_keys(port):
    with RedisCluster("127.0.0.1", port) as client:
        client.mset_nonatomic(KEYS)


def assert_has_keys(port):
    with RedisCluster("127.0.0.1", port) as client:
        assert client.mget_nonatomic(list(KEYS)) == list(KEYS.values())


@pytest.fixture
def data(tmp_path, monkeypatch):
    monkeypatch.setenv("HASHSLOT_RUN_DIR", str(tmp_path / "run"))
    yield tmp_path / "data"
    run("down", "--all")
    run("down", "--dir", tmp_path / "data")


@pytest.fixture
def port():
    return find_free_port_range(8)


def prepare(directory, **options):
    """Do to `directory` what `up` does before it starts a node, and return the setup and the notices."""
    setup = ClusterSetup(LaunchOptions(directory=directory, **options))
    try:
        return setup, " ".join(setup.prepare())
    finally:
        setup.lock.close()


@pytest.mark.parametrize("mode", [("--async",), ("--sync",)], ids=["asynchronous", "synchronous"])
def test_boot_line_undoes_no_change_and_an_outdated_aof_is_not_loaded(data, port, mode):
    line = ("up", "--detach", "--dir", data, "--port", port, "--shards", 1, "--replicas", 1, "--maxmemory", "40mb", *mode)
    run(*line)
    run("restart", "--maxmemory", "1gb", "--appendonly", "no", "--sync-eligible", "no", "--yes")
    run("scale", "--shards", 2, "--yes")
    write_keys(port)
    assert "already running" in run(*line)
    run("down")
    output = run(*line)
    assert re.search(r"--maxmemory, (--sync-eligible, )?--shards\.", output) and "Only snapshots" in output
    assert execute(port, "CONFIG GET", "maxmemory") == {"maxmemory": str(1 << 30)}
    run("down")
    output = run(*line, "--appendonly", "yes", "--json")
    assert "replace the stored values: --appendonly." in output
    assert_has_keys(port)


def test_directory_without_a_remembered_line_keeps_its_settings_and_says_so(data, port):
    prepare(data, nodes=2, port=port, options=["--maxmemory", "1gb"])
    manifest = json.loads((data / "cluster.json").read_text())
    del manifest["last_line"]
    (data / "cluster.json").write_text(json.dumps(manifest))
    prepare(data)
    for _ in range(2):
        setup, notices = prepare(data, nodes=1, options=["--maxmemory", "4mb"])
        assert (setup.settings.maxmemory, len(setup.children)) == (1 << 30, 2)
        assert "may have changed" in notices and "--maxmemory, --nodes" in notices
    assert prepare(data, options=["--maxmemory", "5mb"])[0].settings.maxmemory == 5 << 20


def test_larger_size_is_still_wanted_after_a_start_that_has_not_reached_it(data, port):
    prepare(data, nodes=1, port=port)
    for _ in range(2):
        assert len(prepare(data, nodes=2)[0].children) == 2


@pytest.mark.parametrize(
    ("options", "text"),
    [
        (["--appendonly", "yes", "--save", ""], "Data is persisted"),
        ([], "Only snapshots"),
        (["--save", "", "--shutdown-on-sigterm", "save"], "Only snapshots"),
        (["--save", ""], "NOT persisted"),
        (["--shutdown-on-sigterm", "nosave"], "NOT persisted"),
    ],
)
def test_message_about_persistence_follows_the_settings(options, text):
    assert text in describe_persistence(read_config(options), Path("data"))


def test_wildcard_address_gets_a_warning_unless_another_is_announced(data, port):
    assert "--cluster-announce-client-ipv4" in prepare(data, nodes=1, port=port, bind="0.0.0.0", options=EXPOSED)[1]
    assert "Warning" not in prepare(data, options=["--cluster-announce-client-ipv4", "127.0.0.2"])[1]


def test_missing_node_starts_with_the_stored_options_and_not_with_those_of_an_interrupted_restart(data, port):
    run("up", "--detach", "--dir", data, "--port", port, "--nodes", 2)
    write_keys(port)
    setup = ClusterSetup(LaunchOptions(directory=data))
    setup.load_running()
    setup.set_node_options(NodeOptions.parse(["--logfile", "missing/node.log"]))
    launcher, child = LiveCluster(setup, None), setup.children[1]
    pid = launcher.send_order("restart", child)[child.name]
    os.kill(pid, signal.SIGTERM)
    until(lambda: not launcher.fetch_pids()[child.name] and "started again" in run("logs"), "failed to start")
    run("up", "--dir", data)
    assert_has_keys(port)


def test_directory_alone_is_enough_to_find_change_and_stop_a_cluster(data, port, tmp_path):
    run("up", "--detach", "--dir", data, "--port", port, "--nodes", 1)
    shutil.rmtree(tmp_path / "run")
    run("scale", "--dir", data, "--replicas", 1, "--yes")
    (listed,) = json.loads(run("status", "--dir", data, "--json"))
    assert (len(listed["nodes"]), listed["command"]) == (2, "up --detach")
    assert "Ready to accept" in run("logs", "--dir", data, "--tail", 100)
    assert "Stopped" in run("down", "--dir", data)
    assert not is_alive(listed["pid"])
    assert "No such cluster" in run("down", "--dir", data)


@pytest.mark.skipif(not os.path.isdir("/proc/self"), reason="needs /proc")
def test_record_that_names_another_process_is_not_used(data):
    data.mkdir()
    with acquire_lock(data / CLUSTER_LOCK_FILE):
        write_own_record(data, {"pid": os.getppid()})  # As from a container, whose process IDs mean nothing here.
        assert read_own_record(data) == {}
        assert "another user, container" in run("down", "--dir", data, status=2)


@pytest.mark.parametrize("mode", [("--async",), ()], ids=["asynchronous", "synchronous"])
def test_stopped_copy_runs_on_other_addresses_beside_its_original(data, port, tmp_path, mode):
    run("up", "--detach", "--dir", data, "--port", port, "--shards", 2, "--replicas", 1, "--zones", 2, *mode)
    write_keys(port)
    run("down")
    shutil.copytree(data, tmp_path / "copy")
    run("up", "--detach", "--dir", data)
    assert "has moved" in run(
        "up", "--detach", "--dir", tmp_path / "copy", "--port", port + 4, "--bind", "0.0.0.0", *EXPOSED
    )
    assert_has_keys(port + 4)
    assert execute(port + 4, "INFO")["availability_zone"] == execute(port, "INFO")["availability_zone"]
    with RedisCluster("127.0.0.1", port + 4) as client:
        client.flushall()
    for first in (port, port + 4):
        assert sorted(execute(first, "CLUSTER NODES")) == [f"127.0.0.1:{first + index}" for index in range(4)]
    assert_has_keys(port)


def test_nodes_forget_the_address_that_they_no_longer_announce(data, port):
    line = (
        "up",
        "--detach",
        "--dir",
        data,
        "--port",
        port,
        "--nodes",
        2,
        *EXPOSED,
        "--bind",
        "0.0.0.0",
        "--cluster-announce-ip",
    )
    run(*line, "127.0.0.2")
    write_keys(port)
    run("down")
    setup, _ = prepare(data, options=["--cluster-announce-ip", "127.0.0.3"])
    assert all("127.0.0.2" not in (child.directory / "nodes.conf").read_text() for child in setup.children)
    run(*line, "127.0.0.3")
    assert_has_keys(port)


def test_interrupted_move_is_completed_by_the_next_start(data, port, monkeypatch):
    def fail(*arguments):
        raise OSError("No space left on device")

    prepare(data, nodes=3, port=port)
    with monkeypatch.context() as patch, pytest.raises(OSError, match="No space"):
        patch.setattr(relocation, "write_atomically", fail)
        prepare(data, port=port + 4, bind="127.0.0.2")
    setup, _ = prepare(data)
    assert [child.name for child in setup.children] == [f"127.0.0.2:{port + index}" for index in (4, 5, 6)]
    assert all("127.0.0.1" not in (child.directory / "nodes.conf").read_text() for child in setup.children)


def test_cluster_does_not_move_onto_its_own_ports_or_away_from_another_member(data, port):
    prepare(data, nodes=3, port=port)
    with pytest.raises(LaunchError, match="further from the old ports"):
        prepare(data, port=port + 1)
    manifest = json.loads((data / "cluster.json").read_text())
    shutil.rmtree(data / str(manifest["members"].pop()["port"]))
    (data / "cluster.json").write_text(json.dumps(manifest))
    with pytest.raises(LaunchError, match="cannot move"):
        prepare(data, port=port + 4)
    assert json.loads((data / "cluster.json").read_text()) == manifest


def test_new_node_gets_neither_the_identity_of_the_first_nor_a_deleted_user(data, port):
    run("up", "--detach", "--dir", data, "--port", port, "--nodes", 1, "--user", "former on >f")
    execute(port, "CONFIG SET", "cluster-announce-client-port", port, "cluster-announce-client-ipv4", "127.0.0.1")
    execute(port, "ACL DELUSER", "former")
    run("scale", "--shards", 2, "--yes")
    announced = execute(port + 1, "CONFIG GET", "cluster-announce-client-*")
    assert (announced["cluster-announce-client-port"], announced["cluster-announce-client-ipv4"]) == ("0", "127.0.0.1")
    assert execute(port + 1, "ACL USERS") == ["default"]


def test_scale_starts_no_node_if_the_slots_could_not_move_to_it(data, port):
    run("up", "--detach", "--dir", data, "--port", port, "--shards", 1, "--replicas", 1, "--sync", "--redis-version", "7.2")
    assert "--method classic" in run("scale", "--shards", 2, "--yes", status=1)
    assert len(execute(port, "CLUSTER NODES")) == 2
