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
from hashslot.node.engine.held_replies import HeldReplies
from hashslot.node.engine.keyspace import Database, Value
from hashslot.node.engine.pause import PauseState
from hashslot.node.engine.registry import Args, Command, CommandTable
from hashslot.node.engine.resp import EncodedReply, Reply
from hashslot.node.engine.stats import Stats
from hashslot.node.settings.config import Config
from hashslot.node.settings.process import DebugSwitches


class Node(Protocol):
    """The node as seen by the engine."""

    clients: dict[int, Client]
    cluster: ClusterMachine | None
    clustered: bool
    commands: CommandTable
    config: Config
    databases: list[Database]
    debug: DebugSwitches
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
    def context(self) -> Context:
        """The one `Context` that is passed to every command handler, bound to the running request."""

    @property
    def io(self) -> NodeIO:
        """The node's access to the network, timers, clocks and threads."""

    @property
    def now_ms(self) -> int:
        """The cached Unix time in ms, which the running request uses throughout."""

    @property
    def is_propagating(self) -> bool:
        """Whether writes must be forwarded anywhere: to replicas, the AOF, or the target of a slot migration."""

    @property
    def is_expiry_external(self) -> bool:
        """Whether another server decides when keys expire: this node's primary, or the source in `import-mode`."""

    def set_slow_path_flag(self, flag: SlowPathFlags, enabled: bool) -> None:
        """Set the node-wide `flag` if `enabled` is true, and otherwise clear it.

        A flag marks a special state, such as loading or paused, in which every client's requests need the full
        admission checks.
        """

    def can_expire_keys(self, slot: int | None = None) -> bool:
        """Return whether this node may delete the expired keys of `slot` now or, without a slot, those of all slots."""

    def feed_monitors(self, client: Client, args: Args, *, from_script: bool = False) -> None:
        """Send the request `args` of `client` to all clients in MONITOR mode, with passwords redacted.

        With `from_script`, its origin is shown as "lua".
        """

    def notify_observers(self, database: Database, event: str, key: bytes) -> None:
        """Report that `event` changed `key` to WATCH, blocked clients, client tracking and keyspace notifications."""

    def propagate_atomically(self) -> AbstractContextManager[None]:
        """Return a context manager that groups the commands propagated inside it, in MULTI/EXEC if there are several."""

    def propagate(self, database: Database, args: Args) -> None:
        """Send the write command `args`, made in `database`, to the replicas, the AOF and any migration of its slot."""

    def propagate_expiry(self, database: Database, args: Args) -> None:
        """Propagate `args`, the deletion of an expired key, to all targets, whichever the running script has chosen."""

    def set_propagation_targets(self, targets: int) -> None:
        """Send the next writes of the running script only to `targets`, a combination of `REPL_AOF` and `REPL_REPLICA`."""

    # Services of the higher layers. The engine uses only a few members of each.
    @property
    def key_access(self) -> KeyAccessHooks:
        """The tracker of when and how often keys are used, for LRU and LFU eviction."""

    @property
    def aof(self) -> AofHooks:
        """The node's append-only file. The engine reads its write error, to reject writes while the file is unwritable."""

    @property
    def blocking(self) -> BlockingHooks:
        """The registry of clients that are blocked on keys, as by BLPOP or XREAD BLOCK."""

    @property
    def command_log(self) -> CommandLogHooks:
        """The logs of slow requests, large requests and large replies (SLOWLOG and COMMANDLOG)."""

    @property
    def script_debugging(self) -> ScriptDebuggerHooks:
        """The Lua debugger, which runs the scripts of clients that have enabled SCRIPT DEBUG."""

    @property
    def latency(self) -> LatencyHooks:
        """The latency monitor, which records the events that the LATENCY command reports."""

    @property
    def memory(self) -> MemoryHooks:
        """The component that measures memory use and evicts keys to enforce `maxmemory`."""

    @property
    def migrations(self) -> MigrationHooks:
        """The atomic slot migrations of this node, which postpone writes to slots that are being handed over."""

    @property
    def notifications(self) -> NotificationHooks:
        """The publisher of keyspace notifications (`notify-keyspace-events`)."""

    @property
    def pubsub(self) -> PubSubHooks:
        """The pub/sub subscriptions, and the delivery of messages to subscribers."""

    @property
    def fault_injection(self) -> FaultInjectionHooks:
        """The errors and delays that a test has arranged for requests to certain keys."""

    @property
    def replication(self) -> ReplicationHooks:
        """The node's replication state: its replication ID and offset, its replicas, and its primary if it has one."""

    @property
    def script_runner(self) -> ScriptRunnerHooks:
        """The runner of Lua scripts and functions."""

    @property
    def slot_stats(self) -> SlotStatsHooks:
        """The per-slot counters that CLUSTER SLOT-STATS reports."""

    @property
    def tracking(self) -> TrackingHooks:
        """The state of client-side caching (CLIENT TRACKING): which clients must be notified when a key changes."""

    @property
    def key_transit(self) -> MigrationHooks:
        """The tracker of keys that MIGRATE is sending to another server. Writes to those keys must wait."""

    @property
    def users(self) -> AclHooks:
        """The ACL users, against whose permissions requests are checked."""

    @property
    def watches(self) -> TransactionHooks:
        """The manager of all clients' MULTI transactions and WATCHed keys."""


