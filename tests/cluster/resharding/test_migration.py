"""The atomic slot migration state machines: every stage of the source and the target, and every way a job can end."""

from __future__ import annotations

from random import Random

import pytest
from msgspec.structs import replace

from hashslot.cluster.events import Persist
from hashslot.cluster.failover import manual_failover
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.nodes_conf import format_nodes_conf, parse_nodes_conf
from hashslot.cluster.resharding import migration
from hashslot.cluster.resharding.migration import (
    ACK_INTERVAL_MS,
    QUERY_INTERVAL_MS,
    RECLAIM_WAIT_MS,
    TAKEOVER_WINDOW_MS,
    CancelRequested,
    Effect,
    Event,
    ExportJob,
    ImportJob,
    JobAction,
    JobFailure,
    JobLog,
    JobTick,
    MigrationJob,
    OwnershipStatus,
    PeerMessage,
    SendToPeer,
    Stage,
    SyncSlotsMessage,
)
from hashslot.cluster.slotmap import SlotGrant
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import MessageType, NodeFlag
from tests.support.fakes.machines import (
    ME,
    NOW,
    SETTINGS,
    SLOTS,
    B,
    C,
    D,
    OutboundPeer,
    header,
    make_saved_state,
    ping,
    primary,
    replica,
    slots_to_bitmap,
)

NAME, SOURCE, TARGET, OTHER = "f" * 40, NodeId("a" * 40), NodeId("b" * 40), NodeId("c" * 40)
START = 1000
PAUSE_MS, TIMEOUT_MS = 10_000, 60_000


def make_export() -> ExportJob:
    return ExportJob(NAME, SOURCE, TARGET, [(5, 7), (1, 1)], START, pause_ms=PAUSE_MS, timeout_ms=TIMEOUT_MS)


def make_import(*, tracking: bool = False) -> ImportJob:
    return ImportJob(NAME, SOURCE, TARGET, [(5, 7)], START, timeout_ms=TIMEOUT_MS, tracking=tracking)


def step(job: MigrationJob, event: Event, at_ms: int = START) -> list[Effect]:
    """Pass `event` to `job` and return its effects, without log lines."""
    return [effect for effect in job.step(event, at_ms) if not isinstance(effect, JobLog)]


def receive(job: MigrationJob, message: SyncSlotsMessage, at_ms: int = START) -> list[Effect]:
    """Deliver a SYNCSLOTS message from the peer, and return the effects."""
    return step(job, PeerMessage(message), at_ms)


def export_at(stage: Stage) -> ExportJob:
    """Return an export that has advanced normally to `stage`."""
    job = make_export()
    events: list[Event] = [
        migration.StageReached(Stage.SENDING_ESTABLISH),
        migration.StageReached(Stage.READING_ESTABLISH),
        migration.ImportAccepted(),
        migration.SnapshotSent(),
        PeerMessage(SyncSlotsMessage.REQUEST_PAUSE),
        migration.BacklogDrained(),
        PeerMessage(SyncSlotsMessage.REQUEST_FAILOVER),
    ]
    for event in events:
        if job.stage is stage:
            break
        step(job, event)
    assert job.stage is stage
    return job


def import_at(stage: Stage) -> ImportJob:
    """Return an import that has advanced normally to `stage`."""
    job = make_import()
    events: list[Event] = [
        PeerMessage(SyncSlotsMessage.ACK),
        PeerMessage(SyncSlotsMessage.SNAPSHOT_EOF),
        migration.ReplicasSynced(),
        PeerMessage(SyncSlotsMessage.PAUSED),
        migration.ReplicasSynced(),
        OwnershipStatus(SOURCE, peer_answered=True, majority_answered=True),
        PeerMessage(SyncSlotsMessage.FAILOVER_GRANTED),
    ]
    for event in events:
        if job.stage is stage:
            break
        step(job, event)
    assert job.stage is stage
    return job


# Successful migrations ------------------------------------------------------------------------------------------------


