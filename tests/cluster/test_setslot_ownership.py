"""Slots moved with SETSLOT stay with their new owner, even if the former owner's epoch grows for another reason."""

from __future__ import annotations

from random import Random

import pytest
from msgspec.structs import replace

from hashslot.cluster import claims, epochs
from hashslot.cluster.events import Log, Persist, SendMessage, SlotsLost
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.nodes_conf import format_nodes_conf, parse_nodes_conf
from hashslot.cluster.operations import SetSlotRequest, SlotAction
from hashslot.cluster.resharding import unowned_slots
from hashslot.cluster.slotmap import SlotGrant
from hashslot.cluster.slots import bitmap_to_slots
from hashslot.gossip.events import Tick
from hashslot.gossip.ids import NodeId, ShardId
from hashslot.gossip.messages import MessageType, NodeFlag, Update
from tests.support.fakes.machines import (
    ME,
    NOW,
    SETTINGS,
    SLOTS,
    B,
    C,
    D,
    OutboundPeer,
    header,
    make_saved_state,
    ping,
    primary,
    replica,
    slots_to_bitmap,
)
from tests.support.fakes.setslot import set_slot_importing, set_slot_migrating, set_slot_node

MINE, THEIRS = SLOTS[ME][0], SLOTS[B][0]
T = SETTINGS.node_timeout_ms


def cluster_of_four() -> ClusterMachine:
    """Return the machine of ME. ME, B and C own a third each, in epochs 1, 2 and 3, and D replicates B."""
    state = make_saved_state(primary(ME, 1, NodeFlag.MYSELF), primary(B, 2), primary(C, 3), replica(D, B))
    return ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)


def send_claim(
    peer: OutboundPeer, node: NodeId, epoch: int, *, gets: int | None = None, gives: int | None = None, **fields: object
) -> list[object]:
    """Deliver a verified PONG in which `node` claims its usual slots, plus the slot `gets` and minus the slot `gives`."""
    slots = sorted({*SLOTS.get(node, ()), *(() if gets is None else (gets,))} - {gives})
    head = header(node, epoch, **{"current_epoch": max(epoch, 3), "slots": slots_to_bitmap(slots), **fields})
    return list(peer.send(ping(head, kind=MessageType.PONG)))


# The source -------------------------------------------------------------------------------------------------------------


def test_source_yields_a_migrating_slot_to_the_targets_first_claim_in_any_epoch() -> None:
    cluster = cluster_of_four()
    target = OutboundPeer(cluster, B)
    send_claim(target, B, 2)
    set_slot_migrating(cluster.operations, MINE, B, NOW)
    cluster.myself.config_epoch = cluster.current_epoch = 9
    lost = [item for item in send_claim(target, B, 2, gets=MINE) if isinstance(item, SlotsLost)]
    assert lost == [SlotsLost((MINE,))]
    assert cluster.slotmap.owner_of(MINE) == B and not cluster.slotmap.migrating


def test_migrating_slot_is_not_yielded_to_other_nodes_or_to_an_old_claim() -> None:
    cluster = cluster_of_four()
    target, other = OutboundPeer(cluster, B), OutboundPeer(cluster, C)
    cluster.myself.config_epoch = cluster.current_epoch = 9
    send_claim(target, B, 2, gets=MINE)
    set_slot_migrating(cluster.operations, MINE, B, NOW)
    send_claim(target, B, 2, gets=MINE)
    assert cluster.slotmap.owner_of(MINE) == ME, "a claim sent before the handover may be stale"
    send_claim(other, C, 3, gets=MINE)
    assert cluster.slotmap.owner_of(MINE) == ME
    send_claim(target, B, 2)
    send_claim(target, B, 2, gets=MINE)
    assert cluster.slotmap.owner_of(MINE) == B


def test_replica_of_the_source_also_yields_the_migrating_slot() -> None:
    state = make_saved_state(primary(B, 9), primary(C, 3), replica(ME, B, NodeFlag.MYSELF), epoch=9)
    cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
    target = OutboundPeer(cluster, C)
    send_claim(target, C, 3)
    cluster.operations.set_slot(SetSlotRequest(THEIRS, SlotAction.MIGRATING, C), True, NOW, from_primary=True)
    send_claim(target, C, 3, gets=THEIRS)
    assert cluster.slotmap.owner_of(THEIRS) == C, "the replica will not claim the slot when it is elected"


