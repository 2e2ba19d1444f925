"""HRANDFIELD and HSCAN, which return some of the fields of a hash."""

from __future__ import annotations

from hashslot.node.base.version import Releases
from hashslot.node.commands.arguments import parse_integer_between
from hashslot.node.commands.collection_scan import scan_page, start_scan
from hashslot.node.commands.hashes.lookup import (
    lookup_visible_hash,
)
from hashslot.node.protocol.changes import NewOptions
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import (
    KEY_READ,
    Args,
    CommandGroup,
    Flag,
)
from hashslot.node.protocol.resp import Pairs, Reply
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import LONG_MAX
from hashslot.node.types.hash import Hash

group = CommandGroup("hash")

_RANDOM = ("nondeterministic_output",)

_RANDOM_FIELDS_MAX = 1 << 22
"""The most fields in one HRANDFIELD reply.

With a negative count, HRANDFIELD repeats fields as often as requested. Redis continues until it runs out of memory or
reaches the client's output buffer limit; we reply with an error instead.
"""


@group.command(
    "HRANDFIELD key [count [WITHVALUES]]",
    arity=-2,
    flags=Flag.READONLY,
    keys=KEY_READ,
    hints=_RANDOM,
    since="6.2.0",
    summary="Picks random fields of a hash. WITHVALUES includes their values.",
    complexity="O(N) for N returned fields.",
)
def hrandfield(ctx: Context, args: Args) -> Reply:
    """Handle HRANDFIELD: reply with one random field of a hash, or with a list of them if a count is given.

    A positive count gives distinct fields, and a negative count allows repeats. WITHVALUES adds each field's value.
    """
    random = ctx.random
    if len(args) == 2:
        hash_value = lookup_visible_hash(ctx, args[1])
        return None if hash_value.is_empty else hash_value.sample_fields(1, random)[0]
    count = parse_integer_between(args[2], -LONG_MAX, LONG_MAX)
    with_values = len(args) == 4 and args[3].upper() == b"WITHVALUES"
    if len(args) > 4 or (len(args) == 4 and not with_values):
        raise CommandError(SYNTAX)
    if with_values and abs(count) > LONG_MAX // 2:
        raise CommandError("ERR value is out of range")
    hash_value = lookup_visible_hash(ctx, args[1])
    if hash_value.is_empty or count == 0:
        return []
    if count < -_RANDOM_FIELDS_MAX:
        raise CommandError("ERR value is out of range")
    chosen = hash_value.sample_distinct_fields(count, random) if count > 0 else hash_value.sample_fields(-count, random)
    fields = hash_value.as_mapping()
    return Pairs([text for field in chosen for text in (field, fields[field])]) if with_values else chosen


@group.command(
    "HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]",
    arity=-3,
    flags=Flag.READONLY,
    keys=KEY_READ,
    hints=_RANDOM,
    since="2.8.0",
    changes=(NewOptions(Releases("7.4.0", valkey="8.0.0"), "NOVALUES"),),
    summary="Reads a hash one page at a time, using a cursor.",
    complexity="O(1) per call, O(N) for a full scan of N elements.",
)
def hscan(ctx: Context, args: Args) -> Reply:
    hash_value, start_cursor = start_scan(ctx, args, Hash)
    if hash_value is None:
        return [b"0", []]
    fields = hash_value.as_mapping()
    cursor, names, names_only = scan_page(
        ctx, args, start_cursor, fields if hash_value.is_hashtable(ctx.config) else list(fields)
    )
    if hash_value.expiries is not None:
        names = [name for name in names if not hash_value.is_expired(name, ctx.expiry_cutoff_ms)]
    return [cursor, names if names_only else [text for name in names for text in (name, fields[name])]]
