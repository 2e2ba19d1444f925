"""The permissions that the source of an atomic migration needs on the target."""

import pytest

from hashslot.cluster.resharding.migration import Stage
from hashslot.cluster.slots import key_slot
from tests.support.fakes.machines import ME, B
from tests.support.simulated.shards import Shards


@pytest.mark.parametrize("is_allowed", [True, False])
def test_migration_needs_only_syncslots(is_allowed):
    world, slot = Shards(), key_slot(b"b")
    world.advance(3000)
    world.query(B, "ACL", "SETUSER", "node", "on", ">x", *["+cluster|syncslots"] * is_allowed)
    world.query(ME, "CONFIG", "SET", "masteruser", "node", "masterauth", "x")
    world.query(ME, "SET", "b", 1)
    world.query(ME, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", B)
    world.advance(3000)
    denied = {entry[entry.index(b"object") + 1] for entry in world.query(B, "ACL", "LOG")}
    assert denied == (set() if is_allowed else {b"cluster|syncslots"})
    assert (world.nodes[ME].node.migrations.jobs[0].stage is Stage.SUCCESS) == is_allowed
    assert is_allowed or "cluster|syncslots" in str(world.query(ME, "CLUSTER", "GETSLOTMIGRATIONS"))
