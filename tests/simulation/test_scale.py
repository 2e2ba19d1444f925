"""The bus of large clusters: what is sent and how soon a failure is known, and what one node has to do for a thousand."""

from __future__ import annotations

import time
from collections.abc import Sequence

from hashslot.cluster import events
from hashslot.gossip.codec import GOSSIP_ENTRY_BYTES, HEADER_BYTES
from hashslot.gossip.cron import MAX_VOTERS_NOTIFIED, PING_BUDGET
from hashslot.gossip.members import PFAIL
from hashslot.gossip.messages import MessageType, Ping
from hashslot.gossip.pings import MAX_GOSSIP_ENTRIES
from hashslot.simulation.scripted_cluster import TICK_MS, ScriptedCluster
from tests.simulation.scale import measure

T = 2000


def test_a_failure_is_known_everywhere_in_time_for_few_messages() -> None:
    one = measure(50, timeout_ms=1000, settles_ms=0, watched_ms=500)
    print(one)
    assert one.messages * one.timeout_ms / 1000 <= 2 * PING_BUDGET, "each ping with its answer"
    assert one.entries <= 5
    assert one.size <= one.messages * (HEADER_BYTES + 5 * GOSSIP_ENTRY_BYTES + 64)
    assert one.timeout_ms <= one.killed_ms <= 2 * one.timeout_ms
    assert one.timeout_ms <= one.silent_ms <= 2 * one.timeout_ms


class ObservedScriptedCluster(ScriptedCluster):
    """A crowd whose one real node is watched. pings: sent in the last tick. tick_ns: of CPU, for each tick."""

    def __init__(self, count: int) -> None:
        self.pings: list[Ping] = []
        self.tick_ns: list[int] = []
        super().__init__(count, replicas=2, timeout_ms=T, seed=7)

    def tick(self, times: int = 1) -> None:
        """Let time pass."""
        for _ in range(times):
            self.pings.clear()
            self.run(TICK_MS)

    def _step(self, event: events.Event) -> None:
        began_ns = time.process_time_ns()
        effects = self.cluster.step(event, self.now_ms)
        if isinstance(event, events.Tick):
            self.tick_ns.append(time.process_time_ns() - began_ns)
        self._apply_effects(effects)

    def _apply_effects(self, effects: Sequence[events.Effect]) -> None:
        sent = [effect.message for effect in effects if isinstance(effect, events.SendMessage)]
        self.pings += [one for one in sent if isinstance(one, Ping) and one.type is MessageType.PING]
        super()._apply_effects(effects)


def test_the_pings_of_a_large_cluster_are_few_and_spread_over_the_timeout() -> None:
    one = ObservedScriptedCluster(400)
    one.tick()
    assert len(one.pings) >= 399, "all were connected at once"
    one.tick(2 * T // 100)
    sent = 0
    for _ in range(T // 100):
        one.tick()
        assert len(one.pings) <= 400 // 4, "but they are not due at once"
        assert all(len(ping.gossip) == MAX_GOSSIP_ENTRIES for ping in one.pings if ping.gossip)
        sent += len(one.pings)
    assert 400 <= sent <= 1.2 * 400, "others tell of them"
    assert one.cluster.ok


def test_many_that_fall_silent_together_are_told_of_once() -> None:
    one = ObservedScriptedCluster(300)
    one.tick(5)
    primaries = [member for member in one.cluster.members.values() if member.is_voter and member is not one.cluster.myself]
    one.silent.update(member.id for member in primaries[1::2])
    before = 0
    while not any(member.flags & PFAIL for member in primaries):
        one.tick()
        before += 1
        assert before * 100 <= 2 * T
    while any(not member.flags & PFAIL for member in primaries[1::2]):
        one.tick()
        told = [ping for ping in one.pings if len(ping.gossip) > MAX_GOSSIP_ENTRIES]
        assert len(told) <= 2 * 300 * 100 // T + MAX_VOTERS_NOTIFIED + 2 * len(primaries), "each voter and replica once"
        before += 1
        assert before * 100 <= 3 * T


def test_a_tick_takes_as_many_times_longer_as_there_are_members() -> None:
    """Not with their square: five times as many may take ten times as long here, and not twenty-five."""
    took = {}
    for count in (200, 1000):
        one = ObservedScriptedCluster(count)
        one.tick(T // 100)
        one.tick_ns.clear()
        one.tick(T // 100)
        took[count] = sorted(one.tick_ns)[T // 400]
    print({count: f"{ns / 1e6:.2f} ms" for count, ns in took.items()})
    assert took[1000] <= 10 * took[200]
