"""The input of a restore: the directory of a backup, or plain RDB files. Performs I/O: reads files."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Sequence
from pathlib import Path

from hashslot.admin.backup.manifest import MANIFEST_NAME, BackupManifest, decode_manifest
from hashslot.admin.backup.shard_file import ALL_SLOTS, ShardFile, compute_sha256
from hashslot.admin.byte_progress import Advance, show_progress
from hashslot.admin.connection import AdminError
from hashslot.formats.aof_files import list_later_aof_files
from hashslot.node.persistence.raw_values import KeyBatch

AOF_ADVICE = (
    "To load a whole AOF, start `hashslot node --appendonly yes --dir DIR` with a copy of it in DIR/appendonlydir, "
    "and back up that node"
)


class RestoreSource:
    """The files at `paths`, whose sizes and checksums have been compared with their manifest, if they have one.

    Attributes:
        size: The bytes of all files.
        fingerprint: Identifies the contents of the files.
    """

    def __init__(self, paths: Sequence[Path]) -> None:
        """Check the files to restore from. `paths` names one backup directory, or any number of RDB files.

        Raises: AdminError if a file is missing or unreadable, or differs from the backup's manifest.
        """
        try:
            self.manifest = _read_manifest(paths[0]) if len(paths) == 1 and paths[0].is_dir() else None
            if self.manifest is None:
                self.files = [ShardFile(path, ALL_SLOTS) for path in paths]
            else:
                self.files = [ShardFile(paths[0] / shard.file, shard.slots) for shard in self.manifest.shards]
            for file in self.files:
                if not file.path.is_file():
                    state = "is not a regular file" if file.path.exists() else "is missing"
                    raise AdminError(f"{file.path} {state}. Give one complete backup, or any number of RDB files")
                if later := list_later_aof_files(file.path):
                    raise AdminError(
                        f"{file.path} is only the start of an AOF, whose later writes are in {later[0].name}. {AOF_ADVICE}"
                    )
            self.size = sum(file.path.stat().st_size for file in self.files)
            with show_progress("Computing checksums", self.size) as advance:
                digests = [compute_sha256(file.path, advance) for file in self.files]
            self._compare_checksums(digests)
        except OSError as error:
            raise AdminError(f"{error.filename or paths[0]} cannot be read: {error.strerror or error}") from None
        self.fingerprint = hashlib.sha256(" ".join(digests).encode()).hexdigest()

    @property
    def has_unique_keys(self) -> bool:
        """Whether each key is certain to be in only one file, as in a backup with a manifest or a single RDB file."""
        return self.manifest is not None or len(self.files) == 1

    @property
    def key_count(self) -> int:
        """The number of keys, once `read_batches` has ended."""
        return sum(file.key_counts.total() for file in self.files)

    def _compare_checksums(self, digests: list[str]) -> None:
        """Raise AdminError unless the files, whose checksums are `digests`, are those that the manifest describes."""
        if self.manifest is None:
            return
        names = {shard.sha256: shard.file for shard in self.manifest.shards}
        for file, shard, digest in zip(self.files, self.manifest.shards, digests, strict=True):
            if digest == shard.sha256:
                continue
            if digest in names:
                raise AdminError(f"{file.path} has the contents of {names[digest]}: give the files their original names")
            size = file.path.stat().st_size
            fault = "has the wrong checksum" if size == shard.size else f"has {size:,} bytes instead of {shard.size:,}"
            raise AdminError(f"{file.path} {fault}: it is damaged, or from another backup. Use another copy")

    def read_batches(self, advance: Advance) -> Iterator[KeyBatch]:
        """Yield the keys of all source files in batches, reporting progress to `advance`.

        Raises: AdminError if a file is invalid, or its key counts differ from those in the backup's manifest.
        """
        for index, file in enumerate(self.files):
            yield from file.read_batches(advance)
            if self.manifest is not None and dict(file.key_counts) != self.manifest.shards[index].keys:
                raise AdminError(f"{file.path} does not have the keys that {MANIFEST_NAME} counts. Use another copy")


def _read_manifest(directory: Path) -> BackupManifest:
    """Return the manifest in `directory`. Raises: AdminError if it is missing or invalid; OSError."""
    path = directory / MANIFEST_NAME
    if not path.exists():
        if any(directory.glob("*.manifest")):
            raise AdminError(f"{directory} holds an AOF, not a backup. {AOF_ADVICE}")
        if any(directory.glob("*/*.manifest")):
            raise AdminError(f"{directory} is not a backup, and its AOF may be newer than any RDB file in it. {AOF_ADVICE}")
        raise AdminError(
            f"{directory} is not a complete backup: it has no {MANIFEST_NAME}. To load RDB files, name each one"
        )
    try:
        return decode_manifest(path.read_bytes())
    except ValueError as error:
        raise AdminError(f"{path} cannot be used: {error}") from None