def test_export_runs_through_all_stages() -> None:
    job = make_export()
    assert (tuple(job.slots), job.ranges_text, job.in_progress) == ((5, 6, 7, 1), "5-7 1-1", True)
    assert step(job, migration.StageReached(Stage.READING_ESTABLISH)) == []
    assert step(job, migration.ImportAccepted()) == [SendToPeer(SyncSlotsMessage.ACK), JobAction.SNAPSHOT]
    assert job.stage is Stage.SNAPSHOTTING
    assert step(job, migration.SnapshotSent()) == [SendToPeer(SyncSlotsMessage.SNAPSHOT_EOF)]
    assert receive(job, SyncSlotsMessage.REQUEST_PAUSE) == [JobAction.WATCH_BACKLOG]
    assert step(job, migration.BacklogDrained()) == [JobAction.PAUSE, SendToPeer(SyncSlotsMessage.PAUSED)]
    assert receive(job, SyncSlotsMessage.REQUEST_FAILOVER, START + 3) == [
        JobAction.GRANT,
        SendToPeer(SyncSlotsMessage.FAILOVER_GRANTED),
    ]
    assert step(job, OwnershipStatus(TARGET), START + 7) == [JobAction.DISCONNECT, JobAction.END, JobAction.RESUME]
    assert (job.stage, job.paused_ms, job.in_progress) == (Stage.SUCCESS, 7, False)


def test_import_runs_through_all_stages() -> None:
    job = make_import()
    assert receive(job, SyncSlotsMessage.ACK) == []
    assert receive(job, SyncSlotsMessage.SNAPSHOT_EOF) == [JobAction.SYNC_REPLICAS]
    assert step(job, migration.ReplicasSynced()) == [SendToPeer(SyncSlotsMessage.REQUEST_PAUSE)]
    assert receive(job, SyncSlotsMessage.PAUSED) == [JobAction.RESERVE_EPOCH, JobAction.POLL, JobAction.SYNC_REPLICAS]
    assert step(job, migration.ReplicasSynced()) == []
    assert (
        step(job, OwnershipStatus(SOURCE, peer_answered=True))
        == step(job, OwnershipStatus(SOURCE, majority_answered=True))
        == []
    )
    assert step(job, OwnershipStatus(SOURCE, peer_answered=True, majority_answered=True)) == [
        SendToPeer(SyncSlotsMessage.REQUEST_FAILOVER)
    ]
    assert receive(job, SyncSlotsMessage.FAILOVER_GRANTED) == [JobAction.PAUSE, JobAction.TAKE_SLOTS, JobAction.POLL], (
        "writes stay paused until the new owner is announced"
    )
    assert step(job, OwnershipStatus(TARGET, owned_by_myself=True)) == []
    assert step(job, JobFailure("", connection_lost=True)) == []
    assert step(job, OwnershipStatus(TARGET, owned_by_myself=True, majority_answered=True)) == [
        JobAction.DISCONNECT,
        JobAction.END,
        JobAction.RESUME,
    ]
    assert job.stage is Stage.SUCCESS


def test_target_without_a_majority_does_not_request_the_grant() -> None:
    job = import_at(Stage.WAITING_FOR_PAUSED)
    receive(job, SyncSlotsMessage.PAUSED)
    step(job, migration.ReplicasSynced())
    assert step(job, JobTick(), START + 2 * TAKEOVER_WINDOW_MS) == [SendToPeer(SyncSlotsMessage.ACK)]
    assert step(job, JobTick(), START + 2 * TAKEOVER_WINDOW_MS + 1) == [JobAction.DISCONNECT, JobAction.REMOVE_KEYS]
    assert job.message == "No majority of the primaries answered in time"


def test_source_in_a_manual_failover_grants_nothing() -> None:
    job = export_at(Stage.FAILOVER_PAUSED)
    assert step(job, OwnershipStatus(SOURCE, owned_by_myself=True, failing_over=True)) == []
    assert receive(job, SyncSlotsMessage.REQUEST_FAILOVER) == [JobAction.DISCONNECT, JobAction.END, JobAction.RESUME]


def test_target_that_cannot_bump_its_epoch_takes_no_slots() -> None:
    job = import_at(Stage.FAILOVER_REQUESTED)
    step(job, OwnershipStatus(SOURCE, can_bump_epoch=False))
    assert receive(job, SyncSlotsMessage.FAILOVER_GRANTED) == [JobAction.DISCONNECT, JobAction.REMOVE_KEYS]


