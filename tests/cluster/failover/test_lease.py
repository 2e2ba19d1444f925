"""The lease in the state machine: which answers renew it, and revalidation after a suspension."""

import pytest
from msgspec.structs import replace

from hashslot.cluster.events import SendMessage, Tick
from hashslot.cluster.failover import lease
from hashslot.cluster.health import rejoin_delay_ms
from hashslot.gossip.ids import NodeId
from hashslot.gossip.members import FAIL
from hashslot.gossip.messages import MessageType, NodeFlag, Ping, Update
from tests.support.fakes.machines import (
    ME,
    NOW,
    SLOTS,
    B,
    C,
    D,
    InboundPeer,
    header,
    ping,
    slots_to_bitmap,
    three_shard_machine,
)
from tests.support.fakes.three_shards import HEADERS, T, ThreeShards


def test_the_lease_counts_from_when_the_answered_ping_was_sent() -> None:
    world = ThreeShards()
    for _ in range(20):
        world.tick(100)
    assert world.now_ms + T - 400 <= world.until_ms() <= world.now_ms + T
    world.answering = {D}
    world.tick(100)
    sent_ms = {node: world.cluster.members[node].link.pending_pings for node in (B, C)}  # type: ignore[union-attr]
    before = lease.expiry_ms(world.cluster)
    for _ in range(7):
        world.tick(100)
    assert lease.expiry_ms(world.cluster) == before, "a replica is not a voter"
    sent_ms = {node: list(world.cluster.members[node].link.pending_pings) for node in (B, C)}  # type: ignore[union-attr]
    world.send_from(C, ping(HEADERS[C], kind=MessageType.PONG))
    assert lease.expiry_ms(world.cluster) == sent_ms[C][0] + T, "this node and one other are a majority of three"


def test_lease_expires_on_time_without_a_majority() -> None:
    world = ThreeShards()
    for _ in range(10):
        world.tick(100)
    end_ms = world.until_ms()
    world.answering = set()
    while world.now_ms + 100 <= end_ms:
        world.tick(100)
        assert world.cluster.ok
    assert world.now_ms < end_ms + 1 and world.until_ms() == end_ms
    world.now_ms = end_ms + 1
    world.cluster.check_lease(world.now_ms)
    assert not world.cluster.ok and world.cluster.serves_until_ms is None, "the cluster state already rejects requests"


@pytest.mark.parametrize("jump_ms", [5_000, 86_400_000])
def test_primary_serves_again_after_revalidating_a_suspension(jump_ms: int) -> None:
    world = ThreeShards()
    for _ in range(10):
        world.tick(100)
    world.now_ms += jump_ms
    world.cluster.check_lease(world.now_ms)
    assert world.until_ms() == 0 and world.cluster.ok
    world.answer_pings()
    world.now_ms += 1
    world.cluster.check_lease(world.now_ms)
    world.answer_pings()
    world.now_ms += 1
    world.cluster.check_lease(world.now_ms)
    assert world.now_ms < world.until_ms() <= world.now_ms + T, "never longer than a timeout"
    for _ in range(30):
        world.tick(100)
        assert world.cluster.ok and world.now_ms < world.until_ms() <= world.now_ms + T
        assert not any(effect.flags & (NodeFlag.PFAIL | NodeFlag.FAIL) for effect in world.cluster.members.values())


def after_suspend() -> ThreeShards:
    """Return a cluster whose machine has just resumed from a suspension of three node timeouts."""
    world = ThreeShards()
    for _ in range(10):
        world.tick(100)
    world.now_ms += 3 * T
    world.cluster.check_lease(world.now_ms)
    assert world.until_ms() == 0
    return world


@pytest.mark.parametrize(("late_ms", "wall_jump_ms", "is_extended"), [(0, 0, True), (3 * T, 0, False), (0, 3 * T, False)])
def test_shortcut_extends_only_a_lease_that_cannot_have_expired(late_ms: int, wall_jump_ms: int, is_extended: bool) -> None:
    """The monotonic clock stands still while a machine is suspended, so only the wall clock may show the gap."""
    world = ThreeShards()
    for _ in range(10):
        world.tick(100)
    cluster = world.cluster
    cluster.gossip.wall_ahead_ms += wall_jump_ms
    assert lease.extend(cluster, [cluster.members[B], cluster.members[C]], world.now_ms + late_ms) == is_extended


def test_shortcut_does_not_shorten_a_granted_lease() -> None:
    world = ThreeShards()
    world.tick(100)
    cluster = world.cluster
    cluster.lease.granted_ms = world.now_ms + 1
    assert not lease.extend(cluster, [cluster.members[B], cluster.members[C]], world.now_ms + 1)


