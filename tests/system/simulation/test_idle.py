"""Skipped ticks (`cluster/idle.py`) and pings (`gossip/heartbeats.py`) must not delay a failover or raise a suspicion."""

from collections import Counter

import pytest

from hashslot.cluster.driver import ClusterDriver
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.gossip import gossip_section
from hashslot.gossip.heartbeats import is_watched
from hashslot.gossip.messages import MessageType
from tests.support.checked_world import CheckedWorld
from tests.support.simulated.worlds import are_fully_meshed, is_seen_by_all_as, start_new_nodes

TIMEOUT_MS = 15_000


@pytest.fixture
def ticks(monkeypatch):
    """Return a list that records whether each tick was skipped."""
    skipped, is_tick_due = [], ClusterDriver.is_tick_due

    def record(driver, now_ms):
        is_due = is_tick_due(driver, now_ms)
        skipped.append(not is_due)
        return is_due

    monkeypatch.setattr(ClusterDriver, "is_tick_due", record)
    return skipped


def start(seed):
    world = CheckedWorld(seed, timeout_ms=TIMEOUT_MS)
    nodes = world.start_planned_cluster(6, 1)
    world.run(5000)
    nodes[0].writes.append(1)
    world.run(5000 + 331 * seed)
    return world, nodes[0], next(node for node in nodes if node.following[0] == nodes[0].id)


