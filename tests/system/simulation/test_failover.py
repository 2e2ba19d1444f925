"""Simulated failovers: which replica is promoted, how soon and with which data, and that no vote or slot is given twice."""

from itertools import pairwise

import pytest
from msgspec.structs import replace

from hashslot.cluster.events import Tick
from hashslot.cluster.failover import voting
from hashslot.cluster.failover.elections import QUICK_ATTEMPTS, attempt_timeout_ms
from hashslot.cluster.failover.failover_state import DataOrigin
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.failover.replica_migration import DELAY_MS as MIGRATION_DELAY_MS
from hashslot.cluster.failover.restarts import max_wait_ms
from hashslot.cluster.failover.voting import grace_period_ms
from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.ownership.setslot import SlotAction
from hashslot.cluster.synchronous.sync_state import INCOMPLETE_STORAGE
from hashslot.simulation.network import NetworkFaults
from hashslot.simulation.nodes import SimNode
from tests.support.checked_world import CheckedWorld
from tests.support.fakes.setslot import run_setslot
from tests.support.simulated.worlds import get_perceived_state, is_seen_by_all_as, revive_nodes
from tests.system.simulation.shards import Shard, own_slot, replicas_of

T = 2000
BAR_MS = 4500 * T // 2000
WRITES = range(50)


def start_synced_cluster(
    seed: int, count: int = 6, replicas: int = 1, **settings: object
) -> tuple[CheckedWorld, list[SimNode]]:
    """Start a cluster whose replicas are in sync, with 50 writes on every shard. `CheckedWorld` checks every vote."""
    world = CheckedWorld(seed, timeout_ms=T)
    world.settings = settings
    nodes = world.start_planned_cluster(count, replicas)
    world.run_until(world.has_converged, 1000)
    world.run(3000)
    for node in nodes:
        if node.cluster.myself.is_primary:
            assert all(node.write(own_slot(node), value) for value in WRITES)
    world.run(1000)
    return world, nodes


def wait_for_owner(world: CheckedWorld, slot: int, candidates: list[SimNode], limit_ms: int) -> tuple[SimNode, int]:
    """Run until one node of `among` serves `slot`. Return that node and the elapsed milliseconds."""
    took_ms = world.run_until(lambda: any(node.running and node.cluster.served_slots[slot] for node in candidates), limit_ms)
    (owner,) = [node for node in candidates if node.running and node.cluster.served_slots[slot]]
    return owner, took_ms


# --- automatic ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("seed", range(6))
def test_replica_replaces_a_dead_primary_which_rejoins_as_its_replica(seed: int) -> None:
    world, nodes = start_synced_cluster(2000 + seed)
    victim = nodes[seed % 3]
    slot = own_slot(victim)
    (replica,) = replicas_of(nodes, victim)
    victim.kill()
    owner, took_ms = wait_for_owner(world, slot, nodes, BAR_MS)
    assert owner is replica and owner.writes == [*WRITES]
    assert T <= took_ms <= T + 500, "failover takes one node timeout plus a few ticks"
    assert owner.write(slot, 99)
    world.run_until(world.has_converged, 2000)
    victim.start()
    world.run_until(
        lambda: victim.cluster.myself.is_replica and victim.writes == [*WRITES, 99] and world.has_converged(), 8000
    )
    assert victim.cluster.myself.primary is victim.cluster.members[replica.id]


@pytest.mark.parametrize("seed", range(4))
def test_replica_with_the_most_data_is_promoted(seed: int) -> None:
    world, nodes = start_synced_cluster(2100 + seed, count=12, replicas=3)
    victim = nodes[0]
    slot = own_slot(victim)
    replicas = replicas_of(nodes, victim)
    best = replicas[seed % 3]
    for other in replicas:
        other.lag = 0 if other is best else 1 + seed
    for value in range(100, 120):
        assert victim.write(slot, value)
    world.run(300)
    assert len({len(replica.writes) for replica in replicas}) == 2
    victim.kill()
    owner, took_ms = wait_for_owner(world, slot, nodes, BAR_MS)
    assert owner is best, "the replica with all writes wins"
    assert took_ms <= T + 500, "the replica knows its siblings' offsets, so it need not wait"
    world.run_until(lambda: len(replicas_of(nodes, best)) == 2 and world.has_converged(), 4000)


