"""Helpers shared by the sorted set and geo commands: parsing scores and ranges, key lookup and popping."""

import re

from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.kernels.buffers import ElementBuffer
from hashslot.node.kernels.packed import copy_range
from hashslot.node.kernels.scalars import parse_double, to_upper
from hashslot.node.native.compiled_modules import Int64
from hashslot.node.protocol.errors import NOT_A_FLOAT, SYNTAX, CommandError
from hashslot.node.protocol.registry import Args, KeySpec
from hashslot.node.state.context import Context
from hashslot.node.types.zset import LexBound, LexRange, ScoreRange, ZSet

KEYS_COUNTED = (KeySpec("RO access", begin=1, count_at=0),)
KEYS_STORE = (KeySpec("OW update"), KeySpec("RO access", begin=2, count_at=0))

_BAD_SCORE_RANGE = "ERR min or max is not a float"
_BAD_LEX_RANGE = "ERR min or max not valid string range item"
_DECIMAL = re.compile(rb"[+-]?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?\Z")
_SPACES = b" \t\n\v\f\r"
_LOWEST, _HIGHEST = LexBound(b"", infinite=-1), LexBound(b"", infinite=1)


# Scores and ranges ----------------------------------------------------------------------------------------------------


def parse_score(text: bytes, error: str = NOT_A_FLOAT) -> float:
    """Parse a score or weight, which may be any double except NaN.

    Raises: CommandError with the text `error` if it is invalid.
    """
    score = parse_double(text)
    if score is None:
        raise CommandError(error)
    return score


def parse_score_range(low: bytes, high: bytes) -> ScoreRange:
    """Parse a score range from two bounds such as `1.5`, `(1.5` or `-inf`.

    Raises: CommandError if a bound is invalid.
    """
    return _parse_score_bound(low), _parse_score_bound(high), low.startswith(b"("), high.startswith(b"(")


def _parse_score_bound(text: bytes) -> float:
    """Parse the number in a score bound like C's `strtod`, which is more lenient than `parse_score`.

    An empty text is 0, leading spaces are allowed, and a number out of range is infinite.
    """
    if text.startswith(b"("):
        text = copy_range(text, 1, len(text))
    number = parse_double(text)
    if number is not None:
        return number
    text = text.partition(b"\0")[0]
    if not text:
        return 0.0
    text = text.lstrip(_SPACES)
    number = parse_double(text)
    if number is not None:
        return number
    if _DECIMAL.match(text):
        return float(text)
    raise CommandError(_BAD_SCORE_RANGE)


def parse_lex_range(low: bytes, high: bytes) -> LexRange:
    """Parse a lexicographic range from two bounds such as `[a`, `(b`, `-` or `+`.

    Raises: CommandError if a bound is invalid.
    """
    return LexRange(_parse_lex_bound(low), _parse_lex_bound(high))


def _parse_lex_bound(text: bytes) -> LexBound:
    """Parse one lexicographic bound: `[text` (inclusive), `(text` (exclusive), `-` or `+`."""
    if text.startswith((b"[", b"(")):
        return LexBound(copy_range(text, 1, len(text)), text.startswith(b"("))
    if text == b"-":
        return _LOWEST
    if text == b"+":
        return _HIGHEST
    raise CommandError(_BAD_LEX_RANGE)


# Keys -----------------------------------------------------------------------------------------------------------------


def lookup_for_read(ctx: Context, key: bytes) -> ZSet | None:
    """Return the sorted set at `key`, or None if the key does not exist.

    Raises: CommandError if the key holds another type.
    """
    return ctx.read_as(key, ZSet)


def lookup_for_write(ctx: Context, key: bytes) -> ZSet | None:
    """Return the sorted set at `key` for modification in place, or None if the key does not exist.

    If its encoding (listpack or skiplist) is still undecided after loading, it is chosen first.

    Raises: CommandError if the key holds another type.
    """
    zset: ZSet | None = ctx.write_as(key, ZSet)
    if zset is not None and zset.skiplist is None:
        zset.normalize_encoding(ctx.config)
    return zset


def report_removal(ctx: Context, key: bytes, zset: ZSet, event: str, count: int) -> None:
    """Report that `count` members have been removed from `zset`, if any. Delete `key` if the sorted set is empty now."""
    if not count:
        return
    ctx.modified(event, key)
    ctx.record_deletion()
    ctx.dirty += count - 1
    if not len(zset):
        ctx.discard(key)
        ctx.notify("del", key)


def store_result(ctx: Context, key: bytes, event: str, members: ElementBuffer) -> int:
    """Store the scored `members` as a sorted set at `key` and return its size. An empty result deletes the key.

    `event` is the keyspace notification to send.
    """
    if len(members):
        ctx.set(key, ZSet.from_members(members, ctx.config))
        ctx.modified(event, key)
    elif ctx.delete(key):
        ctx.modified("del", key)
    return len(members)


# Popping --------------------------------------------------------------------------------------------------------------


def parse_zmpop_arguments(args: Args, index: int) -> tuple[list[bytes], bool, int]:
    """Parse the arguments of ZMPOP or BZMPOP, from `numkeys` at `args[index]` on.

    Return the keys, whether to pop the highest scores, and the count.

    Raises: CommandError if an argument is invalid.
    """
    number: Int64 = parse_integer(args[index], "ERR numkeys should be greater than 0", 1)
    if number >= len(args) - index - 1:
        raise CommandError(SYNTAX)
    end: Int64 = index + 1 + number
    side = to_upper(args[end])
    if side not in (b"MIN", b"MAX"):
        raise CommandError(SYNTAX)
    count = 0
    options = OptionReader(args, end + 1)
    for option in options:
        if option != b"COUNT" or count:
            raise CommandError(SYNTAX)
        count = parse_integer(options.next_value(), "ERR count should be greater than 0", 1)
    return args[index + 1 : end], side == b"MAX", count or 1


def pop_members(ctx: Context, key: bytes, zset: ZSet, highest: bool, count: int) -> ElementBuffer:
    """Remove up to `count` members from `zset`, the sorted set at `key`, and return them with their scores.

    Pops the lowest scores first, or the highest if `highest` is set. Sends the keyspace notification, and deletes the
    key if the sorted set becomes empty.
    """
    count = min(count, len(zset))
    start: Int64 = len(zset) - count if highest else 0
    popped = zset.read_ranks(start, start + count, True, highest)
    zset.remove_ranks(start, start + count)
    report_removal(ctx, key, zset, "zpopmax" if highest else "zpopmin", count)
    ctx.hand_out()
    return popped


def pop_for_zmpop(ctx: Context, key: bytes, zset: ZSet, highest: bool, count: int) -> list[object]:
    """Pop up to `count` members from `zset`, and return the ZMPOP reply: [`key`, member-score pairs].

    Pops the lowest scores first, or the highest if `highest` is set. Propagated as ZPOPMIN or ZPOPMAX.
    """
    popped = pop_members(ctx, key, zset, highest, count)
    ctx.propagate(b"ZPOPMAX" if highest else b"ZPOPMIN", key, len(popped))
    return [key, [[popped.get(index), popped.get_score(index)] for index in range(len(popped))]]
