"""Keys in transit: what MIGRATE has sent, or is about to send, and is not yet confirmed by the other server. No I/O.

Redis blocks while MIGRATE waits for its target; here other clients are served meanwhile. So that no write is lost between
a value that has left and the key's removal, whatever may change a key in transit waits (as under CLIENT PAUSE) until the
other server has answered or the timeout of MIGRATE has passed: then it is run, and is redirected if the key has gone.
Reads are served: until the key goes, nothing can be newer than what is here. Who changes no key in transit is not held up.

Only while something is in transit do requests take the slow way (`Unusual.IN_TRANSIT`).
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterator, Sequence
from enum import Enum
from typing import TYPE_CHECKING

from msgspec import Struct
from msgspec.structs import replace

from hashslot.node.engine.client import NOT_QUEUED_IN_MULTI, Client, SlowPathFlags
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.gate import Deferred
from hashslot.node.engine.keyspace import Database
from hashslot.node.engine.registry import Args, Command, Flag
from hashslot.node.engine.resp import OK, Reply
from hashslot.node.engine.resp import encode_request as encode_request
from hashslot.node.persistence.encodings import min_rdb_version
from hashslot.node.persistence.encodings.modules import TAG_MODULE_2
from hashslot.node.persistence.options import RDB_VERSION_FIELD_EXPIRY, SaveOptions
from hashslot.node.persistence.payload import BAD_DATA, WRONG_FOOTER, dump_chunks, fallback_rdb_version
from hashslot.node.types import VALUE_TYPES
from hashslot.node.types.hash import Hash

if TYPE_CHECKING:
    from hashslot.node.migration.interfaces import Node

NOT_A_PRIMARY = "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)"


class MigrateFailure(Enum):
    """What went wrong with the connection. The values are Redis's words for it."""

    CONNECTING = "IOERR error or timeout connecting to the client"
    WRITING = "IOERR error or timeout writing to target instance"
    READING = "IOERR error or timeout reading to target instance"


class _SetupCommand(Enum):
    """What a reply of the other server can be about, beside a key."""

    AUTH = 1
    SELECT = 2


class MigrateRequest(Struct, frozen=True):
    """What MIGRATE asks for. timeout_ms: how long the other server may be silent. credentials: arguments for AUTH.
    options: how values are written."""

    host: str
    port: int
    database: int
    timeout_ms: int
    options: SaveOptions
    copy: bool = False
    replace: bool = False
    credentials: tuple[bytes, ...] = ()


class _SentPayload(Struct, frozen=True):
    """A payload on its way. version: the RDB version it is written in, or below. tag: the RDB type it is written as. kind:
    what TYPE calls the value. refusal: what the other server answered to it in another version, or has just answered."""

    key: bytes
    version: int
    tag: int
    kind: str
    refusal: str = ""

    @property
    def fallback_version(self) -> int:
        """Another RDB version to write the value in, 0 for none."""
        return fallback_rdb_version(self.tag) or 0

    @property
    def rejection_hint(self) -> str:
        """What the other server seems to lack."""
        if self.tag == TAG_MODULE_2:
            return f"it has no module for values of type {self.kind}"
        if min_rdb_version(self.tag) >= RDB_VERSION_FIELD_EXPIRY:
            return "it has no fields of hashes that expire"
        return f"it can not read this {self.kind}"


