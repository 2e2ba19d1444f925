"""Describe each shard's load in the cluster as it is and at other sizes, before and after balancing. No I/O."""

from collections.abc import Sequence

from hashslot.gossip.ids import NodeId
from hashslot.placement.move_list import format_commands, list_moved_slots
from hashslot.placement.moves import Move, MoveError, SlotsByNode
from hashslot.placement.slot_loads import MEMORY, METRIC_NOUNS, SlotLoads
from hashslot.plan.reports.report import BalancedLayout, ShardLayout, ShardLoad
from hashslot.plan.totals.key_table import METRICS
from hashslot.plan.totals.layouts import (
    apply_resize,
    compute_busiest_to_mean,
    divide_evenly,
    name_shards,
    plan_even_load,
    plan_resize,
)


class ShardLayouts:
    """The layouts of one workload.

    Attributes:
        slots: For each number of shards, their slots. They are even ranges or, if the slots' present owners are known, the
            result of `hashslot cluster rebalance`.
    """

    def __init__(self, loads: SlotLoads, metric: str, shards: Sequence[int], max_bytes: float | None) -> None:
        """Prepare the layouts for each number of `shards`, which balance `metric` with at most `max_bytes` on a shard."""
        self._loads, self._metric, self._max_bytes = loads, metric, max_bytes
        self.slots = list(map(self._divide_slots, shards))

    def _divide_slots(self, shards: int) -> SlotsByNode:
        """Return the slots of each of that many `shards`, which all have the same number."""
        now = self._loads.slots
        if not now:
            return divide_evenly(shards)
        names = name_shards(now, shards)
        return apply_resize(now, plan_resize(now, names), names)

    def describe_current(self) -> ShardLayout | None:
        """Return the layout of the cluster as it is, or None if no source has named the slots' owners."""
        return self._describe(self._loads.slots, None) if self._loads.slots else None

    def describe_sizes(self) -> list[ShardLayout]:
        """Return the layout for each number of shards, with what moves from the cluster or else from the previous one."""
        previous = [None, *self.slots]
        return [
            self._describe(slots, self._loads.slots or before) for slots, before in zip(self.slots, previous, strict=False)
        ]

    def _describe(self, slots: SlotsByNode, previous: SlotsByNode | None) -> ShardLayout:
        """Return the load of the shards that have `slots`, and what moves if `previous` is resized to them."""
        return ShardLayout(
            shards=len(slots),
            busiest_to_mean=compute_busiest_to_mean(slots, self._loads.get_costs(self._metric)),
            per_shard=list(map(self._sum_slots, slots.values())),
            moved=None if previous is None else self._sum_moves(plan_resize(previous, list(slots))),
            balanced=self._balance(slots),
            nodes=list(slots),
            fullest_to_mean=compute_busiest_to_mean(slots, self._loads.get_costs(MEMORY)),
        )

    def _balance(self, slots: SlotsByNode) -> BalancedLayout:
        """Return the load of the shards in `slots` after balancing, which starts from the cluster if there is one."""
        loads, metric, names = self._loads, self._metric, list(slots)
        before = loads.slots or slots
        problem = ""
        try:
            moves = self._plan_moves(before, names)
        except MoveError as error:
            before, moves, problem = slots, [], str(error)
        after = apply_resize(before, moves, names)
        commands = format_commands(moves, before, names, by_load=True)
        return BalancedLayout(
            busiest_to_mean=compute_busiest_to_mean(after, loads.get_costs(metric)),
            per_shard=list(map(self._sum_slots, after.values())),
            moved=self._sum_moves(moves),
            moves=None if problem else list_moved_slots(loads, metric, moves, commands),
            problem=problem,
        )

    def _plan_moves(self, slots: SlotsByNode, names: Sequence[NodeId]) -> list[Move]:
        """Return the moves after which the nodes in `names` share the load of `slots` evenly.

        Raises: MoveError if the sources have only a part of the load, or a node would have too much data.
        """
        if self._loads.is_partial(self._metric):
            raise MoveError(f"the sources have only a part of the {METRIC_NOUNS[self._metric]}")
        return plan_even_load(self._loads, self._metric, slots, names, self._max_bytes)

    def _sum_slots(self, slots: Sequence[int]) -> ShardLoad:
        """Return the number of `slots`, and their total requests, bytes, keys and memory."""
        return ShardLoad(len(slots), *(round(self._loads.sum_slots(metric, slots)) for metric in METRICS))

    def _sum_moves(self, moves: Sequence[Move]) -> ShardLoad:
        """Return the totals of the slots in `moves`."""
        return self._sum_slots([slot for move in moves for slot in move.slots])
