"""The client's output. Performs I/O: standard output and standard error."""

import sys


def write_output(data: bytes) -> None:
    """Write `data` to standard output at once, without translating line endings."""
    sys.stdout.buffer.write(data)
    sys.stdout.buffer.flush()


def print_line(text: str) -> None:
    """Write the line `text` to standard output."""
    write_output(text.encode(errors="replace") + b"\n")


def print_note(text: str) -> None:
    """Write the line `text` to standard error."""
    print(text, file=sys.stderr, flush=True)