def test_restarted_source_queries_the_target_about_its_grant() -> None:
    job = ExportJob.from_saved_grant(SlotGrant(NAME, TARGET, ((5, 7),)), SOURCE, START)
    assert job.stage is Stage.FAILOVER_GRANTED and job.grant == SlotGrant(NAME, TARGET, ((5, 7),))
    assert step(job, JobTick(), START + QUERY_INTERVAL_MS) == [JobAction.QUERY_TARGET]
    assert (
        step(job, OwnershipStatus(SOURCE, owned_by_myself=True, peer_failed=True), START + 2 * TAKEOVER_WINDOW_MS - 1) == []
    )
    assert step(job, migration.TakeoverStatus(False), START + 2 * TAKEOVER_WINDOW_MS) == [JobAction.RECLAIM, JobAction.POLL]
    assert step(
        job, OwnershipStatus(SOURCE, owned_by_myself=True, majority_answered=True), START + 2 * TAKEOVER_WINDOW_MS
    ) == [JobAction.DISCONNECT, JobAction.END, JobAction.RESUME]


@pytest.mark.parametrize("valkey", [False, True])
def test_restarted_target_leaves_the_slots_to_a_source_that_still_claims_them(valkey: bool) -> None:
    job = ImportJob.from_saved_grant(SlotGrant(NAME, SOURCE, ((5, 7),)), TARGET, START, epoch=9)
    assert job.stage is Stage.FAILOVER_GRANTED and job.grant == SlotGrant(NAME, SOURCE, ((5, 7),))
    assert step(job, JobTick(), START + QUERY_INTERVAL_MS) == [JobAction.POLL]
    assert step(job, OwnershipStatus(SOURCE, majority_answered=True), START + QUERY_INTERVAL_MS) == [], (
        "the source may have noticed"
    )
    unchanged, epoch_bumped = (
        OwnershipStatus(SOURCE, majority_answered=True, peer_answered=True, epoch=8),
        OwnershipStatus(SOURCE, majority_answered=True, peer_answered=True, epoch=11),
    )
    assert step(job, unchanged, START + QUERY_INTERVAL_MS) == [], "the claim may still be in flight"
    assert job.stage is Stage.CLEANING_UP, "this signals to the source that the target has not taken over"
    assert step(job, unchanged, START + QUERY_INTERVAL_MS + RECLAIM_WAIT_MS - 1) == []
    assert step(job, unchanged if valkey else epoch_bumped, START + QUERY_INTERVAL_MS + RECLAIM_WAIT_MS * valkey) == [
        JobAction.DISCONNECT,
        JobAction.REMOVE_KEYS,
    ]
    assert step(job, migration.KeysRemoved(), START + 2 * RECLAIM_WAIT_MS) == [JobAction.DISCONNECT, JobAction.END]
    assert job.stage is Stage.FAILED


@pytest.mark.parametrize("late", [False, True])
def test_restarted_target_takes_the_slots_if_the_source_has_released_them(late: bool) -> None:
    job = ImportJob.from_saved_grant(SlotGrant(NAME, SOURCE, ((5, 7),)), TARGET, START, epoch=9)
    step(job, JobTick(), START + QUERY_INTERVAL_MS)
    if late:
        step(job, OwnershipStatus(SOURCE, majority_answered=True, peer_answered=True), START + QUERY_INTERVAL_MS)
    for owner in (None, C):
        assert (
            step(
                job,
                OwnershipStatus(owner, majority_answered=True, peer_answered=True, holder_silent=True),
                START + QUERY_INTERVAL_MS,
            )
            == []
        )
    taken = step(job, OwnershipStatus(None, majority_answered=True, peer_answered=True), START + QUERY_INTERVAL_MS)
    assert taken == [JobAction.RESERVE_EPOCH, JobAction.PAUSE, JobAction.TAKE_SLOTS, JobAction.POLL]
    assert step(job, OwnershipStatus(None, polled=False), START + QUERY_INTERVAL_MS) == [], "the poll has not completed yet"
    assert step(job, OwnershipStatus(TARGET, owned_by_myself=True), START + QUERY_INTERVAL_MS) == []
    assert step(job, OwnershipStatus(TARGET, owned_by_myself=True, majority_answered=True), START + QUERY_INTERVAL_MS) == [
        JobAction.DISCONNECT,
        JobAction.END,
        JobAction.RESUME,
    ]
    assert job.stage is Stage.SUCCESS


