"""Runs of `restore` from a running server, with and without `--follow`."""

import signal
from itertools import count

from tests.support.processes.polling import until
from tests.support.processes.servers import spawn_locally
from tests.system.restores import model
from tests.system.restores.model import Application, Data
from tests.system.restores.world import Cluster, Standalone

NO_REPLICATION = ("--rename-command", "PSYNC", "", "--rename-command", "SYNC", "")
LARGE_VALUES = [b"large:%d" % number for number in range(60)]


class CopyRun:
    def __init__(self, world, *, follows):
        self.world, self.follows, self.random = world, follows, world.random
        self.options, self.command = ["--yes", *(["--follow"] if follows else [])], None
        self.foreign, self.last_copy, self._ticks = Data(), None, count()
        self.has_prefix = self.has_tag = self.has_neighbour = False
        self._start_source()
        self._start_target()
        self._choose_options()

    def _start_source(self):
        world, options = self.world, ()
        kind = self.random.choice(("hashslot", "hashslot", "redis", "redis8", "valkey", "cluster"))
        if not self.follows and kind != "cluster" and world.chance(0.6):
            options = NO_REPLICATION
            world.note("source refuses PSYNC")
        self.is_scanned = bool(options)
        world.note(f"from {kind}")
        self.source = (
            Cluster(world, has_replicas=world.chance(0.5)) if kind == "cluster" else Standalone(world, kind, *options)
        )
        if kind != "cluster" and not options and world.chance(0.4):
            self.source.add_replica()
        self.has_prefix = kind != "cluster" and world.chance(0.4)
        self.application = Application(self.random, self.source, (0, 1) if self.has_prefix else (0,))
        self.application.write(60)
        for _ in range(self.random.randrange(3)):
            self.change_definitions()
        self.replica_address = None
        if not self.source.is_cluster and self.source.replica and self.follows and world.chance(0.3):
            world.note("source is a replica", is_fault=True)
            self.source.replica.until_caught_up(self.source.primaries[0])
            self.replica_address = self.source.replica.address

    def _start_target(self):
        world, spawn = self.world, spawn_locally
        if world.chance(0.07):
            world.note("target's clock is ahead", is_fault=True)
            (clock := world.create_clock()).set_offset(300)
            self.application.set(b"lock", b"1", model.now_ms() + 200_000)
            spawn = clock.spawn
        if spawn is spawn_locally and world.chance(0.5):
            self.target = Cluster(world, has_replicas=world.chance(0.5))
        else:
            self.target = Standalone(world, "hashslot", "--appendonly", "yes", "--appendfsync", "always", spawn=spawn)
        world.note("to a cluster" if self.target.is_cluster else "to a server")

    def _choose_options(self):
        world = self.world
        if self.has_prefix:
            self.options += ["--db", "1=cache:"]
        if world.chance(0.25):
            self.has_tag = True
            self.options += ["--tag", "{doc}:*"]
            world.note("documents are renamed")
        if self.target.is_cluster and not self.source.is_cluster and self.follows and world.chance(0.4):
            self.has_neighbour = True
            self.options.append("--skip-unsupported")
            self.source.send(5, "SET", "theirs", 0)
            world.note("another application has database 5")
        if world.chance(0.25 if self.is_scanned else 0.1):
            self._limit_source()
        if world.chance(0.05):
            world.note("target is short of memory", is_fault=True)
            for server in self.target.primaries:
                server.client.config_set(
                    "maxmemory-policy", "allkeys-lru", "maxmemory", server.info("memory")["used_memory"] + 20_000
                )

    def _limit_source(self):
        """Give the source less free room than its values need together, but enough for any one of them."""
        self.world.note("source has little room")
        for key in LARGE_VALUES:
            self.application.set(key, self.random.randbytes(1_000_000))
        if self.source.can_fail_over and not self.source.is_cluster:
            self.source.replica.until_caught_up(self.source.primaries[0])
        for server in self.source.primaries:
            limit = server.info("memory")["used_memory"] + 16_000_000
            server.client.config_set("maxmemory-policy", "allkeys-lru", "maxmemory", limit)

    def rename(self, data):
        renamed = Data({}, data.libraries, data.indexes)
        for (database, key), value in data.keys.items():
            new_key = b"{doc}" + key[3:] if self.has_tag and key.startswith(b"doc:") else key
            renamed.keys[0, b"cache:" + new_key if database else new_key] = value
        return renamed

    # Events

    def write(self):
        self.application.write(25)
        if (0, LARGE_VALUES[0]) in self.application.data.keys and not self.source.is_cluster:
            with self.source.primaries[0].client.pipeline() as transaction:  # All of them must be read again at once.
                for key in LARGE_VALUES:
                    transaction.expire(key, 9000).persist(key)
                transaction.execute()

    def change_definitions(self):
        if self.source.kind != "hashslot" or self.world.chance(0.5):
            self.application.change_library()
        else:
            self.application.change_index()

    def flush_source(self):
        if self.has_prefix:
            self.source.send(1, "FLUSHDB", "SYNC")
            self.application.forget(lambda database, _: database == 1, drops_indexes=False)
            if self.source.kind == "hashslot" and not self.source.send_to_first("FT._LIST"):
                self.application.forget(lambda *_: False, drops_indexes=True)
        elif not self.has_neighbour:
            self.source.send_to_all("FLUSHALL")
            self.application.forget(lambda *_: True, drops_indexes=True)

    def cut_link(self):
        self.source.send_to_all("CLIENT", "KILL", "TYPE", "replica")

    def fail_over_source(self):
        if self.source.can_fail_over and not self.replica_address:
            self.source.fail_over()

    def fail_over_target(self):
        if self.target.can_fail_over:
            self.target.fail_over()

    def move_slots(self):
        if sides := [side for side in (self.source, self.target) if side.is_cluster]:
            side = self.random.choice(sides)
            method = side.move_slots(is_source=side is self.source)
            if method == "atomic" and side is self.target:  # The keys arrive as another writer's SET or HSET.
                self.world.note("import on the target", is_fault=True)

    def interrupt(self):
        self.command.stop(self.random.choice((signal.SIGINT, signal.SIGINT, signal.SIGKILL)))
        self.application.write(10)
        if self.world.chance(0.3):
            self.world.note("write_to_target", is_fault=True)
            self.write_to_target()
        self.start()

    def write_to_target(self):
        key = self.random.choice((b"new order", b"tick"))
        self.target.send(0, "SET", key, "written by a client")
        self.foreign.keys[0, key] = "string", b"written by a client", model.NEVER

    def define_on_target(self):
        self.foreign.libraries[b"own"] = model.build_library(b"own", b"own", 1)
        self.target.send_to_all("FUNCTION", "LOAD", "REPLACE", self.foreign.libraries[b"own"])

    def restart_target(self):
        if not self.target.is_cluster:
            self.target.restart()

    def restart_source_without_data(self):
        if not self.source.is_cluster and self.last_copy is None:
            self.last_copy = Data(self.rename(self.application.data).keys) if self.command.is_running else Data()
            self.source.restart()
            self.application = Application(self.random, self.source)
            self.has_neighbour = False
            if self.source.replica:
                self.source.replica.until(lambda: not self.source.replica.client.dbsize(), "emptied", 60)

    HARMLESS = (
        write,
        write,
        change_definitions,
        change_definitions,
        flush_source,
        cut_link,
        fail_over_source,
        fail_over_target,
        move_slots,
        interrupt,
    )
    FAULTS = (write_to_target, write_to_target, define_on_target, restart_target, restart_source_without_data)

    # The run

    def start(self):
        self.command = self.world.start(
            "restore", self.target.address, self.replica_address or self.source.address, *self.options
        )

    def wait_until_followed(self):
        """Wait until the command has ended, or has copied a new write and follows."""
        tick = b"%d" % next(self._ticks)
        self.application.set(b"tick", tick)

        def is_following():
            output = self.command.output
            return "To finish" in output and output.rfind("Following:") > output.rfind("Starting again")

        def has_ended_or_follows():
            return not self.command.is_running or (self.target.send(0, "GET", b"tick") == tick and is_following())

        until(has_ended_or_follows, "followed", 90, interval_s=0.05, details=self.world.describe)

    def finish(self):
        if self.world.chance(0.15) and self.command.is_running:
            self.world.note("write_to_target", is_fault=True)
            self.write_to_target()
        self.command.send_signal(signal.SIGUSR1)
        if self.last_copy is None and self.world.chance(0.1):
            self.world.note("source is written to until the end", is_fault=True)
            while self.command.is_running:
                self.application.set(b"tick", b"%d" % next(self._ticks))
        while self.has_neighbour and self.command.is_running:
            self.source.send(5, "INCR", "theirs")
        return self.command.wait()

    def play(self):
        self.start()
        while self.follows and self.command.is_running and "To finish" not in self.command.output:
            self.application.write(1)
        for _ in range(self.random.randrange(1, 6) if self.follows else 0):
            self.wait_until_followed()
            if not self.command.is_running:
                break
            event = self.random.choice(self.FAULTS if self.world.chance(0.2) else self.HARMLESS)
            self.world.note(event.__name__, is_fault=event in self.FAULTS)
            event(self)
            if self.last_copy is not None:
                break
        if self.follows and self.last_copy is None:
            self.wait_until_followed()
        elif self.follows:
            until(lambda: not self.command.is_running or self.command.output.count("keys restored") > 1, "ended", 60)
        self.judge(status := self.finish() if self.follows else self.command.wait())
        if status:
            self.world.note("repeated")
            self.options = [option for option in self.options if option != "--follow"]
            self.start()
            self.judge(self.command.wait())

    def judge(self, status):
        data = self.application.data
        if (data.indexes and self.is_scanned) or (self.has_tag and self.application.has_had_index):
            self.world.note("an index cannot be copied", is_fault=True)
        model.require_unharmed("another client's data", self.foreign, self.target.primaries, allows_more=True)
        if self.last_copy is not None:
            last_copy = Data({name: value for name, value in self.last_copy.keys.items() if name not in self.foreign.keys})
            model.require_unharmed("the last copy", last_copy, self.target.primaries, allows_more=True)
        model.require_unharmed("the source", data, self.source.primaries, allows_more=self.has_neighbour)
        model.require_equal_on_success(status, self.rename(data), self.target.primaries)
        model.require_success(status, self.world.faults)
