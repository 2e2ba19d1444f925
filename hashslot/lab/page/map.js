// The map of all slots: one pixel each, 128 in a row. A colour is an owner, its strength the slot's load.

const SLOTS = 16384, SIDE = 128, NOBODY = -1, STAYS = -2, LINGER_MS = 1500, HUES = [212, 32, 140, 282, 62, 182, 325, 100, 245, 16];
const NAMED_ROWS = 8;  // A run of fewer rows has no room for its owner's name.
const dark = matchMedia("(prefers-color-scheme: dark)"), still = matchMedia("(prefers-reduced-motion: reduce)");

// Blue, orange, green, violet first: these are told apart by nearly everybody.
export function colour(place, heat = 0.6) {
  if (place === NOBODY) return dark.matches ? "#3a3d41" : "#d4d5d2";
  return `hsl(${HUES[place] ?? (place * 137.5) % 360} 70% ${dark.matches ? 26 + 46 * heat : 76 - 46 * heat}%)`;
}

export class SlotMap {
  // names: where the owners' names are written. tell: hears which slot is pointed at.
  constructor(canvas, names, tell) {
    this.canvas = canvas;
    this.names = names;
    this.tell = tell;
    this.context = canvas.getContext("2d");
    this.owners = new Int16Array(SLOTS).fill(NOBODY);
    this.targets = new Int16Array(SLOTS).fill(STAYS);
    this.heat = new Uint8Array(SLOTS);
    this.before = new Int16Array(SLOTS);  // Whose a slot was,
    this.since = new Float64Array(SLOTS).fill(-LINGER_MS);  // and until when: a quick move would not be seen.
    this.cursor = 0;
    this.due = null;
    this.shades = new Map();
    dark.addEventListener("change", () => { this.shades.clear(); this.draw(); });
    const point = (event) => {
      const box = canvas.getBoundingClientRect(), at = (x, size) => Math.min(SIDE - 1, Math.max(0, Math.floor(x / size * SIDE)));
      this.go(at(event.clientY - box.top, box.height) * SIDE + at(event.clientX - box.left, box.width));
    };
    canvas.addEventListener("pointermove", point);
    canvas.addEventListener("pointerdown", point);
    canvas.addEventListener("keydown", (event) => {
      const by = { ArrowRight: 1, ArrowLeft: -1, ArrowDown: SIDE, ArrowUp: -SIDE, PageDown: SIDE * 16, PageUp: -SIDE * 16 }[event.key];
      const to = by ? this.cursor + by : { Home: 0, End: SLOTS - 1 }[event.key];
      if (to === undefined) return;
      event.preventDefault();
      this.go(Math.min(SLOTS - 1, Math.max(0, to)));
    });
  }

  go(slot) { this.cursor = slot; this.draw(); this.tell(slot); }

  // slots: [first, last, owner's place]. moving: [first, last, target's place]. names: by place.
  show(slots, moving, names) {
    const now = performance.now();
    for (const [start, end, place] of slots)
      for (let slot = start; slot <= end; slot++) {
        const old = this.owners[slot];
        if (old === place) continue;
        if (old !== NOBODY) { this.before[slot] = old; this.since[slot] = now; }
        this.owners[slot] = place;
      }
    this.targets.fill(STAYS);
    for (const [start, end, place] of moving) this.targets.fill(place, start, end + 1);
    this.draw();
    const wanted = slots.filter(([start, end]) => end - start >= NAMED_ROWS * SIDE);
    while (this.names.children.length > wanted.length) this.names.lastChild.remove();
    wanted.forEach(([start, end, place], at) => {
      const name = this.names.children[at] ?? this.names.appendChild(document.createElement("span"));
      const text = names.get(place) ?? "nobody", top = `${((start + end) / 2 / SLOTS * 100).toFixed(1)}%`;
      if (name.textContent !== text) name.textContent = text;
      if (name.style.top !== top) name.style.top = top;
    });
  }

  // 256 shades of one owner, as pixels.
  shadesOf(place) {
    if (!this.shades.has(place)) {
      const strip = new OffscreenCanvas(256, 1).getContext("2d", { willReadFrequently: true });
      for (let heat = 0; heat < 256; heat++) { strip.fillStyle = colour(place, heat / 255); strip.fillRect(heat, 0, 1, 1); }
      this.shades.set(place, new Uint32Array(strip.getImageData(0, 0, 256, 1).data.buffer));
    }
    return this.shades.get(place);
  }

  // Once for each picture that the screen shows, and not at all in the background.
  draw() { this.due ??= requestAnimationFrame(() => { this.due = null; this.paint(); }); }

  paint() {
    const image = this.context.createImageData(SIDE, SIDE), pixels = new Uint32Array(image.data.buffer);
    const shades = [], now = performance.now(), flips = still.matches ? 0 : Math.floor(now / 400) % 2;
    for (let slot = 0; slot < SLOTS; slot++) {
      let place = this.owners[slot];
      const to = now - this.since[slot] < LINGER_MS ? this.before[slot] : this.targets[slot];
      if (to !== STAYS && ((slot >> 1) + (slot >> 8) + flips) % 2) place = to;  // A slot on its way shows both its colours.
      const own = shades[place + 1] ??= this.shadesOf(place);
      pixels[slot] = own[this.heat[slot]];
    }
    if (document.activeElement === this.canvas) pixels[this.cursor] = dark.matches ? 0xffffffff : 0xff000000;
    this.context.putImageData(image, 0, 0);
  }
}
