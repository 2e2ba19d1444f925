"""Send pub/sub messages to the other nodes of a cluster, but not before the writes that they announce are safe. No I/O."""

from hashslot.cluster.machine import ClusterMachine
from hashslot.gossip.messages import ChannelMessage
from hashslot.node.replication.state import Replication
from hashslot.node.state.node_io import NodeIO


class Broadcaster:
    """Forwards the messages of PUBLISH and SPUBLISH over the cluster bus."""

    def __init__(self, cluster: ClusterMachine | None, io: NodeIO, replication: Replication) -> None:
        """Create the object that forwards pub/sub messages to the other nodes. `cluster` is None on a standalone server."""
        self._cluster, self._io, self._replication = cluster, io, replication
        self.held_count = 0
        """The number of messages that wait for a commit."""

    def broadcast(self, channel: bytes, message: bytes, sharded: bool, *, is_atomic: bool) -> None:
        """Send a pub/sub `message` over the cluster bus to all other nodes, or only to this shard's nodes if `sharded`.

        In a synchronous shard, a message from a transaction or script (`is_atomic`) waits until the writes before it are
        committed, and is dropped if they are not. Any other waits only so as not to overtake those, and is never dropped.
        Does nothing on a standalone server.
        """
        cluster, held = self._cluster, self._replication.held_replies
        if cluster is None:
            return

        def release(is_committed: bool) -> None:
            """Broadcast a pub/sub message that was held back until the writes before it were committed.

            A message from a transaction or script is dropped unless `is_committed`, because it may announce a lost write.
            """
            self.held_count -= 1
            if is_committed or not is_atomic:
                self._io.run_cluster(lambda _: cluster.publish([(channel, message)], sharded))

        if self.held_count or (is_atomic and held.is_synchronous and cluster.myself.is_primary):
            self.held_count += 1
            self._io.call_soon(lambda: held.call_when_released(self._replication.offset, release))
        else:
            self._io.run_cluster(lambda _: cluster.publish([(channel, message)], sharded))

    def broadcast_all(self, messages: list[ChannelMessage], sharded: bool) -> None:
        """Send several pub/sub `messages` to all other nodes, or only to this shard's nodes if `sharded`.

        The messages must not come from a transaction or script.
        """
        cluster = self._cluster
        if self.held_count or cluster is None:
            for message in messages:
                self.broadcast(*message, sharded, is_atomic=False)
        else:
            self._io.run_cluster(lambda _: cluster.publish(messages, sharded))
