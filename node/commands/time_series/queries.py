"""The commands that find time series by their labels, on all shards.

Each shard filters and aggregates its own series. The node that received the command sorts them by key and groups them.
"""

import heapq
from array import array
from collections.abc import Iterator, Sequence
from operator import attrgetter
from typing import Any, ClassVar

from msgspec import Struct, structs

from hashslot.node.access.selectors import READ
from hashslot.node.commands.query_runner import run_query
from hashslot.node.commands.time_series.commands import ACL, RANGE_SYNTAX
from hashslot.node.commands.time_series.options import (
    LabelFilter,
    Options,
    RangeQuery,
    build_error,
    parse_filters,
    parse_range_query,
    parse_reducer,
    parse_selected_labels,
)
from hashslot.node.commands.time_series.ranges import (
    SeriesRange,
    check_spanned_buckets,
    encode_sample,
    encode_samples,
    reduce_series,
)
from hashslot.node.commands.time_series.rules import find_latest
from hashslot.node.engine.emulation import get_client_version
from hashslot.node.protocol.errors import CommandError, arity_error
from hashslot.node.protocol.registry import Args, CommandGroup, Flag
from hashslot.node.protocol.resp import OK, EncodedReply, NamedPairs, OrderedSet, Reply
from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.gathering import gather
from hashslot.node.queries.local_shard import LocalShard
from hashslot.node.queries.tasks import KeyScope
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.context import Context
from hashslot.node.types.series.labels import LABEL_INDEX, Label
from hashslot.node.types.series.sample_buckets import Aggregator, Sample
from hashslot.node.types.series.sample_chunks import TIMESTAMP_MAX, Samples, create_samples
from hashslot.node.types.series.time_series import TimeSeries

group = CommandGroup("module")

_LABELS_SYNTAX = "[WITHLABELS | SELECTED_LABELS label [label ...]]"
_FILTER_SYNTAX = "FILTER filterExpr [filterExpr ...]"
_MRANGE_SYNTAX = f"{RANGE_SYNTAX} {_LABELS_SYNTAX} {_FILTER_SYNTAX} [GROUPBY groupLabel REDUCE reducer]"
_NO_PERMISSION = "NOPERM TSDB: current user doesn't have read permission to one or more keys that match the specified filter"
_SORTED_RUN = 1024
_get_key = attrgetter("key")


class FoundSeries(Struct, array_like=True, gc=False):
    """A series that matches a query. The two arrays of its samples are little-endian, as on all supported platforms."""

    key: bytes
    labels: tuple[Label, ...]
    last: Sample | None = None
    timestamps: bytes = b""
    values: bytes = b""

    @property
    def samples(self) -> Samples:
        """The (timestamps, values) arrays that the range query has returned for this series."""
        return array("q", self.timestamps), array("d", self.values)


