"""Text files as editors save them, in UTF-8 and with the line ends of today."""

from __future__ import annotations

import codecs

_BYTE_ORDER_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),  # before UTF-16, whose mark it begins with
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)


def normalize_text(data: bytes) -> bytes:
    """The same text in UTF-8, without a byte-order mark, its lines ended as usual. What is in another encoding stays."""
    text = _convert_to_utf8(data)
    return text if b"\n" in text else text.replace(b"\r", b"\n")


def _convert_to_utf8(data: bytes) -> bytes:
    for mark, name in _BYTE_ORDER_MARKS:
        if data.startswith(mark):
            text = data[len(mark) :]
            return text if name == "utf-8" else text.decode(name, "replace").encode()
    # Without a mark, UTF-16 shows in its line ends.
    for ends, name in (((b"\n\0", b"\r\0"), "utf-16-le"), ((b"\0\n", b"\0\r"), "utf-16-be")):
        if data[:2].count(0) == 1 and data[name.endswith("le")] == 0 and any(end in data for end in ends):
            return data.decode(name, "replace").encode()
    return data
