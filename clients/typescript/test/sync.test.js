/** New nodes, and nodes that were apart. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { Agent, Client, field, NotFound, Unavailable } from "peat-mesh";
import { all, atEnd, Node, next, script, waitFor } from "./nodes.js";

/** Two nodes that have had their first sync, and their clients. */
async function pair(t) {
  const one = await Node.start(t, "--node-id", "harbour");
  const two = await Node.start(t, "--peer", one.address);
  const [first, second] = [one, two].map((node) => node.client());
  assert.ok((await first.waitFirstSync(60_000)) && (await second.waitFirstSync(60_000)));
  return { one, two, first, second };
}

/** Runs an agent until the end of the test, and returns the list of the payloads that it gets. */
function record(t, client) {
  const [runs, end] = [[], new AbortController()];
  const ended = new Agent(client, "aurora").commands({ count: (payload) => runs.push(payload) }, end.signal);
  atEnd(t, () => ended);
  atEnd(t, () => end.abort());
  return runs;
}

test("a default of a new node loses, and the state shows what is unsent", async (t) => {
  const { one, two, first, second } = await pair(t);
  await first.put("t", "a", { limit: 20 });
  assert.equal(await first.put("t", "a", { limit: 10 }, { asDefault: true }), "");
  await two.kill();
  await one.kill();
  await two.start("empty");
  assert.equal(await second.waitFirstSync(100), false);
  await assert.rejects(second.waitFirstSync(3_600_000, { signal: AbortSignal.timeout(100) }), { name: "TimeoutError" });
  const defaults = [..."aab"].map((id) => ({ collection: "t", id, put: { limit: 10 }, asDefault: true }));
  assert.deepEqual((await second.writeMany(defaults)).map(Boolean), [true, false, true]);
  await waitFor("unsent writes", async () => (await second.syncState()).unsent === 2);
  const { firstSync, unsentAgeSeconds: age, unsentReason, notAtHub, peers } = await second.syncState();
  assert.deepEqual([firstSync, age >= 0 && age < 600, peers[0].isUpToDate], ["WAITING", true, false]);
  assert.deepEqual([unsentReason, notAtHub], ["OFFLINE", undefined]);
  await one.start();
  assert.ok(await second.waitFirstSync(60_000));
  const limits = (await all(second.list("t"))).map(({ value }) => value.limit);
  assert.deepEqual(limits, [20, 10]);
  const peer = await waitFor("the peer", async () => (await second.syncState()).peers.find((each) => each.isUpToDate));
  assert.deepEqual([peer.name, peer.isConnected, Date.now() - peer.lastSeen < 600_000], ["harbour", true, true]);
});

test("a watch on a new node reports only what the mesh lacks as deleted", async (t) => {
  t.mock.method(console, "warn", () => {});
  const { two, first, second } = await pair(t);
  await second.put("t", "kept", {}, { storedBy: 1 });
  await first.sidecar.stopSync();
  await second.put("t", "lost", {});
  const end = new AbortController();
  atEnd(t, () => end.abort());
  const events = second.watch(["t"], { signal: end.signal });
  while ((await next(events)).type !== "snapshotComplete");
  await two.kill();
  await two.start("empty");
  for (const name of ["new", "newer"]) {
    await second.put("t", name, {});
    const { type, id, token } = await next(events);
    assert.deepEqual([type, id, token], ["upserted", name, ""]);
  }
  await first.sidecar.startSync();
  let event;
  do event = await next(events);
  while (event.type !== "deleted");
  assert.equal(event.id, "lost");
  await second.put("t", "last", {});
  event = await next(events);
  assert.deepEqual([event.id, !!event.token], ["last", true]);
});

test("an agent on a new node executes no command again", async (t) => {
  const { two, first, second } = await pair(t);
  await two.kill();
  await first.sidecar.stopSync();
  for (const id of "abc") await first.sendCommand({ target: "*", type: "count", payload: id, id });
  for (const id of "ab") {
    await first.put("command_results", `aurora:${id}`, { agent_id: "aurora", command_id: id, state: "COMPLETED" });
  }
  await two.start("empty");
  const runs = record(t, second);
  await first.sidecar.startSync();
  await first.waitResult("aurora", "c", 60_000);
  assert.deepEqual(runs, ["c"]);
});

