"""Run the watch policy on simulated time, against randomly drawn requests."""

from itertools import accumulate

from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.placement import moves
from hashslot.placement.watch_policy import WatchPolicy, WatchSettings, WatchState
from tests.support.generators.skewed_loads import PRIMARIES

MOVE_S = 2.0


class ModelCluster:
    """Six primaries with a `policy`. `moves` lists the time and the number of slots of each round of moves."""

    def __init__(self, random, rate=2000, **settings):
        self.random, self.rate = random, rate
        self.settings = WatchSettings(**settings)
        self.policy = WatchPolicy(self.settings)
        self.owners = [f"n{slot * PRIMARIES // SLOT_COUNT}" for slot in range(SLOT_COUNT)]
        self.slots = self._group_slots()
        self.now_s = 0.0
        self.moves = []
        self.decisions = []

    def _group_slots(self):
        slots = {f"n{index}": [] for index in range(PRIMARIES)}
        for slot, owner in enumerate(self.owners):
            slots[owner].append(slot)
        return slots

    def run(self, load, duration_s):
        """Apply `load` for `duration_s`, and perform the moves that the policy asks for."""
        end_s, interval_s = self.now_s + duration_s, self.settings.interval_s
        slots, sums = list(load), list(accumulate(load.values()))
        while self.now_s < end_s:
            costs = [0.0] * SLOT_COUNT
            for slot in self.random.choices(slots, cum_weights=sums, k=round(self.rate * interval_s)):
                costs[slot] += 1 / interval_s
            self.now_s += interval_s
            decision = self.policy.on_sample(self.slots, costs, self.now_s)
            self.decisions.append(decision)
            if decision.state is WatchState.MOVING:
                for move in decision.plan.moves:
                    for slot in move.slots:
                        self.owners[slot] = move.target
                self.slots = self._group_slots()
                self.now_s += MOVE_S
                self.moves.append((self.now_s, len(decision.plan.slots)))
                self.policy.on_moved(len(decision.plan.slots), self.now_s)


def apply_moves(slots: dict[NodeId, list[int]], plan: list[moves.Move]) -> dict[NodeId, list[int]]:
    """Return each node's slots after `plan`, asserting that every move's source owns its slots."""
    after = {node: set(owned) for node, owned in slots.items()}
    moved: set[int] = set()
    for move in plan:
        assert move.source != move.target and move.slots
        assert not moved.intersection(move.slots), "moved twice"
        assert after[move.source].issuperset(move.slots)
        moved.update(move.slots)
        after[move.source].difference_update(move.slots)
        after[move.target].update(move.slots)
    return {node: sorted(owned) for node, owned in after.items()}
