"""One search index: the tables of its fields, and how a document gets into them. No I/O.

A document is removed at once, without a tombstone, so statistics are exact and evicting a key frees its index memory.
"""

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any
from zlib import crc32

from msgspec import msgpack

from hashslot.node.protocol.errors import CommandError
from hashslot.node.search.definitions import IndexDefinition
from hashslot.node.search.documents import MISSING, Document, InvalidField, compile_tag_splitter, encode_position
from hashslot.node.search.kernels import DocumentTable, NumberTable, TermTable, VectorTable
from hashslot.node.search.schema import METRICS, VECTOR_TYPES, FieldKind, SchemaField, parse_schema
from hashslot.node.search.tables import FREQUENCY_MAX, VALUE_PAGE_BITS, Pages, Part
from hashslot.node.search.text import Analyzer, fold_case, parse_language
from hashslot.node.text.numbers import parse_double

_PAGE_SIZE = 1 << VALUE_PAGE_BITS
_SHARED_VALUES_MAX, _SHARED_VALUE_BYTES_MAX = 256, 64
_FINGERPRINTS_MAX = 256

IndexIdentity = tuple[bytes, bytes]
"""The name and the fingerprint of an index."""
Store = Callable[[int, list[Any]], object]
"""Replaces the values that a document, given by its number, has in one field."""


