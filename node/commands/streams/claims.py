"""Commands: XCLAIM and XAUTOCLAIM, which take pending entries from one consumer for another, and XNACK, which gives back."""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec import Struct

from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.streams.common import (
    encode_entry,
    format_name,
    get_or_create_consumer,
    lookup_group,
    no_group_error,
    parse_range_start,
    parse_stream_id,
    propagate_delivery,
    propagate_group_position,
)
from hashslot.node.engine.errors import SYNTAX, CommandError
from hashslot.node.engine.registry import KEY_UPDATE, Args, CommandGroup, Flag, KeySpec
from hashslot.node.engine.resp import Reply, encode_bulk, join_encoded_array
from hashslot.node.text.numbers import LONG_MAX, parse_int
from hashslot.node.types.stream import Stream
from hashslot.node.types.stream_groups import DELIVERIES_MAX, Consumer, ConsumerGroup
from hashslot.node.types.stream_id import format_id, parse_id

if TYPE_CHECKING:
    from hashslot.node.engine.context import Context

group = CommandGroup("stream")

_ATTEMPTS_PER_ENTRY = 10
_ENTRY_BYTES = 16


def _parse_int_argument(text: bytes, what: str, command: str) -> int:
    number = parse_int(text)
    if number is None:
        raise CommandError(f"ERR Invalid {what} argument for {command}")
    return number


def _release_deleted_entry(ctx: Context, names: Args, found: ConsumerGroup, number: int, id_text: bytes) -> bool:
    """An entry that is no longer there is not pending any more. False when it was not."""
    delivery = found.pending.get(number)
    if delivery is None:
        return False
    propagate_delivery(ctx, names, found, id_text, delivery)
    found.remove_pending(number)
    ctx.dirty += 1
    return True


def _encode_claimed_entry(stream: Stream, number: int, just_id: bool) -> bytes:
    """One claimed entry in the reply."""
    entry = None if just_id else stream.render_entry(number, encode_entry)
    return encode_bulk(format_id(number)) if entry is None else entry


class _ClaimOptions(Struct):
    """The options of XCLAIM. time_ms: when the entries count as delivered; None for now."""

    force: bool = False
    just_id: bool = False
    time_ms: int | None = None
    retry_count: int = -1
    last_id: int = 0


def _parse_claim_options(ctx: Context, args: Args, at: int) -> _ClaimOptions:
    found = _ClaimOptions()
    last = len(args) - 1
    while at <= last:
        word = args[at].upper()
        if word == b"FORCE":
            found.force = True
        elif word == b"JUSTID":
            found.just_id = True
        elif at < last and word in (b"IDLE", b"TIME", b"RETRYCOUNT", b"LASTID"):
            text = args[at + 1]
            if word == b"IDLE":
                found.time_ms = ctx.now_ms - _parse_int_argument(text, "IDLE option", "XCLAIM")
            elif word == b"TIME":
                found.time_ms = _parse_int_argument(text, "TIME option", "XCLAIM")
            elif word == b"RETRYCOUNT":
                found.retry_count = _parse_int_argument(text, "RETRYCOUNT option", "XCLAIM")
            else:
                found.last_id = parse_stream_id(text)
            at += 1
        else:
            raise CommandError(f"ERR Unrecognized XCLAIM option '{format_name(args[at])}'")
        at += 1
    if found.time_ms is not None and not 0 <= found.time_ms <= ctx.now_ms:
        found.time_ms = None
    return found


def _is_propagated_nack(ctx: Context, args: Args, options: _ClaimOptions) -> bool:
    """Whether this is how our primary says that entries are nobody's any more (`tell_delivery`)."""
    return not args[3] and options.time_ms == 0 and ctx.client.is_primary


