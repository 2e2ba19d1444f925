// Latency over the last two minutes. The scale is logarithmic, so that normal latency and a failover are both visible.

const SECONDS = 120, FOOT = 8, LEFT = 56, MIN_MS = 0.1;

export class Chart {
  constructor(canvas) {
    this.canvas = canvas;
    this.past = [];  // The load generator's metrics, one entry per second.
    this.due = null;
    new ResizeObserver(() => this.draw()).observe(canvas);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => this.draw());
  }

  add(second, client) {
    if (this.past.at(-1)?.second === second) return;
    if (this.past.at(-1)?.second > second) this.past = [];
    this.past.push({ second, ...client });
    if (this.past.length > SECONDS) this.past.shift();
    this.draw();
  }

  draw() { this.due ??= requestAnimationFrame(() => { this.due = null; this.paint(); }); }

  paint() {
    const { canvas, past } = this, pixelRatio = devicePixelRatio || 1, width = canvas.clientWidth, height = canvas.clientHeight;
    if (canvas.width !== Math.round(width * pixelRatio) || canvas.height !== Math.round(height * pixelRatio)) {
      canvas.width = Math.round(width * pixelRatio);
      canvas.height = Math.round(height * pixelRatio);
    }
    const context = canvas.getContext("2d"), style = getComputedStyle(canvas), cssColor = (name) => style.getPropertyValue(name);
    const measured = past.filter((point) => point.p99 !== null), maxMs = Math.max(10, ...measured.map((point) => point.p99));
    const decades = Math.ceil(Math.log10(maxMs / MIN_MS)), top = 8, foot = height - FOOT - 4;
    const x = (at) => LEFT + (at + SECONDS - past.length) * (width - LEFT) / SECONDS;
    const y = (ms) => foot - (foot - top) * Math.log10(Math.max(ms, MIN_MS) / MIN_MS) / decades;
    context.setTransform(pixelRatio, 0, 0, pixelRatio, 0, 0);
    context.clearRect(0, 0, width, height);
    context.font = "12px system-ui, sans-serif";
    context.textAlign = "right";
    context.textBaseline = "middle";
    for (let decade = 0; decade <= decades; decade++) {
      const ms = MIN_MS * 10 ** decade, at = Math.round(y(ms)) + 0.5;
      context.strokeStyle = cssColor("--line");
      context.lineWidth = 1;
      context.beginPath(); context.moveTo(LEFT, at); context.lineTo(width, at); context.stroke();
      context.fillStyle = cssColor("--quiet");
      context.fillText(ms < 1000 ? `${+ms.toPrecision(1)} ms` : `${Math.round(ms / 1000)} s`, LEFT - 6, at);
    }
    context.lineWidth = 2;
    for (const [name, color] of [["p99", "--quiet"], ["p50", "--accent"]]) {
      context.strokeStyle = cssColor(color);
      context.beginPath();
      past.forEach((point, at) => { if (point[name] !== null) context.lineTo(x(at), y(point[name])); });
      context.stroke();
    }
    context.fillStyle = cssColor("--bad");
    past.forEach((point, at) => { if (point.errors) context.fillRect(x(at), height - FOOT, Math.max(2, (width - LEFT) / SECONDS), FOOT); });
  }
}
