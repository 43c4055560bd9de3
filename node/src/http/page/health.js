// The health of names, and the filter by it.

import {cluster, serverNow} from "./connection.js";
import {opened} from "./details.js";
import {down} from "./down.js";
import {list, relist} from "./list.js";
import {$, age, element, moment, number, put, say, set, shown} from "./text.js";
import {view} from "./view.js";

const HEALTHS = {healthy: ["✓ healthy", "good"], unhealthy: ["✕ unhealthy", "bad"], unknown: ["? unknown", "muted"]};

/** The last `name_health` of the cluster. */
let checks = null;

export const areChecksOn = () => checks !== null && checks.check !== "off";
const isChecked = (entry) => entry.health === "healthy" || entry.health === "unhealthy";

function healthWord(entry) {
  const [word, color] = HEALTHS[entry.health] ?? HEALTHS.unknown;
  return element("span", {class: color}, word);
}

export function healthCell(entry) {
  const parts = [healthWord(entry)];
  if (entry.health_since) {
    const time = element("time", {datetime: entry.health_since});
    time.at = Date.parse(entry.health_since);
    time.textContent = age(serverNow() - time.at);
    parts.push(" ", time);
  }
  // A row has room only for the words in which reasons differ.
  const why = entry.health_reason?.replace(/^the (connection |daemon )?(is )?/, "");
  if (why) parts.push(element("span", {class: "why", title: entry.health_reason}, " · ", shown(why)));
  return element("td", {role: "cell", class: "health muted"}, element("div", {}, ...parts));
}

/** Returns the line of the details about health, or none while checks are off. */
export function healthFacts(entry) {
  if (!areChecksOn() && !isChecked(entry)) return [];
  const parts = [healthWord(entry)];
  if (entry.health_since) parts.push(` since ${moment(Date.parse(entry.health_since))}`);
  if (entry.health_reason) parts.push(": ", shown(entry.health_reason, 2000));
  if (entry.health === "unhealthy") {
    parts.push(element("div", {class: "muted"}, "PYROMETA and tag queries leave this name out, unless all matches are unhealthy. PYRONAME still finds it."));
  }
  return [["Health", ...parts]];
}

/** Reads the names again after a transition of health. The stream of changes has no event for it. */
export function followHealth() {
  const old = checks;
  checks = cluster?.name_health ?? null;
  // The first list may be older than the first state of the cluster.
  if (old ? old.changed === checks?.changed && old.check === checks.check : !areChecksOn()) return;
  relist(0);
  down.isOutdated = true;
  opened.isOutdated ||= $("details").open;
  if (old && checks && old.unhealthy_daemons !== checks.unhealthy_daemons) say(`Unhealthy: ${unhealthyDaemons()}`);
}

function unhealthyDaemons() {
  const count = checks.unhealthy_daemons;
  return `${number(count)} ${count === 1 ? "daemon" : "daemons"}`;
}

/** Shows the column and the filter, unless there is nothing to tell. */
export function showHealth() {
  const isShown = areChecksOn() || view.health !== "" || (list?.rows.some(isChecked) ?? false);
  $("list").classList.toggle("checked", isShown);
  set($("filter"), "hidden", !isShown);
  for (const button of $("filter").children) set(button, "ariaPressed", String(button.value === view.health));
  const count = areChecksOn() ? down.count : 0;
  put($("unhealthy-count"), count ? `(${number(count)}${down.isExact ? "" : "+"} ${count === 1 ? "name" : "names"})` : "");
}

/** Explains why a filter by health may have found nothing. */
export function healthHint() {
  return checks?.check === "off" ? "Health checks are off; hearthd --health-check pyro turns them on." : "";
}
