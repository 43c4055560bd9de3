// Requests to the API, and the token.

import {closeStream, isCutOff} from "./connection.js";

const ANSWER_MS_MAX = 20000;

/** The bearer token. It stays in this tab until that is closed, and leaves it only in the header Authorization. */
export const token = {text: "", wasRefused: false, key: `hearth token ${location.pathname}`};

/** Calls `use` with the storage of this tab. Where the browser forbids that, a reload forgets the token. */
export function withStorage(use) {
  try {
    return use(sessionStorage);
  } catch {
    return null;
  }
}

export function setToken(text, wasRefused = false) {
  Object.assign(token, {text, wasRefused});
  withStorage((storage) => text ? storage.setItem(token.key, text) : storage.removeItem(token.key));
  closeStream();
}

/** Sends a request to the API. A token that the server refuses is not sent again. */
async function request(path, parameters, signal) {
  const items = new URLSearchParams(parameters);
  if (path === "names" && isCutOff()) items.set("stale", true);
  const query = items.toString();
  const sent = token.text;
  // A header consists of bytes, and the server reads its file as UTF-8.
  const headers = sent ? {Authorization: `Bearer ${String.fromCharCode(...new TextEncoder().encode(sent))}`} : {};
  const response = await fetch(`api/v1/${path}${query && "?" + query}`, {headers, signal});
  if (response.status === 401 && sent && sent === token.text) setToken("", true);
  return response;
}

/** Reads from the API. Fails with an error whose `status` is that of the answer, or 0 if there was none. */
export async function ask(path, parameters = [], signal = null) {
  const signals = [AbortSignal.timeout(ANSWER_MS_MAX), ...(signal ? [signal] : [])];
  let response;
  try {
    response = await request(path, parameters, AbortSignal.any(signals));
    if (response.ok) return await response.json();
  } catch (error) {
    if (signal?.aborted) throw error;
    const reason = error.name === "TimeoutError" ? `no answer within ${ANSWER_MS_MAX / 1000} s` : "the connection failed";
    throw Object.assign(new Error(reason), {status: 0});
  }
  const problem = await response.json().catch(() => ({}));
  const reason = problem.detail || problem.title || response.statusText || `HTTP status ${response.status}`;
  throw Object.assign(new Error(reason), {status: response.status});
}

/** Calls `take` with each event of the stream of changes, until that ends. `EventSource` cannot send a token. */
export async function readEvents(parameters, signal, take) {
  const response = await request("events", parameters, signal);
  if (!response.ok) return;
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let part = await reader.read(); !part.done && !signal.aborted; part = await reader.read()) {
    const events = (rest + part.value).split("\n\n");
    rest = events.pop();
    for (const event of events) {
      // Not by a pattern: for those, characters that a name may have end a line.
      const lines = event.split("\n");
      const field = (start) => lines.find((line) => line.startsWith(start))?.slice(start.length);
      if (field("data: ")) take(field("event: "), {data: field("data: "), lastEventId: field("id: ")});
    }
  }
}
