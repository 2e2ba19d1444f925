"""The slots and load of a real cluster, and the effect of plans on them. Performs I/O: sockets and files.

The planners and the cluster's client are imported on first use, because they take as long to load as the whole simulator.
"""

from collections.abc import Iterable, Sequence
from copy import copy
from pathlib import Path
from typing import TYPE_CHECKING

from hashslot.formats.units import parse_duration, parse_size
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.plan.options import DEFAULT_MONITOR_S, MAX_SHARDS
from hashslot.simulation.values import ScenarioError

if TYPE_CHECKING:
    from hashslot.placement.move_list import MoveList
    from hashslot.placement.moves import Move, SlotsByNode

_MAX_SAMPLE_S = 86_400


def _parse_sample_s(sample: float | str) -> float:
    """Return the duration `sample` in seconds. Raises: ScenarioError if it is invalid or too long."""
    try:
        sample_s = parse_duration(str(sample), "s")
    except ValueError as error:
        raise ScenarioError(f"Invalid sample: {error}.") from None
    if sample_s > _MAX_SAMPLE_S:
        raise ScenarioError("Invalid sample: the longest is 24h.")
    return sample_s


class SlotLayout:
    """The slots of each primary, and the load of each slot. The methods return new layouts, and change no cluster.

    Args:
        source: The address or URL of any node, a file that `save` has written, or a source of `hashslot plan`.
        log: A log to take the requests from, in place of those of `source`.
        sample: How long to measure the requests and the CPU time of a running cluster, in seconds unless it has a unit.
        all_keys: Measure up to a million keys on each node, and not only a sample. Use it with `limit_memory`.

    Attributes:
        is_cluster: Whether the source names the slots' owners. Otherwise one node, "standalone", has all slots.
        metric: What counts as load. It is CPU time if the cluster counts that, the requests of a log, the memory of a
            data set, or else keys.
        moved_slots: The slots that moved in the `rebalance` or `resize` that returned this layout.
        commands: The `hashslot cluster` command lines that carry out that step. Unknown addresses are placeholders.

    Raises: ScenarioError if the source cannot be read or understood.

    Example:
        layout = simulate.SlotLayout("127.0.0.1:7000").rebalance(by_load=True)
        print(max(layout.shares.values()), layout.commands)
    """

    def __init__(
        self, source: str | Path, *, log: str | Path = "", sample: float | str = DEFAULT_MONITOR_S, all_keys: bool = False
    ) -> None:
        """Read the slots and their loads from the file or the running server that `source` names."""
        from hashslot.plan.reading.slot_statistics import STANDALONE
        from hashslot.simulation.slot_sources import choose_default_metric, read_slot_loads

        self._loads = read_slot_loads(str(source), str(log), _parse_sample_s(sample), needs_all_keys=all_keys)
        self._max_bytes: int | None = None
        self._slots: SlotsByNode = self._loads.slots or {STANDALONE: range(SLOT_COUNT)}
        self._moves: Sequence[Move] = ()
        self.is_cluster: bool = bool(self._loads.slots)
        self.metric: str = choose_default_metric(self._loads)
        self.moved_slots: list[int] = []
        self.commands: list[str] = []

    @property
    def shares(self) -> dict[str, float]:
        """Each node's fraction of the whole load, by its name.

        Raises: ScenarioError if the source has missed much of that load.
        """
        total = sum(self._require_costs()) or 1
        return {node: self._loads.sum_slots(self.metric, owned) / total for node, owned in self._slots.items()}

    @property
    def memory(self) -> dict[str, int]:
        """The bytes of each node's keys, by its name. It is empty unless the source has the memory of all slots."""
        if not self._loads.has_whole_load("memory"):
            return {}
        return {node: round(self._loads.sum_slots("memory", owned)) for node, owned in self._slots.items()}

    @property
    def notes(self) -> list[str]:
        """The metric with the period that it covers, and then what the source cannot see."""
        from hashslot.simulation.slot_sources import list_notes

        return list_notes(self._loads, self.metric)

    @property
    def moves(self) -> MoveList:
        """The `slots` in `moved_slots` with their keys and memory, and the duration, as in the report of `hashslot plan`."""
        from hashslot.placement.move_list import list_moved_slots

        return list_moved_slots(self._loads, self.metric, self._moves, self.commands)

    @property
    def moved_keys(self) -> int:
        """The number of keys in `moved_slots`."""
        return round(self._loads.sum_slots("keys", self.moved_slots))

    def describe_moves(self) -> str:
        """Return the size and the duration of the `moves` as text, after a table of their busiest slots."""
        from hashslot.placement.move_list import describe_effort, format_busiest_slots

        moves = self.moves
        return "\n".join([*format_busiest_slots(moves, self.metric), describe_effort(moves)]) if moves.slots else ""

    def save(self, path: str | Path) -> None:
        """Write the slots and loads, as they were read from the source, to a JSON file.

        Raises: ScenarioError if the file cannot be written.
        """
        from hashslot.simulation.slot_sources import save_slot_loads

        save_slot_loads(Path(path), self._loads)

    def measure_by(self, metric: str) -> SlotLayout:
        """Return this layout with another `metric`: "cpu", "requests", "memory", "keys" or one of CLUSTER SLOT-STATS.

        An empty string selects the default.

        Raises: ScenarioError if the source does not have that metric, or has missed much of it.
        """
        from hashslot.simulation.slot_sources import choose_metric

        layout = copy(self)
        layout.metric = choose_metric(self._loads, metric)
        layout._require_costs()
        return layout

    def limit_memory(self, size: int | str) -> SlotLayout:
        """Return this layout with a limit, such as "4GB", on the data that evening out the load may leave on a node.

        Raises: ScenarioError if `size` is invalid, or the source does not have the memory of all slots.
        """
        self.measure_by("memory")
        layout = copy(self)
        try:
            layout._max_bytes = parse_size(str(size))
        except ValueError as error:
            raise ScenarioError(f"Invalid limit on memory: {error}.") from None
        return layout

    def rebalance(self, *, add: Iterable[str] = (), by_load: bool = False) -> SlotLayout:
        """Return the layout after `hashslot cluster rebalance`, with new nodes of the names in `add`.

        It evens out the numbers of slots or, with `by_load`, the load.

        Raises: ScenarioError if the data does not fit within `limit_memory`.
        """
        from hashslot.placement.moves import plan_rebalance

        names = list(dict.fromkeys([*self._slots, *map(NodeId, add)]))
        if by_load:
            return self._balance(self._slots, names)
        moves = plan_rebalance({node: self._slots.get(node, []) for node in names}, {}, use_empty=True)
        return self._apply(moves, self._slots, names, by_load=False)

    def resize(self, shards: int, *, by_load: bool = False) -> SlotLayout:
        """Return the layout after nodes are added or removed to reach `shards` shards, and the slots are evened out.

        With `by_load`, the load is evened out. If the source is no cluster, this starts from even slot ranges.

        Raises: ScenarioError if `shards` is out of range, or the data does not fit within `limit_memory`.
        """
        from hashslot.plan.totals.layouts import divide_evenly, name_shards, plan_resize

        if not 1 <= shards <= MAX_SHARDS:
            raise ScenarioError(f"shards must be between 1 and {MAX_SHARDS:,}.")
        before = self._slots if self.is_cluster else divide_evenly(shards)
        names = name_shards(before, shards)
        if by_load:
            return self._balance(before, names)
        return self._apply(plan_resize(before, names), before, names, by_load=False)

    def _require_costs(self) -> Sequence[float]:
        """Return the load of each slot. Raises: ScenarioError if the source does not have it, or only a part."""
        if self.metric not in self._loads.costs or self._loads.is_partial(self.metric):
            raise ScenarioError(f"Cannot measure {self.metric}: {self._loads.explain_missing(self.metric)}.")
        return self._loads.costs[self.metric]

    def _balance(self, before: SlotsByNode, names: Sequence[NodeId]) -> SlotLayout:
        """Return the layout in which the nodes in `names` share the load of the slots `before` evenly."""
        from hashslot.placement.moves import MoveError
        from hashslot.plan.totals.layouts import plan_even_load

        self._require_costs()
        try:
            moves = plan_even_load(self._loads, self.metric, before, names, self._max_bytes)
        except MoveError as error:
            raise ScenarioError(f"{str(error)[:1].upper()}{str(error)[1:]}.") from None
        return self._apply(moves, before, names, by_load=True)

    def _apply(self, moves: Sequence[Move], before: SlotsByNode, names: Sequence[NodeId], *, by_load: bool) -> SlotLayout:
        """Return the layout of the nodes in `names`, after `moves` have changed the slots `before`."""
        from hashslot.placement.move_list import format_commands
        from hashslot.plan.totals.layouts import apply_resize

        layout = copy(self)
        layout._slots, layout._moves = apply_resize(before, moves, names), moves
        layout.moved_slots = [slot for move in moves for slot in move.slots]
        layout.commands = format_commands(moves, before, names, by_load=by_load)
        return layout