test("a repeated claim does not take an earlier result for its own", async (t) => {
  t.mock.method(console, "warn", () => {});
  const client = (await Node.start(t)).client();
  const put = t.mock.method(client, "put");
  put.mock.mockImplementationOnce(async (collection, id) => {
    await client.put(collection, id, { state: "COMPLETED" });
    await client.sendCommand({ target: "*", type: "count", payload: "b", id: "b" });
    throw new Unavailable("UNAVAILABLE", "the answer was lost");
  }, 1);
  await client.sendCommand({ target: "*", type: "count", payload: "a", id: "a" });
  const runs = record(t, client);
  await client.waitResult("aurora", "b", 60_000);
  assert.deepEqual(runs, ["b"]);
});

test("increments and appends add up, and conflicts are read", async (t) => {
  const { one, first, second } = await pair(t);
  await first.setMergeRules("t", { count: "counter" });
  await first.put("t", "a", { count: 10, by: "", note: "" }, { storedBy: 1 });
  await waitFor("the rule", async () => (await second.sidecar.getCollectionConfig({ collection: "t" })).config);
  await first.sidecar.stopSync();
  await first.update("t", "a", { merge: { by: "Ann", note: null }, increment: { count: -2 }, append: { log: "Ann" } });
  await second.writeMany([
    { collection: "t", id: "a", update: { increment: { count: -3n }, append: { log: "Bo" } } },
    { collection: "t", id: "a", merge: { by: "Bo", note: "wet" } },
  ]);
  await first.sidecar.startSync();
  await waitFor("conflicts", async () => (await first.conflicts("t", "a")).length === 2);
  const [by, note] = await first.conflicts("t", "a");
  assert.deepEqual([by.path, by.value, note.path, note.value], ["/by", "Ann", "/note", undefined]);
  assert.deepEqual([by.endpointIdPrefix, Date.now() - by.written < 600_000], [one.address.slice(0, 10), true]);
  const { count, log } = (await first.get("t", "a")).value;
  assert.deepEqual([count, log.sort()], [5, ["Ann", "Bo"]]);
  await assert.rejects(first.conflicts("t", "none"), NotFound);
});

test("merge rules keep the rest of the policy", async (t) => {
  const client = (await Node.start(t)).client();
  await client.sidecar.setCollectionConfig({
    config: { collection: "t", deletionPolicy: "DELETION_POLICY_IMMUTABLE" },
  });
  for (const collection of ["t", "alerts", "other"]) {
    const before = await client.sidecar.getCollectionConfig({ collection });
    await client.setMergeRules(collection, { at: "whole" });
    const { config, effective } = await client.sidecar.getCollectionConfig({ collection });
    assert.deepEqual(effective, before.effective);
    assert.deepEqual(config.mergeRules, [{ path: "/at", kind: "MERGE_RULE_KIND_WHOLE" }]);
  }
  await assert.rejects(client.setMergeRules("t", { at: "sum" }), /at: sum is not one of the rules/);
  await assert.rejects(client.update("t", "a", { increments: { count: 1 } }), /increments is not one of the options/);
});

test("the sync state has the writes that the hub lacks", async (t) => {
  const refused = { documents: "3", oldest: "2020-01-01T00:00:00Z", reason: "UNSENT_REASON_REFUSED_BY_POLICY" };
  const answers = [refused, {}].map((notAtHub) => ({ firstSync: "FIRST_SYNC_DONE", notAtHub }));
  const client = new Client({ api: (await script(t, answers)).api });
  const { documents, ageSeconds, reason } = (await client.syncState()).notAtHub;
  assert.deepEqual([documents, ageSeconds > 3600, reason], [3, true, "REFUSED_BY_POLICY"]);
  assert.deepEqual((await client.syncState()).notAtHub, { documents: 0, ageSeconds: 0, reason: undefined });
});

test("a node of an earlier release is not taken for a newer one", async (t) => {
  const client = new Client({ api: (await script(t, [{}, {}, {}, {}, {}])).api });
  await assert.rejects(client.syncState(), { code: "UNIMPLEMENTED" });
  await assert.rejects(client.setMergeRules("t", { at: "whole" }), { code: "UNIMPLEMENTED" });
  const watch = client.watch(["t"], { query: field("lines.*.part").exists() });
  await assert.rejects(next(watch), { code: "UNIMPLEMENTED" });
});