def test_importing_slot_that_no_node_claims_is_taken() -> None:
    """The source gave it to this node's predecessor, which died before any other node knew."""
    cluster = cluster_of_four()
    source = OutboundPeer(cluster, B)
    send_claim(source, B, 2)
    set_slot_importing(cluster.operations, THEIRS, B, NOW)
    unowned_slots.claim_unowned_slots(cluster, NOW)
    unowned_slots.claim_unowned_slots(cluster, NOW + 3 * T)
    assert cluster.slotmap.owner_of(THEIRS) == B, "as long as the source claims it"
    send_claim(source, B, 2, gives=THEIRS)
    cluster.lease.granted_ms = NOW + 2 * T
    for wait_ms, owner in ((0, B), (2 * T, B), (2 * T + 1, ME)):
        unowned_slots.claim_unowned_slots(cluster, NOW + wait_ms)
        assert cluster.slotmap.owner_of(THEIRS) == owner
    assert cluster.myself.config_epoch > 3


def test_target_takes_a_slot_that_only_the_source_was_told_about_once_every_node_has_answered() -> None:
    cluster = cluster_of_four()
    set_slot_importing(cluster.operations, THEIRS, B, NOW)
    send_claim(OutboundPeer(cluster, B), B, 2, gives=THEIRS)
    unowned_slots.claim_unowned_slots(cluster, NOW)
    for node in (B, C, D):
        assert cluster.slotmap.owner_of(THEIRS) == B
        cluster.members[node].acked_ping_ms = NOW + 1
        unowned_slots.claim_unowned_slots(cluster, NOW + 2)
    assert cluster.slotmap.owner_of(THEIRS) == ME


@pytest.mark.parametrize("case", ["unclaimed", "a primary is silent", "another has it", "the target is not replaced"])
def test_source_reclaims_a_slot_whose_target_was_replaced(case: str) -> None:
    cluster = cluster_of_four()
    set_slot_node(cluster.operations, MINE, B, False, NOW)
    if case == "the target is not replaced":
        send_claim(OutboundPeer(cluster, B), B, 2)
    else:
        send_claim(OutboundPeer(cluster, B), B, 4, primary=D, flags=NodeFlag.REPLICA)
        send_claim(OutboundPeer(cluster, D), D, 4, slots=slots_to_bitmap(SLOTS[B]))
    send_claim(OutboundPeer(cluster, C), C, 3, gets=MINE if case == "another has it" else None)
    for wait_ms in (0, 4 * T, 4 * T + 1):
        assert cluster.slotmap.owner_of(MINE) != ME
        for node in (B, D) if case == "a primary is silent" else (B, C, D):
            cluster.members[node].acked_ping_ms = NOW + wait_ms
        unowned_slots.claim_unowned_slots(cluster, NOW + wait_ms)
    assert (cluster.slotmap.owner_of(MINE) == ME) == (case == "unclaimed")


def test_update_is_applied_even_if_the_owners_epoch_was_seen_in_another_message() -> None:
    cluster = cluster_of_four()
    OutboundPeer(cluster, B).send(Update(header(B, 9, current_epoch=9), 3, C, slots_to_bitmap(SLOTS[C])))
    OutboundPeer(cluster, C).send(Update(header(C, 3, current_epoch=9), 9, B, slots_to_bitmap([MINE, *SLOTS[B]])))
    assert cluster.slotmap.owner_of(MINE) == B


# The target -------------------------------------------------------------------------------------------------------------


def after_import() -> ClusterMachine:
    """Return the machine of ME just after it has imported a slot from B."""
    cluster = cluster_of_four()
    for node, epoch in ((B, 2), (C, 3)):
        send_claim(OutboundPeer(cluster, node), node, epoch)
    set_slot_importing(cluster.operations, THEIRS, B, NOW)
    set_slot_node(cluster.operations, THEIRS, ME, True, NOW)
    assert cluster.slotmap.owner_of(THEIRS) == ME and cluster.myself.config_epoch > 3
    return cluster