def test_equal_replicas_do_not_split_the_votes() -> None:
    for seed in range(5):
        world, nodes = start_synced_cluster(2200 + seed, count=9, replicas=2)
        victim = nodes[0]
        slot = own_slot(victim)
        first = min(replicas_of(nodes, victim), key=lambda node: node.id)
        victim.kill()
        owner, took_ms = wait_for_owner(world, slot, nodes, BAR_MS)
        assert owner is first and took_ms <= T + 500
        assert len({epoch for _, epoch in world.votes}) == 1, "one election was enough"
        CheckedWorld.instances.clear()


@pytest.mark.parametrize("seed", range(4))
def test_two_primaries_that_die_together_are_both_replaced(seed: int) -> None:
    world, nodes = start_synced_cluster(2300 + seed, count=10)
    victims = [nodes[0], nodes[1 + seed]]
    slots = [own_slot(victim) for victim in victims]
    for victim in victims:
        victim.kill()
    for slot in slots:
        wait_for_owner(world, slot, nodes, BAR_MS)
    world.run_until(world.has_converged, 3000)


def test_no_failover_without_a_majority() -> None:
    world, nodes = start_synced_cluster(2400)
    replica = replicas_of(nodes, nodes[0])[0]
    world.network.partition([replica.name, nodes[1].name], [node.name for node in nodes if node not in (replica, nodes[1])])
    world.run(10 * T)
    assert replica.cluster.myself.is_replica and replica.id not in world.votes.values()
    world.network.heal()
    world.run_until(world.has_converged, 8 * T)


def test_stale_or_no_failover_replica_is_not_promoted() -> None:
    """Data older than the validity factor blocks promotion unless the factor is 0; so does `cluster-replica-no-failover`."""
    for settings, wins in [
        ({"replica_validity_factor": 2, "repl_ping_replica_period_s": 1}, False),
        ({"replica_validity_factor": 0}, True),
        ({"replica_no_failover": True}, False),
    ]:
        world, nodes = start_synced_cluster(2500, **settings)
        victim = nodes[0]
        replica = replicas_of(nodes, victim)[0]
        world.network.partition([replica.name], [victim.name])
        world.run(4 * T)
        assert get_perceived_state(nodes[1], victim) == "ok", "only the replica cannot reach it"
        victim.kill()
        world.run(4 * T)
        assert replica.cluster.myself.is_primary is wins, settings
        CheckedWorld.instances.clear()


@pytest.mark.parametrize("factor", [10, 0])
def test_a_replica_that_never_had_data_does_not_take_over(factor: int) -> None:
    world, nodes = start_synced_cluster(2550, replica_validity_factor=factor)
    victim = nodes[0]
    replica = replicas_of(nodes, victim)[0]
    replica.kill()
    world.network.partition([replica.name], [victim.name])
    replica.start()
    world.run(1000)
    victim.kill()
    world.run(8 * T)
    assert replica.cluster.myself.is_replica
    assert any("has not yet received the data of its shard" in line for line in replica.logs)


# --- votes ----------------------------------------------------------------------------------------------------------


def start_with_lagging_replica(
    seed: int, victim_lives: bool = False
) -> tuple[CheckedWorld, list[SimNode], SimNode, SimNode, SimNode, int]:
    """Start a cluster in which a primary has two replicas, one of which has less data than the other."""
    world, nodes = start_synced_cluster(seed, count=9, replicas=2)
    victim = nodes[0]
    slot = own_slot(victim)
    behind, ahead = replicas_of(nodes, victim)
    behind.lag = 5
    for value in range(100, 120):
        assert victim.write(slot, value)
    world.run(1000)
    assert len(ahead.writes) == len(behind.writes) + 5
    return world, nodes, victim, behind, ahead, slot


