"""When a node rewrites nodes.conf: before it answers any change, and not for a SETSLOT that changes nothing."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import patch

from hashslot.cluster.nodes_conf import parse_nodes_conf
from hashslot.node.net import bus
from tests.support.fakes.machines import SLOTS, B, C
from tests.support.simulated.shards import Shards


def test_setslot_rewrites_the_file_only_if_it_changes_the_state() -> None:
    world, slot = Shards(), SLOTS[B][0]
    path = Path(world.nodes[B].node.config.dir, "nodes.conf")
    settled_ms = world.now_ms + 5000
    world.scheduler.run_until(lambda: world.now_ms >= settled_ms)

    def count_saves(*args: object) -> int:
        with patch.object(bus, "write_atomically", wraps=bus.write_atomically) as write:
            world.query(B, "CLUSTER", *args)
        return write.call_count

    assert count_saves("SETSLOT", slot, "MIGRATING", C) == 1
    assert parse_nodes_conf(path.read_bytes()).migrating == {slot: C}
    assert count_saves("SETSLOT", slot, "NODE", B) == 1
    assert not parse_nodes_conf(path.read_bytes()).migrating
    assert count_saves("SETSLOT", slot, "NODE", B) == 0
    assert count_saves("SETSLOT", slot, "STABLE") == 0
    assert count_saves("SAVECONFIG") == 1