@pytest.mark.parametrize("by_update", [False, True], ids=["own-claim", "update-message"])
def test_a_source_with_a_greater_epoch_does_not_get_the_slot_back(by_update: bool) -> None:
    cluster = after_import()
    if by_update:
        update = Update(header(C, 3, current_epoch=50), 50, B, slots_to_bitmap(SLOTS[B]))
        effects = list(OutboundPeer(cluster, C).send(update))
    else:
        effects = send_claim(OutboundPeer(cluster, B), B, 50)
    assert cluster.slotmap.owner_of(THEIRS) == ME and not [item for item in effects if isinstance(item, SlotsLost)]
    assert cluster.myself.config_epoch > 50, "its new epoch overrides the source"
    assert any(isinstance(item, Log) and "still claims imported slot" in item.text for item in effects)


def test_successor_of_the_source_does_not_get_the_slot_back() -> None:
    cluster = after_import()
    send_claim(OutboundPeer(cluster, D), D, 50, slots=slots_to_bitmap(SLOTS[B]))
    assert cluster.slotmap.owner_of(THEIRS) == ME and cluster.slotmap.owner_of(THEIRS + 1) == D
    assert cluster.myself.config_epoch > 50


def test_own_successor_gets_the_imported_slot_with_the_others() -> None:
    """This holds even if source and target share a shard, as after a failover in which the old primary kept a slot."""
    state = make_saved_state(primary(ME, 1, NodeFlag.MYSELF), primary(B, 2), primary(C, 3), replica(D, ME))
    state = replace(
        state, nodes=tuple(replace(item, shard_id=ShardId(ME)) if item.id == B else item for item in state.nodes)
    )
    cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
    set_slot_importing(cluster.operations, THEIRS, B, NOW)
    set_slot_node(cluster.operations, THEIRS, ME, True, NOW)
    send_claim(OutboundPeer(cluster, B), B, 40)
    assert cluster.slotmap.owner_of(THEIRS) == ME
    send_claim(OutboundPeer(cluster, D), D, 50, slots=slots_to_bitmap([*SLOTS[ME], THEIRS]))
    assert cluster.slotmap.owner_of(THEIRS) == D and cluster.myself.is_replica and not cluster.slotmap.recent_imports


def test_third_node_wins_the_imported_slot_with_a_higher_epoch() -> None:
    cluster = after_import()
    peer = OutboundPeer(cluster, C)
    peer.now_ms = NOW + 1
    effects = send_claim(peer, C, 50, gets=THEIRS)
    assert cluster.slotmap.owner_of(THEIRS) == ME, "the claim may be older than the import"
    assert any(isinstance(effect, SendMessage) and effect.message.type is MessageType.PING for effect in effects)
    send_claim(peer, C, 50, gets=THEIRS)
    assert cluster.slotmap.owner_of(THEIRS) == C and not cluster.slotmap.recent_imports


def test_slot_migrating_back_is_not_defended_against_its_source() -> None:
    cluster = after_import()
    send_claim(OutboundPeer(cluster, B), B, 2, gives=THEIRS)
    set_slot_migrating(cluster.operations, THEIRS, B, NOW)
    peer = OutboundPeer(cluster, B)
    peer.now_ms = NOW + 1
    effects = send_claim(peer, B, 2)
    assert cluster.slotmap.owner_of(THEIRS) == ME, "the claim may be older than the migration"
    assert not any(isinstance(effect, SendMessage) and isinstance(effect.message, Update) for effect in effects)
    send_claim(peer, B, 2)
    assert cluster.slotmap.owner_of(THEIRS) == B


@pytest.mark.parametrize("target", [B, C], ids=["back", "onward"])
def test_answer_to_a_ping_from_between_the_import_and_the_next_migration_does_not_take_the_slot(target: NodeId) -> None:
    """The source answered before it received SETSLOT NODE."""
    cluster = after_import()
    peer = OutboundPeer(cluster, B)
    cluster.gossip.send_ping(cluster.gossip.links[peer.link], MessageType.PING, NOW + 1)
    set_slot_migrating(cluster.operations, THEIRS, target, NOW + 2)
    peer.now_ms = NOW + 3
    while cluster.members[B].acked_ping_ms <= NOW:
        send_claim(peer, B, 50)
    assert cluster.slotmap.owner_of(THEIRS) == ME


def test_setslot_node_bumps_the_epoch_even_without_an_importing_mark() -> None:
    """A failover clears open slots. Without a new epoch, the claim would lose to the source's."""
    cluster = cluster_of_four()
    set_slot_node(cluster.operations, THEIRS, ME, True, NOW)
    assert cluster.myself.config_epoch > 3 and cluster.slotmap.recent_import_bits() == 1 << THEIRS


