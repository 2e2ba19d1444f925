"""Measure the memory of nodes and of slots, and check that planned moves fit. Performs I/O."""

import math
from collections.abc import Sequence
from itertools import batched
from typing import Any

from msgspec import Struct

from hashslot.admin.remote.connection import AdminConnection, AdminError, CommandArg, ErrorReply, raise_first_error
from hashslot.admin.remote.databases import count_database_keys, count_slot_keys, list_used_databases
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.client.replies import parse_info_fields
from hashslot.placement.capacity import NodeMemory, Overflow, find_overflows
from hashslot.placement.moves import Move

MAKE_ROOM = "Raise its maxmemory, delete keys, or move fewer slots to it"
SAMPLE_KEYS = 50_000
"""How many keys are measured for one estimate, unless that leaves a slot with fewer than `_MIN_KEYS_PER_SLOT`."""
_MIN_KEYS_PER_SLOT = 3
_KEYS_PER_PIPELINE = 5000


class SlotSample(Struct, frozen=True):
    """The `sizes` of some of the `count` keys that a `database` has in a `slot`. It `is_complete` if all were requested."""

    database: int
    slot: int
    count: int
    sizes: dict[bytes, int]
    is_complete: bool

    @property
    def estimated_bytes(self) -> float:
        """The size of all its keys, if the others are like those that were measured."""
        return self.count * sum(self.sizes.values()) / max(1, len(self.sizes))


def _execute_all(connection: AdminConnection, requests: Sequence[Sequence[CommandArg]], database: int) -> list[Any]:
    """Run `requests` in `database` and return the replies.

    Raises: AdminError if the node does not answer or refuses one.
    """
    replies = connection.execute_many(requests, database)
    raise_first_error(replies)
    return replies


def measure_keys(connection: AdminConnection, keys: Sequence[bytes], database: int) -> list[int]:
    """Return the MEMORY USAGE of each of `keys` in `database`; 0 for a key that is gone.

    Raises: AdminError if the node does not answer or refuses the command.
    """
    sizes = []
    for batch in batched(keys, _KEYS_PER_PIPELINE, strict=False):
        sizes += _execute_all(connection, [("MEMORY", "USAGE", key) for key in batch], database)
    return [size or 0 for size in sizes]


def sample_slot_keys(connection: AdminConnection, key_counts: dict[int, int], part: float) -> list[SlotSample]:
    """Measure that `part` of the keys, and at least a few, in each slot of `key_counts` and in each database.

    Raises: AdminError if the node does not answer or refuses a command.
    """
    filled = [slot for slot, count in key_counts.items() if count]
    samples, databases = [], list_used_databases(connection)
    for database in databases:
        counts = (
            count_database_keys(connection, filled, database) if databases[1:] else [key_counts[each] for each in filled]
        )
        wanted = [max(_MIN_KEYS_PER_SLOT, math.ceil(part * count)) for count in counts]
        requests = [("CLUSTER", "GETKEYSINSLOT", slot, limit) for slot, limit in zip(filled, wanted, strict=True)]
        keys = _execute_all(connection, requests, database)
        sizes = iter(measure_keys(connection, [key for names in keys for key in names], database))
        for slot, count, limit, names in zip(filled, counts, wanted, keys, strict=True):
            samples.append(SlotSample(database, slot, count, {name: next(sizes) for name in names}, limit >= count))
    return samples


def estimate_total_bytes(connection: AdminConnection, slots: Sequence[int], sample_keys: int) -> float:
    """Return the size of all keys in `slots`, from about `sample_keys` of them, or 0 if the node refuses to measure them.

    Raises: NodeUnreachable if it does not answer.
    """
    try:
        counts = count_slot_keys(connection, slots)
        samples = sample_slot_keys(connection, dict(zip(slots, counts, strict=True)), sample_keys / max(1, sum(counts)))
        return sum(sample.estimated_bytes for sample in samples)
    except ErrorReply:
        return 0.0


def query_memory(connection: AdminConnection) -> NodeMemory:
    """Return the node's memory use and limit. One that refuses INFO counts as having no limit.

    Raises: NodeUnreachable if it does not answer.
    """
    (reply,) = connection.execute_many([("INFO", "memory")])
    fields = {} if isinstance(reply, ErrorReply) else parse_info_fields(reply)
    used_bytes = int(fields.get("used_memory", 0)) - int(fields.get("mem_not_counted_for_evict", 0))
    return NodeMemory(used_bytes, int(fields.get("maxmemory", 0)), fields.get("maxmemory_policy", "noeviction"))


def predict_overflows(cluster: RemoteCluster, moves: Sequence[Move], margin: float = 1.0) -> list[Overflow]:
    """Return the target nodes of the slot `moves` that would exceed their `maxmemory`.

    The estimated size of the moved keys is multiplied by `margin`.

    Raises: NodeUnreachable if a source or a target does not answer.
    """
    nodes = dict.fromkeys(node for move in moves for node in (move.source, move.target))
    memory = {node: query_memory(cluster.connection_to(node)) for node in nodes}
    # Measuring is expensive, and needless if a target has room for everything on its sources.
    if all(
        memory[node].has_room(margin * sum(memory[move.source].used_bytes for move in moves if move.target == node))
        for node in nodes
    ):
        return []
    return find_overflows(moves, [margin * size for size in estimate_move_bytes(cluster, moves)], memory)


def estimate_move_bytes(cluster: RemoteCluster, moves: Sequence[Move]) -> list[float]:
    """Return the size of the keys in each of `moves`, from a sample. Raises: NodeUnreachable if a source does not answer."""
    slot_count = sum(len(move.slots) for move in moves)
    return [
        estimate_total_bytes(cluster.connection_to(move.source), move.slots, SAMPLE_KEYS * len(move.slots) // slot_count)
        for move in moves
    ]


def describe_overflows(cluster: RemoteCluster, overflows: Sequence[Overflow]) -> tuple[str, ...]:
    """Return a warning for each of `overflows`, which describe nodes whose `maxmemory` the keys would exceed."""
    return tuple(f"Warning: {each.describe(cluster.observed.display_name(each.node))}." for each in overflows)


def require_room(cluster: RemoteCluster, overflows: Sequence[Overflow], *, allows_eviction: bool) -> None:
    """Refuse to move slots if a target would reject writes or, without `allows_eviction`, evict keys.

    `overflows` describes the targets whose `maxmemory` would be exceeded.

    Raises: AdminError that names the first such target.
    """
    for overflow in overflows:
        if overflow.stops_move(allows_eviction=allows_eviction):
            name = cluster.observed.display_name(overflow.node)
            option = "" if overflow.memory.refuses_writes_when_full else ". To let it evict keys, pass --allow-eviction"
            raise AdminError(f"no slots are moved, because the keys will not fit on {name}. {MAKE_ROOM}{option}")
