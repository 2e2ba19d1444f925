"""The sentences and numbers that the terminal report and the web page share. No I/O."""

import re
import shlex
from collections.abc import Iterable, Sequence
from dataclasses import replace

from hashslot.formats.quantities import format_bytes, format_count, format_share
from hashslot.placement.slot_loads import METRIC_NOUNS
from hashslot.plan.problems import CROSS_SLOT, KINDS, SLOT_KINDS, SPLIT_BY_CLIENTS, TARGET_KINDS, UNAVAILABLE
from hashslot.plan.records import EMPTY_KEY
from hashslot.plan.reports.report import (
    ClusterProblem,
    PlanReport,
    RemainingGroup,
    ShardLimit,
    ShardLoad,
    TagMatches,
    TagProposal,
)
from hashslot.plan.tagging.candidates import PREFIX_ALL_KEYS
from hashslot.plan.totals.key_table import METRICS

_SHARE_A_TAG = "Build the keys of each {commands} from one hash tag, or split the request by slot."
_FAR_LIMIT_SHARDS = 100
_NOTABLE_SLOT_SHARE = 0.1


def format_metric(metric: str, value: int) -> str:
    """Return the `value` of `metric`, with a unit if it is a size."""
    return format_bytes(value) if metric in ("bytes", "memory") else f"{value:,}"


def format_request_share(report: PlanReport, requests: int) -> str:
    """Format `requests` as a percentage of all requests in `report` that have keys.

    A slot's share is counted in the same way.
    """
    return format_share(requests / (sum(shard.requests for shard in report.layouts[0].per_shard) or 1))


def list_known_metrics(report: PlanReport) -> list[str]:
    """Return the names of the load metrics that are nonzero for at least one shard in `report`."""
    return [metric for metric in METRICS if any(getattr(shard, metric) for shard in report.layouts[0].per_shard)]


def group_by_kind(problems: Iterable[ClusterProblem]) -> dict[str, list[ClusterProblem]]:
    """Return `problems` by their kind, in the order of `KINDS`."""
    listed = list(problems)
    return {kind: found for kind in KINDS if (found := [problem for problem in listed if problem.kind == kind])}


def merge_databases(problems: Iterable[ClusterProblem]) -> list[ClusterProblem]:
    """Return `problems`, most frequent first, with all uses of the same nonzero database merged into one entry.

    Those requests all fail for the same reason.
    """
    merged: dict[tuple[int, int], ClusterProblem] = {}
    for index, problem in enumerate(problems):
        if problem.database:
            first = replace(problem, count=0, command=f"database {problem.database}", patterns=[])
            merged.setdefault((problem.database, 0), first).count += problem.count
        else:
            merged[0, index] = problem
    return sorted(merged.values(), key=lambda problem: -problem.count)


def describe_accepted(report: PlanReport) -> list[str]:
    """Return a sentence that counts the accepted problems, and one that names the rules that match nothing."""
    counts = ", ".join(f"{each.rule} ({each.count:,})" for each in report.accepted if each.count)
    unused = ", ".join(each.rule for each in report.accepted if not each.count)
    return [f"{title}: {text}" for title, text in (("Accepted", counts), ("Accepted, but not found", unused)) if text]


def summarize_workload(report: PlanReport) -> str:
    """Return the totals of `report`, such as "20,000 requests in 12 s, 4,210 keys"."""
    duration = f" in {report.duration_s:,.{0 if report.duration_s >= 10 else 1}f} s" if report.duration_s >= 0.1 else ""
    parts = [format_count(report.requests, "request") + duration] if report.requests else []
    parts.append(("about " if report.estimated else "") + format_count(report.distinct_keys, "key"))
    return ", ".join([*parts, *([f"about {format_bytes(report.memory)} of memory"] if report.memory else [])])


def list_notes(report: PlanReport) -> list[str]:
    """Return the report's notes on its input, such as what a source lacks and which numbers are estimates."""
    notes = [f"{source.name}: {note}." for source in report.sources for note in source.notes]
    notes += (f"{text[:1].upper()}{text[1:]}." for text in report.blind_spots)
    if "hot_keys" in report.estimated:
        notes.append("There are too many keys to count each, so key counts, hot keys and hot tags are estimates.")
    if report.hides_keys:
        notes.append("The names of keys are hidden: k1, k2 and so on stand for their parts.")
    return notes


