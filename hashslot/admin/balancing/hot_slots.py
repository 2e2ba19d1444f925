"""Explain a slot that is too hot for any move to help: find the key behind it, and suggest cures. Performs I/O."""

import time
from contextlib import suppress
from itertools import chain

from msgspec import Struct

from hashslot.admin.remote.connection import AdminError
from hashslot.admin.remote.databases import list_used_databases
from hashslot.admin.remote.memory_usage import measure_keys
from hashslot.admin.remote.remote_cluster import RemoteCluster
from hashslot.cluster.slots import hash_tag
from hashslot.gossip.ids import NodeId
from hashslot.node.text.terminal import format_key
from hashslot.placement.slot_loads import COUNTERS, METRIC_NOUNS

_MAX_KEYS = 1000
_MAX_KEYS_SHOWN = 5
_MAX_KEY_LENGTH = 80
_TRACKING_S = 0.5

_LARGER_NODE = "Give the slot a larger node, and say so with --weight."
_READ_CURES = (
    "If it is mostly read, cache it in the clients (CLIENT TRACKING), or read it from replicas (READONLY).",
    "If it is mostly written, split it into several keys without a common hash tag, or batch the writes.",
)


class HotSlotReport(Struct, frozen=True):
    """A one-line `text` about a slot that is too hot, the `key` that causes most of its load or "", and the cures."""

    text: str
    key: str
    advice: tuple[str, ...]


def explain_hot_slot(cluster: RemoteCluster, slot: int, share: float, by: str) -> HotSlotReport:
    """Return a report on the overloaded `slot`: the keys that cause its load, and advice on reducing it.

    `share` is the slot's fraction of the metric `by`. If the slot's owner refuses a query, the report has fewer details.
    """
    owner = cluster.observed.owners[slot]
    assert owner is not None
    keys: list[bytes] = []
    key = None
    with suppress(AdminError):
        connection = cluster.connection_to(owner)
        keys_by_database = {
            database: connection.execute("CLUSTER", "GETKEYSINSLOT", slot, _MAX_KEYS, database=database)
            for database in list_used_databases(connection)
        }
        keys = list(dict.fromkeys(chain.from_iterable(keys_by_database.values())))
        key = _find_dominant_key(cluster, owner, slot, keys_by_database, by)
    text = (
        f"Slot {slot} on {cluster.observed.display_name(owner)} has {share:.0%} of the {METRIC_NOUNS[by]}, "
        "more than a node's share, so no move can even that out."
    )
    advice = list(_READ_CURES if by in COUNTERS else ())
    if key is not None:
        text += f" The cause is the key {_format_key(key)}."
        advice = advice or ["Split the key into several keys without a common hash tag, or trim it."]
    elif keys:
        shown = ", ".join(map(_format_key, sorted(keys)[:_MAX_KEYS_SHOWN]))
        text += f" It holds {shown}{' and more' if len(keys) > _MAX_KEYS_SHOWN else ''}."
        tags = [hash_tag(name) for name in keys]
        tag = max(set(tags), key=tags.count)
        if tags.count(tag) > 1:
            advice.insert(0, f"Its keys share the hash tag {_format_key(b'{%b}' % tag)}: use a more specific tag, or none.")
    return HotSlotReport(text, "" if key is None else _format_key(key), (*advice, _LARGER_NODE))


def _find_dominant_key(
    cluster: RemoteCluster, owner: NodeId, slot: int, keys_by_database: dict[int, list[bytes]], by: str
) -> bytes | None:
    """Return the key that causes more than half of the load of `slot`, or None.

    `keys_by_database` has some of the slot's keys. Those of the same name count as one.

    Raises: AdminError if the slot's `owner` does not answer or refuses a command.
    """
    keys = list(chain.from_iterable(keys_by_database.values()))
    loads: dict[bytes, int] = {}
    if by == "memory" and len(keys) < _MAX_KEYS:
        for database, names in keys_by_database.items():
            for name, size in zip(names, measure_keys(cluster.connection_to(owner), names, database), strict=True):
                loads[name] = loads.get(name, 0) + size
    elif by in COUNTERS:
        with suppress(AdminError):  # Valkey has no HOTKEYS.
            loads = _track_keys(cluster, owner, slot, by)
    if not loads:
        return keys[0] if len(keys) == 1 else None
    key = max(loads, key=loads.__getitem__)
    return key if 2 * loads[key] > sum(loads.values()) else None


def _track_keys(cluster: RemoteCluster, owner: NodeId, slot: int, by: str) -> dict[bytes, int]:
    """Return the load of the busiest keys of `slot`, measured briefly with HOTKEYS, unless a user is using HOTKEYS.

    Raises: AdminError if the slot's `owner` does not answer or has no HOTKEYS.
    """
    if cluster.execute(owner, "HOTKEYS", "GET") is not None:
        return {}
    metric, field = ("CPU", b"by-cpu-time-us") if by == "cpu" else ("NET", b"by-net-bytes")
    # With a duration, tracking ends even if this process is killed.
    cluster.execute(owner, "HOTKEYS", "START", "METRICS", 1, metric, "COUNT", 64, "DURATION", 2, "SLOTS", 1, slot)
    try:
        time.sleep(_TRACKING_S)
    finally:
        cluster.execute(owner, "HOTKEYS", "STOP")
        reply = cluster.execute(owner, "HOTKEYS", "GET")
        cluster.execute(owner, "HOTKEYS", "RESET")
    ranking = dict(zip(reply[0][::2], reply[0][1::2], strict=True)).get(field, []) if reply else []
    return dict(zip(ranking[::2], ranking[1::2], strict=True))


def _format_key(key: bytes) -> str:
    """Return `key` as printable text on one line, shortened if it is long."""
    return format_key(key, _MAX_KEY_LENGTH) or '""'
