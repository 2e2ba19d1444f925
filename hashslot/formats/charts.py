"""Draw line charts, bar charts and charts over time as small SVG files.

No plotting library is used, so the same data gives the same bytes on every machine, and a chart is small enough to
commit. Charts follow the reader's light or dark color scheme. The palette is colorblind-safe, and lines also differ by
marker or dashes.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from html import escape
from itertools import groupby

WIDTH, LEFT, RIGHT, PLOT_HEIGHT = 760, 76, 24, 300
COLOURS = ("#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#8a6d3b", "#666699")
MARKERS = ("circle", "square", "diamond", "triangle")
CHARACTER_WIDTH = 6.7
"""The average width of a character in pixels, at a font size of 12."""
LOG_SCALE_RATIO = 20
"""An axis is logarithmic if its maximum is at least this many times its minimum."""
_DASHES = ("none", "7 3", "2 3")
_SPAN_ROW_HEIGHT = 7
ValueSpread = tuple[float, float, float]
"""The minimum, the median and the maximum of repeated measurements."""

_STYLE = (
    "text{font:12px system-ui,sans-serif;fill:#222}"
    ".h{font-weight:600;font-size:14px}.v{font-size:10px}.a{stroke:#888}.g{stroke:#8884}"
    "@media(prefers-color-scheme:dark){text{fill:#ddd}}"
)


@dataclass(slots=True)
class ChartLine:
    """One named series of a line chart. Each point is (x, minimum y, median y, maximum y).

    A line that `is_calculated` is dashed and has no markers, so that it is not taken for a measurement.
    """

    name: str
    points: list[tuple[float, float, float, float]] = field(default_factory=list)
    is_calculated: bool = False


@dataclass(slots=True)
class TimedLine:
    """A line over time: its (time, value) `points`, with None for a gap, and the (start, end) of its `spans`."""

    name: str
    points: list[tuple[float, float | None]]
    spans: list[tuple[float, float]]


class ChartAxis:
    """A linear or logarithmic scale that maps `values` to the pixels from `first_px` to `last_px`."""

    def __init__(
        self, values: Sequence[float], first_px: float, last_px: float, *, from_zero: bool = False, is_linear: bool = False
    ) -> None:
        """Choose a scale and round ticks that cover `values`, mapped onto the pixels from `first_px` to `last_px`.

        The scale is logarithmic if the values are positive and differ by a factor of 20 or more, unless `is_linear`.
        `from_zero` makes a linear scale start at 0.
        """
        lowest, highest = min(values), max(values)
        self.is_log = not is_linear and lowest > 0 and highest / lowest >= LOG_SCALE_RATIO
        if self.is_log:
            self.ticks = _choose_log_ticks(lowest, highest)
        else:
            self.ticks = _choose_linear_ticks(0.0 if from_zero and lowest >= 0 else lowest, highest)
        self._low, self._high = min(self.ticks[0], lowest), max(self.ticks[-1], highest)
        self._first_px, self._last_px = first_px, last_px

    def to_pixel(self, value: float) -> float:
        """Return the pixel coordinate of `value`."""
        low, high = self._low, self._high
        if self.is_log:
            low, high, value = math.log(low), math.log(high), math.log(max(value, low))
        fraction = (value - low) / (high - low) if high > low else 0.5
        return round(self._first_px + fraction * (self._last_px - self._first_px), 1)


def _choose_linear_ticks(low: float, high: float) -> list[float]:
    """Return about five round tick values that span at least `low` to `high`."""
    span = high - low or abs(high) or 1.0
    step = 10 ** math.floor(math.log10(span / 5))
    step *= next(factor for factor in (1, 2, 5, 10) if span / (step * factor) <= 6)
    first, last = math.floor(low / step + 1e-9), math.ceil(high / step - 1e-9)
    return [round(index * step, 10) for index in range(first, max(last, first + 1) + 1)]


def _choose_log_ticks(low: float, high: float) -> list[float]:
    """Return tick values for a logarithmic axis that spans at least `low` to `high`."""
    decades = range(math.floor(math.log10(low)), math.ceil(math.log10(high)) + 1)
    factors = (1, 2, 5) if len(decades) <= 4 else (1,)
    ticks = [round(factor * 10.0**decade, 10) for decade in decades for factor in factors]
    first = max([index for index, tick in enumerate(ticks) if tick <= low], default=0)
    last = min([index for index, tick in enumerate(ticks) if tick >= high], default=len(ticks) - 1)
    return ticks[first : last + 1]


def format_tick(value: float) -> str:
    """Format an axis label, with thousands separators."""
    return f"{value:,.0f}" if abs(value) >= 1000 else f"{value:g}"


def escape_xml(text: str) -> str:
    """Escape `text` for XML, replacing unprintable characters with `?`."""
    return escape("".join(letter if letter.isprintable() else "?" for letter in text))


def svg_text(x: float, y: float, text: str, attributes: str = "") -> str:
    """Return an SVG `<text>` element at (`x`, `y`), with extra `attributes` inserted verbatim."""
    return f'<text x="{x:g}" y="{y:g}"{attributes}>{escape_xml(text)}</text>'


def _wrap_title(text: str, scale: float = 1.2) -> list[str]:
    """Split a chart title into lines that fit the chart's width, in a font of `scale` times the normal width."""
    lines, max_length = [""], int((WIDTH - 40) / CHARACTER_WIDTH / scale)
    for word in text.split():
        if lines[-1] and len(lines[-1]) + len(word) >= max_length:
            lines.append("")
        lines[-1] = f"{lines[-1]} {word}".strip()
    return lines


