"""Count the selected writes by kind and time, and print them. Performs I/O: files and the terminal.

Each kind of write gets one row for each period in which its rate was steady. A burst is therefore a row of its own,
however long the whole time is. The less it exceeds the usual rate, the less exact are its first and last second.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from operator import itemgetter
from pathlib import Path

from msgspec import Struct
from msgspec.structs import asdict, astuple, replace

from hashslot.admin import display
from hashslot.admin.backup.aof_source import wait_for_earliest_s
from hashslot.admin.backup.past import format_time
from hashslot.admin.byte_progress import show_progress
from hashslot.admin.undo.write_log import LoggedTransaction, Write, WriteLog, find_recorded_aofs
from hashslot.admin.undo.write_selection import WriteSelection
from hashslot.cluster.startup.nodes_conf import NodesConfError, parse_nodes_conf
from hashslot.formats.host_port import HostPort
from hashslot.formats.key_patterns import DIGITS_TO_ZERO, KeyPatterns
from hashslot.formats.printing import echo
from hashslot.gossip.messages import NodeFlag
from hashslot.node.aof.retained_files import RETAINED_DIRECTORY, ROLES_FILE
from hashslot.node.text.terminal import format_arguments, format_key

_FIELD_COMMANDS = frozenset(("HSET", "HMSET", "HSETNX", "HDEL", "HINCRBY", "JSON.SET", "JSON.DEL"))
"""The commands whose second argument, a field or a path, is part of their kind."""
_SURPRISE_LIMITS = (0.5, 1, 2, 4, 8, 12)
"""Periods are joined in rounds, the most alike first. Chance alone gives the last value about once in a million times."""
_STEADY_RATIO = 1.5
_BATCH_WRITES = 10_000
_ROWS_MAX, _BAR_WIDTH, _PATTERN_BYTES = 60, 20, 60


class Period(Struct):
    """The number of `writes` from the second `since_s` on, and before `until_s`."""

    since_s: int
    until_s: int
    writes: int

    @property
    def rate(self) -> float:
        """The writes per second."""
        return self.writes / (self.until_s - self.since_s)

    @property
    def likelihood(self) -> float:
        """The part of the log-likelihood of a Poisson process that depends on how time is divided into periods."""
        return self.writes * math.log(self.rate) if self.writes else 0


class Row(Period):
    """The writes of one kind in one period. `keys` and `field` are printable patterns."""

    command: str
    keys: str
    field: str


def show_history(paths: Sequence[Path], selection: WriteSelection, *, lists: bool, as_json: bool) -> None:
    """Print the writes of `selection` in the AOFs at `paths`, or with `lists` each of them. Raises: AdminError."""
    with find_recorded_aofs(paths) as directories:
        since_s = max(selection.since_s, wait_for_earliest_s(directories) or 0)
        if since_s > selection.since_s:
            echo(f"The files reach back to {format_time(since_s)}.", err=True)
        with show_progress("Reading", None) as advance, WriteLog(directories, since_s, selection.slots, advance) as log:
            selected = _iter_selected(log.read(), selection)
            writes = sorted(selected, key=itemgetter(0)) if lists else []
            rows = _summarize(writes if lists else selected)
        shown = replace(selection, since_s=rows[0].since_s, until_s=max(row.until_s for row in rows)) if rows else None
        command = shown and shown.format_undo(_find_address(directories), paths)
    if as_json:
        listed = [
            {
                "time_s": second,
                "command": write.name,
                "arguments": [format_key(arg, len(arg)) for arg in write.args[1:]],
                "is_noop": bool(write.noop),
            }
            for second, write in writes
        ]
        display.print_json({"rows": list(map(asdict, rows)), "writes": listed, "undo": command})
        return
    if writes:
        table = [(_format_second(second), _format_name(write), format_arguments(write.args[1:])) for second, write in writes]
        display.print_table(("time", "command", "arguments"), table)
    elif rows:
        _print_rows(rows)
    if command and not (selection.patterns or selection.commands or selection.arguments):
        echo("Warning: these are all writes of that time, the good ones too. Narrow them with --match, --command or --args.")
    echo(f"To undo all these writes:\n  {command}" if command else "No write matches.")


def _find_address(directories: Sequence[Path]) -> str:
    """Return the address of the node that has last recorded its role, or a placeholder if its nodes.conf is missing."""
    newest = max(directories, key=lambda each: (each / RETAINED_DIRECTORY / ROLES_FILE).stat().st_mtime)
    with suppress(OSError, NodesConfError):
        for node in parse_nodes_conf((newest.parent / "nodes.conf").read_bytes()).nodes:
            if NodeFlag.MYSELF in node.flags and node.address.port:
                return str(HostPort(node.address.ip or "127.0.0.1", node.address.port))
    return "HOST:PORT"


def _iter_selected(transactions: Iterable[LoggedTransaction], selection: WriteSelection) -> Iterator[tuple[int, Write]]:
    """Yield each write in `transactions` that meets the conditions of `selection`, with its second."""
    since_s, until_s, matches = selection.since_s, selection.until_s, selection.matches
    for transaction in transactions:
        if since_s <= transaction.second < until_s:
            for write in transaction.writes:
                if matches(write):
                    yield transaction.second, write


def _summarize(writes: Iterable[tuple[int, Write]]) -> list[Row]:
    """Return the rows that count `writes`, in the order of their starts."""
    find_key, find_field = KeyPatterns().find, KeyPatterns().find
    counts: Counter[tuple[int, str, bytes, bytes]] = Counter()
    # Most keys differ only in their digits, so a first count saves most searches for a pattern.
    shapes = (
        (
            second,
            write.name,
            write.keys[0].translate(DIGITS_TO_ZERO) if write.keys else b"*",
            write.args[2].translate(DIGITS_TO_ZERO) if write.name in _FIELD_COMMANDS else b"",
        )
        for second, write in writes
    )
    while batch := Counter(islice(shapes, _BATCH_WRITES)):
        for (second, name, key, field), count in batch.items():
            counts[second, name, find_key(key), find_field(field)] += count
    kinds: defaultdict[tuple[str, ...], Counter[int]] = defaultdict(Counter)
    for (second, name, keys, field), count in counts.items():
        patterns = find_key(keys), find_field(field)  # They may have become more general.
        kinds[name, *(format_key(pattern, _PATTERN_BYTES) for pattern in patterns)][second] += count
    rows = [Row(*astuple(period), *kind) for kind, seconds in kinds.items() for period in find_periods(seconds)]
    return sorted(rows, key=astuple)


def find_periods(counts: Mapping[int, int]) -> list[Period]:
    """Divide the seconds that have these `counts` of writes into periods of a steady rate. Idle ones are left out."""
    periods: list[Period] = []
    for second in sorted(counts):
        if periods and periods[-1].until_s < second:
            periods.append(Period(periods[-1].until_s, second, 0))
        periods.append(Period(second, second + 1, counts[second]))
    for limit in _SURPRISE_LIMITS:
        unjoined, periods = periods, []
        for period in unjoined:
            periods.append(period)
            while len(periods) > 1 and (joined := _join(periods[-2], periods[-1], limit)):
                periods[-2:] = [joined]
    return [_drop_idle_ends(period, counts) for period in periods if period.writes]


def _drop_idle_ends(period: Period, counts: Mapping[int, int]) -> Period:
    """Return `period` from its first to its last second that has writes in `counts`."""
    seconds = range(period.since_s, period.until_s)
    first_s, last_s = (next(filter(counts.__contains__, each)) for each in (seconds, reversed(seconds)))
    return Period(first_s, last_s + 1, period.writes)


def _join(first: Period, second: Period, limit: float) -> Period | None:
    """Return two adjacent periods as one, or None if their rates differ much, and by more than chance explains."""
    joined = Period(first.since_s, second.until_s, first.writes + second.writes)
    is_steady = limit == _SURPRISE_LIMITS[-1] and max(first.rate, second.rate) < _STEADY_RATIO * min(first.rate, second.rate)
    return joined if is_steady or first.likelihood + second.likelihood - joined.likelihood < limit else None


def _print_rows(rows: Sequence[Row]) -> None:
    """Print `rows` as a table. If there are too many, all flushes and those with the highest rates are shown."""
    shown = sorted(rows, key=lambda row: (not row.command.startswith("FLUSH"), -row.rate))[:_ROWS_MAX]
    highest, table = max(row.rate for row in shown), []
    for row in sorted(shown, key=astuple):
        times, bar = map(_format_second, (row.since_s, row.until_s)), "#" * math.ceil(_BAR_WIDTH * row.rate / highest)
        table.append((*times, row.command, row.keys, row.field, f"{row.writes:,}", f"{row.rate:,.1f}", bar))
    headings = ("since", "until", "command", "keys", "field", "writes", "per second", "rate")
    display.print_table(headings, table, right=("writes", "per second"))
    if len(rows) > len(shown):
        echo(f"{len(rows) - len(shown):,} rows with lower rates are left out. Select less, or pass --json.")


def _format_name(write: Write) -> str:
    """Return the command of `write`, with a mark if it has changed nothing. A no-op has its client's own arguments."""
    if not write.noop:
        return write.name
    sent = write.args[0].decode().upper()
    return f"{write.name} (no-op)" if sent == write.name else f"{write.name} (no-op {sent})"


def _format_second(second: int) -> str:
    """Return the time of day of a Unix time, in a form that --since and --until accept."""
    return format_time(second).partition("T")[2]
