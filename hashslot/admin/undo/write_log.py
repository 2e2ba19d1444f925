"""Read a cluster's writes from its nodes' AOFs, each key's in their order, without running them. Performs I/O: files.

A shard's writes are those of its primaries' stretches (`backup/stretches.py`), joined at their replication offsets. Writes
that a failover has dropped are therefore left out. Those that only the successor has are read from its file, and anything
else that is missing is an error. A stretch counts only for its own slots, which hides the copying and deleting of an atomic
migration. A key-by-key migration looks like a client's DEL and RESTORE, so such pairs get the name `MOVE`.

Each stretch's no-ops (`node/aof/noop_log.py`) are merged in at their offsets.
"""

import heapq
import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import cache, lru_cache
from itertools import chain, dropwhile
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from hashslot.admin.backup.aof_source import list_past_shards
from hashslot.admin.backup.past import ClusterPast, find_aof_directories, format_time, has_roles
from hashslot.admin.backup.stretches import Stretch, list_stretches
from hashslot.admin.byte_progress import Advance, ignore_progress
from hashslot.admin.remote.connection import AdminError
from hashslot.admin.restoring.payloads import SLOT_KEY_PREFIX
from hashslot.client.waiting import poll
from hashslot.cluster.slotmap import ALL_SLOTS, ranges_to_bits
from hashslot.cluster.slots import SlotRange, expand_ranges, key_slot
from hashslot.formats.command_table import get_command_table
from hashslot.node.aof.file_format import HEADER_BYTES, TIMESTAMP_PREFIX, encode_select, find_first_position, parse_position
from hashslot.node.aof.noop_log import NoopReader, NoopRecord
from hashslot.node.aof.reader import AofReader
from hashslot.node.aof.retained_files import RETAINED_DIRECTORY, read_roles
from hashslot.node.aof.verified_file import VerifiedFile
from hashslot.node.protocol.errors import ProtocolError
from hashslot.node.protocol.key_flags import find_keys_and_flags
from hashslot.node.protocol.registry import Args, Flag

UNDO, MOVE = "UNDO", "MIGRATE"
"""The names of the writes that an undo and a key-by-key migration have made."""

FLUSHES = ("FLUSHALL", "FLUSHDB")
_ARGUMENTS_PER_KEY = {"DEL": 1, "UNLINK": 1, "MSET": 2, "JSON.MSET": 3, "TS.MADD": 3}
"""The commands that treat each key by itself, and so count as one write for each."""
_LOGGED_NAMES = {
    **dict.fromkeys(("EXPIRE", "PEXPIRE", "EXPIREAT", "GETEX"), "PEXPIREAT"),
    **dict.fromkeys(("HEXPIRE", "HPEXPIRE", "HEXPIREAT", "HGETEX"), "HPEXPIREAT"),
    "GEOADD": "ZADD",
}
"""The names under which these are logged if they change data. A selection must find their no-ops under the same."""
_COMMENT_START = ord("#")
_SELECT = encode_select(0)
_WRITE_DELAY_S = 2
"""How long a running node may take to write what its records already count."""


class Write(Struct, gc=False):
    """A logged request, with the `keys` that it changes and the `sources` that it only reads. A flush has neither.

    Attributes:
        noop: Its record, if it has changed nothing.
    """

    name: str
    args: Args
    keys: list[bytes]
    sources: Sequence[bytes] = ()
    noop: NoopRecord | None = None


class LoggedTransaction(Struct, gc=False):
    """The writes of one command, transaction or script, which ends at the replication `offset`.

    Attributes:
        flushed_slots: If it is a flush, the slots that it has emptied.
        undo: If it is part of an undo, the encoded selection of that.
    """

    second: int
    offset: int
    writes: list[Write]
    flushed_slots: frozenset[int] = frozenset()
    undo: bytes = b""


class _MissingWrites(AdminError):
    """The files lack a part of a shard's replication stream."""


@contextmanager
def find_recorded_aofs(paths: Sequence[Path]) -> Iterator[list[Path]]:
    """Yield the AOF directories with records at `paths`. Raises: AdminError if there are none, or reading fails."""
    try:
        if not (directories := list(filter(has_roles, find_aof_directories(paths)))):
            raise AdminError(f"{paths[0]} has no readable AOF of a cluster node. Give a cluster's directory, or its nodes'")
        yield directories
    except OSError as error:
        raise AdminError(f"{error.filename or paths[0]} cannot be read: {error.strerror or error}") from None


