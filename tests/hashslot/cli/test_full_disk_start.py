"""`hashslot up`, the image and a node start on a full disk, if retained AOFs hold the room."""

import os
import socket
import time

import pytest
from click.testing import CliRunner

from deploy import entrypoint
from deploy.image.variables import Variables
from hashslot.cli.main import main
from hashslot.node.aof.retained_files import list_generations
from tests.support.faults.disks import SmallDisk
from tests.support.processes.cluster import ProcessCluster, key_in_shard
from tests.support.processes.polling import until
from tests.support.processes.ports import find_free_port_range
from tests.support.processes.server_run import client_of
from tests.support.tools import skip_or_fail

pytestmark = [pytest.mark.real, pytest.mark.filterwarnings("ignore:subprocess .* is still running")]


@pytest.fixture
def disk(tmp_path, monkeypatch):
    if os.geteuid():
        skip_or_fail("mounting a small disk needs root")
    with SmallDisk(tmp_path / "disk") as mounted:
        monkeypatch.setenv("HASHSLOT_RUN_DIR", str(tmp_path / "disk" / "run"))
        yield mounted


def run(*arguments):
    result = CliRunner().invoke(main, list(map(str, arguments)), catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return result.output


def retain_generations(ports, count):
    """Let the primaries at `ports` each retain `count` generations of 0.7 MB, in different seconds."""
    for _ in range(count):
        second = int(time.time())
        until(lambda second=second: int(time.time()) > second, "the next second")
        for shard, port in enumerate(ports):
            with client_of(port) as client:
                client.set(key_in_shard(shard), bytes(700_000))
                client.set(key_in_shard(shard), "kept")
                client.bgrewriteaof()
                until(lambda: not client.info("persistence")["aof_rewrite_in_progress"], "rewritten")


def count_retained(node_directory):
    return len(list_generations(node_directory / "appendonlydir")) - 1


def test_up_deletes_only_the_oldest_files_of_all_nodes(disk, tmp_path):
    data, port = tmp_path / "disk" / "data", find_free_port_range(3)
    ports = range(port, port + 3)
    try:
        run("up", "--detach", "--dir", data, "--port", port, "--nodes", 3, "--replicas", 0)
        retain_generations(ports, 4)
        run("down", "--dir", data)
        disk.fill()
        assert "oldest retained AOFs have been deleted" in run("up", "--detach", "--dir", data)
        for shard, each in enumerate(ports):
            with client_of(each) as client:
                assert client.set(key_in_shard(shard), "new", get=True) == b"kept"
        assert sorted(count_retained(data / str(each)) for each in ports) == [2, 2, 3]
    finally:
        run("down", "--dir", data)


@pytest.mark.parametrize("is_in_image", [False, True])
def test_node_deletes_only_its_oldest_files(disk, tmp_path, monkeypatch, is_in_image):
    settings = {"appendonly": "yes"}
    with ProcessCluster(tmp_path / "disk", ["hashslot"], primaries=1, slots=[(0, 16383)], settings=settings) as nodes:
        retain_generations([nodes.servers[0].port], 5)
        nodes.kill(0)
        disk.fill()
        if is_in_image:
            monkeypatch.setattr(entrypoint, "leave_root", lambda *_: None)
            monkeypatch.setattr(entrypoint, "write_target", lambda _: None)
            monkeypatch.setattr(entrypoint.members, "prepare_member", lambda *_: {})
            environ = {"HASHSLOT_DIR": str(nodes.directory_of(0)), "HASHSLOT_NO_PASSWORD": "yes"}
            entrypoint.prepare_member([], Variables(environ | {"HASHSLOT_MEMBERS": f"{socket.gethostname()}:7000"}))
            assert (nodes.directory_of(0) / "protection.json").stat().st_size
        nodes.restart(0)
        nodes.until_writable(0, b"other")
        assert nodes.execute(0, "GET", key_in_shard(0)) == b"kept"
        # The start needs the room of two, and the running node keeps that of a third free.
        until(lambda: count_retained(nodes.directory_of(0)) == 2, "two generations left")
