"""One round per fault: disrupt a primary under load, let the cluster recover, and check every acknowledged write."""

from __future__ import annotations

import signal
import socket
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from hashslot.node.protocol import resp
from tests.support.faults.writer import CheckedWriter, PipelinedWriter
from tests.support.processes.cluster import CLIENT, NODES, PORT, PRIMARIES, NamespaceCluster, tag_of
from tests.support.processes.polling import until

WARM_S = 0.7
QUEUED = 5000
"""The number of writes queued at a suspended primary when it resumes."""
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
    note: str = ""


def _start_writers(nodes: NamespaceCluster, number: int, pipelined: int | None = None) -> list[CheckedWriter]:
    """Start one writer per shard on the client host. The writer for the shard `pipelined` pipelines its writes."""
    writers = []
    for shard in range(PRIMARIES):
        kind = PipelinedWriter if shard == pipelined else CheckedWriter
        writers.append(kind(nodes, CLIENT, (shard, shard + PRIMARIES), b"{%b}:%d:main" % (tag_of(shard), number)))
    for writer in writers:
        writer.start()
    time.sleep(WARM_S)
    return writers


def _collect_outcome(nodes: NamespaceCluster, writers: list[CheckedWriter], hit: int) -> RoundOutcome:
    """Stop the `writers` and verify their acknowledged writes. `hit` is the index of the disrupted shard."""
    for writer in writers:
        writer.finish()
    nodes.until_healthy()
    owners = [nodes.primary_of(shard) for shard in range(PRIMARIES)]
    lost = 0
    for index, writer in enumerate(writers):
        lost += len(writer.find_lost_keys(owners[index if index < PRIMARIES else hit]))
    for owner in owners:
        with nodes.client(owner, 20) as client:
            client.flushall()
    return RoundOutcome(
        sum(writer.count for writer in writers),
        sum(writer.unknown for writer in writers),
        lost,
        writers[hit].longest_gap_s(),
    )


def _shard_partner(node: int) -> int:
    """Return the other node in the shard of `node`."""
    return (node + PRIMARIES) % NODES


def _wait_for_failover(nodes: NamespaceCluster, node: int) -> None:
    """Wait until the other node in the shard of `node` is the primary."""

    def is_primary() -> bool:
        with nodes.client(_shard_partner(node)) as client:
            return bool(client.info("replication")["role"] == "master")

    until(is_primary, f"node {_shard_partner(node)} primary", 30)


def kill(nodes: NamespaceCluster, number: int) -> RoundOutcome:
    """Kill a primary with SIGKILL, and restart it empty after it has been replaced."""
    shard = number % PRIMARIES
    node = nodes.primary_of(shard)
    writers = _start_writers(nodes, number)
    nodes.signal(node, signal.SIGKILL)
    _wait_for_failover(nodes, node)
    nodes.start(node)
    time.sleep(WARM_S)
    return _collect_outcome(nodes, writers, shard)


def flood(nodes: NamespaceCluster, number: int) -> RoundOutcome:
    """Kill a primary with SIGKILL while a client has hundreds of writes in flight to it."""
    shard = number % PRIMARIES
    node = nodes.primary_of(shard)
    writers = _start_writers(nodes, number, pipelined=shard)
    time.sleep(number % 5 / 10)
    nodes.signal(node, signal.SIGKILL)
    _wait_for_failover(nodes, node)
    nodes.start(node)
    time.sleep(WARM_S)
    return _collect_outcome(nodes, writers, shard)


def stutter(nodes: NamespaceCluster, number: int) -> RoundOutcome:
    """Kill a primary with SIGKILL while the other voters are repeatedly suspended."""
    shard = number % PRIMARIES
    node = nodes.primary_of(shard)
    voters = [nodes.primary_of(other) for other in range(PRIMARIES) if other != shard]
    writers = _start_writers(nodes, number)
    over = threading.Event()

    def run_in_bursts(voter: int) -> None:
        while not over.is_set():
            nodes.signal(voter, signal.SIGSTOP)
            over.wait(STOPPED_S)
            nodes.signal(voter, signal.SIGCONT)
            over.wait(RUNNING_S)

    threads = [threading.Thread(target=run_in_bursts, args=(voter,)) for voter in voters]
    for thread in threads:
        thread.start()
    try:
        nodes.signal(node, signal.SIGKILL)
        _wait_for_failover(nodes, node)
    finally:
        over.set()
        for thread in threads:
            thread.join()
    nodes.start(node)
    time.sleep(WARM_S)
    return _collect_outcome(nodes, writers, shard)


