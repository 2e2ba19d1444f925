"""What the engine needs from the layers above it. These protocols are used for type checking only.

`Node` is the engine's view of the node. Each higher subpackage has its own `interfaces.py`, whose `Node` extends the
one below it with what that subpackage needs. The real class, in `node/runtime/node.py`, is composed of all subpackages
and inherits from none of these protocols.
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
    """The node as seen by the engine."""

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

    def set_slow_path_flag(self, flag: SlowPathFlags, enabled: bool) -> None: ...
    def can_expire_keys(self) -> bool: ...
    def feed_monitors(self, client: Client, args: Args, *, from_script: bool = False) -> None: ...
    def notify_observers(self, database: Database, event: str, key: bytes) -> None: ...
    def propagate_atomically(self) -> AbstractContextManager[None]: ...
    def propagate(self, database: Database, args: Args) -> None: ...
    def check_redirect(
        self, client: Client, command: Command, keys: Sequence[bytes], slot: int, *, asking: bool
    ) -> None: ...

    # Services of the higher layers. The engine uses only a few members of each.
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
    """ACL checks for clients whose user is restricted. Implemented in `node/access/users.py`."""

    def check_permissions(self, client: Client, command: Command, args: Args) -> None: ...
    def can_read_all_keys(self, client: Client, args: Args) -> bool: ...
    def recheck_queued(self, client: Client, command: Command, args: Args) -> CommandError | None: ...


class AofHooks(Protocol):
    """The error for write commands while the AOF cannot be written. Implemented in `node/aof/append_only_file.py`."""

    write_error: str


class BlockingHooks(Protocol):
    """Clients blocked on keys. Implemented in `node/clients/blocking.py`."""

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
    """MULTI and WATCH state. Implemented in `node/clients/transactions.py`."""

    def end(self, client: Client) -> None: ...


class NotificationHooks(Protocol):
    """Keyspace notifications, including the events that observers do not get.

    Implemented in `node/clients/notifications.py`.
    """

    def on_key_changed(self, database: Database, event: str, key: bytes) -> None: ...
    def notify_store(self, database: Database, key: bytes, value: Value, replaces: bool) -> None: ...
    def notify_overwrite(self, database: Database, key: bytes, before: Value, value: Value) -> None: ...
    def notify_fields_changed(self, database: Database, event: str, key: bytes, fields: Sequence[bytes]) -> None: ...


class PubSubHooks(Protocol):
    """Ordering of a client's own push messages after its reply. Implemented in `node/clients/pubsub.py`."""

    def buffer_own_messages(self, client: Client) -> AbstractContextManager[list[EncodedReply]]: ...


class TrackingHooks(Protocol):
    """Client-side caching. Implemented in `node/clients/tracking.py`."""

    def record_read(self, client: Client, command: Command, args: Args) -> None: ...
    def end_request(self, client: Client, command: Command | None) -> None: ...


class ReplicationHooks(Protocol):
    """The replication stream. Implemented in `node/replication/state.py`."""

    is_feeding: bool
    id: str
    offset: int

    @property
    def replica_count(self) -> int: ...
    @property
    def replica_side(self) -> FollowedPrimary | None: ...


class FollowedPrimary(Protocol):
    """The address of this node's primary. Implemented in `node/replication/replica_side.py`."""

    host: str
    port: int


class ScriptRunnerHooks(Protocol):
    """The BUSY error for other clients during a long script. Implemented in `node/scripts/runner.py`."""

    @property
    def busy_error(self) -> str: ...


class ScriptDebuggerHooks(Protocol):
    """Runs scripts under the Lua debugger. Implemented in `node/scripts/debug_mode.py`."""

    def run(self, client: Client, command: Command, args: Args) -> Deferred: ...


class MigrationHooks(Protocol):
    """Whether a request must wait for keys that are being migrated. Implemented in `node/migration/`."""

    def must_postpone(self, client: Client, command: Command, args: Args) -> bool: ...


class FaultInjectionHooks(Protocol):
    """Faults that a test has injected for certain requests. Implemented in `node/clients/fault_injection.py`."""

    def inject_fault(self, client: Client, command: Command, args: Args) -> None: ...


