"""Commands for the server as a whole, such as FLUSHALL, INFO, MONITOR and SHUTDOWN. INFO's sections are in `node/stats/`."""

from hashslot.node.base.version import (
    HASHSLOT_VERSION,
    is_later,
    only_in_valkey,
)
from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.common import get_database
from hashslot.node.commands.server.info_sections import format_info
from hashslot.node.commands.server.lolwut import draw_schotter, draw_slot_ring
from hashslot.node.protocol import errors
from hashslot.node.protocol.changes import NewOptions, NewUsage
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import NO_REPLY, OK, Reply, Verbatim
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import INT_MAX, INT_MIN

group = CommandGroup("server")

_SHUTDOWN_OPTIONS = frozenset(("nosave", "save", "now", "force", "safe", "failover", "abort"))

# Data -----------------------------------------------------------------------------------------------------------------


@group.command(
    "DBSIZE",
    arity=1,
    flags=Flag.READONLY | Flag.FAST,
    since="1.0.0",
    summary="Counts the keys of this database.",
    acl=("keyspace",),
    hints=(
        "request_policy:all_shards",
        "response_policy:agg_sum",
    ),
)
def dbsize(ctx: Context, args: Args) -> Reply:
    return len(ctx.database)


@group.command(
    "FLUSHALL [ASYNC | SYNC]",
    arity=-1,
    flags=Flag.WRITE,
    since="1.0.0",
    summary="Empties every database.",
    complexity="O(N) for N keys in all databases.",
    acl=(
        "dangerous",
        "keyspace",
    ),
    hints=(
        "request_policy:all_shards",
        "response_policy:all_succeeded",
    ),
    history=(
        ("4.0.0", "Takes `ASYNC`."),
        ("6.2.0", "Takes `SYNC`."),
    ),
)
def flushall(ctx: Context, args: Args) -> Reply:
    _check_flush_options(args)
    removed = ctx.node.flush_databases(ctx.node.databases)
    ctx.node.catalog_keeper.on_flush()
    ctx.node.cursors.delete_all()
    is_saved = ctx.node.rdb_saver.on_flushall()
    return _finish_flush(ctx, args, 0 if is_saved else removed)


@group.command(
    "FLUSHDB [ASYNC | SYNC]",
    arity=-1,
    flags=Flag.WRITE,
    since="1.0.0",
    summary="Empties this database.",
    complexity="O(N) for N keys in this database.",
    acl=(
        "dangerous",
        "keyspace",
    ),
    hints=(
        "request_policy:all_shards",
        "response_policy:all_succeeded",
    ),
    history=(
        ("4.0.0", "Takes `ASYNC`."),
        ("6.2.0", "Takes `SYNC`."),
    ),
)
def flushdb(ctx: Context, args: Args) -> Reply:
    _check_flush_options(args)
    removed = ctx.node.flush_databases([ctx.database])
    if ctx.database.index == 0:
        ctx.node.catalog_keeper.on_flush()
        ctx.node.cursors.delete_all()
    return _finish_flush(ctx, args, removed)


def _check_flush_options(args: Args) -> None:
    """Raise a syntax error unless a flush command has at most one option, ASYNC or SYNC.

    Both behave the same: memory is always freed incrementally, and is accounted as free at once.
    """
    if len(args) > 2 or (len(args) == 2 and args[1].lower() not in (b"async", b"sync")):
        raise CommandError(errors.SYNTAX)


def _finish_flush(ctx: Context, args: Args, removed: int) -> Reply:
    """Finish the FLUSHALL or FLUSHDB request `args`: count its `removed` keys as changes, propagate it and return OK.

    The flush is propagated even if nothing was removed, because replicas may hold keys that this node does not.
    """
    ctx.dirty += removed
    ctx.propagate(*args)
    return OK


@group.command(
    "SWAPDB index1 index2",
    arity=3,
    flags=Flag.WRITE | Flag.FAST,
    since="4.0.0",
    summary="Exchanges the contents of two databases.",
    complexity="O(N) for N clients that watch keys of the two, or wait for some.",
    acl=(
        "dangerous",
        "keyspace",
    ),
)
def swapdb(ctx: Context, args: Args) -> Reply:
    """Handle SWAPDB: exchange the contents of two databases. Not allowed in cluster mode."""
    node = ctx.node
    if node.clustered:
        raise CommandError("ERR SWAPDB is not allowed in cluster mode")
    first, second = _parse_db_index(args[1], "first"), _parse_db_index(args[2], "second")
    first_db, second_db = get_database(node, first), get_database(node, second)
    if first_db is not second_db:
        node.observers.notify_replaced(first_db, second_db)
        node.observers.notify_replaced(second_db, first_db)
        first_db.swap(second_db)
        node.key_access.swap(first_db, second_db)
        node.tracking.invalidate_all()
    ctx.dirty += 1
    return OK


def _parse_db_index(text: bytes, which: str) -> int:
    """Parse a database index of SWAPDB, without checking that the database exists.

    Raises: CommandError, which mentions `which` ("first" or "second"), if `text` is not a 32-bit integer.
    """
    return parse_integer(text, f"ERR invalid {which} DB index", INT_MIN, INT_MAX)


# Information ----------------------------------------------------------------------------------------------------------


