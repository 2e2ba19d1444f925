"""T-digest commands (https://redis.io/docs/data-types/probabilistic/t-digest/)."""

import math

from hashslot.node.commands.arguments import OptionReader, parse_integer
from hashslot.node.commands.probabilistic.common import (
    parse_double_or_raise,
    record_changes,
    require_for_read,
    require_for_write,
)
from hashslot.node.protocol.errors import CommandError, arity_error
from hashslot.node.protocol.registry import KEY_INSERT, KEY_READ, KEY_UPDATE, Args, CommandGroup, Flag, KeySpec
from hashslot.node.protocol.resp import OK, Reply
from hashslot.node.state.context import Context
from hashslot.node.types.probabilistic.tdigest import (
    DEFAULT_COMPRESSION,
    WEIGHT_MAX,
    DigestOverflow,
    DigestTooLarge,
    TDigest,
)

group = CommandGroup("module")

_ACL = ("tdigest",)
_WRITE = Flag.WRITE | Flag.DENYOOM
_READ = Flag.READONLY | Flag.FAST
_PER_ARGUMENT_COMPLEXITY = "O(N) for N arguments."

_MISSING = "ERR T-Digest: key does not exist"
_EXISTS = "ERR T-Digest: key already exists"
_TOO_LARGE = "ERR T-Digest: allocation failed"
_OVERFLOW = "ERR T-Digest: overflow detected"
_WRONG_KEYWORD = "ERR T-Digest: wrong keyword"

_EMPTY_RANK = -2
"""The reply of TDIGEST.RANK and TDIGEST.REVRANK for a digest without observations."""


def _parse_compression(text: bytes) -> int:
    """Parse the value of a COMPRESSION option. Raises CommandError unless it is a positive integer."""
    number = parse_integer(text, "ERR T-Digest: error parsing compression parameter")
    if number <= 0:
        raise CommandError("ERR T-Digest: compression parameter needs to be a positive integer")
    return number


def _create_digest(compression: int) -> TDigest:
    """Create an empty t-digest.

    Raises: CommandError if it would be too large.
    """
    try:
        return TDigest(compression)
    except DigestTooLarge:
        raise CommandError(_TOO_LARGE) from None


@group.command(
    "TDIGEST.CREATE key [COMPRESSION compression]",
    arity=-2,
    flags=_WRITE,
    keys=KEY_INSERT,
    acl=_ACL,
    since="2.4.0",
    summary="Creates an empty t-digest, which estimates the distribution of a series of numbers.",
)
def tdigest_create(ctx: Context, args: Args) -> Reply:
    """Handle TDIGEST.CREATE: create an empty t-digest with an optional COMPRESSION. Fails if the key exists."""
    if len(args) not in (2, 4):
        raise arity_error("tdigest.create")
    key = args[1]
    if ctx.write_as(key, TDigest) is not None:
        raise CommandError(_EXISTS)
    compression = DEFAULT_COMPRESSION
    if len(args) == 4:
        if args[2].upper() != b"COMPRESSION":
            raise CommandError(_WRONG_KEYWORD)
        compression = _parse_compression(args[3])
    ctx.set(key, _create_digest(compression))
    record_changes(ctx, "tdigest.create", key)
    return OK


@group.command(
    "TDIGEST.RESET key",
    arity=2,
    flags=_WRITE,
    keys=KEY_UPDATE,
    acl=_ACL,
    since="2.4.0",
    summary="Removes all observations from a t-digest.",
)
def tdigest_reset(ctx: Context, args: Args) -> Reply:
    """Handle TDIGEST.RESET: remove all observations from a t-digest."""
    require_for_write(ctx, args[1], TDigest, _MISSING).reset()
    record_changes(ctx, "tdigest.reset", args[1])
    return OK


