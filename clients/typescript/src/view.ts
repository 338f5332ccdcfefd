/** Keeps the result of a query up to date. */

import { type Document, fields } from "./documents.js";
import type { Node } from "./node.js";
import { checkList, field, type ListOptions, or } from "./query.js";
import { sleep } from "./time.js";
import type { Json } from "./values.js";
import { type ConnectionEvent, type Event, Follower, watch } from "./watch.js";

/** The result of a query. While the node does not answer, `isCurrent` is false and the documents may be outdated. */
export interface ViewState<T = Json> {
  documents: Document<T>[];
  isCurrent: boolean;
  /** The node is a partial replica (`--hold`) that may lack selected documents. */
  isPartial?: true;
}

/** A document with what orders it: its field to order by, if it has that, and its id. */
interface Entry {
  document: Document;
  hasField: boolean;
  key: Key;
}

/** Lists compare element by element. */
type Key = number | bigint | string | Key[];

/** See `Client.view`. */
export async function* view(node: Node, collection: string, options: ListOptions): AsyncGenerator<ViewState, void> {
  checkList(options);
  const { prefix, orderBy, descending, limit } = options;
  // Nodes that cannot report what leaves a query do not know `in` either, and refuse this one.
  const query = options.query && or(options.query, field("id").in([]));
  const entries = new Map<string, Entry>();
  let [isComplete, isLost, isChanged] = [false, false, false];
  let isPartial: true | undefined;
  const apply = (event: Event | ConnectionEvent) => {
    isChanged = true;
    if (event.type === "upserted") entries.set(event.id, entry(event, orderBy));
    else if (event.type === "deleted") entries.delete(event.id);
    else if (event.type === "snapshotComplete") [isComplete, isPartial] = [true, event.partial];
    else isLost = event.type === "lost";
  };
  const start = (signal: AbortSignal) => watch(node, [collection], { prefix, query, signal, connectionEvents: true });
  const follower = new Follower(start, apply, options.signal);
  const direction = descending ? -1 : 1;
  const order = (a: Entry, b: Entry) => Number(b.hasField) - Number(a.hasField) || direction * compare(a.key, b.key);
  try {
    for (let last = ""; await follower.waitFor(() => isChanged && (isComplete || isLost)); ) {
      isChanged = false;
      const documents = [...entries.values()].sort(order).map(({ document }) => document);
      const state = { documents: documents.slice(0, limit), isCurrent: !isLost, ...(isPartial && { isPartial }) };
      const summary = JSON.stringify([isLost, isPartial, state.documents.map(({ id, version }) => id + version)]);
      if (summary !== last) yield state;
      last = summary;
      // Lets the watch read all that has arrived, so that a burst of changes is ordered once.
      await sleep(0);
    }
  } finally {
    follower.close();
  }
}

/** Orders as `ListRequest.order_by` does. */
function entry(document: Document, orderBy?: string): Entry {
  let value = orderBy ? fields(document) : undefined;
  for (const escaped of orderBy ? field(orderBy).path.split("/").slice(1) : []) {
    const name = escaped.replaceAll("~1", "/").replaceAll("~0", "~");
    const has = value && typeof value === "object" && Object.prototype.propertyIsEnumerable.call(value, name);
    value = has ? value[name] : undefined;
  }
  const hasField = value !== undefined;
  return { document, hasField, key: [hasField ? ranked(value) : [], byCodePoints(document.id)] };
}

/** Orders values by their types first. */
function ranked(value: Json): Key {
  if (value === null) return [0];
  if (typeof value === "boolean") return [1, Number(value)];
  if (typeof value === "string") return [3, byCodePoints(value)];
  if (typeof value !== "object") return [2, value];
  if (Array.isArray(value)) return [4, value.map(ranked)];
  const members = Object.entries(value).map(([name, each]) => [byCodePoints(name), ranked(each)]);
  return [5, members.sort(compare)];
}

/** A text that `<` orders as the node orders its UTF-8: with surrogates after all other code units. */
function byCodePoints(text: string): string {
  const shift = (code: number) => (code < 0xe000 ? code + 0x2000 : code - 0x800);
  return text.replace(/[\ud800-\uffff]/g, (unit) => String.fromCharCode(shift(unit.charCodeAt(0))));
}

function compare(a: Key, b: Key): number {
  if (!Array.isArray(a) || !Array.isArray(b)) return a < b ? -1 : a > b ? 1 : 0;
  for (let index = 0; index < Math.min(a.length, b.length); index++) {
    const order = compare(a[index], b[index]);
    if (order) return order;
  }
  return a.length - b.length;
}
