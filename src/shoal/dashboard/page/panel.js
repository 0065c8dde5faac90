// The panel with the details of one service or node.

import { actionForm } from "./commands.js";
import { byName, bytes, make, table } from "./elements.js";
import { LogView } from "./logs.js";
import { fetchJson, swarm, TASK, taskName, tasksOf } from "./swarm.js";
import { text } from "./texts.js";
import { stateText } from "./views.js";

const USAGE_MS = 5000;
const SAMPLES_SHOWN = 60;
const panel = document.getElementById("panel");

let shown = null; // {kind, id, parts, stop}

function list(pairs) {
  return make("dl", {}, pairs.filter(([, value]) => value !== "" && value !== null).flatMap(([key, value]) => [make("dt", {}, key), make("dd", {}, value)]));
}

function taskRows(tasks, column) {
  tasks.sort(([, one], [, other]) => byName(taskName(one), taskName(other)) || one[TASK.since] - other[TASK.since]);
  const since = (task) => (task[TASK.since] ? new Date(task[TASK.since]).toLocaleTimeString() : "");
  return tasks.map(([, task]) => make("tr", { class: ["running", "complete"].includes(task[TASK.state]) ? null : "incomplete" },
    make("th", { scope: "row" }, taskName(task)), make("td", {}, column(task)), make("td", {}, stateText(task)),
    make("td", {}, since(task)), make("td", {}, task[TASK.message] === "started" ? "" : task[TASK.message])));
}

function line(values, label) {
  const most = Math.max(...values, 1e-9);
  const points = values.map((value, index) => `${(100 * index) / (SAMPLES_SHOWN - 1)},${24 - (22 * value) / most}`).join(" ");
  const svg = document.createElementNS("http://www.w3.org/2000/svg", "svg");
  svg.setAttribute("viewBox", "0 0 100 24");
  svg.setAttribute("preserveAspectRatio", "none");
  svg.setAttribute("role", "img");
  svg.setAttribute("aria-label", label);
  const polyline = document.createElementNS("http://www.w3.org/2000/svg", "polyline");
  polyline.setAttribute("points", points);
  svg.append(polyline);
  return svg;
}

// CPU is the difference of two samples; a single one only counts time since the start.
function followUsage(id, element) {
  const samples = [];
  let before = {};
  let timer = 0;
  let isStopped = false;
  const measure = async () => {
    try {
      const { tasks } = await fetchJson(`/data/services/${id}/usage`);
      let cpu = 0;
      let memory = 0;
      for (const [task, now] of Object.entries(tasks)) {
        memory += now.memory;
        const past = before[task];
        if (past) cpu += (now.cpu_ns - past.cpu_ns) / ((Date.parse(now.at) - Date.parse(past.at)) * 1e4);
      }
      if (Object.keys(before).length) samples.push({ cpu, memory });
      before = tasks;
      if (samples.length > SAMPLES_SHOWN) samples.shift();
      const last = samples.at(-1);
      if (last) {
        const texts = [`${text("cpu")} ${last.cpu.toFixed(1)} %`, `${text("memory")} ${bytes(last.memory)}`];
        element.replaceChildren(texts[0], line(samples.map((each) => each.cpu), texts[0]), texts[1], line(samples.map((each) => each.memory), texts[1]));
      }
    } catch { /* shown by the page's own message if the daemon is gone */ }
    if (!isStopped) timer = setTimeout(measure, USAGE_MS);
  };
  measure();
  return () => { isStopped = true; clearTimeout(timer); };
}

function openService(id) {
  const service = swarm.services[id];
  const parts = { facts: make("div"), tasks: make("div"), history: make("div"), usage: make("div", { class: "usage" }), actions: make("div", { class: "actions" }) };
  const logs = new LogView(id);
  const stopUsage = followUsage(id, parts.usage);
  fetchJson(`/data/services/${id}`).then(({ history }) => {
    parts.history.replaceChildren(...history.map((each) => make("details", { open: each.current },
      make("summary", {}, `${each.revision} · ${new Date(each.createdAt).toLocaleString()}${each.current ? ` · ${text("current")}` : ""}`),
      make("ul", {}, (each.changes.length ? each.changes : [text("noChanges")]).map((change) => make("li", {}, change))))));
  }).catch(() => {});
  const content = [parts.actions, parts.facts, make("h3", {}, text("tasks")), parts.tasks, make("h3", {}, text("usage")), parts.usage,
    make("h3", {}, text("logs")), logs.element, make("h3", {}, text("history")), parts.history];
  return { title: service.name, parts, content, stop: () => { logs.stop(); stopUsage(); } };
}

