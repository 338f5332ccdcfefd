/** Executes the commands for an agent. */

import type { BaseClient } from "./client.js";
import { type Document, fields } from "./documents.js";
import { Aborted, NotFound, PeatError, Unavailable } from "./errors.js";
import { COMMANDS, KEPT, RESULTS } from "./fleet.js";
import { now, pauses, sleep } from "./time.js";
import { decode, encode, type Json } from "./values.js";
import { type Event, Follower } from "./watch.js";

/** Values of `status` in a command, by the state of its result. */
const STATUS = { EXECUTING: 2, COMPLETED: 3, FAILED: 4 };
const PENDING = 1;
/** Seconds after its expiry in which a command is still executed, because clocks differ. */
const CLOCK_ALLOWANCE = 5 * 60;
/** Time in which commands may arrive that were sent before the first one, such as after a time without connection. */
const GATHER_MS = 50;
const MAX_TTL = 2 ** 32 - 1;
/** Characters of an error that a result keeps. */
const MAX_REASON = 1000;

type State = keyof typeof STATUS;

/** Gets the payload of a command, and returns its output: JSON or nothing. If it throws, the command has failed. */
export type Handler = (payload: Json) => Json;

/** A document of `commands`. Times are in seconds since the Unix epoch, 0 if there is none. */
interface Command {
  id: string;
  written: string;
  target: string;
  type: string;
  payload: string;
  status: number;
  createdAt: number;
  expiresAt: number;
}

export class CommandLoop {
  readonly #client: BaseClient;
  readonly #agent: string;
  readonly #targets: string[];
  readonly #handlers: Map<string, Handler>;
  readonly #signal?: AbortSignal;
  /** The ids of the commands that the watch has. */
  readonly #present = new Set<string>();
  /** Those of them that are to be executed. */
  readonly #waiting = new Map<string, Command>();
  /** Those of the results of this agent, by the id of the command. A command with a state is not executed again. */
  readonly #states = new Map<string, string>();
  /** Commands that may have been deleted or interrupted, each with whether it was executing at the start. */
  readonly #doubtful = new Map<string, boolean>();
  #isComplete = false;

  constructor(
    client: BaseClient,
    agent: string,
    labels: Record<string, string>,
    handlers: Record<string, Handler>,
    signal?: AbortSignal,
  ) {
    this.#client = client;
    this.#agent = agent;
    this.#targets = [agent, "*", ...Object.entries(labels).map(([key, value]) => `label:${key}=${value}`)];
    this.#handlers = new Map(Object.entries(handlers));
    this.#signal = signal;
  }

