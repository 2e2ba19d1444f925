"""The round that kills the source or the target of an atomic slot migration under load.

Successive rounds kill each side in each phase. The phases are milliseconds apart, so the round polls the source's job
state and then adds a random delay. The outcome's note gives the last state seen.
"""

from __future__ import annotations

import random
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager

from hashslot.cluster.slots import key_slot
from tests.support.faults.migrations import list_job_states, start_migration, wait_for_phase
from tests.support.faults.writer import CheckedWriter
from tests.support.processes.cluster import CLIENT, PRIMARIES, NamespaceCluster, tag_of
from tests.support.processes.polling import until
from tests.system.faults.rounds import WARM_S, RoundOutcome

PHASES = ("snapshotting", "replicating", "failover-paused", "failover-granted", "success")
"""The source's job states. In the last, the target has claimed the slots but may not accept writes yet."""
FILLED = 15_000
"""The number of keys written beforehand, so that there is a snapshot to send."""
DELAY_MAX_S = 0.004
_ENDED = (b"success", b"failed", b"cancelled")


def kill_side(nodes: NamespaceCluster, number: int, *, phase: str = "", side: str = "") -> RoundOutcome:
    """Kill the source or the target (`side`) of a migration in `phase`, and restart it empty.

    The defaults vary with `number`.
    """
    phase = phase or PHASES[number // 2 % len(PHASES)]
    side = side or ("source", "target")[number % 2]
    shard, other = number % PRIMARIES, (number + 1) % PRIMARIES
    chance = random.Random(number)
    source, target = nodes.primary_of(shard), nodes.primary_of(other)
    tag = tag_of(shard)
    _fill(nodes, source, tag)
    with _writing(nodes, number, shard, other) as writers:
        start_migration(nodes, source, target, key_slot(tag))
        seen = wait_for_phase(nodes, source, phase)
        time.sleep(chance.random() * DELAY_MAX_S)
        victim = source if side == "source" else target
        nodes.signal(victim, signal.SIGKILL)
        time.sleep(nodes.timeout_ms / 1000)
        until(lambda: _is_replaced(nodes, shard if side == "source" else other, victim), f"{victim} replaced", 30)
        nodes.start(victim)
        time.sleep(WARM_S)
    return _verify_and_restore(nodes, writers, shard, other, f"{side} killed, seen last: {seen}")


def _fill(nodes: NamespaceCluster, source: int, tag: bytes) -> None:
    with nodes.client(source, 20) as client:
        for start in range(0, FILLED, 1000):
            client.mset({b"{%b}:filled:%d" % (tag, at): at for at in range(start, start + 1000)})
        assert client.wait(1, 5000) == 1


@contextmanager
def _writing(nodes: NamespaceCluster, number: int, shard: int, other: int) -> Iterator[list[CheckedWriter]]:
    """Run one writer per shard. The first writes to the migrating slot, on whichever shard has it."""
    shard_pairs = [(shard, other), *((index, index) for index in range(PRIMARIES) if index != shard)]
    writers = [
        CheckedWriter(
            nodes,
            CLIENT,
            sorted({node for shard_index in both for node in (shard_index, shard_index + PRIMARIES)}),
            b"{%b}:%d:moving" % (tag_of(both[0]), number),
        )
        for both in shard_pairs
    ]
    for writer in writers:
        writer.start()
    try:
        time.sleep(WARM_S)
        yield writers
    finally:
        for writer in writers:
            writer.finish()


def _is_replaced(nodes: NamespaceCluster, shard: int, victim: int) -> bool:
    successor = (victim + PRIMARIES) % (2 * PRIMARIES)
    with nodes.client(successor) as client:
        return bool(client.info("replication")["role"] == "master")


def _owner_by_node(nodes: NamespaceCluster, shard: int, other: int, slot: int) -> dict[int, str]:
    """Return the owner of `slot` according to each node of the two shards. "" means no owner or several."""
    owners = {}
    for node in (shard, other, shard + PRIMARIES, other + PRIMARIES):
        with nodes.client(node) as client:
            slots = client.execute_command("CLUSTER", "SLOTS")
        found = [entry[2][2].decode() for entry in slots if entry[0] <= slot <= entry[1]]
        owners[node] = found[0] if len(found) == 1 else ""
    return owners


def _agreed_owner(nodes: NamespaceCluster, shard: int, other: int, slot: int) -> int | None:
    """Return the owner of `slot` if all nodes agree and no job is still running, and otherwise None."""
    for node in (shard, other, shard + PRIMARIES, other + PRIMARIES):
        with nodes.client(node) as client:
            if any(state not in (*_ENDED, b"occurring-on-primary") for state in list_job_states(client)):
                return None
    owners = set(_owner_by_node(nodes, shard, other, slot).values())
    if len(owners) != 1 or "" in owners:
        return None
    for node in (shard, other, shard + PRIMARIES, other + PRIMARIES):
        with nodes.client(node) as client:
            if client.execute_command("CLUSTER", "MYID").decode() in owners:
                return node
    return None


def _verify_and_restore(
    nodes: NamespaceCluster, writers: list[CheckedWriter], shard: int, other: int, note: str
) -> RoundOutcome:
    """Check that every acknowledged write is on the slot's owner and nowhere else, then move the slot back to its shard."""
    slot, tag = key_slot(tag_of(shard)), tag_of(shard)
    nodes.until_healthy()
    found: list[int] = []

    def settled() -> bool:
        owner = _agreed_owner(nodes, shard, other, slot)
        found[:] = [] if owner is None else [owner]
        return bool(found)

    until(settled, "one owner of the slot", 90)
    owner = found[0]
    lost = len(writers[0].find_lost_keys(owner))
    with nodes.client(owner, 20) as client:
        keys = [b"{%b}:filled:%d" % (tag, at) for at in range(FILLED)]
        lost += sum(value is None for start in range(0, FILLED, 5000) for value in client.mget(keys[start : start + 5000]))
    lost += sum(
        len(writer.find_lost_keys(nodes.primary_of(index)))
        for writer, index in zip(
            writers[1:], [other_shard for other_shard in range(PRIMARIES) if other_shard != shard], strict=True
        )
    )
    original_owner = nodes.primary_of(shard)
    for index in range(PRIMARIES):
        with nodes.client(nodes.primary_of(index), 20) as client:
            client.flushall()
    if owner != original_owner:
        start_migration(nodes, owner, original_owner, slot)
        until(lambda: _agreed_owner(nodes, shard, other, slot) == original_owner, "the slot at home again", 30)
    return RoundOutcome(
        sum(len(writer.acknowledged) for writer in writers),
        sum(writer.unknown for writer in writers),
        lost,
        writers[0].longest_gap_s(),
        note=f"{note}; the slot {'stayed' if owner == original_owner else 'moved'}",
    )
