// Starts the page, keeps its header, and follows the address.

import { keepToken, read } from "./actions.js";
import { ChildPage } from "./child.js";
import { Children } from "./children.js";
import { Feed } from "./feed.js";
import { Kinds } from "./kinds.js";
import { Members } from "./members.js";
import { Model } from "./model.js";
import { Placement } from "./placement.js";
import { Problems } from "./problems.js";
import { Shares } from "./shares.js";
import { count, duration, make, number, refreshTimes, setText, stateElement, STATES } from "./words.js";

const id = (name) => document.getElementById(name);
const model = new Model();
const openChild = (name) => { location.hash = `#/child/${encodeURIComponent(name)}`; };
const placement = new Placement(model, id("picture"), id("tip"), openChild);
const shares = new Shares(model, id("shares"));
const children = new Children(model, id("children"), openChild);
const kinds = new Kinds(model, id("kinds"), (kind) => { children.onlyKind(kind); drawHeader(); });
const members = new Members(model, id("member-list"));
const problems = new Problems(model, id("problems"), () => child.live());
const child = new ChildPage(model, () => showInternal(true));
const internal = id("internal").querySelector("input");
let begun = false;

const states = STATES.map((state, at) => {
  const many = make("b");
  const button = make("button", "count", stateElement(at), many);
  button.type = "button";
  button.title = `Show only ${state.name} children`;
  button.dataset.state = state.name;
  button.addEventListener("click", () => { location.hash = "#/"; children.only(at); drawHeader(); });
  id("counts").append(button);
  return { button, many };
});

function drawHeader() {
  const me = [...model.members.values()].find((member) => member.is_me);
  setText(id("asked"), me ? `connected to ${me.id.name}` : "");
  const health = id("health");
  health.hidden = model.at === null;
  health.dataset.healthy = String(model.healthy);
  setText(health, model.healthy ? "backend healthy" : `backend: ${model.trouble ?? "degraded"}`);
  setText(id("total"), `${count(model.total(), "child", "children")} on ${count(model.members.size, "member")}`);
  states.forEach(({ button, many }, at) => {
    setText(many, number(model.byStatus[at]));
    button.hidden = model.byStatus[at] === 0 && at !== 2;
    button.ariaPressed = String(children.filters.status.value === String(at));
  });
  setText(id("members-count"), number(model.members.size));
}

function draw(change) {
  drawHeader();
  problems.update();
  kinds.update();
  members.draw();
  placement.take(change);
  shares.draw();
  id("internal").hidden = model.internalKinds.length === 0;
  children.take(change);
  if (child.id === null) children.draw();
  child.take(change);
}

/** Takes an event of the stream; the next may wait for what this returns. */
function take(event) {
  const start = performance.now();
  const change = model.apply(event);
  if (!change) return;
  document.documentElement.dataset.begun = "";
  draw(change);
  if (change.known) {
    if (model.toCome === 0) performance.mark("pogo-whole");
  } else {
    document.documentElement.dataset.updateMs = (performance.now() - start).toFixed(1);
  }
  if (!change.all) return null;
  readGone();
  problems.loadFailures();
  const seen = inSight();
  if (!begun) seen.then(() => performance.mark("pogo-first-content"));
  begun = true;
  return seen;
}

/** Resolves once what was drawn is in sight, or nobody looks. */
function inSight() {
  return new Promise((resolve) => {
    if (document.hidden) setTimeout(resolve);
    else requestAnimationFrame(() => setTimeout(resolve));
  });
}

/** Who went before this page was opened is not in the stream. */
async function readGone() {
  const all = await read("/v1/members?gone=true").catch(() => []);
  for (const { id: { name }, gone, version } of all) {
    if (gone && !model.members.has(name)) model.left.set(name, { ...gone, version });
  }
  problems.update();
  members.draw();
}

function tell(state, rest) {
  const connection = id("connection");
  const texts = { connecting: "connecting", live: "live", token: "token required", waiting: `reconnecting in ${duration(Math.ceil((rest ?? 0) / 1000) * 1000).replace(".0", "")}` };
  setText(connection, texts[state]);
  if (connection.dataset.state === state) return;
  connection.dataset.state = state;
  document.body.classList.toggle("stale", begun && state !== "live");
  if (state !== "connecting") setText(id("said"), { live: "Connected", token: "A token is required", waiting: "Connection lost" }[state]);
  id("token").hidden = state !== "token";
  if (state === "token") id("token-text").focus();
}

const feed = new Feed(take, tell);

function showInternal(isShown) {
  internal.checked = isShown;
  feed.setInternal(isShown);
}

internal.addEventListener("change", () => showInternal(internal.checked));

id("token").addEventListener("submit", (event) => {
  event.preventDefault();
  const text = id("token-text").value.trim();
  if (!text) return;
  keepToken(text);
  id("token-text").value = "";
  setText(id("token-note"), "The member rejected this token.");
  feed.retry();
});

function route() {
  const name = location.hash.startsWith("#/child/") ? decode(location.hash.slice(8)) : null;
  const before = child.id;
  id("overview").hidden = name !== null;
  id("child").hidden = name === null;
  document.title = name === null ? "Pogo" : `${id("child-title").textContent} – Pogo`;
  if (name !== null) {
    child.open(name);
    document.title = `${id("child-title").textContent} – Pogo`;
    scrollTo(0, 0);
    id("child-title").focus();
  } else if (before !== null) {
    child.close();
    placement.draw();
    children.draw();
    children.back(before);
  }
}

function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** Takes the token from a link of `pogo dashboard`, and removes it from the address bar. Returns whether there was one. */
function takeLinkedToken() {
  const prefix = "#token=";
  if (!location.hash.startsWith(prefix)) return false;
  keepToken(decode(location.hash.slice(prefix.length)));
  history.replaceState(null, "", location.pathname + location.search);
  return true;
}

addEventListener("hashchange", () => (takeLinkedToken() ? location.reload() : route()));
// A link within the page is no route.
for (const link of document.querySelectorAll("[data-skip]")) {
  link.addEventListener("click", (event) => { event.preventDefault(); id(link.dataset.skip).focus(); });
}
setInterval(refreshTimes, 1000);
takeLinkedToken();
route();
feed.run();
