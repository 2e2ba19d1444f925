"""Simulated atomic slot migration: either side is killed, paused or partitioned at every step while a client writes.

The real cluster state machines and migration jobs run on the simulated network. Data survives a crash, as with
`appendfsync always`, except for slots that were being imported. Afterwards every slot must have one owner that holds
every acknowledged write, and every job must have ended.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random

import pytest

from hashslot.cluster.resharding import migration
from hashslot.cluster.resharding.migration import JobAction, Stage
from hashslot.gossip.ids import random_id
from hashslot.simulation.nodes import SimNode
from tests.support.checked_world import CheckedWorld
from tests.system.simulation.migration_hosts import MigrationHost

SLOTS = (3, 4, 5, 6)
RANGES = ((3, 6),)
SETTLED_MS = 90_000


class DictMigrationHost(MigrationHost):
    """A migration host whose data is a dict: slot -> key -> value."""

    world: MigrationWorld

    def __init__(self, world: MigrationWorld, node: SimNode, others: dict[str, MigrationHost]) -> None:
        super().__init__(world, node, others)
        self.data: dict[int, dict[str, int]] = {slot: {} for slot in SLOTS}

    def kill(self) -> None:
        self.node.kill()
        self.on_process_exit()

    def restart(self, *, empty: bool = False) -> None:
        self.node.start()
        self.resume()
        own = self.node.cluster.slotmap.bits(self.node.id) | self.undecided_slots
        self.drop([slot for slot in SLOTS if empty or not own >> slot & 1])

    def write(self, slot: int, key: str, value: int) -> bool:
        """Write `key` if this node serves `slot`, and return whether the write was acknowledged."""
        cluster = self.node.cluster
        if not self.is_up or self.held[slot] or cluster.handovers.pending_bits >> slot & 1 or not cluster.served_slots[slot]:
            return False
        self.data[slot][key] = value
        self.forward_write(slot, {key: value})
        return True

    def read_slot(self, slot: int) -> dict[str, int]:
        return dict(self.data[slot])

    def put(self, slot: int, keys: dict[str, int]) -> None:
        self.data[slot].update(keys)

    def drop(self, slots: Sequence[int]) -> None:
        for slot in slots:
            self.data[slot] = {}

    def before_effect(self, effect: migration.Effect) -> bool:
        self.world.before(self, effect)
        return True

    def refresh_owners(self) -> None:
        lost, self.node.lost_slots = self.node.lost_slots, set()
        self.drop([slot for slot in lost if slot in self.data])
        super().refresh_owners()


class MigrationWorld(CheckedWorld):
    """Three primaries, between two of which slots migrate while a client writes to them."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.movers: dict[str, DictMigrationHost] = {}
        self.steps = 0
        self.at_step: tuple[int, Callable[[DictMigrationHost], None]] | None = None
        self.on_effect: tuple[JobAction, Callable[[DictMigrationHost], None]] | None = None
        self.acknowledged: dict[tuple[int, str], int] = {}
        self.written = 0
        nodes = self.start_planned_cluster(3, 0)
        others: dict[str, MigrationHost] = {}
        self.movers = {node.name: DictMigrationHost(self, node, others) for node in nodes}
        self.run_until(self.has_converged, 30_000)
        owner = nodes[0].cluster.slot_owner(SLOTS[0])
        assert owner is not None
        self.source = next(mover for mover in self.movers.values() if mover.node.id == owner.id)
        self.target = next(mover for mover in self.movers.values() if mover is not self.source)
        self._writing()
        self._ticking()

    def check(self, node: SimNode) -> None:
        super().check(node)
        if mover := self.movers.get(node.name):
            mover.refresh_owners()

    def _writing(self) -> None:
        slot, key = self.random.choice(SLOTS), f"k{self.random.randrange(20)}"
        self.written += 1
        for mover in self.random.sample([self.source, self.target], 2):
            if mover.write(slot, key, self.written):
                self.acknowledged[slot, key] = self.written
                break
        self.clock.call_later(3, self._writing)

    def _ticking(self) -> None:
        for mover in self.movers.values():
            if mover.is_up:
                mover.tick()
        self.clock.call_later(100, self._ticking)

    def before(self, mover: DictMigrationHost, effect: migration.Effect) -> None:
        """Count the job effect that is about to be applied, and inject the fault that is scheduled for it, if any."""
        if isinstance(effect, migration.JobLog):
            return
        self.steps += 1
        if self.on_effect is not None and effect is self.on_effect[0]:
            strike, self.on_effect = self.on_effect[1], None
            self.clock.call_later(0, lambda: strike(mover))
        if self.at_step is not None and self.steps == self.at_step[0]:
            self.at_step[1](mover)

    def move(self, source: DictMigrationHost, target: DictMigrationHost) -> None:
        """Start migrating the test's slots from `source` to `target`."""
        source.start_export(target, RANGES, random_id(self.random))

    def settle(self) -> DictMigrationHost:
        """Heal all faults, wait for convergence, and return the slots' single owner, checking that it has all
        acknowledged writes.
        """
        self.network.heal()
        for mover in self.movers.values():
            if not mover.node.running:
                mover.restart()
            elif mover.node.paused_events is not None:
                mover.node.resume()
        self.run_until(
            lambda: (
                self.has_converged()
                and all(job.stage in migration.FINAL_STAGES for mover in self.movers.values() for job in mover.jobs)
            ),
            SETTLED_MS,
            "agreement, and the end of all jobs",
        )
        owners = [
            mover
            for mover in self.movers.values()
            if all(mover.node.cluster.slot_owner(slot) is mover.node.cluster.myself for slot in SLOTS)
        ]
        assert len(owners) == 1, f"owners: {[mover.node.name for mover in owners]}, {self}"
        (owner,) = owners
        lost = [
            (key, value, owner.data[key[0]].get(key[1]))
            for key, value in self.acknowledged.items()
            if owner.data[key[0]].get(key[1]) != value
        ]
        assert not lost, f"{len(lost)} acknowledged writes are not at {owner.node.name}: {lost[:3]}, {self}"
        others = [mover for mover in self.movers.values() if mover is not owner and any(mover.data.values())]
        assert not others, f"{[mover.node.name for mover in others]} still have keys, {self}"
        assert not any(mover.held.total() for mover in self.movers.values()), f"writes are still paused, {self}"
        return owner


