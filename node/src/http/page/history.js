// The lease and the history of a name, for its details and for the search.

import {KINDS, timeOfChange} from "./changes.js";
import {nsctl, reach} from "./commands.js";
import {cluster, isCutOff, link} from "./connection.js";
import {askForDetails, commandLine} from "./details.js";
import {keepInPlace, list, listError, nameLink, rowOf} from "./list.js";
import {paintSoon} from "./paint.js";
import {ask} from "./requests.js";
import {nameIn} from "./search.js";
import {$, element, moment, number, shown} from "./text.js";
import {view} from "./view.js";

const HISTORY_MAX = 20;
/** A reading may scan the node's whole history, so it waits for a pause in the typing, and longer after a failure. */
const TYPING_MS = 600;
const REREAD_MS = 15000;

/** The `name` in the search box and its `last` change, which is read once, at `dueAt`. The stream brings the later ones. */
let sought = {};

export function forgetSought() {
  sought = {};
}

export function noteSought(change) {
  if (change.name === sought.name) sought = {name: change.name, last: {...change, event: change.kind}, dueAt: Infinity};
}

/** A late answer goes to an object that is no longer `sought`. */
async function readSought(own) {
  own.dueAt = Infinity;
  try {
    const {events: [last]} = await ask("history", {name: own.name, count: 1});
    Object.assign(own, {last, error: null});
  } catch (error) {
    // Most words are no names, so a refusal is not worth a message.
    if (error.status === 0 || error.status >= 500) Object.assign(own, {error: error.message, dueAt: performance.now() + REREAD_MS});
  }
  paintSoon();
}

/** If the search is a name that was removed, shows when, and how to bring it back. */
export function showRemoved() {
  const name = nameIn(view.q);
  if (name !== sought.name) sought = {name, dueAt: performance.now() + TYPING_MS};
  const isMissing = name !== "" && (rowOf.get(name)?.isGone ?? true);
  const canRead = list && !listError && !link.lostAt && !isCutOff();
  if (isMissing && canRead && performance.now() >= sought.dueAt) readSought(sought);
  const {last, error} = isMissing ? sought : {};
  const key = JSON.stringify([last, error, cluster !== null]);
  if (showRemoved.key === key) return;
  showRemoved.key = key;
  const parts = error ? [element("p", {}, "Cannot tell whether such a name was removed: ", shown(error))] :
    last?.event === "remove" ? removalNote(last) : [];
  keepInPlace(() => $("removed").replaceChildren(...parts));
}

function removalNote({name, revision, changed_at: time}) {
  const [removal] = revision.split(":");
  const when = element("p", {}, nameLink(name), time ? ` was removed at ${moment(Date.parse(time))}.` : " was removed; this node has no record of the time.");
  if (removal === "0.0") return [when, element("p", {}, "Its history cannot undo that. Import the name from a snapshot, with nsctl import.")];
  return [when, commandLine(cluster ? nsctl("undo", removal) : `nsctl undo ${removal}`), element("p", {class: "muted"},
    "This brings back all names of that removal, except those that had a lease or have been registered since. It shows them and asks first. ",
    "If a script has removed names one by one, use nsctl undo --since instead. ",
    cluster ? reach(false).note : "Add the options that reach this server.")];
}

/** Returns `{events}`, or `{error}`. */
export function readHistory(name) {
  return askForDetails("history", {name, count: HISTORY_MAX}).then(({events}) => ({events}), (error) => ({error: error.message}));
}

export function historySection({events, error}) {
  const lines = (events ?? []).map(({event, uri, metadata, revision, changed_at}) => {
    const tags = metadata.length ? [" ", element("span", {class: "muted"}, shown(metadata.map((tag) => "#" + tag).join(" ")))] : [];
    return element("li", {title: `revision ${revision}`}, element("span", {class: "what"}, KINDS[event] ?? ""),
      element("span", {class: "to"}, element("span", {class: "mono"}, shown(uri)), ...tags), timeOfChange(Date.parse(changed_at)));
  });
  const note = error ? `The history cannot be read: ${error}` :
    lines.length === 0 ? "This node keeps no change of this name." :
    lines.length === HISTORY_MAX ? `These are the last ${HISTORY_MAX} changes; nsctl history shows more.` : "";
  return element("section", {id: "history"}, element("h3", {}, "History"), element("ol", {}, ...lines),
    ...(note ? [element("p", {class: "muted where"}, shown(note))] : []));
}

/** Returns a sentence about a lease. It has no time left, which each renewal would outdate. */
export async function readLease(id) {
  try {
    const {seconds, client, name_count: count} = await askForDetails(`leases/${id}`);
    const others = count > 1 ? `, with ${number(count - 1)} more,` : "";
    return `The name is removed${others} if the lease is not renewed for ${number(seconds)} s. Granted to ${client}.`;
  } catch (error) {
    return `The lease cannot be read: ${error.message}`;
  }
}

export function leaseFacts(entry, sentence = "") {
  if (!entry.lease) return [];
  return [["Lease", element("span", {class: "mono"}, shown(entry.lease)), element("div", {class: "muted"}, ...(sentence ? [shown(sentence), " "] : []),
    "setmeta keeps the lease. Registering the name without the lease detaches it, and it then no longer expires.")]];
}
