"""Clients that write continuously, record every acknowledgement, and verify all of them afterward."""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise

import redis

from hashslot.node.protocol import resp
from tests.support.processes.cluster import PORT, NamespaceCluster

_CHECK_BATCH = 5000
PIPELINE_DEPTH = 500
"""The number of writes that a pipelined client keeps in flight."""


class CheckedWriter(threading.Thread):
    """A thread on `host` that writes unique keys starting with `prefix` to whichever of the `targets` accepts them.

    `acknowledged` maps each key to the monotonic time of its OK. `unknown` counts the writes that got neither an OK nor
    an error that rules out execution.
    """

    def __init__(self, nodes: NamespaceCluster, host: int, targets: Sequence[int], prefix: bytes) -> None:
        super().__init__(daemon=True)
        self._nodes = nodes
        self._host = host
        self._targets = list(targets)
        self._prefix = prefix
        self._stopping = threading.Event()
        self.acknowledged: dict[bytes, float] = {}
        self.unknown = 0

    def run(self) -> None:
        with self._nodes.hosts.entered(self._host):
            number = attempt = 0
            while not self._stopping.is_set():
                with self._nodes.client(self._targets[attempt % len(self._targets)], timeout_s=0.5) as client:
                    try:
                        while not self._stopping.is_set():
                            number += 1
                            key = b"%b:%d" % (self._prefix, number)
                            if client.set(key, number):
                                self.acknowledged[key] = time.monotonic()
                    except redis.ResponseError:
                        pass  # After MOVED, CLUSTERDOWN and similar errors, nothing was written. Try the next node.
                    except (redis.ConnectionError, redis.TimeoutError):
                        self.unknown += 1
                attempt += 1
                self._stopping.wait(0.01)

    @property
    def count(self) -> int:
        """The number of acknowledged writes."""
        return len(self.acknowledged)

    def finish(self) -> None:
        """Stop writing."""
        self._stopping.set()
        self.join(20)

    def longest_gap_s(self) -> float:
        """Return the longest interval between two acknowledgements, in seconds."""
        times = sorted(self.acknowledged.values())
        return max((after - before for before, after in pairwise(times)), default=0.0)

    def last_after(self, moment: float) -> float:
        """Return how many seconds after `moment` the last acknowledgement came, or 0 if none came after it."""
        return max(0.0, max(self.acknowledged.values(), default=0.0) - moment)

    def find_lost_keys(self, node: int) -> list[bytes]:
        """Return the acknowledged keys that are missing on `node`, the current owner of their slots."""
        keys = list(self.acknowledged)
        lost = []
        with self._nodes.client(node, timeout_s=20) as client:
            for start in range(0, len(keys), _CHECK_BATCH):
                batch = keys[start : start + _CHECK_BATCH]
                lost += [key for key, value in zip(batch, client.mget(batch), strict=True) if value is None]
        return lost


class PipelinedWriter(CheckedWriter):
    """A writer that increments one key per connection, with `PIPELINE_DEPTH` requests in flight.

    `counts` maps each key to its highest acknowledged value.
    """

    def __init__(self, nodes: NamespaceCluster, host: int, targets: Sequence[int], prefix: bytes) -> None:
        super().__init__(nodes, host, targets, prefix)
        self.counts: dict[bytes, int] = {}

    @property
    def count(self) -> int:
        return sum(self.counts.values())

    def run(self) -> None:
        with self._nodes.hosts.entered(self._host):
            attempt = 0
            while not self._stopping.is_set():
                attempt += 1
                address = (self._nodes.hosts.ip(self._targets[attempt % len(self._targets)]), PORT)
                with suppress(OSError), socket.create_connection(address, 0.5) as connection:
                    self._write(connection, b"%b:%d" % (self._prefix, attempt))
                self._stopping.wait(0.01)

    def _write(self, connection: socket.socket, key: bytes) -> None:
        """Increment `key` over `connection` until the node stops accepting writes."""
        requests = resp.encode_request([b"INCR", key]) * PIPELINE_DEPTH
        answers, wanted = b"", 0
        while not self._stopping.is_set():
            connection.sendall(requests)
            wanted += PIPELINE_DEPTH
            while self.counts.get(key, 0) < wanted:
                try:
                    chunk = connection.recv(1 << 16)
                except OSError:
                    chunk = b""
                if not chunk:
                    self.unknown += wanted - self.counts.get(key, 0)
                    return
                whole, _, answers = (answers + chunk).rpartition(b"\r\n")
                if whole:
                    last = whole.rpartition(b"\n")[2]
                    if not last.startswith(b":"):
                        return
                    self.counts[key] = int(last[1:])
                    self.acknowledged[b"%b:%d" % (key, self.counts[key])] = time.monotonic()

    def find_lost_keys(self, node: int) -> list[bytes]:
        """Return each key once for every acknowledged increment that is missing on `node`."""
        keys = list(self.counts)
        with self._nodes.client(node, timeout_s=20) as client:
            values = client.mget(keys) if keys else []
        return [key for key, value in zip(keys, values, strict=True) for _ in range(int(value or 0), self.counts[key])]
