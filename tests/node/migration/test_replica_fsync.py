"""An atomic import is on the disks of the target's whole shard before the source gives up its keys."""

from unittest.mock import patch

import pytest

from hashslot.cluster.slots import key_slot
from hashslot.node.aof.rewrite import AofRewrite
from tests.support.fakes.machines import ME, C, D
from tests.support.simulated.shards import Shards


def start_shards(**settings):
    shards = Shards(appendonly="yes", appendfsync="no", repl_diskless_sync_delay="0", **settings)
    shards.advance(6000)
    shards.query(C, "SET", "a", 1)
    return shards


def assert_import_awaits_replica_fsync(shards):
    slot, writer = key_slot(b"a"), shards.nodes[D].node.aof.writer
    with patch.object(writer, "start_sync"):
        shards.query(C, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", ME)
        shards.advance(1500)
        assert shards.query(C, "GET", "a") == b"1"
    writer.flush()
    shards.advance(500)
    assert shards.query(ME, "GET", "a") == b"1"


@pytest.mark.parametrize("is_synchronous", ["no", "yes"])
def test_target_takes_the_slots_only_after_its_replica_has_fsynced(is_synchronous):
    """Safety rule: see `test_import_waits_for_a_replaced_primary_until_it_is_too_old_to_be_elected`."""
    assert_import_awaits_replica_fsync(start_shards(sync_eligible=is_synchronous))


@pytest.mark.parametrize("node_id", [ME, D], ids=["target", "replica"])
def test_import_awaits_an_aof_that_lacks_its_base(node_id):
    shards, slot = start_shards(), key_slot(b"a")
    aof = shards.nodes[node_id].node.aof
    with patch.object(AofRewrite, "_snapshot_slice", return_value=None):
        for value in ("no", "yes"):
            shards.query(node_id, "CONFIG", "SET", "appendonly", value)
        shards.advance(100)
        shards.query(C, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", ME)
        shards.advance(1500)
        assert shards.query(C, "GET", "a") == b"1"
    imported = aof.writer.appended
    shards.nodes[node_id].io.scheduler.start(aof.current_rewrite._snapshot_slice)
    shards.advance(1500)
    assert shards.query(ME, "GET", "a") == b"1" and aof.writer.synced >= imported


def test_replica_fsyncs_after_reconnecting_to_a_target_without_an_aof():
    shards = start_shards()
    shards.query(ME, "CONFIG", "SET", "appendonly", "no")
    silence = patch.object(shards.nodes[D].node.replication.replica_side, "send_ack")
    silence.start()
    shards.later(400, silence.stop)
    shards.query(ME, "CLIENT", "KILL", "TYPE", "replica")
    shards.advance(200)
    assert_import_awaits_replica_fsync(shards)
