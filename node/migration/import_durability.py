"""The wait of a slot import until its keys are stored safely, before the target takes over the slots.

The source deletes its copy after the takeover. By then, the keys must be able to survive a power loss or a failover of the
target.
"""

from collections.abc import Callable, Sequence

from hashslot.cluster.failover import write_confirmation
from hashslot.cluster.resharding.migration import (
    ImportJob,
    MigrationJob,
)
from hashslot.gossip.members import Member
from hashslot.gossip.sync_status import SyncStage
from hashslot.node.aof.append_only_file import AppendOnlyFile
from hashslot.node.replication.connected_replica import ConnectedReplica
from hashslot.node.replication.state import Replication
from hashslot.node.replies.reply_tracker import ReplyPolicy
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.core import NodeCore


class ImportDurability:
    """Decides when the AOF and the replicas of a target have the keys that it has imported."""

    def __init__(self, core: NodeCore, replication: Replication, aof: AppendOnlyFile) -> None:
        """Create the helper that waits until the keys of a slot import have reached this node's `aof` and its replicas."""
        self._core, self._replication, self._aof = core, replication, aof

    def call_when_stored(self, job: ImportJob, done: Callable[[], None]) -> None:
        """Call `done` once the AOF, the replicas and their AOFs have all that `job` has imported so far.

        The wait has no timeout, because the job has one.
        """
        replication, aof = self._replication, self._aof
        if not replication.request_replica_fsyncs():
            replication.waits.start(job, lambda: not replication.is_stream_frozen, lambda: self.call_when_stored(job, done))
            return
        replication.flush()
        offset = replication.offset  # The answer to a GETACK does not include that command itself.
        replication.request_acks()
        replication.flush()
        aof_position = aof.request_fsync()

        def is_safe() -> bool:
            """Return whether the import still runs, and the AOF and every replica that could be elected have its data."""
            limits = replication.held_replies.tracker.limits  # SENT is updated only while replies wait for it.
            stored_offset = min(limits[ReplyPolicy.ON_DISK], limits[ReplyPolicy.COMMITTED])
            is_stored = stored_offset >= offset and not aof.is_awaiting_fsync(aof_position)
            return job.in_progress and not job.tracking and is_stored and self._have_candidates_reached(offset)

        replication.waits.start(job, is_safe, done)

    def cancel_wait(self, job: MigrationJob) -> None:
        """Stop waiting for the keys imported by `job` to become durable, without calling the wait's callback."""
        self._replication.waits.cancel(job)

    def _have_candidates_reached(self, offset: int) -> bool:
        """Return whether all replicas that could be promoted have acknowledged `offset` and finished any requested fsync.

        In a synchronous shard, only the fsyncs are checked, because the committed offset covers the acknowledgements.
        Always False while this node refuses writes for lack of replicas.
        """
        core, cluster = self._core, self._core.cluster
        assert cluster is not None
        if core.flags.mask & SlowPathFlags.TOO_FEW_REPLICAS:
            return False
        online = self._replication.primary_side.online_replicas
        if self._replication.held_replies.is_synchronous:
            is_fsyncing = any(replica.is_fsyncing and replica.acked_offset >= offset for replica in online)
            return cluster.sync.stage is SyncStage.ACTIVE and not is_fsyncing
        get_contact_ms = self._replication.primary_side.get_contact_ms
        candidates = write_confirmation.list_present_and_future_candidates(cluster, core.io.monotonic_ms(), get_contact_ms)
        return _have_all_acknowledged(cluster.myself, candidates, online, offset)


def _have_all_acknowledged(myself: Member, candidates: list[Member], links: Sequence[ConnectedReplica], offset: int) -> bool:
    """Return whether each of the `candidates` has acknowledged `offset` and finished its fsync, on a link of its own.

    Redis and Valkey send no node ID, and may announce another address than on the bus. Such links can
    only be counted, and only for the replicas that they could belong to.
    """
    anonymous = [
        link
        for link in links
        if link.capabilities.node_id is None
        and _has_stored(link, offset)
        and not any(_is_link_of(link, member) for member in [*candidates, *myself.replicas])
    ]
    unmatched = []
    for member in candidates:
        own_links = [link for link in links if _is_link_of(link, member)]
        if not all(_has_stored(link, offset) for link in own_links):
            return False
        if not own_links:
            unmatched.append(member)
    if any(member.primary is not myself or member.is_down for member in unmatched):
        return False
    # Every version that has handover numbers names its shard, which a client that is no member does not.
    numbered_count = sum(not member.lacks_numbers for member in unmatched)
    member_link_count = sum(link.capabilities.shard_id is not None for link in anonymous)
    return len(anonymous) >= len(unmatched) and member_link_count >= numbered_count


def _is_link_of(link: ConnectedReplica, member: Member) -> bool:
    """Return whether the replica on `link` has sent the node ID of `member` or, if it has sent no ID, its address."""
    if link.capabilities.node_id is not None:
        return link.capabilities.node_id == member.id
    return link.address == (member.address.ip, member.address.port)


def _has_stored(link: ConnectedReplica, offset: int) -> bool:
    """Return whether the replica on `link` has acknowledged `offset` and finished any requested fsync."""
    return link.acked_offset >= offset and not link.is_fsyncing
