"""Copy the keys that change on the source to the target. Performs I/O."""

import math
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import cast

from hashslot.admin.backup.changes import ChangedKeys
from hashslot.admin.backup.dumps import KEYS_PER_ROUND_TRIP, ReplyRoom, dump_keys
from hashslot.admin.backup.selection import KeyName
from hashslot.admin.backup.snapshots import WATCH_INTERVAL_S, find_change
from hashslot.admin.remote.connection import AdminConnection, AdminError
from hashslot.admin.remote.databases import has_database
from hashslot.admin.remote.primaries import Primaries
from hashslot.admin.restoring.inspector import KeyInspector
from hashslot.admin.restoring.writer import KeyWriter, build_deletion
from hashslot.node.persistence.raw_values import KeyBatch, RawValue
from hashslot.node.persistence.records import KeyRecord

_DUMP_BYTES_PER_S = 20_000_000
"""The pace at which one key is copied again. DUMP blocks the source, and this leaves it about nine tenths of its time."""
_PACED_BYTES = 100_000
_CHECK_INTERVAL_S = 0.02


class Follower:
    """Keeps the target of `inspector` up to date with the `changes` of `source`. All methods may raise AdminError.

    Attributes:
        complete_s: The monotonic time up to which the target has all writes.
        copied: The number of times that a key has been copied or deleted.
    """

    def __init__(self, source: Primaries, room: ReplyRoom, changes: ChangedKeys, inspector: KeyInspector) -> None:
        """Prepare to copy the writes from now on."""
        self._source, self._room, self._changes = source, room, changes
        self._observed = source.cluster.observed if source.cluster else None
        self._watched_s = self._taken_s = self.complete_s = time.monotonic()
        self._postponed: dict[KeyName, float] = {}
        """The changed keys that are too large to be copied again yet, and since when their copy may be outdated."""
        self._next_copy_s: dict[KeyName, float] = {}
        self.writer = KeyWriter(inspector, replaces=True, expects_existing=True)
        self.copied = 0

    def take_changes(self) -> set[KeyName]:
        """Return the keys that have changed since the last call. Raises: AdminError if the source's slots have moved."""
        cluster, now_s = self._source.cluster, time.monotonic()
        keys = self._changes.take(self._source.list_owners(), self._source.connect_options.timeout_s)
        if cluster and self._observed and now_s > self._watched_s + WATCH_INTERVAL_S:
            self._watched_s = now_s
            if change := find_change(self._observed, cluster.refresh()):
                raise AdminError(f"the source has changed: {change}")
        self._postponed = dict.fromkeys(keys, self._taken_s) | self._postponed
        self._taken_s = now_s
        return keys

    def catch_up(self, require_harmless: Callable[[], None], *, is_paced: bool) -> None:
        """Copy the keys that have changed. If it `is_paced`, a large one that was copied recently has to wait.

        `require_harmless` is called between reading and writing.
        """
        self.take_changes()
        now_s = time.monotonic()
        self._next_copy_s = {name: next_s for name, next_s in self._next_copy_s.items() if is_paced and next_s > now_s}
        due = self._postponed.keys() - self._next_copy_s.keys()
        self.writer.write_all(self._changes.selection.apply(self._read_changed(due, require_harmless)))
        self._postponed = {name: since_s for name, since_s in self._postponed.items() if name not in due}
        self.complete_s = min(self._postponed.values(), default=self._taken_s)
        self.copied += len(due)

    def _read_changed(self, names: Iterable[KeyName], require_harmless: Callable[[], None]) -> Iterator[KeyBatch]:
        """Yield the source's keys `names`, with deletions for those that are gone."""
        checked_s = -math.inf
        for server, database, keys in group_by_owner(self._source, names, self._room):
            records = {key: build_deletion(database, key) for key in keys}
            for record in dump_keys(server, database, keys):
                records[record.key] = record
                if (size := cast("RawValue", record.value).size) > _PACED_BYTES:
                    self._next_copy_s[database, record.key] = time.monotonic() + size / _DUMP_BYTES_PER_S
            if time.monotonic() > checked_s + _CHECK_INTERVAL_S:
                require_harmless()
                checked_s = time.monotonic()
            yield [*records.values()]


def group_by_owner(
    primaries: Primaries, names: Iterable[KeyName], room: ReplyRoom
) -> Iterator[tuple[AdminConnection, int, Sequence[bytes]]]:
    """Yield the keys `names` in batches that fit `room`, each with its owner among `primaries` and its database."""
    groups: defaultdict[tuple[AdminConnection, int], list[bytes]] = defaultdict(list)
    for database, key in names:
        groups[primaries.find_owner(key), database].append(key)
    for (owner, database), keys in groups.items():
        if has_database(owner, database):
            for start in range(0, len(keys), KEYS_PER_ROUND_TRIP):
                for part in room.split(owner, database, keys[start : start + KEYS_PER_ROUND_TRIP]):
                    yield owner, database, part


def read_keys(primaries: Primaries, names: Iterable[KeyName], room: ReplyRoom) -> list[KeyRecord]:
    """Return those of the keys `names` that `primaries` have. Raises: AdminError."""
    return [record for group in group_by_owner(primaries, names, room) for record in dump_keys(*group)]
