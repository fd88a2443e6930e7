// @ts-check
/// <reference lib="dom" />
// The panel at the top of the page, which lists everything that needs attention.

import { read } from "./actions.js";
import { withLocalTime } from "./fields.js";
import { count, make, number, setText, stateElement, STATES } from "./words.js";

/** @import { Child } from "./replicas.js" */
/** @import { Model } from "./model.js" */
/** @typedef {{ child: string | null, member: string, status: string, reason: string }} Problem */
/** @typedef {{ name: string, id?: string, status: string, where: string, reason: string }} Entry */
/** @typedef {{ needed: number, usable: number, unusable: Record<string, string> }} Quorum */

const PAGE_SIZE = 10;
// The stream has no event for a failed member that is forgotten.
const REFRESH_MS = 30_000;
// Nor does it include children that have ended.
const FAILURES_MS = 3_000;
// Nor services. The member lists all children to find them, so a slow response lengthens this interval.
const SERVICES_MS = 3_000;

export class Problems {
  /**
   * @param {Model} model
   * @param {HTMLElement} root
   * @param {() => void} onFailures Called after `model.failed` has changed.
   */
  constructor(model, root, onFailures) {
    this.onFailures = onFailures;
    this.isLoading = false;
    /** The latest response of `/v1/failures`, as JSON. */
    this.failures = "";
    /** The number of failed children that the member does not list. */
    this.omitted = 0;
    /** The state of the voters as JSON, if it needs attention. */
    this.voters = "";
    this.model = model;
    this.root = root;
    this.limit = PAGE_SIZE;
    /** @type {Problem[]} */
    this.ofMembers = [];
    /** @type {Problem[]} */
    this.ofServices = [];
    /** The member states for which `ofMembers` was requested. */
    this.requested = "";
    /** The entries on the page. They are redrawn only if they change, to preserve the selection. */
    this.drawn = "";
    this.more = /** @type {HTMLElement} */ (root.querySelector("button"));
    this.more.addEventListener("click", () => {
      this.limit += 10 * PAGE_SIZE;
      this.draw();
    });
    setInterval(() => { if (this.ofMembers.length > 0) this.loadMembers(); }, REFRESH_MS);
    setInterval(() => { if (!document.hidden) this.loadFailures(); }, FAILURES_MS);
    setTimeout(() => this.pollServices(), SERVICES_MS);
  }

  /** Redraws the panel after a change to the model. */
  update() {
    const { left = new Map(), members = new Map(), trouble } = this.model;
    const states = [
      trouble,
      ...(this.voters ? [this.voters] : []),
      ...[...left].filter(([, { reason }]) => reason === "failed").map(([name]) => `failed ${name}`),
      ...[...members].filter(([, { probation }]) => probation).map(([name]) => `probation ${name}`),
    ].join("\n");
    if (states !== this.requested) {
      this.requested = states;
      if (states) this.loadMembers();
      else this.ofMembers = [];
    }
    this.draw();
  }

  async loadMembers() {
    const { requested } = this;
    /** @type {{ problems: Problem[] }} */
    const { problems } = await read("/v1/status").catch((error) => (
      { problems: [{ child: null, member: "status", status: "unknown", reason: error.message }] }
    ));
    if (requested !== this.requested) return;
    this.ofMembers = problems.filter(({ child }) => child === null);
    this.draw();
  }

  async loadFailures() {
    if (this.isLoading || this.model.at === null || document.body.classList.contains("stale")) return;
    this.isLoading = true;
    // After an error, the previous list stays until the next attempt.
    /** @type {{ problems: Problem[], omitted: number, quorum?: Quorum } | null} */
    const response = await read("/v1/failures").catch(() => null);
    this.isLoading = false;
    if (!response || JSON.stringify(response) === this.failures) return;
    this.failures = JSON.stringify(response);
    this.omitted = response.omitted;
    this.model.failed = new Map(response.problems.map((problem) => [problem.child, problem]));
    this.showVoters(response.quorum);
    this.update();
    this.onFailures();
  }

