"""Decide for each key whether and in which form it can be restored, without writing anything. Performs I/O."""

import math
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from operator import itemgetter
from typing import cast

from msgspec import Struct, field

from hashslot.admin.remote.connection import AdminConnection
from hashslot.admin.remote.databases import has_database
from hashslot.admin.remote.primaries import Primaries
from hashslot.admin.restoring.payloads import (
    FIELD_EXPIRY_TAGS,
    PLAIN_BYTES,
    PayloadChooser,
    UnsupportedKeyError,
    find_last_field_expiry_ms,
)
from hashslot.admin.restoring.tally import KeyExamples
from hashslot.cluster.slots import key_slot
from hashslot.node.persistence.raw_values import KeyBatch, RawValue, list_records
from hashslot.node.persistence.records import KeyRecord, RawKeyTable

_KEY_BYTES_MIN = 16
"""The least memory that a server needs for a key, besides its name and value."""
_ITEM_BYTES_MAX = 160
"""Generous for the overhead of a key or of an element."""
_COPIES_MAX = 3
"""While a value is restored, it is in the request, in the dataset and in the replication stream."""
_LARGE_VALUE_BYTES = 1 << 16


class PendingKey(Struct, gc=False):
    """A key, or a piece of one, that its owner can store.

    Attributes:
        payload: Its DUMP payload, or None if `wrap_encoded_value` gives it.
        gone_ms: When the key or else the last of its fields expires, or None for never.
        replaces: Whether it is to be written even though it exists.
        conversions: The payloads that are left to try, once the owner has rejected one.
    """

    record: KeyRecord
    value: RawValue
    slot: int
    gone_ms: int | None
    payload: bytes | None = None
    replaces: bool = False
    conversions: Iterator[bytes] | None = None

    def estimate_most_bytes(self) -> int:
        """Return a generous estimate of the memory that a server needs in order to restore this key."""
        return _estimate_most_bytes(len(self.record.key) + self.value.size, 1 + self.value.elements)


class PendingTable(Struct):
    """Small keys that have not expired, and whose payloads their `owner` is known to accept."""

    owner: AdminConnection
    table: RawKeyTable

    @property
    def size(self) -> int:
        """The bytes of the keys' names and values, without compression."""
        return sum(map(len, self.table.keys)) + sum(self.table.sizes)

    def estimate_most_bytes(self) -> int:
        """Return a generous estimate of the memory that a server needs in order to restore these keys."""
        return _estimate_most_bytes(self.size, len(self.table.keys) + sum(self.table.elements))

    def list_keys(self) -> list[PendingKey]:
        """Return the keys one by one, in order."""
        return [
            PendingKey(record, cast("RawValue", record.value), slot, record.expire_ms)
            for record, slot in zip(list_records(self.table), self.table.slots, strict=True)
        ]


class PreparedBatch(Struct):
    """The keys of a batch that can be restored, and the databases and names of those that have expired."""

    keys: list[PendingKey] = field(default_factory=list)
    tables: list[PendingTable] = field(default_factory=list)
    expired: list[tuple[int, bytes]] = field(default_factory=list)


def _estimate_most_bytes(size: int, items: int) -> int:
    """Return a generous estimate of the memory for restoring `size` bytes that consist of `items` keys and elements."""
    return size * _COPIES_MAX + items * _ITEM_BYTES_MAX


class KeySurvey(Struct):
    """What a restore would do: the least memory that each owner needs, and the keys that would be left out."""

    needed_bytes: Counter[AdminConnection] = field(default_factory=Counter)
    peak_bytes: Counter[AdminConnection] = field(default_factory=Counter)
    """The most that a large value may need while it is restored, together with the keys before it."""
    owners_with_ttls: set[AdminConnection] = field(default_factory=set)
    expired: int = 0
    refused: KeyExamples = field(default_factory=KeyExamples)


