"""Gives up root for a user who can use the container's data. Performs I/O: files and the process's user.

The image starts as root, as the official one does, because Docker creates the directory of a bind mount for root, and
another image's volume belongs to that image's user. Unlike the official image, this one changes the owner of no file, so the
previous image can still use the volume. It runs as the user who has the data instead.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from deploy.image.variables import warn

_DATA_FILE = re.compile(r".+\.(rdb|aof|lock)|appendonly.*|nodes.*\.conf|cluster\.json")


class SystemUser(NamedTuple):
    """A user and its primary group."""

    uid: int
    gid: int


IMAGE_USER = SystemUser(10001, 10001)


def get_owner(path: Path) -> SystemUser:
    """Return the owner of `path`. Raises: OSError if it does not exist."""
    status = path.stat()
    return SystemUser(status.st_uid, status.st_gid)


def list_needed_access(directory: Path | None, arguments: Sequence[str]) -> dict[Path, int]:
    """Return the `os.access` mode that a server needs for each of its files: its data, and what its `arguments` name."""
    needed = {Path(argument): os.R_OK for argument in arguments if os.path.isfile(argument)}
    if directory is not None and os.access(directory, os.R_OK):
        for entry in directory.iterdir():
            if _DATA_FILE.fullmatch(entry.name) and entry.exists():
                for path in (entry, *entry.glob("*")):
                    needed[path] = os.R_OK if path.suffix == ".rdb" else os.R_OK | os.W_OK
    return needed


def leave_root(directory: Path | None, arguments: Sequence[str], environ: Mapping[str, str]) -> None:
    """If this process is root's, switch to a user who can run a server with `arguments` and the data `directory`, if any.

    That is the image's user if possible, otherwise the owner of the data. If root's `directory` is the only obstacle, the
    image's user receives it. If no user can run the server, the process stays root's and warns.
    """
    if os.geteuid() != 0 or environ.get("SKIP_DROP_PRIVS"):
        return
    needed = list_needed_access(directory, arguments)
    owners = [get_owner(path) for path, mode in needed.items() if mode & os.W_OK or path.suffix == ".rdb"]
    try:
        may_take_directory = not environ.get("SKIP_FIX_PERMS") and not _find_denied(IMAGE_USER, needed)
        if directory is not None:
            existing = next(path for path in (directory.absolute(), *directory.absolute().parents) if path.exists())
            needed[existing] = os.R_OK | os.W_OK | os.X_OK
            owners.append(get_owner(existing))
        candidates = [user for user in dict.fromkeys([IMAGE_USER, *owners]) if user.uid != 0]
        user = next((user for user in candidates if not _find_denied(user, needed)), None)
    except OSError:  # Without CAP_SETUID, or in a user namespace that has only root.
        warn("Running as root, because the container may not change its user. Set `user: hashslot`.")
        return
    if user is None and may_take_directory and directory is not None and directory.exists() and not owners[-1].uid:
        with suppress(OSError):  # The file system may be read-only.
            os.chown(directory, *IMAGE_USER)
    if user is None and (denied := _find_denied(IMAGE_USER, needed)):
        warn(f"Running as root, because no other user can use {denied}. Give it to user {IMAGE_USER.uid} to change that.")
    else:
        become(user or IMAGE_USER)


def _find_denied(user: SystemUser, needed: Mapping[Path, int]) -> Path | None:
    """Return a path to which `user` lacks the `needed` access, or None. The kernel decides, since mounts have own rules.

    Raises: OSError if this process may not change its user.
    """
    os.setgroups([group for group in os.getgroups() if group])  # Keeps those of `group_add` and of Kubernetes's fsGroup.
    own_gid = os.getgid()
    try:
        os.setresgid(user.gid, user.gid, own_gid)
        os.setresuid(user.uid, user.uid, 0)
        return next((path for path, mode in needed.items() if not os.access(path, mode)), None)
    finally:
        os.setresuid(0, 0, 0)
        os.setresgid(own_gid, own_gid, own_gid)


def become(user: SystemUser) -> None:
    """Switch this process from root to `user` for good. Raises: OSError if it may not change its user."""
    os.setgroups([group for group in os.getgroups() if group])
    os.setgid(user.gid)
    for stream in (1, 2):
        with suppress(OSError):
            if stat.S_ISFIFO(os.fstat(stream).st_mode):
                os.fchown(stream, user.uid, -1)  # Otherwise `logfile /dev/stdout` could not open the container's log.
    os.setuid(user.uid)
    os.environ["HOME"] = "/data"
