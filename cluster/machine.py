"""One node's cluster logic as a pure state machine: `ClusterMachine.step(event, now_ms)` returns the effects to apply.

It combines the gossip state machine (links, members, failure detection) with this layer's rules: roles, slot claims,
epochs and the cluster state. It uses no socket, file or clock; `node/net/cluster_bus/bus.py` applies its effects.
"""

from collections.abc import Callable, Collection, Sequence

from msgspec.structs import replace

from hashslot.cluster import abstention, epochs, health, idle, outages, publishing, roles, routine
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.discarded_keys import KeyCustody
from hashslot.cluster.events import DeliverPublish, Effect, Event, MessageReceived, Tick
from hashslot.cluster.failover import (
    challenges,
    copies,
    data_age,
    elections,
    isolated_primary,
    lease,
    lease_lengths,
    manual_failover,
    primary_link,
    rejoining,
    replica_migration,
    restarts,
    succession,
    voting,
    write_confirmation,
)
from hashslot.cluster.failover.failover_state import ReplicationLinkState
from hashslot.cluster.operations import ClusterOperations
from hashslot.cluster.ownership import claims, handovers, pacing, setslot
from hashslot.cluster.ownership.numbers import Handovers
from hashslot.cluster.settings import MachineSettings
from hashslot.cluster.slotmap import ALL_SLOTS
from hashslot.cluster.startup import inquiry, restoring, saving
from hashslot.cluster.startup.saved_state import SavedState
from hashslot.cluster.synchronous import in_sync_set, inheritance, positions, replica_lag, sync_epochs, sync_waits
from hashslot.cluster.synchronous.sync_state import INCOMPLETE_STORAGE
from hashslot.cluster.views import BusCounters, ClusterView, NodeView
from hashslot.cluster.voters import voter_list, voter_rounds
from hashslot.gossip import hostnames, verification
from hashslot.gossip.copy_status import CopyStatus
from hashslot.gossip.detector import count_reports
from hashslot.gossip.events import LinkId
from hashslot.gossip.handover_status import HandoverStatus
from hashslot.gossip.ids import Address, NodeId, RandomSource, ShardId, random_id
from hashslot.gossip.inquiry_status import InquiryStatus
from hashslot.gossip.login import LoginLevel
from hashslot.gossip.machine import Gossip
from hashslot.gossip.members import MYSELF, PRIMARY, BusLink, Member
from hashslot.gossip.messages import (
    BusHeader,
    ChannelMessage,
    FailoverAuthAck,
    FailoverAuthRequest,
    LightPublish,
    Message,
    MessageFlag,
    MfStart,
    NodeFlag,
    Ping,
    Publish,
    Update,
    node_flags,
)
from hashslot.gossip.sync_status import SyncStage, SyncStatus


