"""Which connections CLIENT LIST shows and CLIENT KILL closes: the filters of Redis 7.4 and Valkey 9, NOT- forms included."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from hashslot.node.engine import errors
from hashslot.node.engine.client import Client, SlowPathFlags
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.registry import Args
from hashslot.node.text.numbers import parse_int

if TYPE_CHECKING:
    from hashslot.node.commands.context import Context

ClientFilter = Callable[[Client], bool]

FILTER_SYNTAX = (
    "[ID client-id [client-id ...]] [TYPE <NORMAL | MASTER | PRIMARY | SLAVE | REPLICA | PUBSUB>] [USER username] "
    "[ADDR ip:port] [LADDR ip:port] [SKIPME <YES | NO>] [MAXAGE maxage] [NAME name] [IDLE idle] [FLAGS flags] "
    "[LIB-NAME lib-name] [LIB-VER lib-ver] [DB db] [CAPA capa] [IP ip] [NOT-ID client-id [client-id ...]] "
    "[NOT-TYPE type] [NOT-USER username] [NOT-ADDR ip:port] [NOT-LADDR ip:port] [NOT-NAME name] [NOT-FLAGS flags] "
    "[NOT-LIB-NAME lib-name] [NOT-LIB-VER lib-ver] [NOT-DB db] [NOT-CAPA capa] [NOT-IP ip]"
)
"""As the syntax of both commands has them."""

_CLIENT_TYPES = ("normal", "master", "replica", "pubsub")
_FLAG_LETTERS = "OSMPxbtRBcrUeTudAIiEN"
_AGE_FILTERS = frozenset((b"maxage", b"idle"))


def format_client_flags(client: Client) -> str:
    """As CLIENT LIST shows them: a letter each."""
    chosen = (
        ("O", client.is_monitor),
        ("S", client.is_replica and not client.is_monitor),
        ("M", client.is_primary),
        ("P", bool(client.slow_path_flags & SlowPathFlags.SUBSCRIBED)),
        ("x", client.transaction is not None and client.transaction.queued is not None),
        ("b", client.blocked_on is not None or client.postponed),
        ("t", client.tracking is not None),
        ("R", client.tracking is not None and client.tracking.redirect_broken),
        ("B", client.tracking is not None and client.tracking.prefixes is not None),
        ("c", client.closing),
        ("r", bool(client.slow_path_flags & SlowPathFlags.READONLY)),
        ("U", client.unix),
        ("e", client.no_evict),
        ("T", client.no_touch),
        ("I", client.is_import_source),
    )
    return "".join(letter for letter, holds in chosen if holds) or "N"


def get_client_type(client: Client) -> str:
    """The client's type, as TYPE filters have it."""
    if client.is_primary:
        return "master"
    if client.is_replica and not client.is_monitor:
        return "replica"
    return "pubsub" if client.slow_path_flags & SlowPathFlags.SUBSCRIBED else "normal"


def _parse_client_type(text: bytes) -> str:
    kind = text.lower().decode("utf-8", "surrogateescape")
    kind = {"slave": "replica", "primary": "master"}.get(kind, kind)
    if kind not in _CLIENT_TYPES:
        raise CommandError(f"ERR Unknown client type '{text.decode('utf-8', 'surrogateescape')}'")
    return kind


def select_clients(ctx: Context, args: Args, *, skip_me: bool) -> list[Client]:
    """The clients that pass all filters from the third word of a request on. spares_me: unless SKIPME says otherwise."""
    filters: list[ClientFilter] = []
    at = 2
    while at < len(args):
        name, at = args[at].lower(), at + 1
        if at == len(args):
            raise CommandError(errors.SYNTAX)
        if name in (b"id", b"not-id"):
            ids = {_parse_client_id(args[at])}
            at += 1
            while at < len(args) and parse_int(args[at]) is not None:
                ids.add(_parse_client_id(args[at]))
                at += 1
            filters.append(_build_id_filter(ids, wanted=name == b"id"))
            continue
        if name == b"skipme":
            skip_me = _parse_yes_no(args[at])
        else:
            filters.append(_build_filter(ctx, name, args[at]))
        at += 1
    found = [client for client in ctx.node.clients.values() if all(holds(client) for holds in filters)]
    return [client for client in found if client is not ctx.client] if skip_me else found


def _parse_client_id(text: bytes) -> int:
    return _parse_positive(text, "ERR client-id should be greater than 0", "ERR client-id should be greater than 0")


def _build_id_filter(ids: set[int], *, wanted: bool) -> ClientFilter:
    return lambda client: (client.id in ids) is wanted


def _parse_yes_no(text: bytes) -> bool:
    if text.lower() not in (b"yes", b"no"):
        raise CommandError(errors.SYNTAX)
    return text.lower() == b"yes"


def _parse_positive(text: bytes, no_number: str, too_small: str) -> int:
    number = parse_int(text)
    if number is None or number <= 0:
        raise CommandError(no_number if number is None else too_small)
    return number


def _build_filter(ctx: Context, name: bytes, value: bytes) -> ClientFilter:
    """One condition, by its name in lower case. CommandError where there is none such, or not with this value."""
    plain = name.removeprefix(b"not-")
    if plain != name:
        if plain in _AGE_FILTERS:
            raise CommandError(errors.SYNTAX)
        holds = _build_filter(ctx, plain, value)
        return lambda client: not holds(client)
    text, now_ms = value.decode("utf-8", "surrogateescape"), ctx.now_ms
    if name in _AGE_FILTERS:
        word = name.decode()
        problems = f"ERR {word} is not an integer or out of range", f"ERR {word} should be greater than 0"
        then_ms = now_ms - _parse_positive(value, *problems) * 1000
        return (lambda one: one.created_ms <= then_ms) if word == "maxage" else (lambda one: one.last_seen_ms <= then_ms)
    if name == b"type":
        kind = _parse_client_type(value)
        return lambda client: get_client_type(client) == kind
    if name == b"user" and ctx.node.users.get(text) is None:
        raise CommandError(f"ERR No such user '{text}'")
    if name == b"db":
        return _build_database_filter(ctx, value)
    if name in (b"flags", b"capa"):
        unknown = set(text) - set(_FLAG_LETTERS if name == b"flags" else "r")
        if unknown or not text:
            raise CommandError(f"ERR Unknown {name.decode()} found in the provided filter: {text}")
        if name == b"capa":
            return lambda client: client.supports_redirect
        return lambda client: set(text) <= set(format_client_flags(client))
    if name not in _TEXT_FILTERS:
        raise CommandError(errors.SYNTAX)
    fact = _TEXT_FILTERS[name]
    return lambda client: fact(client) == value


def _build_database_filter(ctx: Context, value: bytes) -> ClientFilter:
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
"""Filters that compare a text."""
