"""Turn a request into a plan, by deciding where each property that it names comes from. No I/O.

All properties of a match are read at once, wherever LOAD stands. A field of the schema needs no LOAD. It then comes from
the index if it is NUMERIC or SORTABLE, which is much faster, and is in lower case unless it is UNF.

From dialect 3 on, steps read the first value that a JSON path matches, but the reply has the array of all. Such an array
passes through the steps as a second property.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from hashslot.node.protocol.errors import CommandError
from hashslot.node.protocol.steps import Steps
from hashslot.node.queries.aggregation.plan import (
    ALL_FIELDS,
    ARRAY_OF,
    Apply,
    Arrange,
    Filter,
    Group,
    Origin,
    Plan,
    Reduction,
    SortKey,
    Source,
)
from hashslot.node.queries.aggregation.request import AggregateRequest, Load
from hashslot.node.queries.search.selection import PreparedQuery
from hashslot.node.search.expressions import compile_expression
from hashslot.node.search.schema import FieldKind, Schema
from hashslot.node.search.values import describe

SCORE_PROPERTY, KEY_PROPERTY = b"__score", b"__key"
SOURCES_MAX = 1024


def build_plan(request: AggregateRequest, schema: Schema, query: PreparedQuery, seed: int) -> Steps[Plan]:
    """Return the execution plan for the FT.AGGREGATE `request`. The plan reuses and modifies the request's steps.

    Raises: CommandError if an expression is malformed, or a step needs a property that its rows lack.
    """
    planner = _Planner(request, schema, query)
    for step in request.steps:
        planner.add_step(step)
        yield None
    return planner.finish(seed)


class _Planner:
    """Follows the properties of the rows from step to step."""

    def __init__(self, request: AggregateRequest, schema: Schema, query: PreparedQuery) -> None:
        """Begin the plan of an FT.AGGREGATE `request`. Its first properties are any vector distances and scores."""
        self._fields = schema.fields
        self._returns_arrays = schema.on_json and query.options.dialect >= 3
        self._paths = {name: path for step in request.steps if isinstance(step, Load) for name, path in step.paths.items()}
        self._yielded = dict.fromkeys(query.distance_names, Origin.DISTANCE)
        if request.adds_scores:
            self._yielded[SCORE_PROPERTY] = Origin.SCORE
        self._sources = {name: Source(origin, name) for name, origin in self._yielded.items()}
        self._is_loaded = dict.fromkeys(self._sources, True)
        """The current properties in the order of the reply, and whether each has the values of its source."""
        self._steps: list[Apply | Filter | Arrange | Group] = []
        self._is_grouped = False
        if query.nearest_count is not None:
            self._steps.append(Arrange([SortKey(query.distance_names[0])], 0, query.nearest_count, is_nearest=True))

    def add_step(self, step: Load | Apply | Filter | Arrange | Group) -> None:
        """Add one FT.AGGREGATE `step` to the plan, and arrange to load the properties that it reads.

        Raises: CommandError if a property is unavailable, or LOAD follows GROUPBY.
        """
        if isinstance(step, Load):
            if self._is_grouped:
                raise CommandError("LOAD cannot be applied after projectors or reducers")
            self._require(step.paths, "")
            return
        self._steps.append(step)
        if isinstance(step, Arrange):
            step.loaded = self._require([key.name for key in step.keys], "Property `{}` not loaded nor in schema")
            step.names = list(self._is_loaded)
        elif isinstance(step, Group):
            inputs = [each.source for each in step.reductions if each.source is not None]
            inputs += [each.order.name for each in step.reductions if each.order is not None]
            step.loaded = self._require(step.names, "No such property `{}`")
            step.loaded |= self._require(inputs, "Property `{}` not present in document or pipeline")
            self._keep_arrays(step)
            self._is_loaded = dict.fromkeys([*step.names, *(each.name for each in step.reductions)], False)
            self._is_grouped = True
        else:
            names = compile_expression(step.expression).names
            step.loaded = self._require(names, "Property `{}` not loaded nor in pipeline")
            if isinstance(step, Apply):
                self._is_loaded[step.name] = False
                self._is_loaded.pop(ARRAY_OF + step.name, None)

    def _require_array(self, name: bytes) -> bool:
        """Return whether the reply shows the property `name` as a JSON array, and arrange to load that array if so."""
        if not self._returns_arrays:
            return False
        source = self._sources[name] if self._is_loaded[name] else None
        if source and source.is_input and source.origin in (Origin.INDEX, Origin.FIELD, Origin.NUMERIC_FIELD):
            self._sources[ARRAY_OF + name], self._is_loaded[ARRAY_OF + name] = Source(Origin.FIELD, source.path), True
        return ARRAY_OF + name in self._is_loaded

    def _keep_arrays(self, step: Group) -> None:
        """Add hidden reducers to the GROUPBY `step`, so that properties shown as JSON arrays keep that form.

        This applies to the results of FIRST_VALUE, and to the group's keys, which get the arrays of the group's first row.
        """
        for each in [Reduction("FIRST_VALUE", name, name) for name in step.names] + step.reductions:
            if each.function == "FIRST_VALUE" and each.source is not None and self._require_array(each.source):
                step.reductions.append(replace(each, name=ARRAY_OF + each.name, source=ARRAY_OF + each.source))

    def _require(self, names: Iterable[bytes], error: str) -> frozenset[bytes]:
        """Make the properties `names` available to the next step, by loading the ones that the rows lack.

        Returns the names whose values come straight from the documents, and were not computed by a step.

        Raises: CommandError with the text `error` for a property that has no source. LOAD, which has none, passes "".
        """
        for name in names:
            source = self._find_source(name) if not self._is_grouped and (name != ALL_FIELDS or not error) else None
            if source is None and (name not in self._is_loaded or name == ALL_FIELDS):
                raise CommandError(error.format(describe(name)))
            if source is not None and name not in self._is_loaded:
                self._sources[name], self._is_loaded[name] = source, True
            if error and self._is_loaded[name]:
                self._sources[name].is_input = True
        if len(self._sources) > SOURCES_MAX:
            raise CommandError(f"FT.AGGREGATE is limited to {SOURCES_MAX} loaded properties")
        return frozenset(name for name in names if self._is_loaded[name])

    def _find_source(self, name: bytes) -> Source | None:
        """Return the source of the property `name`, or None if it is neither loaded nor in the schema."""
        path = self._paths.get(name, name)
        field = self._fields.get(path)
        is_numeric = field is not None and field.kind is FieldKind.NUMERIC
        if name == ALL_FIELDS:
            return Source(Origin.ALL_FIELDS, path)
        if path in self._yielded:
            return Source(self._yielded[path], path)
        if name not in self._paths and field is not None:
            return Source(Origin.INDEX if is_numeric or field.is_sortable else Origin.FIELD, path)
        if name not in self._paths and ALL_FIELDS not in self._paths:
            return None
        return Source(Origin.KEY if path == KEY_PROPERTY else Origin.NUMERIC_FIELD if is_numeric else Origin.FIELD, path)

    def finish(self, seed: int) -> Plan:
        """Return the plan of the steps added so far."""
        for name in list(self._is_loaded):
            self._require_array(name)
        if not any(isinstance(step, Arrange | Group) for step in self._steps):
            self.add_step(Arrange())
        for step in self._steps:
            if isinstance(step, Group):
                break
            if isinstance(step, Arrange):  # It must also pass on what only later steps have asked for.
                step.names = list(dict.fromkeys([*step.names, *self._sources]))
        loaded = frozenset(name for name, is_loaded in self._is_loaded.items() if is_loaded)
        return Plan(self._sources, self._steps, list(self._is_loaded), loaded, seed)
