// Shows a node by calls of its own API, and changes only files.
// Names and documents are always set as text, never as markup.

import { ApiError, call, login, stream } from "./api.js";
import { refreshFiles } from "./files.js";
import { drawFleet, markFleetChanged, refreshFleet } from "./fleet.js";
import { drawRow, keyOf, layout } from "./json.js";
import { chooseCollection, drawTable, markChanged, refreshTable } from "./table.js";
import {
  ago,
  count,
  element,
  fill,
  fillPart,
  number,
  relative,
  setText,
  size,
  timeElement,
} from "../../../../lib/serve/src/page/elements.js";

/** Changes that the overview lists. */
const LATEST = 12;

/** Why writes are not confirmed. */
const UNSENT_REASONS = {
  UNSENT_REASON_IN_TRANSIT: "in transit",
  UNSENT_REASON_OFFLINE: "offline",
  UNSENT_REASON_SYNC_OFF: "sync is off",
  UNSENT_REASON_REFUSED_BY_POLICY: "refused by an access policy, or by the rights of the site",
  UNSENT_REASON_NOT_HELD: "no connected peer holds some of them",
  UNSENT_REASON_PEER_DISK_FULL: "the peer's disk is full",
  UNSENT_REASON_PEER_DISK_FAILED: "the peer's disk fails",
  UNSENT_REASON_CLOCK: "expired by the peer's clock: check both clocks",
  UNSENT_REASON_EARLIER_RELEASE: "the peer cannot take or confirm them: upgrade it, and set --document-format 2 there",
};

const $ = (id) => document.getElementById(id);

// ---- What is known of the node

let node;
let peers = [];
/** The first sync, unsent writes, and peers that only dial and are away. */
let sync = {};
/** Why the state of the node is unknown. */
let problem;
/** Collection → id → when the document was last written. */
let collections = new Map();
/** The latest changes, newest first. */
let latest = [];
/** Whether every stored document is in `collections`. */
let isComplete = false;
/** The document that was read last. */
let shown;

function write(all, { collection, docId, written, changeType }) {
  const isDeleted = changeType === "CHANGE_TYPE_DELETE";
  const ids = all.get(collection) ?? new Map();
  const change = { collection, id: docId, written: Date.parse(written), isDeleted };
  if (isDeleted) ids.delete(docId);
  else ids.set(docId, change.written);
  if (ids.size) all.set(collection, ids);
  else all.delete(collection);
  return change;
}

/** The token of the last change, after which the node continues. */
let lastToken;

/** Follows all documents until the connection breaks: first those that are stored, then every change. */
async function follow(signal) {
  let isLive = Boolean(lastToken);
  // While a lost node is read again, its old state stays visible.
  const all = isLive ? collections : new Map();
  if (!isComplete) collections = all;
  let newest = [];
  for await (const events of stream("node.v1.Node/Watch", { omitDocuments: true, after: lastToken }, signal)) {
    for (const event of events) {
      if (event.token) lastToken = event.token;
      if (event.snapshotComplete) {
        [isLive, isComplete, collections, latest] = [true, true, all, newest];
        markChanged(place().collection);
        markFleetChanged();
        refreshDocument();
        continue;
      }
      const change = write(all, event);
      if (isLive) {
        latest = [change, ...latest.filter((other) => !isSame(other, change))].slice(0, LATEST);
        markChanged(change.collection);
        markFleetChanged(change.collection);
        if (isSame(place(), change)) refreshDocument();
      } else if (newest.length < LATEST || change.written > newest.at(-1).written) {
        newest = [...newest, change].sort((a, b) => b.written - a.written).slice(0, LATEST);
      }
    }
    draw();
  }
}

/** Follows the documents once. Asks for the state as soon as that fails, so that a lost node is reported at once. */
async function followOnce(signal) {
  try {
    await follow(signal);
  } catch (error) {
    if (signal.aborted) return;
    // The store was damaged or replaced. Begin with what is stored now.
    if (error.code === "failed_precondition") lastToken = undefined;
    await (error.code === "unauthenticated" ? login(error.token) : refreshState());
  }
}

async function refreshState() {
  try {
    const status = await call("sidecar.v1.PeatSidecar/GetStatus");
    const isUp = !["NODE_PHASE_INITIALIZING", "NODE_PHASE_SHUTTING_DOWN"].includes(status.phase);
    if (isUp) sync = await call("node.v1.Node/Peers");
    peers = sync.peers ?? [];
    [node, problem] = [status, undefined];
  } catch (error) {
    if (error.code === "unauthenticated") return login(error.token);
    problem = error instanceof ApiError ? error.message : "The node does not answer. This page goes on once it does.";
  }
  return draw();
}

const pause = (time) => new Promise((done) => setTimeout(done, time));

/** Aborted when the reader looks at another tab. */
let visit = new AbortController();

