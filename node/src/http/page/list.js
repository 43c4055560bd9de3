// The list of names.

import {isAfter, recent} from "./changes.js";
import {copyButton} from "./commands.js";
import {link, openStream, poll, serverNow} from "./connection.js";
import {healthCell, healthHint} from "./health.js";
import {paintSoon} from "./paint.js";
import {ask} from "./requests.js";
import {hintFor, showWrong, tagSearch} from "./search.js";
import {$, TEXT_MAX, UNKNOWN_TIME, age, element, naturally, number, put, say, set, shown} from "./text.js";
import {address, writeView} from "./view.js";

/** Rows in the document. They are one window of the list; scrolling moves the window by half of it. */
const ROWS_MAX = 200;
const STEP = ROWS_MAX / 2;
/** Rows that are painted first. They fill a screen, and take a fraction of the time. */
const FIRST_ROWS = 40;
/** Distance in pixels from the end of the rows at which the window moves. */
const SCROLL_MARGIN = 800;
/** Least time between two readings of the list because of changes that concern the window, and of others. */
export const RELIST_MS = 1000;
export const RECOUNT_MS = 5000;
/** Tags that a row shows. The details show all. */
const TAGS_MAX = 8;
/** Characters of a name in an address, which has room for 64 KiB. */
const CURSOR_MAX = 5000;
/** A search that takes longer says so. */
const SEARCH_MS = 500;

/**
 * The window of the list that is in the document: `rows` begin after the cursor `start` and are followed by those
 * after `next`; `at` counts the names before them, and `above` has the beginnings of the windows before this one.
 */
export let list = null;
/** Reads the list at present, if not null. */
export let loading = null;
export let listError = null;
let relistTimer = 0;
let relistDue = Infinity;
/** True if the list must be read again because something changed while it was read. */
let isOutdated = false;
/** The row in which the keyboard is, by name and by place. */
export const current = {name: null, index: 0};
export const rowOf = new Map();
let scrolledTo = 0;

/** Returns the cursor behind a name. One that is too long for an address is cut; this leaves out names that begin alike. */
function behind(name) {
  return name.length <= CURSOR_MAX ? name : name.slice(0, CURSOR_MAX).replace(/[\ud800-\udbff]$/, "") + "\u{10ffff}";
}

/** Reads up to `ROWS_MAX` names from a cursor on. A server may answer with fewer, or none, and a place to go on. */
async function readNames({query, start, at}, signal, onPart) {
  const rows = [];
  let cursor = start, answer = null, revision = null, part = start.part, counted = 0;
  while (cursor && rows.length < ROWS_MAX) {
    part = cursor.part;
    const {filter, except} = query.parts[part];
    const place = cursor.after === null ? [] : [["after", cursor.after]];
    answer = await ask("names", [...filter, ["limit", ROWS_MAX - rows.length], ...place], signal);
    revision ??= answer.revision;
    counted = Math.max(counted, answer.total);
    for (const entry of answer.names) {
      if (except === undefined || !entry.name.startsWith(except)) rows.push({...entry, part});
    }
    let after = answer.next;
    // Names with the prefix come one after another, and the first part has shown them.
    const last = except + "\u{10ffff}";
    if (after !== null && except !== undefined && after.startsWith(except) && !after.startsWith(last)) after = last;
    cursor = after !== null ? {part, after} : part + 1 < query.parts.length ? {part: part + 1, after: null} : null;
    if (cursor && rows.length) onPart?.({rows, next: cursor, revision, total: null, registered: answer.registered});
  }
  // The last part counts the names of all parts.
  if (part + 1 < query.parts.length) answer = await ask("names", [...query.parts.at(-1).filter, ["limit", 1]], signal);
  // The server counts a part of a large registry only. The names that were read are certain.
  const seen = at + rows.length;
  const isExact = answer.total_is_exact || !cursor;
  const total = answer.total_is_exact ? answer.total : Math.max(counted, answer.total, seen);
  return {rows, next: cursor, revision, total, isExact, registered: answer.registered};
}

/** Replaces the window by another one. `isNew` shows the first names before the last are found. */
export async function load(wanted, isNew = false) {
  loading?.abort();
  const own = loading = new AbortController();
  const began = performance.now();
  own.again = () => load(wanted, isNew);
  own.searchesSince = isNew ? began : Infinity;
  cancelRelist();
  const take = (found) => {
    const isOther = list?.query !== wanted.query;
    list = {...wanted, ...found, readAt: Date.now(), tookMs: performance.now() - began};
    showNames(isOther);
  };
  try {
    take(await readNames(wanted, own.signal, isNew ? take : null));
    listError = null;
    link.last ??= list.revision;
    openStream();
    if (isNew) {
      showWrong("");
      if (!list.query.isAll) say(`${number(list.total)} found`);
    }
  } catch (error) {
    if (own.signal.aborted) return;
    if (error.status === 400 && isNew) {
      loading = null;
      return showWrong(error.message);
    }
    listError = error;
    if (error.status === 0) poll();
    // The next poll that succeeds reads what is wanted now.
    listError.wanted = wanted;
  } finally {
    if (loading === own) {
      loading = null;
      if (isOutdated) relist(RELIST_MS);
      isOutdated = false;
    }
    paintSoon();
  }
}

