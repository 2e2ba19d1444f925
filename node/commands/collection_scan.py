"""What HSCAN, SSCAN and ZSCAN have in common: options, and one page of a big collection or all of a small one."""

from __future__ import annotations

from typing import NamedTuple

from hashslot.node.commands.arguments import OptionReader, parse_scan_count, parse_scan_cursor, parse_scan_pattern
from hashslot.node.engine.context import Context, T
from hashslot.node.engine.errors import SYNTAX, CommandError
from hashslot.node.engine.registry import Args
from hashslot.node.types.field_tables import AnyFieldTable

_DEFAULT_COUNT = 10
"""How many names come when nobody says COUNT."""
_NAMES_ONLY_OPTIONS = {b"NOVALUES": "HSCAN", b"NOSCORES": "ZSCAN"}
"""Options that ask for names alone, and whose they are."""


class ScanPage(NamedTuple):
    """Names of a collection. cursor: where to go on, 0 at the end. bare: whether they were asked for alone."""

    cursor: bytes
    names: list[bytes]
    names_only: bool


def start_scan(ctx: Context, args: Args, kind: type[T]) -> tuple[T | None, int]:
    """The collection that a request scans, None when there is none, and its cursor. CommandError for bad ones."""
    cursor = parse_scan_cursor(args[2])
    return ctx.read_as(args[1], kind), cursor


def scan_page(ctx: Context, args: Args, cursor: int, source: AnyFieldTable | list[bytes]) -> ScanPage:
    """The names that a request asks for. source: a list comes as a whole, a table in pages; it is not changed."""
    matches, count, bare = None, _DEFAULT_COUNT, False
    options = OptionReader(args, 3)
    for word in options:
        if word == b"COUNT":
            count = parse_scan_count(options.next_value())
        elif word == b"MATCH":
            matches = parse_scan_pattern(options.next_value())
        elif word in _NAMES_ONLY_OPTIONS:
            if args[0].upper() != _NAMES_ONLY_OPTIONS[word].encode():
                raise CommandError(f"ERR {word.decode()} option can only be used in {_NAMES_ONLY_OPTIONS[word]}")
            bare = True
        else:
            raise CommandError(SYNTAX)
    if isinstance(source, list):
        cursor, names = 0, source
    else:
        cursor, names = ctx.database.scan_value(args[1], source, cursor, count)
    if matches is not None:
        names = [name for name in names if matches(name)]
    return ScanPage(b"%d" % cursor, names, bare)
