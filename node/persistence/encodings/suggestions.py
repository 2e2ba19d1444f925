"""Suggestion dictionaries as module values, in the layout of Redis's search module.

The parts are the number of entries, and then each one's string, score and payload. Strings and payloads have an extra byte.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

from hashslot.node.persistence.encodings.modules import ModulePart, ModuleType, PartReader
from hashslot.node.persistence.errors import EmptyValue, RdbError
from hashslot.node.types.suggestions import Suggestions, fold_case


def _iter_parts(value: Suggestions) -> Iterator[ModulePart]:
    """Yield what represents `value` in an RDB."""
    yield len(value)
    for _, text, score, payload in value:
        yield from (text + b"\0", score, payload + b"\0")


def _from_parts(parts: list[ModulePart]) -> Suggestions:
    """Build a dictionary from `parts`.

    Raises: RdbError if they are invalid; EmptyValue if there is no entry.
    """
    reader, entries = PartReader(parts), {}
    for _ in range(reader.read_integer(0, len(parts))):
        text, score, payload = reader.read_string()[:-1], reader.read_double(), reader.read_string()[:-1]
        if math.isnan(score):
            raise RdbError("the score of a suggestion is not a number")
        entries[text] = fold_case(text), text, score, payload
    reader.expect_end()
    if not entries:
        raise EmptyValue("a suggestion dictionary is empty")
    return Suggestions(entries.values())


MODULES = (
    ModuleType("trietype0", 1, Suggestions, lambda value: _iter_parts(value.copy()), _from_parts, detach=lambda value: None),
)
