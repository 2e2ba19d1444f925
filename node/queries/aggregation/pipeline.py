"""Run a plan: its first steps on each shard, and the rest on the coordinator. No I/O.

Rows travel in batches, one list per property. Each step is a generator that turns a stream of batches into another, and
passes on the points at which the query may be suspended.
"""

import heapq
from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import closing
from itertools import compress, islice
from typing import Any, ClassVar, NamedTuple

from msgspec import Struct

from hashslot.node.protocol.deferred import Deferred
from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.aggregation.grouping import Grouper, Row
from hashslot.node.queries.aggregation.ordering import Sorter, check_row_count, drain, make_sort_columns, split_batches
from hashslot.node.queries.aggregation.plan import Apply, Arrange, Filter, Group, Origin, Plan, Source
from hashslot.node.queries.aggregation.reducers import RANKED_REDUCERS
from hashslot.node.queries.local_shard import LocalShard
from hashslot.node.queries.search.selection import MatchBatch, PreparedQuery, select_documents
from hashslot.node.queries.tasks import KeyScope
from hashslot.node.search.expressions import compile_expression
from hashslot.node.text.numbers import parse_double

COMPUTED_BYTES_MAX = 512 << 20
"""The most bytes of strings that one APPLY may produce with `format`."""

_ORDERLESS_REDUCERS = frozenset(("COUNT", "SUM", "AVG", "MIN", "MAX"))
_GROUPED_PER_STEP = 16_384
_TOKENS_PER_STEP = 512
"""The tokens of an expression times the rows for which it is evaluated at once."""


class Batch(NamedTuple):
    """Some rows. Unless no step needs them, `ranks` are distinct and give the order of the rows where no SORTBY decides."""

    columns: dict[bytes, list[Any]]
    ranks: Sequence[Any]


Stream = Iterator[Batch | Deferred | None]


class ShardResult(Struct):
    """A shard's part of the merge step: its sorted `rows` and the `count` of its input rows, or its `groups`."""

    count: int = 0
    rows: list[tuple[Any, ...]] = []
    groups: dict[Any, list[list[Any]]] = {}


