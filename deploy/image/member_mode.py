"""Chooses the replication mode of one of HASHSLOT_MEMBERS, and stores it in the node's volume. Performs I/O: files.

The rules are those of `hashslot up --dir` (`replication_mode.py`). A start that names no mode gets the stored one, so a
forgotten variable does not change it.
"""

import sys
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

import click

from deploy.image.variables import ContainerConfigError
from hashslot.cli.main import expand_setting_options
from hashslot.local.launching import replication_mode
from hashslot.local.launching.node_options import SYNC_SETTINGS, format_arguments, list_option_names
from hashslot.node.base.files import write_atomically
from hashslot.node.runtime.configuration import read_config
from hashslot.node.settings.config import Config
from hashslot.node.settings.config_file import ConfigFileError

MODE_FILE = "sync-eligible"
"""Holds the value of that setting."""
_OPT_OUT = "HASHSLOT_SYNC=no"


def expand_options(options: Sequence[str]) -> Sequence[str]:
    """Return the node's `options` without the spelling `--setting`. Raises: ContainerConfigError if that is invalid."""
    try:
        return expand_setting_options(options)
    except click.BadParameter as error:
        raise ContainerConfigError(f"--setting: {error.message}") from None


def complete_mode(options: Sequence[str], directory: Path, *, is_new: bool) -> list[str]:
    """Return the node's `options` with its mode and the storage for it, and store the mode in `directory`.

    Logs a notice if a volume that has been used before, unless it `is_new`, becomes synchronous.

    Raises: ContainerConfigError if the options are invalid; OSError if the mode cannot be read or stored.
    """
    path = directory / MODE_FILE
    stored = path.read_text(encoding="utf-8").strip() if path.exists() else ""
    notices = []
    if stored:
        options = ["--sync-eligible", stored, *options]
    elif replication_mode.should_become_synchronous(options, partial(parse_options, options)):
        options = [*format_arguments(SYNC_SETTINGS), *options]
        notices += [] if is_new else [replication_mode.describe_new_mode(_OPT_OUT)]
    config = parse_options(options, {})
    value = config.format_value("sync-eligible")
    if "sync-eligible" in list_option_names(options) and value != stored:
        write_atomically(path, f"{value}\n".encode())
    if replication_mode.is_synchronous(config):
        notices += replication_mode.describe_overruled_storage(partial(parse_options, options), _OPT_OUT)
        options = [*options, *format_arguments(replication_mode.SYNC_STORAGE)]
    for notice in notices:
        print(f"hashslot: {notice}", file=sys.stderr, flush=True)
    return list(options)


def parse_options(options: Sequence[str], defaults: Mapping[str, str]) -> Config:
    """Return the settings of the node `options` on top of `defaults`. Raises: ContainerConfigError if they are invalid."""
    try:
        return read_config([*format_arguments(defaults), *options])
    except ConfigFileError as error:
        raise ContainerConfigError(str(error).strip()) from None
