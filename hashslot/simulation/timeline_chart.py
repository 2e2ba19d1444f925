"""Draw one run of a simulated cluster as SVG: a lane per host, with partitions, silences, lost writes and faults."""

from dataclasses import dataclass
from itertools import pairwise

from hashslot.formats.charts import (
    CHARACTER_WIDTH,
    LEFT,
    RIGHT,
    WIDTH,
    ChartAxis,
    ChartCanvas,
    escape_xml,
    format_tick,
    svg_text,
)
from hashslot.simulation import timeline as states
from hashslot.simulation.timeline import ACKNOWLEDGES, ELECTION_WON, Timeline

SILENT, PARTITIONED, LOST = "acknowledges no writes", "partitioned", "lost writes"
FILLS = {
    states.SERVES: "#0072b2",
    SILENT: "#f0e442",
    states.REPLICA: "#9ac3dd",
    states.STOPPED: "#e69f00",
    states.PAUSED: "#cc79a7",
    states.DOWN: "#555555",
    states.EMPTY: "#bbbbbb",
    PARTITIONED: "url(#cut)",
    LOST: "#e0182d",
}
_HATCHING = (
    '<pattern id="cut" width="6" height="6" patternUnits="userSpaceOnUse" patternTransform="rotate(45)">'
    '<path d="M1 0v6" stroke="#000" stroke-width="1.2"/><path d="M2.2 0v6" stroke="#fff" stroke-width="1.2"/></pattern>'
)
_BAR_HEIGHT, _LANE_HEIGHT, _LABEL_HEIGHT = 20, 26, 15
_MAX_LABEL_ROWS = 16
_MAX_NAMES = 6
_LOST_LABEL_WIDTH = 140
_PLURALS = {"is": "are", "has": "have", "loses": "lose", "starts": "start"}


@dataclass(frozen=True, slots=True)
class _Label:
    """A `text` about the position `x`. It is written right of `x` or, at the chart's edge, left of it."""

    text: str
    x: float
    top: float

    @property
    def span(self) -> tuple[float, float]:
        """The left and right edge of the text."""
        width = len(self.text) * CHARACTER_WIDTH
        return (self.x + 4, self.x + 4 + width) if self.x + 4 + width < WIDTH else (self.x - 4 - width, self.x - 4)

    def render(self) -> str:
        """Return this label as an SVG `<text>` element."""
        if self.span[0] > self.x:
            return svg_text(round(self.x + 4, 1), self.top + 11, self.text)
        return svg_text(round(self.x - 4, 1), self.top + 11, self.text, ' text-anchor="end"')


def draw_timeline_chart(title: str, timeline: Timeline) -> str:
    """Return an SVG chart of `timeline`, with one lane per host that is colored by the host's state."""
    axis = ChartAxis([0.0, timeline.length_ms / 1000], LEFT, WIDTH - RIGHT)
    lanes = {name: _list_bars(timeline, name, axis) for name in timeline.lanes}
    drawn = {kind for bars in lanes.values() for kind, _, _ in bars} | ({LOST} if timeline.lost_writes else set())
    legend = [kind for kind in FILLS if kind in drawn]
    canvas = ChartCanvas(title, legend, [FILLS[kind] for kind in legend])
    canvas.parts += [_HATCHING] if PARTITIONED in drawn else []
    marks, labels = _label_events(timeline, axis, canvas.top)
    y = max((label.top + _LABEL_HEIGHT for label in labels), default=canvas.top) + 6
    lane_parts: list[str] = []
    for name, bars in lanes.items():
        lane_parts.append(svg_text(LEFT - 8, y + 14, name, ' text-anchor="end"'))
        for kind, x, end in bars:
            outline = f"M{x:g} {y:g}H{end:g}v{_BAR_HEIGHT}H{x:g}z"
            lane_parts.append(f'<path d="{outline}" fill="{FILLS[kind]}"><title>{kind}</title></path>')
        for x, end, count in _group_lost_writes(timeline.lost_writes.get(name, []), axis):
            outline = f"M{x - 1.5:.1f} {y + _BAR_HEIGHT / 2:g}H{end + 1.5:.1f}v{_BAR_HEIGHT / 2 + 14:g}H{x - 1.5:.1f}z"
            lane_parts.append(f'<path d="{outline}" fill="{FILLS[LOST]}"><title>{LOST}</title></path>')
            label = _Label(f"{count:,} lost", end + 2, y + _BAR_HEIGHT + 2)
            labels.append(label if label.span[0] > end else _Label(label.text, x - 2, label.top))
        y += _LABEL_HEIGHT if name in timeline.lost_writes else 0
        y += _LANE_HEIGHT
    canvas.bottom = y
    # Lines come first, so that they pass behind the lanes and hide nothing in them.
    canvas.parts += [_draw_line(mark, labels, canvas.bottom) for mark in marks]
    canvas.parts += [*lane_parts, *(label.render() for label in labels)]
    for tick in axis.ticks:
        canvas.parts.append(svg_text(axis.to_pixel(tick), canvas.bottom + 18, format_tick(tick), ' text-anchor="middle"'))
    canvas.draw_x_axis("time, s")
    return canvas.render_svg()


