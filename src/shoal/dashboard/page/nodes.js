// The list of nodes, and the page of one.

import { alertsAbout, allAlerts } from "./attention.js";
import { actionBar, actionForm } from "./commands.js";
import { make } from "./elements.js";
import { filterField, matches } from "./filter.js";
import { byName, bytes, percent } from "./formats.js";
import { graph, incidentsAbout, loadUsage, spanChoice } from "./graphs.js";
import { linksOf } from "./links.js";
import { load } from "./loading.js";
import { drainOf, operations } from "./operations.js";
import { facts, heading, link, loaded, mainLink, meter, note, section, table } from "./parts.js";
import { taskTable } from "./service.js";
import { standbyCopies, standbySection } from "./standby.js";
import { nodeBadge, presentTasks, quorumText, roleText } from "./states.js";
import { hasRole, swarm } from "./swarm.js";
import { text, word } from "./texts.js";
import { timeline } from "./timeline.js";
import { volumesOnNode } from "./volumes.js";

const USAGE_SECONDS = 5;
// each is asked for its usage
const NODES_PER_PAGE = 50;
// with more, only the page of a node shows its links
const MAX_NODES_WITH_LINKS = 9;
const FAULTS = ["kill", "start", "freeze", "thaw", "partition", "heal"];

let page = 0;

const fullness = (disk) => disk.Used / Math.max(disk.Used + disk.Free, 1);

function diskMeter(disk, isAlarming) {
  return meter(fullness(disk), text("diskUse", { share: `${Math.round(100 * fullness(disk))}\u00a0%`, free: bytes(disk.Free) }), isAlarming);
}

function fullest(disks) {
  return disks.reduce((one, other) => (fullness(other) > fullness(one) ? other : one), disks[0]);
}

function row(id, usage, isFull) {
  const node = swarm.nodes[id];
  const meters = usage ? [
    meter(usage.Now.CPU / node.cpus, text("cpuUse", { share: `${Math.min(100, Math.round(100 * usage.Now.CPU / node.cpus))}\u00a0%`, n: node.cpus })),
    meter(usage.Now.Memory / node.memory, text("memoryUse", { used: bytes(usage.Now.Memory), all: bytes(node.memory) })),
    usage.Disks.length > 0 && diskMeter(fullest(usage.Disks), isFull),
  ] : ["–", "–", "–"];
  const role = [roleText(node), node.reachability === "unreachable" && `, ${word("unreachable")}`];
  return [id, mainLink("node", id, node.name), nodeBadge(id), role, presentTasks("node", id).length, ...meters];
}

export function nodesPage() {
  const all = Object.keys(swarm.nodes).filter((id) => matches([swarm.nodes[id].name, swarm.nodes[id].role, roleText(swarm.nodes[id]), swarm.nodes[id].state]));
  all.sort((one, other) => byName(swarm.nodes[one].role, swarm.nodes[other].role) || byName(swarm.nodes[one].name, swarm.nodes[other].name));
  const pages = Math.ceil(all.length / NODES_PER_PAGE);
  page = Math.max(0, Math.min(page, pages - 1));
  const ids = all.slice(page * NODES_PER_PAGE, (page + 1) * NODES_PER_PAGE);
  const usage = ids.length ? load(`/data/usage?${ids.map((id) => `node=${id}`).join("&")}`, USAGE_SECONDS) : {};
  const full = new Set(allAlerts().filter((alert) => alert.Kind === "disk").map((alert) => alert.node));
  const turn = (step, label) => make("button", { type: "button", onclick: () => { page += step; } }, text(label));
  return [
    heading(text("nodes"), filterField()), make("p", { class: "note quorum" }, quorumText()),
    make("section", { class: "card" },
      table(["name", "state", "role", "tasks", "cpu", "memory", "disk"].map((key) => text(key)), ids.map((id) => row(id, usage.data?.[id], full.has(id)))),
      usage.error && loaded(usage, () => null),
      pages > 1 && make("p", { class: "pages" }, turn(-1, "previous"), `${page + 1} / ${pages}`, turn(1, "next"))),
    ids.length <= MAX_NODES_WITH_LINKS && linksOf(ids),
  ];
}

function actions(id) {
  const node = swarm.nodes[id];
  const named = { node: node.name };
  return actionBar(
    node.state === "down" && hasRole("admin") && standbyCopies((copy) => copy.NodeID === id).length > 0 && actionForm("failover", text("failover"), named),
    node.availability !== "active" && actionForm("activate", text("activate"), named),
    node.availability !== "pause" && actionForm("pause", text("pause"), named),
    node.availability !== "drain" && actionForm("drain", text("drain"), named),
    node.role === "worker" ? actionForm("promote-node", text("promoteNode"), named)
      : actionForm("demote-node", text("demoteNode"), named),
    node.state === "down" && (node.reachability ? note(text("demoteFirst")) : actionForm("remove-node", text("remove"), named)),
  );
}

function usageOf(id) {
  const node = swarm.nodes[id];
  const isFull = allAlerts().some((alert) => alert.Kind === "disk" && alert.node === id);
  const incidents = incidentsAbout((entry) => entry.ID.includes(id));
  return loaded(loadUsage(`/data/usage?past=1&node=${id}`), ({ [id]: usage }) => (usage ? make("div", { class: "graphs" },
    graph(usage, "CPU", text("cpu"), (cores) => percent(Math.min(1, cores / node.cpus)), { least: node.cpus, incidents }),
    graph(usage, "Memory", text("memory"), bytes, { least: node.memory, incidents }),
    make("figure", { class: "graph disks" }, make("figcaption", {}, make("span", {}, text("disk"))),
      usage.Disks.map((disk) => make("div", {}, diskMeter(disk, isFull && disk === fullest(usage.Disks)), note(disk.Path))))) : note(text("nodeSilent"))));
}

export function nodePage(id) {
  const node = swarm.nodes[id];
  const service = (task) => link("service", task.service, task.serviceName);
  const faults = actionBar(FAULTS.map((fault) => actionForm(`lab-${fault}`, text(`lab-${fault}`), { node: node.name })));
  const isAbout = (entry) => entry.ID === id || [entry.Attributes.node, ...(entry.Type === "volume" ? [entry.Attributes.from, entry.Attributes.to] : [])].includes(node.name);
  return [
    heading(node.name, nodeBadge(id), note(roleText(node))), actions(id), alertsAbout((alert) => alert.node === id),
    hasRole("admin") && [drainOf(id), node.availability !== "drain" && operations((move) => [move.Source, move.Target].includes(node.name)),
      standbySection((copy) => copy.NodeID === id || copy.Standby === node.name)],
    make("section", { class: "usage", key: "usage", "aria-label": text("usage") }, spanChoice(), usageOf(id)),
    make("div", { class: "columns", key: "columns" },
      make("div", {},
        section("present", text("tasks"), taskTable(presentTasks("node", id), [text("service"), service])),
        section("volumes", text("volumes"), volumesOnNode(id)),
        linksOf([id]),
        section("past", text("history"), timeline(isAbout, { most: 30 }))),
      make("div", {},
        section("about", text("node"), facts([
          [text("state"), [word(node.state), node.message].filter(Boolean).join(": ")], [text("availability"), word(node.availability)],
          [text("reachability"), node.reachability && word(node.reachability)], [text("address"), node.address],
          [text("resources"), `${node.cpus} CPU, ${bytes(node.memory)}`], ["Engine", node.engine],
          [text("labels"), Object.entries(node.labels).map(([key, value]) => `${key}=${value}`).join(", ")]])),
        faults && section("faults", text("labFaults"), faults))),
  ];
}
