/** Documents, and the calls that read and write many at a time. */

import type * as api from "./api.js";
import { checkOptions, failure, invalid, PeatError } from "./errors.js";
import type { CallOptions } from "./node.js";
import { decode, encode, type Json, pointer } from "./values.js";

/** Every node accepts a request within these limits, whatever its flags. */
export const MAX_ITEMS = 1000;
const MAX_BYTES = 64_000;

/** In the error of an edit of a transaction in which another one has failed. */
const NOT_MADE = "not made, because";

/** A document as the node had it. `version` is for the option `ifVersion`. Nothing checks that it fits `T`. */
export class Document<T = Json> {
  #value?: T;

  constructor(
    readonly collection: string,
    readonly id: string,
    /** The text that `value` is read from. */
    readonly json: string,
    readonly version: string,
    /** A transaction has edited it, and only some of its edits have reached the node. */
    readonly isIncomplete = false,
  ) {}

  /** An integer beyond 2^53 is a bigint if a number would lose digits of it. */
  get value(): T {
    if (!this.json.startsWith("{")) {
      const reason = "is encrypted with a key that the node does not have";
      throw new PeatError("FAILED_PRECONDITION", `${this.collection}/${this.id} ${reason}`);
    }
    this.#value ??= decode(this.json) as T;
    return this.#value;
  }
}

/** The fields of a document; none if it is encrypted with another key. */
export function fields(document: Document): Json {
  return document.json.startsWith("{") ? document.value : {};
}

/** Some fields of a `T`, at any depth. Null removes a field. */
export type Patch<T> = unknown extends T
  ? object
  : { [K in keyof T]?: (NonNullable<T[K]> extends Record<string, Json> ? NestedPatch<T[K]> : T[K]) | null };
type NestedPatch<T> = T extends readonly unknown[] | Date ? T : Patch<T>;

export interface DeleteOptions extends CallOptions {
  /** The write fails with `Aborted` if the document is missing. */
  ifExists?: boolean;
  /** The write fails with `Aborted` if the document has another version. */
  ifVersion?: string;
  /** Waits until this number of peers have stored the document too. */
  storedBy?: number;
  /** Counts only peers with a volume for `storedBy`, and waits for at least one. */
  volumesOnly?: boolean;
}

export interface WriteOptions extends DeleteOptions {
  /**
   * Writes a default document: any write or delete of the same id, on any node, takes precedence. If this node knows
   * of such a write, nothing happens and the version is empty.
   */
  asDefault?: boolean;
  /** The write fails with `Aborted` if the document exists. */
  ifAbsent?: boolean;
  /** The document expires after this number of seconds unless it is written again. */
  ttlSeconds?: number;
  /** The document still expires at the time that an earlier `ttlSeconds` has set. */
  keepTtl?: boolean;
  /**
   * A merge writes each named field, and so beats earlier writes of other nodes. With this it writes only the values
   * that differ. Set it if you merge the same values again and again.
   */
  onlyChanges?: boolean;
}

/** The options that belong to one edit. */
export const EDIT_OPTIONS = ["asDefault", "ifAbsent", "ifExists", "ifVersion", "ttlSeconds", "keepTtl", "onlyChanges"] as const;

/** The options of a call with several edits. */
export type BatchOptions = Omit<DeleteOptions, "ifExists" | "ifVersion">;

/** What `Client.update` changes. Fields of `increment` and `append` are named as for `field`. */
export interface Changes {
  /** As for `Client.merge`. */
  merge?: object;
  /** Adds to counters. Each needs its rule from `Client.setMergeRules`. */
  increment?: Record<string, number | bigint>;
  /** Adds one element to the end of each list. */
  append?: Record<string, unknown>;
}

/** An edit for `Client.writeMany`, with the arguments of `put`, `merge`, `update` or `delete`. */
export type Edit = Pick<WriteOptions, (typeof EDIT_OPTIONS)[number]> & {
  collection: string;
  id: string;
} & ({ put: object | string } | { merge: object | string } | { update: Changes } | { delete: true });