// Replaces the buttons, but not a field that somebody is typing in; the focus stays on its button.
function drawActions(element, forms) {
  const active = element.contains(document.activeElement) ? document.activeElement : null;
  if (active instanceof HTMLInputElement) return;
  const action = active && active.closest("form").dataset.action;
  element.replaceChildren(...forms.filter(Boolean));
  if (action) (element.querySelector(`[data-action="${action}"] button`) || panel.querySelector("h2")).focus();
}

function updateService(id, { facts, tasks, actions }) {
  const service = swarm.services[id];
  const named = { service: service.name };
  drawActions(actions, [
    service.replicas === null ? null : actionForm("scale", text("scale"), named, { name: "replicas", value: service.replicas, type: "number", min: 0 }),
    actionForm("image", text("update"), named, { name: "image", value: service.image.split("@")[0] }),
    service.updateMessage.startsWith("awaiting promotion") ? actionForm("promote", text("promote"), named) : null,
    actionForm("restart", text("restart"), named),
    service.canRollBack ? actionForm("rollback", text("rollback"), named) : null,
    actionForm("remove-service", text("removeService"), named),
  ]);
  facts.replaceChildren(list([[text("image"), service.image], [text("mode"), service.mode], [text("ports"), service.ports.join(", ")],
    [text("networks"), service.networks.join(", ")], [text("update"), [service.update.replaceAll("_", " "), service.updateMessage].filter(Boolean).join(": ")]]));
  const nodeName = (task) => (swarm.nodes[task[TASK.node]] ? swarm.nodes[task[TASK.node]].name : "");
  tasks.replaceChildren(table([text("slot"), text("node"), text("state"), "", ""], taskRows(tasksOf(TASK.service, id), nodeName)));
}

function openNode(id) {
  const parts = { facts: make("div"), tasks: make("div"), actions: make("div", { class: "actions" }) };
  return { title: swarm.nodes[id].name, parts, content: [parts.actions, parts.facts, make("h3", {}, text("tasks")), parts.tasks], stop: () => {} };
}

function updateNode(id, { facts, tasks, actions }) {
  const node = swarm.nodes[id];
  const named = { node: node.name };
  drawActions(actions, [
    node.availability === "active" ? null : actionForm("activate", text("activate"), named),
    node.availability === "pause" ? null : actionForm("pause", text("pause"), named),
    node.availability === "drain" ? null : actionForm("drain", text("drain"), named),
    node.role === "worker" ? actionForm("promote-node", text("promoteNode"), named) : actionForm("demote-node", text("demoteNode"), named),
    node.state === "down" ? actionForm("remove-node", text("removeNode"), named) : null,
    ...["kill", "start", "freeze", "thaw", "partition", "heal"].map((fault) =>
      actionForm(`lab-${fault}`, text(`lab${fault[0].toUpperCase()}${fault.slice(1)}`), named)),
  ]);
  const labels = Object.entries(node.labels).map(([key, value]) => `${key}=${value}`).join(", ");
  facts.replaceChildren(list([[text("role"), node.role], [text("state"), [node.state, node.message].filter(Boolean).join(": ")],
    [text("availability"), node.availability], [text("address"), node.address], [text("resources"), `${node.cpus} CPU, ${bytes(node.memory)}`],
    [text("labels"), labels]]));
  const serviceName = (task) => (swarm.services[task[TASK.service]] ? swarm.services[task[TASK.service]].name : "");
  tasks.replaceChildren(table([text("slot"), text("service"), text("state"), "", ""], taskRows(tasksOf(TASK.node, id), serviceName)));
}

function exists(kind, id) {
  return id in (kind === "service" ? swarm.services : swarm.nodes);
}

export function closePanel() {
  if (!shown) return;
  const { kind, id } = shown;
  shown.stop();
  shown = null;
  panel.hidden = true;
  panel.replaceChildren();
  const opener = document.querySelector(`main a[data-kind="${kind}"][data-id="${id}"]:not([tabindex="-1"])`);
  (opener || document.getElementById("main")).focus();
}

// Opens, updates or closes the panel according to the address, such as `#service/ID`.
export function showPanel() {
  const [kind, id] = location.hash.slice(1).split("/");
  const isWanted = ["service", "node"].includes(kind) && exists(kind, id);
  if (!isWanted) { closePanel(); return; }
  if (!shown || shown.kind !== kind || shown.id !== id) {
    if (shown) shown.stop();
    shown = { kind, id, ...(kind === "service" ? openService(id) : openNode(id)) };
    const close = make("a", { href: "#", class: "close", "aria-label": text("close") }, "×");
    const heading = make("h2", { tabindex: -1 }, shown.title);
    panel.replaceChildren(make("header", {}, heading, close), ...shown.content);
    panel.hidden = false;
    heading.focus();
  }
  (kind === "service" ? updateService : updateNode)(id, shown.parts);
}
