"""COPY and MOVE, which transfer a key within a server, and DUMP and RESTORE, which transfer it between servers."""

from __future__ import annotations

from typing import Any

from hashslot.node.base.version import NOT_IN_REDIS
from hashslot.node.binary.errors import PayloadError
from hashslot.node.commands.arguments import parse_int32, parse_integer
from hashslot.node.commands.common import build_save_options, get_database, get_expiry_delete_command, store_value
from hashslot.node.engine.emulation import get_client_version
from hashslot.node.keyspace.database import Value
from hashslot.node.persistence.payload import BAD_DATA, build_field_expiry_requests, downgrade_payload, dump_key
from hashslot.node.persistence.payload import restore as restore_value
from hashslot.node.protocol import errors
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import (
    KEY_ACCESS_UPDATE,
    KEY_OVERWRITE,
    KEY_READ,
    KEY_UPDATE,
    Args,
    CommandGroup,
    Flag,
    KeySpec,
)
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import LLONG_MAX
from hashslot.node.types import copy_value, get_encoding, get_read_command
from hashslot.node.types.string import STRING_TYPES, get_length, to_buffer

group = CommandGroup("generic")
server_group = CommandGroup("server")
"""Redis puts RESTORE-ASKING in the server group."""

BUSY_KEY = "BUSYKEY Target key name already exists."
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
    index = 3
    while index < len(args):
        option = args[index].lower()
        if option == b"replace":
            replace = True
        elif option == b"db" and index + 1 < len(args):
            index += 1
            target_index = parse_int32(args[index])
            if not source.clustered:
                target = get_database(ctx.node, target_index)
            elif not 0 <= target_index < ctx.config.databases:
                raise CommandError(errors.INVALID_DB)
        else:
            raise CommandError(errors.SYNTAX)
        index += 1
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


# DUMP payloads --------------------------------------------------------------------------------------------------------


@group.command(
    "DUMP key",
    arity=2,
    flags=Flag.READONLY,
    since="2.6.0",
    summary="Serializes a value into a payload that RESTORE can read.",
    complexity="O(1) to find the key, O(N*M) to write N items of M bytes each: for a short string O(1)+O(1*M), so O(1).",
    keys=KEY_READ,
    hints=("nondeterministic_output",),
)
def dump(ctx: Context, args: Args) -> Reply:
    """Handle DUMP: reply with a key's value serialized for RESTORE, or nil if the key does not exist."""
    return None if ctx.read_class(args[1]) is None else dump_key(ctx.database, args[1], build_save_options(ctx.config))


@group.command(
    "RESTORE key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]",
    arity=-4,
    flags=Flag.WRITE | Flag.DENYOOM,
    since="2.6.0",
    summary="Creates a key from a DUMP payload.",
    complexity=(
        "O(1) to make the key, O(N*M) to read N items of M bytes each: for a short string O(1)+O(1*M), so O(1). "
        "O(N*M*log(N)) for a sorted set, where each insertion is O(log(N))."
    ),
    keys=KEY_OVERWRITE,
    acl=(
        "dangerous",
        "keyspace",
    ),
    history=(
        ("3.0.0", "Takes `REPLACE`."),
        ("5.0.0", "Takes `ABSTTL`."),
        ("5.0.0", "Takes `IDLETIME` and `FREQ`."),
    ),
)
def restore(ctx: Context, args: Args) -> Reply:
    """Handle RESTORE: create a key from a DUMP payload. Fails if the key exists, unless REPLACE is given."""
    return _restore_key(ctx, args, is_emulated=get_client_version(ctx) is not None)


def _restore_key(ctx: Context, args: Args, *, is_emulated: bool) -> Reply:
    """Run the RESTORE request `args`. If `is_emulated`, accept only a value that the emulated server can hold."""
    key = args[1]
    options = _parse_restore_options(args)
    overwritten = ctx.peek(key)
    if not options["replace"] and overwritten is not None:
        raise CommandError(BUSY_KEY)
    ttl_ms = parse_integer(args[2])
    if ttl_ms < 0:
        raise CommandError("ERR Invalid TTL value, must be >= 0")
    expiry_ms = ttl_ms if options["absttl"] or not ttl_ms else ttl_ms + ctx.now_ms
    if expiry_ms > LLONG_MAX:
        raise CommandError("ERR invalid expire time in 'restore' command")
    value = _decode_payload(ctx, args[3])
    if is_emulated:
        _check_emulated_type(ctx, value)
    replaced = options["replace"] and ctx.delete(key)
    if expiry_ms and ctx.is_already_expired(expiry_ms):
        if replaced:
            ctx.modified("del", key)
            ctx.propagate(get_expiry_delete_command(ctx), key)
        return OK
    store_value(ctx, key, value, expiry_ms or None)
    idle, frequency = options["idletime"], options["freq"]
    if idle is not None or frequency is not None:
        ctx.node.key_access.restore_access(ctx.database, key, None if idle is None else idle * 1000, frequency)
    ctx.modified("restore", key)
    ctx.notify_overwritten(key, overwritten, value)
    if ctx.is_propagating:
        _propagate_restore(ctx, args, value, expiry_ms, absolute=options["absttl"] or not expiry_ms)
    get_encoding(value, ctx.config)  # This chooses the encoding, which must not depend on later changes of the limits.
    return OK


