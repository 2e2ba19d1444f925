"""Read a list of keys, or a table (`csv_table.py`). No I/O.

    user:1              one request per line
    "user:\\xff"         the same, quoted as by redis-cli, with or without its numbering

Any text can be a key, so lines that look like a table are refused unless a header says what they are.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import chain, dropwhile, islice

from hashslot.plan.reading.csv_table import DELIMITERS, TWITTER_HEADER, parse_header, parse_table
from hashslot.plan.reading.monitor_log import is_monitor_log, split_quoted
from hashslot.plan.records import KeyCount, PlanError, StoredKey, format_key

_MAX_LINE_BYTES = 131_072
"""The `csv` module has the same limit for a cell."""
_SAMPLE_LINES = 200
_MAX_TITLE_LINES = 10
_PASSWORD_WARNING = b"Warning: Using a password"
_PREAMBLE = re.compile(rb'("?sep=[\t,;| ]"?|%b.*)?[\s,;]*' % _PASSWORD_WARNING, re.IGNORECASE)
_QUOTED = re.compile(rb' *(?:\d+\) )?("[^"\\]*(?:\\.[^"\\]*)*")\s*')
_ONLY_FROM_CLI = re.compile(rb' *\d+\) "|".*\\x[0-9a-f]{2}')
"""The start of a quoted line that is no CSV, because it has a number or an escaped byte."""
_TWITTER_ROW = re.compile(rb"\d+,.+,\d+,\d+,\d+,[a-z]+,\d+\s*")
_BORDER = re.compile(rb"[ |+:]*---[-|+:\s]*")
_CONTROL_BYTES = bytes(set(range(32)) - set(b"\t"))
_USE_HEADER = "If each line is a key, add a first line that says: key"


def read_key_list(blocks: Iterable[bytes], notes: list[str]) -> tuple[str, Iterator[KeyCount | StoredKey]]:
    """Return the format of the list or table in `blocks`, and an iterator over its records, which adds to `notes`.

    Raises: PlanError if it looks like a table but does not start with a known header.
    """
    lines = _split_short_lines(blocks)
    numbered = dropwhile(lambda each: _PREAMBLE.fullmatch(each[1]), enumerate(lines, 1))
    head = list(islice(numbered, _SAMPLE_LINES)) or [(1, b"")]
    start, first = head[0]
    rest = chain([line for _, line in head[1:]], lines)
    header = parse_header(first)
    for number, line in head[:_MAX_TITLE_LINES]:
        if _BORDER.fullmatch(line):
            raise PlanError(f"line {number:,} is the border of a printed table. Export it as CSV, as with `psql --csv`.")
        if (other := parse_header(line)) and (header is None or len(other.columns) > len(header.columns)):
            raise PlanError(f"line {number:,} looks like a table's header. Remove the lines above it.", remedy=_USE_HEADER)
    if header is not None:
        rows = map(_convert_to_csv, rest) if len(header.names) == 1 else rest
        return header.description, parse_table(header, rows, start + 1, notes)
    if _TWITTER_ROW.fullmatch(first):
        return TWITTER_HEADER.description, parse_table(TWITTER_HEADER, chain([first], rest), start, notes)
    sample = [line.rstrip(b"\r\n") for _, line in head if line.strip()]
    if _holds_for_most(sample, _QUOTED.fullmatch):
        return "key list", _parse_keys(chain(head, numbered), _unquote_key)
    _refuse_other_content(sample, start)
    padding = b" \r\n" if _holds_for_most(sample, lambda line: line.endswith(b" ")) else b"\r\n"
    return "key list", _parse_keys(chain(head, numbered), lambda line: line.rstrip(padding))


def _split_short_lines(blocks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the lines in `blocks` with their endings. Raises: PlanError as soon as one is too long."""
    lines, count = [b""], 0
    for block in blocks:
        lines = (lines[-1] + block).splitlines(keepends=True)
        if len(longest := max(lines, key=len)) > _MAX_LINE_BYTES:
            raise PlanError(
                f"line {count + lines.index(longest) + 1:,} is longer than {_MAX_LINE_BYTES:,} bytes, "
                "the limit for a list or table. Put each key or row on a line of its own."
            )
        count += len(lines) - 1
        yield from lines[:-1]
    yield lines[-1]


def _holds_for_most(lines: Sequence[bytes], test: Callable[[bytes], object]) -> bool:
    """Return whether `test` is true for more than half of `lines`."""
    return 2 * sum(bool(test(line)) for line in lines) > len(lines)


def _refuse_other_content(sample: Sequence[bytes], start: int) -> None:
    """Raise PlanError if the lines `sample`, from the number `start` on, look like binary data or the rows of a table."""
    text = b"".join(sample)
    if len(text) > 64 and len(text.translate(None, _CONTROL_BYTES)) < 0.95 * len(text):
        raise PlanError("it is binary data of no known format. List binary keys with `hashslot cli --no-raw --scan`.")
    for delimiter in DELIMITERS:
        if 2 * sum(delimiter.encode() in line.rstrip(b" ") for line in sample) > len(sample):
            examples = "`key,count` or `count,key` or `time,key,size`".replace(",", delimiter)
            raise PlanError(
                f"line {start:,} seems to start a table, but does not name a column key",
                format_key(sample[0]),
                f"Make its first line name each column, as in {examples}.\n{_USE_HEADER}",
            )


def _parse_keys(numbered: Iterable[tuple[int, bytes]], parse_key: Callable[[bytes], bytes]) -> Iterator[KeyCount]:
    """Yield one request for the key on each of the `numbered` lines. Raises: PlanError if a line has another form."""
    for number, line in numbered:
        if line.strip() and not line.startswith(_PASSWORD_WARNING):
            try:
                if 34 in line and b'] "' in line and is_monitor_log([line]):  # 34 is the quote, and fast to find.
                    raise ValueError("It is a line of MONITOR. Give the log as a source of its own.")
                yield KeyCount(parse_key(line), 1)
            except ValueError as error:
                raise PlanError(f"line {number:,} does not fit a key list", format_key(line.rstrip()), str(error)) from None


def _unquote_key(line: bytes) -> bytes:
    """Return the key that is quoted on `line`. Raises: ValueError unless redis-cli could have printed it."""
    match = _QUOTED.fullmatch(line)
    if match is None:
        raise ValueError("Expected one key in double quotes, as on the other lines.")
    try:
        return split_quoted(match[1])[1][0]
    except ValueError:
        raise ValueError("It has an invalid escape. If the file is CSV, add a first line that says: key") from None


def _convert_to_csv(line: bytes) -> bytes:
    """Return `line` as a CSV cell if redis-cli has quoted it, and otherwise unchanged."""
    if _ONLY_FROM_CLI.match(line):
        with suppress(ValueError):
            return b'"%b"\n' % _unquote_key(line).replace(b'"', b'""')
    return line
