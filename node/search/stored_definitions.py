"""Read index definitions from RDB data: hashslot's aux field, and Redis's module data `ft_index0`. No I/O.

Redis's definitions are translated to the arguments of FT.CREATE. Version 23 is that of Redis Stack 7.4, and 24 to 27 are
those of Redis 8. An index that cannot be translated is logged and left out, and the keys are loaded all the same.
"""

from collections.abc import Sequence

from hashslot.cluster.catalog import Catalog
from hashslot.node.base.logs import log
from hashslot.node.binary.errors import RdbError
from hashslot.node.persistence.encodings.modules import PartReader
from hashslot.node.persistence.records import ModuleAux
from hashslot.node.protocol.errors import CommandError
from hashslot.node.search.definitions import Definitions, IndexDefinition, decode_definitions, encode_definitions
from hashslot.node.search.schema import parse_schema
from hashslot.node.text.numbers import format_double, parse_int

_VERSIONS = range(23, 28)
_FIRST_WITH_INDEX_ALL, _FIRST_WITHOUT_CAPACITY = 24, 25

_HAS_STOP_WORDS, _HAS_OFFSETS, _HAS_BYTE_OFFSETS, _IS_WIDE, _HAS_SYNONYMS, _IS_TEMPORARY = (
    0x8,
    0x10,
    0x40,
    0x80,
    0x100,
    0x200,
)
_OPTIONS_BY_ABSENT_FLAG = {0x1: b"NOFREQS", 0x2: b"NOFIELDS", _HAS_OFFSETS: b"NOOFFSETS"}

_TEXT, _NUMERIC, _GEO, _TAG, _VECTOR, _SHAPE = 1, 2, 4, 8, 16, 32
_SORTABLE, _NO_STEM, _NO_INDEX, _PHONETIC, _UNNORMALIZED = 0x1, 0x2, 0x4, 0x8, 0x20
_FIELD_OPTIONS = {0x40: b"WITHSUFFIXTRIE", 0x100: b"INDEXEMPTY", 0x200: b"INDEXMISSING", _SORTABLE: b"SORTABLE"}
_CASE_SENSITIVE = 0x1

_FLAT, _HNSW, _TIERED = 0, 1, 2
_VECTOR_TYPES = (b"FLOAT32", b"FLOAT64", b"BFLOAT16", b"FLOAT16", b"INT8", b"UINT8")
_METRICS = (b"L2", b"IP", b"COSINE")
_LANGUAGES = (
    b"english arabic basque catalan chinese danish dutch finnish french german greek hindi hungarian italian indonesian "
    b"irish lithuanian nepali norwegian portuguese romanian russian spanish swedish tamil turkish armenian serbian yiddish"
).split()


def parse_catalog_field(value: bytes) -> Catalog:
    """Return the catalog that hashslot has stored as the aux field `value`. Raises RdbError if it is malformed."""
    digits, _, data = value.partition(b" ")
    version = parse_int(digits)
    if version is None or version < 0:
        raise RdbError("the version of the index definitions is malformed")
    try:
        decode_definitions(data)
    except ValueError as error:
        raise RdbError(str(error)) from None
    return Catalog(version, data)


def convert_redis_indexes(record: ModuleAux) -> Catalog:
    """Return a catalog with the indexes of Redis's `record` that hashslot supports, and log the others."""
    reader = _IndexReader(record)
    indexes: dict[bytes, IndexDefinition] = {}
    aliases: dict[bytes, bytes] = {}
    name, unread = b"", 0
    try:
        unread = reader.read_number()
        while unread:
            name, unread = reader.read_name(), unread - 1
            if record.version not in _VERSIONS:
                raise RdbError(f"its format has the unknown version {record.version}")
            definition, index_aliases = reader.read_index()
            if (problem := _find_problem(definition)) is not None:
                log.warning("The search index %r was not loaded: %s", name.decode(errors="replace"), problem)
                continue
            indexes[name] = definition
            aliases.update(dict.fromkeys(index_aliases, name))
    except RdbError as error:
        log.warning(
            "The search index %r and the %d after it were not loaded: %s. Create them again with FT.CREATE.",
            name.decode(errors="replace"), unread, error.reason,
        )  # fmt: skip
    # Sorted, so that the shards of a Redis cluster arrive at the same catalog.
    data = encode_definitions(Definitions(dict(sorted(indexes.items())), dict(sorted(aliases.items()))))
    return Catalog(1 if data else 0, data)


def _find_problem(definition: IndexDefinition) -> str | None:
    """Return the error with which FT.CREATE would refuse `definition`, or None."""
    try:
        parse_schema(definition.arguments)
    except CommandError as error:
        return error.text
    return None


