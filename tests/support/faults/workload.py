"""The writes of the tests of faults. Each SETs a new key, so that the checker of `hashslot verify` sees every lost one."""

import contextlib
import itertools
import threading
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from hashslot.verify.checker import Anomaly, check_history
from hashslot.verify.history import NIL, Action, Operation, Outcome
from hashslot.verify.workload import parse_value
from tests.support.closing import ClosedOnExit
from tests.support.faults.recording import RecordingConnection
from tests.support.processes.cluster import WAIT_S, ProcessCluster, key_in_shard
from tests.support.processes.polling import until

_BULK_KEYS = 1000
_BULK_TIMEOUT_S = 30
_numbers = itertools.count(1)
"""Shared by all workloads, because several can use one cluster in turn."""


@dataclass(frozen=True)
class WritePace:
    """How many writes a client pipelines, and how long it waits after a success, after a failure and for a reply."""

    batch_size: int = 1
    interval_s: float = 0.0
    retry_interval_s: float = 0.01
    timeout_s: float = 0.5


ONE_BY_ONE = WritePace()
STEADY = WritePace(batch_size=15, interval_s=0.01, retry_interval_s=0.025, timeout_s=10)
"""About 1,500 writes per second."""


def find_longest_pause_s(writes: Iterable[Operation]) -> float:
    """Return the longest time between the acknowledgements of two of `writes`."""
    times_s = sorted(write.end_s for write in writes)
    return max((after - before for before, after in itertools.pairwise(times_s)), default=0.0)


class Workload(ClosedOnExit):
    """Clients that write until `close`. A `shard` stands for the slot of `key_in_shard`, even after that has migrated.

    Attributes:
        padding: What follows the unique number in each value from now on.
        history: All operations, with monotonic times.
        acknowledged: The writes that were answered with OK, except those of `preload`.
        last_ack_s: For each node, when the last write that it acknowledged to a client of `add_client` was sent.
    """

    def __init__(self, nodes: ProcessCluster) -> None:
        self.padding = b""
        self.history: list[Operation] = []
        self.acknowledged: list[Operation] = []
        self.last_ack_s = dict.fromkeys(nodes.all, 0.0)
        self._nodes = nodes
        self._keys_by_shard = defaultdict[int, list[str]](list)
        self._stopping = threading.Event()
        self._threads: list[threading.Thread] = []

    def connect(self, node: int, timeout_s: float = _BULK_TIMEOUT_S) -> RecordingConnection:
        """Return a connection to `node` that records in `history`."""
        return RecordingConnection(self._nodes.addresses[node], timeout_s, self.history)

    def send_writes(self, connection: RecordingConnection, shard: int, count: int, padding: bytes) -> Iterator[Operation]:
        """Send `count` writes now, and return an iterator that waits for each reply and records it."""
        values = {key_in_shard(shard, number).decode(): number for number in itertools.islice(_numbers, count)}
        self._keys_by_shard[shard].extend(values)
        replies = connection.send([("SET", key, b"%d:%b" % (value, padding)) for key, value in values.items()])
        return (connection.record(Action.WRITE, key, reply, values[key]) for key, reply in zip(values, replies, strict=True))

    def preload(self, shard: int, thousands: int, padding: bytes = b"") -> None:
        """Write `thousands` times 1,000 keys to `shard`, and wait until its replica has them."""
        with self.connect(self._nodes.primary_of(shard)) as connection:

            def write_batch() -> bool:
                return {write.outcome for write in self.send_writes(connection, shard, _BULK_KEYS, padding)} == {Outcome.OK}

            for _ in range(thousands):
                until(write_batch, "preloaded")
            assert list(connection.send([("WAIT", 1, 20_000)])) == [1]

    def add_client(self, shard: int, targets: Sequence[int], host: int, pace: WritePace = ONE_BY_ONE) -> list[Operation]:
        """Start a client on `host` that writes to whichever of `targets` accepts writes.

        Returns the list to which the client adds its acknowledged writes.
        """
        acknowledged: list[Operation] = []

        def run() -> None:
            with self._nodes.beside(host):
                for node in itertools.cycle(targets):
                    with contextlib.suppress(OSError):
                        for write in self._write_to_node(shard, node, pace, is_only_target=len(targets) == 1):
                            acknowledged.append(write)
                            self.acknowledged.append(write)
                            self.last_ack_s[node] = write.start_s
                    if self._stopping.wait(pace.retry_interval_s):
                        return

        self._threads.append(threading.Thread(target=run, daemon=True))
        self._threads[-1].start()
        return acknowledged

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
        for thread in self._threads:
            thread.join()

    def count_lost(self, owners: Mapping[int, Sequence[int]]) -> int:
        """Stop the clients, read every key, and return how many acknowledged writes are missing.

        `owners` has the nodes that may serve the keys of each shard.

        Raises: AssertionError if none of them does, a value is wrong, or a refused write has taken effect.
        """
        self.close()
        for shard, keys in self._keys_by_shard.items():
            for start in range(0, len(keys), _BULK_KEYS):
                until(partial(self._read_keys, keys[start : start + _BULK_KEYS], owners[shard]), "serving the keys")
        violations = check_history(self.history)
        # A lost SET shows as a stale read of nil.
        others = [violation for violation in violations if violation.anomaly is not Anomaly.STALE]
        assert not others, f"{len(others)} violations besides lost writes, such as {others[0]}"
        return len(violations)

    def _read_keys(self, keys: Sequence[str], nodes: Sequence[int]) -> bool:
        """Record a read of `keys` on the first of `nodes` that serves them, and return whether there is one."""
        for node in nodes:
            with self.connect(node) as connection:
                (reply,) = connection.send([("MGET", *keys)])
                if isinstance(reply, list):
                    for key, data in zip(keys, reply, strict=True):
                        value = NIL if data is None else parse_value(data.partition(b":")[0])
                        connection.record(Action.READ, key, data, value)
                    return True
        return False

    def _write_to_node(self, shard: int, node: int, pace: WritePace, *, is_only_target: bool) -> Iterator[Operation]:
        """Write to `node` until it refuses or the connection ends, and yield the acknowledged writes.

        With `is_only_target`, a node that refuses is probed with single writes instead.
        """
        is_accepting = False
        with self.connect(node, pace.timeout_s) as connection:
            while not self._stopping.is_set():
                for write in self.send_writes(connection, shard, pace.batch_size if is_accepting else 1, self.padding):
                    if is_accepting := write.outcome is Outcome.OK:
                        yield write
                if connection.error or not (is_accepting or is_only_target):
                    return
                self._stopping.wait(pace.interval_s if is_accepting else pace.retry_interval_s)
