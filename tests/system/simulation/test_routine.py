"""The shortcuts of `cluster/routine.py` give the same effects and the same state as full steps."""

import re
from functools import partial
from unittest.mock import patch

import pytest
from msgspec import Struct
from msgspec.structs import astuple, replace

from hashslot.cluster import routine
from hashslot.gossip.machine import Gossip
from hashslot.gossip.messages import BusHeader
from tests.support.disabling import returning
from tests.system.simulation.fault_nodes import SLOTS, FaultRunNode
from tests.system.simulation.fault_schedule import run
from tests.system.simulation.shards import TIMEOUT_MS, Shard, move_slots

CACHES = {"routine", "step_count", "_cached_header", "_header_cache_key"}


def describe_state(cluster) -> str:
    """Return the plain attributes of the state machine, its bus, its members and its links."""
    parts = [cluster, cluster.gossip, cluster.outbox, cluster.slotmap]
    values = [value for part in parts for name, value in vars(part).items() if name not in CACHES]
    plain = [cluster.votes, cluster.outbox.sent, cluster.outbox.received]
    plain += [value for value in values if isinstance(value, Struct)]
    plain += [hash(value) for value in values if isinstance(value, int)]
    for each in (*cluster.members.values(), *cluster.gossip.links.values()):
        plain += [hash(value) if isinstance(value, BusHeader) else value for value in astuple(each)]
    return re.sub(r" at 0x\w+", "", repr(plain))


def record_steps(play, *, with_states: bool) -> tuple[list[tuple], int]:
    """Return the steps of all nodes during `play()`, and how many of them left their node in a routine."""
    steps, in_routine, apply_effects = [], [], FaultRunNode.apply_effects

    def record(node, effects, cause=None):
        cluster = node.cluster
        limits = (
            cluster.serves_until_ms,
            cluster.reply_deadline_ms,
            cluster.next_confirmation_request_ms,
            cluster.idle_until_ms,
        )
        steps.append((node.name, node.now_ms, cause, list(effects), limits, with_states and describe_state(cluster)))
        in_routine.append(cluster.routine is not None)
        apply_effects(node, effects, cause)

    with patch.object(FaultRunNode, "apply_effects", record):
        play()
    return steps, sum(in_routine)


def check_equivalence(play, *, with_states: bool = True) -> None:
    steps, routine_count = record_steps(play, with_states=with_states)
    with returning(routine, "can_begin", False):
        full_steps, full_routine_count = record_steps(play, with_states=with_states)
    assert routine_count and not full_routine_count
    for step, full_step in zip(steps, full_steps, strict=True):
        assert step == full_step


def start_routine(is_synchronous: bool) -> Shard:
    shard = Shard(sync_eligible=is_synchronous)
    shard.world.run(TIMEOUT_MS)
    return shard


def suspend(shard: Shard, host, duration_ms: int) -> None:
    host.pause()
    shard.world.run(duration_ms)
    host.resume()


def reconfigure(host, **settings) -> None:
    host.apply_effects(host.cluster.reconfigure(replace(host.cluster.settings, **settings), host.now_ms))


def run_operation(host, name: str, *args) -> None:
    host.apply_effects(getattr(host.cluster.operations, name)(*args, host.now_ms))


def make_replica_electable_again(shard: Shard) -> None:
    """Let a routine begin in which writes need no confirmation, and then end that exemption."""
    reconfigure(shard.replica, replica_no_failover=True)
    shard.world.run(TIMEOUT_MS)
    assert shard.primary.cluster.next_confirmation_request_ms is None
    reconfigure(shard.replica, replica_no_failover=False)


DISTURBANCES = {
    "writes": lambda shard: [shard.write(shard.primary) for _ in range(5)],
    "unacknowledged write": lambda shard: shard.drop_replica(),
    "short suspension": lambda shard: suspend(shard, shard.primary, TIMEOUT_MS // 4),
    "long suspension": lambda shard: suspend(shard, shard.primary, TIMEOUT_MS),
    "clock jump": lambda shard: setattr(shard.primary.cluster.gossip, "wall_ahead_ms", TIMEOUT_MS),
    "partition": lambda shard: shard.isolate(shard.primary),
    "failover": lambda shard: shard.fail_over(shard.replica),
    "handover": lambda shard: move_slots(shard.primary, shard.voters[0], [(0, 0)]),
    "hostname": lambda shard: reconfigure(shard.replica, announce_hostname="renamed"),
    "timeout": lambda shard: reconfigure(shard.voters[0], node_timeout_ms=TIMEOUT_MS // 2),
    "synchronous mode": lambda shard: reconfigure(shard.primary, sync_eligible=True),
    "electable replica": make_replica_electable_again,
    "FORGET": lambda shard: run_operation(shard.voters[0], "forget", shard.replica.cluster.myself.id),
    "DELSLOTS": lambda shard: run_operation(shard.voters[0], "del_slots", [SLOTS[0]]),
}


@pytest.mark.parametrize("is_synchronous", [False, True])
@pytest.mark.parametrize("name", DISTURBANCES)
def test_states_and_effects_are_those_of_full_steps(name: str, is_synchronous: bool) -> None:
    def play() -> None:
        shard = start_routine(is_synchronous)
        DISTURBANCES[name](shard)
        shard.world.run(3 * TIMEOUT_MS // 2)

    check_equivalence(play)


@pytest.mark.parametrize(("seed", "shape"), [(0, "3x2"), (1, "3x2"), (0, "sync-3x2")])
def test_effects_under_random_faults_are_those_of_full_steps(seed: int, shape: str) -> None:
    check_equivalence(partial(run, seed, shape), with_states=False)


@pytest.mark.parametrize("is_synchronous", [False, True])
@pytest.mark.parametrize("name", ["writes", "failover", "handover", "hostname"])
def test_only_gossip_needs_full_steps_once_the_cluster_has_settled(name: str, is_synchronous: bool) -> None:
    shard = start_routine(is_synchronous)
    DISTURBANCES[name](shard)
    shard.world.run(4 * TIMEOUT_MS)
    before = [host.cluster.routine for host in shard.world.hosts]
    with patch.object(Gossip, "step", autospec=True, side_effect=Gossip.step) as step:
        for _ in range(10):
            assert shard.write(shard.world.owner_of(SLOTS[0]), TIMEOUT_MS // 10)
    assert all(before) and before == [host.cluster.routine for host in shard.world.hosts]
    assert step.call_count <= 4 * len(before)  # Each node asks for gossip once, and that member's ping may cross it.
