"""Auto-complete commands (https://redis.io/docs/latest/commands/ft.sugadd/). They use an ordinary key, and no index."""

import math
from array import array
from collections.abc import Iterator
from heapq import heappop, heappush, heappushpop

from hashslot.node.commands.query_runner import run_query
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.registry import KEY_READ, KEY_UPDATE, Args, CommandGroup, Flag
from hashslot.node.protocol.resp import Reply
from hashslot.node.protocol.steps import Steps
from hashslot.node.state.context import Context
from hashslot.node.text.numbers import parse_double, parse_int
from hashslot.node.types.suggestions import Suggestion, Suggestions, fold_case

group = CommandGroup("module")

STRING_BYTES_MAX = 1024
PREFIX_BYTES_MAX = 255
RESULTS_MAX = 10_000

_ACL = ("search",)
_EXACT_MATCH_SCORE = 2.0**31
_FUZZY_FACTOR = math.exp(-2)
_TRIM_RATIO = 10
_INVALID_SCORE = "ERR invalid score"


def _round_to_float32(score: float) -> float:
    """Return `score` with the precision in which Redis keeps it."""
    return array("f", (score,))[0]


@group.command(
    "FT.SUGADD key string score [INCR] [PAYLOAD payload]",
    arity=-4,
    flags=Flag.WRITE | Flag.DENYOOM,
    keys=KEY_UPDATE,
    acl=_ACL,
    since="1.0.0",
    summary="Adds a string to a dictionary of auto-complete suggestions.",
    complexity="O(log N) for N suggestions.",
)
def ft_sugadd(ctx: Context, args: Args) -> Reply:
    """Handle FT.SUGADD, and reply with the dictionary's size. As in Redis, an empty string or a score of 0 is ignored."""
    key, text, options = args[1], args[2], iter(args[4:])
    increments, payload = False, None
    for option in options:
        if option.upper() == b"INCR":
            increments = True
        elif option.upper() != b"PAYLOAD":
            raise CommandError(f"Unknown argument `{option[:128].decode(errors='replace')}`")
        elif (payload := next(options, None)) is None:
            raise CommandError("Invalid payload: Expected an argument, but none provided")
    if (score := parse_double(args[3])) is None:
        raise CommandError(_INVALID_SCORE)
    if len(text) > STRING_BYTES_MAX:
        raise CommandError(f"ERR A suggestion is limited to {STRING_BYTES_MAX} bytes")
    value, score = ctx.write_as(key, Suggestions), _round_to_float32(score)
    if not text or not score:
        return len(value or ())
    _, _, old_score, old_payload = (value and value.get(text)) or ("", text, 0.0, b"")
    if increments and math.isnan(score := _round_to_float32(score + old_score)):
        raise CommandError(_INVALID_SCORE)
    if value is None:
        ctx.set(key, value := Suggestions())
    value.put(text, score, payload or old_payload)
    ctx.modified("ft.sugadd", key)
    return len(value)


@group.command(
    "FT.SUGDEL key string",
    arity=3,
    flags=Flag.WRITE,
    keys=KEY_UPDATE,
    acl=_ACL,
    since="1.0.0",
    summary="Deletes a string from a dictionary of auto-complete suggestions.",
    complexity="O(log N) for N suggestions.",
)
def ft_sugdel(ctx: Context, args: Args) -> Reply:
    """Handle FT.SUGDEL: reply with 1 if the string was in the dictionary. Deleting the last one deletes the key."""
    _, key, text = args
    value = ctx.write_as(key, Suggestions)
    if value is None or len(text) > STRING_BYTES_MAX or value.get(text) is None:
        return 0
    value.remove(text)
    ctx.modified("ft.sugdel", key)
    if not value:
        ctx.discard(key)
        ctx.modified("del", key)
    return 1


@group.command(
    "FT.SUGLEN key",
    arity=2,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=_ACL,
    since="1.0.0",
    summary="Returns the size of a dictionary of auto-complete suggestions.",
)
def ft_suglen(ctx: Context, args: Args) -> Reply:
    """Handle FT.SUGLEN: reply with the number of strings in an auto-complete dictionary, or 0 if the key is missing."""
    return len(ctx.read_as(args[1], Suggestions) or ())


@group.command(
    "FT.SUGGET key prefix [FUZZY] [WITHSCORES] [WITHPAYLOADS] [TRIM] [MAX max]",
    arity=-3,
    flags=Flag.READONLY,
    keys=KEY_READ,
    acl=_ACL,
    since="1.0.0",
    summary="Returns the best auto-complete suggestions for a prefix.",
    complexity="O(M) for M suggestions with the prefix.",
)
def ft_sugget(ctx: Context, args: Args) -> Reply:
    """Handle FT.SUGGET. It searches a snapshot of the dictionary, in slices if many strings match."""
    flags, count, options = set(), 5, iter(args[3:])
    for option in options:
        if option.upper() in (b"FUZZY", b"WITHSCORES", b"WITHPAYLOADS", b"TRIM"):
            flags.add(option.upper())
        elif option.upper() != b"MAX":
            raise CommandError(f"Unrecognized argument: {option[:128].decode(errors='replace')}")
        elif (number := parse_int(next(options, b""))) is None:
            raise CommandError("MAX: Could not convert argument to expected type")
        elif not 1 <= (count := number) <= RESULTS_MAX:
            raise CommandError("MAX: Value is outside acceptable bounds")
    if len(args[2]) > PREFIX_BYTES_MAX:
        raise CommandError("Invalid query length")
    value = ctx.read_as(args[1], Suggestions)
    return None if value is None else run_query(ctx, _suggest(value.copy(), args[2], flags, count))


def _iter_candidates(value: Suggestions, prefix: str, is_fuzzy: bool) -> Iterator[list[Suggestion]]:
    """Yield the suggestions that match `prefix`, each only once, in short lists that may be empty.

    With `is_fuzzy`, prefixes that are one edit away match too.
    """
    prefixes = {prefix}
    for similar in value.iter_similar_prefixes(prefix) if is_fuzzy else ():
        prefixes.add(similar)
        yield []
    covered = None
    for candidate in sorted(prefixes):
        if covered is None or not candidate.startswith(covered):
            covered = candidate
            yield from value.iter_matches(candidate)
            yield []


def _suggest(value: Suggestions, text: bytes, flags: set[bytes], count: int) -> Steps[Reply]:
    """Return the reply of FT.SUGGET with the `count` best matches for `text`. Of equal scores, the first in order wins."""
    prefix, position = fold_case(text), 0
    best: list[tuple[float, int, bytes, bytes]] = []
    for entries in _iter_candidates(value, prefix, b"FUZZY" in flags):
        for folded, string, score, payload in entries:
            if folded == prefix:
                score = _EXACT_MATCH_SCORE
            elif not folded.startswith(prefix):
                score = _round_to_float32(score * _FUZZY_FACTOR)
            position -= 1
            match = score / math.sqrt(1 + abs(len(folded) - len(text))), position, string, payload
            (heappush if len(best) < count else heappushpop)(best, match)
        yield None
    rows: list[list[Reply]] = []
    score_min = max(best)[0] / _TRIM_RATIO if best and b"TRIM" in flags else -math.inf
    while best:
        score, _, string, payload = heappop(best)
        if score >= score_min or not best:
            rows.append([string])
            rows[-1] += [_round_to_float32(score)] if b"WITHSCORES" in flags else []
            rows[-1] += [payload or None] if b"WITHPAYLOADS" in flags else []
        yield None
    return [item for row in reversed(rows) for item in row]
