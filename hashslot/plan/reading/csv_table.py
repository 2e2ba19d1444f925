"""Read a CSV table whose header names its columns. No I/O.

    key,count,size,database     a row for each key
    time,op,key,size            a request trace, with a row for each request

Times only show that a table is a trace. Their unit is rarely stated, and is often too coarse to pace a replay. Lines are
decoded as Latin-1, which preserves the bytes of any key.
"""

import csv
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache
from itertools import repeat

from hashslot.node.protocol.registry import Flag
from hashslot.plan.operations import find_command
from hashslot.plan.records import MAX_REPORTED_BYTES, KeyCount, PlanError, StoredKey, TracedRequest, format_key

DELIMITERS = "\t,;| "
_NO_DELIMITER = "\uffff"  # It is not in Latin-1, so the whole line is one cell.
_COLUMN_NAMES = {
    "key": ("keys?|keyname", "anonymizedkey|cachekey|object|objectid|objid"),
    "count": ("counts?|requests|requestcount|hits|calls|accesses|frequency|freq|weight|n", "opcount"),
    "size": ("size|bytes|memory|size(in)?bytes", "valuesize|valuebytes|objectsize|objsize"),
    "op": ("op|operation|command|cmd|method",),
    "time": ("(op|request|clock)?(time|timestamp|ts|datetime)([mun]?s)?",),
    "database": ("database|db",),
}
"""Each column -> patterns for its name, in order of preference. They ignore case, spaces and punctuation."""
_COMMANDS = {
    **dict.fromkeys(("get", "gets", "get_lease", "read", "r"), b"GET"),
    **dict.fromkeys(("set", "set_lease", "add", "replace", "cas", "append", "prepend", "incr", "decr"), b"SET"),
    **dict.fromkeys(("put", "write", "w", "update", "insert"), b"SET"),
    **dict.fromkeys(("del", "delete", "unlink", "remove"), b"DEL"),
}
"""The operations of Memcached, CacheLib and YCSB -> the command that stands for each in a replay."""
_WHOLE_NUMBER = re.compile(r"\s*[0-9]{1,18}(\.0)?\s*")
_TOTAL = re.compile(r"(totals?|grand total|sum):? *", re.IGNORECASE)
_MAX_REMEMBERED_KEYS = 100_000


@dataclass(frozen=True, slots=True)
class TableHeader:
    """The `names` in a table's header, and the index of each of the `columns` that are used."""

    delimiter: str
    names: list[str]
    columns: dict[str, int]

    @property
    def description(self) -> str:
        """The table's format, as a report names it."""
        if "op" in self.columns or "time" in self.columns:
            return "request trace"
        if "count" in self.columns:
            return "key list with counts"
        return "key list with sizes" if "size" in self.columns else "key list"


TWITTER_HEADER = TableHeader(
    ",", ["time", "key", "key size", "value size", "client", "op", "TTL"], {"time": 0, "key": 1, "size": 3, "op": 5}
)
"""The columns of Twitter's cache traces, which have no header."""


def parse_header(line: bytes) -> TableHeader | None:
    """Return the header in `line`, or None unless it names a column of keys."""
    for delimiter in _NO_DELIMITER + DELIMITERS:
        names = next(csv.reader([line.decode("latin-1").lstrip("# ")], delimiter=delimiter, skipinitialspace=True), [])
        plain_names = [re.sub(r"[\s_()-]", "", name.lower()) for name in names]
        columns: dict[str, int] = {}
        for column, patterns in _COLUMN_NAMES.items():
            indexes = [index for each in patterns for index, name in enumerate(plain_names) if re.fullmatch(each, name)]
            if indexes:
                columns[column] = indexes[0]
        if "count" in columns and "op" not in columns:  # The rows are totals, so this time is not that of a request.
            columns.pop("time", None)
        is_one_column = re.fullmatch(_COLUMN_NAMES["key"][0], " ".join(plain_names).strip())
        has_other_columns = len(names) > 1 and (delimiter != " " or len(columns) > 1)  # "my key" is a key.
        if "key" in columns and (is_one_column or has_other_columns):
            return TableHeader(delimiter, names, columns)
    return None


