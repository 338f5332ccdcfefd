/** Watches documents across restarts of the node and broken connections. */

import * as api from "./api.js";
import { Document } from "./documents.js";
import { checkOptions, PeatError, Unavailable } from "./errors.js";
import { CALL_OPTIONS, type Node } from "./node.js";
import { hasWildcard } from "./query.js";
import { awaitFirstSync } from "./sync.js";
import { pauses, sleep, Timer } from "./time.js";
import type { Json } from "./values.js";

/**
 * A watch that has worked ends only after so many refusals in a row, about five seconds. The node also refuses while a
 * token or certificate is being replaced.
 */
const MAX_REFUSALS = 7;
const MAX_PAUSE_MS = 10_000;
/** Time in which a new node may learn of its first peer. */
const MAX_ALONE_MS = 10_000;

/** The document exists, or was created or changed: at the time `written`, in RFC 3339. */
export class Upserted<T = Json> extends Document<T> {
  readonly type = "upserted";

  constructor(
    collection: string,
    id: string,
    json: string,
    version: string,
    readonly written: string,
    readonly token: string,
    /** Whether an application on this node made the change. Undefined if the node does not know, as in the snapshot. */
    readonly isLocal?: boolean,
    isIncomplete = false,
  ) {
    super(collection, id, json, version, isIncomplete);
  }
}

/** The sort keys of the documents of views, which are in their ascending order. */
export const sortKeys = new WeakMap<Document, string>();

/** The document was deleted or has expired. With `isUnmatched` it still exists, but has left the query. */
export interface Deleted {
  type: "deleted";
  collection: string;
  id: string;
  token: string;
  isUnmatched?: true;
  /** An application on this node has deleted it. */
  isLocal?: true;
  /** The node no longer has the document, which may still exist in the mesh. */
  partial?: true;
}

/** Every document that was stored when the watch began was reported. It repeats if `partial` is or was set. */
export interface SnapshotComplete {
  type: "snapshotComplete";
  token: string;
  /** The node may lack watched documents: it is a partial replica (`--hold`), or some are quarantined or lost. */
  partial?: true;
}

export type Event<T = Json> = Upserted<T> | Deleted | SnapshotComplete;

/** The node answers, for the first time or again; or it does not, and the watch keeps trying. */
export type ConnectionEvent = { type: "connected" } | { type: "lost"; error: PeatError };

export interface WatchOptions {
  /** The token of an earlier event to continue from. */
  after?: string;
  /** A `Query`. A document that stops matching it is reported as deleted. */
  query?: object;
  /** Selects the documents whose id begins with this prefix. */
  prefix?: string;
  /** Ends the watch. */
  signal?: AbortSignal;
  /** Adds `connected` and `lost`. Without it, the watch logs a warning when it loses the node. */
  connectionEvents?: boolean;
}

/** See `Client.watch`. */
export async function* watch(
  node: Node,
  collections: string[],
  options: WatchOptions,
  view?: api.View,
): AsyncGenerator<Event | ConnectionEvent, void> {
  checkOptions(options, ["after", "query", "prefix", "connectionEvents", ...CALL_OPTIONS]);
  const { query, prefix = "", signal, connectionEvents } = options;
  const reader = new Reader(prefix);
  // `after` is the token of the last event that the reader has handled.
  const request = { collections, query, view, idPrefix: prefix, reportUnmatched: !!query, after: options.after ?? "" };
  let [tries, hasWorked, refusals] = [pauses(MAX_PAUSE_MS), false, 0];
  let isConnected: boolean | undefined;
  let hasSynced = false;
  while (!signal?.aborted) {
    const started = Date.now();
    let hasEvents = false;
    let failure: PeatError = new Unavailable("UNAVAILABLE", "the node ended the stream");
    reader.snapshot++;
    const end = new Timer(signal);
    try {
      if (hasWildcard(query)) await requireWildcards(node, end);
      reader.isEarly = reader.isDoubtful && !hasSynced && (await firstSync(node, 0, end)) !== "FIRST_SYNC_DONE";
      if (reader.isEarly) void abortAtFirstSync(node, end);
      else if (reader.isDoubtful) request.after = "";
      const call = { ...options, signal: end.signal };
      for await (const message of node.stream("/peat.node.v1.Node/Watch", request, call, true)) {
        if (!isConnected && connectionEvents) yield { type: "connected" };
        isConnected = true;
        if (!message) continue;
        yield* reader.events(message);
        request.after = message.token ?? "";
        hasEvents = true;
      }
    } catch (error) {
      if (signal?.aborted) return;
      if (end.signal.aborted) continue;
      if (!(error instanceof PeatError)) throw error;
      failure = error;
    } finally {
      hasSynced = end.signal.aborted;
      end.abort();
    }
    if (hasEvents || Date.now() - started > MAX_PAUSE_MS)
      [tries, hasWorked, refusals] = [pauses(MAX_PAUSE_MS), true, 0];
    // A node of an earlier release knows no views.
    if (request.view && failure.message.includes("view is unknown")) {
      request.view = undefined;
      continue;
    }
    if (failure.code === "FAILED_PRECONDITION" && request.after) {
      request.after = "";
      reader.isDoubtful = true;
      continue;
    }
    refusals = failure instanceof Unavailable ? 0 : refusals + 1;
    if (refusals >= (hasWorked ? MAX_REFUSALS : 1)) throw failure;
    if (isConnected !== false) {
      if (connectionEvents) yield { type: "lost", error: failure };
      else console.warn(`peat: the watch has no connection, and keeps trying: ${failure.message}`);
    }
    isConnected = false;
    await sleep(tries.next().value, signal);
  }
}

