"""The atomic slot migration state machines: every stage of the source and the target, and every way a job can end."""

from random import Random

import pytest
from msgspec.structs import replace

from hashslot.cluster.events import ClusterError, Persist
from hashslot.cluster.failover import manual_failover
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.resharding import migration
from hashslot.cluster.resharding.migration import (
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
from hashslot.cluster.resharding.migration_job import ACK_INTERVAL_MS
from hashslot.cluster.slotmap import SlotGrant, name_migration
from hashslot.gossip.handover_status import Record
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
    E,
    FakeCluster,
    OutboundPeer,
    bump_epoch,
    header,
    make_saved_state,
    ping,
    primary,
    slots_to_bitmap,
)

VALKEY_NAME = "f" * 40
NAME = name_migration(VALKEY_NAME, 1)
SOURCE, TARGET, OTHER = NodeId("a" * 40), NodeId("b" * 40), NodeId("c" * 40)
START = 1000
PAUSE_MS, TIMEOUT_MS = 10_000, 60_000
BITS = 0b1110_0000
TAKEN = OwnershipStatus(TARGET, taken_bits=BITS, is_ruled_out=True)
RULED_OUT = OwnershipStatus(SOURCE, is_ruled_out=True, is_with_source=True)
ENDS = [JobAction.DISCONNECT, JobAction.END]
REMOVES_KEYS = [JobAction.DISCONNECT, JobAction.REMOVE_KEYS]
CANCELS = [JobAction.DISCONNECT, JobAction.REQUEST_CANCELLATION]
BOTH_KINDS = pytest.mark.parametrize("name", [NAME, VALKEY_NAME], ids=["numbered", "valkey"])


def make_export(name: str = NAME) -> ExportJob:
    return ExportJob(name, SOURCE, TARGET, [(5, 7), (1, 1)], START, pause_ms=PAUSE_MS, timeout_ms=TIMEOUT_MS)


def make_import(name: str = NAME, *, tracking: bool = False) -> ImportJob:
    return ImportJob(name, SOURCE, TARGET, [(5, 7)], START, timeout_ms=TIMEOUT_MS, tracking=tracking)


def step(job: MigrationJob, event: Event, at_ms: int = START) -> list[Effect]:
    """Pass `event` to `job` and return its effects, without log lines."""
    return [effect for effect in job.step(event, at_ms) if not isinstance(effect, JobLog)]


def receive(job: MigrationJob, message: SyncSlotsMessage, at_ms: int = START) -> list[Effect]:
    """Deliver a SYNCSLOTS message from the peer, and return the effects."""
    return step(job, PeerMessage(message), at_ms)


def export_at(stage: Stage, name: str = NAME) -> ExportJob:
    """Return an export that has advanced normally to `stage`."""
    job = make_export(name)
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


def import_at(stage: Stage, name: str = NAME) -> ImportJob:
    """Return an import that has advanced normally to `stage`."""
    job = make_import(name)
    events: list[Event] = [
        PeerMessage(SyncSlotsMessage.ACK),
        PeerMessage(SyncSlotsMessage.SNAPSHOT_EOF),
        migration.ReplicasSynced(),
        PeerMessage(SyncSlotsMessage.PAUSED),
        migration.ReplicasSynced(),
        PeerMessage(SyncSlotsMessage.FAILOVER_GRANTED),
    ]
    for event in events:
        if job.stage is stage:
            break
        step(job, event)
    assert job.stage is stage
    return job


# Successful migrations ------------------------------------------------------------------------------------------------


@BOTH_KINDS
def test_export_runs_through_all_stages(name) -> None:
    job = make_export(name)
    assert (tuple(job.slots), job.ranges_text, job.in_progress) == ((5, 6, 7, 1), "5-7 1-1", True)
    assert step(job, migration.StageReached(Stage.READING_ESTABLISH)) == []
    assert step(job, migration.ImportAccepted()) == [SendToPeer(SyncSlotsMessage.ACK), JobAction.SNAPSHOT]
    assert job.stage is Stage.SNAPSHOTTING
    assert step(job, migration.SnapshotSent()) == [SendToPeer(SyncSlotsMessage.SNAPSHOT_EOF)]
    assert receive(job, SyncSlotsMessage.REQUEST_PAUSE) == [JobAction.WATCH_BACKLOG]
    assert step(job, migration.BacklogDrained()) == [JobAction.PAUSE, SendToPeer(SyncSlotsMessage.PAUSED)]
    assert receive(job, SyncSlotsMessage.REQUEST_FAILOVER, START + 3) == [
        JobAction.GRANT,
        *[SendToPeer(SyncSlotsMessage.FAILOVER_GRANTED)] * (name == VALKEY_NAME),
    ]
    assert step(job, TAKEN, START + 7) == [JobAction.DISCONNECT, JobAction.END, JobAction.RESUME]
    assert (job.stage, job.paused_ms, job.in_progress) == (Stage.SUCCESS, 7, False)


