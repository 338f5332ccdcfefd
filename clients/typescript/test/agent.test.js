/** Agents and hubs, against real nodes. */

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readdirSync, readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { Agent } from "peat-mesh";
import { atEnd, Node, waitFor } from "./nodes.js";

/** Runs an agent until the test ends. */
function runCommands(test, client, handlers, labels) {
  const end = new AbortController();
  const ended = new Agent(client, "aurora", labels).commands(handlers, end.signal);
  const stop = async () => {
    end.abort();
    await ended;
  };
  atEnd(test, stop);
  return stop;
}

/** The ids of the commands that `aurora` has begun. */
async function results(client) {
  const ids = [];
  for await (const { id } of client.list("command_results")) ids.push(id.replace("aurora:", ""));
  return ids;
}

async function execute(client, type, payload, target = "aurora") {
  const id = await client.sendCommand({ target, type, payload, ttlSeconds: 60 });
  return client.waitResult("aurora", id, 60_000);
}

test("a command reaches an agent of another node, and its result returns", async (t) => {
  const one = await Node.start(t);
  const two = await Node.start(t, "--peer", one.address);
  const hub = one.client();
  const fail = () => {
    throw new TypeError("too late");
  };
  runCommands(t, two.client(), { add: async ([a, b]) => a + b, fail }, { site: "harbour" });
  for (const target of ["aurora", "*", "label:site=harbour"]) {
    assert.deepEqual(await execute(hub, "add", [1, 2], target), { state: "COMPLETED", reason: "", output: 3 });
  }
  const id = await hub.sendCommand({ target: "aurora", type: "fail", ttlSeconds: 0 });
  const failed = { state: "FAILED", reason: "TypeError: too late", output: undefined };
  assert.deepEqual(await hub.waitResult("aurora", id, 60_000), failed);
  await waitFor("the status", async () => (await hub.get("commands", id)).value.status === 4);
  await hub.delete("commands", id);
  await waitFor("the result to go", async () => !(await results(hub)).includes(id));
});

test("the fleet has every agent with its deployments", async (t) => {
  const client = (await Node.start(t)).client();
  for (const [name, version] of Object.entries({ aurora: "1", borealis: "2" })) {
    const agent = new Agent(client, name);
    await agent.heartbeat({ version, classification: "" });
    await agent.reportDeployment({ package: "podinfo", version, status: "running" });
    await agent.reportDeployment({ package: "podinfo", version: "3", namespaceOverride: "test" });
    await agent.reportDeployment({ package: "old" });
    await agent.removeDeployment("old");
  }
  await client.put("platforms", "drone", { platform_type: "drone" });
  await client.put("deployments", "aurora:malformed", { agent_id: "aurora", package: 7 });
  const fleet = await client.fleet();
  const summary = fleet.map(({ name, deployments }) => `${name} ${deployments.map(({ version }) => version)}`);
  assert.deepEqual(summary, ["aurora 1,3", "borealis 2,3"]);
  assert.ok(fleet[0].ageSeconds < 60);
  assert.deepEqual(Object.keys(fleet[1].heartbeat), ["agent_id", "last_seen", "platform_type", "version"]);
});

test("a command runs once over restarts of agent and node", async (t) => {
  const node = await Node.start(t);
  const client = node.client();
  const runs = [];
  const count = (payload) => void runs.push(payload);
  const stop = runCommands(t, client, { count });
  await execute(client, "count", 1);
  await node.kill();
  await node.start();
  await execute(client, "count", 2);
  await stop();
  runCommands(t, client, { count });
  await execute(client, "count", 3);
  assert.deepEqual(runs, [1, 2, 3]);
});

test("a command that was interrupted has failed", async (t) => {
  const node = await Node.start(t);
  const client = node.client();
  const program = `
    import { Agent, Client } from "peat-mesh";
    await new Agent(new Client(), "aurora").commands({ wait: () => new Promise(() => {}) });`;
  const env = { PEAT_NODE_API: node.api };
  const agent = spawn(process.execPath, ["--input-type=module", "--eval", program], { env, stdio: "inherit" });
  const id = await client.sendCommand({ target: "aurora", type: "wait", ttlSeconds: 60 });
  await waitFor("the start", async () => (await results(client)).includes(id));
  agent.kill("SIGKILL");
  await once(agent, "exit");
  assert.equal((await client.result("aurora", id)).state, "EXECUTING");
  runCommands(t, client, { wait: () => "ran again" });
  const { state, reason } = await client.waitResult("aurora", id, 60_000);
  assert.deepEqual([state, reason], ["FAILED", "the agent stopped while it executed the command"]);
});

