"""Turn the tree of a query into operators on the tables of one index. No I/O."""

import math

from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.steps import Steps
from hashslot.node.search import plan, syntax
from hashslot.node.search.expansion import expand
from hashslot.node.search.index import SearchIndex
from hashslot.node.search.kernels import KERNEL_COST, TermTable
from hashslot.node.search.options import QueryOptions, show
from hashslot.node.search.plan import Operator
from hashslot.node.search.schema import FieldKind, SchemaField
from hashslot.node.search.text import STEM, SYNONYM, find_stem, fold_case
from hashslot.node.settings.config import Config
from hashslot.node.text.numbers import parse_double
from hashslot.node.types.geohash import Circle, GeoPoint

_RADIUS_MAX = 1e9
"""A finite radius that covers the Earth in every unit."""


def get_stop_words(index: SearchIndex, options: QueryOptions) -> frozenset[bytes]:
    """Return the words that a query ignores."""
    return frozenset() if options.keeps_stop_words else index.schema.stop_words


def parse_for_index(index: SearchIndex, options: QueryOptions) -> syntax.Clause:
    """Return the tree of a query on `index`. Raises: CommandError if it is malformed, or exceeds a limit."""
    return syntax.parse_query(options.query, options.dialect, options.params or {}, get_stop_words(index, options))


def expand_word(index: SearchIndex, options: QueryOptions, word: bytes, fields: tuple[bytes, ...] | None) -> list[bytes]:
    """Return the terms that the lower-case `word` of a query stands for in `fields`: itself, its stem and its synonyms."""
    terms, known = [word], index.schema.fields
    if options.is_verbatim:
        return terms
    if fields is None or any(name in known and b"NOSTEM" not in known[name].flags for name in fields):
        stem = find_stem(word, options.language or index.schema.language)
        terms += [STEM + stem] if stem == word else [STEM + stem, stem]
    return terms + [SYNONYM + group for group in index.definition.synonyms.get(word, ())]


def find_vector_field(index: SearchIndex, clause: syntax.VectorClause) -> SchemaField | None:
    """Return the field of `clause`, or None if it is no vector field. Raises: CommandError if the vector does not fit it."""
    field = index.schema.fields.get(clause.field)
    if field is None or field.vector is None:
        return None
    if len(clause.vector) != field.vector.size:
        raise CommandError(
            f"Error parsing vector similarity query: query vector blob size ({len(clause.vector)}) does not match index's "
            f"expected size ({field.vector.size})."
        )
    if clause.attributes and b"ef_runtime" in clause.attributes and not field.vector.links:
        raise CommandError("Error parsing vector similarity parameters: Invalid option")
    return field


