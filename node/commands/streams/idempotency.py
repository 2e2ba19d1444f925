"""Commands: what a stream remembers of its producers, XCFGSET and XIDMPRECORD of Redis 8.6 (`types/stream_producers.py`).

XADD IDMP is in streams.py. Replicas hear of its entry as of any other, and behind it XIDMPRECORD, which those leave out that
do not know it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from hashslot.node.commands.arguments import OptionReader
from hashslot.node.commands.streams.common import parse_stream_id
from hashslot.node.engine.errors import NO_SUCH_KEY, SYNTAX, CommandError
from hashslot.node.engine.registry import KEY_UPDATE, Args, CommandGroup, Flag
from hashslot.node.engine.resp import OK, Reply
from hashslot.node.types.stream import Stream
from hashslot.node.types.stream_id import format_id
from hashslot.node.types.stream_producers import DURATION_S_LIMIT, MESSAGES_LIMIT, Producers

if TYPE_CHECKING:
    from hashslot.node.engine.context import Context

group = CommandGroup("stream")

_OPTION_LIMITS = {b"IDMP-DURATION": (DURATION_S_LIMIT, "seconds"), b"IDMP-MAXSIZE": (MESSAGES_LIMIT, "entries")}


def get_or_create_producers(ctx: Context, stream: Stream) -> Producers:
    """What the stream remembers; from now on it does."""
    if stream.producers is None:
        config = ctx.node.config
        stream.producers = Producers(config.stream_idmp_duration, config.stream_idmp_maxsize)
    return stream.producers


def record_idempotent_id(ctx: Context, key: bytes, stream: Stream, producer: bytes, message: bytes, number: int) -> None:
    """A producer's message has become this entry: remember, and tell."""
    get_or_create_producers(ctx, stream).record(producer, message, number, ctx.now_ms)
    ctx.propagate(b"XIDMPRECORD", key, producer, message, format_id(number))


@group.command(
    "XCFGSET key [IDMP-DURATION idmp-duration] [IDMP-MAXSIZE idmp-maxsize]",
    arity=-2,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_UPDATE,
    since="8.6.0",
    summary="Sets for how long, and how many, messages of each producer are remembered. A change forgets those that are.",
)
def xcfgset(ctx: Context, args: Args) -> Reply:
    stream = ctx.write_as(args[1], Stream)
    if stream is None:
        raise CommandError(NO_SUCH_KEY)
    found: dict[bytes, int] = {}
    options = OptionReader(args, 2)
    for word in options:
        if word not in _OPTION_LIMITS or not options.count_remaining():
            raise CommandError(SYNTAX)
        name = word.decode()
        if word in found:
            raise CommandError(f"ERR {name} specified multiple times")
        most, of = _OPTION_LIMITS[word]
        found[word] = options.next_integer()
        if not 1 <= found[word] <= most:
            raise CommandError(f"ERR {name} must be between 1 and {most} {of}")
    if not found:
        raise CommandError("ERR At least one parameter must be specified")
    producers = get_or_create_producers(ctx, stream)
    duration_s = found.get(b"IDMP-DURATION", producers.duration_s)
    if producers.configure(duration_s, found.get(b"IDMP-MAXSIZE", producers.messages_max)):
        ctx.dirty += 1
    return OK


@group.command(
    "XIDMPRECORD key pid iid stream-id",
    arity=5,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.FAST,
    keys=KEY_UPDATE,
    since="8.6.2",
    summary="Notes which entry a producer's message became. Replicas and append-only files are told so.",
)
def xidmprecord(ctx: Context, args: Args) -> Reply:
    _, key, producer, message, text = args
    for name, part in (("producer", producer), ("idempotent", message)):
        if not part:
            raise CommandError(f"ERR {name} ID must be non-empty")
    number = parse_stream_id(text)
    stream = ctx.write_as(key, Stream)
    if stream is None:
        raise CommandError(NO_SUCH_KEY)
    if number not in stream and not ctx.client.is_primary:  # It may have been trimmed at once.
        raise CommandError("ERR No such message in stream")
    producers = get_or_create_producers(ctx, stream)
    before = producers.find(producer, message, ctx.now_ms)
    if before is None:
        producers.record(producer, message, number, ctx.now_ms)
        ctx.dirty += 1
    elif before != number:
        raise CommandError("ERR IID already exists for this producer with a different stream ID")
    return OK
