// The search box.

import {list, load, loading} from "./list.js";
import {$, HIDDEN, put, say, set} from "./text.js";
import {BEGINNING, view} from "./view.js";

/**
 * Returns the requests for the text of the search box, which the server reads, and for the filters. The names that begin
 * with the first word come first: the server finds them at once, however many others it has.
 */
function queryOf(text, {health = "", loopback = ""} = {}) {
  const filters = Object.entries({health, loopback}).filter(([, value]) => value !== "");
  const filter = [["search", text], ...filters];
  const [, lead] = /(?:^|\s)([^\s#"/*][^\s*]*)/u.exec(text) ?? [];
  // The second part leaves out the names of the first.
  const parts = lead ? [{filter: [...filter, ["prefix", lead]]}, {filter, except: lead}] : [{filter}];
  return {parts, text, health, isAll: text.trim() === "" && filters.length === 0};
}

/** Returns the one name that a search may mean, or "" if it asks for a tag, a pattern or a state of health. */
export function nameIn(text) {
  const words = text.trim();
  if (!/^".*"$/s.test(words)) return /(^|\s)(#|health:|\/.+\/(\s|$))|\*/.test(words) ? "" : words;
  try {
    return JSON.parse(words);
  } catch {
    return words.slice(1, -1);
  }
}

/** Explains why a search may have found nothing. */
export function hintFor(text) {
  if (/pyro\.name/i.test(text)) return "Pyro.NameServer is the server's own name, and is not listed.";
  if (/(^|\s)\/.+\/(\s|$)/.test(text)) return "An expression must match from the beginning of the name; .* stands for any beginning, and (?i) ignores case.";
  if (/[\\^$[(]/.test(text)) return "A regular expression goes between slashes.";
  return text.includes("*") ? "A word with * must fit a whole name, host or tag; begin and end it with * to find a part." : "";
}

/** Returns the search for a tag. What the search box cannot hold is written with escapes. */
export function tagSearch(tag) {
  if (/^[^\s|"]+$/.test(tag) && !HIDDEN.test(tag)) return "#" + tag;
  const escaped = (character) => character.replace(/[^]/g, (unit) => "\\u" + unit.charCodeAt(0).toString(16).padStart(4, "0"));
  return "#" + JSON.stringify(tag).replace(new RegExp(HIDDEN.source, "gu"), escaped);
}

/** Shows the names that a text finds. If it is wrong, the list stays. */
export function search(text, start = BEGINNING) {
  const query = queryOf(text, view);
  load({query, start: {part: Math.min(start.part, query.parts.length - 1), after: start.after}, at: start.at ?? 0, above: []}, true);
}

export function showWrong(reason) {
  put($("wrong"), reason);
  set($("wrong"), "hidden", reason === "");
  $("search").setAttribute("aria-invalid", String(reason !== ""));
  if (reason) say(reason);
  // A link with a mistake still shows the names.
  if (reason && !list && !loading) load({query: queryOf(""), start: BEGINNING, at: 0, above: []}, true);
}
