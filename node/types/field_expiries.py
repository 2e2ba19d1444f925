"""The expiry times of the fields of a hash."""

from __future__ import annotations

from binascii import hexlify
from bisect import insort
from collections.abc import Callable, Iterator, Mapping
from heapq import heapify, heappop, heappush
from itertools import groupby, islice
from operator import itemgetter
from typing import Any, Protocol, cast

from hashslot.node.kernels.packed import find_delimited, splice
from hashslot.node.types.hash_packing import FIELD_MARK, VALUE_MARK, escape_marks, unescape_marks

_FIELD_BYTE, _VALUE_BYTE = FIELD_MARK[0], VALUE_MARK[0]
_PACKED_TIMES_BYTES_MAX = 2048
_TIME_DIGITS = 12
_PACKED_TIME_LIMIT_MS = 16**_TIME_DIGITS
_STALE_ITEMS_MAX = 64


class ExpiryTable(Protocol):
    """The methods that a large `FieldExpiries.by_field` has beyond a mapping's. It iterates in order of time."""

    def find_earliest(self) -> tuple[bytes, int] | None:
        """Return the field that expires first and its expiry time, or None if the table is empty."""

    def snapshot(self) -> Mapping[bytes, int]:
        """Return a mapping for lookups that later changes do not affect, without copying the table."""


_expiry_table_class: Callable[[dict[bytes, int]], Any] | None = None


def set_expiry_table_class(table_class: Callable[[dict[bytes, int]], Any]) -> None:
    """Make `table_class`, an `ExpiryTable` that is used like a dict, store the expiry times of large hashes."""
    global _expiry_table_class
    _expiry_table_class = table_class


def snapshot_expiry_times(by_field: Mapping[bytes, int]) -> Mapping[bytes, int]:
    """Return the times in a `FieldExpiries.by_field` as a mapping that later changes do not affect."""
    return dict(by_field) if isinstance(by_field, dict) else cast(ExpiryTable, by_field).snapshot()


def unpack_to_large_form(packed: bytes) -> Any:
    """Return packed expiry times as an `ExpiryTable` if the engine has one, and otherwise as a dict."""
    by_field = _unpack_times(packed)
    return by_field if _expiry_table_class is None else _expiry_table_class(by_field)


def _unpack_times(packed: bytes) -> dict[bytes, int]:
    """Return the time of each field in packed expiry times."""
    return {unescape_marks(item[_TIME_DIGITS + 1 :]): int(item[:_TIME_DIGITS], 16) for item in packed.split(FIELD_MARK)[:-1]}


