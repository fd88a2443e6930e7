// @ts-check
/// <reference lib="dom" />
// The panel of kinds: their counts and, for entities, the traffic of the whole cluster. It is hidden without entities.

import { read } from "./actions.js";
import { Plot } from "./plot.js";
import { Table } from "./table.js";
import { duration, make, natural, number, setText, stateElement, STATES } from "./words.js";

/** @import { Model } from "./model.js" */
/** @typedef {{ per_second: number, errors_per_second: number, p99_ms: number | null }} Traffic */
/** @typedef {Traffic & { handler: string, rejections_per_second: number, p50_ms: number | null }} Handler */
/**
 * @typedef {object} Kind
 * @property {string} kind
 * @property {boolean} is_entity
 * @property {{ is_estimate: boolean, shards: number, running_shards: number }} [sharded]
 * @property {number} [limit_used]
 * @property {number} running
 * @property {number} idle
 * @property {number} other
 * @property {number} unhealthy
 * @property {Handler[]} handlers
 * @property {{ id: string, member: string, per_second: number, busy: number }[]} busiest
 * @property {(Traffic & { at_ms: number })[]} history
 */
/** @typedef {{ window_ms: number, unreported: string[], kinds: Kind[] }} Summary */

const POLL_MS = 2_000;
const TIMEOUT_MS = 15_000;
const COUNTS = /** @type {const} */ (["running", "idle", "other", "unhealthy"]);

/**
 * Formats a number with three significant digits. A small number is never rounded to zero.
 * @param {number | null} value
 * @returns {string}
 */
function figure(value) {
  if (value === null) return "–";
  if (value > 0 && value < 0.01) return "<0.01";
  return value >= 100 ? number(Math.round(value)) : String(Number(value.toFixed(value >= 10 ? 1 : 2)));
}

/**
 * @param {number | null} ms
 * @returns {string}
 */
function latency(ms) {
  if (ms === null) return "–";
  if (ms < 1) return `${figure(ms * 1000)} µs`;
  return ms < 1000 ? `${figure(ms)} ms` : `${figure(ms / 1000)} s`;
}

const numeric = (/** @type {string} */ title) => ({ title, isNumeric: true });

export class Kinds {
  /**
   * @param {Model} model
   * @param {HTMLElement} root
   * @param {(kind: string) => void} list Lists the children of a kind.
   */
  constructor(model, root, list) {
    this.model = model;
    this.root = root;
    this.list = list;
    this.body = /** @type {HTMLElement} */ (root.querySelector(".kinds"));
    this.warning = /** @type {HTMLElement} */ (root.querySelector(".warning"));
    /** @type {Map<string, KindView>} */
    this.views = new Map();
    this.isLoading = false;
    setInterval(() => { if (!document.hidden && root.checkVisibility()) this.load(); }, POLL_MS);
  }

  /** Shows or hides the panel after a change to the model. */
  update() {
    const wasHidden = this.root.hidden;
    this.root.hidden = !this.model.entityKinds?.length;
    if (wasHidden && !this.root.hidden) this.load();
  }

  async load() {
    if (this.isLoading || document.body.classList.contains("stale")) return;
    this.isLoading = true;
    try {
      this.draw(await read("/v1/kinds", AbortSignal.timeout(TIMEOUT_MS)));
    } catch (error) {
      setText(this.warning, `Cannot update the metrics: ${/** @type {Error} */ (error).message}`);
    } finally {
      this.isLoading = false;
    }
  }

  /** @param {Summary} summary */
  draw({ window_ms: windowMs, unreported, kinds }) {
    setText(this.root.querySelector(".window"), `whole cluster, last ${duration(windowMs)}`);
    setText(this.warning, unreported.length > 0 ? `The traffic of ${unreported.join(", ")} is missing.` : "");
    const ordered = kinds.filter(({ kind }) => !this.model.internalKinds?.includes(kind)).sort((a, b) => Number(b.is_entity) - Number(a.is_entity) || natural(a.kind, b.kind));
    // At first, only the kind with the most traffic is expanded. None is if that would push other jobs off the screen.
    const hasJobs = ordered.some((kind) => !kind.is_entity);
    const busiest = this.views.size > 0 || hasJobs ? null : ordered.toSorted((a, b) => total(b, "per_second") - total(a, "per_second"))[0];
    const previous = this.views;
    this.views = new Map(ordered.map((kind) => {
      const key = `${kind.is_entity} ${kind.kind}`;
      const view = previous.get(key) ?? new KindView(kind, kind === busiest, () => this.list(kind.kind));
      view.draw(kind);
      return [key, view];
    }));
    const elements = [...this.views.values()].map(({ element }) => element);
    // Moving an element would take the focus from it.
    const isSame = elements.length === this.body.childElementCount && elements.every((element, index) => element === this.body.children[index]);
    if (!isSame) this.body.replaceChildren(...elements);
  }
}

