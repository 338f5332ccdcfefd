import type { Request, Response, Transport } from "./transport.js";
import { type Json } from "./values.js";
export interface CallOptions {
    signal?: AbortSignal;
    timeoutMs?: number;
}
export declare const CALL_OPTIONS: string[];
export declare const PROGRESS_HEADER = "peat-file-progress";
export interface Answer extends Omit<Response, "pieces"> {
    bytes: () => AsyncIterable<Uint8Array>;
    json: () => Promise<Json>;
    close: () => void;
}
export declare class Node {
    #private;
    readonly timeoutMs: number;
    constructor(transport: Transport, timeoutMs?: number);
    call(path: string, request: Json, { signal, timeoutMs }: CallOptions): Promise<Json>;
    stream(path: string, request: Json, options: CallOptions, reportsOpen?: boolean): AsyncGenerator<Json, void>;
    send(request: Omit<Request, "signal" | "onSend">, options: CallOptions, limitMs?: number): Promise<Answer>;
}
