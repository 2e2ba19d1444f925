"""A synchronous cluster's directory, Compose volumes, a backup and a target file of version 0.5.0 still open.

That version ran two clusters on the Python engine. Each received `contents.LIBRARY` and `EVERY_TYPE`, and rewrote its AOFs.
Then the slot of {b} moved to the second shard, the fourth node replaced the first with `cluster failover`, and
`AFTER_REWRITE` followed. `contents.json` is what `read_contents` returned for both. Logs and locks were left out.

| Directory | Origin |
|---|---|
| cluster | `hashslot up --sync --cluster-node-timeout 3000 --port 19389 --dir cluster`. All processes got SIGKILL at once. |
| backup | `hashslot cluster backup` of that cluster. |
| compose | The entry point, with the Compose file's command and variables, but other ports. All nodes got SIGTERM. |
| target | `service.conf` has every directive. `replies.json` is from `hashslot node --target service.conf`. |

The members of `compose` were plain processes, which were given their host names and the addresses 127.0.5.1 to 127.0.5.6.
`tests/deploy/containers/test_compose_volumes.py` opens older volumes in real containers.
"""

import json
import os
import shutil
import signal
from pathlib import Path

import pytest

from hashslot.node.settings.target_file import load_target
from tests.support.admin_tool import run
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port
from tests.support.processes.up import UpProcess
from tests.system.released.replies import connect, send_all
from tests.system.released.stored_clusters import (
    CONTENTS,
    WITH_NEW_KEY,
    check_cluster,
    check_compose_volumes,
    find_second_shard,
    read_nodes_conf,
    start_node,
    write_new_key,
)

pytestmark = pytest.mark.real

STORED = Path(__file__).with_name("of_0_5_0")
SYNC_PORTS = range(19389, 19395)
COMPOSE_PORTS = range(19395, 19401)


def is_synchronous(cluster):
    for port in cluster.ports:
        with cluster.connect(port) as client:
            info = client.info("replication")
        assert info["sync_state"] in ("active", "in-sync"), info
        assert (info["sync_replicas"], info["sync_voters"]) == (1, 3), info
    return True


def test_synchronous_cluster_keeps_its_data_and_its_voters_elect_a_replica(tmp_path):
    directory = shutil.copytree(STORED / "cluster", tmp_path / "cluster")
    voters = read_nodes_conf(directory / str(SYNC_PORTS[0])).sync.voters
    assert len(voters.shards) == 3
    with UpProcess("--dir", str(directory), port=SYNC_PORTS[0]) as cluster:
        check_cluster(SYNC_PORTS, CONTENTS)
        until(lambda: is_synchronous(cluster), "in sync", 30)
        primary, replica = find_second_shard(SYNC_PORTS)
        pid = cluster.pid_of(primary)
        os.kill(pid, signal.SIGSTOP)
        try:
            write_new_key(replica)
        finally:
            os.kill(pid, signal.SIGCONT)
        until(lambda: is_synchronous(cluster), "in sync again", 30)

    # The second start reads what this version has made of the files.
    with UpProcess("--dir", str(directory), port=SYNC_PORTS[0]) as cluster:
        check_cluster(SYNC_PORTS, WITH_NEW_KEY)
        until(lambda: is_synchronous(cluster), "in sync", 30)
    assert [read_nodes_conf(directory / str(port)).sync.voters for port in SYNC_PORTS] == [voters] * 6


def test_compose_volumes_keep_their_nodes_and_data_at_new_addresses(tmp_path):
    check_compose_volumes(STORED / "compose", COMPOSE_PORTS, tmp_path)


def test_backup_is_restored_into_another_number_of_shards():
    with UpProcess("--replicas", "1", nodes=4) as cluster:
        run("restore", f"127.0.0.1:{cluster.port}", STORED / "backup", "--yes")
        check_cluster(cluster.ports, CONTENTS)


def test_target_file_refuses_and_allows_the_same_requests(tmp_path):
    path = STORED / "target" / "service.conf"
    target = load_target(path)
    assert (target.shards, target.tls) == (2, True)  # A single node applies neither.
    expected = json.loads(path.with_name("replies.json").read_text(encoding="utf-8"))
    port = free_port()
    arguments = ["node", "--port", str(port), "--dir", str(tmp_path), "--target", str(path)]
    with start_node(arguments, tmp_path / "log"), connect(port) as client:
        until(lambda: client.get("a") is None, "serving")
        assert send_all(client, [request for request, _ in expected]) == expected
