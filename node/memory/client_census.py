"""Totals over all clients, for INFO and the memory limits, at a cost that follows the clients' activity. No I/O.

Code that serves a client, or changes it from outside, enters it in `changed`. Only those clients are counted again, and
only their connections get a periodic check (`node/net/clients/connection_checks.py`).
"""

from collections.abc import Mapping

from msgspec import Struct

from hashslot.node.memory.clients import CLIENT_BYTES, estimate_client_memory
from hashslot.node.state.client import Client, list_busy_clients
from hashslot.node.state.context import Context


class _Share(Struct, gc=False):
    """One client's part of the totals. `extra_bytes` is its memory beyond that of an idle client."""

    extra_bytes: int
    query_bytes: int
    output_bytes: int
    is_replica: bool
    is_blocked: bool
    is_subscribed: bool
    is_watching: bool


class ClientCensus:
    """Counts a node's clients by their state, and adds up their memory. Call `update` before reading an attribute.

    Attributes:
        changed: The clients that may have changed since the last `update`. Both engines add to it.
        sending: The clients that have unsent output, whose total size is `output_bytes`.
        replicas: The clients that are replicas. The attributes below leave them out.
        query_sizes, output_sizes: The number of clients with each size of buffer, except 0.
        blocked_count, subscribed_count, watching_count: As in INFO clients.
    """

    def __init__(self, clients: Mapping[int, Client], context: Context) -> None:
        """Create the census of `clients`, the node's registry, which is still empty."""
        self._clients = clients
        self._context = context
        self.changed: dict[Client, None] = {}
        self._unchecked: dict[Client, None] = {}
        """The clients that `update` has taken from `changed`, and that `take_active` has yet to return."""
        self._shares: dict[Client, _Share] = {}
        """An idle client has none."""
        self._primaries: dict[Client, None] = {}
        """Those of `_shares` that apply another node's stream. They do not report their changes."""
        self._extra_bytes = self.output_bytes = 0
        self.replicas: dict[Client, None] = {}
        self.sending: dict[Client, None] = {}
        self.query_sizes: dict[int, int] = {}
        self.output_sizes: dict[int, int] = {}
        self.blocked_count = self.subscribed_count = self.watching_count = 0

    def note_change(self, client: Client) -> None:
        """Have `client` counted again, and its connection checked."""
        self.changed[client] = None

    def remove(self, client: Client) -> None:
        """Stop counting `client`, which has left the node's registry."""
        self.changed.pop(client, None)
        self._unchecked.pop(client, None)
        self._replace_share(client, None)

    def update(self) -> None:
        """Count the changed clients again, and the one whose request is running."""
        current = self._context.client
        if current in self._shares or list_busy_clients((current,)):
            self._recount(current)
        for client in tuple(self._primaries):
            self._recount(client)
        if not self.changed:
            return
        changed = self.changed.copy()
        self.changed.clear()
        self._unchecked.update(changed)
        for client in (changed.keys() & self._shares.keys()).union(list_busy_clients(changed)):
            self._recount(client)

    @property
    def active_count(self) -> int:
        """At least the number of clients that `take_active` would return."""
        return len(self.changed) + len(self._unchecked)

    def take_active(self) -> list[Client]:
        """Return the clients that may have changed since the last call."""
        self.update()
        active = list(self._unchecked)
        self._unchecked.clear()
        return active

    @property
    def total_bytes(self) -> int:
        """The sum of `estimate_client_memory` over all clients, including replicas."""
        return CLIENT_BYTES * len(self._clients) + self._extra_bytes

    def _recount(self, client: Client) -> None:
        """Replace the share of `client` in the totals with its current one."""
        if self._clients.get(client.id) is not client:
            self._replace_share(client, None)
            return
        share = _Share(
            estimate_client_memory(client) - CLIENT_BYTES,
            client.query_bytes,
            client.output_bytes,
            client.is_replica,
            client.blocked_on is not None or client.postponed,
            client.subscriptions is not None,
            client.transaction is not None and bool(client.transaction.watched),
        )
        if share != self._shares.get(client):
            self._replace_share(client, None if share == _IDLE else share)

    def _replace_share(self, client: Client, share: _Share | None) -> None:
        """Take the previous share of `client` out of the totals, and add `share` unless it is None."""
        previous = self._shares.pop(client, None)
        if previous is not None:
            self._add_to_totals(previous, -1)
            self.replicas.pop(client, None)
            self.sending.pop(client, None)
            self._primaries.pop(client, None)
        if share is not None:
            self._shares[client] = share
            self._add_to_totals(share, 1)
            if share.is_replica:
                self.replicas[client] = None
            if client.is_primary:
                self._primaries[client] = None
            if share.output_bytes:
                self.sending[client] = None

    def _add_to_totals(self, share: _Share, sign: int) -> None:
        """Add `share` to the totals if `sign` is 1, and subtract it if `sign` is -1."""
        self._extra_bytes += sign * share.extra_bytes
        self.output_bytes += sign * share.output_bytes
        if share.is_replica:
            return
        self.blocked_count += sign * share.is_blocked
        self.subscribed_count += sign * share.is_subscribed
        self.watching_count += sign * share.is_watching
        if share.query_bytes:
            _count_size(self.query_sizes, share.query_bytes, sign)
        if share.output_bytes:
            _count_size(self.output_sizes, share.output_bytes, sign)


_IDLE = _Share(0, 0, 0, False, False, False, False)


def _count_size(counts: dict[int, int], size: int, change: int) -> None:
    """Add `change` to the number of buffers of `size` bytes."""
    counts[size] = counts.get(size, 0) + change
    if not counts[size]:
        del counts[size]
