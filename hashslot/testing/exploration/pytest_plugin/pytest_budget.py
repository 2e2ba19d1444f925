"""Spends the time of `--hashslot-explore-budget` on the tests of one pytest process, after all of them have run once.

Only then is it known which test reaches a line most cheaply. `schedule.py` chooses the runs, and this module performs them.
"""

import copy
import sys
import zlib
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, TypedDict

import pytest

from hashslot.node.net.clock import ticks_ns
from hashslot.testing.exploration.attribution.senders import is_sent_by_test
from hashslot.testing.exploration.containment.leftovers import contain_runs
from hashslot.testing.exploration.containment.time_limit import has_hung
from hashslot.testing.exploration.explorer import BlockExplorer, Findings, KnownFindings, Trial, list_blocks
from hashslot.testing.exploration.faults import FAILED_CALL_FAULTS, UNKNOWN_TIMEOUT_S, Fault, RunPlan
from hashslot.testing.exploration.findings.identities import classify_fault
from hashslot.testing.exploration.pytest_plugin.pytest_options import format_replay
from hashslot.testing.exploration.pytest_plugin.pytest_phases import RepeatedTest, tear_down_fixtures
from hashslot.testing.exploration.pytest_plugin.pytest_progress import UpdateProgress
from hashslot.testing.exploration.pytest_plugin.pytest_shortfall import FaultCosts, RunTally
from hashslot.testing.exploration.pytest_plugin.pytest_summary import ExplorationOutcome, build_outcome
from hashslot.testing.exploration.recording import Request, RunResult
from hashslot.testing.exploration.runs import ExplorationError, show_progress
from hashslot.testing.exploration.schedule import Candidate, LineFault, Schedule

_WITHOUT_APPLICATION = "No fault was tried, because the test sends all requests itself. To try some, use an explore() block."
_LONG_WAIT = "late-reply was left out where the client's timeout is too long for the rest of the budget."
_WAIT_SHARE_MAX = 1 / 3
"""A run may wait for this share of the remaining time, because a finding takes three runs."""
_FIXTURES_S = 0.01
"""The estimated time of a test's fixtures, until it has run again. Its first setup may have started the servers."""
_PROGRESS_INTERVAL_S = 1.0


class BudgetResult(TypedDict):
    """What one process has done with the budget, in values that a worker of pytest-xdist can pass on.

    `test_count` includes the tests that have run in the process and need no budget.
    """

    outcomes: dict[str, ExplorationOutcome]
    combinations: list[str]
    tried: list[str]
    runs_left: int
    tally: RunTally
    test_count: int
    is_finished: bool


@dataclass(slots=True)
class _Member:
    """A test with the runs that it has left. Until it `is_prepared`, they are derived from its first run alone.

    `over_limit` has the combination of each run that `max_runs` has prevented.
    """

    test: RepeatedTest
    findings: Findings = field(default_factory=Findings)
    remaining: dict[Candidate, tuple[BlockExplorer, Trial]] = field(default_factory=dict)
    is_prepared: bool = False
    over_limit: list[LineFault] = field(default_factory=list)
    statements: list[list[str]] = field(default_factory=list)


