"""Handovers on one state machine: when the source commits one, what its replicas save, and how records spread."""

import cProfile

import pytest
from msgspec.structs import replace

from hashslot.cluster.events import ClusterError, Persist, SendMessage, SlotsLost
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.failover.rejoining import BOOT_DELAY_MS
from hashslot.cluster.ownership.handovers import NO_SHARD, REPLICA_WAIT_MS
from hashslot.cluster.resharding.migration import ExportJob, Stage
from hashslot.cluster.slotmap import SlotGrant, name_migration
from hashslot.gossip.events import LinkClosed
from hashslot.gossip.handover_status import MAX_NUMBER, NO_HANDOVERS, Record
from hashslot.gossip.messages import FailoverAuthAck, FailoverAuthRequest, MessageType, NodeFlag, Ping
from tests.support.fakes.machines import (
    ME,
    NOW,
    SETTINGS,
    SLOTS,
    STRANGER,
    B,
    C,
    D,
    E,
    FakeCluster,
    InboundPeer,
    effects_of_type,
    primary,
    replica,
)
from tests.support.fakes.setslot import set_slot_migrating, set_slot_node

MINE, THEIRS, OTHERS = SLOTS[ME][7], SLOTS[B][7], SLOTS[C][7]
GIVEN, LEAVING = Record(MINE, MINE, 2, B), Record(THEIRS, THEIRS, 2, C)
T = SETTINGS.node_timeout_ms


def begin(fake: FakeCluster):
    return set_slot_node(fake.cluster.operations, MINE, B, False, fake.now_ms)


def connect(fake: FakeCluster, node):
    """Open a link from `node` to the machine, and send a PING. Return the link, and the handover status in the PONG."""
    link = InboundPeer(fake.cluster, node)
    link.now_ms = fake.now_ms
    return link, list_statuses(link.send(fake[node].build_ping(MessageType.PING, with_records=False)), link)[0]


def list_messages(effects, link):
    return [effect.message for effect in effects_of_type(effects, SendMessage) if effect.link == link.link]


def list_statuses(effects, link):
    return [message.extensions.handovers for message in list_messages(effects, link) if isinstance(message, Ping)]


def list_offers(fake: FakeCluster):
    return fake.cluster.build_handover_status(fake.cluster.members[C], None).offers


def request_vote(fake: FakeCluster):
    """Let B fail, and its replica E ask for a vote. Return the effects of that request."""
    fake.run(2 * T, silent=[B])
    fake.cluster.operations.inject_failures([B], fake.now_ms)
    return fake[E].send(FailoverAuthRequest(replace(fake[E].build_header(), current_epoch=6)))


def take_over(fake: FakeCluster):
    return fake.cluster.operations.failover(FailoverMode.TAKEOVER, fake.now_ms)


# The source -----------------------------------------------------------------------------------------------------------


def test_only_replicas_hear_of_a_handover_until_it_is_committed():
    fake = FakeCluster()
    links = {node: connect(fake, node)[0] for node in (B, C, D)}
    effects = begin(fake)
    assert [status.pending for status in list_statuses(effects, links[D])] == [(GIVEN,)]
    status = fake.cluster.build_handover_status(fake.cluster.members[B], 0)
    assert status == NO_HANDOVERS and not list_messages(effects, links[B])
    fake[D].pending = (GIVEN,)
    effects = fake[D].answer()
    assert effects[0] == Persist() and SlotsLost((MINE,)) in effects
    for link in links.values():
        assert [(status.records, status.pending) for status in list_statuses(effects, link)][-1] == ((GIVEN,), ())


@pytest.mark.parametrize(("is_behind", "answers"), [(False, 0), (True, 1)])
def test_notice_is_answered_only_if_its_sender_has_other_numbers(is_behind, answers):
    fake = FakeCluster()
    if is_behind:
        fake[C].learn(Record(OTHERS, OTHERS, 2, B)).answer()
    message = fake[B].learn(LEAVING).build_ping(MessageType.PING)
    extensions = replace(message.extensions, handovers=replace(message.extensions.handovers, is_notice=True))
    sent = [effect.message for effect in effects_of_type(fake[B].send(replace(message, extensions=extensions)), SendMessage)]
    assert fake.owner(THEIRS) == C and [each.type for each in sent if isinstance(each, Ping)] == [MessageType.PONG] * answers


