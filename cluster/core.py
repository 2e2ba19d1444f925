"""The state that the parts of a node's cluster machine share, and the few changes that keep it consistent.

`machine.py` is the machine; `claims.py`, `epochs.py`, `roles.py`, `health.py`, `lease.py`, `contact.py` and those that
`failover.py` names hold its rules as functions of this state, and `operations.py` carries out what administrators order.
"""

from __future__ import annotations

from hashslot.cluster.events import Effect, ResumeWrites, RoleChanged
from hashslot.cluster.failover_state import NO_LINK, Election, ManualFailover, ReplicationLinkState, RestartRecovery, Vote
from hashslot.cluster.lease import Lease
from hashslot.cluster.settings import MachineSettings
from hashslot.cluster.slotmap import SlotMap
from hashslot.cluster.write_confirmation import WriteConfirmation
from hashslot.gossip.ids import Address, NodeId, RandomSource, ShardId
from hashslot.gossip.machine import Gossip
from hashslot.gossip.members import LIGHT_HEADER, MIGRATE_TO, NOFAILOVER, Member
from hashslot.gossip.messages import SLOT_BITMAP_BYTES, SLOT_COUNT, BusHeader, MessageFlag, message_flags, node_flags
from hashslot.gossip.outbox import Outbox

_EXTENSIONS_FLAG = int(MessageFlag.EXTENSIONS)


