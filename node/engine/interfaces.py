"""What lies above the engine, as far as a request's way uses it. For type checkers only: nothing of it exists at run time.

`Node` is here what the engine sees of it. Each room above has an `above.py` too, whose `Node` is that of the room below with
what it needs beside. The real one, `node/program/node.py`, is made of all rooms and inherits from none of these.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from typing import Any, Protocol

from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.views import LinkView
from hashslot.gossip.ids import RandomSource
from hashslot.node.engine.client import Client, SlowPathFlags
from hashslot.node.engine.context import Context, KeyspaceObserver
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.gate import Deferred, ReplyGate
from hashslot.node.engine.keyspace import Database, Value
from hashslot.node.engine.pause import PauseState
from hashslot.node.engine.registry import Args, Command, CommandTable
from hashslot.node.engine.resp import EncodedReply, Reply
from hashslot.node.engine.stats import Stats
from hashslot.node.settings.config import Config


class Node(Protocol):
    """The node that requests run on."""

    clients: dict[int, Client]
    cluster: ClusterMachine | None
    clustered: bool
    commands: CommandTable
    config: Config
    databases: list[Database]
    dirty: int
    next_field_expiry_ms: int
    reply_gate: ReplyGate
    meters: list[RequestMeter]
    observers: list[KeyspaceObserver]
    pause: PauseState
    random: RandomSource
    stats: Stats
    slow_path_flags: int

    @property
    def context(self) -> Context: ...
    @property
    def io(self) -> NodeIO: ...
    @property
    def now_ms(self) -> int: ...
    @property
    def is_propagating(self) -> bool: ...
    @property
    def is_expiry_external(self) -> bool: ...

    def set_slow_path_flag(self, why: SlowPathFlags, holds: bool) -> None: ...
    def can_expire_keys(self) -> bool: ...
    def feed_monitors(self, client: Client, args: Args, *, from_script: bool = False) -> None: ...
    def notify_observers(self, database: Database, event: str, key: bytes) -> None: ...
    def propagate_atomically(self) -> AbstractContextManager[None]: ...
    def propagate(self, database: Database, args: Args) -> None: ...
    def check_redirect(
        self, client: Client, command: Command, keys: Sequence[bytes], slot: int, *, asking: bool
    ) -> None: ...

    # Services of the rooms above: each is asked one or two things.
    @property
    def key_access(self) -> KeyAccessHooks: ...
    @property
    def aof(self) -> AofHooks: ...
    @property
    def blocking(self) -> BlockingHooks: ...
    @property
    def command_log(self) -> CommandLogHooks: ...
    @property
    def script_debugging(self) -> ScriptDebuggerHooks: ...
    @property
    def latency(self) -> LatencyHooks: ...
    @property
    def memory(self) -> MemoryHooks: ...
    @property
    def migrations(self) -> MigrationHooks: ...
    @property
    def notifications(self) -> NotificationHooks: ...
    @property
    def pubsub(self) -> PubSubHooks: ...
    @property
    def fault_injection(self) -> FaultInjectionHooks: ...
    @property
    def replication(self) -> ReplicationHooks: ...
    @property
    def script_runner(self) -> ScriptRunnerHooks: ...
    @property
    def slot_stats(self) -> SlotStatsHooks: ...
    @property
    def tracking(self) -> TrackingHooks: ...
    @property
    def key_transit(self) -> MigrationHooks: ...
    @property
    def users(self) -> AclHooks: ...
    @property
    def watches(self) -> TransactionHooks: ...


class AclHooks(Protocol):
    """`access/users.py`: what a client may do by its user, if that is not everything."""

    def check_permissions(self, client: Client, command: Command, args: Args) -> None: ...
    def can_read_all_keys(self, client: Client, args: Args) -> bool: ...
    def recheck_queued(self, client: Client, command: Command, args: Args) -> CommandError | None: ...


class AofHooks(Protocol):
    """`aof/appending.py`: why writes are refused while it takes none."""

    write_error: str


class BlockingHooks(Protocol):
    """`clients/blocking.py`: who waits for a key."""

    ready_keys: deque[tuple[int, bytes]]

    def serve_ready_keys(self) -> None: ...
    def is_blocked(self, client: Client) -> bool: ...
    def block(
        self,
        client: Client,
        request: tuple[Command, Args],
        keys: Sequence[bytes],
        kind: type | None,
        timeout_ms: int,
        at_timeout: Reply,
    ) -> Deferred: ...


class TransactionHooks(Protocol):
    """`clients/transactions.py`: what a client has queued and watches."""

    def end(self, client: Client) -> None: ...


class NotificationHooks(Protocol):
    """Keyspace notifications, and what they tell beyond an observer's events."""

    def on_key_changed(self, database: Database, event: str, key: bytes) -> None: ...
    def notify_store(self, database: Database, key: bytes, value: Value, replaces: bool) -> None: ...
    def notify_overwrite(self, database: Database, key: bytes, before: Value, value: Value) -> None: ...
    def notify_fields_changed(self, database: Database, event: str, key: bytes, fields: Sequence[bytes]) -> None: ...


class PubSubHooks(Protocol):
    """`clients/pubsub.py`: what a client tells itself stands behind the reply."""

    def buffer_own_messages(self, client: Client) -> AbstractContextManager[list[EncodedReply]]: ...


