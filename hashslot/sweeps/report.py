"""The results of a scenario as tables, a timeline, CSV, JSON Lines or charts. Equal runs give equal bytes. No I/O."""

import csv
import io
import json
import re
from collections.abc import Iterable
from dataclasses import dataclass
from statistics import median
from typing import Any

from hashslot.cluster.slots import format_range, slots_to_ranges
from hashslot.formats.charts import ChartLine, ValueSpread, draw_bar_chart, draw_line_chart, stack_charts
from hashslot.formats.tables import format_table
from hashslot.simulation.timeline_chart import draw_timeline_chart
from hashslot.simulation.values import ScenarioError, format_heading, format_label, format_name, format_value, resolve_name
from hashslot.sweeps.scenario import Scenario, ScenarioRun

_MIN_MS_FOR_SECONDS = 2000
"""An axis in milliseconds that reaches this value is drawn in seconds."""
_MIN_RATE_FOR_THOUSANDS = 50_000
_THROUGHPUT_LABEL = "served per second"
_OUTAGE = "without_owner_ms"
_SHARD_OUTAGE = re.compile(r"shard(\d+)_outage_ms")
_RECOVERY_METRICS = ("unreachable", "recovered")
_NOT_RECOVERED = "not recovered"
_RECOVERY_NOTE = (
    "A shard that is down still holds its unreachable writes. End the fault, or let the run last longer, to see its outage."
)


