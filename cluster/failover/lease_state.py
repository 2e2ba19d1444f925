"""A primary's lease and its unconfirmed writes. `lease.py` and `write_confirmation.py` have the rules."""

from msgspec import Struct, field

from hashslot.gossip.ids import Address, NodeId


class Lease(Struct):
    """The state of a primary's lease."""

    granted_ms: int = 0
    """A time at which a majority is known to have accepted this node other than by pings, such as its election. 0 if
    none."""
    until_ms: int | None = None
    """When the lease expires, as of the last check. None if no lease is needed."""
    longer_ms: int = 0
    """The length of leases that this node honours although its node timeout is shorter (`lease_lengths.py`). Or 0."""
    longer_since_ms: int = 0
    """The latest time at which such a lease can have begun."""
    earlier_ends_ms: dict[NodeId, int] = field(default_factory=dict)
    """Member -> when any lease ends that this node has renewed for it under an earlier node timeout."""
    timeout_changed_ms: int = 0
    """When the node timeout was last changed, or 0."""
    needed: bool | None = None
    """Whether a lease was needed after the last event. None before the first event."""
    checked_ms: int = 0
    """When `check_and_renew` last ran. 0 if never."""
    wall_ahead_ms: int = 0
    """`Gossip.wall_ahead_ms` at `checked_ms`, kept to detect jumps of the wall clock."""
    withholds_leases: bool = False
    """This voter's PONGs renew no other primary's lease (`hidden_majority.py`)."""
    is_isolated: bool = False
    """No majority answers this primary, and its messages say so (`isolated_primary.py`)."""
    handover_until_ms: int = 0
    """After winning a manual failover: until when clients wait, instead of getting errors, while the state is fail. Or 0."""
    revalidating_since_ms: int = 0
    """When revalidation began. 0 if the node is not revalidating. No client is served while it is nonzero."""
    round_started_ms: int = 0
    """When the current round of revalidation pings began."""
    in_second_round: bool = False
    """The current round is the second one."""
    alleged_owners: dict[NodeId, int] = field(default_factory=dict)
    """Node that an UPDATE named as the owner of this primary's slots during revalidation -> when."""


class ConfirmationBasis(Struct, frozen=True):
    """What write confirmation needs to know about the members, so that a write causes no pass over them."""

    base_window_ms: int
    majority_ms: int
    """A majority has answered pings that were sent at this time, and possibly later ones."""


class ProbeTerms(Struct, frozen=True):
    """The conditions under which writes need not be reported, because the caller has the replicas acknowledge them."""

    replicas: list[Address]
    """All of these must acknowledge each write within `patience_ms`."""
    interval_ms: int
    """A write is followed by a REPLCONF GETACK if the last one is this old and has been answered."""
    delay_ms: int
    """Writes that have come sooner get theirs when the last one is this old."""
    patience_ms: int
    until_ms: int
    """Writes from this time on must be reported."""


class WriteConfirmation(Struct):
    """A primary's record of which of its writes are confirmed. Offsets are replication offsets in bytes."""

    basis: ConfirmationBasis | None = None
    """Set by a write that needs confirmation, and kept until the next step that may change the members or settings."""
    last_event_ms: int = 0
    """When the machine last finished such a step."""
    unconfirmed_since_ms: int | None = None
    """When the oldest unconfirmed write was acknowledged. None if all writes are confirmed."""
    first_write_ms: int = 0
    """When the first write ran since all were confirmed. `unconfirmed_since_ms` is earlier if the majority was silent."""
    getack_sent_ms: int = 0
    """When the last REPLCONF GETACK was sent."""
    required_offset: int | None = None
    """The offset that every failover candidate must acknowledge. None if no GETACK is outstanding."""
    getack_end_offset: int = 0
    """The end of the stream just after the last GETACK. Anything beyond it is a newer write."""
    acked_replicas: set[NodeId] = field(default_factory=set)
    """The replicas that have answered the last GETACK."""
    voters_pinged_ms: int = 0
    """When other voters were last pinged for confirmation."""
    voters_pinged_offset: int = 0
    """The end of the stream at `voters_pinged_ms`."""
    round_trips_ms: tuple[int, int, int] = (0, 0, 0)
    """The last three confirmation round-trip times, oldest first."""
    is_delegated: bool = False
    """The caller knows of unconfirmed writes, if there are any, and this record does not. See `ProbeTerms`."""
    stalled: bool = False
    """Withheld replies are overdue: this was logged, and no new writes are executed."""
