/** The cases that the clients of all languages share, from clients/cases.json. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import * as peat from "peat-mesh";
import { all, atEnd, Node, next, script, waitFor } from "./nodes.js";

const CASES = JSON.parse(readFileSync(`${process.env.PEAT_SOURCE}/clients/cases.json`, "utf8"));
const cases = (name) => CASES[name].filter((each) => !each.except?.includes("typescript"));

const cycle = [];
cycle.push(cycle);
const SPECIAL = {
  "<nan>": Number.NaN,
  "<infinity>": Number.POSITIVE_INFINITY,
  "<undefined>": undefined,
  "<function>": () => {},
  "<set>": new Set([1]),
  "<map>": new Map([["a", 1]]),
  "<opaque>": new (class Secret {})(),
  "<bytes>": Buffer.from([1, 2, 3]),
  "<time>": new Date("2026-05-01T12:00:00.125Z"),
  "<invalid time>": new Date("never"),
  "<invalid text>": "\ud800",
  "<cycle>": cycle,
  "<integer of 65 bits>": 2n ** 64n + 1n,
};

function native(value) {
  if (typeof value === "string" && value.startsWith("<")) {
    assert.ok(value in SPECIAL, value);
    return SPECIAL[value];
  }
  if (Array.isArray(value)) return value.map(native);
  if (!value || typeof value !== "object") return value;
  return Object.fromEntries(Object.entries(value).map(([name, each]) => [name, native(each)]));
}

function query([kind, ...parts]) {
  if (["and", "or", "not"].includes(kind)) return peat[kind](...parts.map(query));
  const [field, values] = [peat.field(parts[0]), native(parts.slice(1))];
  return kind === "in" ? field.in(values) : field[kind](...values);
}

function selection({ prefix, orderBy, descending, limit, query: clause }) {
  return { prefix, orderBy, descending, limit, query: clause && query(clause) };
}

const ids = (documents) => documents.map(({ id }) => id);
const puts = (collection, documents) => Object.entries(documents).map(([id, put]) => ({ collection, id, put }));

async function first(items) {
  for await (const item of items) return item;
}

async function assertRefused(text, call) {
  await assert.rejects(call, ({ code, message }) => {
    assert.ok(code === "INVALID_ARGUMENT" && message.includes(text), `${code}: ${message} lacks ${text}`);
    return true;
  });
}

test("a document that is read and written again is the same", async (t) => {
  const client = (await Node.start(t)).client();
  for (const { json } of cases("texts")) {
    await client.put("t", "a", json);
    await client.put("t", "b", { ...(await client.get("t", "a")).value });
    assert.equal((await client.get("t", "b")).json, json);
  }
});

test("a value is stored or refused", async (t) => {
  const client = (await Node.start(t)).client();
  for (const { value, refused, stored = "12" } of cases("values")) {
    await client.put("t", "a", { depth: 12 });
    const merged = client.merge("t", "a", { depth: native(value) });
    await (refused ? assertRefused(refused, merged) : merged);
    assert.ok((await client.get("t", "a")).json.startsWith(`{"depth":${stored}`), JSON.stringify(value));
  }
});

test("a text is not inflated", async (t) => {
  const client = (await Node.start(t)).client();
  for (const { text: part, bytes } of cases("large texts")) {
    // The integer makes the reader look at each token.
    const value = { text: part.repeat(bytes / Buffer.byteLength(part)), odd: 2n ** 53n + 1n };
    await client.put("t", "a", value);
    assert.deepEqual((await client.get("t", "a")).value, value);
  }
});

test("the options of a write hold or are refused", async (t) => {
  const client = (await Node.start(t)).client();
  for (const { options, code } of cases("writes")) {
    const { ttl: ttlSeconds, ...rest } = options;
    const written = client.put("t", "a", {}, { ttlSeconds, ...rest });
    await (code ? assert.rejects(written, { code }) : written);
    await waitFor("no document", async () => !(await first(client.list("t"))));
  }
});

test("an update is made whole or refused", async (t) => {
  const client = (await Node.start(t)).client();
  await client.setMergeRules("t", CASES.updates.rules);
  for (const { changes, json, code, message } of CASES.updates.cases) {
    await client.put("t", "a", CASES.updates.document);
    const before = (await client.get("t", "a")).json;
    const updated = client.update("t", "a", native(changes));
    await (code ? assert.rejects(updated, { code, message: new RegExp(message) }) : updated);
    assert.equal((await client.get("t", "a")).json, json ?? before);
  }
});

test("an address is refused", async () => {
  for (const api of CASES["refused addresses"]) await assertRefused("is not one of", async () => new peat.Client({ api }));
});

test("a heartbeat is stored or refused", async (t) => {
  const client = (await Node.start(t)).client();
  for (const { labels, state, stored, refused } of cases("heartbeats")) {
    const sent = new peat.Agent(client, "aurora", labels).heartbeat(native(state));
    await (refused ? assertRefused(refused, sent) : sent);
    const { value } = await client.get("platforms", "aurora");
    if (stored) assert.deepEqual(value, { ...stored, last_seen: value.last_seen });
  }
});

test("the fleet leaves out other documents", async (t) => {
  const client = (await Node.start(t)).client();
  await client.writeMany(["platforms", "deployments"].flatMap((name) => puts(name, CASES.fleet[name])));
  const fleet = await client.fleet();
  const packages = fleet.map(({ name, deployments }) => [name, deployments.map((each) => each.package)]);
  assert.deepEqual(Object.fromEntries(packages), CASES.fleet.members);
  assert.ok(fleet.every(({ ageSeconds }) => ageSeconds >= 0));
});

for (const { name, commands, results, sites, ...expected } of cases("commands")) {
  test(name, async (t) => {
    const client = (await Node.start(t)).client();
    await client.writeMany([...puts("commands", commands), ...puts("command_results", results)]);
    const runs = [];
    const print = (size) => "x".repeat(size);
    const crash = (size) => Promise.reject(new Error(print(size)));
    const handlers = { echo: (payload) => void runs.push(payload), return: native, crash, print, last: () => {} };
    for (const site of sites) {
      const end = new AbortController();
      const ended = new peat.Agent(client, "aurora", { site }).commands(handlers, end.signal);
      atEnd(t, () => end.abort());
      await client.waitResult("aurora", await client.sendCommand({ target: "aurora", type: "last" }), 60_000);
      end.abort();
      await ended;
    }
    const states = (await all(client.list("command_results"))).map(({ value }) => [value.command_id, value.state]);
    assert.deepEqual({ runs, states: Object.fromEntries(states.filter(([id]) => id.length === 1)) }, expected);
  });
}

test("list and view select the same", async (t) => {
  const client = (await Node.start(t)).client();
  await client.writeMany(puts("t", CASES.documents));
  for (const each of cases("lists")) {
    assert.deepEqual(ids(await all(client.list("t", selection(each)))), each.ids);
    assert.deepEqual(ids((await first(client.view("t", selection(each)))).documents), each.ids);
  }
  for (const each of cases("refused lists")) {
    for (const method of ["list", "view"])
      await assertRefused("", async () => first(client[method]("t", selection(each))));
  }
});

test("a list is refused if the node ignores its selection", async (t) => {
  const page = { documents: [{ docId: "a", jsonData: "{}" }] };
  const client = new peat.Client({ api: (await script(t, Array(CASES.lists.length + 1).fill(page))).api });
  assert.deepEqual(ids(await all(client.list("t", { limit: 1 }))), ["a"]);
  for (const each of cases("lists")) {
    await assert.rejects(first(client.list("t", selection(each))), { code: "UNIMPLEMENTED" });
  }
});

test("watch and view follow a query", async (t) => {
  const node = await Node.start(t);
  const client = node.client();
  const end = new AbortController();
  atEnd(t, () => end.abort());
  const options = { ...selection(CASES.following), signal: end.signal };
  const { prefix, query, signal } = options;
  const [watch, view] = [
    client.watch(["t"], { prefix, query, signal, connectionEvents: true }),
    client.view("t", options),
  ];
  assert.deepEqual([(await next(watch)).type, (await next(watch)).type], ["connected", "snapshotComplete"]);
  assert.deepEqual(await next(view), { documents: [], isCurrent: true });
  for (const step of CASES.following.steps) {
    if (step.merge) await client.merge("t", ...step.merge);
    else await (step.delete ? client.delete("t", step.delete) : node[step.node]());
    if (step.event) {
      const { type, id = "", isUnmatched } = await next(watch);
      assert.equal(`${isUnmatched ? "unmatched" : type} ${id}`.trim(), step.event);
    }
    if (step.view) {
      const { documents, isCurrent } = await next(view);
      assert.deepEqual([ids(documents), isCurrent], [step.view, step.event !== "lost"]);
    }
  }
});