class _FileCursor:
    """A position in an incremental AOF file, which may still grow. `offset` is the replication offset there."""

    def __init__(self, file: VerifiedFile, advance: Advance) -> None:
        self.file, self._reader = file, AofReader(file, advance)
        self.offset = -1
        self._second = 0
        self._queued: list[Args] | None = None

    def find_first_offset(self) -> float:
        """Return the replication offset at which the file begins, which is infinite while it is empty."""
        position = self.file.tell()
        self.file.seek(0)
        found = find_first_position(self.file.read(HEADER_BYTES))
        self.file.seek(position)
        return found[0].offset if found else math.inf

    def read(self, start: float, limit: float, since_s: int) -> Iterator[tuple[int, list[Args]]]:
        """Yield the second and the requests of each unread transaction between two offsets, from `since_s` on."""
        for args, raw in self._reader.iter_requests() if self.offset < limit else ():
            if raw[0] == _COMMENT_START:
                if raw.startswith(TIMESTAMP_PREFIX):
                    self._second = int(raw[len(TIMESTAMP_PREFIX) :])
                elif position := parse_position(raw):
                    self.offset = position.offset
            else:
                self.offset += len(raw)
                if self._second < since_s or self.offset <= start or raw == _SELECT:
                    pass
                elif len(args) == 1 and args[0].upper() == b"MULTI":
                    self._queued = []
                elif self._queued is None:
                    yield self._second, [args]
                elif args[0].upper() == b"EXEC":
                    requests, self._queued = self._queued, None
                    if requests:
                        yield self._second, requests
                else:
                    self._queued.append(args)
            if self.offset >= limit:
                return

    def merge(
        self, records: Iterator[NoopRecord], start: float, limit: float, since_s: int
    ) -> Iterator[tuple[int, int, list[Args], NoopRecord | None]]:
        """Yield the second, the offset, the requests and the no-ops of the transactions in `read` and in `records`."""
        record = next(records, None)
        for second, requests in self.read(start, limit, since_s):
            own = None
            while record is not None and record.offset < self.offset and own is None:
                if record.has_writes:
                    own = record
                else:
                    yield record.time_ms // 1000, record.offset, [], record
                record = next(records, None)
            yield second, self.offset, requests, own
        has_ended = self.offset >= limit
        # A transaction that is not in the file has yet to be written, or has been dropped by a failover.
        while record is not None and (has_ended or (record.offset <= self.offset and not record.has_writes)):
            if not record.has_writes:
                yield record.time_ms // 1000, record.offset, [], record
            record = next(records, None)


