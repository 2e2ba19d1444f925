"""Hash field expiry commands of Redis 7.4 and 8 (https://redis.io/docs/data-types/hashes/).

Expired fields are deleted at the start of each event-loop iteration (`ActiveExpiry`), so commands do not have to
delete them. Changes are propagated as HPEXPIREAT, HPERSIST and HDEL. Where Valkey 9 differs from Redis (error texts,
HSETEX NX), we follow Redis.
"""

from hashslot.node.base.version import only_in_valkey
from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.commands.hashes.lookup import is_hidden, lookup_hash_for_write, read_hash
from hashslot.node.kernels.scalars import parse_int, parse_int_or, to_upper
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.protocol.changes import NewOptions
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import (
    KEY_ACCESS_DELETE,
    KEY_READ,
    KEY_UPDATE,
    Args,
    CommandGroup,
    Flag,
    Handler,
    KeySpec,
)
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import INT_MAX
from hashslot.node.types.hash import Hash, create_hash

group = CommandGroup("hash")

_FAST_WRITE = Flag.WRITE | Flag.FAST
_FIELDS_COMPLEXITY = "O(N) for N fields."
_EXPIRY_MAX_MS = (1 << 46) - 1
"""The latest field expiry time that Redis accepts, in Unix milliseconds."""
_FIELDS_MISPLACED = "ERR Mandatory argument FIELDS is missing or not at the right position"
_FIELDS_TWICE = "ERR FIELDS keyword specified multiple times"
_FIELDS_MISSING = "ERR missing FIELDS argument"
_COUNT_MISMATCH = "ERR The `numfields` parameter must match the number of arguments"
_SEVERAL_EXPIRY_OPTIONS = {
    name.encode(): f"ERR Only one of EX, PX, EXAT, PXAT or {name} arguments can be specified"
    for name in ("PERSIST", "KEEPTTL")
}
_MS_PER_UNIT = {b"EX": 1000, b"PX": 1, b"EXAT": 1000, b"PXAT": 1}


# Argument parsing -----------------------------------------------------------------------------------------------------


def _parse_fields(args: Args, index: int, bad_count: str) -> Args:
    """Parse `FIELDS numfields field ...`, which runs from `args[index]` to the end, and return the fields.

    `bad_count` is the error text for an invalid `numfields`.
    """
    if to_upper(args[index]) != b"FIELDS":
        raise CommandError(_FIELDS_MISPLACED)
    count = parse_int(args[index + 1]) if index + 1 < len(args) else None
    if count is None or count < 1:
        raise CommandError(bad_count)
    if count != len(args) - index - 2:
        raise CommandError(_COUNT_MISMATCH)
    return args[index + 2 :]


def _parse_condition_and_fields(args: Args) -> tuple[bytes, Args]:
    """Return the condition (NX, XX, GT, LT, or empty if none) and the field names of an HEXPIRE request or a variant.

    As in Redis 8.4 and later, the condition may come before or after FIELDS.
    """
    condition, has_several = b"", False
    fields: Args | None = None
    options = OptionReader(args, 3)
    option: bytes
    for option in options:
        if option == b"FIELDS":
            if fields is not None:
                raise CommandError(_FIELDS_TWICE)
            if options.count_remaining() < 2:
                raise CommandError("ERR FIELDS requires at least numfields and one field argument")
            fields = _read_field_list(options, 1, "ERR Parameter `numFields` should be greater than 0")
        elif option in (b"NX", b"XX", b"GT", b"LT"):
            has_several = has_several or condition not in (b"", option)
            condition = option
        else:
            raise CommandError(f"ERR unknown argument: {options.spell_last()}")
    if fields is None:
        raise CommandError(_FIELDS_MISSING)
    if has_several:
        raise CommandError("ERR Multiple condition flags specified")
    return condition, fields


def _read_field_list(options: OptionReader, width: int, bad_count: str) -> Args:
    """Consume `numfields`, and return the arguments of that many fields, each of which has `width` arguments.

    `bad_count` is the error text for an invalid `numfields`.
    """
    count: Int64 = parse_int_or(options.next_value(bad_count), 0)
    if not 1 <= count <= INT_MAX:
        raise CommandError(bad_count)
    return options.next_values(count * width, "ERR wrong number of arguments")


def _parse_expiry_ms(text: bytes, unit_ms: int, base_ms: int, command: str) -> int:
    """Parse a time argument and return the expiry time in Unix milliseconds.

    `text` counts units of `unit_ms` from `base_ms`, which is the current time for a TTL and 0 for an absolute time.

    Raises: CommandError, naming `command`, if the time is invalid or too late.
    """
    number = parse_integer(text)
    if number < 0:
        raise CommandError("ERR invalid expire time, must be >= 0")
    if number > (_EXPIRY_MAX_MS - base_ms) // unit_ms:
        raise CommandError(f"ERR invalid expire time in '{command}' command")
    return number * unit_ms + base_ms


