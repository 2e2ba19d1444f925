"""The meaning of the arguments of FT.CREATE: which keys an index covers, and how it reads their fields. No I/O."""

import math
from collections.abc import Sequence
from enum import Enum

from msgspec import Struct

from hashslot.cluster.slots import key_slot
from hashslot.node.protocol.errors import CommandError
from hashslot.node.search.options import ArgumentReader, refuse_feature, show
from hashslot.node.search.text import DEFAULT_STOP_WORDS, fold_case, parse_language
from hashslot.node.text.numbers import parse_double, parse_int
from hashslot.node.types.documents.json_path import PathError, parse_path_argument

FIELDS_MAX = 1024
TEXT_FIELDS_MAX = 128
DIMENSIONS_MAX = 32768
LINKS_MAX = 512
EFFORT_MAX = 4096
VECTOR_TYPES = {"FLOAT32": 4, "FLOAT64": 8, "FLOAT16": 2, "BFLOAT16": 2, "INT8": 1, "UINT8": 1}
"""The bytes per component. The kernels number the types in this order, and the metrics in theirs."""
METRICS = ("L2", "IP", "COSINE")

_DEFAULT_EPSILON = 0.01
_INDEX_FLAGS = (b"NOFREQS", b"NOFIELDS", b"NOOFFSETS", b"NOHL", b"MAXTEXTFIELDS", b"SKIPINITIALSCAN")
_SPECIAL_FIELDS = (b"LANGUAGE_FIELD", b"SCORE_FIELD", b"PAYLOAD_FIELD")
_TUNING_ONLY = frozenset(
    b"INITIAL_CAP BLOCK_SIZE COMPRESSION CONSTRUCTION_WINDOW_SIZE GRAPH_MAX_DEGREE SEARCH_WINDOW_SIZE "
    b"TRAINING_THRESHOLD REDUCE".split()
)
"""Parameters of a vector field that are accepted, and have no effect."""


class FieldKind(Enum):
    """The type of a field."""

    TEXT = "TEXT"
    TAG = "TAG"
    NUMERIC = "NUMERIC"
    GEO = "GEO"
    VECTOR = "VECTOR"


class VectorLayout(Struct, frozen=True):
    """The parameters of a vector field. `links` (M) is 0 for FLAT."""

    type: str
    dimensions: int
    metric: str
    links: int
    build_effort: int
    search_effort: int
    epsilon: float

    @property
    def size(self) -> int:
        """The size in bytes of one vector of this field."""
        return self.dimensions * VECTOR_TYPES[self.type]


class SchemaField(Struct):
    """A field of an index.

    Attributes:
        name: What queries call it.
        path: The hash field or JSONPath that has its value.
        flags: Its options that take no argument, such as SORTABLE.
        number: Its position among the TEXT fields.
    """

    name: bytes
    path: bytes
    kind: FieldKind
    flags: frozenset[bytes] = frozenset()
    weight: float = 1.0
    separator: bytes = b""
    vector: VectorLayout | None = None
    number: int = 0

    @property
    def is_sortable(self) -> bool:
        """Whether this field is SORTABLE, so that the index stores its values for sorting and aggregating."""
        return b"SORTABLE" in self.flags

    @property
    def is_searchable(self) -> bool:
        """Whether queries can match this field, which they can unless it has NOINDEX."""
        return b"NOINDEX" not in self.flags


class Schema(Struct):
    """The definition of an index. `special_fields` has the paths that LANGUAGE_FIELD and its like name, by option."""

    on_json: bool = False
    prefixes: tuple[bytes, ...] = (b"",)
    filter: bytes = b""
    language: str = "english"
    score: float = 1.0
    stop_words: frozenset[bytes] = DEFAULT_STOP_WORDS
    flags: frozenset[bytes] = frozenset()
    special_fields: dict[bytes, bytes] = {}
    fields: dict[bytes, SchemaField] = {}

    @property
    def only_slot(self) -> int | None:
        """The one slot that holds all documents of the index, or None unless the hash tags of its prefixes ensure that."""
        slots = set()
        for prefix in self.prefixes:
            start = prefix.find(b"{")
            if start < 0 or prefix.find(b"}", start) <= start + 1:
                return None
            slots.add(key_slot(prefix))
        return slots.pop() if len(slots) == 1 else None