def test_lagging_candidate_gets_no_vote_while_a_better_replica_is_alive() -> None:
    """This holds only while the better replica may still win. After that, losing some data beats leaving slots unserved."""
    world, nodes, victim, behind, ahead, slot = start_with_lagging_replica(2600)
    ahead.reports_stale_data = True
    victim.kill()
    world.run_until(lambda: is_seen_by_all_as(world, victim, "fail"), 2 * T)
    failed_ms = max(node.cluster.members[victim.id].fail_since_ms for node in world.list_running_nodes())
    owner, _ = wait_for_owner(world, slot, nodes, grace_period_ms(T) + QUICK_ATTEMPTS * 1000 + 3 * attempt_timeout_ms(T))
    assert owner is behind
    assert world.now_ms - failed_ms >= grace_period_ms(T) - 100
    assert any("has more data" in line for node in nodes for line in node.logs)
    world.run_until(world.has_converged, 4000)


def test_lagging_candidate_is_elected_at_once_if_the_better_replica_is_dead() -> None:
    world, nodes, victim, behind, ahead, slot = start_with_lagging_replica(2610)
    ahead.kill()
    world.run(2 * T)
    victim.kill()
    owner, took_ms = wait_for_owner(world, slot, nodes, BAR_MS)
    assert owner is behind and took_ms <= T + 500


def test_a_voter_that_crashes_remembers_its_vote() -> None:
    """Each voter is killed right after voting and restarted. `CheckedWorld` checks that it votes once per epoch."""
    for seed in range(4):
        world, nodes = start_synced_cluster(2700 + seed, count=9, replicas=2)
        victim = nodes[0]
        slot = own_slot(victim)
        voters = nodes[1:3]
        victim.kill()
        world.run_until(lambda: bool(world.votes), 3 * T)  # noqa: B023
        for voter in voters:
            voter.kill()
        world.run(500)
        for voter in voters:
            voter.start()
        wait_for_owner(world, slot, nodes, 8 * attempt_timeout_ms(T))
        epochs = sorted({epoch for _, epoch in world.votes})
        assert all(earlier < later for earlier, later in pairwise(epochs))
        CheckedWorld.instances.clear()


# --- everything at once -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("seed", range(10))
def test_every_slot_has_one_owner_after_random_faults(seed: int) -> None:
    """Crashes, pauses, partitions and loss hit during failovers. Votes, epochs and owners are checked at each step."""
    world, nodes = start_synced_cluster(3000 + seed, count=9, replicas=2)
    random = world.random
    for _ in range(15):
        world.set_network_faults(NetworkFaults(loss=random.random() * 0.1, duplication=0.1, reorder=0.2, delay_ms=(0, 50)))
        victim = nodes[random.randrange(9)]
        fault = random.randrange(3)
        if fault == 0 and victim.running:
            victim.kill()
        elif fault == 1 and victim.running and victim.paused_events is None:
            victim.pause()
        elif fault == 2:
            names = [node.name for node in nodes]
            random.shuffle(names)
            cut = 1 + random.randrange(7)
            world.network.partition(names[:cut], names[cut:])
        world.run(random.randrange(2 * T))
        revive_nodes(world, nodes, chance=0.5)
        if random.random() < 0.4:
            world.network.partitioned_pairs.clear()
    revive_nodes(world, nodes)
    world.network.heal()
    world.run_until(lambda: world.has_converged(nodes), 10 * attempt_timeout_ms(T), "agreement after healing")
    assert sum(sum(node.cluster.served_slots) for node in nodes) == 16384, "every slot is served once"


# --- manual -----------------------------------------------------------------------------------------------------------


