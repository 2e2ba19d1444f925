"""Shortcuts for the steps of a node at which nothing changes but times and replication offsets.

A node of a healthy cluster spends its life sending heartbeats, answering them and extending its lease. A full step checks
dozens of rules each time, with cold CPU caches, and finds that none applies. A `Routine` remembers that finding.

**A shortcut leaves the same state and returns the same effects as the full step, or declines without changing anything.**
Any full step and any ping with news ends the routine, and a later tick begins a new one. A rule that acts merely because
time has passed must therefore appear in `idle.is_waiting` or in `can_begin`.
"""

from msgspec.structs import replace

from hashslot.cluster import idle
from hashslot.cluster.core import ClusterCore
from hashslot.cluster.events import Effect, MessageReceived, SendMessage
from hashslot.cluster.failover import lease, write_confirmation
from hashslot.cluster.ownership import claims
from hashslot.cluster.synchronous import in_sync_set, positions, replica_lag
from hashslot.gossip import cron, heartbeats
from hashslot.gossip.events import LinkId
from hashslot.gossip.gossip_section import has_changed_extensions
from hashslot.gossip.handover_status import HandoverStatus
from hashslot.gossip.members import BusLink, Member
from hashslot.gossip.messages import Extensions, MessageFlag, MessageType, Ping, is_repeated_header, is_repeated_ping

_PING, _PONG = MessageType.PING, MessageType.PONG


def can_begin(core: ClusterCore) -> bool:
    """Return whether this node may use the fast path (`Routine`), because it only sends heartbeats and renews its lease.

    Call this after a full tick that has left the node idle.
    """
    gossip = core.gossip
    slotmap = core.slotmap
    myself = core.myself
    if not gossip.is_steady or gossip.muted or not core.is_confirmed or not core.shard_primary(myself).slot_count:
        return False
    if myself.is_replica and not core.replication_link.connected:
        return False
    if slotmap.unclaimed or slotmap.hinted or slotmap.postponed_marks or core.handovers.owes_epoch:
        return False
    if core.lease.longer_ms or core.lease.handover_until_ms or core.lease.withholds_leases:
        return False
    if myself.lease_blocked_until_ms or any(vote.is_handover for vote in core.votes.values()):
        return False
    return all(_is_settled(core, member) for member in gossip.members.others())


def _is_settled(core: ClusterCore, member: Member) -> bool:
    """Return whether `member` is a healthy hashslot node that agrees with this one, and has nothing to be verified."""
    header = member.verified_header
    if header is None or not member.is_hashslot or not header.cluster_ok:
        return False
    if int(header.message_flags) & ~int(MessageFlag.NOT_STANDING) != core.capabilities:
        return False
    if member.meet_sent_ms or member.verify_sent_ms or member.verify_again or member.unverified_messages:
        return False
    if member.foreign_offset is not None or member.handovers != HandoverStatus(core.handovers.digest):
        return False
    has_collision = member.is_primary and core.myself.is_primary and header.config_epoch == core.myself.config_epoch
    return not has_collision and not claims.differs_from_slot_map(core, member, header)


def _with_committed_offset(extensions: Extensions, committed: int) -> Extensions:
    """Return `extensions` with the offset `committed` in their sync status, if they have one."""
    status = extensions.sync
    if status is None or status.committed == committed:
        return extensions
    return replace(extensions, sync=replace(status, committed=committed))


def _is_repeated_heartbeat(ping: Ping, known: Ping) -> bool:
    """Return whether `ping` equals `known`, apart from its replication offsets and its committed offset."""
    status = ping.extensions.sync
    if status is not None and ping.extensions is not known.extensions:
        known = replace(known, extensions=_with_committed_offset(known.extensions, status.committed))
    return is_repeated_ping(ping, known)


