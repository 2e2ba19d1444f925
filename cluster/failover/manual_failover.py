"""CLUSTER FAILOVER: a replica replaces its live primary without losing writes, or by force.

The replica sends MFSTART. The primary pauses writes and sends its final replication offset in a message with the PAUSED
flag. When the replica has reached exactly that offset, it requests votes, which are granted even though the primary has
not failed. FORCE skips the exchange with the primary, and TAKEOVER also skips the election. This corresponds to Redis's
`clusterHandleManualFailover` and its callers.

Paused clients wait for every save of nodes.conf, so two saves precede the pause: the replica's of the epoch for its
election, and the primary's of its agreement.
"""

from enum import Enum

from hashslot.cluster import epochs
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import ClusterError, Level, PauseWrites
from hashslot.cluster.failover import elections, restarts, write_confirmation
from hashslot.cluster.failover.failover_state import ManualFailover
from hashslot.cluster.synchronous import sync_epochs, sync_queries, sync_waits
from hashslot.cluster.voters import voter_list
from hashslot.gossip import verification
from hashslot.gossip.cron import TICK_MS
from hashslot.gossip.members import Member
from hashslot.gossip.messages import BusHeader, MessageFlag, MessageType, MfStart
from hashslot.gossip.sync_status import SyncStage

PAUSE_FACTOR = 2
"""Writes are paused for this multiple of the failover timeout: the primary must not resume while its
replica can still win.
"""
ROUND_TRIPS_BEFORE_PAUSE = 2
"""How many pings in a row the replica answers before the pause. The first answer can be read ahead of waiting requests."""
OUTCOME_WAIT_MS = 1000
"""How long a primary waits for its replica to report the outcome, once it notices that the deadline has passed."""


class FailoverMode(Enum):
    """The variants of CLUSTER FAILOVER: without an option, FORCE and TAKEOVER."""

    DEFAULT = "agreed"
    FORCE = "force"
    TAKEOVER = "takeover"


def start_failover(core: ClusterCore, mode: FailoverMode, now_ms: int) -> None:
    """Start a CLUSTER FAILOVER on this replica.

    By default, ask the primary to pause writes first. With `mode` FORCE, request votes without asking it. With
    TAKEOVER, become the primary at once, without votes. On a primary, TAKEOVER ends a wait (`_override_wait`).

    Raises: ClusterError with Redis's message if this node is not a replica, or if `mode` needs a primary that is down.
        Also if the rules of synchronous replication would keep this replica from winning or from serving.
    """
    primary = core.myself.primary
    if mode is FailoverMode.TAKEOVER and _override_wait(core, now_ms):
        return
    if core.myself.is_primary:
        raise ClusterError("ERR You should send CLUSTER FAILOVER to a replica")
    if primary is None:
        raise ClusterError("ERR I'm a replica but my master is unknown to me")
    link = primary.link
    if mode is FailoverMode.DEFAULT and (primary.is_failed or link is None or not link.opened):
        raise ClusterError("ERR Master is down or failed, please use CLUSTER FAILOVER FORCE")
    if refusal := _find_sync_refusal(core, mode):
        raise ClusterError(f"ERR {refusal}")
    elections.reset_election(core)
    core.manual_failover = ManualFailover(deadline_ms=now_ms + core.settings.manual_failover_timeout_ms)
    if mode is FailoverMode.TAKEOVER:
        core.outbox.log(Level.NOTICE, "Taking over the master (user request).")
        # Bump even if this node's epoch is the highest: that is its primary's epoch, in which its claim would not win.
        epochs.bump_config_epoch(core, "to take over without votes.")
        elections.promote(core, primary, now_ms, is_takeover=True)
    elif mode is FailoverMode.FORCE:
        core.outbox.log(Level.NOTICE, "Forced failover user request accepted.")
        core.manual_failover.can_start = True
    else:
        core.outbox.log(Level.NOTICE, "Manual failover user request accepted.")
        core.reserved_epoch = max(core.reserved_epoch, epochs.next_election_epoch(core))
        core.outbox.mark_changed(update_state=False)
        assert link is not None
        core.outbox.send(link.id, MfStart(core.build_header()))
        if primary.inbound_link is not None:  # On the link that it opened itself, the primary can trust the message.
            core.outbox.send(primary.inbound_link.id, MfStart(core.build_header()))


