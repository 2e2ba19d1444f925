"""Decides which runs an exploration needs, and what their results amount to. No I/O.

Two runs without faults come first. They show which keys are random, and whether the test is repeatable at all.
A finding counts only if it repeats, so that a test that fails by chance is not blamed on the current fault.
"""

from collections import Counter, deque
from collections.abc import Container, Generator, Hashable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from math import inf
from typing import NamedTuple

from hashslot.formats.quantities import format_count
from hashslot.testing.exploration.attribution.handlers import may_handle_differently
from hashslot.testing.exploration.attribution.senders import list_setup_requests
from hashslot.testing.exploration.containment.time_limit import has_hung
from hashslot.testing.exploration.faults import (
    FAILED_CALL_FAULTS,
    LASTING_FAULTS,
    NO_SLOTS,
    REPLY_FAULTS,
    UNAVOIDABLE_FAULTS,
    WRITE_FAULTS,
    Fault,
    Injection,
    RunPlan,
)
from hashslot.testing.exploration.findings.identities import (
    FindingId,
    SourceIndex,
    has_handler_crashed,
    has_wrong_result,
    name_problem,
)
from hashslot.testing.exploration.judging.effects import Baseline, SideEffect, has_asserted_repeated_delete
from hashslot.testing.exploration.points import KeyGeneralizer, RequestSequence
from hashslot.testing.exploration.recording import Recording, Request, RunResult

Runs = Generator[RunPlan, RunResult]
"""Yields the plan of each run, and receives its result."""

_NO_RETRIES = (
    "A client never retries, as is the default with from_url(). So the writes that a retrying client would repeat "
    "were not tested. To test them, {remedy}."
)
_NO_FORCED_RETRIES = (
    "The option `retry` has no effect on a client in another program, or of a library other than redis-py and valkey-py. "
    "To test repeated writes there, configure that client to retry."
)
_HANGS_MAX = 2
"""Each hang takes the whole time limit, so the exploration of a whole test ends after this many, if it has failed."""
_ROUNDS, _ROUNDS_IF_UNSTABLE = 2, 5
"""How often a run must repeat its finding. The second number is for a test that has shown an unstable finding."""
_ROUNDS_MAX = 12
_NOTICEABLE_DELAY_S = 0.01
_BRIEF_BLOCK_S = 0.5
"""A block that is shorter than this usually begins and ends in the same second."""


@dataclass(slots=True)
class KnownFindings:
    """The findings whose runs need no repeat.

    Attributes:
        accepted: Those that are only counted.
        accepts_all: Whether the others are about to be accepted, and are thus reported without failing the test.
        confirmed: Those that have repeated.
    """

    sources: SourceIndex = field(default_factory=SourceIndex)
    accepted: Container[FindingId] = frozenset()
    accepts_all: bool = False
    confirmed: set[FindingId] = field(default_factory=set)

    def has(self, finding: FindingId | None) -> bool:
        """Return whether the user has accepted `finding`, or an earlier run has already reproduced it."""
        return finding in self.accepted or finding in self.confirmed


