// The logs of a service's tasks: in a part of its page, or filling the window, with filters.

import { make } from "./elements.js";
import { dateTime } from "./formats.js";
import { redraw } from "./frames.js";
import { address, heading, link, moment, note } from "./parts.js";
import { nodeName, swarm } from "./swarm.js";
import { text, word } from "./texts.js";

const LINES_KEPT = 2000;
// colours and cursor movements for terminals
const ESCAPES = /\u001b\[[0-9;?]*[A-Za-z]/g;
const RECENT_MINUTES = [5, 60, 1440];

// the stream that is open
let log = null;
let isAsked = false;
// what the filters of the page say
let chosen = {};

export const plainText = (said) => said.replace(ESCAPES, "");

export function logAddress(serviceId, taskId = "") {
  return address("logs", serviceId) + (taskId ? `/${taskId}` : "");
}

function open(path) {
  const opened = { path, source: new EventSource(path), lines: [], count: 0, error: "", isAtEnd: true, top: 0 };
  // after an interruption the stream begins again with the last lines
  opened.source.onopen = () => { opened.lines = []; };
  opened.source.onmessage = (event) => {
    const { lines = [], error = "", end } = JSON.parse(event.data);
    if (end) opened.source.close();
    const numbered = lines.map((line) => ({ ...line, text: plainText(line.text), key: opened.count++ }));
    Object.assign(opened, { error, hasAnswered: true, lines: [...opened.lines, ...numbered].slice(-LINES_KEPT) });
    redraw();
  };
  return opened;
}

function lineElement(line, name) {
  if (line.name !== name) {
    const time = Date.parse(line.at);
    // many programs write all their log to standard error, so that is no sign of trouble
    line.element = make("p", { key: line.key, "data-stream": line.stream === 2 ? "stderr" : "stdout" },
      !Number.isNaN(time) && moment(time), " ", make("b", {}, name), " ", make("span", {}, line.text));
    line.name = name;
  }
  return line.element;
}

// `tasks`: those that the swarm keeps of the service, for their names.
export function logLines(serviceId, tasks, { task = "", since = "", until = "", search = "" } = {}) {
  const path = `/data/services/${serviceId}/logs?${new URLSearchParams({ task, since, until })}`;
  if (log?.path !== path) { log?.source.close(); log = open(path); }
  isAsked = true;
  const names = new Map(tasks.map((each) => [each.id, each.name]));
  const lines = log.lines.filter((line) => line.text.toLowerCase().includes(search.toLowerCase()));
  // only scrolling up stops the log from following its end
  const onscroll = ({ target: { scrollHeight, scrollTop, clientHeight } }) => {
    Object.assign(log, { isAtEnd: scrollHeight - scrollTop - clientHeight < 20 || (log.isAtEnd && scrollTop >= log.top), top: scrollTop });
  };
  return make("div", { class: "lines", tabindex: 0, role: "log", "aria-label": text("logs"), "aria-live": "off", onscroll },
    log.lines.length >= LINES_KEPT && note(text("linesCut", { n: LINES_KEPT })),
    lines.map((line) => lineElement(line, names.get(line.task) ?? line.task.slice(0, 12))),
    log.error ? note(text("unavailable", { reason: log.error })) : !lines.length && note(text(log.hasAnswered ? "noLines" : "loading")));
}

// After a page is drawn: follows the end of its log, or closes the stream if it has none.
export function settleLog() {
  if (!isAsked) { log?.source.close(); log = null; }
  const element = document.querySelector(".lines");
  if (element && log?.isAtEnd) element.scrollTop = element.scrollHeight;
  isAsked = false;
}

export function clearLogFilters() {
  chosen = {};
}

function field(label, control) {
  return make("label", { key: label }, make("span", {}, label), control);
}

function timeFields() {
  const seconds = (time) => (Number.isNaN(time) ? "" : Math.floor(time / 1000));
  const choose = ({ target: { value } }) => {
    Object.assign(chosen, { isRange: value === "range", since: Number(value) ? seconds(Date.now() - value * 60000) : "", until: "" });
  };
  const limit = (name) => field(text(name), make("input", {
    type: "datetime-local", name, step: 1, onchange: ({ target }) => { chosen[name] = seconds(Date.parse(target.value)); },
  }));
  return [
    field(text("time"), make("select", { name: "time", onchange: choose }, make("option", { value: "" }, text("latestLines")),
      RECENT_MINUTES.map((minutes) => make("option", { value: minutes }, text(`last-${minutes}`))), make("option", { value: "range" }, text("between")))),
    chosen.isRange && [limit("since"), limit("until")],
  ];
}

export function logsPage(serviceId, taskId, tasks) {
  const task = chosen.task ?? taskId;
  const option = (each) => make("option", { value: each.id, key: each.id, selected: each.id === taskId },
    [each.name, nodeName(each.node), word(each.state), dateTime(new Date(each.since))].join(" · "));
  return [
    heading([link("service", serviceId, swarm.services[serviceId].name), ` / ${text("logs")}`]),
    make("div", { class: "filters", onchange: redraw, oninput: redraw },
      field(text("task"), make("select", { name: "task", onchange: ({ target }) => { chosen.task = target.value; } },
        make("option", { value: "" }, text("allTasks")), tasks.filter((each) => each.node).map(option))),
      timeFields(),
      field(text("searchLogs"), make("input", { type: "search", name: "search", oninput: ({ target }) => { chosen.search = target.value; } }))),
    logLines(serviceId, tasks, { ...chosen, task }),
  ];
}
