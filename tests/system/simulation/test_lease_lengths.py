"""Leases under unequal and changing node timeouts. `test_rules.py` checks that each safety test fails without its rule."""

import pytest

from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.outage_advice import Reason
from hashslot.cluster.outages import find_outage
from tests.system.simulation.shards import LONG_TIMEOUT_MS, TIMEOUT_MS, Shard, raise_timeouts, serves


def wait_for_successor(shard: Shard, limit_ms: int) -> None:
    """Wait until the replica serves, and check that its former primary has stopped by then."""
    shard.world.run_until(lambda: serves(shard.replica), limit_ms)
    assert not serves(shard.primary)


@pytest.mark.parametrize("is_synchronous", [True, False])
def test_lease_lasts_for_the_shorter_of_two_timeouts(is_synchronous: bool) -> None:
    """Safety rule: An answer renews a lease for the shorter of the two nodes' timeouts (`lease_lengths.py`). Otherwise a
    primary with a longer timeout serves stale reads beside its successor.
    """
    shard = Shard(sync_eligible=is_synchronous)
    raise_timeouts(shard, shard.primary)
    shard.isolate(shard.primary)
    wait_for_successor(shard, 2 * TIMEOUT_MS)


@pytest.mark.parametrize("is_synchronous", [True, False])
def test_primary_with_a_longer_timeout_than_its_voters_never_loses_its_lease(is_synchronous: bool) -> None:
    """Liveness rule: A primary renews its lease at the pace of the shortest timeout. A node stops honouring a longer one
    for each primary that has lowered its own, has been replaced, or was never answered under it. Otherwise leases lapse
    between pings, or a failover waits for the old timeout.
    """
    shard = Shard(sync_eligible=is_synchronous)
    shard.configure(shard.primary, node_timeout_ms=20 * LONG_TIMEOUT_MS)
    for _ in range(300):
        shard.world.run(100)
        assert serves(shard.primary)


def test_voter_that_lowers_its_timeout_honours_the_leases_that_it_has_renewed(shard: Shard) -> None:
    """Safety rule: A node waits out the leases that it renewed under a longer timeout. In synchronous mode, it does so
    after a restart too. Otherwise a primary with a longer timeout serves stale reads beside its successor, while the
    timeout is being lowered.
    """
    raise_timeouts(shard)
    shard.isolate(shard.primary)
    shard.configure(shard.replica, *shard.others, node_timeout_ms=TIMEOUT_MS)
    wait_for_successor(shard, 2 * LONG_TIMEOUT_MS)


def test_voter_does_not_stop_honouring_a_lease_because_of_a_late_message(shard: Shard) -> None:
    """The message is from before the primary raised its timeout."""
    voter = shard.voters[0]
    raise_timeouts(shard, voter)
    shard.isolate(shard.primary)
    shard.configure(voter, node_timeout_ms=TIMEOUT_MS)
    shard.world.run(10)
    voter.cluster.members[shard.primary.id].data_received_ms = voter.now_ms
    shard.world.run(TIMEOUT_MS)
    assert voter.cluster.honoured_lease_ms == LONG_TIMEOUT_MS


def test_voter_that_restarts_with_a_lower_timeout_honours_the_leases_that_it_has_renewed(shard: Shard) -> None:
    """Safety rule: see `test_voter_that_lowers_its_timeout_honours_the_leases_that_it_has_renewed`."""
    raise_timeouts(shard)
    shard.isolate(shard.primary)
    for host in (shard.replica, *shard.others):
        host.durable = True
        host.kill(silent=True)
        host.start()
    assert shard.voters[0].cluster.settings.node_timeout_ms == TIMEOUT_MS
    wait_for_successor(shard, 2 * LONG_TIMEOUT_MS)


def test_successor_with_a_short_timeout_waits_for_the_lease_that_the_voters_have_renewed(shard: Shard) -> None:
    """Safety rule: A promoted replica waits out the longest lease that a voter honours. Otherwise it serves or votes
    during a lease that is longer than its own timeout.
    """
    raise_timeouts(shard, shard.primary, *shard.others)
    shard.isolate(shard.primary)
    shard.fail_over(shard.replica, FailoverMode.FORCE)
    wait_for_successor(shard, 2 * LONG_TIMEOUT_MS)


def test_promoted_voter_with_a_short_timeout_honours_the_leases_that_its_predecessor_has_renewed(shard: Shard) -> None:
    """Safety rule: see `test_successor_with_a_short_timeout_waits_for_the_lease_that_the_voters_have_renewed`."""
    successor = shard.list_replicas()[1][0]
    raise_timeouts(shard, *(host for host in shard.world.hosts if host is not successor))
    shard.fail_over(successor)
    shard.world.run_until(lambda: successor.cluster.myself.is_primary, TIMEOUT_MS)
    assert successor.cluster.honoured_lease_ms == LONG_TIMEOUT_MS


