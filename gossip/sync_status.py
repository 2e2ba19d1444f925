"""What a hashslot node tells other hashslot nodes about synchronous replication: a ping extension, and its encoding.

`cluster/synchronous/sync_epochs.py` has the rules. A status describes its sender's whole state, so a lost or repeated one
is harmless.
"""

from enum import IntEnum
from typing import Annotated

from msgspec import Meta, Struct
from msgspec.structs import replace

from hashslot.gossip.fields import CodecError, pack_extension, unpack_extension
from hashslot.gossip.ids import is_id

_Number = Annotated[int, Meta(ge=0, le=2**63 - 1)]


class SyncStage(IntEnum):
    """Whether a primary may acknowledge writes, as far as synchronous replication is concerned. A replica is OFF."""

    OFF = 0
    """It replicates asynchronously."""
    PENDING = 1
    """No majority has confirmed it since it started or was promoted. It serves no client and no replica."""
    ACTIVE = 2
    """It is confirmed, and its replies wait for its in-sync set."""
    FENCED = 3
    """It may lack acknowledged writes. It serves no client and no replica, and waits to be replaced."""


NON_SERVING_STAGES = (SyncStage.PENDING, SyncStage.FENCED)
"""The stages in which a primary serves no client and no replica."""


def is_synchronous_epoch(epoch: int) -> bool:
    """Return the flag in the lowest bit of a shard's sync `epoch`: whether the shard replicates synchronously."""
    return bool(epoch & 1)


class ShardRecord(Struct, frozen=True, array_like=True):
    """What one node has saved about the sync epochs of a shard. Invariant: `accepted` <= `promised`."""

    shard: str
    accepted: _Number = 0
    """The highest sync epoch that it knows to have been won."""
    promised: _Number = 0
    """It confirms no lower sync epoch than this."""
    inherited: _Number = 0
    """An earlier epoch whose holders also have all acknowledged writes (`cluster/synchronous/inheritance.py`), or 0."""

    @property
    def required(self) -> int:
        """The lowest epoch whose holders have all acknowledged writes, or 0 if the shard is not synchronous."""
        return (self.inherited or self.accepted) if is_synchronous_epoch(self.accepted) else 0

    def merge(self, other: ShardRecord) -> ShardRecord:
        """Return the later state of the two records. An epoch's inheritance only ever ends."""
        latest = max(self, other, key=lambda record: (record.accepted, record.inherited or record.accepted))
        promised = max(self.promised, other.promised, latest.accepted)
        return ShardRecord(self.shard, latest.accepted, promised, latest.inherited)


class Position(Struct, frozen=True, array_like=True, order=True):
    """How far a node's files reached, by its own announcement (`cluster/synchronous/positions.py`)."""

    shard: str
    epoch: _Number
    """The sync epoch that the node held."""
    offset: _Number


class VoterList(Struct, frozen=True, array_like=True):
    """The shards over which majorities are counted (`cluster/voters/`). Without any, the owners of slots are."""

    generation: _Number = 0
    """Shared by the lists that have followed each other by agreement. It is built like a sync epoch, and so is unique."""
    number: _Number = 0
    shards: tuple[str, ...] = ()
    """Sorted."""


NO_VOTER_LIST = VoterList()


class Ballot(Struct, frozen=True, array_like=True):
    """One node's saved state in the rounds for the next list of voters. Invariant: `accepted` <= `promised`."""

    promised: _Number = 0
    """It agrees with no round that has a lower ballot number."""
    accepted: _Number = 0
    """The ballot number of `proposal`, or 0 if it knows of none."""
    proposal: VoterList = NO_VOTER_LIST


NO_BALLOT = Ballot()