class WriteLog(ExitStack):
    """The writes from the second `since_s` on, in the AOF `directories`. Shards without any of `slots` are not read.

    Attributes:
        missing_noops: The files of no-ops that were needed, but do not exist.
    """

    def __init__(
        self, directories: Sequence[Path], since_s: int, slots: int = ALL_SLOTS, advance: Advance = ignore_progress
    ) -> None:
        """Find where to begin. Raises: AdminError if the files lack that second, or a present primary's are missing."""
        super().__init__()
        self._directories, self._since_s, self._slots, self._advance = directories, since_s, slots, advance
        shards = list_past_shards(directories, since_s)
        self._starts_ms = {each.location: each.stretch.record.time_ms for each in shards if each.stretch}
        ClusterPast(directories).list_shards(math.inf)
        self._cursors: dict[tuple[Path, str], _FileCursor] = {}
        self._noop_readers: dict[Path, NoopReader] = {}
        self.missing_noops: set[Path] = set()
        self._imported: defaultdict[str, defaultdict[int, list[LoggedTransaction]]] = defaultdict(lambda: defaultdict(list))
        """The writes to slots that a shard is importing key by key. They come after all of the owner's."""
        self._moves: set[tuple[int, bytes]] | None = None

    def read(self) -> Iterator[LoggedTransaction]:
        """Yield the transactions that no earlier call has yielded. Raises: AdminError; OSError."""
        if self._moves is None:
            self._moves = self._find_moves()
        return map(self._rename_moves, self._read_all()) if self._moves else self._read_all()

    def _find_moves(self) -> set[tuple[int, bytes]]:
        """Return the offset and the key of each write with which MIGRATE has moved a key."""
        ranges = [each for stretch in self._list_stretches() for each in stretch.record.importing]
        imported_slots, moves = frozenset(expand_ranges(ranges)), set[tuple[int, bytes]]()
        if not imported_slots:
            return moves
        deletions: dict[bytes, int] = {}
        with WriteLog(self._directories, self._since_s, ranges_to_bits(ranges)) as log:
            for transaction in log._read_all():
                for write in (each for each in transaction.writes if not each.noop):
                    for key in (key for key in write.keys if key_slot(key) in imported_slots):
                        deletion = deletions.pop(key, None)
                        if write.name == "DEL":
                            deletions[key] = transaction.offset
                        elif write.name == MOVE and deletion is not None:
                            moves |= {(deletion, key), (transaction.offset, key)}
        return moves

    def _rename_moves(self, transaction: LoggedTransaction) -> LoggedTransaction:
        """Return `transaction`, in which the writes that belong to a move now have that name."""
        assert self._moves is not None
        for write in transaction.writes:
            if write.keys and not write.noop and (transaction.offset, write.keys[0]) in self._moves:
                write.name = MOVE
        return transaction

    def _list_stretches(self) -> list[Stretch]:
        """Return the stretches from the first second on. Those of one node are in order, whatever its clock showed."""
        by_node = []
        for directory in self._directories:
            own = list_stretches({directory: read_roles(directory)})[::-1]
            times_ms = [each.record.time_ms for each in own]
            if (start_ms := self._starts_ms.get(directory)) in times_ms:
                by_node.append(own[times_ms.index(start_ms) :])
            else:
                by_node.append(list(dropwhile(lambda each: each.record.time_ms < 1000 * self._since_s, own)))
        return list(heapq.merge(*by_node, key=lambda each: each.record.time_ms))

    def _read_all(self) -> Iterator[LoggedTransaction]:
        """Do the work of `read`, without looking for moves."""
        for _ in poll(_WRITE_DELAY_S):
            with suppress(_MissingWrites):
                return (yield from self._read_stretches())
        yield from self._read_stretches()

    def _read_stretches(self) -> Iterator[LoggedTransaction]:
        """Yield the unread transactions of all stretches. Raises: _MissingWrites, or another AdminError; OSError."""
        # The records are read last, so that they account for all content.
        for opened in self._cursors.values():
            opened.file.extend()
        stretches = self._list_stretches()
        while any([self._open_file(each) for each in stretches if self._is_needed(each)]):  # noqa: C419 - Opens all.
            stretches = self._list_stretches()
        reached: dict[str, float] = {}
        for stretch, limit in zip(stretches, _find_limits(stretches), strict=True):
            record = stretch.record
            start = min(record.offset, reached.pop(record.shard, math.inf))
            if not self._is_needed(stretch):
                continue
            cursor = self._cursors.get((stretch.directory, record.file))
            if cursor is None or (cursor.offset < start and start < cursor.find_first_offset() < math.inf):
                raise _MissingWrites(
                    f"the files lack writes of the shard of {stretch.directory}, around {format_time(record.time_ms / 1000)}"
                    ". Give the present directories of all nodes, or a later --since"
                )
            for slot in _expand(record.slots).intersection(imported := self._imported[record.shard]):
                yield from imported.pop(slot)
            yield from self._read_stretch(stretch, cursor, start, limit)
            reached[record.shard] = min(max(start, cursor.offset), limit)
        for imported in self._imported.values():
            while imported:
                yield from imported.popitem()[1]

    def _is_needed(self, stretch: Stretch) -> bool:
        """Return whether `stretch` may have writes to the wanted slots."""
        return bool(ranges_to_bits(stretch.record.slots + stretch.record.importing) & self._slots)

    def _open_file(self, stretch: Stretch) -> bool:
        """Open the file of `stretch`. Return False if it is already open, or is gone. Raises: OSError."""
        directory, name = stretch.directory, stretch.record.file
        for path in (directory / name, directory / RETAINED_DIRECTORY / name):
            if name and (directory, name) not in self._cursors:
                with suppress(FileNotFoundError):
                    file = VerifiedFile(path)
                    self.callback(file.close)
                    self._cursors[directory, name] = _FileCursor(file, self._advance)
                    return True
        return False

    def _read_stretch(
        self, stretch: Stretch, cursor: _FileCursor, start: float, limit: float
    ) -> Iterator[LoggedTransaction]:
        """Yield the unread transactions of `stretch` between two offsets. Raises: AdminError if its file is damaged."""
        record, damage = stretch.record, ""
        owned, slots = _expand(record.slots), _expand(record.slots + record.importing)
        since_s = self._since_s if self._starts_ms.get(stretch.directory) == record.time_ms else 0
        try:
            for second, offset, requests, noops in cursor.merge(self._read_noops(stretch, since_s), start, limit, since_s):
                if noops is None and len(requests) == 1:  # The usual case, in half the time.
                    name, key_index = _find_only_key(requests[0][0])
                    key = requests[0][key_index]
                    if key_index and key_slot(key) in owned and not key.startswith(SLOT_KEY_PREFIX):
                        yield LoggedTransaction(second, offset, [Write(name, requests[0], [key])])
                        continue
                for transaction in _parse_transactions(second, offset, _merge_writes(requests, noops), slots):
                    first = transaction.writes[0]
                    if first.keys and (slot := key_slot(first.keys[0])) not in owned:
                        first.name = MOVE if first.name.startswith("RESTORE") else first.name
                        self._imported[record.shard][slot].append(transaction)
                    else:
                        yield transaction
        except (ProtocolError, ValueError) as error:
            damage = str(error)
        if damage := damage or (cursor.file.damage if cursor.offset < limit else ""):
            raise AdminError(f"{cursor.file.path} is damaged: {damage}. See `hashslot aof check`")

    def _read_noops(self, stretch: Stretch, since_s: int) -> Iterator[NoopRecord]:
        """Yield the unread no-ops of `stretch` from `since_s` on, as `NoopReader.read` does."""
        path = stretch.directory / RETAINED_DIRECTORY / stretch.record.noops
        if path.is_file():
            records = self._noop_readers.setdefault(path, NoopReader(path)).read()
            yield from (each for each in records if each.time_ms >= 1000 * since_s)
        else:
            self.missing_noops.add(path)