async function requireWildcards(node: Node, { signal }: Timer): Promise<void> {
  const { apiRevision } = await new api.PeatSidecarClient(node).getStatus({}, { signal });
  if (!apiRevision) throw new PeatError("UNIMPLEMENTED", "this node takes a * for a name: upgrade it");
}

/** Ends a stream, so that the next snapshot shows what is gone. */
async function abortAtFirstSync(node: Node, end: Timer): Promise<void> {
  while (!end.signal.aborted) {
    const state = await firstSync(node, MAX_ALONE_MS, end).catch(() => undefined);
    if (state === "FIRST_SYNC_DONE" || state === "FIRST_SYNC_ALONE") end.abort();
  }
}

async function firstSync(node: Node, timeoutMs: number, { signal }: Timer): Promise<api.FirstSync | undefined> {
  try {
    return await awaitFirstSync(new api.NodeClient(node), timeoutMs, { signal });
  } catch (error) {
    if (error instanceof Unavailable || !(error instanceof PeatError)) throw error;
    // The node runs an earlier release, or refuses the caller. The stream reports the latter.
    return "FIRST_SYNC_DONE";
  }
}

/** What the reader of a watch knows. */
class Reader {
  snapshot = 0;
  /** The node could not resume, and no snapshot after its initial sync has shown yet what is gone. */
  isDoubtful = false;
  /** The present stream began before the initial sync, so its snapshot may lack documents. */
  isEarly = false;
  /** Its documents, each with the number of the last snapshot that had it. */
  readonly #known = new Map<string, { collection: string; id: string; snapshot: number }>();
  #isComplete = false;
  #holdsPart = false;

  constructor(readonly prefix: string) {}

  *events(message: api.WatchEvent): Generator<Event> {
    const { collection = "", docId: id = "", jsonData = "", version = "", written = "" } = message;
    // A later watch that resumed from an early stream would never report what is gone.
    const token = this.isEarly ? "" : (message.token ?? "");
    if (message.snapshotComplete) {
      if (this.isEarly) return;
      this.isDoubtful = false;
      const { partial = false } = message;
      for (const [key, { collection, id, snapshot }] of this.#known) {
        if (snapshot === this.snapshot) continue;
        this.#known.delete(key);
        yield { type: "deleted", collection, id, token: "", ...(partial && { partial }) };
      }
      const isNews = !this.#isComplete || partial || this.#holdsPart;
      if (isNews) yield { type: "snapshotComplete", token, ...(partial && { partial }) };
      [this.#isComplete, this.#holdsPart] = [true, partial];
      return;
    }
    // Nodes of earlier releases ignore the prefix.
    if (!id.startsWith(this.prefix)) return;
    const key = `${collection}:${id}`;
    if (message.changeType === "CHANGE_TYPE_UPSERT") {
      this.#known.set(key, { collection, id, snapshot: this.snapshot });
      const upserted = new Upserted(collection, id, jsonData, version, written, token, message.local, message.incomplete);
      if (message.sortKey) sortKeys.set(upserted, message.sortKey);
      yield upserted;
      return;
    }
    const isUnmatched = message.changeType === "CHANGE_TYPE_UNMATCHED";
    // Without a snapshot, the reader may have the document from an earlier watch.
    if (this.#known.delete(key) || !isUnmatched || !this.#isComplete) {
      yield { type: "deleted", collection, id, token, ...(isUnmatched && { isUnmatched }), ...(message.local && { isLocal: true }) };
    }
  }
}

/** Passes the events of a watch to `apply` as they come, whatever its owner is doing. */
export class Follower<E> {
  readonly #end: Timer;
  #failure?: { error: unknown };
  #wake = () => {};

  constructor(start: (signal: AbortSignal) => AsyncIterable<E>, apply: (event: E) => void, signal?: AbortSignal) {
    this.#end = new Timer(signal);
    void this.#read(start(this.#end.signal), apply);
  }

  /** Returns false if the watch has ended, and throws its error. */
  async waitFor(condition: () => boolean): Promise<boolean> {
    while (!this.#end.signal.aborted && !condition()) {
      await new Promise<void>((wake) => {
        this.#wake = wake;
      });
    }
    if (this.#failure) throw this.#failure.error;
    return !this.#end.signal.aborted;
  }

  close(): void {
    this.#end.abort();
  }

  async #read(events: AsyncIterable<E>, apply: (event: E) => void): Promise<void> {
    try {
      for await (const event of events) {
        apply(event);
        this.#wake();
      }
    } catch (error) {
      this.#failure = { error };
    }
    this.close();
    this.#wake();
  }
}
