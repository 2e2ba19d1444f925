"""The state of a running node that its cluster state machine depends on. Performs I/O: the clocks."""

from hashslot.cluster.failover.failover_state import ReplicationLinkState
from hashslot.node.net.clock import get_wall_clock_offset_ms
from hashslot.node.replication.state import Replication
from hashslot.node.replies.reply_tracker import ReplyPolicy
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.node_flags import NodeFlags

_LOADING = int(SlowPathFlags.LOADING)


class NodeHostState:
    """Implements `cluster.driver.HostState` for a real node."""

    def __init__(self, replication: Replication, flags: NodeFlags) -> None:
        """Create a read-only view of a node's `replication` and `flags`."""
        self._replication = replication
        self._flags = flags

    def get_offset(self) -> int:
        """Return the replication offset."""
        return self._replication.offset

    def get_data_end(self) -> int:
        """Return the replication offset, without the commands at the end of the stream that change no data."""
        return self._replication.data_end

    def is_holding_replies(self) -> bool:
        """Return whether a reply is waiting until its data is safe, or writes are waiting for a commit."""
        synchronous = self._replication.synchronous
        return bool(self._replication.held_replies) or (synchronous is not None and synchronous.is_commit_late)

    def get_history(self) -> int:
        """Return the number of the history that the data belongs to, or 0 if it has none."""
        return self._replication.history

    def get_stored_offset(self) -> int:
        """Return the offset up to which the AOF is as durable as `appendfsync` requires.

        The limit of the held replies knows nothing of pending bytes, nor of those that follow the last save before an exit.
        """
        replication = self._replication
        recorded_offset = 0 if self._flags.is_exiting else replication.offset - sum(map(len, replication.pending))
        return min(recorded_offset, replication.held_replies.tracker.limits[ReplyPolicy.ON_DISK])

    def is_offset_comparable(self) -> bool:
        """Return whether the replication offset reflects how much data the node has."""
        return self._replication.offset_is_meaningful

    def is_loading(self) -> bool:
        """Return whether the dataset is being loaded."""
        return bool(self._flags.mask & _LOADING)

    def get_replication_link(self) -> ReplicationLinkState | None:
        """Return the state of the connection to the primary, or None if the node follows none."""
        replica_side = self._replication.replica_side
        if replica_side is None:
            return None
        return ReplicationLinkState(replica_side.is_connected, replica_side.last_contact_ms, replica_side.full_sync_ms)

    def get_wall_ahead_ms(self) -> int:
        """Return the wall clock minus the monotonic clock."""
        return get_wall_clock_offset_ms()
