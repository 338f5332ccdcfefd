/** Keeps the result of a query up to date. */

import { NodeClient } from "./api.js";
import type { Document } from "./documents.js";
import { invalid, Unavailable } from "./errors.js";
import type { Node } from "./node.js";
import { checkList, field, type ListOptions, list, or } from "./query.js";
import { sleep } from "./time.js";
import type { Json } from "./values.js";
import { type ConnectionEvent, type Event, Follower, sortKeys, watch } from "./watch.js";

/** The result of a query. While the node does not answer, `isCurrent` is false and the documents may be outdated. */
export interface ViewState<T = Json> {
  documents: Document<T>[];
  isCurrent: boolean;
  /** The node may lack selected documents: it is a partial replica (`--hold`), or some are quarantined or lost. */
  isPartial?: true;
}

/** See `Client.view`. */
export async function* view(node: Node, collection: string, options: ListOptions): AsyncGenerator<ViewState, void> {
  checkList(options);
  if (options.onlyConflicts) throw invalid("a view has no onlyConflicts: use list");
  const { prefix, orderBy, descending, limit } = options;
  // Nodes that cannot report what leaves a query do not know `in` either, and refuse this one.
  const query = options.query && or(options.query, field("id").in([]));
  const entries = new Map<string, Document>();
  let [isComplete, isLost, isChanged] = [false, false, false];
  let isPartial: true | undefined;
  const apply = (event: Event | ConnectionEvent) => {
    isChanged = true;
    if (event.type === "upserted") entries.set(event.id, event);
    else if (event.type === "deleted") entries.delete(event.id);
    else if (event.type === "snapshotComplete") [isComplete, isPartial] = [true, event.partial];
    else isLost = event.type === "lost";
  };
  // An earlier release refuses even a false.
  const ignoreCase = options.ignoreCase || undefined;
  const order = { orderBy: orderBy && field(orderBy).path, descending, ignoreCase };
  const window = { ...order, limit: Math.min(limit ?? 0, 2 ** 31) };
  const start = (signal: AbortSignal) =>
    watch(node, [collection], { prefix, query, signal, connectionEvents: true }, window);
  const follower = new Follower(start, apply, options.signal);
  let documents: Document[] = [];
  try {
    for (let last = ""; await follower.waitFor(() => isChanged && (isComplete || isLost)); ) {
      isChanged = false;
      const ranked = [...entries.values()].map((document) => ({ document, key: sortKeys.get(document) ?? "" }));
      if (ranked.every(({ key }) => key)) {
        documents = ranked.sort((a, b) => (a.key < b.key ? -1 : 1)).map(({ document }) => document);
      } else if (!isLost) {
        documents = (await listed(node, collection, options)) ?? documents;
      }
      const state = { documents: documents.slice(0, limit), isCurrent: !isLost, ...(isPartial && { isPartial }) };
      const versions = state.documents.map(({ id, version, isIncomplete }) => id + version + isIncomplete);
      const summary = JSON.stringify([isLost, isPartial, versions]);
      if (summary !== last) yield state;
      last = summary;
      // Lets the watch read all that has arrived, so that a burst of changes is ordered once.
      await sleep(0);
    }
  } finally {
    follower.close();
  }
}

/** A node of an earlier release sorts only lists. Undefined if it does not answer. */
async function listed(node: Node, collection: string, options: ListOptions): Promise<Document[] | undefined> {
  const documents = [];
  try {
    for await (const document of list(new NodeClient(node), collection, options)) documents.push(document);
    return documents;
  } catch (error) {
    if (!(error instanceof Unavailable || options.signal?.aborted)) throw error;
  }
}