def state_verdict(report: PlanReport) -> str:
    """Return the sentence that states whether the workload of `report` will run on a cluster, such as "Not yet."."""
    requests = format_count(report.checked_requests, "request")
    if report.verdict == "no" and all(problem.kind in TARGET_KINDS for problem in report.problems):
        return "Not on this target. The only problems found are requests that the target refuses."
    if report.verdict == "no":
        return f"Not yet{', even with these tags' if report.tags else ''}."
    if report.verdict == "unknown":
        return (
            f"Unknown: these sources have no commands{' with keys' if report.checked_requests else ''}. Add a MONITOR log."
        )
    if report.problems:
        return "Uncertain: these problems may not be real."
    found = f"no {'other ' if any(each.count for each in report.accepted) else ''}problem was found in {requests}"
    if report.verdict == "uncertain":
        return f"Uncertain: {found}, but the check is incomplete."
    if any(each.count for each in report.accepted):
        return f"Yes, apart from the accepted problems{', and with these tags' if report.tags else ''}: {found}."
    return f"Yes, with {'these tags and ' if report.tags else ''}a cluster client: {found}."


def format_tag_options(tags: Iterable[str]) -> str:
    """Return the command-line options that try `tags`, or say that none is needed."""
    return " ".join(f"--tag {shlex.quote(tag)}" for tag in tags) or "No --tag"


def describe_fixes(report: PlanReport, proposal: TagProposal) -> str:
    """Format how many of the cross-slot operations the hash tag `proposal` fixes, such as "fixes 80 of 100"."""
    total = _count_slot_problems(report)
    share = f"all {total:,}" if proposal.fixes == total else f"{proposal.fixes:,} of {total:,}"
    return f"should fix {share}, judging by a sample" if proposal.is_estimate else f"fixes {share}"


def describe_remedy(group: RemainingGroup) -> str:
    """Return what to do about the operations of `group`, which a proposal does not fix."""
    return f"Take {' '.join(group.separate)} out of the {group.command}. {group.remedy}" if group.separate else group.remedy


def describe_matches(matches: TagMatches) -> str:
    """Format the number of keys that a hash tag rule matches, such as "about 20 keys", or a warning if it matches none."""
    if matches.keys:
        return ("about " if matches.is_estimate else "") + format_count(matches.keys, "key")
    hint = f" To add it as a prefix, write '+{matches.tag}'." if re.fullmatch(r"\{[^*]+\}\*", matches.tag) else ""
    return f"Warning: this tag matches no {'sampled ' if matches.is_estimate else ''}key.{hint}"


def list_proposal_caveats(report: PlanReport, proposal: TagProposal) -> list[str]:
    """Return a warning if `proposal` would put all or much of the load in one slot, or a note if it has no tags."""
    if proposal.tags == [PREFIX_ALL_KEYS]:
        return [
            "Many libraries have a setting for such a prefix. All keys are then on one shard, so more shards do not help."
        ]
    if not proposal.tags:
        return ["Keep the names that the keys have today. Only the tags that you gave separate them."]
    share = proposal.busiest_slot_share
    if share > _NOTABLE_SLOT_SHARE and all(share > limit.share for limit in report.limits[:1]):
        return [f"One slot then has {format_share(share)} of the {METRIC_NOUNS[report.metric]}, and cannot be split."]
    return []


def _count_slot_problems(report: PlanReport) -> int:
    """Return the number of operations whose problem is that their keys are in different slots."""
    return sum(problem.count for problem in report.problems if problem.kind in SLOT_KINDS)


def describe_balance(report: PlanReport, tagged: Sequence[float], untagged: Sequence[float]) -> str:
    """Return a line that compares the shards' balance with hash tags (`tagged`) and without them (`untagged`).

    Both hold the busiest shard's load as a multiple of the mean, for each cluster size in `report`.
    """
    after, before = (", ".join(f"{ratio:.2f}" for ratio in ratios) for ratios in (tagged, untagged))
    return f"busiest / mean of {', '.join(str(layout.shards) for layout in report.layouts)} shards: {after} (was {before})"


