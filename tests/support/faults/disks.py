"""A small file system that a test can fill up. Requires root."""

import errno
import subprocess
from pathlib import Path
from typing import Self

from tests.support.closing import ClosedOnExit

_SIZE = "16m"


class SmallDisk(ClosedOnExit):
    """A tmpfs that is mounted on the new directory `path` inside a `with` block."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._ballast = path / "ballast"

    def __enter__(self) -> Self:
        self._path.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={_SIZE}", "tmpfs", self._path], check=True)
        return self

    def fill(self) -> None:
        """Take all free space."""
        with self._ballast.open("ab", buffering=0) as ballast:
            try:
                while True:
                    ballast.write(bytes(1 << 20))
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise

    def free(self) -> None:
        """Undo `fill`."""
        self._ballast.unlink()

    def close(self) -> None:
        """Unmount the file system, which deletes its files."""
        subprocess.run(["umount", "--lazy", self._path], check=True)
