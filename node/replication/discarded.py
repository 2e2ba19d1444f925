"""Set a node's files aside before a sync replaces data that no other node may have. Performs I/O: files.

The copy consists of hard links, so it costs no time. The latest one is in `discarded/` itself, and those before it are in
its subdirectories `earlier-1`, `earlier-2` and so on. Each may be the only copy of some writes, so the node deletes none.
A copy has the empty file `lost-writes` if the shard has gone on without writes in it that may have been acknowledged.
`discarded/` also has the sets of keys that nodes have saved (`migration/discard_files.py`).
"""

import os
import shutil
from pathlib import Path

from hashslot.node.base.files import fsync_directory, sync_path
from hashslot.node.base.logs import log
from hashslot.node.settings.config import Config

DIRECTORY_NAME = "discarded"
SETS_SUFFIX = ".slots"
"""Ends the names of the subdirectories that hold discarded sets."""
_EARLIER_PREFIX = "earlier-"
_LOST_WRITES_MARKER = "lost-writes"


def set_files_aside(config: Config, offset: int, *, has_lost_writes: bool = False) -> None:
    """Warn that the data up to the replication `offset` is about to be discarded, and keep its AOF and RDB files.

    `has_lost_writes` says that the primary is known to lack some of its writes, and that those may have been acknowledged.
    """
    writes = "acknowledged writes" if has_lost_writes else "writes"
    reason = f"A full sync will replace this node's data (offset {offset}), which may have {writes} that its primary lacks."
    keep_files(config, reason, has_lost_writes=has_lost_writes)


def keep_files(config: Config, reason: str, *, has_lost_writes: bool = False) -> None:
    """Keep the node's AOF and RDB files in `discarded/`, and log that after the sentence `reason`."""
    directory = Path(config.dir)
    copy, unfinished = directory / DIRECTORY_NAME, directory / f"{DIRECTORY_NAME}.tmp"
    aof_files = sorted((directory / config.appenddirname).glob(f"{config.appendfilename}.*"))
    files = [path for path in (directory / config.dbfilename, *aof_files) if path.is_file()]
    outcome = "It has no files to keep."
    try:
        if files:
            shutil.rmtree(unfinished, ignore_errors=True)
            for path in files:
                _link_or_copy(path, unfinished / path.relative_to(directory))
            if has_lost_writes:
                (unfinished / _LOST_WRITES_MARKER).touch()
            _make_way(config, copy)
            _move_entries(list(unfinished.iterdir()), copy)
            unfinished.rmdir()
            outcome = f"Its files are kept in {copy.absolute()}: start a standalone node on a copy of that to read them."
    except OSError as error:
        outcome = f"Its files cannot be kept in {copy.absolute()}: {error.strerror}."
    log.warning("%s %s", reason, outcome)


def has_files_set_aside(config: Config) -> bool:
    """Return whether `keep_files` has kept files that have not been deleted since."""
    return bool(_list_kept_copies(config))


def has_lost_writes_set_aside(config: Config) -> bool:
    """Return whether any of those files may have acknowledged writes that the shard has gone on without."""
    return any(os.path.exists(copy / _LOST_WRITES_MARKER) for copy in _list_kept_copies(config))


def _list_kept_copies(config: Config) -> list[Path]:
    """Return `discarded/` and its subdirectories for earlier copies, as far as they have data files."""
    latest = Path(config.dir, DIRECTORY_NAME)
    copies = [latest, *_list_earlier_copies(latest)] if os.path.isdir(latest) else []
    return [copy for copy in copies if _list_data_files(config, copy)]


def _list_data_files(config: Config, copy: Path) -> list[Path]:
    """Return those of the RDB file and the AOF's directory that exist in the directory `copy`."""
    return [copy / name for name in (config.dbfilename, config.appenddirname) if os.path.exists(copy / name)]


def _list_earlier_copies(copy: Path) -> list[Path]:
    """Return the subdirectories of `copy` that hold earlier copies."""
    return [path for path in copy.glob(f"{_EARLIER_PREFIX}*") if path.name.removeprefix(_EARLIER_PREFIX).isdecimal()]


def _link_or_copy(path: Path, link: Path) -> None:
    """Make `link` a hard link to the file `path` or, on a file system without those, a copy. Raises: OSError."""
    link.parent.mkdir(parents=True, exist_ok=True)
    try:
        os.link(path, link)
    except OSError:
        shutil.copy(path, link)
        sync_path(link)


def _make_way(config: Config, copy: Path) -> None:
    """Move the data files in the directory `copy`, if any, to a subdirectory with the next number. Raises: OSError."""
    markers = list(copy.glob(_LOST_WRITES_MARKER))
    if latest := _list_data_files(config, copy):
        numbers = [int(path.name.removeprefix(_EARLIER_PREFIX)) for path in _list_earlier_copies(copy)]
        _move_entries([*latest, *markers], copy / f"{_EARLIER_PREFIX}{max(numbers, default=0) + 1}")
    elif markers:
        markers[0].unlink()  # The operator has removed its files.


def _move_entries(paths: list[Path], directory: Path) -> None:
    """Durably move the files and directories at `paths` into `directory`, which need not exist. Raises: OSError."""
    directory.mkdir(exist_ok=True)
    for path in paths:
        if path.is_dir():
            fsync_directory(path)
        path.rename(directory / path.name)
    fsync_directory(directory)
    fsync_directory(directory.parent)
