// Keys and clicks, and the start of the page.

import {copy} from "./commands.js";
import {followVisibility, link, pause, poll, signIn} from "./connection.js";
import {closedDetails, openDetails, showDetails} from "./details.js";
import {current, focusRow, scrolled, setCurrent} from "./list.js";
import {showAllNodes} from "./nodes.js";
import {paintSoon} from "./paint.js";
import {setToken, token, withStorage} from "./requests.js";
import {search, tagSearch} from "./search.js";
import {$, moment} from "./text.js";
import {BEGINNING, followView, view, writeView} from "./view.js";

let typedAt = 0;
let searchTimer = 0;

/** Begins a search. One that is typed without a pause is one step of Back. */
function changeSearch(text, waitMs = 0) {
  $("search").value = text;
  if (text === view.q) return;
  const isStep = Date.now() - typedAt > 2000 || waitMs === 0;
  typedAt = Date.now();
  writeView({q: text, name: null, ...BEGINNING, at: 0}, isStep ? "search" : undefined);
  clearTimeout(searchTimer);
  searchTimer = setTimeout(() => search(text), waitMs);
}

function changeFilter(filter) {
  writeView({...filter, ...BEGINNING, at: 0}, "search");
  clearTimeout(searchTimer);
  search(view.q);
  paintSoon();
}

/** Returns true for a click on what lies around the open dialog. */
function isBesideDetails({target, clientX, clientY}) {
  if (target !== $("details")) return false;
  const {left, right, top, bottom} = target.getBoundingClientRect();
  return clientX < left || clientX > right || clientY < top || clientY > bottom;
}

function clicked(event) {
  const link_ = event.target.closest("a");
  const button = event.target.closest("button");
  if (button?.copied !== undefined) return copy(button.copied, button);
  if (button?.classList.contains("close") || isBesideDetails(event)) return $("details").close();
  // With a modifier, a link opens in another tab.
  if (!link_ || event.ctrlKey || event.metaKey || event.shiftKey) return;
  if (link_.opens !== undefined) {
    event.preventDefault();
    openDetails(link_.opens);
  } else if (link_.tag !== undefined) {
    event.preventDefault();
    const text = tagSearch(link_.tag);
    const words = view.q.trim();
    changeSearch(` ${words} `.includes(` ${text} `) ? words : `${words} ${text}`.trim());
    $("details").close();
  }
}

const KEYS = {
  "/": () => $("search").select(),
  Escape: () => changeSearch(""),
  ArrowDown: () => focusRow(isInRows() ? current.index + 1 : current.index),
  ArrowUp: () => (current.index === 0 && isInRows() ? $("search").select() : focusRow(current.index - 1)),
  c: () => {
    const row = $("rows").children[current.index];
    if (row) copy(row.entry.uri, row.querySelector(".copy"));
  },
  " ": () => pause(!link.paused),
};
const isInRows = () => $("rows").contains(document.activeElement);

function pressed(event) {
  if (event.ctrlKey || event.metaKey || event.altKey || event.isComposing || event.target === $("token")) return;
  const inSearch = event.target === $("search");
  if ($("details").open) {
    const button = $("details").querySelector("dd .copy");
    if (event.key === "c" && button) copy(button.copied, button);
    return;
  }
  if (inSearch && event.key === "Enter") return focusRow(0);
  if (inSearch && event.key !== "Escape" && event.key !== "ArrowDown") return;
  if (event.key === " " && event.target.closest("button, summary")) return;
  const action = KEYS[event.key];
  if (!action) return;
  event.preventDefault();
  action();
}

/** The sticky parts lie below each other. */
const measured = new ResizeObserver(() => {
  document.documentElement.style.setProperty("--banner", `${$("banner").offsetHeight}px`);
  document.documentElement.style.setProperty("--search", `${$("search-bar").offsetHeight}px`);
});

$("search").addEventListener("input", () => changeSearch($("search").value, 120));
$("rows").addEventListener("focusin", (event) => setCurrent([...$("rows").children].indexOf(event.target.closest("tr"))));
// The first rows do not wait for a format of dates.
$("rows").addEventListener("pointerover", ({target}) => { if (target.matches("time")) target.title ||= moment(target.at); });
$("first").addEventListener("click", () => {
  writeView({...BEGINNING, at: 0});
  search(view.q);
});
for (const button of $("filter").children) {
  button.addEventListener("click", () => { if (button.value !== view.health) changeFilter({health: button.value}); });
}
$("loopback-show").addEventListener("click", () => changeFilter({loopback: view.loopback ? "" : "true"}));
$("down-all").addEventListener("click", () => changeFilter({health: "unhealthy"}));
$("pause").addEventListener("click", () => pause(!link.paused));
$("sign-in").addEventListener("submit", signIn);
// The reload also forgets what the token has shown.
$("forget").addEventListener("click", () => {
  setToken("");
  location.reload();
});
$("retry").addEventListener("click", () => poll());
$("more-nodes").addEventListener("click", showAllNodes);
$("details").addEventListener("close", closedDetails);
document.addEventListener("click", clicked);
document.addEventListener("keydown", pressed);
document.addEventListener("visibilitychange", followVisibility);
addEventListener("scroll", scrolled, {passive: true});
addEventListener("hashchange", followView);
measured.observe($("banner"));
measured.observe($("search-bar"));
const isWide = matchMedia("(min-width: 1200px)");
const openWhenWide = () => { $("changes").open = isWide.matches; };
isWide.addEventListener("change", openWhenWide);
openWhenWide();

token.text = withStorage((storage) => storage.getItem(token.key)) ?? "";
$("search").value = view.q;
search(view.q, view);
poll();
if (view.name !== null) showDetails();
setInterval(() => { if (!document.hidden) paintSoon(); }, 1000);
