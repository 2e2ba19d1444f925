"""Read keys with DUMP, also all keys of a server that refuses replication. Performs I/O.

The replies that wait for a client count against `maxmemory`, so a pipeline of DUMPs can make a server evict keys.
"""

import struct
import threading
from collections.abc import Iterator, Sequence
from contextlib import closing
from typing import IO, Any

from hashslot.admin.backup.copy_origin import CopyRefused
from hashslot.admin.remote.connection import AdminConnection, AdminError, ErrorReply, is_unknown_command, raise_first_error
from hashslot.admin.remote.databases import list_used_databases
from hashslot.admin.restoring.payloads import decode_value
from hashslot.admin.restoring.room import RESERVE_BYTES, read_memory_state
from hashslot.client.options import ConnectOptions
from hashslot.client.replies import parse_info_fields
from hashslot.formats.host_port import HostPort
from hashslot.node.binary.primitives import encode_string
from hashslot.node.persistence.encodings import LOADERS, VALKEY_LOADERS
from hashslot.node.persistence.encodings.hashes import TAG_HASH_VALKEY
from hashslot.node.persistence.options import RDB_VERSION_VALKEY, SaveOptions
from hashslot.node.persistence.payload import payload_version, restore_functions, unwrap_encoded_value
from hashslot.node.persistence.raw_values import RawValue, build_stand_in
from hashslot.node.persistence.rdb import EXPIRE_MS, KEY_METADATA, NEWEST_REDIS, RdbWriter, encode_key
from hashslot.node.persistence.records import KeyRecord

KEYS_PER_ROUND_TRIP = 256
_NO_EXPIRY, _NO_KEY = -1, -2
_STATIC_REPLY_BYTES = 16 << 10
"""The size of the buffer that each connection has anyway."""
_OPTIONS = SaveOptions(version=NEWEST_REDIS)


class ReplyRoom:
    """Keeps replies within the free room of their servers. With `allows_eviction`, a full one may be read too."""

    def __init__(self, *, allows_eviction: bool) -> None:
        self._allows_eviction = allows_eviction
        self._evicted_keys: dict[HostPort, int] = {}

    def require_room(self, server: AdminConnection, needed_bytes: int = 0) -> int | None:
        """Return how many bytes the replies of `server` may take, or None if it evicts no keys.

        Raises: CopyRefused if that is less than `needed_bytes`, or it has evicted keys since the first call; AdminError.
        """
        state = read_memory_state(server)
        evicted = state.evicted_keys - self._evicted_keys.setdefault(server.host, state.evicted_keys)
        room = (state.room - RESERVE_BYTES) // 2
        if not self._allows_eviction and (evicted > 0 or (state.evicts and room < needed_bytes)):
            fault = f"has evicted {evicted:,} keys during the copy" if evicted > 0 else "would evict keys while it is read"
            raise CopyRefused(f"{server.host} {fault}. Raise its maxmemory or, for a cache, pass --allow-incomplete")
        return max(room, _STATIC_REPLY_BYTES) if state.evicts else None

    def split(self, server: AdminConnection, database: int, keys: Sequence[bytes]) -> Iterator[Sequence[bytes]]:
        """Yield `keys` in parts whose values fit the room of `server`. Raises: as `require_room` does."""
        start, size, room = 0, 0, self.require_room(server)
        if room is not None:
            replies = server.execute_many([("MEMORY", "USAGE", key, "SAMPLES", 0) for key in keys], database)
            for index, reply in enumerate(replies):
                key_size = room if isinstance(reply, ErrorReply) else reply or 0  # A key of unknown size goes alone.
                if key_size > room:
                    self.require_room(server, key_size)
                if size and size + key_size > room:
                    yield keys[start:index]
                    start, size = index, 0
                size += key_size
        yield keys[start:]


def dump_keys(server: AdminConnection, database: int, keys: Sequence[bytes]) -> list[KeyRecord]:
    """Return those of `keys` that `server` has in `database`, with a `RawValue` and the expiry time of each.

    Raises: AdminError if it fails or refuses, as it does for a key that has moved.
    """
    payloads = server.execute_many([("DUMP", key) for key in keys], database)
    raise_first_error(payloads)
    records = []
    for key, payload, expire_ms in zip(keys, payloads, _read_expiry_times(server, database, keys), strict=True):
        if payload is not None and expire_ms != _NO_KEY:
            records.append(KeyRecord(database, key, _read_payload(payload), None if expire_ms == _NO_EXPIRY else expire_ms))
    return records


