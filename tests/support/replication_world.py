"""Nodes that replicate in simulated time, over links that deliver a few bytes at a time and can be cut.

world = World(seed=1)
primary, replica = world.node(7000), world.node(7001)
replica.run("REPLICAOF", "127.0.0.1", 7000)
world.settle()
assert replica.content() == primary.content()
"""

from __future__ import annotations

import heapq
import random
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from hashslot.cluster.views import LinkView
from hashslot.node.engine import resp
from hashslot.node.engine.client import Client, SlowPathFlags
from hashslot.node.engine.deferred import Deferred
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.protocol import RequestParser
from hashslot.node.migration.key_migration import MigrateBatch
from hashslot.node.persistence.encodings import MODULE_CLASSES
from hashslot.node.persistence.errors import LoadError
from hashslot.node.persistence.payload import dump
from hashslot.node.replication.replica_side import ReplicaSide
from hashslot.node.runtime.node import Node
from hashslot.node.settings.config import Config
from hashslot.node.types.hash import Hash
from hashslot.node.types.set import Set
from tests.support.harness import START_MS, encode_argument, make_stepwise_scheduler

TICK_MS = 100


def plain(value: Any) -> Any:
    """Return `value` in a form that compares by what a client would see."""
    if isinstance(value, Hash):
        return dict(value.as_mapping()), value.expiries and value.expiries.by_field
    if isinstance(value, Set):
        return set(value.members())
    if type(value) in MODULE_CLASSES:
        return dump(value)
    return b"%d" % value if isinstance(value, int) else bytes(value)


class SimulatedLink:
    """A replica's connection to its primary. Bytes wait in `up` and `down` until the world delivers them."""

    def __init__(self, world: World, replica: WorldNode, primary: WorldNode) -> None:
        self.world = world
        self.replica = replica
        self.primary = primary
        self.up = bytearray()
        self.down = bytearray()
        self.seen = bytearray()
        """All bytes that have reached the replica."""
        self.cut_after: int | None = None
        """The link is cut once this many bytes have reached the replica."""
        self.open = True
        self.busy = False
        self.client = primary.node.new_client()
        self.client.ip = "127.0.0.1"
        self.client.send = self._send_down
        self.client.close = self.close_by_primary
        self.parser = RequestParser(limited=not self.client.authenticated)
        replica_side = replica.node.replication.replica_side
        assert replica_side is not None
        self.replica_side = replica_side
        replica_side.on_connected(self._send_up, self.close_by_replica)

    def _send_down(self, data: bytes) -> None:
        if self.open:
            self.down += data
            self.client.output_bytes = len(self.down)

    def _send_up(self, data: bytes) -> None:
        if self.open:
            self.up += data

    def deliver(self, size: int) -> None:
        """Move up to `size` bytes in each direction."""
        if up := bytes(self.up[:size]):
            del self.up[:size]
            self._to_primary(up)
        if self.busy:
            self.busy = self.open and self.replica_side.process_slice()
            return
        if self.cut_after is not None:
            size = min(size, self.cut_after - len(self.seen))
        if self.open and (down := bytes(self.down[:size])):
            del self.down[:size]
            self.client.output_bytes = len(self.down)
            self.seen += down
            self.busy = self.replica_side.on_data(down)
        if self.open and self.cut_after is not None and len(self.seen) >= self.cut_after:
            self.cut()

    def _to_primary(self, data: bytes) -> None:
        self.parser.limited = not self.client.authenticated
        requests = self.parser.feed(data)
        while requests:
            for request in requests:
                reply = self.primary.node.run(self.client, request)
                self._send_down(self.client.encode(reply))
            self.parser.limited = not self.client.authenticated
            requests = self.parser.feed(b"") if self.parser.has_more else []
        self.primary.node.replication.flush()

    def cut(self) -> None:
        """Break the link: both ends are notified, and bytes in flight are lost."""
        if self.open:
            self._close()
            self._notify_primary()
            self.replica_side.on_disconnected("cut")
            self.world.reconnect(self.replica, self.replica_side)

    def on_process_exit(self) -> None:
        """Close the link because one end's process has exited, and notify the other end."""
        if self.open:
            self._close()
            self._notify_primary()
            if self.replica.node.replication.replica_side is self.replica_side:
                self.replica_side.on_disconnected("reset")
                self.world.reconnect(self.replica, self.replica_side)

    def close_by_primary(self) -> None:
        """Close the link from the primary's side. The replica notices in the next step."""
        if self.open:
            self._close()
            self.world.later(0, self._notify_primary)
            self.world.later(0, lambda: self._notify_replica())

    def close_by_replica(self) -> None:
        """Close the link from the replica's side, which notices at once."""
        if self.open:
            self._close()
            self.replica_side.on_disconnected()
            self.world.later(0, self._notify_primary)
            self.world.reconnect(self.replica, self.replica_side)

    def _notify_replica(self) -> None:
        self.replica_side.on_disconnected("closed by the primary")
        self.world.reconnect(self.replica, self.replica_side)

    def _notify_primary(self) -> None:
        self.primary.node.replication.on_client_closed(self.client)
        self.primary.node.remove_client(self.client)

    def _close(self) -> None:
        self.open = False
        self.up.clear()
        self.down.clear()
        self.world.links.remove(self)


