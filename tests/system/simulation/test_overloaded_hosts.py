"""Failover also works on overloaded machines, where processes run briefly and then freeze for longer."""

import pytest

from hashslot.simulation.nodes import SimNode
from tests.support.checked_world import CheckedWorld

T = 3000
RUNS_MS, STANDS_MS = 400, 1700


def run_in_bursts(world: CheckedWorld, host: SimNode, *, runs_ms: int = RUNS_MS, stands_ms: int = STANDS_MS) -> None:
    """Make `host` alternate between being frozen for `stands_ms` and running for `runs_ms`.

    Its input is queued meanwhile.
    """
    if host.running:
        host.pause()
        world.clock.call_later(stands_ms, lambda: resume_for_one_burst(world, host, runs_ms, stands_ms))


def resume_for_one_burst(world: CheckedWorld, host: SimNode, runs_ms: int, stands_ms: int) -> None:
    if host.running:
        host.resume()
        world.clock.call_later(runs_ms, lambda: run_in_bursts(world, host, runs_ms=runs_ms, stands_ms=stands_ms))


@pytest.mark.parametrize("overloaded", ["voters", "replica", "all"])
@pytest.mark.parametrize("seed", range(4))
def test_dead_primary_is_replaced_when_processes_run_one_tick_in_five(overloaded: str, seed: int) -> None:
    world = CheckedWorld(seed, timeout_ms=T)
    nodes = world.start_planned_cluster(6, 1)
    world.run_until(world.has_converged, 1000)
    world.run(3000)
    victim = next(node for node in nodes if node.cluster.myself.is_primary)
    promoted = next(node for node in nodes if node.following[0] == victim.id)
    assert victim.write(victim.cluster.slotmap.ranges_of(victim.id)[0][0], 1)
    world.run(500)
    slow = {
        "replica": [promoted],
        "voters": [node for node in nodes if node.cluster.myself.is_primary and node is not victim],
        "all": [node for node in nodes if node is not victim],
    }[overloaded]
    victim.kill()
    for node in slow:
        world.clock.call_later(world.random.randrange(RUNS_MS + STANDS_MS), lambda node=node: run_in_bursts(world, node))
    took_ms = world.run_until(lambda: promoted.cluster.myself.is_primary, 5 * T, "a successor")
    print(overloaded, seed, took_ms, promoted.cluster.current_epoch)
    assert promoted.writes == [1]
