"""The list of voters, while shards come and go. `test_rules.py` checks that each safety test fails without its rule."""

from collections.abc import Callable
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from hashslot.cluster.events import ClusterError
from hashslot.cluster.failover import lease
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.cluster.ownership.setslot import SetSlotRequest, SlotAction
from hashslot.cluster.slots import SlotRange, expand_ranges
from hashslot.cluster.startup.nodes_conf import format_nodes_conf, parse_nodes_conf
from hashslot.cluster.synchronous import sync_epochs
from hashslot.cluster.synchronous.sync_state import RoundPhase, next_sync_epoch
from hashslot.cluster.voters import voter_list, voter_rounds
from hashslot.gossip.ids import random_id
from hashslot.gossip.sync_status import Ballot, ShardRecord, VoterList, VoterStatus
from tests.support.simulated.worlds import revive_nodes, start_new_nodes
from tests.system.simulation.fault_nodes import SLOTS, FaultRunNode
from tests.system.simulation.shards import LONG_MS, LONG_TIMEOUT_MS, TIMEOUT_MS, Shard, add_primaries, move_slots
from tests.system.simulation.sync_run import SyncFaultRun


def take_last_slots(host: FaultRunNode, count: int) -> list[list[SlotRange]]:
    """Return `count` ranges of one slot of `host` each, to which no client writes."""
    last = host.cluster.slotmap.ranges_of(host.id)[-1][1]
    return [[(last - index, last - index)] for index in range(count)]


def get_listed(host: FaultRunNode) -> set[str]:
    return set(host.cluster.voters.current.shards)


def name_shards(*hosts: FaultRunNode) -> set[str]:
    return {host.cluster.shard_name for host in hosts}


def find_replica(shard: Shard, primary: FaultRunNode) -> FaultRunNode:
    return next(host for host in shard.world.hosts if host.following[0] == primary.id)


def send_status(host: FaultRunNode, sender: FaultRunNode, **fields: object) -> None:
    """Give `host` the sync status of `sender`, with its list and records, and with `fields` changed."""
    status = replace(sync_epochs.build_status(sender.cluster, with_records=True, with_voters=True), **fields)
    cluster = host.cluster
    cluster.on_verified_sync_status(cluster.members[sender.id], sender.cluster.build_header(), status, host.now_ms)
    host.apply_effects(cluster.operations.finish_step(host.now_ms))


# Safety ---------------------------------------------------------------------------------------------------------------


def test_shards_that_join_during_a_partition_create_no_second_majority() -> None:
    """Safety rule: Majorities are counted over a numbered list of shards, which only a majority of the present list
    changes. Otherwise a primary that gives slots to new shards during a partition creates a second majority.
    """
    shard = Shard(require_full_coverage=False)
    (source, other), new = shard.voters, add_primaries(shard, 2)
    shard.isolate(shard.primary, other)
    for target, ranges in zip(new, take_last_slots(source, 2), strict=True):
        move_slots(source, target, ranges)
    shard.world.run(3 * TIMEOUT_MS)
    assert shard.write(shard.primary, TIMEOUT_MS)
    assert shard.replica.cluster.myself.is_replica
    shard.world.network.heal()
    shard.world.run_until(shard.world.has_listed_the_owners, LONG_MS)
    assert len(get_listed(source)) == 5 and shard.has_all_acknowledged(shard.world.owner_of(SLOTS[0]))


def test_list_changes_by_one_shard_at_a_time(shard: Shard) -> None:
    """Safety rule: Consecutive voter lists differ by one shard. Otherwise their majorities need not overlap."""
    number, new = shard.primary.cluster.voters.current.number, add_primaries(shard, 2)
    shard.isolate(*shard.others)
    for target, ranges in zip(new, take_last_slots(shard.primary, 2), strict=True):
        move_slots(shard.primary, target, ranges)
    shard.world.network.heal()
    shard.world.run_until(shard.world.has_listed_the_owners, LONG_MS)
    assert shard.primary.cluster.voters.current.number == number + 2