class WorldNode:
    """A node in the simulated world, for which this object implements `NodeIO`."""

    def __init__(self, world: World, port: int, settings: dict[str, str]) -> None:
        config = Config()
        config.load("port", [str(port)])
        config.load("save", [""])
        config.set_many(settings)
        self.world = world
        self.port = port
        self.settings = settings
        self.resumed = 0
        """The number of times that postponed clients were resumed."""
        self.scheduler = make_stepwise_scheduler(self)
        self.node = Node(config, self, random.Random(world.random.getrandbits(32)), world.now_ms)
        self.client = self.node.new_client()

    # NodeIO

    def apply_effects(self, effects: Sequence[Any]) -> None:
        raise AssertionError("no cluster here")

    def connect_to_primary(self, host: str, port: int) -> None:
        replica_side = self.node.replication.replica_side
        assert replica_side is not None
        self.world.later(0, lambda: self.world.connect(self, replica_side))

    def disconnect_from_primary(self) -> None:
        pass

    def is_freeing(self) -> bool:
        return False

    def release_unused_memory(self) -> None:
        pass

    def free_later(self, dropped: list[Any]) -> None:
        dropped.clear()

    def shut_down(self, restart: bool = False, exit_status: int = 0) -> None:
        raise AssertionError("not asked for")

    def resume_clients(self) -> None:
        self.resumed += 1

    def list_bus_links(self) -> list[LinkView]:
        return []

    def clock_ms(self) -> int:
        return self.world.now_ms

    def system_us(self) -> int:
        return self.world.now_ms * 1000

    def monotonic_ms(self) -> int:
        return self.world.now_ms

    def ticks_ns(self) -> int:
        return self.world.now_ms * 1_000_000

    def send_migrate_batch(self, shipment: MigrateBatch) -> None:
        raise AssertionError("nothing is moved here")

    def call_soon(self, action: Callable[[], None]) -> None:
        self.world.later(0, action)

    def call_later(self, delay_ms: int, action: Callable[[], None]) -> None:
        self.world.later(delay_ms, action)

    def run_in_thread(self, work: Callable[[], None], then: Callable[[], None]) -> None:
        work()
        self.world.later(1, then)

    # For tests

    def save(self, file: Path) -> None:
        """Write to `file` what BGSAVE would write now."""
        snapshot = self.node.replication.create_rdb_snapshot(True)
        data = b""
        while not snapshot.finished:
            data += snapshot.step(1 << 14, 1 << 20)
        file.write_bytes(data)

    def run(self, *args: object, client: Client | None = None) -> resp.Reply:
        """Run one request and flush the replication stream. Raises CommandError for an error reply."""
        reply = self.node.executor.execute(client or self.client, [encode_argument(arg) for arg in args])
        self.node.replication.flush()
        return reply

    def error(self, *args: object) -> str:
        """Run a request that must fail, and return its error message."""
        try:
            reply = self.run(*args)
        except CommandError as error:
            return error.text
        raise AssertionError(f"{args} should have failed, but answered {reply!r}")

    def run_deferred(self, *args: object) -> Deferred:
        """Run a request whose reply must be deferred, and return the `Deferred`."""
        reply = self.run(*args)
        assert isinstance(reply, Deferred)
        return reply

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
        return self.node.replication.info()[field]


