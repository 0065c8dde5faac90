// Numbers and times as the reader's browser writes them.

const CLOCK = { hour: "2-digit", minute: "2-digit", hourCycle: "h23" };
const DAY = { month: "short", day: "numeric" };
const formatter = (options) => new Intl.DateTimeFormat(navigator.language, options).format;
const thisYear = formatter({ ...DAY, ...CLOCK, second: "2-digit" });
const otherYear = formatter({ year: "numeric", ...DAY, ...CLOCK });

export const dayMinute = formatter({ ...DAY, ...CLOCK });
export const fullTime = formatter({ dateStyle: "full", timeStyle: "long" });

export function dateTime(date) {
  return (date.getFullYear() === new Date().getFullYear() ? thisYear : otherYear)(date);
}

// "15 minutes ago", "in 3 days"
export function age(time) {
  const minutes = (new Date(time) - Date.now()) / 60000;
  const [size, unit] = [[1440, "day"], [60, "hour"], [1, "minute"]].find(([each]) => Math.abs(minutes) >= 2 * each) ?? [1 / 60, "second"];
  // -0 is "0 seconds ago", and 0 would be "in 0 seconds"
  const count = Math.trunc(minutes / size) || -0;
  return new Intl.RelativeTimeFormat(navigator.language).format(count, unit);
}

export function bytes(size) {
  const units = ["B", "kB", "MB", "GB", "TB"];
  let unit = 0;
  while (size >= 1000 && unit < units.length - 1) { size /= 1000; unit += 1; }
  return `${size >= 10 || unit === 0 ? Math.round(size) : size.toFixed(1)} ${units[unit]}`;
}

export function amount(value) {
  return value >= 10 || value === 0 ? String(Math.round(value)) : value.toFixed(value >= 1 ? 1 : 2);
}

export function percent(share) {
  return `${amount(100 * share)}\u00a0%`;
}

// `web.2` comes before `web.10`
export const byName = new Intl.Collator(undefined, { numeric: true }).compare;

// A colour for each service, the same at every visit: from green to violet, since red and amber mean trouble.
export function hue(name) {
  let hash = 0;
  for (const letter of name) hash = (hash * 31 + letter.codePointAt(0)) >>> 0;
  return 130 + (Math.imul(hash, 2654435761) >>> 8) % 150;
}

// The swarm writes the times in its sentences in UTC.
export function withLocalTimes(sentence) {
  return sentence.replace(/(\d{4}-\d\d-\d\d) (\d\d:\d\d:\d\d)(?: \+0000)? UTC/g, (_, day, clock) => dateTime(new Date(`${day}T${clock}Z`)));
}