@group.command(
    "XCLAIM key group consumer min-idle-time id [id ...] [IDLE ms] [TIME unix-time-milliseconds] [RETRYCOUNT count]"
    " [FORCE] [JUSTID] [LASTID lastid]",
    arity=-6,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_UPDATE,
    hints=("nondeterministic_output",),
    since="5.0.0",
    summary="Hands pending entries over to another consumer.",
    complexity="O(log N) for N pending entries of the group.",
)
def xclaim(ctx: Context, args: Args) -> Reply:
    opened = lookup_group(ctx, args[1], args[2])
    if opened is None:
        raise no_group_error(args[1], args[2])
    stream, found = opened
    idle_ms = max(0, _parse_int_argument(args[4], "min-idle-time", "XCLAIM"))
    numbers: list[int] = []
    for text in args[5:]:
        number = parse_id(text)
        if number is None:
            break
        numbers.append(number)
    options = _parse_claim_options(ctx, args, 5 + len(numbers))
    moved = options.last_id > found.last_id
    if moved:
        found.last_id = options.last_id
    names = args[1:3]
    claimed: list[bytes] = []
    ctx.propagate_nothing()
    if _is_propagated_nack(ctx, args, options):
        for number, id_text in zip(numbers, args[5:], strict=False):
            propagate_delivery(ctx, names, found, id_text, found.nack(number, max(0, options.retry_count)))
            ctx.dirty += 1
        return []
    consumer, _ = get_or_create_consumer(ctx, args[1], found, args[3])
    for number, id_text in zip(numbers, args[5:], strict=False):
        if number not in stream:
            if _release_deleted_entry(ctx, names, found, number, id_text):
                moved = False
        elif _try_claim(ctx, found, consumer, number, idle_ms, options):
            propagate_delivery(ctx, names, found, id_text, found.pending.entries[number])
            ctx.dirty += 1
            moved = False
            claimed.append(_encode_claimed_entry(stream, number, options.just_id))
    if moved:
        propagate_group_position(ctx, names, found)
        ctx.dirty += 1
    return join_encoded_array(claimed)


def _try_claim(
    ctx: Context, found: ConsumerGroup, consumer: Consumer, number: int, idle_ms: int, options: _ClaimOptions
) -> bool:
    """Give a pending entry to a consumer if it may have it; with FORCE it need not be pending."""
    delivery = found.pending.get(number)
    count = 1
    if delivery is not None:
        if idle_ms and ctx.now_ms - delivery.time_ms < idle_ms:
            return False
        count = delivery.count
    elif not options.force:
        return False
    if options.retry_count >= 0:
        count = options.retry_count
    elif not options.just_id:
        count += 1
    found.assign(number, consumer, ctx.now_ms if options.time_ms is None else options.time_ms, count)
    consumer.active_ms = ctx.now_ms
    return True


def _parse_autoclaim_options(args: Args) -> tuple[int, bool]:
    """COUNT and JUSTID of XAUTOCLAIM."""
    count, just_id = 100, False
    at = 6
    while at < len(args):
        word = args[at].upper()
        if word == b"COUNT" and at + 1 < len(args):
            at += 1
            number = parse_int(args[at])
            if number is None or not 1 <= number <= LONG_MAX // _ENTRY_BYTES:
                raise CommandError("ERR COUNT must be > 0")
            count = number
        elif word == b"JUSTID":
            just_id = True
        else:
            raise CommandError(SYNTAX)
        at += 1
    return count, just_id


