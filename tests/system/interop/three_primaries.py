"""Three primaries between which tests migrate slots."""

from pathlib import Path
from typing import Any

import redis
from redis.crc import key_slot

from tests.support.processes.cluster import ProcessCluster
from tests.support.processes.polling import until
from tests.support.processes.servers import ServerProcess

MOVED = (0, 2730)
TAG = next(b"{t%d}" % number for number in range(1000) if key_slot(b"{t%d}" % number) <= MOVED[1])


class ThreePrimaries(ProcessCluster):
    """A cluster of three primaries of the given server `kinds`, to which tests can add nodes."""

    def __init__(self, directory: Path, kinds: list[str]) -> None:
        super().__init__(directory, kinds, timeout_ms=3000, settings={"cluster-allow-replica-migration": "no"})

    def join(self, kind: str) -> ServerProcess:
        """Add a primary without slots, and return it once all nodes know it and report ok."""
        newcomer = self.add(kind)
        self.meet([(0, len(self.nodes) - 1)])
        until(lambda: b"cluster_state:ok" in newcomer.execute("CLUSTER", "INFO"), "ok")
        return newcomer

    def owns_moved_slots(self, number: int) -> bool:
        """Return whether node `number` believes that it owns the `MOVED` slots."""
        try:
            self.nodes[number].client.exists(TAG)
        except redis.ResponseError:
            return False
        return True

    def migrate(self, source: int, target: int, *slots: int) -> None:
        """Start migrating the range `slots` (by default `MOVED`) from node `source` to node `target`."""
        args = ("SLOTSRANGE", *(slots or MOVED), "NODE", self.ids[target])
        assert self.nodes[source].client.execute_command("CLUSTER", "MIGRATESLOTS", *args) == b"OK"

    def reset_to_owner(self, owner: int) -> None:
        """Delete all keys, and move the `MOVED` slots to node `owner` (0 or 1) if necessary."""
        if not self.owns_moved_slots(owner):
            self.migrate(1 - owner, owner)
            self.until_state(1 - owner, b"success")
        for node in self.servers:
            node.client.flushall()

    def jobs(self, number: int) -> list[dict[bytes, Any]]:
        jobs = self.nodes[number].client.execute_command("CLUSTER", "GETSLOTMIGRATIONS")
        return [job if isinstance(job, dict) else dict(zip(job[::2], job[1::2], strict=True)) for job in jobs]

    def until_state(self, number: int, *states: bytes, timeout_s: float = 30.0) -> dict[bytes, Any]:
        """Wait until the newest job on node `number` is in one of `states`, and return it."""

        def newest() -> dict[bytes, Any] | None:
            jobs = self.jobs(number)
            assert jobs, "no job"
            assert jobs[0][b"state"] in states, jobs[0]
            return jobs[0]

        found: dict[bytes, Any] = until(newest, f"{states} at {number}", timeout_s)
        return found
