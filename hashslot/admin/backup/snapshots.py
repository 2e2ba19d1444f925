"""Take a snapshot of each primary of a cluster, or of a standalone server. Performs I/O.

The shards take their snapshots at slightly different moments, so a key that moved in between could be in none. This
therefore fails unless every slot stays with the same primary, in the same config epoch, from before the first snapshot
until after the last.
"""

import tempfile
import time
from collections.abc import Callable, Mapping
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from functools import partial
from pathlib import Path

from hashslot.admin.backup.changes import ChangedKeys
from hashslot.admin.backup.download import SnapshotDownload
from hashslot.admin.backup.dumps import ReplyRoom, ScanDownload
from hashslot.admin.backup.past import format_time
from hashslot.admin.backup.shard_file import ShardFile
from hashslot.admin.backup.source import RestoreSource
from hashslot.admin.byte_progress import show_progress
from hashslot.admin.remote.connection import AdminError
from hashslot.admin.remote.primaries import Primaries, find_unsettled_slots
from hashslot.health.checks import format_slots
from hashslot.health.observed import ObservedCluster

WATCH_INTERVAL_S = 1.0


def take_snapshot(
    primaries: Primaries, scratch: Path, *, room: ReplyRoom | None = None, changes: ChangedKeys | None = None
) -> RestoreSource:
    """Return the data of `primaries`, in new files under `scratch`. `changes` then receives their later writes.

    It is read with SCAN and DUMP if there is a `room`.

    Raises: ReplicationRefused, or another AdminError if a server fails or a slot moves; OSError.
    """

    def receive(download: SnapshotDownload | ScanDownload, path: Path) -> None:
        """Write the snapshot of `download` to `path`, and begin to collect the later changes."""
        with path.open("wb") as file:
            position = download.run(file)
        if changes is not None and isinstance(download, SnapshotDownload) and position is not None:
            changes.follow(download, position, path)

    primaries.require_settled()
    directory, options, started_s = Path(tempfile.mkdtemp(dir=scratch)), primaries.connect_options, time.time()
    files, jobs = [], dict[SnapshotDownload | ScanDownload, Callable[[], None]]()
    for number, owner in enumerate(primaries.list_owners(), 1):
        name = f"the snapshot of {owner.host}"
        files.append(ShardFile(directory / f"shard-{number}.rdb", primaries.list_slot_ranges(owner), name))
        download = (
            ScanDownload(owner.host, options, room) if room else SnapshotDownload(owner, options, follows=bool(changes))
        )
        jobs[download] = partial(receive, download, files[-1].path)
    receive_snapshots(primaries, jobs)
    source = RestoreSource(files, "a server", format_time(started_s), is_whole=True)
    source.omissions = [text for each in jobs if isinstance(each, ScanDownload) for text in each.omissions]
    return source


def receive_snapshots[T](primaries: Primaries, jobs: Mapping[SnapshotDownload | ScanDownload, Callable[[], T]]) -> list[T]:
    """Run the `jobs` in parallel, each of which runs its download from one of `primaries`, and return their results.

    Raises: AdminError if a server fails or a slot moves; OSError.
    """
    cluster = primaries.cluster
    before, reported_bytes = cluster.observed if cluster else None, 0
    with ThreadPoolExecutor(len(jobs)) as pool, show_progress("Receiving", None) as advance:
        try:
            futures = [pool.submit(job) for job in jobs.values()]
            is_receiving = True
            while is_receiving:
                done, running = wait(futures, WATCH_INTERVAL_S, FIRST_EXCEPTION)
                for future in done:
                    future.result()
                is_receiving, received_bytes = bool(running), sum(download.size for download in jobs)
                advance(received_bytes - reported_bytes)
                reported_bytes = received_bytes
                if cluster and before and (change := find_change(before, cluster.refresh())):
                    raise AdminError(f"the cluster changed during the backup: {change}. Run this command again")
        except BaseException:
            for download in jobs:
                download.cancelled.set()
            raise
    for owner in primaries.list_owners():
        owner.execute("DBSIZE")  # A synchronous primary answers only if it is current, and its data is committed.
    return [future.result() for future in futures]


def find_change(before: ObservedCluster, now: ObservedCluster) -> str:
    """Return why a key may have changed its primary between the observations `before` and `now`, or ""."""
    if moved := [slot for slot, (old, new) in enumerate(zip(before.owners, now.owners, strict=True)) if old != new]:
        return f"the owner of {format_slots(moved)} is no longer the same"
    for node, slots in before.slots.items():
        if slots and before.members[node].entry.config_epoch != now.members[node].entry.config_epoch:
            return f"{now.display_name(node)} has a new config epoch, as after a migration or a failover"
    return find_unsettled_slots(now)
