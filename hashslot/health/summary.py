"""Puts the verdict on a local cluster or server into one line, for `hashslot up` and `hashslot status`. No I/O."""

from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from hashslot.client.replies import MISSING_PASSWORD
from hashslot.health.checks import AOF_ERROR, SHORT_UNDO_WINDOW, Problem, find_problems
from hashslot.health.discarded import DiscardedListing
from hashslot.health.observed import ObservedCluster, ObservedNode, merge_observed_nodes
from hashslot.health.readiness import TLS_REFUSAL, explain_not_ready, explain_not_serving
from hashslot.health.remedies import Remedy
from hashslot.health.verdict import Health, judge_cluster

_KINDS_NAMED = (
    "fenced",
    "waiting",
    "not-serving",
    "no-directory",
    "aof-error",
    "writes-refused",
    "outsider",
    "discarded",
    "lost-writes",
)
_NO_SETS = DiscardedListing((), {})


class HealthSummary(Struct, frozen=True):
    """The verdict on a local cluster or server."""

    health: str
    """A value of `Health`, or "unknown" if the nodes cannot be queried."""
    reason: str
    """Why it is not healthy, or "" if it is."""
    remedies: Sequence[Remedy] = ()
    removed: Sequence[tuple[str, int]] = ()
    """The addresses of the queried nodes that have left the cluster."""
    warnings: Sequence[str] = ()
    """What a user should know although the cluster is healthy."""


def summarize_health(
    nodes: Sequence[ObservedNode], discarded: DiscardedListing = _NO_SETS, problems: Sequence[Problem] = ()
) -> HealthSummary:
    """Judge a cluster by those of its `nodes` that were queried. Any other member counts as missing.

    `problems` are those that the nodes' state does not show.
    """
    refusing = [node for node in nodes if node.refusal]
    if not all(node.refusal.startswith(TLS_REFUSAL) for node in refusing):
        return HealthSummary("unknown", MISSING_PASSWORD)
    observed = merge_observed_nodes(nodes)
    if observed.members:
        verdict = judge_cluster(observed, [*find_problems(observed), *problems], discarded)
        ports = {member.host.port for member in observed.members.values()}
        removed = [node.host for node in nodes if node.host.port not in ports]
        warnings = [problem.text for problem in verdict.problems if problem.kind == SHORT_UNDO_WINDOW]
        summary = HealthSummary(
            verdict.health, _explain_causes(observed, verdict.causes), verdict.remedies, removed, warnings
        )
    else:
        summary = _summarize_without_cluster(nodes)
    reasons = [summary.reason, *map(explain_not_serving, refusing[:1])]
    return replace(summary, reason="; ".join(filter(None, reasons)))


def _explain_causes(observed: ObservedCluster, causes: Sequence[Problem]) -> str:
    """Return one line that explains why the cluster is unhealthy, given the problems in `causes`; "" if there are none.

    Missing members, waiting shards and lost data are always named. Other problems usually follow from those.
    """
    silent = sorted(member.name for member in observed.members.values() if not member.is_reachable)
    reasons = [f"no answer from {', '.join(silent)}"] if silent else []
    first_by_kind = {problem.kind: problem for problem in reversed(causes)}
    reasons += [first_by_kind[kind].text for kind in _KINDS_NAMED if kind in first_by_kind]
    return "; ".join(reasons or [problem.text for problem in causes[:1]])


def _summarize_without_cluster(nodes: Sequence[ObservedNode]) -> HealthSummary:
    """Return the summary for a standalone server, or for a cluster in which no node answers."""
    if silent := [node.name for node in nodes if not node.is_reachable]:
        return HealthSummary(Health.DOWN, f"no answer from {', '.join(silent)}")
    for node in nodes:
        if reason := explain_not_serving(node):
            return HealthSummary(Health.DOWN, reason)
        if reason := f"{node.name} {AOF_ERROR}" if node.has_aof_error else explain_not_ready(node):
            return HealthSummary(Health.DEGRADED, reason)
    return HealthSummary(Health.HEALTHY, "")
