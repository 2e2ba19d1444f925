"""Slot claims and UPDATE messages: a config epoch decides only between equal handover numbers, or within a shard."""

import pytest

from hashslot.cluster.events import Persist, SendMessage, SlotsLost
from hashslot.cluster.ownership.setslot import SlotAction
from hashslot.cluster.slots import bitmap_to_slots
from hashslot.gossip.handover_status import Record
from hashslot.gossip.messages import SLOT_COUNT, NodeFlag, Update
from tests.support.checked_world import CheckedWorld
from tests.support.fakes.machines import ME, NOW, SLOTS, B, C, D, E, FakeCluster, effects_of_type, primary
from tests.support.fakes.setslot import run_setslot, set_slot_importing, set_slot_migrating
from tests.support.simulated.worlds import start_new_nodes

MINE, THEIRS, OTHERS = SLOTS[ME][0], SLOTS[B][0], SLOTS[C][0]
RECEIVED = Record(THEIRS, THEIRS, 2, ME)
BOTH_KINDS = pytest.mark.parametrize("redis", [(), (B, C, D, E)], ids=["numbered", "redis"])


def list_updates(effects):
    messages = [effect.message for effect in effects_of_type(effects, SendMessage)]
    return [(each.node, each.config_epoch, bitmap_to_slots(each.slots)) for each in messages if isinstance(each, Update)]


def after_handover(*, redis=()) -> FakeCluster:
    """Return a cluster in which ME has just received a slot from B. The other peers have not heard of that."""
    fake = FakeCluster(redis=redis)
    fake[B].learn(RECEIVED).answer()
    assert fake.owner(THEIRS) == ME
    return fake


# After a handover -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("way", ["claim", "claim without records", "update"])
def test_source_with_an_older_number_does_not_get_the_slot_back_in_any_epoch(way):
    fake = FakeCluster()
    fake.spread(Record(OTHERS, OTHERS, 2, C))
    fake[E].learn(RECEIVED).answer()
    fake[B].epoch, own_epoch = 50, fake.cluster.myself.config_epoch
    effects = fake[C].send_update(B, 50, SLOTS[B]) if way == "update" else fake[B].answer(with_records=way == "claim")
    assert fake.owner(THEIRS) == ME and not effects_of_type(effects, SlotsLost)
    assert fake.cluster.myself.config_epoch == own_epoch, "the number needs no defence"


@pytest.mark.parametrize("restarts", [False, True])
def test_successor_of_the_source_does_not_get_the_slot_back(restarts):
    fake = after_handover()
    if restarts:
        fake.restart()
    fake[E].claim(50)
    assert fake.owner(THEIRS) == ME and fake.owner(THEIRS + 1) == E


@pytest.mark.parametrize("knows_record", [False, True])
def test_own_successor_inherits_a_received_slot_with_the_others(knows_record):
    fake = after_handover()
    fake[D].learn(*[RECEIVED] * knows_record).claim(50)
    assert fake.owner(THEIRS) == fake.owner(MINE) == D and fake.cluster.myself.primary.id == D


def test_successor_gets_the_slots_of_its_shard_before_the_numbers_have_been_compared():
    fake = after_handover()
    successor = fake[E].learn(Record(OTHERS, OTHERS, 2, C))
    successor.primary, successor.epoch = None, 50
    successor.answer(with_records=False)
    assert (fake.owner(THEIRS), fake.owner(THEIRS + 1)) == (ME, E)


@pytest.mark.parametrize("knows_record", [False, True])
def test_override_wins_only_if_it_has_the_latest_number(knows_record):
    fake = after_handover()
    effects = fake[C].learn(*[RECEIVED] * knows_record).claim(50, gets=[THEIRS])
    assert (SlotsLost((THEIRS,)) in effects) == knows_record
    assert fake.cluster.handovers.table.records == [RECEIVED._replace(shard=fake.owner(THEIRS))]


def test_claim_counts_for_the_slots_whose_numbers_agree():
    fake = after_handover()
    fake[C].claim(50, gets=[THEIRS, MINE])
    assert (fake.owner(THEIRS), fake.owner(MINE)) == (ME, C)


def test_own_override_loses_to_a_handover_that_this_node_had_not_heard_of():
    fake = FakeCluster()
    fake.cluster.operations.del_slots([THEIRS], NOW)
    fake.cluster.operations.add_slots([THEIRS], NOW)
    fake.cluster.operations.bump_epoch(NOW)
    assert SlotsLost((THEIRS,)) in fake[C].learn(Record(THEIRS, THEIRS, 2, C)).answer()


