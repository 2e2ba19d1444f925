"""A directory and Compose volumes of version 0.7.0 become synchronous with their data, and its backup is restored.

That version ran two clusters on the native engine, and `hashslot cluster restore` gave each the backup of 0.6.0. Logs and
locks were left out.

| Directory | Origin |
|---|---|
| cluster | `hashslot up --port 19421 --dir cluster --cluster-node-timeout 3000`. All nodes got SIGKILL at once. |
| compose | The entry point, with the Compose file's command and variables, as plain processes on 127.0.7.1 to 127.0.7.6. |
| | All nodes got SIGTERM. |
| backup | `hashslot cluster backup` of a new cluster with the same keys. |
"""

import os
import shutil
import signal
from contextlib import ExitStack

import pytest
from redis.cluster import RedisCluster

from hashslot.node.persistence.storage import get_written_aof_storage
from tests.support.admin_tool import run
from tests.support.processes.polling import until
from tests.support.processes.up import UpProcess, is_alive
from tests.system.released.stored_clusters import CONTENTS, WITH_NEW_KEY, call, check_cluster, start_member
from tests.system.released.versions import get_directory

pytestmark = pytest.mark.real

STORED = get_directory("0.7.0")
PORTS = range(19421, 19427)
COMPOSE_PORTS = range(19431, 19437)
COMPOSE_COMMAND = ["--cluster-node-timeout", "5000", "--appendonly", "yes"]
NOTICE = "becomes synchronous"


def check_synchronous(ports, expected):
    def count_states():
        infos = [call(port, "INFO", "replication") for port in ports]
        return [sum(b"sync_state:%s" % state in info for info in infos) for state in (b"active", b"in-sync")]

    until(lambda: count_states() == [3, 3], "synchronous", 40)
    assert {call(port, "CONFIG", "GET", "appendfsync")[1] for port in ports} == {b"always"}
    check_cluster(ports, expected)


def write_and_lose_power(ports, directory):
    """Write a key, kill all nodes, and make their files in `directory` stem from an earlier boot of the machine."""
    with RedisCluster("127.0.0.1", ports[0]) as client:
        client.set("{b}new", "upgraded")
        pids = [info["process_id"] for info in client.info("server", target_nodes=client.ALL_NODES).values()]
    for pid in pids:
        os.kill(pid, signal.SIGKILL)
    until(lambda: not any(map(is_alive, pids)), "killed")
    for path in directory.glob("*/nodes.conf"):
        path.write_text(path.read_text().replace(get_written_aof_storage(), "aof-earlier-boot"))


def test_directory_becomes_synchronous_and_then_survives_a_power_loss(tmp_path):
    directory = shutil.copytree(STORED / "cluster", tmp_path / "cluster")
    line = "--dir", str(directory), "--cluster-node-timeout", "3000"
    with UpProcess(*line, port=PORTS[0]) as cluster:
        assert NOTICE in cluster.text() and "Synchronous: no acknowledged write is lost" in cluster.text()
        check_synchronous(PORTS, CONTENTS)
        write_and_lose_power(PORTS, directory)
    with UpProcess(*line, port=PORTS[0]) as cluster:
        assert NOTICE not in cluster.text()
        check_synchronous(PORTS, WITH_NEW_KEY)


def test_compose_volumes_become_synchronous_and_then_survive_a_power_loss(tmp_path, capsys):
    volumes = shutil.copytree(STORED / "compose", tmp_path / "compose")
    for expected, notices in ((CONTENTS, len(COMPOSE_PORTS)), (WITH_NEW_KEY, 0)):
        with ExitStack() as stack:
            for port in COMPOSE_PORTS:
                stack.enter_context(start_member(volumes, COMPOSE_PORTS, port, COMPOSE_COMMAND))
            assert capsys.readouterr().err.count(NOTICE) == notices
            check_synchronous(COMPOSE_PORTS, expected)
            write_and_lose_power(COMPOSE_PORTS, volumes)


def test_backup_is_restored():
    with UpProcess() as cluster:
        run("restore", f"127.0.0.1:{cluster.port}", STORED / "backup", "--yes")
        check_cluster(cluster.ports, CONTENTS)
