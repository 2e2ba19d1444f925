"""The rules of synchronous replication, on simulated time. `test_rules.py` checks that each fails without its rule."""

from contextlib import suppress

import pytest
from msgspec.structs import replace

from hashslot.cluster.events import ClusterError
from hashslot.cluster.failover import restarts
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.ownership import claims
from hashslot.cluster.ownership.setslot import SlotAction
from hashslot.cluster.startup.nodes_conf import format_nodes_conf, parse_nodes_conf
from hashslot.cluster.synchronous import commits, in_sync_set, sync_epochs, sync_queries
from hashslot.cluster.synchronous.sync_state import RoundPhase
from hashslot.gossip.sync_status import ShardRecord, SyncStage
from hashslot.verify.checker import check_history
from tests.support.fakes.setslot import run_setslot
from tests.system.simulation.fault_nodes import SLOTS, FaultRunNode
from tests.system.simulation.fault_reshards import hand_over
from tests.system.simulation.fault_schedule import SYNC_SHAPES, default_shape, run
from tests.system.simulation.faults import SYNC_KINDS
from tests.system.simulation.shards import TIMEOUT_MS, Shard
from tests.system.simulation.sync_run import READ_EVERY

LONG_MS = 30_000
"""Longer than every bounded wait of asynchronous mode."""
PINNED_KINDS = tuple(kind for kind in SYNC_KINDS if kind not in ("zone", "resize"))
"""The kinds of fault with which the seeds that are pinned here were found."""


def serves(host: FaultRunNode) -> bool:
    return host.running and bool(host.cluster.served_slots[SLOTS[0]])


# Safety ---------------------------------------------------------------------------------------------------------------


def test_reply_waits_for_the_in_sync_set(shard: Shard) -> None:
    """Safety rule: No reply reveals data beyond the offset that the whole set has. Otherwise an acknowledged write dies
    with the primary.
    """
    shard.replica.pause()
    assert not shard.write(shard.primary, 50)
    shard.replica.resume()
    shard.world.run(300)
    assert len(shard.world.acks) == 2 and shard.has_all_acknowledged(shard.replica)


def test_replica_is_waited_for_until_a_majority_has_removed_it(shard: Shard) -> None:
    """Safety rule: A replica is waited for until a majority has saved an epoch without it. Otherwise it is elected
    without the later writes.
    """
    shard.isolate(shard.primary)
    shard.primary.on_sync_ack(shard.replica.cluster.sync.link, None)
    assert not shard.write(shard.primary, LONG_MS)
    assert serves(shard.replica) and shard.has_all_acknowledged(shard.replica)


def test_new_primary_acknowledges_nothing_while_its_predecessor_is_electable(shard: Shard) -> None:
    """Safety rule: A primary commits nothing until a majority has saved the end of the inheritance of an earlier in-sync
    set. Otherwise an earlier member is elected without the new writes.
    """
    shard.primary.durable = True
    shard.primary.kill()
    shard.world.run_until(lambda: serves(shard.replica), 3 * TIMEOUT_MS)
    shard.isolate(shard.replica)
    assert not shard.write(shard.replica)
    shard.primary.start()
    shard.world.run_until(lambda: serves(shard.primary), LONG_MS)
    assert shard.has_all_acknowledged(shard.primary)


def test_replica_joins_only_with_the_committed_data(shard: Shard) -> None:
    """Safety rule: A replica is waited for first, and named a member once it has the committed offset. Otherwise it is
    elected without earlier writes.
    """
    cluster = shard.primary.cluster
    link = cluster.sync.counted.pop(shard.replica.id).link
    cluster.stream_end += 1  # A write that the primary has committed alone since the last tick.
    cluster.data_end += 1
    in_sync_set.update_members(cluster, shard.primary.now_ms)
    assert shard.replica.id in cluster.sync.counted and not in_sync_set.list_members(cluster)
    commits.record_ack(cluster.sync, link, cluster.stream_end)
    in_sync_set.update_members(cluster, shard.primary.now_ms)
    assert in_sync_set.list_members(cluster) == ((shard.replica.id, link),)


