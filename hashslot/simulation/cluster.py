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
from hashslot.cluster.manual_failover import Manner
from hashslot.cluster.settings import ClusterSettings
from hashslot.cluster.topology import TopologyError
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.simulation.hosts import Host
from hashslot.simulation.network import Faults, below
from hashslot.simulation.timeline import Story
from hashslot.simulation.values import ScenarioError, known, milliseconds, split, value_of
from hashslot.simulation.world import World

UNTIL_SERVED_TIMEOUTS = 20
SLOW_MS = 1000
NODES_MOST = 1000
WRITES_MOST = 10_000

DEFAULTS: dict[str, Any] = {
    "nodes": 6, "replicas": 1, "node_timeout": 2000, "latency": 1, "loss": 0.0, "disk": 0, "writes": 50, "wait": 0,
}
"""What every cluster can be told: `Cluster` explains it."""


class Cluster(World):
    """nodes: how many hosts, of them so many replicas for each primary. node_timeout: `cluster-node-timeout`.

    latency: the mean time from host to host; messages take from half to one and a half of it. loss: the share of messages
    whose packets are lost, which TCP sends again. disk: how long a node waits until its nodes.conf is safe. writes: how many
    a second clients send to the slots of each primary; wait: how many replicas they then WAIT for. tells: keep a time line.

    Times are milliseconds, or have a unit: "2s". They are whole milliseconds inside.
    """

    def __init__(
        self, seed: int = 1, *, nodes: int = 6, replicas: int = 1, node_timeout: Any = 2000, latency: Any = 1,
        loss: Any = 0.0, disk: Any = 0, writes: int = 50, wait: int = 0, tells: bool = True,
    ) -> None:
        super().__init__(seed, timeout_ms=milliseconds(node_timeout, "a node timeout"))
        if self.timeout_ms < 100:
            raise ScenarioError(f"a node timeout of {self.timeout_ms} ms is too short: give 100ms or more")
        limits = {"nodes": (nodes, NODES_MOST), "replicas": (replicas, nodes), "writes": (writes, WRITES_MOST)}
        for name, (value, most) in limits.items():
            if not 0 <= value <= most:
                raise ScenarioError(f"{name}={value} can not be played: give {name} from 0 to {most}")
        self.disk_ms = milliseconds(disk, "a time for the disk")
        self.primary_count = max(1, nodes // (replicas + 1))
        self._firsts = [round(at * SLOT_COUNT / self.primary_count) for at in range(self.primary_count)]
        """The first slot of each shard, as it is planned."""
        self.hosts: list[Host] = []
        self.network.tcp = True
        self._usual = _faults(latency, loss)
        self.disturb(self._usual)
        try:
            self.planned(nodes, replicas)
        except TopologyError as error:
            raise ScenarioError(str(error)) from None
        self.run_until(self.agreed, 20 * self.timeout_ms + 60_000, "agreement of all nodes")
        self.run(max(1000, self.timeout_ms))
        self._began_ms = self.now_ms
        self.story: Story | None = Story(self) if tells else None
        self._clients = Random(f"{seed} clients")
        self._wait = wait
        self._per_second = writes * self.primary_count
        self._sent = 0
        self._last_ms = [self.now_ms] * self.primary_count
        """Of each shard: when a write was acknowledged last."""
        self._longest_ms = [0] * self.primary_count
        self.acknowledged: list[int] = []
        self.unknown = self.refused = 0
        if writes:
            self._write()

    def new_host(self, name: str, ip: str, settings: ClusterSettings) -> Host:
        at = len(self.hosts)
        name = f"p{at + 1}" if at < self.primary_count else f"r{at + 1 - self.primary_count}"
        host = Host(self, name, ip, settings)
        self.hosts.append(host)
        return host

    # Time ---------------------------------------------------------------------------------------------------------

    @property
    def time_ms(self) -> int:
        """Since the cluster was there."""
        return self.now_ms - self._began_ms

    def run(self, duration: Any) -> None:
        """Let time pass."""
        super().run(milliseconds(duration))

    def run_until_served(self, limit: Any = None) -> bool:
        """Let time pass until every slot is served by somebody, and a little more. Whether that was so in time."""
        limit_ms = UNTIL_SERVED_TIMEOUTS * self.timeout_ms if limit is None else milliseconds(limit)
        ends_ms = self.now_ms + limit_ms
        while not self._all_served() and self.now_ms < ends_ms:
            self.run(10)
        served = self._all_served()
        self.run(200)
        return served

    def _all_served(self) -> bool:
        served = 0
        for host in self.hosts:
            if host.running and host.paused_events is None and host.cluster.ok and host.cluster.myself.is_primary:
                served |= host.cluster.slotmap.bits(host.id)
        return served.bit_count() == SLOT_COUNT

    # What goes wrong ----------------------------------------------------------------------------------------------

    def named(self, who: str | Iterable[str]) -> list[Host]:
        """The hosts of these names; "all" are all. ScenarioError."""
        names = split(who) if isinstance(who, str) else list(who)
        if names == ["all"]:
            return list(self.hosts)
        hosts = {host.name: host for host in self.hosts}
        return [hosts[known(name, list(hosts), "host")] for name in names]

    def kill(self, who: str | Iterable[str], lasts: Any = None) -> None:
        """Processes end at once, with their data (`kill -9`); the system closes their connections."""
        hosts = [host for host in self.named(who) if host.running]
        self._fault("is killed", hosts, Host.kill, lasts, "is started", _start)

    def power_off(self, who: str | Iterable[str], lasts: Any = None) -> None:
        """Hosts lose their power: nobody is told, and what they had not sent is gone."""
        hosts = [host for host in self.named(who) if host.running]
        self._fault("has no power", hosts, Host.power_off, lasts, "is started", _start)

    def start(self, who: str | Iterable[str]) -> None:
        """Start processes that were killed, from their nodes.conf and without data."""
        self._fault("is started", [host for host in self.named(who) if not host.running], _start)

    def pause(self, who: str | Iterable[str], lasts: Any = None) -> None:
        """Processes stand still (SIGSTOP, a suspended machine); what comes in waits."""
        hosts = [host for host in self.named(who) if host.running and host.paused_events is None]
        self._fault("stands still", hosts, Host.pause, lasts, "goes on", _go_on)

    def cut(self, who: str | Iterable[str], lasts: Any = None) -> None:
        """The network between these hosts and all others is cut. Clients reach both sides."""
        hosts = self.named(who)
        names = {host.name for host in hosts}
        before = set(self.network.cut)
        self.network.partition(names, [host.name for host in self.hosts if host.name not in names])
        new = self.network.cut - before

        def mend(_: Host) -> None:
            self.network.cut -= new

        self._fault("is cut off", hosts, None, lasts, "is connected again", mend)

    def slow(self, who: str | Iterable[str], by: Any = SLOW_MS, lasts: Any = None) -> None:
        """Everything to and from these hosts takes longer by so much."""
        hosts, by_ms = self.named(who), milliseconds(by)
        pairs = {(one.name, other.name) for one in hosts for other in self.hosts if one is not other}
        pairs |= {(other, one) for one, other in pairs}

        def mend(_: Host) -> None:
            for pair in pairs:
                self.network.clogged.pop(pair, None)

        self.network.clogged.update(dict.fromkeys(pairs, by_ms))
        self._fault(f"is slower by {by_ms} ms", hosts, None, lasts, "is as fast as before", mend)

    def lose(self, share: Any, lasts: Any = None) -> None:
        """From now on so many messages lose their packets."""
        faults = Faults(loss=_share(share), delay_ms=self._usual.delay_ms)
        self.disturb(faults)
        self._tell("", f"{faults.loss:.1%} of the messages are lost")
        if lasts is not None:
            self.clock.after(milliseconds(lasts), lambda: self.disturb(self._usual))

    def failover(self, who: str) -> None:
        """CLUSTER FAILOVER on a replica: it takes its primary's place, and nothing is lost."""
        for host in self.named(who):
            try:
                host.carry_out(host.cluster.operations.failover(Manner.AGREED, host.now_ms))
            except ClusterError as error:
                raise ScenarioError(f"{host.name} can not take over: {error}") from None
            self._tell(host.name, "is told to take over")

    def heal(self) -> None:
        """End all faults, and start or wake everybody."""
        self.network.heal()
        self.disturb(self._usual)
        for host in self.hosts:
            if host.paused_events is not None:
                host.resume()
            elif not host.running:
                host.start()
            self._note(host)
        self._tell("", "all faults have ended")

    def _fault(
        self, what: str, hosts: Sequence[Host], begin: Callable[[Host], None] | None, lasts: Any = None, after: str = "",
        end: Callable[[Host], None] | None = None,
    ) -> None:
        for host in hosts:
            if begin is not None:
                begin(host)
            self._tell(host.name, what)
            self._note(host)
        if lasts is None or end is None:
            return

        def undo() -> None:
            for host in hosts:
                end(host)
                self._tell(host.name, after)
                self._note(host)

        self.clock.after(milliseconds(lasts), undo)

    def _tell(self, name: str, text: str) -> None:
        if self.story is not None:
            self.story.tell(name, text)

    def _note(self, host: Host) -> None:
        if self.story is not None:
            self.story.note(host)

    # Clients ------------------------------------------------------------------------------------------------------

    def _write(self) -> None:
        """A client's write, to whoever takes it: clients learn at once who serves a slot, and reach every host."""
        shard, self._sent = self._sent % self.primary_count, self._sent + 1
        first, end = (*self._firsts, SLOT_COUNT)[shard : shard + 2]
        slot = first + below(self._clients, end - first)
        value = self._sent * SLOT_COUNT + slot
        serving = [host for host in self.hosts if host.running and host.cluster.served[slot]]
        if len(serving) > 1:
            self._clients.shuffle(serving)
        self.refused += not any(host.client_writes(value) for host in serving)
        self.clock.at(self._began_ms + self._sent * 1000 // self._per_second, self._write)

    def answered(self, host: Host, value: int, kept: bool) -> None:
        """A client has its reply; or, with `kept` False, its connection has ended and it does not know."""
        if not kept:
            self.unknown += 1
        elif self._wait:
            host.wait(self._wait, lambda: self._acknowledge(value))
        else:
            self._acknowledge(value)

    def _acknowledge(self, value: int) -> None:
        shard = self._shard_of(value)
        self._longest_ms[shard] = self.longest_ms(shard)
        self._last_ms[shard] = self.now_ms
        self.acknowledged.append(value)

    def _shard_of(self, value: int) -> int:
        return bisect(self._firsts, value % SLOT_COUNT) - 1

    def longest_ms(self, shard: int) -> int:
        """The longest time so far in which no write to a slot of this shard, counted from 0, was acknowledged."""
        return max(self._longest_ms[shard], self.now_ms - self._last_ms[shard])

    def lost(self) -> int:
        """How many acknowledged writes nobody has who serves their slots, or would if it were told to."""
        owners: dict[int, Host] = {}
        for host in self.hosts:
            if host.running and host.cluster.myself.is_primary:
                bits, epoch = host.cluster.slotmap.bits(host.id), host.cluster.myself.config_epoch
                for shard, first in enumerate(self._firsts):
                    other = owners.get(shard)
                    if bits >> first & 1 and (other is None or other.cluster.myself.config_epoch < epoch):
                        owners[shard] = host
        held = {shard: set(host.writes) for shard, host in owners.items()}
        nothing = set[int]()
        return sum(value not in held.get(self._shard_of(value), nothing) for value in self.acknowledged)

    def figures(self) -> dict[str, float]:
        """What has come of it. Without clients there is none."""
        if not self._per_second:
            return {}
        return {
            "without_owner_ms": max(map(self.longest_ms, range(self.primary_count))),
            "acknowledged": len(self.acknowledged), "lost": self.lost(), "unknown": self.unknown, "refused": self.refused,
        }


def _share(given: Any) -> float:
    share = value_of(given)
    if isinstance(share, str) or not 0 <= share < 1:
        raise ScenarioError(f"{given!r} is no share that can be lost: write 1% or 0.01")
    return float(share)


def _faults(latency: Any, loss: Any) -> Faults:
    mean_ms = milliseconds(latency, "a latency")
    return Faults(loss=_share(loss), delay_ms=(mean_ms // 2, mean_ms + (mean_ms + 1) // 2))


def _start(host: Host) -> None:
    if not host.running:
        host.start()


def _go_on(host: Host) -> None:
    if host.running and host.paused_events is not None:
        host.resume()