def _override_wait(core: ClusterCore, now_ms: int) -> bool:
    """End the first wait that keeps this primary from serving, in the order of `outages.py`. False if there is none."""
    if core.sync.stage is SyncStage.FENCED or core.recovery.lacks_data:
        core.outbox.log(Level.WARNING, "Serving this node's data, which may lack acknowledged writes (user request).")
        restarts.decide_to_serve(core, now_ms)
        sync_epochs.force(core)
        return True
    if restarts.list_awaited_nodes(core):
        core.outbox.log(Level.WARNING, "Ending the wait for the other nodes of this shard (user request).")
        restarts.decide_to_serve(core, now_ms)
        return True
    if voter_list.force(core, now_ms):
        return True
    if core.myself.is_owner_or_voter and sync_waits.is_round_overdue(core):
        core.outbox.log(Level.WARNING, "Answering for this shard without its unreachable nodes (user request).")
        sync_epochs.establish(core, core.sync.get_record(core.shard_name).accepted)
        return True
    if core.succession.former_primary is not None:
        core.outbox.log(Level.WARNING, "Serving although this node's predecessor may still hold a lease (user request).")
        core.succession.former_primary = None
        core.outbox.mark_changed()
        return True
    return False


def _find_sync_refusal(core: ClusterCore, mode: FailoverMode) -> str:
    """Return why synchronous replication rules out a failover of this replica in `mode`, or "" if it does not.

    An eligible replica outside the in-sync set may ask its primary, which adds it to the set while writes are paused.
    """
    may_join = mode is FailoverMode.DEFAULT and core.settings.sync_eligible
    if mode is not FailoverMode.TAKEOVER and not may_join and not sync_queries.is_in_sync(core, core.myself):
        return (
            "This replica is not in the in-sync set of its shard. Use CLUSTER FAILOVER with sync-eligible yes while its "
            "primary is running, or CLUSTER FAILOVER TAKEOVER to give up the writes that it may lack"
        )
    if mode is FailoverMode.DEFAULT and (failed := sync_epochs.list_nodes_blocking_promotion(core)):
        names = ", ".join(member.id for member in failed)
        return f"The new primary would wait for the failed nodes {names}. Start them, or remove them with CLUSTER FORGET"
    return ""


def on_mfstart(core: ClusterCore, replica: Member, now_ms: int) -> None:
    """Agree to the manual failover that `replica` has requested from this primary (an MFSTART message).

    Does nothing if `replica` does not replicate this node or cannot join its in-sync set, while a slot migration is being
    finalized, or while this node waits for its predecessor. Next, `pause_writes_if_due` pauses writes, and
    `announce_pause_if_drained` sends the replica the offset that it must reach.
    """
    if replica.primary is not core.myself or core.myself.is_replica:
        return
    if core.slotmap.grants:  # A successor would claim slots that a target without handover numbers is taking.
        core.outbox.log(
            Level.WARNING, f"Manual failover to {replica.display_name} refused: a slot migration is being finalized."
        )
        return
    if core.succession.former_primary is not None:  # A successor would wait only until this node has stepped down.
        core.outbox.log(
            Level.WARNING, f"Manual failover to {replica.display_name} refused: this node's predecessor may still serve."
        )
        return
    if core.sync.stage is SyncStage.ACTIVE and (replica.sync is None or not replica.sync.is_eligible):
        core.outbox.log(
            Level.WARNING,
            f"Manual failover to {replica.display_name} refused: it cannot join the in-sync set. It needs a version with "
            "synchronous replication, sync-eligible yes, and files that hold its data.",
        )
        return
    has_stopped_writes = core.manual_failover.has_stopped_writes
    # A request arrives on both links. The repetition only extends the pause, because starting again would cost more saves.
    if core.manual_failover.replica != replica.id:
        core.end_manual_failover()
        core.manual_failover = ManualFailover(replica=replica.id, agreed_ms=now_ms)
        core.outbox.mark_changed(update_state=False)  # Save the agreement, so that it survives a restart.
        for _ in range(ROUND_TRIPS_BEFORE_PAUSE):
            verification.request_verification(core.gossip, replica, now_ms)
    manual = core.manual_failover
    manual.deadline_ms = now_ms + core.settings.manual_failover_timeout_ms
    manual.outcome_deadline_ms = 0
    if has_stopped_writes:  # Also if that was for another replica, which may still win with the offset that it was sent.
        _pause_writes(core, now_ms)
    core.outbox.log(Level.NOTICE, f"Manual failover requested by replica {replica.display_name}.")


