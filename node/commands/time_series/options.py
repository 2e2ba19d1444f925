"""Parse the arguments of the time series commands.

As in RedisTimeSeries, an option is found by its keyword wherever it stands, and unknown arguments are ignored. Clients
depend on that: redis-py sends ON_DUPLICATE and IGNORE after LABELS, which takes all remaining arguments.
"""

import math
from collections.abc import Sequence
from itertools import takewhile

from msgspec import Struct

from hashslot.node.base.version import Version, is_later
from hashslot.node.kernels.scalars import parse_double, parse_int
from hashslot.node.protocol.changes import NewRule
from hashslot.node.protocol.errors import CommandError
from hashslot.node.types.series.labels import Label
from hashslot.node.types.series.sample_buckets import Aggregator
from hashslot.node.types.series.sample_chunks import TIMESTAMP_MAX
from hashslot.node.types.series.time_series import CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, DuplicatePolicy, TimeSeries

_AGGREGATORS = {aggregator.text.encode(): aggregator for aggregator in Aggregator}
_POLICIES = {policy.name.encode(): policy for policy in DuplicatePolicy if policy}
_SELECTED_LABELS_MAX = 50
_QUERY_KEYWORDS = frozenset(
    b"WITHLABELS AGGREGATION LATEST COUNT ALIGN FILTER_BY_VALUE FILTER_BY_TS GROUPBY REDUCE FILTER".split()
)


def build_error(text: str) -> CommandError:
    """Return a CommandError whose message is `text` with the time series prefix "ERR TSDB: "."""
    return CommandError(f"ERR TSDB: {text}")


class Options:
    """The arguments after a command's positional ones."""

    __slots__ = ("args", "keywords")

    def __init__(self, args: Sequence[bytes]) -> None:
        """Wrap the optional `args` of a time series command, so that each option can be found by its keyword."""
        self.args = args
        self.keywords = keywords = list(map(bytes.upper, args))
        if b"AGGREGATION" in keywords[:-1]:
            keywords[keywords.index(b"AGGREGATION") + 1] = b""  # The aggregator COUNT is not the option.

    def __contains__(self, keyword: bytes) -> bool:
        """Return whether the upper-case `keyword` is among the arguments."""
        return keyword in self.keywords

    def get_rest(self, keyword: bytes) -> Sequence[bytes]:
        """Return all arguments after `keyword`, which is present."""
        return self.args[self.keywords.index(keyword) + 1 :]

    def get(self, keyword: bytes, count: int, error: str) -> Sequence[bytes]:
        """Return the `count` arguments after `keyword`, which is present. Raises: CommandError if too few follow."""
        first = self.keywords.index(keyword) + 1
        found = self.args[first : first + count]
        if len(found) < count:
            raise build_error(error)
        return found

    def get_integer(self, keyword: bytes) -> int:
        """Return the integer after `keyword`, which is present. Raises: CommandError if there is none."""
        error = f"Couldn't parse {keyword.decode()}"
        return parse_integer(self.get(keyword, 1, error)[0], error)

    def get_policy(self, keyword: bytes) -> DuplicatePolicy:
        """Return the duplicate policy after `keyword`, or UNSET without `keyword`. Raises: CommandError if it is invalid."""
        if keyword not in self.keywords:
            return DuplicatePolicy.UNSET
        policy = _POLICIES.get(self.get(keyword, 1, "Couldn't parse DUPLICATE_POLICY")[0].upper())
        if policy is None:
            raise build_error("Unknown DUPLICATE_POLICY")
        return policy


def parse_integer(text: bytes, error: str, low: int = -TIMESTAMP_MAX - 1) -> int:
    """Return `text` as an integer of at least `low`. Raises: CommandError with the message `error` otherwise."""
    number = parse_int(text)
    if number is None or number < low:
        raise build_error(error)
    return number


def _parse_number(text: bytes, error: str) -> float:
    """Return `text` as a double, which may be infinite. Raises: CommandError with the message `error` otherwise."""
    number = parse_double(text)
    if number is None:
        raise build_error(error)
    return number


