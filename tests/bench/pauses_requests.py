"""How long other clients wait during a pipeline of a million SETs, and during one request on a million elements.

Such requests free a collection, store a result, or sample a collection for the first time. A second connection sends
PINGs continuously. The result is the slowest PING, up to the end of any background work that the request started.
"""

import contextlib
import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import IO

from tests.bench.datasets import ADD_COMMANDS, fill
from tests.bench.errors import BenchError
from tests.bench.pauses_plan import PausePlan, PauseRow
from tests.bench.ping_probe import record_pings
from tests.bench.servers import BenchServer, start_servers
from tests.support.processes.client import encode
from tests.support.processes.servers import ServerProgram

PIPELINED_SETS = 1_000_000
ELEMENTS = 1_000_000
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


@contextlib.contextmanager
def _record_pings_after_warmup(running: BenchServer, uses_cpu_time: bool = False) -> Iterator[list[float]]:
    with record_pings(running, 0.0002, uses_cpu_time=uses_cpu_time) as pings_ms:
        time.sleep(0.1)
        pings_ms.clear()
        yield pings_ms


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
    with _record_pings_after_warmup(running) as pings_ms:
        done = subprocess.run(command, stdin=requests, capture_output=True, text=True, timeout=PIPELINE_TIMEOUT_S)
    if done.returncode:
        raise BenchError(f"{running.kind.name}: redis-cli --pipe failed: {(done.stdout + done.stderr)[-500:]}")
    return max(pings_ms)


# One request on a large collection ------------------------------------------------------------------------------------


def measure_rows(plan: PausePlan) -> Iterator[PauseRow]:
    """Yield a row for each case, with each server's request duration and slowest PING."""
    size = plan.scale(ELEMENTS)
    rows = {step: PauseRow(step.name, {"elements": size}) for step in STEPS}
    for kind in plan.kinds:
        with start_servers([kind]) as (running,):
            for name in ADD_COMMANDS:
                plan.show_status(f"{size:,} elements in a {name} on {kind.name}")
                fill(running, name, f"{{s}}:{name}", size)
            for step in STEPS:
                plan.show_status(f"{step.name} on {kind.name}")
                request_ms, ping_ms = _measure_case(running, step, plan.uses_cpu_time)
                rows[step].results.update({f"{kind.name}, request ms": request_ms, f"{kind.name}, PING ms": ping_ms})
    yield from rows.values()


def _measure_case(running: BenchServer, step: StallCase, uses_cpu_time: bool) -> tuple[float, float]:
    """Run one case, and return the request's duration and the slowest PING, in ms."""
    with running.connect(300.0) as client:
        for words in step.before:
            client.execute(*words.split())
        time.sleep(0.2)
        with _record_pings_after_warmup(running, uses_cpu_time) as pings_ms:
            began = time.perf_counter()
            client.execute(*step.request.split())
            took_ms = (time.perf_counter() - began) * 1000
            time.sleep(_AFTERWARDS_S)
        for words in step.after:
            client.execute(*words.split())
        time.sleep(0.2)
        return took_ms, max(pings_ms)
