/** Files, against real nodes. */

import assert from "node:assert/strict";
import { createHash, randomBytes } from "node:crypto";
import { createReadStream, writeFileSync } from "node:fs";
import { join } from "node:path";
import { buffer, text } from "node:stream/consumers";
import { test } from "node:test";
import { Aborted, Client, NotFound } from "peat-mesh";
import { all, Node, next, waitFor } from "./nodes.js";

const WANTED = ["--files", "wanted"];

test("a file is fetched from another node", async (t) => {
  const one = await Node.start(t, ...WANTED);
  const two = await Node.start(t, ...WANTED, "--peer", one.address);
  const [client, size] = [new Client({ api: `unix://${two.socket}` }), 2 ** 20];
  const content = randomBytes(size);
  const sha256 = createHash("sha256").update(content).digest("hex");
  const options = { contentType: "image/png", priority: "low", targets: ["a", "b"], sha256 };
  await one.client().putFile("chart", content, { ttlSeconds: 3600, ...options });
  await waitFor("the description", () => next(client.listFiles()));
  const state = { state: "elsewhere", bytesHere: 0, size, unconfirmed: false };
  assert.deepEqual(await client.fileInfo("chart"), { name: "chart", ...state, ...options });

  await one.kill();
  const read = (options) => buffer(client.getFile("chart", options));
  await assert.rejects(read({ timeoutMs: 200 }), { name: "Unavailable", code: "DEADLINE_EXCEEDED" });
  await assert.rejects(read({ signal: AbortSignal.timeout(50) }), { name: "TimeoutError" });
  const seen = [];
  const whole = read({ onProgress: (progress) => seen.push(progress), timeoutMs: 60_000 });
  await waitFor("progress", () => seen.length);
  await one.start();
  assert.ok(content.equals(await whole));
  assert.deepEqual([seen[0].bytesHere, seen.at(-1)], [0, { state: "here", bytesHere: size, size }]);
  assert.deepEqual(await read({ offset: 5, length: 7, sha256 }), content.subarray(5, 12));
  assert.equal((await read({ offset: size })).length, 0);
  await assert.rejects(read({ offset: size + 1 }), { code: "OUT_OF_RANGE" });
});

test("files are listed and deleted by any name", async (t) => {
  const node = await Node.start(t, ...WANTED);
  const [client, source] = [node.client(), join(node.folder, "source")];
  writeFileSync(source, "ab");
  const contents = { "a/%2e%2e/100%?#": createReadStream(source), "a/Ærø +&=\\🚢": new Blob(["a", "b"]) };
  for (const [name, content] of Object.entries(contents)) {
    await client.putFile(name, content);
    assert.deepEqual([await text(client.getFile(name)), (await client.fileInfo(name)).name], ["ab", name]);
  }
  await client.putFile("b", new Uint8Array());
  assert.equal(await text(client.getFile("b")), "");
  for (const name of ["", "/b", "b/", "a//b", "a/../b", "./b", "a\nb", "\ud800", "ø".repeat(513)]) {
    await assert.rejects(client.deleteFile(name), { code: "INVALID_ARGUMENT", message: /^file name/ });
  }
  // A page has up to 1,000 files.
  const fill = async (_, part) => {
    for (let index = 0; index < 50; index++) await client.putFile(`a/${part}/${index}`, new Uint8Array());
  };
  await Promise.all(Array.from({ length: 20 }, fill));
  assert.equal((await all(client.listFiles("a/"))).length, 1002);
  await client.deleteFile("b");
  await assert.rejects(client.fileInfo("a"), NotFound);
  await assert.rejects(all(client.getFile("b")), NotFound);
  await assert.rejects(client.deleteFile("b"), NotFound);
});

test("a put that fails stores nothing", async (t) => {
  const node = await Node.start(t, ...WANTED);
  const client = node.client();
  async function* chunks(count) {
    for (let index = 0; index < count; index++) yield new Uint8Array(2 ** 16);
    throw new Error("unplugged");
  }
  for (const content of [() => chunks(2), () => createReadStream(join(node.folder, "missing")), () => "text"]) {
    await assert.rejects(client.putFile("a", content()), { code: "INVALID_ARGUMENT", message: /^content/ });
  }
  for (const options of [{ sha256: "0".repeat(64) }, { contentType: "a\nb" }, { ttlSeconds: -1 }, { ttl: 1 }]) {
    await assert.rejects(client.putFile("a", new Uint8Array(1), options), { code: "INVALID_ARGUMENT" });
  }
  assert.deepEqual(await all(client.listFiles()), []);
  const without = (await Node.start(t, "--files", "none")).client();
  for (const content of [chunks(Infinity), new Uint8Array(2 ** 24), new Uint8Array(2 ** 27)]) {
    await assert.rejects(without.putFile("a", content), { code: "FAILED_PRECONDITION" });
  }
});

test("a get continues after a restart, unless the file was replaced", async (t) => {
  const node = await Node.start(t, ...WANTED);
  // More than the buffers of a connection hold.
  const [client, content] = [node.client(), randomBytes(24 * 2 ** 20)];
  await client.putFile("a", content);
  const [continued, replaced] = [client.getFile("a", { offset: 3 }), client.getFile("a")];
  const [first] = [await next(continued), await next(replaced)];
  await node.kill();
  await node.start();
  assert.ok(Buffer.concat([first, await buffer(continued)]).equals(content.subarray(3)));
  await client.putFile("a", new Uint8Array(1));
  await assert.rejects(all(replaced), Aborted);
});
