// @ts-check
/// <reference lib="dom" />
// The part of an entity's page that shows its checkpoint: state, size, alarm and pending items. It needs full access.

import { act, childPath, request } from "./actions.js";
import { indented, parts, properties } from "./exact.js";
import { Table } from "./table.js";
import { count, dateTime, IDLE, make, number, setText } from "./words.js";

/** @import { Model } from "./model.js" */
/** @import { Child } from "./replicas.js" */
/** @import { Cell } from "./table.js" */

const REFRESH_MS = 2_000;
const CHECKPOINT_BYTES = 1024 * 1024;
/** The formats of a checkpoint that this page can read. */
const FORMATS = ["1", "2"];
const STATE_CHARACTERS = 20_000;
const ARGUMENT_CHARACTERS = 200;
const OUTBOX_ROWS = 100;
const ITEM_COLUMNS = [{ title: "Item" }, { title: "Handler" }, { title: "Value" }, { title: "Result handler" }, { title: "Action", hasButtons: true }];

export class EntityView {
  /**
   * @param {Model} model
   * @param {HTMLElement} root
   */
  constructor(model, root) {
    const part = (/** @type {string} */ selector) => /** @type {HTMLElement} */ (root.querySelector(selector));
    this.model = model;
    this.root = root;
    this.note = part(".note");
    this.stored = part(".stored");
    this.facts = part("dl");
    this.state = part("pre");
    this.more = part("button");
    this.omitted = part(".omitted");
    this.outbox = new Table("outbox", ITEM_COLUMNS, "Nothing is pending.");
    this.omitted.before(this.outbox.element);
    /** @type {string | null} The entity whose checkpoint is shown. */
    this.id = null;
    /** The response that is on the page. */
    this.drawn = "";
    this.limit = STATE_CHARACTERS;
    this.isIdle = false;
    /** Whether the checkpoint must be read even if the entity is idle. */
    this.isOutdated = false;
    this.stop = new AbortController();
    this.more.addEventListener("click", () => {
      this.limit = Infinity;
      this.draw(this.drawn);
    });
  }

  /**
   * Follows the child of the page. Hides the view if there is none, or if it is not an entity.
   * @param {Child | null | undefined} child
   */
  show(child) {
    const entity = child && this.model.entityKinds?.includes(child.kind) ? child : null;
    const id = entity && this.model.acts ? entity.id : null;
    this.root.hidden = !entity;
    // A sharded entity is listed as idle even while it runs.
    this.isIdle = entity?.status === IDLE && !this.model.isSharded(this.model.kinds?.[entity.kind] ?? "");
    if (id !== this.id) this.follow(id);
    if (id === null) setText(this.note, "The state, alarm and outbox are shown only with the full-access token.");
  }

  /** @param {string | null} id */
  async follow(id) {
    this.id = id;
    this.stop.abort();
    this.stop = new AbortController();
    this.limit = STATE_CHARACTERS;
    this.isOutdated = true;
    this.clear("Loading…");
    const { signal } = this.stop;
    while (id !== null && !signal.aborted) {
      if ((this.isOutdated || !this.isIdle) && !document.hidden) await this.load(id, signal);
      await new Promise((resume) => setTimeout(resume, REFRESH_MS));
    }
  }

  /**
   * @param {string} id
   * @param {AbortSignal} signal
   */
  async load(id, signal) {
    this.isOutdated = !this.isIdle;
    try {
      const response = await (await request(`${childPath(id)}/state`, { signal })).text();
      if (response === this.drawn) return;
      const items = hasItems(response) ? await (await request(`${childPath(id)}/items`, { signal })).text() : "[]";
      if (signal.aborted) return;
      this.drawItems(id, parts(items));
      this.draw(response);
    } catch (error) {
      if (signal.aborted) return;
      this.isOutdated = true;
      this.clear(`Cannot read the state: ${/** @type {Error} */ (error).message}`);
    }
  }