def test_slot_granted_back_is_not_defended_against_its_source() -> None:
    """The slot returns by an atomic migration."""
    cluster = after_import()
    send_claim(OutboundPeer(cluster, B), B, 2, gives=THEIRS)
    cluster.operations.grant_slots(SlotGrant("e" * 40, B, ((THEIRS, THEIRS),)), NOW)
    send_claim(OutboundPeer(cluster, B), B, 50)
    assert cluster.slotmap.owner_of(THEIRS) == B and cluster.myself.config_epoch < 50


def test_replica_forgets_an_import_that_its_primary_gave_away_again() -> None:
    state = make_saved_state(primary(B, 2), primary(C, 3), replica(ME, B, NodeFlag.MYSELF))
    cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
    slot = SLOTS[C][0]
    head, source = OutboundPeer(cluster, B), OutboundPeer(cluster, C)
    send_claim(head, B, 2)
    for action, node in ((SlotAction.IMPORTING, C), (SlotAction.NODE, B)):
        cluster.operations.set_slot(SetSlotRequest(slot, action, node), True, NOW, from_primary=True)
    send_claim(head, B, 2)
    assert cluster.slotmap.recent_import_bits() == 1 << slot, (
        "the primary releases the slot only after its replicas record that"
    )
    send_claim(head, B, 4, gets=slot)
    send_claim(source, C, 3, gives=slot)
    send_claim(head, B, 4)
    send_claim(source, C, 9)
    assert cluster.slotmap.owner_of(slot) == C and not cluster.slotmap.recent_imports


@pytest.mark.parametrize("restarted", [False, True], ids=["running", "restarted"])
@pytest.mark.parametrize("claimed", [False, True], ids=["unclaimed", "claimed"])
def test_replica_drops_an_import_that_its_primary_does_not_claim(claimed: bool, restarted: bool) -> None:
    """A replica applies SETSLOT before its primary, which may die first. The source then keeps the slot."""
    state = make_saved_state(primary(B, 2), primary(C, 3), replica(ME, B, NodeFlag.MYSELF))
    cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
    slot = SLOTS[C][0]
    for action, node in ((SlotAction.IMPORTING, C), (SlotAction.NODE, B)):
        cluster.operations.set_slot(SetSlotRequest(slot, action, node), True, NOW, from_primary=True)
    if restarted:
        text = format_nodes_conf(cluster.saved_state())
        cluster = ClusterMachine.from_saved(parse_nodes_conf(text), SETTINGS, Random(1), now_ms=NOW)
    head, source = OutboundPeer(cluster, B), OutboundPeer(cluster, C)
    link = cluster.gossip.links[head.link]
    timeout_ms = claims.SETSLOT_REPLICATION_TIMEOUT_MS + T
    for age_ms in (timeout_ms, timeout_ms + 1):
        head.now_ms = source.now_ms = NOW + age_ms
        cluster.gossip.send_ping(link, MessageType.PING, head.now_ms)
        assert cluster.slotmap.recent_import_bits() == 1 << slot, "the target may be about to claim the slot"
        while link.pending_pings:
            send_claim(head, B, 4 if claimed else 2, gets=slot if claimed else None)
        cluster.step(Tick(), head.now_ms)
        send_claim(source, C, 3)
    assert cluster.slotmap.owner_of(slot) == (B if claimed else C)
    assert cluster.slotmap.recent_import_bits() == (1 << slot if claimed else 0)


