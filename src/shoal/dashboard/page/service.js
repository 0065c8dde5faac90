// The page of one service.

import { alertsAbout } from "./attention.js";
import { actionBar, actionForm, changeList } from "./commands.js";
import { make } from "./elements.js";
import { failure, keptTasks } from "./failures.js";
import { amount, byName, bytes, percent } from "./formats.js";
import { graph, incidentsAbout, legend, loadUsage, spanChoice } from "./graphs.js";
import { load } from "./loading.js";
import { logAddress, logLines } from "./logs.js";
import { badge, facts, heading, link, loaded, moment, note, section, table } from "./parts.js";
import { routeSummary } from "./routes.js";
import { tasksText } from "./services.js";
import { jobSummary } from "./stacks.js";
import { awaitsPromotion, hasFailed, presentTasks, serviceBadge, taskBadge } from "./states.js";
import { loadHistory, loadRoutes, nodeName, swarm } from "./swarm.js";
import { text } from "./texts.js";
import { isAboutService, timeline } from "./timeline.js";
import { volumeSummaries } from "./volumes.js";

const TASKS_SHOWN = 200;
const FAILURES_SHOWN = 10;
// each of these asks a node for a log
const FAILURES_WITH_LINES = 3;
const ENTRIES_SHOWN = 30;
// for a host's fault to be noticed, and for its tasks to be reported afterwards
const HOST_FAULT_MS = 60000;
// a setting goes to the first part that it fits
const PARTS = {
  payloads: /^(secrets|configs)$/, variables: /^environment\./, limits: /^(deploy\.resources|ulimits)\./, health: /^healthcheck\./, others: /./,
};

// clients add these by themselves
const UNWRITTEN = /labels\.com\.docker\.stack\.|^isolation$|^deploy\.placement\.platforms$/;

// the service whose variables somebody has asked to see
let revealed = null;

export function hideValues() {
  revealed = null;
}

function actions(id) {
  const service = swarm.services[id];
  const named = { service: service.name };
  const input = (name, value, more) => ({ field: make("input", { name, value, key: value, required: true, "aria-label": text(name), ...more }) });
  return actionBar(
    service.replicas !== null && actionForm("scale", text("scale"), named, input("replicas", service.replicas, { type: "number", min: 0 })),
    actionForm("image", text("update"), named, input("image", service.image.split("@")[0], { type: "text", spellcheck: "false" })),
    awaitsPromotion(service) && actionForm("promote", text("promote"), named),
    actionForm("restart", text("restart"), named),
    service.canRollBack && actionForm("rollback", text("rollback"), named),
    actionForm("remove-service", text("remove"), named),
  );
}

function graphs(id, hasRoutes) {
  const marks = (loadHistory().data ?? []).filter((entry) => entry.ID === id && ["released", "rolled-back"].includes(entry.Action)).map((entry) => ({
    at: Date.parse(entry.Time) / 1000, isRollback: entry.Action === "rolled-back", label: text(`did-${entry.Action}`, entry.Attributes),
  }));
  const incidents = incidentsAbout((entry) => isAboutService(entry, swarm.services[id].name) || entry.Attributes.finding === "host-crash");
  const time = (seconds) => (seconds >= 1 ? `${amount(seconds)} s` : `${amount(1000 * seconds)} ms`);
  const rate = (value) => text("perSecond", { n: amount(value) });
  return make("section", { class: "usage", key: "usage", "aria-label": text("usage") }, spanChoice(), loaded(loadUsage(`/data/services/${id}/usage`), (usage) => [
    make("div", { class: "graphs" },
      graph(usage, "CPU", text("cpuOfCore"), percent, { least: 0.05, marks, incidents }), graph(usage, "Memory", text("memory"), bytes, { least: 1e6, marks, incidents }),
      (usage.HasRoutes ?? hasRoutes) && "Requests" in usage.Now && [graph(usage, "Requests", text("requests"), rate, { least: 1, marks, incidents }),
        graph(usage, "Errors", text("errors"), rate, { least: 1, marks, incidents, isAlarming: true }),
        "ResponseSeconds" in usage.Now && graph(usage, "ResponseSeconds", text("responseTime"), time, { least: 0.05, marks, incidents })]),
    note(legend(usage, { marks, incidents }),
      usage.Missing.length > 0 && text("usageMissing", { names: usage.Missing.slice(0, 5).join(", "), n: usage.Missing.length }),
      usage.Unmeasured > 0 && text("usageUnmeasured", { n: usage.Unmeasured })),
  ]));
}

