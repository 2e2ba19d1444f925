"""HRANDFIELD and HSCAN, which return some of the fields of a hash."""

from hashslot.node.base.version import Releases
from hashslot.node.commands.arguments import parse_integer_between, parse_scan_cursor
from hashslot.node.commands.collection_scan import CollectionScan
from hashslot.node.commands.hashes.lookup import is_hidden, lookup_visible_hash, read_hash
from hashslot.node.kernels.buffers import LIST, ElementBuffer, create_buffer
from hashslot.node.kernels.scalars import to_upper
from hashslot.node.protocol.changes import NewOptions
from hashslot.node.protocol.errors import SYNTAX, CommandError
from hashslot.node.protocol.registry import (
    KEY_READ,
    Args,
    CommandGroup,
    Flag,
)
from hashslot.node.protocol.resp import Reply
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
        return None if hash_value.is_empty else hash_value.sample(-1, False, random).get(0)
    count = parse_integer_between(args[2], -LONG_MAX, LONG_MAX)
    with_values = len(args) == 4 and to_upper(args[3]) == b"WITHVALUES"
    if len(args) > 4 or (len(args) == 4 and not with_values):
        raise CommandError(SYNTAX)
    if with_values and abs(count) > LONG_MAX // 2:
        raise CommandError("ERR value is out of range")
    hash_value = lookup_visible_hash(ctx, args[1])
    if hash_value.is_empty or count == 0:
        return []
    if count < -_RANDOM_FIELDS_MAX:
        raise CommandError("ERR value is out of range")
    return hash_value.sample(count, with_values, random)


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
    cursor = parse_scan_cursor(args[2])
    hash_value = read_hash(ctx, args[1])
    if hash_value is None:
        return [b"0", []]
    is_hashtable = hash_value.is_hashtable(ctx.config)
    scan = CollectionScan(args)
    with_values = not scan.names_only
    if is_hashtable:
        page = scan.read_page(ctx, hash_value.store, cursor, with_values)
    else:
        page = scan.select(hash_value.read_fields(LIST, True, with_values), with_values)
    if hash_value.has_expired_fields(ctx.now_ms):
        page = _select_visible(ctx, hash_value, page, 2 if with_values else 1)
    return [scan.next_cursor, page]


def _select_visible(ctx: Context, hash_value: Hash, page: ElementBuffer, width: int) -> ElementBuffer:
    """Return `page` without the fields that have expired. Each field takes `width` elements."""
    items, visible = page.to_list(), create_buffer(LIST)
    for index in range(0, len(items), width):
        if not is_hidden(ctx, hash_value, items[index]):
            visible.extend(items[index : index + width])
    return visible