def test_manual_failover_loses_no_write_and_pauses_writes_briefly() -> None:
    world, nodes = start_synced_cluster(2800)
    primary = nodes[0]
    slot = own_slot(primary)
    replica = replicas_of(nodes, primary)[0]
    written = [*WRITES]
    replica.apply_effects(replica.cluster.operations.failover(FailoverMode.DEFAULT, world.now_ms))
    refused_ms = 0
    for value in range(1000, 1100):
        taken = [node for node in (primary, replica) if node.write(slot, value)]
        assert len(taken) <= 1, "never two owners at once"
        if taken:
            written.append(value)
        else:
            refused_ms += 20
        world.run(20)
    assert replica.cluster.myself.is_primary and replica.writes == written
    assert refused_ms <= 500
    assert any("Manual failover requested by replica" in line for line in primary.logs)
    world.run_until(lambda: primary.cluster.myself.is_replica and world.has_converged(), 2000)
    assert not primary.paused_writes
    assert primary.writes == written


def test_importing_state_survives_a_failover_and_a_failback() -> None:
    """The original primary continues the import that its successor had."""
    world, nodes = start_synced_cluster(2805)
    target, source = [node for node in nodes if node.cluster.myself.is_primary][:2]
    replica, slot = replicas_of(nodes, target)[0], own_slot(source)
    run_setslot(target, slot, SlotAction.IMPORTING, source)
    for promoted in (replica, target):
        promoted.apply_effects(promoted.cluster.operations.failover(FailoverMode.DEFAULT, world.now_ms))
        world.run_until(lambda promoted=promoted: promoted.cluster.myself.is_primary and world.has_converged(), 2 * T)
        world.run(500)
        assert promoted.cluster.slotmap.importing == {slot: source.id}


def test_writes_resume_when_a_manual_failover_times_out() -> None:
    world, nodes = start_synced_cluster(2810, manual_failover_timeout_ms=1500)
    primary = nodes[0]
    slot = own_slot(primary)
    replica = replicas_of(nodes, primary)[0]
    replica.lag = 3
    primary.writes += [7, 7, 7]
    replica.apply_effects(replica.cluster.operations.failover(FailoverMode.DEFAULT, world.now_ms))
    world.run_until(lambda: primary.paused_writes, 500)
    assert not primary.write(slot, 1)
    world.run_until(lambda: primary.write(slot, 1), 2000)
    world.run(1000)
    assert replica.cluster.myself.is_replica
    assert any("Manual failover timed out" in line for line in replica.logs)


def test_force_works_without_the_primary_and_takeover_without_a_majority() -> None:
    world, nodes = start_synced_cluster(2820, count=7, replicas=1)
    primaries = [node for node in nodes if node.cluster.myself.is_primary]
    dead = next(node for node in primaries if replicas_of(nodes, node))
    slot, replica = own_slot(dead), replicas_of(nodes, dead)[0]
    dead.kill()
    world.run(300)
    replica.apply_effects(replica.cluster.operations.failover(FailoverMode.FORCE, world.now_ms))
    _, took_ms = wait_for_owner(world, slot, nodes, 1000)
    assert took_ms <= 200, "the primary has not been marked as failed yet"
    world.run(2000)
    other = next(node for node in primaries if node is not dead and replicas_of(nodes, node))
    promoted, slot = replicas_of(nodes, other)[0], own_slot(other)
    for node in nodes:
        if node is not promoted:
            node.kill()
    world.run(3 * T)
    promoted.apply_effects(promoted.cluster.operations.failover(FailoverMode.TAKEOVER, world.now_ms))
    assert promoted.cluster.myself.is_primary and promoted.cluster.slot_owner(slot) is promoted.cluster.myself
    for node in nodes:
        if node is not promoted:
            node.start()
    world.run_until(world.has_converged, 10 * T)
    assert {world.get_slot_owners(node) for node in nodes} == {world.get_slot_owners(promoted)}
    assert all(node.cluster.slot_owner(slot) is node.cluster.members[promoted.id] for node in nodes)


