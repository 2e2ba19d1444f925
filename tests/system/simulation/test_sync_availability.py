"""Routine operations do not make a synchronous shard wait, and a shard that waits says why. On simulated time."""

from collections.abc import Callable
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from hashslot.cluster import epochs
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import ClusterError, DropSilentLink
from hashslot.cluster.failover import elections, lease, replica_migration, voting
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.synchronous import in_sync_set, replica_lag, sync_epochs, sync_waits
from hashslot.gossip.members import Member
from hashslot.gossip.sync_status import ShardRecord, SyncStage
from hashslot.simulation.network import NetworkFaults
from tests.system.simulation.fault_nodes import FaultRunNode
from tests.system.simulation.shards import TIMEOUT_MS, Shard


def is_active(host: FaultRunNode) -> bool:
    return host.cluster.ok and host.cluster.sync.stage is SyncStage.ACTIVE


def has_logged(host: FaultRunNode, *texts: str) -> bool:
    return any(all(text in line for text in texts) for line in host.logs)


def list_awaited(host: FaultRunNode) -> set[str]:
    return {member.id for member in sync_waits.list_awaited_nodes(host.cluster)}


def lose_zone(shard: Shard) -> list[FaultRunNode]:
    """Kill the last replica of each shard, wait until that is known, and return them."""
    dead = [replicas[-1] for replicas in shard.list_replicas()]
    for host in dead:
        host.kill()
    shard.world.run(2 * TIMEOUT_MS)
    return dead


# Planned failovers ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("shards", [1, 2, 3])
def test_planned_failovers_need_no_answer_from_failed_replicas(shards: int) -> None:
    """Liveness rule: A successor with its predecessor's standing answers for its shard at once. Otherwise a planned
    failover waits for a failed replica.
    """
    shard = Shard(replicas=2, shards=shards)
    lose_zone(shard)
    for successors in ([replicas[0] for replicas in shard.list_replicas()], [shard.primary, *shard.voters]):
        for host in successors:
            shard.fail_over(host)
        shard.world.run_until(lambda hosts=successors: all(map(is_active, hosts)), 3 * TIMEOUT_MS)
        assert shard.write(successors[0]) and shard.has_all_acknowledged(successors[0])
        shard.world.run(3 * TIMEOUT_MS)


