"""How the cluster state machine reacts to messages from peers, and to their silence."""

from random import Random

import pytest
from msgspec.structs import replace

from hashslot.cluster import roles
from hashslot.cluster.events import (
    DeliverPublish,
    LinkClosed,
    LinkOpened,
    MessageReceived,
    Persist,
    RoleChanged,
    SendLightMessages,
    SendMessage,
    SlotsLost,
    StateChanged,
    Tick,
)
from hashslot.cluster.failover.failover_state import DataOrigin
from hashslot.cluster.machine import ClusterMachine
from hashslot.gossip.ids import NO_CLIENT_ADDRESS, Address, ClientAddress, NodeId, ShardId
from hashslot.gossip.messages import (
    SLOT_COUNT,
    BusHeader,
    Extensions,
    Fail,
    FailoverAuthRequest,
    GossipEntry,
    LightPublish,
    Message,
    MessageFlag,
    MessageType,
    MfStart,
    NodeFlag,
    Ping,
    Publish,
    Update,
)
from tests.support.fakes.machines import (
    ME,
    NOW,
    SETTINGS,
    SLOTS,
    STRANGER,
    THIRD,
    B,
    C,
    D,
    InboundPeer,
    OutboundPeer,
    address,
    effects_of_type,
    header,
    make_saved_state,
    ping,
    primary,
    replica,
    slots_to_bitmap,
    three_shard_machine,
)

# Messages from peers --------------------------------------------------------------------------------------------------


def test_verified_ping_updates_epoch_and_offset() -> None:
    cluster = three_shard_machine()
    effects = OutboundPeer(cluster, B).send(ping(header(B, 2, current_epoch=9, offset=123)))
    assert effects[0] == Persist(), "the epoch is saved before the answer"
    assert cluster.current_epoch == 9 and cluster.members[B].offset == 123
    (sent,) = effects_of_type(effects, SendMessage)
    assert isinstance(sent, SendMessage) and isinstance(sent.message, Ping)
    assert sent.message.type is MessageType.PONG and sent.message.header.current_epoch == 9


@pytest.mark.parametrize(
    "message",
    [
        ping(
            header(STRANGER, 99, current_epoch=99, slots=slots_to_bitmap(range(SLOT_COUNT))),
            GossipEntry(D, 0, 0, "6.6.6.6", 1, 2, NodeFlag.FAIL),
            GossipEntry(NodeId("8" * 40), 0, 0, "6.6.6.6", 1, 2, NodeFlag.PRIMARY),
        ),
        Fail(header(STRANGER, 99, current_epoch=99), B),
        Update(header(STRANGER, 99, current_epoch=99), 99, B, slots_to_bitmap(range(SLOT_COUNT))),
        Publish(header(STRANGER, 99, current_epoch=99), b"c", b"m"),
        LightPublish(b"c", b"m"),
        FailoverAuthRequest(header(STRANGER, 99, current_epoch=99)),
        MfStart(header(STRANGER, 99, current_epoch=99)),
    ],
    ids=lambda message: type(message).__name__,
)
def test_message_from_unknown_node_changes_nothing(message: Message) -> None:
    cluster = three_shard_machine()
    cluster.step(Tick(), NOW)
    before, epoch = cluster.saved_state(), cluster.current_epoch
    effects = InboundPeer(cluster, STRANGER).send(message)
    assert cluster.saved_state() == before and cluster.current_epoch == epoch
    assert not effects_of_type(effects, Persist) and not effects_of_type(effects, DeliverPublish)
    assert len(effects_of_type(effects, SendMessage)) == isinstance(message, Ping), "only a ping gets a pong"


def test_link_cannot_carry_messages_of_another_member() -> None:
    cluster = three_shard_machine()
    peer = InboundPeer(cluster, B)
    peer.send(ping(header(B, 2)))
    before = cluster.saved_state()
    effects = peer.send(ping(header(C, 50, current_epoch=50, slots=slots_to_bitmap(range(SLOT_COUNT)))))
    assert cluster.saved_state() == before
    assert not effects_of_type(effects, SendMessage) and cluster.members[B].inbound_link is None, (
        "no reply is sent, and the link is closed"
    )