@dataclass(slots=True)
class Findings:
    """The result of an exploration.

    Attributes:
        passed: The number of runs in which all faults have happened, and the test has passed.
        raised: The number of runs in which the injected error has reached the test.
        half_done: Those runs of an `explore()` block that ended between two writes, each with the write that it left out.
        unretried: The number of the `raised` runs that did not have the option `retry`.
        requests: The number of requests at which faults were tried.
        tried: The number of runs with faults that have been performed and judged, without their repeats.
        over_limit: The number of runs that `max_runs` has prevented.
        failures: The failed runs, grouped by request and error.
        warnings: The damage that comparing runs has shown, grouped by its kind and the application's line.
        is_strict: Whether one of the warnings fails the test.
        gaps: Reasons why the exploration is incomplete.
        notes: Deliberate omissions.
        missed_polls: The number of runs that did not reach their request, because it is a poll.
        accepted: The number of runs that have failed with an accepted finding.
        accepts_all: See `KnownFindings`.
        identities: Those of all findings, whether accepted or not. With `accepts_all`, also those of unstable ones.
        unstable: The failures and warnings that did not repeat, if there are any.
        is_cut_short: Whether runs were left out on purpose, as after hangs.
    """

    passed: int = 0
    raised: int = 0
    half_done: list[tuple[RunResult, Request]] = field(default_factory=list)
    unretried: int = 0
    requests: int = 0
    tried: int = 0
    over_limit: int = 0
    failures: dict[Hashable, list[RunResult]] = field(default_factory=dict)
    warnings: dict[str, list[SideEffect]] = field(default_factory=dict)
    is_strict: bool = False
    gaps: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    missed_polls: int = 0
    accepted: int = 0
    accepts_all: bool = False
    identities: set[FindingId] = field(default_factory=set)
    unstable: Findings | None = None
    is_cut_short: bool = False

    def add_unstable(self, failed: RunResult | None, effects: Iterable[SideEffect] = ()) -> None:
        """Record findings that did not recur when the run was repeated: the run `failed` and the warnings `effects`."""
        self.unstable = self.unstable or Findings()
        if failed is not None and failed.error is not None:
            self.unstable.failures.setdefault((failed.error.kind, failed.error.location), []).append(failed)
        _add_warnings(self.unstable, effects)

    @property
    def failed(self) -> int:
        """The number of runs that have failed after a fault."""
        return sum(bool(run.recording.fired) for runs in self.failures.values() for run in runs)

    @property
    def has_failed(self) -> bool:
        """Whether these findings make the explored test fail: a run has failed, or strict mode treats a warning as one.

        If all findings are accepted, only a failure without faults counts.
        """
        if self.accepts_all:
            return None in self.failures
        return bool(self.failures) or self.is_strict


class Explorer:
    """Plans the runs of one test."""

    def __init__(self, replayed: RunPlan | None = None, known: KnownFindings | None = None) -> None:
        """Start planning the runs that explore one test under faults. `self.plan` is then the first run to perform.

        With `replayed`, only the faults of that run are injected. `known` has the findings already accepted or reproduced.
        """
        self.findings = Findings()
        self._known = known or KnownFindings()
        self._blocks: list[BlockExplorer] = []
        self._runs = self._explore() if replayed is None else self._replay(replayed)
        self.plan: RunPlan | None = next(self._runs)
        """The plan of the next run, or None at the end."""

    def count_runs_left(self) -> int:
        """Return the number of planned runs with faults that have not been performed."""
        return self.findings.over_limit + sum(len(block.pending) for block in self._blocks)

    def add_result(self, result: RunResult) -> None:
        """Record `result`, the outcome of the run `self.plan`, and set `self.plan` to the next run, or None at the end."""
        try:
            self.plan = self._runs.send(result)
        except StopIteration:
            self.plan = None

    def _replay(self, plan: RunPlan) -> Runs:
        """Yield the one run `plan` that the user wants to replay, and record its outcome.

        If it passes with a single fault, also yield a fault-free run, to detect double writes and missing TTLs.
        """
        result = yield plan
        self.findings.requests = len(plan.injections)
        _count_outcome(self.findings, result, plan, is_poll=False)
        if len(plan.injections) == 1 and result.has_fired and not self.findings.failures:
            usual = yield RunPlan()
            if usual.error is not None:
                self.findings.failures[None] = [usual]
            elif plan.block in usual.blocks:
                _add_warnings(self.findings, _list_effects(Baseline(usual.blocks[plan.block]), result))

    def _explore(self) -> Runs:
        """Yield the plans for the test's runs: two without faults, then those with faults for each `explore()` block."""
        findings = self.findings
        first = yield RunPlan()
        if first.error is not None:
            findings.failures[None] = [first]
            return
        second = yield from run_without_faults(findings)
        if second.error is not None:
            return
        self._blocks = list(list_blocks(findings, self._known, first, second))
        for block in self._blocks:
            yield from block.explore()
        has_runs = findings.passed or findings.raised or findings.accepted or findings.failures or findings.unstable
        if not (has_runs or findings.gaps):
            findings.gaps.append("No fault has happened. Check the options `faults` and `ignore`.")


def run_without_faults(findings: Findings) -> Generator[RunPlan, RunResult, RunResult]:
    """Yield a fault-free rerun of a test that has already passed, and return its result.

    If that run fails, it is repeated. The failure counts only if the repeats fail too.
    """
    first = yield RunPlan()
    if first.error is None:
        return first
    for _ in range(1 if has_hung(first) else _ROUNDS_IF_UNSTABLE):
        if (repeat := (yield RunPlan())).error is None:
            findings.add_unstable(first)
            return repeat
    findings.failures[None] = [first]
    return first


