"""Estimate the memory used by clients, and evict clients when the total exceeds `maxmemory-clients`.

As in Redis, clients are grouped into power-of-two size classes and the largest are closed first. Replicas, the primary
and clients that set CLIENT NO-EVICT are never evicted.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from hashslot.node.base.logs import NOTICE, log
from hashslot.node.state.client import Client
from hashslot.node.state.core import NodeCore

if TYPE_CHECKING:
    from hashslot.node.memory.client_census import ClientCensus

CLIENT_BYTES = 4096
"""The cost of an idle client: its connection and its state."""
TLS_BYTES = 16 * 1024
"""The additional cost of a TLS connection: its state in OpenSSL."""
_NAME_BYTES = 450
"""The cost of the table entries for one blocked or watched key, or one subscribed channel or pattern."""
CLIENT_LIMIT_MIN = 128 * 1024
"""With a lower limit no client could talk to this node, not even to raise the limit."""


def estimate_client_memory(client: Client) -> int:
    """Return the bytes used by `client`: buffers, queued requests, watched and blocked keys, and subscriptions."""
    names = client.blocked_key_count
    if client.transaction is not None:
        names += len(client.transaction.watched)
    if client.subscriptions is not None:
        names += sum(map(len, client.subscriptions.names.values()))
    sizes = client.query_bytes + client.arg_bytes + client.output_bytes + get_queued_bytes(client)
    return CLIENT_BYTES + (TLS_BYTES if client.tls else 0) + sizes + _NAME_BYTES * names


def get_queued_bytes(client: Client) -> int:
    """Return the size of the requests that `client` has queued for EXEC."""
    return 0 if client.transaction is None else client.transaction.queued_bytes


def get_client_memory_limit(core: NodeCore) -> int:
    """Return `maxmemory-clients` in bytes, or 0 for no limit. A percentage applies only while `maxmemory` is set."""
    config = core.config
    setting = config.maxmemory_clients
    limit = config.maxmemory * -setting // 100 if setting < 0 else setting
    return max(limit, CLIENT_LIMIT_MIN) if limit else 0


def count_condemned_bytes(core: NodeCore, clients: Iterable[Client]) -> int:
    """Return how many bytes of the output buffers of `clients` will soon be freed by closing connections.

    No keys need to be evicted for these bytes. They are the buffers of clients that are closing, and the amount by which
    the buffers of evictable clients exceed `maxmemory-clients`.
    """
    closing = evictable = 0
    for client in clients:
        if client.closing and not client.is_replica:
            closing += client.output_bytes
        elif not (client.no_evict or client.is_replica or client.is_primary):
            evictable += client.output_bytes
    return closing + max(0, evictable - get_client_memory_limit(core))


def evict_clients(core: NodeCore, census: ClientCensus) -> None:
    """Close the clients that use the most memory until the total of all clients is below `maxmemory-clients`.

    Replicas, the primary and clients with CLIENT NO-EVICT are never closed. Clients that are closing do not count, because
    their memory is about to be freed.
    """
    limit = get_client_memory_limit(core)
    if not limit:
        return
    census.update()
    if census.total_bytes - sum(map(estimate_client_memory, census.replicas)) < limit:
        return
    sizes = {
        client: estimate_client_memory(client)
        for client in core.clients.values()
        if not (client.is_replica or client.is_primary or client.closing)
    }
    total = sum(sizes.values())
    if total < limit:
        return
    for client in sorted(sizes, key=lambda candidate: sizes[candidate].bit_length(), reverse=True):
        if client.no_evict:
            continue
        _evict_client(core, client, sizes[client])
        total -= sizes[client]
        if total < limit:
            return
    log.warning("Client memory exceeds maxmemory-clients, but none of the remaining clients can be evicted")


def evict_if_request_too_large(core: NodeCore, client: Client, request_bytes: int) -> bool:
    """Close `client` if one of its requests alone exceeds `maxmemory-clients`, and return whether it was closed.

    The periodic check would miss a request that arrives and runs between two of its rounds.
    """
    is_exempt = client.no_evict or client.is_replica or client.is_primary
    if is_exempt or not 0 < get_client_memory_limit(core) < request_bytes:
        return False
    if not client.closing:
        _evict_client(core, client, request_bytes)
    return True


def _evict_client(core: NodeCore, client: Client, size: int) -> None:
    """Close `client`, which uses `size` bytes, and count it as evicted."""
    log.log(NOTICE, "Evicting client %d (%s) for maxmemory-clients: %d bytes", client.id, client.address, size)
    core.stats.evicted_clients += 1
    client.closing = True
    client.close()