class CommandLogHooks(Protocol):
    """Thresholds and logs for slow and large requests. Implemented in `node/stats/command_log.py`."""

    slow_ns: int
    request_bytes: int
    reply_bytes: int
    tracks_latency: bool
    timing_batch_size: int

    def record(self, client: Client, command: Command, args: Args, ns: int) -> None: ...
    def record_large_requests(self, client: Client, requests: Sequence[Args]) -> None: ...
    def record_large_replies(self, client: Client, requests: Sequence[Args], replies: Sequence[bytes]) -> None: ...


class LatencyHooks(Protocol):
    """The latency monitor. Implemented in `node/stats/latency.py`."""

    def record(self, event: str, ms: int) -> None: ...


class MemoryHooks(Protocol):
    """The `maxmemory` limit, eviction and dropping whole databases. Implemented in `node/memory/limit.py`."""

    is_full: bool

    @property
    def used(self) -> int: ...
    def drop_database(self, database: Database) -> None: ...
    def evict_if_needed(self) -> bool: ...


class KeyAccessHooks(Protocol):
    """LRU and LFU data of keys. Implemented in `node/memory/key_access.py`."""

    @property
    def rdb_access_encoder(self) -> Callable[[int, Any, bytes], bytes] | None: ...
    def store_loaded_key(self, database: Database, record: Any) -> None: ...
    def record_access(self, client: Client, command: Command, args: Args) -> None: ...


class SlotStatsHooks(Protocol):
    """Per-slot traffic counters. Implemented in `node/stats/slot_stats.py`."""

    def add_traffic(self, slot: int, bytes_out: int, bytes_in: int = 0) -> None: ...


class RequestMeter(Protocol):
    """Receives the cost of every request that has keys; see `node/engine/metering.py`."""

    def record_request(self, command: Command, args: Args, slot: int, ns: int, bytes_out: int) -> None:
        """Record one request on `slot` that took `ns` nanoseconds and got a reply of `bytes_out` bytes."""


class NodeIO(Protocol):
    """The services that a node needs from the process around it: network, timers, clocks and threads."""

    def apply_effects(self, effects: Sequence[Any]) -> None:
        """Apply the effects returned by the cluster state machine (`cluster/events.py`), in order."""

    def connect_to_primary(self, host: str, port: int) -> None:
        """Start replicating from the server at this address: connect, sync and follow its stream."""

    def disconnect_from_primary(self) -> None:
        """Close the link to the primary, if there is one."""

    def free_later(self, dropped: list[Any]) -> None:
        """Free the keyspaces or values in `dropped` incrementally, without stalling the event loop."""

    def is_freeing(self) -> bool:
        """Return whether anything passed to `free_later` is still waiting to be freed."""

    def release_unused_memory(self) -> None:
        """Collect garbage and return free memory to the OS. Called after the whole dataset has been replaced."""

    def enforce_client_limits(self) -> None:
        """Measure all clients' memory now, and close the largest clients if it exceeds the limit."""

    def shut_down(self, restart: bool = False, exit_status: int = 0) -> None:
        """Shut down gracefully once the replies of this event-loop iteration are sent."""

    def resume_clients(self) -> None:
        """Retry all postponed requests."""

    def send_migrate_batch(self, batch: Any) -> None:
        """Send the keys of one MIGRATE command (a `MigrateBatch`) to the target server."""

    def apply_partition(self) -> None:
        """Close or reopen links after the simulated partition has changed (`node/clients/fault_injection.py`)."""

    def list_bus_links(self) -> list[LinkView]:
        """Return the bus links to known nodes, for CLUSTER LINKS."""

    def clock_ms(self) -> int:
        """Read the wall clock, update the node's cached time, and return it as Unix time in ms."""

    def monotonic_ms(self) -> int:
        """Return monotonic time in ms, offset to resemble Unix time. Cluster and replication timeouts use this clock."""

    def generate_secret(self, size: int) -> bytes:
        """Return `size` cryptographically secure random bytes."""

    def ticks_ns(self) -> int:
        """Return monotonic time in nanoseconds, for measuring durations."""

    def call_later(self, delay_ms: int, action: Callable[[], None]) -> None:
        """Run `action` on the event loop after `delay_ms`.

        If a long script is running, wait until it ends (`node/scripts/busy.py`).
        """

    def run_in_thread(self, work: Callable[[], None], then: Callable[[], None]) -> None:
        """Run `work` in a thread, then `then` on the event loop. `work` may block on the disk and must not raise."""

    def call_soon(self, action: Callable[[], None]) -> None:
        """Run `action` in the next event-loop iteration, even if a long script is running."""
