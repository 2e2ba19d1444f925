"""The CLIENT command: inspect and manage client connections."""

import re
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any

from hashslot.node.base.version import NOT_IN_REDIS, Releases, Since, only_in_valkey
from hashslot.node.clients.disconnect import disconnect_client
from hashslot.node.clients.redirects import update_redirect_flag
from hashslot.node.commands.arguments import parse_integer, parse_integer_timeout_ms
from hashslot.node.commands.connection.client_filters import (
    FILTER_SYNTAX,
    VALKEY_FILTERS,
    format_client_flags,
    get_listed_clients,
    select_clients,
)
from hashslot.node.commands.connection.commands import validate_client_name
from hashslot.node.commands.help import add_help
from hashslot.node.memory.clients import estimate_client_memory, get_queued_bytes
from hashslot.node.protocol import errors
from hashslot.node.protocol.changes import NewOptions, NewReply, NewUsage
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, CommandTable, Flag
from hashslot.node.protocol.resp import NO_REPLY, OK, Reply, Verbatim
from hashslot.node.state.client import Client, SlowPathFlags
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import parse_int

group = CommandGroup("connection")

_OUTPUT_BLOCK = 16 * 1024
"""`oll` is the number of reply blocks of this size that Redis would have allocated."""
_UNBLOCKED = "UNBLOCKED client unblocked via CLIENT UNBLOCK"


def format_client_line(client: Client, now_ms: int, table: CommandTable) -> str:
    """Format the CLIENT LIST line for `client`, with the fields and field order of Redis 7.2."""
    transaction, (received, sent, served), output_bytes = client.transaction, client.get_native_totals(), client.output_bytes
    subscriptions, queued, watched = "sub=0 psub=0 ssub=0", -1, 0
    if client.subscriptions is not None:
        subscriptions = "sub={} psub={} ssub={}".format(*map(len, client.subscriptions.names.values()))
    if transaction is not None:
        queued, watched = -1 if transaction.requests is None else len(transaction.requests), len(transaction.watched)
    return (
        f"id={client.id} addr={client.address} laddr={client.local_address} fd={client.fd} name={client.name.decode()} "
        f"age={(now_ms - client.created_ms) // 1000} idle={(now_ms - client.last_seen_ms) // 1000} "
        f"flags={format_client_flags(client)} capa={'r' if client.supports_redirect else ''} db={client.database.index} "
        f"{subscriptions} multi={queued} watch={watched} qbuf={client.query_bytes} qbuf-free=0 argv-mem={client.arg_bytes} "
        f"multi-mem={get_queued_bytes(client)} rbs=0 rbp=0 obl=0 oll={-(-output_bytes // _OUTPUT_BLOCK)} "
        f"omem={output_bytes} tot-mem={estimate_client_memory(client)} events={'rw' if output_bytes else 'r'} "
        f"cmd={_last_command_name(client, table)} user={client.user} "
        f"redir={-1 if client.tracking is None else client.tracking.redirect} resp={client.resp} "
        f"lib-name={client.lib_name.decode()} lib-ver={client.lib_version.decode()} "
        f"tot-net-in={received or client.received} tot-net-out={sent or client.sent} tot-cmds={client.commands + served}"
    )


_LATER_FIELDS: dict[Since, bytes] = {
    "7.0.0": rb" (?:ssub|multi-mem|rbs|rbp|resp)=\S*|\|[\w-]+(?= user=)",  # The second part is the subcommand in `cmd`.
    "7.2.0": rb" lib-(?:name|ver)=\S*",
    Releases("7.4.0", valkey="8.0.0"): rb" watch=\S*",
    Releases("8.2.0", valkey="8.0.0"): rb" tot-(?:net-in|net-out|cmds)=\S*",
    only_in_valkey("8.1.0"): rb" capa=\S*",
}
"""Patterns for what each version has added to the line of a client."""


def _remove_matches(pattern: bytes, lines: bytes) -> bytes:
    """Return `lines` without the matches of the regular expression `pattern`."""
    return re.sub(pattern, b"", lines)