class FindSeries(Struct):
    """The `ShardTask` that returns the matching series of `database`, with the result of `query` or else the last sample."""

    result_type: ClassVar[Any] = list[FoundSeries]

    database: int
    filters: list[LabelFilter]
    has_latest: bool = False
    query: RangeQuery | None = None

    def run(self, shard: LocalShard, scope: KeyScope) -> Steps[list[FoundSeries]]:
        """Return this shard's time series in `scope` that match the label filters, with their samples, in no order.

        Raises: CommandError if the EMPTY option would produce too many buckets.
        """
        database, found = shard.core.databases[self.database], []
        ranges: list[SeriesRange] = []
        bucket_count = 0
        for series in self._iter_series(shard, scope):
            if series is not None:
                latest = (
                    find_latest(shard.core, database, series, shard.core.context.expired_until_ms)
                    if self.has_latest
                    else None
                )
                found.append(FoundSeries(series.key, series.labels, latest or series.last))
                if self.query is not None:
                    ranges.append(SeriesRange(series, self.query, latest))
                    bucket_count += ranges[-1].count_spanned_buckets()
                    check_spanned_buckets(bucket_count)
            yield None
        while ranges:
            timestamps, values = create_samples()
            for run in ranges.pop():
                timestamps += run[0]
                values += run[1]
                yield None
            found[len(ranges)].timestamps, found[len(ranges)].values = timestamps.tobytes(), values.tobytes()
        return found

    def _iter_series(self, shard: LocalShard, scope: KeyScope) -> Iterator[TimeSeries | None]:
        """Yield each time series in `scope` that matches the label filters and is visible to clients.

        None is yielded for each candidate that is rejected, so that the query can be suspended.
        """
        database = shard.core.databases[self.database]
        matchers = [(each.name, each.values) for each in self.filters if each.values is not None and not each.is_negated]
        seen: set[bytes] = set()
        for reference in LABEL_INDEX.find(*min(matchers, key=lambda matcher: LABEL_INDEX.count(*matcher))):
            candidate = reference()
            if candidate is None:
                continue
            key = candidate.key
            slot = database.get_slot(key)
            series = database.data.get_object(slot, key)  # It may have been replaced since the query began.
            is_match = (
                type(series) is TimeSeries
                and key not in seen
                and slot not in database.hidden
                and (scope.slots is None or scope.slots[slot])
                and key not in scope.excluded
                and not (key in database.expires and database.is_expired(key, shard.core.context.expired_until_ms))
                and all(each.matches(series.labels) for each in self.filters)
            )
            if is_match:
                seen.add(key)
            yield series if is_match else None


