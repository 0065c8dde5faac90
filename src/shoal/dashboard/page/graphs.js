// Graphs of the last hour.

import { make } from "./elements.js";
import { dayMinute } from "./formats.js";
import { text } from "./texts.js";

const HOUR_SECONDS = 3600;
// while there is less than an hour to show, the graph begins with its first point
const SHORTEST_SECONDS = 300;
const WIDTH = 1000;
const HEIGHT = 100;

// Periods that nobody has measured are gaps.
function runs(points, period) {
  const found = [];
  points.forEach((point, index) => {
    if (!index || point.Time - points[index - 1].Time > period) found.push([]);
    found.at(-1).push(point);
  });
  return found;
}

// `least`: the scale reaches at least so far. `marks`: {at, label, isRollback}, with times in seconds.
export function graph(usage, field, title, format, { least, marks = [], isAlarming = false }) {
  const { Now: now, Past: points, Period: period } = usage;
  const end = Math.max(now.Time, points.at(-1)?.Time ?? 0) || Date.now() / 1000;
  const start = Math.max(end - HOUR_SECONDS, Math.min(points[0]?.Time ?? end, end - SHORTEST_SECONDS));
  const peak = Math.max(now[field], ...points.map((point) => point[field]));
  const x = (time) => (WIDTH * (Math.min(Math.max(time, start), end) - start) / (end - start)).toFixed(1);
  const y = (value) => (HEIGHT - (HEIGHT - 8) * value / Math.max(peak, least)).toFixed(1);
  const when = (time) => dayMinute(new Date(1000 * time));
  const shapes = runs(points, period).map((run) => {
    const [left, right] = [x(run[0].Time), x(run.at(-1).Time + period)];
    const middle = run.map((point) => `L${x(point.Time + period / 2)},${y(point[field])}`).join("");
    const line = `M${left},${y(run[0][field])}${middle}L${right},${y(run.at(-1)[field])}`;
    return [make("path", { class: "area", d: `${line}V${HEIGHT}H${left}Z` }), make("path", { class: "curve", d: line })];
  });
  const readings = points.map((point) => make("rect", { x: x(point.Time), width: (x(point.Time + period) - x(point.Time)).toFixed(1), height: HEIGHT },
    make("title", {}, `${when(point.Time)}: ${format(point[field])}`)));
  const shown = marks.filter((mark) => mark.at >= start);
  const lines = shown.map((mark) => make("line", { class: mark.isRollback ? "mark rollback" : "mark", x1: x(mark.at), x2: x(mark.at), y2: HEIGHT },
    make("title", {}, `${when(mark.at)}: ${mark.label}`)));
  const highest = text("peak", { value: format(peak) });
  return make("figure", { class: isAlarming && now[field] > 0 ? "graph alarming" : "graph", key: field, "data-graph": field },
    make("figcaption", {}, make("span", {}, title), make("b", {}, format(now[field])), period > 0 && make("small", {}, highest)),
    period > 0 && [
      make("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", "aria-label": [title, highest, ...shown.map((mark) => `${when(mark.at)} ${mark.label}`)].join(", ") },
        shapes, readings, lines),
      make("p", { class: "axis" }, make("span", {}, when(start)), make("span", {}, text("now"))),
    ]);
}
