// The list of children. Only the rows in view are in the page, so 100,000 scroll as ten do.

import { withLocalTime } from "./fields.js";
import { IdleSearch } from "./idle.js";
import { byId } from "./model.js";
import { problemsFirst, ReplicaGroups } from "./replicas.js";
import { count, make, natural, number, printable, setText, stateElement, STATES } from "./words.js";

const BEYOND = 6;

export class Children {
  constructor(model, root, open) {
    this.model = model;
    this.open = open;
    this.grid = root.querySelector('[role="grid"]');
    this.body = root.querySelector(".rows");
    this.empty = root.querySelector(".empty");
    this.shown = root.querySelector('[data-test="count"]');
    this.search = root.querySelector('[data-test="search"]');
    this.filters = Object.fromEntries(["kind", "member", "status"].map((name) => [name, root.querySelector(`[data-test="filter-${name}"]`)]));
    STATES.forEach((state, at) => this.filters.status.append(new Option(state.name, at)));
    this.sort = { by: null, down: false };
    this.groups = new ReplicaGroups(() => this.fill());
    this.idle = new IdleSearch(model, () => this.draw());
    this.unlisted = root.querySelector('[data-test="unlisted"]');
    this.rows = [];
    this.view = [];
    this.active = null;
    this.scrolled = 0;
    this.search.addEventListener("input", () => this.anew());
    for (const filter of Object.values(this.filters)) filter.addEventListener("change", () => this.anew());
    for (const button of root.querySelectorAll("[data-sort]")) button.addEventListener("click", () => this.sortBy(button.dataset.sort));
    this.grid.addEventListener("scroll", () => {
      // Hidden, it scrolls to its top; the reader has not.
      if (this.grid.clientHeight === 0) return;
      this.scrolled = this.grid.scrollTop;
      this.fill();
    }, { passive: true });
    this.grid.addEventListener("keydown", (event) => this.key(event));
    this.grid.addEventListener("focus", () => { if (!this.active && this.view.length > 0) this.go(this.firstInView()); });
    this.body.addEventListener("click", (event) => this.click(event));
    this.room = 0;
    new ResizeObserver(() => { this.measure(); this.fill(); }).observe(this.grid);
  }

  /** Notes a change of the model, which may have begun or finished a deploy. */
  take({ all, changed, gone, goneIds }) {
    this.idle.isOutdated ||= all || goneIds.length > 0;
    this.groups.isOutdated ||= (all && this.groups.mixed.groups.size > 0) || [changed, [...gone]].some((rows) => rows.some((row) => row.group));
  }

  /** Shows children of one state only, or all again. */
  only(status) {
    this.filters.status.value = this.filters.status.value === String(status) ? "" : String(status);
    this.anew();
    if (this.model.entityKinds.length > 0) this.grid.scrollIntoView({ block: "nearest" });
  }

  /** Shows all children of one kind. */
  onlyKind(kind) {
    for (const input of [this.search, ...Object.values(this.filters)]) input.value = "";
    this.filters.kind.value = `=${kind}`;
    this.anew();
    this.search.focus();
    this.grid.scrollIntoView({ block: "nearest" });
  }

  /** Cycles through ascending order, descending order and the default order, which has problems first. */
  sortBy(by) {
    const again = this.sort.by === by;
    this.sort = { by: again && this.sort.down ? null : by, down: again };
    this.anew();
  }

  anew() {
    this.scrollTo(0);
    this.active = null;
    this.draw();
  }

  draw() {
    this.options();
    const matches = this.filtered();
    const grouped = this.model.replicas > 0 && this.sort.by === null && matches === this.model.ordered;
    this.grid.classList.toggle("grouped", grouped);
    const rows = grouped ? this.groups.arrange(matches) : this.sorted(matches);
    const sharded = this.shardedKinds();
    this.view = sharded.length === 0 ? rows : sharded.concat(rows);
    const all = this.model.children.size + this.model.idleEntities;
    setText(this.unlisted, this.idle.note());
    setText(this.shown, matches.length === all ? number(all) : `${number(matches.length)} of ${number(all)}`);
    this.grid.ariaRowCount = String(this.view.length + 1);
    for (const head of this.grid.querySelectorAll('[role="columnheader"]')) {
      const button = head.querySelector("[data-sort]");
      if (button) head.ariaSort = button.dataset.sort !== this.sort.by ? "none" : this.sort.down ? "descending" : "ascending";
    }
    this.empty.hidden = this.view.length > 0 || this.model.at === null || this.idle.isPending() || (all > 0 && matches === this.model.ordered);
    this.empty.firstElementChild.hidden = all > 0;
    this.empty.lastElementChild.hidden = all === 0;
    this.fill();
  }

