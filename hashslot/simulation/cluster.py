"""A simulated cluster with clients, and what can be done to it: `hashslot simulate` and notebooks play with this.

    cluster = Cluster(seed=1, nodes=6, node_timeout="2s")
    cluster.kill("p1")
    cluster.run("5s")
    print(cluster.figures())

p1, p2 ... are the hosts that begin as primaries, r1, r2 ... those that begin as replicas, r1 of p1 and so on in turn.
"""

from __future__ import annotations

from bisect import bisect
from collections.abc import Callable, Iterable, Sequence
from random import Random
from typing import Any

from hashslot.cluster.events import ClusterError
from hashslot.cluster.manual_failover import FailoverMode
from hashslot.cluster.settings import MachineSettings
from hashslot.cluster.topology import TopologyError
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.simulation.hosts import SimulatedHost
from hashslot.simulation.network import NetworkFaults, random_below
from hashslot.simulation.timeline import TimelineRecorder
from hashslot.simulation.values import ScenarioError, parse_duration_ms, parse_value, resolve_name, split_values
from hashslot.simulation.world import World

UNTIL_SERVED_TIMEOUTS = 20
SLOW_MS = 1000
MAX_NODES = 1000
MAX_WRITE_RATE = 10_000

DEFAULTS: dict[str, Any] = {
    "nodes": 6,
    "replicas": 1,
    "node_timeout": 2000,
    "latency": 1,
    "loss": 0.0,
    "disk": 0,
    "writes": 50,
    "wait": 0,
}
"""What every cluster can be told: `Cluster` explains it."""


