"""Apply the cluster's routing rules to a request, supplying what only the node knows: its keys and the client."""

from collections.abc import Sequence
from functools import lru_cache

from hashslot.cluster.networks import parse_networks
from hashslot.cluster.routing import KeyPresence, get_redirect_endpoint, route
from hashslot.cluster.views import ClientProfile, EndpointType
from hashslot.gossip.ids import NodeId
from hashslot.node.protocol.registry import Command, Flag
from hashslot.node.state.client import Client, SlowPathFlags
from hashslot.node.state.core import NodeCore

_READONLY = int(SlowPathFlags.READONLY)
_PUBSUB = int(Flag.PUBSUB)
_parse_networks_cached = lru_cache(maxsize=8)(parse_networks)


def get_viewer(core: NodeCore, client: Client) -> ClientProfile:
    """Return the facts about `client` that decide which node addresses and ports it is given, as in MOVED replies.

    They are its use of TLS and IPv6, whether it is on an internal network, and the preferred endpoint type.
    """
    config = core.config
    return _build_viewer(config.cluster_preferred_endpoint_type, config.cluster_internal_networks, client.tls, client.ip)


@lru_cache(maxsize=256)
def _build_viewer(endpoint: str, internal_networks: str, tls: bool, ip: str) -> ClientProfile:
    """Return the `ClientProfile`, which decides which node addresses a client is given, for a client at `ip`.

    `endpoint` and `internal_networks` are the values of `cluster-preferred-endpoint-type` and
    `cluster-internal-networks`. Cached, because every request for a migrating slot needs one.
    """
    return ClientProfile(
        endpoint=EndpointType(endpoint),
        tls=tls,
        ipv6=":" in ip and not ip.startswith("::ffff:"),
        internal=_parse_networks_cached(internal_networks).is_internal(ip),
    )


def count_present_keys(core: NodeCore, slot: int, keys: Sequence[bytes]) -> KeyPresence:
    """Count how many of `keys` exist in `slot` and how many are missing. Expired keys count as missing."""
    database, until_ms, existing = core.databases[0], core.context.expired_until_ms, 0
    mapping = database.slots[slot]
    for key in keys:
        existing += key in mapping and not database.is_expired(key, until_ms)
    return KeyPresence(existing, len(keys) - existing, len(keys) > 1 and keys.count(keys[0]) < len(keys))


def find_redirect(
    core: NodeCore,
    client: Client,
    command: Command,
    keys: Sequence[bytes],
    slot: int,
    *,
    writes: bool,
    asking: bool,
    has_begun: bool = False,
) -> str:
    """Return the error text (MOVED, ASK, TRYAGAIN or CLUSTERDOWN), or "" if this node may serve `keys` in `slot`.

    `writes` is true if the request may write. `asking` is true if the client sent ASKING first, or the command implies it.
    `has_begun` is as for `route`.
    """
    assert core.cluster is not None
    redirect = route(
        core.cluster,
        slot,
        lambda: count_present_keys(core, slot, keys),
        get_viewer(core, client),
        writes=writes,
        readonly=bool(client.slow_path_flags & _READONLY),
        asking=asking,
        sharded_pubsub=bool(int(command.flags) & _PUBSUB),
        moves_keys=command.name == "migrate",
        has_begun=has_begun,
    )
    return "" if redirect is None else redirect.text


def find_endpoint(core: NodeCore, client: Client, node_id: NodeId) -> str:
    """Return the host and port that a redirect to the node `node_id` gives `client`. The native engine caches this."""
    assert core.cluster is not None
    return get_redirect_endpoint(core.cluster, core.cluster.members[node_id], get_viewer(core, client))
