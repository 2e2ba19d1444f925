"""The state behind `simulate.Cluster`: converged hosts in zones, clients that write to them, and the clients' metrics."""

from bisect import bisect
from collections import Counter
from collections.abc import Iterable
from itertools import accumulate
from math import inf
from random import Random
from typing import Any

from hashslot.cluster.settings import MachineSettings
from hashslot.cluster.topology import TopologyError, plan_zones
from hashslot.formats.units import parse_value
from hashslot.gossip.detector import quorum
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.simulation.hosts import SimulatedHost
from hashslot.simulation.network import NetworkFaults, random_below
from hashslot.simulation.numbered_writes import get_history
from hashslot.simulation.timeline import TimelineRecorder
from hashslot.simulation.values import (
    Duration,
    ScenarioError,
    parse_duration_ms,
    parse_exact_duration_ms,
    resolve_name,
    split_values,
)
from hashslot.simulation.world import World

MAX_NODES = 1000
MAX_WRITE_RATE = 10_000
_MIN_OUTAGE_MS = 100
_MIN_OUTAGE_WRITES = 3


class ClientWorld(World):
    """A world whose hosts form one cluster, and whose clients write to it continuously."""

    def __init__(
        self,
        seed: int,
        *,
        nodes: int,
        replicas: int,
        node_timeout: Duration,
        latency: Duration,
        zones: int,
        zone_latency: Duration,
        loss: float | str,
        disk: Duration,
        writes: int,
        wait: int,
        sync: int,
        record_timeline: bool,
    ) -> None:
        """Build a cluster of `nodes` hosts, run it until it has converged, and start its clients' writes.

        Raises: ScenarioError if a parameter is invalid. `SimulatedCluster` describes them.
        """
        super().__init__(seed, timeout_ms=parse_duration_ms(node_timeout, "node timeout"))
        if self.timeout_ms < 100:
            raise ScenarioError(f"A node timeout of {self.timeout_ms} ms is too short. Use 100ms or more.")
        limits = {
            "nodes": (nodes, MAX_NODES),
            "replicas": (replicas, nodes),
            "writes": (writes, MAX_WRITE_RATE),
            "sync": (sync, 1),
        }
        for name, (value, maximum) in limits.items():
            if not 0 <= value <= maximum:
                raise ScenarioError(f"{name}={value} is out of range. Set {name} from 0 to {maximum}.")
        self.settings = {"sync_eligible": bool(sync)}
        self.disk_ms = parse_exact_duration_ms(disk, "disk time")
        self.primary_count = max(1, nodes // (replicas + 1))
        self._first_slots = [round(index * SLOT_COUNT / self.primary_count) for index in range(self.primary_count)]
        """The first slot of each shard in the initial layout."""
        self.hosts: list[SimulatedHost] = []
        self.network.tcp = True
        self.baseline_faults = _build_network_faults(latency, loss)
        self.set_network_faults(self.baseline_faults)
        self.network.zone_delay_ms = parse_exact_duration_ms(zone_latency, "zone latency")
        self.zones: dict[str, list[SimulatedHost]] = {}
        """The hosts of each availability zone."""
        self._needlessly_replaced: list[SimulatedHost] = []
        self._start_hosts(nodes, replicas, zones)
        self._started_ms = self.now_ms
        self.min_outage_ms = max(_MIN_OUTAGE_MS, _MIN_OUTAGE_WRITES * 1000 / writes) if writes else inf
        """The shortest gap between a shard's acknowledgements that counts as an outage."""
        self.recorder: TimelineRecorder | None = TimelineRecorder(self) if record_timeline else None
        self._client_random = Random(f"{seed} clients")
        self._wait_replicas = wait
        self._writes_per_second = writes * self.primary_count
        self._writes_sent = 0
        self._last_ack_ms = [self.now_ms] * self.primary_count
        """For each shard, the time of the last acknowledged write."""
        self._longest_gap_ms = [0] * self.primary_count
        self.acknowledged: list[int] = []
        self.unknown = 0
        self.refused = 0
        self._client_latency_ms = parse_exact_duration_ms(latency, "latency")
        self.slow_ms: dict[str, int] = {}
        """The additional one-way delay of each slow host."""
        self.client_partitions: list[set[str]] = []
        """The names of the hosts in each current partition that includes their clients."""
        self._write_latencies_ms = Counter[float]()
        """How many acknowledged writes had each latency."""
        if writes:
            self._send_client_write()

    def _start_hosts(self, nodes: int, replicas: int, zones: int) -> None:
        """Start `nodes` hosts in `zones` zones with `replicas` replicas per primary, and run until they have converged.

        Raises: ScenarioError if no such cluster can be built, or if it does not converge.
        """
        try:
            self.start_planned_cluster(nodes, replicas)
            planned_zones = plan_zones(nodes, replicas, zones)
        except TopologyError as error:
            raise ScenarioError(str(error)) from None
        for host, zone in zip(self.hosts, planned_zones, strict=True):
            self.zones.setdefault(zone, []).append(host)
            if zones > 1:
                self.network.zones[host.name] = zone
        deadline_ms = self.now_ms + 20 * self.timeout_ms + 60_000
        while not self.has_converged():
            if self.now_ms > deadline_ms:
                raise ScenarioError("The cluster does not come up. Lower the latency or the loss, or raise node-timeout.")
            self.run(50)
        self.run(max(1000, self.timeout_ms))

    def new_host(self, name: str, ip: str, settings: MachineSettings) -> SimulatedHost:
        """Create a simulated host at `ip` with `settings`, add it to `hosts`, and return it.

        `name` is ignored: the initial primaries are named p1, p2, ... and the replicas r1, r2, ...
        """
        index = len(self.hosts)
        name = f"p{index + 1}" if index < self.primary_count else f"r{index + 1 - self.primary_count}"
        host = SimulatedHost(self, name, ip, settings)
        self.hosts.append(host)
        return host

    @property
    def time_ms(self) -> int:
        """The simulated time since the cluster became ready."""
        return self.now_ms - self._started_ms

    def are_all_slots_served(self) -> bool:
        """Return whether every slot has a running, unpaused primary that considers the cluster to be up."""
        served = 0
        for host in self.hosts:
            if host.running and host.paused_events is None and host.cluster.ok and host.cluster.myself.is_primary:
                served |= host.cluster.slotmap.bits(host.id)
        return served.bit_count() == SLOT_COUNT

    def find_hosts(self, who: str | Iterable[str]) -> list[SimulatedHost]:
        """Return the hosts that `who` names: "p1", "zone-1", a comma-separated or iterable list of such, or "all".

        Raises: ScenarioError for an unknown name.
        """
        names = split_values(who) if isinstance(who, str) else list(who)
        if names == ["all"]:
            return list(self.hosts)
        groups = {host.name: [host] for host in self.hosts}
        groups |= {zone.replace("-", "_"): hosts for zone, hosts in self.zones.items()}
        zones = [name for name in names if name.lower().startswith("zone") and len(self.zones) == 1]
        if zones:
            raise ScenarioError(f"There is no {zones[0]}, because the cluster has no zones. Set zones, such as zones=3.")
        return list(dict.fromkeys(host for name in names for host in groups[resolve_name(name, list(groups), "host")]))

    def record_event(self, name: str, text: str) -> None:
        """Add an event for the host `name` to the timeline, if one is being recorded."""
        if self.recorder is not None:
            self.recorder.record_event(name, text)

    def record_state(self, host: SimulatedHost) -> None:
        """Add the current state of `host` (serving, replica, down and so on) to the timeline, if one is being recorded."""
        if self.recorder is not None:
            self.recorder.record_state(host)

    def on_failover(self, former_id: NodeId) -> None:
        """Count the replacement of a primary as needless, unless it had crashed, was partitioned, or had agreed to it."""
        former = next(host for host in self.hosts if host.id == former_id)
        has_crashed = not former.running or not former.cluster.is_confirmed
        voters = [host for host in self.hosts if former.cluster.slotmap.bits(host.id)]
        reachable = sum(self.network.can_reach(former.name, voter.name) for voter in voters)
        is_partitioned = reachable < quorum(len(voters))
        has_agreed = bool(former.cluster.manual_failover.deadline_ms)
        if not (has_crashed or is_partitioned or has_agreed):
            self._needlessly_replaced.append(former)

    def _count_needless_failovers(self) -> int:
        """Return how often a primary was replaced that was only slow. One that has been paused ever since does not count."""
        replaced = self._needlessly_replaced
        hanging = {host.name for host in replaced if host.paused_events is not None and host.cluster.myself.is_primary}
        return len(replaced) - len(hanging)

    # Clients ------------------------------------------------------------------------------------------------------

    def _send_client_write(self) -> None:
        """Simulate a client's write to a random slot, taking the shards round-robin, and schedule the next write.

        The write counts as refused if no host that clients can reach accepts it. Clients know at once which hosts
        serve a slot.
        """
        shard = self._writes_sent % self.primary_count
        self._writes_sent += 1
        first, end = (*self._first_slots, SLOT_COUNT)[shard : shard + 2]
        slot = first + random_below(self._client_random, end - first)
        value = self._writes_sent * SLOT_COUNT + slot
        serving = [host for host in self.hosts if host.running and host.cluster.served_slots[slot]]
        serving = [host for host in serving if self._can_clients_reach(host)]
        if len(serving) > 1:
            self._client_random.shuffle(serving)
        if not any(host.handle_client_write(value) for host in serving):
            self.refused += 1
        self.clock.call_at(self._get_send_time_ms(self._writes_sent + 1), self._send_client_write)

    def _get_send_time_ms(self, number: int) -> int:
        """Return the time at which the clients send their write with this `number`, counted from 1."""
        return self._started_ms + (number - 1) * 1000 // self._writes_per_second

    def _can_clients_reach(self, host: SimulatedHost) -> bool:
        """Return whether `host` is in no partition that includes its clients."""
        return not any(host.name in names for names in self.client_partitions)

    def on_write_reply(self, host: SimulatedHost, value: int, kept: bool) -> None:
        """Handle `host`'s answer to the simulated client write identified by `value`.

        If `kept`, the host replied OK, and the write counts as acknowledged (after a WAIT, if clients use it).
        Otherwise the host closed the connection, and the write counts as unknown.
        """
        if not kept:
            self.unknown += 1
        elif self._wait_replicas:
            host.wait_for_replicas(self._wait_replicas, lambda: self._acknowledge(host, value))
        else:
            self._acknowledge(host, value)

    def _acknowledge(self, host: SimulatedHost, value: int) -> None:
        """Record that `host` has acknowledged the client write `value`, and update the metrics.

        If the reply cannot reach the client, the write counts as unknown instead. The latency is that of a client in
        the zone of `host`: one round trip, and the time until `host` replies.
        """
        if not self._can_clients_reach(host):
            self.unknown += 1
            return
        if self._writes_per_second:
            round_trip_ms = 2 * (self._client_latency_ms + self.slow_ms.get(host.name, 0))
            self._write_latencies_ms[self.now_ms - self._get_send_time_ms(value // SLOT_COUNT) + round_trip_ms] += 1
        shard = self._find_shard(value)
        self._longest_gap_ms[shard] = self.longest_outage_ms(shard)
        self._last_ack_ms[shard] = self.now_ms
        self.acknowledged.append(value)
        if self.recorder is not None:
            self.recorder.record_acknowledgement(host, value)

    def _find_shard(self, value: int) -> int:
        """Return the index of the shard that a simulated write belongs to in the initial slot layout.

        The integer `value` identifies the write, and its slot is `value` modulo 16384.
        """
        return bisect(self._first_slots, value % SLOT_COUNT) - 1

    def longest_outage_ms(self, shard: int) -> int:
        """Return the longest time so far without an acknowledged write to `shard` (counted from 0)."""
        return max(self._longest_gap_ms[shard], self.now_ms - self._last_ack_ms[shard])

    def has_recovered(self, shard: int) -> bool:
        """Return whether `shard` has a primary that serves its clients, and that is not withholding its replies."""
        hosts = [host for host in self._list_running_hosts(shard) if host.paused_events is None]
        slot = self._first_slots[shard]
        if not any(host.cluster.ok and host.cluster.served_slots[slot] and self._can_clients_reach(host) for host in hosts):
            return False
        retransmission_ms = self.timeout_ms if self.network.faults.loss else 0
        return self.now_ms - self._last_ack_ms[shard] < max(self.min_outage_ms, retransmission_ms)

    def _list_running_hosts(self, shard: int) -> list[SimulatedHost]:
        """Return the hosts of `shard` that have a copy of its data. A simulated node keeps none on disk."""
        return [host for host in self.hosts[shard :: self.primary_count] if host.running]

    def _find_surviving_copy(self, shard: int) -> list[int]:
        """Return the writes with which `shard` goes on once all faults have ended.

        Those are the writes of its latest primary. If that has stopped or restarted, they are the best remaining copy.
        A partitioned primary still counts in the last moments before it is replaced, because a heal would race the election.
        """
        hosts = self._list_running_hosts(shard)
        primaries = [host for host in self.hosts[shard :: self.primary_count] if host.cluster.myself.owns_slots]
        latest = max(primaries, key=lambda host: host.cluster.myself.config_epoch, default=None)
        if latest in hosts and latest.cluster.is_confirmed:
            return latest.writes
        copies = [host.list_received_writes() for host in hosts]
        return max(copies, key=lambda writes: (get_history(writes), len(writes)), default=[])

    def find_lost_writes(self) -> list[int]:
        """Return the acknowledged writes that will be missing even after all faults have ended."""
        kept = set[int]().union(*map(self._find_surviving_copy, range(self.primary_count)))
        return [value for value in self.acknowledged if value not in kept]

    def compute_metrics(self) -> dict[str, Any]:
        """Return the metrics that `SimulatedCluster.figures` describes."""
        if not self._writes_per_second:
            return {}
        outages_ms = [self.longest_outage_ms(shard) for shard in range(self.primary_count)]
        down = {shard for shard in range(self.primary_count) if not self.has_recovered(shard)}
        lost = set(self.find_lost_writes())
        metrics: dict[str, Any] = {
            "without_owner_ms": max(outages_ms),
            "acknowledged": len(self.acknowledged),
            "lost": len(lost),
            "unknown": self.unknown,
            "refused": self.refused,
            **{
                f"write_p{percent}_ms": _find_percentile(self._write_latencies_ms, percent)
                for percent in (50, 99)
                if self._write_latencies_ms
            },
            "needless_failovers": self._count_needless_failovers(),
            "unreachable": sum(value not in lost and self._find_shard(value) in down for value in self.acknowledged),
            "recovered": not down,
        }
        for shard, outage_ms in enumerate(outages_ms):
            noticeable_ms = outage_ms if outage_ms >= self.min_outage_ms else 0
            metrics[f"shard{shard + 1}_outage_ms"] = None if shard in down else noticeable_ms
        return metrics


def _find_percentile(counts: Counter[float], percent: int) -> float:
    """Return the `percent` percentile, by nearest rank, of a histogram. `counts` maps each value to its frequency."""
    values = sorted(counts)
    rank = counts.total() * percent / 100
    totals = accumulate(counts[value] for value in values)
    return round(next(value for value, total in zip(values, totals, strict=True) if total >= rank), 3)


def parse_loss_rate(given: Any) -> float:
    """Parse a packet loss rate such as "1%" or 0.01.

    Raises: ScenarioError unless it is at least 0 and less than 1.
    """
    share = parse_value(given)
    if isinstance(share, str) or not 0 <= share < 1:
        raise ScenarioError(f"Invalid packet loss {given!r}. Use a value below 100%, such as 1% or 0.01.")
    return float(share)


def _build_network_faults(latency: Any, loss: Any) -> NetworkFaults:
    """Return the simulated network's delay range and loss rate for a mean one-way `latency` and a packet `loss` rate."""
    mean_ms = parse_exact_duration_ms(latency, "latency")
    whole_ms = int(mean_ms)
    delay_ms = whole_ms // 2, whole_ms + (whole_ms + 1) // 2
    return NetworkFaults(loss=parse_loss_rate(loss), delay_ms=delay_ms, delay_fraction_ms=mean_ms - whole_ms)
