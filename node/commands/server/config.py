"""The CONFIG command: read, change and rewrite settings, and reset statistics."""

from hashslot.node.commands.help import add_help
from hashslot.node.protocol import errors
from hashslot.node.protocol.changes import NewArity
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.settings.config import ConfigError
from hashslot.node.settings.config_rewrite import rewrite_config_file
from hashslot.node.state.context import Context

group = CommandGroup("server")

group.container("CONFIG", since="2.0.0", summary="Reads and changes the settings of the running server.")


@group.command(
    "CONFIG GET parameter [parameter ...]",
    arity=-3,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.LOADING | Flag.STALE,
    since="2.0.0",
    summary="Reads the settings whose names match any of the patterns.",
    complexity="O(N) for N patterns.",
    history=(("7.0.0", "Takes more than one pattern."),),
    changes=(NewArity("7.0.0", before=3),),
    of="CONFIG",
)
def config_get(ctx: Context, args: Args) -> Reply:
    """Handle CONFIG GET: reply with the settings whose names match any of the patterns, with their values.

    The launcher's secret is redacted, because its login may do everything, whatever the rules of the client's user.
    """
    values = ctx.config.get_matching(args[2:])
    names = [name for name in values if name.lower() in (b"masterauth", b"primaryauth")]
    if names and ctx.node.users.must_hide_masterauth(ctx.client):
        values |= dict.fromkeys(names, b"(redacted)")
    return values


@group.command(
    "CONFIG SET parameter value [parameter value ...]",
    arity=-4,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.LOADING | Flag.STALE,
    since="2.0.0",
    summary="Changes settings at run time. If any value is rejected, nothing changes.",
    complexity="O(N) for N settings.",
    hints=(
        "request_policy:all_nodes",
        "response_policy:all_succeeded",
    ),
    history=(("7.0.0", "Takes more than one setting."),),
    changes=(NewArity("7.0.0", before=4),),
    of="CONFIG",
)
def config_set(ctx: Context, args: Args) -> Reply:
    """Handle CONFIG SET: change one or more settings. If any value is rejected, nothing changes."""
    if len(args) % 2:
        raise CommandError(errors.SYNTAX)
    try:
        ctx.config.set_args(args[2:], local=ctx.client.is_local)
    except ConfigError as error:
        raise CommandError(str(error)) from None
    return OK


@group.command(
    "CONFIG REWRITE",
    arity=2,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.LOADING | Flag.STALE,
    since="2.8.0",
    summary="Writes the current settings to the configuration file.",
    hints=(
        "request_policy:all_nodes",
        "response_policy:all_succeeded",
    ),
    of="CONFIG",
)
def config_rewrite(ctx: Context, args: Args) -> Reply:
    """Handle CONFIG REWRITE: write the current settings to the configuration file. Fails if there is none."""
    node = ctx.node
    path = node.identity.config_file or node.config.file
    if not path:
        raise CommandError("ERR The server is running without a config file")
    try:
        rewrite_config_file(path, node.config, node.users.format_config_lines())
    except OSError as error:
        raise CommandError(f"ERR Rewriting config file: {error.strerror}") from None
    return OK


@group.command(
    "CONFIG RESETSTAT",
    arity=2,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.LOADING | Flag.STALE,
    since="2.0.0",
    summary="Sets the counters that INFO reports back to 0.",
    hints=(
        "request_policy:all_nodes",
        "response_policy:all_succeeded",
    ),
    of="CONFIG",
)
def config_resetstat(ctx: Context, args: Args) -> Reply:
    """Handle CONFIG RESETSTAT: reset the counters that INFO and CLUSTER SLOT-STATS report."""
    node = ctx.node
    node.stats.reset()
    node.slot_stats.reset()
    node.commands.reset_stats()
    node.replication.held_replies.timer.reset_stats()
    for component in (node.command_log.slow, node.memory, node.rdb_saver, node.aof, node.python_entries):
        component.reset_stats()
    return OK


add_help(group, "CONFIG", since="5.0.0")
