"""Recognize a request trace: a table with a row for each request, so that its keys repeat. No I/O.

    timestamp,op,key,size           a header names a column of keys, and one of times or operations
    0,user:1,6,250,17,get,0         Twitter's time, key, key size, value size, client, operation and TTL
    1700000000 get user:1           without a header, the cells must leave no doubt about the columns

Times only show that a table is a trace. Their unit is rarely stated, and is often too coarse to pace a replay.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from statistics import median_high

from hashslot.node.protocol.registry import Flag
from hashslot.plan.columns import (
    COUNT_COLUMNS,
    DATABASE_COLUMNS,
    DELIMITERS,
    KEY_COLUMNS,
    SIZE_COLUMNS,
    USE_HEADER,
    KeyColumns,
    find_column,
    parse_whole_number,
    split_header,
    split_row,
)
from hashslot.plan.operations import find_command
from hashslot.plan.records import KeyCount, PlanError, StoredKey, TracedRequest, format_key

_OTHER_KEY_COLUMNS = ("anonymized key", "cache key", "object", "object id", "obj id")
_OTHER_COUNT_COLUMNS = ("op count",)
_OTHER_SIZE_COLUMNS = ("value size", "value bytes", "object size", "obj size")
_OPERATION_COLUMNS = ("op", "operation", "command", "cmd", "method")
_TIME_COLUMN = re.compile(r"(op |request |clock )?(time|timestamp|ts|datetime)( \(?[mun]?s\)?)?")

_COMMANDS = {
    **dict.fromkeys(("get", "gets", "get_lease", "read", "r"), b"GET"),
    **dict.fromkeys(("set", "set_lease", "add", "replace", "cas", "append", "prepend", "incr", "decr"), b"SET"),
    **dict.fromkeys(("put", "write", "w", "update", "insert"), b"SET"),
    **dict.fromkeys(("del", "delete", "unlink", "remove"), b"DEL"),
}
"""The operations of Memcached, CacheLib and YCSB -> the command that stands for each in a replay."""

_NUMBER = re.compile(r"\d+(\.\d+)?")
_UNIX_TIME = re.compile(r"1\d{9}(\d{3}){0,3}(\.\d+)?")
_CLOCK_TIME = re.compile(r"([\d/.-]{8,10}[T ])?\d\d?:\d\d:\d\d([.,]\d+)? ?(Z|[-+][\d:]+|[AP]M)?")
_DATE = re.compile(r"\d{4}-\d\d-\d\d")
_KEY_WITH_TIME = re.compile(rb"[\w:/.-]\d{4}-\d\d-\d\d \d\d:")
"""A key such as "visits:2026-01-01 10:00:00", whose space separates no columns."""
_TWITTER_KINDS = ["number", "number", "number", "operation", "number"]
"""The columns that follow the time and the key."""


@dataclass(frozen=True, slots=True)
class TraceColumns(KeyColumns):
    """The columns of a trace, including that of the `operation`. Without a count, each row is one request."""

    operation: int | None = None

    def build_records(self, key: bytes, database: int, cells: Sequence[str]) -> list[KeyCount | StoredKey]:
        """Return the request for `key` in the `cells` of a row, and a record that names any other `database` than 0."""
        count = 1 if self.count is None else parse_whole_number(cells[self.count])
        size = 0 if self.size is None else parse_whole_number(cells[self.size].strip() or "0")
        command = b"GET" if self.operation is None else _choose_command(cells[self.operation])
        request = TracedRequest(key, count, command, size)
        return [request, StoredKey(database, key, 0)] if database else [request]


@lru_cache(1024)
def _choose_command(operation: str) -> bytes:
    """Return GET, SET or DEL for the `operation` of a trace. Raises: ValueError if it is unknown."""
    name = operation.strip().lower()
    if name in _COMMANDS:
        return _COMMANDS[name]
    if (command := find_command([name.encode("latin-1")])) is None:
        raise ValueError("Expected an operation such as get, set or delete, or a Redis command. Replace the others.")
    return b"SET" if command.flags & Flag.WRITE else b"GET"


class _TwitterColumns(TraceColumns):
    """The columns of Twitter's cache traces, whose keys may contain commas without being quoted."""

    def __init__(self, delimiter: str) -> None:
        super().__init__(delimiter, width=7, key=1, count=None, size=3, operation=5)

    def split(self, line: bytes) -> list[str]:
        """Return the cells of `line`, of which any surplus ones belong to the key. Raises: csv.Error."""
        return _join_key_cells(split_row(line.rstrip(self.delimiter.encode()), self.delimiter), self.delimiter)