def test_failover_follows_the_new_timeout_as_soon_as_every_primary_has_lowered_it(shard: Shard) -> None:
    """Liveness rule: see `test_primary_with_a_longer_timeout_than_its_voters_never_loses_its_lease`."""
    raise_timeouts(shard)
    shard.configure(node_timeout_ms=TIMEOUT_MS)
    shard.world.run(TIMEOUT_MS)
    shard.primary.kill(silent=True)
    wait_for_successor(shard, TIMEOUT_MS + 800)


def test_vote_lapses_after_the_voters_own_timeout(shard: Shard) -> None:
    """Safety rule: A vote lapses after the shorter of the voter's and the candidate's timeouts. Otherwise a replica wins
    with a vote whose voter has resumed renewing the primary's lease.
    """
    raise_timeouts(shard, shard.replica)
    shard.primary.kill()
    cluster = shard.replica.cluster
    while not cluster.election.epoch:
        shard.world.run(1)
    epoch = cluster.election.epoch
    shard.replica.pause()
    shard.world.run(2 * TIMEOUT_MS)
    shard.replica.resume()
    wait_for_successor(shard, 2 * LONG_TIMEOUT_MS)
    assert cluster.myself.config_epoch > epoch


@pytest.mark.parametrize("is_synchronous", [True, False])
@pytest.mark.parametrize("is_forced", [True, False])
def test_dead_primary_does_not_keep_a_former_timeout_in_force(is_synchronous: bool, is_forced: bool) -> None:
    """Liveness rule: see `test_primary_with_a_longer_timeout_than_its_voters_never_loses_its_lease`."""
    shard = Shard(sync_eligible=is_synchronous)
    shard.voters[0].kill()
    shard.world.run(3 * TIMEOUT_MS)
    for timeout_ms in (600_000, TIMEOUT_MS):
        shard.configure(node_timeout_ms=timeout_ms)
        shard.world.run(TIMEOUT_MS)
    shard.primary.kill()
    if is_forced:
        shard.fail_over(shard.replica, FailoverMode.FORCE)
    wait_for_successor(shard, 2 * TIMEOUT_MS)


def test_takeover_ends_the_wait_for_the_lease_of_a_predecessor(shard: Shard) -> None:
    raise_timeouts(shard)
    shard.primary.kill()
    shard.fail_over(shard.replica, FailoverMode.FORCE)
    shard.world.run(TIMEOUT_MS)
    assert find_outage(shard.replica.cluster, shard.replica.now_ms).reason is Reason.PREDECESSOR
    shard.fail_over(shard.replica, FailoverMode.TAKEOVER)
    wait_for_successor(shard, 200)


@pytest.mark.parametrize("is_synchronous", [True, False])
def test_lowering_the_timeout_stops_no_healthy_primary(is_synchronous: bool) -> None:
    """Liveness rule: A primary whose lease ends because its timeout is lowered holds its clients until a majority has
    answered. Otherwise a healthy primary replies CLUSTERDOWN.
    """
    shard = Shard(sync_eligible=is_synchronous)
    for idle_ms in (1500, 3000, 5000, 20_000):
        shard.configure(node_timeout_ms=60_000)
        shard.world.run(idle_ms)
        shard.configure(node_timeout_ms=TIMEOUT_MS)
        assert shard.write(shard.primary, 300)
        shard.world.run(TIMEOUT_MS)
    assert not any("Cluster state changed: fail" in host.logs for host in shard.world.hosts)


@pytest.mark.parametrize("is_synchronous", [True, False])
def test_answer_to_a_forgotten_primary_renews_no_lease(is_synchronous: bool) -> None:
    """Safety rule: An answer to an unknown node renews no lease (`gossip/core.py`). Otherwise a forgotten primary serves
    stale reads.
    """
    shard = Shard(sync_eligible=is_synchronous)
    shard.isolate(shard.primary)
    wait_for_successor(shard, 3 * TIMEOUT_MS)
    shard.world.run(500)
    for host in (shard.replica, *shard.others):
        host.apply_effects(host.cluster.operations.forget(shard.primary.id, host.now_ms))
    shard.world.network.heal()
    shard.world.network.partition({shard.primary.name}, {shard.replica.name})
    for _ in range(100):
        shard.world.run(100)
        assert not serves(shard.primary)
    assert find_outage(shard.primary.cluster, shard.primary.now_ms).reason is Reason.FORGOTTEN
    assert shard.write(shard.replica)
