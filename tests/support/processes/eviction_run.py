"""Fill a server under `maxmemory` with keys of one shape, and measure its process. Used by tests and the benchmark."""

from itertools import count
from typing import NamedTuple

import hiredis
import psutil

from tests.support.generators.value_shapes import ValueShape
from tests.support.processes.client import PipeliningClient
from tests.support.processes.polling import until

_BATCH_BYTES = 64 * 1024
_BATCH_KEYS = 10


def read_private_bytes(pid: int) -> int:
    """Return the resident memory of a process, without the pages of its program files."""
    memory = psutil.Process(pid).memory_info()
    return memory.rss - getattr(memory, "shared", 0)


class EvictionRound(NamedTuple):
    """The state after one turnover of the keys: the keys held, and the growth of the process since it was empty."""

    keys: int
    grown_bytes: int


def run_eviction(port: int, pid: int, shape: ValueShape, maxmemory: int, rounds: int) -> list[EvictionRound]:
    """Write keys to an empty server until they have all been replaced `rounds` times. Return the state after each time."""
    client = PipeliningClient(port, allow_errors=True)
    numbers = count()
    client.execute_pipeline(shape.create(b"warm-up"))  # Loads the code for this type, which is part of the empty size.
    client.execute("DEL", "warm-up")
    empty = read_private_bytes(pid)
    assert client.execute("CONFIG", "SET", "maxmemory", maxmemory, "maxmemory-policy", "allkeys-lru") == b"OK"
    key_bytes = sum(len(arg) for request in shape.create(b"key") for arg in request)
    batch = max(1, min(_BATCH_KEYS * 5 if key_bytes > 500 else _BATCH_KEYS, _BATCH_BYTES // key_bytes))
    results: list[EvictionRound] = []
    evicted_before = client.read_info_number("evicted_keys")
    while len(results) < rounds:
        for _ in range(10):
            replies = client.execute_pipeline(
                request for _ in range(batch) for request in shape.create(b"key:%d" % next(numbers))
            )
            # A key may be evicted between its requests, so only this error is unexpected.
            assert not any(isinstance(reply, hiredis.ReplyError) and "OOM" in str(reply) for reply in replies)
        keys = client.execute("DBSIZE")
        evicted = client.read_info_number("evicted_keys")
        if evicted - evicted_before >= keys:
            evicted_before = evicted
            grown_bytes = read_private_bytes(pid) - empty
            # A write evicts for a limited time, so on a busy machine some eviction may be left for the background.
            until(lambda: client.read_info_number("used_memory") <= 1.01 * maxmemory, "back at maxmemory")
            results.append(EvictionRound(client.execute("DBSIZE"), grown_bytes))
    client.close()
    return results
