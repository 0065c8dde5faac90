// Moves, restores and drains, as the swarm has stored them. Their commands only start them.

import { actionForm } from "./commands.js";
import { make } from "./elements.js";
import { bytes } from "./formats.js";
import { load } from "./loading.js";
import { badge, link, loaded, meter, moment, note, section, separated, withCode } from "./parts.js";
import { loadAlerts, swarm } from "./swarm.js";
import { text } from "./texts.js";

const PROGRESS_SECONDS = 1;

export const loadMoves = () => load("/data/moves", PROGRESS_SECONDS);
export const isUnderWay = (move) => !["done", "failed"].includes(move.Phase);

// Of a drained node's moves: none is under way, and the last has failed or was cancelled.
export function isStuck(moves) {
  const last = moves.reduce((one, other) => (!one || Date.parse(other.StartedAt) > Date.parse(one.StartedAt) ? other : one), null);
  return last?.Phase === "failed" && !moves.some(isUnderWay);
}

function state(move) {
  if (move.Cancelled) return ["quiet", "cancelled"];
  if (move.Phase === "failed" || move.StartError) return ["bad", "failed"];
  return isUnderWay(move) || move.Starting ? ["busy", "running"] : ["good", "succeeded"];
}

function operation(move) {
  const [tone, outcome] = state(move);
  const restore = move.FailedOver ? "Failover" : "Restore";
  const kind = move.CopyOf ? "Copy" : move.Imported ? "Import" : Object.keys(move.Snapshots).length ? restore : "Move";
  const isShownAbove = location.hash.startsWith("#volume") && loadAlerts().data?.Alerts.some((alert) => alert.Kind === "move" && alert.Text.includes(move.Error));
  const { Text, Current, Total } = move.Progress;
  return make("div", { class: "summary", key: move.ID, "data-operation": outcome },
    make("header", {}, make("span", {}, separated(move.Volumes.map((name) => link("volume", name, name))), ": ", text(`operation${kind}`, move)),
      badge(tone, text(`result-${outcome}`)), moment(move.StartedAt),
      isUnderWay(move) && actionForm("cancel-move", text(`cancel${kind}`), { volume: move.Volumes[0] })),
    isUnderWay(move) && (Total ? meter(Current / Total, `${Text}: ${bytes(Current)} / ${bytes(Total)}`) : note(Text || move.Phase)),
    move.Phase === "done" && move.Starting && note(text("startsAgain", { name: move.Starting })),
    [!isShownAbove && move.Error, move.StartError, ...move.Warnings].map((said) => said && note(withCode(said))));
}

export function operations(isWanted) {
  const moves = loadMoves();
  const shown = (moves.data ?? []).filter(isWanted);
  return shown.length > 0 && section("operations", text("operations"), loaded(moves, () => shown.map(operation)));
}

export function drainOf(id) {
  const line = (key, names) => names.length > 0 && make("p", {}, text(key, { names: names.join(", ") }));
  const progress = (drain) => [drain.Tasks.length ? line("drainLeft", drain.Tasks) : make("p", {}, text("drainEmpty")),
    line("drainWaiting", drain.Waiting), line("drainVolumes", drain.Volumes), drain.Moves.map(operation),
    drain.Tasks.length > 0 && isStuck(drain.Moves) && actionForm("drain", text("drainAgain"), { node: swarm.nodes[id].name })];
  return swarm.nodes[id].availability === "drain" && section("drain", text("drain"), loaded(load(`/data/drain?name=${id}`, PROGRESS_SECONDS), progress));
}
