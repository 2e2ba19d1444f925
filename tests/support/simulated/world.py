"""Whole nodes for ordinary tests, which call a node directly and move the time in steps of a millisecond.

    world = World(seed=1)
    primary, replica = world.node(7000), world.node(7001)
    replica.run("REPLICAOF", "127.0.0.1", 7000)
    world.settle()
    assert replica.content() == primary.content()

Each world has its own time, which stands still unless that world is advanced. Files are real. Requests take the slow path on
either engine, so that a test can observe and patch them. In a world with `is_native`, those of a `WireClient` do not.
"""

import asyncio
import logging
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

import pytest

from hashslot.node.aof.increment_file import IncrementFile
from hashslot.node.assembly.node import Node
from hashslot.node.net import server
from hashslot.node.persistence.payload import dump
from hashslot.node.persistence.snapshot_file import SnapshotFile
from hashslot.node.protocol import resp
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.replication.info_fields import build_info_fields
from hashslot.node.settings.config import Config
from hashslot.node.state.client import Client
from hashslot.node.types.hash import Hash
from hashslot.node.types.set import Set
from tests.support.harness import Harness, encode_argument, unpack_buffers
from tests.support.simulated.links import PacedNetwork, SimulatedLink
from tests.support.simulated.loop import SteppedScheduler
from tests.support.simulated.network import NetworkLoop
from tests.support.simulated.server import SimulatedServer, install_simulation, share_heap

IP = "127.0.0.1"


class StartupFailed(Exception):
    """The node failed to start. The message is the error that it has logged."""


def _keep_writer_threads_in_step(patch: Callable[..., None]) -> None:
    """Make each node wait for the real thread that writes its snapshot, so that it takes no simulated time."""
    write, commit = SnapshotFile.write_in_background, SnapshotFile.commit_in_background

    def write_and_wait(file: SnapshotFile, data: bytes) -> None:
        write(file, data)
        while file._written < file._queued and file._thread.is_alive():
            file._thread.join(0.0001)

    def commit_and_wait(file: SnapshotFile) -> None:
        commit(file)
        file._thread.join()

    patch(SnapshotFile, "write_in_background", write_and_wait)
    patch(SnapshotFile, "commit_in_background", commit_and_wait)


def _record_aof_files(patch: Callable[..., None]) -> list[IncrementFile]:
    """Return a list that gets each AOF file that a node opens. No process ends, which would close the last ones."""
    files, open_file = [], IncrementFile.__init__

    def open_and_record(file: IncrementFile, *args: Any, **options: Any) -> None:
        open_file(file, *args, **options)
        files.append(file)

    patch(IncrementFile, "__init__", open_and_record)
    return files


class _Installation(logging.Handler):
    """The changes that the worlds of one test make to this process. `tests/conftest.py` undoes them after each test."""

    world: World | None = None

    def enter(self, world: World) -> None:
        """Make the nodes read the time of `world`."""
        if self.world is None:
            self._patch, self.directory = pytest.MonkeyPatch(), tempfile.mkdtemp(prefix="hashslot-world-")
            install_simulation(world.scheduler, self._patch.setattr)
            share_heap(self._patch.setattr)
            _keep_writer_threads_in_step(self._patch.setattr)
            self._aof_files = _record_aof_files(self._patch.setattr)
            self._patch.setattr(server, "NATIVE", world.is_native)
            logging.getLogger("hashslot").addHandler(self)
        elif self.world is not world:
            world.scheduler.install()
        self.world = world

    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info:
            self.world.on_error(record.exc_info[1])

    def undo(self) -> None:
        if self.world is not None:
            for member in self.world.members.values():
                for task in asyncio.all_tasks(member.loop):
                    task.get_coro().close()  # One that has not started would cause a warning.
            for file in self._aof_files:
                file.active_jobs = 0
                file.close()
            self.world = None
            self._patch.undo()
            logging.getLogger("hashslot").removeHandler(self)
            shutil.rmtree(self.directory, ignore_errors=True)  # The thread of an aborted save may delete its file.


INSTALLATION = _Installation()


def plain(value: Any) -> Any:
    """Return `value` in a form that compares by what a client would see."""
    if isinstance(value, Hash):
        return dict(value.as_mapping()), value.expiries and value.expiries.by_field
    if isinstance(value, Set):
        return set(value.members())
    if not isinstance(value, int | bytes | bytearray):
        return dump(value)
    return b"%d" % value if isinstance(value, int) else bytes(value)


