"""The rules of docs/internals/ownership.md, each in the scenario that needs it. `test_rules.py` disables them in turn."""

import pytest

from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.ownership import handovers, setslot
from hashslot.cluster.ownership.setslot import SetSlotRequest, SlotAction
from hashslot.gossip.messages import MessageType
from hashslot.simulation.world import BUS_PORT, PORT
from tests.support.disabling import returning
from tests.support.fakes.setslot import begin_setslot, run_setslot
from tests.support.simulated.worlds import start_new_nodes
from tests.system.simulation.fault_nodes import SLOTS
from tests.system.simulation.shards import TIMEOUT_MS, Shard, own_slot

SLOT = SLOTS[0]
IMPORTING, MIGRATING, NODE, STABLE = SlotAction.IMPORTING, SlotAction.MIGRATING, SlotAction.NODE, SlotAction.STABLE
both_modes = pytest.mark.parametrize("is_synchronous", [False, True])
target_keeps_its_epoch = returning(handovers, "take_owed_epoch", None)
"""For scenarios that the target's new epoch would hide. They arise while it may not take one."""


def move_keys(source, target):
    """Open the slot on both nodes, and migrate its keys."""
    run_setslot(target, SLOT, IMPORTING, source)
    run_setslot(source, SLOT, MIGRATING, target)
    source.world.copy_keys(SLOT, source, target)
    source.delete_slot(SLOT)
    source.world.run(200)


def move_key_by_key(source, target):
    move_keys(source, target)
    run_setslot(target, SLOT, NODE, target)


def restart(host, *, has_data=True):
    host.durable = has_data
    host.kill(silent=True)
    host.start()


def assert_settles_on(shard, *candidates):
    """Heal the network, and check that all running nodes name one of `candidates`, which has every acknowledged write."""
    world = shard.world
    world.network.heal()
    world.run(3 * TIMEOUT_MS)
    running = world.list_running_nodes()
    world.run_until(world.has_converged, 30_000)
    (owner,) = [host for host in running if host.cluster.served_slots[SLOT]]
    assert owner in candidates
    assert {value for _, _, value in world.acks} <= set(owner.values(SLOT))
    assert shard.write(owner)


def raise_epoch(host):
    host.cluster.raise_current_epoch(host.cluster.current_epoch + 100)
    host.apply_effects(host.cluster.operations.bump_epoch(host.now_ms))


# The greater number wins ----------------------------------------------------------------------------------------------


@both_modes
@target_keeps_its_epoch
def test_late_claim_of_the_source_does_not_take_the_slot_back(is_synchronous):
    """Safety rule: The greater number wins. A claim or UPDATE takes a slot from another shard only under the receiver's
    number (`claims.py`). Otherwise a slot returns to its previous owner, without its keys.

    A ping from before the handover, in a higher epoch than the target's, arrives after the record.
    """
    shard = Shard(sync_eligible=is_synchronous)
    world, source, target = shard.world, shard.primary, shard.voters[0]
    move_keys(source, target)
    world.network.extra_delay_ms[source.name, target.name] = 900
    raise_epoch(source)
    source.cluster.gossip.push_state(source.cluster.members[target.id], source.now_ms)
    run_setslot(source, SLOT, NODE, target)
    world.run_until(lambda: target.cluster.served_slots[SLOT], 800)
    assert_settles_on(shard, target)


@target_keeps_its_epoch
def test_target_remembers_its_number_after_a_restart():
    """Safety rule: see `test_promises_survive_a_restart`."""
    shard = Shard(sync_eligible=False)
    source, target, other = shard.primary, *shard.voters
    raise_epoch(source)
    shard.world.run(500)
    shard.isolate(other)
    move_key_by_key(source, target)
    target.apply_effects(target.cluster.operations.save_config(target.now_ms))
    shard.world.network.heal()
    shard.isolate(target, other)
    restart(target)
    shard.world.run(1000)
    assert target.cluster.slot_owner(SLOT) is target.cluster.myself
    assert_settles_on(shard, target, *shard.list_replicas()[1])


@both_modes
@target_keeps_its_epoch
def test_target_that_restarts_before_it_has_saved_the_record_keeps_its_keys_and_gets_the_slot_again(is_synchronous):
    shard = Shard(sync_eligible=is_synchronous)
    source, target = shard.primary, shard.voters[0]
    raise_epoch(source)
    shard.world.run(500)
    move_key_by_key(source, target)
    assert SLOT in target.saved.importing and not target.saved.handovers
    restart(target)
    source.kill()
    assert_settles_on(shard, target, *shard.list_replicas()[1])


