"""Parse the header and the rows of a table of keys, such as a CSV file. No I/O."""

from __future__ import annotations

import csv
import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from hashslot.plan.records import KeyCount, StoredKey

KEY_COLUMNS = ("key", "keys", "key name", "keyname")
COUNT_COLUMNS = ("count", "counts", "requests", "hits", "calls", "accesses", "frequency", "freq", "weight", "n")
SIZE_COLUMNS = ("size", "bytes", "memory", "size in bytes")
DATABASE_COLUMNS = ("database", "db")
DELIMITERS = ("\t", ",", ";", "|", " ")
USE_HEADER = "If each line is a key, add a first line that says: key"
_WHOLE_NUMBER = re.compile(r"\s*[0-9]{1,18}(\.0)?\s*")


def split_header(line: bytes, delimiter: str) -> list[str]:
    """Return the names of the columns in `line`, in lower case and with spaces for underscores."""
    return [name.strip(' "').lower().replace("_", " ") for name in line.decode("latin-1").split(delimiter)]


def find_column(names: Sequence[str], known: Collection[str]) -> int | None:
    """Return the index of the first of `names` that is `known`, or None."""
    return next((index for index, name in enumerate(names) if name in known), None)


def split_row(line: bytes, delimiter: str) -> list[str]:
    """Return the cells of `line`, decoded as Latin-1. Raises: csv.Error if a quote is misplaced."""
    return next(csv.reader([line.decode("latin-1")], delimiter=delimiter, skipinitialspace=True, strict=True))


@dataclass(frozen=True, slots=True)
class KeyColumns:
    """A table with `width` columns, and the indexes of those with the `key`, its `count`, `size` and `database`."""

    delimiter: str
    width: int
    key: int
    count: int | None
    size: int | None
    database: int | None = None

    def split(self, line: bytes) -> list[str]:
        """Return the cells of `line`. Raises: csv.Error."""
        return split_row(line, self.delimiter)

    def can_parse(self, line: bytes) -> bool:
        """Return whether `line` of a key list can be parsed with this column layout."""
        try:
            self.parse(line)
        except (ValueError, csv.Error):
            return False
        return True

    def parse(self, line: bytes) -> list[KeyCount | StoredKey]:
        """Parse one CSV `line` of a key list, and return its records. Raises: ValueError or csv.Error."""
        cells = self.split(line)
        if not any(cells):
            return []
        if len(cells) < self.width or any(cells[self.width :]):
            raise ValueError(
                f"Expected {self.width} columns. Put a key that contains {self.delimiter!r} in double quotes. {USE_HEADER}"
            )
        key = cells[self.key].encode("latin-1").strip()
        if not key and b'""' not in line:
            raise ValueError('Its key is missing. Write "" for the key of length 0.')
        return self.build_records(key, 0 if self.database is None else _parse_database(cells[self.database]), cells)

    def build_records(self, key: bytes, database: int, cells: Sequence[str]) -> list[KeyCount | StoredKey]:
        """Return records with the request count of `key`, its size or both, from the `cells` of its row."""
        records: list[KeyCount | StoredKey] = []
        if self.count is not None:
            records.append(KeyCount(key, parse_whole_number(cells[self.count])))
        if self.size is not None or database:
            records.append(StoredKey(database, key, 0 if self.size is None else parse_whole_number(cells[self.size])))
        return records


def _parse_database(cell: str) -> int:
    """Parse the database number in the CSV `cell`, such as "3" or "db3". An empty cell, as in a totals row, gives 0.

    Raises: ValueError for any other text.
    """
    return parse_whole_number(cell.strip().lower().removeprefix("db") or "0")


def parse_whole_number(cell: str) -> int:
    """Return the number in `cell`. Raises: ValueError unless it is only digits, because 1.234 has two readings."""
    if not _WHOLE_NUMBER.fullmatch(cell):
        raise ValueError("Expected a whole number without separators, such as 1234.")
    return int(cell.partition(".")[0])
