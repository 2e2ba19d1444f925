"""What happens to the cluster while the clients work. Each function starts on a healthy cluster.

An operation that does not apply to the cluster as it is returns False.
"""

import signal
from contextlib import closing
from random import Random

import msgspec

from hashslot.cluster.slots import key_slot
from hashslot.node.rehearse.trace import Breakpoint, RequestOutcome
from tests.support.simulated.actors import Finding
from tests.support.simulated.hosts import Host
from tests.system.generated.administration import Operator
from tests.system.generated.connection import ErrorReply
from tests.system.generated.memory_pressure import MemoryPressure
from tests.system.generated.requests import build_library, build_single
from tests.system.generated.router import ComparingClient

_SETTINGS = {
    "notify-keyspace-events": ("AKE", "KEAnm", "Ex"),
    "hash-max-listpack-entries": ("2", "128"),
    "zset-max-listpack-entries": ("2", "128"),
    "list-max-listpack-size": ("3", "-2"),
    "maxmemory-policy": ("allkeys-lfu", "volatile-lru", "noeviction"),
    "cluster-slot-stats-enabled": ("yes",),
    "lazyfree-lazy-user-del": ("yes",),
    "lazyfree-lazy-expire": ("yes",),
    "repl-diskless-sync": ("no",),
    "repl-diskless-load": ("swapdb", "on-empty-db"),
    "repl-backlog-size": ("16kb",),
    "rdbcompression": ("no",),
    "appendonly": ("yes",),
    "shutdown-on-sigterm": ("failover",),
    "slowlog-log-slower-than": ("0",),
}


