// How tasks, services and nodes are doing. Only what has failed gets the tone `bad`.

import { byName } from "./formats.js";
import { isStuck, isUnderWay, loadMoves } from "./operations.js";
import { badge } from "./parts.js";
import { hasRole, loadAlerts, swarm, tasksOf } from "./swarm.js";
import { text, word } from "./texts.js";

export const hasFailed = (task) => task.state === "failed" || task.state === "rejected";
export const hasEnded = (task) => hasFailed(task) || ["complete", "shutdown", "orphaned", "remove"].includes(task.state);
export const isWanted = (task) => ["ready", "running", "complete"].includes(task.desired);
export const isOnDownNode = (task) => swarm.nodes[task.node]?.state === "down";
export const lacksData = (task) => /started without the data /.test(task.message);
export const isAboutData = (task) => lacksData(task) || task.message.startsWith("waits for node ");
export const isJob = (service) => service.mode.endsWith("Job") || service.hasScheduledRuns;
export const awaitsPromotion = (service) => service.updateMessage.startsWith("awaiting promotion");

// The tasks that haven't ended, by name.
export function presentTasks(field, id) {
  return tasksOf(field, id).filter((task) => !hasEnded(task)).sort((one, other) => byName(one.name, other.name));
}

export function taskState(task) {
  if (hasEnded(task)) return task.state;
  if (isOnDownNode(task)) return "unreachable";
  return isWanted(task) ? task.state : "stopping";
}

export function taskBadge(task) {
  const state = taskState(task);
  const tone = { running: "good", complete: "quiet", shutdown: "quiet", stopping: "quiet", failed: "bad", rejected: "bad", unreachable: "warn" }[state];
  return badge(tone ?? "busy", word(state));
}

export function progress(id) {
  const service = swarm.services[id];
  const tasks = tasksOf("service", id).filter((task) => !isOnDownNode(task));
  const running = tasks.filter((task) => task.state === "running" && isWanted(task)).length;
  const places = new Set(tasks.filter((task) => isWanted(task) && !hasEnded(task)).map((task) => task.node));
  return { running, wanted: service.replicas ?? places.size };
}

function runOnceState(tasks) {
  if (tasks.some((task) => !hasEnded(task) && isWanted(task))) return ["busy", tasks.some((task) => task.state === "running") ? "running" : "waiting"];
  const last = tasks.reduce((one, other) => (!one || other.since > one.since ? other : one), null);
  if (!last) return ["quiet", "notRun"];
  return hasFailed(last) ? ["bad", "failed"] : ["good", "complete"];
}

export function serviceState(id) {
  const service = swarm.services[id];
  const tasks = tasksOf("service", id);
  if (isJob(service)) return runOnceState(tasks);
  const alerts = (loadAlerts().data?.Alerts ?? []).filter((alert) => alert.Subject === service.name).map((alert) => alert.Kind);
  const { running, wanted } = progress(id);
  const isShort = running < wanted;
  if (tasks.some((task) => !hasEnded(task) && lacksData(task))) return ["bad", "withoutData"];
  if (alerts.includes("crashes")) return isShort ? ["bad", "crashing"] : ["warn", "crashed"];
  if (awaitsPromotion(service)) return ["busy", "awaiting"];
  if (service.update === "updating") return ["busy", "updating"];
  if (service.update === "rollback_started") return ["busy", "rollingBack"];
  if (service.update.endsWith("paused")) return [isShort ? "bad" : "warn", "updatePaused"];
  if (isShort || !running) {
    const present = tasks.filter((task) => !hasEnded(task) && isWanted(task));
    if (tasks.length && !present.length && !tasks.some(isOnDownNode)) return runOnceState(tasks);
    if (!wanted && alerts.includes("route")) return ["bad", "stopped"];
    if (!wanted) return ["quiet", service.autoscale ? "asleep" : "stopped"];
    const isStuck = tasks.some(isOnDownNode) || present.some((task) => task.state === "pending" || task.desired === "ready");
    return isStuck && alerts.includes("replicas") ? [running ? "warn" : "bad", "lacksTasks"] : ["busy", "starting"];
  }
  if (alerts.includes("route")) return ["bad", "alert-route"];
  return alerts.includes("release") ? ["warn", "rolledBack"] : ["good", "running"];
}

export function serviceBadge(id) {
  const [tone, state] = serviceState(id);
  return badge(tone, word(state));
}

// The last changes of a volume are copied after its tasks have stopped.
function sendsData(node) {
  if (!hasRole("admin")) return false;
  const { data, error } = loadMoves();
  return data ? data.some((move) => isUnderWay(move) && move.Source === node.name) : !error;
}

export function nodeBadge(id) {
  const node = swarm.nodes[id];
  if (node.state !== "ready") return badge(node.state === "down" && node.availability !== "drain" ? "bad" : "quiet", word(node.state));
  if (node.availability === "drain" && (presentTasks("node", id).length || sendsData(node))) {
    const moves = hasRole("admin") ? (loadMoves().data ?? []).filter((move) => move.Source === node.name) : [];
    return isStuck(moves) ? badge("bad", word("drainStuck")) : badge("busy", word("draining"));
  }
  return node.availability === "active" ? badge("good", word("ready")) : badge("quiet", word(node.availability));
}

export const roleText = (node) => word(node.leader ? "leader" : node.role);

export function quorumText() {
  const { spare, managers } = swarm.quorum;
  if (spare < 0) return text("quorumLost");
  if (spare === 0) return text(managers === 1 ? "quorumAlone" : "quorumLast");
  return spare === 1 ? text("quorumSpareOne") : text("quorumSpare", { n: spare });
}
