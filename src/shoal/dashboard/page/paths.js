// The paths of an application's routes with their response times, as in `shoal stack top`.

import { make } from "./elements.js";
import { amount, percent } from "./formats.js";
import { load } from "./loading.js";
import { badge, loaded, note, section, table } from "./parts.js";
import { text } from "./texts.js";

const PATHS_SECONDS = 10;
const PATHS_SHOWN = 15;

export const loadTop = (stack) => load(`/data/top?stack=${encodeURIComponent(stack)}`, PATHS_SECONDS);

function time(milliseconds) {
  if (milliseconds === null) return "–";
  return milliseconds >= 1000 ? `${amount(milliseconds / 1000)}\u00a0s` : `${milliseconds}\u00a0ms`;
}

function slowdown({ Release, P95MillisecondsBefore }) {
  return make("div", {}, badge("warn", text(P95MillisecondsBefore === null ? "newSince" : "slowSince", { release: Release })));
}

function content({ Services, Paths, Missing }) {
  const namesServices = Services.filter((each) => each.HasRoutes).length > 1;
  const row = (each) => [each.Service + each.Path,
    [make("code", {}, each.Path), namesServices && note(each.Service), each.SlowSince && slowdown(each.SlowSince)],
    each.Requests, each.Errors, time(each.MedianMilliseconds), time(each.P95Milliseconds), time(each.P95MillisecondsBefore), percent(each.Share)];
  const headings = ["path", "requests", "errors", "median", "percentile", "percentileBefore", "timeShare"].map((key) => text(key));
  return [Paths.length ? table(headings, Paths.slice(0, PATHS_SHOWN).map(row)) : note(text("noRequests")),
    Paths.length > PATHS_SHOWN && note(text("andMore", { n: Paths.length - PATHS_SHOWN })),
    Missing.length > 0 && note(text("usageMissing", { names: Missing.slice(0, 5).join(", "), n: Missing.length }))];
}

export function pathSection(stack) {
  const top = loadTop(stack);
  return top.data?.Services.some((each) => each.HasRoutes) && section("paths", text("paths"), loaded(top, content));
}
