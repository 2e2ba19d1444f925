"""Checks the recording of a suite as `hashslot plan` checks a log, and lists the problems by cause. No I/O."""

import re
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from hashslot.formats.quantities import format_count
from hashslot.formats.tag_rules import TagRules
from hashslot.node.settings.target import Target
from hashslot.plan.analysis import build_report
from hashslot.plan.operations import LoggedOperation
from hashslot.plan.options import DEFAULT_SHARDS
from hashslot.plan.problems import BROADCAST, DATABASE, KINDS, SINGLE_NODE, find_database
from hashslot.plan.records import SCRIPT_CLIENT, LoggedRequest
from hashslot.plan.reports import wording
from hashslot.plan.reports.report import PlanReport, TagProposal
from hashslot.plan.reports.text_report import format_doubts, format_proposals, format_title
from hashslot.plan.tagging.candidates import PREFIX_ALL_KEYS
from hashslot.plan.totals.groups import describe_operation, format_command
from hashslot.plan.totals.workload import WorkloadTotals
from hashslot.testing.exploration.attribution.call_sites import LIBRARY_SEPARATOR
from hashslot.testing.suite_plan.recording import Recording, read_batches
from hashslot.testing.suite_plan.short_batches import ShortBatches

_MAX_CAUSES = 10
_MAX_TESTS = 3
_MAX_TAGS = 3
_SEPARATOR = re.compile(r"[:/|#.]")
_UNKNOWN_SITE = "an unknown line: a handshake, another process, or a client other than redis-py and valkey-py"


@dataclass(slots=True)
class _Cause:
    """The operations that one change would fix: an example for each source line, and their number in each test."""

    examples: dict[str, str] = field(default_factory=dict)
    tests: Counter[str] = field(default_factory=Counter)
    databases: set[int] = field(default_factory=set)

    def format_lines(self, *, is_verbose: bool) -> Iterator[str]:
        """Yield the report lines for this problem: its count, an example, and the source lines and tests that cause it."""
        sites = sorted(self.examples, key=lambda site: (not site, site))
        yield f"  {self.tests.total():>9,}  {self.examples[sites[0]]}"
        if len(self.databases) > 1:
            yield f"{'':13}in databases {', '.join(map(str, sorted(self.databases)))}"
        if is_verbose:
            yield from (f"{'':13}at {site or _UNKNOWN_SITE}" for site in sites)
        else:
            others = f", and {format_count(len(sites) - 1, 'more line')}" if sites[1:] else ""
            yield f"{'':13}at {sites[0] or _UNKNOWN_SITE}{others}"
        tests = sorted(self.tests)[: None if is_verbose or len(self.tests) <= _MAX_TESTS else 1]
        yield from (f"{'':13}in {test}" for test in tests)
        if hidden := len(self.tests) - len(tests):
            yield f"{'':13}in {format_count(hidden, 'more test')}, which -v lists"


