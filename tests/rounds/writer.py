"""A client that writes without a pause, remembers each acknowledgement, and checks every one of them afterwards."""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise

import redis

from hashslot.node.engine import resp
from tests.rounds.nodes import PORT, NamespaceCluster

_CHECK_BATCH = 5000
PIPELINE_DEPTH = 500
"""So many writes a client has on their way at a time."""


class CheckedWriter(threading.Thread):
    """Writes keys of one shard, each once, from a host, to whichever of some nodes takes them.

    prefix: begins each key. acknowledged: when each key's OK came (monotonic s). unknown: how many writes got neither OK
    nor an error that says that nothing was done.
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
            number = turn = 0
            while not self._stopping.is_set():
                with self._nodes.client(self._targets[turn % len(self._targets)], timeout_s=0.5) as client:
                    try:
                        while not self._stopping.is_set():
                            number += 1
                            key = b"%b:%d" % (self._prefix, number)
                            if client.set(key, number):
                                self.acknowledged[key] = time.monotonic()
                    except redis.ResponseError:
                        pass  # MOVED, CLUSTERDOWN and the like: nothing was done. The next node may take it.
                    except (redis.ConnectionError, redis.TimeoutError):
                        self.unknown += 1
                turn += 1
                self._stopping.wait(0.01)

    @property
    def count(self) -> int:
        """How many writes were acknowledged."""
        return len(self.acknowledged)

    def finish(self) -> None:
        """Stop writing."""
        self._stopping.set()
        self.join(20)

    def longest_gap_s(self) -> float:
        """The longest time without an acknowledgement."""
        times = sorted(self.acknowledged.values())
        return max((after - before for before, after in pairwise(times)), default=0.0)

    def last_after(self, moment: float) -> float:
        """How long after a moment the last acknowledgement came, s; 0 when none came after it."""
        return max(0.0, max(self.acknowledged.values(), default=0.0) - moment)

    def find_lost_keys(self, node: int) -> list[bytes]:
        """The acknowledged keys that the node, by now the owner of their slots, does not have."""
        keys = list(self.acknowledged)
        lost = []
        with self._nodes.client(node, timeout_s=20) as client:
            for start in range(0, len(keys), _CHECK_BATCH):
                batch = keys[start : start + _CHECK_BATCH]
                lost += [key for key, value in zip(batch, client.mget(batch), strict=True) if value is None]
        return lost


class PipelinedWriter(CheckedWriter):
    """Counts keys up, one a connection, with `DEEP` requests on their way at a time. Each answer acknowledges one of them.

    counts: how far each key had come by what was answered.
    """

    def __init__(self, nodes: NamespaceCluster, host: int, targets: Sequence[int], prefix: bytes) -> None:
        super().__init__(nodes, host, targets, prefix)
        self.counts: dict[bytes, int] = {}

    @property
    def count(self) -> int:
        return sum(self.counts.values())

    def run(self) -> None:
        with self._nodes.hosts.entered(self._host):
            turn = 0
            while not self._stopping.is_set():
                turn += 1
                address = (self._nodes.hosts.ip(self._targets[turn % len(self._targets)]), PORT)
                with suppress(OSError), socket.create_connection(address, 0.5) as connection:
                    self._write(connection, b"%b:%d" % (self._prefix, turn))
                self._stopping.wait(0.01)

    def _write(self, connection: socket.socket, key: bytes) -> None:
        """Until this node does not take writes any longer."""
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
        keys = list(self.counts)
        with self._nodes.client(node, timeout_s=20) as client:
            kept = client.mget(keys) if keys else []
        return [key for key, value in zip(keys, kept, strict=True) for _ in range(int(value or 0), self.counts[key])]
