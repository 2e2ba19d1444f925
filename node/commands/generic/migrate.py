"""Commands: MIGRATE (https://redis.io/commands/migrate/).

Unlike in Redis other clients are served while the keys travel; `node/migration/transit.py` tells who has to wait. So
MIGRATE can not be part of a transaction, all of which is one moment.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from hashslot.node.commands.arguments import parse_integer
from hashslot.node.commands.common import build_save_options
from hashslot.node.commands.context import Context
from hashslot.node.engine.errors import SYNTAX, CommandError
from hashslot.node.engine.registry import Args, CommandGroup, Flag, KeySpec
from hashslot.node.engine.resp import Reply
from hashslot.node.migration.key_migration import MigrateRequest

group = CommandGroup("generic")

NO_KEY = "NOKEY"
KEY_AND_KEYS = "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string"
IN_TRANSACTION = "ERR MIGRATE inside MULTI is not allowed: others are served while its keys travel"

_FIRST_OPTION = 6
_OPTION_ARITY = {b"auth": 1, b"auth2": 2}
_DEFAULT_TIMEOUT_MS = 1000
_LEADING_NUMBER = re.compile(rb"\s*([+-]?\d+)")


def find_keys(args: Args) -> list[int]:
    """Where the keys stand: after KEYS, which is no option's argument, or the third argument. With both: nowhere, and
    MIGRATE will say so."""
    for at, word in _iter_options(args):
        if word == b"keys":
            return [] if args[3] else list(range(at + 1, len(args)))
    return [3]


def _iter_options(args: Args) -> Iterator[tuple[int, bytes]]:
    """The options behind the timeout: place and word, in lower case. KEYS is the last."""
    at = _FIRST_OPTION
    while at < len(args):
        word = args[at].lower()
        yield at, word
        if word == b"keys":
            return
        at += 1 + _OPTION_ARITY.get(word, 0)


@group.command(
    'MIGRATE host port <key | ""> destination-db timeout [COPY] [REPLACE] [AUTH auth | AUTH2 username password] '
    "[KEYS keys [keys ...]]",
    arity=-6,
    flags=Flag.WRITE,
    since="2.6.0",
    summary="Moves keys to another server, or copies them there. Clients that want to change one wait until it is done.",
    complexity="A DUMP and a DEL here, a RESTORE there, and O(N) to send N bytes from one to the other.",
    keys=(
        KeySpec("RW access delete", begin=3),
        KeySpec("RW access delete", begin=-2, keyword="KEYS", last=-1, incomplete=True),
    ),
    acl=("keyspace", "dangerous"),
    hints=("nondeterministic_output",),
    history=(
        ("3.0.0", "Takes `COPY` and `REPLACE`."),
        ("3.0.6", "Takes `KEYS`."),
        ("4.0.7", "Takes `AUTH`."),
        ("6.0.0", "Takes `AUTH2`."),
    ),
    find_keys=find_keys,
)
def migrate(ctx: Context, args: Args) -> Reply:
    copy = replace = False
    credentials: tuple[bytes, ...] = ()
    for at, word in _iter_options(args):
        if word == b"copy":
            copy = True
        elif word == b"replace":
            replace = True
        elif word in _OPTION_ARITY:
            credentials = tuple(args[at + 1 : at + 1 + _OPTION_ARITY[word]])
            if len(credentials) < _OPTION_ARITY[word]:
                raise CommandError(SYNTAX)
        elif word != b"keys":
            raise CommandError(SYNTAX)
        elif args[3]:
            raise CommandError(KEY_AND_KEYS)
    timeout_ms, database = parse_integer(args[5]), parse_integer(args[4])
    if not ctx.may_block:
        raise CommandError(IN_TRANSACTION)
    keys = [key for key in (args[at] for at in find_keys(args)) if ctx.read(key) is not None]
    if not keys:
        return NO_KEY
    order = MigrateRequest(
        host=args[1].decode("utf-8", "surrogateescape"),
        port=_parse_port(args[2]),
        database=database,
        timeout_ms=timeout_ms if timeout_ms > 0 else _DEFAULT_TIMEOUT_MS,
        options=build_save_options(ctx.node),
        copy=copy,
        replace=replace,
        credentials=credentials,
    )
    return ctx.node.key_transit.start_batch(order, ctx.client, ctx.slot, keys)


def redact_passwords(args: Args) -> Args:
    """The request as others may see it."""
    shown = list(args)
    for at, word in _iter_options(args):
        for secret in range(at + 1, min(at + 1 + _OPTION_ARITY.get(word, 0), len(args))):
            shown[secret] = b"(redacted)"
    return shown


def _parse_port(text: bytes) -> int:
    """As C's `atoi` and a 16-bit port read it: nonsense is port 0, where nobody answers."""
    found = _LEADING_NUMBER.match(text)
    return int(found[1]) & 0xFFFF if found else 0
