// Standby copies, with their ages.

import { actionForm } from "./commands.js";
import { age } from "./formats.js";
import { load } from "./loading.js";
import { badge, link, loaded, note, section, separated, table, withCode } from "./parts.js";
import { hasRole, swarm } from "./swarm.js";
import { text } from "./texts.js";

const STANDBY_SECONDS = 2;

const loadStandby = () => load("/data/standby", STANDBY_SECONDS);

export const standbyCopies = (isWanted) => (loadStandby().data?.Copies ?? []).filter(isWanted);

// The copy from which a volume or folder can go on, if its node is down.
export function copyToFailOver(name) {
  return hasRole("admin") && standbyCopies((copy) => copy.Volumes.includes(name) && swarm.nodes[copy.NodeID]?.state === "down")[0];
}

export const failoverForm = (copy) => actionForm("failover", text("failoverFrom", { node: copy.Node }), { node: copy.Node });

function row(copy) {
  // by the swarm's clock, which the browser's may differ from
  const saved = copy.AgeSeconds === null ? text("noneYet") : age(Date.now() - 1000 * copy.AgeSeconds);
  return [copy.Stack + copy.NodeID, separated(copy.Volumes.map((name) => link("volume", name, name))), copy.Node, copy.Standby,
    [saved, " ", copy.Obstacle && badge("warn", text("noFailover")), [copy.Error, copy.Obstacle].map((said) => said && note(withCode(said)))]];
}

export function standbySection(isWanted) {
  const copies = standbyCopies(isWanted);
  const headings = ["volumes", "node", "standbyNode", "standbyAge"].map((key) => text(key));
  return copies.length > 0 && section("standby", text("standbyCopies"), loaded(loadStandby(), () => table(headings, copies.map(row))));
}
