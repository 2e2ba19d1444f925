"""The packed form of a small hash: its fields and values in one `bytes` object, in insertion order.

One marker byte precedes each field, another precedes each value, and a final field marker ends it. The markers never occur
in UTF-8, and are escaped in strings that contain them.
"""

from __future__ import annotations

FIELD_MARK, VALUE_MARK, ESCAPE_MARK = b"\xc1", b"\xc0", b"\xff"
_ESCAPED = ((ESCAPE_MARK, b"\xff\3"), (FIELD_MARK, b"\xff\2"), (VALUE_MARK, b"\xff\1"))


def escape_marks(value: bytes) -> bytes:
    """Return a field or a value as it is stored in a packed hash."""
    for plain, escape in _ESCAPED:
        value = value.replace(plain, escape)
    return value


def unescape_marks(value: bytes) -> bytes:
    """Undo `escape_marks`."""
    if ESCAPE_MARK in value:
        for plain, escape in reversed(_ESCAPED):
            value = value.replace(escape, plain)
    return value
