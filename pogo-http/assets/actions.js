// Requests to the member that serves the page, and what is asked before one changes anything.

import { count, printable } from "./words.js";

const TOKEN = "pogo-token";

export const keepToken = (token) => sessionStorage.setItem(TOKEN, token);
export const forgetToken = () => sessionStorage.removeItem(TOKEN);

export function authorized() {
  const token = sessionStorage.getItem(TOKEN);
  return token ? { Authorization: `Bearer ${token}` } : {};
}

/** A name as one segment of a path. */
export const segment = (name) => encodeURIComponent(name).replaceAll(".", "%2E");
export const childPath = (id) => `/v1/children/${segment(id)}`;

/** Resolves an API path against this script, because an application can serve the dashboard under any prefix. */
export const apiUrl = (path) => new URL(`..${path}`, import.meta.url);

export class Refused extends Error {
  constructor(status, { error, code } = {}) {
    super(error ?? `the member returned status ${status}`);
    this.status = status;
    this.code = code;
  }
}

export async function request(path, options = {}) {
  // `..` as a name is another path to every browser, however it is encoded.
  if (!apiUrl(path).href.endsWith(path)) {
    throw new Refused(0, { error: "browsers cannot use this name in a URL; use the pogo command instead" });
  }
  const response = await fetch(apiUrl(path), { ...options, headers: authorized(), cache: "no-store" });
  if (!response.ok) throw new Refused(response.status, await response.json().catch(() => undefined));
  return response;
}

export const read = async (path, signal) => (await request(path, { signal })).json();

const dialog = document.getElementById("ask");
const message = document.getElementById("message");
let fading;

export function say(text, failed = false) {
  clearTimeout(fading);
  message.firstElementChild.textContent = printable(text);
  message.classList.toggle("failed", failed);
  message.classList.add("shown");
  if (!failed) fading = setTimeout(unsay, 8000);
}

function unsay() {
  message.classList.remove("shown");
  message.firstElementChild.textContent = "";
}

message.querySelector("button").addEventListener("click", unsay);

/** The consequence of dropping each kind of pending item. */
const DROPS = {
  message: ({ name, receiver, result_handler }) => `${receiver} will not apply the message ${name}, unless it already has. ${result_handler ? `The handler ${result_handler} will receive the true result.` : "It has no result handler, so nothing will be refunded."}`,
  effect: ({ name }) => `The effect ${name} will not be retried, and no result handler will run. An earlier attempt may have reached the other system.`,
  parked_message: ({ name, receiver, error }) => `${receiver} will never apply the message ${name}, and nothing will be refunded. To send it again instead, use pogo state --retry. It has failed with ${error}.`,
  parked_result: ({ name, result_handler }) => `The handler ${result_handler} will never receive the result of ${name}.`,
  unconfirmed_results: ({ sender }) => (sender ? `These results will be deleted, unless ${sender} still needs them.` : "The sender of these results is not known. If it still exists, it can repeat those messages."),
};

