"""Let the native engine confirm a primary's writes while its replicas acknowledge them in time. No I/O.

`cluster/failover/write_confirmation.py` sets the terms, and the engine reports its writes to a `DelegatedWrites`. Either
the state machine or that record has the unconfirmed writes, never both. Only the state machine can withhold replies, so it
gets the writes back when a replica is late, when a reply has to wait for anything, and when the cluster stops being idle.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING

from hashslot.cluster.failover import write_confirmation
from hashslot.cluster.failover.delegated_writes import DelegatedWrites
from hashslot.cluster.failover.lease_state import ProbeTerms
from hashslot.cluster.machine import ClusterMachine
from hashslot.node.native.choice import prefer_compiled
from hashslot.node.net.clock import monotonic_ms
from hashslot.node.replication.connected_replica import ConnectedReplica
from hashslot.node.replication.state import Replication

if TYPE_CHECKING:
    from hashslot.node.native.core import StreamProbe


class DelegatedConfirmation:
    """Passes the unconfirmed writes between the state machine and the probe. The caller then refreshes the lease guard."""

    def __init__(
        self, cluster: ClusterMachine, replication: Replication, probe: StreamProbe, on_late: Callable[[], None]
    ) -> None:
        """Prepare to let the native engine check that the replicas acknowledge this primary's writes in time.

        `probe` is the part of the engine that watches the writes. It calls `on_late` if it cannot get the latest ones
        acknowledged. Until the check is delegated, the state machine `cluster` performs it.
        """
        self._cluster, self._replication, self._probe, self._on_late = cluster, replication, probe, on_late
        self._create_writes = prefer_compiled(DelegatedWrites)
        self._writes: DelegatedWrites | None = None
        """Set while the writes are delegated."""

    @property
    def is_active(self) -> bool:
        """Whether the native engine is tracking the unconfirmed writes, instead of the cluster state machine."""
        return self._writes is not None

    def start_if_possible(self) -> None:
        """Delegate write confirmation to the native engine, if the cluster state machine allows that.

        Call this after a replica's acknowledgement has been reported to the state machine.
        """
        if self._writes is None and (found := self._find_terms()) is not None:
            self._writes = self._create_writes(*found, *write_confirmation.delegate(self._cluster))
            self._probe.watch(self._writes, self._on_late)

    def review(self) -> None:
        """Let the native engine go on confirming writes if the cluster's state still allows it, and otherwise stop it.

        Call this after anything that may have changed the cluster's state.
        """
        if self._writes is None:
            return
        if (found := self._find_terms()) and self._writes.renew(*found, monotonic_ms()):
            self._probe.update_timer()
        else:
            self.stop()

    def stop(self) -> None:
        """End the delegation, if there is one, and return the unconfirmed writes to the cluster state machine."""
        if (writes := self._writes) is not None:
            self._writes = None
            self._probe.watch(None, None)
            write_confirmation.end_delegation(self._cluster, *writes.finish(), monotonic_ms())

    def record_writes(self) -> bool:
        """Have the native engine track the writes that Python is about to send to the replicas.

        Return False if it cannot. The caller must then report them to the cluster state machine.
        """
        if not self._is_in_time():
            self.review()
        replication, writes, now_ms = self._replication, self._writes, monotonic_ms()
        if writes is None or not writes.is_in_time(now_ms):
            return False
        replication.acks_requested = replication.acks_requested or writes.is_getack_due(now_ms)
        writes.record_sent(now_ms, replication.offset, True, replication.acks_requested)
        self._probe.update_timer()
        return True

    def can_answer_writes(self) -> bool:
        """Return whether clients can be answered at once for the writes that have just been sent to the replicas.

        That requires that no reply must be held back, and that no replica's acknowledgement is overdue.
        """
        return self._replication.held_replies.tracker.offset >= self._replication.offset and self._is_in_time()

    def _is_in_time(self) -> bool:
        """Return whether the native engine is confirming writes, and no replica's acknowledgement is overdue."""
        return self._writes is not None and self._writes.is_in_time(monotonic_ms())

    def _find_terms(self) -> tuple[list[ConnectedReplica], ProbeTerms] | None:
        """Return the conditions under which the native engine may take over write confirmation, or None if it may not.

        They are the replicas that must acknowledge the writes, and the time limits.
        """
        now_ms, held = monotonic_ms(), self._replication.held_replies
        terms = None if held else write_confirmation.find_probe_terms(self._cluster, now_ms)
        if terms is None or terms.until_ms <= now_ms:
            return None
        online, replicas = self._replication.primary_side.online_replicas, []
        for address in terms.replicas:
            if not (matches := [replica for replica in online if write_confirmation.is_at(address, *replica.address)]):
                return None
            replicas += matches
        return replicas, terms