def test_answers_to_pings_sent_before_a_suspension_do_not_count() -> None:
    world = ThreeShards()
    for _ in range(10):
        world.tick(100)
    world.answering = set()
    world.tick(300)
    pings = {node: list(world.cluster.members[node].link.pending_pings) for node in (B, C)}  # type: ignore[union-attr]
    assert all(pings.values())
    world.now_ms += 3 * T
    for node in (B, C):
        world.send_from(node, ping(HEADERS[node], kind=MessageType.PONG))
    world.cluster.check_lease(world.now_ms)
    assert world.until_ms() == 0
    for node in (B, C):
        for _ in range(len(pings[node]) - 1):
            world.send_from(node, ping(HEADERS[node], kind=MessageType.PONG))
    assert not world.cluster.lease.in_second_round


def test_revalidation_needs_two_rounds_and_the_replicas_answer() -> None:
    world = after_suspend()
    world.answering = {B, C}
    world.answer_pings()
    world.now_ms += 1
    world.cluster.check_lease(world.now_ms)
    world.answer_pings()
    world.now_ms += 1
    world.cluster.check_lease(world.now_ms)
    assert world.until_ms() == 0, "the replica has not answered yet and may have been promoted"
    world.answering = {B, C, D}
    world.answer_pings()
    assert world.until_ms() > world.now_ms


def test_resumed_primary_learns_of_its_successor_before_serving() -> None:
    world = after_suspend()
    successor = header(D, 4, current_epoch=4, slots=slots_to_bitmap(SLOTS[ME]))
    for node in (B, C):
        world.send_from(node, ping(HEADERS[node], kind=MessageType.PONG))
    world.send_from(D, ping(successor, kind=MessageType.PONG))
    assert world.cluster.myself.is_replica and world.cluster.serves_until_ms is None
    assert not any(world.cluster.served_slots)


def test_voter_sends_update_before_pong_for_a_stale_claim() -> None:
    """The UPDATE goes on the link that the stale primary opened, where that primary trusts it."""
    cluster = three_shard_machine()
    cluster.step(Tick(), NOW)
    claim = header(B, 2, slots=slots_to_bitmap([*SLOTS[B], *SLOTS[C]]))
    caller = InboundPeer(cluster, B)
    sent = [effect for effect in caller.send(ping(claim)) if isinstance(effect, SendMessage) and effect.link == caller.link]
    assert [type(effect.message) for effect in sent] == [Update, Ping]
    world = after_suspend()
    update = Update(replace(header(B, 2), current_epoch=4), 4, D, slots_to_bitmap(SLOTS[ME]))
    world.send_from(B, update)
    assert world.cluster.myself.is_replica and world.cluster.slotmap.count(D) == len(SLOTS[ME])


def test_revalidation_waits_for_the_owner_named_in_an_unverified_update() -> None:
    """Redis and Valkey send UPDATE on their own outbound link, so it arrives unverified."""
    world = after_suspend()
    world.answering = {B, C}
    world.cluster.members[D].flags |= NodeFlag.PFAIL
    inbound = InboundPeer(world.cluster, B)
    inbound.now_ms = world.now_ms
    inbound.send(Update(header(B, 2), 4, D, slots_to_bitmap(SLOTS[ME])))
    for _ in range(3):
        world.answer_pings()
        world.now_ms += 1
        world.cluster.check_lease(world.now_ms)
    assert world.until_ms() == 0 and world.cluster.myself.is_primary
    world.now_ms += T // 2
    world.cluster.check_lease(world.now_ms)
    assert world.until_ms() > 0, "the wait is bounded"


def test_renewal_pings_only_enough_voters_for_a_majority() -> None:
    world = ThreeShards()
    for member in world.cluster.members.values():
        member.pong_received_ms = NOW + 60_000  # Gossip reports a recent PONG, so no regular ping is due.
    world.answering = set()
    pinged: set[NodeId] = set()
    for at_ms in range(100, 700, 100):
        world.cluster.step(Tick(), NOW + at_ms)
        pinged |= {node for node in (B, C) if world.cluster.members[node].link.pending_pings}  # type: ignore[union-attr]
        if at_ms == 600:
            assert len(pinged) == 1
    world.now_ms = NOW + 600
    for at_ms in range(700, 1300, 100):
        world.cluster.step(Tick(), NOW + at_ms)
    assert all(world.cluster.members[node].link.pending_pings for node in (B, C)), (
        "a second voter is pinged if the first is silent"
    )  # type: ignore[union-attr]


def test_primary_suspended_while_cluster_was_down_waits_for_the_rejoin_delay() -> None:
    """The cluster is down because a slot has no working owner. During the SIGSTOP, this node may have been replaced."""
    world = ThreeShards()
    for _ in range(60):
        world.tick(100)
    other = world.cluster.members[C]
    other.flags |= FAIL
    world.cluster.outbox.needs_state_update = True
    world.tick(100)
    assert not world.cluster.ok
    world.now_ms += 60_000
    other.flags &= ~FAIL
    awake_ms = world.now_ms
    while not world.cluster.ok:
        world.tick(100)
        assert world.now_ms < awake_ms + 2 * rejoin_delay_ms(T)
    assert world.now_ms - awake_ms >= rejoin_delay_ms(T)
