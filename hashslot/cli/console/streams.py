"""The client's output. Performs I/O: standard output and standard error."""

import os
import sys
from contextlib import suppress
from functools import cache

from hashslot.node.base.standard_streams import write_fully


def write_output(data: bytes) -> None:
    """Write `data` to standard output at once, without translating line endings. Raises: OSError."""
    write_fully(sys.stdout, data)


def print_line(text: str) -> None:
    """Write the line `text` to standard output."""
    write_output(text.encode(errors="replace") + b"\n")


@cache
def warn_once(text: str) -> None:
    """Write the warning `text` to standard error, unless this process has already done so."""
    print_note(f"Warning: {text}")


def print_note(text: str) -> None:
    """Write the line `text` to standard error. If that fails, there is nowhere left to report it."""
    if sys.stderr:
        with suppress(OSError):
            write_fully(sys.stderr, f"{text}{os.linesep}".encode(sys.stderr.encoding, "backslashreplace"))
