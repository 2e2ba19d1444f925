"""Find the files that hold a cluster's data at a past second. Performs I/O: reads files.

At any second, the data of a shard is that of the one stretch that covers it (`stretches.py`), whose AOF is replayed up to
that second. Replicas do not count, because their timestamps say when a write arrived there, and not when it was made.
"""

import math
from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from itertools import dropwhile, takewhile
from pathlib import Path

from msgspec import Struct

from hashslot.admin.backup.stretches import Stretch, list_stretches
from hashslot.admin.remote.connection import AdminError
from hashslot.cluster.slotmap import ALL_SLOTS, bits_to_slots, ranges_to_bits
from hashslot.cluster.slots import expand_ranges
from hashslot.health.checks import format_slots
from hashslot.node.aof.retained_files import RETAINED_DIRECTORY, ROLES_FILE, list_generations, read_roles
from hashslot.node.replication.discarded import DIRECTORY_NAME as DISCARDED_DIRECTORY

_MANIFEST_PATTERNS = ("*.manifest", "*/*.manifest", "*/*/*.manifest")
"""Where an AOF's directory, a node's and a cluster's have their manifests."""


class ShardPast(Struct, frozen=True):
    """The `files` of the AOF at `location`, and the bitmask of the `slots` whose keys count.

    `stretch` is None without records. `has_later_record` says that a record or a rewrite follows the requested second.
    """

    location: Path
    files: tuple[Path, ...]
    slots: int
    stretch: Stretch | None = None
    has_later_record: bool = False


class _Gap(AdminError):
    """No files have the data of some slots, whose bitmask is the second argument."""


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
        records = {each: own for each in directories if has_roles(each) and (own := read_roles(each))}
        self._generations = {directory: list_generations(directory) for directory in records}
        self._last = [Stretch(directory, own[-1], math.inf) for directory, own in records.items() if own[-1].shard]
        newest_first = sorted(stretches := list_stretches(records), key=lambda each: -each.record.time_ms)
        self._stretches = [each for each in newest_first if each.first_s * 1000 <= each.end_ms]
        self._node_starts_ms = {each.node: each.time_ms for own in records.values() for each in reversed(own)}
        self._epoch_starts_ms = {(each.record.shard, each.record.config_epoch): each.record.time_ms for each in stretches}

    def list_shards(self, time_s: float) -> list[ShardPast]:
        """Return the files that hold the data at the start of the second `time_s`. Of two copies of a key, the first counts.

        An infinite time gives the last data. Raises: AdminError if the data of some slot is missing or ambiguous.
        """
        try:
            return self._choose_shards(time_s)
        except _Gap as gap:
            raise AdminError(f"the files lack the data of {gap.args[0]}{self._explain_gap(time_s, gap.args[1])}") from None

    def has_second(self, time_s: float) -> bool:
        """Return whether `list_shards` succeeds."""
        with suppress(AdminError):
            return bool(self._choose_shards(time_s))
        return False

    def _choose_shards(self, time_s: float) -> list[ShardPast]:
        """Do the work of `list_shards`. Raises: _Gap, or another AdminError."""
        assigned, missing = _assign_slots(self._find_primaries(time_s))
        if missing:
            raise _Gap(format_slots(bits_to_slots(missing)), missing)
        for owner in sorted({owner for stretch, _ in assigned for owner in stretch.record.owners}):
            # Such a node may have replaced a dead primary, whose files would then pass for the current ones.
            if self._node_starts_ms.get(owner, math.inf) >= time_s * 1000:
                raise _Gap(f"the primary {owner}", 0)
        return [self._find_files(stretch, slots, time_s) for stretch, slots in assigned]

    def _find_primaries(self, time_s: float) -> list[Stretch]:
        """Return each shard's stretch at `time_s`, the newest first. Raises: AdminError if a shard has two."""
        epochs: defaultdict[str, int] = defaultdict(int)
        for (shard, epoch), start_ms in self._epoch_starts_ms.items():
            if start_ms < time_s * 1000:
                epochs[shard] = max(epochs[shard], epoch)
        covering = (each for each in self._stretches if each.first_s <= time_s <= each.end_ms / 1000)
        primaries: dict[str, Stretch] = {}
        for stretch in sorted(self._last, key=lambda each: -each.record.time_ms) if time_s == math.inf else covering:
            record = stretch.record
            if record.config_epoch < epochs[record.shard]:  # A primary may learn late of its successor.
                continue
            if (other := primaries.setdefault(record.shard, stretch)) is not stretch:
                slots = format_slots(expand_ranges(record.slots)) if record.slots else "a shard"
                if other.directory == stretch.directory:
                    cause = f"the clock of {other.directory} was set back, and has passed it twice. Give another time"
                else:
                    cause = f"{other.directory} and {stretch.directory}. If one is a copy, move it away or name the others"
                raise AdminError(f"there are two candidates for {slots} at that time: {cause}")
        return list(primaries.values())

    def _find_files(self, stretch: Stretch, slots: int, time_s: float) -> ShardPast:
        """Return the files that have the `slots` of `stretch` at `time_s`. Raises: _Gap."""
        record = stretch.record
        for generation in () if record.lacks_data else reversed(self._generations[stretch.directory]):
            files, names = tuple(generation.files), [path.name for path in generation.files]
            if record.file and time_s != math.inf:
                if record.file in names:
                    return ShardPast(stretch.directory, files[: names.index(record.file) + 1], slots, stretch)
            elif generation.start_s < time_s <= generation.end_s:
                return ShardPast(stretch.directory, files, slots, stretch, min(stretch.end_ms, generation.end_s) < math.inf)
        raise _Gap(format_slots(bits_to_slots(slots)), 0)

    def _explain_gap(self, time_s: float, unowned: int) -> str:
        """Return the rest of the sentence about missing data at `time_s`. No stretch has the slots `unowned` then."""
        earlier = [each for each in self._stretches if each.end_ms < time_s * 1000 < math.inf]
        if earlier := [each for each in earlier if ranges_to_bits(each.record.slots) & unowned]:
            last = max(earlier, key=lambda each: each.end_ms)
            return (
                f" at that time. Those in {last.directory} end at {format_time(last.end_ms / 1000)}: they are a copy, or "
                "the node stopped or its clock jumped then, or its successor's files are missing. Give all nodes' present "
                "directories, or that time or an earlier one"
            )
        if time_s < (earliest_s := self.find_earliest_s() or 0):
            return f": they reach back only to {format_time(earliest_s)}. Give that time or a later one"
        return ". Give the directories of all nodes, each of which needs appendonly yes and an aof-retention above 0"

    def find_earliest_s(self) -> int | None:
        """Return the first second of the last period that has no gap, or None if no second can be restored."""
        changes = {each.first_s for each in self._stretches}
        changes |= {int(each.end_ms) // 1000 + 1 for each in self._stretches if each.end_ms < math.inf}
        for generation in (each for own in self._generations.values() for each in own):
            changes |= {int(time_s) + 1 for time_s in (generation.start_s, generation.end_s) if time_s < math.inf}
        latest_first = dropwhile(lambda second: not self.has_second(second), sorted(changes, reverse=True))
        return min(takewhile(self.has_second, latest_first), default=None)


def _assign_slots(primaries: Sequence[Stretch]) -> tuple[list[tuple[Stretch, int]], int]:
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