class FieldExpiries:
    """The expiry times of the fields of one hash, in Unix milliseconds.

    A few times are packed into one `bytes` object, in sorted order. Each item there is a time in hexadecimal digits, the
    value marker, the escaped field and the field marker. More times are in the native engine's `ExpiryTable`, or else in
    a dict beside a heap.
    """

    __slots__ = ("_queue", "_times")

    def __init__(self, by_field: Mapping[bytes, int]) -> None:
        """Start tracking the expiry times in `by_field`."""
        self._times: Any = b""
        self._queue: list[tuple[int, bytes]] | None = None
        """The heap of (expiry time, field) pairs, some of which may be outdated. None unless the times are in a dict."""
        for field, expiry_ms in by_field.items():
            self.set(field, expiry_ms)

    @property
    def by_field(self) -> Mapping[bytes, int]:
        """The expiry time of each field that has one. Later changes may or may not show in it."""
        return _unpack_times(self._times) if type(self._times) is bytes else self._times

    def copy(self) -> FieldExpiries:
        """Return an independent copy."""
        clone = FieldExpiries({})
        clone._times = self._times if type(self._times) is bytes else self._times.copy()
        clone._rebuild_queue()
        return clone

    def _rebuild_queue(self) -> None:
        """Rebuild the heap without its outdated entries, if the times are in a dict."""
        if type(self._times) is dict:
            self._queue = [(ms, field) for field, ms in self._times.items()]
            heapify(self._queue)

    def _unpack(self) -> None:
        """Convert packed times to the form for many."""
        self._times = unpack_to_large_form(self._times)
        self._rebuild_queue()

    def get(self, field: bytes) -> int | None:
        """Return the expiry time of `field`, or None if it has none."""
        times = self._times
        if type(times) is not bytes:
            expiry_ms: int | None = times.get(field)
            return expiry_ms
        pos = find_delimited(times, 0, _VALUE_BYTE, field if field.isascii() else escape_marks(field), _FIELD_BYTE)
        return None if pos < 0 else int(times[pos - _TIME_DIGITS : pos], 16)

    def discard(self, field: bytes) -> None:
        """Remove the expiry time of `field`, if it has one."""
        times = self._times
        if type(times) is not bytes:
            times.pop(field, None)
            return
        name = field if field.isascii() else escape_marks(field)
        if (pos := find_delimited(times, 0, _VALUE_BYTE, name, _FIELD_BYTE)) >= 0:
            self._times = splice(times, pos - _TIME_DIGITS, pos + len(name) + 2, b"")

    def set(self, field: bytes, expiry_ms: int) -> None:
        """Set the expiry time of `field`. Takes amortized O(log n)."""
        if type(self._times) is bytes:
            if 0 <= expiry_ms < _PACKED_TIME_LIMIT_MS:
                self._set_packed(field, expiry_ms)
                return
            self._unpack()
        self._times[field] = expiry_ms
        if self._queue is not None:
            heappush(self._queue, (expiry_ms, field))
            if len(self._queue) > 2 * len(self._times) + _STALE_ITEMS_MAX:
                self._rebuild_queue()

    def _set_packed(self, field: bytes, expiry_ms: int) -> None:
        """Set the expiry time of `field` in the packed times, and unpack them if they have become too long."""
        self.discard(field)
        items = self._times.split(FIELD_MARK)
        item = (
            hexlify(expiry_ms.to_bytes(_TIME_DIGITS // 2)) + VALUE_MARK + (field if field.isascii() else escape_marks(field))
        )
        insort(items, item, hi=len(items) - 1)  # The last one is empty.
        self._times = FIELD_MARK.join(items)
        if len(self._times) > _PACKED_TIMES_BYTES_MAX:
            self._unpack()

    def _find_earliest(self) -> tuple[bytes, int] | None:
        """Return the field that expires first and its expiry time, or None if no field has one."""
        queue, times = self._queue, self._times
        if type(times) is bytes:
            if not times:
                return None
            return unescape_marks(times[_TIME_DIGITS + 1 : times.index(FIELD_MARK)]), int(times[:_TIME_DIGITS], 16)
        if queue is None:
            return cast(ExpiryTable, times).find_earliest()
        while queue and times.get(queue[0][1]) != queue[0][0]:
            heappop(queue)
        return (queue[0][1], queue[0][0]) if queue else None

    def find_next_expiry_ms(self) -> int | None:
        """Return the earliest expiry time, or None if no field has one."""
        if type(self._times) is bytes:
            return int(self._times[:_TIME_DIGITS], 16) if self._times else None
        earliest = self._find_earliest()
        return None if earliest is None else earliest[1]

    def group_by_time(self, count: int) -> Iterator[tuple[int, list[bytes]]]:
        """Yield each expiry time with the fields that have it, in batches of at most `count` fields."""
        items, get_time = self.by_field.items(), itemgetter(1)
        for expiry_ms, group in groupby(sorted(items, key=get_time) if type(self._times) is dict else items, get_time):
            while fields := [field for field, _ in islice(group, count)]:
                yield expiry_ms, fields

    def pop_expired(self, now_ms: int, count: int) -> list[bytes]:
        """Return up to `count` fields that have expired by `now_ms`, earliest first, and stop tracking them."""
        expired: list[bytes] = []
        while len(expired) < count and (earliest := self._find_earliest()) is not None and earliest[1] <= now_ms:
            self.discard(earliest[0])
            expired.append(earliest[0])
        return expired
