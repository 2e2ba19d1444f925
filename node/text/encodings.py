"""Refuses text that would be misread as UTF-8, and points out invisible characters.

Text is not decoded here, because Redis accepts arbitrary bytes in keys, redis.conf and ACL files. A refusal is an OSError,
so that callers report it like any other file that cannot be read.
"""

import codecs
import errno
import re
import unicodedata

_WIDE_TEXT = re.compile(rb"\A(?:\xff\xfe|\xfe\xff)|(?:[\t-~]\0{1,3}){3}")
"""A byte-order mark, or ASCII characters that are padded with NUL bytes."""


def refuse_wide_text(data: bytes) -> None:
    """Raise OSError if any part of `data` is UTF-16 or UTF-32."""
    if b"\0" in data and _WIDE_TEXT.search(data):
        raise OSError(errno.EILSEQ, "it has text in UTF-16 or UTF-32. Save it as UTF-8")


def normalize_text(data: bytes) -> bytes:
    """Return the text `data` without a byte-order mark. Raises: OSError for UTF-16, UTF-32 or CR line endings."""
    refuse_wide_text(data)
    if b"\r" in data.rstrip() and b"\n" not in data.rstrip():  # A comment at the start would hide all other lines.
        raise OSError(errno.EILSEQ, "it has CR line endings. Save it with LF or CR LF")
    return data.removeprefix(codecs.BOM_UTF8)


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
