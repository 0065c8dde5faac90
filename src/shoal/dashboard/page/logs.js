// The logs of a service's tasks: in a part of its page, or filling the window, with filters.

import { make } from "./elements.js";
import { dateTime } from "./formats.js";
import { redraw } from "./frames.js";
import { address, heading, link, moment, note } from "./parts.js";
import { listen, send } from "./stream.js";
import { nodeName, swarm } from "./swarm.js";
import { text, word } from "./texts.js";

const LINES_KEPT = 2000;
const LINE_CHARACTERS = 100000;
// each search is sent to the nodes
const TYPING_MS = 300;
// colours and cursor movements for terminals
const ESCAPES = /\u001b\[[0-9;?]*[A-Za-z]/g;
const RECENT_MINUTES = [5, 60, 1440];

// the log that is shown
let log = null;
let wishes = 0;
let isAsked = false;
let typing = null;

export const plainText = (said) => said.replace(ESCAPES, "");

export function logAddress(serviceId, taskId = "") {
  return address("logs", serviceId) + (taskId ? `/${taskId}` : "");
}

// Asks the server for a log, or with null for none.
function open(choice) {
  wishes += 1;
  log = choice && { choice, lines: [], count: 0, error: "", isAtEnd: true, top: 0 };
  send({ number: wishes, log: choice });
}

// A long line comes in pieces.
function append(piece) {
  const last = log.lines.at(-1);
  const continues = last?.isOpen && last.task === piece.task && last.stream === piece.stream;
  const before = continues ? log.lines.pop() : { text: "", leftOut: 0, key: log.count++ };
  const whole = before.text + plainText(piece.text);
  log.lines.push({ ...piece, key: before.key, text: whole.slice(0, LINE_CHARACTERS), leftOut: before.leftOut + Math.max(0, whole.length - LINE_CHARACTERS) });
}

listen((message) => {
  // the server, or its manager, is another one now
  if (message.reload && log) open(log.choice);
  if (!log || message.log !== wishes) return;
  const { lines = [], error = "", begins, isPart, hasEnded } = message;
  if (begins) Object.assign(log, { lines: [], hasBegun: true, isPart: false });
  lines.forEach(append);
  Object.assign(log, { error, hasEnded, isPart: log.isPart || isPart, lines: log.lines.slice(-LINES_KEPT) });
  redraw();
});

function lineElement(line, name) {
  if (line.name !== name) {
    const time = Date.parse(line.at);
    // many programs write all their log to standard error, so that is no sign of trouble
    line.element = make("p", { key: line.key, "data-stream": line.stream === 2 ? "stderr" : "stdout" },
      !Number.isNaN(time) && moment(time), " ", make("b", {}, name), " ", make("span", {}, line.text),
      line.leftOut > 0 && make("b", {}, text("lineCut", { n: line.leftOut })));
    line.name = name;
  }
  return line.element;
}

// `tasks`: those that the swarm keeps of the service, for their names.
export function logLines(serviceId, tasks, filters = {}) {
  const choice = { service: serviceId, ...filters };
  if (JSON.stringify(log?.choice) !== JSON.stringify(choice)) open(choice);
  isAsked = true;
  const names = new Map(tasks.map((each) => [each.id, each.name]));
  const nameOf = (line) => names.get(line.task) ?? (Number(line.slot) ? `${swarm.services[serviceId].name}.${line.slot}` : nodeName(line.node));
  // only scrolling up stops the log from following its end
  const onscroll = ({ target: { scrollHeight, scrollTop, clientHeight } }) => {
    Object.assign(log, { isAtEnd: scrollHeight - scrollTop - clientHeight < 20 || (log.isAtEnd && scrollTop >= log.top), top: scrollTop });
  };
  const emptiness = log.hasEnded ? "noLines" : log.hasBegun ? "noLinesYet" : "loading";
  return [log.isPart && make("p", { class: "note part" }, text("linesCut", { n: log.lines.length })),
    make("div", { class: "lines", tabindex: 0, role: "log", "aria-label": text("logs"), "aria-live": "off", onscroll },
      log.lines.map((line) => lineElement(line, nameOf(line))),
      log.error ? note(text("unavailable", { reason: log.error })) : !log.lines.length && note(text(emptiness)))];
}

// After a page is drawn: follows the end of its log, or ends that if it has none.
export function settleLog() {
  if (!isAsked && log) open(null);
  const element = document.querySelector(".lines");
  if (element && log?.isAtEnd) element.scrollTop = element.scrollHeight;
  isAsked = false;
}

// The filters are a part of the address, so that they outlast a reload.
const chosen = () => Object.fromEntries(new URLSearchParams(location.hash.split("?")[1]));

function choose(filters) {
  history.replaceState(null, "", `${location.hash.split("?")[0]}?${new URLSearchParams({ ...chosen(), ...filters })}`);
  redraw();
}

function field(label, control) {
  return make("label", { key: label }, make("span", {}, label), control);
}

function timeFields({ time = "", ...limits }) {
  const seconds = (ms) => (Number.isNaN(ms) ? "" : Math.floor(ms / 1000));
  const chooseTime = ({ target: { value } }) => choose({ time: value, since: Number(value) ? seconds(Date.now() - value * 60000) : "", until: "" });
  const local = (date) => (Number.isNaN(date.getTime()) ? null : date.toLocaleString("sv").replace(" ", "T"));
  const limit = (name) => field(text(name), make("input", {
    type: "datetime-local", name, step: 1, value: limits[name] && local(new Date(limits[name] * 1000)),
    onchange: ({ target }) => choose({ [name]: seconds(Date.parse(target.value)) }),
  }));
  const option = (value, label) => make("option", { value, selected: String(value) === time }, text(label));
  return [
    field(text("time"), make("select", { name: "time", onchange: chooseTime },
      option("", "latestLines"), RECENT_MINUTES.map((minutes) => option(minutes, `last-${minutes}`)), option("range", "between"))),
    time === "range" && [limit("since"), limit("until")],
  ];
}

export function logsPage(serviceId, taskId, tasks) {
  const { task = taskId, search = "", since, until } = chosen();
  const seconds = (given) => (/^-?\d{1,15}$/.test(given) ? Number(given) : null);
  const option = (each) => make("option", { value: each.id, key: each.id, selected: each.id === task },
    [each.name, nodeName(each.node), word(each.state), dateTime(new Date(each.since))].join(" · "));
  // without it, the list would read "All tasks" while the log is still that of one
  const removed = Boolean(task) && !tasks.some((each) => each.id === task && each.node) && make("option", { value: task, key: task, selected: true }, task.slice(0, 12));
  const type = ({ target }) => {
    clearTimeout(typing);
    typing = setTimeout(() => target.isConnected && choose({ search: target.value }), TYPING_MS);
  };
  return [
    heading([link("service", serviceId, swarm.services[serviceId].name), ` / ${text("logs")}`]),
    make("div", { class: "filters" },
      field(text("task"), make("select", { name: "task", onchange: ({ target }) => choose({ task: target.value }) },
        make("option", { value: "" }, text("allTasks")), tasks.filter((each) => each.node).map(option), removed)),
      timeFields(chosen()),
      field(text("searchLogs"), make("input", { type: "search", name: "search", value: search, oninput: type }))),
    logLines(serviceId, tasks, { task, search, since: seconds(since), until: seconds(until) }),
  ];
}
