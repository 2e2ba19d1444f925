"""One node's part of the cluster as a pure state machine: `Cluster.step(event, now_ms)` gives what must be done.

It composes gossip's machine (links, members, failure detection) with the rules of this floor: roles, claims to slots,
epochs, the cluster's state. It knows no socket, file or clock; `node/net/bus.py` carries its effects out.
"""

from __future__ import annotations

from hashslot.cluster import (
    claims,
    elections,
    epochs,
    health,
    lease,
    manual_failover,
    replica_migration,
    restarts,
    roles,
    unowned_slots,
    voting,
    write_confirmation,
)
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import DeliverPublish, Effect, Event, Tick
from hashslot.cluster.failover_state import ReplicationLinkState
from hashslot.cluster.operations import ClusterOperations
from hashslot.cluster.saved_state import SavedNode, SavedState
from hashslot.cluster.settings import MachineSettings
from hashslot.cluster.views import BusCounters, ClusterView, NodeView
from hashslot.gossip.detector import count_reports
from hashslot.gossip.events import LinkId
from hashslot.gossip.ids import NodeId, RandomSource, ShardId, random_id
from hashslot.gossip.machine import Gossip
from hashslot.gossip.members import FAIL, HANDSHAKE, LIGHT_HEADER, MYSELF, PRIMARY, BusLink, Member
from hashslot.gossip.messages import (
    SLOT_BITMAP_BYTES,
    BusHeader,
    FailoverAuthAck,
    FailoverAuthRequest,
    LightPublish,
    Message,
    MfStart,
    NodeFlag,
    Publish,
    Update,
    node_flags,
)


