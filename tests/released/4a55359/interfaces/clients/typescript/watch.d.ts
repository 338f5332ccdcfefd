import { type Json, type Node } from "./node.js";
export declare class Document {
    #private;
    readonly collection: string;
    readonly id: string;
    readonly json: string;
    readonly version: string;
    constructor(collection: string, id: string, json: string, version: string);
    get value(): Json;
}
export declare class Upserted extends Document {
    readonly written: string;
    readonly token: string;
    readonly type = "upserted";
    constructor(collection: string, id: string, json: string, version: string, written: string, token: string);
}
export interface Deleted {
    type: "deleted";
    collection: string;
    id: string;
    token: string;
}
export interface SnapshotComplete {
    type: "snapshotComplete";
    token: string;
}
export type Event = Upserted | Deleted | SnapshotComplete;
export interface WatchOptions {
    after?: string;
    query?: object;
    signal?: AbortSignal;
}
export declare function watch(node: Node, collections: string[], options: WatchOptions): AsyncGenerator<Event, void>;
