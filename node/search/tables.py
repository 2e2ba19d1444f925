"""The data structures of an index. Documents have small numbers, which are reused.

These classes define the behaviour, and the Python engine uses them. `native/search/` has the same classes in C,
with sorted blocks and columns instead of dicts. `kernels.py` selects between them.
"""

import math
import struct
from array import array
from bisect import bisect_left, bisect_right, insort
from collections.abc import Collection, Iterable, Sequence
from enum import IntEnum
from heapq import nlargest, nsmallest
from operator import itemgetter, mul, sub
from typing import Any

from hashslot.node.native.boundary import shared_constant
from hashslot.node.types.vector_graph import round_to_float32

VALUE_GAP = shared_constant("VALUE_GAP", 100)
"""The distance between the last word of a field's value and the first word of its next value."""
FREQUENCY_MAX = shared_constant("FREQUENCY_MAX", 65535)
"""The highest frequency of a term in one field."""


class RankOrder(IntEnum):
    """The scores that rank best. Of equal scores, the lowest key or earliest write ranks best, except in the last order."""

    LOWEST_FIRST = 0
    HIGHEST_FIRST = 1
    HIGHEST_AND_LATEST_FIRST = 2


VALUE_PAGE_BITS = shared_constant("VALUE_PAGE_BITS", 10)

Pages = list[list[Any]]
"""A value for each document number, in lists of 2 ** `VALUE_PAGE_BITS`. Documents beyond the last have None."""
Scoring = tuple[float, float, float, float]
"""(w, a, b, c): a term that occurs f times in a document of length n scores w f / (a f + b + c n)."""
Part = tuple[int, int, list[bytes]]
"""One value of a field: the field's number, its weight, and the terms."""


class Matches:
    """A set of documents, each with a score, in the order of their numbers."""

    __slots__ = ("by_number",)

    def __init__(self, numbers: Iterable[int] = ()) -> None:
        """Create a set of matching documents from their document `numbers`, which may repeat. Each has a score of 0."""
        self.by_number = dict.fromkeys(sorted(numbers), 0.0)

    def __len__(self) -> int:
        return len(self.by_number)

    def list_numbers(self) -> list[int]:
        """Return the numbers of the documents."""
        return list(self.by_number)

    def list_scores(self) -> list[float]:
        """Return the scores of the documents."""
        return list(self.by_number.values())

    def slice(self, start: int, stop: int) -> Matches:
        """Return the documents at the positions from `start` up to `stop`."""
        return _collect(list(self.by_number.items())[start:stop])

    def take(self, pages: Pages) -> list[Any]:
        """Return each document's value from `pages`, a paged array that is indexed by document number."""
        places = [divmod(number, 1 << VALUE_PAGE_BITS) for number in self.by_number]
        return [pages[page][index] if page < len(pages) else None for page, index in places]

    def group_by(self, pages: Pages) -> dict[Any, Matches]:
        """Group the documents by their values in `pages`, a paged array that is indexed by document number."""
        groups: dict[Any, list[tuple[int, float]]] = {}
        for value, pair in zip(self.take(pages), self.by_number.items(), strict=True):
            groups.setdefault(value, []).append(pair)
        return {value: _collect(pairs) for value, pairs in groups.items()}

    def subtract(self, other: Matches) -> Matches:
        """Return the documents that are not in `other`."""
        return _collect(pair for pair in self.by_number.items() if pair[0] not in other.by_number)

    def keep_within(self, within: Domain) -> Matches:
        """Return the documents that are also in `within`, with their scores unchanged."""
        return _collect((number, self.by_number[number]) for number in _intersect(self.by_number, within))

    def keep_up_to(self, score_max: float) -> Matches:
        """Return the documents whose score is at most `score_max`."""
        return _collect(pair for pair in self.by_number.items() if pair[1] <= score_max)

    def unite(self, others: list[Matches], takes_highest: bool) -> Matches:
        """Return the union with `others`. A document gets the sum of its scores, or the highest if `takes_highest`.

        The scores are added in the order of the operands.
        """
        united = dict(self.by_number)
        for other in others:
            for number, score in other.by_number.items():
                before = united.get(number)
                united[number] = score if before is None else max(before, score) if takes_highest else before + score
        return _collect(sorted(united.items()))

    def add_scores(self, other: Matches) -> None:
        """For each document that is also in `other`, add its score there to its score here, in place."""
        for number in self.by_number.keys() & other.by_number.keys():
            self.by_number[number] += other.by_number[number]

    def fill_scores(self, score: float) -> None:
        """Give all documents the same `score`."""
        self.by_number = dict.fromkeys(self.by_number, score)

    def set_scores(self, scores: list[float]) -> None:
        """Replace the scores, in order."""
        self.by_number = dict(zip(self.by_number, scores, strict=True))