def _read_payload(payload: bytes) -> RawValue:
    """Return the value of a DUMP `payload`, or a stand-in if hashslot lacks its type."""
    tag, is_valkey = payload[0], payload_version(payload) >= RDB_VERSION_VALKEY
    loaders = VALKEY_LOADERS if is_valkey else LOADERS
    if loaders[tag] is None and tag != KEY_METADATA:
        return build_stand_in(tag, is_valkey)
    return RawValue(unwrap_encoded_value(payload), len(payload))


def _read_expiry_times(server: AdminConnection, database: int, keys: Sequence[bytes]) -> list[int]:
    """Return what PEXPIRETIME replies for each of `keys`, also on Redis 6.2, which lacks it. Raises: AdminError."""
    replies = server.execute_many([("PEXPIRETIME", key) for key in keys], database)
    if not any(isinstance(reply, ErrorReply) for reply in replies):
        return replies
    times: dict[bytes, int] = {}
    # A TTL gives the exact time only if the server's clock has shown the same millisecond before and after it.
    while unknown := [key for key in keys if key not in times]:
        requests: list[tuple[Any, ...]] = [("TIME",), *(each for key in unknown for each in (("PTTL", key), ("TIME",)))]
        replies = server.execute_many(requests, database)
        raise_first_error(replies)
        clock_ms = [int(seconds) * 1000 + int(micros) // 1000 for seconds, micros in replies[::2]]
        for key, ttl_ms, before_ms, after_ms in zip(unknown, replies[1::2], clock_ms, clock_ms[1:], strict=False):
            if ttl_ms < 0 or before_ms == after_ms:
                times[key] = ttl_ms if ttl_ms < 0 else before_ms + ttl_ms
    return [times[key] for key in keys]


class ScanDownload:
    """Copies the keys and function libraries of the server at `host`, with the interface of `SnapshotDownload`.

    The keys are not from one moment, unless nothing writes to them. `omissions` has the definitions that it cannot read.
    """

    def __init__(self, host: HostPort, connect_options: ConnectOptions, room: ReplyRoom) -> None:
        self._connection = AdminConnection(host, connect_options, has_answered=True)
        self._room = room
        self.omissions: list[str] = []
        self.size = 0
        self.cancelled = threading.Event()

    def run(self, file: IO[bytes]) -> None:
        """Write the data to `file`, in the RDB format. Raises: AdminError if the server fails or refuses; OSError."""
        with closing(self._connection) as server:
            writer = RdbWriter(_OPTIONS)
            writer.write_header()
            (functions,) = server.execute_many([("FUNCTION", "DUMP")])
            self._find_omissions(functions)
            for code in restore_functions(functions) if isinstance(functions, bytes) else ():
                writer.write_function(code)
            for database in list_used_databases(server):
                writer.write_select(database)
                for keys in self._scan(database):
                    writer.write_raw(b"".join(map(_encode_record, dump_keys(server, database, keys))))
                    self.size += file.write(writer.take_output())
            file.write(writer.finish())

    def _find_omissions(self, functions: object) -> None:
        """Note the definitions that the server has or may have, beyond its reply `functions` to FUNCTION DUMP."""
        host, (indexes,) = self._connection.host, self._connection.execute_many([("FT._LIST",)])
        libraries = parse_info_fields(self._connection.execute("INFO", "memory")).get("number_of_libraries")
        if isinstance(functions, ErrorReply) and libraries != "0" and (libraries or not is_unknown_command(functions)):
            self.omissions.append(f"any function libraries of {host} are left out, because it refuses FUNCTION DUMP")
        if indexes and not is_unknown_command(indexes):
            self.omissions.append(f"any search indexes of {host} are left out, because only replication copies them")

    def _scan(self, database: int) -> Iterator[Sequence[bytes]]:
        """Yield each key of `database` once, although SCAN may repeat one."""
        cursor, seen = b"0", set[bytes]()
        while not self.cancelled.is_set():
            cursor, keys = self._connection.execute("SCAN", cursor, "COUNT", KEYS_PER_ROUND_TRIP, database=database)
            yield from self._room.split(self._connection, database, list(set(keys) - seen))
            seen.update(keys)
            if cursor == b"0":
                return
        raise AdminError(f"the scan of {self._connection.host} was cancelled")


def _encode_record(record: KeyRecord) -> bytes:
    """Return a key with a `RawValue` as it appears in an RDB file."""
    assert isinstance(record.value, RawValue)
    if record.value.encoded[0] == TAG_HASH_VALKEY:  # In a file of Redis, that tag has another meaning.
        return encode_key(record.key, decode_value(record.value.encoded), record.expire_ms, _OPTIONS)
    expiry = b"" if record.expire_ms is None else struct.pack("<Bq", EXPIRE_MS, record.expire_ms)
    return expiry + record.value.encoded[:1] + encode_string(record.key, False) + record.value.encoded[1:]