class VoterStatus(Struct, frozen=True, array_like=True):
    """A node's list of voters, and its part in the agreement on the next."""

    generation: _Number = 0
    number: _Number = 0
    shards: tuple[str, ...] | None = None
    """None if the receiver is known to have them. Otherwise the status also has the sender's records."""
    owners_digest: _Number = 0
    """A checksum of the shards that own slots in the sender's view, or 0 if it wants no list."""
    ballot: Ballot = NO_BALLOT


class SyncStatus(Struct, frozen=True, array_like=True):
    """A node's state in synchronous replication. `cluster/synchronous/sync_state.py` describes the fields."""

    shard: str
    stage: SyncStage = SyncStage.OFF
    is_eligible: bool = False
    is_established: bool = False
    is_forced: bool = False
    held: _Number = 0
    won: _Number = 0
    asked: _Number = 0
    """The sync epoch that it is trying to win, or 0."""
    wants_records: bool = False
    """It is waiting for a majority, and needs the receiver's `records`."""
    link: _Number = 0
    members: tuple[tuple[str, _Number], ...] = ()
    """On a primary: the node ID and link of each replica in its in-sync set."""
    links: tuple[_Number, ...] = ()
    """On a primary: the links of all its replicas, to which `committed` applies."""
    committed: _Number = 0
    records: tuple[ShardRecord, ...] = ()
    heir: str = ""
    """The node to which it has passed its standing, or ""."""
    stalled_primary: str = ""
    """The receiver's primary, if that answers the sender but says that it cannot serve."""
    voters: VoterStatus = VoterStatus()
    has_aof: bool = False
    """It has `appendonly yes`."""
    inherited: _Number = 0
    """The epoch that `won` inherits, or 0."""
    cannot_store: bool = False
    """It cannot write its AOF or its nodes.conf."""
    is_abstaining: bool = False
    """It cannot write its nodes.conf, and so cannot vote (`cluster/abstention.py`)."""
    reminder: Position | None = None
    """The last position that the receiver has announced, if it announces none now."""

    def differs_from(self, other: SyncStatus | None) -> bool:
        """Return whether this status differs from the sender's previous one, `other`, in a way that needs handling.

        Fields that change with every write, such as the committed offset, are ignored.
        """
        return other is None or self._summarize() != other._summarize()

    def _summarize(self) -> tuple[object, ...]:
        """Return a tuple for comparing two statuses, without the fields that change with each write."""
        storage = self.has_aof, self.cannot_store, self.is_abstaining
        flags = self.is_eligible, self.is_established, self.is_forced, self.wants_records, storage
        voters = replace(self.voters, shards=None)
        epochs = self.held, self.won, self.asked, self.inherited
        return self.shard, self.stage, flags, epochs, self.link, self.members, self.heir, voters


def encode_sync_status(status: SyncStatus) -> bytes:
    """Encode `status` as the data of a ping extension."""
    return pack_extension(status)


def decode_sync_status(data: bytes) -> SyncStatus:
    """Decode the result of `encode_sync_status`, which may be followed by padding.

    Raises: CodecError if it is malformed.
    """
    status = unpack_extension(data, SyncStatus, "sync status")
    names = status.shard, *(node for node, _ in status.members), *(record.shard for record in status.records)
    if not all(map(is_id, names)):
        raise CodecError("a sync status with an invalid ID")
    if not are_valid_voters(status.voters.shards or (), status.voters.ballot):
        raise CodecError("a sync status with invalid voters")
    return status


def are_valid_voters(shards: tuple[str, ...], ballot: Ballot) -> bool:
    """Return whether the voter list `shards` and the Paxos `ballot` for the next list are well formed.

    Both lists must be sorted, distinct shard IDs. The ballot's accepted number may not exceed its promised number, and must
    be nonzero exactly if it has a proposal.
    """
    lists = shards, ballot.proposal.shards
    are_sorted_ids = all(all(map(is_id, each)) and list(each) == sorted(set(each)) for each in lists)
    return are_sorted_ids and ballot.accepted <= ballot.promised and bool(ballot.accepted) == bool(ballot.proposal.shards)