  options() {
    const { kind, member } = this.filters;
    const fit = (select, texts, fixed) => {
      if (select.options.length === texts.length + fixed) return;
      const chosen = select.value;
      while (select.options.length > fixed) select.options[fixed].remove();
      for (const text of texts.toSorted(natural)) select.append(new Option(printable(text), `=${text}`));
      select.value = chosen;
      if (select.selectedIndex < 0) select.value = "";
    };
    fit(kind, this.model.kinds, 1);
    fit(member, this.model.names, 2);
  }

  filtered() {
    const text = this.search.value.trim().toLowerCase();
    const { kind, member, status } = this.filters;
    const at = (names, value) => (value === "" ? null : value === "none" ? -1 : names.indexOf(value.slice(1)));
    const [ofKind, onMember] = [at(this.model.kinds, kind.value), at(this.model.names, member.value)];
    const inState = status.value === "" ? null : Number(status.value);
    const idle = this.idle.find({ text, kind: ofKind, member: onMember, status: inState });
    if (!text && !kind.value && !member.value && !status.value) return this.model.ordered;
    const children = idle.length === 0 ? this.model.ordered : this.model.ordered.concat(idle).sort(byId);
    return children.filter((child) => (ofKind === null || child.kind === ofKind)
      && (onMember === null || child.member === onMember)
      && (inState === null || child.status === inState)
      && (!text || child.id.toLowerCase().includes(text)));
  }

  /** Returns the rows of the sharded kinds that match the filters. */
  shardedKinds() {
    const text = this.search.value.trim().toLowerCase();
    const { kind, member, status } = this.filters;
    return this.model.sharded.filter((row) => ["", `=${this.model.kinds[row.kind]}`].includes(kind.value)
      && (member.value === "" || row.shares.some(([name]) => member.value === `=${name}`))
      && ["", String(row.status)].includes(status.value)
      && row.id.toLowerCase().includes(text));
  }

  /** Children stand in the order of their ids already, so the other orders only deal them out. */
  sorted(children) {
    const { by, down } = this.sort;
    if (by === null) return this.model.problems > 0 ? problemsFirst(children) : children;
    if (by === "id") return down ? children.toReversed() : children;
    const piles = new Map();
    for (const child of children) {
      const pile = piles.get(child[by]);
      if (pile) pile.push(child);
      else piles.set(child[by], [child]);
    }
    const name = (at) => this.model.names[at] ?? "\uffff";
    const order = by === "member" ? (a, b) => natural(name(a), name(b)) : (a, b) => a - b;
    const keys = [...piles.keys()].sort(order);
    if (down) keys.reverse();
    return keys.flatMap((key) => piles.get(key));
  }

  scrollTo(top) {
    this.grid.scrollTop = top;
    this.scrolled = this.grid.scrollTop;
  }

  /** Only when the size changes: it has the page laid out. */
  measure() {
    this.height = Number.parseFloat(getComputedStyle(this.grid).getPropertyValue("--row"));
    this.head = this.grid.firstElementChild.offsetHeight;
    this.room = this.grid.clientHeight - this.head;
  }

  firstInView() {
    return Math.min(this.view.length - 1, Math.ceil(this.scrolled / this.height));
  }

