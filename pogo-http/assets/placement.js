// The picture of placement: a column for each member, a cell for each child. A child keeps its cell while it stays.

import { count, natural, now, printable, STATES } from "./words.js";

const REDRAW = 100;
// Cells of one pixel are hard to hit: rather a taller picture than those.
const TALLEST = 520;
const LIT = 1600;
// A member that comes back soon finds its column where it was.
const STAYS = 120_000;
const SIZES = [34, 30, 26, 22, 19, 16, 14, 12, 10, 8, 7, 6, 5, 4, 3, 2, 1];
const still = matchMedia("(prefers-reduced-motion: reduce)");

class Column {
  constructor(name) {
    this.name = name;
    this.cells = [];
    this.size = 0;
    /** No cell before this one is free. */
    this.full = 0;
  }

  take(child) {
    while (this.cells[this.full]) this.full += 1;
    child.column = this;
    child.slot = this.full;
    this.cells[this.full] = child;
    this.size += 1;
  }

  release(child) {
    this.cells[child.slot] = null;
    this.full = Math.min(this.full, child.slot);
    this.size -= 1;
    while (this.cells.length > 0 && !this.cells.at(-1)) this.cells.pop();
  }
}

/** `#rrggbb` as [r, g, b]. */
const rgb = (hex) => [1, 3, 5].map((at) => Number.parseInt(hex.slice(at, at + 2), 16));

