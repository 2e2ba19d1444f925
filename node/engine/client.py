"""What the node knows of one client, without its socket.

The connection (or a test) owns a Client and gives it a way to send; commands see and change only this.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, IntFlag
from typing import TYPE_CHECKING

from hashslot.node.engine import resp
from hashslot.node.engine.registry import Args, Command, Flag

if TYPE_CHECKING:
    from hashslot.node.engine.gate import Deferred
    from hashslot.node.engine.keyspace import Database


class SlowPathFlags(IntFlag):
    """Why a request of this client, or of any client of this node, must take the slow way through the executor.

    The sum over client and node is recomputed when a state changes, not per request; zero is the usual case.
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


_READONLY = int(SlowPathFlags.READONLY)
_WRITES = int(Flag.WRITE | Flag.MAY_REPLICATE | Flag.DENYOOM)
_NEEDS_NO_DATA = int(Flag.STALE | Flag.LOADING)

NOT_QUEUED_IN_MULTI = frozenset(("exec", "discard", "multi", "watch", "quit", "reset"))
"""What a client in MULTI does not queue. (MULTI and WATCH answer with an error then.)"""

WatchedKey = tuple[int, bytes]
"""Number of the database, key."""


class Transaction:
    """One client's MULTI and WATCH.

    queued: None outside of MULTI. aborted: a request could not be queued, so EXEC will refuse. touched: a watched key was
    changed. watched: the keys, and whether each had expired already when it was watched. selected: the database that
    a queued SELECT chooses, noted for users who may not use all of them.
    """

    __slots__ = ("aborted", "queued", "queued_bytes", "selected", "touched", "watched")

    def __init__(self) -> None:
        self.queued: list[tuple[Command, Args]] | None = None
        self.queued_bytes = 0
        self.aborted = False
        self.touched = False
        self.watched: dict[WatchedKey, bool] = {}
        self.selected: int | None = None

    def queue(self, command: Command, args: Args) -> str:
        """Keep a request for EXEC. Returns the reply to it."""
        assert self.queued is not None
        self.queued.append((command, args))
        self.queued_bytes += sum(map(len, args))
        return "QUEUED"

    @property
    def flags(self) -> int:
        """What EXEC is by what is queued: it writes if anything does, and may run without a primary's or all data only if
        everything may."""
        some, every = 0, _NEEDS_NO_DATA
        for command, _ in self.queued or ():
            some |= command.flags
            every &= command.flags
        return (some & _WRITES) | every


class SubscriptionKind(Enum):
    """What is subscribed to. The value begins the words of the protocol: psubscribe, punsubscribe, pmessage."""

    CHANNEL = b""
    PATTERN = b"p"
    SHARD = b"s"


class Subscriptions:
    """What one client listens to: names by kind, in the order in which they were subscribed to."""

    __slots__ = ("names",)

    def __init__(self) -> None:
        self.names: dict[SubscriptionKind, dict[bytes, None]] = {kind: {} for kind in SubscriptionKind}

    def count(self, kind: SubscriptionKind) -> int:
        """The number that replies tell: channels and patterns are counted together, shard channels apart."""
        names = self.names
        if kind is SubscriptionKind.SHARD:
            return len(names[SubscriptionKind.SHARD])
        return len(names[SubscriptionKind.CHANNEL]) + len(names[SubscriptionKind.PATTERN])

    def __bool__(self) -> bool:
        return any(self.names.values())


@dataclass(slots=True, eq=False)
class TrackingOptions:
    """How a client that caches values wants to hear that they are out of date (CLIENT TRACKING).

    redirect: the id of the client that is told in its place, 0 for none. prefixes: it hears of all keys that begin so; None
    when it hears of those that it has read. choice: "optin" or "optout" when CLIENT CACHING says which reads count, `chosen`
    when that was said before this request. noloop: it does not hear of its own changes. broken: who was to be told is gone.
    """

    redirect: int = 0
    prefixes: frozenset[bytes] | None = None
    opt_mode: str = ""
    noloop: bool = False
    caching_requested: bool = False
    redirect_broken: bool = False


