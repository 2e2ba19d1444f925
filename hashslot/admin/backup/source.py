"""The input of a restore: a backup, or other RDB files. Performs I/O: reads files."""

import hashlib
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import batched
from pathlib import Path

from hashslot.admin.backup.manifest import MANIFEST_NAME, BackupManifest, decode_manifest
from hashslot.admin.backup.selection import KeyName, KeySelection, iter_names
from hashslot.admin.backup.shard_file import ALL_SLOTS, ShardFile, compute_sha256
from hashslot.admin.byte_progress import Advance, show_progress
from hashslot.admin.remote.connection import AdminError
from hashslot.cluster.slots import key_slot
from hashslot.formats.aof_files import list_later_aof_files
from hashslot.node.persistence.raw_values import KeyBatch, RawValue, list_batch_records
from hashslot.node.persistence.records import KeyRecord

AOF_ADVICE = "To load a whole AOF, give its directory"
_SIMULTANEOUS_FILES = 8


class RestoreSource:
    """The RDB `files` to restore.

    Attributes:
        fingerprint: Identifies the data, so that a repeated restore can continue.
        time: When all data is from, or "" if that is unknown.
        is_whole: Whether the files are known to be those of one server or cluster, and to have all its slots.
        manifest: That of a backup.
        shared_slots: The slots in which a key may be in several of those files. The first copy counts.
        selection: The keys that `read_batches` yields.
        omissions: What its server has, and the files lack.
        size: The bytes of all files.
    """

    def __init__(self, files: Sequence[ShardFile], fingerprint: str, time: str = "", *, is_whole: bool = False) -> None:
        self.files, self.fingerprint, self.time, self.is_whole = files, fingerprint, time, is_whole
        self.manifest: BackupManifest | None = None
        self.shared_slots: set[int] = set()
        self.selection = KeySelection()
        self.omissions: list[str] = []
        self.size = sum(file.path.stat().st_size for file in files)

    def read_batches(self, advance: Advance) -> Iterator[KeyBatch]:
        """Yield the selected keys of `read_all`, with their new names."""
        return self.selection.apply(self.read_all(advance))

    def read_all(self, advance: Advance) -> Iterator[KeyBatch]:
        """Yield the keys of all source files in batches, reporting progress to `advance`.

        Raises: AdminError if a file is invalid, or its key counts differ from those in the backup's manifest.
        """
        if self.manifest is not None:  # No key is in two files, so their order does not matter.
            shards = zip(self.files, self.manifest.shards, strict=True)
            for group in batched(shards, _SIMULTANEOUS_FILES, strict=False):
                yield from merge_batches(_read_counted(file, shard.keys, advance) for file, shard in group)
            return
        seen: set[KeyName] = set()
        for file in self.files:
            for batch in file.read_batches(advance):
                yield self._drop_later_copies(batch, seen) if self.shared_slots else batch

    def _drop_later_copies(self, batch: KeyBatch, seen: set[KeyName]) -> KeyBatch:
        """Return `batch` without the keys in `seen`, and add its keys of `shared_slots` to those."""
        unseen: KeyBatch = [record for record in list_batch_records(batch) if (record.db, record.key) not in seen]
        seen.update(name for name in iter_names(unseen) if key_slot(name[1]) in self.shared_slots)
        return unseen


def _read_counted(file: ShardFile, key_counts: Mapping[int, int], advance: Advance) -> Iterator[KeyBatch]:
    """Yield the batches of a backup's `file`. Raises: AdminError if it is invalid, or does not have `key_counts`."""
    yield from file.read_batches(advance)
    if dict(file.key_counts) != key_counts:
        raise AdminError(f"{file.path} does not have the keys that {MANIFEST_NAME} counts. Use another copy")


def merge_batches(files: Iterable[Iterator[KeyBatch]]) -> Iterator[KeyBatch]:
    """Yield batches that join one of each of `files`, so that the shards of a target can take them at the same time.

    A file that is in the middle of a value keeps its turn. So only one value at a time is buffered, or written in pieces.
    """
    turns, lacks_pieces = deque(files), False
    while turns:
        merged: KeyBatch = []
        for _ in range(len(turns)):
            if (batch := next(turns[0], None)) is None:
                turns.popleft()
                continue
            merged += batch
            for record in batch:
                if isinstance(record, KeyRecord) and isinstance(value := record.value, RawValue):
                    lacks_pieces = (lacks_pieces and value.is_first) or not value.is_last
            if lacks_pieces or not batch:
                break
            turns.rotate(-1)
        yield merged


def open_rdb_files(paths: Sequence[Path]) -> RestoreSource:
    """Check one backup directory, or any number of RDB files. Raises: AdminError; OSError."""
    manifest = read_manifest(paths[0]) if len(paths) == 1 and paths[0].is_dir() else None
    if manifest is None:
        files = [ShardFile(path, ALL_SLOTS) for path in paths]
    else:
        files = [ShardFile(paths[0] / shard.file, shard.slots) for shard in manifest.shards]
    for file in files:
        if not file.path.is_file():
            state = "is not a regular file" if file.path.exists() else "is missing"
            raise AdminError(f"{file.path} {state}. Give one complete backup, or any number of RDB files")
        if later := list_later_aof_files(file.path):
            raise AdminError(
                f"{file.path} is only the start of an AOF, whose later writes are in {later[0].name}. {AOF_ADVICE}"
            )
    with show_progress("Computing checksums", sum(file.path.stat().st_size for file in files)) as advance:
        digests = [compute_sha256(file.path, advance) for file in files]
    fingerprint = hashlib.sha256(" ".join(digests).encode()).hexdigest()
    if manifest is None:
        return RestoreSource(files, fingerprint)
    _compare_checksums(manifest, files, digests)
    source = RestoreSource(files, fingerprint, min(shard.snapshot_time for shard in manifest.shards), is_whole=True)
    source.manifest = manifest
    return source


def _compare_checksums(manifest: BackupManifest, files: Sequence[ShardFile], digests: list[str]) -> None:
    """Raise AdminError unless the `files`, whose checksums are `digests`, are those that `manifest` describes."""
    names = {shard.sha256: shard.file for shard in manifest.shards}
    for file, shard, digest in zip(files, manifest.shards, digests, strict=True):
        if digest == shard.sha256:
            continue
        if digest in names:
            raise AdminError(f"{file.path} has the contents of {names[digest]}: give the files their original names")
        size = file.path.stat().st_size
        fault = "has the wrong checksum" if size == shard.size else f"has {size:,} bytes instead of {shard.size:,}"
        raise AdminError(f"{file.path} {fault}: it is damaged, or from another backup. Use another copy")


def read_manifest(directory: Path) -> BackupManifest:
    """Return the manifest in `directory`. Raises: AdminError if it is missing or invalid; OSError."""
    path = directory / MANIFEST_NAME
    if not path.exists():
        if backups := sorted(str(each.parent) for each in directory.glob(f"*/{MANIFEST_NAME}")):
            raise AdminError(f"{directory} is a directory of backups. Name one of them: {', '.join(backups)}")
        raise AdminError(
            f"{directory} is not a complete backup: it has no {MANIFEST_NAME}. To load RDB files, name each one"
        )
    try:
        return decode_manifest(path.read_bytes())
    except ValueError as error:
        raise AdminError(f"{path} cannot be used: {error}") from None
