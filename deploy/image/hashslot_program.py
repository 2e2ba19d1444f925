"""The image's `hashslot`. Performs I/O: the environment and the process's user.

`docker exec` runs commands as root. This program switches to the server's user first, so that `hashslot status` finds the
server, and `hashslot aof check --fix` leaves no file that the server cannot write.
"""

import os
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from deploy import healthcheck
from deploy.image.access import read_access_settings, refuse_ignored_protection
from deploy.image.ignored_files import describe_ignored_directories, describe_ignored_passwords, list_named_paths
from deploy.image.modes import find_directory, find_option
from deploy.image.mounts import has_data, read_mounts
from deploy.image.users import become, find_configured_directory, get_owner, leave_root
from deploy.image.variables import (
    ContainerConfigError,
    describe_ignored_password_variables,
    describe_ignored_variables,
    has_single_server_variables,
    warn,
)
from hashslot.__main__ import run_command_line, start_process

_WRONG_TAG_NOTICE = f"""\
This container starts a WHOLE CLUSTER, but its port, files or variables are those of one server.
{"*" * 100}
To replace redis, valkey/valkey, bitnami/redis or Redis Stack, use the image hashslot:server:
    docker build --target server -t hashslot:server -f deploy/Dockerfile .
{"*" * 100}"""


def main() -> None:
    """Run the `hashslot` command line in a container. For `up` and `node`, first warn about ignored variables and mounts."""
    with start_process():
        arguments = sys.argv[1:]
        try:
            if os.geteuid() == 0:
                _become_server_user(arguments)
            if arguments[:1] in (["up"], ["node"]) and not {"-h", "--help", "--help-settings", "--version"} & {*arguments}:
                for warning in list_warnings(arguments, os.environ, read_mounts()):
                    warn(warning)
                check_protection(arguments, os.environ, read_mounts())
        except ContainerConfigError as error:
            sys.exit(f"hashslot: {error}")
        run_command_line()


def check_protection(arguments: Sequence[str], environ: Mapping[str, str], mounts: Sequence[Path]) -> None:
    """Raise ContainerConfigError if `hashslot up` or `node` would lack what `environ` or `mounts` protect it with."""
    if (config := read_access_settings(arguments)) is None:
        return
    findings = describe_ignored_password_variables(environ, [config.requirepass])
    findings += describe_ignored_passwords(mounts, config.requirepass, list_named_paths(arguments[1:]))
    has_tls = bool(config.tls_port or config.tls_cluster or {"--tls", "--no-tls"} & {*arguments})
    refuse_ignored_protection(config, environ, findings, has_tls=has_tls)


def list_warnings(arguments: Sequence[str], environ: Mapping[str, str], mounts: Sequence[Path]) -> list[str]:
    """Return the warnings about what `hashslot up` or `hashslot node` with `arguments` ignores of `environ` and `mounts`."""
    password, used = find_option(arguments, "requirepass") or "", list_named_paths(arguments[1:])
    configured = None if find_option(arguments, "dir") else find_configured_directory(arguments[1:])
    if directory := configured or find_directory(arguments):
        directory = directory.resolve()
    files = describe_ignored_passwords(mounts, password, used) + describe_ignored_directories(mounts, directory, used)
    is_cluster = arguments[0] == "up" and "--standalone" not in arguments
    if is_cluster and directory and has_data(directory) and not find_option(arguments, "load"):
        files.append(f"The data of one server in {directory} is IGNORED: each node has its own directory.")
    warnings = describe_ignored_variables(environ, [password]) + files
    if is_cluster and (files or has_single_server_variables(environ) or find_option(arguments, "port") == "6379"):
        warnings.append(_WRONG_TAG_NOTICE)
    return warnings


def _become_server_user(arguments: Sequence[str]) -> None:
    """Switch from root to the user that the entry point has chosen, or would choose for `hashslot` with `arguments`.

    Raises: ContainerConfigError if the process can neither change its user nor use the data.
    """
    record = Path(healthcheck.get_target_path())
    if record.exists() and (user := get_owner(record)).uid != 0:
        with suppress(OSError):  # `docker exec --user root` in a container without capabilities.
            become(user)
    elif healthcheck.read_recorded_target().get("check", "nothing") == "nothing":  # No server runs as root.
        leave_root(find_directory(arguments), arguments, os.environ)
