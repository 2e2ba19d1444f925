"""A restarted node that had granted slots to another holds writes to them until it knows the outcome."""

from __future__ import annotations

from random import Random

import pytest

from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.nodes_conf import format_nodes_conf, parse_nodes_conf
from hashslot.cluster.resharding.migration import TAKEOVER_WINDOW_MS
from hashslot.cluster.slotmap import SlotGrant
from hashslot.cluster.slots import key_slot
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import NodeFlag
from hashslot.gossip.sync_status import SyncStage
from hashslot.node.engine.executor import Postponed
from tests.support.fakes.machines import ME, NOW, SETTINGS, B, D, make_saved_state, primary, replica
from tests.support.harness import Harness, make_single_node_cluster

NAME, GONE = "f" * 40, NodeId("b" * 40)
SLOT = key_slot(b"k")


def test_writes_to_granted_slots_wait_until_the_grant_cannot_be_used() -> None:
    cluster = make_single_node_cluster()
    cluster.slotmap.grants[NAME] = SlotGrant(NAME, GONE, ((SLOT, SLOT),))
    node = Harness(cluster=cluster)
    node.node.migrations.resume_after_restart()
    (job,) = node.node.migrations.jobs
    assert job.name == NAME and str(job.stage) == "failover-granted"
    with pytest.raises(Postponed):
        node.run("SET", "k", "v")
    assert node.run("SET", "elsewhere", "v") and node.run("GET", "k") is None
    watched = node.node.migrations.slow_path_slots
    assert watched[SLOT] and sum(watched) == 1, "the native engine serves the other slots"
    node.advance(2 * TAKEOVER_WINDOW_MS - 1)
    node.node.migrations.tick()
    assert str(job.stage) == "failover-granted", "the target may still be taking over"
    for _ in range(5):
        node.advance(500)
        node.node.migrations.tick()
    assert str(job.stage) == "failed" and not node.node.migrations.paused_slots and not any(watched)
    assert not cluster.slotmap.grants and not cluster.saved_state().grants
    assert node.run("SET", "k", "v")


def test_synchronous_shard_also_holds_reads_of_granted_slots() -> None:
    cluster = make_single_node_cluster()
    cluster.slotmap.grants[NAME] = SlotGrant(NAME, GONE, ((SLOT, SLOT),))
    node = Harness(cluster=cluster)
    node.node.migrations.resume_after_restart()
    cluster.sync.stage = SyncStage.ACTIVE
    for request in (("GET", "k"), ("EVAL_RO", "return redis.call('get', KEYS[1])", "1", "k")):
        with pytest.raises(Postponed):
            node.run(*request)
    assert node.run("GET", "elsewhere") is None and node.run("PING")
    assert node.run("MULTI") and node.run("GET", "k")
    with pytest.raises(Postponed):
        node.run("EXEC")


def test_replica_hides_the_keys_of_its_primarys_import_again_after_a_restart() -> None:
    def start(saved):
        redis = Harness(cluster=ClusterMachine.from_saved(saved, SETTINGS, Random(1), now_ms=NOW))
        redis.node.migrations.resume_after_restart()
        redis.client.mark_as_primary()
        return redis

    redis = start(make_saved_state(primary(ME, 1), primary(B, 2), replica(D, ME, NodeFlag.MYSELF)))
    redis.run("CLUSTER", "SYNCSLOTS", "ESTABLISH", "SOURCE", B, "NAME", NAME, "SLOTSRANGE", SLOT, SLOT)
    redis = start(parse_nodes_conf(format_nodes_conf(redis.node.cluster.saved_state())))
    assert set(redis.node.databases[0].hidden) == {SLOT}
    redis.run("CLUSTER", "SYNCSLOTS", "FINISH", "STATE", "success", "NAME", NAME)
    assert not redis.node.databases[0].hidden and not redis.node.cluster.saved_state().mirrored_imports
