"""A synchronous cluster's directory and a lab recording written by version 0.2.0.dev2 still open, with all their contents.

`hashslot up --sync --nodes 4 --replicas 1 --port 19327 --dir cluster --cluster-node-timeout 3000` received half of
`contents.CLUSTER`, CLUSTER FAILOVER on port 19329, the other half, and SIGTERM. Logs, locks and `dump.rdb` were left out.

`lab.jsonl` is the start of `hashslot lab --load rate=100 --record lab.jsonl`, up to the end of the failover experiment.
"""

import shutil
from pathlib import Path

import pytest
import redis

from hashslot.cluster.startup.nodes_conf import format_nodes_conf, parse_nodes_conf
from tests.support.processes.polling import until
from tests.support.processes.up import UpProcess
from tests.system.released.contents import CLUSTER
from tests.system.released.recordings import check_replay

STORED = Path(__file__).with_name("of_0_2_0_dev2")
PROMOTED_ID = "385815ff773f954eac603811dfa472eecca16171"
DEMOTED_ID = "ebc40c0fd97b50bac28e45341e3133d635aba352"


@pytest.mark.parametrize("port", range(19327, 19331))
def test_nodes_conf_with_synchronous_state_is_written_back_unchanged(port):
    data = (STORED / "cluster" / str(port) / "nodes.conf").read_bytes()
    assert b" sync " in data and format_nodes_conf(parse_nodes_conf(data)) == data


@pytest.mark.real
def test_synchronous_cluster_starts_with_its_data_roles_and_in_sync_set(tmp_path):
    directory = shutil.copytree(STORED / "cluster", tmp_path / "cluster")
    with UpProcess("--dir", str(directory), nodes=4, port=19327):
        with redis.RedisCluster(host="127.0.0.1", port=19327) as client:
            assert [client.get(key) for _, key, _ in CLUSTER] == [value.encode() for _, _, value in CLUSTER]
            assert client.dbsize(target_nodes=redis.RedisCluster.PRIMARIES) == len(CLUSTER)
            assert client.set("new", "write")
        with redis.Redis(port=19329, decode_responses=True) as promoted:
            assert promoted.execute_command("CLUSTER MYID") == PROMOTED_ID
            until(lambda: promoted.info("replication")["sync_replica_ids"] == DEMOTED_ID, "with its replica in the set")
            info = promoted.info("replication")
            assert (info["role"], info["sync_state"]) == ("master", "active")
            assert info["sync_epoch"] >= 2, "the stored sync epoch was forgotten"


@pytest.mark.real
def test_lab_recording_replays_every_frame_of_its_experiment():
    frames = check_replay(STORED / "lab.jsonl")
    assert len(frames) == 63 and frames[0]["experiment"] is None
    assert (frames[-1]["experiment"]["name"], frames[-1]["experiment"]["state"]) == ("failover", "finished")
