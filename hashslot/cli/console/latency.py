"""--latency and --latency-history, with redis-cli's lines. Performs I/O: sockets, the clock and standard output."""

import time
from collections import Counter

from hashslot.cli.console.arguments import ConsoleError
from hashslot.cli.console.connection import ServerUnavailable
from hashslot.cli.console.session import ConsoleSession
from hashslot.cli.console.streams import print_line, print_note, write_output
from hashslot.cli.console.typed_replies import ERROR
from hashslot.client.replies import AUTH_HINT

_SAMPLE_INTERVAL_S = 0.01
_RECONNECT_INTERVAL_S = 1.0
_DURATION_S, _HISTORY_DURATION_S = 1.0, 15.0
_JSON_LINE = b'{"min": %d, "max": %d, "avg": %.2f, "count": %d}\n'
_LINES = {
    "terminal": b"\x1b[0G\x1b[2Kmin: %d, max: %d, avg: %.2f (%d samples)",
    "raw": b"%d %d %.2f %d\n",
    "csv": b"%d,%d,%.2f,%d\n",
    "json": _JSON_LINE,
    "quoted-json": _JSON_LINE,
}


def format_latencies(samples: Counter[int], output: str) -> bytes:
    """Return the line for `samples`, which counts the round trips by their milliseconds, in the format `output`."""
    total_ms = sum(latency_ms * count for latency_ms, count in samples.items())
    return _LINES[output] % (min(samples), max(samples), total_ms / samples.total(), samples.total())


def report_latency(session: ConsoleSession) -> int:
    """Send PINGs repeatedly and print their round-trip times, for --latency and --latency-history.

    With --latency outside a terminal, this returns the exit status after one measurement. Otherwise it runs until
    interrupted.

    Raises: ConsoleError if the server cannot be reached at first, or during a measurement that ends by itself.
    """
    options = session.options
    is_endless = options.latency_history or options.output == "terminal"
    duration_s = options.interval_s or (_HISTORY_DURATION_S if options.latency_history else _DURATION_S)
    session.connect()
    samples, started_s = Counter[int](), time.monotonic()
    while True:
        samples[_time_ping_with_retries(session) if is_endless else _time_ping(session)] += 1
        elapsed_s = time.monotonic() - started_s
        is_complete = elapsed_s > duration_s
        if is_endless or is_complete:
            write_output(format_latencies(samples, options.output))
        if is_complete and not is_endless:
            return 0
        if is_complete and options.latency_history:
            print_line(f" -- {elapsed_s:.2f} seconds range")
            samples, started_s = Counter(), time.monotonic()
        time.sleep(_SAMPLE_INTERVAL_S)


def _time_ping(session: ConsoleSession) -> int:
    """Send a PING, and return its round-trip time in whole milliseconds.

    Both clock readings are rounded down, so the mean of many results is accurate even below one millisecond.

    Raises: ConsoleError if the connection fails or, except in redis-cli, if the server requires a password.
    """
    connection = session.connect()
    sent_ms = int(time.perf_counter() * 1000)
    reply = connection.execute(b"PING")
    received_ms = int(time.perf_counter() * 1000)
    if reply.kind == ERROR and reply.text.startswith(b"NOAUTH") and not session.options.is_redis_cli:
        raise ConsoleError(f"PING failed: {reply} To log in, {AUTH_HINT}.")
    return received_ms - sent_ms


def _time_ping_with_retries(session: ConsoleSession) -> int:
    """Send a PING and return its round-trip time in milliseconds, reconnecting until the server answers."""
    while True:
        try:
            return _time_ping(session)
        except ServerUnavailable as error:
            print_note(f"{error}. Reconnecting...")
            session.close()
            time.sleep(_RECONNECT_INTERVAL_S)