class BudgetedSuite:
    """The tests that share a budget."""

    def __init__(
        self, budget_s: float, known: KnownFindings, claim: Callable[[LineFault], bool], progress: UpdateProgress | None
    ) -> None:
        """Create an empty collection of tests to rerun with injected faults, within a total of `budget_s` seconds.

        `claim` reserves a combination of source line and fault for this process, and returns False if another pytest-xdist
        worker has it.
        """
        self._budget_s, self._known, self._schedule = budget_s, known, Schedule(budget_s, claim)
        self._progress = progress
        self._members: dict[str, _Member] = {}
        self._attempted: set[LineFault] = set()
        self._tried: set[LineFault] = set()
        self._run_count = 0
        self._remaining_s = budget_s
        self._spent_s = 0.0
        self._costs = FaultCosts()
        self._candidate: Candidate | None = None
        self.current: RepeatedTest | None = None
        """The test that is running again."""

    def add(self, test: RepeatedTest) -> None:
        """Schedule the fault-injection runs for `test`, which has passed without faults, unless it was added before."""
        if test.item.nodeid not in self._members:
            member = self._members[test.item.nodeid] = _Member(test)
            test.may_hang = True
            test.usual_s += _FIXTURES_S
            self._plan_runs(member, test.first_run.result, Findings())

    def spend(self, session: pytest.Session, on_progress: Callable[[], None]) -> None:
        """Rerun tests with injected faults until the time budget is spent or no run is left.

        `on_progress` is called after each run that confirms a new problem, and otherwise about once a second.
        """
        if session.config.getoption("hashslot_gate"):
            self._omit_tests_without_application()
        began_ns = ticks_ns()
        reported_s = 0.0
        with contain_runs():
            while not (session.shouldfail or session.shouldstop):
                self._remaining_s = self._budget_s - (ticks_ns() - began_ns) / 1e9
                self._candidate = self._schedule.choose(self._remaining_s)
                if self._candidate is None:
                    break
                has_new_finding = self._run_protocol(self._candidate)
                if has_new_finding or self._spent_s >= reported_s + _PROGRESS_INTERVAL_S:
                    reported_s = self._spent_s
                    on_progress()
        show_progress(sys.stdout, None)

    def _run_protocol(self, candidate: Candidate) -> bool:
        """Let pytest run the test of `candidate`, and record its time. Return whether it has confirmed a new problem."""
        member = self._members[candidate.test]
        item = member.test.item
        confirmed_before = len(self._known.confirmed)
        tried_before = member.findings.tried
        began_ns = ticks_ns()
        self.current = member.test
        _announce_to_worker(item)
        # Other plugins wrap this hook, for example to filter warnings. It ends in `perform_chosen`.
        item.ihook.pytest_runtest_protocol(item=item, nextitem=copy.copy(item))
        self.current = None
        duration_s = (ticks_ns() - began_ns) / 1e9
        self._spent_s += duration_s
        has_new_finding = len(self._known.confirmed) > confirmed_before
        if member.findings.tried > tried_before and not has_new_finding:  # Only a new finding needs repeats.
            self._costs.record(candidate.combination, duration_s - member.test.usual_s)
        return has_new_finding

    def _omit_tests_without_application(self) -> None:
        """Leave out the tests that send all their requests themselves, if other tests show that there is an application."""
        members = [member for member in self._members.values() if member.remaining]
        omitted = [member for member in members if all(candidate.is_sent_by_test for candidate in member.remaining)]
        if len(omitted) == len(members):
            return
        for member in omitted:
            member.findings.notes.append(_WITHOUT_APPLICATION)
            member.findings.is_cut_short = True
            self._withdraw(member)
            member.remaining.clear()

    def perform_chosen(self) -> None:
        """Run the test that the schedule has chosen next, with the chosen faults.

        If that test has run only once so far, run it again without faults instead, and plan its faults anew.
        """
        assert self._candidate is not None
        member = self._members[self._candidate.test]
        if error := tear_down_fixtures(member.test.item.session, member.test.item):
            member.findings.gaps.append(f"The teardown of another test's fixture failed before a run: {error}")
        with member.test.repeat():
            try:
                if member.is_prepared:
                    self._try_candidate(member, self._candidate)
                else:
                    self._prepare(member)
            except ExplorationError as stop:
                with suppress(ExplorationError):
                    member.test.end_run()
                self._abandon(member, f"The exploration of the test stopped: {stop}")

    @property
    def runs_left(self) -> int:
        """The number of planned runs with faults that have not been performed."""
        return sum(len(member.remaining) for member in self._members.values())

    def build_result(self, *, is_finished: bool, test_count: int) -> BudgetResult:
        """Return each explored test's outcome so far, the faults that have been tried, and the number of runs left."""
        outcomes = {}
        for name, member in self._members.items():
            replay = partial(format_replay, member.test.item)
            outcomes[name] = outcome = build_outcome(member.findings, replay, is_whole_body=True)
            member.statements = member.statements or member.test.list_statements(self._known.sources)
            outcome["statements"] = member.statements
            outcome["is_exhaustive"] &= not member.remaining
            if member.remaining:
                outcome["summary"] += f" Runs not tried: {len(member.remaining)}."
        for candidate in self._schedule.postponed:
            gap = f"A run may hang, but the budget ended before its time limit: {candidate.combination}"
            outcomes[candidate.test]["gaps"].insert(0, gap)
        left = [candidate.combination for member in self._members.values() for candidate in member.remaining]
        return BudgetResult(
            outcomes=outcomes,
            combinations=list(map(str, self._attempted.union(left))),
            tried=list(map(str, self._tried)),
            runs_left=len(left),
            tally=self._estimate_tally(),
            test_count=test_count,
            is_finished=is_finished,
        )

    def _estimate_tally(self) -> RunTally:
        """Count the runs that have been performed and left out, and estimate the budget that all of them need."""
        left: list[LineFault] = []
        usual_s = 0.0
        for member in self._members.values():
            its_left = [*(candidate.combination for candidate in member.remaining), *member.over_limit]
            left += its_left
            usual_s += len(its_left) * member.test.usual_s
            if its_left and not member.is_prepared:
                usual_s += member.test.usual_s
        tried = sum(member.findings.tried for member in self._members.values())
        total_s = self._spent_s + usual_s + self._costs.estimate_s(left)
        return RunTally(tried=tried, planned=tried + len(left), total_s=total_s)

    def _prepare(self, member: _Member) -> None:
        """Run the test of `member` a second time without faults, and reschedule its runs with faults.

        Comparing the two runs shows which key names are random. A test that now fails is abandoned.
        """
        result = self._run(member, RunPlan())
        if result.error is not None and not has_hung(result):
            result = self._run(member, RunPlan())
        if result.error is not None:
            self._abandon_failing(member, result)
            return
        member.is_prepared = True
        self._withdraw(member)
        member.remaining.clear()
        self._plan_runs(member, result, member.findings)

    def _plan_runs(self, member: _Member, second: RunResult, findings: Findings) -> None:
        """Schedule the runs with faults for the test of `member`, based on its first run and the fault-free run `second`."""
        self._schedule.usual_s[member.test.item.nodeid] = member.test.usual_s
        for block in list_blocks(findings, self._known, member.test.first_run.result, second):
            self._take_trials(member, block)

    def _take_trials(self, member: _Member, block: BlockExplorer) -> None:
        """Move the faults that `block` has yet to try in the test of `member` to the whole suite's schedule."""
        while block.pending:
            trial = block.pending.popleft()
            candidate = self._build_candidate(member.test.item.nodeid, block, trial)
            member.remaining[candidate] = block, trial
            self._schedule.add(candidate)

    def _build_candidate(self, test: str, block: BlockExplorer, trial: Trial) -> Candidate:
        """Describe `trial`, a run of `test`, for the schedule."""
        request = trial.request
        call = request.call
        place = request.source if call and call.site else self._known.sources.find_statement(request).text
        combination = LineFault(place, _name_command(request), trial.fault)
        candidate = Candidate(test, combination, classify_fault(trial.fault, request), is_sent_by_test(request))
        if trial.fault is Fault.LATE_REPLY:
            candidate.wait_s = block.get_timeout(request) or UNKNOWN_TIMEOUT_S
        if trial.fault in FAILED_CALL_FAULTS:
            candidate.situation = combination, call.application_lines if call else None, request.outcome
        candidate.is_hidden = candidate.similar in (Fault.CLOSED, Fault.SLOT_MOVE) and block.is_retried(request)
        return candidate

    def _try_candidate(self, member: _Member, candidate: Candidate) -> None:
        """Run the test of `member` with the fault `candidate`, repeating the run as needed to confirm a finding.

        A hang would take much of the budget. So a run gets a short time limit at first, and is postponed if it exceeds that.
        """
        block, trial = member.remaining[candidate]
        was_postponed = self._schedule.postponed.pop(candidate, None) is not None
        runs, results = block.try_fault(trial), list[RunResult]()
        wait_s_max = _WAIT_SHARE_MAX * self._remaining_s
        with suppress(StopIteration):
            plan = next(runs)
            while True:
                is_first = not any(result.has_fired or result.error for result in results)
                is_short = is_first or any(map(has_hung, results))
                plan = replace(plan, injections=tuple(replace(each, wait_s_max=wait_s_max) for each in plan.injections))
                result = self._run(member, plan, has_short_limit=is_short and bool(plan.injections))
                if is_first and result.recording.waited_s and candidate.wait_s > wait_s_max:
                    self._schedule.record(candidate, member.test.elapsed_s, has_reached=False)
                    self._costs.record(candidate.combination, candidate.wait_s)
                    block.add_note(_LONG_WAIT)
                    return
                if is_first:
                    has_reached = (result.has_fired and result.has_verdict) or bool(result.recording.waited_s)
                    self._schedule.record(
                        candidate, member.test.elapsed_s, has_reached=has_reached, has_passed=not result.error
                    )
                    if has_hung(result) and not self._known.has(self._known.sources.identify_failure(result)):
                        if not was_postponed:
                            self._schedule.postponed[candidate] = member.test.choose_limit_s(plan)
                            return
                        result = self._run(member, plan)
                results.append(result)
                plan = runs.send(result)
        del member.remaining[candidate]
        if member.findings.over_limit > len(member.over_limit):
            member.over_limit.append(candidate.combination)
        self._attempted.add(candidate.combination)
        if any(result.has_verdict for result in results):
            self._tried.add(candidate.combination)
        self._take_trials(member, block)
        if failed := member.findings.failures.pop(None, None):
            self._abandon_failing(member, failed[0])

    def _run(self, member: _Member, plan: RunPlan, *, has_short_limit: bool = False) -> RunResult:
        """Run the test of `member` with the faults of `plan`, and return the result."""
        self._run_count += 1
        if self._progress is not None:
            self._progress.count_run(self.runs_left)
        show_progress(sys.stdout, self._run_count)
        member.test.begin_run(plan, is_first=self._run_count == 1, has_short_limit=has_short_limit)
        member.test.end_run()
        return member.test.run.result

    def _abandon_failing(self, member: _Member, result: RunResult) -> None:
        """Stop exploring the test of `member`, because its rerun `result` has failed even without faults.

        Such a test may depend on the order in which the tests run.
        """
        assert result.error is not None
        error = f"{result.error.location}: {result.error.kind}"
        self._abandon(member, f"The test fails without faults when it runs again, so its other runs were left out: {error}")

    def _abandon(self, member: _Member, reason: str) -> None:
        """Stop exploring the test of `member`, and record `reason` as a gap in its findings."""
        member.findings.gaps.insert(0, reason)
        self._withdraw(member)

    def _withdraw(self, member: _Member) -> None:
        """Remove the remaining fault-injection runs of the test `member` from the schedule."""
        for candidate in member.remaining:
            candidate.is_withdrawn = True
            self._schedule.postponed.pop(candidate, None)


def _name_command(request: Request) -> str:
    """Return the command name of `request`, extended by a checksum for EVAL and FCALL, or by any queued commands.

    This distinguishes the different scripts or transactions that one line may send.
    """
    arrived = request.arrived
    if arrived.command in ("eval", "fcall"):
        return f"{arrived.command}:{zlib.crc32(b''.join(arrived.args[1:2])):08x}"
    return "+".join((*arrived.queued, arrived.command))


def _announce_to_worker(item: pytest.Item) -> None:
    """Make `item` the current test of this pytest-xdist worker, if there is one, before the test is rerun.

    The worker rejects subtest reports from any test other than its current one.
    """
    plugin: Any
    for plugin in item.config.pluginmanager.get_plugins():
        if type(plugin).__name__ == "WorkerInteractor":
            plugin.item_index = item.session.items.index(item)
