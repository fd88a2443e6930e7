// @ts-check
/// <reference lib="dom" />
// Arranges the list of children: problems first, and one expandable row for each group of replicas.

import { read } from "./actions.js";
import { natural, number, STATES } from "./words.js";

const MIXED_MS = 2_000;

/**
 * A row of the list.
 * @typedef {object} Child
 * @property {string} id
 * @property {number} kind An index into the model's kinds.
 * @property {number} member An index into the model's member names, or -1.
 * @property {number} status An index into `STATES`.
 * @property {number} restarts
 * @property {string} note
 * @property {boolean} problem Whether the row needs attention.
 * @property {string} group The id of the replicated spec, or "" if the child is not a replica.
 */
/** @typedef {Child & { replicas: Child[], members: number, expanded: boolean }} Group */

/**
 * @template {Child} Row
 * @param {Row[]} rows
 * @returns {Row[]}
 */
export function problemsFirst(rows) {
  const problems = rows.filter((row) => row.problem);
  return problems.length === 0 ? rows : problems.concat(rows.filter((row) => !row.problem));
}

export class ReplicaGroups {
  /**
   * The rows are reused, so that a group stays expanded and selected across updates.
   * @type {Map<string, Group>}
   */
  groups = new Map();

  /**
   * A note for each group whose replicas have different specs, and for each of those replicas.
   * @type {{ groups: Map<string, string>, replicas: Map<string, string> }}
   */
  mixed = { groups: new Map(), replicas: new Map() };

  /** Whether a replica has changed since `mixed` was requested. The stream does not carry specs. */
  isOutdated = false;

  /** @param {() => void} onMixed Called after `mixed` has been loaded. */
  constructor(onMixed) {
    const poll = async () => {
      if (this.isOutdated && !document.hidden && await this.loadMixed()) onMixed();
      setTimeout(poll, MIXED_MS);
    };
    setTimeout(poll, MIXED_MS);
  }

  /** Returns whether the request succeeded. After an error, the notes stay until the next attempt. */
  async loadMixed() {
    this.isOutdated = false;
    /** @type {Record<string, string[][]> | null} */
    const response = await read("/v1/mixed-groups").catch(() => null);
    this.isOutdated ||= !response;
    if (!response) return false;
    const services = Object.keys(response).length > 0 ? await read("/v1/services").catch(() => null) : null;
    const ages = new Map(Object.entries(services?.spec_ages ?? {}));
    this.mixed = { groups: new Map(), replicas: new Map() };
    for (const [group, specs] of Object.entries(response)) {
      this.mixed.groups.set(group, `deploy unfinished: ${number(specs.length)} different specs`);
      specs.forEach((ids, at) => {
        const age = ids.map((id) => ages.get(id)).find(Boolean);
        for (const id of ids) this.mixed.replicas.set(id, `spec ${at + 1} of ${specs.length}${age ? `, ${age}` : ""}`);
      });
    }
    return true;
  }

  /**
   * Returns the note of a row, preceded by its part in a half-finished deploy.
   * @param {Child} row
   */
  noteOf(row) {
    const mixed = ("replicas" in row ? this.mixed.groups : this.mixed.replicas).get(row.id);
    return [mixed, row.note].filter(Boolean).join("; ");
  }

  /**
   * @param {Child[]} children All children, ordered by id.
   * @returns {Child[]}
   */
  arrange(children) {
    const byGroup = Map.groupBy(children.filter((child) => child.group), (child) => child.group);
    this.groups = new Map([...byGroup].map(([id, replicas]) => [id, this.summarize(id, replicas)]));
    /** @type {(Child | Group)[]} */
    const rows = [];
    for (const child of children) {
      const group = this.groups.get(child.group);
      if (!group || group.replicas[0] === child) rows.push(group ?? child);
    }
    return problemsFirst(rows).flatMap((row) => (
      "replicas" in row && row.expanded ? [row, ...problemsFirst(row.replicas.toSorted((a, b) => natural(a.id, b.id)))] : row
    ));
  }

  /**
   * Returns the row of a group, which has the status of its least healthy replica.
   * @param {string} id
   * @param {Child[]} replicas
   * @returns {Group}
   */
  summarize(id, replicas) {
    const others = replicas.filter((child) => STATES[child.status].name !== "running");
    const { kind, status, problem } = others.find((child) => child.problem) ?? others[0] ?? replicas[0];
    return Object.assign(this.groups.get(id) ?? { expanded: false }, {
      id, kind, status, problem, replicas,
      group: "",
      member: -1,
      members: new Set(replicas.map((child) => child.member).filter((member) => member >= 0)).size,
      restarts: replicas.reduce((sum, child) => sum + child.restarts, 0),
      note: `${number(replicas.length - others.length)} of ${number(replicas.length)} replicas running`,
    });
  }
}