def test_source_waits_for_each_replica_to_repeat_the_very_record():
    fake = FakeCluster(primary(ME, 1, NodeFlag.MYSELF), primary(B, 2), primary(C, 3), replica(D, ME), replica(E, ME))
    begin(fake)
    fake[D].pending, fake[E].pending = (GIVEN,), (GIVEN._replace(shard=C),)
    fake.run(REPLICA_WAIT_MS - 100)
    assert fake.owner(MINE) == ME
    fake[E].pending = (GIVEN,)
    assert SlotsLost((MINE,)) in fake[E].answer()


def test_silent_replica_is_skipped_after_a_second_if_a_voter_accepts_the_offer():
    fake = FakeCluster()
    begin(fake)
    fake.run(REPLICA_WAIT_MS - 100, silent=[D])
    assert not list_offers(fake)
    fake.run(500, silent=[C, D])
    assert list_offers(fake) == (GIVEN,) and fake.owner(MINE) == ME
    assert SlotsLost((MINE,)) in fake[C].learn(GIVEN).answer()
    assert not list_offers(fake) and not fake.cluster.handovers.pending


def test_handover_without_a_disconnected_replica_is_offered_as_soon_as_a_majority_answers():
    fake = FakeCluster()
    link, _ = connect(fake, B)
    fake.now_ms += 1
    fake.cluster.step(LinkClosed(fake.cluster.members[D].link.id), fake.now_ms)
    begin(fake)
    assert not list_offers(fake)
    assert list_statuses(fake[B].answer(), link)[-1].offers == (GIVEN,)


@pytest.mark.parametrize("redis", [(), (B, C)], ids=["only voter", "redis voters"])
def test_source_commits_without_its_silent_replica_if_no_voter_could_accept_an_offer(redis):
    voters = [primary(node, epoch) for epoch, node in enumerate(redis, 2)]
    fake = FakeCluster(primary(ME, 1, NodeFlag.MYSELF), primary(E, 0), replica(D, ME), *voters, redis=redis)
    set_slot_node(fake.cluster.operations, MINE, E, False, NOW)
    fake.run(REPLICA_WAIT_MS + 200, silent=[D])
    assert fake.owner(MINE) == E


def test_each_new_offer_is_sent_at_once():
    fake = FakeCluster()
    link, _ = connect(fake, B)
    fake.cluster.step(LinkClosed(fake.cluster.members[D].link.id), fake.now_ms)
    for slot in (MINE, MINE + 2):
        effects = set_slot_node(fake.cluster.operations, slot, B, False, fake.now_ms)
        assert list_statuses(effects, link)[-1].offers[-1] == Record(slot, slot, 2, B)


def test_voter_saves_an_offer_before_it_answers():
    fake = FakeCluster()
    link, _ = connect(fake, B)
    fake[B].offers = (LEAVING,)
    effects = fake[B].answer()
    assert effects[0] == Persist() and list_statuses(effects, link)[-1].records == (LEAVING,)


@pytest.mark.parametrize("case", ["voted for a successor", "knows of a successor", "slot of another shard", "old number"])
def test_voter_accepts_no_offer_from_a_primary_that_may_not_own_the_slot(case):
    fake = FakeCluster()
    if case == "voted for a successor":
        request_vote(fake)
    elif case == "knows of a successor":
        fake[E].claim(9)
    elif case == "old number":
        fake[C].learn(Record(THEIRS, THEIRS, 1, B)).answer()
    records = list(fake.cluster.handovers.table.records)
    fake[B].offers = (Record(OTHERS, OTHERS, 2, ME) if case == "slot of another shard" else LEAVING,)
    fake[B].answer()
    assert fake.cluster.handovers.table.records == records