@BOTH_KINDS
def test_import_runs_through_all_stages(name) -> None:
    job = make_import(name)
    assert receive(job, SyncSlotsMessage.ACK) == []
    assert receive(job, SyncSlotsMessage.SNAPSHOT_EOF) == [JobAction.SYNC_REPLICAS]
    assert step(job, migration.ReplicasSynced()) == [SendToPeer(SyncSlotsMessage.REQUEST_PAUSE)]
    assert receive(job, SyncSlotsMessage.PAUSED) == [JobAction.SYNC_REPLICAS]
    assert step(job, migration.ReplicasSynced()) == [SendToPeer(SyncSlotsMessage.REQUEST_FAILOVER)]
    assert step(job, OwnershipStatus(SOURCE)) == []
    if name == VALKEY_NAME:
        assert receive(job, SyncSlotsMessage.FAILOVER_GRANTED) == [JobAction.TAKE_SLOTS]
    assert step(job, TAKEN) == ENDS and job.stage is Stage.SUCCESS


def test_source_resumes_writes_if_its_grant_is_refused() -> None:
    job = export_at(Stage.FAILOVER_GRANTED)
    assert step(job, migration.GrantRefused("why")) == [*ENDS, JobAction.RESUME] and job.message == "why"


def test_target_that_cannot_bump_its_epoch_takes_no_slots_from_valkey() -> None:
    job = import_at(Stage.FAILOVER_REQUESTED, VALKEY_NAME)
    step(job, OwnershipStatus(SOURCE, may_claim=False))
    assert receive(job, SyncSlotsMessage.FAILOVER_GRANTED) == REMOVES_KEYS


@pytest.fixture(params=["restarted", "promoted"])
def inherited(request) -> ImportJob:
    """An import that this primary has not begun itself."""
    if request.param == "promoted":
        return make_import(tracking=True)
    return ImportJob.from_saved(SlotGrant(NAME, SOURCE, ((5, 7),)), TARGET, START)


def test_inherited_import_keeps_its_keys_until_the_grant_is_ruled_out(inherited) -> None:
    assert step(inherited, OwnershipStatus(SOURCE)) == CANCELS
    for event in (JobTick(), OwnershipStatus(OTHER), OwnershipStatus(None), CancelRequested()):
        assert step(inherited, event, START + 2 * TIMEOUT_MS) == []
    assert step(inherited, RULED_OUT) == REMOVES_KEYS and not inherited.may_have_only_copy
    assert step(inherited, migration.KeysRemoved()) == ENDS
    assert inherited.stage is Stage.FAILED and "during slot import" in inherited.message


def test_inherited_import_does_not_end_on_an_unconfirmed_primary(inherited) -> None:
    assert step(inherited, replace(TAKEN, is_confirmed=False)) == []
    assert step(inherited, TAKEN) == ENDS


def test_inherited_import_succeeds_if_the_grant_comes_despite_the_cancellation(inherited) -> None:
    step(inherited, OwnershipStatus(SOURCE))
    assert step(inherited, TAKEN) == ENDS and (inherited.stage, inherited.message) == (Stage.SUCCESS, "")


def test_inherited_import_removes_the_keys_of_slots_that_have_moved_on(inherited) -> None:
    assert step(inherited, OwnershipStatus(None, taken_bits=1 << 5, is_ruled_out=True)) == [JobAction.REMOVE_KEYS, *ENDS]
    assert inherited.stale_bits == 1 << 6 | 1 << 7 and inherited.may_have_only_copy


def test_inherited_import_from_valkey_removes_its_keys_at_once() -> None:
    job = make_import(VALKEY_NAME, tracking=True)
    assert step(job, OwnershipStatus(SOURCE)) == REMOVES_KEYS and job.may_have_only_copy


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


