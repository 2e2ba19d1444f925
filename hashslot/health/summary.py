"""Puts the verdict on a local cluster or server into one line, for `hashslot up` and `hashslot status`. No I/O."""

from collections.abc import Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from hashslot.formats.host_port import HostPort
from hashslot.health.checks import AOF_ERROR, SHORT_UNDO_WINDOW, Problem, find_problems
from hashslot.health.discarded import DiscardedListing
from hashslot.health.node_status import TLS_REFUSAL, StatusFields, explain_not_ready, explain_not_serving
from hashslot.health.observed import (
    ObservedCluster,
    build_observed_node,
    has_aof_error,
    merge_observed_nodes,
    parse_nodes_reply,
)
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
    statuses: Mapping[tuple[str, int], StatusFields],
    discarded: DiscardedListing = _NO_SETS,
    problems: Sequence[Problem] = (),
) -> HealthSummary:
    """Judge a cluster by its nodes' `statuses`, which are by address. A member without a status counts as missing.

    `problems` are those that the statuses do not show.
    """
    untrusted = [address for address, status in statuses.items() if status.get("refusal", "").startswith(TLS_REFUSAL)]
    if untrusted:
        summary = summarize_health({**statuses, **{address: {} for address in untrusted}}, discarded, problems)
        cause = explain_not_serving(str(HostPort(*untrusted[0])), statuses[untrusted[0]])
        return replace(summary, reason="; ".join(filter(None, (summary.reason, cause))))
    if any("refusal" in status for status in statuses.values()):
        return HealthSummary("unknown", "it needs a login. Give it with --user and -a, or in HASHSLOT_AUTH")
    if not any(status.get("nodes") for status in statuses.values()):
        return _summarize_without_cluster({str(HostPort(*address)): status for address, status in statuses.items()})
    observed = build_observed_cluster(statuses)
    verdict = judge_cluster(observed, [*find_problems(observed), *problems], discarded)
    ports = {member.host.port for member in observed.members.values()}
    removed = [(host, port) for host, port in statuses if port not in ports]
    warnings = [problem.text for problem in verdict.problems if problem.kind == SHORT_UNDO_WINDOW]
    return HealthSummary(verdict.health, _explain_causes(observed, verdict.causes), verdict.remedies, removed, warnings)


def build_observed_cluster(statuses: Mapping[tuple[str, int], StatusFields]) -> ObservedCluster:
    """Build an `ObservedCluster` from the nodes' `statuses`, which are keyed by address."""
    answering = [
        build_observed_node(HostPort(*address), parse_nodes_reply(status["nodes"]), status)
        for address, status in statuses.items()
        if status.get("nodes")
    ]
    return merge_observed_nodes(answering)


def _explain_causes(observed: ObservedCluster, causes: Sequence[Problem]) -> str:
    """Return one line that explains why the cluster is unhealthy, given the problems in `causes`; "" if there are none.

    Missing members, waiting shards and lost data are always named. Other problems usually follow from those.
    """
    silent = sorted(member.name for member in observed.members.values() if not member.is_reachable)
    reasons = [f"no answer from {', '.join(silent)}"] if silent else []
    first_by_kind = {problem.kind: problem for problem in reversed(causes)}
    reasons += [first_by_kind[kind].text for kind in _KINDS_NAMED if kind in first_by_kind]
    return "; ".join(reasons or [problem.text for problem in causes[:1]])


def _summarize_without_cluster(statuses: Mapping[str, StatusFields]) -> HealthSummary:
    """Return the summary for a standalone server, or for a cluster in which no node answers."""
    if silent := [name for name, status in statuses.items() if not status]:
        return HealthSummary(Health.DOWN, f"no answer from {', '.join(silent)}")
    for name, status in statuses.items():
        if reason := explain_not_serving(name, status):
            return HealthSummary(Health.DOWN, reason)
        if reason := f"{name} {AOF_ERROR}" if has_aof_error(status) else explain_not_ready(name, status):
            return HealthSummary(Health.DEGRADED, reason)
    return HealthSummary(Health.HEALTHY, "")
