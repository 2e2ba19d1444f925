"""Converts text files saved by any editor to UTF-8 with LF line endings, and points out invisible characters."""

from __future__ import annotations

import codecs
import unicodedata

_BYTE_ORDER_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),  # Before UTF-16 LE, whose mark is a prefix of this one.
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)


def normalize_text(data: bytes) -> bytes:
    """Return `data` as UTF-8 without a byte-order mark, converting CR-only line endings to LF.

    Text that is not recognized as UTF-16 or UTF-32 keeps its encoding.
    """
    text = _convert_to_utf8(data)
    return text if b"\n" in text else text.replace(b"\r", b"\n")


def explain_invisible_character(line: str | bytes, *, allowed: str = " \t\r\n") -> str:
    """Return a note for the error message about `line` if it has a character that looks like a space or like nothing.

    Such characters come with text that is copied from a web page or a terminal. Return "" if all of them are `allowed`.
    """
    text = line.decode("utf-8", "replace") if isinstance(line, bytes) else line
    for column, character in enumerate(text, 1):
        if character not in allowed and unicodedata.category(character) in ("Zs", "Zl", "Zp", "Cc", "Cf"):
            name = "tab" if character == "\t" else unicodedata.name(character, "control character").lower()
            return f" (column {column} has a {name}, U+{ord(character):04X}: delete it, or type a space in its place)"
    return ""


def detect_encoding(start: bytes) -> tuple[str, int]:
    """Return the encoding of the text that begins with `start`, and the length of its byte-order mark.

    Text that is not recognized as UTF-16 or UTF-32 counts as "utf-8".
    """
    for mark, name in _BYTE_ORDER_MARKS:
        if start.startswith(mark):
            return name, len(mark)
    # Without a byte-order mark, UTF-16 is recognized by its line endings.
    for ends, name in (((b"\n\0", b"\r\0"), "utf-16-le"), ((b"\0\n", b"\0\r"), "utf-16-be")):
        if start[:2].count(0) == 1 and any(end in start for end in ends) and start[name.endswith("le")] == 0:
            return name, 0
    return "utf-8", 0


def _convert_to_utf8(data: bytes) -> bytes:
    """Convert UTF-16 or UTF-32 `data` to UTF-8 and drop the byte-order mark. Return other data unchanged."""
    name, mark_bytes = detect_encoding(data)
    return data[mark_bytes:] if name == "utf-8" else data[mark_bytes:].decode(name, "replace").encode()