def test_removed_replica_is_not_elected(shard: Shard) -> None:
    """Safety rule: Only a replica that holds the last epoch stands or gets votes. Otherwise a removed replica takes the
    slots.
    """
    shard.drop_replica()
    shard.primary.durable = True
    shard.primary.kill()
    shard.replica.resume()
    shard.world.run(LONG_MS)
    assert shard.replica.cluster.myself.is_replica
    shard.primary.start()
    shard.world.run_until(shard.world.are_all_replicas_in_sync, 10_000)
    assert shard.has_all_acknowledged(shard.primary) and shard.has_all_acknowledged(shard.replica)


def test_primary_that_lost_its_data_waits_without_limit(shard: Shard) -> None:
    """Safety rule: Only a primary that holds the last epoch wins the next (the *fence*). Otherwise a primary without the
    data serves after a timeout.
    """
    shard.replica.pause()
    shard.primary.kill()
    shard.primary.start()
    shard.world.run(LONG_MS)
    assert not serves(shard.primary) and "CLUSTER FAILOVER TAKEOVER" in "".join(shard.primary.logs)
    shard.replica.resume()
    shard.world.run_until(shard.world.are_all_replicas_in_sync, 20_000)
    assert serves(shard.replica) and shard.has_all_acknowledged(shard.primary)


def test_node_that_restarts_without_its_data_leaves_the_set(shard: Shard) -> None:
    """Safety rule: A node that restarts without its data holds no epoch. Otherwise an empty member is elected."""
    shard.primary.kill()
    shard.replica.kill()
    shard.replica.start()
    shard.world.run(LONG_MS)
    assert shard.replica.cluster.myself.is_replica


def test_replica_does_not_copy_a_primary_of_an_earlier_epoch(shard: Shard) -> None:
    """Safety rule: A replica does not copy a primary of an earlier epoch. Otherwise the last good copy is overwritten."""
    assert in_sync_set.may_sync_from_primary(shard.replica.cluster)
    shard.replica.cluster.sync.held = shard.next_epoch(shard.replica)
    assert not shard.replica.connect_to_primary(shard.primary, is_full=True)


def test_replica_in_a_full_sync_is_not_elected(shard: Shard) -> None:
    """Safety rule: A replica gives up its epoch before a full sync. Otherwise it is elected with part of the data."""
    assert shard.replica.connect_to_primary(shard.primary, is_full=True)
    shard.primary.kill()
    shard.world.run(LONG_MS)
    assert shard.replica.cluster.myself.is_replica


def test_membership_is_bound_to_one_link(shard: Shard) -> None:
    """Safety rule: Membership is bound to one replication link. Otherwise a late message makes a replica a member with
    other data.
    """
    cluster = shard.replica.cluster
    late_status = sync_epochs.build_status(shard.primary.cluster, with_records=False)
    assert shard.replica.connect_to_primary(shard.primary, is_full=True)
    in_sync_set.name_link(cluster)
    in_sync_set.on_primary_status(cluster, late_status)
    assert not sync_queries.is_in_sync(cluster, cluster.myself)


def test_promise_binds_the_voter(shard: Shard) -> None:
    """Safety rule: A node confirms no epoch below one that it has promised. Otherwise a removal and a promotion both
    succeed.
    """
    lower = shard.next_epoch(shard.primary)
    higher = shard.next_epoch(shard.primary, lower)
    won = shard.primary.cluster.sync.won
    assert shard.tell(shard.voters[0], shard.primary, held=won, won=won, asked=higher).promised == higher
    assert shard.tell(shard.voters[0], shard.primary, held=lower, won=lower).accepted == won


