"""The ticks in which a node works (`net/housekeeping.py`), and those that it sleeps through (`net/cron_timer.py`)."""

from itertools import pairwise
from types import SimpleNamespace

import pytest

from hashslot.node.native.choice import NATIVE
from hashslot.node.net import cron_timer
from hashslot.node.net.cron_timer import TICK_MS, CronTimer
from hashslot.node.net.housekeeping import (
    BUSY_MS,
    EXPIRY_HORIZON_MS,
    FOLLOW_UP_MS,
    FULL_TICKS_AFTER_CHANGE,
    MODERATE_BYTES_PER_MS,
    MODERATE_EXPIRIES_PER_MS,
    REST_MS,
    ROUND_MS,
    Housekeeping,
)
from hashslot.node.state.stats import RateSampler
from tests.support.engines.fake_time import CLOCK, START_MS, FakeClockLoop
from tests.support.fakes import aof_nodes
from tests.support.harness import Harness
from tests.support.simulated.world import World


class TickedNode:
    """A node that has become quiet, and the times of its ticks."""

    def __init__(self, *requests):
        self.harness = Harness()
        self.node = self.harness.node
        for request in requests:
            self.harness.run(*request.split())
        self.housekeeping = Housekeeping(self.node)
        self.now_ms = START_MS
        self.count_due(BUSY_MS + ROUND_MS)

    def count_due(self, duration_ms, before_tick=lambda: None):
        """Tick for `duration_ms`, and return how often the periodic work was due."""
        count = 0
        for _ in range(duration_ms // TICK_MS):
            before_tick()
            self.now_ms += TICK_MS
            count += self.housekeeping.is_due(self.now_ms)
        return count

    def count_full(self, duration_ms, before_tick=lambda: None):
        """Like `count_due`, for the ticks that do all the work."""
        count = 0
        for _ in range(duration_ms // TICK_MS):
            is_due = self.count_due(TICK_MS, before_tick)
            if is_due and not self.housekeeping.is_brief and not self.housekeeping.is_resting:
                self.node.census.take_active()
                self.housekeeping.on_full_tick()
                count += 1
        return count

    def read(self, size=50):
        self.node.stats.net_output_bytes += size

    def write(self):
        self.harness.run("INCR", "counter")


def test_idle_node_works_once_a_second_and_may_sleep_in_between():
    ticked = TickedNode()
    assert ticked.count_due(5000) == 5
    while not ticked.count_due(TICK_MS):
        pass
    assert ROUND_MS - TICK_MS < ticked.housekeeping.get_idle_ms(ticked.now_ms) <= ROUND_MS


def test_moderate_traffic_on_the_fast_path_leaves_a_node_quiet():
    ticked = TickedNode()
    assert ticked.count_due(3000, lambda: ticked.read(MODERATE_BYTES_PER_MS * TICK_MS)) == 3
    assert ticked.count_due(3000, ticked.write) == 3


@pytest.mark.parametrize("events", ["", "Ex"])
def test_run_of_writes_stops_waking_a_node_unless_an_expiry_would_be_published(events):
    ticked = TickedNode()
    ticked.harness.run("CONFIG", "SET", "notify-keyspace-events", events)
    ticked.count_due(ROUND_MS // 2, ticked.write)
    assert ticked.housekeeping.must_wake_on_write() and not ticked.housekeeping.get_idle_ms(ticked.now_ms)
    ticked.count_due(ROUND_MS, ticked.write)
    assert ticked.housekeeping.must_wake_on_write() is bool(events)
    assert bool(ticked.housekeeping.get_idle_ms(ticked.now_ms)) is not bool(events)
    ticked.count_due(TICK_MS)
    assert ticked.housekeeping.must_wake_on_write()


@pytest.mark.parametrize(
    ("setting", "must_wake"), [("replica-read-only yes", False), ("replica-read-only no", True), ("maxmemory 1gb", True)]
)
def test_read_only_replica_without_a_memory_policy_wakes_only_for_the_first_write(setting, must_wake):
    ticked = TickedNode("REPLICAOF 127.0.0.1 1", f"CONFIG SET {setting}")
    assert ticked.housekeeping.must_wake_on_write()
    ticked.node.rdb_saver.unsaved_changes += 1
    ticked.count_due(TICK_MS)
    assert ticked.housekeeping.must_wake_on_write() is must_wake


@pytest.mark.parametrize("first_write_ms", [3200, 3500, 3900])
def test_rounds_join_the_fsyncs_of_a_run_of_writes_and_delay_nothing(first_write_ms, tmp_path, monkeypatch, request):
    request.addfinalizer(aof_nodes.close_all_nodes)
    world = World()
    server = aof_nodes.start(tmp_path, world)
    node, housekeeping = server.node, Housekeeping(server.node)
    rounds, fsyncs, replication_ticks = [], [], []
    monkeypatch.setattr(node.replication.primary_side, "tick", replication_ticks.append)
    for elapsed_ms in range(0, 10_000, TICK_MS):
        for _ in range(TICK_MS):
            world.step()
        if elapsed_ms >= first_write_ms:
            server.run("INCR", "counter")
        if housekeeping.is_due(world.now_ms):
            rounds.append(world.now_ms)
            node.replication.tick(world.now_ms)
            if not housekeeping.is_brief:
                housekeeping.on_full_tick()
        if node.aof.writer.is_fsync_due(world.now_ms):
            fsyncs.append(world.now_ms)
        node.aof.tick(world.now_ms, world.now_ms)
    assert rounds[-5:] == fsyncs[-5:] == replication_ticks[-5:]
    assert {later - earlier for earlier, later in pairwise(fsyncs[1:])} == {ROUND_MS}
    assert max(later - earlier for earlier, later in pairwise(replication_ticks)) == ROUND_MS


@pytest.mark.parametrize(("request_", "count"), [("PING", FOLLOW_UP_MS // TICK_MS + 1), ("CLIENT PAUSE 100000", 10)])
def test_slow_path_request_without_a_write_is_followed_briefly_unless_it_starts_work(request_, count):
    ticked = TickedNode()
    ticked.harness.run(*request_.split())
    ticked.housekeeping.has_served_in_python = True
    assert ticked.count_due(ROUND_MS) == count


@pytest.mark.parametrize("cause", ["slow path", "traffic"])
def test_busy_node_uses_every_tick_for_a_while(cause):
    ticked = TickedNode()
    if cause == "traffic":
        ticked.read(MODERATE_BYTES_PER_MS * TICK_MS + 1)
    else:
        ticked.write()
        ticked.housekeeping.has_served_in_python = True
    assert ticked.count_due(BUSY_MS) == BUSY_MS // TICK_MS
    assert not ticked.housekeeping.get_idle_ms(ticked.now_ms)
    assert ticked.count_due(3000) == 3


@pytest.mark.parametrize("setting", ["maxmemory 1gb", "maxmemory-clients 1gb", "maxmemory-policy allkeys-lru"])
def test_any_request_needs_every_tick_with_a_memory_policy(setting):
    ticked = TickedNode(f"CONFIG SET {setting}")
    assert ticked.count_due(3000, ticked.read) == 30


@pytest.mark.parametrize("request_", ["EXPIRE h 2", "HEXPIRE h 2 FIELDS 1 f"])
def test_short_ttl_needs_every_tick_until_it_is_gone(request_):
    ticked = TickedNode("HSET h f v")
    ticked.harness.run(*request_.split())
    assert ticked.count_due(10_000) == 100
    ticked.harness.advance(100_001)
    assert not ticked.harness.run("EXISTS", "h")
    ticked.node.expiry.update_next_field_expiry()
    ticked.count_due(BUSY_MS + ROUND_MS)
    assert ticked.count_due(3000) == 3


@pytest.mark.parametrize("request_", ["EXPIRE h 100", "HEXPIRE h 100 FIELDS 1 f"])
def test_long_ttl_needs_ticks_only_when_its_end_is_near(request_):
    ticked = TickedNode("HSET h f v", request_)
    assert ticked.count_due(3000) == (3 if NATIVE or "FIELDS" in request_ else 30)
    ticked.harness.advance(100_001 - EXPIRY_HORIZON_MS)
    ticked.count_due(ROUND_MS)
    assert ticked.count_due(3000) == 30


@pytest.mark.parametrize(("bytes_per_ms", "count"), [(0, 3), (MODERATE_BYTES_PER_MS, 3), (MODERATE_BYTES_PER_MS + 1, 30)])
def test_ttls_and_moderate_traffic_need_all_the_work_only_once_a_second(bytes_per_ms, count):
    ticked = TickedNode("SET k v EX 2")
    assert ticked.count_full(3000, lambda: ticked.read(bytes_per_ms * TICK_MS)) == count


@pytest.mark.parametrize("request_", ["CONFIG SET maxmemory 1gb", "CLIENT PAUSE 100000", "PING"])
def test_ticks_are_not_brief_with_other_work(request_):
    ticked = TickedNode("SET k v EX 2")
    ticked.count_full(TICK_MS)
    ticked.write()
    ticked.harness.run(*request_.split())
    ticked.housekeeping.has_served_in_python = True
    assert ticked.count_full(BUSY_MS) == BUSY_MS // TICK_MS
    assert ticked.count_full(3000) == (3 if request_ == "PING" else 30)


@pytest.mark.parametrize(("excess", "count"), [(0, 3), (1, 30)])
def test_ticks_are_brief_unless_many_keys_expire(excess, count):
    ticked = TickedNode("SET k v EX 2")

    def expire():
        ticked.node.stats.expired_keys += MODERATE_EXPIRIES_PER_MS * TICK_MS + excess

    assert ticked.count_full(3000, expire) == count


def test_unused_node_rests_until_a_client_reads_or_writes():
    ticked = TickedNode()
    assert ticked.count_full(2 * REST_MS + ROUND_MS) == 3
    assert ticked.count_full(3 * ROUND_MS, ticked.read) == 3
    ticked.write()
    assert ticked.count_full((FULL_TICKS_AFTER_CHANGE + 3) * ROUND_MS) == FULL_TICKS_AFTER_CHANGE


@pytest.mark.parametrize(("queued_bytes", "releases"), [(50 << 20, 1), (1 << 20, 0)])
def test_node_returns_the_memory_of_sent_output_before_it_rests(queued_bytes, releases):
    ticked = TickedNode()
    node, client = ticked.node, ticked.harness.client
    for size, expected in ((queued_bytes, 0), (0, releases)):
        client.output_bytes = size
        node.census.note_change(client)
        ticked.read()
        for _ in range((FULL_TICKS_AFTER_CHANGE + 2) * ROUND_MS // TICK_MS):
            if ticked.count_full(TICK_MS):
                node.memory.tick()
        assert ticked.harness.io.calls.count(("release_unused_memory",)) == expected


@pytest.mark.parametrize("request_", ["CONFIG SET timeout 60", "CONFIG SET maxmemory 1gb", "SET k v EX 2"])
def test_node_does_not_rest_with_a_timeout_or_a_memory_limit(request_):
    assert TickedNode(request_).count_full(20 * ROUND_MS) == 20


def test_node_does_not_rest_while_a_client_has_unsent_output():
    ticked = TickedNode("PING")
    ticked.harness.connect().output_bytes = 1
    assert ticked.count_full(5 * ROUND_MS) == 5


def test_pause_needs_every_tick():
    assert TickedNode("CLIENT PAUSE 100000").count_due(5000) == 50


def test_rates_cover_the_same_time_when_ticks_are_skipped():
    sampler = RateSampler()
    for second, total in enumerate((0, 100, 200), start=1):
        sampler.sample(total, second * 1000)
    assert sampler.per_second == 100
    for second in (4, 5):
        sampler.sample(200, second * 1000)
    assert sampler.per_second == 0


def test_timer_sleeps_until_work_is_due_or_it_is_woken(monkeypatch):
    monkeypatch.setattr(cron_timer, "clock", SimpleNamespace(awake_s=CLOCK.seconds))
    monkeypatch.setattr(CLOCK, "now_ms", 0)
    loop, ticks, idle_ms = FakeClockLoop(), [], [0, 970, 970, 0, 0, 970, 0]

    def run():
        ticks.append(round(CLOCK.now_ms, -2))
        return idle_ms.pop(0)

    timer = CronTimer(loop, run)
    timer.start()
    for CLOCK.now_ms in range(2640):
        if CLOCK.now_ms in (1450, 1460, 1550):
            timer.wake()
        loop.run_pending()
    assert ticks == [100, 200, 1200, 1500, 1600, 1700]