type Domain = Matches | range
"""The documents to consider."""


def _collect(pairs: Iterable[tuple[int, float]]) -> Matches:
    """Build a `Matches` from (document number, score) `pairs`, which must be sorted by document number."""
    matches = Matches()
    matches.by_number = dict(pairs)
    return matches


def _intersect(numbers: Collection[int], within: Domain) -> list[int]:
    """Return the document `numbers` that are also in `within`, in ascending order."""
    domain: Collection[int] = within if isinstance(within, range) else within.by_number
    if len(domain) <= len(numbers):
        return [number for number in domain if number in numbers]
    return sorted([number for number in numbers if number in domain])


def _score(scoring: Scoring, frequency: int, length: int) -> float:
    """Return the relevance score of a term that occurs `frequency` times in a document of this `length`.

    `scoring` holds the four coefficients of the scoring formula.
    """
    return scoring[0] * frequency / (scoring[1] * frequency + scoring[2] + scoring[3] * length)


class _Document:
    """A row of `DocumentTable`."""

    __slots__ = ("frequency_max", "key", "length", "score", "sequence", "slot", "text_hash")

    def __init__(self, key: bytes, slot: int) -> None:
        """Create the index's record of the document at `key`, with no text indexed yet."""
        self.key, self.slot, self.length, self.frequency_max, self.score, self.sequence = key, slot, 0, 0, 1.0, 0
        self.text_hash = 0


class DocumentTable:
    """The keys of an index, and what scoring needs to know about each.

    Attributes:
        end: More than the highest document number.
        total_length: The sum of the documents' lengths.
    """

    def __init__(self) -> None:
        """Create an empty table that gives each indexed key a document number, and holds its data for scoring."""
        self.end = self.total_length = self._writes = self._key_bytes = 0
        self._numbers: dict[bytes, int] = {}
        self._free: list[int] = []
        self.rows: dict[int, _Document] = {}

    def __len__(self) -> int:
        return len(self.rows)

    def count_bytes(self) -> int:
        """Return about how much memory the table takes."""
        return self._key_bytes + 290 * len(self.rows)

    def find(self, key: bytes) -> int:
        """Return the number of the document `key`, or -1."""
        return self._numbers.get(key, -1)

    def put(self, key: bytes, slot: int, score: float) -> int:
        """Add or update the document `key`, mark it as the most recently written, and return its document number."""
        number = self._numbers.get(key)
        if number is None:
            number = self._numbers[key] = self._free.pop() if self._free else self.end
            self.rows[number], self.end = _Document(key, slot), max(self.end, number + 1)
            self._key_bytes += len(key)
        self._writes += 1
        self.rows[number].sequence, self.rows[number].score = self._writes, round_to_float32(score)
        return number

    def get_text_hash(self, number: int) -> int:
        """Return the hash of the text with which the document `number` was indexed, or 0 if none was recorded."""
        return self.rows[number].text_hash

    def set_text_hash(self, number: int, text_hash: int) -> None:
        """Record a 64-bit hash of the text that a document was indexed with."""
        self.rows[number].text_hash = text_hash

    def set_lengths(self, number: int, length: int, frequency_max: int) -> None:
        """Set the weighted count of a document's words, and the frequency of its most frequent term."""
        row = self.rows[number]
        self.total_length += length - row.length
        row.length, row.frequency_max = length, frequency_max

    def remove(self, number: int) -> None:
        """Remove the document with the ID `number` from the table, and make that ID available for reuse."""
        row = self.rows.pop(number)
        del self._numbers[row.key]
        self.total_length -= row.length
        self._key_bytes -= len(row.key)
        self._free.append(number)

    def match_all(self, within: Domain, scoring: Scoring | None) -> Matches:
        """Return all existing documents in `within`, each scored as if it contained the searched term once."""
        rows = self.rows
        return _collect((n, _score(scoring, 1, rows[n].length) if scoring else 0.0) for n in _intersect(rows, within))

    def keep_slots(self, matches: Matches, slots: bytes) -> Matches:
        """Return the `matches` whose slot has a nonzero byte in `slots`."""
        return _collect(pair for pair in matches.by_number.items() if slots[self.rows[pair[0]].slot])

    def list_keys(self, matches: Matches) -> list[bytes]:
        """Return the keys of `matches`."""
        return [self.rows[number].key for number in matches.by_number]

    def list_sequences(self, matches: Matches) -> list[int]:
        """Return the write sequence number of each of `matches`. A document that was written later has a higher one."""
        return [self.rows[number].sequence for number in matches.by_number]

    def sum_lengths(self, matches: Matches) -> int:
        """Return the sum of the lengths, in weighted words, of the documents in `matches`."""
        return sum([self.rows[number].length for number in matches.by_number])

    def weigh_scores(self, matches: Matches, divisor: int) -> None:
        """Multiply the score of each of `matches` by its document's own score, and normalize it, in place.

        `divisor` selects what to divide by: 0 for nothing, 1 for the frequency of the document's most frequent term, and 2
        for the document's length. A division by zero gives a score of 0.
        """
        for number, score in matches.by_number.items():
            row = self.rows[number]
            norm = (1, row.frequency_max, row.length)[divisor]
            matches.by_number[number] = score * row.score / norm if norm else 0.0

    def select_best(self, matches: Matches, count: int, direction: RankOrder, by_key: bool) -> Matches:
        """Return the `count` best of `matches`, sorted by document number.

        A score of NaN is the worst. Ties are broken by key if `by_key`, and otherwise by write order.
        """
        rows, sign = self.rows, -1 if direction == RankOrder.HIGHEST_FIRST else 1
        is_reversed = direction == RankOrder.HIGHEST_AND_LATEST_FIRST

        def order(pair: tuple[int, float]) -> tuple[bool, float, Any]:
            """Return the sort key that ranks a (document number, score) `pair`: by score, and then by key or write order."""
            is_missing, row = pair[1] != pair[1], rows[pair[0]]
            return is_missing != is_reversed, 0.0 if is_missing else sign * pair[1], row.key if by_key else row.sequence

        return _collect(sorted((nlargest if is_reversed else nsmallest)(count, matches.by_number.items(), order)))


