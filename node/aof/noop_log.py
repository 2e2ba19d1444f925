"""Record a primary's no-ops, the write requests that have changed nothing, for `undo`. Performs I/O: files.

A DEL of a key that was deleted by mistake changes nothing, so Redis does not propagate it. But without that mistake it would
have deleted the key, and `undo` must know. No-ops stay out of the replication stream and the AOF, so no replica or loader
runs them, and no offset, fsync or commit waits for them. Each `RoleRecord` of a primary names a file for them instead.

A no-op is written before its reply, and before any later write reaches the AOF. A reader that opens the AOF first therefore
misses none. The native engine queues the records of many requests, and calls `flush` before it sends replies, appends to the
AOF or runs other Python code.
"""

import os
import struct
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path
from zlib import crc32

import msgspec
from msgspec import Struct

from hashslot.node.aof.file_format import encode_select
from hashslot.node.base.files import open_descriptor
from hashslot.node.base.logs import log
from hashslot.node.protocol.key_flags import find_keys_and_flags
from hashslot.node.protocol.registry import Args, Command, Flag
from hashslot.node.replication.state import Replication
from hashslot.node.state.context import Context

_HEADER = struct.Struct("<QI")
"""The size and the CRC-32 of the record that follows."""
_pack_header = _HEADER.pack
_REMEMBERED_KEYS_MAX = 10_000
_HANDS_OUT = {"smove": False, "renamenx": False, "xclaim": True, "xautoclaim": True, "json.arrpop": True}
"""Whether a command hands out what it takes, if the flags of its first key do not show that."""
_SETS_TOKEN = ("set", "setnx")
"""A client that waits for a lock sends these with a new value each time, which is no reason to record each."""


class NoopRecord(Struct, array_like=True, gc=False):
    """The no-ops of one request, transaction or script, which began at the replication `offset`.

    Attributes:
        requests: Each no-op, with the number of commands that its transaction had propagated before it.
        has_writes: Whether that transaction has propagated any. It is then the next one in the stream.
        is_repeat: Whether it stands for any number of repetitions of the last record for its first key.
    """

    time_ms: int
    offset: int
    requests: list[tuple[int, list[bytes]]]
    has_writes: bool = False
    is_repeat: bool = False


_encode, _decode = msgspec.msgpack.Encoder().encode, msgspec.msgpack.Decoder(NoopRecord).decode


