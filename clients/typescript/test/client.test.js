/** Documents, watches and connections, against real nodes and a scripted one. */

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client, NotFound, PeatError, Unavailable } from "peat-mesh";
import { all, Node, next, script, waitFor } from "./nodes.js";

test("documents are merged, replaced and deleted", async (t) => {
  const client = (await Node.start(t)).client();
  const exact = '"big":9223372036854775807,"odd":9007199254740993';
  await client.put("tasks", "one", `{${exact},"title":"Leak"}`);
  await client.merge("tasks", "one", { title: null, state: "öpen" });
  assert.equal((await client.get("tasks", "one")).json, `{${exact},"state":"öpen"}`);
  await client.put("tasks", "two", {});
  assert.deepEqual((await all(client.list("tasks"))).map(({ id, value }) => [id, value])[1], ["two", {}]);
  await client.delete("tasks", "one");
  await client.delete("tasks", "one");
  await assert.rejects(client.get("tasks", "one"), new NotFound("NOT_FOUND", "there is no document tasks/one"));
});

test("a write happens only under its condition", async (t) => {
  const client = (await Node.start(t)).client();
  const ifVersion = await client.put("tasks", "one", { count: 1 }, { ifAbsent: true });
  assert.equal((await client.get("tasks", "one")).version, ifVersion);
  await client.merge("tasks", "one", { count: 2 }, { ifVersion });
  const refused = { name: "Aborted", code: "ABORTED", message: /^precondition failed/ };
  await assert.rejects(client.put("tasks", "one", {}, { ifAbsent: true }), refused);
  await assert.rejects(client.merge("tasks", "one", {}, { ifVersion }), refused);
  await assert.rejects(client.delete("tasks", "one", { ifVersion }), refused);
  assert.deepEqual((await client.get("tasks", "one")).value, { count: 2 });
});

test("a document expires", async (t) => {
  const client = (await Node.start(t)).client();
  await client.put("tasks", "one", {}, { ttlSeconds: 1 });
  await waitFor("the expiry", async () => (await all(client.list("tasks"))).length === 0);
});

test("a write waits until a peer has stored it", async (t) => {
  const one = await Node.start(t);
  const two = await Node.start(t, "--peer", one.address);
  await one.client().put("tasks", "one", { here: true }, { storedBy: 1 });
  assert.deepEqual((await two.client().get("tasks", "one")).value, { here: true });
  await two.kill();
  // The node answers in the last tenth of this time.
  const late = one.client({ timeoutMs: 15_000 }).merge("tasks", "one", { here: false }, { storedBy: 1 });
  await assert.rejects(late, { code: "DEADLINE_EXCEEDED", message: /^written, but only 0 of 1 peers/ });
});

test("a write waits for a volume", async (t) => {
  const store = await Node.start(t);
  const pod = await Node.start(t, "--peer", store.address, "--ephemeral");
  await pod.client().put("tasks", "one", {}, { volumesOnly: true });
  const late = store.client({ timeoutMs: 15_000 }).put("tasks", "two", {}, { volumesOnly: true });
  await assert.rejects(late, { code: "DEADLINE_EXCEEDED", message: /^written, but only 0 of 1 peers/ });
});

test("a list has more than one page", async (t) => {
  const client = (await Node.start(t)).client();
  // A page has up to 3 MiB.
  const ids = ["a", "b", "c", "d"];
  for (const id of ids) await client.put("tasks", id, { text: "x".repeat(2 ** 20) });
  assert.deepEqual(
    (await all(client.list("tasks"))).map(({ id }) => id),
    ids,
  );
});

test("an encrypted document is an error only when it is read", async (t) => {
  const node = await Node.start(t, "--encryption-key", "KioqKioqKioqKioqKioqKioqKioqKioqKioqKioqKio=");
  await node.client().put("tasks", "one", { secret: true });
  assert.deepEqual((await node.client().get("tasks", "one")).value, { secret: true });
  await node.kill();
  node.flags = [];
  await node.start();
  const document = await node.client().get("tasks", "one");
  assert.throws(() => document.value, /tasks\/one is encrypted/);
});

test("a client works over a Unix socket", async (t) => {
  const { socket } = await Node.start(t);
  const client = new Client({ api: `unix://${socket}` });
  await client.put("tasks", "one", {});
  for await (const event of client.watch(["tasks"])) {
    assert.equal(event.id, "one");
    break;
  }
});

