"""Connection commands: authentication, protocol version and database selection. CLIENT is in `client.py`."""

from typing import TYPE_CHECKING

from hashslot.node.commands.arguments import OptionReader, parse_int32, parse_integer
from hashslot.node.commands.common import get_database
from hashslot.node.commands.server.info_sections import list_modules
from hashslot.node.protocol import errors
from hashslot.node.protocol.errors import CommandError, arity_error
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.settings.setting_types import to_bytes
from hashslot.node.state.client import Client, SlowPathFlags

if TYPE_CHECKING:
    from hashslot.node.assembly.node import Node
    from hashslot.node.state.context import Context

group = CommandGroup("connection")

NO_PASSWORD_SET = (
    "ERR AUTH <password> called without any password configured for the default user."
    " Are you sure your configuration is correct?"
)
HELLO_FIRST = (
    "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass>"
    " option can be used to authenticate the client and select the RESP protocol version at the same time"
)
BAD_NAME = "ERR Client names cannot contain spaces, newlines or special characters."
_DEFAULT_USER = b"default"
_NAME_BYTES = bytes(range(33, 127))
_REPLICA = int(SlowPathFlags.REPLICA)
_RESET_FLAGS = int(SlowPathFlags.RECORDING_ACCESS | SlowPathFlags.ASKING | SlowPathFlags.READONLY)


def validate_client_name(name: bytes, error: str = BAD_NAME) -> bytes:
    """Return `name` if it has no spaces or unprintable bytes, which would make CLIENT LIST unparsable.

    Raises: CommandError with the message `error` otherwise.
    """
    if name.strip(_NAME_BYTES):
        raise CommandError(error)
    return name


@group.command(
    "AUTH [username] password",
    arity=-2,
    flags=Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.FAST | Flag.NO_AUTH | Flag.ALLOW_BUSY,
    since="1.0.0",
    summary="Authenticates this connection with a password and an optional username.",
    complexity="O(N) for a user with N passwords.",
    history=(("6.0.0", "Takes a user's name before the password."),),
)
def auth(ctx: Context, args: Args) -> Reply:
    if len(args) > 3:
        raise CommandError(errors.SYNTAX)
    users = ctx.node.users
    if len(args) == 2 and users.default.needs_no_password:
        raise CommandError(NO_PASSWORD_SET)
    users.authenticate(ctx.client, args[1] if len(args) == 3 else _DEFAULT_USER, args[-1], args)
    return OK


@group.command(
    "HELLO [protover [AUTH username password] [SETNAME clientname]]",
    arity=-1,
    flags=Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.FAST | Flag.NO_AUTH | Flag.ALLOW_BUSY,
    since="6.0.0",
    summary="Selects the RESP version, and optionally authenticates and names the connection.",
    history=(("6.2.0", "Without `protover` it changes nothing and describes the connection."),),
)
def hello(ctx: Context, args: Args) -> Reply:
    """Handle HELLO: optionally select the RESP version, authenticate and name the connection. Reply with server details."""
    node, client = ctx.node, ctx.client
    version = _parse_protocol_version(args)
    login, name = _parse_hello_options(args)
    if login is not None:
        node.users.authenticate(client, *login, args)
    if not client.authenticated:
        raise CommandError(HELLO_FIRST)
    if name is not None:
        client.name = name
    if version:
        client.set_protocol(version)
    return _describe_server(node, client)


def _describe_server(node: Node, client: Client) -> Reply:
    """Return the reply to HELLO for `client`."""
    config = node.config
    server = b"valkey" if config.uses_valkey_name else b"redis"
    is_valkey_7 = config.valkey_version.startswith("7.")  # It has Redis's name, but its own number.
    release = config.valkey_version if config.uses_valkey_name or is_valkey_7 else config.redis_release
    return {
        b"server": server,
        b"version": release.encode(),
        b"proto": client.resp,
        b"id": client.id,
        b"mode": b"cluster" if node.clustered else b"standalone",
        b"role": b"replica" if node.flags.mask & _REPLICA else b"master",
        b"modules": list_modules(node),
        **({b"availability_zone": to_bytes(zone)} if (zone := node.config.availability_zone) else {}),
    }


