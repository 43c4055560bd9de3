// Changes as they happen.

import {link, serverNow} from "./connection.js";
import {opened} from "./details.js";
import {noteDown} from "./down.js";
import {noteSought} from "./history.js";
import {RECOUNT_MS, RELIST_MS, fillRow, list, nameLink, relist, rowOf} from "./list.js";
import {noteLoopback} from "./loopback.js";
import {paintSoon} from "./paint.js";
import {$, UNKNOWN_TIME, age, clock, element, moment, number, put, said, say} from "./text.js";
import {view} from "./view.js";

export const RECENT_MAX = 25;
const DAY_MS = 86400000;

export const KINDS = {register: "registered", remove: "removed", metadata: "tags set"};
/** The newest changes, the last one first in the document. */
export let recent = [];
/** Changes of names that are in the document, not yet painted. */
export const pending = new Map();
const rate = {count: 0, perSecond: 0, at: Date.now()};

/** Compares revisions such as `81552.3`; what follows a colon counts the names of one command. */
export function isAfter(one, other) {
  const [index, position] = one.split(/[.:]/).map(Number);
  const [otherIndex, otherPosition] = other.split(/[.:]/).map(Number);
  return index > otherIndex || (index === otherIndex && position > otherPosition);
}

/** Takes a change. `isEarlier` is true for one that the first list already had. */
export function heard(kind, message, isEarlier) {
  const change = {...JSON.parse(message.data), kind};
  // A change that is repeated keeps one line, so that it does not displace all others.
  const index = recent.findIndex((it) => it.kind === kind && it.name === change.name);
  const times = index < 0 ? 1 : recent.splice(index, 1)[0].times + 1;
  recent.push({kind, name: change.name, at: Date.parse(change.changed_at), isEarlier, times});
  if (isEarlier) return;
  link.last = message.lastEventId || change.revision;
  rate.count++;
  noteLoopback(change);
  noteDown(change);
  noteSought(change);
  if (recent.length > 2 * RECENT_MAX) recent = recent.slice(-RECENT_MAX);
  opened.isOutdated ||= change.name === view.name;
  if (list && isAfter(change.revision, list.revision)) {
    const isShown = rowOf.has(change.name);
    if (isShown) pending.set(change.name, change);
    // The server decides what is found; this only decides how soon it is asked. An event has no lease and no health.
    if (!list.query.isAll || (isShown ? kind !== "metadata" : isInWindow(change.name))) relist(RELIST_MS);
    else if (!isShown && kind !== "metadata") relist(RECOUNT_MS);
  }
  paintSoon();
}

/** Takes a change of health, which the page has seen by itself. */
export function noteHealth(kind, name) {
  recent = [...recent.slice(-RECENT_MAX), {kind, name, at: serverNow()}];
}

function isInWindow(name) {
  return (list.start.after === null || name > list.start.after) && (!list.next || name < list.rows.at(-1)?.name);
}

export function applyPending() {
  for (const change of pending.values()) {
    const row = rowOf.get(change.name);
    if (!row || !isAfter(change.revision, row.entry.revision)) continue;
    if (change.kind === "remove") {
      row.isGone = true;
      row.className = "gone";
      row.lastChild.replaceChildren("removed");
    } else {
      const {uri, metadata, revision, changed_at} = change;
      const health = uri === row.entry.uri ? {} : {health: "unknown", health_since: null, health_reason: null};
      fillRow(row, {...row.entry, ...health, uri, metadata, revision, changed_at});
      row.className = "fresh";
    }
  }
  pending.clear();
}

export function timeOfChange(at) {
  if (!at) return element("span", {class: "muted", title: UNKNOWN_TIME}, "–");
  return element("time", {class: "muted", datetime: new Date(at).toISOString(), title: moment(at)},
    serverNow() - at < DAY_MS ? clock(at) : `${age(serverNow() - at)} ago`);
}

export function showRecent() {
  const now = Date.now();
  if (now - rate.at >= 1000) {
    rate.perSecond = rate.count * 1000 / (now - rate.at);
    rate.count = 0;
    rate.at = now;
  }
  put($("rate"), link.paused ? "paused" : rate.perSecond >= 1 ? `${number(Math.round(rate.perSecond))} a second` : recent.length ? "" : link.isLive ? "none on record" : "");
  // Nobody reads a list that changes four times a second.
  const isDue = rate.perSecond < 5 || now - (showRecent.at ?? 0) >= 1000;
  if (!$("changes").open || !isDue || showRecent.last === recent.at(-1)) return;
  showRecent.at = now;
  showRecent.last = recent.at(-1);
  const lines = recent.slice(-RECENT_MAX).reverse().map(({kind, name, at, note, times}) => {
    const repeats = times > 1 ? [element("span", {class: "muted", title: "Repeats that this page has seen"}, `×${number(times)}`)] : [];
    const time = timeOfChange(at);
    return note ? element("li", {}, element("span", {class: "warn"}, note), time) :
      element("li", {}, element("span", {class: "what"}, KINDS[kind] ?? kind), nameLink(name, kind === "remove" ? "name gone-text" : "name"), ...repeats, time);
  });
  $("recent").replaceChildren(...lines);
  const newest = recent.at(-1);
  if (newest.name !== undefined && !newest.isEarlier && !said.timer && now - said.at > 15000) {
    say(rate.perSecond >= 2 ? `${Math.round(rate.perSecond)} changes a second` : `${newest.name.slice(0, 80)}: ${newest.kind}`);
  }
}
