"""The `hashslot-server` program, for tools that start redis-server. Performs I/O: the terminal and the environment.

It differs from `hashslot node` in what such tools look at: the `--version` line, and the exit status of `--help`. They
choose the arguments themselves, so the version to emulate can also come from a variable.
"""

import gc
import os
import sys
from collections.abc import Sequence
from contextlib import nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

from hashslot.node.base.version import (
    EMULATED_RELEASES,
    EMULATED_VALKEY_RELEASES,
    HASHSLOT_VERSION,
    REDIS_VERSION,
    choose_release,
)

if TYPE_CHECKING:
    from hashslot.node.settings.config import Config

VERSION_VARIABLE = "HASHSLOT_REDIS_VERSION"
VALKEY_VERSION_VARIABLE = "HASHSLOT_VALKEY_VERSION"
USAGE = f"""\
Usage: hashslot-server [FILE] [--option value]... [-]
       hashslot-server -v | --version
       hashslot-server -h | --help

Run one server, in place of redis-server. FILE and standard input (-) use redis.conf syntax, and options override both.
`hashslot node --help-settings` lists the settings. {VERSION_VARIABLE}=7.2 emulates that version of Redis,
and {VALKEY_VERSION_VARIABLE}=8.1 that version of Valkey.

Examples:
       hashslot-server                                   standalone on 127.0.0.1:6379
       hashslot-server redis.conf --port 7000
       hashslot-server --port 7000 --daemonize yes       returns when the port is open
       hashslot-server - < redis.conf"""
_UNSUPPORTED_MODES = ("--test-memory", "--check-system")


def format_version_line(release: str, server: str = "Redis") -> str:
    """Return the `--version` line of `server` in version `release`. Its build field names hashslot's version."""
    bits = sys.maxsize.bit_length() + 1
    return f"{server} server v={release} sha=00000000:0 malloc=libc bits={bits} build=hashslot-{HASHSLOT_VERSION}"


def load_config(arguments: Sequence[str]) -> Config:
    """Return the configuration for a node's command line `arguments`. Exit with status 1 if it is invalid."""
    from hashslot.node.runtime.configuration import read_config
    from hashslot.node.settings.config_file import ConfigFileError

    try:
        return read_config(arguments)
    except ConfigFileError as error:
        print(error, file=sys.stderr)
        sys.exit(1)


def serve(config: Config, arguments: Sequence[str]) -> NoReturn:
    """Run a node with `config`, which came from `arguments`, and exit with its status. `hashslot status` lists it."""
    from hashslot.node.base.installation import pin_installation
    from hashslot.node.base.standard_streams import reserve_standard_descriptors
    from hashslot.node.runtime.early_ports import open_ports_early

    gc.set_threshold(0)  # Collections would take a tenth of the start, and find next to nothing. The node resumes them.
    reserve_standard_descriptors()
    early_sockets = open_ports_early(config)
    pin_installation()
    from hashslot.local.records.run_directory import build_node_record, record_running
    from hashslot.node.runtime.process import EXIT_ON_STDIN_EOF_VARIABLE, run_node

    has_launcher = os.environ.get(EXIT_ON_STDIN_EOF_VARIABLE)
    if not has_launcher:
        _refuse_member_directory(config)
    with nullcontext() if has_launcher else record_running(build_node_record(config)):
        sys.exit(run_node(config, arguments, early_sockets=early_sockets))


def _refuse_member_directory(config: Config) -> None:
    """Exit with status 1 if `dir` is that of a node of `hashslot up` or of the image, which keep its logins elsewhere."""
    directory = Path(config.dir).resolve()
    is_of_up = directory.name.isdigit() and (directory.parent / "cluster.json").exists()
    is_of_image = not config.cluster_enabled and (directory / "protection.json").exists()
    if (is_of_up or is_of_image) and (directory / "nodes.conf").exists():
        print(
            f"hashslot: {directory} belongs to a node of a cluster. This server would change its files, and serve them "
            "without its password. To read the data, start a server in an empty directory, and load the cluster's directory "
            "into it with `hashslot cluster restore`.",
            file=sys.stderr,
        )
        sys.exit(1)


def _read_release(variable: str, releases: dict[str, str]) -> str:
    """Return the release that the environment's `variable` names, or "" if it is empty. Exit if `releases` lacks it."""
    version = os.environ.get(variable, "")
    release = choose_release(version, releases) if version else ""
    if release is None:
        sys.exit(f"hashslot-server: {variable} is {version!r}. Choose one of {', '.join(releases)}.")
    return release


def parse_command_line(arguments: Sequence[str], default_lines: Sequence[str] = ()) -> Config:
    """Return the configuration for redis-server's command line `arguments`, or exit if they do not ask for a server.

    `default_lines` are redis.conf lines that the file and the options override.
    """
    first = arguments[0] if arguments else ""
    if first in ("-h", "--help"):
        sys.exit(USAGE)  # As in Redis, on standard error and with status 1.
    redis = _read_release(VERSION_VARIABLE, EMULATED_RELEASES)
    valkey = _read_release(VALKEY_VERSION_VARIABLE, EMULATED_VALKEY_RELEASES)
    if first in ("-v", "--version"):
        print(format_version_line(valkey, "Valkey") if valkey else format_version_line(redis or REDIS_VERSION))
        sys.exit(0)
    if first in _UNSUPPORTED_MODES:
        sys.exit(f"hashslot-server: {first} is not supported. Use redis-server to test the machine.")
    from hashslot.node.runtime.configuration import DEFAULT_SETTINGS_VARIABLE

    version_lines = [f"{server}-version {release}" for server, release in (("redis", redis), ("valkey", valkey)) if release]
    os.environ[DEFAULT_SETTINGS_VARIABLE] = "\n".join([*default_lines, *version_lines])
    return load_config(arguments)
