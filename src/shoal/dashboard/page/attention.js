// What needs a person: the findings of `shoal status`.

import { actionForm, copyable } from "./commands.js";
import { make } from "./elements.js";
import { failedTasks, failure } from "./failures.js";
import { plainText } from "./logs.js";
import { isUnderWay, loadMoves } from "./operations.js";
import { address, loaded, moment, note, withCode } from "./parts.js";
import { hasRole, idOf, loadAlerts, staleness, swarm } from "./swarm.js";
import { text, word } from "./texts.js";

// each of these asks a node for a log
const CAUSES_SHOWN = 3;
const ALERTS_SHOWN = 20;
const OF_NODES = ["node", "disk", "gateway", "host", "unchecked"];
// the subject of these kinds is a service
const OF_SERVICES = ["release", "crashes", "replicas", "registry", "data", "backup"];
const OTHER_SECTIONS = { Unknown: "findingsUnknown", Risks: "findingsRisks", Silenced: "findingsSilenced" };

let showsAll = false;

// Adds the ids of the service or node that an alert is about, and the name of its volume.
function located(alert) {
  const name = alert.Kind === "backup" ? alert.Subject.replace(/\.\d+$/, "") : alert.Subject;
  const service = OF_SERVICES.includes(alert.Kind) || alert.Services?.includes(name) ? idOf("services", name) : undefined;
  const node = OF_NODES.includes(alert.Kind) ? idOf("nodes", name) : undefined;
  const volume = ["backup", "data"].includes(alert.Kind) ? swarm.services[service]?.volumes.find((each) => !each.includes("{{")) : undefined;
  return { ...alert, name, service, node, volume: alert.Kind === "move" ? name : volume };
}

// A restore or a move stops its services on purpose, and its own card shows that.
function isExpected({ Kind, Since, Services = [] }) {
  if (!["replicas", "route"].includes(Kind) || !hasRole("admin")) return false;
  const stops = (move) => (isUnderWay(move) || (move.Starting && !move.StartError)) && Date.parse(Since) >= Date.parse(move.StartedAt)
    && Services.some((name) => swarm.services[idOf("services", name)]?.volumes.some((volume) => move.Volumes.includes(volume)));
  return (loadMoves().data ?? []).some(stops);
}

export const allAlerts = () => (loadAlerts().data?.Alerts ?? []).filter((alert) => !isExpected(alert)).map(located);

// The remedy of a release that was rolled back.
function acceptance({ Text, Command }) {
  const [, command, name] = Command.match(/^shoal (service update|(?:stack )?rollback) ([\w.-]+)$/) ?? [];
  if (!name || !Text.includes("accept the earlier release")) return null;
  return command === "service update" ? actionForm("accept-release", text("acceptRelease"), { service: name })
    : actionForm("accept-deployment", text("acceptRelease"), { stack: name });
}

// Leaves out the alerts that another one sums up. Those that visitors notice come first.
export function causesAmong(alerts) {
  const summed = new Set(alerts.filter((alert) => alert.Summary).map((alert) => alert.Key));
  return alerts.filter((alert) => !summed.has(alert.ExplainedBy)).sort((one, other) => !one.Summary?.Visitors - !other.Summary?.Visitors);
}

function remedy(alert) {
  const { Steps } = alert.Summary ?? alert;
  const step = ({ Text, Command }) => make("li", {}, withCode(Text), Command && copyable(Command));
  return Steps?.length ? make("ul", { class: "steps" }, Steps.map(step)) : make("p", {}, withCode(alert.Remedy));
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
    make("header", {}, make("h3", {}, alert.Summary?.Visitors || word(`alert-${alert.Kind}`, alert.Title ?? alert.Kind)), alert.Since && moment(alert.Since),
      target && target !== location.hash && make("a", { href: target }, text("open", { name }))),
    make("p", {}, withCode(alert.Text)), alert.Summary?.Effects.length > 0 && make("ul", { class: "effects" }, alert.Summary.Effects.map((each) => make("li", {}, each))),
    cause ? failure(cause) : alert.Log?.length > 0 && make("pre", { tabindex: 0 }, plainText(alert.Log.join("\n"))),
    make("div", { class: "remedy" }, make("b", {}, text("nextStep")), remedy(alert)),
    alert.Steps?.map(acceptance),
    alert.Steps?.some((step) => step.Command.startsWith("shoal finding accept ")) && actionForm("accept", text("accept"), { kind: alert.Kind, subject: alert.Subject }));
}

// The alerts for the page of one service, node or volume.
export function alertsAbout(isAbout) {
  const causes = allAlerts().filter(isAbout).map((alert) => alert.ExplainedBy).filter(Boolean);
  const alerts = causesAmong(allAlerts().filter((alert) => isAbout(alert) || causes.includes(alert.Key)));
  return alerts.length > 0 && make("ul", { class: "alerts", key: "alerts", "aria-label": text("attention") }, alerts.map((alert) => entry(alert, false)));
}

function otherSection(name, findings) {
  const silence = (each) => (each.Accepted ? text("findingAccepted") : text("findingSilenced", { time: new Date(each.Until).toLocaleString() }));
  const item = (each) => make("li", { "data-alert": each.Kind }, withCode(each.Text), "Accepted" in each && ` (${silence(each)})`, note(withCode(each.Remedy)));
  return findings.length > 0 && make("div", { class: "findings", key: name, "data-section": name },
    make("h3", {}, text(OTHER_SECTIONS[name])), make("ul", {}, (showsAll ? findings : findings.slice(0, ALERTS_SHOWN)).map(item)),
    !showsAll && findings.length > ALERTS_SHOWN && showAllButton(findings.length));
}

const showAllButton = (n) => make("button", { type: "button", onclick: () => { showsAll = true; } }, text("showAll", { n }));

export function attention({ hasRisks = true } = {}) {
  const alerts = causesAmong(allAlerts());
  const explained = alerts.filter((alert) => alert.service && ["release", "crashes"].includes(alert.Kind)).slice(0, CAUSES_SHOWN);
  const status = loadAlerts();
  const shown = showsAll ? alerts : alerts.slice(0, ALERTS_SHOWN);
  // what was true before the connection was lost is no reason for calm
  const isCalm = !alerts.length && status.data && !status.data.Unknown?.length && !status.error && !staleness();
  return make("section", { id: "attention", class: isCalm ? "calm" : null },
    make("h2", {}, isCalm ? text("allWell") : text("attention"), alerts.length > 0 && make("span", { class: "count" }, alerts.length)),
    make("ul", { class: "alerts" }, shown.map((alert) => entry(alert, explained.includes(alert)))),
    shown.length < alerts.length && showAllButton(alerts.length),
    hasRisks && Object.keys(OTHER_SECTIONS).map((name) => otherSection(name, status.data?.[name] ?? [])),
    status.data?.RecentIncidents > 0 && note(make("a", { href: "#history" }, text("recentIncidents", { n: status.data.RecentIncidents }))),
    loaded(status, ({ Notifies }) => !Notifies && note(withCode(text("nobodyNotified")))));
}