/** Repeats `work` while somebody looks. For all its tabs together, a browser opens only six connections to a node. */
async function repeat(work, time) {
  for (;;) {
    if (document.hidden) {
      await new Promise((seen) => document.addEventListener("visibilitychange", seen, { once: true }));
    }
    await work(visit.signal);
    await pause(time);
  }
}

// ---- The document that is shown

/** The place in the address: `#/COLLECTION/ID`. */
function place() {
  try {
    const [, collection, id] = location.hash.split("/").map(decodeURIComponent);
    return { collection, id };
  } catch {
    return { collection: undefined, id: undefined };
  }
}

const address = (...names) => `#/${names.map(encodeURIComponent).join("/")}`;

const isSame = (a, b) => a.collection === b.collection && a.id === b.id;

let reading;
/** Reads the document of the address again, and once more if it changes meanwhile. */
async function refreshDocument() {
  if (reading) {
    reading.again = true;
    return;
  }
  do {
    reading = {};
    const here = place();
    if (!here.id) break;
    try {
      const reference = { collection: here.collection, docId: here.id };
      const [{ found, jsonData, error }] = (await call("node.v1.Node/Read", { documents: [reference] })).results;
      if (!isSame(place(), here)) reading.again = true;
      const old = shown && isSame(shown, here) ? shown : { rows: [] };
      // A deleted document stays visible.
      const missing = old.json ? "Deleted" : "There is no such document";
      if (!found) shown = { ...old, ...here, problem: error?.message ?? missing };
      else if (jsonData === old.json) shown = { ...old, problem: undefined };
      else shown = { ...here, json: jsonData, bytes: new Blob([jsonData]).size, rows: layout(jsonData, old.rows) };
      draw();
    } catch (error) {
      await (error.code === "unauthenticated" ? login(error.token) : pause(1000));
      reading.again = true;
    }
  } while (reading.again);
  reading = undefined;
}

// ---- Drawing

let frame;

/** Draws once for all changes until the next frame. */
function draw() {
  if (!frame) frame = requestAnimationFrame(drawNow);
}

function drawNow() {
  frame = undefined;
  drawNode();
  const here = place();
  $("overview").hidden = !node || Boolean(here.collection);
  $("browser").hidden = !node || !here.collection;
  if (here.collection) drawCollection(here);
  else drawOverview();
}

/** A mark and a text for the state of the node. */
function describe() {
  if (problem) return ["bad", problem];
  if (!node) return ["busy", "Looking for the node…"];
  if (node.phase === "NODE_PHASE_INITIALIZING") return ["busy", "Starting"];
  if (node.phase === "NODE_PHASE_SHUTTING_DOWN") return ["busy", "Stopping"];
  if (!node.syncActive) return ["busy", "Running, but exchanges no documents with peers"];
  const connected = peers.filter(({ connection }) => connection).length;
  if (connected && sync.hold && !sync.covered) return ["busy", "Running, but no connected peer holds all that it holds"];
  if (sync.firstSync === "FIRST_SYNC_RUNNING") return ["busy", "Running, and getting the documents of the mesh"];
  if (connected && sync.firstSync !== "FIRST_SYNC_DONE") return ["busy", "Running, but all connected peers are new too"];
  if (isBlocked(sync.notAtHub?.reason)) return ["busy", "Running, but writes do not reach the hub"];
  if (connected && isBlocked(sync.unsentReason)) return ["busy", "Running, but no peer confirms some writes"];
  if (connected) return ["good", `Running, connected to ${count(connected, "peer")}`];
  return peers.length ? ["busy", "Running, but not connected to any peer"] : ["good", "Running"];
}

const isBlocked = (reason) => Boolean(reason) && reason !== "UNSENT_REASON_IN_TRANSIT";

/** Describes writes that `peer` has not confirmed. */
function unconfirmed(peer, { documents, oldest, reason, peerLacksMemory = false, overBudget = false, linkBudget = false }) {
  let cause = UNSENT_REASONS[reason];
  if (peerLacksMemory) cause = "the peer lacks the memory";
  if (overBudget) cause = "the site is over its budget at the hub";
  if (linkBudget) cause = "the budget of a metered link is used up";
  const why = cause ? ` (${cause})` : "";
  const written = ago(Date.parse(oldest));
  return `${count(Number(documents), "document")} not confirmed by ${peer} yet, the oldest written ${written}${why}`;
}

/** A node without --node-id has a UUID for a name. */
const isName = (name) => Boolean(name) && !/^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/.test(name);

