"""Runs commands in process, without sockets or sleeping.

    redis = Harness()
    redis.run("SET", "k", "v", "PX", 20)
    redis.advance(21)
    assert redis.run("GET", "k") is None

`Harness(clustered=True)` is a one-node cluster that owns all slots; `Harness(cluster=...)` uses the given state
machine.
"""

import random
from collections.abc import Callable, Iterable, Sequence
from typing import Any

import hiredis

from hashslot.cluster.events import Tick
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.settings import MachineSettings
from hashslot.cluster.views import LinkView
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.node.assembly.node import COMMANDS, Node
from hashslot.node.kernels.buffers import MAP, SCORED, ElementBuffer, create_buffer
from hashslot.node.keyspace.database import Database
from hashslot.node.migration.key_migration import MigrateBatch
from hashslot.node.protocol import resp
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError
from hashslot.node.settings.config import Config
from hashslot.node.settings.target_file import apply_target
from hashslot.node.state.client import Client
from hashslot.node.state.scheduler import Scheduler
from hashslot.node.types.documents.json import Json

START_MS = 1_700_000_000_000


def make_stepwise_scheduler(io: Any) -> Scheduler:
    """Return a scheduler on the timers of `io` whose clocks stand still, so that each turn gives each job one step."""
    return Scheduler(
        lambda delay_ms, turn: io.call_later(delay_ms, turn), lambda: 0, lambda: 0, lambda: False, lambda: False
    )


class RecordingIO:
    """A fake of the process around the node. It records the node's requests in `calls`."""

    def __init__(self) -> None:
        self.calls: list[tuple[Any, ...]] = []
        self.pending_callbacks: list[Callable[[], None]] = []
        self.timers: list[Callable[[], None]] = []
        """The actions of `call_later`, which run only if a test asks for it."""
        self.scheduler = make_stepwise_scheduler(self)
        self.ticks = 0
        self.clock: Callable[[], int] = lambda: START_MS

    def run_cluster(self, transition, *, is_batched=False) -> None:
        effects = transition(self.monotonic_ms())
        if effects or not is_batched:
            self.apply_effects(effects)

    def require_saved_cluster(self) -> None:
        """Do nothing: there is no file."""

    def apply_effects(self, effects: Sequence[Any]) -> None:
        self.calls += [("apply_effects", effect) for effect in effects]

    def connect_to_primary(self, host: str, port: int) -> None:
        self.calls.append(("connect_to_primary", host, port))

    def disconnect_from_primary(self) -> None:
        self.calls.append(("disconnect_from_primary",))

    def free_later(self, dropped: list[Any]) -> None:
        self.calls.append(("free_later", sum(1 if isinstance(item, Json) else len(item) for item in dropped)))

    def is_freeing(self) -> bool:
        return False

    def release_unused_memory(self) -> None:
        self.calls.append(("release_unused_memory",))

    def enforce_client_limits(self) -> None:
        self.calls.append(("enforce_client_limits",))

    def shut_down(self, restart: bool = False, exit_status: int = 0) -> None:
        self.calls.append(("shut_down", restart))

    def resume_clients(self) -> None:
        self.calls.append(("resume_clients",))

    def send_migrate_batch(self, batch: MigrateBatch) -> None:
        self.calls.append(("send_migrate_batch", batch))

    def send_to_peer(
        self, node_id: str, args: list[bytes], done: Callable[[Any], None], timeout_s: float = 0
    ) -> Callable[[], None]:
        self.calls.append(("send_to_peer", node_id, args, done))
        return lambda: self.calls.append(("cancel_peer_request", node_id))

    def apply_network_faults(self) -> None:
        self.calls.append(("apply_network_faults",))

    def trickle_next_output(self, client_id: int, duration_ms: int) -> None:
        self.calls.append(("trickle_next_output", client_id, duration_ms))

    def set_endpoint_port(self, port: int) -> str | None:
        self.calls.append(("set_endpoint_port", port))
        return None

    def list_bus_links(self) -> list[LinkView]:
        return []

    def describe_bus_login(self) -> dict[str, int | str]:
        return {}

    def count_unsent_bus_bytes(self) -> int:
        return sum(link.send_buffer_allocated for link in self.list_bus_links())

    def clock_ms(self) -> int:
        return 0

    def system_us(self) -> int:
        return 0

    def monotonic_ms(self) -> int:
        return self.clock()

    def generate_secret(self, size: int) -> bytes:
        return bytes(range(size))

    def ticks_ns(self) -> int:
        self.ticks += 5000
        return self.ticks

    def call_later(self, delay_ms: int, action: Callable[[], None]) -> None:
        self.calls.append(("call_later", delay_ms))
        self.timers.append(action)

    def run_in_thread(self, work: Callable[[], None], then: Callable[[], None]) -> None:
        work()
        self.pending_callbacks.append(then)

    def call_soon(self, action: Callable[[], None]) -> None:
        self.pending_callbacks.append(action)


CLUSTER_SETTINGS = MachineSettings(port=7000, bus_port=17000, announce_ip="127.0.0.1")
_CLUSTER_AGE_MS = 10_000
"""A cluster that has just received its slots waits up to 5 s before it reports ok, so the test cluster is this old."""


