// One child's page: what it does, why it is there, what happened to it, and what it writes.

import { act, childPath, read, request } from "./actions.js";
import { EntityView } from "./entity.js";
import { readEvents } from "./feed.js";
import { fields, withLocalTime } from "./fields.js";
import { idleRow } from "./idle.js";
import { RunHistory } from "./runs.js";
import { clock, count, dateTime, duration, exclusion, labels, make, number, printable, printableLines, setText, stateElement, STATES, timeElement } from "./words.js";

const STOP_DELAYS = {
  storage: "The child's state cannot be stored now.",
  backlog: "The state of other children is still being stored.",
  group: "Another child of its spread group is starting or moving.",
  "move-limit": "The new member has not requested the child yet.",
};

const MOST_LINES = 500;
const LOG_DRAW_MS = 50;
const AGAIN = 500;
const SHARDED_REFRESH_MS = 1_000;
const id = (name) => document.getElementById(name);

export class ChildPage {
  /** `showInternal` adds the shards and pollers to the model. */
  constructor(model, showInternal) {
    this.model = model;
    this.showInternal = showInternal;
    this.id = null;
    this.runs = new RunHistory(id("child-runs"));
    this.entity = new EntityView(model, id("child-entity"));
    this.buttons = document.querySelectorAll("#child [data-action]");
    for (const button of this.buttons) {
      button.addEventListener("click", () => act(button, this.id, { member: this.member() }));
    }
  }

  member() {
    const child = this.model.children.get(this.id);
    return child ? this.model.memberOf(child) : "";
  }

  open(name) {
    this.close();
    this.id = name;
    // The stream omits idle entities, so only a request tells an idle entity from a child that is gone.
    this.lookup = { isDone: false, idle: null };
    this.row = null;
    this.stop = new AbortController();
    setText(id("child-title"), name);
    for (const part of ["child-facts", "child-why", "child-history", "child-measured", "child-log"]) id(part).replaceChildren();
    id("child-spec").textContent = "";
    setText(id("child-log-note"), "");
    setText(id("child-log-skipped"), "");
    this.live();
    this.load();
    this.logs();
  }

  close() {
    this.stop?.abort();
    this.runs.hide();
    this.entity.show(null);
    clearTimeout(this.timer);
    this.timer = null;
    this.id = null;
  }

  /** Takes a change of the cluster; what the stream does not carry is read again. */
  take(change) {
    if (this.id === null) return;
    const mine = change.all || change.changed.some((child) => child.id === this.id) || change.goneIds.includes(this.id);
    if (mine) {
      this.lookup.isDone = false;
      this.entity.isOutdated = true;
    }
    this.live();
    if (mine && !this.timer) this.timer = setTimeout(() => { this.timer = null; this.load(); }, AGAIN);
  }

  /** Returns the child's row. An entity that has left the stream keeps its last row until it has been looked up. */
  find() {
    const listed = this.model.children.get(this.id);
    if (listed || this.model.at === null) return listed;
    if (this.lookup.isDone) return this.lookup.idle && idleRow(this.model, this.lookup.idle);
    return this.model.entityKinds.includes(this.row?.kind) ? this.row : null;
  }

  live() {
    if (this.id === null) return;
    const child = this.find();
    this.row = child;
    this.entity.show(child);
    const known = this.model.at !== null && this.model.toCome === 0 && (this.lookup.isDone || this.model.idleEntities === 0);
    const failure = child ? undefined : this.model.failed.get(this.id);
    id("child-gone").hidden = Boolean(child || failure) || !known;
    const state = STATES[child?.status];
    const paused = state?.name === "paused";
    const offered = child
      ? { restart: !state?.suspended, pause: !paused, resume: state?.suspended, trigger: !paused, stop: true }
      : { dismiss: failure };
    for (const button of this.buttons) button.hidden = !this.model.acts || !offered[button.dataset.action];
    id("child-problem").hidden = !child?.problem && !failure;
    if (!child) {
      setText(id("child-problem"), failure?.reason ?? "");
      const where = failure?.member ? ` on ${failure.member}` : "";
      id("child-now").replaceChildren(...(failure ? [make("span", "state failed", `failed${where}`)] : []));
      return;
    }
    const member = this.model.memberOf(child);
    const note = withLocalTime(child.note);
    setText(id("child-problem"), note);
    const parts = [stateElement(child.status), member ? `on ${member}` : !state.suspended && !this.lookup.idle && "unassigned", this.model.kinds[child.kind], count(child.restarts, "restart"), !child.problem && note];
    id("child-now").replaceChildren(...parts.filter(Boolean).map((part) => make("span", "", part)));
  }