/** What each action asks, does and says afterwards. */
const ACTIONS = {
  restart: (id, { member }) => ({
    title: `Restart ${id}?`,
    text: member ? `The child will stop and start again on ${member}.` : "The child will be retried immediately.",
    button: "Restart", method: "POST", path: `${childPath(id)}/restart`, done: `${id} is restarting.`,
  }),
  pause: (id) => ({
    title: `Pause ${id}?`,
    text: "The child will stop until you resume it. Its spec and state are kept.",
    button: "Pause", method: "POST", path: `${childPath(id)}/pause`, done: `${id} is paused.`,
  }),
  resume: (id) => ({
    title: `Resume ${id}?`,
    text: "The child will start again with its saved state.",
    button: "Resume", method: "POST", path: `${childPath(id)}/resume`, done: `${id} is resuming.`,
  }),
  trigger: (id) => ({
    title: `Run ${id} now?`,
    text: "If a run is in progress, the job's overlap policy applies. The schedule does not change.",
    button: "Run now", method: "POST", path: `${childPath(id)}/trigger`,
    report: ({ outcome, reason }) => say(
      `Run of ${id}: ${outcome.replaceAll("_", " ")}${reason ? ` (${reason})` : ""}.`,
      !["running", "delayed", "succeeded"].includes(outcome),
    ),
  }),
  stop: (id, { member }) => ({
    title: `Stop ${id}?`,
    text: `The child will stop${member ? ` on ${member}` : ""} and be removed from the cluster. Its spec and state will be deleted. To keep them, pause it instead.`,
    button: "Stop and remove", isDestructive: true, method: "DELETE", path: childPath(id), done: `${id} is stopped.`,
  }),
  dismiss: (id) => ({
    title: `Dismiss the failure of ${id}?`,
    text: "The child will be removed from the cluster. Applying its spec again will run it again.",
    button: "Dismiss", method: "DELETE", path: childPath(id), done: `${id} is dismissed.`,
  }),
  drop: (id, { item, preview }) => ({
    title: `${item.kind === "message" ? "Cancel a message" : "Drop an item"} of ${id}?`,
    text: `${DROPS[item.kind](item)} Value: ${preview}`,
    button: item.kind === "message" ? "Cancel the message" : "Drop", isDestructive: true,
    method: "DELETE", path: `${childPath(id)}/items/${segment(item.id)}`,
    report: ({ fork }) => say(
      item.kind === "message" ? "The message is marked as cancelled." : `The item is dropped.${fork ? ` The fork ${fork} retains it; see pogo state.` : ""}`,
    ),
  }),
  cordon: (name, { load }) => ({
    title: `Cordon ${name}?`,
    text: `No new children will be placed on this member. ${load > 0 ? `${count(load, "child", "children")} will keep running on it.` : "It currently runs no children."}`,
    button: "Cordon", method: "POST", path: `/v1/members/${segment(name)}/cordon`, done: `${name} is cordoned.`,
  }),
  uncordon: (name) => ({
    title: `Uncordon ${name}?`,
    text: "The member will accept new children again. Existing children may move to it.",
    button: "Uncordon", method: "POST", path: `/v1/members/${segment(name)}/uncordon`, done: `${name} is uncordoned.`,
  }),
  drain: (name, { load, isMe }) => ({
    title: `Drain ${name}?`,
    text: `${load > 0 ? `${count(load, "child", "children")} will move to other members. Then this member` : "This member"} will leave the cluster.${isMe ? " It serves this dashboard, which will lose its connection." : ""}`,
    button: "Drain", method: "POST", path: `/v1/members/${segment(name)}/drain`, done: `${name} has left.`, begun: `${name} is draining.`,
  }),
};

function confirmed({ title, text, button, isDestructive = false }) {
  const [heading, body] = [dialog.querySelector("h2"), dialog.querySelector("p")];
  const confirm = dialog.querySelector('[data-test="confirm"]');
  heading.textContent = printable(title);
  body.textContent = printable(text);
  confirm.textContent = button;
  confirm.classList.toggle("danger", isDestructive);
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((answer) => {
    dialog.addEventListener("close", () => answer(dialog.returnValue === "yes"), { once: true });
  });
}

dialog.addEventListener("click", (event) => {
  const button = event.target.closest("button");
  if (button) dialog.close(button.value);
});

/** Asks, does it, and says how it went. `button` rests meanwhile. */
export async function act(button, name, about) {
  const action = ACTIONS[button.dataset.action](name, about);
  if (!await confirmed(action)) return;
  button.disabled = true;
  try {
    const response = await request(action.path, { method: action.method });
    if (action.report) action.report(await response.json());
    else say(response.status === 202 && action.begun ? action.begun : action.done);
  } catch (error) {
    const isRefused = error instanceof Refused && ![502, 504].includes(error.status);
    say(`${action.button} ${isRefused ? "failed" : "was not confirmed"}: ${error.message}`, true);
  } finally {
    button.disabled = false;
    // A disabled button loses the focus.
    if (document.activeElement === document.body && button.isConnected) button.focus();
  }
}
