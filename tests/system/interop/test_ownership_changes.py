"""Generated sequences of operators' commands change the owners and epochs that hashslot shows as they do on real servers."""

from collections.abc import Callable
from random import Random
from typing import NamedTuple

import pytest

from hashslot.health.observed import parse_nodes_reply
from tests.support.processes.cluster import PRIMARIES, SLOT_RANGES, Key, ProcessCluster
from tests.support.processes.polling import until
from tests.support.seeds import ORACLE_SEED

pytestmark = pytest.mark.real

SLOTS_PER_SHARD = 8
"""A race between the nodes' pings decides each slot on its own, so a step moves several."""
SETTINGS = {"cluster-require-full-coverage": "no"}


class Operator:
    """Runs procedures on a cluster of three shards. Each ends when all nodes agree again."""

    def __init__(self, nodes: ProcessCluster) -> None:
        self.nodes = nodes

    def _send(self, shard: int, *args: object) -> object:
        return self.nodes.execute(self.nodes.primary_of(shard), "CLUSTER", *args)

    def _get_id(self, shard: int) -> str:
        return self.nodes.ids[self.nodes.primary_of(shard)]

    def _take_slot(self, shard: int, slot: int) -> None:
        """Send DELSLOTS and ADDSLOTS together, so that no ping of the previous owner assigns the slot in between."""
        with self.nodes.client(self.nodes.primary_of(shard), 20) as client:
            pipeline = client.pipeline(transaction=False)
            pipeline.execute_command("CLUSTER", "DELSLOTS", slot).execute_command("CLUSTER", "ADDSLOTS", slot).execute()

    def move_key_by_key(self, slots: range, source: int, target: int) -> None:
        for slot in slots:
            self._send(target, "SETSLOT", slot, "IMPORTING", self._get_id(source))
            self._send(source, "SETSLOT", slot, "MIGRATING", self._get_id(target))
            for shard in (target, source):
                self._send(shard, "SETSLOT", slot, "NODE", self._get_id(target))

    def move_atomically(self, slots: range, source: int, target: int) -> None:
        if self.nodes.servers[0].kind == "redis8":
            self._send(target, "MIGRATION", "IMPORT", slots[0], slots[-1])
        else:
            self._send(source, "MIGRATESLOTS", "SLOTSRANGE", slots[0], slots[-1], "NODE", self._get_id(target))

    def delete_and_add(self, slots: range, source: int, target: int) -> None:
        for slot in slots:
            self._send(source, "DELSLOTS", slot)
            self._take_slot(target, slot)

    def delete_add_and_bump(self, slots: range, source: int, target: int) -> None:
        self.delete_and_add(slots, source, target)
        self._send(target, "BUMPEPOCH")

    def fail_over(self, shard: int) -> None:
        (replica,) = set(self.nodes.nodes_of(shard)) - {primary := self.nodes.primary_of(shard)}
        self.nodes.execute(replica, "CLUSTER", "FAILOVER")
        until(lambda: self.nodes.info(primary).get("master_link_status") == "up", "replaced", details=self.nodes.log_tails)

    def read_view(self, viewer: Key, primaries: list[str]) -> tuple[list[int | None], list[int]]:
        """Return the shard of each slot, and the config epoch of each of the shards' `primaries`, according to `viewer`."""
        shards = {primary: shard for shard, primary in enumerate(primaries)}
        view = parse_nodes_reply(self.nodes.execute(viewer, "CLUSTER", "NODES").decode())
        return [shards.get(owner) for owner in view.slot_owners()], [view.nodes[each].config_epoch for each in primaries]

    def until_agreed(self, owners: list[int], step: Step) -> list[int]:
        """Wait until every node shows `owners` and the same epochs, and return those."""

        def check() -> list[int]:
            primaries, epochs = [self._get_id(shard) for shard in range(PRIMARIES)], []
            for viewer in self.nodes.all:
                shown_owners, shown_epochs = self.read_view(viewer, primaries)
                wrong = {slot: shard for slot, shard in enumerate(shown_owners) if shard != owners[slot]}
                assert not wrong, f"node {viewer} shows these shards for these slots: {wrong}"
                epochs.append(shown_epochs)
            assert all(each == epochs[0] for each in epochs), epochs
            return epochs[0]

        return until(check, f"agreed on {self.nodes.servers[0].kind} after {step}", interval_s=0.1)


class Step(NamedTuple):
    """A procedure that gives `slots` of the shard `source` to `target`, after a failover there if `fails_over`."""

    move: Callable[[Operator, range, int, int], None]
    slots: range
    source: int
    target: int
    fails_over: bool


def generate_steps(random: Random) -> list[Step]:
    """Return steps in which each procedure occurs twice. Most of them move slots that have moved before."""
    moves = [Operator.move_key_by_key, Operator.move_atomically, Operator.delete_and_add, Operator.delete_add_and_bump] * 2
    owners = {range(first + 1, first + 1 + SLOTS_PER_SHARD): shard for shard, (first, _) in enumerate(SLOT_RANGES)}
    steps = []
    for move in random.sample(moves, len(moves)):
        slots = random.choice(list(owners))
        target = random.choice([shard for shard in range(PRIMARIES) if shard != owners[slots]])
        steps.append(Step(move, slots, owners[slots], target, fails_over=random.random() < 0.2))
        owners[slots] = target
    return steps


def play(nodes: ProcessCluster, steps: list[Step]) -> list[list[bool]]:
    """Take `steps`, and require the expected owners after each. Return for each step whether each shard's epoch rose."""
    operator, rises = Operator(nodes), []
    owners = [shard for shard, (first, last) in enumerate(SLOT_RANGES) for _ in range(first, last + 1)]
    for step in steps:
        if step.fails_over:
            operator.fail_over(step.source)
        before = operator.until_agreed(owners, step)
        step.move(operator, step.slots, step.source, step.target)
        owners[step.slots.start : step.slots.stop] = [step.target] * len(step.slots)
        after = operator.until_agreed(owners, step)
        rises.append([new > old for old, new in zip(before, after, strict=True)])
    return rises


@pytest.mark.parametrize("kind", ["redis8", "valkey"])
def test_owners_and_epochs_change_as_on_the_real_server(kind: str, tmp_path) -> None:
    steps, rises = generate_steps(Random(f"{ORACLE_SEED} {kind}")), {}
    for each in (kind, "hashslot"):
        (directory := tmp_path / each).mkdir()
        with ProcessCluster(directory, [each] * 6, settings=SETTINGS) as nodes:
            rises[each] = play(nodes, steps)
    assert rises["hashslot"] == rises[kind], steps
