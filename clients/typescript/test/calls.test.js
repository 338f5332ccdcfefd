/** Batches, cancellation, and the calls of the protos. */

import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { Aborted, Client } from "peat-mesh";
import { all, Node, next, script, waitFor } from "./nodes.js";

test("batches have any size", async (t) => {
  const client = (await Node.start(t)).client();
  const ids = Array.from({ length: 2500 }, (_, number) => `${number}`);
  const versions = await client.writeMany(ids.map((id) => ({ collection: "t", id, put: { id } })));
  assert.deepEqual(
    (await client.getMany("t", [...ids, "none"])).map((each) => each && each.value.id + each.version),
    [...ids.map((id, index) => id + versions[index]), undefined],
  );
  assert.equal((await all(client.list("t", { limit: 1001 }))).length, 1001);
  await client.setIndexes("t", ["id", ["at.lat", "id"]]);
  const { config } = await client.sidecar.getCollectionConfig({ collection: "t" });
  assert.deepEqual(config.indexes, [{ paths: ["/id"] }, { paths: ["/at/lat", "/id"] }]);
  assert.deepEqual(
    (await all(client.list("t", { orderBy: "id" }))).map(({ id }) => id),
    ids.toSorted(),
  );
  // More than a request or an answer can have.
  await client.writeMany([..."abcd"].map((id) => ({ collection: "t", id, put: { text: "x".repeat(2 ** 20) } })));
  assert.equal((await client.getMany("t", [..."abcd"])).map(({ id }) => id).join(""), "abcd");
});

test("a batch reports each edit that failed", async (t) => {
  const client = (await Node.start(t)).client();
  const write = (...edits) => client.writeMany(edits.map(([id, edit]) => ({ collection: "t", id, ...edit })));
  const [absent, remove] = [{ put: {}, ifAbsent: true }, { delete: true }];
  const error = await write(["a", { merge: {} }], ["a", absent], ["b", absent], ["a", remove]).catch((error) => error);
  assert.match(`${error.code} ${error}`, /^ABORTED BatchError: 1 of 4 edits failed, first t\/a: /);
  assert.deepEqual(
    error.results.map((result) => result.constructor),
    [String, Aborted, String, String],
  );
  await assert.rejects(write(["c", absent], ["d", { put: { x: Number.NaN } }]), /t\/d: \/x: JSON cannot represent NaN/);
  for (const edit of [{}, { delete: false }, { put: {}, merge: {} }]) {
    await assert.rejects(write(["b", edit]), /has one of put, merge, update, element and delete/);
  }
  assert.equal((await all(client.list("t"))).map(({ id }) => id).join(), "b");
});

test("a misspelt option is refused", async () => {
  const client = new Client({ api: "unix:///unused" });
  for (const call of [
    client.put("t", "a", {}, { ifNotExists: true }),
    client.writeMany([{ collection: "t", id: "a", put: {}, ttl: 1 }]),
    client.sendCommand({ target: "*", type: "restart", ttl: 1 }),
    next(client.list("t", { where: {} })),
    next(client.watch(["t"], { where: {} })),
  ].map((call) => assert.rejects(call, /(ifNotExists|ttl|where) is not one of the options/))) {
    await call;
  }
});

test("every call of the protos has a method", () => {
  const client = new Client({ api: "unix:///unused" });
  for (const name of ["node", "sidecar"]) {
    const proto = readFileSync(`${process.env.PEAT_SOURCE}/proto/peat/${name}/v1/${name}.proto`, "utf8");
    const calls = [...proto.matchAll(/^ *rpc (\w)(\w+)/gm)].map(([, first, rest]) => first.toLowerCase() + rest);
    assert.deepEqual(Object.getOwnPropertyNames(Object.getPrototypeOf(client[name])), ["constructor", ...calls]);
  }
});

test("calls and streams of both services work", async (t) => {
  const { node, sidecar } = (await Node.start(t)).client();
  await sidecar.putDocument({ collection: "t", docId: "a", jsonData: "{}" });
  assert.equal((await node.digest({ collection: "t" })).documentCount, "1");
  const changes = sidecar.subscribe();
  assert.equal((await next(changes)).docId, "a");
  await changes.return();
  assert.ok((await all(node.backup())).length > 0);
  await assert.rejects(next(sidecar.subscribeAttachmentBundle()), { code: "UNIMPLEMENTED" });
});

test("a signal cancels each kind of call, and closes its connection", async (t) => {
  for (const begin of [
    (client, options) => client.get("t", "a", options),
    (client, options) => client.put("t", "a", {}, options),
    (client, options) => client.waitResult("aurora", "a", 600_000, options),
    (client, options) => next(client.list("t", options)),
    (client, options) => next(client.sidecar.subscribe({}, options)),
  ]) {
    const { api, requests, sockets } = await script(t, ["stall"]);
    const end = new AbortController();
    const call = begin(new Client({ api, timeoutMs: 600_000 }), { signal: end.signal });
    await waitFor("the request", () => requests.length);
    end.abort(new Error("enough"));
    await assert.rejects(call, /enough/);
    await waitFor("the end of the connection", () => sockets[0].closed);
  }
});

test("calls share one listener of their signal, and remove it", async (t) => {
  const { signal } = new AbortController();
  const client = (await Node.start(t)).client();
  const writes = [..."abc"].map((id) => client.put("t", id, {}, { signal }));
  assert.equal(getEventListeners(signal, "abort").length, 1);
  await Promise.all(writes);
  for await (const _ of client.view("t", { signal })) break;
  assert.deepEqual(getEventListeners(signal, "abort"), []);
});
