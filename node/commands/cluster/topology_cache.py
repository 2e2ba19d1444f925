"""Remember the replies that describe the cluster's topology, which every new cluster client asks for.

Nothing invalidates an entry. It is stored with all the state that its reply depends on, and is used only while that
is equal. Comparing takes a small part of the time that building the reply does.
"""

from collections.abc import Callable, Hashable
from typing import Any

from hashslot.cluster.machine import ClusterMachine
from hashslot.node.protocol.resp import ReusedArray

_entries: dict[tuple[Hashable, ...], tuple[object, Any]] = {}
"""The state and the result, by the function and its arguments, which have few combinations."""


def build_cached[T](cluster: ClusterMachine, other_state: object, build: Callable[..., T], *args: Hashable) -> T:
    """Return `build(cluster.view(), *args)`, cached until the topology changes. The caller must not modify the result.

    The result may depend on the slots, and on the nodes' IDs, addresses, flags and shards. `other_state` must change
    whenever anything else that it depends on does.
    """
    slotmap = cluster.slotmap
    members = [
        (each.id, each.address, each.flags, each.primary, each.shard_id, each.hostname, each.client_address)
        for each in cluster.members.values()
    ]
    state = (slotmap, slotmap.version, cluster.settings.tls_cluster, other_state, members)
    entry = _entries.get(key := (build, args))
    if entry is None or entry[0] != state:
        reply: Any = build(cluster.view(), *args)
        entry = _entries[key] = state, ReusedArray(reply) if isinstance(reply, list) else reply
    result: T = entry[1]
    return result
