"""DUMP and RESTORE, which transfer a key between servers."""

from hashslot.node.binary.errors import PayloadError
from hashslot.node.binary.primitives import MAX_STRING
from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.commands.common import build_save_options, get_expiry_delete_command, store_value
from hashslot.node.engine.emulation import get_client_version
from hashslot.node.keyspace.database import Value
from hashslot.node.keyspace.dict_keyspace import NO_EXPIRY
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.persistence.payload import (
    BAD_DATA,
    build_field_expiry_requests,
    downgrade_payload,
    dump_key,
    is_portable,
    restore_natively,
)
from hashslot.node.persistence.payload import restore as restore_value
from hashslot.node.protocol import errors
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import (
    KEY_OVERWRITE,
    KEY_READ,
    Args,
    CommandGroup,
    Flag,
)
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import LLONG_MAX
from hashslot.node.types import get_encoding, get_read_command

group = CommandGroup("generic")
server_group = CommandGroup("server")
"""Redis puts RESTORE-ASKING in the server group."""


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
    return _restore_key(ctx, args, ctx.version is not None and get_client_version(ctx) is not None)


class _RestoreOptions:
    """The parsed options of RESTORE. `idle_s` and `frequency` are None unless they are given."""

    __slots__ = ("frequency", "idle_s", "is_absolute", "replaces")

    def __init__(self, args: Args) -> None:
        """Parse the options of the request `args`. Raises: CommandError for the first invalid one."""
        self.replaces = self.is_absolute = False
        self.idle_s: int | None = None
        self.frequency: int | None = None
        options = OptionReader(args, 4)
        option: bytes
        for option in options:
            if option == b"ABSTTL":
                self.is_absolute = True
            elif option == b"REPLACE":
                self.replaces = True
            elif option == b"IDLETIME" and self.frequency is None:
                self.idle_s = options.next_integer()
                if self.idle_s < 0:
                    raise CommandError("ERR Invalid IDLETIME value, must be >= 0")
            elif option == b"FREQ" and self.idle_s is None:
                self.frequency = options.next_integer()
                if not 0 <= self.frequency <= 255:
                    raise CommandError("ERR Invalid FREQ value, must be >= 0 and <= 255")
            else:
                raise CommandError(errors.SYNTAX)


def _restore_key(ctx: Context, args: Args, is_emulated: bool) -> Reply:
    """Run the RESTORE request `args`. If `is_emulated`, accept only a value that the emulated server can hold."""
    key = args[1]
    options = _RestoreOptions(args)
    overwritten = ctx.peek(key)
    if not options.replaces and overwritten is not None:
        raise CommandError(errors.BUSY_KEY)
    ttl_ms: Int64 = parse_integer(args[2])
    if ttl_ms < 0:
        raise CommandError("ERR Invalid TTL value, must be >= 0")
    is_absolute = options.is_absolute or ttl_ms == 0
    if not is_absolute and ttl_ms > LLONG_MAX - ctx.now_ms:
        raise CommandError("ERR invalid expire time in 'restore' command")
    expiry_ms: Int64 = ttl_ms if is_absolute else ttl_ms + ctx.now_ms
    value = _decode_payload(ctx, args[3])
    if is_emulated:
        _check_emulated_type(ctx, value)
    replaced = options.replaces and ctx.delete(key)
    if expiry_ms and ctx.is_already_expired(expiry_ms):
        if replaced:
            ctx.modified("del", key)
            ctx.propagate(get_expiry_delete_command(ctx), key)
        return OK
    if type(value) is bytes or type(value) is int:
        ctx.set(key, value, expiry_ms or NO_EXPIRY)
    else:
        store_value(ctx, key, value, expiry_ms or None)
        get_encoding(value, ctx.config)  # This chooses the encoding, which must not depend on later changes of the limits.
    if options.idle_s is not None or options.frequency is not None:
        idle_ms = None if options.idle_s is None else options.idle_s * 1000
        ctx.node.key_access.restore_access(ctx.database, key, idle_ms, options.frequency)
    ctx.modified("restore", key)
    if overwritten is not None:
        ctx.notify_overwritten(key, overwritten, value)
    if ctx.is_propagating:
        _propagate_restore(ctx, args, value, expiry_ms, is_absolute)
    return OK


def _decode_payload(ctx: Context, payload: bytes) -> Value:
    """Return the value in a DUMP `payload`.

    Raises: CommandError if the payload is invalid.
    """
    config = ctx.config
    if (value := restore_natively(payload, config)) is not None:
        return value
    relaxed, verify = config.rdb_version_check == "relaxed", not ctx.debug.skip_checksum_validation
    max_length = MAX_STRING if ctx.client.is_primary else config.proto_max_bulk_len
    try:
        return restore_value(payload, max_length, relaxed, verify=verify)
    except PayloadError as error:
        raise CommandError(f"ERR {error}") from None


def _check_emulated_type(ctx: Context, value: Value) -> None:
    """Raise CommandError if the emulated server version lacks the commands that read `value`."""
    name = get_read_command(value)
    command = ctx.node.commands.find_by_full_name(name)
    if command is not None and ctx.node.commands.describe(command) is None:
        raise CommandError(f"ERR {BAD_DATA}: the emulated version has no {name.decode()} to read this value")


def _propagate_restore(ctx: Context, args: Args, value: Value, expiry_ms: int, absolute: bool) -> None:
    """Propagate the RESTORE request `args`, which created `value`, to replicas and the AOF with an absolute expiry time.

    The request's TTL argument is replaced by the Unix time `expiry_ms`, unless `absolute` says that it is already
    absolute or 0. The payload may come from a newer server, so it is converted to a format that every replica can read.
    The expiry times of any hash fields follow as HPEXPIREAT.
    """
    if absolute and is_portable(args[3], value):
        return  # The request is propagated as it is.
    payload = downgrade_payload(args[3], value, build_save_options(ctx.config))
    if absolute:
        ctx.propagate(b"RESTORE", *args[1:3], payload, *args[4:])
    else:
        ctx.propagate(b"RESTORE", args[1], expiry_ms, payload, *args[4:], b"ABSTTL")
    for request in build_field_expiry_requests(args[1], value):
        ctx.propagate(*request)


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
    return _restore_key(ctx, args, False)  # Any key that the cluster holds must be able to move.
