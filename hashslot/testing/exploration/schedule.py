"""Decides in which order a time budget is spent on the runs of a whole suite. No I/O.

Most runs inject the same fault at the same line of the application, from different tests. So each line and
command first gets each kind of fault once, from its cheapest test. The remaining time is shared by cost between similar
faults, such as a crash after a lost reply, and other tests that reach the line, because their assertions may notice more.

The line alone does not decide what becomes of an error: any caller may swallow it, and a swallowed read shows only if it
would have found something. So a failed request keeps its priority in each such situation, until a run has settled that.
"""

import heapq
import itertools
from collections import Counter
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from typing import NamedTuple

from hashslot.testing.exploration.faults import FAILED_REQUEST_FAULTS, Fault

_UNPROMISING_WEIGHT = 4
"""A run counts as this much more expensive for each reason to expect no new finding from it."""
_SLOW_SHARE = 0.05
"""A test that takes more than this share of the budget has priority only at lines that no quicker test has reached."""
_UNSETTLED_RUNS_MAX = 8
"""A situation loses its priority after this many runs in which the application has swallowed the error unnoticed."""
_LONG_DELAY_S = 1.0
"""A combination that has delayed one test by more than this is expected to delay the others too."""
_FIRST_WAIT_SHARE = 0.02
"""Waits can often be skipped, so only this share of one is expected, until a run has waited in full."""


class LineFault(NamedTuple):
    """A combination of a line of the application, a command that it sends, and a fault."""

    place: str
    command: str
    fault: Fault

    def __str__(self) -> str:
        """Return the source location, the command and the fault's name, separated by spaces."""
        return f"{self.place} {self.command.upper()} {self.fault.value}"


@dataclass(eq=False, slots=True)
class Candidate:
    """A run in which `test` would try `combination`.

    Attributes:
        similar: The simplest fault that leaves the same data.
        is_sent_by_test: Whether the test sends the request itself, which mostly prepares or checks data.
        wait_s: How long the fault may make the client wait.
        situation: Equal for runs in which the application probably handles the error alike. None if it gets no error.
        is_hidden: Whether the client's retry probably hides the fault from the application.
    """

    test: str
    combination: LineFault
    similar: Fault
    is_sent_by_test: bool = False
    wait_s: float = 0
    situation: Hashable = None
    is_hidden: bool = False
    is_withdrawn: bool = False

    @property
    def group(self) -> LineFault:
        """A key shared by the candidates with the same line, the same command and a similar fault.

        Their runs probably show the same finding.
        """
        if self.combination.fault is Fault.FAILED_REPLY:  # It tests the application's retry, and not the client's.
            return self.combination
        return self.combination._replace(fault=self.similar)


