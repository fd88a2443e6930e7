// @ts-check
/// <reference lib="dom" />
// A small table that is updated in place, so that an update keeps the focus and the selection.

import { make, setText } from "./words.js";

/** @typedef {{ title: string, isNumeric?: boolean, hasButtons?: boolean }} Column */
/**
 * @typedef {object} Cell
 * @property {string} text
 * @property {string} [child] The id of a child to link to.
 * @property {boolean} [isBad]
 * @property {(button: HTMLElement) => void} [onClick] In a column of buttons, a cell without this has none.
 */

export class Table {
  /**
   * @param {string} className
   * @param {Column[]} columns
   * @param {string} placeholder Shown if there are no rows.
   */
  constructor(className, columns, placeholder) {
    this.classes = columns.map(({ isNumeric, hasButtons }) => (isNumeric || hasButtons ? "numeric" : ""));
    this.tags = columns.map(({ hasButtons }) => (hasButtons ? "button" : "a"));
    const head = make("tr", "", ...columns.map(({ title }, index) => make("th", this.classes[index], title)));
    /** @type {HTMLTableSectionElement} */
    this.body = make("tbody");
    this.placeholder = make("small", "", placeholder);
    /** @type {HTMLElement} */
    this.element = make("div", `table ${className}`, make("table", "", make("thead", "", head), this.body), this.placeholder);
  }

  /** @param {Cell[][]} rows */
  draw(rows) {
    const { body } = this;
    while (body.rows.length > rows.length) body.deleteRow(-1);
    while (body.rows.length < rows.length) body.append(make("tr", "", ...this.classes.map((name, index) => make("td", name, make(this.tags[index])))));
    rows.forEach((cells, row) => cells.forEach((cell, column) => fill(body.rows[row].cells[column], cell)));
    this.placeholder.hidden = rows.length > 0;
  }
}

/**
 * @param {HTMLElement} element
 * @param {Cell} cell
 */
function fill(element, { text, child, isBad = false, onClick }) {
  const content = /** @type {HTMLAnchorElement | HTMLButtonElement} */ (element.firstElementChild);
  setText(content, text);
  if (content instanceof HTMLButtonElement) {
    content.hidden = !onClick;
    content.onclick = () => onClick?.(content);
  } else if (child === undefined) content.removeAttribute("href");
  else content.href = `#/child/${encodeURIComponent(child)}`;
  element.title = content.textContent;
  element.classList.toggle("failed", isBad);
}
