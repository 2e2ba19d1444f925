"""The state of one client, independent of its socket.

A connection (or a test) owns a `Client` and supplies the callbacks that send and close. Commands see and change only
this object.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from enum import Enum, IntFlag

import hiredis

from hashslot.node.keyspace.database import Database
from hashslot.node.native.boundary import shared_slots
from hashslot.node.native.choice import prefer_native
from hashslot.node.native.shared_fields import ClientFields
from hashslot.node.protocol import resp
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.registry import Args, Command


class SlowPathFlags(IntFlag):
    """Reasons why the requests of one client, or of all clients of a node, must take the executor's slow path.

    The client and the node each hold a mask, which is updated when their state changes and not per request. Zero
    selects the fast path.
    """

    NONE = 0
    UNAUTHENTICATED = 1
    ASKING = 2
    READONLY = 4
    REPLY_OFF = 8
    FROM_PRIMARY = 16
    LOADING = 32
    REPLICA = 64
    PAUSED = 128
    MONITORED = 256
    STALE = 512
    QUEUEING = 1024
    SUBSCRIBED = 2048
    TRACKED = 4096
    OUT_OF_MEMORY = 8192
    TOO_FEW_REPLICAS = 16384
    RECORDING_ACCESS = 32768
    MIGRATING_KEYS = 65536
    SAVE_FAILED = 131072
    MEASURED = 262144
    EXPORTING = 524288
    BUSY = 1048576
    FAULT_INJECTION = 2097152
    AOF_FAILED = 4194304
    RESTRICTED = 8388608
    REDIRECTED = 16777216
    DEBUGGED = 33554432
    MAY_LACK_DATA = 67108864
    OFFSET_FROZEN = 134217728
    SELECT_REFUSED = 268435456
    TARGETED = 536870912
    UNDECIDED = 1073741824

    __rand__ = int.__rand__  # type: ignore[assignment]  # `mask & flag` would otherwise take three calls in Python.


NATIVE_SAFE_FLAGS = int(
    SlowPathFlags.READONLY | SlowPathFlags.ASKING | SlowPathFlags.QUEUEING | SlowPathFlags.SUBSCRIBED | SlowPathFlags.TRACKED
)
"""The states of a client that the native engine handles by itself."""

DELETIONS_BARRED = int(
    SlowPathFlags.PAUSED | SlowPathFlags.LOADING | SlowPathFlags.BUSY | SlowPathFlags.OFFSET_FROZEN | SlowPathFlags.UNDECIDED
)
"""The states in which a node lets no key expire, and evicts none."""

_REPLY_OFF = int(SlowPathFlags.REPLY_OFF)

NOT_QUEUED_IN_MULTI = frozenset(("exec", "discard", "multi", "watch", "quit", "reset"))
"""The commands that run immediately inside MULTI. (MULTI and WATCH then reply with an error.)"""

WatchedKey = tuple[int, bytes]
"""(database number, key)"""


class Transaction:
    """One client's MULTI and WATCH state.

    Attributes:
        requests: Like `queued`, but a request that is in `encoded` has only its first arguments.
        encoded: The requests with many arguments that the native engine has queued as they arrived, by their index.
        aborted: A request could not be queued, so EXEC will fail with EXECABORT.
        touched: A watched key has changed.
        watched: The watched keys, each with whether it had already expired at WATCH.
        selected: The database chosen by a queued SELECT. Recorded only for ACL checks of restricted users.
    """

    __slots__ = ("aborted", "encoded", "queued_bytes", "requests", "selected", "touched", "watched")

    def __init__(self) -> None:
        """Create the empty MULTI and WATCH state of one client: not yet in MULTI, and watching no keys."""
        self.requests: list[tuple[Command, Args]] | None = None
        self.encoded: dict[int, bytes] = {}
        self.queued_bytes = 0
        self.aborted = False
        self.touched = False
        self.watched: dict[WatchedKey, bool] = {}
        self.selected: int | None = None

    @property
    def queued(self) -> list[tuple[Command, Args]] | None:
        """The queued requests; None outside MULTI."""
        while self.encoded and self.requests:
            index, data = self.encoded.popitem()
            reader = hiredis.Reader()
            reader.feed(data)
            self.requests[index][1][:] = reader.gets()
        return self.requests

    def queue_encoded(self, command: Command, first_args: Args, data: bytes, size: int) -> None:
        """Queue the encoded request `data`, which begins with `first_args`, and whose arguments have `size` bytes."""
        assert self.requests is not None
        self.encoded[len(self.requests)] = data
        self.requests.append((command, first_args))
        self.queued_bytes += size

    def queue(self, command: Command, args: Args) -> str:
        """Queue a request for EXEC, and return the QUEUED reply."""
        assert self.requests is not None
        self.requests.append((command, args))
        self.queued_bytes += sum(map(len, args))
        return "QUEUED"


class SubscriptionKind(Enum):
    """The kind of a subscription. The value is its prefix in the protocol, as in psubscribe, punsubscribe and pmessage."""

    CHANNEL = b""
    PATTERN = b"p"
    SHARD = b"s"

    __hash__ = object.__hash__  # That of Enum is written in Python, and the members are dict keys on a hot path.


_CHANNEL, _PATTERN, _SHARD = SubscriptionKind
"""Looking up a member in the class is slow."""


class Subscriptions:
    """One client's subscriptions: the names of each kind, in order of subscription, with the user that made each."""

    __slots__ = ("names",)

    def __init__(self) -> None:
        """Start with no channel, pattern or shard channel subscriptions."""
        self.names: dict[SubscriptionKind, dict[bytes, str]] = {_CHANNEL: {}, _PATTERN: {}, _SHARD: {}}

    def count(self, kind: SubscriptionKind) -> int:
        """Return the client's number of subscriptions, as reported by a subscribe or unsubscribe reply of this `kind`.

        Channels and patterns count together, and shard channels count separately.
        """
        names = self.names
        return len(names[_SHARD]) if kind is _SHARD else len(names[_CHANNEL]) + len(names[_PATTERN])

    def __bool__(self) -> bool:
        """Return whether the client has at least one subscription of any kind."""
        return any(self.names.values())


