// The details of a name.

import {copyButton, nsctl, python, quoted, reach} from "./commands.js";
import {cluster, isCutOff} from "./connection.js";
import {healthFacts} from "./health.js";
import {historySection, leaseFacts, readHistory, readLease} from "./history.js";
import {rowOf, tagLink} from "./list.js";
import {ask} from "./requests.js";
import {$, UNKNOWN_TIME, element, moment, shown} from "./text.js";
import {view, writeView} from "./view.js";

/**
 * `isOutdated` is true if the open name has changed since its details were read, and `isUnanswered` if the server failed to
 * give a part of them. `readCount` readings are under way.
 */
export const opened = {isOutdated: false, isUnanswered: false, hasCommands: false, readCount: 0};

/** Reads a part of the details. A denial is an answer, and would only be repeated. */
export function askForDetails(path, parameters = []) {
  return ask(path, parameters).catch((error) => {
    opened.isUnanswered ||= error.status === 0 || error.status >= 500;
    throw error;
  });
}

/** Returns an element with a whole text. Only one that may have to scroll takes the focus. */
function whole(tag, text, className = "whole") {
  return element(tag, {class: className, ...(text.length > 300 && {tabindex: "0"})}, shown(text, Infinity));
}

export function commandLine(text) {
  return element("div", {class: "line"}, whole("code", text), copyButton(text, "Copy this command"));
}

/** Returns a text with its copy button. If it needs several lines, the address at its end stays together. */
function lineWithHost(text, label) {
  const [, start = text, place] = /^(.+)(@[^@\s]{1,100})$/s.exec(text) ?? [];
  const body = whole("div", start, "whole mono");
  if (place) body.append(element("span", {class: "together"}, shown(place)));
  return element("div", {class: "line"}, body, copyButton(text, label));
}

/** Opens, updates or closes the details, as the view says. */
export async function showDetails(isUpdate = false) {
  opened.isOutdated = false;
  const dialog = $("details");
  const {name} = view;
  if (name === null) return dialog.close();
  if (!isUpdate && dialog.open && dialog.shows === name) return;
  dialog.shows = name;
  let entry = rowOf.get(name)?.entry ?? null, note;
  if (!dialog.open) fillDetails(name, entry, entry ? "" : "Reading…");
  if (!dialog.open) dialog.showModal();
  opened.readCount++;
  opened.isUnanswered = false;
  const changes = isCutOff() ? null : readHistory(name);
  try {
    // The first name with this prefix is the name itself. A path such as names/.. would lead elsewhere.
    const answer = await askForDetails("names", {prefix: name, limit: 1});
    entry = answer.names.find((found) => found.name === name) ?? null;
    note = entry ? "" : "This name is not registered.";
  } catch (error) {
    note = `The server does not answer: ${error.message}`;
  }
  const [past, lease] = await Promise.all([changes, entry?.lease && !isCutOff() ? readLease(entry.lease) : ""]);
  opened.readCount--;
  if (view.name === name) fillDetails(name, entry, note, past, lease);
}

function fillDetails(name, entry, note, past = null, lease = "") {
  opened.hasCommands = cluster !== null;
  const key = JSON.stringify([name, entry, note, opened.hasCommands, past, lease]);
  const dialog = $("details");
  if (dialog.key === key && dialog.open) return;
  dialog.key = key;
  const close = element("button", {type: "button", class: "close", autofocus: ""}, "Close");
  const focused = [...dialog.querySelectorAll("button")].indexOf(document.activeElement);
  const title = element("h2", {id: "details-name"}, whole("div", name));
  dialog.replaceChildren(element("header", {}, title, copyButton(name, "Copy the name"), close));
  if (note) dialog.append(element("p", {class: "warn"}, shown(note)));
  if (entry) {
    const tags = entry.metadata.length ? entry.metadata.flatMap((tag) => [tagLink(tag), " "]) : ["none"];
    const time = entry.changed_at ? `, ${moment(Date.parse(entry.changed_at))}` : `. ${UNKNOWN_TIME}.`;
    const facts = [
      ["URI", lineWithHost(entry.uri, "Copy the URI")], ...(cluster ? [["Python", lineWithHost(python(name), "Copy this expression")]] : []),
      ...healthFacts(entry), ...leaseFacts(entry, lease), ["Tags", ...tags], ["Changed", "revision ", entry.revision, time], ["Created", "revision ", entry.created],
    ];
    dialog.append(element("dl", {}, ...facts.flatMap(([term, ...text]) => [element("dt", {}, term), element("dd", {}, ...text)])));
  }
  // An update keeps the focus on the same button.
  if (focused >= 0) queueMicrotask(() => (dialog.querySelectorAll("button")[focused] ?? close).focus());
  if (entry && cluster) dialog.append(...commandsFor(name, entry));
  if (past) dialog.append(historySection(past));
}

function commandsFor(name, entry) {
  if ([name, ...entry.metadata].some((text) => text.includes("\0"))) {
    const url = new URL(`api/v1/names/${encodeURIComponent(name)}`, location.href.split("#")[0]);
    return [element("p", {class: "muted"}, "No command line can carry the character NUL. Over HTTP:"), commandLine(`curl -X DELETE ${quoted(url.href)}`)];
  }
  const commands = [nsctl("lookup", name), nsctl("setmeta", name, ...entry.metadata), nsctl("remove", name)];
  return [...commands.map(commandLine), element("p", {class: "muted where"}, reach(false).note)];
}

export function openDetails(name) {
  writeView({name}, "details");
  showDetails();
}

/** After the dialog was closed: Back would open it again, so this goes back. */
export function closedDetails() {
  if (view.name === null) return;
  if (history.state === "details") history.back();
  else writeView({name: null});
  view.name = null;
}
