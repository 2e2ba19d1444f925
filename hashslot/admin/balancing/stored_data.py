"""Measure the keys and the memory of each slot of a running cluster. Performs I/O.

Only Redis, from 8.6 on, can count a slot's memory. Elsewhere it is estimated from a sample of each slot's keys. A sample
misses or overrates a rare large key, so it is enlarged until no single key matters, and its total fits the memory that the
node reports.
"""

from collections.abc import Sequence

from msgspec import Struct

from hashslot.admin.balancing.slot_statistics import SLOT_STATS, merge_slot_metrics, parse_slot_metrics, query_owners
from hashslot.admin.remote.connection import AdminConnection, ErrorReply
from hashslot.admin.remote.databases import count_slot_keys
from hashslot.admin.remote.memory_usage import SAMPLE_KEYS, SlotSample, sample_slot_keys
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.client.replies import parse_info_fields
from hashslot.gossip.ids import NodeId
from hashslot.gossip.messages import SLOT_COUNT
from hashslot.placement.slot_loads import DATA_METRICS, KEYS, MEMORY, BlindSpot, SlotLoads

_GROWTH = 5
_MAX_SAMPLE_KEYS = 1_000_000
"""A node's sample stops growing at this size, which takes a few seconds to measure."""
_MIN_PART_OF_DATASET = 0.8
_MAX_PART_OF_ONE_KEY = 0.02
"""The unmeasured keys for which one measured key stands may make up this part of a node's estimate."""
ALL_KEYS = 1 << 62
"""As the size of a sample: every key, up to `_MAX_SAMPLE_KEYS` on a node."""


class StoredData(Struct, frozen=True):
    """The keys, the memory and the owner of each slot, and the `samples` of keys that were measured."""

    loads: SlotLoads
    samples: list[SlotSample]


def count_keys(cluster: RemoteCluster) -> SlotLoads:
    """Return the owner and the keys of each slot, and its memory if all primaries count that.

    Raises: AdminError if a primary does not answer.
    """
    observed = cluster.observed
    by_node = {node: parse_slot_metrics(reply) for node, (reply,) in query_owners(cluster, [SLOT_STATS]).items()}
    costs = {metric: row for metric, row in merge_slot_metrics(by_node).items() if metric in DATA_METRICS and any(row)}
    if KEYS not in costs:
        costs[KEYS] = [0] * SLOT_COUNT
        for node in by_node:
            owned = observed.slots[node]
            for slot, count in zip(owned, count_slot_keys(cluster.connection_to(node), owned), strict=True):
                costs[KEYS][slot] = count
    slots = {
        NodeId(str(observed.members[node].host)): owned
        for node, owned in observed.slots.items()
        if owned or not observed.has_failed(observed.members[node])
    }
    return SlotLoads(costs, slots)


def measure_stored_data(cluster: RemoteCluster, sample_keys: int = SAMPLE_KEYS, *, needs_names: bool = False) -> StoredData:
    """Return the keys, memory and owner of each slot, from a first sample of about `sample_keys` keys.

    Unless the caller `needs_names` of keys, no sample is taken from servers that count the memory. If a node refuses
    to measure keys, the result has a blind spot in place of the memory.

    Raises: AdminError if a primary does not answer.
    """
    counted = count_keys(cluster)
    is_counted = MEMORY in counted.costs
    if is_counted and not needs_names:
        return StoredData(counted, [])
    key_counts = counted.costs[KEYS]
    part = sample_keys / max(1, sum(key_counts))
    samples, blind_spots = [], []
    try:
        for node, owned in cluster.observed.slots.items():
            connection, counts = cluster.connection_to(node), {slot: int(key_counts[slot]) for slot in owned}
            if not any(counts.values()):
                continue
            own = _take_sample(connection, counts, part, must_fit=not is_counted)
            samples += own
            if not is_counted and not _fits_node(connection, own):
                text = f"a sample of the keys on {connection.host} does not explain its memory. A backup has all sizes"
                blind_spots.append(BlindSpot((MEMORY,), text, is_partial=True))
    except ErrorReply as error:
        refusal = BlindSpot((MEMORY,), f"the keys were not measured, because {error}", is_partial=not is_counted)
        return StoredData(SlotLoads(counted.costs, counted.slots, blind_spots=(refusal,)), [])
    if is_counted:
        return StoredData(counted, samples)
    sizes = [0.0] * SLOT_COUNT
    for sample in samples:
        sizes[sample.slot] += sample.estimated_bytes
    if (measured := _count_measured(samples)) < sum(key_counts):
        text = f"memory is estimated from {measured:,} of {sum(key_counts):,} keys, taken from all slots"
        blind_spots.append(BlindSpot((MEMORY,), text))
    return StoredData(SlotLoads({KEYS: key_counts, MEMORY: sizes}, counted.slots, 0.0, tuple(blind_spots)), samples)


def _count_measured(samples: Sequence[SlotSample]) -> int:
    """Return the number of keys in `samples`."""
    return sum(len(sample.sizes) for sample in samples)


def _take_sample(
    connection: AdminConnection, key_counts: dict[int, int], part: float, *, must_fit: bool
) -> list[SlotSample]:
    """Measure that `part` of the keys in each slot of `key_counts`, or more if the sample `must_fit` the node's memory."""
    total = sum(key_counts.values())
    max_part = min(1.0, _MAX_SAMPLE_KEYS / total)
    samples = sample_slot_keys(connection, key_counts, min(part, max_part))
    while must_fit and part < max_part and not _fits_node(connection, samples):
        part = _GROWTH * max(part, (_count_measured(samples) + 1) / total)
        samples = sample_slot_keys(connection, key_counts, min(part, max_part))
    return samples


def _fits_node(connection: AdminConnection, samples: Sequence[SlotSample]) -> bool:
    """Return whether `samples` have all keys of a node, or a total that rests on many keys and fits its INFO memory."""
    if all(sample.is_complete for sample in samples):
        return True
    estimate = sum(sample.estimated_bytes for sample in samples)
    extrapolated = (max(each.sizes.values()) * (each.count / len(each.sizes) - 1) for each in samples if each.sizes)
    if max(extrapolated, default=0) > _MAX_PART_OF_ONE_KEY * estimate:
        return False
    fields = parse_info_fields(connection.execute("INFO", "memory"))
    return _MIN_PART_OF_DATASET * int(fields["used_memory_dataset"]) <= estimate <= int(fields["used_memory"])
