import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { Client } from "peat-mesh";

test("edits of both sides stay", async (t) => {
  const mesh = spawn(process.env.PEAT_NODE_BINARY ?? "peat-node", ["dev", "--nodes=2", "--output=json"]);
  t.after(() => mesh.stdin.end());
  const lines = createInterface(mesh.stdout)[Symbol.asyncIterator]();
  const answer = async () => JSON.parse((await lines.next()).value);
  const [hub, ship] = (await answer()).nodes.map((api) => new Client({ api }));

  mesh.stdin.write("cut\n");
  await answer();
  await hub.merge("orders", "pump", { state: "open" });
  await ship.merge("orders", "pump", { hours: 2 });
  assert.deepEqual((await ship.get("orders", "pump")).value, { hours: 2 });
  mesh.stdin.write("restore\n");
  await answer();
  assert.deepEqual((await ship.get("orders", "pump")).value, { hours: 2, state: "open" });
});
