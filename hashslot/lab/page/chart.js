// Latency over the last two minutes, on a logarithmic scale: a millisecond of every day and a second of a failover both show.

const SECONDS = 120, FOOT = 8, LEFT = 56, LEAST_MS = 0.1;

export class Chart {
  constructor(canvas) {
    this.canvas = canvas;
    this.past = [];  // Figures of the client, one a second.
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
    const { canvas, past } = this, sharp = devicePixelRatio || 1, width = canvas.clientWidth, height = canvas.clientHeight;
    if (canvas.width !== Math.round(width * sharp) || canvas.height !== Math.round(height * sharp)) {
      canvas.width = Math.round(width * sharp);
      canvas.height = Math.round(height * sharp);
    }
    const pen = canvas.getContext("2d"), style = getComputedStyle(canvas), ink = (name) => style.getPropertyValue(name);
    const told = past.filter((one) => one.p99 !== null), most = Math.max(10, ...told.map((one) => one.p99));
    const decades = Math.ceil(Math.log10(most / LEAST_MS)), top = 8, foot = height - FOOT - 4;
    const x = (at) => LEFT + (at + SECONDS - past.length) * (width - LEFT) / SECONDS;
    const y = (ms) => foot - (foot - top) * Math.log10(Math.max(ms, LEAST_MS) / LEAST_MS) / decades;
    pen.setTransform(sharp, 0, 0, sharp, 0, 0);
    pen.clearRect(0, 0, width, height);
    pen.font = "12px system-ui, sans-serif";
    pen.textAlign = "right";
    pen.textBaseline = "middle";
    for (let decade = 0; decade <= decades; decade++) {
      const ms = LEAST_MS * 10 ** decade, at = Math.round(y(ms)) + 0.5;
      pen.strokeStyle = ink("--line");
      pen.lineWidth = 1;
      pen.beginPath(); pen.moveTo(LEFT, at); pen.lineTo(width, at); pen.stroke();
      pen.fillStyle = ink("--quiet");
      pen.fillText(ms < 1000 ? `${+ms.toPrecision(1)} ms` : `${Math.round(ms / 1000)} s`, LEFT - 6, at);
    }
    pen.lineWidth = 2;
    for (const [name, colour] of [["p99", "--quiet"], ["p50", "--accent"]]) {
      pen.strokeStyle = ink(colour);
      pen.beginPath();
      past.forEach((one, at) => { if (one[name] !== null) pen.lineTo(x(at), y(one[name])); });
      pen.stroke();
    }
    pen.fillStyle = ink("--bad");
    past.forEach((one, at) => { if (one.errors) pen.fillRect(x(at), height - FOOT, Math.max(2, (width - LEFT) / SECONDS), FOOT); });
  }
}
