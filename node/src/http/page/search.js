// The search box.

import {list, load, loading} from "./list.js";
import {$, HIDDEN, put, say, set} from "./text.js";
import {BEGINNING} from "./view.js";

/**
 * Translates the text of the search box into requests.
 *
 * Words are a prefix and then a part of the name, `/…/` is a regular expression, `#a #b` wants both tags, and `#a|b`
 * one of them. Quotes enclose what has spaces or signs: `#"a b"`, `"#1"`, with the escapes of JSON.
 */
function parse(text) {
  const words = [], expressions = [], all = [], any = [];
  for (const [, hash, quote, expression, word] of text.matchAll(/(#?)("(?:[^"\\]|\\.)*")(?=\s|$)|\/(.+?)\/(?=\s|$)|(\S+)/gu)) {
    if (quote !== undefined) (hash ? all : words).push(JSON.parse(quote));
    else if (expression !== undefined) expressions.push(expression);
    else if (word[0] !== "#") words.push(word);
    else {
      const tags = word.slice(1).split("|").filter(Boolean);
      if (tags.length > 1 && any.length) throw new Error("only one group of alternatives such as #a|b is possible");
      (tags.length > 1 ? any : all).push(...tags);
    }
  }
  if (expressions.length > 1) throw new Error("only one /expression/ is possible");
  const filter = [...all.map((tag) => ["metadata_all", tag]), ...any.map((tag) => ["metadata_any", tag])];
  if (expressions.length) filter.push(["regex", expressions[0]]);
  const start = words.join(" ");
  // The second part leaves out the names of the first.
  const parts = start === "" ? [{filter}] :
    [{filter: [...filter, ["prefix", start]]}, {filter: [...filter, ["contains", start]], except: start}];
  return {parts, all, any, words: start, isExpression: expressions.length > 0, isAll: filter.length === 0 && start === ""};
}

/** Returns true unless a name with these tags is certainly not found by a query. */
export function couldMatch(query, change) {
  return change.name.includes(query.words) && query.all.every((tag) => change.metadata.includes(tag)) &&
    (!query.any.length || query.any.some((tag) => change.metadata.includes(tag)));
}

/** Returns the search for a tag. What the search box cannot hold is written with escapes. */
export function tagSearch(tag) {
  if (/^[^\s|"]+$/.test(tag) && !HIDDEN.test(tag)) return "#" + tag;
  const escaped = (character) => character.replace(/[^]/g, (unit) => "\\u" + unit.charCodeAt(0).toString(16).padStart(4, "0"));
  return "#" + JSON.stringify(tag).replace(new RegExp(HIDDEN.source, "gu"), escaped);
}

/** Shows the names that a text finds. If it is wrong, the list stays. */
export function search(text, start = BEGINNING) {
  let query;
  try {
    query = parse(text);
  } catch (error) {
    return showWrong(error.message);
  }
  load({query, start: {part: Math.min(start.part, query.parts.length - 1), after: start.after}, at: start.at ?? 0, above: []}, true);
}

export function showWrong(reason) {
  put($("wrong"), reason);
  set($("wrong"), "hidden", reason === "");
  $("search").setAttribute("aria-invalid", String(reason !== ""));
  if (reason) say(reason);
  // A link with a mistake still shows the names.
  if (reason && !list && !loading) load({query: parse(""), start: BEGINNING, at: 0, above: []}, true);
}
