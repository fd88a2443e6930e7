// The live stream: reads it, and begins anew when it ends.

import { apiUrl, authorized, forgetToken } from "./actions.js";

const SHORTEST_PAUSE = 500;
const LONGEST_PAUSE = 10_000;
// The server says something every 15 s.
const SILENCE = 40_000;

/** Calls `take` with the JSON of each event, and waits for what it returns; ends with the stream. */
export async function readEvents(response, take, heard = () => {}) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  // The first event of a large cluster is one line of many chunks: joined once.
  let parts = [];
  for (;;) {
    const { value, done } = await reader.read();
    if (done) return;
    heard();
    let from = 0;
    for (let end = value.indexOf("\n"); end >= 0; end = value.indexOf("\n", from)) {
      parts.push(value.slice(from, end));
      from = end + 1;
      const line = parts.length === 1 ? parts[0] : parts.join("");
      parts = [];
      if (line.startsWith("data:")) await take(JSON.parse(line.slice(5)));
    }
    if (from < value.length) parts.push(value.slice(from));
  }
}

export class Feed {
  /** `take` gets each event, `tell` the state: connecting, live, waiting (with ms), token. */
  constructor(take, tell) {
    this.take = take;
    this.tell = tell;
    this.pause = SHORTEST_PAUSE;
    this.path = "/v1/live";
  }

  async run() {
    for (;;) {
      this.tell("connecting");
      const { path } = this;
      if (await this.once()) {
        this.tell("token");
        await new Promise((resume) => { this.resume = resume; });
        continue;
      }
      if (path !== this.path) continue;
      const until = Date.now() + this.pause;
      this.pause = Math.min(this.pause * 2, LONGEST_PAUSE);
      for (let rest = until - Date.now(); rest > 0; rest = until - Date.now()) {
        this.tell("waiting", rest);
        await new Promise((resume) => { setTimeout(resume, Math.min(rest, 1000)); });
      }
    }
  }

  /** Goes on after a token was given. */
  retry() {
    this.pause = SHORTEST_PAUSE;
    this.resume?.();
  }

  /** Replaces the stream with one that has shards and pollers, or omits them. */
  setInternal(isShown) {
    const path = isShown ? "/v1/live?internal=true" : "/v1/live";
    if (path === this.path) return;
    this.path = path;
    this.stop?.abort();
  }

  /** Reads until the stream ends; true where a token is wanted. */
  async once() {
    const stop = new AbortController();
    this.stop = stop;
    let silence;
    const heard = () => {
      clearTimeout(silence);
      silence = setTimeout(() => stop.abort(), SILENCE);
    };
    heard();
    try {
      const response = await fetch(apiUrl(this.path), { headers: authorized(), signal: stop.signal, cache: "no-store" });
      if (response.status === 401) {
        forgetToken();
        return true;
      }
      if (!response.ok) return false;
      await readEvents(response, (event) => {
        const seen = this.take(event);
        this.pause = SHORTEST_PAUSE;
        this.tell("live");
        return seen;
      }, heard);
    } catch (error) {
      // A lost connection is told by the pause that follows; a fault of the page is for its author.
      if (!(error instanceof TypeError) && error.name !== "AbortError") console.error(error);
    } finally {
      clearTimeout(silence);
      stop.abort();
    }
    return false;
  }
}