test("TLS authenticates both sides", async (t) => {
  const path = mkdtempSync(join(tmpdir(), "peat-"));
  t.after(() => rmSync(path, { recursive: true }));
  const [ca, caKey, cert, key, tokenFile] = ["ca", "ca-key", "cert", "key", "tokens"].map((name) => join(path, name));
  const request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes".split(" ");
  const leaf = ["-addext", "basicConstraints=critical,CA:FALSE", "-addext", "subjectAltName=DNS:localhost"];
  for (const options of [
    ["-subj", "/CN=ca", "-keyout", caKey, "-out", ca],
    ["-subj", "/CN=node", ...leaf, "-CA", ca, "-CAkey", caKey, "-keyout", key, "-out", cert],
  ]) {
    execFileSync("openssl", [...request, ...options], { stdio: "pipe" });
  }
  writeFileSync(tokenFile, "# mine\none-0123456789abcdef\n");
  const access = ["--api-auth", "all", "--api-token-file", tokenFile, "--api-tls-client-ca", ca];
  const node = await Node.start(t, ...access, "--api-tls-cert", cert, "--api-tls-key", key, "--files", "wanted");
  const api = `https://localhost:${node.port}`;
  for (const options of [{ tokenFile }, { cert, key }]) {
    const client = new Client({ api, ca, ...options });
    await client.put("tasks", "one", {});
    await client.putFile("one", new Blob(["content"]));
    assert.equal(`${await all(client.getFile("one"))}`, "content");
  }
  await assert.rejects(new Client({ api, ca }).get("tasks", "one"), { code: "UNAUTHENTICATED" });
  const stranger = new Client({ api, ca: cert, tokenFile }).get("tasks", "one");
  await assert.rejects(stranger, { code: "UNAUTHENTICATED", message: /certificate/ });
  // The file is read again for each call.
  const client = new Client({ api, ca, tokenFile });
  writeFileSync(tokenFile, "two-0123456789abcdef\n");
  await assert.rejects(client.get("tasks", "one"), { code: "UNAUTHENTICATED" });
});

test("wrong options are refused at once", (t) => {
  const path = mkdtempSync(join(tmpdir(), "peat-"));
  t.after(() => rmSync(path, { recursive: true }));
  const tokenFile = join(path, "tokens");
  writeFileSync(tokenFile, "one-0123456789abcdef");
  for (const api of ["http://10.0.0.1:1", "http://localhost.example:1"]) {
    assert.throws(() => new Client({ api, tokenFile }), /tokenFile: a token is not sent in clear text/);
  }
  writeFileSync(tokenFile, "secret secret");
  const unusable = `tokenFile: ${tokenFile} does not begin with a valid token`;
  assert.throws(() => new Client({ api: "http://[::1]:1", tokenFile }), new PeatError("INVALID_ARGUMENT", unusable));
  assert.throws(() => new Client({ api: "https://localhost:1" }), /ca: needed with https:/);
  assert.throws(() => new Client({ api: "https://localhost:1", ca: "/nowhere" }), /ca: \/nowhere cannot be used/);
});

test("a call waits for a node that starts", async (t) => {
  const node = await Node.start(t);
  const client = node.client();
  await node.kill();
  const written = client.put("tasks", "one", {}, { ifAbsent: true });
  await sleep(500);
  await node.start();
  await written;
  await node.kill();
  const refused = { name: "Unavailable", message: new RegExp(`^no answer from ${node.api}: .*ECONNREFUSED`) };
  await assert.rejects(node.client({ timeoutMs: 300 }).get("tasks", "one"), refused);
});

test("an update and a write with a condition are sent once", async (t) => {
  const { api, requests } = await script(t, [undefined, undefined, undefined, { results: [{}] }]);
  const client = new Client({ api });
  await assert.rejects(client.put("tasks", "one", {}, { ifAbsent: true }), Unavailable);
  await assert.rejects(client.update("tasks", "one", { increment: { count: 1 } }), Unavailable);
  await client.put("tasks", "one", {});
  assert.equal(requests.length, 4);
});

test("elements of a keyed list are edited by their keys", async (t) => {
  const client = (await Node.start(t)).client();
  for (const rules of [{ items: { keyed: "id" } }, { items: { keyed: "part.sku" } }, { n: "counter" }]) {
    await client.setMergeRules("t", rules);
  }
  const { config } = await client.sidecar.getCollectionConfig({ collection: "t" });
  assert.equal(config.mergeRules[0].key, "/part/sku");
  await assert.rejects(client.setMergeRules("t", { items: { key: "sku" } }), /name the field/);
  await client.put("t", "a", { items: [17, "17", 2n ** 63n - 1n].map((sku) => ({ part: { sku } })) });
  await client.mergeElement("t", "a", "items", 17, { n: 1 });
  const edit = (key, change) => ({ collection: "t", id: "a", element: { list: "items", key, ...change } });
  await assert.rejects(client.transaction([edit("17", { remove: true }), edit("tar", { merge: {} })]), /no element/);
  await assert.rejects(client.writeMany([edit("17", { remove: false })]), /one of merge and remove/);
  await assert.rejects(client.removeElement("t", "a", "items", 2 ** 63), /has lost digits/);
  await client.writeMany([edit("17", { merge: { n: 2 } })]);
  await client.removeElement("t", "a", "items", 2n ** 63n - 1n);
  const { json } = await client.get("t", "a");
  assert.equal(json, '{"items":[{"n":1,"part":{"sku":17}},{"n":2,"part":{"sku":"17"}}]}');
});

