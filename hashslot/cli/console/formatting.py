"""Format replies as redis-cli 8 does: for a terminal, raw, as CSV or as JSON. No I/O."""

import os
from collections.abc import Sequence

from hashslot.cli.console.arguments import ConsoleOptions
from hashslot.cli.console.typed_replies import (
    AGGREGATES,
    ARRAY,
    BIG_NUMBER,
    BOOLEAN,
    BULK,
    DOUBLE,
    ERROR,
    INTEGER,
    MAP,
    NULL,
    PUSH,
    SET,
    STATUS,
    VERBATIM,
    TypedReply,
)
from hashslot.node.text.quoting import quote_bytes

_REPORTS = {
    b"info", b"lolwut", b"client info", b"client list", b"cluster info", b"cluster nodes", b"debug client-eviction",
    b"debug htstats", b"debug htstats-key", b"latency doctor", b"latency graph", b"memory doctor", b"memory malloc-stats",
}  # fmt: skip
_LABELS = {ERROR: b"(error) ", INTEGER: b"(integer) ", DOUBLE: b"(double) ", BIG_NUMBER: b"(big number) "}
_EMPTY = {ARRAY: b"(empty array)", SET: b"(empty set)", MAP: b"(empty hash)", PUSH: b"(empty push)"}
_NUMBER_SUFFIXES = {ARRAY: b")", SET: b"~", MAP: b"#", PUSH: b")"}
_BOOLEANS = {b"t": b"true", b"f": b"false"}
_STRINGS = (STATUS, BULK, VERBATIM)


def is_report(command: Sequence[bytes]) -> bool:
    """Return whether the reply to `command` is text for people, which is printed as it is in every format."""
    return command[0].lower() in _REPORTS or b" ".join(command[:2]).lower() in _REPORTS


def format_reply(reply: TypedReply, options: ConsoleOptions, *, as_report: bool = False) -> bytes:
    """Return what to print for `reply` in the output format of `options`."""
    if as_report or options.output == "raw":
        text = format_raw(reply, os.fsencode(options.element_delimiter))
        return text if as_report else text + os.fsencode(options.reply_delimiter)
    if options.output != "terminal":
        text = _format_csv(reply) if options.output == "csv" else _format_json(reply, options.output == "quoted-json")
    elif reply.kind == PUSH and len(reply.items) == 2 and reply.items[0].text == b"invalidate" and reply.items[1].items:
        text = b"-> invalidate: " + b", ".join(b"'%b'" % key.text for key in reply.items[1].items)
    else:
        text = _format_for_terminal(reply, b"")
    return text + b"\n"


def _pair_items(reply: TypedReply) -> zip[tuple[TypedReply, TypedReply]]:
    """Return the keys and values of the map `reply`."""
    return zip(reply.items[::2], reply.items[1::2], strict=True)


def _format_for_terminal(reply: TypedReply, indent: bytes) -> bytes:
    """Return `reply` with types, quotes and numbering. Lines after the first start with `indent`."""
    if reply.kind == BULK:
        return quote_bytes(reply.text)
    if reply.kind == NULL:
        return b"(nil)"
    if reply.kind == BOOLEAN:
        return b"(%b)" % _BOOLEANS[reply.text]
    if reply.kind not in AGGREGATES:
        return _LABELS.get(reply.kind, b"") + reply.text
    if not reply.items:
        return _EMPTY[reply.kind]
    width = len(str(len(reply.items) // (2 if reply.kind == MAP else 1)))
    inner = indent + b" " * (width + 2)
    if reply.kind == MAP:
        entries = [
            _format_for_terminal(key, inner)
            + (b" => \n" + inner if _has_several_lines(value) else b" => ")
            + _format_for_terminal(value, inner)
            for key, value in _pair_items(reply)
        ]
    else:
        entries = [_format_for_terminal(item, inner) for item in reply.items]
    suffix = _NUMBER_SUFFIXES[reply.kind]
    return (b"\n" + indent).join([b"%*d%b %b" % (width, number, suffix, entry) for number, entry in enumerate(entries, 1)])


def _has_several_lines(reply: TypedReply) -> bool:
    """Return whether `reply` is an aggregate that takes more than one line in a terminal."""
    return bool(reply.items) and (len(reply.items) > (2 if reply.kind == MAP else 1) or _has_several_lines(reply.items[-1]))


def format_raw(reply: TypedReply, delimiter: bytes) -> bytes:
    """Return the values in `reply` as they are, with `delimiter` between them."""
    if reply.kind == MAP:
        return delimiter.join(
            [format_raw(key, delimiter) + b" " + format_raw(value, delimiter) for key, value in _pair_items(reply)]
        )
    if reply.kind in AGGREGATES:
        return delimiter.join([format_raw(item, delimiter) for item in reply.items])
    if reply.kind == BOOLEAN:
        return b"(%b)" % _BOOLEANS[reply.text]
    return reply.text + b"\n" if reply.kind == ERROR else reply.text


def _format_csv(reply: TypedReply) -> bytes:
    """Return the values in `reply` as one row."""
    if reply.kind in AGGREGATES:
        return b",".join(map(_format_csv, reply.items))
    if reply.kind in _STRINGS:
        return quote_bytes(reply.text)
    if reply.kind == ERROR:
        return b"ERROR," + quote_bytes(reply.text)
    return b"NULL" if reply.kind == NULL else _BOOLEANS.get(reply.text, reply.text)


def _format_json(reply: TypedReply, is_quoted: bool) -> bytes:
    """Return `reply` as JSON, except that an error is `error:"..."`. With `is_quoted`, strings hold Redis's escapes."""
    if reply.kind == MAP:
        pairs = [(_format_json(key, is_quoted), _format_json(value, is_quoted)) for key, value in _pair_items(reply)]
        return b"{%b}" % b",".join([(key if key[:1] == b'"' else _quote_json(key)) + b":" + value for key, value in pairs])
    if reply.kind in AGGREGATES:
        return b"[%b]" % b",".join([_format_json(item, is_quoted) for item in reply.items])
    if reply.kind in _STRINGS or reply.kind == ERROR:
        text = _quote_json(quote_bytes(reply.text)[1:-1] if is_quoted else reply.text)
        return b"error:" + text if reply.kind == ERROR else text
    return b"null" if reply.kind == NULL else _BOOLEANS.get(reply.text, reply.text)


def _quote_json(text: bytes) -> bytes:
    """Return `text` as a JSON string. Bytes outside ASCII stay as they are."""
    import json

    return json.dumps(text.decode("latin-1"), ensure_ascii=False).encode("latin-1")
