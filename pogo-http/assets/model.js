// What the page knows of the cluster: the last `all` with what belongs to it, and every change since.

import { clockIs, IDLE, STATES } from "./words.js";

export const byId = (a, b) => (a.id < b.id ? -1 : a.id > b.id ? 1 : 0);
const isOrdered = (children) => children.every((child, at) => at === 0 || children[at - 1].id < child.id);

export class Model {
  constructor() {
    /** The problems of children that have ended with a failure, by id. They are polled, not streamed. */
    this.failed = new Map();
    this.clear();
  }

  clear() {
    this.at = null;
    /** How many children are there already, and were not told yet. */
    this.toCome = 0;
    this.acts = false;
    this.healthy = true;
    this.trouble = null;
    this.kinds = [];
    /** @type {number[]} The kinds of entities, as indexes into `kinds`. */
    this.entityKinds = [];
    /** The number of idle entities that are not in `children`. `byStatus` includes them. */
    this.idleEntities = 0;
    /** @type {string[]} The names of the kinds of shards and pollers. */
    this.internalKinds = [];
    /** @type {(import("./replicas.js").Child & { shares: [string, number][] })[]} One row for each sharded kind. */
    this.sharded = [];
    this.names = [];
    this.members = new Map();
    this.left = new Map();
    this.children = new Map();
    /** All children, by id. */
    this.ordered = [];
    this.byStatus = new Array(STATES.length).fill(0);
    /** The number of children that need attention. */
    this.problems = 0;
    /** The number of children that are replicas. */
    this.replicas = 0;
    /** Children by the member's place in `names`. */
    this.loads = [];
    /** @type {number[]} The sum of the children's costs, in the same order. */
    this.costs = [];
    /** The number of children whose cost is above 1. */
    this.costly = 0;
  }

  /** Takes one event of the stream; answers what differs, or null where nothing does. */
  apply(event) {
    if (event.all) return this.replace(event.all);
    if (event.more) return this.complete(event.more);
    if (event.some) return this.change(event.some);
    return null;
  }

  replace(all) {
    const left = this.left;
    this.clear();
    this.left = left;
    this.acts = all.acts === true;
    return { ...this.complete(all), all: true };
  }

  /** Takes what was there before the page began. */
  complete(part) {
    this.toCome = part.to_come ?? 0;
    return { ...this.change(part), known: true };
  }

  change(some) {
    if (some.at) {
      this.at = some.at;
      clockIs(some.at);
    }
    if ("healthy" in some) {
      this.healthy = some.healthy;
      this.trouble = null;
    }
    if ("trouble" in some) this.trouble = some.trouble;
    this.kinds.push(...(some.kinds ?? []));
    this.entityKinds = some.entity_kinds ?? this.entityKinds;
    this.internalKinds = some.internal_kinds ?? this.internalKinds;
    if (some.sharded) this.sharded = some.sharded.map((item) => this.shardedRow(item));
    const idleEntities = some.idle_entities ?? this.idleEntities;
    this.byStatus[IDLE] += idleEntities - this.idleEntities;
    this.idleEntities = idleEntities;
    this.names.push(...(some.names ?? []));
    for (const [name, reason] of some.left ?? []) this.lose(name, reason, some.at);
    for (const member of some.members ?? []) {
      this.members.set(member.id.name, member);
      this.left.delete(member.id.name);
    }
    const changed = [];
    const gone = this.forget(some.gone ?? []);
    const added = [];
    for (const row of some.children ?? []) changed.push(this.put(row, added));
    if (added.length > 0) this.ordered = this.ordered.concat(added);
    if (added.length > 0 && !isOrdered(this.ordered)) this.ordered.sort(byId);
    return { all: false, known: false, changed, gone, goneIds: some.gone ?? [], members: Boolean(some.members || some.left) };
  }

  /** Reuses the previous row of the kind, because the list identifies its selected row by the object. */
  shardedRow({ row: [id, kind, member, status, restarts, note, problem = false], shares }) {
    const previous = this.sharded.find((row) => row.id === id) ?? {};
    return Object.assign(previous, { id, kind, member, status, restarts, note, problem, shares, members: shares.length, group: "" });
  }

  /**
   * Returns whether the entities of a kind are sharded.
   * @param {string} kind
   */
  isSharded(kind) {
    return this.sharded.some((row) => this.kinds[row.kind] === kind);
  }

  lose(name, reason, at) {
    // A successor of the same name has its own entry.
    if (reason === "replaced") return;
    const member = this.members.get(name);
    this.members.delete(name);
    this.left.set(name, { reason, since: at ?? this.at, version: member?.version });
  }

  put(row, added) {
    // By place: to take apart 100,000 arrays takes longer.
    const id = row[0];
    const kind = row[1];
    const member = row[2];
    const status = row[3];
    const restarts = row[4] ?? 0;
    const note = row[5] ?? "";
    const problem = row[6] ?? false;
    const group = row[7] ?? "";
    const cost = row[8] ?? 1;
    let child = this.children.get(id);
    if (child) {
      this.add(child, -1);
      Object.assign(child, { kind, member, status, restarts, note, problem, group, cost });
    } else {
      // The last three are the picture's.
      child = { id, kind, member, status, restarts, note, problem, group, cost, column: null, slot: -1, lit: 0 };
      this.children.set(id, child);
      added.push(child);
    }
    this.add(child, 1);
    return child;
  }

  forget(ids) {
    const gone = new Set();
    for (const id of ids) {
      const child = this.children.get(id);
      if (!child) continue;
      this.add(child, -1);
      this.children.delete(id);
      gone.add(child);
    }
    if (gone.size > 0) this.ordered = this.ordered.filter((child) => !gone.has(child));
    return gone;
  }

  add(child, by) {
    this.byStatus[child.status] += by;
    if (child.problem) this.problems += by;
    if (child.group) this.replicas += by;
    if (child.member >= 0) this.loads[child.member] = (this.loads[child.member] ?? 0) + by;
    if (child.member >= 0) this.costs[child.member] = (this.costs[child.member] ?? 0) + by * child.cost;
    if (child.cost > 1) this.costly += by;
  }

  /**
   * Returns the sum of the costs on each member, or an empty map if every child costs 1.
   * @returns {Map<string, number>}
   */
  costsByName() {
    return new Map(this.costly > 0 ? this.names.map((name, at) => [name, this.costs[at] ?? 0]) : []);
  }

  /** Returns the number of children, including those that have no row. */
  total() {
    return this.children.size + this.toCome + this.idleEntities;
  }

  memberOf(child) {
    return this.names[child.member] ?? "";
  }

  loadsByName() {
    return new Map(this.names.map((name, at) => [name, this.loads[at] ?? 0]));
  }
}
