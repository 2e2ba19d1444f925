"""XSETID, which sets a stream's last ID and its counters."""

from hashslot.node.base.version import is_later
from hashslot.node.commands.arguments import OptionReader
from hashslot.node.commands.streams.common import parse_stream_id, propagate_group_position
from hashslot.node.engine.emulation import get_client_version
from hashslot.node.protocol.changes import NewArity
from hashslot.node.protocol.errors import NO_SUCH_KEY, SYNTAX, CommandError
from hashslot.node.protocol.registry import KEY_UPDATE, Args, CommandGroup, Flag
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.streams.stream import Stream

group = CommandGroup("stream")


@group.command(
    "XSETID key last-id [ENTRIESADDED entries-added] [MAXDELETEDID max-deleted-id]",
    arity=-3,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.FAST,
    keys=KEY_UPDATE,
    since="5.0.0",
    summary="Sets a stream's last ID and counters. Used in replication.",
    history=(("7.0.0", "Accepts `entries_added` and `max_deleted_entry_id`."),),
    changes=(NewArity("7.0.0", before=3),),
)
def xsetid(ctx: Context, args: Args) -> Reply:
    """Run XSETID: set the stream's last ID and, if given, its ENTRIESADDED and MAXDELETEDID values.

    Raises: CommandError if the key is missing, or the values contradict the stream's entries.
    """
    last_id = parse_stream_id(args[2])
    added: int | None = None
    max_deleted = 0
    is_replay = ctx.client.is_primary  # Redis 7.0 lets the last ID fall below that of a deleted entry.
    options = OptionReader(args, 3)
    for option in options:
        if option == b"ENTRIESADDED":
            added = options.next_integer()
            if added < 0:
                raise CommandError("ERR entries_added must be positive")
        elif option == b"MAXDELETEDID":
            max_deleted = parse_stream_id(options.next_value())
            if last_id < max_deleted and not is_replay:
                raise CommandError("ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id")
        else:
            raise CommandError(SYNTAX)
    stream = ctx.write_as(args[1], Stream)
    if stream is None:
        raise CommandError(NO_SUCH_KEY)
    if last_id < stream.max_deleted_id and not is_replay:
        raise CommandError("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id")
    if stream.length and last_id < stream.last_valid_id():
        raise CommandError("ERR The ID specified in XSETID is smaller than the target stream top item")
    if stream.length and added is not None and stream.length > added:
        raise CommandError("ERR The entries_added specified in XSETID is smaller than the target stream length")
    stream.last_id = last_id
    stream.drop_tombstones_above(last_id)
    if added is not None:
        if added < stream.entries_added:
            _lower_entries_read(ctx, args, stream, added)
        stream.entries_added = added
    if max_deleted:
        stream.max_deleted_id = max_deleted
    ctx.modified("xsetid", args[1])
    return OK


def _lower_entries_read(ctx: Context, args: Args, stream: Stream, added: int) -> None:
    """Let no group have read more than the `added` entries that the XSETID `args` sets, as in Redis 8.12.

    The lowered values are propagated, because earlier servers keep theirs.
    """
    if ctx.client.is_primary or is_later("8.12.0", get_client_version(ctx)):
        return
    ctx.propagate(*args)
    for name, consumer_group in stream.groups.items():
        if consumer_group.entries_read > added:
            consumer_group.entries_read = added
            propagate_group_position(ctx, [args[1], name], consumer_group)