class ClusterCore:
    """One node's cluster state.

    current_epoch: the greatest epoch heard of. last_vote_epoch: the last in which this node has voted. offset: its
    replication offset, bytes, of which messages tell `told_offset`; stream_end: what it is at this moment, kept by the
    I/O. ok:
    `cluster_state`. served: one byte a slot, 1 where this node serves the slot with nothing more to ask; changed in place.
    readable: the same for a replica, 1 where it serves clients that have said READONLY.
    started_ms: when this process began.
    """

    gossip: Gossip
    myself: Member
    """This node."""
    members: dict[NodeId, Member]
    """All known nodes by id, those in handshake by their made-up ones."""

    def __init__(self, settings: MachineSettings, random: RandomSource, now_ms: int) -> None:
        self.settings = settings
        self.random = random
        self.outbox: Outbox[Effect] = Outbox()
        self.slotmap = SlotMap()
        self.current_epoch = 0
        self.last_vote_epoch = 0
        self.offset = 0
        self.stream_end = 0
        self.ok = False
        self.served_slots = bytearray(SLOT_COUNT)
        self.readable_slots = bytearray(SLOT_COUNT)
        self.started_ms = now_ms
        self.rejoining = False
        """This node was a member before it was started: what it remembers may have been overtaken."""
        self.last_minority_ms: int | None = None
        """When this node last saw itself without a majority."""
        self.replication_link: ReplicationLinkState = NO_LINK
        self.loading = False
        """The data is still being read from disk."""
        self.offset_is_comparable = True
        """Whether the offset says how much data there is."""
        self.has_foreign_data = False
        """This replica has another shard's data, or none, until it has followed its primary."""
        self.last_synced_shard: ShardId | None = None
        """The shard in which this replica has followed its primary last, before its own start too, as far as real nodes name
        theirs."""
        self.shared_history_end: int | None = None
        """Up to which offset this replica's data is known to be its primary's stream; None: all of it."""
        self.election = Election()
        self.manual_failover = ManualFailover()
        self.recovery = RestartRecovery()
        self.lease = Lease(granted_ms=now_ms)
        self.confirmation = WriteConfirmation()
        self.rival_election_epoch = 0
        """The greatest epoch in which another replica has asked for votes."""
        self.votes: dict[NodeId, Vote] = {}
        """Failed primary -> the replica for which this node has voted last."""
        self.inherited_votes: dict[NodeId, Vote] = {}
        """On a replica: the same of the votes that its primary may have given."""
        self.unowned_since_ms: dict[int, int] = {}
        """Slots that were on the move and that nobody claims -> since when, unix ms."""
        self.orphaned_since_ms: dict[NodeId, int] = {}
        """Primaries with slots and no working replica -> since when, unix ms."""
        self._served_cache_key: tuple[int, bool, bool, NodeId | None] | None = None
        self._header_cache_key: tuple[object, ...] = ()
        self._cached_header: BusHeader
        """The last header, and what it was made from: most of the time the next one says the same."""

    def slot_owner(self, slot: int) -> Member | None:
        """The member that owns the slot."""
        node = self.slotmap.owner_of(slot)
        return None if node is None else self.members[node]

    @property
    def has_shard_data(self) -> bool:
        """Whether this node has data of its shard: not a replica from elsewhere, or one that is just being given all.

        Nor one whose primary has gone to another shard, and is a primary there by now.
        """
        if self.myself.is_primary:
            return True
        shard, followed_in = self.shard_primary(self.myself).shard_id, self.last_synced_shard
        return (
            self.offset_is_comparable
            and not self.has_foreign_data
            and (shard is None or followed_in is None or shard == followed_in)
        )

    @property
    def advertised_offset(self) -> int:
        """The replication offset as others are told it, who compare it with those of this primary's other replicas.

        Redis's and Valkey's nodes do that too. So it counts only what is the primary's stream: nothing (0) on a node that
        comes from another shard, as in Valkey, and what both have where a failover has parted two histories.
        """
        if self.myself.is_primary:
            return self.offset
        if not self.has_shard_data:
            return 0
        return self.offset if self.shared_history_end is None else min(self.offset, self.shared_history_end)

    @property
    def is_failing_over(self) -> bool:
        """Whether this primary has agreed to be replaced by one of its replicas."""
        return self.manual_failover.replica is not None

    @property
    def can_bump_epoch(self) -> bool:
        """Whether this node may take an epoch without asking anybody: not while another one is perhaps taking its place or
        slots that it was given, or did so while this process was stopped."""
        return not self.is_failing_over and not self.lease.revalidating_since_ms and not self.slotmap.grants

    def shard_primary(self, member: Member) -> Member:
        """The member itself, or the primary of a replica whose primary is known."""
        return member.primary if member.primary is not None and member.is_replica else member

    # Changes ------------------------------------------------------------------------------------------------------

    def assign_slots(self, bits: int, member: Member | None) -> None:
        """Make a member the owner of these slots; None: nobody owns them. To be saved, and `cluster_state` computed anew."""
        if not bits:
            return
        first = member is not None and not member.slot_count
        known = member is not None and not bits & ~self.slotmap.bits(member.id)
        for node in self.slotmap.assign(bits, None if member is None else member.id):
            self.members[node].slot_count = self.slotmap.count(node)
        # A migrating slot that has left this node is migrating no more, and an importing one that has come is imported.
        # A replica keeps the open slots of its primary.
        comes = member is not None and member in (self.myself, self.shard_primary(self.myself))
        moved = self.slotmap.importing if comes else self.slotmap.migrating
        for slot in [slot for slot in moved if bits >> slot & 1]:
            del moved[slot]
        if self.slotmap.recent_imports and not comes:
            self.slotmap.forget_imports(bits)
        if first and member is not None and any(one.is_primary and one.replicas for one in self.members.values()):
            member.flags |= MIGRATE_TO  # A new primary in a cluster with replicas may be given one.
        self.outbox.mark_changed(durable=not known)

    @property
    def shard_name(self) -> str:
        """The name of the shard whose data this node has: it stays when the primary is another. Real nodes before 7.2 have
        none: then the primary's id."""
        head = self.shard_primary(self.myself)
        return head.shard_id or head.id

    def start_replicating(self, primary: Member) -> None:
        """Tell the data's side to replicate this primary."""
        self.outbox.put(RoleChanged(primary.id, primary.address))

    def end_manual_failover(self) -> None:
        """The manual failover is over: a primary that has let no writes in lets them in again."""
        if self.manual_failover.replica is not None:
            self.outbox.put(ResumeWrites())
            self.outbox.mark_changed(update_state=False, durable=False)
        self.manual_failover = ManualFailover()

    def refresh_slot_tables(self) -> None:
        """Bring `served` and `readable` in line with role, state and slots."""
        myself = self.myself
        is_primary = myself.is_primary
        head = myself if is_primary else myself.primary
        key = (self.slotmap.version, self.ok, is_primary, None if head is None else head.id)
        if key == self._served_cache_key:
            return
        self._served_cache_key = key
        self.served_slots[:] = self.readable_slots[:] = bytes(SLOT_COUNT)
        if not self.ok or head is None:
            return
        table = self.served_slots if head is myself else self.readable_slots
        for first, last in self.slotmap.ranges_of(head.id):
            table[first : last + 1] = b"\x01" * (last - first + 1)
        for slot in (*self.slotmap.migrating, *self.slotmap.importing):
            table[slot] = 0

    # This node's own face -----------------------------------------------------------------------------------------

    def refresh_myself(self) -> None:
        """Bring this node's own entry in line with the settings."""
        settings, myself = self.settings, self.myself
        ip = settings.announce_ip or myself.address.ip
        myself.address = Address(
            ip, settings.advertised_port, settings.advertised_bus_port, settings.advertised_secondary_port
        )
        myself.hostname = settings.announce_hostname or None
        myself.human_nodename = settings.announce_human_nodename or None
        myself.client_address = settings.client_address
        myself.flags = myself.flags & ~NOFAILOVER | LIGHT_HEADER | (NOFAILOVER if settings.replica_no_failover else 0)

    def build_header(self, more: MessageFlag = MessageFlag.NONE) -> BusHeader:
        """The header of every message of this node. A replica sends its primary's slots and config epoch.

        more: flags of this message alone.
        """
        if self.manual_failover.paused:
            more |= MessageFlag.PAUSED
        if self.recovery.waiting_since_ms is not None or (self.loading and self.myself.is_replica):
            more |= MessageFlag.RECOVERING
        myself, slotmap = self.myself, self.slotmap
        head = self.shard_primary(myself)
        address, offset = myself.address, self.advertised_offset
        primary = None if myself.primary is None else myself.primary.id
        slots = slotmap.bitmap(head.id)
        if slotmap.recent_imports and head is not myself:
            # Its primary may have told nobody yet. Voters would refuse a candidate for the sake of who had them before.
            told = slotmap.bits(head.id) & ~slotmap.recent_import_bits()
            slots = told.to_bytes(SLOT_BITMAP_BYTES, "little")
        state = (
            myself.id,
            address,
            myself.flags,
            self.current_epoch,
            head.config_epoch,
            offset,
            slots,
            primary,
            self.settings.announce_ip,
            self.ok,
            int(more),
        )
        if state != self._header_cache_key:
            self._header_cache_key = state
            self._cached_header = BusHeader(
                sender=myself.id,
                port=address.port,
                bus_port=address.bus_port,
                flags=node_flags(myself.flags),
                current_epoch=self.current_epoch,
                config_epoch=head.config_epoch,
                offset=offset,
                slots=slots,
                primary=primary,
                ip=self.settings.announce_ip,
                secondary_port=address.secondary_port,
                cluster_ok=self.ok,
                message_flags=message_flags(_EXTENSIONS_FLAG | int(more)),
            )
        return self._cached_header