class _Replier:
    """Builds the reply to one query. It keeps what it needs of the request, because the context serves others meanwhile."""

    def __init__(self, ctx: Context, args: Args, task: FindSeries, selected: list[bytes] | None) -> None:
        """Create the builder of the reply to `args`, a query over many time series such as TS.MRANGE.

        `task` finds the series on each shard. `selected` names the labels to reply with; None stands for all.
        """
        self._node, self._task, self._selected = ctx.node, task, selected
        self._resp, self._encode = ctx.client.resp, ctx.client.encode_reply
        self._no_labels = b"%0\r\n" if self._resp == 3 else b"*0\r\n"
        is_restricted = ctx.client.slow_path_flags & SlowPathFlags.RESTRICTED
        self._selectors = ctx.node.users.find_selectors(ctx.client, args) if is_restricted else None

    def _find(self) -> Steps[Iterator[FoundSeries]]:
        """Return the matching series of all shards, by key. Raises: CommandError if the user may not read one of them."""
        runs = []
        for result in (yield from gather(self._node.shard, self._task)):
            for start in range(0, len(result), _SORTED_RUN):
                runs.append(sorted(result[start : start + _SORTED_RUN], key=_get_key))
                if self._selectors is not None and not all(self._may_read(found.key) for found in runs[-1]):
                    raise CommandError(_NO_PERMISSION)
                yield None
        return iter(runs[0]) if len(runs) == 1 else heapq.merge(*runs, key=_get_key)

    def _may_read(self, key: bytes) -> bool:
        """Return whether one of the user's ACL selectors allows both this command and reading `key`."""
        return any(selector.allows_key(key, READ) for selector in self._selectors or ())

    def _select_labels(self, labels: Sequence[Label]) -> NamedPairs:
        """Return the `labels` that the request asks for. A selected label that is missing has no value."""
        if self._selected is None:
            return NamedPairs(labels)
        by_name = dict(reversed(labels))
        return NamedPairs([(name, by_name.get(name)) for name in self._selected])

    def _encode_row(self, name: bytes, labels: Sequence[Label], metadata: Sequence[Reply], samples: bytes) -> bytes:
        """Return the encoded part of the reply for one series or group. `samples` is encoded already."""
        shown = self._no_labels if self._selected == [] else self._encode(self._select_labels(labels))
        if self._resp == 2:
            return b"*3\r\n$%d\r\n%s\r\n%s%s" % (len(name), name, shown, samples)
        shown += b"".join(map(self._encode, metadata))
        return b"$%d\r\n%s\r\n*%d\r\n%s%s" % (len(name), name, 2 + len(metadata), shown, samples)

    def _join_rows(self, rows: list[bytes]) -> EncodedReply:
        """Return the reply of `rows`: a map in RESP3, and an array in RESP2."""
        return EncodedReply(b"".join([b"%c%d\r\n" % (b"%" if self._resp == 3 else b"*", len(rows)), *rows]))

    def list_keys(self) -> Steps[Reply]:
        """Return the reply of TS.QUERYINDEX."""
        keys = OrderedSet()
        for found in (yield from self._find()):
            keys.append(found.key)
            yield None
        return keys

    def list_last_samples(self) -> Steps[Reply]:
        """Return the reply of TS.MGET."""
        rows = []
        for found in (yield from self._find()):
            rows.append(self._encode_row(found.key, found.labels, (), encode_sample(found.last, self._resp)))
            yield None
        return self._join_rows(rows)

    def list_ranges(self, query: RangeQuery) -> Steps[Reply]:
        """Return the reply of TS.MRANGE without GROUPBY."""
        aggregators = [] if query.aggregator is None else [query.aggregator.text.lower().encode()]
        metadata = [{b"aggregators": aggregators}] if self._resp == 3 else []
        rows = []
        for found in (yield from self._find()):
            samples = yield from encode_samples((found.samples,), self._resp)
            rows.append(self._encode_row(found.key, found.labels, metadata, samples))
        return self._join_rows(rows)

    def list_groups(self, query: RangeQuery, label: bytes, reducer: Aggregator) -> Steps[Reply]:
        """Return the reply of TS.MRANGE with one row for each value of `label`. Series without that label are left out."""
        groups: dict[bytes, list[FoundSeries]] = {}
        for found in (yield from self._find()):
            if (value := dict(reversed(found.labels)).get(label)) is not None:
                groups.setdefault(value, []).append(found)
            yield None
        rows, reducer_name = [], reducer.text.lower().encode()
        for value in sorted(groups):
            keys = [found.key for found in groups[value]]
            labels = [(label, value), (b"__reducer__", reducer_name), (b"__source__", b",".join(keys))]
            metadata = [{b"reducers": [reducer_name]}, {b"sources": keys}] if self._resp == 3 else []
            shown = labels[:1] if metadata and self._selected is None else labels
            members = [
                (memoryview(found.timestamps).cast("q"), memoryview(found.values).cast("d")) for found in groups[value]
            ]
            if self._task.query is not None and self._task.query.is_reverse != query.is_reverse:
                members = [(timestamps[::-1], values[::-1]) for timestamps, values in members]
            reduced = reduce_series(members, reducer, query)
            samples = yield from encode_samples(reduced, self._resp)
            rows.append(self._encode_row(b"%s=%s" % (label, value), shown, metadata, samples))
        return self._join_rows(rows)


@group.command(
    "TS.QUERYINDEX filterExpr [filterExpr ...]",
    arity=-2,
    flags=Flag.READONLY,
    acl=ACL,
    since="1.0.0",
    summary="Returns the keys of the time series whose labels match.",
    complexity="O(N) for N series that match the most selective filter.",
)
def ts_queryindex(ctx: Context, args: Args) -> Reply:
    """Handle TS.QUERYINDEX: reply with the matching keys of all shards."""
    return run_query(ctx, _Replier(ctx, args, FindSeries(ctx.database.index, parse_filters(args[1:])), []).list_keys())