  /** Returns when the signal aborts and the present command has ended. */
  async run(): Promise<void> {
    const start = (signal: AbortSignal) => this.#client.watch([COMMANDS, RESULTS], { query: this.#query(), signal });
    const follower = new Follower(start, (event) => this.#observe(event), this.#signal);
    try {
      while (await follower.waitFor(() => this.#isComplete && this.#doubtful.size + this.#waiting.size > 0)) {
        for (const [id, wasExecuting] of this.#doubtful) {
          this.#doubtful.delete(id);
          await this.#cleanUp(id, wasExecuting);
        }
        await sleep(GATHER_MS);
        const command = this.#signal?.aborted ? undefined : this.#take();
        if (command) await this.#execute(command);
      }
    } finally {
      follower.close();
    }
  }

  /** Selects the commands for this agent, and its results. */
  #query(): object {
    const pairs = [["agent_id", this.#agent], ...this.#targets.map((target) => ["target_id", target])];
    return { or: { clauses: pairs.map(([field, value]) => ({ eq: { field, value: JSON.stringify(value) } })) } };
  }

  #observe(event: Event): void {
    if (event.type === "snapshotComplete") {
      // Reading this id fails if the node does not hold the commands of this agent.
      if (event.partial) this.#doubtful.set(this.#resultId(""), false);
      // After the first snapshot, this process is the one that executes.
      if (this.#isComplete) return;
      this.#isComplete = true;
      for (const [id, state] of this.#states) {
        if (state === "EXECUTING" || !this.#present.has(id)) this.#doubtful.set(id, state === "EXECUTING");
      }
    } else if (event.collection === RESULTS) {
      if (event.type !== "upserted" || !event.id.startsWith(this.#resultId(""))) return;
      const id = event.id.slice(this.#resultId("").length);
      this.#states.set(id, fields(event).state);
      this.#waiting.delete(id);
    } else if (event.type === "upserted") {
      this.#present.add(event.id);
      this.#waiting.delete(event.id);
      const command = parse(event, event.written);
      const isNew = command.status <= PENDING && !this.#states.has(command.id);
      if (this.#targets.includes(command.target) && this.#handlers.has(command.type) && isNew) {
        this.#waiting.set(command.id, command);
      }
    } else {
      this.#present.delete(event.id);
      this.#waiting.delete(event.id);
      // Without a token, the command is missing only on this node, which has lost its store.
      if (event.token && this.#states.has(event.id) && !this.#doubtful.has(event.id))
        this.#doubtful.set(event.id, false);
    }
  }

  /** The oldest command that waits. */
  #take(): Command | undefined {
    const older = (a: Command, b: Command) =>
      (a.createdAt - b.createdAt || (a.written > b.written ? 1 : 0)) > 0 ? b : a;
    if (this.#waiting.size === 0) return undefined;
    const command = [...this.#waiting.values()].reduce(older);
    this.#waiting.delete(command.id);
    this.#states.set(command.id, "EXECUTING");
    return command;
  }

  /**
   * Deletes the result of a deleted command, and fails one that an earlier process has left executing. It asks the
   * node, since the watch also lacks commands for labels that the agent had earlier.
   */
  async #cleanUp(id: string, wasExecuting: boolean): Promise<void> {
    const [document] = await this.#insist(() => this.#client.getMany(COMMANDS, [id]));
    if (!document && this.#states.has(id)) await this.#insist(() => this.#client.delete(RESULTS, this.#resultId(id)));
    else if (document && wasExecuting) {
      await this.#setResult(parse(document), "FAILED", "the agent stopped while it executed the command");
    }
  }

  async #execute(command: Command): Promise<void> {
    if (!(await this.#claim(command))) return;
    if (command.expiresAt > 0 && command.expiresAt < now() - CLOCK_ALLOWANCE) {
      await this.#setResult(command, "FAILED", "expired before the agent received it");
      return;
    }
    await this.#insist(() => this.#setStatus(command, "EXECUTING"));
    let output: Json;
    try {
      output = await this.#handlers.get(command.type)?.(decode(command.payload));
      if (output !== undefined) encode(output);
    } catch (error) {
      await this.#setResult(command, "FAILED", String(error));
      return;
    }
    try {
      await this.#setResult(command, "COMPLETED", "", output);
    } catch (error) {
      if (!(error instanceof PeatError) || error instanceof Unavailable) throw error;
      // Such as an output that is too large.
      await this.#setResult(command, "FAILED", `the node refuses the output: ${error.message}`);
    }
  }

  /** Creates the result. Returns false if there is one, so that the command is executed only once. */
  async #claim(command: Command): Promise<boolean> {
    let isRepeated = false;
    const [id, result] = [this.#resultId(command.id), this.#result(command, "EXECUTING")];
    return this.#insist(async () => {
      try {
        await this.#client.put(RESULTS, id, result, { ifAbsent: true });
        return true;
      } catch (error) {
        if (!(error instanceof Aborted)) {
          isRepeated = true;
          throw error;
        }
        // An earlier try may have stored the result, and its answer was lost.
        const [stored] = isRepeated ? await this.#client.getMany(RESULTS, [id]) : [];
        return !!stored && Object.entries(result).every(([name, value]) => fields(stored)[name] === value);
      }
    });
  }

  async #setResult(command: Command, state: State, reason = "", output?: Json): Promise<void> {
    const shortReason = reason.slice(0, MAX_REASON).replace(/\p{Surrogate}/gu, "?");
    const result = { ...this.#result(command, state, shortReason), output };
    await this.#insist(() => this.#client.put(RESULTS, this.#resultId(command.id), result), output === undefined);
    await this.#insist(() => this.#setStatus(command, state));
  }

  /** Writes the state also into a command that is for this agent alone, where its sender may look. */
  async #setStatus(command: Command, state: State): Promise<void> {
    if (command.target !== this.#agent) return;
    // A write without it would cancel the expiry.
    const ttlSeconds = command.expiresAt > 0 ? Math.min(Math.max(command.expiresAt + KEPT - now(), 1), MAX_TTL) : 0;
    try {
      // Without the condition, the write would bring back a command that was deleted meanwhile.
      const { version } = await this.#client.get(COMMANDS, command.id);
      await this.#client.merge(COMMANDS, command.id, { status: STATUS[state] }, { ifVersion: version, ttlSeconds });
    } catch (error) {
      if (error instanceof Aborted) await this.#setStatus(command, state);
      else if (!(error instanceof NotFound)) throw error;
    }
  }

  #result(command: Command, state: State, reason = ""): object {
    return { agent_id: this.#agent, command_id: command.id, state, reason, at: now() };
  }

  #resultId(command: string): string {
    return `${this.#agent}:${command}`;
  }

  /** Makes a call, however long the node is offline or its disk is full. */
  async #insist<T>(call: () => Promise<T>, waitsForSpace = true): Promise<T> {
    const tries = pauses(10_000);
    for (let isFirst = true; ; isFirst = false) {
      try {
        return await call();
      } catch (error) {
        const isFull = error instanceof PeatError && error.code === "RESOURCE_EXHAUSTED";
        if (!(error instanceof Unavailable || (waitsForSpace && isFull)) || this.#signal?.aborted) throw error;
        if (isFirst) console.warn(`peat: the agent cannot report, and keeps trying: ${error}`);
      }
      await sleep(tries.next().value, this.#signal);
    }
  }
}

function parse(document: Document, written = ""): Command {
  const { target_id: target, command_type: type, payload_json: payload, ...numbers } = fields(document);
  const number = (name: string) => (typeof numbers[name] === "number" ? Math.trunc(numbers[name]) : 0);
  return {
    id: document.id,
    written: written.replace("Z", ""),
    target,
    type,
    payload: payload || "{}",
    status: number("status"),
    createdAt: number("created_at"),
    expiresAt: number("expires_at"),
  };
}