test("commands run in order, and not after their expiry", async (t) => {
  const client = (await Node.start(t)).client();
  const now = Math.floor(Date.now() / 1000);
  const put = (id, created_at, expires_at) => {
    const command = { target_id: "aurora", command_type: "add", payload_json: JSON.stringify(id) };
    return client.put("commands", id, { ...command, created_at, expires_at });
  };
  await put("a", now, 0);
  await put("b", now - 9, now - 200);
  await put("c", now - 999, now - 400);
  await client.put("commands", "d", { target_id: "aurora", command_type: "other", created_at: "yesterday" });
  await client.put("commands", "e", { target_id: "borealis", command_type: "add" });
  const runs = [];
  runCommands(t, client, { add: (payload) => void runs.push(payload) });
  await client.waitResult("aurora", "a", 60_000);
  assert.deepEqual(runs, ["b", "a"]);
  const { state, reason } = await client.result("aurora", "c");
  assert.deepEqual([state, reason], ["FAILED", "expired before the agent received it"]);
  assert.deepEqual(await results(client), ["a", "b", "c"]);
});

test("an output that is too large fails the command", async (t) => {
  const client = (await Node.start(t)).client();
  runCommands(t, client, { print: (size) => "x".repeat(size) });
  const { state, reason } = await execute(client, "print", 2 ** 21);
  assert.equal(state, "FAILED");
  assert.match(reason, /^the node refuses the output/);
});

test("the examples of the README work", async (t) => {
  const [examples, readme] = ["../examples/", "../README.md"].map((path) => new URL(path, import.meta.url));
  for (const name of readdirSync(examples).filter((name) => name.endsWith(".ts"))) {
    const block = `\`\`\`typescript\n${readFileSync(new URL(name, examples), "utf8")}\`\`\``;
    assert.ok(readFileSync(readme, "utf8").includes(block), name);
  }
  const node = await Node.start(t, "--files", "wanted");
  const start = (name) => {
    const program = [new URL(name, examples).pathname];
    const child = spawn(process.execPath, program, { env: { PEAT_NODE_API: node.api } });
    atEnd(t, () => child.kill());
    return child.stdout;
  };
  const lines = (output) => createInterface(output)[Symbol.asyncIterator]();
  assert.match(await text(start("first.js")), /assignee: 'Ann'.*\nleak Leak on deck 2\n/s);
  const watch = lines(start("watch.js"));
  assert.match((await watch.next()).value, /^leak .*Ann/);
  assert.match((await watch.next()).value, /^These are all tasks/);
  assert.equal((await lines(start("view.js")).next()).value, "[ 'Mast' ]");
  assert.match(await text(start("counter.js")), /{"count":8,"log":\["Ann took two"]}\n$/);
  assert.equal(await text(start("keyed.js")), '{"items":[{"count":3,"sku":"rope"}]}\n');
  assert.match(await text(start("files.js")), /'here'.*depth 12 m$/s);
  const agent = lines(start("agent.js"));
  await waitFor("the heartbeat", async () => (await node.client().fleet()).length);
  assert.match(await text(start("hub.js")), /runs podinfo\nCOMPLETED { restarted: 'radar' }\n/);
  assert.equal((await agent.next()).value, "restarting radar");
});

test("an agent needs a node that holds its commands", async (t) => {
  const one = await Node.start(t);
  const [hub, site] = [one.client(), (await Node.start(t, "--peer", one.address, "--hold", "*:aurora")).client()];
  runCommands(t, site, { add: ([a, b]) => a + b });
  for (const target of ["aurora", "*"]) assert.equal((await execute(hub, "add", [1, 2], target)).output, 3);
  assert.match(await hub.sendCommand({ target: "borealis", type: "add", ttlSeconds: 60 }), /^borealis:/);
  await assert.rejects(new Agent(site, "borealis").commands({}), /does not hold `commands:borealis`/);
});
