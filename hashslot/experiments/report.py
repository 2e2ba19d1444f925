"""The simulator's report, extended by the phases and the time series of real runs. No I/O."""

from __future__ import annotations

import re
import textwrap
from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, cast

from hashslot.experiments.metrics import METRIC_LABELS
from hashslot.experiments.parameters import MEANINGS
from hashslot.experiments.phases import name_phases
from hashslot.experiments.results import MeasuredRun
from hashslot.formats.charts import TimedLine, draw_bar_chart, draw_time_chart
from hashslot.formats.quantities import format_count
from hashslot.formats.tables import format_table
from hashslot.simulation.values import ScenarioError, format_name, format_value, normalize_name, resolve_name
from hashslot.sweeps.report import Report, collect_values, compute_spread, format_legend_value

_TOTAL_LABELS = {"slots_moved": "slots moved", "keys_moved": "keys moved", "memory_mb": "memory of the largest node, MB"}
_LABELS = METRIC_LABELS | _TOTAL_LABELS
_FIGURE = re.compile(r"(?:(before|during\d*|after\d*)_)?(.*?)(?:_(over_time|by_phase))?", re.DOTALL)
_SIMULATOR_METRICS = {"without_owner_ms": "outage_ms", "write_p99_ms": "p99_ms", "refused": "errors", "unknown": "errors"}
"""The counterparts of the metrics that the chart of a shared schedule may name."""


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
        return [note if count == total else f"In {count} of {total} runs: {note}" for note, count in counts.items()]

    # Text -------------------------------------------------------------------------------------------------------------

    def __str__(self) -> str:
        """Return the report as `hashslot experiment` prints it."""
        first = self._measured[0]
        fixed = {name: value for name, value in first.parameters.items() if name not in self.swept}
        shown = {
            name: value
            for name, value in fixed.items()
            if value or self.scenario.defaults.get(name) not in (value, (value,))
        }
        assignments = [f"{format_name(name)}={format_value(value)}" for name, value in shown.items()]
        headings, rows = self.table()
        paragraphs = [
            self.scenario.question,
            " ".join([*assignments, self.seeds]),
            f"{self._describe_servers()}: {first.figures['machine']}",
            *self._describe_events(),
        ]
        table = format_table(headings, rows, right=headings[1 + len(self.swept) :])
        notes = [f"Note: {note}" for note in self.notes]
        return "\n".join([*map(_wrap_line, paragraphs), table, *map(_wrap_line, notes)])

    def _describe_servers(self) -> str:
        """Return the servers' versions and the number of cores."""
        versions = dict.fromkeys(run.figures["server_version"] for run in self.runs)
        return f"{', '.join(versions)} on {format_count(self.runs[0].figures['cores'], 'core')}"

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
        runs = [replace(run, parameters=run.parameters | {"server": labels[run.parameters["server"]]}) for run in self.runs]
        return replace(self, runs=runs)

    def table(self) -> tuple[list[str], list[list[str]]]:
        """Return the headings and rows of the results: a row per metric and combination of values, and a column per phase.

        A cell shows the median over the seeds, and the range if it varies. Combinations with equal results share a row.
        """
        phases = self._list_phase_names()
        groups = self._label_servers()._group_runs()
        rows = []
        for metric, label in _LABELS.items():
            if not collect_values(metric, self.runs):
                continue
            columns = [*(f"{phase}_{metric}" for phase in phases), metric]
            cells = {key: tuple(self._format_spread(name, runs) for name in columns) for key, runs in groups.items()}
            if len(distinct := set(cells.values())) == 1:
                cells = {("all",) * len(self.swept): distinct.pop()}
            for index, (key, row) in enumerate(cells.items()):
                rows.append(["" if index else label, *map(format_value, key), *row])
        return ["metric", *map(format_name, self.swept), *phases, "whole run"], rows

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
        phase, metric, view = parse_figure(figure or self.scenario.chart.y or "p99_ms_over_time")
        if not view and not self.swept and metric in METRIC_LABELS:
            view = "by_phase" if metric in ("outage_ms", "length_s") else "over_time"
        name = f"{phase}_{metric}" if phase and not view else metric
        if not figure and (name not in self.figures or (metric == "outage_ms" and not self.swept)):
            return self.svg("throughput_over_time")
        if name not in self.figures:
            raise ScenarioError(f"No run has measured {format_name(name)}. Choose a metric from the table.")
        report = self._label_servers()
        limits = sorted({run.figures["limit"] for run in self.runs} - {""})
        warning = f"; limited by the {' and the '.join(limits)}" if limits else ""
        if down_count := sum(not run.figures["recovered"] for run in self.runs):
            warning += f"; {format_count(down_count, 'run')} ended without recovery"
        title = f"{self.scenario.question}\n{self._describe_servers()}, {self.seeds}{warning}"
        if view == "over_time":
            return report._draw_over_time(title, metric)
        if view and self._list_phase_names():
            return report._draw_by_phase(title, metric)
        return report._draw_metric(title, name)

    def _format_label(self, name: str) -> str:
        """Return the axis label of the parameter or metric `name`."""
        if name in self.runs[0].parameters:
            is_number = isinstance(self.runs[0].parameters[name], int | float)
            return MEANINGS[name].removesuffix(" (hashslot only)") if is_number and name in MEANINGS else format_name(name)
        phase, metric, _ = parse_figure(name)
        return f"{phase}: {_LABELS[metric]}" if phase else _LABELS[metric]

    def _name_series(self, values: Sequence[Any]) -> str:
        """Return the legend text for the runs with `values` of the swept parameters."""
        return ", ".join(map(format_legend_value, self.swept, values))

    def _draw_over_time(self, title: str, metric: str) -> str:
        """Return a chart with a line for each run, and a bar for each phase during an event."""
        series = [
            TimedLine(
                self._name_series([run.parameters[name] for name in self.swept]),
                [(span.start_s + span.length_s / 2, metrics[metric]) for span, metrics in run.intervals.items()],
                [(span.start_s, span.end_s) for span in run.phases if span.name.startswith("during")],
            )
            for run in self._measured
        ]
        return draw_time_chart(title, _LABELS[metric], "during", series)

    def _draw_by_phase(self, title: str, metric: str) -> str:
        """Return a bar chart of the median and the range of `metric` in each phase."""
        phases = self._list_phase_names()
        bars = {}
        for key, runs in self._group_runs().items():
            columns = [collect_values(f"{phase}_{metric}", runs) for phase in phases]
            bars[self._name_series(key)] = [compute_spread(values) if values else None for values in columns]
        return draw_bar_chart(title, "phase", _LABELS[metric], phases, bars)


def _wrap_line(text: str) -> str:
    """Return `text` in lines that are no wider than a table."""
    return textwrap.fill(text, 120, subsequent_indent="  ", break_on_hyphens=False, break_long_words=False)