def _parse_protocol_version(args: Args) -> int:
    """Return the protocol version that a HELLO request asks for, or 0 if it names none."""
    if len(args) < 2:
        return 0
    version = parse_integer(args[1], "ERR Protocol version is not an integer or out of range")
    if version not in (2, 3):
        raise CommandError("NOPROTO unsupported protocol version")
    return version


def _parse_hello_options(args: Args) -> tuple[tuple[bytes, bytes] | None, bytes | None]:
    """Parse HELLO's options into the AUTH (username, password) pair and the SETNAME name, each None if absent."""
    login, name = None, None
    options = OptionReader(args, 2)
    for option in options:
        if option == b"AUTH" and options.count_remaining() >= 2:
            login = (options.next_value(), options.next_value())
        elif option == b"SETNAME" and options.count_remaining():
            name = validate_client_name(options.next_value())
        else:
            raise CommandError(f"ERR Syntax error in HELLO option '{options.spell_last()}'")
    return login, name


@group.command(
    "ECHO message",
    arity=2,
    flags=Flag.LOADING | Flag.STALE | Flag.FAST,
    since="1.0.0",
    summary="Sends the message back.",
)
def echo(ctx: Context, args: Args) -> Reply:
    return args[1]


@group.command(
    "PING [message]",
    arity=-1,
    flags=Flag.FAST,
    since="1.0.0",
    summary="Replies PONG, or the message.",
    hints=(
        "request_policy:all_shards",
        "response_policy:all_succeeded",
    ),
)
def ping(ctx: Context, args: Args) -> Reply:
    if len(args) > 2:
        raise arity_error("ping")
    if ctx.client.protocol == 2 and ctx.client.slow_path_flags & SlowPathFlags.SUBSCRIBED:  # A script changes `resp`.
        return [b"pong", args[1] if len(args) == 2 else b""]
    return "PONG" if len(args) == 1 else args[1]


@group.command(
    "QUIT",
    arity=-1,
    flags=Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.FAST | Flag.NO_AUTH | Flag.ALLOW_BUSY,
    since="1.0.0",
    redis_since="7.0.0",
    is_always_accepted=True,
    summary="Replies OK and closes the connection.",
)
def quit_command(ctx: Context, args: Args) -> Reply:
    """Handle QUIT: reply OK, then close the connection."""
    ctx.client.closing = True
    return OK


@group.command(
    "RESET",
    arity=1,
    flags=Flag.NOSCRIPT | Flag.LOADING | Flag.STALE | Flag.FAST | Flag.NO_AUTH | Flag.ALLOW_BUSY,
    since="6.2.0",
    summary="Returns this connection to its initial state.",
)
def reset(ctx: Context, args: Args) -> Reply:
    """Handle RESET: return this connection to its initial state.

    It leaves MULTI, MONITOR, pub/sub and tracking, and goes back to RESP2, database 0 and the default user.
    """
    node, client = ctx.node, ctx.client
    node.watches.end(client)
    node.stop_pushes(client)
    client.database = node.databases[0]
    client.name = b""
    client.no_touch = client.no_evict = False
    client.slow_path_flags &= ~_RESET_FLAGS
    client.protocol = client.resp = 2
    client.set_reply_mode("on")
    node.users.assign_default_user(client)
    return "RESET"


@group.command(
    "SELECT index",
    arity=2,
    flags=Flag.LOADING | Flag.STALE | Flag.FAST | Flag.ALLOW_BUSY,
    since="1.0.0",
    summary="Selects the database for this connection.",
)
def select(ctx: Context, args: Args) -> Reply:
    try:
        index = parse_int32(args[1])
        if ctx.database.clustered and index:
            raise CommandError("ERR SELECT is not allowed in cluster mode")
        ctx.client.database = get_database(ctx.node, index)
    except CommandError:
        if ctx.may_block:  # In a transaction or script, it is no part of a MIGRATE.
            ctx.client.set_slow_path_flag(SlowPathFlags.SELECT_REFUSED, True)
        raise
    return OK
