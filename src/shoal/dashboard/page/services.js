// The list of services, by stack.

import { actionForm } from "./commands.js";
import { make } from "./elements.js";
import { filterField, matches } from "./filter.js";
import { byName } from "./formats.js";
import { heading, link, mainLink, note, section, separated, table } from "./parts.js";
import { isJob, progress, serviceBadge } from "./states.js";
import { loadRoutes, swarm } from "./swarm.js";
import { text, word } from "./texts.js";

export function tasksText(id) {
  const { running, wanted } = progress(id);
  const { mode } = swarm.services[id];
  return isJob(swarm.services[id]) ? word("job") : `${running}/${wanted}${mode === "Global" ? ` ${word("global")}` : ""}`;
}

export function volumeLink(name) {
  // each replica has its own
  return name.includes("{{") ? make("a", { href: "#volumes" }, name) : link("volume", name, name);
}

function row(id, routes) {
  const service = swarm.services[id];
  const addresses = routes.filter((route) => route.ServiceID === id).map((route) => route.Address);
  return [id, mainLink("service", id, service.name), serviceBadge(id), tasksText(id), service.image.split("@")[0],
    [...addresses, ...service.ports].join(", "), separated(service.volumes.map(volumeLink))];
}

export function serviceTable(ids) {
  const routes = loadRoutes().data ?? [];
  return table(["name", "state", "tasks", "image", "reachedAt", "volumes"].map((key) => text(key)), ids.map((id) => row(id, routes)));
}

export function servicesPage() {
  const all = Object.entries(swarm.services).sort(([, one], [, other]) => byName(one.name, other.name));
  const routes = loadRoutes().data ?? [];
  const addressesOf = (id) => routes.filter((route) => route.ServiceID === id).map((route) => route.Address);
  const shown = all.filter(([id, each]) => matches([each.name, each.image, each.stack, ...addressesOf(id)]));
  const stacks = [...new Set(shown.map(([, each]) => each.stack))].sort(byName);
  const idsOf = (stack) => shown.filter(([, each]) => each.stack === stack).map(([id]) => id);
  return [heading(text("services"), filterField()), !shown.length && note(text("noneFound")), stacks.map((stack) => make("div", { key: stack },
    section("stack", stack ? link("stack", stack, stack) : text("withoutStack"), serviceTable(idsOf(stack)),
      stack && actionForm("remove-stack", text("removeStack"), { stack }))))];
}