def declare_client_line_changes(edit_lines: Callable[[Callable[[bytes], bytes], Any], Reply]) -> list[NewReply]:
    """Declare which release added each field of a CLIENT LIST line, so that older versions' replies omit the field.

    `edit_lines(edit, reply)` must apply `edit` to the CLIENT LIST lines within a command's `reply`.
    """
    return [
        NewReply(since, partial(edit_lines, partial(_remove_matches, pattern))) for since, pattern in _LATER_FIELDS.items()
    ]


_LINE_CHANGES = declare_client_line_changes(lambda edit, reply: Verbatim(edit(reply.text)))


def _last_command_name(client: Client, table: CommandTable) -> str:
    """Return the name of the client's most recent command, or "NULL" if there was none or it was unknown."""
    request = client.last_request
    command = table.declared.get(request[0].lower()) if request else None
    if command is not None and command.subcommands and len(request) > 1:
        command = command.subcommands.get(request[1].lower())
    return "NULL" if command is None else command.name


def _parse_on_off(text: bytes, first: bytes = b"on", second: bytes = b"off") -> bool:
    """Return True if `text` is `first` (ON) and False if it is `second` (OFF), ignoring case.

    Raises: CommandError (syntax error) for any other value.
    """
    if (text := text.lower()) != first and text != second:
        raise CommandError(errors.SYNTAX)
    return text == first


group.container("CLIENT", since="2.4.0", summary="Inspects and manages client connections.", acl=())

# The calling connection -----------------------------------------------------------------------------------------------


@group.command(
    "CLIENT ID",
    arity=2,
    flags=Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.ALLOW_BUSY,
    since="5.0.0",
    summary="Returns this connection's unique ID.",
    of="CLIENT",
)
def client_id(ctx: Context, args: Args) -> Reply:
    """Handle CLIENT ID: reply with this connection's unique ID."""
    return ctx.client.id


@group.command(
    "CLIENT GETNAME",
    arity=2,
    flags=Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.ALLOW_BUSY,
    since="2.6.9",
    summary="Returns this connection's name.",
    of="CLIENT",
)
def client_getname(ctx: Context, args: Args) -> Reply:
    """Handle CLIENT GETNAME: reply with this connection's name, or nil if it has none."""
    return ctx.client.name or None


@group.command(
    "CLIENT SETNAME connection-name",
    arity=3,
    flags=Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.ALLOW_BUSY,
    since="2.6.9",
    summary="Gives this connection a name, for CLIENT LIST.",
    hints=(
        "request_policy:all_nodes",
        "response_policy:all_succeeded",
    ),
    of="CLIENT",
)
def client_setname(ctx: Context, args: Args) -> Reply:
    """Handle CLIENT SETNAME: set this connection's name, which must not contain spaces or unprintable bytes."""
    ctx.client.name = validate_client_name(args[2])
    return OK


@group.command(
    "CLIENT SETINFO <LIB-NAME libname | LIB-VER libver>",
    arity=4,
    flags=Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.ALLOW_BUSY,
    since="7.2.0",
    summary="Records the name or version of the client library.",
    hints=(
        "request_policy:all_nodes",
        "response_policy:all_succeeded",
    ),
    of="CLIENT",
)
def client_setinfo(ctx: Context, args: Args) -> Reply:
    """Handle CLIENT SETINFO: record the name (LIB-NAME) or version (LIB-VER) of this connection's client library."""
    option = args[2].lower()
    if option not in (b"lib-name", b"lib-ver"):
        option_name = args[2].decode("utf-8", "surrogateescape")
        raise CommandError(f"ERR Unrecognized option '{option_name}'")
    name = args[2].decode()
    value = validate_client_name(args[3], f"ERR {name} cannot contain spaces, newlines or special characters.")
    if option == b"lib-name":
        ctx.client.lib_name = value
    else:
        ctx.client.lib_version = value
    return OK


