// The nodes and the headline.

import {nsctl, ownAddress, reach} from "./commands.js";
import {cluster, clusterError, isCutOff, link} from "./connection.js";
import {commandLine} from "./details.js";
import {keepInPlace, list} from "./list.js";
import {paintSoon} from "./paint.js";
import {$, bytes, element, number, put, set} from "./text.js";

/** Nodes that are shown without asking; of more, the learners are hidden. */
const NODES_MAX = 9;

let showsAllNodes = false;
/** The last known address of each node for clients. A node that is gone does not tell its own. */
export const addresses = new Map();

/** Names a node in a sentence, as the server does. */
export function labelOf({id, peer_addr: peer}) {
  return peer ? `node ${id} (${peer.replace(/:\d+$/, "")})` : `node ${id}`;
}

/** A member that catches up is alive, even if its link is too full for an answer. */
const isCatchingUp = (member) => typeof member.received_bytes === "number";
const isUnreachable = (member) => !member.reachable && !isCatchingUp(member);

/** Returns a member's state in the words of `nsctl top`, and its color. */
function stateOf(member) {
  if (isUnreachable(member)) return ["✕ unreachable", "bad"];
  const isReady = member.ready && !isCatchingUp(member);
  const count = member.alarms.length;
  if (count) return [`▲ ${isReady ? "ready" : "not ready"}, ${count} ${count === 1 ? "alarm" : "alarms"}`, "warn"];
  return isReady ? ["✓ ready", "good"] : ["… not ready", "warn"];
}

function roleOf(member) {
  const vote = member.voter ? "voter" : member.promotes_itself ? "learner, becomes a voter" : "learner";
  const role = !member.role || member.role === vote ? vote : `${member.role}, ${vote}`;
  return member.floating?.held ? `${role}, holds ${member.floating.address}` : role;
}

/** Returns what an operator may want to do with a node: a label, and the command. */
function deedFor(member) {
  const id = String(member.id);
  if (cluster.members.length < 2 || !cluster.health.ready) return ["", ""];
  if (isUnreachable(member)) return ["How to remove", nsctl("cluster remove", id)];
  if (!member.reachable) return ["", ""];
  if (!member.voter) return ["How to promote", nsctl("cluster promote", id)];
  if (cluster.health.voters < 2) return ["", ""];
  return member.role === "leader" ? ["How to hand over", nsctl("cluster transfer-leader")] : ["How to make leader", nsctl("cluster transfer-leader", id)];
}

/** Shows the button for the command of a node, and below the node the command, if the button was pressed. */
function showDeed(member, button, row) {
  const [label, command] = deedFor(member);
  // Another deed must not take the place of the one that the user has opened.
  if (button.text !== label) button.ariaExpanded = "false";
  set(put(button, label), "hidden", !label);
  set(row, "hidden", button.ariaExpanded !== "true");
  if (row.hidden || row.command === command) return;
  row.command = command;
  row.lastChild.replaceChildren(commandLine(command), element("p", {class: "muted where"}, reach(true).note));
}

function newNode(id) {
  const cell = (className) => element("td", {role: "cell", class: className});
  const below = (className) => element("tr", {role: "row", class: className}, cell(""), element("td", {role: "cell", colspan: 8}));
  const button = element("button", {type: "button", class: "deed"});
  button.addEventListener("click", () => {
    button.ariaExpanded = String(button.ariaExpanded !== "true");
    paintSoon();
  });
  const cells = ["", "address", "", "", "number", "number", "number", "version", "act"].map(cell);
  cells.at(-1).append(button);
  return element("tbody", {role: "rowgroup", id}, element("tr", {role: "row"}, ...cells), below("note"), below("note"));
}

function showNode(member) {
  const body = $(`node-${member.id}`) ?? newNode(`node-${member.id}`);
  const [what, note, deed] = body.children;
  const cells = what.children;
  const [state, color] = stateOf(member);
  const optional = (value, format) => (value === null || value === undefined ? "" : format(value));
  put(cells[0], String(member.id));
  // A node that does not answer does not tell its port for clients.
  const address = member.ns_addr || addresses.get(member.id) || member.peer_addr.replace(/:\d+$/, "");
  put(cells[1], member.id === cluster.answered_by ? `${address || ownAddress()} (this node)` : address);
  put(cells[2], roleOf(member));
  put(cells[3], state, color);
  put(cells[4], optional(member.last_applied, number));
  put(cells[5], optional(member.reachable ? member.lag : null, number));
  put(cells[6], optional(member.disk_free, bytes));
  put(cells[7], optional(member.version, String));
  showDeed(member, cells[8].firstChild, deed);
  const notes = [...member.alarms];
  if (isUnreachable(member)) {
    const advice = member.voter && cluster.health.ready ? ". Start it again. If it is lost permanently, remove it and add another." : "";
    notes.push((member.error ?? "unknown reason") + advice);
  }
  put(note.lastChild, notes.join(" · "), member.voter || member.reachable ? "warn" : "muted");
  set(note, "hidden", notes.length === 0);
  return body;
}