  async load() {
    const path = childPath(this.id);
    const { signal } = this.stop;
    const show = async (from, draw, to) => {
      try {
        const answer = await read(from, signal);
        if (!signal.aborted) draw.call(this, answer);
      } catch (error) {
        // An id with invisible characters is valid only while its child exists.
        if (!signal.aborted && from === path && (error.status === 404 || error.code === "bad_id")) this.lookedUp(null);
        // What was known of a child that is gone stays to be read.
        if (!signal.aborted && error.status !== 404) to.replaceChildren(make("p", "failed", error.message));
      }
    };
    await Promise.all([
      show(path, this.facts, id("child-facts")),
      show(`${path}/explain`, this.why, id("child-why")),
      show(`${path}/history`, this.history, id("child-history")),
    ]);
  }

  /** Takes the member's description of the child, or null if there is no such child. */
  lookedUp(child) {
    if (child && this.model.internalKinds.includes(child.kind)) this.showInternal();
    // The stream has a sharded entity only while it is unhealthy, so its page asks again.
    const isSharded = Boolean(child) && this.model.isSharded(child.kind);
    if (isSharded && !this.timer) this.timer = setTimeout(() => { this.timer = null; this.load(); }, SHARDED_REFRESH_MS);
    const isIdle = isSharded || child?.status.suspended === "idle";
    // A child that is neither idle nor gone is about to appear in the stream.
    this.lookup = { isDone: isIdle || !child, idle: isIdle ? child : null };
    this.live();
  }

  facts(child) {
    // If no child has this id, the member may describe one with a similar id.
    this.lookedUp(child.id === this.id ? child : null);
    const facts = {
      "Endpoint": child.endpoint,
      "Waiting for": child.waits_for,
      "Last exit": child.status.last,
      "Last failure": child.last_failure && describeFailure(child.last_failure),
      "Labels": labels(child.labels),
      "Fencing token": child.token,
      "Generation": child.generation,
    };
    const entries = [...fields(child.finding), ...Object.entries(facts)].filter(([, value]) => value !== null && value !== undefined && value !== "");
    id("child-facts").replaceChildren(...entries.flatMap(([name, value]) => [make("dt", "", name), make("dd", "", String(value))]));
    id("child-spec").textContent = printableLines(JSON.stringify(child.spec, null, 2) ?? "");
    // A paused child publishes no status, so only the member knows whether it has a schedule.
    if (child.finding?.schedule || child.spec?.args?.schedule || child.status.suspended === "paused") this.runs.follow(this.id);
  }

  why({ owner, placement = [], order, excluded, rejected = [], busy_on: busyOn, stop_delay: delay, held_up_by: heldUpBy = [], reports, history }) {
    const list = (title, lines, tag = "ul") => (lines.length === 0 ? [] : [make("h4", "", title), make(tag, "", ...lines.map((line) => make("li", "", line)))]);
    id("child-why").replaceChildren(
      make("p", "", owner ? `Assigned to ${owner}.` : "No member is eligible to run this child."),
      ...list("Load bound and placement rules", placement),
      ...list("Eligible members, in order of preference", order, "ol"),
      ...list("Ineligible members", excluded.map(([member, why]) => `${member} ${exclusion(why)}`)),
      ...list("Members that cannot run the child", rejected.map(([member, why]) => `${member}: ${why}`)),
      ...list("Delayed move", busyOn ? [`The child is busy on ${busyOn}.`] : delay ? [STOP_DELAYS[delay] ?? delay] : []),
      ...list("Children of its group that the move waits for", heldUpBy),
      ...list("Instance status, by member", reports.map(([member, phase]) => `${member}: ${phase}`)),
      ...list("Recent history on the connected member", history.map((line) => line.replace(/^(\d+) ms:/, (_, ms) => `${dateTime(new Date(Number(ms)))}:`))),
    );
  }

