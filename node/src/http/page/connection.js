// The connection to the server, and the banner about it.

import {KINDS, RECENT_MAX, heard, isAfter, pending, recent} from "./changes.js";
import {isLoopback} from "./commands.js";
import {opened} from "./details.js";
import {followHealth} from "./health.js";
import {forgetSought} from "./history.js";
import {cancelRelist, keepInPlace, list, listError, load, loading, relist, rowOf} from "./list.js";
import {countLoopback, loopback} from "./loopback.js";
import {addresses, labelOf} from "./nodes.js";
import {paintSoon} from "./paint.js";
import {ask, readEvents, setToken, token} from "./requests.js";
import {search} from "./search.js";
import {$, clock, element, put, say, set, shown} from "./text.js";
import {view} from "./view.js";

const POLL_MS = 5000;
const RETRY_MS_MAX = 15000;

export let cluster = null;
export let clusterError = null;
/** Difference between the clocks of server and browser in milliseconds. */
let clockOffset = 0;
/** True while the node can show only its own copy. */
export const isCutOff = () => cluster?.health.ready === false;
export const serverNow = () => Date.now() + clockOffset;

/**
 * `last` is the revision that the stream continues from. `lostAt` is the time at which the server stopped to answer, or 0.
 * The stream is opened again not before `streamAt`.
 */
export const link = {
  stream: null, isLive: false, last: null, streamAt: 0, streamFailures: 0,
  lostAt: 0, reason: "", status: 0, failures: 0, timer: 0, nextAt: 0, isAsking: false, paused: false,
};

const backoff = (failures) => Math.min(RETRY_MS_MAX, 1000 * 2 ** Math.min(failures, 10));

/** Asks for the state of the cluster, again and again while the page is visible. It also finds out whether the server is there. */
export async function poll() {
  if (link.isAsking) return;
  clearTimeout(link.timer);
  link.isAsking = true;
  let wait = POLL_MS;
  const wasCutOff = isCutOff();
  try {
    cluster = await ask("cluster").catch((error) => {
      // Whoever may not see the nodes may still see names.
      if (error.status !== 401 && error.status !== 403) throw error;
      clusterError = error;
      return null;
    });
    // A reading under way may be waiting for a majority.
    if (isCutOff() !== wasCutOff && loading) loading.again();
    else if (isCutOff() !== wasCutOff) relist(0);
    answered();
    if (!link.stream && !link.paused) wait = Math.max(100, Math.min(POLL_MS, link.streamAt - Date.now()));
  } catch (error) {
    link.lostAt ||= Date.now();
    link.reason = error.message;
    link.status = error.status;
    closeStream();
    if (link.failures === 0) say(`The server does not answer: ${error.message}`);
    wait = backoff(link.failures++);
  }
  link.isAsking = false;
  link.nextAt = Date.now() + wait;
  if (!document.hidden) link.timer = setTimeout(poll, wait);
  paintSoon();
}

function answered() {
  if (cluster) {
    clusterError = null;
    // Its commands need the address of the node.
    opened.isOutdated ||= $("details").open && !opened.hasCommands;
    clockOffset = Date.parse(cluster.now) - Date.now() || 0;
    for (const member of cluster.members) if (member.ns_addr) addresses.set(member.id, member.ns_addr);
  }
  // Another registry, such as that of a server in memory that was started again, may have lower revisions.
  if (cluster && !link.stream && link.last && isAfter(link.last, cluster.revision)) {
    beginAnew(cluster.revision);
  }
  const wasLost = link.lostAt !== 0;
  link.lostAt = 0;
  link.failures = 0;
  if (wasLost) say("The server answers again");
  opened.isOutdated ||= $("details").open && opened.isUnanswered;
  if (listError && !loading) load(listError.wanted, !list);
  else if (wasLost) relist(0);
  followHealth();
  if (!listError && !link.paused && !isCutOff()) countLoopback();
  openStream();
}

/** Continues from `revision`, which may be of another registry. Those that the page has cannot be compared with it. */
function beginAnew(revision) {
  link.last = revision;
  pending.clear();
  forgetSought();
  for (const row of rowOf.values()) row.entry.revision = "0.0";
  if (list) list.revision = revision;
  opened.isOutdated = loopback.isOutdated = true;
  relist(0);
}

/** Opens the one stream of changes of this page, from the last revision on. The first one begins with some earlier changes. */
export function openStream() {
  if (link.stream || link.paused || link.lostAt || document.hidden || !link.last || Date.now() < link.streamAt) return;
  const stream = link.stream = new AbortController();
  const since = link.last, count = recent.length ? 0 : RECENT_MAX;
  const take = (kind, message) => takeEvent(kind, message, count > 0 && !isAfter(message.lastEventId, since));
  // A stream that breaks is like one that ends: the poll finds the reason.
  readEvents({since, recent: count}, stream.signal, take).catch(() => {}).then(() => {
    if (link.stream !== stream) return;
    closeStream();
    link.streamAt = Date.now() + backoff(link.streamFailures++);
    poll();
  });
}