def test_removal_that_only_departed_voters_have_saved_still_fences_the_replica() -> None:
    """Safety rule: A proposer takes over the sync records in its answers, and a node takes them with the list. Otherwise
    the voters that saved a replica's removal leave, and that replica is elected.
    """
    shard = Shard(shards=5, allow_replica_migration=False)
    world, leaving, staying = shard.world, shard.voters[:2], shard.voters[2:]
    unaware = [*staying, *(find_replica(shard, host) for host in staying)]
    world.network.partition({shard.primary.name}, {host.name for host in unaware})
    shard.replica.durable = shard.primary.durable = True
    shard.replica.kill()
    assert shard.write(shard.primary, TIMEOUT_MS)
    shard.primary.kill()
    world.network.heal()
    for source, target in zip(leaving, staying, strict=True):
        move_slots(source, target)
    world.run_until(lambda: all(len(get_listed(host)) == 3 for host in staying), LONG_MS)
    for host in [*(find_replica(shard, host) for host in leaving), *leaving]:
        host.kill()
    shard.replica.start()
    world.run(LONG_MS)
    assert shard.replica.cluster.myself.is_replica
    shard.primary.start()
    world.run_until(lambda: shard.primary.cluster.ok, LONG_MS)
    assert shard.write(shard.primary, TIMEOUT_MS) and shard.has_all_acknowledged(shard.primary)


def test_node_that_takes_a_list_takes_the_records_with_it(shard: Shard) -> None:
    """Safety rule: see `test_removal_that_only_departed_voters_have_saved_still_fences_the_replica`."""
    host, sender = shard.voters
    current, epoch = host.cluster.voters.current, shard.next_epoch(shard.primary)
    record = ShardRecord(shard.primary.cluster.shard_name, epoch, epoch)
    voters = VoterStatus(current.generation, current.number + 1, current.shards[1:])
    send_status(host, sender, voters=voters, records=(record,))
    assert get_listed(host) == set(current.shards[1:]) and host.cluster.sync.get_record(record.shard) == record
    assert parse_nodes_conf(format_nodes_conf(host.synced)).sync == host.synced.sync


