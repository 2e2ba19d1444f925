"""The wall clock as a node's commands see it, which users' tests can shift or freeze (REHEARSE CLOCK).

TTLs, TIME, stream IDs and idle times follow this clock. Leases, failure detection and replication use the monotonic clock
(`node/net/clock.py`), which cannot be adjusted. The timeouts of clients use `TimeoutClock`, which combines the two.
"""

import math
from collections.abc import Sequence
from typing import TYPE_CHECKING, Protocol

from msgspec import DecodeError, Struct, json
from msgspec.structs import replace

if TYPE_CHECKING:  # The fixtures import this module before the engine is chosen, and would get the uncompiled class.
    from hashslot.node.state.timeout_clock import TimeoutClock

LATEST_MS = 253_402_300_799_999
"""The end of the year 9999."""


class ClockState(Struct, frozen=True):
    """How a wall clock differs from the system's. The default is the system's clock itself.

    Attributes:
        offset_ms: The difference from the system's time while the clock runs.
        frozen_ms: The Unix time at which the clock is frozen, or None while it runs.
        real_timeouts: Whether blocked commands and CLIENT PAUSE still time out in real time while the clock is frozen.
        is_followed: Whether the test has mocked its own time. As in fakeredis, a key then expires only when a command
            touches it after its expiry time, so that the clock can return from a time at which the key was not used.
        start_id: If not 0, the frozen clock runs from the first request on any node. The number names that start.
    """

    offset_ms: int = 0
    frozen_ms: int | None = None
    real_timeouts: bool = False
    is_followed: bool = False
    start_id: int = 0

    @classmethod
    def decode(cls, data: bytes) -> ClockState:
        """Return the state that `encode` has turned into `data`.

        Raises: ValueError if `data` is invalid.
        """
        try:
            return json.decode(data, type=cls)
        except DecodeError as error:
            raise ValueError(f"the clock's state is invalid: {error}") from None

    def encode(self) -> bytes:
        """Return this clock state as JSON, the form in which it is sent to nodes and stored in `rehearse-dir`."""
        return json.encode(self)

    @property
    def is_frozen(self) -> bool:
        """Whether the clock stands still."""
        return self.frozen_ms is not None

    def read(self, system_ms: int) -> int:
        """Return the clock's Unix time in ms when the system's is `system_ms`."""
        return system_ms + self.offset_ms if self.frozen_ms is None else self.frozen_ms

    def read_us(self, system_us: int) -> int:
        """Return the clock's Unix time in microseconds when the system's is `system_us`."""
        return system_us + self.offset_ms * 1000 if self.frozen_ms is None else self.frozen_ms * 1000

    def start(self, system_ms: int) -> ClockState:
        """Return this clock unfrozen: it continues from the time that it shows when the system time is `system_ms`."""
        return self.move_to(self.read(system_ms), system_ms, frozen=False)

    def move_to(self, time_ms: int, system_ms: int, *, frozen: bool) -> ClockState:
        """Return the state of a clock that shows `time_ms` when the system's shows `system_ms`.

        Raises: ValueError if `time_ms` is out of range.
        """
        if not 0 <= time_ms <= LATEST_MS:
            raise ValueError("the time must be between the years 1970 and 9999")
        if not frozen:
            return ClockState(time_ms - system_ms, is_followed=self.is_followed)
        # The native engine cannot freeze at 0, but it serves no request while the clock is followed.
        return replace(self, offset_ms=0, frozen_ms=time_ms if self.is_followed else max(1, time_ms))

    def advance(self, delta_ms: int, system_ms: int) -> ClockState:
        """Return the state after moving this clock forward by `delta_ms`.

        Raises: ValueError if `delta_ms` is negative or the time would be out of range.
        """
        if delta_ms < 0:
            raise ValueError("the clock cannot advance by a negative time. Set the time to go back")
        return self.move_to(self.read(system_ms) + delta_ms, system_ms, frozen=self.is_frozen)


class NativeClock(Protocol):
    """The native engine, which reads the system's clock itself."""

    def set_wall_clock(self, frozen_ms: int, offset_ms: int) -> None:
        """Use the time `frozen_ms` from now on or, if that is 0, the system's time plus `offset_ms`."""

    def monotonic_ms(self) -> int:
        """Return `NodeIO.monotonic_ms` without running Python code."""


class AdjustableClock:
    """A node's current `ClockState`, which is mirrored to the native engine, and stops or starts its `TimeoutClock`."""

    def __init__(self, state: ClockState, timeouts: TimeoutClock) -> None:
        """Create the node's wall clock, which tests can shift or freeze. `state` is its initial offset or frozen time."""
        self.state: ClockState
        self._timeouts = timeouts
        self._native: NativeClock | None = None
        self.set_state(state)

    def attach_native(self, native: NativeClock) -> None:
        """Make the native engine follow this clock, and read the time of timeouts through that engine."""
        self._native = native
        self._timeouts.use_source(native.monotonic_ms)
        self.set_state(self.state)

    def set_state(self, state: ClockState) -> None:
        """Replace the clock's offset or frozen time with that of `state`, also in the native engine."""
        self.state = state
        self._timeouts.set_running(state.real_timeouts or not state.is_frozen)
        if self._native is not None:
            self._native.set_wall_clock(0 if state.frozen_ms is None else max(1, state.frozen_ms), state.offset_ms)


def apply_clock_command(state: ClockState, system_ms: int, args: Sequence[bytes]) -> ClockState:
    """Return `state` after the arguments `args` of REHEARSE CLOCK, such as [b"ADVANCE", b"60"].

    Raises: ValueError if the arguments are invalid or the time would be out of range.
    """
    now_ms = state.read(system_ms)
    match [args[0].upper(), *args[1:]] if args else []:
        case [b"ADVANCE", seconds]:
            return state.advance(parse_seconds_as_ms(seconds), system_ms)
        case [b"SET", seconds]:
            return state.move_to(parse_seconds_as_ms(seconds), system_ms, frozen=state.is_frozen)
        case [b"FREEZE"]:
            return state.move_to(now_ms, system_ms, frozen=True)
        case [b"UNFREEZE"]:
            return state.start(system_ms)
    raise ValueError("CLOCK takes ADVANCE seconds, SET unix-time, FREEZE or UNFREEZE")


def seconds_to_ms(seconds: float) -> int:
    """Return `seconds` in whole ms.

    Raises: ValueError if it is not finite.
    """
    if not math.isfinite(seconds * 1000):
        raise ValueError(f"{seconds} is not a valid number of seconds")
    return round(seconds * 1000)


def parse_seconds_as_ms(text: bytes) -> int:
    """Parse a decimal number of seconds, and return it in ms.

    Raises: ValueError if it is not a finite number.
    """
    try:
        return seconds_to_ms(float(text))
    except ValueError:
        raise ValueError("the time must be a number of seconds, such as 60 or 0.5") from None
