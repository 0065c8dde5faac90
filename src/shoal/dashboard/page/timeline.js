// The history of the swarm, or of a part of it, newest first.

import { make } from "./elements.js";
import { filterField, matches } from "./filter.js";
import { dateTime, withLocalTimes } from "./formats.js";
import { heading, link, loaded, moment, note, section, table } from "./parts.js";
import { idOf, loadAudit, loadHistory, swarm } from "./swarm.js";
import { hasText, text, word } from "./texts.js";

const TONES = {
  "task-failed": "bad", "without-data": "bad", "move-failed": "bad", "restore-failed": "bad", "backup-failed": "bad", "disk-full": "bad", down: "bad",
  failure: "bad", risk: "warn", "rolled-back": "warn", paused: "warn", released: "busy", created: "busy",
  completed: "good", moved: "good", restored: "good", "backed-up": "good", back: "good", "disk-freed": "good",
};

// By name, since a stack that is deployed again has new services and the same data.
export function isAboutService(entry, name) {
  return entry.Type === "service" ? entry.Attributes.name === name : (entry.Attributes.services ?? "").split(" ").includes(name);
}

function subject({ Type, ID, Attributes: { name } }) {
  if (Type === "stack") return link("stack", ID, name);
  if (Type === "volume") return link("volume", ID, name);
  const id = Type === "node" ? swarm.nodes[ID] && ID : idOf("services", name);
  return id ? link(Type === "node" ? "node" : "service", id, name) : make("b", {}, name);
}

function sentence({ Action, Attributes: about }) {
  const own = Action === "released" && about.fields === "ForceUpdate" ? "restarted" : Action;
  const action = about.origin === "failover" ? `failover-${Action}` : own;
  const key = `did-${action}${about.count ? "-often" : ""}${about.end ? "-ended" : ""}`;
  const when = (time) => time && dateTime(new Date(time));
  const values = { ...about, to: ["availability", "role"].includes(Action) ? word(about.to) : about.to, last: when(about.last), end: when(about.end) };
  // a later version may know more actions
  return hasText(key) ? withLocalTimes(text(key, values)) : Action;
}

function item(entry) {
  return make("li", { class: TONES[entry.Action] ?? "quiet", key: entry.Time + entry.Action + entry.ID, "data-entry": entry.Action },
    moment(entry.Time),
    make("div", {}, make("p", {}, subject(entry), " ", sentence(entry), entry.By && ` ${text("byAuthor", { name: entry.By })}`),
      [entry.Attributes.text, entry.Attributes.output].map((said) => said && note(said))));
}

export function timeline(isWanted, { most = Infinity } = {}) {
  return loaded(loadHistory(), (all) => {
    const entries = all.filter(isWanted).slice(0, most);
    return entries.length ? make("ol", { class: "timeline" }, entries.map(item)) : note(text("noHistory"));
  });
}

function auditTrail() {
  return loaded(loadAudit(), (all) => {
    const action = (each) => (each.Count > 1 ? `${each.Action} ×${each.Count}` : each.Action);
    const who = (each) => (each.By && !each.Actor.startsWith(each.By) ? `${each.Actor} (${each.By})` : each.Actor);
    const rows = all.map((each) => [each.Time, who(each), action(each), each.Subject, each.Fields.join(", ")])
      .filter((cells) => matches(cells)).reverse().map(([time, ...cells]) => [time + cells, moment(time), ...cells]);
    const headings = ["auditTime", "auditActor", "auditAction", "auditSubject", "auditFields"].map((key) => text(key));
    return rows.length ? table(headings, rows) : note(text("noHistory"));
  });
}

export function historyPage() {
  const isWanted = (entry) => matches([sentence(entry), entry.By ?? "", ...Object.values(entry.Attributes)]);
  return [heading(text("history"), filterField()), make("section", { class: "card" }, timeline(isWanted)), section("audit", text("audit"), auditTrail())];
}