def test_healthy_cluster_skips_most_ticks_and_keeps_its_leases(ticks):
    world, _, _ = start(0)
    ticks.clear()
    for _ in range(600):
        world.run(100)
        assert all(node.cluster.ok and not node.cluster.gossip.suspects for node in world.nodes)
    assert sum(ticks) > 0.6 * len(ticks)


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_failover_is_not_late(seed, fault):
    world, primary, replica = start(seed)
    getattr(primary, fault)()
    world.run_until(
        lambda: replica.cluster.myself.is_voter, TIMEOUT_MS + (500 if fault == "kill" else TIMEOUT_MS // 8 + 500)
    )


def test_manual_failover_is_not_late():
    world, _, replica = start(0)
    replica.apply_effects(replica.cluster.operations.failover(FailoverMode.DEFAULT, replica.now_ms))
    assert world.run_until(lambda: replica.cluster.myself.is_voter, 300)


def list_steady(world):
    return [node for node in world.list_running_nodes() if node.cluster.gossip.is_steady]


def test_steady_nodes_ping_often_only_among_voters_and_within_a_shard():
    """Liveness rule: Steady voters ping each other in every period, and so do the nodes of a shard. Other pairs do so
    about every `T`/2. Otherwise a vanished primary is replaced up to 3 `T`/8 later.
    """
    world, _, _ = start(0)
    sent = []
    world.before_send = lambda node, link, ping: sent.append((node.cluster.myself, node.cluster.member_of_link(link), ping))
    world.run(2 * TIMEOUT_MS)
    pings = Counter((sender, receiver) for sender, receiver, ping in sent if ping.type is MessageType.PING)
    assert len(pings) == 30 and sum(is_watched(*pair) for pair in pings) == 12
    assert all(15 <= count <= 17 if is_watched(*pair) else 3 <= count <= 6 for pair, count in pings.items())
    with_gossip = [(sender.id, receiver.id, ping.type) for sender, receiver, ping in sent if ping.gossip]
    requests = [(sender, receiver) for sender, receiver, kind in with_gossip if kind is MessageType.PING]
    answers = Counter((sender, receiver) for sender, receiver, kind in with_gossip if kind is MessageType.PONG)
    assert 0 < len(requests) <= 2 * 6
    expected = Counter((receiver, sender) for sender, receiver in requests)
    # A heartbeat that crosses a request is answered with gossip too.
    assert expected <= answers <= expected + Counter(requests)


def test_redis_nodes_always_get_gossip():
    """Compatibility rule: Only heartbeats between hashslot nodes omit the gossip section. Otherwise Redis and Valkey
    nodes ping more, and learn of new nodes later.
    """
    world, gossip = CheckedWorld(1), []
    *_, redis = world.start_planned_cluster(6, 1)
    redis.behaves_like_redis = True
    world.run_until(lambda: len(list_steady(world)) == 6, 5000)

    def record(node, link, ping):
        if node.cluster.member_of_link(link).id == redis.id:
            gossip.append(ping.gossip)

    world.before_send = record
    world.run(2000)
    assert gossip and all(gossip)


def test_late_answer_restores_the_full_rate_before_an_election():
    """Liveness rule: A ping that is unanswered for half a period ends the steady state. Otherwise failure reports spread
    slowly.
    """
    world, primary, replica = start(1)
    primary.pause()
    world.run(TIMEOUT_MS * 3 // 4)
    assert not list_steady(world)
    world.run(TIMEOUT_MS // 4)
    for voter in world.nodes[1:3]:
        assert world.now_ms - voter.cluster.members[replica.id].offset_updated_ms < TIMEOUT_MS * 3 // 4
    primary.resume()
    world.run_until(lambda: len(list_steady(world)) == 6, 2 * TIMEOUT_MS)


def test_silent_replica_is_failed_within_one_and_a_half_timeouts():
    world, _, replica = start(2)
    replica.pause()
    assert world.run_until(lambda: is_seen_by_all_as(world, replica, "fail"), TIMEOUT_MS * 3 // 2 + 500) >= TIMEOUT_MS


def test_news_spreads_through_a_steady_cluster_at_the_full_rate():
    """Liveness rule: Any change to nodes.conf or the links ends the steady state, and so does a ping from an unknown
    node. Otherwise news takes `T`/2, and a new node stays unknown for longer.
    """
    world, primary, _ = start(3)
    effects = primary.cluster.operations.bump_epoch(primary.now_ms)
    epoch = primary.cluster.myself.config_epoch
    primary.apply_effects(effects)
    world.run_until(lambda: all(node.cluster.current_epoch == epoch for node in world.nodes), TIMEOUT_MS // 4)
    world.run_until(lambda: len(list_steady(world)) == 6, TIMEOUT_MS)
    world.meet([primary, *start_new_nodes(world, 1)])
    world.run_until(lambda: are_fully_meshed(world.nodes), TIMEOUT_MS // 2)


def test_node_that_knows_only_one_steady_member_learns_of_the_others(monkeypatch):
    """Liveness rule: A member that has sent no gossip is always answered with gossip. Otherwise a node that knows only
    one other never learns of the rest.

    Its pings have no gossip, but are no heartbeats.
    """
    world, process = CheckedWorld(1, timeout_ms=3000), gossip_section.process_gossip
    nodes = start_new_nodes(world, 3)
    nodes[0].apply_effects(nodes[0].cluster.operations.add_slots(range(16384), world.now_ms))
    with monkeypatch.context() as patch:
        patch.setattr(
            gossip_section,
            "process_gossip",
            lambda gossip, *rest: gossip is nodes[2].cluster.gossip or process(gossip, *rest),
        )
        world.meet(nodes)
        world.run(5000)
    assert nodes[0].cluster.gossip.is_steady and len(nodes[2].cluster.members) == 2
    world.run_until(lambda: are_fully_meshed(nodes), 3000)


def test_node_that_has_forgotten_all_but_one_member_learns_of_the_others_after_the_ban():
    """The remaining member does not follow the FORGET, which names its primary."""
    world = CheckedWorld(1, timeout_ms=3000)
    nodes = primary, replica, other = start_new_nodes(world, 3)
    primary.apply_effects(primary.cluster.operations.add_slots(range(16384), world.now_ms))
    world.meet(nodes)
    world.run_until(lambda: are_fully_meshed(nodes), 3000)
    replica.apply_effects(replica.cluster.operations.replicate(primary.id, False, world.now_ms))
    world.run(8000)
    other.apply_effects(other.cluster.operations.forget(primary.id, world.now_ms))
    world.run(59_000)
    assert replica.cluster.gossip.is_steady and len(other.cluster.members) == 2
    world.run_until(lambda: are_fully_meshed(nodes), 10_000)
