"""Open the files that a user has named as the source of a restore, and replay those that are AOFs. Performs I/O: files."""

import hashlib
import math
import re
import time
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path

from hashslot.admin import display
from hashslot.admin.backup.manifest import MANIFEST_NAME
from hashslot.admin.backup.past import ClusterPast, ShardPast, find_aof_directories, format_time, has_roles
from hashslot.admin.backup.replay import find_lengths, replay_aof
from hashslot.admin.backup.shard_file import ShardFile
from hashslot.admin.backup.source import RestoreSource, open_rdb_files
from hashslot.admin.remote.connection import AdminError
from hashslot.admin.remote.primaries import Primaries
from hashslot.client.waiting import wait_until
from hashslot.cluster import slotmap
from hashslot.cluster.slots import slots_to_ranges
from hashslot.formats.aof_files import list_aof_files
from hashslot.node.aof.file_format import HEADER_BYTES, CorruptAofError, find_first_position
from hashslot.node.aof.retained_files import read_creation_time_s
from hashslot.node.aof.verified_file import open_verified_files

_AOF_PART = re.compile(r".*\.\d+\.(base|incr)\.aof")
_RECORD_DELAY_S = 3
"""How long a running node may take to record that a second has begun."""


def open_files(paths: Sequence[Path], until_s: int | None, scratch: Path, target: Primaries | None = None) -> RestoreSource:
    """Check the backup or the RDB files at `paths`, or replay the AOFs there up to the second `until_s`.

    `scratch` is a directory for temporary files.

    Raises: AdminError if a file is missing, unreadable or damaged, or the files lack that second, or are `target` itself.
    """
    try:
        is_backup = len(paths) == 1 and (paths[0] / MANIFEST_NAME).exists()
        found = {path: _find_aofs(path) for path in paths}
        if not is_backup and all(found.values()):
            shards, recent_ms = _list_shards(found, until_s), (time.time() - _RECORD_DELAY_S) * 1000
            if target is not None and until_s is None:  # Only a running primary's record is recent.
                records = [shard.stretch.record for shard in shards if shard.stretch]
                target.require_other_than(record.node for record in records if (record.end_ms or 0) > recent_ms)
            return replay_shards(shards, until_s, scratch)
        if until_s is not None:
            raise AdminError(
                "--until needs the directory of a cluster that keeps its data, or those of its nodes, but "
                f"{min(paths, key=found.__getitem__)} has no AOF. If the shell has expanded a pattern, put that in quotes"
            )
        return open_rdb_files(paths)
    except OSError as error:
        raise AdminError(f"{error.filename or paths[0]} cannot be read: {error.strerror or error}") from None


def _find_aofs(path: Path) -> list[Path]:
    """Return the AOF directories at `path`, or else the single files of Redis 6."""
    files = [path] if path.is_file() else path.glob("*.aof")
    singles = [file.resolve() for file in files if file.suffix == ".aof" and not _AOF_PART.fullmatch(file.name)]
    return find_aof_directories([path]) or [file for file in singles if not any(file.parent.glob("*.manifest"))]


def _list_shards(found: Mapping[Path, Sequence[Path]], until_s: int | None) -> list[ShardPast]:
    """Return the shards of the second `until_s` among the AOFs that were `found` at each path. Raises: AdminError."""
    aofs = sorted({aof for each in found.values() for aof in each})
    if any(map(has_roles, aofs)):
        return ClusterPast(aofs).list_shards(math.inf) if until_s is None else list_past_shards(aofs, until_s)
    if len(aofs) > (len(found) if until_s is None else 1):
        raise AdminError(
            "these nodes have not recorded when each was a primary, as a cluster of hashslot does with aof-retention. "
            "Name the directory of each primary, without --until"
        )
    return [_open_plain_aof(aof, is_named=until_s is not None or aof in map(Path.resolve, found)) for aof in aofs]


def list_past_shards(aofs: Sequence[Path], time_s: int) -> list[ShardPast]:
    """Return the files of the second `time_s`, once running nodes have recorded that it has begun. Raises: AdminError."""
    if (delay_s := time_s + _RECORD_DELAY_S - time.time()) > 0:
        wait_until(lambda: ClusterPast(aofs).has_second(time_s), delay_s)
    return ClusterPast(aofs).list_shards(time_s)


def wait_for_earliest_s(aofs: Sequence[Path]) -> int | None:
    """Return the first second that the files have, if any. Nodes that have just started need a moment to record one."""
    return wait_until(lambda: ClusterPast(aofs).find_earliest_s(), _RECORD_DELAY_S)


def replay_shards(shards: Sequence[ShardPast], until_s: int | None, scratch: Path) -> RestoreSource:
    """Return the data that the `shards` had before the second `until_s`, or have now. Raises: AdminError; OSError."""
    by_files, paths = {shard.files: shard for shard in shards}, {}
    with ExitStack() as stack:
        # A running node may delete its files meanwhile.
        opened = {files: stack.enter_context(open_verified_files(files)) for files in by_files}
        cuts = {files: find_lengths(shard, opened[files], until_s) for files, shard in by_files.items()}
        if not any(reaches_second for _, reaches_second in cuts.values()):
            raise AdminError(
                f"nothing shows that {shards[0].location} reaches that time: it may be an old copy. "
                "Give an earlier time, or omit --until to restore all that it has"
            )
        for files, shard in by_files.items():
            display.print_line(f"Replaying {shard.location}.")
            paths[files] = replay_aof(opened[files], cuts[files][0], scratch, is_member=shard.stretch is not None)
    rdb_files, seen_slots, shared_slots = [], 0, 0
    for shard in shards:
        rdb_files.append(ShardFile(paths[shard.files], slots_to_ranges(slotmap.bits_to_slots(shard.slots))))
        shared_slots |= seen_slots & shard.slots if shard.stretch else 0
        seen_slots |= shard.slots
    moment = "" if until_s is None else format_time(until_s)
    digest = hashlib.sha256(repr([shard.location for shard in shards] if moment else cuts).encode()).hexdigest()
    is_whole = len(shards) == 1 or shards[0].stretch is not None
    source = RestoreSource(rdb_files, f"--until {moment} {digest}" if moment else digest, moment, is_whole=is_whole)
    if until_s is None and (ends_ms := [each.stretch.record.end_ms for each in shards if each.stretch]) and all(ends_ms):
        source.time = format_time(min(filter(None, ends_ms)) / 1000)
    source.shared_slots = set(slotmap.bits_to_slots(shared_slots))
    return source


def _open_plain_aof(aof: Path, *, is_named: bool) -> ShardPast:
    """Return the AOF of a server without records. Unless the user has named it, no snapshot beside it may be newer.

    A server leaves its AOF behind when that is turned off. Only hashslot marks it then, and a copy changes the files' times.

    Raises: AdminError; OSError.
    """
    try:
        files = tuple(list_aof_files(aof))
    except CorruptAofError as error:
        raise AdminError(f"the AOF in {aof} cannot be read: {error}") from None
    with files[-1].open("rb") as file:
        is_current = is_named or (find_first_position(file.read(HEADER_BYTES)) and not any(aof.glob("outdated.*")))
    for snapshot in () if is_current else aof.parent.glob("*.rdb"):
        if (saved_s := read_creation_time_s(snapshot)) >= read_creation_time_s(files[0]):
            raise AdminError(
                f"either {aof}, modified at {format_time(files[-1].stat().st_mtime)}, or {snapshot}, saved at "
                f"{format_time(saved_s)}, may lack writes. Name the first if appendonly was on, and else the second"
            )
    return ShardPast(aof, files, slotmap.ALL_SLOTS)