export class Placement {
  constructor(model, canvas, tip, open) {
    this.model = model;
    this.canvas = canvas;
    this.tip = tip;
    this.open = open;
    this.context = canvas.getContext("2d");
    this.columns = new Map();
    this.lit = new Set();
    /** Cells that differ from what was drawn, as [column, slot]. */
    this.touched = [];
    this.capacity = 0;
    this.drawn = 0;
    this.chosen = null;
    // Asked for at each change, the width would have the page laid out twice.
    this.width = 0;
    new ResizeObserver(([{ contentRect }]) => { this.width = contentRect.width; this.choose(null); this.draw(); }).observe(canvas.parentElement);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => { this.colours = null; this.draw(); });
    canvas.addEventListener("pointermove", (event) => this.choose(this.at(event)));
    canvas.addEventListener("pointerleave", () => this.choose(null));
    canvas.addEventListener("blur", () => this.choose(null));
    canvas.addEventListener("click", (event) => { const child = this.at(event); if (child) open(child.id); });
    canvas.addEventListener("keydown", (event) => this.key(event));
  }

  take(change) {
    if (change.all) {
      this.columns.clear();
      this.lit.clear();
      this.choose(null);
    }
    if (change.known) this.painted = null;
    for (const child of change.gone) this.remove(child);
    const until = performance.now() + LIT;
    for (const child of change.changed) {
      if (STATES[child.status].suspended) {
        this.remove(child);
        continue;
      }
      const name = this.model.memberOf(child);
      if (child.column?.name !== name) {
        this.release(child);
        this.column(name).take(child);
        child.lit = change.known ? 0 : until;
        if (!change.known) this.lit.add(child);
      }
      if (!change.known) this.touched.push([child.column, child.slot]);
    }
    this.order();
    this.later();
  }

  remove(child) {
    this.release(child);
    this.lit.delete(child);
    if (child === this.chosen) this.choose(null);
  }

  release(child) {
    if (!child.column) return;
    this.touched.push([child.column, child.slot]);
    child.column.release(child);
    child.column = null;
  }

  column(name) {
    let column = this.columns.get(name);
    if (!column) this.columns.set(name, column = new Column(name));
    return column;
  }

  /** Which columns there are: members, those that went lately, and whatever still has children. */
  order() {
    for (const name of this.model.members.keys()) this.column(name);
    for (const [name, column] of this.columns) {
      const left = now() - Date.parse(this.model.left.get(name)?.since);
      if (column.size === 0 && !this.model.members.has(name) && !(left < STAYS)) this.columns.delete(name);
    }
    this.shown = [...this.columns.values()].sort((a, b) => (a.name === "") - (b.name === "") || natural(a.name, b.name));
  }

  later() {
    if (this.timer) return;
    const wait = Math.max(0, this.drawn + REDRAW - performance.now());
    if (wait === 0) this.draw();
    else this.timer = setTimeout(() => this.draw(), wait);
  }

  /** The largest cells with which all columns fit; some slack, so that few moves change the layout. */
  layout(width) {
    const most = Math.max(1, ...this.shown.map((column) => column.cells.length));
    if (most > this.capacity || most < this.capacity / 2) this.capacity = Math.ceil(most * 1.08) + 1;
    const columns = Math.max(1, this.shown.length);
    const height = Math.min(400, Math.max(170, innerHeight * 0.3));
    let best;
    for (const size of SIZES) {
      for (let bands = 1; bands <= Math.min(columns, 12); bands += 1) {
        const across = Math.ceil(columns / bands);
        const step = Math.floor(width / across);
        const gap = step > 40 ? 12 : step > 16 ? 2 : 1;
        const fit = Math.floor((step - gap) / size);
        if (fit < 1) continue;
        const wide = Math.min(fit, this.capacity);
        const head = step >= 34 ? 20 : 0;
        const tall = Math.ceil(this.capacity / wide) * size + head + 6;
        const layout = { size, across, step, gap, wide, head, tall, height: tall * bands };
        if (layout.height <= (size === 2 ? TALLEST : height)) return layout;
        if (!best || layout.height < best.height) best = layout;
      }
    }
    return best;
  }

  readColours() {
    const style = getComputedStyle(document.documentElement);
    const of = (name) => rgb(style.getPropertyValue(name).trim());
    this.colours = { states: STATES.map((_, at) => of(`--s${at}`)), lit: of("--text"), ground: of("--ground"), text: of("--text"), faint: of("--faint"), sign: of("--panel") };
  }

  draw() {
    clearTimeout(this.timer);
    this.timer = null;
    const width = this.width ||= this.canvas.parentElement.clientWidth;
    if (width === 0 || !this.shown) {
      // Out of sight: drawn anew when it is back.
      this.painted = null;
      this.touched = [];
      this.lit.clear();
      return;
    }
    this.drawn = performance.now();
    if (!this.colours) this.readColours();
    const layout = this.layout(width);
    this.laid = layout;
    const scale = devicePixelRatio || 1;
    const [w, h] = [Math.round(width * scale), Math.round(layout.height * scale)];
    if (this.canvas.width !== w || this.canvas.height !== h) {
      this.canvas.width = w;
      this.canvas.height = h;
      this.canvas.style.height = `${layout.height}px`;
    }
    const { context } = this;
    context.setTransform(1, 0, 0, 1, 0, 0);
    if (layout.size < 10) this.drawPoints(layout, scale, w, h);
    else context.clearRect(0, 0, w, h);
    this.touched = [];
    context.setTransform(scale, 0, 0, scale, 0, 0);
    if (layout.size >= 10) this.drawCells(layout);
    if (layout.head > 0) this.drawNames(layout);
    this.drawChosen(layout);
    for (const child of this.lit) if (child.lit <= this.drawn) this.lit.delete(child);
    if (this.lit.size > 0) this.later();
    this.tell();
  }

  place(at, { across, step, tall, head }) {
    return [(at % across) * step, Math.floor(at / across) * tall + head];
  }

  /** A child's colour; one that has just come is nearer to the colour of text. */
  colour(child) {
    const colour = this.colours.states[child.status];
    const rest = child.lit - this.drawn;
    if (rest <= 0) return colour;
    const share = still.matches ? 0.8 : Math.min(1, rest / LIT + 0.15);
    return colour.map((part, at) => Math.round(part + (this.colours.lit[at] - part) * share));
  }

  /** Many cells: written as pixels that are kept, so that a change costs only the cells that it touches. */
  drawPoints(layout, scale, w, h) {
    const packed = ([r, g, b]) => ((255 << 24) | (b << 16) | (g << 8) | r) >>> 0;
    const states = this.colours.states.map(packed);
    const ground = packed(this.colours.ground);
    const { size, wide } = layout;
    const side = Math.round((size >= 4 ? size - 1 : size) * scale);
    const laid = [w, h, ...Object.values(layout), ...this.shown.map((column) => column.name), ground].join();
    const anew = this.painted !== laid;
    if (anew) this.image = this.context.createImageData(w, h);
    this.painted = laid;
    const pixels = new Uint32Array(this.image.data.buffer);
    const paint = (column, slot) => {
      const child = column.cells[slot];
      const colour = !child ? ground : child.lit > this.drawn ? packed(this.colour(child)) : states[child.status];
      const left = column.x + Math.round((slot % wide) * size * scale);
      const top = column.y + Math.round(Math.floor(slot / wide) * size * scale);
      for (let line = top * w + left, end = line + side * w; line < end; line += w) {
        for (let pixel = line; pixel < line + side; pixel += 1) pixels[pixel] = colour;
      }
    };
    if (anew) {
      this.shown.forEach((column, at) => {
        [column.x, column.y] = this.place(at, layout).map((edge) => Math.round(edge * scale));
        const bottom = Math.min(h, column.y + Math.round((layout.tall - layout.head - 6) * scale));
        for (let row = column.y; row < bottom; row += 1) pixels.fill(ground, row * w + column.x, row * w + column.x + Math.round(wide * size * scale));
        for (let slot = 0; slot < column.cells.length; slot += 1) if (column.cells[slot]) paint(column, slot);
      });
    } else {
      for (const [column, slot] of this.touched) paint(column, slot);
      for (const child of this.lit) paint(child.column, child.slot);
    }
    this.context.putImageData(this.image, 0, 0);
  }

  drawCells(layout) {
    const { context } = this;
    const { size, wide } = layout;
    const side = size - 2;
    context.textAlign = "center";
    context.textBaseline = "middle";
    context.font = `700 ${Math.round(size * 0.6)}px system-ui, sans-serif`;
    this.shown.forEach((column, at) => {
      const [x, y] = this.place(at, layout);
      context.fillStyle = `rgb(${this.colours.ground})`;
      context.fillRect(x, y, wide * size, layout.tall - layout.head - 6);
      column.cells.forEach((child, slot) => {
        if (!child) return;
        const [left, top] = [x + (slot % wide) * size + 1, y + Math.floor(slot / wide) * size + 1];
        context.fillStyle = `rgb(${this.colour(child)})`;
        context.beginPath();
        context.roundRect(left, top, side, side, Math.min(4, size / 6));
        context.fill();
        if (child.status === 2) return;
        context.fillStyle = `rgb(${this.colours.sign})`;
        context.fillText(STATES[child.status].sign, left + side / 2, top + side / 2 + 1);
      });
    });
  }

  drawNames(layout) {
    const { context } = this;
    context.textAlign = "left";
    context.textBaseline = "alphabetic";
    context.font = "12px system-ui, sans-serif";
    const costs = this.model.costsByName();
    this.shown.forEach((column, at) => {
      const [x, y] = this.place(at, layout);
      const gone = column.name !== "" && !this.model.members.has(column.name);
      context.fillStyle = `rgb(${gone ? this.colours.faint : this.colours.text})`;
      const name = column.name === "" ? "no member" : printable(column.name);
      const member = this.model.members.get(column.name);
      const state = gone ? " – gone" : member?.cordoned ? " – cordoned" : member?.status === "draining" ? " – draining" : "";
      const cost = costs.has(column.name) ? ` · cost ${costs.get(column.name)}` : "";
      const texts = [`${name} · ${column.size}${cost}${state}`, `${name} · ${column.size}${state}`, `${name} · ${column.size}`, name];
      const room = layout.step - layout.gap;
      let text = texts.find((each) => context.measureText(each).width <= room) ?? name;
      while (text.length > 2 && context.measureText(text).width > room) text = `${text.slice(0, -2)}…`;
      context.fillText(text, x, y - 6);
    });
  }

  drawChosen(layout) {
    const child = this.chosen;
    if (!child?.column) return;
    const [left, top] = this.corner(child, layout);
    this.context.strokeStyle = `rgb(${this.colours.text})`;
    this.context.lineWidth = 2;
    this.context.strokeRect(left - 1, top - 1, layout.size + 1, layout.size + 1);
  }

  corner(child, layout) {
    const [x, y] = this.place(this.shown.indexOf(child.column), layout);
    return [x + (child.slot % layout.wide) * layout.size, y + Math.floor(child.slot / layout.wide) * layout.size];
  }

  at(event) {
    const layout = this.laid;
    if (!layout) return null;
    const box = this.canvas.getBoundingClientRect();
    const [x, y] = [event.clientX - box.left, event.clientY - box.top];
    const [column, band] = [Math.floor(x / layout.step), Math.floor(y / layout.tall)];
    if (column >= layout.across) return null;
    const across = Math.floor((x - column * layout.step) / layout.size);
    const down = Math.floor((y - band * layout.tall - layout.head) / layout.size);
    if (across < 0 || across >= layout.wide || down < 0) return null;
    return this.shown[band * layout.across + column]?.cells[down * layout.wide + across] ?? null;
  }

  choose(child, byKey = false) {
    if (child === this.chosen) return;
    this.chosen = child;
    this.tip.hidden = !child;
    this.canvas.style.cursor = child ? "pointer" : "";
    if (child) {
      const member = this.model.memberOf(child);
      this.tip.ariaLive = byKey ? "polite" : "off";
      this.tip.textContent = printable([child.id, this.model.kinds[child.kind], STATES[child.status].name, member && `on ${member}`, child.cost > 1 && `cost ${child.cost}`, child.note].filter(Boolean).join(" · "));
      const [left, top] = this.corner(child, this.laid);
      const room = this.canvas.parentElement.clientWidth - this.tip.offsetWidth;
      this.tip.style.left = `${Math.max(0, Math.min(left, room))}px`;
      this.tip.style.top = `${top + this.laid.size + 6}px`;
    }
    this.later();
  }

  key(event) {
    if (event.key === "Enter" && this.chosen) {
      this.open(this.chosen.id);
      return;
    }
    if (event.key === "Escape") this.choose(null);
    const steps = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -(this.laid?.wide ?? 1), ArrowDown: this.laid?.wide ?? 1 };
    const step = steps[event.key];
    if (!step || event.altKey || event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    this.choose(this.next(step) ?? this.chosen, true);
  }

  /** The next child in this direction, in the next column where this one ends. */
  next(step) {
    let at = this.chosen?.column ? this.shown.indexOf(this.chosen.column) : 0;
    let slot = this.chosen?.column ? this.chosen.slot + step : 0;
    while (this.shown[at]) {
      const { cells } = this.shown[at];
      for (; slot >= 0 && slot < cells.length; slot += Math.sign(step)) if (cells[slot]) return cells[slot];
      at += Math.sign(step);
      slot = step > 0 ? 0 : (this.shown[at]?.cells.length ?? 0) - 1;
    }
    return null;
  }

  tell() {
    const states = STATES.map((state, at) => [state.name, this.model.byStatus[at]]).filter(([, many]) => many > 0);
    const text = `${count(this.model.total(), "child", "children")} on ${count(this.model.members.size, "member")}: ${states.map(([name, many]) => `${many} ${name}`).join(", ") || "none yet"}. Arrow keys choose a child, Enter opens it.`;
    if (this.canvas.ariaLabel !== text) this.canvas.ariaLabel = text;
  }
}
