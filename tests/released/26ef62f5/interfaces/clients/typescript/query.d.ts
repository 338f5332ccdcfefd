import type * as api from "./api.js";
import { Document } from "./documents.js";
import { type CallOptions } from "./node.js";
export type Query = api.SubscriptionQuery;
type Comparable = number | bigint | string | Date;
export interface Field {
    path: string;
    eq(value: unknown): Query;
    lt(value: Comparable): Query;
    le(value: Comparable): Query;
    gt(value: Comparable): Query;
    ge(value: Comparable): Query;
    in(values: readonly unknown[]): Query;
    contains(element: unknown): Query;
    exists(): Query;
}
export declare function field(name: string): Field;
export declare function and(...clauses: Query[]): Query;
export declare function or(...clauses: Query[]): Query;
export declare function not(query: Query): Query;
export interface ListOptions extends CallOptions {
    prefix?: string;
    query?: Query;
    orderBy?: string;
    descending?: boolean;
    limit?: number;
}
export declare function checkList(options: ListOptions): void;
export declare function list(node: api.NodeClient, collection: string, options: ListOptions): AsyncGenerator<Document, void>;
export {};
