"""Describes the explorations of a whole pytest session, with each finding once. No I/O."""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import TypedDict

from hashslot.formats.quantities import format_count
from hashslot.testing.exploration.explorer import Findings
from hashslot.testing.exploration.faults import RunPlan
from hashslot.testing.exploration.findings.report import list_entries, list_omissions, summarize
from hashslot.testing.exploration.pytest_plugin.pytest_shortfall import RunTally

_GAPS_MAX = 2
_TESTS_MAX = 3


class ExplorationOutcome(TypedDict):
    """The exploration of one test, in values that pytest-xdist can pass on.

    Attributes:
        is_whole_body: Whether `--hashslot-explore` has made the block, and not the test itself.
        runs: The numbers of runs with faults: "passed", "raised", "unretried", "accepted" and "failed".
        entries: The fields of each `report.Entry`.
        identities: The lines that would accept its findings.
        statements: The `identities.Statement` of each of its requests.
        is_exhaustive: Whether all its runs have been performed, with stable results.
        tally: Its runs, or None if it has none outside the budget.
    """

    summary: str
    is_whole_body: bool
    is_incomplete: bool
    runs: dict[str, int]
    gaps: list[str]
    notes: list[str]
    entries: list[list[str]]
    has_failed: bool
    identities: list[str]
    statements: list[list[str]]
    is_exhaustive: bool
    tally: RunTally | None


def build_outcome(findings: Findings, format_replay: Callable[[RunPlan], str], *, is_whole_body: bool) -> ExplorationOutcome:
    """Convert the `findings` from exploring one test to a serializable record for pytest's terminal summary."""
    omissions = list_omissions(findings)
    return ExplorationOutcome(
        summary=summarize(findings),
        is_whole_body=is_whole_body,
        is_incomplete=bool(findings.gaps and not findings.has_failed),
        runs={
            "passed": findings.passed,
            "raised": findings.raised,
            "unretried": findings.unretried,
            "accepted": findings.accepted,
            "failed": findings.failed,
        },
        gaps=list(findings.gaps),
        notes=[line for line in omissions if line not in findings.gaps and not line.startswith("...")],
        entries=[list(entry) for entry in list_entries(findings, format_replay)],
        has_failed=findings.has_failed,
        identities=sorted(map(str, findings.identities)),
        statements=[],
        is_exhaustive=not (findings.gaps or findings.is_cut_short or findings.unstable or None in findings.failures),
        tally=None,
    )


def build_unexplored_outcome(reason: str) -> ExplorationOutcome:
    """Return the summary entry for a test that was not rerun with faults, with `reason` as its text."""
    return ExplorationOutcome(
        summary=reason,
        is_whole_body=False,
        is_incomplete=False,
        runs={},
        gaps=[],
        notes=[],
        entries=[],
        has_failed=False,
        identities=[],
        statements=[],
        is_exhaustive=False,
        tally=None,
    )


def format_summary(outcomes: Mapping[str, ExplorationOutcome], *, is_verbose: bool) -> Iterator[str]:
    """Yield the lines of pytest's summary of the fault exploration. `outcomes` has each test's result, by test ID.

    A test that calls `explore()` itself has its failures in its own report, so only its warnings appear here.
    """
    bodies = {test: outcome for test, outcome in outcomes.items() if outcome["is_whole_body"]}
    yield from _format_entries(outcomes, "unstable")
    yield from _format_entries(outcomes, "warning")
    yield from _format_entries(bodies, "failure")
    for test, outcome in outcomes.items():
        if test not in bodies or is_verbose:
            yield f"{test}: {outcome['summary']}"
            yield from (f"    {line}" for line in (*outcome["gaps"][:_GAPS_MAX], *outcome["notes"]))
            if len(outcome["gaps"]) > _GAPS_MAX:
                yield f"    ... and {len(outcome['gaps']) - _GAPS_MAX} more runs or requests are missing."
    if not is_verbose:
        yield from _format_omissions({test: outcome["gaps"][:1] for test, outcome in bodies.items()}, "Incomplete")
        yield from _format_omissions({test: outcome["notes"] for test, outcome in bodies.items()}, "Note")
    yield from _format_unchecked([outcome["runs"] for outcome in bodies.values()])
    if bodies:
        explored = sum(any(each["runs"].values()) for each in bodies.values())
        passed, raised, failed = (
            sum(each["runs"][name] for each in bodies.values()) for name in ("passed", "raised", "failed")
        )
        yield (
            f"Runs with faults in {format_count(explored, 'test')}: {passed} passed, {failed} failed, "
            f"and {raised} ended when the injected error reached the test."
        )
        if accepted := sum(each["runs"]["accepted"] for each in bodies.values()):
            yield f"{format_count(accepted, 'further run')} failed with an accepted finding."


def _format_unchecked(runs_by_test: Sequence[Mapping[str, int]]) -> Iterator[str]:
    """Yield a summary line that counts the tests whose every run with a fault was ended by the injected error.

    Such tests have checked nothing after a fault. If there are none, nothing is yielded.
    """
    checked = ("passed", "failed", "accepted")
    if unchecked := [runs for runs in runs_by_test if runs["raised"] and not any(runs[name] for name in checked)]:
        tests = format_count(len(unchecked), "test")
        line = f"{tests} reached no assertion after any fault, because the injected error ended each run."
        if any(runs["unretried"] for runs in unchecked):
            line += " To make the clients retry, add --hashslot-explore-retry."
        yield line


def _format_entries(outcomes: Mapping[str, ExplorationOutcome], kind: str) -> Iterator[str]:
    """Yield the summary's lines for each finding of `kind`, such as "warning", naming the tests that showed it.

    Findings that more tests have shown come first.
    """
    causes: dict[str, dict[str, tuple[str, str]]] = {}
    tests: dict[str, dict[str, None]] = {}
    for test, outcome in outcomes.items():
        for entry_kind, key, text, symptom, brief in outcome["entries"]:
            if entry_kind == kind:
                shown, _ = causes.setdefault(key, {}).setdefault(symptom, (text, brief))
                if "\nError: " not in shown and "\nError: " in text:
                    causes[key][symptom] = text, brief  # This warning also explains why tests have failed.
                tests.setdefault(key, {})[test] = None
    for key in sorted(causes, key=lambda key: -len(tests[key])):
        yield f"{kind.capitalize()} in {_list_tests(list(tests[key]))}"
        for position, (_, (text, brief)) in enumerate(sorted(causes[key].items())):
            yield from (brief if position else text).splitlines()
        yield ""


def _format_omissions(lines_by_test: Mapping[str, Sequence[str]], label: str) -> Iterator[str]:
    """Yield one line, starting with `label`, for each group of similar messages in `lines_by_test`.

    Messages are similar if they differ only in numbers, paths or the text after a colon. The line shows the first message
    and its test, and counts the other tests.
    """
    examples, tests = dict[str, str](), dict[str, dict[str, None]]()
    for test, lines in lines_by_test.items():
        for line in lines:
            kind = re.sub(r"\S*[\d/]\S*", "", line.partition(": ")[0])
            examples.setdefault(kind, line)
            tests.setdefault(kind, {})[test] = None
    for kind, example in examples.items():
        first, *others = tests[kind]
        yield f"{label}, in {first}{f' and {len(others)} more' if others else ''}: {example}"


def _list_tests(tests: Sequence[str]) -> str:
    """Format the first few test names in `tests` as a comma-separated list, followed by "and N more" if needed."""
    return ", ".join(tests[:_TESTS_MAX]) + (f" and {len(tests) - _TESTS_MAX} more" if len(tests) > _TESTS_MAX else "")
