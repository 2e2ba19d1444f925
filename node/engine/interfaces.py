"""What lies above the engine, as far as a request's way uses it. For type checkers only: nothing of it exists at run time.

`Node` is here what the engine sees of it. Each room above has an `above.py` too, whose `Node` is that of the room below with
what it needs beside. The real one, `node/program/node.py`, is made of all rooms and inherits from none of these.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from typing import Any, Protocol

from hashslot.cluster.machine import Cluster
from hashslot.cluster.views import LinkView
from hashslot.gossip.ids import RandomSource
from hashslot.node.engine.client import Client, Unusual
from hashslot.node.engine.context import Context, Observer
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.gate import Deferred, ReplyGate
from hashslot.node.engine.keyspace import Database, Value
from hashslot.node.engine.pause import Pause
from hashslot.node.engine.registry import Args, Command, CommandTable
from hashslot.node.engine.resp import Encoded, Reply
from hashslot.node.engine.stats import Stats
from hashslot.node.settings.config import Config


class Node(Protocol):
    """The node that requests run on."""

    clients: dict[int, Client]
    cluster: Cluster | None
    clustered: bool
    commands: CommandTable
    config: Config
    databases: list[Database]
    dirty: int
    fields_due_ms: int
    gate: ReplyGate
    meters: list[Meter]
    observers: list[Observer]
    pause: Pause
    random: RandomSource
    stats: Stats
    unusual: int

    @property
    def context(self) -> Context: ...
    @property
    def io(self) -> NodeIO: ...
    @property
    def now_ms(self) -> int: ...
    @property
    def propagates(self) -> bool: ...
    @property
    def is_told_what_expires(self) -> bool: ...

    def mark(self, why: Unusual, holds: bool) -> None: ...
    def may_expire(self) -> bool: ...
    def monitor(self, client: Client, args: Args, *, from_script: bool = False) -> None: ...
    def observe(self, database: Database, event: str, key: bytes) -> None: ...
    def one_unit(self) -> AbstractContextManager[None]: ...
    def propagate(self, database: Database, args: Args) -> None: ...
    def route(self, client: Client, command: Command, keys: Sequence[bytes], slot: int, *, asking: bool) -> None: ...

    # Services of the rooms above: each is asked one or two things.
    @property
    def access(self) -> Notes: ...
    @property
    def aof(self) -> Disk: ...
    @property
    def blocking(self) -> Waiting: ...
    @property
    def command_log(self) -> Notable: ...
    @property
    def debugging(self) -> Debugging: ...
    @property
    def latency(self) -> Spikes: ...
    @property
    def memory(self) -> Room: ...
    @property
    def migrations(self) -> Holding: ...
    @property
    def notifications(self) -> Events: ...
    @property
    def pubsub(self) -> Messages: ...
    @property
    def rehearsal(self) -> Answers: ...
    @property
    def replication(self) -> Stream: ...
    @property
    def runner(self) -> Scripting: ...
    @property
    def slot_stats(self) -> SlotCounts: ...
    @property
    def tracking(self) -> Caches: ...
    @property
    def transit(self) -> Holding: ...
    @property
    def users(self) -> Permissions: ...
    @property
    def watches(self) -> Watching: ...


class Permissions(Protocol):
    """`access/users.py`: what a client may do by its user, if that is not everything."""

    def check(self, client: Client, command: Command, args: Args) -> None: ...
    def reads_every_key(self, client: Client, args: Args) -> bool: ...
    def refusal_of_queued(self, client: Client, command: Command, args: Args) -> CommandError | None: ...


class Disk(Protocol):
    """`aof/appending.py`: why writes are refused while it takes none."""

    refusal: str


class Waiting(Protocol):
    """`clients/blocking.py`: who waits for a key."""

    ready: deque[tuple[int, bytes]]

    def serve(self) -> None: ...
    def waits(self, client: Client) -> bool: ...
    def wait(
        self,
        client: Client,
        request: tuple[Command, Args],
        keys: Sequence[bytes],
        kind: type | None,
        timeout_ms: int,
        at_timeout: Reply,
    ) -> Deferred: ...


class Watching(Protocol):
    """`clients/transactions.py`: what a client has queued and watches."""

    def end(self, client: Client) -> None: ...


class Events(Protocol):
    """Keyspace notifications, and what they tell beyond an observer's events."""

    def changed(self, database: Database, event: str, key: bytes) -> None: ...
    def stored(self, database: Database, key: bytes, value: Value, replaces: bool) -> None: ...
    def overwritten(self, database: Database, key: bytes, before: Value, value: Value) -> None: ...
    def fields_changed(self, database: Database, event: str, key: bytes, fields: Sequence[bytes]) -> None: ...


class Messages(Protocol):
    """`clients/pubsub.py`: what a client tells itself stands behind the reply."""

    def holding(self, client: Client) -> AbstractContextManager[list[Encoded]]: ...


class Caches(Protocol):
    """`clients/tracking.py`: which clients cache what."""

    def note_read(self, client: Client, command: Command, args: Args) -> None: ...
    def end_request(self, client: Client, command: Command | None) -> None: ...


