"""How long other clients wait during a pipeline of a million SETs, and during one request on a million elements.

Such requests free a collection, store a result, or sample a collection for the first time. A second connection sends
PINGs continuously. The result is the slowest PING, up to the end of any background work that the request started.
"""

from __future__ import annotations

import shutil
import statistics
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import IO, Self

from tests.bench.client import BenchError, encode
from tests.bench.datasets import ADD_COMMANDS, fill
from tests.bench.servers import BenchServer, ServerProgram, start_servers
from tests.bench.tables import ResultTable

PIPELINE_TIMEOUT_S = 120

_AFTERWARDS_S = 1.0
"""How long the PINGs continue after the reply."""


@dataclass(frozen=True)
class StallCase:
    """One request on a large collection of type `kind`.

    The requests in `before` and `after` set up and clean up, unmeasured.
    """

    name: str
    kind: str
    request: str
    before: tuple[str, ...] = ()
    after: tuple[str, ...] = ()


_COPY = "COPY {{s}}:{0} {{s}}:copy REPLACE"
_GONE = ("DEL {s}:copy",)
STEPS = [
    *(StallCase(f"DEL {kind}", kind, "DEL {s}:copy", (_COPY.format(kind),)) for kind in ADD_COMMANDS),
    *(StallCase(f"UNLINK {kind}", kind, "UNLINK {s}:copy", (_COPY.format(kind),)) for kind in ADD_COMMANDS),
    *(StallCase(f"expiry of a {kind}", kind, "PEXPIRE {s}:copy 20", (_COPY.format(kind),)) for kind in ADD_COMMANDS),
    StallCase("SRANDMEMBER, first call", "set", "SRANDMEMBER {s}:copy", (_COPY.format("set"),), _GONE),
    StallCase("SPOP, first call", "set", "SPOP {s}:copy", (_COPY.format("set"),), _GONE),
    StallCase("HRANDFIELD, first call", "hash", "HRANDFIELD {s}:copy", (_COPY.format("hash"),), _GONE),
    StallCase("ZRANDMEMBER, first call", "zset", "ZRANDMEMBER {s}:copy", (_COPY.format("zset"),), _GONE),
    StallCase("ZRANK, first call", "zset", "ZRANK {s}:copy element:0000000", (_COPY.format("zset"),), _GONE),
    StallCase("COPY zset", "zset", _COPY.format("zset"), (), _GONE),
    StallCase("ZUNIONSTORE", "zset", "ZUNIONSTORE {s}:copy 1 {s}:zset", (), _GONE),
    StallCase("ZRANK after it", "zset", "ZRANK {s}:copy element:0000000", ("ZUNIONSTORE {s}:copy 1 {s}:zset",), _GONE),
    StallCase("SUNIONSTORE", "set", "SUNIONSTORE {s}:copy {s}:set", (), _GONE),
    StallCase("FLUSHALL ASYNC", "", "FLUSHALL ASYNC"),
]


class _PingProbe:
    """A context manager that sends PINGs from a thread. `longest_ms` is the slowest one."""

    def __init__(self, running: BenchServer) -> None:
        self._client = running.connect()
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self.longest_ms = 0.0

    def _run(self) -> None:
        while not self._over.is_set():
            began = time.perf_counter()
            self._client.execute("PING")
            self.longest_ms = max(self.longest_ms, (time.perf_counter() - began) * 1000)
            time.sleep(0.0002)

    def __enter__(self) -> Self:
        self._thread.start()
        time.sleep(0.1)
        self.longest_ms = 0.0
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self._thread.join()
        self._client.close()


# A long pipeline ------------------------------------------------------------------------------------------------------


def measure_during_pipeline(
    kinds: Sequence[ServerProgram], count: int, runs: int, show_status: Callable[[str], None]
) -> dict[str, float]:
    """Return the slowest PING in ms per server while `redis-cli --pipe` sends `count` SETs, as the median of `runs` runs."""
    program = shutil.which("redis-cli")
    if program is None:
        raise BenchError("redis-cli is missing: apt-get install redis-tools")
    longest: dict[str, float] = {}
    with tempfile.TemporaryFile() as requests:
        requests.writelines(encode("SET", b"key:%012d" % number, b"value:%026d" % number) for number in range(count))
        with start_servers(kinds) as servers:
            for running in servers:
                name = running.kind.name
                show_status(f"PINGs during {count:,} SETs on {name}")
                command = [program, "-h", "127.0.0.1", "-p", str(running.port), "--pipe"]
                longest[name] = statistics.median(_measure_longest_ping(running, command, requests) for _ in range(runs))
                if (held := running.execute("DBSIZE")) != count:
                    raise BenchError(f"{name}: {count} keys were set, {held} were found")
    return longest


def _measure_longest_ping(running: BenchServer, command: Sequence[str], requests: IO[bytes]) -> float:
    """Run `command` with `requests` as its input, and return the slowest PING during it, in ms."""
    requests.seek(0)
    with _PingProbe(running) as pings:
        done = subprocess.run(command, stdin=requests, capture_output=True, text=True, timeout=PIPELINE_TIMEOUT_S)
    if done.returncode:
        raise BenchError(f"{running.kind.name}: redis-cli --pipe failed: {(done.stdout + done.stderr)[-500:]}")
    return pings.longest_ms


# One request on a large collection ------------------------------------------------------------------------------------

Stalls = dict[tuple[str, str], tuple[float, float]]
"""(request duration, slowest PING) in ms, by (case, server)."""


def measure(kinds: Sequence[ServerProgram], size: int, show_status: Callable[[str], None]) -> Stalls:
    """Measure every case on collections of `size` elements.

    Raises: BenchError on an error reply.
    """
    result: Stalls = {}
    for kind in kinds:
        with start_servers([kind]) as (running,):
            for name in ADD_COMMANDS:
                show_status(f"{size:,} elements in a {name} on {kind.name}")
                fill(running, name, f"{{s}}:{name}", size)
            for step in STEPS:
                show_status(f"{step.name} on {kind.name}")
                result[step.name, kind.name] = _measure_case(running, step)
    return result


def _measure_case(running: BenchServer, step: StallCase) -> tuple[float, float]:
    """Run one case, and return the request's duration and the slowest PING, in ms."""
    with running.connect(300.0) as client:
        for words in step.before:
            client.execute(*words.split())
        time.sleep(0.2)
        with _PingProbe(running) as pings:
            began = time.perf_counter()
            client.execute(*step.request.split())
            took_ms = (time.perf_counter() - began) * 1000
            time.sleep(_AFTERWARDS_S)
        for words in step.after:
            client.execute(*words.split())
        time.sleep(0.2)
        return took_ms, pings.longest_ms


def build_table(stalls: Stalls, servers: Sequence[str], size: int) -> ResultTable:
    """Return a table with one row per case, and each server's request duration and slowest PING."""
    headings = ["request", *[f"{server}{suffix}" for server in servers for suffix in ("", ", PING")]]
    result = ResultTable(f"milliseconds on {size:,} elements", headings, note="PING: the longest wait of another client")
    for step in STEPS:
        result.rows.append([step.name, *[f"{ms:,.1f}" for server in servers for ms in stalls[step.name, server]]])
    return result


def as_json(stalls: Stalls) -> list[dict[str, object]]:
    """Return one JSON record per measurement."""
    return [
        {"request": name, "server": server, "request_ms": took, "ping_ms": longest}
        for (name, server), (took, longest) in stalls.items()
    ]