/** Reads the same window again, soon, and not more often than the server answers with ease. */
export function relist(waitMs) {
  isOutdated ||= loading !== null;
  if (!list || loading || link.paused || document.hidden) return;
  const due = list.readAt + Math.max(waitMs, Math.min(15000, 4 * list.tookMs));
  if (due >= relistDue) return;
  relistDue = due;
  clearTimeout(relistTimer);
  relistTimer = setTimeout(() => {
    load({query: list.query, start: list.start, at: list.at, above: list.above});
    loading.isRelist = true;
  }, Math.max(0, due - Date.now()));
}

/** Cancels the reading that `relist` has planned or begun. */
export function cancelRelist() {
  if (loading?.isRelist) loading.abort();
  clearTimeout(relistTimer);
  relistDue = Infinity;
}

function moveDown() {
  const last = list.rows[STEP - 1];
  const above = [...list.above, {start: list.start, at: list.at}];
  moveTo({query: list.query, start: {part: last.part, after: behind(last.name)}, at: list.at + STEP, above});
}

function moveUp() {
  const before = list.above.at(-1);
  moveTo({query: list.query, ...before, above: list.above.slice(0, -1)});
}

async function moveTo(wanted) {
  await load(wanted);
  if (list.start === wanted.start) writeView({...wanted.start, at: wanted.at});
}

/** Makes changes above the visible rows without moving these. */
export function keepInPlace(change) {
  const edge = $("search-bar").getBoundingClientRect().bottom;
  // While the first row is in sight, new rows push the others down.
  const isScrolled = $("list").getBoundingClientRect().top < edge - 1;
  const visible = isScrolled ? [...$("rows").children].filter((row) => row.getBoundingClientRect().bottom > edge) : [];
  const before = visible.map((row) => row.getBoundingClientRect().top);
  change();
  const index = visible.findIndex((row) => row.isConnected);
  if (index >= 0) scrollBy(0, visible[index].getBoundingClientRect().top - before[index]);
  scrolledTo = scrollY;
}

/** Returns true if a record of the list outdates a row. A change may have come while the list was on its way. */
function isNews(entry, old) {
  if (entry.revision !== old.revision) return isAfter(entry.revision, old.revision);
  return ["lease", "health", "health_since", "health_reason", "registered_from"].some((key) => entry[key] !== old[key]);
}

/** Sorts numbers by value. The server pages by code points, so each half of a window that moves is sorted by itself. */
function sortedRows() {
  const halves = list.next || list.at ? [list.rows.slice(0, STEP), list.rows.slice(STEP)] : [[...list.rows]];
  return halves.flatMap((half) => half.sort((one, other) => one.part - other.part || naturally(one.name, other.name)));
}

function showNames(isOther = false) {
  const rows = sortedRows().slice(0, isOther ? FIRST_ROWS : undefined);
  const fill = () => {
    const names = new Set(rows.map((entry) => entry.name));
    for (const [name, row] of rowOf) {
      if (names.has(name)) continue;
      row.remove();
      rowOf.delete(name);
    }
    let place = $("rows").firstChild;
    rows.forEach((entry, index) => {
      let row = rowOf.get(entry.name);
      if (!row) rowOf.set(entry.name, row = element("tr", {role: "row"}));
      if (!row.entry || row.isGone || isNews(entry, row.entry)) fillRow(row, entry);
      row.setAttribute("aria-rowindex", list.at + index + 2);
      if (row === place) place = place.nextSibling;
      else $("rows").insertBefore(row, place);
    });
  };
  if (isOther) {
    fill();
    // Asking for positions costs a layout, which a new page does not need.
    if (scrolledTo > 0) scrollBy(0, Math.min(0, $("names").getBoundingClientRect().top - $("banner").offsetHeight));
    if (rows.length < list.rows.length) requestAnimationFrame(() => setTimeout(showNames));
  } else {
    keepInPlace(fill);
  }
  $("list").setAttribute("aria-rowcount", list.isExact ? list.total + 1 : -1);
  setCurrent(rows.findIndex((entry) => entry.name === current.name));
  paintSoon();
}

export function tagLink(tag) {
  const made = element("a", {class: "tag", href: address({q: tagSearch(tag)}), title: "Show only names with this tag"}, shown(tag, 60));
  made.tag = tag;
  return made;
}

export function nameLink(name, className = "name") {
  // A link to a very long name would weigh more than the row; the click needs none.
  const made = element("a", {class: className, href: name.length > TEXT_MAX ? "#" : address({name})}, shown(name));
  made.opens = name;
  return made;
}

