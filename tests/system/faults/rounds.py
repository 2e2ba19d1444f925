"""One round per fault: disrupt a primary under load, let the cluster recover, and check every acknowledged write."""

from __future__ import annotations

import signal
import socket
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass

from hashslot.client.replies import Address, ReplyReader, encode_requests
from hashslot.verify.history import Operation, Outcome
from tests.support.closing import ClosedOnExit
from tests.support.faults.workload import Workload, find_longest_pause_s
from tests.support.processes.cluster import CLIENT, NODES, PRIMARIES, NamespaceCluster, key_in_shard
from tests.support.processes.polling import until

WARM_S = 0.7
QUEUED = 5000
"""The number of writes queued at a suspended primary when it resumes."""
FLOOD_DEPTH = 500
DELAY_MS = 300
RUNNING_S, STOPPED_S = 0.4, 1.7


@dataclass
class RoundOutcome:
    """The result of one round."""

    acknowledged: int
    unknown: int
    """Writes whose outcome the client never learned."""
    lost: int
    """Acknowledged writes that are missing afterward."""
    unavailable_s: float
    """The longest period in which the shard accepted no write."""
    written_s: float = 0.0
    """How long after the fault began the partitioned side acknowledged its last write."""
    late_writes: int = 0
    """Writes that the partitioned side acknowledged, although they were sent after the failover."""
    note: str = ""


class FaultRound(ClosedOnExit):
    """The workload of round `number`, which disrupts the `primary` of `shard`."""

    def __init__(self, nodes: NamespaceCluster, number: int) -> None:
        self._nodes = nodes
        self.shard = number % PRIMARIES
        self.primary = nodes.primary_of(self.shard)
        self.workload = Workload(nodes)
        self._disrupted_writes: list[Operation] = []

    def start_clients(self, other_targets: Sequence[int] = ()) -> None:
        """Start one client per shard. That of the disrupted shard also tries `other_targets`."""
        for shard in range(PRIMARIES):
            targets = self._nodes.nodes_of(shard)
            if shard == self.shard:
                self._disrupted_writes = self.workload.add_client(shard, [*targets, *other_targets], CLIENT)
            else:
                self.workload.add_client(shard, targets, CLIENT)
        time.sleep(WARM_S)

    def collect_outcome(self, new_owner: int | None = None) -> RoundOutcome:
        """Stop the clients, check their writes, and delete all keys. The disrupted slot may have moved to `new_owner`."""
        self.workload.close()
        self._nodes.until_healthy()
        primaries = [self._nodes.primary_of(shard) for shard in range(PRIMARIES)]
        owners = {shard: [primary] for shard, primary in enumerate(primaries)}
        if new_owner is not None:
            owners[self.shard] = [new_owner]
        lost = self.workload.count_lost(owners)
        for primary in primaries:
            self._nodes.execute(primary, "FLUSHALL")
        unknown = sum(operation.outcome is Outcome.UNKNOWN for operation in self.workload.history)
        return RoundOutcome(len(self.workload.acknowledged), unknown, lost, find_longest_pause_s(self._disrupted_writes))

    def close(self) -> None:
        self.workload.close()


def _shard_partner(node: int) -> int:
    """Return the other node in the shard of `node`."""
    return (node + PRIMARIES) % NODES


def wait_for_failover(nodes: NamespaceCluster, node: int) -> None:
    """Wait until the other node in the shard of `node` is the primary."""
    until(lambda: nodes.info(_shard_partner(node))["role"] == "master", f"node {node} replaced", 30)


def kill(nodes: NamespaceCluster, number: int) -> RoundOutcome:
    """Kill a primary with SIGKILL, and restart it empty after it has been replaced."""
    with FaultRound(nodes, number) as run:
        run.start_clients()
        nodes.kill(run.primary)
        wait_for_failover(nodes, run.primary)
        nodes.start(run.primary)
        time.sleep(WARM_S)
        return run.collect_outcome()


def _increment_until_disconnected(address: Address, key: bytes) -> int:
    """Send pipelines of INCR `key` until the connection ends, and return how many increments were acknowledged."""
    requests, reader, count = encode_requests([("INCR", key)]) * FLOOD_DEPTH, ReplyReader(), 0
    with socket.create_connection(address, 5) as connection, suppress(OSError):
        while True:
            connection.sendall(requests)
            while (replies := reader.take(FLOOD_DEPTH)) is None:
                reader.feed(connection.recv(1 << 16))
            count = _find_last_count(replies, count)
    return _find_last_count(reader.take_all(), count)


def _find_last_count(replies: Sequence[object], default: int) -> int:
    return next((reply for reply in reversed(replies) if isinstance(reply, int)), default)


def flood(nodes: NamespaceCluster, number: int) -> RoundOutcome:
    """Kill a primary with SIGKILL while another client has hundreds of writes in flight to it.

    That client increments a counter, because recording each write in the history would slow it down.
    """
    with FaultRound(nodes, number) as run, ThreadPoolExecutor(1) as pool:
        key = key_in_shard(run.shard)
        increments = pool.submit(_increment_until_disconnected, nodes.addresses[run.primary], key)
        try:
            run.start_clients()
            time.sleep(number % 5 / 10)
        finally:
            nodes.kill(run.primary)  # This also ends the increments.
        wait_for_failover(nodes, run.primary)
        nodes.start(run.primary)
        time.sleep(WARM_S)
        nodes.until_healthy()
        kept = int(nodes.execute(nodes.primary_of(run.shard), "GET", key) or 0)
        outcome = run.collect_outcome()
    outcome.acknowledged += increments.result()
    outcome.lost += max(0, increments.result() - kept)
    return outcome