# Replica migration ----------------------------------------------------------------------------------------------------


def test_replica_migrates_to_an_orphaned_primary() -> None:
    world, nodes = start_synced_cluster(2900, count=9, replicas=2)
    orphan, donors = nodes[0], [node for node in nodes[1:] if node.cluster.myself.is_primary]
    lost = replicas_of(nodes, orphan)
    migrant = min((replica for node in donors for replica in replicas_of(nodes, node)), key=lambda node: node.id)
    for node in lost:
        node.kill()
    took_ms = world.run_until(lambda: bool(replicas_of(world.list_running_nodes(), orphan)), 3 * T + MIGRATION_DELAY_MS)
    assert took_ms >= MIGRATION_DELAY_MS
    assert replicas_of(world.list_running_nodes(), orphan) == [migrant]
    world.run_until(lambda: migrant.writes == orphan.writes, 2000)
    world.run(20_000)
    assert replicas_of(world.list_running_nodes(), orphan) == [migrant], "only one replica migrates"


@pytest.mark.parametrize("settings", [{"migration_barrier": 2}, {"allow_replica_migration": False}])
def test_no_replica_migrates_if_the_settings_forbid_it(settings: dict[str, object]) -> None:
    world, nodes = start_synced_cluster(2910, count=9, replicas=2, **settings)
    for node in replicas_of(nodes, nodes[0]):
        node.kill()
    world.run(4 * MIGRATION_DELAY_MS)
    assert not replicas_of(world.list_running_nodes(), nodes[0])


# A primary that restarts empty ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("away_ms", [0, 150, 900, 1900])
@pytest.mark.parametrize("plain", ["", "primary", "replica"])
def test_primary_that_restarts_empty_does_not_wipe_its_replica(away_ms: int, plain: str) -> None:
    """This also holds if one of the two behaves like Redis, which has no such protection."""
    world, nodes = start_synced_cluster(2950 + away_ms)
    primary = nodes[0]
    slot = own_slot(primary)
    replica = replicas_of(nodes, primary)[0]
    primary.behaves_like_redis, replica.behaves_like_redis = plain == "primary", plain == "replica"
    world.run(T)  # The others learn what kind of server it is.
    primary.kill()
    world.run(away_ms)
    primary.start()
    world.run_until(lambda: replica.cluster.served_slots[slot] == 1, 3 * T)
    assert replica.writes == [*WRITES]
    world.run_until(lambda: primary.writes == [*WRITES] and world.has_converged(), 3 * T)
    assert primary.cluster.myself.is_replica


@pytest.mark.parametrize(("primary_ms", "replica_ms", "load_ms"), [
    (0, 0, 0), (0, 300, 0), (300, 0, 0), (0, 1900, 0), (1900, 0, 0), (0, 0, 600), (0, 1000, 20_000), (0, 0, 60_000),
])  # fmt: skip
@pytest.mark.parametrize("all_restart", [False, True])
def test_empty_primary_waits_for_a_restarting_replica_to_load_its_file(
    primary_ms: int, replica_ms: int, load_ms: int, all_restart: bool
) -> None:
    """The start order does not matter, and the primary keeps waiting while the replica loads."""
    world, nodes = start_synced_cluster(2990 + primary_ms + replica_ms)
    pairs = [(node, replicas_of(nodes, node)[0]) for node in (nodes[:3] if all_restart else nodes[:1])]
    slots = [own_slot(primary) for primary, _ in pairs]
    for primary, replica in pairs:
        primary.kill()
        replica.kill()
        replica.durable, replica.load_ms = True, load_ms
    world.run(100)
    for primary, replica in pairs:
        world.clock.call_later(primary_ms, primary.start)
        world.clock.call_later(replica_ms, replica.start)
    world.run(max(primary_ms, replica_ms))
    for (primary, replica), slot in zip(pairs, slots, strict=True):
        took_ms = world.run_until(
            lambda promoted=replica, slot=slot: promoted.cluster.served_slots[slot] == 1, load_ms + 3 * T
        )  # type: ignore[misc]
        assert replica.writes == [*WRITES] and not primary.cluster.served_slots[slot]
        print(f"served again after {took_ms} ms")
    world.run_until(lambda: all(replica.writes == [*WRITES] for replica, _ in pairs) and world.has_converged(), 3 * T)
    assert all(primary.cluster.myself.is_replica for primary, _ in pairs)


