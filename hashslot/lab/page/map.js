// The slot map: slots from left to right, a band that shows their owners, and above it bars that show their heat.

import { $, Plot, formatCount, formatShardName, paintShard, setText, svg } from "./dom.js";

const SLOTS = 16384, LEFT = 40, TOP = 8, BAND = 22, AXIS = 16, CHARACTER_WIDTH = 7.2;
const MIN_BAR_WIDTH = 3.5, MIN_RANGE_WIDTH = 2, NARROW_RANGE_WIDTH = 12;
const LINGER_MS = 2000;  // A slot that has moved stays marked for this long, so that a quick migration can be seen.
const KEY_STEPS = { ArrowRight: 1, ArrowLeft: -1, ArrowUp: 64, ArrowDown: -64, PageUp: 1024, PageDown: -1024, Home: -SLOTS, End: SLOTS };

const formatShare = (share) => `${+(100 * share).toPrecision(2)} %`;

// Joins the inclusive `ranges` that touch.
function mergeRanges(ranges) {
  const merged = [];
  for (const [first, last] of ranges) {
    if (merged.at(-1)?.[1] === first - 1) merged.at(-1)[1] = last;
    else merged.push([first, last]);
  }
  return merged;
}

export class SlotMap {
  constructor(container) {
    this.container = container;
    this.shares = new Float64Array(SLOTS);  // Each slot's share of the heat.
    this.shards = new Int16Array(SLOTS).fill(-1);
    this.movedAt = new Float64Array(SLOTS).fill(-Infinity);
    this.cursor = null;
    this.cursorLine = svg("line", { class: "cursor", y1: 0 });
    this.plot = new Plot(container, (width, height) => this.cluster ? this.paint(width, height) : []);
    const point = (event) => {
      const box = container.getBoundingClientRect();
      this.moveCursor(Math.floor((event.clientX - box.left - LEFT) / (box.width - LEFT) * SLOTS));
    };
    container.addEventListener("pointermove", point);
    container.addEventListener("pointerdown", point);
    container.addEventListener("keydown", (event) => {
      if (!(event.key in KEY_STEPS)) return;
      event.preventDefault();
      this.moveCursor(this.cursor + KEY_STEPS[event.key]);
    });
  }

  // Decodes a frame's heat, whose bytes are logarithmic up to `maximum`. Older recordings do not give the maximum.
  setHeat(encoded, maximum) {
    if (encoded === this.encoded) return;
    this.encoded = encoded;
    this.hasScale = maximum !== undefined;
    const bytes = atob(encoded), scale = Math.log1p(maximum ?? 1000) / 255;
    const values = this.shares.map((_, slot) => Math.expm1(bytes.charCodeAt(slot) * scale));
    const total = values.reduce((sum, value) => sum + value) || 1;
    this.shares = values.map((value) => value / total);
    this.plot.draw();
  }

  show(cluster) {
    this.cluster = cluster;
    const signature = JSON.stringify([cluster.slots, cluster.moving, cluster.unserved]);
    if (signature !== this.signature) {
      this.signature = signature;
      for (const [first, last, owner] of cluster.slots) {
        const shard = cluster.nodes.get(owner)?.shard ?? -1;
        for (let slot = first; slot <= last; slot++) if (this.shards[slot] !== shard && this.shards[slot] >= 0) this.movedAt[slot] = performance.now();
        this.shards.fill(shard, first, last + 1);
      }
      this.plot.draw();
      clearTimeout(this.lingerTimer);
      this.lingerTimer = setTimeout(() => this.plot.draw(), LINGER_MS);
    }
    this.describeCursor();
  }

  moveCursor(slot) {
    this.cursor = Math.min(SLOTS - 1, Math.max(0, slot));
    this.placeCursor();
    this.describeCursor();
  }

  placeCursor() {
    const x = LEFT + (this.cursor + 0.5) / SLOTS * (this.container.clientWidth - LEFT);
    for (const [name, value] of [["x1", x], ["x2", x], ["y2", this.container.clientHeight - AXIS]]) this.cursorLine.setAttribute(name, value);
  }

  describeCursor() {
    if (this.cursor === null || !this.cluster) return;
    const { cursor, cluster } = this, find = (ranges) => ranges.find(([first, last]) => first <= cursor && cursor <= last);
    const name = (id) => cluster.nodes.get(id)?.label ?? "no owner", move = find(cluster.moving);
    const text = `Slot ${cursor}: ${name(find(cluster.slots)?.[2])}${find(cluster.unserved) ? ", unserved" : ""}${move ? `, migrating to ${name(move[3])}` : ""}`;
    if (text === $("slot").textContent) return;
    setText($("slot"), text);
    this.container.setAttribute("aria-valuenow", cursor);
    this.container.setAttribute("aria-valuetext", text);
  }