def stutter(nodes: NamespaceCluster, number: int) -> RoundOutcome:
    """Kill a primary with SIGKILL while the other voters are repeatedly suspended."""
    over = threading.Event()

    def run_in_bursts(voter: int) -> None:
        while not over.is_set():
            nodes.signal(voter, signal.SIGSTOP)
            over.wait(STOPPED_S)
            nodes.signal(voter, signal.SIGCONT)
            over.wait(RUNNING_S)

    with FaultRound(nodes, number) as run:
        voters = [nodes.primary_of(shard) for shard in range(PRIMARIES) if shard != run.shard]
        run.start_clients()
        threads = [threading.Thread(target=run_in_bursts, args=(voter,)) for voter in voters]
        for thread in threads:
            thread.start()
        try:
            nodes.kill(run.primary)
            wait_for_failover(nodes, run.primary)
        finally:
            over.set()
            for thread in threads:
                thread.join()
        nodes.start(run.primary)
        time.sleep(WARM_S)
        return run.collect_outcome()


def restart(nodes: NamespaceCluster, number: int) -> RoundOutcome:
    """Kill a primary with SIGKILL, and restart it empty before any node notices."""
    with FaultRound(nodes, number) as run:
        run.start_clients()
        nodes.kill(run.primary)
        nodes.start(run.primary)
        wait_for_failover(nodes, run.primary)
        time.sleep(WARM_S)
        return run.collect_outcome()


def stop(nodes: NamespaceCluster, number: int) -> RoundOutcome:
    """Suspend a primary with SIGSTOP until it has been replaced, queue writes at it, and resume it."""
    with FaultRound(nodes, number) as run, run.workload.connect(run.primary) as queue:
        run.start_clients()
        assert list(queue.send([("PING",)])) == [b"PONG"]
        nodes.signal(run.primary, signal.SIGSTOP)
        queued = run.workload.send_writes(queue, run.shard, QUEUED, b"")
        assert not queue.error, queue.error
        wait_for_failover(nodes, run.primary)
        nodes.signal(run.primary, signal.SIGCONT)
        granted = sum(write.outcome is Outcome.OK for write in queued)
        assert "timed out" not in str(queue.error), "the resumed node has neither answered nor closed the connection"
        time.sleep(WARM_S)
        outcome = run.collect_outcome()
    outcome.acknowledged += granted
    outcome.note = f"{granted} of {QUEUED} queued writes acknowledged"
    return outcome


def _partition_primary(nodes: NamespaceCluster, number: int, companions: Sequence[int] = ()) -> RoundOutcome:
    """Partition a primary and its `companions` from the rest, while a client on their side keeps writing to it."""
    with FaultRound(nodes, number) as run:
        side = [run.primary, *companions]
        run.start_clients()
        near_writes = run.workload.add_client(run.shard, [run.primary], side[-1])
        time.sleep(WARM_S)
        began_s = time.monotonic()
        nodes.hosts.partition(side)
        wait_for_failover(nodes, run.primary)
        replaced_s = time.monotonic()
        time.sleep(nodes.timeout_ms / 1000 + 0.5)
        healed_s = time.monotonic()
        nodes.hosts.heal()
        outcome = run.collect_outcome()
    delays_s = [write.end_s - began_s for write in near_writes if write.end_s > began_s]
    outcome.late_writes = sum(replaced_s < write.start_s < healed_s for write in near_writes)
    outcome.written_s = max(delays_s, default=0.0)
    outcome.note = f"{len(delays_s)} writes acknowledged after the partition"
    return outcome


def isolate(nodes: NamespaceCluster, number: int) -> RoundOutcome:
    """Partition a primary from everything but the clients on its own host, which keep writing to it."""
    return _partition_primary(nodes, number)


def halve(nodes: NamespaceCluster, number: int) -> RoundOutcome:
    """Partition a primary and another shard's replica from the majority, with clients on their side."""
    return _partition_primary(nodes, number, [_shard_partner(nodes.primary_of((number + 1) % PRIMARIES))])


def delay(nodes: NamespaceCluster, number: int) -> RoundOutcome:
    """Delay everything that a primary sends for a while. This must not cause a failover."""
    with FaultRound(nodes, number) as run:
        run.start_clients()
        method = nodes.hosts.add_delay(run.primary, delay_ms=DELAY_MS)
        time.sleep(2 * nodes.timeout_ms / 1000)
        nodes.hosts.remove_delay(run.primary)
        time.sleep(WARM_S)
        outcome = run.collect_outcome()
    moved = nodes.primary_of(run.shard) != run.primary
    outcome.note = f"by {method}" + (", replaced" if moved else "")
    return outcome


FAULTS: dict[str, Callable[[NamespaceCluster, int], RoundOutcome]] = {
    "kill": kill, "flood": flood, "stutter": stutter, "restart": restart, "stop": stop,
    "isolate": isolate, "halve": halve, "delay": delay,
}  # fmt: skip