def test_replica_with_an_old_file_does_not_replace_a_primary_that_has_its_data() -> None:
    """The primary restarts with all its data at the same time, so the replica requests no failover."""
    world, nodes = start_synced_cluster(2991)
    primary = nodes[0]
    slot, replica = own_slot(primary), replicas_of(nodes, primary)[0]
    replica.kill()
    replica.durable = primary.durable = True
    assert primary.write(slot, 77)
    primary.kill()
    for node in (primary, replica):
        node.start()
    world.run_until(lambda: primary.cluster.served_slots[slot] == 1 and replica.writes == [*WRITES, 77], 3 * T)


@pytest.mark.parametrize("factor", [10, 0])
def test_replica_with_an_old_file_is_promoted_only_if_the_validity_factor_is_zero(factor: int) -> None:
    world, nodes = start_synced_cluster(2993, replica_validity_factor=factor, repl_ping_replica_period_s=1)
    primary = nodes[0]
    slot, replica = own_slot(primary), replicas_of(nodes, primary)[0]
    replica.kill()
    replica.durable = True
    world.run(60_000)
    primary.kill()
    replica.start()
    world.run(5 * T)
    assert bool(replica.cluster.served_slots[slot]) is (factor == 0)
    if factor:
        assert any(f"has not synced with its primary {primary.id}" in line for line in replica.logs)


def restart_stale_node_while_the_owner_is_down(seed, stale_role):
    """Kill one node of a shard, write to the other and kill it too, then restart the first from its file."""
    world, nodes = start_synced_cluster(seed)
    slot, replica = own_slot(nodes[0]), replicas_of(nodes, nodes[0])[0]
    stale, owner = (replica, nodes[0]) if stale_role == "replica" else (nodes[0], replica)
    stale.durable = owner.durable = True
    stale.kill()
    wait_for_owner(world, slot, [owner], 3 * T)
    world.run(T)
    assert owner.write(slot, 999)
    owner.kill()
    stale.start()
    world.run(5 * T)
    assert not stale.cluster.served_slots[slot]
    return world, slot, stale, owner


@pytest.mark.parametrize("stale_role", ["replica", "former primary"])
def test_shard_waits_for_its_owner_instead_of_electing_a_node_with_an_outdated_file(stale_role):
    """Safety rule: A replica that has not synced since it started does not stand by itself. Otherwise an old file
    replaces the shard.
    """
    world, slot, stale, owner = restart_stale_node_while_the_owner_is_down(2994, stale_role)
    owner.start()
    wait_for_owner(world, slot, [owner], 5 * T)
    world.run_until(lambda: stale.writes == [*WRITES, 999], 3 * T)

    owner.kill()
    assert wait_for_owner(world, slot, [stale], 3 * T)[0].writes[-1] == 999, "it is electable once it has synced"


@pytest.mark.parametrize("stale_role", ["replica", "former primary"])
def test_node_with_an_outdated_file_takes_over_if_the_owner_returns_empty(stale_role):
    world, slot, stale, owner = restart_stale_node_while_the_owner_is_down(2996, stale_role)
    owner.durable = False
    owner.start()
    assert wait_for_owner(world, slot, [owner, stale], 5 * T)[0] is stale
    world.run_until(lambda: owner.writes == list(WRITES), 3 * T)


