"""Find the documents of one shard that match a query, in slices. No I/O.

The document numbers are divided into windows, each of which takes less than a millisecond. A document keeps its number
while it exists, so one that does not change during a query is seen exactly once. Matches that are kept while a query is
suspended are evaluated again if the index has changed.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Any, ClassVar

from msgspec import Struct

from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.gathering import gather
from hashslot.node.queries.local_shard import LocalShard
from hashslot.node.queries.search.loading_budget import BatchTooLarge, LoadingBudget
from hashslot.node.queries.search.nearest import NearestSearch
from hashslot.node.queries.search.rows import BATCH_SIZE
from hashslot.node.queries.tasks import KeyScope, ShardTask, TaskPostponed, TaskRestarted
from hashslot.node.search import plan, scoring, syntax
from hashslot.node.search.documents import Document, JsonDocument, load_all_fields, open_document
from hashslot.node.search.graph_search import find_ranges
from hashslot.node.search.index import SearchIndex
from hashslot.node.search.indexer import Accepts
from hashslot.node.search.kernels import KERNEL_COST, Matches, TermTable
from hashslot.node.search.options import QueryOptions, show
from hashslot.node.search.planner import QueryPlanner, find_vector_field, parse_for_index
from hashslot.node.search.schema import FieldKind, SchemaField
from hashslot.node.search.scoring import TermStatistics
from hashslot.node.search.tables import Domain
from hashslot.node.settings.config import Config

_WINDOW_COST = 100_000
_NEGLIGIBLE_BYTES = 64
REDEFINED = "TRYAGAIN The index was rebuilt while the query was running"


class PreparedQuery(Struct, dict=True):
    """A valid query, with what its shards must agree on.

    Attributes:
        statistics: Those of the whole cluster; None if a shard's own are those of all documents, or none are needed.
        nearest_count: The k of a KNN clause.
        fingerprint: That of the index for which the query was authorized and planned.
        read_fields: The fields that are sorted by or loaded.
    """

    options: QueryOptions
    needs_scores: bool
    ties_by_key: bool
    nearest_count: int | None = None
    distance_names: list[bytes] = []
    statistics: TermStatistics | None = None
    fingerprint: bytes = b""
    read_fields: list[bytes] = []

    def get_tree(self, index: SearchIndex) -> syntax.Clause:
        """Return the parsed query. It is parsed once on each node."""
        if (tree := self.__dict__.get("tree")) is None:
            tree = self.__dict__["tree"] = parse_for_index(index, self.options)
        return tree

    def names_any(self, index: SearchIndex, fields: set[bytes]) -> bool:
        """Return whether the query on `index`, or one of its options, may refer to any of the schema `fields`."""
        options = self.options
        named = [*self.read_fields, *(options.in_fields or ()), *[name for name, _ in options.filters or ()]]
        return not (fields.isdisjoint(named) and fields.isdisjoint(_iterate_fields(self.get_tree(index))))


def _iterate_fields(clause: syntax.Clause) -> Iterator[bytes]:
    """Yield the fields that `clause` and its operands name."""
    yield from clause.fields or ()
    if (field := getattr(clause, "field", None)) is not None:
        yield field
    if isinstance(clause, syntax.Combination):
        for operand in clause.operands:
            yield from _iterate_fields(operand)
    elif isinstance(clause, syntax.VectorClause) and clause.filter is not None:
        yield from _iterate_fields(clause.filter)


def _wait_for_index(
    shard: LocalShard, prepared: PreparedQuery, scope: KeyScope, accepts: Accepts | None
) -> Steps[tuple[SearchIndex, Accepts]]:
    """Wait until the index of the query `prepared` is up to date, and return it with the effective `accepts`.

    `accepts` says whether an older or incomplete index may answer during a rebuild. By default the older index may, if it
    has all the fields that the query names.

    Raises: CommandError if the index has been dropped. TaskPostponed instead of a long wait, if `scope` allows that.
    """
    indexer, name = shard.search.indexer, prepared.options.index
    if indexer is None or (latest := indexer.find(name)) is None:
        raise CommandError(f"{show(name)}: no such index")
    check_definition(latest, prepared.fingerprint)
    if accepts is None:
        previous = indexer.get_previous(latest)
        lacks_field = previous is not None and prepared.names_any(
            latest, latest.schema.fields.keys() - previous.schema.fields
        )
        accepts = Accepts.LATEST if lacks_field else Accepts.PREVIOUS
    if (index := indexer.find_current(name, accepts)) is None:
        if scope.may_postpone and indexer.has_long_scan(latest) and indexer.choose_served(latest, accepts) is None:
            raise TaskPostponed
        index = yield from shard.memory.run_uncharged(indexer.catch_up(name, accepts))
        if index is None or indexer.find(name) is not latest:
            raise TaskRestarted
    return index, accepts


def check_definition(index: SearchIndex, fingerprint: bytes) -> None:
    """Raise CommandError (TRYAGAIN) if `index` has been redefined since a query began, other than by extending it.

    `fingerprint` identifies the definition with which the query began.
    """
    if fingerprint and fingerprint not in index.fingerprints:
        raise CommandError(REDEFINED)


def gather_from_index[T](shard: LocalShard, index: SearchIndex, task: ShardTask[T]) -> Steps[list[T]]:
    """Run `task` on each shard that `index` covers, and return the results.

    Raises: CommandError if `gather` fails, or if the index has been redefined meanwhile.
    """
    results = yield from gather(shard, task, index.only_slot)
    if shard.search.indexer is not None and (current := shard.search.indexer.find(index.name)) is not None:
        check_definition(current, index.fingerprint)
    return results


def prepare_query(
    shard: LocalShard, index: SearchIndex, options: QueryOptions, needs_scores: bool, read_fields: Iterable[bytes] = ()
) -> Steps[PreparedQuery]:
    """Parse a query and, if it `needs_scores`, collect its statistics from all shards.

    Raises: CommandError if it is invalid.
    """
    options.index = index.name
    prepared = PreparedQuery(
        options, needs_scores, shard.core.clustered or shard.core.config.search_ties_by_key, fingerprint=index.fingerprint
    )
    prepared.read_fields, tree = [*read_fields], prepared.get_tree(index)
    if isinstance(tree, syntax.VectorClause) and tree.filter is not None:
        prepared.nearest_count = tree.count
    if options.params:
        prepared.distance_names = names = syntax.list_distance_names(tree)
        for position, name in enumerate(names):
            if name in index.schema.fields or name in names[:position]:
                where = "already exists in schema" if name in index.schema.fields else "specified more than once"
                raise CommandError(f"Property `{show(name)}` {where}")
    index.uses += 1
    if needs_scores and shard.core.clustered and options.scorer not in ("DISMAX", "DOCSCORE"):
        prepared.statistics = scoring.add_statistics((yield from gather_from_index(shard, index, StatisticsTask(prepared))))
    return prepared


class StatisticsTask(Struct):
    """Counts a shard's documents, and those with each term of a query."""

    result_type: ClassVar[Any] = TermStatistics

    prepared: PreparedQuery

    def run(self, shard: LocalShard, scope: KeyScope) -> Steps[TermStatistics]:
        """Return the document and term counts in `scope` from which the query's cluster-wide scores are computed."""
        selection = yield from Selection.start(shard, self.prepared, scope, is_scored=False, uses_graph=False)
        return (yield from selection.collect_statistics())


