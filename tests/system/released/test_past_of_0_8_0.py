"""The retained AOFs and the backup of version 0.8.0 are restored, also after the cluster has run in this version.

That version ran `hashslot up --dir past --cluster-node-timeout 3000`. Ten keys got the value 1, all AOFs were rewritten,
the keys got 2, the first shard failed over, and they got 3. `past_backup` was made then. FLUSHALL and `hashslot down`
followed. Logs and locks were left out.
"""

import shutil

import pytest
from redis.cluster import RedisCluster

from tests.support.admin_tool import run
from tests.support.faults.clocks import pass_second
from tests.support.processes.servers import start
from tests.support.processes.up import UpProcess
from tests.system.released.versions import get_directory

pytestmark = pytest.mark.real

STORED = get_directory("0.8.0")
MOMENTS = {"2027-01-08T18:22:16Z": b"1", "2027-01-08T18:22:26Z": b"2", "2027-01-08T18:22:34Z": b"3"}
KEYS = [f"key:{number}" for number in range(10)]


@pytest.fixture
def target(tmp_path):
    with start("hashslot", tmp_path) as server:
        yield server


def restore(target, *source):
    target.client.flushall()
    run("restore", target.address, *source, "--yes")
    return target.client.mget(KEYS)


def test_each_moment_and_the_backup_are_restored(target):
    for moment, value in MOMENTS.items():
        assert restore(target, STORED / "past", "--until", moment) == [value] * 10
    assert restore(target, STORED / "past") == [None] * 10
    assert restore(target, STORED / "past_backup") == [b"3"] * 10


def test_time_after_the_last_timestamp_is_refused(target):
    target.client.flushall()
    output = run("restore", target.address, STORED / "past", "--until", "2027-01-08T18:23:00Z", "--yes", status=1).output
    assert "may be an old copy" in output


def test_moments_of_both_versions_are_restored_after_an_upgrade(target, tmp_path):
    shutil.copytree(STORED / "past", data := tmp_path / "data")
    with UpProcess("--dir", str(data)) as cluster, RedisCluster("127.0.0.1", cluster.port) as client:
        client.mset_nonatomic(dict.fromkeys(KEYS, 4))
        moments = MOMENTS | {pass_second(): b"4"}
        run("call", cluster.port, "BGREWRITEAOF")
        client.flushall()
        for moment, value in moments.items():
            assert restore(target, data, "--until", moment) == [value] * 10
