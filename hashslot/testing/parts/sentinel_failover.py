"""Promotes the replicas of a `SentinelGroup`, and keeps its Sentinel endpoints up to date."""

from collections.abc import Mapping

from hashslot.client.replies import Request
from hashslot.health.readiness import are_replicas_online
from hashslot.local.remote_control.messages import NodeHandle
from hashslot.testing.parts.failover import FailoverPolicy
from hashslot.testing.parts.group import NodeGroup, wait_until
from hashslot.testing.parts.history import FaultHistory
from hashslot.testing.parts.network import GroupNetwork
from hashslot.testing.parts.sentinel_topology import SentinelTopology
from hashslot.testing.parts.writes import WriteGuard


class SentinelEndpoints:
    """What the endpoints report about the other nodes, and the events that they publish."""

    def __init__(self, group: NodeGroup, topology: SentinelTopology, service_name: str) -> None:
        """Prepare the endpoints of `group` to report its primary as `service_name`."""
        self._group = group
        self._topology = topology
        self.service_name = service_name
        self._epoch = 0
        self._reported_down: set[int] = set()
        self._run_ids: dict[int, str] = {}

    def forget(self) -> None:
        """Clear the record of what has been reported, because all nodes have just started."""
        self._epoch = 0
        self._reported_down.clear()

    def fetch_run_ids(self) -> None:
        """Read the run IDs of the reachable nodes, which change when they restart."""
        for node in self._group.reachable_nodes:
            self._run_ids[node.number] = self._group.fetch_info(node, "server")["run_id"]

    def announce_switch(self, old: NodeHandle) -> None:
        """Announce that the current primary has just replaced `old`."""
        new = self._topology.primary
        self._epoch += 1
        self.announce_states()
        self._publish("+switch-master", f"{self.service_name} {old.host} {old.port} {new.host} {new.port}")
        for replica in self._topology.replicas:
            self._publish("+slave", self._format_instance(replica))
        if old.number in self._reported_down:
            self._publish("+sdown", self._format_instance(old))

    def announce_states(self) -> None:
        """Send each reachable endpoint the roles and states of all other nodes, and publish the changes."""
        down = {node.number for node in self._group.nodes if node not in self._group.reachable_nodes}
        replicas = self._topology.find_replicas(self._topology.primary)
        offsets = {node: self._group.fetch_offset(node) for node in replicas}
        for endpoint in self._topology.reachable_endpoints:
            self._group.execute([endpoint], self._build_monitor_request(endpoint, down, offsets))
        for number in sorted(down ^ self._reported_down):
            self._publish_change(self._group.nodes[number], is_down=number in down)
        self._reported_down = down

    def _build_monitor_request(self, endpoint: NodeHandle, down: set[int], offsets: Mapping[NodeHandle, int]) -> Request:
        """Return the request that describes all other nodes to `endpoint`. `down` has the unreachable nodes' numbers."""
        topology = self._topology
        request: list[object] = ["REHEARSE", "MONITOR", self.service_name, self._epoch]
        for node in (topology.primary, *topology.replicas, *topology.endpoints):
            if node != endpoint:
                request += [topology.get_role(node), node.host, node.port, self._run_ids[node.number]]
                request += [int(node.number in down), offsets.get(node, 0)]
        return request

    def _publish_change(self, node: NodeHandle, *, is_down: bool) -> None:
        """Publish that `node` has gone down or come back. For the primary, the quorum agrees at once."""
        instance = self._format_instance(node)
        self._publish("+sdown" if is_down else "-sdown", instance)
        if node.number != self._topology.primary_number:
            return
        if is_down:
            quorum = self._topology.sentinel_count // 2 + 1
            self._publish("+odown", f"{instance} #quorum {len(self._topology.reachable_endpoints)}/{quorum}")
        else:
            self._publish("-odown", instance)

    def _format_instance(self, node: NodeHandle) -> str:
        """Format `node` as in a Sentinel event message, such as "master mymaster 127.0.0.1 6379"."""
        host, port = self._topology.primary.address
        primary = f"{self.service_name} {host} {port}"
        if node.number == self._topology.primary_number:
            return f"master {primary}"
        name = f"{node.host}:{node.port}" if self._topology.serves_data(node) else self._run_ids[node.number]
        return f"{self._topology.get_role(node)} {name} {node.host} {node.port} @ {primary}"

    def _publish(self, channel: str, message: str) -> None:
        """Publish an event on all reachable endpoints."""
        self._group.execute(self._topology.reachable_endpoints, ["PUBLISH", channel, message])


