"""The image's `redis-server`: `hashslot-server` with the official image's defaults. Performs I/O: files."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping

from deploy import healthcheck
from deploy.image.health_target import describe_server, write_target
from deploy.image.variables import describe_ignored_variables, read_own_settings, warn
from hashslot.__main__ import start_process
from hashslot.cli.server import parse_command_line, serve
from hashslot.local.node_options import may_restrict_default_user
from hashslot.node.settings.config import Config
from hashslot.node.settings.setting_types import quote


def main() -> None:
    """Run the program."""
    with start_process():
        _run_server()


def list_warnings(config: Config, environ: Mapping[str, str]) -> list[str]:
    """Return the warnings about the variables in `environ` that have no effect on a server with `config`."""
    environ = dict(environ)
    if environ.get("REDIS_MASTER_PASSWORD") == config.masterauth:  # For any other variable, that setting protects nothing.
        del environ["REDIS_MASTER_PASSWORD"]
    warnings = describe_ignored_variables(environ, [config.requirepass])
    if config.requirepass and may_restrict_default_user(config):
        warnings.append("An ACL file or a `user default` line REPLACES the password. Set it in the default user's rules.")
    return warnings


def _run_server() -> None:
    """Run the server that the process's command line describes, after naming the variables that have no effect on it."""
    defaults = read_own_settings(os.environ) | {"bind": "* -::*"}
    defaults.pop("redis-version", None)  # `parse_command_line` checks and applies that variable.
    config = parse_command_line(sys.argv[1:], [f"{name} {quote(value)}" for name, value in defaults.items()])
    for warning in list_warnings(config, os.environ):
        warn(warning)
    if target := describe_server(config, healthcheck.read_recorded_target()):
        write_target(target)
    serve(config, sys.argv[1:])