def test_proposal_that_may_be_in_force_is_repeated_by_the_next_proposer() -> None:
    """Safety rule: A proposer repeats the latest proposal that it learns of, and a node agrees with no ballot below one
    that it has promised (`voter_rounds.py`). Otherwise two lists have one number.

    A voter learns that its proposal has a majority, and stops before it can announce the list.
    """
    shard = Shard(require_full_coverage=False)
    world, new = shard.world, add_primaries(shard, 2)
    proposer, *others = sorted([shard.primary, *shard.voters], key=lambda host: host.id)
    first, second = sorted(new, key=lambda host: host.cluster.shard_name, reverse=True)
    slots = take_last_slots(others[0], 2)
    number = proposer.cluster.voters.current.number
    with patch.object(voter_list, "may_lack_list", return_value=False):  # The list could arrive in the same millisecond.
        move_slots(others[0], first, slots[0])
        while proposer.cluster.voters.current.number == number:
            world.run(1)
    shard.isolate(proposer)
    assert all(host.cluster.voters.current.number == number for host in others)
    with patch.object(voter_rounds, "TURN_MS", TIMEOUT_MS // 2):
        move_slots(others[0], second, slots[1])
        world.run_until(lambda: len(get_listed(others[0])) == 5, LONG_MS)
    world.network.heal()
    world.run_until(lambda: len(get_listed(proposer)) == 5, LONG_MS)


def test_answer_from_a_node_that_has_promised_a_higher_ballot_does_not_count(shard: Shard) -> None:
    """Safety rule: see `test_proposal_that_may_be_in_force_is_repeated_by_the_next_proposer`."""
    rival, host = sorted(shard.voters, key=lambda voter: voter.id)  # It is not the turn of `host` to propose.
    current, low = host.cluster.voters.current, next_sync_epoch(0, shard.primary.id, is_synchronous=False)
    high = next_sync_epoch(low, rival.id, is_synchronous=False)
    proposal = VoterList(current.generation, current.number + 1, current.shards[1:])
    send_status(host, rival, voters=VoterStatus(current.generation, current.number, ballot=Ballot(high)))
    send_status(
        host, shard.primary, voters=VoterStatus(current.generation, current.number, ballot=Ballot(low, low, proposal))
    )
    assert parse_nodes_conf(format_nodes_conf(host.synced)).sync.ballot == host.cluster.voters.ballot
    proposer = shard.primary.cluster
    proposer.voters.phase, proposer.voters.asked = RoundPhase.CONFIRMATION, low
    proposer.voters.ballot = Ballot(low, low, proposal)
    send_status(shard.primary, host)
    assert proposer.voters.current == current


def test_answer_under_a_newer_list_renews_no_lease(shard: Shard) -> None:
    """Safety rule: An answer from a node with a newer list renews no lease. Otherwise an outdated majority keeps a
    replaced primary serving.
    """
    cluster = shard.primary.cluster
    assert lease.expiry_ms(cluster) > shard.primary.now_ms
    cluster.lease.granted_ms = 0
    for voter in lease.other_voters(cluster):
        header = replace(voter.verified_header, voter_list_number=cluster.voters.current.number + 1)
        cluster.gossip.record_answer(voter, header, shard.primary.now_ms)
    assert lease.has_expired(cluster, shard.primary.now_ms)


@pytest.mark.parametrize("restarts", [False, True])
def test_winner_that_has_just_taken_a_list_waits_for_the_lease_of_its_predecessor(shard: Shard, restarts: bool) -> None:
    """Safety rule: A winner that has taken a list within `T` waits out its predecessor's lease, also after a restart.
    Otherwise that lease rests on an older list, whose majority has not voted.
    """
    world, winner = shard.world, shard.replica
    shard.configure(node_timeout_ms=3 * TIMEOUT_MS)
    winner.settings = winner.cluster.settings
    new = add_primaries(shard, 1)
    shard.primary.kill(silent=True)
    move_slots(shard.voters[0], new[0], take_last_slots(shard.voters[0], 1)[0])
    world.run(2 * TIMEOUT_MS)
    winner.cluster.voters.taken_ms = winner.now_ms  # As if the list had reached it late.
    world.run_until(lambda: winner.cluster.myself.is_primary, LONG_MS)
    if restarts:
        winner.durable = True
        winner.kill()
        winner.start()
    world.run_until(lambda: bool(winner.cluster.sync.confirmed), LONG_MS)
    assert world.run_until(lambda: winner.cluster.ok, LONG_MS) >= 3 * TIMEOUT_MS - 100


def fail_over_twice(mode: FailoverMode) -> None:
    """Replace an isolated primary, and then its successor in `mode`. Check that neither serves during the first lease."""
    shard = Shard(replicas=2)
    world, first, (second,) = shard.world, shard.replica, shard.siblings
    shard.isolate(shard.primary)
    shard.fail_over(first, FailoverMode.FORCE)
    world.run_until(lambda: second.following[0] == first.id and second.cluster.replication_link.connected, TIMEOUT_MS)
    world.run(200)
    shard.fail_over(second, mode)
    world.run_until(lambda: any(host.cluster.served_slots[SLOTS[0]] for host in (first, second)), LONG_MS)
    assert lease.has_expired(shard.primary.cluster, shard.primary.now_ms)


def test_primary_that_waits_for_the_lease_of_its_predecessor_does_not_hand_over() -> None:
    """Safety rule: A primary that waits for its predecessor's lease refuses a manual failover. Otherwise its successor
    serves during that lease.
    """
    fail_over_twice(FailoverMode.DEFAULT)


def test_winner_waits_for_the_lease_that_its_predecessor_was_waiting_for() -> None:
    """Safety rule: Unless its predecessor agreed to the failover or was seen to serve, a synchronous winner also waits
    until every other node of its shard has answered as a replica or as fenced (`restarts.py`). So does a winner that
    restarts during its wait. Otherwise after two forced failovers, the second winner serves during the first primary's
    lease.
    """
    fail_over_twice(FailoverMode.FORCE)


def test_emptied_shard_votes_until_it_is_unlisted() -> None:
    """Safety rule: A shard without slots votes until it is unlisted. Until then its nodes do not migrate, and its primary
    refuses REPLICATE and RESET, as other nodes refuse to FORGET it. Otherwise two shards become one, and no majority
    remains.
    """
    shard = Shard(shards=2)
    world, (leaving,) = shard.world, shard.voters
    name, operations = leaving.cluster.shard_name, leaving.cluster.operations
    with patch.object(voter_rounds, "_choose_proposal", lambda core: None):
        move_slots(leaving, shard.primary)
        world.run(2 * TIMEOUT_MS)
        assert leaving.cluster.myself.is_voter and shard.write(shard.primary)
        for refused in (
            lambda: operations.replicate(shard.primary.id, False, leaving.now_ms),
            lambda: operations.reset(False, False, leaving.now_ms),
            lambda: shard.primary.cluster.operations.forget(leaving.id, shard.primary.now_ms),
        ):
            with pytest.raises(ClusterError, match="no longer votes"):
                refused()
    world.run_until(lambda: len(shard.primary.cluster.myself.replicas) == 3, LONG_MS)
    assert name not in get_listed(shard.primary) and shard.write(shard.primary, TIMEOUT_MS)


def test_used_node_does_not_impose_the_list_of_another_cluster(shard: Shard) -> None:
    """Safety rule: A voter list of another generation is taken only from a shard with slots, and only if it names one.
    Otherwise a node that was used before imposes the voters of another cluster.
    """
    listed, used = get_listed(shard.primary), shard.replica
    used.cluster.voters.current = VoterList(2**60, 99, (random_id(shard.world.random),))
    used.apply_effects(used.cluster.operations.save_config(used.now_ms))
    shard.world.run(2 * TIMEOUT_MS)
    assert all(get_listed(host) == listed for host in shard.world.hosts) and shard.write(shard.primary)


def miss_changes(shard: Shard, away: FaultRunNode, make_changes: Callable[[], None]) -> None:
    """Stop `away` during `make_changes`, and let it suspect all other nodes before it hears of the changes."""
    away.durable = True
    away.kill()
    shard.world.run(2 * TIMEOUT_MS)
    make_changes()
    shard.isolate(away)
    away.start()
    shard.world.run(2 * TIMEOUT_MS)
    shard.world.network.heal()
    shard.world.run(3 * TIMEOUT_MS)


def forget_nodes(host: FaultRunNode, *forgotten: FaultRunNode) -> None:
    for each in forgotten:
        host.apply_effects(host.cluster.operations.forget(each.id, host.now_ms))
    host.world.run(TIMEOUT_MS)


def test_forgetting_a_spare_node_gives_up_no_shard_that_has_not_been_met() -> None:
    """Safety rule: FORGET gives up only the shard of the forgotten node. Otherwise a voter that has yet to meet new
    shards unlists them without agreement.
    """
    shard = Shard(require_full_coverage=False, allow_replica_migration=False)
    world, away, (spare,) = shard.world, shard.voters[0], add_primaries(shard, 1)
    generation = away.cluster.voters.current.generation
    for host in (spare, find_replica(shard, away)):
        host.kill()

    def grow_and_forget() -> None:
        new = start_new_nodes(world, 2)
        world.meet([shard.primary, *new])
        world.run(4 * TIMEOUT_MS)
        for target, ranges in zip(new, take_last_slots(shard.primary, 2), strict=True):
            move_slots(shard.primary, target, ranges)
        world.run_until(lambda: len(get_listed(shard.primary)) == 5, LONG_MS)
        forget_nodes(shard.primary, spare)

    with patch.object(voter_list, "_has_other_node_a_majority", return_value=False):
        miss_changes(shard, away, grow_and_forget)
    assert away.cluster.voters.current.generation == generation and len(get_listed(away)) == 5


def test_shard_whose_known_nodes_are_forgotten_stays_listed_while_another_node_has_a_majority() -> None:
    """Safety rule: No shard is unlisted without agreement while a working node with the same list has a majority.
    Otherwise a voter that returns from a partition unlists a shard whose nodes have been replaced.

    All nodes of a shard are replaced, so a voter that has missed that sees the shard disappear.
    """
    shard = Shard(shards=5, require_full_coverage=False, allow_replica_migration=False)
    world, (away, other, *_) = shard.world, shard.voters
    before = away.cluster.voters.current
    find_replica(shard, away).kill()

    def replace_nodes() -> None:
        (new,) = start_new_nodes(world, 1)
        world.meet([shard.primary, new])
        world.run(4 * TIMEOUT_MS)
        shard.replica.kill()
        new.apply_effects(new.cluster.operations.replicate(shard.primary.id, False, new.now_ms))
        world.run(4 * TIMEOUT_MS)
        shard.fail_over(new)
        world.run_until(lambda: new.cluster.myself.is_primary and new.cluster.ok, LONG_MS)
        shard.primary.kill()
        forget_nodes(other, shard.primary, shard.replica)

    miss_changes(shard, away, replace_nodes)
    assert away.cluster.voters.current == before


# Progress -------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("delay_ms", [(200, 300), (300, 900)])
def test_voters_agree_on_a_list_although_a_round_takes_longer_than_a_turn(delay_ms: tuple[int, int]) -> None:
    """Liveness rule: A voter waits twice as long after each round that it loses, up to a limit (`voter_rounds.py`).
    Otherwise on slow disks or networks, the voters keep outbidding each other, and the list never changes.
    """
    world = SyncFaultRun(1)
    world.settings["node_timeout_ms"] = LONG_TIMEOUT_MS
    world.network.faults.delay_ms = delay_ms
    world.start_planned_cluster(10, 1)
    world.run_until(world.has_listed_the_owners, 4 * LONG_TIMEOUT_MS)


def test_list_follows_the_owners_and_every_shard_fails_over() -> None:
    """Liveness rule: The voter list follows the owners, but makes no change that would leave it without a working
    majority. Otherwise removing an emptied shard stops a cluster in which another has failed.

    One shard becomes three, and then one again.
    """
    shard = Shard(shards=1)
    world, new = shard.world, add_primaries(shard, 2)
    for target, ranges in zip(new, take_last_slots(shard.primary, 2), strict=True):
        move_slots(shard.primary, target, ranges)
        assert world.run_until(world.has_listed_the_owners, TIMEOUT_MS) < 500 and shard.write(shard.primary)
    world.run(TIMEOUT_MS)
    shard.primary.kill(silent=True)
    world.run(TIMEOUT_MS + 800)
    assert shard.write(shard.replica)
    shard.primary.start()
    world.run_until(world.are_all_replicas_in_sync, LONG_MS)
    for source in new:
        move_slots(source, shard.replica)
        assert world.run_until(world.has_listed_the_owners, TIMEOUT_MS) < 500 and shard.write(shard.replica)
    world.run_until(world.are_all_replicas_in_sync, LONG_MS)
    shard.fail_over(shard.primary)
    world.run(TIMEOUT_MS)
    assert shard.write(shard.primary) and shard.has_all_acknowledged(shard.primary)


def test_growing_and_shrinking_never_take_the_cluster_down(shard: Shard) -> None:
    new = add_primaries(shard, 2)
    for host in shard.world.hosts:
        host.logs.clear()
    for target, ranges in zip(new, take_last_slots(shard.primary, 2), strict=True):
        move_slots(shard.primary, target, ranges)
    for source in (*shard.voters, *new):
        shard.world.run(300)
        move_slots(source, shard.primary)
    shard.world.run_until(shard.world.has_listed_the_owners, TIMEOUT_MS)
    assert not any("Cluster state changed: fail" in line for host in shard.world.hosts for line in host.logs)


def test_new_primary_serves_as_soon_as_it_has_met_the_listed_shards(shard: Shard) -> None:
    world, (new,) = shard.world, start_new_nodes(shard.world, 1)
    world.network.partition({new.name}, {host.name for host in shard.others})
    world.meet([shard.primary, new])
    world.run_until(lambda: bool(get_listed(new)), LONG_MS)
    world.run(200)
    world.network.heal()
    world.run_until(lambda: len(new.cluster.list_voters()) == 3 and new.cluster.slotmap.owner_count == 3, LONG_MS)
    assert world.run_until(lambda: new.cluster.ok, LONG_MS) < TIMEOUT_MS // 4


def test_list_follows_shards_that_join_while_a_whole_shard_is_down() -> None:
    """Liveness rule: A voter that has unassigned slots takes the listed shards that it has never met for their owners.
    Otherwise shards that join while another is down disagree about the owners, and the list stops changing.
    """
    shard = Shard(require_full_coverage=False)
    world, (source, lost) = shard.world, shard.voters
    for host in (find_replica(shard, lost), lost):
        host.kill()
    world.run(3 * TIMEOUT_MS)
    new = start_new_nodes(world, 4)
    world.meet([source, *new])
    world.run(LONG_MS)
    for target, ranges in zip(new, take_last_slots(source, 4), strict=True):
        move_slots(source, target, ranges)
        world.run(2 * TIMEOUT_MS)
    assert all(get_listed(host) == name_shards(shard.primary, source, lost, *new) for host in world.list_running_nodes())
    assert shard.write(shard.primary)


def test_emptied_shard_stays_while_the_others_need_its_vote() -> None:
    """Liveness rule: see `test_list_follows_the_owners_and_every_shard_fails_over`."""
    shard = Shard(require_full_coverage=False)
    leaving, failed = shard.voters
    for host in (find_replica(shard, failed), failed):
        host.durable = True
        host.kill()
    shard.world.run(2 * TIMEOUT_MS)
    move_slots(leaving, shard.primary)
    shard.world.run(3 * TIMEOUT_MS)
    assert leaving.cluster.myself.is_voter and shard.write(shard.primary)
    failed.start()  # Ahead of its replica, which could otherwise be elected.
    shard.world.run(TIMEOUT_MS // 4)
    revive_nodes(shard.world, shard.world.hosts)
    shard.world.run_until(lambda: leaving.following[0] == shard.primary.id, LONG_MS)


@pytest.mark.parametrize("remedy", ["forget", "add_slots", "takeover"])
def test_operator_recovers_from_the_loss_of_most_shards(remedy: str) -> None:
    """Liveness rule: Without a working majority, FORGET of a whole shard and ADDSLOTS or SETSLOT NODE of its slots unlist
    it, and TAKEOVER lists the owners. Otherwise a cluster that has lost most of its shards for good cannot be repaired.
    """
    shard = Shard(require_full_coverage=False)
    host, cluster = shard.primary, shard.primary.cluster
    slots = [slot for voter in shard.voters for slot in expand_ranges(cluster.slotmap.ranges_of(voter.id))]
    shard.world.overridden.update(slots)
    for lost in shard.others:
        lost.kill()
    shard.world.run(3 * TIMEOUT_MS)
    assert not cluster.ok
    if remedy == "forget":
        for lost in shard.others:
            host.apply_effects(cluster.operations.forget(lost.id, host.now_ms))
    else:
        host.apply_effects(cluster.operations.del_slots(slots, host.now_ms))
    if remedy == "add_slots":
        host.apply_effects(cluster.operations.add_slots(slots, host.now_ms))
    if remedy == "takeover":
        shard.world.run(3 * TIMEOUT_MS)
        assert not cluster.ok and any("too few of the voting shards" in line and "TAKEOVER" in line for line in host.logs)
        shard.fail_over(host, FailoverMode.TAKEOVER)
    shard.world.run(3 * TIMEOUT_MS)
    assert shard.write(host) and get_listed(host) == get_listed(shard.replica) == name_shards(host)


@pytest.mark.parametrize("wait_ms", [0, 3 * TIMEOUT_MS], ids=["unsuspected", "suspected"])
@pytest.mark.parametrize("command", ["addslots", "setslot"])
def test_survivors_recover_after_they_have_shared_the_slots_of_lost_shards(command: str, wait_ms: int) -> None:
    """Liveness rule: see `test_operator_recovers_from_the_loss_of_most_shards`.

    No survivor takes the last slot of a shard in its own view, because it has yet to hear of the other's slots.
    """
    shard = Shard(shards=5, require_full_coverage=False)
    world, survivors, lost = shard.world, [shard.primary, shard.voters[0]], shard.voters[1:]
    kept = [take_last_slots(host, 2) for host in lost]
    for host, ranges in zip(lost, kept, strict=True):
        first = host.cluster.slotmap.ranges_of(host.id)[0][0]
        move_slots(host, shard.primary, [(first, ranges[-1][0][0] - 1)])
    world.run(TIMEOUT_MS)
    for host in lost:
        find_replica(shard, host).kill()
        host.kill()
    world.run(wait_ms)
    for index, host in enumerate(survivors):
        operations, slots = host.cluster.operations, [ranges[index][0][0] for ranges in kept]
        world.overridden.update(slots)
        if command == "addslots":
            host.apply_effects(operations.del_slots(slots, host.now_ms))
            host.apply_effects(operations.add_slots(slots, host.now_ms))
            host.apply_effects(operations.bump_epoch(host.now_ms))
        for slot in slots if command == "setslot" else ():
            host.apply_effects(operations.set_slot(SetSlotRequest(slot, SlotAction.NODE, host.id), False, host.now_ms))
    world.run(5 * TIMEOUT_MS)
    assert all(get_listed(host) == name_shards(*survivors) for host in survivors) and shard.write(shard.primary)


def test_owners_vote_while_a_node_knows_no_list(shard: Shard) -> None:
    """Compatibility rule: The owners vote while a voting shard has a node that knows no list, or no shard is synchronous.
    Otherwise nodes count different majorities for ever.
    """

    def restart_replica(*, behaves_like_redis):
        shard.replica.kill()
        shard.replica.behaves_like_redis = behaves_like_redis
        revive_nodes(shard.world, [shard.replica])

    others = [host for host in shard.world.hosts if host is not shard.replica]
    restart_replica(behaves_like_redis=True)
    shard.world.run(2 * TIMEOUT_MS)
    number = shard.primary.cluster.voters.current.number
    shard.world.run(2 * TIMEOUT_MS)
    assert not any(map(get_listed, others)) and shard.write(shard.primary)
    assert shard.primary.cluster.voters.current.number == number
    restart_replica(behaves_like_redis=False)
    shard.world.run_until(shard.world.has_listed_the_owners, 2 * TIMEOUT_MS)


def test_owners_vote_while_no_shard_is_synchronous(shard: Shard) -> None:
    """Compatibility rule: see `test_owners_vote_while_a_node_knows_no_list`."""
    shard.configure(sync_eligible=False)
    shard.world.run_until(lambda: not any(map(get_listed, shard.world.hosts)), 2 * TIMEOUT_MS)
    assert shard.write(shard.primary)
    shard.configure(sync_eligible=True)
    shard.world.run_until(shard.world.has_listed_the_owners, 2 * TIMEOUT_MS)


def test_unfinished_first_list_of_departed_shards_is_replaced(shard: Shard) -> None:
    shard.configure(sync_eligible=False)
    shard.world.run(2 * TIMEOUT_MS)
    state, number = shard.primary.cluster.voters, next_sync_epoch(0, shard.primary.id, is_synchronous=False)
    departed = tuple(sorted([shard.primary.cluster.shard_name, *(random_id(shard.world.random) for _ in range(2))]))
    state.ballot = Ballot(number, number, voter_list.create_generation(shard.primary.cluster, departed))
    assert not voter_list.must_stay(shard.primary.cluster, departed[0])
    shard.configure(sync_eligible=True)
    shard.world.run_until(shard.world.has_listed_the_owners, 2 * TIMEOUT_MS)


def test_node_without_a_list_does_not_replace_one_whose_shards_have_just_been_emptied(shard: Shard) -> None:
    cluster = shard.primary.cluster
    cluster.voters.current = replace(cluster.voters.current, shards=(random_id(shard.world.random),))
    assert not voter_list.should_take(cluster, VoterList(), cluster.shard_name)


def test_unchanged_list_is_not_sent_again(shard: Shard) -> None:
    shard.world.run(2 * TIMEOUT_MS)
    cluster = shard.primary.cluster
    statuses = [cluster.build_sync_status(member, with_reminder=False) for member in cluster.gossip.members.others()]
    assert all(status.voters.shards is None and not status.records for status in statuses)
    assert not cluster.voters.taken_ms