def test_fail_message_is_applied_unless_it_names_this_node() -> None:
    cluster = three_shard_machine()
    cluster.step(Tick(), NOW)
    peer = OutboundPeer(cluster, B)
    peer.send(Fail(header(B, 2), ME))
    assert not cluster.myself.is_failed
    peer.send(Fail(header(B, 2), C))
    assert not cluster.members[C].is_failed, "a node with no pending ping is probed first, since it may be back"
    cluster.members[C].ping_sent_ms = NOW - SETTINGS.node_timeout_ms // 2
    effects = peer.send(Fail(header(B, 2), C))
    assert cluster.members[C].is_failed and StateChanged(False) in effects and effects[0] == Persist()


def test_reports_of_a_majority_of_slot_owners_make_fail() -> None:
    state = make_saved_state(primary(ME, 1, NodeFlag.MYSELF), primary(B, 2), primary(C, 3), primary(D, 0))
    cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
    accusation = GossipEntry(B, 0, 0, address(B).ip, 7000, 17000, NodeFlag.PRIMARY | NodeFlag.PFAIL)
    cluster.members[B].flags |= NodeFlag.PFAIL
    d, c = OutboundPeer(cluster, D), OutboundPeer(cluster, C)
    d.send(ping(header(D, 0), accusation))
    assert not cluster.members[B].is_failed, "reports from nodes without slots do not count"
    assert cluster.count_failure_reports(B, NOW) == 0
    c.now_ms = NOW + 1
    effects = c.send(ping(header(C, 3), accusation))
    assert cluster.members[B].is_failed and cluster.count_failure_reports(B, NOW) == 1
    assert effects[0] == Persist()


