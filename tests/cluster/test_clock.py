"""Changing the wall clock does not affect timeouts. Only the times that are sent or displayed are converted."""

import pytest

from hashslot.cluster.startup.nodes_conf import format_nodes_conf
from hashslot.gossip.messages import MessageType, Ping
from hashslot.gossip.pings import build_gossip_entry
from tests.support.fakes.machines import NOW, B, C, ping
from tests.support.fakes.three_shards import HEADERS, T, ThreeShards

HOUR_MS = 3_600_000


def running_with_clock_offset(wall_ahead_ms: int) -> ThreeShards:
    """Return three shards that have run for a second, after moving this node's wall clock by `wall_ahead_ms`."""
    world = ThreeShards()
    for _ in range(10):
        world.tick(100)
    world.cluster.gossip.wall_ahead_ms = wall_ahead_ms
    return world


@pytest.mark.parametrize("ahead_ms", [-HOUR_MS, -1000, 0, HOUR_MS])
def test_gossip_and_views_report_wall_clock_time(ahead_ms: int) -> None:
    world = running_with_clock_offset(ahead_ms)
    member = world.cluster.members[B]
    entry = build_gossip_entry(member, ahead_ms)
    assert entry.pong_received_s == (member.pong_received_ms + ahead_ms) // 1000 and entry.ping_sent_s == 0
    assert world.cluster.node_view(member).pong_received_ms == member.pong_received_ms + ahead_ms
    assert f" {member.pong_received_ms + ahead_ms} 2 connected" in format_nodes_conf(world.cluster.saved_state()).decode()
    assert world.cluster.node_view(world.cluster.myself).pong_received_ms == 0, "0 means never"


@pytest.mark.parametrize("ahead_ms", [-HOUR_MS, 0, HOUR_MS])
def test_gossiped_times_are_read_as_wall_clock_time(ahead_ms: int) -> None:
    world = running_with_clock_offset(ahead_ms)
    member = world.cluster.members[C]
    entry = build_gossip_entry(member, 0)._replace(pong_received_s=(world.now_ms + ahead_ms) // 1000, ping_sent_s=0)
    member.pong_received_ms = NOW - T
    message = ping(HEADERS[B], kind=MessageType.PONG)
    world.send_from(B, Ping(message.type, message.header, (entry,), message.extensions))
    assert member.pong_received_ms == (world.now_ms + ahead_ms) // 1000 * 1000 - ahead_ms
    later = entry._replace(pong_received_s=entry.pong_received_s + 60)
    world.send_from(B, Ping(message.type, message.header, (later,), message.extensions))
    assert member.pong_received_ms <= world.now_ms, "no timestamp is in the future"


@pytest.mark.parametrize("ahead_ms", [-HOUR_MS, -T, -100, 100, T // 2])
def test_wall_clock_change_does_not_affect_the_lease(ahead_ms: int) -> None:
    world = running_with_clock_offset(ahead_ms)
    for _ in range(30):
        world.tick(100)
        assert world.cluster.ok and world.now_ms < world.until_ms() <= world.now_ms + T
    assert not any("was suspended for" in text for text in world.logs)


@pytest.mark.parametrize("ahead_ms", [T, HOUR_MS])
def test_wall_clock_jump_past_the_lease_triggers_revalidation(ahead_ms: int) -> None:
    """A virtual machine was paused together with its monotonic clock. Clients barely notice the revalidation."""
    world = running_with_clock_offset(ahead_ms)
    world.cluster.check_lease(world.now_ms)
    assert world.until_ms() == 0 and world.cluster.ok
    for _ in range(2):
        world.answer_pings()
        world.now_ms += 1
        world.cluster.check_lease(world.now_ms)
    assert world.now_ms < world.until_ms() <= world.now_ms + T
    for _ in range(30):
        world.tick(100)
        assert world.now_ms < world.until_ms(), "once"


def test_suspension_is_detected_even_if_the_wall_clock_was_set_back() -> None:
    world = running_with_clock_offset(-3 * T)
    world.now_ms += 3 * T
    world.cluster.check_lease(world.now_ms)
    assert world.until_ms() == 0


def test_member_that_has_never_answered_keeps_no_pong_time_while_the_wall_clock_is_behind() -> None:
    """A time derived from "never" would become negative when the clock is set back again, and could not be sent."""
    world = running_with_clock_offset(-1000)
    member = world.cluster.members[C]
    member.pong_received_ms = 0
    message = ping(HEADERS[B], kind=MessageType.PONG)
    entry = build_gossip_entry(member, 0)._replace(ping_sent_s=0)
    world.send_from(B, Ping(message.type, message.header, (entry,), message.extensions))
    assert build_gossip_entry(member, -2000).pong_received_s == member.pong_received_ms == 0