@pytest.mark.parametrize("target", [B, C], ids=["back", "onward"])
def test_old_claim_does_not_take_a_received_slot_that_is_migrating_again(target):
    fake = FakeCluster()
    fake[B].epoch = 50
    in_flight = fake[B].build_ping()
    fake[B].learn(RECEIVED).answer()
    set_slot_migrating(fake.cluster.operations, THEIRS, target, NOW)
    fake[B].send(in_flight)
    assert fake.owner(THEIRS) == ME and fake.cluster.slotmap.migrating == {THEIRS: target}


# Between equal numbers ------------------------------------------------------------------------------------------------


@BOTH_KINDS
@pytest.mark.parametrize("order", [(B, C), (C, B)], ids=["in order", "reversed"])
def test_later_of_two_overrides_wins(order, redis):
    fake = FakeCluster(redis=redis)
    effects = [effect for node in order for effect in fake[node].claim({B: 8, C: 9}[node], gets=[MINE])]
    assert fake.owner(MINE) == C and effects_of_type(effects, SlotsLost) == [SlotsLost((MINE,))]


@BOTH_KINDS
def test_migrating_slot_goes_only_to_a_claim_in_a_higher_epoch(redis):
    fake = FakeCluster(redis=redis)
    set_slot_migrating(fake.cluster.operations, MINE, B, NOW)
    fake.cluster.operations.bump_epoch(NOW)
    fake[B].claim(2, gets=[MINE])
    assert fake.owner(MINE) == ME
    assert SlotsLost((MINE,)) in fake[B].claim(50) and not fake.cluster.slotmap.migrating


@BOTH_KINDS
def test_importing_slot_that_its_owner_stops_claiming_is_not_taken_as_time_passes(redis):
    fake = FakeCluster(redis=redis)
    set_slot_importing(fake.cluster.operations, THEIRS, B, NOW)
    fake[B].claim(2, gives=[THEIRS])
    fake.run(10_000)
    assert fake.owner(THEIRS) == B and fake.cluster.slotmap.importing == {THEIRS: B}


@BOTH_KINDS
def test_update_is_applied_even_if_the_owners_epoch_was_seen_in_another_message(redis):
    fake = FakeCluster(redis=redis)
    fake[B].epoch = 9
    fake[B].send_update(C, 3, SLOTS[C])
    fake[C].send_update(B, 9, [MINE, *SLOTS[B]])
    assert fake.owner(MINE) == B


def take_slot_that_c_has_given_up(fake: FakeCluster) -> None:
    fake[C].claim(3, gives=[OTHERS])
    fake.cluster.operations.del_slots([OTHERS], fake.now_ms)
    fake.cluster.operations.add_slots([OTHERS], fake.now_ms)


@BOTH_KINDS
def test_outdated_update_does_not_return_a_slot_that_its_owner_has_given_up(redis):
    """Safety rule: An UPDATE without a new epoch moves no slot while its subject can be asked (`claims.py`). Otherwise
    DELSLOTS and ADDSLOTS are undone, or leave the slot without an owner.
    """
    fake = FakeCluster(redis=redis)
    take_slot_that_c_has_given_up(fake)
    fake[B].send_update(C, 3, SLOTS[C])
    assert fake.owner(OTHERS) == ME
    fake.run(1000)
    assert fake.owner(OTHERS) == ME


def test_update_without_a_new_epoch_makes_this_node_ask_the_owner():
    """Liveness rule: The receiver of an UPDATE without a new epoch pings the subject, and believes the UPDATE if the
    subject is suspected. Otherwise two owners remain while they cannot reach each other.
    """
    fake = FakeCluster()
    effects = fake[B].send_update(C, 3, [MINE, *SLOTS[C]])
    assert fake.cluster.members[C].link.id in [effect.link for effect in effects_of_type(effects, SendMessage)]
    fake[C].claim(3, gets=[MINE])
    assert fake.owner(MINE) == C


def test_update_without_a_new_epoch_is_believed_if_the_owner_does_not_answer():
    """Liveness rule: see `test_update_without_a_new_epoch_makes_this_node_ask_the_owner`."""
    fake = FakeCluster()
    fake.run(2 * fake.cluster.settings.node_timeout_ms, silent=[C])
    fake[B].send_update(C, 3, [MINE, *SLOTS[C]])
    assert fake.owner(MINE) == C