def test_primary_with_incomplete_files_waits_for_its_shard():
    """Safety rule: A node claims only the data that it can vouch for. If its files are incomplete, missing or shortened,
    it waits for its shard, without a time limit. Otherwise its replica returns late, and copies the incomplete data.
    """
    world, nodes = start_synced_cluster(2997)
    primary = nodes[0]
    slot, replica = own_slot(primary), replicas_of(nodes, primary)[0]
    primary.apply_effects(primary.cluster.set_storage(INCOMPLETE_STORAGE, primary.now_ms))
    replica.durable = True
    replica.kill()
    primary.kill()
    primary.start()
    world.run(10 * T)
    assert not primary.cluster.served_slots[slot]
    assert any(replica.id in line and "CLUSTER FAILOVER TAKEOVER" in line for line in primary.logs)
    replica.start()
    assert wait_for_owner(world, slot, [primary, replica], 5 * T)[0] is replica
    world.run_until(lambda: primary.writes == list(WRITES), 3 * T)


@pytest.mark.parametrize("stale_role", ["replica", "former primary"])
def test_operator_can_force_a_node_with_an_outdated_file_to_take_over(stale_role):
    world, slot, stale, _ = restart_stale_node_while_the_owner_is_down(2995, stale_role)
    assert any("run CLUSTER FAILOVER FORCE" in line for line in stale.logs)
    stale.apply_effects(stale.cluster.operations.failover(FailoverMode.FORCE, stale.now_ms))
    assert wait_for_owner(world, slot, [stale], T)[0].writes == list(WRITES)


def test_replica_with_a_file_of_another_shard_requests_no_failover() -> None:
    world, nodes = start_synced_cluster(2992)
    primary = nodes[0]
    slot, replica = own_slot(primary), replicas_of(nodes, primary)[0]
    for node in (primary, replica):
        node.kill()
    replica.durable, replica.file_shard = True, nodes[1].cluster.shard_name
    replicas_of(nodes, nodes[2])[0].pause()  # With a silent member, the primary waits for the whole boot delay.
    replica.start()
    primary.start()
    assert replica.cluster.history.origin is DataOrigin.FOREIGN
    world.run(1400)
    assert not primary.cluster.served_slots[slot] and not replica.cluster.challenge.is_open


def test_best_replica_replaces_a_primary_that_restarts_empty() -> None:
    """Safety rule: A restarted primary compares its copy with those of its whole shard, and serves no client and no
    replica until it has decided (`restarts.py`). Otherwise its replicas copy older data, which then counts as up to date.
    """
    world, _nodes, primary, behind, ahead, slot = start_with_lagging_replica(2960)
    primary.kill()
    primary.start()
    owner, _ = wait_for_owner(world, slot, [behind, ahead], 3000)
    assert owner is ahead
    behind.lag = 0
    world.run_until(lambda: primary.writes == behind.writes == ahead.writes and world.has_converged(), 3 * T)


def test_empty_primary_eventually_serves_if_no_replica_can_take_over() -> None:
    """Liveness rule: A successor has one turn of 4 `T` + 5 s. Otherwise a shard whose replica cannot win stays down."""
    world, nodes = start_synced_cluster(2970)
    primary = nodes[0]
    slot = own_slot(primary)
    replica = replicas_of(nodes, primary)[0]
    replica.reports_stale_data = True
    primary.kill()
    primary.start()
    took_ms = world.run_until(lambda: primary.cluster.served_slots[slot] == 1, max_wait_ms(T) + 2 * T)
    assert took_ms >= max_wait_ms(T) - 500
    assert primary.write(slot, 1)
    world.run_until(lambda: replica.writes == [1] and world.has_converged(), max_wait_ms(T))


def test_empty_primary_does_not_wait_for_a_no_failover_replica() -> None:
    world, nodes = start_synced_cluster(2975, replica_no_failover=True)
    primary = nodes[0]
    slot = own_slot(primary)
    primary.kill()
    primary.start()
    world.run_until(lambda: primary.cluster.served_slots[slot] == 1 and world.has_converged(), 3000)
    world.run_until(lambda: not replicas_of(nodes, primary)[0].writes, 500)