def parse_value(text: bytes, error: str = "invalid value") -> float:
    """Return `text` as a finite double. Raises: CommandError with the message `error` otherwise."""
    number = parse_double(text)
    if number is None or not math.isfinite(number):
        raise build_error(error)
    return number


def parse_timestamp(text: bytes, now_ms: int) -> int:
    """Return the timestamp of a new sample, which is `now_ms` for `*`. Raises: CommandError if it is invalid."""
    timestamp = now_ms if text == b"*" else parse_int(text)
    if timestamp is None:
        raise build_error("invalid timestamp")
    if timestamp < 0:
        raise build_error("invalid timestamp, must be a nonnegative integer")
    return timestamp


def parse_bounds(start: bytes, end: bytes) -> tuple[int, int]:
    """Return the first and last timestamp of a range, which may be `-` and `+`. Raises: CommandError if one is invalid."""
    return (
        0 if start == b"-" else parse_integer(start, "wrong fromTimestamp", 0),
        TIMESTAMP_MAX if end == b"+" else parse_integer(end, "wrong toTimestamp", 0),
    )


# Options of a series --------------------------------------------------------------------------------------------------


def apply_series_options(series: TimeSeries, options: Options, *, is_new: bool) -> None:
    """Set the options of TS.CREATE or TS.ALTER. Only a series that `is_new` takes the encoding.

    Raises: CommandError, without changing anything, if an option is invalid.
    """
    labels = _parse_labels(options.get_rest(b"LABELS")) if b"LABELS" in options else None
    retention_ms = options.get_integer(b"RETENTION") if b"RETENTION" in options else series.retention_ms
    if retention_ms < 0:
        raise CommandError("TSDB: Couldn't parse RETENTION")
    chunk_bytes = series.chunk_bytes
    if b"CHUNK_SIZE" in options:
        chunk_bytes = options.get_integer(b"CHUNK_SIZE")
        if chunk_bytes % 8 or not CHUNK_BYTES_MIN <= chunk_bytes <= CHUNK_BYTES_MAX:
            raise build_error("CHUNK_SIZE value must be a multiple of 8 in the range [48 .. 1048576]")
    is_compressed = b"UNCOMPRESSED" not in options
    if b"ENCODING" in options:
        encoding = options.get(b"ENCODING", 1, "unknown ENCODING parameter")[0].upper()
        if encoding not in (b"COMPRESSED", b"UNCOMPRESSED"):
            raise build_error("unknown ENCODING parameter")
        is_compressed = encoding == b"COMPRESSED"
    policy = options.get_policy(b"DUPLICATE_POLICY") or series.duplicate_policy
    if b"IGNORE" in options:
        error = "Couldn't parse IGNORE"
        interval, difference = options.get(b"IGNORE", 2, error)
        limits = parse_integer(interval, error), _parse_number(difference, error)
        if min(limits) < 0:
            raise build_error("IGNORE arguments cannot be negative")
        series.ignored_interval_ms, series.ignored_difference = limits
    series.retention_ms, series.chunk_bytes, series.duplicate_policy = retention_ms, chunk_bytes, policy
    if is_new:
        series.is_compressed = is_compressed
    if labels is not None:
        series.set_labels(labels)


def _parse_labels(args: Sequence[bytes]) -> tuple[Label, ...]:
    """Return the pairs of `args` as labels. Raises: CommandError if one is empty, or a filter could not name its value."""
    labels = tuple(zip(args[::2], args[1::2], strict=False))
    if any(not name or not value or value.translate(None, b"(),") != value for name, value in labels):
        raise build_error("Couldn't parse LABELS")
    return labels


# Ranges ---------------------------------------------------------------------------------------------------------------


MIRRORED_AGGREGATION = NewRule("8.10.0", "FIRST LAST")
"""Earlier versions apply these aggregators to the samples in the order in which the query reads them."""


