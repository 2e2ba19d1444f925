"""Write the backup of a cluster or a standalone server. Performs I/O.

A backup is complete if and only if it has a manifest, which is written last.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from hashslot.admin import display
from hashslot.admin.backup.download import SnapshotDownload, SnapshotPosition
from hashslot.admin.backup.manifest import MANIFEST_NAME, BackupManifest, ShardBackup, encode_manifest
from hashslot.admin.backup.past import format_time
from hashslot.admin.backup.shard_file import ShardFile
from hashslot.admin.backup.snapshots import receive_snapshots
from hashslot.admin.byte_progress import Advance, show_progress
from hashslot.admin.discarded.discarded_sets import list_sets
from hashslot.admin.remote.connection import AdminConnection, AdminError
from hashslot.admin.remote.primaries import Primaries
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.client.replies import parse_info_fields
from hashslot.formats.quantities import format_bytes
from hashslot.health.restore_marker import MARKER_KEY
from hashslot.node.base.files import fsync_directory, open_descriptor, sync_file, write_atomically

_UNFINISHED_SUFFIX = ".part"
_PRIVATE_FILE, _PRIVATE_DIRECTORY = 0o600, 0o700


class _ShardJob:
    """The backup of the primary `owner` to the file at `path`."""

    def __init__(self, primaries: Primaries, owner: AdminConnection, path: Path) -> None:
        self.owner, self.path = owner, path
        self.unfinished_path = path.with_name(path.name + _UNFINISHED_SUFFIX)
        self.slots = primaries.list_slot_ranges(owner)
        self.download = SnapshotDownload(owner, primaries.connect_options)

    def receive(self, created: list[Path]) -> SnapshotPosition:
        """Download the snapshot to `unfinished_path`, append that path to `created`, and return the snapshot's position.

        Raises: AdminError or OSError.
        """
        with open(open_descriptor(self.unfinished_path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, _PRIVATE_FILE), "wb") as file:
            created.append(self.unfinished_path)
            position = self.download.run(file)
            file.flush()
            sync_file(file.fileno())
        return position

    def describe(self, position: SnapshotPosition, advance: Advance) -> ShardBackup:
        """Read the shard's downloaded RDB file, and return the entry that describes it in the backup's manifest.

        Raises: AdminError if the file is not valid.
        """
        file = ShardFile(self.unfinished_path, self.slots, f"the snapshot of {self.owner.host}")
        for _ in file.read_batches(advance):
            pass
        if file.foreign_keys:
            display.print_line(
                f"Warning: {self.owner.host} has {file.foreign_keys:,} keys that a restore will leave out, because they are "
                "outside its slots or belong to an unfinished restore."
            )
        return ShardBackup(
            file=self.path.name,
            size=self.download.size,
            sha256=self.download.digest.hexdigest(),
            slots=self.slots,
            keys=dict(sorted(file.key_counts.items())),
            address=str(self.owner.host),
            server=position.server,
            snapshot_time=format_time(int(file.get_aux_field(b"ctime") or 0)),
            replication_id=position.replication_id,
            replication_offset=position.offset,
        )


def create_backup(primaries: Primaries, directory: Path, *, allows_incomplete: bool = False) -> None:
    """Back up `primaries` into `directory`, and print the result. With `allows_incomplete`, they may be known to lack keys.

    Raises: AdminError, after deleting what it has written.
    """
    primaries.require_settled()
    owners = primaries.list_owners()
    shards = [_ShardJob(primaries, owner, directory / f"shard-{number}.rdb") for number, owner in enumerate(owners, 1)]
    _check_missing_data(primaries, allows_incomplete)
    try:
        with _fill_directory(directory) as created:
            positions = receive_snapshots(primaries, {shard.download: partial(shard.receive, created) for shard in shards})
            with show_progress("Checking", sum(shard.download.size for shard in shards)) as advance:
                entries = [shard.describe(position, advance) for shard, position in zip(shards, positions, strict=True)]
            for shard in shards:
                created.append(shard.path)
                shard.unfinished_path.rename(shard.path)
            fsync_directory(directory)
            created.append(directory / MANIFEST_NAME)
            manifest = BackupManifest(cluster=primaries.cluster is not None, shards=entries)
            write_atomically(directory / MANIFEST_NAME, encode_manifest(manifest), _PRIVATE_FILE)
            fsync_directory(directory.absolute().parent)
    except OSError as error:
        raise AdminError(f"cannot write to {directory}: {error.strerror or error}") from None
    for entry in entries:
        keys = sum(entry.keys.values())
        display.print_line(f"{entry.file}: {keys:,} keys of {entry.address} as of {entry.snapshot_time}")
    keys, size = sum(sum(entry.keys.values()) for entry in entries), sum(entry.size for entry in entries)
    display.print_line(f"The backup in {directory} is complete: {keys:,} keys, {format_bytes(size)}.")


def _check_missing_data(primaries: Primaries, allows_incomplete: bool) -> None:
    """Print a warning for each reason why the servers themselves may lack keys.

    Raises: AdminError if they are known to lack some, unless `allows_incomplete` is set.
    """
    gaps = []
    if primaries.cluster is not None:
        if _has_discarded_keys(primaries.cluster):
            gaps.append(
                "the cluster has discarded keys, which the backup will lack. "
                "See `list-discarded`, restore those that you need, and run `dismiss-discarded`"
            )
    elif parse_info_fields(primaries.connections[0].execute("INFO", "replication")).get("role") != "master":
        display.print_line(
            "Warning: this server is a replica, so the backup will lack the writes that it has not yet received."
        )
    if primaries.find_owner(MARKER_KEY).execute_many([("EXISTS", MARKER_KEY)]) == [1]:
        gaps.append("a restore into these servers has not finished. Repeat it")
    if gaps and not allows_incomplete:
        raise AdminError(f"{gaps[0]}. To back up only the keys that are served now, pass --allow-incomplete")
    for gap in gaps:
        display.print_line(f"Warning: {gap}.")


def _has_discarded_keys(cluster: RemoteCluster) -> bool:
    """Return whether a node that answers keeps discarded sets. INFO shows that to a user who may not list them."""
    listing = list_sets(cluster)
    unlisted = [node for node in listing.unlisted if cluster.observed.members[node].is_reachable]
    reports = cluster.execute_on_each(unlisted, [("INFO", "cluster")]).values()
    counts = [parse_info_fields(reply).get("cluster_discarded_sets", 0) for (reply,) in reports if isinstance(reply, bytes)]
    return bool(listing.sets) or any(map(int, counts))


@contextmanager
def _fill_directory(directory: Path) -> Iterator[list[Path]]:
    """Create the backup's `directory` if necessary, and yield a list to which the caller adds each file it creates.

    If the `with` block raises an exception, those files are deleted, the newest first.

    Raises: AdminError if the directory exists and is not empty; OSError.
    """
    is_new = not directory.exists()
    directory.mkdir(_PRIVATE_DIRECTORY, parents=True, exist_ok=True)
    if names := {path.name for path in directory.iterdir()} - {"lost+found"}:
        is_unfinished = any(name.endswith(_UNFINISHED_SUFFIX) for name in names)
        state = "holds an unfinished backup: delete it, or" if is_unfinished else "is not empty:"
        raise AdminError(f"{directory} {state} name a new directory")
    created: list[Path] = []
    try:
        yield created
    except BaseException:
        with suppress(OSError):
            for path in reversed(created):
                path.unlink(missing_ok=True)
            if is_new:
                directory.rmdir()
        raise
