"""Stream IDs. An ID is stored as one integer, ms * 2^64 + sequence, so that IDs compare as integers.

See https://redis.io/docs/data-types/streams/#entry-ids. The parsing quirks are those of Redis's `string2ull`.
"""

import re

from hashslot.node.binary.stream_nodes import MS_SHIFT, SEQUENCE_MASK
from hashslot.node.kernels.streams import format_id, parse_plain_id
from hashslot.node.text.numbers import ULLONG_MAX, parse_int

__all__ = ["ID_MAX", "MS_SHIFT", "SEQUENCE_MASK", "format_id", "parse_id"]

ID_MAX = (1 << 128) - 1

_TEXT_MAX = 127
_LENIENT = re.compile(rb"[ \t\n\v\f\r]*([+-]?)(\d+)\Z")


def _parse_unsigned(text: bytes) -> int | None:
    """Parse `text` as an unsigned 64-bit integer, or return None if it is invalid (Redis's `string2ull`).

    Like C's `strtoull`, it tolerates forms such as "+5" and "007". A plain negative number such as "-5" is invalid.
    """
    strict = parse_int(text)
    if strict is not None and strict < 0:
        return None
    match = _LENIENT.match(text)
    if match is None:
        return None
    number = int(match.group(2))
    if number > ULLONG_MAX:
        return None
    return -number & ULLONG_MAX if match.group(1) == b"-" else number


def parse_id(text: bytes, missing_sequence: int = 0) -> int | None:
    """Parse a stream ID such as b"1526919030474-55" to one 128-bit integer, or return None if it is invalid.

    An ID without a sequence number gets `missing_sequence`.
    """
    if (entry_id := parse_plain_id(text, missing_sequence)) is not None:
        return entry_id
    if len(text) > _TEXT_MAX:
        return None
    first, dash, second = text.partition(b"\0")[0].partition(b"-")
    ms = _parse_unsigned(first)
    sequence = _parse_unsigned(second) if dash else missing_sequence
    if ms is None or sequence is None:
        return None
    return ms << MS_SHIFT | sequence
