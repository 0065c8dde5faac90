// The four views: nodes with their tasks, services, stacks, and managers.

import { actionForm, copyable } from "./commands.js";
import { byName, hue, make, table } from "./elements.js";
import { swarm, TASK, taskName, tasksOf } from "./swarm.js";
import { text } from "./texts.js";

const WAITING = "";
// with more tasks than this, they are drawn as squares without names
const NAMED_TASKS = 200;
const ABOUT_DATA = /^waits for node |started without the data /;

export function matches(words) {
  const wanted = document.getElementById("filter").value.trim().toLowerCase();
  return !wanted || words.some((word) => word.toLowerCase().includes(wanted));
}

function link(kind, id, ...content) {
  return make("a", { href: `#${kind}/${id}`, "data-kind": kind, "data-id": id }, ...content);
}

export function stateText(task) {
  const state = task[TASK.state];
  return task[TASK.desired] === "shutdown" && state === "running" ? "stopping" : state;
}

function taskElement([id, name], isNamed) {
  const task = swarm.tasks[id];
  const state = stateText(task);
  const described = [name, state, task[TASK.message]].filter(Boolean).join(", ");
  const element = link("service", task[TASK.service]);
  element.className = `task ${state}`;
  element.id = `task-${id}`;
  // one stop for the keyboard per node; its tasks are listed in its details
  element.tabIndex = -1;
  element.title = described;
  element.setAttribute("aria-label", described);
  element.style.setProperty("--hue", hue(name.split(".")[0]));
  if (isNamed) element.append(name);
  return element;
}

// `named`: [id, name] of each task on the node
function nodeElement(id, named) {
  const node = swarm.nodes[id];
  const isNamed = Object.keys(swarm.tasks).length <= NAMED_TASKS;
  const tasks = make("div", { class: "tasks" }, named.map((each) => taskElement(each, isNamed)));
  if (!node) {
    const reasons = new Set(named.map(([each]) => swarm.tasks[each][TASK.message]).filter(Boolean));
    return make("li", { class: "node waiting", id: "node-" }, make("h2", {}, text("notPlaced")), tasks,
      [...reasons].slice(0, 3).map((reason) => make("p", { class: "reason" }, reason)));
  }
  const marks = [node.leader ? text("leader") : node.role === "manager" ? "manager" : null,
    node.state !== "ready" ? node.state : null, node.availability !== "active" ? node.availability : null];
  return make("li", { class: `node ${node.state} ${node.availability}`, id: `node-${id}` },
    make("h2", {}, link("node", id, node.name)), make("p", { class: "marks" }, marks.filter(Boolean).join(", ")), tasks,
    named.filter(([each]) => ABOUT_DATA.test(swarm.tasks[each][TASK.message]))
      .map(([each, name]) => make("p", { class: "notice" }, `${name}: ${swarm.tasks[each][TASK.message]}`)));
}

function tasksByNode(nodeIds) {
  const found = new Map([...nodeIds].map((id) => [id, []]));
  for (const [id, task] of Object.entries(swarm.tasks)) {
    if (found.has(task[TASK.node])) found.get(task[TASK.node]).push([id, taskName(task)]);
  }
  for (const named of found.values()) named.sort(([, one], [, other]) => byName(one, other));
  return found;
}

function isShown(id, named) {
  if (id === WAITING && !named.length) return false;
  const node = swarm.nodes[id];
  return matches([node ? node.name : "", ...named.map(([, name]) => name)]);
}

export function swarmView() {
  if (!Object.keys(swarm.services).length) {
    const command = "docker service create --name web --replicas 3 --publish 8080:80 nginx";
    return make("div", {}, make("p", {}, text("noServices")), copyable(command), nodeList());
  }
  return nodeList();
}

function nodeList() {
  const nodes = [...tasksByNode([...Object.keys(swarm.nodes), WAITING])].sort(([one], [other]) => {
    const name = (id) => (swarm.nodes[id] ? swarm.nodes[id].name : "\uffff");
    return byName(name(one), name(other));
  });
  return make("ul", { class: "nodes" }, nodes.filter((each) => isShown(...each)).map((each) => nodeElement(...each)));
}