class SimulatedCluster(World):
    """nodes: how many hosts, of them so many replicas for each primary. node_timeout: `cluster-node-timeout`.

    latency: the mean time from host to host; messages take from half to one and a half of it. loss: the share of messages
    whose packets are lost, which TCP sends again. disk: how long a node waits until its nodes.conf is safe. writes: how many
    a second clients send to the slots of each primary; wait: how many replicas they then WAIT for. tells: keep a time line.

    Times are milliseconds, or have a unit: "2s". They are whole milliseconds inside.
    """

    def __init__(
        self,
        seed: int = 1,
        *,
        nodes: int = 6,
        replicas: int = 1,
        node_timeout: Any = 2000,
        latency: Any = 1,
        loss: Any = 0.0,
        disk: Any = 0,
        writes: int = 50,
        wait: int = 0,
        tells: bool = True,
    ) -> None:
        super().__init__(seed, timeout_ms=parse_duration_ms(node_timeout, "a node timeout"))
        if self.timeout_ms < 100:
            raise ScenarioError(f"a node timeout of {self.timeout_ms} ms is too short: give 100ms or more")
        limits = {"nodes": (nodes, MAX_NODES), "replicas": (replicas, nodes), "writes": (writes, MAX_WRITE_RATE)}
        for name, (value, most) in limits.items():
            if not 0 <= value <= most:
                raise ScenarioError(f"{name}={value} can not be played: give {name} from 0 to {most}")
        self.disk_ms = parse_duration_ms(disk, "a time for the disk")
        self.primary_count = max(1, nodes // (replicas + 1))
        self._first_slots = [round(at * SLOT_COUNT / self.primary_count) for at in range(self.primary_count)]
        """The first slot of each shard, as it is planned."""
        self.hosts: list[SimulatedHost] = []
        self.network.tcp = True
        self._baseline_faults = _build_network_faults(latency, loss)
        self.set_network_faults(self._baseline_faults)
        try:
            self.start_planned_cluster(nodes, replicas)
        except TopologyError as error:
            raise ScenarioError(str(error)) from None
        self.run_until(self.has_converged, 20 * self.timeout_ms + 60_000, "agreement of all nodes")
        self.run(max(1000, self.timeout_ms))
        self._started_ms = self.now_ms
        self.recorder: TimelineRecorder | None = TimelineRecorder(self) if tells else None
        self._client_random = Random(f"{seed} clients")
        self._wait_replicas = wait
        self._writes_per_second = writes * self.primary_count
        self._writes_sent = 0
        self._last_ack_ms = [self.now_ms] * self.primary_count
        """Of each shard: when a write was acknowledged last."""
        self._longest_gap_ms = [0] * self.primary_count
        self.acknowledged: list[int] = []
        self.unknown = self.refused = 0
        if writes:
            self._send_client_write()

    def new_host(self, name: str, ip: str, settings: MachineSettings) -> SimulatedHost:
        at = len(self.hosts)
        name = f"p{at + 1}" if at < self.primary_count else f"r{at + 1 - self.primary_count}"
        host = SimulatedHost(self, name, ip, settings)
        self.hosts.append(host)
        return host

    # Time ---------------------------------------------------------------------------------------------------------

    @property
    def time_ms(self) -> int:
        """Since the cluster was there."""
        return self.now_ms - self._started_ms

    def run(self, duration: Any) -> None:
        """Let time pass."""
        super().run(parse_duration_ms(duration))

    def run_until_served(self, limit: Any = None) -> bool:
        """Let time pass until every slot is served by somebody, and a little more. Whether that was so in time."""
        limit_ms = UNTIL_SERVED_TIMEOUTS * self.timeout_ms if limit is None else parse_duration_ms(limit)
        ends_ms = self.now_ms + limit_ms
        while not self._are_all_slots_served() and self.now_ms < ends_ms:
            self.run(10)
        served = self._are_all_slots_served()
        self.run(200)
        return served

    def _are_all_slots_served(self) -> bool:
        served = 0
        for host in self.hosts:
            if host.running and host.paused_events is None and host.cluster.ok and host.cluster.myself.is_primary:
                served |= host.cluster.slotmap.bits(host.id)
        return served.bit_count() == SLOT_COUNT

    # What goes wrong ----------------------------------------------------------------------------------------------

    def find_hosts(self, who: str | Iterable[str]) -> list[SimulatedHost]:
        """The hosts of these names; "all" are all. ScenarioError."""
        names = split_values(who) if isinstance(who, str) else list(who)
        if names == ["all"]:
            return list(self.hosts)
        hosts = {host.name: host for host in self.hosts}
        return [hosts[resolve_name(name, list(hosts), "host")] for name in names]

    def kill(self, who: str | Iterable[str], lasts: Any = None) -> None:
        """Processes end at once, with their data (`kill -9`); the system closes their connections."""
        hosts = [host for host in self.find_hosts(who) if host.running]
        self._inject_fault("is killed", hosts, SimulatedHost.kill, lasts, "is started", _start_if_down)

    def power_off(self, who: str | Iterable[str], lasts: Any = None) -> None:
        """Hosts lose their power: nobody is told, and what they had not sent is gone."""
        hosts = [host for host in self.find_hosts(who) if host.running]
        self._inject_fault("has no power", hosts, SimulatedHost.power_off, lasts, "is started", _start_if_down)

    def start(self, who: str | Iterable[str]) -> None:
        """Start processes that were killed, from their nodes.conf and without data."""
        self._inject_fault("is started", [host for host in self.find_hosts(who) if not host.running], _start_if_down)

    def pause(self, who: str | Iterable[str], lasts: Any = None) -> None:
        """Processes stand still (SIGSTOP, a suspended machine); what comes in waits."""
        hosts = [host for host in self.find_hosts(who) if host.running and host.paused_events is None]
        self._inject_fault("stands still", hosts, SimulatedHost.pause, lasts, "goes on", _resume_if_paused)

    def cut(self, who: str | Iterable[str], lasts: Any = None) -> None:
        """The network between these hosts and all others is cut. Clients reach both sides."""
        hosts = self.find_hosts(who)
        names = {host.name for host in hosts}
        before = set(self.network.partitioned_pairs)
        self.network.partition(names, [host.name for host in self.hosts if host.name not in names])
        new = self.network.partitioned_pairs - before

        def mend(_: SimulatedHost) -> None:
            self.network.partitioned_pairs -= new

        self._inject_fault("is cut off", hosts, None, lasts, "is connected again", mend)

    def slow(self, who: str | Iterable[str], by: Any = SLOW_MS, lasts: Any = None) -> None:
        """Everything to and from these hosts takes longer by so much."""
        hosts, by_ms = self.find_hosts(who), parse_duration_ms(by)
        pairs = {(one.name, other.name) for one in hosts for other in self.hosts if one is not other}
        pairs |= {(other, one) for one, other in pairs}

        def mend(_: SimulatedHost) -> None:
            for pair in pairs:
                self.network.extra_delay_ms.pop(pair, None)

        self.network.extra_delay_ms.update(dict.fromkeys(pairs, by_ms))
        self._inject_fault(f"is slower by {by_ms} ms", hosts, None, lasts, "is as fast as before", mend)

    def lose(self, share: Any, lasts: Any = None) -> None:
        """From now on so many messages lose their packets."""
        faults = NetworkFaults(loss=_parse_loss_rate(share), delay_ms=self._baseline_faults.delay_ms)
        self.set_network_faults(faults)
        self._record_event("", f"{faults.loss:.1%} of the messages are lost")
        if lasts is not None:
            self.clock.call_later(parse_duration_ms(lasts), lambda: self.set_network_faults(self._baseline_faults))

    def failover(self, who: str) -> None:
        """CLUSTER FAILOVER on a replica: it takes its primary's place, and nothing is lost."""
        for host in self.find_hosts(who):
            try:
                host.apply_effects(host.cluster.operations.failover(FailoverMode.DEFAULT, host.now_ms))
            except ClusterError as error:
                raise ScenarioError(f"{host.name} can not take over: {error}") from None
            self._record_event(host.name, "is told to take over")

    def heal(self) -> None:
        """End all faults, and start or wake everybody."""
        self.network.heal()
        self.set_network_faults(self._baseline_faults)
        for host in self.hosts:
            if host.paused_events is not None:
                host.resume()
            elif not host.running:
                host.start()
            self._record_state(host)
        self._record_event("", "all faults have ended")

    def _inject_fault(
        self,
        what: str,
        hosts: Sequence[SimulatedHost],
        begin: Callable[[SimulatedHost], None] | None,
        lasts: Any = None,
        after: str = "",
        end: Callable[[SimulatedHost], None] | None = None,
    ) -> None:
        for host in hosts:
            if begin is not None:
                begin(host)
            self._record_event(host.name, what)
            self._record_state(host)
        if lasts is None or end is None:
            return

        def undo() -> None:
            for host in hosts:
                end(host)
                self._record_event(host.name, after)
                self._record_state(host)

        self.clock.call_later(parse_duration_ms(lasts), undo)

    def _record_event(self, name: str, text: str) -> None:
        if self.recorder is not None:
            self.recorder.record_event(name, text)

    def _record_state(self, host: SimulatedHost) -> None:
        if self.recorder is not None:
            self.recorder.record_state(host)

    # Clients ------------------------------------------------------------------------------------------------------

    def _send_client_write(self) -> None:
        """A client's write, to whoever takes it: clients learn at once who serves a slot, and reach every host."""
        shard, self._writes_sent = self._writes_sent % self.primary_count, self._writes_sent + 1
        first, end = (*self._first_slots, SLOT_COUNT)[shard : shard + 2]
        slot = first + random_below(self._client_random, end - first)
        value = self._writes_sent * SLOT_COUNT + slot
        serving = [host for host in self.hosts if host.running and host.cluster.served_slots[slot]]
        if len(serving) > 1:
            self._client_random.shuffle(serving)
        self.refused += not any(host.handle_client_write(value) for host in serving)
        self.clock.call_at(self._started_ms + self._writes_sent * 1000 // self._writes_per_second, self._send_client_write)

    def on_write_reply(self, host: SimulatedHost, value: int, kept: bool) -> None:
        """A client has its reply; or, with `kept` False, its connection has ended and it does not know."""
        if not kept:
            self.unknown += 1
        elif self._wait_replicas:
            host.wait_for_replicas(self._wait_replicas, lambda: self._acknowledge(value))
        else:
            self._acknowledge(value)

    def _acknowledge(self, value: int) -> None:
        shard = self._find_shard(value)
        self._longest_gap_ms[shard] = self.longest_outage_ms(shard)
        self._last_ack_ms[shard] = self.now_ms
        self.acknowledged.append(value)

    def _find_shard(self, value: int) -> int:
        return bisect(self._first_slots, value % SLOT_COUNT) - 1

    def longest_outage_ms(self, shard: int) -> int:
        """The longest time so far in which no write to a slot of this shard, counted from 0, was acknowledged."""
        return max(self._longest_gap_ms[shard], self.now_ms - self._last_ack_ms[shard])

    def count_lost_writes(self) -> int:
        """How many acknowledged writes nobody has who serves their slots, or would if it were told to."""
        owners: dict[int, SimulatedHost] = {}
        for host in self.hosts:
            if host.running and host.cluster.myself.is_primary:
                bits, epoch = host.cluster.slotmap.bits(host.id), host.cluster.myself.config_epoch
                for shard, first in enumerate(self._first_slots):
                    other = owners.get(shard)
                    if bits >> first & 1 and (other is None or other.cluster.myself.config_epoch < epoch):
                        owners[shard] = host
        held = {shard: set(host.writes) for shard, host in owners.items()}
        nothing = set[int]()
        return sum(value not in held.get(self._find_shard(value), nothing) for value in self.acknowledged)

    def figures(self) -> dict[str, float]:
        """What has come of it. Without clients there is none."""
        if not self._writes_per_second:
            return {}
        return {
            "without_owner_ms": max(map(self.longest_outage_ms, range(self.primary_count))),
            "acknowledged": len(self.acknowledged),
            "lost": self.count_lost_writes(),
            "unknown": self.unknown,
            "refused": self.refused,
        }


def _parse_loss_rate(given: Any) -> float:
    share = parse_value(given)
    if isinstance(share, str) or not 0 <= share < 1:
        raise ScenarioError(f"{given!r} is no share that can be lost: write 1% or 0.01")
    return float(share)


def _build_network_faults(latency: Any, loss: Any) -> NetworkFaults:
    mean_ms = parse_duration_ms(latency, "a latency")
    return NetworkFaults(loss=_parse_loss_rate(loss), delay_ms=(mean_ms // 2, mean_ms + (mean_ms + 1) // 2))


def _start_if_down(host: SimulatedHost) -> None:
    if not host.running:
        host.start()


def _resume_if_paused(host: SimulatedHost) -> None:
    if host.running and host.paused_events is not None:
        host.resume()
