"""Finds the mounted passwords and data that a server is about to ignore. Performs I/O: reads files.

Every image has its own paths, so a list of them would always miss one. These checks start from the container's mounts
instead, and compare them with the directory and the password that the server finally has.
"""

import os
import re
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path

from deploy.image.mounts import DATA_DIRECTORIES, has_data, is_mounted, list_entries
from hashslot.node.settings.config_file import split_config_line
from hashslot.node.text.encodings import normalize_text
from hashslot.node.text.terminal import format_command


def read_directives(path: Path, names: str) -> list[list[str]]:
    """Return the tokens of the lines in the configuration file `path` whose directive matches the pattern `names`.

    Raises: OSError if the file cannot be read.
    """
    text = normalize_text(path.read_bytes()).decode(errors="surrogateescape")
    lines = re.findall(rf"(?im)^[ \t]*((?:{names})[ \t]+\S.*)", text)
    return [tokens for line in lines if (tokens := split_config_line(line.strip()))]


def describe_ignored_passwords(mounts: Sequence[Path], password: str, used: Collection[Path]) -> list[str]:
    """Return a warning for each configuration or ACL file in `mounts` that has a password and has no effect.

    The server requires `password`, and reads the files `used`.
    """
    warnings = []
    for path in dict.fromkeys(path for mount in mounts for path in (mount, *list_entries(mount))):
        if path.suffix not in (".conf", ".acl") or not os.path.isfile(path) or path.resolve() in used:
            continue
        try:
            lines = read_directives(path, "requirepass|user")
        except OSError as error:
            warnings.append(f"Any password in {path} is IGNORED, because the server cannot read it: {error.strerror}.")
            continue
        passwords = [tokens[1] for tokens in lines if tokens[0].lower() == "requirepass"]
        has_user_password = any(rule.startswith((">", "#")) for tokens in lines for rule in tokens[2:])
        if (passwords and passwords[-1] not in ("", password)) or (has_user_password and not password):
            option = format_command("--aclfile" if path.suffix == ".acl" else "--include", path)
            warnings.append(f"The password in {path} is IGNORED. To require it, add `{option}` to the command.")
    return warnings


def _list_possible_data_directories(mounts: Sequence[Path], unused: Sequence[Path]) -> list[Path]:
    """Return the usual data directories, the `mounts`, and the entries of each `unused` mount that has no data itself."""
    below = [entry for mount in unused if not has_data(mount) for entry in list_entries(mount)]
    return list(dict.fromkeys([*DATA_DIRECTORIES, *mounts, *below]))


def describe_ignored_directories(mounts: Sequence[Path], directory: Path | None, used: Collection[Path]) -> list[str]:
    """Return a warning for each directory with data that is not loaded, and for each volume that stays empty.

    The server keeps its data in `directory`, or in a temporary one if that is None. It has another use for the paths `used`,
    such as a socket. An empty volume matters only if the data is in no other volume.
    """
    actual = f"the data is kept in {directory or 'a temporary directory'}"
    is_kept = directory is not None and is_mounted(directory, mounts)
    unused = [mount for mount in mounts if not (directory and directory.is_relative_to(mount))]
    warnings = []
    for path in _list_possible_data_directories(mounts, unused):
        if path == directory or path in used:
            continue
        option = format_command("--dir", path)
        contents = [file for file in used if file.parent == path]
        if has_data(path) and not any(file.suffix == ".rdb" for file in contents):
            warnings.append(f"The data in {path} is IGNORED: {actual}. To load it, run `redis-server {option}`.")
        elif path in unused and not is_kept and not contents and _is_meant_for_data(path):
            warnings.append(f"The volume at {path} is IGNORED: {actual}. To use it, add `{option}` to the command.")
    return warnings


def _is_meant_for_data(mount: Path) -> bool:
    """Return whether `mount` contains an image's data directory, or is a directory with only hidden files or none."""
    is_empty = os.path.isdir(mount) and all(entry.name.startswith(".") for entry in list_entries(mount))
    return is_empty or any(known.is_relative_to(mount) for known in DATA_DIRECTORIES)


def list_named_paths(arguments: Sequence[str]) -> set[Path]:
    """Return the existing paths that the command line `arguments` name, and the files that these include."""
    pending = [re.sub(r"^--[\w-]+[ =]", "", argument) for argument in arguments]
    paths: set[Path] = set()
    while pending:
        name = pending.pop()
        if os.access(name, os.R_OK) and (path := Path(name).resolve()) not in paths:
            paths.add(path)
            if path.suffix == ".conf" and path.is_file():
                with suppress(OSError):  # The server reports it.
                    pending += [tokens[1] for tokens in read_directives(path, "include|aclfile")]
    return paths
