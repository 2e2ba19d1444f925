"""The steady writes of a scenario: one client beside each node, which writes whenever that node accepts writes."""

from __future__ import annotations

import contextlib
import itertools
import random
import socket
import threading
import time
from collections.abc import Iterable

import redis

from hashslot.node.protocol import resp
from tests.support.closing import ClosedOnExit
from tests.support.processes.cluster import WAIT_S, ProcessCluster
from tests.support.processes.polling import until

BATCH_SIZE = 15
BATCH_INTERVAL_S = 0.01
RETRY_INTERVAL_S = 0.025
_REPLY_TIMEOUT_S = 10
_PRELOAD_VALUE_BYTES = 1000
_KEYS_PER_REQUEST = 1000


class Workload(ClosedOnExit):
    """Clients that SET new keys with the hash tag `tag`, about 1,500 per second, and never repeat a write.

    No client is cut off from its node or waits for another node, so a pause in the acknowledgements is the cluster's.

    Attributes:
        value: What is written from now on.
        acknowledged: The keys whose SET was answered with OK.
        last_ack_s: For each node, the monotonic time at which the last write that it acknowledged was sent.
    """

    def __init__(self, nodes: ProcessCluster, tag: bytes) -> None:
        self.value = b"small"
        self.acknowledged: list[bytes] = []
        self.last_ack_s = dict.fromkeys(nodes.all, 0.0)
        self._nodes = nodes
        self._tag = tag
        self._numbers = itertools.count()
        self._ack_times_s: list[float] = []
        self._stopping = threading.Event()
        self._threads: dict[int, threading.Thread] = {}

    def preload(self, node: int, megabytes: int) -> None:
        """Write `megabytes` of incompressible values to `node`, and wait until its replica has them."""
        value = random.Random(0).randbytes(_PRELOAD_VALUE_BYTES)
        with self._nodes.client(node, 30) as client:
            for _ in range(megabytes):
                keys = self._make_keys(_KEYS_PER_REQUEST)
                until(lambda keys=keys: client.mset(dict.fromkeys(keys, value)), "preloaded")
                self.acknowledged += keys
            assert client.wait(1, 20_000) == 1

    def add_clients(self, nodes: Iterable[int]) -> None:
        """Start a client for each of `nodes`."""
        for node in nodes:
            self._threads[node] = threading.Thread(target=self._run_client, args=(node,), daemon=True)
            self._threads[node].start()

    def wait_for_writes(self, count: int = 150) -> None:
        """Wait until a write that is sent after this call has been acknowledged, and `count` writes in all."""
        began_s, wanted = time.monotonic(), len(self.acknowledged) + count
        until(lambda: self.has_written_since(began_s) and len(self.acknowledged) >= wanted, "accepting writes", WAIT_S)

    def has_written_since(self, moment_s: float) -> bool:
        """Return whether a write that was sent after the monotonic time `moment_s` has been acknowledged."""
        return max(self.last_ack_s.values()) > moment_s

    def close(self) -> None:
        """Stop the clients."""
        self._stopping.set()
        for thread in self._threads.values():
            thread.join()

    def get_longest_pause_s(self) -> float:
        """Return the longest time between two acknowledgements."""
        return max(after - before for before, after in itertools.pairwise(sorted(self._ack_times_s)))

    def count_lost(self) -> int:
        """Return how many acknowledged keys are missing on the node that serves them."""

        def count_on_owner() -> list[int]:
            for node in self._threads:
                with contextlib.suppress(redis.ResponseError), self._nodes.client(node, 20) as client:
                    starts = range(0, len(self.acknowledged), _KEYS_PER_REQUEST)
                    return [client.exists(*self.acknowledged[start : start + _KEYS_PER_REQUEST]) for start in starts]
            return []

        return len(self.acknowledged) - sum(until(count_on_owner, "serving the keys"))

    def _make_keys(self, count: int) -> list[bytes]:
        return [b"{%b}:%d" % (self._tag, next(self._numbers)) for _ in range(count)]

    def _run_client(self, node: int) -> None:
        with self._nodes.beside(node):
            while not self._stopping.wait(RETRY_INTERVAL_S):
                with (
                    contextlib.suppress(OSError),
                    socket.create_connection(self._nodes.addresses[node], _REPLY_TIMEOUT_S) as connection,
                ):
                    self._write(node, connection)

    def _write(self, node: int, connection: socket.socket) -> None:
        """Write to `node` until `connection` ends. While the node refuses writes, only probe it with single ones."""
        is_accepting = False
        with connection.makefile("rb") as replies:
            while not self._stopping.wait(BATCH_INTERVAL_S if is_accepting else RETRY_INTERVAL_S):
                keys, sent_s = self._make_keys(BATCH_SIZE if is_accepting else 1), time.monotonic()
                connection.sendall(b"".join(resp.encode_request([b"SET", key, self.value]) for key in keys))
                for key in keys:
                    if not (reply := replies.readline()):
                        return
                    if is_accepting := reply == b"+OK\r\n":
                        self.acknowledged.append(key)
                        self._ack_times_s.append(time.monotonic())
                        self.last_ack_s[node] = sent_s
