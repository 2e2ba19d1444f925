"""The plan of an aggregation: where each property comes from, and the steps that the rows pass through. No I/O.

A plan is sent to the shards, so it consists of `Struct`s and holds expressions as text.
"""

from enum import Enum

from msgspec import Struct

ROWS_MAX = 1_000_000
"""The most rows or groups that a step may hold."""
ALL_FIELDS = b""
"""The name of the column of `LOAD *`. Each of its values is a flat list of field names and values."""
ARRAY_OF = b"\0array of "
"""With the name of a property, the name of a later column that replaces its values in the reply."""


class Origin(Enum):
    """Where the values of a property come from."""

    KEY = "key"
    SCORE = "score"
    DISTANCE = "distance"
    INDEX = "index"
    FIELD = "field"
    NUMERIC_FIELD = "numeric field"
    ALL_FIELDS = "all fields"


class Source(Struct):
    """A property that is read for each match. `path` is its name in the query, the schema or the document.

    If it `is_input` of a step, a JSON path gives its first value even in the dialects that return an array of all.
    """

    origin: Origin
    path: bytes
    is_input: bool = False


class Step(Struct, tag=True, kw_only=True):
    """A step of the pipeline. `loaded` names those of its inputs that come from a `Source`, where None means missing."""

    loaded: frozenset[bytes] = frozenset()


class Apply(Step):
    """Computes the property `name`."""

    expression: bytes
    name: bytes


class Filter(Step):
    """Drops the rows for which `expression` is false."""

    expression: bytes


class SortKey(Struct, frozen=True):
    """A property to sort by."""

    name: bytes
    is_descending: bool = False


class Arrange(Step):
    """SORTBY and LIMIT. Rows with equal `keys` keep their order. `names` are the properties of the rows."""

    keys: list[SortKey] = []
    offset: int = 0
    count: int | None = None
    names: list[bytes] = []
    is_nearest: bool = False
    """Whether it is no step of the request, but selects the nearest rows of a KNN query among those of all shards."""


class Reduction(Struct, frozen=True):
    """A REDUCE clause, which computes the property `name` from the property `source`.

    `parameter` is the quantile or the size of the sample, and `order` is the BY clause of FIRST_VALUE.
    """

    function: str
    name: bytes
    source: bytes | None = None
    parameter: float = 0.0
    order: SortKey | None = None


class Group(Step):
    """GROUPBY: one row for each combination of values of the properties `names`."""

    names: list[bytes]
    reductions: list[Reduction]


class Plan(Struct, frozen=True):
    """`names` are the properties of the reply, of which the `loaded` ones are left out where they are None.

    At least one step is an `Arrange` or a `Group`. The shards run the steps up to the first of them. `seed` selects the
    random samples.
    """

    sources: dict[bytes, Source]
    steps: list[Apply | Filter | Arrange | Group]
    names: list[bytes]
    loaded: frozenset[bytes]
    seed: int

    def find_merge_step(self) -> tuple[int, Arrange | Group]:
        """Return (position, step) for the first SORTBY, LIMIT or GROUPBY step, at which the shards' results are merged."""
        return next((position, step) for position, step in enumerate(self.steps) if isinstance(step, Arrange | Group))
