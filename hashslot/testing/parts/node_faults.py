"""The fixtures' policy for the faults of whole nodes. `local/remote_control/fault_table.py` has the faults themselves.

No failure loses an acknowledged write unless the test asks for it, with `lose_writes`, `lag` or a partition that keeps its
clients. Before a node goes down, it stops serving clients, its replicas catch up, and a node that is killed saves its data.
A synchronous cluster is stricter: see `cluster_writes.py`.
"""

import math
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from hashslot.client.replies import NodeReplyError
from hashslot.local.remote_control.fault_table import FAULTS, FaultOptions
from hashslot.local.remote_control.messages import NodeHandle
from hashslot.testing.parts.endpoint import StableEndpoint
from hashslot.testing.parts.failover import FailoverPolicy
from hashslot.testing.parts.group import NodeGroup, wait_until
from hashslot.testing.parts.history import FaultHistory
from hashslot.testing.parts.network import GroupNetwork
from hashslot.testing.parts.report import FailureReporter
from hashslot.testing.parts.restorer import NodeRestorer
from hashslot.testing.parts.topology import GroupTopology, NodeName, NodeNames
from hashslot.testing.parts.writes import WriteGuard

_LATENCY_S_MAX = 24 * 3600


@dataclass(frozen=True, eq=False)
class NodeFaults:
    """Takes nodes down and brings them back. The methods of `ManagedServers` document the arguments and the errors."""

    _group: NodeGroup
    _topology: GroupTopology
    _history: FaultHistory
    _reporter: FailureReporter
    _network: GroupNetwork
    _writes: WriteGuard
    _failover: FailoverPolicy
    _restorer: NodeRestorer
    _endpoint: StableEndpoint

    # Taking nodes down ------------------------------------------------------------------------------------------------

    def kill(self, which: NodeNames | None, *, failover: bool, save: bool) -> None:
        """Kill nodes, and let the others react."""
        self._topology.require_assigned_slots("kill a node")
        nodes = self._topology.select_nodes(which)
        self._history.record("kill", nodes, failover)
        self.shut_down(nodes, save)
        self._on_nodes_lost(nodes, failover)

    def pause(self, which: NodeNames | None, *, failover: bool) -> None:
        """Partition and suspend nodes, and let the others react."""
        self._topology.require_assigned_slots("pause a node")
        if nodes := self._topology.select_running_nodes(which):
            self._history.record("pause", nodes, failover)
            self._isolate(nodes, keeps_clients=False, failover=failover)
            for node in nodes:
                self._reporter.save_for_report(node)
                FAULTS["pause"].inject(self._group, [node])
            self._on_nodes_lost(nodes, failover)

    def partition(self, which: NodeNames | None, *, failover: bool, clients: bool, vanish: bool) -> None:
        """Partition nodes from all others, and let those react."""
        self._topology.require_assigned_slots("partition a node")
        if vanish and not clients:
            raise ValueError("A node cannot both vanish and keep its clients. Remove one of the two options.")
        nodes = self._topology.select_running_nodes(which)
        note = ""
        if vanish:
            note = "so that connecting times out"
        elif not clients:
            note = "but not its clients"
        self._history.record("partition", nodes, failover, note)
        self._isolate(nodes, keeps_clients=not clients, failover=failover)
        self._on_nodes_lost(nodes, failover)
        # So far, the nodes have accepted connections and served no client.
        if vanish:
            self._group.faults.vanish(node.id for node in nodes)
        if vanish or not clients:
            self._network.apply_partitions(nodes)

    def lag(self, which: NodeName | None, seconds: float | None) -> None:
        """Make a replica, or all replicas of a primary, lag by `seconds` or for good, once they have the writes so far."""
        delay_ms = None if seconds is None else _round_delay_up(seconds, "delay")
        node = self._topology.find_node(which)
        pairs = [pair for pair in self._topology.list_replications() if node in pair]
        if not pairs:
            raise ValueError(f"{node.host}:{node.port} is no reachable replica and has none, so nothing can lag.")
        self._history.record("lag", [replica for _, replica in pairs], note="" if seconds is None else f"by {seconds} s")
        for primary, replica in pairs:
            self._writes.catch_up(primary, [replica])
            FAULTS["lag"].inject(self._group, [replica], FaultOptions(delay_ms))
        self._network.apply_conditions()

    def slow(self, which: NodeNames | None, seconds: float) -> None:
        """Delay all that nodes receive by `seconds`, rounded up to a millisecond."""
        self.change_conditions("slow", which, FaultOptions(_round_delay_up(seconds, "latency")), note=f"by {seconds} s")

    def drop_connections(self, which: NodeNames | None) -> None:
        """Silently drop the connections that clients have to some nodes, or to all."""
        self._group.refresh_nodes()
        nodes = self._topology.select_running_nodes(self._group.nodes if which is None else which)
        if not nodes:
            raise ValueError("Cannot drop the connections of a node that is killed or paused. Call heal() first.")
        self.change_conditions("drop-connections", nodes, verb="silently drop the connections to")

    def change_conditions(
        self, name: str, which: NodeNames | None, options: FaultOptions | None = None, *, verb: str = "", note: str = ""
    ) -> None:
        """Inject the fault `name`, which changes `NodeConditions`, into the running nodes in `which`.

        The report shows `verb` or else that name, the nodes and `note`.
        """
        nodes = self._topology.select_running_nodes(which)
        self._history.record(verb or name, nodes, note=note)
        FAULTS[name].inject(self._group, nodes, options)
        self._network.apply_conditions()

    def lose_writes(self, which: NodeName | None) -> None:
        """Roll a primary back to the last checkpoint, and crash it."""
        self._topology.require_assigned_slots("lose writes")
        node = self._topology.find_node(which)
        if node not in self._group.reachable_nodes or self._group.fetch_info(node, "replication")["role"] != "master":
            raise ValueError(f"{node.host}:{node.port} is not a reachable primary. Pass a key to select its primary.")
        try:
            ((_, count),) = self._group.execute(
                [node], self._network.build_cut(node, clients=True), ["REHEARSE", "ROLLBACK"]
            )
        except NodeReplyError:
            self._network.apply_partitions([node])
            raise
        self._history.record(f"lose the writes to {count} keys on", [node])
        replicas = self._topology.find_replicas(node)
        for replica in replicas:
            if self._group.faults.get_conditions(replica.id).lag_ms:  # It would have the writes, but not the rollback.
                self._group.faults.end_lag(replica.id)
        self._network.apply_conditions()
        self.shut_down([node], save=True)
        self._on_nodes_lost([node], failover=True, force=True)
        if not replicas:
            self._recover([node], [])

    def shut_down(self, nodes: list[NodeHandle], save: bool) -> None:
        """Stop `nodes` from serving clients, wait until their reachable replicas have all their writes, and kill them.

        Replicas with injected lag are not awaited. With `save`, the nodes write their RDB files before they are killed.
        """
        processes = self._group
        for node in nodes:
            if node.number in processes.paused:
                processes.resume(node)  # It stays partitioned, and must save.
        for node in nodes:
            if node.pid:
                self._prepare_for_kill(node, save)
        self.end_processes(nodes)

    def end_processes(self, nodes: list[NodeHandle]) -> None:
        """Kill `nodes` at once, and forget their faults and connections."""
        for node in nodes:
            FAULTS["kill"].inject(self._group, [node])
            self._group.faults.heal([node.id])
            self._group.connections.drop([node.address])
        self._endpoint.update()

    def _prepare_for_kill(self, node: NodeHandle, save: bool) -> None:
        """Secure the writes of the running `node` and what the report needs of it. With `save`, also write its RDB file."""
        with suppress(ConnectionError, NodeReplyError):  # It has already exited, or a script keeps it busy.
            self._writes.stop_serving([node])
            self._reporter.save_for_report(node)
            if save:
                wait_until(partial(self._try_save, node), "the node has not saved its data")

    def _try_save(self, node: NodeHandle) -> bool:
        """Make `node` write its RDB file. Return False if a background save has to finish first."""
        try:
            self._group.execute([node], ["SAVE"])
        except NodeReplyError as error:
            if "in progress" in str(error):
                return False
            self._history.add_event(f"node {node.number} could not save its data: {error}")
        else:
            self._writes.on_saved(node)
        return True

    def _isolate(self, nodes: list[NodeHandle], *, keeps_clients: bool, failover: bool) -> None:
        """Partition `nodes` from their clients and then, once their writes are replicated, from the other nodes.

        With `keeps_clients`, the caller lets them serve their clients again. With `failover`, it promotes their replicas.
        """
        self._writes.stop_serving(nodes)
        self._group.faults.reconnect([node.id for node in nodes])
        # If they were a majority, they could win elections, and `heal` would discard the writes of the other side.
        separates = self._topology.has_elections and (failover or not keeps_clients)
        groups = [[node] for node in nodes] if separates else [nodes]
        for group in groups:
            FAULTS["partition"].inject(self._group, group, FaultOptions(clients=not keeps_clients))
        # These come first. Primaries that could still reach each other would remove their replicas from the in-sync sets.
        self._network.apply_partitions(nodes, clients=True)
        if self._topology.is_clustered:
            self._network.apply_partitions(self._group.reachable_nodes)
            if not keeps_clients:  # Those that serve are left to notice the partition.
                for group in groups:
                    other_ids = [other.id for other in self._group.nodes if other not in group]
                    self._group.execute(group, ["REHEARSE", "FAILED", *other_ids])
        self._writes.on_isolated(nodes)
        self._endpoint.update()

    def _on_nodes_lost(self, nodes: list[NodeHandle], failover: bool, *, force: bool = False) -> None:
        """Let the reachable nodes react to the loss of `nodes`, and promote replicas if `failover` is true."""
        self._network.apply_conditions()
        self._failover.announce_unreachable()
        if failover:
            self._failover.promote_replicas(nodes, force=force)
        self._writes.checkpoint()

    # Recovery ---------------------------------------------------------------------------------------------------------

    def restart(self, which: NodeNames | None, *, save: bool) -> None:
        """Restart nodes, killing them first if they are running."""
        self._topology.require_assigned_slots("restart a node")
        nodes = self._topology.select_nodes(which)
        self._history.record("restart", nodes)
        if running := [node for node in nodes if node.pid]:
            self.shut_down(running, save)
            self._on_nodes_lost(running, failover=True)
        self._recover(nodes, [])

    def restart_on_new_ports(self, nodes: list[NodeHandle]) -> None:
        """Restart the running `nodes` of a cluster together, with their data, on free client ports."""
        self._history.record("change the address of", nodes)
        self.shut_down(nodes, save=True)
        self._on_nodes_lost(nodes, failover=True)
        for node in nodes:
            self._group.order("readdress", node)
        self._recover(self._topology.select_nodes(nodes), [])

    def heal(self) -> None:
        """End all faults of nodes and of the network, and wait until all nodes are healthy."""
        self._group.refresh_nodes()
        faults = self._group.faults
        killed = [node for node in self._group.nodes if not node.pid]
        isolated = [node for node in self._group.nodes if node.pid and faults.is_partitioned(node.id)]
        keeps_clients = any(node.id not in faults.without_clients for node in isolated)
        is_delayed = faults.has_conditions or keeps_clients
        if not (killed or isolated or is_delayed):
            return
        self._history.record("heal", [])
        self._writes.stop_serving(isolated)
        faults.end_conditions()
        self._network.apply_conditions()
        if killed or isolated:
            self._failover.announce_unreachable()
            self._failover.promote_replicas(killed, complete=True)
            self._recover(killed, isolated)
        if is_delayed:
            self._wait_for_delayed_requests()

    def _wait_for_delayed_requests(self) -> None:
        """Wait until the requests that a fault has held back have run, and have reached the replicas."""
        self._group.execute(self._group.nodes, ["PING"])  # The requests that a latency has held back run first.
        for primary, replica in self._topology.list_replications():
            self._writes.catch_up(primary, [replica])
        self._topology.wait_for_in_sync_sets()

    def _recover(self, killed: list[NodeHandle], isolated: list[NodeHandle]) -> None:
        """Start the `killed` nodes, bring back the paused or partitioned ones in `isolated`, and wait until all serve."""
        for node in killed:
            self._group.connections.drop([node.address])
            self._group.restart(node, self._failover.build_restart_options(node))
        for node in isolated:
            if node.number in self._group.paused:
                self._group.resume(node)
                self._restorer.send_clock_and_faults(node)
        for node in killed:
            self._group.wait_until_loaded(node)
            self._restorer.restore_volatile_state(node)
        self._group.faults.reconnect([node.id for node in (*killed, *isolated)])
        self._network.apply_conditions()
        self._failover.rejoin(isolated)
        self._endpoint.update()
        self._writes.checkpoint()


def _round_delay_up(seconds: float, name: str) -> int:
    """Return `seconds` in whole milliseconds, rounded up.

    Raises: ValueError, which calls the argument `name`, if it is negative or more than a day.
    """
    if not 0 <= seconds <= _LATENCY_S_MAX:
        raise ValueError(f"The {name} must be between 0 and one day.")
    return max(1, math.ceil(round(seconds * 1000, 6))) if seconds else 0
