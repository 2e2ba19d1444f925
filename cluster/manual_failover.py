"""CLUSTER FAILOVER: a replica takes over from its living primary without a lost write, or by force.

The replica sends MFSTART. The primary lets no more writes in and tells where its stream ends, in a message with the flag
PAUSED. When the replica has exactly that much it asks for votes, which need no failed primary. With FORCE the primary is
not asked, with TAKEOVER there is no vote either. Redis's `clusterHandleManualFailover` and its surroundings.
"""

from __future__ import annotations

from enum import Enum

from hashslot.cluster import elections, epochs
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import ClusterError, Level, PauseWrites
from hashslot.cluster.failover_state import ManualFailover
from hashslot.gossip import verification
from hashslot.gossip.members import Member
from hashslot.gossip.messages import BusHeader, MessageFlag, MessageType, MfStart

PAUSE_FACTOR = 2
"""The pause lasts so many times the failover's timeout: a primary must not go on while its replica may still win."""
OUTCOME_WAIT_MS = 1000
"""How long a primary waits, after the end or after it was stopped past it, for its replica to say whether it has won."""


class FailoverMode(Enum):
    """How much is asked before a replica takes over."""

    DEFAULT = "agreed"
    FORCE = "force"
    TAKEOVER = "takeover"


def start_failover(core: ClusterCore, manner: FailoverMode, now_ms: int) -> None:
    """CLUSTER FAILOVER on a replica. Raises ClusterError with Redis's text when it can not be done."""
    primary = core.myself.primary
    if core.myself.is_primary:
        raise ClusterError("ERR You should send CLUSTER FAILOVER to a replica")
    if primary is None:
        raise ClusterError("ERR I'm a replica but my master is unknown to me")
    link = primary.link
    if manner is FailoverMode.DEFAULT and (primary.is_failed or link is None or not link.opened):
        raise ClusterError("ERR Master is down or failed, please use CLUSTER FAILOVER FORCE")
    elections.reset_election(core)
    core.manual_failover = ManualFailover(deadline_ms=now_ms + core.settings.manual_failover_timeout_ms)
    if manner is FailoverMode.TAKEOVER:
        core.outbox.log(Level.NOTICE, "Taking over the master (user request).")
        # Also where its epoch is the greatest: that is its primary's, under which nobody would believe the successor.
        epochs.bump_config_epoch(core, "to take over without votes.")
        core.election.is_manual = True
        elections.promote(core, primary, now_ms)
    elif manner is FailoverMode.FORCE:
        core.outbox.log(Level.NOTICE, "Forced failover user request accepted.")
        core.manual_failover.can_start = True
    else:
        core.outbox.log(Level.NOTICE, "Manual failover user request accepted.")
        assert link is not None
        core.outbox.send(link.id, MfStart(core.build_header()))
        if primary.inbound_link is not None:  # Over its own link the primary knows that it is no forgery.
            core.outbox.send(primary.inbound_link.id, MfStart(core.build_header()))


def on_mfstart(core: ClusterCore, replica: Member, now_ms: int) -> None:
    """MFSTART came to a primary: let no more writes in. `paused` continues when that is done."""
    if replica.primary is not core.myself or core.myself.is_replica:
        return
    if core.slotmap.grants:  # A successor would know nothing of them, and claim what another is just taking.
        core.outbox.log(Level.WARNING, f"Manual failover to {replica.display_name} refused: slots are being handed over.")
        return
    core.end_manual_failover()
    timeout_ms = core.settings.manual_failover_timeout_ms
    core.manual_failover = ManualFailover(deadline_ms=now_ms + timeout_ms, replica=replica.id)
    core.outbox.put(PauseWrites(now_ms + PAUSE_FACTOR * timeout_ms))
    core.outbox.log(Level.NOTICE, f"Manual failover requested by replica {replica.display_name}.")


def on_writes_paused(core: ClusterCore, now_ms: int) -> None:
    """The primary lets no more writes in, and its stream ends at `core.offset`: tell the replica."""
    if core.manual_failover.replica is not None:
        core.manual_failover.paused = True
        core.outbox.mark_changed(update_state=False)  # Should it restart now, it must not forget that it has agreed.
        _send_offset_to_replica(core, now_ms)


def _send_offset_to_replica(core: ClusterCore, now_ms: int) -> None:
    replica = None if core.manual_failover.replica is None else core.members.get(core.manual_failover.replica)
    if replica is not None and replica.link is not None:
        core.gossip.send_ping(replica.link, MessageType.PONG, now_ms)


def record_paused_offset(core: ClusterCore, sender: Member, header: BusHeader) -> None:
    """Any message came: a primary that has paused tells its replica where the stream ends."""
    manual = core.manual_failover
    if not manual.deadline_ms or manual.primary_offset is not None or not header.message_flags & MessageFlag.PAUSED:
        return
    if sender is core.myself.primary and core.myself.is_replica:
        manual.primary_offset = header.offset
        core.outbox.log(Level.NOTICE, f"Received replication offset for paused master manual failover: {header.offset}")


def tick(core: ClusterCore, now_ms: int) -> None:
    """Give up when the time is over. Until then the paused primary repeats where its stream ends."""
    manual = core.manual_failover
    if not manual.deadline_ms:
        return
    if now_ms > manual.deadline_ms:
        if manual.paused and _is_awaiting_outcome(core, now_ms):
            return
        core.outbox.log(Level.WARNING, "Manual failover timed out.")
        core.end_manual_failover()
    elif manual.paused:
        _send_offset_to_replica(core, now_ms)


def _is_awaiting_outcome(core: ClusterCore, now_ms: int) -> bool:
    """Whether the primary still waits, after the end, for the replica to say that it has not won.

    A primary that was stopped could not know it otherwise. The replica's own time ended first, so it can not win any more
    once it has answered.
    """
    manual = core.manual_failover
    replica = None if manual.replica is None else core.members.get(manual.replica)
    if replica is None or replica.is_failed or replica.link is None or replica.acked_ping_ms > manual.deadline_ms:
        return False
    if not manual.outcome_deadline_ms:
        manual.outcome_deadline_ms = now_ms + OUTCOME_WAIT_MS
        core.outbox.put(PauseWrites(now_ms + PAUSE_FACTOR * OUTCOME_WAIT_MS))
    verification.request_verification(core.gossip, replica, now_ms)
    return now_ms <= manual.outcome_deadline_ms


def allow_start_if_caught_up(core: ClusterCore) -> None:
    """Let the replica start once it has exactly all of the paused primary's stream.

    It has to follow that stream: after a restart both may tell 0, and the primary alone have data.
    """
    manual = core.manual_failover
    if not manual.deadline_ms or manual.can_start or not core.replication_link.connected or not core.has_shard_data:
        return
    if manual.primary_offset == core.advertised_offset:
        manual.can_start = True
        core.outbox.log(Level.NOTICE, "All master replication stream processed, manual failover can start.")