def test_import_record_survives_a_restart_and_expires_once_a_majority_knows() -> None:
    cluster = after_import()
    again = ClusterMachine.from_saved(
        parse_nodes_conf(format_nodes_conf(cluster.saved_state())), SETTINGS, Random(1), now_ms=NOW
    )
    assert again.slotmap.recent_import_bits() == 1 << THEIRS and not again.slotmap.importing
    source, other = OutboundPeer(again, B), OutboundPeer(again, C)
    send_claim(source, B, 2)
    source.now_ms = other.now_ms = NOW + 3 * T
    again.step(Tick(), NOW + 3 * T)
    assert again.slotmap.recent_imports, "no node has answered"
    for peer, node, epoch in ((source, B, 2), (other, C, 3)):
        again.gossip.send_ping(again.gossip.links[peer.link], MessageType.PING, NOW + 3 * T)
        send_claim(peer, node, epoch)
        send_claim(peer, node, epoch)
    again.step(Tick(), NOW + 3 * T + 100)
    assert again.slotmap.recent_imports, "its source still claims it"
    send_claim(source, B, 2, gives=THEIRS)
    again.step(Tick(), NOW + 3 * T + 200)
    source.now_ms = other.now_ms = NOW + 5 * T
    for peer, node, epoch in ((source, B, 2), (other, C, 3)):
        again.gossip.send_ping(again.gossip.links[peer.link], MessageType.PING, NOW + 5 * T)
        for _ in range(6):
            send_claim(peer, node, epoch, gives=THEIRS if node == B else None)
    assert again.slotmap.recent_imports
    again.step(Tick(), NOW + 5 * T + 100)
    assert not again.slotmap.recent_imports


def test_epoch_is_bumped_above_the_sources_before_the_import_is_forgotten() -> None:
    """Otherwise a replica of the source that missed the handover could be elected with the slot."""
    cluster = after_import()
    send_claim(OutboundPeer(cluster, B), B, 50, gives=THEIRS)
    assert cluster.myself.config_epoch < 50
    effects = cluster.step(Tick(), NOW + 100)
    assert cluster.myself.config_epoch > 50 and effects[0] == Persist()
    mine = cluster.myself.config_epoch
    send_claim(OutboundPeer(cluster, B), B, mine + 50, gives=THEIRS)
    cluster.step(Tick(), NOW + 200)
    assert cluster.myself.config_epoch == mine, "later epochs of the source do not matter"
    assert cluster.slotmap.recent_imports[B].released_ms == NOW + 100, "a majority must learn of the release"


def test_replica_header_omits_its_primarys_recent_imports() -> None:
    """Voters may still know the previous owner, in a higher epoch. Once elected, the replica claims the slot."""
    state = make_saved_state(primary(B, 2), primary(C, 3), replica(ME, B, NodeFlag.MYSELF))
    cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
    slot = SLOTS[C][0]
    for action, node in ((SlotAction.IMPORTING, C), (SlotAction.NODE, B)):
        cluster.operations.set_slot(SetSlotRequest(slot, action, node), True, NOW, from_primary=True)
    assert cluster.slotmap.owner_of(slot) == B
    assert slot not in bitmap_to_slots(cluster.build_header().slots) and SLOTS[B][0] in bitmap_to_slots(
        cluster.build_header().slots
    )


def test_replica_clears_open_slots_when_it_changes_shard() -> None:
    state = make_saved_state(primary(B, 2), primary(C, 3), replica(ME, B, NodeFlag.MYSELF))
    cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
    for slot, action, node in (
        (SLOTS[B][0], SlotAction.MIGRATING, C),
        (SLOTS[C][0], SlotAction.IMPORTING, C),
        (SLOTS[C][1], SlotAction.IMPORTING, C),
        (SLOTS[C][1], SlotAction.NODE, B),
    ):
        cluster.operations.set_slot(SetSlotRequest(slot, action, node), True, NOW, from_primary=True)
    slotmap = cluster.slotmap
    assert slotmap.migrating and slotmap.importing and slotmap.recent_imports
    cluster.operations.replicate(C, False, NOW)
    assert not (slotmap.migrating or slotmap.importing or slotmap.recent_imports)


# Other nodes ----------------------------------------------------------------------------------------------------------


def test_update_omits_slots_that_the_owner_has_stopped_claiming() -> None:
    """B has failed over to D without this node's knowledge, and returns with one slot that it was given since.

    If an UPDATE listed all of B's old slots in its new epoch, D would give them up and leave them unowned.
    """
    cluster = cluster_of_four()
    given = SLOTS[C][0]
    send_claim(OutboundPeer(cluster, C), C, 3, gives=given)
    send_claim(OutboundPeer(cluster, B), B, 9, slots=slots_to_bitmap([given]))
    assert cluster.slotmap.owner_of(THEIRS) == B, "no other node claims the slot yet"
    effects = send_claim(OutboundPeer(cluster, C), C, 3)
    updates = [item.message for item in effects if isinstance(item, SendMessage) and isinstance(item.message, Update)]
    assert [(item.node, item.config_epoch, list(bitmap_to_slots(item.slots))) for item in updates] == [(B, 9, [given])]
    again = ClusterMachine.from_saved(
        parse_nodes_conf(format_nodes_conf(cluster.saved_state())), SETTINGS, Random(1), now_ms=NOW
    )
    assert again.slotmap.claimed_bits(B) == 1 << given and again.slotmap.owner_of(THEIRS) == B, (
        "the same holds after a restart"
    )