/** Returns the cells with the address and the object id of a URI. Only a PYRO: URI has them; any other is shown whole. */
function uriCells({uri, registered_from: origin}) {
  const [, id, place = uri] = /^pyro:(.+?)@(.+)$/is.exec(uri) ?? [];
  const [, host = place, port = ""] = /^(.+)(:\d{1,5})$/s.exec(place) ?? [];
  const parts = element("div", {title: place.slice(0, 300)}, element("span", {}, shown(host)), port);
  const from = origin ? [element("span", {class: "warn"}, "▲ from ", shown(origin))] : [];
  return [
    element("td", {role: "cell", class: "host mono"}, parts, ...from),
    element("td", {role: "cell", class: "object mono muted"},
      element("div", {}, id ? shown(id.replace(/^(obj_[0-9a-f]{6})[0-9a-f]{26}$/, "$1…")) : ""), copyButton(uri, "Copy the URI")),
  ];
}

export function fillRow(row, entry) {
  const hadFocus = row.contains(document.activeElement);
  const tags = entry.metadata.slice(0, TAGS_MAX).flatMap((tag) => [tagLink(tag), " "]);
  if (entry.metadata.length > TAGS_MAX) tags.push(element("span", {class: "more"}, `${number(entry.metadata.length - TAGS_MAX)} more`));
  const lease = entry.lease ? [" ", element("span", {class: "leased"}, "leased")] : [];
  row.entry = entry;
  row.isGone = false;
  row.className = "";
  row.replaceChildren(
    element("td", {role: "cell"}, element("div", {class: "cut"}, nameLink(entry.name), ...lease)),
    ...uriCells(entry),
    element("td", {role: "cell"}, element("div", {class: "cut"}, ...tags)),
    healthCell(entry),
    element("td", {role: "cell", class: "number muted"}, timeOf(entry)),
  );
  for (const part of row.querySelectorAll("a, button")) part.tabIndex = entry.name === current.name ? 0 : -1;
  if (hadFocus) row.querySelector("a").focus({preventScroll: true});
}

function timeOf(entry) {
  if (!entry.changed_at) return element("span", {title: UNKNOWN_TIME}, "–");
  const made = element("time", {datetime: entry.changed_at});
  made.at = Date.parse(entry.changed_at);
  made.textContent = age(serverNow() - made.at);
  return made;
}

/** Makes one row the one that Tab reaches. */
export function setCurrent(index) {
  const rows = $("rows").children;
  if (!rows.length) return;
  // The row of a name that is gone hands over to the one in its place.
  current.index = index >= 0 ? index : Math.min(current.index, rows.length - 1);
  const row = rows[current.index];
  for (const part of $("rows").querySelectorAll("[tabindex='0']")) if (!row.contains(part)) part.tabIndex = -1;
  for (const part of row.querySelectorAll("a, button")) part.tabIndex = 0;
  current.name = row.entry.name;
}

export function focusRow(index) {
  const rows = $("rows").children;
  if (!rows.length) return;
  setCurrent(Math.max(0, Math.min(rows.length - 1, index)));
  const row = rows[current.index];
  row.querySelector("a").focus({preventScroll: true});
  const {top, bottom} = row.getBoundingClientRect();
  const edge = $("search-bar").getBoundingClientRect().bottom + 30;
  if (top < edge) scrollBy(0, top - edge);
  else if (bottom > innerHeight - 20) scrollBy(0, bottom - innerHeight + 20);
}

export function showCount() {
  set($("own"), "hidden", !list?.query.isAll || $("search").value.trim() !== "");
  if (loading && performance.now() - loading.searchesSince > SEARCH_MS) {
    set($("empty"), "hidden", true);
    put($("count"), "searching…");
    return;
  }
  set($("first"), "hidden", !list?.at);
  if (!list) return;
  const {rows, at, total, isExact, registered, query} = list;
  const isEmpty = rows.length === 0 && !list.next;
  set($("empty"), "hidden", !isEmpty);
  const none = recent.some(({kind}) => kind === "remove") ? "No names are registered. Search for the whole name of a removed one to see how to bring it back." :
    "No names are registered yet. A Pyro program registers its objects; by hand: nsctl register NAME URI";
  put($("empty"), !isEmpty ? "" : query.isAll ? none :
    `Nothing matches. ${(query.health && healthHint()) || hintFor(query.text)}`.trim());
  const all = total === null ? "…" : (isExact ? "" : "at least ") + number(total);
  const range = rows.length && (at || list.next) ? `, showing ${number(at + 1)}–${number(at + rows.length)}` : "";
  put($("count"), query.isAll ? `${all} ${total === 1 ? "name" : "names"}${range}` : `${all} of ${number(registered)}${range}`);
}

/** Moves the window of the list when its end comes near. */
export function scrolled() {
  const isDown = scrollY > scrolledTo, isUp = scrollY < scrolledTo;
  scrolledTo = scrollY;
  if (!list || loading) return;
  const {top, bottom} = $("rows").getBoundingClientRect();
  if (isDown && list.next && list.rows.length > STEP && bottom - innerHeight < SCROLL_MARGIN) moveDown();
  else if (isUp && list.above.length && -top < SCROLL_MARGIN) moveUp();
}