@dataclass(frozen=True)
class Report:
    """The results of all `runs` of a `scenario`, in order.

    A notebook displays a report as its chart. Reports can be pickled.

    Attributes:
        scenario: The scenario that ran. Its `question` is the report's title.
        runs: One entry per run, with its `parameters`, its `seed` and its metrics (`figures`).

    Example:
        report = simulate.run("failover", node_timeout=["1s", "2s"], seeds=10)
        pandas.DataFrame(report.rows())
        Path("failover.svg").write_text(report.svg())
    """

    scenario: Scenario
    runs: list[ScenarioRun]

    # Metrics ----------------------------------------------------------------------------------------------------------

    @property
    def swept(self) -> list[str]:
        """The names of the parameters that have more than one value."""
        names = self.runs[0].parameters
        return [name for name in names if len({run.parameters[name] for run in self.runs}) > 1]

    @property
    def figures(self) -> list[str]:
        """The names of the numeric metrics. A run may lack some of them, or return None for them."""
        names = dict.fromkeys(name for run in self.runs for name in run.figures)
        return [
            name
            for name in names
            if (values := collect_values(name, self.runs)) and all(isinstance(v, int | float) for v in values)
        ]

    @property
    def seeds(self) -> str:
        """The seeds of the runs as text, such as "seeds 1 to 10"."""
        seeds = sorted({run.seed for run in self.runs})
        return f"seed {seeds[0]}" if len(seeds) == 1 else f"seeds {seeds[0]} to {seeds[-1]}"

    def rows(self) -> list[dict[str, Any]]:
        """Return one dict per run with its parameters, seed and metrics, suitable for `pandas.DataFrame`."""
        return [{**run.parameters, "seed": run.seed, **run.figures} for run in self.runs]

    def _summarize(self, figure: str, runs: list[ScenarioRun], unit: int = 1) -> ValueSpread:
        """Return the minimum, median and maximum of the metric `figure` in `unit`, over those `runs` that have it."""
        return compute_spread(collect_values(figure, runs), unit)

    def _format_spread(self, metric: str, runs: list[ScenarioRun]) -> str:
        """Return the median of `metric` over `runs`, with its range if that shows, or "-" if no run has it.

        A Boolean metric is counted instead, as in "3 of 20", because its median would hide a rare outcome.
        """
        values = collect_values(metric, runs)
        if not values:
            return "-"
        if _are_booleans(values):
            return f"{sum(values)} of {len(values)}" if len(values) > 1 else format_value(values[0])
        lowest, middle, highest = map(format_value, self._summarize(metric, runs))
        return middle if lowest == highest else f"{middle} ({lowest} to {highest})"

    def _format_metric(self, metric: str, runs: list[ScenarioRun]) -> str:
        """Return the table cell of `metric` for `runs`. An outage that has not ended is counted, and not measured."""
        ended = [run for run in runs if not _is_unfinished(metric, run)]
        if not ended:
            return _NOT_RECOVERED
        text = self._format_spread(metric, ended)
        return text if len(ended) == len(runs) else f"{text}; {len(runs) - len(ended)} {_NOT_RECOVERED}"

    def _describe_recovery(self) -> str:
        """Return a sentence about the runs that ended while a shard was down, or "" if there are none."""
        down = [run for run in self.runs if _is_unfinished(_OUTAGE, run)]
        if not down:
            return ""
        if len(self.runs) == 1:
            return "The cluster had not recovered when the run ended."
        shared = [name for name in self.swept if len({run.parameters[name] for run in down}) == 1]
        values = "".join(f" ({format_legend_value(name, down[0].parameters[name])})" for name in shared)
        count = f"{len(down)} of {len(self.runs)} runs{values}"
        return f"The cluster had not recovered at the end of {count}, whose outage is not shown."

    def _group_runs(self) -> dict[tuple[Any, ...], list[ScenarioRun]]:
        """Group the runs that differ only in their seed, keyed by the values of the parameters that vary between runs."""
        grouped: dict[tuple[Any, ...], list[ScenarioRun]] = {}
        for run in self.runs:
            grouped.setdefault(tuple(run.parameters[name] for name in self.swept), []).append(run)
        return grouped

    # Text ---------------------------------------------------------------------------------------------------------

    def __str__(self) -> str:
        """Return the question, the fixed parameters and the table, as `hashslot simulate` prints them."""
        fixed = {name: format_value(value) for name, value in self.runs[0].parameters.items() if name not in self.swept}
        assignments = [f"{format_name(name)}={value}" for name, value in fixed.items() if value]
        headings, rows = self.table()
        table = format_table(headings, rows, right=headings[1:])
        parts = [self.scenario.question, " ".join([*assignments, self.seeds]), table]
        if shard_rows := self._list_shard_outages():
            headings = [*map(format_heading, self.swept), "shards", format_heading(_OUTAGE)]
            parts += ["", format_table(headings, shard_rows, right=headings[-1:])]
        if recovery := self._describe_recovery():
            parts += [recovery, _RECOVERY_NOTE]
        return "\n".join(parts)

    def _list_shard_outages(self) -> list[list[str]]:
        """Return a row for each set of shards with the same outage, in the groups of runs whose shards differ."""
        rows = []
        for values, runs in self._group_runs().items():
            shards: dict[str, list[int]] = {}
            for match in filter(None, map(_SHARD_OUTAGE.fullmatch, runs[0].figures)):
                shards.setdefault(self._format_metric(match[0], runs), []).append(int(match[1]))
            if len(shards) > 1:
                rows += [
                    [*map(format_value, values), ", ".join(map(format_range, slots_to_ranges(numbers))), cell]
                    for cell, numbers in shards.items()
                ]
        return rows

    def table(self) -> tuple[list[str], list[list[str]]]:
        """Return the column headings and the rows of the results table, with one row per combination of parameter values.

        A cell shows a metric's median over the seeds, and its range if it varies. A single run gets one (metric, value)
        row per metric instead.
        """
        names = [name for name in self.figures if not _SHARD_OUTAGE.fullmatch(name)]
        if _OUTAGE in names and not self._describe_recovery():
            names = [name for name in names if name not in _RECOVERY_METRICS]
        if len(self.runs) == 1:
            return ["metric", "value"], [[format_label(name), self._format_metric(name, self.runs)] for name in names]
        rows = []
        for values, runs in self._group_runs().items():
            cells = [self._format_metric(name, runs) for name in names]
            rows.append([*map(format_value, values), *cells])
        return [*map(format_heading, self.swept), *map(format_heading, names)], rows

    def timeline(self, major: bool | None = None) -> list[tuple[str, str, str]]:
        """Return the (time, hosts, event) entries of a single run's timeline, or an empty list if there were several runs.

        Identical events at the same time on several hosts are merged into one entry. `major` selects only the faults,
        elections and lost writes (True), or only the other events (False).
        """
        recorded = self.runs[0].timeline
        return [
            (f"{time_ms / 1000:.3f} s", ", ".join(hosts), text)
            for time_ms, hosts, text in (recorded.merge_events(major) if recorded is not None else ())
        ]

    def csv(self) -> str:
        """Return the results as CSV with a header and one line per run."""
        rows = self.rows()
        text = io.StringIO()
        writer = csv.DictWriter(text, list(dict.fromkeys(name for row in rows for name in row)), lineterminator="\n")
        writer.writeheader()
        writer.writerows({name: _escape_formula(value) for name, value in row.items()} for row in rows)
        return text.getvalue()

    def json_lines(self) -> str:
        """Return the results as JSON Lines with one object per run. A single run is followed by its timeline events."""
        lines = [json.dumps(row, ensure_ascii=False) for row in self.rows()]
        for time, host, text in self.timeline():
            lines.append(json.dumps({"time": time, "host": host, "event": text}, ensure_ascii=False))
        return "\n".join(lines) + "\n"

    # Charts -------------------------------------------------------------------------------------------------------

    def svg(self, figure: str = "") -> str:
        """Return an SVG chart of the metric `figure` against the parameters that vary between runs.

        The scenario chooses the default metric. For a single cluster run without `figure`, the chart is a timeline of
        the hosts' states.

        Raises: ScenarioError if there is no such metric.
        """
        title = f"{self.scenario.question} ({self.seeds})\n{self._describe_recovery()}"
        if len(self.runs) == 1 and self.runs[0].timeline is not None and not figure:
            return draw_timeline_chart(title, self.runs[0].timeline)
        metric = figure or self.scenario.chart.y or (self.figures[0] if self.figures else "")
        if not metric:
            raise ScenarioError("There is no metric to plot. Return one from the scenario, such as {'gap_ms': 12}.")
        metric = resolve_name(metric, self.figures, "metric")
        chart = self._draw_metric(title, metric)
        if not figure and self.scenario.chart.below in self.figures:
            return stack_charts(chart, self._draw_metric("", self.scenario.chart.below))
        return chart

    def _draw_metric(self, title: str, metric: str) -> str:
        """Return an SVG chart of `metric`: lines if the parameter on the x-axis is numeric, and otherwise bars."""
        x = self._choose_x_parameter()
        xs: list[Any] = list(dict.fromkeys(run.parameters[x] if x else "" for run in self.runs))
        ended = [run for run in self.runs if not _is_unfinished(metric, run)]
        if not ended:
            no_bars = {"": [None] * len(xs)}
            return draw_bar_chart(title, self._format_label(x), self._format_label(metric), list(map(str, xs)), no_bars)
        y_label, y_unit = _choose_unit(self._format_label(metric), collect_values(metric, ended))
        if _are_booleans(collect_values(metric, self.runs)):
            y_label += ", % of runs"
        summaries = {
            name: {x_value: self._summarize(metric, runs, y_unit) for x_value, runs in row.items()}
            for name, row in self._group_into_series(metric, x).items()
        }
        chance = self._find_chance_ranges(metric, x)
        if chance:
            title += " Random placement gives a result in the marked range 9 times out of 10."
        if all(isinstance(value, int | float) for value in xs) and len(xs) > 1:
            x_label, x_unit = _choose_unit(self._format_label(x), xs)
            lines = [
                ChartLine(name, [(at / x_unit, low, middle, high) for at, (low, middle, high) in sorted(row.items())])
                for name, row in summaries.items()
            ]
            lines += self._list_reference_lines(metric, x, y_unit)
            for index, name in enumerate(("by chance, from", "to") if chance else ()):
                points = [(at / x_unit, ends[index], ends[index], ends[index]) for at, ends in sorted(chance.items())]
                lines.append(ChartLine(name, points, is_calculated=True))
            return draw_line_chart(title, x_label, y_label, lines, is_linear=needs_linear_axis(y_label))
        bars = {name: [row.get(at) for at in xs] for name, row in summaries.items()}
        x_label = self._format_label(x) if x else ""
        return draw_bar_chart(title, x_label, y_label, list(map(str, xs)), bars, [chance[at] for at in xs if at in chance])

    def _find_chance_ranges(self, metric: str, x: str) -> dict[Any, tuple[float, float]]:
        """Return the range of `metric` that chance explains, for each value of `x`. It is empty unless all series agree."""
        names = (f"{metric}_by_chance_low", f"{metric}_by_chance_high")
        ranges: dict[Any, tuple[float, float]] = {}
        for runs in self._group_runs().values() if set(names) <= set(self.figures) else ():
            low, high = (median(collect_values(name, runs)) for name in names)
            if ranges.setdefault(runs[0].parameters.get(x, ""), (low, high)) != (low, high):
                return {}
        return ranges

    def _list_reference_lines(self, metric: str, x: str, unit: int) -> list[ChartLine]:
        """Return the calculated lines to draw beside `metric`, in `unit`, over the parameter `x`. A simulation has none."""
        return []

    def _format_label(self, name: str) -> str:
        """Return the axis label of the parameter or metric `name`."""
        return format_label(name)

    def _group_into_series(self, metric: str, x: str) -> dict[str, dict[Any, list[ScenarioRun]]]:
        """Return the runs that have `metric`, by the legend text of their series and their value of the parameter `x`."""
        others = sorted((name for name in self.swept if name != x), key=lambda name: name != self.scenario.chart.by)
        series: dict[str, dict[Any, list[ScenarioRun]]] = {}
        for run in self.runs:
            if run.figures.get(metric) is not None and not _is_unfinished(metric, run):
                legend = ", ".join(format_legend_value(name, run.parameters[name]) for name in others)
                series.setdefault(legend or format_label(metric), {}).setdefault(run.parameters.get(x, ""), []).append(run)
        return series

    def _choose_x_parameter(self) -> str:
        """Return the name of the parameter to plot on the x-axis, among those that vary between runs; "" if none does.

        Prefers the one that the scenario names, then the first numeric one, then the first.
        """
        if self.scenario.chart.x in self.swept:
            return self.scenario.chart.x
        numbers = [name for name in self.swept if isinstance(self.runs[0].parameters[name], int | float)]
        return [*numbers, *self.swept, ""][0]

    def _repr_svg_(self) -> str:
        """Return the chart that Jupyter displays for this report."""
        return self.svg()