function drawNode() {
  const [state, text] = describe();
  $("state").dataset.state = state;
  setText($("state"), text);
  document.body.classList.toggle("lost", state === "bad");
  if (!node) return;
  const leftovers = Number(sync.leftoverDocuments ?? 0);
  const waiting = leftovers ? ` Outside of that, waiting for a peer: ${count(leftovers, "document")}.` : "";
  $("part").hidden = !sync.hold;
  setText($("part"), `This node is a partial replica, and shows only: ${sync.hold?.join(", ")}.${waiting}`);
  const name = isName(node.nodeId) ? node.nodeId : `Node ${node.nodeId.slice(0, 8)}`;
  setText($("name"), name);
  document.title = `${name} · Peat`;
  $("endpoint").hidden = false;
  $("endpoint").copied = node.endpointAddr;
  if (!$("endpoint").label) setText($("endpoint"), `ID ${node.endpointAddr.slice(0, 10)}…`);
}

/** A row of a list: a link with a name, and something at its end. */
function linkRow(href, name, end) {
  return element("li", {}, element("a", { href }, element("span", {}, ...name), end));
}

function drawOverview() {
  const peerCard = () => element("li", {}, element("h3", {}, element("code"), element("span")), element("div"));
  const all = [...peers, ...(sync.absentPeers ?? [])];
  fill($("peers"), all, (peer) => peer.endpointId, peerCard, drawPeer);
  $("no-peers").hidden = all.length > 0;
  $("unsent").hidden = !sync.unsentDocuments || all.length === 0;
  if (sync.unsentDocuments) {
    const { unsentDocuments: documents, oldestUnsent: oldest, unsentReason: reason } = sync;
    setText($("unsent"), unconfirmed("any peer", { ...sync, documents, oldest, reason }));
  }
  $("not-at-hub").hidden = !sync.notAtHub?.documents;
  if (sync.notAtHub?.documents) setText($("not-at-hub"), unconfirmed("the hub", sync.notAtHub));

  drawFleet(draw);

  const names = [...collections.keys()].sort();
  const link = (name) => linkRow(address(name), [name], element("span"));
  fillPart($("collections"), names, draw, String, link, (row, name) => {
    setText(row.firstChild.lastChild, number.format(collections.get(name).size));
  });
  const total = names.reduce((sum, name) => sum + collections.get(name).size, 0);
  setText($("total"), total ? count(total, "document") : "");
  $("no-documents").hidden = !isComplete || total > 0;

  const key = ({ collection, id, written, isDeleted }) => JSON.stringify([collection, id, written, isDeleted]);
  fill($("changes"), latest, key, ({ collection, id, written, isDeleted }) => {
    const name = [
      element("span", { className: "of" }, `${collection} / `),
      element("span", { className: isDeleted ? "gone" : "" }, id),
    ];
    const when = element("span", {}, isDeleted ? "deleted " : "", timeElement(written));
    const row = linkRow(address(collection, id), name, when);
    if ($("changes").isDrawn) row.className = "new";
    return row;
  });
  $("changes").isDrawn = isComplete;
  $("latest").hidden = latest.length === 0;
}

function drawPeer(card, peer) {
  const { endpointId, state, connection, backlog, backlogBytes, bytesSpent, addresses, lastFailure, nextDial } = peer;
  const [title, details] = card.children;
  const waiting = Number(backlog ?? 0);
  const underWay = backlogBytes ? `, ${size(Number(backlogBytes))} under way` : "";
  const lines = waiting || underWay ? [`${count(waiting, "document")} waiting to be sent${underWay}`] : [];
  if (peer.hasClone) lines.push("Two nodes have this ID: each copy of a disk needs a key of its own");
  if (peer.hold) lines.push(`Holds ${peer.hold.slice(0, 8).join(", ")}${peer.hold.length > 8 ? ", …" : ""}`);
  if (connection) {
    const { roundTrip, bitsPerSecond, loss, silentFor, connectedSince, bytesSent, bytesReceived } = connection;
    const round = (number) => number.toLocaleString("en", { maximumSignificantDigits: 2 });
    const rate = bitsPerSecond ? `${round(bitsPerSecond / 1000)} kbit/s, ` : "";
    title.dataset.state = silentFor ? "bad" : "good";
    const synced = peer.upToDate ? "up to date" : "syncing";
    setText(title.lastChild, silentFor ? `no answer for ${parseInt(silentFor, 10)} s` : synced);
    lines.unshift(`Round trip ${round(parseFloat(roundTrip ?? 0) * 1000)} ms, ${rate}${round((loss ?? 0) * 100)} % lost`);
    lines.push(`${size(Number(bytesSent ?? 0))} sent, ${size(Number(bytesReceived ?? 0))} received`);
    lines.push(`${connection.remoteAddress}, connected ${ago(Date.parse(connectedSince))}`);
  } else {
    const isBanned = state === "PEER_STATE_BANNED";
    title.dataset.state = isBanned ? "off" : "bad";
    const seen = peer.lastSeen ? `last seen ${ago(Date.parse(peer.lastSeen))}` : "not connected";
    setText(title.lastChild, isBanned ? "disconnected by command" : seen);
    const wait = Math.ceil((Date.parse(nextDial) - Date.now()) / 1000);
    if (lastFailure) lines.push(lastFailure);
    if (state === "PEER_STATE_DIALING") lines.push("Connecting…");
    if (state === "PEER_STATE_WAITING") lines.push(`Next try ${relative.format(Math.max(1, wait), "second")}`);
    if (addresses) lines.push(addresses.join(", "));
  }
  if (bytesSpent) lines.push(`${size(Number(bytesSpent))} spent since the node started`);
  title.firstChild.title = endpointId;
  setText(title.firstChild, isName(peer.name) ? peer.name : `${endpointId.slice(0, 10)}…`);
  setText(details, lines.join("\n"));
}

