"""The slots and load of a real cluster, and the effect of plans on them. Performs I/O: sockets and files.

The planners and the cluster's client are imported on first use, because they take as long to load as the whole simulator.
"""

from collections.abc import Iterable, Sequence
from copy import copy
from pathlib import Path
from typing import TYPE_CHECKING

from hashslot.gossip.ids import NodeId
from hashslot.plan.options import MAX_SHARDS
from hashslot.simulation.values import ScenarioError

if TYPE_CHECKING:
    from hashslot.placement.moves import Move, SlotsByNode


class SlotLayout:
    """The slots of each primary, and the load of each slot. The methods return new layouts, and change no cluster.

    Args:
        source: The address or URL of any node, a file that `save` has written, or a source of `hashslot plan`.

    Attributes:
        is_cluster: Whether the source names the slots' owners. Otherwise one node, "standalone", has all slots.
        metric: What counts as load. It is CPU time if the cluster counts that, the requests of a log, the memory of a
            data set, or else keys.
        moved_slots: The slots that moved in the `rebalance` or `resize` that returned this layout.
        commands: The `hashslot cluster` command lines that carry out that step, if the source is a cluster.

    Raises: ScenarioError if the source cannot be read or understood.

    Example:
        layout = simulate.SlotLayout("127.0.0.1:7000").rebalance(by_load=True)
        print(max(layout.shares.values()), layout.commands)
    """

    def __init__(self, source: str | Path) -> None:
        """Read the slots and their loads from the file or the running server that `source` names."""
        from hashslot.simulation.slot_loads import STANDALONE, fetch_slot_loads, read_slot_loads

        self._loads = read_slot_loads(Path(source)) if Path(source).exists() else fetch_slot_loads(str(source))
        self._slots: SlotsByNode = self._loads.slots
        self.is_cluster: bool = STANDALONE not in self._slots
        self.metric: str = self._loads.choose_default_metric()
        self.moved_slots: list[int] = []
        self.commands: list[str] = []

    @property
    def shares(self) -> dict[str, float]:
        """Each node's fraction of the whole load, by its name."""
        costs = self._get_costs()
        total = sum(costs) or 1
        return {node: sum(costs[slot] for slot in owned) / total for node, owned in self._slots.items()}

    @property
    def moved_keys(self) -> int:
        """The number of keys in `moved_slots`."""
        from hashslot.admin.balancing.load_sampler import KEY_COUNT

        key_counts = self._loads.costs.get(KEY_COUNT) or self._get_costs()
        return sum(key_counts[slot] for slot in self.moved_slots)

    def save(self, path: str | Path) -> None:
        """Write the slots and loads, as they were read from the source, to a JSON file.

        Raises: ScenarioError if the file cannot be written.
        """
        from hashslot.simulation.slot_loads import save_slot_loads

        save_slot_loads(Path(path), self._loads)

    def measure_by(self, metric: str) -> SlotLayout:
        """Return this layout with another `metric`: "cpu", "requests", "memory", "keys" or one of CLUSTER SLOT-STATS.

        An empty string selects the default.

        Raises: ScenarioError if the source does not have that metric.
        """
        from hashslot.simulation.slot_plans import choose_metric

        layout = copy(self)
        layout.metric = choose_metric(self._loads, metric)
        return layout

    def rebalance(self, *, add: Iterable[str] = (), by_load: bool = False) -> SlotLayout:
        """Return the layout after `hashslot cluster rebalance`, with new nodes of the names in `add`.

        It evens out the numbers of slots or, with `by_load`, the load.
        """
        from hashslot.simulation.slot_plans import plan_balancing

        names = [*self._slots, *map(NodeId, add)]
        slots = {node: self._slots.get(node, []) for node in names}
        moves = plan_balancing(slots, self._get_costs() if by_load else None)
        return self._apply(moves, self._slots, names, by_load)

    def resize(self, shards: int, *, by_load: bool = False) -> SlotLayout:
        """Return the layout after nodes are added or removed to reach `shards` shards, and the slots are evened out.

        With `by_load`, the load is evened out. If the source is no cluster, this starts from even slot ranges.

        Raises: ScenarioError if `shards` is out of range.
        """
        from hashslot.plan.totals.layouts import divide_evenly
        from hashslot.simulation.slot_plans import plan_resizing

        if not 1 <= shards <= MAX_SHARDS:
            raise ScenarioError(f"shards must be between 1 and {MAX_SHARDS:,}.")
        before = self._slots if self.is_cluster else divide_evenly(shards)
        names = _name_shards(before, shards)
        moves = plan_resizing(before, names, self._get_costs() if by_load else None)
        return self._apply(moves, before, names, by_load)

    def _get_costs(self) -> list[int]:
        """Return the load of each slot."""
        return self._loads.costs[self.metric]

    def _apply(self, moves: Sequence[Move], before: SlotsByNode, names: Sequence[NodeId], by_load: bool) -> SlotLayout:
        """Return the layout of the nodes in `names`, after `moves` have changed the slots `before`."""
        from hashslot.plan.totals.layouts import apply_moves
        from hashslot.simulation.slot_plans import format_commands

        after = apply_moves(before, moves)
        layout = copy(self)
        layout._slots = {node: after.get(node, []) for node in names}
        layout.moved_slots = [slot for move in moves for slot in move.slots]
        layout.commands = format_commands(moves, before, names, by_load=by_load) if self.is_cluster else []
        return layout


def _name_shards(slots: SlotsByNode, count: int) -> list[NodeId]:
    """Return `count` names: first those of the nodes that own `slots`, and then unused ones from "new1" on."""
    names = [node for node, owned in slots.items() if owned]
    unused = (NodeId(f"new{number}") for number in range(1, count + 1))
    names += [name for name in unused if name not in names]
    return names[:count]
