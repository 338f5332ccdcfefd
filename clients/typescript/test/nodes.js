/** Runs nodes for the tests: real ones, and one that follows a script. */

import { spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "peat-mesh";

const MESH_KEY = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

/** Returns the first true value of `condition`. */
export async function waitFor(what, condition) {
  for (const end = Date.now() + 60_000; Date.now() < end; await sleep(20)) {
    const value = await condition();
    if (value) return value;
  }
  throw new Error(`waited in vain for ${what}`);
}

export async function all(events) {
  const found = [];
  for await (const event of events) found.push(event);
  return found;
}

/** The next value of an iterator. */
export async function next(events) {
  return (await events.next()).value;
}

const endings = new WeakMap();

/** Runs an action at the end of a test, before those that were given earlier. */
export function atEnd(test, action) {
  if (!endings.has(test)) {
    endings.set(test, []);
    test.after(async () => {
      for (const action of endings.get(test).reverse()) await action();
    });
  }
  endings.get(test).push(action);
}

/**
 * A port that is free for TCP and UDP, and that no other socket gets while its node is stopped.
 *
 * The tests of all client libraries run side by side. Each reserves a port by holding the one that is 4,000 higher.
 */
async function sparePort() {
  while (true) {
    const port = randomInt(12_000, 16_000);
    const reservation = createServer().listen(port + 4000, "127.0.0.1");
    reservation.unref();
    try {
      await once(reservation, "listening");
    } catch {
      continue;
    }
    const sockets = [createServer().listen(port), createSocket("udp4").bind(port)];
    const results = await Promise.allSettled(sockets.map((socket) => once(socket, "listening")));
    await Promise.all(sockets.map((socket) => new Promise((closed) => socket.close(closed))));
    if (results.every(({ status }) => status === "fulfilled")) return port;
  }
}

/** A node that keeps its port when it is started again. */
export class Node {
  static async start(test, ...flags) {
    const node = new Node();
    node.port = await sparePort();
    node.folder = mkdtempSync(join(tmpdir(), "peat-"));
    node.flags = flags;
    atEnd(test, async () => {
      await node.kill();
      rmSync(node.folder, { recursive: true });
    });
    await node.start();
    return node;
  }

  async start(data = "data") {
    const log = join(this.folder, "log");
    const output = openSync(log, "w");
    const flags = ["--data-dir", join(this.folder, data), "--shared-key", MESH_KEY, ...this.flags];
    this.socket = join(this.folder, "api.sock");
    flags.push("--listen", `tcp://127.0.0.1:${this.port},unix://${this.socket}`, "--iroh-udp-port", this.port);
    this.process = spawn(process.env.PEAT_NODE_BINARY, flags, { stdio: ["ignore", output, output], env: {} });
    const find = (pattern) =>
      waitFor(pattern, () => pattern.exec(readFileSync(log, "utf8"))?.[1]).catch((error) => {
        throw new Error(`${error.message}; exit status ${this.process.exitCode}; log:\n${readFileSync(log, "utf8")}`);
      });
    await find(/(accepts connections of peers)/);
    this.address = `${await find(/endpoint=(\w+)/)}@127.0.0.1:${this.port}`;
    this.api = `http://127.0.0.1:${this.port}`;
  }

  async kill() {
    const exit = once(this.process, "exit");
    if (this.process.exitCode === null && this.process.kill("SIGKILL")) await exit;
  }

  /** Starts again, and admits only callers with this token. */
  async requireToken(token) {
    writeFileSync(join(this.folder, "tokens"), token);
    this.flags.push("--api-auth", "all", "--api-token-file", join(this.folder, "tokens"));
    await this.kill();
    await this.start();
  }

  client(options) {
    // Other tests may load the machine.
    return new Client({ api: this.api, timeoutMs: 60_000, ...options });
  }
}

/**
 * A server that answers each request with the next of `answers`: a message, lines of a stream, or nothing. "stall"
 * begins a response that does not end.
 */
export async function script(test, answers) {
  const [requests, sockets] = [[], []];
  const server = createServer(async (request, response) => {
    sockets.push(request.socket);
    requests.push(await json(request));
    const answer = answers.shift();
    if (!answer) request.socket.destroy();
    else if (answer === "stall") response.write("{");
    else
      response.end(
        [answer]
          .flat()
          .map((line) => `${JSON.stringify(line)}\n`)
          .join(""),
      );
  });
  test.after(() => server.close());
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  return { api: `http://127.0.0.1:${server.address().port}`, requests, sockets };
}
