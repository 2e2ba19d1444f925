"""CLUSTER SETSLOT on one state machine: each row of the table in docs/internals/ownership.md, and moves with Redis nodes."""

import pytest
from msgspec.structs import replace

from hashslot.cluster.events import ClusterError, Log, Persist, RoleChanged, SlotsClosed, SlotsLost
from hashslot.cluster.failover import manual_failover
from hashslot.cluster.ownership import setslot
from hashslot.cluster.ownership.setslot import Procedure, SetSlotRequest, SlotAction
from hashslot.gossip.handover_status import Record
from hashslot.gossip.messages import NodeFlag
from tests.support.fakes.machines import (
    ME,
    NOW,
    SETTINGS,
    SLOTS,
    B,
    C,
    D,
    E,
    FakeCluster,
    address,
    effects_of_type,
    primary,
    replica,
    slots_to_bitmap,
)

MINE, THEIRS, OTHERS = SLOTS[ME][7], SLOTS[B][7], SLOTS[C][7]
NODE, STABLE, MIGRATING, IMPORTING = SlotAction.NODE, SlotAction.STABLE, SlotAction.MIGRATING, SlotAction.IMPORTING


def run(fake, slot, action, node="", *, has_keys=False, **fields):
    """Run SETSLOT, and return its procedure and its effects."""
    request = SetSlotRequest(slot, action, node, **fields)
    procedure = setslot.choose_procedure(fake.cluster, request, has_keys, fake.now_ms)
    return procedure, fake.cluster.operations.set_slot(request, has_keys, fake.now_ms)


def check_refused(fake, error, slot, action, node="", *, has_keys=False):
    before = fake.cluster.saved_state()
    with pytest.raises(ClusterError, match=error):
        fake.cluster.operations.set_slot(SetSlotRequest(slot, action, node), has_keys, fake.now_ms)
    assert fake.cluster.saved_state() == before


def end_wait(fake, slot, node):
    return setslot.end_wait(fake.cluster, SetSlotRequest(slot, NODE, node))


def list_requests(fake, node):
    return fake.cluster.build_handover_status(fake.cluster.members[node], None).requests


def mark_failed(fake, node):
    fake.cluster.operations.inject_failures([node], fake.now_ms)


# NODE on the owner ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_migrating", [False, True])
def test_owner_hands_an_empty_slot_over_without_a_new_epoch(is_migrating):
    fake = FakeCluster()
    if is_migrating:
        run(fake, MINE, MIGRATING, B)
    assert run(fake, MINE, NODE, B)[0] is Procedure.HANDOVER
    assert fake.owner(MINE) == ME and setslot.get_awaited_bits(fake.cluster) == 1 << MINE
    fake[D].pending = (Record(MINE, MINE, 2, B),)
    effects = fake[D].answer()
    assert effects[0] == Persist() and SlotsLost((MINE,)) in effects
    assert (SlotsClosed((MINE,)) in effects) == is_migrating
    assert fake.owner(MINE) == B and not fake.cluster.slotmap.migrating and fake.cluster.current_epoch == 3
    assert not setslot.get_awaited_bits(fake.cluster) and end_wait(fake, MINE, B) == ""


@pytest.mark.parametrize("redis", [(), (B,)], ids=["numbered", "redis"])
def test_owner_keeps_a_slot_that_has_keys(redis):
    check_refused(FakeCluster(redis=redis), "while I still hold keys", MINE, NODE, B, has_keys=True)


def test_owner_keeps_a_slot_that_is_migrating_to_a_third_node():
    fake = FakeCluster()
    run(fake, MINE, MIGRATING, C)
    check_refused(fake, f"while it is migrating to {C}", MINE, NODE, B)


def test_pending_handover_outlasts_its_command_and_can_be_repeated_but_not_contradicted():
    fake = FakeCluster()
    run(fake, MINE, NODE, B)
    assert end_wait(fake, MINE, B).startswith("NOREPLICAS")
    run(fake, MINE, NODE, B)
    assert list(fake.cluster.handovers.pending) == [Record(MINE, MINE, 2, B)]
    for node in (C, ME):
        check_refused(fake, "may be in progress", MINE, NODE, node)


def test_owner_hands_nothing_to_a_node_that_it_knows_only_from_gossip():
    fake = FakeCluster()
    fake.cluster.members[C].shard_id = None
    check_refused(fake, "has not answered", MINE, NODE, C)


def test_owner_hands_nothing_over_during_a_manual_failover():
    fake = FakeCluster()
    manual_failover.on_mfstart(fake.cluster, fake.cluster.members[D], NOW)
    check_refused(fake, "may be in progress", MINE, NODE, B)


