"""The filters of CLIENT LIST and CLIENT KILL, as in Redis 7.4 and Valkey 9, including the NOT- forms."""

from collections.abc import Callable, Iterable

from hashslot.node.base.version import only_in_valkey
from hashslot.node.commands.arguments import OptionReader
from hashslot.node.protocol import errors
from hashslot.node.protocol.changes import NewOptions
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args
from hashslot.node.state.client import Client, SlowPathFlags
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import parse_int

ClientFilter = Callable[[Client], bool]

FILTER_SYNTAX = (
    "[ID client-id [client-id ...]] [TYPE <NORMAL | MASTER | PRIMARY | SLAVE | REPLICA | PUBSUB>] [USER username] "
    "[ADDR ip:port] [LADDR ip:port] [SKIPME <YES | NO>] [MAXAGE maxage] [NAME name] [IDLE idle] [FLAGS flags] "
    "[LIB-NAME lib-name] [LIB-VER lib-ver] [DB db] [CAPA capa] [IP ip] [NOT-ID client-id [client-id ...]] "
    "[NOT-TYPE type] [NOT-USER username] [NOT-ADDR ip:port] [NOT-LADDR ip:port] [NOT-NAME name] [NOT-FLAGS flags] "
    "[NOT-LIB-NAME lib-name] [NOT-LIB-VER lib-ver] [NOT-DB db] [NOT-CAPA capa] [NOT-IP ip]"
)
"""The syntax of the filters, shared by the declarations of both commands."""
VALKEY_FILTERS = (
    NewOptions(
        only_in_valkey("9.0.0"),
        "NAME IDLE FLAGS LIB-NAME LIB-VER DB CAPA IP NOT-ID NOT-TYPE NOT-USER NOT-ADDR NOT-LADDR NOT-NAME NOT-FLAGS "
        "NOT-LIB-NAME NOT-LIB-VER NOT-DB NOT-CAPA NOT-IP",
    ),
    NewOptions(only_in_valkey("8.0.0"), "PRIMARY", "ERR Unknown client type '{option}'"),
)
"""The filters that Redis has in neither command."""

_CLIENT_TYPES = ("normal", "master", "replica", "pubsub")
_FLAG_LETTERS = "OSMPxbtRBcrUeTudAIiEN"
_SUBSCRIBED, _READONLY = int(SlowPathFlags.SUBSCRIBED), int(SlowPathFlags.READONLY)
_AGE_FILTERS = frozenset((b"maxage", b"idle"))


def format_client_flags(client: Client) -> str:
    """Return the `flags` field of CLIENT LIST for `client`: one letter per flag, or "N" if none is set."""
    transaction = client.transaction
    letters = (
        f"{'O' if client.is_monitor else 'S' if client.is_replica else ''}"
        f"{client.migration_flag or ('M' if client.is_primary else '')}"
        f"{'P' if client.slow_path_flags & _SUBSCRIBED else ''}"
        f"{'x' if transaction is not None and transaction.requests is not None else ''}"
        f"{'b' if client.blocked_on is not None or client.postponed else ''}"
        f"{_format_tracking_flags(client)}"
        f"{'c' if client.closing else ''}"
        f"{'r' if client.slow_path_flags & _READONLY else ''}"
        f"{'U' if client.unix else ''}"
        f"{'e' if client.no_evict else ''}"
        f"{'T' if client.no_touch else ''}"
        f"{'I' if client.is_import_source else ''}"
    )
    return letters or "N"


def _format_tracking_flags(client: Client) -> str:
    """Return the flags of CLIENT LIST that describe the CLIENT TRACKING of `client`."""
    tracking = client.tracking
    if tracking is None:
        return ""
    return f"t{'R' if tracking.redirect_broken else ''}{'B' if tracking.prefixes is not None else ''}"


def get_client_type(client: Client) -> str:
    """Return the client's type as the TYPE filter names it: master, replica, pubsub or normal.

    The connection of an outgoing atomic slot migration has no type, and gives "".
    """
    if client.migration_flag == "E":
        return ""
    if client.is_primary:
        return "master"
    if client.is_replica and not client.is_monitor:
        return "replica"
    return "pubsub" if client.slow_path_flags & SlowPathFlags.SUBSCRIBED else "normal"


def _parse_client_type(text: bytes) -> str:
    """Parse the value of a TYPE filter, mapping the aliases `slave` and `primary` to `replica` and `master`.

    Raises: CommandError for an unknown client type.
    """
    kind = text.lower().decode("utf-8", "surrogateescape")
    kind = {"slave": "replica", "primary": "master"}.get(kind, kind)
    if kind not in _CLIENT_TYPES:
        raise CommandError(f"ERR Unknown client type '{text.decode('utf-8', 'surrogateescape')}'")
    return kind


def get_listed_clients(ctx: Context) -> dict[int, Client]:
    """Return the connections that CLIENT LIST and CLIENT KILL apply to, by client ID."""
    exports = ctx.node.migrations.export_clients
    return ctx.node.clients | exports if exports else ctx.node.clients