@group.command(
    "CLIENT CAPA capability [capability ...]",
    arity=-3,
    flags=Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.ALLOW_BUSY,
    since="8.0.0",
    valkey_since="8.0.0",
    redis_since=NOT_IN_REDIS,
    summary="Declares client capabilities. With REDIRECT, a standalone replica redirects the client to its primary.",
    of="CLIENT",
)
def client_capa(ctx: Context, args: Args) -> Reply:
    """Handle CLIENT CAPA: record the capabilities that this client declares. All but REDIRECT are ignored.

    With REDIRECT, a replica outside cluster mode redirects the client's commands to the primary.
    """
    if not ctx.client.supports_redirect and b"redirect" in map(bytes.lower, args[2:]):
        ctx.client.supports_redirect = True
        update_redirect_flag(ctx.node.core, ctx.client)
    return OK


@group.command(
    "CLIENT INFO",
    arity=2,
    flags=Flag.NOSCRIPT | Flag.LOADING | Flag.STALE,
    since="6.2.0",
    changes=tuple(_LINE_CHANGES),
    summary="Describes this connection, in the form of CLIENT LIST.",
    hints=("nondeterministic_output",),
    of="CLIENT",
)
def client_info(ctx: Context, args: Args) -> Reply:
    """Handle CLIENT INFO: reply with this connection's CLIENT LIST line."""
    ctx.client.last_request = args[:2]
    return Verbatim(format_client_line(ctx.client, ctx.now_ms, ctx.node.commands).encode("utf-8", "surrogateescape") + b"\n")


def _format_client_list(clients: Iterable[Client], ctx: Context) -> bytes:
    """Format the CLIENT LIST lines for `clients`."""
    table, now_ms = ctx.node.commands, ctx.now_ms
    return "".join([format_client_line(client, now_ms, table) + "\n" for client in clients]).encode(
        "utf-8", "surrogateescape"
    )


@group.command(
    "CLIENT NO-EVICT <ON | OFF>",
    arity=3,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.ALLOW_BUSY,
    since="7.0.0",
    summary="Exempts this connection from client eviction (`maxmemory-clients`).",
    of="CLIENT",
)
def client_no_evict(ctx: Context, args: Args) -> Reply:
    """Handle CLIENT NO-EVICT: turn this connection's exemption from client eviction (`maxmemory-clients`) on or off."""
    ctx.client.no_evict = _parse_on_off(args[2])
    return OK


@group.command(
    "CLIENT NO-TOUCH <ON | OFF>",
    arity=3,
    flags=Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.ALLOW_BUSY,
    since="7.2.0",
    summary="Stops this connection's commands from updating the LRU and LFU data of keys.",
    of="CLIENT",
)
def client_no_touch(ctx: Context, args: Args) -> Reply:
    """Handle CLIENT NO-TOUCH: while it is on, this connection's commands do not update the LRU and LFU data of keys."""
    ctx.client.no_touch = _parse_on_off(args[2])
    ctx.client.set_slow_path_flag(
        SlowPathFlags.RECORDING_ACCESS, ctx.client.no_touch
    )  # The fast path does not support NO-TOUCH, so use the slow path.
    return OK


@group.command(
    "CLIENT IMPORT-SOURCE <ON | OFF>",
    arity=3,
    flags=Flag.NOSCRIPT | Flag.LOADING | Flag.STALE,
    since="8.1.0",
    valkey_since="8.1.0",
    redis_since=NOT_IN_REDIS,
    summary="Lets this connection see expired keys while `import-mode` is on.",
    of="CLIENT",
)
def client_import_source(ctx: Context, args: Args) -> Reply:
    """Handle CLIENT IMPORT-SOURCE ON or OFF: mark or unmark this connection as the source of a data import.

    A marked connection still sees expired keys, because it decides when they are deleted. ON fails unless the
    `import-mode` setting is on.
    """
    if not ctx.config.import_mode and args[2].lower() != b"off":
        raise CommandError("ERR Server is not in import mode")
    ctx.client.is_import_source = _parse_on_off(args[2])
    return OK


