// Tasks that have failed, with their exit codes and the last lines of their logs.

import { make } from "./elements.js";
import { load } from "./loading.js";
import { logAddress, plainText } from "./logs.js";
import { badge, loaded, moment, note } from "./parts.js";
import { hasFailed } from "./states.js";
import { nodeName, readTask, tasksOf } from "./swarm.js";
import { text, word } from "./texts.js";

// All tasks that the swarm keeps of a service, newest first.
export function keptTasks(serviceId) {
  const version = tasksOf("service", serviceId).map((task) => task.id + task.state).join();
  const { data = [] } = load(`/data/services/${serviceId}/tasks`, 30, version);
  return data.map(({ id, row, exitCode }) => ({ ...readTask(id, row), exitCode }));
}

export const failedTasks = (serviceId) => keptTasks(serviceId).filter(hasFailed);

export function failure(task, showsLines = true) {
  const lines = (found) => (found.length ? make("pre", { tabindex: 0 }, found.map((line) => plainText(line.text) + (line.isOpen ? "" : "\n")).join("")) : note(text("noOutput")));
  const hasRun = task.state === "failed";
  return make("div", { class: "failure", key: task.id },
    make("p", { class: "about" }, make("b", {}, task.name), badge("bad", task.exitCode ? text("exitCode", { n: task.exitCode }) : word(task.state)),
      task.node && make("span", {}, text("onNode", { node: nodeName(task.node) })), moment(task.since),
      hasRun && make("a", { href: logAddress(task.service, task.id) }, text("wholeLog"))),
    task.message !== `task: non-zero exit (${task.exitCode})` && make("p", {}, task.message),
    hasRun && showsLines && loaded(load(`/data/services/${task.service}/last-lines?task=${task.id}`, 300), lines));
}
