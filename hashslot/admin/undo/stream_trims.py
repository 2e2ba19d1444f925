"""Recover what a logged XADD or XTRIM shows of its client's threshold. No I/O.

A trim with `~` is logged with `=` and its result: the stream's length, or its first ID. For a damaged stream, that can be
far from the client's threshold, and would trim away what an undo brings back. Such a trim may always keep more than it is
asked to. So the undamaged stream loses only what the trim has shown to be beyond the threshold.
"""

from typing import Any

import hiredis

from hashslot.admin.undo.private_data import PrivateData
from hashslot.node.protocol.registry import Args
from hashslot.node.text.numbers import LLONG_MAX
from hashslot.node.types.streams.ids import format_id, parse_id
from hashslot.node.types.streams.stream import Stream

TRIMS = ("XADD", "XTRIM")
_EARLIER_OPTIONS = {b"NOMKSTREAM": 1, b"LIMIT": 2}
"""The options that can precede the threshold in the log, with their numbers of arguments."""


def run_trim(actual: PrivateData, args: Args) -> tuple[Any, Args]:
    """Run the XADD or XTRIM `args` on the `actual` data. Return its reply, and the request to run on the wanted data."""
    index = 2
    while size := _EARLIER_OPTIONS.get(args[index].upper()):
        index += size
    key, strategy, is_adding = args[1], args[index].upper(), args[0].upper() == b"XADD"
    if strategy not in (b"MAXLEN", b"MINID") or args[index + 1] != b"=":
        return actual.run(args), args
    is_by_length, threshold = strategy == b"MAXLEN", args[index + 2]
    stream = actual.get_value(key)
    untrimmed_length = (len(stream) if isinstance(stream, Stream) else 0) + (1 if is_adding else 0)
    last_removed_id = None if is_by_length else _find_id_before(actual, key, threshold)
    reply = actual.run(args)
    stream = actual.get_value(key)
    if not isinstance(stream, Stream):
        return reply, args
    if is_by_length:
        if int(threshold) == len(stream) == untrimmed_length:
            threshold = b"%d" % LLONG_MAX
    elif parse_id(threshold) in (stream.first_stored_id(), stream.first_id) and (len(stream) or not is_adding):
        threshold = format_id(0 if last_removed_id is None else last_removed_id + 1)
    return reply, [*args[: index + 2], threshold, *args[index + 3 :]]


def _find_id_before(data: PrivateData, key: bytes, id_text: bytes) -> int | None:
    """Return the greatest ID below `id_text` in the stream at `key`, or None if it has none."""
    entries = data.run([b"XREVRANGE", key, format_id(max(0, (parse_id(id_text) or 0) - 1)), b"-", b"COUNT", b"1"])
    if isinstance(entries, Exception):
        return None
    reader = hiredis.Reader()
    reader.feed(data.encode(entries))
    return next((parse_id(entry_id) for entry_id, _ in reader.gets()), None)