def select_documents(
    shard: LocalShard,
    prepared: PreparedQuery,
    scope: KeyScope,
    consume: Callable[[MatchBatch], None],
    size: int = BATCH_SIZE,
) -> Steps[int]:
    """Pass the documents in `scope` that match a query to `consume`, `size` at a time, and return how many there were."""
    selection = yield from Selection.start(shard, prepared, scope, is_scored=prepared.needs_scores)
    return (yield from selection.visit_batches(consume, size))


class Selection:
    """One query on the keys of one shard. `planner` knows its terms."""

    def __init__(
        self,
        shard: LocalShard,
        index: SearchIndex,
        prepared: PreparedQuery,
        scope: KeyScope,
        is_scored: bool,
        accepts: Accepts,
    ) -> None:
        """Create the object that finds this shard's documents in `index` that match the query `prepared`.

        The query is not planned yet, so callers should use `Selection.start` instead.
        """
        indexer = shard.search.indexer
        assert indexer is not None
        self._indexer, self._context, self._scope, self._is_scored = indexer, shard.core.context, scope, is_scored
        self.index, self.prepared, self._memory = index, prepared, shard.memory
        self._accepts, self.budget = accepts, LoadingBudget()
        self.planner = QueryPlanner(index, prepared.options, shard.core.config)
        self._root: plan.Operator
        self._nearest: syntax.VectorClause | None = None
        self._spread_groups: list[list[bytes]] = []
        self._excluded = (
            plan.KeysOperator(index.documents, list(scope.excluded), lambda: index.version) if scope.excluded else None
        )

    @staticmethod
    def start(
        shard: LocalShard,
        prepared: PreparedQuery,
        scope: KeyScope,
        *,
        is_scored: bool,
        accepts: Accepts | None = None,
        uses_graph: bool = True,
    ) -> Steps[Selection]:
        """Wait until the index is up to date, plan the query `prepared`, and return a `Selection` of its matches.

        With `uses_graph`, vector ranges may be evaluated on the HNSW graph instead of by a scan.
        """
        index, accepts = yield from _wait_for_index(shard, prepared, scope, accepts)
        self, tree = Selection(shard, index, prepared, scope, is_scored, accepts), prepared.get_tree(index)
        if isinstance(tree, syntax.VectorClause) and tree.filter is not None:
            self._nearest = tree if find_vector_field(index, tree) else None
            if self._nearest is not None:
                self.planner.yielded.append(tree)
            tree = tree.filter if self._nearest else syntax.Combination("UNION", [])
        self._root = yield from self.planner.plan_query(tree, is_knn_filter=self._nearest is not None)
        if uses_graph and index.vectors and prepared.options.params and prepared.options.in_keys is None:
            yield from self._plan_ranges(tree, shard.core.config)
        if is_scored:
            yield from self._choose_scoring()
        if self._is_behind():
            yield from self._catch_up()
        return self

    def _plan_ranges(self, tree: syntax.Clause, config: Config) -> Steps[None]:
        """Evaluate the VECTOR_RANGE clauses of the query `tree` on HNSW graphs where suitable, then plan the query again.

        The best order of evaluation depends on their results. The plan is kept if no graph was used.
        """
        if found := (yield from find_ranges(self.index, tree, self._root.total_cost, self.pause)):
            yielded, self.planner = self.planner.yielded, QueryPlanner(self.index, self.prepared.options, config)
            self.planner.found_ranges = found
            self._root = yield from self.planner.plan_query(tree, is_knn_filter=self._nearest is not None)
            self.planner.yielded = yielded

    def _choose_scoring(self) -> Steps[None]:
        """Set the scoring coefficients of each query term, from cluster-wide statistics if available, or else local ones.

        Also add the penalty for words that are far apart, if the scorer has one.
        """
        scorer, shared, documents = self.prepared.options.scorer, self.prepared.statistics, self.index.documents
        statistics = shared or TermStatistics(len(documents), documents.total_length, {})
        for position, term in enumerate(self.planner.terms, 1):
            count = term.count if shared is None else shared.counts.get((term.field, term.term), 0)
            term.scoring = scoring.choose_scoring(scorer, term.weight, count, statistics)
            if not position % 256:
                yield None
        for wildcard in self.planner.wildcards:
            wildcard.scoring = scoring.choose_scoring(scorer, wildcard.weight, None, statistics)
        top = self._root.operand if isinstance(self._root, plan.FilterOperator) else self._root
        if scorer in scoring.PENALIZES_SPREAD and isinstance(top, plan.IntersectOperator | plan.UnionOperator):
            is_union = isinstance(top, plan.UnionOperator)
            groups = [operand.list_text_terms() for operand in top.operands]
            if len(groups) > 1 and (any(groups) or not is_union):
                self._spread_groups = groups
                self._root = plan.FilterOperator(
                    self._root,
                    lambda found: self._penalize_spread(found, is_union),
                    self.planner.estimate_position_cost(groups),
                )

    def _penalize_spread(self, matches: Matches, ignores_absent: bool) -> Matches:
        """Divide each document's score by a measure of how far apart the query's words are in it, and return `matches`."""
        text, scores = self.index.text, []
        for number, score in zip(matches.list_numbers(), matches.list_scores(), strict=True):
            positions = [text.list_positions(number, terms, b"") for terms in self._spread_groups]
            scores.append(score / plan.measure_spread([each for each in positions if each or not ignores_absent]))
        matches.set_scores(scores)
        return matches

    # Windows ----------------------------------------------------------------------------------------------------------

    def _is_behind(self) -> bool:
        """Return whether the index lacks a change of the keys, or has been dropped or replaced."""
        return self._indexer.find_current(self.index.name, self._accepts) is not self.index

    def _catch_up(self) -> Steps[None]:
        """Wait until the query's index reflects all changes to the keys.

        Raises: TaskRestarted if the index has been replaced by one with an extended definition. CommandError if it has been
        dropped or otherwise replaced.
        """
        current = yield from self._memory.run_uncharged(self._indexer.catch_up(self.index.name, self._accepts))
        if current is not self.index:
            own = self.index.fingerprint
            is_extended = current is not None and own != current.fingerprint and own in current.fingerprints
            raise TaskRestarted if is_extended else CommandError(REDEFINED)

    def measure_progress(self) -> float:
        """Return the progress of building the newest version of the query's index, as the fraction of keys scanned."""
        return self._indexer.measure_progress(self._indexer.indexes[self.index.name])

    def pause(self) -> Steps[None]:
        """Let the query be suspended, and then wait until the index is current again."""
        yield None
        if self._is_behind():
            yield from self._catch_up()

    def split_windows(self, total_cost: int, cost: int) -> Iterator[range]:
        """Split the document numbers into ranges that are each small enough to evaluate without a pause.

        `total_cost` is the estimated cost of all the work, and `cost` the highest cost of one document.
        """
        end = self.index.documents.end
        width = end
        if total_cost > _WINDOW_COST:
            width = min(
                end * _WINDOW_COST // total_cost, max(4 * _WINDOW_COST // cost, end * _WINDOW_COST // (8 * total_cost))
            )
        return (range(start, min(end, start + max(1, width))) for start in range(0, end, max(1, width)))

    def _keep_scope(self, matches: Matches) -> Matches:
        """Return those of `matches` that are in this node's share of the query: in its slots, and not excluded by key."""
        if self._scope.slots is not None:
            matches = self.index.documents.keep_slots(matches, self._scope.slots)
        return matches if self._excluded is None else matches.subtract(self._excluded.match(matches))

    def evaluate(self, within: Domain) -> Matches:
        """Return the documents in `within` that match the query, with their final scores. KNN is not applied."""
        matches, scorer = self._keep_scope(self._root.match(within)), self.prepared.options.scorer
        if self._is_scored and scorer in scoring.DIVISORS and (scorer != "BM25STD" or self.index.has_document_scores):
            if scorer == "DOCSCORE":
                matches.fill_scores(1.0)
            self.index.documents.weigh_scores(matches, scoring.DIVISORS[scorer])
        return matches

    def match_at_once(self) -> Matches | None:
        """Return all documents that match the query, or None if finding them is too slow to do without a pause.

        A KNN clause is not applied.
        """
        root = self._root
        return self.evaluate(range(self.index.documents.end)) if root.total_cost + root.count <= _WINDOW_COST else None

    def visit(self, consume: Callable[[Matches], Steps[None] | None], size: int, extra_cost: int = 0) -> Steps[int]:
        """Pass all matches to `consume`, at most `size` at a time, and return their number. KNN is not applied.

        `consume` costs `extra_cost` for each. It may return steps, which are run before the next call.
        """
        root, total, is_first = self._root, 0, True
        for window in self.split_windows(root.total_cost + root.count * extra_cost, root.cost + extra_cost):
            if not is_first:
                yield from self.pause()
            total += yield from self.visit_matches(self.evaluate(window), consume, size)
            is_first = False
        return total

    def visit_matches(self, matches: Matches, consume: Callable[[Matches], Steps[None] | None], size: int) -> Steps[int]:
        """Pass `matches` to `consume` in batches of at most `size`, with pauses, and return how many were passed.

        Large documents make the batches smaller. If the index changes meanwhile, the remaining matches are checked again.
        """
        version, start, total = self.index.version, 0, 0
        while start < len(matches):
            count = self.budget.begin_batch(min(size, len(matches) - start))
            part = matches if count == len(matches) else matches.slice(start, start + count)
            part = part if version == self.index.version else self.evaluate(part)
            try:
                if part and (steps := consume(part)) is not None:
                    yield from steps
                start, total = start + count, total + len(part)
            except BatchTooLarge:
                pass
            if start < len(matches):
                yield from self.pause()
        return total

    def visit_keys(self, keys: list[bytes], consume: Callable[[MatchBatch], None], size: int = BATCH_SIZE) -> Steps[int]:
        """Pass those of `keys` that still match to `consume`, in batches of `size`, and return their number."""
        start, total, is_first = 0, 0, True
        while start < len(keys):
            if not is_first or self._is_behind():
                yield from self.pause()
            count, is_first = self.budget.begin_batch(min(size, len(keys) - start)), False
            try:
                if matches := self.evaluate(plan.find_documents(self.index.documents, keys[start : start + count])):
                    consume(MatchBatch(self, matches))
                start, total = start + count, total + len(matches)
            except BatchTooLarge:
                pass
        return total

    def visit_batches(self, consume: Callable[[MatchBatch], None], size: int = BATCH_SIZE) -> Steps[int]:
        """Pass the documents that match the query to `consume` in batches, and return their number.

        If the query has a KNN clause, only the nearest neighbours are passed.
        """
        if self._nearest is None:
            return (yield from self.visit(lambda matches: consume(MatchBatch(self, matches)), size))
        was_scored, self._is_scored = self._is_scored, False
        keys = yield from NearestSearch(self, self._nearest, self._root, self.prepared.ties_by_key).find_keys()
        self._is_scored = was_scored
        return (yield from self.visit_keys(keys, consume, min(size, BATCH_SIZE)))

    # Statistics -------------------------------------------------------------------------------------------------------

    def collect_statistics(self) -> Steps[TermStatistics]:
        """Return the statistics for relevance scores: document count, total length, and documents with each query term.

        Only the documents in this shard's share of the query are counted.
        """
        documents, terms = self.index.documents, {(term.field, term.term): term for term in self.planner.terms}
        if self._scope.slots is None and self._excluded is None:
            return TermStatistics(
                len(documents), documents.total_length, {key: term.table.count(term.term) for key, term in terms.items()}
            )
        total = TermStatistics(0, 0, dict.fromkeys(terms, 0))
        everything = plan.UnionOperator([plan.AllOperator(documents, 1.0), *terms.values()])
        for window in self.split_windows(everything.total_cost, everything.cost):
            own = self._keep_scope(documents.match_all(window, None))
            total.document_count += len(own)
            total.total_length += documents.sum_lengths(own)
            for key, term in terms.items():
                total.counts[key] += len(term.table.match(term.term, b"", own, None, documents))
            yield from self.pause()
        return total

    def has_term(self, table: TermTable, term: bytes) -> Steps[bool]:
        """Return whether the inverted index `table` lists `term` for any document in this shard's share of the query."""
        if self._scope.slots is None and self._excluded is None:
            return table.count(term) > 0
        for window in self.split_windows(table.count(term) * KERNEL_COST, KERNEL_COST):
            if self._keep_scope(table.match(term, b"", window, None, self.index.documents)):
                return True
            yield from self.pause()
        return False

    def load_all(self, keys: list[bytes]) -> list[list[bytes]]:
        """Return the names and values of all fields of each of `keys`."""
        cutoff_ms, as_array = self._context.expired_until_ms, self.prepared.options.dialect >= 3
        documents, spend = [], self.budget.spend
        for found in map(self._indexer.database.data.peek, keys):
            documents.append(fields := load_all_fields(found[0], cutoff_ms, as_array))
            spend(len(b"".join(fields)))  # For ordinary documents, this is faster than adding the lengths.
        return documents

    def open_documents(self, keys: list[bytes]) -> list[Document | None]:
        """Return for each of `keys` an object that reads its hash or JSON fields, or None if it holds no such document."""
        peek, on_json, cutoff_ms = (
            self._indexer.database.data.peek,
            self.index.schema.on_json,
            self._context.expired_until_ms,
        )
        documents = []
        for key in keys:  # The native engine copies a JSON document's text, so each counts before the next is opened.
            documents.append(document := open_document(peek(key)[0], on_json, cutoff_ms))
            if type(document) is JsonDocument:
                self.budget.spend(document.access_bytes)
        return documents