class Schedule:
    """The runs that remain."""

    def __init__(self, budget_s: float, claim: Callable[[LineFault], bool]) -> None:
        """Create an empty schedule of fault-injection runs that may take `budget_s` seconds in total.

        `claim` reserves a fault at a source line for this worker, and returns False if another worker has reserved it.
        """
        self._budget_s, self._claim = budget_s, claim
        self.usual_s: dict[str, float] = {}
        """For each test, how long a run without faults takes."""
        self._measured_s: dict[tuple[str, Fault], float] = {}
        self._delays_s: dict[LineFault, float] = {}
        """How much longer than usual the last run of each combination has taken, as with the application's backoff."""
        self._wait_share = _FIRST_WAIT_SHARE
        self._covered: set[LineFault] = set()
        self._quick_places: set[str] = set()
        self._group_runs: Counter[LineFault] = Counter()
        self._test_runs: Counter[tuple[str, LineFault]] = Counter()
        self._situation_runs: Counter[Hashable] = Counter()
        self._settled: set[Hashable] = set()
        self._queue: list[tuple[tuple[bool, float], int, Candidate]] = []
        """A heap. A rank is recomputed when its candidate reaches the top."""
        self._numbers = itertools.count()
        self.postponed: dict[Candidate, float] = {}
        """The runs that seem to hang, each with the time that it would take to be sure."""

    def add(self, candidate: Candidate) -> None:
        """Queue the fault-injection run `candidate`. The normal duration of its test must already be in `usual_s`."""
        heapq.heappush(self._queue, (self._rank(candidate), next(self._numbers), candidate))

    def record(self, candidate: Candidate, duration_s: float, *, has_reached: bool, has_passed: bool = False) -> None:
        """Update the schedule's estimates after the fault-injection run `candidate` has taken `duration_s`.

        `has_reached` says whether the test sent the request at which the fault was planned, and came to a verdict.
        `has_passed` says whether the test has passed, which settles nothing about a swallowed error.
        """
        self._measured_s[candidate.test, candidate.combination.fault] = duration_s
        self._delays_s[candidate.combination] = duration_s - self.usual_s[candidate.test]
        if 0 < candidate.wait_s <= duration_s:
            self._wait_share = 1
        self._test_runs[candidate.test, candidate.group] += 1
        self._situation_runs[candidate.situation] += 1
        if (has_reached and not has_passed) or self._situation_runs[candidate.situation] >= _UNSETTLED_RUNS_MAX:
            self._settled.add(candidate.situation)
        if not has_reached:  # The combination stays open for other tests, but its line loses its priority.
            self._group_runs[candidate.group] += 1
            return
        self._mark_covered(candidate)
        if not self._is_slow(candidate.test):
            self._quick_places.add(candidate.combination.place)

    def choose(self, remaining_s: float) -> Candidate | None:
        """Return the fault-injection run to perform next, or None if none fits into the `remaining_s` seconds.

        Runs that were postponed because they seem to hang come last, and get up to half of the time budget. The caller
        removes them from `postponed`.
        """
        fitting = [each for each, limit_s in self.postponed.items() if limit_s / 2 < remaining_s]
        suspect = min(fitting, key=lambda each: (each.is_sent_by_test, self.postponed[each]), default=None)
        limits_s = {each.group: self.postponed[each] for each in fitting}
        if remaining_s <= min(sum(limits_s.values()), self._budget_s / 2):
            return suspect
        while self._queue:
            rank, _, candidate = heapq.heappop(self._queue)
            if candidate.is_withdrawn or self.usual_s[candidate.test] > remaining_s:
                continue
            if self._rank(candidate) <= rank:
                if candidate.combination in self._covered or self._claim(candidate.combination):
                    return candidate
                self._mark_covered(candidate)
            self.add(candidate)
        return suspect

    def _mark_covered(self, candidate: Candidate) -> None:
        """Record that the fault of `candidate` has been tried at its source line and command.

        Also counts one more run for its group of similar faults.
        """
        self._covered.add(candidate.combination)
        self._group_runs[candidate.group] += 1

    def _is_slow(self, test: str) -> bool:
        """Return whether one run of `test` takes a notable share of the budget."""
        return self.usual_s[test] > _SLOW_SHARE * self._budget_s

    def _rank(self, candidate: Candidate) -> tuple[bool, float]:
        """Return the priority of the fault-injection run `candidate` as a sort key. The lowest key runs first."""
        test, group_runs = candidate.test, self._group_runs[candidate.group]
        expected_s = self.usual_s[test] + self._wait_share * candidate.wait_s
        cost = max(self.usual_s[test], self._measured_s.get((test, candidate.combination.fault), expected_s))
        delay_s = self._delays_s.get(candidate.combination, 0)
        if is_delayed := delay_s > _LONG_DELAY_S:
            cost = max(cost, delay_s)
        reasons = [candidate.is_sent_by_test, candidate.wait_s > 0]
        if candidate.situation is not None and candidate.situation not in self._settled:
            runs = self._situation_runs[candidate.situation]
            cost *= (1 + group_runs) * (1 + runs) * (1 + self._test_runs[test, candidate.group])
            return is_delayed or (self._is_slow(test) and runs > 0), cost * _UNPROMISING_WEIGHT ** sum(reasons)
        if candidate.combination in self._covered:
            # Whether a repeated write or a swallowed error shows depends most on the assertions.
            reasons.append(candidate.similar not in (Fault.LOST_REPLY, Fault.DOWNTIME))
            cost *= (1 + group_runs) * (1 + self._test_runs[test, candidate.group]) ** 3
        elif group_runs:
            reasons.append(self._test_runs[test, candidate.group] > 0)
        else:  # The simplest fault is the most likely to let the test reach its assertions.
            reasons.append(candidate.combination.fault not in (candidate.similar, *FAILED_REQUEST_FAULTS))
        may_wait = group_runs > 0 or (self._is_slow(test) and candidate.combination.place in self._quick_places)
        return may_wait or candidate.is_hidden, cost * _UNPROMISING_WEIGHT ** sum(reasons)
