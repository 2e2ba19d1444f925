"""The cluster bus in large clusters: traffic, failure detection time, and one node's work with a thousand peers."""

import sys
from collections.abc import Sequence

from hashslot.cluster import events
from hashslot.gossip.codec import GOSSIP_ENTRY_BYTES, HEADER_BYTES
from hashslot.gossip.cron import MAX_VOTERS_NOTIFIED, PING_BUDGET
from hashslot.gossip.members import PFAIL
from hashslot.gossip.messages import MessageType, Ping
from hashslot.gossip.pings import MAX_GOSSIP_ENTRIES
from hashslot.simulation.scripted_cluster import TICK_MS, ScriptedCluster
from tests.system.simulation.scale import measure

T = 2000
COPY_STATUS_BYTES = 40


def test_failure_is_detected_everywhere_in_time_with_few_messages() -> None:
    result = measure(50, timeout_ms=1000, settles_ms=0, watched_ms=500)
    print(result)
    assert result.messages * result.timeout_ms / 1000 <= 2 * PING_BUDGET, "each ping is counted with its pong"
    assert result.entries <= 5
    assert result.size <= result.messages * (HEADER_BYTES + 5 * GOSSIP_ENTRY_BYTES + 64 + COPY_STATUS_BYTES)
    assert result.timeout_ms <= result.killed_ms <= 2 * result.timeout_ms
    assert result.timeout_ms <= result.silent_ms <= 2 * result.timeout_ms


class ObservedScriptedCluster(ScriptedCluster):
    """A scripted cluster that records its real node's `pings` in the last tick."""

    def __init__(self, count: int) -> None:
        self.pings: list[Ping] = []
        super().__init__(count, replicas=2, timeout_ms=T, seed=7)

    def tick(self, times: int = 1) -> None:
        """Advance the simulated time by `times` ticks."""
        for _ in range(times):
            self.pings.clear()
            self.run(TICK_MS)

    def _apply_effects(self, effects: Sequence[events.Effect]) -> None:
        sent = [effect.message for effect in effects if isinstance(effect, events.SendMessage)]
        self.pings += [message for message in sent if isinstance(message, Ping) and message.type is MessageType.PING]
        super()._apply_effects(effects)


def test_the_pings_of_a_large_cluster_are_few_and_spread_over_the_timeout() -> None:
    scripted = ObservedScriptedCluster(400)
    scripted.tick()
    assert len(scripted.pings) >= 399, "all were connected at once"
    scripted.tick(2 * T // 100)
    sent = 0
    for _ in range(T // 100):
        scripted.tick()
        assert len(scripted.pings) <= 400 // 4, "the pings are not all due at once"
        assert all(len(ping.gossip) == MAX_GOSSIP_ENTRIES for ping in scripted.pings if ping.gossip)
        sent += len(scripted.pings)
    assert 400 <= sent <= 1.2 * 400, "gossip from others spares the remaining pings"
    assert scripted.cluster.ok


def test_simultaneous_failures_are_reported_once() -> None:
    scripted = ObservedScriptedCluster(300)
    scripted.tick(5)
    primaries = [
        member for member in scripted.cluster.members.values() if member.is_voter and member is not scripted.cluster.myself
    ]
    scripted.silent.update(member.id for member in primaries[1::2])
    before = 0
    while not any(member.flags & PFAIL for member in primaries):
        scripted.tick()
        before += 1
        assert before * 100 <= 2 * T
    while any(not member.flags & PFAIL for member in primaries[1::2]):
        scripted.tick()
        oversized = [ping for ping in scripted.pings if len(ping.gossip) > MAX_GOSSIP_ENTRIES]
        assert len(oversized) <= 2 * 300 * 100 // T + MAX_VOTERS_NOTIFIED + 2 * len(primaries), "each voter and replica once"
        before += 1
        assert before * 100 <= 3 * T


def count_lines_of_ticks(scripted: ScriptedCluster, monkeypatch) -> list[int]:
    """Run `scripted` for a node timeout, and return the number of Python lines that its real node executes in each tick."""

    def count_line(frame, event, argument):
        counts[-1] += event == "line"
        return count_line

    def step_and_count(machine, event, now_ms):
        if not isinstance(event, events.Tick):
            return step(machine, event, now_ms)
        counts.append(0)
        previous = sys.gettrace()
        sys.settrace(count_line)
        try:
            return step(machine, event, now_ms)
        finally:
            sys.settrace(previous)

    counts, step = [], type(scripted.cluster).step
    with monkeypatch.context() as patch:
        patch.setattr(type(scripted.cluster), "step", step_and_count)
        scripted.run(T)
    return counts


def test_work_of_a_tick_grows_linearly_with_the_number_of_members(monkeypatch) -> None:
    """Five times as many members may take seven times as many lines, but not twenty-five times."""
    lines = {}
    for count in (200, 1000):
        scripted = ObservedScriptedCluster(count)
        scripted.tick(T // 100)
        lines[count] = sum(count_lines_of_ticks(scripted, monkeypatch))
    print(lines)
    assert 2 * lines[200] <= lines[1000] <= 7 * lines[200], "the lower bound shows that the members' work is counted"
