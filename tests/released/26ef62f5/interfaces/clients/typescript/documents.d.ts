import type * as api from "./api.js";
import { PeatError } from "./errors.js";
import type { CallOptions } from "./node.js";
import { type Json } from "./values.js";
export declare const MAX_ITEMS = 1000;
export declare class Document<T = Json> {
    #private;
    readonly collection: string;
    readonly id: string;
    readonly json: string;
    readonly version: string;
    constructor(collection: string, id: string, json: string, version: string);
    get value(): T;
}
export declare function fields(document: Document): Json;
export type Patch<T> = unknown extends T ? object : {
    [K in keyof T]?: (NonNullable<T[K]> extends Record<string, Json> ? NestedPatch<T[K]> : T[K]) | null;
};
type NestedPatch<T> = T extends readonly unknown[] | Date ? T : Patch<T>;
export interface DeleteOptions extends CallOptions {
    ifVersion?: string;
    storedBy?: number;
}
export interface WriteOptions extends DeleteOptions {
    asDefault?: boolean;
    ifAbsent?: boolean;
    ttlSeconds?: number;
}
export interface Changes {
    merge?: object;
    increment?: Record<string, number | bigint>;
    append?: Record<string, unknown>;
}
export type Edit = Pick<WriteOptions, "asDefault" | "ifAbsent" | "ifVersion" | "ttlSeconds"> & {
    collection: string;
    id: string;
} & ({
    put: object | string;
} | {
    merge: object | string;
} | {
    update: Changes;
} | {
    delete: true;
});
export declare function seconds(ttl?: number): number;
export declare function write(node: api.NodeClient, edits: Edit[], { storedBy, ...options }: Omit<DeleteOptions, "ifVersion">): Promise<(string | PeatError)[]>;
export declare function read(node: api.NodeClient, collection: string, ids: string[], options: CallOptions): Promise<(Document | undefined)[]>;
export {};