@dataclass(slots=True, eq=False)
class TrackingOptions:
    """The CLIENT TRACKING options and state of one client.

    Attributes:
        redirect: The ID of the client that receives the invalidations instead; 0 for none.
        prefixes: The key prefixes in BCAST mode; None in the default mode, which tracks the keys that were read.
        opt_mode: "optin" or "optout" if CLIENT CACHING selects which reads are tracked; otherwise "".
        noloop: The client is not notified of its own changes.
        caching_requested: CLIENT CACHING was sent just before the current request.
        redirect_broken: The REDIRECT target has disconnected.
    """

    redirect: int = 0
    prefixes: frozenset[bytes] | None = None
    opt_mode: str = ""
    noloop: bool = False
    caching_requested: bool = False
    redirect_broken: bool = False


@shared_slots(
    "CLIENT",
    "last_request slow_path_flags database resp encode "
    # The native `list_busy_clients` tests the slots from `query_bytes` to `is_replica`.
    "query_bytes arg_bytes output_bytes blocked_key_count blocked_on postponed subscriptions transaction tls is_replica",
)
class Client(ClientFields):
    """One connected client. Times are Unix time in ms, and sizes are in bytes.

    While the client is blocked, `blocked_key_count` is the number of keys it waits for, and `arg_bytes` is the size of
    its request. `is_controller` says whether it has logged in with the launcher's secret (`node/access/launcher_login.py`).
    `migration_flag` marks the connection of an atomic migration in CLIENT LIST: "E" on the source, and "i" on the target.
    `has_removed_data` says that a reply on its way to the held replies carries the only copy of removed data.
    `has_deleted_data` says that any string among those replies may be such a copy, as after GET and DEL in a script.
    `replay_error`, if `is_primary`, is the first of its commands that has failed here, and why (`replication/replay.py`).
    `spent_ns` is the execution time that its blocked request has used so far, and `write_offset` is the replication
    offset after its last write, which WAIT waits for.
    """

    __slots__ = (
        "address",
        "arg_bytes",
        "authenticated",
        "blocked_key_count",
        "blocked_on",
        "close",
        "closing",
        "commands",
        "created_ms",
        "database",
        "debugs_synchronously",
        "disable_write_buffering",
        "encode",
        "fd",
        "get_native_totals",
        "grant",
        "id",
        "ip",
        "is_controller",
        "is_import_source",
        "is_monitor",
        "is_primary",
        "is_replica",
        "last_request",
        "lib_name",
        "lib_version",
        "local_address",
        "migration_flag",
        "name",
        "native_safe_flags",
        "native_transport",
        "no_evict",
        "no_touch",
        "output_bytes",
        "output_limit_since_ms",
        "postponed",
        "protocol",
        "query_bytes",
        "received",
        "recheck_fast_path",
        "reply_skip",
        "resp",
        "send",
        "slow_path_flags",
        "spent_ns",
        "subscriptions",
        "supports_redirect",
        "tls",
        "tracking",
        "transaction",
        "unix",
        "user",
    )

    def __init__(self, client_id: int, database: Database, now_ms: int) -> None:
        """Create the state of a client that connected at `now_ms`, speaks RESP2 and has `database` selected."""
        self.id = client_id
        self.database = database
        self.created_ms = self.last_seen_ms = now_ms
        self.address = self.local_address = self.migration_flag = ""
        self.ip = ""
        """The peer's IP, or "" for a Unix socket. It can determine which node addresses the client is given."""
        self.fd = -1
        self.unix = self.tls = False
        self.name = self.lib_name = self.lib_version = b""
        self.user = "default"
        self.authenticated = True
        self.protocol = 2
        """The RESP version of replies and messages: 2 or 3."""
        self.resp = 2
        """The RESP version that command handlers see. A script can change it temporarily."""
        self.encode = resp.encode2
        self.slow_path_flags: int = 0
        """A mask of `SlowPathFlags`. A plain int, because it is tested per request and IntFlag arithmetic is slow."""
        self.native_safe_flags: int = NATIVE_SAFE_FLAGS
        """The slow-path flags that the native engine can handle itself."""
        self.native_transport: object = None
        """The native engine's side of the connection, if it has one."""
        self.grant: object = None
        """What the native engine may run for a restricted user without calling Python."""
        self.reply_skip = 0
        """CLIENT REPLY SKIP: the number of replies still to skip, including the reply to SKIP itself."""
        self.no_evict = self.no_touch = self.is_import_source = False
        self.supports_redirect = False
        """Whether the client follows -REDIRECT to the primary (CLIENT CAPA REDIRECT)."""
        self.is_primary = False
        """Whether this is the link from our primary, whose commands bypass all checks."""
        self.is_replica = self.is_monitor = self.is_controller = False
        self.blocked_on: Deferred | None = None
        """The deferred reply of a blocking command. No further request of this client runs until it is resolved."""
        self.postponed = False
        """Whether the next request is waiting, for example for CLIENT PAUSE to end."""
        self.transaction: Transaction | None = None
        """Set from MULTI or WATCH until the transaction ends."""
        self.subscriptions: Subscriptions | None = None
        """Set while the client has subscriptions, together with `SlowPathFlags.SUBSCRIBED`."""
        self.tracking: TrackingOptions | None = None
        """Set while CLIENT TRACKING is on, together with `SlowPathFlags.TRACKED`."""
        self.debugs_synchronously = False
        """SCRIPT DEBUG SYNC: a debugged script (`SlowPathFlags.DEBUGGED`) blocks the node, and its writes persist."""
        self.closing = False
        """Close the connection once pending output is sent."""
        self.last_request: Sequence[bytes] = ()
        """The first two arguments of the last request, which identify the command."""
        self.spent_ns = self.write_offset = 0
        self.commands = self.received = self.sent = 0
        """Requests run, bytes received and bytes sent in Python. `get_native_totals` has the rest."""
        self.blocked_key_count = self.query_bytes = self.arg_bytes = self.output_bytes = 0
        self.output_limit_since_ms = 0
        self.has_removed_data = self.has_deleted_data = False
        self.replay_error: str | None = None
        self.send: Callable[[bytes], None] = _discard_output
        """Send encoded bytes outside the normal reply sequence (push messages, the replication stream)."""
        self.disable_write_buffering: Callable[[], object] = _do_nothing
        """Make `send` write immediately instead of at the end of the event-loop iteration. Returns the transport."""
        self.get_native_totals: Callable[[], tuple[int, int, int]] = _get_zero_totals
        """Return the bytes received, bytes sent and requests served that the native engine has counted."""
        self.close: Callable[[], None] = _do_nothing
        """Close the connection immediately."""
        self.recheck_fast_path: Callable[[], None] = _do_nothing
        """Call this after changing the client's slow-path flags from outside its own request: the connection may cache
        them.
        """

    def detach(self) -> None:
        """Drop all references to the connection, which has ended, so that it is freed without the cyclic collector."""
        totals = self.get_native_totals()
        self.send, self.get_native_totals, self.native_transport = _discard_output, lambda: totals, None
        self.close = self.recheck_fast_path = self.disable_write_buffering = _do_nothing
        if self.blocked_on is not None:
            self.blocked_on.when_ready(_do_nothing)

    @property
    def is_internal(self) -> bool:
        """Whether it is this node's primary or its launcher, to which `rename-command` and `redis-version` do not apply."""
        return self.is_primary or self.is_controller

    @property
    def is_application(self) -> bool:
        """Whether this client belongs to the application under test, and not to replication or the launcher."""
        return not (self.is_internal or self.is_replica)

    @property
    def is_local(self) -> bool:
        """Whether the client is on this machine: it uses a Unix socket or a loopback address."""
        return self.unix or self.ip == "::1" or self.ip.startswith("127.") or self.ip.startswith("::ffff:127.")

    def take_removal_mark(self, output: Sequence[bytes]) -> bool:
        """Return whether `output` may carry the only copy of removed data.

        Resets `has_removed_data` and `has_deleted_data`, unless a suspended script still owes its reply.
        """
        is_marked = self.has_removed_data or (self.has_deleted_data and any(b"$" in data for data in output))
        if self.blocked_on is None:
            self.has_removed_data = self.has_deleted_data = False
        return is_marked

    def set_protocol(self, version: int) -> None:
        """Switch the client to RESP `version`, 2 or 3 (HELLO)."""
        self.protocol = self.resp = version
        self._choose_encoder()

    def set_reply_mode(self, mode: str) -> None:
        """Apply CLIENT REPLY: "on", "off", or "skip", which omits the next reply and the reply to SKIP itself."""
        if mode == "off":
            self.slow_path_flags |= _REPLY_OFF
        elif mode == "on":
            self.slow_path_flags &= ~_REPLY_OFF
        self.reply_skip = 2 if mode == "skip" and not self.slow_path_flags & _REPLY_OFF else 0
        self._choose_encoder()

    def _choose_encoder(self) -> None:
        """Point `self.encode` at the RESP2 or RESP3 encoder, or at one that drops replies (CLIENT REPLY OFF or SKIP)."""
        if self.slow_path_flags & _REPLY_OFF:
            self.encode = self._encode_messages
        elif self.reply_skip:
            self.encode = self._encode_skipped
        else:
            self.encode = resp.encode3 if self.resp == 3 else resp.encode2

    def encode_reply(self, value: resp.Reply) -> resp.EncodedReply:
        """Encode `value` in this client's RESP version, ignoring CLIENT REPLY."""
        return resp.EncodedReply((resp.encode3 if self.resp == 3 else resp.encode2)(value))

    def _encode_messages(self, value: resp.Reply) -> bytes:
        """Drop the reply `value`, and return only the encoded pub/sub messages that accompany it."""
        messages = resp.keep_only_messages(value)
        return resp.encode3(messages) if self.resp == 3 else resp.encode2(messages)

    def _encode_skipped(self, value: resp.Reply) -> bytes:
        """Drop the reply `value` for CLIENT REPLY SKIP, and return only the encoded pub/sub messages that accompany it.

        Once no more replies are to be skipped, encodes `value` normally. This replaces `encode` during the skip, so
        that the normal case pays nothing for the feature.
        """
        if not self.reply_skip:
            return self.encode(value)  # A caller that runs a pipeline may still hold this encoder.
        self.reply_skip -= 1
        if not self.reply_skip:
            self._choose_encoder()
        return self._encode_messages(value)

    def mark_as_primary(self) -> None:
        """Mark this client as a trusted source of writes, whose commands bypass authentication and ACLs.

        Used for this node's primary, the AOF loader and the source of a slot migration.
        """
        self.is_primary = self.authenticated = True
        self.set_slow_path_flag(SlowPathFlags.UNAUTHENTICATED | SlowPathFlags.RESTRICTED | SlowPathFlags.TARGETED, False)
        self.set_slow_path_flag(SlowPathFlags.FROM_PRIMARY, True)

    def set_slow_path_flag(self, flag: SlowPathFlags, enabled: bool) -> None:
        """Set `flag` on this client if `enabled` is true, and otherwise clear it.

        A flag marks a special state, such as MULTI, in which the client's requests need the full admission checks.
        """
        bits = flag._value_
        self.slow_path_flags = self.slow_path_flags | bits if enabled else self.slow_path_flags & ~bits

    def push(self, message: resp.Push) -> None:
        """Send an out-of-band push message in the client's RESP version."""
        self.send(resp.encode3(message) if self.protocol == 3 else resp.encode2(message))


def _list_busy_clients(clients: Iterable[Client]) -> list[Client]:
    """Return those of `clients` that are replicas, use TLS, wait, or hold buffers, subscriptions or a transaction."""
    return [
        client
        for client in clients
        if (client.query_bytes or client.arg_bytes or client.output_bytes or client.blocked_key_count or client.tls)
        or (client.blocked_on or client.postponed or client.subscriptions or client.transaction or client.is_replica)
    ]


list_busy_clients = prefer_native("list_busy_clients", _list_busy_clients)


def _discard_output(data: bytes) -> None:
    """Discard `data`. The default for `Client.send` until a connection replaces it."""
    return None


def _get_zero_totals() -> tuple[int, int, int]:
    """Return 0 for the bytes received, bytes sent and requests served by the native engine.

    The default for `Client.get_native_totals`, used for clients that the native engine does not serve.
    """
    return 0, 0, 0


def _do_nothing() -> None:
    """Do nothing. The default for the client's callbacks until a connection replaces them."""
    return None