@pytest.mark.parametrize("has_keys", [False, True])
def test_owner_that_names_itself_ends_the_migration_only_of_an_empty_slot(has_keys):
    fake = FakeCluster()
    run(fake, MINE, MIGRATING, B)
    _, effects = run(fake, MINE, NODE, ME, has_keys=has_keys)
    assert (MINE in fake.cluster.slotmap.migrating) == has_keys != (SlotsClosed((MINE,)) in effects)
    assert fake.owner(MINE) == ME and fake.cluster.myself.config_epoch == 1


@pytest.mark.parametrize("redis", [(), (B,)], ids=["numbered", "redis"])
@pytest.mark.parametrize("case", ["allowed", "not allowed", "importing"])
def test_primary_that_gives_its_last_slot_away_replicates_the_target(case, redis):
    myself = replace(primary(ME, 1, NodeFlag.MYSELF), slots=slots_to_bitmap([MINE]))
    fake = FakeCluster(myself, primary(B, 2), redis=redis, allow_replica_migration=case != "not allowed")
    if case == "importing":
        run(fake, THEIRS, IMPORTING, B)
    _, effects = run(fake, MINE, NODE, B)
    assert fake.owner(MINE) == B and fake.cluster.myself.is_replica == (case == "allowed")
    assert effects_of_type(effects, RoleChanged) == ([RoleChanged(B, address(B))] if case == "allowed" else [])


# NODE on the target ---------------------------------------------------------------------------------------------------


def test_importing_node_asks_the_owner_and_takes_the_slot_only_with_its_record():
    fake = FakeCluster()
    run(fake, THEIRS, IMPORTING, B)
    assert run(fake, THEIRS, NODE, ME, has_keys=True)[0] is Procedure.REQUEST
    fake.run(500)
    assert fake.owner(THEIRS) == B and setslot.get_awaited_bits(fake.cluster) == 1 << THEIRS
    assert (list_requests(fake, B), list_requests(fake, C)) == ((Record(THEIRS, THEIRS, 0, ME),), ())
    effects = fake[B].learn(Record(THEIRS, THEIRS, 2, ME)).answer()
    assert SlotsClosed((THEIRS,)) in effects
    assert fake.cluster.served_slots[THEIRS] and fake.cluster.myself.config_epoch > 3
    assert not setslot.get_awaited_bits(fake.cluster) and end_wait(fake, THEIRS, ME) == ""


def test_importing_node_stops_asking_after_its_timeout_and_keeps_importing():
    fake = FakeCluster()
    run(fake, THEIRS, IMPORTING, B)
    run(fake, THEIRS, NODE, ME)
    assert "has not handed it over" in end_wait(fake, THEIRS, ME)
    assert not list_requests(fake, B) and fake.cluster.slotmap.importing == {THEIRS: B}
    fake[B].learn(Record(THEIRS, THEIRS, 2, ME)).answer()
    assert fake.owner(THEIRS) == ME, "the owner had already begun the handover"


def test_importing_node_goes_on_asking_while_another_client_waits():
    fake = FakeCluster()
    run(fake, THEIRS, IMPORTING, B)
    run(fake, THEIRS, NODE, ME)
    assert setslot.end_wait(fake.cluster, SetSlotRequest(THEIRS, NODE, ME), is_last=False) and list_requests(fake, B)


def test_request_follows_a_failover_of_the_owner():
    fake = FakeCluster()
    run(fake, THEIRS, IMPORTING, B)
    run(fake, THEIRS, NODE, ME)
    fake[E].claim(6)
    assert not list_requests(fake, B) and list_requests(fake, E) and fake.cluster.slotmap.importing == {THEIRS: E}


@pytest.mark.parametrize("case", ["not importing", "in a transaction", "owner has failed", "no owner"])
def test_override_keeps_the_number_and_takes_the_highest_epoch(case):
    fake = FakeCluster()
    fake.spread(Record(THEIRS, THEIRS, 4, B))
    if case != "not importing":
        run(fake, THEIRS, IMPORTING, B)
    if case == "owner has failed":
        mark_failed(fake, B)
        assert setslot.choose_procedure(fake.cluster, SetSlotRequest(THEIRS, NODE, ME), False, NOW) is Procedure.REQUEST
        fake.cluster.members[B].acked_ping_ms = NOW - fake.cluster.settings.node_timeout_ms - 1
    elif case == "no owner":
        fake.cluster.operations.del_slots([THEIRS], NOW)
    procedure, effects = run(fake, THEIRS, NODE, ME, may_wait=case != "in a transaction")
    assert procedure is Procedure.OVERRIDE and effects[0] == Persist()
    assert fake.owner(THEIRS) == ME and fake.cluster.myself.config_epoch > 3 and not fake.cluster.slotmap.importing
    assert fake.cluster.handovers.table.records == [Record(THEIRS, THEIRS, 4, ME)]