def test_full_cluster_restart_does_not_wait_for_failovers() -> None:
    """Liveness rule: A restarted primary waits only for a replica with more data. Otherwise a restart of the whole
    cluster needs an operator.
    """
    world, nodes = start_synced_cluster(2980)
    for node in nodes:
        node.kill()
    world.run(500)
    for node in nodes:
        node.start()
    world.run_until(lambda: all(any(node.cluster.served_slots) for node in nodes[:3]) and world.has_converged(), 3000)


# The invariant checks themselves --------------------------------------------------------------------------------------


def test_a_voter_that_votes_twice_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    world, nodes = start_synced_cluster(3100)
    candidate = replicas_of(nodes, nodes[0])[0]
    nodes[0].kill()
    world.run_until(lambda: bool(world.votes), 2 * T)
    voter = next(node for node in nodes if (node.name, candidate.cluster.current_epoch) in world.votes)
    member = voter.cluster.members[candidate.id]
    link = member.inbound_link or member.link
    assert link is not None
    asks_again = replace(candidate.cluster.build_header(), current_epoch=voter.cluster.last_vote_epoch)
    voting.on_vote_request(voter.cluster, member, asks_again, link, world.now_ms)
    voter.apply_effects(voter.cluster.step(Tick(), world.now_ms))
    monkeypatch.setattr(voting, "_denial_reason", lambda *_: "")
    rival = next(peer for peer in voter.cluster.members.values() if peer.is_replica and peer is not member)
    link = rival.inbound_link or rival.link
    assert link is not None
    with pytest.raises(AssertionError, match="votes once per epoch"):
        voting.on_vote_request(voter.cluster, rival, asks_again, link, world.now_ms)
    voter.cluster.last_vote_epoch = 0  # Only the simulation can catch a voter that has forgotten its vote.
    voting.on_vote_request(voter.cluster, rival, asks_again, link, world.now_ms)
    with pytest.raises(AssertionError, match="votes twice in epoch"):
        voter.apply_effects(voter.cluster.step(Tick(), world.now_ms))


def test_a_vote_that_is_not_saved_is_caught(monkeypatch: pytest.MonkeyPatch) -> None:
    saved_state = ClusterMachine.saved_state
    monkeypatch.setattr(ClusterMachine, "saved_state", lambda self: replace(saved_state(self), last_vote_epoch=0))
    world, nodes = start_synced_cluster(3110)
    nodes[0].kill()
    with pytest.raises(AssertionError, match="votes before it is saved"):
        world.run(3 * T)


@pytest.mark.parametrize("index", range(3))
def test_primary_that_bumped_its_epoch_unheard_does_not_win_its_shard_back(index: int) -> None:
    """Safety rule: An election's epoch is above any that the primary can have taken since the last one that the candidate
    knows (`epochs.py`). Otherwise a primary that failed just after BUMPEPOCH returns and wins its shard back.
    """
    shard = Shard(sync_eligible=False)
    world, (primary, other) = shard.world, [[shard.primary, *shard.voters][(index + step) % 3] for step in (0, 1)]
    (replica,) = replicas_of(world.hosts, primary)
    for _ in range(2):  # Afterwards `other` has the highest epoch, and its remainder differs with `index`.
        for host in (primary, other):
            host.apply_effects(host.cluster.operations.bump_epoch(host.now_ms))
            world.run(500)
    shard.isolate(primary)
    previous_epoch = primary.cluster.myself.config_epoch
    effects = primary.cluster.operations.bump_epoch(primary.now_ms)
    bumped = primary.cluster.myself.config_epoch > previous_epoch
    primary.apply_effects(effects)
    world.run_until(lambda: replica.cluster.myself.is_primary, 10_000)
    assert replica.cluster.myself.config_epoch > primary.cluster.myself.config_epoch
    world.network.heal()
    world.run(10_000)
    assert bumped and replica.cluster.myself.slot_count and primary.cluster.myself.is_replica
