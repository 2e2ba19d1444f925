"""The result of `hashslot plan`. Its fields are those of `--json`, and keys in it are printable text. No I/O.

The entries of its lists are dataclasses, because `pandas.DataFrame` turns those into rows.
"""

import json
from dataclasses import dataclass
from typing import Literal

from msgspec import Struct, field, to_builtins

from hashslot.placement.move_list import MoveList

Verdict = Literal["yes", "no", "uncertain", "unknown"]


@dataclass(slots=True)
class SourceSummary:
    """A source's `name` and detected `format`, and `notes` on what was left out or estimated."""

    name: str
    format: str
    notes: list[str]


@dataclass(slots=True)
class ClusterProblem:
    """`count` operations with the same `kind` of problem, `command` and key `patterns`. A transaction or script is one.

    `example` is the first of them, on `line` of `source`. For stored keys, `command` is "" and `line` is 0.
    `database` is the selected database, if the problem is that it is not 0.
    """

    kind: str
    count: int
    command: str
    patterns: list[str]
    example: str
    source: str
    line: int
    database: int = 0


@dataclass(slots=True)
class AcceptedCount:
    """The `count` of the problems that a `rule` of `--accept` has matched."""

    rule: str
    count: int


@dataclass(slots=True)
class TagMatches:
    """The number of `keys` that follow a `tag`, and one of them `before` and `after` it is renamed."""

    tag: str
    keys: int
    before: str
    after: str
    is_estimate: bool


@dataclass(slots=True)
class RemainingGroup:
    """The `count` operations of a `ClusterProblem` that a proposal does not fix, and what to do about them.

    If `separate` has key patterns, the operations would work with the proposal once they no longer use those keys.
    """

    kind: str
    count: int
    command: str
    patterns: list[str]
    remedy: str
    separate: list[str]


@dataclass(slots=True)
class TagProposal:
    """Hash `tags`, how many operations they fix, and the `busiest_to_mean` of each layout with them.

    If it `is_estimate`, `fixes` and `remaining` come from a sample of the operations.
    """

    tags: list[str]
    fixes: int
    busiest_to_mean: list[float]
    busiest_slot_share: float
    matches: list[TagMatches]
    remaining: list[RemainingGroup]
    is_estimate: bool


@dataclass(slots=True)
class ShardLoad:
    """The totals of some `slots`. `bytes` are the arguments of the `requests`, and `memory` is in bytes."""

    slots: int
    requests: int
    bytes: int
    keys: int
    memory: int


@dataclass(slots=True)
class BalancedLayout:
    """The placement after balancing, and what has `moved` to get there from the cluster as it is, or from even ranges.

    `moves` lists those slots. If there is a `problem`, such as a limit on memory that cannot be met, it is None, and the
    placement is unchanged.
    """

    busiest_to_mean: float
    per_shard: list[ShardLoad]
    moved: ShardLoad
    moves: MoveList | None
    problem: str


@dataclass(slots=True)
class ShardLayout:
    """A number of `shards`, whose names or addresses are `nodes`. `fullest_to_mean` compares their memory.

    `moved` is what a rebalance moves to get here from the cluster as it is or, if that is unknown, from the layout before.
    """

    shards: int
    busiest_to_mean: float
    per_shard: list[ShardLoad]
    moved: ShardLoad | None
    balanced: BalancedLayout
    nodes: list[str]
    fullest_to_mean: float


@dataclass(slots=True)
class HotSpot:
    """A key or a hash tag. The `requests` of a key include all those of a transaction that uses it."""

    name: str
    slot: int
    requests: int
    keys: int
    memory: int


@dataclass(slots=True)
class ShardLimit:
    """The `slot` with the largest `share` of a `metric`. It cannot be split, so more than `shards` shards do not help.

    `cause` is the key or the hash tag that makes up most of it, or "".
    """

    metric: str
    slot: int
    share: float
    cause: str
    shards: int


class PlanReport(Struct):
    """Whether a workload runs on a cluster, which hash tags would fix it, and how it spreads over shards.

    Attributes:
        sources: A summary of each source.
        duration_s: The time that the requests span.
        distinct_keys: The number of different keys. `memory` is their size in bytes.
        problems: The operations that a cluster would refuse or answer differently.
        layouts: The load of each shard, for each number of shards with equal numbers of slots.
        current: The same for the cluster as it is, or None if no source names the slots' owners.
        blind_spots: What the sources cannot see. `partial` names the metrics of which they miss a large part.
        hot_keys: The busiest keys. `hot_tags` has the busiest hash tags, and `large_keys` and `large_tags` the largest.
        tag_matches: What each of `tags` has matched.
        hides_keys: Whether placeholders stand for the names of keys.
        requests: The requests that clients sent. MULTI and EXEC count, and the commands that a script runs do not.
        checked_requests: The part of them that was checked for problems. A key list has no commands.
        estimated: The names of the fields that are estimates, because there were too many keys to count.
        runs_on_cluster: Whether there are no `problems`.
        verdict: "no" if a problem is certain, "unknown" without requests for keys, "uncertain" with `doubts`, else "yes".
        doubts: Why problems may be missing or false. `caveats` are the limits that any recording has.
        proposals: The first fixes every operation that a renaming can fix.
        warnings: Like problems, but they do not keep the workload from running.
        accepted: The rules for known problems. What they match is in neither `problems` nor `warnings`.
        tags: The hash tags that were assumed. `untagged_busiest_to_mean` has each layout's balance without them.
        metric: What `busiest_to_mean` compares: "requests", or else the first of "memory", "bytes" and "keys" that is known.
        limits: The limit that `metric` sets, and that of the memory too if it is known.
    """

    sources: list[SourceSummary]
    requests: int
    checked_requests: int
    duration_s: float
    distinct_keys: int
    memory: int
    estimated: list[str]
    runs_on_cluster: bool
    problems: list[ClusterProblem]
    warnings: list[ClusterProblem]
    tags: list[str]
    untagged_busiest_to_mean: list[float]
    proposals: list[TagProposal]
    metric: str
    layouts: list[ShardLayout]
    hot_keys: list[HotSpot]
    hot_tags: list[HotSpot]
    large_keys: list[HotSpot]
    limits: list[ShardLimit]
    verdict: Verdict
    doubts: list[str]
    caveats: list[str]
    tag_matches: list[TagMatches]
    hides_keys: bool = False
    accepted: list[AcceptedCount] = field(default_factory=list)
    current: ShardLayout | None = None
    large_tags: list[HotSpot] = field(default_factory=list)
    blind_spots: list[str] = field(default_factory=list)
    partial: list[str] = field(default_factory=list)

    def passes_check(self, *, strict: bool = True) -> bool:
        """Return whether `--check` passes, which needs the verdict "yes". Unless `strict`, only a problem fails it."""
        return self.verdict == "yes" if strict else self.runs_on_cluster

    def json(self) -> str:
        """Return the report as a JSON object."""
        return json.dumps(to_builtins(self), indent=2)

    def text(self) -> str:
        """Return the short report that the command prints."""
        from hashslot.plan.reports.text_report import format_text

        return format_text(self)

    def html(self) -> str:
        """Return the full report as one self-contained web page."""
        from hashslot.plan.reports.html_report import format_html

        return format_html(self)

    def _repr_html_(self) -> str:
        """Return the HTML report for Jupyter, inside an iframe so that its styles do not affect the notebook."""
        from html import escape

        return f'<iframe title="hashslot plan" srcdoc="{escape(self.html())}" width="100%" height="720"></iframe>'