@pytest.mark.parametrize("reachable_ms", [0, REPLICA_WAIT_MS // 2])
def test_source_that_is_isolated_while_it_waits_for_its_replica_commits_nothing(reachable_ms):
    """No voter would have the record. The replica would be elected with the slot, and lose it when the source returns."""
    fake = FakeCluster()
    fake.now_ms += 1
    begin(fake)
    if reachable_ms:
        fake.run(reachable_ms, silent=[D])
    fake.run(2 * T, silent=[B, C, D, E])
    assert fake.owner(MINE) == ME and list(fake.cluster.handovers.pending) == [GIVEN] and not list_offers(fake)


def restart_without_shard_id(fake: FakeCluster, node) -> None:
    """Restart the machine as if it knew `node` only from gossip. Its shard ID is STRANGER."""
    fake[node].shard, fake.cluster.members[node].shard_id = STRANGER, None
    fake.restart()


def test_successor_commits_a_handover_only_when_it_knows_the_shard_of_the_target():
    """It would pass the record on as one of a shard that has left, and no node would serve the slot."""
    fake = FakeCluster.of_replica()
    restart_without_shard_id(fake, D)
    fake[B].pending = (LEAVING._replace(shard=STRANGER),)
    fake.run(0, silent=[D])
    take_over(fake)
    fake.run(500, silent=[B, D])
    assert fake.cluster.handovers.pending and not fake.cluster.handovers.digest
    fake.run(0, silent=[B])
    assert fake.owner(THEIRS) == D and not fake.cluster.handovers.pending


def test_pending_handover_to_an_unknown_shard_ends_when_a_greater_number_arrives():
    fake = FakeCluster.of_replica()
    restart_without_shard_id(fake, D)
    fake[B].pending = (LEAVING._replace(shard=STRANGER),)
    fake.run(0, silent=[D])
    take_over(fake)
    fake[C].learn(LEAVING._replace(number=4))
    fake.run(500, silent=[B, D])
    assert fake.owner(THEIRS) == C and not fake.cluster.handovers.pending


def test_voter_accepts_an_offer_only_when_it_knows_the_shard_of_the_target():
    fake = FakeCluster()
    restart_without_shard_id(fake, C)
    fake[B].offers = (LEAVING._replace(shard=STRANGER),)
    fake.run(0, silent=[C])
    assert fake.owner(THEIRS) == B and not fake.cluster.handovers.digest
    fake.run(100)
    assert fake.owner(THEIRS) == C


@pytest.mark.parametrize("is_offered", [False, True])
def test_source_keeps_the_slot_and_its_keys_if_the_shard_of_the_target_has_left(is_offered):
    fake = FakeCluster(primary(ME, 1, NodeFlag.MYSELF), primary(B, 2), primary(C, 3), replica(D, ME), primary(E, 0))
    job = ExportJob(name_migration("f" * 40, 1), ME, E, [(MINE, MINE)], NOW, pause_ms=T, timeout_ms=T)
    fake.cluster.operations.grant_slots(job.grant, NOW)
    fake.cluster.operations.forget(E, NOW)
    if is_offered:
        effects = fake.run(REPLICA_WAIT_MS + 200, silent=[D])
        effects += fake[C].learn(*list_offers(fake)).answer()
    else:
        fake[D].pending = tuple(fake.cluster.handovers.pending)
        effects = fake.run(0)
    assert fake.cluster.served_slots[MINE] and not effects_of_type(effects, SlotsLost)
    assert fake.cluster.handovers.table.records == [Record(MINE, MINE, 1, NO_SHARD)] and not fake.cluster.handovers.pending
    job.step(fake.cluster.operations.ownership_status(job, fake.now_ms), fake.now_ms)
    assert job.stage is Stage.FAILED


def test_source_without_a_lease_commits_only_when_it_has_one_again():
    fake = FakeCluster()
    fake.run(2 * T, silent=[B, C])
    fake[D].pending = (GIVEN,)
    begin(fake)
    fake.run(T, silent=[B, C])
    assert fake.owner(MINE) == ME
    fake.run(T)
    assert fake.owner(MINE) == B


def test_restarted_source_commits_its_pending_handover_once_it_is_confirmed():
    fake = FakeCluster()
    fake.run(500)
    begin(fake)
    fake.restart()
    fake.run(BOOT_DELAY_MS, silent=[D])
    assert fake.owner(MINE) == ME and not fake.cluster.is_confirmed
    fake[D].pending = (GIVEN,)
    assert SlotsLost((MINE,)) in fake[D].answer()


def test_pending_handover_of_a_slot_that_an_override_has_taken_is_dropped():
    fake = FakeCluster()
    begin(fake)
    fake[C].claim(9, gets=[MINE])
    fake[D].pending = (GIVEN,)
    fake.run(0)
    assert fake.owner(MINE) == C and not fake.cluster.handovers.pending and not fake.cluster.handovers.digest


def test_replaced_source_drops_a_handover_that_its_successor_never_saved():
    fake = FakeCluster()
    begin(fake)
    fake[D].claim(9)
    assert fake.owner(MINE) == D and not fake.cluster.handovers.pending and not fake.cluster.handovers.digest


# Requests -------------------------------------------------------------------------------------------------------------


def test_source_hands_over_only_the_requested_slots_that_are_its_own_empty_and_not_migrating_elsewhere():
    fake = FakeCluster()
    fake.cluster.is_slot_idle = lambda slot: slot != 1
    set_slot_migrating(fake.cluster.operations, 2, C, NOW)
    set_slot_migrating(fake.cluster.operations, 3, B, NOW)
    fake[B].requests = (Record(0, 4, 0, B), Record(OTHERS, OTHERS, 0, B))
    fake.run(200)
    assert sorted(fake.cluster.handovers.pending) == [Record(0, 0, 2, B), Record(3, 4, 2, B)]


def test_source_hands_over_a_requested_slot_that_it_has_deleted():
    fake = FakeCluster()
    fake.cluster.operations.del_slots([MINE], NOW)
    fake[B].requests, fake[D].pending = (Record(MINE, MINE, 0, B),), (GIVEN,)
    fake.run(0)
    assert fake.owner(MINE) == B


def test_request_waits_until_the_owner_has_learned_the_new_shard_of_its_sender():
    fake = FakeCluster()
    fake[E].shard, fake[E].primary, fake[E].bits = STRANGER, None, 0
    fake[E].requests = (Record(MINE, MINE, 0, STRANGER),)
    fake.run(100)
    assert list(fake.cluster.handovers.pending) == [Record(MINE, MINE, 2, STRANGER)]


def test_old_request_does_not_take_a_slot_that_has_returned_since():
    fake = FakeCluster()
    fake[B].requests = (Record(MINE, MINE, 0, B),)
    fake[C].learn(Record(MINE, MINE, 4, ME)).answer()
    fake[B].answer()
    assert not fake.cluster.handovers.pending


@pytest.mark.parametrize("sender", ["a replica", "an unverified link"])
def test_request_for_a_slot_counts_only_from_a_verified_primary(sender):
    fake = FakeCluster()
    fake[B].requests = fake[E].requests = (Record(MINE, MINE, 0, B),)
    fake[E].answer() if sender == "a replica" else connect(fake, B)
    assert not fake.cluster.handovers.pending


def test_owner_rules_out_a_grant_once_by_a_handover_to_its_own_shard():
    fake = FakeCluster()
    fake.cluster.is_slot_idle = lambda slot: False
    fake[B].requests, fake[D].pending = (Record(MINE, MINE, 1, B),), (Record(MINE, MINE, 2, ME),)
    effects = fake.run(0)
    fake.spread(*fake[D].pending)
    assert fake.cluster.handovers.table.records == [Record(MINE, MINE, 2, ME)] and not fake.cluster.handovers.pending
    assert fake.cluster.served_slots[MINE] and not effects_of_type(effects, SlotsLost)
    with pytest.raises(ClusterError, match="try again"):
        fake.cluster.operations.grant_slots(SlotGrant(name_migration("f" * 40, 1), B, ((MINE, MINE),)), NOW)


def test_owner_rules_out_a_grant_for_a_replica_of_the_target():
    fake = FakeCluster()
    fake[E].requests = (Record(MINE, MINE, 1, B),)
    fake[E].answer()
    assert list(fake.cluster.handovers.pending) == [Record(MINE, MINE, 2, ME)]


def test_pending_grant_is_not_ruled_out():
    fake = FakeCluster()
    fake.cluster.operations.grant_slots(SlotGrant(name_migration("f" * 40, 1), B, ((MINE, MINE),)), NOW)
    fake[B].requests = fake[D].pending = (Record(MINE, MINE, 1, B),)
    fake.run(0)
    assert fake.owner(MINE) == B and fake.cluster.handovers.table.get_number(MINE) == 1


def test_no_number_exceeds_what_the_bus_and_the_file_can_hold():
    fake = FakeCluster()
    fake.spread(Record(MINE, MINE, MAX_NUMBER - 1, ME))
    fake[B].requests = (Record(0, 0, MAX_NUMBER, B), Record(MINE, MINE, 0, B))
    fake.run(0)
    assert not fake.cluster.handovers.pending


def count_calls(function) -> int:
    profile = cProfile.Profile()
    profile.runcall(function)
    return sum(entry.callcount for entry in profile.getstats())


@pytest.mark.parametrize("number", [0, 1], ids=["handover", "cancellation"])
def test_work_for_requests_grows_linearly_with_their_ranges(number):
    counts = []
    for size in (100, 400):
        fake = FakeCluster()
        fake[B].requests = tuple(Record(slot, slot, number, B) for slot in range(0, 2 * size, 2))
        counts.append(count_calls(fake[B].answer))
        assert len(fake.cluster.handovers.pending) == size
    assert counts[1] < 5 * counts[0]


# The source's replicas ------------------------------------------------------------------------------------------------


def replica_with_pending_handover() -> FakeCluster:
    fake = FakeCluster.of_replica()
    link, _ = connect(fake, B)
    fake[B].pending = (LEAVING,)
    effects = fake[B].answer()
    assert effects[0] == Persist() and list_statuses(effects, link)[-1].pending == (LEAVING,), "saved, and then repeated"
    return fake


@pytest.mark.parametrize("restarts", [False, True])
def test_promoted_replica_commits_the_handover_that_it_has_saved(restarts):
    fake = replica_with_pending_handover()
    if restarts:
        fake.restart()
    assert fake.owner(THEIRS) == B
    effects = take_over(fake) + fake.run(500, silent=[B])
    assert SlotsLost((THEIRS,)) in effects and (fake.owner(THEIRS), fake.owner(THEIRS + 1)) == (C, ME)


def test_replica_forgets_a_pending_handover_once_it_has_the_record():
    fake = replica_with_pending_handover()
    fake[B].pending = ()
    fake[B].learn(LEAVING).answer(with_records=False)
    assert list(fake.cluster.handovers.pending) == [LEAVING]
    fake[B].answer()
    assert not fake.cluster.handovers.pending and fake.owner(THEIRS) == C


def test_replica_forgets_a_pending_handover_that_its_primary_has_lost():
    fake = replica_with_pending_handover()
    fake[B].pending = ()
    fake[B].answer()
    take_over(fake)
    assert fake.owner(THEIRS) == ME and not fake.cluster.handovers.pending


def test_replica_saves_no_pending_handover_of_another_shard():
    fake = FakeCluster.of_replica()
    fake[C].pending = (LEAVING,)
    fake.run(0)
    assert not fake.cluster.handovers.pending


def test_replica_that_reconnects_before_its_old_link_has_closed_is_sent_the_pending_handover():
    """It trusts that answer, and would otherwise forget a handover that it has already confirmed."""
    fake = FakeCluster()
    begin(fake)
    assert [connect(fake, D)[1].pending for _ in range(2)] == [(GIVEN,)] * 2


def test_voter_sends_its_records_before_its_vote():
    fake = FakeCluster()
    link, _ = connect(fake, E)
    fake[C].learn(LEAVING).answer()
    *_, records, vote = list_messages(request_vote(fake), link)
    assert records.extensions.handovers.records == (LEAVING,) and isinstance(vote, FailoverAuthAck)


# Records --------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("sender", [B, C, D, E])
def test_record_from_any_node_gives_the_target_its_slot(sender):
    fake = FakeCluster()
    assert fake[sender].learn(Record(THEIRS, THEIRS, 2, ME)).answer()[0] == Persist()
    assert fake.cluster.served_slots[THEIRS] and fake.cluster.myself.config_epoch > 3


def test_record_gives_the_slot_to_the_current_primary_of_its_shard():
    fake = FakeCluster()
    fake[E].claim(9)
    fake[C].learn(Record(OTHERS, OTHERS, 2, B)).answer()
    assert fake.owner(OTHERS) == E


@pytest.mark.parametrize("number", [2, 4])
def test_record_without_a_greater_number_changes_nothing(number):
    fake = FakeCluster()
    fake[B].learn(Record(THEIRS, THEIRS, 4, ME)).answer()
    fake[E].learn(Record(THEIRS, THEIRS, number, C)).answer()
    assert fake.owner(THEIRS) == ME and fake.cluster.handovers.table.records == [Record(THEIRS, THEIRS, 4, ME)]


def test_record_on_an_unverified_link_changes_nothing():
    fake = FakeCluster()
    InboundPeer(fake.cluster, B).send(fake[B].learn(GIVEN).build_ping(MessageType.PING))
    assert fake.owner(MINE) == ME and fake.cluster.members[B].link.pending_pings, "the sender is asked instead"


def test_record_of_an_unknown_shard_is_left_for_later():
    fake = FakeCluster()
    fake[B].learn(Record(THEIRS, THEIRS, 2, STRANGER), Record(THEIRS + 1, THEIRS + 1, 2, C)).answer()
    assert fake.cluster.handovers.table.records == [Record(THEIRS + 1, THEIRS + 1, 2, C)]
    assert fake.cluster.slotmap.claimed_bits(B) >> THEIRS & 1, "no outdated claim can take the slot meanwhile"


def test_record_of_a_forgotten_shard_raises_the_number_and_changes_no_owner():
    fake = FakeCluster()
    fake.spread(Record(THEIRS, THEIRS, 2, C))
    fake.cluster.operations.forget(C, NOW)
    assert fake.cluster.build_handover_status(None, 0).records == (Record(THEIRS, THEIRS, 2, NO_SHARD),)
    fake[B].learn(Record(MINE, MINE, 6, NO_SHARD)).answer()
    assert fake.owner(MINE) == ME and fake.cluster.handovers.table.get_number(MINE) == 6


def test_shard_that_gains_and_loses_slots_in_one_message_keeps_its_role():
    fake = FakeCluster()
    fake[B].learn(Record(0, SLOTS[ME][-1], 2, B), Record(THEIRS, THEIRS, 2, ME)).answer()
    assert fake.cluster.slotmap.bits(ME) == 1 << THEIRS


def test_records_are_sent_only_while_the_digests_differ():
    fake = FakeCluster()
    assert connect(fake, C)[1] == NO_HANDOVERS
    fake[B].learn(LEAVING).answer()
    assert connect(fake, E)[1].records == (LEAVING,)
    status = connect(fake, B)[1]
    assert (status.digest, status.records) == (fake[B].numbers.digest, ())


def test_redis_node_is_sent_no_handover_status():
    fake = FakeCluster(redis=[E])
    fake[B].learn(LEAVING).answer()
    assert connect(fake, E)[1] == NO_HANDOVERS


def test_reset_forgets_the_numbers_and_takes_a_new_shard_id():
    fake = FakeCluster()
    fake.spread(Record(THEIRS, THEIRS, 2, ME))
    begin(fake)
    fake.cluster.operations.reset(False, False, NOW)
    saved = fake.cluster.saved_state()
    assert not (saved.handovers or saved.pending_handovers or fake.cluster.handovers.digest)
    assert fake.cluster.myself.id == ME != fake.cluster.shard_name
