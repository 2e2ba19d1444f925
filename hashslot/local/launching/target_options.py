"""Fits the size, mode and TLS of a local cluster to its target. No I/O."""

from msgspec.structs import replace

from hashslot.local.launching.launch_options import LaunchOptions
from hashslot.local.launching.node_options import resolve_node_count
from hashslot.node.settings.target import Target


def fit_to_target(requested: LaunchOptions, target: Target) -> LaunchOptions:
    """Return the `requested` options, with the unspecified TLS and size filled in from the managed service `target`.

    If the service has only cluster mode, a standalone server becomes one node that owns all slots.

    Raises: ValueError if `requested` asks for a topology that the service does not have.
    """
    if requested.tls is None:
        requested = replace(requested, tls=target.tls)
    if target.cluster_only and requested.sentinels:
        raise ValueError(f"{target.name} has only cluster mode, and so no Sentinel. Use a cluster, or another target.")
    if not requested.clustered:
        return replace(requested, clustered=target.cluster_only)
    if target.shards is None:
        return requested
    resolve_node_count(requested.nodes, requested.shards, requested.replicas)  # Rejects a size that is invalid anywhere.
    replicas = requested.replicas
    if replicas is None:
        replicas = 1 if requested.nodes is None else max(0, requested.nodes // target.shards - 1)
    nodes = target.shards * (1 + replicas)
    if requested.nodes not in (None, nodes) or requested.shards not in (None, target.shards):
        raise ValueError(f"{target.name} fixes the number of shards at {target.shards}. Give only the number of replicas.")
    return replace(requested, nodes=nodes, shards=None, replicas=replicas)