@BOTH_KINDS
def test_update_omits_slots_that_the_owner_has_stopped_claiming(redis):
    """B has failed over to E without this node's knowledge, and returns with one slot that it was given since.

    If an UPDATE listed all of B's old slots in its new epoch, E would give them up and leave them unowned.
    """
    fake = FakeCluster(redis=redis)
    fake[B].claim(9, gets=[OTHERS], gives=SLOTS[B])
    assert fake.owner(THEIRS) == B, "no other node claims the slot yet"
    assert list_updates(fake[C].answer())[:1] == [(B, 9, [OTHERS])]
    fake.restart()
    assert fake.cluster.slotmap.claimed_bits(B) == 1 << OTHERS and fake.owner(THEIRS) == B


@BOTH_KINDS
def test_update_does_not_repeat_old_slots_under_an_epoch_from_another_update(redis):
    """Safety rule: An UPDATE names a slot only under an epoch in which its owner has claimed it (`claims.py`). Otherwise
    a node that was elected in another shard seems to outbid the primary of its old one, which drops its keys.

    As above, but B has been elected in another shard, and this node hears of that from a third node.
    """
    fake = FakeCluster(redis=redis)
    fake[D].send_update(B, 9, [OTHERS])
    assert list_updates(fake[C].answer())[:1] == [(B, 9, [OTHERS])]
    fake.restart()
    assert fake.cluster.slotmap.claimed_bits(B) == 1 << OTHERS


def test_ping_that_an_update_has_overtaken_claims_nothing_in_the_new_epoch():
    fake = FakeCluster()
    older = fake[B].build_ping()
    fake[D].send_update(B, 9, [OTHERS])
    fake[B].send(older)
    assert fake.cluster.slotmap.claimed_bits(B) == 1 << OTHERS


@pytest.mark.parametrize("way", ["claim", "update"])
def test_late_news_of_an_election_in_the_source_is_no_failover_of_the_target(way):
    """E was elected just as its shard handed its last slots to ME, and so its shard's nodes become replicas of ME."""
    fake = FakeCluster()
    fake[B].learn(Record(SLOTS[B][0], SLOTS[B][-1], 2, ME)).answer()
    follower = fake[B] if way == "claim" else fake[E]
    fake.cluster.current_epoch = 9
    follower.primary, follower.shard, follower.epoch, follower.bits = ME, ME, 1, fake.cluster.slotmap.bits(ME)
    follower.answer()
    fake[E].claim(9) if way == "claim" else fake[C].send_update(E, 9, SLOTS[B])
    assert fake.owner(MINE) == fake.owner(THEIRS) == ME


def test_primary_yields_to_a_successor_whose_move_to_its_shard_it_first_saw_during_the_election():
    fake = FakeCluster()
    fake.cluster.current_epoch = 9
    fake[E].primary, fake[E].shard, fake[E].epoch, fake[E].bits = ME, ME, 1, fake.cluster.slotmap.bits(ME)
    fake[E].answer()
    fake[C].send_update(E, 9, SLOTS[ME])
    assert fake.owner(MINE) == E


def test_slots_that_a_presumed_successor_inherits_are_not_advertised_until_it_claims_them():
    """E has moved to a shard that has received a slot from B, and has been elected there. This node has missed all that."""
    fake = FakeCluster()
    fake.spread(Record(OTHERS, OTHERS, 2, C))
    fake[C].learn(Record(THEIRS, THEIRS, 2, C)).answer(with_records=False)
    fake[C].send_update(E, 9, [THEIRS])
    assert fake.cluster.slotmap.claimed_bits(E) == 1 << THEIRS


def test_slots_of_a_record_are_not_advertised_for_the_own_primary_until_it_claims_them():
    """A replica can be wrong about its shard if it has heard of its primary only by an UPDATE."""
    fake = FakeCluster()
    fake[C].send_update(D, 9, SLOTS[ME])
    fake[B].learn(RECEIVED).answer()
    assert fake.owner(THEIRS) == D and not fake.cluster.slotmap.claimed_bits(D) >> THEIRS & 1


def test_update_about_a_new_epoch_does_not_name_a_shard_in_a_record():
    fake = FakeCluster()
    fake.spread(record := Record(OTHERS, OTHERS, 2, C))
    fake[D].send_update(B, 9, [OTHERS])
    assert fake.owner(OTHERS) == B and fake.cluster.handovers.table.records == [record], "B may have changed shard"
    fake[B].claim(9, gets=[OTHERS])
    assert fake.cluster.handovers.table.records == [record._replace(shard=B)]