class _FieldExpiryOptions:
    """The parsed options and fields of HGETEX or HSETEX.

    `condition` is FNX, FXX or empty. `expiry_option` is EX, PX, EXAT, PXAT, PERSIST, KEEPTTL or empty.
    `key_condition` is NX, XX or empty.
    """

    __slots__ = ("condition", "expires_at_ms", "expiry_option", "fields", "key_condition")

    def __init__(self, ctx: Context, args: Args, command: str, no_time_option: bytes, with_values: bool) -> None:
        """Parse the options of an HGETEX or HSETEX request into `condition`, `expiry_option`, `expires_at_ms` and `fields`.

        `command` is the name for error messages, and `no_time_option` is the option that it accepts instead of a time:
        PERSIST or KEEPTTL. If `with_values` is set (HSETEX), each field is followed by its value, and `fields` holds
        both.

        Raises: CommandError if an option is invalid or FIELDS is missing.
        """
        self.condition = self.key_condition = self.expiry_option = b""
        self.expires_at_ms: int | None = None
        self.fields: Args = []
        options = OptionReader(args, 2)
        option: bytes
        for option in options:
            if option == b"FIELDS":
                if self.fields:
                    raise CommandError(_FIELDS_TWICE)
                self.fields = _read_field_list(options, 2 if with_values else 1, "ERR invalid number of fields")
            elif with_values and option in (b"FNX", b"FXX"):
                self.condition = options.choose_once(self.condition, "ERR Only one of FXX or FNX arguments can be specified")
            elif with_values and option in (b"NX", b"XX"):
                self.key_condition = options.choose(self.key_condition)
            elif option == no_time_option or (option in _MS_PER_UNIT and options.count_remaining()):
                self.expiry_option = options.choose_once(self.expiry_option, _SEVERAL_EXPIRY_OPTIONS[no_time_option])
                if option != no_time_option:
                    base_ms = ctx.now_ms if len(option) == 2 else 0
                    self.expires_at_ms = _parse_expiry_ms(options.next_value(), _MS_PER_UNIT[option], base_ms, command)
            else:
                raise CommandError(f"ERR unknown argument: {options.spell_last()}")
        if not self.fields:
            raise CommandError(_FIELDS_MISSING)


# Changing expiry times ------------------------------------------------------------------------------------------------


def _expire_fields(ctx: Context, key: bytes, hash_value: Hash, fields: Args, expires_at_ms: int) -> None:
    """Set the expiry time of existing hash `fields`, or delete them if that time has passed.

    Sends the keyspace notifications, and propagates the change as HPEXPIREAT or HDEL.
    """
    if not fields:
        return
    if ctx.is_already_expired(expires_at_ms):
        ctx.stats.expired_subkeys += len(fields)
        _delete_fields(ctx, key, hash_value, fields)
        return
    is_first = False
    for field in fields:
        is_first |= hash_value.expire_at(field, expires_at_ms)
    if is_first:
        ctx.schedule_field_expiry(key, hash_value)
    ctx.modified("hexpire", key)
    ctx.notify_fields("hexpire", key, fields)
    ctx.dirty += len(fields) - 1
    if ctx.is_propagating:
        ctx.propagate(b"HPEXPIREAT", key, expires_at_ms, b"FIELDS", len(fields), *fields)


def _persist_fields(ctx: Context, key: bytes, hash_value: Hash, fields: Args) -> None:
    """Remove the expiry times of hash `fields`, which must have one. Send keyspace notifications and propagate HPERSIST."""
    if fields:
        hash_value.persist(fields)
        ctx.modified("hpersist", key)
        ctx.notify_fields("hpersist", key, fields)
        ctx.dirty += len(fields) - 1
        ctx.propagate(b"HPERSIST", key, b"FIELDS", len(fields), *fields)


def _delete_fields(ctx: Context, key: bytes, hash_value: Hash, fields: Args) -> None:
    """Delete those of `fields` that exist, and the key if the hash becomes empty.

    Sends the keyspace notifications, and propagates the change as HDEL.
    """
    deleted = [field for field in fields if hash_value.remove(field)]
    if not deleted:
        return
    ctx.modified("hdel", key)
    ctx.notify_fields("hdel", key, deleted)
    ctx.dirty += len(deleted) - 1
    ctx.propagate(b"HDEL", key, *deleted)
    if hash_value.is_empty:
        ctx.discard(key)
        ctx.notify("del", key)


