"""A replica follows its primary's slot imports, whatever it knows itself of the job and of the slots' owners."""

from random import Random

import pytest

from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.startup.nodes_conf import format_nodes_conf, parse_nodes_conf
from hashslot.gossip.messages import NodeFlag
from hashslot.node.state.client import SlowPathFlags
from tests.support.fakes.machines import ME, NOW, SETTINGS, B, C, D, make_saved_state, primary, replica
from tests.support.harness import Harness

NAME = "f" * 40


@pytest.fixture
def redis():
    saved = make_saved_state(primary(ME, 1), primary(B, 2), primary(C, 3), replica(D, ME, NodeFlag.MYSELF))
    return Harness(cluster=ClusterMachine.from_saved(saved, SETTINGS, Random(1), now_ms=NOW))


def test_end_of_a_forgotten_import_is_no_error_in_the_replication_stream(redis):
    """A target that restarts from a rewritten AOF has no job, and its successor still reports the failure."""
    finish = ("CLUSTER", "SYNCSLOTS", "FINISH", "STATE", "failed", "NAME", NAME)
    assert redis.error(*finish) == "ERR No such slot migration job"
    redis.client.mark_as_primary()
    redis.run(*finish)
    assert not redis.node.migrations.jobs and not redis.node.databases[0].hidden


@pytest.mark.parametrize("outdated_owner", [C, None], ids=["another shard", "no owner"])
def test_replica_with_an_outdated_slot_map_mirrors_the_import(redis, outdated_owner):
    cluster = redis.node.cluster
    first = cluster.slotmap.ranges_of(B)[0][0]
    cluster.slotmap.assign(1 << first + 1, outdated_owner)
    redis.client.mark_as_primary()
    redis.run("CLUSTER", "SYNCSLOTS", "ESTABLISH", "SOURCE", B, "NAME", NAME, "SLOTSRANGE", first, first + 1)
    redis.node.migrations.tick()
    assert set(redis.node.databases[0].hidden) == {first, first + 1}
    assert [each.job for each in cluster.saved_state().imports] == [NAME]
    redis.run("CLUSTER", "SYNCSLOTS", "FINISH", "STATE", "success", "NAME", NAME)
    assert not redis.node.databases[0].hidden and not cluster.saved_state().imports


@pytest.mark.parametrize("later_owner", [C, None], ids=["another shard", "no owner"])
def test_aof_loads_after_some_slots_of_its_import_have_moved_on(redis, later_owner):
    cluster = redis.node.cluster
    first = cluster.slotmap.ranges_of(ME)[0][0]
    cluster.slotmap.assign(1 << first + 1, later_owner)
    redis.client.mark_as_primary()
    redis.node.flags.set(SlowPathFlags.LOADING, True)
    redis.run("CLUSTER", "SYNCSLOTS", "ESTABLISH", "SOURCE", B, "NAME", NAME, "SLOTSRANGE", first, first + 1)
    redis.run("CLUSTER", "SYNCSLOTS", "FINISH", "STATE", "success", "NAME", NAME)
    assert redis.client.replay_error is None and not redis.node.databases[0].hidden


def test_replica_hides_the_keys_of_its_primarys_import_again_after_a_restart():
    def start(saved):
        redis = Harness(cluster=ClusterMachine.from_saved(saved, SETTINGS, Random(1), now_ms=NOW))
        redis.node.migrations.resume_after_restart()
        redis.client.mark_as_primary()
        return redis

    redis = start(make_saved_state(primary(ME, 1), primary(B, 2), replica(D, ME, NodeFlag.MYSELF)))
    redis.run("CLUSTER", "SYNCSLOTS", "ESTABLISH", "SOURCE", B, "NAME", NAME, "SLOTSRANGE", 9000, 9000)
    redis = start(parse_nodes_conf(format_nodes_conf(redis.node.cluster.saved_state())))
    assert set(redis.node.databases[0].hidden) == {9000}
    redis.run("CLUSTER", "SYNCSLOTS", "FINISH", "STATE", "success", "NAME", NAME)
    assert not redis.node.databases[0].hidden and not redis.node.cluster.saved_state().imports