/** Shows the alarms that stand beside no single node, and opens the table when a problem begins. */
function showAlarms() {
  const {alarms, healthy, findings} = cluster.health;
  const beside = findings.filter(({kind}) => kind === "alarm" || kind === "unreachable").map(({text}) => text);
  const rest = alarms.filter((alarm) => !beside.includes(alarm));
  if (showAlarms.key === [healthy, ...rest].join()) return;
  showAlarms.key = [healthy, ...rest].join();
  keepInPlace(() => {
    $("alarms").replaceChildren(...rest.map((alarm) => put(element("li"), `▲ ${alarm}`)));
    $("nodes").open ||= !healthy || rest.length > 0;
  });
}

export function showNodes() {
  set($("nodes-error"), "hidden", !clusterError);
  put($("nodes-error"), clusterError ? `The server does not show its nodes: ${clusterError.message}` : "");
  if (!cluster) return;
  showAlarms();
  const members = [...cluster.members].sort((one, other) => one.id - other.id);
  const isListed = (member) => showsAllNodes || members.length <= NODES_MAX || member.voter || member.alarms.length > 0;
  const bodies = members.filter(isListed).map(showNode);
  const table = $("nodes").querySelector("table");
  const old = [...table.tBodies];
  if (bodies.length !== old.length || bodies.some((body, index) => body !== old[index])) {
    old.filter((body) => !bodies.includes(body)).forEach((body) => body.remove());
    bodies.forEach((body) => table.append(body));
  }
  const hidden = members.filter((member) => !isListed(member));
  const silent = hidden.filter(isUnreachable).length;
  set($("more-nodes"), "hidden", hidden.length === 0);
  put($("more-nodes"), `Show ${hidden.length} ${hidden.length === 1 ? "learner" : "learners"}${silent ? `, of which ${silent} ${silent === 1 ? "does" : "do"} not answer` : ""}`);
}

export function showAllNodes() {
  showsAllNodes = true;
  paintSoon();
}

/** Says how many voters are ready, and how many more may fail. */
function margin() {
  const {voters, voters_ready: ready, may_fail: spare} = cluster.health;
  const node = voters < cluster.members.length ? "voting node" : "node";
  if (voters === 1) return `single ${node}`;
  const outlook = cluster.health.not_known.length > 0 ? "not yet known how many" : spare || "none";
  if (ready > voters / 2) return `${ready} of ${voters} ${node}s; ${outlook} may fail`;
  const there = cluster.members.filter((member) => member.voter && member.reachable).length;
  return there > voters / 2 ? `${ready} of ${voters} ${node}s ready, too few` : `${there} of ${voters} ${node}s; no majority`;
}

/** Makes the state of the name server the headline while it does not serve. Otherwise the names are the headline. */
function orderHead() {
  const header = $("health").parentElement;
  const isOutage = isCutOff();
  if (header.classList.contains("outage") === isOutage) return;
  header.classList.toggle("outage", isOutage);
  if (isOutage) $("margin").after($("summary"));
  else $("health").before($("summary"));
}

export function showHead() {
  orderHead();
  if (cluster) {
    const {healthy, ready} = cluster.health;
    put($("health"), link.lostAt ? "✕ no answer" : healthy ? "✓ name server healthy" : ready ? "▲ name server needs attention" : "✕ name server not ready",
      link.lostAt ? "bad" : healthy ? "good" : ready ? "warn" : "bad");
    put($("margin"), link.lostAt ? "" : margin());
    put($("seen"), `${cluster.cluster}, as seen by node ${cluster.answered_by}, term ${number(cluster.term)}`);
    const title = `${healthy && !link.lostAt ? "" : "▲ "}${cluster.cluster} · Hearth`;
    if (document.title !== title) document.title = title;
  } else if (clusterError) {
    put($("health"), "");
  }
  put($("live"), link.paused ? "paused" : link.lostAt ? "" : link.isLive ? (cluster?.health.ready === false ? "" : "live") : list ? "connecting…" : "");
}