class MigrateBatch:
    """The keys of one MIGRATE: what to send for them, and what the answers mean.

    deferred: the reply to MIGRATE. The connection (`transit_links.py`) calls `begin` for what to send, `answered` for
    each line that comes back and `failed` when it is lost.
    """

    def __init__(self, transit: KeyMigrator, order: MigrateRequest, client: Client, slot: int, keys: list[bytes]) -> None:
        self.request = order
        self.client = client
        self.database: Database = client.database
        self.slot = slot
        self.keys = keys
        self.deferred = Deferred(blocks_client=True)
        self.attempts = 0
        self.replies_received = 0
        """How many lines of the other server this attempt has seen."""
        self.first_error = ""
        """The first error that the other server answered with."""
        self.version = order.options.version
        """The RDB version that the other server is known or believed to read."""
        self._migrator = transit
        self._awaiting_reply: deque[_SentPayload | _SetupCommand] = deque()
        self._to_retry: list[_SentPayload] = []
        """Payloads that it could not read, to be written in another version."""
        self._all_sent = False
        self._confirmed_keys: list[bytes] = []
        self._setup_failed = False
        """AUTH or SELECT was refused: whatever arrives is not where it should be."""

    def encode_requests(self, selected: int, version: int | None = None) -> Iterator[bytes]:
        """What to send on a connection whose database is `selected` (-1: not known), in pieces. An empty piece means
        that some time has passed: others may want to be served. version: which RDB version the other side reads, None when
        that is not known yet."""
        self.attempts += 1
        self.replies_received = 0
        self.version = version or self.request.options.version
        self._awaiting_reply.clear()
        self._to_retry.clear()
        self._all_sent = False
        if self.request.credentials:
            self._awaiting_reply.append(_SetupCommand.AUTH)
            yield encode_request([b"AUTH", *self.request.credentials])
        if selected != self.request.database:
            self._awaiting_reply.append(_SetupCommand.SELECT)
            yield encode_request([b"SELECT", b"%d" % self.request.database])
        for key in self.keys:
            yield from self._encode_restore(key, self.version)
        self._all_sent = True

    @property
    def has_retries(self) -> bool:
        """Whether `go_on` has something to send."""
        return bool(self._to_retry) and self._all_sent and not self._awaiting_reply

    def encode_retries(self) -> Iterator[bytes]:
        """What to send, in pieces, when everything is answered and some of it in another version might be welcome."""
        again, self._to_retry = self._to_retry, []
        self._all_sent = False
        for sent in again:
            yield from self._encode_restore(sent.key, sent.fallback_version, sent.refusal)
        self._all_sent = True

    def _encode_restore(self, key: bytes, version: int, refusal: str = "") -> Iterator[bytes]:
        """RESTORE for one key. Its payload is collected before its length can be told: no more than one at a time.
        refusal: what the other server said to it in another version."""
        node = self._migrator.node
        keys = self.database.slots[self.slot]
        deadline_ms = self.database.expires.get(key)
        if key not in keys or (deadline_ms is not None and deadline_ms < node.now_ms):
            return
        value = keys[key]
        payload: list[bytes] = []
        if type(value) is Hash and value.expiries is not None and version < RDB_VERSION_FIELD_EXPIRY:
            version = self.request.options.version  # Not without the fields' deadlines.
        options = self.request.options
        for piece in dump_chunks(value, options if options.version == version else replace(options, version=version)):
            if payload or not piece:
                yield b""
            if piece:
                payload.append(piece)
        ttl_ms = 0 if deadline_ms is None else max(1, deadline_ms - node.now_ms)
        name = b"RESTORE-ASKING" if node.clustered else b"RESTORE"
        size = sum(map(len, payload))
        head = b"*%d\r\n$%d\r\n%b\r\n$%d\r\n%b\r\n" % (4 + self.request.replace, len(name), name, len(key), key)
        ttl = b"%d" % ttl_ms
        self._awaiting_reply.append(_SentPayload(key, version, payload[0][0], VALUE_TYPES[type(value)].name, refusal))
        yield head + b"$%d\r\n%b\r\n$%d\r\n" % (len(ttl), ttl, size)
        yield from payload
        yield b"\r\n$7\r\nREPLACE\r\n" if self.request.replace else b"\r\n"

    def on_reply(self, line: bytes) -> bool:
        """The other server's next line, without its end. Returns whether it was the last one, when all is sent."""
        self.replies_received += 1
        about = self._awaiting_reply.popleft() if self._awaiting_reply else None
        if line.startswith(b"-"):
            self._on_error_reply(about, line[1:].decode("utf-8", "surrogateescape"))
        elif isinstance(about, _SentPayload) and not self._setup_failed:
            self._confirmed_keys.append(about.key)
            if about.refusal:
                self.version = about.version  # It will read the next ones in the same version.
        return self.is_complete

    def _on_error_reply(self, about: _SentPayload | _SetupCommand | None, text: str) -> None:
        if not isinstance(about, _SentPayload):
            self._setup_failed = True
        elif text.endswith((WRONG_FOOTER, BAD_DATA)):
            if about.fallback_version and not about.refusal:
                self._to_retry.append(replace(about, refusal=text))
                return
            text = f"{about.refusal or text} ({about.rejection_hint})"
        self.first_error = self.first_error or text

    @property
    def is_complete(self) -> bool:
        """Whether everything was sent and answered."""
        return self._all_sent and not self._awaiting_reply and not self._to_retry

    @property
    def is_awaiting_replies(self) -> bool:
        """Whether the other server owes a line."""
        return bool(self._awaiting_reply)

    def finish(self) -> None:
        """Everything is answered."""
        self._migrator.complete(self, self._make_target_error() if self.first_error else OK)

    def fail(self, failure: MigrateFailure | None = None) -> None:
        """The connection is lost for good. What was answered before counts. None: while writing, or reading."""
        why = failure or (MigrateFailure.READING if self._all_sent else MigrateFailure.WRITING)
        self._migrator.complete(self, self._make_target_error() if self.first_error else CommandError(why.value))

    def _make_target_error(self) -> CommandError:
        return CommandError(f"ERR Target instance replied with error: {self.first_error}")

    @property
    def confirmed_keys(self) -> list[bytes]:
        """The keys that the other server has confirmed."""
        return self._confirmed_keys