@pytest.mark.parametrize(
    "event", [JobTick(), CancelRequested(), JobFailure("lost"), PeerMessage(SyncSlotsMessage.FAILOVER_GRANTED)], ids=repr
)
@pytest.mark.parametrize("is_granted", [False, True])
def test_target_that_gives_up_after_its_request_keeps_its_keys_until_a_record_decides(event, is_granted) -> None:
    job = import_at(Stage.FAILOVER_REQUESTED)
    assert step(job, event, START + TIMEOUT_MS + 1) == CANCELS
    assert step(job, TAKEN if is_granted else RULED_OUT) == (ENDS if is_granted else REMOVES_KEYS)
    step(job, migration.KeysRemoved())
    failure = Stage.CANCELLED if event == CancelRequested() else Stage.FAILED
    assert job.stage is (Stage.SUCCESS if is_granted else failure)


def test_late_grant_from_valkey_is_refused() -> None:
    job = import_at(Stage.FAILOVER_REQUESTED, VALKEY_NAME)
    assert step(job, JobTick(), START + TIMEOUT_MS + 1) == REMOVES_KEYS
    assert receive(job, SyncSlotsMessage.FAILOVER_GRANTED, START + TIMEOUT_MS + 1) == []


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


@pytest.mark.parametrize(("status", "end"), [(TAKEN, Stage.SUCCESS), (OwnershipStatus(OTHER), Stage.FAILED)])
def test_source_keeps_writes_paused_after_the_grant_until_the_outcome_is_known(status, end) -> None:
    job = export_at(Stage.FAILOVER_GRANTED)
    for event in (
        CancelRequested(),
        JobFailure("Data was flushed"),
        PeerMessage(SyncSlotsMessage.PAUSED),
        OwnershipStatus(SOURCE),
        JobTick(),
    ):
        assert step(job, event, START + 10 * TIMEOUT_MS) == [], event
    assert step(job, status) == [*ENDS, JobAction.RESUME] and job.stage is end


def test_source_resumes_writes_at_the_end_of_the_pause_if_valkey_has_not_claimed_the_slots() -> None:
    job = export_at(Stage.FAILOVER_GRANTED, VALKEY_NAME)
    assert step(job, JobFailure("lost")) == step(job, JobTick(), START + PAUSE_MS - 1) == []
    assert step(job, JobTick(), START + PAUSE_MS) == [*ENDS, JobAction.RESUME]
    assert job.message == "Unpaused before migration completed"