test("an earlier release gets neither a keyed rule nor an edit of an element", async (t) => {
  const { api, requests } = await script(t, [{ apiRevision: 2 }, { apiRevision: 2 }]);
  const client = new Client({ api });
  const refusal = { code: "UNIMPLEMENTED", message: /no keyed lists/ };
  await assert.rejects(client.setMergeRules("t", { items: { keyed: "sku" } }), refusal);
  await assert.rejects(client.removeElement("t", "a", "items", 17), refusal);
  assert.deepEqual(requests, [{}, {}]);
});

test("a call ends when the node stalls", async (t) => {
  const { api } = await script(t, ["stall"]);
  const stalled = new Client({ api, timeoutMs: 200 }).get("tasks", "one");
  await assert.rejects(stalled, { code: "UNAVAILABLE", message: new RegExp(`^no answer from ${api}: `) });
});

test("a watch survives restarts and a replaced store", async (t) => {
  const node = await Node.start(t);
  const client = node.client();
  await client.put("tasks", "one", { state: "open" });
  const end = new AbortController();
  const events = client.watch(["tasks"], { signal: end.signal });
  assert.deepEqual((await next(events)).value, { state: "open" });
  assert.equal((await next(events)).type, "snapshotComplete");
  await node.kill();
  await node.start();
  await client.merge("tasks", "two", { state: "new" });
  assert.equal((await next(events)).id, "two");
  await node.kill();
  await node.start("other");
  for (const id of ["one", "two"]) {
    assert.deepEqual(await next(events), { type: "deleted", collection: "tasks", id, token: "" });
  }
  await client.put("tasks", "two", { state: "again" });
  assert.deepEqual((await next(events)).value, { state: "again" });
  await client.delete("tasks", "two");
  assert.equal((await next(events)).type, "deleted");
  const last = next(events);
  end.abort();
  assert.equal(await last, undefined);
});

test("a watch continues after a token", async (t) => {
  const client = (await Node.start(t, "--peer", (await Node.start(t)).address)).client();
  assert.ok(await client.waitFirstSync(60_000));
  const first = client.watch(["tasks"]);
  const { token } = await next(first);
  await first.return();
  await client.put("tasks", "one", {});
  const second = client.watch(["tasks"], { after: token });
  assert.equal((await next(second)).id, "one");
  await second.return();
  // A token of another store.
  const third = client.watch([], { after: "AAAA" });
  assert.deepEqual([(await next(third)).id, (await next(third)).type], ["one", "snapshotComplete"]);
  await third.return();
});

test("a watch that breaks within the snapshot begins again", async (t) => {
  const upsert = (docId) => ({
    collection: "tasks",
    docId,
    changeType: "CHANGE_TYPE_UPSERT",
    jsonData: "{}",
    written: "",
  });
  const complete = { snapshotComplete: true, token: "t" };
  const { api, requests } = await script(t, [
    [upsert("one"), upsert("two")],
    [upsert("two"), complete],
  ]);
  const seen = [];
  for await (const { type, id } of new Client({ api }).watch(["tasks"])) {
    seen.push(`${type} ${id}`);
    if (type === "snapshotComplete") break;
  }
  assert.deepEqual(seen, ["upserted one", "upserted two", "upserted two", "deleted one", "snapshotComplete undefined"]);
  assert.ok(requests.every(({ after }) => after === ""));
});

test("a watch logs that it has lost the node, and keeps to its prefix if the node ignores it", async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  const upserts = ["one", "two"].map((docId) => ({ collection: "t", docId, changeType: "CHANGE_TYPE_UPSERT" }));
  const { api } = await script(t, [undefined, undefined, upserts]);
  const events = new Client({ api }).watch(["t"], { prefix: "t" });
  assert.equal((await next(events)).id, "two");
  await events.return();
  assert.equal(warn.mock.callCount(), 1);
  assert.match(warn.mock.calls[0].arguments[0], /no answer from/);
});

test("a watch that has worked ends only if refusals last", async (t) => {
  t.mock.method(console, "warn", () => {});
  // Makes the pauses shorter than any that the client chooses.
  t.mock.method(Math, "random", () => -1);
  const refusal = { error: { code: "unauthenticated" } };
  const { api, requests } = await script(t, [[{ snapshotComplete: true }, refusal], ...Array(6).fill(refusal)]);
  await assert.rejects(all(new Client({ api }).watch(["t"])), { code: "UNAUTHENTICATED" });
  assert.equal(requests.length, 7);
});

test("a watch reports errors that stay", async (t) => {
  const client = (await Node.start(t)).client();
  await assert.rejects(client.watch(["a:b"]).next(), { code: "INVALID_ARGUMENT" });
});
