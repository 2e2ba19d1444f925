"""Faults that strike while a node runs a command or a script. Each is a step of a plan, like those of `OverlappingFaults`.

A step sets a trap on a host, and waits for the clients' requests to spring it.
"""

import os
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from random import Random

from hashslot.formats.aof_files import list_aof_files
from hashslot.node.assembly.node import COMMANDS
from hashslot.node.replication.backlog import Backlog
from hashslot.node.replication.state import Replication
from hashslot.node.scripts.busy import BusyScript
from tests.support.fakes.disk_model import flip_bit
from tests.support.simulated.hosts import Host
from tests.support.simulated.platform import SimulatedPlatform
from tests.system.generated.connection import PATIENCE_S, ConnectionLost
from tests.system.generated.overlapping_faults import OverlappingFaults
from tests.system.generated.world import World

_TRAP_S = 2.0
"""How long a trap waits for a request."""
_BUSY_S = 5.1
_ALLOCATION_SITES = {"before a handler": 2, "after a handler": 5, "in the encoder": 1, "in the backlog": 1}


class InnerFaults:
    """The faults, by the names that plans use."""

    def __init__(self, world: World, platform: SimulatedPlatform, faults: OverlappingFaults) -> None:
        self._world, self._platform, self._faults = world, platform, faults
        self.silences: list[tuple[str, float, float]] = []
        """Each host that could answer no write, because of a script or an fsync of nodes.conf, from when and until when."""
        self.refusals_s: list[float] = []
        """When allocations were refused."""
        self._traps: dict[tuple[str, str], Callable[[], None]] = {}
        """By host and site: what happens the next time that the host's node passes there."""
        self._scripts_end_s: dict[str, float] = {}
        self._install_sites()

    # Traps ------------------------------------------------------------------------------------------------------------

    def _pass(self, site: str) -> None:
        trap = self._platform.running_name, site
        if trap in self._traps and not self._platform.is_loading(next(h for h in self._world.hosts if h.name == trap[0])):
            self._traps.pop(trap)()

    def _install_sites(self) -> None:
        poll, resume, feed, append = BusyScript.poll, BusyScript._resume, Replication.feed, Backlog.append

        def poll_with_traps(busy: BusyScript) -> bytes | None:
            if busy._in_worker:
                self._pass("script")
            elif busy._core.context.client.is_primary:
                self._pass("replay")
            return poll(busy)

        def resume_when_due(busy: BusyScript) -> None:
            if self._world.now_s < self._scripts_end_s.get(self._platform.running_name, 0):
                busy._core.io.loop.call_later(0.02, busy._resume)
            else:
                resume(busy)

        BusyScript.poll, BusyScript._resume = poll_with_traps, resume_when_due
        Replication.feed = lambda *args: self._pass("in the encoder") or feed(*args)
        Backlog.append = lambda *args: self._pass("in the backlog") or append(*args)
        for name in (b"rpush", b"lpop", b"set"):
            command = COMMANDS.find(name)
            command.handler = self._surround(command.handler)

    def _surround(self, handler: Callable) -> Callable:
        def call(ctx, args):
            self._pass("before a handler")
            reply = handler(ctx, args)
            self._pass("after a handler")
            return reply

        return call

    def _spring(self, host: Host, site: str, action: Callable[[], None]) -> bool:
        """Have `host` call `action` at `site`. Return when it has, or False if it does not pass there soon."""
        trap = host.name, site
        if trap in self._traps:
            return False
        self._traps[trap] = action
        self._world.actors.poll(lambda: self._traps.get(trap) is not action, _TRAP_S, 0.002)
        return self._traps.get(trap) is not action or not self._traps.pop(trap)

    def _choose_host(self, random: Random, primary_share: float) -> Host | None:
        hosts = [host for host in self._faults.choose_victims(random, primary_share) if host not in self._faults.paused]
        return next(iter(hosts), None)

    def _choose_owner(self, random: Random) -> Host | None:
        owners = [host for host in self._faults.list_owners() if host not in self._faults.paused]
        return random.choice(self._faults.prefer_focus(owners, random)) if owners else None

    # Scripts ----------------------------------------------------------------------------------------------------------

    @contextmanager
    def _suspend_script(self, host: Host | None, random: Random) -> Iterator[bool]:
        """Keep a script of `host` between two of its writes during the block, and a little longer. Yield whether one is."""
        world = self._world

        def make_busy() -> None:
            self._scripts_end_s[host.name] = world.now_s + PATIENCE_S
            self._platform.lengthen_work(_BUSY_S)

        if host is None or not self._spring(host, "script", make_busy):
            yield False
            return
        world.note(f"a script of {host.name} is suspended")
        self._faults.involved, began_s = [host], world.now_s
        with self._faults.end_by_itself():
            yield True
            world.actors.sleep(random.choice((0, 0.05, 0.3, 1.5)))
            self._scripts_end_s[host.name] = 0
        self.silences.append((host.name, began_s, world.now_s))
        world.note(f"the script of {host.name} goes on")

    def prolong_script(self, random: Random) -> bool:
        with self._suspend_script(self._choose_owner(random), random) as is_suspended:
            self._world.actors.sleep(random.uniform(0, 6) * is_suspended)
        return is_suspended

    def pause_inside_script(self, random: Random) -> bool:
        """Stop a primary, often until it has been replaced."""
        with self._suspend_script(host := self._choose_owner(random), random) as is_suspended:
            if is_suspended and host.is_running:
                with self._freeze(host):
                    self._world.actors.sleep(random.choice((0.5, 1.5, 2.5)) * self._world.node_timeout_s)
        return is_suspended

    @contextmanager
    def _freeze(self, host: Host) -> Iterator[None]:
        self._world.note(f"pause {host.name}")
        self._platform.send_signal(host, signal.SIGSTOP)
        self._faults.paused.append(host)
        yield
        self._thaw(host)

    def _thaw(self, host: Host) -> None:
        self._world.note(f"resume {host.name}")
        self._faults.paused = [other for other in self._faults.paused if other is not host]
        self._platform.send_signal(host, signal.SIGCONT)

    def kill_inside_script(self, random: Random) -> bool:
        with self._suspend_script(host := self._choose_owner(random), random) as is_suspended:
            self._world.actors.sleep(random.uniform(0, 0.5))
            if is_suspended and host.is_running:
                self._faults.kill_process(random, [host])
        return is_suspended

    def fail_over_inside_script(self, random: Random) -> bool:
        with self._suspend_script(host := self._choose_owner(random), random) as is_suspended:
            others = [each for each in self._faults.list_shard(host) if each is not host] if is_suspended else []
            if replicas := [each for each in others if each.is_running]:
                replica, options = random.choice(replicas), random.choice(((), ("FORCE",)))
                self._world.note(f"CLUSTER FAILOVER {' '.join(options)} on {replica.name}")
                with suppress(ConnectionLost):
                    connection = self._world.connect(replica, "admin", timeout_s=1)
                    connection.call_many([("CLUSTER", "FAILOVER", *options)])
                    connection.close()
                self._world.actors.sleep(random.choice((0.1, 1, 3)))
        return is_suspended

    def pause_inside_replay(self, random: Random) -> bool:
        """Let a replica lose more than half a second while it runs the code of a function library."""
        host = self._choose_host(random, 0)
        is_sprung = host is not None and self._spring(host, "replay", lambda: self._platform.lengthen_work(0.6))
        if is_sprung:
            self._world.note(f"{host.name} has stalled while it loaded a library")
        return is_sprung

    # Memory and disks -------------------------------------------------------------------------------------------------

    def refuse_allocation(self, random: Random) -> bool:
        """Raise MemoryError in one write of a primary or replica. Start the node again if it exits."""
        world, platform = self._world, self._platform
        if (host := self._choose_host(random, 0.5)) is None:
            return False
        (site,) = random.choices(list(_ALLOCATION_SITES), list(_ALLOCATION_SITES.values()))

        def refuse() -> None:
            world.note(f"{host.name} is refused an allocation {site}")
            self.refusals_s.append(world.now_s)
            raise MemoryError

        platform.failing.append(host.name)
        with self._faults.end_by_itself():
            is_refused = self._spring(host, site, refuse)
            has_exited = is_refused and world.actors.poll(lambda: platform.has_exited(host), 0.1, 0.001)
        platform.failing.remove(host.name)
        if has_exited and host.is_running:
            world.counts["primaries that gave way"] += 1
            self._faults.kill_process(random, [host])
        return is_refused

    def stall_fsync(self, random: Random) -> bool:
        """Let no fsync of a host end for some seconds. One on the event loop stops the whole process."""
        world, platform = self._world, self._platform
        if (host := self._choose_host(random, 0.8)) is None or (disk := platform.disks[host.name]).is_stalled:
            return False
        blocked_s: list[float] = []

        def block(descriptor: int) -> None:
            platform.send_signal(host, signal.SIGSTOP)
            self._faults.paused.append(host)
            is_aof = ".incr." in os.readlink(f"/proc/self/fd/{descriptor}")
            blocked_s.append(world.now_s + PATIENCE_S * is_aof)  # That is no excuse for a late reply.

        world.note(f"the fsyncs of {host.name} stall")
        disk.is_stalled, disk.on_blocked, self._faults.involved = True, block, [host]
        platform.failing.append(host.name)
        with self._faults.end_by_itself():
            world.actors.sleep(random.choice((0.5, 2, 4.5, 7, 12)))
            world.note(f"the fsyncs of {host.name} go on")
            disk.is_stalled = False
            if blocked_s:
                self._thaw(host)
                self.silences.append((host.name, min(blocked_s), world.now_s))
            world.actors.sleep(0.5)
        platform.failing.remove(host.name)
        return True

    def damage_one_copy(self, random: Random) -> bool:
        """Cut the power of a host, its shard or all hosts during writes, and damage the AOF of that host."""
        world, platform, faults = self._world, self._platform, self._faults
        if (host := self._choose_host(random, 0.7)) is None:
            return False
        shard = faults.list_shard(host)
        if len(shard) < 2 or not world.actors.poll(lambda: self._are_all_in_sync(shard), 10):
            return False
        victims = random.choice(([host], shard, shard, world.list_members()))
        for victim in victims:
            platform.disks[victim.name].is_stalled = random.random() < 0.7
        world.actors.sleep(random.choice((0, 0.01, 0.05)))
        directory = host.directory / "appendonlydir"
        if has_stale_sectors := random.random() < 0.2:
            platform.disks[host.name].stale_bytes = list_aof_files(directory)[-1].read_bytes()[random.randrange(99) :] * 99
        faults.kill(victims, loses_power=True)
        for victim in victims:
            platform.disks[victim.name].is_stalled, platform.disks[victim.name].stale_bytes = False, b""
        if not has_stale_sectors:
            path = random.choice([path for path in list_aof_files(directory) if ".incr." in path.name])
            data = path.read_bytes()
            start = random.choice((0, max(0, len(data.rstrip(b"\0")) - 100)))  # Nothing vouches for the last write.
            world.note(f"flip a bit in {path.name} of {host.name}")
            with platform.edit_files(host):
                path.write_bytes(flip_bit(data, random, start))
        for victim in random.sample(victims, len(victims)):
            world.actors.sleep(random.choice((0, 0, 0.3, 2 * world.node_timeout_s)))
            faults.start(victim)
        return True

    def _are_all_in_sync(self, shard: list[Host]) -> bool:
        """Return whether each host of `shard` has all its acknowledged writes on disk."""
        counts = [self._world.read_info(host, "replication").get("sync_replicas") for host in shard]
        return str(len(shard) - 1) in map(str, counts) and all(
            self._platform.get_node(host).aof.is_loadable for host in shard
        )
