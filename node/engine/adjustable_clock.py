"""The wall clock as a node's commands see it, which users' tests can shift or freeze (REHEARSE CLOCK).

TTLs, TIME, stream IDs, idle times and the timeouts of blocked commands follow this clock. Leases, failure detection and
replication use the monotonic clock (`node/net/clock.py`), which cannot be adjusted.
"""

from __future__ import annotations

from typing import Protocol

from msgspec import Struct


class ClockState(Struct, frozen=True):
    """How a wall clock differs from the system's. The default is the system's clock itself.

    Attributes:
        offset_ms: The difference from the system's time while the clock runs.
        frozen_ms: The Unix time at which the clock is frozen, or 0 while it runs.
        real_timeouts: Whether blocked commands and CLIENT PAUSE still time out in real time while the clock is frozen.
    """

    offset_ms: int = 0
    frozen_ms: int = 0
    real_timeouts: bool = False

    def read(self, system_ms: int) -> int:
        """Return the clock's Unix time in ms when the system's is `system_ms`."""
        return self.frozen_ms or system_ms + self.offset_ms


class NativeClock(Protocol):
    """The native engine, which reads the system's clock itself."""

    def set_wall_clock(self, frozen_ms: int, offset_ms: int) -> None:
        """Use the time `frozen_ms` from now on or, if that is 0, the system's time plus `offset_ms`."""


class AdjustableClock:
    """A node's current `ClockState`, which is mirrored to the native engine."""

    def __init__(self) -> None:
        """Create a clock that equals the system's."""
        self.state = ClockState()
        self._native: NativeClock | None = None

    def attach_native(self, native: NativeClock) -> None:
        """Make the native engine follow this clock."""
        self._native = native
        self.set_state(self.state)

    def set_state(self, state: ClockState) -> None:
        """Shift, freeze or restore the clock."""
        self.state = state
        if self._native is not None:
            self._native.set_wall_clock(state.frozen_ms, state.offset_ms)
