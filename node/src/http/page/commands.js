// Commands to copy.

import {cluster} from "./connection.js";
import {$, HIDDEN, element, say} from "./text.js";

/** Quotes an argument for a POSIX shell. Characters that cannot be seen are written as bytes, in octal. */
export function quoted(text) {
  if (/^[\w@%+:,./-]+$/.test(text)) return text;
  if (!HIDDEN.test(text)) return `'${text.replaceAll("'", "'\\''")}'`;
  const octal = (character) =>
    [...new TextEncoder().encode(character)].map((byte) => "\\" + byte.toString(8).padStart(3, "0")).join("");
  return `$'${text.replace(new RegExp(`['\\\\]|${HIDDEN.source}`, "gu"), octal)}'`;
}

/** Returns the address of this node for clients. One that listens on all interfaces has none of its own. */
export function ownAddress() {
  const told = cluster.members.find((member) => member.id === cluster.answered_by)?.ns_addr;
  const port = cluster.nsctl.address.split(":").at(-1);
  return [cluster.nsctl.address, told].find((it) => it && !isEverywhere(it)) ?? `${location.hostname}:${port}`;
}

const isEverywhere = (address) => /^(0\.0\.0\.0|\[::\]|):\d+$/.test(address);

/** Returns the options of nsctl that reach this node, and a note on where they work. `isAdmin` is for changes of the cluster. */
export function reach(isAdmin) {
  const {address, tls_options: tls, cluster_key_file: keyFile, has_hmac_key: hasKey} = cluster.nsctl;
  const own = ownAddress();
  const [, socket] = /^\.\/u:(.*)$/s.exec(own) ?? [];
  let [, host = "", port] = /^\[?(.*?)\]?:(\d+)$/s.exec(own) ?? [];
  const files = [...tls, ...(isAdmin && keyFile ? ["--cluster-key-file", keyFile] : [])];
  // Without any key, only clients at localhost may change the cluster.
  const isKeyless = isAdmin && !keyFile && !hasKey;
  const machine = socket || isLoopback(host) ? `the machine of node ${cluster.answered_by}` : host;
  if (isKeyless && isEverywhere(address)) host = "localhost";
  const notes = [];
  if (files.length) {
    notes.push(`Run on ${machine}, as a user who may read the files. Elsewhere, replace their options with --config and ` +
      "your nsctl.toml, such as admin/nsctl.toml from nsctl cluster init.");
  } else if (isKeyless || socket || (isLoopback(host) && !isLoopback(location.hostname))) {
    notes.push(`Run on ${machine}.`);
  }
  if (hasKey) notes.push("Set PYRO_HMAC_KEY to the server's HMAC key first.");
  return {options: [...(socket ? ["-u", socket] : ["-n", host, "-p", port]), ...files], note: notes.join(" ")};
}

/** Returns a command line of nsctl for the node that serves this page. */
export function nsctl(command, ...values) {
  const {options} = reach(command.startsWith("cluster "));
  const separator = values.some((value) => value.startsWith("-")) ? ["--"] : [];
  return ["nsctl", ...options.map(quoted), command, ...separator, ...values.map(quoted)].join(" ");
}

/** Returns a string literal of Python. Characters that cannot be seen become escapes. */
function pythonString(text) {
  const escaped = (character) => {
    const digits = character.codePointAt(0).toString(16);
    return digits.length > 4 ? "\\U" + digits.padStart(8, "0") : "\\u" + digits.padStart(4, "0");
  };
  return `"${text.replace(/["\\]/g, "\\$&").replace(new RegExp(HIDDEN.source, "gu"), escaped)}"`;
}

/** Returns the expression by which a Python program gets a proxy for a name. */
export function python(name) {
  // No URI can hold such a name.
  if (/^$|[@\s\p{Cc}]/u.test(name)) return `Proxy(ns.lookup(${pythonString(name)}))`;
  // An address would tie the program to one node of a cluster, which Pyro finds by itself at the usual port.
  const address = ownAddress();
  const place = cluster.members.length > 1 && address.endsWith(":9090") ? "" : `@${address}`;
  return `Proxy(${pythonString(`PYRONAME:${name}${place}`)})`;
}

export const isLoopback = (host) => /^(localhost|127\..*|\[?::1\]?)$/.test(host);

export function copyButton(text, label) {
  const button = element("button", {type: "button", class: "copy", "aria-label": label, title: label});
  button.copied = text;
  return button;
}

export async function copy(text, button) {
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    // Only pages from https and from localhost have a clipboard. The selection must lie within an open dialog.
    const area = element("textarea", {class: "unseen"});
    const focused = document.activeElement;
    ($("details").open ? $("details") : document.body).append(area);
    area.value = text;
    area.select();
    document.execCommand("copy");
    area.remove();
    focused?.focus({preventScroll: true});
  }
  say("Copied");
  if (!button) return;
  const note = element("span", {class: "good"}, " copied");
  button.querySelector(".good")?.remove();
  button.append(note);
  setTimeout(() => note.remove(), 1500);
}
