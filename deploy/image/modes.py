"""Decides what a container runs, from its command and its variables. No I/O.

An empty command, or one that has only options, starts a whole cluster in the default image. In `hashslot:server` it starts
one server, as in the official image.
"""

import os
from collections.abc import Callable, Sequence
from enum import Enum
from pathlib import Path

from deploy.image.variables import Variables, is_server_image
from hashslot.local.spec.options import NodeOptions

_TOP_LEVEL_OPTIONS = ("--version", "--help", "-h")
"""Options that belong to `hashslot` itself rather than to a subcommand."""
_SINGLE_SERVER_OPTIONS = {"cluster-enabled", "cluster-config-file", "cluster-port", "replicaof", "tls-port"}
"""Options that `hashslot up` refuses, so that a command with one of them can only be meant for redis-server."""
_BITNAMI_COMMANDS = ("/opt/bitnami/scripts/redis-cluster/run.sh", "/run.sh")
_BITNAMI_SERVER_SCRIPT = "/opt/bitnami/scripts/redis/run.sh"
BITNAMI_SERVER_COMMANDS = (_BITNAMI_SERVER_SCRIPT, "/run.sh")
_SERVER_PROGRAMS = ("redis-server", "valkey-server", "redis-stack-server")


class Mode(Enum):
    """The program that a container runs."""

    WHOLE_CLUSTER = "`hashslot up`, also in place of Grokzen's image"
    MEMBER = "one of HASHSLOT_MEMBERS, or a node that is added to them"
    BITNAMI_NODE = "one of REDIS_NODES"
    SERVER = "redis-server, as in the official image"
    SUBCOMMAND = "any `hashslot` command line"
    PROGRAM = "another program, such as a shell or redis-cli"


def choose_mode(
    command: Sequence[str],
    variables: Variables,
    is_program: Callable[[str], bool],
    is_file: Callable[[str], bool] = os.path.isfile,
) -> tuple[Mode, list[str]]:
    """Return the mode for the container's `command`, and the arguments that the mode's program receives.

    `is_program` returns whether a name is that of an installed program, and not of a `hashslot` subcommand. `is_file`
    returns whether a file exists.
    """
    first, *rest = command or [""]
    if first == "hashslot":
        return Mode.SUBCOMMAND, rest
    if Path(first).name in _SERVER_PROGRAMS:
        return Mode.SERVER, rest
    prefers_server = is_server_image(variables.remaining)
    if prefers_server and first == _BITNAMI_SERVER_SCRIPT:
        return Mode.SERVER, rest
    if prefers_server and first == "/run.sh" and not variables.has("REDIS_NODES"):
        is_users_script = is_file(first)
        return (Mode.PROGRAM, list(command)) if is_users_script else (Mode.SERVER, rest)
    if first.endswith(".conf") or first == "-v":
        return Mode.SERVER, list(command)
    if first == "redis-cluster":  # Grokzen's default command, which takes the value of IP as its argument.
        return Mode.WHOLE_CLUSTER, _take_ip_argument(rest, variables)
    if first in _BITNAMI_COMMANDS:
        return Mode.BITNAMI_NODE, rest
    if first in _TOP_LEVEL_OPTIONS:
        return Mode.SUBCOMMAND, list(command)
    if first and not first.startswith("-"):
        return Mode.PROGRAM if is_program(first) else Mode.SUBCOMMAND, list(command)
    return _choose_default_mode(command, variables, prefers_server), list(command)


def _take_ip_argument(arguments: list[str], variables: Variables) -> list[str]:
    """Move the first of `arguments` to the variable IP, unless it is an option. Return the remaining arguments."""
    if not arguments or arguments[0].startswith("-"):
        return arguments
    variables.remaining["IP"] = arguments[0]
    return arguments[1:]


def _choose_default_mode(options: Sequence[str], variables: Variables, prefers_server: bool) -> Mode:
    """Return the mode for a command that names no program, and is empty or starts with an option."""
    if variables.remaining.get("HASHSLOT_MEMBERS"):
        return Mode.MEMBER
    if variables.has("REDIS_NODES"):
        return Mode.BITNAMI_NODE
    if prefers_server or NodeOptions.parse(options).names & _SINGLE_SERVER_OPTIONS:
        return Mode.SERVER
    return Mode.WHOLE_CLUSTER


def find_option(arguments: Sequence[str], name: str) -> str | None:
    """Return the last value of the option `name` in `arguments`, in any of its three spellings, or None if it is absent."""
    return NodeOptions.parse(arguments).get(name)


def find_directory(arguments: Sequence[str]) -> Path | None:
    """Return the directory in which `hashslot` with `arguments` keeps its data, or None if it needs none."""
    directory = find_option(arguments, "dir") or ("." if list(arguments[:1]) == ["node"] else None)
    return None if directory is None else Path(directory)
