"""Gives up root for a user who can use the container's data. Performs I/O: files and the process's user.

The image starts as root, as the official one does, because Docker creates the directory of a bind mount for root, and
another image's volume belongs to that image's user. Unlike the official image, this one changes the owner of no file, so the
previous image can still use the volume. It runs as the user who has the data instead.

The server can change its data directory, so nothing that it can create there may gain it root at the next start.
"""

import os
import re
import stat
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from deploy.image.ignored_files import read_directives
from deploy.image.modes import find_option
from deploy.image.mounts import BITNAMI_DIRECTORIES
from deploy.image.variables import ContainerConfigError, is_server_image, warn

_DATA_FILE = re.compile(r".+\.(rdb|aof|lock)|appendonly.*|nodes.*\.conf|cluster\.json")


class SystemUser(NamedTuple):
    """A user and its primary group."""

    uid: int
    gid: int


IMAGE_USER = SystemUser(10001, 10001)
_OFFICIAL_USER = SystemUser(999, 999)
_BITNAMI_USER = SystemUser(1001, 0)
_OUTPUT_SETTINGS = ("logfile", "unixsocket")
_INPUT_SETTINGS = ("include", "aclfile", "tls-key-file", "tls-cert-file", "tls-ca-cert-file")


def choose_default_user(directory: Path | None, environ: Mapping[str, str]) -> SystemUser:
    """Return the system user that should own new data in `directory`.

    The image `hashslot:server` uses the same user as the official or Bitnami image, so that one can switch back later.
    """
    if not is_server_image(environ):
        return IMAGE_USER
    return _BITNAMI_USER if directory in BITNAMI_DIRECTORIES else _OFFICIAL_USER


def get_owner(path: Path) -> SystemUser:
    """Return the owner of `path`. If `path` passes through symbolic links of non-root users, return the first one's owner.

    Raises: OSError if it does not exist.
    """
    status = (_find_user_link(path) or path.resolve()).lstat()
    return SystemUser(status.st_uid, status.st_gid)


def _find_user_link(path: Path) -> Path | None:
    """Return the first symbolic link on the way to `path` that is not root's, or None. `path` must exist."""
    for step in (*reversed(path.absolute().parents), path):
        if step.is_symlink() and (link := step if step.lstat().st_uid else _find_user_link(step.parent / step.readlink())):
            return link
    return None


def find_configured_directory(arguments: Sequence[str]) -> Path | None:
    """Return the `dir` that the configuration file in redis-server's `arguments` sets, or None.

    The result is also None if the directory does not exist or belongs to root. A server that can rewrite its configuration
    file must not be able to make itself run as root that way.
    """
    with suppress(OSError, ValueError, IndexError):
        if os.path.isfile(arguments[0]):
            directory = Path(read_directives(Path(arguments[0]), "dir")[-1][1])
            return directory if directory.is_dir() and get_owner(directory).uid else None
    return None


def _list_configured_access(arguments: Sequence[str]) -> dict[Path, int]:
    """Return the paths that redis-server's `arguments` and configuration file name, each with the `os.access` mode needed.

    Paths that are relative, do not exist or belong to root are left out.
    """
    names = (*_INPUT_SETTINGS, *_OUTPUT_SETTINGS)
    lines = [[name, find_option(arguments, name) or ""] for name in names]
    if arguments and os.path.isfile(arguments[0]):
        with suppress(OSError):
            lines += read_directives(Path(arguments[0]), "|".join(names))
    needed = {}
    for name, value, *_ in lines:
        is_output = name.lower() in _OUTPUT_SETTINGS
        path = Path(value).parent if is_output and not os.path.isfile(value) else Path(value)
        if path.is_absolute() and os.path.exists(path) and get_owner(path).uid:
            needed[path] = os.W_OK if is_output else os.R_OK
    return needed


def list_needed_access(directory: Path | None, arguments: Sequence[str]) -> dict[Path, int]:
    """Return the `os.access` mode that a server needs for each of its files: its data, and what its `arguments` name."""
    needed = {Path(argument): os.R_OK for argument in arguments if os.path.isfile(argument)}
    needed |= _list_configured_access(arguments)
    if directory is not None and os.access(directory, os.R_OK):
        for entry in directory.iterdir():
            if _DATA_FILE.fullmatch(entry.name) and entry.exists():
                for path in filter(os.path.exists, (entry, *entry.glob("*"))):
                    needed[path] = os.R_OK if path.suffix == ".rdb" else os.R_OK | os.W_OK
    return needed


