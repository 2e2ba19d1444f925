"""FAILOVER: a standalone primary hands its role to a replica without losing writes (https://redis.io/commands/failover/).

Writes are paused until a replica reaches this node's exact offset. This node then connects to it with `PSYNC ...
FAILOVER`, which promotes it.
"""

from typing import TYPE_CHECKING

from hashslot.node.base.logs import NOTICE, log
from hashslot.node.replication.connected_replica import ConnectedReplica
from hashslot.node.state.node_io import NodeIO
from hashslot.node.state.pause import Pauses
from hashslot.node.text.numbers import LLONG_MAX

if TYPE_CHECKING:
    from hashslot.node.replication.state import Replication


NONE, WAITING, IN_PROGRESS = "no-failover", "waiting-for-sync", "failover-in-progress"


class StandaloneFailover:
    """The progress of a FAILOVER command. `state` is INFO's master_failover_state; addresses are (host, port)."""

    def __init__(self, io: NodeIO, pause: Pauses, replication: Replication) -> None:
        """Create the idle state of the FAILOVER command, by which a standalone primary hands its role to a replica."""
        self._io, self._pause = io, pause
        self._replication = replication
        self.state = NONE
        self._target: tuple[str, int] | None = None
        self._deadline_ms = 0
        self._force = False

    @property
    def in_progress(self) -> bool:
        """Whether FAILOVER is in its last phase: this node has become a replica, and awaits the target's reply to PSYNC.

        False during the earlier wait for the target to catch up.
        """
        return self.state == IN_PROGRESS

    def find_replica(self, host: str, port: int) -> ConnectedReplica | None:
        """Return the replica with this announced port and this announced or actual IP address, or None."""
        for replica in self._replication.primary_side.replicas.values():
            ip, announced_port = replica.address
            if announced_port == port and host.lower() in (ip.lower(), replica.client.ip.lower()):
                return replica
        return None

    def start(self, target: tuple[str, int] | None, timeout_ms: int, force: bool) -> None:
        """Start a FAILOVER to the replica at `target` (host, port), or to any replica if `target` is None.

        Writes are paused now, and the roles are swapped once the replica has caught up. After `timeout_ms` (0 waits
        forever) the failover is aborted, or with `force` goes ahead anyway.
        """
        self._target = target
        self._deadline_ms = self._io.monotonic_ms() + timeout_ms if timeout_ms else 0
        self._force = force
        self.state = WAITING
        self._pause.pause_for_failover(LLONG_MAX)
        self._replication.waits.start(self, self._find_synced_replica, self._hand_over_to_synced_replica)
        log.log(NOTICE, "FAILOVER requested to %s.", f"{target[0]}:{target[1]}" if target else "any replica")

    def abort(self, reason: str) -> None:
        """Cancel the FAILOVER, if any, and log `reason`. This node remains or becomes the primary, and resumes writes."""
        if self.state == NONE:
            return
        log.log(NOTICE, "Aborting failover: %s", reason)
        in_progress = self.state == IN_PROGRESS
        self.state = NONE
        self._replication.waits.cancel(self)
        if in_progress:
            self._replication.stop_following()
        self._pause.pause_for_failover(0)

    def tick(self, now_ms: int) -> None:
        """At the timeout, abort a FAILOVER that is waiting, or swap roles if it is forced. Called periodically."""
        if self.state != WAITING or not 0 < self._deadline_ms <= now_ms:
            return
        if self._force and self._target is not None:
            log.log(NOTICE, "Failover to %s:%d time out exceeded, failing over.", *self._target)
            self._hand_over(self._target)
        else:
            self.abort("Replica never caught up before timeout")

    def _find_synced_replica(self) -> ConnectedReplica | None:
        """Return a replica that has acknowledged the whole replication stream, or None if there is none.

        If FAILOVER has named a target, only that replica is considered.
        """
        replication = self._replication
        replication.flush()
        synced = [each for each in replication.primary_side.online_replicas if each.acked_offset == replication.offset]
        return next((each for each in synced if not self._target or each is self.find_replica(*self._target)), None)

    def _hand_over_to_synced_replica(self) -> None:
        """Swap roles with the replica that has just caught up."""
        replica = self._find_synced_replica()
        assert replica is not None
        log.log(NOTICE, "Failover target %s:%d is synced, failing over.", *replica.address)
        self._hand_over(self._target or replica.address)

    def _hand_over(self, target: tuple[str, int]) -> None:
        """Swap roles with the replica at `target`: this node becomes its replica, and promotes it with PSYNC FAILOVER."""
        self.state = IN_PROGRESS
        self._replication.waits.cancel(self)
        self._replication.follow(*target)

    def on_psync_accepted(self) -> None:
        """Complete the failover, if any, because the target has become the primary. Paused clients resume."""
        if self.state == IN_PROGRESS:
            self.state = NONE
            self._pause.pause_for_failover(0)

    def on_psync_rejected(self) -> None:
        """Abort the failover, if any, because the target refused to become the primary."""
        if self.state == IN_PROGRESS:
            self.abort("Failover target rejected psync request")
