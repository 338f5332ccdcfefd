// The machines of workload agents and their workloads, as `peat-agent fleet` shows them.

import { call, login } from "./api.js";
import { count, element, fillPart, setText, setTime, timeElement } from "./elements.js";

const COLLECTIONS = ["platforms", "deployments", "command_results"];

/** Seconds that a report may take through the mesh. */
const DELAY = 60;

const MARKS = { ready: "good", drained: "off", degraded: "busy", away: "bad" };

const $ = (id) => document.getElementById(id);

/** The documents of `platforms` that agents wrote, each with its `rows`. */
let machines = [];
let isStale = true;
/** The time before which changes cause no reading: a busy node spends little on this page. */
let restUntil = 0;

export function markFleetChanged(collection) {
  isStale ||= collection === undefined || COLLECTIONS.includes(collection);
}

/** The documents of a collection, each with the agent in its id. */
async function list(collection, query) {
  const request = { collection, query, includeDocuments: true, pageSize: 1000 };
  const documents = [];
  let pageToken;
  do {
    const page = await call("node.v1.Node/List", { ...request, pageToken });
    for (const { docId, jsonData } of page.documents ?? []) {
      // A document that is encrypted with another key is no object.
      if (jsonData?.startsWith("{")) documents.push({ ...JSON.parse(jsonData), agent: docId.split(":")[0] });
    }
    pageToken = page.nextPageToken;
  } while (pageToken);
  return documents;
}

/** A row for each workload, and one for the newest order if that has failed or waits. */
function rowsOf(workloads, results) {
  const rows = workloads
    .filter(({ actual }) => actual !== "deleted")
    .map(({ package: id, actual, reason, version, message }) => [
      id,
      ["rolled_back", "restarting", "unhealthy", "paused"].includes(reason) ? reason : actual,
      version || "-",
      reason === "running" ? "" : message,
    ]);
  const last = results.reduce((a, b) => (a.generation < b.generation ? b : a), results[0]);
  const state = { FAILED: "order_failed", PENDING: "order_waits" }[last?.state];
  if (state && !workloads.some(({ message }) => message === last.reason)) rows.push(["-", state, "-", last.reason]);
  return rows.length ? rows : [["-", "-", "-", ""]];
}

/** Reads the reports again if that is due. Returns whether it did. */
export async function refreshFleet() {
  const began = performance.now();
  if (!isStale || began < restUntil || $("overview").hidden) return false;
  isStale = false;
  try {
    const agents = await list("platforms", { in: { path: "/platform_type", values: ['"peat-agent"'] } });
    const byAgent = async (collection) => {
      const groups = new Map(agents.map(({ agent }) => [agent, []]));
      for (const report of agents.length ? await list(collection) : []) groups.get(report.agent)?.push(report);
      return groups;
    };
    const [workloads, results] = [await byAgent("deployments"), await byAgent("command_results")];
    machines = agents.map((it) => ({ ...it, rows: rowsOf(workloads.get(it.agent), results.get(it.agent)) }));
  } catch (error) {
    if (error.code === "unauthenticated") await login(error.token);
    isStale ||= error.code !== "permission_denied";
  }
  restUntil = performance.now() + Math.max(1000, 5 * (performance.now() - began));
  return true;
}

function statusOf({ last_seen: seen, heartbeat_s: heartbeat = 0, drained, runtimes }) {
  if (Date.now() / 1000 - seen > 2 * heartbeat + DELAY) return "away";
  if (drained) return "drained";
  return Object.values(runtimes ?? {}).every((health) => health === "healthy") ? "ready" : "degraded";
}

export function drawFleet(draw) {
  $("fleet").hidden = machines.length === 0;
  setText($("machine-count"), count(machines.length, "machine"));
  const rows = machines.flatMap((machine) => machine.rows.map((cells) => ({ machine, cells })));
  const key = ({ machine, cells }) => JSON.stringify([machine.agent, cells]);
  const cell = (text) => element("td", { title: String(text) }, String(text));
  const create = ({ machine, cells }) => {
    const seen = element("td", {}, timeElement(machine.last_seen * 1000));
    return element("tr", {}, cell(machine.agent), element("td", {}, element("span")), seen, ...cells.map(cell));
  };
  fillPart($("machines"), rows, draw, key, create, (row, { machine }) => {
    const [status, text] = [row.children[1].firstChild, statusOf(machine)];
    status.dataset.state = MARKS[text];
    setText(status, text);
    setTime(row.children[2].firstChild, machine.last_seen * 1000);
  });
}