def leave_root(directory: Path | None, arguments: Sequence[str], environ: Mapping[str, str]) -> None:
    """Drop root privileges, by switching to a user who can access the data `directory` and the files in `arguments`.

    The default user is tried first, then the owners of the data, and then the official image's user. If the only obstacle
    is that root owns `directory`, its owner is changed. If root's files are an obstacle, the process remains root and
    prints a warning. Does nothing if the process is not root, or SKIP_DROP_PRIVS is set.

    Raises: ContainerConfigError if the process can neither change its user nor use the data.
    """
    if os.geteuid() != 0 or environ.get("SKIP_DROP_PRIVS"):
        return
    files = list_needed_access(directory, arguments)
    needed = dict(files)
    if directory is not None:
        existing = next(path for path in (directory.absolute(), *directory.absolute().parents) if path.exists())
        needed[existing] = os.R_OK | os.W_OK | os.X_OK
    if not _may_change_user():
        _stay_root_without_capabilities(needed)
        return
    default = choose_default_user(directory, environ)
    if (user := _find_user_with_access(default, needed)) is not None:
        become(user)
        return
    user = next((each for each in (default, _OFFICIAL_USER) if not _find_denied(each, files)), default)
    if directory is not None and not environ.get("SKIP_FIX_PERMS") and not _find_denied(user, files):
        _give_roots_directory(directory, user)
    _become_unless_root_is_needed(user, needed)


def _find_user_with_access(default: SystemUser, needed: Mapping[Path, int]) -> SystemUser | None:
    """Return the first of `default`, the data's owners and the official user who is not root and has `needed` access."""
    owners = [get_owner(path) for path, mode in needed.items() if mode & os.W_OK or path.suffix == ".rdb"]
    for user in dict.fromkeys([default, *owners, _OFFICIAL_USER]):
        if user.uid != 0 and not _find_denied(user, needed):
            return user
    return None


def _give_roots_directory(directory: Path, user: SystemUser) -> None:
    """Make `user` the owner of `directory`, if it exists and belongs to root."""
    if directory.exists() and get_owner(directory).uid == 0:
        with suppress(OSError):  # The file system may be read-only.
            os.chown(directory, *user)


def _become_unless_root_is_needed(user: SystemUser, needed: Mapping[Path, int]) -> None:
    """Switch to `user`, unless it lacks the `needed` access to one of root's files. Warn of any access that it lacks."""
    denied = _find_denied(user, {path: mode for path, mode in needed.items() if get_owner(path).uid == 0})
    if denied and not any(map(_find_user_link, needed)):
        warn(f"Running as root, because no other user can use {denied}. Give it to user {user.uid} to change that.")
        return
    if denied := _find_denied(user, needed):
        warn(f"User {user.uid} cannot use {denied}. Give it and the server's other files to one user.")
    become(user)


def _may_change_user() -> bool:
    """Return whether this root process can switch to another user.

    It cannot without CAP_SETUID or CAP_SETGID, or in a user namespace that has only root.
    """
    try:
        _find_denied(IMAGE_USER, {})
    except OSError:
        return False
    return True


def _stay_root_without_capabilities(needed: Mapping[Path, int]) -> None:
    """Warn that the server will run as root, because the container is not allowed to switch users.

    Raises: ContainerConfigError if root lacks the `needed` access.
    """
    for path, mode in needed.items():
        if not os.access(path, mode) and (uid := get_owner(path).uid):
            raise ContainerConfigError(
                f"Cannot use {path.absolute()}: it belongs to user {uid}, and the container may not change its user. "
                f'Set `user: "{uid}"` in Compose, `--user {uid}` for docker run, or `runAsUser: {uid}` in Kubernetes.'
            )
    warn(
        "Running as root, because the container may not change its user. "
        f"Set `user: hashslot`, and give any existing data to user {IMAGE_USER.uid}."
    )


def _find_denied(user: SystemUser, needed: Mapping[Path, int]) -> Path | None:
    """Return the first path in `needed` that `user` cannot access in the given `os.access` mode, or None.

    The process briefly becomes `user` for the test, because a mount may have rules that permission bits do not show.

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