  history({ since, transitions, gaps, overlaps }) {
    const measured = (name, { count: many, last_ms: last, longest_ms: longest }) => make(
      "div", "figure",
      make("b", "", number(many)), ` ${many === 1 ? name : `${name}s`}`,
      many > 0 && longest !== null ? make("small", "", `last ${duration(last)}, longest ${duration(longest)}`) : null,
    );
    id("child-measured").replaceChildren(measured("gap", gaps), measured("overlap", overlaps), make("small", "", "recording started ", timeElement(since)));
    const rows = transitions.toReversed().map(({ at, state, member, why }) => {
      const status = STATES.findIndex(({ name }) => name === state);
      return make("li", "", timeElement(at), status < 0 ? make("span", "state", state) : stateElement(status), make("span", "", [member && `on ${member}`, why].filter(Boolean).join(": ")));
    });
    id("child-history").replaceChildren(...(rows.length > 0 ? rows : [make("li", "", "No changes recorded.")]));
  }

  async logs() {
    const { signal } = this.stop;
    const note = id("child-log-note");
    const log = id("child-log");
    log.hidden = true;
    this.hasLogEnded = false;
    try {
      const response = await request(`${childPath(this.id)}/logs?lines=200&follow=true`, { signal });
      log.hidden = false;
      setText(note, "The program has not written any output yet.");
      await readEvents(response, this.logWriter(log, signal));
      if (signal.aborted) return;
      this.hasLogEnded = true;
      setText(note, "The log has ended.");
    } catch (error) {
      if (signal.aborted) return;
      setText(note, error.code === "no_logs" ? "There is no output. Only a program that has run has a log, and it is lost if its member fails." : `Cannot load the log: ${error.message}`);
    }
  }

  /** Returns a handler for log events. It draws in batches, because one layout per line would freeze the page in a burst. */
  logWriter(log, signal) {
    const waiting = [];
    let total = 0;
    const draw = () => {
      if (signal.aborted) return;
      if (log.childElementCount === 0 && !this.hasLogEnded) setText(id("child-log-note"), "");
      const atEnd = log.scrollHeight - log.scrollTop - log.clientHeight < 24;
      log.append(...waiting.splice(0).map((line) => this.line(line)));
      while (log.childElementCount > MOST_LINES) log.firstElementChild.remove();
      if (atEnd) log.scrollTop = log.scrollHeight;
      const skipped = total - log.childElementCount;
      setText(id("child-log-skipped"), skipped > 0 ? `${count(skipped, "earlier line")} skipped` : "");
    };
    return (line) => {
      total += line.missed ?? 1;
      if (line.missed) return;
      if (waiting.push(line) === 1) setTimeout(draw, LOG_DRAW_MS);
      if (waiting.length > MOST_LINES) waiting.shift();
    };
  }

  line({ at, member, run, stream, text }) {
    const time = make("span", "when", clock(at));
    if (member) time.title = printable(`${at} on ${member}, run ${run}, ${stream}`);
    const line = make("div", `line-${stream === "stderr" || stream === "pogo" ? stream : "stdout"}`, time, stream === "stdout" ? null : make("span", "stream", stream));
    line.append(printableLines(text));
    return line;
  }
}

/**
 * @param {{ reason: string, at_ms: number, is_customers: boolean }} failure
 * @returns {string}
 */
function describeFailure({ reason, at_ms, is_customers }) {
  return `${reason} (${dateTime(new Date(Number(at_ms)))}${is_customers ? ", caused by the customer" : ""})`;
}
