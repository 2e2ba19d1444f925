"""An atomic migration forwards the writes to its slots, and no command without keys that happens to follow one."""

import pytest

from hashslot.cluster.resharding.migration import Stage
from hashslot.cluster.slots import key_slot
from tests.support.fakes.machines import ME, B, C
from tests.support.simulated.shards import Shards

SLOT = key_slot(b"b")
LIBRARY = "#!lua name=library\nredis.register_function('one', function() return 1 end)"


@pytest.mark.parametrize(
    "request_text", ["function flush", "FUNCTION DELETE library", f"CLUSTER SETSLOT 16000 IMPORTING {C}"]
)
def test_command_without_keys_does_not_reach_the_target(request_text):
    world = Shards()
    world.advance(3000)
    for node_id in (ME, B):
        world.query(node_id, "FUNCTION", "LOAD", LIBRARY)
    world.query(ME, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 0, SLOT, "NODE", B)
    job = world.nodes[ME].node.migrations.jobs[0]
    world.scheduler.run_until(lambda: job.stage is Stage.REPLICATING)
    world.start(ME, "xgroup", "create", "b", "group", 0, "MKSTREAM")
    world.start(ME, *request_text.split())
    world.advance(1000)
    assert job.stage is Stage.SUCCESS
    assert world.query(B, "XINFO", "GROUPS", "b") and world.query(B, "FCALL", "one", 0) == 1
    assert not world.nodes[B].node.cluster.slotmap.importing
