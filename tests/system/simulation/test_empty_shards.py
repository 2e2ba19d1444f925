"""CLUSTER REPLICATE NO ONE, and failovers in shards without slots."""

import pytest

from hashslot.cluster import epochs, roles
from hashslot.cluster.events import ClusterError
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.ownership import transfers
from hashslot.cluster.ownership.setslot import SlotAction
from hashslot.cluster.slotmap import bits_to_slots
from hashslot.cluster.synchronous import in_sync_set
from hashslot.gossip.handover_status import Record
from hashslot.simulation.network import NetworkFaults
from tests.support.fakes.setslot import run_setslot
from tests.system.simulation.fault_nodes import SLOTS
from tests.system.simulation.fault_reshards import hand_over
from tests.system.simulation.shards import LONG_MS, TIMEOUT_MS, Shard, move_slots, serves

MODES = pytest.mark.parametrize("is_synchronous", [False, True])


def leave_shard(host) -> None:
    host.apply_effects(host.cluster.operations.leave_shard(host.now_ms))


def build_empty_shard(is_synchronous: bool):
    """Return a cluster, and a primary without slots with its two replicas."""
    shard = Shard(replicas=2, sync_eligible=is_synchronous)
    head, *replicas = [hosts[0] for hosts in shard.list_replicas()]
    leave_shard(head)
    shard.world.run(500)
    for replica in replicas:
        replica.apply_effects(replica.cluster.operations.replicate(head.id, True, replica.now_ms))
    shard.world.run(TIMEOUT_MS)
    return shard, head, *replicas


