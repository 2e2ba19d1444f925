"""Message verification: a forged message on an inbound link changes nothing, and the member's own message is applied."""

from random import Random

import pytest
from msgspec.structs import replace

from hashslot.cluster.epochs import MAX_EPOCH_JUMP
from hashslot.cluster.events import CloseLink, Connect, DeliverPublish, Effect, Log, PauseWrites, Persist, SendMessage, Tick
from hashslot.cluster.machine import ClusterMachine
from hashslot.gossip.events import LinkClosed, LinkOpened, MessageReceived
from hashslot.gossip.ids import Address, NodeId
from hashslot.gossip.messages import (
    SLOT_COUNT,
    BusHeader,
    Extensions,
    Fail,
    FailoverAuthAck,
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
from tests.support.fakes.setslot import set_slot_migrating

ALL = slots_to_bitmap(range(SLOT_COUNT))
PONG = MessageType.PONG


def connected_machine() -> tuple[ClusterMachine, dict[NodeId, OutboundPeer]]:
    """Return a machine that has verified messages from all its members and an established link from
    each, and those peers.
    """
    cluster = three_shard_machine()
    cluster.step(Tick(), NOW)
    peers = {}
    for node, advertised in ((B, header(B, 2)), (C, header(C, 3)), (D, replica_header())):
        peers[node] = OutboundPeer(cluster, node)
        link = cluster.members[node].link
        while link is not None and link.pending_pings:
            peers[node].send(ping(advertised, kind=PONG))
        InboundPeer(cluster, node).send(ping(advertised, kind=PONG))
    return cluster, peers


def replica_header(**fields: object) -> BusHeader:
    """Return the header that D, this node's replica, sends."""
    advertised = header(D, 1, flags=NodeFlag.REPLICA, primary=ME, slots=slots_to_bitmap(SLOTS[ME]))
    return replace(advertised, **fields)  # type: ignore[arg-type]


def snapshot_state(cluster: ClusterMachine) -> tuple[object, ...]:
    """Return all the state that a message could change."""
    members = [
        (
            item.id,
            item.address,
            item.flags,
            item.config_epoch,
            item.offset,
            item.shard_id,
            item.hostname,
            item.slot_count,
            dict(item.failure_reports),
            item.pong_received_ms,
            item.data_received_ms,
            None if item.primary is None else item.primary.id,
        )
        for item in cluster.members.values()
    ]
    saved_state = replace(cluster.saved_state(), nodes=())
    return (
        members,
        saved_state,
        cluster.ok,
        bytes(cluster.served_slots),
        cluster.votes.copy(),
        cluster.manual_failover.deadline_ms,
    )


FORGERIES: list[Message] = [
    ping(header(B, 99, current_epoch=99, slots=ALL, offset=10**9)),
    ping(header(B, 4, current_epoch=4, slots=ALL), kind=PONG),
    ping(header(B, 2**40, current_epoch=2**40, slots=ALL), kind=MessageType.MEET),
    ping(header(B, 2, flags=NodeFlag.REPLICA, primary=C, slots=slots_to_bitmap(SLOTS[C]))),
    ping(
        header(B, 2),
        GossipEntry(C, 0, NOW // 1000 + 100, "6.6.6.6", 1, 2, NodeFlag.PRIMARY | NodeFlag.FAIL),
        GossipEntry(NodeId("8" * 40), 0, 0, "6.6.6.6", 1, 2, NodeFlag.PRIMARY),
        extensions=Extensions(hostname="evil", forgotten=((C, 60),)),
    ),
    ping(header(B, 2, ip="6.6.6.6", port=1, bus_port=2)),
    Fail(header(B, 2), C),
    Update(header(B, 2), 99, C, ALL),
    Update(header(C, 3), 4, B, ALL),
    FailoverAuthRequest(replica_header(current_epoch=2**40)),
    FailoverAuthRequest(replica_header(current_epoch=4, message_flags=MessageFlag.FORCE_VOTE)),
    FailoverAuthRequest(replica_header(current_epoch=3, message_flags=MessageFlag.FORCE_VOTE)),
    FailoverAuthAck(header(B, 99, current_epoch=99)),
    MfStart(replica_header()),
    Publish(header(B, 2), b"c", b"m"),
    LightPublish(b"c", b"m"),
]


@pytest.mark.parametrize("message", FORGERIES, ids=lambda message: type(message).__name__)
def test_forgery_changes_nothing_even_after_the_member_is_pinged(message: Message) -> None:
    """The forger connects from the member's own address. The member answers the verification ping with
    its unchanged state.
    """
    cluster, peers = connected_machine()
    before = snapshot_state(cluster)
    sender = B if isinstance(message, LightPublish) else message.header.sender
    forger = InboundPeer(cluster, sender)
    forger.now_ms = NOW + 3000  # By this time the current epoch is too old for a vote request.
    for peer in peers.values():
        peer.now_ms = NOW + 3000
    effects: list[Effect] = []
    for _ in range(3):
        effects += forger.send(message)
    assert snapshot_state(cluster) == before
    assert (
        not effects_of_type(effects, Persist)
        and not effects_of_type(effects, DeliverPublish)
        and not effects_of_type(effects, PauseWrites)
    )
    sent = [item for item in effects_of_type(effects, SendMessage) if isinstance(item, SendMessage)]
    assert all(isinstance(item.message, Ping | Update) for item in sent), "only pings, pongs and updates are sent"
    pinged_links = [item.link for item in sent if isinstance(item.message, Ping) and item.message.type is MessageType.PING]
    assert len(pinged_links) <= 2, "repeating the message causes no more pings"
    for node, advertised in ((B, header(B, 2)), (C, header(C, 3)), (D, replica_header())):
        if peers[node].link in pinged_links:
            effects = peers[node].send(ping(advertised, kind=PONG))
            assert not effects_of_type(effects, Persist)
            assert not [
                item
                for item in effects_of_type(effects, SendMessage)
                if isinstance(item, SendMessage) and isinstance(item.message, FailoverAuthAck)
            ], "no vote"
    assert cluster.last_vote_epoch == 0 and cluster.current_epoch == 3 and cluster.ok
    assert {node: cluster.slotmap.count(node) for node in (ME, B, C)} == {node: len(slots) for node, slots in SLOTS.items()}
    assert all(not item.is_failed for item in cluster.members.values()) and not cluster.votes


@pytest.mark.parametrize(
    "message",
    [
        Fail(header(B, 2), C),
        FailoverAuthRequest(replica_header(current_epoch=3)),
        MfStart(replica_header()),
        Publish(header(B, 2), b"c", b"m"),
        Update(header(STRANGER, 2), 9, C, ALL),
    ],
    ids=lambda message: type(message).__name__,
)
def test_rejections_are_logged_at_most_once_per_second(message: Message) -> None:
    cluster, peers = connected_machine()
    assert not isinstance(message, LightPublish)
    forger = InboundPeer(cluster, message.header.sender)
    lines: list[str] = []

    def run(effects: list[Effect]) -> None:
        lines.extend(item.text for item in effects if isinstance(item, Log) and "Cluster bus: rejected" in item.text)

    for at_ms in (3000, 3001, 3002, 4500):
        forger.now_ms = NOW + at_ms
        run(forger.send(message))
        for node, advertised in ((C, header(C, 3)), (D, replica_header())):
            peers[node].now_ms = forger.now_ms
            run(peers[node].send(ping(advertised, kind=PONG)))
        run(cluster.step(Tick(), forger.now_ms))
    assert 1 <= len(lines) <= 2
    assert "10.0.0." in lines[0], "the log line names the sender's address"


def test_unverified_news_is_applied_only_after_the_member_confirms_it() -> None:
    cluster, peers = connected_machine()
    advertised = header(B, 7, current_epoch=7, slots=slots_to_bitmap([3, *SLOTS[B]]))
    effects = InboundPeer(cluster, B).send(ping(advertised, kind=PONG))
    (question,) = effects_of_type(effects, SendMessage)
    assert isinstance(question, SendMessage) and question.link == peers[B].link
    assert cluster.slotmap.owner_of(3) == ME
    peers[B].send(ping(advertised, kind=PONG))
    assert cluster.slotmap.owner_of(3) == B and cluster.current_epoch == 7
    assert effects_of_type(InboundPeer(cluster, B).send(ping(advertised, kind=PONG)), SendMessage) == [], (
        "the message is no longer news"
    )


def test_only_the_first_data_of_a_replica_is_news() -> None:
    state = make_saved_state(primary(ME, 1, NodeFlag.MYSELF), primary(B, 2), primary(C, 3), replica(D, B))
    cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
    peer, caller = OutboundPeer(cluster, D), InboundPeer(cluster, D)
    empty = header(D, 2, flags=NodeFlag.REPLICA, primary=B, slots=slots_to_bitmap(SLOTS[B]), offset=0)
    peer.send(ping(empty, kind=PONG))
    assert effects_of_type(caller.send(ping(replace(empty, offset=14), kind=PONG)), SendMessage)
    peer.send(ping(replace(empty, offset=14), kind=PONG))
    assert not effects_of_type(caller.send(ping(replace(empty, offset=28), kind=PONG)), SendMessage)


def test_vote_is_granted_once_the_candidate_confirms_the_epoch() -> None:
    state = make_saved_state(primary(ME, 1, NodeFlag.MYSELF), primary(B, 2), primary(C, 3), replica(D, B))
    cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
    peer, caller = OutboundPeer(cluster, D), InboundPeer(cluster, D)
    cluster.members[B].flags |= NodeFlag.FAIL
    cluster.members[B].last_pong_sent_ms = 0
    old = header(D, 2, flags=NodeFlag.REPLICA, primary=B, slots=slots_to_bitmap(SLOTS[B]))
    peer.send(ping(old, kind=PONG))
    new = replace(old, current_epoch=4)
    caller.send(ping(old, kind=PONG))
    caller.send(FailoverAuthRequest(new))
    assert cluster.last_vote_epoch == 0
    peer.send(ping(old, kind=PONG))
    assert cluster.last_vote_epoch == 0, "an earlier answer verifies nothing"
    effects = peer.send(ping(new, kind=PONG))
    assert cluster.last_vote_epoch == 4 and effects[0] == Persist()
    (vote,) = [
        item
        for item in effects_of_type(effects, SendMessage)
        if isinstance(item, SendMessage) and isinstance(item.message, FailoverAuthAck)
    ]
    assert vote.link == caller.link, "the vote uses the candidate's outbound link, where it is trusted at once"


def test_fail_message_is_applied_if_the_member_is_silent_here_too() -> None:
    cluster, peers = connected_machine()
    for at_ms in (300, 700, 1400):
        cluster.step(Tick(), NOW + at_ms)
        for node, advertised in ((B, header(B, 2)), (D, replica_header())):
            peers[node].now_ms = NOW + at_ms
            peers[node].send(ping(advertised, kind=PONG))
    caller = InboundPeer(cluster, B)
    caller.now_ms = NOW + 1400
    caller.send(Fail(header(B, 2), C))
    assert cluster.members[C].is_failed


def test_early_fail_message_is_applied_once_the_member_stays_silent() -> None:
    cluster, peers = connected_machine()
    caller = InboundPeer(cluster, B)
    caller.now_ms = NOW + 1
    caller.send(Fail(header(B, 2), C))
    for at_ms in range(100, 1001, 100):
        cluster.step(Tick(), NOW + at_ms)
        assert not cluster.members[C].is_failed
    cluster.step(Tick(), NOW + 1001)
    assert cluster.members[C].is_failed
    assert peers


def find_probe(effects: list[Effect]) -> Connect:
    """Return the only `Connect` in `effects`."""
    (probe,) = [item for item in effects if isinstance(item, Connect)]
    return probe


def test_new_address_is_accepted_if_the_member_answers_only_there() -> None:
    cluster, peers = connected_machine()
    peers[C].step(LinkClosed(peers[C].link))
    cluster.gossip.members.by_id[C].link = None
    mover = InboundPeer(cluster, C, ip="10.9.9.9")
    mover.now_ms = NOW + 600
    probe = find_probe(mover.send(ping(header(C, 3))))
    assert (probe.ip, probe.bus_port) == ("10.9.9.9", 17000) and cluster.members[C].address == address(C)
    cluster.step(LinkOpened(probe.link, "10.0.0.5"), NOW + 601)
    effects = cluster.step(MessageReceived(probe.link, ping(header(C, 3), kind=PONG)), NOW + 602)
    assert cluster.members[C].address == Address("10.9.9.9", 7000, 17000) and Persist() in effects


def test_new_address_is_not_probed_while_the_member_answers_at_the_old_one() -> None:
    """The forger listens at the new address and would answer with the member's ID."""
    cluster, peers = connected_machine()
    forger = InboundPeer(cluster, C, ip="10.9.9.9")
    forger.now_ms = NOW + 100
    effects = forger.send(ping(header(C, 3)))
    assert not effects_of_type(effects, Connect), "the member is probed first"
    peers[C].now_ms = NOW + 101
    peers[C].send(ping(header(C, 3), kind=PONG))
    effects = cluster.step(Tick(), NOW + 200)
    assert cluster.members[C].address == address(C)
    assert any(isinstance(item, Log) and "10.9.9.9" in item.text for item in effects)
    forger.now_ms = NOW + 300
    assert len(effects_of_type(forger.send(ping(header(C, 3))), SendMessage)) == 1, (
        "the only message is the PONG, not a second probe"
    )


def test_unreachable_announced_address_does_not_replace_the_working_one() -> None:
    """With a wrong `cluster-announce-ip` on all nodes at once, existing links stay up and carry the correction."""
    cluster, peers = connected_machine()
    advertised = ping(header(C, 3, ip="10.9.9.9"), kind=PONG)
    peers[C].now_ms = NOW + 100
    for _ in range(3):
        probe = find_probe(peers[C].send(advertised))
        assert (probe.ip, probe.bus_port) == ("10.9.9.9", 17000)
        assert not effects_of_type(peers[C].send(advertised), Connect), "one attempt at a time"
        assert not effects_of_type(cluster.step(Tick(), NOW + 200), Log), (
            "answers at the old address do not discredit the new one"
        )
        cluster.step(LinkClosed(probe.link), NOW + 300)
        assert cluster.members[C].address == address(C) and cluster.members[C].link is not None
    probe = find_probe(peers[C].send(advertised))
    cluster.step(LinkOpened(probe.link, "10.0.0.5"), NOW + 301)
    effects = cluster.step(MessageReceived(probe.link, advertised), NOW + 302)
    assert cluster.members[C].address == Address("10.9.9.9", 7000, 17000) and effects[0] == Persist()
    assert len(effects_of_type(effects, CloseLink)) == 2 and find_probe(effects).ip == "10.9.9.9"


def test_address_claim_is_dropped_if_another_node_answers_the_probe() -> None:
    cluster, peers = connected_machine()
    peers[C].step(LinkClosed(peers[C].link))
    mover = InboundPeer(cluster, C, ip="10.9.9.9")
    mover.now_ms = NOW + 600
    probe = find_probe(mover.send(ping(header(C, 3))))
    cluster.step(LinkOpened(probe.link, "10.0.0.5"), NOW + 601)
    effects = cluster.step(MessageReceived(probe.link, ping(header(STRANGER, 3), kind=PONG)), NOW + 602)
    assert effects_of_type(effects, CloseLink) == [CloseLink(probe.link)] and cluster.members[C].address == address(C)
    assert not cluster.gossip.address_claims


def test_member_that_restarts_on_a_new_client_port_gets_only_one_link() -> None:
    """Liveness rule: No probe leads to a member's current bus address (`gossip/verification.py`). Otherwise the member
    takes the probe for the established link, and discards published messages.

    The member would take a probe for the established link, and discard the messages published on the other.
    """
    cluster, peers = connected_machine()
    peers[C].step(LinkClosed(peers[C].link))
    moved = replace(header(C, 3), port=7777)
    mover = InboundPeer(cluster, C)
    mover.now_ms = NOW + 50
    effects = [*mover.send(ping(moved)), *cluster.step(Tick(), NOW + 100)]
    link = cluster.members[C].link
    assert [connect.link for connect in effects_of_type(effects, Connect)] == [link.id]
    assert cluster.members[C].address == address(C), "the new port is not verified yet"
    cluster.step(LinkOpened(link.id, "10.0.0.5"), NOW + 101)
    cluster.step(MessageReceived(link.id, ping(moved, kind=PONG)), NOW + 102)
    assert cluster.members[C].address.port == 7777


def test_probe_is_closed_before_connecting_if_gossip_supplies_the_same_address() -> None:
    cluster, peers = connected_machine()
    peers[C].step(LinkClosed(peers[C].link))
    mover = InboundPeer(cluster, C, ip="10.9.9.9")
    mover.now_ms = NOW + 50
    probe = find_probe(mover.send(ping(header(C, 3))))
    cluster.gossip.change_address(cluster.members[C], Address("10.9.9.9", 7000, 17000), NOW + 51)
    effects = cluster.outbox.finish()
    (connect,) = effects_of_type(effects, Connect)
    assert CloseLink(probe.link) in effects[: effects.index(connect)]
    assert not cluster.gossip.address_claims


def test_newcomer_cannot_take_slots_from_a_healthy_owner() -> None:
    """The newcomer has joined with MEET, answers pings, and claims all slots in a high epoch."""
    cluster, _ = connected_machine()
    InboundPeer(cluster, STRANGER).send(ping(header(STRANGER, 0, slots=b"\0" * 2048), kind=MessageType.MEET))
    member = next(item for item in cluster.members.values() if item.in_handshake)
    if member.link is None:
        cluster.step(Tick(), NOW)
    assert member.link is not None
    link = member.link.id
    cluster.step(LinkOpened(link, "10.0.0.5"), NOW)
    cluster.step(MessageReceived(link, ping(header(STRANGER, 0, slots=b"\0" * 2048), kind=PONG)), NOW)
    assert STRANGER in cluster.members
    claim = ping(header(STRANGER, 50, current_epoch=50, slots=ALL), kind=PONG)
    effects = cluster.step(MessageReceived(link, claim), NOW)
    assert {node: cluster.slotmap.count(node) for node in (ME, B, C)} == {node: len(own) for node, own in SLOTS.items()}
    assert any(isinstance(item, Log) and "Cluster bus: rejected" in item.text for item in effects)
    slot = SLOTS[ME][0]
    set_slot_migrating(cluster.operations, slot, STRANGER, NOW)
    assert cluster.myself.config_epoch > 50, "the owner outbids the claim, so that the newcomer gives it up"
    cluster.step(MessageReceived(link, ping(header(STRANGER, 99, current_epoch=99, slots=ALL), kind=PONG)), NOW)
    assert cluster.slotmap.bits(STRANGER) == 1 << slot, "it gets only a slot that is migrated to it"


def test_implausible_epoch_jump_is_rejected_even_if_verified() -> None:
    cluster, peers = connected_machine()
    peers[B].send(ping(header(B, 2, current_epoch=3 + MAX_EPOCH_JUMP + 1), kind=PONG))
    assert cluster.current_epoch == 3
    peers[B].send(ping(header(B, 3 + MAX_EPOCH_JUMP + 1, slots=ALL), kind=PONG))
    assert cluster.slotmap.owner_of(0) == ME and cluster.members[B].config_epoch == 2
    peers[B].send(ping(header(B, 2, current_epoch=3 + MAX_EPOCH_JUMP), kind=PONG))
    assert cluster.current_epoch == 3 + MAX_EPOCH_JUMP


def test_second_inbound_link_does_not_replace_the_established_one() -> None:
    cluster, _ = connected_machine()
    established = cluster.members[B].inbound_link
    forger = InboundPeer(cluster, B)
    for _ in range(3):
        forger.send(ping(header(B, 2)))
    assert cluster.members[B].inbound_link is established and cluster.member_of_link(forger.link) is None
    forger.now_ms = NOW + 4001
    forger.send(ping(header(B, 2)))
    assert cluster.member_of_link(forger.link) is cluster.members[B], "the link is replaced after two timeouts of silence"