def test_promises_survive_a_restart(shard: Shard) -> None:
    """Safety rule: State is saved before any message that depends on it is sent (`gossip/outbox.py`). Otherwise a
    restarted node votes twice, breaks a promise, or believes an old claim.
    """
    voter, won = shard.voters[0], shard.primary.cluster.sync.won
    record = shard.tell(voter, shard.primary, held=won, won=won, asked=shard.next_epoch(shard.primary))
    voter.apply_effects(voter.cluster.outbox.finish())
    voter.kill(silent=True)
    voter.start()
    assert voter.cluster.sync.get_record(record.shard) == record
    assert parse_nodes_conf(format_nodes_conf(voter.synced)).sync == voter.synced.sync


def test_new_voter_takes_over_the_records_of_others(shard: Shard) -> None:
    """Safety rule: A new voter takes over the records of those who confirm it. Otherwise it breaks its predecessor's
    promises.
    """
    late = next(host for host in shard.others if host.following[0] == shard.voters[0].id)
    name, cluster = shard.primary.cluster.shard_name, late.cluster
    shard.voters[0].kill()
    shard.world.run_until(lambda: cluster.sync.is_established, 10_000)
    record = ShardRecord(name, shard.primary.cluster.sync.won, shard.next_epoch(shard.primary))
    cluster.sync.is_established = False
    sync_epochs.after_event(cluster, late.now_ms)
    assert shard.tell(late, shard.voters[1], records=(record,)) == record


def test_answer_of_a_primary_that_is_not_established_does_not_count(shard: Shard) -> None:
    """Safety rule: Until a new voter has taken over the records of those who confirm it, its shard answers only through
    all its nodes. Otherwise two majorities share no node that remembers.
    """
    promise, voter = shard.open_round(), shard.voters[0]
    answer = {"won": voter.cluster.sync.won, "records": (promise,)}
    shard.tell(shard.primary, voter, **answer)
    assert shard.primary.cluster.sync.phase is RoundPhase.ELECTION
    shard.tell(shard.primary, voter, is_established=True, **answer)
    assert shard.primary.cluster.sync.phase is RoundPhase.CONFIRMATION


def test_answer_of_a_replaced_voter_does_not_count(shard: Shard) -> None:
    """Safety rule: An answer is void if another shows that its sender was replaced. Otherwise a shard answers through
    both its primaries.
    """
    promise, voter = shard.open_round(), shard.voters[0]
    name, won = voter.cluster.shard_name, voter.cluster.sync.won
    later = shard.next_epoch(shard.replica, won)
    shard.tell(shard.primary, shard.voters[1], records=(promise, ShardRecord(name, later, later)))
    shard.tell(shard.primary, voter, is_established=True, won=won, records=(promise,))
    assert shard.primary.cluster.sync.phase is RoundPhase.ELECTION


def test_new_primary_waits_for_the_lease_of_one_that_may_still_serve_reads(shard: Shard) -> None:
    """Safety rule: After a manual failover, the winner waits for the old primary's lease. Otherwise the old primary
    serves stale reads.
    """
    shard.replica.apply_effects(shard.replica.cluster.operations.failover(FailoverMode.DEFAULT, shard.replica.now_ms))
    while not shard.replica.cluster.election.primary:
        shard.world.run(1)
    shard.isolate(shard.primary)
    shard.world.run_until(lambda: serves(shard.replica), 3 * TIMEOUT_MS)
    assert shard.primary.now_ms * 1_000_000 >= shard.primary.guard.lease_end_ns or not serves(shard.primary)


def test_deposed_primary_wins_no_slot_back(shard: Shard) -> None:
    """Liveness rule: A primary outside the set wins no slot back, whatever its config epoch. Otherwise the slots go to a
    node that cannot serve them.
    """
    shard.isolate(shard.primary)
    shard.world.run_until(lambda: shard.write(shard.replica), 2 * TIMEOUT_MS)
    cluster, role_changes = shard.primary.cluster, shard.replica.role_changes
    cluster.current_epoch = cluster.myself.config_epoch = shard.replica.cluster.myself.config_epoch + 100
    cluster.outbox.mark_changed()
    shard.primary.apply_effects(cluster.outbox.finish())
    shard.world.network.heal()
    shard.world.run(LONG_MS)
    assert serves(shard.replica) and shard.replica.role_changes == role_changes