// Redraws only the nodes that a change concerns. Returns false if the whole view must be drawn.
export function updateSwarmView(change, before) {
  if (change.all || change.nodes || change.services || !document.querySelector(".nodes")) return false;
  const concerned = new Set();
  for (const id of Object.keys(change.tasks || {})) {
    if (id in before) concerned.add(before[id]);
    if (swarm.tasks[id]) concerned.add(swarm.tasks[id][TASK.node]);
  }
  for (const [id, named] of tasksByNode(concerned)) {
    const shown = document.getElementById(`node-${id}`);
    if (!shown || !isShown(id, named)) return false;
    const hasFocus = shown.contains(document.activeElement);
    const drawn = nodeElement(id, named);
    shown.replaceWith(drawn);
    if (hasFocus) drawn.querySelector("a").focus();
  }
  return true;
}

export function progress(id) {
  const service = swarm.services[id];
  const isDown = (task) => swarm.nodes[task[TASK.node]]?.state === "down";
  const tasks = tasksOf(TASK.service, id).map(([, task]) => task).filter((task) => !isDown(task));
  const running = tasks.filter((task) => task[TASK.state] === "running" && task[TASK.desired] === "running").length;
  const wanted = service.replicas ?? tasks.filter((task) => task[TASK.desired] === "running").length;
  return { running, wanted };
}

// What the service's tasks say about data that they wait for, or run without.
function dataText(id) {
  const wanted = tasksOf(TASK.service, id).map(([, task]) => task).filter((task) => task[TASK.desired] !== "shutdown");
  return [...new Set(wanted.map((task) => task[TASK.message]).filter((message) => ABOUT_DATA.test(message)))].join("; ");
}

function updateText(service) {
  if (service.updateMessage.startsWith("awaiting promotion")) return text("awaiting");
  return ["", "completed", "rollback_completed"].includes(service.update) ? "" : service.update.replaceAll("_", " ");
}

function serviceRows(ids) {
  return ids.map((id) => {
    const service = swarm.services[id];
    const { running, wanted } = progress(id);
    const named = link("service", id, service.name);
    named.style.setProperty("--hue", hue(service.name));
    const data = dataText(id);
    return make("tr", { class: running < wanted || data ? "incomplete" : null },
      make("th", { scope: "row", class: "service" }, named), make("td", {}, service.mode), make("td", {}, `${running}/${wanted}`),
      make("td", { class: "image" }, service.image.split("@")[0]), make("td", {}, service.ports.join(" ")), make("td", {}, [updateText(service), data].filter(Boolean).join("; ")));
  });
}

const serviceHeadings = () => ["name", "mode", "replicas", "image", "ports", "update"].map((key) => text(key));

function shownServices() {
  const shown = Object.entries(swarm.services).filter(([, each]) => matches([each.name, each.image, each.stack]));
  return shown.sort(([, one], [, other]) => byName(one.name, other.name));
}

export function servicesView() {
  return table(serviceHeadings(), serviceRows(shownServices().map(([id]) => id)));
}

export function stacksView() {
  const stacks = new Map();
  for (const [id, service] of shownServices()) {
    if (service.stack) stacks.set(service.stack, [...(stacks.get(service.stack) || []), id]);
  }
  if (!stacks.size) return make("p", {}, text("allStacks"));
  return make("div", {}, [...stacks].sort().map(([name, ids]) => make("section", { class: "stack" },
    make("h2", {}, name), table(serviceHeadings(), serviceRows(ids)), actionForm("remove-stack", text("removeStack"), { stack: name }))));
}

export function quorumText() {
  const { spare } = swarm.quorum;
  if (spare < 0) return text("quorumLost");
  if (spare === 0) return text("quorumLast");
  return spare === 1 ? text("quorumSpareOne") : text("quorumSpare", { n: spare });
}

export function managersView() {
  const managers = Object.entries(swarm.nodes).filter(([, node]) => node.role === "manager" && matches([node.name]));
  managers.sort(([, one], [, other]) => byName(one.name, other.name));
  const rows = managers.map(([id, node]) => make("tr", { class: node.reachability === "reachable" ? null : "incomplete" },
    make("th", { scope: "row" }, link("node", id, node.name)), make("td", {}, node.leader ? text("leader") : ""),
    make("td", {}, node.reachability), make("td", {}, node.address), make("td", {}, node.engine)));
  return make("div", {}, make("p", { class: swarm.quorum.spare > 0 ? null : "warning" }, quorumText()),
    table([text("name"), "", text("reachability"), text("address"), "Engine"], rows));
}