class SuiteSummary:
    """The plan for one pytest session."""

    def __init__(
        self, recordings: Iterable[Recording], doubts: Sequence[str], accept: Sequence[str], target: Target | None
    ) -> None:
        """Analyze the commands in `recordings` for problems that they would have on a cluster, or on `target`.

        `doubts` are warnings about what was not recorded. `accept` lists the problems that the user has accepted.
        """
        self._origins: list[tuple[str, str]] = []
        """Tests and source lines. The `line` of a request is an index here."""
        self._causes: dict[str, dict[tuple[str, str], _Cause]] = {kind: {} for kind in KINDS}
        """By kind, and then by the result of `_identify_cause`."""
        workload = WorkloadTotals(TagRules(), on_problem=self._add_problem, accept=accept, target=target)
        self._short_batches = ShortBatches(workload.accepted)
        for is_cluster, batches in recordings:
            workload.add_records(self._read_requests(batches, is_cluster), "pytest", ran_on_cluster=is_cluster)
        doubts = [*doubts, *self._short_batches.list_doubts()]
        self._report = build_report(workload, [], DEFAULT_SHARDS, doubts) if workload.requests else None

    def _read_requests(self, batches: list[bytes], is_cluster: bool) -> Iterator[LoggedRequest]:
        """Decode the recorded `batches` and yield their requests, noting the test and source line that sent each."""
        for test, site, command in read_batches(batches):
            if self._origins[-1:] != [(test, site)]:
                self._origins.append((test, sys.intern(site)))
            if command.client is not None and not is_cluster:  # A cluster client splits its batches by slot.
                self._short_batches.add(command.args, site)
            client = SCRIPT_CLIENT if command.client is None else command.client.encode()
            yield LoggedRequest(len(self._origins) - 1, None, command.database, client, command.args)

    def _add_problem(self, kind: str, operation: LoggedOperation, culprit: LoggedOperation) -> None:
        """Record a problem of `kind` for the test and the source line that sent `operation`.

        `culprit` is the command within `operation` that has the problem. A transaction is attributed to the source line of
        its first command.
        """
        origins = [self._origins[command.request.line] for command in operation.flatten()]
        test, site = next((origin for origin in origins if origin[1]), origins[0])
        cause = self._causes[kind].setdefault(_identify_cause(kind, culprit, site), _Cause())
        if site not in cause.examples:
            cause.examples[site] = describe_operation(operation)
        cause.tests[test] += 1
        if kind == DATABASE:
            cause.databases.add(find_database(culprit))

    def passes_check(self, *, strict: bool) -> bool:
        """Return whether the suite has recorded keys, has no problem and, if `strict`, leaves no doubt."""
        report = self._report
        return report is not None and report.verdict != "unknown" and report.passes_check(strict=strict)

    def format_lines(self, *, is_verbose: bool) -> Iterator[str]:
        """Yield the verdict, the problems with their source lines and tests, and the fixes."""
        report = self._report
        if report is None or report.verdict == "unknown":
            yield "Will it run on a cluster? Unknown: no key was recorded on a standalone fixture, such as redis_node."
            return
        yield f"Will it run on a cluster? {wording.state_verdict(report)}"
        for kind, by_name in self._causes.items():
            causes = [by_name[name] for name in sorted(by_name, key=lambda name: (-by_name[name].tests.total(), name))]
            if causes:
                yield f"  {format_title(kind)}"
            for cause in causes[: None if is_verbose else _MAX_CAUSES]:
                yield from cause.format_lines(is_verbose=is_verbose)
            if not is_verbose and (others := causes[_MAX_CAUSES:]):
                count = sum(cause.tests.total() for cause in others)
                yield f"  {count:>9,}  at {format_count(len(others), 'more line')}, which -v lists"
        yield from format_doubts(report)
        if report.problems:
            yield from ("", "What would fix it?", *_format_fixes(report, is_verbose=is_verbose))


def _identify_cause(kind: str, culprit: LoggedOperation, site: str) -> tuple[str, str]:
    """Return a key that is equal for problems of `kind` that one change would fix.

    `culprit` is the command with the problem, and `site` is the source line that sent it.
    """
    if kind == DATABASE and find_database(culprit):
        return "", ""
    return "" if kind in (BROADCAST, SINGLE_NODE) else site.rpartition(LIBRARY_SEPARATOR)[2], format_command(culprit)


def _format_fixes(report: PlanReport, *, is_verbose: bool) -> Iterator[str]:
    """Yield the report lines that suggest fixes: code changes first, and then hash tags for the keys.

    Tags come last because tests often choose their own keys. Tags that seem to fit only the tests' own keys are shown only
    if `is_verbose`.
    """
    yield from (f"  {change}" for change in wording.list_code_changes(report))
    proposals = [each for each in report.proposals if is_verbose or not _fits_only_tests(each)]
    if proposals:
        yield "  If the application chooses these keys, and not the tests, it can rename them:"
        yield from format_proposals(report, proposals, lambda tags: f"hash tags {' '.join(tags)}")
    if hidden := len(report.proposals) - len(proposals):
        yield f"  -v lists {format_count(hidden, 'proposal')} whose hash tags may fit only the tests' own keys."
    yield "  To accept a known problem, pass --hashslot-plan-accept KIND[:COMMAND[:KEYS]]."


def _fits_only_tests(proposal: TagProposal) -> bool:
    """Return whether the hash tags in `proposal` look specific to the tests' keys, and may not suit production.

    The signs are that there are many tags, that each tag matches only one key, or that a tagged key has no separator.
    """
    renamed = [matches for matches in proposal.matches if matches.tag != PREFIX_ALL_KEYS]
    has_bare_name = any(not _SEPARATOR.search(matches.before) for matches in renamed)
    return len(proposal.tags) > _MAX_TAGS or has_bare_name or {matches.keys for matches in renamed} == {1}