// `column`: the heading and the content of the second one
export function taskTable(tasks, [title, cell]) {
  if (!tasks.length) return note(text("noTasks"));
  const remark = (task) => (task.message === "started" ? "" : task.message);
  return [
    table([text("task"), title, text("state"), text("sinceTime")], tasks.slice(0, TASKS_SHOWN).map((task) => [
      task.id, task.name, cell(task), [taskBadge(task), remark(task) && note(remark(task))], task.since > 0 && moment(task.since)])),
    tasks.length > TASKS_SHOWN && note(text("andMore", { n: tasks.length - TASKS_SHOWN })),
  ];
}

function settings(id, details) {
  const partOf = (key) => Object.keys(PARTS).find((part) => PARTS[part].test(key));
  const list = (part, prefix) => loaded(details, (found) => {
    const pairs = found.settings.filter(([key]) => partOf(key) === part && !UNWRITTEN.test(key));
    if (part === "others") pairs.sort(([one], [other]) => one.startsWith("deploy.") - other.startsWith("deploy.") || byName(one, other));
    return pairs.length ? facts(pairs.map(([key, value]) => [key.replace(prefix, ""), value])) : note(text(`no-${part}`));
  });
  const toggle = make("button", { type: "button", class: "small", onclick: () => { revealed = revealed ? null : id; } }, text(revealed ? "hideValues" : "showValues"));
  const hasHidden = details.data?.settings.some(([key]) => /^(environment|logging\.options)\./.test(key));
  return [
    section("settings health", text("health"), list("health", "healthcheck.")),
    section("settings limits", text("limits"), list("limits", "deploy.resources.")),
    section("settings payloads", text("payloads"), list("payloads", "")),
    section("settings variables", text("variables"), list("variables", "environment."), (hasHidden || revealed) && toggle),
    section("settings others", text("otherSettings"), list("others", "")),
  ];
}

// After a power cut, a host's tasks count as failed, and so may those that need them.
function isDueToHost(failure) {
  const at = Date.parse(failure.Time);
  const spans = ({ Time, Attributes: { finding, end } }) => ["host-crash", "node"].includes(finding)
    && Date.parse(Time) - HOST_FAULT_MS <= at && at <= Date.parse(end ?? Time) + HOST_FAULT_MS;
  return loadHistory().data.some(spans);
}

function revisions(id, details) {
  const service = swarm.services[id];
  const failures = (loadHistory().data ?? []).filter((entry) => entry.ID === id && entry.Action === "task-failed" && !isDueToHost(entry));
  const mark = ({ revision }) => failures.some((entry) => Number(entry.Attributes.revision) === revision) && badge("warn", text("hadFailures"));
  return loaded(details, (found) => make("ol", { class: "revision-list" }, found.revisions.map((each) => make("li", { key: each.revision },
    make("header", {}, make("b", {}, text("revision", { n: each.revision })), moment(each.createdAt), mark(each),
      each.current ? badge("good", text("current")) : actionForm("rollback-to", text("rollbackTo"), { service: service.name, revision: String(each.revision) })),
    each.changes?.length ? changeList(each.changes) : note(text(each.changes ? "sameSettings" : "oldestRevision"))))));
}

export function servicePage(id) {
  const service = swarm.services[id];
  const details = load(`/data/services/${id}${revealed === id ? "?values" : ""}`, 30, service.version);
  const routes = (loadRoutes().data ?? []).filter((route) => route.ServiceID === id);
  const kept = keptTasks(id);
  const failed = kept.filter(hasFailed).slice(0, FAILURES_SHOWN);
  const node = (task) => task.node && link("node", task.node, nodeName(task.node));
  const isUnderWay = !["", "completed", "rollback_completed"].includes(service.update);
  return [
    heading(service.name, serviceBadge(id), note([tasksText(id), service.image.split("@")[0], ...service.ports].join(" · "))),
    actions(id), isUnderWay && make("p", { class: "update", key: "update" }, service.updateMessage),
    alertsAbout((alert) => alert.service === id),
    graphs(id, routes.length > 0),
    make("div", { class: "columns", key: "columns" },
      make("div", {},
        section("present", text("tasks"), taskTable(presentTasks("service", id), [text("node"), node])),
        failed.length > 0 && section("failures", text("failedTasks"), failed.map((task, index) => failure(task, index < FAILURES_WITH_LINES))),
        section("log", text("logs"), logLines(id, kept), make("a", { href: logAddress(id) }, text("fillWindow"))),
        section("past", text("history"), timeline((entry) => isAboutService(entry, service.name), { most: ENTRIES_SHOWN })),
        section("revisions", text("revisions"), revisions(id, details))),
      make("div", {},
        service.hasRuns && section("jobs", text("runs"), jobSummary(id)),
        routes.length > 0 && section("routes", text("routes"), routes.map(routeSummary)),
        service.volumes.length > 0 && section("volumes", text("volumes"), volumeSummaries(service)),
        settings(id, details))),
  ];
}
