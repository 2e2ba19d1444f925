"""Decide whether a cluster is healthy.

`up`, `status` and `cluster check` report the result of `judge_cluster`. `scale`, `restart`, `verify`, `experiment` and the
lab wait until `list_obstacles` finds nothing. The fixtures and containers need less, and use the predicates of
`readiness.py`. The image's health check judges only its own node, with `phases.py`.
"""

from collections.abc import Sequence
from enum import StrEnum

from msgspec import Struct

from hashslot.health.checks import Problem, Severity, find_problems, sort_problems
from hashslot.health.discarded import DiscardedListing, find_discard_problems
from hashslot.health.observed import ObservedCluster
from hashslot.health.remedies import Remedy, plan_remedies

_DEGRADING_WARNINGS = frozenset(("chained", "discarded", "link", "loading", "snapshot-error", "unconfirmed"))
"""The kinds of warnings that mean that a copy of some data is missing, or that a node may refuse requests."""


class Health(StrEnum):
    """The state of a cluster in one word."""

    HEALTHY = "healthy"
    DEGRADED = "degraded"
    DOWN = "down"
    """No node serves keys."""


class ClusterVerdict(Struct, frozen=True):
    """The health of a cluster, all its problems with the errors first, and the remedies with the best first."""

    health: Health
    problems: Sequence[Problem]
    remedies: Sequence[Remedy] = ()

    @property
    def causes(self) -> list[Problem]:
        """The problems that keep the cluster from being healthy."""
        return [problem for problem in self.problems if _degrades(problem)]


def judge_cluster(observed: ObservedCluster, problems: Sequence[Problem], discarded: DiscardedListing) -> ClusterVerdict:
    """Decide whether the `observed` cluster is healthy, degraded or down, and return that with all its problems.

    `problems` comes from `find_problems`. Problems are added for the dropped keys that `discarded` lists.
    """
    problems = sort_problems([*problems, *find_discard_problems(observed, discarded)])
    causes = list(filter(_degrades, problems))
    if not causes:
        return ClusterVerdict(Health.HEALTHY, problems)
    health = Health.DEGRADED if any(member.is_serving for member in observed.reachable_nodes) else Health.DOWN
    return ClusterVerdict(health, problems, plan_remedies(observed, causes))


def list_obstacles(observed: ObservedCluster) -> list[Problem]:
    """Return the problems that a tool waits out before it changes or disturbs the `observed` cluster.

    These are the causes of its verdict, except discarded data and a lack of memory or of replicas, which the tool may be
    about to repair.
    """
    causes = filter(_degrades, find_problems(observed))
    return [problem for problem in causes if problem.kind != "writes-refused" or not _lacks_capacity(observed, problem)]


def _degrades(problem: Problem) -> bool:
    """Return whether `problem` is serious enough that the cluster does not count as healthy."""
    return problem.severity is Severity.ERROR or problem.kind in _DEGRADING_WARNINGS


def _lacks_capacity(observed: ObservedCluster, refused_writes: Problem) -> bool:
    """Return whether the primary with `refused_writes` is full, or has too few replicas even after all have caught up."""
    primary = observed.members[refused_writes.nodes[0]]
    if primary.write_error == "NOREPLICAS":
        return all(replica.sync_state != "catching-up" for replica in observed.replicas_of(primary.id))
    return primary.write_error == "OOM"