class World:
    """A simulated clock, timers and links. One delivery moves at most `chunk` bytes."""

    def __init__(self, seed: int = 1, chunk: int = 1 << 16) -> None:
        self.random = random.Random(seed)
        self.chunk = chunk
        self.now_ms = START_MS
        self.members: dict[int, WorldNode] = {}
        self.links: list[SimulatedLink] = []
        self.connections = 0
        self.unreachable: set[int] = set()
        self.on_connect: Callable[[SimulatedLink], None] = lambda link: None
        self._timers: list[tuple[int, int, Callable[[], None]]] = []
        self._count = 0
        self._ticked_ms = START_MS

    def node(self, port: int, **settings: str) -> WorldNode:
        """Create a node. Setting names use underscores instead of hyphens."""
        named = {name.replace("_", "-"): value for name, value in settings.items()}
        member = self.members[port] = WorldNode(self, port, named)
        return member

    def restart(self, member: WorldNode, file: Path, on_prepared: Callable[[WorldNode], None]) -> WorldNode:
        """Kill `member`, and return a replacement that loads `file`.

        `on_prepared` is called once the new node knows its replication position, before any other node can contact it.
        """
        replica_side = member.node.replication.replica_side
        for link in [candidate for candidate in self.links if member in (candidate.replica, candidate.primary)]:
            link.on_process_exit()
        member.node.replication.replica_side = None
        again = self.members[member.port] = WorldNode(self, member.port, member.settings)
        if replica_side is not None:
            again.node.flags.set(SlowPathFlags.LOADING, True)
            again.node.replication.follow(replica_side.host, replica_side.port)
        ended: list[LoadError | None] = []
        loader = again.node.create_rdb_loader(file, ended.append)
        loader.prepare()
        on_prepared(again)
        loader.start()
        self.until(lambda: bool(ended))
        assert ended == [None]
        again.node.replication.on_loading_done()
        return again

    def later(self, delay_ms: int, action: Callable[[], None]) -> None:
        self._count += 1
        heapq.heappush(self._timers, (self.now_ms + delay_ms, self._count, action))

    def connect(self, replica: WorldNode, replica_side: ReplicaSide) -> None:
        """Try to connect `replica` to its primary, unless it has switched to another since."""
        if replica.node.replication.replica_side is not replica_side:
            return
        replica_side.on_connecting()
        if replica_side.port in self.unreachable or replica_side.port not in self.members:
            replica_side.on_disconnected()
            self.reconnect(replica, replica_side)
            return
        self.connections += 1
        link = SimulatedLink(self, replica, self.members[replica_side.port])
        self.links.append(link)
        self.on_connect(link)

    def reconnect(self, replica: WorldNode, replica_side: ReplicaSide) -> None:
        if replica.node.replication.replica_side is replica_side:
            self.later(replica_side.retry_ms, lambda: self.connect(replica, replica_side))

    def step(self) -> None:
        """Advance one millisecond: run due timers, deliver on each link, and tick the nodes ten times a second."""
        self.now_ms += 1
        for member in self.members.values():
            member.node.set_time(self.now_ms)
        due = []
        while self._timers and self._timers[0][0] <= self.now_ms:
            due.append(heapq.heappop(self._timers)[2])
        for action in due:
            action()
        for link in list(self.links):
            if link.open:
                link.deliver(self.random.randint(1, self.chunk))
        if self.now_ms - self._ticked_ms >= TICK_MS:
            self._ticked_ms = self.now_ms
            for member in self.members.values():
                member.node.reply_gate.tick(self.now_ms)
                member.node.replication.tick(self.now_ms)

    def advance(self, ms: int) -> None:
        for _ in range(ms):
            self.step()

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
    world = World()
    member = world.node(7000)
    ended: list[LoadError | None] = []
    loader = member.node.create_rdb_loader(file, ended.append)
    loader.prepare()
    loader.start()
    world.until(lambda: bool(ended))
    assert ended == [None]
    return member