@MODES
def test_replica_that_has_left_is_in_a_new_shard_and_is_not_waited_for(is_synchronous: bool) -> None:
    """Safety rule: A replica that becomes an empty primary takes a new shard ID, and drops its sync epoch, open slots,
    imports and pending handovers (`roles.py`). Otherwise it commits a handover of slots that it does not own, or is given
    its old shard's slots.
    """
    shard = Shard(sync_eligible=is_synchronous)
    leave_shard(shard.replica)
    name = shard.replica.cluster.shard_name
    assert name != shard.primary.cluster.shard_name and not shard.replica.cluster.sync.held
    assert shard.write(shard.primary, TIMEOUT_MS // 2) and not in_sync_set.list_members(shard.primary.cluster)
    assert all(host.cluster.find_shard_primary(name).id == shard.replica.id for host in shard.world.hosts)
    shard.primary.pause()
    shard.world.run(4 * TIMEOUT_MS)
    assert not shard.replica.cluster.myself.slot_count


def test_all_nodes_agree_on_the_epoch_of_a_replica_that_has_left() -> None:
    shard = Shard()
    shard.fail_over(shard.replica)
    shard.world.run(TIMEOUT_MS)
    leave_shard(shard.primary)
    shard.world.run_until(shard.world.has_converged, 2 * TIMEOUT_MS)


def test_replica_that_leaves_commits_no_handover_of_its_old_shard_and_closes_its_slots() -> None:
    """Safety rule: see `test_replica_that_has_left_is_in_a_new_shard_and_is_not_waited_for`."""
    shard = Shard()
    cluster, slot = shard.replica.cluster, SLOTS[0]
    run_setslot(shard.primary, slot, SlotAction.MIGRATING, shard.voters[0])
    shard.world.run(200)
    cluster.handovers.pending[Record(slot, slot, 2, shard.voters[0].cluster.shard_name)] = shard.replica.now_ms
    assert cluster.slotmap.migrating and cluster.handovers.pending
    leave_shard(shard.replica)
    assert not cluster.slotmap.migrating and not cluster.saved_state().pending_handovers
    shard.world.run(TIMEOUT_MS)
    assert all(host.cluster.slotmap.owner_of(slot) == shard.primary.id for host in shard.world.hosts)


def test_member_that_has_lost_its_primary_does_not_leave_and_is_elected() -> None:
    """Safety rule: A member refuses CLUSTER REPLICATE NO ONE while it has lost its primary (`operations.py`). Otherwise
    the command, which resembles a promotion, erases the last copy.
    """
    shard = Shard()
    shard.primary.kill()
    shard.world.run(300)
    with pytest.raises(ClusterError, match="last copy"):
        leave_shard(shard.replica)
    shard.world.run(3 * TIMEOUT_MS)
    assert shard.write(shard.replica) and shard.has_all_acknowledged(shard.replica)


@MODES
@pytest.mark.parametrize("mode", list(FailoverMode))
def test_failover_without_slots_leaves_one_primary(is_synchronous: bool, mode: FailoverMode) -> None:
    """Liveness rule: A primary without slots is replaced on request. Its shard follows the promoted node with the higher
    epoch, which outbids a predecessor that returns with a higher one (`roles.py`). Otherwise the shard keeps two
    primaries.
    """
    shard, head, successor, sibling = build_empty_shard(is_synchronous)
    shard.fail_over(successor, mode)
    shard.world.run_until(lambda: head.following[0] == sibling.following[0] == successor.id, TIMEOUT_MS)
    assert shard.write(shard.primary)


@MODES
def test_winner_without_slots_holds_clients_until_it_serves(is_synchronous: bool) -> None:
    """It coordinates queries and redirects requests, which would get CLUSTERDOWN in a planned failover."""
    shard, _, successor, _ = build_empty_shard(is_synchronous)
    shard.world.set_network_faults(NetworkFaults(delay_ms=(5, 10)))
    shard.fail_over(successor)
    winner = successor.cluster
    for _ in range(TIMEOUT_MS // 2):
        shard.world.run(1)
        assert winner.ok or winner.serves_until_ms == 0
    assert winner.myself.is_primary and winner.ok and winner.serves_until_ms is None


@MODES
def test_primary_without_slots_is_replaced_only_on_request_and_returns_as_a_replica(is_synchronous: bool) -> None:
    """Liveness rule: see `test_failover_without_slots_leaves_one_primary`."""
    shard, head, successor, sibling = build_empty_shard(is_synchronous)
    shard.isolate(head)
    shard.world.run(2 * TIMEOUT_MS)
    assert successor.cluster.myself.is_replica
    shard.fail_over(successor, FailoverMode.TAKEOVER if is_synchronous else FailoverMode.FORCE)
    shard.world.run_until(lambda: sibling.following[0] == successor.id, TIMEOUT_MS)
    while head.cluster.myself.config_epoch < successor.cluster.myself.config_epoch:
        epochs.bump_config_epoch(head.cluster, "unheard")
    head.apply_effects(head.cluster.operations.save_config(head.now_ms))
    shard.world.network.heal()
    shard.world.run(4 * TIMEOUT_MS)
    assert head.following[0] == sibling.following[0] == successor.id


@MODES
def test_shard_without_slots_keeps_one_primary_although_its_nodes_have_forgotten_the_failover(is_synchronous: bool) -> None:
    """Liveness rule: see `test_failover_without_slots_leaves_one_primary`."""
    shard, head, successor, sibling = build_empty_shard(is_synchronous)
    shard.isolate(head)
    shard.world.run(2 * TIMEOUT_MS)
    shard.fail_over(successor, FailoverMode.TAKEOVER if is_synchronous else FailoverMode.FORCE)
    shard.world.run_until(lambda: sibling.following[0] == successor.id, TIMEOUT_MS)
    while head.cluster.myself.config_epoch <= successor.cluster.myself.config_epoch:
        epochs.bump_config_epoch(head.cluster, "unheard")
    head.apply_effects(head.cluster.operations.save_config(head.now_ms))
    has_won_epoch = successor.cluster.sync.held > head.cluster.sync.held
    winner, loser = (successor, head) if has_won_epoch else (head, successor)
    successor.kill()
    successor.start()
    shard.world.network.heal()
    shard.world.run(4 * TIMEOUT_MS)
    assert winner.cluster.myself.is_primary and loser.following[0] == sibling.following[0] == winner.id


def test_replica_that_changes_shard_forgets_that_it_has_seen_a_primary_serve() -> None:
    shard = Shard()
    shard.world.run(TIMEOUT_MS)
    cluster = shard.replica.cluster
    assert cluster.sync.served_epoch
    shard.replica.apply_effects(cluster.operations.replicate(shard.voters[0].id, True, shard.replica.now_ms))
    assert not cluster.sync.served_epoch


def give_slot_to_former_sibling(shard: Shard, primary, departing, unaware) -> None:
    """Let `departing` leave the shard and receive one of its slots. `unaware` then hears of that only in UPDATEs."""
    leave_shard(departing)
    shard.world.run(TIMEOUT_MS // 4)
    move_slots(primary, departing, [(0, 0)])
    shard.world.run(TIMEOUT_MS // 4)
    assert unaware.cluster.members[departing.id].shard_id == primary.cluster.shard_name


@MODES
@pytest.mark.parametrize("misses_handover", [False, True])
def test_replica_does_not_take_a_handover_to_its_former_sibling_for_a_failover(is_synchronous, misses_handover) -> None:
    """Safety rule: A node's data and sync epochs count only in their own shard. A replica ignores an UPDATE that gives a
    sibling only some of the slots, while that could be a handover (`claims.py`). If its primary turns out to lead another
    shard, it returns to its own or gives them up (`roles.py`). Otherwise a handover to a former sibling passes for a
    failover, and the last copy of the shard is overwritten.
    """
    shard = Shard(replicas=2, sync_eligible=is_synchronous)
    (departing,) = shard.siblings
    shard.world.network.partition({shard.replica.name}, {departing.name})
    if misses_handover:
        shard.replica.kill()
    give_slot_to_former_sibling(shard, shard.primary, departing, shard.replica)
    shard.world.restart(shard.replica)
    shard.world.run(TIMEOUT_MS)
    assert shard.replica.following[0] == shard.primary.id
    shard.primary.kill()
    shard.world.network.heal()
    shard.world.run_until(lambda: serves(shard.replica), LONG_MS)
    assert shard.has_all_acknowledged(shard.replica) and shard.write(shard.replica, TIMEOUT_MS)


@MODES
def test_replica_returns_to_its_shard_if_its_supposed_primary_leads_another(is_synchronous: bool) -> None:
    """Safety rule: see `test_replica_does_not_take_a_handover_to_its_former_sibling_for_a_failover`."""
    shard = Shard(replicas=2, sync_eligible=is_synchronous)
    (departing,) = shard.siblings
    shard.world.network.partition({shard.replica.name}, {departing.name})
    give_slot_to_former_sibling(shard, shard.primary, departing, shard.replica)
    cluster = shard.replica.cluster
    roles.set_primary_role(cluster, cluster.members[departing.id])
    roles.replicate(cluster, cluster.members[departing.id])  # As a replaced primary does after such an UPDATE.
    shard.replica.apply_effects(cluster.operations.finish_step(shard.replica.now_ms))
    shard.world.network.heal()
    shard.world.run(2 * TIMEOUT_MS)
    assert shard.replica.following[0] == shard.primary.id and cluster.shard_name == shard.primary.cluster.shard_name
    assert shard.write(shard.primary, TIMEOUT_MS) and shard.has_all_acknowledged(shard.replica)


@MODES
def test_primary_of_a_new_shard_is_not_left_with_a_slot_that_was_handed_to_its_former_one(is_synchronous: bool) -> None:
    """Liveness rule: A node that changes shard leaves behind the slots that were handed to its former shard
    (`handovers.py`). Otherwise the source redirects clients to an empty primary for ever.
    """
    shard = Shard(replicas=2, sync_eligible=is_synchronous)
    world, source = shard.world, shard.primary
    moving = shard.list_replicas()[0][0]
    other = next(host for host in world.hosts if host.id == moving.following[0])
    leave_shard(moving)
    world.run(TIMEOUT_MS)
    world.network.partition({source.name}, {moving.name})
    moving.apply_effects(moving.cluster.operations.replicate(other.id, False, moving.now_ms))
    slot = max(set(bits_to_slots(source.cluster.slotmap.bits(source.id))) - set(SLOTS))
    assert hand_over(source, moving, 1 << slot)
    world.run_until(lambda: source.cluster.slotmap.owner_of(slot) == moving.id, LONG_MS)
    world.run(TIMEOUT_MS)
    leave_shard(moving)
    world.network.heal()
    world.run_until(lambda: source.cluster.slotmap.owner_of(slot) is None, LONG_MS)
    source.apply_effects(source.cluster.operations.add_slots([slot], source.now_ms))  # As `fix` does.
    world.run_until(world.has_converged, LONG_MS)


@MODES
def test_successor_keeps_its_shard_when_a_former_sibling_takes_a_higher_epoch(is_synchronous: bool) -> None:
    """Safety rule: An UPDATE about slots that were handed to an unknown shard is no evidence of a failover (`claims.py`).
    Otherwise a promoted replica gives its whole shard to that former sibling.
    """
    shard = Shard(replicas=2, sync_eligible=is_synchronous)
    (departing,) = shard.siblings
    shard.world.network.partition({shard.replica.name}, {departing.name})
    give_slot_to_former_sibling(shard, shard.primary, departing, shard.replica)
    shard.fail_over(shard.replica)
    shard.world.run_until(lambda: shard.replica.cluster.myself.is_primary, LONG_MS)
    shard.world.run(TIMEOUT_MS)
    epochs.bump_config_epoch(departing.cluster, "for a test")
    departing.apply_effects(departing.cluster.operations.finish_step(departing.now_ms))
    shard.world.run(2 * TIMEOUT_MS)
    assert shard.replica.cluster.myself.is_primary
    shard.world.network.heal()
    shard.world.run_until(shard.world.has_converged, LONG_MS)
    assert shard.has_all_acknowledged(shard.replica) and shard.write(shard.replica, TIMEOUT_MS)


def test_replica_that_returns_to_its_shard_replaces_the_primary_that_has_died_meanwhile() -> None:
    shard = Shard(replicas=2, sync_eligible=False)
    (departing,) = shard.siblings
    shard.world.network.partition({shard.replica.name}, {departing.name})
    give_slot_to_former_sibling(shard, shard.primary, departing, shard.replica)
    shard.primary.kill()
    cluster = shard.replica.cluster
    mistaken, bits = cluster.members[departing.id], cluster.slotmap.bits(shard.primary.id)
    roles.set_primary_role(cluster, mistaken)
    cluster.raise_config_epoch(mistaken, departing.cluster.myself.config_epoch)
    transfers.transfer_slots(cluster, bits, mistaken, is_failover=True)  # As a replaced primary does after such an UPDATE.
    cluster.slotmap.mark_unclaimed(bits & ~1)
    shard.replica.apply_effects(cluster.operations.finish_step(shard.replica.now_ms))
    shard.world.network.heal()
    shard.world.run_until(lambda: serves(shard.replica), LONG_MS)
    assert shard.has_all_acknowledged(shard.replica)