def _join_key_cells(cells: list[str], delimiter: str) -> list[str]:
    """Return the `cells` of one of Twitter's rows, with all those between the time and the key's size as one."""
    end = len(cells) - len(_TWITTER_KINDS)
    return [cells[0], delimiter.join(cells[1:end]), *cells[end:]] if end > 2 else cells


def is_operation_and_key(line: bytes) -> bool:
    """Return whether `line` has only two words, of which the first is a usual operation of traces."""
    words = line.decode("latin-1").lower().split()
    return len(words) == 2 and words[0] in _COMMANDS


def detect_trace_header(lines: Sequence[bytes]) -> TraceColumns | None:
    """Return the columns that the first of `lines` names, or None unless it is the header of a trace.

    A table of sizes is a trace too if its keys repeat. A table of counts is one only if they do, and its rows fit.
    """
    for delimiter in DELIMITERS:
        names = split_header(lines[0].lstrip(b"# "), delimiter)
        key = _find_preferred_column(names, KEY_COLUMNS, _OTHER_KEY_COLUMNS)
        if key is None:
            continue
        count = _find_preferred_column(names, COUNT_COLUMNS, _OTHER_COUNT_COLUMNS)
        size = _find_preferred_column(names, SIZE_COLUMNS, _OTHER_SIZE_COLUMNS)
        database = find_column(names, DATABASE_COLUMNS)
        operation = find_column(names, _OPERATION_COLUMNS)
        if (len(names), key, size, operation) == (7, 1, 3, 5) and names[4].startswith("client"):
            return _TwitterColumns(delimiter)
        columns = TraceColumns(delimiter, len(names), key, count, size, database, operation)
        has_repeats = _has_repeated_keys(lines[1:], columns)
        has_totals = count is not None and names[count] in COUNT_COLUMNS and names[key] in KEY_COLUMNS
        if has_totals and not (has_repeats and all(map(columns.can_parse, lines[1:]))):
            return None
        has_times = any(map(_TIME_COLUMN.fullmatch, names))
        if operation is not None or has_times or (size is not None and has_repeats):
            return columns
    return None


def _find_preferred_column(names: Sequence[str], preferred: Sequence[str], others: Sequence[str]) -> int | None:
    """Return the index of the first of `names` that is `preferred`, or else of the first that is among `others`."""
    index = find_column(names, preferred)
    return find_column(names, others) if index is None else index


def _has_repeated_keys(lines: Sequence[bytes], columns: TraceColumns) -> bool:
    """Return whether several of `lines` have the same key in the same database."""
    rows = [row for row in _split_rows(lines, columns.delimiter) if len(row) >= columns.width]
    keys = {(row[columns.key], "" if columns.database is None else row[columns.database]) for row in rows}
    return len(keys) < len(rows)


def _split_rows(lines: Sequence[bytes], delimiter: str) -> list[list[str]]:
    """Return the cells of those `lines` that have any and are valid CSV, without empty ones at the end."""
    rows = []
    for line in lines:
        with suppress(csv.Error):
            if row := split_row(line.rstrip().rstrip(delimiter.encode()), delimiter):
                rows.append([cell.strip() for cell in row])
    return rows


