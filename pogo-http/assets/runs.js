// @ts-check
/// <reference lib="dom" />
// The run history of a scheduled child.

import { childPath, read, Refused } from "./actions.js";
import { localTime } from "./fields.js";
import { duration, make, number, printableLines } from "./words.js";

/**
 * @typedef {object} Run
 * @property {string} due
 * @property {string} outcome
 * @property {string} [reason]
 * @property {string} [delayed] Why the run started late.
 * @property {number} [took_ms]
 * @property {string} [member]
 * @property {string} [trigger] Present if the run was triggered manually.
 * @property {number} [count] The number of consecutive due times with this outcome.
 * @property {string} [last_due]
 */
/** @typedef {{ runs: Run[], last_failure?: { run: Run, output: string[] } }} History */

// A skipped due time changes the history without an event in the stream.
const REFRESH_MS = 5000;

export class RunHistory {
  /** @param {HTMLElement} root */
  constructor(root) {
    this.root = root;
    this.id = "";
    this.body = /** @type {HTMLElement} */ (root.querySelector(".runs"));
    this.cancel = new AbortController();
  }

  hide() {
    this.cancel.abort();
    this.root.hidden = true;
  }

  /**
   * Shows the history of a child and keeps it current. The section stays hidden if the child has no schedule.
   * @param {string} id
   */
  async follow(id) {
    if (this.id === id && !this.cancel.signal.aborted) {
      this.wake?.();
      return;
    }
    this.hide();
    this.id = id;
    const { signal } = this.cancel = new AbortController();
    while (!signal.aborted) {
      const next = new Promise((resolve) => {
        this.wake = () => resolve(null);
        setTimeout(resolve, REFRESH_MS);
      });
      const content = await read(`${childPath(id)}/runs`, signal).then(historyElement, errorElement);
      if (signal.aborted) return;
      if (!content) return this.hide();
      this.root.hidden = false;
      if (!content.isEqualNode(this.body.firstChild)) this.body.replaceChildren(content);
      await next;
    }
  }
}

/**
 * @param {Error} error
 * @returns {HTMLElement | null} Null if there is no such schedule.
 */
function errorElement(error) {
  if (error instanceof Refused && ["not_found", "not_scheduled"].includes(error.code)) return null;
  return make("p", "failed", `Cannot load the runs: ${error.message}`);
}

/**
 * @param {History} history
 * @returns {HTMLElement}
 */
function historyElement({ runs, last_failure: failure }) {
  const content = make("div", "", runs.length > 0 ? make("ol", "", ...runs.map(runElement)) : "No runs yet.");
  if (failure) {
    const title = [`Latest failure, due ${localTime(failure.run.due)}`, failure.run.reason].filter(Boolean).join(": ");
    content.append(make("h4", "", title), make("pre", "", new Text(printableLines(failure.output.join("\n")))));
  }
  return content;
}

/**
 * @param {Run} run
 * @returns {HTMLElement}
 */
function runElement(run) {
  const details = [
    run.reason,
    run.last_due && `${number(run.count)} due times until ${localTime(run.last_due)}`,
    run.delayed && `started late: ${run.delayed}`,
    run.took_ms !== undefined && `took ${duration(run.took_ms)}`,
    run.member && `on ${run.member}`,
    run.trigger && "triggered manually",
  ];
  const outcome = make("b", "", run.outcome.replaceAll("_", " "));
  outcome.dataset.outcome = run.outcome;
  return make("li", "", outcome, make("span", "", localTime(run.due)), make("span", "reason", details.filter(Boolean).join(" · ")));
}