@group.command(
    "CLIENT REPLY <ON | OFF | SKIP>",
    arity=3,
    flags=Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.NO_MULTI | Flag.ALLOW_BUSY,
    since="3.2.0",
    summary="Turns this connection's replies on or off, or skips the next one.",
    of="CLIENT",
)
def client_reply(ctx: Context, args: Args) -> Reply:
    """Handle CLIENT REPLY: turn this connection's replies on or off, or skip the next one. Only ON gets a reply itself."""
    mode = args[2].lower().decode("latin-1")
    if mode not in ("on", "off", "skip"):
        raise CommandError(errors.SYNTAX)
    ctx.client.set_reply_mode(mode)
    return OK if mode == "on" else NO_REPLY


# Other connections ----------------------------------------------------------------------------------------------------


@group.command(
    f"CLIENT LIST {FILTER_SYNTAX}",
    arity=-2,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.LOADING | Flag.STALE,
    since="2.4.0",
    summary="Describes the open connections, one per line.",
    complexity="O(N) for N connections.",
    hints=("nondeterministic_output",),
    history=(
        ("2.8.12", "Reports `id`."),
        ("5.0.0", "Takes `TYPE`."),
        ("6.0.0", "Reports `user`."),
        ("6.2.0", "Reports `argv-mem`, `tot-mem`, `laddr` and `redir`, and takes `ID`."),
        ("7.0.0", "Reports `resp`, `multi-mem`, `rbs` and `rbp`."),
        ("7.0.3", "Reports `ssub`."),
    ),
    changes=(
        *_LINE_CHANGES,
        *VALKEY_FILTERS,
        NewOptions(only_in_valkey("8.1.0"), "USER ADDR LADDR SKIPME MAXAGE"),
        NewUsage(only_in_valkey("8.1.0"), lambda used: "TYPE" in used and "ID" in used),
    ),
    of="CLIENT",
)
def client_list(ctx: Context, args: Args) -> Reply:
    """Handle CLIENT LIST: reply with one line of text for each connection that matches the optional filters."""
    ctx.client.last_request = args[:2]
    if len(args) == 2:
        return Verbatim(_format_client_list(get_listed_clients(ctx).values(), ctx))
    clients, client_ids = get_listed_clients(ctx), [parse_int(text) for text in args[3:]]
    if client_ids and args[2].lower() == b"id" and client_ids[0] is None:
        raise CommandError("ERR Invalid client ID")
    if client_ids and args[2].lower() == b"id" and None not in client_ids:
        selected = [
            clients[requested_id] for requested_id in client_ids if requested_id in clients
        ]  # In the requested order.
    else:
        selected = select_clients(ctx, args, skip_me=False)
    return Verbatim(_format_client_list(selected, ctx))


@group.command(
    f"CLIENT KILL <ip:port | {FILTER_SYNTAX}>",
    arity=-3,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.LOADING | Flag.STALE,
    since="2.4.0",
    summary="Closes the connection at an address, or all connections that match the filters.",
    complexity="O(N) for N connections.",
    history=(
        ("2.8.12", "Takes filters in place of an address."),
        ("2.8.12", "Takes `ID`."),
        ("3.2.0", "`TYPE` can be `master`."),
        ("5.0.0", "`TYPE` can be `replica`, which is the new word for `slave`."),
        ("6.2.0", "Takes `LADDR`."),
        ("7.4.0", "Takes `MAXAGE`."),
    ),
    changes=(
        NewOptions(Releases("7.4.0", valkey="8.0.0"), "MAXAGE"),
        *VALKEY_FILTERS,
        NewUsage(only_in_valkey("8.1.0"), lambda used: len(used.get("client-id", ())) > len(used.get("ID", ()))),
    ),
    of="CLIENT",
)
def client_kill(ctx: Context, args: Args) -> Reply:
    """Handle CLIENT KILL: close the connections that match the filters, and reply with their number.

    The old form, with only an address, replies OK, or with an error if no client has that address.
    """
    if len(args) == 3:
        address = args[2].decode("utf-8", "surrogateescape")
        victims = [client for client in get_listed_clients(ctx).values() if client.address == address]
        if not victims:
            raise CommandError(errors.CLIENT_GONE)
        _disconnect_clients(ctx, victims)
        return OK
    victims = select_clients(ctx, args, skip_me=True)
    _disconnect_clients(ctx, victims)
    return len(victims)


