"""Keeps the acknowledged writes of test servers safe while a node goes down, and decides which replica has them."""

from collections.abc import Mapping

from hashslot.local.remote_control.messages import NodeHandle
from hashslot.testing.parts.group import NodeGroup, wait_until
from hashslot.testing.parts.network import GroupNetwork
from hashslot.testing.parts.topology import GroupTopology


class WriteGuard:
    """Secures the writes of asynchronous primaries. `ClusterWriteGuard` adds the rules of synchronous replication."""

    def __init__(self, group: NodeGroup, topology: GroupTopology, network: GroupNetwork) -> None:
        """Create a guard for the primaries of `group`."""
        self._group = group
        self._topology = topology
        self._network = network
        self._final_offsets: dict[int, int] = {}
        """The replication offset at which each primary stopped serving, by node number."""

    def forget(self) -> None:
        """Clear the records of primaries that have stopped serving, because the initial state is being restored."""
        self._final_offsets.clear()

    def checkpoint(self) -> None:
        """Mark all writes so far as safe from `lose_writes`."""
        self._group.execute(self._group.reachable_nodes, ["REHEARSE", "CHECKPOINT"])

    def stop_serving(self, nodes: list[NodeHandle]) -> None:
        """Stop `nodes` from serving clients, and wait until their reachable replicas have all their writes."""
        without_clients = self._group.faults.without_clients
        serving = [node for node in nodes if node in self._group.running_nodes and node.id not in without_clients]
        for node in serving:
            self._group.execute([node], ["CLIENT", "UNPAUSE"], self._network.build_cut(node, clients=True))
        for node in serving:
            if (info := self._group.fetch_info(node, "replication"))["role"] == "master":
                replicas = self._topology.find_replicas(node) if node in self._group.reachable_nodes else []
                self._secure_writes(node, info, replicas)

    def _secure_writes(self, primary: NodeHandle, info: Mapping[str, str], replicas: list[NodeHandle]) -> None:
        """Wait for `replicas` to catch up with `primary`, which has stopped serving, and record its final offset.

        Replicas with injected lag are skipped. `info` holds the primary's INFO replication fields, for subclasses.
        """
        self._final_offsets[primary.number] = self.catch_up(primary, replicas)

    def catch_up(self, primary: NodeHandle, replicas: list[NodeHandle]) -> int:
        """Wait until those of `replicas` that do not lag have all writes of `primary` so far. Return its offset."""
        offset = self._group.fetch_offset(primary)
        for replica in replicas:
            if not self._topology.is_lagging(replica):
                self._wait_for_offset(replica, offset)
        return offset

    def _wait_for_offset(self, replica: NodeHandle, offset: int) -> None:
        """Wait until `replica` has applied the stream up to `offset`, unless the test has stopped it with CLIENT PAUSE."""

        def has_caught_up() -> bool:
            """Return whether the replica has reached the offset, or cannot reach it because of CLIENT PAUSE."""
            info = self._group.fetch_info(replica, "replication", "clients")
            return int(info["master_repl_offset"]) >= offset or info.get("paused_reason") == "client_pause"

        wait_until(has_caught_up, f"the replica {replica.host}:{replica.port} has not caught up")

    def on_saved(self, node: NodeHandle) -> None:
        """Subclass hook, called when `node` has saved its data and is about to be killed. Does nothing by default."""
        return

    def on_isolated(self, nodes: list[NodeHandle]) -> None:
        """Subclass hook, called when `nodes` have been partitioned from all others. Does nothing by default."""
        return

    def choose_successor(self, primary: NodeHandle, *, complete: bool = False, force: bool = False) -> NodeHandle | None:
        """Return the reachable replica of `primary` that has the most data and may replace it, or None.

        With `complete`, it must have all the writes of `primary`. With `force`, any replica qualifies.
        """
        infos = {
            replica: self._group.fetch_info(replica, "replication") for replica in self._topology.find_replicas(primary)
        }
        offsets = {
            replica: int(info["master_repl_offset"])
            for replica, info in infos.items()
            if force or self._may_replace(primary, replica, info, complete)
        }
        faults = self._group.faults
        return max(offsets, key=lambda replica: (offsets[replica], not faults.is_lagging(replica.id)), default=None)

    def _may_replace(self, primary: NodeHandle, replica: NodeHandle, info: Mapping[str, str], complete: bool) -> bool:
        """Return whether `replica` may be promoted in place of `primary`.

        `info` holds the replica's INFO replication fields. With `complete`, it must have all the writes of `primary`.
        """
        return not complete or int(info["master_repl_offset"]) >= self._final_offsets.get(primary.number, 0)