def list_blocks(findings: Findings, known: KnownFindings, first: RunResult, second: RunResult) -> Iterator[BlockExplorer]:
    """Yield a `BlockExplorer` for each `explore()` block that both fault-free runs, `first` and `second`, entered.

    The explorers add their results to `findings`. A block that cannot be explored is noted in `findings.gaps`.
    """
    findings.accepts_all = known.accepts_all
    if first.blocks.keys() != second.blocks.keys():
        findings.gaps.append("Two runs without faults entered different blocks.")
    for name, recording in second.blocks.items():
        if recording.has_own_faults:
            findings.gaps.append(
                "The block injects faults or resets the servers, so it was not explored. Do that before it."
            )
        elif name in first.blocks:
            yield BlockExplorer(findings, known, name, first.blocks[name], recording)


def _count_outcome(findings: Findings, result: RunResult, place: Hashable, *, is_poll: bool) -> bool:
    """Count the outcome of the run `result` in `findings`. Return True if its faults fired and the test passed.

    `place` identifies where the faults were injected, and groups the failures. `is_poll` means that the request is not sent
    in every run, so that a fault that did not fire is not reported as a gap.
    """
    if result.has_raised_injected_error:
        findings.raised += 1
        findings.unretried += not result.recording.options.retry
    elif result.error is not None:
        if has_handler_crashed(result):
            place = "any request"
        elif result.recording.options.counts_errors:  # Each entry for the file of accepted findings needs its own replay.
            place = place, name_problem(result), result.recording.handler
        kind = place if result.recording.fired else None, result.error.kind, result.error.location
        findings.failures.setdefault(kind, []).append(result)
    elif result.is_skipped:
        findings.gaps.append(f"The test skipped itself in the run {result.plan}.")
    elif result.has_fired:
        findings.passed += 1
        return True
    elif is_poll:
        findings.missed_polls += 1
    else:
        cause = "the client did not time out" if result.recording.waited_s else "its request was not sent"
        findings.gaps.append(f"The fault {result.plan} did not fire: {cause}.")
    return False


def _list_effects(baseline: Baseline, result: RunResult) -> list[SideEffect]:
    """Return the double writes and missing TTLs found by comparing the run `result` with the fault-free `baseline`.

    They are left out if the test has failed after an `explore()` block, because that failure says more.
    """
    return list(baseline.compare(result)) if not _has_failed(result) or result.recording.options.counts_errors else []


def _count_required_repeats(runs: list[RunResult], *, is_unstable: bool) -> int:
    """Return how many times a finding must be reproduced before it is reported.

    `runs` are the runs that have shown it so far. `is_unstable` means that another finding of the test did not reproduce.

    A test that compares times in whole seconds fails whenever a new second begins during its run. A fault makes the run
    longer, so among hundreds of runs, that can happen three times in a row while the runs without faults pass.
    """
    if has_hung(runs[0]):
        return 1
    is_brief = any(run.recording.duration_s < _BRIEF_BLOCK_S for run in runs)
    if is_brief and all(_has_failed(run) and run.recording.has_crossed_second for run in runs):
        return _ROUNDS_MAX
    return _ROUNDS_IF_UNSTABLE if is_unstable else _ROUNDS


def _has_failed(result: RunResult) -> bool:
    """Return whether the test run `result` has failed with an error other than the one its injected fault causes."""
    return result.error is not None and not result.has_raised_injected_error


def _add_warnings(findings: Findings, effects: Iterable[SideEffect]) -> None:
    """Record each of `effects`, a double write or a missing TTL, as a warning in `findings`."""
    for effect in effects:
        sources = (f"{each.source} {each.arrived.command}" for each in effect.causes)
        findings.warnings.setdefault(" ".join((effect.kind, effect.handler, *sources)), []).append(effect)
        findings.is_strict |= effect.run.recording.options.strict


class Trial(NamedTuple):
    """A `fault` to try at a `request` of `sequence`, after the faults `earlier`.

    Attributes:
        place: Equal for the requests of one loop.
        follows_poll: Whether timing decides if a run reaches the earlier faults.
    """

    sequence: RequestSequence
    earlier: tuple[Injection, ...]
    request: Request
    fault: Fault
    place: Hashable
    follows_poll: bool