function drawCollection({ collection, id }) {
  const ids = collections.get(collection) ?? new Map();
  setText($("collection"), collection);
  drawTable(ids, id, (name) => address(collection, name));
  $("browser").classList.toggle("chosen", Boolean(id));
  $("document").hidden = !id;
  $("up").href = address(collection);
  setText($("up"), id ? collection : "");
  if (id) drawDocument({ collection, id }, ids.get(id));
}

function drawDocument(here, written) {
  const read = shown && isSame(shown, here) ? shown : { rows: [], problem: "Reading…" };
  const isEncrypted = read.json && !read.json.startsWith("{");
  const about = [size(read.bytes ?? 0), `written ${ago(written ?? Date.now())}`];
  if (isEncrypted) about.push("encrypted with another key");
  setText($("doc-id"), here.id);
  setText($("doc-state"), read.problem ?? about.join(", "));
  $("document").classList.toggle("deleted", Boolean(read.problem));
  $("copy").hidden = !read.json;
  $("copy").copied = read.json;
  fillPart($("json"), read.rows, draw, keyOf, drawRow);
}

// ---- The reader

let lastPlace;
/** How far the list was scrolled when a document took its place. */
let scrolled;

/** Shows the place in the address, after a click on a link or a step back. */
function go() {
  const [before, here] = [lastPlace ?? {}, place()];
  lastPlace = here;
  const isOtherList = before.collection !== here.collection;
  if (isOtherList) chooseCollection(here.collection);
  $("json").size = undefined;
  if (here.id && !before.id) scrolled = scrollY;
  refreshDocument();
  drawNow();
  // On a phone the document takes the place of the list.
  const isAlone = Boolean(here.id) && $("list").offsetParent === null;
  here.isAlone = isAlone;
  if (isOtherList || isAlone) scrollTo(0, 0);
  else if (!here.id && before.isAlone) scrollTo(0, scrolled);
  if (isAlone) $("doc-id").focus({ preventScroll: true });
  else if (isOtherList && here.collection) $("list").querySelector("h2").focus({ preventScroll: true });
}

/** The arrow keys move through a list. */
function move(event) {
  const step = { ArrowDown: "nextElementSibling", ArrowUp: "previousElementSibling" }[event.key];
  const row = event.target.closest?.(".rows li, #documents tr");
  const isLeavingFilter = event.target === $("filter") && event.key === "ArrowDown";
  const next = isLeavingFilter ? $("documents").firstChild : step && row?.[step];
  if (!next) return;
  event.preventDefault();
  next.querySelector("a").focus();
}

async function copy({ target }) {
  if (!target.matches(".copy")) return;
  // Browsers have no clipboard for pages that come over a network without TLS.
  if (!navigator.clipboard) {
    prompt("Copy this text:", target.copied);
    return;
  }
  await navigator.clipboard.writeText(target.copied);
  target.label ??= target.textContent;
  target.textContent = "Copied";
  clearTimeout(target.timer);
  target.timer = setTimeout(() => {
    target.textContent = target.label;
  }, 1500);
}

for (const command of document.querySelectorAll(".command")) {
  const text = command.firstElementChild;
  // The address that commands call unless they are told another one.
  const isDefault = ["http://127.0.0.1:50051", "http://localhost:50051"].includes(location.origin);
  if (!isDefault) text.append(` --api ${location.origin}`);
  command.append(element("button", { className: "copy", copied: text.textContent }, "Copy"));
}
$("filter").addEventListener("input", draw);
document.addEventListener("visibilitychange", () => {
  if (document.hidden) visit.abort();
  else visit = new AbortController();
});
addEventListener("hashchange", go);
addEventListener("keydown", move);
addEventListener("click", copy);
setInterval(() => {
  for (const time of document.querySelectorAll("time")) setText(time, ago(time.time));
}, 1000);
go();
repeat(refreshState, 1000);
repeat(followOnce, 500);
repeat(async () => (await refreshTable()) && draw(), 100);
repeat(async () => (await refreshFleet()) && draw(), 250);
repeat(refreshFiles, 1000);
