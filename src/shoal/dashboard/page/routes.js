// Routes with their certificates.

import { alertsAbout } from "./attention.js";
import { actionForm } from "./commands.js";
import { make } from "./elements.js";
import { filterField, matches } from "./filter.js";
import { badge, facts, heading, loaded, mainLink, moment, note, table, withCode } from "./parts.js";
import { loadRoutes, swarm } from "./swarm.js";
import { text, word } from "./texts.js";

function state(route) {
  if (route.Errors.length) return badge("bad", text("routeTrouble"));
  if (!route.Certificate.NotAfter) return badge("busy", text("awaitsCertificate"));
  if (route.Tasks.length) return badge("good", text("serving"));
  const service = swarm.services[route.ServiceID];
  return service?.replicas === 0 ? badge("quiet", word(service.autoscale ? "asleep" : "stopped")) : badge("warn", text("noTasks"));
}

const errors = (route) => route.Errors.map((error) => note(withCode(error)));
const issuer = ({ Certificate }) => Certificate.Issuer ?? Certificate.Source;
const expiry = ({ Certificate }) => Certificate.NotAfter && moment(Certificate.NotAfter);

function access(route) {
  return [route.Authentication && text("withPassword"), ...(route.Allow ?? [])].filter(Boolean).join(", ") || text("everybody");
}

export function routeSummary(route) {
  return make("div", { class: "summary", key: route.Address }, make("header", {}, make("a", { href: "#routes" }, route.Address), state(route)), errors(route),
    facts([[text("certificate"), issuer(route)], [text("validUntil"), expiry(route)], [text("access"), access(route)]]));
}

export function routesPage() {
  const row = (route) => [route.Address + route.ServiceID, route.Address, [state(route), errors(route)], mainLink("service", route.ServiceID, route.Service),
    route.Tasks.length, access(route), issuer(route), expiry(route), actionForm("renew", text("renew"), { host: route.Host })];
  const headings = [...["address", "state", "service", "tasks", "access", "certificate", "validUntil"].map((key) => text(key)), ""];
  const list = (all) => (all.length ? table(headings, all.filter((route) => matches([route.Address, route.Service])).map(row)) : note(withCode(text("noRoutes"))));
  return [heading(text("routes"), filterField()), alertsAbout((alert) => ["certificate", "gateway", "route"].includes(alert.Kind)),
    make("section", { class: "card" }, loaded(loadRoutes(), list))];
}
