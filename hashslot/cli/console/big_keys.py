"""--bigkeys, with redis-cli's report. Performs I/O: sockets and standard output."""

import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from hashslot.cli.console.arguments import ConsoleError
from hashslot.cli.console.bulk import connect_to_scanned_nodes, scan_batches
from hashslot.cli.console.connection import ConsoleConnection
from hashslot.cli.console.session import ConsoleSession
from hashslot.cli.console.streams import print_line, print_note
from hashslot.cli.console.typed_replies import ERROR, TypedReply, encode_command
from hashslot.node.text.quoting import quote_bytes

_SIZE_COMMANDS = {
    "string": b"STRLEN",
    "list": b"LLEN",
    "set": b"SCARD",
    "hash": b"HLEN",
    "zset": b"ZCARD",
    "stream": b"XLEN",
}
_UNITS = {"string": "bytes", "list": "items", "set": "members", "hash": "fields", "zset": "members", "stream": "entries"}
_SCANS_PER_PAUSE = 100
_KEYS_PER_PROGRESS_LINE = 1_000_000
_HEADER = """
# Scanning the entire keyspace to find biggest keys as well as
# average sizes per key type.  You can use -i 0.1 to sleep 0.1 sec
# per 100 SCAN commands (not usually needed).
"""


@dataclass(slots=True)
class _TypeTotals:
    """The number and the total size of the keys of one type, and the biggest of them, quoted."""

    unit: str = "?"
    count: int = 0
    size: int = 0
    biggest_key: str = ""
    biggest_size: int = 0


class _Report:
    """Adds up the scanned keys, and prints the progress and the summary."""

    def __init__(self, expected_keys: int) -> None:
        """Create an empty --bigkeys report for a scan of about `expected_keys` keys."""
        self._expected_keys = max(expected_keys, 1)
        self._types = {name: _TypeTotals(unit) for name, unit in _UNITS.items()}
        self._keys = self._key_bytes = 0

    def add_batch(self, batch: Iterator[tuple[bytes, str, int]]) -> None:
        """Count each key, type and size in `batch`, and print the keys that are the biggest so far."""
        progress = f"[{100 * self._keys / self._expected_keys:05.2f}%]"
        for key, name, size in batch:
            totals = self._types.setdefault(name, _TypeTotals())
            totals.count += 1
            totals.size += size
            self._keys += 1
            self._key_bytes += len(key)
            if size > totals.biggest_size:
                totals.biggest_key, totals.biggest_size = quote_bytes(key).decode(), size
                print_line(f"{progress} Biggest {name:6} found so far {totals.biggest_key} with {size} {totals.unit}")
            if self._keys % _KEYS_PER_PROGRESS_LINE == 0:
                print_line(f"{progress} Sampled {self._keys} keys so far")

    def print_summary(self) -> None:
        """Print the biggest key and the totals of each type."""
        keys = max(self._keys, 1)
        print_line(f"\n-------- summary -------\n\nSampled {self._keys} keys in the keyspace!")
        print_line(f"Total key length in bytes is {self._key_bytes} (avg len {self._key_bytes / keys:.2f})\n")
        for name, totals in self._types.items():
            if totals.biggest_key:
                print_line(f"Biggest {name:>6} found {totals.biggest_key} has {totals.biggest_size} {totals.unit}")
        print_line("")
        for name, totals in self._types.items():
            share, average = 100 * totals.count / keys, totals.size / max(totals.count, 1)
            print_line(
                f"{totals.count} {name}s with {totals.size} {totals.unit} ({share:05.2f}% of keys, avg size {average:.2f})"
            )


def report_big_keys(session: ConsoleSession) -> int:
    """Print the biggest key of each type, and return the exit status. Raises: ConsoleError if it fails."""
    report = _Report(sum(map(_count_keys, connect_to_scanned_nodes(session))))
    print_line(_HEADER)
    try:
        for connection in connect_to_scanned_nodes(session):
            connection.execute(b"READONLY")  # A replica in a cluster needs it, and a standalone server may refuse it.
            for number, keys in enumerate(scan_batches(connection, session.options), 1):
                report.add_batch(_measure_keys(connection, keys))
                if number % _SCANS_PER_PAUSE == 0:
                    time.sleep(session.options.interval_s)
    except KeyboardInterrupt:
        print_note("Interrupted. The summary covers only the keys that were scanned.")
        report.print_summary()
        raise
    report.print_summary()
    return 0


def _count_keys(connection: ConsoleConnection) -> int:
    """Return the number of keys in the current database. Raises: ConsoleError if it fails."""
    reply = connection.execute(b"DBSIZE")
    if reply.kind == ERROR:
        raise ConsoleError(f"Couldn't determine DBSIZE: {reply}")
    return int(reply.text)


def _execute_all(connection: ConsoleConnection, commands: Sequence[Sequence[bytes]]) -> list[TypedReply]:
    """Send `commands` as one pipeline, and return their replies."""
    connection.send(b"".join(map(encode_command, commands)))
    return [connection.receive() for _ in commands]


def _measure_keys(connection: ConsoleConnection, keys: Sequence[bytes]) -> Iterator[tuple[bytes, str, int]]:
    """Yield (key, type, size) for each of `keys` that still exists. The size is 0 if it cannot be measured.

    Raises: ConsoleError if TYPE fails.
    """
    types = {}
    for key, reply in zip(keys, _execute_all(connection, [(b"TYPE", key) for key in keys]), strict=True):
        if reply.kind == ERROR:
            raise ConsoleError(f"TYPE returned an error: {reply}")
        if reply.text != b"none":
            types[key] = str(reply)
    commands = [(_SIZE_COMMANDS[name], key) for key, name in types.items() if name in _SIZE_COMMANDS]
    sizes = {}
    for (command, key), reply in zip(commands, _execute_all(connection, commands), strict=True):
        if reply.kind == ERROR:
            print_note(f"Warning: {command.decode()} on {quote_bytes(key).decode()} failed: {reply}")
        else:
            sizes[key] = int(reply.text)
    for key, name in types.items():
        yield key, name, sizes.get(key, 0)