@group.command(
    "TDIGEST.ADD key value [value ...]",
    arity=-3,
    flags=_WRITE,
    keys=KEY_UPDATE,
    acl=_ACL,
    since="2.4.0",
    summary="Adds observations to a t-digest.",
    complexity="O(N) for N numbers.",
)
def tdigest_add(ctx: Context, args: Args) -> Reply:
    """Handle TDIGEST.ADD: add the given numbers to an existing t-digest as observations."""
    digest = require_for_write(ctx, args[1], TDigest, _MISSING)
    values = [parse_double_or_raise(text, "ERR T-Digest: error parsing val parameter") for text in args[2:]]
    if not all(map(math.isfinite, values)):
        raise CommandError("ERR T-Digest: val parameter needs to be a finite number")
    if digest.total + len(values) > WEIGHT_MAX:
        raise CommandError(_OVERFLOW)
    for value in values:
        digest.add(value)
    record_changes(ctx, "tdigest.add", args[1], len(values))
    return OK


@group.command(
    "TDIGEST.MERGE destination-key numkeys source-key [source-key ...] [COMPRESSION compression] [OVERRIDE]",
    arity=-4,
    flags=_WRITE,
    keys=(KeySpec("RW access insert"), KeySpec("RO access", begin=2, count_at=0)),
    acl=_ACL,
    since="2.4.0",
    summary="Merges t-digests into a destination key.",
    complexity="O(N*K) for K t-digests of N centroids.",
)
def tdigest_merge(ctx: Context, args: Args) -> Reply:
    """Handle TDIGEST.MERGE: merge the source t-digests into the destination key, and reply OK.

    An existing destination keeps its own observations and, by default, its compression. If the destination is new or
    OVERRIDE is given, it starts empty, and the compression defaults to the highest among the sources.
    """
    key = args[1]
    destination = ctx.write_as(key, TDigest)
    count = parse_integer(args[2], "ERR T-Digest: error parsing numkeys")
    if count <= 0:
        raise CommandError("ERR T-Digest: numkeys needs to be a positive integer")
    if count > len(args) - 3:
        raise arity_error("tdigest.merge")
    compression: int | None = None
    overrides = False
    options = OptionReader(args, 3 + count)
    for option in options:
        if option == b"OVERRIDE":
            overrides = True
        elif option != b"COMPRESSION":
            raise CommandError(_WRONG_KEYWORD)
        elif not options.count_remaining():
            raise arity_error("tdigest.merge")
        else:
            compression = _parse_compression(options.next_value())
    sources = [require_for_read(ctx, source, TDigest, _MISSING) for source in args[3 : 3 + count]]
    base = None if overrides else destination
    if compression is None:
        compression = max(source.compression for source in sources) if base is None else base.compression
    merged = _create_digest(compression)
    try:
        for source in sources if base is None else [base, *sources]:
            merged.merge(source)
    except DigestOverflow:
        raise CommandError(_OVERFLOW) from None
    ctx.set(key, merged)
    record_changes(ctx, "tdigest.merge", key)
    return OK


# Queries --------------------------------------------------------------------------------------------------------------


@group.command(
    "TDIGEST.MIN key",
    arity=2,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="2.4.0",
    summary="Reports the lowest observation in a t-digest.",
)
def tdigest_min(ctx: Context, args: Args) -> Reply:
    """Handle TDIGEST.MIN: reply with the lowest observation in a t-digest, or NaN if it is empty."""
    digest = require_for_read(ctx, args[1], TDigest, _MISSING)
    return digest.low if digest.low <= digest.high else math.nan


@group.command(
    "TDIGEST.MAX key",
    arity=2,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="2.4.0",
    summary="Reports the highest observation in a t-digest.",
)
def tdigest_max(ctx: Context, args: Args) -> Reply:
    """Handle TDIGEST.MAX: reply with the highest observation in a t-digest, or NaN if it is empty."""
    digest = require_for_read(ctx, args[1], TDigest, _MISSING)
    return digest.high if digest.low <= digest.high else math.nan


