"""The round that kills the source or the target of an atomic slot migration under load.

Successive rounds kill each side in each phase. The phases are milliseconds apart, so the round polls the source's job
state and then adds a random delay. The outcome's note gives the last state seen.
"""

from __future__ import annotations

import random
import time
from collections.abc import Sequence

from hashslot.cluster.slots import key_slot
from tests.support.faults.migrations import list_job_states, start_migration, wait_for_phase
from tests.support.processes.cluster import PRIMARIES, NamespaceCluster, tag_of
from tests.support.processes.polling import until
from tests.system.faults.rounds import WARM_S, FaultRound, RoundOutcome, wait_for_failover

PHASES = ("snapshotting", "replicating", "failover-paused", "failover-granted", "success")
"""The source's job states. In the last, the target has claimed the slots but may not accept writes yet."""
PRELOADED_THOUSANDS = 15
"""The keys that are written beforehand, so that there is a snapshot to send."""
DELAY_MAX_S = 0.004
_ENDED = (b"success", b"failed", b"cancelled", b"occurring-on-primary")


def kill_side(nodes: NamespaceCluster, number: int, *, phase: str = "", side: str = "") -> RoundOutcome:
    """Kill the source or the target (`side`) of a migration in `phase`, and restart it empty.

    The defaults vary with `number`.
    """
    phase = phase or PHASES[number // 2 % len(PHASES)]
    side = side or ("source", "target")[number % 2]
    shard, other = number % PRIMARIES, (number + 1) % PRIMARIES
    slot, target = key_slot(tag_of(shard)), nodes.primary_of(other)
    with FaultRound(nodes, number) as run:
        run.workload.preload(shard, PRELOADED_THOUSANDS)
        run.start_clients(other_targets=nodes.nodes_of(other))
        victim = run.primary if side == "source" else target
        start_migration(nodes, run.primary, target, slot)
        seen = wait_for_phase(nodes, run.primary, phase)
        time.sleep(random.Random(number).random() * DELAY_MAX_S)
        nodes.kill(victim)
        time.sleep(nodes.timeout_ms / 1000)
        wait_for_failover(nodes, victim)
        nodes.start(victim)
        time.sleep(WARM_S)

    nodes.until_healthy()
    members = [*nodes.nodes_of(shard), *nodes.nodes_of(other)]
    owner_id = until(lambda: _find_agreed_owner(nodes, members, slot), "one owner of the slot", 90)
    (owner,) = [node for node in members if nodes.ids[node] == owner_id]
    outcome = run.collect_outcome(owner)
    home = nodes.primary_of(shard)
    if owner != home:
        start_migration(nodes, owner, home, slot)
        until(lambda: _find_agreed_owner(nodes, members, slot) == nodes.ids[home], "the slot at home again", 30)
    outcome.note = f"{side} killed, seen last: {seen}; the slot {'stayed' if owner == home else 'moved'}"
    return outcome


def _find_agreed_owner(nodes: NamespaceCluster, members: Sequence[int], slot: int) -> str | None:
    """Return the ID of the owner of `slot`, or None unless all `members` name the same single one and run no job."""
    for node in members:
        with nodes.client(node) as client:
            if any(state not in _ENDED for state in list_job_states(client)):
                return None
    owners = set()
    for node in members:
        found = [entry[2][2].decode() for entry in nodes.execute(node, "CLUSTER", "SLOTS") if entry[0] <= slot <= entry[1]]
        owners.add(found[0] if len(found) == 1 else None)
    return owners.pop() if len(owners) == 1 else None
