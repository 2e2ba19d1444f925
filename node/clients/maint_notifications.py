"""CLIENT MAINT_NOTIFICATIONS: warn clients before data moves. No I/O.

Client libraries call this feature smart client handoffs. They relax their timeouts during maintenance, and afterwards
connect to wherever the data is. A connection gets one of two families of push messages.

In a cluster:
    SMIGRATING seq slots                    these slots are about to get a new owner, for any reason
    SMIGRATED seq [[from, to, slots] ...]   the move is over; an empty list means that the slots stayed

On a standalone server:
    FAILING_OVER seq seconds shards         another server is about to replace this one; ends with FAILED_OVER seq shards
    MOVING seq seconds address              it has been replaced: connect to `address` within `seconds`
    MIGRATING seq seconds shards            a primary's data is about to replace all data; ends with MIGRATED seq shards

The formats are those that redis-py, node-redis, Lettuce, Jedis and go-redis parse: numbers are integers, and everything
else is a string. `seq` increases, and distinguishes messages even across nodes.

Nothing is sent unless `maint-notifications` is on. Libraries request the messages by default, and their reactions harm
applications that work on Redis and Valkey, which send none. redis-py reconnects all busy connections to a source node, so
subscribers lose unread messages, and it shortens long socket timeouts to 10 s. node-redis aborts blocked commands. A node
cannot spare only those clients: it does not know which connections share a pool, and an idle connection reads a message
only with its next command, when the application may have subscribed or blocked since.
"""

from collections.abc import Callable, Iterable
from itertools import groupby
from typing import Final, NamedTuple

from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.slots import bits_to_ranges
from hashslot.cluster.views import ClientProfile, ClusterView, client_endpoint, client_port
from hashslot.gossip.ids import NodeId
from hashslot.node.clients.moving_slots import SlotMoveTracker, SlotNotification, SlotsMigrating
from hashslot.node.clients.pubsub import PubSub
from hashslot.node.protocol.resp import Push, Reply
from hashslot.node.state.client import Client
from hashslot.node.state.core import NodeCore
from hashslot.node.state.redirection import get_viewer

NO_ADDRESS: Final = "none"
ENDPOINT_TYPES: Final = ("internal-ip", "internal-fqdn", "external-ip", "external-fqdn", NO_ADDRESS)
"""The kinds of address that a client can ask for in MOVING.

A node knows only one address of another node and always sends that. With `none`, the client reconnects to its
configured address after half the time.
"""

_START_DELAY_S: Final = 1
"""The announced event starts within this many seconds."""
_MOVING_TTL_S: Final = 30
"""How long a client that has moved prefers the new address to its configured one."""
_SEQUENCE_STRIDE: Final = 1024
"""Each node uses its own remainder modulo this number, which keeps sequence numbers of different nodes apart."""


class MaintenanceState(NamedTuple):
    """The maintenance that is about to affect this node.

    Attributes:
        leaving_slots: In a cluster, the bitmap of slots that are about to move elsewhere.
        is_failing_over: On a standalone server, whether another server is about to replace it.
        primary: On a standalone server that has become a replica, the address of its primary.
        is_loading: On a standalone server, whether that primary's data is about to replace its own.
    """

    leaving_slots: int = 0
    is_failing_over: bool = False
    primary: tuple[str, int] | None = None
    is_loading: bool = False


