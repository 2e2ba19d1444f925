"""The formats of a history number (`cluster/failover/copies.py`) in the replication stream and in RDB data. No I/O.

A primary begins its history with the *marker* `REPLCONF GETACK * HISTORY number`. Other servers see a
plain GETACK. That gets no reply, so the AOF has the annotation `#HISTORY:number` in its place, except in version 0.7.
RDB files, AOF bases and full syncs have the number in an aux field. A primary that may lack acknowledged writes says where,
with the tokens `GAP history offset next-history` after +FULLRESYNC.
"""

import re
from collections.abc import Iterable, Mapping, Sequence

from hashslot.cluster.failover.copies import Gap
from hashslot.node.protocol.registry import Args
from hashslot.node.protocol.resp import encode_request

HISTORY_AUX_FIELD = b"hashslot-history"
HISTORY_PREFIX = b"#HISTORY:"
_MARKER = [b"REPLCONF", b"GETACK", b"*", b"HISTORY"]
_NUMBER = re.compile(rb"\d{1,38}")
"""Any such number fits the ping extension."""
_ENCODED_MARKER = re.compile(re.escape(b"*5" + encode_request(_MARKER)[2:]) + rb"\$\d\d?\r\n(\d{1,38})\r\n")
_ANNOTATION = re.compile(HISTORY_PREFIX + rb"(\d{1,38})\r\n")
_MAX_MARKER_BYTES = 128


def build_marker(number: int) -> Args:
    """Return the command that begins the history `number`."""
    return [*_MARKER, b"%d" % number]


def parse_marker(args: Args) -> int:
    """Return the number of the history that the command `args` begins, or 0 if it is no marker."""
    is_marker = len(args) == len(_MARKER) + 1 and args[:-1] == _MARKER
    return _parse_number(args[-1]) if is_marker else 0


def convert_to_annotation(data: bytes) -> bytes | None:
    """Return the AOF's annotation for the part `data` of the stream, or None unless that is exactly one marker."""
    match = _ENCODED_MARKER.fullmatch(data)
    return b"%b%b\r\n" % (HISTORY_PREFIX, match[1]) if match else None


def parse_annotation(line: bytes) -> int:
    """Return the number of the history that the AOF's comment `line` begins, or 0 if it is another comment."""
    match = _ANNOTATION.fullmatch(line)
    return int(match[1]) if match else 0


def find_highest_marker(chunks: Iterable[bytes]) -> int:
    """Return the highest history number in the `chunks` of an AOF, or 0. A value that looks like a marker counts too."""
    highest = 0
    window = b""
    for chunk in chunks:
        window = window[-_MAX_MARKER_BYTES:] + chunk
        highest = max([highest, *map(int, _ENCODED_MARKER.findall(window) + _ANNOTATION.findall(window))])
    return highest


def read_aux_history(aux_fields: Mapping[bytes, bytes]) -> int:
    """Return the history number in the `aux_fields` of RDB data, or 0 if they have none."""
    return _parse_number(aux_fields.get(HISTORY_AUX_FIELD, b""))


def format_gap(gap: Gap | None) -> bytes:
    """Return the tokens that append `gap`, if there is one, to a +FULLRESYNC reply."""
    return b"" if gap is None else b" GAP %d %d %d" % (gap.history, gap.offset, gap.next_history)


def parse_gap(tokens: Sequence[str]) -> Gap | None:
    """Return the gap among the `tokens` of a +FULLRESYNC reply, or None if they have no well-formed one."""
    numbers = tokens[tokens.index("GAP") + 1 :][:3] if "GAP" in tokens else []
    is_valid = len(numbers) == 3 and all(_NUMBER.fullmatch(number.encode()) for number in numbers)
    return Gap(*map(int, numbers)) if is_valid else None


def _parse_number(text: bytes) -> int:
    """Return the history number in `text`, or 0 if it is malformed."""
    return int(text) if _NUMBER.fullmatch(text) else 0
