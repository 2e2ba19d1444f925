"""`Cluster`: a local cluster for tests, with failures that happen only on request.

Replicas are promoted with CLUSTER FAILOVER TAKEOVER, which needs no timeout and no majority, but also bypasses the checks of
synchronous replication. In that mode, this module therefore promotes only a node that has all acknowledged writes.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from hashslot.client.replies import NodeReplyError, parse_info_fields
from hashslot.local.health import (
    Layout,
)
from hashslot.local.messages import LauncherCommand, NodeHandle
from hashslot.local.node_options import SYNC_SETTINGS
from hashslot.testing.cluster_clients import ClusterClientFactory, SlotRanges
from hashslot.testing.endpoints import ClusterEndpoint
from hashslot.testing.options import Version, format_target, resolve_cluster_size
from hashslot.testing.processes import NodeName
from hashslot.testing.resizing import ResizableCluster
from hashslot.testing.state import DataLoader
from hashslot.testing.topology import RENEWAL_TIMEOUT_S

_FAILOVER_ATTEMPTS, _FAILOVER_TIMEOUT_S = 5, 6.0
"""By default, the nodes give up a manual failover after five seconds."""
_ANNOUNCEMENT_TIMEOUT_S = 2.0


@dataclass(slots=True)
class _AcknowledgedWrites:
    """The location of the writes that a synchronous primary had acknowledged when it stopped serving.

    Attributes:
        offset: Where they end in its replication stream.
        replica_ids: The nodes that followed this stream. Another node's offset may count different writes.
        in_sync_epochs: The last sync epoch in which each of them was in the in-sync set. Although INFO omits a replica
            once its link has closed, the primary waits for it until the next epoch.
        are_saved: Whether the primary's RDB file has them.
        are_outdated: Whether the primary has been replaced, so that its shard may have later writes.
    """

    offset: int = 0
    replica_ids: set[str] = field(default_factory=set)
    in_sync_epochs: dict[str, str] = field(default_factory=dict)
    are_saved: bool = False
    are_outdated: bool = False


class Cluster(ClusterEndpoint, ResizableCluster):
    """A Redis-compatible cluster of local processes, with methods that inject failures.

    The first entries of `nodes` start as primaries and the rest as their replicas. Automatic failover is disabled, so
    the topology changes only when a method of this class changes it. Each failure method returns once all reachable
    nodes know about the failure. Wherever a node is expected, a key can be passed instead: it stands for the primary
    that currently serves that key.

    Args:
        nodes: The total number of nodes. Defaults to 6, unless `target` fixes the number of shards.
        replicas: The number of replicas per primary. Defaults to 1 with six or more nodes, otherwise 0.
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

    Raises: TypeError for an unknown option. NotStarted from `start` or the `with` statement if the nodes cannot be
        started, and from other methods if the cluster is not running. TimeoutError from the failure methods if the
        cluster does not settle within 30 seconds.

    Example:
        with Cluster(nodes=6) as cluster:
            client = cluster.get_client(decode_responses=True)
            client.set("a", 1)
            cluster.kill("a")  # Returns once a replica has been promoted.
            assert client.get("a") == "1"
    """

    def __init__(
        self,
        *,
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
        nodes, replicas = resolve_cluster_size(nodes, replicas, str(more.get("target", "")))
        if "unixsocket" in more and nodes > 1:
            raise TypeError("Cluster() has no option 'unixsocket', because redirects need TCP. Server() has it.")
        super().__init__(
            nodes=nodes, replicas=replicas, port=port, load=load, settings=more,
            password=password, tls=tls, follow_time=follow_time, version=version, zones=zones,
        )  # fmt: skip
        self._primary_count = self._shard_count = nodes // (1 + replicas)
        self._client_factory = ClusterClientFactory()
        self._initial_layout: Layout = {}
        self._initial_slots: SlotRanges = []
        self._acknowledged: dict[str, _AcknowledgedWrites] = {}
        """The writes of each synchronous primary that is out of service, by node ID."""

    def get_client(self, **options: Any) -> Any:
        """Return a new `redis.RedisCluster`, passing `options` to its constructor. The caller closes it."""
        if self._may_fail_command(options):
            return super().get_client(**options)
        slots = None if self._list_used_nodes() else self._initial_slots
        return self.connect(partial(self._client_factory.create_client, slots), **options)

    def get_async_client(self, **options: Any) -> Any:
        """Return a new `redis.asyncio.RedisCluster`, passing `options` to its constructor. The caller closes it."""
        if self._may_fail_command(options):
            return super().get_async_client(**options)
        return self.connect(self._client_factory.create_async_client, **options)

    def _may_fail_command(self, options: Mapping[str, Any]) -> bool:
        """Return whether an ACL or an injected fault could make COMMAND fail for a new client with `options`.

        Such a client must really send COMMAND, and cannot use a cached reply.
        """
        has_user = "username" in options or "credential_provider" in options
        return has_user or bool(self._request_faults) or self._details.restricts_default_user

    def _get_initial_primaries(self) -> list[NodeHandle]:
        """Return the nodes that were primaries when the cluster started, whatever their roles are now."""
        return self.nodes[: self._primary_count]

    def _on_all_started(self) -> None:
        """Clear the records of earlier failures and resizing, and record the roles and slots of the new nodes."""
        super()._on_all_started()
        self._acknowledged.clear()
        self._shard_count, self._is_resized = self._primary_count, False
        self._initial_layout = self._fetch_layout(self.nodes[0])
        self._wait_for_in_sync_sets()

    def _finish_reset(self) -> None:
        """Finish a reset, and cache the reply of CLUSTER SLOTS for new clients if the topology may have changed.

        The reply is cached only if it lists every node at that node's own address.
        """
        may_have_changed = self._needs_full_reset
        super()._finish_reset()
        if may_have_changed:
            with suppress(TimeoutError):
                self._wait_until(self._fetch_slots, "", _ANNOUNCEMENT_TIMEOUT_S)
            listed = sorted(address for _, _, addresses in self._initial_slots for address in addresses)
            if listed != sorted(node.address for node in self.nodes):
                self._initial_slots = []

    def _fetch_slots(self) -> bool:
        """Fetch and cache CLUSTER SLOTS, and return whether the reply lists all nodes.

        As in Redis, a replica is listed only once the others know that it has received some data. Nodes that are missing
        are therefore asked to announce their offsets.
        """
        ranges = self._connections.execute([self.nodes[0].address], ["CLUSTER", "SLOTS"])[0][0]
        self._initial_slots = [(low, high, [((n[0] or b"").decode(), n[1]) for n in nodes]) for low, high, *nodes in ranges]
        listed = {node[2].decode() for _, _, *nodes in ranges for node in nodes}
        missing = [node.address for node in self.nodes if node.id not in listed]
        self._connections.execute(missing, ["REHEARSE", "TELL"])
        return not missing

    def _try_partial_renewal(self) -> bool:
        """Try to restore the cluster's initial state by restarting only some nodes. Return whether that succeeded.

        A node is restarted if it is down or has been restarted by the test. So is the initial primary of its shard, and of
        each shard that has changed. These primaries start with a higher epoch, so that their replicas follow them again.
        """
        if self._is_resized:
            return False
        try:
            self.refresh_nodes()
            kept = self._choose_kept_nodes()
            if not kept or self._has_elections:
                return False
            restarted = [node.number for node in self.nodes if node not in kept]
            self._set_clock(self._kept_clock, is_mocked=True)
            replies = self._execute(
                kept, ["REHEARSE", "LAG", 0], ["REHEARSE", "SLOW", 0], ["CLIENT", "UNPAUSE"], ["REHEARSE", "CUT", "BUS"],
                ["CLUSTER", "INFO"],
            )  # fmt: skip
            epoch = max(int(parse_info_fields(reply[-1])["cluster_current_epoch"]) for reply in replies)
            self._demote_successors(kept)
            if restarted:
                self._connections.drop(self.nodes[number].address for number in restarted)
                self._send_to_launcher(LauncherCommand("renew", only=restarted, epoch=epoch))
            self._await_initial_layout(kept)
        except OSError:
            return False
        return True

    def _demote_successors(self, kept: list[NodeHandle]) -> None:
        """Turn the promoted replicas among the nodes `kept` back into replicas of their initial primaries.

        Otherwise a promoted replica would keep its slots, even if the initial primary returned with a higher epoch. A shard
        is skipped if its initial primary has become a replica.
        """
        for node in kept:
            if primary_id := self._initial_layout[node.id][1]:
                view = self._fetch_view(node)
                if view[node.id].slots and view[primary_id].is_primary:
                    self._execute([node], ["FLUSHALL"], ["CLUSTER", "FLUSHSLOTS"], ["CLUSTER", "REPLICATE", primary_id])

    def _choose_kept_nodes(self) -> list[NodeHandle]:
        """Return the nodes that can keep running while the cluster is restored to its initial state.

        The list is empty if slots have moved or are moving.
        """
        intact = [node for node in self._reachable_nodes if node.pid == self._initial_pids[node.number]]
        layout, initial = self._fetch_layout(intact[0]) if intact else {}, self._initial_layout
        views = self._execute(intact, ["CLUSTER", "NODES"])
        if any(b"[" in view for (view,) in views):  # A slot is open.
            return []
        if sorted(slots for slots, _ in layout.values()) != sorted(slots for slots, _ in initial.values()):
            return []
        # No epoch takes back slots that were handed over, so each shard must have its own again.
        owners = {node_id: slots for node_id, (slots, _) in layout.items() if slots and node_id in initial}
        if any(slots != initial[initial[node_id][1] or node_id][0] for node_id, slots in owners.items()):
            return []
        changed = [node for node in self.nodes if node not in intact or layout.get(node.id) != initial[node.id]]
        primary_ids = {initial[node.id][1] or node.id for node in changed}
        return [node for node in intact if node.id not in primary_ids]

    def _await_initial_layout(self, kept: list[NodeHandle]) -> None:
        """Wait until all nodes have their initial roles and slots again, and then restore the initial data.

        All nodes except `kept` have just been restarted.

        Raises: OSError if the nodes do not return to the initial layout.
        """
        restarted = [node for node in self.nodes if node not in kept]
        for node in restarted:
            self._wait_until_loaded(node)
        self._forget_failures(restarted)
        self._execute(kept, ["REHEARSE", "FAILED"])
        self._wait_for_agreement(self._initial_layout)
        self._wait_until(self._do_epochs_agree, "the nodes disagree about epochs", RENEWAL_TIMEOUT_S)
        self._execute(self.nodes, ["REHEARSE", "AGREED"])
        self._wait_for_replicas()
        self._finish_renewal(restarted)

    def _do_epochs_agree(self) -> bool:
        """Return whether all nodes have the same current epoch. If not, make them gossip.

        A restarted primary that had kept its slots brings a new epoch, but no change of the layout.
        """
        replies = self._execute(self.nodes, ["CLUSTER", "INFO"])
        if len({parse_info_fields(info)["cluster_current_epoch"] for (info,) in replies}) == 1:
            return True
        self._execute(self.nodes, ["REHEARSE", "TELL"])
        return False

    # Failure injection ------------------------------------------------------------------------------------------------

    def _announce_unreachable(self) -> None:
        """Make the reachable nodes mark exactly the unreachable ones as failed now, without waiting for the node timeout."""
        reachable = self._reachable_nodes
        self._execute(reachable, ["REHEARSE", "FAILED", *(member.id for member in self.nodes if member not in reachable)])

    def _promote_replicas(self, nodes: list[NodeHandle], *, complete: bool = False, force: bool = False) -> None:
        """Promote a replica in place of each primary in `nodes`, then wait until the cluster serves again.

        `nodes` are killed, paused or partitioned. A primary that has no suitable replica is skipped.
        """
        if not self._reachable_nodes:
            return
        for node in nodes:
            owns_slots = self._fetch_view(self._reachable_nodes[0])[node.id].slots
            if owns_slots and (successor := self._choose_successor(node, complete=complete, force=force)):
                self._take_over(node, successor)
            elif owns_slots and not complete and node.id in self._acknowledged:
                self._add_event(_explain_waiting(node))
        self._finish_takeovers()

    def _finish_takeovers(self) -> None:
        """After promoting replicas, wait until all reachable nodes know the new primaries and serve clients again."""
        self._wait_for_agreement()
        # In a small cluster the remaining primaries were a minority, and would otherwise wait before serving again.
        self._execute(self._reachable_nodes, ["REHEARSE", "AGREED"])
        self._wait_until(self._is_serving, "a node still reports that the cluster is down")

    def _take_over(self, primary: NodeHandle, successor: NodeHandle) -> None:
        """Run CLUSTER FAILOVER TAKEOVER on `successor`, so that it serves the shard of the unreachable or fenced `primary`.

        `successor` may be the fenced `primary` itself.
        """
        try:
            self._execute([successor], ["CLUSTER", "FAILOVER", "TAKEOVER"])
        except NodeReplyError:
            if not self._owns_slots(successor):  # With automatic failover enabled, it may just have been elected.
                raise
        if primary.id in self._acknowledged:  # It may return before any node that knows of its successor.
            self._acknowledged[primary.id].are_outdated = True
        self._acknowledged.pop(successor.id, None)
        self._end_lag(successor)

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
        node = self.node(which)
        view = self._fetch_view(self._reachable_nodes[0]) if self._reachable_nodes else {}
        primary_id = (node.id in view and view[node.id].primary) or node.id
        primary = next(member for member in self.nodes if member.id == primary_id)
        candidates = self._find_replicas(primary)
        is_fenced = primary in self._list_fenced()
        if is_fenced or (candidates and primary not in self._reachable_nodes):
            self._replace_primary(primary, [*candidates, primary] if is_fenced else candidates, force)
            return
        if not candidates:
            raise ValueError(f"{primary.host}:{primary.port} has no replica that is reachable, so it cannot fail over")
        if not self._owns_slots(primary):
            raise ValueError(f"{primary.host}:{primary.port} has no slots, so it cannot fail over. Move a slot to it first.")
        successor = node if node in candidates else min(candidates, key=self._is_lagging)
        if self._is_lagging(successor):
            raise ValueError(f"{successor.host}:{successor.port} lags. Call heal() first, or kill the primary.")
        self._record("fail over from", [primary])
        self._fail_over_to(successor)
        self._wait_for_agreement()
        self._wait_for_replicas()
        self._wait_for_in_sync_sets()
        self.checkpoint()

    def _fail_over_to(self, replica: NodeHandle) -> None:
        """Promote `replica` gracefully. An attempt expires while a synchronous primary still waits for a lagging sibling."""
        for _ in range(_FAILOVER_ATTEMPTS):
            self._execute([replica], ["CLUSTER", "FAILOVER"])
            with suppress(TimeoutError):
                self._wait_until(partial(self._owns_slots, replica), "", _FAILOVER_TIMEOUT_S)
                return
        raise TimeoutError("the replica has not been promoted")

    def _replace_primary(self, primary: NodeHandle, candidates: list[NodeHandle], force: bool) -> None:
        """Promote one of `candidates` in place of `primary`, which is unreachable or may lack acknowledged writes.

        If none can safely take over, `force` promotes the one with the most data.

        Raises: ValueError if none can and `force` is false.
        """
        successor = self._choose_successor(primary)
        if successor is None and not force:
            raise ValueError(f"Cannot fail over: {_explain_waiting(primary)}")
        self._record("fail over from", [primary], note="" if successor else "by force")
        self._take_over(primary, successor or max(candidates, key=self._fetch_offset))
        self._finish_takeovers()
        if primary in candidates:
            self._rejoin([])
        self.checkpoint()

    def _rejoin(self, isolated: list[NodeHandle]) -> None:
        """Reconnect the `isolated` nodes, and wait until all reachable nodes agree, are in sync and serve clients."""
        nodes = self._reachable_nodes
        stayed = [node for node in nodes if node not in isolated]
        self._apply_partitions(stayed)
        if self._has_elections and stayed:
            self._demote_replaced_primaries(isolated, stayed)
        # Their clients stay blocked until these nodes have learned the current slot owners.
        self._apply_partitions(isolated, clients=True)
        self._announce_unreachable()
        self._wait_for_agreement()
        self._execute(nodes, ["REHEARSE", "AGREED"])
        self._apply_partitions(nodes)
        self._wait_until(self._resolve_fenced_primaries, "a synchronous primary has not been confirmed")
        self._wait_for_replicas()
        self._wait_for_in_sync_sets()
        fenced = self._list_fenced()
        for node in nodes:
            if node in fenced:
                self._add_event(_explain_waiting(node))
            else:
                self._acknowledged.pop(node.id, None)

    def _demote_replaced_primaries(self, isolated: list[NodeHandle], stayed: list[NodeHandle]) -> None:
        """Make the former primaries among the `isolated` nodes learn that they have been replaced, and wait until they have.

        The `isolated` nodes are reconnected to the nodes that `stayed` in the cluster, but not yet to each other.

        Together, replaced primaries can be a majority in their outdated view. They would confirm each other, and take the
        slots back from the promoted replicas, whose writes would be lost.
        """
        for node in isolated:
            self._execute([node], [*self._build_cut(node, clients=True), *(other.id for other in isolated if other != node)])
        self._execute(stayed, ["REHEARSE", "TELL"])

        def are_claims_accepted() -> bool:
            """Return whether each isolated node that still claims slots owns some in the view of every node in `stayed`.

            A restarted node's view may be the outdated one at first.
            """
            claimants = list(filter(self._owns_slots, isolated))
            return not claimants or all(view[node.id].slots for view in map(self._fetch_view, stayed) for node in claimants)

        self._wait_until(are_claims_accepted, "a replaced primary still claims its slots")

    # Synchronous replication ------------------------------------------------------------------------------------------

    def _secure_writes(self, primary: NodeHandle, info: Mapping[str, str], replicas: list[NodeHandle]) -> None:
        """Wait until `replicas`, except lagging ones, have caught up with `primary`.

        In synchronous mode, also remember which writes it has acknowledged, and which replicas have them.
        """
        state = info.get("sync_state", "off")
        if state == "fenced":  # It has neither served nor replicated since its restart.
            return
        super()._secure_writes(primary, info, replicas)
        if state != "off":
            writes, in_sync = (
                self._acknowledged.setdefault(primary.id, _AcknowledgedWrites()),
                info["sync_replica_ids"].split(),
            )
            writes.offset, writes.are_saved = self._get_acknowledged_offset(info), False
            writes.replica_ids.update(in_sync, (replica.id for replica in replicas))
            writes.in_sync_epochs |= dict.fromkeys(in_sync, info["sync_epoch"])

    def _get_acknowledged_offset(self, info: Mapping[str, str]) -> int:
        """Return the highest replication offset that a primary can acknowledge without the help of other nodes.

        `info` holds the fields of the primary's INFO replication.
        """
        needs_votes = info["sync_state"] == "active" and self._shard_count > 1
        return int(info["sync_committed_offset" if needs_votes else "master_repl_offset"])

    def _isolate(self, nodes: list[NodeHandle], *, keeps_clients: bool, failover: bool) -> None:
        """Partition `nodes` from the cluster, and update the acknowledged offsets of the synchronous primaries among them.

        A primary may have committed more writes meanwhile, by removing a lagging replica from its in-sync set.
        """
        super()._isolate(nodes, keeps_clients=keeps_clients, failover=failover)
        for node in nodes:
            if self._network.lagging and (writes := self._acknowledged.get(node.id)):
                info = self._fetch_info(node, "replication")
                if info.get("sync_state") == "active":
                    writes.offset = self._get_acknowledged_offset(info)

    def _on_saved(self, node: NodeHandle) -> None:
        """Record that the RDB file of the synchronous primary `node` now holds all its acknowledged writes.

        Does nothing if `node` is fenced, because it may then have lost some writes.
        """
        if node.id in self._acknowledged and self._fetch_info(node, "replication").get("sync_state") != "fenced":
            self._acknowledged[node.id].are_saved = True

    def _may_replace(self, primary: NodeHandle, replica: NodeHandle, info: Mapping[str, str], complete: bool) -> bool:
        """Return whether `replica` may replace `primary`. In a synchronous shard, it needs all acknowledged writes."""
        writes = self._acknowledged.get(primary.id)
        if writes is None:  # The shard is asynchronous, or its primary has exited by itself.
            return info.get("sync_state") != "catching-up" and super()._may_replace(primary, replica, info, complete)
        has_writes = replica.id in writes.replica_ids and int(info["master_repl_offset"]) >= writes.offset
        return has_writes and not writes.are_outdated and not self._can_commit_without(primary, replica)

    def _can_commit_without(self, primary: NodeHandle, replica: NodeHandle) -> bool:
        """Return whether the synchronous `primary` could keep acknowledging writes after `replica` has replaced it.

        In a cluster of one shard, `primary` is a majority by itself, so only fencing stops it. Otherwise it must be
        partitioned and still have clients. It must also either reach a majority of the primaries, or have an in-sync set
        without `replica`.
        """
        if self._shard_count == 1:
            if self.node(primary).pid:
                return primary not in self._list_fenced()
            return self._fetch_info(replica, "persistence")["aof_enabled"] == "1"
        if not self._network.is_partitioned(primary.id) or primary.id in self._network.without_clients:
            return False
        voters = [self._network.can_reach(primary.id, node.id) for node in self._fetch_view(primary).values() if node.slots]
        epoch = self._fetch_info(primary, "replication")["sync_epoch"]
        is_in_set = self._acknowledged[primary.id].in_sync_epochs.get(replica.id) == epoch
        return not is_in_set or 2 * sum(voters) > len(voters)

    def _resolve_fenced_primaries(self) -> bool:
        """Fail over a synchronous primary that refuses to serve because it cannot prove that it has all its data.

        Its successor must have all acknowledged writes, and may be the primary itself. In production, an election or an
        operator would do this. Returns whether there is nothing left to wait for.
        """
        is_settled = not self._has_elections or self._is_serving()
        for node in self._list_fenced():
            writes = self._acknowledged.get(node.id)
            has_writes = writes is not None and writes.are_saved and not writes.are_outdated
            if successor := self._choose_successor(node) or (node if has_writes else None):
                self._take_over(node, successor)
                self._wait_for_agreement()
                self._execute(self._reachable_nodes, ["REHEARSE", "AGREED"])
                return False
        return is_settled


def _explain_waiting(primary: NodeHandle) -> str:
    """Return why the synchronous shard of `primary` gets no new primary, with the remedies."""
    return (
        f"the shard of node {primary.number} waits, because no reachable node is sure to keep all acknowledged writes. "
        "Call heal() to bring the others back, or failover(..., force=True) to accept the loss."
    )
