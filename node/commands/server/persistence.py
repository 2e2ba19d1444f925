"""SAVE, BGSAVE, BGREWRITEAOF and LASTSAVE (https://redis.io/docs/management/persistence/).

`node/dataset/rdb_saver.py` writes the RDB file.
"""

from hashslot.node.base.logs import log
from hashslot.node.base.version import only_in_valkey
from hashslot.node.protocol.changes import NewOptions
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context

group = CommandGroup("server")

_IN_PROGRESS = "ERR Background save already in progress"


@group.command(
    "SAVE",
    arity=1,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.NO_ASYNC_LOADING | Flag.NO_MULTI,
    since="1.0.0",
    summary="Writes all data to the RDB file, blocking all clients meanwhile.",
    complexity="O(N) for N keys in all databases.",
)
def save(ctx: Context, args: Args) -> Reply:
    """Handle SAVE: write all data to the RDB file, blocking all clients meanwhile."""
    saving = ctx.node.rdb_saver
    if saving.in_progress:
        raise CommandError(_IN_PROGRESS)
    try:
        saving.save_blocking()
    except (OSError, TypeError) as error:
        log.warning("Error saving DB on disk: %s", error)
        raise CommandError("ERR") from error
    return OK


@group.command(
    "BGSAVE [SCHEDULE | CANCEL]",
    arity=-1,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.NO_ASYNC_LOADING,
    since="1.0.0",
    summary="Writes all data to the RDB file while clients are served.",
    history=(("3.2.2", "Takes `SCHEDULE`."), ("8.1.0", "Takes `CANCEL`, as in Valkey.")),
    changes=(NewOptions(only_in_valkey("8.1.0"), "CANCEL"),),
)
def bgsave(ctx: Context, args: Args) -> Reply:
    """Handle BGSAVE: start writing the RDB file in the background, or stop such a save (CANCEL).

    SCHEDULE makes no difference. In Redis it waits for another child process to exit, but hashslot does not fork.
    """
    option = args[1].lower() if len(args) == 2 else b""
    if len(args) > 1 and option not in (b"schedule", b"cancel"):
        raise CommandError(SYNTAX)
    saving = ctx.node.rdb_saver
    if option == b"cancel":
        if not saving.in_progress:
            raise CommandError("ERR Background saving is currently not in progress or scheduled")
        saving.abort_background_save()
        return "Background saving cancelled"
    if saving.in_progress:
        raise CommandError(_IN_PROGRESS)
    saving.start_background_save()
    return "Background saving started"


@group.command(
    "BGREWRITEAOF",
    arity=1,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.NO_ASYNC_LOADING,
    since="1.0.0",
    summary="Compacts the append-only file while clients are served.",
)
def bgrewriteaof(ctx: Context, args: Args) -> Reply:
    """Handle BGREWRITEAOF: start or schedule a background rewrite of the AOF. Fails if one is already running."""
    return ctx.node.aof.request_rewrite()


@group.command(
    "LASTSAVE",
    arity=1,
    flags=Flag.LOADING | Flag.STALE | Flag.FAST,
    since="1.0.0",
    summary="Returns the Unix time of the last successful RDB save.",
    acl=(
        "admin",
        "dangerous",
    ),
    hints=("nondeterministic_output",),
)
def lastsave(ctx: Context, args: Args) -> Reply:
    """Handle LASTSAVE: reply with the Unix time in seconds of the last successful RDB save."""
    return ctx.node.rdb_saver.last_save_ms // 1000
