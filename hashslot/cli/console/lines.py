"""Run the lines of the prompt or of standard input. Performs I/O: the standard streams."""

import time
from collections.abc import Sequence

from hashslot.cli.console.arguments import ConsoleError
from hashslot.cli.console.connection import ServerUnavailable
from hashslot.cli.console.runner import run_command
from hashslot.cli.console.session import ConsoleSession
from hashslot.cli.console.streams import print_line, print_note, write_output
from hashslot.node.base.standard_streams import get_standard_input
from hashslot.node.text.quoting import split_arguments

_SLOW_S = 0.5
"""From this duration on, a terminal shows how long a command took."""
_UTF8_MARK, _UTF16_MARKS = b"\xef\xbb\xbf", (b"\xff\xfe", b"\xfe\xff")


class InvalidLine(ConsoleError):
    """A line cannot be sent. The message is that of redis-cli."""


def run_input_lines(session: ConsoleSession) -> int:
    """Run each line of standard input, and return the exit status.

    Raises: ConsoleError if a connection fails, and with -e at the first error. redis-cli continues after both.
    """
    options = session.options
    options.fails_on_error &= not options.is_redis_cli
    for number, line in enumerate(get_standard_input(), 1):
        if number == 1 and line.startswith(_UTF16_MARKS):
            raise ConsoleError("The input is in UTF-16. Convert it to UTF-8.")
        try:
            if not run_line(session, line.removeprefix(_UTF8_MARK) if number == 1 else line):
                break
        except InvalidLine as error:
            if options.fails_on_error:
                raise ConsoleError(f"Line {number}: {error}") from None
            print_line(str(error))
        except ServerUnavailable as error:
            if not options.is_redis_cli:
                raise
            print_note(str(error))
    return 0


def run_line(session: ConsoleSession, line: bytes) -> bool:
    """Run `line`, which is a command with an optional repeat count, or one of the client's own. Return False for `quit`.

    Raises: InvalidLine, or ConsoleError as `run_command` does.
    """
    command, repeat = split_arguments(line), 1
    if command is None:
        raise InvalidLine("Invalid argument(s)")
    if len(command) > 1 and command[0].removeprefix(b"-").isdigit():
        count = command.pop(0)
        if len(count) > 18 or (repeat := int(count)) <= 0:
            raise InvalidLine("Invalid redis-cli repeat command option value.")
    name = command[0].lower() if command else b""
    if name in (b"quit", b"exit"):
        return False
    if name in (b"help", b"?"):
        print_help(session, command[1:])
    elif name == b"clear" and len(command) == 1:
        write_output(b"\x1b[H\x1b[2J")
    elif name == b"connect" and len(command) == 3:
        if not (command[2].isdigit() and len(command[2]) <= 5 and 0 < int(command[2]) < 65_536):
            raise InvalidLine("Invalid port number")
        session.switch_to((command[1].decode(errors="replace"), int(command[2])))
    elif command:
        start = time.monotonic()
        run_command(session, command, repeat)
        if (elapsed_s := time.monotonic() - start) >= _SLOW_S and session.options.output == "terminal":
            print_line(f"({elapsed_s:.2f}s)")
    return True


def print_help(session: ConsoleSession, topic: Sequence[bytes]) -> None:
    """Print the help on `topic`, which is a command, an @group or empty. Raises: ConsoleError if connecting fails."""
    from hashslot.cli.console.command_docs import fetch_command_docs

    print_line(fetch_command_docs(session).format_help(b" ".join(topic).decode(errors="replace")))