class RangeQuery(Struct):
    """The samples that TS.RANGE or a related command asks for.

    Attributes:
        start, end: The first and the last timestamp.
        count: The most samples to return.
        timestamps, value_bounds: FILTER_BY_TS and FILTER_BY_VALUE.
        bucket_offset: What BUCKETTIMESTAMP adds to the start of a bucket.
        mirrors_forward: Whether the query is reverse, and FIRST and LAST still mean the oldest and the newest sample.
    """

    start: int
    end: int
    is_reverse: bool = False
    has_latest: bool = False
    count: int = TIMESTAMP_MAX
    timestamps: frozenset[int] | None = None
    value_bounds: tuple[float, float] | None = None
    aggregator: Aggregator | None = None
    duration: int = 1
    alignment: int = 0
    bucket_offset: int = 0
    has_empty: bool = False
    mirrors_forward: bool = False


def parse_aggregation(options: Options) -> tuple[Aggregator, int]:
    """Return the aggregator and the bucket duration after AGGREGATION. Raises: CommandError if they are invalid."""
    error = "Couldn't parse AGGREGATION"
    name, text = options.get(b"AGGREGATION", 2, error)
    duration = parse_integer(text, error)
    if name.upper() not in _AGGREGATORS:
        raise build_error("Unknown aggregation type")
    if duration <= 0:
        raise build_error("bucketDuration must be greater than zero")
    return _AGGREGATORS[name.upper()], duration


def parse_range_query(
    start: bytes, end: bytes, options: Options, version: Version | None, *, is_reverse: bool
) -> RangeQuery:
    """Return the query with the bounds `start` and `end` and with `options`. Raises: CommandError if it is invalid."""
    keywords = options.keywords
    query = RangeQuery(*parse_bounds(start, end), is_reverse=is_reverse, has_latest=b"LATEST" in keywords)
    query.mirrors_forward = is_reverse and not is_later(MIRRORED_AGGREGATION.since, version)
    if b"COUNT" in keywords:
        query.count = parse_integer(options.get(b"COUNT", 1, "COUNT argument is missing")[0], "Couldn't parse COUNT")
        if query.count <= 0:
            raise build_error("Invalid COUNT value")
    if b"AGGREGATION" in keywords:
        query.aggregator, query.duration = parse_aggregation(options)
        _parse_bucket_options(query, options)
    if b"ALIGN" in keywords:
        query.alignment = _parse_alignment(query, options.get(b"ALIGN", 1, "unknown ALIGN parameter")[0], start, end)
    if b"FILTER_BY_VALUE" in keywords:
        low, high = options.get(b"FILTER_BY_VALUE", 2, "FILTER_BY_VALUE one or more arguments are missing")
        query.value_bounds = _parse_number(low, "Couldn't parse MIN"), _parse_number(high, "Couldn't parse MAX")
    if b"FILTER_BY_TS" in keywords:
        numbers = map(parse_int, options.get_rest(b"FILTER_BY_TS"))
        timestamps = [number or 0 for number in takewhile(lambda number: number is not None and number >= 0, numbers)]
        if not timestamps:
            raise build_error("FILTER_BY_TS one or more arguments are missing")
        query.timestamps = frozenset(timestamps)
    return query


def _parse_bucket_options(query: RangeQuery, options: Options) -> None:
    """Set EMPTY and BUCKETTIMESTAMP in `query`. Raises: CommandError if one is invalid, or does not follow AGGREGATION."""
    find = options.keywords.index
    query.has_empty = b"EMPTY" in options
    if query.has_empty and find(b"EMPTY") - find(b"AGGREGATION") not in (3, 5):
        raise build_error("EMPTY flag should be the 3rd or 5th flag after AGGREGATION flag")
    if b"BUCKETTIMESTAMP" in options:
        if find(b"BUCKETTIMESTAMP") - find(b"AGGREGATION") not in (3, 4):
            raise build_error("BUCKETTIMESTAMP flag should be the 3rd or 4th flag after AGGREGATION flag")
        error = "unknown BUCKETTIMESTAMP parameter"
        halves = {b"-": 0, b"start": 0, b"low": 0, b"~": 1, b"mid": 1, b"+": 2, b"end": 2, b"high": 2}
        position = options.get(b"BUCKETTIMESTAMP", 1, error)[0].lower()
        if position not in halves:
            raise build_error(error)
        query.bucket_offset = query.duration * halves[position] // 2


