"""Suggestion dictionaries as module values, in the layout of Redis's search module.

The parts are the number of entries, and then each one's string, score and payload. Strings and payloads have an extra byte.
"""

import math
import sys
from collections.abc import Iterator

from hashslot.node.binary.errors import EmptyValue, RdbError
from hashslot.node.persistence.encodings.modules import (
    Loading,
    ModulePart,
    ModuleType,
    PartReader,
)
from hashslot.node.types.suggestions import Suggestions


def _iter_parts(value: Suggestions) -> Iterator[ModulePart]:
    """Yield the RDB items of the autocomplete dictionary `value`: its size, then each entry's text, score and payload."""
    yield len(value)
    for _, text, score, payload in value:
        yield from (text + b"\0", score, payload + b"\0")


def _from_parts(reader: PartReader) -> Loading[Suggestions]:
    """Build an autocomplete dictionary (FT.SUGADD) from the numbers and strings that an RDB stores for it.

    Raises: RdbError if they are invalid; EmptyValue if there is no entry.
    """
    value = Suggestions()
    yield from reader.wait_for(1)
    for _ in range(reader.read_integer(0, sys.maxsize)):
        yield from reader.wait_for(3)
        text, score, payload = reader.read_string()[:-1], reader.read_double(), reader.read_string()[:-1]
        if math.isnan(score):
            raise RdbError("the score of a suggestion is not a number")
        value.load_entry(text, score, payload)
    if not len(value):
        yield from reader.wait_for_end()
        reader.expect_end()
        raise EmptyValue("a suggestion dictionary is empty")
    return value


MODULES = (
    ModuleType("trietype0", 1, Suggestions, lambda value: _iter_parts(value.copy()), _from_parts, detach=lambda value: None),
)
