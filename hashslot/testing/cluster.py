"""`Cluster`: a local cluster for tests, with failures that happen only on request."""

import os
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from hashslot.local.launching.node_options import SYNC_SETTINGS
from hashslot.local.remote_control.messages import NodeHandle
from hashslot.testing.cluster_clients import ClusterClientFactory
from hashslot.testing.endpoints import format_url
from hashslot.testing.options import DataLoader, Version, format_target, resolve_cluster_size
from hashslot.testing.parts.assembly import ServerParts, assemble_parts
from hashslot.testing.parts.clock import ServerClock
from hashslot.testing.parts.cluster_failover import ClusterFailover
from hashslot.testing.parts.cluster_topology import ClusterTopology
from hashslot.testing.parts.cluster_writes import ClusterWriteGuard
from hashslot.testing.parts.group import Key, NodeGroup
from hashslot.testing.parts.history import FaultHistory
from hashslot.testing.parts.network import GroupNetwork
from hashslot.testing.parts.partial_renewal import PartialRenewal
from hashslot.testing.parts.resizing import ShardResizer
from hashslot.testing.parts.slot_moves import SlotMoves
from hashslot.testing.parts.topology import NodeName, NodeNames
from hashslot.testing.parts.unassigned_slots import UnassignedSlots
from hashslot.testing.servers import ManagedServers

if TYPE_CHECKING:
    import redis
    import redis.asyncio