  /** @param {string} note */
  clear(note) {
    this.drawn = "";
    this.stored.hidden = true;
    this.state.textContent = "";
    this.facts.replaceChildren();
    this.outbox.draw([]);
    setText(this.note, note);
  }

  /**
   * @param {string} id
   * @param {string[]} items The JSON of each pending item.
   */
  drawItems(id, items) {
    this.outbox.draw(items.slice(0, OUTBOX_ROWS).map((json) => this.itemRow(id, json)));
    setText(this.omitted, items.length > OUTBOX_ROWS ? `and ${count(items.length - OUTBOX_ROWS, "more item")}; see pogo state --items` : "");
  }

  /**
   * @param {string} id
   * @param {string} json
   * @returns {Cell[]}
   */
  itemRow(id, json) {
    const item = JSON.parse(json);
    const { text, isComplete } = indented(properties(json).get("value") ?? "", ARGUMENT_CHARACTERS);
    const preview = text.replace(/\n */g, " ") + (isComplete ? "" : "…");
    const kind = `${item.is_cancelled ? "cancelled " : ""}${item.kind.replace("_", " ")}`;
    const other = item.receiver ?? item.sender;
    const onClick = async (/** @type {HTMLElement} */ button) => {
      button.dataset.action = "drop";
      await act(button, id, { item, preview });
      this.isOutdated = true;
    };
    return [
      other ? { text: `${kind} ${item.receiver ? "to" : "of"} ${other}`, child: other } : { text: kind },
      { text: item.name ?? "–" },
      { text: preview },
      { text: item.result_handler ?? "–" },
      item.is_cancelled ? { text: "" } : { text: item.kind === "message" ? "Cancel" : "Drop", onClick },
    ];
  }

  /** @param {string} response The JSON of the state route. */
  draw(response) {
    const states = properties(response);
    const current = properties(states.get("current"));
    const checkpoint = current.get("state");
    if (checkpoint === undefined) {
      this.clear(states.get("is_missing") === "true" ? "The checkpoint is missing. See pogo state." : "Nothing is stored.");
      return;
    }
    const contents = contentsOf(checkpoint);
    const state = contents.get("state");
    const { text, isComplete } = indented(state ?? "", this.limit);
    this.drawn = response;
    this.stored.hidden = false;
    setText(this.note, state === undefined ? "The entity has no state: it was deleted, or no write has succeeded." : "");
    if (this.state.textContent !== text) this.state.textContent = text;
    this.more.hidden = isComplete;
    const alarm = contents.get("alarm");
    const forks = parts(states.get("forks")).length;
    const facts = {
      "State size": count(bytes(state ?? ""), "byte"),
      "Checkpoint size": `${count(bytes(checkpoint), "byte")}, ${Math.floor((100 * bytes(checkpoint)) / CHECKPOINT_BYTES)} % of the limit`,
      "Checkpoints": number(current.get("checkpoints")),
      "Alarm": alarm === undefined ? "none" : dateTime(new Date(Number(alarm))),
      "Idempotency keys": number(parts(contents.get("keys")).length),
      ...(forks > 0 && { "Forks": `${number(forks)}; see pogo state` }),
    };
    this.facts.replaceChildren(...Object.entries(facts).flatMap(([name, value]) => [make("dt", "", name), make("dd", "", value)]));
  }
}

const bytes = (/** @type {string} */ text) => new TextEncoder().encode(text).length;

/**
 * Returns the JSON of each field of a checkpoint. One in an unknown format, or of a hand-written child, is all state.
 * @param {string} checkpoint
 * @returns {Map<string, string>}
 */
function contentsOf(checkpoint) {
  const contents = properties(checkpoint);
  const isKnown = checkpoint.startsWith('{"entity_format":') && FORMATS.includes(contents.get("entity_format") ?? "");
  return isKnown ? contents : new Map([["state", checkpoint]]);
}

/** @param {string} response The JSON of the state route. */
function hasItems(response) {
  const contents = contentsOf(properties(properties(response).get("current")).get("state") ?? "null");
  return contents.has("outbox") || contents.has("inbox");
}
