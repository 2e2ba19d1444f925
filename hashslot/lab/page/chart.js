// Throughput, p99 latency and errors over the last minute, in three lanes on one time axis, with marks for events.

import { Plot, formatCompact, formatCount, formatDuration, svg } from "./dom.js";

const WINDOW_S = 60, LANE_GAP = 12, AXIS = 16, LABEL_ROWS = 3, LABEL_HEIGHT = 13, CHARACTER_WIDTH = 7.2, MAX_MARKS = 100;

// The events that are marked, each with its label and CSS class. When labels do not fit, the earlier kinds here keep theirs.
const MARKS = {
  lost: (text) => [`${text.split(" ")[0]} lost`, "bad"],
  elected: () => ["promoted", "good"],
  done: (text) => [text.replace(/^[^:]*: /, "").replace(/ (?!zone-)\S*[\d:].*| none$| (by|from) .*/, ""), ""],
  failed: () => ["FAIL", "bad"],
  balancing: () => ["moving slots", ""],
};

// Rounds up to 1, 2, 4, 6 or 8 times a power of ten.
function roundUp(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return power * [1, 2, 4, 6, 8, 10].find((factor) => factor * power >= value);
}

export class Chart {
  constructor(container) {
    this.container = container;
    this.plot = new Plot(container, (width, height) => this.paint(width, height));
    this.reset();
  }

  reset() {
    this.points = [];
    this.marks = [];
    this.now = 0;
  }

  // Adds a frame's `client` field, unless it is the previous one again. Older recordings have only the frame's time.
  addPoint(frameTime, client) {
    const t = client.t ?? Math.floor(frameTime);
    if (client.requests === undefined || t <= this.points.at(-1)?.t) return;
    const point = { t, from: Math.max(this.points.at(-1)?.t ?? 0, t - 2), requests: client.requests, errors: client.errors, p99: "p99_1s" in client ? client.p99_1s : client.p99 };
    this.points = [...this.points.filter((old) => old.t >= t - WINDOW_S), point];
    this.container.setAttribute("aria-label", `Chart of the last minute. Now: ${point.requests} requests per second, p99 latency ${formatDuration(point.p99)}, ${point.errors} errors per second.`);
    this.advance(t);
  }

  addEvent({ t, kind, text }) {
    if (!Object.hasOwn(MARKS, kind)) return;
    const [label, className] = MARKS[kind](text);
    this.marks = [...this.marks.slice(-MAX_MARKS), { t, text, label, className, rank: Object.keys(MARKS).indexOf(kind) }];
    this.advance(t);
  }

  advance(t) {
    this.now = Math.max(this.now, t);
    this.plot.draw();
  }

  paint(width, height) {
    const left = width > 480 ? 138 : 122, end = Math.max(this.now + 1, WINDOW_S), start = end - WINDOW_S;
    const x = (t) => +(left + (t - start) / WINDOW_S * (width - left)).toFixed(1);
    const top = LABEL_ROWS * LABEL_HEIGHT + 6, bottom = height - AXIS, laneHeight = (bottom - top - 2 * LANE_GAP) / 3;
    const points = this.points.filter(({ t }) => t >= start), last = points.at(-1) ?? {};
    const highest = (name, least) => Math.max(least, ...points.map((point) => point[name]));
    const maxRate = roundUp(highest("requests", 10) * 1.05), maxErrors = roundUp(highest("errors", 10));
    const maxLatency = highest("p99", 1) > 2000 ? 10000 : 2000, minLatency = 0.1;
    const lanes = [
      { name: "Throughput", field: "requests", value: `${formatCompact(last.requests ?? 0)}/s`, ticks: [maxRate], format: formatCompact, scale: (rate) => rate / maxRate, fills: true },
      { name: "p99 latency", field: "p99", value: formatDuration(last.p99), ticks: laneHeight > 36 ? [1, 1000] : [1000], format: formatDuration,
        scale: (ms) => Math.log(Math.max(ms, minLatency) / minLatency) / Math.log(maxLatency / minLatency) },
      { name: "Errors", field: "errors", value: `${formatCount(last.errors ?? 0)}/s`, ticks: [maxErrors], format: formatCompact, scale: (rate) => rate / maxErrors, hasBars: true },
    ];
    const elements = lanes.flatMap((lane, index) => {
      const base = top + (index + 1) * laneHeight + index * LANE_GAP;
      return this.paintLane(lane, points, { x, left, width, base, laneHeight });
    });
    for (let step = width > 480 ? 10 : 20, t = Math.ceil(start / step) * step; t < end - 2; t += step)
      elements.push(svg("line", { class: "axis", x1: x(t), x2: x(t), y1: bottom, y2: bottom + 3 }), svg("text", { x: x(t), y: height - 1, "text-anchor": "middle" }, `${t} s`));
    return [...elements, ...this.paintMarks(x, start, width, bottom)];
  }

