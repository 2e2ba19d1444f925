"""Compute `cluster_state`: whether this node considers the cluster usable.

The state is fail while a slot has no working owner (if full coverage is required) or this node cannot reach a majority
of the voters. A primary also needs a valid lease (`lease.py`). After a restart or a partition, a primary waits before
it accepts writes again: it may have been replaced, and the other nodes need time to inform it. A synchronous primary
also needs a confirmed sync epoch (`sync_epochs.py`).
"""

from hashslot.cluster import abstention
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Level, StateChanged
from hashslot.cluster.failover import lease, rejoining, restarts, succession
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.gossip.sync_status import NON_SERVING_STAGES

REJOIN_DELAY_MIN_MS = 500
REJOIN_DELAY_MAX_MS = 5000


def rejoin_delay_ms(timeout_ms: int) -> int:
    """Return how long a primary waits before serving after it regains contact with a majority.

    This is the node timeout `timeout_ms`, clamped to between 0.5 and 5 s.
    """
    return min(max(timeout_ms, REJOIN_DELAY_MIN_MS), REJOIN_DELAY_MAX_MS)


def _is_meeting_voters(core: ClusterCore) -> bool:
    """Return whether this node seems to be still joining: it neither owns slots nor votes, and no known voter is down.

    A new node can receive the voter list before it has met the voters, and lacks a majority until it has.
    """
    return not core.myself.is_owner_or_voter and not any(voter.is_down for voter in core.list_voters())


def has_required_coverage(core: ClusterCore) -> bool:
    """Return whether every slot has an owner that has not failed, or `cluster-require-full-coverage` is off."""
    if not core.settings.require_full_coverage:
        return True
    return core.slotmap.assigned_count == SLOT_COUNT and not any(owner.is_failed for owner in core.list_owners())


def update_cluster_state(core: ClusterCore, now_ms: int) -> None:
    """Recompute `cluster_state` (`core.ok`), and emit `StateChanged` if it has changed.

    It is fail if a slot has no working owner while full coverage is required, if no majority of the voters is
    reachable, or if this primary's lease has expired. After a restart or a partition, a primary returns to ok only after
    a delay.
    """
    is_primary = core.myself.is_primary
    if is_primary and not core.ok:
        is_waiting = restarts.should_wait_for_replica(core, now_ms, has_coverage=has_required_coverage(core))
        if is_waiting or rejoining.is_in_boot_delay(core, now_ms):
            return
        restarts.decide_if_unopposed(core, now_ms)
    ok = _evaluate_state(core, now_ms)
    if ok == core.ok:
        return
    if ok and is_primary:
        if _is_in_rejoin_delay(core, now_ms) or restarts.is_retrying_absent(core):
            return
        restarts.decide_to_serve(core, now_ms)
    core.ok = ok
    core.outbox.log(Level.NOTICE if ok else Level.WARNING, f"Cluster state changed: {'ok' if ok else 'fail'}")
    core.outbox.put(StateChanged(ok))


def _evaluate_state(core: ClusterCore, now_ms: int) -> bool:
    """Return whether the state is ok, delays aside. Without a majority or a lease, the rejoin delay starts again."""
    is_primary = core.myself.is_primary
    ok = has_required_coverage(core)
    if not core.reaches_majority():
        ok = False
        if core.voter_count and not _is_meeting_voters(core):
            core.last_minority_ms = now_ms
    if is_primary and lease.is_lost(core, now_ms):
        ok = False
        # A primary that is still waiting for its first lease has not been in a minority.
        if core.ok or core.last_minority_ms is not None:
            core.last_minority_ms = now_ms
    if is_primary and succession.is_waiting_for_former_primary(core, now_ms):
        ok = False
    return ok and core.sync.stage not in NON_SERVING_STAGES and not abstention.must_be_silent(core)


def _is_in_rejoin_delay(core: ClusterCore, now_ms: int) -> bool:
    """Return whether this node was in a minority so recently that it may not have learned of its replacement yet."""
    if core.last_minority_ms is None:
        return False
    return now_ms - core.last_minority_ms < rejoin_delay_ms(core.settings.node_timeout_ms)
