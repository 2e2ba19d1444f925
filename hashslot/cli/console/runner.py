"""Run the user's commands in a session, and print their replies. Performs I/O: sockets and the output."""

import time
from collections.abc import Sequence

from hashslot.cli.console.arguments import ConsoleError
from hashslot.cli.console.connection import ServerUnavailable
from hashslot.cli.console.formatting import format_reply, is_report
from hashslot.cli.console.session import ConsoleSession
from hashslot.cli.console.streams import print_note, write_output
from hashslot.cli.console.typed_replies import ERROR

_SUBSCRIBE = (b"subscribe", b"psubscribe", b"ssubscribe")
_UNSUBSCRIBE = (b"unsubscribe", b"punsubscribe", b"sunsubscribe")


def run_command(session: ConsoleSession, command: Sequence[bytes], repeat: int = 1) -> None:
    """Send `command` `repeat` times, or without end if that is negative, and print the replies.

    After a subscription or MONITOR, print what arrives until Ctrl-C.

    Raises: ConsoleError if the connection fails, or for an error reply with -e.
    """
    try:
        while repeat:
            _run_once(session, command)
            repeat -= 1
            if session.options.interval_s:
                time.sleep(session.options.interval_s)
    except (ServerUnavailable, KeyboardInterrupt) as error:
        session.close()  # A late reply would be taken for that of the next command.
        if command[0].lower() != b"shutdown" or not isinstance(error.__cause__, ConnectionError):
            raise


def _run_once(session: ConsoleSession, command: Sequence[bytes]) -> None:
    """Send `command` once and print its replies.

    Raises: ConsoleError if the connection fails, for SYNC and PSYNC, or for an error reply with -e.
    """
    name = command[0].lower()
    if name in (b"sync", b"psync"):
        raise ConsoleError(f"hashslot's client does not support {name.decode().upper()}. Use --rdb FILE for a snapshot.")
    session.drop_closed_connection()
    if name == b"monitor" and len(command) == 1 and session.options.covers_cluster and session.queued is None:
        from hashslot.cli.console.whole_cluster import monitor_cluster

        monitor_cluster(session)
    reply = session.execute(command)
    if reply.kind == ERROR and session.options.fails_on_error:
        raise ConsoleError(str(reply))
    is_queued = session.queued is not None
    write_output(format_reply(reply, session.options, as_report=is_report(command) and not is_queued))
    if reply.kind == ERROR or is_queued:
        return
    if name in _UNSUBSCRIBE:  # Each channel has a reply.
        for _ in command[2:]:
            write_output(format_reply(session.connect().receive(), session.options))
    elif name in _SUBSCRIBE or name == b"monitor":
        _print_stream(session)


def _print_stream(session: ConsoleSession) -> None:
    """Print the messages that arrive after a subscription or MONITOR, for as long as the connection lasts.

    Raises: ServerUnavailable when the connection ends.
    """
    connection = session.connect()
    if session.options.is_at_terminal:
        print_note("Reading messages... (press Ctrl-C to quit)")
    while True:
        replies = [connection.receive(0), *connection.parser.take_replies()]
        write_output(b"".join([format_reply(reply, session.options) for reply in replies]))