def _is_alternative(term: bytes) -> bool:
    """Return whether `term` is a stem or a synonym group, which shares the position of the term before it."""
    return term[:1] in (b"\1", b"\2")


class TermTable:
    """An inverted index: the documents of each term, and the terms of each document. `record_count` counts the pairs."""

    def __init__(self) -> None:
        """Create an empty inverted index, which maps each term to the documents that contain it."""
        self._postings: dict[bytes, dict[int, tuple[int, int]]] = {}
        """By term and document: the frequency, and a bit for each field that has the term."""
        self._sorted_terms: list[bytes] = []
        self._parts: dict[int, list[Part]] = {}
        self.record_count = 0

    def __len__(self) -> int:
        """Return the number of terms."""
        return len(self._postings)

    def count_bytes(self) -> int:
        """Return about how much memory the table takes."""
        return 300 * len(self._postings) + 250 * len(self._parts) + 110 * self.record_count

    def put(self, number: int, parts: list[Part]) -> tuple[int, int] | None:
        """Replace the indexed terms of the document `number` with `parts`, each a (field, weight, terms) tuple.

        Returns the document's length and its highest term frequency, or None if the terms are unchanged. A word counts with
        the weight of its field. A stem or synonym counts once, and adds nothing to the length.
        """
        parts = [part for part in parts if part[2]]
        if parts == self._parts.get(number, []):
            return None
        self._remove(number)
        length, frequencies = 0, dict[tuple[bytes, int], int]()
        for field, weight, terms in parts:
            for term in terms:
                is_word = not _is_alternative(term)
                if is_word:
                    length += weight
                frequencies[term, field] = min(frequencies.get((term, field), 0) + (weight if is_word else 1), FREQUENCY_MAX)
        frequency_max = 0
        for (term, field), frequency in frequencies.items():
            if term not in self._postings:
                self._postings[term] = {}
                insort(self._sorted_terms, term)
            total, fields = self._postings[term].get(number, (0, 0))
            self._postings[term][number] = total + frequency, fields | 1 << field
            self.record_count += not total
            frequency_max = max(frequency_max, total + frequency)
        if parts:
            self._parts[number] = parts
        return min(length, 0xFFFFFFFF), frequency_max

    def _remove(self, number: int) -> None:
        """Remove the document with the ID `number` from the inverted index, and drop the terms that only it had."""
        for term in {term for part in self._parts.pop(number, ()) for term in part[2]}:
            del self._postings[term][number]
            self.record_count -= 1
            if not self._postings[term]:
                del self._postings[term], self._sorted_terms[bisect_left(self._sorted_terms, term)]

    def count(self, term: bytes) -> int:
        """Return the number of documents that have `term`."""
        return len(self._postings.get(term, ()))

    def match(
        self, term: bytes, fields: bytes, within: Domain, scoring: Scoring | None, documents: DocumentTable
    ) -> Matches:
        """Return the documents in `within` that contain `term` in one of `fields`, with their scores.

        `fields` holds field numbers, or is b"" for all fields. The score always counts the occurrences in all fields.
        """
        postings, mask = self._postings.get(term, {}), sum(1 << field for field in set(fields)) or -1
        return _collect(
            (number, _score(scoring, postings[number][0], documents.rows[number].length) if scoring else 0.0)
            for number in _intersect(postings, within)
            if postings[number][1] & mask
        )

    def list_positions(self, number: int, terms: list[bytes], fields: bytes) -> list[int]:
        """Return the positions at which a document has one of `terms` in one of the `fields`, ascending."""
        positions: list[int] = []
        position, last_field, wanted = 0, -1, set(terms)
        for field, _, own in self._parts.get(number, ()):
            if field == last_field:
                position += VALUE_GAP - 1
            last_field = field
            for term in own:
                position += not _is_alternative(term)
                if term in wanted and (not fields or field in fields) and positions[-1:] != [position]:
                    positions.append(position)
        return positions

    def keep_phrase(self, matches: Matches, words: list[bytes], fields: bytes) -> Matches:
        """Return the `matches` that have `words`, at least one, at consecutive positions in the `fields`."""

        def has_phrase(number: int) -> bool:
            """Return whether the document `number` contains the words of the searched phrase at consecutive positions."""
            starts = [{at - index for at in self.list_positions(number, [word], fields)} for index, word in enumerate(words)]
            return bool(set.intersection(*starts))

        return _collect(pair for pair in matches.by_number.items() if has_phrase(pair[0]))

    def scan_terms(self, prefix: bytes, cursor: Any, count: int) -> tuple[Any, list[bytes]]:
        """Return the next cursor, or None at the end, and up to `count` terms that start with `prefix`, in any order.

        The first cursor is None. A term that exists throughout is returned once.
        """
        start = bisect_left(self._sorted_terms, prefix) if cursor is None else bisect_right(self._sorted_terms, cursor)
        terms = [term for term in self._sorted_terms[start : start + count] if term.startswith(prefix)]
        return terms[-1] if len(terms) == count else None, terms


