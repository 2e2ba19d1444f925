"""The field expiry times of a large hash on the native engine, in the table that also stores large sorted sets.

A field is a member whose score is its expiry time. Its payload is the same time as an integer, which is exact.
"""

from collections.abc import Iterator, Mapping, MutableMapping
from struct import Struct
from typing import Any
from weakref import ref

from hashslot.node.native.core import ZsetTable

_TIME = Struct("=q")
_ITERATION_BATCH = 256


class NativeExpiryTable(ZsetTable, MutableMapping[bytes, int]):
    """The `ExpiryTable` of the native engine: a mapping from fields to Unix ms."""

    __slots__ = ("_snapshots",)

    def __init__(self, by_field: dict[bytes, int]) -> None:
        """Create the native table of a hash's field expiry times, from a copy of `by_field` (field to Unix ms)."""
        self._snapshots: list[ref[_ExpirySnapshot]] = []
        for field, expiry_ms in by_field.items():
            self.put(field, expiry_ms, _TIME.pack(expiry_ms))

    def __reduce__(self) -> tuple[type[NativeExpiryTable], tuple[dict[bytes, int]]]:
        return NativeExpiryTable, (dict(self),)

    def get(self, field: bytes, default: Any = None, /) -> Any:
        payload = self.get_payload(field)
        return default if payload is None else _TIME.unpack(payload)[0]

    def __getitem__(self, field: bytes) -> int:
        expiry_ms: int | None = self.get(field)
        if expiry_ms is None:
            raise KeyError(field)
        return expiry_ms

    def __iter__(self) -> Iterator[bytes]:
        for start in range(0, len(self), _ITERATION_BATCH):
            yield from self.slice(start, min(start + _ITERATION_BATCH, len(self)))[0]

    def __setitem__(self, field: bytes, expiry_ms: int) -> None:
        if self._snapshots:
            self._save_for_snapshots(field)
        self.put(field, expiry_ms, _TIME.pack(expiry_ms))

    def __delitem__(self, field: bytes) -> None:
        self._save_for_snapshots(field)
        if not self.remove(field):
            raise KeyError(field)

    def pop(self, field: bytes, default: Any = None, /) -> Any:
        expiry_ms = self.get(field)
        if expiry_ms is None:
            return default
        del self[field]
        return expiry_ms

    def _save_for_snapshots(self, field: bytes) -> None:
        """Save the current expiry time of `field` in each live snapshot, because that time is about to change."""
        for reference in self._snapshots:
            if (snapshot := reference()) is not None:
                snapshot.replaced.setdefault(field, self.get(field))

    def copy(self) -> NativeExpiryTable:
        """Return an independent copy."""
        clone = NativeExpiryTable({})
        clone.put_all(self)
        return clone

    def find_earliest(self) -> tuple[bytes, int] | None:
        if not self:
            return None
        (field,), _ = self.slice(0, 1)
        return field, self[field]

    def snapshot(self) -> Mapping[bytes, int]:
        snapshot = _ExpirySnapshot(self)
        self._snapshots = [*(reference for reference in self._snapshots if reference() is not None), ref(snapshot)]
        return snapshot


class _ExpirySnapshot(Mapping[bytes, int]):
    """A `NativeExpiryTable` as it was. `replaced` has the former time of each field that has changed since, or None."""

    __slots__ = ("__weakref__", "_table", "replaced")

    def __init__(self, table: NativeExpiryTable) -> None:
        """Create a snapshot of a hash's field expiry times in `table`. An old time is copied only when it changes."""
        self._table = table
        self.replaced: dict[bytes, int | None] = {}

    def __getitem__(self, field: bytes) -> int:
        expiry_ms = self.replaced[field] if field in self.replaced else self._table.get(field)
        if expiry_ms is None:
            raise KeyError(field)
        return expiry_ms

    def __iter__(self) -> Iterator[bytes]:
        yield from (field for field in self._table if field not in self.replaced)
        yield from (field for field, expiry_ms in self.replaced.items() if expiry_ms is not None)

    def __len__(self) -> int:
        return sum(1 for _ in self)

    def snapshot(self) -> Mapping[bytes, int]:
        """Return this snapshot, which never changes."""
        return self
