"""A simulated cluster with client traffic and fault injection, for `hashslot simulate` and notebooks.

It is exported as `hashslot.simulate.Cluster`, so it has only documented members. Its state is in `client_world.py`.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from random import Random
from typing import Any

from hashslot.cluster.events import ClusterError
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.simulation.client_world import ClientWorld, parse_loss_rate
from hashslot.simulation.hosts import SimulatedHost
from hashslot.simulation.values import Duration, ScenarioError, count_nodes, parse_duration_ms

UNTIL_SERVED_TIMEOUTS = 20
SLOW_MS = 1000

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


class SimulatedCluster:
    """A converged cluster on a simulated clock and network, with clients that write continuously.

    Hosts p1, p2, ... start as primaries and r1, r2, ... as replicas: r1 replicates p1, r2 replicates p2, and so on
    round-robin. Methods that take `which` accept a host name, a zone such as "zone-1", a comma-separated or iterable list
    of those, or "all". A fault with `lasts` is undone after that duration.

    Durations are milliseconds or strings with a unit, such as "2s", and are rounded to whole milliseconds.
    A positive duration that rounds to zero causes a warning.
    The latencies and `disk` are rounded at random each time they apply, so that their mean is exact.

    Args:
        seed: The same seed gives the same run.
        shards: The number of shards. The cluster then has `shards * (1 + replicas)` hosts.
        nodes: The total number of hosts, instead of `shards`. Defaults to 6.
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

    Attributes:
        random: The run's `random.Random`. Draw a scenario's random choices from it, so that the seed determines them.
        timeout_ms: The node timeout.

    Raises: ScenarioError if a parameter is invalid.

    Example:
        cluster = simulate.Cluster(seed=1, shards=3, node_timeout="2s")
        cluster.kill("p1")
        cluster.run("5s")
        print(cluster.figures())
    """

    def __init__(
        self,
        seed: int = 1,
        *,
        shards: int | None = None,
        nodes: int | None = None,
        replicas: int = 1,
        node_timeout: Duration = 2000,
        latency: Duration = 1,
        zones: int = 1,
        zone_latency: Duration = 1,
        loss: float | str = 0.0,
        disk: Duration = 0,
        writes: int = 50,
        wait: int = 0,
        sync: int = 0,
        tells: bool = True,
    ) -> None:
        """Build a simulated cluster, run it until it has converged, and start its clients' writes.

        Raises: ScenarioError if a parameter is invalid. The class's docstring describes them.
        """
        if shards is not None:
            nodes = count_nodes(shards, replicas, has_node_count=nodes is not None)
        self._world = ClientWorld(
            seed,
            nodes=DEFAULTS["nodes"] if nodes is None else nodes,
            replicas=replicas,
            node_timeout=node_timeout,
            latency=latency,
            zones=zones,
            zone_latency=zone_latency,
            loss=loss,
            disk=disk,
            writes=writes,
            wait=wait,
            sync=sync,
            record_timeline=tells,
        )
        self.random: Random = self._world.random
        self.timeout_ms: int = self._world.timeout_ms

    def __str__(self) -> str:
        """Return "seed N at T ms", which identifies the run and its simulated time."""
        return str(self._world)

    # Time ---------------------------------------------------------------------------------------------------------

    @property
    def time_ms(self) -> int:
        """The simulated time since the cluster became ready."""
        return self._world.time_ms

    def run(self, duration: Duration) -> None:
        """Advance the simulation by `duration`: milliseconds, or a string with a unit such as "2s"."""
        self._world.run(parse_duration_ms(duration))

    def run_until_served(self, limit: Duration | None = None) -> bool:
        """Run the simulation until every slot has a serving primary or the duration `limit` passes, then 200 ms longer.

        Returns whether all slots were served within the limit, which defaults to 20 node timeouts.
        """
        limit_ms = UNTIL_SERVED_TIMEOUTS * self.timeout_ms if limit is None else parse_duration_ms(limit)
        deadline_ms = self._world.now_ms + limit_ms
        while not self._world.are_all_slots_served() and self._world.now_ms < deadline_ms:
            self.run(10)
        served = self._world.are_all_slots_served()
        self.run(200)
        return served

    # Fault injection ----------------------------------------------------------------------------------------------

    def kill(self, which: str | Iterable[str], lasts: Duration | None = None) -> None:
        """Kill the nodes named in `which` (such as "p1"), as `kill -9` does, and restart them after the duration `lasts`.

        Their data is lost, and their peers see the connections close. Without `lasts`, they stay down.
        """
        hosts = [host for host in self._world.find_hosts(which) if host.running]
        self._inject_fault("is killed", hosts, SimulatedHost.kill, _parse_lasts(lasts), "is started", _start_if_down)

    def power_off(self, which: str | Iterable[str], lasts: Duration | None = None) -> None:
        """Cut the power of the hosts named in `which` (such as "p1"), and restart them after the duration `lasts`.

        Peers see no connection close, and data still in flight is lost. Without `lasts`, the hosts stay down.
        """
        hosts = [host for host in self._world.find_hosts(which) if host.running]
        self._inject_fault("loses power", hosts, SimulatedHost.power_off, _parse_lasts(lasts), "is started", _start_if_down)

    def restart(self, which: str | Iterable[str]) -> None:
        """Restart the nodes named in `which` from their nodes.conf, without data. Those that run are killed first."""
        self.kill(which)
        self.start(which)

    def start(self, which: str | Iterable[str]) -> None:
        """Restart those of the nodes named in `which` that are stopped, and leave the others alone."""
        self._inject_fault(
            "is started", [host for host in self._world.find_hosts(which) if not host.running], _start_if_down
        )

    def pause(self, which: str | Iterable[str], lasts: Duration | None = None) -> None:
        """Freeze the nodes named in `which` (such as "p1") like SIGSTOP, for the duration `lasts` or until `heal`.

        Their input is queued meanwhile.
        """
        hosts = [host for host in self._world.find_hosts(which) if host.running and host.paused_events is None]
        self._inject_fault("is paused", hosts, SimulatedHost.pause, _parse_lasts(lasts), "is resumed", _resume_if_paused)

    def partition(self, which: str | Iterable[str], lasts: Duration | None = None, *, clients: bool = False) -> None:
        """Partition the hosts named in `which` from all others, for the duration `lasts` or until `heal`.

        The named hosts still reach each other. With `clients`, their clients are partitioned from them too. The
        fixtures have the opposite default, so pass `clients` in code that is meant for both.

        Example:
            cluster.partition(["p1", "r1"], clients=True)
        """
        hosts = self._world.find_hosts(which)
        lasts_ms = _parse_lasts(lasts)
        names = {host.name for host in hosts}
        before = set(self._world.network.partitioned_pairs)
        self._world.network.partition(names, [host.name for host in self._world.hosts if host.name not in names])
        added_pairs = self._world.network.partitioned_pairs - before
        without_clients = names if clients else set()
        self._world.client_partitions.append(without_clients)

        def heal_partition(_: SimulatedHost) -> None:
            """Reconnect the pairs of hosts that this call separated, leaving earlier partitions in place."""
            self._world.network.partitioned_pairs -= added_pairs
            without_clients.clear()

        description = "is partitioned from nodes and clients" if clients else "is partitioned"
        self._inject_fault(description, hosts, None, lasts_ms, "is reconnected", heal_partition)

    def lag(self, which: str | Iterable[str], lasts: Duration | None = None) -> None:
        """Make the replicas named in `which` apply nothing from their primaries, for the duration `lasts` or until `heal`.

        They remain members of the cluster, and their links stay up. Primaries among the named hosts are skipped.

        Raises: ScenarioError if none of the hosts is a running replica.
        """
        hosts = [host for host in self._world.find_hosts(which) if host.running and host.cluster.myself.is_replica]
        if not hosts:
            raise ScenarioError(f"Only a running replica can lag, and {which!r} names none at {self.time_ms} ms. Try 'r1'.")
        self._inject_fault(
            "is lagging", hosts, SimulatedHost.begin_lag, _parse_lasts(lasts), "is catching up", SimulatedHost.end_lag
        )

    def slow(self, which: str | Iterable[str], by: Duration = SLOW_MS, lasts: Duration | None = None) -> None:
        """Delay all messages to and from the hosts named in `which` by the additional duration `by`.

        The delay ends after the duration `lasts`, or at `heal`. A bare number is in milliseconds here, and in seconds
        in the fixtures.

        Example:
            cluster.slow("p1", "200ms")
        """
        hosts = self._world.find_hosts(which)
        by_ms = parse_duration_ms(by)
        lasts_ms = _parse_lasts(lasts)
        pairs = {(host.name, other.name) for host in hosts for other in self._world.hosts if host is not other}
        pairs |= {(receiver, sender) for sender, receiver in pairs}

        def remove_delay(host: SimulatedHost) -> None:
            """Remove the extra network delay of `host`, and between the pairs of hosts that this `slow` call affected."""
            self._world.slow_ms.pop(host.name, None)
            for pair in pairs:
                self._world.network.extra_delay_ms.pop(pair, None)

        self._world.network.extra_delay_ms.update(dict.fromkeys(pairs, by_ms))
        self._world.slow_ms |= {host.name: by_ms for host in hosts}
        self._inject_fault(f"has {by_ms} ms of extra latency", hosts, None, lasts_ms, "has normal latency", remove_delay)

    def lose(self, share: float | str, lasts: Duration | None = None) -> None:
        """Make the network lose the packets of the fraction `share` of all messages, given as "1%" or 0.01.

        TCP retransmits them after a delay. The loss ends after the duration `lasts`, or at `heal`.
        """
        faults = replace(self._world.baseline_faults, loss=parse_loss_rate(share))
        self._world.set_network_faults(faults)
        self._world.record_event("", f"packet loss is {faults.loss:.1%}")
        if lasts is not None:
            self._world.clock.call_later(parse_duration_ms(lasts), lambda: self.lose(self._world.baseline_faults.loss))

    def failover(self, which: str) -> None:
        """Run CLUSTER FAILOVER on the replica `which`, which then replaces its primary without losing writes.

        Raises: ScenarioError if the node rejects the command.
        """
        for host in self._world.find_hosts(which):
            try:
                host.apply_effects(host.cluster.operations.failover(FailoverMode.DEFAULT, host.now_ms))
            except ClusterError as error:
                raise ScenarioError(f"Cannot fail over to {host.name}: {error}") from None
            self._world.record_event(host.name, "starts a manual failover")

    def heal(self) -> None:
        """End all network faults and lags, resume all paused hosts and restart all stopped ones."""
        self._world.network.heal()
        self._world.set_network_faults(self._world.baseline_faults)
        self._world.slow_ms.clear()
        self._world.client_partitions.clear()
        for host in self._world.hosts:
            host.end_lag()
            if host.paused_events is not None:
                host.resume()
            elif not host.running:
                host.start()
            self._world.record_state(host)
        self._world.record_event("", "all faults are healed")

    def _inject_fault(
        self,
        description: str,
        hosts: Sequence[SimulatedHost],
        begin: Callable[[SimulatedHost], None] | None,
        lasts_ms: int | None = None,
        end_description: str = "",
        end: Callable[[SimulatedHost], None] | None = None,
    ) -> None:
        """Start a simulated fault by calling `begin` on each of `hosts`, and record `description` in the timeline.

        If `lasts_ms` is given, end the fault after that time: call `end` on each host and record
        `end_description`.
        """
        for host in hosts:
            if begin is not None:
                begin(host)
            self._world.record_event(host.name, description)
            self._world.record_state(host)
        if lasts_ms is None or end is None:
            return

        def undo() -> None:
            """End a simulated fault whose duration is over: undo it on each affected host, and record
            that in the timeline.
            """
            for host in hosts:
                end(host)
                self._world.record_event(host.name, end_description)
                self._world.record_state(host)

        self._world.clock.call_later(lasts_ms, undo)

    # Results ------------------------------------------------------------------------------------------------------

    def figures(self) -> dict[str, Any]:
        """Return the run's metrics by name, or an empty dict if clients do not write (`writes=0`).

        The keys are `without_owner_ms` (the longest write outage of any shard), the numbers of `acknowledged`,
        `lost`, `unknown` and `refused` writes, and `write_p50_ms` and `write_p99_ms` if any write was acknowledged.
        `needless_failovers` counts the primaries that were replaced although they were only slow, or paused for a while.
        Unless the cluster has `recovered`, the outage is a lower bound, and writes may be `unreachable`.
        """
        return self._world.compute_metrics()


def get_world(cluster: SimulatedCluster) -> ClientWorld:
    """Return the hosts, clock and network of `cluster`, for the simulator's own modules."""
    return cluster._world


def _parse_lasts(lasts: Duration | None) -> int | None:
    """Return how long a fault lasts in milliseconds, or None if it lasts until `heal`."""
    return None if lasts is None else parse_duration_ms(lasts)


def _start_if_down(host: SimulatedHost) -> None:
    """Start the node process on the simulated `host`, unless it is already running."""
    if not host.running:
        host.start()


def _resume_if_paused(host: SimulatedHost) -> None:
    """Unfreeze the node process on the simulated `host` if it is paused; otherwise do nothing."""
    if host.running and host.paused_events is not None:
        host.resume()
