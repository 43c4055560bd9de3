// The nodes and the headline.

import {nsctl} from "./commands.js";
import {cluster, clusterError, link} from "./connection.js";
import {list} from "./list.js";
import {paintSoon} from "./paint.js";
import {$, bytes, element, number, put, set} from "./text.js";

/** Nodes that are shown without asking; of more, the learners are hidden. */
const NODES_MAX = 9;

let showsAllNodes = false;
/** The last known address of each node for clients. A node that is gone does not tell its own. */
export const addresses = new Map();

function stateOf(member) {
  if (!member.reachable) return ["✕ no answer", "bad"];
  if (member.alarms.length) return ["▲ alarm", "warn"];
  return member.ready ? ["✓ ready", "good"] : ["… not ready", "warn"];
}

function roleOf(member) {
  const vote = member.voter ? "voter" : member.promotes_itself ? "learner, becomes a voter" : "learner";
  return !member.role || member.role === vote ? vote : `${member.role}, ${vote}`;
}

/** Returns what an operator may want to do with a node, as a command. */
function commandFor(member) {
  if (cluster.members.length < 2 || !cluster.health.ready) return "";
  if (!member.reachable) return nsctl("cluster remove", String(member.id));
  if (!member.voter) return nsctl("cluster promote", String(member.id));
  return member.role === "leader" ? nsctl("cluster transfer-leader") : nsctl("cluster transfer-leader", String(member.id));
}

function showNode(member) {
  const id = `node-${member.id}`;
  let body = $(id);
  if (!body) {
    const cell = (className, label) => element("td", {role: "cell", class: className, ...(label && {"data-label": label})});
    const command = element("button", {type: "button", class: "command", title: "Copy this command"});
    body = element("tbody", {role: "rowgroup", id},
      element("tr", {role: "row"}, cell("", "Node"), cell("address"), cell(""), cell(""), cell("number", "applied"), cell("number", "lag"),
        cell("number", "free"), cell("", "version"), cell("act")),
      element("tr", {role: "row", class: "note"}, element("td", {role: "cell"}), element("td", {role: "cell", colspan: 8})));
    body.querySelector(".act").append(command);
  }
  const [what, note] = body.children;
  const cells = what.children;
  const [state, color] = stateOf(member);
  const optional = (value, format) => (value === null || value === undefined ? "" : format(value));
  put(cells[0], String(member.id));
  const address = member.ns_addr || addresses.get(member.id) || member.peer_addr;
  // A node alone has no address for other nodes.
  put(cells[1], [address, member.id === cluster.answered_by && (address ? "(this node)" : "this node")].filter(Boolean).join(" "));
  put(cells[2], roleOf(member));
  put(cells[3], state, color);
  put(cells[4], optional(member.last_applied, number));
  put(cells[5], optional(member.lag, number));
  put(cells[6], optional(member.disk_free, bytes));
  put(cells[7], optional(member.version, String));
  const command = commandFor(member);
  put(cells[8].firstChild, command);
  cells[8].firstChild.copied = command;
  const notes = [...member.alarms];
  if (!member.reachable) {
    const advice = member.voter && cluster.health.ready ? ". Start it again. If it is lost for good, remove it and add another." : "";
    notes.push((member.error ?? "unknown reason") + advice);
  }
  put(note.lastChild, notes.join(" · "), member.voter || member.reachable ? "warn" : "muted");
  set(note, "hidden", notes.length === 0);
  return body;
}

export function showNodes() {
  set($("nodes-error"), "hidden", !clusterError);
  put($("nodes-error"), clusterError ? `The server does not show its nodes: ${clusterError.message}` : "");
  if (!cluster) return;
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
  const silent = hidden.filter((member) => !member.reachable).length;
  set($("more-nodes"), "hidden", hidden.length === 0);
  put($("more-nodes"), `Show ${hidden.length} learners${silent ? `, of which ${silent} do not answer` : ""}`);
}

export function showAllNodes() {
  showsAllNodes = true;
  paintSoon();
}

export function showHead() {
  const revision = link.last ?? cluster?.revision;
  if (cluster) {
    const {healthy, ready} = cluster.health;
    put($("health"), link.lostAt ? "✕ no answer" : healthy ? "✓ healthy" : ready ? "▲ needs attention" : "✕ not ready",
      link.lostAt ? "bad" : healthy ? "good" : ready ? "warn" : "bad");
    put($("seen"), `${cluster.cluster}, as seen by node ${cluster.answered_by}` +
      (revision ? `, revision ${number(Number(revision.split(".")[0]))}` : "") + `, term ${number(cluster.term)}`);
    const title = `${healthy && !link.lostAt ? "" : "▲ "}${cluster.cluster} · Hearth`;
    if (document.title !== title) document.title = title;
  } else if (clusterError) {
    put($("health"), "");
  }
  put($("live"), link.paused ? "paused" : link.lostAt ? "" : link.isLive ? (cluster?.health.ready === false ? "" : "live") : list ? "connecting…" : "");
}
