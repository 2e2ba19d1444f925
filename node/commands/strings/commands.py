"""Commands that get and set whole strings (https://redis.io/docs/data-types/strings/)."""

from hashslot.node.base.version import Releases
from hashslot.node.commands.arguments import OptionReader, parse_expiry_ms
from hashslot.node.kernels.scalars import parse_int
from hashslot.node.keyspace.dict_keyspace import NO_EXPIRY
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.protocol.changes import NewOptions, NewUsage
from hashslot.node.protocol.errors import SYNTAX, WRONG_TYPE, CommandError, arity_error
from hashslot.node.protocol.registry import (
    KEY_ACCESS_DELETE,
    KEY_ACCESS_UPDATE,
    KEY_OVERWRITE,
    KEY_READ,
    Args,
    CommandGroup,
    Flag,
    KeySpec,
)
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import INT_MAX
from hashslot.node.types.string import compact, is_string, to_bytes
from hashslot.node.types.xxh3 import hex_digest

group = CommandGroup("string")

_WRITE = Flag.WRITE | Flag.DENYOOM
_FAST_WRITE = _WRITE | Flag.FAST

_KEY_SET = (KeySpec("RW access update variable_flags", notes="RW and ACCESS, because `GET` also reads the old value"),)
_KEY_GETEX = (KeySpec("RW access update", notes="RW and UPDATE, because the expiry time can change"),)
_KEY_NEW = (KeySpec("OW insert"),)

_DIGEST_SIZE = 16


def _read_string(ctx: Context, key: bytes) -> bytes | None:
    """Return the string at `key` as bytes, or None if the key does not exist. Counts a keyspace hit or miss.

    Raises: CommandError if the key holds another type.
    """
    value = ctx.read(key)
    if value is None or type(value) is bytes:
        return value
    if is_string(value):
        return to_bytes(value)
    raise CommandError(WRONG_TYPE)


# Reading --------------------------------------------------------------------------------------------------------------


@group.command(
    "GET key",
    arity=2,
    flags=Flag.READONLY | Flag.FAST,
    keys=KEY_READ,
    since="1.0.0",
    summary="Reads the string at a key.",
)
def get(ctx: Context, args: Args) -> Reply:
    value = ctx.read(args[1])
    if value is None or type(value) is bytes:
        return value
    if not is_string(value):
        raise CommandError(WRONG_TYPE)
    # The native engine sends a bytearray, which can be very long, before anything changes it.
    return value if ctx.is_dispatched and type(value) is bytearray else to_bytes(value)


@group.command(
    "MGET key [key ...]",
    arity=-2,
    flags=Flag.READONLY | Flag.FAST,
    keys=(KeySpec("RO access", last=-1),),
    hints=("request_policy:multi_shard",),
    since="1.0.0",
    summary="Reads several strings at once. A key that is missing or is not a string gives nil.",
    complexity="O(N) for N keys.",
)
def mget(ctx: Context, args: Args) -> Reply:
    reply: list[bytes | None] = []
    for key in args[1:]:
        value = ctx.read(key)
        reply.append(None if value is None or not is_string(value) else to_bytes(value))
    return reply


# Setting --------------------------------------------------------------------------------------------------------------


class _SetOptions:
    """The parsed options of SET, GETEX or MSETEX.

    `expiry` is EX, PX, EXAT, PXAT, KEEPTTL, PERSIST or empty, and `amount` is its argument, if it has one. `condition` is
    NX, XX, one of `COMPARISONS` or empty, and `compare_value` is the argument of a comparison.
    """

    __slots__ = ("amount", "compare_value", "condition", "expiry", "get")

    def parse(self, args: Args, first: int, allowed: frozenset[bytes]) -> _SetOptions:
        """Parse the options from `args[first]` on, and return this object.

        Raises: CommandError if an option neither gives an expiry time nor is in `allowed`, or conflicts with another.
        """
        self.expiry = self.condition = self.compare_value = b""
        self.amount: bytes | None = None
        self.get = False
        options = OptionReader(args, first)
        option: bytes
        for option in options:
            if option in (b"EX", b"PX", b"EXAT", b"PXAT"):
                self.expiry = options.choose(self.expiry)
                self.amount = options.next_value()
            elif option not in allowed:
                raise CommandError(SYNTAX)
            elif option in (b"NX", b"XX"):
                self.condition = options.choose(self.condition)
            elif option == b"GET":
                self.get = True
            elif option in COMPARISONS:
                self.condition = options.choose_once(self.condition)
                self.compare_value = options.next_value()
            else:
                self.expiry = options.choose(self.expiry)
        return self

    def compute_expiry_ms(self, now_ms: int, command: str) -> int:
        """Return the expiry time that the options give, in Unix ms, or `NO_EXPIRY`.

        Raises: CommandError, which names `command`, if the time is invalid.
        """
        return NO_EXPIRY if self.amount is None else parse_expiry_ms(self.expiry, self.amount, now_ms, command)


