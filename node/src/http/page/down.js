// The names that are down, with which the page opens.

import {noteHealth} from "./changes.js";
import {link} from "./connection.js";
import {areChecksOn} from "./health.js";
import {keepInPlace, list, nameLink} from "./list.js";
import {paintSoon} from "./paint.js";
import {ask} from "./requests.js";
import {$, element, naturally, number, put, set, shown} from "./text.js";

/** Unhealthy names that are read, and that are shown. The filter shows all. */
const DOWN_READ_MAX = 1000;
const DOWN_SHOWN_MAX = 30;

/** `names` is null until they were read. They are read again not before `readAt`. */
export const down = {names: null, count: 0, isExact: true, isOutdated: true, isReading: false, readAt: 0};

async function readDown() {
  const began = Date.now();
  Object.assign(down, {isOutdated: false, isReading: true});
  try {
    const names = [];
    let page = {next: null};
    // The server examines a part of a large registry at a time.
    do {
      page = await ask("names", {health: "unhealthy", limit: DOWN_READ_MAX, ...(page.next !== null && {after: page.next})});
      names.push(...page.names);
    } while (page.next !== null && names.length < DOWN_READ_MAX);
    names.sort((one, other) => naturally(one.name, other.name));
    if (down.names?.length === down.count && down.isExact && page.next === null) noteTransitions(down.names, names);
    Object.assign(down, {names, count: Math.max(page.total, names.length), isExact: page.total_is_exact || page.next === null});
  } catch {
    // The banner reports why names cannot be read.
    down.isOutdated = true;
  }
  Object.assign(down, {isReading: false, readAt: Date.now() + Math.max(2000, 20 * (Date.now() - began))});
  paintSoon();
}

/** Adds to "Changes" what the stream of changes lacks. */
function noteTransitions(before, now) {
  const [old, fresh] = [before, now].map((all) => new Set(all.map((entry) => entry.name)));
  for (const entry of now) if (!old.has(entry.name)) noteHealth("unhealthy", entry.name);
  for (const entry of before) if (!fresh.has(entry.name) && !entry.isRemoved) noteHealth("back", entry.name);
}

/** Takes a change of a name, which may point to a daemon that is down. */
export function noteDown({kind, name}) {
  const entry = down.names?.find((it) => it.name === name);
  if (entry) entry.isRemoved = kind === "remove";
  down.isOutdated ||= down.count > 0 && kind !== "metadata";
}

function byHost(names) {
  const hosts = new Map();
  for (const {name, uri} of names) {
    const host = uri.replace(/^.*?@/s, "").replace(/:\d+$/, "");
    hosts.set(host, [...hosts.get(host) ?? [], nameLink(name), " "]);
  }
  return [...hosts].map(([host, links]) => element("li", {}, element("span", {class: "mono"}, shown(host, 60), ":"), " ", ...links));
}

export function showDown() {
  const isDue = down.isOutdated && !down.isReading && Date.now() >= down.readAt;
  if (isDue && areChecksOn() && !link.paused && !link.lostAt) readDown();
  const names = areChecksOn() ? down.names : null;
  const count = names ? down.count : 0;
  const all = list ? `${number(list.registered)} ${list.registered === 1 ? "name" : "names"}` : "";
  if (count) put($("summary"), `✕ ${down.isExact ? "" : "at least "}${number(count)} of ${all || "the names"} unhealthy`, "bad");
  else put($("summary"), all && names ? `${all}, none unhealthy` : all, "");
  if (showDown.names === names) return;
  showDown.names = names;
  keepInPlace(() => {
    set($("down"), "hidden", count === 0);
    $("down-names").replaceChildren(...byHost(names?.slice(0, DOWN_SHOWN_MAX) ?? []));
    put($("down-all"), count > DOWN_SHOWN_MAX ? `Show all ${number(count)}, with the reasons` : "Show the reasons");
  });
}