class Cluster(ManagedServers):
    """A Redis-compatible cluster of local processes, with methods that inject failures.

    The first entries of `nodes` start as primaries and the rest as their replicas. Automatic failover is disabled, so
    the topology changes only when a method of this class changes it. Each failure method returns once all reachable
    nodes know about the failure.

    Args:
        shards: The number of shards. Defaults to 3, unless `target` fixes it.
        nodes: The total number of nodes, instead of `shards`.
        replicas: The number of replicas per primary. Defaults to 1, or to 0 with fewer than 3 shards or 6 nodes.
        zones: The number of availability zones over which each shard is spread. They are named "zone-1" and so on.
        port: The first node's port; the others use the following ports. 0 picks free ports.
        load: A function that receives a client and writes the initial data. `reset` restores this data.
        password: The password that clients need.
        tls: Whether clients and nodes connect with TLS, with generated certificates. By default, only if `target` needs it.
        sync: Whether replication is synchronous. Short for the setting `sync-eligible yes`.
        follow_time: Whether the nodes' clock follows freezegun and time-machine.
        version: The Redis version to behave as, from "6.2" to "8.8". Short for the setting `redis-version`.
            For Valkey, pass a setting such as `valkey_version="8.1"` instead.
        target: A managed service whose restrictions apply, such as "elasticache", or the path of a target file.
        settings: redis.conf settings for all nodes, such as `{"maxmemory": "100mb"}`.
        **more: Further settings, with underscores for hyphens: `maxclients=100`, `appendonly=True`.

    Raises: TypeError for an unknown option; ValueError for both `shards` and `nodes`. NotStarted from `start` or the
        `with` statement if the nodes cannot be started, and from other methods if the cluster is not running.
        TimeoutError from the failure methods if the cluster does not settle within 30 seconds.

    Example:
        with Cluster(shards=3) as cluster:
            client = cluster.get_client(decode_responses=True)
            client.set("a", 1)
            cluster.kill("a")  # Returns once a replica has been promoted.
            assert client.get("a") == "1"
    """

    def __init__(
        self,
        *,
        shards: int | None = None,
        nodes: int | None = None,
        replicas: int | None = None,
        zones: int | None = None,
        port: int = 0,
        load: DataLoader | None = None,
        password: str = "",
        tls: bool | None = None,
        sync: bool = False,
        follow_time: bool = False,
        version: Version | None = None,
        target: str | os.PathLike[str] | None = None,
        settings: Mapping[str, object] | None = None,
        **more: object,
    ) -> None:
        """Configure a local test cluster; nothing runs until `start` or the `with` statement."""
        more = {**(SYNC_SETTINGS if sync else {}), **(settings or {}), **more, **format_target(target)}
        nodes, replicas = resolve_cluster_size(shards, nodes, replicas, str(more.get("target", "")))
        if "unixsocket" in more and nodes > 1:
            raise TypeError("Cluster() has no option 'unixsocket', because redirects need TCP. Server() has it.")
        self._primary_count = nodes // (1 + replicas)
        self._client_factory = ClusterClientFactory()
        super().__init__(
            nodes=nodes, replicas=replicas, port=port, load=load, settings=more,
            password=password, tls=tls, follow_time=follow_time, version=version, zones=zones,
        )  # fmt: skip

    def _assemble(self, group: NodeGroup, history: FaultHistory, clock: ServerClock) -> ServerParts:
        """Create the parts of a cluster, and keep those that only this class uses."""
        topology = ClusterTopology(group, self._primary_count)
        network = GroupNetwork(group, topology)
        writes = ClusterWriteGuard(group, topology, network)
        self._failover = ClusterFailover(group, topology, history, network, writes)
        renewal = PartialRenewal(group, topology)
        parts = assemble_parts(group, history, clock, topology, network, writes, self._failover, renewal)
        self._moves = SlotMoves(group, topology, history, writes)
        self._resizer = ShardResizer(group, topology, history, writes, parts.restorer, parts.node_faults, self._moves)
        self._topology = topology
        self._unassigned = UnassignedSlots(group, topology, history)
        return parts

    # Clients ----------------------------------------------------------------------------------------------------------

    def get_client(self, **options: Any) -> redis.RedisCluster:
        """Return a new `redis.RedisCluster`, passing `options` to its constructor. The caller closes it.

        It differs from a client that you create in one way: if an earlier client has sent COMMAND, it gets a copy of that
        reply instead of sending the command again. `connect(redis.RedisCluster)` creates a client without that shortcut.
        """
        from redis import RedisCluster

        if self._may_fail_command(options):
            return self.connect(RedisCluster, **options)
        return self.connect(self._client_factory.create_client, **options)

    def get_async_client(self, **options: Any) -> redis.asyncio.RedisCluster:
        """Return a new `redis.asyncio.RedisCluster`, as `get_client` does. The caller closes it."""
        from redis.asyncio import RedisCluster

        if self._may_fail_command(options):
            return self.connect(RedisCluster, **options)
        return self.connect(self._client_factory.create_async_client, **options)

    def _may_fail_command(self, options: Mapping[str, Any]) -> bool:
        """Return whether an ACL or an injected fault could make COMMAND fail for a new client with `options`.

        Such a client must really send COMMAND, and cannot use a cached reply.
        """
        has_user = "username" in options or "credential_provider" in options
        return has_user or bool(self._parts.request_faults.injected) or self._parts.group.details.restricts_default_user

    def _run_loader(self, fill: DataLoader, client: object) -> None:
        """Call the user's function `fill` with `client`, so that it writes the cluster's initial data.

        Raises: ValueError if `fill` moves slots, because a reset would then lose their keys.
        """
        count = self._moves.count
        super()._run_loader(fill, client)
        if self._moves.count != count:
            raise ValueError("A load function cannot move slots or change the shards. Do that in the test.")

    # Addresses --------------------------------------------------------------------------------------------------------

    @property
    def endpoint(self) -> tuple[str, int]:
        """A host and port that never change and lead to a reachable node, like the endpoint of a managed service."""
        return self._parts.endpoint.open()

    @property
    def endpoint_url(self) -> str:
        """The URL of `endpoint`, with any password and TLS files."""
        return format_url(*self.endpoint, self.password, self.tls_options)

    def change_addresses(self, which: NodeNames | None = None) -> None:
        """Restart nodes with their data on new ports, as in an upgrade of a managed service. Only `endpoint` stays.

        The old ports refuse connections until `reset` is called. As in `restart`, a primary is replaced if one of its
        replicas keeps running.

        Args:
            which: As for `kill`. The default is all nodes at once.

        Raises: ValueError if a node has a fault other than `slow`, or a slot has no owner.

        Example:
            client = redis.RedisCluster.from_url(cluster.endpoint_url, dynamic_startup_nodes=False)
            cluster.change_addresses()
            client.set("a", 1)  # Without that option, the client has forgotten the endpoint.
        """
        self._topology.require_assigned_slots("change addresses")
        self._parts.group.require_states("change addresses", "up", "slow")
        nodes = self.nodes if which is None else self._topology.select_nodes(which)
        self._topology.mark_reshaped()
        self._parts.node_faults.restart_on_new_ports(nodes)
        self._topology.wait_until_listed()

    # Roles ------------------------------------------------------------------------------------------------------------

    def replicas_of(self, which: NodeName) -> list[NodeHandle]:
        """Return the reachable replicas of a primary.

        Args:
            which: The primary, or a key that it serves.
        """
        return self._parts.topology.find_replicas(self.node(which))

    def failover(self, which: NodeName | None = None, *, force: bool = False) -> None:
        """Promote a replica to primary of its shard.

        If the primary is reachable, this is a coordinated CLUSTER FAILOVER, which loses no writes. Otherwise the
        replica takes over.

        Args:
            which: Any node of the shard, or a key that the shard serves.
            force: Whether a synchronous shard that waits for a node with all its acknowledged writes gives them up, as
                after CLUSTER FAILOVER TAKEOVER. Its reachable node with the most data then serves.

        Raises: ValueError if the shard has no slots or no reachable replica, the replica lags behind a reachable primary,
            or a synchronous shard could lose acknowledged writes without `force`.
        """
        self._failover.fail_over(self.node(which), force)

    # Slots and shards -------------------------------------------------------------------------------------------------

    def move_slot(self, key: Key, to: NodeName) -> None:
        """Migrate the hash slot of `key`, with all its keys, and wait until every node knows the new owner.

        Args:
            key: Any key in the slot.
            to: The target primary, or a key that it serves. Nothing happens if it already owns the slot.

        Raises: ValueError if the target is no reachable primary or the slot is half migrated; also if another slot of either
            node is, while any node is paused, partitioned or lagging.
        """
        self._moves.move_slot(key, to)

    def start_move(self, key: Key, *more: Key, to: NodeName | None = None) -> NodeHandle:
        """Leave a slot half migrated: the given keys move to the target, and all other keys of the slot stay.

        The owner then answers ASK for each key that it lacks, and TRYAGAIN for a request with keys on both sides. The
        target serves the slot only after ASKING. This lasts until `finish_move`, `undo_move` or `reset` is called.
        Another call moves more keys of the slot.

        Args:
            key, *more: The keys to move, which must share a slot. They need not exist.
            to: The target primary, or a key that it serves. The default is the first other primary.

        Returns the target.

        Raises: ValueError if the keys are in different slots, the target is no other running primary, or a node is
            paused, partitioned or lagging.

        Example:
            client.mset({"{cart}:items": 2, "{cart}:total": 30})
            cluster.start_move("{cart}:items")
            assert client.get("{cart}:items") == b"2"  # The client has followed an ASK.
        """
        return self._moves.start_move(key, *more, to=to)

    def finish_move(self, key: Key) -> None:
        """Move the remaining keys of a half-migrated slot, and wait until every node knows that the target owns it.

        Args:
            key: Any key in the slot.

        Raises: ValueError if the slot is not half migrated, its owner or target is killed, or a node is paused,
            partitioned or lagging.
        """
        self._moves.close_slot(key, "finish")

    def undo_move(self, key: Key) -> None:
        """Give all keys of a half-migrated slot back to its owner, with the writes that they have had meanwhile.

        Clients would miss keys that moved against the direction of an open slot. So the move is finished first, and the
        slot then moves back as a whole. The argument and the errors are those of `finish_move`.
        """
        self.move_slot(key, to=self._moves.close_slot(key, "undo"))

    def unassign_slot(self, key: Key) -> None:
        """Leave the slot of `key` without an owner until `heal` gives it back, with its keys.

        CLUSTER SLOTS omits the slot, and requests for it get CLUSTERDOWN. As in Redis, so do those for all other slots,
        unless `cluster-require-full-coverage` is off. Meanwhile, no node can be taken down, and no role or owner changed.

        Args:
            key: Any key in the slot.

        Raises: ValueError if the slot is half migrated or its owner's only one, or a node is killed, paused or partitioned.
        """
        self._unassigned.unassign(key)

    def heal(self) -> None:
        """Restart killed nodes, resume paused ones, end partitions, lag and latency, and wait until all nodes are healthy.

        Dropped connections are closed, unassigned slots return to their owners, and faults with `times=None` end.
        The current data, roles, addresses and clock are kept. Use `reset` to return to the initial state.
        """
        super().heal()
        self._unassigned.heal()

    def add_shard(self, *, replicas: int | None = None, slots: int | None = None) -> NodeHandle:
        """Start a new primary and its replicas, move slots to it, and wait until every node knows the new owners.

        The new nodes come last in `nodes`, and are spread over the cluster's zones. `reset` removes them.

        Args:
            replicas: The number of replicas, at most 16. The default is the number that most shards have.
            slots: The number of slots to take from the other shards, in proportion to their size. The default is an
                equal share. With 0, the shard stays empty.

        Returns the new primary.

        Raises: ValueError if an argument is out of range, a slot is half migrated, or a node has a fault other than
            `slow`. NotStarted if a node cannot be started.

        Example:
            primary = cluster.add_shard(slots=0)
            cluster.start_move("orders", to=primary)  # ASK now names a node that CLUSTER SLOTS does not list.
        """
        return self._resizer.add_shard(replicas=replicas, slots=slots)

    def remove_shard(self, which: NodeName) -> None:
        """Move all slots of a shard to the other shards, stop its nodes, and make the cluster forget them.

        They leave `nodes`, and the other nodes keep their numbers. `reset` brings back those that the cluster started with.

        Args:
            which: Any node of the shard, or a key that the shard serves.

        Raises: ValueError if it is the only shard, a slot is half migrated, or a node has a fault other than `slow`.
        """
        self._resizer.remove_shard(which)
