// The slot map: one pixel per slot, 128 per row. The hue identifies the owner, and the shade shows the slot's load.

const SLOTS = 16384, SIDE = 128, NO_OWNER = -1, NOT_MOVING = -2, LINGER_MS = 1500, HUES = [212, 32, 140, 282, 62, 182, 325, 100, 245, 16];
const MIN_LABEL_ROWS = 8;  // A shorter range has no space for its owner's name.
const dark = matchMedia("(prefers-color-scheme: dark)"), reducedMotion = matchMedia("(prefers-reduced-motion: reduce)");

// Returns the CSS color for an owner. Blue, orange, green and violet come first, as most color-blind users can tell them apart.
export function color(owner, heat = 0.6) {
  if (owner === NO_OWNER) return dark.matches ? "#3a3d41" : "#d4d5d2";
  return `hsl(${HUES[owner] ?? (owner * 137.5) % 360} 70% ${dark.matches ? 26 + 46 * heat : 76 - 46 * heat}%)`;
}

export class SlotMap {
  // `names` is the element that holds the owner labels. `onCursor` is called with the slot under the cursor.
  constructor(canvas, names, onCursor) {
    this.canvas = canvas;
    this.names = names;
    this.onCursor = onCursor;
    this.context = canvas.getContext("2d");
    this.owners = new Int16Array(SLOTS).fill(NO_OWNER);
    this.targets = new Int16Array(SLOTS).fill(NOT_MOVING);
    this.heat = new Uint8Array(SLOTS);
    this.before = new Int16Array(SLOTS);  // Each slot's previous owner,
    this.since = new Float64Array(SLOTS).fill(-LINGER_MS);  // and when it changed, so that a quick move stays visible.
    this.cursor = 0;
    this.due = null;
    this.shades = new Map();
    dark.addEventListener("change", () => { this.shades.clear(); this.draw(); });
    const point = (event) => {
      const box = canvas.getBoundingClientRect(), at = (x, size) => Math.min(SIDE - 1, Math.max(0, Math.floor(x / size * SIDE)));
      this.moveCursor(at(event.clientY - box.top, box.height) * SIDE + at(event.clientX - box.left, box.width));
    };
    canvas.addEventListener("pointermove", point);
    canvas.addEventListener("pointerdown", point);
    canvas.addEventListener("keydown", (event) => {
      const by = { ArrowRight: 1, ArrowLeft: -1, ArrowDown: SIDE, ArrowUp: -SIDE, PageDown: SIDE * 16, PageUp: -SIDE * 16 }[event.key];
      const to = by ? this.cursor + by : { Home: 0, End: SLOTS - 1 }[event.key];
      if (to === undefined) return;
      event.preventDefault();
      this.moveCursor(Math.min(SLOTS - 1, Math.max(0, to)));
    });
  }

  moveCursor(slot) { this.cursor = slot; this.draw(); this.onCursor(slot); }

  // `slots` holds [first, last, owner], `moving` holds [first, last, target], and `names` maps owners to labels.
  // Owners and targets are color indexes.
  show(slots, moving, names) {
    const now = performance.now();
    for (const [start, end, owner] of slots)
      for (let slot = start; slot <= end; slot++) {
        const old = this.owners[slot];
        if (old === owner) continue;
        if (old !== NO_OWNER) { this.before[slot] = old; this.since[slot] = now; }
        this.owners[slot] = owner;
      }
    this.targets.fill(NOT_MOVING);
    for (const [start, end, owner] of moving) this.targets.fill(owner, start, end + 1);
    this.draw();
    const wanted = slots.filter(([start, end]) => end - start >= MIN_LABEL_ROWS * SIDE);
    while (this.names.children.length > wanted.length) this.names.lastChild.remove();
    wanted.forEach(([start, end, owner], at) => {
      const name = this.names.children[at] ?? this.names.appendChild(document.createElement("span"));
      const text = names.get(owner) ?? "no owner", top = `${((start + end) / 2 / SLOTS * 100).toFixed(1)}%`;
      if (name.textContent !== text) name.textContent = text;
      if (name.style.top !== top) name.style.top = top;
    });
  }

  // Returns the 256 shades of one owner's color, as pixel values.
  shadesOf(owner) {
    if (!this.shades.has(owner)) {
      const strip = new OffscreenCanvas(256, 1).getContext("2d", { willReadFrequently: true });
      for (let heat = 0; heat < 256; heat++) { strip.fillStyle = color(owner, heat / 255); strip.fillRect(heat, 0, 1, 1); }
      this.shades.set(owner, new Uint32Array(strip.getImageData(0, 0, 256, 1).data.buffer));
    }
    return this.shades.get(owner);
  }

  // Schedules at most one repaint per animation frame, and none in a background tab.
  draw() { this.due ??= requestAnimationFrame(() => { this.due = null; this.paint(); }); }

  paint() {
    const image = this.context.createImageData(SIDE, SIDE), pixels = new Uint32Array(image.data.buffer);
    const shades = [], now = performance.now(), flips = reducedMotion.matches ? 0 : Math.floor(now / 400) % 2;
    for (let slot = 0; slot < SLOTS; slot++) {
      let owner = this.owners[slot];
      const to = now - this.since[slot] < LINGER_MS ? this.before[slot] : this.targets[slot];
      if (to !== NOT_MOVING && ((slot >> 1) + (slot >> 8) + flips) % 2) owner = to;  // A migrating slot alternates both colors.
      const own = shades[owner + 1] ??= this.shadesOf(owner);
      pixels[slot] = own[this.heat[slot]];
    }
    if (document.activeElement === this.canvas) pixels[this.cursor] = dark.matches ? 0xffffffff : 0xff000000;
    this.context.putImageData(image, 0, 0);
  }
}
