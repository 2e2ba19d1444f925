"""SLOWLOG and COMMANDLOG: the logs of slow commands, large requests and large replies."""

from itertools import islice

from hashslot.node.base.version import NOT_IN_REDIS
from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.help import add_help
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.stats.command_log import ThresholdLog

group = CommandGroup("server")

_ADMIN_FLAGS = Flag.ADMIN | Flag.LOADING | Flag.STALE
_DEFAULT_COUNT = 10
_LOG_TYPE_SYNTAX = "<SLOW | LARGE-REQUEST | LARGE-REPLY>"


def _format_entries(log: ThresholdLog, count: int) -> Reply:
    """Return the newest `count` entries of `log` as a reply, or all of them if `count` is -1."""
    return [
        [entry.entry_id, entry.time_s, entry.value, entry.args, entry.address.encode("utf-8", "surrogateescape"), entry.name]
        for entry in islice(log.entries, None if count == -1 else count)
    ]


def _parse_count(text: bytes) -> int:
    """Parse the number of log entries to return: 0 or more, or -1 for all. Raises CommandError for anything else."""
    return parse_integer(text, "ERR count should be greater than or equal to -1", low=-1)


def _select_log(ctx: Context, kind: bytes) -> ThresholdLog:
    """Return the command log that `kind` names: slow, large-request or large-reply. Raises CommandError for any other."""
    log = ctx.node.command_log
    logs = {b"slow": log.slow, b"large-request": log.requests, b"large-reply": log.replies}
    if kind.lower() not in logs:
        raise CommandError("ERR type should be one of the following: slow, large-request, large-reply")
    return logs[kind.lower()]


group.container("SLOWLOG", since="2.2.12", summary="Reads and clears the log of slow commands.")


@group.command(
    "SLOWLOG GET [count]",
    arity=-2,
    flags=_ADMIN_FLAGS,
    since="2.2.12",
    summary="Returns recent slow commands: ID, time, microseconds, arguments, client address and client name.",
    complexity="O(N) for N entries.",
    hints=("request_policy:all_nodes", "nondeterministic_output"),
    history=(("4.0.0", "Reports the client's address and name."),),
    of="SLOWLOG",
)
def slowlog_get(ctx: Context, args: Args) -> Reply:
    """Handle SLOWLOG GET: reply with the newest entries of the slow log, or all of them for a count of -1."""
    if len(args) > 3:
        raise CommandError("ERR unknown subcommand or wrong number of arguments for 'GET'. Try SLOWLOG HELP.")
    return _format_entries(ctx.node.command_log.slow, _parse_count(args[2]) if len(args) == 3 else _DEFAULT_COUNT)


@group.command(
    "SLOWLOG LEN",
    arity=2,
    flags=_ADMIN_FLAGS,
    since="2.2.12",
    summary="Counts the entries of the slow log.",
    hints=("request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"),
    of="SLOWLOG",
)
def slowlog_len(ctx: Context, args: Args) -> Reply:
    """Handle SLOWLOG LEN: reply with the number of entries in the slow log."""
    return len(ctx.node.command_log.slow.entries)


@group.command(
    "SLOWLOG RESET",
    arity=2,
    flags=_ADMIN_FLAGS,
    since="2.2.12",
    summary="Empties the slow log.",
    complexity="O(N) for N entries.",
    hints=("request_policy:all_nodes", "response_policy:all_succeeded"),
    of="SLOWLOG",
)
def slowlog_reset(ctx: Context, args: Args) -> Reply:
    """Handle SLOWLOG RESET: empty the slow log."""
    ctx.node.command_log.slow.entries.clear()
    return OK


add_help(group, "SLOWLOG", since="6.2.0")


group.container(
    "COMMANDLOG",
    since="8.1.0",
    valkey_since="8.1.0",
    redis_since=NOT_IN_REDIS,
    summary="Reads and clears the logs of slow commands, large requests and large replies.",
)


@group.command(
    f"COMMANDLOG GET count {_LOG_TYPE_SYNTAX}",
    arity=4,
    flags=_ADMIN_FLAGS,
    since="8.1.0",
    valkey_since="8.1.0",
    summary="Returns recent entries of a log as SLOWLOG GET does. The size logs give bytes instead of microseconds.",
    complexity="O(N) for N entries.",
    hints=("request_policy:all_nodes", "nondeterministic_output"),
    of="COMMANDLOG",
)
def commandlog_get(ctx: Context, args: Args) -> Reply:
    """Handle COMMANDLOG GET: reply with the newest entries of the slow, large-request or large-reply log."""
    count = _parse_count(args[2])
    return _format_entries(_select_log(ctx, args[3]), count)


@group.command(
    f"COMMANDLOG LEN {_LOG_TYPE_SYNTAX}",
    arity=3,
    flags=_ADMIN_FLAGS,
    since="8.1.0",
    valkey_since="8.1.0",
    summary="Counts the entries of a log.",
    hints=("request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"),
    of="COMMANDLOG",
)
def commandlog_len(ctx: Context, args: Args) -> Reply:
    """Handle COMMANDLOG LEN: reply with the number of entries in the slow, large-request or large-reply log."""
    return len(_select_log(ctx, args[2]).entries)


@group.command(
    f"COMMANDLOG RESET {_LOG_TYPE_SYNTAX}",
    arity=3,
    flags=_ADMIN_FLAGS,
    since="8.1.0",
    valkey_since="8.1.0",
    summary="Empties a log.",
    complexity="O(N) for N entries.",
    hints=("request_policy:all_nodes", "response_policy:all_succeeded"),
    of="COMMANDLOG",
)
def commandlog_reset(ctx: Context, args: Args) -> Reply:
    """Handle COMMANDLOG RESET: empty the slow, large-request or large-reply log."""
    _select_log(ctx, args[2]).entries.clear()
    return OK


add_help(group, "COMMANDLOG", since="8.1.0", valkey_since="8.1.0")
