"""Parse a list of keys. No I/O.

    user:1              one request per line
    "user:\\xff"         the same, quoted as by redis-cli, with or without its numbering
    user:1,250          a key and its requests, separated by a comma, semicolon, tab or space
        250 user:1      the output of `uniq -c`
    key,type,size       a table whose header names a `key` column, and perhaps columns of counts, sizes and databases
    time,op,key,size    a request trace (`traces.py`)

Any text can be a key. So the first lines decide the form, every later line must have it, and text that looks like
something else is refused. The header `key` settles any doubt.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass

from hashslot.plan.columns import (
    COUNT_COLUMNS,
    DATABASE_COLUMNS,
    DELIMITERS,
    KEY_COLUMNS,
    SIZE_COLUMNS,
    USE_HEADER,
    KeyColumns,
    find_column,
    split_header,
)
from hashslot.plan.monitor_log import is_monitor_log, split_quoted
from hashslot.plan.operations import find_command
from hashslot.plan.records import KeyCount, PlanError, StoredKey, format_key
from hashslot.plan.traces import (
    detect_trace_header,
    infer_trace_columns,
    is_operation_and_key,
)

_QUOTED = re.compile(rb' *(?:\d+\) )?(".*")\s*')
_COUNT_FIRST = re.compile(rb" *(\d+) (.+)")
_ANY_NUMBER = rb'"?[-+]?\d[\d., \x27\xc2\xa0\xe2\x80\xaf]{0,24}(?:[eE][-+]\d+)?"?'
"""A number as any program may write it. Only plain ones are accepted, but the others must not be taken for keys."""
_CONTROL_BYTES = bytes(set(range(32)) - set(b"\t"))
_TOTAL_LABELS = (b"total", b"totals", b"grand total", b"sum")
_MAX_REMEMBERED_KEYS = 100_000
_REQUEST_TRACE = "request trace"

_LineParser = Callable[[bytes], Sequence[KeyCount | StoredKey]]
"""Returns the records on a line. Raises ValueError, with what it expected, if the line has another form."""


class AmbiguousKeysError(PlanError):
    """Each line may be one key, but there is a `doubt`, which names a line."""

    def __init__(self, doubt: str, remedy: str = "", excerpt: str = "") -> None:
        """Create the error for a file whose lines may or may not be key names.

        `doubt` says why that is unclear, `excerpt` quotes the file, and `remedy` says what to do if they are not keys.
        """
        super().__init__(doubt, excerpt, f"{remedy}\n{USE_HEADER}".lstrip())
        self.doubt = str(self).partition("\n")[0]


@dataclass(frozen=True, slots=True)
class KeyListForm:
    """The form of a key list: its `description`, the parser of its lines, and its `header` line if it has one."""

    description: str
    parse: _LineParser
    header: bytes | None = None


def remove_separator_hint(sample: list[bytes]) -> list[bytes]:
    """Return `sample`, the first lines of a CSV file, with any leading `sep=,` line from a spreadsheet blanked out."""
    has_hint = re.fullmatch(rb'"?sep=[\t,;| ]"?[\s,;]*', sample[0], re.IGNORECASE) and any(map(bytes.strip, sample[1:]))
    return [b"", *sample[1:]] if has_hint else sample


def detect_key_list(sample: Sequence[bytes]) -> KeyListForm:
    """Detect the format of a file that lists keys, from its first lines `sample`, which must not all be blank.

    Raises: PlanError if the lines are not a key list, or AmbiguousKeysError if that is uncertain.
    """
    lines = [line for line in sample if line.strip()]
    if columns := detect_trace_header(lines):
        return KeyListForm(_REQUEST_TRACE, columns.parse, lines[0])
    if form := _detect_header(lines):
        return form
    if header := next(filter(_is_table_header, lines[1:]), None):
        raise PlanError(
            f"line {sample.index(header) + 1} looks like a table's header",
            remedy=f"Remove the lines above it.\n{USE_HEADER}",
        )
    first = f"line {sample.index(lines[0]) + 1}"
    text = b"".join(lines)
    if len(text) > 64 and len(text.translate(None, _CONTROL_BYTES)) < 0.95 * len(text):
        raise PlanError(f"{first} is binary data of no known format. List binary keys with `hashslot cli --no-raw --scan`.")
    if _holds_for_most(lines, _is_command) and not all(map(is_operation_and_key, lines)):
        raise PlanError(
            f"{first} is a command without MONITOR's time and client. Record with `hashslot cli HOST:PORT monitor > FILE`."
            f"\n{USE_HEADER}"
        )
    if columns := infer_trace_columns(lines):
        return KeyListForm(_REQUEST_TRACE, columns.parse)
    for delimiter in DELIMITERS:
        ends_in_number = re.compile(rb"\S *%b *%b[\s,;]*$" % (re.escape(delimiter.encode()), _ANY_NUMBER))
        if _holds_for_most(lines, ends_in_number.search):
            return _detect_counts(lines, delimiter, first)
    if _holds_for_most(lines, _QUOTED.fullmatch):
        return KeyListForm("key list", _parse_quoted)
    if _holds_for_most(lines, lambda line: len(line.split()) > 3):
        raise AmbiguousKeysError(f"{first} is neither a line of MONITOR nor a typical key", excerpt=format_key(lines[0], 40))
    if _holds_for_most(lines, _COUNT_FIRST.fullmatch):
        return KeyListForm("key list with counts", _parse_count_first)
    if _holds_for_most(lines, re.compile(rb"\t|^\d+[,;]|[,;]\d+[,;]").search):
        raise AmbiguousKeysError(f"{first} may start a table without a header", "For a table, add one such as key,count.")
    is_padded = _holds_for_most(lines, lambda line: line.endswith(b" "))
    return KeyListForm("key list", lambda line: _parse_bare(line.rstrip())) if is_padded else BARE_KEYS


def parse_key_list(lines: Iterable[bytes], form: KeyListForm, notes: list[str]) -> Iterator[KeyCount | StoredKey]:
    """Yield the records on `lines`. If one of the first keys has a size again, leave that out, and say so in `notes`.

    Raises: PlanError if a line does not have the `form`.
    """
    sized_keys: set[tuple[int, bytes]] = set()
    repeats = 0
    for record in _parse_lines(lines, form):
        if isinstance(record, StoredKey) and record.memory:
            if (record.database, record.key) in sized_keys:
                repeats += 1
                continue
            if len(sized_keys) < _MAX_REMEMBERED_KEYS:
                sized_keys.add((record.database, record.key))
        yield record
    if repeats:
        notes.append(f"{repeats:,} rows repeat a key, whose size counts once; if rows are requests, add a column `time`")


def _parse_lines(lines: Iterable[bytes], form: KeyListForm) -> Iterator[KeyCount | StoredKey]:
    """Yield the records on `lines`, but not the header, or a row such as "Total" with the sum of the others."""
    header, total = form.header, 0
    for number, line in enumerate(lines, 1):
        if line == header:
            header = header if form.parse is not _parse_bare else None  # Tables that were joined repeat their header.
            continue
        try:
            records = form.parse(line) if line.strip() else ()
        except (ValueError, csv.Error) as error:
            raise PlanError(f"line {number:,} does not fit a {form.description}", format_key(line), str(error)) from None
        if records:
            amount = records[0].requests if isinstance(records[0], KeyCount) else records[0].memory
            if not (amount == total > 1 and records[0].key.lower().rstrip(b":") in _TOTAL_LABELS):
                total += amount
                yield from records


def _is_command(line: bytes) -> bool:
    """Return whether `line` is a command with arguments. "GET /index.html" is not, because caches have such keys."""
    if b" " not in line or line.startswith((b"GET /", b"GET http")):
        return False
    return find_command(line.replace(b'"', b"").split() or [b""]) is not None


def _holds_for_most(lines: Sequence[bytes], test: Callable[[bytes], object]) -> bool:
    """Return whether `test` is true for more than half of `lines`."""
    return 2 * sum(bool(test(line)) for line in lines) > len(lines)


def _is_table_header(line: bytes) -> bool:
    """Return whether `line` names a column of keys, and one of counts, sizes, times or operations."""
    if any(delimiter in line for delimiter in b"\t,;") and detect_trace_header([line]):
        return True
    headers = (set(split_header(line, delimiter)) for delimiter in "\t,;")
    return any(names.intersection(KEY_COLUMNS) and names.intersection(COUNT_COLUMNS + SIZE_COLUMNS) for names in headers)


def _detect_header(lines: Sequence[bytes]) -> KeyListForm | None:
    """Detect the format of a key list from its header, the first of `lines`. Return None if that names no key column.

    Raises: PlanError if the header has several columns, but none for counts or sizes.
    """
    for delimiter in DELIMITERS:
        names = split_header(lines[0], delimiter)
        key, count, size, database = (
            find_column(names, known) for known in (KEY_COLUMNS, COUNT_COLUMNS, SIZE_COLUMNS, DATABASE_COLUMNS)
        )
        if key is None or (delimiter == " " and count is None and size is None):
            continue
        if len(names) == 1:
            is_quoted = _holds_for_most(lines, _QUOTED.fullmatch)
            return KeyListForm("key list", _parse_quoted if is_quoted else _parse_bare, lines[0])
        if count is None and size is None:
            raise PlanError(
                "its header names no column `count` or `size`",
                format_key(lines[0]),
                "Rename the column. If each row is a request, name a column `time` or `op`.",
            )
        description = "key list with " + ("sizes" if count is None else "counts")
        return KeyListForm(description, KeyColumns(delimiter, len(names), key, count, size, database).parse, lines[0])
    return None


def _detect_counts(lines: Sequence[bytes], delimiter: str, first: str) -> KeyListForm:
    """Detect the format of a key list whose `lines` mostly end in `delimiter` and a number, taken as a request count.

    `first` is how error messages refer to the first line.

    Raises: AmbiguousKeysError if the numbers may as well be part of the keys.
    """
    columns = KeyColumns(delimiter, 2, 0, 1, None)
    if lines[0].decode("latin-1").rpartition(delimiter)[2].strip(' "').lower() in COUNT_COLUMNS:
        return KeyListForm("key list with counts", columns.parse, lines[0])
    if not columns.can_parse(lines[0]) and not _holds_for_most(lines, columns.can_parse):
        doubt = f"{first} does not fit a key list with counts, but ends in a number"
        raise AmbiguousKeysError(
            doubt, "For counts, write two columns and whole numbers without separators.", format_key(lines[0])
        )
    keys = {line.rpartition(delimiter.encode())[0] for line in lines}
    if delimiter == "|" or len(keys) < len(lines):
        remedy = f"For counts, add a first line that says: key{delimiter}count"
        raise AmbiguousKeysError(f"{first} may be a key, or a key and its count", remedy)
    return KeyListForm("key list with counts", columns.parse)


def _parse_bare(line: bytes) -> list[KeyCount]:
    """Treat a key list's whole `line` as one unquoted key, and return that key with a request count of 1."""
    if b'] "' in line and is_monitor_log([line]):
        raise ValueError("It is a line of MONITOR. Give the log as a source of its own.")
    return [KeyCount(line, 1)]


BARE_KEYS = KeyListForm("key list", _parse_bare)
"""The form in which each line is one key, exactly as it stands."""


def _parse_quoted(line: bytes) -> list[KeyCount]:
    """Parse a key list's `line` that holds one key in double quotes, and return that key with a request count of 1."""
    match = _QUOTED.fullmatch(line)
    if match is None or len(keys := split_quoted(match[1])[1]) != 1:
        raise ValueError("Expected one key in double quotes, as on the other lines.")
    return [KeyCount(keys[0], 1)]


def _parse_count_first(line: bytes) -> list[KeyCount]:
    """Return the key and its count on a `line` of `uniq -c`."""
    if (match := _COUNT_FIRST.fullmatch(line.rstrip())) is None:
        raise ValueError(f"Expected a count and a key, as on the other lines. {USE_HEADER}")
    key = _parse_quoted(match[2])[0].key if _QUOTED.fullmatch(match[2]) else match[2]
    return [KeyCount(key, int(match[1]))]
