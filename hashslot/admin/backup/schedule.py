"""Keep a series of backups, in subdirectories that are named after their times. Performs I/O: files."""

import re
import shutil
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from hashslot.admin.backup.manifest import MANIFEST_NAME, decode_manifest
from hashslot.admin.remote.connection import AdminError
from hashslot.client.waiting import poll, wait_until
from hashslot.formats.printing import echo
from hashslot.node.base.files import write_atomically

_NAME_FORMAT, _NAME_PATTERN = "%Y-%m-%dT%H%M%SZ", f"????-??-??T{'[0-9]' * 6}Z"
_OWN_FILE = re.compile(r"shard-\d+\.rdb(\.part)?|manifest\.json(\.\w+\.tmp)?")
_METRICS_NAME = "backup.prom"
"""The time of the last backup, for node_exporter's textfile collector."""
_RETRY_S = 300


def add_backup(root: Path, keep: int, create: Callable[[Path], None]) -> None:
    """Let `create` make a backup in `root`, and only then delete all but the last `keep`. Raises: AdminError."""
    start_s = time.time()
    create(new := root / time.strftime(_NAME_FORMAT, time.gmtime(start_s)))
    try:
        write_atomically(root / _METRICS_NAME, b"hashslot_backup_timestamp_seconds %d\n" % start_s)
        older = sorted((path for path in root.glob(_NAME_PATTERN) if path < new and _is_backup(path)), reverse=True)
        kept = [path for path in older if (path / MANIFEST_NAME).exists()][: keep - 1]
        for path in (path for path in older if path not in kept):
            (path / MANIFEST_NAME).unlink(missing_ok=True)  # A part of a backup must not pass for a whole one.
            shutil.rmtree(path)
            echo(f"Deleted {path}.")
    except OSError as error:
        raise AdminError(f"the backup is complete, but {root} cannot be cleaned up: {error}") from None


def _is_backup(directory: Path) -> bool:
    """Return whether `directory` has a backup or its remains, and nothing else. If not, print that it is kept."""
    with suppress(OSError, ValueError):
        if (directory / MANIFEST_NAME).exists():
            decode_manifest((directory / MANIFEST_NAME).read_bytes())
        if not directory.is_symlink() and all(
            path.is_file() and _OWN_FILE.fullmatch(path.name) for path in directory.iterdir()
        ):
            return True
    echo(f"Keeping {directory}, which is no backup or has other files too.")
    return False


def repeat_backups(root: Path, interval_s: float, add: Callable[[], None]) -> None:
    """Call `add` whenever the last backup in `root` is `interval_s` old, so that a restart does not make another."""
    metrics = root / _METRICS_NAME
    for _ in poll(interval_s=min(interval_s, _RETRY_S)):
        wait_until(lambda: not metrics.exists() or abs(time.time() - metrics.stat().st_mtime) >= interval_s, interval_s=1)
        try:
            add()
        except AdminError as error:
            echo(f"{error} Trying again soon.", err=True)