/**
 * @param {Kind} kind
 * @param {"per_second" | "errors_per_second"} rate
 * @returns {number}
 */
function total({ handlers }, rate) {
  return handlers.reduce((sum, handler) => sum + handler[rate], 0);
}

/**
 * Describes the shards of a sharded kind, and the use of `max_running_entities`.
 * @param {Kind} kind
 * @returns {string}
 */
function shardsOf({ sharded, limit_used: used }) {
  if (!sharded) return "";
  const limit = used === undefined ? "" : `, up to ${Math.round(used * 100)} % of a member's limit`;
  return `${sharded.running_shards} of ${sharded.shards} shards running${limit}`;
}

/** The line of one kind, which expands to its traffic if the kind is an entity. */
class KindView {
  /**
   * @param {Kind} kind
   * @param {boolean} isOpen
   * @param {() => void} list
   */
  constructor({ kind, is_entity: isEntity }, isOpen, list) {
    this.counts = COUNTS.map((name) => {
      const status = STATES.findIndex((state) => state.name === name);
      const value = make("b");
      return { name, value, element: make("span", `tally ${name}`, status < 0 ? name : stateElement(status), " ", value) };
    });
    this.shards = make("small", "shards");
    this.requests = make("span");
    this.errors = make("span", "failed");
    const line = [make("strong", "name", kind), ...this.counts.map(({ element }) => element), this.shards, make("span", "rates", this.errors, this.requests)];
    this.traffic = isEntity ? new TrafficView(list) : null;
    /** @type {HTMLElement} */
    this.element = this.traffic
      ? make("details", "", make("summary", "kind-line", ...line), this.traffic.element)
      : make("div", "", make("div", "kind-line", ...line));
    this.element.toggleAttribute("open", isEntity && isOpen);
    this.element.dataset.kind = kind;
  }

  /** @param {Kind} kind */
  draw(kind) {
    for (const { name, value, element } of this.counts) {
      setText(value, (name === "idle" && kind.sharded?.is_estimate ? "~" : "") + number(kind[name]));
      element.hidden = kind[name] === 0 && name !== "running" && !(name === "idle" && kind.is_entity);
    }
    setText(this.shards, shardsOf(kind));
    if (!this.traffic) return;
    const errors = total(kind, "errors_per_second");
    setText(this.requests, `${figure(total(kind, "per_second"))} requests/s`);
    setText(this.errors, errors > 0 ? `${figure(errors)} errors/s` : "");
    this.traffic.draw(kind);
  }
}

/** The plots, handlers and busiest entities of one kind. */
class TrafficView {
  /** @param {() => void} list */
  constructor(list) {
    /** @type {[keyof Traffic, Plot][]} */
    this.plots = [
      ["per_second", new Plot("requests", "Requests per second", figure)],
      ["errors_per_second", new Plot("errors", "Errors per second", figure)],
      ["p99_ms", new Plot("latency", "Handler time, p99", latency)],
    ];
    const rates = ["Requests/s", "Errors/s", "Rejections/s", "p50", "p99"].map(numeric);
    this.handlers = new Table("handlers", [{ title: "Handler" }, ...rates], "No recent requests.");
    const columns = [{ title: "Busiest entities" }, { title: "Member" }, numeric("Requests/s"), numeric("Busy")];
    this.busiest = new Table("busiest", columns, "No recent requests.");
    const button = make("button", "link", "List all");
    button.type = "button";
    button.addEventListener("click", list);
    const plots = make("div", "plots", ...this.plots.map(([, plot]) => plot.element));
    /** @type {HTMLElement} */
    this.element = make("div", "traffic", plots, this.handlers.element, make("div", "", this.busiest.element, button));
  }

  /** @param {Kind} kind */
  draw({ history, handlers, busiest }) {
    for (const [field, plot] of this.plots) plot.draw(history.map((sample) => ({ at: sample.at_ms, value: sample[field] })));
    this.handlers.draw(handlers.map((handler) => [
      { text: handler.handler },
      { text: figure(handler.per_second) },
      { text: figure(handler.errors_per_second), isBad: handler.errors_per_second > 0 },
      { text: figure(handler.rejections_per_second) },
      { text: latency(handler.p50_ms) },
      { text: latency(handler.p99_ms) },
    ]));
    this.busiest.draw(busiest.map((entity) => [
      { text: entity.id, child: entity.id },
      { text: entity.member },
      { text: figure(entity.per_second) },
      { text: `${figure(entity.busy * 100)} %` },
    ]));
  }
}