def test_ping_from_before_an_election_does_not_leave_the_winners_slots_unowned():
    fake = FakeCluster()
    fake[D].send_update(E, 9, SLOTS[B])
    fake[E].answer()
    assert fake.owner(THEIRS) == E and fake.cluster.members[E].is_primary
    fake[B].claim(20)
    fake[E].answer()
    assert fake.owner(THEIRS) == B and fake.cluster.members[E].is_replica, "a later demotion counts"


@BOTH_KINDS
def test_unclaimed_mark_is_cleared_when_the_owner_claims_the_slot_again(redis):
    fake = FakeCluster(redis=redis)
    fake[B].claim(2, gives=[THEIRS])
    assert not fake.cluster.slotmap.claimed_bits(B) >> THEIRS & 1
    fake[B].claim(2, gets=[THEIRS])
    assert fake.cluster.slotmap.claimed_bits(B) >> THEIRS & 1


@BOTH_KINDS
def test_slots_inferred_from_a_failover_stay_unclaimed_until_the_new_primary_claims_them(redis):
    """B reports that it replicates E. E may have taken over long ago, and lost or given away some slots since."""
    fake = FakeCluster(redis=redis)
    fake[B].primary = E
    fake[B].answer()
    assert fake.owner(THEIRS) == E and not fake.cluster.slotmap.claimed_bits(E)
    fake[C].claim(1, gets=[THEIRS])
    assert fake.owner(THEIRS) == C
    fake[E].claim(2, gives=[THEIRS])
    assert fake.owner(THEIRS) == C and fake.cluster.slotmap.claimed_bits(E) >> (THEIRS + 1) & 1


@BOTH_KINDS
@pytest.mark.parametrize("may_migrate", [False, True])
@pytest.mark.parametrize("move", ["imported", "exported"])
def test_replaced_primary_follows_its_successor_although_a_slot_has_moved_since(move, may_migrate, redis):
    fake = FakeCluster(redis=redis, allow_replica_migration=may_migrate)
    if move == "imported":
        fake[D].claim(8, gets=[THEIRS])
    else:
        fake[D].claim(8, gives=[MINE])
        fake[B].claim(9, gets=[MINE])
    assert fake.cluster.myself.primary is fake.cluster.members[D] and fake.owner(MINE) == (D if move == "imported" else B)


@BOTH_KINDS
def test_replica_that_has_missed_its_primarys_epoch_is_sent_an_update(redis):
    fake = FakeCluster(redis=redis)
    fake[B].claim(9)
    assert list_updates(fake[E].answer())[:1] == [(B, 9, list(SLOTS[B]))]


# Nodes without numbers ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("redis", [(), (C,)], ids=["numbered", "redis"])
def test_target_takes_a_new_epoch_unless_it_has_the_highest(redis):
    """Compatibility rule: A primary that receives slots takes the highest config epoch (`handovers.py`). Otherwise Redis
    nodes keep the old owner, and a client's scan misses the moved keys.
    """
    fake = after_handover(redis=redis)
    assert (epoch := fake.cluster.myself.config_epoch) > 3
    fake[B].learn(Record(THEIRS + 1, THEIRS + 1, 2, ME)).answer()
    assert fake.owner(THEIRS + 1) == ME and fake.cluster.myself.config_epoch == epoch


def test_target_that_may_have_been_replaced_takes_its_epoch_later():
    """Compatibility rule: see `test_target_takes_a_new_epoch_unless_it_has_the_highest`."""
    fake = FakeCluster()
    fake.restart()
    fake[B].learn(RECEIVED).answer()
    assert fake.owner(THEIRS) == ME and fake.cluster.myself.config_epoch == 1
    fake.run(3000)
    assert fake.cluster.myself.config_epoch > 3


def test_target_outbids_a_redis_bystander_that_still_names_the_source():
    fake = after_handover(redis=[C])
    effects = fake[C].send_update(B, 50, SLOTS[B])
    epoch = fake.cluster.myself.config_epoch
    assert fake.owner(THEIRS) == ME and epoch > 50 and effects[0] == Persist()
    fake[C].send_update(B, 50, SLOTS[B])
    assert fake.cluster.myself.config_epoch == epoch, "once is enough"


