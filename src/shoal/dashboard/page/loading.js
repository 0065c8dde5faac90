// Loads what the page that is shown asks for, and again when it is old. A hidden page asks for nothing.

import { redraw } from "./frames.js";

const RETRY_MS = 3000;
// a swarm that changes all the time is asked no more often than this
const SOONEST_MS = 1000;

const entries = new Map();
let asked = new Set();

export async function fetchJson(path, values) {
  const options = values && { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(values) };
  const response = await fetch(path, options);
  const body = response.headers.get("Content-Type").startsWith("application/json")
    ? await response.json() : { error: await response.text() };
  if (!response.ok && body.error) throw new Error(body.error);
  return body;
}

async function refresh(path, entry, version) {
  const began = performance.now();
  Object.assign(entry, { isLoading: true, isOutdated: false, version });
  try {
    Object.assign(entry, { data: await fetchJson(path), error: null });
  } catch (error) {
    entry.error = error;
  }
  Object.assign(entry, { isLoading: false, at: performance.now(), seconds: (performance.now() - began) / 1000 });
  redraw();
}

// Returns {data, error, seconds that it took}. `seconds`: how long it stays fresh; another `version` ends that sooner.
export function load(path, seconds, version = 0) {
  if (!entries.has(path)) entries.set(path, { at: -Infinity, isOutdated: true });
  const entry = entries.get(path);
  const age = performance.now() - entry.at;
  // what is costly to load is also tried again less often
  const lasts = entry.error ? Math.max(RETRY_MS, 100 * seconds) : 1000 * seconds;
  if (!entry.isLoading && (entry.isOutdated || age >= lasts || (version !== entry.version && age >= SOONEST_MS))) refresh(path, entry, version);
  asked.add(path);
  return entry;
}

// After a page is drawn: values of variables, for one, are not kept for longer than they are shown.
export function forgetUnasked() {
  for (const path of entries.keys()) if (!asked.has(path)) entries.delete(path);
  asked = new Set();
}

// Whether a part of the page has yet to get its first answer.
export function isIncomplete() {
  return [...entries.values()].some((entry) => entry.data === undefined && !entry.error);
}

export function outdateAll() {
  for (const entry of entries.values()) entry.isOutdated = true;
  redraw();
}
