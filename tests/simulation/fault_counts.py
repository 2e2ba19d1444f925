"""What is counted in a storm."""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass(slots=True)
class FaultRunCounts:
    """What has happened in a storm. healed_ms: from the end of all faults to agreement."""

    acknowledged: int = 0
    unanswered: int = 0
    """Done by nodes that could not tell what would become of it, and so ended the connection."""
    lost: int = 0
    lost_late: int = 0
    """Acknowledged when the write's slot was already served by a successor; the lease makes it impossible."""
    promotions: int = 0
    with_rivals: int = 0
    """Promotions for which another replica of the primary was fit to be compared."""
    votes: int = 0
    crashes: int = 0
    torn: int = 0
    moves: int = 0
    migrated: int = 0
    """How often slots were taken over as a whole."""
    forgeries: int = 0
    healed_ms: int = 0
    faults: dict[str, int] = field(default_factory=dict)
