"""An atomic import is on the disks of the target's whole shard before the source gives up its keys."""

from __future__ import annotations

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


def assert_import_awaits_fsync(shards, node_id):
    slot, writer = key_slot(b"a"), shards.nodes[node_id].node.aof.writer
    with patch.object(writer, "start_sync"):
        shards.query(C, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", ME)
        shards.advance(1500)
        assert shards.query(C, "GET", "a") == b"1"
    writer.flush()
    shards.advance(500)
    assert shards.query(ME, "GET", "a") == b"1"


@pytest.mark.parametrize("is_synchronous", ["no", "yes"])
def test_target_takes_the_slots_only_after_its_replica_has_fsynced(is_synchronous):
    assert_import_awaits_fsync(start_shards(sync_eligible=is_synchronous), D)


def test_replica_fsyncs_while_it_rewrites_after_a_full_sync():
    with patch.object(AofRewrite, "_on_slices_written"):
        shards = start_shards()
        assert shards.nodes[D].node.aof.lacks_synced_data
        assert_import_awaits_fsync(shards, D)


def test_target_fsyncs_while_it_writes_its_first_base():
    shards = start_shards()
    shards.query(ME, "CONFIG", "SET", "appendonly", "no")
    with patch.object(AofRewrite, "_on_slices_written"):
        shards.query(ME, "CONFIG", "SET", "appendonly", "yes")
        shards.advance(500)
        assert_import_awaits_fsync(shards, ME)


def test_replica_fsyncs_after_reconnecting_to_a_target_without_an_aof():
    shards = start_shards()
    shards.query(ME, "CONFIG", "SET", "appendonly", "no")
    silence = patch.object(shards.nodes[D].node.replication.replica_side, "send_ack")
    silence.start()
    shards.later(400, silence.stop)
    shards.query(ME, "CLIENT", "KILL", "TYPE", "replica")
    shards.advance(200)
    assert_import_awaits_fsync(shards, D)