def test_deposed_primary_is_assigned_only_slots_that_have_no_owner(shard: Shard) -> None:
    """Otherwise a replica that replaces it would be elected without them."""
    shard.isolate(shard.primary)
    shard.world.run_until(lambda: shard.write(shard.replica), 2 * TIMEOUT_MS)
    voter = shard.voters[0]
    cluster, deposed = voter.cluster, voter.cluster.members[shard.primary.id]
    cluster.assign_slots(0b01, None)
    claims.apply_claim(cluster, deposed, cluster.current_epoch + 1, 0b11, 0b11, voter.now_ms)
    assert [cluster.slotmap.owner_of(slot) for slot in (0, 1)] == [shard.primary.id, shard.replica.id]


def test_primary_yields_to_a_successor_that_it_last_saw_outside_the_set(shard: Shard) -> None:
    """Safety rule: Until it wins another sync epoch, a primary yields to a member of its set, even if that member's last
    status is from before it joined. Otherwise a replaced primary outbids its successor.
    """
    shard.isolate(shard.primary)
    shard.world.run_until(lambda: shard.write(shard.replica), 2 * TIMEOUT_MS)
    successor = shard.primary.cluster.members[shard.replica.id]
    successor.sync = replace(successor.sync, held=0)  # The partition began just after it was named as a member.
    myself = shard.primary.cluster.myself
    config_epoch = myself.config_epoch
    shard.world.network.heal()
    shard.world.network.partition([shard.primary.name], [shard.replica.name])  # Only an UPDATE can bring the news.
    shard.world.run(2 * TIMEOUT_MS)
    assert myself.is_replica and myself.config_epoch == config_epoch
    assert not any("may not take slots" in line for line in shard.primary.logs)


def test_restarted_primary_keeps_its_slots_and_its_epoch_and_is_not_copied_until_it_is_confirmed(shard: Shard) -> None:
    """Safety rule: Until it is confirmed, a primary changes neither its offset, its slots nor its epoch. Otherwise its
    replica copies the older data, or an export leaves that replica's keys behind.
    """
    shard.replica.pause()
    shard.primary.kill()
    shard.primary.start()
    for wait_ms in (0, LONG_MS):
        shard.world.run(wait_ms)
        cluster, slot = shard.primary.cluster, SLOTS[0]
        cluster.raise_current_epoch(cluster.current_epoch + 1)
        before = cluster.myself.config_epoch, cluster.myself.slot_count
        with suppress(ClusterError):
            shard.primary.apply_effects(cluster.operations.bump_epoch(shard.primary.now_ms))
            shard.primary.apply_effects(cluster.operations.del_slots([slot], shard.primary.now_ms))
        with suppress(ClusterError):
            run_setslot(shard.primary, slot, SlotAction.NODE, shard.voters[0])
        assert (cluster.myself.config_epoch, cluster.myself.slot_count) == before and not cluster.handovers.pending
        assert restarts.refuses_replica(cluster)


def test_files_of_a_replica_that_changes_shard_name_the_old_shard_until_it_has_synced(shard: Shard) -> None:
    cluster, new_primary = shard.replica.cluster, shard.voters[0]
    shard.replica.apply_effects(cluster.operations.replicate(new_primary.id, True, shard.replica.now_ms))
    assert cluster.data_shard_name == shard.primary.cluster.shard_name != cluster.shard_name
    shard.world.run(TIMEOUT_MS)
    assert cluster.data_shard_name == new_primary.cluster.shard_name


def test_isolated_source_serves_no_stale_read_after_a_migration(shard: Shard) -> None:
    """The target of a migration accepts writes while the source still has its lease."""
    world, source, target = shard.world, shard.primary, shard.voters[0]
    world.copy_keys(SLOTS[0], source, target)
    assert hand_over(source, target, 1 << SLOTS[0])
    while not serves(target):
        world.run(1)
    shard.isolate(source, shard.replica)
    assert any(shard.write(target, 50) for _ in range(20))
    for _ in range(READ_EVERY):
        assert not shard.write(source, 10)
    assert world.reads and not check_history([*world.appends.values(), *world.reads])