def test_restarted_target_keeps_the_slots_if_the_source_has_become_its_replica() -> None:
    job = ImportJob.from_saved_grant(SlotGrant(NAME, SOURCE, ((5, 7),)), TARGET, START, epoch=9)
    effects = step(job, OwnershipStatus(TARGET, owned_by_myself=True, majority_answered=True, peer_answered=True))
    assert JobAction.TAKE_SLOTS in effects and JobAction.REMOVE_KEYS not in effects


def test_restart_returns_unconfirmed_slots_to_the_source() -> None:
    state = make_saved_state(primary(ME, 1, NodeFlag.MYSELF), primary(B, 2), primary(C, 3))
    cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
    slot = SLOTS[B][0]
    cluster.operations.take_slots(SlotGrant(NAME, B, ((slot, slot),)), 9, NOW)
    assert cluster.slotmap.owner_of(slot) == ME
    again = ClusterMachine.from_saved(
        parse_nodes_conf(format_nodes_conf(cluster.saved_state())), SETTINGS, Random(1), now_ms=NOW
    )
    assert again.slotmap.owner_of(slot) == B and again.slotmap.accepted_grants[NAME].peer == B
    assert cluster.operations.revoke_grant(NAME, NOW) == [Persist()]
    again = ClusterMachine.from_saved(cluster.saved_state(), SETTINGS, Random(1), now_ms=NOW)
    assert again.slotmap.owner_of(slot) == ME and not again.slotmap.accepted_grants


def test_restart_returns_unconfirmed_slots_to_the_successor_of_the_source() -> None:
    """Otherwise a replica owns slots, and the next start rejects nodes.conf. Found by fault run 720129."""
    slot = SLOTS[ME][0]
    state = make_saved_state(primary(ME, 1, NodeFlag.MYSELF), primary(C, 3), replica(B, C))
    again = ClusterMachine.from_saved(
        replace(state, accepted_grants=(SlotGrant(NAME, B, ((slot, slot),)),)), SETTINGS, Random(1), now_ms=NOW
    )
    assert again.slotmap.owner_of(slot) == C
    parse_nodes_conf(format_nodes_conf(again.saved_state()))


def test_finished_job_ignores_all_events() -> None:
    for job in (make_export(), make_import()):
        step(job, JobFailure("why"))
        step(job, migration.KeysRemoved())
        assert job.stage is Stage.FAILED and job.message == "why"
        assert [
            step(job, event)
            for event in (JobTick(), CancelRequested(), PeerMessage(SyncSlotsMessage.ACK), OwnershipStatus(TARGET))
        ] == [[]] * 4


# The grant ------------------------------------------------------------------------------------------------------------


def test_late_grant_is_refused() -> None:
    job = import_at(Stage.FAILOVER_REQUESTED)
    assert receive(job, SyncSlotsMessage.FAILOVER_GRANTED, START + TAKEOVER_WINDOW_MS + 1) == [
        JobAction.DISCONNECT,
        JobAction.REMOVE_KEYS,
    ]
    job = import_at(Stage.FAILOVER_REQUESTED)
    assert JobAction.TAKE_SLOTS in receive(job, SyncSlotsMessage.FAILOVER_GRANTED, START + TAKEOVER_WINDOW_MS)
    job = import_at(Stage.FAILOVER_REQUESTED)
    assert step(job, JobTick(), START + TAKEOVER_WINDOW_MS + 1) == [JobAction.DISCONNECT, JobAction.REMOVE_KEYS]
    assert receive(job, SyncSlotsMessage.FAILOVER_GRANTED, START + TAKEOVER_WINDOW_MS + 1) == []


def test_source_resumes_writes_on_timeout_before_the_grant() -> None:
    job = export_at(Stage.FAILOVER_PAUSED)
    assert step(job, JobTick(), START + PAUSE_MS - 1) == [SendToPeer(SyncSlotsMessage.ACK)]
    assert step(job, JobTick(), START + PAUSE_MS) == [JobAction.DISCONNECT, JobAction.END, JobAction.RESUME]
    assert job.message == "Timed out before streaming completed"
    job = export_at(Stage.FAILOVER_PAUSED)
    assert receive(job, SyncSlotsMessage.REQUEST_FAILOVER, START + PAUSE_MS) == [
        JobAction.DISCONNECT,
        JobAction.END,
        JobAction.RESUME,
    ]
    assert job.message == "Unpaused before failover completed"