class WorldNode(Harness):
    """A node of a world, and one client of it. `io` is its server."""

    def __init__(self, world: World, port: int, settings: dict[str, str]) -> None:
        config = Config()
        for name, value in {"bind": IP, "port": str(port), "save": "", **settings}.items():
            config.load(name.replace("_", "-"), [value] if name == "dir" else value.split(" "))
        self.world, self.port, self.settings = world, port, settings
        self.loop = NetworkLoop(world.network, IP, str(port), self._on_loop_error)
        self.io = SimulatedServer(config, self.loop, self._run_in_thread, Random(world.random.getrandbits(32)))
        self.client = self.node.new_client()

    @property
    def node(self) -> Node:
        INSTALLATION.enter(self.world)
        return self.io.node

    def _on_loop_error(self, context: dict[str, Any]) -> None:
        if "exception" in context:  # Otherwise a task has been dropped together with its world.
            self.world.on_error(context["exception"])

    def _run_in_thread(self, work: Callable[[], None], then: Callable[[], None]) -> None:
        work()
        self.loop.call_later(0.001, then)

    def run(self, *args: object, client: Client | None = None) -> resp.Reply:
        """Run one request and send the replication stream. Raises CommandError for an error reply."""
        executor = self.node.executor
        self.io.clock_ms()
        self.io.on_slow_path_request()
        reply = executor.execute(client or self.client, [encode_argument(arg) for arg in args])
        self.io.send_stream()
        return unpack_buffers(reply)

    def finish(self, reply: resp.Reply) -> resp.Reply:
        self.world.until(lambda: not isinstance(reply, Deferred) or reply.ready)
        return super().finish(reply)

    def run_deferred(self, *args: object) -> Deferred:
        """Run a request whose reply must be deferred, and return the `Deferred`."""
        reply = self.run(*args)
        assert isinstance(reply, Deferred)
        return reply

    def save(self, file: Path) -> None:
        """Write to `file` what BGSAVE would write now."""
        snapshot = self.node.replication.create_rdb_snapshot(True)
        data = b""
        while not snapshot.finished:
            data += snapshot.step(1 << 14, 1 << 20)
        file.write_bytes(data)

    def content(self) -> dict[tuple[int, bytes], tuple[Any, int | None]]:
        """Return all keys, values and expiry times in a comparable form."""
        return {
            (database.index, key): (plain(value), database.expires.get(key))
            for database in self.node.databases
            for keys in database.slots
            for key, value in keys.items()
        }

    def info(self, field: str) -> str | int:
        """Return one field of INFO replication."""
        return build_info_fields(self.node.replication, self.node.core)[field]


class World:
    """The time and the network of some nodes, which are known by their ports. One delivery moves at most `chunk` bytes."""

    is_native = False

    def __init__(self, seed: float = 1, chunk: int = 1 << 16) -> None:
        self.random, self.scheduler = Random(seed), SteppedScheduler()
        self.network = PacedNetwork(self.scheduler, self.random, chunk)
        self.members: dict[int, WorldNode] = {}

    @property
    def now_ms(self) -> int:
        return self.scheduler.wall_ms

    @property
    def links(self) -> list[SimulatedLink]:
        """The open connections, oldest first."""
        return [link for link in self.network.links if link.open]

    def on_error(self, error: BaseException) -> None:
        """Fail the test with an exception that a node would only log."""
        raise error

    def create_directory(self) -> Path:
        """Return an empty directory that lasts until the end of the test."""
        INSTALLATION.enter(self)
        return Path(tempfile.mkdtemp(dir=INSTALLATION.directory))

    def create_node(self, port: int, settings: dict[str, str]) -> WorldNode:
        """Return a node that has yet to start. A subclass can change it."""
        return WorldNode(self, port, settings)

    def node(self, port: int, on_listening: Callable[[WorldNode], object] = bool, **settings: str) -> WorldNode:
        """Start a node, killing any other on its port, and wait for it to load its data. Write `_` for `-` in a setting.

        `on_listening` is called once the node knows its replication position, before any other node can contact it.

        Raises: StartupFailed if it cannot load its data.
        """
        INSTALLATION.enter(self)
        if port in self.members:
            self.members[port].loop.close()
        settings["dir"] = settings.get("dir") or str(self.create_directory())
        member = self.members[port] = self.create_node(port, settings)
        assert not list(member.io.start().__await__()), "listening on a simulated port does not wait"
        on_listening(member)
        self.until(lambda: member.io._loader is None or member.io.load_error)
        if member.io.load_error:
            self.members.pop(port).loop.close()
            raise StartupFailed(member.io.load_error)
        return member

    def restart(self, member: WorldNode, file: Path, on_listening: Callable[[WorldNode], object] = bool) -> WorldNode:
        """Kill `member`, and return a replacement in the same role that has loaded the RDB `file`."""
        settings = {name: value for name, value in member.settings.items() if name != "replicaof"}
        if primary := member.node.config.format_value("replicaof"):
            settings["replicaof"] = primary
        settings["dir"] = str(Path(shutil.copy(file, self.create_directory() / "dump.rdb")).parent)
        return self.node(member.port, on_listening, **settings)

    def later(self, delay_ms: int, action: Callable[[], object]) -> None:
        self.scheduler.add((self.now_ms + delay_ms) * 1_000_000, None, action)

    def advance(self, ms: int) -> None:
        """Run the nodes for `ms`. With 0, run only the callbacks that are ready."""
        INSTALLATION.enter(self)
        self.scheduler.advance(ms)

    def step(self) -> None:
        self.advance(1)

    def until(self, condition: Callable[[], bool], limit_ms: int = 200_000) -> None:
        """Advance time until `condition()` is true. Raises AssertionError after `limit_ms`."""
        for _ in range(limit_ms):
            if condition():
                return
            self.step()
        raise AssertionError("it did not come to that in time")

    def settle(self, limit_ms: int = 200_000) -> None:
        """Advance time until every replica is connected and has caught up with its primary."""
        self.until(self._is_settled, limit_ms)

    def _is_settled(self) -> bool:
        for member in self.members.values():
            replication = member.node.replication
            replica_side = replication.replica_side
            if replica_side is None:
                continue
            primary = self.members[replica_side.port].node.replication
            if not replica_side.is_connected or (replication.id, replication.offset) != (primary.id, primary.offset):
                return False
        return True


def pair(world: World, **settings: str) -> tuple[WorldNode, WorldNode]:
    """Return a primary with some data, and an empty node to become its replica."""
    primary, replica = world.node(7000, **settings), world.node(7001)
    for number in range(50):
        primary.run("SET", f"key:{number}", f"value:{number}")
        primary.run("HSET", f"hash:{number}", "field", number)
    return primary, replica


def follow(replica: WorldNode, port: int) -> None:
    assert replica.run("REPLICAOF", "127.0.0.1", port) == resp.OK


def load(file: Path) -> WorldNode:
    """Return a node that has loaded the RDB `file`."""
    return World().node(7000, dir=str(file.parent), dbfilename=file.name)