def parse_schema(arguments: Sequence[bytes]) -> Schema:
    """Return the schema that the `arguments` of FT.CREATE after the name define.

    Raises: CommandError if they are invalid.
    """
    schema = Schema()
    reader = ArgumentReader(list(arguments), 0)
    for option in reader:
        if option == b"SCHEMA":
            break
        if not _read_index_option(option, reader, schema):
            raise CommandError(f"Unknown argument `{show(arguments[reader.position - 1])}`")
    else:
        raise CommandError("No schema found")
    if reader.peek() is None:
        raise CommandError("Fields arguments are missing")
    text_count = 0
    while reader.peek() is not None:
        field = _read_field(reader, schema.on_json)
        if field.name in schema.fields:
            raise CommandError(f"Duplicate field in schema - {show(field.name)}")
        if field.kind is FieldKind.TEXT:
            field.number, text_count = text_count, text_count + 1
        if text_count > TEXT_FIELDS_MAX:
            raise CommandError(f"Schema is limited to {TEXT_FIELDS_MAX} TEXT fields")
        if len(schema.fields) == FIELDS_MAX:
            raise CommandError(f"Schema is limited to {FIELDS_MAX} fields")
        schema.fields[field.name] = field
    paths = [*schema.special_fields.values(), *[field.path for field in schema.fields.values()]]
    for path in paths if schema.on_json else ():
        try:
            parse_path_argument(path).compile()
        except PathError:
            raise CommandError(f"Invalid JSONPath '{show(path)}' in the schema") from None
    return schema


def _read_index_option(option: bytes, reader: ArgumentReader, schema: Schema) -> bool:
    """Read the arguments of an `option` that precedes SCHEMA into `schema`. Return False if there is no such option."""
    if option == b"ON":
        kind = reader.take().upper()
        if kind not in (b"HASH", b"JSON"):
            raise CommandError("Invalid rule type")
        schema.on_json = kind == b"JSON"
    elif option == b"PREFIX":
        schema.prefixes = tuple(reader.take_list()) or (b"",)
    elif option == b"FILTER":
        from hashslot.node.search.expressions import compile_expression

        schema.filter = reader.take()
        compile_expression(schema.filter)
    elif option == b"LANGUAGE":
        schema.language = parse_language(reader.take(), "Invalid language")
    elif option == b"SCORE":
        score = parse_double(reader.take())
        if score is None or not 0 <= score <= 1:
            raise CommandError("Invalid score")
        schema.score = score
    elif option == b"STOPWORDS":
        schema.stop_words = frozenset(map(fold_case, reader.take_list()))
    elif option in _SPECIAL_FIELDS:
        schema.special_fields[option] = reader.take()
    elif option in _INDEX_FLAGS:
        schema.flags |= {option}
    elif option in (b"TEMPORARY", b"INDEXALL"):
        raise refuse_feature(option.decode())
    else:
        return False
    return True


_FIELD_FLAGS = {
    FieldKind.TEXT: (b"NOSTEM", b"WITHSUFFIXTRIE", b"INDEXEMPTY", b"INDEXMISSING", b"SORTABLE", b"UNF", b"NOINDEX"),
    FieldKind.TAG: (b"CASESENSITIVE", b"WITHSUFFIXTRIE", b"INDEXEMPTY", b"INDEXMISSING", b"SORTABLE", b"UNF", b"NOINDEX"),
    FieldKind.NUMERIC: (b"INDEXMISSING", b"SORTABLE", b"UNF", b"NOINDEX"),
    FieldKind.GEO: (b"INDEXMISSING", b"SORTABLE", b"UNF", b"NOINDEX"),
    FieldKind.VECTOR: (b"INDEXMISSING",),
}


def _read_field(reader: ArgumentReader, on_json: bool) -> SchemaField:
    """Read one field of the schema, with its options."""
    name = path = reader.take()
    if reader.accept(b"AS"):
        name = reader.take("AS requires an argument")
    kind = show(reader.take(f"Field `{show(name)}` does not have a type").upper())
    if kind == "GEOSHAPE":
        raise refuse_feature(kind)
    if kind not in FieldKind.__members__:
        raise CommandError(f"Invalid field type for field `{show(name)}`")
    field = SchemaField(name, path, FieldKind[kind], separator=b"" if on_json else b",")
    if field.kind is FieldKind.VECTOR:
        field.vector = _read_vector_layout(reader)
    _read_field_options(reader, field)
    if field.is_sortable and (on_json or field.kind is FieldKind.NUMERIC or b"CASESENSITIVE" in field.flags):
        field.flags |= {b"UNF"}
    if {b"NOINDEX", b"INDEXMISSING"} <= field.flags:
        raise CommandError(f"'Field `{show(name)}` cannot be defined with both `NOINDEX` and `INDEXMISSING`")
    return field