class TrackingHooks(Protocol):
    """`clients/tracking.py`: which clients cache what."""

    def record_read(self, client: Client, command: Command, args: Args) -> None: ...
    def end_request(self, client: Client, command: Command | None) -> None: ...


class ReplicationHooks(Protocol):
    """`replication/state.py`: the stream to replicas."""

    is_feeding: bool
    id: str
    offset: int

    @property
    def replica_count(self) -> int: ...
    @property
    def replica_side(self) -> FollowedPrimary | None: ...


class FollowedPrimary(Protocol):
    """`replication/following.py`: the primary of this node."""

    host: str
    port: int


class ScriptRunnerHooks(Protocol):
    """`scripts/running.py`: what others are told while a script takes long."""

    @property
    def busy_error(self) -> str: ...


class ScriptDebuggerHooks(Protocol):
    """`scripts/debugging.py`: runs the scripts of clients that debug them."""

    def run(self, client: Client, command: Command, args: Args) -> Deferred: ...


class MigrationHooks(Protocol):
    """`migration/`: whether a request has to wait for keys that are on their way elsewhere."""

    def must_postpone(self, client: Client, command: Command, args: Args) -> bool: ...


class FaultInjectionHooks(Protocol):
    """`clients/rehearsal.py`: what a test has ordered for requests like this one."""

    def inject_fault(self, client: Client, command: Command, args: Args) -> None: ...


class CommandLogHooks(Protocol):
    """`stats/command_log.py`: which requests are out of the ordinary."""

    slow_ns: int
    request_bytes: int
    reply_bytes: int
    tracks_latency: bool
    timing_batch_size: int

    def record(self, client: Client, command: Command, args: Args, ns: int) -> None: ...
    def record_large_requests(self, client: Client, requests: Sequence[Args]) -> None: ...
    def record_large_replies(self, client: Client, requests: Sequence[Args], replies: Sequence[bytes]) -> None: ...


class LatencyHooks(Protocol):
    """`stats/latency.py`: what has held this node up."""

    def record(self, event: str, ms: int) -> None: ...


class MemoryHooks(Protocol):
    """`memory/limit.py`: whether there is memory for more, and what is dropped as a whole."""

    is_full: bool

    @property
    def used(self) -> int: ...
    def drop_database(self, database: Database) -> None: ...
    def evict_if_needed(self) -> bool: ...


class KeyAccessHooks(Protocol):
    """`memory/access.py`: when keys were last used."""

    @property
    def rdb_access_encoder(self) -> Callable[[int, Any, bytes], bytes] | None: ...
    def store_loaded_key(self, database: Database, record: Any) -> None: ...
    def record_access(self, client: Client, command: Command, args: Args) -> None: ...


class SlotStatsHooks(Protocol):
    """`stats/slot_stats.py`: what each slot costs."""

    def add_traffic(self, slot: int, bytes_out: int, bytes_in: int = 0) -> None: ...


class RequestMeter(Protocol):
    """Wants to know what each request on keys costs (`measuring.py`)."""

    def record_request(self, command: Command, args: Args, slot: int, ns: int, bytes_out: int) -> None: ...


class NodeIO(Protocol):
    """What a node asks of the process around it."""

    def apply_effects(self, effects: Sequence[Any]) -> None:
        """Carry out, in order, what the cluster's machine decided (`cluster.events`)."""

    def connect_to_primary(self, host: str, port: int) -> None:
        """Be a replica of the server at this address from now on: connect, sync, follow."""

    def disconnect_from_primary(self) -> None:
        """End the link to the primary, if there is one."""

    def free_later(self, dropped: list[Any]) -> None:
        """Free these dicts of keys, or values, little by little, without holding the loop."""

    def is_freeing(self) -> bool:
        """Whether something of that is left."""

    def release_unused_memory(self) -> None:
        """All data is new: give back what was needed for that alone."""

    def enforce_client_limits(self) -> None:
        """See how much memory all clients take now, and close the largest when that is too much."""

    def shut_down(self, restart: bool = False, exit_status: int = 0) -> None:
        """End the process in order, once the replies of this loop turn are out."""

    def resume_clients(self) -> None:
        """Postponed requests may run now."""

    def send_migrate_batch(self, shipment: Any) -> None:
        """Take the keys of a MIGRATE (a `Shipment` of `node/migration/transit.py`) to another server."""

    def apply_partition(self) -> None:
        """Other members are out of reach from now on, or back (`clients/rehearsal.py`)."""

    def list_bus_links(self) -> list[LinkView]:
        """The bus links to known nodes, for CLUSTER LINKS."""

    def clock_ms(self) -> int:
        """Unix time in ms, now."""

    def monotonic_ms(self) -> int:
        """As unix time in ms, of a clock that only goes forwards: by it the cluster and replication count."""

    def generate_secret(self, size: int) -> bytes:
        """So many bytes that nobody can guess."""

    def ticks_ns(self) -> int:
        """Nanoseconds of a clock that only goes on, to measure how long something takes."""

    def call_later(self, delay_ms: int, action: Callable[[], None]) -> None:
        """Run `action` after a while, on the loop; behind a script that stands aside (`scripts/busy.py`)."""

    def run_in_thread(self, work: Callable[[], None], then: Callable[[], None]) -> None:
        """Let a thread do `work`, which waits for the disk and raises nothing; then run `then` on the loop."""

    def call_soon(self, action: Callable[[], None]) -> None:
        """Run `action` in the next turn of the loop, whatever else goes on."""
