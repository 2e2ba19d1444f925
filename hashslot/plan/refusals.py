"""Find the requests that a target, such as ElastiCache, would refuse. Performs I/O: reads the target's file."""

import os
from collections.abc import Iterator

from hashslot.node.settings.target import Target, find_refusal
from hashslot.plan.operations import LoggedOperation, find_command
from hashslot.plan.options import PlanError
from hashslot.plan.problems import NO_SCRIPT_KEYS, TOO_MANY_ARGUMENTS, UNAVAILABLE, UNAVAILABLE_IN_MULTI, Finding
from hashslot.plan.records import SCRIPT_CLIENT

_KINDS = {
    "command": UNAVAILABLE,
    "subcommand": UNAVAILABLE,
    "in-multi": UNAVAILABLE_IN_MULTI,
    "too-many-arguments": TOO_MANY_ARGUMENTS,
    "script-without-keys": NO_SCRIPT_KEYS,
}


def read_target(name_or_path: str | os.PathLike[str]) -> Target:
    """Load the restrictions of a managed service, by a built-in name such as "elasticache" or from a file.

    Raises: PlanError if they cannot be loaded.
    """
    from hashslot.node.settings.target_file import TargetError, load_target

    try:
        return load_target(name_or_path, _is_known_command)
    except TargetError as error:
        raise PlanError(str(error)) from None


def _is_known_command(full_name: bytes) -> bool:
    """Return whether `full_name`, such as b"client|list", names a command or subcommand."""
    command = find_command(full_name.split(b"|"))
    return command is not None and command.name.encode() == full_name


def find_refusals(target: Target, operation: LoggedOperation, *, in_multi: bool = False) -> Iterator[Finding]:
    """Yield a problem for each command in `operation` that the managed service `target` would refuse.

    The commands inside a transaction or script are checked too.
    """
    in_script = operation.request.client == SCRIPT_CLIENT
    if refusal := find_refusal(target, operation.request.args, in_multi=in_multi, in_script=in_script):
        yield _KINDS[refusal.kind], operation, operation.keys
    for part in operation.parts or ():
        yield from find_refusals(target, part, in_multi=operation.name == "multi")
