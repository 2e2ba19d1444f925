"""The lease and write confirmation limit what a partitioned or paused primary acknowledges.

The clients in these tests go through the same guard as real connections (`node/replies/gate.py`), on the simulated
clock.
"""

from collections.abc import Callable, Sequence

import pytest

from hashslot.cluster import events
from hashslot.cluster.failover import write_confirmation
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.gossip.messages import MessageType
from hashslot.node.replies.gate import GuardVerdict, LeaseGuard
from hashslot.simulation.network import NetworkFaults
from hashslot.simulation.nodes import SimNode
from tests.support.checked_world import CheckedWorld
from tests.system.simulation.shards import own_slot, replicas_of

T = 2000
BAR_MS = 100


class HeldWriteReplies:
    """Replies to writes that are withheld until the writes are confirmed. Stands in for a connection waiting at the gate."""

    def __init__(self, answer: Callable[[int, bool], None]) -> None:
        """Start an empty list of simulated client writes whose replies are withheld until write confirmation.

        On release, `answer` is called for each with the write's ID and whether it was confirmed.
        """
        self.values: list[int] = []
        self._answer = answer

    def on_released(self, confirmed: bool) -> None:
        """Answer all withheld client writes: with OK if `confirmed`, otherwise by closing the connection."""
        values, self.values = self.values, []
        for value in values:
            self._answer(value, confirmed)


