"""COPY and MOVE, which transfer a key within a server, and RESTORE-CHUNK, which receives one from another in parts."""

from hashslot.node.base.version import NOT_IN_REDIS
from hashslot.node.binary.errors import PayloadError
from hashslot.node.commands.arguments import OptionReader, parse_int32, parse_integer
from hashslot.node.commands.common import get_database, store_value
from hashslot.node.protocol import errors
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import (
    KEY_ACCESS_UPDATE,
    KEY_UPDATE,
    Args,
    CommandGroup,
    Flag,
    KeySpec,
)
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.types import copy_value, get_encoding
from hashslot.node.types.string import STRING_TYPES, get_length, to_buffer

group = CommandGroup("generic")
server_group = CommandGroup("server")

SAME_OBJECT = "ERR source and destination objects are the same"


@group.command(
    "MOVE key db",
    arity=3,
    flags=Flag.WRITE | Flag.FAST,
    since="1.0.0",
    summary="Moves a key to another database, unless it already exists there.",
    keys=KEY_ACCESS_UPDATE,
)
def move(ctx: Context, args: Args) -> Reply:
    """Handle MOVE: move a key from the current database to another one, and reply with 1.

    The reply is 0 if the key does not exist or the other database already has it. Not allowed in cluster mode.
    """
    node = ctx.node
    if node.clustered:
        raise CommandError("ERR MOVE is not allowed in cluster mode")
    source = ctx.database
    target = get_database(node, parse_int32(args[2]))
    if target is source:
        raise CommandError(SAME_OBJECT)
    key = args[1]
    value = ctx.write(key)
    if value is None:
        return 0
    expiry_ms = ctx.get_expiry_ms(key)
    ctx.select_slot(target, 0)
    if ctx.peek(key) is not None:
        ctx.select_slot(source, 0)
        return 0
    store_value(ctx, key, value, expiry_ms)
    ctx.select_slot(source, 0)
    ctx.take(key)
    ctx.modified("move_from", key)
    ctx.node.observers.notify(target, "move_to", key)
    return 1


@group.command(
    "COPY source destination [DB destination-db] [REPLACE]",
    arity=-3,
    flags=Flag.WRITE | Flag.DENYOOM,
    since="6.2.0",
    summary="Copies a value to another key.",
    complexity="O(1) for a string, O(N) for a collection of N items.",
    keys=(
        KeySpec("RO access"),
        KeySpec("OW update", begin=2),
    ),
)
def copy(ctx: Context, args: Args) -> Reply:
    """Handle COPY: copy a value and its TTL to another key. Reply with 1 if it was copied, otherwise with 0."""
    source = ctx.database
    target, replace = source, False
    target_index = 0
    options = OptionReader(args, 3)
    for option in options:
        if option == b"REPLACE":
            replace = True
        elif option == b"DB":
            target_index = parse_int32(options.next_value())
            if not source.clustered:
                target = get_database(ctx.node, target_index)
            elif not 0 <= target_index < ctx.config.databases:
                raise CommandError(errors.INVALID_DB)
        else:
            raise CommandError(errors.SYNTAX)
    if source.clustered and target_index:
        raise CommandError("ERR Copying to another database is not allowed in cluster mode")
    if target is source and args[1] == args[2]:
        raise CommandError(SAME_OBJECT)
    value = ctx.read(args[1])
    if value is None:
        return 0
    expiry_ms = ctx.get_expiry_ms(args[1])
    slot = ctx.slot
    ctx.select_slot(target, slot)
    overwritten = ctx.peek(args[2])
    is_copied = replace or overwritten is None
    if is_copied:
        ctx.delete(args[2])
        store_value(ctx, args[2], copy_value(value), expiry_ms)
        ctx.modified("copy_to", args[2])
        ctx.notify_overwritten(args[2], overwritten, value)
    ctx.select_slot(source, slot)
    return int(is_copied)


@server_group.command(
    "RESTORE-CHUNK key offset data [LAST unix-time-milliseconds]",
    arity=-4,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.ADMIN | Flag.NOSCRIPT,
    since="0.3.0",
    redis_since=NOT_IN_REDIS,
    is_always_accepted=True,
    summary="Internal: receives part of the DUMP payload of a key whose slot is being imported.",
    complexity="O(N) for N bytes of data.",
    keys=KEY_UPDATE,
)
def restore_chunk(ctx: Context, args: Args) -> Reply:
    """Run RESTORE-CHUNK: append one chunk to the DUMP payload that a slot migration is assembling at a key.

    With LAST, the payload is replaced by the decoded value, with the given expiry time (0 for none). See
    `migration/value_chunks.py`.

    Raises: CommandError, leaving the key as it was, if the chunk is misplaced or invalid.
    """
    if not ctx.client.is_primary:
        raise CommandError("ERR RESTORE-CHUNK should only be used by slot migration clients: use RESTORE")
    key, offset, is_last = args[1], parse_integer(args[2]), len(args) > 4
    if is_last and (len(args) != 6 or args[4].upper() != b"LAST"):
        raise CommandError(errors.SYNTAX)
    expiry_ms = parse_integer(args[5]) if is_last else 0
    if expiry_ms < 0:
        raise CommandError("ERR Invalid TTL value, must be >= 0")
    partial_values = ctx.node.migrations.partial_values
    stored = ctx.write(key) if offset else b""
    if stored is None or type(stored) not in STRING_TYPES or get_length(stored) != offset:
        raise CommandError("ERR The chunk does not continue the payload at this key: migrate the slot again")
    if not offset:
        partial_values.discard(key)
    received = to_buffer(stored)
    received += args[3]
    try:
        value = partial_values.decode(key, received, is_complete=is_last)
    except PayloadError as error:
        del received[offset:]
        raise CommandError(f"ERR {error}") from None
    if is_last:
        ctx.delete(key)
        store_value(ctx, key, value, expiry_ms or None)
        ctx.modified("restore", key)
        get_encoding(value, ctx.config)  # As in RESTORE.
    else:
        if received is not stored:
            ctx.set(key, received)
        ctx.dirty += 1
    return OK