def _svg_marker(kind: str, x: float, y: float, colour: str) -> str:
    """Return the SVG element for a marker. `kind` is one of `MARKERS`, or "dashes" for the legend of a dashed line."""
    shapes = {
        "circle": f'<circle cx="{x:g}" cy="{y:g}" r="4" fill="{colour}"/>',
        "square": f'<path d="M{x - 4:g} {y - 4:g}h8v8h-8z" fill="{colour}"/>',
        "diamond": f'<path d="M{x:g} {y - 5:g}l5 5l-5 5l-5-5z" fill="{colour}"/>',
        "triangle": f'<path d="M{x:g} {y - 5:g}l5 9h-10z" fill="{colour}"/>',
        "dashes": f'<path d="M{x - 6:g} {y:g}h5m3 0h5" stroke="{colour}" stroke-width="2"/>',
    }
    return shapes[kind]


class ChartCanvas:
    """An SVG drawing that is laid out from top to bottom: title, legend, plot area."""

    def __init__(
        self, title: str, names: Sequence[str], colours: Sequence[str] = COLOURS, *, marks: Sequence[str] = ("square",)
    ) -> None:
        """Start an SVG chart by drawing its `title` and a legend of the series `names` in `colours`.

        `marks` are the marker shapes of the legend's entries. A second line of `title` becomes a subtitle.
        """
        self.parts: list[str] = []
        self.top = 8.0
        title, _, subtitle = title.partition("\n")
        self._title = title
        for line in _wrap_title(title):
            self.top += 18
            self.parts.append(svg_text(20, self.top, line, ' class="h"'))
        for line in _wrap_title(subtitle, 1.0) if subtitle else ():
            self.top += 18
            self.parts.append(svg_text(20, self.top, line))
        x, self.top = 20.0, self.top + 22
        for index, name in enumerate(names):
            width = 28 + len(name) * CHARACTER_WIDTH
            if x > 20 and x + width > WIDTH - 20:
                x, self.top = 20.0, self.top + 18
            colour = colours[index % len(colours)]
            self.parts.append(_svg_marker(marks[index % len(marks)], x + 5, self.top - 4, colour))
            self.parts.append(svg_text(x + 16, self.top, name))
            x += width
        self.top += 14 if names else -8
        self.bottom = self.top + PLOT_HEIGHT

    def draw_y_axis(self, axis: ChartAxis, label: str) -> None:
        """Draw the horizontal grid lines, their tick labels and the y-axis `label`."""
        for tick in axis.ticks:
            y = axis.to_pixel(tick)
            self.parts.append(f'<path class="g" d="M{LEFT} {y:g}H{WIDTH - RIGHT}"/>')
            self.parts.append(svg_text(LEFT - 8, y + 4, format_tick(tick), ' text-anchor="end"'))
        middle = (self.top + self.bottom) / 2
        self.parts.append(svg_text(18, middle, label, f' text-anchor="middle" transform="rotate(-90 18 {middle:g})"'))

    def draw_x_axis(self, label: str) -> None:
        """Draw the x-axis line and its `label`."""
        self.parts.append(f'<path class="a" d="M{LEFT} {self.bottom:g}H{WIDTH - RIGHT}"/>')
        self.parts.append(svg_text((LEFT + WIDTH - RIGHT) / 2, self.bottom + 40, label, ' text-anchor="middle"'))

    def render_svg(self) -> str:
        """Return the finished SVG document."""
        height = round(self.bottom + 54)
        head = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" width="{WIDTH}" role="img">'
        style = f"<title>{escape_xml(self._title)}</title><style>{_STYLE}</style>"
        return "\n".join([head, style, *self.parts, "</svg>"]) + "\n"


