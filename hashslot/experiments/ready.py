"""The built-in experiments. No I/O.

Each is a function that returns its steps, as a user's may. An argument with the name of a common parameter, or of a
redis.conf setting, changes that parameter's default. A tuple as a default is swept.
"""

from collections.abc import Callable
from typing import Any

from hashslot.lab.definitions import CACHE_LOAD, CACHE_MAXMEMORY, CACHE_POLICY, HOT_FRACTION
from hashslot.lab.load_spec import MAX_RATE, LoadSpec
from hashslot.simulation.values import ScenarioError, resolve_name

Steps = list[dict[str, Any]]

_BEFORE_MS = 3000
_RESHARDED_KEYS = 100_000
_LAB_SKEW = LoadSpec().skew
_FAULTS = ("kill", "planned", "pause", "partition", "restart", "kill_zone", "pause_zone", "partition_zone")


def steady(lasts: int = 5000) -> Steps:
    """How does the cluster serve a steady load?

    Nothing happens to the cluster. Use this experiment to compare servers, sizes, loads or settings.
    """
    return []


def capacity(
    shards: Any = (1, 2, 4, 6),
    replicas: int = 0,
    rate: Any = MAX_RATE,
    depth: int = 16,
    writes: int = 0,
    node_timeout: int = 15_000,  # The default of Redis. With a shorter one, gossip takes much of a small share.
    warmup: int = 250,
    lasts: int = 3000,
    turns: int = 6,
) -> Steps:
    """How many requests can the cluster serve?

    The load is as much as the cluster takes. Each node gets only the share `node-cpu` of a core, so that the nodes are the
    limit, as they would be on machines of their own. The clusters take `turns`, because a machine's speed drifts.
    """
    return []


def add_shard(count: int = 1, keys: int = _RESHARDED_KEYS, before: int = _BEFORE_MS) -> Steps:
    """What does adding a shard do to the clients?

    `count` empty shards, which have joined beforehand, get their share of the slots.
    """
    return [{"at": before, "add-shard": count}]


def remove_shard(count: int = 1, shards: int = 4, keys: int = _RESHARDED_KEYS, before: int = _BEFORE_MS) -> Steps:
    """What does removing a shard do to the clients?

    The last `count` shards give their slots to the others, and leave the cluster.
    """
    if not 0 < count < shards:
        raise ScenarioError(f"count must be at least 1, and less than the number of shards, which is {shards}.")
    return [{"at": before, "remove-shard": [f"p{shards - index}" for index in range(count)]}]


def failover(fault: str = "kill", before: int = _BEFORE_MS) -> Steps:
    """What do the clients see when a primary fails?

    `fault` says what happens to p1: kill, pause, partition, restart, or planned, which is CLUSTER FAILOVER on its replica.
    With zones=3, the faults kill-zone, pause-zone and partition-zone affect all nodes in the zone of p1.
    """
    action, is_zone, _ = resolve_name(fault, _FAULTS, "fault").partition("_zone")
    if action == "planned":
        return [{"at": before, "failover": "r1"}]
    return [{"at": before, action: "zone-1" if is_zone else "p1"}]


def slow_shard(
    by: int = 20, fanout: Any = (1, 4, 16), shards: int = 6, replicas: int = 0, before: int = 2000, after: int = 1000
) -> Steps:
    """How does one slow shard delay operations on several keys?

    For three seconds, p1 receives everything late `by` this many ms. An operation waits for `fanout` requests at once.
    """
    return [{"at": before, "slow": "p1", "by": by, "lasts": "3s"}]


def hot_key(
    cure: Any = ("split-key", "replica-reads", "local-cache"),
    skew: float = 1.5,
    reads: float = 0.99,
    parts: int = 8,
    ttl: int = 100,
    before: int = 2000,
    after: int = 2000,
) -> Steps:
    """How much does a hot key load the busiest node, and what helps?

    The event applies a `cure`. split-key splits the hottest key into `parts` keys. replica-reads sends half of the reads to
    replicas. local-cache lets the client reuse a value for `ttl` ms. balance moves slots by their load. none does nothing.
    """
    cures: dict[str, dict[str, Any]] = {
        "none": {"load": ""},
        "split_key": {"load": f"split={parts}"},
        "replica_reads": {"load": "replica-reads=0.5"},
        "local_cache": {"load": f"local-cache={ttl}"},
        "balance": {"balance": True},
    }
    return [{"at": before, **cures[resolve_name(cure, list(cures), "cure", {"client_caching": "local_cache"})]}]


def hot_spot(hot: float = HOT_FRACTION, skew: float = _LAB_SKEW, before: int = _BEFORE_MS) -> Steps:
    """Does moving slots by their load relieve a busy shard?

    Most requests go to a few slots of p1, as with the lab's button "Hot spot". The balancer then runs until it has finished.
    """
    return [{"at": before, "balance": True}]


def replica_reads(share: float = 0.5, skew: float = _LAB_SKEW, before: int = _BEFORE_MS) -> Steps:
    """What do reads from replicas gain, and how stale are they?

    From the event on, the fraction `share` of the reads goes to replicas. Add lag=0,10ms,100ms to delay replication.
    """
    return [{"at": before, "load": f"replica-reads={share}"}]


def cache(
    count: int = 1,
    maxmemory: str = str(CACHE_MAXMEMORY),
    maxmemory_policy: str = CACHE_POLICY,
    repl_backlog_size: str = "1mb",  # Valkey's larger default would leave no room for keys.
    rate: int = 2 * CACHE_LOAD.rate,
    keys: int = CACHE_LOAD.keys,
    size: int = CACHE_LOAD.size,
    skew: float = CACHE_LOAD.skew,
    reads: float = CACHE_LOAD.reads,
    fill: int = 1,
    writes: int = 0,
    warmup: int = 8000,
    before: int = 4000,
    settle: int = 4000,
    after: int = 4000,
) -> Steps:
    """Does another shard raise the hit rate of a full cache?

    The cache of the lab's button "Another shard" fills during `warmup`, gets `count` shards, and refills during `settle`.
    The rate is twice the lab's, to save time.
    """
    return add_shard(count, before=before)


BUILT_IN: dict[str, tuple[Callable[..., Steps], str]] = {
    "capacity": (capacity, "throughput"),
    "add-shard": (add_shard, "p99_ms_over_time"),
    "remove-shard": (remove_shard, "p99_ms_over_time"),
    "failover": (failover, "outage_ms"),
    "slow-shard": (slow_shard, "p50_ms_by_phase"),
    "hot-key": (hot_key, "busiest_percent_by_phase"),
    "hot-spot": (hot_spot, "busiest_percent_over_time"),
    "replica-reads": (replica_reads, "after_stale_percent"),
    "cache": (cache, "hit_percent_by_phase"),
    "steady": (steady, "p99_ms"),
}
"""The function and the default chart of each built-in experiment."""
