"""Parse the output of MONITOR, as redis-cli prints it or as the server sends it. No I/O. Hot: runs once per line.

1700000000.123456 [0 127.0.0.1:50092] "SET" "user:1" "caf\\xc3\\xa9"
"""

import re
from codecs import escape_decode
from collections.abc import Iterator, Sequence

from hashslot.node.text.encodings import explain_invisible_character
from hashslot.plan.operations import find_command
from hashslot.plan.records import LoggedRequest, PlanError, format_key

CLOSED_BY_SERVER = "the server closed the connection of MONITOR"
_CLOSED = re.compile(rb"(Error: )?Server closed the connection|Error: Connection reset by peer")
_ORIGIN = re.compile(rb'\d \[\d+ \S.*?\] +\\?"')
"""The middle of a line, which identifies a log even if a tool has added to its lines."""
_CLIENT_LINE = re.compile(
    rb"\+?OK|\^C|\([\d.]+s\)|Warning: Using a password .*|Reading messages.*|-> .*|(\S+> ?)?monitor|\S+>|"
    rb"|command terminated with exit code \d+|Defaulted container .*|Unable to use a TTY .*|Terminated(: 15)?|Killed"
    rb"|(Shared )?connection to \S+ closed\.|nohup: ignoring input|" + _CLOSED.pattern,
    re.IGNORECASE,
)
"""The lines that a client such as redis-cli prints itself, and those of kubectl, ssh or a shell that runs it."""
_REFUSAL = re.compile(rb"(\(error\) |-)?(NOAUTH|NOPERM|WRONGPASS|DENIED|ERR|AUTH failed:|Could not connect) ")
_LINE_START = re.compile(rb"\+?\d+(\.\d*( \[|\s*$)|$)")
_INVALID_ESCAPE = re.compile(rb"\\[^xnrtab]")
_INCOMPLETE = "the last line, {:,}, is incomplete and was left out"
_MAX_ORIGINS = 50_000
_MAX_SHOWN_BYTES = 40
"""An error shows only the start of a line, where there is no value or password."""


def is_monitor_log(sample: Sequence[bytes]) -> bool:
    """Return whether the first lines of a file, `sample`, come from MONITOR, or from an attempt to run it."""
    if any(_ORIGIN.search(line, 0, 300) for line in sample):
        return True
    return all(_CLIENT_LINE.fullmatch(line.strip()) or _REFUSAL.match(line) for line in sample)


def parse_monitor_log(lines: Iterator[bytes], notes: list[str]) -> Iterator[LoggedRequest]:
    """Yield the request on each of `lines`. If the last line is cut off, or the server ended the log, say so in `notes`.

    An empty line must follow the last one if that has its line ending.

    Raises: PlanError for any other line that is neither a request nor one of redis-cli's own.
    """
    origins: dict[bytes, tuple[int, bytes]] = {}
    previous, number = None, 0
    for number, line in enumerate(lines, 1):
        try:
            head, args = split_quoted(line)
            stamp, _, origin = head.partition(b" [")
            database, client = origins.get(origin) or _parse_origin(origin, origins)
            request = LoggedRequest(number, float(stamp), database, client, args)
        except ValueError:
            if _CLOSED.match(line) and CLOSED_BY_SERVER not in notes:
                notes.append(CLOSED_BY_SERVER)
            if _CLIENT_LINE.fullmatch(line.strip()):
                continue
            # Stopping redis-cli can cut off the line that it is writing.
            if previous and _LINE_START.match(line) and all(_CLIENT_LINE.fullmatch(rest.strip()) for rest in lines):
                notes.append(_INCOMPLETE.format(number))
                break
            raise _explain_line(number, line) from None
        if previous is not None:
            yield previous
        previous = request
    if previous is None:
        return
    if previous.line == number:  # It may have been cut off between two arguments.
        if (command := find_command(previous.args)) and len(previous.args) < command.min_args:
            notes.append(_INCOMPLETE.format(number))
            return
        notes.append(f"the last line, {number:,}, has no line ending and may be incomplete")
    yield previous


def _parse_origin(origin: bytes, known: dict[bytes, tuple[int, bytes]]) -> tuple[int, bytes]:
    """Return the database and the client in `origin`, such as "0 127.0.0.1:50092] ", and add them to `known`.

    Raises: ValueError if it has another form.
    """
    database, _, client = origin.removesuffix(b"] ").partition(b" ")
    if not database.isdigit() or not client or not origin.endswith(b"] "):
        raise ValueError(origin)
    if len(known) >= _MAX_ORIGINS:
        known.clear()
    known[origin] = int(database), client
    return known[origin]


def split_quoted(text: bytes) -> tuple[bytes, list[bytes]]:
    """Return what precedes the first quote in `text`, and the arguments from there on, which are quoted as by Redis.

    This is many times faster than `split_arguments`, which also accepts bare arguments and goes byte by byte.

    Raises: ValueError if there is no argument, or the quotes or escapes are invalid.
    """
    has_escapes = 92 in text  # 92 is the backslash.
    if has_escapes:
        text = text.replace(b"\\\\", b"\\x5c").replace(b'\\"', b"\\x22")
    parts = text.split(b'"')
    if 2 * parts[2:-1:2].count(b" ") + 3 != len(parts) or (parts[-1] and parts[-1].strip() not in (b"", b"^C")):
        raise ValueError("Expected arguments in double quotes.")
    if not has_escapes:
        return parts[0], parts[1::2]
    if _INVALID_ESCAPE.search(text):
        raise ValueError("It has an invalid escape.")
    return parts[0], [escape_decode(arg)[0] if 92 in arg else arg for arg in parts[1::2]]


def _explain_line(number: int, line: bytes) -> PlanError:
    """Build the `PlanError` that explains why `line`, at line `number` of a MONITOR log, is not a valid entry."""
    if _REFUSAL.match(line):
        return PlanError(f"line {number:,} shows that MONITOR did not run", format_key(line))
    return PlanError(
        f"line {number:,} is not a line of MONITOR{explain_invisible_character(line[:200])}",
        format_key(line, _MAX_SHOWN_BYTES),
        'Expected TIME [DATABASE CLIENT] "COMMAND" "ARGUMENT"..., as `hashslot cli monitor > FILE` writes it.',
    )