@target_keeps_its_epoch
def test_update_from_a_node_that_has_lost_its_numbers_in_a_restart_moves_no_slot():
    """Safety rule: see `test_late_claim_of_the_source_does_not_take_the_slot_back`."""
    shard = Shard(sync_eligible=False)
    source, target, other = shard.primary, *shard.voters
    raise_epoch(source)
    shard.world.run(500)
    move_keys(source, target)
    stale_state = other.synced
    run_setslot(target, SLOT, NODE, target)
    shard.world.run(500)
    other.kill()
    other.saved = stale_state
    shard.isolate(target, other)
    shard.world.run(2 * TIMEOUT_MS)  # Until it suspects the source, the target would ask that node itself.
    other.start()
    shard.world.run(1000)
    assert_settles_on(shard, target)


def test_record_counts_as_a_claim_only_once_its_shard_has_confirmed_it():
    """Its sender may have missed an override, and an UPDATE would then take the slot from the real owner."""
    shard = Shard(sync_eligible=False)
    source, target, other = shard.primary, *shard.voters
    shard.world.network.partition([other.name], [target.name])
    move_key_by_key(source, target)
    slotmap = other.cluster.slotmap
    shard.world.run_until(lambda: slotmap.owner_of(SLOT) == target.id, TIMEOUT_MS // 2)
    assert not slotmap.claimed_bits(target.id) >> SLOT & 1
    assert_settles_on(shard, target)
    assert slotmap.claimed_bits(target.id) >> SLOT & 1


def test_record_reaches_a_target_that_the_source_cannot_reach():
    """Liveness rule: Every node repeats the records that it knows. Between equal numbers the config epoch decides.
    Otherwise the target never learns of its slot, or an override leaves two owners.
    """
    shard = Shard(sync_eligible=False)
    source, target = shard.primary, shard.voters[0]
    move_keys(source, target)
    shard.world.network.partition([source.name], [target.name])
    run_setslot(source, SLOT, NODE, target)
    shard.world.run_until(lambda: target.cluster.served_slots[SLOT], TIMEOUT_MS)


def test_node_that_joins_later_can_take_a_slot_whose_last_owner_was_forgotten():
    shard = Shard(sync_eligible=False)
    world, target = shard.world, shard.voters[0]
    move_key_by_key(shard.primary, target)
    gone = [target, *shard.list_replicas()[1]]
    for host in gone:
        host.kill()
    for host in world.list_running_nodes():
        for each in gone:
            host.apply_effects(host.cluster.operations.forget(each.id, host.now_ms))
    (newcomer,) = start_new_nodes(world, 1)
    world.overridden.update(SLOTS)
    free = [slot for slot in range(16_384) if shard.primary.cluster.slot_owner(slot) is None]
    newcomer.apply_effects(newcomer.cluster.operations.add_slots(free, newcomer.now_ms))
    newcomer.apply_effects(newcomer.cluster.operations.meet(shard.primary.ip, PORT, BUS_PORT, newcomer.now_ms))
    world.run_until(lambda: world.has_converged() and newcomer.cluster.served_slots[SLOT], 5 * TIMEOUT_MS)
    assert len({host.cluster.handovers.digest for host in world.list_running_nodes()}) == 1


# Only the owner hands over ----------------------------------------------------------------------------------------------


def test_source_keeps_a_slot_that_it_is_asked_for_until_it_is_empty():
    """Safety rule: Only the owner hands a slot over: by a grant, or when it is empty (`handovers.py`). Otherwise its keys
    are left behind.
    """
    shard = Shard(sync_eligible=False)
    source, target = shard.primary, shard.voters[0]
    run_setslot(target, SLOT, IMPORTING, source)
    begin_setslot(target, request := SetSlotRequest(SLOT, NODE, target.id))
    shard.world.run(TIMEOUT_MS)
    assert "has not handed it over" in setslot.end_wait(target.cluster, request)
    move_key_by_key(source, target)
    assert_settles_on(shard, target)


@both_modes
def test_handover_is_not_announced_while_a_replica_without_it_could_be_elected(is_synchronous):
    """Safety rule: A handover is announced only once the source's successor would know of it. Otherwise that successor
    serves the slot too.
    """
    shard = Shard(shards=5, sync_eligible=is_synchronous)
    source, target = shard.primary, shard.voters[0]
    shard.isolate(source, target)
    source.delete_slot(SLOT)
    begin_setslot(source, SetSlotRequest(SLOT, NODE, target.id))
    shard.world.run_until(lambda: shard.replica.cluster.served_slots[SLOT], 5 * TIMEOUT_MS)
    assert shard.write(shard.replica, TIMEOUT_MS)
    assert_settles_on(shard, shard.replica)


@pytest.mark.parametrize("delay_ms", [0, 1, 2, 3, 5, 300, 1003])
def test_record_that_no_voter_has_heard_of_never_takes_the_slot_from_the_successor(delay_ms):
    """Safety rule: see `test_handover_is_not_announced_while_a_replica_without_it_could_be_elected`."""
    shard = Shard(sync_eligible=False)
    world, source, target, replica = shard.world, shard.primary, shard.voters[0], shard.replica
    world.network.partition([source.name], [replica.name])
    world.network.extra_delay_ms.update({(source.name, host.name): 3 for host in world.hosts})
    source.delete_slot(SLOT)
    begin_setslot(source, SetSlotRequest(SLOT, NODE, target.id))
    for _ in range(delay_ms or TIMEOUT_MS):
        if source.cluster.handovers.pending and not source.cluster.handovers.offers:
            world.run(1)
    world.network.one_way_blocks.update((source.name, host.name) for host in world.hosts)  # Also of what is in flight.
    source.kill(silent=True)
    world.run_until(lambda: replica.cluster.myself.is_primary, 3 * TIMEOUT_MS)
    world.acks.clear()
    owner = next(host for host in (replica, target) if shard.write(host, TIMEOUT_MS))
    world.network.heal()
    source.start()
    assert_settles_on(shard, owner)


@both_modes
def test_handover_goes_on_without_a_dead_replica(is_synchronous):
    shard = Shard(sync_eligible=is_synchronous)
    source, target = shard.primary, shard.voters[0]
    move_keys(source, target)
    shard.replica.kill(silent=True)
    run_setslot(target, SLOT, NODE, target)
    assert_settles_on(shard, target)


def test_replica_that_was_skipped_learns_of_the_handover_from_its_voters():
    """Safety rule: see `test_handover_is_not_announced_while_a_replica_without_it_could_be_elected`."""
    shard = Shard(shards=5, sync_eligible=False)
    world, source, target, replica = shard.world, shard.primary, shard.voters[0], shard.replica
    move_keys(source, target)
    world.network.partition([replica.name], [source.name, target.name])
    replica.step = lambda event: None
    run_setslot(target, SLOT, NODE, target)
    world.run(10)
    del replica.step
    send = replica._send
    replica._send = lambda link, message: getattr(message, "type", None) is MessageType.PING or send(link, message)
    assert replica.cluster.slotmap.owner_of(SLOT) == source.id
    shard.fail_over(replica, FailoverMode.FORCE)
    while replica.cluster.myself.is_replica:
        world.run(1)
    assert replica.cluster.slotmap.owner_of(SLOT) == target.id


@both_modes
@pytest.mark.parametrize("successor", ["its replica", "its restarted replica", "itself"])
def test_pending_handover_is_committed_by_the_successor_of_the_source(is_synchronous, successor):
    shard = Shard(sync_eligible=is_synchronous)
    world, source, target, replica = shard.world, shard.primary, shard.voters[0], shard.replica
    move_keys(source, target)
    world.network.one_way_blocks.add((replica.name, source.name))
    begin_setslot(source, SetSlotRequest(SLOT, NODE, target.id))
    world.run(50)
    assert source.cluster.handovers.pending and replica.cluster.handovers.pending
    source.durable = True
    source.kill()
    if successor == "itself":
        source.start()
    elif successor == "its restarted replica":
        restart(replica)
        world.run(500)
        shard.fail_over(replica, FailoverMode.FORCE)
    world.run(3 * TIMEOUT_MS)
    assert_settles_on(shard, target)


# Overrides --------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("pause_ms", [10, 1500])
def test_later_of_two_overrides_wins_and_epochs_stop_growing(pause_ms):
    """Liveness rule: see `test_record_reaches_a_target_that_the_source_cannot_reach`."""
    shard = Shard(sync_eligible=False)
    world, first, second = shard.world, *shard.voters
    move_key_by_key(shard.primary, first)
    world.overridden.add(SLOT)
    for host in (second, shard.primary, first, second):
        world.run(pause_ms)
        run_setslot(host, SLOT, NODE, host)
    world.acks.clear()
    assert_settles_on(shard, second)
    assert second.cluster.current_epoch < 50


# Nodes without numbers --------------------------------------------------------------------------------------------------


def remove_numbers(shard, *hosts):
    for host in hosts:
        host.has_numbers = False
        restart(host)
    shard.world.run(2 * TIMEOUT_MS)
    shard.world.run_until(shard.world.has_converged, 5 * TIMEOUT_MS)


def test_bystander_without_numbers_neither_undoes_a_handover_nor_stays_wrong():
    """Safety rule: see `test_late_claim_of_the_source_does_not_take_the_slot_back`."""
    shard = Shard(sync_eligible=False)
    world, source, target, other = shard.world, shard.primary, *shard.voters
    remove_numbers(shard, other)
    move_keys(source, target)
    shard.isolate(other)
    run_setslot(target, SLOT, NODE, target)
    world.run(100)
    other.cluster.raise_current_epoch(500)
    other.cluster.raise_config_epoch(other.cluster.members[source.id], 500)  # The last that it has heard from the source.
    source.cluster.raise_current_epoch(500)
    source.cluster.raise_config_epoch(source.cluster.myself, 500)
    source.kill()
    world.network.heal()
    world.run(500)
    assert target.values(SLOT) and other.cluster.slotmap.owner_of(SLOT) == target.id


@pytest.mark.parametrize("old", ["source", "target", "replica of the source"])
def test_slot_moves_without_a_number_until_the_upgrade_is_complete(old):
    shard = Shard(sync_eligible=False)
    world, source, target = shard.world, shard.primary, shard.voters[0]
    host = {"source": source, "target": target}.get(old, shard.replica)
    remove_numbers(shard, host)
    world.overridden.add(SLOT)
    move_key_by_key(source, target)
    assert_settles_on(shard, target)
    assert not target.cluster.handovers.digest
    host.has_numbers = True
    restart(host)
    assert_settles_on(shard, target)
    move_key_by_key(target, source)
    assert_settles_on(shard, source)
    assert all(host.cluster.handovers.table.get_number(SLOT) for host in world.hosts)


# A failover after news that only some nodes have heard ----------------------------------------------------------------


def bump(host):
    host.apply_effects(host.cluster.operations.bump_epoch(host.now_ms))


def wait_for_election(shard):
    shard.world.run_until(lambda: shard.replica.cluster.served_slots[SLOT], 10 * TIMEOUT_MS)


def list_owners(shard, slot):
    """Return the nodes that the running nodes name as the owner of `slot`."""
    return {host.cluster.slotmap.owner_of(slot) for host in shard.world.list_running_nodes()}


@pytest.mark.parametrize("returns", ["to all nodes", "after a restart", "to all but its successor"])
def test_primary_with_epochs_from_a_minority_does_not_win_its_shard_back(returns):
    """Safety rule: A successor outbids a predecessor that returns with a higher epoch. Among nodes without numbers, a
    primary outbids an UPDATE, or takes an epoch for new slots, only while each of its replicas answers or has failed
    (`epochs.py`). Otherwise a replaced primary wins its shard back with an epoch that the voters had not heard of.
    """
    shard = Shard(shards=5, sync_eligible=False, require_full_coverage=False)
    world, primary, other = shard.world, shard.primary, shard.voters[0]
    shard.isolate(primary, other)
    for host in (other, primary) * 5:
        bump(host)
        host.cluster.gossip.broadcast_pong(host.now_ms)
        world.run(120)
    wait_for_election(shard)
    assert shard.write(shard.replica, TIMEOUT_MS)
    assert primary.cluster.myself.config_epoch > shard.replica.cluster.myself.config_epoch
    if returns == "after a restart":
        restart(primary)
    elif returns == "to all but its successor":
        world.network.heal()
        world.network.partition([primary.name], [shard.replica.name])
        world.run(2 * TIMEOUT_MS)
    assert_settles_on(shard, shard.replica)


def test_target_takes_no_epoch_while_voters_without_numbers_may_hide_its_successor():
    """Safety rule: see `test_primary_with_epochs_from_a_minority_does_not_win_its_shard_back`."""
    shard = Shard(shards=5, sync_eligible=False, require_full_coverage=False)
    world, primary, replica, (_, _, *old) = shard.world, shard.primary, shard.replica, shard.voters
    world.overridden.update(SLOTS)
    remove_numbers(shard, *old)
    shard.isolate(primary)
    world.run_until(lambda: replica.cluster.served_slots[0], 10 * TIMEOUT_MS)
    for host in old:
        host._send = lambda link, message, send=host._send: (
            getattr(message, "node", None) == replica.id or send(link, message)
        )
    epoch, primary.cluster.handovers.owes_epoch = primary.cluster.myself.config_epoch, True
    world.network.heal()
    world.network.partition([primary.name], [host.name for host in world.hosts if host not in (primary, *old)])
    world.run(4 * TIMEOUT_MS)
    assert primary.cluster.myself.config_epoch == epoch
    assert_settles_on(shard, replica)


def test_replaced_primary_that_reaches_only_voters_without_numbers_does_not_outbid_its_successor():
    """Safety rule: see `test_primary_with_epochs_from_a_minority_does_not_win_its_shard_back`.

    Like Redis, these voters go on answering a replaced primary, and name only the new owner of its first slot.
    """
    shard = Shard(shards=5, sync_eligible=False, require_full_coverage=False)
    world, primary, replica, (target, _, *old) = shard.world, shard.primary, shard.replica, shard.voters
    world.overridden.update(SLOTS)
    move_key_by_key(primary, target)
    remove_numbers(shard, *old)
    shard.isolate(primary)
    world.run_until(lambda: replica.cluster.served_slots[0], 10 * TIMEOUT_MS)
    run_setslot(replica, 0, NODE, target)
    world.run(TIMEOUT_MS)
    for host in old:
        host._send = lambda link, message, send=host._send: (
            getattr(message, "node", None) == replica.id or send(link, message)
        )
    epoch = primary.cluster.myself.config_epoch
    world.network.heal()
    world.network.partition([primary.name], [host.name for host in world.hosts if host not in (primary, *old)])
    world.run(4 * TIMEOUT_MS)
    assert primary.cluster.myself.config_epoch == epoch
    assert_settles_on(shard, target)
    assert list_owners(shard, 1) == {replica.id}


@pytest.mark.parametrize("mode", [FailoverMode.FORCE, FailoverMode.TAKEOVER])
def test_primary_that_has_just_stepped_down_can_replace_its_successor(mode):
    shard = Shard(sync_eligible=False)
    world, primary, replica = shard.world, shard.primary, shard.replica
    shard.fail_over(replica)
    while primary.cluster.myself.is_primary:
        world.run(1)
    primary.replica_of = None  # A takeover is not an election.
    shard.fail_over(primary, mode)
    assert_settles_on(shard, primary)


@pytest.mark.parametrize(
    ("is_synchronous", "heard_by", "highest_epoch"),
    [
        (True, "all but the replica", "primary"),
        (False, "the owner", "owner"),
        (False, "the owner", "owner, after the election"),
    ],
)
def test_slot_of_an_override_that_the_successor_has_missed_is_served(is_synchronous, heard_by, highest_epoch):
    """Liveness rule: Of two primaries that assign a slot to each other, the one with the higher epoch takes it
    (`claims.py`). Otherwise a failover just after an override leaves a redirect loop.
    """
    shard = Shard(shards=5, sync_eligible=is_synchronous)
    world, primary, owner = shard.world, shard.primary, shard.voters[0]
    slot = own_slot(owner)
    world.overridden.add(slot)
    bump(primary if highest_epoch == "primary" else owner)
    world.run(TIMEOUT_MS)
    if heard_by == "the owner":
        shard.isolate(primary, owner, *shard.list_replicas()[1])
    else:
        world.network.partition([primary.name], [shard.replica.name])
    run_setslot(primary, slot, NODE, primary)
    world.run_until(lambda: owner.cluster.slotmap.owner_of(slot) == primary.id, 500)
    primary.kill(silent=True)
    shard.configure(*shard.list_replicas()[1], replica_no_failover=True)
    world.run_until(lambda: shard.replica.cluster.myself.is_primary, 5 * TIMEOUT_MS)
    world.network.heal()
    if highest_epoch == "owner, after the election":
        raise_epoch(owner)
    world.run(4 * TIMEOUT_MS)
    (server,) = [host for host in world.list_running_nodes() if host.cluster.served_slots[slot]]
    assert list_owners(shard, slot) == {server.id}
    primary.start()
    assert_settles_on(shard, shard.replica)
    assert list_owners(shard, slot) == {server.id}


def test_successor_takes_the_slot_of_an_override_that_it_first_hears_of_from_its_predecessor():
    shard = Shard(shards=5, sync_eligible=False, require_full_coverage=False)
    world, primary, owner = shard.world, shard.primary, shard.voters[0]
    slot, minority = own_slot(owner), [primary, owner, *shard.list_replicas()[1]]
    world.overridden.add(slot)
    shard.configure(minority[2], replica_no_failover=True)
    shard.isolate(*minority)
    run_setslot(primary, slot, NODE, primary)
    wait_for_election(shard)
    world.network.heal()
    world.network.partition([owner.name], [shard.replica.name])
    world.run(2 * TIMEOUT_MS)
    assert_settles_on(shard, shard.replica)
    assert list_owners(shard, slot) == {shard.replica.id}


@pytest.mark.parametrize("do_restart", [False, True])
def test_bystanders_that_a_tool_has_pointed_at_each_other_leave_the_slot_with_its_owner(do_restart):
    shard = Shard(shards=5, sync_eligible=False)
    world, (first, second, *_) = shard.world, shard.voters
    raise_epoch(first)
    world.run(TIMEOUT_MS)
    world.network.partition([shard.primary.name], [first.name, second.name])
    run_setslot(first, SLOT, NODE, second)
    run_setslot(second, SLOT, NODE, first)
    world.run(300)
    for host in (first, second) * do_restart:
        restart(host)
    world.run(2 * TIMEOUT_MS)
    assert_settles_on(shard, shard.primary)


def test_slot_that_its_owner_has_deleted_is_not_adopted():
    shard = Shard(sync_eligible=False)
    raise_epoch(shard.primary)
    shard.primary.apply_effects(shard.primary.cluster.operations.del_slots([0], shard.primary.now_ms))
    shard.world.run(2 * TIMEOUT_MS)
    assert not any(host.cluster.slotmap.bits(host.id) & 1 for host in shard.world.hosts)


@pytest.mark.parametrize("knows_target", [False, True], ids=["unknown", "known by gossip"])
@target_keeps_its_epoch
def test_skipped_replica_does_not_serve_a_slot_whose_target_it_has_never_reached(knows_target):
    """Safety rule: see `test_handover_is_not_announced_while_a_replica_without_it_could_be_elected`."""
    shard = Shard(shards=5, sync_eligible=False, require_full_coverage=False)
    world, source, replica = shard.world, shard.primary, shard.replica
    (target,) = start_new_nodes(world, 1)
    world.network.partition([replica.name], [target.name])
    if not knows_target:
        shard.isolate(replica)
    target.apply_effects(target.cluster.operations.meet(source.ip, PORT, BUS_PORT, target.now_ms))
    world.run(TIMEOUT_MS)
    world.network.partition([replica.name], [source.name])
    move_key_by_key(source, target)
    source.kill(silent=True)
    world.network.heal()
    world.network.partition([replica.name], [target.name])
    world.run_until(lambda: replica.cluster.myself.is_primary and replica.cluster.ok, 5 * TIMEOUT_MS)
    world.run(TIMEOUT_MS)
    assert not shard.write(replica)
    assert shard.write(target)
    assert replica.cluster.served_slots[SLOT + 1]
    source.start()
    assert_settles_on(shard, target)
    assert not any(host.cluster.handovers.pending for host in world.hosts)


@both_modes
def test_replaced_primary_keeps_its_migrating_mark_until_the_slot_has_moved(is_synchronous):
    """It can be elected again before it has synchronized, and would then serve the keys that have moved as missing."""
    shard = Shard(sync_eligible=is_synchronous)
    world, primary, replica, target = shard.world, shard.primary, shard.replica, shard.voters[0]
    move_keys(primary, target)
    shard.isolate(primary)
    world.run_until(lambda: replica.cluster.served_slots[SLOT + 1], 10 * TIMEOUT_MS)
    world.network.heal()
    world.network.partition([primary.name], [replica.name])
    world.run_until(lambda: primary.cluster.myself.is_replica, 2 * TIMEOUT_MS)
    assert primary.cluster.slotmap.migrating == {SLOT: target.id}
    world.network.heal()
    world.run(2 * TIMEOUT_MS)
    run_setslot(target, SLOT, NODE, target)
    assert_settles_on(shard, target)
    assert not any(host.cluster.slotmap.migrating for host in world.hosts)
