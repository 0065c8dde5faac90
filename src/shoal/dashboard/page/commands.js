// Actions: each shows the command that it runs. One that may stop a task first says what it will do, and asks.

import { draw, make } from "./elements.js";
import { fetchJson, outdateAll } from "./loading.js";
import { note } from "./parts.js";
import { hasRole, swarm } from "./swarm.js";
import { text } from "./texts.js";

const OUTCOMES_SHOWN = 3;
const NAMES_SHOWN = 20;
const SUCCESS_SHOWN_MS = 20000;

let outcomes = [];
let questions = 0;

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

export function nameList(names) {
  const more = names.length > NAMES_SHOWN ? ` ${text("andMore", { n: names.length - NAMES_SHOWN })}` : "";
  return names.slice(0, NAMES_SHOWN).join(", ") + more;
}

export function changeList(changes) {
  return make("ul", { class: "changes" }, changes.map((change) => make("li", {}, change.replace(" -> ", " → "))));
}

function planEffects(plan, action, values, known) {
  const { service } = values;
  const named = (places) => ({ names: nameList(places.map((place) => `${service}.${place}`)) });
  const isJob = Object.values(swarm.services).some((each) => each.name === service && each.mode.endsWith("Job"));
  const effects = [
    ...known,
    plan.replaced.length > 0 && text("planReplaces", named(plan.replaced)),
    plan.canaries > 0 && plan.canaries < plan.replaced.length && text("planCanaries", { n: plan.canaries }),
    plan.stopped.length > 0 && text("planStops", named(plan.stopped)),
    plan.started > 0 && text("planStarts", { n: plan.started }),
    plan.kept > 0 && text("planKeeps", { n: plan.kept }),
    isJob && text("planRuns"),
    action === "image" && !plan.changes.length && text("planSameTag"),
    action === "return-to" && text("returnEffect", { n: values.deployment }),
    ...plan.warnings,
  ].filter(Boolean);
  return effects.length ? effects : [text("planNothing")];
}

// Returns the losses that the person has seen and accepted, or null for a no.
async function ask(action, label, values, effects) {
  const { hasPlan, isDestructive } = swarm.actions[action];
  const dialog = document.getElementById("question");
  const number = ++questions;
  const effectList = (lines) => make("ul", { class: "effects" }, lines.map((line) => make("li", {}, line)));
  const show = (content, mayRun) => number === questions && draw(dialog, make("form", { method: "dialog", key: number },
    make("h2", { id: "asked" }, `${label}: ${values.service ?? values.volume ?? values.stack ?? values.node}`),
    make("div", { class: "forecast", "aria-live": "polite" }, content),
    isDestructive && make("p", {}, make("strong", {}, text("irreversible"))),
    copyable(commandText(action, values)),
    make("menu", {}, make("button", { value: "", autofocus: true }, text("cancel")),
      make("button", { value: "yes", class: isDestructive ? "primary danger" : "primary", disabled: !mayRun }, text("run")))));
  let losses = [];
  show(hasPlan ? note(text("planning")) : effectList(effects), !hasPlan);
  if (hasPlan) {
    fetchJson(`/plans/${action}`, values).then(
      (plan) => {
        losses = plan.losses;
        show([plan.changes.length > 0 && changeList(plan.changes), effectList(planEffects(plan, action, values, effects))], true);
      },
      // the command itself has the last word
      (error) => show(make("p", { class: "refusal" }, error.isLacking ? text("planLacking") : text("planRefused", { reason: error.message })), true),
    );
  }
  dialog.returnValue = "";
  dialog.showModal();
  await new Promise((resolve) => { dialog.addEventListener("close", resolve, { once: true }); });
  return dialog.returnValue === "yes" ? losses : null;
}

function drawOutcomes() {
  draw(document.getElementById("outcomes"), outcomes.map((outcome) => make("div", { class: `outcome ${outcome.state}`, key: outcome.key },
    make("b", {}, text(`outcome-${outcome.state}`)), copyable(outcome.command), outcome.output && make("pre", {}, outcome.output),
    make("button", { type: "button", class: "close", "aria-label": text("close"), onclick: () => dismiss(outcome) }, "×"))));
}

function dismiss(outcome) {
  outcomes = outcomes.filter((other) => other !== outcome);
  drawOutcomes();
}

async function run(action, label, values, effects) {
  const losses = swarm.actions[action].asks ? await ask(action, label, values, effects) : [];
  if (losses === null) return;
  const outcome = { key: performance.now(), command: commandText(action, values), state: "running" };
  outcomes = [...outcomes, outcome].slice(-OUTCOMES_SHOWN);
  drawOutcomes();
  const done = await fetchJson(`/commands/${action}`, { ...values, accepted: losses.join("\n") })
    .catch((error) => ({ output: error.message, failed: true }));
  Object.assign(outcome, { output: done.output, state: done.failed ? "failed" : "done" });
  // a failure is shown even if others have taken its place
  if (done.failed && !outcomes.includes(outcome)) outcomes.push(outcome);
  if (!done.failed) setTimeout(dismiss, SUCCESS_SHOWN_MS, outcome);
  drawOutcomes();
  outdateAll();
}

// A button. `field`: a named input or select in front of it. `effects(values)`: what to say before asking.
export function actionForm(action, label, values, { field = null, effects = () => [] } = {}) {
  if (!(action in swarm.actions) || !hasRole(swarm.actions[action].role)) return null;
  const given = (form) => ({ ...values, ...Object.fromEntries(new FormData(form)) });
  const describe = ({ currentTarget: form }) => { form.querySelector("button").title = commandText(action, given(form)); };
  return make("form", {
    class: "action", "data-action": action, key: action, oninput: describe, onpointerenter: describe,
    onsubmit: (event) => { event.preventDefault(); run(action, label, given(event.target), effects(given(event.target))); },
  }, field, make("button", { class: swarm.actions[action].isDestructive ? "danger" : null, title: commandText(action, values) }, label));
}

export function actionBar(...forms) {
  return forms.flat().some(Boolean) && make("div", { class: "actions" }, forms);
}
