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

import shutil
from contextlib import ExitStack

import pytest

from tests.support.admin_tool import run
from tests.support.processes.up import UpProcess
from tests.system.released.stored_clusters import (
    CONTENTS,
    WITH_NEW_KEY,
    check_cluster,
    check_synchronous,
    start_member,
    write_and_lose_power,
)
from tests.system.released.versions import get_directory

pytestmark = pytest.mark.real

STORED = get_directory("0.7.0")
PORTS = range(19421, 19427)
COMPOSE_PORTS = range(19431, 19437)
COMPOSE_COMMAND = ["--cluster-node-timeout", "5000", "--appendonly", "yes"]
NOTICE = "becomes synchronous"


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
