"""Measure the memory of nodes and of slots, and check that planned moves fit. Performs I/O."""

from collections.abc import Sequence
from typing import Any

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
    return [size or 0 for size in _execute_all(connection, [("MEMORY", "USAGE", key) for key in keys], database)]


def choose_keys_per_slot(key_counts: Sequence[int], total: int = SAMPLE_KEYS) -> int:
    """Return how many keys to sample per slot so that about `total` are sampled. `key_counts` has each slot's count."""
    per_slot = max(key_counts, default=0)
    while per_slot > _MIN_KEYS_PER_SLOT and sum(min(count, per_slot) for count in key_counts) > total:
        per_slot = max(_MIN_KEYS_PER_SLOT, per_slot // 2)
    return per_slot


def estimate_slot_bytes(connection: AdminConnection, key_counts: dict[int, int], per_slot: int) -> dict[int, float]:
    """Return, for each slot that has keys in `key_counts`, their number times the mean size of `per_slot` of them.

    Each database is sampled separately.

    Raises: AdminError if the node does not answer or refuses a command.
    """
    filled = [slot for slot, count in key_counts.items() if count]
    sizes, databases = dict.fromkeys(filled, 0.0), list_used_databases(connection)
    for database in databases:
        counts = count_database_keys(connection, filled, database) if databases[1:] else map(key_counts.__getitem__, filled)
        keys = _execute_all(connection, [("CLUSTER", "GETKEYSINSLOT", slot, per_slot) for slot in filled], database)
        measured = iter(measure_keys(connection, [key for names in keys for key in names], database))
        for slot, count, names in zip(filled, counts, keys, strict=True):
            sizes[slot] += count * sum(next(measured) for _ in names) / max(1, len(names))
    return sizes


def estimate_total_bytes(connection: AdminConnection, slots: Sequence[int], sample_keys: int) -> float:
    """Return the size of all keys in `slots`, from about `sample_keys` of them, or 0 if the node refuses to measure them.

    Raises: NodeUnreachable if it does not answer.
    """
    try:
        counts = count_slot_keys(connection, slots)
        per_slot = choose_keys_per_slot(counts, sample_keys)
        return sum(estimate_slot_bytes(connection, dict(zip(slots, counts, strict=True)), per_slot).values())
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
    slot_count = sum(len(move.slots) for move in moves)
    sizes = [
        margin
        * estimate_total_bytes(cluster.connection_to(move.source), move.slots, SAMPLE_KEYS * len(move.slots) // slot_count)
        for move in moves
    ]
    return find_overflows(moves, sizes, memory)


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