class QueryPlanner:
    """Builds the operators of one query.

    Attributes:
        terms: The operators whose scores depend on a term's statistics.
        wildcards: The operators for `*`.
        yielded: The vector clauses that yield their distance.
        found_ranges: Operators to use for vector ranges instead of comparing all vectors, by the `id` of the clause.
    """

    def __init__(self, index: SearchIndex, options: QueryOptions, config: Config) -> None:
        """Create the planner that turns a parsed query on `index` into operators that evaluate it.

        `config` limits the number of terms that the query's prefixes and patterns may expand to.
        """
        self._index, self._options, self._expansions_left = index, options, config.search_max_prefix_expansions
        self._stop_words = get_stop_words(index, options)
        self._allowed_fields = None if options.in_fields is None else frozenset(options.in_fields)
        self._field_numbers: dict[tuple[bytes, ...] | None, bytes | None] = {}
        self.terms: list[plan.TermOperator] = []
        self.wildcards: list[plan.AllOperator] = []
        self.yielded: list[syntax.VectorClause] = []
        self.found_ranges: dict[int, Operator] = {}

    def plan_query(self, clause: syntax.Clause, is_knn_filter: bool = False) -> Steps[Operator]:
        """Return the tree of operators that evaluates the parsed query `clause` with its FILTER, GEOFILTER and INKEYS.

        A clause of only stop words matches nothing, unless `is_knn_filter` is set, in which case it matches everything.
        """
        index, options = self._index, self._options
        root = yield from self._plan(clause, 1.0)
        if root is None:
            root = plan.AllOperator(index.documents, 0.0) if is_knn_filter else plan.UnionOperator([])
        if not options.filters and options.in_keys is None:
            return root
        operands = [root]
        for name, items in options.filters or ():
            extra = syntax.parse_range(name, *items) if len(items) == 2 else syntax.parse_circle(name, items)
            operands.append(self._plan_field_clause(extra, 0.0))
            yield None
        if options.in_keys is not None:
            operands.append(plan.KeysOperator(index.documents, options.in_keys, lambda: index.version))
        return plan.IntersectOperator(operands)

    def _plan(self, clause: syntax.Clause, weight: float) -> Steps[Operator | None]:
        """Return the query plan operator that evaluates `clause`, with its scores multiplied by `weight`.

        Returns None if the clause has only stop words.
        """
        if clause.attributes and b"weight" in clause.attributes:
            weight = min(weight * (parse_double(clause.attributes[b"weight"]) or 0.0), 1e100)
        if isinstance(clause, syntax.Combination):
            return (yield from self._plan_combination(clause, weight))
        if isinstance(clause, syntax.TagClause):
            return (yield from self._plan_tags(clause, weight))
        if isinstance(clause, syntax.Word | syntax.Pattern | syntax.Phrase):
            return (yield from self._plan_text(clause, weight))
        if isinstance(clause, syntax.Everything):
            self.wildcards.append(plan.AllOperator(self._index.documents, weight))
            return self.wildcards[-1]
        return self._plan_field_clause(clause, weight)

    def _plan_combination(self, clause: syntax.Combination, weight: float) -> Steps[Operator | None]:
        """Return the query plan operator that evaluates `clause`: a union, intersection, negation or optional clause."""
        operands = []
        for position, each in enumerate(clause.operands, 1):
            if (operand := (yield from self._plan(each, weight))) is not None:
                operands.append(operand)
            if not position % 16:
                yield None
        if not operands:
            return None
        if clause.operator in ("NOT", "OPTIONAL"):
            return (plan.NotOperator if clause.operator == "NOT" else plan.OptionalOperator)(
                self._index.documents, operands[0]
            )
        if len(operands) == 1 or clause.operator == "UNION":
            return self._unite(operands)
        attributes, options = clause.attributes or {}, self._options
        slop = int(attributes.get(b"slop", options.slop))
        is_in_order = attributes[b"inorder"] == b"true" if b"inorder" in attributes else options.is_in_order
        intersection = plan.IntersectOperator(operands)
        if slop < 0 and not is_in_order:
            return intersection
        groups, text = [terms for operand in operands if (terms := operand.list_text_terms())], self._index.text
        fields = self._number_fields(clause.fields) or b""
        return plan.filter_in_python(
            intersection,
            lambda number: plan.are_near(
                [text.list_positions(number, terms, fields) for terms in groups], slop, is_in_order
            ),
            self.estimate_position_cost(groups),
        )

    def estimate_position_cost(self, groups: list[list[bytes]]) -> int:
        """Estimate the time to list the positions of each of the term `groups` in an average document, in units of 10 ns."""
        mean_length = self._measure_mean_length()
        return sum([plan.PYTHON_COST + (len(terms) + 8) * (mean_length // 8 + 8) * KERNEL_COST for terms in groups])

    def _measure_mean_length(self) -> int:
        """Return the average length of the documents."""
        return self._index.documents.total_length // (len(self._index.documents) or 1)

    def _unite(self, operands: list[Operator]) -> Operator:
        """Return a query plan operator that matches the documents that any of `operands` matches."""
        return operands[0] if len(operands) == 1 else plan.UnionOperator(operands, self._options.scorer == "DISMAX")

    def _find_field(self, name: bytes, kind: FieldKind) -> SchemaField | None:
        """Return the schema field `name` if it has the type `kind` and is searchable, and otherwise None."""
        field = self._index.schema.fields.get(name)
        return field if field is not None and field.kind is kind and field.is_searchable else None

    def _number_fields(self, names: tuple[bytes, ...] | None) -> bytes | None:
        """Convert the `names` of TEXT fields to field numbers, one per byte, leaving out fields that INFIELDS excludes.

        Returns b"" if neither `names` nor INFIELDS restricts the search, and None if no field is left.
        """
        allowed = self._allowed_fields
        if names is None and allowed is None:
            return b""
        if names not in self._field_numbers:
            wanted = [name for name in (allowed or () if names is None else names) if allowed is None or name in allowed]
            numbers = {field.number for name in wanted if (field := self._find_field(name, FieldKind.TEXT))}
            self._field_numbers[names] = bytes(sorted(numbers)) or None
        return self._field_numbers[names]

    def _match_terms(
        self, table: TermTable, field: bytes | None, terms: list[bytes], fields: bytes, weight: float
    ) -> list[Operator]:
        """Return a `TermOperator` for each of `terms`, which matches the documents that have that term in `table`.

        For tags, `field` is the TAG field. For text, it is None, and `fields` holds the numbers of the TEXT fields to
        search, or b"" for all.
        """
        operators = [plan.TermOperator(self._index.documents, table, field, term, fields, weight) for term in terms]
        self.terms += operators
        return [*operators]

    def _expand(
        self, table: TermTable, field: bytes | None, pattern: syntax.Pattern, fields: bytes, weight: float
    ) -> Steps[list[Operator]]:
        """Expand `pattern`, such as `hel*`, to the matching terms of `table`, and return a query plan operator for each."""
        if pattern.kind in ("PREFIX", "SUFFIX", "INFIX") and len(pattern.text) < self._options.prefix_length_min:
            return []
        ignores_case = field is None or b"CASESENSITIVE" not in self._index.schema.fields[field].flags
        terms = yield from expand(
            table, pattern, limit=self._expansions_left, is_text=field is None, ignores_case=ignores_case
        )
        if self._options.dialect == 1 or (field is None and pattern.kind == "WILDCARD"):
            terms = list(filter(None, terms))  # As in Redis, these do not match an empty value.
        self._expansions_left -= len(terms)
        operators = []
        for start in range(0, len(terms), 256):
            operators += self._match_terms(table, field, terms[start : start + 256], fields, weight)
            yield None
        return operators

    def _plan_text(self, clause: syntax.Word | syntax.Pattern | syntax.Phrase, weight: float) -> Steps[Operator | None]:
        """Return the query plan operator that searches TEXT fields for a word, a pattern or a phrase.

        Returns None if `clause` has only stop words.
        """
        table, fields = self._index.text, self._number_fields(clause.fields)
        if isinstance(clause, syntax.Pattern):
            return self._unite([] if fields is None else (yield from self._expand(table, None, clause, fields, weight)))
        written = [fold_case(clause.text)] if isinstance(clause, syntax.Word) else clause.words or [b""]
        if not (words := [word for word in written if word not in self._stop_words]):
            return None
        if fields is None:
            return plan.UnionOperator([])
        if words == [b""]:
            self._check_indexes_empty(
                [
                    field
                    for field in self._index.schema.fields.values()
                    if field.kind is FieldKind.TEXT and (clause.fields is None or field.name in clause.fields)
                ]
            )
        elif isinstance(clause, syntax.Word):
            terms = list(filter(table.count, expand_word(self._index, self._options, words[0], clause.fields)))
            return self._unite(self._match_terms(table, None, terms, fields, weight))
        operands = self._match_terms(table, None, words, fields, weight)
        if len(operands) == 1:
            return operands[0]
        return plan.FilterOperator(
            plan.IntersectOperator(operands),
            lambda found: table.keep_phrase(found, words, fields),
            (15 + self._measure_mean_length() // 10) * KERNEL_COST,
        )

    @staticmethod
    def _check_indexes_empty(fields: list[SchemaField]) -> None:
        """Raise CommandError unless one of `fields` can match an empty string."""
        if not any(b"INDEXEMPTY" in field.flags for field in fields):
            raise CommandError("Use `INDEXEMPTY` in field creation in order to index and query for empty strings")

    def _plan_tags(self, clause: syntax.TagClause, weight: float) -> Steps[Operator]:
        """Return the query plan operator that matches documents with any of the tags in `clause`, as in `@field:{a|b}`."""
        if (field := self._find_field(clause.field, FieldKind.TAG)) is None:
            return plan.UnionOperator([])
        table, operands = self._index.tags[field.name], []
        for position, tag in enumerate(clause.tags, 1):
            if isinstance(tag, syntax.Pattern):
                operands += yield from self._expand(table, field.name, tag, b"", weight)
            else:
                text = tag.text if b"CASESENSITIVE" in field.flags else fold_case(tag.text)
                if not text:
                    self._check_indexes_empty([field])
                operands += self._match_terms(table, field.name, [text], b"", weight)
            if not position % 256:
                yield None
        return self._unite(operands)

    def _plan_field_clause(self, clause: syntax.Clause, weight: float) -> Operator:
        """Return the query plan operator for a numeric range, geo radius, VECTOR_RANGE or `ismissing` clause."""
        index = self._index
        score = 0.0 if self._options.scorer in ("BM25STD", "BM25") else weight
        if isinstance(clause, syntax.RangeClause) and self._find_field(clause.field, FieldKind.NUMERIC):
            low = math.nextafter(clause.low, math.inf) if clause.excludes_low else clause.low
            high = math.nextafter(clause.high, -math.inf) if clause.excludes_high else clause.high
            if (clause.excludes_low and clause.low == math.inf) or (clause.excludes_high and clause.high == -math.inf):
                return plan.UnionOperator([])
            return plan.RangeOperator(index.numbers[clause.field], low, high, score)
        if isinstance(clause, syntax.GeoClause) and self._find_field(clause.field, FieldKind.GEO):
            circle = Circle(
                GeoPoint(clause.longitude, clause.latitude), min(clause.radius, _RADIUS_MAX), syntax.UNITS_M[clause.unit]
            )
            return plan.match_circle(index.numbers[clause.field], circle, score)
        if isinstance(clause, syntax.VectorClause) and find_vector_field(index, clause):
            if clause.distance_name is not None:
                self.yielded.append(clause)
            if id(clause) in self.found_ranges:
                return self.found_ranges[id(clause)]
            return plan.RadiusOperator(index.vectors[clause.field], clause.vector, clause.radius)
        if isinstance(clause, syntax.MissingClause):
            field = index.schema.fields.get(clause.field)
            if field is None or b"INDEXMISSING" not in field.flags:
                raise CommandError(f"'ismissing' requires field '{show(clause.field)}' to be defined with 'INDEXMISSING'")
            return plan.TermOperator(index.documents, index.missing, field.name, field.name, b"", weight)
        return plan.UnionOperator([])