class SortColumn:
    """The values of a SORTABLE field that is not NUMERIC, by document.

    Attributes:
        size: The total length of the values.
        has_few_values: Whether all documents have ever had only a few short values, of which they share one copy.
    """

    __slots__ = ("_shared", "has_few_values", "pages", "size")

    def __init__(self) -> None:
        """Create an empty column that stores each document's value of one SORTABLE field that is not NUMERIC."""
        self.pages: Pages = []
        self._shared: dict[bytes, bytes] = {}
        self.size, self.has_few_values = 0, True

    def put(self, number: int, value: bytes | None) -> None:
        """Store `value` as this SORTABLE field's value for the document `number`. None removes the value."""
        pages, shared = self.pages, self._shared
        while len(pages) * _PAGE_SIZE <= number:
            pages.append([None] * _PAGE_SIZE)
        page, index = pages[number // _PAGE_SIZE], number % _PAGE_SIZE
        if page[index] == value:
            return
        if value in shared:
            value = shared[value]
        elif value is not None and len(shared) < _SHARED_VALUES_MAX and len(value) <= _SHARED_VALUE_BYTES_MAX:
            shared[value] = value
        elif value is not None:
            self.has_few_values = False
        self.size += len(value or b"") - len(page[index] or b"")
        page[index] = value


class IndexingFailures:
    """How often a document could not be indexed, and the latest reason and key."""

    __slots__ = ("count", "key", "reason")

    def __init__(self) -> None:
        """Create an empty record of how many documents could not be indexed, and of the latest reason and key."""
        self.count, self.reason, self.key = 0, "N/A", b"N/A"


class SearchIndex:
    """The documents of one index.

    Attributes:
        text: The terms of all TEXT fields.
        missing: For each document, the names of the INDEXMISSING fields that it lacks.
        expiries: When each document's key, or the next of its hash fields, expires.
        tags, numbers, vectors, columns: The tables of the other fields, by name. `numbers` also has the GEO fields.
        failures: By field name, and under None for all fields.
        fingerprint: Identifies the definition, on every node.
        fingerprints: That, and those of the latest definitions that it extends. Queries planned for them can run here.
        version: Changes with every change of the tables.
    """

    def __init__(self, name: bytes, definition: IndexDefinition) -> None:
        """Create the empty index `name`. Raises: CommandError if the `definition` is invalid."""
        self.name, self.version, self.uses = name, 0, 0
        self.failures: dict[bytes | None, IndexingFailures] = {}
        self.documents, self.text, self.missing, self.expiries = DocumentTable(), TermTable(), TermTable(), NumberTable()
        self.tags: dict[bytes, TermTable] = {}
        self.numbers: dict[bytes, NumberTable] = {}
        self.vectors: dict[bytes, VectorTable] = {}
        self.columns: dict[bytes, SortColumn] = {}
        self.fingerprints: deque[bytes] = deque(maxlen=_FINGERPRINTS_MAX)
        self.redefine(definition)

    def inherit_fingerprints(self, previous: SearchIndex) -> None:
        """Copy the definition fingerprints of `previous`, so that queries planned for that index can run on this one.

        This index's definition must extend that of `previous`.
        """
        self.fingerprints = deque((*previous.fingerprints, self.fingerprint), _FINGERPRINTS_MAX)

    def redefine(self, definition: IndexDefinition) -> None:
        """Adopt a `definition` that has the same fields as before, and perhaps more. The documents stay as they are."""
        self.definition, self.schema = definition, parse_schema(definition.arguments)
        encoded = msgpack.encode(definition)
        self.fingerprint = b"%x-%x" % (len(encoded), crc32(encoded))
        self.identity: IndexIdentity = self.name, self.fingerprint
        self.fingerprints.append(self.fingerprint)
        self.only_slot = self.schema.only_slot
        self.has_document_scores = self.schema.score != 1 or b"SCORE_FIELD" in self.schema.special_fields
        self._fields = list(self.schema.fields.values())
        self._analyzers: dict[str, Analyzer] = {}
        self._passes_filter = self._compile_filter() if self.schema.filter else None
        numbered = list(enumerate(self._fields))
        self._text_fields = [(at, field) for at, field in numbered if field.kind is FieldKind.TEXT and field.is_searchable]
        self._missable_fields = [(at, field.name) for at, field in numbered if b"INDEXMISSING" in field.flags]
        self._stores = [(at, store) for at, field in numbered for store in self._create_tables(field)]
        self._has_expiries = bool(len(self.expiries))
        self._hash_seed = self.version  # Text must be analyzed again, although it has not changed.

    def _create_tables(self, field: SchemaField) -> Iterator[Store]:
        """Create any missing index tables for `field`, and yield for each a function that stores a document's values."""
        name = field.name
        if field.kind is FieldKind.NUMERIC:
            yield self.numbers.setdefault(name, NumberTable()).put
            return
        if field.is_sortable:
            put_value = self.columns.setdefault(name, SortColumn()).put
            normalize = bytes if b"UNF" in field.flags or field.kind is FieldKind.GEO else fold_case
            yield lambda number, texts: put_value(number, normalize(texts[0]) if texts else None)
        if field.kind is FieldKind.TAG:
            put_tags, split_tags = self.tags.setdefault(name, TermTable()).put, compile_tag_splitter(field)
            if field.is_searchable:
                yield lambda number, texts: put_tags(number, [(0, 1, split_tags(texts))])
        elif field.kind is FieldKind.GEO:
            put_positions = self.numbers.setdefault(name, NumberTable()).put
            yield lambda number, texts: put_positions(number, list(map(encode_position, texts)))
        elif (layout := field.vector) is not None:
            kind, metric = list(VECTOR_TYPES).index(layout.type), METRICS.index(layout.metric)
            table = VectorTable(kind, layout.dimensions, metric, layout.links, layout.build_effort)
            yield self.vectors.setdefault(name, table).put

    def _compile_filter(self) -> Callable[[bytes, Document], bool]:
        """Return the function that decides whether a key and its document pass the index's FILTER."""
        from hashslot.node.search.expressions import compile_expression, is_true

        expression, fields = compile_expression(self.schema.filter), self.schema.fields
        paths = {name: fields[name].path if name in fields else name for name in expression.names}

        def passes(key: bytes, document: Document) -> bool:
            """Return whether `document` satisfies the index's FILTER. It does not if the filter needs a missing field."""
            row: dict[bytes, Any] = {name: key if name == b"__key" else document.load(path) for name, path in paths.items()}
            try:
                return is_true(expression.evaluate({name: value for name, value in row.items() if value is not None}))
            except CommandError:
                return False

        return passes

    def get_analyzer(self, language: str) -> Analyzer:
        """Return the analyzer that stems in `language`, or not at all if that is empty."""
        if language not in self._analyzers:
            self._analyzers[language] = Analyzer(language, self.schema.stop_words, self.definition.synonyms)
        return self._analyzers[language]

    def count_bytes(self) -> int:
        """Return about how much memory the tables take."""
        tables: list[Any] = [self.documents, self.text, self.missing, self.expiries]
        tables += [*self.tags.values(), *self.numbers.values(), *self.vectors.values()]
        columns = [column.size + 8 * self.documents.end for column in self.columns.values()]
        return sum([table.count_bytes() for table in tables] + columns)

    # Changes ----------------------------------------------------------------------------------------------------------

    def put(self, key: bytes, slot: int, document: Document, expiry_ms: int | None) -> None:
        """Add the `document` of `key` to the index, or remove `key` if the document is invalid or fails the FILTER.

        `expiry_ms` is the next time at which the key or one of its fields expires, or None.
        """
        if self._passes_filter is not None and not self._passes_filter(key, document):
            return self.remove(key)
        try:
            values = document.read(self._fields)
        except InvalidField as error:
            for name in (None, error.field):
                failures = self.failures.setdefault(name, IndexingFailures())
                failures.count, failures.reason, failures.key = failures.count + 1, str(error), key
            return self.remove(key)
        schema = self.schema
        score, language = self._read_special_fields(document) if schema.special_fields else (schema.score, schema.language)
        self._store(self.documents.put(key, slot, score), values, language, expiry_ms)

    def _read_special_fields(self, document: Document) -> tuple[float, str]:
        """Return the score and the language of `document`: its own if they are valid, and otherwise the index's."""
        paths, language = self.schema.special_fields, self.schema.language
        score = parse_double(document.load(paths[b"SCORE_FIELD"]) or b"") if b"SCORE_FIELD" in paths else None
        if b"LANGUAGE_FIELD" in paths:
            with suppress(CommandError):
                language = parse_language(document.load(paths[b"LANGUAGE_FIELD"]) or b"", "")
        return score if score is not None and abs(score) < 1e38 else self.schema.score, language

    def remove(self, key: bytes) -> None:
        """Remove the document `key`, if the index has it."""
        if (number := self.documents.find(key)) >= 0:
            self._store(number, [[]] * len(self._fields), "", None)
            self.documents.remove(number)

    def _store(self, number: int, values: list[list[Any]], language: str, expiry_ms: int | None) -> None:
        """Replace what the index's tables hold for the document `number`.

        `values` has a list of values for each field of the schema, or `MISSING` for a field that the document lacks.
        """
        self.version += 1
        for position, store in self._stores:
            store(number, values[position])
        if self._text_fields:
            self._store_text(number, values, language)
        if self._missable_fields:
            self.missing.put(number, [(0, 1, [name for at, name in self._missable_fields if values[at] is MISSING])])
        if expiry_ms is not None or self._has_expiries:
            self._has_expiries = True
            self.expiries.put(number, [] if expiry_ms is None else [float(expiry_ms)])

    def _store_text(self, number: int, values: list[list[Any]], language: str) -> None:
        """Replace a document's terms, unless its TEXT fields are the same as before."""
        documents, parts = self.documents, []
        text_hash = hash((self._hash_seed, language, *[tuple(values[at]) for at, _ in self._text_fields])) | 1
        if text_hash == documents.get_text_hash(number):
            return
        documents.set_text_hash(number, 0)  # If memory runs out, the old terms may be gone.
        for position, field in self._text_fields:
            if texts := values[position]:
                parts += self._analyze(field, texts, language)
        if (lengths := self.text.put(number, parts)) is not None or not parts:
            documents.set_lengths(number, *(lengths or (0, 0)))
        documents.set_text_hash(number, text_hash)

    def _analyze(self, field: SchemaField, texts: list[bytes], language: str) -> list[Part]:
        """Return the terms of the values `texts` of a TEXT `field`."""
        analyzer = self.get_analyzer("" if b"NOSTEM" in field.flags else language)
        weight, empty = min(max(1, int(field.weight)), FREQUENCY_MAX), [b""] if b"INDEXEMPTY" in field.flags else []
        return [(field.number, weight, analyzer.list_terms(text) if text else empty) for text in texts]