class Operations(Operator):
    """The operations, by the names that plans use."""

    random: Random

    def create_cluster(self) -> None:
        world, features = self.world, self.world.features
        world.start(world.oracle)
        for _ in range(features.shards * (1 + features.replicas)):
            self._start_new_host(features.upgrade_from)
        self.run_tool("create", *world.hosts, "--replicas", features.replicas, "--allow-few")
        for host in world.hosts:
            host.is_member = True
        self.wait_until_healthy()
        self._broadcast("FUNCTION", "LOAD", build_library(0))

    def add_empty_shard(self) -> None:
        primary = self._add_node()
        for _ in range(self.world.features.replicas):
            self._add_node("--replica-of", primary)

    def add_spare_replica(self) -> None:
        self._add_node("--replica-of", self.list_primaries()[0])

    def _start_new_host(self, checkout: str = "", *, was_used: bool = False) -> Host:
        host = self.world.create_host()
        if was_used:
            self._use_alone(host)
        host.checkout = checkout
        self.world.start(host)
        host.node_id = self.world.call(host, "CLUSTER", "MYID").decode()
        return host

    def _use_alone(self, host: Host) -> None:
        """Leave on `host` the files of a standalone node with no keys, and more changes of indexes than the cluster."""
        world = self.world
        world.start(host, "--cluster-enabled", "no", "--sync-eligible", "no")
        changes = [("FT.CREATE", "former", "SCHEMA", "a", "TAG"), ("FLUSHALL",)] * (world.counts["changes of indexes"] + 30)
        for request in changes[: self.random.choice((None, -1))]:
            world.call(host, *request)
        if "appendonly" in world.settings and self.random.random() < 0.8:  # Only a snapshot stores the catalog's version.
            world.call(host, "BGREWRITEAOF")
            world.actors.poll(lambda: world.read_info(host, "persistence")["aof_rewrite_in_progress"] == "0", 30, 0.1)
        world.stop([host])

    def _broadcast(self, *request: bytes | str | int) -> None:
        """Run a command on the oracle and on every primary, including those without slots."""
        ids = {node.id for node in self.observed.primaries}
        for host in (self.world.oracle, *(host for host in self.world.list_members() if host.node_id in ids)):
            self.world.call(host, *request)

    def _list_stopped(self) -> list[Host]:
        return [host for host in self.world.hosts if host.is_member and not host.is_running]

    def start_stopped_nodes(self) -> None:
        """Start the members that earlier operations have left down, and wait for them."""
        if stopped := self._list_stopped():
            for host in stopped:
                self.world.start(host)
            self.wait_until_healthy()

    def _choose_replicated_primary(self) -> Host | None:
        candidates = [host for host in self.list_primaries() if self.list_replicas(host)]
        return self.random.choice(candidates) if candidates else None

    def _slow_down_data_links(self, longest_ms: int = 300) -> None:
        """Sometimes delay replication and migration, until the operation has ended."""
        delay_ms = self.random.choice((0, 10, 60, longest_ms))
        if delay_ms == longest_ms:
            self.world.slowest_links_until_s = float("inf")
        self.world.note(f"data links are delayed by {delay_ms} ms")
        self.world.platform.delay_data_links(delay_ms, only_new=delay_ms > 100 or self.random.random() < 0.5)

    # Moving slots -----------------------------------------------------------------------------------------------------

    def _choose_move(self) -> tuple[Host, Host, list[int]] | None:
        """Return a source, a target and some of the source's slots that hold the clients' keys."""
        self.start_stopped_nodes()
        primaries, used = self.list_primaries(), {key_slot(tag) for tag in self.world.tags}
        sources = {host: sorted(used.intersection(self.list_owned_slots(host))) for host in primaries}
        if len(primaries) < 2 or not used:
            return None
        source = self.random.choice([host for host in primaries if sources[host]])
        target = self.random.choice([host for host in primaries if host is not source])
        return source, target, [slot for slot in sources[source] if self.random.random() < 0.8] or sources[source]

    def _reshard(self, method: str) -> bool:
        if (move := self._choose_move()) is None:
            return False
        source, target, slots = move
        self._slow_down_data_links()
        options = ("--ranges", ",".join(map(str, slots)), "--method", method, "--pipeline", self.random.choice((1, 5, 100)))
        self.run_tool("reshard", source, "--to", target, *options)
        return True

    def migrate_atomically(self) -> bool:
        return self._reshard("atomic")

    def migrate_key_by_key(self) -> bool:
        return self._reshard("classic")

    def move_there_and_back(self) -> bool:
        """Move slots away and back by any two methods, and then take the node in the middle out of service."""
        if (move := self._choose_move()) is None or len(move[2]) == len(self.list_owned_slots(move[0])):
            return False
        source, middle, slots = move
        for first, second in ((source, middle), (middle, source)):
            method = self.random.choice(("atomic", "classic"))
            self.run_tool("reshard", first, "--to", second, "--ranges", ",".join(map(str, slots)), "--method", method)
        if self._survives_kill(middle) and self._begin_fault():
            return self._restart([middle], signal.SIGKILL)
        return self._restart([middle])

    def import_atomically(self) -> bool:
        """Move slots with the command of Redis 8, which the target receives."""
        if (move := self._choose_move()) is None:
            return False
        world, (source, target, slots) = self.world, move
        self._slow_down_data_links()
        ranges = [end for slot in slots for end in (slot, slot)]
        task = world.call(target, "CLUSTER", "MIGRATION", "IMPORT", *ranges)

        def read_status() -> list[bytes]:
            return world.call(target, "CLUSTER", "MIGRATION", "STATUS", "ID", task)[0]

        if not world.actors.poll(lambda: b"completed" in read_status(), 40, 0.1):
            raise Finding("import failed", str(read_status()))
        self.wait_until_healthy()
        world.call(source, "TRIMSLOTS", "RANGES", len(slots), *ranges)
        return True

    def rebalance(self) -> bool:
        self.start_stopped_nodes()
        if len(primaries := self.list_primaries()) < 2:
            return False
        self._slow_down_data_links()
        weight = f"{self.random.choice(primaries).node_id}={self.random.choice((0.3, 2))}"
        self.run_tool("rebalance", primaries[0], "--weight", weight, "--method", "atomic")
        return True

    # Changing roles and members ---------------------------------------------------------------------------------------

    def _promote(self, replicas: list[Host]) -> bool:
        world = self.world
        self._slow_down_data_links()
        for replica in replicas:
            world.note(f"CLUSTER FAILOVER on {replica.name}")
            world.call(replica, "CLUSTER", "FAILOVER")
        for replica in replicas:
            if not world.actors.poll(lambda one=replica: world.call(one, "ROLE")[0] == b"master", 12, 0.1):
                raise Finding("failover failed", replica.name)
        return bool(replicas)

    def fail_over(self) -> bool:
        if (primary := self._choose_replicated_primary()) is None:
            return False
        replica = self.random.choice(self.list_replicas(primary))
        if self._list_stopped() or self.random.random() < 0.5:
            return self._promote([replica])
        self._slow_down_data_links()
        self.run_tool("failover", primary, replica)
        return True

    def fail_over_all_shards(self) -> bool:
        shards = [self.list_replicas(primary) for primary in self.list_primaries()]
        return self._promote([self.random.choice(replicas) for replicas in shards if replicas])

    def _add_node(self, *options: object, was_used: bool = False) -> Host:
        self.start_stopped_nodes()
        host = self._start_new_host(was_used=was_used)
        self.run_tool("add-node", host, self.world.list_members()[0], *options)
        self.world.begin_absence(host)
        host.is_member = True
        self.wait_until_healthy()
        return host

    def add_replica(self) -> bool:
        # The round trip of a replica that joins the in-sync set must be below `MAX_JOINING_LAG_MS`.
        self._slow_down_data_links(150 if self.world.is_synchronous else 300)
        self._add_node("--replica")
        return True

    def add_primary(self, *, was_used: bool = False) -> bool:
        host = self._add_node(was_used=was_used)
        self.run_tool("rebalance", host, "--use-empty-primaries", "--method", "atomic")
        return True

    def add_used_primary(self) -> bool:
        return self.add_primary(was_used=True)

    def detach_replica(self) -> bool:
        """Make a replica an empty primary, which may get a replica and fail over. Then give it slots, or send it back."""
        self.start_stopped_nodes()
        if (primary := self._choose_replicated_primary()) is None:
            return False
        world, host = self.world, self.random.choice(self.list_replicas(primary))
        world.note(f"CLUSTER REPLICATE NO ONE on {host.name}")
        world.begin_absence(host)
        world.call(host, "CLUSTER", "REPLICATE", "NO", "ONE")
        if left := world.call(host, "DBSIZE"):
            raise Finding("keys left behind", f"{host.name} has {left} keys")
        self.wait_until_healthy()
        if self.random.random() < 0.3:
            world.call(host, "CLUSTER", "REPLICATE", primary.node_id)
            return True
        world.call(host, "FUNCTION", "RESTORE", world.call(world.oracle, "FUNCTION", "DUMP"))
        if self.random.random() < 0.5:
            self._promote([self._add_node("--replica-of", host)])
            self.wait_until_healthy()
        self.run_tool("rebalance", host, "--use-empty-primaries", "--method", "atomic")
        return True

    def remove_node(self) -> bool:
        self.start_stopped_nodes()
        world, primaries = self.world, self.list_primaries()
        if not (candidates := [host for host in world.list_members() if [host] != primaries]):
            return False
        host = self.random.choice(candidates)
        world.begin_absence(host)
        host.is_member = False
        self.run_tool("del-node", world.list_members()[0], host, "--evacuate", "--method", "atomic")
        world.stop([host])
        return True

    # Replication and files --------------------------------------------------------------------------------------------

    def _close_links(self, *preparation: str) -> bool:
        if (primary := self._choose_replicated_primary()) is None:
            return False
        self._slow_down_data_links()
        self.world.note(f"close the replication links of {primary.name}")
        if preparation:
            self.world.call(primary, *preparation)
        self.world.call(primary, "CLIENT", "KILL", "TYPE", "replica")
        self.world.actors.sleep(0.5)
        return True

    def close_replication_links(self) -> bool:
        return self._close_links()

    def delay_input(self) -> bool:
        """Make one node slow and one lag for a moment, while all record their requests and stop at one of them."""
        world, random, members = self.world, self.random, self.world.list_members()
        if not world.features.rehearse:
            return False
        slow, lagging = random.choice(members), random.choice(members)
        world.note(f"{slow.name} is slow, and {lagging.name} lags")
        world.trace_path.write_bytes(b"")
        stop, counter = Breakpoint(outcome=random.choice((None, *RequestOutcome))), random.getrandbits(32)
        for host in members:
            world.call(host, "REHEARSE", "RECORD")
            world.call(host, "REHEARSE", "TRACE", "START")
            world.call(host, "REHEARSE", "TRACE", "BREAK", counter, msgspec.json.encode(stop))
        world.call(slow, "REHEARSE", "SLOW", random.choice((1, 20)), *random.choice(((), ("PEERS",))))
        world.call(lagging, "REHEARSE", "LAG", 1)
        world.actors.sleep(random.choice((0.1, 0.4)))
        world.call(lagging, "REHEARSE", "LAG", 0)
        world.actors.sleep(0.5)
        world.call(slow, "REHEARSE", "SLOW", 0)
        for host in members:
            world.call(host, "REHEARSE", "TRACE", "END")
        if (stops := world.trace_path.read_bytes().count(b'{"type":"Stopped"')) > 1:
            raise Finding("several requests stopped at one breakpoint", "")
        world.note(f"{stops} request stopped at the breakpoint")
        if not sum(len(world.call(host, "REHEARSE", "RECENT")) for host in members):
            raise Finding("no request was recorded", "")
        return True

    def force_full_sync(self) -> bool:
        return self._close_links("DEBUG", "CHANGE-REPL-ID")

    def rewrite_files(self) -> bool:
        request = ("BGREWRITEAOF",) if "appendonly" in self.world.settings else ("BGSAVE", "SCHEDULE")
        for host in self.world.list_members():
            (reply,) = self.world.get_admin_connection(host).call_many([request])
            if isinstance(reply, ErrorReply) and "in progress" not in str(reply):
                raise Finding("refused request", f"{host.name} answered {request} with {reply}")
        return True

    # Restarts ---------------------------------------------------------------------------------------------------------

    def _stop(self, hosts: list[Host], number: int = signal.SIGTERM, gap_s: float = 0.0) -> None:
        primaries = set(self.list_primaries())
        self.world.may_be_down |= not primaries.isdisjoint(hosts)
        if 2 * len(primaries - {*hosts}) <= len(primaries):
            self.world.on_majority_lost()
        self.world.stop(hosts, number, gap_s)

    def _can_be_replaced(self, primary: Host) -> bool:
        return len(self.list_primaries()) > 2 and bool(self.list_replicas(primary))

    def stop_node(self) -> bool:
        """Shut a node down, and leave it down during the following operations if the cluster can do without it."""
        primaries = self.list_primaries()
        spare = [host for host in self.world.list_members() if host not in primaries or self._can_be_replaced(host)]
        if not spare:
            return False
        self._stop([self.random.choice(spare)])
        return True

    def hand_over_past_stalled_replica(self) -> bool:
        """Suspend one of a primary's replicas, and shut the primary down. It must hand over to another replica."""
        world = self.world
        if (primary := self._choose_replicated_primary()) is None or len(replicas := self.list_replicas(primary)) < 2:
            return False
        stalled = replicas.pop(self.random.randrange(len(replicas)))
        world.call(primary, "CONFIG", "SET", "shutdown-on-sigterm", "failover")
        with world.stop_clients(), world.hold_clock():
            world.note(f"pause {stalled.name}")
            world.platform.send_signal(stalled, signal.SIGSTOP)
            world.begin_absence(stalled)
            world.stop([primary])
            if not any(world.call(host, "ROLE")[0] == b"master" for host in replicas):
                raise Finding("failover failed", f"{primary.name} has exited without a successor")
            world.platform.send_signal(stalled, signal.SIGCONT)
            self.start_stopped_nodes()
        return True

    def _restart(
        self, hosts: list[Host], number: int = signal.SIGTERM, *, has_new_addresses: bool = False, is_upgrade: bool = False
    ) -> bool:
        world, random = self.world, self.random
        self._stop(random.sample(hosts, len(hosts)), number, random.choice((0, 0.05, 0.3)))
        world.actors.sleep(random.choice((0.1, 1.0, 2.0 * world.node_timeout_s)))
        stopped = self._list_stopped()
        for host in random.sample(stopped, len(stopped)):
            if has_new_addresses:
                host.ip, host.port = world.platform.assign_address(host.name)
            if is_upgrade:
                host.checkout = ""
            world.start(host)
            world.actors.sleep(random.choice((0, 0, 0.4)))
        return True

    def restart_each_node(self) -> bool:
        self.start_stopped_nodes()
        for host in self.world.list_members():
            self._restart([host], is_upgrade=True)
            self.wait_until_healthy()
        return True

    upgrade_each_node = restart_each_node

    def restart_primary(self) -> bool:
        """Restart a primary, sometimes while the writes of the other shards wait for slow replicas."""
        self.start_stopped_nodes()
        self._slow_down_data_links()
        return self._restart([self.random.choice(self.list_primaries())])

    def restart_all_nodes(self) -> bool:
        return self._restart(self.world.list_members())

    def change_addresses(self) -> bool:
        if not self.world.features.hostnames:
            return False
        members = self.world.list_members()
        return self._restart(self.random.choice((members, members, members[-1:])), has_new_addresses=True)

    # Settings and whole-cluster commands ------------------------------------------------------------------------------

    def _set_everywhere(self, name: str, value: str) -> bool:
        self.world.note(f"CONFIG SET {name} {value}")
        self.world.settings[name] = value
        for host in self.world.list_members():
            self.world.call(host, "CONFIG", "SET", name, value)
            self.world.actors.sleep(self.random.choice((0, 0.2)))
        return True

    def change_setting(self) -> bool:
        for name in self.random.sample(sorted(_SETTINGS), 3):
            if not (name == "notify-keyspace-events" and self.world.features.keyspace_events):
                self._set_everywhere(name, self.random.choice(_SETTINGS[name]))
        return True

    def turn_on_sync_mode(self) -> bool:
        if self.world.is_synchronous:
            return False
        self._set_everywhere("sync-eligible", "yes")
        if len(self.list_primaries()) < 3 and self._list_stopped():  # A majority needs the shard of the stopped node.
            self.world.actors.sleep(3)
            self.start_stopped_nodes()
        return True

    def delete_all_keys(self) -> bool:
        world, command = self.world, self.random.choice(("FLUSHALL", "FLUSHDB", "CLUSTER FLUSHSLOT"))
        mode = self.random.choice(("SYNC", "ASYNC"))
        with world.stop_clients():
            if command != "CLUSTER FLUSHSLOT":
                self._broadcast(command, mode)
                return True
            for host in self.list_primaries():
                for slot in sorted({key_slot(tag) for tag in world.tags}.intersection(self.list_owned_slots(host))):
                    world.call(host, "CLUSTER", "FLUSHSLOT", slot, mode)
            world.call(world.oracle, "DEL", "none", *world.call(world.oracle, "KEYS", "*"))  # The indexes stay.
        return True

    def replace_functions(self) -> bool:
        with self.world.stop_clients():
            self._broadcast("FUNCTION", "LOAD", "REPLACE", build_library(self.random.randrange(1000)))
            payload = self.world.call(self.world.oracle, "FUNCTION", "DUMP")
            self._broadcast("FUNCTION", *self.random.choice((("FLUSH",), ("DELETE", "generated"))))
            self._broadcast("FUNCTION", "RESTORE", payload)
        return True

    def write_large_value(self) -> bool:
        """Write and delete a value that is larger than the backlog, and that makes buffers grow."""
        client = ComparingClient(self.world, self.random)
        value = self.random.randbytes(1 << 20) * (24 if self.world.features.processes else 2)
        client.execute(build_single("SET", "large", value, "EX", 900), build_single("STRLEN", "large"))
        client.execute(build_single("DEL", "large"))
        client.close()
        return True

    def reach_maxmemory(self) -> bool:
        host = self.random.choice(self.list_primaries())
        with self.world.stop_clients(), self.world.hold_clock():
            MemoryPressure(self.world, host, self.list_owned_slots(host), self.random).apply()
        return True

    # Faults, for the synchronous mode ---------------------------------------------------------------------------------

    def _begin_fault(self) -> bool:
        if not self.world.features.sync:
            return False
        self.start_stopped_nodes()
        self.world.may_be_uncommitted = self.world.may_be_down = True
        for host in self.world.list_members():
            self.world.begin_absence(host)
        return True

    def _survives_kill(self, host: Host) -> bool:
        """Return whether the promise of the synchronous mode covers a crash of `host`."""
        return bool(self.world.features.appendfsync) or host not in self.list_primaries() or self._can_be_replaced(host)

    def _wait_during_fault(self) -> None:
        self.world.actors.sleep(self.random.choice((0.2, 0.7, 1.2, 3.0)) * self.world.node_timeout_s)

    def kill_node(self) -> bool:
        self.start_stopped_nodes()
        candidates = list(filter(self._survives_kill, self.world.list_members()))
        return bool(candidates) and self._begin_fault() and self._restart([self.random.choice(candidates)], signal.SIGKILL)

    def kill_all_nodes(self) -> bool:
        if not (self.world.features.appendfsync and self._begin_fault()):
            return False
        return self._restart(self.world.list_members(), signal.SIGKILL)

    def kill_during_handover(self) -> bool:
        """Kill a node that takes part in an atomic migration or a planned failover."""
        if not (self.world.features.appendfsync and self._begin_fault()):
            return False
        world, move, primary = self.world, self._choose_move(), self._choose_replicated_primary()
        self._slow_down_data_links()
        if move is not None and (primary is None or self.random.random() < 0.6):
            *parties, slots = move
            ranges = (end for slot in slots for end in (slot, slot))
            world.note(f"CLUSTER MIGRATESLOTS from {parties[0].name} to {parties[1].name}")
            world.call(parties[0], "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *ranges, "NODE", parties[1].node_id)
        elif primary is not None:
            parties = [primary, self.random.choice(self.list_replicas(primary))]
            world.note(f"CLUSTER FAILOVER on {parties[1].name}")
            world.call(parties[1], "CLUSTER", "FAILOVER")
        else:
            return False
        world.actors.sleep(self.random.random() * self.random.choice((0.01, 0.1, 1.5)))
        self._restart([self.random.choice(parties)], signal.SIGKILL)
        world.actors.sleep(3 * world.node_timeout_s)  # The interrupted operation may yet time out.
        return True

    def pause_node(self) -> bool:
        if not self._begin_fault():
            return False
        world = self.world
        host = self.random.choice(world.list_members())
        world.note(f"pause {host.name}")
        with world.hold_clock():  # A stopped process cannot receive the time.
            world.platform.send_signal(host, signal.SIGSTOP)
            self._wait_during_fault()
            world.platform.send_signal(host, signal.SIGCONT)
        world.actors.sleep(world.node_timeout_s)
        return True

    def partition_nodes(self) -> bool:
        """Separate one node from some or all others. The clients reach all nodes."""
        if len(self.world.list_members()) < 2 or not self._begin_fault():
            return False
        world, network, members = self.world, self.world.platform.network, self.world.list_members()
        host, *others = self.random.sample(members, self.random.choice((2, len(members), len(members))))
        world.note(f"partition {host.name} from {' '.join(other.name for other in others)}")
        with network.partition(host.ip, [other.ip for other in others]):
            self._wait_during_fault()
        world.actors.sleep(world.node_timeout_s)
        return True

    def lose_flush(self) -> bool:
        """Send FLUSHALL to the owner of slot 0 while it is partitioned, and keep it so until it has been replaced."""
        self.start_stopped_nodes()
        world, owner = self.world, next(host for host in self.list_primaries() if 0 in self.list_owned_slots(host))
        if not (self._can_be_replaced(owner) and self._begin_fault()):
            return False
        others, replicas = [host.ip for host in world.hosts if host is not owner], self.list_replicas(owner)
        with world.stop_clients():
            world.note(f"partition {owner.name}, and send it FLUSHALL")
            with world.platform.network.partition(owner.ip, others), closing(world.connect(owner, "admin")) as connection:
                connection.send([("FLUSHALL",)])
                if not world.actors.poll(lambda: any(world.call(one, "ROLE")[0] == b"master" for one in replicas), 30, 0.2):
                    raise Finding("failover failed", f"no replica replaces {owner.name}")
            world.actors.sleep(world.node_timeout_s)
        return True
