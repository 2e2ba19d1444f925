"""The protocol between `tests/bench/libraries.py` and the Python programs in this directory.

A program is started as `python PROGRAM URL [cluster]`. For each number on its standard input, it completes that many
jobs or calls, checks their results, and prints "done".
"""

import os
import sys
from collections.abc import Callable

URL = os.environ.setdefault("BENCH_URL", sys.argv[1])  # Workers inherit it, as they have arguments of their own.
CLUSTERED = sys.argv[2:] == ["cluster"]
PAYLOAD = {"to": "ada@example.org", "template": "receipt", "items": [{"sku": sku, "price": 9.5} for sku in range(3)]}


def serve_rounds(run_round: Callable[[int], None]) -> None:
    """Call `run_round(count)` for each line of the standard input."""
    for line in sys.stdin:
        run_round(int(line))
        print("done", flush=True)
