"""Reads a node's configuration from its command line. Performs I/O: files, standard input and the environment.

A node opens its client ports right after this, so this module must import little. Only the lines that name commands load
the command table.
"""

import io
import os
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING

from hashslot.node.base.standard_streams import get_standard_input
from hashslot.node.base.version import REDIS_VERSION
from hashslot.node.settings.config import Config
from hashslot.node.settings.config_file import ConfigFileError, ConfigLoader, load_command_line

if TYPE_CHECKING:
    from hashslot.node.protocol.registry import Command

DEFAULT_SETTINGS_VARIABLE = "HASHSLOT_DEFAULT_SETTINGS"
"""redis.conf lines that apply before a node's file and options. As a variable, they also reach a node that restarts."""

_UNAVAILABLE_ON_WINDOWS = {
    "daemonize": "Run the node as a service, or in another terminal.",
    "server_cpulist": "Start the node with `start /affinity`.",
    "supervised": "Remove the setting.",
    "syslog-enabled": "Use logfile.",
    "unixsocket": "Connect through a TCP port.",
}
"""Settings that cannot work on Windows, each with a remedy. CONFIG SET can change none of them."""


class _RecordingStdin(io.BytesIO):
    """Standard input, which keeps the configuration that was read from it, for a daemon that is a new process."""

    last_read = b""

    def read(self, size: int | None = -1) -> bytes:
        """Return all of standard input, whatever `size` is."""
        try:
            self.last_read = get_standard_input().read()
        except OSError as error:
            raise ConfigFileError(f"Cannot read the configuration: {error.strerror}") from None
        return self.last_read


STDIN = _RecordingStdin()


def read_config(arguments: Sequence[str]) -> Config:
    """Return the configuration for the command line `arguments` (`[FILE] [--option value ...]`).

    Raises: ConfigFileError if the file or an option is invalid, or a setting cannot work on this system.
    """
    config = Config()
    defaults_loader = ConfigLoader(config, REDIS_VERSION)
    defaults_loader.load_text(os.environ.get(DEFAULT_SETTINGS_VARIABLE, ""))
    loader = ConfigLoader(config, REDIS_VERSION, lambda name: _find_command(name.encode()) is not None, _validate_user)
    load_command_line(arguments, config, loader, STDIN)
    config.given_names = defaults_loader.loaded_names | loader.loaded_names
    if config.needs_durable_default:
        config.load("appendfsync", ["always"])
    if config.target:
        from hashslot.node.settings.target_file import TargetError, apply_target

        try:
            apply_target(config, config.given_names, _find_command)
        except TargetError as error:
            raise ConfigFileError(str(error)) from None
    loader.check_loaded_config()
    if sys.platform == "win32":
        for name, remedy in _UNAVAILABLE_ON_WINDOWS.items():
            if config.format_value(name) not in ("", "no", "auto"):
                raise ConfigFileError(f"{name} is not available on Windows. {remedy}")
    return config


def list_given_names(arguments: Sequence[str]) -> set[str]:
    """Return the settings that `arguments` and their files name. These may be a part that is not valid on its own.

    Raises: ConfigFileError if a file cannot be read, or a line is malformed.
    """
    config = Config()
    loader = ConfigLoader(config, REDIS_VERSION, lambda name: _find_command(name.encode()) is not None)
    load_command_line(arguments, config, loader, STDIN)
    return loader.loaded_names


def _find_command(full_name: bytes) -> Command | None:
    """Return the command or subcommand `full_name`, or None if there is none."""
    from hashslot.node.assembly.node import COMMANDS

    return COMMANDS.find_by_full_name(full_name)


def _validate_user(config: Config, name: str, rules: Sequence[str]) -> str | None:
    """Return why the `user` line with `name` and `rules` is invalid, or None."""
    from hashslot.node.access.users import validate_user_directive
    from hashslot.node.assembly.node import COMMANDS

    return validate_user_directive(COMMANDS, config, name, rules)
