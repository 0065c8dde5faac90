// Draws the page that the address names, such as `#service/ID`, and keeps it up to date.

import { allAlerts, causesAmong } from "./attention.js";
import { showProgress } from "./commands.js";
import { draw, make } from "./elements.js";
import { keptTasks } from "./failures.js";
import { clearFilter } from "./filter.js";
import { dateTime } from "./formats.js";
import { drawWith, redraw } from "./frames.js";
import { forgetUnasked, isIncomplete } from "./loading.js";
import { logsPage, settleLog } from "./logs.js";
import { nodePage, nodesPage } from "./nodes.js";
import { overviewPage } from "./overview.js";
import { heading, note, withCode } from "./parts.js";
import { routesPage } from "./routes.js";
import { hideValues, servicePage } from "./service.js";
import { servicesPage } from "./services.js";
import { stackPage, stacksPage } from "./stacks.js";
import { isSignedOut } from "./stream.js";
import { followSwarm, hasRole, staleness, swarm } from "./swarm.js";
import { text, translatePage } from "./texts.js";
import { historyPage } from "./timeline.js";
import { volumePage, volumesPage } from "./volumes.js";

// what was loaded gets old, even if nothing happens
const TICK_MS = 1000;
const LISTS = { stacks: stacksPage, overview: overviewPage, services: servicesPage, nodes: nodesPage, volumes: volumesPage, routes: routesPage, history: historyPage };
// each with its list
const DETAILS = {
  stack: ["stacks", stackPage],
  service: ["services", servicePage],
  logs: ["services", (id, task = "") => logsPage(id, task, keptTasks(id))],
  node: ["nodes", nodePage],
  volume: ["volumes", volumePage],
};
const main = document.getElementById("main");

// the addresses that led to this one, for Escape
let trail = [];
// after a change of the address: the address that was left
let left = null;

const home = () => (swarm.inLab ? "overview" : "stacks");

// without the filters of a log
const pageAddress = () => location.hash.split("?")[0];

function place() {
  const parts = pageAddress().slice(1).split("/").map((part) => { try { return decodeURIComponent(part); } catch { return part; } });
  const [name, id] = parts;
  if (Object.hasOwn(DETAILS, name) && id) return { name, tab: DETAILS[name][0], words: parts.slice(1) };
  return Object.hasOwn(LISTS, name) ? { name, tab: name } : { name: home(), tab: home() };
}

function content({ name, tab, words }) {
  if (!swarm.isLoaded) return note(text("loading"));
  if (!words) return LISTS[name]();
  if (tab in swarm && !Object.hasOwn(swarm[tab], words[0])) return [heading(text("isGone")), make("a", { href: `#${tab}` }, text(tab))];
  return DETAILS[name][1](...words);
}

function drawFrame({ tab }) {
  const count = causesAmong(allAlerts()).length;
  const tabs = Object.keys(LISTS).filter((name) => hasRole("admin") || !["volumes", "routes"].includes(name));
  draw(document.getElementById("tabs"), tabs.map((name) => make("a", { href: `#${name}`, "aria-current": name === tab ? "page" : null },
    text(name), name === home() && count > 0 && make("span", { class: "count" }, count))));
  const running = Object.values(swarm.tasks).filter(([, node, , state]) => state === "running" && swarm.nodes[node]?.state !== "down").length;
  draw(document.getElementById("summary"), text("summary", { nodes: Object.keys(swarm.nodes).length, tasks: running }), swarm.readOnly && ` · ${text("readOnly")}`);
  draw(document.getElementById("announcement"), count > 0 && `${text("attention")}: ${count}`);
  const problem = document.getElementById("problem");
  const stale = staleness();
  problem.hidden = !stale;
  draw(problem, stale && [stale.since > 0 && `${text("staleSince", { time: dateTime(new Date(stale.since)) })} `,
    isSignedOut() ? withCode(text("signedOut")) : stale.error ? text("gone") + stale.error : text("noLeader", { host: swarm.host })]);
  if (stale) problem.style.top = `${document.querySelector("body > header").offsetHeight}px`;
  document.title = count ? `(${count}) Shoal` : "Shoal";
}

function drawPage() {
  const shown = place();
  drawFrame(shown);
  draw(main, make("div", { class: `page ${shown.name}-page`, key: pageAddress() }, content(shown)));
  forgetUnasked();
  main.setAttribute("aria-busy", !swarm.isLoaded || isIncomplete());
  settleLog();
  showProgress();
  if (left !== null) {
    scrollTo(0, 0);
    const opener = [...main.querySelectorAll("a[data-kind]")].find((each) => each.hash === left);
    (opener ?? main.querySelector("h1") ?? main).focus({ preventScroll: !opener });
    left = null;
  }
}

function navigated(event) {
  const before = new URL(event.oldURL).hash || `#${home()}`;
  const isBack = trail.at(-1) === location.hash;
  trail = isBack ? trail.slice(0, -1) : place().words ? [...trail, before] : [];
  left = isBack ? before : "";
  document.getElementById("question").close("");
  clearFilter();
  hideValues();
  redraw();
}

// The arrow keys move between nodes and services, so that nobody has to tab through hundreds of them.
function moveFocus(event) {
  const step = { ArrowRight: 1, ArrowDown: 1, ArrowLeft: -1, ArrowUp: -1 }[event.key];
  const links = [...main.querySelectorAll("a[data-kind]")];
  const position = links.indexOf(document.activeElement);
  if (!step || position < 0) return;
  event.preventDefault();
  links[Math.min(Math.max(position + step, 0), links.length - 1)].focus();
}

function goBack(event) {
  const isBusy = document.getElementById("question").open || event.target.matches("input, select");
  if (event.key === "Escape" && !isBusy && place().words) location.hash = trail.at(-1) ?? place().tab;
}

translatePage();
drawWith(drawPage);
document.getElementById("skip").addEventListener("click", () => main.focus());
main.addEventListener("keydown", moveFocus);
// a button only changes what is wanted
main.addEventListener("click", redraw);
addEventListener("hashchange", navigated);
addEventListener("keydown", goBack);
addEventListener("resize", redraw);
setInterval(redraw, TICK_MS);
followSwarm();
