// The first page of a lab: what needs attention, where the tasks are, and what has happened lately.

import { attention } from "./attention.js";
import { copyable } from "./commands.js";
import { make } from "./elements.js";
import { filterField, matches } from "./filter.js";
import { byName, hue } from "./formats.js";
import { address, link, mainLink, note, section } from "./parts.js";
import { serviceTable } from "./services.js";
import { copyToFailOver, failoverForm } from "./standby.js";
import { hasEnded, hasFailed, isAboutData, nodeBadge, roleText, taskState } from "./states.js";
import { swarm, tasksOf } from "./swarm.js";
import { text, word } from "./texts.js";
import { timeline } from "./timeline.js";

const WAITING = "";
// with more tasks than this, they are drawn as squares without names
const NAMED_TASKS = 200;
const ENTRIES_SHOWN = 8;
// more are only on their own page
const SERVICES_SHOWN = 20;
// later, a failed task is on the page of its service and in the history
const FAILURE_SHOWN_MS = 60000;

let drawn = {};

function taskElement(task, isNamed) {
  const state = taskState(task);
  const described = [task.name, word(state), task.message].filter(Boolean).join(", ");
  // one stop for the keyboard per node; its tasks are listed on its page
  return make("a", {
    href: address("service", task.service), class: `task ${state}`, id: `task-${task.id}`, tabindex: -1,
    title: described, "aria-label": described, "--hue": hue(task.serviceName),
  }, isNamed && task.name);
}

// A task's own message only says how to go on without its data.
function waitingReason(message) {
  const [, reason, name] = message.match(/^(waits for node \S+, which has its (?:volume|directory) (.+?) but [^;]*)/) ?? [];
  if (!name) return note(message);
  const copy = copyToFailOver(name);
  return make("div", {}, note(reason), copy ? failoverForm(copy) : link("volume", name, text("moveOrRestore", { name })));
}

function nodeElement(id, tasks, isNamed) {
  const node = swarm.nodes[id];
  const squares = make("div", { class: "tasks" }, tasks.map((task) => taskElement(task, isNamed)));
  if (!node) {
    const reasons = [...new Set(tasks.map((task) => task.message).filter(Boolean))];
    return make("li", { class: "node waiting", id: "node-" }, make("h3", {}, text("notPlaced")), squares, reasons.slice(0, 3).map(waitingReason));
  }
  return make("li", { class: `node ${node.state} ${node.availability}`, id: `node-${id}` },
    make("header", {}, make("h3", {}, mainLink("node", id, node.name)), make("span", { class: "note" }, roleText(node)), nodeBadge(id)), squares,
    tasks.filter((task) => !hasEnded(task) && isAboutData(task)).map((task) => make("p", { class: "notice" }, `${task.name}: ${task.message}`)));
}

function nodeList() {
  const isNamed = Object.keys(swarm.tasks).length <= NAMED_TASKS;
  const now = Date.now();
  const ids = Object.keys(swarm.nodes).sort((one, other) => byName(swarm.nodes[one].name, swarm.nodes[other].name));
  const before = drawn;
  drawn = {};
  return make("ul", { class: "nodes" }, [WAITING, ...ids].map((id) => {
    const tasks = tasksOf("node", id).filter((task) => !hasEnded(task) || (id !== WAITING && hasFailed(task) && now - task.since < FAILURE_SHOWN_MS));
    if ((id === WAITING && !tasks.length) || !matches([swarm.nodes[id]?.name ?? "", ...tasks.map((task) => task.name)])) return null;
    // of thousands of tasks, only those on nodes where something has changed are drawn again
    const made = [isNamed, swarm.nodes[id], ...tasks.flatMap((task) => [swarm.tasks[task.id], task.name])];
    const isSame = id !== WAITING && before[id]?.made.length === made.length && made.every((part, index) => part === before[id].made[index]);
    drawn[id] = isSame ? before[id] : { made, element: nodeElement(id, tasks.sort((one, other) => byName(one.name, other.name)), isNamed) };
    return drawn[id].element;
  }));
}

export function overviewPage() {
  const services = Object.keys(swarm.services).sort((one, other) => byName(swarm.services[one].name, swarm.services[other].name));
  const isEmpty = !services.length;
  return [
    make("h1", { class: "hidden", tabindex: -1 }, text("overview")),
    make("div", { class: "columns" },
      make("div", {}, attention(), section("map", text("whereTasks"), [
        isEmpty && make("p", {}, text("noServices"), " ", copyable("docker service create --name web --replicas 3 --publish 8080:80 nginx")), nodeList(),
      ], filterField()), !isEmpty && services.length <= SERVICES_SHOWN && section("listed", text("services"), serviceTable(services))),
      make("div", {}, section("recent", text("lately"), timeline(() => true, { most: ENTRIES_SHOWN }), make("a", { href: "#history" }, text("allHistory"))))),
  ];
}
