"""Decide whether a workload runs on a cluster, and list what its sources cannot show. No I/O."""

from collections.abc import Iterator, Sequence

from hashslot.formats.quantities import format_count
from hashslot.node.settings.target import Target
from hashslot.plan.problems import BROADCAST, UNKNOWN_COMMAND
from hashslot.plan.reading.monitor_log import CLOSED_BY_SERVER
from hashslot.plan.reading.sources import AOF
from hashslot.plan.reports.report import ClusterProblem, SourceSummary, Verdict
from hashslot.plan.totals.workload import CheckCoverage


def decide_verdict(coverage: CheckCoverage, problems: Sequence[ClusterProblem], doubts: Sequence[str]) -> Verdict:
    """Decide whether the workload will run on a cluster.

    Returns "no" if it has definite `problems`, "unknown" if no request had keys, "uncertain" if the check has gaps
    (`doubts`), and otherwise "yes".
    """
    if sum(problem.count for problem in problems) > coverage.unix_problems:
        return "no"
    if not coverage.has_keys:
        return "unknown"
    return "uncertain" if doubts else "yes"


def list_doubts(
    coverage: CheckCoverage, sources: Sequence[SourceSummary], warnings: Sequence[ClusterProblem]
) -> Iterator[str]:
    """Yield a sentence for each gap in the recorded workload that could hide problems or produce false ones."""
    if coverage.unix_transactions:
        yield (
            "MONITOR shows all clients of a Unix socket as one, so their commands may be mixed in "
            f"{format_count(coverage.unix_transactions, 'transaction')}. "
            "Problems and tags may be wrong or missing there. Record over TCP."
        )
    if coverage.orphaned_commands:
        yield (
            f"Not checked: {format_count(coverage.orphaned_commands, 'command')} of scripts whose EVAL or FCALL is not in"
            " the log. Redis 7.0.5 does not log FCALL."
        )
    if unknown := sum(warning.count for warning in warnings if warning.kind == UNKNOWN_COMMAND):
        yield f"Not checked: the keys of {format_count(unknown, 'request')} whose command hashslot does not know."
    if coverage.formats == {AOF}:
        yield "Not checked: reads, WATCH and the declared keys of scripts, which an AOF lacks. Add a MONITOR log."
    if any(CLOSED_BY_SERVER in source.notes for source in sources):
        yield "Not checked: what ran after the server ended the recording. For a test suite, use `pytest --hashslot-plan`."


def list_caveats(coverage: CheckCoverage, warnings: Sequence[ClusterProblem], target: Target | None) -> Iterator[str]:
    """Yield the report's notes on what the compatibility check cannot prove, even from a complete recording."""
    if coverage.has_keys:
        yield "The application needs a cluster client, such as RedisCluster. Only the recorded requests were checked."
    if any((warning.kind, warning.command) == (BROADCAST, "SCAN") for warning in warnings):
        yield "With RedisCluster, scan_iter() works unchanged, but scan() returns a cursor for each primary."
    if coverage.has_scripts:
        yield "Scripts were checked for the keys that they used, and for the flag no-cluster if their code was recorded."
    if target is not None:
        yield f"The requests were checked against the listed restrictions of {target.name}, and not against the service."
        if coverage.formats:
            yield "Logs lack administrative commands such as CONFIG. `pytest --hashslot-plan` finds those too."