class _IndexReader(PartReader):
    """Translates the parts of `ft_index0`. Each method raises RdbError if the parts are not what it expects."""

    def __init__(self, record: ModuleAux) -> None:
        """Create a reader for the index definitions in `record`, which Redis's search module has stored in an RDB file."""
        super().__init__(list(record.parts))
        self._version = record.version

    def read_number(self) -> int:
        """Read an integer, which may be signed or unsigned."""
        return self.read_integer(-(1 << 63), (1 << 64) - 1) % (1 << 64)

    def read_name(self) -> bytes:
        """Read a string that ends in a zero byte, and return it without that."""
        return self.read_string()[:-1]

    def _read_names(self) -> list[bytes]:
        """Read a count, and that many names."""
        return [self.read_name() for _ in range(self.read_number())]

    def _read_choice(self, choices: Sequence[bytes]) -> bytes:
        """Read an enum that is stored as an integer, and return the element of `choices` at that position."""
        return choices[self.read_integer(0, len(choices) - 1)]

    def read_index(self) -> tuple[IndexDefinition, list[bytes]]:
        """Read one search index from Redis's RDB data, starting after its name. Return its definition and aliases."""
        flags = self.read_number()
        fields = [argument for _ in range(self.read_number()) for argument in self._read_field()]
        arguments = [b"ON", self.read_name()]
        prefixes = self._read_names()
        arguments += [b"PREFIX", b"%d" % len(prefixes), *prefixes]
        for option in (b"FILTER", b"LANGUAGE_FIELD", b"SCORE_FIELD", b"PAYLOAD_FIELD"):
            if self.read_number():
                arguments += [option, self.read_name()]
        arguments += [b"SCORE", format_double(self.read_double())]
        if (language := self._read_choice(_LANGUAGES)) != b"english":
            arguments += [b"LANGUAGE", language]
        if self._version >= _FIRST_WITH_INDEX_ALL:
            self.read_number()
        if flags & _HAS_STOP_WORDS:
            stop_words = [self.read_string() for _ in range(self.read_number())]
            arguments += [b"STOPWORDS", b"%d" % len(stop_words), *stop_words]
        term_count = self.read_number() if flags & _HAS_SYNONYMS else 0
        synonyms = dict(sorted((self.read_name(), tuple(self._read_names())) for _ in range(term_count)))
        timeout_ms = self.read_number()
        if flags & _IS_TEMPORARY:
            arguments += [b"TEMPORARY", b"%d" % (timeout_ms // 1000)]
        arguments += [option for flag, option in _OPTIONS_BY_ABSENT_FLAG.items() if not flags & flag]
        if flags & _HAS_OFFSETS and not flags & _HAS_BYTE_OFFSETS:
            arguments.append(b"NOHL")
        if flags & _IS_WIDE:
            arguments.append(b"MAXTEXTFIELDS")
        return IndexDefinition((*arguments, b"SCHEMA", *fields), synonyms), self._read_names()

    def _read_field(self) -> list[bytes]:
        """Read one field definition from Redis's RDB data, and return it as arguments of FT.CREATE's SCHEMA."""
        name = self.read_name()
        arguments = [self.read_name(), b"AS", name] if self.read_number() else [name]
        kind, options, _sort_index = self.read_number(), self.read_number(), self.read_number()
        if kind == _TEXT:
            self.read_number()
            arguments += [b"TEXT", b"WEIGHT", format_double(self.read_double())]
            arguments += [b"NOSTEM"] if options & _NO_STEM else []
            arguments += [b"PHONETIC", b"dm:en"] if options & _PHONETIC else []
        elif kind == _TAG:
            arguments += [b"TAG", b"CASESENSITIVE"] if self.read_number() & _CASE_SENSITIVE else [b"TAG"]
            if (separator := self.read_string()) != b"\0":
                arguments += [b"SEPARATOR", separator]
        elif kind == _VECTOR:
            arguments += [b"VECTOR", *self._read_vector_options()]
        elif kind == _SHAPE:
            arguments += [b"GEOSHAPE", self._read_choice((b"FLAT", b"SPHERICAL"))]
        elif kind in (_NUMERIC, _GEO):
            arguments.append(b"NUMERIC" if kind == _NUMERIC else b"GEO")
        else:
            raise RdbError(f"a field has the unknown type {kind}")
        arguments += [option for flag, option in _FIELD_OPTIONS.items() if options & flag]
        if options & _SORTABLE and options & _UNNORMALIZED and kind in (_TEXT, _TAG):
            arguments.append(b"UNF")
        return [*arguments, b"NOINDEX"] if options & _NO_INDEX else arguments

    def _read_vector_options(self) -> list[bytes]:
        """Read the parameters of a vector field, and return the arguments that follow VECTOR."""
        _size, algorithm = self.read_number(), self.read_number()
        if algorithm == _TIERED:
            algorithm, _swap_threshold = self.read_number(), self.read_number()
        if algorithm not in (_FLAT, _HNSW):
            raise RdbError("a vector field uses an algorithm other than FLAT and HNSW")
        options = [b"TYPE", self._read_choice(_VECTOR_TYPES), b"DIM", b"%d" % self.read_number()]
        options += [b"DISTANCE_METRIC", self._read_choice(_METRICS)]
        self.read_number()  # Whether the path has several values.
        if self._version < _FIRST_WITHOUT_CAPACITY:
            self.read_integers(2 if algorithm == _FLAT else 1)  # The initial capacity, and FLAT's block size.
        if algorithm == _HNSW:
            for option in (b"M", b"EF_CONSTRUCTION", b"EF_RUNTIME"):
                options += [option, b"%d" % self.read_number()]
            if self._version >= _FIRST_WITHOUT_CAPACITY:
                options += [b"EPSILON", format_double(self.read_double())]
        return [b"FLAT" if algorithm == _FLAT else b"HNSW", b"%d" % len(options), *options]
