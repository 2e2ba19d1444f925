"""MIGRATE: keys in transit, which are sent or about to be sent but not yet confirmed by the target. No I/O.

Redis blocks while MIGRATE waits for its target; here other clients are served meanwhile. A write between sending a
value and deleting its key would be lost, so any command that may modify a key in transit is postponed (as under CLIENT
PAUSE) until the target replies or MIGRATE times out. The command then runs, and is redirected if the key has moved.
Reads are served, because no newer value can exist until the key is deleted here. Writes to other keys are not delayed.

Requests take the slow path only while some key is in transit.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterator, Sequence
from enum import Enum

from msgspec import Struct
from msgspec.structs import replace

from hashslot.cluster.routing import DOWN
from hashslot.cluster.synchronous.sync_queries import is_foreign
from hashslot.node.clients.blocking import BlockedClients
from hashslot.node.dataset.rdb_saver import RdbSaver
from hashslot.node.keyspace.database import Database
from hashslot.node.persistence.encodings import min_rdb_version
from hashslot.node.persistence.encodings.modules import TAG_MODULE_2
from hashslot.node.persistence.options import RDB_VERSION_FIELD_EXPIRY, SaveOptions
from hashslot.node.persistence.payload import BAD_DATA, WRONG_FOOTER, dump, dump_chunks, fallback_rdb_version
from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, Command, Flag
from hashslot.node.protocol.resp import OK, Reply, encode_request
from hashslot.node.replication.propagator import Propagator
from hashslot.node.replication.state import Replication
from hashslot.node.search.state import SearchState
from hashslot.node.state.client import Client, SlowPathFlags
from hashslot.node.state.core import NodeCore
from hashslot.node.types import VALUE_TYPES
from hashslot.node.types.hash import Hash

NOT_A_PRIMARY = "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)"
_SHORT_PAYLOAD_BYTES = 16 * 1024
"""A request with a payload up to this size is yielded in one piece."""


class MigrateFailure(Enum):
    """A connection failure during MIGRATE. The values are Redis's error replies."""

    CONNECTING = "IOERR error or timeout connecting to the client"
    WRITING = "IOERR error or timeout writing to target instance"
    READING = "IOERR error or timeout reading to target instance"


class _OtherCommand(Enum):
    """The commands other than RESTORE, for matching the target's replies."""

    AUTH = 1
    SELECT = 2
    UNINDEXED = 3


class MigrateRequest(Struct, frozen=True):
    """The arguments of a MIGRATE command.

    `timeout_ms` is how long the target may stay silent, `credentials` are the arguments for AUTH, and `options` control
    how values are serialized.
    """

    host: str
    port: int
    database: int
    timeout_ms: int
    options: SaveOptions
    copy: bool = False
    replace: bool = False
    credentials: tuple[bytes, ...] = ()


class _SentPayload(Struct, frozen=True):
    """A RESTORE that awaits its reply.

    `version` is the highest RDB version that the payload may use, `tag` its RDB type, and `kind` the name that TYPE
    reports. `refusal` is the target's error for an earlier attempt in another version, if any.
    """

    key: bytes
    version: int
    tag: int
    kind: str
    refusal: str = ""

    @property
    def fallback_version(self) -> int:
        """The RDB version in which to serialize the value again if the target rejects this RESTORE, or 0 if none."""
        return fallback_rdb_version(self.tag) or 0

    @property
    def rejection_hint(self) -> str:
        """A phrase for MIGRATE's error message that says why the target probably rejected this RESTORE payload.

        An example is "the target does not support hash field expiry".
        """
        if self.tag == TAG_MODULE_2:
            return f"the target has no module for values of type {self.kind}"
        if min_rdb_version(self.tag) >= RDB_VERSION_FIELD_EXPIRY:
            return "the target does not support hash field expiry"
        return f"the target cannot read this {self.kind}"


