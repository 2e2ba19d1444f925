"""The expiry times of the fields of a hash."""

from collections.abc import Callable, Iterator, Mapping
from itertools import groupby, islice
from operator import itemgetter
from typing import Any, Protocol, cast

from hashslot.node.kernels.buffers import SCORED, create_buffer
from hashslot.node.kernels.scores import delete_ranks, find_rank, get_score, insert_member
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.text.numbers import LLONG_MAX
from hashslot.node.types.tables.dict_expiry_table import DictExpiryTable

_PACKED_TIMES_BYTES_MAX = 2048
_PACKED_TIME_LIMIT_MS = 1 << 53
"""A score is exact below this time."""


class ExpiryTable(Protocol):
    """The methods that a large `FieldExpiries.by_field` has beyond a mapping's. Unless a dict, it is ordered by time."""

    def find_earliest(self) -> tuple[bytes, int] | None:
        """Return the field that expires first and its expiry time, or None if the table is empty."""

    def snapshot(self) -> Mapping[bytes, int]:
        """Return a mapping for lookups that later changes do not affect, without copying the table."""


_expiry_table_class: Callable[[dict[bytes, int]], Any] = DictExpiryTable


def set_expiry_table_class(table_class: Callable[[dict[bytes, int]], Any]) -> None:
    """Make `table_class`, an `ExpiryTable` that is used like a dict, store the expiry times of large hashes."""
    global _expiry_table_class
    _expiry_table_class = table_class


def snapshot_expiry_times(by_field: Mapping[bytes, int]) -> Mapping[bytes, int]:
    """Return the times in a `FieldExpiries.by_field` as a mapping that later changes do not affect."""
    return dict(by_field) if isinstance(by_field, dict) else cast(ExpiryTable, by_field).snapshot()


class FieldExpiries:
    """The expiry times of the fields of one hash, in Unix milliseconds.

    A few times are packed like the scores of a small sorted set (`kernels/scores.py`). More times are in an
    `ExpiryTable`.

    Attributes:
        none_before_ms: No field expires before this time. `find_next_expiry_ms` makes it exact.
    """

    __slots__ = ("_count", "_times", "none_before_ms")

    def __init__(self, by_field: Mapping[bytes, int]) -> None:
        """Start tracking the expiry times in `by_field`."""
        self._times: Any = b"\0"
        self._count = 0
        """The number of packed times."""
        self.none_before_ms = LLONG_MAX
        for field, expiry_ms in by_field.items():
            self.set(field, expiry_ms)

    def __reduce__(self) -> tuple[type[FieldExpiries], tuple[dict[bytes, int]]]:
        return FieldExpiries, (dict(self.by_field),)

    @property
    def by_field(self) -> Mapping[bytes, int]:
        """The expiry time of each field that has one. Later changes may or may not show in it."""
        return self._unpack_earliest(self._count) if type(self._times) is bytes else self._times

    def _unpack_earliest(self, count: int) -> dict[bytes, int]:
        """Return the `count` earliest of the packed times."""
        fields = create_buffer(SCORED)
        fields.add_ranks(self._times, self._count, 0, count, False)
        return {fields.get(rank): int(fields.get_score(rank)) for rank in range(count)}

    def copy(self) -> FieldExpiries:
        """Return an independent copy."""
        clone = FieldExpiries({})
        clone._times = self._times if type(self._times) is bytes else self._times.copy()
        clone._count, clone.none_before_ms = self._count, self.none_before_ms
        return clone

    def get(self, field: bytes) -> int | None:
        """Return the expiry time of `field`, or None if it has none."""
        times = self._times
        if type(times) is not bytes:
            expiry_ms: int | None = times.get(field)
            return expiry_ms
        rank: Int64 = find_rank(times, self._count, field)
        return None if rank < 0 else int(get_score(times, rank))

    def discard(self, field: bytes) -> None:
        """Remove the expiry time of `field`, if it has one."""
        times = self._times
        if type(times) is not bytes:
            times.pop(field, None)
            return
        rank: Int64 = find_rank(times, self._count, field)
        if rank >= 0:
            self._times = delete_ranks(times, self._count, rank, rank + 1)
            self._count -= 1

    def set(self, field: bytes, expiry_ms: int) -> None:
        """Set the expiry time of `field`. Takes amortized O(log n)."""
        self.none_before_ms = min(self.none_before_ms, expiry_ms)
        if type(self._times) is bytes:
            if 0 <= expiry_ms < _PACKED_TIME_LIMIT_MS and len(self._times) + len(field) <= _PACKED_TIMES_BYTES_MAX:
                self.discard(field)
                self._times = insert_member(self._times, self._count, field, expiry_ms)
                self._count += 1
                return
            self._times = _expiry_table_class(self._unpack_earliest(self._count))
        self._times[field] = expiry_ms

    def _find_earliest(self) -> tuple[bytes, int] | None:
        """Return the field that expires first and its expiry time, or None if no field has one."""
        if type(self._times) is bytes:
            return self._unpack_earliest(1).popitem() if self._count else None
        return cast(ExpiryTable, self._times).find_earliest()

    def find_next_expiry_ms(self) -> int | None:
        """Return the earliest expiry time, or None if no field has one."""
        earliest = self._find_earliest()
        self.none_before_ms = LLONG_MAX if earliest is None else earliest[1]
        return None if earliest is None else earliest[1]

    def group_by_time(self, count: int) -> Iterator[tuple[int, list[bytes]]]:
        """Yield each expiry time with the fields that have it, in batches of at most `count` fields."""
        items, get_time = self.by_field.items(), itemgetter(1)
        for expiry_ms, group in groupby(sorted(items, key=get_time) if isinstance(self._times, dict) else items, get_time):
            while fields := [field for field, _ in islice(group, count)]:
                yield expiry_ms, fields

    def pop_expired(self, now_ms: int, count: int) -> list[bytes]:
        """Return up to `count` fields that have expired by `now_ms`, earliest first, and stop tracking them."""
        expired: list[bytes] = []
        while len(expired) < count and (earliest := self._find_earliest()) is not None and earliest[1] <= now_ms:
            self.discard(earliest[0])
            expired.append(earliest[0])
        return expired
