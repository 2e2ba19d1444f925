"""Build the report of a workload from its totals."""

import math
import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from heapq import nlargest
from itertools import count
from operator import attrgetter

from hashslot.cluster.slots import hash_tag, key_slot
from hashslot.formats.tag_rules import TagRules
from hashslot.node.settings.target import Target
from hashslot.placement.slot_loads import KEYS, MEMORY, SlotLoads
from hashslot.plan.options import MAX_SHARDS, PlanError
from hashslot.plan.problems import KINDS
from hashslot.plan.reading.sources import WorkloadSource
from hashslot.plan.records import MAX_REPORTED_BYTES, format_key
from hashslot.plan.reports.report import (
    AcceptedCount,
    ClusterProblem,
    HotSpot,
    PlanReport,
    ShardLimit,
    SourceSummary,
)
from hashslot.plan.shard_layouts import ShardLayouts
from hashslot.plan.tagging.tag_effects import TagEffects
from hashslot.plan.tagging.tags import compile_tags
from hashslot.plan.totals.groups import OperationGroup
from hashslot.plan.totals.key_table import METRICS, KeyUsage, SlotTotals
from hashslot.plan.totals.workload import WorkloadTotals
from hashslot.plan.verdict import decide_verdict, list_caveats, list_doubts

_TOP_COUNT = 10
_PREFERRED_METRICS = ("requests", "memory", "bytes", "keys")
_ESTIMATED_FIELDS = ("distinct_keys", "hot_keys", "hot_tags", "large_tags")


def analyze_sources(
    sources: Sequence[WorkloadSource],
    shards: Sequence[int],
    tags: Sequence[str],
    accept: Sequence[str],
    target: Target | None = None,
    max_bytes: float | None = None,
) -> PlanReport:
    """Read `sources`, and return the report for each number of `shards`, as if keys had the hash `tags`.

    The problems that match the rules `accept` are only counted. Each request that `target` refuses is a problem too.
    Balancing leaves no shard with more than `max_bytes`.

    Raises: PlanError if a source cannot be read or understood, or an argument is invalid.
    """
    if not sources:
        raise PlanError("Give at least one source, such as a MONITOR log or HOST:PORT.")
    if not shards or not all(1 <= each <= MAX_SHARDS for each in shards):
        raise PlanError(f"Each number of shards must be between 1 and {MAX_SHARDS:,}.")
    workload = WorkloadTotals(compile_tags(tags), accept=accept, target=target)
    for source in sources:
        workload.add_source(source)
    return build_report(workload, list(map(summarize_source, sources)), list(dict.fromkeys(shards)), max_bytes=max_bytes)


def summarize_source(source: WorkloadSource) -> SourceSummary:
    """Return the name, format and notes of the input `source` for the report. It must have been read already."""
    return SourceSummary(_format_path(source.name), source.format, source.notes)


def _format_path(name: str) -> str:
    """Return the file name `name` as printable text."""
    return format_key(os.fsencode(name), 4096)


def build_report(
    workload: WorkloadTotals,
    sources: list[SourceSummary],
    shards: Sequence[int],
    doubts: Sequence[str] = (),
    max_bytes: float | None = None,
) -> PlanReport:
    """Analyze `workload` and return the `hashslot plan` report, comparing each of the shard counts in `shards`.

    `sources` describes its inputs, and `doubts` says what the caller knows to be missing from it.

    Raises: PlanError if the workload has neither requests nor keys.
    """
    table = workload.keys
    tags = workload.tags
    named = table.sum_slots()
    loads = workload.build_loads(named)
    metric = _choose_metric(workload, loads, sources)
    representatives = table.draw_representatives(named)
    layouts = ShardLayouts(loads, metric, shards, max_bytes)
    groups = workload.groups.finish()
    effects = TagEffects(workload, groups, representatives, layouts.slots, metric)
    blocking, warnings = _list_problems(groups)
    doubts = [*doubts, *list_doubts(workload.coverage, sources, warnings)]
    by_tag = _sum_by_tag((table.usage if table.is_exact else representatives).items(), tags)
    if not tags.rules:
        _extrapolate_tags(by_tag, named, loads)
    hot_keys = _find_top(table.usage, "uses", tags.rename)
    return PlanReport(
        sources=sources,
        requests=workload.requests,
        checked_requests=workload.checked,
        duration_s=round(workload.duration_s, 3),
        distinct_keys=round(sum(named[KEYS]) + sum(workload.unnamed[KEYS])),
        memory=round(sum(loads.get_costs(MEMORY))),
        estimated=_list_estimated_fields(workload),
        runs_on_cluster=not blocking,
        problems=blocking,
        warnings=warnings,
        tags=tags.rules,
        untagged_busiest_to_mean=effects.compute_balance(effects.place_keys([])[0]) if tags.rules else [],
        proposals=effects.list_proposals(),
        metric=metric,
        layouts=layouts.describe_sizes(),
        current=layouts.describe_current(),
        hot_keys=hot_keys,
        hot_tags=_find_top(by_tag, "uses" if metric == "requests" else "memory", lambda tag: tag),
        large_keys=_find_top(table.usage, "memory", tags.rename) if any(named["memory"]) else [],
        large_tags=_find_top(by_tag, MEMORY, lambda tag: tag),
        limits=[
            _find_limit(each, loads.costs[each], representatives, by_tag, tags, hot_keys)
            for each in dict.fromkeys((metric, "memory"))
            if loads.has_whole_load(each)
        ],
        blind_spots=loads.list_blind_spots(*METRICS),
        partial=list(filter(loads.is_partial, METRICS)),
        verdict=decide_verdict(workload.coverage, blocking, doubts),
        doubts=doubts,
        caveats=list(list_caveats(workload.coverage, warnings, workload.target)),
        tag_matches=effects.place_keys(tags.rules)[1] if tags.rules else [],
        accepted=[AcceptedCount(*entry) for entry in workload.accepted.get_counts().items()],
    )


