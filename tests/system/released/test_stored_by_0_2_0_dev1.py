"""A cluster directory and a lab recording written by version 0.2.0.dev1 still open, with all their contents.

`hashslot up --nodes 4 --replicas 1 --port 19317 --dir cluster --cluster-node-timeout 3000` received half of
`contents.CLUSTER`, BGREWRITEAOF, the other half, CLUSTER FAILOVER on port 19319, and SIGTERM. Logs, locks and `dump.rdb`
were left out, so the data can only come from the AOF.

`lab.jsonl` is three seconds of `hashslot lab --nodes 3 --port 0 --record lab.jsonl`.
"""

import shutil
from pathlib import Path

import pytest
import redis

from tests.support.processes.up import UpProcess
from tests.system.released.contents import CLUSTER
from tests.system.released.recordings import check_replay

pytestmark = pytest.mark.real

STORED = Path(__file__).with_name("of_0_2_0_dev1")


def test_cluster_directory_starts_with_its_data_roles_and_options(tmp_path):
    directory = shutil.copytree(STORED / "cluster", tmp_path / "cluster")
    with UpProcess("--dir", str(directory), nodes=4, port=19317):
        with redis.RedisCluster(host="127.0.0.1", port=19317) as client:
            assert [client.get(key) for _, key, _ in CLUSTER] == [value.encode() for _, _, value in CLUSTER]
            assert client.dbsize(target_nodes=redis.RedisCluster.PRIMARIES) == len(CLUSTER)
        with redis.Redis(port=19319, decode_responses=True) as promoted:
            assert promoted.execute_command("CLUSTER MYID") == "b0b22897c79ea83cbb3edab4356d0e216b312f70"
            assert promoted.role()[0] == "master"
            assert promoted.config_get("cluster-node-timeout") == {"cluster-node-timeout": "3000"}


def test_lab_recording_replays_every_frame():
    assert len(check_replay(STORED / "lab.jsonl")) == 15