def _decode_payload(ctx: Context, payload: bytes) -> Value:
    """Return the value in a DUMP `payload`.

    Raises: CommandError if the payload is invalid.
    """
    config = ctx.config
    relaxed, verify = config.rdb_version_check == "relaxed", not ctx.debug.skip_checksum_validation
    try:
        return restore_value(payload, config.proto_max_bulk_len, relaxed, verify=verify, limits=config)
    except PayloadError as error:
        raise CommandError(f"ERR {error}") from None


def _check_emulated_type(ctx: Context, value: Value) -> None:
    """Raise CommandError if the emulated server version lacks the commands that read `value`."""
    name = get_read_command(value)
    command = ctx.node.commands.find_by_full_name(name)
    if command is not None and ctx.node.commands.describe(command) is None:
        raise CommandError(f"ERR {BAD_DATA}: the emulated version has no {name.decode()} to read this value")


def _propagate_restore(ctx: Context, args: Args, value: Value, expiry_ms: int, *, absolute: bool) -> None:
    """Propagate the RESTORE request `args`, which created `value`, to replicas and the AOF with an absolute expiry time.

    The request's TTL argument is replaced by the Unix time `expiry_ms`, unless `absolute` says that it is already
    absolute or 0. The payload may come from a newer server, so it is converted to a format that every replica can read.
    The expiry times of any hash fields follow as HPEXPIREAT.
    """
    payload = downgrade_payload(args[3], value, build_save_options(ctx.config))
    if absolute:
        ctx.propagate(b"RESTORE", *args[1:3], payload, *args[4:])
    else:
        ctx.propagate(b"RESTORE", args[1], expiry_ms, payload, *args[4:], b"ABSTTL")
    for request in build_field_expiry_requests(args[1], value):
        ctx.propagate(*request)


def _parse_restore_options(args: Args) -> dict[str, Any]:
    """Parse RESTORE's options into a dict with the keys `replace`, `absttl`, `idletime` and `freq`."""
    options: dict[str, Any] = {"replace": False, "absttl": False, "idletime": None, "freq": None}
    index = 4
    while index < len(args):
        option = args[index].lower().decode("latin-1")
        if option in ("replace", "absttl"):
            options[option] = True
        elif option == "idletime" and index + 1 < len(args) and options["freq"] is None:
            index += 1
            options[option] = parse_integer(args[index])
            if options[option] < 0:
                raise CommandError("ERR Invalid IDLETIME value, must be >= 0")
        elif option == "freq" and index + 1 < len(args) and options["idletime"] is None:
            index += 1
            options[option] = parse_integer(args[index])
            if not 0 <= options[option] <= 255:
                raise CommandError("ERR Invalid FREQ value, must be >= 0 and <= 255")
        else:
            raise CommandError(errors.SYNTAX)
        index += 1
    return options


@server_group.command(
    "RESTORE-ASKING key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]",
    arity=-4,
    flags=Flag.WRITE | Flag.DENYOOM | Flag.ASKING,
    since="3.0.0",
    summary="Works like RESTORE, but also in a slot that is being imported. MIGRATE sends it.",
    complexity=(
        "O(1) to make the key, O(N*M) to read N items of M bytes each: for a short string O(1)+O(1*M), so O(1). "
        "O(N*M*log(N)) for a sorted set, where each insertion is O(log(N))."
    ),
    keys=KEY_OVERWRITE,
    acl=(
        "dangerous",
        "keyspace",
    ),
    history=(
        ("3.0.0", "Takes `REPLACE`."),
        ("5.0.0", "Takes `ABSTTL`."),
        ("5.0.0", "Takes `IDLETIME` and `FREQ`."),
    ),
)
def restore_asking(ctx: Context, args: Args) -> Reply:
    """Handle RESTORE-ASKING, which MIGRATE sends: like RESTORE, but also allowed in a slot that is being imported."""
    return _restore_key(ctx, args, is_emulated=False)  # Any key that the cluster holds must be able to move.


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