@group.command(
    "INFO [section [section ...]]",
    arity=-1,
    flags=Flag.LOADING | Flag.STALE,
    since="1.0.0",
    summary="Reports statistics about the server, its clients, its data and its replication.",
    acl=("dangerous",),
    hints=(
        "nondeterministic_output",
        "request_policy:all_shards",
        "response_policy:special",
    ),
    history=(("7.0.0", "Takes more than one section."),),
    changes=(NewUsage("7.0.0", lambda used: len(used.get("section", ())) > 1),),
)
def info_command(ctx: Context, args: Args) -> Reply:
    """Handle INFO: reply with the requested sections of the server's statistics as text."""
    sections = [section.lower().decode("latin-1") for section in args[1:]]
    return Verbatim(format_info(ctx.node, sections).encode("utf-8", "surrogateescape"))


@group.command(
    "TIME",
    arity=1,
    flags=Flag.LOADING | Flag.STALE | Flag.FAST,
    since="2.6.0",
    summary="Returns the server's Unix time as seconds and microseconds.",
    hints=("nondeterministic_output",),
)
def time_command(ctx: Context, args: Args) -> Reply:
    """Handle TIME: reply with the Unix time as [seconds, microseconds].

    Since Redis 7.2, it stands still in a transaction or script, but only until the script exceeds `busy-reply-threshold`.
    A script can therefore wait by it. The time that decides expiry always stands still.
    """
    time_us = ctx.read_clock_us()
    if ctx.may_block or not (ctx.is_script_busy or is_later("7.2.0", ctx.version)):
        time_us = _get_request_time_us(ctx, time_us)
    return [b"%d" % part for part in divmod(time_us, 1_000_000)]


def _get_request_time_us(ctx: Context, clock_us: int) -> int:
    """Return the time in microseconds for TIME: `clock_us`, clamped to the millisecond of the request's cached time.

    Within a transaction or script, repeated calls return the same value.
    """
    if not ctx.may_block and ctx.atomic_time_us // 1000 == ctx.now_ms:
        return ctx.atomic_time_us
    ctx.atomic_time_us = min(max(clock_us, ctx.now_ms * 1000), ctx.now_ms * 1000 + 999)
    return ctx.atomic_time_us


@group.command(
    "MONITOR",
    arity=1,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.LOADING | Flag.STALE,
    since="1.0.0",
    summary="Streams every command that the server processes to this client.",
)
def monitor(ctx: Context, args: Args) -> Reply:
    """Handle MONITOR: start streaming every command that the server processes to this client."""
    node, client = ctx.node, ctx.client
    if client.is_replica:
        return NO_REPLY
    node.monitors.set_monitoring(client, True)
    return OK


@group.command(
    "LOLWUT [VERSION version]",
    arity=-1,
    flags=Flag.READONLY | Flag.FAST,
    since="5.0.0",
    summary="Draws a picture, followed by the server's version.",
)
def lolwut(ctx: Context, args: Args) -> Reply:
    """Handle LOLWUT: reply with a text drawing, followed by the server's version.

    The drawing shows the hash slots as a ring. VERSION 5 selects Redis 5's drawing, "Schotter", instead.
    """
    version, sizes = 0, args[1:]
    if len(args) >= 3 and args[1].lower() == b"version":
        version = parse_integer(args[2])
        sizes = args[3:]
    numbers = [parse_integer(size) for size in sizes[:3]]
    config = ctx.config
    server = f"Valkey ver. {config.valkey_version}" if config.uses_valkey_name else f"Redis ver. {config.redis_release}"
    signature = f"{server} (hashslot {HASHSLOT_VERSION})\n"
    random = ctx.random
    if version == 5:
        columns, per_row, rows = (numbers + [66, 8, 12][len(numbers) :])[:3]
        picture = draw_schotter(_clamp_size(columns, 1000), _clamp_size(per_row, 200), _clamp_size(rows, 200), random)
        return Verbatim(f"{picture}\nGeorg Nees - schotter, plotter on paper, 1968. {signature}".encode())
    shards, radius = (numbers + [6, 30][len(numbers) :])[:2]
    picture = draw_slot_ring(_clamp_size(shards, 200), _clamp_size(radius, 500), random)
    return Verbatim(f"{picture}\n16384 slots, {_clamp_size(shards, 200)} shards. {signature}".encode())


def _clamp_size(number: int, maximum: int) -> int:
    """Clamp `number` to the range from 1 to `maximum`."""
    return min(max(1, number), maximum)


# Shutdown -------------------------------------------------------------------------------------------------------------


@group.command(
    "SHUTDOWN [[NOSAVE | SAVE] [NOW] [FORCE] [SAFE] [FAILOVER] | ABORT]",
    arity=-1,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.NO_MULTI | Flag.ALLOW_BUSY,
    since="1.0.0",
    summary="Stops the server, saving the data first if it is configured to.",
    complexity="O(N) to save N keys in all databases, O(1) if nothing is saved.",
    history=(("7.0.0", "Takes `NOW`, `FORCE` and `ABORT`."), ("9.0.0", "Takes `SAFE` and `FAILOVER`.")),
    changes=(
        NewOptions("7.0.0", "NOW FORCE ABORT"),
        NewOptions(only_in_valkey("9.0.0"), "SAFE FAILOVER"),
    ),
)
def shutdown(ctx: Context, args: Args) -> Reply:
    """Handle SHUTDOWN: stop the server, saving first if so configured or asked, or cancel a pending shutdown (ABORT)."""
    options = {option.lower().decode("latin-1") for option in args[1:]}
    if options - _SHUTDOWN_OPTIONS or {"save", "nosave"} <= options or ("abort" in options and len(args) > 2):
        raise CommandError(errors.SYNTAX)
    if "abort" in options:
        ctx.node.shutdown.abort()
        return OK
    if "failover" in options and not ctx.database.clustered:
        raise CommandError("ERR SHUTDOWN FAILOVER is only supported in cluster mode.")
    return ctx.node.shutdown.request(options)