class NoopLog:
    """Appends to the present file of no-ops.

    Attributes:
        is_open: Whether no-ops are recorded.
        written: A count that grows by the bytes that the files get.
        queued: The records that `flush` has yet to write. It is always the same list.
    """

    def __init__(self, replication: Replication, context: Context) -> None:
        self._replication, self._context = replication, context
        self.is_open, self.written = False, 0
        self.queued: list[bytes] = []
        self._path, self._descriptor = Path(), -1
        self._unsynced: list[Path] = []
        self._requests: list[tuple[int, list[bytes]]] = []
        """The no-ops of the running request or transaction."""
        self._first_key, self._fingerprint = b"", 0
        self._second = self._offset = 0
        """The second and the offset for which `_last` holds."""
        self._last: dict[bytes, tuple[int, int, bool]] = {}
        """By first key: the fingerprint, the time and `is_repeat` of the last record."""

    def switch_file(self, path: Path | None) -> None:
        """Record in a new file at `path` from now on, or with None nowhere."""
        self.flush()
        if self.is_open:
            self.is_open = False
            with suppress(OSError):
                os.close(self._descriptor)
        self._last.clear()
        if path is not None:
            with suppress(OSError):  # `undo` notices the missing file.
                path.parent.mkdir(exist_ok=True)
                self._path, self._descriptor = path, open_descriptor(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
                self.is_open = True

    def add(self, command: Command, args: Args, index: int) -> bool:
        """Note that `args` has changed nothing, after `index` commands of its transaction. Return whether `end` is due."""
        if not self.is_open or not (first_key := _find_written_key(command, args)) or self._context.client.is_primary:
            return False
        request = [arg if type(arg) is bytes else bytes(arg) for arg in args]
        if not self._requests:
            self._first_key, self._fingerprint = request[first_key], 0
        self._requests.append((index, request))
        compared = request[:2] + request[3:] if command.name in _SETS_TOKEN else request
        self._fingerprint = hash((self._fingerprint, *compared))
        return True

    def end(self, has_writes: bool = False) -> None:
        """Write the no-ops of the request or transaction that has ended, before it is propagated if it `has_writes`."""
        if self._requests:
            self.queue(has_writes, 0)
            self.flush()

    def queue(self, has_writes: bool, pending_bytes: int) -> None:
        """Do the work of `end`, but leave the writing to `flush`.

        The native engine has `pending_bytes` of earlier commands, which the replication offset does not count yet.
        """
        if not self._requests:
            return
        if pending_bytes and self._replication.selected_database != 0:
            pending_bytes += len(encode_select(0))
        record = NoopRecord(self._context.now_ms, self._replication.offset + pending_bytes, self._requests, has_writes)
        self._requests = []
        if self.is_open and (has_writes or self._admit(record)):
            payload = _encode(record)
            self.queued.append(_pack_header(len(payload), crc32(payload)) + payload)

    def _admit(self, record: NoopRecord) -> bool:
        """Return whether `record` is to be written. Between two writes, a client that polls gets two records a second."""
        second, offset = record.time_ms // 1000, record.offset
        if second != self._second or offset != self._offset or len(self._last) >= _REMEMBERED_KEYS_MAX:
            self._second, self._offset = second, offset
            self._last.clear()
        last = self._last.get(self._first_key)
        if last is not None and last[0] == self._fingerprint:
            if last[2]:
                return False
            record.time_ms, record.is_repeat = last[1], True
        self._last[self._first_key] = self._fingerprint, record.time_ms, record.is_repeat
        return True

    def take_unsynced(self) -> list[Path]:
        """Return the files that have got records since the last call."""
        paths, self._unsynced = self._unsynced, []
        return paths

    def flush(self) -> None:
        """Append the queued records. If that fails, delete the file, so that no reader takes it for complete."""
        if not self.queued:
            return
        try:
            if not self._unsynced or self._unsynced[-1] is not self._path:
                self._unsynced.append(self._path)
            data = b"".join(self.queued)
            self.written += len(data)
            is_written = os.write(self._descriptor, data) == len(data)
        except (OSError, MemoryError):  # fmt: skip
            is_written = False
        self.queued.clear()
        if is_written:
            return
        log.warning("%s cannot be written. Until the next AOF rewrite, `undo` lacks the no-ops.", self._path)
        self.switch_file(None)
        with suppress(OSError):
            self._path.unlink()


def _find_written_key(command: Command, args: Args) -> int:
    """Return the position of the first key that `args` may write, or 0 if it has none or is not worth recording."""
    if not _is_recorded(command):
        return 0
    if command.key_index > 0 and command.name != "bitfield":
        return command.key_index
    if command.key_slice is not None:  # As for DEL. The search below would double the cost of its record.
        return int(command.key_slice.start)
    return next((index for index, flags in find_keys_and_flags(command, args) if not flags.startswith("RO")), 0)


@cache
def _is_recorded(command: Command) -> bool:
    """Return whether the no-ops of `command` are recorded. An empty pop is not: no client would get what it removed."""
    if Flag.WRITE not in command.flags or not command.keys:
        return False
    return not _HANDS_OUT.get(command.name, "access delete" in command.keys[0].flags)


class NoopReader:
    """Reads a file of no-ops, which may still grow."""

    def __init__(self, path: Path) -> None:
        self._path, self._position = path, 0

    def read(self) -> Iterator[NoopRecord]:
        """Yield the unread records, up to any torn one. Each counts as read once the next is requested. Raises: OSError."""
        with self._path.open("rb") as file:
            file_size = os.fstat(file.fileno()).st_size
            file.seek(self._position)
            while self._position + _HEADER.size <= file_size:
                size, checksum = _HEADER.unpack(file.read(_HEADER.size))
                if not 0 < size <= file_size:
                    return
                payload = file.read(size)
                if crc32(payload) != checksum:
                    return
                yield _decode(payload)
                self._position += _HEADER.size + size