def make_single_node_cluster(seed: int = 1) -> ClusterMachine:
    """Return the state machine of a one-node cluster that owns all slots and is in state ok."""
    cluster = ClusterMachine(CLUSTER_SETTINGS, random.Random(seed), now_ms=START_MS - _CLUSTER_AGE_MS)
    cluster.operations.add_slots(range(SLOT_COUNT), START_MS - _CLUSTER_AGE_MS)
    cluster.step(Tick(), START_MS)
    assert cluster.ok
    return cluster


class RecordingObserver:
    """Records changes as (event, key) in `seen`. Append it to `node.observers`."""

    def __init__(self) -> None:
        self.seen: list[tuple[str, bytes]] = []

    def on_key_changed(self, database: Database, event: str, key: bytes) -> None:
        self.seen.append((event, key))

    def on_database_replaced(self, database: Database, by: Database | None) -> None:
        self.seen.append(("replaced", b""))


def encode_argument(arg: object) -> bytes:
    """Convert an argument to bytes: a str as UTF-8, a number in decimal."""
    return arg if isinstance(arg, bytes) else str(arg).encode()


def decode_reply(reply: resp.Reply) -> resp.Reply:
    """Convert a flattened map or a template array to plain Python values."""
    reader = hiredis.Reader()
    reader.feed(resp.encode3(reply))
    return reader.gets()


def make_scored_buffer(entries: Iterable[tuple[bytes, float]]) -> ElementBuffer:
    """Return a buffer of the (member, score) pairs `entries`."""
    buffer = create_buffer(SCORED)
    for member, score in entries:
        buffer.append(member, score)
    return buffer


def unpack_buffers(reply: resp.Reply) -> resp.Reply:
    """Return `reply` with a dict or a flat list in the place of each `ElementBuffer`."""
    if type(reply) is list:
        return [unpack_buffers(part) for part in reply]
    if not isinstance(reply, ElementBuffer):
        return reply
    elements = reply.to_list()
    if reply.layout == SCORED:
        return [part for index, member in enumerate(elements) for part in (member, reply.get_score(index))]
    return dict(zip(elements[::2], elements[1::2], strict=True)) if reply.layout == MAP else elements


class Harness:
    """One node and one client of it. `io.calls` lists what the node requested from the process around it."""

    def __init__(
        self,
        *,
        seed: int = 1,
        settings: dict[str, str] | None = None,
        clustered: bool = False,
        cluster: ClusterMachine | None = None,
    ) -> None:
        config = Config()
        config.load("save", [""])  # Or FLUSHALL would write to the working directory.
        if clustered and cluster is None:
            cluster = make_single_node_cluster(seed)
        if cluster is not None:
            config.load("cluster-enabled", ["yes"])
        for name, value in (settings or {}).items():
            config.load(name, [value])
        if config.target:
            apply_target(config, set(settings), COMMANDS.find_by_full_name)
        self.io = RecordingIO()
        self.node = Node(config, self.io, random.Random(seed), START_MS, cluster=cluster)
        self.io.clock = lambda: self.node.now_ms
        self.client = self.node.new_client()

    def run(self, *args: object) -> resp.Reply:
        """Run a command and return its reply as the handler's Python value.

        Raises: CommandError for an error reply.
        """
        reply = self.node.executor.execute(self.client, [encode_argument(arg) for arg in args])
        reply = self._resolve_deferred(reply)
        is_opaque = isinstance(reply, (resp.FlatMap, resp.LazyArray, resp.TemplateArray))
        return decode_reply(reply) if is_opaque else unpack_buffers(reply)

    def query(self, *args: object) -> resp.Reply:
        """Run a command that may work in slices until it ends, and return its reply as a client would decode it.

        Raises: CommandError for an error reply.
        """
        return self.finish(self.run(*args))

    def finish(self, reply: resp.Reply) -> resp.Reply:
        """Run the timers until `reply` is ready, and return it as a client would decode it.

        Raises: CommandError for an error reply.
        """
        if isinstance(reply, Deferred):
            while not reply.ready:
                self.io.timers.pop(0)()
            reply = reply.value
        if isinstance(reply, CommandError):
            raise reply
        reader = hiredis.Reader()
        reader.feed(self.client.encode_reply(reply))
        return reader.gets()

    def error(self, *args: object) -> str:
        """Run a command that must fail, and return the error text."""
        try:
            reply = self.run(*args)
        except CommandError as error:
            return error.text
        raise AssertionError(f"{args} should have failed, but answered {reply!r}")

    def wire(self, *args: object, protocol: int = 2) -> bytes:
        """Run a command and return its reply encoded in RESP2 or RESP3."""
        value = self._resolve_deferred(self.node.run(self.client, [encode_argument(arg) for arg in args]))
        return resp.encode3(value) if protocol == 3 else resp.encode2(value)

    def _resolve_deferred(self, reply: resp.Reply) -> resp.Reply:
        """Return `reply`, first running the pending callbacks if it is deferred to the end of the event-loop iteration."""
        if not isinstance(reply, Deferred) or reply.blocks_client:
            return reply
        while not reply.ready:
            self.io.pending_callbacks.pop(0)()
        return reply.value

    def advance(self, ms: int) -> None:
        """Advance the clock by `ms` and time out blocked clients."""
        self.node.set_time(self.node.now_ms + ms)
        self.node.blocking.tick()

    def connect(self) -> Client:
        """Return a new client of the node."""
        return self.node.new_client()


def record_events(redis: Harness) -> list[tuple[str, bytes]]:
    """Return a list that collects the keyspace events from here on."""
    observer = RecordingObserver()
    redis.node.observers.append(observer)
    return observer.seen
