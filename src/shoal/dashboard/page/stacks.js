// The first page, which lists the applications, and the page of one.

import { alertsAbout, allAlerts, attention } from "./attention.js";
import { actionBar, actionForm, changeList, copyable } from "./commands.js";
import { make } from "./elements.js";
import { keptTasks } from "./failures.js";
import { age, byName } from "./formats.js";
import { load } from "./loading.js";
import { logAddress, logLines } from "./logs.js";
import { operations } from "./operations.js";
import { badge, facts, heading, link, loaded, mainLink, moment, note, section, table } from "./parts.js";
import { loadTop, pathSection } from "./paths.js";
import { serviceTable, tasksText } from "./services.js";
import { standbySection } from "./standby.js";
import { serviceBadge } from "./states.js";
import { hasRole, idOf, staleness, swarm } from "./swarm.js";
import { text } from "./texts.js";

const RUNS_SHOWN = 5;
const TONES = { live: "good", succeeded: "good", running: "busy", undone: "warn", failed: "bad", replaced: "quiet" };
const HEALTH_TONES = { failing: "bad", "needs-attention": "warn", incomplete: "warn", unknown: "quiet", changing: "busy", healthy: "good" };

// the service whose log somebody has chosen
let chosenLog = null;

const loadApplications = () => load("/data/applications", 5, swarm.changes);
const applicationOf = (name) => loadApplications().data?.find((each) => each.Name === name);
const nameOf = (id) => swarm.services[id].name;
const outcomeBadge = (outcome) => badge(TONES[outcome], text(`result-${outcome}`));

function servicesOf(stack) {
  return Object.keys(swarm.services).filter((id) => swarm.services[id].stack === stack).sort((one, other) => byName(nameOf(one), nameOf(other)));
}

function concerns(alert, stack) {
  return servicesOf(stack).some((id) => id === alert.service || alert.Services?.includes(nameOf(id)));
}

function health(stack) {
  const known = !staleness() && !loadApplications().error && applicationOf(stack)?.Health;
  const state = Object.hasOwn(HEALTH_TONES, known) ? known : "unknown";
  return badge(HEALTH_TONES[state], text(`health-${state}`));
}

// What makes an application differ from its live deployment.
function departures({ PartlyLive = [], ChangedByHand = [], RemovedByHand = [] }) {
  return Object.entries({ partlyLive: PartlyLive, changedByHand: ChangedByHand, removedByHand: RemovedByHand })
    .map(([key, names]) => names.length > 0 && make("div", {}, badge("warn", text(key, { names: names.join(", ") }))));
}

function commit({ Commit, CommitSubject, Uncommitted }) {
  return Commit && [make("code", {}, Commit.slice(0, 7)), " ", CommitSubject, Uncommitted && [" ", badge("warn", text("uncommitted"))]];
}

// Of several volumes, the one with the oldest backup counts.
function backupAge(data) {
  const times = data.filter((each) => each.NeedsBackup).map((each) => each.LastBackup);
  if (!times.length) return text("needsNoBackup");
  return times.includes(null) ? badge("warn", text("notBackedUp")) : age(Math.min(...times.map(Date.parse)));
}

function summary(stack) {
  const application = applicationOf(stack);
  const live = application?.Deployments.find((each) => each.Number === application.Live);
  const site = (each) => make("div", {}, /^https:\/\/[^*]/.test(each) ? make("a", { href: each, target: "_blank", rel: "noreferrer" }, each) : each);
  return application ? facts([
    [text("reachedAt"), application.Addresses.length > 0 && application.Addresses.map(site)],
    [text("liveRelease"), live && [commit(live), note(text("deployment", { n: live.Number }), ", ", age(live.CreatedAt), live.Outcome !== "live" && [" ", outcomeBadge(live.Outcome)]),
      departures(application)]],
    [text("lastBackup"), backupAge(application.Data)],
  ]) : note(servicesOf(stack).map(nameOf).join(", "));
}

export function stacksPage() {
  const stacks = [...new Set(Object.values(swarm.services).map((each) => each.stack))].filter(Boolean).sort(byName);
  const others = servicesOf("");
  const hasAlerts = allAlerts().length > 0;
  const card = (stack) => make("li", { class: "card", key: stack },
    make("header", {}, make("h2", {}, mainLink("stack", stack, stack)), health(stack)), summary(stack));
  // risks can wait below the applications, but a failure comes first
  return [make("h1", { class: "hidden", tabindex: -1 }, text("stacks")), hasAlerts && attention({ hasRisks: false }),
    stacks.length ? make("ul", { class: "applications" }, stacks.map(card)) : make("p", { class: "card" }, text("noStacks"), copyable("shoal deploy")),
    !hasAlerts && hasRole("read") && attention(), others.length > 0 && section("listed", text("withoutStack"), serviceTable(others))];
}

