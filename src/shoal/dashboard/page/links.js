// The links between nodes, as their ends have measured them.

import { load } from "./loading.js";
import { badge, loaded, section, table } from "./parts.js";
import { swarm } from "./swarm.js";
import { hasText, text } from "./texts.js";

const LINKS_SECONDS = 5;
const TONES = { good: "good", unknown: "quiet", broken: "bad", "small packets only": "bad" };

const figure = (value, unit = "") => (value === null || value === undefined ? "–" : `${value}${unit}`);

function row(link) {
  const ends = link.Nodes.join(" – ");
  const stateKey = `link-${link.State.replaceAll(" ", "-")}`;
  return [`${link.NodeIDs}${link.Encrypted}`, link.Encrypted ? text("encryptedLink", { ends }) : ends,
    badge(TONES[link.State] ?? "warn", hasText(stateKey) ? text(stateKey) : link.State),
    figure(link.RoundTripMilliseconds?.toFixed(1), "\u00a0ms"), figure(link.LossPercent, "\u00a0%"), figure(link.MTU), figure(link.Blips)];
}

export function linksOf(nodeIds) {
  if (!nodeIds.length || Object.keys(swarm.nodes).length < 2) return null;
  const headings = [text("nodes"), text("state"), text("roundTrip"), text("loss"), "MTU", text("blips")];
  const links = load(`/data/links?${nodeIds.map((id) => `node=${id}`).join("&")}`, LINKS_SECONDS);
  return section("node-links", text("links"), loaded(links, (found) => table(headings, found.map(row))));
}
