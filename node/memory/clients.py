"""What clients take in memory, and who is closed when all of them together take more than `maxmemory-clients`.

The largest go first, as in Redis: by sizes that double, from the greatest down. Replicas, the primary and those that have
said CLIENT NO-EVICT stay.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from hashslot.node.engine.client import Client
from hashslot.node.runtime.logs import NOTICE

if TYPE_CHECKING:
    from hashslot.node.memory.interfaces import Node

log = logging.getLogger("hashslot")

CLIENT_BYTES = 4096
"""Of a client that has sent nothing: its connection, and what is known of it."""
_NAME_BYTES = 450
"""Of a key that it waits for or watches, or a channel or pattern that it listens to: its places in the tables of these."""
_LIMIT_MIN = 128 * 1024
"""With less nobody could talk to this node, not even to set another limit."""


def estimate_client_memory(client: Client) -> int:
    """Bytes that a client takes: what it has sent and what waits for it, the requests of its transaction included, and the
    names under which it is to hear of something."""
    names = client.blocked_key_count
    if client.transaction is not None:
        names += len(client.transaction.watched)
    if client.subscriptions is not None:
        names += sum(map(len, client.subscriptions.names.values()))
    sizes = client.query_bytes + client.arg_bytes + client.output_bytes + get_queued_bytes(client)
    return CLIENT_BYTES + sizes + _NAME_BYTES * names


def get_queued_bytes(client: Client) -> int:
    """Bytes of the requests that wait for EXEC."""
    return 0 if client.transaction is None else client.transaction.queued_bytes


def get_client_memory_limit(node: Node) -> int:
    """What clients may take together; 0 for no limit. A share of `maxmemory` is one only while that is set."""
    config = node.config
    asked = config.maxmemory_clients
    limit = config.maxmemory * -asked // 100 if asked < 0 else asked
    return max(limit, _LIMIT_MIN) if limit else 0


def evict_clients(node: Node) -> None:
    """Close the largest clients until the others take less than they may."""
    limit = get_client_memory_limit(node)
    if not limit:
        return
    sizes = {
        client: estimate_client_memory(client)
        for client in node.clients.values()
        if not (client.is_replica or client.is_primary)
    }
    total = sum(sizes.values())
    if total < limit:
        return
    for client in sorted(sizes, key=lambda one: sizes[one].bit_length(), reverse=True):
        if client.no_evict or client.closing:
            continue
        log.log(NOTICE, "Evicting client %d (%s) for maxmemory-clients: %d bytes", client.id, client.address, sizes[client])
        node.stats.evicted_clients += 1
        total -= sizes[client]
        client.closing = True
        client.close()
        if total < limit:
            return
    log.warning("Clients take more than maxmemory-clients, and those that are left are not to be closed")