def draw_line_chart(title: str, x_label: str, y_label: str, lines: Sequence[ChartLine], *, is_linear: bool = False) -> str:
    """Return an SVG line chart. Each line connects medians, with error bars from minimum to maximum.

    With `is_linear`, the y-axis is never logarithmic.
    """
    marks = ["dashes" if line.is_calculated else MARKERS[index % len(MARKERS)] for index, line in enumerate(lines)]
    canvas = ChartCanvas(title, [line.name for line in lines] if len(lines) > 1 else [], marks=marks)
    x_axis = ChartAxis([point[0] for line in lines for point in line.points], LEFT + 14, WIDTH - RIGHT - 14)
    values = [value for line in lines for point in line.points for value in point[1:]]
    y_axis = ChartAxis(values, canvas.bottom, canvas.top, from_zero=True, is_linear=is_linear)
    canvas.draw_y_axis(y_axis, y_label)
    x_values = sorted({point[0] for line in lines for point in line.points})
    for tick in x_values if len(x_values) <= 8 else x_axis.ticks:
        canvas.parts.append(svg_text(x_axis.to_pixel(tick), canvas.bottom + 18, format_tick(tick), ' text-anchor="middle"'))
    for index, line in enumerate(lines):
        colour = COLOURS[index % len(COLOURS)]
        pixels = [(x_axis.to_pixel(x), *map(y_axis.to_pixel, ys)) for x, *ys in line.points]
        path = "L".join(f"{x:g} {middle:g}" for x, _, middle, _ in pixels)
        dashes = f' stroke-dasharray="{_DASHES[1]}"' if line.is_calculated else ""
        canvas.parts.append(f'<path d="M{path}" fill="none" stroke="{colour}" stroke-width="2"{dashes}/>')
        error_bars = "".join(f"M{x:g} {low:g}V{high:g}" for x, low, _, high in pixels if low != high)
        if error_bars:
            canvas.parts.append(f'<path d="{error_bars}" stroke="{colour}" opacity=".6"/>')
        if not line.is_calculated:
            canvas.parts += [_svg_marker(marks[index], x, middle, colour) for x, _, middle, _ in pixels]
    canvas.draw_x_axis(x_label)
    return canvas.render_svg()


def draw_time_chart(
    title: str, y_label: str, span_label: str, series: Sequence[TimedLine], *, is_linear: bool = False
) -> str:
    """Return an SVG chart of `series` over seconds, with their spans as bars on top. Equal names share a colour.

    With `is_linear`, the y-axis is never logarithmic.
    """
    names = list(dict.fromkeys(line.name for line in series))
    canvas = ChartCanvas(title, names if len(names) > 1 else [])
    x_axis = ChartAxis([0.0, *(time_s for line in series for time_s, _ in line.points)], LEFT, WIDTH - RIGHT)
    with_spans = sorted((line for line in series if line.spans), key=lambda line: names.index(line.name))
    if with_spans:
        y = canvas.top + _SPAN_ROW_HEIGHT * len(with_spans) / 2
        left = x_axis.to_pixel(min(line.spans[0][0] for line in with_spans))
        canvas.parts.append(svg_text(left - 6, y + 3, span_label, ' text-anchor="end"'))
    for line in with_spans:
        path = "".join(
            f"M{x_axis.to_pixel(start):g} {canvas.top + 3:g}H{x_axis.to_pixel(end):g}" for start, end in line.spans
        )
        canvas.parts.append(f'<path d="{path}" stroke="{COLOURS[names.index(line.name) % len(COLOURS)]}" stroke-width="5"/>')
        canvas.top += _SPAN_ROW_HEIGHT
    canvas.top += _SPAN_ROW_HEIGHT
    canvas.bottom = canvas.top + PLOT_HEIGHT
    values = [value for line in series for _, value in line.points if value is not None]
    y_axis = ChartAxis(values or [0.0], canvas.bottom, canvas.top, from_zero=True, is_linear=is_linear)
    canvas.draw_y_axis(y_axis, y_label)
    for tick in x_axis.ticks:
        canvas.parts.append(svg_text(x_axis.to_pixel(tick), canvas.bottom + 18, format_tick(tick), ' text-anchor="middle"'))
    canvas.draw_x_axis("time, s")
    canvas.parts += [_draw_time_series(line, names.index(line.name), x_axis, y_axis) for line in series]
    return canvas.render_svg()


