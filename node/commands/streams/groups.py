"""XGROUP, which manages consumer groups."""

from hashslot.node.commands.arguments import OptionReader
from hashslot.node.commands.help import add_help
from hashslot.node.commands.streams.common import (
    format_name,
    get_or_create_consumer,
    parse_id_or_bound,
    parse_stream_id,
)
from hashslot.node.engine.emulation import SUBCOMMAND_ERROR_OF_6_2
from hashslot.node.keyspace.lazy_free import LAZY_FREE_THRESHOLD
from hashslot.node.protocol.changes import NewOptions
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.streams.groups import UNKNOWN, ConsumerGroup
from hashslot.node.types.streams.stream import Stream

group = CommandGroup("stream")

_NO_KEY = (
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option"
    " to create an empty stream automatically."
)

group.container("XGROUP", since="5.0.0", summary="Commands that manage consumer groups.", acl=())


def wrong_subcommand_error(args: Args) -> CommandError:
    """Return the error for a subcommand of XGROUP or XINFO that was given invalid arguments."""
    name = args[0].upper().decode("latin-1")
    return CommandError(
        f"ERR unknown subcommand or wrong number of arguments for '{format_name(args[1][:128])}'. Try {name} HELP."
    )


def _parse_group_options(args: Args, create: bool) -> tuple[bool, int]:
    """Parse the options of XGROUP CREATE (if `create` is set) or XGROUP SETID.

    Return whether MKSTREAM is given, and the ENTRIESREAD value (-1 if absent).

    Raises: CommandError if an option is invalid.
    """
    create_stream = False
    entries_read = UNKNOWN
    options = OptionReader(args, 5)
    for option in options:
        if create and option == b"MKSTREAM":
            create_stream = True
        elif option == b"ENTRIESREAD" and options.count_remaining():
            entries_read = options.next_integer()
            if entries_read < 0 and entries_read != UNKNOWN:
                raise CommandError("ERR value for ENTRIESREAD must be positive or -1")
        else:
            raise wrong_subcommand_error(args)
    return create_stream, entries_read


def _limit_entries_read(ctx: Context, args: Args, stream: Stream, entries_read: int) -> int:
    """Return the ENTRIESREAD value of the request `args`, lowered to the number of entries ever added to `stream`.

    A lowered value is propagated, because not every server lowers it. A primary's value is applied as it is.
    """
    if entries_read <= stream.entries_added or ctx.client.is_primary:
        return entries_read
    create_option = [b"MKSTREAM"] if args[1].upper() == b"CREATE" else []
    ctx.propagate(*args[:5], *create_option, b"ENTRIESREAD", b"%d" % stream.entries_added)
    return stream.entries_added


def _require_stream(ctx: Context, key: bytes) -> Stream:
    """Return the stream at `key` for writing.

    Raises: CommandError if the key does not exist or holds another type.
    """
    stream = ctx.write_as(key, Stream)
    if stream is None:
        raise CommandError(_NO_KEY)
    return stream


def _require_group(ctx: Context, args: Args) -> ConsumerGroup:
    """Return the consumer group that `XGROUP subcommand key group` names.

    Raises: CommandError if the key or the group does not exist.
    """
    consumer_group = _require_stream(ctx, args[2]).groups.get(args[3])
    if consumer_group is None:
        raise no_such_group_error(args[2], args[3])
    return consumer_group


def no_such_group_error(key: bytes, name: bytes) -> CommandError:
    """Return the NOGROUP error for a stream that exists but has no group `name`."""
    return CommandError(f"NOGROUP No such consumer group '{format_name(name)}' for key name '{format_name(key)}'")