class KeyInspector:
    """Prepares keys for `primaries`. Expiry times are judged by the clocks of those servers."""

    def __init__(self, primaries: Primaries) -> None:
        """Prepare to check which keys `primaries` can restore, reading their clocks to tell which keys have expired.

        Raises: AdminError if a server does not answer.
        """
        self.primaries = primaries
        self._chooser = PayloadChooser(primaries)
        self._has_database: dict[tuple[AdminConnection, int], bool] = {}
        offsets_ms = [_measure_clock_offset_ms(owner) for owner in set(primaries.owners) if owner is not None] or [(0, 0)]
        self._lowest_offset_ms = min(low for low, _ in offsets_ms)
        self._highest_offset_ms = max(high for _, high in offsets_ms)
        self._refused_key: bytes | None = None

    @property
    def earliest_now_ms(self) -> int:
        """A lower bound on the current Unix time of the server whose clock is furthest behind."""
        return _read_clock_ms() + self._lowest_offset_ms

    @property
    def latest_now_ms(self) -> int:
        """An upper bound on the current Unix time of the server whose clock is furthest ahead."""
        return _read_clock_ms() + self._highest_offset_ms

    def prepare(self, batch: KeyBatch, refused: KeyExamples) -> PreparedBatch:
        """Return the keys of `batch` that can be restored. Count expired ones, and add the rest to `refused`.

        Once a piece of a key is refused, its remaining pieces are left out.

        Raises: AdminError if an owner fails or refuses all writes.
        """
        prepared = PreparedBatch()
        self._prepare_records([each for each in batch if isinstance(each, KeyRecord)], prepared, refused)
        for table in batch:
            if isinstance(table, RawKeyTable):
                self._prepare_table(table, prepared, refused)
        return prepared

    def _prepare_table(self, table: RawKeyTable, prepared: PreparedBatch, refused: KeyExamples) -> None:
        """Add the keys of `table` to `prepared`, as one table for each owner unless some key needs a decision."""
        now_ms = self.earliest_now_ms
        if min(filter(None, table.expiry_times_ms), default=math.inf) <= now_ms:
            live_rows = [row for row, expire_ms in enumerate(table.expiry_times_ms) if not 0 < expire_ms <= now_ms]
            times_ms = zip(table.keys, table.expiry_times_ms, strict=True)
            prepared.expired += [(table.db, key) for key, expire_ms in times_ms if 0 < expire_ms <= now_ms]
            table = table.select(live_rows)
        for owner, own in self._split_by_owner(table).items():
            if owner is not None and self._is_plain(owner, own):
                prepared.tables.append(PendingTable(owner, own))
            else:
                self._prepare_records(list_records(own), prepared, refused)

    def _split_by_owner(self, table: RawKeyTable) -> dict[AdminConnection | None, RawKeyTable]:
        """Return the keys of `table` by the owner of their slots."""
        owners = self.primaries.owners
        distinct_owners = {owners[slot] for slot in set(table.slots)}
        if len(distinct_owners) == 1:  # As usual for the file of a cluster node, which is in the order of slots.
            return {distinct_owners.pop(): table}
        rows_by_owner: defaultdict[AdminConnection | None, list[int]] = defaultdict(list)
        for row, slot in enumerate(table.slots):
            rows_by_owner[owners[slot]].append(row)
        return {owner: table.select(rows) for owner, rows in rows_by_owner.items()}

    def _is_plain(self, owner: AdminConnection, table: RawKeyTable) -> bool:
        """Return whether the values of `table` are small, and `owner` is known to have their database and their types."""
        has_database = table.db == 0 or self._has_database.get((owner, table.db), False)
        has_types = self._chooser.plain_tags[owner].issuperset(map(itemgetter(0), table.payloads))
        return has_database and has_types and max(table.sizes) < PLAIN_BYTES

    def _prepare_records(self, records: Iterable[KeyRecord], prepared: PreparedBatch, refused: KeyExamples) -> None:
        """Add each of `records` to `prepared`, or else to `refused`."""
        owners, plain_tags, now_ms = self.primaries.owners, self._chooser.plain_tags, self.earliest_now_ms
        for record in records:
            value: RawValue = record.value  # type: ignore[assignment]  # A cast would cost a call per key.
            expire_ms, slot, encoded = record.expire_ms, key_slot(record.key), value.encoded
            if expire_ms is not None and expire_ms <= now_ms:
                prepared.expired += [(record.db, record.key)] if value.is_last else []
                continue
            pending = PendingKey(record, value, slot, expire_ms)
            is_whole = value.is_first and value.is_last
            is_plain = is_whole and encoded[0] in plain_tags[owners[slot]] and value.size < PLAIN_BYTES
            if is_plain and not record.db:
                prepared.keys.append(pending)
            elif self._inspect(pending, now_ms, refused):
                if is_whole and pending.gone_ms is not None and pending.gone_ms <= now_ms:
                    prepared.expired.append((record.db, record.key))
                else:
                    prepared.keys.append(pending)

    def _inspect(self, pending: PendingKey, now_ms: int, refused: KeyExamples) -> bool:
        """Return whether the owner of the key `pending` can store it. If it cannot, add the key to `refused`.

        Also sets `pending.payload` where one is needed, and lowers `pending.gone_ms` for a hash whose fields all expire.
        """
        key, value = pending.record.key, pending.value
        if not value.is_first and key == self._refused_key:
            return False
        if not value.is_last:
            self._refused_key = None
        try:
            if not self.has_database(key, pending.record.db):
                raise UnsupportedKeyError(f"{self.primaries.find_owner(key).host} has no database {pending.record.db}")
            has_field_expiry = value.encoded[0] in FIELD_EXPIRY_TAGS
            if has_field_expiry and (last_ms := find_last_field_expiry_ms(value.encoded)) is not None:
                pending.gone_ms = min(last_ms, pending.gone_ms or last_ms)
            is_gone = pending.gone_ms is not None and pending.gone_ms <= now_ms
            if not is_gone and (has_field_expiry or (value.is_first and value.is_last)):
                pending.payload = self._chooser.choose(key, value.encoded, value.size)
        except UnsupportedKeyError as error:
            refused.add(key, str(error))
            if not value.is_last:
                self._refused_key = key
            return False
        return True

    def has_database(self, key: bytes, database: int) -> bool:
        """Return whether the owner of `key` has `database`. Raises: AdminError."""
        owner = self.primaries.find_owner(key)
        if (owner, database) not in self._has_database:
            self._has_database[owner, database] = has_database(owner, database)
        return self._has_database[owner, database]

    def add_to_survey(self, batch: KeyBatch, survey: KeySurvey) -> None:
        """Dry-run the restore of `batch`: add the expired keys, refused keys and memory needed to `survey`.

        Raises: AdminError if a primary fails or refuses all writes.
        """
        prepared = self.prepare(batch, survey.refused)
        survey.expired += len(prepared.expired)
        owners, needed_bytes = self.primaries.owners, survey.needed_bytes
        for each in prepared.tables:
            if any(each.table.expiry_times_ms):
                survey.owners_with_ttls.add(each.owner)
            needed_bytes[each.owner] += each.size + len(each.table.keys) * _KEY_BYTES_MIN
        for pending in prepared.keys:
            owner = owners[pending.slot] or self.primaries.find_owner(pending.record.key)
            if pending.value.size > _LARGE_VALUE_BYTES:
                peak = needed_bytes[owner] + pending.estimate_most_bytes()
                survey.peak_bytes[owner] = max(survey.peak_bytes[owner], peak)
            if pending.record.expire_ms is not None:
                survey.owners_with_ttls.add(owner)
            needed_bytes[owner] += len(pending.record.key) + pending.value.size + _KEY_BYTES_MIN


def _read_clock_ms() -> int:
    """Return this machine's Unix time."""
    return time.time_ns() // 1_000_000


def _measure_clock_offset_ms(server: AdminConnection) -> tuple[int, int]:
    """Return bounds on how far the clock of `server` is ahead of this machine's. They are 0 if it refuses TIME."""
    before_ms = _read_clock_ms()
    (reply,) = server.execute_many([("TIME",)])
    if not isinstance(reply, list):
        return 0, 0
    server_ms = int(reply[0]) * 1000 + int(reply[1]) // 1000
    return server_ms - _read_clock_ms() - 1, server_ms - before_ms + 1