def _record_skipped(ctx: Context, request: Args, fields: Args, changed: Args) -> None:
    """Record that `request`, which ends before FIELDS, has changed only some of `fields`."""
    if 0 < len(changed) < len(fields):
        done = set(changed)
        if skipped := [field for field in fields if field not in done]:
            ctx.record_skipped([*request, b"FIELDS", b"%d" % len(skipped), *skipped])


def _is_condition_met(condition: bytes, current_ms: int | None, expires_at_ms: int) -> bool:
    """Return whether NX, XX, GT or LT allows replacing `current_ms` (None: no expiry) with `expires_at_ms`."""
    if condition == b"NX":
        return current_ms is None
    if condition == b"LT":
        return current_ms is None or expires_at_ms < current_ms
    return current_ms is not None and (condition == b"XX" or expires_at_ms > current_ms)


def _execute_expire(ctx: Context, args: Args, command: str, unit_ms: int, relative: bool) -> Reply:
    """Run HEXPIRE, HPEXPIRE, HEXPIREAT or HPEXPIREAT: set the expiry time of hash fields, and return a code for each.

    The codes are -2 (no such field), 0 (condition not met), 1 (expiry time set) and 2 (deleted). The time argument
    counts units of `unit_ms` milliseconds, and is a TTL if `relative` is true, otherwise a Unix time.
    """
    key = args[1]
    hash_value = lookup_hash_for_write(ctx, args)
    expires_at_ms = _parse_expiry_ms(args[2], unit_ms, ctx.now_ms if relative else 0, command)
    condition, fields = _parse_condition_and_fields(args)
    if hash_value is None:
        return [-2] * len(fields)
    replies: list[int] = []
    is_past = ctx.is_already_expired(expires_at_ms)
    changed: dict[bytes, None] = {}
    for field in fields:
        if field not in hash_value or (is_past and field in changed):
            replies.append(-2)
        elif condition and not _is_condition_met(
            condition, expires_at_ms if field in changed else hash_value.get_expiry_ms(field), expires_at_ms
        ):
            replies.append(0)
        else:
            changed[field] = None
            replies.append(2 if is_past else 1)
    hash_value.is_hashtable(ctx.config)
    if len(changed) < len(fields):
        request = [b"HPEXPIREAT", key, b"%d" % expires_at_ms]
        _record_skipped(ctx, [*request, condition] if condition else request, fields, list(changed))
    _expire_fields(ctx, key, hash_value, list(changed), expires_at_ms)
    return replies


def _register_expire_command(name: str, argument: str, summary: str, unit_ms: int, *, relative: bool) -> Handler:
    """Register the command `name` (HEXPIRE, HPEXPIRE, HEXPIREAT or HPEXPIREAT) and return its handler.

    `argument` is the name of its time argument in COMMAND DOCS, and `summary` its description there. That time counts
    units of `unit_ms` milliseconds, and is a TTL if `relative` is true, otherwise a Unix time.
    """
    command = name.lower()

    @group.command(
        f"{name} key {argument} [NX | XX | GT | LT] FIELDS <numfields field [field ...]>",
        arity=-6,
        flags=_FAST_WRITE,
        keys=KEY_UPDATE,
        since="7.4.0",
        valkey_since="9.0.0",
        summary=summary,
        complexity=_FIELDS_COMPLEXITY,
    )
    def expire(ctx: Context, args: Args) -> Reply:
        """Handle HEXPIRE or one of its variants: set the expiry time of hash fields, and reply with a
        status code for each.
        """
        return _execute_expire(ctx, args, command, unit_ms, relative)

    return expire


_register_expire_command("HEXPIRE", "seconds", "Sets the TTL of hash fields in seconds.", 1000, relative=True)
_register_expire_command("HPEXPIRE", "milliseconds", "Sets the TTL of hash fields in milliseconds.", 1, relative=True)
_register_expire_command(
    "HEXPIREAT", "unix-time-seconds", "Sets when hash fields expire, in Unix seconds.", 1000, relative=False
)
_register_expire_command(
    "HPEXPIREAT",
    "unix-time-milliseconds",
    "Sets when hash fields expire, in Unix milliseconds.",
    1,
    relative=False,
)


