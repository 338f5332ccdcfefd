// The machines of workload agents and their workloads, as `peat-agent fleet` shows them.

import { call, login } from "./api.js";
import { count, element, fillPart, setText, setTime, timeElement } from "../../../../lib/serve/src/page/elements.js";
import { digestOf, isSignedHeartbeat, isSignedResult } from "./reports.js";

const COLLECTIONS = ["platforms", "deployments", "command_results", "desired"];

/** Seconds that a report may take through the mesh. */
const DELAY = 60;

const MARKS = { ready: "good", drained: "off", degraded: "busy", away: "bad", unverified: "bad" };

const $ = (id) => document.getElementById(id);

/** The documents of `platforms` that agents wrote, each with its `rows`. */
let machines = [];
let isStale = true;
/** The time before which changes cause no reading: a busy node spends little on this page. */
let restUntil = 0;

export function markFleetChanged(collection) {
  isStale ||= collection === undefined || COLLECTIONS.includes(collection);
}

/** The documents of a collection, each with the two parts of its id. */
async function list(collection, query) {
  const request = { collection, query, includeDocuments: true, pageSize: 1000 };
  const documents = [];
  let pageToken;
  do {
    const page = await call("node.v1.Node/List", { ...request, pageToken });
    for (const { docId, jsonData } of page.documents ?? []) {
      // A document that is encrypted with another key is no object.
      const [agent, subject] = docId.split(":");
      if (jsonData?.startsWith("{")) documents.push({ ...JSON.parse(jsonData), agent, subject });
    }
    pageToken = page.nextPageToken;
  } while (pageToken);
  return documents;
}

/** The revision that a document of `desired` asks for, and whether a deployment has written it. */
function assignmentOf(document) {
  try {
    const { revision_id: revision, deleted, deployment } = JSON.parse(document.payload_json ?? JSON.stringify(document));
    return [document.subject, { revision: deleted ? undefined : revision, deployment }];
  } catch {
    return [document.subject, {}];
  }
}

/** A machine with a row for each workload, and one for the newest order if that has failed or waits. */
async function withRows(machine, reports, results, desired) {
  const assignments = new Map(desired.map(assignmentOf));
  const mustSign = machine.sig || machine.reports || [...assignments.values()].some((it) => it.deployment);
  // Null: the agent is of an earlier release, or the browser cannot check it.
  const isSigned = mustSign ? await isSignedHeartbeat(machine) : null;
  const present = new Map(reports.filter(({ actual }) => actual !== "deleted").map((it) => [it.subject, it]));
  const ids = new Set(isSigned ? Object.keys(machine.reports ?? {}) : present.keys());
  const row = async (id) => {
    const report = ids.has(id) ? present.get(id) : undefined;
    const unknown = (state, message) => [id, state, "-", assignments.get(id)?.revision ?? "-", message];
    if (isSigned === false) return unknown("unverified", "the machine has not signed its report");
    if (!ids.has(id)) return unknown("absent", "");
    if (isSigned && (!report || (await digestOf(report)) !== machine.reports[id])) {
      return unknown("outdated", "its present report has not arrived");
    }
    const { actual, reason, version, message, target_revision: target } = report;
    const state = ["rolled_back", "restarting", "unhealthy", "paused"].includes(reason) ? reason : actual;
    return [id, state, version || "-", assignments.get(id)?.revision ?? target ?? "-", reason === "running" ? "" : message];
  };
  const assigned = [...assignments].filter(([, { revision }]) => revision).map(([id]) => id);
  const rows = await Promise.all([...new Set([...ids, ...assigned])].sort().map(row));
  const last = results.reduce((a, b) => (a.generation < b.generation ? b : a), results[0]);
  const state = { FAILED: "order_failed", PENDING: "order_waits" }[last?.state];
  const isNews = state && isSigned !== false && !rows.some((cells) => cells.at(-1) === last.reason);
  if (isNews && (!isSigned || (await isSignedResult(machine, last)))) rows.push(["-", state, "-", "-", last.reason]);
  return { ...machine, isSigned, rows: rows.length ? rows : [["-", "-", "-", "-", ""]] };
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
    // A partial replica may hold only the reports.
    const desired = await byAgent("desired").catch((error) => {
      if (error.code !== "failed_precondition") throw error;
      return new Map();
    });
    const groups = [await byAgent("deployments"), await byAgent("command_results"), desired];
    machines = await Promise.all(agents.map((it) => withRows(it, ...groups.map((group) => group.get(it.agent) ?? []))));
  } catch (error) {
    if (error.code === "unauthenticated") await login(error.token);
    isStale ||= error.code !== "permission_denied";
  }
  restUntil = performance.now() + Math.max(1000, 5 * (performance.now() - began));
  return true;
}

function statusOf({ last_seen: seen, heartbeat_s: heartbeat = 0, drained, runtimes, isSigned }) {
  if (isSigned === false) return "unverified";
  if (Date.now() / 1000 - seen > 2 * heartbeat + DELAY) return "away";
  if (drained) return "drained";
  return Object.values(runtimes ?? {}).every((health) => health === "healthy") ? "ready" : "degraded";
}

export function drawFleet(draw) {
  $("fleet").hidden = machines.length === 0;
  const unchecked = machines.filter(({ isSigned }) => isSigned === null).length;
  const note = unchecked ? `, ${unchecked} without a checked signature` : "";
  setText($("machine-count"), count(machines.length, "machine") + note);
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
