export type Json = any;
export declare class PeatError extends Error {
    readonly code: string;
    constructor(code: string, message: string, cause?: unknown);
}
export declare class NotFound extends PeatError {
}
export declare class Aborted extends PeatError {
}
export declare class Unavailable extends PeatError {
}
export declare function pauses(longest: number): Generator<number, never>;
export interface Options {
    api?: string;
    ca?: string;
    cert?: string;
    key?: string;
    tokenFile?: string;
    timeoutMs?: number;
}
export declare class Node {
    #private;
    constructor(options: Options);
    call(method: string, request: object, isRepeatable?: boolean): Promise<Json>;
    stream(method: string, request: object, signal?: AbortSignal): AsyncGenerator<Json, never>;
}
