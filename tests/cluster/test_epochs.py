"""Epochs that a node takes without an election."""

from random import Random

import pytest
from msgspec.structs import replace

from hashslot.cluster import epochs
from hashslot.cluster.machine import ClusterMachine
from hashslot.gossip.messages import NodeFlag
from tests.support.fakes.machines import (
    ME,
    NOW,
    SETTINGS,
    B,
    C,
    D,
    E,
    FakeCluster,
    bump_epoch,
    header,
    make_saved_state,
    primary,
)


@pytest.mark.parametrize("known", [3, 4, 5, 6, 7, 8, 1000])
def test_no_two_members_and_no_election_take_the_same_epoch(known: int) -> None:
    states = [
        make_saved_state(
            *(primary(node, 1, NodeFlag.MYSELF if node == own else NodeFlag.NONE) for node in (ME, B, C, D)), epoch=known
        )
        for own in (ME, B, C, D)
    ]
    clusters = [
        ClusterMachine.from_saved(
            replace(state, nodes=tuple(replace(item, slots=header(item.id, 1).slots) for item in state.nodes)),
            SETTINGS,
            Random(1),
            now_ms=NOW,
        )
        for state in states
    ]
    taken = [epochs.next_own_epoch(cluster) for cluster in clusters] + [epochs.next_election_epoch(clusters[0])]
    assert len(set(taken)) == len(clusters) + 1 and len({epochs.next_election_epoch(cluster) for cluster in clusters}) == 1
    assert known < min(taken) and max(taken[:-1]) <= known + 5
    assert max(taken[:-1]) < taken[-1] < known + 10, "an election outranks any epoch that a node may have just taken"


def test_single_node_bumps_its_epoch_by_one_like_redis() -> None:
    cluster = ClusterMachine(SETTINGS, Random(1), now_ms=NOW)
    assert bump_epoch(cluster, NOW)[:2] == (True, 1)


@pytest.mark.parametrize(("silent", "is_bumped"), [((), True), ((B, C, E), True), ((B, C, D, E), False)])
def test_primary_without_a_lease_takes_an_epoch_only_while_its_replica_follows_it(silent, is_bumped) -> None:
    fake = FakeCluster()
    fake.run(2 * SETTINGS.node_timeout_ms, silent=silent)
    assert bump_epoch(fake.cluster, fake.now_ms)[0] is is_bumped