/** The key of an element of a keyed list: a string or an integer. 17 and "17" are different keys. */
export type ElementKey = string | number | bigint;

/** An edit for `Client.writeMany`, with the arguments of `mergeElement` or `removeElement`. */
export type ElementEdit = Pick<WriteOptions, Exclude<(typeof EDIT_OPTIONS)[number], "asDefault" | "ifAbsent">> & {
  collection: string;
  id: string;
  element: { list: string; key: ElementKey } & ({ merge: object | string } | { remove: true });
};

/** Rounds up, since 0 means no expiry. */
export function seconds(ttl = 0): number {
  if (!(ttl >= 0 && ttl < Infinity)) throw invalid(`ttlSeconds: ${ttl} is not a non-negative number of seconds`);
  return Math.ceil(ttl);
}

/** JSON text stays as it is. */
function text(value: object | string): string {
  return typeof value === "string" ? value : encode(value);
}

function message(edit: Edit | (ElementEdit & Pick<WriteOptions, "asDefault" | "ifAbsent">)): api.Edit {
  const { collection, id, asDefault, ifAbsent, ifExists, ifVersion, ttlSeconds, keepTtl, onlyChanges, ...change } = edit;
  checkOptions(change, ["put", "merge", "update", "element", "delete"]);
  if (Object.keys(change).length !== 1 || ("delete" in change && change.delete !== true)) {
    throw invalid("an edit has one of put, merge, update, element and delete: true");
  }
  if ([asDefault, ifAbsent, ifVersion !== undefined].filter(Boolean).length > 1) {
    throw invalid("asDefault, ifAbsent and ifVersion exclude each other");
  }
  if (ifExists && (asDefault || ifAbsent || ifVersion !== undefined)) {
    throw invalid("ifExists excludes asDefault, ifAbsent and ifVersion");
  }
  const ttl = seconds(ttlSeconds);
  const common = {
    collection,
    docId: id,
    ifVersion,
    ...(ifAbsent && { ifAbsent: {} }),
    ...(asDefault && { ifAbsent: { asDefault } }),
    ...(ifExists && { ifExists: {} }),
    ...(keepTtl && { keepTtl }),
    ...(onlyChanges && { onlyChanges }),
    ...(ttl && { ttlSecs: `${ttl}` }),
  };
  if ("put" in change) return { ...common, putJson: text(change.put) };
  if ("update" in change) return { ...common, update: updateMessage(change.update) };
  if ("element" in change) return { ...common, element: elementMessage(change.element) };
  return "merge" in change ? { ...common, mergeJson: text(change.merge) } : { ...common, delete: {} };
}

function updateMessage(changes: Changes): api.Update {
  checkOptions(changes, ["merge", "increment", "append"]);
  const byPath = <T>(fields: Record<string, T> = {}) =>
    Object.entries(fields).map(([name, value]) => ({ path: pointer(name), value }));
  return {
    mergeJson: changes.merge === undefined ? undefined : encode(changes.merge),
    increments: byPath(changes.increment).map(({ path, value }) => {
      const isExact = typeof value === "bigint" ? BigInt.asIntN(64, value) === value : Number.isSafeInteger(value);
      if (!isExact) throw invalid(`${path}: the increment ${value} is not a 64-bit integer, or has lost digits`);
      return { path, by: `${value}` };
    }),
    appends: byPath(changes.append).map(({ path, value }) => ({ path, json: encode(value, [path.slice(1)]) })),
  };
}

function elementMessage({ list, key, ...change }: ElementEdit["element"]): api.ElementEdit {
  checkOptions(change, ["merge", "remove"]);
  if (Object.keys(change).length !== 1 || ("remove" in change && change.remove !== true)) {
    throw invalid("an edit of an element has one of merge and remove: true");
  }
  if (typeof list !== "string") throw invalid("an edit of an element needs the name of its list");
  if (typeof key !== "string" && typeof key !== "bigint" && !Number.isSafeInteger(key)) {
    throw invalid(`the key ${key} is neither a string nor an integer, or has lost digits`);
  }
  const element = { path: pointer(list), keyJson: encode(key) };
  return "merge" in change ? { ...element, mergeJson: text(change.merge) } : { ...element, remove: {} };
}