  paintLane(lane, points, { x, left, width, base, laneHeight }) {
    const y = (value) => +(base - Math.min(1, lane.scale(value)) * laneHeight).toFixed(1), middle = base - laneHeight / 2;
    const elements = [
      svg("text", { class: "lane-name", x: 0, y: middle - 4 }, lane.name),
      svg("text", { class: `lane-value ${lane.hasBars && points.at(-1)?.errors ? "bad" : ""}`, x: 0, y: middle + 15 }, lane.value),
      svg("line", { class: "axis", x1: left, x2: width, y1: base, y2: base }),
      ...lane.ticks.flatMap((tick) => [
        svg("line", { class: "grid", x1: left, x2: width, y1: y(tick), y2: y(tick) }),
        svg("text", { x: left - 6, y: y(tick) + 4, "text-anchor": "end" }, lane.format(tick)),
      ]),
    ];
    // A point describes the interval that ends at its time.
    const measured = points.filter((point) => typeof point[lane.field] === "number" && x(point.from) >= left);
    if (!measured.length) return elements;
    if (lane.hasBars) {
      const bars = measured.filter(({ errors }) => errors).map(({ t, from, errors }) => `M${x(from)} ${base}V${Math.min(y(errors), base - 2)}H${x(t) - 1}V${base}z`);
      return [...elements, svg("path", { class: "bars", d: bars.join("") })];
    }
    const line = measured.map((point) => `${x(point.t - 0.5)} ${y(point[lane.field])}`).join("L");
    if (lane.fills) elements.push(svg("path", { class: "area", d: `M${x(measured[0].t - 0.5)} ${base}L${line}V${base}z` }));
    return [...elements, svg("path", { class: "line", d: `M${line}` })];
  }

  // Each label takes the first free place beside the top of its line: a cause prefers the left, and an effect the right.
  // A mark without a place keeps its line and its tooltip. Labels are drawn last, and cover the lines that they cross.
  paintMarks(x, start, width, bottom) {
    const taken = Array.from({ length: LABEL_ROWS }, () => []), lines = [], labels = [];
    for (const { t, text, label, className } of this.marks.filter(({ t }) => t >= start).sort((a, b) => a.rank - b.rank || a.t - b.t)) {
      const size = label.length * CHARACTER_WIDTH + 8, at = x(t), sides = className ? [at - 3, at - size + 3] : [at - size + 3, at - 3];
      const place = sides.flatMap((from) => taken.map((_, row) => ({ row, from })))
        .find(({ row, from }) => from + size <= width && taken[row].every((other) => from + size <= other.from || from >= other.to));
      const y = place ? (place.row + 0.5) * LABEL_HEIGHT : LABEL_ROWS * LABEL_HEIGHT + 3, attributes = { class: `mark ${className}` };
      lines.push(svg("g", attributes, svg("title", {}, text), svg("line", { x1: at, x2: at, y1: y, y2: bottom })));
      const head = svg("g", attributes, svg("title", {}, text), svg("circle", { cx: at, cy: y, r: 2.5 }));
      labels.push(head);
      if (!place) continue;
      const isRight = place.from === at - 3;
      taken[place.row].push({ from: place.from, to: place.from + size });
      head.prepend(svg("rect", { x: place.from + 6 * isRight, y: y - 6, width: size - 6, height: 12 }));
      head.append(svg("text", { x: at + (isRight ? 5 : -5), y: y + 4, "text-anchor": isRight ? "start" : "end" }, label));
    }
    return [...lines, ...labels];
  }
}
