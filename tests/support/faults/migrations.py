"""Start a slot migration on real processes, and follow its phases."""

import time
from collections.abc import Sequence
from typing import Any

from tests.support.processes.cluster import ProcessCluster

_ORDER = (
    "connecting",
    "sending-establish-command",
    "reading-establish-response",
    "waiting-to-snapshot",
    "snapshotting",
    "replicating",
    "waiting-to-pause",
    "failover-paused",
    "failover-granted",
    "success",
)
_ENDED = (b"success", b"failed", b"cancelled", b"occurring-on-primary")


def start_migration(nodes: ProcessCluster, source: int, target: int, slot: int) -> None:
    """Start migrating `slot` from node `source` to node `target`."""
    with nodes.client(target) as there, nodes.client(source) as here:
        node_id = there.execute_command("CLUSTER", "MYID").decode()
        here.execute_command("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", node_id)


def list_job_states(client: Any) -> list[bytes]:
    """Return the states of the node's migration jobs."""
    jobs = client.execute_command("CLUSTER", "GETSLOTMIGRATIONS")
    parsed = [job if isinstance(job, dict) else dict(zip(job[::2], job[1::2], strict=True)) for job in jobs]
    return [job[b"state"] for job in parsed]


def wait_for_phase(nodes: ProcessCluster, source: int, phase: str, interval_s: float = 0.0) -> str:
    """Poll every `interval_s` until the job on `source` has reached `phase` or ended, and return its state."""
    with nodes.client(source, 5) as client:
        while True:
            state = list_job_states(client)[0].decode()
            if state not in _ORDER or _ORDER.index(state) >= _ORDER.index(phase):
                return state
            time.sleep(interval_s)


def find_agreed_owner(nodes: ProcessCluster, members: Sequence[int], slot: int) -> str | None:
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