def _find_limits(stretches: Sequence[Stretch]) -> list[float]:
    """Return the offset at which each of `stretches` ends. A shard's data has nothing beyond the start of a later one."""
    limits, starts = [], dict[str, float]()
    for stretch in reversed(stretches):
        later_start = starts.get(stretch.record.shard, math.inf)
        limits.append(min(stretch.limit, later_start))
        starts[stretch.record.shard] = min(later_start, stretch.record.offset)
    return limits[::-1]


@lru_cache(maxsize=64)
def _expand(ranges: tuple[SlotRange, ...]) -> frozenset[int]:
    """Return the slots in `ranges`."""
    return frozenset(expand_ranges(ranges))


@cache
def _find_only_key(spelling: bytes) -> tuple[str, int]:
    """Return the name of a logged command in upper case, and the position of its key if it writes just one, or else 0."""
    command = get_command_table().find(spelling)
    key_index = command.key_index if command and command.flags & Flag.WRITE else 0
    return spelling.upper().decode("latin-1"), max(0, key_index)


def _merge_writes(requests: list[Args], noops: NoopRecord | None) -> list[Write]:
    """Return the writes of a transaction that has propagated `requests`, with its `noops` in their places."""
    parts = list(map(_list_writes, requests))
    for index, args in reversed(noops.requests) if noops else ():
        writes = [replace(each, name=_LOGGED_NAMES.get(each.name, each.name), noop=noops) for each in _list_writes(args)]
        parts.insert(min(index, len(requests)), writes)
    return list(chain.from_iterable(parts))


def _parse_transactions(second: int, offset: int, writes: list[Write], slots: frozenset[int]) -> list[LoggedTransaction]:
    """Return those of `writes` that go to keys of `slots`, as one transaction. Only a flush divides that."""
    parts = [LoggedTransaction(second, offset, [])]
    for write in writes:
        if parts[-1].undo and write.name == "RPUSH":  # It names a key that has needed no change.
            write.args, write.keys = [b"EXISTS", write.args[2]], [write.args[2]]
        if write.name in FLUSHES:
            parts += LoggedTransaction(second, offset, [write], slots), LoggedTransaction(second, offset, [])
        elif write.keys[0].startswith(SLOT_KEY_PREFIX):
            parts[-1].undo = write.args[2] if write.name == "SET" else parts[-1].undo
        elif key_slot(write.keys[0]) in slots:
            write.name = UNDO if parts[-1].undo else write.name
            parts[-1].writes.append(write)
    return [each for each in parts if each.writes]


def _list_writes(args: Args) -> list[Write]:
    """Return the writes of the logged request `args`. There are none unless it changes keys."""
    name, key_index = _find_only_key(args[0])
    if key_index or name in FLUSHES:
        return [Write(name, args, [args[key_index]] if key_index else [])]
    if step := _ARGUMENTS_PER_KEY.get(name):
        return [Write(name, [args[0], *args[at : at + step]], [args[at]]) for at in range(1, len(args), step)]
    table = get_command_table()
    command = table.find_by_full_name(b"|".join(args[:2])) or table.find(args[0])
    uses = find_keys_and_flags(command, args) if command else []
    keys = [args[index] for index, flags in uses if not flags.startswith("RO")]
    return [Write(name, args, keys, [args[index] for index, flags in uses if flags.startswith("RO")])] if keys else []