def pause_writes_if_due(core: ClusterCore, now_ms: int) -> None:
    """Pause writes for an agreed manual failover once the replica has answered its pings, or `TICK_MS` after the agreement.

    Meanwhile, this primary serves the requests that arrived while it saved its agreement. Otherwise they would
    wait for that save and then for the whole failover.
    """
    manual = core.manual_failover
    if manual.replica is None or manual.has_stopped_writes:
        return
    replica = core.members.get(manual.replica)
    is_awaiting_answer = replica is not None and replica.verify_sent_ms > 0
    if not is_awaiting_answer or now_ms - manual.agreed_ms >= TICK_MS:
        _pause_writes(core, now_ms)


def _pause_writes(core: ClusterCore, now_ms: int) -> None:
    """Begin or extend this primary's pause of writes for a manual failover."""
    manual = core.manual_failover
    manual.has_stopped_writes = True
    if not manual.paused:
        write_confirmation.request_final_acks(core, now_ms)
    core.outbox.put(PauseWrites(now_ms + PAUSE_FACTOR * core.settings.manual_failover_timeout_ms))


def on_writes_paused(core: ClusterCore) -> None:
    """Record that this primary has paused writes, unless that pause has ended since."""
    core.manual_failover.is_draining = core.manual_failover.has_stopped_writes


def announce_pause_if_drained(core: ClusterCore, now_ms: int) -> None:
    """Send the replica of a manual failover the offset at which writes are paused, once all of them are confirmed.

    Otherwise this primary might step down with withheld replies, and would have to close their connections.
    """
    manual = core.manual_failover
    if manual.is_draining and write_confirmation.reply_deadline_ms(core) is None:
        manual.is_draining = False
        manual.paused = True
        _send_offset_to_replica(core, now_ms)


def _send_offset_to_replica(core: ClusterCore, now_ms: int) -> None:
    """Send this paused primary's replication offset to the replica that requested a manual failover.

    The offset travels in the header of a PONG, with the PAUSED flag.
    """
    replica = None if core.manual_failover.replica is None else core.members.get(core.manual_failover.replica)
    if replica is not None and replica.link is not None:
        core.gossip.send_ping(replica.link, MessageType.PONG, now_ms)


def record_paused_offset(core: ClusterCore, sender: Member, header: BusHeader) -> None:
    """On a replica in a manual failover, record the replication offset at which its primary has paused writes.

    The offset is taken from `header`. Does nothing unless `sender` is the primary and this is its first header with the
    PAUSED flag.
    """
    manual = core.manual_failover
    if not manual.deadline_ms or manual.primary_offset is not None or not header.message_flags & MessageFlag.PAUSED:
        return
    if sender is core.myself.primary and core.myself.is_replica:
        manual.primary_offset = header.offset
        core.outbox.log(Level.NOTICE, f"Received replication offset for paused master manual failover: {header.offset}")


def tick(core: ClusterCore, now_ms: int) -> None:
    """End a manual failover that has timed out, which resumes writes on the primary. Called on every tick.

    Before the timeout, a primary that has paused writes resends its replication offset to the replica instead.
    """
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
    """Return whether this primary must keep writes paused after a manual failover timed out, in case the replica won.

    While the outcome is unknown, this also pings the replica and extends the pause, for at most `OUTCOME_WAIT_MS`. A
    primary that was suspended has no other way to learn the outcome. The replica's own deadline is the earlier one, so
    the replica cannot win after it has answered.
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
    """In a manual failover, let this replica request votes once it has reached the offset at which its primary paused.

    The offsets must be equal, and the replication link must be up: after a restart both nodes may advertise offset 0
    while only the primary has data.
    """
    manual = core.manual_failover
    if not manual.deadline_ms or manual.can_start or not core.replication_link.connected or not core.has_shard_data:
        return
    if manual.primary_offset == core.advertised_offset:
        manual.can_start = True
        core.outbox.log(Level.NOTICE, "All master replication stream processed, manual failover can start.")
