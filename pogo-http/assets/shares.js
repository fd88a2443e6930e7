// @ts-check
/// <reference lib="dom" />
// A bar for each sharded kind, which shows each member's share of it.

import { make, natural, printable } from "./words.js";

/** @import { Model } from "./model.js" */

export class Shares {
  /**
   * @param {Model} model
   * @param {HTMLElement} root
   */
  constructor(model, root) {
    this.model = model;
    this.root = root;
    /** The shares on the page, as JSON. */
    this.drawn = "";
  }

  draw() {
    const { sharded = [], kinds = [] } = this.model;
    const bars = sharded.map(({ kind, shares }) => ({ name: kinds[kind], shares }));
    const drawn = JSON.stringify(bars);
    if (drawn === this.drawn) return;

    this.drawn = drawn;
    this.root.replaceChildren(...bars.map(({ name, shares }) => bar(name, shares)));
  }
}

/**
 * @param {string} kind
 * @param {[string, number][]} shares The name of each member, and its percentage.
 * @returns {HTMLElement}
 */
function bar(kind, shares) {
  const parts = shares.toSorted(([a], [b]) => natural(a, b)).map(([member, percent]) => {
    const text = `${member} ${percent}%`;
    const part = make("span", "", text);
    part.title = printable(text);
    part.style.width = `${percent}%`;
    return part;
  });

  const element = make("li", "", make("span", "name", make("strong", "", kind), " ", make("small", "", "sharded")), make("span", "parts", ...parts));
  element.dataset.sharded = kind;
  return element;
}