/** Returns the version or the error of each edit. Sends nothing if one of them is invalid. */
export async function write(
  node: api.NodeClient,
  edits: (Edit | ElementEdit)[],
  { storedBy, volumesOnly, ...options }: BatchOptions,
  atomic?: true,
): Promise<(string | PeatError)[]> {
  checkOptions(options, ["storedBy", "volumesOnly", "signal", "timeoutMs"]);
  const messages = edits.map((edit) => {
    try {
      return message(edit);
    } catch (error) {
      throw error instanceof PeatError ? invalid(`${edit.collection}/${edit.id}: ${error.message}`) : error;
    }
  });
  let concern: api.Concern | undefined = (storedBy ?? 0) === 0 ? undefined : { peers: storedBy };
  if (volumesOnly) concern = { peers: 1, ...concern, volumesOnly };
  const outcomes: (string | PeatError)[] = [];
  for (const batch of atomic ? [messages] : batches(messages)) {
    try {
      const { results = [] } = await node.write({ edits: batch, concern, atomic }, options);
      outcomes.push(...results.map((result, index) => outcome(batch[index], result, concern?.peers, atomic)));
    } catch (error) {
      if (!(error instanceof PeatError)) throw error;
      // Later edits are not sent, since they may depend on these.
      return messages.map((_, index) => outcomes[index] ?? error);
    }
  }
  return outcomes;
}

/** Returns the versions, or throws the error of the edit that has kept all from being made. */
export async function transact(
  node: api.NodeClient,
  edits: (Edit | ElementEdit)[],
  options: BatchOptions,
): Promise<string[]> {
  const results = await write(node, edits, options, true);
  for (const [index, result] of results.entries()) {
    if (result instanceof PeatError && !result.message.includes(NOT_MADE)) {
      result.message = `${edits[index].collection}/${edits[index].id}: ${result.message}`;
      throw result;
    }
  }
  return results as string[];
}

function outcome(edit: api.Edit, result: api.WriteResult, storedBy?: number, atomic?: true): string | PeatError {
  // A default that is not needed is no failure, unless it takes other edits with it.
  if (result.error?.code === "ABORTED" && edit.ifAbsent?.asDefault && !atomic) return "";
  if (result.error) return failure(result.error);
  if (!storedBy || result.concernMet) return result.version ?? "";
  const reason = `written, but only ${result.storedBy ?? 0} of ${storedBy} peers have stored it in time`;
  return new PeatError("DEADLINE_EXCEEDED", reason);
}

export async function read(
  node: api.NodeClient,
  collection: string,
  ids: string[],
  options: CallOptions,
): Promise<(Document | undefined)[]> {
  const found = new Map<string, Document>();
  for (let batch of batches(ids.map((docId) => ({ collection, docId })))) {
    while (batch.length > 0) {
      const { results = [] } = await node.read({ documents: batch }, options);
      const again: typeof batch = [];
      for (const [index, { error, jsonData, version = "", incomplete }] of results.entries()) {
        const { docId } = batch[index];
        if (jsonData) found.set(docId, new Document(collection, docId, jsonData, version, incomplete));
        if (!error) continue;
        again.push(batch[index]);
        // The answer was full. That passes as long as each answer has room for something.
        if (error.code !== "RESOURCE_EXHAUSTED" || again.length === batch.length) throw failure(error);
      }
      batch = again;
    }
  }
  return ids.map((id) => found.get(id));
}

function batches<T>(items: T[]): T[][] {
  if (items.length === 1) return [items];
  const all: T[][] = [];
  const encoder = new TextEncoder();
  let size = Infinity;
  for (const item of items) {
    const length = encoder.encode(encode(item)).length + 1;
    if (size + length > MAX_BYTES || all[all.length - 1].length === MAX_ITEMS) {
      all.push([]);
      size = 0;
    }
    all[all.length - 1].push(item);
    size += length;
  }
  return all;
}
