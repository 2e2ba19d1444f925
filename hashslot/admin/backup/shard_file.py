"""Read one RDB file of a backup or a restore, in memory that does not grow with the file. Performs I/O: reads files."""

import hashlib
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

from hashslot.admin.byte_progress import Advance, ignore_progress
from hashslot.admin.remote.connection import AdminError
from hashslot.cluster.slots import SlotRange, expand_ranges, key_slot
from hashslot.formats.input_file import BLOCK_BYTES, InputFile, UnreadableFileError
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.health.restore_marker import MARKER_KEY
from hashslot.node.binary.errors import RdbError, UnsupportedTypeError
from hashslot.node.persistence.encodings.modules import TAG_MODULE_2, ModulePart
from hashslot.node.persistence.raw_values import KeyBatch, RawRdbReader, list_records
from hashslot.node.persistence.records import AuxField, EndOfFile, KeyRecord, RawKeyTable, RdbRecord, SlotImport

ALL_SLOTS = [(0, SLOT_COUNT - 1)]
_LAST_HEADER_WITH_KNOWN_TYPES = b"REDIS0015"
"""That of Redis 8.10. Later versions have types whose layout hashslot does not know."""
_UNSUPPORTED_TYPE_ADVICE = (
    "Delete that key on its server, or give `hashslot cluster restore --skip-unsupported` the URL of a running server "
    "that has this data"
)


class UnskippableKeyError(AdminError):
    """A file has a key of an unsupported type, and cannot be read beyond it."""


def compute_sha256(path: Path, advance: Advance) -> str:
    """Return the SHA-256 of the file at `path`, in hexadecimal. Raises: OSError if it cannot be read."""
    digest = hashlib.sha256()
    with path.open("rb") as file:
        while block := file.read(BLOCK_BYTES):
            digest.update(block)
            advance(len(block))
    return digest.hexdigest()


class ShardFile:
    """An RDB file, of which only the keys in `slots` count. Others are leftovers of a migration, or part of a running one.

    Attributes, which are complete once `read_batches` has ended:
        key_counts: The keys that count, by database.
        foreign_keys: The number of other keys.
        other_records: The aux fields, function libraries and index definitions.
        dictionary_parts, skipped_modules: As in `RawRdbReader`.
    """

    def __init__(self, path: Path, slots: Sequence[SlotRange], name: str = "") -> None:
        """Prepare to read the file at `path`. Errors call it `name`, which a temporary file should have."""
        self.path, self._slots, self._name = path, slots, name or str(path)
        self.key_counts: Counter[int] = Counter()
        self.foreign_keys = 0
        self.other_records: list[RdbRecord] = []
        self.dictionary_parts: list[ModulePart] = []
        self.skipped_modules: set[str] = set()
        self.has_checksum = self.has_module_values = False

    def read_batches(self, advance: Advance) -> Iterator[KeyBatch]:
        """Yield the file's keys that belong to its slots, in batches. `advance` receives the number of bytes read for each.

        Raises: AdminError if the file is not valid.
        """
        source, reader = InputFile(str(self.path.absolute())), RawRdbReader(uses_tables=True)
        slots, reported_bytes = set(expand_ranges(self._slots)), 0
        self.key_counts, self.foreign_keys, self.other_records = Counter(), 0, []
        try:
            for block in source.read_blocks():
                records = reader.feed(block)
                if reader.leftover:
                    raise RdbError("other data follows the snapshot, as in an append-only file", reader.offset)
                yield self._select_keys(records, slots)
                advance(source.bytes_read - reported_bytes)
                reported_bytes = source.bytes_read
            reader.close()
        except UnsupportedTypeError as error:
            raise UnskippableKeyError(f"in {self._name}, {error.reason}. {_UNSUPPORTED_TYPE_ADVICE}") from None
        except (RdbError, UnreadableFileError) as error:
            raise AdminError(f"{self._name} cannot be read: {error}") from None
        self.dictionary_parts, self.skipped_modules = reader.dictionary_parts, reader.skipped_modules

    def has_unskippable_key(self) -> bool:
        """Return whether `read_batches` would stop at a key of an unsupported type. Raises: AdminError; OSError."""
        with self.path.open("rb") as file:
            header = file.read(len(_LAST_HEADER_WITH_KNOWN_TYPES))
        if not header.startswith(b"REDIS") or header <= _LAST_HEADER_WITH_KNOWN_TYPES:
            return False
        try:
            for _ in self.read_batches(ignore_progress):
                pass
        except UnskippableKeyError:
            return True
        return False

    def _select_keys(self, records: list[RdbRecord], slots: set[int]) -> KeyBatch:
        """Return the keys among `records` that are in `slots`, and add them to `key_counts`.

        Slots that the file marks as being imported are removed from `slots`. Records such as functions go to
        `other_records`.
        """
        keys = [record for record in records if type(record) is KeyRecord]
        self.has_module_values |= any(each.value.encoded[0] == TAG_MODULE_2 for each in keys)  # type: ignore[attr-defined]
        tables = []
        if len(keys) < len(records):
            for record in records:
                if isinstance(record, SlotImport):
                    slots.difference_update(expand_ranges(record.ranges))
                elif isinstance(record, EndOfFile):
                    self.has_checksum = record.checksum_verified
                elif isinstance(record, RawKeyTable):
                    if slots.issuperset(record.slots) and MARKER_KEY not in record.keys:
                        tables.append(record)
                        self.key_counts[record.db] += len(record.keys)
                    else:
                        keys += list_records(record)
                elif not isinstance(record, KeyRecord):
                    self.other_records.append(record)
        has_all_slots = len(slots) == SLOT_COUNT
        own = [each for each in keys if (has_all_slots or key_slot(each.key) in slots) and each.key != MARKER_KEY]
        databases = _list_databases(own)
        self.key_counts.update(databases)
        if len(own) < len(keys):
            self.foreign_keys += len(_list_databases(keys)) - len(databases)
        return [*own, *tables]

    @property
    def is_aof_base(self) -> bool:
        """Whether the file was written as the start of an AOF. Before Redis 7, the field had the second name."""
        return b"1" in (self.get_aux_field(b"aof-base"), self.get_aux_field(b"aof-preamble"))

    def get_aux_field(self, name: bytes) -> bytes | None:
        """Return the value of the aux field `name`, or None."""
        return next((each.value for each in self.other_records if isinstance(each, AuxField) and each.name == name), None)


def _list_databases(records: list[KeyRecord]) -> list[int]:
    """Return the database number of each key in `records`. A key that comes in pieces counts only at its last piece."""
    return [record.db for record in records if record.value.is_last]  # type: ignore[attr-defined]