@group.command(
    "HPERSIST key FIELDS <numfields field [field ...]>",
    arity=-5,
    flags=_FAST_WRITE,
    keys=KEY_UPDATE,
    since="7.4.0",
    valkey_since="9.0.0",
    summary="Removes the expiry times of hash fields.",
    complexity=_FIELDS_COMPLEXITY,
)
def hpersist(ctx: Context, args: Args) -> Reply:
    """Handle HPERSIST: remove the expiry times of hash fields.

    The reply for each field is -2 (no such field), -1 (no expiry time) or 1 (expiry time removed).
    """
    key = args[1]
    hash_value = lookup_hash_for_write(ctx, args)
    fields = _parse_fields(args, 2, "ERR Number of fields must be a positive integer")
    if hash_value is None:
        return [-2] * len(fields)
    persisted: dict[bytes, None] = {}
    replies: list[int] = []
    for field in fields:
        if field not in hash_value:
            replies.append(-2)
        elif hash_value.get_expiry_ms(field) is None or field in persisted:
            replies.append(-1)
        else:
            persisted[field] = None
            replies.append(1)
    _record_skipped(ctx, [b"HPERSIST", key], fields, list(persisted))
    _persist_fields(ctx, key, hash_value, list(persisted))
    return replies


# Reading expiry times -------------------------------------------------------------------------------------------------


def _register_ttl_command(name: str, summary: str, unit_ms: int, *, relative: bool) -> Handler:
    """Register the command `name` (HTTL, HPTTL, HEXPIRETIME or HPEXPIRETIME) and return its handler.

    The command reports the TTLs of hash fields if `relative` is true, otherwise their Unix expiry times, in units of
    `unit_ms` milliseconds. `summary` is its description in COMMAND DOCS.
    """

    @group.command(
        f"{name} key FIELDS <numfields field [field ...]>",
        arity=-5,
        flags=Flag.READONLY | Flag.FAST,
        keys=KEY_READ,
        hints=("nondeterministic_output",) if relative else (),
        since="7.4.0",
        valkey_since="9.0.0",
        summary=summary,
        complexity=_FIELDS_COMPLEXITY,
    )
    def report_ttls(ctx: Context, args: Args) -> Reply:
        """Reply with the TTL or expiry time of each field: -2 if it does not exist, -1 if it does not expire."""
        return _report_ttls(ctx, args, unit_ms, ctx.now_ms if relative else 0)

    return report_ttls