def _list_bars(timeline: Timeline, name: str, axis: ChartAxis) -> list[tuple[str, float, float]]:
    """Return the (kind, left, right) of each visible bar in the lane of the host `name`, from back to front."""
    changes = pairwise([*timeline.lanes[name], (timeline.length_ms, "")])
    spans = [(state, since_ms, until_ms) for (since_ms, state), (until_ms, _) in changes]
    spans += [(SILENT, *span) for span in timeline.silences.get(name, ())]
    spans += [(PARTITIONED, *span) for span in timeline.partitions.get(name, ())]
    bars = [(kind, axis.to_pixel(since_ms / 1000), axis.to_pixel(until_ms / 1000)) for kind, since_ms, until_ms in spans]
    return [(kind, left, right) for kind, left, right in bars if right - left >= 0.5]


def _group_lost_writes(times_ms: list[int], axis: ChartAxis) -> list[tuple[float, float, int]]:
    """Return the (left, right, count) of groups of lost writes that are far enough apart to have a label each."""
    groups: list[tuple[float, float, int]] = []
    for x in (axis.to_pixel(time_ms / 1000) for time_ms in times_ms):
        if groups and x - groups[-1][1] < _LOST_LABEL_WIDTH:
            groups[-1] = groups[-1][0], x, groups[-1][2] + 1
        else:
            groups.append((x, x, 1))
    return groups


def _label_events(timeline: Timeline, axis: ChartAxis, top: float) -> tuple[list[_Label], list[_Label]]:
    """Lay out a label for each fault and election, in rows from `top` down. Return all labels, and the labels that fit.

    A label goes below every earlier one that it would overlap, so that its line starts under them.
    """
    marks: list[_Label] = []
    visible: list[_Label] = []
    for time_ms, hosts, text in timeline.merge_events(major=True):
        if text.startswith(ACKNOWLEDGES):
            continue
        verb, _, rest = ("is elected" if ELECTION_WON in text else text).partition(" ")
        names = ", ".join(hosts) if len(hosts) <= _MAX_NAMES else f"{len(hosts)} hosts"
        text = f"{names} {_PLURALS.get(verb, verb) if len(hosts) > 1 else verb} {rest}".strip()
        x = axis.to_pixel(time_ms / 1000)
        left, right = _Label(text, x, top).span
        rows = (other.top + _LABEL_HEIGHT for other in visible if other.span[0] - 8 < right and left < other.span[1] + 8)
        marks.append(_Label(text, x, max(rows, default=top)))
        if marks[-1].top < top + _MAX_LABEL_ROWS * _LABEL_HEIGHT:
            visible.append(marks[-1])
    return marks, visible


def _draw_line(mark: _Label, labels: list[_Label], bottom: float) -> str:
    """Return the vertical line from `mark` down to `bottom`, interrupted wherever it would cross one of the `labels`."""
    crossed = sorted({label.top for label in labels if label.top > mark.top and label.span[0] < mark.x < label.span[1]})
    gaps = "".join(f"V{top:g}m0 {_LABEL_HEIGHT}" for top in crossed)
    return f'<path class="a" d="M{mark.x:g} {mark.top:g}{gaps}V{bottom:g}"><title>{escape_xml(mark.text)}</title></path>'
