"""The slots are served while a partial partition lasts, if a majority and a node of every shard reach each other."""

import pytest
from msgspec.structs import replace

from hashslot.cluster.failover import isolated_primary
from hashslot.cluster.failover.restarts import max_wait_ms
from hashslot.cluster.ownership import claims
from hashslot.cluster.synchronous import sync_epochs
from hashslot.gossip.sync_status import SyncStage
from hashslot.simulation.network import NetworkFaults
from tests.system.simulation.shards import TIMEOUT_MS, Shard

BOTH_MODES = pytest.mark.parametrize("sync", [False, True], ids=["default", "sync"])


def separate(shard, host, *others):
    shard.world.network.partition({host.name}, {other.name for other in others})


def check_that_replica_takes_over(shard, timeouts):
    shard.world.run_until(lambda: shard.replica.cluster.myself.is_voter and shard.replica.cluster.ok, timeouts * TIMEOUT_MS)
    assert shard.write(shard.replica, TIMEOUT_MS) and shard.has_all_acknowledged(shard.replica)
    assert not shard.write(shard.primary)


@BOTH_MODES
def test_replica_replaces_a_primary_that_only_the_voters_cannot_reach(sync, monkeypatch):
    """Liveness rule: A replica replaces a primary that it can reach if the voters cannot, or if the primary has had no
    majority for `T`/2 (`isolated_primary.py`). Otherwise a partial partition stops the shard, and by default every slot.
    """
    monkeypatch.setattr(isolated_primary, "announce_isolation", lambda *_: None)  # As with a Redis or Valkey primary.
    shard = Shard(sync_eligible=sync)
    separate(shard, shard.primary, *shard.voters)
    check_that_replica_takes_over(shard, 2)


@BOTH_MODES
def test_replica_replaces_a_primary_that_reaches_exactly_half_of_the_voters(sync):
    """Liveness rule: see `test_replica_replaces_a_primary_that_only_the_voters_cannot_reach`."""
    shard = Shard(shards=4, sync_eligible=sync)
    separate(shard, shard.primary, *shard.voters[:2])
    check_that_replica_takes_over(shard, 3)


def test_replica_replaces_a_synchronous_primary_that_reaches_half_of_the_voters_and_not_the_replica():
    shard = Shard(shards=4)
    separate(shard, shard.primary, shard.replica, *shard.voters[:2])
    check_that_replica_takes_over(shard, 6)


def test_replica_that_may_lack_writes_does_not_replace_a_stalled_primary():
    shard = Shard(shards=4, sync_eligible=False)
    shard.configure(*shard.others, sync_eligible=True)  # So that they send reports.
    separate(shard, shard.primary, shard.replica)
    assert any(shard.write(shard.primary) for _ in range(10))
    separate(shard, shard.primary, *shard.voters[:2])
    shard.world.run(6 * TIMEOUT_MS)
    assert shard.replica.cluster.members[shard.voters[2].id].sync.stalled_primary == shard.primary.id
    shard.world.network.heal()
    shard.world.run_until(lambda: shard.write(shard.primary), 4 * TIMEOUT_MS)
    assert shard.has_all_acknowledged(shard.primary)


def test_replica_replaces_a_fenced_primary_that_it_cannot_reach():
    """Liveness rule: A member of an in-sync set replaces a primary that it suspects if a voter has reported for `T`/2
    that the primary answers but cannot serve (`isolated_primary.py`). Otherwise a partition between a primary and its
    replica stops the shard, if the primary is fenced or lacks a majority.
    """
    shard = Shard()
    separate(shard, shard.primary, shard.replica)
    shard.primary.kill()
    shard.primary.start()
    shard.world.run_until(lambda: shard.primary.cluster.sync.stage is SyncStage.FENCED, TIMEOUT_MS)
    check_that_replica_takes_over(shard, 6)


def test_synchronous_primary_that_restarts_with_its_data_behind_a_partition_keeps_its_role():
    shard = Shard()
    separate(shard, shard.primary, shard.replica)
    shard.primary.durable = True
    shard.primary.kill()
    shard.primary.start()
    shard.world.run(4 * TIMEOUT_MS)
    assert shard.write(shard.primary) and shard.has_all_acknowledged(shard.primary)