def undisturbed_steps() -> int:
    world = MigrationWorld(1)
    world.move(world.source, world.target)
    assert world.settle() is world.target
    return world.steps


STEPS = undisturbed_steps()


@pytest.mark.parametrize("seed", range(5))
def test_migration_preserves_every_acknowledged_write(seed: int) -> None:
    world = MigrationWorld(seed)
    world.run(300)
    world.move(world.source, world.target)
    before = world.written
    assert world.settle() is world.target
    assert world.written > before
    assert [job.stage for job in world.source.jobs + world.target.jobs] == [Stage.SUCCESS, Stage.SUCCESS]


def disturb(world: MigrationWorld, random: Random, fault: str, victim: DictMigrationHost) -> None:
    """Inject the fault `what` on `victim`, and undo it after a random time."""
    while_ms = random.choice([50, 400, 900, 1500, 2500, 7000, 20_000])
    other = world.source if victim is world.target else world.target
    third = next(mover for mover in world.movers.values() if mover not in (victim, other))
    if fault == "kill":
        victim.kill()
        world.clock.call_later(while_ms, lambda: victim.restart() if not victim.node.running else None)
    elif fault == "stop":
        victim.node.pause()
        world.clock.call_later(while_ms, lambda: victim.node.resume() if victim.node.paused_events is not None else None)
    elif fault == "cut":
        world.network.partitioned_pairs.add(frozenset((victim.node.name, other.node.name)))
        world.clock.call_later(while_ms, world.network.heal)
    else:
        world.network.partition([victim.node.name], [other.node.name, third.node.name])
        world.clock.call_later(while_ms, world.network.heal)


@pytest.mark.parametrize("fault", ["kill", "stop", "cut", "isolate"])
@pytest.mark.parametrize("side", ["source", "target"])
def test_migration_survives_a_fault_at_every_step(fault: str, side: str) -> None:
    for step in range(1, STEPS + 1):
        seed = step * 7 + len(fault)
        world = MigrationWorld(seed)
        random = Random(seed)
        victim = world.source if side == "source" else world.target
        world.at_step = (step, lambda mover, w=world, r=random, v=victim: disturb(w, r, fault, v))
        world.move(world.source, world.target)
        world.run(random.choice([300, 3000, 9000]))
        world.settle()
        del CheckedWorld.instances[:-1]


@pytest.mark.parametrize("seed", range(12))
def test_repeated_migrations_succeed_under_random_faults(seed: int) -> None:
    """Kills, pauses, partitions and delays hit at any time, while an operator keeps moving the slots back and forth."""
    world = MigrationWorld(seed)
    random = Random(seed)
    world.network.faults.delay_ms = (0, random.choice([3, 60, 400]))
    for _ in range(4):
        movers = [world.source, world.target]
        for mover, other in (movers, movers[::-1]):
            owns = mover.node.running and mover.node.paused_events is None and mover.node.cluster.served_slots[SLOTS[0]]
            if owns and not any(job.in_progress for job in mover.jobs):
                world.move(mover, other)
        world.run(random.randrange(50, 900))
        disturb(world, random, random.choice(["kill", "stop", "cut", "isolate"]), random.choice(movers))
        world.run(random.randrange(500, 9000))
    world.settle()


def kill_source_after_grant(seed: int) -> None:
    """Partition the target as it receives the slots, and restart the source."""
    world = MigrationWorld(seed)

    def strike(mover: DictMigrationHost) -> None:
        world.network.partition(
            [world.target.node.name], [node.name for node in world.nodes if node is not world.target.node]
        )
        world.source.kill()
        world.clock.call_later(500, world.source.restart)

    world.on_effect = (JobAction.GRANT, strike)
    world.move(world.source, world.target)
    world.run(12_000)
    world.settle()


@pytest.mark.parametrize("seed", range(3))
def test_source_remembers_its_grant_after_a_restart(seed: int) -> None:
    kill_source_after_grant(seed)
