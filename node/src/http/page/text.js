// Text, numbers and times.
// Names, URIs, tags and error texts come from strangers. They reach the document only through `shown`, as text.

/** Characters of a text that a row shows. The details show all. */
export const TEXT_MAX = 300;

export const $ = (id) => document.getElementById(id);

/** Characters that cannot be seen or that change the direction of text. Emoji need U+FE0F. */
export const HIDDEN = /(?! |\ufe0f)[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}\u2800]/u;
/** Also spaces that a reader would miss: at the beginning, at the end and before another. */
const UNSEEN = new RegExp(`^ | $| (?= )|${HIDDEN.source}`, "gu");

export function element(tag, attributes = {}, ...children) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
  made.append(...children);
  return made;
}

/** Usual names of characters that cannot be seen. Few fonts have pictures of them. */
const SIGNS = {"\0": "NUL", "\t": "TAB", "\n": "LF", "\r": "CR", "\x1b": "ESC", " ": "␣"};

/** Returns a sign for a character that cannot be seen. */
function sign(character) {
  const code = "U+" + character.codePointAt(0).toString(16).toUpperCase().padStart(4, "0");
  return element("span", {class: "sign", title: code}, SIGNS[character] ?? code);
}

/** Returns an element that shows a text of unknown origin, of which at most `lengthMax` characters. */
export function shown(text, lengthMax = TEXT_MAX) {
  const whole = String(text);
  // A character outside of the basic plane is not cut into halves.
  const kept = whole.length > lengthMax ? whole.slice(0, lengthMax).replace(/[\ud800-\udbff]$/, "") : whole;
  const made = element("bdi");
  let end = 0;
  for (const found of kept.matchAll(UNSEEN)) {
    made.append(kept.slice(end, found.index), sign(found[0]));
    end = found.index + found[0].length;
  }
  made.append(kept.slice(end));
  if (whole === "") made.append(element("span", {class: "sign"}, "empty"));
  if (kept !== whole) made.append(element("span", {class: "more"}, ` … ${number(whole.length - kept.length)} more`));
  return made;
}

/** Shows a text in an element, unless it already does. Selections and focus survive a paint without news. */
export function put(target, text, className) {
  if (target.text !== text) {
    target.text = text;
    target.replaceChildren(...(text === "" ? [] : [shown(text, 2000)]));
  }
  if (className !== undefined && target.className !== className) target.className = className;
  return target;
}

/** Sets a property, such as `hidden`, if it differs. */
export function set(target, name, value) {
  if (target[name] !== value) target[name] = value;
}

/** Returns a function that formats. Making a format takes longer than using it a hundred times, so it waits for its first use. */
function formatter(make) {
  let format;
  return (value) => (format ??= make()).format(value);
}
export const number = formatter(() => new Intl.NumberFormat("en-US"));
/** Returns date and time with the time zone, as 2026-12-21 12:38:28 UTC. Times are milliseconds since 1970. */
export const moment = formatter(() => new Intl.DateTimeFormat("sv-SE", {dateStyle: "short", timeStyle: "long"}));
export const clock = formatter(() => new Intl.DateTimeFormat("en-GB", {timeStyle: "medium"}));

export const UNKNOWN_TIME = "This node has no record of the time, for example because it was not running";

/** Compares names so that camera.2 comes before camera.11. */
export function naturally(one, other) {
  const [left, right] = [one, other].map((name) => name.slice(0, TEXT_MAX).replace(/\d+/g, (digits) => digits.padStart(20, "0")));
  return left < right ? -1 : Number(left > right);
}

export function bytes(count) {
  const units = ["B", "kB", "MB", "GB", "TB", "PB"];
  let unit = 0;
  for (; count >= 1000 && unit < units.length - 1; unit++) count /= 1000;
  return `${count < 10 && unit > 0 ? count.toFixed(1) : Math.round(count)} ${units[unit]}`;
}

export function age(milliseconds) {
  const seconds = Math.max(0, Math.floor(milliseconds / 1000));
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 86400 * 2) return `${Math.floor(seconds / 3600)} h`;
  if (seconds < 86400 * 730) return `${Math.floor(seconds / 86400)} d`;
  return `${Math.floor(seconds / 86400 / 365)} y`;
}

/** Tells a screen reader what happened, at most once in five seconds; the last text wins. */
export const said = {text: "", timer: 0, at: 0};
export function say(text) {
  said.text = text;
  said.timer ||= setTimeout(() => {
    said.timer = 0;
    said.at = Date.now();
    $("said").textContent = said.text;
  }, Math.max(100, said.at + 5000 - Date.now()));
}