def _draw_time_series(line: TimedLine, index: int, x_axis: ChartAxis, y_axis: ChartAxis) -> str:
    """Return the SVG path of `line`, in the style of the legend's entry `index`."""
    path = ""
    for is_gap, points in groupby(line.points, key=lambda point: point[1] is None):
        if not is_gap:
            path += "M" + "L".join(
                f"{x_axis.to_pixel(time_s):g} {y_axis.to_pixel(value or 0):g}" for time_s, value in points
            )
    style = f'stroke="{COLOURS[index % len(COLOURS)]}" stroke-dasharray="{_DASHES[index % len(_DASHES)]}"'
    return f'<path d="{path}" fill="none" stroke-width="2" stroke-linejoin="round" {style}/>'


def draw_bar_chart(
    title: str, x_label: str, y_label: str, groups: Sequence[str], bars: Mapping[str, Sequence[float | ValueSpread | None]],
    bands: Sequence[tuple[float, float]] = (),
) -> str:  # fmt: skip
    """Return an SVG chart of grouped bars, labelled with their values.

    `bars` maps each series to one value per group, or None for no bar. A spread also gets an error bar. `bands` has a
    range of values to shade behind each group.
    """
    canvas = ChartCanvas(title, list(bars) if len(bars) > 1 else [])
    values = [number for row in bars.values() for value in row if value is not None for number in _to_spread(value)]
    axis = ChartAxis([0.0, *values, *(high for _, high in bands)], canvas.bottom, canvas.top, from_zero=True)
    canvas.draw_y_axis(axis, y_label)
    group_width = (WIDTH - RIGHT - LEFT) / len(groups)
    width = min(60.0, group_width * 0.84 / len(bars))
    for index, (low, high) in enumerate(bands):
        outline = f"M{LEFT + group_width * index:.1f} {axis.to_pixel(low):g}V{axis.to_pixel(high):g}h{group_width:.1f}"
        canvas.parts.append(f'<path d="{outline}V{axis.to_pixel(low):g}z" fill="#8885"/>')
    for index, group in enumerate(groups):
        middle = LEFT + group_width * (index + 0.5)
        canvas.parts.append(svg_text(middle, canvas.bottom + 18, group, ' text-anchor="middle"'))
        for series_index, row in enumerate(bars.values()):
            if (value := row[index]) is not None:
                x = middle + (series_index - len(bars) / 2) * width
                canvas.parts += _draw_bar(_to_spread(value), x, width, axis, COLOURS[series_index % len(COLOURS)])
    canvas.draw_x_axis(x_label)
    return canvas.render_svg()


def stack_charts(upper: str, lower: str) -> str:
    """Return one SVG document with the chart `upper` above the chart `lower`."""
    upper_height, lower_height = (int(chart.split('"')[3].split()[-1]) for chart in (upper, lower))  # From the viewBox.
    head = upper.partition("\n")[0].replace(f' {upper_height}"', f' {upper_height + lower_height}"', 1)
    upper_parts, lower_parts = upper.splitlines()[1:-1], lower.splitlines()[2:-1]
    return "\n".join([head, *upper_parts, f'<g transform="translate(0 {upper_height})">', *lower_parts, "</g></svg>\n"])


def _to_spread(value: float | ValueSpread) -> ValueSpread:
    """Return `value` as a spread. A single number is its own minimum, median and maximum."""
    return value if isinstance(value, tuple) else (value, value, value)


def _draw_bar(spread: ValueSpread, x: float, width: float, axis: ChartAxis, colour: str) -> list[str]:
    """Return the SVG elements of a bar from 0 to the median of `spread`, with its error bar and its label."""
    low_px, median_px, high_px = map(axis.to_pixel, spread)
    zero_px = axis.to_pixel(0)
    parts = [f'<path d="M{x + 1:.1f} {zero_px:g}V{median_px:g}h{width - 2:.1f}V{zero_px:g}z" fill="{colour}"/>']
    label_x = x + width / 2
    if low_px != high_px:  # The error bar stands beside the label, which would look like the maximum on top of it.
        path = f"M{x + 1:.1f} {low_px:g}h6m-3 0V{high_px:g}m-3 0h6"
        parts.append(f'<path d="{path}" fill="none" stroke="#fff" stroke-width="3"/>')
        parts.append(f'<path d="{path}" fill="none" stroke="#222"/>')
        label_x += 3
    if width >= 22:
        _, value, _ = spread
        label = f"{value:.3g}" if abs(value) < 999.5 else format_tick(round(value))
        parts.append(svg_text(round(label_x, 1), min(median_px, zero_px) - 4, label, ' class="v" text-anchor="middle"'))
    return parts