def _report_ttls(ctx: Context, args: Args, unit_ms: int, base_ms: int) -> Reply:
    """Reply with the time from `base_ms` until each field expires, rounded up to units of `unit_ms`."""
    hash_value = read_hash(ctx, args[1])
    replies = []
    for field in _parse_fields(args, 2, "ERR Number of fields must be a positive integer"):
        if hash_value is None or field not in hash_value or is_hidden(ctx, hash_value, field):
            replies.append(-2)
        else:
            expires_at_ms = hash_value.get_expiry_ms(field)
            replies.append(-1 if expires_at_ms is None else (max(expires_at_ms - base_ms, 0) + unit_ms - 1) // unit_ms)
    return replies


_register_ttl_command("HTTL", "Reports the remaining TTL of each field in seconds.", 1000, relative=True)
_register_ttl_command("HPTTL", "Reports the remaining TTL of each field in milliseconds.", 1, relative=True)
_register_ttl_command("HEXPIRETIME", "Reports when each field expires, in Unix seconds.", 1000, relative=False)
_register_ttl_command("HPEXPIRETIME", "Reports when each field expires, in Unix milliseconds.", 1, relative=False)


# Values and expiry times together -------------------------------------------------------------------------------------


@group.command(
    "HGETDEL key FIELDS <numfields field [field ...]>",
    arity=-5,
    flags=_FAST_WRITE,
    keys=KEY_ACCESS_DELETE,
    since="8.0.0",
    valkey_since="9.1.0",
    summary="Reads fields and removes them from their hash.",
    complexity=_FIELDS_COMPLEXITY,
)
def hgetdel(ctx: Context, args: Args) -> Reply:
    """Handle HGETDEL: delete the given hash fields, and reply with their values, with nil for the missing ones."""
    key = args[1]
    hash_value = lookup_hash_for_write(ctx, args)
    fields = _parse_fields(args, 2, "ERR Number of fields must be a positive integer")
    if hash_value is None:
        return [None] * len(fields)
    hash_value.is_hashtable(ctx.config)
    replies = _read_fields_once(hash_value, fields)
    _delete_fields(ctx, key, hash_value, fields)
    ctx.hand_out()
    return replies


def _remove_repeats(fields: Args) -> Args:
    """Return the first occurrence of each of `fields`."""
    return fields if len(fields) == 1 else list(dict.fromkeys(fields))


def _read_fields_once(hash_value: Hash, fields: Args) -> list[bytes | None]:
    """Return the values of `fields` that are about to be deleted. A repeated field has one only the first time."""
    values = {field: hash_value.get(field) for field in fields}
    return [values.pop(field, None) for field in fields]


@group.command(
    "HGETEX key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST] "
    "FIELDS <numfields field [field ...]>",
    arity=-5,
    flags=_FAST_WRITE,
    keys=(KeySpec("RW access update", notes="RW and UPDATE, because the fields' expiry times can change"),),
    since="8.0.0",
    valkey_since="9.0.0",
    summary="Reads hash fields, and sets or removes their expiry times.",
    complexity=_FIELDS_COMPLEXITY,
)
def hgetex(ctx: Context, args: Args) -> Reply:
    """Handle HGETEX: reply with the values of hash fields, and optionally set or remove (PERSIST) their expiry times."""
    key = args[1]
    hash_value = lookup_hash_for_write(ctx, args)
    options = _FieldExpiryOptions(ctx, args, "hgetex", b"PERSIST", with_values=False)
    fields = options.fields
    if hash_value is None:
        return [None] * len(fields)
    deletes = options.expires_at_ms is not None and ctx.is_already_expired(options.expires_at_ms)
    replies = _read_fields_once(hash_value, fields) if deletes else [hash_value.get(field) for field in fields]
    existing = [field for field in _remove_repeats(fields) if field in hash_value]
    if deletes:
        ctx.hand_out()
    if options.expires_at_ms is not None:
        hash_value.is_hashtable(ctx.config)
        if len(existing) < len(fields) and not deletes:
            _record_skipped(ctx, [b"HPEXPIREAT", key, b"%d" % options.expires_at_ms], fields, existing)
        _expire_fields(ctx, key, hash_value, existing, options.expires_at_ms)
    elif options.expiry_option == b"PERSIST":
        expiring = [field for field in existing if hash_value.get_expiry_ms(field) is not None]
        _record_skipped(ctx, [b"HPERSIST", key], fields, expiring)
        _persist_fields(ctx, key, hash_value, expiring)
    return replies


@group.command(
    "HSETEX key [NX | XX] [FNX | FXX] [EX seconds | PX milliseconds | EXAT unix-time-seconds | "
    "PXAT unix-time-milliseconds | KEEPTTL] FIELDS <numfields field value [field value ...]>",
    arity=-6,
    flags=_FAST_WRITE | Flag.DENYOOM,
    keys=KEY_UPDATE,
    since="8.0.0",
    valkey_since="9.0.0",
    summary="Writes hash fields with a shared expiry time. FNX requires that none of them exist, FXX that all do.",
    changes=(NewOptions(only_in_valkey("9.1.0"), "NX XX", "ERR unknown argument: {option}", valkey_error=SYNTAX),),
    complexity="O(N) for N fields.",
)
def hsetex(ctx: Context, args: Args) -> Reply:
    """Handle HSETEX: set hash fields and their expiry time. Reply with 1, or 0 if a condition fails.

    NX requires that the key is missing, and XX that it exists.
    FNX requires that none of the fields exist, and FXX that all do. Propagated as HSET followed by HPEXPIREAT. With
    KEEPTTL, the existing expiry times are propagated again, because HSET clears them.
    """
    key = args[1]
    options = _FieldExpiryOptions(ctx, args, "hsetex", b"KEEPTTL", with_values=True)
    hash_value = lookup_hash_for_write(ctx, args)
    if options.key_condition == (b"XX" if hash_value is None else b"NX"):
        return 0
    pairs = options.fields
    fields = pairs[::2]
    if options.condition:
        for field in fields:
            if (hash_value is not None and field in hash_value) != (options.condition == b"FXX"):
                return 0
    if hash_value is None:
        hash_value = create_hash()
        ctx.set(key, hash_value)
    hash_value.put_all(pairs, ctx.config)
    ctx.modified("hset", key)
    ctx.notify_fields("hset", key, fields)
    ctx.dirty += len(fields) - 1
    if ctx.is_propagating:
        ctx.propagate(b"HSET", key, *pairs)
    distinct = _remove_repeats(fields)
    if options.expiry_option == b"KEEPTTL":
        for field in distinct:
            current_expiry_ms = hash_value.get_expiry_ms(field)
            if current_expiry_ms is not None:
                ctx.propagate(b"HPEXPIREAT", key, current_expiry_ms, b"FIELDS", b"1", field)
    elif options.expires_at_ms is None:
        hash_value.persist(distinct)
    else:
        _expire_fields(ctx, key, hash_value, distinct, options.expires_at_ms)
    return 1
