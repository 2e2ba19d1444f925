"""--scan, --pipe and --rdb, each of which returns the exit status. Performs I/O: sockets, files and the standard streams."""

import os
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from hashslot.cli.console.arguments import ConsoleError, ConsoleOptions
from hashslot.cli.console.connection import ConsoleConnection, ServerUnavailable
from hashslot.cli.console.session import ConsoleSession
from hashslot.cli.console.streams import print_line, print_note, write_output
from hashslot.cli.console.typed_replies import ERROR, TypedReply, encode_command
from hashslot.formats.output_file import write_output_file
from hashslot.node.base.standard_streams import get_standard_input
from hashslot.node.replication.payload_framing import PayloadFraming
from hashslot.node.text.quoting import quote_bytes

_INPUT_BYTES = 1 << 16


def scan_keys(session: ConsoleSession) -> int:
    """Print the keys that match --pattern: in `hashslot cli`, those of all primaries. Raises: ConsoleError if it fails."""
    options = session.options
    for connection in connect_to_scanned_nodes(session):
        try:
            for number, keys in enumerate(scan_batches(connection, options)):
                time.sleep(options.interval_s if number else 0)
                write_output(b"".join([(quote_bytes(key) if options.output == "terminal" else key) + b"\n" for key in keys]))
        except ServerUnavailable as error:
            if options.covers_cluster:
                raise ConsoleError(f"{error}. The list is incomplete.") from None
            raise
    return 0


def connect_to_scanned_nodes(session: ConsoleSession) -> Iterator[ConsoleConnection]:
    """Yield a connection to the current node or, in `hashslot cli`, to each primary. Raises: ConsoleError if one fails."""
    from hashslot.cli.console.whole_cluster import ONE_NODE_HINT, list_nodes

    nodes = list_nodes(session) if session.options.covers_cluster else []
    if len(nodes) < 2:
        yield session.connect()
        return
    # A primary without slots has keys while it imports its first slot.
    primaries = [each for each, entry in nodes if entry.slots or (entry.is_primary and "fail" not in entry.flags)]
    for endpoint in sorted(primaries):
        try:
            connection = session.open_connection(endpoint)
        except ServerUnavailable as error:
            raise ConsoleError(f"{error}. The list is incomplete. {ONE_NODE_HINT}") from None
        with closing(connection):
            yield connection


def scan_batches(connection: ConsoleConnection, options: ConsoleOptions) -> Iterator[list[bytes]]:
    """Yield the matching keys of each SCAN call on `connection`. Raises: ConsoleError if it fails."""
    cursor = b"0"
    while True:
        reply = connection.execute(b"SCAN", cursor, b"MATCH", os.fsencode(options.pattern), b"COUNT", b"%d" % options.count)
        if len(reply.items) != 2:
            raise ConsoleError(f"SCAN error: {reply}")
        yield [key.text for key in reply.items[1].items]
        cursor = reply.items[0].text
        if cursor == b"0":
            return


def pipe_input(session: ConsoleSession) -> int:
    """Send standard input as it is, and print the errors and the number of replies. Raises: ConsoleError if it fails."""
    connection, last_echo = session.connect(), os.urandom(10).hex().encode()
    errors = replies = 0
    for reply in _exchange_input(connection, last_echo, session.options.pipe_timeout_s):
        replies += 1
        if reply.kind == ERROR:
            errors += 1
            print_note(str(reply))
            if reply.text.startswith(b"NOAUTH"):  # The final ECHO would be refused too.
                break
    print_line(f"errors: {errors}, replies: {replies}")
    return 1 if errors else 0


def _exchange_input(connection: ConsoleConnection, last_echo: bytes, timeout_s: float) -> Iterator[TypedReply]:
    """Send standard input and then an ECHO of `last_echo`, and yield the replies that precede the echo."""
    try:
        while data := get_standard_input().read1(_INPUT_BYTES):
            connection.send(data)
            while connection.poll():
                yield from connection.parser.take_replies()
        connection.send(b"\r\n" + encode_command([b"ECHO", last_echo]))
    except ServerUnavailable:
        yield from connection.parser.take_replies()  # The last one may say why.
        raise
    print_line("All data transferred. Waiting for the last reply...")
    while (reply := connection.receive(timeout_s)).text != last_echo:
        yield reply
    print_line("Last reply received from server.")


def save_rdb(session: ConsoleSession) -> int:
    """Write a snapshot of the current node to the file of --rdb. Raises: ConsoleError if it fails."""
    connection, path = session.connect(), session.options.rdb
    if session.options.covers_cluster and b"cluster_enabled:1" in connection.execute(b"INFO", b"cluster").text:
        print_note("-> This node is in a cluster, so the file has only the keys of its shard.")
    connection.execute(b"REPLCONF", b"capa", b"eof")  # A server that refuses these still sends a snapshot.
    connection.execute(b"REPLCONF", b"rdb-only", b"1")
    connection.send_command([b"SYNC"])
    print_note(f"SYNC sent to master, writing to '{path}'")
    parts = _receive_snapshot(connection)
    try:
        size = _print_parts(parts) if path == "-" else write_output_file(Path(path), parts, 0o600)
    except OSError as error:
        raise ConsoleError(f"Error writing '{path}': {error.strerror}") from None
    print_note(f"Transfer finished with success after {size} bytes")
    return 0


def _print_parts(parts: Iterator[bytes]) -> int:
    """Write `parts` to standard output, and return their size. Raises: OSError."""
    size = 0
    for part in parts:
        write_output(part)
        size += len(part)
    return size


def _receive_snapshot(connection: ConsoleConnection) -> Iterator[bytes]:
    """Yield the parts of the RDB file that answers SYNC. Raises: ConsoleError if it is refused or fails."""
    data = b""
    while b"\r\n" not in data:
        data = (data + connection.receive_bytes()).lstrip(b"\n")  # Empty lines keep the connection alive.
    line, _, data = data.partition(b"\r\n")
    header = line.decode(errors="replace")
    try:
        framing = PayloadFraming(header)
    except ValueError:
        raise ConsoleError(f"SYNC with master failed: {header}") from None
    yield framing.feed(data)
    while not framing.is_complete:
        yield framing.feed(connection.receive_bytes())
