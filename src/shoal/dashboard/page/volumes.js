// Where the data is: the list of volumes, and the page of one with its moves and backups.

import { alertsAbout } from "./attention.js";
import { actionBar, actionForm, copyable, nodeChoice } from "./commands.js";
import { make } from "./elements.js";
import { filterField, matches } from "./filter.js";
import { bytes, dateTime } from "./formats.js";
import { load } from "./loading.js";
import { isUnderWay, loadMoves, operations } from "./operations.js";
import { badge, facts, heading, link, loaded, mainLink, moment, note, section, separated, table, withCode } from "./parts.js";
import { copyToFailOver, failoverForm, standbyCopies, standbySection } from "./standby.js";
import { idOf, loadHistory, swarm } from "./swarm.js";
import { text, word } from "./texts.js";
import { timeline } from "./timeline.js";

// the nodes add up the sizes of all files for the list, which may take this share of their time
const LIST_SHARE = 0.1;
const LEAST_SECONDS = 3;
const MOST_SECONDS = 60;
const SNAPSHOTS_SHOWN = 50;
const SNAPSHOTS_SECONDS = 300;
const OF_DATA = ["backup", "backup-ended", "data", "move"];

let listSeconds = LEAST_SECONDS;
let snapshotsSeconds = SNAPSHOTS_SECONDS;

const isMoving = (copy) => /^(moving|being restored)/.test(copy.Note);
const lastChange = () => loadHistory().data?.find((entry) => entry.Type === "volume" || entry.Type === "backup" || entry.Action === "without-data")?.Time;

// There is an entry for each node that has a volume of a name, and for each old copy.
function loadVolumes() {
  const found = load("/data/volumes", listSeconds, `${lastChange()} ${Object.keys(swarm.services)}`);
  listSeconds = Math.min(MOST_SECONDS, Math.max(LEAST_SECONDS, (found.seconds ?? 0) / LIST_SHARE));
  return found;
}

// The states of the backups of the services that use a volume.
function backupsOf(copy) {
  const states = Object.entries(load("/data/backups", 3).data ?? {});
  return states.filter(([key]) => copy.Services.includes(key.replace(/\/[^/]+$/, ""))).map(([, state]) => state);
}

function backupCell(copy) {
  if (copy.Outdated) return "";
  const states = backupsOf(copy);
  const doing = states.find((state) => state.Doing)?.Doing;
  const last = copy.LastBackup ? moment(copy.LastBackup) : make("span", { class: "note" }, text(states.length ? "noneYet" : "notBackedUp"));
  return [last, " ", doing ? badge("busy", doing) : states.some((state) => state.Error) && badge("bad", text("lastFailed"))];
}

function stateCell(copy) {
  if (copy.KeptUntil) return [badge("quiet", text("oldCopy")), note(text("keptUntil", { time: dateTime(new Date(copy.KeptUntil)) }))];
  if (copy.ReplacedAt) return [badge("quiet", text("oldCopy")), note(text("replacedAt", { time: dateTime(new Date(copy.ReplacedAt)) }))];
  if (copy.Outdated) return badge("warn", text("outdatedCopy"));
  if (copy.Note) return badge(isMoving(copy) ? "busy" : "warn", copy.Note);
  return copy.Services.length ? badge("good", text("inUse")) : badge("quiet", text("unused"));
}

const sizeText = (copy) => (copy.Size === null ? "–" : bytes(copy.Size));
const nodeLink = (copy) => link("node", copy.NodeID, copy.Node);
const keyOf = (copy) => [copy.Name, copy.NodeID, copy.KeptUntil, copy.ReplacedAt].join();

function serviceLinks(copy) {
  return separated(copy.Services.map((name) => (idOf("services", name) ? link("service", idOf("services", name), name) : name)));
}

const COLUMNS = {
  name: (copy) => mainLink("volume", copy.Name, copy.Name), node: nodeLink, state: stateCell, size: sizeText, usedBy: serviceLinks, lastBackup: backupCell,
};

function copyTable(copies, columns, emptiness = "noVolumes") {
  if (!copies.length) return note(text(emptiness));
  return table(columns.map((key) => text(key)), copies.map((copy) => [keyOf(copy), ...columns.map((key) => COLUMNS[key](copy))]));
}

export function volumesPage() {
  const list = (all) => copyTable(all.filter((copy) => matches([copy.Name, copy.Node, ...copy.Services])), Object.keys(COLUMNS),
    all.length ? "noMatch" : "noVolumes");
  return [heading(text("volumes"), filterField()), alertsAbout((alert) => OF_DATA.includes(alert.Kind)), operations(() => true),
    make("section", { class: "card" }, loaded(loadVolumes(), list)), standbySection(() => true)];
}

export function volumesOnNode(id) {
  return loaded(loadVolumes(), (all) => copyTable(all.filter((copy) => copy.NodeID === id), ["name", "state", "size", "lastBackup"]));
}

export function volumeSummaries(service) {
  return loaded(loadVolumes(), (all) => {
    const copies = all.filter((copy) => !copy.KeptUntil && !copy.ReplacedAt && (copy.Services.includes(service.name) || service.volumes.includes(copy.Name)));
    return copies.length ? copies.map((copy) => make("div", { class: "summary", key: keyOf(copy) },
      make("header", {}, link("volume", copy.Name, copy.Name), stateCell(copy)),
      facts([[text("node"), nodeLink(copy)], [text("size"), sizeText(copy)], [text("lastBackup"), backupCell(copy)]]))) : note(text("noVolumes"));
  });
}