def test_override_is_refused_on_a_primary_that_may_have_a_successor():
    fake = FakeCluster()
    fake.run(2 * SETTINGS.node_timeout_ms, silent=(B, C, D, E))
    check_refused(fake, "may be in progress", THEIRS, NODE, ME)


# NODE on a third node -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_true", [False, True])
def test_third_node_changes_its_redirects_until_the_owner_confirms_or_corrects_that(is_true):
    fake = FakeCluster()
    assert run(fake, THEIRS, NODE, C)[0] is Procedure.HINT
    assert fake.owner(THEIRS) == C and not fake.cluster.handovers.table.records
    assert not fake.cluster.slotmap.claimed_bits(C) >> THEIRS & 1, "no UPDATE passes it on"
    if is_true:
        fake.spread(Record(THEIRS, THEIRS, 2, C))
    fake.run(0)
    assert fake.cluster.slotmap.claimed_bits(C if is_true else B) >> THEIRS & 1


def test_late_setslot_on_a_third_node_does_not_undo_a_later_handover():
    fake = FakeCluster()
    fake.spread(Record(THEIRS, THEIRS, 2, C), Record(THEIRS, THEIRS, 4, B))
    run(fake, THEIRS, NODE, C)
    fake.run(0)
    assert fake.owner(THEIRS) == B and fake.cluster.handovers.table.records == [Record(THEIRS, THEIRS, 4, B)]


def test_record_names_the_shard_of_an_override_that_this_node_was_told_about_first():
    fake = FakeCluster()
    fake.spread(Record(THEIRS, THEIRS, 2, B))
    run(fake, THEIRS, NODE, C)
    fake[C].claim(9, gets=[THEIRS])
    assert fake.cluster.handovers.table.records == [Record(THEIRS, THEIRS, 2, C)]


# STABLE, MIGRATING and IMPORTING --------------------------------------------------------------------------------------


@pytest.mark.parametrize("redis", [(), (B,)], ids=["numbered", "redis"])
@pytest.mark.parametrize("has_keys", [False, True])
def test_target_closes_a_slot_and_warns_if_it_has_keys_in_it(has_keys, redis):
    """`redis-cli --cluster fix` begins with SETSLOT STABLE on the node that has the most keys."""
    fake = FakeCluster(redis=redis)
    run(fake, THEIRS, IMPORTING, B)
    _, effects = run(fake, THEIRS, STABLE, has_keys=has_keys)
    assert not fake.cluster.slotmap.importing
    assert any("no client can reach" in log.text for log in effects_of_type(effects, Log)) == has_keys


@pytest.mark.parametrize(
    ("action", "node", "case", "expected"),
    [
        (STABLE, "", "", B),
        (MIGRATING, C, "", B),
        (MIGRATING, B, "", None),
        (NODE, B, "", None),
        (NODE, ME, "", B),
        (STABLE, "", "asynchronous", None),
        (STABLE, "", "failed target", None),
        (STABLE, "", "redis target", None),
    ],
)
def test_synchronous_source_first_closes_the_slot_on_its_live_target(action, node, case, expected):
    fake = FakeCluster(redis=[B] * (case == "redis target"))
    run(fake, MINE, MIGRATING, B)
    fake.cluster.settings = replace(fake.cluster.settings, sync_eligible=case != "asynchronous")
    if case == "failed target":
        mark_failed(fake, B)
    assert setslot.find_target_to_close_first(fake.cluster, SetSlotRequest(MINE, action, node)) == expected


def test_opened_slots_are_fsynced():
    """A source that forgot its mark in a power loss would serve the keys that have moved as missing."""
    fake = FakeCluster()
    assert run(fake, THEIRS, IMPORTING, B)[1][0] == run(fake, MINE, MIGRATING, B)[1][0] == Persist()
    assert run(fake, MINE, STABLE)[1][0] == Persist(durable=False)


def test_slot_cannot_be_opened_to_the_node_itself():
    fake = FakeCluster()
    check_refused(fake, "I'm already the owner", MINE, MIGRATING, ME)
    check_refused(fake, "I'm not the owner", THEIRS, IMPORTING, ME)


