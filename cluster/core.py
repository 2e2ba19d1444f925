"""The state shared by all parts of a node's cluster state machine, and the operations that keep it consistent.

`machine.py` is the state machine itself. Its rules are functions of this state in `ownership/`, `epochs.py`, `roles.py`,
`health.py` and the modules listed in `failover_state.py`, `lease_state.py`, `sync_state.py` and `voter_state.py`.
`operations.py` implements the administrative CLUSTER subcommands.
"""

from collections.abc import Callable

from msgspec import Struct

from hashslot.cluster.catalog import Stamp
from hashslot.cluster.discarded_keys import KeyCustody
from hashslot.cluster.events import Effect, ResumeWrites, RoleChanged, SlotsClosed
from hashslot.cluster.failover.failover_state import (
    NO_LINK,
    Challenge,
    DataHistory,
    DataOrigin,
    Election,
    ManualFailover,
    PrimaryHealth,
    ReplicationLinkState,
    RestartRecovery,
    Succession,
    Vote,
)
from hashslot.cluster.failover.lease_state import Lease, WriteConfirmation
from hashslot.cluster.ownership.numbers import Handovers
from hashslot.cluster.settings import MachineSettings
from hashslot.cluster.slotmap import SlotMap
from hashslot.cluster.startup.inquiry_state import Inquiry
from hashslot.cluster.synchronous.sync_state import SyncState, was_taken_by
from hashslot.cluster.voters.voter_state import VoterState
from hashslot.gossip.detector import quorum
from hashslot.gossip.ids import Address, NodeId, RandomSource
from hashslot.gossip.login import LoginLevel
from hashslot.gossip.machine import Gossip
from hashslot.gossip.members import LIGHT_HEADER, MIGRATE_TO, NOFAILOVER, Member
from hashslot.gossip.messages import SLOT_BITMAP_BYTES, SLOT_COUNT, BusHeader, MessageFlag, message_flags, node_flags
from hashslot.gossip.outbox import Outbox
from hashslot.gossip.sync_status import SyncStatus, is_synchronous_epoch


class OutageLog(Struct):
    """What a node has logged about its current outage (`outages.py`)."""

    since_ms: int = 0
    """When the outage began, or 0 if there is none."""
    line: str = ""


class SavedView(Struct, frozen=True):
    """What a node could announce about itself when it last saved nodes.conf (`abstention.py`)."""

    claim: tuple[int, int] | None = None
    """Its config epoch and the bitmask of its slots, or None if it was a replica."""
    sync: SyncStatus | None = None
    handover_digest: int = 0


