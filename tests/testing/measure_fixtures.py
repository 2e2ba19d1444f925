"""Measures what a test waits for: the plugin's import, the start, each reset, each failure. Not a test.

    python -m tests.testing.figures [ROUNDS]

Of several rounds the shortest counts: what else runs on the machine makes all others longer.
"""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from typing import Any

import redis.cluster  # noqa: F401  As applications do, whose tests these are.

from hashslot import Cluster

_IMPORT = "import pytest, time; began = time.perf_counter(); import hashslot.plugin; print(time.perf_counter() - began)"


def shortest(action: Callable[[], object], rounds: int, before: Callable[[], object] = lambda: None) -> float:
    """Milliseconds that it takes at best."""
    times = []
    for _ in range(rounds):
        before()
        began = time.perf_counter()
        action()
        times.append(time.perf_counter() - began)
    return min(times) * 1000


def tell(what: str, took_ms: float, bar_ms: float = 0) -> None:
    """One line. bar_ms: what it is to stay below; 0 for nothing."""
    held = "held" if took_ms < bar_ms else "MISSED"
    print(f"{what:45} {took_ms:8.2f} ms" + (f"   bar {bar_ms:g}: {held}" if bar_ms else ""))


def start() -> float:
    """Milliseconds until six nodes are ready."""
    began = time.perf_counter()
    with Cluster():
        return (time.perf_counter() - began) * 1000


def main() -> None:
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 5
    command = [sys.executable, "-c", _IMPORT]
    tell("import of the plugin", min(float(subprocess.check_output(command)) for _ in range(rounds)) * 1000)
    tell("six nodes are ready", min(start() for _ in range(rounds)), 700)
    with Cluster() as cluster:
        client = cluster.get_client()

        def write(keys: int) -> Callable[[], None]:
            return lambda: [client.set(f"new{number}", 1) for number in range(keys)] and None

        def fill(data: Any) -> None:
            for number in range(500):
                data.set(f"string{number}", number)
                data.hset(f"hash{number}", mapping={"name": number, "price": number})

        tell("emptied after a test that wrote one key", shortest(cluster.reset, 40 * rounds, write(1)), 2)
        tell("emptied after a test that wrote 20 keys", shortest(cluster.reset, 40 * rounds, write(20)), 2)
        cluster.load(fill)
        tell("1,000 keys back, one had changed", shortest(cluster.reset, 40 * rounds, write(1)), 5)
        tell("1,000 keys back, 20 had changed", shortest(cluster.reset, 40 * rounds, write(20)), 5)
        for name in ("kill", "pause", "cut_off", "failover"):
            fail = getattr(cluster, name)
            tell(f"{name}, until every node knows", shortest(partial(fail, "a"), rounds, cluster.reset))
        tell("all as new after a failure", shortest(cluster.reset, rounds, lambda: cluster.kill("a")))


if __name__ == "__main__":
    main()