class Client:
    """One connected client. Times are unix ms; sizes are bytes. awaits: how many keys it waits for, by a request of
    `arg_bytes`."""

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
        "is_import_source",
        "is_monitor",
        "is_primary",
        "is_replica",
        "last_request",
        "last_seen_ms",
        "lib_name",
        "lib_version",
        "local_address",
        "name",
        "native_safe_flags",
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
        "sent",
        "slow_path_flags",
        "spent_ns",
        "subscriptions",
        "supports_redirect",
        "tls",
        "tracking",
        "transaction",
        "unix",
        "user",
        "write_offset",
    )

    def __init__(self, client_id: int, database: Database, now_ms: int) -> None:
        self.id = client_id
        self.database = database
        self.created_ms = now_ms
        self.last_seen_ms = now_ms
        self.address = ""
        self.local_address = ""
        self.ip = ""
        """The peer's bare IP, "" for a unix socket: which address of a node it is told may depend on it."""
        self.fd = -1
        self.unix = self.tls = False
        self.name = b""
        self.lib_name = b""
        self.lib_version = b""
        self.user = "default"
        self.authenticated = True
        self.protocol = 2
        """Of replies and messages: 2 or 3."""
        self.resp = 2
        """What commands see of that: a script may have turned it."""
        self.encode = resp.encode2
        self.slow_path_flags: int = 0
        """Sum of `Unusual`: an int, since IntFlag arithmetic is slow and this is tested per request."""
        self.native_safe_flags: int = _READONLY
        """What of it the native engine can deal with."""
        self.grant: object = None
        """What the native engine may do for its user, if that is not everything."""
        self.reply_skip = 0
        """CLIENT REPLY SKIP: how many replies are still to be left out, the one to SKIP itself included."""
        self.no_evict = self.no_touch = self.is_import_source = False
        self.supports_redirect = False
        """It follows -REDIRECT to the primary (CLIENT CAPA)."""
        self.is_primary = False
        """The link from our primary, whose commands are obeyed without question."""
        self.is_replica = False
        self.is_monitor = False
        self.blocked_on: Deferred | None = None
        """The reply without which no further request of this client is run (blocking commands)."""
        self.postponed = False
        """Its next request waits until a pause is over (CLIENT PAUSE)."""
        self.transaction: Transaction | None = None
        """Since MULTI or WATCH."""
        self.subscriptions: Subscriptions | None = None
        """While it listens to channels: `Unusual.SUBSCRIBED` then."""
        self.tracking: TrackingOptions | None = None
        """While it is told which keys have changed: `Unusual.TRACKED` then."""
        self.debugs_synchronously = False
        """While it debugs a script (`Unusual.DEBUGGED`) everybody waits, and what the script writes stays."""
        self.closing = False
        """Close once what has been written is out."""
        self.last_request: list[bytes] = []
        """The first two words of the last request: which command it was."""
        self.spent_ns = 0
        """What the request for which this client waits has taken so far."""
        self.commands = self.received = self.sent = 0
        """Requests that were run, bytes received and sent: beside `totals`."""
        self.blocked_key_count = self.query_bytes = self.arg_bytes = self.output_bytes = 0
        self.output_limit_since_ms = 0
        self.write_offset = 0
        """Where the replication stream stood after this client's last write: what WAIT waits for."""
        self.send: Callable[[bytes], None] = _discard_output
        """Hand encoded bytes to whoever owns the connection, outside of a reply (push messages, streams)."""
        self.disable_write_buffering: Callable[[], object] = _do_nothing
        """Let nothing that is handed to `send` from now on wait for the end of the turn (streams). Returns its transport."""
        self.get_native_totals: Callable[[], tuple[int, int, int]] = _get_zero_totals
        """Bytes received and sent, and requests served, as far as the native engine knows of them."""
        self.close: Callable[[], None] = _do_nothing
        """End the connection at once."""
        self.recheck_fast_path: Callable[[], None] = _do_nothing
        """To be called when it has become unusual by what others did: its connection may rely on what it was."""

    @property
    def is_local(self) -> bool:
        """Whether the client is on this machine: a unix socket or a loopback address."""
        return self.unix or self.ip == "::1" or self.ip.startswith("127.") or self.ip.startswith("::ffff:127.")

    def set_protocol(self, version: int) -> None:
        """2 or 3 (HELLO)."""
        self.protocol = self.resp = version
        self._choose_encoder()

    def set_reply_mode(self, mode: str) -> None:
        """CLIENT REPLY: "on", "off", or "skip" for leaving out the next reply (and the one to SKIP itself)."""
        self.set_slow_path_flag(
            SlowPathFlags.REPLY_OFF,
            mode == "off" or (mode == "skip" and bool(self.slow_path_flags & SlowPathFlags.REPLY_OFF)),
        )
        self.reply_skip = 2 if mode == "skip" and not self.slow_path_flags & SlowPathFlags.REPLY_OFF else 0
        self._choose_encoder()

    def _choose_encoder(self) -> None:
        plain = resp.encode3 if self.resp == 3 else resp.encode2
        self.encode = self._encode_skipped if self.reply_skip else plain

    def encode_reply(self, value: resp.Reply) -> resp.EncodedReply:
        """A reply as the bytes that this client gets."""
        return resp.EncodedReply((resp.encode3 if self.resp == 3 else resp.encode2)(value))

    def encode_deferred(self, value: resp.Reply) -> bytes:
        """The reply to a request that had to wait, perhaps after CLIENT REPLY OFF."""
        return self.encode(resp.keep_only_messages(value) if self.slow_path_flags & SlowPathFlags.REPLY_OFF else value)

    def _encode_skipped(self, value: resp.Reply) -> bytes:
        """Stands in for the encoder while replies are left out: that costs nothing when none are."""
        if not self.reply_skip:
            return self.encode(value)  # Whoever runs several requests in a row may still have this one.
        self.reply_skip -= 1
        if not self.reply_skip:
            self._choose_encoder()
        messages = resp.keep_only_messages(value)
        return resp.encode3(messages) if self.resp == 3 else resp.encode2(messages)

    def mark_as_primary(self) -> None:
        """From now on it speaks for our primary, or for another whose word is done whatever a user may do."""
        self.is_primary = self.authenticated = True
        self.set_slow_path_flag(SlowPathFlags.UNAUTHENTICATED | SlowPathFlags.RESTRICTED, False)
        self.set_slow_path_flag(SlowPathFlags.FROM_PRIMARY, True)

    def set_slow_path_flag(self, why: SlowPathFlags, holds: bool) -> None:
        """Set or clear one reason for the slow way."""
        self.slow_path_flags = self.slow_path_flags | int(why) if holds else self.slow_path_flags & ~int(why)

    def push(self, message: resp.Push) -> None:
        """Send an out-of-band message."""
        self.send(resp.encode3(message) if self.protocol == 3 else resp.encode2(message))


def _discard_output(data: bytes) -> None:
    return None


def _get_zero_totals() -> tuple[int, int, int]:
    return 0, 0, 0


def _do_nothing() -> None:
    return None
