"""The Compose cluster opens the volumes of an earlier release, and keeps its data without one volume or after a kill.

The files in `tests/system/released/of_0_2_0_dev1/compose` were written by the entry point and nodes of 0.2.0.dev1, in six
containers with the command and environment of its Compose file. The keys `old:0` to `old:299` were set to their numbers,
node-3 replaced node-0 with CLUSTER FAILOVER, and the containers were stopped. That release wrote no AOF.
"""

import io
import os
import tarfile

import pytest
import redis

from hashslot.cluster.slots import key_slot
from hashslot.cluster.startup.nodes_conf import parse_nodes_conf
from tests.support.processes.polling import until
from tests.support.tools import IN_CI, ROOT, skip_or_fail

if not IN_CI:
    pytest.importorskip("testcontainers", reason="pip install testcontainers")

from tests.deploy.containers.compose import HOST, INSTALL, PORTS, ComposeCluster, six_nodes
from tests.support.containers.engine import Engine, compose_commands

pytestmark = pytest.mark.containers

STORED = ROOT / "tests/system/released/of_0_2_0_dev1/compose"
FILES_BY_SHARD = [("nodes.conf", "dump.rdb"), ("nodes.conf",), ("dump.rdb",)]
"""A clean stop leaves both files. Containers that were killed before their first snapshot have only nodes.conf."""
SLOTS_WITHOUT_SNAPSHOT = range(5461, 10923)


def fill_volumes(nodes: ComposeCluster) -> None:
    """Copy the stored files into the volumes, owned by the image's user."""
    for index in range(len(PORTS)):
        archive = io.BytesIO()
        with tarfile.open(fileobj=archive, mode="w") as tar:
            for name in FILES_BY_SHARD[index % 3]:
                data = (STORED / f"node-{index}" / name).read_bytes()
                entry = tarfile.TarInfo(name)
                entry.size, entry.uid, entry.gid = len(data), 10001, 10001
                tar.addfile(entry, io.BytesIO(data))
        assert nodes.container(index).put_archive("/data", archive.getvalue())


def test_old_volumes_open_and_writes_survive_killing_all_containers(engine: Engine, base: str, monkeypatch) -> None:
    monkeypatch.setenv("HASHSLOT_NO_PASSWORD", "yes")  # The upgrade step, for the first start only.
    program = compose_commands().get("v2") or skip_or_fail(INSTALL["v2"])
    old = {f"old:{number}": str(number) for number in range(300)}
    expected = {key: None if key_slot(key.encode()) in SLOTS_WITHOUT_SNAPSHOT else value for key, value in old.items()}
    saved = parse_nodes_conf((STORED / "node-0" / "nodes.conf").read_bytes())
    with six_nodes(engine, program, f"hashslot-test-volumes-{os.getpid()}", waits=True, prepare=fill_volumes) as nodes:
        for index in range(len(PORTS)):
            members = nodes.members(index)
            assert {port: member["node_id"] for port, member in members.items()} == {
                node.address.port: node.id for node in saved.nodes
            }
            assert members[7003]["slots"] == [["0", "5460"]], "the failover is remembered"
        with redis.RedisCluster(host=HOST, port=7000, decode_responses=True) as cluster:
            assert {key: cluster.get(key) for key in expected} == expected
            for number in range(100):
                expected[f"new:{number}"] = str(number)
                assert cluster.set(f"new:{number}", number)
        nodes.compose.run("kill")
        nodes.compose.down()
        monkeypatch.setenv("HASHSLOT_NO_PASSWORD", "")
        nodes.compose.run("up", "--wait")
        with redis.RedisCluster(host=HOST, port=7000, decode_responses=True) as cluster:
            assert {key: cluster.get(key) for key in expected} == expected


@pytest.mark.parametrize("sync", ["no", "yes"])
def test_removing_one_volume_loses_no_key(engine: Engine, base: str, sync: str) -> None:
    """Volumes are removed while the other nodes run, and while they do not."""
    program = compose_commands().get("v2") or skip_or_fail(INSTALL["v2"])
    expected = {f"key:{number}": str(number) for number in range(3000)}
    project = f"hashslot-test-lost-{os.getpid()}"
    # In each half: a founding primary, the replica that has just replaced it, and a replica.
    removals = [(0, True), (3, True), (4, True), (2, False), (5, False), (4, False)]
    with six_nodes(engine, program, project, waits=True, sync=sync) as nodes:
        with redis.RedisCluster(host=HOST, port=7000) as cluster:
            cluster.mset_nonatomic(expected)
        for index, do_others_run in removals:
            with nodes.node(index) as client:  # After a handover, only a replica would lose its volume.
                client.config_set("shutdown-on-sigterm", "default")
            if do_others_run:
                nodes.compose.run("rm", "--stop", "--force", f"node-{index}")
            else:
                nodes.compose.down()
            engine.client.volumes.get(f"{project}_node-{index}").remove()
            nodes.compose.run("up", "--wait", "--no-build")
            nodes.wait_healthy()
            until(lambda: sum(nodes.node(each).dbsize() for each in range(6)) == 2 * len(expected), "copied", 60)
            with redis.RedisCluster(host=HOST, port=7000, decode_responses=True) as cluster:
                assert cluster.mget_nonatomic(list(expected)) == list(expected.values())
