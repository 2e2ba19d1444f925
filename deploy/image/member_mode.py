"""Chooses the replication mode of one of HASHSLOT_MEMBERS, and stores it in the node's volume. Performs I/O: files.

The rules are those of `hashslot up --dir` (`kept_cluster.py`). A start that names no mode gets the stored one, so a
forgotten variable does not change it.
"""

import sys
from collections.abc import Sequence
from pathlib import Path

import click

from deploy.image.variables import ContainerConfigError
from hashslot.cli.main import expand_setting_options
from hashslot.local.spec import kept_cluster
from hashslot.local.spec.merging import ClusterSpec, merge_spec
from hashslot.local.spec.options import NodeOptions
from hashslot.node.base.files import write_atomically
from hashslot.node.runtime.configuration import read_config
from hashslot.node.settings.config import Config
from hashslot.node.settings.config_file import ConfigFileError

MODE_FILE = "sync-eligible"
"""The name of a setting, and of the file that holds its value."""
_OPT_OUT = "HASHSLOT_SYNC=no"


def parse_options(arguments: Sequence[str]) -> NodeOptions:
    """Return the node's options, which `arguments` may spell with `--setting`. Raises: ContainerConfigError."""
    try:
        return NodeOptions.parse(expand_setting_options(arguments))
    except click.BadParameter as error:
        raise ContainerConfigError(f"--setting: {error.message}") from None


def complete_options(given: NodeOptions, directory: Path, *, is_new: bool) -> NodeOptions:
    """Return the `given` options with the defaults, the mode and the storage for it, and store the mode in `directory`.

    Logs a notice if a volume that has been used before, unless it `is_new`, becomes synchronous.

    Raises: ContainerConfigError if the options are invalid; OSError if the mode cannot be read or stored.
    """
    path = directory / MODE_FILE
    text = path.read_text(encoding="utf-8").strip() if path.exists() else ""
    stored = ClusterSpec(NodeOptions.from_settings({MODE_FILE: text} if text else {}))
    mode = merge_spec(stored, stored, ClusterSpec(given.only([MODE_FILE]))).wanted.options
    notices = []
    if not mode and kept_cluster.gets_default_mode(given, read_settings):
        mode = kept_cluster.DEFAULT_MODE
        notices += [] if is_new else [kept_cluster.describe_new_mode(_OPT_OUT)]
    options = NodeOptions.from_settings(kept_cluster.KEPT_DEFAULTS) + mode + given
    config = read_settings(options)
    if mode and (value := config.format_value(MODE_FILE)) != text:
        write_atomically(path, f"{value}\n".encode())
    if storage := kept_cluster.list_required_storage(config):
        notices += kept_cluster.describe_overruled_storage(options, read_settings, _OPT_OUT)
    for notice in notices:
        print(f"hashslot: {notice}", file=sys.stderr, flush=True)
    return options + NodeOptions.from_settings(storage)


def read_settings(options: NodeOptions) -> Config:
    """Return the settings that result from the node `options`. Raises: ContainerConfigError if they are invalid."""
    try:
        return read_config(options.arguments)
    except ConfigFileError as error:
        raise ContainerConfigError(str(error).strip()) from None
