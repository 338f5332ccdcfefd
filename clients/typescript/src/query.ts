/** Builds queries, and lists the documents that they select. */

import type * as api from "./api.js";
import { Document, MAX_ITEMS } from "./documents.js";
import { checkOptions, invalid, PeatError } from "./errors.js";
import { CALL_OPTIONS, type CallOptions } from "./node.js";
import { decode, encode, type Json, pointer } from "./values.js";

/** A condition on documents, from `field`, `and`, `or` and `not`. */
export type Query = api.SubscriptionQuery;

type Comparable = number | bigint | string | Date;

/** A field of documents. `lt`, `le`, `gt` and `ge` compare two numbers, strings or times, and nothing else. */
export interface Field {
  /** As a JSON Pointer. */
  path: string;
  eq(value: unknown): Query;
  lt(value: Comparable): Query;
  le(value: Comparable): Query;
  gt(value: Comparable): Query;
  ge(value: Comparable): Query;
  in(values: readonly unknown[]): Query;
  /** Matches if the field is a list or a set with this element. */
  contains(element: unknown): Query;
  exists(): Query;
}

/**
 * Names a field: `state`, `position.lat`, `crew.0`, or `lines.*.part` for that of any element or member. A name with a
 * dot needs a JSON Pointer: `/hosts/a.example`.
 */
export function field(name: string): Field {
  const path = pointer(name);
  const compare = (operator: string) => (value: unknown) => ({ [operator]: { path, value: encode(value) } });
  return {
    path,
    eq: compare("eq"),
    lt: compare("lt"),
    le: compare("le"),
    gt: compare("gt"),
    ge: compare("ge"),
    in: (values) => ({ in: { path, values: values.map((value) => encode(value)) } }),
    contains: compare("contains"),
    exists: () => ({ exists: { path } }),
  };
}

export function and(...clauses: Query[]): Query {
  return { and: { clauses } };
}

export function or(...clauses: Query[]): Query {
  return { or: { clauses } };
}

export function not(query: Query): Query {
  return { not: query };
}

export interface ListOptions extends CallOptions {
  /** Selects the documents whose id begins with this prefix. The node reads no others. */
  prefix?: string;
  query?: Query;
  /** Names a field as `field` does. Default: by id. */
  orderBy?: string;
  descending?: boolean;
  limit?: number;
  /** Sorts strings as their lower case. */
  ignoreCase?: boolean;
  /** Selects the documents that have `Client.conflicts`. */
  onlyConflicts?: boolean;
}

export function checkList(options: ListOptions): void {
  checkOptions(options, ["prefix", "query", "orderBy", "descending", "limit", "ignoreCase", "onlyConflicts", ...CALL_OPTIONS]);
  const { limit = 0 } = options;
  if (!(Number.isInteger(limit) && limit >= 0)) throw invalid(`limit: ${limit} is not a non-negative integer`);
}

/** Whether a path has a `*`, which an earlier release takes for a name. */
export function hasWildcard(part: unknown): boolean {
  if (typeof part !== "object" || part === null) return false;
  const isHere = "path" in part && String(part.path).split("/").includes("*");
  return isHere || Object.values(part).some(hasWildcard);
}

/** Keeps the warning to one for each process. */
let hasWarnedOfPart = false;

/** See `Client.list`. */
export async function* list(
  node: api.NodeClient,
  collection: string,
  options: ListOptions,
): AsyncGenerator<Document, void> {
  checkList(options);
  const { prefix, query, orderBy, descending } = options;
  const choice = { idPrefix: prefix, query, orderBy: orderBy && field(orderBy).path, descending };
  // An earlier release refuses even a false.
  const onlyConflicts = options.onlyConflicts || (hasWildcard(query) ? false : undefined);
  const newer = { ignoreCase: options.ignoreCase || undefined, onlyConflicts };
  let pageToken: string | undefined;
  let paged = orderBy ? true : undefined;
  for (let remaining = options.limit ?? Infinity; remaining > 0; ) {
    // The size of a page counts the documents without conflicts too.
    const pageSize = options.onlyConflicts ? MAX_ITEMS : Math.min(remaining, MAX_ITEMS);
    const request = { collection, pageSize, pageToken, includeDocuments: true, ...choice, ...newer };
    const read = () => node.list({ ...request, paged }, options);
    const page = await read().catch((error) => {
      // The node runs an earlier release.
      if (error instanceof PeatError && /(ignoreCase|onlyConflicts) is unknown/.test(error.message)) {
        throw new PeatError("UNIMPLEMENTED", "this node has no *, ignoreCase or onlyConflicts: upgrade it");
      }
      if (!(error instanceof PeatError && error.message.includes("paged is unknown"))) throw error;
      paged = undefined;
      return read();
    });
    const documents = (page.documents ?? []).slice(0, remaining);
    if (documents.length > 0 && !page.scanned && Object.values(choice).some(Boolean)) {
      throw new PeatError("UNIMPLEMENTED", "this node ignores prefix, query and order: upgrade it");
    }
    if (page.leftOut && remaining > pageSize) {
      throw new PeatError("OUT_OF_RANGE", `this node sorts at most ${MAX_ITEMS} documents: set a limit, or upgrade it`);
    }
    if (page.undecrypted) {
      console.warn(`peat: ${collection}: the node cannot decrypt ${page.undecrypted} documents for the query`);
    }
    if (page.partial) warnOfPart(collection);
    for (const { docId = "", jsonData = "", version = "", incomplete } of documents) {
      yield new Document(collection, docId, jsonData, version, incomplete);
    }
    remaining -= documents.length;
    pageToken = page.nextPageToken;
    if (!pageToken) return;
  }
}

export interface AggregateOptions extends Pick<ListOptions, "prefix" | "query">, CallOptions {
  /** The fields to add up, named as for `field`. */
  sum?: string[];
  /** Makes a group for each value of this field. */
  groupBy?: string;
}

/** The documents with one value. */
export interface Group {
  /** Undefined if they lack the field, or without `groupBy`. */
  value?: Json;
  count: number;
  /** By the names in `sum`. */
  sums: Record<string, number | bigint>;
  /** The node may lack selected documents: it is a partial replica (`--hold`), or some are quarantined or lost. */
  isPartial?: true;
}

/** Logs once in a process that a result may lack documents. */
function warnOfPart(collection: string): void {
  if (hasWarnedOfPart) return;
  hasWarnedOfPart = true;
  const cause = "the node is a partial replica (--hold) or has quarantined or lost documents";
  console.warn(`peat: ${collection}: ${cause}, so this list and others may be incomplete`);
}

/** See `Client.aggregate`. */
export async function aggregate(node: api.NodeClient, collection: string, options: AggregateOptions): Promise<Group[]> {
  checkOptions(options, ["prefix", "query", "sum", "groupBy", ...CALL_OPTIONS]);
  const { prefix, query, sum = [], groupBy } = options;
  const request = { collection, idPrefix: prefix, query, sum: sum.map(pointer), groupBy: groupBy && pointer(groupBy) };
  const { groups = [], undecrypted, partial } = await node.aggregate(request, options);
  if (undecrypted) console.warn(`peat: ${collection}: the node cannot decrypt ${undecrypted} documents`);
  // No group can say it.
  if (partial && groups.length === 0) warnOfPart(collection);
  return groups.map(({ value, count = "0", sums = [] }) => ({
    value: value === undefined ? undefined : decode(value),
    count: Number(count),
    sums: Object.fromEntries(sum.map((name, index) => [name, decode(sums[index]) as number | bigint])),
    ...(partial && { isPartial: partial }),
  }));
}
