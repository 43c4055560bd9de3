// The lease and the history of a name, for its details.

import {KINDS, timeOfChange} from "./changes.js";
import {askForDetails} from "./details.js";
import {element, number, shown} from "./text.js";

const HISTORY_MAX = 20;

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
