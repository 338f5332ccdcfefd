/** Builds queries, and lists the documents that they select. */

import type * as api from "./api.js";
import { Document, MAX_ITEMS } from "./documents.js";
import { checkOptions, invalid, PeatError } from "./errors.js";
import { CALL_OPTIONS, type CallOptions } from "./node.js";
import { encode, pointer } from "./values.js";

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

/** Names a field: `state`, `position.lat`, `crew.0`, or by a JSON Pointer if a name has a dot: `/hosts/a.example`. */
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
}

export function checkList(options: ListOptions): void {
  checkOptions(options, ["prefix", "query", "orderBy", "descending", "limit", ...CALL_OPTIONS]);
  const { limit = 0 } = options;
  if (!(Number.isInteger(limit) && limit >= 0)) throw invalid(`limit: ${limit} is not a non-negative integer`);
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
  let pageToken: string | undefined;
  let paged = orderBy ? true : undefined;
  for (let remaining = options.limit ?? Infinity; remaining > 0; ) {
    const pageSize = Math.min(remaining, MAX_ITEMS);
    const read = () => node.list({ collection, pageSize, pageToken, paged, includeDocuments: true, ...choice }, options);
    const page = await read().catch((error) => {
      // The node runs an earlier release.
      if (!(error instanceof PeatError && error.message.includes("paged is unknown"))) throw error;
      paged = undefined;
      return read();
    });
    const { documents = [] } = page;
    if (documents.length > 0 && !page.scanned && Object.values(choice).some(Boolean)) {
      throw new PeatError("UNIMPLEMENTED", "this node ignores prefix, query and order: upgrade it");
    }
    if (page.leftOut && remaining > pageSize) {
      throw new PeatError("OUT_OF_RANGE", `this node sorts at most ${MAX_ITEMS} documents: set a limit, or upgrade it`);
    }
    if (page.undecrypted) {
      console.warn(`peat: ${collection}: the node cannot decrypt ${page.undecrypted} documents for the query`);
    }
    if (page.partial && !hasWarnedOfPart) {
      hasWarnedOfPart = true;
      const text = "the node is a partial replica (--hold), so this list and others may lack documents";
      console.warn(`peat: ${collection}: ${text}`);
    }
    for (const { docId = "", jsonData = "", version = "" } of documents) {
      yield new Document(collection, docId, jsonData, version);
    }
    remaining -= documents.length;
    pageToken = page.nextPageToken;
    if (!pageToken) return;
  }
}