def list_remedies(report: PlanReport) -> list[str]:
    """Return sentences of advice: remedies for the problems that no proposed tag fixes, and alternatives to the tags."""
    split = [each for each in report.problems if each.kind == CROSS_SLOT and each.command in SPLIT_BY_CLIENTS]
    remedies = []
    if any(EMPTY_KEY in each.patterns for each in report.problems if each.kind in SLOT_KINDS):
        remedies.append(
            f"The empty key {EMPTY_KEY} needs the tag too. If it is a placeholder, a prefix setting may miss it."
        )
    if split and not any(group.command in SPLIT_BY_CLIENTS for each in report.proposals for group in each.remaining):
        remedies.append(
            f"Sending {_join_commands(split)} once per slot needs no tag. Many cluster clients can do that for you."
        )
    for kind, problems in _group_for_remedies(report).items():
        if kind not in SLOT_KINDS or not report.proposals:
            remedies.append(KINDS[kind].remedy.format(commands=_join_commands(problems)))
    return remedies


def list_code_changes(report: PlanReport) -> list[str]:
    """Return sentences that advise how to change the application for each kind of problem in `report`.

    They name no keys.
    """
    remedies = []
    for kind, problems in _group_for_remedies(report).items():
        split = [each for each in problems if kind == CROSS_SLOT and each.command in SPLIT_BY_CLIENTS]
        if split:
            remedies.append(f"Send {_join_commands(split)} once per slot. Many cluster clients can do that for you.")
        if others := [each for each in problems if each not in split]:
            remedy = _SHARE_A_TAG if kind == CROSS_SLOT else KINDS[kind].remedy
            remedies.append(remedy.format(commands=_join_commands(others)))
    return remedies


def _group_for_remedies(report: PlanReport) -> dict[str, list[ClusterProblem]]:
    """Return the problems of `report` by kind. A command that the target lacks has only that kind, since it must go."""
    lacking = {each.command for each in report.problems if each.kind == UNAVAILABLE}
    return group_by_kind(each for each in report.problems if each.kind == UNAVAILABLE or each.command not in lacking)


def _join_commands(problems: Iterable[ClusterProblem]) -> str:
    """Return the commands of `problems`, such as "DEL, MGET and MSET"."""
    *others, last = sorted({problem.command for problem in problems})
    return f"{', '.join(others)} and {last}" if others else last


def list_layout_caveats(report: PlanReport) -> list[str]:
    """Return a warning that the per-shard loads in `report` will change if it has cross-slot requests, or else none."""
    if not _count_slot_problems(report):
        return []
    return ["Requests that span slots count for their first key, so these figures change once they are fixed."]


def describe_moved(report: PlanReport, moved: ShardLoad) -> str:
    """Format the number of keys that a resharding moves and, if known, their memory, such as "200 keys, 1.2 MB"."""
    return format_count(moved.keys, "key") + (f", {format_bytes(moved.memory)}" if report.memory else "")


def describe_limits(report: PlanReport) -> list[str]:
    """Return a sentence for each limit of `report`, and an explanation if the layouts seem to contradict one."""
    sentences = list(map(_describe_limit, report.limits))
    if report.metric == "requests" and report.hot_keys and _count_slot_problems(report):
        busiest = min(max(shard.requests for shard in layout.per_shard) for layout in report.layouts)
        if report.hot_keys[0].requests > busiest:
            sentences.insert(
                1, "Unlike the table, this counts every request that uses the key. Splitting those lifts the limit."
            )
    return sentences


def _describe_limit(limit: ShardLimit) -> str:
    """Return a sentence that says how many shards are useful at most, because the busiest slot cannot be split."""
    metric = METRIC_NOUNS[limit.metric]
    cause = f"the slot of {limit.cause}" if limit.cause else f"slot {limit.slot}"
    if limit.shards > _FAR_LIMIT_SHARDS:
        return f"No slot has over {format_share(limit.share)} of the {metric}: there is room for {limit.shards:,} shards."
    verdict = "More shards do not help" if limit.shards == 1 else f"More than {limit.shards} shards do not help"
    if limit.metric == "memory":
        return f"{verdict} with memory: {cause} has {format_share(limit.share)} of it."
    return f"{verdict}: {cause} has {format_share(limit.share)} of the {metric}."
