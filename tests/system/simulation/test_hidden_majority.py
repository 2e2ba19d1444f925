"""A partition hides an election's winner from one of its voters. Only the winner's side may go on."""

from unittest.mock import patch

import pytest

from hashslot.cluster.failover import elections
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.failover.restarts import max_wait_ms
from tests.system.simulation.shards import TIMEOUT_MS, Shard

LONG_MS = 2 * max_wait_ms(TIMEOUT_MS)


class HiddenWinner(Shard):
    """The first shard's replica wins, and is partitioned with the primary `far` before it can announce that.

    Its other vote is from its own primary in a manual failover, and otherwise from the primary `near`.
    """

    def __init__(self, mode=None, *, sync=False, **settings):
        super().__init__(sync_eligible=sync, **settings)
        world, promote = self.world, elections.promote
        self.near, self.far = self.voters
        _, (self.near_replica, *_), (self.far_replica, *_) = self.list_replicas()

        def partition_and_promote(*arguments):
            world.network.heal()
            self.isolate(self.replica, self.far, self.near_replica)
            promote(*arguments)

        world.run(3 * TIMEOUT_MS)
        with patch.object(elections, "promote", partition_and_promote):
            self.isolate(self.primary if mode is None else self.near, self.far_replica, *self.siblings)
            if mode is not None:
                self.fail_over(self.replica, mode)
            world.run_until(lambda: self.replica.cluster.myself.is_voter, 3 * TIMEOUT_MS)

    def check_that_only_the_winner_serves(self):
        self.world.run(LONG_MS)
        assert not self.write(self.primary) and all(each.cluster.myself.is_replica for each in self.siblings)
        assert self.write(self.replica)
        self.world.network.heal()
        self.world.run_until(self.world.has_converged, LONG_MS)
        assert self.replica.cluster.myself.is_voter and self.has_all_acknowledged(self.replica)


@pytest.mark.parametrize(("mode", "sync"), [(None, False), (FailoverMode.FORCE, True)])
def test_voter_that_missed_an_outcome_elects_no_second_majority(mode, sync):
    """Safety rule: While its candidate could form a hidden majority, a voter votes for no other replica. Otherwise both
    sides of the partition elect primaries.
    """
    shard = HiddenWinner(mode, sync=sync)
    shard.world.run(TIMEOUT_MS // 2)
    shard.fail_over(shard.far_replica, FailoverMode.FORCE)
    shard.world.run(LONG_MS)
    assert shard.far_replica.cluster.myself.is_replica
    shard.world.network.heal()
    shard.world.run_until(shard.world.has_converged, LONG_MS)
    assert shard.write(shard.replica, TIMEOUT_MS) and shard.has_all_acknowledged(shard.replica)


@pytest.mark.parametrize("mode", [None, FailoverMode.DEFAULT, FailoverMode.FORCE])
def test_vote_keeps_binding_while_its_candidate_may_have_a_majority(mode):
    """Safety rule: A vote binds for as long as its candidate could form a majority with the silent primaries
    (`hidden_majority.py`). Otherwise the old primary serves again beside a partitioned winner.
    """
    HiddenWinner(mode, require_full_coverage=False).check_that_only_the_winner_serves()


def test_primary_that_missed_the_election_gets_no_lease_from_its_voter():
    """Safety rule: Once a candidate that could form a hidden majority is silent, its voter's PONGs carry NO_LEASE and
    renew no lease. Otherwise a primary that missed the election serves beside its own successor.
    """
    shard = HiddenWinner(FailoverMode.DEFAULT, require_full_coverage=False)
    shard.world.run_until(lambda: shard.near_replica.cluster.myself.is_voter, LONG_MS)
    assert not shard.near.cluster.ok


@pytest.mark.parametrize("mode", [None, FailoverMode.DEFAULT, FailoverMode.FORCE])
@pytest.mark.parametrize("delay_ms", [0, LONG_MS])
def test_open_vote_binds_across_a_restart_although_a_sibling_stands(mode, delay_ms):
    shard = HiddenWinner(mode, replicas=2, require_full_coverage=False)
    shard.world.run(delay_ms)
    voter = shard.near if mode is None else shard.primary
    voter.kill()
    voter.start()
    assert voter.cluster.lease.withholds_leases
    shard.check_that_only_the_winner_serves()


@pytest.mark.parametrize("mode", [None, FailoverMode.DEFAULT])
def test_forgetting_a_dead_candidate_ends_the_wait(mode):
    shard = HiddenWinner(mode, require_full_coverage=False)
    for host in (shard.replica, shard.far, shard.near_replica):
        host.kill()
    shard.world.run(LONG_MS)
    running = shard.world.list_running_nodes()
    assert sum(f"CLUSTER FORGET {shard.replica.id}" in line for host in running for line in host.logs) == 1
    for host in running:
        host.apply_effects(host.cluster.operations.forget(shard.replica.id, host.now_ms))
    shard.world.run(3 * TIMEOUT_MS)
    assert shard.write(shard.primary)


def test_extended_vote_binds_across_a_suspension():
    shard = HiddenWinner()
    shard.world.run(LONG_MS)
    old_primary = shard.near.cluster.members[shard.primary.id]
    answered_ms = old_primary.last_pong_sent_ms
    shard.near.pause()
    shard.world.run(2500)
    shard.near.resume()
    shard.world.run(TIMEOUT_MS)
    assert old_primary.last_pong_sent_ms == answered_ms


@pytest.mark.parametrize("shards", [1, 2, 3])
def test_primary_serves_again_if_only_its_candidate_has_died(shards):
    shard = Shard(shards=shards, sync_eligible=False)
    shard.fail_over(shard.replica)
    with patch.object(elections, "on_vote"):
        shard.world.run_until(lambda: len(shard.world.votes) == shards, TIMEOUT_MS)
    shard.replica.kill()
    shard.world.run(LONG_MS)
    assert shard.write(shard.primary) and not shard.primary.cluster.saved_state().votes
