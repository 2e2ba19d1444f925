"""The counters of a fault run."""

from dataclasses import dataclass, field


@dataclass(slots=True)
class FaultRunCounts:
    """Event counts of one fault run. `healed_ms` is the time from the end of all faults to convergence."""

    acknowledged: int = 0
    unanswered: int = 0
    """Writes that a node executed but could not confirm, so that it closed the connection."""
    lost: int = 0
    lost_late: int = 0
    """Writes acknowledged after a successor was already serving the slot. The lease must keep this at 0."""
    promotions: int = 0
    with_rivals: int = 0
    """Promotions in which another eligible replica of the same primary could be compared with the winner."""
    votes: int = 0
    crashes: int = 0
    torn: int = 0
    moves: int = 0
    resizes: int = 0
    """Handovers that add a shard or empty one."""
    forgeries: int = 0
    healed_ms: int = 0
    faults: dict[str, int] = field(default_factory=dict)
