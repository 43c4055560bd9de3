// Painting.

import {applyPending, showRecent} from "./changes.js";
import {serverNow, showSignIn, showTrouble} from "./connection.js";
import {opened, showDetails} from "./details.js";
import {showDown} from "./down.js";
import {showHealth} from "./health.js";
import {showRemoved} from "./history.js";
import {showCount} from "./list.js";
import {showLoopback} from "./loopback.js";
import {showHead, showNodes} from "./nodes.js";
import {$, age, set} from "./text.js";

const PAINT_MS = 250;

let paintTimer = 0;
let paintedAt = 0;

/** Paints soon, however much happens: at most four times a second. */
export function paintSoon() {
  paintTimer ||= setTimeout(() => requestAnimationFrame(paint), Math.max(0, paintedAt + PAINT_MS - performance.now()));
}

function paint() {
  paintTimer = 0;
  paintedAt = performance.now();
  applyPending();
  showHead();
  showDown();
  showTrouble();
  showSignIn();
  showNodes();
  showHealth();
  showLoopback();
  showCount();
  showRemoved();
  showRecent();
  if (opened.isOutdated && !opened.readCount) showDetails(true);
  const now = serverNow();
  for (const time of $("rows").getElementsByTagName("time")) set(time.firstChild, "data", age(now - time.at));
}
