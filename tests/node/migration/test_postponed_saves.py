"""No file has keys that go with a mark which nodes.conf lacks, and what a key-by-key move postpones follows soon."""

from pathlib import Path

import pytest

from hashslot.cluster.ownership.pacing import SAVE_PERIOD_MS
from hashslot.cluster.slots import key_slot
from hashslot.cluster.startup.nodes_conf import parse_nodes_conf
from tests.support.fakes.machines import ME, B, D
from tests.support.simulated.saving import wait_for_save
from tests.support.simulated.shards import Shards

SLOT = key_slot(b"c")


def start_import(**settings):
    world = Shards(repl_diskless_sync_delay="0", **settings)
    world.advance(3500)
    world.query(ME, "CLUSTER", "SETSLOT", SLOT, "IMPORTING", B)
    return world


def has_saved_mark(world, node_id):
    return SLOT in parse_nodes_conf(Path(world.nodes[node_id].node.config.dir, "nodes.conf").read_bytes()).importing


@pytest.mark.parametrize("settings", [{"appendonly": "yes"}, {"sync_eligible": "yes"}], ids=str)
def test_mark_is_saved_at_once_with_the_aof_and_in_synchronous_mode(settings):
    """Safety rule: No file has keys that go with a mark which nodes.conf lacks (`pacing.py`). Otherwise a restarted
    target discards the keys that it has imported.
    """
    world = start_import(**settings)
    assert has_saved_mark(world, ME) and has_saved_mark(world, D)


@pytest.mark.parametrize("node_id", [ME, D], ids=["primary", "replica"])
@pytest.mark.parametrize("request_", ["SAVE", "BGSAVE", "CONFIG SET appendonly yes", "PING"])
def test_mark_is_saved_before_any_keys_and_otherwise_within_a_second(request_, node_id):
    """Safety rule: see `test_mark_is_saved_at_once_with_the_aof_and_in_synchronous_mode`."""
    world = start_import()
    assert not has_saved_mark(world, node_id)
    world.send(node_id, request_)
    world.advance(SAVE_PERIOD_MS + 200 if request_ == "PING" else 150)
    assert has_saved_mark(world, node_id)
    wait_for_save(world, world.nodes[node_id])


def test_mark_is_saved_when_the_bus_closes_at_shutdown():
    world = start_import()
    world.nodes[ME].io.bus.close()
    assert has_saved_mark(world, ME)