# Failures and cancellation --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("stage", [Stage.CONNECTING, Stage.SNAPSHOTTING, Stage.REPLICATING, Stage.FAILOVER_PAUSED])
@pytest.mark.parametrize(
    ("event", "end"),
    [
        (CancelRequested(), Stage.CANCELLED),
        (JobFailure("lost"), Stage.FAILED),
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
        (JobFailure("lost"), Stage.FAILED),
        (OwnershipStatus(OTHER), Stage.FAILED),
        (OwnershipStatus(None), Stage.FAILED),
        (OwnershipStatus(TARGET), Stage.FAILED),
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
    """Safety rule: see `test_import_waits_for_a_replaced_primary_until_it_is_too_old_to_be_elected`."""
    job = import_at(Stage.RECEIVING_SNAPSHOT if behind == "the snapshot" else Stage.WAITING_FOR_PAUSED)
    receive(job, SyncSlotsMessage.SNAPSHOT_EOF if behind == "the snapshot" else SyncSlotsMessage.PAUSED)
    effects = step(job, OwnershipStatus(SOURCE))
    for at_ms in range(START, START + 11_000, 100):
        effects += receive(job, SyncSlotsMessage.ACK, at_ms) + step(job, JobTick(), at_ms)
    assert SendToPeer(SyncSlotsMessage.REQUEST_FAILOVER) not in effects and JobAction.REMOVE_KEYS in effects
    assert "A replica of the target did not receive the slots" in job.message


@pytest.mark.parametrize("stage", [Stage.SNAPSHOTTING, Stage.WAITING_TO_PAUSE])
def test_unexpected_message_fails_the_export(stage: Stage) -> None:
    job = export_at(stage)
    assert receive(job, SyncSlotsMessage.REQUEST_FAILOVER) == [JobAction.DISCONNECT, JobAction.END]
    assert job.message == "Unexpected state machine transition"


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
    assert step(job, replace(TAKEN, is_primary=False)) == [
        JobAction.DISCONNECT,
        JobAction.END,
    ]
    assert job.stage is Stage.SUCCESS


def test_demoted_target_switches_to_tracking_its_primary() -> None:
    job = import_at(Stage.RECEIVING_SNAPSHOT)
    assert step(job, OwnershipStatus(SOURCE, is_primary=False)) == [JobAction.DISCONNECT]
    assert job.stage is Stage.ON_PRIMARY and job.tracking
    for event in (JobFailure("lost"), OwnershipStatus(OTHER, is_primary=False), replace(RULED_OUT, is_primary=False)):
        assert step(job, event) == [], "its primary removes the keys"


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
        epoch = cluster.current_epoch + 1
        head = header(D, epoch, current_epoch=epoch, slots=slots_to_bitmap([first, second]))
        newcomer.send(ping(head, kind=MessageType.PONG))
        return cluster.slotmap.owner_of(first), cluster.slotmap.owner_of(second)

    assert owners_after_claim() == (ME, ME)
    cluster.operations.grant_slots(SlotGrant(VALKEY_NAME, B, ((first, first),)), NOW)
    assert owners_after_claim() == (ME, ME), "that claim belonged to another node"
    cluster.operations.grant_slots(SlotGrant(VALKEY_NAME, D, ((first, first),)), NOW)
    cluster.operations.end_migration(VALKEY_NAME, NOW)
    assert owners_after_claim() == (ME, ME)
    cluster.operations.grant_slots(SlotGrant(VALKEY_NAME, D, ((second, second),)), NOW)
    assert owners_after_claim() == (ME, D)


def test_target_claims_the_slots_of_valkey_in_a_new_epoch() -> None:
    fake, slot = FakeCluster(redis=[B]), SLOTS[B][0]
    assert fake.cluster.operations.take_slots(SlotGrant(VALKEY_NAME, B, ((slot, slot),)), NOW)[0] == Persist()
    assert fake.owner(slot) == ME and fake.cluster.myself.config_epoch > 3 and not fake.cluster.handovers.digest


@pytest.mark.parametrize("case", ["has not answered", "is valkey", "is a replica"])
def test_numbered_grant_is_refused_unless_the_target_is_known_to_be_a_primary_with_numbers(case) -> None:
    """A target without numbers would wait for FAILOVER-GRANTED, and then delete the only copy."""
    fake = FakeCluster(redis=[B] * (case == "is valkey"))
    fake.restart()
    assert fake.cluster.operations.choose_grant_number(BITS, B) == 1
    fake.run(0, silent=[B] * (case == "has not answered"))
    with pytest.raises(ClusterError, match="try again"):
        fake.cluster.operations.grant_slots(SlotGrant(NAME, E if case == "is a replica" else B, ((5, 7),)), NOW)


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    ("number", "shard", "is_taken", "is_ruled_out"),
    [(2, B, False, False), (3, ME, True, True), (4, B, False, True), (4, ME, False, True)],
    ids=["older", "the grant", "cancellation", "another handover"],
)
def test_target_takes_only_the_number_of_its_grant_for_the_grant(number, shard, is_taken, is_ruled_out, restarts) -> None:
    fake, slot = FakeCluster(), SLOTS[B][0]
    job = ImportJob(name_migration(VALKEY_NAME, 3), B, ME, [(slot, slot)], NOW, timeout_ms=TIMEOUT_MS)
    assert fake.cluster.operations.record_import(job.grant, NOW) == [Persist()]
    fake.spread(Record(slot, slot, number, shard))
    if restarts:
        fake.restart()
    status = fake.cluster.operations.ownership_status(job, NOW)
    assert (status.taken_bits, status.is_ruled_out) == (is_taken << slot, is_ruled_out)


@BOTH_KINDS
def test_source_in_a_manual_failover_grants_nothing(name) -> None:
    cluster = FakeCluster().cluster
    manual_failover.on_mfstart(cluster, cluster.members[D], NOW)
    with pytest.raises(ClusterError, match="being replaced"):
        cluster.operations.grant_slots(SlotGrant(name, B, ((5, 7),)), NOW)


def test_manual_failover_is_refused_while_a_grant_to_valkey_is_open() -> None:
    cluster = FakeCluster(redis=[B]).cluster
    cluster.operations.grant_slots(SlotGrant(VALKEY_NAME, B, ((5, 7),)), NOW)
    manual_failover.on_mfstart(cluster, cluster.members[D], NOW)
    assert not cluster.is_failing_over and not bump_epoch(cluster, NOW)[0]
    cluster.operations.end_migration(VALKEY_NAME, NOW)
    assert bump_epoch(cluster, NOW)[0]
    manual_failover.on_mfstart(cluster, cluster.members[D], NOW)
    assert cluster.is_failing_over
