"""Clients that want to know what is about to move, so that they are not surprised (CLIENT MAINT_NOTIFICATIONS). No I/O.

Client libraries call it smart client handoffs. They wait longer for replies while something is going on, and then go where
the data is. There are two families of messages, of which a connection gets one:

    in a cluster    SMIGRATING seq slots           these slots are about to have another owner, whatever the reason
                    SMIGRATED seq [[from, to, slots] ...]    that is over; nothing in the list: they stay
    without one     FAILING_OVER seq seconds shards, FAILED_OVER seq shards     another server is to have this one's place
                    MOVING seq seconds address     it has: connect to that address within that time
                    MIGRATING seq seconds shards, MIGRATED seq shards    all data is about to give way to a primary's

Their forms are those that redis-py, node-redis, Lettuce, Jedis and go-redis read: numbers are numbers, all else is text.
`seq` tells messages apart, also those of different nodes, and grows.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import groupby
from typing import TYPE_CHECKING, Final, NamedTuple

from hashslot.cluster.slots import bits_to_ranges
from hashslot.cluster.views import ClientProfile, ClusterView, client_endpoint, client_port
from hashslot.gossip.ids import NodeId
from hashslot.node.clients.moving_slots import SlotMoveTracker, SlotNotification, SlotsMigrating
from hashslot.node.engine.client import Client
from hashslot.node.engine.redirection import get_viewer
from hashslot.node.engine.resp import Push, Reply

if TYPE_CHECKING:
    from hashslot.cluster.machine import ClusterMachine
    from hashslot.node.clients.interfaces import Node

NO_ADDRESS: Final = "none"
ENDPOINT_TYPES: Final = ("internal-ip", "internal-fqdn", "external-ip", "external-fqdn", NO_ADDRESS)
"""How a client wants to be told where to go. A node knows one address of another, and names that; `none`: the client
connects to the address that it has, when half of the time is over."""

_START_DELAY_S: Final = 1
"""Within so many seconds what is announced begins."""
_MOVING_TTL_S: Final = 30
"""For so long a client that has moved prefers the new address to the one that it was configured with."""
_SEQUENCE_STRIDE: Final = 1024
"""So many nodes' numbers are told apart."""


class MaintenanceState(NamedTuple):
    """What is about to happen to this node. leaving: in a cluster, slots that are about to go elsewhere, as bits.

    Without a cluster: hands_over, whether somebody else is to have its place; primary, who has it, once it is a replica;
    loads, whether its data is about to give way to that one's.
    """

    leaving_slots: int = 0
    is_failing_over: bool = False
    primary: tuple[str, int] | None = None
    is_loading: bool = False