# Liveness and settings ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("victim", ["primary", "replica"])
def test_writes_resume_within_the_timeout_and_the_copy_returns(shard: Shard, victim: str) -> None:
    dead, survivor = (shard.primary, shard.replica) if victim == "primary" else (shard.replica, shard.primary)
    dead.kill(silent=True)
    shard.world.run(TIMEOUT_MS + 800)
    assert shard.write(survivor)
    dead.start()
    shard.world.run_until(shard.world.are_all_replicas_in_sync, 10_000)
    assert shard.has_all_acknowledged(dead)


def test_whole_cluster_restarts_unaided(shard: Shard) -> None:
    """Liveness rule: Epochs and the place of the data are in nodes.conf. Otherwise a restart of the whole cluster needs
    an operator.
    """
    for host in shard.world.hosts:
        host.durable = True
        host.kill(silent=True)
    for host in shard.world.hosts:
        host.start()
    shard.world.run_until(shard.world.are_all_replicas_in_sync, 10_000)
    assert shard.has_all_acknowledged(shard.world.owner_of(SLOTS[0]))


def test_takeover_revives_a_shard_whose_in_sync_set_is_gone(shard: Shard) -> None:
    """Liveness rule: CLUSTER FAILOVER TAKEOVER overrides the fence, and lets a primary without a majority answer for its
    shard. Otherwise a shard that has lost its whole set stays down.
    """
    shard.drop_replica()
    shard.primary.kill()
    shard.replica.resume()
    shard.replica.replica_of = None  # This promotion is not an election.
    shard.replica.apply_effects(shard.replica.cluster.operations.failover(FailoverMode.TAKEOVER, shard.replica.now_ms))
    shard.world.run(2 * TIMEOUT_MS)
    assert shard.write(shard.replica) and shard.replica.cluster.sync.stage is SyncStage.ACTIVE


def test_min_sync_replicas_refuses_writes() -> None:
    shard = Shard(min_sync_replicas=1)
    shard.replica.kill()
    shard.world.run(500)
    before = len(shard.primary.writes)
    assert not shard.write(shard.primary) and len(shard.primary.writes) == before


def test_spare_replica_fills_the_target() -> None:
    shard = Shard(replicas=2)
    for host in shard.world.hosts:
        host.apply_effects(host.cluster.reconfigure(replace(host.settings, target_sync_replicas=1), host.now_ms))
    shard.world.run(1000)
    ((member, _),) = in_sync_set.list_members(shard.primary.cluster)
    next(host for host in shard.world.hosts if host.id == member).kill()
    shard.world.run(1000)
    ((successor, _),) = in_sync_set.list_members(shard.primary.cluster)
    assert successor != member


@pytest.mark.parametrize(
    "seed",
    [
        *range(2 * len(SYNC_SHAPES)),
        pytest.param(182, id="target-restarts-after-its-source-became-its-replica"),
        pytest.param(1651, id="replica-crashes-while-it-moves-to-another-shard"),
        pytest.param(1856, id="fenced-primary-is-sent-slots-and-restarts"),
        pytest.param(405, id="last-primaries-of-two-shards-have-moved-to-other-shards"),
    ],
)
def test_histories_are_linearizable_under_random_faults(seed: int) -> None:
    outcome = run(seed, default_shape(seed, sync=True), PINNED_KINDS)
    assert not outcome.error, f"{outcome.error}: {outcome.rerun_command}"
    assert outcome.counts.acknowledged


def test_history_is_linearizable_while_all_shards_fail_over_without_a_zone() -> None:
    outcome = run(1, "sync-3x3", ("zone",))
    assert not outcome.error and outcome.counts.promotions, f"{outcome.error}: {outcome.rerun_command}"
