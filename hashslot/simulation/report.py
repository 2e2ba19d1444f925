"""What has come of a scenario: tables, a time line, CSV, JSON lines, charts. The same runs give the same bytes. No I/O."""

from __future__ import annotations

import csv
import io
import json
from collections.abc import Iterable
from dataclasses import dataclass
from statistics import median
from typing import Any

from hashslot.simulation import timeline
from hashslot.simulation.charts import ChartLine, draw_bar_chart, draw_line_chart, draw_timeline_chart
from hashslot.simulation.scenario import Scenario, ScenarioRun
from hashslot.simulation.values import ScenarioError, format_heading, format_label, format_name, format_value, resolve_name

STATE_COLOURS = {
    timeline.SERVES: "#0072b2",
    timeline.REPLICA: "#9ac3dd",
    timeline.STOPPED: "#e69f00",
    timeline.PAUSED: "#cc79a7",
    timeline.DOWN: "#d55e00",
    timeline.EMPTY: "#bbbbbb",
}
_MARKED_EVENTS = ("is killed", "has no power", "stands still", "is cut off", "Failover election won", "is told to take over")


@dataclass(frozen=True)
class Report:
    """runs: all of them, in order. In a notebook it shows itself as its chart."""

    scenario: Scenario
    runs: list[ScenarioRun]

    # Figures ------------------------------------------------------------------------------------------------------

    @property
    def swept(self) -> list[str]:
        """The parameters that have several values."""
        names = self.runs[0].parameters
        return [name for name in names if len({run.parameters[name] for run in self.runs}) > 1]

    @property
    def figures(self) -> list[str]:
        """The names of all figures that are numbers, in every run."""
        return [
            name for name in self.runs[0].figures if all(isinstance(run.figures.get(name), int | float) for run in self.runs)
        ]

    @property
    def seeds(self) -> str:
        """Of which seeds these runs are."""
        seeds = sorted({run.seed for run in self.runs})
        return f"seed {seeds[0]}" if len(seeds) == 1 else f"seeds {seeds[0]} to {seeds[-1]}"

    def rows(self) -> list[dict[str, Any]]:
        """One dict a run: parameters, seed and figures, for pandas and its kin."""
        return [{**run.parameters, "seed": run.seed, **run.figures} for run in self.runs]

    def summarize(self, figure: str, runs: Iterable[ScenarioRun]) -> tuple[float, float, float]:
        """Least, median and greatest value of a figure."""
        values = [run.figures[figure] for run in runs]
        return min(values), median(values), max(values)

    def group_runs(self) -> dict[tuple[Any, ...], list[ScenarioRun]]:
        """The runs that differ in their seeds only, by the values of the swept parameters."""
        found: dict[tuple[Any, ...], list[ScenarioRun]] = {}
        for run in self.runs:
            found.setdefault(tuple(run.parameters[name] for name in self.swept), []).append(run)
        return found

    # Text ---------------------------------------------------------------------------------------------------------

    def table(self) -> tuple[list[str], list[list[str]]]:
        """Heads and rows for people: medians, with the least and greatest where there were several seeds."""
        names = self.figures
        if len(self.runs) == 1:
            return ["figure", "value"], [[format_label(name), format_value(self.runs[0].figures[name])] for name in names]
        rows = []
        for values, runs in self.group_runs().items():
            cells = []
            for name in names:
                least, middle, most = self.summarize(name, runs)
                cells.append(
                    format_value(middle)
                    if least == most
                    else f"{format_value(middle)} ({format_value(least)} to {format_value(most)})"
                )
            rows.append([*map(format_value, values), *cells])
        return [*map(format_heading, self.swept), *map(format_heading, names)], rows

    def timeline(self) -> list[tuple[str, str, str]]:
        """Of a single run: time, host and what happened. What several hosts say at once stands there once."""
        tale = self.runs[0].timeline
        lines: list[tuple[str, str, str]] = []
        hosts: dict[tuple[int, str], list[str]] = {}
        for one in tale.events if tale is not None else ():
            hosts.setdefault((one.time_ms, one.text), []).append(one.host)
        for (time_ms, text), names in hosts.items():
            lines.append((f"{time_ms / 1000:.3f} s", ", ".join(dict.fromkeys(names)), text))
        return lines

    def csv(self) -> str:
        """One line a run, with its seed."""
        rows, text = self.rows(), io.StringIO()
        writer = csv.DictWriter(text, list(rows[0]), lineterminator="\n", restval="", extrasaction="ignore")
        writer.writeheader()
        writer.writerows(rows)
        return text.getvalue()

    def json_lines(self) -> str:
        """One object a run; of a single one its time line, too."""
        lines = [json.dumps(row, ensure_ascii=False) for row in self.rows()]
        for time, host, text in self.timeline():
            lines.append(json.dumps({"time": time, "host": host, "event": text}, ensure_ascii=False))
        return "\n".join(lines) + "\n"

    # Charts -------------------------------------------------------------------------------------------------------

    def svg(self, figure: str = "") -> str:
        """A chart. Of a single run of a cluster: what each host was; else a figure over the swept parameters."""
        if len(self.runs) == 1 and self.runs[0].timeline is not None and not figure:
            return self._draw_timeline()
        wanted = figure or self.scenario.chart.y or (self.figures[0] if self.figures else "")
        if not wanted:
            raise ScenarioError("there is no figure to draw: let the scenario return one, as {'gap_ms': 12}")
        wanted = resolve_name(wanted, self.figures, "figure")
        x = self._choose_x_parameter()
        others = [name for name in self.swept if name != x]
        by = self.scenario.chart.by
        if by in others:
            others = [by, *(name for name in others if name != by)]
        title = f"{self.scenario.question} ({self.seeds})"
        groups: dict[str, dict[Any, list[ScenarioRun]]] = {}
        for run in self.runs:
            name = ", ".join(_format_legend_value(one, run.parameters[one]) for one in others) or format_label(wanted)
            groups.setdefault(name, {}).setdefault(run.parameters[x] if x else "", []).append(run)
        xs = list(dict.fromkeys(run.parameters[x] if x else "" for run in self.runs))
        if all(isinstance(value, int | float) for value in xs) and len(xs) > 1:
            lines = [
                ChartLine(name, [(float(at), *self.summarize(wanted, runs)) for at, runs in sorted(row.items())])
                for name, row in groups.items()
            ]
            return draw_line_chart(title, format_label(x), format_label(wanted), lines)
        bars = {name: [self.summarize(wanted, row[at])[1] for at in xs] for name, row in groups.items()}
        return draw_bar_chart(title, format_label(x) if x else "", format_label(wanted), [str(at) for at in xs], bars)

    def _choose_x_parameter(self) -> str:
        """The parameter along the x axis: as the scenario says, else the first that is a number, else the first."""
        if self.scenario.chart.x in self.swept:
            return self.scenario.chart.x
        numbers = [name for name in self.swept if isinstance(self.runs[0].parameters[name], int | float)]
        return [*numbers, *self.swept, ""][0]

    def _draw_timeline(self) -> str:
        tale = self.runs[0].timeline
        assert tale is not None
        marks: dict[str, int] = {}
        for one in tale.events:
            if any(word in one.text for word in _MARKED_EVENTS):
                marks.setdefault(f"{one.host} {'is elected' if 'won' in one.text else one.text}", one.time_ms)
        title = f"{self.scenario.question} ({self.seeds})"
        return draw_timeline_chart(
            title, tale.length_ms, tale.lanes, STATE_COLOURS, [(at, name) for name, at in marks.items()][:8]
        )

    def _repr_svg_(self) -> str:
        return self.svg()


def _format_legend_value(name: str, value: Any) -> str:
    """A value in a legend: text stands for itself, a number needs its name."""
    return value if isinstance(value, str) else f"{format_name(name)} {format_value(value)}"
