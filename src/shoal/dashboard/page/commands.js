// Actions: each shows the command that it runs. One that may stop a task first shows that command's dry run, and asks.

import { draw, make } from "./elements.js";
import { withLocalTimes } from "./formats.js";
import { fetchJson, outdateAll } from "./loading.js";
import { note, withCode } from "./parts.js";
import { hasRole, swarm } from "./swarm.js";
import { text } from "./texts.js";

const OUTCOMES_SHOWN = 3;
const SUCCESS_SHOWN_MS = 20000;
const PROGRESS_AWAITED_MS = 5000;

let outcomes = [];
let questions = 0;
// until when the page looks for the progress of what somebody has started
let awaitsProgressUntil = 0;

function quote(word) {
  return /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'"'"'`)}'`;
}

function commandText(action, values) {
  const fill = (word) => word.replace(/\{(\w+)\}/g, (_, name) => values[name] || name.toUpperCase());
  return swarm.actions[action].words.map(fill).map(quote).join(" ");
}

export function copyable(command) {
  const copy = async ({ target }) => {
    await navigator.clipboard.writeText(command);
    target.firstChild.data = text("copied");
  };
  return make("span", { class: "command", key: command }, make("code", {}, command), make("button", { type: "button", class: "small", onclick: copy }, text("copy")));
}

export function changeList(changes) {
  return make("ul", { class: "changes" }, changes.map((change) => make("li", {}, change.replace(" -> ", " → "))));
}

// Returns the fields that tell the server what the person has seen and accepted, or null for a no.
async function ask(action, label, values) {
  const { isDestructive } = swarm.actions[action];
  const dialog = document.getElementById("question");
  const number = ++questions;
  const show = (content, mayRun) => number === questions && draw(dialog, make("form", { method: "dialog", key: number },
    make("h2", { id: "asked" }, `${label}: ${values.service ?? values.volume ?? values.stack ?? values.node}`),
    make("div", { class: "forecast", "aria-live": "polite" }, content),
    isDestructive && make("p", {}, make("strong", {}, text("irreversible"))),
    copyable(commandText(action, values)),
    make("menu", {}, make("button", { value: "", autofocus: true }, text("cancel")),
      make("button", { value: "yes", class: isDestructive ? "primary danger" : "primary", disabled: !mayRun }, text("run")))));
  let seen = {};
  show(note(text("planning")), false);
  fetchJson(`/plans/${action}`, values).catch((error) => ({ lines: [error.message], losses: [], failed: true })).then((plan) => {
    const { losses, keys = [], basis = "" } = plan;
    seen = { accepted: keys.join(" "), basis };
    const item = (line) => make("li", { class: losses.includes(line) ? "refusal" : null }, withCode(withLocalTimes(line).replace(" -> ", " → ")));
    // the command itself has the last word
    show([plan.failed && make("p", { class: "refusal" }, text("planRefused")), make("ul", { class: "effects" }, plan.lines.map(item))], true);
  });
  dialog.returnValue = "";
  dialog.showModal();
  await new Promise((resolve) => { dialog.addEventListener("close", resolve, { once: true }); });
  return dialog.returnValue === "yes" ? seen : null;
}

function drawOutcomes() {
  draw(document.getElementById("outcomes"), outcomes.map((outcome) => make("div", { class: `outcome ${outcome.state}`, key: outcome.key },
    make("b", {}, text(`outcome-${outcome.state}`)), copyable(outcome.command), outcome.output && make("pre", {}, outcome.output),
    make("button", { type: "button", class: "close", "aria-label": text("close"), onclick: () => dismiss(outcome) }, "×"))));
  // so that what gets the focus is scrolled to above them
  document.documentElement.style.setProperty("--outcomes", `${document.getElementById("outcomes").offsetHeight}px`);
  document.activeElement.closest("main *")?.scrollIntoView({ block: "nearest" });
}

function dismiss(outcome) {
  outcomes = outcomes.filter((other) => other !== outcome);
  drawOutcomes();
}

// After a page is drawn. The button that had the focus goes when its work begins, and the progress may be out of sight.
export function showProgress() {
  const progress = performance.now() < awaitsProgressUntil && document.querySelector(".operations h2");
  if (!progress) return;
  awaitsProgressUntil = 0;
  progress.tabIndex = -1;
  progress.focus({ preventScroll: true });
  progress.scrollIntoView({ block: "center" });
}

async function run(action, label, values) {
  // a double click
  const isRepeated = (each) => each.command === commandText(action, values) && each.state === "running";
  if (outcomes.some(isRepeated) || document.getElementById("question").open) return;
  const seen = swarm.actions[action].asks ? await ask(action, label, values) : {};
  if (seen === null) return;
  const outcome = { key: performance.now(), command: commandText(action, values), state: "running" };
  outcomes = [...outcomes, outcome].slice(-OUTCOMES_SHOWN);
  drawOutcomes();
  const done = await fetchJson(`/commands/${action}`, { ...values, ...seen })
    .catch((error) => ({ output: error.message, failed: true }));
  Object.assign(outcome, { output: done.output, state: done.failed ? "failed" : swarm.actions[action].onlyStarts ? "started" : "done" });
  // a failure is shown even if others have taken its place
  if (done.failed && !outcomes.includes(outcome)) outcomes.push(outcome);
  if (!done.failed && /^(restore|move)/.test(action)) awaitsProgressUntil = performance.now() + PROGRESS_AWAITED_MS;
  if (!done.failed) setTimeout(dismiss, SUCCESS_SHOWN_MS, outcome);
  drawOutcomes();
  outdateAll();
}

// A field for `actionForm` that chooses a node. It is made anew when the first, which is the default, becomes another.
export function nodeChoice(label, names) {
  return { field: make("select", { name: "node", key: names[0], "aria-label": label }, names.map((name) => make("option", { key: name }, name))) };
}

// A button. `field`: a named input or select in front of it.
export function actionForm(action, label, values, { field = null } = {}) {
  if (!(action in swarm.actions) || !hasRole(swarm.actions[action].role)) return null;
  const given = (form) => ({ ...values, ...Object.fromEntries(new FormData(form)) });
  const describe = ({ currentTarget: form }) => { form.querySelector("button").title = commandText(action, given(form)); };
  return make("form", {
    class: "action", "data-action": action, key: action, oninput: describe, onpointerenter: describe,
    onsubmit: (event) => { event.preventDefault(); run(action, label, given(event.target)); },
  }, field, make("button", { class: swarm.actions[action].isDestructive ? "danger" : null, title: commandText(action, values) }, label));
}

export function actionBar(...forms) {
  return forms.flat().some(Boolean) && make("div", { class: "actions" }, forms);
}
