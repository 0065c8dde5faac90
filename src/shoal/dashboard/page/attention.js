// What needs a person: the alerts of `shoal status`, and tasks that run without their data.

import { make } from "./elements.js";
import { failedTasks, failure } from "./failures.js";
import { address, loaded, note, withCode } from "./parts.js";
import { hasEnded, lacksData } from "./states.js";
import { idOf, loadAlerts, swarm, tasksOf } from "./swarm.js";
import { text, word } from "./texts.js";

// each of these asks a node for a log
const CAUSES_SHOWN = 3;
const ALERTS_SHOWN = 20;
const OF_SERVICES = ["release", "crashes", "replicas", "registry", "data"];

let showsAll = false;

function dataAlerts() {
  return Object.entries(swarm.services).flatMap(([id, service]) => tasksOf("service", id).filter((task) => !hasEnded(task) && lacksData(task))
    .map((task) => ({ Kind: "data", Subject: service.name, Text: `${task.name} ${task.message.replace(/^\w+; /, "")}`, Remedy: text("dataRemedy") })));
}

// Adds the ids of the service or node that an alert is about, and the name of its volume.
function located(alert) {
  const name = alert.Kind === "backup" ? alert.Subject.replace(/\.\d+$/, "") : alert.Subject;
  const service = alert.Kind === "backup" || OF_SERVICES.includes(alert.Kind) ? idOf("services", name) : undefined;
  const node = ["node", "disk", "gateway"].includes(alert.Kind) ? idOf("nodes", name) : undefined;
  const volume = ["backup", "data"].includes(alert.Kind) ? swarm.services[service]?.volumes.find((each) => !each.includes("{{")) : undefined;
  return { ...alert, name, service, node, volume };
}

export function allAlerts() {
  // the page knows each such task, also of services that nobody is notified about
  const others = (loadAlerts().data?.Alerts ?? []).filter((alert) => alert.Kind !== "data");
  return [...dataAlerts(), ...others].map(located);
}

function place({ Kind, name, service, node, volume }) {
  if (volume) return [address("volume", volume), volume];
  if (service || node) return [service ? address("service", service) : address("node", node), name];
  return { certificate: ["#routes", text("routes")], quorum: ["#nodes", text("nodes")] }[Kind] ?? [];
}

function entry(alert, showsCause) {
  const [target, name] = place(alert);
  const cause = showsCause && failedTasks(alert.service)[0];
  return make("li", { class: "alert", key: `${alert.Kind} ${alert.Subject}`, "data-alert": alert.Kind },
    make("header", {}, make("h3", {}, word(`alert-${alert.Kind}`, alert.Kind)),
      target && target !== location.hash && make("a", { href: target }, text("open", { name }))),
    make("p", {}, withCode(alert.Text)), cause && failure(cause),
    make("p", { class: "remedy" }, make("b", {}, text("nextStep")), " ", withCode(alert.Remedy)));
}

// The alerts for the page of one service, node or volume.
export function alertsAbout(isAbout) {
  const alerts = allAlerts().filter(isAbout);
  return alerts.length > 0 && make("ul", { class: "alerts", key: "alerts", "aria-label": text("attention") }, alerts.map((alert) => entry(alert, false)));
}

export function attention() {
  const alerts = allAlerts();
  const explained = alerts.filter((alert) => alert.service && ["release", "crashes"].includes(alert.Kind)).slice(0, CAUSES_SHOWN);
  const status = loadAlerts();
  const shown = showsAll ? alerts : alerts.slice(0, ALERTS_SHOWN);
  // what was true before the connection was lost is no reason for calm
  const isCalm = !alerts.length && status.data && !status.error && !swarm.error;
  return make("section", { id: "attention", class: isCalm ? "calm" : null },
    make("h2", {}, isCalm ? text("allWell") : text("attention"), alerts.length > 0 && make("span", { class: "count" }, alerts.length)),
    make("ul", { class: "alerts" }, shown.map((alert) => entry(alert, explained.includes(alert)))),
    shown.length < alerts.length && make("button", { type: "button", onclick: () => { showsAll = true; } }, text("showAll", { n: alerts.length })),
    loaded(status, ({ Notifies }) => !Notifies && note(withCode(text("nobodyNotified")))));
}
