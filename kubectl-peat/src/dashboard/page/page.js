// Fetches the view from the plugin, or takes it from the file, and shows how old it is.

import { ago, element, setText } from "../../../../lib/serve/src/page/elements.js";
import { matcher } from "./filter.js";
import { drawFindings } from "./findings.js";
import { badge, byId, clock, redraw, refreshAges } from "./parts.js";
import { drawPictures } from "./picture.js";
import { drawMatches, drawTables } from "./tables.js";

const POLL_MILLISECONDS = 1000;
/** Until the first view has arrived. */
const FIRST_POLL_MILLISECONDS = 100;
const REQUEST_MILLISECONDS = 20_000;
/** Older data is stale even if nothing has failed, as after this machine has slept. */
const STALE_MILLISECONDS = 10_000;

const filter = /** @type {HTMLInputElement} */ (byId("filter"));
/** @type {{ view: View, readAt: number } | null} */
const snapshot = JSON.parse(byId("snapshot").textContent);

const latest = {
  view: snapshot?.view ?? null,
  version: 0,
  /** When the view was last known to be current, by the clock of the browser. */
  currentAt: snapshot?.readAt ?? 0,
  /** Why it no longer is. */
  problem: /** @type {string | null} */ (null),
};

function drawView() {
  const { view } = latest;
  document.querySelector("main").hidden = false;
  setText(byId("subject"), view.subject);
  redraw(byId("totals"), view.totals, () => view.totals.map((total) => element("li", {}, badge(total))));
  drawFindings(view);
  byId("no-mesh").hidden = view.meshes.length > 0;
  byId("search").hidden = view.meshes.length === 0;
  drawPictures(view.meshes, choose);
  drawRows();
}

function drawRows() {
  const matches = matcher(filter.value);
  drawTables(latest.view.meshes, matches);
  drawMatches(latest.view.meshes, filter.value.trim() === "" ? null : matches);
}

function applyFilter() {
  drawRows();
  // The entry in the history keeps it through a reload.
  history.replaceState({ filter: filter.value }, "");
}

/** @param {string} text */
function choose(text) {
  filter.value = text;
  applyFilter();
  filter.focus({ preventScroll: true });
  byId("tables").scrollIntoView();
}

/** Shows the age of the data and each doubt about it. Only current data without a doubt may be green. */
function drawAge() {
  const { view, currentAt, problem } = latest;
  const isLive = view !== null && !snapshot && problem === null && Date.now() - currentAt < STALE_MILLISECONDS;
  const doubts = [...(view?.doubts ?? [])];
  if (problem !== null) doubts.unshift(view ? `${problem} The page shows the last known state.` : problem);
  document.body.classList.toggle("doubtful", !isLive || doubts.length > 0);
  document.body.classList.toggle("stale", !isLive && !snapshot);
  redraw(byId("doubts"), doubts, () => doubts.map((doubt) => element("p", {}, doubt)));
  const state = ageBadge(isLive);
  redraw(byId("age"), state, () => [badge(state)]);
  const verdict = isLive || snapshot ? view.totals[0].text : "not live";
  document.title = view ? `${verdict} · Peat` : "Peat";
  refreshAges();
}

/**
 * @param {boolean} isLive
 * @returns {Badge}
 */
function ageBadge(isLive) {
  const { view, currentAt, problem } = latest;
  if (view === null) return { tone: "absent", text: problem === null ? "Reading the cluster…" : "No data" };
  if (snapshot) {
    const time = new Date(currentAt).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "long" });
    return { tone: "absent", text: `Snapshot of ${time}, taken ${ago(currentAt)}. Ages count from then.` };
  }
  const seconds = Math.max(0, Math.round((Date.now() - currentAt) / 1000));
  const old = seconds < 120 ? `${seconds} s old` : `from ${ago(currentAt)}`;
  return isLive ? { tone: "good", text: `Live, data ${old}` } : { tone: "bad", text: `Not live, data ${old}` };
}

/** Asks the plugin once. Returns whether there is a new view. */
async function poll() {
  const askedAt = Date.now();
  const response = await fetch(`/view?known=${latest.version}`, {
    headers: { authorization: `Bearer ${location.hash.slice(1)}` },
    signal: AbortSignal.timeout(REQUEST_MILLISECONDS),
  });
  if (response.status === 401) {
    latest.problem = "This address lacks the right token. Open the whole address that kubectl peat dashboard printed.";
    return false;
  }
  const { contact, version, view } = await response.json();
  latest.currentAt = askedAt - contact.age;
  latest.problem = contact.problem;
  if (view === undefined) return false;
  latest.view = view;
  latest.version = version;
  return true;
}

async function follow() {
  const isNew = await poll().catch(() => {
    latest.problem = "kubectl peat dashboard does not answer. If it has ended, start it again and open its new address.";
    return false;
  });
  // If drawing fails, the polling ends, and the page turns stale instead of showing an old view as live.
  if (isNew) drawView();
  drawAge();
  const isLoading = latest.view === null && latest.problem === null;
  setTimeout(follow, isLoading ? FIRST_POLL_MILLISECONDS : POLL_MILLISECONDS);
}

filter.value = history.state?.filter ?? "";
filter.oninput = applyFilter;
document.onkeydown = (event) => {
  if (event.key !== "/" || event.target === filter || event.ctrlKey || event.metaKey) return;
  event.preventDefault();
  filter.focus();
};
// A browser runs the timers of a hidden tab rarely.
document.onvisibilitychange = drawAge;
setInterval(drawAge, POLL_MILLISECONDS);

if (snapshot) {
  clock.fixedAt = snapshot.readAt;
  drawView();
} else {
  follow();
}
drawAge();