function takeEvent(kind, message, isEarlier) {
  if (kind === "hello") {
    const {run} = JSON.parse(message.data);
    // Registries that an earlier release has founded use the same revisions.
    if (link.run && link.run !== run) beginAnew(link.last);
    link.run = run;
    link.isLive = true;
    link.streamFailures = 0;
  } else if (kind === "reset") {
    beginAnew(message.lastEventId || JSON.parse(message.data).revision);
    recent.push({note: "Some changes were missed; list read anew", at: serverNow()});
    say("Some changes were missed. The list was read anew.");
  } else if (Object.hasOwn(KINDS, kind)) {
    heard(kind, message, isEarlier);
  }
  paintSoon();
}

export function closeStream() {
  link.stream?.abort();
  link.stream = null;
  link.isLive = false;
}

/** Asks for the token while the server wants one, or denies what a token may allow. */
export function showSignIn() {
  const isDenied = [listError, clusterError].some((error) => error?.status === 401 || error?.status === 403);
  const isWanted = !token.text && (isDenied || token.wasRefused);
  const wasHidden = $("sign-in").hidden;
  set($("sign-in"), "hidden", !isWanted);
  set($("forget"), "hidden", !token.text);
  put($("token-note"), token.wasRefused ? "The server has refused that token." : "A line of the server's --http-token-file.",
    token.wasRefused ? "bad" : "muted");
  if (isWanted && wasHidden && document.activeElement !== $("search")) $("token").focus();
}

export function signIn(event) {
  event.preventDefault();
  setToken($("token").value.trim());
  $("token").value = "";
  link.streamAt = link.streamFailures = 0;
  forgetSought();
  search(view.q, view);
  poll();
}

export function pause(isPaused) {
  link.paused = isPaused;
  $("pause").setAttribute("aria-pressed", String(isPaused));
  $("pause").textContent = isPaused ? "Continue" : "Pause";
  say(isPaused ? "Paused" : "Live again");
  if (isPaused) {
    closeStream();
    cancelRelist();
  } else {
    link.streamAt = 0;
    openStream();
    relist(0);
  }
  paintSoon();
}

/** A hidden page has no stream and asks for nothing. */
export function followVisibility() {
  if (document.hidden) {
    closeStream();
    clearTimeout(link.timer);
    cancelRelist();
  } else {
    link.streamAt = 0;
    poll();
    relist(0);
  }
}

/** Returns what is wrong and why, the worst first, or null. */
function trouble() {
  if (link.lostAt) {
    const what = link.status ? "This server refuses to answer" : "No answer from this server";
    return [`${what} since ${clock(link.lostAt)}:`, `${link.reason}. What is shown is from then.`, true];
  }
  const health = cluster?.health;
  if (health && !health.ready) {
    const silent = cluster.members.filter((member) => member.voter && !member.reachable);
    const advice = silent.length ? ` Start ${silent.map(labelOf).join(" and ")}, or repair the network between them.` : "";
    const effect = cluster.reads === "linearizable" ? "Until then it neither looks up nor registers names." : "Until then it registers no names, and what it looks up may be old.";
    // The first finding is why the node is not ready; the others stand beside the nodes.
    const {kind, text} = health.findings?.[0] ?? {text: health.reason};
    return [kind === "no_majority" ? "This node has no majority:" : "This node is not ready:", `${text.replace("no majority: ", "")}.${advice} ${effect} The names below are its own copy, and may be old.`, false];
  }
  if (clusterError?.status === 401 && !token.text) return ["This server needs a token.", list ? `What is shown is from ${clock(list.readAt)}.` : "", false];
  if (listError) return ["The names cannot be read.", `${listError.message}. What is shown is ${list ? `from ${clock(list.readAt)}` : "not complete"}.`, true];
  return null;
}

/** Addresses of the other nodes. Their pages are probably at the port of this one, unless they share its host. */
function otherNodes() {
  return [...addresses].filter(([id]) => id !== cluster?.answered_by).slice(0, 8).flatMap(([id, place]) => {
    const host = place.replace(/:\d+$/, "");
    const text = [` node ${id} `, shown(place)];
    if (host === location.hostname || isLoopback(host) || !/^[\w.:[\]-]+$/.test(host)) return [...text, ";"];
    const href = `${location.protocol}//${host}${location.port && ":" + location.port}${location.pathname}${location.hash}`;
    return [text[0], element("a", {href}, text[1]), ";"];
  });
}

export function showTrouble() {
  const found = trouble();
  const key = found ? [...found, addresses.size, listError !== null].join() : "";
  if (showTrouble.key !== key) {
    showTrouble.key = key;
    const [what, why, canRetry] = found ?? ["", "", false];
    keepInPlace(() => {
      $("banner").hidden = !found;
      put($("banner-what"), what);
      put($("banner-why"), why);
      $("banner-retry").hidden = !canRetry;
      const others = link.lostAt ? otherNodes() : [];
      $("banner-others").hidden = others.length === 0;
      $("banner-others").replaceChildren("Other name servers of this cluster:", ...others.slice(0, -1));
      document.body.classList.toggle("old", link.lostAt !== 0);
      $("list").classList.toggle("old", listError !== null || isCutOff());
    });
  }
  const seconds = Math.ceil((link.nextAt - Date.now()) / 1000);
  put($("banner-next"), link.isAsking ? "Trying…" : `Next try in ${Math.max(0, seconds)} s.`);
}
