"""The clock of test servers: the test moves it with methods, or it follows freezegun and time-machine."""

from __future__ import annotations

import itertools
import re
from collections.abc import Callable, Mapping
from datetime import UTC, datetime, timedelta

from msgspec.structs import replace

from hashslot.client.replies import Request
from hashslot.node.state.adjustable_clock import LATEST_MS, ClockState, seconds_to_ms
from hashslot.testing.mocked_time import MockedTime, Motion, list_mocking_libraries, listen_to_mocked_time, read_mocked_time
from hashslot.testing.report import ReportingServers

Moment = datetime | float | str
"""A datetime, a Unix time in seconds, or an ISO 8601 string. Without a time zone it is local time."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_CALENDAR_CYCLE_MS = 10_227 * 86_400_000
"""28 years, after which dates and weekdays repeat. Redis has no time before 1970, so a mocked one is moved by cycles."""
_USES_CLOCK = re.compile(r"(?i)\S*(EXPIRE|TTL|ETEX|TIME|EVAL|FCALL)|SET .* [EP]X(AT)? ")
"""Matches the text of a request that may depend on the clock."""


class ClockedServers(ReportingServers):
    """Test servers with an adjustable clock."""

    def __init__(self, plan: Mapping[str, object], settings: Mapping[str, str], follow_time: bool) -> None:
        """Configure test servers with a controllable clock. Nothing runs until `start`.

        With `follow_time`, the clock follows the time that freezegun or time-machine sets.
        """
        super().__init__(plan, settings)
        self._follow_time = follow_time
        self._clock = ClockState()
        """The state that the nodes were last given."""
        self._unmocked_clock = ClockState()
        """The state that applies while the test does not mock its time."""
        self._ahead_ms = 0
        """How far the test has moved the clock from the time that it is mocking."""
        self._start_ids = itertools.count(1)

    def advance(self, seconds: float | timedelta) -> None:
        """Move the clock of all nodes forward. When this returns, keys that are due have expired.

        The clock drives key and field TTLs, TIME, stream IDs, idle times and the timeouts of blocked commands. It does
        not affect leases or failure detection. A frozen clock stays frozen.

        Raises: ValueError if `seconds` is negative.

        Example:
            client.set("session", 1, ex=3600)
            server.advance(3601)
            assert client.get("session") is None
        """
        delta_ms = seconds_to_ms(seconds.total_seconds() if isinstance(seconds, timedelta) else seconds)
        self.adjust_clock(lambda clock, system_ms: clock.advance(delta_ms, system_ms), f"advance {delta_ms / 1000} s")

    def set_time(self, when: Moment) -> None:
        """Set the clock of all nodes to `when`, a datetime, Unix time or ISO 8601 string. A frozen clock stays frozen."""
        time_ms = _convert_to_ms(when)
        self.adjust_clock(
            lambda clock, system_ms: clock.move_to(time_ms, system_ms, frozen=clock.is_frozen), f"set time to {when}"
        )

    def freeze(self, when: Moment | None = None) -> None:
        """Stop the clock of all nodes, at `when` or at its current time. Blocked commands then wait for `advance`."""
        time_ms = None if when is None else _convert_to_ms(when)
        self.adjust_clock(
            lambda clock, system_ms: clock.move_to(
                clock.read(system_ms) if time_ms is None else time_ms, system_ms, frozen=True
            ),
            "freeze" if when is None else f"freeze at {when}",
        )

    def unfreeze(self) -> None:
        """Let a frozen clock run on from its current time."""
        self.adjust_clock(lambda clock, system_ms: clock.start(system_ms), "unfreeze")

    def time(self) -> float:
        """Return the nodes' Unix time in seconds."""
        return self._read_clock().read(self._read_system_ms()) / 1000

    def adjust_clock(self, change: Callable[[ClockState, int], ClockState], description: str) -> None:
        """Set the nodes' clock to `change(current clock state, system Unix time in ms)`.

        `description` names the change in failure reports.
        """
        before, system_ms = self._read_clock(), self._read_system_ms()
        after = change(before, system_ms)
        if self._read_followed_time() is None:
            self._unmocked_clock = after
        else:
            self._ahead_ms += after.read(system_ms) - before.read(system_ms)
        self._add_event(f"clock: {description}")
        self._set_clock(after)

    def _read_clock(self) -> ClockState:
        """Return the state of the nodes' clock."""
        return self._shared_directory.read_started_clock(self._clock)

    def _set_clock(self, state: ClockState, *, is_mocked: bool = False) -> None:
        """Set the clock of all running nodes, and of nodes that start later, to `state`.

        If the clock moves forward and `is_mocked` is false, the nodes expire the keys that are due and end timeouts.
        """
        if state != self._clock:
            self._clock = state
            self._shared_directory.write_clock(state)
            self._execute(self._running_nodes, self._build_clock_request(is_mocked))

    def _build_clock_request(self, is_mocked: bool) -> Request:
        """Return the REHEARSE SETCLOCK command that sets a node to the test's current clock.

        `is_mocked` keeps the node from expiring keys and ending timeouts at once if its clock moves forward.
        """
        return ["REHEARSE", "SETCLOCK", self._read_clock().encode(), *(["MOCKED"] if is_mocked else [])]

    def _restore_clock(self, state: ClockState) -> None:
        """Undo the test's changes to the nodes' clock by setting the clock to `state`.

        If the nodes follow a mocked time, `state` takes effect only when the mock ends. No keys are expired here, because
        the caller restores the data.
        """
        self._unmocked_clock, self._ahead_ms = state, 0
        mocked = self._read_followed_time()
        self._set_clock(state if mocked is None else self._convert_mocked_time(mocked), is_mocked=True)

    # Mocked time ------------------------------------------------------------------------------------------------------

    def _start_following(self) -> None:
        """If `follow_time` is set, keep the nodes' clock in step with freezegun and time-machine until the nodes stop."""
        if self._follow_time:
            self.closing.enter_context(listen_to_mocked_time(self._follow_mocked_time))

    def _list_hints(self) -> list[str]:
        """Suggest `follow_time` if the test may have mocked the time, and its commands depend on the clock."""
        libraries = list_mocking_libraries()
        if self._follow_time or not libraries or not any(_USES_CLOCK.match(text) for *_, text in self._saved_requests):
            return []
        return [f"The servers ignore {' and '.join(libraries)} without follow_time=True or --hashslot-follow-time."]

    def _read_followed_time(self) -> MockedTime | None:
        """Return the time that freezegun or time-machine has set, if the servers follow it."""
        return read_mocked_time() if self._follow_time else None

    def _follow_mocked_time(self) -> None:
        """Adopt the time that freezegun or time-machine has just set or restored."""
        self._unmocked_clock = replace(self._unmocked_clock, is_followed=True)
        mocked = self._read_followed_time()
        if mocked is None:
            self._ahead_ms = 0
        self._add_event(f"clock: {_describe_mocked_time(mocked)}")
        try:
            self._set_clock(self._unmocked_clock if mocked is None else self._convert_mocked_time(mocked), is_mocked=True)
        except OSError:  # The library's own state must not depend on a node that the test has shut down.
            self.is_disturbed = True

    def _convert_mocked_time(self, mocked: MockedTime) -> ClockState:
        """Convert the time that freezegun or time-machine has set into a clock state for the nodes.

        As in fakeredis, a blocked command still times out in real time.
        """
        time_ms = mocked.time_ms + self._ahead_ms
        time_ms = min(time_ms, LATEST_MS) if time_ms >= 0 else time_ms % _CALENDAR_CYCLE_MS
        start_id = next(self._start_ids) if mocked.motion is Motion.WAITING else 0
        frozen = ClockState(frozen_ms=time_ms, real_timeouts=True, is_followed=True, start_id=start_id)
        return frozen.start(self._read_system_ms()) if mocked.motion is Motion.TICKING else frozen


def _describe_mocked_time(mocked: MockedTime | None) -> str:
    """Describe the `mocked` time for a failure report, such as "mocked, frozen at ...". None means that mocking ended."""
    if mocked is None:
        return "no longer mocked"
    moment = (_EPOCH + timedelta(milliseconds=min(mocked.time_ms, LATEST_MS))).isoformat(" ", "milliseconds")
    note = ", which the nodes show a multiple of 28 years later" if mocked.time_ms < 0 else ""
    return f"mocked, {'frozen at' if mocked.motion is Motion.FROZEN else 'ticking from'} {moment}{note}"


def _convert_to_ms(when: Moment) -> int:
    """Return `when` as Unix time in ms.

    Raises: ValueError if it is an invalid string or number.
    """
    if isinstance(when, str):
        when = datetime.fromisoformat(when)
    return seconds_to_ms(when if isinstance(when, int | float) else when.timestamp())
