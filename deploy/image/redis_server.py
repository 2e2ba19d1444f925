"""The image's `redis-server`: `hashslot-server` with the official image's defaults. Performs I/O: files."""

from __future__ import annotations

import os
import sys

from deploy import healthcheck
from deploy.image.health_target import describe_server, write_target
from deploy.image.variables import describe_ignored_variables, read_own_settings, warn
from hashslot.__main__ import start_process
from hashslot.cli.server import parse_command_line, serve
from hashslot.node.settings.setting_types import quote


def main() -> None:
    """Run the program."""
    with start_process():
        _run_server()


def _run_server() -> None:
    """Run the server that the process's command line describes, after naming the variables that have no effect on it."""
    defaults = read_own_settings(os.environ) | {"bind": "* -::*"}
    defaults.pop("redis-version", None)  # `parse_command_line` checks and applies that variable.
    config = parse_command_line(sys.argv[1:], [f"{name} {quote(value)}" for name, value in defaults.items()])
    # REDIS_MASTER_PASSWORD is the only variable that `masterauth` satisfies: that setting protects nothing.
    environ = {
        name: value for name, value in os.environ.items() if (name, value) != ("REDIS_MASTER_PASSWORD", config.masterauth)
    }
    for warning in describe_ignored_variables(environ, [config.requirepass]):
        warn(warning)
    if target := describe_server(config, healthcheck.read_recorded_target()):
        write_target(target)
    serve(config, sys.argv[1:])
