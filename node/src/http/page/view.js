// The view, which is all in the URL.

import {showDetails} from "./details.js";
import {search} from "./search.js";
import {$} from "./text.js";

export const BEGINNING = {part: 0, after: null};
export let view = readView();

/** `q` is the search, `health` and `loopback` are filters, `name` is the open name, and `part`, `after` and `at` say where the window begins. */
function readView() {
  const items = new URLSearchParams(location.hash.slice(1));
  const count = (name) => Math.max(0, Math.floor(Number(items.get(name)) || 0));
  const text = (name) => items.get(name) ?? "";
  return {
    q: text("q"), health: text("health"), loopback: text("loopback"),
    name: items.get("name"), after: items.get("after"), part: count("part"), at: count("at"),
  };
}

export function address(wanted) {
  const items = Object.entries(wanted).filter(([, value]) => value !== null && value !== "" && value !== 0);
  return items.length ? "#" + new URLSearchParams(items) : location.pathname + location.search;
}

/** Changes the view's address; `state` makes a new entry in the history. */
export function writeView(changes, state) {
  view = {...view, ...changes};
  if (state) history.pushState(state, "", address(view));
  else history.replaceState(history.state, "", address(view));
}

/** Shows what the URL says, after Back, Forward or a link. */
export function followView() {
  const old = view;
  view = readView();
  if (["q", "health", "loopback", "after", "at"].some((key) => view[key] !== old[key])) {
    $("search").value = view.q;
    search(view.q, view);
  }
  showDetails();
}
