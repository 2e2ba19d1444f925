"""Set a node's files aside before a full sync replaces writes that no other node may have. Performs I/O: files.

The copy is a directory of hard links, so it costs no time. Only the latest copy is kept. It shares `discarded/` with
the sets of keys that nodes have saved (`migration/discard_files.py`), which it leaves alone.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from hashslot.node.base.logs import log
from hashslot.node.settings.config import Config

DIRECTORY_NAME = "discarded"
SETS_SUFFIX = ".slots"
"""Ends the names of the subdirectories that hold discarded sets."""


def set_files_aside(config: Config, offset: int) -> None:
    """Warn that the data up to the replication `offset` is about to be discarded, and keep its AOF and RDB files."""
    directory = Path(config.dir)
    copy, unfinished = directory / DIRECTORY_NAME, directory / f"{DIRECTORY_NAME}.tmp"
    aof_files = sorted((directory / config.appenddirname).glob(f"{config.appendfilename}.*"))
    files = [path for path in (directory / config.dbfilename, *aof_files) if path.is_file()]
    outcome = "It has no files to keep."
    try:
        if files:
            shutil.rmtree(unfinished, ignore_errors=True)
            for path in files:
                link = unfinished / path.relative_to(directory)
                link.parent.mkdir(parents=True, exist_ok=True)
                os.link(path, link)
            _replace_copy(copy, unfinished)
            outcome = f"Its files are kept in {copy.absolute()}: start a standalone node on a copy of that to read them."
    except OSError as error:
        outcome = f"Its files cannot be kept in {copy.absolute()}: {error.strerror}."
    log.warning(
        "A full sync will replace this node's data (offset %d), which may have writes that its primary lacks. %s",
        offset,
        outcome,
    )


def has_files_set_aside(config: Config) -> bool:
    """Return whether `set_files_aside` has kept files that have not been deleted since."""
    copy = os.path.join(config.dir, DIRECTORY_NAME)
    return any(os.path.exists(os.path.join(copy, name)) for name in (config.dbfilename, config.appenddirname))


def _replace_copy(copy: Path, unfinished: Path) -> None:
    """Replace the contents of the directory `copy` with those of `unfinished`, and remove `unfinished`.

    Subdirectories of `copy` whose names end in `SETS_SUFFIX` are kept.

    Raises: OSError if a file cannot be moved or deleted.
    """
    copy.mkdir(exist_ok=True)
    for path in list(copy.iterdir()):
        if not path.is_dir():
            path.unlink()
        elif not path.name.endswith(SETS_SUFFIX):
            shutil.rmtree(path)
    for path in list(unfinished.iterdir()):
        path.rename(copy / path.name)
    unfinished.rmdir()