def _parse_alignment(query: RangeQuery, text: bytes, start: bytes, end: bytes) -> int:
    """Return the timestamp that `text` aligns buckets to. `start` and `end` are the bounds of `query` as they were sent.

    Raises: CommandError if it is invalid.
    """
    is_start, is_end = text.lower() in (b"-", b"start"), text.lower() in (b"+", b"end")
    alignment = query.start if is_start else query.end if is_end else parse_integer(text, "unknown ALIGN parameter", 0)
    if query.aggregator is None:
        raise build_error("ALIGN parameter can only be used with AGGREGATION")
    if is_start and start == b"-":
        raise build_error("start alignment can only be used with explicit start timestamp")
    if is_end and end == b"+":
        raise build_error("end alignment can only be used with explicit end timestamp")
    return alignment


# Labels in queries ----------------------------------------------------------------------------------------------------


class LabelFilter(Struct, frozen=True):
    """A condition on the label `name`: that it has one of `values`, or any value if that is None. Or the opposite."""

    name: bytes
    values: frozenset[bytes] | None
    is_negated: bool

    def matches(self, labels: Sequence[Label]) -> bool:
        """Return whether a series with `labels` meets the condition."""
        for name, value in labels:
            if name == self.name and (self.values is None or value in self.values):
                return not self.is_negated
        return self.is_negated


def parse_filters(args: Sequence[bytes]) -> list[LabelFilter]:
    """Parse `args` as label filters, such as `name=value`, and return them.

    Raises: CommandError if a filter is invalid, or no filter requires a label to have a given value.
    """
    filters = [_parse_filter(arg) for arg in args]
    if all(condition.is_negated or condition.values is None for condition in filters):
        raise build_error("please provide at least one matcher")
    return filters


def _parse_filter(text: bytes) -> LabelFilter:
    """Parse `name=`, `name=value` or `name=(value,...)`, or the same with `!=`. Raises: CommandError for anything else."""
    name, separator, value = text.partition(b"=")
    is_negated = name.endswith(b"!")
    name = name.removesuffix(b"!")
    if not separator:
        raise build_error("failed parsing labels")
    if not value:
        return LabelFilter(name, None, not is_negated)
    if not value.startswith(b"("):
        return LabelFilter(name, frozenset((value,)), is_negated)
    values = value[1:-1].split(b",") if value != b"()" else []
    if not value.endswith(b")") or not all(values):
        raise build_error("failed parsing labels")
    return LabelFilter(name, frozenset(values), is_negated)


def parse_selected_labels(options: Options) -> list[bytes] | None:
    """Return the names of the labels to reply with, or None for all. Raises: CommandError if the options are invalid."""
    if b"SELECTED_LABELS" not in options:
        return None if b"WITHLABELS" in options else []
    if b"WITHLABELS" in options:
        raise build_error("cannot accept WITHLABELS and SELECT_LABELS together")
    names = list(takewhile(lambda arg: arg.upper() not in _QUERY_KEYWORDS, options.get_rest(b"SELECTED_LABELS")))
    if not names:
        raise build_error("SELECT_LABELS should have at least 1 parameter")
    if len(names) > _SELECTED_LABELS_MAX:
        raise build_error("reached max size for SELECT_LABELS")
    return names


def parse_reducer(text: bytes) -> Aggregator:
    """Return the aggregator that REDUCE names. Raises: CommandError if it is unknown, or depends on an order in time."""
    reducer = _AGGREGATORS.get(text.upper())
    if reducer is None or reducer in (Aggregator.FIRST, Aggregator.LAST, Aggregator.TWA):
        raise build_error("Invalid reducer type")
    return reducer