class MaintenanceNotifier:
    """Who wants to hear, and what was told."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.clients: dict[Client, str] = {}
        """With the type of address that each wants."""
        self._slot_moves = SlotMoveTracker({})
        self._shard_primary: NodeId | None = None
        """Whose slots this node's shard had at the last look."""
        self._is_failing_over = self._is_loading = False
        self._sequence = 0

    def enable(self, client: Client, endpoint_type: str) -> None:
        """CLIENT MAINT_NOTIFICATIONS ON. Of what is going on already it hears behind the reply."""
        cluster, plans = self._node.cluster, self._node.planned_maintenance
        if not self.clients:  # Nobody has looked until now.
            self._is_failing_over, self._is_loading = plans.is_failing_over, plans.is_loading
            if cluster is not None:
                self._slot_moves, self._shard_primary = (
                    SlotMoveTracker(_get_slots_by_owner(cluster)),
                    cluster.shard_primary(cluster.myself).id,
                )
        is_new = client not in self.clients
        self.clients[client] = endpoint_type
        if is_new and (begun := self._build_in_progress_message()):
            self._node.io.call_soon(lambda: self._send([client], begun))

    def disable(self, client: Client) -> None:
        """It wants to hear no more, or is gone."""
        self.clients.pop(client, None)

    def poll(self) -> None:
        """Something may have changed. To be called ten times a second at least."""
        if not self.clients:
            return
        plans, cluster = self._node.planned_maintenance, self._node.cluster
        if cluster is not None:
            head = cluster.shard_primary(cluster.myself).id
            failed = [member.id for member in cluster.members.values() if member.is_failed]
            concerned = {*failed, head, self._shard_primary or head}
            self._shard_primary = head
            for news in self._slot_moves.poll(
                _get_slots_by_owner(cluster), plans.leaving_slots, concerned, self._node.io.monotonic_ms()
            ):
                self._send_slot_notification(cluster, news)
            return
        if plans.is_loading is not self._is_loading:
            self._is_loading = plans.is_loading
            self._broadcast(
                [b"MIGRATING", _START_DELAY_S, self._shard_list] if plans.is_loading else [b"MIGRATED", self._shard_list]
            )
        if plans.is_failing_over is not self._is_failing_over:
            self._is_failing_over = plans.is_failing_over
            self._broadcast(
                [b"FAILING_OVER", _START_DELAY_S, self._shard_list]
                if plans.is_failing_over
                else [b"FAILED_OVER", self._shard_list]
            )
            if not plans.is_failing_over and plans.primary is not None:
                self._send_moving(*plans.primary)

    def _build_in_progress_message(self) -> list[Reply]:
        """What was told last and has not ended, without its number."""
        if self._slot_moves.announced is not None:
            return [b"SMIGRATING", _format_slot_ranges(self._slot_moves.announced.slots)]
        if self._is_failing_over:
            return [b"FAILING_OVER", _START_DELAY_S, self._shard_list]
        return [b"MIGRATING", _START_DELAY_S, self._shard_list] if self._is_loading else []

    @property
    def _shard_list(self) -> bytes:
        """For logs of clients, as a list in JSON: the history that the data is a part of."""
        return b'["%b"]' % self._node.replication.id.encode()

    # Telling ------------------------------------------------------------------------------------------------------

    def _broadcast(self, words: list[Reply]) -> None:
        self._send(self.clients, words)

    def _send(self, clients: Iterable[Client], words: list[Reply]) -> None:
        """words: without the number, which comes second. Who has gone back to RESP2 could not tell them from replies."""
        node, cluster = self._node, self._node.cluster
        number = 0 if cluster is None else int(cluster.myself.id[:8], 16) % _SEQUENCE_STRIDE
        self._sequence = max(node.io.monotonic_ms() * _SEQUENCE_STRIDE + number, self._sequence + _SEQUENCE_STRIDE)
        node.pubsub.send([one for one in clients if one.protocol == 3], Push([words[0], self._sequence, *words[1:]]))

    def _send_moving(self, host: str, port: int) -> None:
        address = f"{host}:{port}".encode()
        named = [client for client, kind in self.clients.items() if kind != NO_ADDRESS]
        self._send(named, [b"MOVING", _MOVING_TTL_S, address])
        self._send(self.clients.keys() - named, [b"MOVING", _MOVING_TTL_S, None])

    def _send_slot_notification(self, cluster: ClusterMachine, news: SlotNotification) -> None:
        if isinstance(news, SlotsMigrating):
            self._broadcast([b"SMIGRATING", _format_slot_ranges(news.slots)])
            return
        by_view = sorted(((self._get_address_view(client), client) for client in self.clients), key=lambda one: repr(one[0]))
        for (viewer, own_ip), found in groupby(by_view, key=lambda one: one[0]):
            moves: list[Reply] = [
                [
                    _format_node_address(cluster, source, viewer, own_ip),
                    _format_node_address(cluster, target, viewer, own_ip),
                    _format_slot_ranges(slots),
                ]
                for source, target, slots in news.moves
                if source in cluster.members
            ]
            self._send([client for _, client in found], [b"SMIGRATED", moves])

    def _get_address_view(self, client: Client) -> tuple[ClientProfile, str]:
        """By which addresses this client knows the cluster's nodes. Without any, all are where it has found this one."""
        return get_viewer(self._node, client), client.local_address.rpartition(":")[0]


def _get_slots_by_owner(cluster: ClusterMachine) -> dict[NodeId, int]:
    return {node: cluster.slotmap.bits(node) for node in cluster.slotmap.owners()}


def _format_slot_ranges(slots: int) -> bytes:
    """Slots as clients read them: 1,5-7."""
    ranges = bits_to_ranges(slots)
    return ",".join([f"{first}-{last}" if last > first else str(first) for first, last in ranges]).encode()


def _format_node_address(cluster: ClusterMachine, node: NodeId, viewer: ClientProfile, own_ip: str) -> bytes:
    """A node as CLUSTER SLOTS names it to the same client."""
    view = cluster.node_view(cluster.members[node])
    port = client_port(ClusterView((), tls_cluster=cluster.settings.tls_cluster), view, viewer)
    return b"%b:%d" % (client_endpoint(view, viewer) or own_ip.encode(), port)