class ClusterCore:
    """One node's view of the cluster and its own role in it: the counterpart of Redis's `clusterState`."""

    gossip: Gossip
    myself: Member
    """This node."""
    members: dict[NodeId, Member]
    """All known nodes by ID. Nodes in handshake are listed under a temporary random ID."""
    must_announce_role: bool = False
    """This node has been restored as a replica, and starts replicating at its next tick."""
    catalog_stamp: Stamp | None = None
    """See `SavedState.catalog_stamp`."""
    bus_login = LoginLevel.NONE
    """See `SavedState.bus_login`."""
    custody = KeyCustody()
    """See `SavedState.custody`."""
    data_history: int = 0
    """The number of the history that the data belongs to (`copies.py`), or 0. The driver keeps it up to date."""
    data_end: int = 0
    """`stream_end`, without a primary's commands at the end of the stream that change no data, such as PING."""
    is_holding_replies: bool = False
    """On a synchronous primary: a reply is waiting for a commit."""
    saved_view = SavedView()
    is_abstaining: bool = False
    """nodes.conf lacks a change, because it cannot be written."""
    has_aof_error: bool = False
    """The AOF cannot be written."""
    restored_epoch: int = 0
    """The current epoch with which this process has started."""
    reserved_epoch: int = 0
    """The highest epoch that nodes.conf has in advance, for a manual failover. It is not sent before the election."""

    def __init__(self, settings: MachineSettings, random: RandomSource, now_ms: int) -> None:
        """Create the cluster state of a node that started at `now_ms`: no slots, epoch 0 and `cluster_state` fail.

        The subclass `ClusterMachine` sets `gossip`, `myself` and `members`.
        """
        self.settings = settings
        self.random = random
        self.outbox: Outbox[Effect] = Outbox()
        self.slotmap = SlotMap()
        self.handovers = Handovers()
        self.current_epoch = 0
        """The highest epoch seen. Only CLUSTER RESET HARD lowers it."""
        self.last_vote_epoch = 0
        """The last epoch in which this node voted. It is on disk before the vote is sent."""
        self.offset = 0
        """The replication offset in bytes. Messages carry `advertised_offset` instead."""
        self.stream_end = 0
        """The replication offset at this very moment. The driver keeps it up to date."""
        self.is_slot_idle: Callable[[int], bool] = lambda slot: True
        """Returns whether a slot has no keys, and is not being exported."""
        self.is_confirmed = True
        """False while this primary may lack data, or abstains. Invariant: it changes neither its offset, slots nor epoch."""
        self.ok = False
        """Whether `cluster_state` is ok."""
        self.step_count = 0
        """Grows with each step that may have changed a route, so that a cache of redirects knows when it is stale."""
        self.served_slots = bytearray(SLOT_COUNT)
        """One byte per slot: 1 if this node serves it without further checks. Updated in place, never replaced."""
        self.readable_slots = bytearray(SLOT_COUNT)
        """Like `served_slots`, for a replica's READONLY clients."""
        self.started_ms = now_ms
        """When this process started."""
        self.rejoining = False
        """This node was a member before it restarted, so its saved configuration may be stale."""
        self.last_minority_ms: int | None = None
        """When this node last found itself without a majority. None if never, or if no rejoin delay is needed."""
        self.replication_link: ReplicationLinkState = NO_LINK
        """On a replica, the state of its replication connection."""
        self.primary_health = PrimaryHealth()
        self.loading = False
        """The dataset is still being loaded from disk."""
        self.offset_is_comparable = True
        """Whether `offset` reflects how much data this node has."""
        self.history = DataHistory()
        self.capabilities = int(MessageFlag.EXTENSIONS | MessageFlag.HASHSLOT | MessageFlag.NUMBERED)
        """The flags that every message carries."""
        self.election = Election()
        self.manual_failover = ManualFailover()
        self.recovery = RestartRecovery()
        self.inquiry = Inquiry()
        self.challenge = Challenge()
        self.succession = Succession()
        self.sync = SyncState(is_in_use=settings.sync_eligible)
        self.voters = VoterState()
        self.lease = Lease(granted_ms=now_ms)
        self.confirmation = WriteConfirmation()
        self.rival_election_epoch = 0
        """The highest epoch in which another replica has requested votes."""
        self.votes: dict[NodeId, Vote] = {}
        """Failed primary -> this node's latest vote for one of its replicas."""
        self.inherited_votes: dict[NodeId, Vote] = {}
        """On a replica: like `votes`, for the votes that its primary may have granted. They bind it if it is promoted."""
        self.orphaned_since_ms: dict[NodeId, int] = {}
        """Primary with slots and no working replica -> since when."""
        self.outage_log = OutageLog()
        self._served_cache_key: tuple[int, bool, bool, NodeId | None] | None = None
        self._header_cache_key: tuple[object, ...] = ()
        self._cached_header: BusHeader
        """The last header built, from `_header_cache_key`. Consecutive headers are usually identical."""

    def slot_owner(self, slot: int) -> Member | None:
        """Return the member that owns `slot`, or None if it is unassigned."""
        node = self.slotmap.owner_of(slot)
        return None if node is None else self.members[node]

    @property
    def is_inquiring(self) -> bool:
        """Whether this node's role and slots are only a plan, while it asks the others for them (`startup/inquiry.py`)."""
        return self.gossip.inquiry_token != 0

    @property
    def cannot_store(self) -> bool:
        """Whether this node cannot write its AOF or its nodes.conf."""
        return self.has_aof_error or self.is_abstaining

    @property
    def has_shard_data(self) -> bool:
        """Whether this node holds its own shard's data.

        False for a replica that comes from another shard or is in the middle of a full sync, and for one whose primary
        has since moved to another shard and become a primary there.
        """
        if self.myself.is_primary:
            return True
        shard = self.shard_primary(self.myself).shard_id
        synced_shard = self.history.shard
        return (
            self.offset_is_comparable
            and self.history.origin is not DataOrigin.FOREIGN
            and (shard is None or synced_shard is None or shard == synced_shard)
        )

    @property
    def data_shard_name(self) -> str:
        """The name of the shard whose data this node holds, which its data files record. "" if that is unknown.

        It differs from `shard_name` on a replica that has moved to another shard and has not synced yet.
        """
        history = self.history
        shard = self.shard_primary(self.myself).shard_id
        has_moved = history.origin is DataOrigin.FOREIGN or (shard is not None and history.shard not in (None, shard))
        return history.shard or "" if self.myself.is_replica and has_moved else self.shard_name

    @property
    def has_outdated_files(self) -> bool:
        """Whether this primary stopped before its files held its last full sync, so that they do not count as a copy."""
        return self.recovery.lacks_data and not self.history.is_partial

    @property
    def advertised_offset(self) -> int:
        """The replication offset that this node sends to other nodes, which use it to rank the replicas in a failover.

        A primary sends its own offset, or 0 if its files were incomplete. A replica counts only data from its current
        primary's stream, because Redis and Valkey nodes compare the offsets too. So the offset is 0 if the data comes from
        another shard, as in Valkey. If the data has diverged from the primary's in a failover, it is the offset at which
        they diverged.
        """
        if self.myself.is_primary:
            return 0 if self.has_outdated_files else self.offset
        if not self.has_shard_data:
            return 0
        return self.offset if self.history.shared_end is None else min(self.offset, self.history.shared_end)

    @property
    def is_failing_over(self) -> bool:
        """Whether this primary has accepted a replica's CLUSTER FAILOVER request that is still in progress."""
        return self.manual_failover.replica is not None

    @property
    def honoured_lease_ms(self) -> int:
        """The longest lease that a primary may hold because this node has answered its ping.

        This is normally the node timeout. `lease_lengths.py` says when it is longer.
        """
        return max(self.settings.node_timeout_ms, self.lease.longer_ms)

    @property
    def voter_count(self) -> int:
        """The number of shards over which majorities are counted."""
        return len(self.voters.current.shards) or self.slotmap.owner_count

    def list_owners(self) -> list[Member]:
        """Return the primaries that own slots."""
        return [self.members[node] for node in self.slotmap.owners()]

    def reaches_majority(self) -> bool:
        """Return whether a majority of the voters is neither suspected nor known to have failed."""
        return sum(not voter.is_down for voter in self.list_voters()) >= quorum(self.voter_count)

    def has_met_majority(self) -> bool:
        """Return whether a majority of the voters has answered this node since its start, or there are no voters yet."""
        answers = sum(voter is self.myself or voter.has_answered for voter in self.list_voters())
        return not self.is_inquiring and (not self.voter_count or answers >= quorum(self.voter_count))

    def list_voters(self) -> list[Member]:
        """Return the primaries that count toward majorities.

        These are the known primaries of the shards in the voter list or, if that is empty, the primaries that own slots.
        """
        if not self.voters.current.shards:
            return self.list_owners()
        return [member for member in self.members.values() if member.is_listed and member.is_primary]

    def shard_primary(self, member: Member) -> Member:
        """Return the primary of `member` if it is a replica whose primary is known, and otherwise `member` itself."""
        return member.primary if member.primary is not None and member.is_replica else member

    def find_shard_primary(self, shard: str) -> Member | None:
        """Return the primary of the shard named `shard`, or None.

        After a failover, two nodes may both appear as its primary. One with slots is preferred, then one that has reached
        the shard's latest sync epoch, and then the higher config epoch, which a replaced primary can still take.
        """
        primaries = [each for each in self.members.values() if each.is_primary and (each.shard_id or each.id) == shard]
        if len(primaries) > 1 and not any(each.slot_count for each in primaries):
            primaries = [each for each in primaries if self._has_reached_sync_epoch(each, shard)] or primaries
        return max(primaries, key=self.rank_primary, default=None)

    def _has_reached_sync_epoch(self, primary: Member, shard: str) -> bool:
        """Return whether `primary` has won or holds the latest sync epoch that this node knows for `shard`.

        Always true for an asynchronous shard. CLUSTER FAILOVER TAKEOVER counts as winning the epoch (`sync_epochs.force`).
        """
        accepted = self.sync.get_record(shard).accepted
        if not is_synchronous_epoch(accepted) or was_taken_by(accepted, primary.id):
            return True
        status = self.sync if primary is self.myself else primary.sync
        return status is not None and max(status.held, status.won) >= accepted

    @staticmethod
    def rank_primary(primary: Member) -> tuple[bool, int]:
        """Return a sort key for choosing the current primary if several nodes appear to lead the same shard.

        The greatest key wins: that of a node that owns slots, and then that with the higher config epoch.
        """
        return primary.slot_count > 0, primary.config_epoch

    def to_wall_clock_ms(self, time_ms: int) -> int:
        """Convert `time_ms` from the state machine's monotonic clock to Unix milliseconds, keeping 0 (never) as 0."""
        return time_ms + self.gossip.wall_ahead_ms if time_ms else 0

    # Changes ------------------------------------------------------------------------------------------------------

    def raise_current_epoch(self, epoch: int) -> None:
        """Make `epoch` the current epoch, and have it saved before another node learns of it."""
        assert epoch >= self.current_epoch, "the current epoch never decreases"
        self.current_epoch = epoch
        if epoch > self.reserved_epoch:  # Otherwise nodes.conf already has at least this epoch.
            self.outbox.mark_changed(update_state=False)

    def raise_config_epoch(self, member: Member, epoch: int) -> None:
        """Make `epoch` the config epoch of `member`, and have it saved before another node learns of it."""
        assert epoch >= member.config_epoch, "a config epoch never decreases"
        member.config_epoch = epoch
        self.outbox.mark_changed(update_state=False)

    def set_slot_owners(self, bits: int, member: Member | None) -> None:
        """Assign the slots in the bitmask `bits` to `member` in the slot map, and update the members' slot counts.

        None unassigns the slots. Unlike `assign_slots`, this does not request a save of nodes.conf.
        """
        for node in self.slotmap.assign(bits, None if member is None else member.id):
            self.members[node].slot_count = self.slotmap.count(node)

    def assign_slots(self, bits: int, member: Member | None) -> None:
        """Make `member` the owner of the slots in the bitmask `bits`, or unassign them if it is None.

        Also requests a save of nodes.conf and an update of `cluster_state`.
        """
        if not bits:
            return
        has_replicas = any(other.is_primary and other.replicas for other in self.members.values())
        if member is not None and not member.slot_count and has_replicas:
            member.flags |= MIGRATE_TO  # In a cluster with replicas, a new primary may receive one by replica migration.
        is_unchanged = member is not None and not bits & ~self.slotmap.bits(member.id)
        self.set_slot_owners(bits, member)
        self.close_moved_slots(bits, member)
        self.outbox.mark_changed(durable=not is_unchanged)

    def close_moved_slots(self, bits: int, member: Member | None) -> None:
        """Clear the migrating or importing marks that end because the slots in the bitmask `bits` go to `member`.

        Unlike `assign_slots`, this does not request a save of nodes.conf.
        """
        # A slot stops migrating when it leaves this shard and stops importing when it arrives. A replica mirrors its
        # primary's open slots. It keeps them in a failover, because it may be elected before the successor repeats them.
        is_own_shard = member is not None and member in (self.myself, self.shard_primary(self.myself))
        open_slots = self.slotmap.importing if is_own_shard else self.slotmap.migrating
        closed = tuple(slot for slot in open_slots if bits >> slot & 1)
        if not is_own_shard and member is not None and member.shard_id == self.myself.shard_id and not member.lacks_numbers:
            closed = tuple(slot for slot in closed if open_slots[slot] == member.id)  # Two shards can have the same ID.
        for slot in closed:
            del open_slots[slot]
        if closed and self.myself.is_primary and (is_own_shard or member is None or member.shard_id != self.myself.shard_id):
            self.outbox.put(SlotsClosed(closed))

    @property
    def shard_name(self) -> str:
        """The name of this node's shard."""
        return self.get_shard_name(self.myself)

    def get_shard_name(self, member: Member) -> str:
        """Return the name of the shard of `member`, which survives failovers.

        This is the shard ID, or the primary's node ID if the primary is a Redis before 7.2, which has no shard IDs.
        """
        shard_primary = self.shard_primary(member)
        return shard_primary.shard_id or shard_primary.id

    def start_replicating(self, primary: Member) -> None:
        """Emit the effect that makes the replication layer connect to `primary`."""
        self.primary_health = PrimaryHealth()
        self.outbox.put(RoleChanged(primary.id, primary.address))

    def end_manual_failover(self) -> None:
        """Clear the manual failover state, and resume writes if this primary had paused them."""
        if self.manual_failover.replica is not None:
            self.outbox.put(ResumeWrites())
            self.outbox.mark_changed(update_state=False, durable=False)
        self.manual_failover = ManualFailover()

    def refresh_slot_tables(self) -> None:
        """Rebuild the per-slot tables that let requests skip routing, if the role, cluster state or slots have changed.

        `served_slots` marks the slots that this primary serves, and `readable_slots` those that this replica serves to
        READONLY clients. Migrating and importing slots are left out, and so are all slots while the cluster is down,
        or this node has lost data.
        """
        myself = self.myself
        is_primary = myself.is_primary
        shard_primary = myself if is_primary else myself.primary
        if self.history.is_partial:
            shard_primary = None
        key = (self.slotmap.version, self.ok, is_primary, None if shard_primary is None else shard_primary.id)
        if key == self._served_cache_key:
            return
        self._served_cache_key = key
        self.served_slots[:] = self.readable_slots[:] = bytes(SLOT_COUNT)
        if not self.ok or shard_primary is None:
            return
        table = self.served_slots if shard_primary is myself else self.readable_slots
        for first, last in self.slotmap.ranges_of(shard_primary.id):
            table[first : last + 1] = b"\x01" * (last - first + 1)
        for slot in (*self.slotmap.migrating, *self.slotmap.importing):
            table[slot] = 0

    # What this node advertises ----------------------------------------------------------------------------------------

    def refresh_myself(self) -> None:
        """Copy the announced addresses, ports and names and the no-failover flag from the settings to `self.myself`."""
        settings = self.settings
        myself = self.myself
        ip = settings.announce_ip or myself.address.ip
        myself.address = Address(
            ip, settings.advertised_port, settings.advertised_bus_port, settings.advertised_secondary_port
        )
        myself.hostname = settings.announce_hostname or None
        myself.human_nodename = settings.announce_human_nodename or None
        myself.client_address = settings.client_address
        myself.flags = myself.flags & ~NOFAILOVER | LIGHT_HEADER | (NOFAILOVER if settings.replica_no_failover else 0)

    def get_successor(self) -> NodeId | None:
        """Return the hashslot node that this restarted primary asks to take over, or None."""
        successor = None if self.recovery.successor is None else self.members.get(self.recovery.successor)
        return successor.id if successor is not None and successor.is_hashslot else None

    def build_header(self, extra_flags: MessageFlag = MessageFlag.NONE) -> BusHeader:
        """Return the bus message header that advertises this node's ID, address, role, epochs, offset and slots.

        `extra_flags` are set for this message only. A replica sends its primary's slots and config epoch.
        """
        if self.manual_failover.paused:
            extra_flags |= MessageFlag.PAUSED
        if self.loading and self.myself.is_replica:
            extra_flags |= MessageFlag.RECOVERING
        is_standing = self.election.primary is not None or self.manual_failover.deadline_ms > 0
        if self.rejoining and self.myself.is_replica and not is_standing:
            extra_flags |= MessageFlag.NOT_STANDING
        if self.lease.withholds_leases:
            extra_flags |= MessageFlag.NO_LEASE
        if self.lease.is_isolated:
            extra_flags |= MessageFlag.NO_MAJORITY
        myself = self.myself
        slotmap = self.slotmap
        shard_primary = self.shard_primary(myself)
        address = myself.address
        offset = self.advertised_offset
        primary = None if myself.primary is None else myself.primary.id
        slots = slotmap.bitmap(shard_primary.id)
        voter_list_number = self.voters.current.number if self.voters.current.shards else 0
        if self.handovers.disputed and shard_primary is not myself:
            # Voters without handover numbers would deny this replica their vote.
            slots = (slotmap.bits(shard_primary.id) & ~self.handovers.disputed).to_bytes(SLOT_BITMAP_BYTES, "little")
        state = (
            myself.id,
            address,
            myself.flags,
            self.current_epoch,
            shard_primary.config_epoch,
            offset,
            slots,
            primary,
            self.settings.announce_ip,
            self.ok,
            self.capabilities | int(extra_flags),
            self.settings.node_timeout_ms,
            self.lease.longer_ms,
            voter_list_number,
            self.sync.durable_offset,
        )
        if state != self._header_cache_key:
            self._header_cache_key = state
            self._cached_header = BusHeader(
                sender=myself.id,
                port=address.port,
                bus_port=address.bus_port,
                flags=node_flags(myself.flags),
                current_epoch=self.current_epoch,
                config_epoch=shard_primary.config_epoch,
                offset=offset,
                slots=slots,
                primary=primary,
                ip=self.settings.announce_ip,
                secondary_port=address.secondary_port,
                cluster_ok=self.ok,
                message_flags=message_flags(self.capabilities | int(extra_flags)),
                timeout_ms=self.settings.node_timeout_ms,
                honoured_lease_ms=self.honoured_lease_ms,
                voter_list_number=voter_list_number,
                durable_offset=self.sync.durable_offset,
            )
        return self._cached_header