def collect_values(metric: str, runs: Iterable[ScenarioRun]) -> list[Any]:
    """Return the values of `metric` in those `runs` that have one."""
    return [value for run in runs if (value := run.figures.get(metric)) is not None]


def _is_unfinished(metric: str, run: ScenarioRun) -> bool:
    """Return whether `metric` is an outage that had not ended when the simulated `run` did."""
    if metric not in run.figures or run.figures.get("recovered", True):
        return False
    return metric == _OUTAGE or (run.figures[metric] is None and _SHARD_OUTAGE.fullmatch(metric) is not None)


def _escape_formula(value: Any) -> Any:
    """Return `value` with an apostrophe before it if it is text, other than a number, that a spreadsheet would evaluate."""
    is_formula = isinstance(value, str) and value.startswith(("=", "+", "-", "@")) and not re.fullmatch(r"[+-][\d.]*", value)
    return f"'{value}" if is_formula else value


def _are_booleans(values: list[float]) -> bool:
    """Return whether `values` are outcomes to count, and not measurements."""
    return all(isinstance(value, bool) for value in values)


def compute_spread(values: list[float], unit: int = 1) -> ValueSpread:
    """Return the minimum, median and maximum of `values` in `unit`. For Booleans, each is the percentage that is true."""
    if _are_booleans(values):
        percent = 100 * sum(values) / len(values)
        return percent, percent, percent
    return min(values) / unit, median(values) / unit, max(values) / unit


