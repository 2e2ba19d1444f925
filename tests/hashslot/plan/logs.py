"""Write made-up MONITOR logs."""

import shlex
from pathlib import Path

from hashslot.node.text.quoting import quote_bytes


def format_log(*requests: str, gap_s: float = 0.001) -> str:
    """Return the MONITOR lines of `requests`. One may start with its origin: "[0 lua] GET a"."""
    lines = []
    for index, request in enumerate(requests):
        origin, _, command = request[1:].partition("] ") if request.startswith("[") else ("0 127.0.0.1:5000", "", request)
        quoted = b" ".join(quote_bytes(arg.encode()) for arg in shlex.split(command)).decode()
        lines.append(f"{1_700_000_000 + index * gap_s:.6f} [{origin}] {quoted}\n")
    return "".join(lines)


def write_log(directory: Path, *requests: str, gap_s: float = 0.001) -> Path:
    path = directory / "monitor.log"
    path.write_text("OK\n" + format_log(*requests, gap_s=gap_s))
    return path
