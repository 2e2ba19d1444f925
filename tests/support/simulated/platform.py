"""Runs whole nodes in this process, with simulated time, a simulated network and simulated disks."""

import itertools
import logging
import signal
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from random import Random
from typing import Any
from unittest.mock import patch

from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.slots import key_slot
from hashslot.gossip.ids import BUS_PORT_OFFSET
from hashslot.node.aof import role_log
from hashslot.node.assembly.node import Node
from hashslot.node.keyspace.database import Database
from hashslot.node.migration.jobs import SlotMigrations
from hashslot.node.net.cluster_bus import bus
from hashslot.node.runtime import process
from hashslot.node.runtime.configuration import read_config
from tests.support.engines.fake_time import START_MS
from tests.support.simulated.actors import Actors, Finding
from tests.support.simulated.disk import NO_SPACE, SimulatedDisk, redirect_disk_access
from tests.support.simulated.hosts import Host
from tests.support.simulated.loop import Scheduler
from tests.support.simulated.network import Network, NetworkLoop, Socket
from tests.support.simulated.server import SimulatedServer, install_simulation

_PORT = 7000
_NO_SLOW_REQUESTS = ("--slowlog-log-slower-than", "1000000000")
"""The native engine times requests with the CPU's counter, so a busy machine would add slow ones and change the run."""
_CLIENTS_IP = "127.0.0.1"


