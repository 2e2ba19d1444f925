"""Translates what a file for the image of one server provides into the arguments of redis-server. Reads directories.

`hashslot:server` cannot know which image it replaces, and many files mix the conventions of several. So it does not guess
the image. The data directory follows from the existing data and the mounts, and each image's variables apply if they are
set. In doubt a password applies, because a refused client is noticed and an open server is not.
"""

import os
from collections.abc import Sequence
from pathlib import Path

from deploy.image.bitnami import read_bitnami_server
from deploy.image.modes import BITNAMI_SERVER_COMMANDS
from deploy.image.mounts import BITNAMI_DIRECTORIES, DATA_DIRECTORIES, OFFICIAL_DIRECTORY, has_aof, has_data, is_mounted
from deploy.image.variables import Variables

STACK_FILE = "/redis-stack.conf"


def choose_directory(working_directory: Path, mounts: Sequence[Path]) -> Path:
    """Return the server's default data directory, which is `working_directory` if the user has changed that from /data.

    Otherwise it is one of `DATA_DIRECTORIES`: preferably one that holds data, or else one that is mounted.
    """
    if working_directory != OFFICIAL_DIRECTORY:
        return working_directory
    return max(DATA_DIRECTORIES, key=lambda path: (has_data(path), is_mounted(path, mounts), path == OFFICIAL_DIRECTORY))


def build_server_arguments(
    program: str, arguments: Sequence[str], variables: Variables, directory: Path, mounts: Sequence[Path]
) -> list[str]:
    """Return the arguments for a redis-server in `directory`, applying the Bitnami, Redis Stack and Valkey `variables`.

    `program` is the first token of the container's command, or "". `arguments` are the command's arguments for the server.
    The variables that apply are consumed.

    Raises: ContainerConfigError if a variable is invalid.
    """
    file, options = _split_off_file(arguments)
    stack_file, stack_options = _split_off_file(variables.take("REDIS_ARGS").split())
    file = file or stack_file
    has_bitnami_mount = any(mount.is_relative_to("/bitnami") or mount.is_relative_to("/opt/bitnami") for mount in mounts)
    is_stack_command = Path(program).name == "redis-stack-server"
    generated = []
    if not file and os.path.isfile(STACK_FILE):
        file, is_stack_command = [STACK_FILE], True
    if is_stack_command:
        generated = [
            "--dir",
            variables.take("REDIS_DATA_DIR", str(directory)),
            "--protected-mode",
            "no",
            "--daemonize",
            "no",
        ]
    elif not file and (not program or program in BITNAMI_SERVER_COMMANDS or has_bitnami_mount):
        is_official_layout = directory not in BITNAMI_DIRECTORIES and not variables.has("REDIS_DATA_DIR")
        directory = Path(variables.take("REDIS_DATA_DIR", str(directory)))
        # Bitnami turns the AOF on by default and the others do not. Existing data shows which of them applied.
        had_aof = has_aof(directory) if has_data(directory) else directory in BITNAMI_DIRECTORIES
        uses_aof = _may_rely_on_aof(program, variables, mounts) or (had_aof and not is_official_layout)
        needs_password = program in BITNAMI_SERVER_COMMANDS
        generated = read_bitnami_server(
            variables, os.path.isfile, directory, uses_aof=uses_aof, needs_password=needs_password
        )
    return [*file, *generated, *stack_options, *options, *variables.take("VALKEY_EXTRA_FLAGS").split()]


def _may_rely_on_aof(program: str, variables: Variables, mounts: Sequence[Path]) -> bool:
    """Return whether the user may be relying on the AOF that Bitnami's image enables by default.

    This is assumed if the container uses any Bitnami command, variable or mount through which snapshots can be turned off.
    """
    return (
        program in BITNAMI_SERVER_COMMANDS
        or any(map(variables.has, ("REDIS_RDB_POLICY_DISABLED", "REDIS_EXTRA_FLAGS", "REDIS_OVERRIDES_FILE")))
        or any(mount.is_relative_to("/opt/bitnami") for mount in mounts)
    )


def _split_off_file(arguments: Sequence[str]) -> tuple[list[str], list[str]]:
    """Split redis-server's `arguments` into a list with the leading configuration file, if any, and a list of the rest.

    A leading --version or --help is treated like the file, because it must also stay first.
    """
    if arguments and (not arguments[0].startswith("--") or arguments[0] in ("--version", "--help")):
        return [arguments[0]], list(arguments[1:])
    return [], list(arguments)
