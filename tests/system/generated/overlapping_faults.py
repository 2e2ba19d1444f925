"""The faults of an overlapping plan. Each runs as an actor, starts on the cluster as it is, and ends by itself.

A step that does not apply returns False. Steps look inside the nodes to choose their targets.
"""

import itertools
import signal
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from random import Random

from hashslot.cluster.failover import replica_migration
from hashslot.gossip.detector import quorum
from tests.support.simulated.actors import Finding
from tests.support.simulated.hosts import Host
from tests.support.simulated.network import PARTITION_KINDS
from tests.support.simulated.platform import SimulatedPlatform
from tests.system.generated.connection import PATIENCE_S
from tests.system.generated.promises import FaultRecord, Outage, SlowDisk
from tests.system.generated.world import World


class OverlappingFaults:
    """The faults, by the names that plans use."""

    def __init__(self, world: World, platform: SimulatedPlatform, record: FaultRecord) -> None:
        self._world, self._platform, self._record = world, platform, record
        self.involved: Sequence[Host] = ()
        """The hosts of the latest operation, which faults prefer."""
        self.paused: list[Host] = []
        self.is_frozen = False
        """While this is set, no crash ends, and only some pauses and partitions do."""
        self.ending_count = 0
        """The number of pauses and partitions that will end even so."""
        self.last_change_s = 0.0
        """When a pause or a partition last ended."""
        self._focus: Sequence[Host] = ()
        self._ending = platform.loop.create_future()
        self._stops: dict[Host, Outage] = {}
        """The outages that `start` will end."""

    def begin_round(self, random: Random) -> None:
        """Let faults last again. In a focused plan, choose the shard that the following steps prefer."""
        self._ending, self.involved = self._platform.loop.create_future(), ()
        if self._world.features.is_focused:
            self._focus = self.list_shard(random.choice(self._world.hosts))

    def end_round(self) -> None:
        """End all faults now."""
        self._ending.set_result(None)

    def prefer_focus(self, hosts: list[Host], random: Random) -> list[Host]:
        """Return those of `hosts` that are in the preferred shard, or sometimes all."""
        return [host for host in hosts if host in self._focus] * (random.random() < 0.95) or hosts

    def choose_victims(self, random: Random, primary_share: float = 0.5) -> list[Host]:
        """Return one running host, or none if all are down. In a focused plan, `primary_share` of them are primaries."""
        running = self.prefer_focus(self._world.list_members(), random)
        if self._focus:
            is_primary, get_view = random.random() < primary_share, self._platform.get_cluster_view
            running = [host for host in running if get_view(host).myself.is_primary == is_primary] or running
        involved = [host for host in self.involved if host in running]
        return [random.choice(involved if involved and random.random() < 0.7 else running)] if running else []

    def list_shard(self, host: Host) -> list[Host]:
        return [other for other in self._world.hosts if self._record.shards[other.name] == self._record.shards[host.name]]

    def list_owners(self) -> list[Host]:
        """Return the running hosts that claim slots."""
        return [host for host in self._world.list_members() if self._platform.get_cluster_view(host).myself.owns_slots]

    def list_empty_shards(self) -> list[list[Host]]:
        """Return the hosts of each shard in which no node claims slots."""
        shards = {self._record.shards[host.name]: self.list_shard(host) for host in self._world.hosts}
        get_view = self._platform.get_cluster_view
        return [hosts for hosts in shards.values() if not any(get_view(host).myself.owns_slots for host in hosts)]

    def _wait_during_fault(self, random: Random) -> None:
        timeouts = random.uniform(0.3, 1) * random.choice((0.1, 1, 2, 4))
        self._world.actors.wait(self._ending, timeouts * self._world.node_timeout_s)

    def _wait_while_disconnected(self, random: Random, temporary_share: float) -> None:
        """Let the fault last. A temporary one ends during a check of progress, whose node has then missed the news."""
        is_temporary = random.random() < temporary_share
        self.ending_count += is_temporary
        with self.record_outage():
            if self._focus and random.random() < 0.8:  # The node misses all remaining steps of the round.
                self._world.actors.poll(lambda: self.is_frozen or self._ending.done(), 3)
            self._wait_during_fault(random)
            if not is_temporary:
                self._wait_while_frozen()
        self.ending_count -= is_temporary
        self.last_change_s = self._world.now_s

    def _wait_while_frozen(self) -> None:
        while self.is_frozen:
            self._world.actors.sleep(0.1)

    @contextmanager
    def record_outage(self, *, is_crash: bool = False) -> Iterator[None]:
        """Record that a node is out of reach, or without its data, for the duration of the context."""
        self._record.outages.append(outage := Outage(is_crash, self._world.now_s))
        yield
        outage.end_s = self._world.now_s

    @contextmanager
    def end_by_itself(self) -> Iterator[None]:
        """Record an outage that takes its own time, even during a check of progress."""
        self.ending_count += 1
        self.last_change_s = self._world.now_s
        with self.record_outage():
            yield
        self.ending_count -= 1
        self.last_change_s = self._world.now_s

    # Crashes ----------------------------------------------------------------------------------------------------------

    def _crash(self, hosts: list[Host], random: Random, *, loses_power: bool) -> bool:
        self.kill(hosts, loses_power=loses_power)
        self._restart(hosts, random)
        return bool(hosts)

    def kill(self, hosts: list[Host], *, loses_power: bool = False) -> None:
        """End the nodes of `hosts` at once. They stay down until `start`."""
        world, platform = self._world, self._platform
        for host in hosts:
            self._begin_outage(host, is_crash=True)
            world.note(f"{'power off' if loses_power else 'kill'} {host.name}")
            self.paused = [other for other in self.paused if other is not host]
            self._record.halts.append((world.now_s, host.name))
            if loses_power:
                self._record.power_losses.append((world.now_s, host.name))
                platform.power_off(host)
            else:
                platform.send_signal(host, signal.SIGKILL)

    def _begin_outage(self, host: Host, *, is_crash: bool) -> Outage:
        host.is_running = False
        outage = self._stops[host] = Outage(is_crash, self._world.now_s)
        self._record.outages.append(outage)
        return outage

    def start(self, host: Host) -> None:
        """Start a host that was killed or shut down, which ends its outage."""
        outage = self._stops.pop(host)
        self._world.start(host)
        outage.end_s = self._world.now_s
        if (node_id := self._platform.get_cluster_view(host).myself.id) != host.node_id:
            raise Finding("lost node ID", f"{host.name} was {host.node_id}, and has restarted as {node_id}")

    def _restart(self, hosts: list[Host], random: Random) -> None:
        """Start `hosts` after a while, in any order."""
        self._wait_during_fault(random)
        for host in random.sample(hosts, len(hosts)):
            self._wait_while_frozen()
            self.start(host)
            self._world.actors.sleep(random.choice((0, 0, 0.3, 2)))

    def shut_down_node(self, random: Random) -> bool:
        """Send SIGTERM, after which a primary waits for its replicas or hands over to one. Start the node again later."""
        world = self._world
        hosts = [host for host in self.choose_victims(random, 0.85) if host not in self.paused and self._can_save(host)]
        for host in hosts:
            option = random.choice(("default", "failover"))
            world.note(f"shut {host.name} down: {option}")
            outage = self._begin_outage(host, is_crash=False)
            self._platform.shut_down(host, option)
            self.ending_count += 1
            while not world.actors.poll(lambda host=host: self._platform.has_exited(host), 0.1):
                self.last_change_s = world.now_s  # Writes are paused, and the node has yet to fail.
                if world.now_s > outage.start_s + PATIENCE_S:
                    raise Finding("no exit", host.name)
            self.ending_count -= 1
            self._restart([host], random)
        return bool(hosts)

    def _can_save(self, host: Host) -> bool:
        """Return whether `host` can write its files. Otherwise it would refuse to exit, as Redis does."""
        return not self._platform.disks[host.name].unwritable and not self._platform.has_disk_error(host)

    def kill_process(self, random: Random, victims: list[Host] | None = None) -> bool:
        return self._crash(victims or self.choose_victims(random, 0.85), random, loses_power=False)

    def power_off_host(self, random: Random, victims: list[Host] | None = None) -> bool:
        return self._crash(victims or self.choose_victims(random, 0.85), random, loses_power=True)

    def power_off_all_hosts(self, random: Random) -> bool:
        return self._crash(self._world.list_members(), random, loses_power=True)

    # Partitions. The clients reach all hosts. ---------------------------------------------------------------------------

    def _partition(self, host: Host, others: list[Host], random: Random) -> None:
        world, kind = self._world, random.choice(("all packets",) * 3 + tuple(PARTITION_KINDS))
        world.note(f"partition {host.name} from {' '.join(other.name for other in others)}: drop {kind}")
        with self._platform.network.partition(host.ip, [other.ip for other in others], kind):
            self._wait_while_disconnected(random, 0.2)
        world.note(f"heal the partition of {host.name}")

    def partition_host(self, random: Random, victims: list[Host] | None = None) -> bool:
        """Separate one host from some or all others."""
        share = random.choice((0.4, 1))
        for host in (hosts := victims or self.choose_victims(random)):
            self._partition(
                host, [each for each in self._world.hosts if each is not host and random.random() < share], random
            )
        return bool(hosts)

    def partition_link(self, random: Random) -> bool:
        """Separate two hosts."""
        for host in (hosts := self.choose_victims(random) * (len(self._world.hosts) > 1)):
            self._partition(host, [random.choice([each for each in self._world.hosts if each is not host])], random)
        return bool(hosts)

    def partition_from_other_shards(self, random: Random) -> bool:
        """Leave one host only its own shard, and perhaps the other shards' replicas."""
        spares_replicas = random.random() < 0.5
        for host in (hosts := self.choose_victims(random, 0.85)):
            others = [each for each in self._world.hosts if each not in self.list_shard(host)]
            primaries = [each for each in others if self._platform.get_cluster_view(each).myself.is_primary]
            self._partition(host, primaries if spares_replicas else others, random)
        return bool(hosts)

    @contextmanager
    def separate(self, side: Sequence[Host], others: Sequence[Host] | None = None) -> Iterator[None]:
        """Drop all packets between the hosts of `side` and the `others`, which are by default all remaining hosts."""
        world = self._world
        others = [host for host in world.hosts if host not in side] if others is None else others
        names = " ".join(host.name for host in side)
        world.note(f"partition {names} from {' '.join(host.name for host in others)}")
        with ExitStack() as partitions:
            for host in side:
                partitions.enter_context(self._platform.network.partition(host.ip, [other.ip for other in others]))
            yield
        world.note(f"heal the partition of {names}")

    def split_cluster(self, random: Random) -> bool:
        """Separate a minority of the primaries, the empty shards and most replicas from the majority of the primaries."""
        if len(owners := self.list_owners()) < 2:
            return False
        self.involved = minority = random.sample(owners, max(1, len(owners) - quorum(len(owners))))
        followers = [host for shard in (*map(self.list_shard, minority), *self.list_empty_shards()) for host in shard]
        side = [host for host in self._world.hosts if host in followers or (host not in owners and random.random() < 0.8)]
        with self.separate(side):
            self._wait_while_disconnected(random, 0.1)
        return True

    def orphan_primary(self, random: Random) -> bool:
        """Separate the replicas of a primary from all other hosts, for so long that another replica can migrate to it."""
        owners = sorted(self.list_owners(), key=lambda host: (len(self.list_shard(host)), random.random()))
        if not owners or not (replicas := [host for host in self.list_shard(owners[0]) if host is not owners[0]]):
            return False
        self.involved = owners[:1]
        with self.end_by_itself(), self.separate(replicas):
            self._world.actors.sleep(replica_migration.DELAY_MS / 1000 + random.uniform(1, 3) * self._world.node_timeout_s)
        return True

    # Delays -----------------------------------------------------------------------------------------------------------

    def pause_process(self, random: Random, victims: list[Host] | None = None) -> bool:
        for host in (hosts := victims or self.choose_victims(random, 0.2)):
            self._world.note(f"pause {host.name}")
            self._record.halts.append((self._world.now_s, host.name))
            self._platform.send_signal(host, signal.SIGSTOP)
            self.paused.append(host)
            self._wait_while_disconnected(random, 0.7)
            self._world.note(f"resume {host.name}")
            self.paused = [other for other in self.paused if other is not host]
            self._platform.send_signal(host, signal.SIGCONT)
        return bool(hosts)

    def slow_down_disk(self, random: Random) -> bool:
        for host in (hosts := self.choose_victims(random)):
            disk, self.involved = self._platform.disks[host.name], hosts
            disk.extra_delay_s = random.choice((0.05, 0.3, 1.5))
            self._world.note(f"the disk jobs of {host.name} take {disk.extra_delay_s} s")
            self._record.slow_disks.append(slow := SlowDisk(host.name, disk.extra_delay_s, self._world.now_s))
            self._wait_during_fault(random)
            disk.extra_delay_s, slow.end_s = 0, self._world.now_s
        return bool(hosts)

    def fill_disks(self, random: Random) -> bool:
        """Leave no room for nodes.conf, the AOF or both, on one host or on all."""
        hosts = self._world.list_members() if random.random() < 0.2 else self.choose_victims(random, 0.7)
        files = random.choice((("nodes.conf",), ("aof",), ("nodes.conf", "aof"), ("nodes.conf", "aof")))
        names = " ".join(host.name for host in hosts)
        self._world.note(f"{names} cannot write {' and '.join(files)}")
        for host in hosts:
            self._platform.fill_disk(host, files)
        with self.end_by_itself():
            self._world.actors.wait(self._ending, random.uniform(0.5, 3) * max(self._world.node_timeout_s, 1))
            self._world.note(f"{names} have room again")
            for host in hosts:
                self._platform.fill_disk(host, ())
            self._world.actors.poll(lambda: not any(map(self._is_recovering_from_full_disk, hosts)), PATIENCE_S)
        return bool(hosts)

    def _is_recovering_from_full_disk(self, host: Host) -> bool:
        is_waiting = not host.is_running or host in self.paused or self._platform.disks[host.name].unwritable
        return not is_waiting and self._platform.has_disk_error(host)

    def slow_down_data_links(self, random: Random) -> bool:
        self._world.note(f"data links are delayed by {(delay_ms := random.choice((10, 60, 300)))} ms")
        self._platform.delay_data_links(delay_ms, only_new=False)
        self._wait_during_fault(random)
        self._platform.delay_data_links(0, only_new=False)
        return True

    def slow_down_bus_links(self, random: Random) -> bool:
        """Give each pair of hosts its own delay, so that news overtakes other news. No ping times out for that."""
        longest_ms = int(self._world.shortest_timeout_s * 1000 / random.choice((10, 30)))
        self._world.note(f"bus links are delayed by up to {longest_ms} ms")
        pairs = itertools.combinations([host.ip for host in self._world.hosts], 2)
        self._platform.bus_delays_ms = delays = {frozenset(pair): random.randint(0, longest_ms) for pair in pairs}
        for _ in range(4):
            self._wait_during_fault(random)
        delays.clear()
        return True
