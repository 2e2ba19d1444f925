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
from hashslot.cluster.views import ClusterView, Viewer, client_port, endpoint
from hashslot.gossip.ids import NodeId
from hashslot.node.clients.moving_slots import Leaving, MovingSlots, News
from hashslot.node.engine.client import Client
from hashslot.node.engine.redirection import viewer_of
from hashslot.node.engine.resp import Push, Reply

if TYPE_CHECKING:
    from hashslot.cluster.machine import Cluster
    from hashslot.node.clients.interfaces import Node

NO_ADDRESS: Final = "none"
ENDPOINT_TYPES: Final = ("internal-ip", "internal-fqdn", "external-ip", "external-fqdn", NO_ADDRESS)
"""How a client wants to be told where to go. A node knows one address of another, and names that; `none`: the client
connects to the address that it has, when half of the time is over."""

_STARTS_S: Final = 1
"""Within so many seconds what is announced begins."""
_MOVES_S: Final = 30
"""For so long a client that has moved prefers the new address to the one that it was configured with."""
_NODES: Final = 1024
"""So many nodes' numbers are told apart."""


class Plans(NamedTuple):
    """What is about to happen to this node. leaving: in a cluster, slots that are about to go elsewhere, as bits.

    Without a cluster: hands_over, whether somebody else is to have its place; primary, who has it, once it is a replica;
    loads, whether its data is about to give way to that one's.
    """

    leaving: int = 0
    hands_over: bool = False
    primary: tuple[str, int] | None = None
    loads: bool = False


class Notices:
    """Who wants to hear, and what was told."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self.clients: dict[Client, str] = {}
        """With the type of address that each wants."""
        self._slots = MovingSlots({})
        self._head: NodeId | None = None
        """Whose slots this node's shard had at the last look."""
        self._hands_over = self._loads = False
        self._sequence = 0

    def start(self, client: Client, endpoint_type: str) -> None:
        """CLIENT MAINT_NOTIFICATIONS ON. Of what is going on already it hears behind the reply."""
        cluster, plans = self._node.cluster, self._node.plans
        if not self.clients:  # Nobody has looked until now.
            self._hands_over, self._loads = plans.hands_over, plans.loads
            if cluster is not None:
                self._slots, self._head = MovingSlots(_owners(cluster)), cluster.shard_head(cluster.myself).id
        is_new = client not in self.clients
        self.clients[client] = endpoint_type
        if is_new and (begun := self._begun()):
            self._node.io.call_soon(lambda: self._send([client], begun))

    def stop(self, client: Client) -> None:
        """It wants to hear no more, or is gone."""
        self.clients.pop(client, None)

    def look(self) -> None:
        """Something may have changed. To be called ten times a second at least."""
        if not self.clients:
            return
        plans, cluster = self._node.plans, self._node.cluster
        if cluster is not None:
            head = cluster.shard_head(cluster.myself).id
            failed = [member.id for member in cluster.members.values() if member.failed]
            concerned = {*failed, head, self._head or head}
            self._head = head
            for news in self._slots.look(_owners(cluster), plans.leaving, concerned, self._node.io.steady_ms()):
                self._tell_of_slots(cluster, news)
            return
        if plans.loads is not self._loads:
            self._loads = plans.loads
            self._tell([b"MIGRATING", _STARTS_S, self._shards] if plans.loads else [b"MIGRATED", self._shards])
        if plans.hands_over is not self._hands_over:
            self._hands_over = plans.hands_over
            self._tell([b"FAILING_OVER", _STARTS_S, self._shards] if plans.hands_over else [b"FAILED_OVER", self._shards])
            if not plans.hands_over and plans.primary is not None:
                self._tell_to_move(*plans.primary)

    def _begun(self) -> list[Reply]:
        """What was told last and has not ended, without its number."""
        if self._slots.told is not None:
            return [b"SMIGRATING", _written(self._slots.told.slots)]
        if self._hands_over:
            return [b"FAILING_OVER", _STARTS_S, self._shards]
        return [b"MIGRATING", _STARTS_S, self._shards] if self._loads else []

    @property
    def _shards(self) -> bytes:
        """For logs of clients, as a list in JSON: the history that the data is a part of."""
        return b'["%b"]' % self._node.replication.id.encode()

    # Telling ------------------------------------------------------------------------------------------------------

    def _tell(self, words: list[Reply]) -> None:
        self._send(self.clients, words)

    def _send(self, clients: Iterable[Client], words: list[Reply]) -> None:
        """words: without the number, which comes second. Who has gone back to RESP2 could not tell them from replies."""
        node, cluster = self._node, self._node.cluster
        number = 0 if cluster is None else int(cluster.myself.id[:8], 16) % _NODES
        self._sequence = max(node.io.steady_ms() * _NODES + number, self._sequence + _NODES)
        node.pubsub.send([one for one in clients if one.protocol == 3], Push([words[0], self._sequence, *words[1:]]))

    def _tell_to_move(self, host: str, port: int) -> None:
        address = f"{host}:{port}".encode()
        named = [client for client, kind in self.clients.items() if kind != NO_ADDRESS]
        self._send(named, [b"MOVING", _MOVES_S, address])
        self._send(self.clients.keys() - named, [b"MOVING", _MOVES_S, None])

    def _tell_of_slots(self, cluster: Cluster, news: News) -> None:
        if isinstance(news, Leaving):
            self._tell([b"SMIGRATING", _written(news.slots)])
            return
        by_view = sorted(((self._view(client), client) for client in self.clients), key=lambda one: repr(one[0]))
        for (viewer, own_ip), found in groupby(by_view, key=lambda one: one[0]):
            moves: list[Reply] = [
                [_address(cluster, source, viewer, own_ip), _address(cluster, target, viewer, own_ip), _written(slots)]
                for source, target, slots in news.moves
                if source in cluster.members
            ]
            self._send([client for _, client in found], [b"SMIGRATED", moves])

    def _view(self, client: Client) -> tuple[Viewer, str]:
        """By which addresses this client knows the cluster's nodes. Without any, all are where it has found this one."""
        return viewer_of(self._node, client), client.local_address.rpartition(":")[0]


def _owners(cluster: Cluster) -> dict[NodeId, int]:
    return {node: cluster.slotmap.bits(node) for node in cluster.slotmap.owners()}


def _written(slots: int) -> bytes:
    """Slots as clients read them: 1,5-7."""
    ranges = bits_to_ranges(slots)
    return ",".join([f"{first}-{last}" if last > first else str(first) for first, last in ranges]).encode()


def _address(cluster: Cluster, node: NodeId, viewer: Viewer, own_ip: str) -> bytes:
    """A node as CLUSTER SLOTS names it to the same client."""
    view = cluster.node_view(cluster.members[node])
    port = client_port(ClusterView((), tls_cluster=cluster.settings.tls_cluster), view, viewer)
    return b"%b:%d" % (endpoint(view, viewer) or own_ip.encode(), port)