class ClusterMachine(ClusterCore):
    """The cluster state machine of one node.

    Times are milliseconds since 1970 on a clock that never goes backward and may be simulated.

    Every method that returns effects completes a step, and is called through a `ClusterDriver`. Apply the effects in order
    before calling the next one. Other layers may read the fields, but never assign them.
    """

    def __init__(
        self,
        settings: MachineSettings,
        random: RandomSource,
        *,
        now_ms: int,
        node_id: NodeId | None = None,
        shard_id: ShardId | None = None,
    ) -> None:
        """Create the state machine of a new primary that has no slots and knows no other node.

        `node_id` and `shard_id` are drawn from `random` if they are not given.
        """
        super().__init__(settings, random, now_ms)
        myself = self.myself = Member(
            node_id or random_id(random),
            flags=MYSELF | PRIMARY,
            created_ms=now_ms,
            shard_id=shard_id or ShardId(random_id(random)),
        )
        self.gossip = Gossip(
            myself,
            random,
            self,
            self.outbox,
            timeout_ms=settings.node_timeout_ms,
            learns_own_ip=not settings.announce_ip,
        )
        self.members = self.gossip.members.by_id
        self.refresh_myself()
        self.operations = ClusterOperations(self, self._finish_step)
        """The administrative CLUSTER subcommands."""
        self.links_limit_exceeded = 0
        """How many links were closed for exceeding `cluster-link-sendbuf-limit`."""
        self.idle_until_ms = 0
        """The driver skips the ticks before this time (`idle.py`)."""
        self.routine: routine.Routine | None = None
        """Set while steps may take shortcuts."""
        self._had_data = False
        """Whether this node was a replica with data at the last `set_offset`."""
        self.outbox.mark_changed(update_state=False)

    @classmethod
    def from_saved(
        cls, saved: SavedState, settings: MachineSettings, random: RandomSource, *, now_ms: int
    ) -> ClusterMachine:
        """Return a state machine restored from `saved`, the parsed nodes.conf. Exactly one node in it must be MYSELF."""
        (own,) = [node for node in saved.nodes if node.flags & NodeFlag.MYSELF]
        cluster = cls(settings, random, now_ms=now_ms, node_id=own.id, shard_id=own.shard_id)
        restoring.restore_state(cluster, saved, own, now_ms)
        return cluster

    # Steps --------------------------------------------------------------------------------------------------------

    def step(self, event: Event, now_ms: int) -> list[Effect]:
        """Process one bus event (a message, a link change or a timer tick), and return the effects to apply in order."""
        if isinstance(event, MessageReceived):
            effects = None if self.routine is None else self.routine.receive(event, now_ms)
            if effects is None:
                effects = self._receive_while_idle(event, now_ms)
            if effects is not None:
                return effects
        if self.gossip.inquiry_token:
            self.gossip.step(event, now_ms)
            inquiry.end_if_answered(self, now_ms)
            return self._finish_step(now_ms)
        is_tick = isinstance(event, Tick)
        if is_tick and self.routine is not None and self.routine.can_tick(now_ms):
            self.routine.tick(now_ms)
            return self._finish_routine_tick(now_ms)
        if is_tick and self.must_announce_role:
            self.must_announce_role = False
            if self.myself.primary is not None:
                self.start_replicating(self.myself.primary)
        self.gossip.step(event, now_ms)
        if is_tick:
            self._tick(now_ms)
        in_sync_set.update_members(self, now_ms)
        effects = self._finish_step(now_ms)
        if is_tick:
            self.idle_until_ms = idle.find_idle_until_ms(self, now_ms)
            if self._is_idle() and routine.can_begin(self):
                self.routine = routine.Routine(self, now_ms)
        elif not isinstance(event, MessageReceived):
            self.idle_until_ms = 0
        return effects

    def _receive_while_idle(self, event: MessageReceived, now_ms: int) -> list[Effect] | None:
        """Process a member's ping without running all cluster rules, and return the effects.

        Returns None if `event` needs a full step: this node is not idle, the message is not a member's ping, or its header
        shows a change.
        """
        link = self.gossip.links.get(event.link)
        ping = event.message
        if not self._is_idle() or link is None or link.member is None or not isinstance(ping, Ping):
            return None
        if sync_epochs.has_news(self, link.member, ping.extensions.sync):
            return None
        if self.routine is not None and self.routine.has_news(link, ping):
            self.routine = None
        if self.routine is None and verification.has_unverified_changes(link.member, ping.header):
            return None
        self.gossip.step(event, now_ms)
        effects = self._finish_routine_step(now_ms)
        if self.routine is not None:
            self.routine.expect(link, ping, effects)
        return effects

    def _finish_routine_tick(self, now_ms: int) -> list[Effect]:
        """Complete the step that `Routine.tick` has begun, set `idle_until_ms`, and return the effects.

        The full `_finish_step` runs only if the cluster state needs an update or the lease is being revalidated.
        """
        outbox = self.outbox
        if outbox.needs_state_update or self.lease.revalidating_since_ms:
            effects = self._finish_step(now_ms)
            self.idle_until_ms = idle.find_idle_until_ms(self, now_ms)
            return effects
        write_confirmation.after_event(self, now_ms)
        self.idle_until_ms = idle.find_steady_tick_ms(self, now_ms)
        return outbox.finish()

    def _tick(self, now_ms: int) -> None:
        """Run the periodic checks: failover and vote timeouts, lease renewal, write confirmation and migrations."""
        manual_failover.tick(self, now_ms)
        challenges.tick(self, now_ms)
        succession.ping_awaited_node(self, now_ms)
        voting.tick(self, now_ms)
        lease.check_and_renew(self, now_ms)
        isolated_primary.announce_isolation(self, now_ms)
        write_confirmation.request_confirmation(self, now_ms)
        pacing.save_if_due(self, now_ms)
        handovers.send_requests(self)
        handovers.take_owed_epoch(self, now_ms)
        setslot.set_postponed_marks(self, now_ms)
        if self.sync.is_in_use:
            sync_epochs.tick(self, now_ms)
            voter_rounds.tick(self, now_ms)
            sync_waits.tick(self)
            replica_lag.tick(self, now_ms)
            inheritance.tick(self)
        if self.myself.is_replica:
            self.history.is_fit = elections.is_fit(self, now_ms)
            replica_migration.migrate_if_needed(self, now_ms)
        if not self.ok:
            self.outbox.needs_state_update = True
        outages.log_lasting_outage(self, now_ms)

    def _finish_step(self, now_ms: int) -> list[Effect]:
        """Update the lease, cluster state, election and routing tables after an event, and return the queued effects."""
        self.routine = None
        if self.is_inquiring:  # No rule applies to a role that is only planned.
            outages.log_lasting_outage(self, now_ms)
            self.gossip.disturb(now_ms)
            self.step_count += 1
            return self.outbox.finish()
        if self.sync.is_in_use:
            voter_rounds.after_event(self, now_ms)
        if self.lease.longer_ms:
            lease_lengths.end_longer_leases(self, now_ms)
        lease.after_event(self, now_ms)
        write_confirmation.after_event(self, now_ms)
        manual_failover.pause_writes_if_due(self, now_ms)
        manual_failover.announce_pause_if_drained(self, now_ms)
        if self.sync.is_in_use:
            sync_epochs.after_event(self, now_ms)
        self._update_state(now_ms)
        if self.handovers.pending and self.myself.is_primary:
            handovers.commit_if_ready(self, now_ms)
            self._update_state(now_ms)
        pacing.announce_if_due(self, now_ms)
        if self.myself.is_replica:
            self.gossip.unmute(now_ms)
            primary_link.after_event(self, now_ms)
            manual_failover.allow_start_if_caught_up(self)
            elections.advance_election(self, now_ms)
        elif self.ok and not self.history.own_number and self.myself.owns_slots:
            copies.begin_history(self, now_ms)
        self.refresh_slot_tables()
        self.step_count += 1
        if self.outbox.needs_fsync:
            self.slotmap.news.unsaved_since_ms = 0
        if self.outbox.needs_persist or idle.is_waiting(self):
            self.idle_until_ms = 0
            self.gossip.disturb(now_ms)
        return self.outbox.finish()

    def _update_state(self, now_ms: int) -> None:
        """Recompute `cluster_state` if requested, and `is_confirmed`: whether this node is sure that it lacks no data."""
        if self.outbox.needs_state_update:
            self.outbox.needs_state_update = False
            self.idle_until_ms = 0
            health.update_cluster_state(self, now_ms)
            lease.end_handover_if_serving(self)
        self.is_confirmed = restarts.is_confirmed(self)

    def _is_idle(self) -> bool:
        """Return whether the state machine has no pending work."""
        return self.idle_until_ms > 0

    def _finish_routine_step(self, now_ms: int) -> list[Effect]:
        """Finish handling a new offset, a replica's acknowledgement or an unchanged ping, and return the effects.

        On an idle node, such an event only affects write confirmation, and `step_count` stays the same. On any other node,
        the full `_finish_step` runs.
        """
        outbox = self.outbox
        if not self._is_idle() or outbox.needs_persist or outbox.needs_state_update or idle.is_waiting(self):
            return self._finish_step(now_ms)
        write_confirmation.check_majority(self, now_ms)
        return outbox.finish()

    def check_lease(self, now_ms: int) -> list[Effect]:
        """Ping or query other nodes now, if needed to renew the lease or confirm writes, and return the effects.

        This is what the next tick would do. Call it when a request arrives after `serves_until_ms` or with a time
        before the last tick, or when replies are still withheld after `reply_deadline_ms`.
        """
        lease.check_and_renew(self, now_ms)
        write_confirmation.request_confirmation(self, now_ms)
        return self._finish_step(now_ms)

    @property
    def serves_until_ms(self) -> int | None:
        """The time until which this primary's lease lets it execute client requests.

        None means no limit, and 0 means that requests must wait for now.
        """
        return lease.serves_until_ms(self) if self.routine is None else self.lease.until_ms

    def on_writes(self, now_ms: int) -> list[Effect]:
        """Record that client writes have run, ask the replicas to acknowledge them if that is due, and return the effects.

        Call this before replying to writes, if the time `next_confirmation_request_ms` has been reached.
        """
        write_confirmation.on_writes(self, now_ms)
        return self.outbox.finish() if self._is_idle() else self._finish_step(now_ms)

    def on_getack_sent(self) -> None:
        """Store the replication offset at the end of the REPLCONF GETACK that was just sent to the replicas.

        If the offset later grows beyond that, there are newer writes that the replicas' answers do not confirm. Call
        this once the `RequestReplicaAcks` effect has been applied and `stream_end` includes the GETACK.
        """
        self.confirmation.getack_end_offset = self.stream_end

    @property
    def is_awaiting_replica_acks(self) -> bool:
        """Whether this primary has sent REPLCONF GETACK to confirm writes and is still waiting for the replicas' answers.

        While it is, pass each REPLCONF ACK to `on_replica_ack`.
        """
        return self.confirmation.required_offset is not None

    def on_replica_ack(self, ip: str, port: int, offset: int, now_ms: int) -> list[Effect]:
        """Record that the replica at `ip`:`port` has acknowledged the replication stream up to `offset`.

        This may confirm pending writes, so that their replies can be sent. Returns the effects.
        """
        write_confirmation.on_replica_ack(self, ip, port, offset, now_ms)
        return self._finish_routine_step(now_ms)

    @property
    def reply_deadline_ms(self) -> int | None:
        """The time after which replies to writes must be withheld, because an earlier write is still unconfirmed.

        A write is confirmed by the replicas or by a majority of the primaries. None if only the lease limits replies.
        """
        return write_confirmation.reply_deadline_ms(self)

    @property
    def are_writes_stalled(self) -> bool:
        """Whether writes have gone unconfirmed by the replicas or a majority for so long that no more should run."""
        return self.ok and self.confirmation.stalled

    @property
    def next_confirmation_request_ms(self) -> int | None:
        """The time from which executed writes must be reported to `on_writes`, which asks the replicas to confirm them.

        Earlier writes need no report. 0 means report at once, and None that writes currently need no confirmation.
        """
        if self.routine is not None and self.confirmation.unconfirmed_since_ms is None:
            return 0 if self.routine.needs_confirmation else None
        return write_confirmation.next_request_ms(self)

    @property
    def postponed_confirmation_ms(self) -> int | None:
        """When to call `on_writes` again so that the replicas are asked to confirm the latest writes, or None.

        It is set only while the node is idle, because the caller may then skip the ticks that would ask them.
        """
        return write_confirmation.postponed_request_ms(self) if self.idle_until_ms else None

    def new_link_id(self) -> LinkId:
        """Allocate the ID for an accepted connection, to be passed in `LinkAccepted`."""
        return self.gossip.new_link_id()

    def count_overfull_link(self) -> None:
        """Count a link that has been closed for exceeding `cluster-link-sendbuf-limit`."""
        self.links_limit_exceeded += 1

    def attach_keys(self, is_slot_idle: Callable[[int], bool]) -> None:
        """Register the function that returns whether a slot has no keys, and is not being exported."""
        self.is_slot_idle = is_slot_idle

    def set_custody(self, custody: KeyCustody) -> None:
        """Record, for the next save of nodes.conf, which keys this node must save before it drops them."""
        self.custody = custody

    def set_bus_login(self, level: LoginLevel) -> None:
        """Record, for the next save of nodes.conf, how bus links must log in."""
        self.bus_login = level

    def announce_state(self, now_ms: int) -> list[Effect]:
        """Send this node's state to all members now, instead of with the next pings. Return the effects."""
        effects = self.set_offset(self.stream_end, now_ms)
        self.gossip.broadcast_pong(now_ms)
        return effects + self.outbox.finish()

    def on_hostname_resolved(self, hostname: str, ips: Sequence[str], now_ms: int) -> list[Effect]:
        """Look for the unreachable members called `hostname` at the addresses `ips`. Return the effects."""
        hostnames.on_hostname_resolved(self.gossip, hostname, ips, now_ms)
        return self._finish_step(now_ms)

    def reconfigure(self, settings: MachineSettings, now_ms: int) -> list[Effect]:
        """Apply new settings and return the effects. A changed address or name is announced to all members at once."""
        myself = self.myself
        before = (myself.address, myself.hostname, myself.human_nodename, myself.client_address)
        if self.settings.announce_ip and not settings.announce_ip:
            myself.address = type(myself.address)("", 0, 0)  # The IP will be learned again from inbound connections.
        self.sync.must_announce |= settings.sync_eligible != self.settings.sync_eligible
        self.sync.must_announce |= settings.has_aof != self.settings.has_aof
        self.sync.is_in_use |= settings.sync_eligible
        previous_timeout_ms = self.settings.node_timeout_ms
        self.settings = settings
        self.idle_until_ms = 0
        self.gossip.disturb(now_ms)
        self.gossip.timeout_ms = settings.node_timeout_ms
        self.gossip.learns_own_ip = not settings.announce_ip
        self.refresh_myself()
        if before != (myself.address, myself.hostname, myself.human_nodename, myself.client_address):
            self.outbox.mark_changed(update_state=False)
            self.gossip.broadcast_pong(now_ms)
        if settings.node_timeout_ms != previous_timeout_ms:
            lease_lengths.on_timeout_changed(self, previous_timeout_ms, now_ms)
            lease.shorten_to_timeout(self, now_ms)
        self.outbox.needs_state_update = True
        return self._finish_step(now_ms)

    def set_offset(self, offset: int, now_ms: int, replication_link: ReplicationLinkState | None = None) -> list[Effect]:
        """Set the replication offset and, if given, the state of the replication link. Return the effects.

        Replicas at offset 0 are hidden from clients, so a replica announces at once when its offset first becomes
        positive.
        """
        self.offset = offset
        if replication_link is not None:
            data_age.on_link_reported(self, replication_link, now_ms)
        if self.routine is not None and self.routine.is_current():
            write_confirmation.check_majority(self, now_ms)
            return self.outbox.finish()
        self.routine = None
        if replication_link is not None and replication_link.connected:
            restarts.on_stream_started(self)
        had_data, self._had_data = self._had_data, self.myself.is_replica and self.advertised_offset > 0
        if self._had_data and not had_data:
            self.gossip.broadcast_pong(now_ms)
        return self._finish_routine_step(now_ms)

    def on_writes_paused(self, offset: int, now_ms: int) -> list[Effect]:
        """Send this paused primary's replication `offset` to the replica that requested a manual failover.

        The replica catches up to that offset before it takes over. Call this once the `PauseWrites` effect has been
        applied. Returns the effects.
        """
        self.offset = offset
        manual_failover.on_writes_paused(self)
        return self._finish_step(now_ms)

    def on_data_loaded(self, shard: str, offset: int) -> None:
        """Record that the data file being loaded belongs to `shard` and reaches the replication `offset`.

        This decides whether a restarted replica may use that data in a failover.
        """
        self.offset = offset
        self.routine = None
        restarts.on_data_loaded(self, shard)

    def on_history_begun(self, earlier_history: int, offset: int) -> None:
        """Record that this primary's own history follows the replication `offset` of `earlier_history`."""
        self.history.continued_copy = earlier_history, offset

    def on_full_sync_loaded(self) -> None:
        """Record that this replica has loaded a full sync. Its link may have closed meanwhile."""
        self.routine = None
        restarts.on_full_sync_loaded(self)

    def on_loading_done(self, sources: Collection[str]) -> None:
        """Record that the data has been loaded at startup.

        `sources` names the files that the data came from, in the form that `set_storage` takes.
        """
        self.routine = None
        sync_epochs.on_loading_done(self, sources)

    def on_data_lost(self, now_ms: int) -> list[Effect]:
        """Record that the AOF from which this node should start is missing or has been shortened. Return the effects.

        Apply them before the files change, so that a crash cannot remove the evidence.
        """
        if not self.is_inquiring:
            restarts.on_data_lost(self)
        return self._finish_step(now_ms)

    def set_storage(self, storage: str, now_ms: int) -> list[Effect]:
        """Record `storage`, the name of the files that hold this node's data. Return the effects.

        After a restart, `on_loading_done` compares that name with the sources that the data was loaded from.
        """
        saved = saving.get_storage_to_save(self)
        was_incomplete = self.sync.storage == INCOMPLETE_STORAGE
        self.sync.storage = storage
        self.sync.must_announce |= was_incomplete != (storage == INCOMPLETE_STORAGE)
        if saving.get_storage_to_save(self) != saved:
            self.outbox.mark_changed(update_state=False)
        return self._finish_step(now_ms)

    def set_aof_error(self, has_error: bool, now_ms: int) -> list[Effect]:
        """Record whether the AOF cannot be written. Return the effects, whose save shows if nodes.conf still can."""
        self.has_aof_error = has_error
        self.sync.must_announce = True
        self.outbox.mark_changed(update_state=False)
        return self._finish_step(now_ms)

    def on_stopping(self, now_ms: int) -> list[Effect]:
        """Announce this node's last position, and save those of the others, before an orderly stop. Return the effects."""
        if self.sync.positions:
            self.sync.must_announce = True
            self.outbox.mark_changed(update_state=False)
        return self._finish_step(now_ms)

    def on_saved(self) -> None:
        """Record that the effect `Persist` has succeeded. If this node was abstaining, a tick must follow."""
        abstention.on_saved(self)

    def on_save_failed(self) -> None:
        """Record that `Persist` has failed. `abstention.py` restricts later effects, and a step must follow."""
        abstention.on_save_failed(self)

    def on_sync_accepted(self, now_ms: int, *, is_full: bool) -> list[Effect]:
        """Record that this replica is about to resync, fully or partially. Apply the effects before changing any data."""
        in_sync_set.on_sync_accepted(self, is_full=is_full)
        return self._finish_step(now_ms)

    def forget_sync_link(self, link: int) -> bool:
        """Forget the acknowledgements on the closed replication `link`. Return whether there were any."""
        return self.sync.acks.pop(link, None) is not None

    def on_sync_link_changed(self, now_ms: int) -> list[Effect]:
        """Update this primary's in-sync set, and return the effects.

        Call this when `commits.record_ack` or `forget_sync_link` has returned True.
        """
        self.idle_until_ms = 0
        in_sync_set.update_members(self, now_ms)
        return self._finish_step(now_ms)

    def request_committed_offset(self, now_ms: int) -> list[Effect]:
        """Ping this replica's primary to learn the committed offset, unless a ping is pending. Return the effects."""
        primary = self.myself.primary
        if primary is not None and primary.link is not None and primary.link.opened and not primary.link.pending_pings:
            self.gossip.ping_now(primary, primary.link, now_ms, with_gossip=False)
        return self._finish_routine_step(now_ms)

    def can_accept_full_sync(self, offset: int) -> bool:
        """Return whether this replica may discard its data for a full sync from a primary at the replication `offset`.

        False if `offset` is below the replica's own offset and the replica is able to fail over. The primary has then
        lost data, and the replica should replace it instead.
        """
        return challenges.can_accept_full_sync(self, offset)

    def on_full_sync_refused(self, now_ms: int) -> list[Effect]:
        """Start a failover because this replica has refused a full sync from a primary with less data.
        Return the effects.
        """
        challenges.on_full_sync_refused(self, now_ms)
        return self._finish_step(now_ms)

    def publish(self, messages: list[ChannelMessage], sharded: bool) -> list[Effect]:
        """Forward published `messages` to all other nodes, or only to this shard if `sharded`. Return the effects."""
        publishing.forward_messages(self, messages, sharded)
        return self.outbox.finish()

    def list_publish_links(self, sharded: bool) -> tuple[list[LinkId], list[LinkId]]:
        """Return the links on which `publish` sends messages with a light header, and those that need a full one."""
        return publishing.list_links(self, sharded)

    # Callbacks from the gossip layer (`gossip.interfaces.ClusterLayer`) -----------------------------------------------

    def build_sync_status(self, receiver: Member, *, with_reminder: bool) -> SyncStatus | None:
        """Return this node's synchronous replication status, to include in a ping to `receiver`.

        Returns None if synchronous replication is not in use, or `receiver` is not a hashslot node. `with_reminder` adds the
        last position that `receiver` has announced.
        """
        if not self.sync.is_in_use or not receiver.is_hashslot:
            return None
        with_records = sync_epochs.needs_records(self, receiver)
        stalled = isolated_primary.find_stalled_primary(receiver)
        with_voters = voter_list.may_lack_list(self, receiver)
        status = sync_epochs.build_status(self, with_records=with_records, with_voters=with_voters, stalled_primary=stalled)
        if with_reminder:
            status = replace(status, reminder=self.sync.positions.get(receiver.id))
        return status if receiver.primary is self.myself else replace(status, committed=0)  # Then heartbeats repeat.

    def build_copy_status(self, receiver: Member | None) -> CopyStatus | None:
        """Return the description of this node's copy for a ping. None if it imitates a server without history numbers."""
        return None if self.myself.lacks_numbers else copies.build_status(self, receiver)

    def get_handover_digest(self) -> int:
        """Return a checksum with which two nodes can check that they know of the same slot handovers."""
        return self.handovers.digest

    def build_handover_status(
        self, receiver: Member | None, known_digest: int | None, *, is_notice: bool = False
    ) -> HandoverStatus:
        """Return the part of a ping to `receiver` that reports which slots have been handed over between shards.

        `known_digest` is the checksum of the receiver's handover numbers, if known. If it differs from this node's, the
        status includes all handover records.
        """
        return handovers.build_status(self, receiver, known_digest, is_notice=is_notice)

    def on_verified_sync_status(self, sender: Member, header: BusHeader, status: SyncStatus, now_ms: int) -> None:
        """Process the synchronous replication `status` in a trusted ping from `sender`.

        This answers its requests for a sync epoch or a new voter list, and counts its votes on this node's own requests.
        """
        positions.remember(self, sender, header, status)
        voter_rounds.on_status(self, sender, status, now_ms)
        sync_epochs.on_status(self, sender, status, header.primary is None, now_ms)
        if sender is self.myself.primary and header.cluster_ok and status.stage is SyncStage.ACTIVE:
            self.sync.served_epoch = status.won
        challenges.check_primary_offset(self, sender, header, now_ms)

    def on_verified_shard(self, primary: Member, header: BusHeader, shard_id: ShardId, now_ms: int) -> None:
        """Keep this node and the slots of its shard in place if `primary` has moved to the shard `shard_id`.

        Called before `shard_id` is recorded for `primary` and its replicas, which would move them along unnoticed.
        """
        former_shard = primary.shard_id
        if former_shard is None or former_shard == shard_id:
            return
        if header.message_flags & MessageFlag.HASHSLOT:  # Redis can change a shard's ID in an upgrade.
            roles.on_primary_changed_shard(self, primary, shard_id)
            handovers.return_slots(self, primary, former_shard, now_ms)

    def on_verified_header(self, sender: Member, header: BusHeader, now_ms: int) -> None:
        """Update this node's current epoch and the recorded replication offset of `sender` from a trusted `header`.

        A header is trusted if it came on a link that this node opened. If `sender` is this replica's primary, also
        record its final offset if it has paused for a manual failover, and request a failover if it has lost data.
        """
        epochs.update_epoch_and_offset(self, sender, header, now_ms)
        manual_failover.record_paused_offset(self, sender, header)
        challenges.check_primary_offset(self, sender, header, now_ms)

    def on_verified_ping(self, sender: Member, header: BusHeader, status: HandoverStatus, now_ms: int) -> None:
        """Update the config epoch, role and slots of `sender` from a PING, PONG or MEET on a link that this node opened.

        Also settles any of this node's failover votes whose outcome the message reveals.
        """
        epochs.update_config_epoch(self, sender, header)
        if header.primary is None:
            roles.set_primary_role(self, sender)
        # The records come first, because a sender that has handed over its last slots may have left its shard.
        current = ALL_SLOTS if sender.lacks_numbers else handovers.merge_records(self, sender, status, now_ms)
        roles.update_role(self, sender, header)
        claims.on_verified_ping(self, sender, header, current, now_ms)
        handovers.on_status(self, sender, status, current, now_ms)
        roles.follow_successor_without_slots(self, sender, now_ms)
        if self.sync.is_in_use:
            self.sync.must_announce |= sender.verified_header is None  # It has not been sent a status yet.
            if self.outbox.needs_persist:
                voter_list.refresh(self)  # Votes that were held for this ping are counted next.
        voting.record_lost_election(self, sender, header)
        if self.votes:
            voting.resolve_votes(self, sender, now_ms)
        rejoining.on_verified_ping(self, now_ms)
        if restarts.is_loading(sender):
            sender.loading_seen_ms = now_ms
        if restarts.is_undecided(self) and self.get_shard_name(sender) == self.shard_name:
            self.outbox.needs_state_update = True

    def on_unverified_ping(self, sender: Member, header: BusHeader, link: BusLink, now_ms: int) -> None:
        """Send UPDATEs on `link` if the `header` of a PING or MEET claims slots that have a newer owner.

        The claim is not applied: `link` is inbound, so the identity of `sender` is unproven. If this primary has
        stopped answering pings so that a replica replaces it, a newer claim to its slots also ends that silence.
        """
        restarts.unmute_if_superseded(self, header, now_ms)
        claims.correct_unverified_claim(self, sender, header, link)

    def on_unverified_update(self, sender: Member, update: Update, now_ms: int) -> None:
        """Remember that an UPDATE from an unproven `sender` names another owner for this primary's slots.

        The slot map is not changed. The only effect is that a primary resuming from a suspension of its process does
        not serve until the named owner, which the gossip layer pings, has answered.
        """
        lease.on_alleged_owner(self, update, now_ms)

    def on_message(self, sender: Member, message: Message, link: BusLink, now_ms: int) -> None:
        """Act on a bus `message` from `sender` that is neither a ping nor a FAIL.

        An UPDATE reassigns slots, a vote request is granted or denied, a vote is counted, an MFSTART pauses writes for
        a manual failover, and a pub/sub message is delivered to local subscribers. Module messages are ignored.
        """
        if isinstance(message, Update) and inquiry.shows_outdated_file(self, message):
            inquiry.begin(self, now_ms)
        elif isinstance(message, Update):
            claims.on_update(self, sender, message, link, now_ms)
        elif isinstance(message, FailoverAuthRequest):
            voting.on_vote_request(self, sender, message.header, link, now_ms)
        elif isinstance(message, FailoverAuthAck):
            elections.on_vote(self, sender, message.header, now_ms)
        elif isinstance(message, MfStart):
            manual_failover.on_mfstart(self, sender, now_ms)
        elif isinstance(message, Publish | LightPublish):
            self.outbox.put(DeliverPublish(message.channel, message.message, message.sharded))

    def build_inquiry_answer(self, asker: NodeId) -> InquiryStatus:
        """Return this node's answer to the node `asker`, which has no nodes.conf of its own."""
        return inquiry.build_answer(self, asker)

    def on_pinged_during_inquiry(self, node: NodeId, address: Address, now_ms: int) -> None:
        """Extend this node's inquiry to the unknown `node` at `address`."""
        inquiry.add_caller(self, node, address, now_ms)

    def on_inquiry_answered(self, sender: Member, header: BusHeader, status: InquiryStatus | None, now_ms: int) -> None:
        """Record the trusted answer of `sender` to this node's inquiry."""
        inquiry.record_answer(self, sender, header, status, now_ms)

    def on_address_changed(self, member: Member) -> None:
        """Reconnect replication if `member`, whose address has changed, is this replica's primary."""
        if self.myself.primary is member and not self.is_inquiring:
            roles.follow_to_new_address(self, member)

    def on_member_removed(self, member: Member) -> None:
        """Unassign the slots of a member that is being removed, and drop open slots and votes that refer to it."""
        self.assign_slots(self.slotmap.bits(member.id), None)
        self.slotmap.close_slots_with(member.id)
        self.votes.pop(member.id, None)
        self.sync.positions.pop(member.id, None)
        if not member.in_handshake:
            voter_list.abandon_forgotten_shard(self, member)
        if len(self.members) == 2 and not member.in_handshake:  # The numbers would mean nothing in another cluster.
            self.handovers = Handovers()

    # Views and saved state --------------------------------------------------------------------------------------------

    @property
    def counters(self) -> BusCounters:
        """Counts of bus messages and bytes, by message type."""
        out = self.outbox
        return BusCounters(out.sent, out.received, self.links_limit_exceeded, out.bytes_sent, out.bytes_received)

    def member_of_link(self, link: LinkId) -> Member | None:
        """Return the member at the other end of `link`, or None if the link or its member is unknown."""
        found = self.gossip.links.get(link)
        return None if found is None else found.member

    def count_failure_reports(self, node: NodeId, now_ms: int) -> int:
        """Return how many voters currently report `node` as unreachable.

        Raises: KeyError if the node is unknown.
        """
        return count_reports(self.members[node], now_ms, self.settings.node_timeout_ms)

    def node_view(self, member: Member) -> NodeView:
        """Return a snapshot of `member` for building CLUSTER replies and redirects."""
        is_self = member is self.myself
        return NodeView(
            id=member.id,
            address=member.address,
            flags=node_flags(member.flags),
            primary=None if member.primary is None else member.primary.id,
            shard_id=member.shard_id,
            hostname=member.hostname,
            client_address=member.client_address,
            ping_sent_ms=self.to_wall_clock_ms(member.ping_sent_ms),
            pong_received_ms=self.to_wall_clock_ms(member.pong_received_ms),
            config_epoch=self.shard_primary(member).config_epoch,
            connected=is_self or member.link is not None,
            slots=tuple(self.slotmap.ranges_of(member.id)),
            offset=self.advertised_offset if is_self else member.offset,
        )

    def view(self) -> ClusterView:
        """Return a snapshot of the whole cluster for building CLUSTER replies."""
        return ClusterView(
            nodes=tuple([self.node_view(member) for member in self.members.values()]),
            cluster_ok=self.ok,
            current_epoch=self.current_epoch,
            migrating=dict(self.slotmap.migrating),
            importing=dict(self.slotmap.importing),
            tls_cluster=self.settings.tls_cluster,
        )

    def saved_state(self) -> SavedState:
        """Return the state that nodes.conf must currently hold."""
        return saving.collect_state(self)


__all__ = ["ClusterMachine", "MachineSettings"]
