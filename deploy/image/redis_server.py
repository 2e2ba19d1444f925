"""The image's `redis-server`: `hashslot-server` with the official image's defaults. Performs I/O: files."""

import os
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from deploy import healthcheck
from deploy.image.access import refuse_ignored_protection
from deploy.image.health_target import describe_server, write_target
from deploy.image.ignored_files import describe_ignored_directories, describe_ignored_passwords, list_named_paths
from deploy.image.mounts import read_mounts
from deploy.image.variables import (
    ContainerConfigError,
    describe_ignored_password_variables,
    describe_ignored_variables,
    list_set_variables,
    read_own_settings,
    warn,
)
from hashslot.__main__ import start_process
from hashslot.cli.server import parse_command_line, serve
from hashslot.local.launching.node_options import may_restrict_default_user
from hashslot.node.settings.config import Config
from hashslot.node.settings.setting_types import quote


def main() -> None:
    """Run the container image's `redis-server` program."""
    with start_process():
        try:
            _run_server()
        except ContainerConfigError as error:
            sys.exit(f"hashslot: {error}")


def _omit_primary_password(config: Config, environ: Mapping[str, str]) -> dict[str, str]:
    """Return `environ` without the primary's password, if `masterauth` has it. That setting protects nothing otherwise."""
    used = [name for name in list_set_variables(environ, ["REDIS_MASTER_PASSWORD"]) if environ[name] == config.masterauth]
    return {name: value for name, value in environ.items() if name not in used}


def check_protection(config: Config, arguments: Sequence[str], environ: Mapping[str, str], mounts: Sequence[Path]) -> None:
    """Raise ContainerConfigError if a server with `config` would lack what `environ` or `mounts` protect it with."""
    findings = describe_ignored_password_variables(_omit_primary_password(config, environ), [config.requirepass])
    findings += describe_ignored_passwords(mounts, config.requirepass, _list_used_files(config, arguments))
    refuse_ignored_protection(config, environ, findings, has_tls=bool(config.tls_port))


def list_warnings(config: Config, environ: Mapping[str, str]) -> list[str]:
    """Return the warnings about the variables in `environ` that have no effect on a server with `config`."""
    warnings = describe_ignored_variables(_omit_primary_password(config, environ), [config.requirepass])
    if config.requirepass and may_restrict_default_user(config):
        warnings.append("An ACL file or a `user default` line REPLACES the password. Set it in the default user's rules.")
    for name in ("REDIS_PASSWORD", "VALKEY_PASSWORD"):
        if environ.get(name) == "" and not config.requirepass and not may_restrict_default_user(config):
            warnings.append(f"{name} is empty, and the server requires no password.")
    return warnings


def list_file_warnings(config: Config, arguments: Sequence[str], mounts: Sequence[Path]) -> list[str]:
    """Return the warnings about the passwords and data in `mounts` that a server with `config` and `arguments` ignores."""
    used = _list_used_files(config, arguments)
    return [
        *describe_ignored_passwords(mounts, config.requirepass, used),
        *describe_ignored_directories(mounts, Path(config.dir).resolve(), used),
    ]


def _list_used_files(config: Config, arguments: Sequence[str]) -> set[Path]:
    """Return the files that a server with `config` and `arguments` uses, apart from its data."""
    used = {path for path in list_named_paths(arguments) if path.is_file()}
    return used | {Path(config.dir, name).resolve() for name in (config.aclfile, config.logfile, config.unixsocket) if name}


def _is_child_of_shell() -> bool:
    """Return whether this process's parent is a shell, which does not forward the signal that stops the container."""
    with suppress(OSError):
        return Path(f"/proc/{os.getppid()}/exe").readlink().name in ("dash", "bash", "busybox")
    return False


def _run_server() -> None:
    """Warn about ignored variables and mounts, set up the health check, and run the server that `sys.argv` describes."""
    environ = dict(os.environ)
    defaults = read_own_settings(os.environ) | {"bind": "* -::*"}
    defaults.pop("redis-version", None)  # `parse_command_line` checks and applies that variable.
    config = parse_command_line(sys.argv[1:], [f"{name} {quote(value)}" for name, value in defaults.items()])
    check_protection(config, sys.argv[1:], environ, read_mounts())
    for warning in (*list_warnings(config, environ), *list_file_warnings(config, sys.argv[1:], read_mounts())):
        warn(warning)
    if _is_child_of_shell() and not config.daemonize:
        warn(
            "A shell is the server's parent. Unless it forwards SIGTERM, unsaved data is LOST when the container stops. "
            "Start the server with `exec redis-server`."
        )
    if target := describe_server(config, healthcheck.read_recorded_target()):
        write_target(target)
    serve(config, sys.argv[1:])