class AclHooks(Protocol):
    """ACL checks for clients whose user is restricted. Implemented in `node/access/users.py`."""

    def check_permissions(self, client: Client, command: Command, args: Args) -> None:
        """Raise CommandError (NOPERM), and log the denial, if the client's ACL user may not make this request."""

    def check_script_permissions(self, client: Client, command: Command, args: Args, script_command: bytes) -> None:
        """Like `check_permissions`, for a command in a script that `client` has sent with `script_command`."""

    def can_read_all_keys(self, client: Client, args: Args) -> bool:
        """Return whether the client's ACL allows the request `args` together with read access to every key.

        SORT needs this for BY and GET, whose keys are not known in advance.
        """

    def recheck_queued(self, client: Client, command: Command, args: Args) -> CommandError | None:
        """Check a request queued by MULTI against the ACL again at EXEC. Return the NOPERM error, or
        None if it is allowed.
        """


class AofHooks(Protocol):
    """The error for write commands while the AOF cannot be written. Implemented in `node/aof/append_only_file.py`."""

    write_error: str


class BlockingHooks(Protocol):
    """Clients blocked on keys. Implemented in `node/clients/blocking.py`."""

    ready_keys: deque[tuple[int, bytes]]

    def serve_ready_keys(self) -> None:
        """Retry the blocked requests (such as BLPOP) whose keys have changed, in the order in which they blocked."""

    def is_blocked(self, client: Client) -> bool:
        """Return whether `client` is waiting for keys in a blocking command such as BLPOP."""

    def block(
        self,
        client: Client,
        request: tuple[Command, Args],
        keys: Sequence[bytes],
        kind: type | None,
        timeout_ms: int,
        at_timeout: Reply,
    ) -> Deferred:
        """Block `client`, retry `request` whenever one of `keys` changes, and return its deferred reply.

        It is retried only if the key then holds a value of type `kind` (None for any change). After `timeout_ms` (0
        waits forever) the reply is `at_timeout`.
        """


class TransactionHooks(Protocol):
    """MULTI and WATCH state. Implemented in `node/clients/transactions.py`."""

    def end(self, client: Client) -> None:
        """End the client's MULTI transaction, dropping any queued commands, and unwatch its keys."""


class NotificationHooks(Protocol):
    """Keyspace notifications, including the events that observers do not get.

    Implemented in `node/clients/notifications.py`.
    """

    def on_key_changed(self, database: Database, event: str, key: bytes) -> None:
        """Publish the keyspace notification `event` for `key`, if `notify-keyspace-events` enables it."""

    def notify_store(self, database: Database, key: bytes, value: Value, replaces: bool) -> None:
        """Publish the keyspace notification for `value` being about to be stored at `key`.

        The event is "new" if the key does not exist. It is "overwritten" if `replaces` is true, which means that
        `value` is not just a modified form of the old value.
        """

    def notify_overwrite(self, database: Database, key: bytes, before: Value, value: Value) -> None:
        """Publish the "overwritten" keyspace notification, and "type_changed" if `value` differs in type from `before`."""

    def notify_fields_changed(self, database: Database, event: str, key: bytes, fields: Sequence[bytes]) -> None:
        """Publish a field-level keyspace notification that `event` affected `fields` of the hash at `key`."""


