"""Runs of `restore --until` on the files of a cluster."""

import subprocess
import time

from tests.support.faults.clocks import pass_second
from tests.support.processes.servers import spawn_locally, start
from tests.system.restores import model
from tests.system.restores.model import Application
from tests.system.restores.world import Cluster, Standalone


class PastRun:
    def __init__(self, world):
        self.world, self.random = world, world.random
        self.clock = world.create_clock() if world.chance(0.25) else None
        spawn, settings = self.clock.spawn if self.clock else spawn_locally, {"appendonly": "yes", "appendfsync": "always"}
        self.cluster = Cluster(world, has_replicas=world.chance(0.7), spawn=spawn, **settings)
        self.application = Application(self.random, self.cluster)
        self.directory = self.cluster.nodes.directory
        self.moments = []

    def remember(self):
        """Write, and note the data of the next second."""
        self.application.write(20)
        self.moments.append((pass_second(), self.application.data))
        self.application.write(self.random.choice((0, 5)))

    # Events

    def change_library(self):
        self.application.change_library()

    def rewrite(self):
        for server in self.cluster.nodes.servers:
            server.execute("BGREWRITEAOF")
        self.cluster.settle()

    def flush_second_shard(self):
        second = self.cluster.primaries[1]
        second.client.flushall()
        self.application.forget(lambda _, key: self.cluster.find_owner(key) is second, drops_indexes=False)

    def move_slots(self):
        self.cluster.move_slots()

    def fail_over(self):
        if self.cluster.can_fail_over:
            self.cluster.fail_over()

    def crash(self):
        """Restart all nodes, or replace a primary. The seconds without one can be restored too."""
        data, first_s = self.application.data, int(time.time()) + 1

        def remember_outage():
            for second in range(first_s, int(time.time()) + 1)[:2]:
                self.moments.append((time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(second)), data))

        if self.cluster.can_fail_over:
            self.cluster.replace_primary(self.random.randrange(2), remember_outage)
        else:
            self.cluster.restart()
            remember_outage()

    def step_clock(self):
        """Set the clock of all nodes wrong for a moment. No second that it shows then is restored."""
        self.clock.set_offset(self.random.choice((600, 7200, -600)))
        self.application.set(b"during the step", b"1")
        time.sleep(self.random.choice((0, 2.5)))
        self.clock.set_offset(0)
        self.application.set(b"during the step", b"2")

    def copy_cluster(self):
        """Go on with a copy, as if that had been made to gain time."""
        self.directory = self.world.create_directory() / "copy"
        subprocess.run(["cp", "-r", self.cluster.nodes.directory, self.directory], check=False, capture_output=True)

    def copy_node(self):
        directory = self.cluster.nodes.directory_of(self.random.choice(self.cluster.primary_keys))
        subprocess.run(["cp", "-rT", directory, f"{directory}.bak"], check=False, capture_output=True)

    def lose_successor(self):
        """Lose the files of a node that has been a primary for a while, and make it one again."""
        if self.cluster.can_fail_over:
            self.cluster.replace_primary(shard := self.random.randrange(2), self.remember)
            self.cluster.replace_primary(shard, loses_files=True)
            self.cluster.fail_over(shard)

    def shorten_file(self):
        """Go on with a copy in which a primary's AOF lacks its second half."""
        self.copy_cluster()
        path = max(self.directory.glob(f"{self.random.choice(self.cluster.primary_keys)}/*/*.incr.aof"))
        path.write_bytes(path.read_bytes()[: len(path.read_bytes().rstrip(b"\0")) // 2])

    def read_with_standalone_server(self):
        """Stop the cluster, and look at a copy of it with a server that is not in cluster mode."""
        pass_second(), pass_second()
        self.copy_cluster()
        directory = self.directory / str(self.cluster.primary_keys[0])
        start("hashslot", directory, "--appendonly", "no", in_place=True).stop()

    HARMLESS = (change_library, rewrite, rewrite, flush_second_shard, move_slots, fail_over, crash, crash)
    FAULTS = (copy_cluster, copy_node, lose_successor, shorten_file)

    def play(self):
        world = self.world
        if world.chance(0.5):
            world.note("index")
            self.application.change_index()
        self.remember()
        events = [
            self.random.choice(self.FAULTS if world.chance(0.2) else self.HARMLESS)
            for _ in range(self.random.randrange(1, 4))
        ]
        if self.clock:
            events.insert(self.random.randrange(len(events) + 1), PastRun.step_clock)
        for event in events:
            world.note(event.__name__, is_fault=event in self.FAULTS)
            event(self)
            self.remember()
        if not world.faults and world.chance(0.2):
            world.note("read_with_standalone_server")
            self.read_with_standalone_server()
        target = Standalone(world, "hashslot")
        for moment, expected in self.moments:
            target.send_to_all("FLUSHALL")
            target.send_to_all("FUNCTION", "FLUSH")
            status = world.run("restore", target.address, self.directory, "--until", moment, "--yes")
            model.require_equal_on_success(status, expected, target.primaries)
            model.require_success(status, world.faults)
        model.require_unharmed("the source", self.application.data, self.cluster.primaries)