class GuardedWriter:
    """A client that writes integers to one slot of a node, which may be paused.

    `acked` holds the (time, value) of acknowledged writes, `unknown` the writes that were executed but never answered,
    and `waited_ms` the longest time that a reply was withheld.
    """

    def __init__(self, world: CheckedWorld, node: SimNode) -> None:
        self.world, self.node, self.slot = world, node, own_slot(node)
        self.acked: list[tuple[int, int]] = []
        self.refused: list[int] = []
        self.queued: list[int] = []
        self.held: list[int] = []
        self.replies = HeldWriteReplies(self.answer)
        self.unknown: list[int] = []
        self.waited_ms = 0
        self.written: dict[int, int] = {}
        self.guard = LeaseGuard(
            node.cluster,
            lambda: world.now_ms * 1_000_000,
            node.check_lease,
            lambda seconds, action: world.clock.call_later(round(seconds * 1000), action),
        )
        carry_out = node.apply_effects

        def and_refresh(effects: Sequence[events.Effect], cause: events.Event | None = None) -> None:
            carry_out(effects, cause)
            self.guard.refresh()

        node.apply_effects = and_refresh  # type: ignore[method-assign]

    def write(self, value: int) -> None:
        if self.node.paused_events is not None:
            self.queued.append(value)
            return
        now_ns, guard = self.world.now_ms * 1_000_000, self.guard
        if now_ns >= guard.lease_end_ns and guard.decide(self, executed=False) is GuardVerdict.WAIT:
            self.held.append(value)
        elif self.node.write(self.slot, value):
            self._reply(value)
        else:
            self.refused.append(value)

    def _reply(self, value: int) -> None:
        """Send or withhold the reply, as a real connection does at the end of an event-loop iteration."""
        now_ns, guard = self.world.now_ms * 1_000_000, self.guard
        self.written[value] = self.world.now_ms
        if now_ns >= guard.report_writes_at_ns:
            self.node.notify_writes()
        verdict = GuardVerdict.PROCEED if now_ns < guard.reply_until_ns else guard.decide(self.replies, executed=True)
        if verdict is GuardVerdict.WAIT:
            self.replies.values.append(value)
        else:
            self.answer(value, verdict is GuardVerdict.PROCEED)

    def answer(self, value: int, kept: bool) -> None:
        """Record the write as acknowledged or, if the connection was closed instead, as unknown."""
        if kept:
            self.waited_ms = max(self.waited_ms, self.world.now_ms - self.written[value])
            self.acked.append((self.world.now_ms, value))
        else:
            self.unknown.append(value)

    def on_released(self, kept: bool) -> None:
        held, self.held = self.held, []
        for value in held:
            self.write(value)

    def write_continuously(self, duration_ms: int, first: int = 1000) -> None:
        """Schedule a write every 5 ms for `duration_ms`."""
        for index in range(duration_ms // 5):
            self.world.clock.call_later(index * 5, lambda value=first + index: self.write(value))

    def wake(self, *, clients_first: bool) -> None:
        """Resume the node. `clients_first` says whether queued client writes are handled before queued bus events."""
        waiting, self.node.paused_events = self.node.paused_events or [], None
        queued, self.queued = self.queued, []
        if clients_first:
            for value in queued:
                self.write(value)
        for event in waiting:
            self.node.step(event)
        if not clients_first:
            for value in queued:
                self.write(value)


def start_cluster_with_writer(
    seed: int, count: int = 6, replicas: int = 1, **settings: object
) -> tuple[CheckedWorld, list[SimNode], GuardedWriter]:
    world = CheckedWorld(seed, timeout_ms=T)
    world.settings = settings
    nodes = world.start_planned_cluster(count, replicas)
    world.run_until(world.has_converged, 1000)
    world.run(3000)
    client = GuardedWriter(world, nodes[0])
    world.run(200)
    return world, nodes, client


def find_lost_writes(client: GuardedWriter, nodes: list[SimNode]) -> list[int]:
    """Return the acknowledged values that the slot's current owner lacks."""
    (owner,) = [node for node in nodes if node.running and node.cluster.served_slots[client.slot]]
    return [value for _, value in client.acked if value not in owner.writes]


@pytest.mark.parametrize("seed", range(8))
def test_partitioned_primary_loses_at_most_100_ms_of_acknowledged_writes(seed: int) -> None:
    """Safety rule: Replies to writes wait after `T`/20 without write confirmation (`write_confirmation.py`): 0.1 to 0.25
    s, or longer on slow networks and in large clusters. Otherwise a partitioned primary acknowledges writes for `T`.
    """
    world, nodes, client = start_cluster_with_writer(5000 + seed)
    primary, others = nodes[0], nodes[1:]
    client.write_continuously(6000 + 60 * seed)
    world.run(60 * seed)
    world.network.partition([primary.name], [node.name for node in others])
    cut_ms = world.now_ms
    world.run_until(lambda: any(node.cluster.served_slots[client.slot] for node in others), 2 * T)
    taken_ms = world.now_ms - cut_ms
    world.run(6000)
    last_ms = max(at_ms for at_ms, _ in client.acked) - cut_ms
    done_ms = max(client.written.values()) - cut_ms
    print(
        f"last acknowledged {last_ms} ms after the cut, last done after {done_ms} ms, successor after {taken_ms} ms, "
        f"{len(find_lost_writes(client, nodes))} acknowledged and lost"
    )
    assert (
        last_ms <= write_confirmation.MIN_WINDOW_MS
        and len(find_lost_writes(client, nodes)) <= write_confirmation.MIN_WINDOW_MS / 5
    )
    assert T / 2 <= done_ms <= T + BAR_MS and done_ms <= taken_ms, "two primaries never accept writes at once"
    assert client.unknown and not client.replies.values, "waiting clients are disconnected without a reply"
    assert client.refused and not client.held, "later requests are refused because the cluster is down"
    world.network.heal()
    world.run_until(world.has_converged, 4 * T)
    assert primary.cluster.myself.is_replica


def test_replica_on_the_minority_side_does_not_confirm_writes() -> None:
    """The other replica, on the voters' side, is about to be promoted."""
    world, nodes, client = start_cluster_with_writer(5010, count=9, replicas=2)
    primary, (companion, _) = nodes[0], replicas_of(nodes, nodes[0])
    client.write_continuously(3000)
    world.run(1000)
    world.network.partition(
        [primary.name, companion.name], [node.name for node in nodes if node not in (primary, companion)]
    )
    cut_ms = world.now_ms
    world.run(3 * T)
    assert max(at_ms for at_ms, _ in client.acked) - cut_ms <= write_confirmation.MIN_WINDOW_MS
    assert client.unknown and len(find_lost_writes(client, nodes)) <= write_confirmation.MIN_WINDOW_MS / 5


def test_short_partition_delays_writes_but_loses_none() -> None:
    world, nodes, client = start_cluster_with_writer(5020)
    client.write_continuously(3000)
    world.run(500)
    world.network.partition([nodes[0].name], [node.name for node in nodes[1:]])
    world.run(800)
    assert client.replies.values
    world.network.heal()
    world.run(3000)
    assert len(client.acked) == 600 and not client.unknown and not client.refused and find_lost_writes(client, nodes) == []
    assert 600 <= client.waited_ms <= 1200


@pytest.mark.parametrize(
    "disturbance", ["nothing", "a stopped replica", "a dead replica", "a replica that lags", "a dead voter"]
)
def test_writes_do_not_wait_without_a_partition(disturbance: str) -> None:
    """As long as enough replicas or voters answer, write confirmation does not delay clients."""
    world, nodes, client = start_cluster_with_writer(5030)
    world.set_network_faults(NetworkFaults(delay_ms=(0, 5)))
    (replica,) = replicas_of(nodes, nodes[0])
    client.write_continuously(6000)
    world.run(1000)
    if disturbance == "a stopped replica":
        replica.pause()
    elif disturbance == "a dead replica":
        replica.kill()
    elif disturbance == "a replica that lags":
        replica.lag = 50
    elif disturbance == "a dead voter":
        next(node for node in nodes[1:] if node.cluster.myself.is_primary).kill()
    world.run(6000)
    print(f"the longest wait: {client.waited_ms} ms")
    assert client.waited_ms == 0 and not client.unknown
    assert len(client.acked) == 1200 or disturbance == "a dead voter", "only a dead voter's slots are unserved for a while"


def test_writes_cause_no_extra_pings_in_a_healthy_cluster() -> None:
    pings = []
    for writes in (False, True):
        world, nodes, client = start_cluster_with_writer(5040)
        if writes:
            client.write_continuously(5000)
        world.run(1000)
        before = dict(nodes[0].cluster.counters.sent)
        world.run(4000)
        pings.append(nodes[0].cluster.counters.sent[MessageType.PING] - before[MessageType.PING])
    print(f"pings in 4 s: {pings}")
    assert abs(pings[1] - pings[0]) <= pings[0] * 0.15


def test_high_latency_does_not_delay_every_write() -> None:
    world, _, client = start_cluster_with_writer(5056)
    world.set_network_faults(NetworkFaults(delay_ms=(100, 120)))
    client.write_continuously(5000)
    world.run(6000)
    waits = sorted(at_ms - client.written[value] for at_ms, value in client.acked)
    assert len(waits) == 1000 and not client.unknown
    assert waits[-1] <= 2 * 240 and waits[800] == 0, "writes wait only until the round-trip time is known"


@pytest.mark.parametrize("clients_first", [True, False])
@pytest.mark.parametrize("seed", range(4))
def test_primary_paused_past_its_failover_acknowledges_nothing(seed: int, clients_first: bool) -> None:
    """Safety rule: A primary serves only under a lease (`lease.py`). Otherwise it answers requests that queued while it
    was suspended and replaced.
    """
    world, nodes, client = start_cluster_with_writer(5100 + seed)
    primary, (promoted,) = nodes[0], replicas_of(nodes, nodes[0])
    client.write(1)
    world.run(500)
    primary.pause()
    world.run_until(lambda: promoted.cluster.served_slots[client.slot] == 1, 3 * T)
    world.run(100 * seed)
    for value in range(5000):
        client.write(value + 10)
    client.wake(clients_first=clients_first)
    assert len(client.held) == 5000 or primary.cluster.myself.is_replica
    world.run(1000)
    assert [value for _, value in client.acked] == [1] and not client.held and len(client.refused) == 5000
    assert primary.cluster.myself.is_replica
    assert find_lost_writes(client, nodes) == []


@pytest.mark.parametrize("pause_ms", [300, 1500, 2500, 9000])
@pytest.mark.parametrize("seed", range(2))
def test_paused_primary_that_was_not_replaced_resumes_serving(seed: int, pause_ms: int) -> None:
    """Its clients wait only a few round trips, and none gets CLUSTERDOWN."""
    world, nodes, client = start_cluster_with_writer(5200 + seed, replica_no_failover=True)
    primary = nodes[0]
    primary.pause()
    for value in range(100):
        client.write(value)
    world.run(pause_ms)
    woke_ms = world.now_ms
    client.wake(clients_first=True)
    world.run(1000)
    assert [value for _, value in client.acked] == list(range(100)) and not client.refused
    waited_ms = client.acked[-1][0] - woke_ms
    print(f"slept {pause_ms} ms, answered after {waited_ms} ms")
    assert waited_ms <= 100
    assert (waited_ms == 0) is (pause_ms < T)
    assert primary.cluster.ok


def test_primary_that_resumes_in_a_partition_is_down_after_the_timeout() -> None:
    world, nodes, client = start_cluster_with_writer(5300)
    primary = nodes[0]
    primary.pause()
    world.run(500)
    world.network.partition([primary.name], [node.name for node in nodes[1:]])
    world.run(T)
    client.write(7)
    client.wake(clients_first=True)
    world.run(T - 200)
    assert client.held == [7]
    world.run(500)
    assert client.refused == [7] and not client.held and not client.acked and not primary.cluster.ok


def test_two_paused_primaries_renew_each_others_lease() -> None:
    """Two of three primaries are paused while the third is dead. They confirm each other and resume serving."""
    world, nodes, client = start_cluster_with_writer(5400, count=3, replicas=0)
    first, second, third = nodes
    third.kill()
    world.run(100)
    first.pause()
    second.pause()
    world.run(3 * T)
    client.write(5)
    second.resume()
    client.wake(clients_first=True)
    world.run(300)
    assert first.cluster.lease.revalidating_since_ms == second.cluster.lease.revalidating_since_ms == 0
    assert [value for _, value in client.acked] == [5]


@pytest.mark.parametrize(("count", "replicas", "timeout_ms"), [(3, 0, 2000), (6, 1, 500), (6, 1, 15_000), (30, 1, 2000)])
def test_lease_never_nears_expiry_in_a_healthy_cluster(count: int, replicas: int, timeout_ms: int) -> None:
    world = CheckedWorld(5500 + count, timeout_ms=timeout_ms)
    nodes = world.start_planned_cluster(count, replicas)
    world.run_until(world.has_converged, 1000)
    world.set_network_faults(NetworkFaults(delay_ms=(0, 20)))
    world.run(timeout_ms)
    primaries = [node.cluster for node in nodes if node.cluster.myself.is_primary]
    least_ms = timeout_ms
    for _ in range(100):
        world.run(50)
        for cluster in primaries:
            assert cluster.ok
            until_ms = cluster.serves_until_ms
            assert until_ms is not None
            least_ms = min(least_ms, until_ms - world.now_ms)
    print(f"{count} nodes, timeout {timeout_ms} ms: never less than {least_ms} ms left")
    assert least_ms >= timeout_ms / 4


@pytest.mark.parametrize("gap_ms", range(10))
def test_primary_stays_up_while_the_other_two_shards_fail_over_at_once(gap_ms: int) -> None:
    """Liveness rule: If only its own votes have ended its lease, a primary holds its clients for up to `T`/4 instead of
    failing. Otherwise two planned failovers at once take the third shard down.

    Depending on the gap, the elections compete for one epoch, or both have the vote of this primary.
    """
    world = CheckedWorld(5551, timeout_ms=T)
    nodes = world.start_planned_cluster(6, 1)
    world.run_until(world.has_converged, 1000)
    world.set_network_faults(NetworkFaults(delay_ms=(2, 5)))
    world.run(T)
    client = GuardedWriter(world, nodes[0])
    client.write_continuously(2 * T)
    successors = [replicas_of(nodes, primary)[0] for primary in nodes[1:3]]
    for node in successors:
        node.apply_effects(node.cluster.operations.failover(FailoverMode.DEFAULT, node.now_ms))
        world.run(gap_ms)
    world.run(3 * T)
    assert all(node.cluster.myself.is_primary for node in successors)
    assert client.acked and not client.refused and not client.unknown


@pytest.mark.parametrize("seed", [5560, 5568])
def test_all_shards_fail_over_at_once_without_a_long_pause_or_a_lost_reply(seed: int) -> None:
    """Liveness rule: A manual election whose epoch another shard has won is repeated after 0.1 s. Otherwise writes stay
    paused for up to a second longer.
    """
    world = CheckedWorld(seed, timeout_ms=T)
    nodes = world.start_planned_cluster(6, 1)
    world.run_until(world.has_converged, 1000)
    world.set_network_faults(NetworkFaults(delay_ms=(2, 5)))
    world.run(T)
    clients = [GuardedWriter(world, node) for node in nodes[:3]]
    for client in clients:
        client.write_continuously(T)
    world.run(130)
    for node in nodes[3:]:
        node.apply_effects(node.cluster.operations.failover(FailoverMode.DEFAULT, node.now_ms))
    for _ in range(BAR_MS):
        if not any(node.paused_writes for node in nodes):
            world.run(1)
    world.run(450)
    assert all(node.cluster.myself.is_primary for node in nodes[3:])
    assert not any(client.unknown for client in clients)


def test_pause_is_announced_only_when_all_writes_are_confirmed() -> None:
    """Liveness rule: A primary announces the pause of a manual failover only when its writes are confirmed
    (`manual_failover.py`). Otherwise it steps down with withheld replies, and closes their connections.
    """
    world = CheckedWorld(5561, timeout_ms=T)
    nodes = world.start_planned_cluster(6, 1)
    world.run_until(world.has_converged, 1000)
    world.set_network_faults(NetworkFaults(delay_ms=(10, 15)))
    world.run(T)
    primary, (replica,) = nodes[0], replicas_of(nodes, nodes[0])
    GuardedWriter(world, primary).write_continuously(T)
    world.run(130)
    replica.apply_effects(replica.cluster.operations.failover(FailoverMode.DEFAULT, replica.now_ms))
    for _ in range(BAR_MS):
        if not primary.cluster.manual_failover.paused:
            world.run(1)
    assert primary.cluster.manual_failover.paused and primary.cluster.reply_deadline_ms is None


@pytest.mark.parametrize("seed", range(3))
def test_both_of_two_shards_fail_over_although_they_split_the_first_votes(seed: int) -> None:
    world = CheckedWorld(5570 + seed, timeout_ms=T)
    nodes = world.start_planned_cluster(4, 1)
    world.run_until(world.has_converged, 1000)
    world.set_network_faults(NetworkFaults(delay_ms=(2, 3)))
    world.run(T)
    for node in nodes[2:]:
        node.apply_effects(node.cluster.operations.failover(FailoverMode.DEFAULT, node.now_ms))
    world.run(2 * T)
    assert all(node.cluster.myself.is_primary for node in nodes[2:])


def test_one_primary_needs_no_lease() -> None:
    world = CheckedWorld(5600, timeout_ms=T)
    nodes = world.start_planned_cluster(3, 2)
    world.run_until(world.has_converged, 1000)
    client = GuardedWriter(world, nodes[0])
    world.network.partition([nodes[0].name], [node.name for node in nodes[1:]])
    client.write_continuously(3 * T)
    world.run(3 * T)
    assert not client.refused and nodes[0].cluster.serves_until_ms is None
