"""Requests with boundary values for every numeric argument of every write command, derived from the command table.

Each form of a command's syntax is filled in with ordinary values. Then one number at a time is replaced. An argument counts
as numeric unless its ordinary value is a text, so a new command or option is covered without an entry here.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass

from hashslot.node.assembly.node import COMMANDS
from hashslot.node.protocol.registry import Args, Command, Flag
from tests.support.generators.syntax_requests import KEY, SETUPS, fill_lines, find_kind, list_templates

_LIMITS = [2**bits + step for bits in (31, 32, 48, 63, 64) for step in (-1, 0)]
_INTEGERS = [0, -1, *_LIMITS, 2**63 // 1000, 2**63 - 2, -(2**31) - 1, 1 - 2**63, -(2**63), -(2**63) - 1]
BOUNDARIES = [b"%d" % number for number in _INTEGERS] + b"inf -inf nan 1.7976931348623157e308 -1e39 5e-324".split()

_NUMBER = re.compile(rb"[\d.]+")


@dataclass
class BoundaryCase:
    """A `request`, and the `setup` that creates its keys. No two cases have a key in common."""

    setup: list[Args]
    request: Args


def list_write_commands() -> list[Command]:
    """Return the write commands, without MIGRATE, whose numbers would name other servers."""
    return [
        command for command in COMMANDS.iter_with_subcommands() if command.flags & Flag.WRITE and command.name != "migrate"
    ]


def _list_requests(command: Command) -> Iterator[Args]:
    """Yield each form of `command` that has a number: with ordinary values, and with each boundary for each number."""
    for ordinary in list_templates(command):
        positions = [index for index, arg in enumerate(ordinary) if _NUMBER.fullmatch(arg)]
        if positions:
            yield list(ordinary)
        for index in positions:
            for boundary in BOUNDARIES:
                yield [*ordinary[:index], boundary, *ordinary[index + 1 :]]


def generate_cases(command: Command) -> Iterator[BoundaryCase]:
    """Yield each boundary request of `command` twice: on existing keys of its type, and on missing keys."""
    lines = SETUPS[find_kind(command)]
    for number, template in enumerate(_list_requests(command)):
        for state in (b"old", b"new"):
            keys = {index: b"%b:%d:%d" % (state, number, index) for index, arg in enumerate(template) if arg == KEY}
            setup = [request for key in keys.values() for request in fill_lines(lines, key)] if state == b"old" else []
            if b"SCHEMA" in template:
                setup = [[b"FT._DROPINDEXIFX", b"a"]]
                if b"ADD" in template:
                    setup.append(b"FT.CREATE a SCHEMA n NUMERIC".split())
            yield BoundaryCase(setup, [keys.get(index, arg) for index, arg in enumerate(template)])
