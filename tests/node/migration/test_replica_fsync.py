"""An atomic import is on the disks of the target's whole shard before the source gives up its keys."""

from __future__ import annotations

from unittest.mock import patch

import pytest

from hashslot.cluster.slots import key_slot
from tests.support.fakes.machines import ME, C, D
from tests.support.simulated.shards import Shards


@pytest.mark.parametrize("is_synchronous", ["no", "yes"])
def test_target_takes_the_slots_only_after_its_replica_has_fsynced(is_synchronous):
    shards = Shards(appendonly="yes", appendfsync="no", repl_diskless_sync_delay="0", sync_eligible=is_synchronous)
    shards.advance(6000)
    shards.query(C, "SET", "a", 1)
    slot, writer = key_slot(b"a"), shards.nodes[D].node.aof.writer
    with patch.object(writer, "start_sync"):
        shards.query(C, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", ME)
        shards.advance(1500)
        assert shards.query(C, "GET", "a") == b"1"
    writer.start_sync()
    shards.advance(500)
    assert shards.query(ME, "GET", "a") == b"1"