def test_gossiped_pong_time_may_be_at_most_half_a_second_ahead() -> None:
    cluster = three_shard_machine()
    peer = OutboundPeer(cluster, B)
    peer.now_ms = NOW + 10_000
    for ahead_s, believed in ((12, False), (10, True)):
        entry = GossipEntry(C, 0, NOW // 1000 + ahead_s, address(C).ip, 7000, 17000, NodeFlag.PRIMARY)
        peer.send(ping(header(B, 2), entry))
        assert (cluster.members[C].pong_received_ms == NOW + ahead_s * 1000) is believed


def test_an_update_moves_slots_and_drops_keys() -> None:
    cluster = three_shard_machine()
    cluster.step(Tick(), NOW)
    update = Update(header(B, 2), 10, C, slots_to_bitmap([3, *SLOTS[C]]))
    effects = OutboundPeer(cluster, B).send(update)
    assert effects_of_type(effects, SlotsLost) == [SlotsLost((3,))] and effects[0] == Persist()
    assert cluster.slotmap.owner_of(3) == C and cluster.members[C].config_epoch == 10 and not cluster.served_slots[3]
    older = replace(update, config_epoch=9, slots=slots_to_bitmap([4]))
    assert not effects_of_type(OutboundPeer(cluster, B).send(older), SlotsLost)
    again = replace(update, slots=slots_to_bitmap([4]))
    assert effects_of_type(OutboundPeer(cluster, B).send(again), SlotsLost) == [SlotsLost((4,))], "an epoch can gain slots"
    assert cluster.slotmap.claimed_bits(C) >> 3 & 1, "an UPDATE need not list all of them"


def test_an_outdated_claim_is_answered_with_an_update() -> None:
    cluster = three_shard_machine()
    cluster.step(Tick(), NOW)
    link = cluster.members[B].link
    assert link is not None
    effects = OutboundPeer(cluster, B).send(ping(header(B, 2, slots=slots_to_bitmap([*SLOTS[B], *SLOTS[C]]))))
    (update,) = [
        effect
        for effect in effects_of_type(effects, SendMessage)
        if isinstance(effect, SendMessage) and isinstance(effect.message, Update)
    ]
    assert update.link == link.id
    assert isinstance(update.message, Update) and (update.message.node, update.message.config_epoch) == (C, 3)


def test_denied_vote_request_still_advances_the_current_epoch() -> None:
    cluster = three_shard_machine()
    peer = OutboundPeer(cluster, D)
    request = FailoverAuthRequest(header(D, 1, flags=NodeFlag.REPLICA, primary=ME, current_epoch=8))
    assert (
        effects_of_type(peer.send(request), SendMessage) == []
        and cluster.current_epoch == 8
        and cluster.last_vote_epoch == 0
    )


def test_published_messages_go_to_all_nodes_or_only_the_shard() -> None:
    cluster = three_shard_machine()
    cluster.step(Tick(), NOW)
    for member in list(cluster.members.values()):
        if member.link is not None:
            cluster.step(LinkOpened(member.link.id), NOW)
    links = {node: member.link.id for node, member in cluster.members.items() if member.link is not None}
    cluster.members[B].flags |= NodeFlag.LIGHT_HEADER
    messages = [(b"c", b"m"), (b"d", b"n")]
    *full, light = cluster.publish(messages, False)
    assert light == SendLightMessages([links[B]], messages, False)
    sent = [(effect.link, effect.message.channel, effect.message.message) for effect in full]
    assert sent == [(link, *message) for link in links.values() if link != links[B] for message in messages]
    (only,) = cluster.publish(messages[:1], True)
    assert isinstance(only, SendMessage) and only.link == links[D], "shard channels stay in the shard"
    cluster.members[C].shard_id = cluster.myself.shard_id  # As if its new primary were not known yet.
    assert {effect.link for effect in cluster.publish(messages[:1], True)} == {links[C], links[D]}
    delivered = effects_of_type(OutboundPeer(cluster, B).send(Publish(header(B, 2), b"c", b"m", True)), DeliverPublish)
    assert delivered == [DeliverPublish(b"c", b"m", True)]


def test_the_light_header_needs_a_link_whose_member_is_known() -> None:
    cluster = three_shard_machine()
    peer = InboundPeer(cluster, B)
    assert peer.send(LightPublish(b"c", b"m")) == []
    peer.send(ping(header(B, 2)))
    assert peer.send(LightPublish(b"c", b"m")) == [DeliverPublish(b"c", b"m")]


def test_extensions_are_sent_only_to_peers_that_support_them() -> None:
    cluster = three_shard_machine(
        announce_hostname="me.example", announce_client_ipv4="192.0.2.5", announce_client_port=7777
    )
    peer = OutboundPeer(cluster, B)

    def answer(head: BusHeader) -> Extensions:
        (sent,) = effects_of_type(peer.send(ping(head)), SendMessage)
        assert isinstance(sent, SendMessage) and isinstance(sent.message, Ping)
        return sent.message.extensions

    assert answer(header(B, 2)) == Extensions()
    extensions = answer(header(B, 2, message_flags=MessageFlag.EXTENSIONS))
    assert (extensions.hostname, extensions.shard_id, extensions.client_address) == (
        "me.example",
        ShardId(ME),
        NO_CLIENT_ADDRESS,
    )
    peer.send(ping(header(B, 2, flags=NodeFlag.PRIMARY | NodeFlag.LIGHT_HEADER)))
    for_clients = answer(header(B, 2)).client_address
    assert for_clients == ClientAddress("192.0.2.5", port=7777), "Redis 8 has another extension of that number"
    assert answer(header(B, 2)).client_address == NO_CLIENT_ADDRESS, "the most recently advertised values apply"


def test_changed_address_settings_are_announced_at_once() -> None:
    cluster = three_shard_machine()
    cluster.step(Tick(), NOW)
    assert cluster.reconfigure(replace(cluster.settings, node_timeout_ms=500), NOW) == []
    effects = cluster.reconfigure(replace(cluster.settings, announce_ip="192.0.2.1", announce_port=1234), NOW)
    assert effects[0] == Persist() and len(effects_of_type(effects, SendMessage)) == 3
    assert cluster.myself.address == Address("192.0.2.1", 1234, 17000)
    assert cluster.build_header().ip == "192.0.2.1"


def test_links_that_close_are_forgotten_and_unknown_ones_ignored() -> None:
    cluster = three_shard_machine()
    peer = InboundPeer(cluster, B)
    peer.send(ping(header(B, 2)))
    assert cluster.member_of_link(peer.link) is cluster.members[B]
    peer.step(LinkClosed(peer.link))
    assert cluster.member_of_link(peer.link) is None and cluster.members[B].inbound_link is None
    assert peer.send(ping(header(B, 2))) == [] and peer.step(LinkClosed(999)) == [] and peer.step(LinkOpened(999)) == []


def test_messages_are_counted() -> None:
    cluster = three_shard_machine()
    peer = OutboundPeer(cluster, B)
    peer.send(ping(header(B, 2)))
    peer.send(Fail(header(B, 2), C))
    assert cluster.counters.received == {MessageType.PING: 1, MessageType.FAIL: 1}
    assert cluster.counters.sent == {MessageType.PING: 1, MessageType.PONG: 1}


def test_forgotten_node_is_banned_for_a_minute_despite_gossip() -> None:
    cluster = three_shard_machine()
    peer = OutboundPeer(cluster, B)
    cluster.operations.forget(C, NOW)
    assert C not in cluster.members and cluster.slotmap.owner_of(SLOT_COUNT - 1) is None
    entry = GossipEntry(C, 0, 0, address(C).ip, 7000, 17000, NodeFlag.PRIMARY)
    for after_ms, known in ((0, False), (59_999, False), (60_000, True)):
        peer.now_ms = NOW + after_ms
        peer.send(ping(header(B, 2), entry))
        assert (C in cluster.members) is known
    cluster.operations.forget(D, NOW)
    peer.send(ping(header(B, 2), extensions=Extensions(forgotten=((C, 5), (ME, 5), (STRANGER, 5)))))
    assert C not in cluster.members and ME in cluster.members, "gossip can remove other nodes, but not this node itself"


def test_a_primary_that_was_without_a_majority_waits_before_it_serves() -> None:
    cluster = three_shard_machine()
    cluster.step(Tick(), NOW)
    assert cluster.ok
    for node in (B, C):
        cluster.members[node].flags |= NodeFlag.PFAIL
    cluster.reconfigure(cluster.settings, NOW)
    assert not cluster.ok and not any(cluster.served_slots)
    for node in (B, C):
        cluster.members[node].flags &= ~NodeFlag.PFAIL
    for after_ms, ok in ((100, False), (1900, False), (2000, True)):
        cluster.step(Tick(), NOW + after_ms)
        assert cluster.ok is ok


def test_reconnecting_does_not_reset_the_ping_timeout() -> None:
    cluster = three_shard_machine()
    cluster.step(Tick(), NOW)
    member = cluster.members[B]
    assert member.link is not None
    cluster.step(LinkClosed(member.link.id), NOW + 10)
    assert member.ping_sent_ms == NOW, "the ping that was sent on opening counts"
    cluster.step(Tick(), NOW + 100)
    link = member.link
    assert link is not None
    cluster.step(LinkOpened(link.id), NOW + 150)
    assert member.ping_sent_ms == NOW
    pong = ping(header(B, 2), kind=MessageType.PONG)
    cluster.step(MessageReceived(link.id, pong), NOW + 160)
    assert (member.ping_sent_ms, member.pong_received_ms) == (0, NOW + 160)


def test_pfail_is_set_after_the_timeout_unless_other_messages_arrive() -> None:
    cluster = three_shard_machine()
    cluster.step(Tick(), NOW)
    talker = OutboundPeer(cluster, C)
    for at_ms in range(100, 2200, 100):
        talker.now_ms = NOW + at_ms
        talker.send(Publish(header(C, 3), b"c", b"m"))
        cluster.step(Tick(), NOW + at_ms)
        assert bool(cluster.members[B].flags & NodeFlag.PFAIL) is (at_ms > 2000)
    assert not cluster.members[C].flags & NodeFlag.PFAIL


def test_a_primary_that_became_a_replica_elsewhere_owns_nothing() -> None:
    cluster = three_shard_machine()
    cluster.step(Tick(), NOW)
    effects = OutboundPeer(cluster, C).send(
        ping(header(C, 2, flags=NodeFlag.REPLICA, primary=B, slots=slots_to_bitmap(SLOTS[B])))
    )
    member = cluster.members[C]
    assert member.is_replica and member.primary is cluster.members[B] and member.shard_id == ShardId(B)
    assert cluster.slotmap.count(C) == 0 and member.slot_count == 0
    assert StateChanged(False) in effects and effects[0] == Persist()


def test_failover_is_learned_from_the_old_primary() -> None:
    """B's replica has taken over, and B reports that before the replica does."""
    successor = NodeId("f" * 40)
    state = make_saved_state(primary(ME, 1, NodeFlag.MYSELF), primary(B, 2), primary(C, 3), replica(successor, B))
    cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
    cluster.step(Tick(), NOW)
    OutboundPeer(cluster, B).send(ping(header(B, 4, flags=NodeFlag.REPLICA, primary=successor)))
    assert cluster.members[successor].is_primary and cluster.members[B].is_replica
    assert cluster.slotmap.count(successor) == THIRD and cluster.members[successor].config_epoch == 4 and cluster.ok


def test_replica_follows_the_winner_of_its_primarys_last_slots() -> None:
    """This includes a sibling that has taken over."""
    state = make_saved_state(primary(B, 2), primary(C, 3), replica(ME, B, NodeFlag.MYSELF), replica(D, B))
    cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
    cluster.step(Tick(), NOW)
    effects = OutboundPeer(cluster, D).send(ping(header(D, 9, slots=slots_to_bitmap(SLOTS[B]))))
    assert effects_of_type(effects, RoleChanged) == [RoleChanged(D, address(D))]
    assert cluster.myself.primary is cluster.members[D] and cluster.members[D].is_primary


def test_unclaimed_slots_go_to_any_claimant() -> None:
    """The claimant's epoch does not matter. Until then, UPDATEs do not list the slots for the old owner."""
    cluster = three_shard_machine()
    cluster.step(Tick(), NOW)
    slot = SLOTS[C][0]
    OutboundPeer(cluster, C).send(ping(header(C, 3, slots=slots_to_bitmap(SLOTS[C][1:]))))
    assert cluster.slotmap.owner_of(slot) == C, "an extra redirect is better than an error"
    claim = ping(header(B, 2, slots=slots_to_bitmap([*SLOTS[B], slot])))
    effects = OutboundPeer(cluster, B).send(claim)
    assert cluster.slotmap.owner_of(slot) == B
    assert not [
        effect
        for effect in effects_of_type(effects, SendMessage)
        if isinstance(effect, SendMessage) and isinstance(effect.message, Update)
    ]


@pytest.mark.parametrize("new_shard", [ShardId(B), None], ids=["with a shard ID", "Redis 7.0"])
def test_demoted_primary_refuses_the_replicas_of_its_former_shard(new_shard) -> None:
    """They would replace their keys with the new shard's, without saving them as a discarded set."""
    cluster = three_shard_machine()
    former_shard = cluster.myself.shard_id
    cluster.members[B].shard_id = new_shard
    assert not roles.has_left_shard(cluster, former_shard)
    cluster.operations.flush_slots(False, NOW)
    cluster.operations.replicate(B, False, NOW)
    assert roles.has_left_shard(cluster, former_shard)
    assert not roles.has_left_shard(cluster, new_shard)


def test_primary_that_has_joined_a_redis_7_0_without_slots_serves_a_replica_that_knows_of_that() -> None:
    """The replica follows such a Redis only once that has slots."""

    def start(*nodes):
        redis = replace(primary(STRANGER, 0), shard_id=None)
        return ClusterMachine.from_saved(make_saved_state(*nodes, redis), SETTINGS, Random(1), now_ms=NOW)

    joining = start(primary(D, 0, NodeFlag.MYSELF), replica(ME, D))
    follower = start(replica(ME, D, NodeFlag.MYSELF), primary(D, 0))
    joining.operations.replicate(STRANGER, False, NOW)
    assert roles.has_left_shard(joining, roles.find_expected_shard(follower))
    roles.update_role(follower, follower.members[D], header(D, 0, flags=NodeFlag.REPLICA, primary=STRANGER))
    assert follower.myself.primary.id == D
    assert not roles.has_left_shard(joining, roles.find_expected_shard(follower))


@pytest.mark.parametrize("successor", ["sibling", "sibling, after the demotion", "replica of another shard"])
def test_replica_of_a_redis_7_0_stays_in_its_shard_only_if_a_sibling_takes_over(successor: str) -> None:
    """Such a primary has no shard ID to give to its replicas, so each has kept its own."""
    own = replace(replica(ME, B, NodeFlag.MYSELF), shard_id=ShardId(ME))
    other = replace(replica(D, C if successor == "replica of another shard" else B), shard_id=ShardId(D))
    state = make_saved_state(own, other, replace(primary(B, 2), shard_id=None), primary(C, 3))
    cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
    cluster.history.set_origin(DataOrigin.LIVE)
    if successor == "sibling, after the demotion":
        OutboundPeer(cluster, B).send(
            ping(header(B, 4, flags=NodeFlag.REPLICA, primary=D, current_epoch=4), kind=MessageType.PONG)
        )
    claim = header(D, 4, slots=header(B, 2).slots, current_epoch=4)
    OutboundPeer(cluster, D).send(ping(claim, kind=MessageType.PONG, extensions=Extensions(shard_id=ShardId(D))))
    assert cluster.myself.primary.id == D
    assert (cluster.history.origin is DataOrigin.FOREIGN) == (successor == "replica of another shard")