def may_modify_migrating_key(client: Client, command: Command, args: Args, is_moving: Callable[[bytes], bool]) -> bool:
    """Whether running this request now may change a key that is being moved."""
    transaction = client.transaction
    if transaction is not None and transaction.queued is not None and command.name not in NOT_QUEUED_IN_MULTI:
        return False  # It is only queued.
    requests: Sequence[tuple[Command, Args]] = [(command, args)]
    if transaction is not None and transaction.queued is not None:
        requests = transaction.queued if command.name == "exec" else []
    return any(_command_may_modify(*request, is_moving) for request in requests)


def _command_may_modify(command: Command, args: Args, is_moving: Callable[[bytes], bool]) -> bool:
    if not command.flags & (Flag.WRITE | Flag.MAY_REPLICATE):
        return False
    if not command.key_index:
        return bool(command.flags & Flag.WRITE)  # FLUSHALL, SWAPDB.
    return any(map(is_moving, command.get_keys(args)))


class KeyMigrator:
    """All shipments of a node."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.cached_sockets = 0
        """Connections that wait for the next MIGRATE to the same server (INFO migrate_cached_sockets)."""
        self._keys_in_transit: Counter[bytes] = Counter()
        """Keys in transit. Under all databases alike: to hold up too much is no harm."""
        self._batch_count = 0
        self._has_postponed_clients = False

    def start_batch(self, order: MigrateRequest, client: Client, slot: int, keys: list[bytes]) -> Deferred:
        """Let these keys, which are there, begin their journey. Returns the reply to MIGRATE."""
        shipment = MigrateBatch(self, order, client, slot, keys)
        self._batch_count += 1
        self._keys_in_transit.update(set(keys))
        self.node.set_slow_path_flag(SlowPathFlags.MIGRATING_KEYS, True)
        self.node.io.send_migrate_batch(shipment)
        return shipment.deferred

    def must_postpone(self, client: Client, command: Command, args: Args) -> bool:
        """Whether this request has to wait, since it may change a key in transit."""
        if client.is_primary or client.is_replica:
            return False
        held = may_modify_migrating_key(client, command, args, self._keys_in_transit.__contains__)
        self._has_postponed_clients |= held
        return held

    def complete(self, shipment: MigrateBatch, reply: Reply) -> None:
        """A shipment's journey is over: remove what has arrived, answer, and let those go on who had to wait."""
        node = self.node
        if node.slow_path_flags & SlowPathFlags.REPLICA:
            reply = CommandError(NOT_A_PRIMARY)  # What happens to the data is our primary's to say.
        elif not shipment.request.copy:
            self._delete_migrated_keys(shipment)
        self._batch_count -= 1
        self._keys_in_transit.subtract(set(shipment.keys))
        for key in shipment.keys:
            if self._keys_in_transit[key] <= 0:
                del self._keys_in_transit[key]
        if not self._batch_count:
            node.set_slow_path_flag(SlowPathFlags.MIGRATING_KEYS, False)
        if isinstance(reply, CommandError):
            node.stats.record_error(reply.code)
        if shipment.client.id in node.clients:
            shipment.deferred.resolve(reply)
        if self._has_postponed_clients:
            self._has_postponed_clients = False
            node.io.resume_clients()
            node.blocking.retry_all()
        node.replication.flush()

    def _delete_migrated_keys(self, shipment: MigrateBatch) -> None:
        node, context = self.node, self.node.context
        context.client = shipment.client
        context.select_slot(shipment.database, shipment.slot)
        gone = [key for key in shipment.confirmed_keys if context.delete(key)]
        if not gone:
            return
        for key in gone:
            node.notify_observers(shipment.database, "del", key)
        node.dirty += len(gone)
        node.propagate(shipment.database, [b"DEL", *gone])
        if node.blocking.ready_keys:
            node.blocking.serve_ready_keys()