class BlockExplorer:
    """Plans the runs for one block."""

    def __init__(self, findings: Findings, known: KnownFindings, name: str, first: Recording, second: Recording) -> None:
        """Plan the faults to inject into the `explore()` block `name`. The results will be added to `findings`.

        `first` and `second` are the block's recorded requests from two test runs without faults.
        """
        self._findings = findings
        self._name = name
        self._options = second.options
        self._impossible = second.impossible
        self._first = self._get_remainder(first)
        self._second = self._get_remainder(second)
        self._patterns = KeyGeneralizer(self._first.keys)
        self._baseline = Baseline(second)
        self._thread_id = second.thread_id
        self._runs_left = self._options.max_runs
        """Negative by the number of runs that the limit has prevented."""
        statuses = tuple(response.error_status for response in second.responses)
        self._build_injection = partial(Injection, block_s=second.duration_s, usual_statuses=statuses)
        self._tries_unknown_timeouts = True
        self._hangs = 0
        self._known = known
        self._requests_tried = set[Request]()
        self._limit_gap = ""
        self.pending: deque[Trial] = deque()
        """The faults to try. With `pairs`, each run that passes adds more."""
        self._compare_runs()
        for fault in self._options.faults:
            if (reason := self._impossible.get(fault)) and (reason != NO_SLOTS or fault in self._options.named):
                self.add_note(f"{fault.value} was not tried: {reason}.")
        self._add_trials(self._second, (), self._name, False)

    def explore(self) -> Runs:
        """Yield the test runs that inject each fault at each request of an `explore()` block, then any pairs of faults.

        Stops early if the test no longer passes without faults, or too many runs hang.
        """
        while self.pending and None not in self._findings.failures:
            if self._options.counts_errors and self._hangs >= _HANGS_MAX and self._findings.has_failed:
                self.add_note(f"The remaining faults were not tried, because {_HANGS_MAX} runs did not end.")
                self._findings.is_cut_short = True
                return
            yield from self.try_fault(self.pending[0])
            self.pending.popleft()  # Until now, an interrupt must count the run as left out.

    def _get_remainder(self, recording: Recording) -> RequestSequence:
        """Return the requests of `recording` that follow its last fault."""
        start = recording.fired[-1].next_index if recording.fired else 0
        return RequestSequence(recording.requests[start:], self._options.ignored)

    def _compare_runs(self) -> None:
        """Add a message to the findings if the test's two runs without faults sent different requests or writes."""
        if text := _describe_difference(self._first.count_commands(), self._second.count_commands()):
            self._findings.gaps.append(
                f"Two runs without faults sent different requests: {text}. Create caches and other state in the test "
                f"or its fixtures, or pass the keys of background work as {self._options.name_option('ignore')}."
            )
        elif text := _describe_difference(self._first.count_writes(), self._second.count_writes()):
            self._findings.gaps.append(
                f"Two runs without faults made different changes: {text}. Each run must start with the same data. "
                "If the servers do not come from a hashslot fixture, call their reset() first."
            )
        if text := _describe_difference(self._first.count_commands(polls=True), self._second.count_commands(polls=True)):
            self.add_note(f"The number of polls varies between runs: {text}.")

    def _add_trials(
        self, sequence: RequestSequence, earlier: tuple[Injection, ...], earlier_place: Hashable, follows_poll: bool
    ) -> None:
        """Queue a test run in `pending` for each sampled request of `sequence` and each fault that applies to it.

        When pairs of faults are tried, `earlier` has the faults that each of these runs injects first.
        """
        sampled = sequence.sample(self._patterns)
        if not earlier and (omitted := len(sequence.explored) - len(sampled)):
            self.add_note(f"Loops were sampled, which left out {omitted} of {len(sequence.explored)} requests.")
        setup = list_setup_requests([*self._second.explored, *sequence.explored]) if self._options.counts_errors else ()
        for request, loop in sampled:
            for fault in () if request in setup else self._list_faults(request):
                self.pending.append(Trial(sequence, earlier, request, fault, (earlier_place, loop), follows_poll))

    def try_fault(self, trial: Trial) -> Runs:
        """Yield the test runs that try the fault of `trial`, and add their results to the findings.

        Nothing is run if a limit, such as `max_runs`, prevents it.
        """
        request = trial.request
        fault = trial.fault
        if fault is Fault.LATE_REPLY and not self._tries_unknown_timeouts and self.get_timeout(request) is None:
            return
        is_free = fault in UNAVOIDABLE_FAULTS and fault not in self._options.named
        cost = 0 if is_free else 1
        if self._runs_left < cost:
            self._runs_left -= cost  # Below zero, it counts the runs that were left out.
            self._findings.over_limit += 1
            self._report_limit()
            return
        result, is_poll = yield from self._run_fault(trial.sequence, trial.earlier, request, fault)
        self._runs_left -= cost
        if not trial.earlier and request not in self._requests_tried:
            self._requests_tried.add(request)
            self._findings.requests += 1
        if result.recording.waited_s and result.error is None and self.get_timeout(request) is None:
            self._tries_unknown_timeouts = False
            self.add_note(
                f"late-reply was not tried for a client that did not disconnect within "
                f"{result.recording.waited_s:g} s. If it has a timeout, pass that as {self._options.name_option('timeout')}."
            )
            return
        if fault is Fault.FAILED_REQUEST and self._needs_timeout_run(request, result):
            self.pending.append(trial._replace(fault=Fault.TIMED_OUT_REQUEST))
        yield from self._judge_run(trial, result, is_poll)
        self._findings.tried += 1

    def _needs_timeout_run(self, request: Request, result: RunResult) -> bool:
        """Return whether a timeout of `request` may end otherwise than its connection error has in the run `result`."""
        is_planned = Fault.TIMED_OUT_REQUEST in self._options.named
        if is_planned or Fault.TIMED_OUT_REQUEST not in self._options.faults or not _may_time_out(request):
            return False
        return any(
            may_handle_differently(each.path, each.kind, each.timeout_kind) for each in result.recording.client_errors
        )

    def _judge_run(self, trial: Trial, result: RunResult, is_poll: bool) -> Runs:
        """Add the `result` of `trial` to the findings, and plan second faults if it has passed. Yields confirming runs."""
        request = trial.request
        options = self._options
        if has_hung(result):
            self._hangs += 1
        if options.counts_errors and not options.strict and has_asserted_repeated_delete(result):
            self.add_note(
                "Runs were not counted in which the test asserts the reply of a repeated DEL or UNLINK, which finds "
                f"nothing to delete. With {options.name_option('strict')}, they fail: {request.place}"
            )
            return
        if (yield from self._fails_by_delay_alone(result)):
            self.add_note(f"Runs were not counted that also fail if their request is only delayed: {request.place}")
            return
        counts = yield from self._classify_findings(result)
        has_passed = counts and _count_outcome(self._findings, result, trial.place, is_poll=is_poll or trial.follows_poll)
        never_retries = not options.retry and request.call and request.call.retries == 0
        if trial.fault in REPLY_FAULTS and request.has_effect and never_retries:
            remedy = "add --hashslot-explore-retry" if options.counts_errors else "pass retry=True to explore()"
            self.add_note(_NO_RETRIES.format(remedy=remedy))
        if options.retry and trial.fault is Fault.CLOSED and request.call is None and result.has_raised_injected_error:
            self.add_note(_NO_FORCED_RETRIES)
        if result.has_raised_injected_error and result.recording.ended_tasks:
            self.add_note(f"A run was not checked, because a task or thread ended: {result.recording.ended_tasks[0]}")
        if result.has_raised_injected_error and not options.counts_errors:
            self._note_missing_write(result)
        if has_passed and options.pairs and not trial.earlier and trial.fault not in LASTING_FAULTS:
            self._add_trials(self._get_remainder(result.recording), result.plan.injections, trial.place, is_poll)

    def _note_missing_write(self, result: RunResult) -> None:
        """Add the run `result` to the findings if it has made some of the block's usual writes, but not all."""
        if result.error is None or result.error.is_from_client:  # A test on the control port continues after that.
            return
        sent = RequestSequence(result.recording.requests, self._options.ignored)
        if missing := sent.find_missing_write(self._second):
            self._findings.half_done.append((result, missing))

    def _fails_by_delay_alone(self, result: RunResult) -> Generator[RunPlan, RunResult, bool]:
        """Return whether the whole test in `result` also fails if its request only waits as long as the fault has taken.

        That is tried if the test has other threads or processes, which it may order by sleeping.
        A late reply that the client retries is a lost reply with a delay, so it is compared with a lost reply instead.
        """
        recording = result.recording
        if not (self._options.counts_errors and len(result.plan.injections) == len(recording.fired) == 1):
            return False
        fired = recording.fired[0]
        if not (_has_failed(result) and has_wrong_result(result)) or _list_effects(self._baseline, result):
            return False
        if self._known.has(self._known.sources.identify_failure(result)):
            return False
        if fired.fault is Fault.LATE_REPLY:
            if fired.fault in self._options.named or not recording.is_absorbed:
                return False
            undelayed = yield RunPlan(self._name, (replace(result.plan.injections[0], fault=Fault.LOST_REPLY),))
            return undelayed.has_fired and undelayed.error is None
        is_concurrent = any(not each.call or each.call.origin.thread_id != self._thread_id for each in recording.requests)
        if not is_concurrent or fired.held_s < _NOTICEABLE_DELAY_S:
            return False
        delayed = replace(result.plan.injections[0], only_delay_s=2 * fired.held_s)  # The client's retry takes time too.
        return (yield RunPlan(self._name, (delayed,))).error is not None

    def _report_limit(self) -> None:
        """Note in the findings how many runs `max_runs` has left out, replacing any previous such note."""
        if self._limit_gap:
            self._findings.gaps.remove(self._limit_gap)
        self._limit_gap = (
            f"The limit of {format_count(self._options.max_runs, 'run')} "
            f"left out {-self._runs_left} more. Raise {self._options.name_option('max_runs')}, or explore a smaller block."
        )
        self._findings.gaps.append(self._limit_gap)

    def _classify_findings(self, result: RunResult) -> Generator[RunPlan, RunResult, bool]:
        """Classify the warnings and the failure of the run `result` as accepted, unstable or new, and record them.

        Yields the plans of the runs that are needed to reproduce them. Returns whether the caller should still count the
        run: True if it has not failed, or if its failure has been reproduced and is not accepted.
        """
        findings = self._findings
        known = self._known
        effects = [(known.sources.identify_effect(effect), effect) for effect in _list_effects(self._baseline, result)]
        warnings = {identity for identity, _ in effects}
        failure = known.sources.identify_failure(result)
        everything = warnings if failure is None else warnings | {failure}
        # A wrong result that follows from a warning, such as a double write, is the same finding as that warning.
        is_explained = bool(warnings) and has_wrong_result(result)
        is_accepted = failure in known.accepted or (is_explained and all(each in known.accepted for each in warnings))
        if doubtful := {each for each in (warnings if is_accepted else everything) if not known.has(each)}:
            known.confirmed |= yield from self._confirm(result, doubtful)
        self._record_effects(effects)
        shown = warnings if is_explained and all(map(known.has, warnings)) else everything
        findings.identities.update(each for each in shown if known.has(each) or known.accepts_all)
        if not _has_failed(result):
            return True
        if is_accepted:
            findings.accepted += 1
            return False
        return (yield from self._classify_failure(result, failure))

    def _record_effects(self, effects: Iterable[tuple[FindingId, SideEffect]]) -> None:
        """Record each of `effects` as unstable if it has not been reproduced, or else as a warning unless it is accepted."""
        for identity, effect in effects:
            if not self._known.has(identity):
                self._findings.add_unstable(None, [effect])
            elif identity not in self._known.accepted:
                _add_warnings(self._findings, [effect])

    def _classify_failure(self, result: RunResult, failure: FindingId | None) -> Generator[RunPlan, RunResult, bool]:
        """Return whether the `failure` of the run `result` has been reproduced. Otherwise record the run as unstable."""
        findings = self._findings
        if failure is None:  # The test has failed before its fault, perhaps on state that an earlier run has left.
            yield from run_without_faults(findings)
        is_reproduced = self._known.has(failure)
        if not is_reproduced and (failure is not None or None not in findings.failures):
            findings.add_unstable(result)
        return is_reproduced

    def _confirm(self, result: RunResult, doubtful: set[FindingId]) -> Generator[RunPlan, RunResult, set[FindingId]]:
        """Repeat the run `result`, and return the findings among `doubtful` that appear in every repeat.

        Yields the plans to run. A run without faults precedes each repeat. If such a run fails, no finding is confirmed.
        """
        findings = self._findings
        sources = self._known.sources
        runs = [result]
        while doubtful and len(runs) <= _count_required_repeats(runs, is_unstable=findings.unstable is not None):
            usual = yield from run_without_faults(findings)
            if usual.error is not None:
                return set()
            repeat = yield result.plan
            runs.append(repeat)
            baseline = Baseline(usual.blocks[self._name]) if self._name in usual.blocks else self._baseline
            doubtful &= {sources.identify_failure(repeat), *map(sources.identify_effect, _list_effects(baseline, repeat))}
        return doubtful

    def _run_fault(
        self, sequence: RequestSequence, earlier: tuple[Injection, ...], request: Request, fault: Fault
    ) -> Generator[RunPlan, RunResult, tuple[RunResult, bool]]:
        """Yield a test run that injects `fault` at `request`. Return (its result, whether timing can make it miss).

        A key's name may change although it was the same in two runs, for example if it contains the current minute. If the
        run has the same commands without that key, it is repeated with the request identified by its command alone.
        """
        at, is_poll = sequence.locate(request, self._patterns.choose(request.arrived.key), fault in REPLY_FAULTS)
        result = yield RunPlan(self._name, (*earlier, self._build_injection(fault, at)))
        if not (result.has_fired or result.error or result.recording.waited_s) and at.pattern != b"*":
            actual = self._get_remainder(result.recording)
            if actual.count_commands() == sequence.count_commands() and not actual.keys <= sequence.keys:
                at, _ = sequence.locate(request, b"*", fault in REPLY_FAULTS)
                result = yield RunPlan(self._name, (*earlier, self._build_injection(fault, at)))
        return result, is_poll

    def _list_faults(self, request: Request) -> Iterator[Fault]:
        """Yield the selected faults that apply to `request`."""
        for fault in self._options.faults:
            if fault in self._impossible or (fault in WRITE_FAULTS and not request.has_effect):
                continue
            if fault is Fault.SLOT_MOVE and request.arrived.key is None:
                continue
            if fault is Fault.LATE_REPLY and request.arrived.command.endswith("subscribe"):  # A subscriber does not wait.
                continue
            if fault in UNAVOIDABLE_FAULTS and fault not in (*self._options.named, *self._options.unavoidable_faults):
                continue
            if omission := self._explain_omission(fault, request):
                self.add_note(omission)
            else:
                yield fault

    def _explain_omission(self, fault: Fault, request: Request) -> str:
        """Return a note on why `fault` will not be injected at `request` although it could be, or "" if there is no reason.

        By default, "downtime" is skipped for other threads' requests. It would end a worker thread with an error that never
        reaches the test, which would then fail by waiting for that thread.
        """
        if fault is Fault.LATE_REPLY and self.get_timeout(request) == inf:
            return (
                "late-reply was not tried for a client without a timeout. "
                f"If the code has its own, pass that as {self._options.name_option('timeout')}."
            )
        if fault is Fault.TIMED_OUT_REQUEST and not _may_time_out(request):
            return "timed-out-request was tried only for redis-py and valkey-py clients with a socket_timeout."
        if fault in FAILED_CALL_FAULTS and request.call is not None and request.call.is_in_destructor:
            return "Requests from __del__ were not made to fail for good, because a destructor cannot pass an error on."
        if fault is not Fault.DOWNTIME or fault in self._options.named:
            return ""
        if not self._options.knows_errors:
            return (
                "downtime was not tried, so a swallowed error or a lost TTL can go unnoticed. To try it, "
                "add ALSO downtime to EXPLORE START, and report the client's errors with EXPLORE ERROR."
            )
        if request.call is not None and request.call.origin.thread_id != self._thread_id:
            return "downtime was not tried at the requests of other threads. To fail those, name failed-request in `also`."
        return ""

    def get_timeout(self, request: Request) -> float | None:
        """Return the timeout in seconds of the client that sent `request`: infinite for none, and None if unknown.

        The exploration's `timeout` option takes precedence.
        """
        return self._options.timeout_s or (request.call.timeout_s if request.call else None)

    def is_retried(self, request: Request) -> bool:
        """Return whether the client of `request` is known to repeat it after a connection error."""
        return request.call is not None and (self._options.retry or bool(request.call.retries))

    def add_note(self, text: str) -> None:
        """Add the note `text` to the exploration's findings, unless they already have it."""
        if text not in self._findings.notes:
            self._findings.notes.append(text)


def _may_time_out(request: Request) -> bool:
    """Return whether the client of `request` is in this process, and has a timeout of its own."""
    return request.call is not None and request.call.timeout_s not in (None, inf)


def _describe_difference(first: Counter[str], second: Counter[str]) -> str:
    """Describe the commands whose counts differ between two test runs, as in "2 and 3 GET", or return ""."""
    names = sorted(name for name in first | second if first[name] != second[name])
    return ", ".join(f"{first[name]} and {second[name]} {name.upper().replace('|', ' ')}" for name in names)