def stall_successor(shard):
    """Fail over, and leave the winner only one other shard. It keeps its lease, but no majority can confirm it."""
    shard.world.set_network_faults(NetworkFaults(delay_ms=(1, 3)))  # Without a delay, it could inherit its standing at once.
    shard.fail_over(shard.replica)
    while not shard.replica.cluster.myself.is_voter:
        shard.world.run(1)
    separate(shard, shard.replica, shard.primary, shard.voters[0], *shard.list_replicas()[1])
    shard.primary, shard.replica = shard.replica, shard.primary
    shard.world.run(TIMEOUT_MS // 4)
    assert shard.primary.cluster.sync.stage is SyncStage.PENDING and shard.replica.cluster.myself.is_replica


def test_former_primary_replaces_a_successor_that_cannot_be_confirmed():
    """Liveness rule: see `test_replica_replaces_a_fenced_primary_that_it_cannot_reach`."""
    shard = Shard()
    stall_successor(shard)
    check_that_replica_takes_over(shard, 6)


def test_replica_leaves_a_stalled_primary_alone_if_it_could_not_be_confirmed_either(monkeypatch):
    shard, build_status = Shard(), sync_epochs.build_status
    stall_successor(shard)

    def deny_standing(core, **options):
        status = build_status(core, **options)
        return replace(status, is_established=False) if core is shard.voters[0].cluster else status

    monkeypatch.setattr(sync_epochs, "build_status", deny_standing)
    epoch = shard.replica.cluster.current_epoch
    shard.world.run(10 * TIMEOUT_MS)
    assert shard.replica.cluster.current_epoch == epoch


@BOTH_MODES
def test_replica_does_not_replace_a_serving_primary_that_it_cannot_reach(sync):
    shard = Shard(sync_eligible=sync)
    separate(shard, shard.primary, shard.replica)
    epoch = shard.replica.cluster.current_epoch
    shard.world.run(10 * TIMEOUT_MS)
    assert shard.replica.cluster.current_epoch == epoch and shard.write(shard.primary, TIMEOUT_MS)


def test_replicas_that_have_lost_contact_compare_offsets_before_they_replace_a_restarted_primary():
    shard = Shard(replicas=2, sync_eligible=False)
    behind, ahead = shard.replica, shard.siblings[0]
    separate(shard, behind, shard.primary, ahead)
    assert any(shard.write(shard.primary) for _ in range(10))
    separate(shard, shard.primary, ahead)
    shard.primary.kill()
    shard.primary.start()
    shard.world.run(2 * TIMEOUT_MS)
    shard.world.network.heal()
    separate(shard, ahead, shard.primary, behind)  # So that the other replica learns of the restart first.
    shard.world.run_until(lambda: behind.cluster.election.is_named or behind.cluster.myself.is_voter, TIMEOUT_MS)
    shard.world.network.heal()
    shard.world.run_until(lambda: ahead.cluster.myself.is_voter, TIMEOUT_MS)
    assert shard.has_all_acknowledged(ahead)


def test_replica_that_cannot_win_leaves_the_votes_to_its_sibling_before_the_restarted_primary_stops_waiting():
    """Liveness rule: A replica that has a sibling does not stand against a running primary while too few voters answer
    it. Otherwise it binds the votes that a sibling needs, until both copy a restarted primary's older data.
    """
    shard = Shard(replicas=2, shards=4, sync_eligible=False)
    separate(shard, shard.replica, shard.primary)
    assert any(shard.write(shard.primary) for _ in range(10))
    shard.primary.kill()
    shard.world.network.heal()
    separate(shard, shard.siblings[0], shard.replica, *shard.voters[:2])
    shard.primary.start()
    shard.world.run_until(lambda: shard.replica.cluster.myself.is_voter, max_wait_ms(TIMEOUT_MS) + 2 * TIMEOUT_MS)
    assert shard.replica.writes


@pytest.mark.parametrize("has_heard_from_sibling", [True, False])
def test_replica_that_loses_its_restarted_primary_no_longer_counts_on_its_vote(has_heard_from_sibling):
    shard = Shard(replicas=2, shards=4, sync_eligible=False)
    ahead = shard.siblings[0]
    if not has_heard_from_sibling:
        ahead.kill()
        separate(shard, ahead, shard.replica)
        ahead.start()
        shard.world.run(TIMEOUT_MS + 100)
    separate(shard, shard.replica, shard.primary)
    assert any(shard.write(shard.primary) for _ in range(10))
    shard.primary.kill()
    shard.world.network.heal()
    separate(shard, ahead, shard.replica, shard.voters[0])
    shard.primary.start()
    shard.world.run_until(lambda: ahead.cluster.election.is_named, TIMEOUT_MS)
    separate(shard, ahead, shard.primary)
    shard.world.run_until(lambda: shard.replica.cluster.myself.is_voter, 5 * TIMEOUT_MS)
    assert shard.replica.writes


def test_delay_of_a_replica_with_less_data_starts_only_when_it_reaches_the_voters_again():
    shard = Shard(replicas=2, shards=2, sync_eligible=False)
    ahead = shard.siblings[0]
    separate(shard, shard.replica, shard.primary)
    assert all(shard.write(shard.primary, 50) for _ in range(5))
    shard.primary.kill()
    shard.world.network.heal()
    shard.isolate(shard.primary, shard.replica, ahead)
    shard.world.run(TIMEOUT_MS * 3 // 2)
    shard.primary.start()
    shard.world.run(2500)
    shard.world.network.heal()
    separate(shard, ahead, *shard.others)
    shard.world.run(300)
    shard.world.network.heal()
    shard.world.run_until(lambda: ahead.cluster.myself.is_voter, 2 * TIMEOUT_MS)
    assert shard.has_all_acknowledged(ahead)


def refuse_connections_to_primary(shard, monkeypatch, hosts):
    """Close the connections from `hosts` to the primary, and refuse new ones. Its own connections go on working."""
    world, connect = shard.world, shard.world.connect

    def connect_unless_refused(source, effect):
        connect(source, replace(effect, bus_port=1) if source in hosts and effect.ip == shard.primary.ip else effect)

    monkeypatch.setattr(world, "connect", connect_unless_refused)
    for host in hosts:
        host.cluster.gossip.drop_link(host.cluster.members[shard.primary.id].link)


@BOTH_MODES
@pytest.mark.parametrize("spares_replica", [False, True])
def test_replica_replaces_a_primary_that_accepts_no_connections(sync, spares_replica, monkeypatch):
    """Liveness rule: A voter that denies a vote because of a lease stops renewing it, unless the primary still answers
    (`gossip/inbound.py`). Otherwise a primary that accepts no connections is never replaced.
    """
    shard = Shard(sync_eligible=sync)
    refuse_connections_to_primary(shard, monkeypatch, shard.others + [shard.replica] * (not spares_replica))
    check_that_replica_takes_over(shard, 8)


@BOTH_MODES
def test_replica_replaces_a_failed_primary_that_answers_briefly_and_then_accepts_no_connections(sync, monkeypatch):
    """Liveness rule: see `test_replica_replaces_a_primary_that_accepts_no_connections`."""
    shard = Shard(sync_eligible=sync)
    views = [voter.cluster.members[shard.primary.id] for voter in shard.voters]
    shard.configure(shard.replica, replica_no_failover=True)
    separate(shard, shard.primary, *shard.voters)
    shard.world.run_until(lambda: all(view.is_failed for view in views), 3 * TIMEOUT_MS)
    shard.world.network.heal()
    shard.world.run_until(lambda: all(view.acked_ping_ms >= view.fail_since_ms for view in views), 2 * TIMEOUT_MS)
    assert all(view.is_failed for view in views)
    refuse_connections_to_primary(shard, monkeypatch, [*shard.others, shard.replica])
    shard.configure(shard.replica, replica_no_failover=False)
    check_that_replica_takes_over(shard, 8)


def test_primary_that_accepts_connections_again_before_the_next_election_gets_its_lease_back(monkeypatch):
    shard = Shard(sync_eligible=False)
    refuse_connections_to_primary(shard, monkeypatch, shard.others)
    shard.world.run_until(lambda: not shard.primary.cluster.ok, 4 * TIMEOUT_MS)
    shard.replica.kill()
    monkeypatch.undo()
    shard.world.run_until(lambda: shard.write(shard.primary), 2 * TIMEOUT_MS)


def test_primary_that_is_isolated_together_with_its_replica_keeps_its_role():
    shard = Shard(sync_eligible=False)
    shard.isolate(shard.primary, shard.replica)
    shard.world.run(10 * TIMEOUT_MS)
    shard.world.network.heal()
    shard.world.run_until(shard.world.has_converged, 5 * TIMEOUT_MS)
    assert shard.primary.cluster.myself.is_voter and shard.write(shard.primary)


def test_failed_primary_that_reaches_a_majority_again_stops_no_other_shard():
    """Liveness rule: A failed primary that a majority reaches again counts as failed nowhere (`gossip/detector.py`).
    Otherwise one node that cannot reach it keeps its own slots down.
    """
    shard = Shard(sync_eligible=False)
    shard.replica.kill()
    shard.isolate(shard.primary)
    shard.world.run(2 * TIMEOUT_MS)
    shard.world.network.heal()
    separate(shard, shard.primary, shard.voters[0])
    shard.world.run_until(lambda: all(host.cluster.ok for host in (shard.primary, *shard.voters)), 3 * TIMEOUT_MS)


@BOTH_MODES
def test_primary_learns_of_a_successor_that_it_cannot_reach(sync):
    """Liveness rule: A voter that is down is sent the claims of the primaries that it cannot reach (`claims.py`).
    Otherwise it stays down after a failover that it has missed.
    """
    shard = Shard(shards=5, sync_eligible=sync)
    bystander = shard.voters[0]
    separate(shard, bystander, shard.replica)
    shard.primary.kill()
    check_that_replica_takes_over(shard, 4)
    shard.world.run_until(lambda: bystander.cluster.ok, 2 * TIMEOUT_MS)
    assert bystander.cluster.members[shard.replica.id].is_voter


def test_primary_that_reaches_few_others_learns_of_a_successor_from_one_update_per_ping(monkeypatch):
    shard = Shard(shards=7, sync_eligible=False)
    bystander, send_updates, counts = shard.voters[0], claims._send_updates, set()

    def count_owners(core, sender, epoch, claimed, link):
        if sender.id == bystander.id and not epoch:
            counts.add(sum(bool(core.slotmap.bits(node) & claimed) for node in core.slotmap.owners()))
        send_updates(core, sender, epoch, claimed, link)

    monkeypatch.setattr(claims, "_send_updates", count_owners)
    separate(shard, bystander, shard.replica, *shard.voters[1:3])
    shard.primary.kill()
    check_that_replica_takes_over(shard, 4)
    shard.world.run_until(lambda: bystander.cluster.ok, 2 * TIMEOUT_MS)
    assert counts == {1}


def test_primary_without_a_majority_votes_while_its_replicas_follow_it():
    shard = Shard(sync_eligible=False)
    separate(shard, *shard.voters)
    shard.replica.pause()
    shard.primary.kill()
    shard.world.run(3 * TIMEOUT_MS)
    shard.replica.resume()
    check_that_replica_takes_over(shard, 4)


def test_replica_that_missed_its_primarys_epoch_is_elected():
    """Liveness rule: A replica that has missed its primary's config epoch is sent an UPDATE (`claims.py`). Otherwise
    every voter refuses its outdated claim.
    """
    shard = Shard(sync_eligible=False)
    separate(shard, shard.replica, shard.primary, *shard.others)
    previous_epoch = shard.primary.cluster.myself.config_epoch
    effects = shard.primary.cluster.operations.bump_epoch(shard.primary.now_ms)
    epoch = shard.primary.cluster.myself.config_epoch
    is_bumped = epoch > previous_epoch
    shard.primary.apply_effects(effects)
    shard.world.run_until(lambda: all(v.cluster.members[shard.primary.id].config_epoch == epoch for v in shard.voters), 2000)
    shard.primary.kill()
    shard.world.network.heal()
    assert is_bumped and shard.replica.cluster.myself.primary.config_epoch < epoch
    check_that_replica_takes_over(shard, 2)


def test_primary_logs_no_stall_while_its_replica_confirms_each_write():
    shard = Shard(sync_eligible=False)
    separate(shard, shard.primary, *shard.voters)
    assert all(shard.write(shard.primary, 50) for _ in range(30))
    assert not [line for line in shard.primary.logs if line.startswith("Writes")]
