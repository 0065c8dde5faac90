// Graphs of the last hour, day or week.

import { make } from "./elements.js";
import { dayMinute } from "./formats.js";
import { load } from "./loading.js";
import { loadHistory } from "./swarm.js";
import { text } from "./texts.js";

const HOUR_SECONDS = 3600;
const SPANS_HOURS = [1, 24, 168];
// while there is less to show than was chosen, the graph begins with its first point
const SHORTEST_SECONDS = 300;
const WIDTH = 1000;
const HEIGHT = 100;
// so that a minute shows in a week
const NARROWEST = 12;
const MOST_READINGS = 170;

let hours = 1;

export function loadUsage(path) {
  return hours === 1 ? load(path, 5) : load(`${path}${path.includes("?") ? "&" : "?"}hours=${hours}`, 60);
}

export function spanChoice() {
  return make("p", { class: hours > 1 ? "spans long" : "spans", key: "spans" }, SPANS_HOURS.map((each) => make("button",
    { type: "button", class: "small", "aria-pressed": String(each === hours), onclick: () => { hours = each; } }, text(`span-${each}`))));
}

export function incidentsAbout(isWanted) {
  return (loadHistory().data ?? []).filter((entry) => entry.Action === "failure" && isWanted(entry)).map(({ Time, Attributes: about }) => ({
    at: Date.parse(Time) / 1000, until: about.end ? Date.parse(about.end) / 1000 : Infinity, label: `${about.name}: ${about.text}`,
  }));
}

export function legend(usage, { marks = [], incidents }) {
  const item = (style, key) => make("span", { class: `legend ${style}` }, text(key));
  return [marks.length > 0 && [item("", "release"), item("rollback", "aRollback")], incidents.length > 0 && item("incident", "anIncident"),
    usage.Past.some((point) => point.Incomplete) && item("incomplete", "incomplete")];
}

// Periods that nobody has measured are gaps, and those that lack a node are drawn apart.
function runs(points, period) {
  const found = [];
  points.forEach((point, index) => {
    const before = points[index - 1];
    if (!before || point.Time - before.Time > period || point.Incomplete !== before.Incomplete) found.push([]);
    found.at(-1).push(point);
  });
  return found;
}

// The highest point of each stretch, for its tooltip.
function highest(points, seconds, valueOf) {
  const found = new Map();
  for (const point of points) {
    const from = point.Time - (point.Time % seconds);
    if (!found.has(from) || valueOf(point) > valueOf(found.get(from))) found.set(from, point);
  }
  return [...found];
}

// `least`: the scale reaches at least so far. `marks`: {at, label, isRollback}; `incidents`: {at, until, label}; times in seconds.
export function graph(usage, field, title, format, { least, marks = [], incidents = [], isAlarming = false }) {
  const { Now: now, Past: past, Period: period } = usage;
  const valueOf = (point) => point[`Peak${field}`] ?? point[field];
  const end = Math.max(now.Time, past.at(-1)?.Time ?? 0) || Date.now() / 1000;
  const start = Math.max(end - hours * HOUR_SECONDS, Math.min(past[0]?.Time ?? end, end - SHORTEST_SECONDS));
  const points = past.filter((point) => valueOf(point) !== null && point.Time + period > start);
  const peak = Math.max(now[field], ...points.map(valueOf));
  const x = (time) => (WIDTH * (Math.min(Math.max(time, start), end) - start) / (end - start)).toFixed(1);
  const y = (point) => (HEIGHT - (HEIGHT - 8) * valueOf(point) / Math.max(peak, least)).toFixed(1);
  const when = (time) => dayMinute(new Date(1000 * time));
  const band = (from, until, label, style) => make("rect", { class: style, x: x(from), width: Math.max(x(until) - x(from), style ? NARROWEST : 0).toFixed(1), height: HEIGHT },
    make("title", {}, label));
  const shapes = runs(points, period).map((run) => {
    const [left, right] = [x(run[0].Time), x(run.at(-1).Time + period)];
    const line = `M${left},${y(run[0])}${run.map((point) => `L${x(point.Time + period / 2)},${y(point)}`).join("")}L${right},${y(run.at(-1))}`;
    if (run[0].Incomplete) return make("path", { class: "curve incomplete", d: line });
    return [make("path", { class: "area", d: `${line}V${HEIGHT}H${left}Z` }), make("path", { class: "curve", d: line })];
  });
  const stretch = period * Math.ceil((end - start) / period / MOST_READINGS);
  const readings = highest(points, stretch, valueOf).map(([from, point]) => band(from, from + stretch,
    `${when(point.Time)}: ${format(valueOf(point))}${point.Incomplete ? ` (${text("incomplete")})` : ""}`));
  const [shown, troubles] = [marks.filter((mark) => mark.at >= start), incidents.filter((each) => each.until >= start)];
  const lines = shown.map((mark) => make("line", { class: mark.isRollback ? "mark rollback" : "mark", x1: x(mark.at), x2: x(mark.at), y2: HEIGHT },
    make("title", {}, `${when(mark.at)}: ${mark.label}`)));
  const bands = troubles.map((each) => band(each.at, each.until, `${when(each.at)}: ${each.label}`, "incident"));
  const top = text("peak", { value: format(peak) });
  return make("figure", { class: isAlarming && now[field] > 0 ? "graph alarming" : "graph", key: field, "data-graph": field },
    make("figcaption", {}, make("span", {}, title), make("b", {}, now[field] === null ? "–" : format(now[field])), period > 0 && make("small", {}, top)),
    period > 0 && [
      make("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", "aria-label": [title, top, ...[...shown, ...troubles].map((each) => `${when(each.at)} ${each.label}`)].join(", ") },
        shapes, readings, bands, lines),
      make("p", { class: "axis" }, make("span", {}, when(start)), make("span", {}, text("now"))),
    ]);
}