def _choose_unit(label: str, values: list[float]) -> tuple[str, int]:
    """Return the axis `label` in a unit that suits `values`, and the number to divide them by."""
    if label.endswith(", ms") and max(values) >= _MIN_MS_FOR_SECONDS:
        return f"{label.removesuffix('ms')}s", 1000
    return shorten_large_rates(label, values)


def needs_linear_axis(label: str) -> bool:
    """Return whether the axis `label` is that of a throughput, whose losses a logarithmic scale would play down."""
    return _THROUGHPUT_LABEL in label


def shorten_large_rates(label: str, values: list[float]) -> tuple[str, int]:
    """Return the axis `label` and a divisor for `values`, which is 1000 for rates whose ticks would touch the label."""
    if label.endswith(_THROUGHPUT_LABEL) and max(values, default=0) >= _MIN_RATE_FOR_THOUSANDS:
        return f"{label}, thousands", 1000
    return label, 1


def format_legend_value(name: str, value: Any) -> str:
    """Return the chart legend text for the parameter `name` at `value`: "nodes 6" for a number, only
    `value` for a string that explains itself.
    """
    if isinstance(value, str) and value not in ("yes", "no") and not value.isdecimal():
        return value
    text = f"{value:g}" if isinstance(value, float) else value  # Fewer digits would merge the series of close values.
    return f"{format_name(name)} {text}"