class SimulatedPlatform(logging.Handler):
    """Implements `Platform`, and collects the log of all nodes. A process can have only one."""

    clock_step_ms = 1

    def __init__(self, seed: int) -> None:
        super().__init__()
        self._scheduler = Scheduler()
        self.network = Network(self._scheduler, seed)
        self.loop = NetworkLoop(self.network, _CLIENTS_IP, "test", self._on_loop_error)
        self.actors = Actors(self.loop)
        self.disks: dict[str, SimulatedDisk] = {}
        self.log_listeners: list[Callable[[str, str], None]] = []
        """Each is called with a host's name and a line, at the moment at which its node logs that."""
        self.load_delays_s: dict[Host, float] = {}
        """How much longer a host takes to load its files when it starts."""
        self.failing: list[str] = []
        """The names of the hosts that may log errors and exit with one at present."""
        self._seed = seed
        self._ips = (f"127.0.1.{number}" for number in itertools.count(1))
        self._starts = itertools.count()
        self._nodes: dict[Host, tuple[NetworkLoop, SimulatedServer]] = {}
        self._log: list[str] = []
        self._get_data_delay_ms: Callable[[Socket], int] = lambda sender: 0
        self.bus_delays_ms: dict[frozenset[str], int] = {}
        """The delay of the bus links between each pair of addresses."""
        self.network.get_extra_delay_ms = self._get_extra_delay_ms
        install_simulation(self._scheduler)
        # As with real processes, the bus ignores the frozen wall clock. It would take each large step for a suspension.
        bus.get_wall_clock_offset_ms = lambda: 0
        role_log._STEP_MS = 1 << 62  # Nor does that clock step when it catches up.
        redirect_disk_access(lambda: self.disks[self._scheduler.current.name])
        logger = logging.getLogger("hashslot")
        logger.setLevel(logging.INFO + 1)
        logger.addHandler(self)

    def emit(self, record: logging.LogRecord) -> None:
        name = self._scheduler.current.name if self._scheduler.current else ""
        self._log.append(line := f"{self._scheduler.now_ns / 1e9 - START_MS / 1000:8.3f} {name} {self.format(record)}")
        for listener in self.log_listeners:
            listener(name, line)
        if record.levelno >= logging.ERROR and (record.exc_info or NO_SPACE not in line) and name not in self.failing:
            self.actors.report(Finding("internal error", line))

    def _on_loop_error(self, context: dict[str, Any]) -> None:
        error = context.get("exception")
        details = "".join(traceback.format_exception(error)) if error else ""
        self.actors.report(Finding("internal error", f"{context['message']}\n{details}"))

    def run_until(self, is_done: Callable[[], object]) -> None:
        self._scheduler.run_until(is_done)

    def observe_regularly(self, interval_s: float, observe: Callable[[], None]) -> None:
        """Call `observe` now and after each interval. Unlike an actor it takes no time, so it does not change the run."""
        observe()
        self._scheduler.add(
            self._scheduler.get_due_ns(interval_s), None, lambda: self.observe_regularly(interval_s, observe)
        )

    def assign_address(self, name: str) -> tuple[str, int]:
        ip = self.network.names[name] = next(self._ips)
        return ip, _PORT

    def start(self, host: Host, options: list[str]) -> None:
        loop = NetworkLoop(self.network, host.ip, host.name, self._on_loop_error)
        random, listening = Random(f"{self._seed} {next(self._starts)}"), self.loop.create_future()
        if host.name not in self.disks:
            self.disks[host.name] = SimulatedDisk(host.directory, Random(f"{self._seed} {host.name}"))
        disk = self.disks[host.name]
        disk.drop_jobs()
        disk.unwritable = ()
        self.network.plug_in(host.ip)

        async def serve() -> None:
            try:
                server = SimulatedServer(read_config([*_NO_SLOW_REQUESTS, *options]), loop, disk.submit, random)
            except process.StartError as error:
                self.actors.report(Finding("lost node", f"{host.name} does not start: {error}"))
                return
            self._nodes[host] = loop, server
            server.load_delay_s = self.load_delays_s.get(host, 0)
            loop.before_callback()
            await server.start()
            listening.set_result(None)
            await server.run()
            if server.exit_status and host.name not in self.failing:
                self.actors.report(Finding("node failed", f"{host.name} exited with status {server.exit_status}"))
            loop.close()

        loop.create_task(serve()).add_done_callback(lambda task: task.result())
        self.actors.wait(listening)

    def send_signal(self, host: Host, number: int) -> None:
        loop, server = self._nodes[host]
        actions = {signal.SIGKILL: loop.close, signal.SIGSTOP: loop.suspend, signal.SIGCONT: loop.resume}
        actions.get(number, lambda: loop.call_soon(server.request_shutdown))()

    def shut_down(self, host: Host, options: str) -> None:
        """Send SIGTERM to a node whose `shutdown-on-sigterm` is `options`."""
        self._nodes[host][1].node.config.shutdown_on_sigterm = options
        self.send_signal(host, signal.SIGTERM)

    def fill_disk(self, host: Host, files: tuple[str, ...]) -> None:
        """Let the writes of `host` to `files` fail, until it starts again or this is called with none."""
        self.disks[host.name].unwritable = files
        self._nodes[host][1].node.aof.writer.direct = None

    def has_disk_error(self, host: Host) -> bool:
        node = self._nodes[host][1].node
        return bool(node.aof.write_error) or node.cluster.is_abstaining

    def power_off(self, host: Host) -> None:
        """End the node without closing its connections, and lose what its disk has not synced. `start` boots the host."""
        self._nodes[host][0].power_off()
        self.disks[host.name].lose_power()

    @contextmanager
    def edit_files(self, host: Host) -> Iterator[None]:
        """Let the test change the directory of a stopped host. All its files are durable afterwards."""
        with patch("os.fsync"), patch("os.fdatasync"):
            yield
        if host.name in self.disks:
            self.disks[host.name].sync_all()

    def read_list(self, host: Host, key: bytes) -> list[bytes]:
        """Return the elements of a list in the memory of the host's latest process."""
        keys = self._nodes[host][1].node.databases[0].slots[key_slot(key)]
        return list(keys[key]) if keys and key in keys else []

    def get_node(self, host: Host) -> Node:
        """Return the node of the host's latest process."""
        return self._nodes[host][1].node

    @property
    def running_name(self) -> str:
        """The name of the host whose code is running."""
        return self._scheduler.current.name

    def lengthen_work(self, seconds: float) -> None:
        """Make the running code seem to have taken `seconds` longer."""
        self._scheduler.work_ns += int(seconds * 1e9)

    def get_database(self, host: Host) -> Database:
        """Return database 0 of the host's latest process."""
        return self._nodes[host][1].node.databases[0]

    def get_cluster_view(self, host: Host) -> ClusterMachine:
        """Return the cluster state of the host's latest process."""
        return self._nodes[host][1].node.cluster

    def get_migrations(self, host: Host) -> SlotMigrations:
        """Return the atomic migrations of the host's latest process."""
        return self._nodes[host][1].node.migrations

    def has_keys_in_slot(self, host: Host, slot: int) -> bool:
        return bool(self._nodes[host][1].node.databases[0].slots[slot])

    def is_loading(self, host: Host) -> bool:
        return self._nodes[host][1]._loader is not None

    def is_paused(self, host: Host) -> bool:
        return self._nodes[host][0].suspended is not None

    def has_exited(self, host: Host) -> bool:
        return self._nodes[host][0].is_closed()

    def set_wall_clock(self, now_ms: int, run_on_all_nodes: Callable[..., None]) -> None:
        self._scheduler.wall_ms = now_ms

    def delay_data_links(self, delay_ms: int, *, only_new: bool) -> None:
        since_ns = self._scheduler.now_ns if only_new else 0
        self._get_data_delay_ms = lambda sender: delay_ms if sender.opened_ns >= since_ns else 0

    def _get_extra_delay_ms(self, sender: Socket) -> int:
        ips, ports = zip(sender.own, sender.remote, strict=True)
        if _PORT + BUS_PORT_OFFSET in ports:
            return self.bus_delays_ms.get(frozenset(ips), 0)
        return 0 if _CLIENTS_IP in ips else self._get_data_delay_ms(sender)

    def read_log(self) -> list[str]:
        return self._log

    def close(self) -> None:
        """Do nothing: the nodes end with this process."""
