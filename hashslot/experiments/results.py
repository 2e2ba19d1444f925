"""Reduces the observations of a run to its results. No I/O."""

import math
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from typing import Any

from hashslot.experiments.limits import LIMIT_NOTES, find_limit
from hashslot.experiments.metrics import RunObservations, SpanMeter, SpanMetrics
from hashslot.experiments.parameters import UNIT_ADVICE
from hashslot.experiments.phases import TimeSpan, divide_run, merge_outages
from hashslot.sweeps.scenario import ScenarioRun

_NOT_RECOVERED = (
    "The cluster had not recovered when the run ended, so the outage is a lower bound. A failover needs an eligible "
    "replica, and the votes of more than half of all primaries."
)
_STILL_FAILING = (
    "Requests were still failing or stalling when the run ended, so the last event has no phase after it. With `wait`, "
    "that happens if the replicas lag, or if a failover leaves too few of them."
)
_GENERATOR_IS_BUSIER = (
    "The load generator used more CPU time than the busiest node, so the usual latency says more about it than about the "
    "servers."
)
_MAX_OVERRUN = 1.25
"""The CPU time of a short run is not exact enough to report less than this multiple of the share."""
_MAX_LISTED_OUTAGES = 20
_INTERVAL_S = 0.25
_MAX_INTERVALS = 240
"""A long run has intervals of a multiple of `_INTERVAL_S`."""


@dataclass(frozen=True, slots=True)
class MeasuredRun(ScenarioRun):
    """One run on real servers. Its `figures` have the metrics of the whole run and, with a prefix, of each phase.

    Times are in seconds from the start of the measurement.
    """

    events: list[TimeSpan] = field(default_factory=list)
    phases: dict[TimeSpan, SpanMetrics] = field(default_factory=dict)
    intervals: dict[TimeSpan, SpanMetrics] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)


def summarize_run(observed: RunObservations, parameters: dict[str, Any], seed: int, metadata: dict[str, Any]) -> MeasuredRun:
    """Return the results of the run that has `observed`. `metadata` has the versions and the machine."""
    meter = SpanMeter(observed, uses_wait=bool(parameters["wait"]))
    run = observed.span

    def shift(span: TimeSpan) -> TimeSpan:
        """Return `span` in seconds from the start of the run."""
        return TimeSpan(round(span.start_s - run.start_s, 3), round(span.end_s - run.start_s, 3), span.name)

    spans = divide_run(run, observed.events, meter.outages, meter.failures_s, parameters["settle"] / 1000)
    phases = {shift(span): meter.measure(span) for span in spans}
    measured = observed.turns or [run]
    whole = meter.measure(*measured)
    if throughputs := [meter.measure(turn)["throughput"] or 0 for turn in observed.turns]:
        whole |= {"throughput_min": min(throughputs), "throughput_max": max(throughputs)}
    judge = partial(find_limit, node_cpu=parameters["node_cpu"], is_paced=observed.is_paced)
    phase_limits = {f"{span.name}_limit": judge(metrics) for span, metrics in phases.items()}
    limits = list(dict.fromkeys(filter(None, [judge(whole), *phase_limits.values()])))
    notes = list(observed.notes)
    if spans and spans[0].name != "before":
        notes.append(f"The first event came too early to measure anything before it. {UNIT_ADVICE}")
    if not observed.events:
        notes += _describe_outages(meter.outages, observed)
    if not observed.has_recovered:
        notes.append(_NOT_RECOVERED)
    elif _ends_in_outage(phases) and parameters["after"]:
        notes.append(_STILL_FAILING)
    notes += [LIMIT_NOTES[limit] for limit in limits if limit in LIMIT_NOTES]
    notes += _describe_overrun(whole, parameters["node_cpu"])
    if {"generator", "machine"} & set(limits) and _is_generator_busier(whole) and not parameters["node_cpu"]:
        notes.append(_GENERATOR_IS_BUSIER)
    verdicts = {
        "method_used": observed.method,
        "recovered": observed.has_recovered,
        "limit": limits[0] if limits else "",
        **phase_limits,
    }
    by_phase = {f"{span.name}_{name}": value for span, metrics in phases.items() for name, value in metrics.items()}
    return MeasuredRun(
        parameters,
        seed,
        {**whole, **observed.totals, **by_phase, **verdicts, "notes": " ".join(notes), **metadata},
        events=list(map(shift, observed.events)),
        phases=phases,
        intervals={shift(span): meter.measure(span) for part in measured for span in _list_intervals(part)},
        notes=notes,
    )


def _describe_outages(outages: list[TimeSpan], observed: RunObservations) -> list[str]:
    """Return a note on each of the longest `outages` in a run without steps, with the time by which to find its cause."""
    run = observed.span
    measured = observed.turns or [run]
    merged = [outage for outage in merge_outages(outages) if any(span.measure_overlap_s(outage) for span in measured)]
    longest = sorted(merged, key=lambda outage: -outage.length_s)[:_MAX_LISTED_OUTAGES]
    notes = []
    for outage in sorted(longest, key=lambda outage: outage.start_s):
        clock = datetime.fromtimestamp(outage.start_s + observed.clock_offset_s, UTC)
        bound = "at least " if outage.end_s > run.end_s else ""
        notes.append(
            f"Outage of {bound}{1000 * outage.length_s:,.0f} ms for slots of {outage.name}, "
            f"at {outage.start_s - run.start_s:.1f} s ({clock:%H:%M:%S} UTC)."
        )
    if len(merged) > len(longest):
        notes.append(f"These are the longest of {len(merged)} outages.")
    return notes


def _describe_overrun(metrics: SpanMetrics, node_cpu: float) -> list[str]:
    """Return a note if `metrics` show that a node has used clearly more than its share `node_cpu` of a core."""
    used_percent = metrics["node_cpu_percent"] or 0
    if not node_cpu or used_percent <= _MAX_OVERRUN * 100 * node_cpu:
        return []
    return [
        f"A node exceeded its share, and used {used_percent:.1f}% of a core, because longer stops would have looked like a "
        "failure. Raise node-cpu or node-timeout, or lower depth."
    ]


def _is_generator_busier(metrics: SpanMetrics) -> bool:
    """Return whether `metrics` show that the generator has used more CPU time than any node."""
    return (metrics["generator_cpu_percent"] or 0) > (metrics["node_cpu_percent"] or math.inf)


def _list_intervals(run: TimeSpan) -> list[TimeSpan]:
    """Return the equal intervals of `run` for a chart over time."""
    length_s = min(run.length_s, _INTERVAL_S * math.ceil(run.length_s / _INTERVAL_S / _MAX_INTERVALS))
    starts_s = (run.start_s + index * length_s for index in range(int(run.length_s / length_s)))
    return [TimeSpan(start_s, start_s + length_s) for start_s in starts_s]


def _ends_in_outage(phases: dict[TimeSpan, SpanMetrics]) -> bool:
    """Return whether the last of `phases` is an event's phase *during*, and has an outage."""
    if not phases:
        return False
    span, metrics = list(phases.items())[-1]
    return span.name.startswith("during") and bool(metrics["outage_ms"])