def restart(nodes: NamespaceCluster, number: int) -> RoundOutcome:
    """Kill a primary with SIGKILL, and restart it empty before any node notices."""
    shard = number % PRIMARIES
    node = nodes.primary_of(shard)
    writers = _start_writers(nodes, number)
    nodes.signal(node, signal.SIGKILL)
    nodes.start(node)
    _wait_for_failover(nodes, node)
    time.sleep(WARM_S)
    return _collect_outcome(nodes, writers, shard)


def stop(nodes: NamespaceCluster, number: int) -> RoundOutcome:
    """Suspend a primary with SIGSTOP until it has been replaced, queue writes at it, and resume it."""
    shard = number % PRIMARIES
    node = nodes.primary_of(shard)
    writers = _start_writers(nodes, number)
    keys = [b"{%b}:%d:queued:%d" % (tag_of(shard), number, at) for at in range(QUEUED)]
    with socket.create_connection((nodes.hosts.ip(node), PORT), 5) as queue:
        queue.sendall(resp.encode_request([b"PING"]))
        assert queue.recv(100) == b"+PONG\r\n"
        nodes.signal(node, signal.SIGSTOP)
        queue.sendall(b"".join(resp.encode_request([b"SET", key, b"queued"]) for key in keys))
        _wait_for_failover(nodes, node)
        nodes.signal(node, signal.SIGCONT)
        replies = b""
        queue.settimeout(20)
        while replies.count(b"\r\n") < QUEUED and (chunk := queue.recv(1 << 20)):
            replies += chunk
    lines = replies.split(b"\r\n")
    granted = [key for key, line in zip(keys, lines, strict=False) if line == b"+OK"]
    time.sleep(WARM_S)
    for writer in writers:
        writer.finish()
    nodes.until_healthy()
    with nodes.client(nodes.primary_of(shard), 20) as client:
        queued_lost = sum(value is None for value in client.mget(granted)) if granted else 0
    outcome = _collect_outcome(nodes, writers, shard)
    outcome.acknowledged += len(granted)
    outcome.lost += queued_lost
    outcome.note = f"{len(granted)} of {QUEUED} queued writes acknowledged"
    return outcome


def _partition_primary(nodes: NamespaceCluster, number: int, companions: Sequence[int] = ()) -> RoundOutcome:
    """Partition a primary and its `companions` from the rest, while a client on their side keeps writing to it."""
    shard = number % PRIMARIES
    node = nodes.primary_of(shard)
    side = [node, *companions]
    writers = _start_writers(nodes, number)
    near = CheckedWriter(nodes, side[-1], (node,), b"{%b}:%d:near" % (tag_of(shard), number))
    near.start()
    time.sleep(WARM_S)
    began = time.monotonic()
    nodes.hosts.partition(side)
    _wait_for_failover(nodes, node)
    time.sleep(nodes.timeout_ms / 1000 + 0.5)
    near.finish()
    nodes.hosts.heal()
    outcome = _collect_outcome(nodes, [*writers, near], shard)
    outcome.written_s = near.last_after(began)
    outcome.note = f"{sum(at > began for at in near.acknowledged.values())} writes acknowledged after the cut"
    return outcome


def isolate(nodes: NamespaceCluster, number: int) -> RoundOutcome:
    """Partition a primary from everything but the clients on its own host, which keep writing to it."""
    return _partition_primary(nodes, number)


def halve(nodes: NamespaceCluster, number: int) -> RoundOutcome:
    """Partition a primary and another shard's replica from the majority, with clients on their side."""
    return _partition_primary(nodes, number, [_shard_partner(nodes.primary_of((number + 1) % PRIMARIES))])


def delay(nodes: NamespaceCluster, number: int) -> RoundOutcome:
    """Delay everything that a primary sends for a while. This must not cause a failover."""
    shard = number % PRIMARIES
    node = nodes.primary_of(shard)
    writers = _start_writers(nodes, number)
    method = nodes.hosts.add_delay(node, delay_ms=DELAY_MS)
    time.sleep(2 * nodes.timeout_ms / 1000)
    nodes.hosts.remove_delay(node)
    time.sleep(WARM_S)
    outcome = _collect_outcome(nodes, writers, shard)
    moved = nodes.primary_of(shard) != node
    outcome.note = f"by {method}" + (", replaced" if moved else "")
    return outcome


FAULTS: dict[str, Callable[[NamespaceCluster, int], RoundOutcome]] = {
    "kill": kill, "flood": flood, "stutter": stutter, "restart": restart, "stop": stop,
    "isolate": isolate, "halve": halve, "delay": delay,
}  # fmt: skip
