import type * as api from "./api.js";
import { Document } from "./documents.js";
import { type CallOptions } from "./node.js";
import { type Json } from "./values.js";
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
    ignoreCase?: boolean;
    onlyConflicts?: boolean;
}
export declare function checkList(options: ListOptions): void;
export declare function hasWildcard(part: unknown): boolean;
export declare function list(node: api.NodeClient, collection: string, options: ListOptions): AsyncGenerator<Document, void>;
export interface AggregateOptions extends Pick<ListOptions, "prefix" | "query">, CallOptions {
    sum?: string[];
    groupBy?: string;
}
export interface Group {
    value?: Json;
    count: number;
    sums: Record<string, number | bigint>;
    isPartial?: true;
}
export declare function aggregate(node: api.NodeClient, collection: string, options: AggregateOptions): Promise<Group[]>;
export {};
