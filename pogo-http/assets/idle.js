// @ts-check
/// <reference lib="dom" />
// Finds idle entities, which the live stream only counts.

import { read } from "./actions.js";
import { count, IDLE, number, STATES } from "./words.js";

/** @import { Model } from "./model.js" */
/** @import { Child } from "./replicas.js" */
/** @typedef {{ id: string, kind: string, restarts: number, status: { state: string, suspended?: string, last?: string } }} ChildInfo */
/** @typedef {{ text: string, kind: number | null, member: number | null, status: number | null }} Filter */

const LIMIT = 500;
const TYPING_MS = 150;
const REFRESH_MS = 2_000;

/**
 * Returns the row of an idle or sharded entity.
 * @param {Model} model
 * @param {ChildInfo} child
 * @returns {Child}
 */
export function idleRow(model, { id, kind, restarts, status: { state, suspended, last } }) {
  const status = STATES.findIndex(({ name }) => name === (suspended ?? state));
  return { id, kind: model.kinds?.indexOf(kind) ?? -1, member: -1, status, restarts, note: last ?? "", problem: last !== undefined, group: "" };
}

export class IdleSearch {
  /**
   * @param {Model} model
   * @param {() => void} onResult
   */
  constructor(model, onResult) {
    this.model = model;
    this.onResult = onResult;
    /** The request for the current filter, or "" if that filter lists no idle entities. */
    this.path = "";
    /** @type {Child[]} The latest result. It may belong to an earlier filter. */
    this.rows = [];
    /** @type {"loading" | "complete" | "truncated" | Error} */
    this.outcome = "complete";
    /** Whether an entity may have become idle or been deleted since the latest request. */
    this.isOutdated = false;
    this.stop = new AbortController();
  }

  /**
   * Starts a search if the filter has changed. Returns the idle entities found so far, which the caller must filter.
   * @param {Filter} filter
   * @returns {Child[]}
   */
  find(filter) {
    const path = this.pathOf(filter);
    if (path !== this.path) {
      this.path = path;
      this.outcome = "loading";
      this.stop.abort();
      this.stop = new AbortController();
      if (path) this.poll(path, this.stop.signal);
      else this.rows = [];
    }
    return this.rows.filter(({ id }) => !this.model.children?.has(id));
  }

  /** @param {Filter} filter */
  pathOf({ text, kind, member, status }) {
    const { entityKinds = [], kinds = [] } = this.model;
    const wanted = entityKinds.filter((index) => kind === null || index === kind);
    const isRequested = text !== "" || kind !== null || status === IDLE;
    const canMatch = wanted.length > 0 && (member ?? -1) === -1 && (status ?? IDLE) === IDLE;
    if (!isRequested || !canMatch) return "";
    const query = new URLSearchParams({ status: "idle", limit: String(LIMIT + 1) });
    if (text) query.append("search", text);
    for (const index of wanted) query.append("kind", kinds[index]);
    return `/v1/children?${query}`;
  }

  /**
   * @param {string} path
   * @param {AbortSignal} signal
   */
  async poll(path, signal) {
    const pause = (/** @type {number} */ ms) => new Promise((resume) => setTimeout(resume, ms));
    await pause(TYPING_MS);
    this.isOutdated = true;
    while (!signal.aborted) {
      const began = performance.now();
      if (this.isOutdated && !document.hidden) await this.load(path, signal);
      // The member examines all children, so a slow response lengthens the interval.
      await pause(REFRESH_MS + 10 * (performance.now() - began));
    }
  }

  /**
   * @param {string} path
   * @param {AbortSignal} signal
   */
  async load(path, signal) {
    this.isOutdated = false;
    /** @type {ChildInfo[] | Error} */
    const found = await read(path, signal).catch((error) => error);
    if (signal.aborted) return;
    if (found instanceof Error) {
      this.outcome = found;
      this.isOutdated = true;
    } else {
      // The list identifies its selected row by the object.
      const known = new Map(this.rows.map((row) => [row.id, row]));
      this.rows = found.slice(0, LIMIT).map((child) => Object.assign(known.get(child.id) ?? {}, idleRow(this.model, child)));
      this.outcome = found.length > LIMIT ? "truncated" : "complete";
    }
    this.onResult();
  }

  /** Returns whether the list may lack matches, because the search has no result yet. */
  isPending() {
    return this.path !== "" && (this.outcome === "loading" || this.outcome instanceof Error);
  }

  /** Returns a sentence about the idle entities that the list omits, or "". */
  note() {
    const { idleEntities = 0 } = this.model;
    if (idleEntities === 0) return "";
    if (!this.path) return `Not listed: ${count(idleEntities, "idle entity", "idle entities")}. Search by id, or choose a kind.`;
    if (this.outcome instanceof Error) return `Cannot search the idle entities: ${this.outcome.message}`;
    if (this.outcome === "loading") return "Searching the idle entities…";
    return this.outcome === "truncated" ? `Only the first ${number(LIMIT)} idle entities are listed. Narrow the search to see others.` : "";
  }
}