class MigrateBatch:
    """The keys of one MIGRATE command: encodes the requests for them and interprets the target's replies.

    `deferred` is the reply to MIGRATE. The connection (`net/peers/migrate_pool.py`) calls `encode_requests` for the bytes to
    send, `on_reply` for each reply line, and `fail` if it is lost.
    """

    def __init__(self, migrator: KeyMigrator, request: MigrateRequest, client: Client, slot: int, keys: list[bytes]) -> None:
        """Prepare the transfer of `keys`, all in `slot`, for the MIGRATE `request` of `client`. Nothing is sent yet.

        `migrator` is notified when the transfer ends.
        """
        self.request = request
        self.client = client
        self.database: Database = client.database
        self.slot = slot
        self.keys = keys
        self.deferred = Deferred(blocks_client=True)
        self.attempts = 0
        self.replies_received = 0
        """The number of reply lines received in the current attempt."""
        self.first_error = ""
        """The first error that the target replied with."""
        self.version = request.options.version
        """The RDB version that the target is known or assumed to read."""
        self._migrator = migrator
        self._awaiting_reply: deque[_SentPayload | _OtherCommand] = deque()
        self._to_retry: list[_SentPayload] = []
        """Payloads that the target could not read, to be sent again in another RDB version."""
        self._skip_requests: list[bytes] = []
        """The unsent UNINDEXED requests of confirmed keys. After a refused RESTORE, one would hide the target's own key."""
        self._all_sent = False
        self._confirmed_keys: list[bytes] = []
        self._setup_failed = False
        """AUTH or SELECT failed, so a restored key may not be where it should be and must not be deleted here."""

    def encode_requests(self, selected: int, version: int | None = None) -> Iterator[bytes]:
        """Yield, in chunks, the AUTH, SELECT and RESTORE requests that send the batch's keys to the MIGRATE target.

        `selected` is the database already selected on the connection (-1 if unknown), and `version` the RDB version
        that the target can read (None if unknown). Empty chunks appear while a large value is serialized, so that the
        caller can serve other clients. Calling this again restarts the batch from its first key.
        """
        self.attempts += 1
        self.replies_received = 0
        self.version = version or self.request.options.version
        self._awaiting_reply.clear()
        self._to_retry.clear()
        self._all_sent = False
        if self.request.credentials:
            self._awaiting_reply.append(_OtherCommand.AUTH)
            yield encode_request([b"AUTH", *self.request.credentials])
        if selected != self.request.database:
            self._awaiting_reply.append(_OtherCommand.SELECT)
            yield encode_request([b"SELECT", b"%d" % self.request.database])
        for key in self.keys:
            yield from self._encode_restore(key, self.version)
        self._all_sent = True

    @property
    def has_retries(self) -> bool:
        """Whether the target has answered everything, and this MIGRATE has follow-up requests to send.

        An example is a rejected RESTORE that must be repeated in another RDB version.
        """
        return bool(self._to_retry or self._skip_requests) and self._all_sent and not self._awaiting_reply

    def encode_retries(self) -> Iterator[bytes]:
        """Yield, in chunks, the follow-up requests of this MIGRATE.

        First come any CLUSTER SYNCSLOTS UNINDEXED requests, which keep keys out of the target's search indexes. Then each
        RESTORE whose payload the target rejected is repeated in another RDB version.
        """
        rejected, self._to_retry = self._to_retry, []
        self._all_sent = False
        while self._skip_requests:
            self._awaiting_reply.append(_OtherCommand.UNINDEXED)
            yield self._skip_requests.pop()
        for sent in rejected:
            yield from self._encode_restore(sent.key, sent.fallback_version, sent.refusal)
        self._all_sent = True

    def _encode_restore(self, key: bytes, version: int, refusal: str = "") -> Iterator[bytes]:
        """Yield, in chunks, the RESTORE request for `key` in RDB `version`, or nothing if the key is missing or expired.

        For a retry, `refusal` is the error with which the target rejected the value in another RDB version. The whole
        payload is collected first, because its length precedes it; only one payload is held at a time.
        """
        core = self._migrator.core
        keys = self.database.slots[self.slot]
        expire_at_ms = self.database.expires.get(key)
        if key not in keys or self.database.is_expired(key, core.context.expired_until_ms):
            return
        value = keys[key]
        payload: list[bytes] = []
        if type(value) is Hash and value.expiries is not None and version < RDB_VERSION_FIELD_EXPIRY:
            version = self.request.options.version  # Never drop the fields' expiry times.
        options = self.request.options
        options = options if options.version == version else replace(options, version=version)
        if type(value) is int or (type(value) is bytes and len(value) <= _SHORT_PAYLOAD_BYTES):
            payload.append(dump(value, options))
        else:
            for chunk in dump_chunks(value, options):
                if not chunk or len(payload) > 1:
                    yield b""
                if chunk:
                    payload.append(chunk)
        ttl_ms = 0 if expire_at_ms is None else max(1, expire_at_ms - core.now_ms)
        name = b"RESTORE-ASKING" if core.clustered else b"RESTORE"
        size = sum(map(len, payload))
        head = b"*%d\r\n$%d\r\n%b\r\n$%d\r\n%b\r\n" % (4 + self.request.replace, len(name), name, len(key), key)
        ttl = b"%d" % ttl_ms
        self._awaiting_reply.append(_SentPayload(key, version, payload[0][0], VALUE_TYPES[type(value)].name, refusal))
        tail = b"\r\n$7\r\nREPLACE\r\n" if self.request.replace else b"\r\n"
        parts = [head + b"$%d\r\n%b\r\n$%d\r\n" % (len(ttl), ttl, size), *payload, tail]
        yield from parts if size > _SHORT_PAYLOAD_BYTES else [b"".join(parts)]

    def on_reply(self, line: bytes) -> bool:
        """Record the target's reply `line` (without CRLF) to the oldest unanswered request, as a success or an error.

        Return whether every request of the batch has now been sent and answered.
        """
        self.replies_received += 1
        sent = self._awaiting_reply.popleft() if self._awaiting_reply else None
        if line.startswith(b"-"):
            self._on_error_reply(sent, line[1:].decode("utf-8", "surrogateescape"))
        elif isinstance(sent, _SentPayload) and not self._setup_failed:
            self._confirmed_keys.append(sent.key)
            if request := self._migrator.encode_skip_request(self.slot, sent.key):
                self._skip_requests.append(request)
            if sent.refusal:
                self.version = sent.version  # Use the same version for later payloads.
        return not self._awaiting_reply and self.is_complete

    def _on_error_reply(self, sent: _SentPayload | _OtherCommand | None, text: str) -> None:
        """Record the target's error `text` in reply to the request `sent`, so that MIGRATE fails with the first such error.

        If the target could not read a RESTORE payload and another RDB version might work, queue a retry instead.
        """
        if sent is _OtherCommand.UNINDEXED:  # The key has moved all the same.
            return
        if not isinstance(sent, _SentPayload):
            self._setup_failed = True
        elif text.endswith((WRONG_FOOTER, BAD_DATA)):
            if sent.fallback_version and not sent.refusal:
                self._to_retry.append(replace(sent, refusal=text))
                return
            text = f"{sent.refusal or text} ({sent.rejection_hint})"
        self.first_error = self.first_error or text

    @property
    def is_complete(self) -> bool:
        """Whether every request has been sent and answered."""
        return self._all_sent and not self._awaiting_reply and not self.has_retries

    @property
    def is_awaiting_replies(self) -> bool:
        """Whether the target still has to reply to a request."""
        return bool(self._awaiting_reply)

    def finish(self) -> None:
        """Complete the MIGRATE after the last reply, with OK or the target's first error."""
        self._migrator.complete(self, self._make_target_error() if self.first_error else OK)

    def fail(self, failure: MigrateFailure | None = None) -> None:
        """End the MIGRATE with an error reply, because the connection to the target has failed or timed out.

        `failure` selects the IOERR message. By default it is a read error if everything was sent, and otherwise a write
        error. An earlier error from the target takes precedence. Keys that the target has already confirmed still count
        as migrated.
        """
        reason = failure or (MigrateFailure.READING if self._all_sent else MigrateFailure.WRITING)
        self._migrator.complete(self, self._make_target_error() if self.first_error else CommandError(reason.value))

    def _make_target_error(self) -> CommandError:
        """Return the error reply that quotes the target's first error."""
        return CommandError(f"ERR Target instance replied with error: {self.first_error}")

    @property
    def confirmed_keys(self) -> list[bytes]:
        """The keys whose RESTORE the target has answered with success, so that they may be deleted here."""
        return self._confirmed_keys


