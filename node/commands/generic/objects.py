"""The OBJECT command: a value's encoding, reference count, idle time and access frequency."""

from hashslot.node.commands.help import add_help
from hashslot.node.keyspace.database import Value
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import INT_MAX
from hashslot.node.types import get_encoding

group = CommandGroup("generic")

NO_FREQUENCY = (
    "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching"
    " between policies at runtime LRU and LFU data will take some time to adjust."
)
NO_IDLE_TIME = (
    "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when switching"
    " between policies at runtime LRU and LFU data will take some time to adjust."
)
SHARED_REFCOUNT = INT_MAX
_SHARED_BELOW = 10_000

group.container("OBJECT", since="2.2.3", summary="Inspects how a value is stored and used.", acl=())


@group.command(
    "OBJECT ENCODING key",
    arity=3,
    flags=Flag.READONLY,
    since="2.2.3",
    summary="Returns the name of a value's encoding.",
    keys=(KeySpec("RO", begin=2),),
    hints=("nondeterministic_output",),
    of="OBJECT",
)
def object_encoding(ctx: Context, args: Args) -> Reply:
    """Handle OBJECT ENCODING: reply with the name of a value's encoding, or nil if the key does not exist."""
    value = ctx.inspect(args[2])
    return None if value is None else get_encoding(value, ctx.config).encode()


@group.command(
    "OBJECT FREQ key",
    arity=3,
    flags=Flag.READONLY,
    since="4.0.0",
    summary="Returns a key's access frequency on a logarithmic scale.",
    keys=(KeySpec("RO", begin=2),),
    hints=("nondeterministic_output",),
    of="OBJECT",
)
def object_freq(ctx: Context, args: Args) -> Reply:
    """Handle OBJECT FREQ: reply with a key's logarithmic access counter. Fails unless the eviction policy is LFU."""
    if ctx.inspect(args[2]) is None:
        return None
    if (frequency := ctx.get_frequency(args[2])) is None:
        raise CommandError(NO_FREQUENCY)
    return frequency


@group.command(
    "OBJECT IDLETIME key",
    arity=3,
    flags=Flag.READONLY,
    since="2.2.3",
    summary="Returns the seconds since a key was last accessed.",
    keys=(KeySpec("RO", begin=2),),
    hints=("nondeterministic_output",),
    of="OBJECT",
)
def object_idletime(ctx: Context, args: Args) -> Reply:
    """Handle OBJECT IDLETIME: reply with the seconds since a key was last accessed. Fails if the eviction policy is LFU."""
    if not ctx.is_recording_access:
        ctx.node.key_access.start_recording()  # Until then, looking the key up would count as using it.
    if ctx.inspect(args[2]) is None:
        return None
    if (idle_ms := ctx.get_idle_ms(args[2])) is None:
        raise CommandError(NO_IDLE_TIME)
    return idle_ms // 1000


@group.command(
    "OBJECT REFCOUNT key",
    arity=3,
    flags=Flag.READONLY,
    since="2.2.3",
    summary="Counts the references to a value.",
    keys=(KeySpec("RO", begin=2),),
    hints=("nondeterministic_output",),
    of="OBJECT",
)
def object_refcount(ctx: Context, args: Args) -> Reply:
    """Handle OBJECT REFCOUNT: reply with the reference count that Redis would report, or nil if the key does not exist."""
    value = ctx.inspect(args[2])
    return None if value is None else emulate_refcount(ctx, value)


def emulate_refcount(ctx: Context, value: Value) -> int:
    """Return the reference count that Redis would report for `value`.

    Redis shares small integers, unless the eviction policy needs an access time or frequency for each key.
    """
    config = ctx.config
    shares = not config.maxmemory or not config.maxmemory_policy.endswith(("lru", "lrm", "lfu"))
    return SHARED_REFCOUNT if shares and type(value) is int and 0 <= value < _SHARED_BELOW else 1


add_help(group, "OBJECT", since="6.2.0")
