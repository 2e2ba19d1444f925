"""How test servers react when a node is lost or returns. Failures are announced at once, instead of being detected."""

from hashslot.local.remote_control.messages import NodeHandle
from hashslot.testing.parts.network import GroupNetwork


class FailoverPolicy:
    """The reactions of a standalone server. `ClusterFailover` and `SentinelFailover` add the promotion of replicas."""

    def __init__(self, network: GroupNetwork) -> None:
        """Create a policy that reconnects nodes through `network`."""
        self._network = network

    def on_all_started(self) -> None:
        """Subclass hook: wait until the nodes, which have all just started, are ready for a failover."""
        return

    def announce_unreachable(self) -> None:
        """Subclass hook: notify the reachable nodes of which nodes are unreachable. Does nothing for a single server."""
        return

    def promote_replicas(self, nodes: list[NodeHandle], *, complete: bool = False, force: bool = False) -> None:
        """Subclass hook: promote a replica in place of each primary in `nodes`, which are unreachable.

        With `complete`, the replica must have all its primary's writes. With `force`, even a synchronous shard may lose
        acknowledged writes.
        """
        return

    def build_restart_options(self, node: NodeHandle) -> list[str]:
        """Return the arguments with which the killed `node` restarts, besides those of its first start."""
        return []

    def rejoin(self, isolated: list[NodeHandle]) -> None:
        """Let all reachable nodes serve again. Those in `isolated` have been paused or partitioned until now."""
        self._network.apply_partitions(isolated)
