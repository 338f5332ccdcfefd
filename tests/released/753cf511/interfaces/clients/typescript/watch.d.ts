import * as api from "./api.js";
import { Document } from "./documents.js";
import { PeatError } from "./errors.js";
import { type Node } from "./node.js";
import type { Json } from "./values.js";
export declare class Upserted<T = Json> extends Document<T> {
    readonly written: string;
    readonly token: string;
    readonly isLocal?: boolean | undefined;
    readonly type = "upserted";
    constructor(collection: string, id: string, json: string, version: string, written: string, token: string, isLocal?: boolean | undefined, isIncomplete?: boolean);
}
export declare const sortKeys: WeakMap<Document<any>, string>;
export interface Deleted {
    type: "deleted";
    collection: string;
    id: string;
    token: string;
    isUnmatched?: true;
    isLocal?: true;
    partial?: true;
}
export interface SnapshotComplete {
    type: "snapshotComplete";
    token: string;
    partial?: true;
}
export type Event<T = Json> = Upserted<T> | Deleted | SnapshotComplete;
export type ConnectionEvent = {
    type: "connected";
} | {
    type: "lost";
    error: PeatError;
};
export interface WatchOptions {
    after?: string;
    query?: object;
    prefix?: string;
    signal?: AbortSignal;
    connectionEvents?: boolean;
}
export declare function watch(node: Node, collections: string[], options: WatchOptions, view?: api.View): AsyncGenerator<Event | ConnectionEvent, void>;
export declare class Follower<E> {
    #private;
    constructor(start: (signal: AbortSignal) => AsyncIterable<E>, apply: (event: E) => void, signal?: AbortSignal);
    waitFor(condition: () => boolean): Promise<boolean>;
    close(): void;
}
