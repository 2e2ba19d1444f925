"""The servers and the commands of one run."""

import signal
import time
from contextlib import ExitStack
from random import Random

import redis
from redis.crc import key_slot

from tests.support.faults.clocks import SteppedClock
from tests.support.patience import scale_timeout
from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.forked import fork
from tests.support.processes.polling import until
from tests.support.processes.ports import free_port
from tests.support.processes.servers import launch, spawn_locally


class World(ExitStack):
    """Holds what a run has started. `faults` are the events after which a command may fail."""

    def __init__(self, seed, directory):
        super().__init__()
        self.random, self.directory = Random(seed), directory
        self.events, self.faults, self.commands = [], [], []

    def note(self, event, *, is_fault=False):
        self.events.append(event)
        if is_fault:
            self.faults.append(event)

    def chance(self, probability):
        return self.random.random() < probability

    def create_clock(self):
        return SteppedClock(self.create_directory())

    def create_directory(self):
        (path := self.directory / f"d{len(list(self.directory.iterdir()))}").mkdir()
        return path

    def start(self, *arguments):
        """Start `hashslot cluster` with `arguments`."""
        self.commands.append(command := Command(arguments, self.create_directory() / "output"))
        self.callback(command.stop, signal.SIGKILL)
        return command

    def run(self, *arguments):
        return self.start(*arguments).wait()

    def describe(self):
        outputs = [f"$ {' '.join(each.arguments)}\n{each.output[-900:]}" for each in self.commands[-3:]]
        return "\n".join([", ".join(self.events), *outputs])


class Command:
    """A process of `hashslot cluster`."""

    def __init__(self, arguments, path):
        self.arguments, self._path = ["cluster", *map(str, arguments)], path
        path.touch()
        self._process = fork(self.arguments, path, TMPDIR=str(path.parent))

    @property
    def output(self):
        return self._path.read_text(errors="replace")

    @property
    def is_running(self):
        return self._process.poll() is None

    def wait(self):
        return self._process.wait(scale_timeout(90))

    def send_signal(self, number):
        if self.is_running:
            self._process.send_signal(number)

    def stop(self, number):
        """Send the signal `number`, and return the exit status."""
        self.send_signal(number)
        return self.wait()


class Servers:
    """A source or a target. Each subclass has its `primaries`, and the `address` for the commands."""

    def send(self, database, name, key, *arguments):
        with self.find_owner(key).connect(db=database) as client:
            return client.execute_command(name, key, *arguments)

    def find_owner(self, key):
        return self.primaries[0]

    def send_to_first(self, *request):
        return self.primaries[0].execute(*request)

    def send_to_all(self, *request):
        for server in self.primaries:
            server.execute(*request)

    def count_keys(self):
        return sum(database["keys"] for server in self.primaries for database in server.info("keyspace").values())


class Standalone(Servers):
    """One server, which may get a replica."""

    is_cluster = False

    def __init__(self, world, kind, *options, spawn=spawn_locally):
        self._world, self.kind, self._spawn = world, kind, spawn
        self._options = ["--save", "", "--repl-diskless-sync-delay", "0", *options]
        self.primaries, self.replica = [self._launch(world.create_directory(), free_port())], None
        self.address = self.primaries[0].address

    def _launch(self, directory, port, *options):
        server = launch(self.kind, directory, port, [*self._options, *options], spawn=self._spawn)
        self._world.enter_context(server).until(server.is_ready, "ready")
        return server

    def add_replica(self):
        primary = self.primaries[0]
        self.replica = self._launch(
            self._world.create_directory(), free_port(), "--replicaof", primary.host, str(primary.port)
        )
        self.replica.until_in_sync()

    def restart(self):
        self.primaries[0].kill()
        self.primaries = [self._launch(self.primaries[0].directory, self.primaries[0].port)]

    @property
    def can_fail_over(self):
        return self.replica is not None

    def fail_over(self):
        self.replica.until_caught_up(self.primaries[0])
        self.primaries[0].kill()
        self.primaries, self.replica = [self.replica], None
        self.send_to_first("REPLICAOF", "NO", "ONE")
        self.address = self.primaries[0].address


