"""A directory and Compose volumes of version 0.8.0 keep their data and their users, and its backup is restored.

That version ran two synchronous clusters on the native engine. `hashslot cluster restore` gave each the backup of 0.7.0,
and `hashslot cluster call` created the user `app`. Logs and locks were left out.

| Directory | Origin |
|---|---|
| cluster | `hashslot up --port 19441 --dir cluster --cluster-node-timeout 3000`. All processes got SIGKILL at once. |
| compose | The entry point, with the Compose file's command and variables, as plain processes on 127.0.7.1 to 127.0.7.6. |
| | All nodes got SIGTERM. |
| backup | `hashslot cluster backup` of the first cluster. |
"""

import shutil
from contextlib import ExitStack

import pytest
from redis.cluster import RedisCluster
from redis.exceptions import NoPermissionError

from hashslot import plan
from tests.support.admin_tool import run
from tests.support.processes.polling import until
from tests.support.processes.up import UpProcess
from tests.system.released.stored_clusters import (
    CONTENTS,
    WITH_NEW_KEY,
    call,
    check_cluster,
    check_synchronous,
    start_member,
    write_and_lose_power,
)
from tests.system.released.versions import get_directory

pytestmark = pytest.mark.real

STORED = get_directory("0.8.0")
PORTS = range(19441, 19447)
COMPOSE_PORTS = range(19451, 19457)
COMPOSE_COMMAND = ["--cluster-node-timeout", "5000", "--appendonly", "yes"]


def check_user(ports):
    """Assert that each node admits the stored user, and only to its own keys."""
    for port in ports:
        until(lambda port=port: call(port, "AUTH", "app", "app-secret"), "admitting the user")
    with RedisCluster("127.0.0.1", ports[0], username="app", password="app-secret") as client:
        assert client.get("{b}missing") is None
        with pytest.raises(NoPermissionError):
            client.get("other")


def test_directory_keeps_its_data_and_users_and_then_survives_a_power_loss(tmp_path):
    directory = shutil.copytree(STORED / "cluster", tmp_path / "cluster")
    for expected in (CONTENTS, WITH_NEW_KEY):
        with UpProcess("--dir", str(directory), "--cluster-node-timeout", "3000", port=PORTS[0]):
            check_synchronous(PORTS, expected)
            check_user(PORTS)
            write_and_lose_power(PORTS, directory)


def test_compose_volumes_keep_their_data_and_users_and_then_survive_a_power_loss(tmp_path):
    volumes = shutil.copytree(STORED / "compose", tmp_path / "compose")
    for expected in (CONTENTS, WITH_NEW_KEY):
        with ExitStack() as stack:
            for port in COMPOSE_PORTS:
                stack.enter_context(start_member(volumes, COMPOSE_PORTS, port, COMPOSE_COMMAND))
            check_synchronous(COMPOSE_PORTS, expected)
            check_user(COMPOSE_PORTS)
            write_and_lose_power(COMPOSE_PORTS, volumes)


def test_backup_is_restored():
    with UpProcess() as cluster:
        run("restore", f"127.0.0.1:{cluster.port}", STORED / "backup", "--yes")
        check_cluster(cluster.ports, CONTENTS)


def test_backup_gives_plan_the_keys_of_each_primary():
    current = plan.run(STORED / "backup").current
    assert dict(zip(current.nodes, [shard.keys for shard in current.per_shard], strict=True)) == {
        "127.0.0.1:19441": 14,
        "127.0.0.1:19442": 7,
        "127.0.0.1:19443": 11,
    }
