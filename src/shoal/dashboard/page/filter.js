// The field that narrows down the lists of a page.

import { make } from "./elements.js";
import { redraw } from "./frames.js";
import { text } from "./texts.js";

let wanted = "";

export function filterField() {
  return make("input", {
    id: "filter", type: "search", autocomplete: "off", placeholder: text("filter"), "aria-label": text("filter"),
    oninput: (event) => { wanted = event.target.value.trim().toLowerCase(); redraw(); },
  });
}

export function matches(words) {
  return !wanted || words.some((word) => word.toLowerCase().includes(wanted));
}

export function clearFilter() {
  wanted = "";
}