class Stream(Protocol):
    """`replication/state.py`: the stream to replicas."""

    feeding: bool
    id: str
    offset: int

    @property
    def copies(self) -> int: ...
    @property
    def following(self) -> Followed | None: ...


class Followed(Protocol):
    """`replication/following.py`: the primary of this node."""

    host: str
    port: int


class Scripting(Protocol):
    """`scripts/running.py`: what others are told while a script takes long."""

    @property
    def refusal(self) -> str: ...


class Debugging(Protocol):
    """`scripts/debugging.py`: runs the scripts of clients that debug them."""

    def run(self, client: Client, command: Command, args: Args) -> Deferred: ...


class Holding(Protocol):
    """`migration/`: whether a request has to wait for keys that are on their way elsewhere."""

    def holds(self, client: Client, command: Command, args: Args) -> bool: ...


class Answers(Protocol):
    """`clients/rehearsal.py`: what a test has ordered for requests like this one."""

    def answer(self, client: Client, command: Command, args: Args) -> None: ...


class Notable(Protocol):
    """`stats/command_log.py`: which requests are out of the ordinary."""

    slow_ns: int
    request_bytes: int
    reply_bytes: int
    counts_spans: bool
    together: int

    def note(self, client: Client, command: Command, args: Args, ns: int) -> None: ...
    def note_requests(self, client: Client, requests: Sequence[Args]) -> None: ...
    def note_replies(self, client: Client, requests: Sequence[Args], replies: Sequence[bytes]) -> None: ...


class Spikes(Protocol):
    """`stats/latency.py`: what has held this node up."""

    def note(self, event: str, ms: int) -> None: ...


class Room(Protocol):
    """`memory/limit.py`: whether there is memory for more, and what is dropped as a whole."""

    is_full: bool

    @property
    def used(self) -> int: ...
    def drop(self, database: Database) -> None: ...
    def make_room(self) -> bool: ...


class Notes(Protocol):
    """`memory/access.py`: when keys were last used."""

    @property
    def note_of_key(self) -> Callable[[int, Any, bytes], bytes] | None: ...
    def store(self, database: Database, record: Any) -> None: ...
    def note(self, client: Client, command: Command, args: Args) -> None: ...


class SlotCounts(Protocol):
    """`stats/slot_stats.py`: what each slot costs."""

    def pass_on(self, slot: int, bytes_out: int, bytes_in: int = 0) -> None: ...


class Meter(Protocol):
    """Wants to know what each request on keys costs (`measuring.py`)."""

    def add(self, command: Command, args: Args, slot: int, ns: int, bytes_out: int) -> None: ...


class NodeIO(Protocol):
    """What a node asks of the process around it."""

    def carry_out(self, effects: Sequence[Any]) -> None:
        """Carry out, in order, what the cluster's machine decided (`cluster.events`)."""

    def follow(self, host: str, port: int) -> None:
        """Be a replica of the server at this address from now on: connect, sync, follow."""

    def stop_following(self) -> None:
        """End the link to the primary, if there is one."""

    def free_later(self, dropped: list[Any]) -> None:
        """Free these dicts of keys, or values, little by little, without holding the loop."""

    def is_freeing(self) -> bool:
        """Whether something of that is left."""

    def settle(self) -> None:
        """All data is new: give back what was needed for that alone."""

    def look_at_clients(self) -> None:
        """See how much memory all clients take now, and close the largest when that is too much."""

    def shut_down(self, restart: bool = False, exit_status: int = 0) -> None:
        """End the process in order, once the replies of this loop turn are out."""

    def resume_clients(self) -> None:
        """Postponed requests may run now."""

    def ship(self, shipment: Any) -> None:
        """Take the keys of a MIGRATE (a `Shipment` of `node/migration/transit.py`) to another server."""

    def cut_off(self) -> None:
        """Other members are out of reach from now on, or back (`clients/rehearsal.py`)."""

    def link_views(self) -> list[LinkView]:
        """The bus links to known nodes, for CLUSTER LINKS."""

    def clock_ms(self) -> int:
        """Unix time in ms, now."""

    def steady_ms(self) -> int:
        """As unix time in ms, of a clock that only goes forwards: by it the cluster and replication count."""

    def secret(self, size: int) -> bytes:
        """So many bytes that nobody can guess."""

    def ticks_ns(self) -> int:
        """Nanoseconds of a clock that only goes on, to measure how long something takes."""

    def call_later(self, delay_ms: int, action: Callable[[], None]) -> None:
        """Run `action` after a while, on the loop; behind a script that stands aside (`scripts/busy.py`)."""

    def in_thread(self, work: Callable[[], None], then: Callable[[], None]) -> None:
        """Let a thread do `work`, which waits for the disk and raises nothing; then run `then` on the loop."""

    def call_soon(self, action: Callable[[], None]) -> None:
        """Run `action` in the next turn of the loop, whatever else goes on."""