  /** @param {Quorum} [quorum] */
  showVoters(quorum) {
    const { needed = 0, usable = 0, unusable = {} } = quorum ?? {};
    const listed = usable + Object.keys(unusable).length;
    this.voters = usable < Math.max(listed, needed) ? JSON.stringify(quorum) : "";
    const line = /** @type {HTMLElement} */ (document.getElementById("voters"));
    line.hidden = !quorum;
    setText(line, `Voters: ${usable} of ${listed} usable, ${needed} needed`);
  }

  async pollServices() {
    const began = performance.now();
    if (!document.hidden && this.model.at !== null && !document.body.classList.contains("stale")) {
      /** @type {{ problems: Problem[] } | null} */
      const response = await read("/v1/services").catch(() => null);
      if (response && JSON.stringify(response.problems) !== JSON.stringify(this.ofServices)) {
        this.ofServices = response.problems;
        this.draw();
      }
    }
    setTimeout(() => this.pollServices(), Math.min(SERVICES_MS + 50 * (performance.now() - began), REFRESH_MS));
  }

  draw() {
    const batches = this.model.problems ? batched(this.model.ordered ?? []) : [];
    const shown = batches.slice(0, this.limit).map((batch) => this.entry(batch));
    /** @type {Entry[]} */
    const failed = [...this.model.failed].map(([id, { member, status, reason }]) => (
      { name: id, id, status, where: member ? `on ${member}` : "", reason }
    ));
    const sharded = (this.model.sharded ?? []).filter(({ problem }) => problem);
    const services = [
      ...this.ofServices.map(({ child, status, reason }) => ({ name: `Service ${child}`, status, where: "", reason })),
      ...sharded.map(({ id, status, note }) => ({ name: id, status: STATES[status].name, where: "", reason: note })),
    ];
    const total = this.ofMembers.length + services.length + batches.length + failed.length + this.omitted;
    if (this.omitted > 0) {
      failed.push({ name: count(this.omitted, "more child", "more children"), status: "failed", where: "", reason: "not listed" });
    }
    const ofChildren = [...services, ...shown, ...failed].sort((a, b) => Number(a.status === "pending") - Number(b.status === "pending"));
    /** @type {Entry[]} */
    const entries = [
      ...this.ofMembers.map(({ member, status, reason }) => ({ name: `Member ${member}`, status, where: "", reason })),
      ...ofChildren.slice(0, this.limit),
    ];
    this.root.hidden = entries.length === 0;
    setText(this.root.querySelector(".many"), number(total));
    this.more.hidden = services.length + batches.length + failed.length <= this.limit;
    const drawn = JSON.stringify(entries);
    if (drawn === this.drawn) return;
    this.drawn = drawn;
    this.root.querySelector("ul")?.replaceChildren(...entries.map(entryElement));
  }

  /**
   * @param {Child[]} batch
   * @returns {Entry}
   */
  entry(batch) {
    const [child] = batch;
    const member = this.model.memberOf(child);
    const others = child.group ? count(batch.length - 1, "other replica") : count(batch.length - 1, "other child", "other children");
    const where = batch.length > 1 ? `and ${others}` : member && `on ${member}`;
    return { name: child.id, id: child.id, status: STATES[child.status].name, where, reason: withLocalTime(child.note) };
  }
}

/**
 * Returns the children with problems, pending ones last. Those of one kind or replica group with the same problem share a batch.
 * @param {Child[]} children
 * @returns {Child[][]}
 */
function batched(children) {
  const batches = Map.groupBy(
    children.filter((child) => child.problem),
    (child) => JSON.stringify([child.group, child.kind, child.status, child.note]),
  );
  return [...batches.values()].sort((a, b) => Number(a[0].member < 0) - Number(b[0].member < 0));
}

/**
 * @param {Entry} entry
 * @returns {HTMLElement}
 */
function entryElement({ name, id, status, where, reason }) {
  const title = make(id ? "a" : "span", "name", name);
  if (id) title.href = `#/child/${encodeURIComponent(id)}`;
  const index = STATES.findIndex((state) => state.name === status);
  const state = index < 0 ? make("span", "state failed", status) : stateElement(index);
  return make("li", "", state, make("span", "", title, " ", make("small", "", where)), make("span", "reason", reason));
}
