"""Find the files that hold a cluster's data at a past second. Performs I/O: reads files.

Each node records when it became a primary, and with which slots (`node/aof/retained_files.py`). At any second, the data of
a shard is that of its latest primary, whose AOF is replayed up to that second. Replicas do not count, because their
timestamps say when a write arrived there, and not when it was made.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime
from pathlib import Path

from msgspec import Struct

from hashslot.admin.connection import AdminError
from hashslot.cluster.slotmap import ALL_SLOTS, bits_to_slots, ranges_to_bits
from hashslot.health.checks import format_slots
from hashslot.node.aof.retained_files import (
    RETAINED_DIRECTORY,
    ROLES_FILE,
    Generation,
    RoleRecord,
    list_generations,
    read_roles,
)
from hashslot.node.replication.discarded import DIRECTORY_NAME as DISCARDED_DIRECTORY

_MANIFEST_PATTERNS = ("*.manifest", "*/*.manifest", "*/*/*.manifest")
"""Where an AOF's directory, a node's and a cluster's have their manifests."""


class ShardPast(Struct, frozen=True):
    """The AOF `files` of one node, and the bitmask of the `slots` whose keys count."""

    files: tuple[Path, ...]
    slots: int


class _Primary(Struct, frozen=True):
    """The `record` that the node with this AOF `directory` has made."""

    directory: Path
    record: RoleRecord


def format_time(time_s: float) -> str:
    """Return the Unix time `time_s` in the form that `--until` accepts."""
    return datetime.fromtimestamp(time_s, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def find_aof_directories(paths: Iterable[Path]) -> list[Path]:
    """Return the AOF directories of the clusters, nodes or AOFs at `paths`, with those that removed nodes have left."""
    found: set[Path] = set()
    for path in paths:
        manifests = [manifest for pattern in _MANIFEST_PATTERNS for manifest in path.glob(pattern)]
        for directory in {manifest.parent for manifest in manifests}:
            if not any(part.startswith(DISCARDED_DIRECTORY) for part in directory.relative_to(path).parts):
                found.add(directory.resolve())
                found.update(each.parent.resolve() for each in (directory / RETAINED_DIRECTORY).rglob("*.manifest"))
    return sorted(found)


def has_roles(directory: Path) -> bool:
    """Return whether the node with this AOF `directory` has recorded its role."""
    return (directory / RETAINED_DIRECTORY / ROLES_FILE).exists()


class ClusterPast:
    """Chooses the files of a past second among the AOF `directories` of a cluster's nodes."""

    def __init__(self, directories: Sequence[Path]) -> None:
        """Read the nodes' records and manifests. Raises: OSError."""
        self._generations = {directory: list_generations(directory) for directory in directories}
        changes = [_Primary(each, record) for each in directories if has_roles(each) for record in read_roles(each)]
        self._changes = sorted(changes, key=lambda change: change.record.time_ms)
        self._nodes = {change.record.node for change in changes}

    def _iter_periods(self) -> Iterator[tuple[int, float, list[_Primary]]]:
        """Yield the first and the last second of each period without a change, and its primaries, the newest first."""
        latest: dict[str, _Primary] = {}
        first_seconds = [change.record.time_ms // 1000 + 1 for change in self._changes]
        for change, first_s, next_s in zip(self._changes, first_seconds, [*first_seconds[1:], math.inf], strict=False):
            latest = {shard: each for shard, each in latest.items() if each.directory != change.directory}
            current = latest.get(shard := change.record.shard)
            # A primary that restarts records its old role, until it learns of its successor.
            if shard and (current is None or current.record.config_epoch <= change.record.config_epoch):
                latest[shard] = change
            if first_s < next_s:
                yield first_s, next_s - 1, sorted(latest.values(), key=lambda each: -each.record.time_ms)

    def _find_generation(self, primary: _Primary, time_s: float) -> Generation | None:
        """Return the files that give the data of `primary` at the start of the second `time_s`, if it has them."""
        usable = [] if primary.record.lacks_data else self._generations[primary.directory]
        return next((each for each in reversed(usable) if each.start_s < time_s <= each.end_s), None)

    def list_shards(self, time_s: float) -> list[ShardPast]:
        """Return the files that hold the data at the start of the second `time_s`. Of two copies of a key, the first counts.

        Raises: AdminError if the data of some slot is missing.
        """
        primaries = next((each for first_s, last_s, each in self._iter_periods() if first_s <= time_s <= last_s), [])
        assigned, missing = _assign_slots(primaries)
        if missing:
            raise self._explain_gap(format_slots(bits_to_slots(missing)))
        if absent := self._find_absent_owners(assigned):
            raise self._explain_gap(f"the primary {min(absent)}")
        shards = []
        for primary, slots in assigned:
            if (generation := self._find_generation(primary, time_s)) is None:
                raise self._explain_gap(format_slots(bits_to_slots(slots)))
            shards.append(ShardPast(tuple(generation.files), slots))
        return shards

    def _find_absent_owners(self, assigned: Sequence[tuple[_Primary, int]]) -> set[str]:
        """Return the owners of slots that the `assigned` primaries know, and of which there are no files.

        Such a node may have replaced a dead primary, whose files would then pass for the current ones.
        """
        return {owner for primary, _ in assigned for owner in primary.record.owners} - self._nodes

    def _explain_gap(self, missing: str) -> AdminError:
        """Return the error for a time at which the files lack the data of what `missing` describes."""
        if (earliest_s := self.find_earliest_s()) is not None:
            return AdminError(f"the files reach back only to {format_time(earliest_s)}. Give that time or a later one")
        return AdminError(
            f"the files lack the data of {missing}. Give the directories of all nodes, "
            "each of which needs appendonly yes and an aof-retention above 0"
        )

    def find_earliest_s(self) -> int | None:
        """Return the first second from which all later ones can be restored, or None if even the present cannot."""
        earliest_s: float = math.inf
        for first_s, last_s, primaries in self._iter_periods():
            assigned, missing = _assign_slots(primaries)
            usable_s = max([first_s, *(self._find_start_s(primary, last_s) for primary, _ in assigned)])
            if missing or self._find_absent_owners(assigned) or usable_s > last_s or usable_s == math.inf:
                earliest_s = math.inf
            elif usable_s > first_s or earliest_s == math.inf:
                earliest_s = usable_s
        return None if earliest_s == math.inf else int(earliest_s)

    def _find_start_s(self, primary: _Primary, last_s: float) -> float:
        """Return the first second from which `primary` has its data without a gap up to `last_s`. It may be infinite."""
        start_s, time_s = math.inf, last_s
        while generation := self._find_generation(primary, time_s):
            start_s, time_s = generation.start_s + 1, generation.start_s
        return start_s


def _assign_slots(primaries: Sequence[_Primary]) -> tuple[list[tuple[_Primary, int]], int]:
    """Return the `primaries` with bitmasks of the slots whose keys they have, and that of the slots that none accounts for.

    The newer of two claims wins. In a handover, a slot has no owner for a moment, and its target has all its keys. The
    targets of key-by-key migrations come after the owners, which serve a key that both have.
    """
    assigned, unowned = [], ALL_SLOTS
    for primary in primaries:
        assigned.append((primary, ranges_to_bits(primary.record.slots) & unowned))
        unowned &= ~assigned[-1][1]
    missing = unowned
    for primary in primaries:
        imported = ranges_to_bits(primary.record.importing) | (ranges_to_bits(primary.record.incoming) & unowned)
        assigned.append((primary, imported))
        missing &= ~imported
    return [(primary, slots) for primary, slots in assigned if slots], missing