class PubSubHooks(Protocol):
    """Ordering of a client's own push messages after its reply. Implemented in `node/clients/pubsub.py`."""

    def buffer_own_messages(self, client: Client) -> AbstractContextManager[list[EncodedReply]]:
        """Return a context manager that collects the push messages for `client` in a list instead of sending them.

        The caller sends them after the reply to the request that caused them.
        """


class TrackingHooks(Protocol):
    """Client-side caching. Implemented in `node/clients/tracking.py`."""

    def record_read(self, client: Client, command: Command, args: Args) -> None:
        """Remember the keys that `client` has just read, so that it gets an invalidation message when they change.

        Does nothing for writes, in BCAST mode, or if OPTIN or OPTOUT excludes this read.
        """

    def end_request(self, client: Client, command: Command | None) -> None:
        """Send a tracking `client` the invalidations that its own request has just caused, and end CLIENT CACHING.

        CLIENT CACHING yes or no applies to only one request or transaction. `command` is the request's command, or None
        if it was unknown.
        """


class ReplicationHooks(Protocol):
    """The replication stream. Implemented in `node/replication/state.py`."""

    held_replies: HeldReplies
    is_feeding: bool
    id: str
    offset: int

    @property
    def replica_count(self) -> int:
        """The number of connected replicas, including those that are still syncing."""

    @property
    def replica_side(self) -> FollowedPrimary | None:
        """The host and port of the primary that this node replicates from, or None if it is not a replica."""


class FollowedPrimary(Protocol):
    """The address of this node's primary. Implemented in `node/replication/replica_side.py`."""

    host: str
    port: int


class ScriptRunnerHooks(Protocol):
    """The flags of scripts, and the state of the running one. Implemented in `node/scripts/runner.py`."""

    def get_request_flags(self, command: Command, args: Args) -> int:
        """Return the flags of `command`, such as EVAL, adjusted to those that the script in `args` declares."""

    @property
    def command_name(self) -> bytes:
        """The command that has started the running script, such as EVALSHA."""

    def take_cross_slot_mark(self) -> bool:
        """Return whether the last script has used keys of several slots, unless an earlier call has reported that."""

    @property
    def busy_error(self) -> str:
        """The text of the BUSY error that other clients get while a script is running too long."""

    @property
    def is_running(self) -> bool:
        """Whether the command that is being executed comes from a script."""


class ScriptDebuggerHooks(Protocol):
    """Runs scripts under the Lua debugger. Implemented in `node/scripts/debug_mode.py`."""

    def run(self, client: Client, command: Command, args: Args) -> Deferred:
        """Start a Lua debugger session for an EVAL or EVAL_RO request, and return its deferred reply.

        Raises: CommandError for EVALSHA and inside MULTI, where debugging is not supported.
        """


class MigrationHooks(Protocol):
    """Whether a request must wait for keys that are being migrated. Implemented in `node/migration/`."""

    def must_postpone(self, client: Client, command: Command, args: Args) -> bool:
        """Return whether the request must wait because it may modify a key that is being moved to another node."""


class FaultInjectionHooks(Protocol):
    """Faults that a test has injected for certain requests. Implemented in `node/clients/fault_injection.py`."""

    def inject_fault(self, client: Client, command: Command, args: Args) -> None:
        """Fail or delay the request if a test has queued such a fault for one of its keys. Otherwise do nothing.

        Raises: CommandError for an injected error, or Postponed for an injected delay.
        """


class CommandLogHooks(Protocol):
    """Thresholds and logs for slow and large requests. Implemented in `node/stats/command_log.py`."""

    slow_ns: int
    request_bytes: int
    reply_bytes: int
    tracks_latency: bool
    timing_batch_size: int

    def record(self, client: Client, command: Command, args: Args, ns: int) -> None:
        """Add a request that took `ns` to the slow log and the latency monitor, if it reaches their thresholds."""

    def record_large_requests(self, client: Client, requests: Sequence[Args]) -> None:
        """Add those of `requests` that reach the size threshold to COMMANDLOG's log of large requests."""

    def record_large_replies(self, client: Client, requests: Sequence[Args], replies: Sequence[bytes]) -> None:
        """Add each request whose encoded reply reaches the size threshold to COMMANDLOG's log of large replies.

        If there are fewer `replies` than `requests`, they answer the final requests.
        """