def _disconnect_clients(ctx: Context, victims: list[Client]) -> None:
    """Close the connections of `victims`. The caller's own connection is closed only after its reply has been sent."""
    for client in victims:
        disconnect_client(ctx.node.core, ctx.node.pubsub, client)


# Pausing and unblocking -----------------------------------------------------------------------------------------------


@group.command(
    "CLIENT PAUSE timeout [WRITE | ALL]",
    arity=-3,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.LOADING | Flag.STALE,
    since="3.0.0",
    summary="Suspends all client commands, or only writes, for a number of milliseconds.",
    history=(("6.2.0", "Takes a `mode`: see `CLIENT PAUSE WRITE`."),),
    of="CLIENT",
)
def client_pause(ctx: Context, args: Args) -> Reply:
    """Handle CLIENT PAUSE: suspend all client commands, or only writes, for the given number of milliseconds."""
    if len(args) > 4:
        name = args[1].decode()
        raise CommandError(f"ERR unknown subcommand or wrong number of arguments for '{name}'. Try CLIENT HELP.")
    only_writes = False
    if len(args) > 3:
        if args[3].lower() not in (b"write", b"all"):
            raise CommandError("ERR CLIENT PAUSE mode must be WRITE or ALL")
        only_writes = args[3].lower() == b"write"
    ctx.node.pause.pause_clients(parse_integer_timeout_ms(args[2], ctx.now_ms), only_writes)
    return OK


@group.command(
    "CLIENT UNPAUSE",
    arity=2,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.LOADING | Flag.STALE,
    since="6.2.0",
    summary="Ends a CLIENT PAUSE early.",
    complexity="O(N) for N clients that wait.",
    of="CLIENT",
)
def client_unpause(ctx: Context, args: Args) -> Reply:
    """Handle CLIENT UNPAUSE: end a CLIENT PAUSE early."""
    ctx.node.pause.unpause_clients()
    return OK


@group.command(
    "CLIENT UNBLOCK client-id [TIMEOUT | ERROR]",
    arity=-3,
    flags=Flag.ADMIN | Flag.NOSCRIPT | Flag.LOADING | Flag.STALE,
    since="5.0.0",
    summary="Ends another client's blocking command, with a timeout reply or an error.",
    complexity="O(log N) for N connections.",
    of="CLIENT",
)
def client_unblock(ctx: Context, args: Args) -> Reply:
    """Handle CLIENT UNBLOCK: end another client's blocking command with its timeout reply, or with an error (ERROR).

    The reply is 1 if that client was unblocked, otherwise 0.
    """
    with_error = False
    if len(args) > 4:
        raise CommandError("ERR unknown subcommand or wrong number of arguments for 'UNBLOCK'. Try CLIENT HELP.")
    if len(args) == 4:
        if args[3].lower() not in (b"timeout", b"error"):
            raise CommandError("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
        with_error = args[3].lower() == b"error"
    client = ctx.node.clients.get(parse_integer(args[2]))
    if client is None:
        return 0
    blocking = ctx.node.blocking
    if blocking.unblock(client, CommandError(_UNBLOCKED)) if with_error else blocking.time_out(client):
        return 1
    waiting = client.blocked_on
    if waiting is None:
        return 0
    if with_error:
        ctx.node.reply_gate.cancel(waiting)
        waiting.resolve(CommandError(_UNBLOCKED))
        return 1
    return int(ctx.node.reply_gate.time_out(waiting))


add_help(group, "CLIENT", since="5.0.0")
