"""The MIGRATE command (https://redis.io/commands/migrate/).

Unlike Redis, the node serves other clients while the keys are transferred; `node/migration/key_migration.py` decides
which of them must wait. MIGRATE is therefore not allowed in a transaction, which must be atomic.
"""

import re
from collections.abc import Iterator

from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.commands.common import build_save_options
from hashslot.node.migration.key_migration import MigrateRequest
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context

group = CommandGroup("generic")

NO_KEY = "NOKEY"
KEY_AND_KEYS = "ERR When using MIGRATE KEYS option, the key argument must be set to the empty string"
IN_TRANSACTION = "ERR MIGRATE inside MULTI is not allowed: other clients are served during the transfer"

_FIRST_OPTION = 6
_OPTION_ARITY = {b"auth": 1, b"auth2": 2}
_DEFAULT_TIMEOUT_MS = 1000
_LEADING_NUMBER = re.compile(rb"\s*([+-]?\d+)")


def find_keys(args: Args) -> list[int]:
    """Return the indexes of MIGRATE's keys: the arguments after the KEYS option, or else the single key argument.

    If the request has both, return an empty list; the handler then reports the error.
    """
    for index, option in _iter_options(args):
        if option == b"keys":
            return [] if args[3] else list(range(index + 1, len(args)))
    return [3]


def _iter_options(args: Args) -> Iterator[tuple[int, bytes]]:
    """Yield the index and lower-case name of each option after MIGRATE's timeout. KEYS is always the last."""
    options = OptionReader(args, _FIRST_OPTION)
    for option in map(bytes.lower, options):
        yield options.index - 1, option
        if option == b"keys":
            return
        options.index += _OPTION_ARITY.get(option, 0)


@group.command(
    'MIGRATE host port <key | ""> destination-db timeout [COPY] [REPLACE] [AUTH auth | AUTH2 username password] '
    "[KEYS keys [keys ...]]",
    arity=-6,
    flags=Flag.WRITE,
    since="2.6.0",
    summary="Moves or copies keys to another server. Writes to those keys wait until it is done.",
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
    """Handle MIGRATE: start moving or copying keys to another server, and defer the reply until that is done.

    The reply is NOKEY if none of the keys exists. The command fails where it cannot block, as in a transaction.
    """
    copy = replace = False
    credentials: tuple[bytes, ...] = ()
    for index, option in _iter_options(args):
        if option == b"copy":
            copy = True
        elif option == b"replace":
            replace = True
        elif option in _OPTION_ARITY:
            credentials = tuple(args[index + 1 : index + 1 + _OPTION_ARITY[option]])
            if len(credentials) < _OPTION_ARITY[option]:
                raise CommandError(SYNTAX)
        elif option != b"keys":
            raise CommandError(SYNTAX)
        elif args[3]:
            raise CommandError(KEY_AND_KEYS)
    timeout_ms, database = parse_integer(args[5]), parse_integer(args[4])
    if not ctx.may_block:
        raise CommandError(IN_TRANSACTION)
    keys = [key for key in (args[index] for index in find_keys(args)) if ctx.read(key) is not None]
    if not keys:
        return NO_KEY
    order = MigrateRequest(
        host=args[1].decode("utf-8", "surrogateescape"),
        port=_parse_port(args[2]),
        database=database,
        timeout_ms=timeout_ms if timeout_ms > 0 else _DEFAULT_TIMEOUT_MS,
        options=build_save_options(ctx.config),
        copy=copy,
        replace=replace,
        credentials=credentials,
    )
    return ctx.node.key_transit.start_batch(order, ctx.client, ctx.slot, keys)


def redact_passwords(args: Args) -> Args:
    """Return a copy of a MIGRATE request with the AUTH and AUTH2 credentials redacted, for MONITOR and the logs."""
    redacted = list(args)
    for index, option in _iter_options(args):
        for secret in range(index + 1, min(index + 1 + _OPTION_ARITY.get(option, 0), len(args))):
            redacted[secret] = b"(redacted)"
    return redacted


def _parse_port(text: bytes) -> int:
    """Parse a port as C's `atoi` does, truncated to 16 bits. A non-number gives port 0, to which connecting fails."""
    number = _LEADING_NUMBER.match(text)
    return int(number[1]) & 0xFFFF if number else 0
