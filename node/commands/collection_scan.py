"""The shared part of HSCAN, SSCAN and ZSCAN: option parsing and paging.

A large collection is returned page by page. A small one is returned whole, as in Redis.
"""

from __future__ import annotations

from typing import NamedTuple

from hashslot.node.commands.arguments import OptionReader, parse_scan_count, parse_scan_cursor
from hashslot.node.kernels.scalars import filter_by_glob
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import Args
from hashslot.node.state.context import Context, T
from hashslot.node.types.tables.field_tables import AnyFieldTable

_DEFAULT_COUNT = 10
"""The page size if the request has no COUNT."""
_NAMES_ONLY_OPTIONS = {b"NOVALUES": "HSCAN", b"NOSCORES": "ZSCAN"}
"""Options that request names without values or scores, and the command that accepts each."""


class ScanPage(NamedTuple):
    """One page of field names or members. `cursor` is 0 after the last page; `names_only` is NOVALUES or NOSCORES."""

    cursor: bytes
    names: list[bytes]
    names_only: bool


def start_scan(ctx: Context, args: Args, kind: type[T]) -> tuple[T | None, int]:
    """Return the collection that an HSCAN, SSCAN or ZSCAN names (None if the key does not exist) and the parsed cursor.

    Raises: CommandError if the cursor is invalid or the value is not of type `kind`.
    """
    cursor = parse_scan_cursor(args[2])
    return ctx.read_as(args[1], kind), cursor


def scan_page(ctx: Context, args: Args, cursor: int, source: AnyFieldTable | list[bytes]) -> ScanPage:
    """Return one page of an HSCAN, SSCAN or ZSCAN: the next cursor and the fields or members that match.

    `args` is the request, with options such as MATCH and COUNT. `source` holds the collection's fields or members, and
    is not modified. If `source` is a list, it is scanned in one page; if it is a hash table, the page starts at
    `cursor`.

    Raises: CommandError for an invalid option.
    """
    pattern, count, names_only = b"*", _DEFAULT_COUNT, False
    options = OptionReader(args, 3)
    for option in options:
        if option == b"COUNT":
            count = parse_scan_count(options.next_value())
        elif option == b"MATCH":
            pattern = options.next_value()
        elif option in _NAMES_ONLY_OPTIONS:
            if args[0].upper() != _NAMES_ONLY_OPTIONS[option].encode():
                raise CommandError(f"ERR {option.decode()} option can only be used in {_NAMES_ONLY_OPTIONS[option]}")
            names_only = True
        else:
            raise CommandError(SYNTAX)
    if isinstance(source, list):
        cursor, names = 0, source
    else:
        cursor, names = ctx.database.scan_value(args[1], source, cursor, count)
    if pattern != b"*":  # This one also includes the empty name.
        names = filter_by_glob(names, pattern)
    return ScanPage(b"%d" % cursor, names, names_only)