class MaintenanceNotifier:
    """Sends maintenance notifications to the clients that have enabled them."""

    def __init__(
        self, core: NodeCore, pubsub: PubSub, get_maintenance: Callable[[], MaintenanceState], get_replid: Callable[[], str]
    ) -> None:
        """Create the notifier that warns clients of migrations and failovers (CLIENT MAINT_NOTIFICATIONS)."""
        self._core, self._pubsub, self._get_maintenance, self._get_replid = core, pubsub, get_maintenance, get_replid
        self.clients: dict[Client, str] = {}
        """The subscribed clients, each with its requested endpoint type."""
        self._slot_moves = SlotMoveTracker({})
        self._shard_primary: NodeId | None = None
        """The primary of this node's shard at the last poll."""
        self._is_failing_over = self._is_loading = False
        self._sequence = 0

    def enable(self, client: Client, endpoint_type: str) -> None:
        """Subscribe `client` to push messages about slot migrations and failovers.

        `endpoint_type` is its MOVING-ENDPOINT-TYPE option, which decides whether MOVING messages include an address.
        Maintenance that is already in progress is announced after the reply. Does nothing if `maint-notifications` is off.
        """
        if not self._core.config.maint_notifications:
            return
        if not self.clients:  # No state was tracked while there were no subscribers.
            if (cluster := self._core.cluster) is None:
                maintenance = self._get_maintenance()
                self._is_failing_over, self._is_loading = maintenance.is_failing_over, maintenance.is_loading
            else:
                self._slot_moves = SlotMoveTracker(_get_slots_by_owner(cluster))
                self._shard_primary = cluster.shard_primary(cluster.myself).id
        is_new = client not in self.clients
        self.clients[client] = endpoint_type
        if is_new and (in_progress := self._build_in_progress_message()):
            self._core.io.call_soon(lambda: self._send([client], in_progress))

    def disable(self, client: Client) -> None:
        """Stop sending maintenance notifications to `client`, which has turned them off or has disconnected."""
        self.clients.pop(client, None)

    def poll(self) -> None:
        """Notify subscribed clients of slot moves, failovers and full syncs that have started or ended since the last call.

        Called periodically.
        """
        if not self.clients:
            return
        maintenance, cluster = self._get_maintenance(), self._core.cluster
        if cluster is not None:
            primary_id = cluster.shard_primary(cluster.myself).id
            failed = [member.id for member in cluster.members.values() if member.is_failed]
            concerned = {*failed, primary_id, self._shard_primary or primary_id}
            self._shard_primary = primary_id
            for notification in self._slot_moves.poll(
                _get_slots_by_owner(cluster), maintenance.leaving_slots, concerned, self._core.io.monotonic_ms()
            ):
                self._send_slot_notification(cluster, notification)
            return
        if maintenance.is_loading is not self._is_loading:
            self._is_loading = maintenance.is_loading
            self._broadcast(
                [b"MIGRATING", _START_DELAY_S, self._shard_list]
                if maintenance.is_loading
                else [b"MIGRATED", self._shard_list]
            )
        if maintenance.is_failing_over is not self._is_failing_over:
            self._is_failing_over = maintenance.is_failing_over
            self._broadcast(
                [b"FAILING_OVER", _START_DELAY_S, self._shard_list]
                if maintenance.is_failing_over
                else [b"FAILED_OVER", self._shard_list]
            )
            if not maintenance.is_failing_over and maintenance.primary is not None:
                self._send_moving(*maintenance.primary)

    def _build_in_progress_message(self) -> list[Reply]:
        """Return the SMIGRATING, FAILING_OVER or MIGRATING message for the maintenance in progress, or [] if there is none.

        The message has no sequence number yet.
        """
        if self._slot_moves.announced is not None:
            return [b"SMIGRATING", _format_slot_ranges(self._slot_moves.announced.slots)]
        if self._is_failing_over:
            return [b"FAILING_OVER", _START_DELAY_S, self._shard_list]
        return [b"MIGRATING", _START_DELAY_S, self._shard_list] if self._is_loading else []

    @property
    def _shard_list(self) -> bytes:
        """The value for the `shards` field of a maintenance push message outside cluster mode, such as FAILING_OVER.

        It is a JSON list that holds the replication ID. Clients only log it.
        """
        return b'["%b"]' % self._get_replid().encode()

    # Sending ----------------------------------------------------------------------------------------------------------

    def _broadcast(self, message: list[Reply]) -> None:
        """Push `message` to every client that has enabled CLIENT MAINT_NOTIFICATIONS."""
        self._send(self.clients, message)

    def _send(self, clients: Iterable[Client], message: list[Reply]) -> None:
        """Push `message` to `clients`, inserting the next sequence number as its second element.

        Clients that have switched back to RESP2 are skipped, because they could not tell the message from a reply.
        """
        core, cluster = self._core, self._core.cluster
        node_number = 0 if cluster is None else int(cluster.myself.id[:8], 16) % _SEQUENCE_STRIDE
        self._sequence = max(core.io.monotonic_ms() * _SEQUENCE_STRIDE + node_number, self._sequence + _SEQUENCE_STRIDE)
        receivers = [client for client in clients if client.protocol == 3 and (cluster is None or _knows_slot_moves(client))]
        self._pubsub.send(receivers, Push([message[0], self._sequence, *message[1:]]))

    def _send_moving(self, host: str, port: int) -> None:
        """Push MOVING to the subscribed clients, telling them to reconnect to the new primary at `host`:`port`.

        Clients whose MOVING-ENDPOINT-TYPE is `none` get the message without the address.
        """
        address = f"{host}:{port}".encode()
        with_address = [client for client, kind in self.clients.items() if kind != NO_ADDRESS]
        self._send(with_address, [b"MOVING", _MOVING_TTL_S, address])
        self._send(self.clients.keys() - with_address, [b"MOVING", _MOVING_TTL_S, None])

    def _send_slot_notification(self, cluster: ClusterMachine, notification: SlotNotification) -> None:
        """Send SMIGRATING or SMIGRATED to all subscribed clients, with node addresses as each client sees them."""
        if isinstance(notification, SlotsMigrating):
            self._broadcast([b"SMIGRATING", _format_slot_ranges(notification.slots)])
            return
        by_view = sorted(
            ((self._get_address_view(client), client) for client in self.clients), key=lambda entry: repr(entry[0])
        )
        for (viewer, own_ip), group in groupby(by_view, key=lambda entry: entry[0]):
            moves: list[Reply] = [
                [
                    _format_node_address(cluster, source, viewer, own_ip),
                    _format_node_address(cluster, target, viewer, own_ip),
                    _format_slot_ranges(slots),
                ]
                for source, target, slots in notification.moves
                if source in cluster.members
            ]
            self._send([client for _, client in group], [b"SMIGRATED", moves])

    def _get_address_view(self, client: Client) -> tuple[ClientProfile, str]:
        """Return what decides how node addresses are shown to `client`: its `ClientProfile` and the IP it connected to.

        The profile says whether it gets IPs or hostnames, and TLS or plain ports. The IP is shown for a node whose
        address is unknown.
        """
        return get_viewer(self._core, client), client.local_address.rpartition(":")[0]