@pytest.mark.parametrize("uptime_ms", [0, 3 * TIMEOUT_MS])
def test_manual_failovers_that_split_the_votes_end_before_a_lease_is_lost(uptime_ms: int) -> None:
    """Liveness rule: After manual failovers have split the votes, their replicas try again in turn, 100 ms apart.
    Otherwise two shards that fail over together lose their leases, and answer CLUSTERDOWN.
    """
    shard = Shard(shards=2)
    shard.world.run(uptime_ms)  # Later, the leases rest on pings alone.
    primaries, successors = [shard.primary, *shard.voters], [replicas[0] for replicas in shard.list_replicas()]
    with patch.object(elections, "_request_votes_when_due"):  # Both primaries agree before either replica asks for votes.
        for host in successors:
            shard.fail_over(host)
        shard.world.run(20)
    epoch = epochs.next_election_epoch(shard.primary.cluster)
    with patch.object(voting, "_denial_reason", deny_own_replica):
        requests = [host.cluster.check_lease(shard.world.now_ms) for host in successors]  # Any event makes it ask.
        for host, effects in zip(successors, requests, strict=True):
            host.apply_effects(effects)
        shard.world.run_until(lambda: all(host.cluster.last_vote_epoch == epoch for host in primaries), TIMEOUT_MS)
    shard.world.run_until(lambda: all(map(is_active, successors)), TIMEOUT_MS // lease.SUCCESSOR_WAIT_DIVISOR + 100)


@pytest.mark.parametrize("shards", [2, 3])
def test_only_one_of_two_primaries_may_vote_after_its_votes_have_ended_its_lease(shards: int) -> None:
    shard = Shard(shards=shards)
    shard.world.run(3 * TIMEOUT_MS)
    core, now_ms = shard.primary.cluster, shard.world.now_ms
    for voter in lease.other_voters(core):
        core.votes[voter.id] = voting.Vote(next(iter(voter.replicas)).id, now_ms, core.current_epoch, now_ms + TIMEOUT_MS)
        voting.block_lease(core, voter, now_ms)
    assert lease.may_have_been_replaced(core, now_ms)
    assert lease.may_vote_in_other_shards(core, now_ms) == (shards == 2)
    assert not lease.may_vote_in_other_shards(core, now_ms + TIMEOUT_MS // lease.SUCCESSOR_WAIT_DIVISOR + 1)
    voting.block_lease(core, core.myself, now_ms)
    assert not lease.may_vote_in_other_shards(core, now_ms)


def deny_own_replica(core: ClusterCore, candidate: Member, *_: object) -> str:
    return "the other request came first" if candidate.primary is core.myself else ""


def test_manual_failover_waits_for_the_removal_of_a_stalled_sibling_and_loses_no_reply() -> None:
    """Liveness rule: Until it has announced its pause, the primary of a manual failover can remove a replica from its
    set. Otherwise a stalled sibling makes the failover time out.
    """
    shard = Shard(replicas=2)
    shard.siblings[0].pause()
    assert not shard.write(shard.primary, 50)
    shard.fail_over(shard.replica)
    shard.world.run(TIMEOUT_MS)
    assert len(shard.world.acks) == 2 and shard.replica.cluster.myself.is_primary
    assert shard.write(shard.replica, TIMEOUT_MS)


def test_winner_of_a_manual_failover_holds_clients_until_it_serves(shard: Shard) -> None:
    """Liveness rule: The winner of a manual failover holds its clients for up to `T`/4, until it may serve. Otherwise
    redirected clients get CLUSTERDOWN during its first round.
    """
    shard.world.set_network_faults(NetworkFaults(delay_ms=(5, 10)))
    shard.fail_over(shard.replica)
    winner, limits = shard.replica.cluster, set()
    for _ in range(200):
        shard.world.run(1)
        if winner.myself.is_primary and not winner.ok:
            limits.add(winner.serves_until_ms)
    assert limits == {0} and is_active(shard.replica) and winner.serves_until_ms > shard.world.now_ms


def test_winner_of_a_manual_failover_holds_no_client_once_it_has_been_reset(shard: Shard) -> None:
    winner = shard.replica.cluster
    with patch.object(sync_epochs, "_may_open_round", return_value=False):
        shard.fail_over(shard.replica)
        shard.world.run_until(lambda: winner.myself.is_primary, TIMEOUT_MS)
    assert winner.serves_until_ms == 0
    winner.operations.reset(hard=False, has_keys=False, now_ms=shard.world.now_ms)
    assert not winner.ok and winner.serves_until_ms is None


def test_winner_of_a_manual_failover_holds_no_client_when_another_shard_fails(shard: Shard) -> None:
    shard.fail_over(shard.replica)
    shard.world.run_until(lambda: is_active(shard.replica), TIMEOUT_MS)
    winner = shard.replica.cluster
    other = next(owner for owner in winner.slotmap.owners() if owner != winner.myself.id)
    winner.operations.inject_failures({other}, shard.world.now_ms)
    assert not winner.ok and winner.serves_until_ms is None


def test_standing_is_passed_on_after_the_old_primary_has_restarted() -> None:
    shard = Shard(replicas=2, shards=1)
    lose_zone(shard)
    with patch.object(sync_epochs, "_may_inherit", return_value=False):
        shard.fail_over(shard.replica)
        shard.world.run_until(lambda: shard.primary.cluster.myself.is_replica, TIMEOUT_MS)
        shard.primary.kill()
        shard.world.run(100)
    shard.primary.start()
    shard.world.run_until(lambda: is_active(shard.replica), 3 * TIMEOUT_MS)


def promote_unconfirmed(shard: Shard) -> None:
    """Kill the primary, and let its replica win the election but no sync epoch."""
    shard.primary.kill()
    with patch.object(sync_epochs, "_may_open_round", return_value=False):
        shard.world.run_until(lambda: shard.replica.cluster.myself.is_primary, 3 * TIMEOUT_MS)
    shard.isolate(shard.replica)


def test_heir_keeps_the_promises_of_its_predecessor(shard: Shard) -> None:
    """Safety rule: A primary that steps down passes its standing to its successor only together with its records.
    Otherwise the successor breaks its promises.
    """
    promote_unconfirmed(shard)
    other = shard.voters[0].cluster
    promise = ShardRecord(other.shard_name, other.sync.won, shard.next_epoch(shard.voters[0], other.sync.won))
    shard.tell(shard.replica, shard.primary, heir=shard.replica.id, won=shard.primary.cluster.sync.won, records=(promise,))
    sync = shard.replica.cluster.sync
    assert sync.is_established and sync.get_record(other.shard_name) == promise


def test_standing_is_inherited_only_once_and_only_by_the_heir(shard: Shard) -> None:
    """Safety rule: Standing passes to one node, once, and only if no other primary came between. Otherwise two nodes
    answer for one shard.
    """
    promote_unconfirmed(shard)
    old, sync = shard.primary.cluster.sync, shard.replica.cluster.sync
    offer = {"won": old.won, "records": tuple(old.records.values())}
    for heir, inherits in ((shard.voters[0].id, False), (shard.replica.id, True), (shard.replica.id, False)):
        shard.tell(shard.replica, shard.primary, heir=heir, **offer)
        assert sync.is_established == inherits
        sync.is_established = False  # As if it had passed its standing on, and had been promoted again.


def test_failover_from_a_primary_without_standing_is_refused_if_the_successor_would_wait() -> None:
    """Liveness rule: A planned failover is refused if the successor would wait for failed nodes. Otherwise it stops a
    healthy shard.
    """
    shard = Shard(replicas=2, shards=1)
    (dead,) = lose_zone(shard)
    primary = shard.replica.cluster.myself.primary
    primary.sync = replace(primary.sync, is_established=False)
    with pytest.raises(ClusterError, match=f"would wait for the failed nodes {dead.id}"):
        shard.fail_over(shard.replica)
    assert shard.write(shard.primary)


def test_replica_outside_a_full_set_joins_it_for_a_planned_failover() -> None:
    """Liveness rule: The replica of a planned failover joins the set even if that is full. Otherwise writes pause, and
    the failover times out.
    """
    shard = Shard(replicas=2)
    shard.configure(target_sync_replicas=1)
    shard.world.run(1000)
    ((member, _),) = in_sync_set.list_members(shard.primary.cluster)
    (spare,) = [host for host in shard.list_replicas()[0] if host.id != member]
    shard.fail_over(spare)
    shard.world.run_until(lambda: is_active(spare), TIMEOUT_MS)
    assert shard.write(spare) and shard.has_all_acknowledged(spare) and not has_logged(spare, "TAKEOVER")


def test_failover_to_a_replica_that_is_not_eligible_pauses_no_write(shard: Shard) -> None:
    shard.configure(shard.replica, sync_eligible=False)
    member = shard.primary.cluster.members[shard.replica.id]
    for _ in range(TIMEOUT_MS):  # In small steps, to stop before the replica hears of its removal.
        if member.sync.is_eligible:
            shard.world.run(1)
    shard.fail_over(shard.replica)  # It has not been removed yet, so its primary must refuse.
    shard.world.run(500)
    assert shard.write(shard.primary) and has_logged(shard.primary, "cannot join the in-sync set")
    with pytest.raises(ClusterError, match="not in the in-sync set"):
        shard.fail_over(shard.replica)


# Replicas that lag ----------------------------------------------------------------------------------------------------


def joins_under_writes(shard: Shard, find_lag_ms: Callable[[int], int]) -> int | None:
    """Let the dropped replica return while clients write, and return its lag when the primary begins to wait for it.

    `find_lag_ms` gives the delay of an acknowledgement from the time since the return.
    """
    shard.drop_replica()
    started_ms, counted = shard.world.now_ms, shard.primary.cluster.sync.counted
    with patch.object(shard.replica, "_draw_ack_delay_ms", lambda _: find_lag_ms(shard.world.now_ms - started_ms)):
        shard.replica.resume()
        while shard.world.now_ms < started_ms + 3 * TIMEOUT_MS:
            shard.write(shard.primary, 20)
            if shard.replica.id in counted:
                return find_lag_ms(shard.world.now_ms - started_ms)
    return None


@pytest.mark.parametrize("lag_ms", [250, 400])
def test_distant_replica_joins_while_clients_write(shard: Shard, lag_ms: int) -> None:
    """Liveness rule: A replica joins the set once its lag has stopped shrinking, if that is at most half a second.
    Otherwise while clients write, a distant replica never joins, and the shard has one copy.
    """
    assert joins_under_writes(shard, lambda _: lag_ms) == lag_ms
    assert shard.write(shard.primary, TIMEOUT_MS) and shard.world.are_all_replicas_in_sync()


def test_replica_that_would_stall_every_write_does_not_join(shard: Shard) -> None:
    assert joins_under_writes(shard, lambda _: replica_lag.MAX_JOINING_LAG_MS + 200) is None


def test_replica_that_is_catching_up_is_not_waited_for_until_it_is_close(shard: Shard) -> None:
    assert joins_under_writes(shard, lambda elapsed_ms: max(1, 900 - elapsed_ms // 2)) < 200


# Turning the mode on and off ------------------------------------------------------------------------------------------


def test_mode_that_cannot_be_turned_on_yet_says_so_and_stops_no_shard() -> None:
    """Liveness rule: While failed nodes block a cluster's first sync epoch, its primaries serve asynchronously. Otherwise
    turning the mode on stops the cluster at the next failover.
    """
    shard = Shard(sync_eligible=False)
    dead = [replicas[0] for replicas in shard.list_replicas()[1:]]
    for host in dead:
        host.kill()
    shard.configure(sync_eligible=True)
    shard.world.run(2 * TIMEOUT_MS)
    assert list_awaited(shard.primary) == {host.id for host in dead}
    assert has_logged(shard.primary, "still replicates asynchronously", dead[0].id, "CLUSTER FORGET")
    shard.primary.kill()
    primaries = [shard.replica, *shard.voters]
    shard.world.run_until(lambda: all(host.cluster.myself.is_voter and host.cluster.ok for host in primaries), 10_000)
    assert shard.write(shard.replica)
    for host in dead:
        host.start()
    shard.world.run_until(lambda: all(map(is_active, primaries)), 10_000)


def test_min_sync_replicas_refuses_writes_until_the_mode_is_on() -> None:
    shard = Shard(sync_eligible=False)
    lose_zone(shard)
    shard.configure(sync_eligible=True, min_sync_replicas=1)
    assert not shard.write(shard.primary)


def test_primary_that_restarts_with_the_mode_off_passes_the_fence_first(shard: Shard) -> None:
    """Safety rule: The primary of a synchronous shard passes the fence even if its own setting is off. Otherwise it
    restarts empty, and turns the mode off.
    """
    shard.replica.pause()
    shard.primary.kill()
    shard.primary.settings = replace(shard.primary.settings, sync_eligible=False)
    shard.primary.start()
    shard.world.run(10 * TIMEOUT_MS)
    assert not shard.write(shard.primary) and has_logged(shard.primary, f"its shard waits for {shard.replica.id}")
    shard.replica.resume()
    shard.world.run_until(lambda: is_active(shard.replica), 20_000)
    assert shard.has_all_acknowledged(shard.replica)


def test_primary_that_restarts_with_its_data_warns_that_it_turns_the_mode_off(shard: Shard) -> None:
    shard.primary.durable = True
    shard.primary.kill()
    shard.primary.settings = replace(shard.primary.settings, sync_eligible=False)
    shard.primary.start()
    shard.world.run_until(lambda: shard.primary.cluster.ok, 10_000)
    assert shard.write(shard.primary) and has_logged(shard.primary, "Synchronous replication is off", "sync-eligible no")


# Shards that wait -----------------------------------------------------------------------------------------------------


def test_pending_primary_names_the_nodes_that_it_waits_for_and_takeover_ends_the_wait() -> None:
    shard = Shard(replicas=2, shards=1)
    (dead,) = lose_zone(shard)
    with patch.object(sync_epochs, "_may_inherit", return_value=False):
        shard.fail_over(shard.replica)
        shard.world.run(2 * TIMEOUT_MS)
        assert list_awaited(shard.replica) == {dead.id}
        assert has_logged(shard.replica, "serves no client", dead.id, "CLUSTER FAILOVER TAKEOVER")
        shard.fail_over(shard.replica, FailoverMode.TAKEOVER)
        shard.world.run_until(lambda: is_active(shard.replica), TIMEOUT_MS)
    assert shard.write(shard.replica) and not list_awaited(shard.replica)


def test_replica_that_was_removed_while_it_was_down_learns_that_from_other_nodes(shard: Shard) -> None:
    """Liveness rule: A replica that has lost its primary reads its shard's record from other nodes. Otherwise it stands
    for ever, and does not log why it loses.
    """
    shard.replica.durable = True
    shard.replica.kill()
    assert shard.write(shard.primary, TIMEOUT_MS)
    shard.primary.kill()
    shard.replica.start()
    shard.world.run(4 * TIMEOUT_MS)
    assert has_logged(shard.replica, "This replica is not in the in-sync set")
    assert sync_waits.get_state_name(shard.replica.cluster) == "catching-up"
    assert list_awaited(shard.replica) == {shard.primary.id}
    with pytest.raises(ClusterError, match="not in the in-sync set"):
        shard.fail_over(shard.replica, FailoverMode.FORCE)


# Dead replication links -----------------------------------------------------------------------------------------------


def record_link_checks(host: FaultRunNode) -> list[int]:
    """Return a list that gets the time in each `DropSilentLink` effect of `host`."""
    times, apply = [], host._apply_effect

    def record(effect: object) -> None:
        if isinstance(effect, DropSilentLink):
            times.append(effect.since_ms)
        apply(effect)

    host._apply_effect = record
    return times


@pytest.mark.parametrize("is_synchronous", [True, False])
def test_replica_checks_its_link_when_its_primary_fails_and_when_it_returns(is_synchronous: bool) -> None:
    """Liveness rule: A replica replaces a silent link when its primary fails, returns or has restarted
    (`primary_link.py`). Otherwise the shard has one copy until `repl-timeout`.
    """
    shard = Shard(sync_eligible=is_synchronous, replica_no_failover=True)
    checks = record_link_checks(shard.replica)
    shard.world.run(2 * TIMEOUT_MS)
    assert not checks
    shard.primary.pause()
    shard.world.run(3 * TIMEOUT_MS)
    assert len(checks) == 1
    shard.primary.resume()
    shard.world.run(4 * TIMEOUT_MS)
    assert len(checks) == 2 and checks[1] <= checks[0]


def test_replica_checks_its_link_when_its_primary_restarts_without_being_flagged(shard: Shard) -> None:
    checks = record_link_checks(shard.replica)
    shard.primary.durable = True
    shard.primary.kill()
    shard.primary.start()
    shard.world.run_until(lambda: is_active(shard.primary), 3 * TIMEOUT_MS)
    assert len(checks) == 1


@pytest.mark.parametrize("loses_its_primary", [False, True])
def test_member_migrates_to_an_orphaned_primary_only_while_its_link_is_up(loses_its_primary: bool) -> None:
    """Safety rule: A member migrates to an orphaned primary only while its link is up, and another member remains
    (`replica_migration.py`). Otherwise its full sync erases the last copy.

    Its primary and its sibling may have died just before the move, which would then erase the last copy.
    """
    shard = Shard(replicas=2)
    world, (orphans, *donors) = shard.world, shard.list_replicas()
    migrant = min(donors[0] + donors[1], key=lambda host: host.id)
    own_shard = migrant.cluster.shard_name
    for host in orphans:
        host.kill()
    world.run_until(lambda: bool(migrant.cluster.orphaned_since_ms), 5 * TIMEOUT_MS)
    world.run(replica_migration.DELAY_MS - 500)
    if loses_its_primary:
        for host in world.hosts:
            if host is not migrant and host.cluster.shard_name == own_shard:
                host.kill()
    world.run(1000)
    assert (migrant.cluster.shard_name == own_shard) == loses_its_primary
