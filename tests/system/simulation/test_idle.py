"""A node may skip ticks while it is idle (`cluster/idle.py`). That must not delay a failover or raise a suspicion."""

from __future__ import annotations

import pytest

from hashslot.cluster import events
from hashslot.cluster.failover.manual_failover import FailoverMode
from hashslot.simulation.nodes import SimNode
from tests.support.checked_world import CheckedWorld

TIMEOUT_MS = 15_000


@pytest.fixture
def ticks(monkeypatch):
    """Make nodes skip the ticks that they need not have, and return whether each was skipped."""
    skipped, step = [], SimNode.step

    def step_unless_idle(node, event):
        if isinstance(event, events.Tick):
            skipped.append(node.now_ms < node.cluster.idle_until_ms)
            if skipped[-1]:
                return
        step(node, event)

    monkeypatch.setattr(SimNode, "step", step_unless_idle)
    return skipped


def start(seed):
    world = CheckedWorld(seed, timeout_ms=TIMEOUT_MS)
    nodes = world.start_planned_cluster(6, 1)
    world.run(5000)
    nodes[0].writes.append(1)
    world.run(5000 + 331 * seed)
    return world, nodes[0], next(node for node in nodes if node.following[0] == nodes[0].id)


def test_healthy_cluster_skips_most_ticks_and_keeps_its_leases(ticks):
    world, _, _ = start(0)
    ticks.clear()
    for _ in range(600):
        world.run(100)
        assert all(node.cluster.ok and not node.cluster.gossip.suspects for node in world.nodes)
    assert sum(ticks) > 0.6 * len(ticks)


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_failover_is_not_late(ticks, seed, fault):
    world, primary, replica = start(seed)
    getattr(primary, fault)()
    world.run_until(
        lambda: replica.cluster.myself.is_voter, TIMEOUT_MS + (500 if fault == "kill" else TIMEOUT_MS // 8 + 500)
    )


def test_manual_failover_is_not_late(ticks):
    world, _, replica = start(0)
    replica.apply_effects(replica.cluster.operations.failover(FailoverMode.DEFAULT, replica.now_ms))
    assert world.run_until(lambda: replica.cluster.myself.is_voter, 300)