class MatchBatch:
    """Some matches of a query. It is valid only until the query is suspended.

    Its lists have one element for each document. `ranks` order ties as a single server does. Loading from the keys
    may raise `BatchTooLarge`.
    """

    __slots__ = ("_documents", "_keys", "_selection", "matches", "schema")

    def __init__(self, selection: Selection, matches: Matches) -> None:
        """Create a batch that gives access to the keys, scores and fields of `matches`, which `selection` has found."""
        self._selection, self.matches, self.schema = selection, matches, selection.index.schema
        self._keys: list[bytes] | None = None
        self._documents: list[Document | None] | None = None

    def __len__(self) -> int:
        return len(self.matches)

    @property
    def keys(self) -> list[bytes]:
        """The keys of the matching documents in this batch."""
        if self._keys is None:
            self._keys = self._selection.index.documents.list_keys(self.matches)
        return self._keys

    @property
    def scores(self) -> list[float]:
        """The scores, which are meaningful only if the query was prepared with `needs_scores`."""
        return self.matches.list_scores()

    @property
    def ranks(self) -> list[Any]:
        """The values that break ties between these matches: their keys in a cluster, and otherwise their write order."""
        return (
            self.keys
            if self._selection.prepared.ties_by_key
            else self._selection.index.documents.list_sequences(self.matches)
        )

    @property
    def distances(self) -> dict[bytes, list[float | None]]:
        """The vector distances of this batch's documents: a list for each name under which the query yields a distance.

        A document outside the radius of a VECTOR_RANGE clause has None.
        """
        selection, numbers = self._selection, self.matches.list_numbers()
        found: dict[bytes, list[float | None]] = {name: [None] * len(numbers) for name in selection.prepared.distance_names}
        for clause in selection.planner.yielded:
            measured = selection.index.vectors[clause.field].measure(clause.vector, self.matches)
            if clause.filter is None:
                measured = measured.keep_up_to(clause.radius)
            by_number = dict(zip(measured.list_numbers(), measured.list_scores(), strict=True))
            found[clause.distance_name or b""] = list(map(by_number.get, numbers))
        return found

    def get_column(self, field: SchemaField) -> list[Any]:
        """Return the values of a NUMERIC or SORTABLE `field` from the index: floats or bytes, and None where missing."""
        index = self._selection.index
        if field.kind is FieldKind.NUMERIC:
            return index.numbers[field.name].list_first(self.matches)
        return self.matches.take(index.columns[field.name].pages)

    def group_by(self, name: bytes) -> dict[bytes | None, MatchBatch]:
        """Return the documents that have each value of the SORTABLE field `name`, which is not NUMERIC."""
        groups = self.matches.group_by(self._selection.index.columns[name].pages)
        return {value: MatchBatch(self._selection, matches) for value, matches in groups.items()}

    def _get_documents(self) -> list[Document | None]:
        """Return for each key of this batch an object that reads its hash or JSON fields. The list is cached."""
        if self._documents is None:
            self._documents = self._selection.open_documents(self.keys)
        return self._documents

    def load(self, name: bytes, *, first_only: bool = False) -> list[bytes | None]:
        """Read the field `name` from each document of this batch, not from the index, and return the values.

        `name` is a field of the schema, a hash field, a JSONPath or `__key`.

        From dialect 3 on, a JSON value is the array of all that the path matches, unless `first_only` is set.
        """
        if name == b"__key" and name not in self.schema.fields:
            return [*self.keys]
        path = self.schema.fields[name].path if name in self.schema.fields else name
        as_array = self._selection.prepared.options.dialect >= 3 and not first_only
        values, spend = [], self._selection.budget.spend
        for document in self._get_documents():
            values.append(value := None if document is None else document.load(path, as_array))
            if value is not None and len(value) > _NEGLIGIBLE_BYTES:
                spend(len(value))
        return values

    def load_all(self) -> list[list[bytes]]:
        """Return the names and values of all fields, alternating. A JSON document is the one field `$`."""
        return self._selection.load_all(self.keys)
