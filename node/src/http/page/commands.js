// Commands to copy.

import {cluster} from "./connection.js";
import {$, HIDDEN, element, say} from "./text.js";

/** Quotes an argument for a POSIX shell. Characters that cannot be seen are written as bytes, in octal. */
function quoted(text) {
  if (/^[\w@%+:,./-]+$/.test(text)) return text;
  if (!HIDDEN.test(text)) return `'${text.replaceAll("'", "'\\''")}'`;
  const octal = (character) =>
    [...new TextEncoder().encode(character)].map((byte) => "\\" + byte.toString(8).padStart(3, "0")).join("");
  return `$'${text.replace(new RegExp(`['\\\\]|${HIDDEN.source}`, "gu"), octal)}'`;
}

/** Returns a command line of nsctl for the node that serves this page. */
export function nsctl(command, ...values) {
  const own = cluster?.members.find((member) => member.id === cluster.answered_by)?.ns_addr;
  const [, host, port] = /^(.+):(\d+)$/.exec(own ?? "") ?? [];
  const words = ["nsctl"];
  if (host && !(isLoopback(host) && port === "9090")) words.push("-n", quoted(host.replace(/^\[|\]$/g, "")));
  if (port && port !== "9090") words.push("-p", port);
  words.push(command);
  if (values.some((value) => value.startsWith("-"))) words.push("--");
  return [...words, ...values.map(quoted)].join(" ");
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