class ClusterMachine(ClusterCore):
    """The machine. Times are unix ms of a clock that only goes forwards, whatever is done to the one on the wall
    (`gossip.wall_ahead_ms`, kept by the I/O); it may be a simulated one.

    Every method that returns effects has ended a step: carry them out, in order, before the next.
    operations: what CLUSTER subcommands order. links_limit_exceeded: kept by the I/O.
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
        """A node that knows nobody but itself."""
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
        self.links_limit_exceeded = 0
        self._must_announce_role = False
        self._had_data = False
        """This node was a replica with data when the offset was last set."""
        self.outbox.mark_changed(update_state=False)

    @classmethod
    def from_saved(
        cls, saved: SavedState, settings: MachineSettings, random: RandomSource, *, now_ms: int
    ) -> ClusterMachine:
        """Restore a node from its saved state. Exactly one of the saved nodes must be flagged MYSELF."""
        (own,) = [node for node in saved.nodes if node.flags & NodeFlag.MYSELF]
        cluster = cls(settings, random, now_ms=now_ms, node_id=own.id, shard_id=own.shard_id)
        cluster._restore(saved, own, now_ms)
        return cluster

    def _restore(self, saved: SavedState, own: SavedNode, now_ms: int) -> None:
        self.myself.address = own.address
        self.refresh_myself()
        for node in saved.nodes:
            if not node.flags & NodeFlag.HANDSHAKE:
                self._restore_node(node, now_ms)
        for node in saved.nodes:
            if node.primary is not None and node.id in self.members:
                self.gossip.members.set_primary(self.members[node.id], self.members.get(node.primary))
        head = self.shard_primary(self.myself)
        if own.shard_id is None and head.shard_id is not None:
            self.myself.shard_id = head.shard_id
        self.slotmap.migrating.update(saved.migrating)
        self.slotmap.importing.update(saved.importing)
        for source, slots in saved.recent_imports.items():
            bits = int.from_bytes(slots, "little") & self.slotmap.bits(head.id)
            if bits and source in self.members:
                self.slotmap.record_import(bits, source, now_ms)
        self.slotmap.unclaimed = int.from_bytes(saved.unclaimed, "little")
        self.slotmap.grants.update((grant.job, grant) for grant in saved.grants)
        for grant in saved.accepted_grants:
            # Nobody has written there, and the data may be gone with the process: who gave them may still have them.
            self.slotmap.accepted_grants[grant.job] = grant
            giver = self.members.get(grant.peer)
            self.assign_slots(grant.bits & self.slotmap.bits(own.id), None if giver is None else self.shard_primary(giver))
        for primary, vote in saved.votes.items():
            if primary in self.members:
                voting.restore_vote(self, self.members[primary], vote, now_ms)
        self.current_epoch = saved.current_epoch
        self.current_epoch = epochs.max_known_epoch(self)
        self.last_vote_epoch = saved.last_vote_epoch
        self.rejoining = self.gossip.had_contact = any(node.pong_received_ms for node in saved.nodes)
        if self.rejoining:
            self.lease.granted_ms = 0  # Others may have replaced this node: a majority must answer first.
        self._must_announce_role = self.myself.is_replica
        self.gossip.own_ip_is_restored = True
        self.outbox.needs_persist = self.outbox.needs_fsync = False
        self.outbox.needs_state_update = True

    def _restore_node(self, node: SavedNode, now_ms: int) -> None:
        flags = int(node.flags)
        if node.flags & NodeFlag.MYSELF:
            member = self.myself
            member.flags = flags & ~FAIL
            self.refresh_myself()
        else:
            member = Member(
                node.id,
                node.address,
                flags,
                now_ms,
                shard_id=node.shard_id,
                hostname=node.hostname,
                human_nodename=node.human_nodename,
                client_address=node.client_address,
                # Times of another run of the clock say only that there was something.
                ping_sent_ms=now_ms if node.ping_sent_ms else 0,
                pong_received_ms=now_ms if node.pong_received_ms else 0,
                fail_since_ms=now_ms if flags & FAIL else 0,
                last_pong_sent_ms=now_ms,  # Perhaps this node has answered it just before it ended.
            )
            self.gossip.members.add(member)
        member.config_epoch = node.config_epoch
        self.assign_slots(int.from_bytes(node.slots, "little"), member)

    # Steps --------------------------------------------------------------------------------------------------------

    def step(self, event: Event, now_ms: int) -> list[Effect]:
        """Take in one event of the bus, and return the effects."""
        is_tick = isinstance(event, Tick)
        if is_tick and self._must_announce_role:
            self._must_announce_role = False
            if self.myself.primary is not None:
                self.start_replicating(self.myself.primary)
        self.gossip.step(event, now_ms)
        if is_tick:
            self._tick(now_ms)
        return self._finish_step(now_ms)

    def _tick(self, now_ms: int) -> None:
        manual_failover.tick(self, now_ms)
        restarts.tick(self, now_ms)
        voting.tick(self, now_ms)
        lease.check_and_renew(self, now_ms)
        write_confirmation.request_confirmation(self, now_ms)
        claims.expire_recent_imports(self, now_ms)
        unowned_slots.claim_unowned_slots(self, now_ms)
        if self.myself.is_replica:
            replica_migration.migrate_if_needed(self, now_ms)
        if not self.ok:
            self.outbox.needs_state_update = True

    def _finish_step(self, now_ms: int) -> list[Effect]:
        lease.after_event(self, now_ms)
        write_confirmation.after_event(self, now_ms)
        if self.outbox.needs_state_update:
            self.outbox.needs_state_update = False
            health.update_cluster_state(self, now_ms)
        if self.myself.is_replica:
            self.gossip.unmute(now_ms)
            manual_failover.allow_start_if_caught_up(self)
            elections.advance_election(self, now_ms)
        self.refresh_slot_tables()
        return self.outbox.finish()

    def check_lease(self, now_ms: int) -> list[Effect]:
        """Look at the lease and the cover of writes between two ticks, and return the effects.

        To be called when a request comes past `serves_until_ms` or before the last tick, or when replies still wait past
        `answers_until_ms`.
        """
        lease.check_and_renew(self, now_ms)
        write_confirmation.request_confirmation(self, now_ms)
        return self._finish_step(now_ms)

    @property
    def serves_until_ms(self) -> int | None:
        """Until when (unix ms) what clients send may be executed; None: without end, 0: not now."""
        return lease.serves_until_ms(self)

    def on_writes(self, now_ms: int) -> list[Effect]:
        """Clients' writes were done, up to `stream_end`. To be called before their replies leave, from `asks_at_ms` on."""
        write_confirmation.on_writes(self, now_ms)
        return self._finish_step(now_ms)

    def on_getack_sent(self) -> None:
        """AskReplicas is carried out: the stream ends at `stream_end`, with the question."""
        self.confirmation.getack_end_offset = self.stream_end

    @property
    def is_awaiting_replica_acks(self) -> bool:
        """Whether this node wants to hear `acknowledged`."""
        return self.confirmation.required_offset is not None

    def on_replica_ack(self, ip: str, port: int, offset: int, now_ms: int) -> list[Effect]:
        """The replica at this address has the stream up to an offset, bytes."""
        write_confirmation.on_replica_ack(self, ip, port, offset, now_ms)
        return self._finish_step(now_ms)

    @property
    def reply_deadline_ms(self) -> int | None:
        """Until when (unix ms) replies of writes may leave; None: as long as clients are served."""
        return write_confirmation.reply_deadline_ms(self)

    @property
    def are_writes_stalled(self) -> bool:
        """Whether replies have waited for so long that no more writes should be done meanwhile."""
        return self.ok and self.confirmation.stalled

    @property
    def next_confirmation_request_ms(self) -> int | None:
        """From when on (unix ms) `wrote` must be called after writes; None: not at all, as things are."""
        return write_confirmation.next_request_ms(self)

    def new_link_id(self) -> LinkId:
        """The number for a connection that was accepted; LinkAccepted carries it."""
        return self.gossip.new_link_id()

    def reconfigure(self, settings: MachineSettings, now_ms: int) -> list[Effect]:
        """Go on with other settings. What others know of this node is told to them at once when it has changed."""
        myself = self.myself
        before = (myself.address, myself.hostname, myself.human_nodename, myself.client_address)
        if self.settings.announce_ip and not settings.announce_ip:
            myself.address = type(myself.address)("", 0, 0)  # Peers will tell it by the address to which they connect.
        self.settings = settings
        self.gossip.timeout_ms = settings.node_timeout_ms
        self.gossip.learns_own_ip = not settings.announce_ip
        self.refresh_myself()
        if before != (myself.address, myself.hostname, myself.human_nodename, myself.client_address):
            self.outbox.mark_changed(update_state=False)
            self.gossip.broadcast_pong(now_ms)
        self.outbox.needs_state_update = True
        return self._finish_step(now_ms)

    def set_offset(self, offset: int, now_ms: int, data_link: ReplicationLinkState | None = None) -> list[Effect]:
        """The replication offset that messages carry from now on, bytes, and how a replica's link to the data is.

        Clients are not shown a replica at offset 0, which may have nothing yet: that it has data is told at once.
        """
        self.offset = offset
        if data_link is not None:
            if data_link.connected:
                restarts.on_stream_started(self)
            self.replication_link = data_link
        had_data, self._had_data = self._had_data, self.myself.is_replica and self.advertised_offset > 0
        if self._had_data and not had_data:
            self.gossip.broadcast_pong(now_ms)
        return self._finish_step(now_ms)

    def on_writes_paused(self, offset: int, now_ms: int) -> list[Effect]:
        """PauseWrites is carried out: this node lets no more writes in, and its stream ends at this offset."""
        self.offset = offset
        manual_failover.on_writes_paused(self, now_ms)
        return self._finish_step(now_ms)

    def on_data_loaded(self, shard: str, offset: int) -> None:
        """The data that is being loaded is this shard's stream up to there, as its file says."""
        self.offset = offset
        restarts.on_data_loaded(self, shard)

    def on_stream_started(self, offset: int) -> None:
        """This replica has begun to follow its primary's stream there: from now on it has what the primary has."""
        self.offset = offset
        restarts.on_stream_started(self)

    def can_accept_full_sync(self, offset: int) -> bool:
        """Whether this replica may replace its data by another history of its primary's that ends at this offset."""
        return restarts.can_accept_full_sync(self, offset)

    def on_full_sync_refused(self, now_ms: int) -> list[Effect]:
        """This replica has refused its primary's history: it asks for the primary's place."""
        restarts.on_full_sync_refused(self, now_ms)
        return self._finish_step(now_ms)

    def should_defer_full_sync(self, offset: int) -> bool:
        """Whether a replica that has data up to this offset must not be given a full sync yet."""
        return restarts.should_defer_full_sync(self, offset)

    def publish(self, channel: bytes, message: bytes, sharded: bool) -> list[Effect]:
        """Tell the other nodes, or with `sharded` those of this shard, of a PUBLISH done here."""
        head = self.shard_primary(self.myself)
        receivers = [head, *head.replicas] if sharded else self.gossip.members.all_members
        full: Publish | None = None
        light = LightPublish(channel, message, sharded)
        for member in receivers:
            if member.link is None or member.flags & (HANDSHAKE | MYSELF):
                continue
            # A light header names no sender: the link must have carried a full one before.
            if member.flags & LIGHT_HEADER and member.link.opened:
                self.outbox.send(member.link.id, light)
            else:
                full = full or Publish(self.build_header(), channel, message, sharded)
                self.outbox.send(member.link.id, full)
        return self.outbox.finish()

    # What gossip asks of the floor above ------------------------------------------------------------------------

    def voter_count(self) -> int:
        """How many primaries own slots."""
        return self.slotmap.owner_count

    def on_verified_header(self, sender: Member, header: BusHeader, now_ms: int) -> None:
        """Any message of a known node came."""
        epochs.update_epoch_and_offset(self, sender, header, now_ms)
        manual_failover.record_paused_offset(self, sender, header)
        restarts.check_primary_offset(self, sender, header, now_ms)

    def on_verified_ping(self, sender: Member, header: BusHeader, link: BusLink, now_ms: int) -> None:
        """A ping, pong or meet of a known node came."""
        epochs.update_config_epoch(self, sender, header)
        roles.update_role(self, sender, header)
        claims.on_verified_ping(self, sender, header)
        if self.votes:
            voting.resolve_votes(self, sender, now_ms)

    def on_unverified_ping(self, sender: Member, header: BusHeader, link: BusLink, now_ms: int) -> None:
        """A message in a member's name came over an accepted link."""
        restarts.unmute_if_superseded(self, header, now_ms)
        claims.correct_unverified_claim(self, sender, header, link)

    def on_unverified_update(self, sender: Member, update: Update, now_ms: int) -> None:
        """A member says that another one owns slots, and gossip is asking that other one."""
        lease.on_alleged_owner(self, update, now_ms)

    def on_message(self, sender: Member, message: Message, link: BusLink, now_ms: int) -> None:
        """A message of another kind came. Those of modules change nothing."""
        if isinstance(message, Update):
            claims.on_update(self, message)
        elif isinstance(message, FailoverAuthRequest):
            voting.on_vote_request(self, sender, message.header, link, now_ms)
        elif isinstance(message, FailoverAuthAck):
            elections.on_vote(self, sender, message.header, now_ms)
        elif isinstance(message, MfStart):
            manual_failover.on_mfstart(self, sender, now_ms)
        elif isinstance(message, Publish | LightPublish):
            self.outbox.put(DeliverPublish(message.channel, message.message, message.sharded))

    def on_address_changed(self, member: Member) -> None:
        """A member has another address: if it is this replica's primary, replication follows it there."""
        if self.myself.primary is member:
            self.start_replicating(member)

    def on_member_removed(self, member: Member) -> None:
        """A member is removed: its slots have no owner, and none of this node's is on the move to or from it."""
        self.assign_slots(self.slotmap.bits(member.id), None)
        self.slotmap.close_slots_with(member.id)
        self.votes.pop(member.id, None)

    # Showing ------------------------------------------------------------------------------------------------------

    @property
    def size(self) -> int:
        """Primaries that own slots."""
        return self.slotmap.owner_count

    @property
    def counters(self) -> BusCounters:
        """Messages and their bytes by type."""
        out = self.outbox
        return BusCounters(out.sent, out.received, self.links_limit_exceeded, out.bytes_sent, out.bytes_received)

    def member_of_link(self, link: LinkId) -> Member | None:
        """The member to which a link leads, as far as it is known."""
        found = self.gossip.links.get(link)
        return None if found is None else found.member

    def count_failure_reports(self, node: NodeId, now_ms: int) -> int:
        """How many others call the member unreachable. KeyError when it is unknown."""
        return count_reports(self.members[node], now_ms, self.settings.node_timeout_ms)

    def _to_wall_clock_ms(self, noted_ms: int) -> int:
        return noted_ms + self.gossip.wall_ahead_ms if noted_ms else 0

    def node_view(self, member: Member) -> NodeView:
        """One member, to be shown."""
        is_self = member is self.myself
        return NodeView(
            id=member.id,
            address=member.address,
            flags=node_flags(member.flags),
            primary=None if member.primary is None else member.primary.id,
            shard_id=member.shard_id,
            hostname=member.hostname,
            client_address=member.client_address,
            ping_sent_ms=self._to_wall_clock_ms(member.ping_sent_ms),
            pong_received_ms=self._to_wall_clock_ms(member.pong_received_ms),
            config_epoch=self.shard_primary(member).config_epoch,
            connected=is_self or member.link is not None,
            slots=tuple(self.slotmap.ranges_of(member.id)),
            offset=self.advertised_offset if is_self else member.offset,
        )

    def view(self) -> ClusterView:
        """Everything that CLUSTER commands show, as of now."""
        return ClusterView(
            nodes=tuple([self.node_view(member) for member in self.members.values()]),
            cluster_ok=self.ok,
            current_epoch=self.current_epoch,
            migrating=dict(self.slotmap.migrating),
            importing=dict(self.slotmap.importing),
            tls_cluster=self.settings.tls_cluster,
        )

    def saved_state(self) -> SavedState:
        """The content that nodes.conf must have as of now."""
        return SavedState(
            nodes=tuple([self._build_saved_node(one) for one in self.members.values() if not one.flags & HANDSHAKE]),
            current_epoch=self.current_epoch,
            last_vote_epoch=self.last_vote_epoch,
            migrating=dict(self.slotmap.migrating),
            importing=dict(self.slotmap.importing),
            recent_imports={
                source: one.bits.to_bytes(SLOT_BITMAP_BYTES, "little") for source, one in self.slotmap.recent_imports.items()
            },
            grants=tuple(self.slotmap.grants.values()),
            accepted_grants=tuple(self.slotmap.accepted_grants.values()),
            unclaimed=self.slotmap.unclaimed.to_bytes(SLOT_BITMAP_BYTES, "little"),
            votes=voting.votes_to_save(self),
        )

    def _build_saved_node(self, member: Member) -> SavedNode:
        return SavedNode(
            id=member.id,
            address=member.address,
            flags=node_flags(member.flags),
            primary=None if member.primary is None else member.primary.id,
            config_epoch=member.config_epoch,
            shard_id=member.shard_id,
            slots=self.slotmap.bitmap(member.id),
            hostname=member.hostname,
            human_nodename=member.human_nodename,
            client_address=member.client_address,
            ping_sent_ms=self._to_wall_clock_ms(member.ping_sent_ms),
            pong_received_ms=self._to_wall_clock_ms(member.pong_received_ms),
            connected=member is self.myself or member.link is not None,
        )


__all__ = ["ClusterMachine", "MachineSettings"]
