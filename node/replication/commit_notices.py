"""Let a synchronous primary notify its replicas of the committed offset, which their reads wait for. No I/O. Hot path.

A notice is the line `#COMMITTED <offset>` between two commands on the replication link. It is no part of the stream: no
offset counts it, and no backlog or file has it. Only a replica that has announced the capability gets any.

A notice goes with each batch of the stream, which costs no system call. A replica thus knows of all commits but the latest.
If a read has to wait for that one, the replica asks for *prompt* notices, one after every commit. Heartbeats on the cluster
bus carry the offset too, so no notice is ever necessary.
"""

from typing import TYPE_CHECKING

from hashslot.cluster.synchronous.commits import record_notice
from hashslot.node.native.choice import prefer_compiled

if TYPE_CHECKING:
    from hashslot.cluster.machine import ClusterMachine
    from hashslot.node.replication.connected_replica import ConnectedReplica
    from hashslot.node.replies.held_replies import HeldReplies

PROMPT_NOTICES_MS = 3000
"""How long a replica gets prompt notices after it has asked for them."""
_PREFIX = b"#COMMITTED "
_DIGITS_MAX = 18


class CommitNotices:
    """Writes the notices of a primary, and reads those that a replica gets."""

    def __init__(self, held_replies: HeldReplies, cluster: ClusterMachine | None) -> None:
        """Prepare to announce the limit of `held_replies`, and to record notices in `cluster`, if there is one."""
        self._held_replies, self._tracker, self._cluster = held_replies, held_replies.tracker, cluster
        self._record_notice = prefer_compiled(record_notice)

    def take(self, replica: ConnectedReplica, recorded_offset: int) -> bytes:
        """Return the notice that the caller must now send to `replica`, or b"" if there is no news for it.

        `recorded_offset` is the end of what the AOF has been given. The limit of the held replies knows nothing of the rest.
        """
        held = self._held_replies
        if not (replica.sync_link and replica.streaming and replica.capabilities.commit_notices and held.is_synchronous):
            return b""
        committed = min(self._tracker.offset, recorded_offset)
        if committed <= replica.notified_offset:
            return b""
        replica.notified_offset = committed
        return b"%b%d\r\n" % (_PREFIX, committed)

    def take_if_prompt(self, replica: ConnectedReplica, recorded_offset: int) -> bytes:
        """Like `take`, after a commit. Only a replica that has recently asked for prompt notices gets one."""
        return self.take(replica, recorded_offset) if replica.acked_ms < replica.prompt_notices_until_ms else b""

    def read(self, line: bytes) -> bool:
        """Return whether `line`, which the primary has sent, is a notice. If so, record its offset in the cluster state."""
        digits = line[len(_PREFIX) : -2] if line.startswith(_PREFIX) else b""
        if not (digits.isdigit() and len(digits) <= _DIGITS_MAX):
            return False
        if self._cluster is not None:
            self._record_notice(self._cluster.sync, int(digits))
        return True