function deployments(stack) {
  const application = applicationOf(stack);
  const outcome = (each) => (each.WasLive && each.Number !== application?.Live ? "replaced" : each.Outcome);
  const logOf = ({ CreatedAt, EndedAt, Failure: { Service, TaskID } }) => {
    const id = idOf("services", Service);
    if (!id || !hasRole("read")) return null;
    // once the task is forgotten, only the time tells its lines from those of later releases
    const seconds = (time) => (time ? Math.floor(Date.parse(time) / 1000) : "");
    const range = `?${new URLSearchParams({ time: "range", since: seconds(CreatedAt), until: seconds(EndedAt) })}`;
    return make("a", { href: keptTasks(id).some((task) => task.id === TaskID) ? logAddress(id, TaskID) : logAddress(id) + range }, text("logOf", { name: Service }));
  };
  const item = (each, index) => make("li", { key: each.Number },
    make("header", {}, make("b", {}, text("deployment", { n: each.Number })), outcomeBadge(outcome(each)), moment(each.CreatedAt),
      make("div", {}, each.WasLive && index > 0 && actionForm("return-to", text("returnTo"), { stack, deployment: String(each.Number) }))),
    make("p", {}, commit(each)), each.Effects?.length > 0 && changeList(each.Effects),
    note([each.Author, each.Note, each.Reason].filter(Boolean).join(" · "), " ", each.Failure && logOf(each)));
  // its specs take long to read
  const version = application?.Deployments.map((each) => each.Number + each.Phase).join();
  return loaded(load(`/data/deployments?name=${encodeURIComponent(stack)}`, 60, version),
    (all) => (all.length ? make("ol", { class: "revision-list" }, all.map(item)) : note(text("noDeployments"))));
}

export function jobSummary(id) {
  const run = (each) => make("li", { key: each.TaskID }, hasRole("read") ? make("a", { href: logAddress(id, each.TaskID) }, moment(each.Began)) : moment(each.Began),
    " ", outcomeBadge(each.Outcome), each.Ended && ` ${Math.round((Date.parse(each.Ended) - Date.parse(each.Began)) / 1000)} s`);
  return make("div", { class: "summary", key: id },
    make("header", {}, link("service", id, nameOf(id)), actionForm("run-now", text("runNow"), { service: nameOf(id) })),
    loaded(load(`/data/services/${id}/runs`, 10, swarm.changes), ({ Next, Runs }) => facts([
      [text("nextRun"), Next && [moment(Next), `, ${age(Next)}`]],
      [text("runs"), Runs.length ? make("ol", {}, Runs.slice(0, RUNS_SHOWN).map(run)) : text("noneYet")]])));
}

function logs(stack, ids) {
  const routed = loadTop(stack).data?.Services.find((each) => each.HasRoutes)?.Name;
  const shown = [chosenLog, idOf("services", routed), ids.find((id) => swarm.services[id].ports.length > 0)].find((id) => ids.includes(id)) ?? ids[0];
  const choice = make("select", { "aria-label": text("service"), onchange: ({ target }) => { chosenLog = target.value; } },
    ids.map((id) => make("option", { key: id, value: id, selected: id === shown }, nameOf(id))));
  return section("log", text("logs"), logLines(shown, keptTasks(shown)), choice);
}

export function stackPage(stack) {
  const ids = servicesOf(stack);
  if (!ids.length) return [heading(text("isGone")), make("a", { href: "#stacks" }, text("stacks"))];
  const [jobs, servers] = [true, false].map((isJob) => ids.filter((id) => swarm.services[id].hasRuns === isJob));
  const data = applicationOf(stack)?.Data ?? [];
  const headings = (...keys) => keys.map((key) => text(key));
  const serviceRow = (id) => [id, mainLink("service", id, nameOf(id)), serviceBadge(id), tasksText(id)];
  const dataRow = (each) => [each.Name + each.Node, hasRole("admin") ? link("volume", each.Name, each.Name) : each.Name, each.Node, backupAge([each])];
  return [heading(stack, health(stack)), alertsAbout((alert) => concerns(alert, stack)), make("div", { class: "card", key: "summary" }, summary(stack)),
    hasRole("admin") && [operations((move) => data.some((each) => move.Volumes.includes(each.Name))), standbySection((copy) => copy.Stack === stack)],
    hasRole("read") && pathSection(stack),
    make("div", { class: "columns", key: "columns" },
      make("div", {}, section("deployments", text("deployments"), deployments(stack)), hasRole("read") && logs(stack, [...servers, ...jobs])),
      make("div", {},
        servers.length > 0 && section("listed", text("services"), table(headings("name", "state", "tasks"), servers.map(serviceRow))),
        jobs.length > 0 && section("jobs", text("jobs"), jobs.map(jobSummary)),
        data.length > 0 && section("data", text("data"), table(headings("name", "node", "lastBackup"), data.map(dataRow))))),
    actionBar(actionForm("remove-stack", text("removeStack"), { stack }))];
}