@group.command(
    "XGROUP CREATE key group <id | $> [MKSTREAM] [ENTRIESREAD entries-read]",
    arity=-5,
    flags=Flag.WRITE | Flag.DENYOOM,
    keys=(KeySpec("RW insert", begin=2),),
    since="5.0.0",
    summary="Creates a consumer group that receives the entries after an ID.",
    history=(("7.0.0", "Accepts `entries_read`."),),
    changes=(NewOptions("7.0.0", "ENTRIESREAD", SUBCOMMAND_ERROR_OF_6_2),),
    of="XGROUP",
)
def xgroup_create(ctx: Context, args: Args) -> Reply:
    """Run XGROUP CREATE: add a consumer group that reads the entries after an ID. MKSTREAM creates a missing stream."""
    create_stream, entries_read = _parse_group_options(args, True)
    key = args[2]
    stream = ctx.write_as(key, Stream)
    if stream is None and not create_stream:
        raise CommandError(_NO_KEY)
    if len(args) > 8:
        raise wrong_subcommand_error(args)
    newest = 0 if stream is None else stream.last_id
    last_id = newest if args[4] == b"$" else parse_stream_id(args[4])
    if stream is None:
        stream = Stream()
        ctx.set(key, stream)
    elif args[3] in stream.groups:
        raise CommandError("BUSYGROUP Consumer Group name already exists")
    stream.groups[args[3]] = ConsumerGroup(last_id, _limit_entries_read(ctx, args, stream, entries_read))
    ctx.modified("xgroup-create", key)
    return OK


@group.command(
    "XGROUP SETID key group <id | $> [ENTRIESREAD entries-read]",
    arity=-5,
    flags=Flag.WRITE,
    keys=(KeySpec("RW update", begin=2),),
    since="5.0.0",
    summary="Changes the ID after which a group receives entries.",
    history=(("7.0.0", "Accepts `entries_read`."),),
    changes=(NewOptions("7.0.0", "ENTRIESREAD", SUBCOMMAND_ERROR_OF_6_2),),
    of="XGROUP",
)
def xgroup_setid(ctx: Context, args: Args) -> Reply:
    """Run XGROUP SETID: set the group's last delivered ID and its `entries-read` counter."""
    _, entries_read = _parse_group_options(args, False)
    consumer_group = _require_group(ctx, args)
    if len(args) not in (5, 7):
        raise wrong_subcommand_error(args)
    stream = _require_stream(ctx, args[2])
    consumer_group.last_id = stream.last_id if args[4] == b"$" else parse_id_or_bound(args[4])
    consumer_group.entries_read = _limit_entries_read(ctx, args, stream, entries_read)
    ctx.modified("xgroup-setid", args[2])
    return OK


@group.command(
    "XGROUP DESTROY key group",
    arity=4,
    flags=Flag.WRITE,
    keys=(KeySpec("RW delete", begin=2),),
    since="5.0.0",
    summary="Deletes a group with its consumers and its pending entries list.",
    complexity="O(N) for N pending entries.",
    of="XGROUP",
)
def xgroup_destroy(ctx: Context, args: Args) -> Reply:
    """Run XGROUP DESTROY: delete a consumer group. Reply with 1, or with 0 if it did not exist."""
    consumer_group = _require_stream(ctx, args[2]).groups.pop(args[3], None)
    if consumer_group is None:
        return 0
    if len(consumer_group) + len(consumer_group.consumers) > LAZY_FREE_THRESHOLD:
        ctx.free_later(consumer_group)
    ctx.modified("xgroup-destroy", args[2])
    return 1


@group.command(
    "XGROUP CREATECONSUMER key group consumer",
    arity=5,
    flags=Flag.WRITE | Flag.DENYOOM,
    keys=(KeySpec("RW insert", begin=2),),
    since="6.2.0",
    summary="Adds a consumer to a group.",
    of="XGROUP",
)
def xgroup_createconsumer(ctx: Context, args: Args) -> Reply:
    """Run XGROUP CREATECONSUMER: add a consumer to a group. Reply with 1, or with 0 if it already exists."""
    consumer_group = _require_group(ctx, args)
    if args[4] in consumer_group.consumers:
        return 0
    get_or_create_consumer(ctx, args[2], consumer_group, args[4])
    return 1


@group.command(
    "XGROUP DELCONSUMER key group consumer",
    arity=5,
    flags=Flag.WRITE,
    keys=(KeySpec("RW delete", begin=2),),
    since="5.0.0",
    summary="Removes a consumer from a group, and drops its pending entries.",
    complexity="O(N) for N pending entries of the consumer.",
    of="XGROUP",
)
def xgroup_delconsumer(ctx: Context, args: Args) -> Reply:
    """Run XGROUP DELCONSUMER: remove a consumer and its pending entries, and reply with how many were pending."""
    consumer_group = _require_group(ctx, args)
    if args[4] not in consumer_group.consumers:
        return 0
    pending = consumer_group.drop_consumer(args[4])
    ctx.modified("xgroup-delconsumer", args[2])
    return pending


add_help(group, "XGROUP", since="5.0.0")
