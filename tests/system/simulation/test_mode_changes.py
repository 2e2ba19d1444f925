"""A synchronous cluster stays so until an operator turns the mode off, which can be undone at any time."""

import pytest
from msgspec.structs import replace

from hashslot.cluster.events import ClusterError
from hashslot.cluster.ownership.setslot import SetSlotRequest, SlotAction
from hashslot.cluster.slotmap import SlotGrant
from tests.system.simulation.shards import LONG_MS, TIMEOUT_MS, Shard, add_primaries, move_slots, serves


def set_slot(host, action: SlotAction, peer) -> None:
    host.apply_effects(host.cluster.operations.set_slot(SetSlotRequest(0, action, peer.id), False, host.now_ms))


def turn_off_without_replica(shard: Shard) -> None:
    """Stop the replica, turn the mode off, write, and restart the other nodes."""
    for host in shard.world.hosts:
        host.durable = True
        host.settings = replace(host.settings, sync_eligible=False)
    shard.replica.kill()
    shard.configure(sync_eligible=False)
    shard.world.run(TIMEOUT_MS)
    assert shard.write(shard.primary, TIMEOUT_MS)
    for host in shard.world.list_running_nodes():
        host.kill()
        host.start()
    shard.world.run_until(lambda: serves(shard.primary), LONG_MS)


@pytest.mark.parametrize("settings", [{"sync_eligible": False}, {"target_sync_replicas": 0}, {"has_aof": False}], ids=str)
def test_no_slot_moves_to_a_shard_that_would_not_keep_the_promise(shard: Shard, settings) -> None:
    """Safety rule: No slot moves to a shard that would not keep the promise (`slot_targets.py`). Otherwise a new node
    with the default settings loses its keys in a restart.
    """
    source, (target,) = shard.primary, add_primaries(shard, 1)
    shard.configure(target, **settings)
    shard.world.run(500)
    for host, action, peer in (
        (target, SlotAction.IMPORTING, source),
        (source, SlotAction.MIGRATING, target),
        (source, SlotAction.NODE, target),
    ):
        with pytest.raises(ClusterError, match="Give it sync-eligible yes and appendonly yes"):
            set_slot(host, action, peer)
    with pytest.raises(ClusterError, match="could lose the writes"):
        source.cluster.operations.grant_slots(SlotGrant("a" * 40, target.id, ((0, 0),)), source.now_ms)
    shard.configure(target, sync_eligible=True, target_sync_replicas=-1, has_aof=True)
    shard.world.run(500)
    move_slots(source, target, [(0, 0)])


def test_slots_move_to_any_shard_once_their_owner_has_left_the_mode(shard: Shard) -> None:
    (target,) = add_primaries(shard, 1)
    shard.configure(shard.primary, target, sync_eligible=False)
    shard.world.run(500)
    move_slots(shard.primary, target, [(0, 0)])


def test_replica_that_has_missed_the_end_of_the_mode_syncs_again(shard: Shard) -> None:
    turn_off_without_replica(shard)
    shard.replica.start()
    shard.world.run_until(lambda: shard.has_all_acknowledged(shard.replica), TIMEOUT_MS)
    shard.world.run(500)
    shard.primary.kill()
    shard.world.run_until(lambda: serves(shard.replica), LONG_MS)


def test_replica_that_has_missed_the_end_of_the_mode_is_not_elected_with_its_old_data(shard: Shard) -> None:
    """Safety rule: Nodes keep exchanging sync epochs while the mode is off, and a vote follows the record of its end.
    Otherwise a replica that has missed the end never syncs, and is elected with old data. The mode cannot start again.
    """
    turn_off_without_replica(shard)
    shard.primary.kill()
    shard.world.run(2 * TIMEOUT_MS)
    shard.replica.start()
    shard.world.run(4 * TIMEOUT_MS)
    assert shard.replica.cluster.myself.is_replica
    shard.primary.start()
    shard.world.run_until(lambda: serves(shard.primary) and shard.has_all_acknowledged(shard.replica), LONG_MS)