class Cluster(Servers):
    """Two shards of hashslot, whose nodes are 0 and 2, and 1 and 3."""

    is_cluster, kind = True, "hashslot"

    def __init__(self, world, *, has_replicas, spawn=spawn_locally, **settings):
        self._world, self.can_fail_over = world, has_replicas
        kinds, slots = ["hashslot"] * (4 if has_replicas else 2), [(0, 8191), (8192, 16383)]
        self.nodes = ProcessCluster(
            world.create_directory(), kinds, primaries=2, slots=slots, settings=settings, timeout_ms=10_000
        )
        self.nodes._choose_spawn = lambda _: spawn
        world.enter_context(self.nodes)
        self.primary_keys, self._first_of_second = [0, 1], 8192
        self.settle()

    @property
    def primaries(self):
        return [self.nodes.nodes[key] for key in self.primary_keys]

    @property
    def address(self):
        return self.primaries[0].address

    def find_owner(self, key):
        return self.primaries[key_slot(key) >= self._first_of_second]

    def settle(self):
        """Wait until all nodes serve, agree on the primaries, and have their primary's writes."""
        expected = {self.nodes.ids[key] for key in self.primary_keys}

        def agrees(server):
            owners = [fields for fields in server.read_cluster_nodes() if fields[8:]]
            return {fields[0] for fields in owners} == expected and len({fields[6] for fields in owners}) == 2

        until(lambda: all(map(agrees, self.nodes.servers)), "agreed", 60, details=self.nodes.log_tails)
        self.nodes.until_healthy(60)
        for key in self.primary_keys if self.can_fail_over else ():
            self.nodes.nodes[key ^ 2].until_caught_up(self.nodes.nodes[key])

    def fail_over(self, shard=None):
        """Let a replica take over in an orderly way."""
        shard = self._world.random.randrange(2) if shard is None else shard
        self.settle()
        self.primary_keys[shard] ^= 2
        self.nodes.execute(self.primary_keys[shard], "CLUSTER", "FAILOVER")
        self.settle()

    def replace_primary(self, shard, meanwhile=lambda: None, *, loses_files=False):
        """Kill a primary, let its replica take over, call `meanwhile`, and start the old primary again."""
        self.settle()
        old, other = self.primary_keys[shard], self.primaries[1 - shard]
        self.nodes.kill(old)
        time.sleep(self._world.random.choice((0, 1.1)))  # The time without a primary may have the start of a second.
        self.primary_keys[shard] ^= 2
        self.nodes.execute(old ^ 2, "CLUSTER", "FAILOVER", "TAKEOVER")
        new_id = self.nodes.ids[old ^ 2]
        until(lambda: any(fields[0] == new_id and fields[8:] for fields in other.read_cluster_nodes()), "promoted", 60)
        for server in self.primaries:
            server.until(lambda server=server: _serves(server), "serving", 60)
        meanwhile()
        if loses_files:
            self.nodes.delete_data(old)
        self.nodes.restart(old)
        self.settle()

    def restart(self):
        """Kill all nodes, and start them again with their files. Without replicas, the primaries stay the same."""
        self.nodes.restart(*self.nodes.all)
        self.settle()

    def move_slots(self, *, is_source=True):
        """Move 500 slots from the second shard to the first, and return the method.

        MIGRATE sends TTLs, so expiry times grow by its latency, as on Redis. A source gets the model's times back.
        """
        second = self.primaries[1]
        expiry_times = {key: second.client.pexpiretime(key) for key in second.client.scan_iter()} if is_source else {}
        first, target = self._first_of_second, self.nodes.ids[self.primary_keys[0]]
        method = self._world.random.choice(("atomic", "classic"))
        count = 500 if method == "atomic" else 40
        options = "--ranges", f"{first}-{first + count - 1}", "--to", target, "--method", method, "--yes"
        assert self._world.run("reshard", self.address, *options) == 0, self._world.describe()
        self._first_of_second += count
        self.settle()
        for key, time_ms in expiry_times.items():
            if method == "classic" and time_ms > 0 and self.find_owner(key) is not second:
                self.send(0, "PEXPIREAT", key, time_ms)
        return method


def _serves(server):
    try:
        return server.client.dbsize() >= 0 and server.client.cluster("INFO")["cluster_state"] == "ok"
    except redis.ResponseError:
        return False