def _choose_metric(workload: WorkloadTotals, loads: SlotLoads, sources: Sequence[SourceSummary]) -> str:
    """Return the metric by which the layouts are compared. Raises: PlanError if there are neither requests nor keys."""
    for metric in _PREFERRED_METRICS:
        if loads.has_load(metric):
            return metric
    if workload.requests:
        return "requests"
    names = ", ".join(source.name for source in sources)
    raise PlanError(f"{names}: there are no requests and no keys. Record while the application is busy.")


def _list_problems(groups: Iterable[OperationGroup]) -> tuple[list[ClusterProblem], list[ClusterProblem]]:
    """Return the problems of `groups` that keep the application from running on a cluster, and the mere warnings."""
    problems = [_describe_group(group) for group in groups if group.kind in KINDS]
    blocking = [problem for problem in problems if not KINDS[problem.kind].is_warning]
    warnings = [problem for problem in problems if KINDS[problem.kind].is_warning]
    return blocking, warnings


def _list_estimated_fields(workload: WorkloadTotals) -> list[str]:
    """Return the fields of the report that come from a sample of the keys."""
    if not workload.keys.is_exact:
        return list(_ESTIMATED_FIELDS)
    names_only_some_keys = any(workload.unnamed["keys"]) and bool(workload.keys.usage)
    return ["distinct_keys", "large_tags"] if names_only_some_keys else []


def _describe_group(group: OperationGroup) -> ClusterProblem:
    """Convert `group`, a set of operations that fail in the same way, to a `ClusterProblem` for the report."""
    source = _format_path(group.source)
    return ClusterProblem(
        group.kind, group.count, group.command, group.format_patterns(), group.example, source, group.line, group.database
    )


def _sum_by_tag(usages: Iterable[tuple[bytes, KeyUsage]], tags: TagRules) -> dict[bytes, KeyUsage]:
    """Return the total usage for each hash tag, keyed as b"{tag}", after `tags` has renamed the keys in `usages`.

    In each total, `uses` is set to the number of requests.
    """
    by_tag: dict[bytes, KeyUsage] = {}
    for key, usage in usages:
        name = tags.rename(key) if tags.rules else key
        if 123 in name and (tag := hash_tag(name)) != name:  # 123 is "{".
            total = by_tag.get(tag := b"{%b}" % tag) or by_tag.setdefault(tag, KeyUsage(keys=0))
            total.uses = total.requests = total.requests + usage.requests
            total.keys += usage.keys
            total.memory += usage.memory
    return by_tag


def _extrapolate_tags(by_tag: Mapping[bytes, KeyUsage], named: SlotTotals, loads: SlotLoads) -> None:
    """Divide the memory of each slot's unnamed keys in `loads` among its tags, in proportion to their `named` keys."""
    for tag, usage in by_tag.items():
        slot = key_slot(tag)
        if usage.memory and named[MEMORY][slot]:
            part = usage.memory / named[MEMORY][slot]
            usage.keys += part * max(0, loads.get_costs(KEYS)[slot] - named[KEYS][slot])
            usage.memory = part * loads.costs[MEMORY][slot]


def _find_top(usages: Mapping[bytes, KeyUsage], field: str, rename: Callable[[bytes], bytes]) -> list[HotSpot]:
    """Return a `HotSpot` for each of the keys in `usages` that rank highest by the attribute `field`.

    `rename` maps a key to the name to report. Keys whose `field` is 0 are left out.
    """
    top = nlargest(
        _TOP_COUNT, zip(map(attrgetter(field), usages.values()), count(0, -1), usages, usages.values(), strict=False)
    )
    return [
        HotSpot(
            format_key(name := rename(key), MAX_REPORTED_BYTES),
            key_slot(name),
            *map(round, (usage.uses, usage.keys, usage.memory)),
        )
        for value, _, key, usage in top
        if value
    ]


def _find_limit(
    metric: str,
    costs: Sequence[float],
    keys: Mapping[bytes, KeyUsage],
    by_tag: Mapping[bytes, KeyUsage],
    tags: TagRules,
    hot_keys: Sequence[HotSpot],
) -> ShardLimit:
    """Return the number of shards beyond which more do not help, because the slot with the highest cost cannot be split.

    The result names the hash tag in `by_tag` or the key in `keys` that causes more than half of that cost, if one does.
    """
    highest = max(costs)
    slot = costs.index(highest)
    field = "uses" if metric == "requests" else metric
    # `costs` has each operation at its first key's slot. But on a cluster, all that use a key must run in that key's slot.
    if metric == "requests" and hot_keys and hot_keys[0].requests > highest:
        highest = hot_keys[0].requests
        slot = hot_keys[0].slot
    causes = [
        f"{kind} {format_key(tags.rename(name) if usages is keys else name)}"
        for kind, usages in (("hash tag", by_tag), ("key", keys))
        for name, usage in usages.items()
        if 2 * getattr(usage, field) > highest and (tags.find_slot(name) if usages is keys else key_slot(name)) == slot
    ]
    share = highest / sum(costs)
    return ShardLimit(metric, slot, round(share, 6), "".join(causes[:1]), math.ceil(1 / share - 1e-9))
