// Helpers for building elements and formatting numbers. Text from a cluster is only ever set as text, never as markup.

export const $ = (id) => document.getElementById(id);

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children);
  return element;
}

export const html = (tag, attributes = {}, ...children) => fill(document.createElement(tag), attributes, children);
export const svg = (tag, attributes = {}, ...children) => fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

// Skips unchanged text, because screen readers announce every write.
export function setText(element, text) { if (element.textContent !== String(text)) element.textContent = text; }

export function setTextAndClass(element, text, className = "") {
  setText(element, text);
  if (element.className !== className) element.className = className;
}

const SHARD_COLORS = 8;

// Gives `element` the colour of shard `number`, as the CSS variable --shard, and returns it.
export function paintShard(element, number) {
  element.style.setProperty("--shard", number === undefined ? "var(--edge)" : `var(--shard-${number % SHARD_COLORS})`);
  return element;
}

// A plot that `paint(width, height)` draws as a list of SVG elements, at most once per animation frame.
export class Plot {
  constructor(container, paint) {
    this.root = container.appendChild(svg("svg", { "aria-hidden": "true" }));
    this.paint = () => this.root.replaceChildren(...paint(container.clientWidth, container.clientHeight));
    new ResizeObserver(() => this.draw()).observe(container);
  }

  draw() { this.scheduled ??= requestAnimationFrame(() => { this.scheduled = null; this.paint(); }); }
}

export const formatCount = new Intl.NumberFormat("en").format;
export const formatCompact = new Intl.NumberFormat("en", { notation: "compact" }).format;
export const formatPercent = (fraction) => typeof fraction === "number" ? `${(100 * fraction).toFixed(1)} %` : "–";
export const formatShardName = (number) => `Shard ${number < 26 ? String.fromCharCode(65 + number) : number + 1}`;

export function formatBytes(bytes) {
  for (const unit of ["B", "kB", "MB", "GB"]) {
    if (bytes < 1000) return `${bytes < 10 && unit !== "B" ? bytes.toFixed(1) : Math.round(bytes)} ${unit}`;
    bytes /= 1000;
  }
  return `${bytes.toFixed(1)} TB`;
}

export function formatDuration(ms) {
  if (ms === null || ms === undefined) return "–";
  return ms < 1000 ? `${ms < 100 ? +ms.toPrecision(2) : Math.round(ms)} ms` : `${+(ms / 1000).toFixed(1)} s`;
}