  paint(width, height) {
    const x = (slot) => LEFT + slot / SLOTS * (width - LEFT), bandTop = height - AXIS - BAND;
    const hatch = svg("pattern", { id: "hatch", width: 8, height: 8, patternUnits: "userSpaceOnUse", patternTransform: "rotate(45)" },
      svg("rect", { width: 8, height: 8 }), svg("path", { d: "M4 0v8" }));
    const ticks = [];
    for (let slot = 0; slot <= SLOTS; slot += width > 640 ? 2048 : 4096)
      ticks.push(svg("text", { x: x(slot), y: height - 2, "text-anchor": slot === 0 ? "start" : slot === SLOTS ? "end" : "middle" }, Math.min(slot, SLOTS - 1)));
    this.placeCursor();
    return [hatch, ...this.paintHeat(x, width, bandTop - 2), ...this.paintOwners(x, bandTop), ...this.paintUnserved(x, bandTop + BAND),
      this.paintMoves(x, bandTop), ...ticks, this.cursorLine];
  }

  // A bar sums up several slots, and has the colour of the hottest. The scale is a square root, so that small bars show.
  paintHeat(x, width, bottom) {
    const step = 2 ** Math.ceil(Math.log2(SLOTS * MIN_BAR_WIDTH / Math.max(width - LEFT, 1))), bars = [];
    for (let first = 0; first < SLOTS; first += step) {
      const shares = this.shares.subarray(first, first + step), hottest = first + shares.indexOf(Math.max(...shares));
      bars.push({ first, share: shares.reduce((sum, share) => sum + share), shard: this.shards[hottest] });
    }
    const highest = Math.max(...bars.map(({ share }) => share)), top = [0.04, 0.08, 0.16, 0.32, 0.64].find((limit) => limit >= highest) ?? 1;
    const y = (share) => bottom - Math.sqrt(share / top) * (bottom - TOP), paths = new Map();
    for (const { first, share, shard } of bars)
      if (share) paths.set(shard, `${paths.get(shard) ?? ""}M${x(first).toFixed(1)} ${bottom}V${y(share).toFixed(1)}H${(x(first + step) - 0.8).toFixed(1)}V${bottom}z`);
    const scale = [top, top / 4].flatMap((share) => [
      svg("line", { class: "grid", x1: LEFT, x2: width, y1: y(share), y2: y(share) }),
      svg("text", { x: LEFT - 6, y: y(share) + 4, "text-anchor": "end" }, this.hasScale ? formatShare(share) : ""),
    ]);
    return [...scale, ...[...paths].map(([shard, d]) => paintShard(svg("path", { class: "heat", d }), shard < 0 ? undefined : shard))];
  }

  // Narrow ranges are drawn last and in full colour, so that a single slot shows.
  paintOwners(x, top) {
    const wide = [], narrow = [], labels = [];
    for (const [first, last, owner] of this.cluster.slots) {
      const node = this.cluster.nodes.get(owner), width = x(last + 1) - x(first), isNarrow = last - first < 64 && width < NARROW_RANGE_WIDTH;
      const box = { class: isNarrow ? "range narrow" : "range", x: x(first), y: top, width: Math.max(width, MIN_RANGE_WIDTH), height: BAND };
      (isNarrow ? narrow : wide).push(paintShard(svg("rect", box), node?.shard));
      const name = node && formatShardName(node.shard);
      const count = last - first + 1, total = node && node.slots > count ? ` of ${formatCount(node.slots)}` : "";
      const texts = node ? [`${name} · ${node.label} · ${formatCount(count)}${total} slots`, `${name} · ${node.label}`, name] : [];
      const text = texts.find((candidate) => candidate.length * CHARACTER_WIDTH < width - 8);
      if (text) labels.push(svg("text", { class: "owner", x: x(first) + width / 2, y: top + 15 }, text));
    }
    return [...wide, ...narrow, ...labels];
  }

  paintUnserved(x, bottom) {
    return mergeRanges(this.cluster.unserved).flatMap(([first, last]) => {
      const width = Math.max(x(last + 1) - x(first), MIN_RANGE_WIDTH), middle = x(first) + width / 2;
      const area = svg("rect", { class: width > MIN_RANGE_WIDTH ? "unserved" : "unserved narrow", x: x(first), y: 1, width, height: bottom - 1 });
      const text = [`Slots ${first}–${last} are unserved`, "Unserved"].find((candidate) => candidate.length * 8 + 16 < width);
      if (!text) return [area];
      return [area, svg("g", { class: "unserved-label" }, svg("rect", { x: middle - text.length * 4 - 6, y: bottom / 2 - 12, width: text.length * 8 + 12, height: 24, rx: 12 }),
        svg("text", { x: middle, y: bottom / 2 + 4 }, text))];
    });
  }

  // Puts a triangle on the band wherever slots are migrating, or have just moved.
  paintMoves(x, top) {
    const since = performance.now() - LINGER_MS + 100, isMoving = new Uint8Array(SLOTS);
    for (const [first, last] of this.cluster.moving) isMoving.fill(1, first, last + 1);
    let d = "", next = 0;
    for (let slot = 0; slot < SLOTS; slot++) {
      if (!(isMoving[slot] || this.movedAt[slot] > since) || x(slot) < next) continue;
      d += `M${(x(slot) - 4).toFixed(1)} ${top - 1}h8l-4 8z`;
      next = x(slot) + 8;
    }
    return svg("path", { class: "migrating", d });
  }
}
