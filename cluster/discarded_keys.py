"""The records of keys that a node has dropped without handing them over. Nodes write them, and the admin tool reads them."""

from enum import StrEnum

from msgspec import Struct

from hashslot.cluster.slots import SlotRange

FOOTER_BYTES = 9
"""A set's file ends with RDB's end opcode and the CRC-64 of all bytes before that checksum, even if it is partial."""


class DiscardCause(StrEnum):
    """Why a node dropped keys."""

    CLAIM = "claim"
    """Another node claimed slots of this primary."""
    STARTUP = "startup"
    """The node loaded keys of slots that its shard had lost."""
    PROMOTION = "promotion"
    """A promoted replica still had keys of slots that its shard had lost."""
    REPLICA = "replica"
    """A replica's shard lost its last slots. The former primary may have saved the same keys."""
    STRAY = "stray"
    """The keys were in slots that another node owns, and an atomic import of those slots began."""
    IMPORT = "import"
    """The outcome of an import was in doubt, and its source no longer owns the slots."""
    UNKNOWN = "unknown"
    """The set's file has no readable record."""


class DiscardState(StrEnum):
    """How much of a set is on disk."""

    SAVING = "saving"
    SAVED = "saved"
    PARTIAL = "partial"
    UNSAVED = "unsaved"


class DiscardedSet(Struct, frozen=True, kw_only=True):
    """The keys that one node dropped at one time. Stored as JSON, and listed by DISCARDED LIST."""

    name: str
    time_ms: int = 0
    """When the save began, as Unix time."""
    cause: DiscardCause = DiscardCause.UNKNOWN
    slots: tuple[SlotRange, ...] = ()
    """The slots that had keys."""
    claimants: tuple[str, ...] = ()
    """The IDs of the nodes that owned those slots then."""
    shard: str = ""
    """The shard to which the keys belonged."""
    offset: int = 0
    """The node's replication offset, which ranks the copies that several nodes of that shard have saved."""
    key_count: int = 0
    saved_count: int = 0
    """How many of the keys the file holds."""
    size: int = 0
    """The file's size in bytes. 0 if there is no file."""
    state: DiscardState = DiscardState.SAVING
    error: str = ""
    """Why some or all of the keys were not saved."""


class KeyCustody(Struct, frozen=True):
    """What a restarted node must know to decide which keys it saves before it drops them. Part of nodes.conf."""

    disposable: int = 0
    """The bitmask of the slots whose keys need no saving: the shard has handed them over, or they have been saved.

    Invariant: it has no slot that the node's shard owns or imports, unless there is an `orphaned_shard`.
    """
    orphaned_shard: str = ""
    """The shard that this node has left when it lost all its slots, until its keys have been saved. Otherwise ""."""
