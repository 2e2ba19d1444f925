"""The clock of test servers: the test moves it with methods, or it follows freezegun and time-machine."""

import itertools
import re
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from datetime import UTC, datetime, timedelta

from msgspec.structs import replace

from hashslot.client.replies import Request
from hashslot.node.state.adjustable_clock import LATEST_MS, ClockState, seconds_to_ms
from hashslot.testing.mocked_time import MockedTime, Motion, list_mocking_libraries, listen_to_mocked_time, read_mocked_time
from hashslot.testing.parts.group import NodeGroup
from hashslot.testing.parts.history import FaultHistory

Moment = datetime | float | str
"""A datetime, a Unix time in seconds, or an ISO 8601 string. Without a time zone it is local time."""

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_CALENDAR_CYCLE_MS = 10_227 * 86_400_000
"""28 years, after which dates and weekdays repeat. Redis has no time before 1970, so a mocked one is moved by cycles."""
_USES_CLOCK = re.compile(r"(?i)\S*(EXPIRE|TTL|ETEX|TIME|EVAL|FCALL)|SET .* [EP]X(AT)? ")
"""Matches the text of a request that may depend on the clock."""


class ServerClock:
    """The adjustable clock that all nodes share.

    Attributes:
        state: The state that the nodes were last given.
        unmocked_state: The state that applies while the test does not mock its time.
    """

    def __init__(self, group: NodeGroup, history: FaultHistory, follow_time: bool) -> None:
        """Create the clock of `group`. With `follow_time`, it follows the time that freezegun or time-machine sets."""
        self._group = group
        self._history = history
        self._follow_time = follow_time
        self.state = ClockState()
        self.unmocked_state = ClockState()
        self._ahead_ms = 0
        """How far the test has moved the clock from the time that it is mocking."""
        self._start_ids = itertools.count(1)

    def advance(self, delta_ms: int) -> None:
        """Move the clock forward by `delta_ms`."""
        self.adjust(lambda clock, system_ms: clock.advance(delta_ms, system_ms), f"advance {delta_ms / 1000} s")

    def set_time(self, when: Moment) -> None:
        """Set the clock of all nodes to `when`, a datetime, Unix time or ISO 8601 string. A frozen clock stays frozen."""
        time_ms = _convert_to_ms(when)
        self.adjust(
            lambda clock, system_ms: clock.move_to(time_ms, system_ms, frozen=clock.is_frozen), f"set time to {when}"
        )

    def freeze(self, when: Moment | None = None) -> None:
        """Stop the clock of all nodes, at `when` or at its current time. Blocked commands then wait for `advance`."""
        time_ms = None if when is None else _convert_to_ms(when)
        self.adjust(
            lambda clock, system_ms: clock.move_to(
                clock.read(system_ms) if time_ms is None else time_ms, system_ms, frozen=True
            ),
            "freeze" if when is None else f"freeze at {when}",
        )

    def unfreeze(self) -> None:
        """Let a frozen clock run on from its current time."""
        self.adjust(lambda clock, system_ms: clock.start(system_ms), "unfreeze")

    def time(self) -> float:
        """Return the nodes' Unix time in seconds."""
        return self._read_clock().read(self._group.read_system_ms()) / 1000

    def adjust(self, change: Callable[[ClockState, int], ClockState], description: str) -> None:
        """Set the nodes' clock to `change(current clock state, system Unix time in ms)`.

        `description` names the change in failure reports.
        """
        before = self._read_clock()
        system_ms = self._group.read_system_ms()
        after = change(before, system_ms)
        if self._read_followed_time() is None:
            self.unmocked_state = after
        else:
            self._ahead_ms += after.read(system_ms) - before.read(system_ms)
        self._history.add_event(f"clock: {description}")
        self.set_state(after)

    def _read_clock(self) -> ClockState:
        """Return the state of the nodes' clock."""
        return self._group.shared_directory.read_started_clock(self.state)

    def set_state(self, state: ClockState, *, is_mocked: bool = False) -> None:
        """Set the clock of all running nodes, and of nodes that start later, to `state`.

        If the clock moves forward and `is_mocked` is false, the nodes expire the keys that are due and end timeouts.
        """
        if state != self.state:
            self.state = state
            self._group.shared_directory.write_clock(state)
            self._group.execute(self._group.running_nodes, self.build_request(is_mocked))

    def prepare_start(self, state: ClockState) -> None:
        """Make `state` the clock with which nodes start, without sending it to the running ones."""
        self.state = state
        self._group.shared_directory.write_clock(state)

    def forget(self) -> None:
        """Note that new nodes have started, which use the system clock."""
        self.state = ClockState()

    def build_request(self, is_mocked: bool) -> Request:
        """Return the REHEARSE SETCLOCK command that sets a node to the test's current clock.

        `is_mocked` keeps the node from expiring keys and ending timeouts at once if its clock moves forward.
        """
        request = ["REHEARSE", "SETCLOCK", self._read_clock().encode()]
        if is_mocked:
            request.append("MOCKED")
        return request

    def restore(self, state: ClockState) -> None:
        """Undo the test's changes to the nodes' clock by setting the clock to `state`.

        If the nodes follow a mocked time, `state` takes effect only when the mock ends. No keys are expired here, because
        the caller restores the data.
        """
        self.unmocked_state = state
        self._ahead_ms = 0
        mocked = self._read_followed_time()
        self.set_state(state if mocked is None else self._convert_mocked_time(mocked), is_mocked=True)

    # Mocked time ------------------------------------------------------------------------------------------------------

    def follow_mocks(self) -> AbstractContextManager[object]:
        """Return a context in which the clock keeps in step with freezegun and time-machine, if `follow_time` is set."""
        return listen_to_mocked_time(self._follow_mocked_time) if self._follow_time else nullcontext()

    def list_hints(self, requests: list[str]) -> list[str]:
        """Suggest `follow_time` if the test may have mocked the time, and its `requests` depend on the clock."""
        libraries = list_mocking_libraries()
        if self._follow_time or not libraries or not any(map(_USES_CLOCK.match, requests)):
            return []
        return [f"The servers ignore {' and '.join(libraries)} without follow_time=True or --hashslot-follow-time."]

    def _read_followed_time(self) -> MockedTime | None:
        """Return the time that freezegun or time-machine has set, if the servers follow it."""
        return read_mocked_time() if self._follow_time else None

    def _follow_mocked_time(self) -> None:
        """Adopt the time that freezegun or time-machine has just set or restored."""
        self.unmocked_state = replace(self.unmocked_state, is_followed=True)
        mocked = self._read_followed_time()
        if mocked is None:
            self._ahead_ms = 0
        self._history.add_event(f"clock: {_describe_mocked_time(mocked)}")
        try:
            self.set_state(self.unmocked_state if mocked is None else self._convert_mocked_time(mocked), is_mocked=True)
        except OSError:  # The library's own state must not depend on a node that the test has shut down.
            self._history.mark_disturbed()

    def _convert_mocked_time(self, mocked: MockedTime) -> ClockState:
        """Convert the time that freezegun or time-machine has set into a clock state for the nodes.

        As in fakeredis, a blocked command still times out in real time.
        """
        time_ms = mocked.time_ms + self._ahead_ms
        time_ms = min(time_ms, LATEST_MS) if time_ms >= 0 else time_ms % _CALENDAR_CYCLE_MS
        start_id = next(self._start_ids) if mocked.motion is Motion.WAITING else 0
        frozen = ClockState(frozen_ms=time_ms, real_timeouts=True, is_followed=True, start_id=start_id)
        return frozen.start(self._group.read_system_ms()) if mocked.motion is Motion.TICKING else frozen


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
