"""Which connections CLIENT LIST shows and CLIENT KILL closes: the filters of Redis 7.4 and Valkey 9, NOT- forms included."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from hashslot.node.engine import errors
from hashslot.node.engine.client import Client, Unusual
from hashslot.node.engine.errors import CommandError
from hashslot.node.engine.registry import Args
from hashslot.node.text.numbers import parse_int

if TYPE_CHECKING:
    from hashslot.node.commands.context import Context

Filter = Callable[[Client], bool]

FILTERS = (
    "[ID client-id [client-id ...]] [TYPE <NORMAL | MASTER | PRIMARY | SLAVE | REPLICA | PUBSUB>] [USER username] "
    "[ADDR ip:port] [LADDR ip:port] [SKIPME <YES | NO>] [MAXAGE maxage] [NAME name] [IDLE idle] [FLAGS flags] "
    "[LIB-NAME lib-name] [LIB-VER lib-ver] [DB db] [CAPA capa] [IP ip] [NOT-ID client-id [client-id ...]] "
    "[NOT-TYPE type] [NOT-USER username] [NOT-ADDR ip:port] [NOT-LADDR ip:port] [NOT-NAME name] [NOT-FLAGS flags] "
    "[NOT-LIB-NAME lib-name] [NOT-LIB-VER lib-ver] [NOT-DB db] [NOT-CAPA capa] [NOT-IP ip]"
)
"""As the syntax of both commands has them."""

_TYPES = ("normal", "master", "replica", "pubsub")
_FLAGS = "OSMPxbtRBcrUeTudAIiEN"
_NO_NEGATION = frozenset((b"maxage", b"idle"))


def flags_of(client: Client) -> str:
    """As CLIENT LIST shows them: a letter each."""
    chosen = (
        ("O", client.is_monitor),
        ("S", client.is_replica and not client.is_monitor),
        ("M", client.is_primary),
        ("P", bool(client.unusual & Unusual.SUBSCRIBED)),
        ("x", client.transaction is not None and client.transaction.queued is not None),
        ("b", client.waits_for is not None or client.postponed),
        ("t", client.caching is not None),
        ("R", client.caching is not None and client.caching.broken),
        ("B", client.caching is not None and client.caching.prefixes is not None),
        ("c", client.closing),
        ("r", bool(client.unusual & Unusual.READONLY)),
        ("U", client.unix),
        ("e", client.no_evict),
        ("T", client.no_touch),
        ("I", client.is_import_source),
    )
    return "".join(letter for letter, holds in chosen if holds) or "N"


def kind_of(client: Client) -> str:
    """The client's type, as TYPE filters have it."""
    if client.is_primary:
        return "master"
    if client.is_replica and not client.is_monitor:
        return "replica"
    return "pubsub" if client.unusual & Unusual.SUBSCRIBED else "normal"


def _kind(text: bytes) -> str:
    kind = text.lower().decode("utf-8", "surrogateescape")
    kind = {"slave": "replica", "primary": "master"}.get(kind, kind)
    if kind not in _TYPES:
        raise CommandError(f"ERR Unknown client type '{text.decode('utf-8', 'surrogateescape')}'")
    return kind


def chosen_clients(ctx: Context, args: Args, *, spares_me: bool) -> list[Client]:
    """The clients that pass all filters from the third word of a request on. spares_me: unless SKIPME says otherwise."""
    filters: list[Filter] = []
    at = 2
    while at < len(args):
        name, at = args[at].lower(), at + 1
        if at == len(args):
            raise CommandError(errors.SYNTAX)
        if name in (b"id", b"not-id"):
            ids = {_client_id(args[at])}
            at += 1
            while at < len(args) and parse_int(args[at]) is not None:
                ids.add(_client_id(args[at]))
                at += 1
            filters.append(_among(ids, wanted=name == b"id"))
            continue
        if name == b"skipme":
            spares_me = _yes(args[at])
        else:
            filters.append(_filter(ctx, name, args[at]))
        at += 1
    found = [client for client in ctx.node.clients.values() if all(holds(client) for holds in filters)]
    return [client for client in found if client is not ctx.client] if spares_me else found


def _client_id(text: bytes) -> int:
    return _positive(text, "ERR client-id should be greater than 0", "ERR client-id should be greater than 0")


def _among(ids: set[int], *, wanted: bool) -> Filter:
    return lambda client: (client.id in ids) is wanted


def _yes(text: bytes) -> bool:
    if text.lower() not in (b"yes", b"no"):
        raise CommandError(errors.SYNTAX)
    return text.lower() == b"yes"


def _positive(text: bytes, no_number: str, too_small: str) -> int:
    number = parse_int(text)
    if number is None or number <= 0:
        raise CommandError(no_number if number is None else too_small)
    return number


def _filter(ctx: Context, name: bytes, value: bytes) -> Filter:
    """One condition, by its name in lower case. CommandError where there is none such, or not with this value."""
    plain = name.removeprefix(b"not-")
    if plain != name:
        if plain in _NO_NEGATION:
            raise CommandError(errors.SYNTAX)
        holds = _filter(ctx, plain, value)
        return lambda client: not holds(client)
    text, now_ms = value.decode("utf-8", "surrogateescape"), ctx.now_ms
    if name in _NO_NEGATION:
        word = name.decode()
        problems = f"ERR {word} is not an integer or out of range", f"ERR {word} should be greater than 0"
        then_ms = now_ms - _positive(value, *problems) * 1000
        return (lambda one: one.created_ms <= then_ms) if word == "maxage" else (lambda one: one.last_seen_ms <= then_ms)
    if name == b"type":
        kind = _kind(value)
        return lambda client: kind_of(client) == kind
    if name == b"user" and ctx.node.users.get(text) is None:
        raise CommandError(f"ERR No such user '{text}'")
    if name == b"db":
        return _of_database(ctx, value)
    if name in (b"flags", b"capa"):
        unknown = set(text) - set(_FLAGS if name == b"flags" else "r")
        if unknown or not text:
            raise CommandError(f"ERR Unknown {name.decode()} found in the provided filter: {text}")
        if name == b"capa":
            return lambda client: client.redirects
        return lambda client: set(text) <= set(flags_of(client))
    if name not in _PLAIN:
        raise CommandError(errors.SYNTAX)
    fact = _PLAIN[name]
    return lambda client: fact(client) == value


def _of_database(ctx: Context, value: bytes) -> Filter:
    number, last = parse_int(value), len(ctx.node.databases) - 1
    if number is None:
        raise CommandError("ERR DB is not an integer or out of range")
    if not 0 <= number <= last:
        raise CommandError(f"ERR DB number should be between 0 and {last}")
    return lambda client: client.database.index == number


_PLAIN: dict[bytes, Callable[[Client], bytes]] = {
    b"addr": lambda client: client.address.encode(),
    b"laddr": lambda client: client.local_address.encode(),
    b"ip": lambda client: client.ip.encode(),
    b"user": lambda client: client.user.encode("utf-8", "surrogateescape"),
    b"name": lambda client: client.name,
    b"lib-name": lambda client: client.lib_name,
    b"lib-ver": lambda client: client.lib_version,
}
"""Filters that compare a text."""
