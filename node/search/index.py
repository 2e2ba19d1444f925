"""One search index: the tables of its fields, and how a document gets into them. No I/O.

A document is removed at once, without a tombstone, so statistics are exact and evicting a key frees its index memory.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from hashslot.node.engine.errors import CommandError
from hashslot.node.search.definitions import IndexDefinition
from hashslot.node.search.documents import Document, InvalidField, encode_position, normalize_for_sorting, split_tags
from hashslot.node.search.kernels import DocumentTable, Matches, NumberTable, TermTable, VectorTable
from hashslot.node.search.schema import METRICS, VECTOR_TYPES, FieldKind, SchemaField, parse_schema
from hashslot.node.search.tables import FREQUENCY_MAX, Part
from hashslot.node.search.text import Analyzer, parse_language
from hashslot.node.text.numbers import parse_double

_PAGE_BITS = 10
_PAGE_MASK = (1 << _PAGE_BITS) - 1
_SHARED_VALUES_MAX, _SHARED_VALUE_BYTES_MAX = 1024, 64


class SortColumn:
    """The values of a SORTABLE field that is not NUMERIC, by document. Its pages are never resized."""

    __slots__ = ("_pages", "_shared", "size")

    def __init__(self) -> None:
        """Create a column without values."""
        self._pages: list[list[bytes | None]] = []
        self._shared: dict[bytes, bytes] = {}
        """The first short values, of which all documents share one copy."""
        self.size = 0
        """The total length of the values."""

    def put(self, number: int, value: bytes | None) -> None:
        """Set the value of a document."""
        while len(self._pages) <= number >> _PAGE_BITS:
            self._pages.append([None] * (_PAGE_MASK + 1))
        if value is not None and len(value) <= _SHARED_VALUE_BYTES_MAX:
            shared = self._shared
            value = shared.setdefault(value, value) if len(shared) < _SHARED_VALUES_MAX else shared.get(value, value)
        page = self._pages[number >> _PAGE_BITS]
        self.size += len(value or b"") - len(page[number & _PAGE_MASK] or b"")
        page[number & _PAGE_MASK] = value

    def list_values(self, matches: Matches) -> list[bytes | None]:
        """Return the value of each of `matches`."""
        pages, numbers = self._pages, matches.list_numbers()
        if numbers and numbers[-1] >> _PAGE_BITS >= len(pages):  # FT.ALTER has added the field.
            self.put(numbers[-1], None)
        return [pages[number >> _PAGE_BITS][number & _PAGE_MASK] for number in numbers]


class IndexingFailures:
    """How often a document could not be indexed, and the latest reason and key."""

    __slots__ = ("count", "key", "reason")

    def __init__(self) -> None:
        """Start without a failure."""
        self.count, self.reason, self.key = 0, "N/A", b"N/A"


class SearchIndex:
    """The documents of one index.

    Attributes:
        text: The terms of all TEXT fields.
        missing: For each document, the names of the INDEXMISSING fields that it lacks.
        expiries: When each document's key, or the next of its hash fields, expires.
        tags, numbers, vectors, columns: The tables of the other fields, by name. `numbers` also has the GEO fields.
        failures: By field name, and under None for all fields.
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
        self.redefine(definition)

    def redefine(self, definition: IndexDefinition) -> None:
        """Adopt a `definition` that has the same fields as before, and perhaps more. The documents stay as they are."""
        self.definition, self.schema = definition, parse_schema(definition.arguments)
        self.only_slot = self.schema.only_slot
        self._fields = list(self.schema.fields.values())
        self._tracks_missing = any(b"INDEXMISSING" in field.flags for field in self._fields)
        self._has_text = any(field.kind is FieldKind.TEXT for field in self._fields)
        self._analyzers: dict[str, Analyzer] = {}
        self._passes_filter = self._compile_filter() if self.schema.filter else None
        for field in self._fields:
            if field.kind is FieldKind.TAG:
                self.tags.setdefault(field.name, TermTable())
            elif field.kind in (FieldKind.NUMERIC, FieldKind.GEO):
                self.numbers.setdefault(field.name, NumberTable())
            elif (layout := field.vector) is not None:
                kind, metric = list(VECTOR_TYPES).index(layout.type), METRICS.index(layout.metric)
                self.vectors.setdefault(
                    field.name, VectorTable(kind, layout.dimensions, metric, layout.links, layout.build_effort)
                )
            if field.is_sortable and field.kind is not FieldKind.NUMERIC:
                self.columns.setdefault(field.name, SortColumn())

    def _compile_filter(self) -> Callable[[bytes, Document], bool]:
        """Return the function that decides whether a key and its document pass the index's FILTER."""
        from hashslot.node.search.expressions import compile_expression, is_true

        expression, fields = compile_expression(self.schema.filter), self.schema.fields
        paths = {name: fields[name].path if name in fields else name for name in expression.names}

        def passes(key: bytes, document: Document) -> bool:
            """Evaluate the filter. It fails if it needs a field that is missing."""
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
        """Index the `document` of `key`, which changes by itself at `expiry_ms`. If it is invalid, remove it instead."""
        if self._passes_filter is not None and not self._passes_filter(key, document):
            return self.remove(key)
        values = []
        try:
            for field in self._fields:
                found = document.read(field)
                values.append(found)
                if found and field.kind is FieldKind.GEO:
                    for text in found:
                        encode_position(text)
        except InvalidField as error:
            for name in (None, field.name):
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

    def _store(self, number: int, values: list[list[Any] | None], language: str, expiry_ms: int | None) -> None:
        """Replace a document's entries in all tables. `values` has those of each field, or None if it is missing."""
        self.version += 1
        parts: list[Part] = []
        for field, found in zip(self._fields, values, strict=True):
            name, kind, found = field.name, field.kind, found or []
            if kind is FieldKind.NUMERIC:
                self.numbers[name].put(number, found)
                continue
            if name in self.columns:
                self.columns[name].put(number, normalize_for_sorting(field, found[0]) if found else None)
            if b"NOINDEX" in field.flags:
                continue
            if kind is FieldKind.TAG:
                self.tags[name].put(number, [(0, 1, found and split_tags(field, found))])
            elif kind is FieldKind.TEXT:
                parts += self._analyze(field, found, language) if found else ()
            elif kind is FieldKind.VECTOR:
                self.vectors[name].put(number, found)
            else:
                self.numbers[name].put(number, list(map(encode_position, found)))
        if self._has_text and (lengths := self.text.put(number, parts)) is not None:
            self.documents.set_lengths(number, *lengths)
        if self._tracks_missing:
            pairs = zip(self._fields, values, strict=True)
            lacking = [field.name for field, found in pairs if found is None and b"INDEXMISSING" in field.flags]
            self.missing.put(number, [(0, 1, lacking)])
        self.expiries.put(number, [] if expiry_ms is None else [float(expiry_ms)])

    def _analyze(self, field: SchemaField, texts: list[bytes], language: str) -> list[Part]:
        """Return the terms of the values `texts` of a TEXT `field`."""
        analyzer = self.get_analyzer("" if b"NOSTEM" in field.flags else language)
        weight, empty = min(max(1, int(field.weight)), FREQUENCY_MAX), [b""] if b"INDEXEMPTY" in field.flags else []
        return [(field.number, weight, analyzer.list_terms(text) if text else empty) for text in texts]