class AggregationTask(Struct, frozen=True):
    """Runs a plan up to its merge step, for the matches on one shard."""

    result_type: ClassVar[Any] = ShardResult

    query: PreparedQuery
    plan: Plan

    def run(self, shard: LocalShard, scope: KeyScope) -> Steps[ShardResult]:
        """Run FT.AGGREGATE on this shard's keys in `scope`, and return the partial groups or sorted rows for merging."""
        position, merge_step = self.plan.find_merge_step()
        if not position and isinstance(merge_step, Group) and self._groups_by_column(shard, merge_step):
            return ShardResult(groups=(yield from self._group_by_column(shard, scope, merge_step)))
        with closing(self._read_matches(shard, scope)) as matches:
            stream: Stream = matches
            for step in self.plan.steps[:position]:
                assert isinstance(step, Apply | Filter)
                stream = _evaluate(step, stream)
            if isinstance(merge_step, Group):
                grouper = yield from _fill_groups(merge_step, stream, self.plan.seed)
                return ShardResult(groups=(yield from grouper.take_states()))
            sorter, count = yield from _fill_sorter(merge_step, stream)
            return ShardResult(count, (yield from sorter.to_list()))

    def _groups_by_column(self, shard: LocalShard, step: Group) -> bool:
        """Return whether the GROUPBY `step` can take the fast path that groups documents directly in the index.

        It must group by one SORTABLE field with few values, and its reducers may only add up or compare indexed values.
        """
        index = shard.search.indexer and shard.search.indexer.find(self.query.options.index)
        sources = self.plan.sources
        if not index or len(step.names) != 1 or step.names[0] not in sources or len(step.reductions) > 8:
            return False
        column = index.columns.get(sources[step.names[0]].path)
        is_simple = all(each.function in _ORDERLESS_REDUCERS and each.source in (None, *sources) for each in step.reductions)
        return (
            column is not None
            and column.has_few_values
            and is_simple
            and all(each.origin is Origin.INDEX for each in sources.values())
        )

    def _group_by_column(self, shard: LocalShard, scope: KeyScope, step: Group) -> Steps[dict[Any, list[list[Any]]]]:
        """Run the GROUPBY `step` on one indexed field, and return the reducers' partial states for each group.

        The index splits the matches into groups, so no Python code runs for each row.
        """
        grouper, sources = Grouper(step, self.plan.seed), self.plan.sources
        inputs = {each.source: sources[each.source] for each in step.reductions if each.source is not None}

        def consume(matches: MatchBatch) -> None:
            """Split a batch of matching documents by the GROUPBY field, and feed each part to its group's reducers."""
            for key, group in matches.group_by(sources[step.names[0]].path).items():
                grouper.add_group(key, len(group), {name: _read_source(each, group) for name, each in inputs.items()})

        yield from select_documents(shard, self.query, scope, consume, _GROUPED_PER_STEP // (1 + len(inputs)))
        return (yield from grouper.take_states())

    def _read_matches(self, shard: LocalShard, scope: KeyScope) -> Generator[Batch | Deferred | None]:
        """Yield the documents in `scope` that match the query, as batches of the properties that the plan reads.

        In between, None or a `Deferred` is yielded where the query may pause or must wait.
        """
        batches: list[Batch] = []
        step = self.plan.find_merge_step()[1]
        needs_ranks = isinstance(step, Arrange) or any(each.function in RANKED_REDUCERS for each in step.reductions)

        def consume(matches: MatchBatch) -> None:
            """Copy the properties that the plan reads from `matches` into a batch, before the documents can change."""
            if ranks := matches.ranks if needs_ranks else range(len(matches)):
                batches.append(Batch({name: _read_source(each, matches) for name, each in self.plan.sources.items()}, ranks))

        with closing(select_documents(shard, self.query, scope, consume)) as selection:
            for awaited in selection:
                yield awaited
                yield from batches
                batches.clear()
        yield from batches


def _read_source(source: Source, matches: MatchBatch) -> list[Any]:
    """Return one property's value for each of `matches`. `source` says where to read it, such as the index or the key."""
    origin, path = source.origin, source.path
    if origin is Origin.INDEX:
        return matches.get_column(matches.schema.fields[path])
    if origin is Origin.FIELD:
        return matches.load(path, first_only=source.is_input)
    if origin is Origin.NUMERIC_FIELD:
        texts = matches.load(path, first_only=source.is_input)
        return [text if text is None or (number := parse_double(text)) is None else number for text in texts]
    if origin is Origin.ALL_FIELDS:
        return matches.load_all()
    if origin is Origin.DISTANCE:
        return list(matches.distances[path])
    return list(matches.keys if origin is Origin.KEY else matches.scores)


def _evaluate(step: Apply | Filter, stream: Stream) -> Stream:
    """Evaluate an APPLY or FILTER `step` on each row batch of `stream`, and yield the resulting batches."""
    expression = compile_expression(step.expression)
    yield None
    stride, formats, computed_bytes = max(1, _TOKENS_PER_STEP // expression.cost), b"format" in step.expression.lower(), 0
    for batch in stream:
        if not isinstance(batch, Batch):
            yield batch
            continue
        values: list[Any] = []
        positions = range(len(batch.ranks))
        for start in positions[::stride]:
            values += expression.evaluate_columns(batch.columns, step.loaded, positions[start : start + stride])
            if formats:
                computed_bytes += sum(len(value) for value in values[start:] if type(value) is bytes)
                if computed_bytes > COMPUTED_BYTES_MAX:
                    raise CommandError(f"APPLY is limited to {COMPUTED_BYTES_MAX} bytes of formatted strings")
            yield None
        if isinstance(step, Apply):
            yield Batch({**batch.columns, step.name: values}, batch.ranks)
        elif ranks := list(compress(batch.ranks, values)):
            yield Batch({name: list(compress(column, values)) for name, column in batch.columns.items()}, ranks)


def _fill_groups(step: Group, stream: Stream, seed: int) -> Steps[Grouper]:
    """Group the row batches of `stream` as the GROUPBY `step` asks, and return the `Grouper` that holds the groups."""
    grouper = Grouper(step, seed)
    for batch in stream:
        if isinstance(batch, Batch):
            yield from grouper.add(*batch)
        else:
            yield batch
    return grouper


def _fill_sorter(step: Arrange, stream: Stream) -> Steps[tuple[Sorter, int]]:
    """Sort the row batches of `stream` as the SORTBY and LIMIT `step` asks, and return (sorter, number of input rows).

    The sorter yields the rows up to the end of the LIMIT. Each is a tuple of its sort keys, its tie-breaking rank and its
    values.
    """
    sorter, count = Sorter(None if step.count is None else step.offset + step.count), 0
    for batch in stream:
        if not isinstance(batch, Batch):
            yield batch
            continue
        columns, ranks = batch
        pairs = [make_sort_columns(columns[key.name], key.is_descending, key.name in step.loaded) for key in step.keys]
        keys = [part for pair in pairs for part in pair]
        yield from sorter.add(zip(*keys, ranks, *[columns[name] for name in step.names], strict=True))
        count += len(ranks)
        check_row_count(sorter.size if step.count is None else min(sorter.size, step.offset + step.count))
        yield None
    return sorter, count


def _emit_rows(rows: Iterable[Row], names: list[bytes], offset: int = 0) -> Stream:
    """Convert `rows` to column batches and yield them, skipping the first `offset` rows.

    Only the last values of each row are kept: those of the properties `names`. None is yielded to allow a pause.
    """
    position = 0
    for batch in split_batches(rows):
        start, position = max(position, offset), position + len(batch)
        check_row_count(position)
        if start < position:
            columns = list(zip(*batch[start - position :], strict=True))
            yield Batch(
                dict(zip(names, map(list, columns[len(columns) - len(names) :]), strict=True)), range(start, position)
            )
        yield None


def finish_plan(plan: Plan, results: list[ShardResult]) -> Steps[tuple[int, list[Batch]]]:
    """Merge the `results` of the shards and run the remaining steps. Return the total and the rows.

    The total counts the rows that reach the last SORTBY or LIMIT, or, if none follows the last GROUPBY, the rows returned.
    """
    first, total = plan.find_merge_step()[0], None
    stream: Stream = iter(())
    for position, step in enumerate(plan.steps[first:]):
        if isinstance(step, Group):
            grouper = yield from _fill_groups(step, stream, plan.seed)
            for result in () if position else results:
                while result.groups:
                    grouper.merge(*result.groups.popitem())
                    yield None
            names = [*step.names, *(reduction.name for reduction in step.reductions)]
            stream, total = _emit_rows((yield from grouper.compute_rows()), names), None
        elif isinstance(step, Arrange):
            rows: Iterable[Row]
            if position:
                rows, count = yield from _fill_sorter(step, stream)
            else:
                rows, count = (
                    heapq.merge(*[drain(result.rows) for result in results]),
                    sum(result.count for result in results),
                )
            end = None if step.count is None else step.offset + step.count
            stream, total = _emit_rows(islice(rows, end), step.names, step.offset), None if step.is_nearest else count
        else:
            stream = _evaluate(step, stream)
    batches = []
    for batch in stream:
        if isinstance(batch, Batch):
            batches.append(batch)
        else:
            yield batch
    return sum(len(batch.ranks) for batch in batches) if total is None else total, batches