def test_source_keeps_writes_paused_after_the_grant_until_the_outcome_is_known() -> None:
    job = export_at(Stage.FAILOVER_GRANTED)
    for event in (
        CancelRequested(),
        JobFailure("Data was flushed"),
        PeerMessage(SyncSlotsMessage.PAUSED),
        migration.TakeoverStatus(None),
        migration.TakeoverStatus(True),
    ):
        assert JobAction.RESUME not in step(job, event), event
    assert JobAction.RESUME not in step(job, JobTick(), START + 10 * PAUSE_MS)
    assert job.stage is Stage.FAILOVER_GRANTED
    assert step(job, migration.TakeoverStatus(False)) == [JobAction.RECLAIM, JobAction.POLL], (
        "other nodes may have received the target's claim"
    )
    assert step(job, OwnershipStatus(SOURCE, owned_by_myself=True)) == []
    assert step(job, OwnershipStatus(SOURCE, owned_by_myself=True, majority_answered=True)) == [
        JobAction.DISCONNECT,
        JobAction.END,
        JobAction.RESUME,
    ]
    assert job.message == "The target did not take over"


def test_source_queries_the_target_after_a_lost_connection_or_a_delay() -> None:
    job = export_at(Stage.FAILOVER_GRANTED)
    assert step(job, JobTick(), START + 100) == []
    assert step(job, JobFailure("", connection_lost=True), START + 100) == []
    assert step(job, JobTick(), START + 100 + QUERY_INTERVAL_MS) == [JobAction.QUERY_TARGET]
    assert step(job, JobTick(), START + 101 + QUERY_INTERVAL_MS) == []
    assert step(job, JobTick(), START + 100 + 2 * QUERY_INTERVAL_MS) == [JobAction.QUERY_TARGET]
    job = export_at(Stage.FAILOVER_GRANTED)
    assert step(job, JobTick(), START + 2 * TAKEOVER_WINDOW_MS - 1) == []
    assert step(job, JobTick(), START + 2 * TAKEOVER_WINDOW_MS) == [JobAction.QUERY_TARGET]


def test_source_reclaims_slots_from_a_failed_target_with_a_new_epoch() -> None:
    job = export_at(Stage.FAILOVER_GRANTED)
    early = START + 2 * TAKEOVER_WINDOW_MS - 1
    assert step(job, OwnershipStatus(SOURCE, owned_by_myself=True, peer_failed=True), early) == []
    dead, polled = (
        OwnershipStatus(SOURCE, owned_by_myself=True, peer_failed=True),
        OwnershipStatus(SOURCE, True, True, True, majority_answered=True),
    )
    assert step(job, dead, early + 1) == [JobAction.POLL], "a majority may know that the target has taken over"
    assert step(job, polled, early + QUERY_INTERVAL_MS) == step(job, dead, early + 1 + QUERY_INTERVAL_MS) == []
    assert step(job, polled, early + 1 + QUERY_INTERVAL_MS) == [JobAction.RECLAIM, JobAction.POLL]
    assert step(job, dead, early + 2 + QUERY_INTERVAL_MS) == []
    assert step(job, polled, early + 3 + QUERY_INTERVAL_MS) == [JobAction.DISCONNECT, JobAction.END, JobAction.RESUME], (
        "the epoch is announced before writes resume"
    )


def test_target_resumes_writes_when_the_source_has_failed_or_the_slots_are_lost() -> None:
    job = import_at(Stage.FAILOVER_GRANTED)
    for event in (
        CancelRequested(),
        JobFailure("Data was flushed"),
        PeerMessage(SyncSlotsMessage.ACK),
        OwnershipStatus(TARGET, owned_by_myself=True, peer_failed=True),
    ):
        assert step(job, event, START + TIMEOUT_MS * 2) == [], event
    assert step(job, JobTick(), START + TIMEOUT_MS * 2) == [JobAction.POLL]
    assert step(job, OwnershipStatus(TARGET, owned_by_myself=True, majority_answered=True)) == [
        JobAction.DISCONNECT,
        JobAction.END,
        JobAction.RESUME,
    ]
    job = import_at(Stage.FAILOVER_GRANTED)
    assert step(job, OwnershipStatus(SOURCE)) == [JobAction.DISCONNECT, JobAction.END, JobAction.RESUME]
    assert job.stage is Stage.FAILED


