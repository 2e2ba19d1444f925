"""Steps that kill and start the nodes of one shard again and again, in overlapping and in operator plans.

Each starts on a healthy asynchronous cluster, and ends with all nodes running. One that does not apply returns False.
"""

from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from random import Random

from hashslot.cluster.slots import key_slot
from hashslot.verify.history import Action
from tests.support.simulated.hosts import Host
from tests.system.generated.connection import PATIENCE_S, ConnectionLost
from tests.system.generated.plan import choose_names
from tests.system.generated.recorded_clients import KEYS, REPLY_TIMEOUT_S, RecordedClient
from tests.system.generated.world import World

_MOVES = {"kill": 4, "kill shard": 2, "kill all": 1, "start": 7, "save": 2, "lag": 2}
_PAUSES = (0.01, 0.1, 0.5, 1.5, 1.5, 3)
"""The times between two moves, in node timeouts."""


class RestartSequences:
    """The steps, by the names that plans use. `kill` and `start` are those of the plan's kind."""

    def __init__(
        self, world: World, client: RecordedClient, kill: Callable[[list[Host]], None], start: Callable[[Host], None]
    ) -> None:
        self._world = world
        self._platform = world.platform
        self._client = client
        self._kill = kill
        self._start = start
        self._key = KEYS[0]
        self._shard: list[Host] = []
        """The hosts of the key's shard, beginning with its primary at the start of the step."""
        self._partitions = ExitStack()

    def take(self, name: str, random: Random) -> bool:
        """Run the step `name` on the shard of a random key."""
        world = self._world
        self._key = random.choice(KEYS)
        members = [host for host in world.hosts if host.is_member]
        primary = self._find_server(members)
        if primary is None or world.is_synchronous or members != world.list_members():
            return False
        replica_ids = {replica.id for replica in self._platform.get_cluster_view(primary).myself.replicas}
        self._shard = [primary, *(host for host in members if host.node_id in replica_ids)]
        if len(self._shard) < 2:
            return False
        with self._partitions:
            is_complete = getattr(self, name)(random)
        for host in random.sample(members, len(members)):
            if not host.is_running:
                self._start(host)
                self._wait(random.choice((0, 0, 0.5, 2)))
        self._platform.load_delays_s.clear()
        world.actors.poll(lambda: not any(map(self._platform.is_loading, members)), PATIENCE_S)
        return is_complete

    def _find_server(self, hosts: Sequence[Host]) -> Host | None:
        """Return the one of `hosts` that runs and serves the key."""
        for host in hosts:
            view = self._platform.get_cluster_view(host)
            if host.is_running and view.ok and view.served_slots[key_slot(self._key.encode())]:
                return host
        return None

    def _wait(self, timeouts: float) -> None:
        self._world.actors.sleep(timeouts * self._world.node_timeout_s)

    def _wait_for_failover(self) -> Host | None:
        """Return the replica that has replaced the shard's primary, or None if the cluster elects none."""
        self._world.actors.poll(lambda: self._find_server(self._shard[1:]), 4 * self._world.node_timeout_s + 2)
        return self._find_server(self._shard[1:])

    def _write(self, count: int) -> None:
        """Try `count` appends to the key, as long as a host serves it."""
        for _ in range(count):
            if host := self._find_server(self._shard):
                self._client.attempt(Action.APPEND, self._key, host=host)
                self._world.actors.sleep(0.002)

    def _send(self, host: Host, *request: str) -> None:
        """Send a request that may fail, as it does while `host` loads."""
        world = self._world
        world.note(f"send {' '.join(request)} to {host.name}")
        with suppress(ConnectionLost), closing(world.connect(host, "admin", timeout_s=REPLY_TIMEOUT_S)) as connection:
            connection.call_many([request])

    def _make_lag(self, primary: Host, replicas: Sequence[Host]) -> None:
        """Keep the stream of `primary` from its `replicas`, until `_partitions` is closed."""
        self._world.note(f"partition {primary.name} from {' '.join(host.name for host in replicas)}")
        self._partitions.enter_context(self._platform.network.partition(primary.ip, [host.ip for host in replicas]))
        self._send(primary, "CLIENT", "KILL", "TYPE", "replica")

    def _end_lag(self) -> None:
        """Heal the partitions of `_make_lag`."""
        self._world.note("heal the partitions within the shard")
        self._partitions.close()

    # Random sequences -------------------------------------------------------------------------------------------------

    def restart_repeatedly(self, random: Random) -> bool:
        """Kill hosts, start them one at a time, and make their copies differ in between. Some load slowly."""
        world = self._world
        for move in ("save", "lag", *choose_names(random, _MOVES, random.randint(5, 10))):
            running = [host for host in self._shard if host.is_running]
            stopped = [host for host in world.hosts if host.is_member and not host.is_running]
            primary = self._find_server(self._shard)
            if stopped and (move == "start" or not running):
                host = random.choice(stopped)
                self._platform.load_delays_s[host] = random.choice((0, 0, 0, 0.3, 2)) * world.node_timeout_s
                self._start(host)
            elif move == "save":
                self._send(random.choice(running), "SAVE")
            elif move == "lag" and primary is not None:
                self._make_lag(primary, random.sample([host for host in self._shard if host is not primary], 1))
                self._write(random.choice((3, 30)))
                continue
            elif move.startswith("kill"):
                victim = primary if primary is not None and random.random() < 0.7 else random.choice(running)
                self._kill({"kill": [victim], "kill shard": running, "kill all": world.list_members()}[move])
            self._end_lag()
            self._wait(random.choice(_PAUSES))
            self._write(random.choice((0, 3)))
        return True

    # Sequences that random ones rarely reach --------------------------------------------------------------------------

    def restart_with_abandoned_history(self, random: Random) -> bool:
        """Restart a replaced primary with a longer file than its successor's, twice, so that it never syncs."""
        primary, *replicas = self._shard
        self._make_lag(primary, replicas)
        self._write(100)
        self._send(primary, "SAVE")
        self._kill([primary])
        self._end_lag()
        if (successor := self._wait_for_failover()) is None:
            return False
        self._write(5)
        self._send(successor, "SAVE")
        self._kill(replicas)
        self._start(primary)
        self._wait(1)
        self._kill([primary])
        return True

    def start_primary_long_before_its_voters(self, random: Random) -> bool:
        """Kill all hosts while a replica has the newest snapshot. Start its primary, then the replica, then the others."""
        primary, replica, *_ = self._shard
        self._send(primary, "SAVE")
        self._write(20)
        self._wait(0.5)
        self._send(replica, "SAVE")
        self._kill(self._world.list_members())
        for host in (primary, replica):
            self._start(host)
            self._wait(random.uniform(2, 3))
        return True

    def restart_successor_with_older_snapshot(self, random: Random) -> bool:
        """Kill a primary that has saved all its data, and then its successor, which has not. Start the former first."""
        primary, *replicas = self._shard
        for replica in replicas:
            self._send(replica, "SAVE")
        self._write(20)
        self._wait(0.5)
        self._send(primary, "SAVE")
        self._kill([primary])
        if self._wait_for_failover() is None:
            return False
        self._kill(replicas)
        self._start(primary)
        self._wait(random.uniform(1.5, 3))
        return True