class NumberTable:
    """The numbers of each document in one field, and the documents in the order of those numbers."""

    def __init__(self) -> None:
        """Create an empty index of one numeric field, which finds documents by a range of values."""
        self._values: dict[int, list[float]] = {}
        self._sorted: list[tuple[float, int]] = []

    def __len__(self) -> int:
        """Return the number of documents that have a value."""
        return len(self._values)

    def count_bytes(self) -> int:
        """Return about how much memory the table takes."""
        return 120 * len(self._values) + 90 * len(self._sorted)

    def put(self, number: int, values: list[float]) -> None:
        """Replace the values of a document. None of them may be NaN."""
        for value in set(self._values.pop(number, ())):
            del self._sorted[bisect_left(self._sorted, (value, number))]
        for value in set(values):
            insort(self._sorted, (value, number))
        if values:
            self._values[number] = [value + 0.0 for value in values]  # Without -0.

    def get(self, number: int) -> list[float]:
        """Return the numeric values that the document with the ID `number` has in this field, or [] if it has none."""
        return self._values.get(number, [])

    def _find_range(self, low: float, high: float) -> tuple[int, int]:
        """Return the positions in `_sorted` at which the values from `low` to `high` start and end."""
        return bisect_left(self._sorted, low, key=itemgetter(0)), bisect_right(self._sorted, high, key=itemgetter(0))

    def estimate(self, low: float, high: float) -> int:
        """Return about how many values are from `low` to `high`, and 0 only if there are none."""
        start, end = self._find_range(low, high)
        return max(0, end - start)

    def match(self, low: float, high: float, within: Domain) -> Matches:
        """Return the documents in `within` that have a value from `low` to `high`, inclusive."""
        start, end = self._find_range(low, high)
        if end - start < len(within):
            return Matches(_intersect({number for _, number in self._sorted[start:end]}, within))
        values = self._values
        return Matches(n for n in _intersect(values, within) if any(low <= value <= high for value in values[n]))

    def list_first(self, matches: Matches) -> list[float | None]:
        """Return the first value of each of `matches`, or None."""
        return [self._values[number][0] if number in self._values else None for number in matches.by_number]

    def score_by_value(self, matches: Matches) -> Matches:
        """Return `matches` with their first value, or NaN, as the score."""
        return _collect((number, self._values.get(number, (math.nan,))[0]) for number in matches.by_number)