# Failures and cancellation --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("stage", [Stage.CONNECTING, Stage.SNAPSHOTTING, Stage.REPLICATING, Stage.FAILOVER_PAUSED])
@pytest.mark.parametrize(
    ("event", "end"),
    [
        (CancelRequested(), Stage.CANCELLED),
        (JobFailure("Data was flushed"), Stage.FAILED),
        (JobFailure("lost", connection_lost=True), Stage.FAILED),
        (OwnershipStatus(OTHER), Stage.FAILED),
        (OwnershipStatus(None), Stage.FAILED),
        (OwnershipStatus(SOURCE, is_primary=False), Stage.FAILED),
    ],
)
def test_failure_before_the_grant_ends_the_export(stage: Stage, event: Event, end: Stage) -> None:
    job = export_at(stage)
    effects = step(job, event)
    assert job.stage is end
    assert effects == [JobAction.DISCONNECT, JobAction.END] + ([JobAction.RESUME] if stage is Stage.FAILOVER_PAUSED else [])


@pytest.mark.parametrize("stage", [Stage.WAITING_FOR_ACK, Stage.RECEIVING_SNAPSHOT, Stage.WAITING_FOR_PAUSED])
@pytest.mark.parametrize(
    ("event", "end"),
    [
        (CancelRequested(), Stage.CANCELLED),
        (JobFailure("lost", connection_lost=True), Stage.FAILED),
        (OwnershipStatus(OTHER), Stage.FAILED),
        (OwnershipStatus(TARGET, owned_by_myself=True), Stage.FAILED),
        (PeerMessage(SyncSlotsMessage.FAILOVER_GRANTED), Stage.FAILED),
    ],
)
def test_aborted_import_removes_its_keys_before_it_ends(stage: Stage, event: Event, end: Stage) -> None:
    job = import_at(stage)
    assert step(job, event) == [JobAction.DISCONNECT, JobAction.REMOVE_KEYS]
    assert job.stage is Stage.CLEANING_UP and not job.in_progress
    assert step(job, JobFailure("again")) == []
    assert step(job, migration.KeysRemoved()) == [JobAction.DISCONNECT, JobAction.END]
    assert job.stage is end


@pytest.mark.parametrize("behind", ["the snapshot", "the last writes"])
def test_migration_fails_cleanly_while_a_replica_of_the_target_is_behind(behind: str) -> None:
    job = import_at(Stage.RECEIVING_SNAPSHOT if behind == "the snapshot" else Stage.WAITING_FOR_PAUSED)
    receive(job, SyncSlotsMessage.SNAPSHOT_EOF if behind == "the snapshot" else SyncSlotsMessage.PAUSED)
    effects = step(job, OwnershipStatus(SOURCE, peer_answered=True, majority_answered=True))
    for at_ms in range(START, START + 11_000, 100):
        effects += receive(job, SyncSlotsMessage.ACK, at_ms) + step(job, JobTick(), at_ms)
    assert SendToPeer(SyncSlotsMessage.REQUEST_FAILOVER) not in effects and JobAction.REMOVE_KEYS in effects
    assert "A replica of the target did not receive the slots" in job.message


@pytest.mark.parametrize("stage", [Stage.SNAPSHOTTING, Stage.WAITING_TO_PAUSE])
def test_unexpected_message_fails_the_export(stage: Stage) -> None:
    job = export_at(stage)
    assert receive(job, SyncSlotsMessage.REQUEST_FAILOVER) == [JobAction.DISCONNECT, JobAction.END]
    assert job.message == "Unexpected state machine transition"


@pytest.mark.parametrize("owner", [SOURCE, None], ids=["claimed", "unclaimed"])
def test_import_of_unclaimed_slots_waits_for_the_answer_of_the_source(owner) -> None:
    job = import_at(Stage.WAITING_FOR_PAUSED)
    receive(job, SyncSlotsMessage.PAUSED)
    step(job, migration.ReplicasSynced())
    assert not step(job, OwnershipStatus(None, holder_silent=True, majority_answered=True))
    step(job, OwnershipStatus(owner, holder_silent=not owner, peer_answered=True, majority_answered=True))
    assert job.stage is (Stage.FAILOVER_REQUESTED if owner else Stage.CLEANING_UP)


def test_import_of_unclaimed_slots_fails_at_once_if_the_source_is_forgotten() -> None:
    job = import_at(Stage.RECEIVING_SNAPSHOT)
    assert JobAction.REMOVE_KEYS in step(job, OwnershipStatus(None, holder_silent=True, peer_failed=True))