def test_replica_omits_from_its_header_the_slots_that_a_redis_voter_disputes():
    """The voter would deny it its vote. Once elected, the replica claims the slot."""
    fake = FakeCluster.of_replica(redis=[D])
    fake[B].learn(Record(OTHERS, OTHERS, 2, B)).answer()
    fake[D].send_update(C, 3, SLOTS[C])
    assert fake.owner(OTHERS) == B and bitmap_to_slots(fake.cluster.build_header().slots) == list(SLOTS[B])


@pytest.mark.parametrize("by_update", [False, True])
def test_redis_node_takes_a_slot_with_any_number_in_a_higher_epoch(by_update):
    fake = after_handover(redis=[C, D])
    effects = fake[D].send_update(C, 50, [THEIRS]) if by_update else fake[C].claim(50, gets=[THEIRS])
    assert SlotsLost((THEIRS,)) in effects
    if by_update:  # Only its own ping shows its shard.
        fake[C].claim(50, gets=[THEIRS])
    assert fake.cluster.handovers.table.records == [RECEIVED._replace(shard=C)]


def test_update_from_redis_reports_a_failover_of_a_numbered_shard():
    fake = after_handover(redis=[C])
    fake[C].send_update(D, 50, SLOTS[ME])
    assert fake.cluster.myself.primary.id == fake.owner(THEIRS) == D


# Newcomers ------------------------------------------------------------------------------------------------------------


def test_records_of_a_newcomer_take_no_slot_from_a_healthy_owner():
    fake = FakeCluster(primary(ME, 1, NodeFlag.MYSELF), primary(B, 2), primary(C, 3), primary(D, 0))
    fake.restart()  # It no longer knows that D has joined empty.
    fake.run(2500, silent=[D])
    fake[D].learn(Record(MINE, THEIRS, 8, D)).claim(50)
    assert (fake.owner(MINE), fake.owner(THEIRS), fake.cluster.handovers.digest) == (ME, B, 0)


def test_node_that_has_joined_empty_is_believed_about_its_first_slot():
    fake = FakeCluster(primary(ME, 1, NodeFlag.MYSELF), primary(B, 2), primary(C, 3), primary(D, 0))
    fake[D].learn(Record(THEIRS, THEIRS, 2, D)).answer()
    assert fake.owner(THEIRS) == D


def start_cluster_and_outsider(slots, *, has_numbers):
    """Return a world, the owners of slots 7 and 8000 in a cluster of three, and a lone node that owns `slots`."""
    world = CheckedWorld(1, checks_owners=False)
    first, second, _ = world.start_planned_cluster(3, 0)
    outsider, former_peer = start_new_nodes(world, 2)
    outsider.apply_effects(outsider.cluster.operations.add_slots(slots, world.now_ms))
    world.meet([outsider, former_peer])
    world.run(3000)
    for source, target in ((outsider, former_peer), (former_peer, outsider)) * has_numbers:
        run_setslot(source, 7, SlotAction.NODE, target)
        world.run(500)
    former_peer.kill()
    outsider.apply_effects(outsider.cluster.operations.forget(former_peer.id, world.now_ms))
    world.run(3000)
    return world, first, second, outsider


def test_epochs_come_to_rest_if_a_newcomer_serves_all_slots_itself():
    world, owner, _, outsider = start_cluster_and_outsider(range(SLOT_COUNT), has_numbers=False)
    world.meet([owner, outsider])
    world.run(1000)
    epoch = owner.cluster.current_epoch
    world.run(1000)
    assert owner.cluster.current_epoch == epoch and owner.cluster.served_slots[7]


@pytest.mark.parametrize("has_numbers", [False, True])
def test_newcomer_with_a_few_slots_gives_them_up(has_numbers):
    world, owner, _, outsider = start_cluster_and_outsider(range(10), has_numbers=has_numbers)
    world.meet([owner, outsider])
    world.run(5000)
    assert [node for node in world.list_running_nodes() if node.cluster.served_slots[7]] == [owner]


def test_numbers_from_another_cluster_take_no_slot_once_their_node_has_received_one():
    world, owner, source, outsider = start_cluster_and_outsider(range(SLOT_COUNT), has_numbers=True)
    outsider.apply_effects(outsider.cluster.operations.flush_slots(False, world.now_ms))
    world.meet([owner, outsider])
    world.run(3000)
    run_setslot(source, 8000, SlotAction.NODE, outsider)
    world.run(3000)
    assert owner.cluster.served_slots[7] and not owner.lost_slots and outsider.cluster.served_slots[8000]
