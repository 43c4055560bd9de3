// The report of names that other machines have registered with a loopback address.

import {keepInPlace} from "./list.js";
import {paintSoon} from "./paint.js";
import {ask} from "./requests.js";
import {$, number, put, set} from "./text.js";
import {view} from "./view.js";

/** The pause after a count, as a multiple of the time that it took. */
const PAUSE_FACTOR = 10;
/** A count so soon after a change may miss it, because a node reuses the other nodes' answers for a second. */
const SETTLE_MS = 1500;

/**
 * `count` names were found, of perhaps more unless `isExact`. The server must scan for them, so it is asked only after a change,
 * and not before `readAt`.
 */
export const loopback = {count: 0, isExact: true, isOutdated: true, isReading: false, readAt: 0, changedAt: 0};

/** Notes a change. Only one that has a loopback URI adds a name, but any other may replace one. */
export function noteLoopback({uri}) {
  if (loopback.count > 0 || /localhost|@127\.|@\[/i.test(uri)) Object.assign(loopback, {isOutdated: true, changedAt: Date.now()});
}

export async function countLoopback() {
  const began = Date.now();
  if (!loopback.isOutdated || loopback.isReading || began < loopback.readAt) return;
  Object.assign(loopback, {isOutdated: began - loopback.changedAt < SETTLE_MS, isReading: true});
  try {
    const read = (place) => ask("names", {loopback: true, limit: 1, ...place});
    let page = await read({});
    // The server examines a part of a large registry at a time.
    while (page.names.length === 0 && page.next !== null) page = await read({after: page.next});
    Object.assign(loopback, {count: Math.max(page.total, page.names.length), isExact: page.total_is_exact});
  } catch {
    // The banner reports why names cannot be read.
    loopback.isOutdated = true;
  }
  Object.assign(loopback, {isReading: false, readAt: Date.now() + PAUSE_FACTOR * (Date.now() - began)});
  paintSoon();
}

export function showLoopback() {
  const {count, isExact} = loopback;
  const isHidden = count === 0 && !view.loopback;
  if ($("loopback").hidden !== isHidden) keepInPlace(() => { $("loopback").hidden = isHidden; });
  put($("loopback-count"), count === 0 ? "No name from another machine has a loopback address." :
    `▲ ${isExact ? "" : "At least "}${number(count)} ${count === 1 ? "name from another machine has" : "names from other machines have"} a loopback address.`);
  set($("loopback-fix"), "hidden", count === 0);
  put($("loopback-show"), view.loopback ? "Show all names" : count === 1 ? "Show it" : "Show them");
}