@group.command(
    "TDIGEST.QUANTILE key quantile [quantile ...]",
    arity=-3,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="2.4.0",
    summary="Estimates the value at each of the given quantiles.",
    complexity=_PER_ARGUMENT_COMPLEXITY,
)
def tdigest_quantile(ctx: Context, args: Args) -> Reply:
    """Handle TDIGEST.QUANTILE: reply with the estimated value at each quantile (0 to 1), or NaN if the t-digest is empty."""
    digest = require_for_read(ctx, args[1], TDigest, _MISSING)
    quantiles = [parse_double_or_raise(text, "ERR T-Digest: error parsing quantile") for text in args[2:]]
    if min(quantiles) < 0 or max(quantiles) > 1:
        raise CommandError("ERR T-Digest: quantile should be in [0,1]")
    view = digest.view()
    if view is None:
        return [math.nan] * len(quantiles)
    return [view.value_at_rank(quantile * view.total) for quantile in quantiles]


@group.command(
    "TDIGEST.CDF key value [value ...]",
    arity=-3,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="2.4.0",
    summary="Estimates the fraction of observations below each value. Equal observations count as half.",
    complexity=_PER_ARGUMENT_COMPLEXITY,
)
def tdigest_cdf(ctx: Context, args: Args) -> Reply:
    """Handle TDIGEST.CDF: reply with the estimated fraction of observations below each value. Equal ones count as half."""
    digest = require_for_read(ctx, args[1], TDigest, _MISSING)
    values = [parse_double_or_raise(text, "ERR T-Digest: error parsing cdf") for text in args[2:]]
    view = digest.view()
    if view is None:
        return [math.nan] * len(values)
    return [view.rank(value) / view.total for value in values]


def _estimate_ranks(ctx: Context, args: Args, *, reverse: bool) -> list[int]:
    """Return the estimated number of observations below each value in `args[2:]`, or above it if `reverse` is true.

    Implements TDIGEST.RANK and TDIGEST.REVRANK. A value below the t-digest's minimum gets -1, and one above its maximum
    gets the observation count; with `reverse`, it is the other way round.
    """
    digest = require_for_read(ctx, args[1], TDigest, _MISSING)
    values = [parse_double_or_raise(text, "ERR T-Digest: error parsing value") for text in args[2:]]
    view = digest.view()
    if view is None:
        return [_EMPTY_RANK] * len(values)
    ranks: list[int] = []
    for value in values:
        if value < view.low:
            ranks.append(view.total if reverse else -1)
        elif value > view.high:
            ranks.append(-1 if reverse else view.total)
        elif reverse:
            ranks.append(view.total - math.floor(view.rank(value) + 0.5))
        else:
            ranks.append(math.ceil(view.rank(value) - 0.5))
    return ranks


@group.command(
    "TDIGEST.RANK key value [value ...]",
    arity=-3,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="2.4.0",
    summary="Estimates the number of observations below each value. Equal observations count as half.",
    complexity=_PER_ARGUMENT_COMPLEXITY,
)
def tdigest_rank(ctx: Context, args: Args) -> Reply:
    """Handle TDIGEST.RANK: reply with the estimated number of observations below each value. Equal ones count as half."""
    return _estimate_ranks(ctx, args, reverse=False)


@group.command(
    "TDIGEST.REVRANK key value [value ...]",
    arity=-3,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="2.4.0",
    summary="Estimates the number of observations above each value. Equal observations count as half.",
    complexity=_PER_ARGUMENT_COMPLEXITY,
)
def tdigest_revrank(ctx: Context, args: Args) -> Reply:
    """Handle TDIGEST.REVRANK: reply with the estimated number of observations above each value. Equal ones count as half."""
    return _estimate_ranks(ctx, args, reverse=True)