def infer_trace_columns(lines: Sequence[bytes]) -> TraceColumns | None:
    """Return the columns of `lines`, which have no header, or None if no column has times or operations.

    Raises: PlanError if one has, but the key or the size could be in several columns.
    """
    for delimiter in DELIMITERS:
        rows = _split_rows(lines, delimiter)
        kinds = _classify_columns(rows)
        if len(kinds) < 2 or 2 * len(rows) < len(lines):
            continue
        if delimiter == "|" and "operation" not in kinds:  # Keys are often joined with this character.
            continue
        joined_kinds = _classify_columns([_join_key_cells(row, delimiter) for row in rows])
        if joined_kinds[0] in ("time", "number") and joined_kinds[2:] == _TWITTER_KINDS:
            return _TwitterColumns(delimiter)
        if len(kinds) > 2 and delimiter != " " and kinds[0] == "number" and _is_rising([row[0] for row in rows]):
            kinds[0] = "time" if "operation" in kinds else "time or rank"
        if kinds == ["number", "text"] and _has_relative_times(rows):
            kinds[0] = "time"
        is_key_with_count = kinds == ["time", "number"]  # A number of ten digits may as well be an ID.
        has_spaces_in_keys = delimiter == " " and _has_spaces_in_keys(lines, kinds)
        if {"time", "time or rank", "operation"}.isdisjoint(kinds) or is_key_with_count or has_spaces_in_keys:
            continue
        first_cells = [cell for cell, kind in zip(rows[0], kinds, strict=False) if kind in ("time", "operation")]
        has_header = all(_classify_column([cell]) == "text" for cell in first_cells)
        if not has_header and (columns := _assign_columns(kinds, delimiter)):
            return columns
        raise PlanError(
            "it seems to be a request trace, but has no header that names a column `key`",
            format_key(lines[0]),
            f"Make its first line name each column, as in {delimiter.join(('time', 'op', 'key', 'size'))}\n{USE_HEADER}",
        )
    return None


def _has_spaces_in_keys(lines: Sequence[bytes], kinds: list[str]) -> bool:
    """Return whether `lines`, whose words are of `kinds`, list HTTP requests or keys with a time, as caches have them."""
    if kinds[:2] == ["operation", "path"] or kinds == ["number", "operation", "path"]:
        return True
    return "operation" not in kinds and 2 * sum(bool(_KEY_WITH_TIME.search(line)) for line in lines) > len(lines)


def _classify_columns(rows: Sequence[Sequence[str]]) -> list[str]:
    """Return the kind of each column that most `rows` have."""
    width = median_high(map(len, rows)) if rows else 0
    return [_classify_column([row[index] for row in rows if index < len(row)]) for index in range(width)]


def _classify_column(cells: Sequence[str]) -> str:
    """Return what most `cells` are: a time, a date, an operation, a number, a path, or else text."""
    tests: dict[str, Callable[[str], object]] = {
        "time": lambda cell: _UNIX_TIME.fullmatch(cell) or _CLOCK_TIME.fullmatch(cell),
        "date": _DATE.fullmatch,
        "operation": _is_operation,
        "number": _NUMBER.fullmatch,
        "path": lambda cell: cell.startswith(("/", "http")),
    }
    return next((kind for kind, test in tests.items() if 2 * sum(bool(test(cell)) for cell in cells) > len(cells)), "text")


def _is_operation(cell: str) -> bool:
    """Return whether `cell` is one of `_COMMANDS`, or a Redis command for one key."""
    if cell.lower() in _COMMANDS:
        return True
    command = find_command([cell.encode()]) if cell.isalpha() else None
    return command is not None and command.key_index > 0


def _has_relative_times(rows: Sequence[Sequence[str]]) -> bool:
    """Return whether the numbers that begin `rows` are times, and not counts, which `sort -n` gives once for each key."""
    numbers = [row[0] for row in rows]
    has_repeated_keys = len({row[-1] for row in rows}) < len(rows)
    return _is_rising(numbers) and ("." in numbers[0] or (has_repeated_keys and set(numbers) != {"1"}))


def _is_rising(cells: Sequence[str]) -> bool:
    """Return whether the numbers among `cells` never fall, as the times since the start of a trace."""
    numbers = [float(cell) for cell in cells if _NUMBER.fullmatch(cell)]
    return numbers == sorted(numbers)


def _assign_columns(kinds: list[str], delimiter: str) -> TraceColumns | None:
    """Return the columns of a trace whose cells are of `kinds`, or None if they have several readings."""
    keys = [index for index, kind in enumerate(kinds) if kind in ("text", "path")]
    sizes = [index for index, kind in enumerate(kinds) if kind == "number"]
    if not keys and "time" in kinds[1:] and "date" not in kinds:  # That time may as well be a key of ten digits.
        return None
    if not keys and len(sizes) == 1:
        keys, sizes = sizes, []
    if len(keys) != 1 or len(sizes) > 1 or kinds.count("operation") > 1 or "time or rank" in kinds:
        return None
    key, size = keys[0], sizes[0] if sizes else None
    if size is not None and (size < key or "time" not in kinds[:key]):  # The number may as well be a count.
        return None
    return TraceColumns(delimiter, len(kinds), key, None, size, None, find_column(kinds, ("operation",)))
