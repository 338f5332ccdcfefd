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
    readonly isIncomplete: boolean;
    constructor(collection: string, id: string, json: string, version: string, isIncomplete?: boolean);
    get value(): T;
}
export declare function fields(document: Document): Json;
export type Patch<T> = unknown extends T ? object : {
    [K in keyof T]?: (NonNullable<T[K]> extends Record<string, Json> ? NestedPatch<T[K]> : T[K]) | null;
};
type NestedPatch<T> = T extends readonly unknown[] | Date ? T : Patch<T>;
export interface DeleteOptions extends CallOptions {
    ifExists?: boolean;
    ifVersion?: string;
    storedBy?: number;
    volumesOnly?: boolean;
}
export interface WriteOptions extends DeleteOptions {
    asDefault?: boolean;
    ifAbsent?: boolean;
    ttlSeconds?: number;
    keepTtl?: boolean;
    onlyChanges?: boolean;
}
export declare const EDIT_OPTIONS: readonly ["asDefault", "ifAbsent", "ifExists", "ifVersion", "ttlSeconds", "keepTtl", "onlyChanges"];
export type BatchOptions = Omit<DeleteOptions, "ifExists" | "ifVersion">;
export interface Changes {
    merge?: object;
    increment?: Record<string, number | bigint>;
    append?: Record<string, unknown>;
}
export type Edit = Pick<WriteOptions, (typeof EDIT_OPTIONS)[number]> & {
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
export declare function write(node: api.NodeClient, edits: Edit[], { storedBy, volumesOnly, ...options }: BatchOptions, atomic?: true): Promise<(string | PeatError)[]>;
export declare function transact(node: api.NodeClient, edits: Edit[], options: BatchOptions): Promise<string[]>;
export declare function read(node: api.NodeClient, collection: string, ids: string[], options: CallOptions): Promise<(Document | undefined)[]>;
export {};
