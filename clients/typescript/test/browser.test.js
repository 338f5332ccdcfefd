/** The client and the live map of examples/ in Chromium, which PEAT_CHROMIUM names. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { launch, serve } from "./chromium.js";
import { Node, waitFor } from "./nodes.js";

const skip = !process.env.PEAT_CHROMIUM && "PEAT_CHROMIUM is not set";

test("a page reads, writes and watches with a token", { skip }, async (t) => {
  const [origin, token] = [await serve(t), "one-0123456789abcdef"];
  const node = await Node.start(t, "--api-cors-origin", origin);
  const other = await Node.start(t);
  await node.requireToken(token);
  const run = await launch(t)(origin);
  const script = async (api, token, otherApi) => {
    const { Client, field } = await import("/node_modules/peat-mesh/dist/browser.js");
    const failure = (options) =>
      Promise.try(() => new Client(options).get("t", "a")).catch(({ code, message }) => `${code} ${message}`);
    const client = new Client({ api, token: async () => token });
    const events = client.watch(["t"], { query: field("odd").exists(), connectionEvents: true });
    const types = [(await events.next()).value.type, (await events.next()).value.type];
    await client.writeMany([{ collection: "t", id: "a", put: { odd: 2n ** 53n + 1n, text: "ö🚢".repeat(50_000) } }]);
    const { value } = (await events.next()).value;
    await events.return();
    await client.setMergeRules("t", { count: "counter" });
    await client.put("t", "b", { count: 1 }, { asDefault: true });
    await client.update("t", "b", { increment: { count: 2 } });
    const end = new AbortController();
    const waiting = client.waitResult("a", await client.sendCommand({ target: "a", type: "b" }), 600_000, {
      signal: end.signal,
    });
    end.abort();
    return {
      types,
      isExact: value.odd === 2n ** 53n + 1n && value.text === "ö🚢".repeat(50_000),
      count: (await client.get("t", "b")).value.count,
      sync: [await client.waitFirstSync(1), (await client.syncState()).firstSync],
      cancelled: await waiting.catch(({ name }) => name),
      isReady: (await client.sidecar.getStatus()).ready,
      failures: [
        await failure({ api, token: "wrong" }),
        await failure({ api: otherApi, timeoutMs: 500 }),
        await failure({ api: "http://peat.invalid", token }),
      ],
    };
  };
  const { failures, ...seen } = await run(script, node.api, token, other.api);
  const types = ["connected", "snapshotComplete"];
  const sync = [false, "ALONE"];
  assert.deepEqual(seen, { types, isExact: true, count: 3, sync, cancelled: "AbortError", isReady: true });
  assert.match(failures[0], /^UNAUTHENTICATED/);
  assert.match(failures[1], /^UNAVAILABLE no answer/);
  assert.match(failures[2], /^INVALID_ARGUMENT token: a token is not sent in clear text/);
});

test("a page puts, gets and deletes files with a token", { skip }, async (t) => {
  const [origin, token] = [await serve(t), "one-0123456789abcdef"];
  const node = await Node.start(t, "--api-cors-origin", origin, "--files", "wanted");
  const without = await Node.start(t, "--api-cors-origin", origin);
  await node.requireToken(token);
  const run = await launch(t)(origin);
  const script = async (api, token, otherApi) => {
    const { Client } = await import("/node_modules/peat-mesh/dist/browser.js");
    const [client, name, states] = [new Client({ api, token }), "a/%2e%2e/ø\\?#", []];
    const read = async (options) => new Blob(await Array.fromAsync(client.getFile(name, options))).text();
    const code = (call) => call.catch(({ code }) => code);
    const { contentType } = await client.putFile(name, new Blob(["content"], { type: "text/plain" }));
    return [
      contentType,
      await read({ offset: 1, length: 3, onProgress: ({ state }) => states.push(state) }),
      ...states,
      await code(read({ sha256: "0" })),
      await code(client.putFile(name, new Blob(["a"]).stream())),
      await code(new Client({ api: otherApi }).putFile(name, new Blob([new Uint8Array(2 ** 26)]))),
      await client.deleteFile(name).then(() => code(read())),
    ];
  };
  const codes = ["ABORTED", "INVALID_ARGUMENT", "FAILED_PRECONDITION", "NOT_FOUND"];
  assert.deepEqual(await run(script, node.api, token, without.api), ["text/plain", "ont", "here", ...codes]);
});

test("the live map goes through a cut, a restart and a new empty node", { skip }, async (t) => {
  const origin = await serve(t);
  const one = await Node.start(t, "--api-cors-origin", origin);
  const two = await Node.start(t, "--api-cors-origin", origin, "--peer", one.address);
  const open = launch(t);
  const page = (name, { api }) => open(`${origin}/live-map/index.html?${new URLSearchParams({ name, api })}`);
  const [aurora, marked] = [await page("Aurora", one), await page("<b>", two)];
  // Clicks at a share of the map's width and height.
  const move = (page, share) =>
    page((share) => {
      const map = document.querySelector("svg");
      const { x, y, width, height } = map.getBoundingClientRect();
      map.dispatchEvent(new MouseEvent("click", { clientX: x + share * width, clientY: y + share * height }));
    }, share);
  const texts = () => [...document.querySelectorAll("output, text")].map((each) => each.textContent).join("; ");
  const sees = (page, text) => waitFor(text, async () => (await page(texts)) === text);
  await sees(aurora, "Live");
  await move(aurora, 0.5);
  await sees(marked, "Live; Aurora 59.5 10.5");

  await one.client().sidecar.stopSync();
  await move(aurora, 0.2);
  await move(marked, 0.8);
  await sees(aurora, "Live; Aurora 59.8 10.2");
  await sees(marked, "Live; <b> 59.2 10.8; Aurora 59.5 10.5");
  await one.client().sidecar.startSync();
  for (const page of [aurora, marked]) await sees(page, "Live; <b> 59.2 10.8; Aurora 59.8 10.2");

  await two.kill();
  await sees(marked, "The node does not answer; <b> 59.2 10.8; Aurora 59.8 10.2");
  await move(aurora, 0.3);
  await two.start();
  await sees(marked, "Live; <b> 59.2 10.8; Aurora 59.7 10.3");

  await two.kill();
  await one.client().merge("tracks", "Aurora", { lat: 61 });
  await two.start("empty");
  for (const page of [aurora, marked]) await sees(page, "Live; <b> 59.2 10.8");
});
