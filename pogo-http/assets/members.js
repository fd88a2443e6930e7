// The members, their load, and those that went a short while ago.

import { act } from "./actions.js";
import { labels, make, natural, now, number, setText, timeElement } from "./words.js";

const SHORT_WHILE = 30 * 60_000;
const MOST_GONE = 10;
const REASONS = { failed: "failed", left: "left", replaced: "replaced" };

export class Members {
  constructor(model, list) {
    this.model = model;
    this.list = list;
    this.items = new Map();
  }

  draw() {
    const { members, left } = this.model;
    const loads = this.model.loadsByName();
    const costs = this.model.costsByName();
    const most = Math.max(1, ...[...members.keys()].map((name) => costs.get(name) ?? loads.get(name) ?? 0));
    const names = [...members.keys()].sort(natural);
    const gone = [...left].filter(([name, { since }]) => !members.has(name) && now() - Date.parse(since) < SHORT_WHILE)
      .sort(([, a], [, b]) => (a.since < b.since ? 1 : -1)).slice(0, MOST_GONE);
    const wanted = [...names.map((name) => this.member(members.get(name), loads.get(name) ?? 0, costs.get(name), most)), ...gone.map(([name, how]) => this.gone(name, how))];
    const keep = new Set(wanted);
    for (const [key, item] of this.items) {
      if (keep.has(item.element)) continue;
      item.element.remove();
      this.items.delete(key);
    }
    // Moving an element takes the focus from it, so only what stands wrong is moved.
    wanted.forEach((element, at) => { if (this.list.children[at] !== element) this.list.insertBefore(element, this.list.children[at] ?? null); });
  }

  member(member, load, cost, most) {
    const { name } = member.id;
    let item = this.items.get(name);
    if (!item) this.items.set(name, item = this.item(name));
    item.member = member;
    item.load = load;
    const degraded = member.is_me && !this.model.healthy ? "backend degraded" : null;
    const state = [member.status === "active" ? null : member.status, member.cordoned ? "cordoned" : null,
      member.probation ? "on probation" : null, member.forgotten ? "forgotten" : null, degraded].filter(Boolean).join(", ");
    setText(item.state, state || "active");
    item.state.className = `tag ${state ? "warn" : "ok"}`;
    item.asked.hidden = !member.is_me;
    setText(item.load_, number(load));
    setText(item.unit, (load === 1 ? " child" : " children") + (cost === undefined ? "" : ` · cost ${number(cost)}`));
    item.bar.style.width = `${((cost ?? load) / most) * 100}%`;
    const pogo = member.pogo_version && member.pogo_version !== member.version && `Pogo ${member.pogo_version}`;
    const about = [member.role !== "voter" && member.role, member.version && `version ${member.version}`, pogo, `weight ${member.weight}`, labels(member.labels)].filter(Boolean).join(" · ");
    setText(item.about, about);
    item.about.title = [member.address, `kinds: ${member.kinds.join(", ")}`].filter(Boolean).join(" · ");
    const action = member.cordoned ? "uncordon" : "cordon";
    item.cordon.dataset.action = action;
    setText(item.cordon, member.cordoned ? "Uncordon" : "Cordon");
    item.cordon.ariaLabel = `${item.cordon.textContent} ${name}`;
    item.acts.hidden = !this.model.acts || member.status === "draining";
    return item.element;
  }

  item(name) {
    const item = { state: make("span"), asked: make("span", "tag", "this agent"), load_: make("b"), unit: make("span"), bar: make("span"), about: make("p", "about") };
    item.asked.title = "This member serves the dashboard";
    const button = (action, text) => {
      const element = make("button", "", text);
      element.type = "button";
      element.dataset.action = action;
      element.ariaLabel = `${text} ${name}`;
      element.addEventListener("click", () => act(element, name, { load: item.load, isMe: item.member.is_me }));
      return element;
    };
    item.cordon = button("cordon", "Cordon");
    item.acts = make("span", "acts", item.cordon, button("drain", "Drain"));
    const bar = make("span", "bar", item.bar);
    bar.ariaHidden = "true";
    item.element = make(
      "li", "member",
      make("div", "line", make("strong", "name", name), item.state, item.asked, make("span", "load", item.load_, item.unit)),
      bar,
      make("div", "line", item.about, item.acts),
    );
    item.element.dataset.member = name;
    return item;
  }

  gone(name, { reason, since }) {
    const key = `gone ${name} ${since}`;
    let item = this.items.get(key);
    if (!item) {
      const element = make("li", "member gone", make("div", "line", make("strong", "name", name), make("span", "tag", REASONS[reason] ?? reason), timeElement(since)));
      element.dataset.member = name;
      this.items.set(key, item = { element });
    }
    return item.element;
  }
}
