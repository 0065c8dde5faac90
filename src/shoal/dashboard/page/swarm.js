// The state of the swarm as the server sends it, and its changes.

import { redraw } from "./frames.js";
import { fetchJson, load, outdateAll } from "./loading.js";
import { connect, listen, lostSince } from "./stream.js";

const RETRY_MS = 1000;

// `changes` counts them
export const swarm = {
  nodes: {}, services: {}, tasks: {}, actions: {}, quorum: {}, error: "", staleSince: null, readOnly: false, isLoaded: false, changes: 0,
};

const groups = { service: new Map(), node: new Map() };

export const loadAlerts = () => load("/data/status", 5, swarm.changes);
export const loadAudit = () => load("/data/audit?last=200", 5, swarm.changes);
export const loadHistory = () => load("/data/history", 5, swarm.changes);
export const loadRoutes = () => load("/data/routes", 10, swarm.changes);

// Docker doesn't tell, and refuses by itself what isn't allowed.
export function hasRole(role) {
  const roles = ["view", "read", "deploy", "admin"];
  return roles.indexOf(load("/data/role", 600).data?.Role ?? "admin") >= roles.indexOf(role);
}

// Since when, and why, the state may be out of date; null if it is current.
export function staleness() {
  if (lostSince() !== null) return { since: Math.min(lostSince(), swarm.staleSince ?? Infinity), error: location.host };
  return swarm.staleSince === null ? null : { since: swarm.staleSince, error: swarm.error };
}

export const nodeName = (id) => swarm.nodes[id]?.name ?? id.slice(0, 12);

export function idOf(kind, name) {
  return Object.keys(swarm[kind]).find((id) => swarm[kind][id].name === name);
}

export function readTask(id, [service, node, slot, state, desired, since, message]) {
  const serviceName = swarm.services[service]?.name ?? service.slice(0, 12);
  const place = slot || (swarm.services[service]?.mode === "ReplicatedJob" ? 0 : nodeName(node));
  return { id, service, node, slot, state, desired, since, message, serviceName, name: `${serviceName}.${place}` };
}

// `field`: service or node
export function tasksOf(field, id) {
  return groups[field].get(id) ?? [];
}

function changed() {
  for (const group of Object.values(groups)) group.clear();
  for (const [id, row] of Object.entries(swarm.tasks)) {
    const task = readTask(id, row);
    for (const [field, group] of Object.entries(groups)) {
      if (group.has(task[field])) group.get(task[field]).push(task);
      else group.set(task[field], [task]);
    }
  }
  swarm.changes += 1;
  redraw();
}

function merge(change) {
  for (const kind of ["nodes", "services", "tasks"]) {
    for (const [id, value] of Object.entries(change[kind] ?? {})) {
      if (value === null) delete swarm[kind][id];
      else swarm[kind][id] = value;
    }
  }
  if (change.quorum) swarm.quorum = change.quorum;
  if ("error" in change) Object.assign(swarm, { error: change.error, staleSince: change.staleSince });
}

export function followSwarm() {
  // changes that arrive while everything is loaded may be newer than that
  let meanwhile = [];
  const loadAll = async () => {
    const mine = [];
    meanwhile = mine;
    try {
      const state = await fetchJson("/data/swarm");
      if (meanwhile !== mine) return;
      Object.assign(swarm, state, { isLoaded: swarm.isLoaded || Object.keys(state.nodes).length > 0 });
      mine.forEach(merge);
      meanwhile = null;
      outdateAll();
    } catch (error) {
      Object.assign(swarm, { error: error.message, staleSince: swarm.staleSince ?? Date.now() });
      setTimeout(loadAll, RETRY_MS);
    }
    changed();
  };
  listen((change) => {
    if (change.reload) loadAll();
    else if ("log" in change) return;
    else if (meanwhile) meanwhile.push(change);
    else if (Object.keys(change).length) { merge(change); changed(); }
  });
  connect();
}