# Shards with a node that has no numbers -------------------------------------------------------------------------------


@pytest.mark.parametrize("node", [B, E, D], ids=["other primary", "its replica", "own replica"])
def test_move_follows_redis_if_either_shard_has_a_node_without_numbers(node):
    fake = FakeCluster(redis=[node])
    run(fake, THEIRS, IMPORTING, B)
    for slot, owner in ((THEIRS, ME), (MINE, B)):
        procedure, effects = run(fake, slot, NODE, owner)
        assert procedure is Procedure.REPLICATED and effects[0] == Persist() and fake.owner(slot) == owner
    assert fake.cluster.myself.config_epoch > 3 and not fake.cluster.handovers.digest
    assert Persist() not in run(fake, MINE, NODE, B)[1], "an unchanged owner needs no fsync"


def test_redis_bystander_does_not_prevent_a_handover():
    assert run(FakeCluster(redis=[C]), MINE, NODE, B)[0] is Procedure.HANDOVER


@pytest.mark.parametrize(("node", "shard"), [(B, ME), (C, B)])
def test_move_follows_redis_if_two_owners_share_a_shard_id(node, shard):
    fake = FakeCluster()
    fake.cluster.members[node].shard_id = shard
    assert run(fake, MINE, NODE, B)[0] is Procedure.REPLICATED


# Replicas -------------------------------------------------------------------------------------------------------------


def test_replica_mirrors_a_move_with_a_redis_shard():
    fake = FakeCluster.of_replica(redis=[C])
    slotmap = fake.cluster.slotmap
    check_refused(fake, "Please use SETSLOT only with masters", THEIRS, MIGRATING, C)
    run(fake, THEIRS, MIGRATING, C, from_primary=True)
    assert slotmap.migrating == {THEIRS: C}
    run(fake, THEIRS, NODE, C, has_keys=True, from_primary=True)  # The primary's DEL removes the keys.
    assert fake.owner(THEIRS) == C and not slotmap.migrating
    run(fake, THEIRS, IMPORTING, C, from_primary=True)
    run(fake, THEIRS, NODE, B, from_primary=True)
    assert fake.owner(THEIRS) == B and not slotmap.importing and fake.cluster.current_epoch == 3


def test_replica_drops_an_import_from_redis_that_its_primary_never_claimed():
    """A replica applies SETSLOT before its primary, which may refuse it or die first."""
    fake = FakeCluster.of_replica(redis=[C])
    run(fake, OTHERS, NODE, B, from_primary=True)
    fake.run(0)
    assert fake.owner(OTHERS) == C


def test_replica_ignores_an_old_setslot_for_a_slot_that_its_shard_has_received_since():
    fake = FakeCluster.of_replica()
    fake.spread(Record(OTHERS, OTHERS, 2, B))
    assert run(fake, OTHERS, NODE, D, from_primary=True)[0] is Procedure.IGNORED
    assert fake.owner(OTHERS) == B


@pytest.mark.parametrize(("slot", "action"), [(OTHERS, IMPORTING), (THEIRS, MIGRATING)])
def test_replica_ignores_an_old_setslot_that_names_a_node_which_has_joined_its_shard_since(slot, action):
    fake = FakeCluster.of_replica()
    assert run(fake, slot, action, ME, from_primary=True)[0] is Procedure.IGNORED
    assert not fake.cluster.slotmap.importing and not fake.cluster.slotmap.migrating


def test_replicated_setslot_that_names_a_replaced_primary_applies_to_its_successor():
    fake = FakeCluster(primary(B, 2), primary(C, 3), replica(D, C), replica(ME, B, NodeFlag.MYSELF), redis=[C, D])
    run(fake, THEIRS, MIGRATING, D, from_primary=True)
    assert fake.cluster.slotmap.migrating == {THEIRS: C}
    run(fake, THEIRS, NODE, D, from_primary=True)
    assert fake.owner(THEIRS) == C


def test_replica_drops_open_slots_and_pending_handovers_when_it_changes_shard():
    fake = FakeCluster.of_replica()
    run(fake, THEIRS, MIGRATING, C, from_primary=True)
    run(fake, OTHERS, IMPORTING, C, from_primary=True)
    fake[B].pending = (Record(THEIRS, THEIRS, 2, C),)
    fake.run(0)
    slotmap, state = fake.cluster.slotmap, fake.cluster.handovers
    assert slotmap.migrating and slotmap.importing and state.pending
    fake.cluster.operations.replicate(C, False, NOW)
    assert not (slotmap.migrating or slotmap.importing or state.pending)