def _read_field_options(reader: ArgumentReader, field: SchemaField) -> None:
    """Read the options of `field`, up to the first argument that is none for its kind, and so names the next field."""
    while option := (reader.peek() or b"").upper():
        if option in _FIELD_FLAGS[field.kind]:
            field.flags |= {next(reader)}
        elif field.kind is FieldKind.TEXT and option == b"PHONETIC":
            raise refuse_feature("PHONETIC")
        elif field.kind is FieldKind.TEXT and reader.accept(b"WEIGHT"):
            weight = parse_double(reader.take("Bad arguments for weight: Expected an argument, but none provided"))
            if weight is None or not math.isfinite(weight):
                raise CommandError("Bad arguments for weight: Could not convert argument to expected type")
            field.weight = weight
        elif field.kind is FieldKind.TAG and reader.accept(b"SEPARATOR"):
            field.separator = reader.take("SEPARATOR requires an argument")
            if len(field.separator) != 1:
                raise CommandError(f"Tag separator must be a single character. Got `{show(field.separator)}`")
        else:
            break


def _read_vector_layout(reader: ArgumentReader) -> VectorLayout:
    """Read the algorithm and the parameters of a vector field."""
    algorithm = show(reader.take("Bad arguments for vector similarity algorithm: Expected an argument, but none provided"))
    algorithm = algorithm.upper()
    if algorithm not in ("FLAT", "HNSW", "SVS-VAMANA"):
        raise CommandError("Bad arguments for vector similarity algorithm: Unknown argument")
    items = reader.take_list("Bad arguments for vector similarity number of parameters: Expected more arguments")
    if len(items) % 2:
        raise CommandError(f"Bad number of arguments for vector similarity index: got {len(items)} but expected even number")
    given = {name.upper(): value.upper() for name, value in zip(items[::2], items[1::2], strict=True)}
    known = {
        b"TYPE",
        b"DIM",
        b"DISTANCE_METRIC",
        b"EPSILON",
        *([] if algorithm == "FLAT" else [b"M", b"EF_CONSTRUCTION", b"EF_RUNTIME"]),
    }
    for name in given:
        if name not in known and name not in _TUNING_ONLY:
            raise CommandError(f"Bad arguments for algorithm {algorithm}: {show(name)}")
    for name in (b"TYPE", b"DIM", b"DISTANCE_METRIC"):
        if name not in given:
            raise CommandError(
                f"Missing mandatory parameter: cannot create {algorithm} index without specifying {show(name)} argument"
            )

    def get_number(name: bytes, default: int, low: int, high: int) -> int:
        """Return the vector field's integer parameter `name`, such as DIM, or `default` if it was not given.

        Raises: CommandError unless it is an integer from `low` to `high`.
        """
        number = parse_int(given[name]) if name in given else default
        if number is None or not low <= number <= high:
            raise CommandError(
                f"Bad arguments for vector similarity {algorithm} index {show(name)}: Expected {low} to {high}"
            )
        return number

    kind = show(given[b"TYPE"])
    metric = show(given[b"DISTANCE_METRIC"])
    if kind not in VECTOR_TYPES or metric not in METRICS:
        wrong = "metric" if kind in VECTOR_TYPES else "type"
        raise CommandError(f"Bad arguments for vector similarity {algorithm} index {wrong}: Unknown argument")
    links = 0 if algorithm == "FLAT" else get_number(b"M", 16, 2, LINKS_MAX)
    efforts = get_number(b"EF_CONSTRUCTION", 200, 1, EFFORT_MAX), get_number(b"EF_RUNTIME", 10, 1, 1 << 31)
    epsilon = parse_double(given.get(b"EPSILON", b""))
    if epsilon is None or not 0 < epsilon < math.inf:  # Not an error, because a stored definition may have any value.
        epsilon = _DEFAULT_EPSILON
    return VectorLayout(kind, get_number(b"DIM", 0, 1, DIMENSIONS_MAX), metric, links, *efforts, epsilon)
