"""The replica's side of a node: the handshake's events turned into data, the stream applied. No socket.

A full sync is loaded into fresh databases, which take the place of the old ones when the payload is complete: for a
node without data, and with `repl-diskless-load swapdb` for any. Else a node that has data would hold both, so the
payload waits in a file until it is complete (`arrival.py`); then the old data goes, and the new is loaded.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from hashslot.node.engine import resp
from hashslot.node.engine.client import Client, SlowPathFlags
from hashslot.node.engine.errors import CommandError, ProtocolError
from hashslot.node.engine.keyspace import Database
from hashslot.node.persistence.rdb import make_native_key_loader
from hashslot.node.persistence.records import AuxField, FunctionRecord, KeyRecord, RdbRecord, SlotImport
from hashslot.node.replication import sync_session
from hashslot.node.replication.apply import apply_replicated_command
from hashslot.node.replication.disk_load import DiskLoad
from hashslot.node.replication.stream_parser import StreamParser
from hashslot.node.replication.sync_session import HandshakeInfo, SyncSession, SyncStep
from hashslot.node.runtime.logs import NOTICE
from hashslot.node.runtime.version import REPLICA_VERSION

if TYPE_CHECKING:
    from hashslot.node.replication.interfaces import Node
    from hashslot.node.replication.state import Replication

log = logging.getLogger("hashslot")

COMMANDS_PER_SLICE = 256
"""Commands of the stream applied before others have their turn."""
BYTES_PER_SLICE, _FIRST_BYTES = 16 * 1024, 1024
"""Bytes of the payload that are loaded before others have their turn. Keys in the first ones are read in Python, since it is
not known yet what comes."""
_EXTRA_ACKS = 10
_RETRY_FIRST_MS = 20
_RETRY_MAX_MS = 1000


class ReplicaSide:
    """One primary that is followed, over as many connections as it takes.

    Whoever owns the socket calls `connecting`, `connected`, `received` and `lost`; `retry_ms` tells how long to wait
    before the next attempt.
    """

    def __init__(self, node: Node, replication: Replication, host: str, port: int, database: Database) -> None:
        """database: the one that the stream's next command is for, if it goes on where we are."""
        self.host = host
        self.port = port
        self.state = "connect"
        """What ROLE calls it: connect, connecting, handshake, sync, connected."""
        self.retry_ms = _RETRY_FIRST_MS
        self.client: Client | None = None
        """The primary as a client, while the link is up."""
        self.database = database
        self._node = node
        self._replication = replication
        self._session: SyncSession | None = None
        self._parser = StreamParser()
        self._unprocessed: list[bytes] = []
        """What the connection has given and nobody has looked at yet."""
        self._transaction_bytes: list[bytes] = []
        """Bytes of a transaction of the stream whose EXEC has not come: it was not applied, and does not count."""
        self._transaction_commands: list[list[bytes]] = []
        self._disk_load: DiskLoad | None = None
        self._send: Callable[[bytes], None] | None = None
        self._close: Callable[[], None] | None = None
        self._read_rest: Callable[[], bytes] = bytes
        self._temp_databases: list[Database] = []
        self._library_sources: list[bytes] = []
        """Libraries of functions in the payload."""
        self._imports: list[SlotImport] = []
        self._sync: sync_session.FullResync | None = None
        self._sync_read = 0
        self._sync_size = 0
        self._stopped = self._draining = False
        self._extra_acks_left = 0
        self._has_history = replication.backlog is not None
        """Whether our data is a point of a history that the primary may know."""
        self._last_io_ms = node.io.monotonic_ms()
        self._down_since_ms: int | None = None if not self._has_history else node.io.monotonic_ms()

    def resume_from_disk(self, database: Database, age_ms: int) -> None:
        """Our data was loaded from a file of that age, with the point of the primary's history that it is."""
        self.database = database
        self._has_history = True
        self._down_since_ms = self._node.io.monotonic_ms() - age_ms

    # From the socket's owner --------------------------------------------------------------------------------------

    @property
    def is_connected(self) -> bool:
        """Whether the stream is followed."""
        return self.state == "connected"

    @property
    def last_contact_ms(self) -> int | None:
        """Unix ms at which the primary's stream was last heard, or the connection lost; None when there was none yet."""
        return self._last_io_ms if self.is_connected else self._down_since_ms

    def on_connecting(self) -> None:
        """An attempt to connect begins."""
        self.state = "connecting"
        self._last_io_ms = self._node.io.monotonic_ms()

    def on_connected(
        self, send: Callable[[bytes], None], close: Callable[[], None], read_rest: Callable[[], bytes] = bytes
    ) -> None:
        """The connection is up. `close` ends it, and calls `lost` before it returns; `read_rest` gives what has arrived
        and was not read."""
        self.state = "handshake"
        self._send, self._close, self._read_rest = send, close, read_rest
        self._last_io_ms = self._node.io.monotonic_ms()
        has_data = any(map(len, self._node.databases))
        mode = self._node.config.repl_diskless_load
        self._session = SyncSession(
            self._build_handshake_info(), raw_payload=has_data and mode in ("disabled", "on-empty-db")
        )
        send(self._session.first_request())

    def _build_handshake_info(self) -> HandshakeInfo:
        config = self._node.config
        replication = self._replication
        return HandshakeInfo(
            port=config.replica_announce_port or (config.tls_replication and config.tls_port) or config.port,
            ip=config.replica_announce_ip,
            user=config.masteruser,
            password=config.masterauth,
            version=REPLICA_VERSION,
            replid=replication.id if self._has_history else "?",
            offset=replication.offset + 1 if self._has_history else -1,
            failover=replication.failover.in_progress,
            relaxed=config.rdb_version_check == "relaxed",
        )

    def on_data(self, data: bytes) -> bool:
        """Bytes from the primary. True when there is more to do: stop reading, call `apply` in the next turn."""
        if self._session is None:
            return False
        self._last_io_ms = self._node.io.monotonic_ms()
        self._node.stats.net_repl_input_bytes += len(data)
        self._unprocessed.append(data)
        return self.process_slice()

    def process_slice(self) -> bool:
        """One slice of what was received: a part of the payload, or commands of the stream. True when there is more."""
        if self.is_paused and not self._draining:
            return True
        if self._apply_commands():
            return True
        if self.is_loading:
            return True  # That takes its turns itself; what follows has to wait.
        if not self._unprocessed or self._session is None:
            return False
        data = self._unprocessed[0]
        loading = BYTES_PER_SLICE if self.state == "sync" else _FIRST_BYTES
        size = len(data) if self._session.step is SyncStep.STREAM else loading
        data, self._unprocessed[:1] = data[:size], [data[size:]] if len(data) > size else []
        for event in self._session.feed(data):
            self._handle_event(event)
            if self._session is None:
                return False
        return self._apply_commands() or bool(self._unprocessed) or self.is_loading

    @property
    def is_loading(self) -> bool:
        """Whether what has arrived is being loaded."""
        return self._disk_load is not None and self._disk_load.is_loading

    def on_disconnected(self, reason: str = "") -> None:
        """The connection is down, or could not be made."""
        if self._stopped:
            return
        if self._session is not None and reason:
            log.log(NOTICE, "Connection with master lost: %s", reason)
        if self.client is not None:
            self.client.send = _discard_output
            self._send = None
            if not self._node.slow_path_flags & SlowPathFlags.BUSY:
                self._drain()  # What has reached us is not lost with the connection.
        if self.is_connected:
            self._down_since_ms = self._node.io.monotonic_ms()
            self.retry_ms = _RETRY_FIRST_MS
        else:
            self.retry_ms = min(self.retry_ms * 2, _RETRY_MAX_MS)
        self._reset_connection_state()
        self.state = "connect"
        self._replication.refresh()

    @property
    def is_paused(self) -> bool:
        """Whether nothing may change now: a script runs on, CLIENT PAUSE holds writes, or too much waits for the disk."""
        paused, recorder = self.client is not None and self._node.pause.pauses_replication, self._replication.recorder
        return paused or bool(self._node.slow_path_flags & SlowPathFlags.BUSY) or (recorder is not None and recorder.is_full)

    def drain_before_promotion(self) -> None:
        """This node takes its primary's place: what has reached it of the stream, read or not, is its data."""
        if self.client is not None:
            if rest := self._read_rest():
                self._unprocessed.append(rest)
            self._drain()

    def _drain(self) -> None:
        """Apply all that has been read, whatever it should wait for: after this there is no connection to give it again."""
        self._draining = True
        while self.process_slice():
            continue
        self._draining = False

    def stop(self) -> None:
        """Follow no more. A second call does nothing."""
        self._stopped = True
        close = self._close
        self._abort_disk_load()
        self._reset_connection_state()
        if close is not None:
            close()

    def _reset_connection_state(self) -> None:
        """What was read and not applied is gone: the next PSYNC asks for it again."""
        self._session = None
        self._send = self._close = None
        self._read_rest = bytes
        self._parser = StreamParser()
        self._unprocessed = []
        self._transaction_bytes, self._transaction_commands, self._temp_databases = [], [], []
        if not self.is_loading:
            self._abort_disk_load()
        client, self.client = self.client, None
        if client is not None:
            self.database = client.database
            self._node.remove_client(client)

    def _abort_disk_load(self) -> None:
        arrival, self._disk_load = self._disk_load, None
        self._sync = None
        if arrival is not None:
            arrival.abort()

    def _disconnect(self, reason: str) -> None:
        """End the connection ourselves."""
        log.warning("Link to master %s:%d: %s", self.host, self.port, reason)
        if self._close is not None:
            self._close()

    # Events -------------------------------------------------------------------------------------------------------

    def _handle_event(self, event: sync_session.SyncEvent) -> None:
        match event:
            case sync_session.SendToPrimary(data):
                if self._send is not None:
                    self._send(data)
            case sync_session.StreamData(data):
                self._extra_acks_left = 0
                self._parser.feed(data)
            case sync_session.PayloadRecords(records, read, size):
                self._sync_read, self._sync_size = read, size
                self._load_records(records)
            case sync_session.FullResync(replid, offset) if not self._accepts_full_sync(replid, offset):
                self._disconnect(
                    f"it has another history, and less data: up to {offset}, we up to {self._replication.offset}"
                )
            case sync_session.PayloadBytes(data, read, size):
                self._sync_read, self._sync_size = read, size
                arrival = self._disk_load = self._disk_load or DiskLoad(self._node, self._replication)
                if error := arrival.write(data):
                    self._disconnect(f"the full sync can not be kept in {self._node.config.dir} until it is whole: {error}")
            case sync_session.FullResync():
                self._replication.failover.on_psync_accepted()
                log.log(NOTICE, "Full resync from master: %s:%d", event.replid, event.offset)
                self.state = "sync"
                self._sync = event
                self._sync_read = self._sync_size = 0
                self._imports, self._library_sources = [], []
                self._temp_databases = [
                    Database(one.index, one.clustered, self._node.config, one) for one in self._node.databases
                ]
                if self._session is not None:
                    self._session.set_bulk_loader(make_native_key_loader(self._temp_databases))
                self.database = self._node.databases[0]
                if self._node.config.repl_diskless_load == "flush-before-load":
                    self._replication.discard_data()
                    self._has_history = False
            case sync_session.PayloadComplete():
                if self._disk_load is None:
                    self._swap_in_temp_databases()
                else:
                    self._disk_load.start_loading(self._on_disk_load_done)
            case sync_session.PartialResync(replid):
                log.log(NOTICE, "Successful partial resynchronization with master.")
                self._replication.failover.on_psync_accepted()
                self._replication.switch_replid(replid or self._replication.id)
                self._replication.offset_is_meaningful = True
                self._replication.open_backlog()
                self._start_streaming()
            case sync_session.SyncFailed(reason, refused):
                if refused:
                    self._replication.failover.on_psync_rejected()
                if not self._stopped:
                    self._disconnect(reason)

    def _accepts_full_sync(self, replid: str, offset: int) -> bool:
        """Whether to replace our data by the primary's. A part of our own history that it has dropped is no question."""
        replication = self._replication
        return not self._has_history or replid == replication.id or replication.accepts_history(offset)

    def _load_records(self, records: list[RdbRecord]) -> None:
        """Put keys of the payload into the fresh databases."""
        fresh = self._temp_databases
        for record in records:
            if type(record) is KeyRecord:
                if record.db >= len(fresh):
                    self._disconnect(f"the payload has a database {record.db}, we have {len(fresh)}")
                    return
                self._node.key_access.store_loaded_key(fresh[record.db], record)
            elif type(record) is FunctionRecord:
                self._library_sources.append(record.code)
            elif type(record) is SlotImport:
                self._imports.append(record)
            elif type(record) is AuxField and record.name == b"repl-stream-db" and record.value.isdigit():
                number = int(record.value)
                self.database = self._node.databases[number if number < len(fresh) else 0]

    def _swap_in_temp_databases(self) -> None:
        """The payload is complete: from here on this is our data."""
        assert self._sync is not None
        node, replication = self._node, self._replication
        try:
            node.libraries.replace_all(node.libraries.compile_all(self._library_sources))
        except CommandError as error:
            self._disconnect(f"a library of functions can not be loaded: {error.text}")
            return
        replication.adopt_history(self._sync.replid, self._sync.offset)
        for database, fresh in zip(node.databases, self._temp_databases, strict=True):
            database.swap(fresh)
            node.memory.drop_database(fresh)
        node.tracking.invalidate_all()
        node.update_next_field_expiry()
        node.dirty += sum(map(len, node.databases))
        self._temp_databases, self._sync = [], None
        self._has_history = True
        self._extra_acks_left = _EXTRA_ACKS
        log.log(NOTICE, "MASTER <-> REPLICA sync: Finished with success")
        self._start_streaming()
        self._register_imports(self._imports)

    def _on_disk_load_done(self, error: str, database: int) -> None:
        """What waited in the file is our data now (or, with an error, there is none). The connection may be gone."""
        node, sync = self._node, self._sync
        imports = self._disk_load.imports if self._disk_load is not None else []
        self._disk_load = self._sync = None
        if error or sync is None:
            self._has_history = False
            self._disconnect(f"the payload can not be loaded: {error}")
            return
        self._replication.adopt_history(sync.replid, sync.offset)
        self._has_history = True
        self.database = node.databases[database if database < len(node.databases) else 0]
        log.log(NOTICE, "MASTER <-> REPLICA sync: Finished with success")
        if self._session is not None:
            self._extra_acks_left = _EXTRA_ACKS
            self._last_io_ms = node.io.monotonic_ms()
            self._start_streaming()
            self._register_imports(imports)

    def _register_imports(self, imports: list[SlotImport]) -> None:
        """Valkey tells in the payload what it is importing, as it told the replicas it had in the stream."""
        if self.client is not None and self._node.cluster is not None:
            for one in imports:
                self._node.migrations.start_import(self.client, one.name, None, one.ranges)

    def _start_streaming(self) -> None:
        node = self._node
        client = node.new_client()
        client.mark_as_primary()
        client.database = self.database
        client.address = f"{self.host}:{self.port}"
        client.ip = self.host
        assert self._send is not None and self._close is not None
        client.send = self._send
        client.close = self._close
        self.client = client
        self.state = "connected"
        self._down_since_ms = None
        self.retry_ms = _RETRY_FIRST_MS
        self._replication.refresh()
        self._replication.on_link_up()
        self.send_ack()

    # The stream ---------------------------------------------------------------------------------------------------

    def _apply_commands(self) -> bool:
        """Apply commands of the stream, up to a slice of them. True when there is more to apply."""
        client = self.client
        if client is None:
            return False
        parser = self._parser
        replication = self._replication
        try:
            for _ in range(COMMANDS_PER_SLICE):
                if replication.native_apply is not None and client.transaction is None:
                    if raw := parser.consume_with(partial(replication.native_apply, client)):
                        client.last_seen_ms = self._node.now_ms
                        replication.forward(raw)
                    if len(raw) >= BYTES_PER_SLICE:
                        return True
                if (found := parser.next_request()) is None:
                    return False
                args, raw = found
                if args:
                    apply_replicated_command(self._node, client, args)
                if self.client is not client:
                    return False
                self._transaction_bytes.append(raw)
                if args:
                    self._transaction_commands.append(args)
                if client.transaction is None:
                    replication.forward(
                        raw if len(self._transaction_bytes) == 1 else b"".join(self._transaction_bytes),
                        self._transaction_commands,
                    )
                    self._transaction_bytes.clear()
                    self._transaction_commands.clear()
        except ProtocolError as error:
            self._parser = StreamParser()
            self._unprocessed = []
            self._disconnect(error.text)
            return False
        finally:
            replication.flush()
        return True

    def send_ack(self) -> None:
        """Tell the primary how far we are."""
        if self.client is not None and self._send is not None:
            on_disk = [] if self._replication.recorder is None else [b"FACK", b"%d" % self._node.reply_gate.fsynced_offset]
            self._send(resp.encode_request([b"REPLCONF", b"ACK", b"%d" % self._replication.offset, *on_disk]))

    def send_extra_ack(self) -> None:
        """Ten times a second: acknowledge again while nothing has come since a full sync.

        A primary that sends the `$EOF:` form begins the stream at our first acknowledgement, but Redis does not heed
        one that comes before it has noticed the end of its child, and the next regular one is a second away.
        """
        if self._extra_acks_left and self.is_connected:
            self._extra_acks_left -= 1
            self.send_ack()

    # Time, telling ------------------------------------------------------------------------------------------------

    def tick(self, now_ms: int) -> None:
        """Once a second: acknowledge, and end a link that is silent for too long."""
        self.send_ack()
        if self._unprocessed or self.is_paused or self.is_loading:
            self._last_io_ms = now_ms  # There is more to hear; it only has to wait.
        silent_ms = now_ms - self._last_io_ms
        if self._session is not None and silent_ms > self._node.config.repl_timeout * 1000:
            step = self._session.step
            what = "MASTER timeout: no data nor PING received..." if step is SyncStep.STREAM else f"Timeout ({step.value})"
            self._disconnect(what)

    def info(self, now_ms: int) -> dict[str, str | int]:
        """The fields of INFO replication that only a replica has, in Redis 7.2's order."""
        config = self._node.config
        syncing = self.state == "sync"
        offset = self._replication.offset
        fields: dict[str, str | int] = {
            "master_host": self.host,
            "master_port": self.port,
            "master_link_status": "up" if self.is_connected else "down",
            "master_last_io_seconds_ago": max(0, now_ms - self._last_io_ms) // 1000 if self.is_connected else -1,
            "master_sync_in_progress": int(syncing),
            "slave_read_repl_offset": offset,
            "slave_repl_offset": offset,
        }
        if syncing:
            left = self._sync_size - self._sync_read if self._sync_size else -1
            percent = 100 * self._sync_read / self._sync_size if self._sync_size else 0
            fields |= {
                "master_sync_total_bytes": self._sync_size,
                "master_sync_read_bytes": self._sync_read,
                "master_sync_left_bytes": left,
                "master_sync_perc": f"{percent:.2f}",
                "master_sync_last_io_seconds_ago": max(0, now_ms - self._last_io_ms) // 1000,
            }
        if not self.is_connected:
            since_ms = self._down_since_ms
            fields["master_link_down_since_seconds"] = -1 if since_ms is None else max(0, now_ms - since_ms) // 1000
        fields |= {
            "slave_priority": config.replica_priority,
            "slave_read_only": int(config.replica_read_only),
            "replica_announced": int(config.replica_announced),
        }
        return fields

    def role(self) -> list[resp.Reply]:
        """The reply to ROLE."""
        offset = self._replication.offset if self.client is not None else -1
        return [b"slave", self.host.encode(), self.port, self.state.encode(), offset]


def _discard_output(data: bytes) -> None:
    return None
