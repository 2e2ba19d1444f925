"""The longest pause of a server while a large dataset grows, is saved, and is evicted with the AOF on. Linux only.

One client sends small requests one after another. A pause is the CPU time that the server's main thread uses during one
round trip, less the time that the client itself waited for a CPU, during which background work goes on unobserved. The
kernel updates that CPU time at each timer tick, so a figure may be a few milliseconds off. The target is 10 ms.
"""

import os
import tempfile
import time
from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from pathlib import Path

from tests.bench.datasets import ADD_COMMANDS, generate_add_requests, make_element
from tests.bench.pauses_plan import PausePlan, PauseRow
from tests.bench.servers import OURS, start_and_load
from tests.support.processes.client import PipeliningClient, encode
from tests.support.processes.servers import ServerProgram

PHASES = ("growing", "BGSAVE with writes", "evicting and freeing, with an AOF")
ELEMENTS = 5_000_000
_KEY = "large"
_QUIET_S = 0.5


def _generate_keys(count: int) -> Iterator[bytes]:
    return (encode("SET", b"key:%012d" % number, b"value:%026d" % number) for number in range(count))


def _generate_documents(count: int) -> Iterator[bytes]:
    return (
        encode("JSON.SET", b"key:%012d" % number, "$", b'{"id":%d,"tags":[["a"],["b"]]}' % number) for number in range(count)
    )


def _generate_array(count: int) -> Iterator[bytes]:
    return (encode("ARSET", _KEY, at, *map(make_element, range(at, at + 200))) for at in range(0, count, 200))


def _generate_expiring_fields(count: int) -> Iterator[bytes]:
    for at in range(0, count, 200):
        pairs = [text for number in range(at, at + 200) for text in (make_element(number), number)]
        yield encode("HSETEX", _KEY, "EX", 100_000 + at, "FIELDS", 200, *pairs)


def _generate_string(count: int) -> Iterator[bytes]:
    """Yield requests that build a string of 50 bytes for each of `count` elements."""
    return (encode("APPEND", _KEY, b"x" * 10_000) for _ in range(count // 200))


DATASETS: dict[str, Callable[[int], Iterator[bytes]]] = {
    "keys": _generate_keys,
    **{kind: partial(generate_add_requests, kind, _KEY) for kind in ADD_COMMANDS},
    "field-ttls": _generate_expiring_fields,
    "string": _generate_string,
    "array": _generate_array,
    "documents": _generate_documents,
}
KEY_COUNTS = {"keys": 10_000_000, "documents": 2_000_000}
"""The other datasets are one key with `ELEMENTS` elements."""
ONLY_OURS = ("array", "documents")
_BATCH_BYTES = 8192


class _PauseMeter:
    """Sends requests, and records the longest pause."""

    def __init__(self, client: PipeliningClient, pid: int) -> None:
        self._client = client
        self._files = [os.open(f"/proc/{path}/schedstat", os.O_RDONLY) for path in (f"{pid}/task/{pid}", "thread-self")]
        self._longest_ns = 0

    def _read_ns(self, file: int, field: int) -> int:
        return int(os.pread(self._files[file], 100, 0).split()[field])

    def send(self, requests: list[bytes]) -> list[object]:
        waited, used = self._read_ns(1, 1), self._read_ns(0, 0)
        replies = self._client.execute_batch(requests)
        pause = self._read_ns(0, 0) - used - (self._read_ns(1, 1) - waited)
        self._longest_ns = max(self._longest_ns, pause)
        return replies

    def ping_until(self, section: str, *lines: bytes) -> None:
        """Send PINGs until INFO `section` has all `lines`, and for a while after that."""
        end = None
        while end is None or time.monotonic() < end:
            for _ in range(100):
                self.send([encode("PING")])
                time.sleep(0.0002)
            if end is None and all(line + b"\r\n" in self._client.execute("INFO", section) for line in lines):
                end = time.monotonic() + _QUIET_S

    def take_longest_ms(self) -> float:
        longest_ns, self._longest_ns = self._longest_ns, 0
        return longest_ns / 1e6

    def close(self) -> None:
        for file in self._files:
            os.close(file)


def measure(kind: ServerProgram, dataset: str, count: int) -> list[float]:
    """Return the longest pause in ms during each of `PHASES`, for `count` keys or elements of one of `DATASETS`."""
    options = "--save", "", "--auto-aof-rewrite-percentage", "0"
    with (
        tempfile.TemporaryDirectory(prefix="hashslot-bench-") as directory,
        start_and_load(Path(directory), kind, *options) as server,
        server.connect(600) as client,
    ):
        meter, requests = _PauseMeter(client, server.process.pid), DATASETS[dataset](count + 400)
        client.execute_batch([first := next(requests)])
        batch_size = max(1, _BATCH_BYTES // len(first))
        held_back: list[bytes] = []
        while batch := list(islice(requests, batch_size)):
            if held_back:
                meter.send(held_back)
            held_back = batch
        results = [meter.take_longest_ms()]
        meter.send([encode("BGSAVE")])
        meter.send(held_back)
        meter.ping_until("persistence", b"rdb_bgsave_in_progress:0")
        results.append(meter.take_longest_ms())
        client.execute("CONFIG", "SET", "appendonly", "yes")
        while server.info("persistence")["aof_rewrite_in_progress"] != "0":
            time.sleep(0.1)
        limit = int(server.info("memory")["used_memory"]) * 2 // 3
        meter.send([encode("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", limit)])
        # With a small dataset, even the empty server may exceed the limit.
        while int(server.info("memory")["used_memory"]) > limit * 1.05 and meter.send([encode("DBSIZE")]) != [0]:
            meter.ping_until("memory", b"lazyfree_pending_objects:0")
        meter.ping_until("memory", b"lazyfree_pending_objects:0")
        results.append(meter.take_longest_ms())
        meter.close()
        server.process.kill()
    return results


def measure_rows(plan: PausePlan) -> Iterator[PauseRow]:
    """Yield a row for each selected dataset on each server."""
    for name in plan.cases:
        count = plan.scale(KEY_COUNTS.get(name, ELEMENTS))
        for kind in plan.kinds:
            if kind.name == OURS or name not in ONLY_OURS:
                plan.show_status(f"{name}, {count:,} on {kind.name}")
                pauses_ms = dict(zip(PHASES, measure(kind, name, count), strict=True))
                yield PauseRow(name, {"size": count, "server": kind.name, **pauses_ms})