  fill() {
    if (this.room <= 0) this.measure();
    if (this.room <= 0) return;
    this.body.style.height = `${this.view.length * this.height}px`;
    const many = Math.ceil(this.room / this.height) + 2 * BEYOND;
    while (this.rows.length < many) this.rows.push(this.row(this.rows.length));
    const first = Math.max(0, Math.floor(this.scrolled / this.height) - BEYOND);
    const used = this.rows.length;
    let active = "";
    for (let at = first; at < first + used; at += 1) {
      const row = this.rows[at % used];
      const child = this.view[at];
      row.element.hidden = !child;
      if (!child) continue;
      this.show(row, child, at);
      if (child === this.active) active = row.element.id;
    }
    if (active) this.grid.setAttribute("aria-activedescendant", active);
    else this.grid.removeAttribute("aria-activedescendant");
  }

  row(at) {
    const cell = (name, ...content) => {
      const element = make("span", `cell ${name}`, ...content);
      element.setAttribute("role", "gridcell");
      return element;
    };
    const link = make("a");
    link.tabIndex = -1;
    const cells = { id: cell("id", link), kind: cell("kind"), member: cell("member"), status: cell("status"), restarts: cell("restarts"), note: cell("note") };
    const element = make("div", "row", ...Object.values(cells));
    element.setAttribute("role", "row");
    element.id = `row-${at}`;
    element.dataset.test = "row";
    this.body.append(element);
    return { element, link, cells, status: null };
  }

  show(row, child, at) {
    const { element, link, cells } = row;
    if (row.child !== child) {
      row.child = child;
      element.dataset.id = child.id;
      if (child.replicas || child.shares) link.removeAttribute("href");
      else link.href = `#/child/${encodeURIComponent(child.id)}`;
      setText(link, child.id);
      link.title = link.textContent;
    }
    const top = `translateY(${at * this.height}px)`;
    if (element.style.transform !== top) element.style.transform = top;
    element.ariaRowIndex = String(at + 2);
    element.ariaSelected = String(child === this.active);
    cells.id.ariaExpanded = child.replicas ? String(child.expanded) : null;
    element.classList.toggle("replica", child.group !== "");
    element.classList.toggle("problem", child.problem);
    setText(cells.kind, this.model.kinds[child.kind]);
    setText(cells.member, child.members ? count(child.members, "member") : this.model.memberOf(child) || "–");
    if (row.status !== child.status) {
      row.status = child.status;
      cells.status.replaceChildren(stateElement(child.status));
    }
    setText(cells.restarts, child.restarts > 0 ? number(child.restarts) : "0");
    setText(cells.note, withLocalTime(this.groups.noteOf(child)));
    cells.note.title = cells.note.textContent;
  }

  click(event) {
    const row = event.target.closest(".row");
    if (!row || event.target.closest("a[href]") || getSelection().type === "Range") return;
    this.activate(this.rows.find(({ element }) => element === row).child);
  }

  /** Opens a child's page, lists the entities of a sharded kind, or expands or collapses a group of replicas. */
  activate(row) {
    if (row.replicas) {
      row.expanded = !row.expanded;
      this.draw();
    } else if (row.shares) {
      this.onlyKind(this.model.kinds[row.kind]);
    } else {
      this.open(row.id);
    }
  }

  go(to) {
    if (this.view.length === 0) return;
    const at = Math.max(0, Math.min(this.view.length - 1, to));
    this.active = this.view[at];
    const top = at * this.height;
    if (top < this.scrolled) this.scrollTo(top);
    else if (top + this.height > this.scrolled + this.room) this.scrollTo(top + this.height - this.room);
    this.fill();
  }

  key(event) {
    if (event.target !== this.grid || event.altKey || event.ctrlKey || event.metaKey) return;
    const at = this.active ? this.view.indexOf(this.active) : -1;
    const page = Math.max(1, Math.floor(this.room / this.height) - 1);
    const to = { ArrowDown: at + 1, ArrowUp: at - 1, PageDown: at + page, PageUp: at - page, Home: 0, End: this.view.length - 1 }[event.key];
    if (to !== undefined) this.go(to);
    else if (event.key === "Enter" && at >= 0) this.activate(this.active);
    else return;
    event.preventDefault();
  }

  /** After another page was shown: where the reader was, at the child that was opened. */
  back(id) {
    this.scrollTo(this.scrolled);
    const at = this.view.findIndex((child) => child.id === id);
    if (at >= 0) this.go(at);
    this.grid.focus({ preventScroll: true });
  }
}