def test_unclaimed_mark_is_cleared_when_the_owner_claims_the_slot_again() -> None:
    cluster = cluster_of_four()
    send_claim(OutboundPeer(cluster, B), B, 2, gives=THEIRS)
    assert not cluster.slotmap.claimed_bits(B) >> THEIRS & 1
    send_claim(OutboundPeer(cluster, B), B, 2)
    assert cluster.slotmap.claimed_bits(B) >> THEIRS & 1


def test_slots_inferred_from_a_failover_stay_unclaimed_until_the_new_primary_claims_them() -> None:
    """B reports that it replicates D. D may have taken over long ago, and lost or given away some slots since."""
    cluster = cluster_of_four()
    shard = ShardId(B)
    cluster.members[D].shard_id = cluster.members[B].shard_id = shard
    as_replica = replace(header(B, 2), flags=NodeFlag.REPLICA, primary=D)
    OutboundPeer(cluster, B).send(ping(as_replica, kind=MessageType.PONG))
    assert cluster.slotmap.owner_of(THEIRS) == D and not cluster.slotmap.claimed_bits(D)
    send_claim(OutboundPeer(cluster, C), C, 1, gets=THEIRS)
    assert cluster.slotmap.owner_of(THEIRS) == C
    send_claim(OutboundPeer(cluster, D), D, 2, slots=slots_to_bitmap(SLOTS[B][1:]))
    assert cluster.slotmap.owner_of(THEIRS) == C and cluster.slotmap.claimed_bits(D) >> (THEIRS + 1) & 1


# Epochs -----------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("known", [3, 4, 5, 6, 7, 8, 1000])
def test_no_two_members_and_no_election_take_the_same_epoch(known: int) -> None:
    states = [
        make_saved_state(
            *(primary(node, 1, NodeFlag.MYSELF if node == own else NodeFlag.NONE) for node in (ME, B, C, D)), epoch=known
        )
        for own in (ME, B, C, D)
    ]
    clusters = [
        ClusterMachine.from_saved(
            replace(state, nodes=tuple(replace(item, slots=header(item.id, 1).slots) for item in state.nodes)),
            SETTINGS,
            Random(1),
            now_ms=NOW,
        )
        for state in states
    ]
    taken = [epochs.next_own_epoch(cluster) for cluster in clusters] + [epochs.next_election_epoch(clusters[0])]
    assert len(set(taken)) == len(clusters) + 1 and len({epochs.next_election_epoch(cluster) for cluster in clusters}) == 1
    assert set(taken) == set(range(known + 1, known + 6)), "no epoch is skipped"


def test_single_node_bumps_its_epoch_by_one_like_redis() -> None:
    cluster = ClusterMachine(SETTINGS, Random(1), now_ms=NOW)
    assert cluster.operations.bump_epoch(NOW)[:2] == (True, 1)


@pytest.mark.parametrize("may_migrate", [False, True])
@pytest.mark.parametrize("move", ["imported", "exported"])
def test_replaced_primary_follows_its_successor_although_a_slot_has_moved_since(move: str, may_migrate: bool) -> None:
    state = make_saved_state(primary(ME, 1, NodeFlag.MYSELF), primary(B, 2), primary(C, 3), replica(D, ME))
    cluster = ClusterMachine.from_saved(state, replace(SETTINGS, allow_replica_migration=may_migrate), Random(1), now_ms=NOW)
    cluster.myself.shard_id = cluster.members[D].shard_id = ShardId("5" * 40)
    slots = [*SLOTS[ME], THEIRS] if move == "imported" else SLOTS[ME][1:]
    send_claim(OutboundPeer(cluster, D), D, 8, slots=slots_to_bitmap(slots))
    if move == "exported":
        send_claim(OutboundPeer(cluster, B), B, 9, gets=MINE)
    assert cluster.myself.primary is cluster.members[D]
