"""The answer to "what should move?": the slots with their keys and bytes, the time that it takes, and the commands."""

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from hashslot.cluster.slots import format_range, slots_to_ranges
from hashslot.formats.quantities import format_bytes, format_count, format_seconds, format_share
from hashslot.formats.tables import format_table
from hashslot.gossip.ids import NodeId
from hashslot.placement.moves import Move, SlotsByNode
from hashslot.placement.slot_loads import KEYS, MEMORY, METRIC_NOUNS, SlotLoads

_SLOTS_SHOWN = 5


@dataclass(frozen=True, slots=True)
class MigrationSpeed:
    """The seconds that a method of migration needs for each pair of nodes, slot, key and byte, on one machine."""

    per_move_s: float
    per_slot_s: float
    per_key_s: float
    per_byte_s: float

    def estimate_duration_s(self, moves: int, slots: int, keys: float, size: float) -> float:
        """Return the time for that many `moves` between two nodes, with these totals."""
        return moves * self.per_move_s + slots * self.per_slot_s + keys * self.per_key_s + size * self.per_byte_s


ATOMIC_SPEED = MigrationSpeed(0.2, 3e-5, 2.5e-6, 3e-9)
KEY_BY_KEY_SPEED = MigrationSpeed(0.2, 1.2e-3, 1.7e-5, 8e-9)
"""docs/internals/benchmarks.md has the measurements behind both."""


@dataclass(slots=True)
class MovedSlot:
    """A `slot` that moves from `source` to `target`, with its `share` of the load, its `keys` and its `memory` in bytes."""

    slot: int
    source: str
    target: str
    share: float
    keys: int
    memory: int


@dataclass(slots=True)
class MoveList:
    """The `slots` that move, the busiest and largest first, with their total `keys` and `memory`, and the `commands`.

    `atomic_s` and `key_by_key_s` are the estimated durations with the two methods of migration. They are None if the
    sources do not have all keys, so that the slots' sizes are too low.
    """

    slots: list[MovedSlot]
    keys: int
    memory: int
    atomic_s: float | None
    key_by_key_s: float | None
    commands: list[str]


def list_moved_slots(loads: SlotLoads, metric: str, moves: Sequence[Move], commands: Sequence[str]) -> MoveList:
    """Return the slots of `moves`, with their shares of `metric`. `commands` carry them out."""
    costs, keys, sizes = map(loads.get_costs, (metric, KEYS, MEMORY))
    total = sum(costs) or 1
    slots = [
        MovedSlot(slot, move.source, move.target, round(costs[slot] / total, 6), round(keys[slot]), round(sizes[slot]))
        for move in moves
        for slot in move.slots
    ]
    total_bytes = sum(sizes) or 1
    slots.sort(key=lambda moved: (-moved.share - moved.memory / total_bytes, moved.slot))
    numbers = [moved.slot for moved in slots]
    key_count, size = round(loads.sum_slots(KEYS, numbers)), round(loads.sum_slots(MEMORY, numbers))
    has_all_keys = (bool(loads.slots) or loads.has_load(MEMORY)) and not loads.is_partial(KEYS)
    if not has_all_keys:
        return MoveList(slots, key_count, size, None, None, list(commands))
    atomic_s, key_by_key_s = (
        round(speed.estimate_duration_s(len(moves), len(slots), key_count, size), 2)
        for speed in (ATOMIC_SPEED, KEY_BY_KEY_SPEED)
    )
    return MoveList(slots, key_count, size, atomic_s, key_by_key_s, list(commands))


def format_busiest_slots(moved: MoveList, metric: str) -> Iterator[str]:
    """Yield the lines of a table of the first slots in `moved`, whose last row adds up the others."""
    noun = METRIC_NOUNS.get(metric, metric)
    headings = ["slot", "from", "to", f"share of {noun}", "keys", "memory"]
    shown, others = moved.slots[:_SLOTS_SHOWN], moved.slots[_SLOTS_SHOWN:]
    rows = [[str(each.slot), each.source, each.target, *_format_totals([each])] for each in shown]
    if others:
        rows.append([f"{len(others):,} more", "", "", *_format_totals(others)])
    if moved.atomic_s is None:
        del headings[-2:]
    elif not moved.memory:
        headings.pop()
    right = [heading for heading in headings if heading not in ("from", "to")]
    yield from format_table(headings, [row[: len(headings)] for row in rows], right=right).splitlines()


def _format_totals(slots: Sequence[MovedSlot]) -> list[str]:
    """Return the share of the load, the keys and the memory of `slots`, as cells of a table."""
    return [
        format_share(sum(each.share for each in slots)),
        f"{sum(each.keys for each in slots):,}",
        format_bytes(sum(each.memory for each in slots)),
    ]


def describe_effort(moved: MoveList) -> str:
    """Return a sentence with the totals of the `moved` slots, and the time that moving them takes."""
    if moved.atomic_s is None or moved.key_by_key_s is None:
        slots = format_count(len(moved.slots), "slot")
        return f"The size and the duration of moving {slots} are unknown without a backup or the running cluster."
    size = f" and {format_bytes(moved.memory)}" if moved.memory else ""
    return (
        f"Moving {format_count(len(moved.slots), 'slot')} with {format_count(moved.keys, 'key')}{size} takes "
        f"roughly {format_seconds(moved.atomic_s)}, or {format_seconds(moved.key_by_key_s)} key by key."
    )


def format_commands(moves: Sequence[Move], before: SlotsByNode, names: Sequence[NodeId], *, by_load: bool) -> list[str]:
    """Return the `hashslot cluster` command lines for `moves`, from the nodes `before` to those in `names`.

    A node without an address, such as "shard 2", appears as a placeholder, such as SHARD2.
    """
    entry = _format_node(names[0])
    added = [f"hashslot cluster add-node {_format_node(node)} {entry}" for node in names if node not in before]
    leaving = [node for node, owned in before.items() if owned and node not in names]
    removed = [f"hashslot cluster del-node {entry} {_format_node(node)}" for node in leaving]
    if not by_load and not removed:
        return [*added, f"hashslot cluster rebalance {entry} --use-empty-primaries"] if moves else []
    slots_by_target: dict[NodeId, list[int]] = {}
    for move in moves:
        slots_by_target.setdefault(move.target, []).extend(move.slots)
    moved = [
        f"hashslot cluster reshard {entry} --to {_format_node(target)} --ranges "
        + ",".join(map(format_range, slots_to_ranges(sorted(slots))))
        for target, slots in slots_by_target.items()
    ]
    return added + moved + removed


def _format_node(node: str) -> str:
    """Return `node` as an argument of a command: its address, or else a placeholder in capitals."""
    return shlex.quote(node if ":" in node else node.upper().replace(" ", ""))