function moveForms(name, targets) {
  const sources = Object.entries(targets?.Move ?? {});
  const label = (source) => (sources.length > 1 ? text("moveFrom", { node: source }) : text("move"));
  return sources.map(([source, names]) => names.length > 0 && actionForm("move", label(source), { volume: name, source }, nodeChoice(text("moveTarget"), names)));
}

// `nodes`: those that could take a backup
function snapshotTable(name, { snapshots: all, warning }, nodes) {
  // a standby copy that is kept up is no backup, and gets another id every few seconds
  const isCopied = standbyCopies((copy) => copy.Volumes.includes(name)).length > 0;
  const snapshots = all.filter((snapshot) => !(isCopied && snapshot.Pool?.startsWith("standby copy")));
  const restore = ({ ID, Pool }) => {
    const values = { volume: name, snapshot: ID.slice(0, 8) };
    if (Pool) return actionForm("restore-from-pool", text("restore"), values);
    return nodes.length > 0 && actionForm("restore", text("restore"), values, nodeChoice(text("restoreTarget"), nodes));
  };
  const kind = ({ Kind, Pool, OtherSwarm }) => Pool || (OtherSwarm ? text("otherSwarm", { kind: word(Kind) }) : word(Kind));
  return snapshots.length || warning ? [
    warning && make("p", { class: "refusal" }, withCode(warning)),
    snapshots.length > 0 && table([text("time"), text("snapshot"), text("kind"), ""], snapshots.slice(-SNAPSHOTS_SHOWN).reverse().map((snapshot) => [
      snapshot.ID, moment(snapshot.Time), make("code", {}, snapshot.ID.slice(0, 8)), kind(snapshot), restore(snapshot)])),
    snapshots.length > SNAPSHOTS_SHOWN && note(text("andMore", { n: snapshots.length - SNAPSHOTS_SHOWN })),
  ] : note(text("noneYet"));
}

function volumeContent(name, copies) {
  const current = copies.filter((copy) => !copy.Outdated);
  const users = current.flatMap((copy) => copy.Services);
  const states = current.flatMap(backupsOf);
  const isAbout = (entry) => (entry.Type === "volume" ? entry.ID === name
    : (entry.Type === "backup" || entry.Action === "without-data") && users.includes(entry.Attributes.name));
  const setUp = [note(text("setUpBackups")), copyable(`shoal service update --backup-repository SECRET --backup-schedule '0 3 * * *' ${users[0]}`)];
  const isBusy = loadMoves().data?.some((move) => isUnderWay(move) && move.Volumes.includes(name));
  const targets = isBusy ? null : load(`/data/targets?name=${encodeURIComponent(name)}`, 5, swarm.changes).data;
  const isHome = (node) => current.some((copy) => copy.Node === node);
  const restoreNodes = (targets?.Restore ?? []).toSorted((one, other) => isHome(other) - isHome(one));
  const isReachable = current.some((copy) => swarm.nodes[copy.NodeID]?.state === "ready");
  // snapshots outlast their service, and those of a volume that is lost are needed most
  const snapshots = load(`/data/snapshots?volume=${encodeURIComponent(name)}`, snapshotsSeconds, lastChange());
  // somebody may be putting the repository back
  snapshotsSeconds = snapshots.error || snapshots.data?.warning ? LEAST_SECONDS : SNAPSHOTS_SECONDS;
  const newer = !isBusy && copyToFailOver(name);
  const isKnown = copies.length > 0 || snapshots.data?.snapshots.length > 0;
  if (!isKnown) return loaded(snapshots.error ? { data: [] } : snapshots, () => [note(text("noSuchVolume")), snapshots.error && note(snapshots.error.message)]);
  return [
    actionBar(newer && failoverForm(newer), moveForms(name, targets), states.length > 0 && isReachable && !isBusy && actionForm("back-up", text("backUp"), { volume: name })),
    newer ? note(text("newerCopy", { node: newer.Standby }))
      : Object.entries(targets?.MoveObstacles ?? {}).map(([node, reason]) => note(withCode(text("cannotMove", { node, reason })))),
    alertsAbout((alert) => OF_DATA.includes(alert.Kind) && (alert.volume === name || users.includes(alert.name) || alert.Subject === name)),
    operations((move) => move.Volumes.includes(name)),
    section("copies", text("whereData"), copyTable(copies, ["node", "state", "size", "usedBy", "lastBackup"])),
    standbySection((copy) => copy.Volumes.includes(name)),
    make("div", { class: "columns", key: "columns" },
      make("div", {}, section("snapshots", text("backups"), [states.map((state) => state.Warning && note(state.Warning)),
        !states.length && users.length > 0 && setUp, loaded(snapshots, (found) => snapshotTable(name, found, restoreNodes))])),
      make("div", {}, section("past", text("history"), timeline(isAbout, { most: 30 })))),
  ];
}

export function volumePage(name) {
  return [heading(name, note(text("volume"))), loaded(loadVolumes(), (all) => volumeContent(name, all.filter((copy) => copy.Name === name)))];
}