class Routine:
    """The heartbeats that a node sends and expects, from one full step to the next."""

    def __init__(self, core: ClusterCore, now_ms: int) -> None:
        """Cache what a healthy, idle node needs to handle heartbeats without running the full state machine.

        The caller must have checked `can_begin`.
        """
        self._core = core
        self._gossip = core.gossip
        self._outbox = core.outbox
        self._step_count = core.step_count
        self._others = list(core.gossip.members.others())
        self._watched = heartbeats.find_watched(core.gossip)
        self._voters = lease.other_voters(core)
        self._period_ms = cron.ping_period_ms(core.gossip)
        self.needs_confirmation = write_confirmation.is_needed(core, now_ms)
        """Whether this node's writes need confirmation."""
        self._data_state = self._get_data_state()
        self._header, self._offset = core.build_header(), core.offset
        """This node's header, and the `core.offset` for which it was built."""
        self._sent: dict[LinkId, Ping] = {}
        """The last heartbeat on each link: a PONG on an inbound link, and a PING on an outbound one."""
        self._expected: dict[LinkId, tuple[Ping, BusLink, Member]] = {}
        """For each link, a heartbeat that has passed through all the rules without consequence."""

    def _get_data_state(self) -> tuple[bool, ...]:
        """Return the loading and replication flags that must not change while the heartbeat fast path is in use."""
        core = self._core
        return core.loading, core.offset_is_comparable, core.replication_link.connected, core.offset > 0

    def is_current(self) -> bool:
        """Return whether this fast path for heartbeats may still be used, because nothing has changed since it began.

        It may not once the state machine has run or needs a full step, or the state of the node's data has changed.
        """
        outbox = self._outbox
        if outbox.needs_persist or outbox.needs_state_update or self._core.step_count != self._step_count:
            return False
        return self._gossip.is_steady and self._get_data_state() == self._data_state

    # Receiving ----------------------------------------------------------------------------------------------------

    def has_news(self, link: BusLink, ping: Ping) -> bool:
        """Return whether `ping` differs from what this node has recorded about its sender, apart from an advanced offset."""
        sender = link.member
        extensions = ping.extensions
        if sender is None or sender.verified_header is None or not is_repeated_header(ping.header, sender.verified_header):
            return True
        if extensions.handovers != sender.handovers or extensions.handovers.digest != link.peer_digest:
            return True
        if extensions.forgotten or extensions.shard_id != sender.shard_id:
            return True
        return extensions.copy != sender.copy or has_changed_extensions(sender, extensions)

    def expect(self, link: BusLink, ping: Ping, effects: list[Effect]) -> None:
        """Remember `ping`, which changed nothing, so that `receive` can handle its repeats on `link` on the fast path.

        Only a plain heartbeat is remembered. It must have no gossip entries and come from the sender's known address. The
        `effects` of processing it must be one reply for a PING, and nothing for a PONG.
        """
        sender = link.member
        header = ping.header
        assert sender is not None
        kind, answers = (_PING, 1) if link.is_inbound else (_PONG, 0)
        ip = header.ip or link.remote_ip or sender.address.ip
        is_at_known_address = ip == sender.address.ip and header.bus_port == sender.address.bus_port
        if ping.type is kind and not ping.gossip and len(effects) == answers and is_at_known_address:
            self._expected[link.id] = ping, link, sender

    def receive(self, event: MessageReceived, now_ms: int) -> list[Effect] | None:
        """Handle `event` on the fast path if it only repeats the link's previous heartbeat, and return the effects.

        Returns None if the full state machine must process it instead.
        """
        core = self._core
        outbox = self._outbox
        link_id = event.link
        ping = event.message
        if link_id not in self._expected or core.step_count != self._step_count or outbox.needs_persist or outbox.effects:
            return None
        expected, link, sender = self._expected[link_id]
        if ping is not expected:
            if not isinstance(ping, Ping) or not _is_repeated_heartbeat(ping, expected):
                return None
            self._expected[link_id] = ping, link, sender
        effects: list[Effect]
        if link.is_inbound and sender.has_gossiped:
            sender.last_pong_sent_ms = now_ms
            effects = [self._send(link, _PONG, now_ms)]
        elif link.pending_pings:
            self._gossip.record_answer(sender, ping.header, link.pending_pings.pop(0))
            sender.verified_header = ping.header
            sender.offset = ping.header.offset
            sender.pong_received_ms = sender.data_received_ms = sender.offset_updated_ms = now_ms
            sender.ping_sent_ms = 0
            if (status := ping.extensions.sync) is not None:
                positions.remember(core, sender, ping.header, status)
                if sender is core.myself.primary:
                    sender.sync = status
                    in_sync_set.on_primary_status(core, status)
            effects = []
        else:
            return None
        link.last_received_ms = now_ms
        outbox.received[ping.type] = outbox.received.get(ping.type, 0) + 1
        if core.confirmation.unconfirmed_since_ms is not None:
            write_confirmation.check_majority(core, now_ms)
            effects += outbox.finish()
        return effects

    def have_voters_answered(self) -> bool:
        """Return whether all other voters have answered their last heartbeats."""
        return not any(voter.ping_sent_ms for voter in self._voters)

    # Sending ------------------------------------------------------------------------------------------------------

    def _send(self, link: BusLink, kind: MessageType, now_ms: int) -> SendMessage:
        """Count a heartbeat of the type `kind`, and return the effect that sends it on `link`."""
        core = self._core
        counts = self._outbox.sent
        if core.offset != self._offset or core.sync.durable_offset != self._header.durable_offset:
            self._header = replace(self._header, offset=core.advertised_offset, durable_offset=core.sync.durable_offset)
            self._offset = core.offset
        ping = self._sent.get(link.id)
        extensions = self._gossip.build_extensions(link, now_ms) if ping is None else ping.extensions
        if extensions.sync is not None and link.member is not None and link.member.primary is core.myself:
            extensions = _with_committed_offset(extensions, in_sync_set.get_announced_offset(core))
        if ping is None or ping.header is not self._header or ping.extensions is not extensions:
            ping = self._sent[link.id] = Ping(kind, self._header, (), extensions)
        counts[kind] = counts.get(kind, 0) + 1
        return SendMessage(link.id, ping)

    def can_tick(self, now_ms: int) -> bool:
        """Return whether this timer tick may take the fast path (`tick`) instead of running the full state machine.

        The tick must be on time, and no member may be late in answering or be reported as failing.
        """
        gossip = self._gossip
        late_ms = now_ms - self._period_ms // 2
        if now_ms - gossip.ticked_ms > gossip.timeout_ms // 2 or not self.is_current() or idle.is_waiting(self._core):
            return False
        if not replica_lag.are_all_prompt(self._core):
            return False
        for member in self._others:
            link = member.link
            if link is None or member.failure_reports or member.prior_silence_ms:
                return False
            if link.pending_pings and link.pending_pings[0] < late_ms:
                return False
        return True

    def tick(self, now_ms: int) -> None:
        """Handle a timer tick on the fast path: send due heartbeats, extend the lease and request write confirmation.

        The effects stay in the outbox, for the caller to collect.
        """
        core = self._core
        gossip = self._gossip
        gossip.ticks += 1
        gossip.ticked_ms = gossip.caught_up_ms = now_ms
        is_round = now_ms >= gossip.next_round_ms
        if is_round:
            self._send_round(now_ms)
        if not is_round or not lease.extend(core, self._voters, now_ms):
            lease.check_and_renew(core, now_ms)
        if core.confirmation.unconfirmed_since_ms is not None:
            write_confirmation.request_confirmation(core, now_ms)
        if core.sync.is_in_use:
            replica_lag.tick(core, now_ms)
            in_sync_set.commit_control_commands(core)

    def _send_round(self, now_ms: int) -> None:
        """Send a PING to each member whose heartbeat is due, reusing cached messages where possible."""
        due, asked = heartbeats.begin_round(self._gossip, self._others, self._watched, self._period_ms, now_ms)
        for member, link in due:
            if member is asked:
                self._gossip.send_ping(link, _PING, now_ms)
            else:
                link.pending_pings.append(now_ms)
                member.ping_sent_ms = now_ms
                self._outbox.effects.append(self._send(link, _PING, now_ms))
