"""The simulator's report, extended by the phases and the time series of real runs. No I/O."""

import json
import re
import shlex
import textwrap
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from operator import ne
from statistics import median
from typing import Any, cast

from hashslot.experiments.limits import LIMIT_NOTES
from hashslot.experiments.metrics import LATENCY_METRICS, METRIC_LABELS
from hashslot.experiments.parameters import AUTO, DEFAULTS, MEANINGS
from hashslot.experiments.phases import name_phases
from hashslot.experiments.results import MeasuredRun
from hashslot.formats.charts import ChartLine, TimedLine, ValueSpread, draw_bar_chart, draw_time_chart
from hashslot.formats.quantities import format_count
from hashslot.formats.tables import format_table
from hashslot.lab.load_spec import MAX_RATE
from hashslot.simulation.values import ScenarioError, format_name, format_value, normalize_name, resolve_name
from hashslot.sweeps.report import (
    Report,
    collect_values,
    compute_spread,
    format_legend_value,
    needs_linear_axis,
    shorten_large_rates,
)
from hashslot.sweeps.scenario import ScenarioRun

_TOTAL_LABELS = {"slots_moved": "slots moved", "keys_moved": "keys moved", "memory_mb": "memory of the largest node, MB"}
_LABELS = METRIC_LABELS | _TOTAL_LABELS
_VERDICT_LABELS = {"method_used": "method of moving slots", "limit": "limit"}
_FIGURE = re.compile(r"(?:(before|during\d*|after\d*)_)?(.*?)(?:_(over_time|by_phase))?", re.DOTALL)
_SIMULATOR_METRICS = {"without_owner_ms": "outage_ms", "write_p99_ms": "p99_ms", "refused": "errors", "unknown": "errors"}
"""The counterparts of the metrics that the chart of a shared schedule may name."""
_CHARTS_OF_FULL_LOAD = {
    "p99_ms": "throughput", "p99_ms_over_time": "throughput_over_time", "busiest_percent_by_phase": "throughput_by_phase",
    "busiest_percent_over_time": "throughput_over_time",
}  # fmt: skip
"""The default charts that another replaces if rate=max."""
_UNEVEN_LOAD = ("skew", "tags", "split", "hot")
"""Runs that differ only in these parameters share an ideal line."""
_AXIS_LABELS = {
    "shards": "shards",
    "rate": "requests per second",
    "node_cpu": "share of a core for each node",
    "depth": "requests per pipeline",
}
_LOWER_BOUND = ">"
_WITHIN_SPREAD = "~"
_MARK_MEANINGS = {
    _LOWER_BOUND: "A lower bound, because the client abandoned requests. To measure all of the wait, raise request-timeout.",
    _WITHIN_SPREAD: "The difference from {} is within the spread of the repeats.",
}
_RANGE_OF_TURNS = "The range of the requests served per second is from the slowest turn to the fastest."
_Groups = dict[tuple[Any, ...], list[ScenarioRun]]


def parse_figure(figure: str) -> tuple[str, str, str]:
    """Split a chart's name into an optional phase, a metric, and an optional view: "over_time" or "by_phase".

    Raises: ScenarioError if there is no such metric.
    """
    match = _FIGURE.fullmatch(normalize_name(figure))
    assert match is not None
    phase, metric, view = match.groups("")
    known = METRIC_LABELS if phase or view else _LABELS
    return phase, resolve_name(_SIMULATOR_METRICS.get(metric, metric), list(known), "metric"), view


