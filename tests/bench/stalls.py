"""How long others wait: while one client sends a million SETs at once, and while one request does something to a million
elements (freeing, storing, drawing for the first time).

Another connection sends PING after PING; what counts is the longest that one of them took, until what a request left
behind for later is done too.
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
"""How long after the reply the PINGs go on."""


@dataclass(frozen=True)
class StallCase:
    """One request on a big collection of this type. before: what prepares it, unmeasured. after: done when measured."""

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
    StallCase("SRANDMEMBER, the first", "set", "SRANDMEMBER {s}:copy", (_COPY.format("set"),), _GONE),
    StallCase("SPOP, the first", "set", "SPOP {s}:copy", (_COPY.format("set"),), _GONE),
    StallCase("HRANDFIELD, the first", "hash", "HRANDFIELD {s}:copy", (_COPY.format("hash"),), _GONE),
    StallCase("ZRANDMEMBER, the first", "zset", "ZRANDMEMBER {s}:copy", (_COPY.format("zset"),), _GONE),
    StallCase("ZRANK, the first", "zset", "ZRANK {s}:copy element:0000000", (_COPY.format("zset"),), _GONE),
    StallCase("COPY zset", "zset", _COPY.format("zset"), (), _GONE),
    StallCase("ZUNIONSTORE", "zset", "ZUNIONSTORE {s}:copy 1 {s}:zset", (), _GONE),
    StallCase("ZRANK after it", "zset", "ZRANK {s}:copy element:0000000", ("ZUNIONSTORE {s}:copy 1 {s}:zset",), _GONE),
    StallCase("SUNIONSTORE", "set", "SUNIONSTORE {s}:copy {s}:set", (), _GONE),
    StallCase("FLUSHALL ASYNC", "", "FLUSHALL ASYNC"),
]


class _PingProbe:
    """The PINGs of one connection, in a thread, within `with`. longest_ms: the longest that one of them took."""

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
    kinds: Sequence[ServerProgram], count: int, turns: int, tell: Callable[[str], None]
) -> dict[str, float]:
    """By server: the longest PING, in ms, while `redis-cli --pipe` sends so many SETs. The median of some turns."""
    program = shutil.which("redis-cli")
    if program is None:
        raise BenchError("redis-cli is missing: apt-get install redis-tools")
    longest: dict[str, float] = {}
    with tempfile.TemporaryFile() as requests:
        requests.writelines(encode("SET", b"key:%012d" % number, b"value:%026d" % number) for number in range(count))
        with start_servers(kinds) as servers:
            for running in servers:
                name = running.kind.name
                tell(f"PINGs during {count:,} SETs on {name}")
                command = [program, "-h", "127.0.0.1", "-p", str(running.port), "--pipe"]
                longest[name] = statistics.median(_measure_longest_ping(running, command, requests) for _ in range(turns))
                if (held := running.execute("DBSIZE")) != count:
                    raise BenchError(f"{name}: {count} keys were set, {held} are there")
    return longest


def _measure_longest_ping(running: BenchServer, command: Sequence[str], requests: IO[bytes]) -> float:
    requests.seek(0)
    with _PingProbe(running) as pings:
        done = subprocess.run(command, stdin=requests, capture_output=True, text=True, timeout=PIPELINE_TIMEOUT_S)
    if done.returncode:
        raise BenchError(f"{running.kind.name}: redis-cli --pipe failed: {(done.stdout + done.stderr)[-500:]}")
    return pings.longest_ms


# One request on a big collection --------------------------------------------------------------------------------------

Stalls = dict[tuple[str, str], tuple[float, float]]
"""Milliseconds by step and server: that the request took, and that the longest PING meanwhile did."""


def measure(kinds: Sequence[ServerProgram], size: int, tell: Callable[[str], None]) -> Stalls:
    """Every step on collections of `size` elements. BenchError on an error reply."""
    found: Stalls = {}
    for kind in kinds:
        with start_servers([kind]) as (running,):
            for name in ADD_COMMANDS:
                tell(f"{size:,} elements in a {name} on {kind.name}")
                fill(running, name, f"{{s}}:{name}", size)
            for step in STEPS:
                tell(f"{step.name} on {kind.name}")
                found[step.name, kind.name] = _measure_case(running, step)
    return found


def _measure_case(running: BenchServer, step: StallCase) -> tuple[float, float]:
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
    """A row a step, for each server what the request took and what the longest PING did."""
    headings = ["request", *[f"{server}{what}" for server in servers for what in ("", ", PING")]]
    found = ResultTable(f"milliseconds on {size:,} elements", headings, note="PING: the longest that another client waited")
    for step in STEPS:
        found.rows.append([step.name, *[f"{ms:,.1f}" for server in servers for ms in stalls[step.name, server]]])
    return found


def as_json(stalls: Stalls) -> list[dict[str, object]]:
    """Each measurement."""
    return [
        {"request": name, "server": server, "request_ms": took, "ping_ms": longest}
        for (name, server), (took, longest) in stalls.items()
    ]