@group.command(
    f"TS.MGET [LATEST] {_LABELS_SYNTAX} {_FILTER_SYNTAX}",
    arity=-3,
    flags=Flag.READONLY,
    acl=ACL,
    since="1.0.0",
    summary="Returns the last sample of each time series whose labels match.",
    complexity="O(N) for N series that match the most selective filter.",
)
def ts_mget(ctx: Context, args: Args) -> Reply:
    """Handle TS.MGET: reply with the key, labels and last sample of each matching series of all shards."""
    everything = Options(args[1:])
    if b"FILTER" not in everything:
        raise arity_error("ts.mget")
    options = Options(args[1 : 1 + everything.keywords.index(b"FILTER")])
    selected = parse_selected_labels(options)
    task = FindSeries(ctx.database.index, parse_filters(everything.get_rest(b"FILTER")), b"LATEST" in options)
    return run_query(ctx, _Replier(ctx, args, task, selected).list_last_samples())


def _reply_with_ranges(ctx: Context, args: Args, *, is_reverse: bool) -> Reply:
    """Return the reply of TS.MRANGE or TS.MREVRANGE. Raises: CommandError if an argument is invalid."""
    everything = Options(args[3:])
    filter_at = everything.keywords.index(b"FILTER") if b"FILTER" in everything else None
    options = Options(everything.args[:filter_at])
    query = parse_range_query(args[1], args[2], options, get_client_version(ctx), is_reverse=is_reverse)
    if filter_at is None:
        raise build_error("missing FILTER argument")
    selected = parse_selected_labels(options)
    group_at = everything.keywords.index(b"GROUPBY") if b"GROUPBY" in everything else len(everything.args)
    if group_at < filter_at:
        raise build_error("GROUPBY should always come after filter")
    if group_at == filter_at + 1:
        raise build_error("missing labels for filter argument")
    filters, grouping = parse_filters(everything.args[filter_at + 1 : group_at]), everything.args[group_at:]
    task = FindSeries(ctx.database.index, filters, query.has_latest, query)
    if grouping and is_reverse and query.aggregator in (Aggregator.FIRST, Aggregator.LAST):
        task.query = structs.replace(query, is_reverse=False, count=TIMESTAMP_MAX)  # As in RedisTimeSeries, only for groups.
    replier = _Replier(ctx, args, task, selected)
    if not grouping:
        return run_query(ctx, replier.list_ranges(query))
    if len(grouping) != 4 or grouping[2].upper() != b"REDUCE":
        raise arity_error("ts.mrevrange" if is_reverse else "ts.mrange")
    return run_query(ctx, replier.list_groups(query, grouping[1], parse_reducer(grouping[3])))


@group.command(
    f"TS.MRANGE {_MRANGE_SYNTAX}",
    arity=-5,
    flags=Flag.READONLY,
    acl=ACL,
    since="1.0.0",
    summary="Returns a range of samples of each time series whose labels match, or of groups of them.",
    complexity="O(N) for N samples in the ranges.",
)
def ts_mrange(ctx: Context, args: Args) -> Reply:
    """Handle TS.MRANGE: reply with a range of each matching series of all shards, oldest sample first."""
    return _reply_with_ranges(ctx, args, is_reverse=False)


@group.command(
    f"TS.MREVRANGE {_MRANGE_SYNTAX}",
    arity=-5,
    flags=Flag.READONLY,
    acl=ACL,
    since="1.4.0",
    summary="Returns a range of samples of each time series whose labels match, or of groups of them, newest first.",
    complexity="O(N) for N samples in the ranges.",
)
def ts_mrevrange(ctx: Context, args: Args) -> Reply:
    """Handle TS.MREVRANGE: reply with a range of each matching series of all shards, newest sample first."""
    return _reply_with_ranges(ctx, args, is_reverse=True)


@group.command(
    "TIMESERIES.REFRESHCLUSTER",
    arity=1,
    flags=Flag.READONLY | Flag.NOSCRIPT,
    acl=ACL,
    since="1.6.0",
    summary="Does nothing, because queries always use the current slot map.",
)
def timeseries_refreshcluster(ctx: Context, args: Args) -> Reply:
    """Handle TIMESERIES.REFRESHCLUSTER, which RedisTimeSeries needs after a change of the cluster: reply with OK."""
    return OK
