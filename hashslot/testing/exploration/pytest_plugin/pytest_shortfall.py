"""Estimates how much of a suite's exploration a session has left out, for the last line of its output. No I/O.

The share counts runs, and not combinations of line, command and fault. A bug often shows in only one of the tests that reach
its line, so a combination that another test has tried is not yet checked.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from math import ceil
from statistics import fmean
from typing import TypedDict

from hashslot.testing.exploration.faults import Fault
from hashslot.testing.exploration.schedule import LineFault

_UNKNOWN = "The exploration was cut short, too early to estimate the share that it tried or the time that all would take."


class RunTally(TypedDict):
    """Runs with faults that one process performs in turn, in values that pytest-xdist can pass on.

    Attributes:
        tried: The number of the `planned` runs that have been performed. The repeats that confirm a finding do not count.
        total_s: The time that they have taken, plus an estimate for the others.
    """

    tried: int
    planned: int
    total_s: float


class FaultCosts:
    """How much longer a run takes with a fault than without.

    A budget performs the quick runs first, so their mean duration would understate the time of the others.
    """

    def __init__(self) -> None:
        """Create a record without any measurement."""
        self._extras_s: defaultdict[LineFault, list[float]] = defaultdict(list)

    def record(self, combination: LineFault, extra_s: float) -> None:
        """Note that a run with `combination` has taken `extra_s` longer than its test usually does."""
        self._extras_s[combination].append(max(extra_s, 0))

    def estimate_s(self, combinations: Iterable[LineFault]) -> float:
        """Return the extra time of one run with each of `combinations`.

        One that has not been measured costs as much as its fault does at other lines or, failing that, as any fault.
        """
        measured_s = {combination: fmean(extras_s) for combination, extras_s in self._extras_s.items()}
        any_fault_s = fmean(measured_s.values()) if measured_s else 0
        by_fault_s = {
            fault: fmean([extra_s for each, extra_s in measured_s.items() if each.fault is fault] or [any_fault_s])
            for fault in Fault
        }
        return sum(measured_s.get(combination, by_fault_s[combination.fault]) for combination in combinations)


def describe_shortfall(tallies: Sequence[RunTally], *, tests_counted: int, tests_collected: int, processes: int) -> str:
    """Return the line which says that a session was cut short, or "" if it has performed all its runs.

    `tallies` has the runs of `tests_counted` tests. The session's other tests are assumed to be like them.
    """
    tried = sum(tally["tried"] for tally in tallies)
    planned = sum(tally["planned"] for tally in tallies)
    has_all_tests = tests_counted >= tests_collected
    if has_all_tests and tried == planned:
        return ""
    if not (planned and tests_counted):
        return _UNKNOWN
    scale = 1 if has_all_tests else tests_collected / tests_counted
    planned = ceil(planned * scale)
    times_s = [tally["total_s"] for tally in tallies]
    total_s = max(scale * sum(times_s) / processes, *times_s)
    basis = "" if has_all_tests else f", judging by {tests_counted:,} of {tests_collected:,} tests"
    return (
        f"The exploration was cut short: it tried {tried:,} of {planned:,} runs ({100 * tried // planned} %){basis}. "
        f"All would take about {_format_duration(total_s)}."
    )


def _format_duration(seconds: float) -> str:
    """Return `seconds` rounded up to whole seconds, minutes or hours, in the form that the budget's option takes."""
    if seconds <= 120:
        return f"{ceil(seconds)}s"
    if seconds <= 3 * 3600:
        return f"{ceil(seconds / 60)}min"
    return f"{ceil(seconds / 3600)}h"