def may_modify_migrating_key(client: Client, command: Command, args: Args, is_migrating: Callable[[bytes], bool]) -> bool:
    """Return whether running `command` with `args` now may modify a key for which `is_migrating` returns true."""
    return any(_command_may_modify(*request, is_migrating) for request in list_commands_to_run(client, command, args))


def list_commands_to_run(client: Client, command: Command, args: Args) -> Sequence[tuple[Command, Args]]:
    """Return the commands that a request would run now: none if MULTI only queues it, and for EXEC the queued ones."""
    transaction = client.transaction
    if transaction is None or transaction.queued is None:
        return [(command, args)]
    return transaction.queued if command.name == "exec" else []


def _command_may_modify(command: Command, args: Args, is_migrating: Callable[[bytes], bool]) -> bool:
    """Return whether one command may modify a key for which `is_migrating` is true."""
    if not command.flags & (Flag.WRITE | Flag.MAY_REPLICATE):
        return False
    if not command.key_index:
        return bool(command.flags & Flag.WRITE)  # FLUSHALL, SWAPDB.
    return any(map(is_migrating, command.get_keys(args)))


class KeyMigrator:
    """All MIGRATE commands in progress on a node."""

    def __init__(
        self,
        core: NodeCore,
        propagator: Propagator,
        replication: Replication,
        rdb_saver: RdbSaver,
        blocking: BlockedClients,
        search: SearchState,
    ) -> None:
        """Create the tracker of the MIGRATE commands in progress on a node, and of the keys that they are sending."""
        self._propagator, self._replication, self._rdb_saver, self._blocking = propagator, replication, rdb_saver, blocking
        self.core, self._search = core, search
        self.cached_sockets = 0
        """Idle connections kept for the next MIGRATE to the same server (INFO migrate_cached_sockets)."""
        self._keys_in_transit: Counter[bytes] = Counter()
        """Keys in transit, regardless of database: postponing too many commands is harmless."""
        self._batch_count = 0
        self._has_postponed_clients = False

    def start_batch(self, request: MigrateRequest, client: Client, slot: int, keys: list[bytes]) -> Deferred:
        """Start sending `keys`, which exist in `slot`, to the target of the MIGRATE `request`.

        Returns the pending reply for `client`, which is resolved when the transfer ends. Writes to the keys are
        postponed until then.
        """
        batch = MigrateBatch(self, request, client, slot, keys)
        self._batch_count += 1
        self._keys_in_transit.update(set(keys))
        self.core.flags.set(SlowPathFlags.MIGRATING_KEYS, True)
        self.core.io.send_migrate_batch(batch)
        return batch.deferred

    def encode_skip_request(self, slot: int, key: bytes) -> bytes:
        """Return the request that makes MIGRATE's target omit `key` from the same search indexes as this node does.

        Returns b"" if no index here has skipped the key, or `slot` is not migrating to a hashslot node.
        """
        cluster, request = self.core.cluster, self._search.encode_skip_request(key)
        if not request or cluster is None or slot not in cluster.slotmap.migrating:
            return b""
        target = cluster.members.get(cluster.slotmap.migrating[slot])
        return b"" if target is None or is_foreign(target) else request

    def is_in_transit(self, key: bytes) -> bool:
        """Return whether a MIGRATE is still sending `key`, which therefore must not change."""
        return key in self._keys_in_transit

    def must_postpone(self, client: Client, command: Command, args: Args) -> bool:
        """Return whether the request of `client` must wait because it may modify a key that a MIGRATE is still sending.

        A True result also arranges for the waiting clients to be resumed when a MIGRATE ends.
        """
        if client.is_primary or client.is_replica:
            return False
        postponed = may_modify_migrating_key(client, command, args, self._keys_in_transit.__contains__)
        self._has_postponed_clients |= postponed
        return postponed

    def complete(self, batch: MigrateBatch, reply: Reply) -> None:
        """End the MIGRATE command `batch`, and send `reply` to its client.

        Deletes the keys that the target has confirmed, unless COPY was given, and resumes the clients that were waiting
        to write to the batch's keys.
        """
        core = self.core
        if core.flags.mask & SlowPathFlags.REPLICA:
            reply = CommandError(NOT_A_PRIMARY)  # Only its primary may change a replica's data.
        elif core.flags.mask & SlowPathFlags.OFFSET_FROZEN:
            reply = CommandError(DOWN.text)
        elif not batch.request.copy:
            self._delete_migrated_keys(batch)
        self._batch_count -= 1
        self._keys_in_transit.subtract(set(batch.keys))
        for key in batch.keys:
            if self._keys_in_transit[key] <= 0:
                del self._keys_in_transit[key]
        if not self._batch_count:
            core.flags.set(SlowPathFlags.MIGRATING_KEYS, False)
        if isinstance(reply, CommandError):
            core.stats.record_error(reply.code)
        if batch.client.id in core.clients:
            batch.deferred.resolve(reply)
        if self._has_postponed_clients:
            self._has_postponed_clients = False
            core.io.resume_clients()
            self._blocking.retry_all()
        self._replication.flush()

    def _delete_migrated_keys(self, batch: MigrateBatch) -> None:
        """Delete the keys of `batch` that the MIGRATE target has restored, and propagate a DEL to the
        replicas and the AOF.
        """
        core, context = self.core, self.core.context
        context.client = batch.client
        context.select_slot(batch.database, batch.slot)
        deleted = [key for key in batch.confirmed_keys if context.delete(key)]
        if not deleted:
            return
        for key in deleted:
            core.observers.notify(batch.database, "del", key)
        self._rdb_saver.count_changes(len(deleted))
        self._propagator.propagate(batch.database, [b"DEL", *deleted])
        if self._blocking.ready_keys:
            self._blocking.serve_ready_keys()
