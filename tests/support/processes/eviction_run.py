"""Fill a server under `maxmemory` with keys of one shape, and measure its process. Used by tests and the benchmark."""

from __future__ import annotations

import socket
from collections.abc import Iterable
from itertools import count
from typing import NamedTuple

import hiredis
import psutil

from tests.support.generators.value_shapes import Request, ValueShape
from tests.support.processes.polling import until

_BATCH_BYTES = 64 * 1024
_BATCH_KEYS = 10


class Connection:
    """A pipelining client that costs little CPU time."""

    def __init__(self, port: int) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), 60)
        self._reader = hiredis.Reader()

    def run_all(self, requests: Iterable[Request]) -> list[object]:
        """Send `requests` in one write and return their replies. An error is returned, not raised."""
        packed = [hiredis.pack_command(tuple(request)) for request in requests]
        self._socket.sendall(b"".join(packed))
        replies: list[object] = []
        while len(replies) < len(packed):
            if (reply := self._reader.gets()) is not False:
                replies.append(reply)
            elif data := self._socket.recv(1 << 18):
                self._reader.feed(data)
            else:
                raise ConnectionError("the server closed the connection")
        return replies

    def run(self, *args: object):
        return self.run_all([[arg if isinstance(arg, bytes) else str(arg).encode() for arg in args]])[0]

    def info(self, name: str) -> int:
        section = "stats" if name == "evicted_keys" else "memory"
        return int(self.run("INFO", section).partition(b"\n%b:" % name.encode())[2].split()[0])

    def close(self) -> None:
        self._socket.close()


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
    client, numbers = Connection(port), count()
    client.run_all(shape.create(b"warm-up"))  # Loads the code for this type, which is part of the empty size.
    client.run("DEL", "warm-up")
    empty = read_private_bytes(pid)
    assert client.run("CONFIG", "SET", "maxmemory", maxmemory, "maxmemory-policy", "allkeys-lru") == b"OK"
    key_bytes = sum(len(arg) for request in shape.create(b"key") for arg in request)
    batch = max(1, min(_BATCH_KEYS * 5 if key_bytes > 500 else _BATCH_KEYS, _BATCH_BYTES // key_bytes))
    results: list[EvictionRound] = []
    evicted_before = client.info("evicted_keys")
    while len(results) < rounds:
        for _ in range(10):
            replies = client.run_all(request for _ in range(batch) for request in shape.create(b"key:%d" % next(numbers)))
            # A key may be evicted between its requests, so only this error is unexpected.
            assert not any(isinstance(reply, hiredis.ReplyError) and "OOM" in str(reply) for reply in replies)
        keys, evicted = client.run("DBSIZE"), client.info("evicted_keys")
        if evicted - evicted_before >= keys:
            evicted_before = evicted
            grown_bytes = read_private_bytes(pid) - empty
            # A write evicts for a limited time, so on a busy machine some eviction may be left for the background.
            until(lambda: client.info("used_memory") <= 1.01 * maxmemory, "back at maxmemory")
            results.append(EvictionRound(client.run("DBSIZE"), grown_bytes))
    client.close()
    return results