def _estimate_values_by_rank(ctx: Context, args: Args, *, reverse: bool) -> list[float]:
    """Return the estimated value at each rank in `args[2:]` (TDIGEST.BYRANK), counted from the highest if `reverse`.

    A rank past the last observation gives infinity, which is negative if `reverse`. An empty t-digest gives NaN.
    """
    digest = require_for_read(ctx, args[1], TDigest, _MISSING)
    ranks = [parse_integer(text, "ERR T-Digest: error parsing rank") for text in args[2:]]
    if min(ranks) < 0:
        raise CommandError("ERR T-Digest: rank needs to be non negative")
    view = digest.view()
    if view is None:
        return [math.nan] * len(ranks)
    out_of_range = -math.inf if reverse else math.inf
    return [
        out_of_range if rank >= view.total else view.value_at_rank(view.total - 1 - rank if reverse else rank)
        for rank in ranks
    ]


@group.command(
    "TDIGEST.BYRANK key rank [rank ...]",
    arity=-3,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="2.4.0",
    summary="Estimates the value at each rank, counting from the lowest.",
    complexity=_PER_ARGUMENT_COMPLEXITY,
)
def tdigest_byrank(ctx: Context, args: Args) -> Reply:
    """Handle TDIGEST.BYRANK: reply with the estimated value at each rank, where 0 is the lowest observation."""
    return _estimate_values_by_rank(ctx, args, reverse=False)


@group.command(
    "TDIGEST.BYREVRANK key reverse_rank [reverse_rank ...]",
    arity=-3,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="2.4.0",
    summary="Estimates the value at each rank, counting from the highest.",
    complexity=_PER_ARGUMENT_COMPLEXITY,
)
def tdigest_byrevrank(ctx: Context, args: Args) -> Reply:
    """Handle TDIGEST.BYREVRANK: reply with the estimated value at each rank, where 0 is the highest observation."""
    return _estimate_values_by_rank(ctx, args, reverse=True)


@group.command(
    "TDIGEST.TRIMMED_MEAN key low_cut_quantile high_cut_quantile",
    arity=4,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="2.4.0",
    summary="Estimates the mean of the observations between two quantiles.",
    complexity="O(N) for N centroids.",
)
def tdigest_trimmed_mean(ctx: Context, args: Args) -> Reply:
    """Handle TDIGEST.TRIMMED_MEAN: reply with the estimated mean of the observations between two quantiles."""
    digest = require_for_read(ctx, args[1], TDigest, _MISSING)
    low = parse_double_or_raise(args[2], "ERR T-Digest: error parsing low_cut_percentile")
    high = parse_double_or_raise(args[3], "ERR T-Digest: error parsing high_cut_percentile")
    if not (0 <= low <= 1 and 0 <= high <= 1):
        raise CommandError("ERR T-Digest: low_cut_percentile and high_cut_percentile should be in [0,1]")
    if low >= high:
        raise CommandError("ERR T-Digest: low_cut_percentile should be lower than high_cut_percentile")
    view = digest.view()
    return math.nan if view is None else view.trimmed_mean(low, high)


@group.command(
    "TDIGEST.INFO key",
    arity=2,
    flags=_READ,
    keys=KEY_READ,
    acl=_ACL,
    since="2.4.0",
    summary="Reports a t-digest's compression, centroid counts, observation count and memory usage.",
)
def tdigest_info(ctx: Context, args: Args) -> Reply:
    """Handle TDIGEST.INFO: reply with a t-digest's compression, centroid counts, observation count and memory usage."""
    digest = require_for_read(ctx, args[1], TDigest, _MISSING)
    return {
        "Compression": digest.compression,
        "Capacity": digest.capacity,
        "Merged nodes": len(digest.means),
        "Unmerged nodes": len(digest.unmerged),
        "Merged weight": sum(digest.weights),
        "Unmerged weight": sum(digest.unmerged_weights),
        "Observations": digest.total,
        "Total compressions": digest.compressions,
        "Memory usage": digest.memory,
    }
