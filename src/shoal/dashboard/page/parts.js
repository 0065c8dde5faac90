// The pieces that pages are made of.

import { make } from "./elements.js";
import { dateTime, fullTime } from "./formats.js";
import { text } from "./texts.js";

export function address(kind, id) {
  return `#${kind}/${encodeURIComponent(id)}`;
}

export function link(kind, id, ...content) {
  return make("a", { href: address(kind, id) }, content);
}

// The link that stands for a row or a card: the arrow keys move between these.
export function mainLink(kind, id, ...content) {
  return make("a", { href: address(kind, id), "data-kind": kind }, content);
}

// `tone`: good, busy, warn, bad or quiet. The words say the same as the colour.
export function badge(tone, words) {
  return make("span", { class: `badge ${tone}` }, words);
}

export function heading(title, ...more) {
  return make("div", { class: "heading" }, make("h1", { tabindex: -1 }, title), more);
}

export function section(name, title, content, ...tools) {
  return make("section", { class: `card ${name}`, key: name }, make("header", {}, make("h2", {}, title), tools), content);
}

export function note(...words) {
  return make("p", { class: "note" }, words);
}

export function moment(time) {
  const date = new Date(time);
  return make("time", { datetime: date.toISOString(), title: fullTime(date) }, dateTime(date));
}

export function separated(items, separator = ", ") {
  return items.map((item, index) => [index ? separator : null, item]);
}

// Messages of the swarm have commands between backticks, or at the end of a clause.
export function withCode(message) {
  return message.replace(/: ((?:shoal|docker) [^`;]+)(?=;|$)/g, ": `$1`").split("`").map((part, index) => (index % 2 ? make("code", {}, part) : part));
}

export function facts(pairs) {
  return make("dl", {}, pairs.filter(([, value]) => value).map(([name, value]) => [make("dt", {}, name), make("dd", {}, value)]));
}

// Each row is [key, ...cells]. On a phone rows become cards, which takes their roles from them unless they are named.
export function table(headings, rows) {
  const cell = (content, column) => (column
    ? make("td", { role: "cell", "data-label": headings[column] }, content) : make("th", { role: "rowheader", scope: "row" }, content));
  return make("table", { role: "table" },
    make("thead", {}, make("tr", { role: "row" }, headings.map((each) => make("th", { role: "columnheader", scope: "col" }, each)))),
    make("tbody", {}, rows.map(([key, ...cells]) => make("tr", { role: "row", key }, cells.map(cell)))));
}

export function meter(share, words, isAlarming = false) {
  return make("span", { class: isAlarming ? "meter alarming" : "meter" }, make("span", {}, words),
    make("i", { "--share": `${Math.min(100, 100 * share).toFixed(1)}%`, "aria-hidden": "true" }));
}

// Shows what was loaded, or why it isn't there. Old data stays, with the reason why it is old.
export function loaded({ data, error }, show) {
  const reason = error && note(text("unavailable", { reason: error.message }));
  return data === undefined ? reason || note(text("loading")) : [reason, show(data)];
}
