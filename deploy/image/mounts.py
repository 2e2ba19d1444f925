"""What is mounted into the container, and which directories hold a server's data. Performs I/O: reads files."""

import re
from collections.abc import Iterable
from pathlib import Path

OFFICIAL_DIRECTORY = Path("/data")
BITNAMI_DIRECTORY = Path("/bitnami/redis/data")
BITNAMI_VALKEY_DIRECTORY = Path("/bitnami/valkey/data")
BITNAMI_DIRECTORIES = (BITNAMI_DIRECTORY, BITNAMI_VALKEY_DIRECTORY)
DATA_DIRECTORIES = (*BITNAMI_DIRECTORIES, OFFICIAL_DIRECTORY, Path("/var/lib/redis-stack"))
"""The directories in which the images of one server keep their data."""
_SYSTEM_MOUNT = re.compile(r"/|/(proc|sys|dev)(/.*)?|/etc/(hosts|hostname|resolv\.conf)")
_ANONYMOUS_VOLUME = re.compile(r".*/volumes/[0-9a-f]{64}(/_data)?")


def parse_mounts(mountinfo: str) -> list[Path]:
    """Return the paths at which the user has mounted something. `mountinfo` is the text of /proc/self/mountinfo.

    The anonymous volume that the image itself declares does not count, and neither does an empty file system in memory.
    """
    mounts = []
    for line in mountinfo.split("\n"):
        if not line:
            continue
        source, target = line.split(" ")[3:5]
        is_own_volume = Path(target) == OFFICIAL_DIRECTORY and _ANONYMOUS_VOLUME.fullmatch(source)
        is_scratch_space = source == "/" and " - tmpfs " in line and " rw" in line.partition(" - ")[0]
        if not (is_own_volume or is_scratch_space or _SYSTEM_MOUNT.fullmatch(target)):
            mounts.append(Path(re.sub(r"\\([0-7]{3})", lambda escape: chr(int(escape[1], 8)), target)))
    return mounts


def read_mounts() -> list[Path]:
    """Return the paths at which the user has mounted something into this container."""
    try:
        return parse_mounts(Path("/proc/self/mountinfo").read_text(encoding="utf-8", errors="surrogateescape"))
    except OSError:
        return []


def is_mounted(path: Path, mounts: Iterable[Path]) -> bool:
    """Return whether `path` is one of `mounts`, or is inside one."""
    return any(map(path.is_relative_to, mounts))


def list_entries(directory: Path) -> list[Path]:
    """Return the entries of `directory`, or none if it is no directory that this process can read."""
    try:
        return sorted(entry for entry in directory.iterdir() if entry.name != "lost+found")
    except OSError:
        return []


def has_aof(directory: Path) -> bool:
    """Return whether `directory` has an append-only file."""
    return any(entry.suffix == ".aof" or entry.name == "appendonlydir" for entry in list_entries(directory))


def has_data(directory: Path) -> bool:
    """Return whether `directory` has a snapshot or an append-only file."""
    return has_aof(directory) or any(entry.suffix == ".rdb" for entry in list_entries(directory))
