"""A simulated cluster with client traffic and fault injection, for `hashslot simulate` and notebooks.

It is exported as `hashslot.simulate.Cluster`.
"""

from __future__ import annotations

from bisect import bisect
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from itertools import accumulate
from random import Random
from typing import Any

from hashslot.cluster.events import ClusterError
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.settings import MachineSettings
from hashslot.cluster.topology import TopologyError, plan_zones
from hashslot.formats.units import parse_value
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.released.scenario_files import with_old_names
from hashslot.simulation.hosts import SimulatedHost
from hashslot.simulation.network import NetworkFaults, SimClock, SimNetwork, random_below
from hashslot.simulation.timeline import TimelineRecorder
from hashslot.simulation.values import (
    ScenarioError,
    parse_duration_ms,
    parse_exact_duration_ms,
    resolve_name,
    split_values,
)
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
    "zones": 1,
    "zone_latency": 1,
    "loss": 0.0,
    "disk": 0,
    "writes": 50,
    "wait": 0,
    "sync": 0,
}
"""The parameters of every simulated cluster, with their defaults. `SimulatedCluster` explains them."""

# Not applied as decorators, because the fault simulation compiles network.py with mypyc.
with_old_names(SimClock)
with_old_names(SimNetwork)


@with_old_names
class SimulatedCluster(World):
    """A converged cluster on a simulated clock and network, with clients that write continuously.

    Hosts p1, p2, ... start as primaries and r1, r2, ... as replicas: r1 replicates p1, r2 replicates p2, and so on
    round-robin. Methods that take `who` accept a host name, a zone such as "zone-1", a comma-separated or iterable list
    of those, or "all". A fault with `lasts` is undone after that duration.

    Durations are milliseconds or strings with a unit, such as "2s", and are rounded to whole milliseconds.
    The latencies and `disk` are rounded at random each time they apply, so that their mean is exact.

    Args:
        seed: The same seed gives the same run.
        nodes: The total number of hosts.
        replicas: The number of replicas per primary.
        node_timeout: The value of `cluster-node-timeout`.
        latency: The mean one-way delay. Each message takes between 0.5 and 1.5 times as long.
        zones: The number of availability zones. The hosts of each shard are spread over them, as by `hashslot up`.
        zone_latency: The one-way delay that a message between two zones takes in addition.
        loss: The fraction of messages whose packets are lost and retransmitted by TCP.
        disk: How long a node blocks while it fsyncs nodes.conf.
        writes: The writes per second that clients send to each shard.
        wait: The number of replicas that clients WAIT for after each write.
        sync: Whether the shards replicate synchronously (`sync-eligible yes`): 1 or 0.
        tells: Whether to record a timeline of events.

    Raises: ScenarioError if a parameter is invalid.

    Example:
        cluster = simulate.Cluster(seed=1, nodes=6, node_timeout="2s")
        cluster.kill("p1")
        cluster.run("5s")
        print(cluster.figures())
    """

    def __init__(
        self,
        seed: int = 1,
        *,
        nodes: int = 6,
        replicas: int = 1,
        node_timeout: Any = 2000,
        latency: Any = 1,
        zones: int = 1,
        zone_latency: Any = 1,
        loss: Any = 0.0,
        disk: Any = 0,
        writes: int = 50,
        wait: int = 0,
        sync: int = 0,
        tells: bool = True,
    ) -> None:
        """Build a simulated cluster of `nodes` hosts, run it until it has converged, and start its clients' writes.

        Raises: ScenarioError if a parameter is invalid. The class's docstring describes them.
        """
        super().__init__(seed, timeout_ms=parse_duration_ms(node_timeout, "node timeout"))
        if self.timeout_ms < 100:
            raise ScenarioError(f"A node timeout of {self.timeout_ms} ms is too short. Use 100ms or more.")
        limits = {"nodes": (nodes, MAX_NODES), "replicas": (replicas, nodes), "writes": (writes, MAX_WRITE_RATE)}
        limits["sync"] = sync, 1
        self.settings = {"sync_eligible": bool(sync)}
        for name, (value, maximum) in limits.items():
            if not 0 <= value <= maximum:
                raise ScenarioError(f"{name}={value} is out of range. Set {name} from 0 to {maximum}.")
        self.disk_ms = parse_exact_duration_ms(disk, "disk time")
        self.primary_count = max(1, nodes // (replicas + 1))
        self._first_slots = [round(index * SLOT_COUNT / self.primary_count) for index in range(self.primary_count)]
        """The first slot of each shard in the initial layout."""
        self.hosts: list[SimulatedHost] = []
        self.network.tcp = True
        self._baseline_faults = _build_network_faults(latency, loss)
        self.set_network_faults(self._baseline_faults)
        self.network.zone_delay_ms = parse_exact_duration_ms(zone_latency, "zone latency")
        self.zones: dict[str, list[SimulatedHost]] = {}
        """The hosts of each availability zone."""
        self._start_hosts(nodes, replicas, zones)
        self._started_ms = self.now_ms
        self.recorder: TimelineRecorder | None = TimelineRecorder(self, writes) if tells else None
        self._client_random = Random(f"{seed} clients")
        self._wait_replicas = wait
        self._writes_per_second = writes * self.primary_count
        self._writes_sent = 0
        self._last_ack_ms = [self.now_ms] * self.primary_count
        """For each shard, the time of the last acknowledged write."""
        self._longest_gap_ms = [0] * self.primary_count
        self.acknowledged: list[int] = []
        self.unknown = self.refused = 0
        self._client_latency_ms = parse_exact_duration_ms(latency, "latency")
        self._slow_ms: dict[str, int] = {}
        """The additional one-way delay of each slow host."""
        self._client_partitions: list[set[str]] = []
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

    # Time ---------------------------------------------------------------------------------------------------------

    @property
    def time_ms(self) -> int:
        """The simulated time since the cluster became ready."""
        return self.now_ms - self._started_ms

    def run(self, duration: Any) -> None:
        """Advance the simulation by `duration`: milliseconds, or a string with a unit such as "2s"."""
        super().run(parse_duration_ms(duration))

    def run_until_served(self, limit: Any = None) -> bool:
        """Run the simulation until every slot has a serving primary or the duration `limit` passes, then 200 ms longer.

        Returns whether all slots were served within the limit, which defaults to 20 node timeouts.
        """
        limit_ms = UNTIL_SERVED_TIMEOUTS * self.timeout_ms if limit is None else parse_duration_ms(limit)
        deadline_ms = self.now_ms + limit_ms
        while not self._are_all_slots_served() and self.now_ms < deadline_ms:
            self.run(10)
        served = self._are_all_slots_served()
        self.run(200)
        return served

    def _are_all_slots_served(self) -> bool:
        """Return whether every slot has a running, unpaused primary that considers the cluster to be up."""
        served = 0
        for host in self.hosts:
            if host.running and host.paused_events is None and host.cluster.ok and host.cluster.myself.is_primary:
                served |= host.cluster.slotmap.bits(host.id)
        return served.bit_count() == SLOT_COUNT

    # Fault injection --------------------------------------------------------------------------------------------------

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

    def kill(self, who: str | Iterable[str], lasts: Any = None) -> None:
        """Kill the nodes named in `who` (such as "p1"), as `kill -9` does, and restart them after the duration `lasts`.

        Their data is lost, and their peers see the connections close. Without `lasts`, they stay down.
        """
        hosts = [host for host in self.find_hosts(who) if host.running]
        self._inject_fault("is killed", hosts, SimulatedHost.kill, lasts, "is started", _start_if_down)

    def power_off(self, who: str | Iterable[str], lasts: Any = None) -> None:
        """Cut the power of the hosts named in `who` (such as "p1"), and restart them after the duration `lasts`.

        Peers see no connection close, and data still in flight is lost. Without `lasts`, the hosts stay down.
        """
        hosts = [host for host in self.find_hosts(who) if host.running]
        self._inject_fault("loses power", hosts, SimulatedHost.power_off, lasts, "is started", _start_if_down)

    def restart(self, who: str | Iterable[str]) -> None:
        """Restart the nodes named in `who` from their nodes.conf, without data. Those that run are killed first."""
        self.kill(who)
        self.start(who)

    def start(self, who: str | Iterable[str]) -> None:
        """Restart those of the nodes named in `who` that are stopped, and leave the others alone."""
        self._inject_fault("is started", [host for host in self.find_hosts(who) if not host.running], _start_if_down)

    def pause(self, who: str | Iterable[str], lasts: Any = None) -> None:
        """Freeze the nodes named in `who` (such as "p1") like SIGSTOP, for the duration `lasts` or until `heal`.

        Their input is queued meanwhile.
        """
        hosts = [host for host in self.find_hosts(who) if host.running and host.paused_events is None]
        self._inject_fault("is paused", hosts, SimulatedHost.pause, lasts, "is resumed", _resume_if_paused)

    def partition(self, who: str | Iterable[str], lasts: Any = None, *, clients: bool = False) -> None:
        """Partition the hosts named in `who` (such as "p1") from all others, for the duration `lasts` or until `heal`.

        The named hosts still reach each other. With `clients`, their clients are partitioned from them too.
        """
        hosts = self.find_hosts(who)
        names = {host.name for host in hosts}
        before = set(self.network.partitioned_pairs)
        self.network.partition(names, [host.name for host in self.hosts if host.name not in names])
        added_pairs = self.network.partitioned_pairs - before
        without_clients = names if clients else set()
        self._client_partitions.append(without_clients)

        def heal_partition(_: SimulatedHost) -> None:
            """Reconnect the pairs of hosts that this call separated, leaving earlier partitions in place."""
            self.network.partitioned_pairs -= added_pairs
            without_clients.clear()

        description = "is partitioned from nodes and clients" if clients else "is partitioned"
        self._inject_fault(description, hosts, None, lasts, "is reconnected", heal_partition)

    def lag(self, who: str | Iterable[str], lasts: Any = None) -> None:
        """Make the replicas named in `who` apply nothing from their primaries, for the duration `lasts` or until `heal`.

        They remain members of the cluster, and their links stay up. Primaries among the named hosts are skipped.

        Raises: ScenarioError if none of the hosts is a running replica.
        """
        hosts = [host for host in self.find_hosts(who) if host.running and host.cluster.myself.is_replica]
        if not hosts:
            raise ScenarioError(f"Only a running replica can lag, and {who!r} names none at {self.time_ms} ms. Try 'r1'.")
        self._inject_fault("is lagging", hosts, SimulatedHost.begin_lag, lasts, "is catching up", SimulatedHost.end_lag)

    def slow(self, who: str | Iterable[str], by: Any = SLOW_MS, lasts: Any = None) -> None:
        """Delay all messages to and from the hosts named in `who` by the additional duration `by`.

        The delay ends after the duration `lasts`, or at `heal`.
        """
        hosts, by_ms = self.find_hosts(who), parse_duration_ms(by)
        pairs = {(host.name, other.name) for host in hosts for other in self.hosts if host is not other}
        pairs |= {(receiver, sender) for sender, receiver in pairs}

        def remove_delay(host: SimulatedHost) -> None:
            """Remove the extra network delay of `host`, and between the pairs of hosts that this `slow` call affected."""
            self._slow_ms.pop(host.name, None)
            for pair in pairs:
                self.network.extra_delay_ms.pop(pair, None)

        self.network.extra_delay_ms.update(dict.fromkeys(pairs, by_ms))
        self._slow_ms |= {host.name: by_ms for host in hosts}
        self._inject_fault(f"has {by_ms} ms of extra latency", hosts, None, lasts, "has normal latency", remove_delay)

    def lose(self, share: Any, lasts: Any = None) -> None:
        """Make the network lose the packets of the fraction `share` of all messages, given as "1%" or 0.01.

        TCP retransmits them after a delay. The loss ends after the duration `lasts`, or at `heal`.
        """
        faults = replace(self._baseline_faults, loss=_parse_loss_rate(share))
        self.set_network_faults(faults)
        self._record_event("", f"packet loss is {faults.loss:.1%}")
        if lasts is not None:
            self.clock.call_later(parse_duration_ms(lasts), lambda: self.lose(self._baseline_faults.loss))

    def failover(self, who: str) -> None:
        """Run CLUSTER FAILOVER on the replica `who`, which then replaces its primary without losing writes.

        Raises: ScenarioError if the node rejects the command.
        """
        for host in self.find_hosts(who):
            try:
                host.apply_effects(host.cluster.operations.failover(FailoverMode.DEFAULT, host.now_ms))
            except ClusterError as error:
                raise ScenarioError(f"Cannot fail over to {host.name}: {error}") from None
            self._record_event(host.name, "starts a manual failover")

    def heal(self) -> None:
        """End all network faults and lags, resume all paused hosts and restart all stopped ones."""
        self.network.heal()
        self.set_network_faults(self._baseline_faults)
        self._slow_ms.clear()
        self._client_partitions.clear()
        for host in self.hosts:
            host.end_lag()
            if host.paused_events is not None:
                host.resume()
            elif not host.running:
                host.start()
            self._record_state(host)
        self._record_event("", "all faults are healed")

    def _inject_fault(
        self,
        description: str,
        hosts: Sequence[SimulatedHost],
        begin: Callable[[SimulatedHost], None] | None,
        lasts: Any = None,
        end_description: str = "",
        end: Callable[[SimulatedHost], None] | None = None,
    ) -> None:
        """Start a simulated fault by calling `begin` on each of `hosts`, and record `description` in the timeline.

        If the duration `lasts` is given, end the fault after that time: call `end` on each host and record
        `end_description`.
        """
        for host in hosts:
            if begin is not None:
                begin(host)
            self._record_event(host.name, description)
            self._record_state(host)
        if lasts is None or end is None:
            return

        def undo() -> None:
            """End a simulated fault whose duration is over: undo it on each affected host, and record
            that in the timeline.
            """
            for host in hosts:
                end(host)
                self._record_event(host.name, end_description)
                self._record_state(host)

        self.clock.call_later(parse_duration_ms(lasts), undo)

    def _record_event(self, name: str, text: str) -> None:
        """Add an event for the host `name` to the timeline, if one is being recorded."""
        if self.recorder is not None:
            self.recorder.record_event(name, text)

    def _record_state(self, host: SimulatedHost) -> None:
        """Add the current state of `host` (serving, replica, down and so on) to the timeline, if one is being recorded."""
        if self.recorder is not None:
            self.recorder.record_state(host)

    # Clients ------------------------------------------------------------------------------------------------------

    def _send_client_write(self) -> None:
        """Simulate a client's write to a random slot, taking the shards round-robin, and schedule the next write.

        The write counts as refused if no host that clients can reach accepts it. Clients know at once which hosts
        serve a slot.
        """
        shard, self._writes_sent = self._writes_sent % self.primary_count, self._writes_sent + 1
        first, end = (*self._first_slots, SLOT_COUNT)[shard : shard + 2]
        slot = first + random_below(self._client_random, end - first)
        value = self._writes_sent * SLOT_COUNT + slot
        serving = [host for host in self.hosts if host.running and host.cluster.served_slots[slot]]
        serving = [host for host in serving if self._can_clients_reach(host)]
        if len(serving) > 1:
            self._client_random.shuffle(serving)
        self.refused += not any(host.handle_client_write(value) for host in serving)
        self.clock.call_at(self._get_send_time_ms(self._writes_sent + 1), self._send_client_write)

    def _get_send_time_ms(self, number: int) -> int:
        """Return the time at which the clients send their write with this `number`, counted from 1."""
        return self._started_ms + (number - 1) * 1000 // self._writes_per_second

    def _can_clients_reach(self, host: SimulatedHost) -> bool:
        """Return whether `host` is in no partition that includes its clients."""
        return not any(host.name in names for names in self._client_partitions)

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
            round_trip_ms = 2 * (self._client_latency_ms + self._slow_ms.get(host.name, 0))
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

    def count_lost_writes(self) -> int:
        """Return the number of acknowledged writes that are missing on their shard's current primary."""
        return len(self.find_lost_writes())

    def find_lost_writes(self) -> list[int]:
        """Return the acknowledged writes that are missing on their shard's current primary.

        If several running primaries claim a shard, the one with the highest config epoch counts.
        """
        owners: dict[int, SimulatedHost] = {}
        for host in self.hosts:
            if host.running and host.cluster.myself.is_primary:
                bits, epoch = host.cluster.slotmap.bits(host.id), host.cluster.myself.config_epoch
                for shard, first in enumerate(self._first_slots):
                    other = owners.get(shard)
                    if bits >> first & 1 and (other is None or other.cluster.myself.config_epoch < epoch):
                        owners[shard] = host
        stored = {shard: set(host.writes) for shard, host in owners.items()}
        empty = set[int]()
        return [value for value in self.acknowledged if value not in stored.get(self._find_shard(value), empty)]

    def figures(self) -> dict[str, float]:
        """Return the run's metrics by name, or an empty dict if clients do not write (`writes=0`).

        The keys are `without_owner_ms` (the longest write outage of any shard), the numbers of `acknowledged`,
        `lost`, `unknown` and `refused` writes, and `write_p50_ms` and `write_p99_ms` if any write was acknowledged.
        """
        if not self._writes_per_second:
            return {}
        return {
            "without_owner_ms": max(map(self.longest_outage_ms, range(self.primary_count))),
            "acknowledged": len(self.acknowledged),
            "lost": self.count_lost_writes(),
            "unknown": self.unknown,
            "refused": self.refused,
            **{
                f"write_p{percent}_ms": _find_percentile(self._write_latencies_ms, percent)
                for percent in (50, 99)
                if self._write_latencies_ms
            },
        }


def _find_percentile(counts: Counter[float], percent: int) -> float:
    """Return the `percent` percentile, by nearest rank, of a histogram. `counts` maps each value to its frequency."""
    values, rank = sorted(counts), counts.total() * percent / 100
    totals = accumulate(counts[value] for value in values)
    return round(next(value for value, total in zip(values, totals, strict=True) if total >= rank), 3)


def _parse_loss_rate(given: Any) -> float:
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
    return NetworkFaults(loss=_parse_loss_rate(loss), delay_ms=delay_ms, delay_fraction_ms=mean_ms - whole_ms)


def _start_if_down(host: SimulatedHost) -> None:
    """Start the node process on the simulated `host`, unless it is already running."""
    if not host.running:
        host.start()


def _resume_if_paused(host: SimulatedHost) -> None:
    """Unfreeze the node process on the simulated `host` if it is paused; otherwise do nothing."""
    if host.running and host.paused_events is not None:
        host.resume()