def parse_table(header: TableHeader, lines: Iterable[bytes], start: int, notes: list[str]) -> Iterator[KeyCount | StoredKey]:
    """Yield the records on the `lines` below `header`, of which the first has the number `start`.

    `notes` receives the unused columns, and the number of sizes that were left out because their key had one already.

    Raises: PlanError if a row does not fit the header.
    """
    if unused := [name.strip() for index, name in enumerate(header.names) if name and index not in header.columns.values()]:
        notes.append(f"unused columns: {format_key(', '.join(unused).encode('latin-1'), MAX_REPORTED_BYTES)}")
    sized_keys: set[tuple[int, bytes]] = set()
    repeats = 0
    for record in _parse_rows(header, lines, start):
        if isinstance(record, StoredKey) and record.memory:
            if (record.database, record.key) in sized_keys:
                repeats += 1
                continue
            if len(sized_keys) < _MAX_REMEMBERED_KEYS:
                sized_keys.add((record.database, record.key))
        yield record
    if repeats:
        notes.append(f"{repeats:,} rows repeat a key, whose size counts once; if rows are requests, add a column `time`")


def _parse_rows(header: TableHeader, lines: Iterable[bytes], start: int) -> Iterator[KeyCount | StoredKey]:
    """Yield the records on `lines`, except for empty rows, totals, and the headers of tables that were joined."""
    texts = map(bytes.decode, lines, repeat("latin-1"))
    rows = csv.reader(texts, delimiter=header.delimiter, skipinitialspace=True, strict=True)
    is_one_column = header.delimiter == _NO_DELIMITER
    number, total = start, 0
    try:
        for row in rows:
            if is_one_column and row and (key := row[0].rstrip(" ")):
                yield KeyCount(key.encode("latin-1"), 1)
            elif any(row) and row != header.names and (records := _parse_row(header, row)):
                amount = records[0].requests if isinstance(records[0], KeyCount) else records[0].memory
                if not (amount == total > 1 and _TOTAL.fullmatch(records[0].key.decode("latin-1"))):
                    total += amount
                    yield from records
            number = start + rows.line_num
    except csv.Error as error:
        reason = str(error).replace(f"'{_NO_DELIMITER}'", "the end of the line")
        raise PlanError(f"line {number:,} is not valid CSV ({reason}). Check its double quotes.") from None
    except ValueError as error:
        excerpt = format_key(header.delimiter.join(row).encode("latin-1"))
        raise PlanError(f"line {number:,} does not fit a {header.description}", excerpt, str(error)) from None


def _parse_row(header: TableHeader, row: list[str]) -> list[KeyCount | StoredKey]:
    """Return the records in the cells `row`. Raises: ValueError, with what it expected, if they do not fit `header`."""
    columns, width = header.columns, len(header.names)
    if header is TWITTER_HEADER and len(row) > width:  # Its keys may contain commas, and are not quoted.
        row = [row[0], ",".join(row[1:-5]), *row[-5:]]
    if len(row) != width and (len(row) < width or any(row[width:])):
        raise ValueError(f"Expected {width} columns. Put a key that contains {header.delimiter!r} in double quotes.")
    key = row[columns["key"]].rstrip(" ").encode("latin-1")
    if "" in row and _TOTAL.fullmatch(row[0]) and not all(row[columns.get(name, 0)] for name in ("key", "op", "time")):
        return []
    if not key:
        raise ValueError("Its key is missing. Fill it in, or remove the row.")
    count = _parse_number(row[columns["count"]]) if "count" in columns else 1
    database = _parse_number(row[columns["database"]].lower().removeprefix("db") or "0") if "database" in columns else 0
    if "op" in columns or "time" in columns:
        size = _parse_number(row[columns["size"]] or "0") if "size" in columns else 0
        request = TracedRequest(key, count, _choose_command(row[columns["op"]]) if "op" in columns else b"GET", size)
        return [request, StoredKey(database, key, 0)] if database else [request]
    records: list[KeyCount | StoredKey] = [KeyCount(key, count)] if "count" in columns or "size" not in columns else []
    if "size" in columns or database:
        records.append(StoredKey(database, key, _parse_number(row[columns["size"]]) if "size" in columns else 0))
    return records


@lru_cache(1024)
def _parse_number(cell: str) -> int:
    """Return the number in `cell`. Raises: ValueError unless it is only digits, because 1.234 has two readings."""
    if not _WHOLE_NUMBER.fullmatch(cell):
        raise ValueError("Expected a whole number without separators, such as 1234.")
    return int(cell.partition(".")[0])


@lru_cache(1024)
def _choose_command(operation: str) -> bytes:
    """Return GET, SET or DEL for the `operation` of a trace. Raises: ValueError if it is unknown."""
    name = operation.strip().lower()
    if name in _COMMANDS:
        return _COMMANDS[name]
    if (command := find_command([name.encode("latin-1")])) is None:
        raise ValueError("Expected an operation such as get, set or delete, or a Redis command. Replace the others.")
    return b"SET" if command.flags & Flag.WRITE else b"GET"