def select_clients(ctx: Context, args: Args, *, skip_me: bool) -> list[Client]:
    """Return the clients that match all filters in `args[2:]`.

    `skip_me` says whether to exclude the calling client when the request has no SKIPME option.

    Raises: CommandError for an unknown filter or an invalid value.
    """
    filters: list[ClientFilter] = []
    clients = get_listed_clients(ctx)
    candidates: Iterable[Client] = clients.values()
    options = OptionReader(args, 2)
    for option in options:
        value = options.next_value()
        if option in (b"ID", b"NOT-ID"):
            ids = {_parse_client_id(value)}
            while parse_int(options.peek()) is not None:
                ids.add(_parse_client_id(options.next_value()))
            filters.append(_build_id_filter(ids, wanted=option == b"ID"))
            if option == b"ID":
                candidates = [clients[client_id] for client_id in sorted(ids) if client_id in clients]
        elif option == b"SKIPME":
            skip_me = _parse_yes_no(value)
        else:
            filters.append(_build_filter(ctx, option.lower(), value))
        if option == b"USER":
            candidates = ctx.node.users.list_possible_clients([value.decode("utf-8", "surrogateescape")])
    matching = list(candidates)
    for matches in filters:
        matching = [client for client in matching if matches(client)]
    return [client for client in matching if client is not ctx.client] if skip_me else matching


def _parse_client_id(text: bytes) -> int:
    """Parse a client ID. Raises CommandError unless it is a positive integer."""
    return _parse_positive(text, "ERR client-id should be greater than 0", "ERR client-id should be greater than 0")


def _build_id_filter(ids: set[int], *, wanted: bool) -> ClientFilter:
    """Return a filter that matches clients whose ID is in `ids` (or, if `wanted` is False, is not in `ids`)."""
    return lambda client: (client.id in ids) is wanted


def _parse_yes_no(text: bytes) -> bool:
    """Return True for YES and False for NO, ignoring case. Raises CommandError (syntax error) for anything else."""
    if text.lower() not in (b"yes", b"no"):
        raise CommandError(errors.SYNTAX)
    return text.lower() == b"yes"


def _parse_positive(text: bytes, not_a_number: str, too_small: str) -> int:
    """Parse `text` as a positive integer.

    Raises: CommandError with the message `not_a_number` if `text` is not an integer, or `too_small` if it is below 1.
    """
    number = parse_int(text)
    if number is None or number <= 0:
        raise CommandError(not_a_number if number is None else too_small)
    return number


def _build_filter(ctx: Context, name: bytes, value: bytes, label: str = "provided") -> ClientFilter:
    """Return a function that tests whether a client matches one CLIENT LIST or CLIENT KILL filter, such as `type pubsub`.

    `name` is the filter's name in lower case, where a `not-` prefix negates it, and `value` is its argument.

    Raises: CommandError for an unknown filter or an invalid value.
    """
    base_name = name.removeprefix(b"not-")
    if base_name != name:
        if base_name in _AGE_FILTERS:
            raise CommandError(errors.SYNTAX)
        matches = _build_filter(ctx, base_name, value, label=name.upper().decode(errors="replace"))
        return lambda client: not matches(client)
    text, now_ms = value.decode("utf-8", "surrogateescape"), ctx.now_ms
    if name in _AGE_FILTERS:
        label = name.decode()
        error_texts = f"ERR {label} is not an integer or out of range", f"ERR {label} should be greater than 0"
        cutoff_ms = now_ms - _parse_positive(value, *error_texts) * 1000
        return (
            (lambda client: client.created_ms <= cutoff_ms)
            if label == "maxage"
            else (lambda client: client.last_seen_ms <= cutoff_ms)
        )
    if name == b"type":
        kind = _parse_client_type(value)
        return lambda client: get_client_type(client) == kind
    if name == b"user" and ctx.node.users.get(text) is None:
        raise CommandError(f"ERR No such user '{text}'")
    if name == b"login" and value.lower() == b"revoked":  # hashslot's own, for `hashslot restart`.
        return ctx.node.users.is_login_revoked
    if name == b"db":
        return _build_database_filter(ctx, value)
    if name in (b"flags", b"capa"):
        unknown = set(text) - set(_FLAG_LETTERS if name == b"flags" else "r")
        if unknown or not text:
            raise CommandError(f"ERR Unknown {name.decode()} found in the {label} filter: {text}")
        if name == b"capa":
            return lambda client: client.supports_redirect
        return lambda client: set(text) <= set(format_client_flags(client))
    if name not in _TEXT_FILTERS:
        raise CommandError(errors.SYNTAX)
    get_field = _TEXT_FILTERS[name]
    return lambda client: get_field(client) == value


def _build_database_filter(ctx: Context, value: bytes) -> ClientFilter:
    """Return a filter that matches clients that have selected the database numbered `value`."""
    number, last = parse_int(value), len(ctx.node.databases) - 1
    if number is None:
        raise CommandError("ERR DB is not an integer or out of range")
    if not 0 <= number <= last:
        raise CommandError(f"ERR DB number should be between 0 and {last}")
    return lambda client: client.database.index == number


_TEXT_FILTERS: dict[bytes, Callable[[Client], bytes]] = {
    b"addr": lambda client: client.address.encode(),
    b"laddr": lambda client: client.local_address.encode(),
    b"ip": lambda client: client.ip.encode(),
    b"user": lambda client: client.user.encode("utf-8", "surrogateescape"),
    b"name": lambda client: client.name,
    b"lib-name": lambda client: client.lib_name,
    b"lib-ver": lambda client: client.lib_version,
}
"""Filters that compare one text field of the client, mapped to the function that returns that field."""
