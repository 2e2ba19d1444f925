"""Idempotent stream producers of Redis 8.6: XCFGSET and XIDMPRECORD. The state is in `node/types/streams/producers.py`.

XADD IDMP itself is in `commands.py`. It is propagated as a plain XADD followed by XIDMPRECORD, which is left out for
replicas that do not support it.
"""

from hashslot.node.commands.arguments import OptionReader
from hashslot.node.commands.streams.common import parse_stream_id
from hashslot.node.protocol.errors import NO_SUCH_KEY, SYNTAX, CommandError
from hashslot.node.protocol.registry import KEY_UPDATE, Args, CommandGroup, Flag
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.streams.ids import format_id
from hashslot.node.types.streams.producers import DURATION_S_LIMIT, MESSAGES_LIMIT, Producers
from hashslot.node.types.streams.stream import Stream

group = CommandGroup("stream")

_OPTION_LIMITS = {b"IDMP-DURATION": (DURATION_S_LIMIT, "seconds"), b"IDMP-MAXSIZE": (MESSAGES_LIMIT, "entries")}


def create_producers(ctx: Context) -> Producers:
    """Return an empty deduplication table with the `stream-idmp-duration` and `stream-idmp-maxsize` settings."""
    config = ctx.config
    return Producers(config.stream_idmp_duration, config.stream_idmp_maxsize)


def get_or_create_producers(ctx: Context, stream: Stream) -> Producers:
    """Return the stream's deduplication table for XADD IDMP, which maps each producer's message IDs to entry IDs.

    It is created on first use.
    """
    if stream.producers is None:
        stream.producers = create_producers(ctx)
    return stream.producers


def find_duplicate_id(ctx: Context, stream: Stream, producer: bytes, idempotent_id: bytes) -> bytes | None:
    """Return the ID of the entry that `producer` has added with `idempotent_id`, and count a duplicate. Otherwise None."""
    producers = stream.producers
    entry_id = None if producers is None else producers.find(producer, idempotent_id, ctx.now_ms)
    if producers is None or entry_id is None:
        return None
    producers.duplicates += 1
    return format_id(entry_id)


def record_idempotent_id(
    ctx: Context, key: bytes, stream: Stream, producer: bytes, idempotent_id: bytes, entry_id: int
) -> None:
    """Remember that `producer` added `entry_id` with the deduplication ID `idempotent_id` (XADD IDMP).

    A repeat of that XADD then adds nothing. The record is propagated as XIDMPRECORD.
    """
    get_or_create_producers(ctx, stream).record(producer, idempotent_id, entry_id, ctx.now_ms)
    ctx.propagate(b"XIDMPRECORD", key, producer, idempotent_id, format_id(entry_id))


@group.command(
    "XCFGSET key [IDMP-DURATION idmp-duration] [IDMP-MAXSIZE idmp-maxsize]",
    arity=-2,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_UPDATE,
    since="8.6.0",
    summary="Sets how many idempotent IDs a stream keeps per producer, and for how long. A change clears the stored IDs.",
)
def xcfgset(ctx: Context, args: Args) -> Reply:
    """Run XCFGSET: set how long a stream keeps the deduplication IDs of XADD IDMP, and how many per producer.

    Changing either limit clears the remembered IDs.
    """
    stream = ctx.write_as(args[1], Stream)
    if stream is None:
        raise CommandError(NO_SUCH_KEY)
    values: dict[bytes, int] = {}
    options = OptionReader(args, 2)
    for option in options:
        if option not in _OPTION_LIMITS or not options.count_remaining():
            raise CommandError(SYNTAX)
        if option in values:
            raise CommandError(f"ERR {option.decode()} specified multiple times")
        maximum, unit = _OPTION_LIMITS[option]
        number = values[option] = options.next_integer()
        if not 1 <= number <= maximum:
            raise CommandError(f"ERR {option.decode()} must be between 1 and {maximum} {unit}")
    if not values:
        raise CommandError("ERR At least one parameter must be specified")
    producers = get_or_create_producers(ctx, stream)
    duration_s = values.get(b"IDMP-DURATION", producers.duration_s)
    if producers.configure(duration_s, values.get(b"IDMP-MAXSIZE", producers.messages_max)):
        ctx.dirty += 1
    return OK


@group.command(
    "XIDMPRECORD key pid iid stream-id",
    arity=5,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.FAST,
    keys=KEY_UPDATE,
    since="8.6.2",
    summary="Records which entry a producer's idempotent ID refers to. Used in replication and in the AOF.",
)
def xidmprecord(ctx: Context, args: Args) -> Reply:
    """Run XIDMPRECORD: record which entry a producer's deduplication ID (XADD IDMP) belongs to.

    Used in replication and the AOF.

    Raises: CommandError if the key or the entry is missing, or the ID already belongs to a different entry.
    """
    _, key, producer, idempotent_id, text = args
    for name, part in (("producer", producer), ("idempotent", idempotent_id)):
        if not part:
            raise CommandError(f"ERR {name} ID must be non-empty")
    entry_id = parse_stream_id(text)
    stream = ctx.write_as(key, Stream)
    if stream is None:
        raise CommandError(NO_SUCH_KEY)
    if entry_id not in stream and not ctx.client.is_primary:  # On a replica, the XADD may already have trimmed it.
        raise CommandError("ERR No such message in stream")
    producers = get_or_create_producers(ctx, stream)
    existing_id = producers.find(producer, idempotent_id, ctx.now_ms)
    if existing_id is None:
        producers.record(producer, idempotent_id, entry_id, ctx.now_ms)
        ctx.dirty += 1
    elif existing_id != entry_id:
        raise CommandError("ERR IID already exists for this producer with a different stream ID")
    return OK