def _knows_slot_moves(client: Client) -> bool:
    """Return whether the client's library understands SMIGRATING and SMIGRATED.

    redis-py 7.0 and 7.1 ask for notifications by default, but pass these two to the application as pub/sub messages.
    """
    return not (client.lib_name.startswith(b"redis-py") and client.lib_version.startswith((b"7.0.", b"7.1.")))


def _get_slots_by_owner(cluster: ClusterMachine) -> dict[NodeId, int]:
    """Return the slot bitmap of every node that owns slots."""
    return {node: cluster.slotmap.bits(node) for node in cluster.slotmap.owners()}


def _format_slot_ranges(slots: int) -> bytes:
    """Format a slot bitmap as a list of ranges, such as `1,5-7`."""
    ranges = bits_to_ranges(slots)
    return ",".join([f"{first}-{last}" if last > first else str(first) for first, last in ranges]).encode()


def _format_node_address(cluster: ClusterMachine, node: NodeId, viewer: ClientProfile, own_ip: str) -> bytes:
    """Return the `host:port` of `node` as CLUSTER SLOTS would report it to a client with the profile `viewer`.

    `own_ip`, the IP that the client connected to, is used as the host if the node's is unknown.
    """
    view = cluster.node_view(cluster.members[node])
    port = client_port(ClusterView((), tls_cluster=cluster.settings.tls_cluster), view, viewer)
    return b"%b:%d" % (client_endpoint(view, viewer) or own_ip.encode(), port)
