"""Connect synchronous replication (`cluster/synchronous/in_sync_set.py`) to a node's replication links, replies and files.

A replica acknowledges each batch of the stream unasked, as `REPLCONF ACK <offset> SYNC <link>`. With an AOF, it
acknowledges only what the file has. The primary passes those offsets to the cluster state machine, and lets replies
reveal data up to the committed offset.
"""

from collections.abc import Collection
from functools import partial
from typing import TYPE_CHECKING

from hashslot.cluster.machine import ClusterMachine
from hashslot.cluster.synchronous import commits, in_sync_set, sync_queries, sync_state, sync_waits
from hashslot.gossip.sync_status import SyncStage
from hashslot.node.base.logs import log
from hashslot.node.native.shared_fields import SynchronousFields
from hashslot.node.replication.connected_replica import ReplicaPhase
from hashslot.node.replication.late_commits import OVERDUE_NS, CommitStage, LateCommits
from hashslot.node.state.client import SlowPathFlags
from hashslot.node.state.core import NodeCore

if TYPE_CHECKING:
    from hashslot.node.replication.connected_replica import ConnectedReplica
    from hashslot.node.replication.state import Replication


class SynchronousReplication(SynchronousFields):
    """The data path of synchronous replication on a cluster node.

    Attributes:
        has_too_few_replicas: Writes must be refused because of `min-sync-replicas`.
        link: On a replica of a synchronous shard, the name with which it acknowledges. Otherwise 0.
        is_settled: On a primary, acknowledgements need no decision and only advance offsets. The native engine then calls
            `commits.record_ack` itself.
    """

    def __init__(self, core: NodeCore, replication: Replication, cluster: ClusterMachine) -> None:
        """Create the object that runs synchronous replication, by linking `replication` to the `cluster` state machine."""
        self._core, self._replication, self._cluster = core, replication, cluster
        self._held = replication.held_replies
        self.has_too_few_replicas = False
        self.late_commits = LateCommits(self._held)
        self.link = 0
        self.is_settled = False
        self._storage: str | None = None
        """The storage that the state machine was last given. None until the data is loaded."""
        self._is_request_scheduled = False

    def refresh(self) -> None:
        """Bring held replies, write refusals and acknowledgements up to date after a step of the state machine."""
        cluster, held = self._cluster, self._held
        self.is_settled = False
        if cluster.is_abstaining:
            self._abstain()
        if cluster.is_abstaining or not cluster.sync.is_in_use:
            return
        is_synchronous, too_few = in_sync_set.is_synchronous(cluster), in_sync_set.has_too_few_replicas(cluster)
        can_commit = not is_synchronous or in_sync_set.can_commit(cluster, self._core.io.monotonic_ms())
        if not can_commit or (is_synchronous and too_few and not self.has_too_few_replicas):
            held.give_up()
        if too_few != self.has_too_few_replicas:
            self.has_too_few_replicas = too_few
            self._replication.primary_side.refresh()
        committed = in_sync_set.get_committed_offset(cluster) if can_commit or cluster.myself.is_replica else 0
        self._replication.uncommitted.before_commit(committed)
        held.set_committed(committed if is_synchronous else None)
        self.is_settled = is_synchronous and can_commit and in_sync_set.is_settled(cluster)
        is_asking = is_synchronous and cluster.myself.is_replica
        held.on_wait = self._schedule_commit_request if is_asking or in_sync_set.is_commit_postponed(cluster) else None
        if held and is_asking:
            self._schedule_commit_request()
        link, self.link = self.link, cluster.sync.link if is_synchronous else 0
        if self.link != link and self._replication.replica_side is not None:
            self._replication.replica_side.send_ack()

    def _abstain(self) -> None:
        """Stop committing and replicating, because a restart would not know under which rules that has happened."""
        self.link = 0
        self._held.on_wait = None
        if self._held.is_synchronous:
            self._held.give_up()
        if (replica_side := self._replication.replica_side) is not None and replica_side.is_connected:
            self._core.io.call_soon(lambda: replica_side.disconnect("this node cannot save its cluster config file"))

    def tick(self) -> None:
        """Report a change of the AOF's health, and stop the writes and waits whose commit takes too long."""
        cluster = self._cluster
        has_aof_error = bool(self._core.flags.mask & SlowPathFlags.AOF_FAILED)
        if cluster.sync.is_in_use and has_aof_error != cluster.has_aof_error:
            self._core.io.run_cluster(partial(cluster.set_aof_error, has_aof_error))
        stage, pause = self.late_commits.stage, self._core.pause
        self.late_commits.tick(
            self._held.read_clock_ns(),
            is_primary=not self._replication.is_replica,
            is_failing_over=pause.failover_until_ms > 0,
        )
        if self.late_commits.stage is not stage:
            self._apply_commit_stage(self.late_commits.stage)
        if self.late_commits.is_failover_overdue:
            pause.on_failover_overdue()

    @property
    def is_commit_late(self) -> bool:
        """Whether this primary starts no write, because an earlier one has yet to be committed."""
        return self.late_commits.stage is not CommitStage.PROMPT

    @property
    def is_commit_overdue(self) -> bool:
        """Whether this primary refuses writes, because its in-sync set has yet to confirm an earlier one."""
        return self.late_commits.stage is CommitStage.OVERDUE and not self.has_too_few_replicas

    def _apply_commit_stage(self, stage: CommitStage) -> None:
        """Let writes run, wait or fail, as `stage` says."""
        if stage is CommitStage.OVERDUE:
            log.warning("A write has not been committed within %d s. Writes are refused until it is.", OVERDUE_NS // 10**9)
        self._replication.primary_side.refresh()
        self._core.pause.pause_for_commit(stage is CommitStage.LATE)
        if stage is CommitStage.PROMPT:
            self._replication.hooks.on_commits_resumed()

    # The primary ------------------------------------------------------------------------------------------------------

    def on_ack(self, replica: ConnectedReplica, link: int) -> None:
        """Record the offset that `replica` has acknowledged, and commit the writes that the whole in-sync set now has.

        `link` is the number by which the replica identifies its current connection.
        """
        cluster = self._cluster
        if replica.sync_link not in (0, link):
            self.on_replica_closed(replica)
        replica.sync_link = link
        if commits.record_ack(cluster.sync, link, replica.acked_offset):
            self._core.io.run_cluster(cluster.on_sync_link_changed)
        elif cluster.sync.stage is SyncStage.ACTIVE and cluster.ok and not cluster.is_abstaining:
            self._held.set_committed(in_sync_set.get_committed_offset(cluster))
        elif self._held:
            self.refresh()

    def on_replica_closed(self, replica: ConnectedReplica) -> None:
        """Start removing `replica`, whose connection has closed, from the in-sync set."""
        if self._cluster.forget_sync_link(replica.sync_link) and not self._core.flags.is_exiting:
            self._core.io.call_soon(self._review_in_sync_set)

    def _review_in_sync_set(self) -> None:
        """Have the cluster state machine re-evaluate which replicas must acknowledge each write (the in-sync set)."""
        self._core.io.run_cluster(self._cluster.on_sync_link_changed)

    # The replica ------------------------------------------------------------------------------------------------------

    def accept_sync(self, *, is_full: bool) -> bool:
        """Record that this replica begins a sync from its primary, or return False if it must not begin one.

        It must not if `in_sync_set.may_sync_from_primary` refuses the primary, or if nodes.conf cannot be saved. Any change
        to the synchronous state in nodes.conf is on disk before this returns True.
        """
        if self._cluster.is_abstaining or not in_sync_set.may_sync_from_primary(self._cluster):
            return False
        self._core.io.run_cluster(lambda now_ms: self._cluster.on_sync_accepted(now_ms, is_full=is_full))
        return not self._cluster.is_abstaining

    def leave_in_sync_set(self) -> None:
        """Give up this replica's claim to have all committed writes, as if its full sync had already begun."""
        self._core.io.run_cluster(lambda now_ms: self._cluster.on_sync_accepted(now_ms, is_full=True))

    def on_notice(self) -> None:
        """Release the reads on this replica whose data is committed, after a notice of its primary has been recorded."""
        if self.link:
            self._held.set_committed(self._cluster.sync.committed)

    def _schedule_commit_request(self) -> None:
        """Arrange to ask for the commit that a reply is waiting for."""
        if not self._is_request_scheduled:
            self._is_request_scheduled = True
            self._core.io.call_later(1, self._request_commit)

    def _request_commit(self) -> None:
        """If replies still wait, make a replica ask its primary for the committed offset, and a primary its voters."""
        self._is_request_scheduled = False
        cluster = self._cluster
        if self._held:
            transition = cluster.request_committed_offset if cluster.myself.is_replica else cluster.on_sync_link_changed
            self._core.io.run_cluster(transition)
            if self.link and self._replication.replica_side is not None:
                self._replication.replica_side.request_prompt_notices()

    # Storage ----------------------------------------------------------------------------------------------------------

    def on_loading_done(self, sources: Collection[str], storage: str) -> None:
        """Report to the cluster state machine how durable the data loaded at startup was, and how durable it now is.

        `sources` are the kinds of storage, such as an fsynced AOF, whose writes the loaded data fully includes. `storage`
        is the kind in use from now on.
        """
        self._cluster.on_loading_done(sources)
        self._storage = storage
        self._core.io.run_cluster(lambda now_ms: self._cluster.set_storage(storage, now_ms))

    def set_storage(self, storage: str) -> None:
        """Notify the cluster state machine that the data's durability has changed to `storage`.

        It saves that in nodes.conf if a restart needs it. The kinds of storage are listed in `persistence/storage.py`.
        """
        if self._storage not in (None, storage):
            self._storage = storage
            self._core.io.run_cluster(lambda now_ms: self._cluster.set_storage(storage, now_ms))

    # Reporting --------------------------------------------------------------------------------------------------------

    def info(self) -> dict[str, str | int]:
        """Return the fields of INFO replication about synchronous replication. There are none unless the node uses it."""
        cluster = self._cluster
        if not cluster.settings.sync_eligible and not in_sync_set.is_synchronous(cluster):
            return {}
        members = in_sync_set.list_in_sync_replicas(cluster, cluster.shard_primary(cluster.myself))
        state = sync_waits.get_state_name(cluster)
        warnings = ["foreign-voters"] if sync_queries.list_foreign_voters(cluster) else []
        if members == ():
            warnings.append("one-copy")
        if not warnings and cluster.myself.owns_slots and sync_queries.is_wanted(cluster) and state == "off":
            warnings.append("not-started")
        return {
            "sync_state": state,
            "sync_epoch": sync_state.get_epoch_number(cluster.sync.held),
            "sync_committed_offset": min(in_sync_set.get_committed_offset(cluster), self._replication.offset),
            "sync_replicas": len(members or ()),
            "sync_replica_ids": " ".join(members or ()),
            "sync_voters": len(cluster.voters.current.shards),
            "sync_voter_list": cluster.voters.current.number,
            "sync_warnings": " ".join(warnings),
            "sync_waiting_for": " ".join(member.id for member in sync_waits.list_awaited_nodes(cluster)),
        }

    def count_for_alerts(self) -> dict[str, int]:
        """Return the fields of INFO cluster about replication. Only a primary with slots has `cluster_synced_replicas`."""
        cluster = self._cluster
        fields = {"cluster_sync_awaited_nodes": len(sync_waits.list_awaited_nodes(cluster)) if cluster.sync.is_in_use else 0}
        if cluster.myself.owns_slots:
            online = sum(
                replica.phase is ReplicaPhase.ONLINE for replica in self._replication.primary_side.replicas.values()
            )
            in_sync = in_sync_set.list_in_sync_replicas(cluster, cluster.myself)
            fields["cluster_synced_replicas"] = online if in_sync is None else min(online, len(in_sync))
        return fields
