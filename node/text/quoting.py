"""Quoting and splitting of arguments in inline requests, configuration files and command lines."""

import codecs

_ESCAPES = {ord("n"): 10, ord("r"): 13, ord("t"): 9, ord("b"): 8, ord("a"): 7}
_HEX = frozenset(b"0123456789abcdefABCDEF")
_SPACES = frozenset(b" \n\r\t\v\f\0")
_escape_like_python = codecs.getencoder("unicode_escape")


def quote_bytes(text: bytes) -> bytes:
    """Return `text` in double quotes with unprintable bytes escaped, as MONITOR shows arguments (`sdscatrepr`)."""
    # Joining a list with an item for each byte would take 90 times the memory of the value.
    escaped = _escape_like_python(text.decode("latin-1"))[0].replace(b"\\\\", b"\0")  # Each other backslash is an escape.
    escaped = escaped.replace(b"\\x07", b"\\a").replace(b"\\x08", b"\\b").replace(b'"', b'\\"')
    return b'"%b"' % escaped.replace(b"\0", b"\\\\")


def split_arguments(line: bytes) -> list[bytes] | None:
    """Split `line` into arguments that are bare, 'single-quoted' or "double-quoted" with escapes (`sdssplitargs`).

    Returns: None if a quote is not closed, or a closing quote is not followed by a space.
    """
    arguments: list[bytes] = []
    pos = 0
    while True:
        while pos < len(line) and line[pos] in _SPACES:
            pos += 1
        if pos >= len(line):
            return arguments
        argument = bytearray()
        pos = _read_argument(line, pos, argument)
        if pos < 0:
            return None
        arguments.append(bytes(argument))


def _read_argument(line: bytes, pos: int, argument: bytearray) -> int:
    """Append the argument that starts at `pos` to `argument`.

    Return the position after it, or -1 if its quoting is invalid.
    """
    while pos < len(line) and line[pos] not in _SPACES:
        char = line[pos]
        if char == 0x22 or char == 0x27:
            pos = _read_quoted(line, pos + 1, char, argument)
            if pos < 0 or (pos < len(line) and line[pos] not in _SPACES):
                return -1
            return pos
        argument.append(char)
        pos += 1
    return pos


def _read_quoted(line: bytes, pos: int, quote: int, argument: bytearray) -> int:
    """Append the unescaped text from `pos` up to the closing `quote` to `argument`.

    Returns: the position after the closing quote, or -1 if there is none.
    """
    while pos < len(line):
        char = line[pos]
        if char == quote:
            return pos + 1
        following = line[pos + 1 : pos + 2]
        if char == 0x5C and quote == 0x22 and following:
            if following == b"x" and len(line) > pos + 3 and line[pos + 2] in _HEX and line[pos + 3] in _HEX:
                argument.append(int(line[pos + 2 : pos + 4], 16))
                pos += 4
                continue
            argument.append(_ESCAPES.get(following[0], following[0]))
            pos += 2
        elif char == 0x5C and quote == 0x27 and following == b"'":
            argument += b"'"
            pos += 2
        else:
            argument.append(char)
            pos += 1
    return -1
