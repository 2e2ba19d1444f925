"""Compare-and-delete for strings: DELEX and DIGEST of Redis 8.4, and DELIFEQ of Valkey 9.

Deletions are propagated as DEL or UNLINK, which every replica supports.
"""

from hashslot.node.commands.strings.commands import COMPARISONS, is_comparison_met
from hashslot.node.protocol.errors import WRONG_TYPE, CommandError, arity_error
from hashslot.node.protocol.registry import KEY_READ, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import Reply
from hashslot.node.state.context import Context
from hashslot.node.types.string import STRING_TYPES, to_bytes
from hashslot.node.types.xxh3 import hex_digest

group = CommandGroup("string")


@group.command(
    "DIGEST key",
    arity=2,
    flags=Flag.READONLY | Flag.FAST,
    keys=KEY_READ,
    since="8.4.0",
    summary="Computes a string's XXH3 hash, as 16 hexadecimal digits.",
    complexity="O(N) for a string of N bytes.",
)
def digest(ctx: Context, args: Args) -> Reply:
    """Run DIGEST: reply with the XXH3 hash of the string as 16 hexadecimal digits, or nil if the key is missing."""
    value = ctx.read(args[1])
    if value is None:
        return None
    if type(value) not in STRING_TYPES:
        raise CommandError(WRONG_TYPE)
    return hex_digest(to_bytes(value))


def _delete_key(ctx: Context, key: bytes) -> int:
    """Delete the existing `key`, send the "del" notification, and propagate DEL or UNLINK. Return the reply, 1."""
    ctx.discard(key)
    ctx.modified("del", key)
    ctx.record_deletion()
    ctx.propagate(b"UNLINK" if ctx.config.lazyfree_lazy_user_del else b"DEL", key)
    return 1


@group.command(
    "DELEX key [IFEQ ifeq-value | IFNE ifne-value | IFDEQ ifdeq-digest | IFDNE ifdne-digest]",
    arity=-2,
    flags=Flag.WRITE | Flag.FAST,
    keys=(KeySpec("RW delete variable_flags"),),
    since="8.4.0",
    summary="Deletes a key, optionally only if its string or the string's digest passes a comparison.",
    complexity="O(1) for IFEQ/IFNE, O(N) for IFDEQ/IFDNE on a string of N bytes.",
)
def delex(ctx: Context, args: Args) -> Reply:
    """Run DELEX: delete a key, optionally only if its string passes a comparison. Reply with 1 if deleted, else 0.

    IFEQ and IFNE compare the string with a value; IFDEQ and IFDNE compare its hash (see DIGEST).
    """
    if len(args) not in (2, 4):
        raise arity_error("delex")
    key = args[1]
    value = ctx.peek(key)
    if value is None:
        return 0
    if len(args) == 2:
        return _delete_key(ctx, key)
    if type(value) not in STRING_TYPES:
        raise CommandError("ERR Key should be of string type if conditions are specified")
    comparison = args[2].upper()
    if comparison not in COMPARISONS:
        raise CommandError("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")
    return _delete_key(ctx, key) if is_comparison_met(ctx, key, comparison, args[3]) else 0


@group.command(
    "DELIFEQ key value",
    arity=3,
    flags=Flag.WRITE | Flag.FAST,
    keys=(KeySpec("RM delete"),),
    since="9.0.0",
    valkey_since="9.0.0",
    summary="Deletes a key only if it holds the given string.",
)
def delifeq(ctx: Context, args: Args) -> Reply:
    """Run DELIFEQ: delete the key only if it holds the given string. Reply with 1 if deleted, else 0."""
    return _delete_key(ctx, args[1]) if is_comparison_met(ctx, args[1], b"IFEQ", args[2]) else 0