class SentinelFailover(FailoverPolicy):
    """The reactions of a `SentinelGroup` to lost and returning nodes, and its manual failover."""

    def __init__(
        self,
        group: NodeGroup,
        topology: SentinelTopology,
        history: FaultHistory,
        network: GroupNetwork,
        writes: WriteGuard,
        endpoints: SentinelEndpoints,
    ) -> None:
        """Create the policy for the nodes of `group`, whose changes `endpoints` announces."""
        super().__init__(network)
        self._group = group
        self._topology = topology
        self._history = history
        self._writes = writes
        self._endpoints = endpoints

    def on_all_started(self) -> None:
        """Turn the freshly started data nodes into a primary and its replicas, and announce them on the endpoints."""
        self._endpoints.forget()
        self.rejoin([])

    def announce_unreachable(self) -> None:
        """Make the endpoints report exactly the unreachable nodes as down."""
        self._endpoints.announce_states()

    def fail_over(self, named: NodeHandle) -> None:
        """Promote the replica `named` or, if that is the primary, its replica with the most data.

        Raises: ValueError if there is no such reachable replica, or it lags behind a reachable primary.
        """
        old = self._topology.primary
        candidates = self._topology.find_replicas(old)
        if named != old:
            candidates = [replica for replica in candidates if replica == named]
        if not candidates:
            raise ValueError(f"{old.host}:{old.port} has no such replica that is reachable, so it cannot fail over")
        if old in self._group.reachable_nodes and all(map(self._topology.is_lagging, candidates)):
            raise ValueError(f"The replica of {old.host}:{old.port} lags. Call heal() first, or kill the primary.")
        self._history.record("fail over from", [old])
        self._writes.stop_serving([old])
        successor = named if named != old else self._writes.choose_successor(old)
        assert successor is not None
        self._switch_primary(successor)
        self._writes.checkpoint()

    def promote_replicas(self, nodes: list[NodeHandle], *, complete: bool = False, force: bool = False) -> None:
        """Promote a replica if the primary is among `nodes`, which are unreachable."""
        is_lost = self._topology.primary_number in (node.number for node in nodes)
        if is_lost and (successor := self._writes.choose_successor(self._topology.primary, complete=complete)):
            self._switch_primary(successor)

    def _switch_primary(self, successor: NodeHandle) -> None:
        """Make `successor` the primary of all reachable data nodes, and announce it."""
        old = self._topology.primary
        self._group.execute([successor], ["REPLICAOF", "NO", "ONE"])
        self._topology.set_primary(successor)
        self._group.faults.end_lag(successor.id)
        self._endpoints.announce_switch(old)
        self.rejoin([old] if old in self._group.reachable_nodes else [])

    def build_restart_options(self, node: NodeHandle) -> list[str]:
        """Return the arguments that give `node` its current role from the start, so that it accepts no stray write."""
        host, port = self._topology.primary.address
        return ["--replicaof", f"{host} {port}"] if self._topology.get_role(node) == "slave" else []

    def rejoin(self, isolated: list[NodeHandle]) -> None:
        """Make all reachable replicas follow the primary after a failure, and update the Sentinel endpoints.

        The `isolated` nodes, which were paused or partitioned, then serve clients again.
        """
        self._endpoints.fetch_run_ids()
        follow = ["REPLICAOF", *self._topology.primary.address]
        replicas = self._topology.find_replicas(self._topology.primary)
        demoted = [
            node for node in isolated if node in replicas and self._group.fetch_info(node, "replication")["role"] == "master"
        ]
        # A replica refuses the command while it is loading a full sync, as a restarted one may be by now.
        wait_until(lambda: self._group.execute(replicas, follow) is not None, "a replica is still loading")
        self._network.apply_conditions()
        self.announce_unreachable()
        # As Sentinel does, disconnect the clients of a former primary, so that they look up the new one.
        self._group.execute(demoted, ["CLIENT", "KILL", "TYPE", "normal"], ["CLIENT", "KILL", "TYPE", "pubsub"])
        super().rejoin(isolated)
        if self._topology.primary in self._group.reachable_nodes:
            following = [node for node in replicas if not self._topology.is_lagging(node)]
            wait_until(lambda: self._are_in_sync(following), "a replica is not in sync")
            self.announce_unreachable()  # With their new offsets.

    def _are_in_sync(self, replicas: list[NodeHandle]) -> bool:
        """Return whether all `replicas` have their link up, and the primary counts them as online."""
        primary, *others = self._group.observe([self._topology.primary, *replicas])
        return are_replicas_online(primary, others)