class LatencyHooks(Protocol):
    """The latency monitor. Implemented in `node/stats/latency.py`."""

    def record(self, event: str, ms: int) -> None:
        """Record that `event` stalled the node for `ms` milliseconds, if that reaches `latency-monitor-threshold`."""


class MemoryHooks(Protocol):
    """The `maxmemory` limit, eviction and dropping whole databases. Implemented in `node/memory/limit.py`."""

    is_full: bool

    @property
    def used(self) -> int:
        """The bytes that the process uses, excluding memory that is free for reuse or about to be freed."""

    def drop_database(self, database: Database) -> None:
        """Remove all keys of `database`. They are freed incrementally, but count as freed immediately."""

    def evict_if_needed(self) -> bool:
        """Evict keys if memory use exceeds `maxmemory`. Return False if it is over the limit and no key can be evicted."""


class KeyAccessHooks(Protocol):
    """LRU and LFU data of keys. Implemented in `node/memory/key_access.py`."""

    @property
    def rdb_access_encoder(self) -> Callable[[int, Any, bytes], bytes] | None:
        """The function that encodes a key's LRU or LFU data for an RDB file, or None under other eviction policies.

        The function takes the database number, that database's key store and the key, and returns the RDB bytes.
        """

    def store_loaded_key(self, database: Database, record: Any) -> None:
        """Store `record`, a key read from an RDB file, in `database`.

        The key's idle time or LFU counter is restored too, if the node is tracking key accesses.
        """

    def record_access(self, client: Client, command: Command, args: Args) -> None:
        """Update the last-use time and LFU counter of the keys of a request that is about to run."""


class SlotStatsHooks(Protocol):
    """Per-slot traffic counters. Implemented in `node/stats/slot_stats.py`."""

    def add_traffic(self, slot: int, bytes_out: int, bytes_in: int = 0) -> None:
        """Add sent and received bytes to the network counters of `slot` for CLUSTER SLOT-STATS, if they are enabled."""


class RequestMeter(Protocol):
    """Receives the cost of every request that has keys; see `node/engine/metering.py`."""

    def record_request(self, command: Command, args: Args, slot: int, ns: int, bytes_out: int) -> None:
        """Add one finished request on `slot` to the meter's statistics (CLUSTER SLOT-STATS or HOTKEYS).

        The request took `ns` nanoseconds and got a reply of `bytes_out` bytes. `slot` is -1 for a script that has no
        single slot.
        """


class NodeIO(Protocol):
    """The services that a node needs from the process around it: network, timers, clocks and threads."""

    def apply_effects(self, effects: Sequence[Any]) -> None:
        """Carry out, in order, the actions that the cluster state machine asked for, such as send, connect or save.

        `cluster/events.py` defines the `effects`.
        """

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
        """Measure all clients' memory now, and close the largest clients if the total exceeds `maxmemory-clients`."""

    def shut_down(self, restart: bool = False, exit_status: int = 0) -> None:
        """Shut down gracefully once the replies of this event-loop iteration are sent.

        The process then starts again if `restart` is set, and otherwise exits with `exit_status`.
        """

    def resume_clients(self) -> None:
        """Retry the requests of all clients that were made to wait, for example by CLIENT PAUSE or a key migration."""

    def send_migrate_batch(self, batch: Any) -> None:
        """Send the keys of one MIGRATE command (a `MigrateBatch`) to the target server."""

    def apply_partition(self) -> None:
        """Close or reopen bus and replication links after a test has changed which nodes are unreachable.

        See `node/clients/fault_injection.py`.
        """

    def list_bus_links(self) -> list[LinkView]:
        """Return the bus links to known nodes, for CLUSTER LINKS."""

    def clock_ms(self) -> int:
        """Read the wall clock, update the node's cached time, and return it as Unix time in ms."""

    def system_us(self) -> int:
        """Return the system's Unix time in microseconds, whatever a test has done to the node's clock."""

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

    def continue_loading(self, step: Callable[[], None]) -> None:
        """Run `step`, a short part of loading a dataset, on the event loop. Such steps get most of the node's time."""

    def run_in_thread(self, work: Callable[[], None], then: Callable[[], None]) -> None:
        """Run `work` in a thread, then `then` on the event loop. `work` may block on the disk and must not raise."""

    def call_soon(self, action: Callable[[], None]) -> None:
        """Run `action` in the next event-loop iteration, even if a long script is running."""
