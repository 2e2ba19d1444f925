"""Checks the recording of a suite as `hashslot plan` checks a log, and lists the problems by source line. No I/O."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from hashslot.plan import wording
from hashslot.plan.analysis import build_report
from hashslot.plan.groups import describe_operation
from hashslot.plan.operations import LoggedOperation
from hashslot.plan.options import DEFAULT_SHARDS
from hashslot.plan.problems import KINDS
from hashslot.plan.records import SCRIPT_CLIENT, LoggedRequest
from hashslot.plan.tags import TagRules
from hashslot.plan.text_report import format_doubts, format_fixes
from hashslot.plan.workload import WorkloadTotals
from hashslot.testing.planning.recording import read_batches

_MAX_TESTS = 5
_UNKNOWN_SITE = "an unknown line: a handshake, another process, or a client other than redis-py and valkey-py"


@dataclass(slots=True)
class _ProblemSite:
    """The operations of one source line that have the same problem: the first of them, and their number in each test."""

    example: str
    tests: Counter[str] = field(default_factory=Counter)


class SuiteSummary:
    """The plan for one pytest session."""

    def __init__(self, recordings: Iterable[list[bytes]], doubts: Sequence[str]) -> None:
        """Check the `recordings` of `SuiteRecorder`. `doubts` say what they lack."""
        self._origins: list[tuple[str, str]] = []
        """Tests and source lines. The `line` of a request is an index here."""
        self._problems: dict[str, dict[tuple[str, str], _ProblemSite]] = {kind: {} for kind in KINDS}
        """By kind, and then by source line and command."""
        workload = WorkloadTotals(TagRules(), on_problem=self._add_problem)
        for batches in recordings:
            workload.add_records(self._read_requests(batches), "pytest")
        self._report = build_report(workload, [], DEFAULT_SHARDS, doubts) if workload.requests else None

    def _read_requests(self, batches: list[bytes]) -> Iterator[LoggedRequest]:
        """Yield the requests in `batches`, and remember their origins."""
        for test, site, command in read_batches(batches):
            if self._origins[-1:] != [(test, site)]:
                self._origins.append((test, sys.intern(site)))
            client = SCRIPT_CLIENT if command.client is None else command.client.encode()
            yield LoggedRequest(len(self._origins) - 1, None, command.database, client, command.args)

    def _add_problem(self, kind: str, operation: LoggedOperation) -> None:
        """Count `operation` for its source line. That of a transaction is the line of its first command."""
        origins = [self._origins[command.request.line] for command in operation.flatten()]
        test, site = next((origin for origin in origins if origin[1]), origins[0])
        sites, name = self._problems[kind], (site, operation.name)
        if name not in sites:
            sites[name] = _ProblemSite(describe_operation(operation))
        sites[name].tests[test] += 1

    def passes_check(self, *, strict: bool) -> bool:
        """Return whether the suite passes, as for `hashslot plan --check` or `--strict`."""
        return not strict if self._report is None else self._report.passes_check(strict=strict)

    def format_lines(self, *, lists_all_tests: bool) -> Iterator[str]:
        """Yield the verdict, the problems with their source lines and tests, and the proposals."""
        report = self._report
        if report is None or report.verdict == "unknown":
            yield "Will it run on a cluster? Unknown: no key was recorded on a standalone fixture, such as redis_node."
            return
        yield f"Will it run on a cluster? {wording.state_verdict(report)}"
        for kind, sites in self._problems.items():
            if sites:
                yield f"  {KINDS[kind].title}:"
            for (site, _), problem in sorted(sites.items(), key=lambda entry: (-entry[1].tests.total(), entry[0])):
                yield f"  {problem.tests.total():>9,}  {problem.example}"
                yield f"{'':13}at {site or _UNKNOWN_SITE}"
                tests = sorted(problem.tests)[: None if lists_all_tests else _MAX_TESTS]
                yield from (f"{'':13}in {test}" for test in tests)
                if others := len(problem.tests) - len(tests):
                    yield f"{'':13}in {wording.format_count(others, 'more test')}, which -v lists"
        yield from format_doubts(report)
        if report.problems:
            yield from ("", "What would fix it?")
            yield from format_fixes(report, lambda tags: f"hash tags {' '.join(tags)}")
