// @ts-check
// Turns a child's application status, which is any JSON value, into labelled fields.

import { dateTime, duration } from "./words.js";

/** @typedef {[label: string, text: string]} Field */

const TIMESTAMP = /^\d{4}-\d\d-\d\dT[\d:.]+(Z|[+-]\d\d:\d\d)$/;

/**
 * Formats an RFC 3339 timestamp in the browser's time zone. Returns any other text unchanged.
 * @param {string} text
 * @returns {string}
 */
export function localTime(text) {
  const time = new Date(TIMESTAMP.test(text) ? text : NaN);
  return Number.isNaN(time.getTime()) ? text : dateTime(time);
}

/**
 * Formats the timestamp in the one-line summary of a schedule or monitor.
 * @param {string} note
 * @returns {string}
 */
export function withLocalTime(note) {
  return note.replace(/(?<=^next |^DOWN since )\S+[\dZ]/, localTime);
}

/**
 * Flattens a status. For example, `{last: {took_ms: 1500}}` becomes "Last took" and "1.5 s".
 * @param {unknown} value
 * @param {string} path The keys that lead to `value`, separated by spaces.
 * @returns {Field[]}
 */
export function fields(value, path = "") {
  if (value === undefined || value === null) return [];
  if (Array.isArray(value)) {
    return value.some((item) => typeof item === "object")
      ? value.flatMap((item, index) => fields(item, `${path} ${index + 1}`))
      : fields(value.join(", ") || "none", path);
  }
  if (typeof value === "object") return Object.entries(value).flatMap(([key, inner]) => fields(inner, `${path} ${key}`));
  if (typeof value === "boolean") return fields(value ? "yes" : "no", path);
  // Longer durations are left as they are: they are often Unix times.
  if (typeof value === "number" && path.endsWith("_ms") && value < 1e10) {
    return fields(value < 1000 ? `${value} ms` : duration(value), path.slice(0, -3));
  }
  const label = path.replaceAll("_", " ").trim() || "status";
  return [[label[0].toUpperCase() + label.slice(1), localTime(String(value))]];
}