@group.command(
    "XAUTOCLAIM key group consumer min-idle-time start [COUNT count] [JUSTID]",
    arity=-6,
    flags=Flag.WRITE | Flag.FAST,
    keys=(KeySpec("RW delete"),),
    hints=("nondeterministic_output",),
    since="6.2.0",
    summary="Hands entries that have been pending for long over to another consumer, a few in each call.",
    complexity="O(1) for a small COUNT.",
    history=(("7.0.0", "The reply ends with the IDs that left the pending list because their entries are gone."),),
)
def xautoclaim(ctx: Context, args: Args) -> Reply:
    idle_ms = max(0, _parse_int_argument(args[4], "min-idle-time", "XAUTOCLAIM"))
    start = parse_range_start(args[5])
    count, just_id = _parse_autoclaim_options(args)
    opened = lookup_group(ctx, args[1], args[2])
    if opened is None:
        raise no_group_error(args[1], args[2])
    stream, found = opened
    consumer, _ = get_or_create_consumer(ctx, args[1], found, args[3])
    options = _ClaimOptions(just_id=just_id)
    names = args[1:3]
    claimed: list[bytes] = []
    gone: list[bytes] = []
    after = 0
    attempts = count * _ATTEMPTS_PER_ENTRY
    ctx.propagate_nothing()
    for number in found.pending.iter_ids_from(start):
        if not attempts or len(claimed) + len(gone) == count:
            after = number
            break
        attempts -= 1
        id_text = format_id(number)
        if number not in stream:
            _release_deleted_entry(ctx, names, found, number, id_text)
            gone.append(id_text)
        elif _try_claim(ctx, found, consumer, number, idle_ms, options):
            propagate_delivery(ctx, names, found, id_text, found.pending.entries[number])
            ctx.dirty += 1
            claimed.append(_encode_claimed_entry(stream, number, just_id))
    return [format_id(after), join_encoded_array(claimed), gone]


# Giving back ----------------------------------------------------------------------------------------------------------

_NACK_MODES = (b"SILENT", b"FAIL", b"FATAL")


def _parse_nack_options(args: Args) -> tuple[list[int], int | None, bool]:
    """What stands behind XNACK's mode: ids, RETRYCOUNT or None, FORCE. CommandError for bad ones."""
    numbers: list[int] = []
    count: int | None = None
    force = False
    at, size = 4, len(args)
    while at < size:
        word = args[at].upper()
        if word == b"IDS" and at + 1 < size:
            ids = parse_int(args[at + 1])
            if ids is None or ids < 1:
                raise CommandError("ERR numids must be a positive integer")
            at += 2
            if ids > size - at:
                raise CommandError("ERR number of IDs doesn't match numids")
            numbers = [parse_stream_id(text) for text in args[at : at + ids]]
            at += ids - 1
        elif word == b"RETRYCOUNT" and at + 1 < size:
            at += 1
            count = parse_integer(args[at])
            if count < 0:
                raise CommandError("ERR Invalid RETRYCOUNT value, must be >= 0")
        elif word == b"FORCE":
            force = True
        else:
            raise CommandError(f"ERR Unrecognized XNACK option '{format_name(args[at])}'")
        at += 1
    if not numbers:
        raise CommandError("ERR syntax error, expected IDS keyword")
    return numbers, count, force


@group.command(
    "XNACK key group <SILENT | FAIL | FATAL> IDS <numids id [id ...]> [RETRYCOUNT count] [FORCE]",
    arity=-7,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_UPDATE,
    since="8.8.0",
    summary="Gives pending entries back to their group: they are nobody's, and whoever claims next has them.",
    complexity="O(1) per entry.",
)
def xnack(ctx: Context, args: Args) -> Reply:
    opened = lookup_group(ctx, args[1], args[2])
    if opened is None:
        raise no_group_error(args[1], args[2])
    stream, found = opened
    mode = args[3].upper()
    if mode not in _NACK_MODES:
        raise CommandError("ERR mode must be SILENT, FAIL, or FATAL")
    numbers, count, force = _parse_nack_options(args)
    given_back = 0
    ctx.propagate_nothing()
    for number in numbers:
        delivery = found.pending.get(number)
        if delivery is None and not (force and number in stream):
            continue
        deliveries = 0 if delivery is None else delivery.count
        if count is not None:
            deliveries = count
        elif mode == b"FATAL":
            deliveries = DELIVERIES_MAX
        elif mode == b"SILENT":
            deliveries = max(0, deliveries - 1)
        propagate_delivery(ctx, args[1:3], found, format_id(number), found.nack(number, deliveries))
        given_back += 1
    ctx.dirty += given_back
    return given_back