FLOAT32, FLOAT64, FLOAT16, BFLOAT16, INT8, UINT8 = range(6)
L2, IP, COSINE = range(3)


def _decode_vector(kind: int, data: bytes) -> Sequence[float]:
    """Return the components of a vector of the type `kind`."""
    if kind == BFLOAT16:
        return array("f", array("I", [bits << 16 for bits in array("H", data)]).tobytes())
    return struct.unpack(f"<{len(data) // 2}e", data) if kind == FLOAT16 else array("fd..bB"[kind], data)


def _invert_norm(vector: Sequence[float]) -> float:
    """Return 1 divided by the length of `vector`, or 0 for a vector of zeros."""
    squares = sum(map(mul, vector, vector))
    return 1 / math.sqrt(squares) if squares else 0.0


class VectorTable:
    """The vectors of each document in one field.

    With `links`, the native class also builds an HNSW graph. This one never links a vector, so searches are exact.
    """

    def __init__(self, kind: int, dimensions: int, metric: int, links: int, build_effort: int) -> None:
        """Create an empty table for vectors of the type `kind`, such as `FLOAT32`, and a `metric`, such as `L2`."""
        self._kind, self._dimensions, self._metric = kind, dimensions, metric
        self._vectors: dict[int, list[tuple[Sequence[float], float]]] = {}
        self.linked_count = self.linkable_count = 0
        """The number of documents in the graph, and of those that wait for `link_next`."""

    def __len__(self) -> int:
        """Return the number of documents that have a vector."""
        return len(self._vectors)

    def count_bytes(self) -> int:
        """Return about how much memory the table takes."""
        return len(self._vectors) * (300 + self._dimensions * (4, 8, 32, 4, 1, 1)[self._kind])

    def put(self, number: int, vectors: list[bytes]) -> None:
        """Replace the vectors of a document."""
        self._vectors.pop(number, None)
        if decoded := [_decode_vector(self._kind, data) for data in vectors]:
            self._vectors[number] = [(vector, _invert_norm(vector)) for vector in decoded]

    def _compute_distance(self, query: Sequence[float], query_scale: float, vector: Sequence[float], scale: float) -> float:
        """Return the distance of two vectors, with the precision of their type. NaN becomes infinity."""
        narrow = float if self._kind == FLOAT64 else round_to_float32
        if self._metric == L2:
            differences = list(map(sub, query, vector))
            distance = narrow(sum(map(mul, differences, differences)))
        else:
            product = sum(map(mul, query, vector)) * (query_scale * scale if self._metric == COSINE else 1.0)
            distance = narrow(1 - narrow(product))
        return distance if distance == distance else math.inf

    def measure(self, query: bytes, within: Domain) -> Matches:
        """Return the documents in `within` that have vectors, with the distance from `query` to the nearest as score."""
        decoded = _decode_vector(self._kind, query)
        scale = _invert_norm(decoded)
        return _collect(
            (number, min([self._compute_distance(decoded, scale, *vector) for vector in self._vectors[number]]))
            for number in _intersect(self._vectors, within)
        )

    def match_unlinked(self, within: Domain) -> Matches:
        """Return the documents in `within` whose vectors are not in the HNSW graph."""
        return Matches(_intersect(self._vectors, within))

    def link_next(self) -> bool:
        """Add one waiting document to the graph. Return False if none waits."""
        return False

    def walk_graph(self, query: bytes, effort: int, reach: float) -> GraphWalk:
        """Start an incremental search of the HNSW graph, and return the `GraphWalk` that runs it.

        It looks for the `effort` vectors nearest to `query`, and for all vectors up to the distance `reach`.
        """
        return GraphWalk()


class GraphWalk:
    """A search of the graph of a `VectorTable`, which may change between its steps."""

    def advance(self, comparisons: int) -> Matches | None:
        """Continue the graph search for about `comparisons` vector comparisons.

        Returns None if the search is unfinished, and otherwise the documents found, without scores. Some of them may have
        been changed or removed since they were found.
        """
        return Matches()
