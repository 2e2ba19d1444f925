"""The shared part of HSCAN, SSCAN and ZSCAN: option parsing and paging.

A large collection is returned page by page. A small one is returned whole, as in Redis.
"""

from typing import Any

from hashslot.node.commands.arguments import OptionReader, parse_scan_count
from hashslot.node.kernels.buffers import LIST, ElementBuffer, create_buffer
from hashslot.node.native.choice import prefer_native
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import Args
from hashslot.node.state.context import Context

_NATIVE_FIELD_TABLE = prefer_native("FieldTable", None)
_DEFAULT_COUNT = 10
"""The page size if the request has no COUNT."""
_NAMES_ONLY_OPTIONS = {b"NOVALUES": "HSCAN", b"NOSCORES": "ZSCAN"}
"""Options that request names without values or scores, and the command that accepts each."""


class CollectionScan:
    """One HSCAN, SSCAN or ZSCAN request.

    Attributes:
        names_only: whether it has NOVALUES or NOSCORES.
        next_cursor: the cursor for the reply, which is 0 after the last page.
    """

    __slots__ = ("_count", "_key", "_pattern", "names_only", "next_cursor")

    def __init__(self, args: Args) -> None:
        """Parse the options of the request `args`. Raises CommandError if one is invalid."""
        self._key, self._pattern, self._count = args[1], b"*", _DEFAULT_COUNT
        self.names_only, self.next_cursor = False, b"0"
        options = OptionReader(args, 3)
        option: bytes
        for option in options:
            if option == b"COUNT":
                self._count = parse_scan_count(options.next_value())
            elif option == b"MATCH":
                self._pattern = options.next_value()
            elif option in _NAMES_ONLY_OPTIONS:
                if args[0].upper() != _NAMES_ONLY_OPTIONS[option].encode():
                    raise CommandError(f"ERR {option.decode()} option can only be used in {_NAMES_ONLY_OPTIONS[option]}")
                self.names_only = True
            else:
                raise CommandError(SYNTAX)

    def read_page(self, ctx: Context, table: Any, cursor: int, with_values: bool) -> ElementBuffer:
        """Return the matching names on the page of `table` that starts at `cursor`, each with its value if requested."""
        page = create_buffer(LIST)
        if type(table) is _NATIVE_FIELD_TABLE:
            cursor = table.read_into(page, cursor, self._count, True, with_values)
        else:
            cursor, names = ctx.database.scan_value(self._key, table, cursor, self._count)
            page.extend([text for name in names for text in (name, table[name])] if with_values else names)
        self.next_cursor = b"%d" % cursor
        return self.select(page, with_values)

    def select(self, page: ElementBuffer, with_values: bool) -> ElementBuffer:
        """Return the names in `page` that match the pattern, with their values or scores if `page` has those."""
        if self._pattern == b"*":  # This one also includes the empty name.
            return page
        matching = create_buffer(page.layout)
        index: Int64 = 0
        while index < len(page):
            if page.matches(index, self._pattern):
                matching.copy_from(page, index, page.get_score(index))
                if with_values:
                    matching.copy_from(page, index + 1, 1.0)
            index += 2 if with_values else 1
        return matching