class ExperimentReport(Report):
    """The results of an experiment. It has all members of `simulate.Report`, and a notebook displays it as its chart.

    `rows` has each metric for the whole run, such as `p99_ms`, and for each phase, such as `during_p99_ms`.

    Example:
        report = experiment.run("add-shard", method=["atomic", "classic"])
        print(report)
        pandas.DataFrame(report.phases()).pivot(index="method", columns="phase", values="p99_ms")
    """

    @property
    def _measured(self) -> list[MeasuredRun]:
        """The runs, with their own type."""
        return cast("list[MeasuredRun]", self.runs)

    def phases(self) -> list[dict[str, Any]]:
        """Return one dict per run and phase, with the parameters, `seed`, `phase`, `start_s` and the metrics."""
        return [
            {**run.parameters, "seed": run.seed, "phase": span.name, "start_s": span.start_s, **metrics}
            for run in self._measured
            for span, metrics in run.phases.items()
        ]

    def intervals(self) -> list[dict[str, Any]]:
        """Return one dict per run and interval, like `phases`. It lasts 250 ms, or longer in a run of over a minute."""
        return [
            {**run.parameters, "seed": run.seed, "start_s": span.start_s, **metrics}
            for run in self._measured
            for span, metrics in run.intervals.items()
        ]

    @property
    def notes(self) -> list[str]:
        """The warnings about the results, such as that the load generator or the machine was the limit."""
        counts = Counter(note for run in self._measured for note in run.notes)
        total = len(self.runs)
        notes = [note if count == total else f"In {count} of {total} runs: {note}" for note, count in counts.items()]
        if self._has_hidden_methods:
            notes.insert(
                0, "These runs have moved slots by different methods. To compare like with like, add method=classic."
            )
        return notes

    @property
    def _has_hidden_methods(self) -> bool:
        """Whether method=auto has moved slots in one way in some runs, and in another way in others."""
        methods = {run.figures["method_used"] for run in self.runs if run.parameters.get("method") == AUTO}
        return len(methods - {""}) > 1

    def json_lines(self) -> str:
        """Return the results as JSON Lines with one object per run, which has its `intervals` too.

        A single run is followed by its events.
        """
        lines = []
        for row, run in zip(self.rows(), self._measured, strict=True):
            intervals = [{"start_s": span.start_s, **metrics} for span, metrics in run.intervals.items()]
            lines.append(json.dumps(row | {"intervals": intervals}, ensure_ascii=False))
        return "\n".join([*lines, *super().json_lines().split("\n")[len(lines) :]])

    # Text -------------------------------------------------------------------------------------------------------------

    def __str__(self) -> str:
        """Return the report as `hashslot experiment` prints it."""
        first = self._measured[0]
        assignments = self._format_fixed_parameters(lambda name, value: bool(value) or value != DEFAULTS.get(name, 0))
        headings, rows = self.table()
        paragraphs = [
            self.scenario.question,
            " ".join([*assignments, self.seeds]),
            f"{self._describe_servers()}: {first.figures['machine']}",
            *self._describe_settings(),
            *self._describe_events(),
        ]
        table = format_table(headings, rows, right=headings[1 + len(self.swept) :])
        notes = [f"Note: {note}" for note in self.notes]
        return "\n".join([*map(_wrap_line, paragraphs), table, *map(_wrap_line, [*self._explain_marks(rows), *notes])])

    def _format_fixed_parameters(self, is_shown: Callable[[str, Any], bool]) -> list[str]:
        """Return NAME=VALUE for each parameter that all runs share, and that `is_shown` selects."""
        return [
            f"{format_name(name)}={f'{100 * value:g}%' if name == 'node_cpu' else format_value(value)}"
            for name, value in self.runs[0].parameters.items()
            if name not in self.swept and is_shown(name, value) and (value or name != "node_cpu")
        ]

    def _explain_marks(self, rows: list[list[str]]) -> list[str]:
        """Return a line for each mark that a cell of `rows` has."""
        cells = "".join(cell for row in rows for cell in row[1 + len(self.swept) :])
        other = "a row that differs in one parameter" if self.swept else "the phase before"
        lines = [f"{mark} {meaning.format(other)}" for mark, meaning in _MARK_MEANINGS.items() if mark in cells]
        return [*lines, _RANGE_OF_TURNS] if "throughput_min" in self.figures else lines

    def _describe_servers(self) -> str:
        """Return the servers' versions and the number of cores."""
        versions = dict.fromkeys(run.figures["server_version"] for run in self.runs)
        place = "measured from" if "cluster" in self.runs[0].parameters else "on"
        return f"{', '.join(versions)} {place} {format_count(self.runs[0].figures['cores'], 'core')}"

    def _describe_settings(self) -> list[str]:
        """Return a line with the redis.conf settings that the nodes of all runs have had, if they have had any."""
        first, *others = (shlex.split(run.figures.get("settings", "")) for run in self.runs)
        shared = [each + '""' if each.endswith("=") else each for each in first if all(each in other for other in others)]
        return [f"Settings: {' '.join(shared)}"] if shared else []

    def _describe_events(self) -> list[str]:
        """Return a line for each event, with the steps that it has in any run."""
        names: dict[int, dict[str, None]] = {}
        for run in self._measured:
            for number, event in enumerate(run.events, 1):
                names.setdefault(number, {})[event.name] = None
        return [f"Event {number}: {' or '.join(texts)}" for number, texts in names.items()]

    def _list_phase_names(self) -> list[str]:
        """Return the names of the phases that any run has, in order."""
        names = {span.name for run in self._measured for span in run.phases}
        event_count = max(len(run.events) for run in self._measured)
        ordered = ["before", *(name for index in range(event_count) for name in name_phases(index + 1))]
        return [name for name in ordered if name in names]

    def _label_servers(self) -> ExperimentReport:
        """Return this report with each server's version in place of its path, if the versions differ as the paths do."""
        labels = {run.parameters["server"]: run.figures["server_version"].partition(" (")[0] for run in self.runs}
        if len(set(labels.values())) < len(labels):
            return self
        if self._has_hidden_methods:
            for server, label in labels.items():
                methods = {run.figures["method_used"] for run in self.runs if run.parameters["server"] == server}
                labels[server] = f"{label} ({' or '.join(sorted(methods))})"
        runs = [replace(run, parameters=run.parameters | {"server": labels[run.parameters["server"]]}) for run in self.runs]
        return replace(self, runs=runs)

    def table(self) -> tuple[list[str], list[list[str]]]:
        """Return the headings and rows of the results: a row per metric and combination of values, and a column per phase.

        A cell shows the median over the seeds, and the range if it varies. Combinations with equal results share a row.
        ">" marks a lower bound, and "~" a difference that is within the spread of the seeds.
        """
        phases = self._list_phase_names()
        groups = self._label_servers()._group_runs()
        rows = []
        for metric, label in (_LABELS | _VERDICT_LABELS).items():
            values = collect_values(metric, self.runs)
            if not values or metric == "abandoned_after_ms" or (metric == "method_used" and not any(values)):
                continue
            prefixes = [*(f"{phase}_" for phase in phases), ""]
            cells = {key: tuple(self._format_cell(metric, prefix, key, groups) for prefix in prefixes) for key in groups}
            if len(distinct := set(cells.values())) == 1:
                cells = {("all",) * len(self.swept): distinct.pop()}
            for index, (key, row) in enumerate(cells.items()):
                rows.append(["" if index else label, *map(format_value, key), *row])
        return ["metric", *map(format_name, self.swept), *phases, "whole run"], rows

    def _summarize(self, figure: str, runs: list[ScenarioRun], unit: int = 1) -> ValueSpread:
        """Return the minimum, median and maximum of `figure`. Those of the throughput include the turns of `runs`."""
        lowest, middle, highest = super()._summarize(figure, runs, unit)
        lowest = min([lowest, *(value / unit for value in collect_values(f"{figure}_min", runs))])
        highest = max([highest, *(value / unit for value in collect_values(f"{figure}_max", runs))])
        return lowest, middle, highest

    def _format_cell(self, metric: str, prefix: str, key: tuple[Any, ...], groups: _Groups) -> str:
        """Return the cell of `metric` for the runs `groups[key]`, in the phase that `prefix` selects."""
        runs = groups[key]
        name = prefix + metric
        if metric in _VERDICT_LABELS:
            default = "rate" if metric == "limit" and runs[0].parameters.get("rate") != MAX_RATE else "-"
            return " or ".join(dict.fromkeys(value or default for value in collect_values(name, runs))) or "-"
        text = self._format_spread(name, runs)
        if any(_is_lower_bound(run, metric, prefix) for run in runs):
            text = _LOWER_BOUND + text
        if self.swept:
            neighbours = [each for other, each in groups.items() if sum(map(ne, key, other, strict=False)) == 1]
            others = [collect_values(name, each) for each in neighbours]
        else:
            others = [collect_values(f"before_{metric}", runs)] if prefix else []
        values = collect_values(name, runs)
        return f"{text} {_WITHIN_SPREAD}" if any(_is_within_spread(values, each) for each in others) else text

    def timeline(self, major: bool | None = None) -> list[tuple[str, str, str]]:
        """Return the (time, "", steps) of each event of a single run, all of which are major. Several runs have none."""
        events = self._measured[0].events if len(self.runs) == 1 and major is not False else []
        return [(f"{event.start_s:.3f} s", "", event.name) for event in events]

    # Charts -----------------------------------------------------------------------------------------------------------

    def svg(self, figure: str = "") -> str:
        """Return an SVG chart of `figure`, or the experiment's default chart.

        A metric such as "outage_ms" or "during_p99_ms" is drawn against the parameters that vary, or over time if none does.
        Names such as "p99_ms_over_time" and "p99_ms_by_phase" select those views.

        Raises: ScenarioError if there is no such metric, or no run has measured it.
        """
        phase, metric, view = parse_figure(figure or self._choose_figure())
        if not view and not self.swept and metric in METRIC_LABELS:
            view = "by_phase" if metric in ("outage_ms", "length_s") else "over_time"
        name = f"{phase}_{metric}" if phase and not view else metric
        if not figure and (name not in self.figures or (metric == "outage_ms" and not self.swept)):
            return self.svg("throughput_over_time")
        if name not in self.figures:
            raise ScenarioError(f"No run has measured {format_name(name)}. Choose a metric from the table.")
        report = self._label_servers()
        title = self._format_title(metric)
        if view == "over_time":
            return report._draw_over_time(title, metric)
        if view and self._list_phase_names():
            return report._draw_by_phase(title, metric)
        return report._draw_metric(title, name)

    def _choose_figure(self) -> str:
        """Return the name of the default chart."""
        figure = self.scenario.chart.y or "p99_ms_over_time"
        is_file = self.scenario.source.lower().endswith(".toml") and self.scenario.chart.y
        return _CHARTS_OF_FULL_LOAD.get(figure, figure) if self._has_full_load and not is_file else figure

    @property
    def _has_full_load(self) -> bool:
        """Whether all runs have begun with rate=max."""
        return all(run.parameters.get("rate") == MAX_RATE for run in self.runs)

    def _format_title(self, metric: str) -> str:
        """Return the question, and a second line with what the reader of a chart of `metric` must know about the runs."""
        parts = [f"{self._describe_servers()}, {self.seeds}"]
        limits = {value for run in self.runs for name, value in run.figures.items() if name.endswith("limit")}
        if doubts := [limit for limit in LIMIT_NOTES if limit in limits]:
            parts.append(f"limited by the {' and the '.join(doubts)}")
        if down_count := sum(not run.figures["recovered"] for run in self.runs):
            parts.append(f"{format_count(down_count, 'run')} ended without recovery")
        if methods := sorted({run.figures["method_used"] for run in self.runs} - {""}):
            parts.append(f"{' or '.join(methods)} migration")
        if metric == "throughput" and "throughput_min" in self.figures:
            parts.append("bars: slowest to fastest turn")
        if metric in LATENCY_METRICS and any(collect_values("abandoned", self.runs)):
            parts.append("abandoned requests cut the latency off")
        fixed = self._format_fixed_parameters(
            lambda name, value: (
                name in ("shards", "rate") or (name not in ("server", "method") and value != DEFAULTS.get(name))
            )
        )
        if fixed:
            parts.append(" ".join(fixed))
        return f"{self.scenario.question}\n{'; '.join(parts)}"

    def _list_reference_lines(self, metric: str, x: str, unit: int) -> list[ChartLine]:
        """Return the ideal lines for a full load's throughput over the shards: proportional to the smallest cluster's."""
        if (metric, x) != ("throughput", "shards") or not self._has_full_load:
            return []
        counts = sorted({run.parameters[x] for run in self.runs})
        others = [name for name in self.swept if name not in (x, *_UNEVEN_LOAD)]
        smallest: dict[str, list[ScenarioRun]] = {}
        for runs in self._group_runs().values():
            if runs[0].parameters[x] == counts[0]:
                legend = ", ".join(["ideal", *(format_legend_value(name, runs[0].parameters[name]) for name in others)])
                smallest.setdefault(legend, runs)
        lines = []
        for legend, runs in smallest.items():
            per_shard = median(collect_values(metric, runs)) / counts[0] / unit
            ideals = {count: count * per_shard for count in counts}  # On a logarithmic x-axis, the line is not straight.
            points = [(count, ideal, ideal, ideal) for count, ideal in ideals.items()]
            lines.append(ChartLine(legend, points, is_calculated=True))
        return lines

    def _format_label(self, name: str) -> str:
        """Return the axis label of the parameter or metric `name`."""
        if name in self.runs[0].parameters:
            is_number = isinstance(self.runs[0].parameters[name], int | float)
            labels = MEANINGS | _AXIS_LABELS
            return labels[name].removesuffix(" (hashslot only)") if is_number and name in labels else format_name(name)
        phase, metric, _ = parse_figure(name)
        return f"{phase}: {_LABELS[metric]}" if phase else _LABELS[metric]

    def _name_series(self, values: Sequence[Any]) -> str:
        """Return the legend text for the runs with `values` of the swept parameters."""
        return ", ".join(map(format_legend_value, self.swept, values, strict=False))

    def _draw_over_time(self, title: str, metric: str) -> str:
        """Return a chart with a line for each run, and a bar for each phase during an event."""
        values = [value for interval in self.intervals() if (value := interval[metric]) is not None]
        label, unit = shorten_large_rates(_LABELS[metric], values)
        series = [
            TimedLine(
                self._name_series([run.parameters[name] for name in self.swept]),
                [
                    (span.start_s + span.length_s / 2, _divide(metrics[metric], unit))
                    for span, metrics in run.intervals.items()
                ],
                [(span.start_s, span.end_s) for span in run.phases if span.name.startswith("during")],
            )
            for run in self._measured
        ]
        return draw_time_chart(title, label, "during", series, is_linear=needs_linear_axis(label))

    def _draw_by_phase(self, title: str, metric: str) -> str:
        """Return a bar chart of the median and the range of `metric` in each phase."""
        phases = self._list_phase_names()
        label, unit = shorten_large_rates(_LABELS[metric], collect_values(metric, self.runs))
        bars = {}
        for key, runs in self._group_runs().items():
            columns = [collect_values(f"{phase}_{metric}", runs) for phase in phases]
            bars[self._name_series(key)] = [compute_spread(values, unit) if values else None for values in columns]
        return draw_bar_chart(title, "phase", label, phases, bars)


def _is_lower_bound(run: ScenarioRun, metric: str, prefix: str) -> bool:
    """Return whether `metric` of `run` is a latency that would be longer if the client had waited for all replies."""
    cut_off_ms = run.figures.get(f"{prefix}abandoned_after_ms")
    return metric in LATENCY_METRICS and cut_off_ms is not None and (run.figures[prefix + metric] or 0) >= cut_off_ms


def _is_within_spread(values: list[float], others: list[float]) -> bool:
    """Return whether the repeats `values` and `others` show different medians, although their ranges overlap."""
    if min(len(values), len(others)) < 2 or format_value(median(values)) == format_value(median(others)):
        return False
    return min(values) <= max(others) and min(others) <= max(values)


def _divide(value: float | None, unit: int) -> float | None:
    """Return `value` in `unit`, or None if it was not measured."""
    return None if value is None else value / unit


def _wrap_line(text: str) -> str:
    """Return `text` in lines that are no wider than a table."""
    return textwrap.fill(text, 120, subsequent_indent="  ", break_on_hyphens=False, break_long_words=False)
