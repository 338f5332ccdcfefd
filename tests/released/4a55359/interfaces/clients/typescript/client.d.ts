import { type Json, type Options } from "./node.js";
import { Document, type Event, type WatchOptions } from "./watch.js";
export declare const PLATFORMS = "platforms";
export declare const DEPLOYMENTS = "deployments";
export declare const COMMANDS = "commands";
export declare const RESULTS = "command_results";
export declare const KEPT: number;
export interface DeleteOptions {
    ifVersion?: string;
    storedBy?: number;
}
export interface WriteOptions extends DeleteOptions {
    ifAbsent?: boolean;
    ttlSeconds?: number;
}
export interface FleetMember {
    name: string;
    ageSeconds: number;
    heartbeat: Json;
    deployments: Json[];
}
export interface Command {
    target: string;
    type: string;
    payload?: Json;
    ttlSeconds: number;
    id?: string;
}
export interface Result {
    state: string;
    reason: string;
    output?: Json;
}
export declare class Client {
    #private;
    constructor(options?: Options);
    get(collection: string, id: string): Promise<Document>;
    merge(collection: string, id: string, fields: object | string, options?: WriteOptions): Promise<string>;
    put(collection: string, id: string, value: object | string, options?: WriteOptions): Promise<string>;
    delete(collection: string, id: string, options?: DeleteOptions): Promise<void>;
    list(collection: string): AsyncGenerator<Document, void>;
    watch(collections: string[], options?: WatchOptions): AsyncGenerator<Event, void>;
    fleet(): Promise<FleetMember[]>;
    sendCommand(command: Command): Promise<string>;
    result(agent: string, id: string): Promise<Result>;
    waitResult(agent: string, id: string, timeoutMs: number): Promise<Result>;
}
export declare function fields(document: Document): Json;