COMPARISONS = frozenset((b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE"))
"""Conditions that compare the current string (IFEQ, IFNE) or its digest (IFDEQ, IFDNE) with an argument."""

_SET_OPTIONS = COMPARISONS | {b"NX", b"XX", b"GET", b"KEEPTTL"}
_MSETEX_OPTIONS = frozenset((b"NX", b"XX", b"KEEPTTL"))
_GETEX_OPTIONS = frozenset((b"PERSIST",))


def is_comparison_met(ctx: Context, key: bytes, comparison: bytes, expected: bytes) -> bool:
    """Return whether the string at `key` passes the condition of a conditional SET or delete.

    `comparison` is IFEQ or IFNE (the string equals `expected`, or does not), or IFDEQ or IFDNE (the same for its
    hexadecimal XXH3 digest). A missing key is not equal to anything.

    Raises: CommandError if the key holds another type or `expected` is not a valid digest.
    """
    value = ctx.peek(key)
    if value is not None and not is_string(value):
        raise CommandError(WRONG_TYPE)
    if comparison in (b"IFEQ", b"IFNE"):
        equal = value is not None and to_bytes(value) == expected
    elif value is None:
        equal = False
    else:
        if len(expected) != _DIGEST_SIZE:
            raise CommandError("ERR must be exactly 16 hexadecimal characters")
        equal = hex_digest(to_bytes(value)) == expected.lower()
    return equal == (comparison in (b"IFEQ", b"IFDEQ"))


@group.command(
    "SET key value [NX | XX | IFEQ ifeq-value | IFNE ifne-value | IFDEQ ifdeq-digest | IFDNE ifdne-digest] [GET] "
    "[EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL]",
    arity=-3,
    flags=_WRITE,
    keys=_KEY_SET,
    since="1.0.0",
    summary="Writes a string to a key, replacing a value of any type. Options add a condition or an expiry time.",
    history=(
        ("2.6.12", "Accepts `EX`, `PX`, `NX` and `XX`."),
        ("6.0.0", "Accepts `KEEPTTL`."),
        ("6.2.0", "Accepts `GET`, `EXAT` and `PXAT`."),
        ("7.0.0", "`NX` and `GET` can be combined."),
        ("8.4.0", "Accepts `IFEQ`, `IFNE`, `IFDEQ` and `IFDNE`."),
    ),
    changes=(
        NewUsage("7.0.0", lambda used: "NX" in used and "GET" in used, marker="GET"),
        NewOptions(Releases("8.4.0", valkey="8.1.0"), "IFEQ"),
        NewOptions("8.4.0", "IFNE IFDEQ IFDNE"),
    ),
)
def set_(ctx: Context, args: Args) -> Reply:
    """Run SET: store a string at a key, and reply OK, or nil if a condition such as NX fails.

    With GET, the reply is the previous value instead.
    """
    if len(args) > 3:
        return _set_with_options(ctx, args)
    store_string(ctx, args[1], args[2], NO_EXPIRY)
    return OK


def _set_with_options(ctx: Context, args: Args) -> Reply:
    """Run a SET that has options (NX, XX, GET, an expiry, or a condition such as IFEQ), and return its reply.

    It is propagated without GET or conditions such as IFEQ, and with a TTL converted to PXAT. An expiry time in the past
    deletes the key.
    """
    options = _SetOptions().parse(args, 3, _SET_OPTIONS)
    key = args[1]
    expires_at_ms: Int64 = options.compute_expiry_ms(ctx.now_ms, "set")
    reply: Reply = _read_string(ctx, key) if options.get else OK
    is_comparison = bool(options.condition) and options.condition in COMPARISONS
    if is_comparison:
        is_condition_met = is_comparison_met(ctx, key, options.condition, options.compare_value)
    else:
        is_condition_met = not options.condition or ctx.contains(key) == (options.condition == b"XX")
    if not is_condition_met:
        return reply if options.get else None
    if options.get:
        ctx.hand_out()
    if expires_at_ms != NO_EXPIRY and ctx.is_already_expired(expires_at_ms):
        if ctx.contains(key):
            _delete_for_past_expiry(ctx, key)
        return reply
    keep_ttl = options.expiry == b"KEEPTTL"
    store_string(ctx, key, args[2], expires_at_ms, keep_ttl)
    if not ctx.is_propagating:
        return reply
    if expires_at_ms != NO_EXPIRY:
        ctx.propagate(b"SET", key, args[2], b"PXAT", expires_at_ms)
    elif is_comparison:
        # Older replicas do not support the comparison, and it has already been checked.
        ctx.propagate(b"SET", key, args[2], *([b"KEEPTTL"] if keep_ttl else []))
    elif options.get:
        ctx.propagate(*args[:3], *[arg for arg in args[3:] if arg.upper() != b"GET"])
    return reply


def _delete_for_past_expiry(ctx: Context, key: bytes) -> None:
    """Delete the existing `key`, which a request has given an expiry time in the past, and propagate the deletion."""
    ctx.discard(key)
    ctx.modified("del", key)
    ctx.propagate(b"UNLINK" if ctx.config.lazyfree_lazy_expire else b"DEL", key)


def store_string(ctx: Context, key: bytes, text: bytes, expires_at_ms: int, keep_ttl: bool = False) -> None:
    """Store the string `text` at `key` and send the keyspace notifications.

    The key gets the expiry time `expires_at_ms` if that is not `NO_EXPIRY`. Otherwise any expiry time is removed, unless
    `keep_ttl` is set.
    """
    if keep_ttl:
        ctx.prepare_write(key)
        ctx.put(key, compact(text), replaces=True)
    else:
        ctx.set(key, compact(text), expires_at_ms)
    ctx.modified("set", key)
    if expires_at_ms != NO_EXPIRY:
        ctx.notify("expire", key)


@group.command(
    "SETNX key value",
    arity=3,
    flags=_FAST_WRITE,
    keys=_KEY_NEW,
    since="1.0.0",
    summary="Writes a string only if the key does not exist.",
    deprecated_since="2.6.12",
    replaced_by="`SET` with the `NX` argument",
)
def setnx(ctx: Context, args: Args) -> Reply:
    """Run SETNX, the deprecated form of SET NX: store a string if the key is missing. Reply with 1 if stored, else 0."""
    if ctx.contains(args[1]):
        return 0
    store_string(ctx, args[1], args[2], NO_EXPIRY)
    return 1


def _set_with_ttl(ctx: Context, args: Args, unit: bytes, command: str) -> Reply:
    """Run SETEX or PSETEX: store a string with a TTL, and reply OK. Propagated as SET with PXAT.

    `unit` is EX (seconds) or PX (milliseconds), and `command` is the command's name for errors.
    """
    expires_at_ms: Int64 = parse_expiry_ms(unit, args[2], ctx.now_ms, command)
    store_string(ctx, args[1], args[3], expires_at_ms)
    if ctx.is_propagating:
        ctx.propagate(b"SET", args[1], args[3], b"PXAT", expires_at_ms)
    return OK


@group.command(
    "SETEX key seconds value",
    arity=4,
    flags=_WRITE,
    keys=KEY_OVERWRITE,
    since="2.0.0",
    summary="Writes a string with a TTL in seconds.",
    deprecated_since="2.6.12",
    replaced_by="`SET` with the `EX` argument",
)
def setex(ctx: Context, args: Args) -> Reply:
    """Run SETEX, the deprecated form of SET EX: store a string with a TTL in seconds."""
    return _set_with_ttl(ctx, args, b"EX", "setex")


@group.command(
    "PSETEX key milliseconds value",
    arity=4,
    flags=_WRITE,
    keys=KEY_OVERWRITE,
    since="2.6.0",
    summary="Writes a string with a TTL in milliseconds.",
    deprecated_since="2.6.12",
    replaced_by="`SET` with the `PX` argument",
)
def psetex(ctx: Context, args: Args) -> Reply:
    """Run PSETEX, the deprecated form of SET PX: store a string with a TTL in milliseconds."""
    return _set_with_ttl(ctx, args, b"PX", "psetex")


@group.command(
    "MSET key value [key value ...]",
    arity=-3,
    flags=_WRITE,
    keys=(KeySpec("OW update", last=-1, step=2),),
    hints=("request_policy:multi_shard", "response_policy:all_succeeded"),
    since="1.0.1",
    summary="Writes several strings atomically.",
    complexity="O(N) for N keys.",
)
def mset(ctx: Context, args: Args) -> Reply:
    if not len(args) & 1:
        raise arity_error("mset")
    _set_pairs(ctx, args)
    return OK


def _set_pairs(ctx: Context, args: Args) -> None:
    """Store the key-value pairs of an MSET or MSETNX request."""
    for index in range(1, len(args), 2):
        store_string(ctx, args[index], args[index + 1], NO_EXPIRY)


@group.command(
    "MSETNX key value [key value ...]",
    arity=-3,
    flags=_WRITE,
    keys=(KeySpec("OW insert", last=-1, step=2),),
    since="1.0.1",
    summary="Writes several strings atomically, or none of them if any key exists.",
    complexity="O(N) for N keys.",
)
def msetnx(ctx: Context, args: Args) -> Reply:
    """Run MSETNX: store several strings and reply with 1, or store none and reply with 0 if any key exists."""
    if not len(args) & 1:
        raise arity_error("msetnx")
    for key in args[1::2]:
        if ctx.contains(key):
            return 0
    _set_pairs(ctx, args)
    return 1


@group.command(
    "MSETEX numkeys key value [key value ...] [NX | XX] [EX seconds | PX milliseconds | EXAT unix-time-seconds | "
    "PXAT unix-time-milliseconds | KEEPTTL]",
    arity=-4,
    flags=Flag.WRITE | Flag.DENYOOM,
    keys=(KeySpec("OW update", count_at=0, step=2),),
    hints=("request_policy:multi_shard", "response_policy:all_succeeded"),
    since="8.4.0",
    valkey_since="9.1.0",
    summary="Writes several strings atomically, with a shared condition and expiry time. Options may come in any order.",
    complexity="O(N) for N keys.",
)
def msetex(ctx: Context, args: Args) -> Reply:
    """Run MSETEX: set several strings with one shared expiry option, and reply with 1.

    If NX or XX fails for any key, set none and reply with 0. Propagated as one SET per key.
    """
    count = parse_int(args[1])
    if count is None or not 0 < count <= INT_MAX:
        raise CommandError("ERR invalid numkeys value")
    first = 2 + count * 2
    if first > len(args):
        raise CommandError("ERR wrong number of key-value pairs")
    options = _SetOptions().parse(args, first, _MSETEX_OPTIONS)
    expires_at_ms = options.compute_expiry_ms(ctx.now_ms, "msetex")
    if options.condition:
        for key in args[2:first:2]:
            if ctx.contains(key) != (options.condition == b"XX"):
                return 0
    keep_ttl = options.expiry == b"KEEPTTL"
    for index in range(2, first, 2):
        key, text = args[index], args[index + 1]
        store_string(ctx, key, text, expires_at_ms, keep_ttl)
        if expires_at_ms != NO_EXPIRY:
            ctx.propagate(b"SET", key, text, b"PXAT", expires_at_ms)
        elif keep_ttl:
            ctx.propagate(b"SET", key, text, b"KEEPTTL")
        else:
            ctx.propagate(b"SET", key, text)
    return 1


# Reading and writing in one command -----------------------------------------------------------------------------------


@group.command(
    "GETSET key value",
    arity=3,
    flags=_FAST_WRITE,
    keys=KEY_ACCESS_UPDATE,
    since="1.0.0",
    summary="Writes a string and returns the previous one.",
    deprecated_since="6.2.0",
    replaced_by="`SET` with the `!GET` argument",
)
def getset(ctx: Context, args: Args) -> Reply:
    """Run GETSET, the deprecated form of SET with GET: store a string, and reply with the previous one or nil."""
    before = _read_string(ctx, args[1])
    store_string(ctx, args[1], args[2], NO_EXPIRY)
    ctx.propagate(b"SET", args[1], args[2])
    ctx.hand_out()
    return before


@group.command(
    "GETDEL key",
    arity=2,
    flags=Flag.WRITE | Flag.FAST,
    keys=KEY_ACCESS_DELETE,
    since="6.2.0",
    summary="Reads a string and deletes its key.",
)
def getdel(ctx: Context, args: Args) -> Reply:
    """Run GETDEL: delete a string key, and reply with its value, or nil if it is missing."""
    key = args[1]
    value = _read_string(ctx, key)
    if value is not None:
        ctx.discard(key)
        ctx.modified("del", key)
        ctx.propagate(b"UNLINK" if ctx.config.lazyfree_lazy_user_del else b"DEL", key)
        ctx.hand_out()
    return value


@group.command(
    "GETEX key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST]",
    arity=-2,
    flags=Flag.WRITE | Flag.FAST,
    keys=_KEY_GETEX,
    since="6.2.0",
    summary="Reads a string, and sets or removes its expiry time.",
)
def getex(ctx: Context, args: Args) -> Reply:
    """Run GETEX: reply with the string at a key, and set or remove the key's expiry time as the options ask.

    An expiry time in the past deletes the key.
    """
    options = _SetOptions().parse(args, 2, _GETEX_OPTIONS)
    key = args[1]
    value = _read_string(ctx, key)
    if value is None:
        return None
    expires_at_ms = options.compute_expiry_ms(ctx.now_ms, "getex")
    if expires_at_ms != NO_EXPIRY:
        if ctx.is_already_expired(expires_at_ms):
            _delete_for_past_expiry(ctx, key)
            ctx.hand_out()
        else:
            ctx.set_expiry(key, expires_at_ms)
            ctx.modified("expire", key)
            ctx.propagate(b"PEXPIREAT", key, expires_at_ms)
    elif options.expiry == b"PERSIST" and ctx.get_expiry_ms(key) is not None:
        ctx.remove_expiry(key)
        ctx.modified("persist", key)
        ctx.propagate(b"PERSIST", key)
    return value