test("a node that holds less says so", async (t) => {
  const site = await Node.start(t, "--peer", (await Node.start(t)).address);
  const client = site.client();
  assert.ok(await client.waitFirstSync(60_000));
  for (const id of ["aurora:1", "borealis:1"]) await client.put("logs", id, {});
  const [events, view] = [client.watch(["logs"]), client.view("logs")];
  atEnd(t, () => Promise.all([events.return(), view.return()]));
  const nextOther = async () => {
    const event = await next(events);
    return event.type === "upserted" ? nextOther() : event;
  };
  assert.deepEqual([(await nextOther()).partial, (await next(view)).isPartial], [undefined, undefined]);
  const warn = t.mock.method(console, "warn", () => {});
  await site.kill();
  site.flags.push("--hold", "*:aurora");
  await site.start();
  const gone = { type: "deleted", collection: "logs", id: "borealis:1", token: "", partial: true };
  assert.deepEqual([await nextOther(), (await nextOther()).partial], [gone, true]);
  let state;
  while (!state?.isPartial) state = await next(view);
  assert.equal(state.documents.length, 1);
  for (const _ of [1, 2]) assert.equal((await all(client.list("logs"))).length, 1);
  assert.equal(warn.mock.calls.filter((call) => call.arguments[0].includes("is a partial replica")).length, 1);
  await waitFor("a covering peer", async () => (await client.syncState()).isCovered);
  assert.deepEqual((await client.syncState()).hold, ["*:aurora"]);
});

test("a transaction makes all edits or none", async (t) => {
  const client = (await Node.start(t)).client();
  await client.setMergeRules("stock", { count: "counter" });
  await client.put("stock", "oil", { count: 10 }, { ttlSeconds: 600 });
  const take = { collection: "stock", id: "oil", update: { increment: { count: -3 } }, keepTtl: true };
  const order = { collection: "orders", id: "1", merge: { oil: 3 } };
  const failure = { code: "ABORTED", message: /orders\/1: .*does not exist/ };
  await assert.rejects(client.transaction([take, { ...order, ifExists: true }]), failure);
  const [, version] = await client.transaction([take, order]);
  assert.deepEqual((await client.get("stock", "oil")).value, { count: 7 });
  assert.ok((await client.node.read({ documents: [{ collection: "stock", docId: "oil" }] })).results[0].ttlSecs);
  assert.deepEqual(await all(client.unsent({ collection: "orders" })), [{ collection: "orders", id: "1" }]);
  assert.equal(await client.merge("orders", "1", { oil: 3 }, { onlyChanges: true }), version);
  assert.notEqual(await client.merge("orders", "1", { oil: 3 }), version);
});

test("rules are removed only on request", async (t) => {
  const client = (await Node.start(t)).client();
  await client.setMergeRules("t", { a: "set", b: "counter" });
  await client.setMergeRules("t", { a: "set" });
  await client.setMergeRules("t", { c: "whole", a: null });
  const { config } = await client.sidecar.getCollectionConfig({ collection: "t" });
  assert.equal(config.mergeRules.map(({ path }) => path).join(), "/b,/c");
});

test("queries reach into lines, ignore case and add up", async (t) => {
  const client = (await Node.start(t)).client();
  await client.put("t", "1", { ship: "Borea", lines: [{ n: 1 }, { n: 2.5 }] });
  await client.put("t", "2", { ship: "aurora", lines: { x: { n: 2 } } });
  const found = await all(client.list("t", { query: field("lines.*.n").ge(2), orderBy: "ship", ignoreCase: true }));
  assert.equal(found.map(({ id }) => id).join(), "2,1");
  assert.deepEqual(await all(client.list("t", { onlyConflicts: true })), []);
  assert.deepEqual(await client.aggregate("t", { sum: ["lines.*.n"], groupBy: "ship" }), [
    { value: "Borea", count: 1, sums: { "lines.*.n": 3.5 } },
    { value: "aurora", count: 1, sums: { "lines.*.n": 2 } },
  ]);
});