def test_both_sides_time_out_unless_acks_arrive() -> None:
    out, into = export_at(Stage.REPLICATING), import_at(Stage.WAITING_FOR_PAUSED)
    for at_ms in range(START, START + 2 * TIMEOUT_MS, ACK_INTERVAL_MS):
        assert (
            step(out, JobTick(), at_ms)
            == step(into, JobTick(), at_ms)
            == ([SendToPeer(SyncSlotsMessage.ACK)] if at_ms > START else [])
        )
        receive(out, SyncSlotsMessage.ACK, at_ms)
        receive(into, SyncSlotsMessage.ACK, at_ms)
    late = START + 2 * TIMEOUT_MS + TIMEOUT_MS
    assert JobAction.END in step(out, JobTick(), late) and JobAction.REMOVE_KEYS in step(into, JobTick(), late)
    assert out.message == into.message == "Timed out after too long with no interaction"


# Replicas ---------------------------------------------------------------------------------------------------------------


def test_tracking_job_on_a_replica_only_mirrors_its_primary() -> None:
    job = make_import(tracking=True)
    assert job.stage is Stage.ON_PRIMARY
    for event in (
        JobTick(),
        CancelRequested(),
        JobFailure("x"),
        OwnershipStatus(SOURCE, is_primary=False),
        PeerMessage(SyncSlotsMessage.PAUSED),
    ):
        assert step(job, event, START + 2 * TIMEOUT_MS) == []
    ends = [effect for effect in job.finish_on_replica(Stage.SUCCESS, "", START) if not isinstance(effect, JobLog)]
    assert ends == [JobAction.DISCONNECT, JobAction.END] and not job.in_progress


def test_tracking_job_ends_when_its_primary_claims_the_slots() -> None:
    job = make_import(tracking=True)
    assert step(job, OwnershipStatus(TARGET, owned_by_my_primary=True, is_primary=False)) == [
        JobAction.DISCONNECT,
        JobAction.END,
    ]
    assert job.stage is Stage.SUCCESS


def test_promoted_replica_takes_the_slots_that_the_source_has_released() -> None:
    job = make_import(tracking=True)
    assert step(job, OwnershipStatus(SOURCE)) == [JobAction.POLL]
    assert step(job, OwnershipStatus(SOURCE, majority_answered=True)) == []
    assert step(job, OwnershipStatus(None, majority_answered=True, peer_answered=True)) == [], "the source is failing over"
    taken = step(job, OwnershipStatus(None, majority_answered=True, peer_answered=True, is_released=True))
    assert taken == [JobAction.RESERVE_EPOCH, JobAction.PAUSE, JobAction.TAKE_SLOTS, JobAction.POLL]


def test_restarted_target_takes_no_slots_if_some_have_moved_to_a_third_node() -> None:
    job = ImportJob.from_saved_grant(SlotGrant(NAME, SOURCE, ((5, 7),)), TARGET, START, epoch=9)
    status = OwnershipStatus(None, is_split=True, majority_answered=True, peer_answered=True)
    assert step(job, status) == [JobAction.DISCONNECT, JobAction.REMOVE_KEYS]


def test_promoted_replica_deletes_imported_keys_only_if_another_node_owns_the_slots() -> None:
    job = make_import(tracking=True)
    assert step(job, OwnershipStatus(SOURCE)) == [JobAction.POLL]
    answered = OwnershipStatus(SOURCE, majority_answered=True, peer_answered=True)
    assert step(job, answered) == [JobAction.POLL, JobAction.QUERY_SOURCE]
    assert step(job, migration.TakeoverStatus(None)) == step(job, answered) == [], (
        "the former primary's claim may be in flight"
    )
    assert step(job, migration.TakeoverStatus(False)) == []
    assert step(job, answered) == [JobAction.DISCONNECT, JobAction.REMOVE_KEYS]
    assert job.message == "A failover occurred during slot import"
    job = make_import(tracking=True)
    assert step(job, OwnershipStatus(OTHER, owned_by_myself=True)) == [JobAction.DISCONNECT, JobAction.END]
    assert job.stage is Stage.SUCCESS


def test_demoted_target_switches_to_tracking_its_primary() -> None:
    job = import_at(Stage.RECEIVING_SNAPSHOT)
    assert step(job, OwnershipStatus(SOURCE, is_primary=False)) == [JobAction.DISCONNECT]
    assert job.stage is Stage.ON_PRIMARY and job.tracking
    assert step(job, JobFailure("lost", connection_lost=True)) == []
    assert step(job, OwnershipStatus(OTHER, is_primary=False)) == [], (
        "that may be the promoted replica, which recorded the import"
    )
    assert step(job, OwnershipStatus(SOURCE, is_primary=False)) == [JobAction.DISCONNECT, JobAction.END]
    assert job.stage is Stage.FAILED, "no other node would notify a source that has granted the failover"


def test_the_log_names_the_job_and_every_transition() -> None:
    lines = [
        effect.text for effect in export_at(Stage.SNAPSHOTTING).step(CancelRequested(), START) if isinstance(effect, JobLog)
    ]
    description = f"{{name: {NAME}, operation: export, target_node_id: {TARGET}, slots: 5-7 1-1}}"
    assert lines == [
        f"Slot migration {description} state transition: snapshotting -> cancelled",
        f"Slot migration {description} finished. State: cancelled, Message: none",
    ]


# On the bus -------------------------------------------------------------------------------------------------------------


def test_claim_of_an_empty_target_is_accepted_only_after_the_grant() -> None:
    """Without a grant, a newcomer cannot take slots from a healthy owner."""
    state = make_saved_state(primary(ME, 1, NodeFlag.MYSELF), primary(B, 2), primary(C, 3), primary(D, 0))
    cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
    newcomer = OutboundPeer(cluster, D)
    first, second = SLOTS[ME][:2]

    def owners_after_claim() -> tuple[NodeId | None, NodeId | None]:
        head = header(D, 9, current_epoch=9, slots=slots_to_bitmap([first, second]))
        newcomer.send(ping(head, kind=MessageType.PONG))
        return cluster.slotmap.owner_of(first), cluster.slotmap.owner_of(second)

    assert owners_after_claim() == (ME, ME)
    cluster.operations.grant_slots(SlotGrant(NAME, B, ((first, first),)), NOW)
    assert owners_after_claim() == (ME, ME), "that claim belonged to another node"
    effects = cluster.operations.grant_slots(SlotGrant(NAME, D, ((first, first),)), NOW)
    assert effects == [Persist()] and cluster.saved_state().grants == (SlotGrant(NAME, D, ((first, first),)),)
    assert cluster.operations.revoke_grant(NAME, NOW) == [Persist()] and cluster.operations.revoke_grant(NAME, NOW) == []
    assert owners_after_claim() == (ME, ME)
    cluster.operations.grant_slots(SlotGrant(NAME, D, ((second, second),)), NOW)
    assert owners_after_claim() == (ME, D)


def test_no_election_can_be_won_in_a_reserved_epoch() -> None:
    cluster = ClusterMachine.from_saved(
        make_saved_state(primary(ME, 1, NodeFlag.MYSELF), primary(B, 2), primary(C, 3)), SETTINGS, Random(1), now_ms=NOW
    )
    assert cluster.current_epoch == 3
    epoch, effects = cluster.operations.reserve_epoch(NOW)
    assert (epoch, cluster.current_epoch, effects[0]) == (5, 6, Persist()), "this node's next epoch of 1, 5, 9"
    cluster.operations.take_slots(SlotGrant(NAME, B, ((SLOTS[B][0], SLOTS[B][0]),)), epoch, NOW)
    assert (cluster.myself.config_epoch, cluster.current_epoch) == (5, 6)


def test_manual_failover_is_refused_while_a_grant_is_open() -> None:
    state = make_saved_state(primary(ME, 1, NodeFlag.MYSELF), primary(B, 2), primary(C, 3), replica(D, ME))
    cluster = ClusterMachine.from_saved(state, SETTINGS, Random(1), now_ms=NOW)
    cluster.operations.grant_slots(SlotGrant(NAME, B, ((SLOTS[ME][0], SLOTS[ME][0]),)), NOW)
    manual_failover.on_mfstart(cluster, cluster.members[D], NOW)
    assert not cluster.is_failing_over and not cluster.can_bump_epoch
    cluster.operations.revoke_grant(NAME, NOW)
    assert cluster.can_bump_epoch
    manual_failover.on_mfstart(cluster, cluster.members[D], NOW)
    assert cluster.is_failing_over
